"""Coerce a value to the type of the other operand (``docs/reference``, "Constants").

All rules for this are here, so that rows, indexes and columns agree. ``read`` converts a constant before any pair is
read. If the type of the other operand depends on the pair, the constant keeps both meanings, and ``aligned`` chooses
one for each row.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from datetime import datetime
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvql import errors
from kvql.errors import Error
from kvql.values import Json, Type, parse_timestamp, type_of
from kvql.values.json_text import JSON_NULL
from kvql_server.sql.expressions.library import arrays, casts
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, FIELD_TYPE, VALUE_TYPE, OperandType
from kvql_server.sql.expressions.library.spelt_values import spelt_number

if TYPE_CHECKING:
    from kvql_server.sql.expressions.library.operators import Skipped

Types: TypeAlias = frozenset[Type]
"""The types that an operand can have, without NULL."""

NUMBERS: Final[Types] = frozenset({Type.INTEGER, Type.DECIMAL, Type.FLOAT})
ANY: Final[Types] = ANY_TYPE.stored
OF_VALUE: Final[Types] = VALUE_TYPE.stored
OF_FIELD: Final[Types] = FIELD_TYPE.stored
_CASTS: Final = {kind: casts.caster(kind.name, ()) for kind in ANY}
DAYS_FROM_NOW: Final = {"now": None, "today": 0, "tomorrow": 1, "yesterday": -1}
"""The words that are times under PostgreSQL's rules."""
_TIME_LENGTH_MAX: Final = 64
_JSON_STARTS: Final = frozenset('{["-0123456789tfn')


class Quoted(str):
    """A text constant that is also JSON, an array or a time. ``other`` is this second meaning. It is never the result
    of an expression: the operator that gets it chooses a meaning."""

    other: Any
    is_loose = False
    """Whether ``other`` is meant beside every value but a text. Otherwise it is meant only beside its own type."""
    arrays: tuple[Json, Json] | None = None
    """The meanings of a text such as ``'{1,a}'`` beside an array: with items of their own types, and with texts."""

    @classmethod
    def of(cls, text: str, other: Any, *, is_loose: bool = False) -> Quoted:
        made = cls(text)
        made.other, made.is_loose = other, is_loose
        return made

    def beside(self, values: Sequence[Any]) -> Any:
        """Return the meaning that fits the other operands."""
        if self.arrays is not None and (array := next(filter(arrays.is_array, values), None)) is not None:
            return self.arrays[arrays.has_only_texts(array)]
        if self.is_loose:
            first = next((one for one in values if one is not None and type(one) is not Quoted), "")
            return str(self) if type(first) is str else self.other
        is_meant = type(self.other) in map(type, values) and (self.arrays is None or self.other is not self.arrays[0])
        return self.other if is_meant else str(self)


def read(value: Any, beside: OperandType) -> Any:
    """Return what a constant means beside an operand of this type. Raise 22P02 if the operand is never a text, and
    the constant is a text that cannot be converted."""
    kind = type(value)
    types = beside.stored
    if kind is str and types:
        if (sql := beside.declared) is not None and casts.is_spelt(sql.element or sql):
            return casts.caster(sql.name)(value)
        if beside.is_member and (json := as_member(value)) is not value:
            return json
        if Type.TEXT in types:
            return quoted(value, types)
        is_array = Type.JSON in types and (beside.is_sql_array or arrays.json_in(value) is None)
        return (is_array and _as_array(value, None)) or _cast(value, types)
    # convert numbers as a write does, so that 0.1 finds the pair into which it was written
    if kind is Decimal and types & NUMBERS == {Type.FLOAT} and math.isfinite(near := float(value)):
        return near
    if kind is float and Type.FLOAT not in types and Type.DECIMAL in types and math.isfinite(value):
        return Decimal(repr(value))
    return value


