"""Compute the type of an operator's result from the types of its operands.

These rules generate no code and read no constants. A function has its rule in its record, and the package ``postgres``
adds the types of SQL that PostgreSQL gives.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import product
from typing import Final

from kvql.values import Type
from kvql.values.sql_types import SqlType
from kvql_server.sql.expressions.library.operand_coercion import ANY, NUMBERS, Types
from kvql_server.sql.expressions.library.operand_types import (
    ANY_TYPE,
    AS_JSON_TYPE,
    FIELD_TYPE,
    FRACTIONS,
    JSON_NULL_TYPE,
    MEMBER_TYPE,
    OperandType,
    Origin,
    exactly,
    of_type,
)

# ── arithmetic ────────────────────────────────────────────────────────────────────────────────────────────────────

_TIMES: Final = (Type.TIMESTAMP, Type.TEXT)
_SHIFTS: Final = {*product(_TIMES, [Type.INTERVAL, Type.INTEGER]), (Type.TIMESTAMP, Type.TEXT)}
_SCALINGS: Final = {*product([Type.INTERVAL], NUMBERS)}
_SCALARS: Final = {*product([Type.JSON], [*NUMBERS, Type.BOOLEAN])}
_OPERANDS: Final[dict[tuple[str, Type], set[tuple[Type, Type]]]] = {
    ("add", Type.TIMESTAMP): _SHIFTS | {(b, a) for a, b in _SHIFTS},
    ("add", Type.INTERVAL): {(Type.INTERVAL, Type.INTERVAL)},
    ("subtract", Type.TIMESTAMP): _SHIFTS,
    ("subtract", Type.INTERVAL): {*product(_TIMES, _TIMES), (Type.INTERVAL, Type.INTERVAL)},
    ("subtract", Type.JSON): {*product([Type.JSON], [Type.TEXT, Type.INTEGER, Type.JSON])},
    ("multiply", Type.INTERVAL): _SCALINGS | {(b, a) for a, b in _SCALINGS},
    ("divide", Type.INTERVAL): _SCALINGS,
    ("concat", Type.TEXT): {*product([Type.TEXT], ANY), *product(ANY, [Type.TEXT])},
    ("concat", Type.JSON): {(Type.JSON, Type.JSON), *_SCALARS, *[(b, a) for a, b in _SCALARS]},
    ("concat", Type.BYTES): {(Type.BYTES, Type.BYTES)},
}
"""For each operator and type of its result, the types of the operands that can give it. Numbers are not listed."""


@lru_cache(maxsize=1024)
def stored_types(function: str, left: Types, right: Types) -> Types:
    """Return the stored types of the result of ``operators.add`` or another such function. There are none if it does
    not exist for these operands. The constant NULL can stand for any type."""
    pairs = {*product(left or ANY, right or ANY)}
    out = {kind for (name, kind), taken in _OPERANDS.items() if name == function and pairs & taken}
    if function != "concat":
        out |= {max(pair) for pair in pairs if NUMBERS.issuperset(pair)}
    return frozenset(out)


def of_arithmetic(
    function: str, a: OperandType, b: OperandType, *, removes_member: Callable[[], bool], are_dates: Callable[[], bool]
) -> OperandType:
    """Return the type of a sum, a difference and so on. The two functions tell whether the second operand names a part
    of a JSON value, and whether both can be dates. They read constants, so they are called only if that matters."""
    types = stored_types(function, a.stored, b.stored)
    if Type.JSON in types and (a.is_member or a.origin is Origin.JSONB) and removes_member():
        return OperandType(types, Origin.MEMBER if a.is_member else Origin.JSONB)
    if function == "subtract" and Type.INTERVAL in types and are_dates():
        return OperandType(types, Origin.DAYS)
    if Type.TIMESTAMP not in types or a.origin not in (Origin.LOCAL, Origin.DATE):
        return OperandType(types)
    is_date = a.origin is Origin.DATE and b.stored <= {Type.INTEGER}
    return OperandType(types, Origin.DATE if is_date else Origin.LOCAL)


def with_quoted_number(function: str, a: OperandType, b: OperandType, quoted: int) -> OperandType:
    """Return the type of an arithmetic operator whose operand at the position ``quoted`` is a text such as ``'2'``."""
    other = a if quoted else b
    as_number = stored_types(function, other.stored & NUMBERS, NUMBERS - {Type.FLOAT})
    return OperandType(stored_types(function, a.stored, b.stored) | as_number)


def of_concatenation(a: OperandType, b: OperandType) -> OperandType:
    types = stored_types("concat", a.stored, b.stored)
    both = {a.origin, b.origin}
    if Origin.LISTED in both:
        return OperandType(types | {Type.JSON}, Origin.LISTED)
    if Type.JSON not in types or Origin.BLANK in both:
        return OperandType(types)
    if both & {Origin.MEMBER, Origin.JSON_ITEM, Origin.JSONB}:
        return OperandType(types, Origin.MEMBER)
    return OperandType(types, Origin.SQL_ARRAY if Origin.SQL_ARRAY in both else Origin.PLAIN)


def of_sign(operand: OperandType) -> OperandType:
    return OperandType(operand.stored & (NUMBERS | {Type.INTERVAL})).computed_from([operand])


# ── casts and constants ───────────────────────────────────────────────────────────────────────────────────────────


def of_cast(operand: OperandType, sql: SqlType) -> OperandType:
    if sql.element_oid:
        origin = Origin.LISTED if operand.origin is Origin.LISTED else Origin.SQL_ARRAY
        return OperandType(frozenset({Type.JSON}), origin, sql)
    if not of_type(sql).is_json:
        return of_type(sql)
    return (exactly(Type.JSON) if operand.only is Type.JSON else AS_JSON_TYPE).with_sql(sql)


def of_json_constant(value: OperandType, sql: SqlType, *, is_null: bool) -> OperandType:
    """Return the type of a constant that was cast to JSON. ``value`` is the type of the result as a plain constant.
    ``is_null`` is true for JSON's null."""
    if is_null:
        return OperandType(value.stored, Origin.JSON_NULL, sql)
    return OperandType(value.stored, Origin.PLAIN if value.only is Type.JSON else Origin.AS_JSON, sql)


def of_folded(expression: OperandType, value: OperandType, *, is_present_null: bool) -> OperandType:
    """Return the type of an expression that was computed in advance. ``value`` is the type of the result as a plain
    constant. ``is_present_null`` is true if a part of a JSON value was read, and is null."""
    if is_present_null and expression.origin is Origin.MEMBER:
        return JSON_NULL_TYPE
    return value if expression is ANY_TYPE else expression.with_actual(value.only)


# ── JSON and alternatives ─────────────────────────────────────────────────────────────────────────────────────────


def of_subscript(base: OperandType) -> OperandType:
    return FIELD_TYPE if base.is_sql_array else MEMBER_TYPE


def widening(alternatives: Sequence[OperandType]) -> Type | None:
    """Return the type that the integers among some alternatives must get, because another always has a fraction. A
    division then does not depend on the branch."""
    fractions = [one.stored for one in alternatives if one.stored and one.stored <= FRACTIONS]
    if not fractions or not any(Type.INTEGER in one.stored for one in alternatives):
        return None
    return Type.FLOAT if {Type.FLOAT} in fractions else Type.DECIMAL
