"""Look at all cells of a table, and decide the type of each column, or that it is undecided."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.files import formulas
from kvql.files.column_notices import ColumnNotice
from kvql.files.hints import add_option, also_with, clauses_in, join_hints, with_option
from kvql.files.options import ALL_COLUMNS, AUTOMATIC, Options
from kvql.files.pages import Findings
from kvql.files.readers.blocks import EMPTY_TEXT, UNCALCULATED, Block, SheetText, Uncalculated
from kvql.files.readers.table import Table
from kvql.files.types import numbers
from kvql.files.types.columns import Column, Reading
from kvql.files.types.numbers import NEEDS, SPACES, Spelling
from kvql.files.types.times import Times, TimeSurvey, note_unused_formats
from kvql.files.undecided import Undecided, refusal
from kvql.language.names import KEY, VALUE, counted, listed, nearest, quoted, short, sql_path
from kvql.result import Notice, WarningNotice
from kvql.values import Json, Type, date_texts
from kvql.values.date_texts import TIMESTAMP, TimeForm
from kvql.values.texts import DASHES, NULL_MARKERS, shorten

_TEXT, _MISSING, _BOOLEAN, _JSON = "text", "missing", "boolean", "json"
_CONVERTED, _PLUS = "converted date", "whole number with a plus"
_PLACEHOLDER: Final = "placeholder"
_is_placeholder: Final = re.compile(
    r"(?i)[\W_]{1,8}|#[A-Z/0-9]+[!?]?|[-+]?inf(?:inity)?|n[./ ]?[ad]\.?|x+|tb[acd]|nil|none|null|nan"
    r"|unknown|missing|pending|suppressed|withheld|not (?:available|applicable|known|reported)|no data"
).fullmatch
"""Matches what people write instead of a number. However many there are, they don't show that a column is text."""
_is_near_number: Final = re.compile(r"[<>≤≥~]=? ?[0-9][0-9.,]*%?|\([0-9,]+\)|[0-9]+[-.]|[-+–] [0-9][0-9., ]*").fullmatch
"""Matches cells such as ``<5``, ``12.``, ``(1)`` and ``(3,4)``, which may stand for numbers. Like placeholders,
they don't show that a column is text."""
_is_code: Final = re.compile(r"0[0-9]+|[0-9]+(?:[- /][0-9]+){2,}").fullmatch
_is_identifier: Final = re.compile(r"[A-Z][-A-Z0-9./ ]*[0-9][A-Z]?|[0-9]+[AC-FH-JLN-SU-Z]").fullmatch
"""Matches cells such as ``PC 17599`` and ``85123A``, but not ``12K`` or ``5 kg``."""
_has_four_digits: Final = re.compile("[0-9]{4}").search
_ODD_CELLS_MAX: Final = 8
_BY_DIGITS: Final = re.compile(r"\s*[\[{]|.*[0-9][eE][-+]?[0-9]{3}").match
"""Matches the shapes of JSON and long exponents, whose cells can be of several sorts."""
_PROTECTED: Final = re.compile(f"'['{re.escape(formulas.SIGNS)}]").search
_SURELY_TEXT: Final = 200
"""A column is not looked at any more if it has so many texts, and they are most of its cells."""
_EXAMPLE_ROWS: Final = 100
"""Examples are usually among the first rows, so the other cells need not become strings."""


class _Example(NamedTuple):
    line: int
    cell: str
    file: str = ""

    def __str__(self) -> str:
        return f"{shorten(self.cell)} on line {self.line}" + f" of {self.file}" * bool(self.file)


class _Rules:
    """What the options say about the cells of one column."""

    def __init__(self, options: Options, *, is_export: bool) -> None:
        self.options = options
        self.convert = date_texts.converter(options.date_format or "")
        self.nulls = options.null or frozenset()
        markers = NULL_MARKERS if is_export else NULL_MARKERS | DASHES
        self.markers = markers if options.null is None or any(options.null) else frozenset[str]()
        self.needs_digits = self.convert is not None or any(map(str.isdigit, "".join(self.nulls)))


