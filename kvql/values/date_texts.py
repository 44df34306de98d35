"""Recognise the spellings that files have for dates and times, and convert them to ISO 8601.

The option ``date_format`` converts the cells of a column. In a query, the server converts them to compare or sort.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import cache, lru_cache, partial
from typing import Final, NamedTuple

_MONTHS: Final = (
    "january januar jänner janvier enero gennaio janeiro januari",
    "february februar février febrero febbraio fevereiro februari",
    "march märz mrz mars marzo março maart mrt marts",
    "april avril abril aprile",
    "may mai mayo maggio maio mei maj",
    "june juni juin junio giugno junho",
    "july juli juillet julio luglio julho",
    "august août agosto augustus augusti",
    "september septembre septiembre settembre setembro",
    "october oktober octobre octubre ottobre outubro",
    "november novembre noviembre novembro",
    "december dezember décembre diciembre dicembre dezembro desember",
)
"""The names in English, German, French, Spanish, Italian, Portuguese, Dutch and the Scandinavian languages."""
_MONTH_NUMBERS: Final = {
    name[:size]: number
    for number, names in enumerate(_MONTHS, 1)
    for name in names.split()
    for size in (3, 4, len(name))
    if name[:size] != "jui"  # juin or juillet
} | {"juill": 7}
_ZONES: Final = {
    "Z": "Z", "UTC": "Z", "GMT": "Z", "EST": "-05:00", "EDT": "-04:00", "CST": "-06:00", "CDT": "-05:00",
    "MST": "-07:00", "MDT": "-06:00", "PST": "-08:00", "PDT": "-07:00", "CET": "+01:00", "CEST": "+02:00",
    "EET": "+02:00", "EEST": "+03:00", "JST": "+09:00", "AEST": "+10:00", "AEDT": "+11:00",
}  # fmt: skip
"""The zones of RFC 5322, section 4.3, and others that have only one meaning. IST and BST have several."""
_CLOCK: Final = (
    r"(?=[0-9]{1,2}:|(?:1[0-2]|0?[1-9])[ \u202f]?[AP]\.?M(?!.*[-+]))"  # only a time such as 9pm can omit its minutes
    r"(?P<hour>[0-9]{1,2})(?::(?P<minute>[0-9]{2})(?P<seconds>:[0-9]{2}(?:[.,][0-9]{1,9})?)?)?"
    r"(?:[ \u202f]?(?P<half>[AP])\.?M\.?)?"
)
_ZONE: Final = rf"(?P<zone> ?(?:{'|'.join(_ZONES)}|[-+][0-9]{{2}}(?::?[0-9]{{2}})?))?"
_TIME: Final = rf"(?:(?P<gap>,?[ T]+| - ){_CLOCK}{_ZONE})?"
_TIME_AFTER_NAME: Final = rf"(?:(?P<gap>,?[ T]+| at |:){_CLOCK}{_ZONE})?"
_WEEKDAY: Final = "(?:(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)[a-z]{0,6},? )?"
_DAY: Final = "(?P<day>[0-9]{1,2})"
_ORDINAL: Final = rf"{_DAY}(?:st|nd|rd|th|er|\.)?"
_NAME: Final = r"(?P<name>[a-zäéûç]{3,10})\.?"
_YEAR: Final = "(?P<year>[0-9]{4}|[0-9]{2})"
_LONG_YEAR: Final = "(?P<year>[1-9][0-9]{3})"
_MONTH_YEAR: Final = "(?P<year>(?:1[89]|20)[0-9]{2})"
"""The year of a month without a day. Any other number makes a code such as SEP-1234."""
_YEAR_LAST: Final = re.compile(
    rf"(?P<first>[0-9]{{1,2}})(?P<mark>[-/.])(?P<second>[0-9]{{1,2}})(?P=mark){_YEAR}{_TIME}", re.IGNORECASE
).fullmatch
_YEAR_FIRST: Final = re.compile(  # without a time, 2026.01.31 may be a version
    rf"{_LONG_YEAR}(?P<mark>[-/]|\.(?=.*:))(?P<month>[0-9]{{1,2}})(?P=mark){_DAY}{_TIME}", re.IGNORECASE
).fullmatch
_HAS_DIGIT: Final = re.compile("[0-9]").search
_ONLY_CLOCK: Final = re.compile(_CLOCK, re.IGNORECASE).fullmatch
_WITH_WORDS: Final = (
    rf"{_WEEKDAY}{_ORDINAL}(?:[- /]| de | of ){_NAME}(?:[- /]|, | de ){_YEAR}{_TIME_AFTER_NAME}",
    rf"{_WEEKDAY}{_NAME}(?:-|  ?){_ORDINAL}(?:,? |[-,]){_YEAR}{_TIME_AFTER_NAME}",
    rf"{_DAY}(?P<name>[a-z]{{3}}){_LONG_YEAR}{_TIME_AFTER_NAME}",  # as SAS and Stata print it
    rf"{_WEEKDAY}{_NAME} +{_DAY}(?P<gap> ){_CLOCK}{_ZONE} {_LONG_YEAR}",  # as the Unix command date prints it
    rf"{_LONG_YEAR}[- /]{_NAME}(?:[-/]|  ?){_DAY}{_TIME}",
    rf"{_LONG_YEAR}年(?P<month>[0-9]{{1,2}})(?P<mark>月){_DAY}日{_TIME}",
    rf"{_NAME}(?:[- /.]|, | de ){_MONTH_YEAR}",
    rf"{_MONTH_YEAR}[- /]{_NAME}",
)
_PERIODS: Final = (
    re.compile(rf"{_MONTH_YEAR}-(?P<month>0[1-9]|1[0-2])").fullmatch,
    re.compile(rf"[Qq](?P<quarter>[1-4])[- /]?{_MONTH_YEAR}").fullmatch,
    re.compile(rf"{_MONTH_YEAR}[- /]?[Qq](?P<quarter>[1-4])").fullmatch,
)
is_iso_prefix: Final = re.compile("[0-9]{4}(?:-[0-9]{2})?").fullmatch
"""Matches a year or a month, which can be compared as text with the dates of ISO 8601."""
_TOKENS: Final = {
    "YYYY": "%Y", "YY": "%y", "MMMM": "%B", "MONTH": "%B", "MMM": "%b", "MON": "%b", "HH24": "%H", "HH12": "%I",
    "HH": "%H", "MI": "%M", "MM": "%m", "M": "%m", "DD": "%d", "D": "%d", "SS": "%S", "AM": "%p", "PM": "%p",
}  # fmt: skip
_LENGTH_MAX: Final = 64
_FIRST_YEAR: Final = re.compile("(.+) from ([12][0-9]{3})").fullmatch
_SERIAL: Final = re.compile(r"[1-9][0-9]{2,4}(?:\.[0-9]+)?").fullmatch
SERIALS: Final = "excel"
"""The value of ``date_format`` for the numbers of days with which spreadsheets store dates."""

Converter = Callable[[str], str | None]
"""Returns the ISO text for a cell, or None if it is not a date of this format."""
TIMESTAMP: Final = "timestamp"
DATE: Final = "date"
MONTH: Final = "YYYY-MM"
QUARTER: Final = "quarter"
DAY_FIRST: Final = "dmy"
MONTH_FIRST: Final = "mdy"
PERIODS: Final = "periods"
"""The order of a column of months or quarters. Only there do ``2026-04`` and ``Q2 2026`` stand for 1 April."""
_ORDERS: Final = {DAY_FIRST: DAY_FIRST, "dayfirst": DAY_FIRST, MONTH_FIRST: MONTH_FIRST, "monthfirst": MONTH_FIRST}


class TimeForm(NamedTuple):
    """How a column of texts spells its times."""

    kind: str
    """``TIMESTAMP``, ``DATE``, ``MONTH``, ``QUARTER``, or for times of day ``H:MM`` or ``HH:MM``, perhaps followed by
    ``:SS``."""
    order: str = ""
    """``DAY_FIRST`` or ``MONTH_FIRST``, if the file had the years at the end, or ``PERIODS``."""
    spelling: str = ""
    """For timestamps: a text that differs between two columns if they cannot be compared as texts.
    For any kind: ``TIMES_AS_WRITTEN``, if the cells are not yet in this form."""


@lru_cache(maxsize=16)
def converter(pattern: str) -> Converter | None:
    """Return the function for a value of the option ``date_format``, or None if the value is invalid."""
    if pattern.lower() == SERIALS:
        return _by_serial
    if found := _FIRST_YEAR(pattern):
        inner = converter(found[1])
        return inner and partial(_in_century, convert=inner, first_year=int(found[2]))
    if " or " in pattern:
        by_mark = {re.sub("[A-Za-z%]", "", one)[:1]: converter(one) for one in pattern.split(" or ")}
        is_valid = all(by_mark.values()) and len(by_mark) > pattern.count(" or ") and set(by_mark) <= set("-/.")
        return partial(_by_mark, converters=by_mark) if is_valid else None
    if given := _ORDERS.get(re.sub("[ _-]", "", pattern.lower())):
        return lru_cache(maxsize=4096)(partial(_in_any_spelling, order=given))
    form = pattern
    if "%" not in form:
        form = re.sub("(?i)(?<=H:)MM", "MI", form)
        form = re.sub("(?i)" + "|".join(_TOKENS), lambda found: _TOKENS[found[0].upper()], form)
    if not re.search("%[Yy]", form):
        return None
    try:
        datetime.strptime(datetime.fromisoformat("2001-02-03T04:05:06Z").strftime(form), form)
    except (ValueError, re.error):
        return None
    order = re.fullmatch(r"%([dm])[-/.]%[dm][-/.]%[Yy](?:[ T]%[HI]:%M(?::%S)?(?: %p)?)?", form)
    if order:
        convert = partial(_by_order, order=DAY_FIRST if order[1] == "d" else MONTH_FIRST)
    else:
        convert = partial(_by_pattern, form=form)
    return lru_cache(maxsize=4096)(lambda cell: convert(cell.strip()) if len(cell) <= _LENGTH_MAX else None)


def _by_order(cell: str, *, order: str) -> str | None:
    return as_iso(cell, order) if _YEAR_LAST(cell) else None


def _by_mark(cell: str, *, converters: dict[str, Converter | None]) -> str | None:
    """Convert a date with the pattern that has the same separator."""
    convert = converters.get(cell.strip().lstrip("0123456789")[:1])
    return convert(cell) if convert else None


def _in_any_spelling(cell: str, *, order: str) -> str | None:
    parts = parts_of(cell.strip()) or {}
    is_local_date = "year" in parts and ("zone" not in parts or "first" in parts)
    return as_iso(cell, order, is_uniform=True) if is_local_date else None


def _in_century(cell: str, *, convert: Converter, first_year: int) -> str | None:
    """Convert a date, and move a year that has two digits into the hundred years that begin with ``first_year``."""
    iso = convert(cell)
    if iso is None or iso[:4] in cell:
        return iso
    year = first_year + (int(iso[:4]) - first_year) % 100
    return f"{year}{iso[4:]}"


def _by_serial(cell: str) -> str | None:
    if not _SERIAL(cell.strip()):
        return None
    time = datetime(1899, 12, 30) + timedelta(seconds=round(float(cell) * 86_400))
    return time.isoformat() if "." in cell else time.date().isoformat()


def _by_pattern(cell: str, *, form: str) -> str | None:
    attempts = [(cell, form), (cell, form.replace("%b", "%B")), (cell, form.replace("%B", "%b"))]
    if re.search("%[bB]", form):  # strptime only knows the English names
        attempts.append((re.sub(r"[^\W\d_]{3,}", _in_english, cell), form.replace("%b", "%B")))
    for text, one in dict.fromkeys(attempts):
        with suppress(ValueError):
            time = datetime.strptime(text, one)
            return time.isoformat() if re.search("%[HI]", form) else time.date().isoformat()
    return None


def _in_english(word: re.Match[str]) -> str:
    number = month_number(word[0])
    return word[0] if number is None else _MONTHS[number - 1].split()[0]


@cache
def _patterns_with_words() -> list[re.Pattern[str]]:
    return [re.compile(pattern, re.IGNORECASE) for pattern in _WITH_WORDS]


def month_number(name: str) -> int | None:
    return _MONTH_NUMBERS.get(name.lower())


def offset_of(zone: str) -> str:
    """Return the part ``zone`` of a time as ISO 8601 writes it."""
    return _ZONES.get(zone.strip().upper(), zone.strip())


def parts_of(cell: str) -> dict[str, str] | None:
    """Return the parts that a date or a time has, by their names. Return None for any other cell.

    The ranges of the numbers are not checked. A month such as ``Jan 2026`` has no day.
    """
    if len(cell) > _LENGTH_MAX:
        return None
    found = _YEAR_FIRST(cell) or _YEAR_LAST(cell) or _ONLY_CLOCK(cell)
    if found is None and _HAS_DIGIT(cell):
        found = next(filter(None, (pattern.fullmatch(cell) for pattern in _patterns_with_words())), None)
    if found is None:
        return None
    parts = {name: part for name, part in found.groupdict().items() if part}
    return None if "name" in parts and parts["name"].lower() not in _MONTH_NUMBERS else parts


def period_of(cell: str) -> tuple[str, str] | None:
    """Return the kind and the first day of a period such as ``2026-04`` or ``Q2 2026``, or None for any other cell."""
    found = next(filter(None, (pattern(cell) for pattern in _PERIODS)), None)
    if found is None:
        return None
    if "month" in found.groupdict():
        return MONTH, f"{cell}-01"
    return QUARTER, f"{found['year']}-{3 * int(found['quarter']) - 2:02}-01"


def as_iso(cell: str, order: str = "", *, is_uniform: bool = False, in_utc: bool = False) -> str | None:
    """Return a date or a time as ISO 8601 writes it, or None if the cell is not a valid one.

    A time of day, and a date that begins with the year, keep their precision. With ``is_uniform``, each time has a
    ``T`` and seconds. With ``in_utc``, it is also converted to UTC, and a time of day gets seconds too.
    """
    if order == PERIODS and (period := period_of(cell.strip())):
        return period[1]
    parts = parts_of(cell.strip())
    if parts is None:
        return None
    if "year" not in parts:
        return _clock({"seconds": ":00", **parts} if in_utc else parts)
    day = _date(parts, order)
    clock = _clock(parts) if "hour" in parts else ""
    if day is None or clock is None:
        return None
    zone = offset_of(parts.get("zone", ""))
    gap = "T" if "T" in parts.get("gap", "").upper() else " "
    text = f"{day}{gap}{clock}{zone}" if clock else day
    try:
        time = datetime.fromisoformat(text)
        if in_utc and clock:
            return (time.astimezone(UTC) if zone else time).replace(tzinfo=None).isoformat() + "Z"
    except (ValueError, OverflowError):
        return None
    return time.isoformat() if clock and (is_uniform or "month" not in parts) else text


def day_of(cell: str, order: str = "") -> str | None:
    """Return the day on which a date or timestamp is written, whatever its offset. Return None for any other cell."""
    iso = as_iso(cell, order)
    return iso[: len("YYYY-MM-DD")] if iso and "-" in iso else None


def _date(parts: dict[str, str], order: str) -> str | None:
    year = int(parts["year"])
    if len(parts["year"]) == 2:
        year += 1900 if year > 68 else 2000  # as strptime reads %y
    if "name" in parts:
        month, day = str(_MONTH_NUMBERS[parts["name"].lower()]), parts.get("day", "1")
    elif "month" in parts:
        month, day = parts["month"], parts["day"]
    elif order == DAY_FIRST:
        day, month = parts["first"], parts["second"]
    elif order == MONTH_FIRST:
        month, day = parts["first"], parts["second"]
    else:
        return None
    return f"{year:04}-{month:0>2}-{day:0>2}"


def _clock(parts: dict[str, str]) -> str | None:
    hour = int(parts["hour"])
    minute = parts.get("minute", "00")
    seconds = parts.get("seconds", "")
    if minute > "59" or seconds[1:3] > "59":
        return None
    if "half" in parts:
        hour = hour % 12 + (12 if parts["half"].upper() == "P" else 0)
    return f"{hour:02}:{minute}{seconds}"


def suggestions(example: str, orders: list[str]) -> list[str]:
    """Return the values of ``date_format`` that fit a column. ``example`` is one of its dates."""
    found = _YEAR_LAST(example)
    if found is None:
        form = re.sub("[A-Za-z]+", lambda name: "MON" if len(name[0]) == 3 else "MONTH", example)
        return [re.sub("[0-9]+", "DD", re.sub("[0-9]+$", lambda year: "Y" * len(year[0]), form))]
    starts = [("DD", "MM") if order == DAY_FIRST else ("MM", "DD") for order in orders]
    forms = [found["mark"].join([*start, "Y" * len(found["year"])]) for start in starts]
    may_start_with_year = len(found["first"]) == len(found["year"]) and 1 <= int(found["year"]) <= 31
    if may_start_with_year and DAY_FIRST in orders and "hour" not in (parts_of(example) or ()):
        year_first = found["mark"].join(["YY", "MM", "DD"])
        forms.insert(0 if found["mark"] == "-" and len(forms) == 1 else len(forms), year_first)
    return forms


def form_of(pattern: str, example: str) -> TimeForm:
    """Return the form of a column that this value of ``date_format`` converts. ``example`` is one of its cells."""
    convert = converter(pattern)
    assert convert is not None
    order = {"2001-02-03": DAY_FIRST, "2001-03-02": MONTH_FIRST}.get(convert("03/02/2001") or "", "")
    return TimeForm(TIMESTAMP if "T" in (convert(example) or "") else DATE, order)


def are_times(*texts: str, form: TimeForm) -> bool:
    """Return whether all these constants are times of a column's kind. A part such as ``2026-01`` is not, unless
    the column has periods."""
    found = [
        as_iso(text, form.order, in_utc=True) for text in texts if form.order != PERIODS or not is_iso_prefix(text)
    ]
    has_dates = form.kind in (DATE, TIMESTAMP, MONTH, QUARTER)
    return all(iso is not None and ("-" in iso) == has_dates for iso in found)


def meaning(text: str, *, form: TimeForm) -> str | datetime:
    """Return what a constant means beside a column of times: a timestamp, or a text in the spelling of the column."""
    iso = as_iso(text, form.order, in_utc=True)
    if iso is None:
        return text
    if "-" not in iso:
        return _like_clocks(iso, form.kind)
    if form.kind == MONTH:
        return iso.removesuffix("T00:00:00Z").removesuffix("-01")
    is_date = form.kind != TIMESTAMP and "T" not in iso
    return iso if is_date else datetime.fromisoformat(iso).replace(tzinfo=UTC)


def _like_clocks(clock: str, kind: str) -> str:
    if not kind.endswith(":SS") and len(clock) == len("HH:MM:SS"):
        clock = clock.removesuffix(":00")
    if kind.startswith("HH"):
        return clock
    # all hours of the column have one digit, and a colon is greater than any digit
    return clock[1:] if clock[0] == "0" else f":{clock}"
