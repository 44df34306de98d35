"""Assign row numbers to the pairs of a table that isn't loaded into memory. The pairs stay in their layers.

Each row has a *place*: a segment and a row in it, or an index in the lists of the pairs that are in memory.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice, pairwise
from typing import TYPE_CHECKING, Any, Final

import numpy as np

from kvql_server.engines.column_cache.frame import STEP, Frame, Rows, as_array, numbers_of
from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.engines.column_cache.segments import Cache, Keyed, Segment, key_array
from kvql_server.engines.entries import Tombstone

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.table import Table

_SHIFT: Final = 15
"""A place has the number of its segment above so many bits. No part has as many keys as these bits can count."""
_NUMBERS: Final = 4 * STEP
_DIRECT_BYTES: Final = 24
_UNREAD: Final = object()
"""Stands for the entry of a row in a layer. It differs from all entries."""


def _firsts(keys: Array) -> Array:
    """Return the index of the first occurrence of each key, in the order of the keys. They consist of sorted runs."""
    letters = keys.view(np.uint8).reshape(len(keys), -1)
    if letters.shape[1] <= _DIRECT_BYTES:  # integers are sorted five times as fast, and often few bytes differ
        words = np.zeros((len(keys), _DIRECT_BYTES), np.uint8)
        words[:, : letters.shape[1]] = letters
        columns = words.view(np.uint64).T
        differing = np.array([np.bitwise_or.reduce(column ^ column[0]) for column in columns]).view(np.uint8)
        first, last = np.flatnonzero(differing)[[0, -1]] if differing.any() else (0, 0)
        if last - first < 8:
            start = max(0, last - 7)
            keys = np.ndarray(len(keys), ">u8", words, start, (_DIRECT_BYTES,)).astype(np.uint64)
    order = keys.argsort(kind="stable")
    keys = keys[order]
    return order[np.concatenate(([True], keys[1:] != keys[:-1]))]


class _Level:
    """The changes in memory or one layer, while their rows are laid over each other. It is read from left to right."""

    def __init__(self, segments: Iterator[tuple[int, Keyed]]) -> None:
        """``segments`` yields the place of the first row of each, and its rows."""
        self._segments = segments
        self._next()

    def _next(self) -> None:
        self.segment: Any
        self._place, self.segment = next(self._segments, (0, None))
        self._at = 0 if self.segment is None else self.segment.rows.start

    def take(self, last: str) -> tuple[Array, Keyed, slice] | None:
        """Return the next rows up to a key: their places, which are -1 for removed keys, and where they are."""
        segment, low = self.segment, self._at
        if segment.first > last:
            return None
        place, high = self._place, segment.rows.stop
        if segment.last <= last:
            self._next()
        else:
            high = self._at = int(segment.keys().searchsorted(last.encode(errors="surrogatepass"), "right"))
        places, gone = np.arange(place + low, place + high), segment.gone()
        if gone is not None:
            places[gone[low:high]] = -1
        return (places, segment, slice(low, high)) if low < high else None


class _Page:
    """Some changed pairs in memory."""

    def __init__(self, keys: list[str], entries: list[Any]) -> None:
        self.first, self.last, self.size = keys[0], keys[-1], len(keys)
        self.rows = range(len(keys))
        self._keys, self._gone = key_array(keys), np.array([type(entry) is Tombstone for entry in entries])

    def keys(self) -> Array:
        return self._keys

    def gone(self) -> Array:
        return self._gone


class _ByRow:
    """The keys or the entries of a frame, for code that reads a few of them."""

    def __init__(self, frame: StoredFrame, listed: list[Any], *, has_keys: bool) -> None:
        self._places, self._segments, self._listed_at = frame.places, frame.segments, frame.listed_at
        self._listed, self._has_keys = listed, has_keys
        self._last: tuple[int, Any] = -1, None
        """The number and the keys of the segment that was read last. A search soon stays in one."""

    def __len__(self) -> int:
        return self._places.size

    def __getitem__(self, row: int) -> Any:
        place = self._places.array.item(row)
        if place >= self._listed_at:
            return self._listed[place - self._listed_at]
        if not self._has_keys:
            return _UNREAD
        number, keys = self._last
        if number != place >> _SHIFT:
            self._last = _, keys = place >> _SHIFT, self._segments[place >> _SHIFT].keys()
        return keys.item(place & (1 << _SHIFT) - 1).decode()

    def __setitem__(self, row: int, entry: None) -> None:
        if (place := self._places.array.item(row)) >= self._listed_at:
            self._listed[place - self._listed_at] = entry

    def append(self, one: Any) -> None:
        if self._has_keys:
            self._places.add(self._listed_at + len(self._listed), 1)
        self._listed.append(one)


class StoredFrame(Frame):
    """The rows of a table whose pairs are in layers, with the changes since these."""

    table: Table

    @property
    def changes(self) -> int:
        return 1 + super().changes // 8  # to find a key takes several times as long as in memory

    def __init__(self, table: Table, layers: Sequence[Sequence[Segment]], cache: Cache) -> None:
        """``layers`` has the segments of each layer, the newest layer first."""
        assert table.in_layers is not None
        super().__init__(table)
        self.in_layers, self.cache = table.in_layers, cache
        self.segments = [segment for some in layers for segment in some]
        self.listed_at = len(self.segments) << _SHIFT
        """The place of the first pair in memory."""
        self.places = Growing(np.int32 if self.listed_at < 2**30 else np.int64, table.live + STEP)
        self.places.add([self.listed_at])
        self.listed_keys, self.listed_entries = self.keys, self.entries
        self.keys = _ByRow(self, self.listed_keys, has_keys=True)
        self.entries = _ByRow(self, self.listed_entries, has_keys=False)
        self.scans = 0
        """The number of scans that have used the frame."""
        numbered = enumerate(self.segments)
        self._layers = [
            _Level(iter([(at << _SHIFT, one) for at, one in islice(numbered, len(some))])) for some in layers
        ]
        self._changes: _Level | None = None
        self._split: tuple[Any, Any] = None, None

    def _pages(self) -> Iterator[tuple[int, _Page]]:
        start = ""
        while keys := self.table.order.page(start, None, STEP):
            entries, place = list(map(self.table.entries.__getitem__, keys)), self.listed_at + len(self.listed_keys)
            self.listed_keys += keys
            self.listed_entries += [None if type(entry) is Tombstone else entry for entry in entries]
            start = keys[-1] + "\0"
            yield place, _Page(keys, entries)

    def fetch(self, name: str) -> None:
        if name:
            start = self.numbers[name].size
            for segment, _ in self.split(range(start, min(start + _NUMBERS, len(self.keys))))[0]:
                if segment is not None:
                    segment.numbers(name)
        for keyed in [] if name else [level.segment for level in self._layers]:
            if keyed is not None:
                keyed.keys()
                keyed.gone()

    def _fill(self) -> bool:
        """Make rows for the keys up to the nearest end of a segment. One stable sort finds the newest row of each."""
        self._changes = self._changes or _Level(self._pages())
        levels = [level for level in (self._changes, *self._layers) if level.segment is not None]
        if not levels:
            return False
        last = min([level.segment.last for level in levels])
        try:
            taken = [found for level in levels if (found := level.take(last)) is not None]
            places = np.concatenate([one[0] for one in taken])
            if len(taken) > 1:
                places = places[_firsts(np.concatenate([segment.keys()[within] for _, segment, within in taken]))]
        except BaseException:  # some levels have gone on
            self.table.frame = None if self.table.frame is self else self.table.frame
            raise
        self.places.add(places[places >= 0])
        return True

    def split(self, rows: Rows) -> tuple[list[tuple[Segment | None, Array]], Array | None]:
        """Return the rows that each segment has of some rows; None has those in memory. If this changes their order,
        also return for each its new position."""
        if (known := self._split)[0] is rows or (
            isinstance(rows, range) and type(known[0]) is range and known[0] == rows
        ):
            return known[1]  # type: ignore[no-any-return]  # the result of the last call
        places, back = self.places.array[as_array(rows)], None
        if len(places) and places[0] >= self.listed_at and places.min() >= self.listed_at:
            return [(None, np.subtract(places, self.listed_at, dtype=np.intp))], None
        numbers = np.minimum(places >> _SHIFT, len(self.segments)).astype(np.min_scalar_type(len(self.segments) + 1))
        if (numbers[1:] < numbers[:-1]).any():
            order = numbers.argsort(kind="stable")
            places, numbers, back = places[order], numbers[order], np.empty(len(order), np.intp)
            back[order] = np.arange(len(order))
        cuts = [0, *(np.flatnonzero(numbers[1:] != numbers[:-1]) + 1).tolist(), len(places)] if len(places) else [0]
        parts: list[tuple[Segment | None, Array]] = []
        for low, high in pairwise(cuts):
            number = int(numbers[low])
            segment = self.segments[number] if number < len(self.segments) else None
            parts.append((segment, (places[low:high] - (number << _SHIFT)).astype(np.intp)))
        self._split = rows, (parts, back)
        return parts, back

    def read_numbers(self, name: str, start: int, none: int) -> Sequence[int] | Array:
        parts, back = self.split(range(start, min(start + _NUMBERS, len(self.keys))))
        found = np.concatenate(
            [
                segment.numbers(name)[rows]
                if segment
                else numbers_of(name, list(map(self.listed_entries.__getitem__, rows.tolist())), none)
                for segment, rows in parts
            ]
        )
        return found if back is None else found[back]

    def free(self) -> Iterator[None]:
        while self.cache.drop_one():
            yield
        self.keys, self.entries, self.segments, self._layers = self.listed_keys, self.listed_entries, [], []
        yield from super().free()

    @property
    def _rows_bytes(self) -> int:
        return self.places.nbytes + 16 * len(self.listed_keys) + self.cache.nbytes
