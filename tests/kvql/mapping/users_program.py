# pyright: strict, reportUnnecessaryTypeIgnoreComment=true
"""A user's program for strict type checkers. Both report an ignored line in which they find no mistake."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any, assert_type

import kvql
import kvql.aio


@dataclass
class Order:
    total: Decimal


orders = kvql.open(":memory:", namespace="orders", type=Order, timeout=5)
by_number: kvql.Store[Order, int] = kvql.open(":memory:", type=Order, any_keys=True)
counts: kvql.Store[int] = kvql.open(":memory:")
cache = kvql.Cache(":memory:", "1MB", pickle=True)


@cache.memoize(ttl=60)
def price(item: str) -> int:
    return len(item)


def total_of(key: str) -> Decimal:
    with orders.transaction():
        return orders[key].total


def count(con: kvql.Connection) -> int:
    with con.transaction():
        return len(con.execute("SELECT key WHERE total > ?", [1]).fetchall())


def read() -> None:
    assert_type(orders.get("a"), Order | None)
    assert_type(orders.get_many(["a"]), dict[str, Order])
    assert_type(dict(orders.find("total > 1")), dict[str, Order])
    assert_type(list(by_number.items()), list[tuple[int, Order]])
    assert_type(kvql.open(":memory:", type=list[Order])["a"], list[Order])
    assert_type(kvql.open(":memory:", any_keys=True)[1, "a"], Any)
    assert_type(kvql.Cache(":memory:", type=Order, any_keys=True)[1], Order)
    assert_type(kvql.Cache[bytes](":memory:")["a"], bytes)
    assert_type(kvql.parse_statement("SELECT a").find_all(kvql.ast.Column)[0].parts, tuple[str, ...])
    kvql.usage(kvql.parse("SELECT a"))
    assert_type(price("tea"), int)
    del cache[price.cache_key("tea")]
    assert_type(counts.transaction(retries=3).run(lambda _: counts["a"]), int)


async def read_later() -> Order:
    async with kvql.aio.open(":memory:", type=Order, any_keys=True) as store, store.transaction():
        return assert_type(await store[1], Order)


async def mistakes() -> None:
    kvql.open("shop", readonly=True)  # type: ignore[call-overload]  # misspelt
    kvql.open("shop", timeout="5")  # type: ignore[call-overload]  # a text
    kvql.Cache("shop", maxbytes=5)  # type: ignore[call-overload]  # misspelt
    kvql.ConnectionPool("shop", readonly=True)  # type: ignore[call-arg]  # misspelt
    await kvql.aio.open("shop", replica=True)  # type: ignore[call-overload]  # only for threads
    orders["a"] = {"total": 1}  # type: ignore[assignment]  # not an order
    orders.delete(1)  # type: ignore[arg-type]  # without any_keys
    price(1)  # type: ignore[arg-type]  # not a text
    _ = kvql.conect  # type: ignore[attr-defined]  # misspelt
