"""Workers stop cleanly, wait out outages, and let no job disappear from view."""

import asyncio
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import kvql
import kvql.aio
from tests.servers import ADMIN, PASSWORD, PASSWORDS, WAIT_S, Server, until, wait_until

pytestmark = pytest.mark.xdist_group("workers")
on_a_server = pytest.mark.parametrize("place", [pytest.param("server", marks=pytest.mark.long)], indirect=True)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    made = Server(tmp_path_factory.mktemp("server"), keeps_port=True).start()
    yield made
    made.stop()


@pytest.fixture(params=["memory", "folder", pytest.param("server", marks=pytest.mark.long)])
def place(request, tmp_path):
    """The arguments of ``kvql.open``."""
    if request.param != "server":
        yield {"target": tmp_path if request.param == "folder" else ":memory:"}
        return
    server = request.getfixturevalue("server")
    yield {"target": f"kvql://{ADMIN}@localhost:{server.port}", "password": PASSWORD, "ca": server.ca}
    server.drop_namespaces()


@pytest.fixture
def threads():
    with ThreadPoolExecutor(4) as made:
        yield made


@pytest.fixture
def store(place, threads):
    with kvql.open(**place) as made:
        yield made


@pytest.fixture
def mail(store):
    return store.queue("mail")


def sql(store, text):
    with store.connection() as con:
        cursor = con.execute(text)
        return cursor.fetchall() if cursor.description else None


def work(queue, done, during=lambda: None):
    for job in queue:
        with job:
            during()
        done.append(job.value)


async def work_async(queue, done):
    async for job in queue:
        async with job:
            done.append(job.value)


def is_waiting(queue):
    return bool(queue._stop.waiting_threads)


def deaths(caplog):
    return [message for message in caplog.messages if "last attempt" in message]


def test_stop_ends_idle_loops_over_that_object_only(store, mail, threads):
    other = store.queue("mail")
    done = []
    loops = [threads.submit(work, mail, done) for _ in range(2)]
    wait_until(lambda: is_waiting(mail))
    survivor = threads.submit(work, other, done)
    mail.stop()
    assert [loop.result(WAIT_S) for loop in loops] == [None, None]
    mail.push(1)
    wait_until(lambda: done)
    other.stop()
    survivor.result(WAIT_S)
    mail.push(2)
    assert (list(mail), mail.take().value) == ([], 2)


def test_a_busy_loop_finishes_its_job(store, mail):
    mail.push(1)
    mail.push(2)
    work(mail, [], during=mail.stop)
    assert sql(store, "SELECT job, tries FROM mail") == [(2, 0)]


def test_a_job_that_arrives_during_stop_keeps_its_attempts(store, mail, monkeypatch):
    take = mail._take

    def take_and_stop(*arguments):
        job = take(*arguments)
        mail.stop()
        return job

    mail.push(1, max_tries=1)
    monkeypatch.setattr(mail, "_take", take_and_stop)
    assert (list(mail), store.queue("mail").take().value) == ([], 1)


def test_a_signal_handler_can_stop_the_loop_of_its_own_thread(store, mail, threads):
    def send_signal():
        wait_until(lambda: is_waiting(mail))
        signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, lambda *_: mail.stop())
    try:
        threads.submit(send_signal)
        assert list(mail) == []
    finally:
        signal.signal(signal.SIGUSR1, before)
    store["usable"] = True


def test_asyncio(place, caplog):
    async def main():
        async with kvql.aio.open(**place) as store:
            mail = store.open("second").queue("mail")
            done = []
            loops = asyncio.gather(work_async(mail, done), work_async(mail, done))
            await mail.push(1)
            await until(lambda: done and len(mail._stop._waits) == 2)
            await asyncio.to_thread(mail.stop)
            await asyncio.wait_for(loops, WAIT_S)
            await mail.push(2, max_tries=1, on_conflict="skip")
            assert await mail.count() == 1
            await (await mail.take()).retry()
            assert (await mail.count(), len(deaths(caplog))) == (0, 1)

    asyncio.run(main())