def may_change(kind: type | None, beside: OperandType) -> bool:
    """Return whether ``read`` can change a constant of this Python type."""
    types = beside.stored
    if kind is str:
        if (sql := beside.declared) is not None and casts.is_spelt(sql.element or sql):
            return True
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
    if Type.JSON in types and text.lstrip()[:1] in ("{", "["):
        json = arrays.json_in(text)
        # '{}' is an empty array, too, but not beside a whole value: that is jsonb in PostgreSQL
        array = _as_array(text, json) if json is None or (json.text == "{}" and types != OF_VALUE) else None
        return array or (text if json is None else Quoted.of(text, json))
    time = time_in(text) if Type.TIMESTAMP in types else None
    return text if time is None else Quoted.of(text, time)


def _as_array(text: str, json: Json | None) -> Quoted | None:
    """Return a text such as ``'{a,b}'`` with its meanings as an array, or None. ``json`` is the object in it."""
    texts = arrays.texts_in(text)
    own = texts and arrays.array_in(text)
    if texts is None or own is None or (":" in text and arrays.json_in(text) is not None):
        return None
    made = Quoted.of(text, json or own)
    made.arrays = own, texts
    return made


def with_number(text: str) -> str:
    """Give a string constant such as ``'10'`` its second meaning, which it has beside a stored number."""
    number = spelt_number(text)
    return text if number is text else Quoted.of(text, number, is_loose=True)


def has_quotes(text: str) -> bool:
    """Return whether a text is a text of JSON, such as ``'"a"'``."""
    return text.lstrip()[:1] == '"' and as_member(text) is not text


def as_member(text: str) -> str:
    """Return what a text means beside a part of a JSON value. If it is not JSON, return it unchanged."""
    if text.lstrip()[:1] not in _JSON_STARTS:
        return text
    try:
        value = casts.json_value(text)
    except Error:
        return text
    return value if type(value) is str else Quoted.of(text, JSON_NULL if value is None else value, is_loose=True)


def is_null(value: Any) -> bool:
    return type(value) is Quoted and value.other is JSON_NULL


def listed(value: Any, types: Types) -> list[Any] | None:
    """Return the items of a constant array, each as it is meant beside an operand of these types. Return None if the
    value is not an array."""
    items = arrays.items_of(value)
    texts = arrays.texts_in(value) if items and type(value) is str and Type.TEXT in types else None
    if items is None or texts is None:
        return items
    both = zip(items, arrays.items_of(texts) or (), strict=True)
    return [
        item if type(item) is type(text) else text if len(types) == 1 else Quoted.of(text, item, is_loose=True)
        for item, text in both
    ]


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
    return [
        one
        for value in constants
        for one in ((str(value), value.other, *(value.arrays or ())) if type(value) is Quoted else (value,))
    ]


def as_key(value: Any, *, is_ordered: bool, pad: Callable[[Sequence[str]], Sequence[str]] | None = None) -> Any:
    """Return what a constant means beside ``key``. ``is_ordered`` is true for ``<``, ``>`` and BETWEEN. Raise 42883 if
    no key can be compared with it."""
    kind = type_of(value)
    if kind in (Type.TEXT, Type.TIMESTAMP, Type.NULL):
        return value
    is_whole = kind is Type.INTEGER or (kind is Type.DECIMAL and value.as_tuple().exponent == 0)
    if is_whole and not is_ordered:
        return str(value) if pad is None else pad([str(value)])[0]
    hint = "keys are strings, so put the value in single quotes"
    if kind in NUMBERS:
        cast = "integer" if kind is Type.INTEGER else "decimal"
        hint = f"to compare keys as numbers, use key::{cast}; to compare them as strings, use single quotes"
    elif kind is Type.JSON:
        hint = "for a list of keys, use key = ANY (?)"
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
    timed = [as_time(value, skipped, row) for value in values] if datetime in map(type, values) else values
    return [value.beside(values) if type(value) is Quoted else value for value in timed]
