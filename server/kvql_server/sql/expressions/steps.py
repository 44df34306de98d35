"""Count the steps (operators and operands) that a client sends, and estimate their time, before trees are made."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions.items import FILTER, HAS_ELSE, HAS_ESCAPE, HAS_OPERAND
from kvql_server.sql.expressions.library.aggregates import AGGREGATES

STARS: Final = frozenset({pb.OP_STAR, pb.OP_STAR_OF})
QUERIES: Final = frozenset({pb.OP_SUBQUERY, pb.OP_EXISTS, pb.OP_ARRAY_OF, pb.OP_ROWS})
NAMED: Final = frozenset({pb.OP_COLUMN, pb.OP_CALL, pb.OP_CAST, pb.OP_FIELD})
NO_OPERANDS: Final = STARS | QUERIES | {pb.OP_CONSTANT, pb.OP_COLUMN}
_ONE: Final = frozenset({pb.OP_NOT, pb.OP_IS_NULL, pb.OP_IS_MISSING, pb.OP_NEGATE, pb.OP_PLUS, pb.OP_FIELD, pb.OP_SORT})
WINDOW_FUNCTIONS: Final = {
    "row_number": (0, 0), "rank": (0, 0), "dense_rank": (0, 0), "percent_rank": (0, 0), "cume_dist": (0, 0),
    "ntile": (1, 1), "lag": (1, 3), "lead": (1, 3), "first_value": (1, 1), "last_value": (1, 1), "nth_value": (2, 2),
}  # fmt: skip
"""The smallest and the largest number of arguments of each function that needs OVER."""
LONG: Final = 64
"""The maximum length, in characters, of a text that counts as short. Only longer texts add to the estimated time of an
expression."""


def operands(step: pb.Step) -> int:
    """Return how many operands an operator takes. For a constant or a column, the number is 0."""
    op, arity, flags = step.op, step.arity, step.flags
    if op in NO_OPERANDS:
        return 0
    if op in _ONE:
        return 1
    if op == pb.OP_CALL:
        return arity + bool(flags & FILTER) + step.clauses
    if op == pb.OP_CAST:
        return arity or 1
    if op in (pb.OP_AND, pb.OP_OR, pb.OP_JSON_ARRAY, pb.OP_WINDOW, pb.OP_FRAME_END):
        return arity
    if op in (pb.OP_IN, pb.OP_ANY):
        return arity + 1
    if op == pb.OP_CASE:
        return 2 * arity + bool(flags & HAS_OPERAND) + bool(flags & HAS_ELSE)
    if op == pb.OP_JSON_OBJECT:
        return 2 * arity
    if op == pb.OP_BETWEEN:
        return 3
    return 2 + bool(op == pb.OP_LIKE and flags & HAS_ESCAPE)


def costs(expressions: Iterable[pb.Expression]) -> int:
    """Estimate how long it takes to compute each of these expressions once. The unit is the time of a simple
    operator."""
    return sum(
        expression.constants.ByteSize() // LONG
        + sum([_COSTS.get(step.op, 1) for step in expression.steps[:_LOOKED_AT]])
        + max(0, len(expression.steps) - _LOOKED_AT)
        for expression in expressions
    )


_LOOKED_AT: Final = 1_000
"""The number of steps of an expression whose operators are looked at. Longer expressions are costly in any case."""
_COSTS: Final[dict[int, int]] = {pb.OP_LIKE: 500, pb.OP_MATCH: 500, pb.OP_CALL: 150, pb.OP_CAST: 30, pb.OP_CONCAT: 30}
"""The estimated time of operators that may search or create long texts. The unit is the time of a simple operator."""


def has_aggregate(expression: pb.Expression) -> bool:
    return any(
        step.op == pb.OP_CALL
        and step.argument < len(expression.names)
        and expression.names[step.argument].lower() in AGGREGATES
        and not (step.clauses and expression.steps[at - 1].op == pb.OP_WINDOW)
        for at, step in enumerate(expression.steps)
    )


def expressions_of(command: pb.SelectCommand) -> Iterator[pb.Expression]:
    """Yield the expressions of a query in the order in which their steps are numbered."""
    yield from [one.expression for one in command.projections]
    yield from (command.where, *command.group_by, command.having)
    yield from [one.expression for one in command.order_by]
    yield from [join.condition for join in command.joins]
    yield from [expression for source in command.sources for expression in source.expressions]
    yield from (*command.distinct_on, command.qualify, command.limit_expression, command.offset_expression)
    yield from (command.as_of.revision, command.as_of.timestamp)


def listed(command: pb.SelectCommand) -> list[pb.Expression]:
    """Return the expressions after SELECT and ORDER BY."""
    return [*[one.expression for one in command.projections], *[one.expression for one in command.order_by]]


def steps_of(command: pb.SelectCommand) -> int:
    return sum([len(expression.steps) for expression in expressions_of(command)])
