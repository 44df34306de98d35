"""Find the pairs that have expired, without a search through all pairs.

Pairs that expire within the same 131 milliseconds are in one group, a bucket. The buckets are sorted by time. When a
pair is written again, it moves to the bucket of its new time.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from kvql_server.engines import base
from kvql_server.engines.entries import Entry

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.lsm.file import Expiry
    from kvql_server.engines.hashtable.lsm.stack import StoredExpiry

BUCKET_SHIFT: Final = 17
"""A bucket covers 2 to the power of this number of microseconds, which is about 131 milliseconds."""
NEVER: Final = 2**63
_DROPPED: Final = 16
"""The number of empty buckets that are removed for each new one."""
_GONE_MAX: Final = 1024
"""The heap may have twice as many numbers as there are buckets, and this many more. Then the removed ones are left
out."""


_WITH_KEY: Final = (base.Absent, base.Unchanged, base.Put, base.Delete)


class _Bucket:
    __slots__ = ("earliest", "pairs")

    def __init__(self) -> None:
        self.pairs: dict[tuple[str, str], int] = {}
        self.earliest = NEVER  # no pair of this bucket (a group of pairs) expires before this time


class ExpiryWheel:
    """All pairs that will expire, in groups (buckets) that are ordered by time.

    No pair expires before ``earliest``. So one comparison shows whether any pair may have expired.
    """

    __slots__ = ("_buckets", "_emptied", "_numbers", "_stored", "earliest")

    def __init__(self) -> None:
        self._buckets: dict[int, _Bucket] = {}
        # the numbers of all buckets, as a heap: the bucket that expires first has the lowest number; some may be gone
        self._numbers: list[int] = []
        # the numbers of buckets whose last pair was removed; some may have new pairs
        self._emptied: set[int] = set()
        self._stored: StoredExpiry | None = None
        self.earliest = NEVER

    def follow(self, stored: StoredExpiry | None) -> None:
        """Take the times of the pairs in layers from ``stored``, instead of those of earlier layers."""
        self._stored = stored
        self.earliest = self.first[0]

    @property
    def first(self) -> Expiry:
        """No pair comes before this one in the order of time, namespace and key."""
        bucket = self._first()
        own = (NEVER if bucket is None else bucket.earliest, "", "")
        return min(own, self._stored.first or own) if self._stored is not None else own

    @property
    def taken(self) -> int:
        """The number of times that were taken from the present layers."""
        # beside damage, a newer layer would not spare them
        return 0 if self._stored is None or self._stored.unreadable else self._stored.taken

    @property
    def unreadable(self) -> dict[str, int]:
        """The namespaces whose expired pairs cannot all be removed because of damage, each with the earliest time."""
        return {} if self._stored is None else self._stored.unreadable

    def has_between(self, after: int, until: int) -> bool:
        """Return whether a pair may expire after one time, and up to another."""
        numbers = range(after >> BUCKET_SHIFT, (until >> BUCKET_SHIFT) + 1)
        buckets = filter(None, map(self._buckets.get, numbers if len(numbers) < len(self._buckets) else self._buckets))
        if any(after < time <= until for bucket in buckets for time in bucket.pairs.values()):
            return True
        return self._stored is not None and self._stored.has_between(after, until)

    def add(self, namespace: str, key: str, expires_at: int) -> None:
        self._bucket(expires_at).pairs[namespace, key] = expires_at

    def expect(self, namespace: str, key: str, expires_at: int) -> None:
        """Note the expiry of a pair that a large commit will write later. Call :meth:`add` when the pair is in its
        table."""
        self._bucket(expires_at).pairs.setdefault((namespace, key), expires_at)

    def _bucket(self, expires_at: int) -> _Bucket:
        number = expires_at >> BUCKET_SHIFT
        bucket = self._buckets.get(number)
        if bucket is None:
            self._drop_emptied()
            bucket = self._buckets[number] = _Bucket()
            heapq.heappush(self._numbers, number)
        bucket.earliest = min(bucket.earliest, expires_at)
        self.earliest = min(self.earliest, expires_at)
        return bucket

    def discard(self, namespace: str, key: str, expires_at: int) -> None:
        number = expires_at >> BUCKET_SHIFT
        bucket = self._buckets.get(number)
        if bucket is not None:
            bucket.pairs.pop((namespace, key), None)
            if not bucket.pairs:
                self._emptied.add(number)

    def _drop_emptied(self) -> None:
        """Remove some empty buckets. A pair that is written all the time leaves one for each of its former times."""
        for _ in range(min(_DROPPED, len(self._emptied))):
            number = self._emptied.pop()
            if number in self._buckets and not self._buckets[number].pairs:
                del self._buckets[number]
        if len(self._numbers) > 2 * len(self._buckets) + _GONE_MAX:
            self._numbers = sorted(self._buckets)  # a sorted list is a heap

    def take_due(self, now: int, limit: int) -> list[tuple[str, str, int]]:
        """Remove at most ``limit`` expired pairs from their buckets. Return (namespace, key, expires_at) for each."""
        due = [] if self._stored is None else self._stored.take_due(now, limit)
        while (bucket := self._first()) is not None and bucket.earliest <= now and len(due) < limit:
            self._take(bucket, now, limit, due)
            if bucket.pairs:
                break
        self.earliest = self.first[0]
        return due

    def _first(self) -> _Bucket | None:
        """Return the bucket that expires first, and remove the empty ones before it."""
        while self._numbers:
            bucket = self._buckets.get(self._numbers[0])
            if bucket is not None and bucket.pairs:
                return bucket
            self._buckets.pop(heapq.heappop(self._numbers), None)
        return None

    @staticmethod
    def _take(bucket: _Bucket, now: int, limit: int, due: list[tuple[str, str, int]]) -> None:
        taken: list[tuple[str, str]] = []
        earliest = NEVER
        for (namespace, key), expires_at in bucket.pairs.items():
            if expires_at > now:
                earliest = min(earliest, expires_at)
            elif len(due) < limit:
                due.append((namespace, key, expires_at))
                taken.append((namespace, key))
            else:
                earliest = min(earliest, expires_at)
                break
        else:
            bucket.earliest = earliest
        for pair in taken:
            del bucket.pairs[pair]


def touched(
    current: Callable[[str, str], Entry | None], now: int, transactions: Sequence[base.Transaction]
) -> list[base.Delete]:
    """Return deletions for the expired pairs that these transactions read or write by their keys. ``current`` returns
    the newest entry of a key."""
    parts = [part for transaction in transactions for part in (*transaction.guards, *transaction.writes)]
    keys = {(part.namespace, part.key) for part in parts if isinstance(part, _WITH_KEY)}
    due: list[base.Delete] = []
    for namespace, key in keys:
        entry = current(namespace, key)
        if entry is not None and entry.expires_at is not None and entry.expires_at <= now:
            due.append(base.Delete(namespace, key))
    return due
