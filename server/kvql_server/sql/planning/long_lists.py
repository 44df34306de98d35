"""Read a long list of integers after IN as one array, because planning takes time for each constant."""

from __future__ import annotations

from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values.sql_types import SQL_TYPES, spelling
from kvql_server.sql.expressions.items import EVERY, NEGATED
from kvql_server.sql.expressions.plain_columns import family_of
from kvql_server.sql.expressions.trees import Node, Nodes

_ITEMS_MIN: Final = 1001
"""The items of a shorter array become constants again (``quantifiers``)."""
_BITS: Final = {"int2": 15, "int4": 31, "int8": 63}


def to_array(nodes: Nodes, node: Node) -> None:
    """Change ``id IN (1, 2, …)`` to ``id = ANY ('{1,2,…}'::bigint[])``, under PostgreSQL's rules."""
    column, *items = node.children
    field = column.field
    if len(items) < _ITEMS_MIN or not (field and field.declared) or family_of(field.type) != "int8":
        return
    numbers = list(map(_integer, items))
    if None in numbers:
        return
    text = nodes.constant("{" + ",".join(map(str, numbers)) + "}")
    is_negated = node.step.flags & NEGATED
    comparison, flags = (pb.OP_NE, EVERY) if is_negated else (pb.OP_EQ, 0)
    node.step = pb.Step(op=pb.OP_ANY, argument=comparison, flags=flags, arity=1)
    node.children = [column, nodes.operator(pb.OP_CAST, [text], "bigint[]")]


def _integer(item: Node) -> int | None:
    """Return the value of an integer constant, also inside casts that cannot fail."""
    bits = _BITS["int8"]
    while item.op == pb.OP_CAST and len(item.children) == 1:
        sql = SQL_TYPES.get(spelling(item.name))
        bits = min(bits, _BITS.get(sql.name, -1) if sql else -1)
        [item] = item.children
    # a kept plan pays only once for each constant, and an array would tie it to their values
    if item.op != pb.OP_CONSTANT or item.value_type is not int or item.known is not None:
        return None
    value: int = item.value
    return value if value.bit_length() <= bits else None
