"""With default arguments, a dict or a cache does what the program says, or refuses before anything changes."""

from __future__ import annotations

import faulthandler
import math
import signal
import sys
from contextlib import nullcontext
from dataclasses import dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import IntEnum
from typing import TypedDict
from uuid import uuid4

import freezegun
import pytest

import kvql
from kvql.mapping import pairs

NOW = datetime(2026, 1, 5, 12, tzinfo=UTC)


class Level(IntEnum):
    HIGH = 2


@dataclass
class User:
    name: str
    plan: str = "free"


class Named(TypedDict):
    name: str


@pytest.fixture
def store():
    with kvql.open(":memory:") as made:
        yield made


@pytest.mark.parametrize(
    "value",
    [NOW.replace(tzinfo=None), date(2026, 1, 5), time(12), uuid4(), {"at": NOW}, [[Decimal("9.90")]], (1, uuid4())],
    ids=type,
)
def test_a_value_that_would_change_is_refused(store, value):
    queue = store.queue("jobs")
    writes = [store.set, store.add, store.setdefault, store.push, lambda key, one: store.update({"b": 1, key: one})]
    writes += [lambda _, one: queue.push(one), lambda _, one: queue.push_many([1, one])]
    for write in writes:
        with pytest.raises(kvql.DataError, match="type="):
            write("a", value)
    assert (dict(store), queue.count()) == ({}, 0)


def test_a_value_that_comes_back_equal_is_stored(store):
    for value in (NOW, Decimal("9.90"), Level.HIGH, bytearray(b"a"), {"n": Decimal("0.12345678901234567890123")}):
        store["a"] = value
        assert store["a"] == value
    store["a"] = (1, (Level.HIGH,))
    store["b"] = math.nan
    assert store["a"] == [1, [2]]
    assert math.isnan(store["b"])


def test_ttl_is_never_a_key_and_incr_uses_the_default(store):
    with pytest.raises(TypeError, match="time to live"):
        store.update(a=1, ttl=60)
    with store.connection() as con:
        con.execute("ALTER NAMESPACE main SET (default_ttl = '1h')")
    assert (store.incr("n"), store.ttl("n") is not None, list(store)) == (1, True, ["n"])


@pytest.mark.filterwarnings("ignore::kvql.ResultWarning")
@pytest.mark.parametrize("kind", [User, Named])
def test_saving_an_object_back_drops_no_field(store, kind):
    store.update({f"u{number}": {"name": "Ann", "plan": "pro", "phone": "555"} for number in range(200)})
    users = store.open("main", type=kind)
    for key, user in list(users.items()):
        with pytest.raises(kvql.DataError, match="phone"):
            users[key] = user
    assert len(users._kvql_coding_for(None).converter._sources.entries) == 200
    for _ in range(1000):
        user = users["u0"]
    assert len(users._kvql_coding_for(None).converter._sources.entries) <= 400
    users["copy"] = user
    users["u0"] = kind(name="Bob")
    assert ("phone" in store["u0"], store["u1"]["phone"]) == (False, "555")


def test_pull_keeps_an_item_that_the_decoder_rejects(store):
    store.push("list", "many")
    with pytest.raises(ValueError, match="many"):
        store.open("main", decoder=int).pull("list")
    assert store.pull("list") == "many"