@dataclass(slots=True)
class _Counts:
    """How many cells of a column are of each sort, and the first one of each."""

    rules: _Rules
    of: Counter[Hashable] = field(default_factory=Counter)
    examples: dict[Hashable, _Example] = field(default_factory=dict)
    is_plain: bool = True
    """Whether all cells are empty, or numbers as JSON writes them."""
    has_negative: bool = False
    starts: set[str] = field(default_factory=set)
    """The first characters of the numbers that have no unit."""
    has_empty_text: bool = False
    has_empty_quotes: bool = False
    has_formulas: bool = False
    units: dict[str, _Example] = field(default_factory=dict)
    """The signs beside the numbers. The empty one stands for numbers that have none."""
    stored_as_text: _Example | None = None
    """A cell of a sheet that is a text, but looks like a number."""
    fractions: set[int] = field(default_factory=set)
    """The numbers of digits after the point that such cells have, and -1 if one of them ends with a zero."""
    nans: int = 0
    """The number of cells that are exactly ``NaN``."""
    values: frozenset[str] = frozenset()
    """The markers of NULL that are values in this column."""
    odd_cells: dict[str, None] = field(default_factory=dict)
    """The first few cells that are text."""
    has_codes: bool = False
    """Whether a cell is like ``00601``."""
    identifiers: int = 0
    has_long_integers: bool = False
    """Whether a number of 1,000 or more has no separator."""
    has_native_cells: bool = False
    """Whether a sheet stores some cells as numbers, booleans or dates."""
    uncalculated: str = ""
    """The name of the first cell of a sheet with a formula but no result."""

    def keep_nan(self) -> None:
        self.of[_MISSING] = max(self.of[_MISSING] - self.nans, 0)
        self.values = frozenset({"NaN"})

    @property
    def is_surely_text(self) -> bool:
        return self.of[_TEXT] > max(_SURELY_TEXT, self.of.total() // 2)

    @property
    def spellings(self) -> set[Spelling]:
        return {sort for sort in self.of if isinstance(sort, Spelling)}

    def count(self, sorts: Iterable[Hashable]) -> int:
        return sum([self.of[sort] for sort in sorts if sort in self.of])

    def example(self, sorts: Iterable[Hashable]) -> _Example:
        return min([self.examples[sort] for sort in sorts if sort in self.examples])


class Evidence(NamedTuple):
    """What some rows prove about their columns, whatever the other rows contain."""

    texts: set[str]
    """The columns with a cell that can only be text."""
    points: set[str]
    """The columns with a number such as 1.5, in which the dot can only be a decimal point."""


class SharedCounts(NamedTuple):
    """The counts of all files of a pattern, by delimiter and column. ``file`` is the name of the current one."""

    file: str
    columns: dict[tuple[str, str], tuple[_Counts, TimeSurvey]]


class Survey:
    """The first reading of a table: it looks at each block, and then decides."""

    def __init__(
        self, table: Table, options: Options, findings: Findings, delimiter: str, shared: SharedCounts | None = None
    ) -> None:
        """``delimiter`` is empty for a sheet."""
        self._table, self._options, self._findings, self._delimiter = table, options, findings, delimiter
        for name in options.of_columns:
            _column_called(name, table.names)
        self._escaped = [table.escaped_names, 1] if table.escaped_names else []
        self._formulas: list[int] = []
        self._file, self._known = shared or ("", {})
        for name in table.names:
            rules = _Rules(options.for_column(name, table.names), is_export=findings.is_export)
            self._known.setdefault((delimiter, name), (_Counts(rules), TimeSurvey(rules.nulls)))
        self._counts = [self._known[delimiter, name][0] for name in table.names]
        self._times = [self._known[delimiter, name][1] for name in table.names]

    def columns(self, declared: Mapping[str, Type], key: str | None) -> dict[str, Column]:
        """Say how to convert each column that is not left out. ``key`` names the column whose cells are the keys."""
        table, options, findings, counts = self._table, self._options, self._findings, self._counts
        self._has_doubtful_comma = False
        self._marks = self._decimal_marks(
            [seen for (own, _), (seen, _) in self._known.items() if own == self._delimiter]
        )
        self._notes: list[ColumnNotice] = []
        # If only one column depends on an option, its hint needn't name the column.
        timed = [survey.has_times or _CONVERTED in seen.of for survey, seen in zip(self._times, counts, strict=True)]
        self._has_one_time = sum(timed) < 2 and not options.of_columns
        marked = [bool(seen.spellings - {Spelling.WHOLE}) for seen in counts]
        self._has_one_mark = sum(marked) < 2 and not options.of_columns
        given = _given(table.names, options.types, declared)
        columns: dict[str, Column] = {}
        self._columns = columns
        key = key if key is None or key in table.names else {n.lower(): n for n in table.names}.get(key.lower())
        for at, (name, seen) in enumerate(zip(table.names, counts, strict=True)):
            if at in table.unnamed and not seen.of:
                continue
            is_key, (name, kind) = name == key, given.get(name, (name, None))
            if kind is not None:
                if kind is Type.FLOAT and name in declared:
                    seen.keep_nan()
                reading = self._forced(name, seen, kind, self._times[at])
                if name in declared:
                    reading = reading._replace(is_declared=True, is_plain=_fits_as_spelt(seen, reading))
            elif is_key and _CONVERTED not in seen.of:  # a key stays as it is written, even NA or 1.200
                sorts = set(+seen.of)
                is_number = bool(sorts) and (seen.is_plain or sorts == {Spelling.WHOLE}) and not any(seen.units)
                reading = Reading(
                    Type.TEXT if not is_number else Type.INTEGER if sorts == {Spelling.WHOLE} else Type.DECIMAL,
                    is_plain=is_number and seen.is_plain and not seen.has_empty_text,
                )
            else:
                reading = self._found(name, seen, self._times[at])
            columns[name] = Column(at, name, reading._replace(has_formulas=seen.has_formulas), seen.rules.options)
            if seen.uncalculated and UNCALCULATED not in seen.rules.nulls:
                cause = f"the formula in cell {seen.uncalculated} has never been calculated"
                hint = "open and save the file in a spreadsheet application; to read such cells as NULL instead, "
                hint += self._null_option(name, seen, [UNCALCULATED])
                findings.undecided[name] = Undecided(name, cause, hint, is_spelling=True)
            is_pair = table.names == [KEY, VALUE]  # the values of pairs needn't have one type
            if name in findings.undecided and (
                findings.is_export or (is_pair and not findings.undecided[name].is_spelling)
            ):
                findings.undecided[name] = findings.undecided[name]._replace(may_store=True)
            if reading.kind is Type.TEXT and kind is None and (seen.has_codes or Spelling.WHOLE in seen.spellings):
                findings.with_digits.add(name)
            if seen.has_empty_quotes and seen.of and reading.kind is Type.TEXT:
                findings.partly_empty.add(name)
            findings.types[name] = reading.kind.name.lower() if seen.of or seen.has_empty_text or kind else "NULL"
        self._tell([table.names[at] for at in table.unnamed if counts[at].of and table.names[at]])
        dated = [one for one in columns.values() if one.reading.date is not None]
        note_unused_formats(
            options, [one.name for one in dated if one.reading.date is counts[one.at].rules.convert], findings
        )
        return columns

    def evidence(self) -> Evidence:
        sorts = {name: seen.examples for name, seen in zip(self._table.names, self._counts, strict=True)}
        texts = {name for name, own in sorts.items() if _TEXT in own}
        return Evidence(texts, {name for name, own in sorts.items() if Spelling.POINT in own})

    # ── counting ──────────────────────────────────────────────────────────────────────────────────────────────────

    def look_at(self, block: Block) -> None:
        text = block.text or ""
        if self._options.escape_formulas and (("'" in text and _PROTECTED(text)) or ("=" in text and '="' in text)):
            self._look_for_formulas(block)
        may_have_empty_quotes = self._options.is_for_query and len(block) > 0 and block.may_have_empty_texts
        for at, seen in enumerate(self._counts):
            if may_have_empty_quotes and not seen.has_empty_quotes:
                seen.has_empty_quotes = EMPTY_TEXT in block.joined(at)
            if len(block) and not seen.is_surely_text:
                self._count(block, at, seen)
                if not self._delimiter:
                    _look_for_texts(block, at, seen)
            if not self._delimiter and not seen.uncalculated:
                seen.uncalculated = next((cell.name for cell in block.column(at) if type(cell) is Uncalculated), "")
            if len(block) and _TEXT in seen.examples and seen.rules.options.date_format != "":
                self._times[at].look_at(block, at)

    def _look_for_formulas(self, block: Block) -> None:
        for column, seen in enumerate(self._counts):
            joined = "\n" + block.joined(column)
            cells = block.column(column) if "\n'" in joined or '\n="' in joined else ()
            escaped = [at for at, cell in enumerate(cells) if cell[:1] == "'" and formulas.is_formula(cell)]
            texts = [at for at, cell in enumerate(cells) if cell[:1] == "=" and formulas.is_text_formula(cell)]
            for rows, found in ((escaped, self._escaped), (texts, self._formulas)):
                if rows:
                    seen.has_formulas, found[:] = True, found or [0, block.row(rows[0]).line]
                    found[0] += len(rows)

    def _count(self, block: Block, at: int, seen: _Counts) -> None:
        cells = {} if seen.rules.needs_digits else block.shapes(at)
        if not cells or any(map(_BY_DIGITS, cells)):
            cells = Counter(block.column(at))
        joined = "\n".join(cells) + "\n"
        seen.is_plain &= not seen.rules.nulls and joined.count("\n") == len(cells) and bool(numbers.are_plain(joined))
        seen.nans += cells.get("NaN", 0)
        new: set[tuple[Hashable, str | None]] = set()
        has_odd_cells = False
        for cell, count in cells.items():
            sort, unit = found = self._sort(cell, seen)
            if sort is not None:
                seen.of[sort] += count
                if sort is Spelling.WHOLE:
                    seen.has_long_integers |= _has_four_digits(cell) is not None
                elif sort == _TEXT:
                    seen.has_codes |= _is_code(cell.strip(SPACES)) is not None
                    seen.identifiers += count * (_is_identifier(cell) is not None)
                has_odd_cells |= sort in (_TEXT, _PLACEHOLDER)
                if sort not in seen.examples or (unit is not None and unit not in seen.units):
                    new.add(found)
        if new and len(block) > _EXAMPLE_ROWS:
            self._find_examples(block.only(range(_EXAMPLE_ROWS)), at, seen, new)
        if new:
            self._find_examples(block, at, seen, new)
        if has_odd_cells and len(seen.odd_cells) <= _ODD_CELLS_MAX and not seen.is_surely_text:
            # A shape without digits is a cell. The others must be looked up.
            texts = [cell for cell in cells if self._sort(cell, seen)[0] in (_TEXT, _PLACEHOLDER)]
            for cell in dict.fromkeys(block.column(at)) if any(map(str.isdigit, "".join(texts))) else texts:
                if len(seen.odd_cells) > _ODD_CELLS_MAX:
                    break
                if self._sort(cell, seen)[0] in (_TEXT, _PLACEHOLDER):
                    seen.odd_cells[cell.strip(SPACES)] = None

    def _find_examples(self, block: Block, at: int, seen: _Counts, new: set[tuple[Hashable, str | None]]) -> None:
        """Note the first cell for each of the ``new`` sorts and units, and remove those that were found."""
        for cell in dict.fromkeys(column := block.column(at)):
            sort, unit = found = self._sort(cell, seen)
            if found in new:
                example = _Example(block.row(column.index(cell)).line, cell, self._file)
                seen.examples.setdefault(sort, example)
                if unit is not None:
                    seen.units.setdefault(unit, example)
                new.remove(found)
                if not new:
                    break

    def _sort(self, written: str, seen: _Counts) -> tuple[Hashable, str | None]:
        """Return what a cell looks like, or None if it is NULL in any column. For a number, also return its unit."""
        cell = written.strip(SPACES)
        if not cell or cell == EMPTY_TEXT or written in seen.rules.nulls or cell in seen.rules.nulls:
            seen.has_empty_text |= bool(written) and written not in seen.rules.nulls
            return None, None
        if seen.rules.convert is not None and seen.rules.convert(cell) is not None:
            return _CONVERTED, None
        number, unit = (cell, "") if (spelling := numbers.spelling(cell)) else numbers.without_unit(cell)
        if spelling is None and number != cell and not _is_near_number(cell):
            spelling = numbers.spelling(number)
        if spelling is not None:
            seen.starts.add("" if unit else cell[0])
            seen.has_negative |= number[0] in "-−"
            return _PLUS if number[0] == "+" and spelling in (Spelling.WHOLE, Spelling.CODE) else spelling, unit
        return self._sort_of_text(written, cell, seen), None

    def _sort_of_text(self, written: str, cell: str, seen: _Counts) -> str:
        if cell in seen.rules.markers:
            return _MISSING
        if len(cell) <= 5 and cell.lower() in ("true", "false"):
            return _BOOLEAN
        if written[0] in "[{":
            try:
                Json.parse(written)
            except Error:
                return _TEXT
            return _JSON
        return _PLACEHOLDER if _is_placeholder(cell) or _is_near_number(cell) else _TEXT

    # ── deciding ──────────────────────────────────────────────────────────────────────────────────────────────────

    def _decimal_marks(self, counts: Sequence[_Counts]) -> set[str]:
        """Return the decimal marks that columns of numbers show without doubt."""
        if self._options.decimal is not None:
            return {self._options.decimal}
        if not self._delimiter:
            return {"."}  # the numbers of a sheet have no spelling of their own
        marks = set()
        for seen in counts:
            sure = {NEEDS[one] for one in seen.spellings & {Spelling.POINT, Spelling.COMMAS, Spelling.COMMA}}
            if len(sure) == 1 and 2 * seen.count(seen.spellings) > seen.of.total() - seen.of[_MISSING]:
                marks |= sure
        if self._delimiter == "," and "," in marks and (len(marks) > 1 or _may_be_list(counts)):
            return {"."}  # "1,2" is probably a list
        if self._delimiter != ";" and marks == {","} and _may_be_list(counts):
            self._has_doubtful_comma = True
            return set()
        return marks

    def _mark(self, seen: _Counts) -> str | None:
        """Return the decimal mark of a column, or None if neither the column nor the file shows it."""
        point, comma = seen.count({Spelling.POINT, Spelling.COMMAS}), seen.of[Spelling.COMMA]
        if seen.rules.options.decimal is not None:
            return seen.rules.options.decimal
        if point or comma:
            return "," if comma > point and "," in self._marks else "."
        if len(self._marks) == 1:
            return next(iter(self._marks))
        spellings = seen.spellings
        if Spelling.DOTS in spellings and {Spelling.DOT_THREE, Spelling.WHOLE} & spellings:
            return ","  # 1.200.300 beside 1.200
        if Spelling.DOT_THREE in spellings and (seen.has_long_integers or Spelling.POWER in spellings):
            return "."  # the column doesn't group its thousands
        if (
            self._delimiter == ","
            and {Spelling.COMMA_THREE, Spelling.WHOLE} <= spellings
            and not seen.has_long_integers
        ):
            return "."  # "1,200" beside 950
        return "." if {"$", "£"} & seen.units.keys() or self._findings.is_export else None

    def _unclear_mark(self, seen: _Counts, mark: str | None) -> str:
        """Return why the separator in the numbers of a column has two meanings, or nothing if it has one."""
        spellings = seen.spellings
        if mark is None and Spelling.COMMA_THREE in spellings:
            return f"the comma in {seen.example({Spelling.COMMA_THREE})} could be a decimal or thousands separator"
        # Semicolons are usual where the dot groups thousands. Elsewhere it takes a sign, such as 950 beside 1.200.
        is_suspect = self._delimiter == ";" or self._has_doubtful_comma or Spelling.WHOLE in spellings
        if mark is None and Spelling.DOT_THREE in spellings and self._delimiter != "," and is_suspect:
            return f"the dot in {seen.example({Spelling.DOT_THREE})} could be a decimal or thousands separator"
        return ""

    def _found(self, name: str, seen: _Counts, survey: TimeSurvey) -> Reading:
        sorts = set(+seen.of) - {_MISSING}
        if self._findings.is_export and not self._delimiter and _are_exported_strings(seen):
            return Reading(Type.TEXT)
        if sorts == {_CONVERTED}:
            self._findings.times[name] = date_texts.form_of(
                seen.rules.options.date_format or "", seen.example(sorts).cell
            )
            return Reading(Type.TEXT, self._missing(name, seen), date=seen.rules.convert)
        if sorts == {_BOOLEAN}:
            return Reading(Type.BOOLEAN, self._missing(name, seen))
        if sorts == {_JSON} and not seen.of[_MISSING]:
            return Reading(Type.JSON)
        may_be_times = 2 * seen.of[_TEXT] > seen.count(sorts - {_PLACEHOLDER}) and _CONVERTED not in sorts
        if may_be_times and any(times := survey.decide(name, is_alone=self._has_one_time)):
            return self._of_times(name, seen, survey, times)
        mark = self._mark(seen)
        good = self._numbers(seen, mark)
        if sorts and sorts <= good:
            if -1 in seen.fractions and len(seen.fractions) > 2:
                cause = f"cells such as {seen.stored_as_text} are stored as text, "
                cause += "and converting them would make 1.1 equal to 1.10"
                hint = "to read them as numbers, " + add_option("types", "decimal", name)
                self._note(name, "code", f"column {short(name)} is read as text: {cause}", hint)
                return Reading(Type.TEXT)
            if cause := _mixed_units(seen):
                hint = "to keep the text, " + add_option("types", "text", name)
                hint += "; to drop the units, " + add_option("types", "decimal", name)
                return self._undecided(Undecided(name, cause, hint))
            if {"(", "-"} <= seen.starts:  # the parentheses may enclose standard errors, for example
                hint = "if parentheses also mean a negative number, " + add_option("types", "decimal", name)
                cause = "some numbers have a minus sign, and others are in parentheses"
                return self._undecided(Undecided(name, cause, hint + "; " + self._text_hint(name)))
            if cause := self._unclear_mark(seen, mark):
                return self._undecided(Undecided(name, cause, self._which_mark(name, seen), is_spelling=True))
            if name.lower() in self._options.as_strings:
                return Reading(Type.TEXT, self._missing(name, seen))
            return self._of_numbers(name, seen, mark)
        return self._of_mixture(name, seen, sorts, mark)

    def _undecided(self, column: Undecided) -> Reading:
        hint = join_hints([column.hint, self._findings.header_hint])
        self._findings.undecided[column.column] = column._replace(hint=hint)
        self._note(column.column, "text", f"column {short(column.column)} is read as text: {column.cause}", column.hint)
        return Reading(Type.TEXT)

    def _of_times(self, name: str, seen: _Counts, survey: TimeSurvey, times: Times) -> Reading:
        is_export, is_for_query = self._findings.is_export, self._options.is_for_query
        if times.cause:
            self._findings.undecided[name] = Undecided(name, times.cause, times.hint, is_spelling=True)
            if survey.others:
                nulls = clauses_in(self._null_option(name, seen, list(survey.others)))
                self._findings.undecided[name] = self._findings.undecided[name]._replace(
                    hint=also_with(times.hint, nulls)
                )
        elif survey.others or survey.has_stray_clocks:
            odd = [_Example(line, cell) for cell, line in survey.others.items()]
            cause = f"{odd[0]} is not a date or time" if odd else "some cells are dates, and others are times of day"
            hint = self._hint_for_odd_cells(name, seen, list(survey.others))
            return self._undecided(Undecided(name, cause, hint, may_store=not times.are_dates))
        converts = times.are_dates and not is_export
        if seen.rules.options.date_format != AUTOMATIC and (is_for_query or not converts):
            if converts and times.convert is not None:
                self._findings.date_converters[name] = partial(self._convert_dates, name, times)
            if times.unpadded and not is_export:
                times = times.with_zeros(name)
            else:
                times = times.as_written(name, is_for_query=is_for_query, is_alone=self._has_one_time)
        if times.form is not None:
            self._findings.times[name] = times.form
        if times.notice:
            hint = times.hint or "to keep the original values, " + add_option("types", "text", name)
            self._note(name, "unsorted" if times.is_doubtful else "date", times.notice, hint)
        markers = frozenset[str]() if is_export or times.cause else self._missing(name, seen)
        return Reading(Type.TEXT, markers, date=times.convert)

    def _convert_dates(self, name: str, times: Times) -> TimeForm:
        """Make a column of a query give its dates in ISO 8601 from now on."""
        column = self._columns[name]
        column.reading = column.reading._replace(date=times.convert)
        assert times.form is not None
        return times.form

    def _numbers(self, seen: _Counts, mark: str | None) -> set[Hashable]:
        """Return the sorts of cells that are numbers in this column."""
        good: set[Hashable] = {one for one in Spelling if NEEDS.get(one, mark or ".") == (mark or ".")}
        if mark is None:
            good.remove(Spelling.COMMA_THREE)
        has_fractions = bool((seen.spellings & good) - {Spelling.WHOLE, Spelling.CODE})
        if not has_fractions and not (Spelling.WHOLE in seen.examples and " " in self._code(seen)):
            good.remove(Spelling.CODE)
        is_short = _PLUS in seen.examples and len(seen.examples[_PLUS].cell) <= len("+1000")
        if has_fractions or seen.has_negative or (is_short and Spelling.WHOLE in seen.examples):
            # otherwise, +49 is probably the start of a phone number
            good.add(_PLUS)
        return good

    def _code(self, seen: _Counts) -> str:
        return seen.examples[Spelling.CODE].cell.strip() if Spelling.CODE in seen.examples else ""

    def _of_numbers(self, name: str, seen: _Counts, mark: str | None) -> Reading:
        spellings = seen.spellings
        if seen.rules.options.decimal is None and (marked := spellings & _MARKED[mark or "."]):
            what = "a decimal comma" if mark == "," else "commas as thousands separators"
            message = f"column {short(name)} is read with {what}, as in {seen.example(marked)}"
            self._note(name, "mark", message, "to read the column as text, " + add_option("types", "text", name))
        if mark is not None and spellings - {Spelling.WHOLE}:
            self._findings.options.setdefault("decimal", mark)
        thousands = {Spelling.DOT_THREE, Spelling.DOTS} if mark == "," else {Spelling.COMMA_THREE, Spelling.COMMAS}
        kind = Type.INTEGER if spellings <= {Spelling.WHOLE, *thousands} else Type.DECIMAL
        unit, hint = max(seen.units, default=""), "to keep the text, " + add_option("types", "text", name)
        if unit:
            what = "percent sign" if unit == "%" else f"currency {unit}"
            self._note(
                name,
                "unit",
                f"column {short(name)} is read as numbers, without the {what} in cells such as {seen.units[unit]}",
                hint,
            )
        elif seen.stored_as_text:
            self._note(
                name,
                "unit",
                f"column {short(name)} contains text cells that are read as numbers, such as {seen.stored_as_text}",
                hint,
            )
        is_plain = seen.is_plain and (mark != "," or spellings == {Spelling.WHOLE})
        return Reading(kind, self._missing(name, seen), mark or ".", is_plain=is_plain, unit=unit)

    def _forced(self, name: str, seen: _Counts, kind: Type, survey: TimeSurvey) -> Reading:
        if kind in (Type.TEXT, Type.BYTES):
            return Reading(kind, date=seen.rules.convert if kind is Type.TEXT and seen.of[_CONVERTED] else None)
        mark = self._mark(seen)
        is_number = kind in (Type.INTEGER, Type.DECIMAL, Type.FLOAT)
        if is_number and not self._options.cells and (cause := self._unclear_mark(seen, mark)):
            raise refusal([Undecided(name, cause, self._which_mark(name, seen))], "convert")
        if self._options.placement is not None and is_number:
            self._note_changed_numbers(name, seen, mark)
        detects_format = kind is Type.TIMESTAMP and seen.rules.convert is None
        times = survey.decide(name, is_alone=self._has_one_time) if detects_format else Times()
        date = seen.rules.convert or times.convert
        if name.lower() in self._options.date_columns and times.form is not None and times.form.kind == TIMESTAMP:
            date = times.days
        return Reading(kind, self._missing(name, seen), mark or ".", date, is_given=True, date_hint=times.hint)

    def _note_changed_numbers(self, name: str, seen: _Counts, mark: str | None) -> None:
        """Report the signs that COPY takes off the numbers of a column, and the marks whose meaning it guesses."""
        hint = "to accept only plain numbers, add (FORMAT csv)"
        if unit := max(seen.units, default=""):
            message = f"column {short(name)} is read as numbers, without the {unit} in cells such as {seen.units[unit]}"
            self._note(name, "unit", message, hint)
        if seen.rules.options.decimal is None and (marked := seen.spellings & _MARKED[mark or "."]):
            what = "a decimal comma" if mark == "," else "commas as thousands separators"
            self._note(name, "unit", f"column {short(name)} is read with {what}, as in {seen.example(marked)}", hint)

    def _missing(self, name: str, seen: _Counts) -> frozenset[str]:
        if count := seen.of[_MISSING]:
            verb = "is" if count == 1 else "are"
            message = f"{counted(count, 'cell')} in column {short(name)} {verb} read as NULL, such as"
            hint = "to keep such cells, " + add_option("types", "text", name)
            self._note(name, "null", f"{message} {seen.example({_MISSING})}", hint)
        return seen.rules.markers - seen.values if count else frozenset()

    def _of_mixture(self, name: str, seen: _Counts, sorts: set[Hashable], mark: str | None) -> Reading:
        """Decide about a column whose cells are of several sorts. It is text, unless many cells are numbers."""
        numeric = self._numbers(seen, mark)
        total = seen.count(sorts - {_PLACEHOLDER})
        spellings = seen.spellings - {Spelling.CODE}
        are_integers = spellings <= {Spelling.WHOLE} and not seen.has_negative and not any(seen.units)
        has_codes = seen.has_codes or 2 * seen.identifiers > seen.of[_TEXT] or bool(sorts & {_PLUS, Spelling.CODE})
        if spellings and 2 * seen.count(spellings) >= total and not (are_integers and has_codes):
            return self._undecided(self._unclear_numbers(name, seen, sorts, numeric, mark))
        for good, what in _OF_SORT.items():
            if 2 * seen.count(own := numeric if good is Spelling.WHOLE else {good}) >= total > 0 and sorts - own:
                cause = self._odd_cells(seen, sorts - own, what)
                if good == _CONVERTED:
                    return self._undecided(
                        Undecided(name, cause, self._hint_for_odd_cells(name, seen, list(seen.odd_cells)))
                    )
                kind = "integer" if good is Spelling.WHOLE and not seen.identifiers else None
                hint = kind and "if it is a number, " + add_option("types", kind, name)
                self._note(name, "code", f"column {short(name)} is read as text: {cause}", hint)
                break
        return Reading(Type.TEXT)

    def _unclear_numbers(
        self, name: str, seen: _Counts, sorts: set[Hashable], numeric: set[Hashable], mark: str | None
    ) -> Undecided:
        unclear_mark = self._unclear_mark(seen, mark)
        if words := sorts - set(Spelling) - numeric:
            cause = self._odd_cells(seen, words, "a number")
            hint = self._hint_for_odd_cells(name, seen, list(seen.odd_cells))
            if seen.has_codes:
                hint = "if it is a number, " + add_option("types", "decimal", name) + "; " + self._text_hint(name)
            elif unclear_mark:
                hint = also_with(hint, clauses_in(self._which_mark(name, seen))[:1])
            elif seen.odd_cells and all(
                numbers.as_json(numbers.without_unit(one)[0], mark or ".") for one in seen.odd_cells
            ):
                hint = "to read such cells as numbers, " + add_option("types", "decimal", name) + "; " + hint
            return Undecided(name, cause, hint, is_spelling=bool(unclear_mark))
        cause = unclear_mark or f"{seen.example(sorts - numeric)} may be a list or a number"
        if not unclear_mark and sorts & numeric - {Spelling.WHOLE}:
            cause = self._odd_cells(seen, sorts - numeric, "a number like the others")
        return Undecided(name, cause, self._which_mark(name, seen) + "; " + self._text_hint(name), is_spelling=True)

    # ── notices ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _odd_cells(self, seen: _Counts, sorts: set[Hashable], what: str) -> str:
        count, example = seen.count(sorts), seen.example(sorts)
        return f"{example} is not {what}" if count == 1 else f"{count:,} cells such as {example} are not {what}"

    def _hint_for_odd_cells(self, name: str, seen: _Counts, cells: list[str]) -> str:
        if not 0 < len(cells) <= _ODD_CELLS_MAX or max(map(len, cells)) > _MARKER_LENGTH_MAX:
            return self._text_hint(name) + "; TRY_CAST then gives NULL for the cells that it can't convert"
        start = "if it means NULL, " if len(cells) == 1 else "if they mean NULL, "
        return start + self._null_option(name, seen, cells) + "; " + self._text_hint(name)

    def _text_hint(self, name: str) -> str:
        return "if the column is meant to be text, " + add_option("types", "text", name)

    def _null_option(self, name: str, seen: _Counts, cells: list[str]) -> str:
        """Suggest markers for this column only, because the same word may be a real value in another."""
        common = self._options.null or frozenset()
        markers: dict[str, str | list[str]] = {ALL_COLUMNS: sorted(common)} if common else {}
        markers |= {column: sorted(own["null"]) for column, own in self._options.of_columns.items() if "null" in own}
        own = [*sorted(seen.rules.nulls - common), *cells]
        markers[name] = own if len(own) > 1 else own[0]
        return add_option("null", markers)

    def _which_mark(self, name: str, seen: _Counts) -> str:
        # the more likely one comes first
        marks = ",." if self._delimiter == ";" or Spelling.COMMA_THREE not in seen.spellings else ".,"
        marks = ".," if self._has_doubtful_comma and Spelling.COMMA not in seen.spellings else marks
        choices = [with_option("decimal", mark, None if self._has_one_mark else name) for mark in marks]
        return "specify the decimal separator: " + join_hints(choices, " or ")

    def _note(self, name: str, topic: str, message: str, hint: str | None) -> None:
        severity = WarningNotice if topic in _DOUBTFUL else Notice
        self._notes.append(ColumnNotice((name,), severity(message, hint), _OF_TOPIC[topic]))

    def _tell(self, unnamed: list[str]) -> None:
        def note(columns: Iterable[str], message: str, hint: str | None = None) -> None:
            self._notes.append(ColumnNotice(tuple(columns), Notice(message, hint)))

        names = self._table.names
        for name, seen in zip(names, self._counts, strict=True):
            if seen.has_empty_text and not seen.of and self._options.is_for_query and not self._options.type_of(name):
                message = f"column {short(name)} contains only blank strings, which are not NULL"
                note([name], message, f"to treat them as NULL, write nullif(trim({sql_path([name])}), '')")
        if unnamed:
            note(unnamed, f"columns without a name in the header are called {listed(unnamed)}")
        with_formulas = [name for name, seen in zip(names, self._counts, strict=True) if seen.has_formulas]
        hint = "to keep the original text, " + add_option("escape_formulas", False)
        if self._formulas:
            count, line = self._formulas
            message = f'a formula such as ="007" was read as plain text in {counted(count, "cell")}'
            note(with_formulas, f"{message}, {'first ' * (count > 1)}on line {line}", hint)
        if self._escaped:
            count, line = self._escaped
            message = f"the apostrophe before a formula was removed from {counted(count, 'cell')}"
            columns = names if self._table.escaped_names else with_formulas
            note(columns, f"{message}, {'first ' * (count > 1)}on line {line}", hint)
        self._findings.note_columns(self._notes)


_MARKED: Final = {
    ".": {Spelling.COMMA_THREE},
    ",": {Spelling.COMMA, Spelling.COMMA_THREE, Spelling.DOT_THREE, Spelling.DOTS},
}
"""For each decimal mark, the spellings about which the user gets a notice."""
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
    _BOOLEAN: "true or false",
    _CONVERTED: "a date in this format",
    _JSON: "JSON",
}


