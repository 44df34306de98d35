"""Find the cells of a large block of CSV with numpy. A cell becomes a Python object only if its column is read."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import pairwise
from typing import Any, Final, TypeAlias

import numpy as np

from kvql.files.readers.blocks import EMPTY_TEXT, Block, Row, block_of
from kvql.files.readers.dialects import NO_QUOTE, Dialect

Array: TypeAlias = Any
_LF, _CR, _SPACE, _ZERO, _ONE = b"\n\r 01"
_PADDING, _EMPTY, _APART = b"\0\1\2"
"""Bytes with a meaning of their own here. A text that contains one of them is split in another way."""
_BYTES_MAX: Final = 1 << 30
"""Places are stored as 32-bit integers."""
_ROW_BYTES: Final = 32
_FAILED_BYTES: Final = 64
_SAMPLE_ROWS: Final = 256
_HASH_BITS: Final = 16
_MULTIPLIER: Final = np.uint64(0x9E3779B97F4A7C15)
_WIDTH_MAX: Final = 64
_MASKS: Final = np.tri(_WIDTH_MAX + 1, _WIDTH_MAX, -1, np.uint8) * np.uint8(255)
"""For each length of a cell, the bytes that belong to it."""
ReadRow: TypeAlias = Callable[[range, str], Row]
"""Gets the lines of a row, which are counted from 0, and the text from which its cells were split."""


class _Unusual(Exception):
    """The text must be split in another way."""


def split(text: str, dialect: Dialect, widths: range, read: ReadRow) -> ByteBlock | None:
    """Return the rows of a text, or None if it needs the module csv."""
    try:
        cells = _Cells(text, dialect)
    except _Unusual:
        return None
    width, counts = widths[-1], cells.counts
    tails = cells.stops.take(cells.firsts + counts - 1)
    is_filled = tails - cells.before.take(cells.firsts) > counts
    fits = (counts >= widths[0]) & (counts <= width)
    if len(counts) == cells.line_count:  # further cells may be empty, unless a quote may have joined rows
        longer = np.flatnonzero(counts > width)
        fits[longer] = tails[longer] - cells.stops[cells.firsts[longer] + width - 1] == counts[longer] - width
    odd = [read(*cells.source_of(row)) for row in np.flatnonzero(is_filled & ~fits).tolist()]
    others = block_of(odd, widths)
    if len(others) or any("\n" in row.text or "\r" in row.text for row in odd):
        return None
    block = ByteBlock(cells, np.flatnonzero(is_filled & fits), read)
    block.failed, block.lines = others.failed, cells.line_count
    return block


class _Cells:
    """The places of all cells in the bytes of a text. Cell ``n`` lies between ``before[n]`` and ``stops[n]``."""

    def __init__(self, text: str, dialect: Dialect) -> None:
        data, self.end = text.encode(), _LF if "\n" in text or "\r" not in text else _CR
        if not dialect.delimiter.isascii() or any(mark in data for mark in (_PADDING, _EMPTY, _APART)):
            raise _Unusual
        if len(data) >= _BYTES_MAX:
            raise _Unusual
        self.size = len(data)
        self.data = data + bytes([self.end] * (_WIDTH_MAX + (data[-1] != self.end)))
        self.letters = letters = np.frombuffer(self.data, np.uint8)
        self.has_spaces, self._delimiter = dialect.has_spaces, ord(dialect.delimiter)
        self.quote = dialect.quote if dialect.quote != NO_QUOTE and dialect.quote in text else ""
        self.may_have_empty_texts = False
        own = letters[:-_WIDTH_MAX]
        is_end = own == self.end
        self.line_count = int(np.count_nonzero(is_end))
        is_mark = own == self._delimiter
        is_mark |= is_end
        if self.quote:
            is_mark &= _outside_of(self._enclosing_quotes(own == ord(self.quote)))
        places = np.flatnonzero(is_mark)
        lasts = np.flatnonzero(is_end.take(places)).astype(np.int32)
        self.counts = np.diff(lasts, prepend=np.int32(-1))
        self.firsts = lasts - self.counts + 1
        self.before = np.concatenate(([-1], places), dtype=np.int32)
        self.stops = self.before[1:]
        if self.end == _LF and _CR in data:
            is_cr = own == _CR
            if np.count_nonzero(is_cr[:-1] & is_end[1:]) != np.count_nonzero(is_cr):
                raise _Unusual
            self.stops = self.stops.copy()
            self.stops[lasts] -= letters.take(places.take(lasts) - 1) == _CR

    def _enclosing_quotes(self, is_quote: Array) -> Array:
        """Return which bytes are quotes that begin or end a quoted part of a cell."""
        quotes = np.flatnonzero(is_quote)
        before, after = self.letters.take(quotes - 1), self.letters.take(quotes + 1)
        opens, follows = (before == self._delimiter) | (before == self.end), before == ord(self.quote)
        if self.has_spaces:
            opens |= (before == _SPACE) & (self.letters.take(quotes - 2) == self._delimiter)
        self.may_have_empty_texts = bool(follows.any()) and (self.has_spaces or bool((opens[:-1] & follows[1:]).any()))
        if not (opens | follows)[::2].all():
            real = _without_strays(opens.tolist(), follows.tolist(), self.has_spaces)
            is_quote = np.zeros_like(is_quote)
            after = after[real]
            is_quote[quotes.take(real)] = True
        closers = after[1::2]
        is_closed = (closers == self._delimiter) | (closers == _LF) | (closers == _CR) | (closers == ord(self.quote))
        if len(after) % 2 or not is_closed.all():
            raise _Unusual
        return is_quote

    @cached_property
    def row_starts(self) -> Array:
        """The place of the first byte of each row, and the place after the last row."""
        return np.append(self.before.take(self.firsts), self.before[-1]) + 1

    @cached_property
    def _first_lines(self) -> Array:
        return np.flatnonzero(self.letters == self.end).searchsorted(self.row_starts)

    def line_of(self, row: int) -> int:
        """Return the first line of a row, counted from 0."""
        return row if len(self.counts) == self.line_count else int(self._first_lines[row])

    def source_of(self, row: int) -> tuple[range, str]:
        """Return the lines and the text of a row."""
        start, stop = self.row_starts[row : row + 2].tolist()
        return range(self.line_of(row), self.line_of(row + 1)), self.data[start:stop].decode()

    def rows_before(self, offsets: Sequence[int]) -> list[int]:
        """Return how many rows are complete at each of these offsets, which count characters."""
        places = np.array(offsets, np.intp)
        if not self.data.isascii():
            # In UTF-8, every byte of a character but the first is in the range 0x80 to 0xBF.
            further = np.flatnonzero(self.letters.view(np.int8) < -64)
            places += (further - np.arange(len(further))).searchsorted(places, "right")
        # A CR at the very end could be the first half of CRLF.
        counts: list[int] = self.row_starts[1:].searchsorted(places - (self.end == _CR), "right").tolist()
        return counts


def _outside_of(is_quote: Array) -> Array:
    """Return which bytes have an even number of quotes up to them.

    This is a running XOR. It is computed on bits, 64 at a time, which is several times faster than on bytes.
    """
    bits = np.packbits(is_quote, bitorder="little")
    words = np.concatenate((bits, np.zeros(-len(bits) % 8, np.uint8))).view("<u8")
    for shift in (1, 2, 4, 8, 16, 32):
        words ^= words << shift
    # The highest bit of a word is now its parity. An odd number of quotes before a word inverts all its bits.
    words[1:] ^= -np.bitwise_xor.accumulate(words[:-1] >> 63)
    return np.unpackbits(~words.view(np.uint8), count=len(is_quote), bitorder="little").view(np.bool_)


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


class ByteBlock(Block):
    """Rows whose cells are places in the bytes of their text."""

    def __init__(self, cells: _Cells, rows: Array, read: ReadRow) -> None:
        self._cells, self._rows, self._read, self._count = cells, rows, read, len(rows)
        self._firsts, self._counts = cells.firsts.take(rows).astype(np.intp), cells.counts.take(rows)
        self._fewest = self._counts.min(initial=1 << 30)

    def row(self, at: int) -> Row:
        return self._read(*self._cells.source_of(int(self._rows[at])))

    def _some(self, rows: Sequence[int]) -> Block:
        return ByteBlock(self._cells, self._rows.take(np.array(rows, np.intp)), self._read)

    @property
    def may_have_empty_texts(self) -> bool:
        return self._cells.may_have_empty_texts and super().may_have_empty_texts

    @property
    def nbytes(self) -> int:
        """The approximate memory that the block needs without its ``text``."""
        cells = self._cells
        stops = cells.stops.nbytes if cells.stops.base is None else 0
        failed = sum([_FAILED_BYTES * (len(row.cells) + 2) + 2 * len(row.text) for row in self.failed])
        return int(len(cells.data) + cells.before.nbytes + stops + _ROW_BYTES * len(cells.counts) + failed)

    def decoded(self) -> str:
        """Return the text from which the cells were split."""
        return self._cells.data[: self._cells.size].decode()

    def divided(self, offsets: Sequence[int]) -> Iterator[Block]:
        """Yield smaller blocks without a ``text``. Each ends with the last row that is complete at an offset."""
        cells = self._cells
        for first, stop in pairwise(sorted({0, *cells.rows_before(offsets), len(cells.counts)})):
            part = ByteBlock(cells, self._rows[slice(*self._rows.searchsorted([first, stop]))], self._read)
            lines = range(self.line + cells.line_of(first), self.line + cells.line_of(stop))
            part.failed = [row for row in self.failed if row.line in lines]
            part.text, part.line = "", lines.start
            yield part

    def _bytes(self, at: int, end: int) -> Array:
        """Return the cells of a column without their quotes, each followed by ``end``. If all are short, the array has
        a row for each, which is padded to a multiple of eight bytes."""
        cells, index = self._cells, self._firsts + at
        starts: Array = np.add(cells.before.take(index, mode="clip"), 1, dtype=np.intp)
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
            if end == _PADDING and is_empty is None:
                return out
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
        out = self._bytes(at, _APART)
        if out.ndim == 1 or not _is_repetitive(out):
            return self._texts(out)
        # Equal cells share one string, which is also faster to look up in a dictionary.
        chosen, twins = _representatives(out)
        texts = np.empty(len(out), object)
        texts[chosen] = self._texts(out.take(chosen, axis=0))
        cells: list[str] = texts.take(twins).tolist()
        return cells

    def _texts(self, out: Array) -> list[str]:
        return self._text(out.tobytes()).split(chr(_APART))[:-1]

    def shapes(self, at: int) -> Mapping[str, int]:
        out = self._bytes(at, _PADDING)
        if out.ndim == 1:
            return super().shapes(at)
        letters = out.reshape(-1)
        is_digit = letters - np.uint8(_ZERO) < 10
        changes = is_digit & (letters != _ZERO)
        changes[1:] |= is_digit[1:] & is_digit[:-1]
        letters -= (letters - np.uint8(_ONE)) * changes
        chosen, twins = _representatives(out)
        found = out.take(chosen, axis=0).view(f"S{out.shape[1]}").reshape(-1)
        shapes = Counter[str]()
        counts = np.bincount(twins)[chosen]
        for shape, count in zip(found.tolist(), counts.tolist(), strict=True):
            shapes[self._text(shape)] += count
        return shapes


def _is_repetitive(matrix: Array) -> bool:
    """Return whether a matrix is large, and a sample shows that many of its rows are equal."""
    if len(matrix) < 4 * _SAMPLE_ROWS:
        return False
    sample = matrix[:_SAMPLE_ROWS].view(f"S{matrix.shape[1]}").reshape(-1)
    return len(set(sample.tolist())) < 0.9 * _SAMPLE_ROWS


def _representatives(matrix: Array) -> tuple[Array, Array]:
    """Choose some rows of a matrix of bytes, so that every row is equal to one of them.

    Return the indexes of the chosen rows, and for each row the index of its twin among them. The rows go through a
    hash table, which is faster than sorting them. After a collision, several equal rows may be chosen.
    """
    words = matrix.view(np.uint64).T
    hashes = words[0] * _MULTIPLIER
    for column in words[1:]:
        hashes = (hashes ^ column) * _MULTIPLIER
    slots = (hashes >> (64 - _HASH_BITS)).astype(np.intp)
    rows = np.arange(len(matrix))
    table = np.empty(1 << _HASH_BITS, np.intp)
    table[slots] = rows
    twins = table.take(slots)
    for column in words:
        collided = column.take(twins) != column
        twins[collided] = rows[collided]
    return np.flatnonzero(twins == rows), twins
