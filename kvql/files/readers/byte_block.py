"""Find the cells of a large block of CSV with numpy. A cell becomes a Python object only if its column is read."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property
from typing import Any, Final, TypeAlias

import numpy as np

from kvql.files.readers.blocks import EMPTY_TEXT, Block, Row, block_of
from kvql.files.readers.dialects import NO_QUOTE, Dialect

Array: TypeAlias = Any
_LF, _CR, _SPACE, _ZERO, _ONE = b"\n\r 01"
_PADDING, _EMPTY, _APART = b"\0\1\2"
"""Bytes with a meaning of their own here. A text that contains one of them is split in another way."""
_WIDTH_MAX: Final = 64
_MASKS: Final = np.tri(_WIDTH_MAX + 1, _WIDTH_MAX, -1, np.uint8) * np.uint8(255)
"""For each length of a cell, the bytes that belong to it."""


class _Unusual(Exception):
    """The text must be split in another way."""


def split(text: str, dialect: Dialect, widths: range, read: Callable[[int, int], Row]) -> Block | None:
    """Return the rows of a text, or None if it needs the module csv. ``read`` returns the row on a range of lines,
    which are counted from 0."""
    try:
        cells = _Cells(text, dialect)
    except _Unusual:
        return None
    width, counts = widths[-1], cells.counts
    tails = cells.stops[cells.firsts + counts - 1]
    is_filled = tails - cells.before[cells.firsts] > counts
    fits = (counts >= widths[0]) & (counts <= width)
    if len(counts) == len(cells.line_ends):  # further cells may be empty, unless a quote may have joined rows
        longer = np.flatnonzero(counts > width)
        fits[longer] = tails[longer] - cells.stops[cells.firsts[longer] + width - 1] == counts[longer] - width
    odd = [read(*cells.lines(row)) for row in np.flatnonzero(is_filled & ~fits).tolist()]
    others = block_of(odd, widths)
    if len(others) or any("\n" in row.text or "\r" in row.text for row in odd):
        return None
    block = _ByteBlock(cells, np.flatnonzero(is_filled & fits), read)
    block.failed, block.lines = others.failed, len(cells.line_ends)
    return block


class _Cells:
    """The places of all cells in the bytes of a text. Cell ``n`` lies between ``before[n]`` and ``stops[n]``."""

    def __init__(self, text: str, dialect: Dialect) -> None:
        data, self.end = text.encode(), _LF if "\n" in text or "\r" not in text else _CR
        if not dialect.delimiter.isascii() or any(mark in data for mark in (_PADDING, _EMPTY, _APART)):
            raise _Unusual
        self.data = b"".join([data, bytes([self.end] * (data[-1] != self.end)), bytes([self.end] * _WIDTH_MAX)])
        self.letters = letters = np.frombuffer(self.data, np.uint8)
        self.has_spaces, self._delimiter = dialect.has_spaces, ord(dialect.delimiter)
        self.quote = dialect.quote if dialect.quote != NO_QUOTE and dialect.quote in text else ""
        own = letters[:-_WIDTH_MAX]
        is_mark = own == self._delimiter
        is_mark |= own == self.end
        if self.quote:
            is_mark |= own == ord(self.quote)
        places = np.flatnonzero(is_mark)
        found = letters.take(places)
        self.line_ends = places.take(np.flatnonzero(found == self.end))
        if self.quote:
            is_outside = self._outside(places, found == ord(self.quote))
            places, found = places[is_outside], found[is_outside]
        lasts = np.flatnonzero(found == self.end)
        self.counts = np.diff(lasts, prepend=-1)
        self.firsts = lasts - self.counts + 1
        self.before, self.stops = np.concatenate(([-1], places)), places
        if self.end == _LF and _CR in data:
            if np.count_nonzero(letters.take(self.line_ends - 1) == _CR) != np.count_nonzero(own == _CR):
                raise _Unusual
            self.stops[lasts] -= letters.take(places.take(lasts) - 1) == _CR

    def _outside(self, places: Array, is_quote: Array) -> Array:
        """Return which of the delimiters, line ends and quotes at these places separate cells."""
        indexes = np.flatnonzero(is_quote)
        quotes = places.take(indexes)
        before, after = self.letters.take(quotes - 1), self.letters.take(quotes + 1)
        opens, follows = (before == self._delimiter) | (before == self.end), before == ord(self.quote)
        if self.has_spaces:
            opens |= (before == _SPACE) & (self.letters.take(quotes - 2) == self._delimiter)
        turns = is_quote
        if not (opens | follows)[::2].all():
            real = _without_strays(opens.tolist(), follows.tolist(), self.has_spaces)
            turns, after = np.zeros_like(is_quote), after.take(real)
            turns[indexes.take(real)] = True
        closers = after[1::2]
        is_closed = (closers == self._delimiter) | (closers == _LF) | (closers == _CR) | (closers == ord(self.quote))
        if len(after) % 2 or not is_closed.all():
            raise _Unusual
        return ~(np.bitwise_xor.accumulate(turns) | is_quote)

    @cached_property
    def _first_lines(self) -> Array:
        return self.line_ends.searchsorted(np.append(self.before.take(self.firsts), self.before[-1]), "right")

    def lines(self, row: int) -> list[int]:
        """Return the first line of a row, and that of the next one."""
        lines: list[int] = self._first_lines[row : row + 2].tolist()
        return lines


def _without_strays(opens: list[bool], follows: list[bool], has_spaces: bool) -> Array:
    """Return the indexes of the quotes that enclose cells, unlike the one in ``5" disk``."""
    real: list[int] = []
    at = 0
    while at < len(opens):
        if opens[at] or (follows[at] and real and real[-1] == at - 1):
            real += range(at, min(at + 2, len(opens)))
            at += 1
        elif follows[at] or has_spaces:
            raise _Unusual
        at += 1
    return np.array(real, np.intp)


