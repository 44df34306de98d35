"""Convert timestamps and intervals to and from microseconds and text."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.values.limits import INTEGER_MAX
from kvql.values.texts import shorten

if TYPE_CHECKING:
    from fractions import Fraction

EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
MICROSECOND: Final = timedelta(microseconds=1)
_MONTH: Final = 30 * 86_400_000_000


def utc(value: datetime) -> datetime:
    """Return a time in the time zone UTC. A time without a zone is taken as UTC (``docs/reference``)."""
    try:
        return value.replace(tzinfo=UTC) if value.tzinfo is None else value.astimezone(UTC)
    except OverflowError:
        raise errors.error(errors.OVERFLOW, "timestamp out of range") from None


def plain_utc(value: date) -> datetime:
    """Convert an object of a subclass of ``datetime``, such as ``pandas.Timestamp``, into a datetime in UTC.

    A date becomes its midnight in UTC.
    """
    # call methods of EPOCH and not ``datetime(…)``, because freezegun replaces that name in all modules
    try:
        if not isinstance(value, datetime):
            return EPOCH.replace(value.year, value.month, value.day)
        at = utc(value)
        return EPOCH.replace(at.year, at.month, at.day, at.hour, at.minute, at.second, at.microsecond)
    except (TypeError, ValueError):  # a pandas.Timestamp can lie after the year 9999
        raise errors.error(errors.INVALID, f"not a time: {value}", hint="pass None instead") from None


def to_micros(value: datetime) -> int:
    """Return a timestamp as the number of microseconds since the start of 1970 in UTC."""
    return (value - EPOCH) // MICROSECOND


def from_micros(micros: int) -> datetime:
    """Return the time that is ``micros`` microseconds after the start of 1970 in UTC.

    Raise error 22003 if it is outside the years 1 to 9999.
    """
    try:
        return EPOCH + timedelta(microseconds=micros)
    except OverflowError:
        raise errors.error(errors.OVERFLOW, "timestamp out of range") from None


class Months(timedelta):
    """An interval with months, whose length depends on the time to which it is added.

    As a ``timedelta``, it has 30 days for each month. Intervals are compared in this form, and sent to clients.
    """

    __slots__ = ("months",)
    months: int


def interval_of(micros: int, months: int = 0) -> timedelta:
    """Return an interval of so many microseconds and months. Raise error 22003 if it does not fit into 64 bits."""
    length = micros + months * _MONTH
    if abs(length) > INTEGER_MAX or abs(micros) > INTEGER_MAX:
        raise errors.error(errors.OVERFLOW, "interval out of range")
    if not months:
        return timedelta(microseconds=micros)
    interval = Months(microseconds=length)
    interval.months = months
    return interval


def interval_parts(value: timedelta) -> tuple[int, int]:
    """Return the months of an interval, and the microseconds that it has besides them."""
    months = value.months if type(value) is Months else 0
    return months, value // MICROSECOND - months * _MONTH


def without_months(rows: list[Any]) -> list[Any]:
    """Return rows as they arrive over a network: each interval is a plain ``timedelta``."""
    if Months not in map(type, chain.from_iterable(rows)):
        return rows
    return [tuple([interval_of(v // MICROSECOND) if type(v) is Months else v for v in row]) for row in rows]


def scaled_interval(micros: Fraction, months: Fraction) -> timedelta:
    """Return an interval from parts that need not be whole. A fraction of a month is that fraction of 30 days."""
    whole = int(round(months, 6))
    return interval_of(round(micros + (months - whole) * _MONTH), whole)


def days_in_month(year: int, month: int) -> int:
    return 31 if month == 12 else (date(year, month + 1, 1) - date(year, month, 1)).days


def shifted(time: datetime, interval: timedelta) -> datetime:
    """Add an interval to a time, the months first. If the new month is too short for the day, take its last day."""
    try:
        if type(interval) is not Months:
            return time + interval
        months, micros = interval_parts(interval)
        year, month = divmod(time.year * 12 + time.month - 1 + months, 12)
        day = min(time.day, days_in_month(year, month + 1))
        return time.replace(year, month + 1, day) + timedelta(microseconds=micros)
    except (OverflowError, ValueError):
        raise errors.error(errors.OVERFLOW, "timestamp out of range") from None


def to_interval_micros(value: timedelta) -> int:
    """Return the length of an interval in microseconds."""
    return value // MICROSECOND


def clock_text(clock: time) -> str:
    """Return a time of day in the spelling in which it is stored. These texts are sorted as the times are."""
    return clock.isoformat().rstrip("0") if clock.microsecond else clock.isoformat()


def timestamp_text(value: datetime) -> str:
    """Return the text of a time in ISO 8601, in UTC with a ``Z`` at the end. Leave out a fraction of zero."""
    return value.astimezone(UTC).isoformat().replace("+00:00", "Z")


def interval_text(value: timedelta) -> str:
    """Return the text of an interval as PostgreSQL writes it: ``'1 day 2 hours 0.5 seconds'``."""
    months, micros = interval_parts(value)
    parts = [
        f"{'-' if months < 0 else ''}{count} {unit}{'s' if count != 1 else ''}"
        for count, unit in zip(divmod(abs(months), 12), ("year", "month"), strict=True)
        if count
    ]
    sign, micros = ("-", -micros) if micros < 0 else ("", micros)
    for unit, size in (("day", 86_400_000_000), ("hour", 3_600_000_000), ("minute", 60_000_000)):
        count, micros = divmod(micros, size)
        if count:
            parts.append(f"{sign}{count} {unit}{'s' if count != 1 else ''}")
    if micros or not parts:
        seconds, fraction = divmod(micros, 1_000_000)
        text = f"{seconds}.{fraction:06d}".rstrip("0") if fraction else str(seconds)
        parts.append(f"{sign}{text} {'second' if text == '1' else 'seconds'}")
    return " ".join(parts)


def parse_timestamp(text: str) -> datetime:
    """Read a date, or a date and time, in ISO 8601. A time without a zone is UTC. Raise error 22P02 for other text."""
    try:
        return utc(datetime.fromisoformat(text.strip()))
    except ValueError:
        raise errors.error(
            errors.BAD_CAST,
            f"invalid input syntax for type timestamp: {shorten(text)}",
            hint="write it as '2026-01-02T03:04:05Z'",
        ) from None


_MIDNIGHTS: Final = {"today": 0, "yesterday": 1}


def parse_past(text: str, now: datetime) -> datetime:
    """Read an earlier time, as ``AS OF TIMESTAMP`` takes it.

    It is a timestamp, ``'yesterday'`` or ``'today'`` (their start in UTC), or the time since then: ``'5 minutes ago'``
    or ``'5m'``. Raise error 22P02 for other text.
    """
    word = text.strip().lower()
    if word in _MIDNIGHTS:
        return now.replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=_MIDNIGHTS[word])
    with suppress(Error):
        return parse_timestamp(text)
    try:
        since = parse_interval(word.removesuffix("ago"))
    except Error:
        raise errors.error(
            errors.BAD_CAST,
            f"invalid input syntax for type timestamp: {shorten(text)}",
            hint="write it as '2026-01-02T03:04:05Z', 'yesterday' or '5 minutes ago'",
        ) from None
    return from_micros(to_micros(now) - to_interval_micros(since))


_UNITS: Final[dict[str, int]] = {
    "us": 1, "microsecond": 1, "microseconds": 1, "ms": 1_000, "millisecond": 1_000, "milliseconds": 1_000,
    "s": 1_000_000, "sec": 1_000_000, "secs": 1_000_000, "second": 1_000_000, "seconds": 1_000_000,
    "m": 60_000_000, "min": 60_000_000, "mins": 60_000_000, "minute": 60_000_000, "minutes": 60_000_000,
    "h": 3_600_000_000, "hr": 3_600_000_000, "hrs": 3_600_000_000, "hour": 3_600_000_000, "hours": 3_600_000_000,
    "d": 86_400_000_000, "day": 86_400_000_000, "days": 86_400_000_000,
    "w": 604_800_000_000, "week": 604_800_000_000, "weeks": 604_800_000_000,
}  # fmt: skip
_MONTHS: Final[dict[str, int]] = {
    "mon": 1, "mons": 1, "month": 1, "months": 1, "y": 12, "yr": 12, "yrs": 12, "year": 12, "years": 12,
    "decade": 120, "decades": 120, "century": 1200, "centuries": 1200,
}  # fmt: skip
_INTERVAL_PART: Final = re.compile(
    r"\s*(?:([+-]?[0-9]{1,15}(?:\.[0-9]{1,6})?)\s*([A-Za-z]{1,12})(?![A-Za-z])"
    r"|([+-]?)([0-9]{1,9}):([0-5]?[0-9])(?::([0-5]?[0-9](?:\.[0-9]{1,6})?))?(?!\S))"
)


def parse_interval(text: str, *, with_months: bool = False) -> timedelta:
    """Read an interval: ``'5 minutes'``, ``'1 day 2 hours'``, ``'90s'``, ``'1 day 02:30:00'``. Raise error 22P02 for
    other text, and for months and years unless they are allowed."""
    micros, months, at = 0, 0, 0
    stripped = text.strip()
    while at < len(stripped) or not at:
        part = _INTERVAL_PART.match(stripped, at)
        unit = (part[2] or "").lower() if part else ""
        if part and unit in _UNITS:
            micros += int(Decimal(part[1]) * _UNITS[unit])
        elif part and unit in _MONTHS and with_months:
            count = Decimal(part[1]) * _MONTHS[unit]
            whole = int(count) if _MONTHS[unit] == 1 else round(count)
            months += whole
            micros += int((count - whole) * _MONTH) if _MONTHS[unit] == 1 else 0
        elif part and not unit:
            seconds = int(part[4]) * 3600 + int(part[5]) * 60 + Decimal(part[6] or 0)
            micros += int(seconds * 1_000_000) * (-1 if part[3] == "-" else 1)
        else:
            units = f"{'years, months, ' if with_months else ''}weeks, days, hours, minutes, seconds, milliseconds"
            raise errors.error(
                errors.BAD_CAST,
                f"invalid input syntax for type interval: {shorten(text)}",
                hint=f"write it as '5 minutes'; the units are {units}" if stripped else "write it as '5 minutes'",
            )
        at = part.end()
    return interval_of(micros, months)


def spelt_timestamp(text: str) -> datetime:
    """Read a time also in other spellings than ISO 8601, unless day and month could be in either order."""
    try:
        return parse_timestamp(text)
    except Error:
        from kvql.values.spellings import read_time

        if not re.match(r"\s*\d\d?[-/. ]+\d", text):
            with suppress(ValueError):
                return utc(read_time(text))
        raise


def spelt_interval(text: str) -> timedelta:
    """Read an interval in any of PostgreSQL's spellings."""
    try:
        return parse_interval(text, with_months=True)
    except Error:
        from kvql.values.spellings import read_interval

        with suppress(ValueError):
            return read_interval(text)
        raise
