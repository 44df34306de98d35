"""Keep the values of one JSON field, of all pairs of a table, in numpy arrays.

A column only grows: row 7 has the same value for ever. There are several kinds of column. One that does not fit the
values raises :class:`Unfit`. This module imports numpy, so import it only for large scans.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from contextlib import suppress
from operator import itemgetter
from typing import Any, Final, NamedTuple, TypeAlias

import numpy as np

Array: TypeAlias = "np.ndarray[Any, Any]"

CODES_MAX: Final = 32_768
"""The maximum number of different values for which a column stores a number for each value."""
CODES_LENGTH_MAX: Final = 4_194_304
"""The maximum number of characters in these values. If there are more, nearly all values are different long texts."""
_REPEATED_MIN: Final = 8_192
"""The number of rows without a new value after which no new one is expected."""
_EXPECTED_MAX: Final = 256
_EXPECTED_LENGTH_MAX: Final = 8_192
SCALED_MAX: Final = 2**61
NULL, NO_FIELD = 255, 254
"""In ``Numbers.scales``: the row has no number, but null, or the field is absent."""
_DIGITS_MAX: Final = 18
_TENS: Final = 10 ** np.arange(_DIGITS_MAX + 1)


class Unfit(Exception):
    """The column cannot store the values."""


class _Absent:
    """The type of ABSENT, which stands for a field that a pair does not have."""


ABSENT: Final = _Absent()
ODD: Final = ("an object or array",)
"""Stands for a value that columns do not store."""


class Digits(str):
    """The text of a number with a point or an exponent. It is not converted, because most such numbers become scaled
    integers."""

    __slots__ = ()
    __hash__ = None  # type: ignore[assignment]  # in a dict, the text '1.5' and the number 1.5 must differ


class Growing:
    """An array that grows at its end. A part that was taken from it never changes.

    It reserves twice the room that it needs, because to copy a large array would block other requests for some
    milliseconds. The system provides the memory only when it is used.
    """

    __slots__ = ("_data", "size")

    def __init__(self, kind: Any, room: int = 0) -> None:
        self._data: Array = np.empty(2 * room, kind)
        self.size = 0

    def add(self, more: Array) -> None:
        end = self.size + len(more)
        if end > len(self._data):
            data = np.empty(2 * end, self._data.dtype)
            data[: self.size] = self._data[: self.size]
            self._data = data
        self._data[self.size : end] = more
        self.size = end

    @property
    def array(self) -> Array:
        return self._data[: self.size]

    @property
    def nbytes(self) -> int:
        return self.array.nbytes


# ── numbers ───────────────────────────────────────────────────────────────────────────────────────────────────────


class Numbers:
    """Stores numbers as integers with a common scale: 1.5 and 2 are 15 and 20 with scale 1. So results are exact.
    ``room`` is the number of rows for which it has memory at once."""

    __slots__ = ("has_empty", "high", "low", "scale", "scale_min", "scales", "values")

    def __init__(self, room: int = 0) -> None:
        self.values = Growing(np.int64, room)
        self.scales = Growing(np.uint8, room)
        """The number of digits after the point that each number was written with; else ``NULL`` or ``NO_FIELD``."""
        self.has_empty = False
        """Whether any row has no number."""
        self.scale = 0
        self.scale_min = NO_FIELD
        """The smallest number of digits after the point with which a number was written; ``NO_FIELD`` if there is no
        number."""
        self.low, self.high = SCALED_MAX, -SCALED_MAX
        """The smallest and the largest number, with the common scale."""

    @property
    def size(self) -> int:
        return self.scales.size

    @property
    def top(self) -> int:
        """The largest number, without its sign."""
        return max(0, self.high, -self.low)

    def add(self, values: Sequence[Any]) -> None:
        try:
            whole, scales = _parsed(b"\n".join([*values, b""]))
        except TypeError:  # the values are not of the type ``msgspec.Raw``
            whole, scales = _converted(values)
        real: Array | slice = slice(None)
        if scales.max() >= NO_FIELD:
            self.has_empty, real = True, scales < NO_FIELD
        if len(written := scales[real]):
            whole = self._scaled(whole, scales, int(written.min()), int(written.max()))
            self.low, self.high = min(self.low, int(whole[real].min())), max(self.high, int(whole[real].max()))
        self.values.add(whole)
        self.scales.add(scales)

    def _scaled(self, whole: Array, scales: Array, fewest: int, most: int) -> Array:
        """Return new numbers with the common scale, and raise this scale if they need it. They were written with
        ``fewest`` to ``most`` digits after the point."""
        scale = max(self.scale, most)
        factor = 10 ** (scale - self.scale)
        top = max(int(whole.max()), -int(whole.min())) * 10 ** (scale - fewest)
        if max(top, self.top * factor) > SCALED_MAX or scale > _DIGITS_MAX:
            raise Unfit
        if factor > 1 and self.low <= self.high:
            older = self.values.array * factor  # a new array: readers may have the old one
            self.values = Growing(np.int64)
            self.values.add(older)
            self.low, self.high = self.low * factor, self.high * factor
        self.scale, self.scale_min = scale, min(self.scale_min, fewest)
        if fewest == scale:
            return whole
        scaled: Array = whole * (_TENS[scale - np.minimum(scales, scale)] if fewest < most else 10 ** (scale - most))
        return scaled

    @property
    def nbytes(self) -> int:
        return self.values.nbytes + self.scales.nbytes


def _converted(values: Sequence[Any]) -> tuple[Array, Array]:
    """Return the result of :func:`_parsed` for decoded values."""
    kinds = set(map(type, values))
    if kinds == {int}:
        try:
            return np.array(values, np.int64), np.zeros(len(values), np.uint8)
        except OverflowError:
            raise Unfit from None
    if not kinds <= _NUMERIC:
        raise Unfit
    texts = ["null" if v is None else "~" if v is ABSENT else str(v) for v in values]
    return _parsed("\n".join([*texts, ""]).encode())


def _parsed(text: bytes) -> tuple[Array, Array]:
    """Read numbers, each of which is in a line of its own. ``null`` and ``~`` (no field) count as 0. Return their
    digits as integers, and how many of these digits are after the point."""
    if text.translate(None, b"0123456789-.\nnul~"):
        raise Unfit  # also numbers with an exponent
    empty = None
    if b"~" in text or b"n" in text:
        letters = np.frombuffer(text, np.uint8)
        first = letters[_starts((letters == _LINE).nonzero()[0])]
        empty = np.where(first == ord("n"), NULL, np.where(first == ord("~"), NO_FIELD, 0))
        text = text.replace(b"null", b"0").replace(b"~", b"0")
    letters = np.frombuffer(text, np.uint8)
    ends = (letters == _LINE).nonzero()[0]
    whole: Array = np.fromstring(text.replace(b".", b""), np.int64, sep="\n")  # too large ones become 2**63 - 1
    if b"-" in text and b"-0" in text and (letters[_starts(ends)[whole == 0]] == ord("-")).any():
        raise Unfit  # -0.0 is displayed with its sign, which an integer cannot store
    points = (letters == ord(".")).nonzero()[0]
    if len(points) == len(ends):
        scales = ends - points - 1
    else:
        scales = np.zeros(len(ends), np.int64)
        rows = ends.searchsorted(points)
        scales[rows] = ends[rows] - points - 1
    if len(points) and scales.max() > _DIGITS_MAX:
        raise Unfit
    return whole, (scales if empty is None else np.maximum(scales, empty)).astype(np.uint8)


def _starts(ends: Array) -> Array:
    """Return where lines begin that end at these places."""
    return np.concatenate(([0], ends[:-1] + 1))


# ── few different values ──────────────────────────────────────────────────────────────────────────────────────────


class Codes:
    """Numbers the different values, and stores the number of each row's value."""

    __slots__ = ("_expected", "_length", "_repeated", "codes", "numbers")

    def __init__(self, room: int = 0) -> None:
        self.codes = Growing(np.uint16, room)
        self.numbers: dict[Any, int] = {}
        """The number of each value. A value that is neither text nor null is a tuple of its type and itself, because 1
        equals True in a Python dict."""
        self._length = 0
        """The number of characters in all different texts."""
        self._repeated = 0
        """The number of rows since the last new value."""
        self._expected: frozenset[str | None] | None = None

    @property
    def size(self) -> int:
        return self.codes.size

    @property
    def expected(self) -> frozenset[str | None] | None:
        """All different values, if the next rows probably have no others."""
        if self._expected is None and self._repeated >= _REPEATED_MIN and len(self.numbers) <= _EXPECTED_MAX:
            values = frozenset(self.numbers.keys() - {ABSENT})
            if values and self._length <= _EXPECTED_LENGTH_MAX and _PLAIN.issuperset(map(type, values)):
                self._expected = values
        return self._expected

    def add(self, values: Sequence[Any]) -> None:
        self._repeated += len(values)
        try:
            self.codes.add(self._codes(values))
        except (KeyError, TypeError):  # there are new values, or some that are neither text nor null
            values = [value if type(value) in _PLAIN else _marked(value) for value in values]
            self._number(values)
            self.codes.add(self._codes(values))

    def _codes(self, values: Sequence[Any]) -> Array:
        # this takes a third less time than ``np.fromiter``; with a single item, ``itemgetter`` would return no tuple
        codes = itemgetter(values[0], *values)(self.numbers)
        return np.frombuffer(struct.pack(f"{len(codes)}H", *codes), np.uint16)[1:]

    def _number(self, values: Sequence[Any]) -> None:
        """Give a number to each new value."""
        numbers = self.numbers
        new = [value for value in dict.fromkeys(values) if value not in numbers]
        self._length += sum([len(value) for value in new if type(value) is str])
        if len(numbers) + len(new) > CODES_MAX or self._length > CODES_LENGTH_MAX:
            raise Unfit
        numbers.update(zip(new, range(len(numbers), len(numbers) + len(new)), strict=True))
        if new:
            self._expected, self._repeated = None, 0

    def as_hashes(self, room: int) -> Hashes:
        """Return the column that takes the place of this one if there are too many different values."""
        of_values, out = Hashes(), Hashes(room)
        of_values.add(list(self.numbers))
        out.hashes.add(of_values.hashes.array[self.codes.array])
        return out

    @property
    def nbytes(self) -> int:
        return self.codes.nbytes + 150 * len(self.numbers) + self._length


