"""Find the comparisons with a file's columns that could never match, such as ``day > 2020`` or ``price = '$9.00'``.

The server refuses these for a table. But it treats a file's rows as documents, whose fields can have any type, so it
would just return no rows.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from decimal import Decimal
from enum import Enum
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.files import formats
from kvql.files.column_flow import ColumnFlow, Comparand, Use, may_be_number
from kvql.files.column_scopes import FileColumn
from kvql.files.hints import add_option
from kvql.files.reading import DataFile
from kvql.language.names import short, sql_path
from kvql.values import date_texts
from kvql.values.texts import GAP_MARKERS, NULL_MARKERS, shorten

BOOLEAN_WORDS: Final = frozenset({"true", "false", "t", "f", "yes", "no", "y", "n"})
_MARKERS: Final = (NULL_MARKERS | GAP_MARKERS) - {""}
_INFERRED: Final = (formats.CSV, formats.TSV, formats.XLSX)
_is_plain_number: Final = re.compile(r"\s*[-+]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]+)?\s*").fullmatch


class Kind(Enum):
    NUMBERS = "numbers"
    BOOLEANS = "booleans"
    TIMES = "dates or times"
    STRINGS = "strings"


_TYPE_NAMES: Final = {Kind.NUMBERS: ("integer", "decimal", "float"), Kind.BOOLEANS: ("boolean",)}
_VALUE_TYPES: Final = {Kind.NUMBERS: (int, Decimal, float), Kind.BOOLEANS: (bool,)}


def has_only(files: Sequence[DataFile], column: FileColumn, kind: Kind) -> bool:
    """Return whether a column has numbers or booleans, and nothing else but NULL.

    JSON has no column types, so a positive answer for it reads the whole column.
    """
    if column.path:
        return False
    names = {file.types.get(column.name, "NULL") for file in files} - {"NULL"}
    if not names.issubset(_TYPE_NAMES[kind]):
        return False
    is_found = bool(names)
    for value in _values([file for file in files if not file.types], column):
        if type(value) not in _VALUE_TYPES[kind]:
            return False
        is_found = True
    return is_found


def _values(files: Sequence[DataFile], column: FileColumn) -> Iterator[Any]:
    """Yield a column's values, without NULL."""
    for file in files:
        for piece in file.pieces if column.name in file.names else ():
            yield from (value for value in piece.values(column.name) if value is not None)


def mismatches(flow: ColumnFlow, files: Mapping[Any, Sequence[DataFile]]) -> Iterator[tuple[FileColumn, Error]]:
    """Yield an error for each such comparison, with its column. ``files`` has the files of each source."""
    yield from numbers_beside_codes(flow, files)
    for column in flow.searched - flow.mixed:
        if error := _beside_pattern(files[column.source], column):
            yield column, error
    for column in flow.beside_numbers - flow.mixed:
        if error := _beside_number(files[column.source], column, flow.uses[column]):
            yield column, error
    for column in flow.beside_times - flow.mixed:
        if has_only(files[column.source], column, Kind.NUMBERS):
            yield column, _error(column, Kind.NUMBERS, "compared with a time", _as_times(files[column.source], column))
    for constant in flow.constants:
        for column in constant.columns - flow.mixed:
            if error := _beside_string(files[column.source], column, flow.uses[column], constant):
                yield column, error


def numbers_beside_codes(
    flow: ColumnFlow, files: Mapping[Any, Sequence[DataFile]]
) -> Iterator[tuple[FileColumn, Error]]:
    """Find numbers in one file that are matched with codes such as ``007`` in another."""
    for left, right in flow.matched:
        if len(left) != 1 or len(right) != 1 or flow.rewritten & (left | right):
            continue
        for [numbers], [codes] in ((left, right), (right, left)):
            has_numbers = any(file.types.get(numbers.name) in ("integer", "decimal") for file in files[numbers.source])
            if has_numbers and any(codes.name in file.with_digits for file in files[codes.source]):
                hint = "to read both as text, " + add_option("types", "text", numbers.name)
                yield numbers, _error(numbers, Kind.NUMBERS, "compared with a column of strings", hint)


