"""Find the comparisons of texts that go wrong because a date is not spelled as ISO 8601 does.

A table made from a file keeps dates such as ``12/31/2025`` as they are written, and compares them as texts. Where the
day or the month may come first, a comparison is doubtful if one of the two orders gives another result.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Sequence
from typing import Any, Final

from kvql.result import Notice, WarningNotice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import quote
from kvql.values.texts import shorten

ORDERINGS: Final[dict[int, Callable[[Any, Any], bool]]] = {
    pb.OP_LT: operator.lt, pb.OP_LE: operator.le, pb.OP_GT: operator.gt, pb.OP_GE: operator.ge,
}  # fmt: skip
_ORDERS: Final = ("dmy", "mdy")
_LENGTH_MAX: Final = 64
_YEAR: Final = re.compile(r"(?<![0-9])(?:19|20|21)[0-9][0-9](?![0-9])").search
_STARTS_AS_DATE: Final = re.compile(
    r"\s*(?:[0-9]{1,4}[-/. ](?:[0-9]{1,2}(?:[-/.]|\Z)|[a-z]{3})|jan|feb|ma[ry]|apr|ju[nl]|aug|sep|oct|nov|dec"
    r"|mon|tue|wed|thu|fri|sat|sun)",
    re.IGNORECASE,
).match
"""Rejects most other texts quickly, because a prepared statement checks its constants in each execution."""
_HARMLESS_MAX: Final = 10_000
_MONTH: Final = re.compile("[0-9]{4}-(?:0[1-9]|1[0-2])").fullmatch

Readings = tuple[str | None, ...]
"""For each order of day and month: the time that a text means, as a text in UTC that sorts by time."""
_NO_DATE: Final[Readings] = (None,) * len(_ORDERS)


def looks_like_iso(text: str) -> bool:
    """Return quickly whether a text has no other spelling of a date than that of ISO 8601."""
    return text[7:8] == "-" == text[4] and text[9:10].isdigit()


def _readings(text: str) -> Readings:
    if len(text) > _LENGTH_MAX or not _STARTS_AS_DATE(text):
        return _NO_DATE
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
    """A constant needs a whole year, because ``1.10.20`` may be a version. A month sorts before its days."""
    if not isinstance(constant, str) or len(constant) > _LENGTH_MAX or not _YEAR(constant):
        return _NO_DATE
    return (str(constant),) * len(_ORDERS) if _MONTH(constant) else _readings(str(constant))


def is_date(constant: Any) -> bool:
    """Return whether a constant may be a text with a date in any spelling, or with a month such as ``2026-01``."""
    if not isinstance(constant, str) or not _STARTS_AS_DATE(constant):
        return False
    return looks_like_iso(constant) or any(_of_constant(constant))


def is_in_other_spelling(constant: Any) -> bool:
    return isinstance(constant, str) and not looks_like_iso(constant) and not _MONTH(constant) and is_date(constant)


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


def notice(name: str, value: str, constant: str) -> Notice:
    from kvql.values import date_texts

    shown = shorten(value)
    parts = date_texts.parts_of(value.strip()) or {}
    orders = [order for order, time in zip(_ORDERS, _readings(value), strict=True) if time]
    forms = date_texts.suggestions(value.strip(), orders) if "first" in parts else []
    options = " or ".join([f"WITH (date_format = {quote(form)})" for form in forms or ["auto"]])
    advice = f"read the file {options}"
    if looks_like_iso(value):
        advice = "write the constant as in ISO 8601, such as '2026-01-31'"
    elif "month" in parts:
        advice = f"write {name}::timestamp, or {advice}"
    elif forms and "hour" not in parts:
        advice = f"write {' or '.join([f'to_date({name}, {quote(form)})' for form in forms])}, or {advice}"
    return WarningNotice(
        f"{name} is compared as a text, and {shown} would have another result as a time",
        f"to compare times, {advice}; to compare texts, write {shorten(str(constant))}::text",
    )
