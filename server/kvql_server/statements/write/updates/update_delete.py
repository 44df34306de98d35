"""Carry out UPDATE … SET and DELETE FROM. Each changes all pairs that match a condition, in one commit."""

from __future__ import annotations

import time
from collections.abc import AsyncIterator
from contextlib import ExitStack
from functools import partial
from itertools import repeat

from kvql import errors
from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import WRITE
from kvql_server.engines.base import Page
from kvql_server.request import time_slices
from kvql_server.request.context import Call
from kvql_server.sql import expressions
from kvql_server.sql.costing import total_steps
from kvql_server.sql.expressions import collection_misuse_notices
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.planning import assignment_targets, write_plans
from kvql_server.sql.planning.queries import Planner
from kvql_server.sql.planning.write_plans import ChangePlan
from kvql_server.sql.planning.writes import from_clause
from kvql_server.sql.scans.explain import Stage, explained, with_totals
from kvql_server.statements.read.metadata_name_hints import correct_hints, refuse_hidden_fields
from kvql_server.statements.write import batches
from kvql_server.statements.write.batches import Batches
from kvql_server.statements.write.pair_validation import Admission
from kvql_server.statements.write.planning import freeze_for, plan_write
from kvql_server.statements.write.returning import Returning
from kvql_server.statements.write.row_writer import Applier
from kvql_server.statements.write.updates.assignments import Assignments, time_of
from kvql_server.statements.write.wrong_names import Earlier, PlannedNames
from kvql_server.transaction import Transaction


class Change:
    """An UPDATE or DELETE, planned and translated. ``assignments`` is None for DELETE."""

    def __init__(self, planner: Planner, plan: ChangePlan, command: batches.Command) -> None:
        self.planner = planner
        self.plan = plan
        self.command = command
        self.transaction = transaction = planner.context.transaction
        self.call = call = planner.context.call
        self.builder = planner.context.builder
        self.namespace = plan.target.table.namespace
        self.record = plan.target.table.record
        self._is_alone = len(planner.queries) == 1 and not command.sources
        """Whether the statement has neither subqueries nor other sources."""
        self.builder.scope.fields = self.record.fields
        self.assignments: Assignments | None = None
        if plan.setting is not None:
            admission = Admission(transaction, call, self.namespace, self.record)
            self.assignments = Assignments(plan.setting, admission, time_of(transaction, call))
        self.deciding = list(self.builder.paths.values())
        """The fields that decide what is written, unlike those that only RETURNING reads."""
        returning = None if plan.returning is None else Returning(plan.returning)
        self.applier = Applier(transaction, call, self.namespace, self.record, returning)

    @classmethod
    async def of(
        cls,
        transaction: Transaction,
        call: Call,
        command: batches.Command,
        closing: ExitStack,
        *,
        of_history: bool = False,
    ) -> Change:
        """Check the user's rights, and plan the statement. ``closing`` closes what is opened. A plan ``of_history``
        only filters the earlier states that the caller passes to ``found``."""
        namespace, has_batches = call.namespace(command.namespace), command.HasField("batch_size")
        if isinstance(command, pb.UpdateRowsCommand) and command.lease_ms:
            from kvql_server.statements import queue_rules

            await queue_rules.check_take(transaction, call, namespace)
        else:
            await call.access.existing(transaction, call.principal, namespace, WRITE)
        if has_batches and (call.request.queries or command.sources):
            hint = "remove BATCHES, because each batch could change the rows that the next one reads"
            raise errors.error(
                errors.NOT_SUPPORTED, "BATCHES is not supported with subqueries, FROM or USING", hint=hint
            )
        sources = from_clause(command, namespace, of_history=of_history)
        planning = partial(write_plans.change, command=command, is_given=has_batches or of_history)
        planner, plan = await plan_write(transaction, call, command, sources, closing, planning)
        if plan.returning is not None:
            freeze_for(planner, plan.returning.feed)
        return await time_slices.aside(call.work, _steps(command), lambda: cls(planner, plan, command))

    def stages(self) -> list[Stage]:
        command = self.command
        name, detail = "delete", f"from namespace {self.namespace}"
        if isinstance(command, pb.UpdateRowsCommand):
            name = "update"
            detail = ", ".join(map(assignment_targets.shown, command.assignments))
        return [*self.plan.last.stages(), Stage(name, detail + batches.shown(command), target=self.namespace)]

    async def found(self, given: Page | None = None) -> AsyncIterator[Batch]:
        """Yield the rows to change. With ``given``, search only among these pairs."""
        last, slots = self.plan.last, self.plan.slots
        self.plan.scan.given = given
        if self._is_alone:
            async for whole in last.batches():
                async for batch in whole.listed(slots, last.work):
                    self._note_summaries(batch)
                    yield batch
            return
        async for batch in self.found_first():  # the other sources must not see the writes
            yield batch

    async def found_first(self) -> AsyncIterator[Batch]:
        """Yield the rows to change, but find them all before the first is changed."""
        last, slots = self.plan.last, self.plan.slots
        keeper = last.twin(last.context.memory.part())  # the memory of ``last`` is only for its own work
        async for batch in (await keeper.gathered(last.batches(), slots)).pieces((), last.work):
            self._note_summaries(batch)
            yield batch

    def _note_summaries(self, rows: Batch) -> None:
        if self.record.has_collections:
            slot = self.plan.target.entries
            collection_misuse_notices.note_chosen(self.builder, self.plan.programs, slot, rows[slot])

    async def write(self, given: Page | None = None) -> int:
        """Change the pairs that ``found`` yields, and return their number."""
        before = self.applier.count
        if given is None and self._may_use_columns():
            await self._write_columns()
        else:
            async for rows in self.found(given):
                await self._write_rows(rows, is_chosen=given is not None)
        return self.applier.count - before

    async def _write_rows(self, rows: Batch, *, is_chosen: bool = False) -> None:
        target = self.plan.target
        if is_chosen or not self.transaction.abilities.has_snapshots:
            chosen = list(zip(rows[target.keys], rows[target.entries], repeat(None)))
            self.transaction.reading.choose(self.namespace, chosen)
        if self.assignments is None:
            await self.applier.delete(rows, target)
            return
        async for batch in self.assignments.projection.batches(rows):
            await self.applier.update(batch, self.assignments)

    def _may_use_columns(self) -> bool:
        is_plain = self._is_alone and self.plan.returning is None and not self.record.has_collections
        return is_plain and self.transaction.writes.new_file is not None

    async def _write_columns(self) -> None:
        """Do the same as ``write``, but create no object for a row wherever the scan has vectors."""
        last = self.plan.last
        self.plan.scan.given = None
        async for whole in last.batches():
            async for rest in self.applier.change_columns(whole, self.plan.target, self.assignments):
                async for rows in rest.listed(self.plan.slots, last.work):
                    await self._write_rows(rows)

    def result(self) -> Result:
        return self.applier.result()

    async def write_checked(self, some: Batches | None = None, *, earlier: Earlier | None = None) -> None:
        """Change the pairs. Raise 42703 if the statement depends on a field that no pair has."""
        if some is not None and some.pairs:  # an earlier commit of the same statement has checked the names
            await some.write(self)
            expressions.refuse_mistakes(self.builder)
            return
        await refuse_hidden_fields(self.planner.context)
        new_fields = None if self.assignments is None else self.assignments.new_fields
        may_add_fields = new_fields is not None and bool(new_fields.missing)
        names = PlannedNames(
            self.planner, self.plan, is_alone=self._is_alone, earlier=earlier, may_add_fields=may_add_fields
        )
        try:
            await (self.write() if some is None else some.write(self))
        except Error as e:
            if self.transaction.writes.is_full and not self.command.members:
                batches.suggest(self.call, self.command, self.record, e)
            # a misspelt field name may have caused the error, and then the error about the name is more useful
            await names.check_target(1)
            raise
        count = self.applier.count
        if some is None or count or some.is_last:
            await names.check_target(count)
        if count:
            await names.check_others(self.command)
        if some is None or count or some.is_last:
            await names.check_spelling(count, new_fields)
        if new_fields is not None:
            await names.check_new_fields(new_fields)
        expressions.refuse_mistakes(self.builder)

    async def check_names(self, matches: int, earlier: Earlier) -> None:
        """Raise 42703 if the rows that ``found`` has yielded depend on a field that no pair has or had."""
        names = PlannedNames(self.planner, self.plan, is_alone=self._is_alone, earlier=earlier)
        if self.plan.path.keys is None:  # a statement that names its keys cannot reach others by mistake
            await names.check_target(matches)
        await names.check_others(self.command)
        await names.check_spelling(matches)
        expressions.refuse_mistakes(self.builder)