@pytest.mark.parametrize("setting", ["plain", "transaction", "frozen time"])
def test_a_loop_skips_the_keys_that_it_adds(store, monkeypatch, setting):
    monkeypatch.setattr(pairs, "PAGE_ROWS", 4)
    keys = [f"item:{number:02}" for number in range(20)]
    with {"plain": nullcontext, "transaction": store.transaction, "frozen time": freezegun.freeze_time}[setting]():
        store.update(dict.fromkeys(keys, 1))
        visited = []
        for key, value in store.items():
            visited.append((key, value))
            store.update({f"{key}:bak": 0, f"old:{key}": 0, keys[-1]: 2})
        assert visited == [(key, 2 if key == keys[-1] else 1) for key in keys]
        assert len([store.set(f"{key}:2", 0) for key, _ in store.find("value = :n", {"n": 0}, limit=30)]) == 30


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_loop_skips_a_key_that_is_added_after_some_quiet_pages(store, monkeypatch, in_transaction):
    monkeypatch.setattr(pairs, "PAGE_ROWS", 4)
    keys = [f"item:{number:02}" for number in range(20)]
    store.update(dict.fromkeys(keys, 1))
    loop = iter(store)
    visited = [next(loop) for _ in range(10)]
    with store.transaction() if in_transaction else nullcontext():
        store["item:15:bak"] = 0
        visited += loop
    assert visited == keys


@pytest.mark.long
def test_undo_reverts_a_whole_update(store):
    store.update({f"p{number}": 10 for number in range(2100)})
    store.update({f"p{number}": 0 for number in range(2100)})
    assert store.undo(store.history("p7")[-1].revision) == 2100
    assert set(store.values()) == {10}


@pytest.mark.skipif(sys.platform == "win32", reason="faulthandler.register needs Unix")
def test_a_handler_that_was_set_in_c_survives(store, tmp_path):
    before = signal.signal(signal.SIGUSR1, lambda *_: None)
    with (tmp_path / "stacks").open("w") as file:
        faulthandler.register(signal.SIGUSR1, file=file)
        try:
            store.update(a=1, b=2)
            signal.raise_signal(signal.SIGUSR1)
        finally:
            faulthandler.unregister(signal.SIGUSR1)
            signal.signal(signal.SIGUSR1, before)
    assert "most recent call" in (tmp_path / "stacks").read_text()


class Database:
    def __init__(self, tenant):
        self.tenant = tenant

    def users(self, page):
        return self.tenant


@pytest.fixture
def cache():
    with kvql.Cache(":memory:") as made:
        yield made


@pytest.mark.parametrize("name", [None, "users"])
def test_memoize_needs_a_key_for_a_bound_or_captured_object(cache, name):
    database = Database("a")
    for function in (database.users, lambda page: database.users(page)):
        with pytest.raises(TypeError, match="which Database"):
            cache.memoize(name=name)(function)
    memoize = cache.memoize(name=name, key=lambda page: page)
    assert [memoize(Database(tenant).users)(1) for tenant in "ab"] == ["a", "b"]


def test_memoize_follows_a_captured_variable_that_is_reassigned(cache):
    tenant = "a"
    users = cache.memoize()(lambda: tenant)
    assert users() == "a"
    tenant = "b"
    assert (users(), users(), cache.stats()["hits"]) == ("b", "b", 1)


def test_a_name_does_not_hide_the_code(cache):
    versions = [cache.memoize(name="price")(one) for one in (lambda n: n * 2, lambda n: n * 3, math.sqrt, math.log10)]
    assert [price(100) for price in versions] == [200, 300, 10, 2]
    assert cache.delete("price(100)")
    assert not cache


def test_memoize_keeps_the_order_of_dicts_and_keywords(cache):
    header = cache.memoize()(lambda row=(), **more: ",".join([*row, *more]))
    assert [header({"a": 1, "b": 2}), header({"b": 2, "a": 1})] == ["a,b", "b,a"]
    assert [header(a=1, b=2), header(b=2, a=1)] == ["a,b", "b,a"]


def test_a_cache_does_not_take_over_the_namespace_of_its_url(tmp_path):
    url = f"kvql+file:{tmp_path}?ns=shop"
    with pytest.raises(kvql.DataError, match="namespace="):
        kvql.Cache(url)
    with kvql.connect(tmp_path) as con:
        assert "shop" not in [row[0] for row in con.execute("SHOW NAMESPACES")]
    for target, options in ((url, {"namespace": "shop"}), (url, {}), (f"{url}cache", {})):
        kvql.Cache(target, **options).close()
