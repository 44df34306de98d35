"""Represent intervals, and convert them to and from text.

An interval has months, days and time. Under KVQL's rules, every 24 hours of the time count as a day: the interval is
*folded*. A plain ``timedelta`` is a folded interval without months, and ``SplitInterval`` holds all others.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import timedelta
from decimal import Decimal
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.support.patterns import lazy_pattern
from kvql.values.limits import INTEGER_MAX
from kvql.values.texts import shorten

if TYPE_CHECKING:
    from fractions import Fraction

MICROSECOND: Final = timedelta(microseconds=1)
SECOND: Final = 1_000_000
MINUTE: Final = 60 * SECOND
HOUR: Final = 60 * MINUTE
DAY: Final = 24 * HOUR
_MONTH: Final = 30 * DAY


class SplitInterval(timedelta):
    """An interval whose length does not determine its parts.

    As a ``timedelta``, it has 30 days for each month and 24 hours for each day. Intervals are compared in this form,
    and sent to KVQL's clients.
    """

    __slots__ = ("parts",)
    parts: tuple[int, int, int]

    def __repr__(self) -> str:
        return f"interval_with{self.parts}"

    def __reduce__(self) -> tuple[Any, ...]:
        return interval_with, self.parts


def out_of_range() -> errors.Error:
    return errors.time_overflow("interval out of range")


def divided(number: int, size: int) -> tuple[int, int]:
    """Return the quotient and the remainder, both with the sign of the number."""
    quotient, rest = divmod(abs(number), size)
    return (-quotient, -rest) if number < 0 else (quotient, rest)


def _is_folded(days: int, micros: int) -> bool:
    return -DAY < micros < DAY and days * micros >= 0


def interval_with(months: int, days: int, micros: int) -> timedelta:
    """Return the interval with these parts. Raise error 22003 if its microseconds do not fit into 64 bits."""
    length = months * _MONTH + days * DAY + micros
    if max(abs(length), abs(days * DAY + micros), abs(micros)) > INTEGER_MAX:
        raise out_of_range()
    if not months and _is_folded(days, micros):
        return timedelta(microseconds=length)
    interval = SplitInterval(microseconds=length)
    interval.parts = months, days, micros
    return interval


def parts_of(value: timedelta) -> tuple[int, int, int]:
    """Return the months, the days and the microseconds of an interval."""
    return value.parts if type(value) is SplitInterval else (0, *divided(value // MICROSECOND, DAY))


def interval_of(micros: int, months: int = 0) -> timedelta:
    """Return a folded interval. Raise error 22003 if it does not fit into 64 bits."""
    if not months and abs(micros) <= INTEGER_MAX:
        return timedelta(microseconds=micros)
    return interval_with(months, *divided(micros, DAY))


def months_and_micros(value: timedelta) -> tuple[int, int]:
    """Return the months of an interval, and the microseconds that it has besides them."""
    months = value.parts[0] if type(value) is SplitInterval else 0
    return months, value // MICROSECOND - months * _MONTH


def is_folded(value: timedelta) -> bool:
    return type(value) is not SplitInterval or _is_folded(*value.parts[1:])


def folded(value: timedelta) -> timedelta:
    """Turn every 24 hours into a day, and give days and time one sign."""
    months, micros = months_and_micros(value)
    return interval_of(micros, months)


def to_interval_micros(value: timedelta) -> int:
    """Return the length of an interval in microseconds."""
    return value // MICROSECOND


def with_plain_intervals(rows: list[Any]) -> list[Any]:
    """Return rows as they arrive over a network: each interval is a plain ``timedelta``."""
    if SplitInterval not in map(type, chain.from_iterable(rows)):
        return rows
    return [tuple([interval_of(v // MICROSECOND) if type(v) is SplitInterval else v for v in row]) for row in rows]


def scaled_interval(micros: Fraction, months: Fraction) -> timedelta:
    """Return an interval from parts that need not be whole. A fraction of a month is that fraction of 30 days."""
    whole = int(round(months, 6))
    return interval_of(round(micros + (months - whole) * _MONTH), whole)


# ── to text ───────────────────────────────────────────────────────────────────────────────────────────────────────


def interval_text(value: timedelta) -> str:
    """Return the text of an interval, folded and in words: ``'1 day 2 hours 0.5 seconds'``."""
    months, micros = months_and_micros(value)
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


def postgres_text(value: timedelta) -> str:
    """Return the text of an interval as PostgreSQL writes it: ``'1 mon -2 days +36:00:00'``."""
    months, days, micros = parts_of(value)
    words: list[str] = []
    plus = ""
    for count, unit in zip((*divided(months, 12), days), ("year", "mon", "day"), strict=True):
        if count:
            words.append(f"{plus if count > 0 else ''}{count} {unit}{'' if count == 1 else 's'}")
            plus = "+" if count < 0 else ""
    if micros or not words:
        hours, rest = divmod(abs(micros), HOUR)
        minutes, rest = divmod(rest, MINUTE)
        seconds, fraction = divmod(rest, SECOND)
        clock = f"{'-' if micros < 0 else plus}{hours:02}:{minutes:02}:{seconds:02}"
        words.append(f"{clock}.{fraction:06}".rstrip("0") if fraction else clock)
    return " ".join(words)


def iso_text(value: timedelta) -> str:
    """Return the text of an interval in ISO 8601, with a sign for each part: ``'P1M-2DT36H'``."""
    months, days, micros = parts_of(value)
    hours, rest = divided(micros, HOUR)
    minutes, rest = divided(rest, MINUTE)
    seconds = f"{rest / SECOND:f}".rstrip("0").rstrip(".") if rest else ""
    date = "".join([f"{n}{unit}" for n, unit in zip((*divided(months, 12), days), "YMD", strict=True) if n])
    clock = "".join([f"{n}{unit}" for n, unit in zip((hours, minutes, seconds), "HMS", strict=True) if n])
    return f"P{date}" if date and not clock else f"P{date}T{clock or '0S'}"


def stored_text(value: timedelta) -> str:
    """Return the text that JSON stores for an interval. ``spelt_interval`` reads it with all its parts."""
    return interval_text(value) if is_folded(value) else postgres_text(value)


# ── from text ─────────────────────────────────────────────────────────────────────────────────────────────────────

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
_INTERVAL_PART: Final = lazy_pattern(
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
                hint=f"use a value such as '5 minutes'; the units are {units}"
                if stripped
                else "use a value such as '5 minutes'",
            )
        at = part.end()
    return interval_of(micros, months)


def spelt_interval(text: str) -> timedelta:
    """Read an interval in any of PostgreSQL's spellings. Fold it, unless the text is a result of ``stored_text``."""
    if ":" in text and (exact := _exact(text)) is not None and stored_text(exact) == text:
        return exact
    try:
        return parse_interval(text, with_months=True)
    except errors.Error:
        if (exact := _exact(text)) is None:
            raise
        return folded(exact)


def _exact(text: str) -> timedelta | None:
    from kvql.values.interval_spellings import read_parts

    with suppress(ValueError):
        return interval_with(*read_parts(text))
    return None
