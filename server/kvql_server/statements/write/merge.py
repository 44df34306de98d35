"""Carry out MERGE. One join finds the rows, and the WHEN clause for each. All values are computed before any write."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import repeat
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import Namespace
from kvql_server.request.context import Call
from kvql_server.request.memory import Memory
from kvql_server.request.time_slices import aside
from kvql_server.sql import expressions
from kvql_server.sql.context import sql_context
from kvql_server.sql.costing import total_steps
from kvql_server.sql.expressions import Item, collection_misuse_notices
from kvql_server.sql.expressions.trees import Node, Slot
from kvql_server.sql.expressions.typed_tree import Bindings
from kvql_server.sql.history.effects import bare, lossy_casts
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.projection import Feed, Projection
from kvql_server.sql.planning import write_plans
from kvql_server.sql.planning.write_plans import MergePlan, SetPlan
from kvql_server.sql.planning.writes import When, expressions_in, from_clause
from kvql_server.sql.scans.explain import Stage, explained, with_totals
from kvql_server.statements.constraints import defaults
from kvql_server.statements.read.metadata_name_hints import correct_hints, refuse_hidden_fields
from kvql_server.statements.write.inserts import insert
from kvql_server.statements.write.inserts.insert_rows import VALUE, Converter
from kvql_server.statements.write.inserts.on_conflict import Conflicts
from kvql_server.statements.write.inserts.upsert_undo_metadata import UpsertFacts
from kvql_server.statements.write.pair_validation import Admission
from kvql_server.statements.write.planning import plan_write
from kvql_server.statements.write.row_writer import Applier
from kvql_server.statements.write.sequences import fill
from kvql_server.statements.write.updates.assignments import Assignments, for_column, time_of
from kvql_server.statements.write.wrong_names import PlannedNames
from kvql_server.transaction import Transaction

_CLAUSES_MAX: Final = 32


async def merge(transaction: Transaction, call: Call) -> Result:
    command, started = call.request.merge, time.perf_counter()
    if command.returning:
        raise errors.error(errors.NOT_SUPPORTED, "MERGE does not support RETURNING")
    if len(command.clauses) > _CLAUSES_MAX:
        raise errors.error(errors.TOO_COMPLEX, f"too many WHEN clauses in MERGE (the limit is {_CLAUSES_MAX})")
    namespace = call.namespace(command.namespace)
    record = await call.access.existing(transaction, call.principal, namespace, WRITE)
    _check(command.clauses)
    try:
        with ExitStack() as closing:
            planning = partial(write_plans.merge, command=command)
            sources = from_clause(command, namespace)
            planner, plan = await plan_write(transaction, call, command, sources, closing, planning)
            made = _Merge(transaction, call, plan, record)
            actions = await aside(call.work, total_steps(expressions_in(command)), made.actions)
            if call.request.mode == pb.MODE_EXPLAIN:
                return explained(made.stages())
            await refuse_hidden_fields(planner.context)
            names = PlannedNames(planner, plan, is_alone=False, may_add_fields=bool(made.updates))
            await made.run(actions)
            if made.count:
                await names.check_others(command)
            await names.check_spelling(made.count)
            for assignments in made.updates:
                await names.check_new_fields(assignments.new_fields)
            expressions.refuse_mistakes(planner.context.builder)
    except errors.Error as e:
        e.item = e.part = 0  # clients do not number the steps of MERGE
        sql_context(call).places.clear()
        raise
    if call.request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals(made.stages(), made.count, started)
    notices = list(dict.fromkeys(expressions.notices(planner.context.builder)))
    for name in {one.table.namespace for one in planner.pairs if one.table.is_current} if notices else ():
        await correct_hints(transaction, call, name, notices)
    return Result(row_count=made.count, notices=notices)


def _check(clauses: Sequence[pb.MergeClause]) -> None:
    for at, clause in enumerate(clauses):
        if clause.action == "NOTHING":
            continue
        if clause.action not in (("UPDATE", "DELETE") if clause.matched else ("INSERT",)):
            raise errors.error(
                errors.SYNTAX,
                "invalid MERGE action: use UPDATE or DELETE with WHEN MATCHED, and INSERT with WHEN NOT MATCHED",
            )
        if not all(one.HasField("condition") for one in clauses[:at] if one.matched == clause.matched):
            raise errors.error(errors.SYNTAX, "unreachable WHEN clause specified after unconditional WHEN clause")


class _Action(NamedTuple):
    """A WHEN clause, translated. ``write`` takes its rows, to which ``projection`` has added the values."""

    projection: Projection | None
    write: Callable[[Batch], Awaitable[None]]


class _Merge:
    def __init__(self, transaction: Transaction, call: Call, plan: MergePlan, record: Namespace) -> None:
        self._transaction = transaction
        self._call = call
        self._plan = plan
        self._namespace = plan.target.table.namespace
        self._record = record
        self._now = time_of(transaction, call)
        self._applier = Applier(transaction, call, self._namespace, record)
        self._changed: set[str] = set()
        self.updates: list[Assignments] = []
        self.count = 0

    def stages(self) -> list[Stage]:
        operators = [self._plan.last, *[feed.last for _, feed in self._plan.actions]]
        own = Stage("merge", f"into namespace {self._namespace}", target=self._namespace)
        return [*[stage for one in operators for stage in one.stages()], own]

    def actions(self) -> list[_Action]:
        return [self._action(clause, feed) for clause, feed in self._plan.actions]

    async def run(self, actions: Sequence[_Action]) -> None:
        plan = self._plan
        self._transaction.will_read(("value", "key.ttl"))
        keeper = plan.last.twin(plan.last.context.memory.part())  # the memory of ``last`` is only for its own work
        found = await self._rows_by_action(keeper.memory)
        for at, (projection, _) in enumerate(actions):
            if projection is not None and found[at].size:
                old = plan.target.slots if plan.actions[at][0].written.matched else ()
                found[at] = await keeper.gathered(projection.batches(found[at]), [*old, projection.added])
        # a new row can take the key of a deleted one, so INSERT comes last
        for at in sorted(range(len(actions)), key=lambda at: not plan.actions[at][0].written.matched):
            if found[at].size:
                await actions[at].write(found[at])
                self.count += found[at].size

    async def _rows_by_action(self, memory: Memory) -> list[Batch]:
        """Run the join."""
        plan = self._plan
        wanted = [(plan.slots & feed.first.wanted) | {plan.target.keys} for _, feed in plan.actions]
        columns: list[dict[Slot, Any]] = [{slot: [] for slot in slots} for slots in wanted]
        async for whole in plan.last.batches():
            async for batch in whole.listed(plan.slots, self._call.work):
                choices = batch[plan.choice]
                for index in set(choices):
                    own = batch.take([at for at, one in enumerate(choices) if one == index], wanted[index])
                    memory.take(own.weight(wanted[index]))
                    for slot, column in columns[index].items():
                        column += own[slot]
        return [Batch(one, len(one[plan.target.keys])) for one in columns]

    def _action(self, clause: When, feed: Feed) -> _Action:
        if clause.written.action == "INSERT":
            return self._insertion(clause, feed)
        if clause.written.action == "UPDATE":
            admission = Admission(self._transaction, self._call, self._namespace, self._record)
            setting = SetPlan(feed, self._plan.target, clause.assignments)
            assignments = Assignments(setting, admission, self._now, "MERGE")
            self.updates.append(assignments)
            return _Action(assignments.projection, partial(self._update, assignments))
        return _Action(None, self._delete)  # DO NOTHING gets no rows

    async def _claim(self, rows: Batch) -> None:
        """Raise 21000 if the statement would change one of these rows twice."""
        target = self._plan.target
        async for some in rows.pieces((), self._call.work):
            if self._record.has_collections:
                builder = self._plan.last.context.builder
                collection_misuse_notices.note_chosen(
                    builder, self._plan.programs, target.entries, some[target.entries]
                )
            expected = len(self._changed) + some.size
            self._changed.update(some[target.keys])
            if len(self._changed) < expected:
                hint = "make sure that no more than one source row matches each target row"
                raise errors.error(errors.MORE_THAN_ONE_ROW, "MERGE command cannot affect row a second time", hint=hint)
            if not self._transaction.abilities.has_snapshots:
                chosen = list(zip(some[target.keys], some[target.entries], repeat(None)))
                self._transaction.reading.choose(self._namespace, chosen)

    async def _delete(self, rows: Batch) -> None:
        await self._claim(rows)
        await self._applier.delete(rows, self._plan.target)

    async def _update(self, assignments: Assignments, rows: Batch) -> None:
        slot = assignments.projection.added
        for at, one in enumerate(assignments.plan.assignments):
            field = one.target.field
            if one.value is None and field is not None and field.sequence:
                numbers = [None] * rows.size
                await fill(self._transaction, self._call, field.sequence, numbers, None)
                numbered = zip(rows[slot], numbers, strict=True)
                rows = rows.beside({slot: [(*row[:at], number, *row[at + 1 :]) for row, number in numbered]})
        await self._claim(rows)
        await self._applier.update(rows, assignments)

    def _insertion(self, clause: When, feed: Feed) -> _Action:
        transaction = self._transaction
        namespace = self._namespace
        record = self._record
        command = pb.InsertCommand(columns=clause.written.columns, overriding=clause.written.overriding)
        call = self._call.part(pb.Request(insert=command, mode=self._call.request.mode))
        convert = Converter(transaction, call, namespace, record, len(clause.values))
        values = clause.values or [None] * len(convert.named)
        if len(values) != len(convert.named):
            raise errors.error(errors.SYNTAX, "the number of values in INSERT must match the number of columns")
        builder = feed.first.context.builder
        builder.clause = "MERGE"
        bindings: Bindings = {}
        items = [
            Item(builder.bind(defaults.DEFAULT)) if node is None else for_column(builder, node, field, bindings)
            for node, field in zip(values, convert.fields, strict=True)
        ]
        projection = Projection(feed, items)

        def is_inserted(node: Node, path: Sequence[str]) -> bool:
            given = dict(zip(convert.named, values, strict=True)).get(".".join(path) or VALUE)
            if given is not None and not lossy_casts([given], bindings):
                given = bare(given)
            return given is not None and given.identity == node.identity

        async def write(rows: Batch) -> None:
            proposed = await convert.rows(transaction, call, rows[projection.added])
            conflicts = Conflicts(transaction, call, namespace, record, self._now)
            if len(self.updates) == 1:
                conflicts.inserted = UpsertFacts(self.updates[0].effects, is_inserted)
            await self._applier.insert(proposed, conflicts, insert.default_end(call, record, self._now))

        return _Action(projection, write)
