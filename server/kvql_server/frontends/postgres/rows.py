"""Encode the rows of a result. Many rows are encoded column by column, because Python can do that without a loop."""

from __future__ import annotations

import struct
from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import Any, Final

from kvql import errors
from kvql.result import Result
from kvql.values import Json, Type, display, type_of
from kvql.values.sql_types import OF_STORED, SqlType
from kvql_server.frontends.postgres import wire
from kvql_server.frontends.postgres.values import encoder
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.types.base import NULL, sized
from kvql_server.sql.type_inference import Column

Row = tuple[Any, ...]
TEXT: Final = OF_STORED[Type.TEXT]
_FEW: Final = 8
_UNNAMED: Final = "?column?"
_SHOWN_MAX: Final = 64
"""The number of characters of each value that an error shows."""
_HEAD: Final = struct.Struct("!ciH").pack


Columns = tuple[Column, ...]


def columns_of(result: Result) -> Columns:
    """Return the columns of a result that planning has not described. One without a type takes that of its values, if
    they are at hand and agree."""
    rows, out = result.rows if isinstance(result.rows, list) and len(result.rows) <= 1_000 else (), []
    for at, (name, kind, *_) in enumerate(result.columns or ()):
        kinds = ({type_of(row[at]) for row in rows} if kind is None else {kind}) - {Type.NULL}
        out.append(Column(name, OF_STORED[kinds.pop()] if len(kinds) == 1 else TEXT))
    return tuple(out)


class Shape:
    """The columns of a result, with the formats that the client has asked for."""

    def __init__(self, columns: Columns, formats: tuple[int, ...], rules: Rules) -> None:
        self.columns, self._rules = columns, rules
        self._formats = wire.each_format(formats, len(columns)) if columns else ()
        self.description = wire.row_description(columns, self._formats)
        self._encoders = [encoder(one.type, form, rules) for one, form in zip(columns, self._formats, strict=True)]
        self._documents = [at for at, one in enumerate(columns) if one.type.stored is Type.JSON]

    def weight(self, rows: Sequence[Row]) -> int:
        """Return the length of a text that takes as long to parse as the JSON in these rows to encode."""
        sizes = [len(row[at].text) for at in self._documents for row in rows if type(row[at]) is Json]
        return sum(sizes) // 32

    def cells(self, rows: Sequence[Row]) -> list[Sequence[Any]]:
        """Return the encoded values of each column."""
        try:
            return [self._column(at, values) for at, values in enumerate(zip(*rows, strict=True))]
        except errors.Error:
            self._locate_overflow(rows)
            raise

    def _locate_overflow(self, rows: Sequence[Row]) -> None:
        """Raise an error that names the column and the row, if an integer is too large for the type of its column.
        KVQL's own dialect can store such numbers."""
        for at, column in enumerate(self.columns):
            if (column.type.element or column.type).stored is not Type.INTEGER or column.name == _UNNAMED:
                continue
            for row in rows:
                try:
                    self._column(at, [row[at]])
                except errors.Error as e:
                    if e.sqlstate == errors.OVERFLOW:
                        raise _overflow(column, row) from None

    def _column(self, at: int, values: Sequence[Any]) -> Sequence[bytes | None]:
        kinds = set(map(type, values))
        if type(None) in kinds:
            rest = iter(self._column(at, [value for value in values if value is not None]))
            return [None if value is None else next(rest) for value in values]
        found = None if len(kinds) != 1 else _together(values, self.columns[at].type, self._formats[at], self._rules)
        return found or list(map(self._encoders[at], values))

    def messages(self, rows: Sequence[Row], kind: bytes = b"D") -> bytes:
        """Return a message for each row. Binary COPY has the same ones, of another kind."""
        width, pack = len(self.columns), wire.INT32.pack
        if len(rows) < _FEW:
            out = b""
            for row in rows:
                pairs = zip(self._encoders, row, strict=True)
                try:
                    body = b"".join([NULL if value is None else sized(encode(value)) for encode, value in pairs])
                except errors.Error:
                    self._locate_overflow([row])
                    raise
                out += _HEAD(kind, len(body) + 6, width) + body
            return out
        step, lengths = 2 * width + 1, list[list[int]]()
        parts: list[Any] = [None] * (step * len(rows))
        for at, cells in enumerate(self.cells(rows)):
            try:
                lengths.append(list(map(len, cells)))
                parts[2 * at + 1 :: step], parts[2 * at + 2 :: step] = _each(pack, lengths[-1]), cells
            except TypeError:  # there is a NULL
                parts[2 * at + 1 :: step] = [NULL if cell is None else pack(len(cell)) for cell in cells]
                parts[2 * at + 2 :: step] = filled = [cell or b"" for cell in cells]
                lengths.append(list(map(len, filled)))
        sizes = list(map(sum, zip(*lengths, strict=True)))
        parts[::step] = _each(lambda size: _HEAD(kind, size + 4 * width + 6, width), sizes)
        return b"".join(parts)


def _overflow(column: Column, row: Row) -> errors.Error:
    message = f"{(column.type.element or column.type).title} out of range"
    if column.table:  # a calculation can overflow in PostgreSQL too, so its error keeps PostgreSQL's wording
        message += f' in column "{column.name}"'
    wider = "bigint" if column.type.element is None else "bigint[]"
    hint = f'use the type {wider} for column "{column.name}", with a cast or with ALTER TABLE'
    values = ", ".join(["null" if value is None else display(value)[:_SHOWN_MAX] for value in row])
    detail = f"Failing row contains ({values})"
    return errors.error(errors.OVERFLOW, message, hint=hint).about(column=column.name, detail=detail)


def _each(function: Callable[[int], bytes], sizes: list[int]) -> Sequence[bytes]:
    """Apply a function to several sizes, of which few differ."""
    found: Any = itemgetter(*sizes)({size: function(size) for size in set(sizes)})
    return tuple(found)


def _together(values: Sequence[Any], sql: SqlType, is_binary: int, rules: Rules) -> list[bytes] | None:
    """Encode values of one Python type as ``encoder`` does, or return None if there is no faster way."""
    if type_of(values[0]) is not sql.stored:
        return None
    record = types.of(sql, rules)
    return record.pack_all(values) if is_binary else record.send_texts(values)
