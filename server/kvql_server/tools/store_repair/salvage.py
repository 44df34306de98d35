"""Work out which pairs of a namespace survive when its damaged blocks are discarded. This changes no files.

Simply skipping a block would expose the older values that it overwrote or deleted. Dropping its whole key range would
lose too much, because one block of a small layer can span the whole namespace. But the hash table of its part records
which hashes the block held. So an older pair is kept if its hash is absent, and gets a tombstone otherwise::

    damaged block    b=?        d=?       its hash table has crc(b) and crc(d)
    older layer      b=1  c=1   d=1  e=1
    result                c=1        e=1
"""

from __future__ import annotations

import heapq
import struct
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import groupby, islice
from operator import itemgetter
from typing import TypeAlias
from zlib import crc32

from kvql_server.engines.entries import Entry
from kvql_server.engines.hashtable.lsm.file import GONE, NO_PAIRS, PIECE, Damaged, KeyColumn, Layer, Part, span
from kvql_server.engines.hashtable.lsm.levels import Level, Slice
from kvql_server.engines.hashtable.lsm.stack import PAGE_MAX, Stack

PartId: TypeAlias = tuple[str, int]
"""The name of a layer, and the offset of a part in it."""


@dataclass
class Gap:
    """Adjacent damaged blocks, whose keys were in [start, end)."""

    part: DamagedPart
    start: str
    end: str
    keys: set[str] = field(default_factory=set)
    """The keys that it is known or suspected to have held, except for those with a newer entry."""

    def may_hold(self, key: str) -> bool:
        return self.start <= key < self.end and self.part.may_have_lost(key)


class DamagedPart:
    """What is left of a part. Its hash table, its block list and its columns may be damaged too."""

    def __init__(self, layer: Layer, part: Part) -> None:
        self.layer = layer
        self._part = part
        self.is_unknown = not part.keys
        """Whether this is the part of a stand-in, whose first and last key are only bounds."""
        self._bad_buckets: set[int] = set()
        self._keys = self._read_column_keys()
        self._first_keys = {part.offset: part.first}
        with suppress(Damaged):
            firsts, offsets = layer.listed(part)
            self._first_keys.update(zip(offsets, firsts, strict=False))
        self.readable: list[int] = []
        """The offsets of the intact blocks."""
        self.ranges: list[tuple[str, str]] = []
        """The key ranges of the other blocks."""
        slots = list(self._read_slots())
        self._find_blocks({*self._first_keys, *(offset for offset, _ in slots), part.buckets_at})
        intact = set(self.readable)
        self._lost_hashes = {hashed for offset, hashed in slots if offset not in intact}

    def _read_column_keys(self) -> set[str] | None:
        """Return all keys of the part, if its columns have a copy of them."""
        if self._part.columns:
            with suppress(Damaged):
                return set(KeyColumn(self.layer, self._part).keys)
        return None

    def _read_slots(self) -> Iterator[tuple[int, int]]:
        """Yield the block offset and the hash of each key in the intact buckets."""
        part = self._part
        for number in range(part.buckets):
            try:
                bucket = self.layer.piece(part.buckets_at + number * part.bucket_bytes, part.bucket_bytes)
            except Damaged:
                self._bad_buckets.add(number)
                continue
            for distance, hashed in struct.iter_unpack("<II", bucket):
                if part.offset + distance < part.buckets_at:  # an unused slot points beyond the blocks
                    yield part.offset + distance, hashed

    def _find_blocks(self, known_offsets: set[int]) -> None:
        part = self._part
        offset = part.offset
        next_key = part.first
        gap_start = None
        while offset < part.buckets_at:
            try:
                keys, _ = self.layer.block(offset)
            except Damaged:
                if gap_start is None:
                    gap_start = self._first_keys.get(offset, next_key)
                # the length in a damaged block can't be trusted
                offset = min(known for known in known_offsets if known > offset)
                continue
            if gap_start is not None:
                self.ranges.append((gap_start, keys[0]))
                gap_start = None
            self.readable.append(offset)
            next_key = keys[-1] + "\0"
            offset += PIECE.size + len(self.layer.piece(offset))
        if gap_start is not None:
            self.ranges.append((gap_start, part.last + "\0"))

    def may_have_lost(self, key: str) -> bool:
        """Return False only if a key in one of ``ranges`` provably wasn't in this part."""
        if self._keys is not None:
            return key in self._keys
        hashed = crc32(key.encode())
        return hashed in self._lost_hashes or hashed * self._part.buckets >> 32 in self._bad_buckets

    def gaps_in(self, one: Slice) -> Iterator[Gap]:
        """Yield the gaps within a slice. The part's other rows no longer count."""
        known = [] if self.is_unknown else sorted(self._keys or {*self._first_keys.values(), self._part.last})
        for low, high in self.ranges:
            start = max(low, one.first)
            end = min(high, one.end)
            if start < end:
                yield Gap(self, start, end, set(known[slice(*span(known, start, end))]))


