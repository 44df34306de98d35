"""Read the spellings of times and other types that PostgreSQL accepts, beyond ISO 8601."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.values.texts import shorten
from kvql.values.times import EPOCH
from kvql.values.zones import OFFSETS, in_zone, moment_of

_LENGTH_MAX: Final = 200
_NAMES: Final = (
    "january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november",
    "december",
)  # fmt: skip
_MONTHS: Final = {one: at for at, name in enumerate(_NAMES, 1) for one in (name, name[:3])} | {"sept": 9}
_CLOCK: Final = re.compile(r"(?<![\d+:-])t?(\d\d?):(\d\d?)(?::(\d\d?(?:\.\d*)?))?(?:\s*([ap])m\b)?", re.ASCII)
_ZONE: Final = re.compile(r"\s(?:([+-])(\d\d?)(?::?(\d\d))?(?::(\d\d))?|([a-z]+/[\w/+-]+|[a-z]{1,5}))\s*$", re.ASCII)
_WEEKDAY: Final = re.compile(r"^(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*")


class OutOfRangeError(ValueError):
    """A text has the form of a time, but there is no such day or hour."""


def invalid(kind: str, text: str) -> Error:
    return errors.invalid_input(kind, shorten(text))


def read_time(text: str, day: datetime | None = None, *, day_first: bool = False) -> datetime:
    """Read a date with an optional time and zone. Without a zone, the result has none. ``day`` stands in for a missing
    date. Raise ``ValueError`` for other text."""
    if len(text) > _LENGTH_MAX:
        raise ValueError
    rest = re.sub(r"(?<=\d)t(?=\d)", " ", _WEEKDAY.sub("", text.strip().lower()))
    rest = re.sub(r"^(\d{4}-\d\d-\d\d)(?=[z+])", r"\1 ", rest)
    if rest == "epoch":
        return EPOCH
    since = timedelta()
    if clock := _CLOCK.search(rest):
        since, rest = _since_midnight(clock), f"{rest[: clock.start()]} {rest[clock.end() :]}"
    zone = _ZONE.search(rest)
    rest = rest[: zone.start()] if zone else rest
    try:
        local = (day if day and clock and not rest.strip() else _day(rest, day_first)) + since
    except OverflowError:
        raise OutOfRangeError from None
    if zone is None:
        return local
    sign, hours, minutes, seconds, name = zone.groups("0")
    if "/" in name:
        return in_zone(name, moment_of(name, local))
    if name != "0" and name not in OFFSETS:
        raise ValueError
    offset = timedelta(hours=OFFSETS.get(name, int(hours)), minutes=int(minutes), seconds=int(seconds))
    return local.replace(tzinfo=timezone(-offset if sign == "-" else offset))


def _since_midnight(clock: re.Match[str]) -> timedelta:
    hour, minute, second = int(clock[1]), int(clock[2]), Decimal(clock[3] or 0)
    if minute > 59 or second > 60 or (hour, minute, second) > (24, 0, 0) or (clock[4] and hour > 12):
        raise OutOfRangeError
    hour = hour % 12 + 12 * (clock[4] == "p") if clock[4] else hour
    return timedelta(hours=hour, minutes=minute, microseconds=round(second * 1_000_000))


def _day(text: str, day_first: bool) -> datetime:
    """Read year, month and day. If the year is last, a month in digits is first, unless ``day_first``."""
    text = text.strip(" ,")
    parts = [text[:4], text[4:6], text[6:]] if len(text) == 8 and text.isdigit() else re.split(r"[-/.,\s]+", text)
    first, second, _ = parts
    if not all(part in _MONTHS or (part.isascii() and part.isdigit()) for part in parts):
        raise ValueError
    if first.isdigit() and len(first) > 2:
        year, month, day = parts
    elif second in _MONTHS or (day_first and first not in _MONTHS):
        day, month, year = parts
    else:
        month, day, year = parts
    century = 0 if len(year) > 2 else 2000 if int(year) < 70 else 1900
    numbers = century + int(year), _MONTHS.get(month) or int(month), int(day)
    try:
        return datetime(*numbers, tzinfo=UTC).replace(tzinfo=None)
    except ValueError:
        raise OutOfRangeError from None


def unescaped_bytes(text: str) -> bytes:
    """Read bytes in which a backslash begins three octal digits, or is doubled."""

    def byte(escape: re.Match[bytes]) -> bytes:
        if not escape[1]:
            raise invalid("bytea", text)
        return b"\\" if escape[1] == b"\\" else bytes([int(escape[1], 8)])

    return re.sub(rb"\\(\\|[0-3][0-7][0-7])?", byte, text.encode())