@pytest.mark.guarantee("queues")
@on_a_server
def test_loops_wait_out_an_outage(server, place, mail, threads, monkeypatch, caplog):
    async def main():
        async with kvql.aio.open(**place) as store:
            queues.append(await store.queue("tasks"))
            await work_async(queues[-1], done)

    def kill_once():
        if not done:
            wait_until(lambda: len(queues) == 4 and all(map(is_waiting, queues[1:])))
            server.kill()

    monkeypatch.setattr("kvql.transport.repeats.RETURN_S", 0.2)
    done = []
    with kvql.open(**place, timeout=1) as store:
        queues = [mail, store.queue("idle"), store.queue("stopped")]
        mail.push("busy")
        loops = [threads.submit(work, queue, done, kill_once) for queue in queues]
        loops.append(threads.submit(asyncio.run, main()))
        try:
            wait_until(lambda: sum("will keep trying" in message for message in caplog.messages) == 4)
            queues[2].stop()
            loops[2].result(WAIT_S)
            monkeypatch.undo()
            server.start()
            with server.connect() as con:
                for name in "mail", "idle", "tasks":
                    con.execute(f"INSERT INTO {name} (job) VALUES (?)", [name])
            wait_until(lambda: {"mail", "idle", "tasks"} <= set(done))
        finally:
            for queue in queues:
                queue.stop()
        assert [loop.result(WAIT_S) for loop in loops] == [None] * 4


@on_a_server
def test_a_revoked_privilege_ends_the_loop_with_its_error(server, store, mail, threads):
    user = next(name for name in PASSWORDS if name != ADMIN)
    sql(store, f"GRANT WRITE ON NAMESPACE mail TO {user}")
    with kvql.open(f"kvql://{user}@localhost:{server.port}", password=PASSWORDS[user], ca=server.ca) as own:
        queue = own.queue("mail", lease=1)
        loop = threads.submit(list, queue)
        wait_until(lambda: is_waiting(queue))
        sql(store, f"REVOKE WRITE ON NAMESPACE mail FROM {user}")
        assert isinstance(loop.exception(WAIT_S), kvql.ProgrammingError)


@pytest.mark.guarantee("queues")
def test_each_way_to_use_the_last_attempt_is_logged_once_and_recorded(store, mail, caplog):
    mail.push("retried", max_tries=2)
    mail.take().retry(error="busy")
    assert not deaths(caplog)
    mail.take().retry(delay=60)
    mail.push("raised", max_tries=1)
    with mail.take():
        raise ValueError("bad")
    mail.push("crashed", max_tries=2)
    mail.take().retry(error="earlier")
    mail.take(lease=0.2)
    wait_until(lambda: mail.take() is None and len(deaths(caplog)) == 3)
    assert store.queue("mail").take() is None
    assert (mail.count(), len(deaths(caplog))) == (0, 3)
    assert [error for (error,) in sql(store, "SELECT error FROM mail ORDER BY id")] == [
        "retry() was called, but no attempts are left; the previous error was: busy",
        "ValueError: bad",
        "the lease expired during the last attempt, so the worker may have crashed; the previous error was: earlier",
    ]


def test_a_table_without_an_error_column_is_still_a_queue(store, mail, caplog):
    sql(store, "ALTER TABLE mail DROP COLUMN error")
    mail.push(1, max_tries=1)
    mail.take().retry()
    assert (mail.take(), len(deaths(caplog))) == (None, 1)


def test_count_includes_delayed_and_running_jobs(mail):
    mail.push("last attempt", max_tries=1)
    mail.push("delayed", delay=3600)
    job = mail.take()
    assert mail.count() == 2
    job.done()
    assert mail.count() == 1


def test_duplicates_can_be_skipped(store, mail):
    sql(store, "CREATE UNIQUE INDEX ON mail (job.to) WHERE tries = 0")
    with store.transaction():
        assert mail.push({"to": "ann"}, max_tries=1, on_conflict="skip") is not None
        assert mail.push({"to": "ann"}, on_conflict="skip") is None
    with pytest.raises(kvql.IntegrityError):
        mail.push({"to": "ann"})
    mail.take().retry()
    assert mail.push({"to": "ann"}, on_conflict="skip") is not None
    with pytest.raises(ValueError, match="on_conflict"):
        mail.push(1, on_conflict="replace")
