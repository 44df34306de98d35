"""Run the phases of RESTORE REVISION, also for DRY RUN and EXPLAIN."""

from __future__ import annotations

import time
from collections.abc import Hashable

from kvql import errors
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Subject
from kvql_server.engines.base import Compacted
from kvql_server.request.context import Call
from kvql_server.sql.reading.explain import Stage, explained, with_totals
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.statements.undoing import definitions, moves, rights, sequences
from kvql_server.statements.undoing.catalogs import Id, open_table
from kvql_server.statements.undoing.commits import Commits
from kvql_server.statements.undoing.dependencies import Dependencies
from kvql_server.statements.undoing.installing import Installation
from kvql_server.statements.undoing.report import COLUMNS, Again, Conflict, Report
from kvql_server.statements.undoing.rows import Undos
from kvql_server.statements.undoing.schemas import SchemaUndo
from kvql_server.statements.undoing.validating import Validation
from kvql_server.transaction import Transaction
from kvql_server.transaction.statement_writes import StatementWrites
from kvql_server.transaction.write_set import Mark


async def restore_revision(transaction: Transaction, call: Call) -> Result:
    """Carry out ``RESTORE REVISION``. The row count is the number of pairs that were written or deleted."""
    started = time.perf_counter()
    user = await call.access.subject(transaction, call.principal)
    command = call.request.restore_revision
    if command.HasField("where") or command.counters or command.on_conflict == command.KEEP_LATER:
        raise errors.error(errors.NOT_SUPPORTED, "WHERE, COUNTERS and KEEP LATER are not supported yet")
    undo = Undo(transaction, call, command, user)
    try:
        needs = await undo.prepare()
        stages = [Stage("restore", f"{undo.commits.title} in {need.relation.title}") for need in needs]
        if call.request.mode == pb.MODE_EXPLAIN:
            return explained(stages)
        result = await undo.run()
    except Compacted:  # the engine's message may name a namespace that the user must not know
        raise undo.commits.missing("the history does not reach back so far") from None
    return with_totals(stages, result.row_count, started) if call.request.mode == pb.MODE_EXPLAIN_ANALYZE else result


class Undo:
    def __init__(self, transaction: Transaction, call: Call, command: pb.RestoreRevisionCommand, user: Subject) -> None:
        self._transaction = transaction
        self._call = call
        self._schema = Schema(transaction, call)
        self.commits = Commits(transaction, call, command, user)
        self._changed: list[Id] = []
        self._defines = False

    async def prepare(self) -> list[rights.Need]:
        """Find what the commits changed, and check the history and the user's rights."""
        commits = self.commits
        await commits.read()
        self._schemas = SchemaUndo(self._schema, commits)
        self._schemas.check_rights()
        self._changed = definitions.changed_by(commits)
        self._defines = bool(self._changed) or any(
            map(sequences.is_changed, sequences.matched(commits.catalogs).values())
        )
        if not (self._defines or commits.written or self._schemas.has_changes):
            raise commits.unknown()
        return await rights.check(commits, self._changed)

    async def run(self) -> Result:
        transaction = self._transaction
        is_dry = self._call.request.mode == pb.MODE_DRY_RUN
        read_only, counted = transaction.read_only, transaction.statement_writes
        if is_dry:  # its writes are taken back, so a read-only transaction may make them
            transaction.read_only = False
            transaction.statement_writes = StatementWrites()
        mark = transaction.writes.mark()
        try:
            with transaction.names.unrestricted():
                report = await self._attempts(mark)
                if not is_dry:
                    return Result(row_count=report.pairs, notices=report.notices)
                assert transaction.statement_writes is not None
                changes = await transaction.statement_writes.count({}, self._call.work.turn)
                await self._take_back(mark)
                return Result(COLUMNS, report.rows, len(report.rows), notices=report.notices, changes=changes)
        finally:
            transaction.read_only = read_only
            transaction.statement_writes = counted
            transaction.writes.forget()

    async def _attempts(self, mark: Mark) -> Report:
        withdrawn: dict[Hashable, Conflict] = {}
        while True:
            report = Report(self._call, self.commits.title, withdrawn)
            try:
                await self._attempt(report)
            except Again:
                await self._take_back(mark)
            else:
                report.finish()
                report.notices += self.commits.notices
                if self.commits.lacks_definitions:
                    message = "an earlier release kept no history of definitions: only its changes of rows are undone"
                    report.notices.append(Notice(message))
                return report

    async def _take_back(self, mark: Mark) -> None:
        transaction = self._transaction
        for _ in transaction.writes.back_to(mark):
            await self._call.work.pause()
        if transaction.statement_writes is not None:
            transaction.statement_writes.clear()
        transaction.checks.forget()
        for name, record, _ in self.commits.catalogs.now.live.values() if self._defines else ():
            open_table(transaction, name, record)

    async def _attempt(self, report: Report) -> None:
        schema, commits = self._schema, self.commits
        await self._schemas.begin(report)
        target = definitions.Target(commits, report)
        installation = Installation(schema, commits, target, report)
        installed = []
        if self._defines:
            await target.merge(self._changed)
            installed = await installation.run()
        await self._schemas.rename_labels({id: target.relations[id].name for id in installed})
        await installation.note_values(installed)
        for id in commits.written:
            if id in commits.catalogs.after.live and id in commits.catalogs.now.dropped and id not in report.withdrawn:
                report.skip(Conflict(commits.catalogs.now.dropped[id].name, "it was dropped later"))
        ids = [id for id in dict.fromkeys([*commits.written, *installed]) if id in target.relations]
        names = {id: target.relations[id].name for id in ids}
        undos = Undos(schema, commits, report)
        tables = [undo for name in names.values() if (undo := await undos.named(name))]
        for undo in tables:
            await undo.run()
            await moves.skip_together(commits, report, undo)
        report.settle()
        validations = {id: Validation(schema, commits, report, id, name) for id, name in names.items()}
        for validation in validations.values():
            await validation.build()
        report.settle()
        for undo in tables:
            await Dependencies(commits, report, undos, undo).check()
        report.settle()
        for id in installed:
            await validations[id].check(target.undone_rules.get(id, set()))
        report.settle()
        await self._schemas.finish(report, names.values())
        names = {
            id: name
            for id, name in self._schemas.tables.items()
            if id not in commits.catalogs.now.live or id in target.relations
        } | names
        if (installed or self._transaction.indexes.built) and not self._transaction.is_block:  # or COMMIT does this
            self._transaction.indexes.keep({id[0]: (await schema.get(name)).indexes for id, name in names.items()})
