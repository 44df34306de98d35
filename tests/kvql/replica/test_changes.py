"""``Store.on_change``, ``revision`` and ``age`` work with a replica, and in a folder."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from queue import SimpleQueue
from typing import Any

import pytest

import kvql
from tests.kvql.replica.parts import create_shop
from tests.servers import WAIT_S, wait_until


@pytest.fixture
def store(target: dict[str, Any]) -> Iterator[kvql.Store]:
    create_shop(**target)
    with kvql.open(**target, namespace="shop", replica=True, max_stale=WAIT_S) as made:
        yield made


def test_a_function_gets_whole_commits(store: kvql.Store, target: dict[str, Any]) -> None:
    seen: SimpleQueue[Any] = SimpleQueue()
    store.on_change(lambda change: seen.put((change, dict(store.items()))))
    with kvql.connect(**target, namespace="shop", autocommit=True) as other:
        other.execute("PUT a 1, b 2")
        assert seen.get(timeout=WAIT_S) == (kvql.Change(other.last_revision, frozenset("ab")), {"a": 1, "b": 2})
        assert store.revision >= other.last_revision and 0 <= store.age < WAIT_S and store.restores == 0
    del store["a"]
    change, pairs = seen.get(timeout=WAIT_S)
    assert (change.keys, pairs) == ({"a"}, {"b": 2})


def test_a_function_may_fail_write_and_wait(store: kvql.Store, caplog: pytest.LogCaptureFixture) -> None:
    keys, has_begun, may_end = [], threading.Event(), threading.Event()
    store.on_change(lambda change: 1 / 0)

    @store.on_change
    def slow(change: kvql.Change) -> None:
        if "a" in change.keys:
            store["echo"] = store["a"]
            has_begun.set()
        assert may_end.wait(WAIT_S)
        keys.extend(change.keys)

    store["a"] = 1
    assert has_begun.wait(WAIT_S)
    store.update(b=2, c=3)
    assert store == {"a": 1, "b": 2, "c": 3, "echo": 1}
    may_end.set()
    wait_until(lambda: sorted(keys) == ["a", "b", "c", "echo"])
    assert "ZeroDivisionError" in caplog.text


@pytest.mark.parametrize("replica", [False, True])
def test_the_keys_of_a_table_are_those_of_the_store(target: dict[str, Any], replica: bool) -> None:
    with kvql.connect(**target, autocommit=True) as con:
        con.execute("CREATE TABLE shop (id serial PRIMARY KEY, key text NOT NULL UNIQUE, value int)")
        with kvql.open(**target, namespace="shop", replica=replica) as store:
            changes: SimpleQueue[kvql.Change] = SimpleQueue()
            store.on_change(changes.put)
            con.execute("INSERT INTO shop (key, value) VALUES ('user:1', 1)")
            assert changes.get(timeout=WAIT_S).keys == set(store) == {"user:1"}
            con.execute("UPDATE shop SET key = 'user:2'")
            assert changes.get(timeout=WAIT_S).keys == {"user:1", "user:2"}


def test_a_dropped_namespace_is_reported(store: kvql.Store) -> None:
    changes: list[kvql.Change] = []
    store.on_change(changes.append)
    with store.connection() as con:
        con.execute("DROP NAMESPACE shop")
    wait_until(lambda: any(change.reloaded for change in changes))


def test_in_memory_a_function_can_close_the_store() -> None:
    with kvql.open(":memory:", replica=True) as store:
        with pytest.raises(TypeError, match="requires a function, not str"):
            store.on_change("print")
        is_closed = threading.Event()
        store.on_change(lambda change: (store.close(), is_closed.set()))
        store["a"] = 1
        assert is_closed.wait(WAIT_S)
        with pytest.raises(kvql.InterfaceError):
            store.on_change(print)


def test_an_async_function_is_refused() -> None:
    async def never_awaited(change: kvql.Change) -> None:
        pass

    with kvql.open(":memory:", replica=True) as store, pytest.raises(TypeError, match="call_soon_threadsafe"):
        store.on_change(never_awaited)
