"""Carry out RESTORE REVISION part by part, also for DRY RUN and EXPLAIN."""

from __future__ import annotations

import time
from collections.abc import Collection
from typing import Final, NamedTuple

from kvql import errors
from kvql.changes import Changes, summed
from kvql.errors import Reason
from kvql.language.names import listed
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Subject
from kvql_server.engines.base import SYSTEM_NAMESPACE, Compacted
from kvql_server.engines.definitions import UNDO_KEY
from kvql_server.request.context import Call
from kvql_server.sql.history import actions
from kvql_server.sql.history.undo_records import Choice, UndoRecord
from kvql_server.sql.scans.explain import Stage, explained, with_totals
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.statements.returned_pairs import ExpiryChanges
from kvql_server.statements.show_history.undone import Request, Requests
from kvql_server.statements.undoing.catalog import catalogs
from kvql_server.statements.undoing.catalog.catalogs import Definitions, Id
from kvql_server.statements.undoing.driver import partial_calls, refusals, related, renamed_keys, rights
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
from kvql_server.transaction.write_set import Mark

_ROUNDS: Final = 8
"""How often the search for earlier undos follows their commits further back. Older undos count as ordinary writes."""
_NAMED_MAX: Final = 10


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


class _Pass(NamedTuple):
    """The commits that are merged together, in parts from the newest on."""

    newest: PartUndo
    """The others are prepared again in their turn, because definitions may change."""
    parts: list[Commits]
    needs: list[rights.Need]

    @property
    def chosen(self) -> set[int]:
        return set(self.parts[0].chosen or self.parts[0].revisions)


