"""Decide which errors a worker waits out, and for how long.

An *outage* is a time in which the server is unreachable or, in embedded mode, someone else holds the write lock. All
other errors are permanent.
"""

from __future__ import annotations

import math
from time import monotonic
from typing import Final

from kvql import errors
from kvql.mapping.queues.leases import LOG

PAUSE_S: Final = 0.1
"""A worker sleeps in steps of this length, so that it soon notices ``stop``."""
_STEPS_MAX: Final = 10
_ATTEMPT_MIN_S: Final = 1.0
"""The time that a statement gets even if the timeout is shorter, so that a healthy store can answer."""
_SERVER_OUTAGES: Final = (
    errors.CANNOT_CONNECT,
    errors.CONNECTION_LOST,
    errors.OUTCOME_UNKNOWN,
    errors.SHUTTING_DOWN,
    errors.UNAVAILABLE,
)


def is_server_outage(error: errors.Error, *, is_remote: bool) -> bool:
    """In embedded mode, the same codes mean that the folder is gone or has failed, which waiting doesn't cure."""
    return is_remote and error.sqlstate in _SERVER_OUTAGES


class Outage:
    """The failed attempts of one worker since the store last answered. ``timeout_s`` may be infinite."""

    def __init__(self, queue: str, timeout_s: float, *, is_remote: bool) -> None:
        self._queue = queue
        self._timeout_s = timeout_s
        self._is_remote = is_remote
        self._failures = 0
        self._deadline_s = math.inf

    @property
    def is_waiting_for_lock(self) -> bool:
        return self._failures > 0 and not self._is_remote

    def begin_attempt(self, wait_s: float = 0.0) -> float | None:
        """Return the timeout for the next statement, which may spend ``wait_s`` seconds waiting for a job."""
        if self._timeout_s == math.inf:
            return None
        now_s = monotonic()
        if not self._failures:
            self._deadline_s = now_s + wait_s + self._timeout_s
        # the statement must time out after the deadline, or its error would look like a cancellation
        return max(self._deadline_s + PAUSE_S - now_s, wait_s + _ATTEMPT_MIN_S)

    def note_failure(self, error: errors.Error) -> int:
        """Return how many times to sleep for ``PAUSE_S`` before the next attempt, or raise if there is to be none."""
        is_locked = error.reason == errors.Reason.WRITE_LOCK_BUSY
        is_temporary = is_locked or is_server_outage(error, is_remote=self._is_remote)
        if monotonic() >= self._deadline_s and (is_temporary or error.sqlstate == errors.CANCELLED):
            raise self._timeout_error() from error
        if not is_temporary:
            raise error
        if not self._failures:
            problem = "is waiting for the write lock" if is_locked else "cannot reach its server"
            LOG.warning("queue %s %s and will keep trying: %s", self._queue, problem, error.message)
        self._failures += 1
        return 0 if is_locked else min(self._failures, _STEPS_MAX)  # waiting for the lock is a pause in itself

    def note_success(self) -> None:
        if self._failures:
            news = "has reconnected to its server" if self._is_remote else "has obtained the write lock"
            LOG.warning("queue %s %s", self._queue, news)
        self._failures = 0

    def _timeout_error(self) -> errors.Error:
        sqlstate = errors.CONNECTION_LOST if self._is_remote else errors.LOCK_NOT_AVAILABLE
        awaited = "its server" if self._is_remote else "the write lock"
        message = f"queue {self._queue} timed out after waiting {self._timeout_s:g} s for {awaited}"
        return errors.error(sqlstate, message, hint="to wait longer, increase or omit the timeout in store.queue()")
