"""The transactions of a dict beside other tasks and threads."""

from __future__ import annotations

import asyncio
import threading
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from contextvars import Context

import pytest
from kvql_server.frontends.local import single_writer_lock

import kvql
from kvql.errors import TransactionWarning
from tests.servers import PASSWORD

pytestmark = pytest.mark.filterwarnings("error::kvql.errors.TransactionWarning", "ignore::kvql.errors.RollbackWarning")
LOCK = "SELECT key FROM main FOR UPDATE"


@pytest.fixture(params=["folder", ":memory:"])
def store(request, tmp_path):
    with kvql.open(tmp_path if request.param == "folder" else request.param) as made:
        yield made


@pytest.fixture
def never_waits(monkeypatch):
    monkeypatch.delattr(single_writer_lock.WriteTurn, "wait")


@asynccontextmanager
async def other_task(store, statement="UPSERT undone 1", **options):
    """Keep a transaction open in another task, and roll it back at the end."""

    async def hold():
        with store.transaction(**options) as con:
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


async def count(store, pauses, *, writes_first=False):
    for attempt in store.transaction(retries=9):
        with attempt:
            if writes_first:
                store.incr("begun")
            seen = store.get("n", 0)
            for _ in range(pauses):
                await asyncio.sleep(0)
            store["n"] = seen + 1


async def put(store, key):
    store[key] = 1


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


async def test_a_task_joins_the_holder_of_a_lock_and_warns(store, never_waits):
    async with other_task(store, LOCK):
        with pytest.warns(TransactionWarning, match="another task") as caught:
            store["a"] = 1
        assert (store["a"], caught[0].filename) == (1, __file__)
    assert not store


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


def test_a_generator_that_outlives_its_transaction_warns(store):
    def steps():
        with store.transaction():
            yield

    with store.transaction():
        next(running := steps())
        store["kept"] = 1
    with pytest.warns(TransactionWarning, match="not atomic"):
        running.close()
    assert store == {"kept": 1}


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


def test_a_block_outside_a_loop_covers_other_contexts(store):
    with suppress(ZeroDivisionError), store.transaction():
        with pytest.warns(TransactionWarning, match="another task"):
            Context().run(store.set, "a", 1)
        raise ZeroDivisionError
    assert not store


def test_a_block_covers_the_loop_that_it_runs(store):
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as older, suppress(ZeroDivisionError), store.transaction():
        with pytest.warns(TransactionWarning, match="another task"):
            older.run(put(store, "a"))
        raise ZeroDivisionError
    assert not store


@pytest.mark.long
async def test_on_a_server(server):
    with kvql.open(f"kvql://admin@localhost:{server.port}", password=PASSWORD, ca=server.ca, namespace="shop") as store:
        async with other_task(store, "COUNT", read_only=True):
            store["kept"] = 1
        async with other_task(store):
            with pytest.warns(TransactionWarning, match="another task"):
                store["undone"] = 2
        with pytest.warns(TransactionWarning, match="runs only once"), store.transaction(retries=3):
            store["kept"] += 1
        assert store.transaction(retries=3).run(lambda _: dict(store)) == {"kept": 2}
        await asyncio.gather(count(store, 2), count(store, 1), count(store, 3))
        with pytest.warns(TransactionWarning, match="another task"):
            await asyncio.gather(*[count(store, 1, writes_first=True) for _ in range(3)])
        assert store == {"begun": 3, "kept": 2, "n": 6}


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


def test_retries_warn_where_the_turn_cannot_help(tmp_path):
    with kvql.open(tmp_path) as store, kvql.open(tmp_path) as other:
        with store.transaction(retries=3), store.transaction(retries=3):
            store["n"] = 0
        with (
            store.transaction(),
            pytest.warns(TransactionWarning, match="runs only once"),
            store.transaction(retries=3),
        ):
            store["n"] = 1
        warns = pytest.warns(TransactionWarning, match="runs only once")
        doubts = pytest.warns(kvql.ResultWarning, match="not part of the open transaction")
        with doubts, warns, pytest.raises(kvql.Error) as caught, store.transaction(retries=3):
            store["n"] += other.incr("n")
        assert (caught.value.sqlstate, store["n"]) == ("40001", 2)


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


@pytest.mark.parametrize(("writes", "fails"), [(True, True), (True, False), (False, True)])
async def test_a_rollback_warns_of_the_write_of_an_older_task(store, writes, fails):
    async def work():
        return store.incr("n") if writes else store.get("n")

    older = asyncio.create_task(work())
    with warnings.catch_warnings(record=True) as caught:
        warnings.resetwarnings()
        with suppress(ZeroDivisionError), store.transaction():
            await older
            if fails:
                raise ZeroDivisionError
    shown = [(one.category, one.filename) for one in caught if issubclass(one.category, TransactionWarning)]
    assert shown == ([(kvql.RollbackWarning, __file__)] if writes and fails else [])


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