class Undo:
    def __init__(self, transaction: Transaction, call: Call, command: pb.RestoreRevisionCommand, user: Subject) -> None:
        self._transaction = transaction
        self._call = call
        self._command = command
        self._schema = Schema(transaction, call)
        self.commits = Commits(transaction, call, command, user)
        """The whole range. With a WHERE, it is never read. The parts get their requests from it."""
        self._selection = Selection(
            call, self.commits.before + 1, self.commits.last, user, has_range=not command.whole_history
        )
        self._own: _Pass | None = None
        """The commits that the user has named, or None if nothing is left of them."""
        self._is_repetition = False
        """Whether the statement names a single revision that is already undone."""
        self._notices: list[Notice] = []
        self._installed: set[Id] = set()

    async def prepare(self) -> list[rights.Need]:
        """Find the commits and what they changed, and check the history and the user's rights."""
        command = self._command
        commits = self.commits
        selection = self._selection
        if command.HasField("where"):
            if not command.whole_history:
                commits.check_numbers()
            await selection.find(self._transaction, command.where)
            now = await catalogs.read(self._transaction.look, self._transaction.store_time, self._call.work)
            await self._read_requests(now, selection.matching)
            await selection.leave_out(commits.requests)
            self._own = await self._prepare_parts(selection)
        elif command.whole_history:  # the parser can't produce such a request
            raise errors.error(errors.INVALID, "RESTORE REVISION requires a revision or a WHERE clause")
        else:
            await self._prepare_range()
            now = commits.catalogs.now
        earlier: list[Definitions] = []
        if self._own is not None:
            newest, *_ = parts = self._own.parts
            earlier = [newest.earliest, parts[-1].earliest if newest.chosen else newest.catalogs.after]
        choice = Choice(command.on_conflict, await counters.resolve(commits, command.counters, now, earlier))
        commits.request = Request(commits.requests.own, choice)
        if self._own is None:
            return []
        commits.requests.add_own(self._own.chosen, choice)
        self._own.newest.commits.request = commits.request
        return self._own.needs

    async def _prepare_range(self) -> None:
        commits = self.commits
        whole = PartUndo(self._schema, commits)
        self._own = _Pass(whole, [commits], await whole.prepare())
        await self._read_requests(commits.catalogs.now, [commits.before + 1])
        is_single = commits.last == commits.before + 1
        if is_single and commits.last in commits.requests.undone():
            self._is_repetition = True
            commits.requests = Requests(self._transaction.snapshot, self._call.work)
            return
        has_requested = not commits.requests.standing.keys().isdisjoint(commits.revisions)
        if has_requested or not is_single:
            await self._selection.find(self._transaction, None)
            await self._selection.leave_out(commits.requests)
        if has_requested:  # the range may have gaps now, like the commits that a condition selects
            self._own = await self._prepare_parts(self._selection)

    async def _read_requests(self, now: Definitions, revisions: Collection[int]) -> None:
        live = {table.storage for table in now.live.values()}
        storages = live | {table.storage for table in now.dropped.values()}
        if revisions:
            lines = self.commits.open_lines
            await self.commits.requests.read(storages, live, min(revisions) - 1, open_lines=lines, rounds=_ROUNDS)

    async def _prepare_parts(self, selection: Selection, *, skips: bool = False) -> _Pass | None:
        """With ``skips``, no conflict fails the statement."""
        needs: dict[Id, rights.Need] = {}
        parts = []
        for part in selection.parts:
            commits = self._commits_of(part, selection.chosen)
            commits.has_other_parts = len(selection.parts) > 1
            commits.skips |= skips
            parts.append(PartUndo(self._schema, commits))
            for need in await parts[-1].prepare():
                needs[need.relation.id] = max(need, needs.get(need.relation.id, need), key=lambda one: one.right)
        definers = [one.commits for one in parts if one.commits.changes_definitions]
        if len(definers) == 1:
            definers[0].is_only_definer = True
        return _Pass(parts[0], [part.commits for part in parts], list(needs.values())) if parts else None

    def _commits_of(self, part: Part, chosen: Collection[int] | None) -> Commits:
        whole = self.commits
        commits = Commits(self._transaction, self._call, self._command, whole.user, part, chosen)
        commits.requests = whole.requests
        commits.request = whole.request
        commits.held_back = whole.held_back
        commits.revisited = whole.revisited
        commits.follows_writes = whole.follows_writes
        commits.open_lines = whole.open_lines
        return commits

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
                report = Report(self.commits, Withdrawn())
                if self._own is not None:
                    report = await self._undo(self._own, mark, is_dry=is_dry)
                elif not is_dry:  # without any record, it would look like the undo of an older release
                    transaction.writes.record(UndoRecord({}).line)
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
                if self._own is not None:
                    await self._own.newest.take_back(mark, has_older=True)
                rows = report.rows
                return Result(COLUMNS, rows, len(rows), notices=notices, changes=changes)
        finally:
            transaction.read_only = read_only
            transaction.statement_writes = counted
            transaction.writes.forget()

    async def _undo(self, own: _Pass, mark: Mark, *, is_dry: bool) -> Report:
        commits = own.newest.commits
        await self._check_selection(own)
        storages = related.storages_of(own.parts, own.needs)
        merged, report = await self._merge_with_earlier_requests(own, storages, mark)
        self._check_result(report)
        if self._is_repetition and not (report.pairs or self._installed):
            # the findings of this merge take the earlier undo for a later write
            report = Report(commits, Withdrawn())
            notice = Notice(f"{commits.title} is already undone", "SHOW HISTORY WHERE undone()")
            report.notices.append(notice.about(reason=Reason.ALREADY_UNDONE))
        await self._keep_indexes()
        if not is_dry:
            await self._record(own, merged, storages, report, mark)
        report.add(Group.NOT_UNDONE, *self._notices)
        await self._check_tables(commits, {id for part in own.parts for id in part.written}, report)
        await readers.report_all(commits, report)
        return report

    async def _merge_with_earlier_requests(self, own: _Pass, storages: set[str], mark: Mark) -> tuple[_Pass, Report]:
        """Run the merge, with as few commits of earlier requests as give the result of a single undo."""
        commits = own.newest.commits
        earlier = await related.find(commits, own.chosen, storages)
        merged = await self._with_earlier(own, earlier.revisited, is_needed=True) or own
        if earlier.left or earlier.unsettled:
            if not commits.skips:  # only the conflicts of the statement's own commits can fail it
                if commits.changes_definitions:  # a restored constraint may need the rows of the unsettled commits
                    self._check_result(await self._run_parts(own))
                else:
                    with commits.requests.ignoring(earlier.unsettled):
                        self._check_result(await self._run_parts(merged))
                await own.newest.take_back(mark, has_older=True)
            has_definitions = any(SYSTEM_NAMESPACE in commits.requests.left[one] for one in earlier.left)
            wanted = earlier.revisited | earlier.left
            retrying = None if has_definitions and not commits.skips else await self._with_earlier(own, wanted)
            merged = retrying or merged
            await self._hold_back(earlier.left - merged.chosen)
        report = await self._run_parts(merged)
        has_skipped = commits.skips and (report.skipped.count or report.has_skipped_rows)
        if has_skipped and (others := await related.complete(commits, own.chosen, storages) - merged.chosen):
            # in a single undo, a skipped row might have kept other rows from going back
            await own.newest.take_back(mark, has_older=True)
            merged = await self._with_earlier(own, merged.chosen | others) or merged
            report = await self._run_parts(merged)
        return merged, report

    async def _with_earlier(self, own: _Pass, revisions: set[int], *, is_needed: bool = False) -> _Pass | None:
        """Prepare a merge with commits of earlier requests. Return None if their history or privileges are missing."""
        if not (others := revisions - own.chosen):
            return None
        requests = self.commits.requests
        selection = await self._exactly(own.chosen | others)
        self.commits.revisited = others - requests.standing.keys()
        retried = {one for one in requests.left.keys() | requests.revived.keys() if one in requests.standing}
        only_rows = (others - retried) | (retried & requests.with_undone_definitions(own.chosen))
        # withdrawing a redo takes back the definitions that it has brought back
        redone = retried - requests.standing_at(requests.uncommitted).keys()
        only_rows |= {one for one in redone if SYSTEM_NAMESPACE not in requests.left.get(one, ())}
        await selection.divide((), only_rows | (others if is_needed else set()))
        try:
            return await self._prepare_parts(selection, skips=not is_needed)
        except errors.Error as e:
            if e.sqlstate == errors.COMPACTED or (e.sqlstate == errors.PERMISSION_DENIED and not is_needed):
                return None
            raise

    async def _exactly(self, revisions: set[int]) -> Selection:
        selection = Selection(self._call, min(revisions), max(revisions), self.commits.user)
        await selection.find(self._transaction, None, revisions)
        return selection

    async def _hold_back(self, revisions: set[int]) -> None:
        """Name the commits that are left and can't be retried, as far as the user may see them."""
        self.commits.held_back = revisions
        if revisions and (visible := sorted((await self._exactly(revisions)).matching)[-_NAMED_MAX:]):
            numbers = list(map(str, visible))
            noun = "revisions" if numbers[1:] else "revision"
            message = f"an earlier undo has left changes of {noun} {listed(numbers)}"
            hint = f"DRY RUN RESTORE REVISION WHERE revision IN ({', '.join(numbers)}) ON CONFLICT MERGE"
            self._notices.append(Notice(message, hint, errors.DOUBT))

    async def _check_selection(self, own: _Pass) -> None:
        """Refuse commits that are more, or less, than what the user means."""
        command = self._command
        if command.force:
            return
        statements = [one for part in own.parts for one in part.traces.statements()]
        if (named := self._selection.named_keys) is not None:
            renamed = await renamed_keys.find(own.newest.commits, named)
            if error := refusals.other_keys(command, named, renamed, self._selection.chosen):
                raise error
        elif calls := await partial_calls.find(own.newest.commits, statements):
            raise refusals.partial_calls(command, self.commits.title, calls, len(self._selection.chosen) or 1)

    def _check_result(self, report: Report) -> None:
        """Refuse writes that would do damage. The error takes them back."""
        command = self._command
        title = self.commits.title
        if command.force:
            return
        if report.last_copies.count:
            raise refusals.last_copies(command, title, report.last_copies)
        if report.restored_counters.count:
            raise refusals.restored_counters(command, title, report.restored_counters)
        if self._is_repetition and report.pairs:
            raise refusals.reverted_twice(command, title)

    async def _check_tables(self, commits: Commits, written: set[Id], report: Report) -> None:
        """Report the effects of the commits that remain in their tables once all parts are undone."""
        before = commits.span[0] - 1
        for id, table in commits.catalogs.now.live.items():
            if id in written and self._transaction.writes.of(table.storage) and commits.may_read(table):
                report.notices += await jumped_sequences.notices(commits, table)
                if notice := await newer_documents.notice(commits, table, before):
                    report.add(Group.NOT_UNDONE, notice)

    async def _record(self, own: _Pass, merged: _Pass, storages: set[str], report: Report, mark: Mark) -> None:
        """Record the request, so that each later undo merges its rows with it."""
        transaction = self._transaction
        commits = self.commits
        if self._is_repetition:  # a forced repetition is an ordinary write
            transaction.writes.record(UndoRecord({}, is_repeatable=False).line)
            return
        storages = storages | report.followed | related.storages_of(merged.parts, merged.needs)
        storages |= {
            one.storage for one in own.parts[0].catalogs.now.live.values() if transaction.writes.of(one.storage)
        }
        record = UndoRecord(dict.fromkeys(own.chosen, commits.request.choice), merged.chosen - own.chosen, storages)
        await report.unreverted.fill(record, merged.parts, has_definitions=bool(self._installed))
        has_written = report.pairs or (
            transaction.writes.bytes != mark.write_bytes and any(part.definers for part in merged.parts)
        )
        is_news = bool(own.needs) or any(part.has_undo or part.chosen for part in own.parts)
        # writes that cancel those of an earlier undo in the transaction appear in no history
        may_be_lost = commits.requests.uncommitted in commits.requests.undos
        if may_be_lost or (not has_written and is_news and not related.is_known(commits.requests, record)):
            transaction.put(SYSTEM_NAMESPACE, UNDO_KEY, None, None)
        transaction.writes.record(record.line)
        if self._command.whole_history:
            transaction.writes.record(actions.undo_line(self._command, min(own.chosen), max(own.chosen)))

    async def _run_parts(self, merged: _Pass) -> Report:
        """Undo the parts from the newest one on, each on top of the writes of those before."""
        transaction = self._transaction
        undo = merged.newest
        undo.commits.held_back = self.commits.held_back
        total = await undo.run(())
        tables = set(undo.tables)
        has_installed = undo.has_installed
        lost: list[Item] = []
        changes: Changes = ()
        for prepared in merged.parts[1:]:
            if total.skipped.count:
                lost += await undo.copies.lost()
            if transaction.statement_writes is not None:  # a new attempt clears them
                changes = summed(changes, await transaction.statement_writes.count({}, self._call.work.turn))
                transaction.statement_writes.clear()
            commits = self._commits_of(Part(prepared.before + 1, prepared.last, prepared.is_mixed), prepared.chosen)
            commits.has_other_parts = True
            commits.is_only_definer = prepared.is_only_definer
            commits.skips = prepared.skips
            undo = PartUndo(self._schema, commits)
            await undo.prepare()
            total.absorb(await undo.run(lost))
            tables.update(undo.tables)
            has_installed |= undo.has_installed
        if changes and transaction.statement_writes is not None:
            transaction.statement_writes.add_unlisted(changes)
        self._installed = tables if has_installed or transaction.indexes.built else set()
        return total

    async def _keep_indexes(self) -> None:
        transaction = self._transaction
        if (self._installed or transaction.indexes.built) and not transaction.is_block:  # or COMMIT does this
            now = await catalogs.read(transaction.look, transaction.store_time, self._call.work)
            transaction.indexes.keep({id[0]: now.live[id].record.indexes for id in self._installed if id in now.live})
