"""A POP whose answer is lost, or whose program ends, costs no item."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest

import kvql
import kvql.aio
from kvql import errors, pool
from kvql.client import cancelled_pops
from kvql.transport.wire import WireTransport
from tests.kvql.client.proxy import Proxy
from tests.server.statements.purging.stores import holders
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server, TwoServers, until, wait_until

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("lost items")]
LARGE = "j" * 100_000


class Forgetful(Proxy):
    """It can end the client's side of its connections alone, so that the server notices nothing."""

    is_forgetting = False

    def forget(self):
        self.is_forgetting = True
        for client in self._sockets[::2]:
            client.shutdown(socket.SHUT_RDWR)

    def _pump(self, source, sink, answers):
        def shutdown(how):
            if not self.is_forgetting:
                sink.shutdown(how)

        super()._pump(source, SimpleNamespace(sendall=sink.sendall, shutdown=shutdown), answers)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    made = Server(tmp_path_factory.mktemp("server")).start()
    yield made
    made.stop()


@pytest.fixture
def admin(server):
    with server.connect("shop") as con:
        con.execute("PUT a 1")
        wait_until(lambda: not waiting(con))
        yield con
    server.drop_namespaces()


@pytest.fixture
def proxy(server, admin):
    with closing(Forgetful(server.port)) as made:
        yield made


@pytest.fixture
def place(server, proxy):
    return {"target": f"kvql://{ADMIN}@localhost:{proxy.port}/shop", "password": PASSWORD, "ca": str(server.ca)}


@pytest.fixture
def threads():
    with ThreadPoolExecutor(2) as made:
        yield made


def waiting(admin):
    """Return the numbers of the sessions that wait for an item."""
    return [row[0] for row in admin.execute("SHOW SESSIONS") if "POP" in str(row).upper()]


def jobs(admin):
    return [job for (job,) in admin.execute("SELECT value FROM MEMBERS OF shop WHERE key = 'jobs'")]


def push_and_see_it_taken(admin, job):
    admin.execute("PUSH jobs ?, 'next'", [job])
    wait_until(lambda: jobs(admin) == ["next"])


def lose_the_answer(store, proxy, admin, threads, job):
    pull = threads.submit(store.pull, "jobs", timeout=WAIT_S)
    wait_until(lambda: waiting(admin))
    proxy.answers.clear()
    push_and_see_it_taken(admin, job)
    proxy.cut()
    return pull.result()


@pytest.mark.guarantee("queues")
def test_a_large_item_outlasts_its_lost_answer_but_not_purge(server, place, proxy, admin, threads):
    job = "doomed-job" + LARGE
    with kvql.open(**place) as store:
        assert lose_the_answer(store, proxy, admin, threads, job) == job
        assert holders(server.data, "doomed-job")
        admin.execute("PURGE FROM shop WHERE key = 'jobs'")
        assert not holders(server.data, "doomed-job")


def test_large_items_do_not_use_up_the_memory_of_their_user(server, admin):
    admin.executescript("ALTER USER user SET (memory = '4MB'); GRANT READ, WRITE ON NAMESPACE shop TO user")
    job = 6 * LARGE
    admin.executemany("PUSH jobs ?", [[job]] * 12)
    for _ in range(4):  # a closed connection leaves no item behind
        with server.connect("shop", "user") as con:
            con.execute("POP jobs")
    with server.connect("shop", "user") as con:
        for key in "abcdefgha":
            assert con.execute("POP jobs", idempotency_key=key).fetchall() == [("jobs", job)]
        with pytest.raises(kvql.Error, match="too large to be saved"):
            con.execute("POP jobs", idempotency_key="h")


def test_a_copy_on_another_server_takes_the_item(mongodb, tmp_path, threads):
    both = TwoServers(tmp_path, arguments=("--engine", mongodb.url("copies"))).start()
    one, other = both.servers
    try:
        with one.connect("shop") as admin, other.connect("shop") as there, closing(Forgetful(one.port)) as proxy:
            admin.execute("PUT a 1")
            with kvql.open(f"kvql://{ADMIN}@localhost:{proxy.port}/shop", password=PASSWORD, ca=one.ca) as store:
                pull = threads.submit(store.pull, "jobs", timeout=None)
                wait_until(lambda: waiting(admin))
                proxy.target = other.port
                proxy.forget()
                wait_until(lambda: waiting(there))
                admin.execute("PUSH jobs ?", [LARGE])
                assert pull.result(WAIT_S) == LARGE
    finally:
        both.stop()


@pytest.mark.guarantee("queues")
def test_a_repeated_wait_replaces_its_first_copy(place, proxy, admin, threads):
    with kvql.open(**place) as store:
        pull = threads.submit(store.pull, "jobs", timeout=None)
        wait_until(lambda: waiting(admin))
        [first] = waiting(admin)
        proxy.forget()
        wait_until(lambda: (now := waiting(admin)) and first not in now)
        admin.execute("PUSH jobs 'job'")
        assert pull.result(WAIT_S) == "job"