def _marked(value: Any) -> tuple[Any, ...]:
    """Return what ``Codes`` stores for a value that is neither text nor null."""
    if type(value) in _NESTED:
        return ODD
    return type(value), str(value) if type(value) is Digits else value


# ── many different texts ──────────────────────────────────────────────────────────────────────────────────────────


class Hashes:
    """Stores a hash of each text. This finds the few rows that may have a text, if nearly all texts differ."""

    __slots__ = ("hashes",)

    def __init__(self, room: int = 0) -> None:
        self.hashes = Growing(np.uint32, room)

    @property
    def size(self) -> int:
        return self.hashes.size

    def add(self, values: Sequence[Any]) -> None:
        with suppress(TypeError):
            "".join(values)  # the fastest way to check that all are texts; ``Digits`` have no hash
            self.hashes.add(hashes_of(values))
            return
        special = np.array([_TEXTLESS.get(type(v), HASH_ODD) for v in values], np.uint32)
        hashes = hashes_of([v if type(v) is str else "" for v in values])
        self.hashes.add(np.where(special == HASH_FIRST, hashes, special))

    @property
    def nbytes(self) -> int:
        return self.hashes.nbytes


HASH_NO_FIELD, HASH_NULL, HASH_ODD, HASH_FIRST = range(4)
"""In ``Hashes``: the field is absent, null, or not a text. All texts have other hashes, from ``HASH_FIRST``."""


