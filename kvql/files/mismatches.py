"""Find the comparisons with a file's columns that could never match, such as ``day > 2020`` or ``price = '$9.00'``.

The server refuses these for a table. But it treats a file's rows as documents, whose fields can have any type, so it
would just return no rows.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from enum import Enum
from functools import cache
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.files import formats
from kvql.files.column_flow import ColumnFlow, Comparand, FileColumn, Use, may_be_number
from kvql.files.hints import add_option
from kvql.files.reading import DataFile
from kvql.language.names import short, sql_path
from kvql.values import date_texts
from kvql.values.texts import GAP_MARKERS, NULL_MARKERS, shorten

BOOLEAN_WORDS: Final = frozenset({"true", "false", "t", "f", "yes", "no", "y", "n"})
_INFERRED: Final = (formats.CSV, formats.TSV, formats.XLSX)
_is_plain_number: Final = re.compile(r"\s*[-+]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]+)?\s*").fullmatch


class Kind(Enum):
    NUMBERS = "numbers"
    BOOLEANS = "booleans"
    TIMES = "dates or times"
    STRINGS = "strings"


_KINDS_OF_TYPES: Final = {
    "integer": Kind.NUMBERS,
    "decimal": Kind.NUMBERS,
    "float": Kind.NUMBERS,
    "boolean": Kind.BOOLEANS,
    "text": Kind.STRINGS,
}
_KINDS_OF_VALUES: Final = {int: Kind.NUMBERS, Decimal: Kind.NUMBERS, float: Kind.NUMBERS, bool: Kind.BOOLEANS}


def kind_of(files: Sequence[DataFile], column: FileColumn) -> Kind | None:
    """Return what a column contains apart from NULL. Return None for a mixture, and for strings in JSON."""
    if column.path:
        return None
    kinds: set[Kind | None] = set()
    for file in files:
        if column.name in file.times:
            kinds.add(Kind.TIMES)
        elif file.types and file.types.get(column.name, "NULL") != "NULL":
            kinds.add(_KINDS_OF_TYPES.get(file.types[column.name]))
        elif not file.types:
            for value in _values([file], column):
                kinds.add(_KINDS_OF_VALUES.get(type(value)))
                if None in kinds:
                    return None
    return kinds.pop() if len(kinds) == 1 else None


def _values(files: Sequence[DataFile], column: FileColumn) -> Iterator[Any]:
    """Yield a column's values, without NULL."""
    for file in files:
        for piece in file.pieces if column.name in file.names else ():
            yield from (value for value in piece.values(column.name) if value is not None)


def mismatches(flow: ColumnFlow, files: Mapping[Any, Sequence[DataFile]]) -> Iterator[tuple[FileColumn, Error]]:
    """Yield an error for each such comparison, with its column. ``files`` has the files of each source."""

    @cache
    def kind(column: FileColumn) -> Kind | None:
        return None if column in flow.mixed else kind_of(files[column.source], column)

    yield from _numbers_beside_codes(flow, files)
    for column in flow.searched:
        if (own := kind(column)) in (Kind.NUMBERS, Kind.BOOLEANS):
            hint = f"to match their digits or letters, use {sql_path([column.name])}::text"
            if _is_inferred(files[column.source]):
                hint += "; to match the cells as they are written, " + add_option("types", "text", column.name)
            yield column, _error(column, own, "matched with a pattern", hint)
    for column in flow.beside_numbers:
        if kind(column) is Kind.TIMES and not _has_numerals(files[column.source], column):
            hint = "put a date or time in quotes, as in '2026-01-31'; "
            hint += f"to compare a part of it, use a function such as year({sql_path([column.name])})"
            yield column, _error(column, Kind.TIMES, "compared with a number", hint)
        elif kind(column) is Kind.STRINGS and _has_only_boolean_words(files[column.source], column):
            yield column, _error(column, Kind.STRINGS, "compared with a number", "compare it with true or false")
    for constant in flow.constants:
        for column in constant.columns:
            if kind(column) is Kind.NUMBERS and (error := _beside_string(flow, files[column.source], column, constant)):
                yield column, error


def _numbers_beside_codes(
    flow: ColumnFlow, files: Mapping[Any, Sequence[DataFile]]
) -> Iterator[tuple[FileColumn, Error]]:
    """Find numbers in one file that are matched with codes such as ``007`` in another."""
    for left, right in flow.matched:
        if len(left) != 1 or len(right) != 1:
            continue
        for [numbers], [codes] in ((left, right), (right, left)):
            has_numbers = any(file.types.get(numbers.name) in ("integer", "decimal") for file in files[numbers.source])
            if has_numbers and any(codes.name in file.with_digits for file in files[codes.source]):
                hint = "to read both as text, " + add_option("types", "text", numbers.name)
                yield numbers, _error(numbers, Kind.NUMBERS, "compared with a column of strings", hint)


def _beside_string(flow: ColumnFlow, files: Sequence[DataFile], column: FileColumn, other: Comparand) -> Error | None:
    """Return the error for a column of numbers that is compared with a string, unless the result is right anyway."""
    text = other.text.strip()
    if date_texts.day_of(text):
        hint = "compare it with a number instead"
        if _is_inferred(files):
            hint = "if they are dates such as 20260115, " + add_option("date_format", "YYYYMMDD", column.name)
        return _error(column, Kind.NUMBERS, f"compared with the date {shorten(text)}", hint)
    if _is_plain_number(text):
        return None
    if may_be_number(text) or other.operator == "<":
        hint = "write the number without quotes, a unit or thousands separators, as in 1200.5"
        return _error(column, Kind.NUMBERS, f"compared with the string {shorten(other.text)}", hint)
    # ``price <> 'NA'`` skips the cells that became NULL, as it is meant to.
    is_marker = text != "" and (text in NULL_MARKERS or text in GAP_MARKERS) and other.operator == "="
    if is_marker and _is_inferred(files) and Use.NULL_TEST not in flow.uses[column]:
        has_nulls = sum(1 for _ in _values(files, column)) < sum(file.count for file in files)
        hint = f"such cells are read as NULL, so use {sql_path([column.name])} IS NULL"
        return _error(column, Kind.NUMBERS, f"compared with the string {shorten(text)}", hint) if has_nulls else None
    return None


def _has_numerals(files: Sequence[DataFile], column: FileColumn) -> bool:
    """Return whether a column of times also has numbers, which is possible in JSON."""
    return not _is_inferred(files) and any(type(value) is not str for value in _values(files, column))


def _has_only_boolean_words(files: Sequence[DataFile], column: FileColumn) -> bool:
    return all(str(value).strip().lower() in BOOLEAN_WORDS for value in _values(files, column))


def _is_inferred(files: Sequence[DataFile]) -> bool:
    return any(file.format in _INFERRED for file in files)


def _error(column: FileColumn, kind: Kind, use: str, hint: str) -> Error:
    return errors.error(errors.TYPE_MISMATCH, f"column {short(column.name)} has {kind.value}, but is {use}", hint=hint)