def _look_for_texts(block: Block, at: int, seen: _Counts) -> None:
    """Note the cells of a sheet that are stored as texts, but look like numbers."""
    for row, cell in enumerate(block.column(at)):
        seen.has_native_cells |= type(cell) is str and cell != ""
        if type(cell) is SheetText and numbers.spelling(cell.strip(SPACES)):
            seen.stored_as_text = seen.stored_as_text or _Example(block.row(row).line, cell)
            whole, _, fraction = cell.strip(SPACES).partition(".")
            if whole.isdigit() and fraction.isdigit():
                seen.fractions |= {len(fraction), -1} if fraction[-1] == "0" and len(fraction) > 1 else {len(fraction)}


def _may_be_list(counts: Sequence[_Counts]) -> bool:
    """Return whether only one column shows a decimal comma, and would turn ``1.250`` in another one into 1250."""
    [first, *others] = [seen for seen in counts if Spelling.COMMA in seen.spellings]
    is_number = any(first.units) or "." in first.examples[Spelling.COMMA].cell
    has_points = any(Spelling.DOT_THREE in seen.spellings for seen in counts if seen is not first)
    return has_points and not others and not is_number


def _mixed_units(seen: _Counts) -> str:
    """Say which numbers of a column have different units, if any have."""
    if len(seen.units) <= 1 + ("" in seen.units and "%" not in seen.units):
        return ""
    first, second = sorted([one for unit, one in seen.units.items() if unit or "%" in seen.units])[:2]
    return f"{first} and {second} have different units"


