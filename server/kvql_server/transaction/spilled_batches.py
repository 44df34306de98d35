"""Keep sorted batches of keys and values in the temporary file of a large transaction.

A batch never changes. Only eight bytes of each key's hash stay in memory, so a look-up reads one block, and none
for a missing key. The file is never synced, and each call reads or writes little, so the statement's own thread does
it.
"""

from __future__ import annotations

import heapq
import pickle
from array import array
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import count, islice, repeat
from operator import attrgetter
from struct import Struct
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from kvql_server.system.temporary import TemporaryFile

BLOCK_KEYS = 128
_BLOCK_BYTES: Final = 32 << 10
_CACHED_BLOCKS: Final = 256
_BUCKET_MASK: Final = (1 << 14) - 1
_SLOT: Final = Struct("<q")
_NUMBER_BYTES: Final = 3
_HASH_MASK: Final = -1 << 8 * _NUMBER_BYTES
"""A slot begins with the number of a batch. Its other bytes are those of a hash."""

Page: TypeAlias = tuple[list[str], list[Any]]
"""Sorted keys, and their values."""

_last: Final = attrgetter("last")


class Batch(NamedTuple):
    number: int
    firsts: list[str]
    """The first key of each block."""
    offsets: list[int]
    """The offset of each block, and the end of the last one."""
    last: str


