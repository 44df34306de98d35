"""Put whole rows in the place of their names in SET, ON CONFLICT and RETURNING, as in ``to_jsonb(orders)``.

No planner binds these clauses. The row of the changed table is built from its columns, because its stored value lacks
those that were added later. The rows of other sources are among the operands that a plan gives (``Builder.given``).
"""

from __future__ import annotations

from collections.abc import Container, Hashable, Sequence
from typing import Final

from kvql.names import part
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions import whole_rows
from kvql_server.sql.expressions.items import NEGATED, OF_ROW
from kvql_server.sql.expressions.scope import Scope
from kvql_server.sql.expressions.trees import Node, Nodes, WholeRow

_ROW: Final = ".*"
"""The first part of the names under which a plan gives a row and its parts."""


def operands_of(name: Node, value: Node, row: WholeRow | None) -> dict[Hashable, Node]:
    """Return what a plan must give for ``t`` or ``t.*``, if ``t`` is another source. ``row`` is None if the value has
    no columns."""
    prefix = _prefix(name)
    operands: dict[Hashable, Node] = {prefix: value}
    if row is not None:
        operands |= {(*prefix, str(at)): column for at, column in enumerate(row.columns)}
        if row.exists is not None:
            operands[(*prefix, "exists")] = row.exists
    return operands


def _prefix(name: Node) -> tuple[str, ...]:
    return _ROW, str(name.op), *name.parts


def with_rows(written: Sequence[Node], scope: Scope, given: Container[Hashable]) -> Node:
    """Return the root of an expression, in which rows have replaced their names. ``written`` is from ``nodes_of``."""
    nodes = Nodes()
    rows: dict[Node, Node] = {}
    for node in written:
        if node.op in (pb.OP_COLUMN, pb.OP_STAR_OF):
            if _prefix(node) in given:
                rows[node] = _given_row(nodes, node, given)
            elif _is_changed_row(node, scope, given):
                rows[node] = _changed_row(nodes, node, scope)
        elif rows and node.children:
            operands = node.children
            node.children = [rows.get(one, one) for one in operands]
            if scope.dialect.has_records:
                whole_rows.take_apart(nodes, node, operands)
    return rows.get(written[-1], written[-1])


def _is_changed_row(name: Node, scope: Scope, given: Container[Hashable]) -> bool:
    if name.op == pb.OP_STAR_OF:
        return scope.has_row(".".join(name.parts))
    return scope.is_whole_row(name.parts) and not name.may_be_user and tuple(name.parts) not in given


def _column(nodes: Nodes, parts: Sequence[str], at: int) -> Node:
    return nodes.made(Node(pb.Step(op=pb.OP_COLUMN), at=at, parts=parts), tuple(parts))


def _given_row(nodes: Nodes, name: Node, given: Container[Hashable]) -> Node:
    prefix = _prefix(name)
    columns: list[Node] = []
    while (parts := (*prefix, str(len(columns)))) in given:
        columns.append(_column(nodes, parts, name.at))
    exists = (*prefix, "exists")
    row = _column(nodes, prefix, name.at)
    if columns:
        nodes.rows[row.identity] = WholeRow(columns, _column(nodes, exists, name.at) if exists in given else None)
    return row


def _changed_row(nodes: Nodes, name: Node, scope: Scope) -> Node:
    columns = [_column(nodes, [*name.parts, part(one.name)], name.at) for one in scope.fields]
    members: list[Node] = []
    for field, column in zip(scope.fields, columns, strict=True):
        members += (nodes.constant(field.name), column)
    row = nodes.operator(pb.OP_JSON_OBJECT, members, flags=OF_ROW, arity=len(columns))
    exists = None
    if scope.find(columns[0].parts).nullable:  # such as OLD after INSERT
        key = _column(nodes, [*name.parts, "key", "key"], name.at)
        exists = nodes.operator(pb.OP_IS_NULL, [key], flags=NEGATED)
        row = nodes.operator(pb.OP_CASE, [exists, row], arity=1)
    nodes.rows[row.identity] = WholeRow(columns, exists)
    return row
