"""Estimate how many entries an index has in layers, without reading a file.

Each part of a layer lists the first entry of each block. These entries lie at equal distances, so they form a
histogram: the number of them in a range tells its size, and a frequent value occurs several times. An *outline* keeps
them in memory. It belongs to its layer, so it needs no format of its own, and whatever erases the layer erases it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from kvql_server.engines import index_figures
from kvql_server.engines.hashtable.lsm.file import Damaged, Outline
from kvql_server.engines.hashtable.lsm.levels import Levels, Slice, slices_of

_FINE_ENTRIES: Final = 250_000
_STRIDE_MAX: Final = 16
"""For each ``_FINE_ENTRIES`` of an index, its outlines leave out one more block between two marks, up to this limit."""

_Ranges = Sequence[tuple[str, str | None]]


class Outlines:
    """The outlines of all parts of one index. ``entries`` is the number of its valid entries."""

    __slots__ = ("_entries", "_invalid", "_is_read", "_levels")

    def __init__(self, levels: Levels, entries: int) -> None:
        self._levels = levels
        self._entries = entries
        self._invalid = sum([one.keys for one in slices_of(levels)]) - entries
        """The number of removed entries, and of the marks of their removal."""
        self._is_read = False

    @property
    def is_read(self) -> bool:
        self._is_read = self._is_read or all(one.part.offset in one.layer.outlines for one in slices_of(self._levels))
        return self._is_read

    def read(self, ranges: _Ranges = (("", None),)) -> None:
        """Read the outlines that are missing for some ranges. Any thread may call this."""
        stride = min(_STRIDE_MAX, 1 + self._entries // _FINE_ENTRIES)
        for one, _, _ in () if self._is_read else self._within(ranges):
            if one.part.offset not in one.layer.outlines:
                one.layer.outlines[one.part.offset] = _outline_of(one, stride)

    def _within(self, ranges: _Ranges) -> Iterator[tuple[Slice, str, str | None]]:
        for level in self._levels:
            for start, end in ranges:
                for number in level.within(start, end):
                    yield level.slices[number], start, end

    def count(self, ranges: _Ranges) -> int:
        """Estimate the number of entries in some ranges. In doubt it is too low: a search finds out soon that there are
        more, but a needless scan takes long."""
        total = 0.0
        widest = 0.0
        for one, start, end in self._within(ranges):
            outline = one.layer.outlines.get(one.part.offset)
            if start <= one.first and (end is None or one.last < end):
                total += one.keys
            elif outline is not None and outline.marks:
                low = bisect_left(outline.marks, max(start, one.first))
                high = bisect_left(outline.marks, one.end if end is None else min(end, one.end), low)
                width = one.part.keys / len(outline.marks)
                total += (high - low) * width
                widest = max(widest, width)
        # a single entry can be a mark by chance
        return max(0, round(total - widest) - self._invalid)

    def distinct(self) -> tuple[float, ...]:
        """Return the figures of ``index_figures``, or none if an outline is missing."""
        if not (self._levels and self.is_read):
            return ()
        slices = max([level.slices for level in self._levels], key=_keys)
        keys = max(1, _keys(slices))
        figures: list[float] = []
        for at in range(index_figures.FIELDS):
            own = sum([one.layer.outlines[one.part.offset].distinct[at] * one.keys / one.part.keys for one in slices])
            # the other levels repeat frequent values, and add to rare ones
            figures.append(max(1, own * (self._entries / keys) ** min(1, own / keys)))
        return tuple(figures)


def _keys(slices: Iterable[Slice]) -> int:
    return sum([one.keys for one in slices])


def _outline_of(one: Slice, stride: int) -> Outline:
    layer, part = one.layer, one.part
    with suppress(Damaged):  # a statement fails if it needs the damaged piece
        firsts, offsets = layer.listed(part)
        runs = [layer.keys(offsets[at], offsets[at + 1] - offsets[at])[0] for at in index_figures.spread(len(firsts))]
        return Outline(firsts[::stride], index_figures.distinct(part.keys, firsts, runs))
    return Outline([], (part.keys,) * index_figures.FIELDS)
