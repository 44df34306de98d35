"""Choose how to read one column from the counts of its cells, or find that it is undecided.

Each choice that changes a cell gets a notice, and each undecided column gets a hint with the option that settles it.
"""

from __future__ import annotations

import re
from collections.abc import Hashable
from typing import Final, NamedTuple

from kvql.files.column_notices import ColumnNotice
from kvql.files.hints import add_option, also_with, clauses_in, join_hints, with_option
from kvql.files.options import ALL_COLUMNS, AUTOMATIC, Options
from kvql.files.pages import Findings
from kvql.files.readers.blocks import EMPTY_TEXT
from kvql.files.types import numbers
from kvql.files.types.columns import Reading
from kvql.files.types.counts import BOOLEAN, CONVERTED, JSON, MISSING, PLACEHOLDER, PLUS, TEXT, Counts, Example
from kvql.files.types.date_doubts import may_be_serial
from kvql.files.types.numbers import Spelling
from kvql.files.types.separators import Separators, number_sorts
from kvql.files.types.times import Times, TimeSurvey
from kvql.files.undecided import ODD_CELLS_MAX, Undecided, refusal
from kvql.language.names import counted, short, sql_path
from kvql.result import Notice, WarningNotice
from kvql.values import Type, date_texts
from kvql.values.date_texts import SERIALS, TIMESTAMP
from kvql.values.texts import shorten

_MARKED: Final = {
    ".": {Spelling.COMMA_THREE},
    ",": {Spelling.COMMA, Spelling.COMMA_THREE, Spelling.DOT_THREE, Spelling.DOTS},
}
"""For each decimal mark, the spellings about which the user gets a notice."""
_is_partial_date: Final = re.compile(r"[0-9]{4}(?:-[0-9Xx?]{2}){0,2}").fullmatch
_has_several_digits: Final = re.compile("[0-9]{3}").search
_MARKER_LENGTH_MAX: Final = 80
_EXCEL_DIGITS: Final = 15
_OF_TOPIC: Final = {
    "mark": "dots or commas are read in the same way",
    "null": "cells are read as NULL",
    "text": "cells are read as text",
    "code": "cells are read as text",
    "unsorted": "dates are read as text",
    "date": "dates are handled in a similar way",
    "unit": "cells are read as numbers",
}
_DOUBTFUL: Final = frozenset({"text", "unsorted"})
"""The topics of notices which mean that values may be misread, or compare wrongly."""
_OF_SORT: Final[dict[Hashable, str]] = {
    Spelling.WHOLE: "a number",
    BOOLEAN: "true or false",
    CONVERTED: "a date in this format",
    JSON: "JSON",
}


class FileContext(NamedTuple):
    """What the choice for a column needs to know about the whole file."""

    options: Options
    findings: Findings
    separators: Separators
    is_sheet: bool
    has_one_time: bool
    """Whether only one column depends on ``date_format``, so that a hint needn't name it."""
    has_one_mark: bool
    """The same for ``decimal``."""


