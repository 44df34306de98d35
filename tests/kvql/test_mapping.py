"""``kvql.open`` gives a namespace as a dict."""

from __future__ import annotations

import json
import os
import pickle
import random
import subprocess
import sys
from collections.abc import Iterator, MutableMapping
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import pytest

import kvql
from kvql.mapping import pairs as methods
from tests.servers import Server, wait_until


@pytest.fixture
def store(target: dict[str, Any]) -> Iterator[kvql.Store]:
    with kvql.open(**target, namespace="shop") as made:
        yield made


def ttl_of(store: kvql.Store, key: str) -> timedelta | None:
    with store.connection() as con:
        return con.execute("SELECT key.ttl WHERE key = ?", [key]).fetchall()[0][0]


@pytest.mark.long
def test_it_agrees_with_a_dict(store: kvql.Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(methods, "PAGE_ROWS", 2)
    keys = ["a", "ann@example.com", "two words", "x'; DELETE a; --", '"', "?", "%", "1", "ü"]
    operations = [
        lambda m, k, v: m[k],
        lambda m, k, v: m.get(k, "absent"),
        lambda m, k, v: k in m,
        lambda m, k, v: m.__setitem__(k, v),
        lambda m, k, v: m.__delitem__(k),
        lambda m, k, v: m.pop(k),
        lambda m, k, v: m.pop(k, None),
        lambda m, k, v: m.setdefault(k, v),
        lambda m, k, v: m.update({k: v}, b=v),
        lambda m, k, v: (len(m), v in m.values(), (k, v) in m.items(), sorted(m)),
    ]
    chance, model = random.Random(1), {}
    for _ in range(300):
        operation, key, value = (
            chance.choice(operations),
            chance.choice(keys),
            chance.choice([None, 2, "t", {"a": [1]}]),
        )
        outcomes = []
        for each in (store, model):
            try:
                outcomes.append(operation(each, key, value))
            except KeyError as e:
                outcomes.append(repr(e))
        assert outcomes[0] == outcomes[1]
    assert isinstance(store, MutableMapping) and store == model
    assert list(store.items()) == sorted(model.items()) and list(store.values()) == [model[k] for k in sorted(model)]
    assert store.popitem() == min(model.items())
    store.clear()
    assert not store
    with pytest.raises(KeyError):
        store.popitem()


def test_values_keep_their_types_and_are_never_pickled(store: kvql.Store) -> None:
    for value in (True, 1, 1.5, Decimal("1.10"), "1", b"\xff", datetime(2026, 1, 2, tzinfo=UTC), [1.5], {}, None):
        store["a"] = value
        assert repr(store["a"]) == repr(value) == repr(store.pop("a"))
    with pytest.raises(kvql.DataError, match=r"parameters of type .* are not supported"):
        store["a"] = {1, 2}


def test_keys_are_texts(store: kvql.Store) -> None:
    store["1"] = 1
    for use in (store.get, store.pop, store.incr, store.setdefault, store.__contains__, lambda k: store.update({k: 1})):
        with pytest.raises(TypeError, match="a key must be str, not int"):
            use(1)
    assert "" not in store and store.pop("\n", 0) == 0
    with pytest.raises(kvql.DataError):
        store[""] = 1
    assert store == {"1": 1}


def test_times_to_live(store: kvql.Store) -> None:
    store.set("a", 1, ttl=3600)
    store.set("b", 1, ttl=timedelta(days=1))
    assert store.incr("b", ttl=3600) == 2 and store.incr("c", ttl=3600) == 1
    assert [round(ttl_of(store, key) / timedelta(hours=1)) for key in "abc"] == [1, 24, 1]
    store["a"] = 2
    assert ttl_of(store, "a") is None
    store.set("a", 3, ttl=0.001)
    wait_until(lambda: "a" not in store)
    for use in (store.set, store.incr):
        with pytest.raises(kvql.DataError):
            use("d", 1, ttl=0)


def test_incr_takes_only_numbers(store: kvql.Store) -> None:
    assert [store.incr("n"), store.incr("n", -3), store.incr("n", Decimal("0.5"))] == [1, -2, Decimal("-1.5")]
    with pytest.raises(TypeError):
        store.incr("new", "1")
    for value in ("ten", [1, 2], {"a": 1}, True, "2026-01-02", datetime(2026, 1, 2, tzinfo=UTC)):
        store["other"] = value
        with pytest.raises(kvql.ProgrammingError, match="is not a number"):
            store.incr("other")
        assert store["other"] == value


@pytest.mark.long
def test_a_loop_can_change_the_pairs(store: kvql.Store) -> None:
    store.update((f"k{n:04}", n) for n in range(2 * methods.PAGE_ROWS + 1))
    with store.transaction():
        for key, value in store.items():
            if value % 100:
                del store[key]
    assert list(store.values()) == list(range(0, 1001, 100))


def test_transactions(store: kvql.Store) -> None:
    with store.transaction() as con:
        store["a"] = 1
        assert store.get("absent") is None and store.pop("absent", 0) == 0 and con.get("a") == 1
        with pytest.raises(ZeroDivisionError), store.transaction():
            store["b"] = 2
            raise ZeroDivisionError
        with ThreadPoolExecutor(1) as other:
            assert other.submit(len, store).result() == 0
    with pytest.raises(KeyError), store.transaction():
        store.clear()
        del store["a"]
    with pytest.raises(kvql.InternalError, match="read-only"), store.transaction(read_only=True):
        store["c"] = 3
    assert store == {"a": 1}


def test_a_conflict_is_repeated(store: kvql.Store) -> None:
    store["n"], seen = 0, []
    with ThreadPoolExecutor(1) as other:

        def attempt(_):
            seen.append(store["n"])
            if len(seen) == 1:
                other.submit(store.incr, "n", 10).result()
            store["n"] = seen[-1] + 1

        store.transaction(retries=1).run(attempt)
    assert (seen, store["n"]) == ([0, 10], 11)


@pytest.mark.long
def test_threads_share_a_store(store: kvql.Store) -> None:
    with ThreadPoolExecutor(4) as threads:
        assert sorted(threads.map(store.incr, ["n"] * 40)) == list(range(1, 41))
        assert len(set(threads.map(store.setdefault, ["first"] * 20, range(20)))) == 1
        store.update({f"k{n}": n for n in range(38)})
        assert len({key for key, _ in threads.map(lambda _: store.popitem(), range(40))}) == 40


def test_memory_and_closing() -> None:
    with kvql.open(":memory:") as store, ThreadPoolExecutor(3) as threads:
        assert max(threads.map(store.incr, ["a.b"] * 9)) == 9
    with pytest.raises(kvql.InterfaceError):
        len(store)


def test_an_existing_namespace_keeps_its_rules(target: dict[str, Any]) -> None:
    with kvql.connect(**target) as con:
        con.execute("PUT a 1")
    with kvql.open(**target) as store:
        assert store == {"a": 1} and "a.b" not in store
        with pytest.raises(kvql.DataError, match="invalid key"):
            store["a.b"] = 1
    with pytest.raises(kvql.DataError, match="invalid namespace name"):
        kvql.open(**target, namespace="a\" WITH (keys = 'text') --")


@pytest.mark.long
def test_a_user_who_may_only_read(server: Server) -> None:
    with server.connect() as admin:
        admin.executescript(
            "INSERT INTO main VALUES ('a', 1); CREATE USER ann PASSWORD 'a long password';"
            "GRANT READ ON NAMESPACE main TO ann"
        )
    with kvql.open(f"kvql://ann@localhost:{server.port}", password="a long password", ca=server.ca) as store:
        assert store == {"a": 1} and store.setdefault("a", 2) == 1
        with pytest.raises(kvql.ProgrammingError, match="permission denied"):
            store["a"] = 2


@pytest.mark.long
def test_a_star_import_leaves_the_open_of_python() -> None:
    code = "import io; from kvql import *; print(open is io.open, Store.__name__)"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True).stdout == "True Store\n"


