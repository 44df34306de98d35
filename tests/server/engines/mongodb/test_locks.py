"""Explicit locks hold between servers. These are in one process, on the fake, and share a clock that the test moves."""

from __future__ import annotations

import asyncio

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.executor import Executor, Lane
from kvql_server.executor.locking import statement_locks
from kvql_server.frontends.shared import text_statements
from kvql_server.system.clock import ManualClock

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from tests.repetitions import enough
from tests.server.engines.mongodb.engines import meeting
from tests.server.engines.mongodb.fake import Connection, FakeMongo, Faults
from tests.servers import until

pytestmark = pytest.mark.long
ROW = "SELECT n FROM t WHERE id = {} FOR UPDATE"


class Session:
    def __init__(self, executor):
        self.executor = executor
        self.lane = Lane("t", account=executor.sessions.account("ann"))

    async def __call__(self, statements):
        for one in text_statements.requests(pb.Request(text=pb.TextCommand(text=statements))):
            result = await text_statements.carry_out(self.executor, one, self.lane, LOCAL, self.executor.work())
        return [value for value, *_ in result.rows]

    async def waiting(self, statements):
        """Return the task for some statements, as soon as they wait for a lock."""
        task = asyncio.create_task(self(statements))
        await until(lambda: task.done() or (self.lane.locker and self.lane.locker.wait))
        assert not task.done(), task
        return task


class Cluster:
    async def start(self):
        self.mongo = FakeMongo()
        self.clock = ManualClock()
        self.faults = Faults()
        engines = await meeting([Connection(self.mongo, self.faults, seed) for seed in range(2)], self.clock)
        self.executors = []
        self.ann, self.bob = [await self.serve(engine) for engine in engines]
        await self.ann(
            "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0), (4, 0)"
        )

    async def serve(self, engine):
        self.executors.append(executor := Executor(engine, self.clock))
        await executor.start()
        return Session(executor)


@pytest.fixture
async def cluster():
    made = Cluster()
    await made.start()
    yield made
    for executor in made.executors:
        await executor.locks.shared.close()
    for executor in made.executors:
        await executor.engine.close()


@pytest.mark.guarantee("mongodb")
@pytest.mark.parametrize("lock", [f"BEGIN; {ROW.format(1)}", "BEGIN; LOCK TABLE t", "BEGIN IMMEDIATE"])
async def test_no_two_hold_a_lock_while_calls_get_lost(cluster, lock):
    cluster.faults.calls = cluster.faults.answers = 0.03
    cluster.faults.delay_s = 0.001
    inside = []
    rounds = enough(5, soak=100)

    async def work(session):
        for _ in range(rounds):
            await session(lock)
            inside.append(session)
            [n] = await session(ROW.format(1))
            await session(f"UPDATE t SET n = {n + 1} WHERE id = 1")
            assert inside == [session]
            inside.clear()
            await session("COMMIT")

    await asyncio.gather(*[work(Session(executor)) for executor in cluster.executors * 2])
    for session in (cluster.ann, cluster.bob):
        assert await session(ROW.format(1)) == [4 * rounds]
        table = session.executor.locks
        assert not (table.holders or table.queues or table.lockers)


async def test_shared_locks_savepoints_and_a_plain_write(cluster):
    ann, bob = cluster.ann, cluster.bob
    await ann(f"BEGIN; SELECT n FROM t WHERE id = 1 FOR SHARE; SAVEPOINT s; {ROW.format(2)}")
    assert await bob("SELECT id FROM t FOR SHARE SKIP LOCKED") == [1, 3, 4]
    await ann("ROLLBACK TO s")
    later = await cluster.serve(await MongoEngine.open(Connection(cluster.mongo, Faults()), cluster.clock))
    for session in (bob, later):
        assert await session("SELECT id FROM t FOR UPDATE SKIP LOCKED") == [2, 3, 4]
    write = await bob.waiting("UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n")
    await ann("UPDATE t SET n = 10 WHERE id = 1; COMMIT")
    assert await write == [11]


async def test_a_lock_on_many_rows(cluster, monkeypatch):
    monkeypatch.setattr(statement_locks, "MANY_ROWS", 2)
    await cluster.bob(f"BEGIN; {ROW.format(1)} NOWAIT")
    many = await cluster.ann.waiting("BEGIN; SELECT id FROM t FOR UPDATE")
    await cluster.bob("COMMIT")
    assert await many == [1, 2, 3, 4]
    assert await cluster.bob("SELECT id FROM t FOR UPDATE SKIP LOCKED") == []


async def test_a_deadlock_fails_one_transaction(cluster):
    await cluster.ann(f"BEGIN; {ROW.format(1)}")
    await cluster.bob(f"BEGIN; {ROW.format(2)}")
    outcomes = await asyncio.gather(cluster.ann(ROW.format(2)), cluster.bob(ROW.format(1)), return_exceptions=True)
    outcomes.remove([0])
    assert "deadlock detected" in outcomes[0].message


async def test_a_lease_is_renewed_and_its_end_fails_the_transaction(cluster):
    ann, bob = cluster.ann, cluster.bob
    await ann(f"BEGIN; {ROW.format(1)}; UPDATE t SET n = 9 WHERE id = 2")
    for _ in range(3):
        cluster.clock.advance(10)
        await Session(ann.executor)(f"BEGIN; {ROW.format(3)}; ROLLBACK")  # this saves the wait for the timer
        with pytest.raises(Error, match="of another server holds the lock"):
            await bob(f"{ROW.format(1)} NOWAIT")
    heir = await bob.waiting(f"BEGIN; {ROW.format(1)}")
    cluster.clock.advance(16)
    await bob.executor.engine.expire()
    assert await heir == [0]
    with pytest.raises(Error, match="could not renew their lease"):
        await ann("COMMIT")
    await bob("COMMIT")
    assert await ann("BEGIN; SELECT n FROM t FOR UPDATE NOWAIT") == [0] * 4
    await ann("COMMIT")
    keys = [key async for page in ann.executor.engine.snapshot().scan("$system", "lock/", "lock0") for key in page.keys]
    assert not keys
