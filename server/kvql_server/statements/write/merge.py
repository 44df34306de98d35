"""Carry out MERGE. Each WHEN clause becomes a SELECT of the rows that it applies to, with the values that it writes.
All these are read before the first write."""

from __future__ import annotations

import time
from collections.abc import Sequence
from copy import copy
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import Field, Namespace
from kvql_server.request.context import PIECE_ROWS, Call
from kvql_server.sql.expressions import Builder, Scope, encoding
from kvql_server.sql.expressions.decoding import lone
from kvql_server.sql.expressions.postgres import jsons
from kvql_server.sql.expressions.trees import Slot
from kvql_server.sql.reading.explain import Stage, explained, with_totals
from kvql_server.statements.constraints import defaults
from kvql_server.statements.read import select as reading
from kvql_server.statements.write import insert
from kvql_server.statements.write.admission import Admission
from kvql_server.statements.write.assignments import Assignments, time_of
from kvql_server.statements.write.insert_rows import Converter, row_caster
from kvql_server.statements.write.sequences import fill, whole
from kvql_server.transaction import Transaction

_CLAUSES_MAX: Final = 32


async def merge(transaction: Transaction, call: Call) -> Result:
    command, started = call.request.merge, time.perf_counter()
    if command.returning:
        raise errors.error(errors.NOT_SUPPORTED, "MERGE does not support RETURNING")
    if len(command.clauses) > _CLAUSES_MAX:
        raise errors.error(errors.TOO_COMPLEX, f"MERGE has at most {_CLAUSES_MAX} WHEN clauses")
    namespace = call.namespace(command.namespace)
    record = await call.access.existing(transaction, call.principal, namespace, WRITE)
    made = _Merge(transaction, call, namespace, record)
    try:
        found = [(one, await made.rows(at)) for at, one in enumerate(command.clauses) if one.action != "NOTHING"]
        made.stages.append(Stage("merge", f"into namespace {namespace}", target=namespace))
        if call.request.mode == pb.MODE_EXPLAIN:
            return explained(made.stages)
        for clause, rows in sorted(found, key=lambda both: not both[0].matched):
            await (made.change if clause.matched else made.insert)(clause, rows)
    except errors.Error as e:
        e.item = e.part = 0  # these would be positions in the queries, not in the statement
        raise
    count = sum([len(one.rows) for _, one in found])
    if call.request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals(made.stages, count, started)
    return Result(row_count=count, notices=list(dict.fromkeys(made.notices)))


class _Found(NamedTuple):
    """The rows for a clause: the key of the matched pair, and then the values to write. DEFAULT has no slot."""

    rows: list[Any]
    slots: list[Slot | None]


