"""Compute the subqueries in the VALUES of an INSERT and in ON CONFLICT DO UPDATE, once and before the first write."""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from contextlib import ExitStack
from typing import Any, TypeAlias

from kvql import errors
from kvql.full_names import own_name
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.context import Call
from kvql_server.sql.costing import expressions_of, starts, total_steps
from kvql_server.sql.expressions import notices
from kvql_server.sql.expressions.decoding import nodes_with
from kvql_server.sql.expressions.trees import QUERIES, Slot
from kvql_server.sql.planning.given import Clause, operands
from kvql_server.sql.planning.opening import sources_of
from kvql_server.statements.read.planned import planned
from kvql_server.transaction import Transaction

Answers: TypeAlias = dict[Hashable, tuple[Slot, Any]]


def _inside(expressions: Iterable[pb.Expression]) -> list[int]:
    return [node.step.argument for one in expressions for node in nodes_with(one, QUERIES)]


async def of_values(
    transaction: Transaction, call: Call, values: Sequence[pb.Expression], told: list[Notice]
) -> Answers:
    """Return the result of each subquery in the expressions after VALUES, and add their notices to ``told``."""
    if not _inside(values):
        return {}
    return await _answers(transaction, call, values, 0, total_steps(_of_conflict(call.request.insert)), told)


async def of_conflict(transaction: Transaction, call: Call, namespace: str, base: int, told: list[Notice]) -> Answers:
    """Do the same for ON CONFLICT DO UPDATE, which begins after ``base`` steps."""
    command = call.request.insert
    expressions = _of_conflict(command)
    if not (indexes := _inside(expressions)):
        return {}
    _refuse_rows(call.statement, indexes, {"excluded", (command.alias or own_name(namespace)).lower()})
    return await _answers(transaction, call, expressions, base, 0, told)


def _of_conflict(command: pb.InsertCommand) -> list[pb.Expression]:
    return [*[one.expression for one in command.on_conflict.assignments], command.on_conflict.where]


async def _answers(
    transaction: Transaction,
    call: Call,
    expressions: Sequence[pb.Expression],
    base: int,
    later: int,
    told: list[Notice],
) -> Answers:
    """``later`` is the number of steps between these expressions and RETURNING."""
    *bases, end = starts(expressions, base)
    clauses = [Clause(*both) for both in zip(expressions, bases, strict=True)]
    steps = range(end, end + later + total_steps([one.expression for one in call.request.insert.returning]))
    with ExitStack() as closing:
        planner, plan = await planned(
            transaction, call, pb.SelectCommand(), steps, closing, lambda p: operands(p, clauses)
        )
        [row] = [batch async for batch in plan.last.batches()]
    told += notices(planner.context.builder)
    return {name: (slot, row[slot][0]) for name, slot in plan.slots.items()}


def _refuse_rows(request: pb.Request, indexes: list[int], rows: set[str]) -> None:
    """Raise 0A000 if a query names one of the ``rows``. Among documents, this name would silently be a field."""
    due, left = [(index, rows, False) for index in indexes], dict(enumerate(request.queries))
    for index, outer, is_inner in due:  # the list grows
        if (query := left.pop(index, None)) is None:
            continue
        sources = [one for one in sources_of(query) if one.name or one.kind != pb.Source.NAMESPACE]
        names, has_source = (
            outer - {(one.alias or own_name(one.name)).lower() for one in sources},
            is_inner or bool(sources),
        )
        for one in expressions_of(query):
            for node in nodes_with(one, (pb.OP_COLUMN, pb.OP_STAR_OF)):
                is_qualified = len(node.parts) > 1 or node.op == pb.OP_STAR_OF
                if not has_source or (is_qualified and node.parts[0].lower() in names):
                    message = "a subquery in ON CONFLICT cannot read the existing row or EXCLUDED"
                    raise errors.error(errors.NOT_SUPPORTED, message, hint="use MERGE")
        due += [(inner, names, has_source) for inner in _inside(expressions_of(query))]
        due += [(one.query, outer, is_inner) for one in sources if one.kind in (pb.Source.QUERY, pb.Source.NAMED)]
        due += [(one.query, names, True) for one in sources if one.kind == pb.Source.LATERAL]
