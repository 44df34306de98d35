"""Let the fields of documents keep their JSON meaning on the PostgreSQL port.

That port gives each field the type that it has seen in the documents, because clients need typed columns. But the
result of an operator must not depend on the port, so some operators undo this.
"""

from __future__ import annotations

from dataclasses import replace
from decimal import Decimal
from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql_server.sql.expressions.library.type_mismatch_detection import time_of
from kvql_server.sql.expressions.trees import Node, Nodes, walk
from kvql_server.sql.expressions.weights import COMPARISONS
from kvql_server.sql.planning import spelling_checks

_ARITHMETIC: Final = frozenset({pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_MULTIPLY, pb.OP_MODULO, pb.OP_NEGATE, pb.OP_PLUS})
_KEEP_NUMBERS: Final = frozenset({"abs", "coalesce", "greatest", "least", "max", "min", "nullif", "sum"})


def with_json_meaning(nodes: Nodes, node: Node) -> Node:
    """Change the operands of a comparison or a division that reads fields, and return the node."""
    if node.op in COMPARISONS or node.op in (pb.OP_IN, pb.OP_BETWEEN, pb.OP_ANY):
        if any(map(_is_number_or_time, node.children)):
            node.children = [*map(_without_string_type, node.children)]
    elif node.op == pb.OP_DIVIDE and len(node.children) == 2:
        node.children = [nodes.cast_to(one, "numeric") if _is_integer_field(one) else one for one in node.children]
    return node


def _is_number_or_time(node: Node) -> bool:
    if node.op == pb.OP_CONSTANT and node.value_type is Json:  # the array after ANY
        items = node.peek().load()
        return type(items) is list and any(type(item) in (int, Decimal, float) for item in items)
    return spelling_checks.is_written_number(node) or (node.op == pb.OP_CONSTANT and time_of(node.peek()) is not None)


def _without_string_type(node: Node) -> Node:
    reference = node.reference
    if reference is None or reference.found.seen is None or reference.found.seen.only is not Type.TEXT:
        return node
    return replace(node, reference=reference._replace(found=reference.found._replace(seen=None)))


def _is_integer_field(root: Node) -> bool:
    """Return whether an expression is computed from a field that has integers, and nothing but numbers."""
    return _seen_types(root) == {Type.INTEGER}


def _seen_types(root: Node) -> set[Type]:
    """Return the types of the fields whose values an expression passes on, also from a subquery in FROM."""
    types: set[Type] = set()
    for node in walk([root], _keeps_numbers):
        reference = node.reference
        if reference is not None and reference.found.seen is not None:
            types |= reference.found.seen.stored
        elif reference is not None and reference.slot.expression is not None:
            types |= _seen_types(reference.slot.expression)
    return types


def _keeps_numbers(node: Node) -> bool:
    return node.op in _ARITHMETIC or (node.op == pb.OP_CALL and node.name in _KEEP_NUMBERS)
