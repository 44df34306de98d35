"""Read times by PostgreSQL's templates, for ``to_timestamp`` and ``to_date``.

The rules are the usage notes in "Data Type Formatting Functions" of PostgreSQL's manual.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.values import zones
from kvql.values.texts import shorten
from kvql_server.sql.functions.time_templates import DAYS, JULIAN_START, MONTHS, NUMBERS, Part, parts_in, roman

_WORDS: Final[dict[str, tuple[str, dict[str, int]]]] = {
    "MONTH": ("month", {name.upper(): at for at, name in enumerate(MONTHS, 1)}),
    "MON": ("month", {name[:3].upper(): at for at, name in enumerate(MONTHS, 1)}),
    "RM": ("month", {roman(at): at for at in range(12, 0, -1)}),
    "DAY": ("weekday", {name.upper(): at % 7 + 1 for at, name in enumerate(DAYS, 1)}),
    "DY": ("weekday", {name[:3].upper(): at % 7 + 1 for at, name in enumerate(DAYS, 1)}),
    **dict.fromkeys(("AM", "PM"), ("half", {"AM": 0, "PM": 12})),
    **dict.fromkeys(("A.M.", "P.M."), ("half", {"A.M.": 0, "P.M.": 12})),
    **dict.fromkeys(("AD", "BC"), ("era", {"AD": 0, "BC": 1})),
    **dict.fromkeys(("A.D.", "B.C."), ("era", {"A.D.": 0, "B.C.": 1})),
}
"""The fields that are words, each with the name of its value and the number for each word."""
_YEARS: Final = ("Y", "YY", "YYY", "YYYY", "Y,YYY")
_ISO_YEARS: Final = ("I", "IY", "IYY", "IYYY")
_VALUES: Final = {
    **dict.fromkeys((*_YEARS, *_ISO_YEARS), "year"),
    **dict.fromkeys(("HH", "HH12", "HH24"), "hour"),
    **dict.fromkeys(("US", *[f"FF{digits}" for digits in range(1, 7)]), "US"),
    "MM": "month", "D": "weekday", "ID": "weekday", "IW": "WW", "IDDD": "DDD", "SSSSS": "SSSS",
}  # fmt: skip
"""The names of the values that several fields can give. Each other value has the name of its field."""
_ISO: Final = {*_ISO_YEARS, "IW", "ID", "IDDD"}
_GREGORIAN: Final = {*_YEARS, "MONTH", "MON", "RM", "MM", "WW", "W", "DDD", "DD", "D"}
_TWELVE_HOURS: Final = {"HH", "HH12", "AM", "PM", "A.M.", "P.M."}
_INTEGER: Final = re.compile("[+-]?[0-9]{1,20}")
_THOUSANDS: Final = re.compile("([+-]?[0-9]{1,9}),([0-9]{1,3})")


def _invalid(message: str) -> Error:
    return errors.error(errors.BAD_CAST, message).about(specific_sqlstate="22007")


def _is_separator(character: str) -> bool:
    return character.isspace() or ("!" <= character <= "~" and not character.isalnum())


class _Reading:
    """The fields of one text. A value of 0 counts as absent, as in PostgreSQL."""

    def __init__(self, text: str, template: str) -> None:
        self._text = text
        self._at = 0
        self._is_fixed = False
        self._skipped = 0
        """How many more spaces and separators the text has had than the template, since the last field."""
        self._values: dict[str, int] = {}
        self._fields: list[str] = []
        self._zone_sign = 0
        self._fraction_digits = 6
        parts = parts_in(template)
        for number, part in enumerate(parts):
            if self._at >= len(text):
                break
            if part.field == "FX":
                self._is_fixed = True
                continue
            if not self._is_fixed and (part.field or not number):
                self._skipped += self._skip_spaces()
            if not part.field:
                self._pass(part)
                continue
            self._read(part, parts[number + 1] if parts[number + 1 :] else None)
            self._skipped = 0 if self._is_fixed else self._skip_spaces()

    def _skip_spaces(self) -> int:
        start = self._at
        while self._text[self._at : self._at + 1].isspace():
            self._at += 1
        return self._at - start

    def _pass(self, plain: Part) -> None:
        """Pass the characters for plain text of the template. They need not be the same."""
        for character in plain.text:
            if self._is_fixed:
                self._at += 1
            elif _is_separator(character) and not plain.is_quoted:
                if _is_separator(self._text[self._at : self._at + 1]):
                    self._at += 1
                else:
                    self._skipped -= 1
            elif self._skipped > 0:
                self._skipped -= 1
            else:
                self._at += 1

    def _read(self, part: Part, following: Part | None) -> None:
        field = part.field
        self._fields.append(field)
        if not _ISO.isdisjoint(self._fields) and not _GREGORIAN.isdisjoint(self._fields):
            raise _invalid("invalid combination of date conventions")
        if field in ("TZ", "OF"):
            error = errors.error(errors.INVALID, f'formatting field "{field}" is only supported in to_char')
            raise error.about(specific_sqlstate=errors.NOT_SUPPORTED)
        if field in _WORDS:
            name, words = _WORDS[field]
            word = next((one for one in words if self._text[self._at : self._at + len(one)].upper() == one), None)
            if word is None:
                raise self._wrong_value(part)
            self._at += len(word)
            value = words[word]
        else:
            name = _VALUES.get(field, field)
            value = self._number(part, following)
        if field != "Q" and self._values.get(name, 0) not in (0, value):
            raise _invalid(f'conflicting values for "{part.text}" field in formatting string')
        self._values[name] = value

    def _wrong_value(self, part: Part) -> Error:
        return _invalid(f'invalid value {shorten(self._text[self._at :])} for "{part.text}"')

    def _number(self, part: Part, following: Part | None) -> int:
        field = part.field
        if field == "TZH":
            self._read_zone_sign()
        elif field == "TZM":
            self._zone_sign = self._zone_sign or 1
        start = self._at
        value = self._integer(part, following)
        length = self._at - start
        self._at += len(part.suffix)
        if field.startswith("FF"):
            self._fraction_digits = int(field[2])
        if field == "MS" or _VALUES.get(field) == "US":
            return int(value * 10 ** max((3 if field == "MS" else 6) - length, 0))
        if field in (*_YEARS[:3], *_ISO_YEARS[:3]) and length < 4:  # the year is the one nearest to 2020
            if value < 70 or 100 <= value < 520:
                return value + 2000
            return value + (1900 if value < 100 else 1000)
        if field == "ID":  # this counts from Monday, and the result from Sunday
            return value + 1 if value < 7 else 1
        return value

    def _read_zone_sign(self) -> None:
        sign = self._text[self._at : self._at + 1]
        if sign in ("+", "-", " "):
            self._at += 1
        elif self._skipped > 0:  # the minus was taken for a separator
            sign = self._text[self._at - 1]
        self._zone_sign = -1 if sign == "-" else 1

    def _integer(self, part: Part, following: Part | None) -> int:
        """Read all digits, or as many as the field has if another number follows directly."""
        self._skip_spaces()
        if part.field == "Y,YYY":
            if (found := _THOUSANDS.match(self._text, self._at)) is None:
                raise self._wrong_value(part)
            self._at = found.end()
            return int(found[1]) * 1000 + int(found[2])
        is_packed = following is not None and (
            following.field in (*NUMBERS, "TZM") if following.field else following.text[0].isdigit()
        )
        if part.field[0] == "T":
            width = 2
        else:
            width = len(part.field) if part.field[0] == "S" else NUMBERS[part.field][0]
        is_fixed = is_packed and part.prefix != "FM" and not part.suffix
        found = _INTEGER.match(self._text, self._at, self._at + width if is_fixed else len(self._text))
        if found is None or (is_fixed and len(found[0]) < width):
            raise self._wrong_value(part)
        self._at = found.end()
        return int(found[0])

    def _year(self) -> int:
        year, century = self._values.get("year", 0), self._values.get("CC", 0)
        if self._values.get("era") or (self._values.get("year") == 0 and not century):  # it is before the year 1
            raise ValueError
        has_full_year = any(len(field) > 2 for field in self._fields if _VALUES.get(field) == "year")
        if year and century and not has_full_year:
            return (century - 1) * 100 + (year % 100 or 100)
        return year or (century and (century - 1) * 100 + 1)

    def day(self) -> datetime:
        """Return the midnight of the date. Raise ``ValueError`` or ``OverflowError`` if there is no such day."""
        get = self._values.get
        year, month, day, in_year = self._year(), get("month", 0), get("DD", 0), get("DDD", 0)
        is_iso = not _ISO.isdisjoint(self._fields)
        known = None
        if get("WW") and is_iso:
            days = (self._values["WW"] - 1) * 7 + ((self._values["weekday"] - 2) % 7 if get("weekday") else 0)
            known = datetime.fromisocalendar(year, 1, 1) + timedelta(days)
        elif get("J"):
            known = datetime.fromordinal(self._values["J"] - JULIAN_START)
        if known is not None:
            year = known.year
            month = month or known.month
            day = day or known.day
        if get("WW") and not is_iso:
            in_year = (self._values["WW"] - 1) * 7 + 1
        if get("W"):
            day = (self._values["W"] - 1) * 7 + 1
        if in_year and (month <= 1 or day <= 1):
            if not year:
                raise _invalid("cannot calculate day of year without year information")
            known = (datetime.fromisocalendar(year, 1, 1) if is_iso else datetime(year, 1, 1)) + timedelta(in_year - 1)
            if is_iso:
                return known.replace(tzinfo=UTC)
            if known.year != year:
                raise ValueError
            month = month if month > 1 else known.month
            day = day if day > 1 else known.day
        return datetime(year or 1, month or 1, day or 1, tzinfo=UTC)

    def clock(self) -> timedelta:
        get = self._values.get
        minute, second = divmod(get("SSSS", 0), 60)
        hour, minute = divmod(minute, 60)
        hour, minute, second = get("hour") or hour, get("MI") or minute, get("SS") or second
        if not _TWELVE_HOURS.isdisjoint(self._fields):
            if not 1 <= hour <= 12:
                raise _invalid(f'hour "{hour}" is invalid for the 12-hour clock')
            hour = hour % 12 + get("half", 0)
        micros = get("MS", 0) * 1000 + get("US", 0)
        if not (0 <= hour < 24 and 0 <= minute < 60 and 0 <= second < 60 and 0 <= micros < 1_000_000):
            raise ValueError
        step = 10 ** (6 - self._fraction_digits)
        return timedelta(hours=hour, minutes=minute, seconds=second, microseconds=(micros + step // 2) // step * step)

    def offset(self) -> timedelta | None:
        hours, minutes = self._values.get("TZH", 0), self._values.get("TZM", 0)
        if not (0 <= hours <= 15 and 0 <= minutes < 60):
            raise ValueError
        return self._zone_sign * timedelta(hours=hours, minutes=minutes) if self._zone_sign else None


def _out_of_range(text: str) -> Error:
    error = errors.time_field_out_of_range(errors.BAD_CAST, shorten(text))
    return error.about(specific_sqlstate=errors.TIME_OVERFLOW)


def read_time(text: str, template: str, zone: str = "UTC") -> datetime:
    """Read a moment. ``zone`` counts unless the text has an offset."""
    reading = _Reading(text, template)
    try:
        clock = reading.clock() + reading.day()
        offset = reading.offset()
        return zones.moment_of(zone, clock) if offset is None else clock - offset
    except (ValueError, OverflowError):
        raise _out_of_range(text) from None


def read_date(text: str, template: str) -> datetime:
    reading = _Reading(text, template)
    try:
        reading.clock()  # for its errors
        return reading.day()
    except (ValueError, OverflowError):
        raise _out_of_range(text) from None
