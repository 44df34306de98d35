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
from kvql.v1 import kvql_pb2 as pb
from kvql.values.json_text import length_of
from kvql.values.sql_types import named
from kvql_server.catalog import column_history
from kvql_server.catalog.auth import WRITE, rights_on
from kvql_server.catalog.records import Constraint, Namespace
from kvql_server.collections import heads
from kvql_server.engines.base import SYSTEM_NAMESPACE, Change, Entry, members_storage
from kvql_server.model import write_metadata
from kvql_server.model.sameness import is_same_value
from kvql_server.model.write_metadata import Kind
from kvql_server.request.key_rule import rule_of
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.request.value_rule import value_rule
from kvql_server.sql.history.undo_records import Choice
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.statements.constraints.single_row_checks import check_documents
from kvql_server.statements.queue_rules import RevivedJobs
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.catalog.catalogs import Relation, Sides, open_table
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Conflict, Report
from kvql_server.statements.undoing.findings import Findings, Group
from kvql_server.statements.undoing.side_effects.constraint_candidates import Links, Written
from kvql_server.statements.undoing.side_effects.referenced_row_identity import Identities, unguarded
from kvql_server.statements.undoing.values import cells, removals
from kvql_server.statements.undoing.values.collection_replay import CollectionReplay
from kvql_server.statements.undoing.values.later import Later
from kvql_server.statements.undoing.values.members import CollectionUndo, meets_head
from kvql_server.statements.undoing.values.merge_rules import Rules
from kvql_server.statements.undoing.values.pairs import GONE, REMOVED, PairMerge, is_repaired
from kvql_server.statements.undoing.values.replay import Merges, Plan, Planner, RowMerge, Verdict
from kvql_server.statements.undoing.values.schema_epochs import Epochs
from kvql_server.statements.undoing.values.trails import Episode, States, Step, Trails, is_collection, is_successor
from kvql_server.statements.undoing.values.value_merge import STAYS_CONVERTED, Documents, Outcome, Rows, Span
from kvql_server.transaction import scratch
from kvql_server.transaction.spilled_reading import stored_entries
from kvql_server.transaction.statement_writes import INSERTED, UPDATED

_KEY_BYTES: Final = 100
_GUARDED_KEYS: Final = 2_000
"""A larger undo reads its pairs by ranges. Unless it runs at READ COMMITTED, it guards the whole namespace."""
_ON: Final = pb.RestoreRevisionCommand
AS_NOW: Final = "as now"
"""Ends the withdrawn part of a row for which even rewinding the earlier undos would violate a constraint."""
_key: Final = attrgetter("key")


def is_of_data(error: Error) -> bool:
    """Return whether an error is caused by a value or a definition, rather than by rights, limits or the store."""
    return error.sqlstate[:2] in ("22", "23", "42", "0A") and error.sqlstate != "42501"


