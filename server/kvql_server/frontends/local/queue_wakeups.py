"""Remember when the next job in a queue is due, for all the workers in this process that are waiting for one.

After a commit, only one of them then has to query the queue.
"""

from __future__ import annotations

from typing import Final
from weakref import WeakValueDictionary


class NextJob:
    """No job is due before ``due_s``, unless there is a commit after ``revision``."""

    revision = -1
    due_s = 0.0


_KNOWN: Final[WeakValueDictionary[tuple[object, ...], NextJob]] = WeakValueDictionary()


def next_job_of(store: object, temporary_schema: str, queue: str) -> NextJob:
    """Return the object that the waiters of a queue share. It ends with the last of them. Hold the store's lock."""
    return _KNOWN.setdefault((store, temporary_schema, queue), NextJob())
