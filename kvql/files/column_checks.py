"""Make sure that a statement does with the columns of its files what the user means, or refuse it before it runs."""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NoReturn

from kvql import ast, errors
from kvql.errors import Error
from kvql.files import formats
from kvql.files.column_flow import ITEM, ColumnFlow, Comparand, Pairing, Ranking, Stored, Use
from kvql.files.column_scopes import Columns, FileColumn, Output, Relation
from kvql.files.description import Description
from kvql.files.hints import add_option, join_hints
from kvql.files.host import Session
from kvql.files.mismatches import BOOLEAN_WORDS, Kind, has_only, mismatches, numbers_beside_codes
from kvql.files.reading import DataFile
from kvql.files.types.date_doubts import dotted_months
from kvql.files.undecided import Undecided, refusal
from kvql.language.names import short, sql_path
from kvql.node import Node, changed
from kvql.values import TIMES_AS_WRITTEN, date_texts, quote
from kvql.values.date_texts import DATE, TIMESTAMP, TimeForm
from kvql.values.texts import GAP_MARKERS, NULL_MARKERS, shorten

if TYPE_CHECKING:
    from kvql.files.json_numbers import Mixture
    from kvql.files.text_order import Quantities

_UNTYPED: Final = ("", "any", "json", "jsonb")
_INFERRED: Final = (formats.CSV, formats.TSV, formats.XLSX)
_OF_DOCUMENTS: Final = (formats.JSON, formats.JSONL, formats.YAML)
_DATE_TYPES: Final = {DATE: "date", TIMESTAMP: "timestamptz"}
_is_number: Final = re.compile(r"[-+]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)").fullmatch
_Wrapper = Callable[[Any], ast.Expression]
Located = Callable[[Hashable, Error], Error]
"""Completes an error about a source with the file's name, and prints the options in its hint as part of the source."""


def relation_of(source: Hashable, alias: str, names: Sequence[str], *, has_pairs: bool = False) -> Relation:
    return Relation(alias, [Output(name.lower(), frozenset([FileColumn(source, name)])) for name in names], has_pairs)


