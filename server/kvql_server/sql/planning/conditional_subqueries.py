"""Find out for which rows a subquery inside CASE, ``coalesce``, AND or OR is needed.

A subquery is computed before its expression, for whole batches. Its *guard* is the condition under which the expression
reads the result. Other rows must cause neither errors nor effects.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions.code_fragments import HAS_ELSE, HAS_OPERAND, NEGATED
from kvql_server.sql.expressions.trees import SUBQUERY, Node, Nodes

_OPERANDS_MAX: Final = 64
"""The number of operands before a subquery beyond which it has no guard. Each guard repeats them all."""
_Way = Sequence[tuple[Node, int]]
"""The operators around a subquery that may skip it, from the outermost, each with the position of the operand."""


def guards_in(nodes: Nodes, root: Node, known: Container[int]) -> dict[Node, Node | None]:
    """Return the guard of each subquery, or None for one that is always needed. ``known`` parts are left out."""
    guards: dict[Node, Node | None] = {}
    waiting: list[tuple[Node, _Way | None]] = [(root, ())]
    while waiting:
        node, way = waiting.pop()
        if not node.contains & SUBQUERY or node.identity in known:
            continue
        if node.kind & SUBQUERY:
            # an alias can put one node into several places
            guards[node] = _guard(nodes, way) if way and node not in guards else None
            continue
        waiting += [(child, _longer(way, node, at)) for at, child in enumerate(node.children)]
    return guards


def _longer(way: _Way | None, parent: Node, at: int) -> _Way | None:
    if parent.op == pb.OP_FOR:  # a guard is computed for a row, and cannot read the items
        return None
    if parent.op == pb.OP_CASE:
        may_skip = at > bool(parent.step.flags & HAS_OPERAND)
    else:
        is_coalesce = parent.op == pb.OP_CALL and parent.name == "coalesce"
        may_skip = at > 0 and (is_coalesce or parent.op in (pb.OP_AND, pb.OP_OR))
    if way is None or not may_skip:
        return way
    return None if at + sum([before for _, before in way]) > _OPERANDS_MAX else (*way, (parent, at))


def _guard(nodes: Nodes, way: _Way) -> Node:
    guard = nodes.constant(True)
    for parent, at in reversed(way):
        guard = _reaches(nodes, parent, at, guard)
        guard.view_rules = parent.view_rules
    return guard


def _reaches(nodes: Nodes, parent: Node, at: int, inner: Node) -> Node:
    """Return a CASE that has the value of ``inner`` if an operator computes its operand ``at``."""
    before = parent.children[:at]
    subject: Sequence[Node] = ()
    chosen: Sequence[Node] = ()
    if parent.op == pb.OP_CASE:
        start = bool(parent.step.flags & HAS_OPERAND)
        subject, tests = before[:start], before[start::2]
        if (at - start) % 2:  # it is the result after the last of these tests
            tests, chosen = tests[:-1], tests[-1:]
    elif parent.op == pb.OP_AND:
        tests = [nodes.operator(pb.OP_NOT, [one]) for one in before]
    elif parent.op == pb.OP_OR:
        tests = before
    else:
        tests = [nodes.operator(pb.OP_IS_NULL, [one], flags=NEGATED) for one in before]
    skipping = [one for test in tests for one in (test, nodes.constant(False))]
    flags = (HAS_OPERAND if subject else 0) | (0 if chosen else HAS_ELSE)
    return nodes.operator(
        pb.OP_CASE, [*subject, *skipping, *chosen, inner], flags=flags, arity=len(tests) + len(chosen)
    )