class PairUndo:
    """Undoes the pairs of one namespace. Call ``open`` first. The user's rights must have been checked."""

    identities: Identities
    planner: Planner
    since: int
    """The revision after which the trails begin."""
    _merge: PairMerge
    _trails: Trails

    def __init__(self, schema: Schema, commits: Commits, report: Report, relation: Relation, epochs: Epochs) -> None:
        name, target, _ = self._relation = relation
        self._schema = schema
        self._transaction = schema.transaction
        self._commits = commits
        self._report = report
        self._epochs = epochs
        report.has_documents |= not target.fields
        self.id = relation.id
        self.name = name
        self.target = target
        self.values = Documents()
        self.written: MutableMapping[str, Written] = {}
        """The writes that may break a unique index or a foreign key."""
        self.rewound: MutableMapping[str, Written] = {}
        """The same for the rows that an earlier undo has written, compared with their present values. In ``written``,
        these rows are compared with their values before that undo, as a single undo would do."""
        self.renamed: set[str] = set()
        """The keys that ``renames`` has dealt with."""
        self.moved: set[str] = set()
        """Those of them to which a pair was renamed. Such a pair is not a copy."""
        self.has_earlier_undos = not target.materialized and commits.has_earlier_undos(relation.storage)
        """Whether rows may have to be replayed. Those of a materialized view only go back as a whole REFRESH."""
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
        self._facts = write_metadata.KEPT if schema.transaction.is_block else ""
        """The facts of an update. In a transaction, they leave it to the other statements to name what these write."""
        self._is_verbatim = False
        self._is_unwritten = False
        self._read_count = 0
        self._revived: list[str] = []
        self._newcomers = 0
        """The number of rows that have no earlier values for the columns that come back."""
        self._recent: dict[str, Written] = {}
        """The writes of the current page."""
        self._rebased: dict[str, Written | None] = {}
        """The changes of the current page that differ from its writes, because they start before an earlier undo."""
        self._rules: dict[Choice, Rules] = {}
        self._mergers: dict[int, Documents] = {}
        self._boundaries: list[int] = []
        self._is_redefined = False
        """Whether the transaction changes the columns or their labels. No undo can be rewound then."""
        self._absent: set[str] = set()
        """The keys of the current page that the commits have deleted, and that have not existed since."""
        self._evicted: set[str] = set()
        """The evicted keys that have not been reported yet."""
        self._links = Links(name, target)
        self._jobs = RevivedJobs(schema.transaction, schema.call, name, target)
        self._collections: CollectionUndo | None = None

    async def open(self) -> None:
        commits = self._commits
        open_table(self._transaction, self.name, self.target)
        before, after, now = [catalog.stored(self.id) for catalog in commits.catalogs]
        assert now is not None
        records = Sides((before or after or now).record, (after or now).record, now.record)
        first = commits.last if commits.is_mixed else commits.before
        span = Span(first, commits.last, commits.renamed_before, commits.renamed_after)
        self.values = await self._merger(span, records, is_draft=False)
        present = {field.number for field in now.record.fields}
        self._revived = [one.name for one in self.target.fields if one.number not in present and not one.generated]
        self._is_verbatim = self.values.is_verbatim and records.before.options == self.target.options
        if not self.target.fields:
            self._document_checks = [one for one in self.target.constraints if one in now.record.constraints]
            self._is_verbatim &= not self._document_checks
        self.since = await self._trails_start()
        self._trails = Trails(commits, self.id[0], self.since)
        if commits.is_mixed or self.has_earlier_undos:
            self._boundaries = await self._epochs.boundaries(self.id)
        by_undos = [
            one for one in self.values.alterations if one in commits.requests.undos or one > self._trails.newest
        ]
        altered = max([0, *self.values.conversions, *by_undos])
        if any(named(field.type).has_labels for field in self.target.fields):
            altered = max([altered, *self._boundaries])
            self._is_redefined = bool(commits.renamed_before or commits.renamed_after)
        self._is_redefined |= altered >= commits.requests.uncommitted or self.target.fields != now.record.fields
        if self._is_redefined or self.values.changes_all:
            self._is_redefined = True
            altered = commits.requests.uncommitted
        kept_after = self.since if self.since > self.target.since else 0
        self.planner = Planner(commits, self._relation, self.values, kept_after, altered)
        if self.target.has_collections:
            self._collections = CollectionUndo(commits, self._report, self._relation)
        rules = self._rules_of(commits.request.choice)
        self.has_counters = bool(rules.counters)
        self._merge = PairMerge(rules, self._transaction.time)
        self.identities = Identities(commits, self._relation, self.values, self._merge)

    async def _trails_start(self) -> int:
        """Go back to the commits of the earlier undos, as far as the history allows."""
        commits = self._commits
        if not commits.requests.undos and self.id in commits.written:
            return commits.before
        storages = [self.id[0], members_storage(self.id[0])] if self.target.has_collections else [self.id[0]]
        oldest = [(await commits.call.engine.find_oldest(storage))[0] for storage in storages]
        rights = rights_on(commits.user, self.target)
        visible = min(commits.before, max(rights.published, 0 if rights.horizon is None else rights.horizon.latest))
        return max(min(commits.before, commits.requests.since), visible, self.target.since, *oldest)

    def _rules_of(self, choice: Choice) -> Rules:
        if choice not in self._rules:
            counters = {counter for storage, counter in choice.counters if storage == self.id[0]}
            names = {field.name for field in self.target.fields if field.number in counters}
            names.update([one for one in counters if isinstance(one, str)])
            keeps = choice.action in (_ON.MERGE, _ON.KEEP_LATER)
            self._rules[choice] = Rules(
                self._trails,
                self.values,
                names,
                self._schema.call.work.turn,
                keeps=keeps,
                merges=choice.action == _ON.MERGE,
                is_deep=keeps or choice.action == _ON.FAIL,
                follows_writes=self._commits.follows_writes,
            )
        return self._rules[choice]

    @property
    def may_have_later_writes(self) -> bool:
        """Whether anything but the commits may have written the namespace since these began."""
        commits = self._commits
        changed = self._transaction.snapshot.changed(self.id[0])
        is_last = changed is not None and changed <= commits.last and not self._transaction.writes.of(self.id[0])
        return commits.is_mixed or self.has_earlier_undos or not is_last

    def may_write(self, key: str) -> bool:
        rights = rights_on(self._commits.user, self.target)
        return rights.right >= WRITE and (rights.reach is None or rights.reach.may_write(key))

    def is_kept(self, key: str) -> bool:
        """Return whether a row must not be undone, because of something that can't be."""
        return self.is_held or (self.id, key) in self._report.withdrawn

    async def _merger(self, span: Span, records: Sides[Namespace], *, is_draft: bool) -> Documents:
        if not self.target.fields:
            return Documents()
        past = await column_history.of(self._transaction, records.now)
        is_withdrawn = self.id in self._report.withdrawn
        made = Rows(self._schema, span, self._relation, records, past, keeps_columns=is_withdrawn, is_draft=is_draft)
        await made.prepare()
        return made

    async def run(self) -> None:
        if self._commits.may_read(self._relation):
            async for key in removals.evicted(self._commits, self._relation):
                self._schema.call.work.take(_KEY_BYTES + len(key))
                self._evicted.add(key)
        await self._undo_changes()
        evicted = Findings()
        evicted.add(findings.EVICTED)
        for key in sorted(self._evicted - self.renamed):
            await self._schema.call.work.turn()
            self._report.add_pair(Conflict(self.name, "", key), evicted)
            self._report.show("SKIP", self.name, key, None, None, evicted.remark())

    async def _undo_changes(self) -> None:
        if self.id not in self._commits.written and not self.values.changes_all:
            return
        if self.target.materialized and self._commits.is_mixed:
            return  # a REFRESH goes back together with the view's definition, which a mixed part leaves alone
        if self.target.materialized and (self.id in self._report.withdrawn or self._was_refreshed_later()):
            for storage in (self.id[0], SYSTEM_NAMESPACE):
                self._report.unreverted.add_commits(storage, self._commits.sizes[self.id[0]])
            return  # its rows belong to the REFRESH that stays
        writes = self._transaction.writes
        self._is_unwritten = not writes.of(self.id[0]) and self.id[0] not in writes.cleared
        needs_trails = self._commits.is_mixed or (self.has_earlier_undos and not self._is_redefined)
        await (self._run_by_trails() if needs_trails else self._run_whole())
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
            for key, before, after, now in page if self.has_earlier_undos else await self._write_plain(page, recreated):
                await self._schema.call.work.turn()
                episode = Episode(before, after, commits.before, commits.last, commits.began_at)
                steps = await self._trails.of(key) if self.has_earlier_undos and before is not after else []
                if steps and self.planner.is_shared(steps):
                    is_written = await self._replay(key, await self._plan(key, steps), now)
                else:
                    is_written = before is not after and await self._undo(key, [(episode, self.values)], now)
                if not is_written and now is not None and self.values.changes_all:
                    await self._keep(key, before, now)
            self.returned.update([self._last_before_expiry.get(key, commits.last) for key in self._returned_keys()])
            await self.end_page()

    async def _run_by_trails(self) -> None:
        commits = self._commits
        boundaries = [one for one in self._boundaries if commits.before < one <= commits.last and commits.is_mixed]
        async for whole in self._trails.changed():
            page = [one for one in whole if one[0] not in self.renamed]
            found: dict[str, list[Episode]] = {}
            plans: dict[str, Plan | None] = {}
            plain: list[States] = []
            others: list[States] = []
            for (key, steps), now in zip(page, await self.present([key for key, _ in page]), strict=True):
                if self.has_earlier_undos and self.planner.is_shared(steps):
                    plan = plans[key] = await self._plan(key, steps)
                    found[key] = [] if plan is None else list(plan.reverted.values())
                    is_plain = plan is not None and self._is_plain(plan)
                    (plain if is_plain else others).append((key, plan and plan.trail[0].before, steps[-1].after, now))
                elif episodes := self._trails.episodes_in(key, steps, boundaries):
                    first, *_ = found[key] = episodes
                    # ``values`` has the columns of the last epoch
                    is_plain = steps[-1].revision == first.until and first.since >= max(boundaries, default=0)
                    (plain if is_plain else others).append((key, first.before, first.after, now))
            for key, _, _, now in sorted(await self._write_plain(plain, ()) + others, key=itemgetter(0)):
                await self._schema.call.work.turn()
                if key in plans:
                    await self._replay(key, plans[key], now)
                else:
                    await self._undo(key, [(one, await self._merger_of(one)) for one in found[key]], now)
            returned = [key for key in self._returned_keys() if found[key]]
            self.returned.update([self._last_before_expiry.get(key, found[key][-1].until) for key in returned])
            for key in await self.end_page():
                self.identities.note(key, _joined(found[key]) if key in plans else found[key])

    async def _plan(self, key: str, steps: list[Step]) -> Plan | None:
        return self.planner.plan(await self._trails.with_own_write(key, steps)) if self.may_write(key) else None

    def _is_plain(self, plan: Plan) -> bool:
        """Return whether a row simply goes back to the start of its trail, and no constraint needs its base."""
        if not (plan.trail[0].before or plan.trail[-1].after):
            return False
        if self._links.has_any or plan.trail[0].revision <= max([plan.barrier, *self._boundaries]):
            return False
        return not plan.has_head and all(step.revision in plan.reverted for step in plan.writes)

    async def _merger_of(self, episode: Episode) -> Documents:
        """Return the merger for the columns and labels that the table had during an episode."""
        commits = self._commits
        if not (self.target.fields and (commits.is_mixed or (self.has_earlier_undos and not self._is_redefined))):
            return self.values
        number = bisect_left(self._boundaries, max(episode.until, episode.since + 1))
        if episode.before is not None and episode.before.revision > self._trails.newest:
            number = len(self._boundaries)  # it begins with a merged row, which has today's columns
        start = self._boundaries[number - 1] if number else min(commits.before, commits.requests.since)
        if start not in self._mergers:
            span, then = await self._epochs.at(self.id, start)
            records = Sides(then or self.target, then or self.target, self.target)
            self._mergers[start] = await self._merger(span, records, is_draft=True)
        return self._mergers[start]

    def _returned_keys(self) -> list[str]:
        return [key for key, (old, new, _) in self._recent.items() if old is None and new is not None]

    async def end_page(self) -> Collection[str]:
        """Return the keys of the page that ``constraint_conflicts`` must check."""
        if self._jobs.is_queue:
            for key, (old, new, _) in self._recent.items():
                self._jobs.note(key, old, new)
            self._report.jobs[self.name] += await self._jobs.count()
        changes = self._recent
        if self._rebased:
            self.rewound.update(self._links.affected({key: changes[key] for key in self._rebased if key in changes}))
            self.rewound = scratch.lightened(self._transaction.writes, self.rewound)
            changes = {key: change for key, change in {**changes, **self._rebased}.items() if change is not None}
        affected = self._links.affected(changes)
        self.written.update(affected)
        self.written = scratch.lightened(self._transaction.writes, self.written)
        self._recent = {}
        self._rebased = {}
        self._last_before_expiry = {}
        return affected

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    async def _changed_rows(self) -> AsyncIterator[list[States]]:
        async for changes in self._commits.changes(self.id[0]):
            page = [one for one in changes if one.key not in self.renamed] if self.renamed else changes
            present = await self.present(list(map(_key, page)), [one.entry for one in page])
            yield [(one.key, one.previous, one.entry, now) for one, now in zip(page, present, strict=True)]

    async def changed_keys(self) -> AsyncIterator[list[str]]:
        if self._commits.last > self._commits.before + 1:  # a pair may have had a key only in between
            async for page in Trails(self._commits, self.id[0]).changed():
                yield [key for key, _ in page]
        else:
            async for changes in self._commits.changes(self.id[0]):
                yield list(map(_key, changes))

    async def present(self, keys: list[str], afters: list[Entry | None] | None = None) -> list[Entry | None]:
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

    async def _undo(self, key: str, merges: Merges, now: Entry | None) -> bool:
        """Undo the episodes of a pair, and report its conflict. Return False if the pair stays as it is."""
        episodes = [episode for episode, _ in merges]
        self._evicted.discard(key)
        if self.is_kept(key):
            self._leave(key, episodes)
            return False
        if not any(episode.before or episode.after for episode in episodes):
            return False
        if self._collections is not None and meets_head(episodes, now):
            if not (episodes := [episode for episode in episodes if not episode.is_void]):
                return False
            result = await self._collections.merge(key, episodes, now)
            await self._collections.report(key, now, result)
            if result.is_skipped:
                self._note_skip(key, episodes)
            return True
        merge = RowMerge(self._commits, key, self._rules_of)
        try:
            outcome = await merge.of_episodes(merges, now, [] if key in self._absent else None)
            is_draft = self._commits.is_mixed or self.has_earlier_undos
            outcome = outcome and self._admitted(key, outcome, now, is_draft=is_draft)
        except Error as e:
            await self._reject(key, e, merge, episodes, now)
            return False
        return await self._conclude(key, merge, outcome, now)

    async def _replay(self, key: str, plan: Plan | None, now: Entry | None) -> bool:
        """Do the same as ``_undo`` for a pair that earlier undos have had to do with."""
        self._evicted.discard(key)
        if plan is None:
            return False
        episodes = _joined(list(plan.reverted.values()))
        is_kept = self.is_kept(key)
        if is_kept and episodes:
            self._leave(key, episodes)
        if (self.id, key, AS_NOW) in self._report.withdrawn or self.is_held:
            self._report.unreverted.add_row(self.id[0], key, episodes)
            return False
        if plan.has_head:
            replay = await self.read_collection(key, plan)
            if await self.replay_collection(key, replay, now, is_merged=not is_kept, is_new=False):
                self._note_skip(key, episodes)
            return True
        is_rewound = plan.trail[-1].revision in plan.rewound
        base = self.values.current(plan.base) if is_rewound else now
        base = None if removals.has_expired(base, self._transaction.time) else base
        merge, outcome = (None, None) if is_kept else await self.merge_plan(key, plan, base, now)
        if is_rewound:
            outcome = self._rebase(key, base, outcome, now)
        return await self._conclude(key, merge, outcome, now)

    async def merge_plan(
        self, key: str, plan: Plan, base: Entry | None, now: Entry | None
    ) -> tuple[RowMerge | None, Outcome | None]:
        """Merge a pair with all requests. If it doesn't fit the target, report that and return no merge."""
        merge = RowMerge(self._commits, key, self._rules_of)
        try:
            outcome = await merge.of_plan(plan, base, self._merger_of)
            return merge, outcome and self._admitted(key, outcome, base, is_draft=not self.values.changes_all)
        except Error as e:
            await self._reject(key, e, merge, _joined(list(plan.reverted.values())), now)
            return None, None

    def _rebase(self, key: str, base: Entry | None, outcome: Outcome | None, now: Entry | None) -> Outcome | None:
        """Note how a row changes from its state before the last undos, and return what to write."""
        self._rebased[key] = None
        if outcome is not None and self._differs(base, outcome):
            new = None if outcome.value is GONE or self._merge.has_passed(outcome.expires_at) else outcome.value
            self._rebased[key] = base and base.value, new, outcome.replaces
            self.removes |= new is None or outcome.replaces
        if outcome is not None:
            return outcome._replace(replaces=outcome.replaces and now is not None)
        try:
            outcome = Outcome(GONE) if base is None else Outcome(base.value, base.expires_at)
            return self._admitted(key, outcome, now, is_draft=True) if self._differs(now, outcome) else None
        except Error as e:
            if not is_of_data(e):
                raise
            self._report.skip(self._conflict(key, e.message, now or base, ()))
            return None

    async def read_collection(self, key: str, plan: Plan) -> CollectionReplay:
        replay = CollectionReplay(self._commits, self._relation, self.planner, key, plan)
        await replay.read()
        return replay

    async def replay_collection(
        self, key: str, replay: CollectionReplay, now: Entry | None, *, is_merged: bool, is_new: bool
    ) -> bool:
        """Return whether some of the collection's changes are skipped."""
        self._collections = self._collections or CollectionUndo(self._commits, self._report, self._relation)
        result = await replay.run(self._collections, self._trails, is_merged=is_merged, is_new=is_new)
        if now is None and result.is_changed and await self._transaction.get(self.name, key) is None:
            result = result._replace(is_changed=False)
        await self._collections.report(key, now, result)
        return result.is_skipped

    def _leave(self, key: str, episodes: Sequence[Episode]) -> None:
        self._report.unreverted.add_row(self.id[0], key, episodes)
        if self.is_held:
            self._report.left[self.name] += 1
        if not self.is_held or episodes[0].before is not None:
            self._note_skip(key, episodes)

    async def _reject(
        self, key: str, error: Error, merge: RowMerge, episodes: Sequence[Episode], now: Entry | None
    ) -> None:
        """Skip a pair whose merged value doesn't fit the target."""
        if not is_of_data(error):
            raise error
        revisions = await merge.later.history.revisions(()) if self._report.fails and merge.later else ()
        conflict = self._conflict(key, error.message, now, episodes)._replace(revisions=revisions)
        self._report.skip(conflict, now and now.value)
        self._report.unreverted.add_row(self.id[0], key, episodes)
        self._note_skip(key, episodes)

    async def _conclude(self, key: str, merge: RowMerge | None, outcome: Outcome | None, now: Entry | None) -> bool:
        is_written = outcome is not None and self._differs(now, outcome)
        remark = None if merge is None else await self.report_merge(key, merge, is_written=is_written)
        if outcome is not None:
            self.write(key, now, outcome, remark)
            return True
        # after a conflict that fails the statement, the row needs no further look
        return self._report.fails and merge is not None and any(one.outcome for one in merge.verdicts)

    # ── reporting ─────────────────────────────────────────────────────────────────────────────────────────────

    async def report_merge(self, key: str, merge: RowMerge, *, is_written: bool) -> str | None:
        """Report the conflicts and findings of a pair. Return the remark for its row in a DRY RUN."""
        remarks = []
        is_shown = is_written
        for verdict in merge.verdicts:
            outcome = verdict.outcome
            if verdict.episodes[-1].since == verdict.episodes[-1].until and verdict.episodes[-1].request is None:
                self._last_before_expiry[key] = verdict.episodes[-1].until
            is_own = verdict.request.undo == self._commits.requests.own
            if not is_own:  # the earlier step has reported the rest
                verdict.later.findings.keep_only(Group.NOT_UNDONE)
            if outcome is not None and outcome.conflict:
                is_shown |= not verdict.later.rules.keeps
                remarks.append(await self._resolve(key, verdict, outcome))
            else:
                remarks.append(await self._report_clean(key, verdict, is_written=is_written and is_own))
        remark = "; ".join(filter(None, remarks)) or None
        if remark and not is_shown:
            current = merge.verdicts[-1].now and merge.verdicts[-1].now.value
            self._report.show("SKIP", self.name, key, current, current, remark)
        return remark

    async def _report_clean(self, key: str, verdict: Verdict, *, is_written: bool) -> str | None:
        _, episodes, now, outcome, later = verdict
        if outcome is not None and outcome.other_unit and now is not None:
            self._report_unit(key, outcome.other_unit, now)
        is_merged = outcome is not None and await later.history.is_written()
        if outcome is not None and is_merged and self._merge.has_passed(outcome.expires_at):
            later.findings.add(findings.OUTLIVED)
        if later.findings or (is_written and is_merged):
            self._report_findings(key, () if outcome is None else outcome.columns, episodes, now, later)
        return self._remark(later.findings)

    def _remark(self, found: Findings) -> str | None:
        return found.remark() if found and self._report.lists else None

    def _report_findings(
        self, key: str, columns: Sequence[str], episodes: Sequence[Episode], now: Entry | None, later: Later
    ) -> None:
        """Report a pair that was written later, and that was neither skipped nor overwritten."""
        report = self._report
        if later.counters.is_uncertain:
            report.restored_counters.add(self._conflict(key, "", now, episodes))
        is_assigned = False
        for name, kinds in later.counters.later_kinds.items():
            if Kind.ADDED in kinds:
                report.added_counters.add((self.name, name))
            if Kind.SET in kinds and name not in columns:
                is_assigned = True
                report.assigned_counters[self.name, name].add(self._conflict(key, "", now, episodes))
        if later.findings:
            report.add_pair(self._conflict(key, "", now, episodes), later.findings)
        elif not is_assigned:
            report.exact += 1

    async def _resolve(self, key: str, verdict: Verdict, outcome: Outcome) -> str | None:
        """Report a conflicting pair as ON CONFLICT says, and return its remark."""
        report = self._report
        request, episodes, now, _, later = verdict
        conflict = self._conflict(key, outcome.conflict, now, episodes)._replace(
            columns=outcome.columns,
            revisions=await later.history.revisions(outcome.columns) if report.fails else (),
            span=(episodes[-1].since, episodes[-1].until),
        )
        if not later.rules.keeps and not report.overwrites(conflict, now and now.value, request):
            if not is_repaired(episodes[0], now):
                report.unreverted.add_row(self.id[0], key, episodes)
            self._note_skip(key, episodes)
            return None
        if outcome.other_unit and now is not None:
            self._report_unit(key, outcome.other_unit, now)
        if not later.rules.keeps:
            return self._report_overwritten(conflict, later.findings) if report.is_own(request) else None
        for episode, is_whole in later.kept:
            report.unreverted.add_row(self.id[0], key, [episode], is_whole=is_whole)
        if outcome.stays:
            self._note_skip(key, episodes)
        if outcome.stays and outcome.conflict != REMOVED and report.skips:
            conflict = await self._with_new_key(conflict, key, episodes[-1])
            report.skipped.add(conflict)
            return findings.skipped_remark(conflict.reason)
        _add_conflict(later.findings, outcome)
        self._report_findings(key, outcome.columns, episodes, now, later)
        return self._remark(later.findings)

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
            self._report.has_skipped_rows = True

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
            self.write(key, now, Outcome(kept.value, now.expires_at))

    def _report_unit(self, key: str, column: str, now: Entry) -> None:
        reason = f"column {column} was written after USING had converted it"
        conflict = self._conflict(key, reason, now, ())._replace(columns=[column], revisions=self._later_revision(now))
        self._report.overwrite_or_withdraw(self.id, conflict)

    def _later_revision(self, now: Entry) -> list[int]:
        return [now.revision] if now.revision > self._commits.last else []

    def _conflict(self, key: str, reason: str, now: Entry | None, episodes: Sequence[Episode]) -> Conflict:
        earlier = episodes[-1].before or episodes[-1].after if episodes else None
        return Conflict(self.name, reason, key, self.values.title(now, earlier))

    def _admitted(self, key: str, outcome: Outcome, now: Entry | None, *, is_draft: bool) -> Outcome:
        """Check an outcome against today's rules. If it ``is_draft``, its value may be older than a constraint."""
        if outcome.value is not GONE and (now is None or outcome.value is not now.value):
            if is_draft:
                outcome = outcome._replace(value=self.values.checked(outcome.value, now))
            self._admit(key, outcome.value, is_new=now is None)
            self._check_expiry(outcome)
        elif outcome.expires_at != (now and now.expires_at):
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
            has_head = self._collections is not None and any(map(is_collection, states[1:]))
            if has_head or key in excepted or (after and after.revision) != (now and now.revision):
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
        if self._facts and len(values) < PIECE_ROWS:  # a larger page is sealed, which is much faster
            writing.put_many(
                self.name, list(updates), values, [None] * len(values), True, facts=[self._facts] * len(values)
            )
        else:
            await writing.replace_many(
                self.name, list(updates), replaced, values, self._schema.call.work, is_checked=True
            )
        self.removes |= bool(deletes)
        report.pairs += len(inserts) + len(updates) + len(deletes)
        self._recent = inserts | updates | deletes
        return others

    def _differs(self, now: Entry | None, outcome: Outcome) -> bool:
        if outcome.value is GONE or self._merge.has_passed(outcome.expires_at):
            return now is not None
        return now is None or outcome.expires_at != now.expires_at or not is_same_value(outcome.value, now.value)

    def write(self, key: str, now: Entry | None, outcome: Outcome, remark: str | None = None, facts: str = "") -> None:
        transaction, report = self._transaction, self._report
        value, expires_at, _, replaces, *_ = outcome
        has_expired = value is not GONE and self._merge.has_passed(expires_at)
        report.expired += has_expired
        if not (self._differs(now, outcome) or facts):
            return
        old = None if now is None else heads.summary(now.value)
        if value is GONE or has_expired:
            transaction.delete(self.name, key)
            change, value = "DELETE", None
        else:
            if replaces:  # so that the pair counts as a new one
                transaction.delete(self.name, key, effect=None)
            facts = facts or ("" if now is None or replaces else self._facts)
            transaction.put(self.name, key, value, expires_at, True, INSERTED if now is None else UPDATED, facts)
            change = "INSERT" if now is None else "UPDATE"
        self.removes |= value is None or replaces
        report.pairs += 1
        report.show(change, self.name, key, old, value, remark)
        self._recent[key] = old, value, replaces


def _joined(changes: list[Episode]) -> list[Episode]:
    """Join the single changes of a plan that follow each other."""
    found: list[Episode] = []
    for change in changes:
        if found and found[-1].after is change.before:
            revisions = (*found[-1].revisions, change.until)
            found[-1] = found[-1]._replace(after=change.after, until=change.until, revisions=revisions)
        else:
            found.append(change._replace(revisions=(change.until,)))
    return found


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

    def __init__(self, schema: Schema, commits: Commits, report: Report, epochs: Epochs) -> None:
        self._schema = schema
        self._commits = commits
        self._report = report
        self._epochs = epochs
        self._opened: dict[str, PairUndo] = {}

    async def named(self, name: str) -> PairUndo | None:
        """Return None for a view, and for a name that does not exist."""
        if name not in self._opened:
            record = await self._schema.catalog.namespace(self._schema.transaction, name)
            if record is None or record.view is not None:
                return None
            table = Relation(name, record)
            self._opened[name] = PairUndo(self._schema, self._commits, self._report, table, self._epochs)
            await self._opened[name].open()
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
