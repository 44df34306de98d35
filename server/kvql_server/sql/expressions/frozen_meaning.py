"""Recognize the stored expressions that mean the same under the frozen rules of 0.10 as under today's.

Most definitions are as simple as ``DEFAULT 0`` or ``CHECK (price > 0)``. New queries can use an index on such a
*neutral* expression, and scripts can declare it without ``PRAGMA rules = kvql_0_10``. The test accepts only what it
knows: it gives each operand a *family* of types, and fails at the first operator that isn't listed for those families.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from decimal import Decimal
from functools import lru_cache, partial
from typing import Final

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions.decoding import decoded, tree_of
from kvql_server.sql.expressions.scope import Scope
from kvql_server.sql.expressions.trees import Node, reduced
from kvql_server.sql.expressions.weights import COMPARISONS

_NUMBER, _TEXT, _BOOLEAN, _TIME = ("number", "text", "boolean", "time")
_NULL, _JSON = ("null", "json")
_WORD: Final = "word"
"""A string constant that spells neither a number nor a time."""
_QUOTED: Final = "quoted"
"""Any other string constant."""
_FIELD: Final = "field"
"""A field of a document."""
_OTHER: Final = "other"
"""A column of any other type."""

_OF_COLUMNS: Final = {
    **dict.fromkeys(("int2", "int4", "int8", "numeric", "float4", "float8"), _NUMBER),
    **dict.fromkeys(("text", "varchar", "uuid"), _TEXT),
    **dict.fromkeys(("date", "timestamp", "timestamptz"), _TIME),
    "bool": _BOOLEAN,
}
_OF_CONSTANTS: Final[dict[type, str]] = {
    **dict.fromkeys((int, Decimal, float), _NUMBER),
    bool: _BOOLEAN,
    datetime: _TIME,
    Json: _JSON,
    type(None): _NULL,
}
_OF_TEXTS: Final = {
    **dict.fromkeys(("lower", "upper", "trim", "btrim", "ltrim", "rtrim", "replace", "md5"), _TEXT),
    **dict.fromkeys(("gen_random_uuid", "uuid_generate_v4"), _TEXT),
    **dict.fromkeys(("length", "char_length", "nextval", "random"), _NUMBER),
    "now": _TIME,
}
"""The result of each function whose arguments, if it has any, are strings."""
_TESTS: Final = COMPARISONS | {pb.OP_IN, pb.OP_BETWEEN, pb.OP_LIKE, pb.OP_STARTS_WITH}
_ARITHMETIC: Final = (pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_MULTIPLY, pb.OP_DIVIDE, pb.OP_MODULO, pb.OP_NEGATE)
_RESPELT: Final = ("bpchar", "bytea", "interval")
"""The types whose columns can store the same string constant differently."""


@lru_cache(maxsize=1024)
def is_neutral(stored: str, fields: tuple[Field, ...], target: Field | None = None) -> bool:
    """Return whether both sets of rules surely give an expression the same result. ``target`` is the column that gets
    the result of a default or a generated expression."""
    try:
        family: str | None = reduced(tree_of(decoded(stored)), partial(_family, Scope("", fields)))
    except Error:  # a name is not one of the table
        return False
    if target is None or family is None:
        return family is not None
    sql = named(target.type)
    if (sql.element or sql).name in _RESPELT or (sql.category == "D" and target.arguments):
        return family == _NULL
    if family in (_WORD, _QUOTED, _NULL, _JSON):
        return True
    wanted = _OF_COLUMNS.get(sql.name)
    return family == wanted or {family, wanted} == {_NUMBER, _BOOLEAN}


def _family(scope: Scope, node: Node, operands: Sequence[str | None]) -> str | None:
    """Return the family of an operator's result, or None if the result may depend on the rules."""
    op = node.op
    if op == pb.OP_CONSTANT:
        return _of_constant(node.value)
    if op == pb.OP_COLUMN:
        return _of_column(scope, node)
    if None in operands:
        return None
    families = set(operands) - {_NULL}
    texts = families <= {_TEXT, _WORD, _QUOTED}
    if op in (pb.OP_IS_NULL, pb.OP_IS_MISSING):
        return None if _JSON in families else _BOOLEAN
    if op in (pb.OP_AND, pb.OP_OR, pb.OP_NOT):
        return _BOOLEAN if families <= {_BOOLEAN, _FIELD} else None
    if op in _TESTS:
        is_alike = _are_compared_alike(families) and not _compares_date_with_clock(scope, node)
        return _BOOLEAN if is_alike else None
    if op in _ARITHMETIC or node.name == "abs":
        return _NUMBER if families == {_NUMBER} else None
    if op == pb.OP_CONCAT or node.name == "coalesce":
        return _TEXT if texts else _NUMBER if families == {_NUMBER} and op == pb.OP_CALL else None
    return _OF_TEXTS.get(node.name) if op == pb.OP_CALL and texts else None


def _are_compared_alike(families: set[str | None]) -> bool:
    if _FIELD in families:
        return families <= {_FIELD, _WORD, _BOOLEAN}
    typed = families - {_WORD, _QUOTED}
    return len(typed) == 1 and typed.isdisjoint((_JSON, _OTHER))


def _compares_date_with_clock(scope: Scope, node: Node) -> bool:
    """Return whether a ``date`` column meets a string with a time of day, which today's rules cut off."""
    columns = [scope.find(one.parts).declared for one in node.children if one.op == pb.OP_COLUMN]
    has_date = any(field is not None and named(field.type).name == "date" for field in columns)
    return has_date and any(one.op == pb.OP_CONSTANT and ":" in str(one.value) for one in node.children)


def _of_constant(value: object) -> str | None:
    if isinstance(value, str):
        return _QUOTED if value.lstrip("-")[:1].isdigit() else _WORD
    return _OF_CONSTANTS.get(type(value))


def _of_column(scope: Scope, node: Node) -> str | None:
    found = scope.find(node.parts)
    if found.clock:
        return _TIME if found.clock in ("current_timestamp", "current_date") else None
    if found.declared is None:
        return _TEXT if found.column == "key" else _FIELD
    sql = named(found.declared.type)
    if sql.category == "E":
        return _TEXT
    return _JSON if sql.name in ("json", "jsonb") else _OF_COLUMNS.get(sql.name, _OTHER)
