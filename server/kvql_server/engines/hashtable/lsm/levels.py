"""Read the pairs of one namespace, or the entries of one index, from many layers.

A *slice* is a range of rows in a part. A *level* has slices whose ranges of keys do not overlap. If several levels have
a key, the highest one has its newest entry. Lists of levels begin with the highest.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Final, TypeAlias

import msgspec

from kvql_server.engines.entries import Entry
from kvql_server.engines.hashtable.lsm.file import GONE, PRESENT, Damaged, KeyColumn, Layer, Part, Run, span

_PAGE_BYTES: Final = 1 << 20
_KEPT_LISTS: Final = 64
_KEPT_BLOCKS: Final = 2
_ROWS_PER_READ: Final = 128
"""Reading this many keys from a key column costs less than reading one block."""
_first: Final = attrgetter("first")
_last: Final = attrgetter("last")


class Slice(msgspec.Struct, frozen=True, gc=False):
    """``keys`` rows of a part, from the row ``start`` on. Merges have moved or dropped its other rows."""

    layer: Layer
    part: Part
    first: str
    last: str
    start: int
    keys: int
    bytes: int
    """Its share of the file."""
    dead: int = 0
    """About how many of these bytes belong to keys that a higher level has too."""
    replaced_at: int | None = None
    """If it replaces rows that are not counted as dead yet: the time of its first commit."""

    @classmethod
    def of(cls, layer: Layer, part: Part, replaced_at: int | None = None) -> Slice:
        return cls(layer, part, part.first, part.last, 0, part.keys, layer.lengths[part.offset], 0, replaced_at)

    @property
    def end(self) -> str:
        return self.last + "\0"

    def share(self, block_bytes: int) -> int:
        """Return the bytes that so many bytes of blocks take with their hash table and columns."""
        part = self.part
        return block_bytes * self.layer.lengths[part.offset] // max(1, part.buckets_at - part.offset)


class Level:
    """Slices in the order of their keys. It never changes, and any thread may read it."""

    __slots__ = ("_blocks", "_lists", "drains", "is_index", "slices")

    def __init__(self, slices: Iterable[Slice], *, is_index: bool, drains: bool = False) -> None:
        self.slices = sorted(slices, key=_first)
        self.is_index = is_index
        self.drains = drains
        """Whether a merge has begun to move it into the level below."""
        self._lists: dict[int, tuple[list[str], list[int]]] = {}
        self._blocks: dict[tuple[int, int], tuple[list[str], list[Entry]]] = {}
        """The blocks of the last page of a scan. The next page often needs some of them."""

    def having(self, slices: Iterable[Slice]) -> Level:
        return Level(slices, is_index=self.is_index, drains=self.drains)

    def draining(self, drains: bool) -> Level:
        return Level(self.slices, is_index=self.is_index, drains=drains)

    @property
    def bytes(self) -> int:
        return sum([one.bytes for one in self.slices])

    def slice_of(self, key: str) -> Slice | None:
        """Return the slice whose range contains a key."""
        slices = self.slices
        at = bisect_left(slices, key, key=_last)
        return slices[at] if at < len(slices) and slices[at].first <= key else None

    def within(self, start: str, end: str | None) -> range:
        """Return the indexes of the slices that overlap [start, end)."""
        slices = self.slices
        high = len(slices) if end is None else bisect_left(slices, end, key=_first)
        return range(bisect_left(slices, start, key=_last), high)

    def run(self, start: str, end: str | None, reverse: bool, limit: int) -> Run:
        """Return about ``limit`` of the first keys in [start, end), or of the last ones. They include removed keys."""
        cached = self._blocks
        read: dict[tuple[int, int], tuple[list[str], list[Entry]]] = {}
        count = size = 0
        more = False
        for number, offset, length in self._places(start, end, reverse):
            if count >= limit or (size >= _PAGE_BYTES and count):
                more = True
                break
            block = read[number, offset] = cached.get((number, offset)) or self._block(number, offset, length)
            low, high = span(block[0], start, end)
            count += high - low
            size += length
        if read:
            self._blocks = read if more or len(read) <= _KEPT_BLOCKS else {}
        keys: list[str] = []
        entries: list[Entry] = []
        for block in reversed(read.values()) if reverse else read.values():
            low, high = span(block[0], start, end)
            keys += block[0][low:high]
            entries += block[1][low:high]
        return keys, entries, more and bool(keys)

    def _block(self, number: int, offset: int, length: int) -> tuple[list[str], list[Entry]]:
        one = self.slices[number]
        if self.is_index:
            keys, gone = one.layer.keys(offset, length)
            entries = [PRESENT] * len(keys)
            for at in gone:
                entries[at] = GONE
        else:
            keys, entries = one.layer.block(offset)
        if one.keys == one.part.keys:
            return keys, entries
        low, high = span(keys, one.first, one.end)
        return keys[low:high], entries[low:high]

    def _listed(self, number: int) -> tuple[list[str], list[int]]:
        listed = self._lists.get(number)
        if listed is None:
            if len(self._lists) >= _KEPT_LISTS:
                self._lists = {}
            one = self.slices[number]
            firsts, offsets = one.layer.listed(one.part)
            low, high = max(0, bisect_right(firsts, one.first) - 1), bisect_right(firsts, one.last)
            listed = self._lists[number] = firsts[low:high], offsets[low : high + 1]
        return listed

    def _places(self, start: str, end: str | None, reverse: bool) -> Iterator[tuple[int, int, int]]:
        """Yield the index of the slice, the offset and the length of each block that may have keys in [start, end)."""
        order = slice(None, None, -1 if reverse else 1)
        for number in self.within(start, end)[order]:
            firsts, offsets = self._listed(number)
            high = len(firsts) if end is None else bisect_left(firsts, end)
            for at in range(max(0, bisect_right(firsts, start) - 1), high)[order]:
                yield number, offsets[at], offsets[at + 1] - offsets[at]

    def blocks_for(self, keys: list[str]) -> Iterator[tuple[str, Slice, int, int]]:
        """Find the blocks that may have some of these sorted keys. For each, yield the first such key, its slice, its
        offset and its length."""
        for number in self.within(keys[0], keys[-1] + "\0"):
            one = self.slices[number]
            low, end = span(keys, one.first, one.end)
            while low < end:
                firsts, offsets = self._listed(number)
                at = max(0, bisect_right(firsts, keys[low]) - 1)
                yield keys[low], one, offsets[at], offsets[at + 1] - offsets[at]
                low = bisect_left(keys, firsts[at + 1], low + 1, end) if at + 1 < len(firsts) else end

    def block_at(self, number: int, share: float) -> tuple[str, str]:
        """Return the range of keys of the block that lies at a share of a slice, from 0 up to 1."""
        one = self.slices[number]
        firsts = self._listed(number)[0]
        at = int(share * len(firsts))
        return max(firsts[at], one.first), firsts[at + 1] if at + 1 < len(firsts) else one.end

    def bytes_within(self, start: str, end: str | None) -> int:
        """Estimate the bytes of the keys in [start, end)."""
        size = 0
        for number in self.within(start, end):
            one = self.slices[number]
            if start <= one.first and (end is None or one.last < end):
                size += one.bytes
            else:
                firsts, offsets = self._listed(number)
                low, high = span(firsts, start, end)
                size += one.share(offsets[high] - offsets[low])
        return size

    def holders(self, keys: list[str], *, use_columns: bool = False) -> Iterator[tuple[int, set[str], int]]:
        """Find sorted keys. For each block that has some, yield the index of its slice, these keys and their bytes.

        ``use_columns`` is faster, but doesn't prove that the blocks are intact, so don't drop older rows on its basis.
        """
        for number in self.within(keys[0], keys[-1] + "\0") if keys else ():
            one = self.slices[number]
            low, end = span(keys, one.first, one.end)
            column = _key_column(one, end - low) if use_columns else None
            while low < end:
                firsts, offsets = self._listed(number)
                at = max(0, bisect_right(firsts, keys[low]) - 1)
                high = bisect_left(keys, firsts[at + 1], low + 1, end) if at + 1 < len(firsts) else end
                length = offsets[at + 1] - offsets[at]
                if column is not None:
                    stored = column.block(firsts[at])
                elif one.layer.is_lone(one.part, firsts[at], length):
                    stored = [firsts[at]]
                else:
                    stored, _ = one.layer.keys(offsets[at], length)
                if found := set(keys[low:high]).intersection(stored):
                    yield number, found, one.share(length * len(found) // len(stored))
                low = high


Levels: TypeAlias = Sequence[Level]


def _key_column(one: Slice, lookups: int) -> KeyColumn | None:
    """Return the key column of a slice's part, unless it is missing, damaged, or too long for so few look-ups."""
    if not one.part.columns or lookups * _ROWS_PER_READ < one.part.keys:
        return None
    try:
        return KeyColumn(one.layer, one.part)
    except Damaged:
        return None


def stacked(levels: Levels, slices: Sequence[Slice], *, is_index: bool) -> list[Level]:
    """Add newer slices. Each sinks until it lies on one that it overlaps, so ascending keys need only one level."""
    result = [Level((), is_index=is_index), *levels]
    added: dict[int, list[Slice]] = {}
    for one in slices:
        at = next((at for at, level in enumerate(levels) if level.within(one.first, one.end)), len(levels))
        added.setdefault(at, []).append(one)
    for at, some in added.items():
        result[at] = result[at].having(result[at].slices + some)
    return [level for level in result if level.slices]


def slices_of(levels: Levels) -> list[Slice]:
    return [one for level in levels for one in level.slices]


def spread_blocks(levels: Levels, count: int) -> list[tuple[str, str]]:
    """Return the ranges of keys of up to ``count`` blocks, evenly spread over all stored keys."""
    step = sum([one.keys for one in slices_of(levels)]) / count
    ranges = set()
    position = step / 2
    for level in levels:
        for number, one in enumerate(level.slices):
            while position < one.keys:
                ranges.add(level.block_at(number, position / one.keys))
                position += step
            position -= one.keys
    return sorted(ranges)
