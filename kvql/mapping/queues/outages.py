"""Tell a server outage, which a worker waits out, from a permanent error, and log it once."""

from __future__ import annotations

from typing import Final

from kvql import errors
from kvql.mapping.queues.leases import LOG

PAUSE_S: Final = 0.1
"""A worker sleeps in steps of this length, so that it soon notices ``stop``."""
_STEPS_MAX: Final = 10
_OUTAGES: Final = (
    errors.CANNOT_CONNECT,
    errors.CONNECTION_LOST,
    errors.OUTCOME_UNKNOWN,
    errors.SHUTTING_DOWN,
    errors.UNAVAILABLE,
)


def is_outage(error: errors.Error, *, is_remote: bool) -> bool:
    """In embedded mode, the same codes mean that the folder is gone or has failed, which waiting doesn't cure."""
    return is_remote and error.sqlstate in _OUTAGES


class OutageLog:
    """The failures of one worker's loop since the server last answered."""

    def __init__(self, queue: str) -> None:
        self._queue = queue
        self._failures = 0

    def note_failure(self, error: errors.Error) -> int:
        """Return how many times to sleep for ``PAUSE_S`` before the next attempt."""
        if not self._failures:
            LOG.warning("queue %s cannot reach its server, and keeps trying: %s", self._queue, error.message)
        self._failures += 1
        return min(self._failures, _STEPS_MAX)

    def note_success(self) -> None:
        if self._failures:
            LOG.warning("queue %s has reached its server again", self._queue)
        self._failures = 0
