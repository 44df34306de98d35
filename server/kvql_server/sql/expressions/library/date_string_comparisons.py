"""Detect string comparisons that go wrong because a date isn't in ISO 8601 format.

A table made from a file keeps dates such as ``12/31/2025`` as they are written, and compares them as texts. Where the
day or the month may come first, a comparison is doubtful if one of the two orders gives another result.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import Any, Final

from kvql.language.names import exact
from kvql.result import Notice, WarningNotice
from kvql.support.patterns import lazy_pattern
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, quote
from kvql.values.texts import shorten

ORDERINGS: Final[dict[int, Callable[[Any, Any], bool]]] = {
    pb.OP_LT: operator.lt, pb.OP_LE: operator.le, pb.OP_GT: operator.gt, pb.OP_GE: operator.ge,
}  # fmt: skip
UNNAMED: Final = "the value"
"""The words of a notice for an operand that is not a column or a field."""
_ORDERS: Final = ("dmy", "mdy")
_LENGTH_MAX: Final = 64
_YEAR: Final = lazy_pattern(r"(?<![0-9])(?:19|20|21)[0-9][0-9](?![0-9])")
_STARTS_AS_DATE: Final = lazy_pattern(
    r"\s*(?:[0-9]{1,4}[-/. ](?:[0-9]{1,2}(?:[-/.]|\Z)|[a-z]{3})|jan|feb|ma[ry]|apr|ju[nl]|aug|sep|oct|nov|dec"
    r"|mon|tue|wed|thu|fri|sat|sun)",
    re.IGNORECASE,
)
"""Rejects most other texts quickly, because a prepared statement checks its constants in each execution."""
_HARMLESS_MAX: Final = 10_000
_PERIOD: Final = lazy_pattern("[0-9]{4}-(?:0[1-9]|1[0-2])|(?:19|20|21)[0-9][0-9]")
"""Matches a month or a year. As a text, it sorts before its days in ISO 8601."""

Readings = tuple[str | None, ...]
"""For each order of day and month: the time that a text means, as a text in UTC that sorts by time."""
_NO_DATE: Final[Readings] = (None,) * len(_ORDERS)


def looks_like_iso(text: str) -> bool:
    """Return quickly whether a text has no other spelling of a date than that of ISO 8601."""
    return text[7:8] == "-" == text[4] and text[9:10].isdigit()


def _readings(text: str) -> Readings:
    if len(text) > _LENGTH_MAX or not _STARTS_AS_DATE.match(text):
        return _NO_DATE
    return _read(text)


@lru_cache(maxsize=4096)
def _read(text: str) -> Readings:
    from kvql.values.date_texts import as_iso

    readings: list[str | None] = []
    for order in _ORDERS:
        iso = as_iso(text, order, in_utc=True)
        if iso is None or "-" not in iso:  # a time of day has no date
            readings.append(None)
        else:
            readings.append(iso.removesuffix("Z") if "T" in iso else f"{iso}T00:00:00")
    return tuple(readings)


def _of_constant(constant: Any) -> Readings:
    """A constant needs a whole year, because ``1.10.20`` may be a version."""
    if not isinstance(constant, str) or len(constant) > _LENGTH_MAX or not _YEAR.search(constant):
        return _NO_DATE
    return (str(constant),) * len(_ORDERS) if _PERIOD.fullmatch(constant) else _readings(str(constant))


def is_date(constant: Any) -> bool:
    """Return whether a constant may be a text with a date in any spelling, or with a month such as ``2026-01``."""
    if not isinstance(constant, str) or not _STARTS_AS_DATE.match(constant):
        return False
    return looks_like_iso(constant) or any(_of_constant(constant))


def is_bound(constant: Any) -> bool:
    """Return whether a constant may be a date beside ``<`` or BETWEEN, where a year is one too."""
    return is_date(constant) or (isinstance(constant, str) and bool(_PERIOD.fullmatch(constant)))


def is_in_other_spelling(constant: Any) -> bool:
    return (
        isinstance(constant, str)
        and not looks_like_iso(constant)
        and not _PERIOD.fullmatch(constant)
        and is_date(constant)
    )


def starts_as_date(value: Any) -> bool:
    """Return quickly whether a stored value may be a date in any spelling."""
    return type(value) is str and bool(_STARTS_AS_DATE.match(value))


def is_other_date(value: Any) -> bool:
    """Return whether a stored value is a date that is not spelled as in ISO 8601. Its year may have two digits."""
    return (
        type(value) is str
        and bool(_STARTS_AS_DATE.match(value))
        and not looks_like_iso(value)
        and any(_readings(value))
    )


def _of_operand(value: Any) -> Readings:
    if not isinstance(value, str):
        return _NO_DATE
    return (value,) * len(_ORDERS) if _PERIOD.fullmatch(value) else _readings(value)


def differs_as_times(value: Any, other: Any, test: Callable[[Any, Any], bool]) -> bool:
    """Return whether a test of two values may give another result for times. One of them ``is_other_date``."""
    if not (isinstance(value, str) and isinstance(other, str) and (_YEAR.search(value) or _YEAR.search(other))):
        return False
    as_texts = test(value, other)
    times = zip(_of_operand(value), _of_operand(other), strict=True)
    return any(test(left, right) is not as_texts for left, right in times if left and right)


class Dates:
    """The dates among the values with which others are compared for equality, as in a join."""

    __slots__ = ("_by_time", "_texts", "_unread", "has_others")

    def __init__(self, values: Iterable[Any] = ()) -> None:
        self._texts: set[str] = set()
        self._unread: list[str] = []
        """The texts that are not yet in ``_by_time``. If all dates are in ISO 8601, none is ever read."""
        self._by_time: dict[tuple[int, str | None], str] = {}
        """A text for each order of day and month, and each time."""
        self.has_others = False
        """Whether one of the values ``is_other_date``."""
        self.add(values)

    def __len__(self) -> int:
        return len(self._texts)

    def add(self, values: Iterable[Any]) -> None:
        for value in values:
            if type(value) is not str or not _STARTS_AS_DATE.match(value) or value in self._texts:
                continue
            is_other = is_other_date(value)
            if is_other or looks_like_iso(value):
                self._texts.add(value)
                self._unread.append(value)
                self.has_others |= is_other

    def respelled(self, value: Any) -> str | None:
        """Return a date that may be the same time as a value, if none is the same text."""
        if type(value) is not str or not self._texts or value in self._texts:
            return None
        if not (self.has_others or is_other_date(value)):
            return None
        while self._unread:
            text = self._unread.pop()
            self._by_time |= {(order, time): text for order, time in enumerate(_readings(text)) if time}
        for other in filter(None, map(self._by_time.get, enumerate(_readings(value)))):
            if (is_other_date(value) or is_other_date(other)) and differs_as_times(value, other, operator.eq):
                return other
        return None


class Spellings:
    """The constants of one comparison. A constant that is not a date is left out of it."""

    __slots__ = ("_constants", "_ends", "_harmless", "are_iso")

    def __init__(self, constants: Sequence[Any]) -> None:
        self._constants = constants
        self._ends: list[Readings] | None = None
        """For each order, the times of the constants. Most comparisons never need them."""
        self._harmless: set[int] = set()
        """The hashes of values that were compared rightly. A prepared statement must not keep the values."""
        self.are_iso = not any(map(is_in_other_spelling, constants))
        """Whether the constants compare rightly with a text that ``looks_like_iso``."""

    def _readings(self, value: str) -> list[tuple[str, Readings]]:
        """Return the times that a value can mean, each with those of the constants in the same order."""
        if self._ends is None:
            self._ends = list(zip(*map(_of_constant, self._constants), strict=True))
        found = zip(_readings(value), self._ends, strict=True)
        return [(time, ends) for time, ends in found if time is not None and any(ends)]

    def equal_to(self, value: str) -> str | None:
        """Return a constant that may be the same time as a value."""
        if hash(value) in self._harmless:
            return None
        for time, ends in self._readings(value):
            if time in ends:
                return str(self._constants[ends.index(time)])
        self._remember(value)
        return None

    def _remember(self, value: str) -> None:
        if len(self._harmless) < _HARMLESS_MAX:
            self._harmless.add(hash(value))

    def misordered(self, value: str, tests: Sequence[Callable[[Any, Any], bool]], result: bool | None) -> str | None:
        """Return a constant if the ``tests``, one for each constant, may give another result for times."""
        if hash(value) in self._harmless:
            return None
        for time, ends in self._readings(value):
            passes = all(end is None or test(time, end) for test, end in zip(tests, ends, strict=True))
            if passes is not result and (not passes or None not in ends):
                return next(str(one) for one, end in zip(self._constants, ends, strict=True) if end)
        self._remember(value)
        return None


def doubter(test: Callable[[Any, Any], bool] | None, constants: Sequence[str]) -> Callable[[str], bool]:
    """Return a function that finds the texts whose comparison with one of the constants is doubtful. ``test`` is None
    for equality."""
    if test is None:
        every = Spellings(constants)
        return lambda value: value not in constants and every.equal_to(value) is not None
    singles = [(one, Spellings([one])) for one in constants]
    return lambda value: any(own.misordered(value, [test], test(value, one)) for one, own in singles)


def notice(name: str, value: str, constant: str | None = None) -> Notice:
    """Return the warning about a value. Without a ``constant``, it was compared with a computed one."""
    from kvql.values import date_texts

    shown = shorten(value)
    operand = "…" if name == UNNAMED else name
    before_cast = "(…)" if name == UNNAMED else name
    parts = date_texts.parts_of(value.strip()) or {}
    orders = [order for order, time in zip(_ORDERS, _readings(value), strict=True) if time]
    forms = date_texts.suggestions(value.strip(), orders) if "first" in parts else []
    settings = [Json.dump({exact(operand): form}).text for form in forms or ["auto"]]
    options = " or ".join([f"WITH (date_format = {setting})" for setting in settings])
    advice = f"read the file {options}"
    if looks_like_iso(value):
        advice = "use an ISO 8601 constant, such as '2026-01-31'"
    elif "month" in parts:
        advice = f"use {before_cast}::timestamp, or {advice}"
    elif forms and "hour" not in parts:
        advice = f"use {' or '.join([f'to_date({operand}, {quote(form)})' for form in forms])}, or {advice}"
    as_text = before_cast if constant is None else shorten(str(constant))
    return WarningNotice(
        f"{name} is compared as a string, but {shown} would give a different result as a timestamp",
        f"to compare times, {advice}; to compare strings, use {as_text}::text",
    )
