"""Prefixes, queries, history and floats of the dict, and the dict for asyncio."""

import asyncio
import inspect
import json
import pickle
from datetime import timedelta
from decimal import Decimal

import pytest

import kvql
from kvql.mapping import async_backend, pairs


@pytest.fixture
def store(monkeypatch):
    monkeypatch.setattr(pairs, "PAGE_ROWS", 2)
    with kvql.open(":memory:") as made:
        yield made


@pytest.fixture
async def tasks_store():
    async with kvql.aio.open(":memory:") as made:
        yield made


def test_prefixes(store):
    model = {key: len(key) for key in sorted(["A", "a", "a%", "a%b", "a_", "a\\", "a\\b", "ab", "a\U0010ffff", "b"])}
    store.update(model)
    for prefix in ["", "c", *model]:
        wanted = {key: value for key, value in model.items() if key.startswith(prefix)}
        assert list(store.items(prefix=prefix)) == list(wanted.items())
        assert list(store.values(prefix=prefix)) == list(wanted.values())
        assert store.keys(prefix=prefix) == wanted.keys()
    assert "b" not in store.keys(prefix="a") and ("b", 1) not in store.items(prefix="a")
    with pytest.raises(TypeError, match="a prefix must be str"):
        store.keys(prefix=b"a")


def test_find(store):
    store.update({f"k{n}": {"n": n} for n in range(9)})
    wanted = [(f"k{n}", {"n": n}) for n in (0, 1, 6, 7, 8)]
    assert list(store.find("n < ? OR n > ? -- both ends", (2, 5))) == wanted
    assert list(store.find("n < :low OR n > :high", {"low": 2, "high": 5})) == wanted
    assert list(store.find("n NOT BETWEEN 2 AND 5")) == wanted
    for condition, given, code in (("n > ?", [], "42P02"), ("n > 1", [1], "42P02"), ("true) OR (true", [], "42601")):
        with pytest.raises(kvql.Error, match=code):
            list(store.find(condition, given))


def test_ttl(store):
    store.set("a", 1, ttl=3600)
    store["b"] = 1
    assert timedelta(0) < store.ttl("a") <= timedelta(hours=1)
    assert store.ttl("b") is None and store.ttl("c") is None


def test_history_and_undo():
    with kvql.open(":memory:", encoder=pickle.dumps, decoder=pickle.loads) as store:
        store["a"] = {1}
        store["a"] = {2}
        store.clear()
        changes = store.history("a")
        assert [(one.event, one.value) for one in changes] == [("PUT", {1}), ("UPDATE", {2}), ("DELETE", None)]
        assert store.undo(changes[2].revision) == 1 and store == {"a": {2}}
        store["a"] = {3}
        with pytest.raises(kvql.Error, match="55000"):
            store.undo(changes[1].revision)
        with pytest.raises(ValueError, match="on_conflict must be"):
            store.undo(changes[1].revision, on_conflict="force")
        store.undo(changes[1].revision, on_conflict="do update")
        assert store["a"] == {1} and store.history("b") == []


@pytest.mark.long
def test_floats_and_repr(tmp_path):
    third = Decimal(1) / 3
    with kvql.open(tmp_path, floats=True) as first, pickle.loads(pickle.dumps(first)) as store:  # noqa: S301 - ours
        store.update(a={"n": [third, 1]}, b=third)
        read = [store["a"], dict(store.items())["a"], store.history("a")[0].value, store.pop("a")]
        assert repr(read) == repr([{"n": [1 / 3, 1]}] * 4) and store["b"] == third
        with store.connection() as con:
            assert repr(con.execute("GET b")) == "<kvql.Cursor columns=['key', 'value'] rowcount=1>"
    assert repr(store) == f"<kvql.Store 'main' in {tmp_path}, closed>"
    assert kvql.Store[int].__origin__ is kvql.Store


