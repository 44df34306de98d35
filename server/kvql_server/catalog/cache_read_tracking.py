"""Track which pairs of a cache (a namespace with ``evict = TRUE``) have been read, to decide which ones to evict.

``executor.limits.eviction`` explains the policy. The tracking is only in the memory of one process, so a read never
causes a write. Keys are kept as hashes, because a collision merely lets a pair stay longer.

Each process that shares a folder therefore only knows about its own reads, and reads from a replica or a gateway don't
count. If the cache's limit is lowered, the next write evicts the excess.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final, TypeVar

T = TypeVar("T")

MARKS_MAX: Final = 250_000
"""The most marks of one namespace, and the most ghosts. Each takes about 130 bytes."""


class Marks:
    """The reads and the evictions of one namespace."""

    def __init__(self) -> None:
        self.hits = 0
        self.misses = 0
        self.evictions = 0
        self._most = MARKS_MAX
        self._marked: OrderedDict[int, None] = OrderedDict()
        """The keys that were read, the least recent one first."""
        self._ghosts: OrderedDict[int, None] = OrderedDict()
        """The keys that were evicted lately."""

    def __len__(self) -> int:
        return len(self._marked)

    def __contains__(self, key: str) -> bool:
        return hash(key) in self._marked

    def limit(self, pairs: int) -> None:
        """Keep no more marks than the namespace can have pairs."""
        self._most = min(pairs, MARKS_MAX)

    def note(self, key: str, found: T) -> T:
        """Count a user's read of a key. ``found`` is its entry, or None; it is returned."""
        code = hash(key)
        if found:
            self.hits += 1
        else:
            self.misses += 1
            if code not in self._ghosts:
                return found
        marked = self._marked
        marked[code] = None
        marked.move_to_end(code)
        if len(marked) > self._most:
            marked.popitem(last=False)
        return found

    def note_all(self, keys: Iterable[str], entries: Iterable[object]) -> None:
        for key, entry in zip(keys, entries, strict=True):
            self.note(key, entry)

    def keep_newest(self, count: int) -> None:
        """Remove all marks but those of the last ``count`` keys."""
        for _ in range(len(self._marked) - count):
            self._marked.popitem(last=False)

    def note_evicted(self, keys: Iterable[str], ghosts_max: int) -> None:
        for key in keys:
            self.evictions += 1
            self._ghosts[hash(key)] = None
        for _ in range(len(self._ghosts) - min(ghosts_max, MARKS_MAX)):
            self._ghosts.popitem(last=False)

    def counts(self) -> dict[str, int]:
        return {"hits": self.hits, "misses": self.misses, "evictions": self.evictions}
