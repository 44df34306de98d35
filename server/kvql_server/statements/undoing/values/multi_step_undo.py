"""Make an undo in several steps end like a single undo, by *reopening* the rows that the steps share.

An undo treats every other commit as work that stays. If one of those commits is undone later, the first undo may turn
out to have decided wrongly::

    7  DELETE FROM t
    8  INSERT INTO t …         the same row again
    9  RESTORE REVISION 7      leaves the row alone, because 8 has put it back
       RESTORE REVISION 8      must not delete the row, or 7 would be in effect again

So the last statement reverts 7, 8 and 9 together in that row. Taking back the earlier undo's write as well leaves the
merge with exactly the changes that a single undo of 7 and 8 would have seen. This needs nothing from the record of
undo 9 except the commits that it selected. A collection is reopened as a whole.

A row can't be reopened if that would overrule how an earlier undo resolved a conflict, or if the table's columns have
changed. The statement then reverts only the selected changes, and reports any change that comes back into effect.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from kvql_server.collections import layout
from kvql_server.collections.heads import Head
from kvql_server.engines.base import Entry, Put, Summary, WholeEntry, members_storage
from kvql_server.model import write_metadata
from kvql_server.model.sameness import is_same_value
from kvql_server.model.validation import is_head
from kvql_server.model.write_metadata import ALL_FIELDS, Remainders
from kvql_server.statements.undoing import findings
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.earlier_undos import EarlierUndo
from kvql_server.statements.undoing.driver.recording import WHOLE, lasting_write, overlap
from kvql_server.statements.undoing.driver.report import Report
from kvql_server.statements.undoing.findings import Finding
from kvql_server.statements.undoing.values import removals
from kvql_server.statements.undoing.values.trails import EXPIRY, Episode, States, Step, Trails
from kvql_server.statements.undoing.values.value_merge import Documents

_MEMBERS_PER_COMMIT: Final = 100
"""Reading the changes of one commit costs about as much as scanning the history of so many members."""
_LOOK_UPS_MAX: Final = 1_000
"""How many transient rows are looked up one by one, instead of scanning the history of the table."""
_ROW_BYTES: Final = 200
_STEP_BYTES: Final = 150


class Reopening(NamedTuple):
    """What the earlier undos mean for one row. By default, they mean nothing."""

    episodes: Sequence[Episode] | None = None
    """If the row is reopened, these replace the episodes of the selected commits."""
    members: Sequence[tuple[str, list[Episode]]] = ()
    """The same for the members of a collection, in the order of their keys."""
    finding: Finding | None = None
    lost: Entry | None = None
    """If the finding is about a deleted row that the statement doesn't write, an earlier state of that row."""


class _Survey(NamedTuple):
    """The commits in one table that earlier undos have selected. Both revisions are 0 if there are none."""

    oldest: int = 0
    newest: int = 0
    has_deletion: bool = False
    """Whether a row was deleted since the oldest one, which a chosen commit may have inserted again."""


class _Trail(NamedTuple):
    storage: str
    key: str
    history: list[Step]


async def first_revision(commits: Commits, table: Relation) -> int:
    """Return the revision after which the trails of a table must begin, so that its rows can be reopened."""
    if not commits.earlier.oldest:
        return commits.before
    starts = [commits.earlier.since, table.record.since]
    storages = [table.storage]
    if table.record.has_collections:
        storages.append(members_storage(table.storage))
    for storage in storages:
        oldest, _ = await commits.call.engine.find_oldest(storage)
        starts.append(oldest)
    return min(max(starts), commits.before)


