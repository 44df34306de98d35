"""Define DuckDB's functions for calendar units, such as ``year``, ``date_diff`` and ``time_bucket``."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Final

from kvql import errors
from kvql.values import Type, to_micros
from kvql.values.intervals import DAY, parts_of
from kvql.values.texts import shorten
from kvql.values.times import days_in_month, is_infinite
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.signatures import BIGINT, INTERVAL, ONLY_INTERVAL, TEXT, TIME, Signature
from kvql_server.sql.functions.percent_formats import format_time
from kvql_server.sql.functions.strftime import in_session_zone
from kvql_server.sql.functions.times import DATE_RESULT, date_bin, field_of, interval_fields, local_if_given

_FIELDS: Final = ("year", "quarter", "month", "week", "day", "hour", "minute", "second")
_MONTHS: Final = {"year": 12, "quarter": 3, "month": 1}
_DURATIONS: Final = {
    "hour": timedelta(hours=1),
    "minute": timedelta(minutes=1),
    "second": timedelta(seconds=1),
    "millisecond": timedelta(milliseconds=1),
    "microsecond": timedelta(microseconds=1),
}
_UNITS: Final = (*_MONTHS, "week", "day", *_DURATIONS)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MONDAY: Final = datetime(2000, 1, 3, tzinfo=UTC)


def _field(unit: str, time: datetime) -> int | None:
    value = None if is_infinite(time) else field_of(float, unit, time)
    return None if value is None else int(value)


_FIELD_HELP: Final = Help(
    "times",
    ", ".join([f"{unit}(time)" for unit in _FIELDS]),
    "Returns one field of a time as an integer. Weeks are numbered as in ISO 8601.",
    ["year(DATE '2026-01-02')"],
)
for _unit in _FIELDS:
    define(_unit, [Signature([TIME], Type.INTEGER, partial(_field, _unit))], _FIELD_HELP, postgres=in_session_zone)


_WEEKDAY_HELP: Final = Help(
    "times", "dayofweek(time)", "Returns the day of the week, from 0 for Sunday to 6.", ["dayofweek(DATE '2026-01-02')"]
)
for _function in ("dayofweek", "weekday"):
    define(
        _function, [Signature([TIME], Type.INTEGER, partial(_field, "dow"))], _WEEKDAY_HELP, postgres=in_session_zone
    )
define(
    "dayofyear",
    [Signature([TIME], Type.INTEGER, partial(_field, "doy"))],
    Help("times", "dayofyear(time)", "Returns the day of the year, from 1.", ["dayofyear(DATE '2026-02-01')"]),
    postgres=in_session_zone,
)


def _micros(value: datetime | timedelta) -> int | None:
    """Return the microseconds since 1970, or in an interval, where DuckDB counts every month as 30 days."""
    if isinstance(value, datetime):
        return None if is_infinite(value) else to_micros(value)
    months, days, micros = parts_of(value)
    return (months * 30 + days) * DAY + micros


def epoch(value: datetime | timedelta) -> float | None:
    if isinstance(value, timedelta):
        return float(interval_fields(value)["epoch"])
    return None if (micros := _micros(value)) is None else micros / 1e6


def epoch_ms(value: datetime | timedelta) -> int | None:
    """Round a time to the nearest millisecond, but truncate an interval, as DuckDB does."""
    if (micros := _micros(value)) is None:
        return None
    milliseconds = (abs(micros) + (500 if isinstance(value, datetime) else 0)) // 1000
    return -milliseconds if micros < 0 else milliseconds


def _from_epoch_ms(milliseconds: int) -> datetime:
    try:
        return _EPOCH + timedelta(milliseconds=milliseconds)
    except OverflowError:
        raise errors.time_overflow("timestamp out of range") from None


def last_day(time: datetime) -> datetime | None:
    if is_infinite(time):
        return None
    return datetime(time.year, time.month, days_in_month(time.year, time.month), tzinfo=UTC)


define(
    "epoch",
    [Signature([TIME], Type.FLOAT, epoch), Signature([ONLY_INTERVAL], Type.FLOAT, epoch)],
    Help("times", "epoch(time)", "Returns the seconds since 1970, or in an interval.", ["epoch(DATE '2026-01-02')"]),
)
define(
    "epoch_ms",
    [
        Signature([TIME], "int8", epoch_ms),
        Signature([ONLY_INTERVAL], "int8", epoch_ms),
        Signature([BIGINT], "timestamp", _from_epoch_ms),
    ],
    Help(
        "times",
        "epoch_ms(time), epoch_ms(integer)",
        "Returns the milliseconds since 1970, or in an interval. Given an integer, it returns the time instead.",
        ["epoch_ms(1767323045000)"],
    ),
)
define(
    "last_day",
    [Signature([TIME], DATE_RESULT, last_day)],
    Help("times", "last_day(time)", "Returns the last day of the month, as a date.", ["last_day(DATE '2028-02-10')"]),
    postgres=in_session_zone,
)


def _name(specifier: str, time: datetime) -> str | None:
    return None if is_infinite(time) else format_time(time, specifier)


_NAME_HELP: Final = Help(
    "times",
    "dayname(time), monthname(time)",
    "Returns the English name of the weekday or month.",
    ["dayname(DATE '2026-01-02')"],
)
define("dayname", [Signature([TIME], Type.TEXT, partial(_name, "%A"))], _NAME_HELP, postgres=in_session_zone)
define("monthname", [Signature([TIME], Type.TEXT, partial(_name, "%B"))], _NAME_HELP, postgres=in_session_zone)


def _period_number(unit: str, time: datetime) -> int:
    """Number the months, days or other periods consecutively, and return the one that contains a time."""
    if unit in _MONTHS:
        return (time.year * 12 + time.month - 1) // _MONTHS[unit]
    if unit == "day":
        return time.toordinal()
    return (time - _MONDAY) // _DURATIONS[unit]


def date_diff(written_unit: str, start: datetime, end: datetime) -> int | None:
    unit = written_unit.lower().removesuffix("s")
    if unit not in _UNITS:
        message = f"unit {shorten(written_unit)} is not supported by date_diff"
        raise errors.error(errors.INVALID, message, hint=f"the units are {', '.join(_UNITS)}")
    if is_infinite(start) or is_infinite(end):
        return None
    if unit == "week":
        return int((end.toordinal() - start.toordinal()) / 7)
    return _period_number(unit, end) - _period_number(unit, start)


define(
    "date_diff",
    [Signature([TEXT, TIME, TIME], "int8", date_diff)],
    Help(
        "times",
        "date_diff(unit, start, end)",
        "Counts the boundaries of a unit, from `year` to `microsecond`, between two times. For `week`, it counts "
        "complete periods of seven days instead, as DuckDB does.",
        ["date_diff('month', '2026-01-31', '2026-02-01')"],
    ),
    postgres=in_session_zone,
)
define(
    "time_bucket",
    [Signature([INTERVAL, TIME], local_if_given, partial(date_bin, origin=_MONDAY))],
    Help(
        "times",
        "time_bucket(length, time)",
        "Works like `date_bin`, counting from Monday, 3 January 2000 in UTC.",
        ["time_bucket(INTERVAL '6 hours', '2026-01-02T08:44:05Z')"],
    ),
)
