"""Read the pairs that a bulk commit replaces, as columns."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from functools import partial
from operator import attrgetter
from typing import NamedTuple

from msgspec.structs import astuple

from kvql_server.engines.entries import Entry, Meta
from kvql_server.engines.hashtable.checkpoint_columns import numbers_of
from kvql_server.engines.hashtable.lsm.file import Layer, Recent, Stamp, block_in, span
from kvql_server.engines.hashtable.lsm.levels import Levels, Slice
from kvql_server.engines.hashtable.lsm.stack import look_up
from kvql_server.engines.pair_columns import PairColumns
from kvql_server.engines.sizes import value_bytes
from kvql_server.engines.write_columns import ABSENT

PAGE_BYTES = 1 << 20
"""The size of the old pairs that are read at a time."""


class _Block(NamedTuple):
    first: str
    """The first key that is wanted from it."""
    depth: int
    """The index of its level."""
    slice: Slice
    offset: int
    length: int


def old_pairs(levels: Levels, keys: list[str]) -> Iterator[PairColumns]:
    """Yield a row for each of some ascending keys, in pages of limited size. A missing key gets an absent pair."""
    blocks = sorted(_blocks_for(levels, keys), key=attrgetter("first"))
    if 2 * len(blocks) > len(keys):  # the keys are far apart, and the hash tables may rule out most of these blocks
        yield from _looked_up(levels, keys)
        return
    start = 0
    while blocks:
        end = _page_end(blocks, keys, start)
        last = keys[end - 1]
        yield _read([block for block in blocks if block.first <= last], keys[start:end])
        if end == len(keys):
            return
        # the last block of each level may also have the next keys
        shared = {block.depth: block for block in blocks if block.first <= last}
        blocks = [*shared.values(), *[block for block in blocks if block.first > last]]
        start = end
    yield PairColumns.absent(keys)


def _blocks_for(levels: Levels, keys: list[str]) -> Iterator[_Block]:
    for depth, level in enumerate(levels):
        for first, one, offset, length in level.blocks_for(keys):
            yield _Block(first, depth, one, offset, length)


def _page_end(blocks: list[_Block], keys: list[str], start: int) -> int:
    """Return the index of the first key whose blocks don't fit into a page that begins at the index ``start``."""
    size = 0
    for block in blocks:
        if size >= PAGE_BYTES and block.first > keys[start]:
            return bisect_left(keys, block.first)
        size += block.length
    return len(keys)


def _looked_up(levels: Levels, keys: list[str]) -> Iterator[PairColumns]:
    entries: list[Entry | None] = []
    recent: Recent = {}
    start = size = 0
    for end, key in enumerate(keys, 1):
        entry = look_up(levels, key, recent)
        entries.append(entry)
        size += 0 if entry is None else value_bytes(entry.value)
        if size >= PAGE_BYTES or end == len(keys):
            yield PairColumns.of(keys[start:end], entries)
            entries = []
            start = end
            size = 0


def _read(blocks: list[_Block], keys: list[str]) -> PairColumns:
    rows = BlockReader()
    for block in sorted(blocks, key=attrgetter("depth"), reverse=True):  # newer rows come later, and so they win
        one = block.slice
        within = max(keys[0], one.first), min(keys[-1] + "\0", one.end)
        rows.read(one.layer, block.offset, block.length, within)
    return rows.columns.spread(keys)


class BlockReader:
    """Appends the rows of blocks to one set of columns."""

    def __init__(self) -> None:
        self.columns = PairColumns([], [], [], [], [], [], [], [])
        self._metas: list[Meta] = []
        """The commits of the last block. Reusing these objects makes them quick to compare."""

    def read(self, layer: Layer, offset: int, length: int, within: tuple[str, str] | None = None) -> None:
        """Append the rows of a block, or only those ``within`` a range of keys."""
        layer.decoded(offset, partial(self._append, layer.stamp, within), length)

    def _append(self, stamp: Stamp | None, within: tuple[str, str] | None, payload: memoryview) -> None:
        block = block_in(payload, stamp)
        size = len(block.keys)
        types = list(block.types) or [0] * size
        for at in block.gone:
            types[at] = ABSENT
        if block.metas != self._metas:
            self._metas = block.metas
        which = numbers_of("H", block.which)
        revisions = numbers_of("q", block.revisions)
        if not 0 < size == len(types) == len(block.values) == len(revisions) == len(which):
            raise ValueError("the columns have different lengths")
        if len(self._metas) == 1 and block.which.count(0) == len(block.which):
            metas = self._metas * size
            created = [metas[0].time] * size
        else:
            metas = list(map(self._metas.__getitem__, which))
            created = [meta.time for meta in metas]
        versions = [0] * size
        ends: list[int | None] = [None] * size
        for at, version, created_at, expires_at in block.extras:
            versions[at] = version
            created[at] = created_at
            ends[at] = expires_at
        rows = PairColumns(block.keys, types, block.values, revisions.tolist(), metas, versions, created, ends)
        if within is not None:
            rows = rows.part(*span(block.keys, *within))
        for column, more in zip(astuple(self.columns), astuple(rows), strict=True):
            column += more
