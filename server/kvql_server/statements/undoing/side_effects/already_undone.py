"""Recognize the later commits that are already undone, so that the report doesn't ask the user to check them.

``show_history.undone`` has the exact answer, but it reads every commit since the mistake, and a small undo must stay
fast. This module only looks at the commits that the report reads anyway. In doubt, a commit counts as being in effect.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql_server.engines.base import Summary
from kvql_server.model import commit_statement_format
from kvql_server.request.running_request import Work
from kvql_server.sql.history import undo_records
from kvql_server.sql.history.undo_records import UndoRecord
from kvql_server.statements.undoing.driver.commits import Commits

_REVISION_BYTES: Final = 200


class UndoIndex:
    """The undos that a report has come across. All tables share the index, because one record can be very long."""

    def __init__(self, work: Work) -> None:
        self._work = work
        self.records: dict[int, UndoRecord] = {}
        self.by_commit: dict[int, list[int]] = {}
        """For each commit, the undos that have selected it or reopened one of its rows."""

    def add(self, revision: int, lines: str) -> None:
        if revision in self.records:
            return
        record = undo_records.shared_record(lines)
        assert record is not None
        self.records[revision] = record
        mentioned = record.commits | record.reopened
        self._work.take(_REVISION_BYTES * len(mentioned))
        for commit in mentioned:
            self.by_commit.setdefault(commit, []).append(revision)


class AlreadyUndone:
    """The commits whose changes to one table are completely undone. Add the table's commits, newest first."""

    def __init__(self, commits: Commits, storage: str, index: UndoIndex) -> None:
        self._commits = commits
        self._storage = storage
        self._index = index
        self._is_standing: dict[int, bool] = {}
        """For each undo of the table, whether it still counts. One that is reverted, even in part, proves nothing."""
        self._is_stopped = False
        self._is_started = False

    def add(self, page: Sequence[Summary]) -> None:
        if page and not self._is_started:
            self._is_started = True
            self._add(self._commits.earlier.uncommitted, self._commits.transaction.writes.statements)
        for commit in page:
            self._add(commit.revision, commit.meta.statements)

    def stop(self) -> None:
        """Ignore all older undos, because a newer commit may have taken them back."""
        self._is_stopped = True

    def __contains__(self, revision: int) -> bool:
        for undo in self._undos_of(revision):
            record = self._index.records[undo]
            if revision in record.reopened:  # this undo may have put the commit back into effect
                return False
            is_skipped = any(revision in skipped for skipped in record.skipped.values())
            # RESTORE NAMESPACE can bring back a table that the undo has dropped
            if self._is_standing[undo] and not is_skipped and self._storage not in record.dropped:
                return True
        return False

    def _undos_of(self, revision: int) -> list[int]:
        """Return the table's undos that mention a commit, the newest first."""
        undos = self._index.by_commit.get(revision, ())
        return sorted([undo for undo in undos if undo in self._is_standing], reverse=True)

    def _add(self, revision: int, lines: str) -> None:
        if commit_statement_format.RESTORED_TO in lines and undo_records.restored_revisions(lines, self._storage):
            self.stop()
        if self._is_stopped or commit_statement_format.UNDO_RECORD not in lines or revision in self:
            return
        self._index.add(revision, lines)
        self._is_standing[revision] = not (self._undos_of(revision) or self._commits.is_chosen(revision))