class Batches:
    """The batches of one collection. Subclasses can store their values in a faster form."""

    def __init__(self, file: TemporaryFile, group: Callable[[str], str] | None = None) -> None:
        """``group`` returns the beginning of a key by which :meth:`holding` finds it. The default is the whole key."""
        self.file = file
        self._group = group
        self._numbers = count(1)
        self._block_keys = BLOCK_KEYS
        self.highest = ""
        self._buckets: defaultdict[int, bytearray] = defaultdict(bytearray)
        self._unfiled: list[tuple[Batch, array[int]]] = []
        """Hashes that go into the buckets when a look-up needs them. Most statements never make one."""
        self._filed_between = "", ""
        """None of their keys lies between these two."""
        self._cache: dict[int, tuple[int, dict[str, Any]]] = {}
        """The last block that was read of some batches. So ascending look-ups read each block once."""

    def decode(self, block: bytes) -> Page:
        page: Page = pickle.loads(block)  # noqa: S301 - only this process has the file
        return page

    def add(self, keys: list[str], values: Any) -> Batch:
        """Write sorted keys with their values. Raise 53100 or 53400 if the file cannot grow."""
        firsts, blocks = zip(*self.encode(keys, values), strict=True)
        offsets = [self.file.reserve(sum(map(len, blocks)))]
        self.file.write(offsets[0], b"".join(blocks))
        for block in blocks:
            offsets.append(offsets[-1] + len(block))
        batch = Batch(next(self._numbers), list(firsts), offsets, keys[-1])
        if self._group is not None:
            counts = Counter(map(self._group, keys))
            repeated = [group for group, times in counts.items() if times > 1]
            self._file_hashes(batch.number, map(hash, [*counts, *repeated]))
        else:
            self._filed_between = "", ""
            self._unfiled.append((batch, array("q", list(map(hash, keys)))))
        self.highest = max(self.highest, keys[-1])
        return batch

    def encode(self, keys: list[str], values: Any) -> Iterator[tuple[str, bytes]]:
        """Yield the first key and the content of each block."""
        at = 0
        while some := keys[at : at + self._block_keys]:
            block = pickle.dumps((some, values[at : at + len(some)]), pickle.HIGHEST_PROTOCOL)
            self._block_keys = max(1, min(BLOCK_KEYS, len(some) * _BLOCK_BYTES // len(block)))
            if len(block) <= 2 * _BLOCK_BYTES or len(some) == 1:
                yield some[0], block
                at += len(some)

    def _file_hashes(self, number: int, hashes: Iterable[int]) -> None:
        buckets = self._buckets
        for hashed in hashes:
            buckets[hashed & _BUCKET_MASK] += _SLOT.pack(hashed & _HASH_MASK | number)

    def _file_between(self, low: str, high: str) -> None:
        """File the hashes of the batches that may have keys in this range."""
        if not self._unfiled or self._filed_between[0] < low <= high < self._filed_between[1]:
            return
        rest = []
        for batch, hashes in self._unfiled:
            if batch.firsts[0] <= high and low <= batch.last:
                self._file_hashes(batch.number, hashes)
            else:
                rest.append((batch, hashes))
        self._unfiled = rest
        before = max([batch.last for batch, _ in rest if batch.last < low], default="")
        after = min([batch.firsts[0] for batch, _ in rest if batch.firsts[0] > high], default=self.highest + "\0")
        self._filed_between = before, after

    def suspects(self, keys: Collection[str]) -> list[str]:
        """Return those of some keys that a batch may have."""
        if not keys or min(keys) > self.highest:
            return []
        self._file_between(min(keys), max(keys))
        bucket, pack = self._buckets.get, _SLOT.pack
        pairs = zip(keys, map(hash, keys), strict=True)
        return [
            key for key, hashed in pairs if bucket(hashed & _BUCKET_MASK, b"").find(pack(hashed)[_NUMBER_BYTES:]) >= 0
        ]

    def holding(self, key: str) -> list[int]:
        """Return the numbers of the batches that have a key or group, the newest first. Rarely, one lacks it. A batch
        with several keys of the group is named twice."""
        self._file_between(key, key)
        hashed = hash(key)
        bucket = self._buckets.get(hashed & _BUCKET_MASK, b"")
        wanted = _SLOT.pack(hashed)[_NUMBER_BYTES:]
        numbers = []
        at = 0
        while (at := bucket.find(wanted, at + 1)) >= 0:
            if at % _SLOT.size == _NUMBER_BYTES:
                numbers.append(int.from_bytes(bucket[at - _NUMBER_BYTES : at], "little"))
        numbers.sort(reverse=True)
        return numbers

    def block_for(self, batch: Batch, key: str) -> dict[str, Any]:
        """Return the only block of a batch that may have this key."""
        at = max(0, bisect_right(batch.firsts, key) - 1)
        cached_at, block = self._cache.pop(batch.number, (-1, {}))
        if cached_at != at:
            block = dict(zip(*self._read(batch, at), strict=True))
        if len(self._cache) >= _CACHED_BLOCKS:
            self._cache.popitem()
        self._cache[batch.number] = at, block
        return block

    def _read(self, batch: Batch, at: int) -> Page:
        return self.decode(self.read_block(batch, at))

    def read_block(self, batch: Batch, at: int) -> bytes:
        """Return the content of a block. Any thread may call this."""
        start, end = batch.offsets[at : at + 2]
        return self.file.read(start, end - start)

    def pages(
        self, run: Sequence[Batch], start: str = "", end: str | None = None, reverse: bool = False
    ) -> Iterator[Page]:
        """Yield the keys in [start, end) of batches that ascend. Any thread may call this."""
        order = slice(None, None, -1 if reverse else 1)
        for batch in run[bisect_left(run, start, key=_last) :][order]:
            first = max(0, bisect_right(batch.firsts, start) - 1)
            last = len(batch.firsts) if end is None else bisect_left(batch.firsts, end)
            for at in range(first, last)[order]:
                keys, values = self._read(batch, at)
                within = slice(bisect_left(keys, start), None if end is None else bisect_left(keys, end))
                if keys := keys[within][order]:
                    yield keys, values[within][order]


def runs_of(batches: Iterable[Batch]) -> list[list[Batch]]:
    """Join successive batches whose keys ascend, so that they need no merge."""
    runs: list[list[Batch]] = []
    for batch in batches:
        if not runs or batch.firsts[0] <= runs[-1][-1].last:
            runs.append([])
        runs[-1].append(batch)
    return runs


def merged(sources: Sequence[Iterator[Page]], page_keys: int, reverse: bool) -> Iterator[Page]:
    """Merge sorted pages. If several sources have a key, the last one wins."""

    def items(number: int) -> Iterator[tuple[str, int, Any]]:
        for keys, values in sources[number]:
            yield from zip(keys, repeat(number if reverse else -number), values)

    def newest() -> Iterator[tuple[str, int, Any]]:
        last = None
        for item in heapq.merge(*map(items, range(len(sources))), reverse=reverse):
            if item[0] != last:
                last = item[0]
                yield item

    rest = newest()
    while page := list(islice(rest, page_keys)):
        yield [item[0] for item in page], [item[2] for item in page]
