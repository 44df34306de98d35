"""Record what an undo has reverted, so that a later undo leaves it out and retries only the rest.

The phases of an undo note what they leave in place (``Unreverted``). At the end, the commit gets a record of the
revisions (``sql.history.undo_records``), and each row that was only partly reverted gets facts that name the rest.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvql_server.engines.base import Delete, Put
from kvql_server.model import write_metadata
from kvql_server.model.write_metadata import ALL_FIELDS, NO_FIELDS, Remainders
from kvql_server.request.running_request import Work
from kvql_server.sql.history.undo_records import UndoRecord
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.values.trails import Episode, Trails
from kvql_server.transaction import Transaction
from kvql_server.transaction.write_set import WriteSet

_SPAN_BYTES: Final = 200
WHOLE: Final = "\0whole"
"""Among the changed fields of a row, this stands for an insertion, a deletion or a change of type."""


class _Span(NamedTuple):
    since: int
    until: int
    fields: frozenset[str]


class _Reopened(NamedTuple):
    """The changes of one row that earlier undos had selected, and that this one has merged again."""

    changes: list[int]
    skipped: set[int]
    """Those that may have been in effect until now."""
    written: set[str]
    """The fields that the earlier undos have written."""


class Unreverted:
    """The selected changes that an undo leaves in place."""

    def __init__(self, work: Work, *, is_needed: bool) -> None:
        """Rows are only collected if the record ``is_needed``, which it isn't for a dry run."""
        self._work = work
        self._is_needed = is_needed
        self._rows: dict[str, dict[str, list[_Span]]] = {}
        self._commits: dict[str, set[int]] = {}
        self._reopened: dict[tuple[str, str], _Reopened] = {}
        self._revived: dict[tuple[str, str], Remainders] = {}
        self._still_deleted: set[tuple[str, str]] = set()
        self._pending: dict[tuple[str, str], list[int]] = {}
        self.has_silent_merge = False
        """Whether an insertion or deletion was merged with a later write without changing the row or being reported."""
        self.has_unwritten_revival = False
        """Whether ``record`` has put a change back into effect in a row for which the history will show no write."""
        self.dropped: dict[str, set[int]] = {}
        """As in ``UndoRecord``."""

    def add_row(self, storage: str, key: str, episodes: Iterable[Episode], fields: frozenset[str] = ALL_FIELDS) -> None:
        for episode in episodes if self._is_needed else ():
            self._work.take(_SPAN_BYTES + len(key))
            self._rows.setdefault(storage, {}).setdefault(key, []).append(_Span(episode.since, episode.until, fields))

    def add_commits(self, storage: str, revisions: Iterable[int]) -> None:
        """Note that these commits stay in effect wherever the undo hasn't written the storage."""
        self._commits.setdefault(storage, set()).update(revisions)

    def add_reopened(self, storage: str, key: str, changes: list[int], skipped: set[int], written: set[str]) -> None:
        """Note the changes of earlier undos that count as reverted in a row, unless ``add_row`` says otherwise."""
        self._work.take(_SPAN_BYTES + len(key))
        self._reopened[storage, key] = _Reopened(changes, skipped, written)

    def add_revived(self, storage: str, key: str, changes: Remainders, *, stays_deleted: bool = False) -> None:
        """Note the changes of earlier undos that are in effect again if this undo writes the row.

        If the row ``stays_deleted``, because the selected commits have inserted and deleted it, no write is needed.
        """
        self._work.take(_SPAN_BYTES + len(key))
        self._revived.setdefault((storage, key), {}).update(changes)
        if stays_deleted:
            self._still_deleted.add((storage, key))

    def add_pending(self, storage: str, key: str, changes: list[int]) -> None:
        """Note changes that must count as skipped in a row that can't be reopened, unless this undo puts a value there.

        Any other row has no facts, so the record would otherwise suggest that its changes cancel each other.
        """
        self._work.take(_SPAN_BYTES + len(key))
        self._pending[storage, key] = changes

    def absorb(self, older: Unreverted) -> None:
        self._reopened |= older._reopened
        self._revived |= older._revived
        self._still_deleted |= older._still_deleted
        self._pending |= older._pending
        self.has_silent_merge |= older.has_silent_merge
        for storage, rows in older._rows.items():
            for key, spans in rows.items():
                self._rows.setdefault(storage, {}).setdefault(key, []).extend(spans)
        for storage, revisions in older._commits.items():
            self.add_commits(storage, revisions)
        self.dropped |= older.dropped

    async def record(self, commits: Commits) -> UndoRecord:
        """Add the record to the transaction, after the undo's last write. ``commits`` are those of any part."""
        writes = commits.transaction.writes
        chosen = set(commits.chosen or commits.revisions)
        shared = commits.earlier.in_transaction
        together = chosen | shared
        for storage, rows in self._rows.items():
            trails = Trails(commits, storage, min(together) - 1)
            for key in sorted(rows):
                await self._work.turn()
                changes: Collection[int] = chosen
                revisions = []
                if len(together) > 1 or self._reopened:
                    revisions = [one.revision for one in await trails.of(key)]
                    changes = [one for one in revisions if one in chosen and trails.reverts(key, one)]
                write = await lasting_write(commits.transaction, storage, key)
                if write is None:
                    # an unwritten row counts as skipped only if the record lists all of its changes
                    self.add_commits(storage, [*changes, *shared.intersection(revisions)])
                elif isinstance(write, Put):
                    remainders = _remainders(changes, rows[key])
                    self.add_commits(storage, remainders)
                    # an earlier undo in the transaction may have left other changes
                    others = {
                        one: left for one, left in write_metadata.remainders(write.facts).items() if one not in chosen
                    }
                    _set_remainders(writes, write, others | remainders)
                else:  # a deleted row has no facts that could name what stays
                    if (reopened := self._reopened.get((storage, key))) is not None:
                        changes = sorted({*changes, *reopened.changes})
                    self.add_revived(storage, key, _remainders(changes, rows[key]))
        skipped = {storage: revisions & together for storage, revisions in self._commits.items()}
        record = UndoRecord(chosen, skipped, self.dropped, clauses={commits.clauses})
        await self._record_reopened(commits, record, together)
        writes.record(record.line)
        return record

    async def _record_reopened(self, commits: Commits, record: UndoRecord, together: set[int]) -> None:
        """Record the new state of the changes that earlier undos had selected, wherever it may differ from the old."""
        writes = commits.transaction.writes
        for row in [*self._reopened, *self._revived]:
            await self._work.turn()
            storage, key = row
            write = writes.write(storage, key)
            spans = self._rows.get(storage, {}).get(key, [])
            if isinstance(write, Put):
                if states := self._revived.get(row) or _new_states(self._reopened[row], spans):
                    _set_remainders(writes, write, write_metadata.remainders(write.facts) | states)
                    record.reopened.update(states)
            elif row in self._revived and (write is not None or row in self._still_deleted):
                # a deleted row has no facts
                record.reopened.update(self._revived[row])
                skipped = record.skipped.setdefault(storage, set())
                skipped.update(self._revived[row])
                if await lasting_write(commits.transaction, storage, key) is not None:
                    continue
                if together.isdisjoint(self._revived[row]):
                    self.has_unwritten_revival = True
                else:  # the transaction has selected the revived change too, so all changes count as skipped
                    steps = await Trails(commits, storage, min(together) - 1).of(key)
                    skipped.update(together.intersection([step.revision for step in steps]))
            elif row in self._reopened and (write is not None or not spans):
                record.reopened.update(self._reopened[row].skipped)
        for (storage, key), changes in self._pending.items():
            await self._work.turn()
            if not isinstance(writes.write(storage, key), Put):
                mentioned = [one for one in changes if one in record.reopened or one in together]
                record.skipped.setdefault(storage, set()).update(mentioned)