@pytest.mark.parametrize("job", [None, "job"])
def test_a_repeated_wait_keeps_its_deadline(job, place, proxy, admin, threads, monkeypatch):
    with kvql.open(**place) as store:
        pull = threads.submit(store.pull, "jobs", timeout=3600)
        wait_until(lambda: waiting(admin))
        proxy.answers.clear()
        if job:
            push_and_see_it_taken(admin, job)
        monkeypatch.setattr(
            "kvql.transport.request_batching.time", SimpleNamespace(monotonic=lambda: time.monotonic() + 3600)
        )
        proxy.cut()
        assert pull.result(WAIT_S) == job


def test_two_waits_with_one_idempotency_key_both_get_the_item(server, admin, threads):
    def pop():
        with server.connect("shop") as con:
            return con.execute("POP jobs WAIT 1h", idempotency_key="twice", timeout=WAIT_S).fetchall()

    pops = [threads.submit(pop) for _ in range(2)]
    wait_until(lambda: len(waiting(admin)) == 2)
    admin.execute("PUSH jobs 'job'")
    assert [one.result() for one in pops] == [[("jobs", "job")]] * 2


@pytest.mark.guarantee("queues")
@pytest.mark.parametrize("kind", ["server", "folder", "memory"])
def test_close_ends_a_waiting_pull(kind, place, admin, threads, tmp_path):
    place = {"server": place, "folder": {"target": tmp_path}, "memory": {"target": ":memory:"}}[kind]
    store = kvql.open(**place)
    pull = threads.submit(store.pull, "jobs", timeout=WAIT_S)
    wait_until(lambda: waiting(admin) if kind == "server" else store._pool._waiters)
    store.close()
    with kvql.open(**place) as other:
        other.push("jobs", "job")
        assert pull.exception().sqlstate == "08003"
        assert other.pull("jobs") == "job"


def test_close_ends_a_pull_whose_server_is_silent(place, proxy, admin, threads, monkeypatch):
    monkeypatch.setattr(pool, "END_WAITS_S", 0.1)
    monkeypatch.setattr("kvql.transport.wire._CLOSE_S", 0.1)
    store = kvql.open(**place)
    pull = threads.submit(store.pull, "jobs", timeout=None)
    wait_until(lambda: waiting(admin))
    proxy.answers.clear()
    store.close()
    assert pull.exception(WAIT_S).sqlstate == "40003"
    assert "before the connection was closed" in pull.exception().message


@pytest.mark.parametrize("is_taken", [True, False])
def test_close_meets_a_broken_connection(is_taken, place, proxy, admin, threads, monkeypatch):
    monkeypatch.setattr(pool, "END_WAITS_S", WAIT_S)
    monkeypatch.setattr(cancelled_pops, "SETTLE_S", WAIT_S)
    store = kvql.open(**place)
    pull = threads.submit(store.pull, "jobs", timeout=None)
    wait_until(lambda: waiting(admin))
    [connection] = store._pool._waiters
    [exchange] = connection._client._transport._conversation._flight.values()
    proxy.answers.clear()
    if is_taken:
        push_and_see_it_taken(admin, "job")
    closed = threads.submit(store.close)
    wait_until(lambda: exchange.stopped)
    proxy.cut()
    closed.result(WAIT_S)
    assert jobs(admin) == (["job", "next"] if is_taken else [])
    assert pull.exception(WAIT_S).sqlstate == "08003"


@pytest.mark.parametrize("kind", ["blocking", "asyncio"])
async def test_a_cancelled_copy_proves_nothing_about_the_first(kind, place, proxy, admin, threads, monkeypatch):
    async def refused(_):
        raise errors.error(errors.CANNOT_CONNECT, "refused")

    monkeypatch.setattr(WireTransport, "sibling", refused)
    if kind == "blocking":
        store = kvql.open(**place)
        pull = asyncio.wrap_future(threads.submit(store.pull, "jobs", timeout=None))
    else:
        store = await kvql.aio.open(**place)
        pull = asyncio.create_task(store.pull("jobs", timeout=None))
    await until(lambda: waiting(admin))
    [first] = waiting(admin)
    proxy.cut()
    await until(lambda: (now := waiting(admin)) and first not in now)
    await (asyncio.to_thread(store.close) if kind == "blocking" else store.close())
    with pytest.raises(kvql.Error) as caught:
        await pull
    assert caught.value.sqlstate == "40003"


def test_a_signal_handler_closes_the_store(target):
    store = kvql.open(**target)
    before = signal.signal(signal.SIGUSR1, lambda *_: store.close())

    def send():
        wait_until(lambda: store._pool._waiters)
        os.kill(os.getpid(), signal.SIGUSR1)

    threading.Thread(target=send).start()
    try:
        with pytest.raises(kvql.InterfaceError, match="closed"):
            store.pull("jobs", timeout=WAIT_S)
    finally:
        signal.signal(signal.SIGUSR1, before)


