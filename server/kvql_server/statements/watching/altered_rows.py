"""Find the rows that a commit has changed by adding, renaming or dropping a column without writing them.

The engine knows nothing of these changes. They are the differences between the table before and after the commit.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

from msgspec.structs import replace

from kvql_server.catalog.records import ColumnChange, Namespace
from kvql_server.engines.base import Change, Commit, Page, Snapshot
from kvql_server.engines.row_layouts import Conversion
from kvql_server.request.context import Call
from kvql_server.statements.watching.events import EVER, CommitChange
from kvql_server.transaction.schema_converting_snapshot import as_it_was


def first_after(record: Namespace, revision: int) -> ColumnChange | None:
    """Return the first such change after a revision."""
    return next((change for change in record.changes if change.keeps_rows and change.revision > revision), None)


def with_converted(changes: Sequence[CommitChange], conversion: Conversion) -> list[CommitChange]:
    """Give the replaced row of each change the columns that its table had before the commit, and both rows their
    versions."""
    out = []
    for commit, change in changes:
        if (before := conversion.until(commit.revision - 1)) is None:
            out.append((commit, change))
        else:
            converted = replace(change, entry=before.entry(change.entry), previous=before.entry(change.previous))
            out.append((commit, converted))
    return out


class AlteredRows:
    """Reads all changes of one commit in the order of their keys, also its ordinary writes. Close it after use."""

    def __init__(
        self,
        call: Call,
        storage: str,
        record: Namespace,
        change: ColumnChange,
        read: Callable[[Snapshot], AsyncIterator[Page]],
    ) -> None:
        """``read`` returns the watched pairs of a snapshot."""
        self._work = call.work
        self._commit = Commit(change.revision, change.time, change.user, "", ())
        self._snapshots = [
            as_it_was(call.engine.snapshot(revision, EVER, call.work.turn), storage, record.conversion)
            for revision in (change.revision - 1, change.revision)
        ]
        self._changes = _differences(*[self._pairs(read(snapshot)) for snapshot in self._snapshots])
        self._ahead: Change | None = None

    async def _pairs(self, pages: AsyncIterator[Page]) -> AsyncIterator[tuple[str, Any]]:
        async for page in pages:
            await self._work.turn()
            for pair in page:
                yield pair

    async def take(self, count: int) -> list[CommitChange]:
        """Return the next changes, at most ``count``."""
        out: list[CommitChange] = []
        self._ahead = self._ahead or await anext(self._changes, None)
        while self._ahead is not None and len(out) < count:
            out.append((self._commit, self._ahead))
            self._ahead = await anext(self._changes, None)
        return out

    @property
    def has_more(self) -> bool:
        return self._ahead is not None

    def close(self) -> None:
        for snapshot in self._snapshots:
            snapshot.close()


async def _differences(
    before: AsyncIterator[tuple[str, Any]], after: AsyncIterator[tuple[str, Any]]
) -> AsyncIterator[Change]:
    old = await anext(before, None)
    async for key, entry in after:
        while old is not None and old[0] < key:
            yield Change(old[0], None, old[1])
            old = await anext(before, None)
        if old is None or old[0] > key:
            yield Change(key, entry, None)
            continue
        if (old[1].revision, old[1].value.text) != (entry.revision, entry.value.text):
            yield Change(key, entry, old[1])
        old = await anext(before, None)
    while old is not None:
        yield Change(old[0], None, old[1])
        old = await anext(before, None)
