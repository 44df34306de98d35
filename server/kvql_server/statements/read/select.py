"""Carry out SELECT. The rows of a large result are computed only while the caller reads them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING, Any

from kvql import errors
from kvql.result import Notice, Result, ResultColumn
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Namespace
from kvql_server.request.context import Call
from kvql_server.request.memory import weight
from kvql_server.request.pages import Pages
from kvql_server.sql import expressions
from kvql_server.sql.context import sql_context
from kvql_server.sql.costing import steps_of, total_steps
from kvql_server.sql.expressions.execution import placed
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.operators.base import Context, Operator
from kvql_server.sql.operators.tables import Table
from kvql_server.sql.planning.queries import Planner
from kvql_server.sql.planning.sources import Plan
from kvql_server.sql.scans.explain import Stage, explained, measured
from kvql_server.statements.read import planned
from kvql_server.statements.read.metadata_name_hints import correct_hints, refuse_hidden_fields
from kvql_server.transaction import Transaction
from kvql_server.transaction.interfaces import SharedSnapshot

if TYPE_CHECKING:
    from kvql_server.request.reports import Report
    from kvql_server.sql.type_inference import Column

AtEnd = Callable[[], None] | None


class Ready(NamedTuple):
    """A plan, with all that its result needs from the planning."""

    context: Context
    plan: Plan
    tables: list[Table]
    views: list[tuple[str, Namespace]]
    reports: list[Report]
    columns: tuple[ResultColumn, ...]
    described: tuple[Column, ...] | None
    """See ``planned.description``."""
    pairs: list[tuple[str, Table]]
    """See ``planned.sources_of``."""

    @classmethod
    def of(cls, planner: Planner, plan: Plan, call: Call) -> Ready:
        sources = planned.tables_of(planner), planned.views_of(planner, call), planned.reports_of(planner)
        described = planned.description(planner, plan)
        return cls(planner.context, plan, *sources, planned.columns_of(plan), described, planned.sources_of(planner))


async def select(
    transaction: Transaction,
    call: Call,
    stages: list[Stage] | None = None,
    slots: list[Slot] | None = None,
    check: Callable[[Planner, AsyncIterator[Any]], AsyncIterator[Any]] | None = None,
) -> Result:
    """Carry out a SELECT statement. A large result keeps a snapshot of the pairs open until all rows are read, or until
    it is closed.

    A statement that contains the SELECT passes an empty list for its ``stages``. Then the result has the rows even with
    EXPLAIN and EXPLAIN ANALYZE, and the statement shows the stages together with its own. ``slots`` gets the
    columns, with their types. ``check`` wraps the pages of rows, so that the statement can refuse them."""
    command, mode, insert = call.request.select, call.request.mode, call.statement.insert
    if writes := call.request.HasField("writing_select"):
        command = call.request.writing_select
    later = [one.expression for one in insert.on_conflict.assignments] + [one.expression for one in insert.returning]
    steps = range(steps_of(command) + total_steps((*later, insert.on_conflict.where)))
    with ExitStack() as closing:
        planner, plan = await planned.planned(transaction, call, command, steps, closing, planned.of_select)
        ready = Ready.of(planner, plan, call)
        context = ready.context
        pages = planned.rows_of(plan)
        if check is not None:
            pages = check(planner, pages)
        result = Result(ready.columns)
        if slots is not None:
            slots += plan.slots
        if stages is not None:
            stages += plan.last.stages()
            _read_later(result, _measured(pages, plan.last, stages) if mode else pages, transaction, call, ready)
        elif mode == pb.MODE_EXPLAIN:
            return explained(plan.last.stages())
        elif mode == pb.MODE_EXPLAIN_ANALYZE:
            async for _ in pages:
                pass
            return measured(plan.last.stages(), expressions.notices(context.builder))
        elif writes:  # a row that fails must prevent the commit
            result.rows = await _listed(pages, context)
            result.row_count = len(result.rows)
            await _finish(result.notices, ready, call)
        else:
            return await result_of(transaction, call, ready)
        return result


async def result_of(transaction: Transaction, call: Call, ready: Ready, at_end: AtEnd = None) -> Result:
    """Run the plan of a query. ``at_end`` is called if its last row is read without an error."""
    pages, result = planned.rows_of(ready.plan), Result(ready.columns)
    if ready.described is not None:
        from kvql_server.sql import type_inference

        result = type_inference.DescribedResult.of(result, ready.described)
    if ready.context.is_small and not (transaction.reading.missed_columns or transaction.reading.predates_columns):
        first = await anext(pages, planned.Last())
        if type(first) is planned.Last:
            await anext(pages, None)
            result.rows, result.row_count = list(first), len(first)
            await _finish(result.notices, ready, call, at_end)
            return result
        pages = _after(first, pages)
    _read_later(result, pages, transaction, call, ready, at_end)
    return result


def _read_later(
    result: Result, pages: AsyncIterator[Any], transaction: Transaction, call: Call, ready: Ready, at_end: AtEnd = None
) -> None:
    """Give a result rows that are computed while the caller reads them."""
    context, tables = ready.context, ready.tables
    for table in tables:
        table.freeze()
    context.users += 1
    shared: list[SharedSnapshot | Report] = [table.reader.share() for table in tables]
    shared += [report.share() for report in ready.reports]
    result.rows = rows = Pages(pages, partial(_release, context, shared))
    used = [(table.namespace, table.record) for table in tables] + ready.views
    rows.check = call.access.check_while_reading(transaction, call.principal, used)
    rows.on_error = lambda e: _failed(e, transaction, call)
    rows.at_end = partial(_finish, result.notices, ready, call, at_end)


async def _listed(pages: AsyncIterator[Any], context: Context) -> list[tuple[Any, ...]]:
    rows, size, memory = list[tuple[Any, ...]](), 0, context.memory.part()
    async for page in pages:
        memory.take(weight(tuple(page)))
        size = context.work.check_reply(page, size)
        rows += page
    return rows


async def _after(first: Any, pages: AsyncIterator[Any]) -> AsyncIterator[Any]:
    yield first
    async for page in pages:
        yield page


async def _measured(rows: AsyncIterator[Any], last: Operator, stages: list[Stage]) -> AsyncIterator[Any]:
    async for page in rows:
        yield page
    stages[:] = last.stages()


async def _finish(notices: list[Notice], ready: Ready, call: Call, at_end: AtEnd = None) -> None:
    """Refuse the mistakes, and add the notices, that are known only after the last row."""
    context, tables = ready.context, ready.tables
    transaction = context.transaction
    if any(field.asked and not field.found for field in context.builder.paths.values()):
        from kvql_server.statements.read.misspellings import check_query

        await check_query(context, ready.pairs)
    notices += expressions.notices(context.builder)
    for namespace in {table.namespace for table in tables if table.is_current} if notices else ():
        await correct_hints(transaction, call, namespace, notices)
    if context.if_field:
        await refuse_hidden_fields(context, tables)
    if at_end is not None:
        at_end()


def _release(context: Context, shared: Sequence[SharedSnapshot | Report]) -> None:
    context.release()
    for snapshot in shared:
        snapshot.release()


def _failed(error: errors.Error, transaction: Transaction, call: Call) -> errors.Error:
    """Handle an error that occurs while the rows of a SELECT are read. Mark the open transaction as failed, and add to
    the error the place in the statement where it occurred."""
    if (own := call.lane.transaction) is not None and own.writes is transaction.writes:  # it may be a pinned twin
        own.failed = True
    return placed(error, sql_context(call).places)
