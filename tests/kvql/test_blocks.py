"""The transactions of a dict beside other tasks and threads."""

from __future__ import annotations

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from contextvars import Context

import pytest
from kvql_server.frontends.local import single_writer_lock

import kvql
from tests.servers import PASSWORD

pytestmark = pytest.mark.filterwarnings("error::kvql.errors.TransactionWarning")
LOCK = "SELECT key FROM main FOR UPDATE"


@pytest.fixture(params=["folder", ":memory:"])
def store(request, tmp_path):
    with kvql.open(tmp_path if request.param == "folder" else request.param) as made:
        yield made


@pytest.fixture
def never_waits(monkeypatch):
    monkeypatch.delattr(single_writer_lock.WriteTurn, "wait")


@asynccontextmanager
async def other_task(store, *statements, **options):
    """Keep a transaction open in another task, and roll it back at the end."""

    async def hold():
        with store.transaction(**options) as con:
            for statement in statements or ["UPSERT undone 1"]:
                con.execute(statement)
            await asyncio.Event().wait()

    task = asyncio.create_task(hold())
    await asyncio.sleep(0)
    try:
        yield
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def put(store, key):
    store[key] = 1


@pytest.mark.guarantee("rollback")
@pytest.mark.parametrize("retries", [0, 3])
async def test_another_task_commits_separately(store, never_waits, retries):
    async with other_task(store, retries=retries):
        store["kept"] = 1
        assert store == {"kept": 1}
    assert store == {"kept": 1}


async def test_tasks_that_start_inside_are_covered_until_the_end(store):
    with suppress(ZeroDivisionError), store.transaction():
        await asyncio.gather(put(store, "a"), put(store, "b"))
        assert len(store) == 2
        late = asyncio.create_task(put(store, "late"))
        raise ZeroDivisionError
    await late
    assert store == {"late": 1}


async def test_more_transactions_than_connections(store, never_waits):
    async def work(n):
        with suppress(ZeroDivisionError), store.transaction():
            store[f"k{n}"] = n
            await asyncio.sleep(0)
            if n % 2:
                raise ZeroDivisionError

    await asyncio.gather(*map(work, range(12)))
    assert sorted(store.values()) == [0, 2, 4, 6, 8, 10]


async def test_a_task_neither_joins_nor_waits_for_the_holder_of_a_lock(store, never_waits):
    async with other_task(store, "UPSERT undone 1", LOCK):
        with pytest.raises(kvql.Error, match="another task in this thread"):
            store["a"] = 1
        assert "undone" not in store
    assert not store


async def test_a_write_does_not_join_the_transaction_of_a_task_on_a_borrowed_connection(store):
    with store.connection() as con:
        async with other_task(store):
            for write in (lambda: store.set("a", 1), lambda: con.execute("UPSERT a 1")):
                with pytest.raises(kvql.Error, match="another task's open transaction"):
                    write()
    assert not store


async def test_a_helper_thread_cannot_write_but_an_unrelated_one_can(store):
    with suppress(ZeroDivisionError), store.transaction(), ThreadPoolExecutor(1) as thread:
        with pytest.raises(kvql.Error, match="could not roll this write back"):
            await asyncio.to_thread(store.incr, "helper")
        if store._kvql_backend.target.kind == "folder":  # a store in memory has only one connection
            assert thread.submit(store.incr, "unrelated").result() == 1
        raise ZeroDivisionError
    assert await asyncio.to_thread(store.incr, "helper") == 1


def test_a_block_of_a_connection_refuses_a_dict_but_not_a_cache(tmp_path):
    with kvql.open(tmp_path) as store, kvql.Cache(tmp_path) as cache, kvql.connect(tmp_path) as con:
        for owner in (con, store):
            with suppress(ZeroDivisionError), owner.transaction():
                cache.incr("n")
                raise ZeroDivisionError
        with con.transaction(), pytest.raises(kvql.Error, match="could not roll this write back"):
            store["a"] = 1
        with store.connection() as own, own.transaction():
            store["b"] = 1
        assert (dict(store), cache["n"]) == ({"b": 1}, 2)


async def test_an_open_transaction_does_not_wait_for_the_lock_of_a_task(store, never_waits):
    async def write():
        with store.transaction():
            store["a"] = 1
            await is_locked.wait()

    is_locked = asyncio.Event()
    writer = asyncio.create_task(write())
    async with other_task(store, LOCK):
        is_locked.set()
        with pytest.raises(kvql.Error, match="another task in this thread"):
            await writer
    assert not store


@pytest.mark.parametrize("method", ["set", "execute", "executemany"])
async def test_a_write_stays_out_of_the_savepoint_of_another_task(store, method):
    with store.transaction() as con:
        async with other_task(store):
            if method == "set":
                store["a"] = 1
            else:
                getattr(con, method)("UPSERT a ?", [1] if method == "execute" else [[1]])
    assert store == {"a": 1}


