"""Rewrite conditions in the few forms for which keys and indexes are chosen.

The result is TRUE whenever the condition is. It only chooses the pairs to read: the statement still checks the
condition as it is written, so errors and notices are about the text of the user.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.sql.expressions import binder
from kvql_server.sql.expressions.code_fragments import NEGATED
from kvql_server.sql.expressions.index_predicates import BRANCHES_MAX
from kvql_server.sql.expressions.trees import Node, terms_of
from kvql_server.sql.operators.base import Context


def simplified(context: Context, conditions: Sequence[Node]) -> list[Node]:
    return [one if one.contains else _simplified(context, one) for one in conditions]


def _simplified(context: Context, node: Node) -> Node:
    nodes = context.nodes
    sides, is_negated = node.children, node.step.flags & NEGATED
    flag = (sides[0] if node.op == pb.OP_NOT else node).field
    if flag is not None and flag.declared is not None and flag.type.only is Type.BOOLEAN:
        truth = node.op != pb.OP_NOT
        return nodes.operator(pb.OP_EQ, [node if truth else sides[0], nodes.constant(truth)])
    if node.op == pb.OP_NOT and sides[0].op == pb.OP_NE:
        return nodes.operator(pb.OP_EQ, sides[0].children)
    if node.op == pb.OP_DISTINCT and is_negated:
        column, other = sides if sides[0].slots else sides[::-1]
        given = None if other.slots else binder.preview(context.builder, other)
        if given is not None and given.constant is not None:
            is_null = given.constant.kind is type(None)
            return nodes.operator(pb.OP_IS_NULL, [column]) if is_null else nodes.operator(pb.OP_EQ, sides)
    if node.op == pb.OP_IN and not is_negated and all(one.field for one in sides[1:]):
        # items of different types would convert each other
        types = {one.field and one.field.declared and one.field.declared.type for one in sides[1:]}
        if len(types) == 1:
            return nodes.joined(pb.OP_OR, [nodes.operator(pb.OP_EQ, [one, sides[0]]) for one in sides[1:]])
    return node


def branches(context: Context, condition: Node) -> list[list[Node]]:
    """Return the branches of an OR, each as the terms that AND joins. Return none for other conditions."""
    parts = [part for one in simplified(context, terms_of(condition, pb.OP_OR)) for part in terms_of(one, pb.OP_OR)]
    return [simplified(context, terms_of(part)) for part in parts] if 1 < len(parts) <= BRANCHES_MAX else []
