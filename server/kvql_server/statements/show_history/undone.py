"""Work out which changes are currently undone, for ``undone()`` and for the next undo.

Each undo records the commits that it reverted (``sql.history.undo_records``). The records are replayed from the newest
to the oldest, and an undo counts unless a newer one has reverted it::

    7  UPDATE …                in effect, because 8 doesn't count
    8  RESTORE REVISION 7      undone by 9
    9  RESTORE REVISION 8      in effect

Usually this settles whole commits. If an undo has skipped rows of a table, or ``RESTORE … AS OF`` has taken rows back
to a time before an undo, the same replay runs on the history of each row in that table. It also runs if an undo has
reopened rows (``undoing.values.multi_step_undo``), because its decisions there replace those of the earlier undos.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Mapping
from typing import Any, Final, NamedTuple, Self

from kvql import errors
from kvql.errors import Reason
from kvql.result import Notice
from kvql_server.collections.layout import SEPARATOR
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Put, Removed, members_storage
from kvql_server.model import commit_statement_format, write_metadata
from kvql_server.model.sameness import is_same_value
from kvql_server.model.write_metadata import ALL_EXCEPT, ALL_FIELDS, NO_FIELDS, Remainders
from kvql_server.sql.history import undo_records
from kvql_server.sql.history.recorded import statements_of
from kvql_server.sql.history.undo_records import UndoRecord
from kvql_server.statements.show_history.history_visibility import Sight
from kvql_server.statements.show_history.legacy_undo_status import DELETED, UncoveredChanges
from kvql_server.transaction import Transaction
from kvql_server.transaction.write_set import WriteSet

_REVISION_BYTES: Final = 80
_ROW_BYTES: Final = 300
_NAMED_MAX: Final = 10


class Reverted:
    """The changes that earlier undos have reverted. A new instance has none."""

    def __init__(self) -> None:
        self.commits: set[int] = set()
        """The commits that are completely undone."""
        self.partly: set[int] = set()
        """The commits of which only some changes are undone."""
        self.definitions: set[int] = set()
        """The commits whose changes to definitions are undone."""
        self.intact: dict[str, set[int]] = {}
        """For a storage that needed no replay of rows, the commits whose changes there are all in effect."""
        self.rows: dict[str, dict[str, Remainders]] = {}
        """For the other storages, the changes of each key that an undo had selected, but that are in effect."""
        self.overridden: dict[tuple[str, str], set[int]] = {}
        """For each row that was restored to a state before an undo: that RESTORE and the changes that it removed."""
        self.notices: list[Notice] = []

    def remaining(self, storage: str, key: str, revision: int) -> frozenset[str] | None:
        """Return the fields of a change that are still to be undone, or None if nothing is left of it."""
        if revision in self.commits or self.is_overridden(storage, key, revision):
            return None
        if revision not in self.partly or revision in self.intact.get(storage, ()):
            return ALL_FIELDS
        return self.rows.get(storage, {}).get(key, {}).get(revision)

    def is_overridden(self, storage: str, key: str, revision: int) -> bool:
        return revision in self.overridden.get((storage, key), ())


class _Restore(NamedTuple):
    """A commit with ``RESTORE … AS OF``. Unless that ``is_alone``, other statements may have written its rows."""

    revisions: list[int]
    is_alone: bool


class _Row(NamedTuple):
    """The history of one row. Each mapping has revisions as its keys."""

    states: dict[int, Any]
    targets: dict[int, list[int]]
    """The changes that each undo has dealt with."""
    remainders: dict[int, Remainders]
    """What each undo that wrote the row has left in place."""
    restores: dict[int, _Restore]
    reopened: dict[int, Remainders]
    """What each undo has decided about changes that earlier undos had selected. This replaces their decisions."""


async def find_undone(transaction: Transaction, sight: Sight, revisions: range) -> tuple[Collection[int], list[Notice]]:
    """Return the commits that ``undone()`` selects."""
    reverted = await (await Replay.read(sight, max(0, revisions.start - 1))).run()
    return reverted.commits, reverted.notices


async def find_partly_undone(
    transaction: Transaction, sight: Sight, revisions: range
) -> tuple[Collection[int], list[Notice]]:
    """Return the commits that ``partly_undone()`` selects."""
    reverted = await (await Replay.read(sight, max(0, revisions.start - 1))).run()
    return reverted.partly, []


def is_undo(lines: str) -> bool:
    # most commits lack both, and need not be parsed
    may_be_undo = commit_statement_format.UNDOES in lines or "RESTORE" in lines
    return may_be_undo and any(write.undone for write in statements_of(lines))


def _is_any_undo(lines: str) -> bool:
    return commit_statement_format.UNDO_RECORD in lines or is_undo(lines)


class Replay:
    """The undos and restores after a revision, in the tables that a user may see."""

    def __init__(self, sight: Sight, after: int, writes: WriteSet | None) -> None:
        self._sight = sight
        self._snapshot = sight.snapshot
        self._work = sight.call.work
        self._after = after
        self._writes = writes
        self._uncommitted = sight.snapshot.revision + 1
        """Stands for the revision of the open transaction."""
        self._undos: dict[int, UndoRecord] = {}
        self.with_own_changes: set[int] = set()
        """The undos that may have done more than revert commits, with DO UPDATE or another statement."""
        self._unrecorded: dict[int, list[range]] = {}
        """The ranges of the undos that older releases have made."""
        self._restores = defaultdict[str, dict[int, _Restore]](dict)
        self._written: dict[str, set[int]] = {}
        """The commits in each storage."""
        self._undos_of = defaultdict[int, list[int]](list)
        """For each commit, the undos that have selected it, the oldest first."""
        self._selected: Collection[int] = ()
        self._cancelled: set[int] = set()
        self._uncovered = UncoveredChanges({})
        self._result = Reverted()

    @classmethod
    async def read(cls, sight: Sight, after: int, writes: WriteSet | None = None) -> Self:
        """Pass the ``writes`` of an open transaction to include its own undos."""
        replay = cls(sight, after, writes)
        await replay._read_commits()
        return replay

    @property
    def undos(self) -> Mapping[int, UndoRecord]:
        """The record of each undo by its revision, including those that have been reverted."""
        return self._undos

    async def changed_rows(self, revision: int) -> set[tuple[str, str]]:
        """Return the storage and key of each row that a commit has changed. An open transaction has none."""
        rows: set[tuple[str, str]] = set()
        for storage, written in self._written.items():
            if storage == SYSTEM_NAMESPACE or revision not in written:
                continue
            async for page in self._snapshot.changes(storage, revision - 1, revision):
                await self._work.turn()
                self._work.take(sum([_ROW_BYTES + len(change.key) for change in page]))
                rows.update([(storage, change.key) for change in page])
        return rows

    async def _read_commits(self) -> None:
        starts = {SYSTEM_NAMESPACE: self._after}
        for storage, table in self._sight.tables.items():
            starts[storage] = max(self._after, table.since)
            if table.record.has_collections:
                starts[members_storage(storage)] = starts[storage]
        if self._writes is not None:
            self._add_undo(self._uncommitted, self._writes.statements)
        if not (self._undos or await self._may_have_undos(starts)):
            return
        for storage, start in starts.items():
            written = self._written[storage] = set()
            async for page in self._snapshot.commits(storage, start, self._snapshot.revision):
                await self._work.turn()
                self._work.take(_REVISION_BYTES * len(page))
                for commit in page:
                    if not commit.expired:
                        written.add(commit.revision)
                        self._add_commit(storage, commit.revision, commit.meta.statements)

    async def _may_have_undos(self, starts: dict[str, int]) -> bool:
        for storage, start in starts.items():
            await self._work.turn()
            if await self._snapshot.statements_until(storage, start, _is_any_undo) > start:
                return True
        return False

    def _add_commit(self, storage: str, revision: int, lines: str) -> None:
        if commit_statement_format.UNDO_RECORD in lines:
            self._add_undo(revision, lines)
        elif is_undo(lines):
            self._unrecorded[revision] = [one.undone for one in statements_of(lines) if one.undone]
        if commit_statement_format.RESTORED_TO not in lines:
            return
        if restored := undo_records.restored_revisions(lines, storage.removesuffix(MEMBERS)):
            is_alone = len(restored) == len(statements_of(lines)) == 1
            self._restores[storage][revision] = _Restore(restored, is_alone)

    def _add_undo(self, revision: int, lines: str) -> None:
        if revision in self._undos or (record := undo_records.of_commit(lines)) is None:
            return
        self._work.take(2 * _REVISION_BYTES * len(record.commits))
        self._undos[revision] = record
        if any(write.overwrites or not write.undone for write in statements_of(lines)):
            self.with_own_changes.add(revision)
        if not record.dropped or revision == self._uncommitted:
            return
        # if RESTORE NAMESPACE has brought back a table that the undo dropped, it is as if the undo had skipped it
        for storage in record.dropped.keys() & {one.storage_of(name) for name, one in self._sight.existing}:
            record.skipped[storage] = record.commits
            record.skipped.setdefault(SYSTEM_NAMESPACE, set()).update(record.dropped[storage])

    # ── whole commits ─────────────────────────────────────────────────────────────────────────────────────────

    async def run(self, selected: Collection[int] = ()) -> Reverted:
        """Replay the records. An undo among the ``selected`` commits is about to be reverted, so it doesn't count."""
        result = self._result
        self._selected = selected
        for undo in sorted(self._undos):
            async for piece in self._work.pieces(list(self._undos[undo].commits)):
                for revision in piece:
                    self._undos_of[revision].append(undo)
        self._cancelled = self._replay_commits()
        self._uncovered = UncoveredChanges({undo: one for undo, one in self._undos.items() if self._counts(undo)})
        result.definitions = self._replay_commits(SYSTEM_NAMESPACE)
        undone: set[int] = set()
        in_effect: set[int] = set()
        for storage, written in self._written.items():
            await self._work.turn()
            if self._needs_rows(storage):
                undone |= await self._replay_rows(storage) & written
                in_effect.update(*result.rows[storage].values())
                continue
            cancelled = result.definitions if storage == SYSTEM_NAMESPACE else self._cancelled
            result.intact[storage] = written - cancelled
            undone |= written & cancelled
            in_effect |= result.intact[storage]
        result.commits = undone - in_effect
        result.partly = undone & in_effect
        result.notices = self._doubts() + self._uncovered.notices(selected)
        return result

    def _replay_commits(self, storage: str = "") -> set[int]:
        """Return the reverted commits. With a ``storage``, leave out those that were skipped there."""
        cancelled: set[int] = set()
        for revision, record in sorted(self._undos.items(), reverse=True):
            if revision not in cancelled and revision not in self._selected:
                cancelled |= record.commits.difference(record.skipped.get(storage, ()))
        return cancelled

    def _doubts(self) -> list[Notice]:
        """Warn about the undos without a record that may have reverted a commit of interest."""
        if not self._unrecorded:
            return []
        candidates = set(self._selected or set[int]().union(*self._written.values())) - self._result.commits
        undos = []
        for undo, ranges in sorted(self._unrecorded.items()):
            if self._counts(undo) and any(
                revision in one for one in ranges for revision in (*candidates, *self._undos)
            ):
                undos.append(undo)
        if not undos:
            return []
        numbers = ", ".join(map(str, undos[-_NAMED_MAX:]))
        message = "some commits may already be undone: an older release didn't record what its undo reverted"
        message += f" ({'revision' if len(undos) == 1 else 'revisions'} {numbers})"
        hint = f"to select only newer commits, add the condition revision > {undos[-1]}"
        return [Notice(message, hint, errors.DOUBT).about(reason=Reason.UNRECORDED_UNDO)]

    # ── single rows ───────────────────────────────────────────────────────────────────────────────────────────

    def _needs_rows(self, storage: str) -> bool:
        if storage == SYSTEM_NAMESPACE:
            return False
        written = self._written[storage]
        if any(not written.isdisjoint(one.skipped.get(storage, ())) for one in self._undos.values()):
            return True
        if any(not written.isdisjoint(one.reopened) for one in self._undos.values()):
            return True
        if self._uncovered.may_concern(written):
            return True
        restores = self._restores[storage].items()
        return any(min(one.revisions) < undo <= revision for revision, one in restores for undo in self._undos)

    async def _replay_rows(self, storage: str) -> set[int]:
        """Note the changes that are in effect in each row. Return the commits of which anything is undone."""
        remainders = await self._read_remainders(storage)
        rows = self._result.rows[storage] = {}
        reach = self._sight.tables[storage.removesuffix(MEMBERS)].reach
        undone = set()
        seen = set()
        is_suspect = self._uncovered.may_concern(self._written[storage])
        needs_values = is_suspect or not all(one.is_alone for one in self._restores[storage].values())
        async for key, states in self._row_histories(storage, needs_values):
            changes = [revision for revision in states if revision in self._undos_of]
            if not changes or (reach is not None and reach.hides(key.partition(SEPARATOR)[0])):
                continue
            await self._work.turn()
            by_undo = {undo: remainders.get((key, undo), {}) for undo in states if undo in self._undos}
            deleted_by = {undo for undo in by_undo if states[undo] is DELETED}
            if self._writes is not None and (write := self._writes.write(storage, key)) is not None:
                by_undo[self._uncommitted] = write_metadata.remainders(write.facts) if isinstance(write, Put) else {}
                if not isinstance(write, Put):
                    deleted_by.add(self._uncommitted)
            targets = self._targets(storage, changes, by_undo)
            reopened = self._reopened(storage, changes, {*targets, *by_undo}, by_undo, deleted_by, states)
            row = _Row(states, targets, by_undo, self._restores[storage], reopened)
            in_effect, overridden = self._replay_row(row, self._uncommitted + 1, self._selected)
            if overridden:
                self._work.take(_ROW_BYTES + len(key) + _REVISION_BYTES * len(overridden))
                self._result.overridden[storage, key] = overridden
            await self._correct_retries(row, in_effect, overridden)
            if is_suspect:
                self._uncovered.check(states, self._undos_of, in_effect)
            seen.update(changes)
            undone.update([one for one in changes if in_effect.get(one) != ALL_FIELDS])
            if left := {one: in_effect[one] for one in changes if one in in_effect}:
                self._work.take(_ROW_BYTES + len(key) + _REVISION_BYTES * len(left))
                rows[key] = left
        return undone | (self._cancelled - seen)  # PURGE has erased the rows of the unseen commits

    def _targets(self, storage: str, changes: list[int], writers: Collection[int]) -> dict[int, list[int]]:
        """Return the changes of a row that each undo has dealt with. ``writers`` are the undos that wrote the row."""
        targets = defaultdict[int, list[int]](list)
        for revision in changes:
            is_taken = False
            for undo in self._undos_of[revision]:
                if undo in writers or not is_taken:
                    targets[undo].append(revision)
                is_taken |= undo in writers
        for undo in targets.keys() - writers:
            # An undo leaves a row unwritten if its changes cancel each other out, or if it skips the row. Only in the
            # second case does it list all of the row's commits as skipped.
            if undo in self._cancelled or self._undos[undo].skipped.get(storage, set()).issuperset(targets[undo]):
                del targets[undo]
        return targets

    def _reopened(
        self,
        storage: str,
        changes: list[int],
        undos: set[int],
        by_undo: dict[int, Remainders],
        deleted_by: set[int],
        states: dict[int, Any],
    ) -> dict[int, Remainders]:
        """Return the new state of each change about which one of the ``undos`` has decided again in a row."""
        found: dict[int, Remainders] = {}
        for undo in undos & self._undos.keys():
            record = self._undos[undo]
            for change in record.reopened.intersection(changes):
                if not any(one <= undo and self._counts(one) for one in self._undos_of[change]):
                    continue  # the undo that had selected the change is reverted
                if undo in by_undo and undo not in deleted_by:
                    state = by_undo[undo].get(change)
                elif change in record.skipped.get(storage, ()):
                    state = ALL_FIELDS if undo in deleted_by or self._stays_deleted(states, change, undo) else None
                else:
                    state = NO_FIELDS
                if state is not None:
                    found.setdefault(undo, {})[change] = state
        return found

    def _stays_deleted(self, states: dict[int, Any], change: int, undo: int) -> bool:
        """Return whether an undo has left a row deleted, although it would exist without a series of selected changes.

        Such an undo hasn't written the row, so its record alone doesn't say whether it has skipped the change here.
        """
        last = max([revision for revision in states if revision < undo], default=change)
        if states[last] is not DELETED:
            return False
        others = [one for one in states if one < change and one not in self._undos_of and one not in self._undos]
        return bool(others) and states[max(others)] is not DELETED

    def _counts(self, undo: int) -> bool:
        return undo not in self._cancelled and undo not in self._selected

    def _replay_row(self, row: _Row, before: int, ignored: Collection[int] = ()) -> tuple[Remainders, set[int]]:
        """Return the changes of one row that were in effect just ``before`` a revision, with their fields.

        The second result is the row's entry for ``Reverted.overridden``.
        """
        revisions = sorted([one for one in {*row.states, *row.targets} if one < before], reverse=True)
        in_effect = dict.fromkeys(revisions, ALL_FIELDS)
        overridden: set[int] = set()
        decided: set[int] = set()  # a newer undo has dealt with these changes
        settled: set[int] = set()  # a newer undo has reopened these, so the older ones no longer have a say
        for revision in revisions:
            if revision not in in_effect or revision in ignored:
                continue
            restore = row.restores.get(revision) if revision in row.states else None
            since = revision if restore is None else _restored_state(restore, revision, row.states)
            for target, state in row.reopened.get(revision, {}).items():
                if target <= since < revision:
                    continue
                settled.add(target)
                if target in decided or target not in in_effect:
                    continue
                decided.add(target)
                if state == NO_FIELDS:
                    del in_effect[target]
                else:
                    in_effect[target] = state
            for target in row.targets.get(revision, ()):
                if target in settled:
                    continue
                decided.add(target)
                if target <= since < revision:
                    continue  # the undo's own transaction went on to restore a state that includes this change
                fields = row.remainders.get(revision, {}).get(target)
                if fields is None:
                    in_effect.pop(target, None)
                elif in_effect.get(target) == ALL_FIELDS:  # otherwise a newer undo has narrowed them down
                    in_effect[target] = fields
            if restore is not None:
                # this includes an undo that found the row already repaired, and therefore didn't write it
                removed = {one for one in revisions if since < one < revision}
                if not removed.isdisjoint(self._undos):
                    overridden.update(removed, [revision])
                    in_effect = {one: fields for one, fields in in_effect.items() if one not in removed}
        return in_effect, overridden

    async def _correct_retries(self, row: _Row, in_effect: Remainders, overridden: set[int]) -> None:
        """Correct the changes that several undos have selected, if only some of those undos still count.

        ``_replay_row`` assumes that an undo has reverted every field that it doesn't list. A retry, however, has only
        reverted what the earlier undos had left, which may be nothing at all in this row.
        """
        counting = {undo for undo in row.targets if undo in in_effect and undo not in self._selected}
        if len(counting) in (0, len(row.targets)):
            return
        undos_of = defaultdict[int, list[int]](list)
        counted_before: dict[int, set[int]] = {}
        for undo in sorted(row.targets):
            await self._work.turn()
            selected = self._undos[undo].commits
            earlier, _ = self._replay_row(row, undo, selected)
            counted_before[undo] = {one for one in row.targets if one in earlier and one not in selected}
            for change in row.targets[undo]:
                undos_of[change].append(undo)
        settled = overridden.union(*[changes for undo, changes in row.reopened.items() if self._counts(undo)])
        for change, undos in undos_of.items():
            await self._work.turn()
            if change in settled or counting.isdisjoint(undos) or counting.issuperset(undos):
                continue
            kept = {undo: row.remainders.get(undo, {}).get(change) for undo in undos}
            if (fields := _fields_in_effect(kept, counted_before, counting)) is not None:
                in_effect[change] = fields

    async def _read_remainders(self, storage: str) -> dict[tuple[str, int], Remainders]:
        found = {}
        for undo, record in self._undos.items():
            if not ((record.skipped.get(storage) or record.reopened) and undo in self._written[storage]):
                continue
            async for page in self._snapshot.facts(storage, undo - 1, undo):
                await self._work.turn()
                self._work.take(_ROW_BYTES * len(page))
                found.update({(one.key, undo): write_metadata.remainders(one.text) for one in page})
        return found

    async def _row_histories(self, storage: str, needs_values: bool) -> AsyncIterator[tuple[str, dict[int, Any]]]:
        """Yield each key with its states by revision. Unless the caller ``needs_values``, they are None or DELETED."""
        current = ""
        states: dict[int, Any] = {}
        async for page in self._snapshot.history(storage, after=min(self._undos_of, default=self._uncommitted) - 1):
            await self._work.turn()
            for key, state in page:
                if key != current:
                    yield current, states
                    current = key
                    states = {}
                value = state.value if needs_values else None
                states[state.revision] = DELETED if type(state) is Removed else value
        yield current, states


