"""Prepared writes on the short road follow each change of rights, rules and locks, and are durable when confirmed."""

import asyncio
import itertools
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace

import pytest
from kvql_server.engines import opening
from kvql_server.engines.hashtable import assembly
from kvql_server.system.clock import SystemClock

import kvql
import kvql.aio
from tests.server.engines import crash_states
from tests.server.engines.fake_disk import Disk
from tests.server.frontends.redis.conftest import opened
from tests.server.here import metadata_of
from tests.server.support import command
from tests.servers import until

SETUP = """
CREATE TABLE jobs (id serial PRIMARY KEY, n integer); CREATE INDEX ON jobs (n); GRANT WRITE ON NAMESPACE jobs TO ann;
INSERT INTO jobs (n) SELECT generate_series(1, 50); CREATE NAMESPACE main; GRANT WRITE ON NAMESPACE main TO ann
"""
INSERT = "INSERT INTO jobs (n) VALUES (?) RETURNING id"
UPDATE = "UPDATE jobs SET n = ? WHERE id = 1"
DELETE = "DELETE FROM jobs WHERE id = ?"
UPSERT = "UPSERT a ?"


@pytest.fixture(autouse=True)
def no_function_is_slow(monkeypatch):
    monkeypatch.setattr("kvql_server.executor.prepared.cache_lookup.thread_time", lambda: 0.0)
    monkeypatch.setattr("kvql_server.executor.prepared.fast_requests.thread_time", lambda: 0.0)


@asynccontextmanager
async def served(engine):
    async with opened(engine) as door, AsyncExitStack() as stack:
        made = SimpleNamespace(door=door, executor=door.here.service.executor, general=[])
        for user in ("root", "ann"):
            url = f"kvql://{user}@127.0.0.1:{door.here.port}/main"
            con = await kvql.aio.connect(url, password="word", insecure=True, autocommit=True)
            stack.push_async_callback(con.close)
            setattr(made, user, con)
        await made.root.executescript(SETUP)
        execute = made.executor.execute
        made.executor.execute = lambda *given: made.general.append(given) or execute(*given)
        yield made


@pytest.fixture
async def shop():
    async with served(opening.in_memory(SystemClock())) as made:
        yield made


async def get_on_the_road(shop, text):
    for number in range(2, 20):
        shop.general.clear()
        assert (await shop.ann.execute(text, [number])).rowcount == 1
        if not shop.general:
            return
    raise AssertionError("it has never taken the short road")


@pytest.mark.guarantee("privileges")
@pytest.mark.parametrize(
    ("text", "change", "sqlstate"),
    [
        (INSERT, "ALTER TABLE jobs ADD CHECK (n <> 40 OR id = 40)", "23514"),
        (INSERT, "DELETE FROM jobs WHERE id > 50; ALTER TABLE jobs ADD UNIQUE (n)", "23505"),
        (INSERT, "ALTER NAMESPACE jobs SET (max_keys = 5)", "53400"),
        (UPDATE, "REVOKE WRITE ON NAMESPACE jobs FROM ann; GRANT READ ON NAMESPACE jobs TO ann", "42501"),
        (DELETE, "CREATE TABLE runs (job integer REFERENCES jobs); INSERT INTO runs VALUES (40)", "23503"),
        (UPSERT, "REVOKE WRITE ON NAMESPACE main FROM ann; GRANT READ ON NAMESPACE main TO ann", "42501"),
    ],
)
async def test_a_change_holds_for_the_next_statement(shop, text, change, sqlstate):
    await get_on_the_road(shop, text)
    await shop.root.executescript(change)
    for _ in range(12):  # also after it was prepared again
        with pytest.raises(kvql.Error) as raised:
            await shop.ann.execute(text, [40])
        assert raised.value.sqlstate == sqlstate


@pytest.mark.guarantee("durability")
async def test_a_lock_holds_for_the_next_statement(shop):
    await get_on_the_road(shop, UPDATE)
    other = await shop.door.log_in("root")
    await other("KVQL", "BEGIN; SELECT n FROM jobs WHERE id = 1 FOR UPDATE")
    waiting = asyncio.ensure_future(shop.ann.execute(UPDATE, [7]))
    await until(lambda: waiting.done() or shop.executor.locks.queues)
    await other("KVQL", "DELETE FROM jobs WHERE id = 1; COMMIT")
    assert (await waiting).rowcount == 0


async def test_a_repeated_request_is_carried_out_once(shop):
    stub = shop.door.here.stub
    metadata = await metadata_of(stub, "ann")
    for number in range(1, 7):
        text = "UPDATE jobs SET n = n + 1 WHERE id = 1 RETURNING n"
        request = command(text, "main", repeat_key=b"k" * 16, repeat_sequence=number)
        shop.general.clear()
        first, second = [await stub.Execute(request, metadata=metadata) for _ in range(2)]
        assert [one.rows for one in first.responses] == [one.rows for one in second.responses]
    assert len(shop.general) == 1
    assert await (await shop.root.execute("SELECT n FROM jobs WHERE id = 1")).fetchall() == [(7,)]


@pytest.mark.guarantee("durability")
async def test_confirmed_writes_survive_a_power_loss():
    disk = Disk()
    states = []
    async with served(assembly.for_server("store", files=disk)) as shop:
        wires = [await shop.door.log_in() for _ in range(3)]
        await wires[0]("RPUSH first job")
        await get_on_the_road(shop, UPSERT)
        numbers = itertools.count(100)

        async def upsert():
            number = next(numbers)
            await shop.ann.execute(UPSERT, [number])
            return number

        async def write(operation, look):
            for _ in range(3):
                states.append((look, await operation(), crash_states.worst(disk)))

        await asyncio.gather(
            write(upsert, "GET a"),
            write(lambda: wires[0]("INCR n"), "GET n"),
            write(lambda: wires[1]("INCR n"), "GET n"),
            write(lambda: wires[2]("RPUSH q job"), "LLEN q"),
        )
        assert not shop.general
    for look, confirmed, state in states:
        async with opened(assembly.for_server("store", files=state)) as door:
            wire = await door.log_in("root")
            assert int(await wire(look)) >= confirmed


@pytest.mark.parametrize("text", ["EXPIRE ? 1h", "PERSIST ?", "PUSH ? 1, 2"])
async def test_an_empty_key_in_a_prepared_statement(shop, text):
    await shop.ann.execute("PUSH a 1" if text.startswith("PUSH") else "PUT a 1")
    for _ in range(8):
        await shop.ann.execute(text, ["a"])
    with pytest.raises(kvql.Error) as raised:
        await shop.ann.execute(text, [""])
    assert raised.value.sqlstate == "22023"
