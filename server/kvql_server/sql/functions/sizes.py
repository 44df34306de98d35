"""Define ``pg_column_size``: the bytes that PostgreSQL needs for a value, without compression.

The layouts are those of PostgreSQL's manual, "Data Types" and "TOAST". KVQL stores values in another form.
"""

from __future__ import annotations

from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql.language.functions import Volatility
from kvql.values import Json, Type, display, type_of
from kvql.values.sql_types import OF_STORED, SqlType
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import arrays, types
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.signatures import VALUE, Signature
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import INT4, computed, is_quoted, padded, sql_of

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_HEADER: Final = 4
_SHORT_MAX: Final = 126
"""A column with up to this many bytes has a header of one byte."""


def _aligned(size: int, to: int) -> int:
    return size + -size % to


def _of_numeric(number: Decimal) -> int:
    """Count the groups of four digits, without the groups of zeros at both ends."""
    if not number.is_finite():
        return 2
    whole, _, fraction = format(number.copy_abs(), "f").partition(".")
    digits = whole.zfill(_aligned(len(whole), 4)) + fraction.ljust(_aligned(len(fraction), 4), "0")
    used = [at for at in range(0, len(digits), 4) if digits[at : at + 4] != "0000"]
    groups = (used[-1] - used[0]) // 4 + 1 if used else 0
    is_short = len(fraction) < 64 and len(whole) <= 256
    return (2 if is_short else 4) + 2 * groups


def _end_of_json(value: Any, at: int) -> int:
    """Return where a JSON value ends that follows ``at`` bytes. Numbers and containers are aligned."""
    if value is None or type(value) is bool:
        return at
    if type(value) is str:
        return at + len(value.encode())
    if not isinstance(value, list | dict):
        return _aligned(at, 4) + _HEADER + _of_numeric(Decimal(str(value)))
    parts = value
    if isinstance(value, dict):
        names = sorted(value, key=lambda name: (len(name.encode()), name.encode()))
        parts = [*names, *map(value.get, names)]
    at = _aligned(at, 4) + 4 + 4 * len(parts)
    for part in parts:
        at = _end_of_json(part, at)
    return at


def _of_array(element: SqlType, array: Json) -> int:
    items = list(arrays.leaves(array))
    if not items:
        return 12
    dimensions = len(array.text) - len(array.text.lstrip("[")) if element.stored is not Type.JSON else 1
    bitmap = (len(items) + 7) // 8 if None in items else 0
    size = _aligned(16 + 8 * dimensions + bitmap, 8)
    read = types.of(element).from_item
    for item in items:
        if item is not None:
            size += element.size if element.size > 0 else _aligned(_HEADER + _content(element, read(item)), 4)
    return size - _HEADER


def _content(sql: SqlType, value: Any) -> int:
    """Return the size of a value whose type has no fixed one, without the header."""
    if sql.element is not None:
        return _of_array(sql.element, value)
    if sql.name in ("jsonb", "record"):
        content = value.load() if type(value) is Json else value
        return _end_of_json(content if isinstance(content, list | dict) else [content], 0)
    if sql.name == "numeric":
        return _of_numeric(Decimal(value))
    if sql.name in ("inet", "cidr"):
        return 18 if ":" in value else 6
    return len(value if type(value) is bytes else display(value).encode())


def column_size(sql: SqlType | None, is_stored: bool, value: Any) -> int:
    sql = sql or OF_STORED[type_of(value)]
    if sql.size > 0:
        return sql.size
    size = _content(sql, value)
    return size + (1 if is_stored and size <= _SHORT_MAX else _HEADER)


def _translated(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    [item] = operands
    if is_quoted(item):  # a constant without a type ends with a zero
        return computed(builder, lambda text: len(text.encode()) + 1, INT4, item)
    sql = sql_of(item)
    is_stored = item.location is not None or bool(item.raw)
    size = partial(column_size, None if sql.stored is Type.NULL else sql, is_stored)
    return computed(builder, size, INT4, padded(builder, item))


define(
    "pg_column_size",
    [Signature([VALUE], "integer", partial(column_size, None, False))],
    Help(
        "any type",
        "pg_column_size(x)",
        "Estimates how many bytes PostgreSQL would need for x, uncompressed. A whole row is measured as `jsonb`. For "
        "the size in KVQL, use `key.size`.",
        ["pg_column_size(TRUE)"],
    ),
    volatility=Volatility.STABLE,
    postgres=_translated,
)
