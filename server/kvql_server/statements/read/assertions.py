"""Carry out ASSERT, which raises an error unless a condition is TRUE. The condition may contain subqueries."""

from __future__ import annotations

from collections.abc import Hashable
from contextlib import ExitStack
from dataclasses import replace
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import display, quote
from kvql_server.model import rules
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.sql.costing import costs, count_steps
from kvql_server.sql.expressions import Builder, Scope, notices
from kvql_server.sql.expressions import text as sql
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE
from kvql_server.sql.expressions.subquery_results import single
from kvql_server.sql.expressions.trees import Slot, of_slot
from kvql_server.sql.planning.given import Clause, operands
from kvql_server.sql.planning.opening import queries_of
from kvql_server.statements.read.planned import planned
from kvql_server.transaction import Transaction

_SHOWN_MAX: Final = 5
_SHOWN_LENGTH_MAX: Final = 60


class Answers(NamedTuple):
    """The results of the subqueries of a condition, and their notices."""

    values: dict[Hashable, tuple[Slot, Any]]
    notices: list[Notice]


async def check(transaction: Transaction, call: Call) -> Result:
    """Carry out an ASSERT statement. Raise P0004 if its condition is FALSE or NULL."""
    command = call.request.assertion
    rules.check_assertion(command.message)
    answers = await _answers(transaction, call, command.condition)
    scope = Scope(hint="a subquery reads pairs: (SELECT value FROM ns WHERE key = 'k')")
    builder = Builder.of(call, scope, transaction.time, is_checked=True)
    builder.clause = "ASSERT"
    for name, (slot, value) in answers.values.items():
        item = of_slot(builder, slot, builder.bind(value)) if slot.columns else builder.constant(value, slot.type.only)
        if slot.type.only is None and not slot.columns:
            # a field converts no constant, whatever type it has in this pair
            item = replace(item, type=ANY_TYPE.with_actual(item.type.only))
        builder.given[name] = item
    steps = count_steps(command.condition)
    value = await time_slices.aside(call.work, costs([command.condition]), lambda: _value(builder, command.condition))
    answers.notices.extend(builder.notes)
    if value is not True:
        raise errors.error(
            errors.ASSERTION_FAILED,
            command.message or f"assertion failed: {sql.text(command.condition, queries_of(call.request))}",
            hint=_why(value, answers),
            item=steps,
            part=pb.PART_STEP,
        )
    return Result(notices=answers.notices)


async def _answers(transaction: Transaction, call: Call, condition: pb.Expression) -> Answers:
    """Carry out all subqueries, even those that the condition would not need."""
    if not queries_of(call.request):
        return Answers({}, [])
    clauses, steps = [Clause(condition, 0)], range(count_steps(condition))
    with ExitStack() as closing:
        planner, plan = await planned(
            transaction, call, pb.SelectCommand(), steps, closing, lambda p: operands(p, clauses)
        )
        [row] = [batch async for batch in plan.last.batches()]
    values = {name: (slot, single(row[slot][0])) for name, slot in plan.slots.items()}
    return Answers(values, notices(planner.context.builder))


def _value(builder: Builder, condition: pb.Expression) -> Any:
    return builder.compiled(builder.program(condition, 0).logical)(None, None)


def _why(value: Any, answers: Answers) -> str | None:
    """Return a hint that may explain why an ASSERT failed. It names a field that no row has, shows the values of the
    subqueries, or says that the condition is NULL."""
    if answers.notices:
        notice = answers.notices[0]
        return notice.message + (f"; {notice.hint}" if notice.hint else "")
    values = [given for slot, given in answers.values.values() if not slot.columns]
    shown = [_shown(given) for given in values[:_SHOWN_MAX]]
    if shown:
        what = "the subquery is" if len(values) == 1 else "the subqueries are"
        return f"{what} {', '.join(shown)}{', …' if len(values) > _SHOWN_MAX else ''}"
    return "the condition is NULL, which is not TRUE" if value is None else None


def _shown(value: Any) -> str:
    text = quote(value) if isinstance(value, str) else display(value)
    return text if len(text) <= _SHOWN_LENGTH_MAX else text[: _SHOWN_LENGTH_MAX - 1] + "…"
