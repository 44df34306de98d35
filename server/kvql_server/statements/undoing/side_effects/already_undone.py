"""Recognize the later commits that are already undone, so that the report doesn't ask the user to check them.

``timeline.undone`` has the exact answer, but it reads every commit since the mistake, and a small undo must stay fast.
This module only looks at the commits that the report reads anyway. In doubt, a commit counts as being in effect.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from kvql_server.engines.base import Summary
from kvql_server.model import statement_lines
from kvql_server.sql.history import undo_records
from kvql_server.statements.undoing.driver.commits import Commits

_REVISION_BYTES: Final = 160


class AlreadyUndone:
    """The commits whose changes to one table are completely undone. Add the table's commits, newest first."""

    def __init__(self, commits: Commits, storage: str) -> None:
        self._commits = commits
        self._storage = storage
        self.revisions: set[int] = set()
        self._selected: set[int] = set()
        """The commits that a newer undo has reverted, even in part. An undo among them proves nothing."""
        self._doubtful: set[int] = set()
        """The commits that a newer undo may have put back into effect."""
        self._is_stopped = False
        self._add(commits.earlier.uncommitted, commits.transaction.writes.statements)

    def add(self, page: Iterable[Summary]) -> None:
        for commit in page:
            self._add(commit.revision, commit.meta.statements)

    def stop(self) -> None:
        """Ignore all older undos, because a newer commit may have taken them back."""
        self._is_stopped = True

    def _add(self, revision: int, lines: str) -> None:
        if statement_lines.RESTORED_TO in lines and undo_records.restored_revisions(lines, self._storage):
            self.stop()
        if self._is_stopped or statement_lines.UNDO_RECORD not in lines or revision in self.revisions:
            return
        record = undo_records.shared_record(lines)
        assert record is not None
        self._commits.call.work.take(_REVISION_BYTES * len(record.commits))
        self._doubtful |= record.reopened
        is_standing = revision not in self._selected and not self._commits.is_chosen(revision)
        if is_standing and self._storage not in record.dropped:  # RESTORE NAMESPACE can bring such a table back
            self.revisions |= record.commits.difference(*record.skipped.values()) - self._doubtful
        self._selected |= record.commits
