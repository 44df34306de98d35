"""How a queue of ``kvql.Store`` waits, and extends leases."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar
from weakref import WeakValueDictionary

from kvql import errors
from kvql.hosts import process
from kvql.mapping.backend import Backend, cancel_wait
from kvql.mapping.cancellation import Cancellation
from kvql.mapping.queues.leases import LOG, STOP_S, Lease
from kvql.mapping.queues.standby import Standby, run_within

if TYPE_CHECKING:
    from kvql.dbapi import Connection

T = TypeVar("T")
_CANCEL_S: Final = 0.01
"""The interval at which an extension is cancelled again, because its statement may not have begun."""
_LOOK_S: Final = 0.1
"""The interval at which a sleeping worker checks whether it was stopped."""
_POLLING: Final[WeakValueDictionary[tuple[int, int, str], threading.RLock]] = WeakValueDictionary()
"""The lock of the worker that polls, by process, store and queue. It ends with the last waiter."""


class Host:
    """The queues and jobs that 0.7.0 pickled contain an instance of this class."""


def wait_for_job(
    backend: Backend,
    queue: str,
    timeout: timedelta,
    take: Callable[[Connection, timedelta], T],
    stop: Cancellation,
    connect_s: float | None = None,
) -> T:
    """Call ``take`` with the time for which it may wait. ``stop`` and closing the store end the wait with an error.

    ``connect_s`` limits the attempts to open a new connection to an absent server.
    """
    backend.check_write()
    if backend.is_remote or backend.target.kind == "memory" or backend.is_in_block:
        return _take(backend, timeout, take, stop, connect_s)
    # In a folder, a statement waits by polling. So one worker of a queue does that, and the others sleep.
    ends_s = time.monotonic() + timeout.total_seconds()
    polling = _POLLING.setdefault((process.current(), id(backend), queue), threading.RLock())
    try:
        while not (stop.is_set or backend.is_closed) and (left_s := ends_s - time.monotonic()) > 0:
            if polling.acquire(timeout=min(left_s, _LOOK_S)):
                break
        return _take(backend, timedelta(seconds=max(0, ends_s - time.monotonic())), take, stop)
    finally:
        with suppress(RuntimeError):  # after a timeout or Ctrl-C, this thread may not have the lock
            polling.release()


def _take(
    backend: Backend,
    timeout: timedelta,
    take: Callable[[Connection, timedelta], T],
    stop: Cancellation,
    connect_s: float | None = None,
) -> T:
    ends_s = time.monotonic() + (connect_s or math.inf)
    with (
        backend.connection(gives_up=lambda: stop.is_set or time.monotonic() >= ends_s) as connection,
        backend.waiting(connection),
        stop.calling(partial(cancel_wait, connection)),
    ):
        return take(connection, timeout)


class Keeper:
    """A thread that calls ``extend`` in time, until it returns False."""

    def __init__(self, backend: Backend, lease: Lease, extend: Callable[[Connection], bool]) -> None:
        self._backend = backend
        self._lease = lease
        self._extend = extend
        self._stopped = threading.Event()
        self._extending: Connection | None = None
        """The connection of the extension that is on its way."""
        self._changed = threading.Condition()
        self._standby: Standby | None = None
        try:
            if not process.may_have_threads():
                raise RuntimeError("this process cannot start threads")
            self._standby = run_within(lease.extend_in_s, backend, self._run)
        except RuntimeError as e:
            LOG.warning("cannot extend the job's lease automatically: %s; call job.extend() yourself", e)

    def _run(self) -> None:
        while not self._stopped.wait(self._lease.extend_in_s) and not self._backend.is_closed:
            self._lease.begin_again()
            try:
                # the workers may hold all connections of the pool
                if not self._backend.run_urgently(self._extend_on):
                    return
            except errors.Error as e:
                self._lease.note_failure(e)
                if not self._stopped.is_set():
                    LOG.warning("could not extend the lease of a job: %s", e)

    def _extend_on(self, connection: Connection) -> bool:
        with self._changed:
            if self._stopped.is_set():
                return False
            self._extending = connection
        try:
            return self._extend(connection)
        finally:
            with self._changed:
                self._extending = None
                self._changed.notify_all()

    def stop(self) -> None:
        """Wait for the end of an extension. Without a server, cancel it: it may wait for our own write turn."""
        self._stopped.set()
        if self._standby is not None and self._standby.withdraw(self._run):
            return
        ends_s = time.monotonic() + STOP_S
        with self._changed:
            while self._extending is not None and time.monotonic() < ends_s:
                if not self._backend.is_remote:
                    self._extending.cancel()
                self._changed.wait(_CANCEL_S)