@pytest.mark.long
@pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork")
def test_forked_workers_share_a_store(target: dict[str, Any]) -> None:
    code = """
import json, multiprocessing, sys, kvql
def count(_):
    return store.incr("n")
with kvql.open(**json.loads(sys.argv[1])) as store, multiprocessing.get_context("fork").Pool(3) as workers:
    print(sorted(workers.map(count, range(30), 1)) == list(range(1, 31)), store["n"])
"""
    done = subprocess.run([sys.executable, "-c", code, json.dumps(target)], capture_output=True, text=True)
    assert done.stdout == "True 30\n", done.stderr


@pytest.fixture
def pickled(target: dict[str, Any]) -> Iterator[kvql.Store]:
    with kvql.open(**target, namespace="shop", encoder=pickle.dumps, decoder=pickle.loads) as made:
        yield made


def test_each_operation_encodes_and_decodes(pickled: kvql.Store) -> None:
    pickled["a"] = {1, 2}
    pickled.set("b", (1, [Decimal("0.10")]), ttl=900)
    pickled.update(c=None, d=2j)
    assert pickled.setdefault("e", range(3)) == pickled.setdefault("e", 0) == range(3)
    assert dict(pickled.items()) == {"a": {1, 2}, "b": (1, [Decimal("0.10")]), "c": None, "d": 2j, "e": range(3)}
    assert 2j in pickled.values()
    assert (pickled.popitem(), pickled.pop("d"), pickled.pop("d", "gone")) == (("a", {1, 2}), 2j, "gone")
    with pickled.connection() as con:
        assert con.execute("SELECT value WHERE key = 'e'").fetchall() == [(pickle.dumps(range(3)),)]


def test_encoded_numbers_are_counted_atomically(pickled: kvql.Store) -> None:
    assert pickled.incr("n", ttl=900) == 1
    with ThreadPoolExecutor(3) as threads:
        assert sorted(threads.map(pickled.incr, ["n"] * 9)) == list(range(2, 11))
    assert pickled["n"] == 10 and ttl_of(pickled, "n") is not None
    pickled["n"] = "ten"
    with pytest.raises(kvql.Error, match="is not a number"):
        pickled.incr("n")


def test_a_value_that_cannot_be_decoded_is_not_lost(tmp_path: Any) -> None:
    with kvql.open(tmp_path / "store", decoder={"known": 1}.__getitem__) as store:
        store["a"] = "unknown"
        for operation in (store.get, store.pop, store.setdefault):
            with pytest.raises(KeyError, match="unknown"):
                operation("a")
        with store.transaction(), pytest.raises(KeyError, match="unknown"):
            store.pop("a")
        store["b"] = "known"
        with pickle.loads(pickle.dumps(store)) as copy:  # noqa: S301 - our own pickle
            assert (list(copy), copy["b"]) == (["a", "b"], 1)
        del store["a"]
        assert list(store) == ["b"]
    with pytest.raises(TypeError, match="encoder must be a function, not str"):
        kvql.open(":memory:", encoder="pickle")


def test_a_new_namespace_can_have_the_name_of_a_table() -> None:
    with kvql.open(":memory:", namespace="user_sessions") as store:
        store["ann@example.com"] = 1
        assert dict(store) == {"ann@example.com": 1}
