"""Of the event loops that share gRPC's socket, only one is woken, and no event is lost."""

import asyncio
import select
import selectors
import signal
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import kvql.aio
from kvql.client import shared_socket
from kvql.client.event_loop import Loop
from kvql.client.shared_socket import SharedSocketSelector
from tests.servers import ADMIN, PASSWORD, WAIT_S

pytestmark = pytest.mark.skipif(not shared_socket.HAS_EPOLL, reason="this system has no epoll")


@pytest.fixture
def readable():
    reader, writer = socket.socketpair()
    with reader, writer:
        writer.send(b"1")
        yield reader


@pytest.fixture
def waiting(readable):
    with ExitStack() as stack:
        three = [stack.enter_context(SharedSocketSelector()) for _ in range(3)]
        for selector in three:
            selector.register(readable, selectors.EVENT_READ)
            selector.share(readable)
            selector.hold()
        yield three


def woken(candidates):
    poll = select.poll()
    for selector in candidates:
        poll.register(selector, select.POLLIN)
    ready = dict(poll.poll(0))
    return [selector for selector in candidates if selector.fileno() in ready]


def test_only_the_newest_waiter_is_woken(waiting):
    while waiting:
        assert woken(waiting) == waiting[-1:]
        waiting.pop().release()


def test_a_follower_takes_over_from_a_stuck_leader(waiting):
    assert waiting[0].select() == []
    assert woken(waiting) == waiting[:1]


def test_a_signal_handler_does_not_hold_up_other_connections(readable, waiting):
    loop = Loop()
    loop.add_reader(readable, lambda: None)
    seen = []

    async def statement():
        loop.lead()
        seen.append(woken(waiting))
        signal.raise_signal(signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, lambda *_: seen.append(woken(waiting)))
    try:
        loop(statement())
    finally:
        signal.signal(signal.SIGUSR1, before)
        loop.end()
    assert seen == [[], waiting[-1:]]


def test_closing_leaves_the_epoll_object_to_its_last_user():
    selector = SharedSocketSelector()
    epoll = selector._selector
    selector.close()
    assert not epoll.closed, "another thread may still be using it"


@pytest.mark.long
def test_no_event_is_lost_between_threads_and_an_asyncio_loop(server_of, monkeypatch):
    # a take-over would hide a lost event
    monkeypatch.setattr(shared_socket, "TAKE_OVER_MIN_S", 3600)
    server = server_of("hashtable")
    server.drop_namespaces()
    threads, rounds = 16, 25
    barrier = threading.Barrier(threads, timeout=4 * WAIT_S)

    def pass_items_on(number):
        with server.connect("main") as con:
            barrier.wait()
            for item in range(rounds):
                con.execute("PUSH ? ?", [f"q{(number + 1) % threads}", item], timeout=WAIT_S)
                assert con.execute("POP ? WAIT 1h", [f"q{number}"], timeout=WAIT_S).fetchone()[1] == item

    async def select_in_asyncio():
        url = f"kvql://{ADMIN}@localhost:{server.port}"
        async with kvql.aio.connect(url, password=PASSWORD, ca=str(server.ca), autocommit=True) as con:
            for number in range(rounds):
                cursor = await con.execute("SELECT ?", [number], timeout=WAIT_S)
                assert await cursor.fetchall() == [(number,)]

    with ThreadPoolExecutor(threads) as pool:
        outcomes = pool.map(pass_items_on, range(threads))
        asyncio.run(select_in_asyncio())
        list(outcomes)


def test_an_event_of_a_socket_that_was_closed_meanwhile_is_ignored():
    """gRPC closes its shared socket in the thread that closes the last channel."""
    loop = Loop()
    reader, writer = socket.socketpair()
    calls = []
    loop.add_reader(reader, calls.append, "read")
    writer.send(b"x")
    events = loop._selector.select(1)
    assert events
    loop.remove_reader(reader)
    reader.close()
    writer.close()

    loop._process_events(events)
    loop.end()
    assert not calls
