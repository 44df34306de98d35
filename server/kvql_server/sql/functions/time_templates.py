"""Write times and intervals by PostgreSQL's templates, such as ``'YYYY-MM-DD'``. Names are English.

The fields are those of "Template Patterns for Date/Time Formatting" in PostgreSQL's manual. They are found in any case;
``in_exact_case`` rewrites a template for PostgreSQL's rules, under which ``Yy`` is two fields.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.values.intervals import HOUR, MINUTE, SECOND, divided, parts_of
from kvql.values.times import is_infinite

LENGTH_MAX: Final = 1_000
JULIAN_START: Final = 1_721_425
"""The Julian day before the first day of the year 1."""
MONTHS: Final = (
    "January", "February", "March", "April", "May", "June", "July", "August", "September", "October", "November",
    "December",
)  # fmt: skip
DAYS: Final = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_QUOTED: Final = r'"((?:[^"\\]|\\.|(?!))*+)"?'
_NUMERALS: Final = {
    "M": 1000, "CM": 900, "D": 500, "CD": 400, "C": 100, "XC": 90, "L": 50, "XL": 40, "X": 10, "IX": 9, "V": 5, "IV": 4,
    "I": 1,
}  # fmt: skip


def matches_in(pattern: str, template: str) -> Iterator[tuple[re.Match[str], str]]:
    """Yield each match of ``pattern`` in a template. Where it does not match, yield the plain text instead."""
    if len(template) > LENGTH_MAX:
        raise errors.error(errors.INVALID, f"format template is too long (the limit is {LENGTH_MAX:,} characters)")
    for part in re.finditer(rf'{_QUOTED}|\\(")|{pattern}|.', template, re.DOTALL | re.ASCII):
        yield part, re.sub(r"\\(.)", r"\1", part[1]) if part[1] is not None else part[2] or part[0]


def ordinal(number: int, written: str) -> str:
    """Return the suffix of an ordinal number, in the case of the ``TH`` that was written."""
    suffix = "th" if abs(number) % 100 in (11, 12, 13) else {1: "st", 2: "nd", 3: "rd"}.get(abs(number) % 10, "th")
    return suffix.upper() if written.isupper() else suffix


def roman(number: int) -> str:
    text = ""
    for numeral, value in _NUMERALS.items():
        count, number = divmod(number, value)
        text += numeral * count
    return text


class _Fields(NamedTuple):
    """The fields of an interval, under the names that those of a time have. Each can be negative."""

    year: int
    month: int
    day: int
    hour: int
    minute: int
    second: int
    microsecond: int


def _day_of_year(time: Any) -> int:
    return int((time.year * 12 + time.month) * 30 + time.day if type(time) is _Fields else time.timetuple().tm_yday)


def _century(time: Any) -> int:
    return divided(time.year, 100)[0] if type(time) is _Fields else int(time.year + 99) // 100


def _roman_month(time: Any) -> str:
    if not time.month and not time.year:
        return ""
    month = time.month or (12 if time.year > 0 else -12)
    return roman(month if month > 0 else 13 + month).ljust(4)


def _last_digits(count: int, take: Callable[[Any], int]) -> tuple[int, Callable[[Any], int]]:
    return count, lambda time: divided(take(time), 10**count)[1]


def _fraction(digits: int) -> tuple[int, Callable[[Any], int]]:
    return digits, lambda time: divided(time.microsecond, 10 ** (6 - digits))[0]


def _offset(time: datetime) -> str:
    digits = f"{time:%z}"
    return f"{digits[:3]}:{digits[3:5]}".removesuffix(":00")


def _iso_year(time: datetime) -> int:
    return time.isocalendar().year


NUMBERS: Final[dict[str, tuple[int, Callable[[Any], int]]]] = {
    **{"Y" * count: _last_digits(count, lambda time: time.year) for count in (1, 2, 3)},
    **{"I" + "Y" * (count - 1): _last_digits(count, _iso_year) for count in (1, 2, 3)},
    **{f"FF{digits}": _fraction(digits) for digits in range(1, 7)},
    **dict.fromkeys(("YYYY", "Y,YYY"), (4, lambda time: time.year)),
    **dict.fromkeys(("HH", "HH12"), (2, lambda time: divided(time.hour, 12)[1] or 12)),
    **dict.fromkeys(("SSSS", "SSSSS"), (1, lambda time: time.hour * 3600 + time.minute * 60 + time.second)),
    "IYYY": (4, _iso_year),
    "CC": (2, _century),
    "Q": (1, lambda time: divided(time.month - 1, 3)[0] + 1),
    "MM": (2, lambda time: time.month),
    "WW": (2, lambda time: divided(_day_of_year(time) - 1, 7)[0] + 1),
    "W": (1, lambda time: divided(time.day - 1, 7)[0] + 1),
    "IW": (2, lambda time: time.isocalendar().week),
    "DDD": (3, _day_of_year),
    "IDDD": (3, lambda time: (time.isocalendar().week - 1) * 7 + time.isoweekday()),
    "DD": (2, lambda time: time.day),
    "D": (1, lambda time: time.isoweekday() % 7 + 1),
    "ID": (1, lambda time: time.isoweekday()),
    "J": (1, lambda time: time.toordinal() + JULIAN_START),
    "HH24": (2, lambda time: time.hour),
    "MI": (2, lambda time: time.minute),
    "SS": (2, lambda time: time.second),
    "MS": _fraction(3),
    "US": _fraction(6),
}
"""The fields that are numbers, each with its number of digits and the function that takes it from a time."""
_FRACTIONS: Final = ("MS", "US", "FF")
_COUNTS_SIGN: Final = ("DD", "DDD", "WW", *_FRACTIONS)
"""The fields in which a minus takes the place of a digit."""
_WORDS: Final[dict[str, Callable[[Any], str]]] = {
    "MONTH": lambda time: MONTHS[time.month - 1].ljust(9),
    "MON": lambda time: MONTHS[time.month - 1][:3],
    "RM": _roman_month,
    "DAY": lambda time: DAYS[time.weekday()].ljust(9),
    "DY": lambda time: DAYS[time.weekday()][:3],
    **dict.fromkeys(("AM", "PM"), lambda time: "PM" if divided(time.hour, 24)[1] >= 12 else "AM"),
    **dict.fromkeys(("A.M.", "P.M."), lambda time: "P.M." if divided(time.hour, 24)[1] >= 12 else "A.M."),
    **dict.fromkeys(("AD", "BC"), lambda time: "AD"),
    **dict.fromkeys(("A.D.", "B.C."), lambda time: "A.D."),
    "TZ": lambda time: time.tzname(),
    "TZH": lambda time: f"{time:%z}"[:3],
    "TZM": lambda time: f"{time:%z}"[3:5],
    "OF": _offset,
    "FX": lambda time: "",
}
_NAMES: Final = sorted([*NUMBERS, *_WORDS], key=len, reverse=True)
_IN_ANY_CASE: Final = f"(?i:(FM|TM)?({'|'.join(map(re.escape, _NAMES))})(TH)?)"
_SPELLINGS: Final = [*_NAMES, *map(str.lower, _NAMES), "Month", "Mon", "Day", "Dy"]
_IN_EXACT_CASE: Final = (
    f"(FM|fm|TM|tm)?({'|'.join(map(re.escape, sorted(_SPELLINGS, key=len, reverse=True)))})(TH|th|SP)?|FM|fm|TM|tm"
)
_OF_INTERVAL: Final = {"", "RM", "AM", "PM", "A.M.", "P.M.", "FX"} | {
    name for name in NUMBERS if name[0] != "I" and name not in ("D", "J")
}


class Part(NamedTuple):
    """A part of a template. ``field`` is its name in upper case, or empty for plain text."""

    field: str
    text: str
    prefix: str = ""
    suffix: str = ""
    is_quoted: bool = False


@lru_cache(maxsize=256)
def parts_in(template: str, pattern: str = _IN_ANY_CASE) -> list[Part]:
    parts = []
    for part, text in matches_in(pattern, template):
        if part[4]:
            parts.append(Part(part[4].upper(), part[4], (part[3] or "").upper(), (part[5] or "").replace("SP", "")))
        elif text and (part[1] is not None or len(text) == 1):  # a prefix without a field is dropped
            parts.append(Part("", text, is_quoted=part[1] is not None))
    return parts


@lru_cache(maxsize=256)
def in_exact_case(template: str, *, has_zone: bool) -> str:
    """Return a template that has the fields which PostgreSQL finds. A time without a zone has an empty ``TZ``."""
    parts = [part for part in parts_in(template, _IN_EXACT_CASE) if has_zone or part.field != "TZ"]
    return template if parts == parts_in(template) else '""'.join(map(_written, parts))


def _written(part: Part) -> str:
    if part.field:
        return part.prefix + part.text + (part.suffix if part.field in NUMBERS else "")
    needs_quotes = part.is_quoted or part.text.isalnum() or part.text in '"\\'
    return '"' + re.sub(r'["\\]', r"\\\g<0>", part.text) + '"' if needs_quotes else part.text


def _number(part: Part, time: Any) -> str:
    digits, take = NUMBERS[part.field]
    number = take(time)
    if part.field == "Y,YYY":
        text = "{},{:03}".format(*divided(number, 1000))
    elif part.field == "Q" and not time.month:
        return ""
    elif part.prefix == "FM" and not part.field.startswith(_FRACTIONS):
        text = str(number)
    else:
        is_negative = time.hour < 0 if part.field in ("HH", "HH12") else number < 0
        text = str(number).zfill(digits + (is_negative and not part.field.startswith(_COUNTS_SIGN)))
    return text + (part.suffix and ordinal(number, part.suffix))


def _word(part: Part, time: Any) -> str:
    word = _WORDS[part.field](time)
    if part.prefix == "FM" and part.field == "OF":
        return re.sub("^(.)0", r"\1", word)
    if part.text.isupper():
        word = word.upper()
    elif part.text.islower():
        word = word.lower()
    return word.rstrip() if part.prefix == "FM" or (part.prefix and part.field != "RM") else word


def _part_text(part: Part, time: Any) -> str:
    if part.field in NUMBERS:
        return _number(part, time)
    return _word(part, time) if part.field else part.text


def time_text(time: Any, template: str) -> str | None:
    if type(time) is datetime and is_infinite(time):
        return None
    return "".join([_part_text(part, time) for part in parts_in(template)])


def interval_text(interval: timedelta, template: str, *, is_folded: bool = True) -> str | None:
    """Fill a template. With ``is_folded``, the hours include the days unless the template shows these, and a fraction
    has no sign."""
    used = {part.field for part in parts_in(template)}
    if not used <= _OF_INTERVAL:
        error = errors.error(
            errors.INVALID, f"invalid format specification for an interval: {min(used - _OF_INTERVAL)}"
        )
        raise error.about(specific_sqlstate="22007")
    months, days, micros = parts_of(interval)
    hours, micros = divided(micros, HOUR)
    minutes, micros = divided(micros, MINUTE)
    seconds, micros = divided(micros, SECOND)
    if is_folded:
        hours += 24 * days if used.isdisjoint(("DD", "DDD")) else 0
        micros = abs(micros)
    return time_text(_Fields(*divided(months, 12), days, hours, minutes, seconds, micros), template)
