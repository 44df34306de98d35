"""Recognize dates and numbers in spellings that the readers don't convert, and suggest a conversion.

Cells such as ``Tue 12/03/2019`` and ``3 seasons`` are read as text, so you can print, group and store them. But their
alphabetical order is meaningless, so a query that depends on it is refused. The checks here only run for such a query.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from kvql.files.types import numbers
from kvql.files.types.numbers import Spelling
from kvql.values import date_texts

SAMPLE_SIZE: Final = 100
_SHARE_MIN: Final = 0.8
"""The share of a column's distinct cells that must be spelled alike."""
_LENGTH_MAX: Final = 48
_LETTERS_MAX: Final = 3
"""A date may have this many other letters, as in ``14:30 Uhr``. More of them suggest a name that contains a date."""
_WEEKDAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_COMPACT_FIELDS: Final = {4: "%H%M", 6: "%H%M%S", 8: "%Y%m%d"}
"""The strftime fields in a run of so many digits."""
_STREETS: Final = r"(?:St|Street|Rd|Road|Ave|Avenue|Blvd|Boulevard|Dr|Drive|Ln|Lane|Way|Ct|Court|Pl|Place)\b"
_QUANTITY: Final = re.compile(
    # Other letters only count as a currency before a number with thousands separators, as in KES 1,200.
    rf"(?P<prefix>(?:[#%]|Rs\.?|Rp\.?|RM|[A-Z]{{0,3}}{numbers.CURRENCY_SIGN}) ?"
    r"|[A-Za-z]{1,3}\.? ?(?=[0-9]{1,3}(?:,[0-9]{2,3})*,[0-9]{3}(?![0-9])))?"
    r"(?P<number>(?:-|\+(?=[0-9]+:))?[0-9]+(?:[.,][0-9]+|[ \xa0\u202f][0-9]{3}(?![0-9]))*)"
    r"(?P<suffix>(?::[0-9]{2})+(?:\.[0-9]+)?|[^0-9(±]{0,20}?)(?: ?\(.*\)| ?± ?[0-9.,]+)?"
).fullmatch
_is_part_of_name: Final = re.compile(rf"[._@][^\W\d]|-[A-Z]+$|(?:st|nd|rd|th) {_STREETS}| .+ {_STREETS}").match
"""Matches the text after the number in ``9-A``, ``1.jpg``, ``123@qq.com``, ``5th Ave`` and ``12 Main St``."""
_is_multiplier: Final = re.compile("[kKMB]|bn|[mb]illion").fullmatch
_is_clock: Final = re.compile(r"[0-9]+(?::[0-9]{2}){1,2}(?:\.[0-9]+)?").fullmatch
_DAWN_HOUR: Final = 5
_NOON_HOUR: Final = 12
_DURATION: Final = ":"
_MULTIPLIER: Final = "M"
_INTERVAL: Final = "h m"
_HEIGHT: Final = "ft in"
_COMPOUNDS: Final = {
    _INTERVAL: re.compile(r"(?:[0-9]+ ?(?:days?|hours?|hrs?|minutes?|mins?|seconds?|secs?|[dhms]) ?)+").fullmatch,
    _HEIGHT: re.compile(r"[0-9] ?(?:'|′|ft)(?: ?(?:1[01]|0?[0-9]) ?(?:\"|''|″|in)?)?").fullmatch,
}
"""Matches quantities with several units, such as ``2h 5m`` and ``5'11"``."""


def digit_pattern(cell: str) -> str:
    """Return a cell with every digit replaced by 0."""
    return re.sub("[0-9]", "0", cell)


