"""An exception from a signal handler, such as KeyboardInterrupt, reaches the caller at any time, and the client stays
usable.

A trace function raises the signal just before a given line runs, so each run can be repeated.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import sys
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

import pytest

import kvql
from kvql import ast
from kvql.client import connect
from kvql.client.event_loop import Loop
from kvql.client.sync import Client
from kvql.hosts.signals import Shield
from tests.repetitions import enough
from tests.servers import PASSWORD, Server

MOMENTS = enough(8, soak=40)
"""The number of lines to try for each kind of statement, spread from the first to the last."""
_PATHS = ("/kvql/", "/kvql_server/", "/kvql_shell/", "/asyncio/", "/grpc/aio/")


class _Pressed(BaseException):
    """Raised by the signal handler. Like KeyboardInterrupt, it is not an Exception."""


def press(*_: object) -> None:
    raise _Pressed


class Moment:
    """A trace function that raises a signal before the line with this number is run. 0 means never."""

    def __init__(self, number: int) -> None:
        self.signal = signal.SIGALRM
        self.number = number
        self.seen = 0
        self.location = ""

    def __call__(self, frame: FrameType, event: str, argument: object) -> Any:
        file = frame.f_code.co_filename
        # a signal can interrupt the shield only at calls and jumps, not at each line; the last tests cover that
        is_ours = any(location in file for location in _PATHS) and not file.endswith("signals.py")
        # a resumed generator would keep its earlier function if this only returned None
        frame.f_trace = self._line if is_ours and not _in_del(frame) else None
        return frame.f_trace

    def _line(self, frame: FrameType, event: str, argument: object) -> Any:
        if event in ("line", "return") and self.counts():
            self.seen += 1
            if self.seen == self.number:
                sys.settrace(None)
                self.location = f"{frame.f_code.co_filename}:{frame.f_lineno}"
                signal.raise_signal(self.signal)
        return self._line

    def counts(self) -> bool:
        """Return whether to count the current line."""
        return True


def _in_del(frame: FrameType | None) -> bool:
    """Return whether this runs in a destructor, where Python ignores exceptions."""
    while frame is not None:
        if frame.f_code.co_name in ("__del__", "close"):
            return True
        frame = frame.f_back
    return False


def lines_of(work: Callable[[], object]) -> int:
    moment = Moment(0)
    sys.settrace(moment)
    try:
        work()
    finally:
        sys.settrace(None)
    return moment.seen


def pressed_at(number: int, work: Callable[[], object]) -> Moment:
    """Run ``work`` and interrupt it. Fail if the interrupt does not reach the caller."""
    moment = Moment(number)
    try:
        sys.settrace(moment)
        work()
    except _Pressed:
        return moment
    finally:
        sys.settrace(None)
    assert not moment.location, f"lost at {moment.location}"
    return moment


@pytest.fixture(params=["in process", "over TLS"])
def client(request: pytest.FixtureRequest, server_of: Any, tmp_path: Any) -> Iterator[Client]:
    before = signal.signal(signal.SIGALRM, press)
    try:
        if request.param == "in process":
            opened = connect(str(tmp_path / "store"))
        else:
            server: Server = server_of("hashtable")
            server.drop_namespaces()
            opened = connect(f"{server.url}/main", password=PASSWORD, ca=str(server.ca))
        with opened:
            yield opened
    finally:
        signal.signal(signal.SIGALRM, before)


def check(client: Client, moment: Moment) -> None:
    """Check that the client still answers, and that no transaction was left open."""
    assert signal.getsignal(signal.SIGALRM) is press, moment.location
    try:
        if client.transaction_state != "none":
            client.run("ROLLBACK", timeout=30)
        assert client.run("GET k5", timeout=30).rows == [("k5", 5)]
        client.run("BEGIN", timeout=30)
        client.run("UPSERT other 1", timeout=30)
        client.run("ROLLBACK", timeout=30)
    except kvql.Error as e:
        raise AssertionError(f"interrupted at {moment.location}: {e}") from e


def everywhere(client: Client, work: Callable[[], object]) -> None:
    """Interrupt ``work`` at lines from its beginning to its end."""
    lines = max(lines_of(work) for _ in range(3))
    assert lines > 10
    for number in range(1, lines + 1, max(1, lines // MOMENTS)):
        check(client, pressed_at(number, work))


@pytest.mark.long
@pytest.mark.parametrize("statement", ["GET k7", "UPSERT k7 1", "COUNT LIKE '%5%5%'", "SELECT key WHERE value > 5"])
def test_a_statement_at_every_moment(client: Client, statement: str) -> None:
    client.run_rows("UPSERT ? ?", [(f"k{i}", i) for i in range(500)])
    everywhere(client, lambda: list(client.run(statement).rows))


@pytest.mark.long
def test_a_transaction_at_every_moment(client: Client) -> None:
    client.run("UPSERT k5 5")

    def work() -> None:
        client.run("BEGIN")
        client.run("UPSERT k7 1")
        client.run("COMMIT")

    everywhere(client, work)


@pytest.mark.long
def test_many_statements_at_every_moment(client: Client) -> None:
    client.run("UPSERT k5 5")
    statements = [(statement, None) for statement in kvql.parse("UPSERT a 1; UPSERT b 2; GET a; UPSERT c 3; GET b;")]
    everywhere(client, lambda: list(client.run_many(statements)))


@pytest.mark.long
def test_many_rows_at_every_moment(client: Client) -> None:
    client.run("UPSERT k5 5")
    everywhere(client, lambda: client.run_rows("UPSERT ? ?", [(f"r{i}", i) for i in range(1100)]))


def test_the_source_of_rows_can_be_interrupted(client: Client) -> None:
    client.run("UPSERT k5 5")
    made: list[str] = []

    def rows() -> Iterator[tuple[str, int]]:
        yield "a", 1
        try:
            signal.raise_signal(signal.SIGALRM)
            made.append("went on")
        finally:
            made.append("ended")
        yield "b", 2

    with pytest.raises(_Pressed):
        client.run_rows("UPSERT ? ?", rows())
    assert made == ["ended"]
    check(client, Moment(0))


def test_keyboard_interrupt_in_the_rows_leaves_the_loop_whole(client: Client) -> None:
    client.run("UPSERT k5 5")

    def statements() -> Iterator[tuple[ast.Statement, str | None]]:
        yield kvql.parse("UPSERT a 1")[0], None
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        list(client.run_many(statements()))
    check(client, Moment(0))


def test_cancel_before_there_is_anything_to_stop(client: Client) -> None:
    client.run("UPSERT k5 5")
    with client.shield:
        client.cancel()
        with pytest.raises(kvql.OperationalError) as caught:
            client.run("UPSERT k7 never")
    assert caught.value.sqlstate == "57014"
    assert client.run("HAS k7").rows == [("k7", False)]
    check(client, Moment(0))


def test_a_second_interrupt_does_not_wait_for_the_server(faulty: Any) -> None:
    """The server does not answer. The first interrupt asks it to stop; the next one does not wait."""
    before = signal.signal(signal.SIGALRM, press)
    try:
        with connect(faulty.url, password="secret", insecure=True) as client:
            faulty.service.hold = threading.Event()
            signal.setitimer(signal.ITIMER_REAL, 0.2, 0.2)
            with pytest.raises(_Pressed):
                client.run_rows("UPSERT ? ?", [(f"r{i}", i) for i in range(3000)], carry_on=False)
            signal.setitimer(signal.ITIMER_REAL, 0)
            faulty.service.hold.set()
            assert client.run("UPSERT k5 5").row_count == 1, "not refused for what was given up"
            assert client.run("GET k5").rows == [("k5", 5)]
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


def test_an_interrupted_connect_logs_nothing(client: Client, caplog: pytest.LogCaptureFixture) -> None:
    """gRPC reports the end of the attempt to whichever event loop runs next, after its own has been closed."""
    accepted = []

    def interrupt(listener: socket.socket) -> None:
        accepted.append(listener.accept()[0])
        os.kill(os.getpid(), signal.SIGALRM)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        for _ in range(5):
            threading.Thread(target=interrupt, args=[listener]).start()
            with pytest.raises(_Pressed):
                kvql.connect(f"kvql://ann@127.0.0.1:{listener.getsockname()[1]}", password="word", insecure=True)
            accepted.pop().close()
            client.run("SELECT 1")
    assert not [record for record in caplog.records if record.name == "asyncio"]


def test_an_interrupt_leaves_no_half_built_event_loop(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    loops = []
    initialize = Loop.__init__

    def interrupted(loop: Loop) -> None:
        loops.append(loop)
        signal.raise_signal(signal.SIGALRM)
        initialize(loop)

    monkeypatch.setattr(Loop, "__init__", interrupted)
    with socket.create_server(("127.0.0.1", 0)) as listener, pytest.raises(_Pressed):
        kvql.connect(f"kvql://ann@127.0.0.1:{listener.getsockname()[1]}", password="word", insecure=True)
    assert [loop.is_closed() for loop in loops] == [True]


def test_signals_during_the_shield_itself() -> None:
    shield = Shield(lambda: None)
    before = signal.signal(signal.SIGALRM, press)
    gc.disable()  # a finalizer, or the callback that hypothesis gives to the collector, would ignore the exception
    try:
        for number in range(500):
            with pytest.raises(_Pressed):
                signal.setitimer(signal.ITIMER_REAL, 0.00002 + number % 100 / 1e6)
                for _ in range(5_000_000):
                    with shield:
                        pass
            with shield:
                assert shield.pending is None
            assert signal.getsignal(signal.SIGALRM) is press
    finally:
        gc.enable()
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


def test_shields_can_be_nested_and_restore_handlers() -> None:
    stops: list[int] = []
    shield = Shield(lambda: stops.append(1))
    before = signal.signal(signal.SIGALRM, press)
    try:
        with pytest.raises(_Pressed), shield:
            with shield:
                signal.raise_signal(signal.SIGALRM)
            assert stops == [1]
            stops.append(2)
        assert stops == [1, 2]
        assert signal.getsignal(signal.SIGALRM) is press
        with shield:
            signal.signal(signal.SIGALRM, signal.SIG_IGN)
        assert signal.getsignal(signal.SIGALRM) is signal.SIG_IGN, "whoever sets another handler meanwhile keeps it"
    finally:
        signal.signal(signal.SIGALRM, before)