class ColumnChecks:
    """The checks of one statement. ``files`` has the files of each source in its ``flow``."""

    def __init__(
        self, flow: ColumnFlow, files: Mapping[Any, Sequence[DataFile]], session: Session, located: Located
    ) -> None:
        self._flow = flow
        self._files = files
        self._located = located
        self._fields = cache(lambda table: _fields_of(session, table))
        self._mixture = cache(lambda column: _mixture_of(files[column.source], column))
        self._sample = cache(lambda column: _sample_of(files[column.source], column))

    def find_parquet_dates(self) -> dict[FileColumn, TimeForm]:
        """Return the Parquet text columns whose dates the server must convert for this statement.

        Call this first, because it may find that a column is undecided.
        """
        found: dict[FileColumn, TimeForm] = {}
        for column, uses in self._flow.uses.items():
            files = self._files[column.source]
            is_text = self._any(column, lambda file, name: _is_parquet_text(file, name) and name not in file.times)
            if column.path or not is_text or set(uses) <= {Use.TEXT, Use.NULL_TEST}:
                continue
            from kvql.files import string_dates  # a query on a CSV file shouldn't have to load it

            findings = string_dates.survey(files, [column.name])
            files[0].undecided |= findings.undecided
            files[0].times |= findings.times
            if (form := findings.times.get(column.name)) and form.spelling == TIMES_AS_WRITTEN:
                found[column] = form
        return found

    def refuse_undecided(self) -> None:
        """Raise an error if the statement depends on the meaning of an undecided column."""
        for source, files in self._files.items():
            undecided = {name: one for file in reversed(files) for name, one in file.undecided.items()}
            uses = [(one, self._unsafe_use(FileColumn(source, name), one)) for name, one in undecided.items()]
            if unsafe := [(one, use) for one, use in uses if use is not None]:
                columns = [self._with_fitting_hint(FileColumn(source, one.column), one) for one, _ in unsafe]
                raise self._located(source, refusal(columns, unsafe[0][1].value))

    def _with_fitting_hint(self, column: FileColumn, undecided: Undecided) -> Undecided:
        """Don't suggest reading a column as text if the statement would then be wrong, or be refused again."""
        flow = self._flow
        if undecided.may_store and not undecided.value_hint:
            found = self._quantities(column)
            undecided = undecided._replace(value_hint=found.hint(sql_path([column.name])) if found else "")
        if column in flow.quantities or column in flow.arithmetic or any(column in one.columns for one in flow.ranges):
            return undecided.for_ordering(allows_text=False)
        if any(column in one.columns for one in flow.rankings):
            return undecided.for_ordering(allows_text=True)
        return undecided

    def _refuse_text_as_number(self, column: FileColumn, use: Use) -> None:
        """Raise an error if a column of strings has a cell that a numeric use would skip."""
        if self._may_have_strings(column):
            mixture = self._mixture(column)
            if mixture.units and not mixture.is_text:
                self._refuse_mixture(column, use, allows_text=False)
            if not (mixture.words and self._quantities(column)):
                return
        elif not self._any(column, _is_inferred_text):
            return
        cell = next((cell for cell in self._cells(column) if not _is_number(cell)), None)
        if cell is None:
            return
        name = sql_path([column.name, *column.path])
        message = f"cannot {use.value} column {short(column.name)} as a number, because it contains {shorten(cell)}"
        hint = f"to treat such cells as NULL, use TRY_CAST({name} AS numeric)"
        if not any(map(_is_number, self._cells(column))):  # the cast would make the whole column NULL
            hint = "no cell is a plain number, so use the column as text, or convert it with string functions"
        if found := self._quantities(column):
            hint = found.hint(name)
        elif cell[0].isdecimal():
            leading = f"TRY_CAST(substring({name} FROM '^-?[0-9.]+') AS numeric)"
            hint = f"to take the number at the start of each cell, use {leading}; {hint}"
        raise self._located(column.source, errors.error(errors.BAD_CAST, message, hint=hint))

    def _refuse_mixture(self, column: FileColumn, use: Use, *, allows_text: bool) -> NoReturn:
        mixture = self._mixture(column)
        hint = mixture.hint(allows_text=allows_text)
        if mixture.has_separators and len(mixture.units) == 1 and (found := self._quantities(column)):
            hint = found.hint(sql_path(list(mixture.path)))
        undecided = Undecided(".".join(mixture.path), mixture.cause, hint)
        raise self._located(column.source, refusal([undecided], use.value))

    def _is_plain_text(self, column: FileColumn) -> bool:
        """Return whether a column is compared as strings, although the user hasn't asked for that."""
        name = ".".join([column.name, *column.path])
        is_text = self._any(column, _is_inferred_text) or self._may_have_strings(column)
        is_converted = self._any(column, lambda file, _: name in file.times)
        return is_text and not is_converted and not self._any(column, _keeps_strings)

    def _refuse_text_order(self, column: FileColumn, ranking: Ranking) -> None:
        """Raise an error if a statement depends on the alphabetical order of strings that are dates or numbers."""
        path = [column.name, *column.path]
        name = ".".join(path)
        if self._any(column, _has_clocks_with_seconds):
            self._refuse_mixed_clocks(column, ranking)
        if self._any(column, _has_periods):
            self._refuse_word_among_periods(column, ranking)
        if not self._is_plain_text(column):
            return
        from kvql.files import json_numbers, text_order  # most statements don't have to load them

        sample = self._sample(column)
        as_text = _as_text_hint(column)
        if patterns := text_order.date_formats(sample):
            is_comparable = text_order.digit_pattern(sample[0]).startswith(text_order.digit_pattern(ranking.bound))
            is_comparable = is_comparable and not self._has_markers(column)
            if is_comparable and text_order.dates_sort_as_text(patterns[0], self._cells(column)):
                return
            self._refuse_unknown_dates(column, patterns, ranking.use)
        elif json_numbers.is_name_of_code(path[-1]):
            return
        elif (found := self._quantities(column)) and (not found.sorts_as_text or self._has_markers(column)):
            cause = f"cells such as {shorten(found.example)} would be sorted alphabetically, and not by their numbers"
            hint = found.hint(sql_path(path)) + as_text
        elif padded := text_order.padded_number(self._cells(column)):
            cause = f"{shorten(padded)} has a leading zero, so its numbers would be sorted alphabetically"
            as_numbers = f"use TRY_CAST({sql_path(path)} AS numeric)"
            if self._any(column, _is_inferred_text):
                as_numbers = add_option("types", "integer", name)
            hint = "if they are all numbers, " + as_numbers + as_text
        elif text_order.word_among_numbers(sample) and (word := text_order.word_among_numbers(self._cells(column))):
            cause = f"{shorten(word)} is not a number, so the numbers would be sorted alphabetically"
            hint = f"to treat such cells as NULL, use TRY_CAST({sql_path(path)} AS numeric)" + as_text
        else:
            return
        raise self._located(column.source, refusal([Undecided(name, cause, hint)], ranking.use.value))

    def _refuse_unknown_dates(self, column: FileColumn, patterns: Sequence[str], use: Use) -> NoReturn:
        path = [column.name, *column.path]
        name = ".".join(path)
        if column.path:
            choices = [f"use try_strptime({sql_path(path)}, {quote(pattern)})" for pattern in patterns]
        else:
            choices = [add_option("date_format", pattern, name) for pattern in patterns]
        cause = f"cells such as {shorten(self._sample(column)[0])} look like dates in an unknown format"
        hint = "to convert them, " + join_hints(choices, " or ") + _as_text_hint(column)
        raise self._located(column.source, refusal([Undecided(name, cause, hint)], use.value))

    def _refuse_word_among_periods(self, column: FileColumn, ranking: Ranking) -> None:
        word = next((cell for cell in self._cells(column) if not any(map(str.isdigit, cell))), None)
        if word is not None:
            hint = "if it means NULL, " + add_option("null", word, column.name) + _as_text_hint(column)
            undecided = Undecided(column.name, f"{shorten(word)} is not a month or a quarter", hint)
            raise self._located(column.source, refusal([undecided], ranking.use.value))

    def _refuse_mixed_clocks(self, column: FileColumn, ranking: Ranking) -> None:
        from kvql.files.text_order import mixed_clocks

        if example := mixed_clocks(self._cells(column)):
            name = sql_path([column.name])
            cause = f"some cells have three parts, so {shorten(example)} may begin with minutes or with hours"
            hint = f"to sort them as minutes and seconds, use TRY_CAST(replace({name}, ':', '') AS numeric)"
            hint += f"; to read them as hours and minutes, use TRY_CAST({name} AS interval)"
            raise self._located(column.source, refusal([Undecided(column.name, cause, hint)], ranking.use.value))

    def _refuse_text_as_date(self, column: FileColumn, bound: str) -> None:
        """Raise an error if a column is compared with a date, but none of its strings is spelled like that date."""
        if not self._is_plain_text(column):
            return
        from kvql.files import text_order

        start = text_order.digit_pattern(bound)[: len("YYYY-")]
        sample = self._sample(column)
        if not sample or any(text_order.digit_pattern(cell[: len(start)]) == start for cell in self._cells(column)):
            return
        if patterns := text_order.date_formats(sample):
            self._refuse_unknown_dates(column, patterns, Use.COMPARE)
        is_range = any(column in one.columns for one in self._flow.ranges)
        if is_range and not all(map(date_texts.is_iso_prefix, sample)):
            name = ".".join([column.name, *column.path])
            message = f"column {short(name)} has strings such as {shorten(sample[0])}, "
            message += f"but is compared with the date {shorten(bound)}"
            hint = "if they are dates, convert them with try_strptime" + _as_text_hint(column)
            raise self._located(column.source, errors.error(errors.TYPE_MISMATCH, message, hint=hint))

    def _quantities(self, column: FileColumn) -> Quantities | None:
        """Describe a column of strings such as ``3 seasons``. A sample rules out most columns."""
        from kvql.files import text_order

        if text_order.quantities(list(set(self._sample(column)))) is None:
            return None
        return text_order.quantities(list(set(self._cells(column))))

    def _cells(self, column: FileColumn) -> Iterator[str]:
        from kvql.files.fields import cells_of

        return cells_of(self._files[column.source], (column.name, *column.path))

    def _has_markers(self, column: FileColumn) -> bool:
        """Return whether a column of strings has a marker such as ``NA``, which would sort among the values."""
        from kvql.files.fields import MARKERS, strings_of

        strings = map(str.strip, strings_of(self._files[column.source], (column.name, *column.path)))
        return not (MARKERS - {""}).isdisjoint(strings)

    def _unsafe_use(self, column: FileColumn, undecided: Undecided) -> Use | None:
        harmless = (Use.TEXT, Use.NULL_TEST if undecided.is_spelling else Use.CAST)
        for use in self._flow.uses.get(column, ()):
            if use not in harmless:
                return use
        for write in self._flow.stored:
            if column in write.columns and not undecided.may_store:
                kind = self._target_type(write)
                if kind in _UNTYPED or (undecided.is_spelling and not _is_text(kind)):
                    return Use.STORE
        return None

    def _target_type(self, write: Stored) -> str:
        """Return the declared type of the column that is written, or an empty string."""
        return "" if write.target is None else _declared_type(self._fields(write.table), write.target)

    def refuse_mismatches(self) -> None:
        """Raise an error if the statement has a comparison that could never match."""
        for column, error in mismatches(self._flow, self._files):
            raise self._located(column.source, error)

    def refuse_dates_in_arrays(self) -> None:
        """Raise an error if the statement compares or sorts the items of an array that it has made of a file's times.

        The server only knows the format of a whole column, so it would compare such items as strings.
        """
        flow = self._flow
        ranked = [column for ranking in (*flow.rankings, *flow.ranges) for column in ranking.columns]
        columns = {column._replace(path=()) for column in ranked if column.path == ITEM}
        if flow.beside_items & flow.in_arrays:
            columns |= flow.beside_items
        for column in sorted(columns, key=lambda column: column.name):
            if not column.path and self._any(column, _has_written_times):
                message = f"the dates or times in column {short(column.name)} would be strings in an array"
                hint = "to convert them to ISO 8601, " + add_option("date_format", "auto", column.name)
                raise self._located(column.source, errors.error(errors.TYPE_MISMATCH, message, hint=hint))

    def refuse_dates_in_materialized_view(self) -> None:
        """Raise an error if the statement depends on a target's times, whose format a stored query doesn't know."""
        for column, uses in self._flow.uses.items():
            is_text = set(uses) <= {Use.TEXT, Use.NULL_TEST}
            if not is_text and self._any(column, _has_written_times):
                message = f"a materialized view would read the dates or times in column {short(column.name)} as strings"
                hint = "use an ordinary view, or CREATE TABLE AS with a cast such as ::date"
                raise errors.error(errors.NOT_SUPPORTED, message, hint=hint)

    def _any(self, column: FileColumn, test: Callable[[DataFile, str], bool]) -> bool:
        return any(test(file, column.name) for file in self._files[column.source])

    def stored_dates(self) -> list[FileColumn]:
        """Return the columns of dates that must be converted, because they are stored without a declared type."""
        converted: dict[FileColumn, None] = {}
        for write in self._flow.stored:
            for column in write.columns:
                has_dates = self._any(column, lambda file, name: name in file.date_converters)
                if has_dates and self._target_type(write) in _UNTYPED:
                    converted[column] = None
        for column in converted:
            if Use.TEXT in self._flow.uses.get(column, ()):
                message = f"the dates in column {short(column.name)} are both stored and used as strings"
                hint = "to convert them to ISO 8601 for both, " + add_option("date_format", "auto", column.name)
                hint += "; to keep them as they are written, " + add_option("date_format", "", column.name)
                raise self._located(column.source, errors.error(errors.INVALID, message, hint=hint))
        return list(converted)

    def with_casts(self, statement: Any) -> Any:
        """Return the statement with a cast around each column of strings that it clearly uses as another type: words
        such as Yes and No as booleans, and zero-padded digits such as 07 or JSON strings such as "12.5" as numbers.
        Raise 22P02 if a cell doesn't fit that type. Markers among dates in strings become NULL where order matters."""
        flow = self._flow
        for column, use in flow.quantities.items():
            self._refuse_text_as_number(column, use)
        types = {id(node): "boolean" for node, columns in flow.conditions if any(map(self._has_boolean_words, columns))}
        types |= dict.fromkeys(self._boolean_operands(), "boolean")
        types |= {id(node): "numeric" for node, columns in flow.numbers if self._has_only_numbers(columns)}
        types |= {id(ranking.operand): "numeric" for ranking in flow.rankings if self._needs_cast(ranking)}
        wrappers: dict[int, _Wrapper] = {key: partial(_cast, kind) for key, kind in types.items()}
        for ranking in (*flow.rankings, *flow.ranges):
            columns = () if ranking.is_sum or id(ranking.operand) in types else ranking.columns
            markers = {marker for column in columns for marker in self._markers_among_dates(column, ranking)}
            if ranking.operand is not None:
                markers |= {marker for column in columns for marker in self._markers_among_codes(column)}
            if markers:
                wrappers[id(ranking.operand)] = partial(_without_markers, markers)
            for column in columns:
                self._refuse_text_order(column, ranking)
        dates: dict[FileColumn, str] = {}
        for constant in flow.constants:
            if date_texts.day_of(constant.text):
                dates |= dict.fromkeys(constant.columns, constant.text)
            elif iso := self._in_given_format(constant):
                wrappers[id(constant.node)] = partial(_literal, iso)
        for column, bound in dates.items():
            self._refuse_text_as_date(column, bound)
        return _wrapped(statement, wrappers) if wrappers else statement

    def _in_given_format(self, constant: Comparand) -> str | None:
        """Convert a constant such as ``'12.2019'`` if the option ``date_format`` has converted its column."""
        for column in constant.columns:
            for file in self._files[column.source]:
                convert = date_texts.converter(file.options.for_column(column.name).date_format or "")
                if convert is not None and column.name in file.times and not column.path:
                    return convert(constant.text)
        return None

    def _may_have_strings(self, column: FileColumn) -> bool:
        """Return whether a column may have strings that KVQL keeps as they are, whatever they contain."""
        forms = (*_OF_DOCUMENTS, formats.PARQUET) if column.path else _OF_DOCUMENTS
        return self._any(column, lambda file, name: file.format in forms or _is_parquet_text(file, name))

    def _markers_among_dates(self, column: FileColumn, ranking: Ranking) -> set[str]:
        """Return the markers, such as ``n/a``, that must become NULL if a column's strings are dates.

        Raise 22P02 if the column has other strings, or dates that can't be sorted chronologically.
        """
        if not self._may_have_strings(column):
            return set()
        from kvql.files import string_dates

        files = self._files[column.source]
        path = (column.name, *column.path)
        name = ".".join(path)
        form = next((file.times[name] for file in files if name in file.times), None)
        if column.path:
            findings = string_dates.survey(files, path)
            form = findings.times.get(name)
            if findings.undecided or (form and form.kind in _DATE_TYPES and form.spelling == TIMES_AS_WRITTEN):
                undecided = Undecided(name, *string_dates.nested_dates(files, path))
                raise self._located(column.source, refusal([undecided], ranking.use.value))
        if form is None or form.kind not in _DATE_TYPES:
            return set()
        markers, stray = string_dates.other_strings(files, path, form)
        if not stray and ranking.operand is not None:
            return markers
        stray = stray or max(markers, default="").strip()
        if not stray:  # empty strings sort before all dates, which leaves the dates in order
            return set()
        kind = _DATE_TYPES[form.kind]
        operand = sql_path(list(path))
        hint = f"to read the values as dates, with NULL for any others, use TRY_CAST({operand} AS {kind})"
        hint += f"; to read them as strings, use {operand}::text"
        undecided = Undecided(name, f"{shorten(stray)} is not a date", hint)
        raise self._located(column.source, refusal([undecided], ranking.use.value))

    def _markers_among_codes(self, column: FileColumn) -> set[str]:
        """Return the markers, such as ``NA``, that must become NULL if all other cells are codes such as ``01234``."""
        has_own_markers = self._any(column, lambda file, name: file.options.for_column(name).null is not None)
        if column in self._flow.mixed or has_own_markers or not self._is_plain_text(column):
            return set()
        if not all(map(str.isdecimal, self._sample(column) or [""])):
            return set()
        from kvql.files.fields import MARKERS, words_of

        others = words_of(self._files[column.source], (column.name, *column.path))
        return others if MARKERS.issuperset(map(str.strip, others)) else set()

    def _needs_cast(self, ranking: Ranking) -> bool:
        """Return whether an operand has JSON strings that stand for numbers. Raise 22P02 if they may be text."""
        needs_cast = False
        for column in ranking.columns:
            if not self._may_have_strings(column):
                continue
            mixture = self._mixture(column)
            if not mixture.has_numbers_as_strings or (mixture.is_sorted_correctly and not ranking.is_sum):
                continue
            if not (mixture.numbers or ranking.is_sum) and len(dotted_months(self._sample(column)) or ()) > 1:
                self._refuse_unknown_dates(column, ["%m.%Y"], ranking.use)
            # Without any real numbers, the strings may be meant as text. A filter such as > '9' treats them that way.
            is_compared_as_text = any(one.bound and column in one.columns for one in self._flow.ranges)
            may_be_text = not (mixture.numbers or ranking.is_sum) and (is_compared_as_text or mixture.may_be_versions)
            if mixture.words or mixture.units or may_be_text or ranking.operand is None:
                self._refuse_mixture(column, ranking.use, allows_text=not ranking.is_sum)
            needs_cast = True
        return needs_cast

    def _has_only_numbers(self, columns: Columns) -> bool:
        if len(columns) != 1:
            return False
        [column] = columns
        files = self._files[column.source]
        if self._may_have_strings(column):
            mixture = self._mixture(column)
            if column not in self._flow.quantities or mixture.others or not (mixture.words or mixture.numerals):
                return False
        elif not all(_is_inferred_text(file, column.name) for file in files):
            return False
        return all(map(_is_number, self._cells(column)))

    def boolean_columns(self, *, is_convertible: Callable[[Hashable], bool]) -> set[FileColumn]:
        """Return the columns of words such as Yes and No that meet booleans where no cast fits, as in USING.

        Their source must convert them for the whole statement. Raise an error if it can't, or if that would change
        another use of such a column.
        """
        flow = self._flow
        pairings = [one for one in flow.pairings if one.operand is None and self._meets_boolean(one)]
        columns = {column for one in pairings for column in one.columns if self._has_boolean_words(column)}
        columns -= flow.rewritten
        for column in columns:
            others = [one.other for one in flow.pairings if column in one.columns and column not in one.other.columns]
            is_string = Use.TEXT in flow.uses.get(column, ()) or not all(map(self._are_booleans, others))
            if column.path or is_string or not is_convertible(column.source):
                message = f"column {short(column.name)} has strings, but is matched with booleans"
                hint = (
                    f"select {sql_path([column.name, *column.path])}::boolean instead, or compare that in an ON clause"
                )
                raise self._located(column.source, errors.error(errors.TYPE_MISMATCH, message, hint=hint))
        return columns

    def matched_with_target(self, statement: Any, target: Hashable) -> tuple[Any, set[FileColumn]]:
        """Check only how the files after FROM meet the shell's target file, because each side has its own checks.

        Return the statement with the casts that this needs, and the result of ``boolean_columns``.
        """
        for column, error in numbers_beside_codes(self._flow, self._files):
            if column.source != target:
                raise self._located(column.source, error)
        columns = self.boolean_columns(is_convertible=lambda source: source != target)
        casts = dict.fromkeys(self._boolean_operands(), partial(_cast, "boolean"))
        return _wrapped(statement, casts), columns

    def _boolean_operands(self) -> list[int]:
        """Return the identities of the operands whose words, such as Yes and No, are compared with booleans."""
        return [id(one.operand) for one in self._flow.pairings if one.operand and self._meets_boolean(one)]

    def _meets_boolean(self, pairing: Pairing) -> bool:
        """Return whether words such as Yes and No are compared with booleans."""
        _, columns, other = pairing
        if other.origin is None and not self._are_booleans(other):  # only a table's types need a request
            return False
        sampled = [cell.lower() for column in columns if self._is_plain_text(column) for cell in self._sample(column)]
        if BOOLEAN_WORDS.isdisjoint(sampled):
            return False
        return self._are_booleans(other) and any(map(self._has_boolean_words, columns))

    def _are_booleans(self, output: Output) -> bool:
        tables, name = output.origin or ((), None)
        if declared := {_declared_type(self._fields(table), name) for table in tables} - {""}:
            return declared == {"boolean"}
        answers = {has_only(self._files[column.source], column, Kind.BOOLEANS) for column in output.columns}
        return output.is_boolean or answers == {True}

    def _has_boolean_words(self, column: FileColumn) -> bool:
        files = [file for file in self._files[column.source] if column.name in file.names]
        files = [file for file in files if file.types.get(column.name, "text") == "text"]
        pieces = [piece for file in files for piece in file.pieces]
        if not pieces or bool in map(type, pieces[0].values(column.name)):
            return False
        cells = {cell for piece in pieces for cell in piece.values(column.name) if type(cell) is str}
        words = {cell for cell in cells if cell.strip().lower() in BOOLEAN_WORDS}
        others = [cell for cell in cells - words if cell.strip() not in ("", *NULL_MARKERS, *GAP_MARKERS)]
        if words and others:
            message = (
                f"column {short(column.name)} is used as a boolean, but {shorten(min(others))} is neither yes nor no"
            )
            hint = "compare it with a string instead; or if such cells mean NULL, "
            hint += add_option("null", sorted(others)[:8], column.name)
            raise self._located(column.source, errors.error(errors.BAD_CAST, message, hint=hint))
        return bool(words)


