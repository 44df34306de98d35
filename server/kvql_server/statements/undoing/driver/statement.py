"""Carry out RESTORE REVISION part by part, also for DRY RUN and EXPLAIN."""

from __future__ import annotations

import time
from contextlib import closing

from kvql import errors
from kvql.changes import Changes, summed
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Subject
from kvql_server.engines.base import SYSTEM_NAMESPACE, Compacted
from kvql_server.engines.definitions import UNDO_KEY
from kvql_server.request.context import Call
from kvql_server.sql.history import actions, undo_records
from kvql_server.sql.scans.explain import Stage, explained, with_totals
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.statements.returned_pairs import ExpiryChanges
from kvql_server.statements.show_history.history_visibility import Sight
from kvql_server.statements.undoing.catalog import catalogs
from kvql_server.statements.undoing.catalog.catalogs import Definitions, Id
from kvql_server.statements.undoing.driver import partial_calls, redos, refusals, rights
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.phase_runner import PartUndo
from kvql_server.statements.undoing.driver.report import COLUMNS, Report, Withdrawn
from kvql_server.statements.undoing.driver.selection import Part, Selection
from kvql_server.statements.undoing.findings import Group
from kvql_server.statements.undoing.side_effects import jumped_sequences, newer_documents, readers
from kvql_server.statements.undoing.side_effects.moves import Item
from kvql_server.statements.undoing.values import counters
from kvql_server.transaction import Transaction
from kvql_server.transaction.statement_writes import StatementWrites


async def restore_revision(transaction: Transaction, call: Call) -> Result:
    """Carry out ``RESTORE REVISION``. The row count is the number of pairs that were written or deleted."""
    started = time.perf_counter()
    user = await call.access.subject(transaction, call.principal)
    undo = Undo(transaction, call, call.request.restore_revision, user)
    try:
        needs = await undo.prepare()
        stages = [Stage("restore", f"{undo.commits.title} in {need.relation.title}") for need in needs]
        if call.request.mode == pb.MODE_EXPLAIN:
            return explained(stages)
        result = await undo.run()
    except Compacted:  # the engine's message may name a namespace that the user must not know
        raise undo.commits.missing("the history does not go back that far") from None
    return with_totals(stages, result.row_count, started) if call.request.mode == pb.MODE_EXPLAIN_ANALYZE else result


