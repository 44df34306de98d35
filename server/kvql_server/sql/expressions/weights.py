"""Decide for an operator whether it takes longer to compute if its operands are longer."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.sql.costing import LONG
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.trees import NO_OPERANDS

_LIGHT: Final = NO_OPERANDS | {
    pb.OP_AND, pb.OP_OR, pb.OP_NOT, pb.OP_IS_NULL, pb.OP_IS_MISSING, pb.OP_BETWEEN, pb.OP_STARTS_WITH, pb.OP_CASE,
    pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_MULTIPLY, pb.OP_DIVIDE, pb.OP_MODULO, pb.OP_NEGATE, pb.OP_PLUS,
}  # fmt: skip
COMPARISONS: Final = frozenset({pb.OP_EQ, pb.OP_NE, pb.OP_LT, pb.OP_LE, pb.OP_GT, pb.OP_GE, pb.OP_DISTINCT})


def is_heavy(op: int, item: Item, children: Sequence[Item]) -> bool:
    """Return whether an operator takes longer to compute if the values of its operands are longer."""
    if op == pb.OP_SUBTRACT and children[1].kind is str and not item.is_constant:
        return True  # this removes a field from a JSON value
    if op in _LIGHT or item.is_constant:
        return False
    if op in COMPARISONS:
        return not any(child.is_key or (child.is_constant and child.kind is not Json) for child in children)
    return op != pb.OP_IN or not children[0].is_key


def long(item: Item) -> int:
    """Return the length of a constant text or JSON value, or 0 if it is short."""
    value: Any = None if item.known is None else item.known.peek()
    size = len(value) if type(value) in (str, bytes) else len(value.text) if type(value) is Json else 0
    return size if size > LONG else 0