# ── dates ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def date_formats(sample: Sequence[str]) -> list[str]:
    """Return the values of the option ``date_format`` that convert most of these cells."""
    example = sample[len(sample) // 2] if sample else ""
    if len(example) > _LENGTH_MAX or not any(map(str.isdigit, example)):
        return []
    counts = {pattern: _count_dates(pattern, example, sample) for pattern in _candidates(example)}
    needed = max([_SHARE_MIN * len(sample), *counts.values()])
    return [pattern for pattern, count in counts.items() if count >= needed]


def _count_dates(pattern: str, example: str, sample: Sequence[str]) -> int:
    convert = date_texts.converter(pattern)
    if convert is None or convert(example) is None:
        return 0
    return sum([date is not None and "1800" <= date < "2100" for date in map(convert, sample)])


def _candidates(example: str) -> Iterator[str]:
    """Yield the strftime patterns that have a field for each number and name in a cell."""
    template = re.sub("[A-Za-z]+", lambda word: _field_for(word[0]), re.sub("[%{}]", "", example))
    if len(re.findall(r"(?<!%)[^\W\d]", template)) > _LETTERS_MAX:
        return
    if re.match("[A-Za-z]+[-_]?[0-9]", template) and not re.search("%[bB]", template):  # such as INV-2019-1 and v2023.1
        return
    if re.match("[0-9]{8}(?![0-9])", template):
        template = re.sub("[0-9]+", lambda run: _COMPACT_FIELDS.get(len(run[0]), run[0]), template)
        template = re.sub("[0-9]{2}:[0-9]{2}(:[0-9]{2})?", lambda clock: "%H:%M" + ":%S" * bool(clock[1]), template)
        yield from (template.replace("%Y%m%d", date) for date in ("%Y%m%d", "%d%m%Y", "%m%d%Y"))
        return
    template, count = re.subn("[0-9]+", "%{}", template)
    if re.search("%[bB]", template):
        dates = ["dY", "Yd", "dy", "Y"] + ["y"] * ("'" in template)
    else:
        # Without a name, three short numbers may be anything.
        dates = ["dmY", "mdY", "Ymd", "Ym", "mY"] + ["dmy", "mdy"] * bool(re.search("%[aA]", template))
    for date in dates:
        clock = ("IMS" if "%p" in template else "HMS")[: max(0, count - len(date))]
        if len(date + clock) == count and len(clock) != 1 and not (clock and "d" not in date):
            yield from {template.format(*date, *clock): None, template.format(*clock, *date): None}


def _field_for(word: str) -> str:
    """Return the strftime field for the name of a month or a weekday, or for AM and PM. Keep any other word."""
    is_short = len(word) == len("Jan")
    if date_texts.month_number(word):
        return "%b" if is_short else "%B"
    if len(word) >= len("Mon") and any(day.startswith(word.lower()) for day in _WEEKDAYS):
        return "%a" if is_short else "%A"
    return "%p" if word.upper() in ("AM", "PM") else word


def dates_sort_as_text(pattern: str, cells: Iterable[str]) -> bool:
    """Return whether the dates among some cells are in the same order alphabetically and chronologically."""
    convert = date_texts.converter(pattern)
    assert convert is not None
    dates = list(filter(None, map(convert, sorted(set(cells)))))
    return dates == sorted(dates)


# ── numbers ───────────────────────────────────────────────────────────────────────────────────────────────────────


class Quantities(NamedTuple):
    """A column of numbers that all have the same prefix and suffix, or that have separators."""

    example: str
    suffix: str
    mark: str
    """The decimal separator."""
    sorts_as_text: bool
    has_other_units: bool
    """Whether a few cells have another suffix, such as ``g`` beside ``kg``, so that it can't simply be dropped."""

    def hint(self, name: str) -> str:
        """Suggest an expression that converts the column ``name``."""
        if self.has_other_units:
            return "to read the values as numbers, convert each unit with string functions and a cast"
        if self.suffix == _INTERVAL:
            return f"to read the durations, use TRY_CAST({name} AS interval)"
        if self.suffix == _HEIGHT:
            inches = f"coalesce(substring({name} FROM '[^0-9]([0-9]+)'), '0')"
            feet = f"substring({name} FROM '^[0-9]+')"
            return f"to get the number of inches, use TRY_CAST({feet} AS integer) * 12 + {inches}::integer"
        if self.suffix == _DURATION:
            return f"to sort the durations, use TRY_CAST(replace({name}, ':', '') AS numeric)"
        digits = f"regexp_replace(substring({name}::text FROM '-?[0-9][0-9., ]*'), '[^-0-9{self.mark}]', '', 'g')"
        number = digits if self.mark == "." else f"replace({digits}, ',', '.')"
        cast = f"TRY_CAST({number} AS numeric)"
        if self.suffix == _MULTIPLIER:
            letter = f"lower(substring({name} FROM '[0-9] ?([kKmMbB])'))"
            cast += f" * CASE {letter} WHEN 'k' THEN 1000 WHEN 'm' THEN 1000000 WHEN 'b' THEN 1000000000 ELSE 1 END"
        return f"to take the number in each cell, use {cast}"


def quantities(cells: Sequence[str]) -> Quantities | None:
    """Describe some distinct cells if most of them are such numbers. Codes and ranges such as ``5-14`` are not."""
    if compound := _compound(cells):
        return compound
    matches = [found for cell in cells if len(cell) <= _LENGTH_MAX and (found := _QUANTITY(cell))]
    matches = [found for found in matches if not _is_part_of_name(found["suffix"])]
    suffixes = Counter([_unit_of(found["suffix"]) for found in matches])
    if _MULTIPLIER in suffixes:  # small numbers have none
        suffixes[_MULTIPLIER] += suffixes.pop("", 0)
    elif suffixes[_DURATION] >= suffixes[""] > 0:  # a time below one minute has no colon
        suffixes[_DURATION] += suffixes.pop("")
    suffix, count = max(suffixes.items(), key=lambda item: item[1], default=("", 0))
    if count < max(1, _SHARE_MIN * len(cells)):
        return None
    spellings = {numbers.spelling(found["number"]) for found in matches}
    are_codes = None in spellings and suffix != _DURATION  # such as 007 and 1.2.3
    if are_codes or all(found[0].isdecimal() for found in matches):
        return None
    mark = "," if spellings & {Spelling.COMMA, Spelling.DOTS} else "."
    are_unsigned = not any(found["number"].startswith(("-", "+")) for found in matches)
    lengths = {len(found["number"].partition(mark)[0]) for found in matches}
    has_one_scale = suffix != _MULTIPLIER or len({found["suffix"] for found in matches}) == 1
    has_one_scale &= len({found["suffix"].count(":") for found in matches}) == 1
    example = max([found[0] for found in matches], key=lambda cell: (not cell.isdecimal(), cell))
    sorts_as_text = are_unsigned and has_one_scale and len(lengths) == 1
    has_other_units = any(character.isalpha() for other in suffixes.keys() - {suffix} for character in other)
    return Quantities(example, suffix, mark, sorts_as_text, has_other_units)


def _compound(cells: Sequence[str]) -> Quantities | None:
    """Describe cells such as ``2h 5m``. At least one must have two numbers, because ``5m`` alone may be a length."""
    for suffix, is_match in _COMPOUNDS.items():
        matches = [cell for cell in cells if len(cell) <= _LENGTH_MAX and is_match(cell)]
        examples = [cell for cell in matches if re.search("[^0-9][0-9]", cell)]
        if examples and len(matches) >= _SHARE_MIN * len(cells):
            sorts_as_text = len(set(map(digit_pattern, matches))) == 1
            return Quantities(max(examples), suffix, ".", sorts_as_text, has_other_units=False)
    return None


def mixed_clocks(cells: Iterable[str]) -> str | None:
    """Return a cell such as ``48:10`` beside ``1:02:00``, whose first number may count minutes or hours."""
    clocks = set(filter(_is_clock, cells))
    short = [cell for cell in clocks if cell.count(":") == 1]
    if not 0 < len(short) < len(clocks):
        return None
    starts = {int(cell.partition(":")[0]) for cell in short}
    hours = {int(cell.partition(":")[0]) for cell in clocks.difference(short)}
    # Times of day are spread over the same hours, whether they have seconds or not. Durations stay near zero.
    has_late_hours = min(hours) >= _DAWN_HOUR or max(hours) >= _NOON_HOUR
    are_times_of_day = has_late_hours and max(starts | hours) <= 24 and min(starts) <= max(hours)
    return None if are_times_of_day else max(short)


def padded_number(cells: Iterable[str]) -> str | None:
    """Return a cell such as ``0772`` among numbers. Return None if the cells look like codes."""
    padded = []
    lengths = Counter[int]()
    for cell in cells:
        if not cell.isdecimal():
            return None
        lengths[len(cell)] += 1
        if len(cell) > 1 and cell[0] == "0":
            padded.append(cell)
    are_codes = 2 * len(padded) > lengths.total() and len(set(map(len, padded))) > 1  # such as 01, 0101 and 010121
    return padded[0] if padded and len(lengths) > 1 and not are_codes else None


def word_among_numbers(cells: Iterable[str]) -> str | None:
    """Return a cell such as ``closed`` if most distinct cells are whole numbers of several lengths."""
    distinct = set(cells)
    words = {cell for cell in distinct if not cell.isdecimal()}
    whole = distinct - words
    are_codes = any(cell[0] == "0" != cell for cell in whole) or any(map(str.isdigit, "".join(words)))
    are_mostly_numbers = len(whole) >= _SHARE_MIN * len(distinct) and len(set(map(len, whole))) > 1
    return min(words, default=None) if are_mostly_numbers and not are_codes else None


def _unit_of(suffix: str) -> str:
    """Return a suffix without the differences between cells that have the same unit."""
    suffix = suffix.strip()
    if suffix.startswith(_DURATION):
        return _DURATION
    return _MULTIPLIER if _is_multiplier(suffix) else re.sub(r"(?<=\w\w)s\b", "", suffix)
