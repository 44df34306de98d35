"""Undo the changes of the pairs of one namespace, page by page in the order of their keys."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import AsyncIterator, Collection, MutableMapping, Sequence
from operator import attrgetter, itemgetter
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.language.names import counted, listed
from kvql.result import Notice
from kvql.values.json_text import length_of
from kvql_server.catalog import column_history
from kvql_server.catalog.records import Constraint, Namespace
from kvql_server.engines.base import Change, Entry
from kvql_server.model import validation
from kvql_server.model.sameness import is_same_value
from kvql_server.model.write_metadata import Kind
from kvql_server.request.key_rule import rule_of
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.request.value_rule import value_rule
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.statements.constraints.single_row_checks import check_documents
from kvql_server.statements.queue_rules import RevivedJobs
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.catalog.catalogs import Relation, Sides, open_table
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Conflict, Report
from kvql_server.statements.undoing.findings import Findings
from kvql_server.statements.undoing.side_effects.constraint_candidates import Links, Written
from kvql_server.statements.undoing.side_effects.referenced_row_identity import Identities, unguarded
from kvql_server.statements.undoing.values import cells, removals
from kvql_server.statements.undoing.values.counters import Counters
from kvql_server.statements.undoing.values.later import Later
from kvql_server.statements.undoing.values.members import CollectionUndo, meets_head
from kvql_server.statements.undoing.values.merge_rules import Rules
from kvql_server.statements.undoing.values.multi_step_undo import Reopener, Reopening, first_revision
from kvql_server.statements.undoing.values.pair_history import PairHistory
from kvql_server.statements.undoing.values.pairs import GONE, REMOVED, Outcome, PairMerge, is_repaired
from kvql_server.statements.undoing.values.schema_epochs import Epochs
from kvql_server.statements.undoing.values.trails import Episode, States, Step, Trails, is_successor
from kvql_server.statements.undoing.values.value_merge import STAYS_CONVERTED, Documents, Rows, Span
from kvql_server.transaction import scratch
from kvql_server.transaction.spilled_reading import stored_entries
from kvql_server.transaction.statement_writes import INSERTED, UPDATED

_KEY_BYTES: Final = 100
_GUARDED_KEYS: Final = 2_000
"""A larger undo reads its pairs by ranges. Unless it runs at READ COMMITTED, it guards the whole namespace."""
_NOT_REOPENED: Final = Reopening()
_key: Final = attrgetter("key")


def is_of_data(error: Error) -> bool:
    """Return whether an error is caused by a value or a definition, rather than by rights, limits or the store."""
    return error.sqlstate[:2] in ("22", "23", "42", "0A") and error.sqlstate != "42501"


class PairUndo:
    """Undoes the pairs of one namespace. Call ``open`` first. The user's rights must have been checked."""

    identities: Identities
    _rules: Rules
    _merge: PairMerge
    _trails: Trails
    _reopener: Reopener

    def __init__(self, schema: Schema, commits: Commits, report: Report, relation: Relation) -> None:
        name, target, _ = self._relation = relation
        self._schema = schema
        self._transaction = schema.transaction
        self._commits = commits
        self._report = report
        report.has_documents |= not target.fields
        self.id = relation.id
        self.name = name
        self.target = target
        self.values = Documents()
        self.written: MutableMapping[str, Written] = {}
        """The writes that may break a unique index or a foreign key."""
        self.skipped: set[str] = set()
        """The skipped keys whose data may have moved, or may belong with other rows."""
        self.is_held = self.id in report.held
        self.has_counters = False
        self.removes = False
        """Whether the undo has removed a row."""
        self.returned = Counter[int]()
        """The numbers of the deleted rows that are back, by the revisions since which they were absent."""
        self._last_before_expiry: dict[str, int] = {}
        """The last revision of each pair on this page that was written again before a wrong TTL made it expire."""
        self._key_rule = rule_of(schema.transaction, name, target)
        self._value_rule = value_rule(target, schema.call)
        self._document_checks: list[Constraint] = []
        """The CHECKs that documents must satisfy. Those that the undo brings back are validated afterwards."""
        self._is_verbatim = False
        self._is_unwritten = False
        self._read_count = 0
        self._revived: list[str] = []
        self._newcomers = 0
        """The number of rows that have no earlier values for the columns that come back."""
        self._unconverted: dict[str, int] = {}
        """For each column that a later USING has cast with a possible loss, the number of rows with restored values."""
        self._recent: dict[str, Written] = {}
        """The writes of the current page."""
        self._absent: set[str] = set()
        """The keys of the current page that the commits have deleted, and that have not existed since."""
        self._evicted: set[str] = set()
        """The evicted keys that have not been reported yet."""
        self._links = Links(name, target)
        self._jobs = RevivedJobs(schema.transaction, schema.call, name, target)
        self._collections: CollectionUndo | None = None

    async def open(self, counters: Collection[int | str]) -> None:
        commits = self._commits
        open_table(self._transaction, self.name, self.target)
        before, after, now = [catalog.stored(self.id) for catalog in commits.catalogs]
        assert now is not None
        records = Sides((before or after or now).record, (after or now).record, now.record)
        first = commits.last if commits.is_mixed else commits.before
        span = Span(first, commits.last, commits.renamed_before, commits.renamed_after)
        self.values = await self._merger(span, records, is_draft=False)
        self._unconverted = dict.fromkeys(await self._columns_cast_later(now.record), 0)
        present = {field.number for field in now.record.fields}
        self._revived = [one.name for one in self.target.fields if one.number not in present and not one.generated]
        self._is_verbatim = self.values.is_verbatim and records.before.options == self.target.options
        if not self.target.fields:
            self._document_checks = [one for one in self.target.constraints if one in now.record.constraints]
            self._is_verbatim &= not self._document_checks
        names = {field.name for field in self.target.fields if field.number in counters}
        names.update([one for one in counters if isinstance(one, str)])
        self.has_counters = bool(names)
        report = self._report
        since = await first_revision(commits, self._relation)
        self._trails = Trails(commits, self.id[0], since)
        self._reopener = Reopener(commits, report, self._trails, self.values)
        if self.target.has_collections:
            self._collections = CollectionUndo(commits, report, self._relation, since)
        self._rules = Rules(
            self._trails,
            self.values,
            names,
            self._schema.call.work.turn,
            keeps=report.keeps,
            merges=report.merges,
            is_deep=report.keeps or report.fails,
            follows_writes=commits.follows_writes,
        )
        self._merge = PairMerge(self._rules, self._transaction.time)
        self.identities = Identities(commits, self._relation, self.values, self._merge)

    async def _columns_cast_later(self, now: Namespace) -> list[str]:
        """Return the columns that a USING with lossy casts has converted after an undone commit."""
        if not any(change.has_lossy_casts for change in now.changes):
            return []
        commits = self._commits

        def stays(revision: int) -> bool:
            is_chosen = revision <= commits.last and (commits.chosen is None or revision in commits.chosen)
            return revision > commits.before and not is_chosen

        past = await column_history.of(self._transaction, now)
        return [field.name for field in self.target.fields if any(map(stays, past.lossy_casts(field)))]

    async def _merger(self, span: Span, records: Sides[Namespace], *, is_draft: bool) -> Documents:
        if not self.target.fields:
            return Documents()
        past = await column_history.of(self._transaction, records.now)
        is_withdrawn = self.id in self._report.withdrawn
        made = Rows(self._schema, span, self._relation, records, past, keeps_columns=is_withdrawn, is_draft=is_draft)
        await made.prepare()
        return made

    async def run(self, epochs: Epochs) -> None:
        if self._commits.may_read(self._relation):
            async for key in removals.evicted(self._commits, self._relation):
                self._schema.call.work.take(_KEY_BYTES + len(key))
                self._evicted.add(key)
        await self._undo_changes(epochs)
        evicted = Findings()
        evicted.add(findings.EVICTED)
        for key in sorted(self._evicted):
            await self._schema.call.work.turn()
            self._report.add_pair(Conflict(self.name, "", key), evicted)
            self._report.show("SKIP", self.name, key, None, None, evicted.remark())

    async def _undo_changes(self, epochs: Epochs) -> None:
        if self.id not in self._commits.written and not self.values.changes_all:
            return
        if self.target.materialized and (self.id in self._report.withdrawn or self._was_refreshed_later()):
            return  # its rows belong to the REFRESH that stays
        writes = self._transaction.writes
        self._is_unwritten = not writes.of(self.id[0]) and self.id[0] not in writes.cleared
        await (self._run_mixed(epochs) if self._commits.is_mixed else self._run_whole())
        if not self.is_held:
            await self._reopen_transient_rows()
        if self._collections is not None:
            await self._collections.finish()
            self.removes |= self._collections.removes
        if self._newcomers and self._revived:
            affected = counted(self._newcomers, "row")
            message = f"table {self.name}: {affected} received the default value for {listed(self._revived)}"
            hint = (
                "these rows were inserted or given a new primary key after DROP COLUMN; to read the old rows, use AS OF"
            )
            self._report.notices.append(Notice(message, hint))
        for name, count in self._unconverted.items():
            if count:
                message = (
                    f"table {self.name}: column {name} may be wrong in {counted(count, 'row')}, "
                    "because the undo doesn't repeat the casts of a later ALTER … USING"
                )
                hint = "check the restored values; SHOW HISTORY lists the ALTER, whose casts you can apply with UPDATE"
                self._report.notices.append(Notice(message, hint, errors.DOUBT))

    def _was_refreshed_later(self) -> bool:
        _, after, now = [catalog.stored(self.id) for catalog in self._commits.catalogs]
        return after is not None and now is not None and after.record.refresh != now.record.refresh

    async def _run_whole(self) -> None:
        commits = self._commits
        later = Trails(commits, self.id[0], commits.last)
        may_return: bool | None = None
        async for page in self._all_rows() if self.values.changes_all else self._changed_rows():
            deleted = [key for key, _, after, now in page if after is None and now is None]
            if deleted and may_return is None:
                may_return = await removals.may_have_come_and_gone(commits, self._relation)
            recreated = {key for key in deleted if await later.of(key)} if may_return else set()
            self._absent = set(deleted) - recreated
            shared = await self._reopener.candidates(page)
            for key, before, after, now in await self._write_plain(page, recreated | shared):
                await self._schema.call.work.turn()
                episode = Episode(before, after, commits.before, commits.last, commits.began_at)
                merges = [(episode, self.values)]
                is_written = before is not after and await self._undo(key, merges, now, may_reopen=key in shared)
                if not is_written and now is not None and self.values.changes_all:
                    await self._keep(key, before, now)
            self.returned.update([self._absent_since(key, commits.last) for key in self._returned_keys()])
            await self._count_jobs()
            self._end_page()

    async def _run_mixed(self, epochs: Epochs) -> None:
        boundaries = await epochs.boundaries(self.id)
        starts = [self._commits.before, *boundaries]
        mergers: dict[int, Documents] = {}

        async def merger(episode: Episode) -> Documents:
            start = starts[bisect_left(boundaries, episode.until)]
            if start not in mergers:
                span, then = await epochs.at(self.id, start)
                records = Sides(then or self.target, then or self.target, self.target)
                mergers[start] = await self._merger(span, records, is_draft=True)
            return mergers[start]

        async for page in self._trails.episodes(boundaries):
            found = dict(page)
            plain: list[States] = []
            others: list[States] = []
            for (key, episodes), now in zip(page, await self._present(list(found)), strict=True):
                first = episodes[0]
                is_last = (await self._trails.of(key))[-1].revision == first.until
                is_plain = is_last and first.since >= starts[-1]  # ``values`` has the columns of the last epoch
                (plain if is_plain else others).append((key, first.before, first.after, now))
            shared = await self._reopener.candidates(plain + others)
            for key, _, _, now in sorted(await self._write_plain(plain, shared) + others, key=itemgetter(0)):
                await self._undo(key, [(one, await merger(one)) for one in found[key]], now, may_reopen=key in shared)
            self.returned.update([self._absent_since(key, found[key][-1].until) for key in self._returned_keys()])
            await self._count_jobs()
            for key in self._end_page():
                if not self.identities.knows(key):  # a reopened row has other episodes
                    self.identities.note(key, found[key])

    async def _reopen_transient_rows(self) -> None:
        commits = self._commits
        nothing = Episode(None, None, commits.before, commits.last, commits.began_at)
        async for key in self._reopener.transient_keys():
            [now] = await self._present([key])
            await self._undo(key, [(nothing, self.values)], now, may_reopen=True)
            await self._count_jobs()
            self._end_page()

    async def _count_jobs(self) -> None:
        if self._jobs.is_queue:
            for key, (old, new, _) in self._recent.items():
                self._jobs.note(key, old, new)
            self._report.jobs[self.name] += await self._jobs.count()

    def _returned_keys(self) -> list[str]:
        return [key for key, (old, new, _) in self._recent.items() if old is None and new is not None]

    def _absent_since(self, key: str, last_undone: int) -> int:
        return self._last_before_expiry.get(key, last_undone)

    def _end_page(self) -> Collection[str]:
        """Return the keys of the page that ``constraint_conflicts`` must check."""
        affected = self._links.affected(self._recent)
        self.written.update(affected)
        self.written = scratch.lightened(self._transaction.writes, self.written)
        self._recent = {}
        self._last_before_expiry = {}
        return affected

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    async def _changed_rows(self) -> AsyncIterator[list[States]]:
        async for page in self._commits.changes(self.id[0]):
            present = await self._present(list(map(_key, page)), [one.entry for one in page])
            yield [(one.key, one.previous, one.entry, now) for one, now in zip(page, present, strict=True)]

    async def _present(self, keys: list[str], afters: list[Entry | None] | None = None) -> list[Entry | None]:
        """Read the next pairs. ``afters`` has their states after the commits, if these are known. At READ COMMITTED,
        the executor locks and guards only the written ones."""
        transaction = self._transaction
        self._read_count += len(keys)
        if keys and self._read_count > _GUARDED_KEYS and self._is_unwritten:
            if not transaction.reads_committed:
                transaction.guard(self.name)
            if afters is not None and self._is_unchanged() and not any(one and one.expires_at for one in afters):
                return afters
            return await stored_entries(transaction.snapshot, self.id[0], keys)
        with unguarded(transaction):
            return await transaction.get_many(self.name, keys)

    def _is_unchanged(self) -> bool:
        """Return whether the pairs are still stored as the commits have left them, and are read without conversion."""
        changed = self._transaction.snapshot.changed(self.id[0])
        is_converted = self._transaction.conversion(self.name) is not None
        return changed is not None and changed <= self._commits.last and not is_converted

    async def last_change(self, key: str) -> int:
        """Return the last commit that has changed a pair since the undone ones began, and that stays, or 0."""
        steps = await self._trails.of(key)
        later = [step.revision for step in steps if step.revision > self._commits.before]
        return max([revision for revision in later if not self._trails.is_chosen(revision)], default=0)

    async def _all_rows(self) -> AsyncIterator[list[States]]:
        """Yield the rows that exist now, and the others that the commits have changed."""
        storage, work = self.id[0], self._schema.call.work
        changes = _Changes(self._commits.changes(storage))
        with self._commits.snapshot(self._commits.before) as earlier:
            async for whole in self._transaction.scan(self.name):
                await work.turn()
                async for piece in work.pieces(list(whole)):
                    present = dict(piece)
                    states: list[States] = []
                    async for some in changes.until(piece[-1][0]):
                        if states:
                            yield states
                        states = [(one.key, one.previous, one.entry, present.pop(one.key, None)) for one in some]
                    unchanged = await stored_entries(earlier, storage, list(present)) if present else []
                    states += [(key, old, old, now) for (key, now), old in zip(present.items(), unchanged, strict=True)]
                    yield sorted(states, key=itemgetter(0))
        async for some in changes.until(None):
            yield [(one.key, one.previous, one.entry, None) for one in some]

    # ── merging ───────────────────────────────────────────────────────────────────────────────────────────────

    async def _undo(
        self, key: str, merges: Sequence[tuple[Episode, Documents]], now: Entry | None, *, may_reopen: bool
    ) -> bool:
        """Undo the episodes of a pair, and report its conflict. Return False if the pair stays as it is."""
        report = self._report
        episodes = [episode for episode, _ in merges]
        self._evicted.discard(key)
        if self.is_held or (self.id, key) in report.withdrawn:
            if self._collections is not None and meets_head(episodes, now):
                await self._collections.leave(key, episodes)
            else:
                report.unreverted.add_row(self.id[0], key, episodes)
            if self.is_held:
                report.left[self.name] += 1
            if not self.is_held or episodes[0].before is not None:
                self._note_skip(key, episodes)
            return False
        reopening = await self._reopener.plan(key) if may_reopen else _NOT_REOPENED
        if reopening.episodes is not None:
            episodes = list(reopening.episodes)
            merges = [(episode, merges[-1][1]) for episode in episodes]
            self.identities.note(key, episodes)
            self._absent.discard(key)
        if not any(episode.before or episode.after for episode in episodes):
            if reopening.lost is not None:
                found = Findings()
                found.add(reopening.finding)
                report.add_pair(Conflict(self.name, "", key, self.values.title(None, reopening.lost)), found)
                report.show("SKIP", self.name, key, None, None, found.remark())
            return False
        if self._collections is not None and meets_head(episodes, now):
            if not (episodes := [episode for episode in episodes if not episode.is_void]):
                return False
            if not await self._collections.undo(key, episodes, now, reopening):
                self._note_skip(key, episodes)
            return True
        merges = await self._merge.with_late_expiry(key, merges, now)
        if (until := merges[-1][0].until) > episodes[-1].until:
            self._last_before_expiry[key] = until
        steps: list[Step] | None = [] if key in self._absent else None
        later = Later(PairHistory(self._rules, key, [episode for episode, _ in merges], now, steps))
        later.findings.add(reopening.finding)
        current = None if now is None else now.value
        try:
            outcome = self._plain_outcome(reopening, now) or await self._merge.outcome(key, merges, now, later)
            if outcome is None:
                if later.findings:
                    self._report_findings(key, Outcome(current), episodes, now, later)
                    report.show("SKIP", self.name, key, current, current, later.findings.remark())
                return False
            if outcome.value is not GONE and outcome.value is not current:
                outcome = self._admitted(key, outcome, now)
            elif outcome.expires_at != (now and now.expires_at):
                self._check_expiry(outcome)
        except Error as e:
            if not is_of_data(e):
                raise
            revisions = await later.history.revisions(()) if report.fails else ()
            report.skip(self._conflict(key, e.message, now, episodes)._replace(revisions=revisions), current)
            report.unreverted.add_row(self.id[0], key, episodes)
            self._note_skip(key, episodes)
            return False
        if outcome.conflict:
            return await self._resolve(key, outcome, episodes, now, later)
        if outcome.other_unit and now is not None:
            self._report_unit(key, outcome.other_unit, now)
        is_merged = await later.history.is_written()
        if is_merged and self._merge.has_passed(outcome.expires_at):
            later.findings.add(findings.OUTLIVED)
        remark = self._remark(later.findings)
        is_written = self._write(key, now, outcome, remark)
        if later.findings or (is_written and is_merged):
            self._report_findings(key, outcome, episodes, now, later)
        if later.findings and not is_written:
            report.show("SKIP", self.name, key, current, current, remark)
        if not is_written and now is not None and any(one.before is None or one.after is None for one in episodes):
            report.unreverted.has_silent_merge = True
        return True

    def _plain_outcome(self, reopening: Reopening, now: Entry | None) -> Outcome | None:
        """Return the earlier value of a reopened row that needs no merge, because no other work has written it."""
        if not (self._is_verbatim and reopening.episodes and now is not None):
            return None
        before, after, *_ = first = reopening.episodes[0]
        if before is None or after is None or after.revision != now.revision or not first.is_update:
            return None
        return None if before.expires_at or now.expires_at else Outcome(self.values.earlier(before))

    def _remark(self, found: Findings) -> str | None:
        return found.remark() if found and self._report.lists else None

    def _report_findings(
        self, key: str, outcome: Outcome, episodes: Sequence[Episode], now: Entry | None, later: Later
    ) -> None:
        """Report a pair that was written later, and that was neither skipped nor overwritten."""
        report = self._report
        if later.counters.is_uncertain:
            report.restored_counters.add(self._conflict(key, "", now, episodes))
        is_assigned = False
        for name, kinds in later.counters.later_kinds.items():
            if Kind.ADDED in kinds:
                report.added_counters.add((self.name, name))
            if Kind.SET in kinds and name not in outcome.columns:
                is_assigned = True
                report.assigned_counters[self.name, name].add(self._conflict(key, "", now, episodes))
        if later.findings:
            report.add_pair(self._conflict(key, "", now, episodes), later.findings)
        elif not is_assigned:
            report.exact += 1

    async def _resolve(
        self, key: str, outcome: Outcome, episodes: Sequence[Episode], now: Entry | None, later: Later
    ) -> bool:
        """Do with a conflicting pair what ON CONFLICT says."""
        report = self._report
        current = None if now is None else now.value
        conflict = self._conflict(key, outcome.conflict, now, episodes)._replace(
            columns=outcome.columns,
            revisions=await later.history.revisions(outcome.columns) if report.fails else (),
            span=(episodes[-1].since, episodes[-1].until),
        )
        if not report.keeps and not report.overwrites(conflict, current):
            if not is_repaired(episodes[0], now):
                report.unreverted.add_row(self.id[0], key, episodes)
            self._note_skip(key, episodes)
            return report.fails  # then the row needs no further look
        if outcome.other_unit and now is not None:
            self._report_unit(key, outcome.other_unit, now)
        for episode, fields in later.kept:
            report.unreverted.add_row(self.id[0], key, [episode], fields)
        is_skipped = outcome.stays and outcome.conflict != REMOVED
        remark: str | None
        if is_skipped:
            conflict = await self._with_new_key(conflict, key, episodes[-1])
            report.skipped.add(conflict)
            remark = findings.skipped_remark(conflict.reason)
        elif report.keeps:
            _add_conflict(later.findings, outcome)
            self._report_findings(key, outcome, episodes, now, later)
            remark = self._remark(later.findings)
        else:
            remark = self._report_overwritten(conflict, later.findings)
        is_left = outcome.stays and self.values.changes_all
        is_written = not is_left and self._write(key, now, outcome, remark)
        if outcome.stays:
            self._note_skip(key, episodes)
        if report.keeps and not is_written:
            report.show("SKIP", self.name, key, current, current, remark)
        return not is_left

    def _report_overwritten(self, conflict: Conflict, found: Findings) -> str:
        """Report the findings about the fields of an overwritten pair that have no conflict themselves."""
        others = Findings()
        # the user has asked to overwrite this pair, so its findings must not stop a strict program
        others.add_all(findings.as_advice(one) for one in found if one.column not in conflict.columns)
        if others:
            self._report.add_pair(conflict, others)
        return findings.overwritten_remark(conflict.reason, others)

    async def _with_new_key(self, conflict: Conflict, key: str, episode: Episode) -> Conflict:
        """Name the key that a skipped row got later, because the wrong value is there now."""
        if not self._report.merges or self._report.skipped.is_full or episode.after is None or conflict.columns:
            return conflict
        # separate trails leave the scan of the others in its order
        arrival = await Trails(self._commits, self.id[0]).arrival(key, episode.until)
        if arrival is None or not self._commits.may_read(self._relation):
            return conflict
        new_key, entry = arrival
        place = Conflict(self.name, "", new_key, self.values.title(None, entry)).place
        return conflict._replace(reason=f"it has moved to {place}, where the change stays")

    def _note_skip(self, key: str, episodes: Sequence[Episode]) -> None:
        """Remember a key for ``moves``, unless the commits have only replaced values of its row with others."""
        if self._report.skips and not all(map(self._only_overwrites, episodes)):
            self._schema.call.work.take(_KEY_BYTES + len(key))
            self.skipped.add(key)

    def _only_overwrites(self, episode: Episode) -> bool:
        if episode.before is None or episode.after is None or not episode.is_update:
            return False
        return not cells.cleared(self.values.stored_cells(episode.before), self.values.stored_cells(episode.after))

    async def _keep(self, key: str, before: Entry | None, now: Entry) -> None:
        """Give a row that is not undone the columns of the target."""
        is_old = before is not None and await self._merge.is_same_row(key, before, self._commits.before, now)
        self._newcomers += not is_old
        try:
            kept = await self.values.kept(now, before if is_old else None)
            self._admit(key, kept.value, is_new=False)
        except Error as e:
            if not is_of_data(e):
                raise
            conflict = self._conflict(key, e.message, now, ())
            self._report.withdraw(self.id, conflict._replace(revisions=self._later_revision(now)))
        else:
            if kept.other_unit:
                self._report_unit(key, kept.other_unit, now)
            self._write(key, now, Outcome(kept.value, now.expires_at))

    def _report_unit(self, key: str, column: str, now: Entry) -> None:
        reason = f"column {column} was written after USING had converted it"
        conflict = self._conflict(key, reason, now, ())._replace(columns=[column], revisions=self._later_revision(now))
        self._report.overwrite_or_withdraw(self.id, conflict)

    def _later_revision(self, now: Entry) -> list[int]:
        return [now.revision] if now.revision > self._commits.last else []

    def _conflict(self, key: str, reason: str, now: Entry | None, episodes: Sequence[Episode]) -> Conflict:
        earlier = episodes[-1].before or episodes[-1].after if episodes else None
        return Conflict(self.name, reason, key, self.values.title(now, earlier))

    def _admitted(self, key: str, outcome: Outcome, now: Entry | None) -> Outcome:
        if self._commits.is_mixed or self._reopener.is_reopened(key):  # the value may be older than a constraint
            outcome = outcome._replace(value=self.values.checked(outcome.value, now))
        self._admit(key, outcome.value, is_new=now is None)
        self._check_expiry(outcome)
        return outcome

    def _check_expiry(self, outcome: Outcome) -> None:
        if outcome.expires_at is not None and self.target.children:
            raise errors.error(errors.NOT_SUPPORTED, "it cannot expire, because a foreign key references its table")

    def _admit(self, key: str, value: Any, *, is_new: bool) -> None:
        """Apply today's rules for keys and values."""
        if is_new:  # an old key may contain invisible characters, which a new one must not
            self._key_rule.admit((key,), is_new=False)
        self._value_rule.check((value,))
        if self._document_checks:
            check_documents(self.name, self._document_checks, (value,))

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    async def _write_plain(self, page: list[States], excepted: Collection[str]) -> list[States]:
        """Undo the pairs that need no merge, because nobody has written them since. Return the others."""
        report = self._report
        if not self._is_verbatim or report.withdrawn or report.lists or self.is_held:
            return page
        earlier = self.values.earlier
        inserts, updates, deletes = [dict[str, Written]() for _ in range(3)]
        others = []
        replaced = []
        for states in page:
            key, before, after, now = states
            is_collection = self._collections is not None and any(
                one and validation.is_head(one.value) for one in states[1:]
            )
            if is_collection or key in excepted or (after and after.revision) != (now and now.revision):
                others.append(states)
            elif before is None:
                deletes[key] = now and now.value, None, False
            elif before.expires_at is not None:
                others.append(states)
            elif now is None:
                inserts[key] = None, earlier(before), False
            elif now.expires_at is not None or not is_successor(before, now):
                others.append(states)
            elif not is_same_value(value := earlier(before), now.value):
                updates[key] = now.value, value, False
                replaced.append(now)
        writing = self._transaction.writing
        writing.delete_many(self.name, list(deletes), is_checked=True)
        values = [write[1] for write in inserts.values()]
        writing.put_many(self.name, list(inserts), values, [None] * len(values), True, INSERTED)
        values = [write[1] for write in updates.values()]
        if len(values) >= PIECE_ROWS and not self._commits.is_mixed and not self._transaction.writes.of(self.id[0]):
            # the commits may have replaced the same pairs, so expect only their average
            count = self._commits.updated[self.id[0]] // (self._commits.last - self._commits.before)
            self._transaction.writes.foresee(count, count * sum(map(length_of, values)) // len(values))
        await writing.replace_many(self.name, list(updates), replaced, values, self._schema.call.work, is_checked=True)
        self.removes |= bool(deletes)
        report.pairs += len(inserts) + len(updates) + len(deletes)
        self._recent = inserts | updates | deletes
        return others

    def _write(self, key: str, now: Entry | None, outcome: Outcome, remark: str | None = None) -> bool:
        """Write the outcome, and return whether the pair has changed."""
        transaction, report = self._transaction, self._report
        value, expires_at, _, replaces, *_ = outcome
        old = None if now is None else now.value
        if value is not GONE and self._merge.has_passed(expires_at):
            report.expired += 1
            value = GONE
        if value is GONE:
            if now is None:
                return False
            transaction.delete(self.name, key)
            change, value = "DELETE", None
        elif now is not None and expires_at == now.expires_at and is_same_value(value, old):
            return False
        else:
            if replaces:  # so that the pair counts as a new one
                transaction.delete(self.name, key, effect=None)
            transaction.put(self.name, key, value, expires_at, True, INSERTED if now is None else UPDATED)
            change = "INSERT" if now is None else "UPDATE"
        if self._unconverted and value is not None:
            self._count_unconverted(old, value)
        self.removes |= value is None or replaces
        report.pairs += 1
        report.show(change, self.name, key, old, value, remark)
        self._recent[key] = old, value, replaces
        return True

    def _count_unconverted(self, old: Any, new: Any) -> None:
        present = {} if old is None else cells.of_row(old)
        for name, cell in cells.of_row(new).items():
            if name in self._unconverted and cell != present.get(name):
                self._unconverted[name] += 1


def _add_conflict(found: Findings, outcome: Outcome) -> None:
    """Make sure that each conflict that KEEP LATER or MERGE has resolved has a finding."""
    if outcome.conflict == STAYS_CONVERTED and found:
        return
    if not outcome.columns or outcome.conflict == REMOVED:
        found.add(findings.kept_conflict(outcome.conflict))
    for name in outcome.columns:
        found.add(findings.changed_later(name))


class Undos:
    """Has one ``PairUndo`` for each namespace of the target that is used."""

    def __init__(self, schema: Schema, commits: Commits, report: Report, counters: Counters) -> None:
        self._schema = schema
        self._commits = commits
        self._report = report
        self._counters = counters
        self._opened: dict[str, PairUndo] = {}

    async def named(self, name: str) -> PairUndo | None:
        """Return None for a view, and for a name that does not exist."""
        if name not in self._opened:
            record = await self._schema.catalog.namespace(self._schema.transaction, name)
            if record is None or record.view is not None:
                return None
            undo = self._opened[name] = PairUndo(self._schema, self._commits, self._report, Relation(name, record))
            await undo.open(self._counters.get(undo.id, ()))
        return self._opened[name]


class _Changes:
    """Hands out sorted pages of changes up to a key."""

    def __init__(self, pages: AsyncIterator[list[Change]]) -> None:
        self._pages = pages
        self._rest: list[Change] = []

    async def until(self, last: str | None) -> AsyncIterator[list[Change]]:
        while page := self._rest or await anext(self._pages, []):
            end = len(page) if last is None else bisect_right(page, last, key=_key)
            self._rest = page[end:]
            yield page[:end]
            if self._rest:
                return