def _fields_in_effect(
    kept: dict[int, frozenset[str] | None], counted_before: dict[int, set[int]], counting: set[int]
) -> frozenset[str] | None:
    """Return the fields of one change that none of the ``counting`` undos has reverted, or None if there are none.

    ``kept`` has the fields that each undo left in place, oldest undo first. ``counted_before`` has the other undos that
    counted when it ran.
    """
    # here, ALL_EXCEPT stands for all the fields that no undo has named
    names = {ALL_EXCEPT}.union(*filter(None, kept.values()))
    reverted_by: dict[int, set[str]] = {}
    for undo, own in kept.items():
        earlier = [fields for other, fields in reverted_by.items() if other in counted_before[undo]]
        found = set() if own == ALL_FIELDS else names.difference(*earlier)
        reverted_by[undo] = {name for name in found if not write_metadata.is_within(name, own or ())}
    reverted = set[str]().union(*[fields for undo, fields in reverted_by.items() if undo in counting])
    if not reverted:
        return ALL_FIELDS
    if ALL_EXCEPT not in reverted:
        return frozenset({ALL_EXCEPT, *reverted})
    return frozenset(names - reverted) or None


def _restored_state(restore: _Restore, revision: int, states: dict[int, Any]) -> int:
    """Return the revision to which a commit has restored a row, or its own if another statement wrote the row."""
    for since in reversed(restore.revisions):
        then = max([one for one in states if one <= since], default=0)
        if restore.is_alone or is_same_value(states.get(then, DELETED), states[revision]):
            return since
    return revision