class Reopener:
    """Decides for the rows of one table whether to reopen them. Ask for ascending keys."""

    def __init__(self, commits: Commits, report: Report, trails: Trails, values: Documents) -> None:
        """The ``trails`` must begin at ``first_revision``."""
        self._commits = commits
        self._earlier = commits.earlier
        self._work = commits.call.work
        self._report = report
        self._trails = trails
        self._storage = trails.storage
        self._values = values
        self._reopened = commits.earlier.reopened.setdefault(trails.storage, {})
        self._survey: _Survey | None = None

    async def candidates(self, rows: Iterable[States]) -> set[str]:
        """Return the keys for which to call ``plan``."""
        if not self._earlier.oldest:
            return set()
        # a rough answer is usually enough, and costs nothing
        rough = _Survey(self._earlier.oldest, self._earlier.uncommitted, has_deletion=True)
        found = [row for row in rows if self._may_be_shared(row, rough)]
        if found and self._survey is None:
            self._survey = await self._read_survey()
        survey = self._survey or rough
        return {row[0] for row in found if survey.newest and self._may_be_shared(row, survey)}

    def _may_be_shared(self, row: States, survey: _Survey) -> bool:
        """Return False if the entries show that none of the surveyed commits has written a row."""
        _, before, after, now = row
        may_follow = survey.has_deletion if before is None else before.revision >= survey.oldest
        is_untouched = after is not None and now is not None and after.revision == now.revision
        return may_follow or (survey.newest > self._commits.before and not is_untouched)

    async def _read_survey(self) -> _Survey:
        await self._earlier.read_selected()
        selected = self._earlier.selected
        after = max(self._trails.since, min(selected) - 1)
        oldest = 0
        newest = 0
        async for page in self._commits.transaction.snapshot.commits(self._storage, after, max(after, *selected)):
            await self._work.turn()
            for commit in page:
                if commit.revision in selected:
                    oldest = commit.revision
                    newest = max(newest, commit.revision)
        return _Survey(oldest, newest, 0 < oldest < self._commits.last and await self._has_deletion(oldest - 1))

    async def _has_deletion(self, after: int) -> bool:
        async for page in self._commits.transaction.snapshot.commits(self._storage, after, self._commits.last - 1):
            await self._work.turn()
            if any(commit.deleted for commit in page):
                return True
        return False

    async def transient_keys(self) -> AsyncIterator[str]:
        """Yield the rows that the chosen commits have inserted and deleted again, if that may have misled an undo.

        The commits have made no net change to these rows, so nothing else looks at them. They can only have been in the
        way of a change that was skipped, or of an older deletion.
        """
        commits = self._commits
        if not self._earlier.oldest or commits.last == commits.before + 1:
            return
        await self._earlier.read_selected()
        skipped = {revision for revision in self._earlier.skipped if not commits.is_chosen(revision)}
        if not (skipped or self._earlier.oldest < commits.last):
            return
        if not (deletions := await self._deletions_with_insertions()):
            return
        deleters = await self._undone_deletions()
        if not (skipped or deleters):
            return
        trails = Trails(commits, self._storage, self._trails.since)
        for start, end in await self._deleted_ranges(deletions):
            async for key, steps in trails.of_range(start, end):
                if self.is_reopened(key):
                    continue
                is_shared = any(
                    one.revision in skipped or (one.revision in deleters and one.after is None) for one in steps
                )
                if is_shared and trails.cancel_out(key, steps):
                    yield key

    async def _undone_deletions(self) -> set[int]:
        """Return the commits before the last chosen one that have deleted rows, and that an undo has selected."""
        commits = self._commits
        after = max(self._trails.since, self._earlier.oldest - 1)
        found: set[int] = set()
        async for page in commits.transaction.snapshot.commits(self._storage, after, max(after, commits.last)):
            await self._work.turn()
            found.update([one.revision for one in page if one.deleted and one.revision in self._earlier.selected])
        return {revision for revision in found if not commits.is_chosen(revision)}

    async def _deletions_with_insertions(self) -> list[Summary]:
        """Return the chosen commits that have deleted rows, or none unless a chosen commit has also inserted some."""
        commits = self._commits
        inserts = False
        deletions = []
        async for page in commits.transaction.snapshot.commits(self._storage, commits.before, commits.last):
            await self._work.turn()
            chosen = [commit for commit in page if commits.is_chosen(commit.revision)]
            inserts |= any(commit.inserted for commit in chosen)
            found = [commit for commit in chosen if commit.deleted]
            self._work.take(_ROW_BYTES * len(found))
            deletions += found
        return deletions if inserts else []

    async def _deleted_ranges(self, deletions: list[Summary]) -> list[tuple[str, str | None]]:
        """Return ascending ranges that contain the keys which some commits have deleted. Few keys need no scan."""
        if sum([commit.inserted + commit.updated + commit.deleted for commit in deletions]) > _LOOK_UPS_MAX:
            return [("", None)]
        snapshot = self._commits.transaction.snapshot
        keys: set[str] = set()
        for commit in deletions:
            async for page in snapshot.changes(self._storage, commit.revision - 1, commit.revision):
                await self._work.turn()
                keys.update([change.key for change in page if change.entry is None])
        return [(key, key + "\0") for key in sorted(keys)]

    async def plan(self, key: str) -> Reopening:
        """Reopen a row if that is needed and safe, and note the consequences for the record."""
        steps = await self._trails.of(key)
        own = {step.revision for step in steps if self._trails.reverts(key, step.revision)}
        if not await self._is_entangled(steps, own):
            return Reopening()
        earlier = self._earlier
        first = self._first_involved(steps, own)
        steps = [step for step in steps if step.revision >= first]
        undone = {step.revision for step in steps if step.revision in earlier.standing}
        rewound = {step.revision for step in steps if self._can_rewind(step.revision)}
        if self._commits.transaction.writes.write(self._storage, key) and self._can_rewind(earlier.uncommitted):
            rewound.add(earlier.uncommitted)
        revisions = own | undone | rewound
        trails = await self._trails_of(key, steps, revisions)
        others = undone - own - rewound
        if not await self._is_safe(trails, own, revisions):
            return await self._revive(trails, own, others)
        self._work.take(_ROW_BYTES + len(key))
        self._reopened[key] = revisions
        may_conflict = any(step.revision not in revisions for step in trails[0].history)
        found = []
        for trail in trails:
            await self._work.turn()
            self._note_reopened(trail, others, may_conflict=may_conflict)
            found.append((trail.key, _episodes(trail.history, revisions)))
        (_, episodes), *members = found
        return Reopening(episodes, [one for one in members if one[1]])

    def is_reopened(self, key: str) -> bool:
        return key in self._reopened

    async def _is_entangled(self, steps: list[Step], own: set[int]) -> bool:
        """Return whether an undo has dealt with another change of the row while one of the ``own`` was in effect."""
        earlier = self._earlier
        related = [step.revision for step in steps if step.revision in earlier.selected]
        if not related or len({*related, *own}) == 1:
            return False
        await earlier.read()
        if not own.isdisjoint(earlier.by_revision):
            return False  # the statement reverts an undo, which is the business of ``driver.redos``
        # a single revision is reverted even if it is already undone, and that must remain a conflict
        pending = [one for one in own if one not in earlier.standing or one in earlier.skipped]
        undos = self._undos_of(related)
        return any(one < undo.revision and one not in undo.record.commits for undo in undos for one in pending)

    def _first_involved(self, steps: list[Step], own: set[int]) -> int:
        """Return the oldest change to merge again. Changes that were undone before it was made are settled."""
        first = min(own)
        for step in reversed(steps):
            undos = self._earlier.standing.get(step.revision)
            if undos and step.revision < first < undos[0].revision:
                first = step.revision
        return first

    def _undos_of(self, revisions: Iterable[int]) -> list[EarlierUndo]:
        standing = self._earlier.standing
        return list({undo.revision: undo for one in revisions for undo in standing.get(one, ())}.values())

    def _can_rewind(self, revision: int) -> bool:
        """Return whether a commit is only an undo, and whether the trails contain everything that it has reverted."""
        undo = self._earlier.by_revision.get(revision)
        return undo is not None and undo.is_alone and undo.oldest > self._trails.since

    async def _trails_of(self, key: str, steps: list[Step], revisions: Collection[int]) -> list[_Trail]:
        """Return the trail of a row from the first of the revisions on, followed by those of its members."""
        first = min(revisions)
        found = [self._trail(self._storage, key, steps, first)]
        steps = [step for step in steps if step.revision >= first]
        states = [steps[0].before, *[step.after for step in steps]]
        sizes = [Head.of(state.value).size for state in states if state and _is_head(state)]
        if not sizes:
            return found
        storage = members_storage(self._storage)
        start, end = layout.key_range(key)
        members = Trails(self._commits, storage, first - 1)
        is_large = max(sizes) > _MEMBERS_PER_COMMIT * len(steps)
        trails = members.of_commits(steps, start, end) if is_large else members.of_range(start, end)
        async for member, changes in trails:
            if any(step.revision in revisions for step in changes):
                self._work.take(_ROW_BYTES + len(member) + _STEP_BYTES * len(changes))
                found.append(self._trail(storage, member, changes, first))
        return found

    def _trail(self, storage: str, key: str, steps: list[Step], first: int) -> _Trail:
        """Leave out the steps before ``first``, and add the write of the open transaction, which no history shows."""
        steps = [step for step in steps if step.revision >= first]
        transaction = self._commits.transaction
        if (write := transaction.writes.write(storage, key)) is not None:
            revision = self._earlier.uncommitted
            time = transaction.time
            last = steps[-1].after
            entry = None
            if isinstance(write, Put):
                version, created_at = (1, time) if last is None else (last.version + 1, last.created_at)
                entry = WholeEntry(write.value, revision, version, created_at, time, "", "", write.expires_at)
            steps.append(Step(revision, time, last, entry))
        return _Trail(storage, key, steps)

    # ── whether a row can be reopened ─────────────────────────────────────────────────────────────────────────

    async def _is_safe(self, trails: list[_Trail], own: set[int], revisions: set[int]) -> bool:
        steps = trails[0].history
        if not await self._has_plain_history(steps, own, revisions) or self._may_be_moved(steps, own):
            return False
        if all(step.revision in revisions for step in steps):
            return True
        for trail in trails:
            await self._work.turn()
            if self._meets_other_work(trail, own, revisions):
                return self._resolves_alike(steps, revisions) and (len(trails) > 1 or self._shares_fields(trail, own))
        return True

    async def _has_plain_history(self, steps: list[Step], own: set[int], revisions: set[int]) -> bool:
        """Return whether only ordinary writes, and undos that can be taken back, have changed the row."""
        commits = self._commits
        values = self._values
        if not all(commits.before < revision <= commits.last for revision in own):
            return False
        if values.changes_all or max(values.alterations, default=0) >= steps[0].revision:
            return False
        if self._storage in commits.transaction.writes.cleared:
            return False
        for step in steps:
            await self._work.turn()
            if step.is_expiry or removals.has_expired(step.after, commits.transaction.time):
                return False
            if step.revision == self._earlier.uncommitted:
                return step.revision in revisions and not commits.has_other_parts
            if (undo := self._earlier.by_revision.get(step.revision)) is None:
                if (await self._trails.statements(step.revision)).restores:
                    return False
            elif not self._can_rewind(step.revision) and any(one.revision in undo.record.commits for one in steps):
                return False
        return True

    def _may_be_moved(self, steps: list[Step], own: set[int]) -> bool:
        """Return whether an undo may have skipped the row together with one to or from which it was moved.

        Only an undo that selects both ends of the move can tell whether it is safe to remove or restore the row now.
        """
        earlier = self._earlier
        ends = {step.revision for step in steps if step.creates or step.after is None} - own
        if not earlier.key_changes.isdisjoint(ends):
            return True
        if steps[-1].after is None or not earlier.movers:
            return False
        inserts = {step.revision for step in steps if step.creates} - own
        return any(
            not earlier.movers.isdisjoint(one.record.commits) for one in self._undos_of(inserts & earlier.skipped)
        )

    def _meets_other_work(self, trail: _Trail, own: set[int], revisions: set[int]) -> bool:
        """Return whether a write that stays has changed a field that reopening would have to merge again."""
        merged: set[str] = set()
        for is_reverted, group in groupby(trail.history, lambda step: step.revision in revisions):
            steps = list(group)
            if not is_reverted:
                if merged and overlap(merged, self._fields_of(trail, steps)):
                    return True
            elif any(step.revision not in own for step in steps):
                merged |= self._changed(trail, steps[0].before, steps[-1].after)
        return False

    def _resolves_alike(self, steps: list[Step], revisions: set[int]) -> bool:
        """Return whether the statement treats the row's other work as the earlier undos have treated it."""
        undos = self._undos_of([step.revision for step in steps])
        # an undo and its redo cancel each other, whatever their clauses
        undos = [undo for undo in undos if undo.oldest not in self._earlier.by_revision]
        if self._report.keeps:
            undos = [undo for undo in undos if undo.revision in revisions]
        elif any(step.revision > undo.revision for undo in undos for step in steps if step.revision not in revisions):
            return False  # work that has followed a finished undo must not be overwritten, or cause a conflict
        return all(undo.record.clauses == {self._commits.clauses} for undo in undos)

    def _shares_fields(self, trail: _Trail, own: set[int]) -> bool:
        undone = [
            step for step in trail.history if step.revision in self._earlier.standing and step.revision not in own
        ]
        selected = [step for step in trail.history if step.revision in own]
        return overlap(self._fields_of(trail, undone), self._fields_of(trail, selected))

    # ── the record and the report ─────────────────────────────────────────────────────────────────────────────

    def _note_reopened(self, trail: _Trail, others: set[int], *, may_conflict: bool) -> None:
        changes = [step.revision for step in trail.history if step.revision in others]
        skipped = self._earlier.skipped.intersection(changes)
        if changes and (skipped or may_conflict):
            self._report.unreverted.add_reopened(trail.storage, trail.key, changes, skipped, self._undo_writes(trail))

    async def _revive(self, trails: list[_Trail], own: set[int], others: set[int]) -> Reopening:
        """Note the changes that return to effect, because the statement reverts what had covered them."""
        revisions: set[int] = set()
        head = trails[0]
        # the statement won't write such a row, but it has existed before the changes, and is now missing
        stays_deleted = (
            head.history[0].before is not None
            and head.history[-1].after is None
            and self._trails.cancel_out(head.key, head.history)
        )
        for trail in trails:
            await self._work.turn()
            if revived := self._uncovered(trail, own, others):
                self._report.unreverted.add_revived(trail.storage, trail.key, revived, stays_deleted=stays_deleted)
                revisions.update(revived)
            if skipped := await self._skipped_in_transaction(trail, others):
                self._report.unreverted.add_revived(trail.storage, trail.key, skipped)
            pending = own | others if skipped else others & self._earlier.skipped
            if changes := [step.revision for step in trail.history if step.revision in pending]:
                self._report.unreverted.add_pending(trail.storage, trail.key, changes)
        if not revisions:
            return Reopening()
        if len(trails) > 1:  # the next undo finds a member through its head
            revived = dict.fromkeys(revisions, ALL_FIELDS)
            self._report.unreverted.add_revived(head.storage, head.key, revived, stays_deleted=stays_deleted)
        finding = findings.in_effect_again(sorted(revisions))
        return Reopening(finding=finding, lost=head.history[0].before if stays_deleted else None)

    async def _skipped_in_transaction(self, trail: _Trail, others: set[int]) -> Remainders:
        """Return the changes of a row that an undo in the same transaction has skipped.

        Both undos share a commit, so a write to the row would otherwise mark these changes as reverted.
        """
        undo = self._earlier.by_revision.get(self._earlier.uncommitted)
        if undo is None:
            return {}
        write = await lasting_write(self._commits.transaction, trail.storage, trail.key)
        if isinstance(write, Put):
            return {
                revision: left
                for revision, left in write_metadata.remainders(write.facts).items()
                if revision in others
            }
        changes = others.intersection([step.revision for step in trail.history])
        skipped = undo.record.skipped.get(trail.storage, set())
        if write is not None:
            return dict.fromkeys(changes & skipped & undo.record.reopened, ALL_FIELDS)
        changes &= undo.record.commits
        return dict.fromkeys(changes, ALL_FIELDS) if changes <= skipped else {}

    def _uncovered(self, trail: _Trail, own: set[int], others: set[int]) -> Remainders:
        """Return the changes that an undo has left unwritten in a field that one of the ``own`` has changed again."""
        written_for = self._writes_by_change(trail)
        now = trail.history[-1].after
        found: Remainders = {}
        covering: Step | None = None
        covered: set[str] = set()
        is_reset = False  # whether the row is still as the own changes left it, so it returns to ``covering.before``
        of_other_work: set[str] = set()
        for step in reversed(trail.history):
            written = written_for.get(step.revision, set())
            # other work may have repeated an update that an undo has really reverted
            is_update = step.before is not None and step.after is not None
            if is_reset and not (is_update and overlap(of_other_work, written)):
                written = set()  # nothing is left of what the undos have written
            if step.revision in own:
                current = covering.before if is_reset and covering is not None else now
                is_reset = not self._changed(trail, step.after, current) or not self._changed(trail, step.after, now)
                covering = step
                covered |= self._fields_of(trail, [step])
            elif step.revision not in others:
                if covering is None and step.revision not in self._earlier.by_revision:
                    of_other_work |= self._fields_of(trail, [step])
            elif covering is not None and WHOLE not in written:
                fields = self._fields_of(trail, [step]) - written
                is_wrong = overlap(fields, self._changed(trail, step.before, covering.before))
                was_covered = self._earlier.standing[step.revision][0].revision > covering.revision
                if is_wrong and was_covered and overlap(fields, covered) and not (written and WHOLE in fields):
                    found[step.revision] = frozenset(fields) if written else ALL_FIELDS
        return found

    def _writes_by_change(self, trail: _Trail) -> dict[int, set[str]]:
        """For each change of a row, return the fields that were written by the undos which have dealt with it."""
        changes = {step.revision for step in trail.history}
        found: dict[int, set[str]] = {}
        for step in trail.history:
            if (undo := self._earlier.by_revision.get(step.revision)) is not None:
                fields = self._fields_of(trail, [step])
                for change in (changes & undo.record.commits) | (changes & undo.record.reopened):
                    found.setdefault(change, set()).update(fields)
        return found

    # ── fields ────────────────────────────────────────────────────────────────────────────────────────────────

    def _undo_writes(self, trail: _Trail) -> set[str]:
        return self._fields_of(trail, [step for step in trail.history if step.revision in self._earlier.by_revision])

    def _fields_of(self, trail: _Trail, steps: Iterable[Step]) -> set[str]:
        return set[str]().union(*[self._changed(trail, step.before, step.after) for step in steps])

    def _changed(self, trail: _Trail, before: Entry | None, after: Entry | None) -> set[str]:
        """Return the top-level fields that differ. A head has only its expiry, because the rest follows the members."""
        fields = set()
        if before is not None and after is not None and before.expires_at != after.expires_at:
            fields.add(EXPIRY)
        if all(entry is None or _is_head(entry) for entry in (before, after)):
            return fields
        if before is None or after is None:
            return {WHOLE}
        if is_same_value(before.value, after.value):
            return fields
        if trail.storage != self._storage or _is_head(before) or _is_head(after):
            return {WHOLE}
        return fields.union(self._values.changed(before, after))


def _is_head(entry: Entry | None) -> bool:
    return entry is not None and is_head(entry.value)


def _episodes(steps: list[Step], revisions: Collection[int]) -> list[Episode]:
    found = []
    for is_reverted, group in groupby(steps, lambda step: step.revision in revisions):
        first, *rest = group
        last = rest[-1] if rest else first
        if is_reverted:
            found.append(Episode(first.before, last.after, first.revision - 1, last.revision, first.time))
    return [episode for episode in found if not episode.is_void]
