"""Evaluate scalar subqueries: SELECT statements inside an expression, which return one column and at most one row.

The subqueries of a statement are evaluated one after the other, before the expression that contains them. They read the
same snapshot as the statement. Inside BEGIN … COMMIT, the COMMIT fails if another session has changed the pairs that a
subquery has read.
"""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from typing import Any, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.expressions.generated import placed
from kvql_server.expressions.items import malformed
from kvql_server.request.context import SUBQUERIES_MAX, Call, Pages
from kvql_server.statements.read import select
from kvql_server.transaction import Transaction


class Answers(NamedTuple):
    """The results of all subqueries in an expression: the value and type of each one, and their notices. The type is
    necessary because the value may be NULL."""

    values: list[tuple[Any, Type | None]]
    notices: list[Notice]


async def read(
    transaction: Transaction, call: Call, expression: pb.Expression, commands: Sequence[pb.SelectCommand]
) -> Answers:
    """Evaluate the subqueries of ``expression``, and return their values. Errors name the wrong step (operator,
    constant or name) by its number. The steps of the subqueries are numbered after those of the expression."""
    answers = Answers([], [])
    places = _indexes(call, expression, len(commands))
    base = len(expression.steps)
    for command, index in zip(commands, places, strict=True):
        await call.work.turn()
        try:
            result, value = await _one(transaction, call, command)
        except Error as e:
            if e.item and e.part == pb.PART_STEP:
                e.item += base
            elif e.sqlstate != errors.CANCELLED:
                e.item, e.part = index + 1, pb.PART_STEP
            raise
        assert result.columns is not None
        answers.values.append((value, result.columns[0].type))
        answers.notices.extend(result.notices)
        base += select.steps_of(command)
    return answers


def _indexes(call: Call, expression: pb.Expression, count: int) -> list[int]:
    """Return for each subquery the index of the expression step that uses its value."""
    if count > SUBQUERIES_MAX:
        raise errors.error(errors.TOO_COMPLEX, f"a statement has at most {SUBQUERIES_MAX} subqueries")
    if not count:
        return []
    steps = expression.steps[: call.settings.expression_steps_max]
    named = [(step.argument, at) for at, step in enumerate(steps) if step.op == pb.OP_SUBQUERY]
    named.sort()
    if [argument for argument, _ in named] != list(range(count)):
        raise malformed("its steps do not match its subqueries")
    return [at for _, at in named]


async def _one(transaction: Transaction, call: Call, command: pb.SelectCommand) -> tuple[Result, Any]:
    """Carry out one subquery. Return its result and its value, which is None if the subquery found no row."""
    request = pb.Request(namespace=call.request.namespace, select=command)
    if not command.HasField("limit") or 2 < command.limit <= select.INTEGER_MAX:
        # read at most two rows: the second one already shows that the subquery returns too many
        request.select.limit = 2
    inner = copy(call)
    inner.request, inner.places = request, {}
    try:
        result = await select.select(transaction, inner)
        rows = await _rows(result)
    except Error as e:
        raise placed(e, inner.places) from None
    if len(rows) > 1:
        raise errors.error(
            errors.MORE_THAN_ONE_ROW,
            "more than one row returned by a subquery used as an expression",
            hint="narrow it with WHERE, add LIMIT 1, or take an aggregate: (SELECT max(value) …)",
        )
    return result, rows[0][0] if rows else None


async def _rows(result: Result) -> list[tuple[Any, ...]]:
    try:
        if result.columns is None or len(result.columns) != 1:
            raise errors.error(errors.SYNTAX, "subquery must return only one column")
        if isinstance(result.rows, Pages):
            return [row async for page in result.rows for row in page]
        return list(result.rows)
    finally:
        if isinstance(result.rows, Pages):
            result.rows.close()