class Salvage:
    """The surviving pairs of one storage. Creating it scans the storage once."""

    def __init__(self, stack: Stack, storage: str, damaged: Collection[PartId]) -> None:
        levels = stack.parts(storage)
        self.parts: dict[PartId, DamagedPart] = {}
        self._gaps: list[tuple[int, Gap]] = []
        """Each gap with the depth of its level. The newest level has depth 0."""
        for depth, level in enumerate(levels):
            for one in level.slices:
                if part_id(one) in damaged:
                    part = self.parts.setdefault(part_id(one), DamagedPart(one.layer, one.part))
                    self._gaps += [(depth, gap) for gap in part.gaps_in(one)]
        self._gaps.sort(key=lambda item: item[1].start)
        self.gaps = [gap for _, gap in self._gaps]
        self.totals = NO_PAIRS
        survivors = self._survivors([self._rows(level, depth) for depth, level in enumerate(levels)])
        while page := dict(islice(survivors, PAGE_MAX // 16)):
            values = [entry.value for entry in page.values()]
            self.totals = self.totals.plus(list(page), values, [entry.expires_at for entry in page.values()])
        self.is_uncounted = any(part.is_unknown for part in self.parts.values())
        """Whether nothing shows which pairs are lost, or how many. ``lost`` is then at least 1."""
        self.lost = max(stack.totals(storage).pairs - self.totals.pairs, self.is_uncounted) if self.parts else 0
        """The number of saved pairs that are lost. The log may have newer values for some of them."""

    def _rows(self, level: Level, depth: int) -> Iterator[tuple[str, int, Entry]]:
        for one in level.slices:
            for key, entry in self._readable(one):
                yield key, depth, entry

    def _readable(self, one: Slice) -> Iterator[tuple[str, Entry]]:
        part = self.parts.get(part_id(one))
        blocks: Iterator[tuple[list[str], list[Entry]]]
        if part is None:
            blocks = ((keys, entries) for _, keys, entries in one.layer.blocks(one.part))
        else:
            blocks = map(one.layer.block, part.readable)
        for keys, entries in blocks:
            rows = slice(*span(keys, one.first, one.end))
            yield from zip(keys[rows], entries[rows], strict=True)

    def _survivors(self, levels: list[Iterator[tuple[str, int, Entry]]]) -> Iterator[tuple[str, Entry]]:
        """Yield the pairs that are certainly current, and record the doubtful keys in their gaps."""
        ahead = self._gaps[::-1]
        nearest: dict[int, Gap] = {}  # the gaps of one level don't overlap
        for key, versions in groupby(heapq.merge(*levels), itemgetter(0)):
            _, depth, entry = next(versions)
            while ahead and ahead[-1][1].start <= key:
                gap_depth, gap = ahead.pop()
                nearest[gap_depth] = gap
            for gap_depth, gap in nearest.items():
                if gap_depth >= depth:
                    gap.keys.discard(key)
                elif gap.may_hold(key):
                    gap.keys.add(key)
                    entry = GONE
            if entry is not GONE:
                yield key, entry

    def replacement(self, one: Slice) -> tuple[list[str], list[Entry]]:
        """Return the rows that replace a slice: its readable ones, and tombstones for the keys of its gaps."""
        rows = dict(self._readable(one))
        for gap in self.gaps:
            if gap.part is self.parts.get(part_id(one)):
                rows.update({key: GONE for key in gap.keys if one.first <= key < one.end})
        keys = sorted(rows)
        return keys, [rows[key] for key in keys]

    def may_have_lost(self, key: str) -> bool:
        return any(gap.may_hold(key) for gap in self.gaps)


def part_id(one: Slice) -> PartId:
    return one.layer.name, one.part.offset
