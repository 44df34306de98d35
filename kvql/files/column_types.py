"""Find the types of a file's columns, for DESCRIBE, for division and for the option ``typed``.

A cell keeps the type of its spelling, so a decimal column can contain the integer 7 next to the decimal 7.50.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Final

from kvql import ast
from kvql.files import formats
from kvql.files.hints import add_option
from kvql.files.pages import Fragments
from kvql.files.reading import DataFile
from kvql.language.names import in_quotes, short
from kvql.node import changed
from kvql.protocol.inputs import Input
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type, date_texts, type_of
from kvql.values.date_texts import DATE, TIMESTAMP
from kvql.values.texts import NULL_MARKERS, shorten

_FRACTIONAL: Final = ("decimal", "float")
_DECIMAL_CELL: Final = re.compile(rb"\0-?[0-9]+[.eE]")
_MARKERS_MAX: Final = 5
_MARKER_LENGTH_MAX: Final = 80
_SQL_NAMES: Final = {
    Type.BOOLEAN: "boolean",
    Type.INTEGER: "integer",
    Type.DECIMAL: "numeric",
    Type.FLOAT: "float8",
    Type.TEXT: "text",
    Type.TIMESTAMP: "timestamptz",
    Type.JSON: "jsonb",
}


def declare_numbers(message: pb.Input, files: Sequence[DataFile], names: Collection[str]) -> None:
    """Tell the server which of these columns divide as decimals, even in the rows with whole numbers."""
    decimals = {name for file in files for name in _decimal_columns(file, names)}
    for at, name in enumerate(message.columns):
        if name in decimals:
            message.decimal_columns.append(at)


def _decimal_columns(file: DataFile, names: Collection[str]) -> set[str]:
    if file.types:
        return {name for name in names if file.types.get(name) in _FRACTIONAL and not _holds_integers(file, name)}
    # JSON has no column types, so look at the values.
    found: set[str] = set()
    for piece in file.pieces:
        undecided = [name for name in names if name not in found]
        for name, column in zip(undecided, piece.columns(undecided), strict=True):
            assert isinstance(column, Fragments)
            if _has_decimal(column.texts):
                found.add(name)
    return found


def _has_decimal(cells: Sequence[bytes]) -> bool:
    return _DECIMAL_CELL.search(b"\0" + b"\0".join(cells)) is not None


def _holds_integers(file: DataFile, name: str) -> bool:
    """Return whether a float or decimal column of a Parquet file only serves to store integers.

    pandas writes integers as floats if any are missing, and data warehouses write them as ``decimal(38, 0)``."""
    if file.format != "parquet" or file.options.typed:
        return False
    return not any(_has_decimal(file.page(piece.part).fragments(name)) for piece in file.pieces)


def value_types(rows: Input) -> dict[str, set[Type]]:
    """Read all rows, and return the types in each column, without NULL. Integers among decimals count as decimals."""
    message = rows.message
    types: dict[str, set[Type]] = {name: set() for name in message.columns}
    for piece in rows.pieces:
        for name, found in types.items():
            found.update(map(type_of, {type(value): value for value in piece.values(name)}.values()))
    for at, found in enumerate(types.values()):
        found.discard(Type.NULL)
        if Type.INTEGER in found and (Type.DECIMAL in found or at in message.decimal_columns):
            found.remove(Type.INTEGER)
            found.add(Type.DECIMAL)
    return types


def with_booleans(node: ast.File, booleans: Collection[str]) -> ast.Derived:
    """Return a subquery that converts the words in some columns of an opened file, such as Yes and No, to booleans."""
    items = []
    for name in node.rows.message.columns:
        column = ast.Column((in_quotes(name),))
        items.append(ast.Item(_as_boolean(column) if name in booleans else column, ast.Name(name)))
    return _subquery(node, items)


def _as_boolean(column: ast.Expression) -> ast.Expression:
    return ast.TryCast(column, ast.TypeName("boolean"))  # markers such as NA become NULL


def _subquery(node: ast.File, items: Sequence[ast.Item]) -> ast.Derived:
    inner = changed(node, alias=None, columns=())
    return ast.Derived(ast.Select(tuple(items), source=inner), node.alias, node.columns, span=node.span)


def typed_source(
    node: ast.File, files: Sequence[DataFile], booleans: Collection[str]
) -> tuple[ast.Derived, dict[str, Notice]]:
    """Return a subquery that casts each column of an opened file to its type, and any notices by column.

    CREATE TABLE … AS then declares these types. A column with values of several types isn't cast, and so
    becomes ``any``. The words in the columns ``booleans`` are converted as in ``with_booleans``.
    """
    rows: Input = node.rows
    times = {rows.message.columns[one.column]: one for one in rows.message.times}
    items = []
    notices: dict[str, Notice] = {}
    for name, types in value_types(rows).items():
        column: ast.Expression = ast.Column((in_quotes(name),))
        sql = _SQL_NAMES.get(files[0].options.type_of(name) or Type.NULL)
        if sql is None and len(types) == 1:
            sql = _SQL_NAMES[min(types)]
        if sql == "integer" and not _fits_32_bits(rows, name):
            sql = "bigint"
        cast = _as_boolean(column) if name in booleans else None
        if name in times and times[name].kind in (DATE, TIMESTAMP) and types == {Type.TEXT}:
            cast, invalid = _as_times(rows, times[name], column)
            if invalid:
                notices[name] = _invalid_dates_notice(name, invalid, files[0])
        if cast is None and sql is not None:
            cast = ast.Cast(column, ast.TypeName(sql))
        items.append(ast.Item(cast or column, ast.Name(name)))
    return _subquery(node, items), notices


def _fits_32_bits(rows: Input, name: str) -> bool:
    return all(-(2**31) <= value < 2**31 for piece in rows.pieces for value in piece.values(name) if value)


def _as_times(rows: Input, form: pb.TimeColumn, column: ast.Expression) -> tuple[ast.Cast | None, set[str]]:
    """Return the cast of a column of dates or timestamps, or else None and some cells that it would lose."""
    invalid: set[str] = set()
    markers: set[str] = set()
    has_clocks = has_zones = False
    for piece in rows.pieces:
        for cell in set(piece.values(rows.message.columns[form.column])) - {None}:
            if not cell.strip() or cell.strip() in NULL_MARKERS:
                markers.add(cell)  # as in IMPORT, a date column reads these as NULL
            elif date_texts.as_iso(cell, form.order) and "year" in (parts := date_texts.parts_of(cell.strip()) or {}):
                has_clocks |= "hour" in parts
                has_zones |= "zone" in parts
            else:
                invalid.add(cell)
        if len(invalid) > _MARKERS_MAX:
            break
    if invalid:
        return None, invalid
    if markers:
        is_time = ast.In(ast.Cast(column, ast.TypeName("text")), tuple(map(ast.Literal, sorted(markers))), negated=True)
        column = ast.Case(None, ((is_time, column),))
    return ast.Cast(
        column, ast.TypeName("timestamptz" if has_zones else "timestamp" if has_clocks else "date")
    ), invalid


def _invalid_dates_notice(name: str, invalid: set[str], file: DataFile) -> Notice:
    message = f"column {short(name)} has type text, because {shorten(min(invalid))} is not a date"
    if hidden := [character for character in min(invalid) if not character.isprintable()]:
        return Notice(message, f"the value contains the invisible character U+{ord(hidden[0]):04X}; correct the file")
    could_be_markers = len(invalid) <= _MARKERS_MAX and max(map(len, invalid)) <= _MARKER_LENGTH_MAX
    if not could_be_markers or file.format not in (formats.CSV, formats.TSV, formats.XLSX):
        return Notice(message, "to compare the column chronologically, correct such values in the file")
    markers = invalid.union(file.options.for_column(name, file.names).null or ())
    return Notice(message, "if such values mean NULL, " + add_option("null", sorted(markers), name))
