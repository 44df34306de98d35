"""Decide whether a condition on a table has the same result under two sets of rules.

Equal spelling is not equal meaning: ``r >= 4.7`` depends on the dialect if ``r`` is a ``real``, and ``due < at`` on the
zone if only one side is a ``timestamptz``. So this module accepts only comparisons within one family of types.
"""

from __future__ import annotations

import re
from datetime import datetime
from decimal import Decimal
from typing import Any, Final

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.sql_types import SqlType, named
from kvql_server.sql.expressions import binder
from kvql_server.sql.expressions.indexable_columns import family_of
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.operand_types import of_type
from kvql_server.sql.expressions.scope import Found, Scope
from kvql_server.sql.expressions.trees import CASTS, Node, walk
from kvql_server.sql.expressions.weights import COMPARISONS

_LOGIC: Final = (pb.OP_AND, pb.OP_OR, pb.OP_NOT)
_TESTS: Final = COMPARISONS | {pb.OP_IN, pb.OP_BETWEEN, pb.OP_STARTS_WITH, pb.OP_IS_NULL, pb.OP_IS_MISSING}
_OPERANDS: Final = (pb.OP_COLUMN, pb.OP_CONSTANT, pb.OP_JSON_ARRAY, pb.OP_FIELD, *CASTS)
_OF_SESSION: Final = (Type.TIMESTAMP, Type.INTERVAL, Type.BYTES)
"""The types whose casts depend on the settings of a session."""
_CONSTANTS: Final[dict[str, tuple[type, ...]]] = {
    "int8": (int,),
    "numeric": (int, Decimal),
    "float8": (int, Decimal, float),
    "bool": (bool,),
    "text": (str,),
    "uuid": (str,),
    "enum": (str,),
    "timestamptz": (datetime,),
}
"""For each family: the Python types of the constants that all rules read alike."""
_ISO_TIME: Final = r"\d{4}-\d\d-\d\d(?P<clock>[ T]\d\d:\d\d(:\d\d(\.\d{1,6})?)?(?P<offset>Z|[-+]\d\d(:\d\d)?)?)?"


def has_one_meaning(condition: Node, scope: Scope, first: Rules, second: Rules) -> bool:
    """Return whether both rules surely give a condition the same result in every row."""
    if first == second:
        return True
    tests = [one for one in walk([condition], lambda one: one.op in _LOGIC) if one.op not in _LOGIC]
    try:
        return all(_is_portable(test, scope, first, second) for test in tests)
    except Error:  # a name or type is not one of the table
        return False


def _is_portable(test: Node, scope: Scope, first: Rules, second: Rules) -> bool:
    operator = test.step.argument if test.op == pb.OP_ANY else test.op
    operands = list(walk(test.children if operator in _TESTS else [test], bool))
    if any(one.op not in _OPERANDS for one in operands):
        return False
    names = [scope.find(one.parts) for one in operands if one.op == pb.OP_COLUMN]
    if any(found.clock or found.column not in ("key", "value") for found in names):
        return False
    columns = list(map(_column_type, names))
    casts = [named(one.name) for one in operands if one.is_cast]
    if first.dialect is second.dialect and all(
        (sql.element or sql).stored not in _OF_SESSION for sql in columns + casts
    ):
        return True
    if not all(_has_one_range(one, first, second) for one in operands if one.is_cast):
        return False
    if operator == pb.OP_IS_NULL and test.children[0].op == pb.OP_COLUMN:
        return not of_type(columns[0]).is_json  # the dialects differ on JSON's null
    families = {*map(_family, columns), *[_family(sql.element or sql) for sql in casts]}
    if not columns or len(families) > 1 or (family := families.pop()) is None:
        return False
    constants = [one.value for one in operands if one.op == pb.OP_CONSTANT]
    if test.op == pb.OP_ANY:
        constants = [item for value in constants for item in arrays.items_of(value) or [value]]
    return all(_is_read_alike(value, family, has_one_zone=first.zone == second.zone) for value in constants)


def _has_one_range(node: Node, first: Rules, second: Rules) -> bool:
    """Return whether both rules let a cast accept the values of its operand. KVQL's own ``int`` has 64 bits."""
    casts = list(filter(None, [binder.cast_of(node, first), binder.cast_of(node, second)]))
    if len({cast.enforced_type for cast in casts}) == 1:
        return True
    operand = node.children[0]
    return operand.op == pb.OP_CONSTANT and all(cast.keeps_number(operand.value) for cast in casts)


def _column_type(found: Found) -> SqlType:
    if found.declared is not None:
        return named(found.declared.type)
    return named("text" if found.column == "key" else "jsonb")


def _family(sql: SqlType) -> str | None:
    return "enum" if sql.category == "E" else family_of(of_type(sql))


def _is_read_alike(value: Any, family: str, *, has_one_zone: bool) -> bool:
    if value is None or type(value) in _CONSTANTS.get(family, ()):
        return True
    time = re.fullmatch(_ISO_TIME, value) if type(value) is str else None
    if time is None:
        return False
    if family == "timestamptz":
        return has_one_zone or bool(time["offset"])
    # PostgreSQL drops the parts of a text that the type lacks, and KVQL does not
    return (family == "timestamp" and not time["offset"]) or (family == "date" and not time["clock"])
