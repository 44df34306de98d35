"""Let the whole row of a source behave as PostgreSQL's records do.

As a value, such a row is a JSON object, for which names count and order does not. Operators that look at its columns
get these instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions.code_fragments import DISTINCT
from kvql_server.sql.expressions.trees import Node, Nodes
from kvql_server.sql.expressions.weights import COMPARISONS

_COMPARING: Final = COMPARISONS | {pb.OP_DISTINCT, pb.OP_IN, pb.OP_BETWEEN, pb.OP_SORT}


def as_record(nodes: Nodes, node: Node) -> Node:
    """Return a whole row as ``ROW(…)`` of its columns. Return any other expression as it is."""
    row = nodes.rows.get(node.identity)
    if row is None:
        return node
    record = nodes.operator(pb.OP_CALL, row.columns, "row")
    return record if row.exists is None else nodes.operator(pb.OP_CASE, [row.exists, record], arity=1)


def take_apart(nodes: Nodes, node: Node, written: Sequence[Node]) -> None:
    """Change an operator whose operands are bound, if it needs the columns of whole rows among them. ``written`` are
    the operands before they were bound."""
    rows = [nodes.rows.get(child.identity) for child in node.children]
    if not any(rows):
        _compare_fields(nodes, node)
        return
    if node.op == pb.OP_CALL and node.name == "row":
        fields: list[Node] = []
        for child, row, given in zip(node.children, rows, written, strict=True):
            fields += row.columns if row is not None and given.op == pb.OP_STAR_OF else [child]
        node.children = fields
        node.step = pb.Step(op=pb.OP_CALL, arity=len(fields))
    elif node.op == pb.OP_IS_NULL and rows[0] is not None:
        node.children = [nodes.operator(pb.OP_IS_NULL, [one], flags=node.step.flags) for one in rows[0].columns]
        node.step = pb.Step(op=pb.OP_AND, arity=len(node.children))
    elif (node.op in _COMPARING and all(rows)) or _finds_equal_rows(node):
        node.children = [as_record(nodes, child) for child in node.children]


def _compare_fields(nodes: Nodes, node: Node) -> None:
    """Let ``ROW(a.*) = ROW(b.*)`` compare the fields one by one, so that it can be NULL. The parser does this only for
    rows whose fields it sees."""
    if node.op not in (pb.OP_EQ, pb.OP_NE) or not all(
        one.op == pb.OP_CALL and one.name == "row" for one in node.children
    ):
        return
    left, right = [one.children for one in node.children]
    if len(left) == len(right) > 1:
        node.children = [nodes.operator(node.op, pair) for pair in zip(left, right, strict=True)]
        node.step = pb.Step(op=pb.OP_AND if node.op == pb.OP_EQ else pb.OP_OR, arity=len(left))


def _finds_equal_rows(node: Node) -> bool:
    """Return whether a node only tells its operands apart. An object has the same member for NULL and JSON's null."""
    counts_distinct = node.op == pb.OP_CALL and node.name.lower() == "count" and bool(node.step.flags & DISTINCT)
    return counts_distinct or node.op == pb.OP_WINDOW
