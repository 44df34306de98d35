"""Turn one operator back into a syntax tree. This adds subqueries, aggregates, windows and loops to
``to_syntax_tree``."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeAlias

from kvql import ast
from kvql.errors import Error
from kvql.language.names import part
from kvql.printer.words import Quoted
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions import code_fragments, to_syntax_tree
from kvql_server.sql.expressions.trees import Node

Query: TypeAlias = Callable[[int], Any]
"""Returns the tree of the subquery with this index."""
_SUBQUERIES: Final[dict[int, Any]] = {
    pb.OP_SUBQUERY: ast.Subquery, pb.OP_EXISTS: ast.Exists, pb.OP_ARRAY_OF: ast.ArraySubquery,
}  # fmt: skip


class Unknown(Exception):
    """A part of the request has no syntax tree here."""


MALFORMED: Final = (
    Unknown, Error, LookupError, ValueError, TypeError, AttributeError, AssertionError, OverflowError, RecursionError,
)  # fmt: skip
"""The errors of decompiling and printing a request that nobody has checked, and whose parts may fit no tree."""


def of_node(node: Node, operands: list[Any], query: Query) -> Any:
    """Return the tree of a node. For FOR, return the new value and the loop."""
    step = node.step
    match node.op:
        case pb.OP_COLUMN:
            return ast.Column(tuple(map(Quoted, node.parts) if step.flags & code_fragments.QUOTED else node.parts))
        case pb.OP_STAR | pb.OP_STAR_OF:
            return ast.Star(node.parts[0], tuple(node.parts[1:])) if node.parts else ast.Star()
        case pb.OP_ROWS:
            return query(step.argument)
        case op if op in _SUBQUERIES:
            return _SUBQUERIES[op](query(step.argument))
        case pb.OP_FOR:
            return operands[1], ast.ForEach(node.name, operands[0], *operands[2:])
        case pb.OP_ITEM:
            return ast.Column((part(node.name),))
        case pb.OP_FIELD if isinstance(operands[0], ast.Column):
            return ast.Column((*operands[0].parts, part(node.name)))
        case pb.OP_SORT | pb.OP_WINDOW | pb.OP_FRAME_END:
            return _of_window(step, operands)
        case pb.OP_CALL if step.clauses or step.flags & (code_fragments.DISTINCT | code_fragments.FILTER):
            return _aggregate(node, operands)
    return to_syntax_tree.of_node(node, operands)


def of_change(
    change: pb.Assignment, path: ast.Column, tree: Callable[[pb.Expression], Any]
) -> ast.Assignment | ast.Removal:
    """Return an item of SET or REMOVE. ``tree`` returns None for an expression that is left out."""
    target = tree(change.in_item) or tree(change.target) or path
    value = tree(change.expression)
    loop = None
    if isinstance(value, tuple):
        value, loop = value
    return ast.Removal(target, loop) if change.remove else ast.Assignment(target, value, loop)


def _aggregate(node: Node, operands: list[Any]) -> ast.Call:
    step = node.step
    return ast.Call(
        node.name,
        tuple(operands[: step.arity]),
        distinct=bool(step.flags & code_fragments.DISTINCT),
        filter=operands[step.arity] if step.flags & code_fragments.FILTER else None,
        order_by=tuple([one for one in operands if isinstance(one, ast.Order)]),
        within_group=bool(step.flags & code_fragments.WITHIN_GROUP),
        over=next((one for one in operands if isinstance(one, ast.Window)), None),
    )


def _of_window(step: pb.Step, operands: list[Any]) -> ast.Order | ast.Window | ast.FrameEnd:
    """See ``Op`` in ``kvql.proto`` for the numbers."""
    if step.op == pb.OP_SORT:
        is_said = step.flags & (code_fragments.NULLS_FIRST | code_fragments.NULLS_LAST)
        nulls_first = bool(step.flags & code_fragments.NULLS_FIRST) if is_said else None
        return ast.Order(operands[0], bool(step.flags & code_fragments.DESCENDING), nulls_first)
    if step.op == pb.OP_FRAME_END:
        return ast.FrameEnd(("PRECEDING", "CURRENT ROW", "FOLLOWING")[step.argument], *operands)
    frame = None
    if step.argument:
        excluded = (None, "CURRENT ROW", "GROUP", "TIES")[step.argument // 4]
        frame = ast.Frame(("ROWS", "RANGE", "GROUPS")[step.argument % 4 - 1], operands[-2], operands[-1], excluded)
    partition = [one for one in operands if not isinstance(one, ast.Order | ast.FrameEnd)]
    return ast.Window(None, tuple(partition), tuple([one for one in operands if isinstance(one, ast.Order)]), frame)
