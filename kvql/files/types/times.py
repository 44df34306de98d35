"""Find out whether a column of texts has dates or times, and whether they sort by time as they are written.

A query shows the cells as they are written, and the server compares them by time. Dates that are stored are converted
to ISO 8601, which sorts correctly as text. A column of ambiguous dates is undecided; ``date_doubts`` says which are.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import lru_cache, partial
from typing import Final, NamedTuple

from kvql.files.hints import add_option, join_hints, with_option
from kvql.files.options import AUTOMATIC, Options
from kvql.files.pages import Findings
from kvql.files.readers.blocks import EMPTY_TEXT, Block
from kvql.files.types.date_doubts import EXCEL_FIRST_YEAR, DateDigits, UnclearDates, unclear_dates
from kvql.files.undecided import ODD_CELLS_MAX
from kvql.language.names import short, sql_path
from kvql.values import TIMES_AS_WRITTEN, date_texts, quote
from kvql.values.date_texts import DATE, DAY_FIRST, MONTH, MONTH_FIRST, PERIODS, TIMESTAMP, Converter, TimeForm
from kvql.values.texts import GAP_MARKERS, NULL_MARKERS, shorten

_ENOUGH: Final = 200
"""So many cells show whether a column has times."""
_OFFSETS: Final = re.compile(r"(?m):[0-9]{2}[.,0-9]* ?(?:[AP][.M]+ ?)?([-+][0-9:]{2,5})(?: [0-9]{4})? *$").findall
_ISO_DAY: Final = re.compile("[0-9]{4}-[0-9]{2}-[0-9]{2}").search
_VERSION: Final = re.compile(r"[0-9]{1,2}\.[0-9]\.[0-9]{2}").fullmatch
_ABOVE_12: Final = "(?:1[3-9]|[2-9][0-9])[-/.]"
_CONTRADICTS: Final = {
    DAY_FIRST: re.compile(rf"\n *[0-9][0-9]?[-/.]{_ABOVE_12}").search,
    MONTH_FIRST: re.compile(rf"\n *{_ABOVE_12}").search,
}
_SECONDS: Final = re.compile(r"(?<=[ T][0-9]{2}:[0-9]{2}:[0-9]{2})(?:[.,][0-9]+)?")
_FRACTION: Final = re.compile(r":[0-9]{2}:[0-9]{2}[.,]([0-9]+)").search
_ONES: Final = bytes.maketrans(b"023456789", b"111111111")
_PADDABLE: Final = re.compile(
    r"([1-9][0-9]{3})([-/])([0-9]{1,2})\2([0-9]{1,2})(?:([ T])([0-9]{1,2})(:[0-9]{2}[-+:.0-9Z]{0,20}))?"
).fullmatch
_UTC: Final = "+0000"
_CLOCK, _YEAR_FIRST, _YEAR_LAST, _NAMED, _OTHER = "clock", "year first", "year last", "named month", "other"


class Times(NamedTuple):
    """The decision about a column. Without ``convert``, its cells stay as they are written."""

    form: TimeForm | None = None
    convert: Converter | None = None
    notice: str = ""
    hint: str = ""
    is_doubtful: bool = False
    """Whether the notice says that the cells do not sort by time."""
    is_sorted: bool = False
    """Whether the cells also sort by time as they are written, as ``2026/01/05`` does."""
    unpadded: str = ""
    """One of the dates, if they begin with the year and some lack a leading zero."""
    cause: str = ""
    """Why the dates are ambiguous, if they are."""

    @property
    def are_dates(self) -> bool:
        return self.form is not None and self.form.kind in (DATE, TIMESTAMP)

    @property
    def days(self) -> Converter:
        """The conversion for a column of type ``date``, which keeps the day that is written and ignores the offset."""
        order = self.form.order if self.form else ""
        return lru_cache(maxsize=4096)(partial(date_texts.day_of, order=order))

    def as_written(self, name: str, *, is_for_query: bool, is_alone: bool = True) -> Times:
        """Return the decision without the conversion. A query leaves that to the server; a namespace has only texts."""
        if self.form is None or self.convert is None:
            return self
        form = self.form._replace(spelling=TIMES_AS_WRITTEN)
        if is_for_query:
            return Times(form)
        notice = f"the dates or times in column {short(name)} keep their original format"
        hint = "to convert them to ISO 8601, " + add_option("date_format", AUTOMATIC, None if is_alone else name)
        if self.is_sorted:
            return Times(form, notice=f"{notice}, so queries on the imported data must use that format too", hint=hint)
        return Times(form, notice=f"{notice}, so they do not sort chronologically", hint=hint, is_doubtful=True)

    def with_zeros(self, name: str) -> Times:
        """Return the decision that only adds leading zeros, which a query shows for CSV files and sheets."""
        start = f"column {short(name)} has dates such as {shorten(self.unpadded)}"
        form = self.as_written(name, is_for_query=True).form
        return Times(form, _with_zeros, f"{start}; leading zeros are added so that they sort chronologically")


def note_unused_formats(options: Options, converted: Collection[str], findings: Findings) -> None:
    """Report each pattern in the option ``date_format`` that fits none of the ``converted`` columns."""
    if date_texts.converter(options.date_format or "") and not converted:
        findings.note(f"no column consists entirely of dates in the format {quote(options.date_format or '')}")
    for name, own in options.of_columns.items():
        pattern = own.get("date_format", "")
        if date_texts.converter(pattern) and name.lower() not in map(str.lower, converted):
            findings.note(f"no column called {short(name)} consists entirely of dates in the format {quote(pattern)}")


def _with_zeros(cell: str) -> str | None:
    found = _PADDABLE(cell.strip())
    if found is None or not (0 < int(found[3]) <= 12 and 0 < int(found[4]) <= 31):
        return None
    clock = f"{found[5]}{found[6]:0>2}{found[7]}" if found[5] else ""
    return f"{found[1]}-{found[3]:0>2}-{found[4]:0>2}{clock}"


def _with_fraction(cell: str, *, convert: Converter, digits: int) -> str | None:
    """Convert a time, and pad its fraction of a second. Otherwise ``00.5Z`` would sort before ``00Z``."""
    iso = convert(cell)
    fraction = found[1] if (found := _FRACTION(cell)) else ""
    return iso and _SECONDS.sub("." + fraction.ljust(digits, "0"), iso, count=1)


def _first_date(cells: Iterable[str], is_wanted: Callable[[dict[str, str]], bool]) -> str:
    """Return the first date whose parts satisfy ``is_wanted``, or an empty string if there is none."""
    for cell in map(str.strip, cells):
        parts = date_texts.parts_of(cell)
        if parts and is_wanted(parts):
            return cell
    return ""


def _parts_of(cell: str) -> dict[str, str] | None:
    """Like ``date_texts.parts_of``, but also check that the numbers before a year can be a day and a month."""
    parts = date_texts.parts_of(cell)
    numbers = sorted([int(parts["first"]), int(parts["second"])]) if parts and "first" in parts else [1, 1]
    return parts if 0 < numbers[0] <= 12 and numbers[1] <= 31 else None


def _usual_period(cells: Collection[str]) -> tuple[str, str] | None:
    """Return the kind of period that most of these cells are, and an example."""
    periods = {cell: period[0] for cell in cells if (period := date_texts.period_of(cell))}
    for kind, count in Counter(periods.values()).most_common(1):
        if 2 * count > len(cells):
            return kind, next(cell for cell, own in periods.items() if own == kind)
    return None


def _of_periods(name: str, kind: str, example: str) -> Times:
    """Compare periods by their first days, but store them as they are: 2011-12 may be a season, and Q1 a fiscal one."""
    form = TimeForm(kind, PERIODS)
    if kind == MONTH:
        return Times(form)
    notice = f"column {short(name)} has quarters such as {shorten(example)}; they are converted to their first days"
    return Times(form, partial(date_texts.as_iso, order=PERIODS), notice, is_sorted=example[0].isdigit())


def _of_unclear_dates(name: str, example: str, dates: UnclearDates) -> Times:
    convert = date_texts.converter(dates.pattern)
    hint = "to treat them as strings, " + add_option("date_format", "", name)
    if convert is not None and convert(example):
        hint = "if they are months, " + add_option("date_format", dates.pattern, name) + "; " + hint
    if "MON" in dates.pattern:
        as_days = _hint_for_days(name, dates.pattern)
        hint = join_hints([as_days, hint] if " " in dates.pattern else [hint, as_days])
    cause = f"in dates such as {shorten(example)}, {dates.reason}"
    return Times(notice=f"column {short(name)} is read as text: {cause}", hint=hint, is_doubtful=True, cause=cause)


def _hint_for_days(name: str, pattern: str) -> str:
    """Suggest a conversion for dates such as ``March 29``. It adds a leap year, in which every day exists."""
    abbreviated = f"regexp_replace({sql_path([name])}, '([A-Za-z]{{3}})[A-Za-z]*', '\\1')"
    fields = pattern.replace("MON", "%b").replace("YY", "%d")
    return f"if they are days of one year, use strptime({abbreviated} || ' 2000', '{fields} %Y')"


class TimeSurvey:
    """Looks at the cells of one column, block by block."""

    def __init__(self, nulls: frozenset[str] = frozenset()) -> None:
        self._nulls = nulls | NULL_MARKERS | GAP_MARKERS | {"", EMPTY_TEXT}
        self._sorts = Counter[str]()
        self._example = ""
        self._year_last_example = ""
        self._short_year_example = ""
        self._shape = b""
        """A line that all cells of some block were like, apart from their digits."""
        self.others: dict[str, int] = {}
        """The first few cells that aren't dates or times, with their lines."""
        self._fractions: set[int] = set()
        """The numbers of digits that the fractions of seconds have."""
        self._may_be_versions = True
        self._orders = [DAY_FIRST, MONTH_FIRST]
        """The orders that fit all dates which end with the year."""
        self._orders_by_mark: dict[str, set[str]] = {}
        """The same for each separator, since a column may have both ``12/31/2026`` and ``31.12.2026``."""
        self._hours: set[int] = set()
        """The numbers of digits that the hours have."""
        self._gaps: set[str] = set()
        self._zones: set[str] = set()
        self._has_offsets = False
        self._has_seconds = False
        self._has_minutes_only = False
        self._has_z = False
        self._has_short_years = False
        self._marks: set[str] = set()
        self._lacks_zeros = False
        self._has_halves = False
        self._digits = DateDigits()
        self._needs_digits = False
        """Whether the shapes of the cells say too little, because the years have two digits or the days are missing."""
        self._months: set[str] = set()
        """The names in cells that have no day."""
        self._has_days = False
        self._unclear: tuple[str, UnclearDates] | None = None
        self._period: tuple[str, str] | None = None
        """The kind and an example, if the cells are periods such as ``2026-04`` or ``Q2 2026``."""
        self._is_iso = True
        """Whether each date has the spelling of ISO 8601, and no time has AM or PM."""

    @property
    def is_possible(self) -> bool:
        """Whether most of the cells seen are dates or times."""
        return 2 * self._sorts[_OTHER] < self._sorts.total() or not self._sorts

    @property
    def may_be_times(self) -> bool:
        """Whether the cells seen so far make this a column of dates, times or periods."""
        return self._period is not None or (bool(self._sorts) and self.is_possible)

    @property
    def is_settled(self) -> bool:
        """Whether further cells can't change how the dates are converted."""
        if self._sorts.total() <= _ENOUGH or self._period:
            return False
        if not self.is_possible:
            return True
        if self._has_short_years:
            return False
        return len(self._orders) < 2 if self._sorts[_YEAR_LAST] else not self._hours

    def look_at(self, block: Block, at: int) -> None:
        if not self._sorts:
            self._look_at_sample(block, at)
        if self._period and self._period[0] == MONTH and _ISO_DAY(block.joined(at)):
            self._period = None
        if self._sorts.total() > _ENOUGH and not self.is_possible:
            return
        lines = block.joined(at)
        others = self._sorts[_OTHER]
        if self._needs_digits or self._may_change_order(lines):
            self._count(Counter(block.column(at)))
        elif not self._is_as_before(lines, len(block)):
            shapes = block.shapes(at)
            needs_digits = any(map(self._depends_on_digits, shapes))
            self._count(Counter(block.column(at)) if needs_digits else shapes)
        if self._sorts[_OTHER] > others and self.is_possible:
            self._find_others(block, at)
        if self._has_offsets and len(self._zones) < 2:
            self._add_offsets(lines)
        if self._sorts and self.is_possible and not self._example:
            self._example = next(filter(date_texts.parts_of, map(str.strip, block.column(at))), "")
        # If a column mixes spellings, its first date may not be one of the ambiguous ones.
        if self.is_possible and self._sorts[_YEAR_LAST] and not self._year_last_example:
            self._year_last_example = _first_date(block.column(at), lambda parts: "first" in parts)
        if self.is_possible and self._has_short_years and not self._short_year_example:
            self._short_year_example = _first_date(block.column(at), lambda parts: len(parts.get("year", "")) == 2)

    def _look_at_sample(self, block: Block, at: int) -> None:
        """Most columns have other texts than dates, and a few cells show it."""
        step = len(block) // (_ENOUGH + 1) or 1
        sample = Counter(map(str.strip, block.only(range(0, len(block), step)).column(at)))
        trial = TimeSurvey(self._nulls)
        trial._count(sample)
        self._needs_digits = trial._needs_digits
        if not trial.is_possible:
            cells = [cell for cell in sample if cell not in self._nulls]
            self._unclear = unclear_dates(cells)
            self._period = _usual_period(cells)
            if len(block) > _ENOUGH:
                self._sorts[_OTHER] = len(block)

    def _may_change_order(self, lines: str) -> bool:
        if not self._sorts[_YEAR_LAST]:
            return False
        return len(self._orders) != 1 or _CONTRADICTS[self._orders[0]]("\n" + lines) is not None

    def _depends_on_digits(self, shape: str) -> bool:
        parts = date_texts.parts_of(shape.strip()) or {}
        return len(parts.get("year", "")) == 2 or ("first" in parts and not self._sorts[_YEAR_LAST])

    def _is_as_before(self, lines: str, count: int) -> bool:
        """Return whether a block adds nothing, because its cells differ from earlier ones only in their digits."""
        shapes = lines.encode(errors="replace").translate(_ONES)
        first = shapes[: shapes.find(b"\n") + 1]
        if shapes != first * count:
            return False
        is_known = first == self._shape
        self._shape = first
        return is_known

    def _find_others(self, block: Block, at: int) -> None:
        cells = block.column(at)
        for written in dict.fromkeys(cells):
            if len(self.others) > ODD_CELLS_MAX:
                return
            cell = written.strip()
            if cell not in self._nulls and cell not in self.others and _parts_of(cell) is None:
                self.others[cell] = block.row(cells.index(written)).line

    def _count(self, cells: Mapping[str, int]) -> None:
        for written, count in cells.items():
            cell = written.strip()
            if cell not in self._nulls:
                # Once a column has shown that it has dates, 1.2.26 is one of them.
                parts = None if _VERSION(cell) and self._may_be_versions else _parts_of(cell)
                self._sorts[_OTHER if parts is None else self._sort(parts)] += count

    def _sort(self, parts: dict[str, str]) -> str:
        is_padded = any(parts.get(name, "").startswith("0") and parts[name] != "0" for name in ("first", "second"))
        self._may_be_versions &= "first" in parts and parts["mark"] == "." and "hour" not in parts and not is_padded
        if "first" in parts:
            months = {DAY_FIRST: int(parts["second"]), MONTH_FIRST: int(parts["first"])}
            self._orders = [order for order in self._orders if months[order] <= 12]
            own = self._orders_by_mark.get(parts["mark"], months)
            self._orders_by_mark[parts["mark"]] = {order for order in own if months[order] <= 12}
        if "hour" in parts:
            self._hours.add(len(parts["hour"]))
            self._has_seconds |= "seconds" in parts
            self._has_minutes_only |= "seconds" not in parts
            self._has_halves |= "half" in parts
            self._is_iso &= "half" not in parts
        if "year" not in parts:
            return _CLOCK
        if "first" in parts or len(parts["year"]) == 2:
            self._digits.add(parts)
        if "day" in parts or "first" in parts:
            self._has_days = True
        else:
            self._months.add(parts["name"].lower())
        if "hour" in parts:
            zone = parts.get("zone", "Z")
            self._gaps.add(parts["gap"])
            self._fractions.add(max(0, len(parts.get("seconds", "")) - len(":00.")))
            self._has_z |= zone[-1].isalpha() and "zone" in parts
            self._is_iso &= len(parts["hour"]) == 2 and zone[0] in "Z+-"
            if zone[-1].isdigit():
                self._has_offsets = True
            else:
                self._zones.add(date_texts.offset_of(zone).replace("Z", _UTC).replace(":", ""))
        if "month" in parts:
            self._marks.add(parts["mark"])
            self._lacks_zeros |= any(len(parts.get(name, "00")) < 2 for name in ("month", "day", "hour"))
        self._has_short_years |= len(parts["year"]) == 2
        self._needs_digits = self._has_short_years or bool(self._months)
        self._is_iso &= parts.get("mark") == "-" and len(parts.get("month", "") + parts.get("day", "")) == 4
        return _YEAR_LAST if "first" in parts else _NAMED if "name" in parts else _YEAR_FIRST

    def _add_offsets(self, lines: str) -> None:
        first = _OFFSETS(lines[: lines.find("\n")])
        are_equal = bool(first) and lines.count(f"{first[0]}\n") == lines.count("\n")
        offsets = set(first if are_equal else _OFFSETS(lines))
        self._zones |= {offset.replace(":", "").ljust(5, "0").replace("-0000", _UTC) for offset in offsets}

    @property
    def has_times(self) -> bool:
        are_codes = len(self._months) == 1 and not self._has_days  # such as DEC-2001 and DEC-2002
        return bool(self._example) and self.is_possible and not self._are_versions and not are_codes

    @property
    def _are_versions(self) -> bool:
        """Whether the cells are like ``1.13.2020`` or ``2.10.15``. Dates with dots start with the day."""
        return self._may_be_versions and (DAY_FIRST not in self._orders or self._has_short_years)

    @property
    def has_stray_clocks(self) -> bool:
        """Whether some cells are times of day, and others dates."""
        return 0 < self._sorts[_CLOCK] < self._sorts.total() - self._sorts[_OTHER]

    def decide(self, name: str, *, is_alone: bool = True) -> Times:
        """Return what to do with the column of this name. ``is_alone`` says that no other column has times."""
        if not self.has_times and self._period:
            return _of_periods(name, *self._period)
        if not self.has_times:
            return _of_unclear_dates(name, *self._unclear) if self._unclear else Times()
        if 2 * self._sorts[_CLOCK] > self._sorts.total():
            return self._of_clocks(name)
        if len(self._orders) > 1 and (series := self._digits.order_of_series()):
            self._orders = [series]
        if cause := self._ambiguity(name):
            return self._of_ambiguous_dates(name, cause, None if is_alone else name)
        start = f"column {short(name)} has dates such as {shorten(self._example)}"
        order = self._orders[0] if self._sorts[_YEAR_LAST] else ""
        if self._months and not self._has_days:
            order = PERIODS
        spelling = f"{sorted(self._gaps)} {sorted(self._zones)} {self._has_seconds} {self._is_iso}"
        form = TimeForm(TIMESTAMP, order, spelling) if self._hours else TimeForm(DATE, order)
        in_utc = len(self._zones) > 1
        is_mixed = len(self._gaps) > 1 or self._sorts[_YEAR_FIRST] < self._sorts.total() - self._sorts[_OTHER]
        is_mixed |= self._has_z and self._has_seconds and self._has_minutes_only
        needs_padding = (self._has_z or in_utc) and len(self._fractions) > 1
        if self._is_iso and not (in_utc or is_mixed or needs_padding):
            return Times(form)
        convert: Converter = partial(date_texts.as_iso, order=order, is_uniform=is_mixed, in_utc=in_utc)
        if any(self._fractions):
            convert = partial(_with_fraction, convert=convert, digits=max(self._fractions))
        if (converted := convert(self._example)) is None:
            return Times()
        if in_utc:
            notice = f"{start} in several time zones; they are converted to UTC so that they sort chronologically"
        else:
            notice = f"{start}; they are converted to ISO 8601 so that they sort chronologically: {quote(converted)}"
        is_sorted = len(self._marks) == 1 and not (in_utc or is_mixed or self._lacks_zeros or self._has_halves)
        is_sorted &= not needs_padding
        cached = lru_cache(maxsize=4096)(convert)
        unpadded = self._example if self._lacks_zeros and _with_zeros(self._example) else ""
        return Times(form, cached, notice, is_sorted=is_sorted, unpadded=unpadded)

    def _ambiguity(self, name: str) -> str:
        if self._sorts[_YEAR_LAST] and not self._orders:
            return "some begin with the day, and others with the month"
        if self._sorts[_YEAR_LAST] and len(self._orders) > 1:
            return "it is unclear whether the day or the month comes first"
        order = self._orders[0] if self._sorts[_YEAR_LAST] else ""
        return self._digits.doubt_about_short_years(name, order) if self._has_short_years else ""

    def _of_ambiguous_dates(self, name: str, cause: str, scope: str | None) -> Times:
        """Leave the cells as they are, and suggest the values of ``date_format`` that would convert them."""
        is_order_known = not self._sorts[_YEAR_LAST] or len(self._orders) == 1
        example = (self._short_year_example if is_order_known else self._year_last_example) or self._example
        forms = [form for form in date_texts.suggestions(example, self._orders) if date_texts.converter(form)]
        spellings = [sort for sort in (_YEAR_FIRST, _YEAR_LAST, _NAMED) if self._sorts[sort]]
        if len(spellings) > 1 or not forms:  # a pattern only converts a column in which every date matches it
            forms = self._orders if self._sorts[_YEAR_LAST] else [DAY_FIRST]
        if self._has_short_years and self._digits.has_disputed_years:
            forms = [f"{form} from {EXCEL_FIRST_YEAR}" for form in forms] + forms
        if self._orders:
            choices = [with_option("date_format", form, scope, has_verb=form == forms[0]) for form in forms]
            hint = "to convert them, " + join_hints(choices, " or ")
        elif len(spellings) == 1 and (patterns := self._pattern_for_each_mark()):
            hint = "to convert them, " + add_option("date_format", patterns, scope)
        else:
            hint = "use the same day and month order for every date in the column"
            hint += "; to treat them as strings, " + add_option("date_format", "", scope)
        start = f"column {short(name)} has dates such as {shorten(example)}"
        notice = f"{start}; they are kept as text and do not sort chronologically, because {cause}"
        return Times(notice=notice, hint=hint, is_doubtful=True, cause=f"in dates such as {shorten(example)}, {cause}")

    def _pattern_for_each_mark(self) -> str:
        """Return a value such as ``MM/DD/YYYY or DD.MM.YYYY`` if each separator has its own order, or else ``""``."""
        if self._has_short_years or any(len(orders) != 1 for orders in self._orders_by_mark.values()):
            return ""
        patterns = {DAY_FIRST: "DD/MM/YYYY", MONTH_FIRST: "MM/DD/YYYY"}
        return " or ".join([patterns[order].replace("/", mark) for mark, (order,) in self._orders_by_mark.items()])

    def _of_clocks(self, name: str) -> Times:
        seconds = ":SS" if self._has_seconds else ""
        if self._is_iso and len(self._hours) == 1:
            if self._has_seconds and self._has_minutes_only:  # 09:00 must equal 09:00:00
                return Times(TimeForm("HH:MM:SS", spelling=TIMES_AS_WRITTEN))
            return Times(TimeForm(("HH:MM" if 2 in self._hours else "H:MM") + seconds))
        start = f"column {short(name)} has times such as {shorten(self._example)}"
        notice = f"{start}; they are converted to 24-hour format, as in '09:30', so that they sort chronologically"
        return Times(TimeForm(f"HH:MM{seconds}"), lru_cache(maxsize=4096)(date_texts.as_iso), notice)