class _ByteBlock(Block):
    def __init__(self, cells: _Cells, rows: Array, read: Callable[[int, int], Row]) -> None:
        self._cells, self._rows, self._read, self._count = cells, rows, read, len(rows)
        self._firsts, self._counts = cells.firsts.take(rows), cells.counts.take(rows)
        self._fewest = self._counts.min(initial=1 << 30)

    def row(self, at: int) -> Row:
        return self._read(*self._cells.lines(self._rows[at]))

    def _some(self, rows: Sequence[int]) -> Block:
        return _ByteBlock(self._cells, self._rows.take(np.array(rows, np.intp)), self._read)

    def _bytes(self, at: int, end: int) -> Array:
        """Return the cells of a column without their quotes, each followed by ``end``. If all are short, the array has
        a row for each, which is padded to a multiple of eight bytes."""
        cells, index = self._cells, self._firsts + at
        starts: Array = cells.before.take(index, mode="clip") + 1
        stops: Array = cells.stops.take(index, mode="clip")
        if at >= self._fewest:
            starts = np.where(self._counts > at, starts, stops := np.where(self._counts > at, stops, -1))
        if cells.has_spaces:
            while (is_space := cells.letters.take(starts) == _SPACE).any():
                starts += is_space
        is_empty = None
        if cells.quote and (is_quoted := cells.letters.take(starts) == ord(cells.quote)).any():
            is_empty = is_quoted & (stops - starts == 2)
            starts, stops = starts + is_quoted, stops - (is_quoted & ~is_empty)
        lengths = stops - starts
        width = int(lengths.max(initial=0)) // 8 * 8 + 8
        if width <= _WIDTH_MAX:
            windows = np.ndarray(len(cells.data) - width + 1, f"V{width}", cells.data, strides=(1,))
            out = windows[starts].view(np.uint8).reshape(-1, width)
            out &= _MASKS[:, :width].take(lengths, axis=0)
            ends = np.arange(0, out.size, width) + lengths
        else:
            slices = map(slice, starts.tolist(), (stops + 1).tolist())
            out = np.frombuffer(bytearray().join([cells.data[one] or b"." for one in slices]), np.uint8)
            ends = (lengths + 1).cumsum() - 1
        out.reshape(-1)[ends] = end
        if is_empty is not None:
            out.reshape(-1)[ends[is_empty] - 1] = _EMPTY
        return out

    def _text(self, data: bytes) -> str:
        text, quote = data.translate(None, b"\0").decode(), self._cells.quote
        if quote and quote in text:
            text = text.replace(quote * 2, quote)
        return text.replace(chr(_EMPTY), EMPTY_TEXT) if quote else text

    def joined(self, at: int) -> str:
        return self._text(self._bytes(at, _LF).tobytes())

    def column(self, at: int) -> Sequence[str]:
        return self._text(self._bytes(at, _APART).tobytes()).split(chr(_APART))[:-1]

    def lengths(self, at: int) -> set[int]:
        cells = self._cells
        index: Array = np.compress(self._counts > at, self._firsts + at)
        lengths = cells.stops.take(index) - cells.before.take(index) - 1
        return set(np.flatnonzero(np.bincount(lengths)).tolist())

    def shapes(self, at: int) -> Mapping[str, int]:
        out = self._bytes(at, _PADDING)
        if out.ndim == 1:
            return super().shapes(at)
        letters = out.reshape(-1)
        is_digit = letters - np.uint8(_ZERO) < 10
        changes = is_digit & (letters != _ZERO)
        changes[1:] |= is_digit[1:] & is_digit[:-1]
        letters -= (letters - np.uint8(_ONE)) * changes
        words = out.view(np.uint64)
        # most columns have few shapes, and a number for each is quick to sort
        marks = words[:, 0].copy()
        for column in words.T[1:]:
            marks = marks * np.uint64(0x9E3779B97F4A7C15) ^ column
        found, counts = np.unique(marks, return_counts=True)
        if words.shape[1] > 1:
            rows, places = np.empty(len(found), np.intp), found.searchsorted(marks)
            rows[places] = np.arange(len(places))
            found = words.take(rows, axis=0)
            if not np.array_equal(found.take(places, axis=0), words):  # two shapes have the same number
                return Counter(self.column(at))
        shapes = Counter[str]()
        for shape, count in zip(found.view(f"S{out.shape[1]}").reshape(-1).tolist(), counts.tolist(), strict=True):
            shapes[self._text(shape)] += count
        return shapes
