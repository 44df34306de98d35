"""Look at all cells of a table, and then decide how to convert each of its columns."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from kvql import errors
from kvql.files import formulas
from kvql.files.column_notices import ColumnNotice
from kvql.files.hints import add_option
from kvql.files.options import ALL_COLUMNS, Options
from kvql.files.pages import Findings
from kvql.files.readers.blocks import EMPTY_TEXT, UNCALCULATED, Block
from kvql.files.readers.table import Table
from kvql.files.types.columns import Column, Reading
from kvql.files.types.counts import CONVERTED, TEXT, Counts, Rules
from kvql.files.types.inference import ColumnInference, FileContext
from kvql.files.types.numbers import Spelling
from kvql.files.types.separators import Separators
from kvql.files.types.times import Times, TimeSurvey, note_unused_formats
from kvql.files.undecided import Undecided
from kvql.language.names import KEY, VALUE, counted, listed, nearest, quoted, short, sql_path
from kvql.result import Notice
from kvql.values import Type
from kvql.values.date_texts import TimeForm

_PROTECTED: Final = re.compile(f"'['{re.escape(formulas.SIGNS)}]").search


class Evidence(NamedTuple):
    """What some rows prove about their columns, whatever the other rows contain."""

    texts: set[str]
    """The columns with a cell that can only be text."""
    points: set[str]
    """The columns with a number such as 1.5, in which the dot can only be a decimal point."""


class SharedCounts(NamedTuple):
    """The counts of all files of a pattern, by delimiter and column. ``file`` is the name of the current one."""

    file: str
    columns: dict[tuple[str, str], tuple[Counts, TimeSurvey]]


class Survey:
    """The first reading of a table: it looks at each block, and then decides."""

    def __init__(
        self, table: Table, options: Options, findings: Findings, delimiter: str, shared: SharedCounts | None = None
    ) -> None:
        """``delimiter`` is empty for a sheet."""
        self._table = table
        self._options = options
        self._findings = findings
        self._delimiter = delimiter
        for name in options.of_columns:
            _column_called(name, table.names)
        self._escaped = [table.escaped_names, 1] if table.escaped_names else []
        self._formulas: list[int] = []
        self._file, self._known = shared or ("", {})
        for name in table.names:
            rules = Rules(options.for_column(name, table.names), is_export=findings.is_export)
            self._known.setdefault((delimiter, name), (Counts(rules), TimeSurvey(rules.nulls)))
        self._counts = [self._known[delimiter, name][0] for name in table.names]
        self._times = [self._known[delimiter, name][1] for name in table.names]

    def look_at(self, block: Block) -> None:
        if not len(block):
            return
        text = block.text or ""
        if self._options.escape_formulas and (("'" in text and _PROTECTED(text)) or ("=" in text and '="' in text)):
            self._look_for_formulas(block)
        may_have_empty_quotes = self._options.is_for_query and block.may_have_empty_texts
        for at, seen in enumerate(self._counts):
            if may_have_empty_quotes and not seen.has_empty_quotes:
                seen.has_empty_quotes = EMPTY_TEXT in block.joined(at)
            may_be_times = self._times[at].may_be_times
            seen.look_at(block, at, self._file, is_sheet=not self._delimiter, may_be_times=may_be_times)
            if TEXT in seen.examples and seen.rules.options.date_format != "":
                self._times[at].look_at(block, at)

    def _look_for_formulas(self, block: Block) -> None:
        for column, seen in enumerate(self._counts):
            joined = "\n" + block.joined(column)
            cells = block.column(column) if "\n'" in joined or '\n="' in joined else ()
            escaped = [at for at, cell in enumerate(cells) if cell[:1] == "'" and formulas.is_formula(cell)]
            texts = [at for at, cell in enumerate(cells) if cell[:1] == "=" and formulas.is_text_formula(cell)]
            for rows, found in ((escaped, self._escaped), (texts, self._formulas)):
                if rows:
                    seen.has_formulas = True
                    found[:] = found or [0, block.row(rows[0]).line]
                    found[0] += len(rows)

    def evidence(self) -> Evidence:
        sorts = {name: seen.examples for name, seen in zip(self._table.names, self._counts, strict=True)}
        texts = {name for name, own in sorts.items() if TEXT in own}
        return Evidence(texts, {name for name, own in sorts.items() if Spelling.POINT in own})

    def columns(self, declared: Mapping[str, Type], key: str | None) -> dict[str, Column]:
        """Say how to convert each column that is not left out. ``key`` names the column whose cells are the keys."""
        names = self._table.names
        context = self._context()
        given = _given(names, self._options.types, declared)
        if key is not None and key not in names:
            key = {name.lower(): name for name in names}.get(key.lower())
        columns: dict[str, Column] = {}
        notes: list[ColumnNotice] = []
        for at, (written, seen) in enumerate(zip(names, self._counts, strict=True)):
            if at in self._table.unnamed and not seen.of:
                continue
            name, kind = given.get(written, (written, None))
            inference = ColumnInference(name, seen, self._times[at], context)
            if kind is not None:
                if kind is Type.FLOAT and name in declared:
                    seen.keep_nan()
                reading = inference.as_type(kind)
                if name in declared:
                    reading = reading._replace(is_declared=True, is_plain=_fits_as_spelt(seen, reading))
            elif written == key and CONVERTED not in seen.of:
                reading = inference.as_key()
            else:
                reading = inference.infer()
            columns[name] = Column(at, name, reading._replace(has_formulas=seen.has_formulas), seen.rules.options)
            self._report(columns[name], inference, is_inferred=kind is None)
            notes += inference.notes
        self._findings.note_columns(notes + self._table_notices())
        dated = [column for column in columns.values() if column.reading.date is not None]
        converted = [column.name for column in dated if column.reading.date is self._counts[column.at].rules.convert]
        note_unused_formats(self._options, converted, self._findings)
        return columns

    def _context(self) -> FileContext:
        options = self._options
        of_all_files = [seen for (delimiter, _), (seen, _) in self._known.items() if delimiter == self._delimiter]
        separators = Separators(of_all_files, self._delimiter, options.decimal, is_export=self._findings.is_export)
        timed = [times.has_times or CONVERTED in seen.of for times, seen in zip(self._times, self._counts, strict=True)]
        marked = [bool(seen.spellings - {Spelling.WHOLE}) for seen in self._counts]
        return FileContext(
            options,
            self._findings,
            separators,
            is_sheet=not self._delimiter,
            has_one_time=sum(timed) < 2 and not options.of_columns,
            has_one_mark=sum(marked) < 2 and not options.of_columns,
        )

    def _report(self, column: Column, inference: ColumnInference, *, is_inferred: bool) -> None:
        """Record the facts about a column that the checks of a statement need."""
        findings = self._findings
        name = column.name
        kind = column.reading.kind
        seen = self._counts[column.at]
        if inference.deferred_dates is not None:
            findings.date_converters[name] = partial(_convert_dates, column, inference.deferred_dates)
        if seen.uncalculated and UNCALCULATED not in seen.rules.nulls:
            cause = f"the formula in cell {seen.uncalculated} has never been calculated"
            hint = "open and save the file in a spreadsheet application; to read such cells as NULL instead, "
            hint += inference.null_option([UNCALCULATED])
            findings.undecided[name] = Undecided(name, cause, hint, is_spelling=True)
        if undecided := findings.undecided.get(name):
            is_pair = self._table.names == [KEY, VALUE]  # the values of pairs needn't have one type
            if findings.is_export or (is_pair and not undecided.is_spelling):
                findings.undecided[name] = undecided._replace(may_store=True)
        if kind is Type.TEXT and is_inferred and (seen.has_codes or Spelling.WHOLE in seen.spellings):
            findings.with_digits.add(name)
        if kind is Type.TEXT and seen.has_empty_quotes and seen.of:
            findings.partly_empty.add(name)
        is_empty = is_inferred and not seen.of and not seen.has_empty_text
        findings.types[name] = "NULL" if is_empty else kind.name.lower()

    def _table_notices(self) -> list[ColumnNotice]:
        notes: list[ColumnNotice] = []

        def note(columns: Iterable[str], message: str, hint: str | None = None) -> None:
            notes.append(ColumnNotice(tuple(columns), Notice(message, hint)))

        names = self._table.names
        for name, seen in zip(names, self._counts, strict=True):
            if seen.has_empty_text and not seen.of and self._options.is_for_query and not self._options.type_of(name):
                message = f"column {short(name)} contains only blank strings, which are not NULL"
                note([name], message, f"to treat them as NULL, write nullif(trim({sql_path([name])}), '')")
        unnamed = [names[at] for at in self._table.unnamed if self._counts[at].of and names[at]]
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
        return notes


def _convert_dates(column: Column, times: Times) -> TimeForm:
    """Make a column of a query give its dates in ISO 8601 from now on."""
    column.reading = column.reading._replace(date=times.convert)
    assert times.form is not None
    return times.form


def _column_called(name: str, names: Sequence[str]) -> str:
    """Return the column that an option names, perhaps in another case. Raise an error if there is none."""
    own = name if name in names else next((one for one in names if one.lower() == name.lower()), None)
    if own is None:
        near = nearest(name, names)
        hint = f"did you mean {quoted(near)}?" if near else f"the columns are {listed(names)}"
        raise errors.error(errors.UNKNOWN_COLUMN, f"the file has no column {short(name)}", hint=hint)
    return own


def _fits_as_spelt(seen: Counts, reading: Reading) -> bool:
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
