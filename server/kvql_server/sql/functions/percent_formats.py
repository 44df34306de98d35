"""Format and parse times with format strings such as ``%Y-%m-%d``, as DuckDB does.

Python's own ``strftime`` and ``strptime`` depend on the platform and on the locale of the program that embeds KVQL.
Indexes store these results, so they must be the same everywhere.
"""

from __future__ import annotations

import calendar
import re
import string
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache
from typing import Final, NamedTuple

from kvql import errors
from kvql.values import zones
from kvql.values.texts import shorten
from kvql_server.sql.functions.time_templates import DAYS, LENGTH_MAX, MONTHS

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_COMPILED_TOKENS_MAX: Final = 32


class _Number(NamedTuple):
    """A numeric specifier: its width, its valid values, and its value for a time."""

    digits: int
    values: range
    of: Callable[[datetime], int]


def _day_of_year(time: datetime) -> int:
    return time.timetuple().tm_yday


def _offset_text(time: datetime) -> str:
    offset = int((time.utcoffset() or timedelta()) / timedelta(minutes=1))
    hours, minutes = divmod(abs(offset), 60)
    sign = "-" if offset < 0 else "+"
    return f"{sign}{hours:02}:{minutes:02}" if minutes else f"{sign}{hours:02}"


_NUMBERS: Final = {
    "Y": _Number(4, range(1, 10_000), lambda time: time.year),
    "y": _Number(2, range(100), lambda time: time.year % 100),
    "m": _Number(2, range(1, 13), lambda time: time.month),
    "d": _Number(2, range(1, 32), lambda time: time.day),
    "j": _Number(3, range(1, 367), _day_of_year),
    "H": _Number(2, range(24), lambda time: time.hour),
    "I": _Number(2, range(1, 13), lambda time: time.hour % 12 or 12),
    "M": _Number(2, range(60), lambda time: time.minute),
    "S": _Number(2, range(60), lambda time: time.second),
    "g": _Number(3, range(10**3), lambda time: time.microsecond // 1000),
    "f": _Number(6, range(10**6), lambda time: time.microsecond),
    "n": _Number(9, range(10**9), lambda time: time.microsecond * 1000),
    "G": _Number(4, range(1, 10_000), lambda time: time.isocalendar().year),
    "V": _Number(2, range(1, 54), lambda time: time.isocalendar().week),
    "u": _Number(1, range(1, 8), lambda time: time.isoweekday()),
    "w": _Number(1, range(7), lambda time: time.isoweekday() % 7),
    "U": _Number(2, range(54), lambda time: (_day_of_year(time) + 6 - time.isoweekday() % 7) // 7),
    "W": _Number(2, range(54), lambda time: (_day_of_year(time) + 6 - time.weekday()) // 7),
}
_WORDS: Final[dict[str, tuple[str, Callable[[datetime], str]]]] = {
    "a": ("|".join(day[:3] for day in DAYS), lambda time: DAYS[time.weekday()][:3]),
    "A": ("|".join(DAYS), lambda time: DAYS[time.weekday()]),
    "b": ("|".join(month[:3] for month in MONTHS), lambda time: MONTHS[time.month - 1][:3]),
    "B": ("|".join(MONTHS), lambda time: MONTHS[time.month - 1]),
    "p": ("AM|PM", lambda time: "AM" if time.hour < 12 else "PM"),
    "z": ("[+-][0-9]{2}(?::?[0-9]{2}(?::[0-9]{2})?)?", _offset_text),
    "Z": (r"[\w/+:-]{1,64}", lambda time: str(time.tzinfo)),
    "s": ("-?[0-9]{1,12}", lambda time: str((time - _EPOCH) // timedelta(seconds=1))),
}
"""The other specifiers, each with the pattern that reads it and the function that writes it. ``%s`` is SQLite's."""
_SHORTHANDS: Final = {
    "%c": "%Y-%m-%d %H:%M:%S",
    "%x": "%Y-%m-%d",
    "%F": "%Y-%m-%d",
    "%X": "%H:%M:%S",
    "%T": "%H:%M:%S",
    "%R": "%H:%M",
    "%h": "%b",
}
_MONTH_NUMBERS: Final = {month[:3].lower(): number for number, month in enumerate(MONTHS, 1)}


class _Token(NamedTuple):
    """Literal text, or a specifier with its letter."""

    text: str
    letter: str = ""


@lru_cache(maxsize=256)
def _tokens(format: str) -> Sequence[_Token]:
    """Split a format string. Raise 22023 if it is invalid."""
    if not 0 < len(format) <= LENGTH_MAX:
        raise errors.error(errors.INVALID, f"format string must be between 1 and {LENGTH_MAX:,} characters long")
    tokens: list[_Token] = []
    for text in re.findall(r"(?s)%-[dmyHIMSj]|%.?|[^%]+", format):
        if text in _SHORTHANDS:
            tokens += _tokens(_SHORTHANDS[text])
        elif text == "%%" or not text.startswith("%"):
            tokens.append(_Token(text.removeprefix("%")))
        elif text[-1] in _NUMBERS or text[-1] in _WORDS:
            tokens.append(_Token(text, text[-1]))
        else:
            message = f"unrecognized specifier {shorten(text)} in format {shorten(format)}"
            raise errors.error(
                errors.INVALID,
                message,
                hint="use %% for a percent sign; to list the specifiers, run help strftime in the shell",
            )
    return tokens


def letters_in(format: str) -> set[str]:
    """Return the letters of the specifiers in a format string."""
    return {token.letter for token in _tokens(format) if token.letter}


def format_time(time: datetime, format: str) -> str:
    pieces = []
    for text, letter in _tokens(format):
        if number := _NUMBERS.get(letter):
            width = 0 if text.startswith("%-") else number.digits
            pieces.append(str(number.of(time)).zfill(width))
        else:
            pieces.append(_WORDS[letter][1](time) if letter else text)
    return "".join(pieces)


def _pattern(tokens: Sequence[_Token]) -> str:
    """Return a regular expression with a group for each specifier. It never backtracks."""
    pieces = []
    for text, letter in tokens:
        if letter in _NUMBERS:
            pieces.append(f"([0-9]{{1,{_NUMBERS[letter].digits}}}+)")
        elif letter:
            pieces.append(f"((?>(?i:{_WORDS[letter][0]})))")
        else:
            pieces.append(r"\s++".join(map(re.escape, re.split(r"(?a)\s+", text))))
    return "".join(pieces)


@lru_cache(maxsize=256)
def _parser(format: str) -> tuple[re.Pattern[str] | None, list[str]]:
    """Return the pattern for a format string, unless it would take long to compile, and the letter of each group."""
    tokens = _tokens(format)
    pattern = re.compile(rf"\s*+{_pattern(tokens)}\s*+", re.ASCII) if len(tokens) <= _COMPILED_TOKENS_MAX else None
    return pattern, [token.letter for token in tokens if token.letter]


@lru_cache(maxsize=256)
def _token_parser(token: _Token) -> re.Pattern[str]:
    return re.compile(_pattern([token]), re.ASCII)


def _fields_by_token(text: str, format: str) -> Sequence[str] | None:
    """Return the text of each specifier in a long format, or None if the text doesn't fit."""
    fields: list[str] = []
    at = len(text) - len(text.lstrip(string.whitespace))
    for token in _tokens(format):
        if (match := _token_parser(token).match(text, at)) is None:
            return None
        fields += match.groups()
        at = match.end()
    return None if text[at:].strip(string.whitespace) else fields


def parse_time(text: str, format: str) -> datetime | None:
    """Return the time in UTC, or None if the text doesn't fit the format. Raise 22023 if the format is invalid."""
    pattern, letters = _parser(format)
    if pattern is None:
        fields = _fields_by_token(text, format)
    else:
        fields = (match := pattern.fullmatch(text)) and match.groups()
    if fields is None:
        return None
    parts = dict(zip(letters, fields, strict=True))
    numbers = {letter: int(part) for letter, part in parts.items() if letter in _NUMBERS}
    if any(number not in _NUMBERS[letter].values for letter, number in numbers.items()):
        return None
    if month := parts.get("b") or parts.get("B"):
        numbers["m"] = _MONTH_NUMBERS[month[:3].lower()]
    try:
        if "s" in parts:
            return _EPOCH + timedelta(seconds=int(parts["s"]), microseconds=_microseconds(parts))
        day = _date(numbers)
        time = _hour(numbers, parts.get("p")), numbers.get("M", 0), numbers.get("S", 0), _microseconds(parts)
        return _in_utc(datetime(day.year, day.month, day.day, *time, UTC), parts)
    except (ValueError, OverflowError, errors.DataError):  # there is no such day, or no such zone
        return None


def _date(numbers: dict[str, int]) -> date:
    """Combine the parts of a date. A month or a day takes precedence over a week or a day of the year."""
    year = numbers.get("Y", 1900)
    if "y" in numbers:
        year = numbers["y"] + (1900 if numbers["y"] >= 69 else 2000)
    if "m" in numbers or "d" in numbers:
        return date(numbers.get("G", year), numbers.get("m", 1), numbers.get("d", 1))
    weekday = numbers.get("u", numbers.get("w"))
    if "G" in numbers or "V" in numbers:
        if "Y" in numbers or "y" in numbers:
            raise ValueError("an ISO week requires an ISO year")
        iso_weekday = 1 if weekday is None else weekday or 7
        return date.fromisocalendar(numbers.get("G", year), 1, iso_weekday) + timedelta(weeks=numbers.get("V", 1) - 1)
    new_year = date(year, 1, 1)
    for letter, first_weekday in (("U", 0), ("W", 1)):
        if letter in numbers:
            before_first_week = (first_weekday - new_year.isoweekday()) % 7
            into_week = 0 if weekday is None else (weekday - first_weekday) % 7
            return new_year + timedelta(weeks=numbers[letter] - 1, days=before_first_week + into_week)
    if numbers.get("j") == 366 and not calendar.isleap(year):
        raise ValueError("the year has only 365 days")
    return new_year + timedelta(days=numbers.get("j", 1) - 1)


def _hour(numbers: dict[str, int], meridiem: str | None) -> int:
    hour = numbers.get("H", numbers.get("I", 0))
    if meridiem is None:
        return hour
    if hour > 12:
        raise ValueError("AM and PM require a 12-hour clock")
    return hour % 12 + (12 if meridiem.upper() == "PM" else 0)


def _microseconds(parts: dict[str, str]) -> int:
    fraction = parts.get("f") or parts.get("g") or parts.get("n", "")
    return int(fraction[:6].ljust(6, "0"))


def _in_utc(clock: datetime, parts: dict[str, str]) -> datetime:
    if offset := parts.get("z"):
        digits = offset[1:].replace(":", "").ljust(6, "0")
        distance = timedelta(hours=int(digits[:2]), minutes=int(digits[2:4]), seconds=int(digits[4:]))
        return clock + distance if offset.startswith("-") else clock - distance
    if zone := parts.get("Z"):
        # DuckDB reads UTC+2 as east of Greenwich, whereas PostgreSQL's rules would put it in the west.
        zone = zones.with_iso_sign(re.sub("(?i)^(UTC|GMT)(?=[+-])", "", zone))
        return zones.moment_of(zones.abbreviated(zone), clock)
    return clock
