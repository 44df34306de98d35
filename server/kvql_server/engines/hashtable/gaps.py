"""Remember ranges of keys without a pair, so that scans pass over removed keys only once.

A removed key stays in the sorted keys and in the layers until upkeep drops it. A queue would read all of them again
for each item. So a scan that meets many in a row records their range as a *gap*, and later pages begin behind it.

**No snapshot can see a pair in a gap.** Scans record only keys that no open snapshot needs, and a new pair divides its
gap. A gap does not depend on where the pairs are stored, and it is always safe to forget one.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import Final

from kvql_server.engines.entries import Entry, Tombstone

REMOVED_MIN = 16
"""So many removed keys in a row make a new gap. Fewer ones only extend a gap."""
GAPS_MAX = 4096
_FEW_KEYS: Final = 256


class Gaps:
    """The gaps of one table. The methods need the mutex of the store."""

    __slots__ = ("bounds",)

    def __init__(self) -> None:
        self.bounds: list[str] = []
        """The start and the end of each gap, in ascending order. An end is not part of its gap."""

    def narrow(self, start: str, end: str | None) -> tuple[str, str | None]:
        """Return [start, end) without the gaps at its two ends. If nothing is left, both results are equal."""
        bounds = self.bounds
        if (at := bisect_right(bounds, start)) % 2:
            start = bounds[at]
        if end is None:
            return start, None
        if (at := bisect_left(bounds, end)) % 2:
            end = bounds[at - 1]
        return start, max(start, end)

    def single_keys(self, start: str, end: str, *, reverse: bool) -> Iterator[str]:
        """Yield the first or last possible keys of a narrowed range, as long as each stands alone between gaps."""
        bounds = self.bounds
        at = bisect_left(bounds, end) if reverse else bisect_right(bounds, start)
        while 0 < at < len(bounds) and start <= (key := bounds[at - 1]) < end and bounds[at] == key + "\0":
            yield key
            at += -2 if reverse else 2

    def record(self, start: str, end: str, keys: Sequence[str], entries: Sequence[Entry | None]) -> None:
        """Find the gaps in [start, end), given all its keys in ascending order, and their newest entries."""
        removed = 0
        for key, entry in zip(keys, entries, strict=True):
            if entry is None or (type(entry) is Tombstone and entry.previous is None):
                removed += 1
                continue
            if removed:
                self._add(start, key, removed)
                removed = 0
            start = key + "\0"
        if removed:
            self._add(start, end, removed)

    def exclude(self, keys: Sequence[str]) -> None:
        """Take the keys of new pairs out of the gaps."""
        if len(keys) > _FEW_KEYS:
            self._mark(min(keys), max(keys) + "\0", is_gap=False)
            return
        for key in keys:
            if bisect_right(self.bounds, key) % 2:
                self._mark(key, key + "\0", is_gap=False)

    def _add(self, start: str, end: str, removed: int) -> None:
        if removed >= REMOVED_MIN or bisect_left(self.bounds, start) < bisect_right(self.bounds, end):
            self._mark(start, end, is_gap=True)

    def _mark(self, start: str, end: str, *, is_gap: bool) -> None:
        bounds = self.bounds
        first = bisect_left(bounds, start)
        last = bisect_right(bounds, end)
        # an odd index lies in a gap; a bound is needed only where the neighbouring range is of the other kind
        bounds[first:last] = [bound for bound, at in ((start, first), (end, last)) if bool(at % 2) != is_gap]
        if len(bounds) > 2 * GAPS_MAX:  # forget those around this change: where gaps multiply, they are small
            forgotten = max(0, first // 2 - GAPS_MAX // 8)
            del bounds[2 * forgotten : 2 * (forgotten + GAPS_MAX // 4)]
