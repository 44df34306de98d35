"""Count the steps (operators and operands) that a client sends, and estimate their time, before trees are made.

The counts serve limits, and the positions in errors: the steps of a statement are numbered from 1 over all its
expressions. This module imports no other part of ``sql``, because statements without expressions load it too.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from itertools import accumulate
from typing import Final

from kvql.v1 import kvql_pb2 as pb

LONG: Final = 64
"""The maximum length, in characters, of a text that counts as short. Only longer texts add to the estimated time of an
expression."""
_LOOKED_AT: Final = 1_000
"""The number of steps of an expression whose operators are looked at. Longer expressions are costly in any case."""
_COSTS: Final[dict[int, int]] = {
    pb.OP_LIKE: 500,
    pb.OP_MATCH: 500,
    pb.OP_CALL: 150,
    pb.OP_CAST: 30,
    pb.OP_TRY_CAST: 60,
    pb.OP_CONCAT: 30,
}
"""The estimated time of operators that may search or create long texts. The unit is the time of a simple operator."""


def count_steps(expression: pb.Expression) -> int:
    """Return the number of steps in an expression. It is 0 for a clause that the statement lacks."""
    return len(expression.steps)


def total_steps(expressions: Iterable[pb.Expression]) -> int:
    return sum([len(one.steps) for one in expressions])


def starts(expressions: Iterable[pb.Expression], base: int) -> list[int]:
    """Return the number of steps before each expression, and then before whatever follows the last one. ``base`` is
    the number before the first."""
    return list(accumulate([len(one.steps) for one in expressions], initial=base))


def uses(expression: pb.Expression, ops: Container[int]) -> bool:
    """Return whether an expression has a step of one of these kinds."""
    return any(step.op in ops for step in expression.steps)


def uses_only(expression: pb.Expression, ops: Container[int]) -> bool:
    """Return whether all steps of an expression are of these kinds."""
    return all(step.op in ops for step in expression.steps)


def costs(expressions: Iterable[pb.Expression]) -> int:
    """Estimate how long it takes to compute each of these expressions once. The unit is the time of a simple
    operator."""
    return sum(
        expression.constants.ByteSize() // LONG
        + sum([_COSTS.get(step.op, 1) for step in expression.steps[:_LOOKED_AT]])
        + max(0, len(expression.steps) - _LOOKED_AT)
        for expression in expressions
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


def steps_of(command: pb.SelectCommand) -> int:
    return total_steps(expressions_of(command))
