"""Open the sources of a write, and have it planned."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import TypeVar

from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Namespace
from kvql_server.request.context import Call
from kvql_server.sql.costing import starts, total_steps, uses
from kvql_server.sql.expressions.trees import QUERIES
from kvql_server.sql.operators.projection import Feed
from kvql_server.sql.operators.tables import Table
from kvql_server.sql.planning import table_opening, write_plans, writes
from kvql_server.sql.planning.queries import Planner
from kvql_server.sql.planning.table_opening import STATEMENT, Query
from kvql_server.sql.planning.write_plans import InsertPlan
from kvql_server.statements.read import planned
from kvql_server.transaction import Transaction

T = TypeVar("T")


async def plan_write(
    transaction: Transaction,
    call: Call,
    command: writes.Command,
    sources: list[pb.Source],
    closing: ExitStack,
    plan: Callable[[Planner], T],
) -> tuple[Planner, T]:
    """Call ``plan`` for a write with these sources. ``closing`` closes what is opened."""
    expressions = writes.expressions_in(command)
    base = writes.first_step(command) + total_steps(expressions)
    end = base + total_steps([one for source in sources for one in source.expressions])
    query = pb.SelectCommand(sources=sources)
    expressions += writes.targets_in(command)
    if sources or any(uses(one, QUERIES) for one in expressions):
        queries = await table_opening.opened(transaction, call, query, base, end, closing)
        weight = planned.weight_of(call, queries, end)
    else:  # the constant rows of an INSERT make the request long, but not its planning
        queries = {STATEMENT: Query(query, (), base, {}, tells_expiry=call.request.tell_expiry)}
        weight = end
    await table_opening.load_if_needed(transaction, call, expressions)
    planner, made = await planned.of_opened(transaction, call, queries, weight, closing, plan)
    planner.context.prepare()
    return planner, made


async def plan_insert(
    transaction: Transaction, call: Call, namespace: str, record: Namespace, closing: ExitStack
) -> tuple[Planner | None, InsertPlan]:
    """Plan the clauses of an INSERT. Without ON CONFLICT DO UPDATE, RETURNING and subqueries, it needs no planner."""
    command = call.request.insert
    cells: dict[int, pb.Expression] = {}
    if values := command.values.expressions:
        await table_opening.load_if_needed(transaction, call, values)
        if call.statement.queries:
            cells = {base: one for base, one in zip(starts(values, 0), values, strict=False) if uses(one, QUERIES)}
    if not (cells or command.on_conflict.assignments or command.returning):
        return None, InsertPlan()
    table = Table(transaction, namespace, record, transaction, 0)
    plan = partial(write_plans.insert, command=command, table=table, cells=cells)
    planner, made = await plan_write(transaction, call, command, [], closing, plan)
    planner.context.builder.scope.fields = record.fields
    if made.conflict is not None:
        freeze_for(planner, made.conflict.setting.feed)
    if made.returning is not None:
        freeze_for(planner, made.returning.feed)
    return planner, made


def freeze_for(planner: Planner, feed: Feed) -> None:
    """Hide the statement's own writes from the subqueries that run between them."""
    if planner.context.is_prepared or feed.is_direct:
        return  # a prepared statement applies its writes at its end
    for table in planned.tables_of(planner):
        if table.namespace == planner.context.changed:
            table.freeze()
            table.is_written = True
