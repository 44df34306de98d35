"""A write never joins a block by accident, because that block could roll it back without an error."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import Context, copy_context

import pytest

import kvql
import kvql.aio
from kvql.client.open_blocks import BLOCKS

WRITES = {
    "execute": lambda con: con.execute("UPSERT other 1"),
    "executemany": lambda con: con.executemany("UPSERT other ?", [[1]]),
    "executescript": lambda con: con.executescript("UPSERT other 1; UPSERT more 2"),
    "transaction": lambda con: con.transaction().run(WRITES["execute"]),
}


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as made:
        yield made


@pytest.fixture
def store():
    with kvql.open(":memory:") as made:
        yield made


def in_thread(function, *arguments):
    with ThreadPoolExecutor(1) as executor:
        return executor.submit(function, *arguments).result()


def yield_in_block(owner):
    with owner.transaction():
        yield


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_another_thread_cannot_write_in_the_block_of_a_connection(con, write):
    with con.transaction():
        con.execute("PUT own 1")
        with pytest.raises(kvql.Error, match="another task or thread"):
            in_thread(write, con)
    assert (con.get("own"), con.get("other")) == (1, None)
    in_thread(write, con)
    assert con.get("other") == 1


async def test_another_task_cannot_write_in_the_block_of_a_connection(con):
    async def write(key):
        con.execute("PUT ? 1", [key])

    other = asyncio.create_task(write("other"))
    with con.transaction():
        await asyncio.create_task(write("child"))
        with pytest.raises(kvql.Error, match="another task or thread"):
            await other
    assert (con.get("child"), con.get("other")) == (1, None)


def test_a_block_can_be_passed_to_a_thread_on_purpose(con):
    with con.transaction():
        in_thread(copy_context().run, con.execute, "PUT a 1")
    dependency = yield_in_block(con)  # FastAPI runs each step of a dependency in a separate context
    in_thread(next, dependency)
    in_thread(con.execute, "PUT b 2")
    in_thread(next, dependency, None)
    assert (con.get("a"), con.get("b")) == (1, 2)


@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_loop_cannot_write_in_the_block_of_its_generator(con, write):
    with pytest.raises(kvql.Error, match="generator has yielded"):
        for _ in yield_in_block(con):
            write(con)
    write(con)
    assert con.get("other") == 1


def test_only_the_generator_can_write_in_its_block(store):
    def steps():
        with contextmanager(yield_in_block)(store):
            for number in range(20):
                store["own"] = number
                yield number

    def outer():
        yield from steps()

    for number in outer():
        assert store["own"] == number
        with pytest.raises(kvql.Error, match="generator has yielded"):
            store["other"] = 1
    assert store == {"own": 19}


def test_a_context_manager_in_a_generator_can_write(store):
    def steps():
        for key in "ab":
            with contextmanager(yield_in_block)(store):
                store[key] = 1
            yield key

    for key in steps():
        store[key] += 1
    assert store == {"a": 2, "b": 2}


async def test_a_write_stays_out_of_an_abandoned_asynchronous_generator():
    async with kvql.aio.open(":memory:") as store:
        ended = asyncio.Event()

        @asynccontextmanager
        async def block():
            try:
                async with store.transaction():
                    yield
            finally:
                ended.set()

        async def steps():
            async with block():
                await asyncio.gather(store.set("own", 1), store.set("child", 1))
                yield

        with suppress(KeyError):
            async for _ in steps():
                assert await store.count() == 2
                raise KeyError
        with pytest.raises(kvql.Error, match="generator has yielded"):
            await store.set("other", 1)
        await ended.wait()
        async with block():
            await store.set("later", 1)
        assert [pair async for pair in store.items()] == [("later", 1)]


def test_a_numpy_value_in_a_document_comes_back_equal_or_is_refused(store):
    numpy = pytest.importorskip("numpy")
    with pytest.raises(kvql.DataError, match="would be read back"):
        store["a"] = {"day": numpy.datetime64("2020-01-01")}
    store["a"] = [numpy.int64(3), numpy.float32(0.5)]
    assert store == {"a": [3, 0.5]}


def test_the_caller_of_next_cannot_write_in_the_block_of_a_generator(store):
    steps = yield_in_block(store)
    next(steps)
    with pytest.raises(kvql.Error, match="generator has yielded"):
        store["other"] = 1
    steps.close()
    store["other"] = 2
    assert store == {"other": 2}


@pytest.fixture
def con_in_block(con):
    with con.transaction():
        yield con


def test_a_fixture_can_lend_its_block(con_in_block):
    con_in_block.execute("PUT a 1")
    in_thread(con_in_block.execute, "PUT b 2")
    assert con_in_block.execute("COUNT").fetchone() == (2,)


@pytest.mark.parametrize("autocommit", [True, False])
@pytest.mark.parametrize("has_written", [True, False])
@pytest.mark.parametrize("block", [kvql.Connection.transaction, contextmanager(yield_in_block)])
def test_every_kind_of_block_keeps_other_threads_out(block, has_written, autocommit):
    with kvql.connect(":memory:", autocommit=autocommit) as con:
        if has_written:
            con.execute("PUT earlier 1")
        with block(con):
            con.execute("PUT own 1")
            for step in (WRITES["execute"], kvql.Connection.commit, kvql.Connection.rollback):
                with pytest.raises(kvql.Error, match="another task or thread"):
                    in_thread(step, con)
        in_thread(WRITES["execute"], con)
        assert (con.get("own"), con.get("other")) == (1, 1)


async def test_a_write_stays_out_of_the_savepoint_of_a_child_task(con):
    async def child():
        with con.transaction():
            await asyncio.sleep(0)

    with con.transaction():
        task = asyncio.create_task(child())
        await asyncio.sleep(0)
        with pytest.raises(kvql.Error, match="another task or thread"):
            con.execute("PUT a 1")
        await task
        con.execute("PUT a 2")
    assert con.get("a") == 2


@pytest.mark.parametrize("is_closed", [True, False])
def test_an_abandoned_block_is_forgotten(tmp_path, is_closed):
    with kvql.open(tmp_path) as store, kvql.connect(tmp_path) as con:
        block = con.transaction()
        block.__enter__()
        if is_closed:
            con.close()
        else:
            del block
        store["a"] = 1
        assert not BLOCKS.get()


async def test_the_hints_of_a_shared_connection_name_the_transaction():
    async with kvql.aio.connect(":memory:") as con:
        await con.execute("CREATE SEQUENCE ids")
        with pytest.raises(kvql.Error, match=r"con.transaction\(\) as tx"):
            async with con.transaction():
                await con.execute("PUT a 1")
        async with con.transaction() as tx:
            await tx.execute("SELECT nextval('ids')")
            assert (await tx.execute("SELECT lastval()")).rows == [(1,)]
        for text in ("SELECT lastval()", "SELECT CURRVAL('ids')"):
            with pytest.raises(kvql.NotSupportedError, match="another task's value"):
                await con.execute(text)


BYPASSES = {
    "get": lambda con: con.get("a"),
    "execute": lambda con: con.execute("SELECT value WHERE key = 'a'"),
    "cursor": lambda con: con.cursor().execute("GET a"),
    "use": lambda con: con.use("main").get("a"),
    "child task": lambda con: asyncio.gather(con.get("a")),
    "script": lambda con: con.executescript("GET a"),
    "rollback": lambda con: con.rollback(),
    "transaction": lambda con: con.run_transaction(lambda tx: tx.execute("PUT b 1")),
}


@pytest.mark.parametrize("bypass", BYPASSES.values(), ids=BYPASSES)
async def test_a_shared_connection_cannot_bypass_its_block(bypass):
    async with kvql.aio.connect(":memory:") as con:
        for _ in range(10):  # repeated statements take a fast path
            await con.execute("UPSERT a 1")
            await con.get("a")
        async with con.transaction() as tx:
            await tx.execute("UPDATE a 2")
            with pytest.raises(kvql.Error, match="bypass"):
                await bypass(con)
            assert await asyncio.create_task(con.get("a"), context=Context()) == 1
        assert (await con.get("a"), await con.get("b")) == (2, None)
        await bypass(con)


async def test_a_read_only_block_refuses_only_reads_on_the_shared_connection():
    async with kvql.aio.connect(":memory:") as con:
        async with con.transaction(read_only=True):
            with pytest.raises(kvql.Error, match="bypass"):
                await con.get("a")
            await con.execute("PUT a 1")
            await BYPASSES["transaction"](con)
        assert (await con.get("a"), await con.get("b")) == (1, 1)


async def test_other_connections_and_the_consumer_of_a_generator_can_read(tmp_path):
    async with kvql.aio.connect(tmp_path) as con, kvql.aio.connect(tmp_path) as other:

        async def steps():
            async with con.transaction() as tx:
                await tx.execute("UPDATE a 2")
                yield await other.get("a")

        await con.execute("PUT a 1")
        assert [(seen, await con.get("a")) async for seen in steps()] == [(1, 1)]


async def test_a_block_cannot_bypass_the_uncommitted_writes_of_its_connection():
    async with kvql.aio.connect(":memory:", autocommit=False) as con:
        await con.execute("PUT a 1")
        with pytest.raises(kvql.Error, match="uncommitted"):
            await con.run_transaction(lambda tx: tx.get("a"))
        await con.commit()
        assert await con.run_transaction(lambda tx: tx.get("a")) == 1


async def test_a_queue_can_push_many_jobs_in_a_block_of_its_own():
    async with kvql.aio.open(":memory:") as store:
        for queue in (store.queue("jobs"), store.open("other").queue("more_jobs")):
            assert await queue.push_many([1, 2], on_conflict="skip") == [1, 2]
            assert await queue.count() == 2
