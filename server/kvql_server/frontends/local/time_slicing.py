"""Give the statements of an embedded store the same time slices as those of a server.

A statement calls ``Work.turn`` between two pieces of work. A server runs other requests on its event loop at that
point. An embedded store hands its lock to the threads that are waiting. Likewise, the functions that a server runs in a
thread (``Work.aside``) run without the lock here.

Small pieces make a query slower, so they are only used once a second thread has used the store.

These points are also where a long statement runs the signal handlers that were postponed (``signal_reentrancy``).
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeVar

from kvql.hosts import signals
from kvql.protocol.commands import COMMANDS
from kvql.v1 import kvql_pb2 as pb
from kvql_server.frontends.local.shared import StoreLock
from kvql_server.request.running_request import Work

T = TypeVar("T")

SLICE_S = 0.001
"""How long a query keeps the lock when other threads are waiting for it."""
_SLICES_MAX: Final = 4
"""After a long pause, a query gets up to this many slices in a row, so that busy writers can't starve it."""


def may_write(request: pb.Request) -> bool:
    """Return whether a request writes, locks rows or commits."""
    command = COMMANDS.get(request.WhichOneof("command") or "")
    commits = request.transaction.action == pb.TransactionCommand.COMMIT
    return request.locks_rows or commits or (command is not None and command.writes)


class LocalWork(Work):
    """A request to an embedded store. The session sets the attributes, which saves short statements a call."""

    lock: StoreLock
    session: object
    submitted: pb.Request
    """The request. Unlike ``request``, it is already set while the statement waits for a lock."""
    savepoints: int | None = None
    """The number of savepoints that its transaction had when the first nested statement began."""
    keep_turn: Callable[[], object] | None = None
    """Inside a transaction: renews its write turn, so that it doesn't count as idle while it computes."""
    may_pause = False
    """Whether other threads may use the store in the middle of the statement. Only set this while the statement does
    nothing but read from a snapshot."""
    _slice_end_s = 0.0
    _is_aside = False

    @property
    def writes(self) -> bool:
        return may_write(self.request or self.submitted)

    @property
    def yields(self) -> bool:
        return self.may_pause and self.lock.has_threads

    async def turn(self) -> None:
        if self.keep_turn is not None:
            self.keep_turn()
        if self.may_pause and (self.lock.waiting or self.lock.short_reads):
            self._hand_over()
        if signals.postponed:
            self._run_handlers()
        if self.cancelled or time.monotonic() > self._deadline_s:
            self.check()

    def check(self) -> None:
        if signals.postponed:  # a slow function calls only this method
            self._run_handlers()
        if self.cancelled or time.monotonic() > self._deadline_s:
            super().check()

    def _run_handlers(self) -> None:
        if self.is_interruptible and signals.is_overdue():
            self._admit_handlers(signals.run_postponed)

    def _admit_handlers(self, function: Callable[[], None]) -> None:
        """Call a function that runs signal handlers, and make sure that ``signal_reentrancy`` sees this statement.

        A group of writes takes the lock only once, so the lock only knows the first of them.
        """
        thread = threading.get_ident()
        callers = self.lock.callers.get(thread, ())
        is_unknown = bool(callers) and self not in callers
        try:
            if is_unknown:
                self.lock.callers[thread] = *callers, self
            self._without_lock(function)  # a handler may wait for a thread that uses the store
        finally:
            if is_unknown:
                self.lock.callers[thread] = callers

    async def pause(self) -> None:
        if self.keep_turn is not None:
            self.keep_turn()
        if self.may_pause and (self.lock.waiting or self.lock.short_reads):
            self._hand_over()

    def _hand_over(self) -> None:
        """Let the waiting threads run if the time slice has ended."""
        self.lock.has_threads = True
        paused_s = time.monotonic()
        # The first slice begins with the first waiter, so a short query usually ends without a pause.
        self._slice_end_s = self._slice_end_s or paused_s + SLICE_S
        if paused_s < self._slice_end_s or self._is_aside:
            return
        self.lock.hand_over(self.session)
        now_s = time.monotonic()
        self._slice_end_s = now_s + min(max(now_s - paused_s, SLICE_S), _SLICES_MAX * SLICE_S)

    async def aside(self, function: Callable[..., T], *arguments: Any) -> T:
        if not self.may_pause:
            return function(*arguments)
        return self._without_lock(partial(function, *arguments))

    def in_loop(self, function: Callable[..., T], *arguments: Any) -> T:
        if not self._is_aside:
            return function(*arguments)
        with self.lock:
            return function(*arguments)

    def sleep(self, seconds: float) -> None:
        if self.is_interruptible:
            self._admit_handlers(partial(signals.sleep, seconds))
        else:
            self._without_lock(partial(time.sleep, seconds))

    def _without_lock(self, function: Callable[[], T]) -> T:
        if self._is_aside or not self.may_pause:
            return function()
        self._is_aside = True
        try:
            return self.lock.pause(self.session, function)
        finally:
            self._is_aside = False