def _as_text_hint(column: FileColumn) -> str:
    return f"; to read them as strings, use {sql_path([column.name, *column.path])}::text"


def _is_inferred_text(file: DataFile, name: str) -> bool:
    """Return whether KVQL itself has chosen to read a column as plain text, rather than the user or the format."""
    is_inferred = file.format in _INFERRED and file.options.type_of(name) is None
    return is_inferred and file.types.get(name) == "text" and name not in file.times


def _has_clocks_with_seconds(file: DataFile, name: str) -> bool:
    """Return whether KVQL itself has taken a column for times of day, some of which have seconds."""
    is_inferred = file.options.type_of(name) is None and file.options.for_column(name).date_format is None
    return is_inferred and name in file.times and file.times[name].kind.endswith(":SS")


def _has_written_times(file: DataFile, name: str) -> bool:
    return name in file.times and file.times[name].spelling == TIMES_AS_WRITTEN and not file.options.typed


def _has_periods(file: DataFile, name: str) -> bool:
    return file.format in _INFERRED and name in file.times and file.times[name].order == date_texts.PERIODS


def _keeps_strings(file: DataFile, name: str) -> bool:
    """Return whether the user has asked for a column's cells as plain strings."""
    return file.options.for_column(name).date_format == ""


def _is_parquet_text(file: DataFile, name: str) -> bool:
    return file.format == formats.PARQUET and file.types.get(name) == "text"


