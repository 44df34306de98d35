"""A worker must not wait for an extension of its lease that waits for the worker's own transaction."""

import asyncio
import threading

import pytest
from kvql_server.frontends.local import single_writer_lock

import kvql
import kvql.aio
from tests.servers import WAIT_S, until

IS_DELAYED = "SELECT due > now() + 30m FROM mail"


@pytest.fixture
def blocked(monkeypatch):
    """An event that is set when a write waits for the turn, which an idle transaction keeps."""
    event = threading.Event()
    wait = single_writer_lock.WriteTurn.wait

    def noting(turn, work, pause):
        if turn.lane is not None:
            event.set()
        wait(turn, work, pause)

    monkeypatch.setattr(single_writer_lock.WriteTurn, "wait", noting)
    monkeypatch.setattr(single_writer_lock, "IDLE_NS", 10**12)
    monkeypatch.setattr(single_writer_lock, "WAIT_S", 1_000)
    return event


def test_a_thread_drops_its_blocked_extension(tmp_path, blocked, caplog):
    older = set(threading.enumerate())
    with kvql.open(tmp_path) as store:
        mail = store.queue("mail", lease=0.3)
        mail.push(1)
        with mail.take() as job, store.transaction():
            store["n"] = 1
            assert blocked.wait(WAIT_S)
            job.retry(3600)
        for thread in set(threading.enumerate()) - older:
            if thread.name == "kvql-lease":
                thread.join(WAIT_S)
        with store.connection() as con:
            assert con.execute(IS_DELAYED).fetchall() == [(True,)]
    assert not caplog.records


def test_a_task_drops_its_blocked_extension(tmp_path, blocked, caplog, monkeypatch):
    monkeypatch.setattr("kvql.mapping.queues.tasks.STOP_S", None)

    async def work():
        async with kvql.aio.open(tmp_path) as store:
            mail = await store.queue("mail", lease=0.3)
            await mail.push(1)
            async with await mail.take() as job, store.transaction():
                await store.incr("n")
                await until(blocked.is_set)
                async with asyncio.timeout(WAIT_S):
                    await job.retry(3600)
            await store.incr("n")  # an extension that still waited would come first

    asyncio.run(work())
    with kvql.connect(tmp_path) as con:
        assert con.execute(IS_DELAYED).fetchall() == [(True,)]
    assert not caplog.records
