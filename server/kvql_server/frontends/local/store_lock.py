"""The lock that lets one thread at a time use an embedded store.

A write holds it from start to finish. A query *pauses* between its time slices: it releases the lock while other
threads run their statements, and then continues with its snapshot (see ``local_work``).
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeVar

if TYPE_CHECKING:
    from kvql_server.request.work import Work

T = TypeVar("T")

_BETWEEN_S: Final = 0.0001
"""The time, in seconds, for which a thread leaves the store to others that wait for it."""
_LOOK_S: Final = 0.1
"""The interval, in seconds, at which a request that waits for the store checks whether it was cancelled."""
_HAND_OVER_S: Final = 0.02
"""How long a paused query waits at most for the waiting threads to take the lock."""
_POLL_S: Final = 0.002


class StoreLock:
    """A lock like ``threading.RLock``, but a thread that wants it again and again lets others have it in between."""

    def __init__(self) -> None:
        self.plain = self._lock = threading.RLock()
        """Short reads take this lock in a ``with`` statement, which no signal handler can interrupt half-way."""
        self.short_reads = 0
        """The number of reads that hold ``plain`` or wait for it."""
        self.takers: list[None] = []
        """An item for each call of ``take`` that has the lock or waits for it."""
        self.waiting: set[int] = set()
        """The threads that wait in ``take``."""
        self.paused: dict[object, int] = {}
        """The sessions that are in the middle of a statement but have released the lock, with their threads."""
        self.has_threads = False
        """Whether more than one thread is known to have used the store."""
        self._first_thread = threading.get_ident()

    def note_thread(self) -> None:
        """Record that the calling thread uses the store. To save time, short statements only call this occasionally."""
        if threading.get_ident() != self._first_thread:
            self.has_threads = True

    def take(self, work: Work | None = None, session: object = None) -> None:
        """Wait for the lock, and take it. If ``work`` is cancelled meanwhile, raise its error.

        If another thread has paused a statement of ``session``, also wait until that statement has ended.
        """
        if self.waiting:
            time.sleep(_BETWEEN_S)
        self.takers.append(None)
        if not self._lock.acquire(False):
            self._wait(work)
        while session in self.paused and self.paused[session] != threading.get_ident():
            self.release()
            time.sleep(_POLL_S)
            if work is not None:
                work.check()
            self.take(work)

    def _wait(self, work: Work | None) -> None:
        thread = threading.get_ident()
        self.waiting.add(thread)
        try:
            while not self._lock.acquire(timeout=_LOOK_S):
                if work is not None:
                    work.check()
        except BaseException:
            self.takers.pop()
            raise
        finally:
            self.waiting.discard(thread)

    def release(self) -> None:
        self._lock.release()
        self.takers.pop()

    def rest(self, seconds: float) -> None:
        """Let other threads use the store for this time."""
        self.release()
        try:
            time.sleep(seconds)
        finally:  # ``gevent.Timeout`` is raised in a sleep
            self._take_back()

    def pause(self, session: object, function: Callable[[], T]) -> T:
        """Call a function without the lock, in the middle of a statement of ``session``."""
        self.paused[session] = threading.get_ident()
        self.release()
        try:
            return function()
        finally:
            try:
                self._take_back()
            finally:
                self.paused.pop(session, None)

    def hand_over(self, session: object) -> None:
        """Pause a statement until each thread that is waiting now has had the lock."""
        ahead = self.waiting.copy()
        end_s = time.monotonic() + _HAND_OVER_S

        def wait() -> None:
            # Python's locks aren't fair, so this thread would get the lock back before a waiter has woken up.
            time.sleep(_BETWEEN_S)
            while not ahead.isdisjoint(self.waiting) and time.monotonic() < end_s:
                ahead.intersection_update(self.waiting)
                time.sleep(_BETWEEN_S)

        self.pause(session, wait)

    def _take_back(self) -> None:
        """Take the lock even if a signal handler raises an exception, because the statement needs it to clean up."""
        try:
            self.take()
        except BaseException:
            self.take()
            raise

    def __enter__(self) -> None:
        self.take()

    def __exit__(self, *exc: object) -> None:
        self.release()
