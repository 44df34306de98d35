"""Which commits of a user with ``max_unreviewed_rows`` wait for that user's earlier large commit."""

import asyncio

import pytest
from kvql_server.engines import opening
from kvql_server.executor import retry_policy
from kvql_server.executor.limits import changed_rows
from kvql_server.executor.limits.budget_queue import Place
from kvql_server.system.clock import SystemClock

import kvql.aio
from tests.server.here import serving
from tests.servers import WAIT_S, until

SETUP = """
    CREATE NAMESPACE main;
    PUT counter 0;
    GRANT WRITE ON NAMESPACE main TO ann;
    ALTER USER ann SET (max_unreviewed_rows = 100)
"""


@pytest.fixture
async def here():
    async with serving("admin", "ann", engine=opening.in_memory(SystemClock())) as running:
        yield running


async def connect(here, user):
    url = f"kvql://{user}@127.0.0.1:{here.port}/main"
    return await kvql.aio.connect(url, password="word", insecure=True, autocommit=True)


@pytest.fixture
async def admin(here):
    async with await connect(here, "admin") as connection:
        await connection.executescript(SETUP)
        yield connection


@pytest.fixture
async def ann(here, admin):
    async with await connect(here, "ann") as connection:
        yield connection


@pytest.fixture
def account(here, ann):
    return here.service.executor.sessions.account("ann")


@pytest.fixture
def large_commit(account):
    """The place of a large commit that stays in the queue until the test removes it."""
    place = Place(account, is_large=True)
    yield place
    place.leave()


@pytest.fixture
def waiting(monkeypatch):
    """The places that are waiting at the moment."""
    places = set()
    wait = Place.wait

    async def recorded(place, call):
        places.add(place)
        await wait(place, call)
        places.remove(place)

    monkeypatch.setattr(Place, "wait", recorded)
    return places


async def start_waiting(connection, statement, waiting):
    task = asyncio.ensure_future(connection.execute(statement))
    await until(lambda: waiting or task.done())
    assert not task.done()
    return task


@pytest.mark.parametrize("statement", ["UPSERT counter 1", "UPDATE main SET value = value + 1"])
async def test_a_small_commit_waits(admin, ann, large_commit, waiting, statement):
    task = await start_waiting(ann, statement, waiting)
    assert await admin.get("counter") == 0
    large_commit.leave()
    await task
    assert await admin.get("counter") == 1


async def test_a_large_commit_stays_in_the_queue_until_it_ends(here, admin, ann, waiting, monkeypatch):
    await admin.execute("ALTER USER ann SET (max_unreviewed_rows = 10000)")
    has_arrived = asyncio.Event()
    may_continue = asyncio.Event()
    check = changed_rows.check

    async def pause_first_commit(*arguments):
        if not has_arrived.is_set():
            has_arrived.set()
            await may_continue.wait()
        return await check(*arguments)

    monkeypatch.setattr(changed_rows, "check", pause_first_commit)
    async with await connect(here, "ann") as other, asyncio.timeout(WAIT_S):
        insert = "INSERT INTO main (key, value) SELECT 'k' || n, n FROM generate_series(1, 5000) AS n"
        large = asyncio.ensure_future(other.execute(insert))
        await has_arrived.wait()
        try:
            small = await start_waiting(ann, "UPSERT counter 1", waiting)
        finally:
            may_continue.set()
        assert (await large).rowcount == 5000
        await small
    assert await admin.get("counter") == 1


async def test_the_statement_timeout_ends_the_wait(admin, ann, large_commit):
    await admin.execute("ALTER USER ann SET (statement_timeout = 200ms)")
    async with asyncio.timeout(WAIT_S):
        with pytest.raises(kvql.OperationalError, match="statement timeout"):
            await ann.execute("UPSERT counter 1")
    assert await admin.get("counter") == 0


async def test_the_budget_may_be_lifted_during_the_wait(admin, ann, account, large_commit, waiting):
    task = await start_waiting(ann, "UPSERT counter 1", waiting)
    await admin.execute("ALTER USER ann SET (max_unreviewed_rows = NULL)")
    await until(lambda: account.rows_max is None)
    large_commit.leave()
    await task
    assert await admin.get("counter") == 1


async def test_a_write_to_a_temporary_table_does_not_wait(ann, large_commit):
    async with asyncio.timeout(WAIT_S):
        await ann.execute("CREATE TEMPORARY TABLE scratch (id int PRIMARY KEY)")
        assert (await ann.execute("INSERT INTO scratch VALUES (1)")).rowcount == 1


@pytest.mark.parametrize("step", [retry_policy.Next.RUN_ALONE, retry_policy.Next.BLOCK_WRITERS])
async def test_a_statement_that_blocks_others_skips_the_queue(admin, ann, account, waiting, monkeypatch, step):
    monkeypatch.setattr(retry_policy, "after_conflict", lambda *_, **__: step)
    first = Place(account, is_large=True)
    task = await start_waiting(ann, "UPDATE main SET value = value + 1", waiting)
    await admin.execute("UPSERT counter 10")  # the waiting attempt will conflict
    second = Place(account, is_large=True)  # this one is ahead of the next attempt
    first.leave()
    async with asyncio.timeout(WAIT_S):
        await task
    second.leave()
    assert await admin.get("counter") == 11
