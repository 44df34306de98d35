"""Count what a store does, for SHOW STATUS and ``/metrics``.

These are plain numbers, because a counter of ``prometheus-client`` takes a lock, which costs more than 2 % of a GET.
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
    "statements_total": "Statements, by kind, and by outcome: ok or an SQLSTATE.",
    "statement_seconds": "The time from the start of a request to its last row, without the wait for the disk.",
    "sync_seconds": "The time that answers have waited for new commits to reach the disk.",
    "commits_total": "The commits of the store: its newest revision.",
    "conflicts_total": "Commits that failed because of another one, also if the server then repeated the statement.",
    "deadlocks_total": "Statements that failed because sessions were waiting for each other.",
    "locks": "The rows, unique values, tables and advisory numbers that are locked.",
    "lock_waiters": "The requests that wait for a lock.",
    "lock_wait_seconds": "The time that requests have waited for locks.",
    "pairs": "The pairs of all namespaces, including dropped ones that can be restored.",
    "pair_bytes": "The approximate memory of all pairs.",
    "cache_hits_total": "The reads by key that found a pair, in namespaces that evict.",
    "cache_misses_total": "Those that found none.",
    "cache_evictions_total": "The pairs that were evicted.",
    "history_bytes": "The approximate memory of the history.",
    "history_disk_bytes": "The size of the history in the files of a folder.",
    "history_default_seconds": "The period of history of the namespaces that have none of their own.",
    "history_reach_seconds": "How far the shortest history really reaches back. Namespaces without one do not count.",
    "history_shortened": "The namespaces whose history reaches back less far than their period.",
    "request_bytes": "The memory that the requests of all users hold.",
    "resident_bytes": "The memory of the process. Only on Linux.",
    "sessions": "The open sessions and calls of all protocols.",
    "watches": "The running WATCH statements.",
    "uptime_seconds": "The time since the store was opened.",
    "checkpoint_age_seconds": "The time since the last checkpoint, or since the store was opened.",
    "checkpoint_failed": "1 if the last attempt to write a checkpoint has failed, otherwise 0.",
    "erasure_waits": "1 while removed values stay in the files of a folder for lack of disk space, otherwise 0.",
    "disk_free_bytes": "The free space on the disk of a folder.",
    "disk_writable_bytes": "The part of it that writes may use. The rest is kept for deleting.",
    "damaged_files": "The files of the store in which the server has found damage since its start.",
    "backup_lag_seconds": "The time since the continuous backup last had all commits, or 0 if it has them.",
    "backup_revision": "The revision up to which the continuous backup has all commits.",
    "backup_failed": "1 if the last attempt to write that backup or to remove its old points has failed, otherwise 0.",
    "leader": "1 if this server carries out statements, 0 if it is a standby or waits for MongoDB.",
    "lag_seconds": "On a standby server, the time since it last had all commits of the leader.",
    "certificate_days": "The days until the server's certificate or its authority expires.",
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
