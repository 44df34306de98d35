"""Encode the JSON fragments (*pieces*) of one field in many documents as a column, in the form that a layer stores.

A column has the text of each different piece once. So it says nothing about what a piece means in a query, and the same
code reads it as reads the documents.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import count
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec
import numpy as np

from kvql.values import Json
from kvql_server.engines.column_cache.growing import Array
from kvql_server.engines.column_cache.json_splitting import (
    MISSING,
    NULL,
    NUMBER,
    OBJECT,
    Lines,
    inside,
    members,
    mixed,
    numbers_in,
)

Steps: TypeAlias = tuple[Any, ...]
"""The names and positions that lead from the value of a pair to a field."""
Numbers: TypeAlias = tuple[int, int, bytes]
"""The smallest of some integers, a number of bytes, and each one's distance from the smallest in so many bytes."""
ELSEWHERE: Final = b"{}"
"""Stands for a piece that must be read from the pair: an object, or a long text or array."""
LENGTH_MAX = 2048
DEPTH_MAX: Final = 4
COLUMNS_MAX: Final = 256
_MEMBERS_FREE: Final = 32
"""So many members of an object get columns, however rare they are."""
_NARROW_BYTES: Final = 64
"""A column is wide if it has more bytes for each row. Queries mostly filter and group by the narrow ones."""
_WORDS_MAX: Final = 6
_PLAIN: Final = frozenset({Json, str, int, bool, type(None)})
"""The types of values that their JSON text tells apart from all others."""

_decode: Final = msgspec.msgpack.Decoder(tuple[bytes, Numbers | None, tuple[Numbers, Numbers] | None]).decode
_json_lines: Final = msgspec.json.Encoder().encode_lines


class Packed(NamedTuple):
    """The pieces of a field in all rows of a part."""

    pieces: Lines
    codes: Array | None
    """The index of each row's piece. None if each row has its own."""
    numbers: tuple[Array, Array] | None = None
    """The digits and the marks of the rows with the code 0, as ``numbers_in`` returns them."""

    @classmethod
    def of(cls, lines: Lines) -> Packed:
        is_number, numbers, rest = lines.classes == NUMBER, None, np.ones(len(lines), np.bool_)
        codes, known = np.zeros(len(lines), np.int32), list[bytes]()
        if 2 * np.count_nonzero(is_number) > np.count_nonzero((lines.classes != NULL) & (lines.classes != MISSING)):
            digits, marks, is_read = numbers_in(lines, is_number)
            if is_read.any():
                numbers, rest = (digits, marks), ~is_read
                known.append(b"0")
        if (is_nested := lines.nested(LENGTH_MAX)).any():
            codes[is_nested], rest = len(known), rest & ~is_nested
            known.append(ELSEWHERE)
        if len(rows := np.flatnonzero(rest)):
            firsts, index = _different(lines, rows)
            if len(firsts) == len(lines):
                return cls(lines, None)
            is_first = np.zeros(len(lines), np.bool_)
            is_first[firsts], codes[rows] = True, len(known) + index
            return cls(Lines(b"".join([piece + b"\n" for piece in known]) + lines.only(is_first)), codes, numbers)
        return cls(Lines.of(known), codes, numbers)

    @classmethod
    def decode(cls, payload: Any, rows: int) -> Packed:
        """Raises ValueError if the payload is not a column with so many rows."""
        text, packed, both = _decode(payload)
        pieces, codes = Lines(text + b"\n"), packed and unpack(packed, rows, np.int32)
        if len(pieces) != rows if codes is None else not 0 <= codes.min() <= codes.max() < len(pieces):
            raise ValueError("a column is missing a value")
        return cls(pieces, codes, both and (unpack(both[0], rows, np.int64), unpack(both[1], rows, np.uint8)))

    def encode(self) -> bytes:
        codes = None if self.codes is None else pack(self.codes)
        return msgspec.msgpack.encode((self.pieces.text[:-1], codes, self.numbers and list(map(pack, self.numbers))))

    @property
    def is_whole(self) -> bool:
        """Whether no piece must be read from its pair."""
        return OBJECT not in self.pieces.classes[:2]

    @property
    def nbytes(self) -> int:
        rows = 0 if self.codes is None else len(self.codes) * (4 if self.numbers is None else 13)
        return 600 + rows + 17 * len(self.pieces) + len(self.pieces.text)

    def inside(self, steps: Steps) -> Packed:
        """Return the column of a field inside the pieces of a column that is whole."""
        return Packed(Lines.of(inside(self.pieces.split(), [steps])[0]), self.codes)

    def has(self, pieces: Sequence[Any]) -> bool:
        """Return whether this is a column of these pieces."""
        lines = Lines.of(pieces)
        codes = np.arange(len(self.pieces)) if self.codes is None else self.codes
        is_same = np.array(self.pieces.split(), object)[codes] == np.array(lines.split(), object)
        if self.numbers is not None:
            digits, marks, is_read = numbers_in(lines, lines.classes == NUMBER)
            is_same = np.where(codes, is_same, is_read & (digits == self.numbers[0]) & (marks == self.numbers[1]))
        if not self.is_whole:
            is_same |= (self.pieces.classes[codes] == OBJECT) & (lines.classes != NULL) & (lines.classes != MISSING)
        return bool(is_same.all())