def _are_exported_strings(seen: _Counts) -> bool:
    """Return whether a column of a workbook from EXPORT had strings. It also writes JSON and long numbers as text."""
    sorts = set(+seen.of)
    are_long = bool(sorts) and seen.is_plain and len(seen.example(sorts).cell) > _EXCEL_DIGITS
    return not (seen.has_native_cells or are_long or sorts == {_JSON})


def _column_called(name: str, names: Sequence[str]) -> str:
    """Return the column that an option names, perhaps in another case. Raise an error if there is none."""
    own = name if name in names else next((one for one in names if one.lower() == name.lower()), None)
    if own is None:
        near = nearest(name, names)
        hint = f"did you mean {quoted(near)}?" if near else f"the columns are {listed(names)}"
        raise errors.error(errors.UNKNOWN_COLUMN, f"the file has no column {short(name)}", hint=hint)
    return own


def _fits_as_spelt(seen: _Counts, reading: Reading) -> bool:
    """Return whether every cell of a declared column is empty, or is already the JSON text of a number of its type."""
    if not seen.is_plain or reading.date is not None or seen.rules.options.cells:
        return False
    if seen.spellings == {Spelling.WHOLE}:
        return reading.kind in (Type.INTEGER, Type.DECIMAL, Type.FLOAT)
    return reading.kind in (Type.DECIMAL, Type.FLOAT) and reading.mark == "."


def _given(
    names: Sequence[str], types: Mapping[str, Type], declared: Mapping[str, Type]
) -> dict[str, tuple[str, Type | None]]:
    """Return the name and the type of each column that the option ``types`` or a declared field decides."""
    lower = {name.lower(): name for name in reversed(names)}
    out: dict[str, tuple[str, Type | None]] = {}
    for name, kind in sorted(types.items(), key=lambda item: item[0] != ALL_COLUMNS):
        is_for_all = name == ALL_COLUMNS and name not in names
        out |= {one: (one, kind) for one in (names if is_for_all else [_column_called(name, names)])}
    for name, kind in declared.items():
        own = name if name in names else lower.get(name.lower())
        if own is not None:
            out[own] = (name, None if kind is Type.NULL else kind)
    return out