def _mixture_of(files: Sequence[DataFile], column: FileColumn) -> Mixture:
    # A query on a CSV file shouldn't have to load the JSON reader.
    from kvql.files.json_numbers import mixture_of

    return mixture_of(files, (column.name, *column.path))


def _sample_of(files: Sequence[DataFile], column: FileColumn) -> list[str]:
    """Return the first strings of a column. If it has few distinct ones, this reads all of it."""
    from kvql.files.fields import cells_of
    from kvql.files.text_order import SAMPLE_SIZE

    return list(islice(cells_of(files, (column.name, *column.path)), SAMPLE_SIZE))


def _is_text(kind: str) -> bool:
    return kind.startswith(("text", "varchar", "char"))


def _declared_type(fields: Mapping[str, str], column: str | int | None) -> str:
    """Return the type of a table's column, given by its name or position, or an empty string."""
    if isinstance(column, int):
        return [*list(fields.values())[column:], ""][0]
    return fields.get(column or "", "")


def _fields_of(session: Session, table: ast.Name | None) -> dict[str, str]:
    """Return the types of a table's columns by their names in lower case."""
    name = table or ast.Name(session.namespace)
    # DESCRIBE fails if the namespace doesn't exist yet, which would abort a transaction.
    exists = name.text in {row[0] for row in session.run(ast.ShowNamespaces()).rows}
    fields = Description.of_namespace(session, name).fields if exists else {}
    return {column.lower(): kind.split(" ")[0] for column, kind in fields.items()}