@pytest.mark.parametrize("kind", ["server", "folder"])
async def test_close_ends_the_pull_of_a_task(kind, place, admin, tmp_path, monkeypatch):
    monkeypatch.setattr("kvql.transport.wire._CLOSE_S", WAIT_S)
    store = await (kvql.aio.open(**place) if kind == "server" else kvql.aio.open(tmp_path))
    pull = asyncio.create_task(store.pull("jobs", timeout=None))
    await asyncio.sleep(0.05)
    await until(lambda: kind == "folder" or waiting(admin))
    await store.close()
    with pytest.raises(kvql.InterfaceError, match="closed"):
        await pull


@pytest.mark.guarantee("queues")
@pytest.mark.filterwarnings("ignore:unclosed connection")
@pytest.mark.parametrize("end", ["returns", "cancels", "cancels and yields", "has no item yet"])
def test_the_end_of_the_loop_leaves_the_item_in_its_list(end, place, proxy, admin):
    async def main():
        store = await kvql.aio.open(**place)
        pull = asyncio.create_task(store.pull("jobs", timeout=None))
        await until(lambda: waiting(admin))
        if end != "has no item yet":
            push_and_see_it_taken(admin, "job")  # this blocks the event loop
        if end.startswith("cancels"):
            pull.cancel()
        if end.endswith("yields"):
            await asyncio.sleep(0.002)
        return pull

    assert asyncio.run(main()).cancelled()
    if end == "has no item yet":
        admin.execute("PUSH jobs 'job', 'next'")
    assert jobs(admin) == ["job", "next"]


@pytest.mark.filterwarnings("ignore:unclosed connection")
@pytest.mark.parametrize("steps", range(4))
def test_the_end_of_the_loop_in_a_folder(steps, tmp_path):
    async def main(other):
        store = await kvql.aio.open(tmp_path)
        pull = asyncio.create_task(store.pull("jobs", timeout=None))
        await asyncio.sleep(0.01)
        other.push("jobs", "job")
        time.sleep(0.03)  # the next look of the pull becomes due
        for _ in range(steps):
            await asyncio.sleep(0)
        return store, pull

    with kvql.open(tmp_path) as other:
        store, pull = asyncio.run(main(other))
        assert (other.pull("jobs") if pull.cancelled() else pull.result()) == "job"
        asyncio.run(store.close())


async def test_a_cancelled_pull_whose_answer_is_lost(place, proxy, admin):
    async with kvql.aio.open(**place) as store:
        pull = asyncio.create_task(store.pull("jobs", timeout=None))
        await until(lambda: waiting(admin))
        proxy.answers.clear()
        push_and_see_it_taken(admin, "job")
        pull.cancel()
        proxy.cut()
        await until(lambda: jobs(admin) == ["job", "next"])


@pytest.mark.filterwarnings("ignore:unclosed connection")
@pytest.mark.parametrize("mishap", ["a second cancellation", "a broken login", "a cancelled login", "close"])
def test_the_item_returns_despite(mishap, place, proxy, admin, monkeypatch):
    pulls = []
    sibling = WireTransport.sibling

    async def troubled(transport):
        monkeypatch.setattr(WireTransport, "sibling", sibling)
        match mishap:
            case "a second cancellation":
                pulls[0].cancel()
            case "a broken login":
                raise errors.error(errors.CONNECTION_LOST, "lost")
            case "a cancelled login":
                raise asyncio.CancelledError
        return await sibling(transport)

    async def main():
        store = await kvql.aio.open(**place)
        pulls.append(asyncio.create_task(store.pull("jobs", timeout=None)))
        await until(lambda: waiting(admin))
        monkeypatch.setattr(WireTransport, "sibling", troubled)
        proxy.answers.clear()
        push_and_see_it_taken(admin, "job")
        proxy.cut()
        if mishap == "close":
            await store.close()
            with pytest.raises(kvql.Error):
                await pulls[0]

    asyncio.run(main())
    assert jobs(admin) == ["job", "next"]


WORKER = """
import asyncio, sys, threading, kvql, kvql.aio

async def tasks():
    with kvql.Cache(":memory:") as cache:
        @cache.memoize(name="double")
        async def double(number):
            return 2 * number
        print(await double(21))
    async with kvql.aio.connect(":memory:", files=".") as con:
        await con.execute("EXPORT (SELECT 1 AS n) TO 'out.csv'")

def work():
    threading.main_thread().join()
    with kvql.open(sys.argv[1], password=sys.argv[2], ca=sys.argv[3]) as store:
        print(store.pull("jobs", timeout=None))
    asyncio.run(tasks())

threading.Thread(target=work).start()
"""


def test_a_thread_outlives_the_main_thread(place, proxy, admin, tmp_path):
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        url = place["target"].replace("/shop", f",127.0.0.1:{refusing.getsockname()[1]}/shop")
        command = [sys.executable, "-c", WORKER, url, PASSWORD, place["ca"]]
        with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as worker:
            try:
                wait_until(lambda: waiting(admin) or worker.poll() is not None)
                proxy.cut()
                admin.execute("PUSH jobs 'job'")
                assert worker.communicate(timeout=WAIT_S)[0].split() == ["job", "42"]
            finally:
                worker.kill()
    assert (tmp_path / "out.csv").read_text().split() == ["n", "1"]