def hashes_of(texts: Sequence[str]) -> Array:
    """Return the hashes that the column stores for these texts."""
    hashes = np.fromiter(map(hash, texts), np.int64, len(texts)).astype(np.uint32)
    hashes[hashes < HASH_FIRST] += HASH_FIRST
    return hashes


class Page(NamedTuple):
    """Some texts in UTF-8, each of which ends with the byte FF. This byte does not occur in UTF-8."""

    first: int
    """The row of the first text."""
    text: bytes
    """The texts, with one more byte FF before them."""
    ends: Array
    """The places of all bytes FF in ``text``."""


class Texts(Hashes):
    """Also stores the texts, so that many can be searched at once. ``known`` has the hashes of the first ones."""

    __slots__ = ("_bytes", "_dead", "_known", "_unswept", "pages")

    def __init__(self, room: int = 0, known: Array | None = None) -> None:
        super().__init__(room)
        self._known = np.empty(0, np.uint32) if known is None else known
        self.pages: list[Page] = []
        self._bytes = 0
        self._dead = 0
        """The number of dead rows when :meth:`sweep` last began."""
        self._unswept = 0
        """The number of pages, from the first one, that :meth:`sweep` has not reached yet."""

    def add(self, values: Sequence[Any]) -> None:
        try:
            joined = "\0".join([*values, ""])
        except TypeError:
            joined = "\0".join([*[v if type(v) is str else "" for v in values], ""])
        try:
            text = joined.encode().replace(b"\0", b"\xff")
        except UnicodeEncodeError:
            raise Unfit from None
        ends = np.flatnonzero(np.frombuffer(text, np.uint8) == 0xFF).astype(np.uint32)
        if len(text) > PAGE_BYTES_MAX // 2 or len(ends) > len(values):
            raise Unfit  # the texts are too long, or contain the character 0
        first = self.size
        known = self._known[first : first + len(values)]
        if len(known) == len(values):
            self.hashes.add(known)
        else:
            self._known = np.empty(0, np.uint32)
            super().add(values)
        last = self.pages[-1] if self.pages else None
        if last is None or len(last.text) + len(text) > PAGE_BYTES_MAX or len(last.ends) + len(ends) > _SEARCHED:
            last = Page(first, b"\xff", np.zeros(1, np.uint32))
            self.pages.append(last)
        ends += np.uint32(len(last.text))
        self.pages[-1] = Page(last.first, last.text + text, np.concatenate((last.ends, ends)))
        self._bytes += len(text) + ends.nbytes

    def sweep(self, alive: Array, dead: int) -> bool:
        """Make the texts of dead rows empty in one more page, so that searches get faster. Return False if too few rows
        have died to be worth it. ``dead`` is their number. Call this only if no statement uses the column."""
        if not self._unswept:
            if (dead - self._dead) * _SWEPT <= len(alive) - dead or not self.pages:
                return False
            self._dead, self._unswept = dead, len(self.pages)
        self._unswept -= 1
        first, text, ends = self.pages[self._unswept]
        kept = np.concatenate(([True], alive[first : first + len(ends) - 1].repeat(np.diff(ends))))
        kept[ends] = True
        left = np.frombuffer(text, np.uint8)[kept]
        self.pages[self._unswept] = Page(first, left.tobytes(), np.flatnonzero(left == 0xFF).astype(np.uint32))
        self._bytes -= len(text) - len(left)
        return True

    @property
    def nbytes(self) -> int:
        return super().nbytes + self._bytes


Column: TypeAlias = Numbers | Codes | Hashes
PAGE_BYTES_MAX: Final = 524_288
"""The maximum length of the texts of a page in ``Texts``. Each step of a search in them takes up to a millisecond.
If the texts that are added at a time need more than half a page, they are too long for a column."""
_SEARCHED: Final = 16_384
"""The maximum number of texts in a page. Each page costs a search some forty calls of numpy."""
_SWEPT: Final = 8
"""Texts are swept each time one in so many pairs has been replaced."""
_LINE: Final = ord("\n")
_EMPTY: Final = frozenset({type(None), _Absent})
_NUMERIC: Final = frozenset({int, Digits, *_EMPTY})
_PLAIN: Final = _EMPTY | {str}
_NESTED: Final = frozenset({dict, list})
_TEXTLESS: Final = {_Absent: HASH_NO_FIELD, type(None): HASH_NULL, str: HASH_FIRST}
