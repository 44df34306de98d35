"""Turn the values of DATE columns, which travel as their midnights in UTC, into dates.

``declared`` has the type of each column, as in ``ResultColumn.declared``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from datetime import date, datetime, time
from typing import Any, Final

import msgspec

from kvql.values.json_text import Json, is_object
from kvql.values.times import is_infinite

Row = tuple[Any, ...]
DATE: Final = "date"
DATES: Final = "date[]"
_MIDNIGHT: Final = "T00:00:00Z"
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class DateText(str):
    """The text of a date, such as ``2026-01-05``."""

    __slots__ = ()


def as_texts(declared: Sequence[str], rows: Iterable[Row]) -> Iterable[Row]:
    """Return the rows with the texts of their dates, for an output format."""
    return _converted(declared, rows, {DATE: _text, DATES: _texts})


def as_dates(declared: Sequence[str], rows: Iterable[Row]) -> Iterable[Row]:
    """Return the rows with objects of the class ``date``. Arrays must be lists already, or else they stay JSON."""
    return _converted(declared, rows, {DATE: _date, DATES: _dates})


def in_row(row: Any, columns: Sequence[str]) -> Any:
    """Return the stored row of a table with the texts of the dates in these columns."""
    if not is_object(row):
        return row
    members = _members(row.text)
    days = {name: msgspec.Raw(without_midnights(str(members[name], "utf-8"))) for name in columns if name in members}
    return Json.parse(msgspec.json.encode(members | days).decode())


def without_midnights(text: str) -> str:
    """Return the JSON text of a date, or of an array of dates, without the times."""
    return text.replace(_MIDNIGHT, "")


def _converted(declared: Sequence[str], rows: Iterable[Row], ways: dict[str, Callable[[Any], Any]]) -> Iterable[Row]:
    columns = [(at, ways[kind]) for at, kind in enumerate(declared) if kind in ways]

    def converted(row: Row) -> Row:
        values = list(row)
        for at, convert in columns:
            values[at] = convert(values[at])
        return tuple(values)

    return map(converted, rows) if columns else rows


def _date(value: Any) -> Any:
    """Leave an infinite date as it is, because ``date.max`` would be written back as a day of the year 9999."""
    is_day = type(value) is datetime and not is_infinite(value) and value.time() == time.min
    return value.date() if is_day else value


def _text(value: Any) -> Any:
    day = _date(value)
    return DateText(day.isoformat()) if type(day) is date else value


def _texts(value: Any) -> Any:
    return Json(without_midnights(value.text)) if type(value) is Json else value


def _dates(value: Any) -> Any:
    if type(value) is list:
        return list(map(_dates, value))
    is_day = type(value) is str and value.endswith(_MIDNIGHT)
    return date.fromisoformat(value.removesuffix(_MIDNIGHT)) if is_day else _texts(value)
