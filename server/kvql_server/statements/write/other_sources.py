"""Find the pairs for an UPDATE or DELETE that has subqueries, FROM or USING."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import ExitStack
from itertools import accumulate
from typing import Any

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import Page
from kvql_server.expressions import Builder
from kvql_server.expressions.misspelt_names import ANY, TRUE, mentions
from kvql_server.expressions.scope import is_meant, source_of
from kvql_server.expressions.trees import of_slot
from kvql_server.planning.given import Clause, Operands, operands
from kvql_server.planning.queries import Planner
from kvql_server.request.context import Call
from kvql_server.statements.read.planned import planned
from kvql_server.statements.write import targets
from kvql_server.statements.write.batches import Command
from kvql_server.statements.write.wrong_names import Suspect, WrongNames
from kvql_server.transaction import Transaction


class OtherSources:
    """The plan that finds the pairs, and for each the operands that the statement reads from other sources."""

    def __init__(self, transaction: Transaction, call: Call, planner: Planner, plan: Operands, where_base: int) -> None:
        self.planner, self.plan = planner, plan
        self._where_base = where_base
        self._values: dict[str, tuple[Any, ...]] = {}
        builder = planner.context.builder
        tables = {one.table.namespace for one in planner.pairs if one.table.is_current}
        self._names = {namespace: WrongNames(transaction, call, namespace, builder) for namespace in tables}

    @classmethod
    async def of(
        cls, transaction: Transaction, call: Call, namespace: str, command: Command, closing: ExitStack
    ) -> OtherSources:
        if command.HasField("batch_size"):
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
        *bases, base = accumulate([len(one.steps) for one in expressions], initial=0)
        clauses = [
            Clause(*both, is_update and at > len(assigned))
            for at, both in enumerate(zip(expressions, bases, strict=True))
        ]
        where = clauses.pop(len(assigned))
        clauses += [Clause(index, 0) for one in assigned for index in targets.computed(one)]
        query = pb.SelectCommand(sources=[pb.Source(kind=pb.Source.NAMESPACE, name=namespace, alias=command.alias)])
        if command.sources:
            query.sources.extend([*command.sources, pb.Source(kind=pb.Source.INNER)])
        steps = range(base, base + sum([len(one.steps) for source in command.sources for one in source.expressions]))
        condition = where if command.HasField("where") else None

        def plan(planner: Planner) -> Operands:
            planner.context.builder.writes, planner.context.builder.clause = True, "WHERE"
            return operands(planner, clauses, condition)

        planner, found = await planned(transaction, call, query, steps, closing, plan)
        return cls(transaction, call, planner, found, where.base)

    def give(self, builder: Builder) -> None:
        """Let a builder read the operands. Its code must have the key of a pair in ``k``."""
        values = builder.bind(self._values)
        slots = enumerate(self.plan.slots.items())
        builder.given = {name: of_slot(builder, slot, f"{values}[k][{at}]") for at, (name, slot) in slots}

    async def pages(self) -> AsyncIterator[Page]:
        """Yield the pairs. All are found before the first is changed."""
        last, slots, target = self.plan
        assert target is not None
        found = await last.gathered(last, [*target.slots, *slots.values()])
        async for batch in found.pieces((), last.work):
            self._values.clear()
            self._values.update(zip(batch[target.keys], batch.rows(list(slots.values())), strict=True))
            yield Page(batch[target.keys], batch[target.entries])

    async def check_names(self) -> None:
        """Raise 42703 if the choice of the pairs depends on a field that no pair of its namespace has."""
        for namespace, suspect in self._suspects():
            await self._names[namespace].refuse(suspect)

    def _suspects(self) -> Iterator[tuple[str, Suspect]]:
        paths = self.planner.context.builder.paths
        if all(path.found or not path.asked for path in paths.values()):
            return
        for expression, base, names in [one for one in self.planner.binder.bound if one.names]:
            for mention in mentions(expression, TRUE if base == self._where_base else ANY):
                reference = names[mention.at].reference if mention.at in names else None
                while reference is not None and reference.slot.origin is not None:
                    reference = reference.slot.origin
                if reference is None or reference.columns is None or not mention.decides:
                    continue
                found, code = reference.found, source_of(reference.columns, reference.found)[0]
                field = paths.get((code, (*found.path, *mention.inside)))
                table = next(one.table for one in self.planner.pairs if reference.slot in one.slots)
                if field is None or field.found or not field.asked or not found.path or not table.is_current:
                    continue
                if not is_meant(mention.parts, found.path):
                    yield table.namespace, Suspect.of(field, base + mention.at + 1)