def _cast(kind: str, node: ast.Expression) -> ast.Expression:
    return ast.TryCast(node, ast.TypeName(kind), span=node.span)


def _literal(text: str, node: ast.Expression) -> ast.Expression:
    literal = ast.Literal(text, span=node.span)
    # A parameter must stay in the statement, because the number of values is checked.
    return ast.Call("coalesce", (literal, node), span=node.span) if isinstance(node, ast.Param) else literal


def _without_markers(markers: set[str], node: ast.Expression) -> ast.Expression:
    for marker in sorted(markers):
        node = ast.Call("nullif", (node, ast.Literal(marker)), span=node.span)
    return node


def _wrapped(node: Any, wrappers: Mapping[int, _Wrapper]) -> Any:
    """Return a syntax tree in which each node whose identity is in ``wrappers`` is inside a further expression."""
    if id(node) in wrappers:
        inner = _wrapped(node, {key: wrapper for key, wrapper in wrappers.items() if key != id(node)})
        return wrappers[id(node)](inner)
    if type(node) is tuple:
        return tuple([_wrapped(part, wrappers) for part in node])
    if isinstance(node, Node) and not isinstance(node, ast.File):
        return changed(node, **{name: _wrapped(getattr(node, name), wrappers) for name in node._fields})
    return node
