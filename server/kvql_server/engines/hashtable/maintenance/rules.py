"""Choose the next maintenance job, for embedded stores and servers alike. This module touches no file and reads no
clock.

To add a rule, change the function of its job. ``tests/server/engines/hashtable/maintenance/test_rules.py`` needs no
disk.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import IntEnum
from typing import Final

from msgspec import Struct

from kvql_server.engines.hashtable.persistence.merges import MANY_LEVELS

LOAD_BYTES = 32 << 20
"""The bytes of log from which even a busy store is saved, if the memory and the disk allow so many."""
LOG_FILES = 16
"""The same in log files. Each opening of the store that writes anything adds a file."""
_NEVER: Final = 2**62


class Job(IntEnum):
    """The kinds of work, from the most urgent one on."""

    VACUUM = 1
    TEND_HISTORY = 2
    ERASE = 3
    SAVE = 4
    LOAD = 5
    URGENT_MERGE = 6
    CONTINUE_ERASURE = 7
    MERGE = 8
    PRELOAD = 9


class Limits(Struct, frozen=True, kw_only=True):
    commits: int
    bytes: int
    """The length of the log from which a store is saved, unless it is busy."""
    has_worker: bool = False
    """Whether jobs run beside the requests. Otherwise a statement waits for them."""
    is_closing: bool = False


PROGRAM = Limits(commits=2048, bytes=1 << 20)
SERVER = Limits(commits=2048, bytes=1 << 20, has_worker=True)
CLOSING_PROGRAM = Limits(commits=256, bytes=32 << 10, is_closing=True)
CLOSING_SERVER = Limits(commits=256, bytes=32 << 10, is_closing=True, has_worker=True)


class LogSize(Struct, frozen=True, kw_only=True):
    """The work that the next opening would have, because it is only in the log."""

    commits: int = 0
    expiries: int = 0
    """The times of expiry that have passed since the newest layer. An opening must check each of them again."""
    bytes: int = 0
    files: int = 1
    has_large_sweep: bool = False
    """Whether the next save must copy the pairs of a large TRUNCATE."""

    def exceeds(self, size: int, commits: int = _NEVER) -> bool:
        if self.files > LOG_FILES or self.has_large_sweep:
            return True
        return self.bytes >= size or self.commits + self.expiries >= commits


class State(Struct, frozen=True, kw_only=True):
    """All that the rules know of a store."""

    log: LogSize = LogSize()
    load_bytes: int = LOAD_BYTES
    """The result of :func:`load_bytes`."""
    levels: int = 0
    has_written: bool = False
    """Whether this process has written lately. A program that only reads leaves saves and merges to the writers."""
    is_busy: bool = False
    """Whether a load is under way. In a server, any commit of the last second counts."""
    is_idle: bool = False
    """Whether a server has had almost no requests for a while."""
    is_interval_over: bool = False
    """Whether the time between two saves of a server has passed."""
    has_failed: bool = False
    """Whether the last job has failed."""
    must_wait: bool = False
    """Whether that was so recent that no file should be written yet."""
    is_vacuum_asked: bool = False
    is_history_due: bool = False
    """Whether the archive has history that has ended or exceeds its budget."""
    has_excess_history: bool = False
    """Whether the unsaved history alone needs more memory than a server allows for all."""
    is_overdue: bool = False
    """Whether the layers or the log have values that must leave the disk."""
    has_space_to_free: bool = False
    """Whether the disk is full, and pairs were deleted that only a save can remove from it."""
    has_purged: bool = False
    is_erasing: bool = False
    has_new_index: bool = False
    """Whether a large index is only in memory."""
    lacks_indexes: bool = False
    """Whether the layers have indexes that were not declared yet."""
    is_unconverted: bool = False
    """Whether the files have an older format."""
    has_checkpoint: bool = False
    """Whether that format has no layers at all, so that each opening reads all pairs."""


def next_job(state: State, limits: Limits, after: Job | None = None) -> Job | None:
    """Return the most urgent job that is due. To get the next one, pass the last result as ``after``.

    The loads and merges only permit work: the runner asks ``resident`` or ``lsm.choosing`` whether there is any.
    """
    for job, is_due in _RULES:
        if after is not None and job <= after:
            continue
        if state.must_wait and job not in (Job.VACUUM, Job.LOAD):
            continue
        if limits.is_closing and job > Job.SAVE:
            break  # all later jobs only make the store faster
        if is_due(state, limits):
            return job
    return None


def load_bytes(memory_bytes: int, disk_bytes: int) -> int:
    """Return the length of the log from which a busy store is saved, for a budget of memory and the free disk space."""
    affordable = min(memory_bytes // 16, disk_bytes // 8)
    return min(LOAD_BYTES, max(affordable, PROGRAM.bytes))


def _vacuums(state: State, limits: Limits) -> bool:
    return state.is_vacuum_asked


def _tends_history(state: State, limits: Limits) -> bool:
    # each erasure of a server begins with a save, which also removes ended history
    if limits.has_worker and (state.is_overdue or limits.is_closing):
        return False
    return state.is_history_due


def _erases(state: State, limits: Limits) -> bool:
    if limits.has_worker:
        # erasing can take long, so a server that stops leaves it to its next start
        return (state.is_overdue or state.has_space_to_free) and not state.is_erasing and not limits.is_closing
    return state.is_overdue or state.has_purged


def _saves(state: State, limits: Limits) -> bool:
    if limits.is_closing:
        return _saves_at_close(state, limits)
    if limits.has_worker:
        return _saves_in_worker(state, limits)
    if state.has_new_index or state.has_space_to_free:
        return True
    return state.has_written and is_log_long(state, limits)


def is_log_long(state: State, limits: Limits) -> bool:
    if state.is_busy:  # few large layers cost a load less than many small ones
        return state.log.exceeds(state.load_bytes)
    return state.log.exceeds(limits.bytes, limits.commits)


def _saves_in_worker(state: State, limits: Limits) -> bool:
    if state.is_unconverted or state.log.exceeds(state.load_bytes):
        return True
    if state.has_new_index and not state.is_busy:
        return True
    if not state.log.commits:
        return False
    if state.has_excess_history:
        return True
    return state.is_interval_over or state.has_failed or is_log_long(state, limits)


def _saves_at_close(state: State, limits: Limits) -> bool:
    """Save if the next opening would take long otherwise."""
    if state.lacks_indexes:
        return False  # the layer would lack their entries
    if state.has_new_index or (state.has_checkpoint and not limits.has_worker):
        return True
    return state.log.exceeds(limits.bytes, limits.commits)


def _loads(state: State, limits: Limits) -> bool:
    return limits.has_worker  # a program loads a table in the statement that reads it


def _merges_urgently(state: State, limits: Limits) -> bool:
    # a long erasure must not let the levels of a server grow without end
    return limits.has_worker and state.is_erasing and state.levels >= MANY_LEVELS


def _continues_erasure(state: State, limits: Limits) -> bool:
    return state.is_erasing


def _merges(state: State, limits: Limits) -> bool:
    return limits.has_worker or (state.has_written and not state.is_busy)


def _preloads(state: State, limits: Limits) -> bool:
    return state.is_idle


_RULES: Final[tuple[tuple[Job, Callable[[State, Limits], bool]], ...]] = (
    (Job.VACUUM, _vacuums),
    (Job.TEND_HISTORY, _tends_history),
    (Job.ERASE, _erases),
    (Job.SAVE, _saves),
    (Job.LOAD, _loads),
    (Job.URGENT_MERGE, _merges_urgently),
    (Job.CONTINUE_ERASURE, _continues_erasure),
    (Job.MERGE, _merges),
    (Job.PRELOAD, _preloads),
)
