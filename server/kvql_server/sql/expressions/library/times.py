"""Define the functions for times and intervals. All of them compute in UTC, unless they are given a time zone."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from functools import partial
from time import monotonic, sleep
from typing import Any, Final, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.values import Type, from_micros, interval_of, to_interval_micros, to_micros, utc
from kvql.values.intervals import DAY, HOUR, MINUTE, SECOND, divided, folded, interval_with, months_and_micros, parts_of
from kvql.values.times import INFINITY, MINUS_INFINITY, days_in_month, difference, is_infinite
from kvql_server.sql.expressions.library import casts, operators
from kvql_server.sql.expressions.library.signatures import FLOAT, INTEGER, INTERVAL, TEXT, TIME, define

T = TypeVar("T")
_SPELLINGS: Final = {"centuries": "century", "millennia": "millennium", "min": "minute", "sec": "second"}


def _out_of_range() -> Error:
    return errors.time_overflow("timestamp out of range")


def _unit(units: Mapping[str, T], name: str, kind: str = "timestamp") -> T:
    """Return the entry for a unit, which can also be written in the plural. An unknown unit raises error 22023."""
    word = name[:17].lower()
    found = units.get(_SPELLINGS.get(word) or word.removesuffix("s"))
    if found is None:
        shown = name if len(name) <= 16 else name[:13] + "..."
        raise errors.error(errors.INVALID, f"{kind} units {shown!r} not recognized", hint=f"one of {', '.join(units)}")
    return found


# ── zones ─────────────────────────────────────────────────────────────────────────────────────────────────────────


@define("timezone", Type.TIMESTAMP, TEXT, TIME)
def at_zone(zone: str, time: datetime) -> datetime:
    from kvql.values.zones import by_name, on_clocks_of

    return on_clocks_of(by_name(zone), time)


@define("timezone", Type.TIMESTAMP, INTERVAL, TIME)
def at_offset(offset: timedelta, time: datetime) -> datetime:
    return time if is_infinite(time) else from_micros(to_micros(time) + to_interval_micros(offset))


# ── the start of a period ─────────────────────────────────────────────────────────────────────────────────────────


@define("date", Type.TIMESTAMP, TIME)
def _to_day(time: datetime) -> datetime:
    return time if is_infinite(time) else time.replace(hour=0, minute=0, second=0, microsecond=0, fold=0)


def _to_year(time: datetime, year: int) -> datetime:
    if year < 1:
        raise _out_of_range()
    return _to_day(time).replace(year=year, month=1, day=1)


_TRUNCATED: Final[dict[str, Callable[[datetime], datetime]]] = {
    "microsecond": lambda time: time,
    "millisecond": lambda time: time.replace(microsecond=time.microsecond // 1000 * 1000),
    "second": lambda time: time.replace(microsecond=0),
    "minute": lambda time: time.replace(second=0, microsecond=0),
    "hour": lambda time: time.replace(minute=0, second=0, microsecond=0),
    "day": _to_day,
    "week": lambda time: _to_day(time) - timedelta(days=time.weekday()),
    "month": lambda time: _to_day(time).replace(day=1),
    "quarter": lambda time: _to_day(time).replace(month=(time.month - 1) // 3 * 3 + 1, day=1),
    "year": lambda time: _to_year(time, time.year),
    "decade": lambda time: _to_year(time, time.year // 10 * 10),
    "century": lambda time: _to_year(time, (time.year - 1) // 100 * 100 + 1),
    "millennium": lambda time: _to_year(time, (time.year - 1) // 1000 * 1000 + 1),
}


@define("date_trunc", Type.TIMESTAMP, TEXT, TIME, TEXT, optional=1)
def date_trunc(unit: str, time: datetime, zone: str | None = None) -> datetime:
    """Return the start of the hour, day, month or other unit that contains a time. A week starts on Monday, and a
    century in its year 1."""
    truncated = _TRUNCATED.get(unit) or _unit(_TRUNCATED, unit)
    if is_infinite(time):
        return time
    if zone is None:
        return truncated(time)
    from kvql.values.zones import in_zone

    return utc(truncated(in_zone(zone, time)))


_LENGTHS: Final = {"microsecond": 1, "millisecond": 1_000, "second": SECOND, "minute": MINUTE, "hour": HOUR, "day": DAY}
_MONTHS: Final = {"month": 1, "quarter": 3, "year": 12, "decade": 120, "century": 1200, "millennium": 12_000}


def truncated_interval(unit: str, interval: timedelta) -> timedelta:
    months, days, micros = parts_of(interval)
    name = _unit({one: one for one in _LENGTHS | _MONTHS}, unit, "interval")
    if name in _MONTHS:
        return interval_with(months - divided(months, _MONTHS[name])[1], 0, 0)
    return interval_with(months, days, 0 if name == "day" else micros - divided(micros, _LENGTHS[name])[1])


define("date_trunc", Type.INTERVAL, TEXT, {Type.INTERVAL: folded})(truncated_interval)


@define("date_bin", Type.TIMESTAMP, INTERVAL, TIME, TIME)
def date_bin(stride: timedelta, time: datetime, origin: datetime) -> datetime:
    months, micros = months_and_micros(stride)
    if months:
        message = "timestamps cannot be binned into intervals containing months or years"
        raise errors.error(errors.INVALID, message, hint="use date_trunc('month', …)")
    if micros <= 0:
        raise errors.error(errors.INVALID, "stride must be greater than zero")
    if is_infinite(time):
        return time
    return from_micros(to_micros(time) - to_interval_micros(difference(time, origin)) % micros)


# ── fields ────────────────────────────────────────────────────────────────────────────────────────────────────────


def _seconds(micros: int, places: int = 6) -> Decimal:
    return Decimal(micros).scaleb(-places)


def offset_of(time: datetime) -> int:
    """Return the seconds by which the zone of a time is ahead of UTC."""
    return int((time.utcoffset() or timedelta()).total_seconds())


_OF_TIME: Final[dict[str, Callable[[datetime], int | Decimal]]] = {
    "microsecond": lambda time: time.second * SECOND + time.microsecond,
    "millisecond": lambda time: _seconds(time.second * SECOND + time.microsecond, 3),
    "second": lambda time: _seconds(time.second * SECOND + time.microsecond),
    "minute": lambda time: time.minute,
    "hour": lambda time: time.hour,
    "day": lambda time: time.day,
    "dow": lambda time: time.isoweekday() % 7,
    "isodow": lambda time: time.isoweekday(),
    "doy": lambda time: time.timetuple().tm_yday,
    "week": lambda time: time.isocalendar().week,
    "month": lambda time: time.month,
    "quarter": lambda time: (time.month + 2) // 3,
    "year": lambda time: time.year,
    "isoyear": lambda time: time.isocalendar().year,
    "decade": lambda time: time.year // 10,
    "century": lambda time: (time.year + 99) // 100,
    "millennium": lambda time: (time.year + 999) // 1000,
    "epoch": lambda time: _seconds(to_micros(time)),
    "timezone": offset_of,
    "timezone_hour": lambda time: divided(offset_of(time), 3600)[0],
    "timezone_minute": lambda time: divided(offset_of(time), 3600)[1] // 60,
}


def interval_fields(interval: timedelta) -> dict[str, int | Decimal]:
    """Return the fields of an interval by their names."""
    months, day, micros = parts_of(interval)
    years, month = divided(months, 12)
    hour, rest = divided(micros, HOUR)
    minute, rest = divided(rest, MINUTE)
    return {
        "microsecond": rest, "millisecond": _seconds(rest, 3), "second": _seconds(rest), "minute": minute,
        "hour": hour, "day": day, "month": month, "quarter": divided(month, 3)[0] + 1, "year": years,
        "decade": divided(years, 10)[0], "century": divided(years, 100)[0], "millennium": divided(years, 1000)[0],
        "epoch": _seconds(micros + years * (365 * DAY + 6 * HOUR) + (month * 30 + day) * DAY),
    }  # fmt: skip


_RISING: Final = [_OF_TIME[unit] for unit in ("year", "isoyear", "decade", "century", "millennium", "epoch")]
"""The fields that are infinite for an infinite time. The others, which repeat, are NULL."""


def field_of(number: type[Decimal | float], unit: str, value: datetime | timedelta) -> Decimal | float | None:
    """Return a field as a number of this type. An infinite one is always a float."""
    if isinstance(value, timedelta):
        return number(_unit(interval_fields(value), unit, "interval"))
    take = _OF_TIME.get(unit) or _unit(_OF_TIME, unit)
    if not is_infinite(value):
        return number(take(value))
    if take not in _RISING:
        return None
    return math.inf if value == INFINITY else -math.inf


define("extract", Type.DECIMAL, TEXT, {**INTERVAL, **TIME, Type.INTERVAL: folded})(partial(field_of, Decimal))
define("date_part", Type.FLOAT, TEXT, {**INTERVAL, **TIME, Type.INTERVAL: folded})(partial(field_of, float))


@define("age", Type.INTERVAL, TIME, TIME)
def age(late: datetime, early: datetime) -> timedelta:
    """Return the difference of two times in months and days. A month that is not complete has the length of the month
    of the earlier time."""
    sign = 1
    if difference(late, early) < timedelta():
        sign, late, early = -1, early, late
    months = (late.year - early.year) * 12 + late.month - early.month
    micros = to_interval_micros((late - date_trunc("month", late)) - (early - date_trunc("month", early)))
    if micros < 0:
        months, micros = months - 1, micros + days_in_month(early.year, early.month) * DAY
    return interval_of(sign * micros, sign * months)


# ── new times ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _micros(seconds: float) -> int:
    try:
        return round(Fraction(seconds) * SECOND)
    except (ValueError, OverflowError):
        raise _out_of_range() from None


@define("to_timestamp", Type.TIMESTAMP, FLOAT)
def of_seconds(seconds: float) -> datetime:
    if math.isinf(seconds):
        return INFINITY if seconds > 0 else MINUS_INFINITY
    return from_micros(_micros(seconds))


@define("make_date", Type.TIMESTAMP, INTEGER, INTEGER, INTEGER)
@define("make_timestamp", Type.TIMESTAMP, *[INTEGER] * 5, FLOAT)
@define("make_timestamptz", Type.TIMESTAMP, *[INTEGER] * 5, FLOAT, TEXT, optional=1)
def make_time(
    year: int, month: int, day: int, hour: int = 0, minute: int = 0, seconds: float = 0, zone: str = "UTC"
) -> datetime:
    try:
        if not 0 <= seconds <= 60:
            raise ValueError
        clock = datetime(year, month, day, hour, minute, tzinfo=UTC) + timedelta(microseconds=_micros(seconds))
    except (ValueError, OverflowError):
        shown = f"{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{seconds:02g}"
        error = errors.error(errors.INVALID, f"date/time field value out of range: {shown}")
        raise error.about(specific_sqlstate=errors.TIME_OVERFLOW) from None
    from kvql.values.zones import moment_of

    return moment_of(zone, clock)


def make_interval(
    years: int = 0, months: int = 0, weeks: int = 0, days: int = 0, hours: int = 0, minutes: int = 0, seconds: float = 0
) -> timedelta:
    return interval_with(years * 12 + months, weeks * 7 + days, hours * HOUR + minutes * MINUTE + _micros(seconds))


define("make_interval", Type.INTERVAL, *[INTEGER] * 6, FLOAT, optional=7)(lambda *parts: folded(make_interval(*parts)))
define("make_time", "time", INTEGER, INTEGER, FLOAT)(lambda *clock: casts.caster("time")(make_time(2000, 1, 1, *clock)))
define("isfinite", Type.BOOLEAN, {**INTERVAL, **TIME})(
    lambda value: type(value) is not datetime or not is_infinite(value)
)
define("justify_hours", Type.INTERVAL, INTERVAL)(folded)


@define("justify_days justify_interval", Type.INTERVAL, INTERVAL)
def justified(interval: timedelta) -> timedelta:
    months, micros = divided(to_interval_micros(interval), 30 * DAY)
    return interval_of(micros, months)


@define("overlaps", Type.BOOLEAN, *[TIME, {**INTERVAL, **TIME}] * 2)
def overlaps(*ends: Any) -> bool:
    early, late = sorted(
        sorted((start, operators.add(start, end) if isinstance(end, timedelta) else end))
        for start, end in (ends[:2], ends[2:])
    )
    return bool(early[0] == late[0] or late[0] < early[1])


@define("pg_sleep", "void", FLOAT, takes_call=True)
def wait(call: Any, seconds: float) -> str:
    """Wait, until the statement is cancelled at the latest. A server does this in the thread of the user."""
    if call.work.yields and threading.current_thread() is threading.main_thread():
        raise errors.error(errors.NOT_SUPPORTED, "pg_sleep is not supported here", hint="write SELECT pg_sleep(1)")
    end = monotonic() + seconds
    while (left := end - monotonic()) > 0:
        call.work.check()
        sleep(min(left, 0.02))
    return ""
