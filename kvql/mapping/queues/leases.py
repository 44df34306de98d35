"""The times of a job: when its lease is extended, and how long it pauses after a failure."""

from __future__ import annotations

import logging
import math
import time
from datetime import timedelta
from typing import Final

from kvql import errors
from kvql.mapping.values import is_number

LOG: Final = logging.getLogger("kvql.queue")
STOP_S: Final = 3.0
"""How long a worker waits for an extension that is on its way. It may wait for a lock of this very worker."""
_LONGEST: Final = timedelta(days=36_525)
_PAUSE_MAX_S: Final = 3_600


class Lease:
    """The length of a job's lease, and the time at which to extend it next."""

    def __init__(self, length: timedelta) -> None:
        self.length = length
        self._begun_s = time.monotonic()

    def begin_again(self) -> None:
        self._begun_s = time.monotonic()

    def extend_at_once(self) -> None:
        self._begun_s -= self.length.total_seconds()

    def note_failure(self, error: errors.Error) -> None:
        """Retry at once after a lock timeout, so that a renewal is already waiting when the long write ends."""
        if error.reason == errors.Reason.WRITE_LOCK_BUSY:
            self.extend_at_once()

    @property
    def extend_in_s(self) -> float:
        """After a third of the lease, so that one extension may fail."""
        return max(0.0, self._begun_s + self.length.total_seconds() / 3 - time.monotonic())


class SweepSchedule:
    """When a worker looks for abandoned jobs, whose lease has expired in their last attempt.

    It looks whenever it finds no job, and otherwise once in each ``period``. Because this reads the whole table, it
    spends at most a tenth of its time on it.
    """

    def __init__(self, lease: timedelta) -> None:
        self.period: Final = min(max(lease, timedelta(seconds=1)), timedelta(minutes=1))
        self._last_s = time.monotonic()
        self._took_s = 0.0
        self._pause_s = 0.0

    def is_due(self, *, is_idle: bool) -> bool:
        passed_s = abs(time.monotonic() - self._last_s)  # a pickled queue may come from another machine
        return passed_s >= self._pause_s and (is_idle or passed_s >= self.period.total_seconds())

    def note_sweep(self, began_s: float) -> None:
        self._last_s = time.monotonic()
        took_s = self._last_s - began_s
        self._pause_s = 9 * min(took_s, self._took_s)  # one slow sweep doesn't mean that the table is large
        self._took_s = took_s


def pause_after(tries: int) -> timedelta:
    """Return the delay after a failure: 1, 4, 16 and 64 seconds, and so on up to an hour."""
    return timedelta(seconds=min(4 ** min(tries - 1, 6), _PAUSE_MAX_S))


def checked_delay(given: float | timedelta, name: str = "delay") -> timedelta:
    seconds = given.total_seconds() if isinstance(given, timedelta) else given
    if not is_number(seconds):
        raise TypeError(f"{name} must be a number of seconds or a timedelta, not {type(given).__name__}")
    if not 0 <= seconds <= _LONGEST.total_seconds():
        raise ValueError(f"{name} must be between 0 and 100 years, not {given!r}")
    return timedelta(seconds=float(seconds))


def checked_lease(given: float | timedelta) -> timedelta:
    if not (lease := checked_delay(given, "lease")):
        raise ValueError("lease must be greater than 0")
    return lease


def checked_timeout_s(given: float | timedelta | None) -> float:
    """Return a queue's timeout in seconds, which is infinite for None."""
    if given is None or given == math.inf:
        return math.inf
    return checked_delay(given, "timeout").total_seconds()