def _beside_pattern(files: Sequence[DataFile], column: FileColumn) -> Error | None:
    kind = next((kind for kind in (Kind.NUMBERS, Kind.BOOLEANS) if has_only(files, column, kind)), None)
    if kind is None:
        return None
    hint = f"to match them as strings, use {sql_path([column.name])}::text"
    if _is_inferred(files):
        hint += "; to match the cells as they are written, " + add_option("types", "text", column.name)
    return _error(column, kind, "matched with a pattern", hint)


def _beside_number(files: Sequence[DataFile], column: FileColumn, uses: Sequence[Use]) -> Error | None:
    """Return the error for a column of times, or of words such as Yes and No, that is compared with a number."""
    if column.path:
        return None
    if all(column.name in file.times for file in files):
        # A JSON field can have numbers among its times.
        if not _is_inferred(files) and any(type(value) is not str for value in _values(files, column)):
            return None
        hint = f"put the date in quotes, as in '2026-01-31'; to compare the year, use year({sql_path([column.name])})"
        if files[0].times[column.name].kind.startswith("H"):
            hint = "put the time in quotes, as in '09:30'"
        return _error(column, Kind.TIMES, "compared with a number", hint)
    is_text = all(file.types.get(column.name) == "text" for file in files) and Use.TEXT not in uses
    if is_text and all(str(value).strip().lower() in BOOLEAN_WORDS for value in _values(files, column)):
        return _error(column, Kind.STRINGS, "compared with a number", "compare it with true or false")
    return None


def _beside_string(
    files: Sequence[DataFile], column: FileColumn, uses: Sequence[Use], other: Comparand
) -> Error | None:
    """Return the error for a column of numbers that is compared with a string, unless the result is right anyway."""
    text = other.text.strip()
    use = f"compared with the string {shorten(other.text)}"
    # ``price <> 'NA'`` skips the cells that became NULL, as it is meant to.
    seeks_marker = text in _MARKERS and other.operator == "=" and Use.NULL_TEST not in uses
    if _is_plain_number(text):
        return None
    if date_texts.day_of(text):
        use = f"compared with the date {shorten(text)}"
        hint = _as_times(files, column)
    elif may_be_number(text) or other.operator == "<":
        hint = "write the number without quotes, a unit or thousands separators, as in 1200.5"
    elif seeks_marker and _is_inferred(files) and _has_nulls(files, column):
        hint = f"such cells are read as NULL, so use {sql_path([column.name])} IS NULL"
    else:
        return None
    return _error(column, Kind.NUMBERS, use, hint) if has_only(files, column, Kind.NUMBERS) else None


def _as_times(files: Sequence[DataFile], column: FileColumn) -> str:
    """Return the hint for a column of numbers that is compared with a date or a timestamp."""
    name = sql_path([column.name])
    remedy = f"use to_date({name}::text, 'YYYYMMDD')"
    if _is_inferred(files):
        remedy = add_option("date_format", "YYYYMMDD", column.name)
    return f"for Unix times, use to_timestamp({name}); for dates such as 20260115, " + remedy


def _has_nulls(files: Sequence[DataFile], column: FileColumn) -> bool:
    """Return whether a column of numbers has NULL."""
    if not has_only(files, column, Kind.NUMBERS):
        return False
    return sum(1 for _ in _values(files, column)) < sum(file.count for file in files)


def _is_inferred(files: Sequence[DataFile]) -> bool:
    return any(file.format in _INFERRED for file in files)


def _error(column: FileColumn, kind: Kind, use: str, hint: str) -> Error:
    return errors.error(errors.TYPE_MISMATCH, f"column {short(column.name)} has {kind.value}, but is {use}", hint=hint)
