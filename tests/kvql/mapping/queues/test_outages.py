"""Workers outlive a long write, unless a timeout limits their wait."""

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from unittest.mock import Mock

import pytest

import kvql
import kvql.aio
from tests.servers import PASSWORD, WAIT_S, Server, wait_until

HOLD_THE_LOCK = """
import kvql, os, sys
with kvql.connect(sys.argv[1], autocommit=True) as con:
    con.execute("BEGIN IMMEDIATE")
    print(flush=True)
    sys.stdin.read()
os._exit(0)  # a slow shutdown would use up the time that a worker has to renew its lease
"""


@contextmanager
def long_write(folder):
    command = [sys.executable, "-c", HOLD_THE_LOCK, folder]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        assert writer.stdout.readline()
        yield


@pytest.fixture
def short_lock_waits(monkeypatch):
    monkeypatch.setattr("kvql_server.engines.hashtable.multiprocess.writers.WAIT_S", 0.1)
    monkeypatch.setattr("kvql_server.frontends.local.single_writer_lock.WAIT_S", 0.1)


def sqlstate_of(function, *arguments):
    with pytest.raises(kvql.OperationalError) as caught:
        function(*arguments)
    return caught.value.sqlstate


@pytest.mark.guarantee("queues")
@pytest.mark.long
def test_workers_outlive_a_long_write(tmp_path, short_lock_waits, caplog):
    def take_next():
        for job in store.queue("mail"):
            with job:
                return job.value

    async def take_next_async():
        async with kvql.aio.open(tmp_path) as own:
            async for job in own.queue("mail"):
                async with job:
                    return job.value

    def finish():
        with running:
            pass

    with ThreadPoolExecutor() as threads, kvql.open(tmp_path) as store:
        mail = store.queue("mail")
        mail.push("running")
        running = mail.take(lease=0.001)  # the lease expires, but nobody else may get the job
        with long_write(tmp_path):
            finished = threads.submit(finish)
            stopped = threads.submit(list, mail)
            workers = [threads.submit(take_next), threads.submit(asyncio.run, take_next_async())]
            wait_until(lambda: caplog.text.count("is waiting for the write lock") == 4)
            mail.stop()
            assert stopped.result(WAIT_S) == []
        finished.result(WAIT_S)
        mail.push("a")
        mail.push("b")
        assert {worker.result(WAIT_S) for worker in workers} == {"a", "b"}
        assert mail.count() == 0


@pytest.mark.long
def test_the_timeout_limits_the_wait_for_the_lock(tmp_path, monkeypatch):
    monkeypatch.setattr("kvql_server.engines.hashtable.multiprocess.writers.WAIT_S", 3600)
    monkeypatch.setattr("kvql_server.frontends.local.single_writer_lock.WAIT_S", 3600)
    with kvql.open(tmp_path) as store:
        mail = store.queue("mail", timeout=0.1)
        mail.push(1)
        job = mail.take()
        with long_write(tmp_path):
            assert [sqlstate_of(list, mail), sqlstate_of(job.done)] == ["55P03", "55P03"]


@pytest.mark.long
def test_a_program_with_its_own_timeout_still_gets_the_error(tmp_path, short_lock_waits):
    with kvql.open(tmp_path, limits={"statement_timeout_s": 30}) as store:
        mail = store.queue("mail")
        with long_write(tmp_path):
            assert sqlstate_of(list, mail) == "55P03"


def test_a_worker_does_not_wait_for_its_own_thread(tmp_path, short_lock_waits):
    with kvql.open(tmp_path) as store, kvql.connect(tmp_path, autocommit=True) as con:
        mail = store.queue("mail")
        con.execute("BEGIN IMMEDIATE")
        assert sqlstate_of(list, mail) == "55P03"


@pytest.mark.long
def test_the_timeout_ends_the_loop_in_an_outage_but_not_on_an_empty_queue(tmp_path, monkeypatch):
    async def loop_async():
        async with kvql.aio.open(server.url, **login) as own:
            queue = await own.queue("mail", timeout=1)
            opened.append(queue)
            return [job async for job in queue]

    monkeypatch.setattr("kvql.transport.repeats.RETURN_S", 3600)
    server = Server(tmp_path).start()
    login = {"password": PASSWORD, "ca": server.ca}
    opened = []
    with ThreadPoolExecutor() as threads, kvql.open(server.url, timeout=3600, **login) as store:
        try:
            mail = store.queue("mail", timeout=1)
            take = mail._take = Mock(wraps=mail._take)
            loops = [threads.submit(list, mail), threads.submit(asyncio.run, loop_async())]
            wait_until(lambda: opened and take.call_count > 3)  # each call waits for a second
            assert not any(loop.done() for loop in loops)
        finally:
            server.kill()
        loops += [threads.submit(list, mail) for _ in range(2)]  # these need new connections
        assert [loop.exception(WAIT_S).sqlstate for loop in loops] == ["08006"] * 4


@pytest.mark.parametrize(("timeout", "error"), [(-1, ValueError), (float("nan"), ValueError), ("5s", TypeError)])
def test_an_invalid_timeout_is_rejected(timeout, error):
    with kvql.open(":memory:") as store, pytest.raises(error, match="timeout must be"):
        store.queue("mail", timeout=timeout)