@pytest.mark.long
def test_reads_of_a_table_and_a_view_take_the_exact_key(tmp_path):
    with kvql.connect(tmp_path) as con:
        con.executescript("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        con.execute("CREATE VIEW v AS SELECT 'a' AS key, 5 AS value")
    with kvql.open(tmp_path, namespace="t") as table, kvql.open(tmp_path, namespace="v") as view:
        for _ in range(8):
            assert [table.get(key) for key in ("000000000001", "1", "")] == [{"id": 1}, None, None]
        assert view["a"] == 5


def test_a_namespace_that_becomes_a_table(store):
    store["a"] = 1
    assert [store["a"] for _ in range(8)] == [1] * 8
    with store.connection() as con:
        con.executescript("DROP NAMESPACE main; CREATE TABLE main (key text PRIMARY KEY, value int)")
        con.execute("INSERT INTO main VALUES ('a', 2)")
        assert [con.get("a") for _ in range(8)] == [{"key": "a", "value": 2}] * 8
    assert store["a"] == 2


def test_both_dicts_have_the_same_methods():
    for name, method in inspect.getmembers(kvql.Store, inspect.isfunction):
        if not name.startswith("_") and name != "on_change":
            twin = getattr(kvql.aio.Store, name)
            assert list(inspect.signature(twin).parameters) == list(inspect.signature(method).parameters)


@pytest.mark.long
async def test_the_dict_for_asyncio(target):
    async with kvql.aio.open(**target, namespace="shop") as store:
        assert sorted(await asyncio.gather(*[store.incr("n") for _ in range(9)])) == list(range(1, 10))
        with pytest.raises(kvql.DataError):
            await store.update({"a 1": {"n": 1}, "": 0, "a 2": {"n": 2}})
        assert await asyncio.gather(store["n"], store.get("x", 0), store.get("")) == [9, 0, None]
        assert [key async for key in store.keys(prefix="a ")] == ["a 1", "a 2"]
        assert [pair async for pair in store.find("n > ?", [1])] == [("a 2", {"n": 2})]
        async with store.transaction():
            assert await store.get("x") is None and await store.delete("n")
        await store.undo((await store.history("n"))[-1].revision)
        assert await store.contains("n") and await store.count() == 3
        with pytest.raises(TypeError, match=r"await store\.contains"):
            assert "n" in store


async def test_a_transaction_covers_only_its_own_tasks(tasks_store):
    store = tasks_store

    async def nested(key):
        async with store.transaction():
            await store.set(key, 1)
            await asyncio.sleep(0)
            if key == "undone":
                raise KeyError

    outside = asyncio.create_task(store.set("outside", 1))
    with pytest.raises(KeyError):
        async with store.transaction():
            await outside
            await asyncio.gather(nested("child"), store.set("own", 1))
            raise KeyError
    async with store.transaction():
        await asyncio.gather(nested("undone"), store.set("plain", 1), nested("kept"), return_exceptions=True)
        late = asyncio.create_task(nested("late"))
    await late
    assert [key async for key in store] == ["kept", "late", "outside", "plain"]


async def test_half_of_a_nested_block_is_never_committed(tasks_store, monkeypatch):
    monkeypatch.setattr(async_backend, "WAIT_S", 0.001)
    has_written = asyncio.Event()
    may_go_on = asyncio.Event()

    async def nested():
        async with tasks_store.transaction():
            await tasks_store.set("a", 1)
            has_written.set()
            await may_go_on.wait()
            await tasks_store.set("b", 1)

    with pytest.raises(kvql.Error, match="55P03"):
        async with tasks_store.transaction():
            task = asyncio.create_task(nested())
            await has_written.wait()
    may_go_on.set()
    with pytest.raises(kvql.Error, match="has been rolled back"):
        await task
    assert await tasks_store.count() == 0


@pytest.mark.parametrize(
    ("encoder", "decoder"),
    [(int, int), (json.dumps, json.loads), (lambda euros: euros * 100, lambda cents: cents // 100)],
)
def test_undo_merges_an_incr_with_a_codec(encoder, decoder):
    with kvql.open(":memory:", encoder=encoder, decoder=decoder) as store:
        assert [store.incr("n", by) for by in (10, 100, 1)] == [10, 110, 111]
        with pytest.warns(kvql.ResultWarning, match="computed from the mistake"):
            store.undo(store.history("n")[1].revision, on_conflict="merge")
        assert store["n"] == 11


def test_undo_warns_of_a_pair_that_it_cannot_merge():
    with kvql.open(":memory:", encoder=pickle.dumps, decoder=pickle.loads) as store:
        for by in (10, 100, 1):
            store.incr("n", by)
        with (
            pytest.warns(kvql.ResultWarning, match="computed from the mistake"),
            pytest.warns(kvql.ResultWarning, match="1 pair may still be wrong"),
        ):
            assert store.undo(store.history("n")[1].revision, on_conflict="merge") == 0


@pytest.mark.parametrize("coders", [{}, {"encoder": pickle.dumps, "decoder": pickle.loads}])
def test_a_new_counter_gets_the_default_ttl(tmp_path, coders):
    with kvql.connect(tmp_path) as con:
        con.execute("CREATE NAMESPACE main WITH (values = 'any', default_ttl = '1h')")
    with kvql.open(tmp_path, **coders) as store:
        assert store.incr("lasting") == store.incr("brief", ttl=600) == 1
        assert store.ttl("lasting") > timedelta(seconds=600)
        assert store.ttl("brief") <= timedelta(seconds=600)


@pytest.mark.parametrize("pairs_of", [lambda store: store, dict])
def test_update_refuses_to_copy_a_queue_without_its_items(store, pairs_of):
    store["a"] = 1
    store.push("jobs", 1, 2)
    with kvql.open(":memory:") as copy:
        with pytest.raises(kvql.ProgrammingError, match=r"jobs.? is only the summary"):
            copy.update(pairs_of(store))
        assert not copy


@pytest.mark.parametrize("key", ["jobs", "copy"])
def test_assigning_the_summary_of_a_queue_is_refused_also_with_a_codec(key):
    with kvql.open(":memory:", encoder=pickle.dumps, decoder=pickle.loads) as store:
        store.push("jobs", 1, 2)
        with pytest.raises(kvql.ProgrammingError, match=f"{key}.? is only the summary"):
            store[key] = store["jobs"]
        assert (list(store), store.pull("jobs")) == (["jobs"], 1)
