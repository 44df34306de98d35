"""Find the pairs that an UPDATE or DELETE changes."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack
from typing import Any

from kvql import errors
from kvql.names import METADATA
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import WRITE
from kvql_server.engines.base import Page
from kvql_server.request.context import Call
from kvql_server.sql.costing import starts, total_steps
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.access_path import FULL
from kvql_server.sql.expressions.misspelt_names import ANY, TRUE, mentions
from kvql_server.sql.expressions.scope import is_meant, source_of
from kvql_server.sql.expressions.trees import Reference, of_slot
from kvql_server.sql.planning.given import STRANGERS, Clause, Operands, operands
from kvql_server.sql.planning.opening import STATEMENT
from kvql_server.sql.planning.queries import Planner
from kvql_server.statements.constraints import defaults
from kvql_server.statements.read.planned import planned
from kvql_server.statements.write import targets
from kvql_server.statements.write.batches import Command
from kvql_server.statements.write.wrong_names import Suspect, WrongNames, check_item
from kvql_server.transaction import Transaction


class Search:
    """The plan that finds the pairs, and for each the operands that the statement reads from other sources. ``builder``
    has translated WHERE, and is ready for SET."""

    def __init__(
        self, transaction: Transaction, call: Call, planner: Planner, plan: Operands, where: pb.Expression
    ) -> None:
        assert plan.target is not None and plan.scan is not None
        self.transaction, self.call, self.planner, self.plan = transaction, call, planner, plan
        self.target, self.scan, table = plan.target, plan.scan, plan.target.table
        self.namespace, self.record, self.path = table.namespace, table.record, plan.scan.path
        self.is_alone = len(planner.queries) == 1 and len(planner.queries[STATEMENT].sources) == 1
        """Whether the statement has neither subqueries nor other sources."""
        self._where = where
        self._values: dict[str, tuple[Any, ...]] = {}
        self.variables: list[str] = []
        """The names under which generated code finds the operands, by the key of the pair."""
        self.builder = builder = planner.context.builder
        tables = () if self.is_alone else {one.table.namespace for one in planner.pairs}
        self._names = {namespace: WrongNames(transaction, call, namespace, builder) for namespace in tables}
        name, elsewhere = plan.target.name, builder.scope.elsewhere
        renamed = {} if name == self.namespace else {self.namespace: name}
        builder.scope = Scope.of(
            name, self.record, call.dialect, strangers=STRANGERS, renamed=renamed, elsewhere=elsewhere, is_written=True
        )
        # SET has the pair in ``e``. A field that WHERE reads too must have one reader, which knows whether it exists.
        value = f"{plan.target.entries.code}.value"
        builder.paths |= {("e.value", steps): path for (code, steps), path in builder.paths.items() if code == value}
        self.give(builder)

    @classmethod
    async def of(
        cls, transaction: Transaction, call: Call, command: Command, closing: ExitStack, *, of_history: bool = False
    ) -> Search:
        """Check the user's rights, and plan the search. ``closing`` closes what is opened. A search ``of_history`` only
        filters the earlier states that the caller puts into ``scan.given``."""
        namespace, has_batches = call.namespace(command.namespace), command.HasField("batch_size")
        record = await call.access.existing(transaction, call.principal, namespace, WRITE)
        if has_batches and (call.request.queries or command.sources):
            hint = "leave out BATCHES: each commit would change what the other sources return"
            raise errors.error(
                errors.NOT_SUPPORTED, "BATCHES is not supported with subqueries, FROM or USING", hint=hint
            )
        is_update = isinstance(command, pb.UpdateRowsCommand)
        assigned = command.assignments if isinstance(command, pb.UpdateRowsCommand) else ()
        expressions = [
            *[one.expression for one in assigned],
            command.where,
            *[one.expression for one in command.returning],
        ]
        *bases, base = starts(expressions, 0)
        clauses = [
            Clause(*both, is_update and at > len(assigned))
            for at, both in enumerate(zip(expressions, bases, strict=True))
        ]
        where = clauses.pop(len(assigned))
        if record.fields and (call.request.queries or command.sources):
            # SET reads the word DEFAULT itself, and the plan would take it for a column
            clauses = [one for one in clauses if one.is_after or not defaults.is_word(one.expression)]
        if call.request.queries or command.sources:
            clauses += [Clause(index, 0) for one in assigned for index in targets.computed(one)]
        kind = pb.Source.HISTORY if of_history else pb.Source.NAMESPACE
        query = pb.SelectCommand(sources=[pb.Source(kind=kind, name=namespace, alias=command.alias)])
        if command.sources:
            query.sources.extend([*command.sources, pb.Source(kind=pb.Source.INNER)])
        steps = range(base, base + total_steps([one for source in command.sources for one in source.expressions]))
        condition = where if command.HasField("where") else None

        def plan(planner: Planner) -> Operands:
            builder = planner.context.builder
            builder.writes, builder.clause = True, "WHERE"
            builder.defers = None if call.request.queries or command.sources else False
            found = operands(planner, clauses, condition, is_given=has_batches or of_history)
            builder.defers = None
            return found

        planner, found = await planned(transaction, call, query, steps, closing, plan)
        return cls(transaction, call, planner, found, where.expression)

    def give(self, builder: Builder) -> None:
        """Let a builder read the operands. Its code must have the key of a pair in ``k``."""
        self.variables.append(values := builder.bind(self._values))
        slots = enumerate(self.plan.slots.items())
        builder.given = {name: of_slot(builder, slot, f"{values}[k][{at}]") for at, (name, slot) in slots}

    async def pages(self) -> AsyncIterator[Page]:
        """Yield the pairs. If the statement reads others too, all are found before the first is changed."""
        last, slots, target = self.plan.last, self.plan.slots, self.target
        if self.is_alone:
            async for whole in last.batches():
                async for batch in whole.listed(target.slots, last.work):
                    yield Page(batch[target.keys], batch[target.entries])
            return
        keeper = last.twin(last.context.memory.part())  # the memory of ``last`` is only for its own work
        found = await keeper.gathered(last.batches(), [*target.slots, *slots.values()])
        async for batch in found.pieces((), last.work):
            self._values.clear()
            self._values.update(zip(batch[target.keys], batch.rows(list(slots.values())), strict=True))
            yield Page(batch[target.keys], batch[target.entries])

    async def check_names(self) -> None:
        """Raise 42703 if the choice of the pairs depends on a field that no pair of its namespace has."""
        for reference, parts, suspect in () if self.is_alone else self._suspects():
            if reference.columns is None:
                check_item(suspect, parts[: len(parts) - len(reference.found.path)])
                continue
            source = next(one for one in self.planner.pairs if reference.slot in one.slots)
            table, is_metadata = source.table, reference.found.path[0].lower() in METADATA
            if source is self.plan.target and self.path.keys is not None and not is_metadata:
                continue  # a statement that names its keys can use new fields
            await self._names[table.namespace].refuse(suspect, None if table.is_current else table.read(FULL, "key"))

    def _suspects(self) -> Iterator[tuple[Reference, Sequence[str], Suspect]]:
        """Yield the fields that no row had, each with its meaning and with its name as it is written."""
        paths = self.planner.context.builder.paths
        if all(path.found or not path.asked for path in paths.values()):
            return
        for expression, base, names in [one for one in self.planner.binder.bound if one.names]:
            for mention in mentions(expression, TRUE if expression is self._where else ANY):
                reference = names[mention.at].reference if mention.at in names else None
                while reference is not None and reference.slot.origin is not None and not reference.found.path:
                    reference = reference.slot.origin
                if reference is None or not mention.decides or not reference.found.path:
                    continue
                slot, found, columns, _ = reference
                code = slot.code if columns is None else source_of(columns, found)[0]
                field = paths.get((code, (*found.path, *mention.inside)))
                if field is not None and field.asked and not field.found and not is_meant(mention.parts, found.path):
                    yield reference, mention.parts, Suspect.of(field, base + mention.at + 1)