def _class_for(command: batches.Command) -> type[Change]:
    if not command.members:
        return Change
    if command.HasField("batch_size"):
        hint = "remove BATCHES; to change fewer members at a time, add a WHERE clause"
        raise errors.error(errors.NOT_SUPPORTED, "BATCHES is not supported with MEMBERS OF", hint=hint)
    from kvql_server.statements.write.collections.changing import MemberChange

    return MemberChange


def _steps(command: batches.Command) -> int:
    assigned = command.assignments if isinstance(command, pb.UpdateRowsCommand) else ()
    return total_steps([part.expression for part in (*assigned, *command.returning)])


async def change(
    transaction: Transaction, call: Call, some: Batches | None = None, *, written_keys: list[str] | None = None
) -> Result:
    """Carry out ``UPDATE ns SET …`` or ``DELETE FROM ns …``. ``some`` chooses the pairs of one commit if the statement
    has BATCHES. ``written_keys`` collects the keys of the written rows."""
    request = call.request
    command = request.update_rows if request.HasField("update_rows") else request.delete_rows
    batches.check(call, command)
    with ExitStack() as closing:
        made = await _class_for(command).of(transaction, call, command, closing)
        made.applier.written_keys = written_keys
        if made.assignments is not None or request.mode:
            transaction.will_read(("value", "key.ttl"))
        if request.mode == pb.MODE_EXPLAIN:
            return explained(made.stages())
        if some is not None and made.assignments is not None:
            some.new_fields = made.assignments.new_fields = some.new_fields or made.assignments.new_fields
        started = time.perf_counter()
        await made.write_checked(some)
    count = made.applier.count
    if request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals(made.stages(), count, started)
    if some is not None:
        return some.result(count)
    result = made.result()
    result.notices = expressions.notices(made.builder)
    await correct_hints(transaction, call, made.namespace, result.notices)
    return result
