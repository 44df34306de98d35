"""Count what a store does, for SHOW STATUS and ``/metrics``.

These are plain numbers, because a counter of ``prometheus-client`` takes a lock, which costs more than 2 % of a GET.

Most Redis commands have the kind ``redis``, and pipelined Redis writes that are executed together count as one
statement. Statements in one batch are timed together, and syntax errors aren't counted. If a store has several
continuous backups, the ``backup_…`` figures describe the one set with ``--backup-to``, or otherwise the most recent.
"""

from __future__ import annotations

import time
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from itertools import accumulate
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from kvql_server.system.statement_totals import Totals

BOUNDS_S: Final = (
    0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 60,
)  # fmt: skip
Gauge = tuple[str, float]
DESCRIPTIONS: Final = {
    "statements_total": "Number of statements, by kind and by outcome (ok or an SQLSTATE).",
    "statement_seconds": "Time from the start of a request to its last row, not counting the wait for a disk sync.",
    "sync_seconds": "Time that responses spent waiting for commits to be synced to disk.",
    "commits_total": "Number of commits in the store, which is also its latest revision.",
    "conflicts_total": "Number of commits that conflicted with another, including those that the server retried.",
    "deadlocks_total": "Number of statements that failed because of a deadlock.",
    "locks": "Number of locks held on rows, unique values, tables and advisory keys.",
    "lock_waiters": "Number of requests that are waiting for a lock.",
    "lock_wait_seconds": "Time that requests spent waiting for locks.",
    "pairs": "Number of pairs in all namespaces, including dropped namespaces that can still be restored.",
    "pair_bytes": "Approximate in-memory size of all pairs.",
    "cache_hits_total": "Number of reads by key that found a pair, in namespaces with eviction enabled.",
    "cache_misses_total": "Number of reads by key that found nothing, in namespaces with eviction enabled.",
    "cache_evictions_total": "Number of pairs that have been evicted.",
    "history_bytes": "Approximate memory used by history.",
    "history_disk_bytes": "Disk space used by history.",
    "history_default_seconds": "History retention period for namespaces that don't set their own.",
    "history_reach_seconds": "How far back the shortest history goes, ignoring namespaces with history disabled.",
    "history_shortened": "Number of namespaces whose history is shorter than their retention period.",
    "request_bytes": "Memory held by the requests of all users.",
    "resident_bytes": "Resident memory of the process (Linux only).",
    "sessions": "Number of open sessions and calls, across all protocols.",
    "watches": "Number of running WATCH statements.",
    "uptime_seconds": "Time since the store was opened.",
    "checkpoint_age_seconds": "Time since the last checkpoint, or since the store was opened.",
    "checkpoint_failed": "1 if the last checkpoint failed, otherwise 0.",
    "erasure_waits": "1 if deleted values can't be erased from disk for lack of space, otherwise 0.",
    "disk_free_bytes": "Free space on the disk that holds the store.",
    "disk_writable_bytes": "Free disk space that writes can use, not counting the reserve for deletes.",
    "damaged_files": "Number of files in which the server has found corruption since it started.",
    "backup_lag_seconds": "Time since the continuous backup was last up to date, or 0 if it is up to date.",
    "backup_revision": "Latest revision in the continuous backup.",
    "backup_failed": "1 if the last backup update or cleanup failed, or the key file has lost the key, otherwise 0.",
    "leader": "1 if this server executes statements, or 0 if it is a standby or is waiting for MongoDB.",
    "lag_seconds": "Time since a standby server was last up to date with the leader.",
    "certificate_days": "Number of days until the server's certificate or the CA certificate expires.",
}


class Timer:
    """A histogram of times. ``counts`` has a number for each of ``BOUNDS_S``, and one for longer times."""

    __slots__ = ("counts", "succeeded", "sum_s")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_S) + 1)
        self.sum_s = 0.0
        self.succeeded = 0
        """The number of statements that succeeded. One request can contain many."""

    def add(self, seconds: float) -> None:
        self.counts[bisect_left(BOUNDS_S, seconds)] += 1
        self.sum_s += seconds

    def quantile(self, share: float) -> float:
        """Return the lowest bound that at least this share of the times do not exceed."""
        totals = list(accumulate(self.counts))
        return (*BOUNDS_S, float("inf"))[bisect_left(totals, share * totals[-1])]


class Figures:
    """The counts of one store. ``sources`` return the figures that only a server has."""

    def __init__(self) -> None:
        self.statements: defaultdict[str, Timer] = defaultdict(Timer)
        self.failures: Counter[tuple[str, str]] = Counter()
        self.sync = Timer()
        self.conflicts = 0
        self.deadlocks = 0
        self.lock_waits = Timer()
        self.totals: Totals | None = None
        self.begun_s = time.monotonic()
        self.sources: list[Callable[[], Iterable[Gauge]]] = []

    def outcomes(self) -> list[tuple[str, str, int]]:
        """Return the number of statements for each kind and outcome."""
        good = [(kind, "ok", timer.succeeded) for kind, timer in self.statements.items()]
        return sorted([*good, *[(*which, count) for which, count in self.failures.items()]])
