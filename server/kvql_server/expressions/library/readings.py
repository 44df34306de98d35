"""Read a value as the type of the operand beside it (``docs/language.md``, "Constants").

All rules for this are here, so that rows, indexes and columns agree. ``read`` converts a constant before any pair is
read. If the type of the other operand depends on the pair, the constant keeps both meanings, and ``aligned`` chooses
one for each row.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from datetime import datetime
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvql import errors
from kvql.errors import Error
from kvql.values import Json, Type, parse_timestamp, type_of
from kvql_server.expressions.library import casts

if TYPE_CHECKING:
    from kvql_server.expressions.library.operators import Skipped

Types: TypeAlias = frozenset[Type]
"""The types that an operand can have, without NULL."""

NUMBERS: Final[Types] = frozenset({Type.INTEGER, Type.DECIMAL, Type.FLOAT})
ANY: Final[Types] = frozenset(Type) - {Type.NULL}
OF_VALUE: Final[Types] = ANY - {Type.INTERVAL}
OF_FIELD: Final[Types] = frozenset({Type.BOOLEAN, Type.INTEGER, Type.DECIMAL, Type.TEXT, Type.JSON})
TIME: Final[Types] = frozenset({Type.TIMESTAMP})
_CASTS: Final = {kind: casts.caster(kind.name, ()) for kind in ANY}
_TIME_LENGTH_MAX: Final = 64


class AsJson(frozenset[Type]):
    """The types of an operand that was converted to JSON explicitly. Its value can be a number or a text."""


class Quoted(str):
    """A text constant that is also a JSON object, an array or a time. ``other`` is this second meaning. It is never the
    result of an expression: the operator that gets it chooses a meaning."""

    other: Json | datetime

    def beside(self, kinds: Sequence[type]) -> Any:
        """Return the meaning that fits operands of these Python types."""
        return self.other if type(self.other) in kinds else str(self)


def read(value: Any, types: Types) -> Any:
    """Return what a constant means beside an operand of one of these types. Raise 22P02 if the operand is never a text,
    and the constant is a text that cannot be converted."""
    kind = type(value)
    if kind is str and types:
        return quoted(value, types) if Type.TEXT in types else _cast(value, types)
    # convert numbers as a write does, so that 0.1 finds the pair into which it was written
    if kind is Decimal and types & NUMBERS == {Type.FLOAT} and math.isfinite(near := float(value)):
        return near
    if kind is float and Type.FLOAT not in types and Type.DECIMAL in types and math.isfinite(value):
        return Decimal(repr(value))
    return value


def read_all(constants: Sequence[Any], types: Types) -> list[Any]:
    """Return what the constants of one operator mean beside a field. If one is a time, all texts are times."""
    has_time = datetime in map(type, constants)
    return [read(value, TIME if has_time and type(value) is str else types) for value in constants]


def may_change(kind: type | None, types: Types) -> bool:
    """Return whether ``read`` can change a constant of this Python type."""
    if kind is str:
        return bool(types) and (Type.TEXT not in types or Type.JSON in types or Type.TIMESTAMP in types)
    return types & NUMBERS == {Type.FLOAT} if kind is Decimal else kind is float and Type.FLOAT not in types


def _cast(text: str, types: Types) -> Any:
    """Convert a text to the first of these types that accepts it."""
    failures: list[Error] = []
    for target in sorted(types):
        try:
            return _CASTS[target](text)
        except Error as e:
            failures.append(e)
    raise failures[0]


def quoted(text: str, types: Types) -> str:
    """Return a text with its second meaning, if it has one of these types."""
    other: Json | datetime | None = None
    if Type.JSON in types and text.lstrip()[:1] in ("{", "["):
        try:
            other = Json.parse(text)
        except Error:
            return text
    elif Type.TIMESTAMP in types:
        other = time_in(text)
    if other is None:
        return text
    both = Quoted(text)
    both.other = other
    return both


def second_type(text: Quoted) -> Type:
    return type_of(text.other)


def time_in(text: str) -> datetime | None:
    """Return the time that a text in ISO 8601 means, or None for any other text."""
    if len(text) > _TIME_LENGTH_MAX or not text.lstrip()[:4].isdigit():
        return None
    try:
        return parse_timestamp(text)
    except Error:
        return None


def meanings(constants: Sequence[Any]) -> list[Any]:
    """Return the values that equal one of these constants."""
    return [one for value in constants for one in ((str(value), value.other) if type(value) is Quoted else (value,))]


def as_key(value: Any, *, is_ordered: bool) -> Any:
    """Return what a constant means beside ``key``. ``is_ordered`` is true for ``<``, ``>`` and BETWEEN. Raise 42883 if
    no key can be compared with it."""
    kind = type_of(value)
    if kind in (Type.TEXT, Type.TIMESTAMP, Type.NULL):
        return value
    is_whole = kind is Type.INTEGER or (kind is Type.DECIMAL and value.as_tuple().exponent == 0)
    if is_whole and not is_ordered:
        return str(value)
    hint = "a key is a text: write it in single quotes"
    if kind in NUMBERS:
        cast = "integer" if kind is Type.INTEGER else "decimal"
        hint = f"to compare keys as numbers, write key::{cast}; to compare them as texts, use single quotes"
    elif kind is Type.JSON:
        hint = "for a list of keys, write key = ANY (?)"
    raise errors.error(errors.UNKNOWN_FUNCTION, f"key is TEXT and cannot be compared with {kind.name}", hint=hint)


def as_time(value: Any, skipped: Skipped, row: object) -> Any:
    """Read a text as a time. If it is not ISO 8601, count its row as skipped and return NULL."""
    if type(value) is not str:
        return value
    time = time_in(value)
    if time is None:
        skipped.note(value, row)
    return time


def aligned(skipped: Skipped, row: object, *values: Any) -> list[Any]:
    """Return the operands of a comparison in one row, each with the meaning that it has beside the others."""
    kinds = list(map(type, values))
    timed = [as_time(value, skipped, row) for value in values] if datetime in kinds else values
    return [value.beside(kinds) if type(value) is Quoted else value for value in timed]
