"""Find time zones by their names, and convert between a moment and what the clocks of a zone show."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from functools import cache, lru_cache
from typing import Any, Final

from kvql import errors
from kvql.values.intervals import interval_of, interval_with, parts_of
from kvql.values.texts import shorten
from kvql.values.times import is_infinite, utc

_NAME: Final = r"(?a)[A-Z][\w+-]{0,30}(?:/[A-Z][\w+-]{0,30}){0,2}"
"""Matches the names of the time zone database, but no path to another file."""
_POSIX: Final = r"(?ai)(?:UTC|GMT|<[-+:\w]{1,9}>)?([+-]?)([01]?\d)(?::([0-5]\d))?"
_ISO: Final = r"(?a)([+-])([01]?\d)(?::?([0-5]\d))?"
OFFSETS: Final[dict[str, float]] = {
    "z": 0, "zulu": 0, "ut": 0, "uct": 0, "utc": 0, "gmt": 0, "wet": 0, "bst": 1, "cet": 1, "met": 1, "wat": 1,
    "cest": 2, "mest": 2, "eet": 2, "ist": 2, "sast": 2, "eest": 3, "idt": 3, "eat": 3, "msk": 3, "pkt": 5,
    "ict": 7, "hkt": 8, "sgt": 8, "pht": 8, "awst": 8, "jst": 9, "kst": 9, "acst": 9.5, "aest": 10, "acdt": 10.5,
    "aedt": 11, "nzst": 12, "nzdt": 13, "ndt": -2.5, "adt": -3, "brt": -3, "nst": -3.5, "ast": -4, "edt": -4, "est": -5,
    "cdt": -5, "cst": -6, "mdt": -6, "mst": -7, "pdt": -7, "pst": -8, "akdt": -8, "akst": -9, "hst": -10,
}  # fmt: skip
"""The usual abbreviations of PostgreSQL's default set, with their hours ahead of UTC. Its IST is that of Israel."""


@lru_cache(maxsize=1024)
def zone_named(name: str) -> tzinfo:
    """Return the time zone with this name, in upper or lower case. As in PostgreSQL, ``UTC+2`` lies west of Greenwich.
    An unknown name raises error 22023."""
    if name.upper() in ("UTC", "Z"):
        return UTC
    if offset := re.fullmatch(_POSIX, name):
        return timezone(timedelta(hours=int(offset[2]), minutes=int(offset[3] or 0)) * (1 if offset[1] == "-" else -1))
    import zoneinfo

    if re.fullmatch(_NAME, name):
        with suppress(zoneinfo.ZoneInfoNotFoundError, ValueError, OSError):
            return zoneinfo.ZoneInfo(name)
    if name.lower() in _names():
        return zoneinfo.ZoneInfo(_names()[name.lower()])
    raise _unknown(name)


def _unknown(name: str) -> errors.Error:
    hint = "use a name such as 'Europe/Berlin', or an offset as an interval: INTERVAL '2 hours'"
    if not _names():
        from kvql.support.packages import install_hint

        hint = f"this system has no time zone database; {install_hint('tzdata')}"
    return errors.error(errors.INVALID, f"time zone {shorten(name)} not recognized", hint=hint)


@cache
def _names() -> dict[str, str]:
    """Return the names of all zones by their lower case. This opens hundreds of files."""
    import zoneinfo

    return {name.lower(): name for name in zoneinfo.available_timezones() if re.fullmatch(_NAME, name)}


def all_names() -> list[str]:
    return sorted(_names().values())


def abbreviated(zone: str) -> str:
    """Return the offset for an abbreviation, and other zones as they are. In PostgreSQL's functions, ``CET`` has no
    summer time, although the zone with this name has."""
    hours = OFFSETS.get(zone.lower())
    if hours is None:
        return zone
    sign = "-" if hours > 0 else "+"
    return f"{sign}{int(abs(hours))}:{int(hours * 60 % 60):02}"


def with_iso_sign(zone: str) -> str:
    """Return the zone for an offset such as ``+02`` that lies east of Greenwich, and other zones as they are."""
    offset = re.fullmatch(_ISO, zone)
    if offset is None:
        return zone
    sign = "-" if offset[1] == "+" else "+"
    return f"{sign}{offset[2]}:{offset[3] or '00'}"


def by_name(zone: str) -> str:
    """Return a zone, unless it is an offset. Most people read the sign of these the other way round."""
    if re.fullmatch(_POSIX, zone) and zone_named(zone).utcoffset(None):
        raise _unknown(zone)
    return zone


def in_zone(zone: str, time: datetime) -> datetime:
    try:
        return time if is_infinite(time) else time.astimezone(zone_named(zone))
    except OverflowError:
        raise errors.time_overflow("timestamp out of range") from None


def on_clocks_of(zone: str, time: datetime) -> datetime:
    """Return what the clocks of a zone show at a moment, as a time in UTC."""
    return time if is_infinite(time) else in_zone(zone, time).replace(tzinfo=UTC, fold=0)


def moment_of(zone: str, clock: datetime) -> datetime:
    """Return when the clocks of a zone show a time. If they show it twice or never, take the later of the two
    readings, as PostgreSQL does."""
    if is_infinite(clock):
        return clock
    local = clock.replace(tzinfo=zone_named(zone))
    return max(utc(local), utc(local.replace(fold=1)))


def moved(zone: str, compute: Callable[[Any, Any], Any], time: datetime, step: timedelta) -> Any:
    """Add or subtract an interval. Its months and days are those of the calendar in a zone."""
    months, days, micros = parts_of(step)
    for calendar in (interval_with(months, 0, 0), interval_with(0, days, 0)):
        if calendar:  # each step can end in an hour that the clocks skip
            time = moment_of(zone, compute(on_clocks_of(zone, time), calendar))
    return compute(time, interval_of(micros))
