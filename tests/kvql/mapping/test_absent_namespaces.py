"""On a server, a dict creates its namespace at the first write, so a program that only reads leaves no trace."""

from __future__ import annotations

import asyncio
import pickle
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

import kvql
import kvql.aio
from kvql.syntax import usages
from tests.kvql.replica.parts import opened, outcome
from tests.servers import PASSWORD, Server, wait_until

pytestmark = pytest.mark.long


def names(server: Server) -> list[str]:
    with server.connect() as admin:
        return [name for name, *_ in admin.execute("SHOW NAMESPACES")]


def read_all(store: kvql.Store[Any]) -> list[Any]:
    found = [store.get("a"), "a" in store, len(store), dict(store), list(store.find("x = 1")), store.get_many(["a"])]
    return [*found, store.ttl("a"), store.history("a"), store.count(prefix="a")]


def test_a_queue_is_analyzed_once_while_the_namespace_is_absent(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    analyzed = []
    real_usage = usages.usage
    monkeypatch.setattr(usages, "usage", lambda *given, **named: analyzed.append(given) or real_usage(*given, **named))
    with opened(server, "workers", replica=False) as store:
        mail = store.queue("mail")
        mail.push("first")
        assert analyzed
        analyzed.clear()
        mail.push("second")
        assert (analyzed, names(server)) == ([], ["mail"])


@pytest.mark.parametrize("name", ["flags", "feature_flags"])
def test_reads_create_nothing(server: Server, name: str) -> None:
    with opened(server, name, replica=False, max_value_bytes="2MB") as store:
        other = store.open("other")
        empty = read_all(store)
        assert not any(empty)
        for read_only in (False, True):
            with store.transaction(read_only=read_only):
                assert read_all(store) == read_all(other) == empty
        with pickle.loads(pickle.dumps(store)) as copy:  # noqa: S301 - the test's own pickle
            assert read_all(copy) == empty
        assert names(server) == []
        store["a b"] = "x" * 1_500_000
        assert names(server) == [name]


def in_transaction(store: kvql.Store[Any]) -> None:
    with suppress(ZeroDivisionError), store.transaction():
        store["gone"] = store.get("gone", 1)
        raise ZeroDivisionError
    assert len(store) == 0
    with store.transaction():
        store["a b"] = store.get("a b", 1)
        assert len(store) == 1


def on_connection(work: Callable[[Any], object]) -> Callable[[kvql.Store[Any]], None]:
    def write(store: kvql.Store[Any]) -> None:
        with store.connection() as connection:
            work(connection)

    return write


@pytest.mark.parametrize(
    "write",
    [
        lambda store: store.update({"a b": 1}),
        lambda store: store.setdefault("a b", 1),
        lambda store: store.incr("a b"),
        in_transaction,
        on_connection(lambda connection: connection.execute("PUT 'a b' 1")),
        on_connection(lambda connection: connection.executemany("PUT ? ?", [("a b", 1)])),
        on_connection(lambda connection: connection.executescript("PUT 'a b' 1; PUT c 1; DELETE c")),
        on_connection(lambda connection: connection.executescript("CREATE INDEX ON flags (x); PUT 'a b' 1")),
    ],
)
def test_the_first_write_creates_it_with_text_keys(server: Server, write: Callable[[Any], object]) -> None:
    with opened(server, "flags", replica=False) as store, opened(server, "flags", replica=False) as reader:
        changes: list[kvql.Change] = []
        reader.on_change(changes.append)
        write(store)
        assert dict(reader) == {"a b": 1}
        wait_until(lambda: any("a b" in change.keys for change in changes))


def test_a_dropped_namespace_can_still_be_restored(server: Server) -> None:
    with server.connect("flags") as admin:
        admin.executescript("PUT a 1; DROP NAMESPACE flags")
        with opened(server, "flags", replica=False) as store:
            assert store.get("a") is None
            admin.execute("RESTORE NAMESPACE flags")
            assert store["a"] == 1
        with opened(server, "flags", "user", replica=False) as stranger:
            assert outcome(lambda: stranger.get("a")).endswith("3F000")


def test_asyncio(server: Server) -> None:
    async def main() -> None:
        async with kvql.aio.open(f"{server.url}/flags", ca=server.ca, password=PASSWORD) as store:
            other = store.open("other")
            assert [await store.get("a"), await other.count()] == [None, 0]
            async with store.transaction():
                assert await store.get("a") is None
            assert names(server) == []
            await asyncio.gather(*[store.set(f"a {number}", number) for number in range(5)])
            assert names(server) == ["flags"]
            async with store.transaction():
                await other.set("a b", await store.count())
            assert await other.get("a b") == 5

    asyncio.run(main())