def _different(lines: Lines, rows: Array) -> tuple[Array, Array]:
    """Return those of some rows in which a piece first occurs, and for each row the number of its piece."""
    words = lines.words(rows, _WORDS_MAX)
    if words is None and lines.have_distinct_prefixes(rows):
        return rows, np.arange(len(rows))
    if words is not None:
        order = (hashes := mixed(words)).argsort()
        is_new = np.concatenate(([True], np.diff(hashes.take(order)) != 0))
        same = np.empty(len(rows), np.intp)
        same[order] = np.minimum.reduceat(order, np.flatnonzero(is_new)).take(is_new.cumsum() - 1)
    if words is None or not all((word.take(same) == word).all() for word in words):
        first: dict[bytes, int] = {}
        same = np.fromiter(map(first.setdefault, map(lines.split().__getitem__, rows.tolist()), count()), np.intp)
    is_first = same == np.arange(len(rows))
    return rows[is_first], (is_first.cumsum() - 1).take(same)


def pack(numbers: Array) -> Numbers:
    low = int(numbers.min())
    span = int(numbers.max()) - low
    width = np.min_scalar_type(span).itemsize if span else 0
    return low, width, (numbers - low).astype(f"<u{width}").tobytes() if width else b""


def unpack(packed: Numbers, rows: int, kind: Any) -> Array:
    low, width, data = packed
    if len(data) != rows * width:
        raise ValueError("a column has the wrong number of rows")
    return np.frombuffer(data, f"<u{width}").astype(kind) + kind(low) if width else np.full(rows, low, kind)


class JsonTexts(list[str]):
    """Stands for a list of JSON values with these texts. It saves creating an object for each."""


def narrow_column(lines: Lines) -> Packed | None:
    """Return the column for some pieces, unless it is wide, or has objects whose members may need columns too."""
    column = Packed.of(lines)
    is_narrow = len(column.pieces.text) <= _NARROW_BYTES * len(lines)
    return column if is_narrow and not (lines.classes == OBJECT).any() else None


def texts_of(values: Sequence[Any]) -> list[str]:
    """Return the text of each JSON value, and what stands for an absent field for all others."""
    if type(values) is JsonTexts:
        return values
    return [value.text if type(value) is Json else "~" for value in values]


def plain_pieces(values: Sequence[Any]) -> Sequence[bytes] | None:
    """Return the pieces for the values themselves, or None if pieces cannot show their types."""
    kinds = {Json} if type(values) is JsonTexts else set(map(type, values))
    if kinds == {Json}:
        return [ELSEWHERE] * len(values)
    if not kinds <= _PLAIN:
        return None
    return _json_lines([{} if type(one) is Json else one for one in values] if Json in kinds else values).splitlines()


def columns_of(
    values: Sequence[Any], complete: list[Steps], known: Mapping[str, bytes] | None = None
) -> Iterator[tuple[Steps, Packed | None]]:
    """Yield the columns for the values of some pairs, and for their frequent fields. Wide columns may together take a
    third of the size of the values; further ones are None. Add to ``complete`` the objects all of whose members
    were yielded. If the lines of all members of the values are ``known``, the values aren't parsed."""
    texts, left = texts_of(values), COLUMNS_MAX
    bytes_max = max(sum(map(len, texts)) // 3, 48 * len(values))
    wide_bytes = 0

    def worthwhile(lines: Lines) -> Packed | None:
        nonlocal wide_bytes
        column = Packed.of(lines)
        size = len(column.pieces.text)
        is_wide = size > _NARROW_BYTES * len(values)
        if size + (wide_bytes if is_wide else 0) > bytes_max:
            return None
        if is_wide:
            wide_bytes += size
        return column

    def most(average: float) -> int:
        return min(left, max(_MEMBERS_FREE, int(4 * average)))

    own = plain_pieces(values)
    yield (), None if own is None else worthwhile(Lines.of(own))
    objects: list[tuple[Steps, Sequence[Any]]] = [((), texts)]
    for steps, pieces in objects:
        if known and not steps and len(known) <= most(0):
            found, has_all = {name: Lines(lines) for name, lines in known.items()}, True
        else:
            found, has_all = members(pieces, most)
        left -= len(found)
        complete += [steps] if has_all else ()
        for name, lines in found.items():
            yield (*steps, name), worthwhile(lines)
            if len(steps) + 1 < DEPTH_MAX and (lines.classes == OBJECT).any():
                objects.append(((*steps, name), lines.split()))