class _Merge:
    def __init__(self, transaction: Transaction, call: Call, namespace: str, record: Namespace) -> None:
        self._transaction, self._call, self._command = transaction, call, call.request.merge
        self._namespace, self._record, self._changed = namespace, record, set[str]()
        self.stages: list[Stage] = []
        self.notices: list[Notice] = []

    def _is_default(self, expression: pb.Expression) -> bool:
        return bool(self._record.fields) and defaults.is_word(expression)

    async def rows(self, at: int) -> _Found:
        command, clause, inner = self._command, self._command.clauses[at], copy(self._call)
        if clause.action not in (("UPDATE", "DELETE") if clause.matched else ("INSERT",)):
            raise errors.error(errors.SYNTAX, "WHEN MATCHED can update or delete, and WHEN NOT MATCHED can insert")
        earlier = [one for one in command.clauses[:at] if one.matched == clause.matched]
        if not all(one.HasField("condition") for one in earlier):
            raise errors.error(errors.SYNTAX, "unreachable WHEN clause specified after unconditional WHEN clause")
        tests = [encoding.applied(pb.OP_DISTINCT, [one.condition, encoding.constant(True)]) for one in earlier]
        tests += [clause.condition] * clause.HasField("condition")
        inner.places, request = {}, pb.Request()
        request.CopyFrom(self._call.statement)
        request.mode = pb.MODE_RUN if request.mode == pb.MODE_DRY_RUN else request.mode
        inner.request = inner.statement = request
        query, key = request.select, encoding.constant(1)
        query.sources.extend(command.sources)
        target = pb.Source(kind=pb.Source.NAMESPACE, name=self._namespace, alias=command.alias)
        # The target's columns must not be visible for INSERT. But documents would take every name in a subquery.
        if clause.matched or not self._record.fields:
            kind = pb.Source.INNER if clause.matched else pb.Source.LEFT
            query.sources.extend([target, pb.Source(kind=kind, expressions=[command.condition])])
            names = [command.alias or self._namespace, "key", "key"]
            key = encoding.column(names)
            tests[:0] = [] if clause.matched else [encoding.applied(pb.OP_IS_NULL, [key])]
        else:
            tests.insert(0, encoding.applied(pb.OP_NOT, [encoding.exists(len(request.queries))]))
            request.queries.add(sources=[target], where=command.condition, projections=[pb.Projection(expression=key)])
        if tests:
            query.where.CopyFrom(tests[0] if len(tests) == 1 else encoding.applied(pb.OP_AND, tests))
        values = [key, *clause.values, *self._assigned(clause)]
        skipped = list(map(self._is_default, values))
        for number, value in enumerate(values):
            query.projections.add(expression=key if skipped[number] else value)
        slots: list[Slot] = []
        result = await whole(await reading.select(self._transaction, inner, self.stages, slots), inner)
        self.notices += result.notices
        rows: list[Any] = list(result.rows)
        if request.mode != pb.MODE_EXPLAIN and any(skipped):
            rows = [[defaults.DEFAULT if skipped[at] else one for at, one in enumerate(row)] for row in rows]
        return _Found(rows, [None if skipped[at] else slot for at, slot in enumerate(slots)])

    def _assigned(self, clause: pb.MergeClause) -> list[pb.Expression]:
        """Return the expressions of SET. As in UPDATE, a quoted constant for a part of a JSON column is JSON."""
        expressions = [one.expression for one in clause.assignments]
        if not expressions or not self._call.dialect.has_json_scalars:
            return expressions
        for at, target in enumerate(self._assignments(clause).targets):
            constant = lone(expressions[at], (pb.OP_CONSTANT,))
            if target.is_in_json and constant and type(constant.value) is str and jsons.is_json(constant.value):
                expressions[at] = encoding.applied(pb.OP_CAST, [expressions[at]], "jsonb")
        return expressions

    async def _cast(self, found: _Found, fields: Sequence[Field | None]) -> list[Any]:
        """Return the rows of a clause, with the values in the types of their fields."""
        cast = row_caster(self._call, self._transaction.time, found.slots, [None, *fields]) or list
        return [row async for some in self._call.work.pieces(found.rows, PIECE_ROWS) for row in cast(some)]

    async def _numbered(self, rows: list[Any], fields: Sequence[Field | None]) -> list[Any]:
        """Replace DEFAULT by the next numbers, in the fields that have a sequence."""
        for at, field in enumerate(fields, 1):
            if field is not None and field.sequence and rows and rows[0][at] is defaults.DEFAULT:
                await fill(self._transaction, self._call, field.sequence, numbers := [None] * len(rows), None)
                rows = [(*row[:at], number, *row[at + 1 :]) for row, number in zip(rows, numbers, strict=True)]
        return rows

    async def change(self, clause: pb.MergeClause, found: _Found) -> None:
        transaction, call, namespace = self._transaction, self._call, self._namespace
        assignments = self._assignments(clause) if clause.action == "UPDATE" else None
        fields = [] if assignments is None else [target.declared for target in assignments.targets]
        rows = await self._numbered(await self._cast(found, fields), fields)
        if assignments is None and self._record.children and call.dialect.acts_on_replaced_parents:
            transaction.checks.watch_replacements()
        async for some in call.work.pieces(rows, 64):
            entries = await transaction.get_many(namespace, [row[0] for row in some])
            for (key, *values), entry in zip(some, entries, strict=True):
                if key in self._changed or entry is None:
                    hint = "let at most one source row match each target row"
                    raise errors.error(
                        errors.MORE_THAN_ONE_ROW, "MERGE command cannot affect row a second time", hint=hint
                    )
                self._changed.add(key)
                if assignments is None:
                    transaction.delete(namespace, key)
                else:
                    transaction.put(namespace, key, *assignments.apply(key, entry, assignments.with_paths(values)))

    def _assignments(self, clause: pb.MergeClause) -> Assignments:
        """Return the targets of SET. The query has computed their values."""
        transaction, call, given = self._transaction, self._call, pb.MergeClause(assignments=clause.assignments)
        for one in given.assignments:
            if not self._is_default(one.expression):
                one.expression.CopyFrom(encoding.constant(None))
        scope = Scope.of(self._command.alias or self._namespace, self._record, call.dialect)
        admission = Admission(transaction, call, self._namespace, self._record)
        builder = Builder.of(call, scope, transaction.time, places=False)
        made = Assignments(builder, given.assignments, admission, 0, time_of(transaction, call))
        if any(isinstance(step, pb.Expression) for target in made.targets for step in target.rest):
            raise errors.error(errors.NOT_SUPPORTED, "in MERGE, SET supports only constants in brackets")
        return made

    async def insert(self, clause: pb.MergeClause, found: _Found) -> None:
        transaction, call, namespace, record = self._transaction, copy(self._call), self._namespace, self._record
        command = pb.InsertCommand(columns=clause.columns, overriding=clause.overriding)
        call.request = pb.Request(insert=command, mode=call.request.mode)
        convert = Converter(transaction, call, namespace, record, len(clause.values))
        if len(clause.values) not in (0, width := len(convert.named)):
            raise errors.error(errors.SYNTAX, "INSERT needs as many values as there are columns")
        now = time_of(transaction, call)
        conflicts = insert.Conflicts(transaction, call, namespace, record, 0, now)
        rows = await self._cast(found, convert.fields[: len(clause.values)])
        proposed = await convert.rows(transaction, call, [row[1:] or [defaults.DEFAULT] * width for row in rows])
        await insert.write_rows(
            transaction, call, namespace, conflicts, proposed, insert.default_end(call, record, now)
        )
