"""Send statements from several sessions in a fixed order. A step ends when each session is done or waits."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from typing import Any

import psycopg

from tests.servers import WAIT_S

WAITS = "waits"


def outcome(connection: Any, statement: str) -> Any:
    """Return the sorted rows of a statement, its tag, or the code of its error."""
    try:
        cursor = connection.execute(statement)
    except psycopg.Error as e:
        return e.sqlstate
    return sorted(cursor.fetchall(), key=repr) if cursor.description else cursor.statusmessage


class Players:
    """The sessions ``a``, ``b`` and ``c``, and an ``observer`` who asks the server who waits."""

    def __init__(self, connect: Callable[[], Any]) -> None:
        self.observer = connect()
        self.sessions = {name: connect() for name in "abc"}
        self.blockers: dict[str, set[str]] = {}
        self._names = {one.info.backend_pid: name for name, one in self.sessions.items()}
        self._pool = ThreadPoolExecutor(len(self.sessions))
        self._running: dict[str, Future[Any]] = {}

    def step(self, name: str, statement: str) -> dict[str, Any]:
        """Return the outcome of this statement, and of those that were waiting."""
        assert name not in self._running
        self._running[name] = self._pool.submit(outcome, self.sessions[name], statement)
        done: dict[str, Any] = {}
        ends_s = time.monotonic() + WAIT_S
        while True:
            wait(self._running.values(), 0.005)
            done |= {one: self._running.pop(one).result() for one, sent in [*self._running.items()] if sent.done()}
            self.blockers = {one: self._blocking(one) for one in self._running}
            if all(self.blockers.values()) and self.blockers == {one: self._blocking(one) for one in self._running}:
                return done | dict.fromkeys(self._running, WAITS)
            assert time.monotonic() < ends_s, statement

    def _blocking(self, name: str) -> set[str]:
        [pids] = self.observer.execute(f"SELECT pg_blocking_pids({self.sessions[name].info.backend_pid})").fetchone()
        return {self._names.get(pid, "another") for pid in pids}

    @property
    def has_deadlock(self) -> bool:
        return any(name in self.blockers.get(other, ()) for name, others in self.blockers.items() for other in others)

    def reset(self) -> None:
        for name, sent in self._running.items():
            while not sent.done():
                self.observer.execute(f"SELECT pg_cancel_backend({self.sessions[name].info.backend_pid})")
                wait([sent], 0.2)
        self._running.clear()
        self.blockers = {}
        for session in self.sessions.values():
            while outcome(session, "ROLLBACK; RESET ALL; SELECT pg_advisory_unlock_all()") == "57014":
                pass  # the request to cancel came late

    def close(self) -> None:
        self.reset()
        self._pool.shutdown()
        for session in (self.observer, *self.sessions.values()):
            session.close()