async def lasting_write(transaction: Transaction, storage: str, key: str) -> Put | Delete | None:
    """Return the write that the history will show for a row, or None if it will count as unwritten.

    If one undo in a transaction inserts a row and another deletes it again, neither leaves a trace there.
    """
    write = transaction.writes.write(storage, key)
    if isinstance(write, Delete) and await transaction.snapshot.get(storage, key) is None:
        return None
    return write


def overlap(first: Collection[str], second: Collection[str]) -> bool:
    """Return whether two sets of top-level fields have one in common."""
    if WHOLE in first or WHOLE in second:
        return bool(first and second)
    return any(name in second for name in first)


def _set_remainders(writes: WriteSet, write: Put, remainders: Remainders) -> None:
    text = write_metadata.with_remainders(write.facts, remainders)
    writes.add(replace(write, facts=text), len(text))


def _new_states(row: _Reopened, spans: list[_Span]) -> Remainders:
    kept = _remainders(row.changes, spans)
    states = dict.fromkeys(row.skipped - kept.keys(), NO_FIELDS)
    for revision, fields in kept.items():
        # what an earlier undo has written may still be in the row, and a retry must not subtract it again
        if not overlap({name.partition(".")[0] for name in fields} or {WHOLE}, row.written):
            states[revision] = fields
    return states


def _remainders(changes: Collection[int], spans: list[_Span]) -> Remainders:
    """Return those of a row's changes that lie in one of the spans. ``changes`` must be in ascending order."""
    waiting = sorted(spans, reverse=True)
    found = {}
    for revision in changes:
        while waiting and waiting[-1].until < revision:
            waiting.pop()
        if waiting and waiting[-1].since < revision:
            found[revision] = waiting[-1].fields
    return found
