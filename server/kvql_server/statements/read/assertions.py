"""Carry out ASSERT, which raises an error unless a condition is TRUE. The condition may contain subqueries."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import display, quote
from kvql_server.model import validation
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.sql.costing import costs, count_steps
from kvql_server.sql.expressions import Builder, Scope, notices
from kvql_server.sql.expressions import text as sql
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE
from kvql_server.sql.expressions.subquery_results import single
from kvql_server.sql.expressions.trees import SUBQUERY, Node, Slot, walk
from kvql_server.sql.operators.base import Operator
from kvql_server.sql.operators.sources import OneRow
from kvql_server.sql.planning.names import Names
from kvql_server.sql.planning.plan_builder import Flow
from kvql_server.sql.planning.queries import Planner
from kvql_server.sql.planning.table_opening import load_if_needed, queries_of
from kvql_server.statements.read.planned import planned
from kvql_server.transaction import Transaction

_NO_COLUMNS: Final = "to read stored data, use a subquery: (SELECT value FROM ns WHERE key = 'k')"
_SHOWN_MAX: Final = 5
_SHOWN_LENGTH_MAX: Final = 60


class Answers(NamedTuple):
    """The results of the subqueries of a condition, and their notices."""

    values: list[tuple[Slot, Any]]
    notices: list[Notice]


async def check(transaction: Transaction, call: Call) -> Result:
    """Carry out an ASSERT statement. Raise P0004 if its condition is FALSE or NULL."""
    command = call.request.assertion
    validation.check_assertion(command.message)
    steps = count_steps(command.condition)
    condition, answers = await _answers(transaction, call, command.condition)
    await load_if_needed(transaction, call, [command.condition])
    builder = Builder.of(call, Scope(hint=_NO_COLUMNS), transaction.time, is_checked=True)
    builder.clause = "ASSERT"

    def compute() -> Any:
        return _value(builder, condition or builder.tree(command.condition, 0), answers)

    value = await time_slices.aside(call.work, costs([command.condition]), compute)
    answers.notices.extend(builder.notes)
    if value is not True:
        raise errors.error(
            errors.ASSERTION_FAILED,
            command.message or f"assertion failed: {sql.text(command.condition, call.request)}",
            hint=_why(value, answers),
            item=steps,
            part=pb.PART_STEP,
        )
    return Result(notices=answers.notices)


async def _answers(transaction: Transaction, call: Call, expression: pb.Expression) -> tuple[Node | None, Answers]:
    """Run the subqueries, and return the bound condition. Without any, a planner would only double the time."""
    if not queries_of(call.request):
        return None, Answers([], [])
    steps = range(count_steps(expression))
    with ExitStack() as closing:
        planner, (last, condition, slots) = await planned(
            transaction, call, pb.SelectCommand(), steps, closing, partial(_plan, expression)
        )
        [row] = [batch async for batch in last.batches()]
    return condition, Answers([(slot, single(row[slot][0])) for slot in slots], notices(planner.context.builder))


def _plan(expression: pb.Expression, planner: Planner) -> tuple[Operator, Node, list[Slot]]:
    """Return a plan with one row, the condition on this row, and the slots of the subqueries. All of them run, even
    those that the condition would not need, because a hint shows their values."""
    names = Names(planner.top, hint=_NO_COLUMNS)
    condition = planner.binder.bind(expression, 0, names)
    flow = Flow(OneRow(planner.context, []))
    subqueries = [node for node in walk([condition], lambda node: node.contains & SUBQUERY) if node.kind & SUBQUERY]
    slots = [slot for node in subqueries for slot in flow.lowered(node).slots]
    flow.last.need(frozenset(slots))
    return flow.last, flow.lowered(condition), slots


def _value(builder: Builder, condition: Node, answers: Answers) -> Any:
    """Compute the condition. The results of subqueries are known by now, so a notice can name their types."""
    for slot, value in answers.values:
        builder.variables[slot.variable] = [value]
        if not slot.columns:
            actual = builder.constant(value, slot.type.only).type
            # a field converts no constant, whatever type it has in this pair
            slot.type = ANY_TYPE.with_actual(actual.only) if slot.type.only is None else actual
    return builder.compiled(builder.translate(condition).logical)(None, 0)


def _why(value: Any, answers: Answers) -> str | None:
    """Return a hint that may explain why an ASSERT failed. It names a field that no row has, shows the values of the
    subqueries, or says that the condition is NULL."""
    if answers.notices:
        notice = answers.notices[0]
        return notice.message + (f"; {notice.hint}" if notice.hint else "")
    values = [given for slot, given in answers.values if not slot.columns]
    shown = [_shown(given) for given in values[:_SHOWN_MAX]]
    if shown:
        what = "the subquery returned" if len(values) == 1 else "the subqueries returned"
        return f"{what} {', '.join(shown)}{', …' if len(values) > _SHOWN_MAX else ''}"
    return "the condition evaluated to NULL" if value is None else None


def _shown(value: Any) -> str:
    text = quote(value) if isinstance(value, str) else display(value)
    return text if len(text) <= _SHOWN_LENGTH_MAX else text[: _SHOWN_LENGTH_MAX - 1] + "…"
