"""Convert timestamps to and from microseconds and text.

A timestamp is a ``datetime`` in UTC, or one of the two infinities. These are plain datetimes too, in zones that put
them beyond all others. So they are compared, sorted and grouped without any special code. Code that computes with a
timestamp, or reads its fields, must first ask ``is_infinite``.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, timezone
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.values.intervals import MICROSECOND, SplitInterval, months_and_micros, parse_interval, to_interval_micros
from kvql.values.texts import shorten

TIMES_AS_WRITTEN: Final = "as written"
"""The ``spelling`` of a file's column of times whose cells the client has not converted."""
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
FIRST: Final = datetime.min.replace(tzinfo=UTC)
LAST: Final = datetime.max.replace(tzinfo=UTC)
_BEYOND: Final = timedelta(hours=23, minutes=59)
INFINITY: Final = datetime.max.replace(tzinfo=timezone(-_BEYOND, "infinity"))
MINUS_INFINITY: Final = datetime.min.replace(tzinfo=timezone(_BEYOND, "-infinity"))
INFINITIES: Final = {"infinity": INFINITY, "+infinity": INFINITY, "-infinity": MINUS_INFINITY}


def is_infinite(value: datetime) -> bool:
    return value.tzinfo is not UTC and value in (INFINITY, MINUS_INFINITY)


def infinity_text(value: datetime) -> str:
    return "infinity" if value > EPOCH else "-infinity"


def nearest_finite(value: datetime) -> datetime:
    """Return the first or the last time for an infinity, and any other time as it is."""
    return min(max(value, FIRST), LAST)


def utc(value: datetime) -> datetime:
    """Return a time in the time zone UTC. A time without a zone is taken as UTC (``docs/reference``)."""
    if is_infinite(value):
        return value
    try:
        return value.replace(tzinfo=UTC) if value.tzinfo is None else value.astimezone(UTC)
    except OverflowError:
        raise errors.time_overflow("timestamp out of range") from None


def plain_utc(value: date) -> datetime:
    """Convert an object of a subclass of ``datetime``, such as ``pandas.Timestamp``, into a datetime in UTC.

    A date becomes its midnight in UTC.
    """
    # call methods of EPOCH and not ``datetime(…)``, because freezegun replaces that name in all modules
    try:
        if not isinstance(value, datetime):
            return EPOCH.replace(value.year, value.month, value.day)
        at = utc(value)
        if is_infinite(at):
            return INFINITIES[infinity_text(at)]
        return EPOCH.replace(at.year, at.month, at.day, at.hour, at.minute, at.second, at.microsecond)
    except (TypeError, ValueError):  # a pandas.Timestamp can lie after the year 9999
        raise errors.error(errors.INVALID, f"invalid timestamp: {value}", hint="pass None instead") from None


def to_micros(value: datetime) -> int:
    """Return a timestamp as the number of microseconds since the start of 1970 in UTC. Raise error 22003 for an
    infinity."""
    if value.tzinfo is not UTC and is_infinite(value):
        raise errors.time_overflow(f"timestamp out of range: {infinity_text(value)}")
    return (value - EPOCH) // MICROSECOND


def from_micros(micros: int) -> datetime:
    """Return the time that is ``micros`` microseconds after the start of 1970 in UTC.

    Raise error 22003 if it is outside the years 1 to 9999.
    """
    try:
        return EPOCH + timedelta(microseconds=micros)
    except OverflowError:
        raise errors.time_overflow("timestamp out of range") from None


def days_in_month(year: int, month: int) -> int:
    return 31 if month == 12 else (date(year, month + 1, 1) - date(year, month, 1)).days


def shifted(time: datetime, interval: timedelta) -> datetime:
    """Add an interval to a time, the months first. If the new month is too short for the day, take its last day."""
    if is_infinite(time):
        return time
    try:
        if type(interval) is not SplitInterval:
            return time + interval
        months, micros = months_and_micros(interval)
        year, month = divmod(time.year * 12 + time.month - 1 + months, 12)
        day = min(time.day, days_in_month(year, month + 1))
        return time.replace(year, month + 1, day) + timedelta(microseconds=micros)
    except (OverflowError, ValueError):
        raise errors.time_overflow("timestamp out of range") from None


def difference(late: datetime, early: datetime) -> timedelta:
    """Return the interval between two times. Raise error 22008 if one is infinite."""
    if is_infinite(late) or is_infinite(early):
        raise errors.error("22008", "cannot subtract infinite timestamps", hint="filter them out with isfinite(…)")
    return late - early


def clock_text(clock: time) -> str:
    """Return a time of day in the spelling in which it is stored. These texts are sorted as the times are."""
    return clock.isoformat().rstrip("0") if clock.microsecond else clock.isoformat()


DATE_PATTERN: Final = (
    r"(?!0000)[0-9]{4}-(?:(?:0[1-9]|1[0-2])-(?:0[1-9]|1[0-9]|2[0-8])|(?:0[13-9]|1[0-2])-(?:29|30)|(?:0[13578]|1[02])-31"
    r"|(?:(?<=0[48]-|[2468][048]-|[13579][26]-)|(?<=[02468][048]00-|[13579][26]00-))02-29)"
)
"""A regular expression for exactly the valid dates in the form 2026-01-02."""
TIME_PATTERN: Final = r"(?:[01][0-9]|2[0-3]):[0-5][0-9]:[0-5][0-9](?:\.(?!0{6})[0-9]{6})?"
"""The same for a time of day as ``timestamp_text`` spells it."""


def timestamp_text(value: datetime) -> str:
    """Return the text of a time in ISO 8601, in UTC with a ``Z`` at the end. Leave out a fraction of zero."""
    if is_infinite(value):
        return infinity_text(value)
    return value.astimezone(UTC).isoformat().replace("+00:00", "Z")


def parse_timestamp(text: str) -> datetime:
    """Read a date, or a date and time, in ISO 8601. A time without a zone is UTC. Raise error 22P02 for other text."""
    try:
        return utc(datetime.fromisoformat(text.strip()))
    except ValueError:
        raise errors.invalid_input(
            "timestamp", shorten(text), hint="use a value such as '2026-01-02T03:04:05Z'"
        ) from None


def timestamp_or_infinity(text: str) -> datetime:
    """Read a time in ISO 8601, or ``infinity`` with its sign. Raise error 22P02 for other text."""
    return (text[-1:] in "yY " and INFINITIES.get(text.strip().lower())) or parse_timestamp(text)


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
        raise errors.invalid_input(
            "timestamp",
            shorten(text),
            hint="use a value such as '2026-01-02T03:04:05Z', 'yesterday' or '5 minutes ago'",
        ) from None
    return from_micros(to_micros(now) - to_interval_micros(since))
