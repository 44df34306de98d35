"""Define the two kinds of vector that hold values, and make them from lists.

A :class:`Typed` vector has numbers or times as machine numbers. A value that does not fit is *odd*: it stands aside,
and slows down only its own row. A :class:`Coded` vector has the codes of a dictionary, and takes any value.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from datetime import datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from itertools import repeat
from operator import floordiv, sub
from typing import Any, Final, TypeAlias, cast

import numpy as np

from kvql.values import EXACT
from kvql.values.intervals import MICROSECOND
from kvql.values.times import EPOCH
from kvql_server.engines.column_cache.growing import Array
from kvql_server.engines.column_cache.json_splitting import LIMIT as LIMIT
from kvql_server.engines.column_cache.json_splitting import SCALE_MAX as SCALE_MAX
from kvql_server.sql.vectors.base import Constant, Vector
from kvql_server.sql.vectors.dictionary import FIRST, NULL, TRUTH, Dictionary

NUMBER, FLOAT, TIME, INTERVAL = range(4)
"""The domains of typed vectors. NUMBER has INTEGER and DECIMAL values. Times and intervals are microseconds."""
DOMAINS: Final[dict[type, int]] = {int: NUMBER, Decimal: NUMBER, float: FLOAT, datetime: TIME, timedelta: INTERVAL}
FIRST_TIME, LAST_TIME = ((one - EPOCH.replace(tzinfo=None)) // MICROSECOND for one in (datetime.min, datetime.max))
"""The limits of the domain TIME. Infinite times are odd."""
WIDE_LIMIT: Final = 10**120
_SCALE_FREE: Final = 4
RARE: Final = 64
"""Rows are rare if they are at most one in so many. Rare rows become odd instead of making all others slower."""
TENS: Final = 10 ** np.arange(19)
WIDE_TENS: Final = np.array([10**power for power in range(256)], object)
_UNITS: Final = [1, *[Decimal(1).scaleb(-scale) for scale in range(255)]]
Mask: TypeAlias = "Array | None"
"""An array of booleans. None stands for one in which all are false, unless its description says otherwise."""


def either(a: Mask, b: Mask) -> Mask:
    return b if a is None else a if b is None else a | b


def some(mask: Any) -> Mask:
    return mask if mask is not None and mask.any() else None


def pick(array: Any, rows: Any) -> Any:
    """Return some rows of an array. A single value stands for all rows."""
    return array if type(array) is not np.ndarray else array[rows] if type(rows) is slice else array.take(rows)


class Coded(Vector):
    __slots__ = ("codes", "dictionary")

    def __init__(self, codes: Array, dictionary: Dictionary = TRUTH) -> None:
        self.codes, self.dictionary = codes, dictionary

    def __len__(self) -> int:
        return len(self.codes)

    def take(self, rows: Any) -> Coded:
        return Coded(pick(self.codes, rows), self.dictionary)

    def tolist(self) -> list[Any]:
        return list(map(self.dictionary.values.__getitem__, self.codes.tolist()))

    @property
    def nbytes(self) -> int:
        return self.codes.nbytes + self.dictionary.average * min(len(self.codes), len(self.dictionary))

    def unusual(self) -> tuple[Mask, Mask]:
        """Return the rows that are NULL, and those that are neither NULL nor a text."""
        codes = self.codes
        if self.dictionary.others:
            return some(codes == NULL), some(self.dictionary.is_other.take(codes))
        if not len(codes) or codes.min() >= FIRST:
            return None, None
        nulls = codes == NULL
        return some(nulls), some((codes < FIRST) ^ nulls)


class Typed(Vector):
    """Values of one domain. A NUMBER is ``data`` divided by ten to the power of ``scale``. Its mark is 0 for INTEGER,
    and for DECIMAL one more than the digits after its point. If machine integers are too small, ``data`` is *wide*:
    it has Python's integers.

    In the rows that are ``empty``, ``data`` means nothing. Their value is in ``odd``, or NULL if this is None. ``odd``
    has NULL in all other rows."""

    __slots__ = ("_top", "data", "domain", "empty", "marks", "odd", "scale")

    def __init__(
        self,
        domain: int,
        data: Array,
        scale: int = 0,
        marks: Any = 0,
        empty: Mask = None,
        odd: Coded | None = None,
        top: int = -1,
    ) -> None:
        self.domain, self.data, self.scale, self.marks, self.empty, self.odd = domain, data, scale, marks, empty, odd
        self._top = top

    def __len__(self) -> int:
        return len(self.data)

    @property
    def is_wide(self) -> bool:
        return bool(self.data.dtype == object)

    @property
    def top(self) -> int:
        """A number that ``data`` does not exceed without its sign."""
        return self._top if self._top >= 0 else self.measure()

    def measure(self) -> int:
        """Make ``top`` as small as possible, and return it."""
        self._top = max(int(self.data.max()), -int(self.data.min())) if len(self.data) else 0
        return self._top

    def take(self, rows: Any) -> Typed | Coded:
        empty = some(pick(self.empty, rows))
        odd = None if empty is None or self.odd is None else self.odd.take(rows)
        if odd is not None and empty is not None:
            if empty.all():
                return odd
            odd = odd if (odd.codes != NULL).any() else None
        return Typed(self.domain, pick(self.data, rows), self.scale, pick(self.marks, rows), empty, odd, self._top)

    @property
    def odd_rows(self) -> Mask:
        return None if self.odd is None else self.odd.codes != NULL

    def tolist(self) -> list[Any]:
        data = self.data if self.empty is None else np.where(self.empty, 0, self.data)
        if self.domain == NUMBER:
            out = self._numbers(data)
        elif self.domain == FLOAT:
            out = data.tolist()
        else:
            out = data.view("m8[us]").tolist()
            out = out if self.domain == INTERVAL else list(map(EPOCH.__add__, out))
        if self.empty is not None:
            rows = np.flatnonzero(self.empty)
            for at, value in zip(rows.tolist(), self.odd.take(rows) if self.odd else repeat(None), strict=False):
                out[at] = value
        return out

    def _numbers(self, data: Array) -> list[Any]:
        if not self.scale and not np.any(self.marks):
            return cast("list[Any]", data.tolist())
        marks = np.broadcast_to(self.marks, data.shape)
        shift = self.scale - np.maximum(marks.astype(np.int64) - 1, 0)
        if self.is_wide or self.scale > 18 or shift.min(initial=0) < 0:
            data = data * WIDE_TENS[np.maximum(-shift, 0)] // WIDE_TENS[np.maximum(shift, 0)]
        else:
            data = data // TENS[shift]
        multiply = EXACT.multiply
        return [multiply(n, _UNITS[mark]) if mark else n for n, mark in zip(data.tolist(), marks.tolist(), strict=True)]

    @property
    def nbytes(self) -> int:
        return len(self.data) * (50 if self.is_wide else 10)

    def floor_of(self, value: Any) -> tuple[Any, bool] | None:
        """Return the largest item of ``data`` that is not above a value, and whether it equals the value. Return None
        for NaN, and for a value of another class of types."""
        if self.domain >= TIME:
            if not isinstance(value, datetime if self.domain == TIME else timedelta):
                return None
            return (value - EPOCH if isinstance(value, datetime) else value) // MICROSECOND, True
        if DOMAINS.get(type(value), TIME) > FLOAT or value != value:
            return None
        if self.domain == FLOAT:
            near = float(value)
            return (math.nextafter(near, -math.inf), False) if near > value else (near + 0.0, near == value)
        if type(value) is int:
            return value * 10**self.scale, True
        if type(value) is float and math.isinf(value):
            return (WIDE_LIMIT if value > 0 else -WIDE_LIMIT) * 10**2000, False
        whole, rest = divmod(Fraction(value) * 10**self.scale, 1)
        return whole, not rest


Plain: TypeAlias = Typed | Coded | Constant
"""A vector that has its values, unlike ``Documents``."""


def nulls_of(vector: Plain) -> Mask:
    if isinstance(vector, Constant):
        return np.ones(len(vector), np.bool_) if vector.value is None else None
    if isinstance(vector, Coded):
        return some(vector.codes == NULL)
    return vector.empty if vector.odd is None or vector.empty is None else vector.empty & (vector.odd.codes == NULL)


def truths(mask: Array, nulls: Mask = None) -> Coded:
    """Return a vector that is TRUE in the rows of a mask, and otherwise FALSE, except for the rows in ``nulls``."""
    codes = (mask if nulls is None else mask & ~nulls).view(np.uint8)
    codes = codes + codes
    return Coded(codes if nulls is None else codes + nulls.view(np.uint8))


def with_odd(vector: Typed, rows: Array, values: Sequence[Any]) -> Typed:
    """Return a vector that has odd values, or NULL, in the rows with these numbers."""
    empty = np.zeros(len(vector), np.bool_) if vector.empty is None else vector.empty.copy()
    empty[rows] = True
    odd = vector.odd
    if any(value is not None for value in values):
        dictionary = Dictionary() if odd is None else odd.dictionary
        codes = np.full(len(vector), NULL, np.int32) if odd is None else odd.codes.astype(np.int32)
        codes[rows] = dictionary.encode(values)
        odd = Coded(codes, dictionary)
    return Typed(vector.domain, vector.data, vector.scale, vector.marks, empty, odd)


def without(vector: Typed, mask: Array) -> Typed:
    """Return the same values, of which those in a mask are odd."""
    rows = np.flatnonzero(mask)
    data = vector.data.copy()
    data[rows] = 0
    out = Typed(vector.domain, data, vector.scale, vector.marks, vector.empty, vector.odd)
    return with_odd(out, rows, vector.take(rows).tolist())


def with_odd_numbers(vector: Typed) -> Typed | None:
    """Return the same numbers as a wide vector in which none is odd, or None if there is no such vector."""
    if vector.odd is None or vector.domain != NUMBER:
        return None
    rows = np.flatnonzero(is_odd := vector.odd.codes != NULL)
    values = vector.odd.take(rows).tolist()
    if not set(map(type, values)) <= {int, Decimal}:
        return None
    aside: list[int] = []
    digits, own = _digits_of(values, aside)
    if aside:
        return None
    scale = max(vector.scale, max(own, default=0) - 1)
    data = vector.data.astype(object) * 10 ** (scale - vector.scale)
    data[rows] = [one * 10 ** (scale - max(mark - 1, 0)) for one, mark in zip(digits, own, strict=True)]
    marks = np.broadcast_to(vector.marks, len(data)).astype(np.uint8)
    marks[rows] = np.frombuffer(own, np.uint8)
    return Typed(NUMBER, data, scale, marks, None if vector.empty is None else some(vector.empty & ~is_odd))


def numbers(digits: Array, marks: Array, empty: Mask) -> Typed:
    """Return a vector of numbers, each of which has a scale of its own. ``digits`` must be 0 in empty rows."""
    low, high = int(marks.min()), int(marks.max())
    if low == high and high <= SCALE_MAX:
        return narrowed(Typed(NUMBER, digits, max(high - 1, 0), high, empty))
    scales = np.maximum(marks.astype(np.int64) - 1, 0)
    scale = high - 1
    if scale > _SCALE_FREE:
        usual = int(np.partition(scales, at := len(scales) - 1 - len(scales) // RARE)[at])
        limit = SCALE_MAX if usual > 15 else min(max(usual, _SCALE_FREE), SCALE_MAX)
        scale = int(scales[scales <= limit].max(initial=0))
    shift = np.maximum(scale - scales, 0)
    fits = digits.dtype != object and scale <= 18 and (np.abs(digits) < LIMIT // TENS[shift]).all()
    out = Typed(NUMBER, digits * (TENS if fits else WIDE_TENS)[shift], scale, marks, empty)
    if scale < high - 1:
        rows = np.flatnonzero(scales > scale)
        values = [
            EXACT.multiply(n, _UNITS[m]) for n, m in zip(digits[rows].tolist(), marks[rows].tolist(), strict=True)
        ]
        out.data[rows] = 0
        out = with_odd(out, rows, values)
    return narrowed(out)


def narrowed(vector: Typed, among: int = 0) -> Typed:
    """Return a vector with machine integers if its larger numbers are rare, here or ``among`` so many rows."""
    if not vector.is_wide:
        return vector if vector.top < LIMIT else narrowed(widened(vector), among)
    if vector.measure() >= LIMIT:
        large = np.abs(vector.data) >= LIMIT
        if np.count_nonzero(large) * RARE > max(len(vector), among):
            return vector if vector.top < WIDE_LIMIT else without(vector, np.abs(vector.data) >= WIDE_LIMIT)
        vector = without(vector, large)
    return Typed(NUMBER, vector.data.astype(np.int64), vector.scale, vector.marks, vector.empty, vector.odd)


def widened(vector: Typed) -> Typed:
    return Typed(NUMBER, vector.data.astype(object), vector.scale, vector.marks, vector.empty, vector.odd, vector.top)


def rescaled(vector: Typed, scale: int, among: int = 0) -> Typed:
    """Return the same numbers with another scale. Those with more digits after the point become odd."""
    factor = 10 ** abs(scale - vector.scale)
    if factor == 1:
        return vector
    if scale > vector.scale:
        vector = vector if max(vector.top, 1) * factor < LIMIT else widened(vector)
        data, top = vector.data * factor, vector.top * factor
    else:
        vector = vector if factor < LIMIT else widened(vector)
        vector = without(vector, finer) if (finer := some(vector.data % factor != 0)) is not None else vector
        data, top = vector.data // factor, -1
    return narrowed(Typed(NUMBER, data, scale, vector.marks, vector.empty, vector.odd, top), among)


# ── from lists ────────────────────────────────────────────────────────────────────────────────────────────────────


def vector_of(values: Sequence[Any], dictionary: Dictionary | None = None) -> Plain:
    """Return a vector with these values. If it needs a dictionary, it takes the given one."""
    kinds = set(map(type, values))
    if kinds <= {type(None)}:
        return Constant(None, len(values))
    counts = Counter({DOMAINS.get(kind): 1 for kind in kinds - {type(None)}})
    if len(counts) > 1:
        counts = Counter([DOMAINS.get(type(value)) for value in values if value is not None])
    [(domain, _)] = counts.most_common(1)
    if domain is None:
        dictionary = dictionary or Dictionary()
        return Coded(dictionary.encode(values), dictionary)
    return typed(domain, values, kinds)


def typed(domain: int, values: Sequence[Any], kinds: set[type] | None = None) -> Typed:
    """Return a vector of a domain. The values that it cannot hold are odd."""
    kinds = kinds or set(map(type, values))
    regular, aside = values, list[int]()
    if any(DOMAINS.get(kind) != domain for kind in kinds):
        aside = [at for at, value in enumerate(values) if DOMAINS.get(type(value)) != domain]
        regular, filler = list(values), (0, 0.0, EPOCH, timedelta())[domain]
        for at in aside:
            regular[at] = filler
    if domain == NUMBER:
        out = _of_numbers(regular, aside, has_decimals=Decimal in kinds)
    else:
        if domain == FLOAT:
            data = np.array(regular, np.float64)
            wrong = ~np.isfinite(data)
        else:
            spans = regular if domain == INTERVAL else map(sub, regular, repeat(EPOCH))
            data = np.array(list(map(floordiv, spans, repeat(MICROSECOND))))
            wrong = np.abs(data) >= LIMIT if domain == INTERVAL else (data < FIRST_TIME) | (data > LAST_TIME)
        aside += np.flatnonzero(wrong).tolist()
        data[wrong] = 0
        out = Typed(domain, data if domain == FLOAT else data.astype(np.int64, copy=False))
    return with_odd(out, np.array(aside), [values[at] for at in aside]) if aside else out


def _digits_of(numbers: Sequence[Any], aside: list[int]) -> tuple[list[Any], bytearray]:
    """Return the digits and the mark of each number. Add to ``aside`` the rows of those that a vector cannot hold."""
    values, marks = list(numbers), bytearray(len(numbers))
    for at, value in enumerate(values):
        if type(value) is Decimal:
            text = str(value)
            whole, _, fraction = (format(value, "f") if "E-" in text else text).partition(".")
            if len(whole) > 50 or len(fraction) > SCALE_MAX or "E+" in text or (not value and text[0] == "-"):
                values[at] = 0
                aside.append(at)
            else:
                values[at], marks[at] = int(whole + fraction), 1 + len(fraction)
    return values, marks


def _of_numbers(values: Sequence[Any], aside: list[int], *, has_decimals: bool) -> Typed:
    """Return a vector of numbers. Add to ``aside`` the rows of those that it cannot hold."""
    values, marks = _digits_of(values, aside) if has_decimals else (values, bytearray(len(values)))
    is_narrow = max(values) < LIMIT and min(values) > -LIMIT
    return numbers(np.array(values, np.int64 if is_narrow else object), np.frombuffer(marks, np.uint8), None)


def spread(constant: Constant, size: int | None = None) -> Typed | Coded:
    """Return the value of a constant in arrays, which have ``size`` rows."""
    one = vector_of([constant.value])
    rows = np.zeros(len(constant) if size is None else size, np.intp)
    return Coded(np.full(len(rows), NULL, np.uint8)) if isinstance(one, Constant) else one.take(rows)
