"""Recognize declared columns that a query reads and compares as an index has them."""

from __future__ import annotations

from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values.sql_types import SQL_TYPES, spelling
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.expressions.trees import Node

_WIDTHS: Final = {"int2": 2, "int4": 4, "int8": 8}
_FAMILIES: Final = {
    **dict.fromkeys(_WIDTHS, "int8"),
    **dict.fromkeys(["text", "varchar"], "text"),
    **{name: name for name in ("uuid", "timestamptz", "timestamp", "date", "numeric", "float8", "bool")},
}
"""The types whose terms have the order of their values. Those of one family are compared without a conversion."""


def family_of(type: OperandType) -> str | None:
    sql = type.sql
    if sql is None or type.times is not None or type.stored != {sql.stored}:
        return None
    return _FAMILIES.get(sql.name)


def compare_as_stored(first: OperandType, second: OperandType) -> bool:
    """Return whether the values of two types are compared as their terms are."""
    family = family_of(first)
    return family is not None and family == family_of(second)


def is_cast_to_text(node: Node) -> bool:
    """Return whether a node is a cast that leaves every text as it is."""
    sql = SQL_TYPES.get(spelling(node.name)) if node.op == pb.OP_CAST and len(node.children) == 1 else None
    return sql is not None and _FAMILIES.get(sql.name) == "text"


def uncast(root: Node) -> Node:
    """Return the column inside casts that change none of its values, such as ``slug::text``, or else ``root``."""
    node, names = root, list[str]()
    while node.op == pb.OP_CAST and len(node.children) == 1:
        sql = SQL_TYPES.get(spelling(node.name))
        names.append("" if sql is None else sql.name)
        [node] = node.children
    found = node.field if names else None
    own = found and found.declared and found.type.sql
    if not own or (family := _FAMILIES.get(own.name)) not in ("int8", "text", "uuid"):
        return root
    width = _WIDTHS.get(own.name, 0)
    keeps_values = all(_FAMILIES.get(name) == family and _WIDTHS.get(name, 0) >= width for name in names)
    return node if keeps_values else root
