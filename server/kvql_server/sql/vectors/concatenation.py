"""Join vectors of any kinds, one after the other or row by row."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from kvql_server.engines.column_cache.growing import Array, Growing
from kvql_server.sql.vectors.base import Constant
from kvql_server.sql.vectors.dictionary import FIRST, NULL, TRUTH, Dictionary
from kvql_server.sql.vectors.kinds import (
    FLOAT,
    LIMIT,
    NUMBER,
    RARE,
    Coded,
    Plain,
    Typed,
    narrowed,
    rescaled,
    spread,
    typed,
)

_SCALE_FREE = 4


def recoded(vector: Typed | Coded, dictionary: Dictionary) -> Array:
    """Return the codes of the values in a dictionary, to which this adds the new ones."""
    if isinstance(vector, Typed):
        return dictionary.encode(vector.tolist())
    codes, values = vector.codes, vector.dictionary.values
    if vector.dictionary is dictionary or len(values) == FIRST:
        return codes
    if len(values) > len(codes):
        return dictionary.encode(vector.tolist())
    used = np.flatnonzero(np.bincount(codes))
    new = np.zeros(len(values), np.int32)
    new[used] = dictionary.encode([values[code] for code in used.tolist()])
    return new.take(codes)


class GrowingVector:
    """A vector that grows at its end. The first one with a value decides its kind, or else ``like`` does."""

    __slots__ = (
        "_codes", "_data", "_dictionary", "_domain", "_empty", "_finer", "_has_empty", "_mark", "_marks", "_room",
        "_scale", "_top", "_vector", "size",
    )  # fmt: skip

    def __init__(self, room: int = 0, like: Plain | None = None, dictionary: Dictionary | None = None) -> None:
        self.size, self._room = 0, room
        self._dictionary = dictionary or TRUTH
        self._codes: Growing | None = None
        """The codes of all values, or of the odd ones if there is ``_data``."""
        self._data: Growing | None = None
        self._marks, self._empty = Growing(np.uint8, room), Growing(np.bool_, room)
        self._domain = self._scale = self._top = self._finer = 0
        self._mark: int | None = -1
        """The mark of all rows. It is None if they differ, and -1 before the first one."""
        self._has_empty = False
        self._vector: Plain | None = None
        if like is not None and not isinstance(like, Constant):
            self._begin(like)

    def _begin(self, like: Typed | Coded) -> None:
        if isinstance(like, Coded):
            self._codes = Growing(np.uint8, self._room)
            self._dictionary = like.dictionary if self._dictionary is TRUTH else self._dictionary
        else:
            self._domain, self._scale, self._has_empty = like.domain, like.scale, self.size > 1
            self._data = Growing(np.float64 if like.domain == FLOAT else np.int64, self._room)

    def add(self, given: Plain) -> None:
        self._vector = None
        if isinstance(given, Constant) and given.value is None and self._data is None and self._codes is None:
            self.size += len(given)
            return
        vector = spread(given) if isinstance(given, Constant) else given
        if self._data is None and self._codes is None:
            self._begin(vector)
        if self._data is None:
            self._add_codes(vector)
        elif len(vector):
            self._add_typed(self._data, self._fitted(vector))
        self.size += len(vector)

    def _add_codes(self, vector: Typed | Coded) -> None:
        if self._dictionary is TRUTH and not (isinstance(vector, Coded) and vector.dictionary is TRUTH):
            self._dictionary = Dictionary()
        codes = recoded(vector, self._dictionary)
        self._codes = self._codes or Growing(np.uint8, self._room)
        if self._dictionary.kind != self._codes.array.dtype:
            self._codes, old = Growing(np.int32, self._room), self._codes.array
            self._codes.add(old)
        self._codes.pad(self.size, NULL)
        self._codes.add(codes)

    def _fitted(self, vector: Typed | Coded) -> Typed:
        """Return the same values with this vector's domain and scale. Raise the scale if many values need it."""
        assert self._data is not None
        if isinstance(vector, Coded) and not vector.dictionary.others:
            data, empty = np.zeros(len(vector), np.int64), np.ones(len(vector), np.bool_)
            odd = vector if (vector.codes != NULL).any() else None
            return Typed(self._domain, data, self._scale, max(self._mark or 0, 0), empty, odd)
        if isinstance(vector, Coded) or vector.domain != self._domain:
            vector = typed(self._domain, vector.tolist())
        if vector.domain != NUMBER:
            return vector
        among = max(self._room // 2, self.size + len(vector))
        if vector.scale > self._scale:
            self._finer += int(np.count_nonzero(np.broadcast_to(vector.marks, len(vector)) > self._scale + 1))
            factor = 10 ** (vector.scale - self._scale)
            fits = max(self._top, 1) * factor < LIMIT
            if (fits and vector.scale <= _SCALE_FREE) or self._finer * RARE > among:
                self._data.replace((self._data.array if fits else self._data.array.astype(object)) * factor)
                self._scale, self._top, self._finer = vector.scale, self._top * factor, 0
        is_wide = self._data.array.dtype == object
        vector = rescaled(vector, self._scale, 0 if is_wide else among)
        if vector.is_wide and not is_wide:
            vector = narrowed(vector, among)
            if vector.is_wide:
                self._data.replace(self._data.array.astype(object))
        return vector

    def _add_typed(self, data: Growing, vector: Typed) -> None:
        if vector.odd is not None:
            self._add_codes(vector.odd)
        data.pad(self.size)
        data.add(vector.data)
        self._marks.pad(self.size)
        self._marks.add(vector.marks, len(vector))
        self._empty.pad(self.size, True)
        self._empty.add(False if vector.empty is None else vector.empty, len(vector))
        self._has_empty |= vector.empty is not None
        self._top = max(self._top, 0 if vector.domain == FLOAT else vector.top)
        self._mark = vector.marks if type(vector.marks) is int and self._mark in (-1, vector.marks) else None

    def vector(self, *, with_first: bool = True) -> Plain:
        """Return all rows so far. Without ``with_first``, the caller does not read the first one; this is faster if it
        is the only NULL."""
        if self._vector is None:
            odd = None if self._codes is None else Coded(self._codes.pad(self.size, NULL), self._dictionary)
            if self._data is None or not self._data.size:
                self._vector = Constant(None, self.size) if odd is None else odd
            else:
                marks = self._marks.array if self._mark is None else self._mark
                empty = self._empty.array if self._has_empty else None
                self._vector = Typed(self._domain, self._data.array, self._scale, marks, empty, odd, self._top)
        out = self._vector
        if with_first and isinstance(out, Typed) and out.empty is None and self._empty.array[0]:
            return Typed(out.domain, out.data, out.scale, out.marks, self._empty.array, None, self._top)
        return out

    @property
    def dictionary(self) -> Dictionary:
        return self._dictionary

    @property
    def nbytes(self) -> int:
        """The memory of the arrays, without the dictionary."""
        return sum([one.nbytes for one in (self._codes, self._data, self._marks, self._empty) if one is not None])


def leader(parts: Sequence[Plain]) -> Plain | None:
    """Return the part whose kind makes it cheapest to join them all."""
    most = max(map(len, parts))
    large = [one for one in parts if not isinstance(one, Constant) and len(one) * RARE >= most]
    valued = [one for one in large if isinstance(one, Typed) or len(one.dictionary) > FIRST]
    return max(valued, key=lambda one: len(one.dictionary) if isinstance(one, Coded) else len(one), default=None)


def joined(parts: Sequence[Plain]) -> Plain:
    if len(parts) == 1:
        return parts[0]
    growing = GrowingVector(sum(map(len, parts)), leader(parts))
    for part in parts:
        growing.add(part)
    return growing.vector()


def patched(vector: Plain, rows: Array, values: Plain) -> Plain:
    """Return a vector that has other values in the rows with these numbers."""
    if len(rows) == len(vector):
        return values
    if isinstance(vector, Coded) and isinstance(values, Coded) and values.dictionary in (TRUTH, vector.dictionary):
        codes = vector.codes.astype(np.result_type(vector.codes, values.codes))
        codes[rows] = values.codes
        return Coded(codes, vector.dictionary)
    index = np.arange(len(vector))
    index[rows] = np.arange(len(vector), len(vector) + len(rows))
    return joined([vector, values]).take(index)


def chosen(parts: Sequence[Plain], choice: Array) -> Plain:
    """Return for each row its value in the part whose index ``choice`` has."""
    short = [Constant(one.value, 1) if isinstance(one, Constant) else one for one in parts]
    starts = np.cumsum([0, *map(len, short[:-1])])
    index = starts.take(choice)
    moves = np.array([not isinstance(one, Constant) for one in parts])
    if moves.any():
        index += np.arange(len(choice)) if moves.all() else np.arange(len(choice)) * moves.take(choice)
    return joined(short).take(index)