class Undo:
    def __init__(self, transaction: Transaction, call: Call, command: pb.RestoreRevisionCommand, user: Subject) -> None:
        self._transaction = transaction
        self._call = call
        self._command = command
        self._schema = Schema(transaction, call)
        self.commits = Commits(transaction, call, command, user)
        """The whole range. With a WHERE, it is never read."""
        self._selection = Selection(
            call, self.commits.before + 1, self.commits.last, user, has_range=not command.whole_history
        )
        self._parts: list[Part] = []
        """The parts of the selection, or none for a range that is undone as a whole."""
        self._newest: PartUndo | None = None
        """The part that runs first. The others are prepared again in their turn, because definitions may change."""
        self._counters: counters.Counters = {}
        self._written: set[Id] = set()
        """The tables whose rows the chosen commits have changed."""
        self._statements: list[tuple[int, str]] = []
        """The distinct statements of the chosen commits, each with a revision that has them."""

    async def prepare(self) -> list[rights.Need]:
        """Find the commits and what they changed, and check the history and the user's rights."""
        command, transaction = self._command, self._transaction
        if command.whole_history and not command.HasField("where"):  # the parser can't produce such a request
            raise errors.error(errors.INVALID, "RESTORE REVISION requires a revision or a WHERE clause")
        if not command.HasField("where"):
            self._newest = PartUndo(self._schema, self.commits)
            found = await self._newest.prepare()
            self._statements = self.commits.traces.statements()
            self._written = set(self.commits.written)
            before, after, now = self.commits.catalogs
            self._counters = await counters.resolve(self.commits, command.counters, now, [before, after])
            if self.commits.last == self.commits.before + 1:
                return found
            await self._selection.read(transaction, None, skips_undone=True)
            if not self._selection.has_undone:
                return found
            self._newest = None  # the range has gaps now, like the commits that a condition selects
        else:
            if not command.whole_history:
                self.commits.check_numbers()
            await self._selection.read(transaction, command.where, skips_undone=True)
        self._parts = self._selection.parts
        self._statements = []
        needs: dict[Id, rights.Need] = {}
        earlier: list[Definitions] = []
        for part in self._parts:
            undo = self._undo_of(part)
            for need in await undo.prepare():
                needs[need.relation.id] = max(need, needs.get(need.relation.id, need), key=lambda one: one.right)
            self._statements += undo.commits.traces.statements()
            self._written.update(undo.commits.written)
            self._newest = self._newest or undo
            earlier[1:] = [undo.commits.earliest]  # those of the newest part and of the oldest
        if command.counters:
            now = await catalogs.read(transaction.look, transaction.store_time, self._call.work.turn)
            self._counters = await counters.resolve(self.commits, command.counters, now, earlier)
        return list(needs.values())

    def _undo_of(self, part: Part) -> PartUndo:
        chosen = self._selection.chosen
        commits = Commits(self._transaction, self._call, self._command, self.commits.user, part, chosen)
        commits.has_other_parts = len(self._parts) > 1
        commits.reverted = self._selection.reverted
        commits.earlier = self.commits.earlier
        commits.follows_writes = self.commits.follows_writes
        return PartUndo(self._schema, commits)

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
                await self._find_earlier_undos()
                await self._check_selection()
                report = await self._run_parts()
                await self._check_result(report)
                if not is_dry:
                    await self._record(report)
                if self._newest is not None:
                    await self._check_tables(self._newest.commits, report)
                    await readers.report_all(self._newest.commits, report)
                notices = report.finish(self._selection.notices())
                if not is_dry:
                    return Result(row_count=report.pairs, notices=notices, of_tables=not report.has_documents)
                await self._call.check_quotas(transaction)
                notices += await self._call.preview_limit(transaction)
                assert transaction.statement_writes is not None
                changes = await transaction.statement_writes.count({}, self._call.work.turn)
                expiry = ExpiryChanges()
                await expiry.add_all(transaction, self._call, mark)
                notices += expiry.notices()
                if self._newest is not None:
                    await self._newest.take_back(mark, has_older=len(self._parts) > 1)
                rows = report.rows
                return Result(COLUMNS, rows, len(rows), notices=notices, changes=changes)
        finally:
            transaction.read_only = read_only
            transaction.statement_writes = counted
            transaction.writes.forget()

    async def _find_earlier_undos(self) -> None:
        if self._newest is None:
            return
        now = self._newest.commits.catalogs.now
        storages = {table.storage for table in (*now.live.values(), *now.dropped.values())}
        chosen = self._selection.chosen or {self.commits.last}
        await self.commits.earlier.find(storages, chosen, self._selection.undo_records)

    async def _check_selection(self) -> None:
        """Refuse commits that are more, or less, than what the user means."""
        command = self._command
        chosen = self._selection.chosen
        if command.force or self._newest is None:
            return
        if (named := self._selection.named_keys) is not None:
            if error := refusals.other_keys(command, named, chosen):
                raise error
        elif calls := await partial_calls.find(self._newest.commits, self._statements):
            raise refusals.partial_calls(command, self.commits.title, calls, len(chosen) or 1)

    async def _check_result(self, report: Report) -> None:
        """Refuse writes that would do damage. The error takes them back."""
        command = self._command
        title = self.commits.title
        if command.force:
            return
        if report.last_copies.count:
            raise refusals.last_copies(command, title, report.last_copies)
        if report.restored_counters.count:
            raise refusals.restored_counters(command, title, report.restored_counters)
        may_subtract = report.merges or bool(command.counters)
        if may_subtract and report.pairs and (repetition := await self._repetition()):
            raise refusals.reverted_twice(command, title, repetition)

    async def _repetition(self) -> redos.Repetition | None:
        """Return the chosen commits whose changes are already reverted, and that weren't left out."""
        commits = self.commits
        if self._selection.chosen or not commits.earlier.oldest:
            return self._selection.repetition
        await commits.earlier.read_selected()
        if not (commits.has_undo or commits.last in commits.earlier.selected):
            return None
        with closing(self._transaction.newest()) as newest:
            sight = await Sight.read(newest, self._call, commits.user)
            return await redos.repetition_of(sight, commits.last, self._transaction.writes)

    async def _check_tables(self, commits: Commits, report: Report) -> None:
        """Report the effects of the commits that remain in their tables once all parts are undone."""
        before = commits.before if commits.chosen is None else min(commits.chosen) - 1
        for id, table in commits.catalogs.now.live.items():
            if id in self._written and self._transaction.writes.of(table.storage) and commits.may_read(table):
                report.notices += await jumped_sequences.notices(commits, table)
                if notice := await newer_documents.notice(commits, table, before):
                    report.add(Group.NOT_UNDONE, notice)

    async def _record(self, report: Report) -> None:
        """Record what the statement has reverted, so that a later undo doesn't revert it again."""
        if self._newest is None:  # without any record, it would look like the undo of an older release
            self._transaction.writes.record(undo_records.UndoRecord(set(), {}, {}).line)
            return
        record = await report.unreverted.record(self._newest.commits)
        # a commit whose writes cancel each other appears in no history, so its record would be lost
        may_be_lost = report.unreverted.has_unwritten_revival
        if may_be_lost or (not self._transaction.writes and await self._needs_commit(report, record)):
            self._transaction.put(SYSTEM_NAMESPACE, UNDO_KEY, None, None)
        chosen = self._selection.chosen
        if self._command.whole_history:
            self._transaction.writes.record(actions.undo_line(self._command, min(chosen), max(chosen)))

    async def _needs_commit(self, report: Report, record: undo_records.UndoRecord) -> bool:
        """Return whether an undo that has written nothing must still commit its record."""
        earlier = self.commits.earlier
        has_reopened = any(earlier.reopened.values())
        if has_reopened and not (self._parts or record.reopened) and await self.commits.is_without_effect():
            has_reopened = False  # no later undo needs the record, and a program could mistake it for one to redo
        if (report.unreverted.has_silent_merge or has_reopened) and not await earlier.is_repetition():
            return True
        return self._selection.is_worth_recording(record)

    async def _run_parts(self) -> Report:
        """Undo the parts from the newest one on, each on top of the writes of those before."""
        if (undo := self._newest) is None:
            return Report(self._call, Withdrawn())
        transaction = self._transaction
        total = await undo.run(self._counters, ())
        tables = dict(undo.tables)
        has_installed = undo.has_installed
        lost: list[Item] = []
        changes: Changes = ()
        for part in self._parts[1:]:
            if total.skipped.count:
                lost += await undo.lost()
            if transaction.statement_writes is not None:  # a new attempt clears them
                changes = summed(changes, await transaction.statement_writes.count({}, self._call.work.turn))
                transaction.statement_writes.clear()
            undo = self._undo_of(part)
            await undo.prepare()
            total.absorb(await undo.run(self._counters, lost))
            tables |= undo.tables
            has_installed |= undo.has_installed
        if changes and transaction.statement_writes is not None:
            transaction.statement_writes.add_unlisted(changes)
        if (has_installed or transaction.indexes.built) and not transaction.is_block:  # or COMMIT does this
            now = await catalogs.read(transaction.look, transaction.store_time, self._call.work.turn)
            transaction.indexes.keep({id[0]: now.live[id].record.indexes for id in tables if id in now.live})
        return total