class ColumnInference:
    """The choice for one column. Call ``infer``, ``as_type`` or ``as_key`` once, and then collect ``notes``."""

    def __init__(self, name: str, seen: Counts, times: TimeSurvey, context: FileContext) -> None:
        self._name = name
        self._subject = f"column {short(name)}"
        self._seen = seen
        self._times = times
        self._context = context
        self._options = context.options
        self._findings = context.findings
        self._separators = context.separators
        self.notes: list[ColumnNotice] = []
        self.deferred_dates: Times | None = None
        """The conversion for dates that a query shows as they are written, in case it stores them."""

    def as_key(self) -> Reading:
        """Keep the cells as they are written, even ``NA`` or ``1.200``."""
        seen = self._seen
        sorts = set(+seen.of)
        are_whole = sorts == {Spelling.WHOLE}
        if not sorts or not (seen.is_plain or are_whole) or any(seen.units):
            return Reading(Type.TEXT)
        return Reading(Type.INTEGER if are_whole else Type.DECIMAL, is_plain=seen.is_plain and not seen.has_empty_text)

    def infer(self) -> Reading:
        """Choose the type that the cells show."""
        self._seen.accept_suppression_mark()
        sorts = set(+self._seen.of) - {MISSING}
        if self._findings.is_export and self._context.is_sheet and _are_exported_strings(self._seen):
            return Reading(Type.TEXT)
        if sorts == {CONVERTED}:
            pattern = self._seen.rules.options.date_format or ""
            self._findings.times[self._name] = date_texts.form_of(pattern, self._seen.example(sorts).cell)
            return Reading(Type.TEXT, self._missing(), date=self._seen.rules.convert)
        if sorts == {BOOLEAN}:
            return Reading(Type.BOOLEAN, self._missing())
        if sorts == {JSON} and not self._seen.of[MISSING]:
            return Reading(Type.JSON)
        options = self._seen.rules.options
        may_be_months = options.date_format != "" and options.decimal != "." and not self._findings.is_export
        # Require several months, because rates such as 1.2019 differ only in their decimals.
        if may_be_months and len(self._seen.months or ()) > 1:
            return self._of_dotted_months(sorts)
        may_be_times = 2 * self._seen.of[TEXT] > self._seen.count(sorts - {PLACEHOLDER}) and CONVERTED not in sorts
        if may_be_times and any(times := self._times.decide(self._name, is_alone=self._context.has_one_time)):
            return self._of_times(times)
        mark = self._separators.mark_of(self._seen)
        if sorts and sorts <= number_sorts(self._seen, mark):
            return self._of_number_like(mark)
        return self._of_mixture(sorts, mark)

    def _of_dotted_months(self, sorts: set[Hashable]) -> Reading:
        cause = f"{self._seen.example(sorts)} may be a month and a year, or a number"
        hint = "if they are months, " + add_option("date_format", "MM.YYYY", self._name)
        hint += "; if they are numbers, " + add_option("types", "decimal", self._name)
        return self._undecided(Undecided(self._name, cause, hint))

    def _of_number_like(self, mark: str | None) -> Reading:
        """Decide about a column in which every cell can be read as a number."""
        if self._seen.has_trailing_zero and len(self._seen.fractions) > 1:
            cause = f"cells such as {self._seen.stored_as_text} are stored as text, "
            cause += "and converting them would make 1.1 equal to 1.10"
            hint = "to read them as numbers, " + add_option("types", "decimal", self._name)
            self._note("code", f"{self._subject} is read as text: {cause}", hint)
            return Reading(Type.TEXT)
        if cause := _mixed_units(self._seen):
            hint = "to keep the text, " + add_option("types", "text", self._name)
            hint += "; to drop the units, " + add_option("types", "decimal", self._name)
            return self._undecided(Undecided(self._name, cause, hint))
        if {"(", "-"} <= self._seen.starts:  # the parentheses may enclose standard errors, for example
            hint = "if parentheses also mean a negative number, " + add_option("types", "decimal", self._name)
            cause = "some numbers have a minus sign, and others are in parentheses"
            return self._undecided(Undecided(self._name, cause, hint + "; " + self._text_hint()))
        if cause := self._separators.doubt_about(self._seen):
            return self._undecided(Undecided(self._name, cause, self._which_mark(), is_spelling=True))
        if self._name.lower() in self._options.as_strings:
            return Reading(Type.TEXT, self._missing())
        first = self._seen.example(self._seen.spellings)
        may_be_dates = self._seen.rules.options.date_format != "" and not self._findings.is_export
        if may_be_dates and may_be_serial(self._name, first.cell):
            cause = f"{first} may be a date that a spreadsheet has written as a serial number"
            hint = "to convert such numbers to dates, " + add_option("date_format", SERIALS, self._name)
            hint += "; to keep them, " + add_option("types", "decimal", self._name)
            return self._undecided(Undecided(self._name, cause, hint))
        return self._of_numbers(mark)

    def _undecided(self, column: Undecided) -> Reading:
        hint = join_hints([column.hint, self._findings.header_hint])
        self._findings.undecided[column.column] = column._replace(hint=hint)
        self._note("text", f"column {short(column.column)} is read as text: {column.cause}", column.hint)
        return Reading(Type.TEXT)

    def _of_times(self, times: Times) -> Reading:
        is_export = self._findings.is_export
        is_for_query = self._options.is_for_query
        if times.cause:
            hint = times.hint
            if _can_list(list(self._times.others)):
                hint = also_with(hint, clauses_in(self.null_option(list(self._times.others))))
            self._findings.undecided[self._name] = Undecided(self._name, times.cause, hint, is_spelling=True)
        elif self._times.others or self._times.has_stray_clocks:
            odd = [Example(line, cell) for cell, line in self._times.others.items()]
            cause = f"{odd[0]} is not a date or time" if odd else "some cells are dates, and others are times of day"
            hint = self._hint_for_odd_cells(list(self._times.others))
            are_partial = bool(odd) and all(_is_partial_date(cell) for cell in self._times.others)
            sorts_as_text = are_partial and times.are_dates and times.convert is None
            if sorts_as_text:
                hint = "to keep such partial dates, " + add_option("types", "text", self._name)
                if len(odd) <= ODD_CELLS_MAX:
                    hint += "; to read them as NULL, " + self.null_option(list(self._times.others))
            column = Undecided(self._name, cause, hint, may_store=not times.are_dates, sorts_as_text=sorts_as_text)
            form = times.as_written(self._name, is_for_query=True).form
            if form and times.are_dates and is_for_query and not _can_list(list(self._times.others)):
                self._findings.times[self._name] = form  # this tells a cast how the dates are written
                column = column._replace(value_hint=self._cast_hint(form.kind))
            return self._undecided(column)
        converts = times.are_dates and not is_export
        if self._seen.rules.options.date_format != AUTOMATIC and (is_for_query or not converts):
            if converts and times.convert is not None:
                self.deferred_dates = times
            if times.unpadded and not is_export:
                times = times.with_zeros(self._name)
            else:
                times = times.as_written(self._name, is_for_query=is_for_query, is_alone=self._context.has_one_time)
        if times.form is not None:
            self._findings.times[self._name] = times.form
        if times.notice:
            hint = times.hint or "to keep the original values, " + add_option("types", "text", self._name)
            self._note("unsorted" if times.is_doubtful else "date", times.notice, hint)
        blanks = {"", EMPTY_TEXT} if self._seen.has_empty_text else set()
        markers = frozenset[str]() if is_export or times.cause else self._missing() | blanks
        return Reading(Type.TEXT, markers, date=times.convert)

    def _of_numbers(self, mark: str | None) -> Reading:
        spellings = self._seen.spellings
        if self._seen.rules.options.decimal is None and (marked := spellings & _MARKED[mark or "."]):
            what = "a decimal comma" if mark == "," else "commas as thousands separators"
            message = f"{self._subject} is read with {what}, as in {self._seen.example(marked)}"
            self._note("mark", message, "to read the column as text, " + add_option("types", "text", self._name))
        if mark is not None and spellings - {Spelling.WHOLE}:
            self._findings.options.setdefault("decimal", mark)
        thousands = {Spelling.DOT_THREE, Spelling.DOTS} if mark == "," else {Spelling.COMMA_THREE, Spelling.COMMAS}
        kind = Type.INTEGER if spellings <= {Spelling.WHOLE, *thousands} else Type.DECIMAL
        unit = max(self._seen.units, default="")
        hint = "to keep the text, " + add_option("types", "text", self._name)
        if unit:
            what = "percent sign" if unit == "%" else f"currency {unit}"
            example = self._seen.units[unit]
            message = f"{self._subject} is read as numbers, without the {what} in cells such as {example}"
            self._note("unit", message, hint)
        elif self._seen.stored_as_text:
            message = f"{self._subject} contains text cells that are read as numbers, such as "
            self._note("unit", f"{message}{self._seen.stored_as_text}", hint)
        is_plain = self._seen.is_plain and (mark != "," or spellings == {Spelling.WHOLE})
        return Reading(kind, self._missing(), mark or ".", is_plain=is_plain, unit=unit)

    def as_type(self, kind: Type) -> Reading:
        """Read the cells as a type that the user has chosen. Raise 22P02 if their values are still unclear."""
        if kind in (Type.TEXT, Type.BYTES):
            has_dates = kind is Type.TEXT and self._seen.of[CONVERTED] > 0
            return Reading(kind, date=self._seen.rules.convert if has_dates else None)
        mark = self._separators.mark_of(self._seen)
        is_number = kind in (Type.INTEGER, Type.DECIMAL, Type.FLOAT)
        if is_number and not self._options.cells and (cause := self._separators.doubt_about(self._seen)):
            raise refusal([Undecided(self._name, cause, self._which_mark())], "convert")
        if self._options.placement is not None and is_number:
            self._note_changed_numbers(mark)
        detects_format = kind is Type.TIMESTAMP and self._seen.rules.convert is None
        times = self._times.decide(self._name, is_alone=self._context.has_one_time) if detects_format else Times()
        date = self._seen.rules.convert or times.convert
        if self._name.lower() in self._options.date_columns and times.form is not None and times.form.kind == TIMESTAMP:
            date = times.days
        hint = times.hint
        if self._seen.spellings and may_be_serial("date", self._seen.example(self._seen.spellings).cell):
            hint = "if the numbers are a spreadsheet's serial dates, " + add_option("date_format", SERIALS, self._name)
        measure = self._seen.measure
        return Reading(kind, self._missing(), mark or ".", date, is_given=True, date_hint=hint, measure=measure)

    def _note_changed_numbers(self, mark: str | None) -> None:
        """Report the signs that COPY takes off the numbers of a column, and the marks whose meaning it guesses."""
        hint = "to accept only plain numbers, add (FORMAT csv)"
        if unit := max(self._seen.units, default=""):
            example = self._seen.units[unit]
            message = f"{self._subject} is read as numbers, without the {unit} in cells such as {example}"
            self._note("unit", message, hint)
        if self._seen.rules.options.decimal is None and (marked := self._seen.spellings & _MARKED[mark or "."]):
            what = "a decimal comma" if mark == "," else "commas as thousands separators"
            self._note("unit", f"{self._subject} is read with {what}, as in {self._seen.example(marked)}", hint)

    def _missing(self) -> frozenset[str]:
        if count := self._seen.of[MISSING]:
            verb = "is" if count == 1 else "are"
            message = f"{counted(count, 'cell')} in column {short(self._name)} {verb} read as NULL, such as"
            hint = "to keep such cells, " + add_option("types", "text", self._name)
            self._note("null", f"{message} {self._seen.example({MISSING})}", hint)
        return self._seen.rules.markers - self._seen.values if count else frozenset()

    def _of_mixture(self, sorts: set[Hashable], mark: str | None) -> Reading:
        """Decide about a column whose cells are of several sorts. It is text, unless many cells are numbers."""
        numeric = number_sorts(self._seen, mark)
        total = self._seen.count(sorts - {PLACEHOLDER})
        spellings = self._seen.spellings - {Spelling.CODE}
        are_integers = spellings <= {Spelling.WHOLE} and not self._seen.has_negative and not any(self._seen.units)
        has_identifiers = 2 * self._seen.identifiers > self._seen.of[TEXT]
        has_codes = self._seen.has_codes or has_identifiers or bool(sorts & {PLUS, Spelling.CODE})
        if spellings and 2 * self._seen.dates >= self._seen.of[TEXT] > 0:
            cause = f"it has both dates and numbers, such as {self._seen.example(spellings)}"
            as_numbers = f"to treat the dates as NULL, use TRY_CAST({sql_path([self._name])} AS numeric)"
            has_plain_numbers = spellings <= {Spelling.WHOLE, Spelling.POINT} and not any(self._seen.units)
            value_hint = as_numbers if has_plain_numbers and self._seen.count(spellings) > self._seen.dates else ""
            return self._undecided(Undecided(self._name, cause, self._text_hint(), value_hint=value_hint))
        if spellings and 2 * self._seen.count(spellings) >= total and not (are_integers and has_codes):
            return self._undecided(self._unclear_numbers(sorts, numeric, mark))
        if self._is_partly_padded(sorts):
            cause = f"{self._seen.example({TEXT})} has a leading zero, but other numbers of one digit don't"
            hint = "if it is a number, " + add_option("types", "integer", self._name) + "; " + self._text_hint()
            return self._undecided(Undecided(self._name, cause, hint, may_store=True))
        if 2 * self._seen.suffixed > total:
            return self._of_measures()
        for good, what in _OF_SORT.items():
            own = numeric if good is Spelling.WHOLE else {good}
            if 2 * self._seen.count(own) >= total > 0 and sorts - own:
                cause = self._odd_cells(sorts - own, what)
                if good == CONVERTED:
                    return self._of_partly_converted(cause)
                kind = "integer" if good is Spelling.WHOLE and not self._seen.identifiers else None
                advice = kind and "if it is a number, " + add_option("types", kind, self._name)
                self._note("code", f"{self._subject} is read as text: {cause}", advice)
                break
        return Reading(Type.TEXT)

    def _of_partly_converted(self, cause: str) -> Reading:
        """Leave a column undecided because ``date_format`` doesn't fit all its cells. Convert the others for a cast."""
        cells = list(self._seen.odd_cells)
        form = date_texts.form_of(self._seen.rules.options.date_format or "", self._seen.example({CONVERTED}).cell)
        value_hint = "" if _can_list(cells) else self._cast_hint(form.kind)
        reading = self._undecided(Undecided(self._name, cause, self._hint_for_odd_cells(cells), value_hint=value_hint))
        return reading._replace(date=self._seen.rules.convert) if value_hint else reading

    def _cast_hint(self, kind: str) -> str:
        name = "timestamptz" if kind == TIMESTAMP else kind
        return f"to treat such cells as NULL, use TRY_CAST({sql_path([self._name])} AS {name})"

    def _is_partly_padded(self, sorts: set[Hashable]) -> bool:
        """Return whether a column has both ``01`` and ``1``. Codes would all have the same length."""
        cells = self._seen.odd_cells
        are_padded = bool(cells) and all(len(cell) == 2 and cell.isdecimal() for cell in cells)
        return sorts == {TEXT, Spelling.WHOLE} and self._seen.has_single_digits and are_padded

    def _of_measures(self) -> Reading:
        """Cells such as ``5 kg`` can be stored as they are, but ``9 kg`` would sort after ``12 kg``."""
        hint = join_hints([self._suffix_hint(), self._text_hint()])
        first = self._seen.example({TEXT})
        suffixed = [cell for cell in (first.cell, *self._seen.odd_cells) if numbers.without_measure(cell)[1]]
        shown = shorten(suffixed[0]) if suffixed and suffixed[0] != first.cell else first
        cause = f"cells such as {shown} are numbers with a suffix"
        self._findings.undecided[self._name] = Undecided(self._name, cause, hint, may_store=True)
        return Reading(Type.TEXT)

    def _suffix_hint(self) -> str:
        """Offer to drop a suffix if that turns every cell into a number. Beside footnote marks, allow a few words."""
        seen = self._seen
        option = add_option("types", "decimal", self._name)
        if not seen.measure:
            return ""
        if seen.measures.total() >= seen.count({TEXT, PLACEHOLDER}):
            return "to drop the suffix, " + option
        words = [cell for cell in seen.odd_cells if not numbers.without_measure(cell)[1]]
        if seen.measure != numbers.FOOTNOTE or not words or len(seen.odd_cells) > ODD_CELLS_MAX:
            return ""
        start = f"to drop the suffix, and read cells such as {shorten(words[0])} as NULL, "
        return start + also_with(option, clauses_in(self.null_option(words)))

    def _unclear_numbers(self, sorts: set[Hashable], numeric: set[Hashable], mark: str | None) -> Undecided:
        unclear_mark = self._separators.doubt_about(self._seen)
        if words := sorts - set(Spelling) - numeric:
            cause = self._odd_cells(words, "a number")
            hint = self._hint_for_odd_cells(list(self._seen.odd_cells))
            if self._seen.has_codes and all(numbers.as_json(one, mark or ".") for one in self._seen.odd_cells):
                hint = "if it is a number, " + add_option("types", "decimal", self._name) + "; " + self._text_hint()
            elif unclear_mark:
                hint = also_with(hint, clauses_in(self._which_mark())[:1])
            elif drop := self._suffix_hint():
                hint = drop + "; " + hint
            elif self._seen.odd_cells and all(
                numbers.as_json(numbers.without_unit(one)[0], mark or ".") for one in self._seen.odd_cells
            ):
                hint = "to read such cells as numbers, " + add_option("types", "decimal", self._name) + "; " + hint
            column = Undecided(self._name, cause, hint, is_spelling=bool(unclear_mark))
            if unclear_mark or not clauses_in(hint)[0].keeps_text:
                return column
            if self._seen.spellings <= {Spelling.WHOLE, Spelling.POWER} and not any(self._seen.units):
                return column._replace(value_hint=self._cast_hint("numeric"))
            # A cast would turn numbers such as 1,200.50 and $5 into NULL as well.
            as_numbers = clauses_in(add_option("types", "decimal", self._name))
            skip = also_with(add_option("ignore_errors", True), as_numbers)
            return column._replace(value_hint="to skip the rows with such cells, " + skip)
        cause = unclear_mark or f"{self._seen.example(sorts - numeric)} may be a list or a number"
        if not unclear_mark and sorts & numeric - {Spelling.WHOLE}:
            cause = self._odd_cells(sorts - numeric, "a number like the others")
        # With both separators in one column, no value of the option ``decimal`` would settle it.
        if {Spelling.COMMA, Spelling.POINT} <= sorts:
            digits = f"regexp_replace({sql_path([self._name])}, '[$€£¥% ]', '', 'g')"
            value_hint = f"if both are decimal separators, use CAST(replace({digits}, ',', '.') AS numeric)"
            return Undecided(self._name, cause, self._text_hint(), value_hint=value_hint)
        return Undecided(self._name, cause, self._which_mark() + "; " + self._text_hint(), is_spelling=True)

    def _odd_cells(self, sorts: set[Hashable], what: str) -> str:
        count = self._seen.count(sorts)
        example = self._seen.example(sorts)
        return f"{example} is not {what}" if count == 1 else f"{count:,} cells such as {example} are not {what}"

    def _hint_for_odd_cells(self, cells: list[str]) -> str:
        if not _can_list(cells):
            return self._text_hint()
        start = "if it means NULL, " if len(cells) == 1 else "if they mean NULL, "
        # Among many words, it is easy to overlook a number with a typo, which the option would drop too.
        if (mistyped := next(filter(_has_several_digits, cells), None)) and not all(map(_has_several_digits, cells)):
            start = f"correct any that are values, such as {shorten(mistyped)}; if they all mean NULL, "
        return start + self.null_option(cells) + "; " + self._text_hint()

    def _text_hint(self) -> str:
        return "if the column is meant to be text, " + add_option("types", "text", self._name)

    def null_option(self, cells: list[str]) -> str:
        """Suggest markers for this column only, because the same word may be a real value in another."""
        common = self._options.null or frozenset()
        markers: dict[str, str | list[str]] = {ALL_COLUMNS: sorted(common)} if common else {}
        markers |= {column: sorted(own["null"]) for column, own in self._options.of_columns.items() if "null" in own}
        own = [*sorted(self._seen.rules.nulls - common), *cells]
        markers[self._name] = own if len(own) > 1 else own[0]
        return add_option("null", markers)

    def _which_mark(self) -> str:
        marks = self._separators.candidates(self._seen)
        choices = [with_option("decimal", mark, None if self._context.has_one_mark else self._name) for mark in marks]
        return "specify the decimal separator: " + join_hints(choices, " or ")

    def _note(self, topic: str, message: str, hint: str | None) -> None:
        severity = WarningNotice if topic in _DOUBTFUL else Notice
        self.notes.append(ColumnNotice((self._name,), severity(message, hint), _OF_TOPIC[topic]))


def _can_list(cells: list[str]) -> bool:
    """Return whether a hint can list these cells as markers of NULL."""
    return 0 < len(cells) <= ODD_CELLS_MAX and max(map(len, cells)) <= _MARKER_LENGTH_MAX


def _mixed_units(seen: Counts) -> str:
    """Say which numbers of a column have different units, if any have."""
    if len(seen.units) <= 1 + ("" in seen.units and "%" not in seen.units):
        return ""
    first, second = sorted([one for unit, one in seen.units.items() if unit or "%" in seen.units])[:2]
    return f"{first} and {second} have different units"


def _are_exported_strings(seen: Counts) -> bool:
    """Return whether a column of a workbook from EXPORT had strings. It also writes JSON and long numbers as text."""
    sorts = set(+seen.of)
    are_long = bool(sorts) and seen.is_plain and len(seen.example(sorts).cell) > _EXCEL_DIGITS
    return not (seen.has_native_cells or are_long or sorts == {JSON})
