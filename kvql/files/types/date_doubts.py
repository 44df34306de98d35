"""Judge the dates that leave something out: the century, the order of day and month, or the day itself.

``1/15/26`` could be in 1926, and ``01/02/2026`` in January. The other cells of a column often leave only one reasonable
meaning. If they don't, the column is undecided.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from kvql.support.patterns import lazy_pattern
from kvql.values import date_texts
from kvql.values.date_texts import DAY_FIRST, MONTH_FIRST

_DISPUTED_YEARS: Final = range(30, 69)
"""Excel puts these two-digit years into the 20th century, and POSIX into the 21st. They agree about all others."""
EXCEL_FIRST_YEAR: Final = 1930
_BIRTH: Final = re.compile("(?i)birth|born|dob|geb[ou]|naissance|nacimiento").search
"""Matches column names that suggest dates of birth. In such a column, a two-digit year doesn't reveal its century."""
_PERIODS: Final = (set(range(1, 13)), {1, 4, 7, 10}, {3, 6, 9, 12})
"""The months of a monthly or quarterly series."""
_MONTH_AND_YEAR: Final = lazy_pattern(r"(?:0?[1-9]|1[0-2])([-/])(?:19|20)[0-9]{2}")
_MONTH_DOT_YEAR: Final = lazy_pattern(r"(0?[1-9]|1[0-2])\.(?:19|20)[0-9]{2}")
_NAME_AND_NUMBER: Final = lazy_pattern(r"([^\W\d]{3,10})([- /])[0-9]{1,2}")
_NUMBER_AND_NAME: Final = lazy_pattern(r"[0-9]{1,2}([- /])([^\W\d]{3,10})")
_WITH_ZONE: Final = lazy_pattern(r"(.*:[0-9]{2}.{0,13}?) \(?(?:[A-Z]{2,5}|(?:UTC|GMT) ?[-+][0-9:]+|\w+/\w+)\)?")
_WITH_WORDS: Final = lazy_pattern(r"(?:[^\W\d]+\.?,? )?[0-9]{1,2}\.? (?:de )?[^\W\d]{3,}\.? (?:de )?(?:19|20)[0-9]{2}")
_DATE_NAME: Final = re.compile(r"(?i:(?<![a-z])(?:date|datum|fecha)(?![a-z])|^day$)|[a-z]Date$").search
_RECENT_SERIALS: Final = range(36_526, 50_000)
"""The years 2000 to 2036, in days since the end of 1899."""


class DateDigits:
    """The numbers that occur in the dates of a column that end with the year."""

    def __init__(self) -> None:
        self._firsts: set[str] = set()
        self._seconds: set[str] = set()
        self._years: set[str] = set()

    def add(self, parts: dict[str, str]) -> None:
        self._years.add(parts["year"])
        if "first" in parts:
            self._firsts.add(parts["first"])
            self._seconds.add(parts["second"])

    def order_of_series(self) -> str | None:
        """Return the order of a series that has the first day of each month, quarter or year, and otherwise None."""
        firsts = set(map(int, self._firsts))
        seconds = set(map(int, self._seconds))
        if len(self._years) < 2:
            return None
        if firsts == {1} and seconds in (*_PERIODS, {1}):
            return DAY_FIRST
        return MONTH_FIRST if seconds == {1} and firsts in _PERIODS else None

    @property
    def has_disputed_years(self) -> bool:
        return any(int(year) in _DISPUTED_YEARS for year in self._years)

    def doubt_about_short_years(self, column: str, order: str) -> str:
        """Return why years with two digits are unclear, or an empty string if they have one reasonable meaning."""
        if self.has_disputed_years or _BIRTH(column):
            return "the years have two digits"
        firsts_may_be_years = all(len(first) == 2 and int(first) not in _DISPUTED_YEARS for first in self._firsts)
        lasts_may_be_days = all(1 <= int(year) <= 31 for year in self._years)
        # Days vary more than years, except in a series that has the first day of each period.
        firsts_are_days = len(self._firsts) > 2 * len(self._years) + 4 and "01" not in self._years
        if order == DAY_FIRST and firsts_may_be_years and lasts_may_be_days and not firsts_are_days:
            return "the years have two digits, and may come first or last"
        return ""


class UnclearDates(NamedTuple):
    """A spelling that stands for dates, but that KVQL can't convert by itself."""

    reason: str
    pattern: str = ""
    """The value of ``date_format`` that probably fits, if there is one."""


def unclear_dates(cells: Sequence[str]) -> tuple[str, UnclearDates] | None:
    """Return an example and its spelling if nearly all of these cells are unclear dates."""
    spellings = [unclear_spelling(cell) for cell in cells]
    counts = Counter(spellings)
    if not cells or counts.pop(None, 0) > len(cells) // 10:
        return None
    usual = max(counts, key=counts.__getitem__)
    assert usual is not None
    return cells[spellings.index(usual)], usual


def unclear_spelling(cell: str) -> UnclearDates | None:
    if len(cell) > 64:
        return None
    if found := _MONTH_AND_YEAR.fullmatch(cell):
        return UnclearDates("the numbers may be a month and a year, or a code", f"MM{found[1]}YYYY")
    if (found := _NAME_AND_NUMBER.fullmatch(cell)) and date_texts.month_number(found[1]):
        return UnclearDates("the number may be a day or a year", f"MON{found[2]}YY")
    if (found := _NUMBER_AND_NAME.fullmatch(cell)) and date_texts.month_number(found[2]):
        return UnclearDates("the number may be a day or a year", f"YY{found[1]}MON")
    if date_texts.parts_of(cell):
        return None
    if (found := _WITH_ZONE.fullmatch(cell)) and "year" in (date_texts.parts_of(found[1]) or ()):
        return UnclearDates("the time zone is unknown or ambiguous")
    return UnclearDates("the name of the month or weekday is unknown") if _WITH_WORDS.fullmatch(cell) else None


def dotted_months(cells: Iterable[str]) -> set[int] | None:
    """Return the months of cells such as ``12.2019``, which are also numbers. Return None if any cell is not one."""
    months = set()
    for cell in cells:
        found = _MONTH_DOT_YEAR.fullmatch(cell)
        if found is None:
            return None
        months.add(int(found[1]))
    return months


def may_be_serial(column: str, cell: str) -> bool:
    """Return whether a number may be a date that has lost its format in a spreadsheet."""
    days = cell.partition(".")[0]
    return len(days) == 5 and days.isdecimal() and int(days) in _RECENT_SERIALS and _DATE_NAME(column) is not None
