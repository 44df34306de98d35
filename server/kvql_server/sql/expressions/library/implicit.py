"""Decide which cast the values of one type need where they meet another type.

Comparisons, hash joins, IN with a subquery, index look-ups, USING, VALUES, CASE and the set operations all ask here. So
two values are equal in all of these, or in none. A cast is needed only if it changes how values are stored or compared.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from functools import partial
from typing import Any, Final

from kvql.errors import Error
from kvql.values import Type
from kvql.values.sql_types import SQL_TYPES, SqlType
from kvql_server.sql.expressions.library import array_items, casts, types
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.operand_types import OperandType, common, of_type
from kvql_server.sql.expressions.library.types.base import Conversion

REAL: Final = SQL_TYPES["float4"]
_FLOAT8: Final = SQL_TYPES["float8"]
_MOMENT: Final = SQL_TYPES["timestamptz"]
_PADDED: Final = SQL_TYPES["bpchar"]
_EXACT_AS_FLOAT: Final = ("int2", "int4", "float8")


def common_type(each: Iterable[OperandType]) -> SqlType | None:
    """Return the type that PostgreSQL gives a column or the alternatives of CASE, or None if they have none."""
    given = [one for one in each if one.stored]
    found = common(given)
    if found is not None or not given:
        return found
    elements = [of_type(one.sql.element) for one in given if one.sql is not None and one.sql.element]
    if len(elements) == len(given):
        element = common_type(elements)
        return element and element.array
    texts = [one.sql for one in given if one.sql is not None and one.sql.category == "S"]
    if len(texts) < len(given):
        return None
    # the first type stays, unless only it can be cast implicitly (PostgreSQL's manual, 10.5)
    names = [sql for sql in texts if sql.name == "name" and texts[0].name != "text"]
    return (names or texts)[0].sized(())


def needs_cast(own: SqlType, wanted: SqlType, rules: Rules) -> bool:
    """Return whether values change if they get the ``common_type`` of their place. Both types may be arrays."""
    if casts.needs_zone(own, wanted, rules):
        return True
    if bool(own.element) != bool(wanted.element):
        return False
    own = own.element or own
    wanted = wanted.element or wanted
    if own.name == wanted.name:
        return carries_padding(wanted, rules) and not carries_padding(own, rules)
    if own.category != wanted.category:
        return False
    return wanted.stored is Type.FLOAT or wanted.name == _PADDED.name or carries_padding(own, rules)


def carries_padding(sql: SqlType | None, rules: Rules) -> bool:
    """Return whether the values of a type end with their padding, because it is ``char`` without a length."""
    return sql is not None and sql.name == _PADDED.name and not sql.arguments and rules.dialect.has_exact_types


def to_compare(operand: OperandType, beside: OperandType, rules: Rules) -> SqlType | None:
    """Return the type to which an operand is cast before it is compared with another, or None."""
    if not rules.for_operands((operand, beside)).dialect.resolves_overloads:
        return _FLOAT8 if operand.only is Type.DECIMAL and beside.only is Type.FLOAT else None
    own = operand.sql
    other = beside.sql
    if own is None or other is None or own.name == other.name:
        return None
    if casts.needs_zone(own, other, rules):
        return _MOMENT.array if own.element else _MOMENT
    if own.category == other.category == "N" and Type.FLOAT in (own.stored, other.stored):
        return None if own.name in _EXACT_AS_FLOAT else _FLOAT8
    # beside ``text``, a ``char`` loses its padding instead, and it is stored without
    return _PADDED if (own.name, other.name) == ("varchar", _PADDED.name) else None


def equal_form(operand: OperandType, rules: Rules) -> Conversion | None:
    """Return the function that gives equal values one text, or None if they have it.

    A ``char`` can carry its padding. Inside an array or a row, an interval is a text, and PostgreSQL's rules spell one
    day and 24 hours differently."""
    sql = operand.compared_as
    if sql is None or sql.stored not in (Type.JSON, Type.TEXT) or rules.dialect.folds_intervals:
        return None
    return types.of(sql, rules).equal_item


def item_form(operand: OperandType, beside: OperandType) -> Conversion | None:
    """Return the function that gives the item of a declared array the type of another operand, if JSON lacks it."""
    element = operand.item_of
    if element is None or beside.only not in (Type.FLOAT, Type.TIMESTAMP, Type.INTERVAL, Type.BYTES):
        return None
    stored = Type.FLOAT if element.stored is Type.DECIMAL else element.stored
    return partial(array_items.of_item, element) if stored is beside.only else None


def differ(a: OperandType, b: OperandType, rules: Rules) -> bool:
    """Return whether one of two operands is converted before they are compared."""
    return bool(to_compare(a, b, rules) or to_compare(b, a, rules) or equal_form(a, rules) or equal_form(b, rules))


def beside_real(number: Any, rules: Rules) -> float | None:
    """Return a float with which each stored ``real`` compares as its exact value does with a number.

    A ``real`` is stored with its fewest digits. So 0.1 stands for a value that is greater than the number 0.1. If the
    number is converted instead of the column, indexes and kernels can still do the comparison."""
    if number is None:
        return None
    given: float = casts.caster(_FLOAT8.key)(number)
    try:
        nearest: float = casts.caster(REAL.key, (), rules)(given)
    except Error:  # it lies beyond all reals, or between 0 and the smallest
        return given
    exact = casts.between(REAL, _FLOAT8, rules)(nearest)
    if exact == given or math.isnan(given):
        return nearest
    return math.nextafter(nearest, -math.inf if given < exact else math.inf)
