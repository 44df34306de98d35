"""Turn the flat steps that a client sends into nodes.

A step is an operand or an operator, and operands come before their operator: ``1 + 2`` is sent as 1, 2, +. A step
refers to names and constants by their indexes. All functions here raise 22023 if an expression is malformed. Their
``base`` is the number of steps before the expression in its statement, or None if errors have no positions.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Container, Iterator, Sequence
from functools import lru_cache
from typing import Final

from kvql.protocol.codec import decode_values
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions.code_fragments import (
    FILTER,
    HAS_ELSE,
    HAS_ESCAPE,
    HAS_OPERAND,
    OR_FIELD,
    VIEW_RULES,
    malformed,
)
from kvql_server.sql.expressions.trees import CASTS, NAMED, NO_OPERANDS, Node, blamed

_ONE: Final = frozenset({
    pb.OP_NOT, pb.OP_IS_NULL, pb.OP_IS_MISSING, pb.OP_NEGATE, pb.OP_PLUS, pb.OP_FIELD, pb.OP_SORT, pb.OP_EACH,
    pb.OP_EACH_FIELD, pb.OP_EACH_ITEMS, pb.OP_ITEM, pb.OP_EACH_VALUE, pb.OP_EACH_VALUES,
})  # fmt: skip
WITH_NAMES: Final = NAMED | {pb.OP_STAR_OF, pb.OP_JSON_ARRAY}
"""The operators whose ``argument`` can be the index of a name."""


def operands(step: pb.Step) -> int:
    """Return how many operands an operator takes. For a constant or a column, the number is 0."""
    op, arity, flags = step.op, step.arity, step.flags
    if op in NO_OPERANDS:
        return 0
    if op in _ONE:
        return 1
    if op == pb.OP_CALL:
        return arity + bool(flags & FILTER) + step.clauses
    if op in CASTS:
        return arity or 1
    if op in (pb.OP_AND, pb.OP_OR, pb.OP_JSON_ARRAY, pb.OP_WINDOW, pb.OP_FRAME_END):
        return arity
    if op in (pb.OP_IN, pb.OP_ANY):
        return arity + 1
    if op == pb.OP_CASE:
        return 2 * arity + bool(flags & HAS_OPERAND) + bool(flags & HAS_ELSE)
    if op == pb.OP_JSON_OBJECT:
        return 2 * arity
    if op == pb.OP_BETWEEN or (op == pb.OP_FOR and arity == 3):
        return 3
    return 2 + bool(op == pb.OP_LIKE and flags & HAS_ESCAPE)


def nodes_of(expression: pb.Expression, base: int | None = None, *, with_values: bool = True) -> list[Node]:
    """Return a node for each step of an expression. Each comes after its children, so the last one is the root."""
    constants = decode_values(expression.constants, intervals=True) if with_values else ()
    names = expression.names
    nodes: list[Node] = []
    stack: list[Node] = []
    for at, step in enumerate(expression.steps, 1):
        op, first = step.op, len(stack) - operands(step)
        node = Node(step, stack[first:], 0 if base is None else base + at)
        if first < 0:
            raise blamed(malformed("an operand is missing"), node)
        if op == pb.OP_CONSTANT and with_values:
            if step.argument >= len(constants):
                raise blamed(malformed("a constant is missing"), node)
            node.value = constants[step.argument]
        elif op in WITH_NAMES:
            _read_names(node, names)
            if op == pb.OP_CALL and step.flags & VIEW_RULES:
                _mark_inside(node)
        stack[first:] = [node]
        nodes.append(node)
    if len(stack) != 1:
        raise malformed("it is empty, or has operands that no operator uses")
    return nodes


def _mark_inside(border: Node) -> None:
    """Give the nodes inside a border its rules. Those inside a further border have theirs already."""
    waiting = list(border.children)
    while waiting:
        node = waiting.pop()
        if not node.view_rules:
            node.view_rules = border.step.flags & VIEW_RULES
            waiting += node.children


def tree_of(expression: pb.Expression, base: int | None = None) -> Node:
    """Return the root of an expression."""
    return nodes_of(expression, base)[-1]


def alternatives(expression: pb.Expression, op: int = pb.OP_OR) -> Iterator[pb.Expression]:
    """Yield the conditions that OR, or another operator, joins at the top of an expression."""
    waiting = [tree_of(expression, 0)]
    while waiting:
        node = first = waiting.pop()
        if node.op == op:
            waiting += node.children
            continue
        while first.children:
            first = first.children[0]
        steps = expression.steps[first.at - 1 : node.at]
        yield pb.Expression(steps=steps, constants=expression.constants, names=expression.names)


def nodes_with(expression: pb.Expression, ops: Container[int], base: int | None = None) -> Iterator[Node]:
    """Yield only the nodes of some operators, with their names, but without children and values. This is much faster
    than ``nodes_of``, so it can be used before the length of a statement is checked."""
    for at, step in enumerate(expression.steps, 1):
        if step.op in ops:
            node = Node(step, (), 0 if base is None else base + at)
            if step.op in WITH_NAMES:
                _read_names(node, expression.names)
            yield node


def lone(expression: pb.Expression, ops: Container[int], base: int | None = None) -> Node | None:
    """Return the node of an expression that is nothing but one operand of these kinds, or None."""
    steps = expression.steps
    return tree_of(expression, base) if len(steps) == 1 and steps[0].op in ops else None


def is_default(expression: pb.Expression) -> bool:
    """Return whether an expression is only the word DEFAULT, which clients send as the name of a column."""
    column = lone(expression, (pb.OP_COLUMN,))
    return column is not None and [part.lower() for part in column.parts] == ["default"]


def calls_without_window(expression: pb.Expression) -> Iterator[str]:
    """Yield the name of each function that is called without OVER."""
    for node in nodes_with(expression, (pb.OP_CALL,), 0):
        if not (node.step.clauses and expression.steps[node.at - 2].op == pb.OP_WINDOW):
            yield node.name


def _read_names(node: Node, names: Sequence[str]) -> None:
    step, op = node.step, node.op
    if op == pb.OP_JSON_ARRAY and not (step.flags & OR_FIELD and step.arity == 1):
        return
    count = (step.arity or 1) if op in (pb.OP_COLUMN, pb.OP_STAR_OF) else 1
    own = names[step.argument : step.argument + count]
    if len(own) < count:
        raise blamed(malformed("a name is missing"), node)
    if op == pb.OP_CALL:
        node.name = own[0].lower()
    elif op in NAMED and op != pb.OP_COLUMN:
        node.name = own[0]
    else:
        node.parts = own


@lru_cache(maxsize=1024)
def decoded(stored: str) -> pb.Expression:
    """Parse an expression as the catalog stores it. The result is shared, so don't modify it."""
    return pb.Expression.FromString(b64decode(stored))