@pytest.mark.parametrize("outer", ["transaction", "connection"])
@pytest.mark.parametrize("last", ["set", "execute"])
async def test_a_transaction_that_outlives_its_block_fails_as_a_whole(store, outer, last):
    async def outlive():
        with store.transaction() as con:
            store["first"] = 1
            await asyncio.sleep(0)
            if last == "set":
                store["last"] = 1
            else:
                con.execute("UPSERT ? 1", ["last"])

    with getattr(store, outer)():
        store["kept"] = 1
        task = asyncio.create_task(outlive())
        await asyncio.sleep(0)
    with pytest.raises(kvql.Error, match="another task") as caught:
        await task
    assert (caught.value.sqlstate, store) == ("40001", {"kept": 1})


def test_a_block_that_a_generator_outlives_fails_as_a_whole(store):
    def steps():
        with store.transaction():
            store["half"] = 1
            yield

    with pytest.raises(kvql.Error, match="still open"), store.transaction():
        next(running := steps())
    with pytest.raises(kvql.Error, match="still open"):
        next(running)
    assert not store


async def test_a_block_that_outlives_its_transaction_fails_and_leaves_the_next_one_alone(store):
    async def late():
        with store.transaction():
            store["lost"] = 1
            await asyncio.sleep(0)

    with suppress(ZeroDivisionError), store.transaction():
        task = asyncio.create_task(late())
        await asyncio.sleep(0)
        raise ZeroDivisionError
    with store.transaction(), pytest.raises(kvql.Error, match="another task"):
        store["next"] = 1
        await task
    assert store == {"next": 1}


def test_a_block_outside_a_loop_refuses_writes_from_other_contexts(store):
    with suppress(ZeroDivisionError), store.transaction():
        with pytest.raises(kvql.Error, match="another task"):
            Context().run(store.set, "a", 1)
        raise ZeroDivisionError
    assert not store


def test_a_block_refuses_writes_from_an_older_loop_that_it_runs(store):
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as older, suppress(ZeroDivisionError), store.transaction():
        with pytest.raises(kvql.Error, match="another task"):
            older.run(put(store, "a"))
        raise ZeroDivisionError
    assert not store


@pytest.mark.guarantee("rollback")
@pytest.mark.long
async def test_on_a_server(server):
    with kvql.open(f"kvql://admin@localhost:{server.port}", password=PASSWORD, ca=server.ca, namespace="shop") as store:
        store["kept"] = 0
        async with other_task(store, "COUNT", read_only=True):
            store["kept"] = 1
        async with other_task(store):
            store["also"] = 2
        async with other_task(store, "SELECT key FROM shop FOR UPDATE"):
            with pytest.raises(kvql.Error, match="another task in this thread"):
                store["kept"] = 3
        assert store.transaction(retries=3).run(lambda _: dict(store)) == {"also": 2, "kept": 1}


@pytest.mark.long
def test_blocks_with_retries_queue(store, monkeypatch):
    def add(_):
        with store.transaction(retries=1):
            seen = store.get("n", 0)
            time.sleep(0.001)
            store["n"] = seen + 1

    monkeypatch.setattr(single_writer_lock, "IDLE_NS", 10**12)
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(add, range(40)))
    assert store["n"] == 40


@pytest.mark.parametrize("options", [{}, {"retries": 3, "read_only": True}])
def test_other_blocks_take_no_turn(tmp_path, never_waits, options):
    with kvql.open(tmp_path) as store, store.transaction(**options), ThreadPoolExecutor(1) as thread:
        assert thread.submit(store.incr, "n").result() == 1


@pytest.mark.parametrize("in_thread", [False, True])
def test_a_block_with_retries_reads_beside_a_lock(tmp_path, monkeypatch, in_thread):
    def read():
        with other.transaction(retries=3):
            return other["n"]

    monkeypatch.setattr(single_writer_lock, "WAIT_S", 0.1 if in_thread else 10**6)
    with kvql.open(tmp_path) as store, kvql.open(tmp_path) as other, ThreadPoolExecutor(1) as thread:
        store["n"] = 1
        with store.transaction() as con:
            con.execute(LOCK)
            assert (thread.submit(read).result() if in_thread else read()) == 1


def test_a_block_with_retries_waits_for_a_lock_as_long_as_a_write(tmp_path, monkeypatch):
    def add():
        with other.transaction(retries=3):
            seen = other["n"]
            has_arrived.set()
            other["n"] = seen + 1

    has_arrived = threading.Event()
    wait = single_writer_lock.WriteTurn.wait
    monkeypatch.setattr(single_writer_lock.WriteTurn, "wait", lambda *given: has_arrived.set() or wait(*given))
    monkeypatch.setattr(single_writer_lock, "WAIT_S", 10_000)
    monkeypatch.setattr(single_writer_lock, "monotonic", lambda: time.monotonic() + 9_000)
    with kvql.open(tmp_path) as store, kvql.open(tmp_path) as other, ThreadPoolExecutor(1) as thread:
        store["n"] = 1
        with store.transaction() as con:
            con.execute(LOCK)
            store["n"] = 2
            adding = thread.submit(add)
            has_arrived.wait()
        adding.result()
        assert store["n"] == 3
