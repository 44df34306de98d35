"""Find the undos that were made between the selected commits and this statement.

``values.multi_step_undo`` needs them, because such an undo has treated the selected commits as work that stays. Most
statements have none. Finding their records is cheap, but finding their revisions means reading every commit in between,
so that waits until a row needs it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import lru_cache
from typing import Final, NamedTuple

from kvql_server.engines.base import SYSTEM_NAMESPACE, Snapshot, Summary
from kvql_server.model import commit_statement_format
from kvql_server.request.running_request import Work
from kvql_server.sql.history import row_facts, undo_records
from kvql_server.sql.history.recorded import statements_of
from kvql_server.sql.history.undo_records import UndoRecord
from kvql_server.transaction import Transaction

_REVISION_BYTES: Final = 80


class EarlierUndo(NamedTuple):
    revision: int
    record: UndoRecord
    oldest: int
    """The oldest commit that it has selected."""
    is_alone: bool
    """Whether its commit contains nothing but undos."""


class EarlierUndos:
    """The undos of one statement's past. A new instance has none."""

    def __init__(self, transaction: Transaction, work: Work) -> None:
        self._transaction = transaction
        self._work = work
        self._storages: list[str] = []
        self._chosen: Collection[int] = ()
        self._own_lines = ""
        self._waiting: set[str] = set()
        """The statements of the undos whose records aren't decoded yet."""
        self._is_read = False
        self.uncommitted = transaction.snapshot.revision + 1
        """Stands for the revision of the open transaction."""
        self.oldest = 0
        """The oldest commit that one of the undos has selected, or 0 if there are none."""
        self.since = 0
        """A revision before both that commit and the chosen ones."""
        self.selected: set[int] = set()
        """The commits that these undos have selected, including undos that no longer count. See ``read_selected``."""
        self.skipped: set[int] = set()
        """Those of them in which an undo has skipped a change."""
        self.in_transaction: set[int] = set()
        """Those that the open transaction has selected. Its undos will share one record with this statement."""
        self.by_revision: dict[int, EarlierUndo] = {}
        """All undos after ``since``. This and the next three are empty until ``read`` is called."""
        self.standing: dict[int, list[EarlierUndo]] = {}
        """For each commit, the undos that have selected it and that still count, the newest first."""
        self.movers: set[int] = set()
        """The ``skipped`` commits that have deleted or copied rows."""
        self.key_changes: set[int] = set()
        """Those of them that have changed the keys of rows."""
        self.reopened: dict[str, dict[str, Collection[int]]] = {}
        """For each storage and key that is reopened, all the revisions that the statement reverts in that row."""

    async def find(
        self, storages: Iterable[str], chosen: Collection[int], known: Collection[UndoRecord] | None
    ) -> None:
        """Look for undos after the oldest ``chosen`` commit, unless their records are ``known`` already.

        Such an undo may have reopened rows because of an even earlier one, so the search continues backward.
        """
        self._storages = [SYSTEM_NAMESPACE, *storages]
        self._chosen = chosen
        self._own_lines = self._transaction.writes.statements
        if (own := undo_records.of_commit(self._own_lines)) is not None:
            self.in_transaction = own.commits
        after = min(chosen) - 1
        if known is None:
            self._waiting = await self._lines_of_undos(after)
            starts = list(map(_oldest_in, self._waiting))
        else:
            await self._add_selected(known)
            starts = [min(self.selected, default=0)]
        self.oldest = min(filter(None, starts), default=0)
        while 0 < self.oldest <= after:
            after = self.oldest - 1
            self._waiting = await self._lines_of_undos(after)
            self.oldest = min(filter(None, [self.oldest, *map(_oldest_in, self._waiting)]))
        self.since = after

    async def read_selected(self) -> None:
        """Fill in ``selected`` and ``skipped``."""
        waiting = self._waiting
        self._waiting = set()
        await self._add_selected(filter(None, map(undo_records.shared_record, waiting)))

    async def _add_selected(self, records: Iterable[UndoRecord]) -> None:
        for record in records:
            await self._work.turn()
            self._work.take(_REVISION_BYTES * len(record.commits))
            self.selected |= record.commits
            self.skipped.update(*record.skipped.values(), record.reopened)

    async def _lines_of_undos(self, after: int) -> set[str]:
        snapshot = self._transaction.snapshot
        found = {self._own_lines}

        def collect(lines: str) -> bool:
            if _has_record(lines):
                found.add(lines)
            return False

        for storage in self._changed_storages(snapshot, after):
            await self._work.turn()
            # the engine answers with a later revision if it can't show all statements quickly
            until = await snapshot.statements_until(storage, after, collect, self._work.turn)
            if until > after:
                async for page in snapshot.commits(storage, after, until):
                    await self._work.turn()
                    found.update(filter(_has_record, {commit.meta.statements for commit in page}))
        return found

    def _changed_storages(self, snapshot: Snapshot, after: int) -> list[str]:
        return [storage for storage in self._storages if snapshot.commits_until(storage) > after]

    async def read(self) -> None:
        """Find the revisions of the undos, and work out which of them still count."""
        if self._is_read:
            return
        self._is_read = True
        snapshot = self._transaction.snapshot
        self._add(self.uncommitted, self._own_lines)
        for storage in self._changed_storages(snapshot, self.since):
            await self._work.turn()
            last_undo = await snapshot.statements_until(storage, self.since, _has_record, self._work.turn)
            async for page in snapshot.commits(storage, self.since, max([last_undo, *self.skipped])):
                await self._work.turn()
                for commit in page:
                    if _has_record(commit.meta.statements) and not commit.expired:
                        self._add(commit.revision, commit.meta.statements)
                    if commit.revision in self.skipped and _may_move_rows(commit):
                        self.movers.add(commit.revision)
                        if await self._changes_keys(storage, commit):
                            self.key_changes.add(commit.revision)
        for revision, undo in sorted(self.by_revision.items(), reverse=True):
            if revision in self.standing or revision in self._chosen:
                continue
            async for piece in self._work.pieces(list(undo.record.commits)):
                for one in piece:
                    self.standing.setdefault(one, []).append(undo)

    async def is_repetition(self) -> bool:
        """Return whether undos that still count have selected all the chosen commits."""
        if not self.oldest:
            return False
        await self.read_selected()
        await self.read()
        return all(revision in self.standing for revision in self._chosen)

    async def _changes_keys(self, storage: str, commit: Summary) -> bool:
        if any(write.moves for write in statements_of(commit.meta.statements)):
            return True
        if storage == SYSTEM_NAMESPACE or not (commit.inserted and commit.deleted):
            return False
        moves = row_facts.moves(self._transaction.snapshot, storage, commit.revision - 1, commit.revision, self._work)
        return await anext(moves, None) is not None

    def _add(self, revision: int, lines: str) -> None:
        if revision in self.by_revision or (record := undo_records.shared_record(lines)) is None:
            return
        self._work.take(2 * _REVISION_BYTES * len(record.commits))
        is_alone = all(write.undone for write in statements_of(lines))
        self.by_revision[revision] = EarlierUndo(revision, record, min(record.commits, default=revision), is_alone)


def _has_record(lines: str) -> bool:
    return commit_statement_format.UNDO_RECORD in lines


@lru_cache(maxsize=256)
def _oldest_in(lines: str) -> int:
    """Return the oldest commit that an undo has selected, or 0. Each step of a series asks about all the others."""
    record = undo_records.shared_record(lines)
    return 0 if record is None else min(record.commits, default=0)


def _may_move_rows(commit: Summary) -> bool:
    return bool(commit.deleted) or any(write.sources for write in statements_of(commit.meta.statements))
