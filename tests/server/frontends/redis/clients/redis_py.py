"""A web shop's use of redis-py: cached pages, counters, carts, stock, files, and reports."""

from __future__ import annotations

import os
import time
from collections.abc import Callable

import redis

shop = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)
raw = redis.Redis.from_url(os.environ["REDIS_URL"])


def show(name: str, *answers: object) -> None:
    print(f"{name}:", *map(repr, answers), flush=True)


def answer_of(call: Callable[..., object], *arguments: object) -> object:
    """Return the answer to a command, or its error."""
    try:
        return call(*arguments)
    except redis.RedisError as e:
        return f"{type(e).__name__} {e}"


shop.flushdb()

# pages in a cache
show("set", shop.set("page:/", "<h1>Grüße 🍎</h1>", ex=60), shop.get("page:/"), 0 < shop.ttl("page:/") <= 60)
show("set if absent", shop.set("page:/", "other", nx=True), shop.set("page:/a", "a", nx=True, px=90_000))
show("set if present", shop.set("page:/b", "b", xx=True), shop.set("page:/a", "a2", xx=True, keepttl=True))
show("keeps its time", 0 < shop.pttl("page:/a") <= 90_000)
show("set and get", shop.set("page:/a", "a3", get=True), shop.getset("page:/a", "a4"), shop.ttl("page:/a"))
show("getex", shop.getex("page:/a", ex=100), 0 < shop.ttl("page:/a") <= 100, shop.getex("page:/a", persist=True))
show("no time", shop.ttl("page:/a"), shop.ttl("page:/none"))
show("getdel", shop.getdel("page:/a"), shop.getdel("page:/a"))
show("mset", shop.mset({"page:/1": "one", "page:/2": ""}), shop.mget("page:/1", "page:/none", "page:/2"))
show("msetnx", shop.msetnx({"page:/2": "x", "page:/3": "x"}), shop.exists("page:/3"))
show("setex", shop.setex("page:/4", 10, "four"), shop.psetex("page:/5", 10_000, "five"), shop.setnx("page:/5", "no"))
show("parts", shop.append("page:/1", " more"), shop.strlen("page:/1"), shop.getrange("page:/1", 4, -1))
show("setrange", shop.setrange("page:/1", 4, "less"), shop.get("page:/1"))
show("an empty value", shop.exists("page:/2"), shop.strlen("page:/2"), shop.type("page:/2"))

# times
show(
    "expire", shop.expire("page:/1", 100), shop.expire("page:/none", 100), shop.persist("page:/1"), shop.ttl("page:/1")
)
show("expire at", shop.expireat("page:/1", 4_000_000_000), shop.expiretime("page:/1"))
show("only later", shop.expire("page:/1", 10, gt=True), shop.expire("page:/1", 10, lt=True))
show("expired", shop.expire("page:/1", 0), shop.exists("page:/1"))
shop.set("short", "life", px=30)
while shop.exists("short"):
    time.sleep(0.01)
show("is gone", shop.get("short"), shop.ttl("short"))

# counters, and a limit of requests
show("incr", shop.incr("hits"), shop.incr("hits", 41), shop.decr("hits", 2), shop.get("hits"))
show("incrbyfloat", shop.incrbyfloat("price", 10.5), shop.incrbyfloat("price", -0.25), shop.get("price"))
with shop.pipeline() as pipe:
    show("limit", [pipe.incr("limit:ann").expire("limit:ann", 60, nx=True).execute() for _ in range(3)])
show("not a number", answer_of(shop.incr, "page:/4"))
show("too large", shop.set("huge", 2**63 - 1), answer_of(shop.incr, "huge"), shop.get("huge"))

# carts
show("hset", shop.hset("cart:ann", mapping={"apple": 3, "pear": 1}), shop.hset("cart:ann", "apple", 4))
show("hget", shop.hget("cart:ann", "apple"), shop.hget("cart:ann", "plum"), shop.hmget("cart:ann", "pear", "plum"))
show("hgetall", shop.hgetall("cart:ann"), shop.hgetall("cart:nobody"), shop.hlen("cart:ann"))
show("hincrby", shop.hincrby("cart:ann", "pear", 2), shop.hincrby("cart:ann", "plum", 1))
show("hkeys", sorted(shop.hkeys("cart:ann")), sorted(shop.hvals("cart:ann")), shop.hexists("cart:ann", "plum"))
show("hsetnx", shop.hsetnx("cart:ann", "plum", 9), shop.hsetnx("cart:ann", "fig", 9))
show("hscan", sorted(shop.hscan_iter("cart:ann", match="p*")))
show("hdel", shop.hdel("cart:ann", "apple", "pear", "plum", "none"), shop.hgetall("cart:ann"))
show("the last field", shop.hdel("cart:ann", "fig"), shop.exists("cart:ann"))
show("wrong type", answer_of(shop.hget, "hits", "a"), answer_of(shop.hset, "hits", "a", 1))
shop.hset("cart:bob", "fig", 9)
show("get of a hash", answer_of(shop.get, "cart:bob"))

# stock: transactions
shop.set("stock", 5)


def take(pipe: redis.client.Pipeline) -> None:
    left = int(pipe.get("stock"))
    pipe.multi()
    pipe.set("stock", left - 2)
    pipe.incr("sold", 2)


show("transaction", shop.transaction(take, "stock"), shop.get("stock"), shop.get("sold"))
with shop.pipeline() as pipe:
    pipe.watch("stock")
    shop.set("stock", 100)  # somebody else is faster
    pipe.multi()
    pipe.set("stock", 1)
    show("conflict", answer_of(pipe.execute), shop.get("stock"))
with shop.pipeline(transaction=False) as pipe:
    pipe.set("a", 1).incr("a").hget("a", "x").get("a")
    show("pipeline", [str(answer) for answer in pipe.execute(raise_on_error=False)])
with shop.pipeline() as pipe:
    pipe.set("b", "text").incr("b").set("c", 1)
    show("failed transaction", answer_of(pipe.execute))
    show("after a failed transaction", shop.get("b"), shop.get("c"))

# files
image = bytes(range(256)) * 100
show("bytes", raw.set("image", image), raw.get("image") == image, raw.strlen("image"), raw.getrange("image", 254, 257))
show("zero bytes", raw.set("zeros", b"a\0b"), raw.get("zeros"))

# reports
with shop.pipeline() as pipe:
    for number in range(500):
        pipe.set(f"order:{number}", number)
    show("500 orders", all(pipe.execute()))
show("scan", sorted(shop.scan_iter("order:49*")), len(list(shop.scan_iter(count=100))) == shop.dbsize())
show("scan by type", sorted(shop.scan_iter(_type="hash")))
show("keys", sorted(shop.keys("page:*")), sorted(shop.keys("order:1[12]?")), shop.keys("nothing*"))
show("rename", shop.rename("order:1", "order:one"), shop.get("order:one"), answer_of(shop.rename, "order:1", "x"))
show("delete", shop.delete("order:2", "order:3", "order:2"), shop.unlink("order:4"), shop.exists("order:5", "order:5"))

# commands that are not there
show("unknown command", answer_of(shop.execute_command, "FROBNICATE", "x"))
show(
    "wrong arguments",
    answer_of(shop.execute_command, "GET"),
    answer_of(shop.execute_command, "SET", "a", "1", "EX", "x"),
)
show("lists", answer_of(shop.lpush, "jobs", "x"))
show("scripts", answer_of(shop.eval, "return 1", 0))

# the server closes the connection; the client connects again by itself
print("CUT THE CONNECTIONS", flush=True)
input()
show("connected again", shop.get("hits"))
