"""Read the changes of commits in the order in which a watch reports them. A large commit comes in several parts."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator

from kvql_server.engines.base import Change, Commit
from kvql_server.request.context import Work
from kvql_server.sql.history.commits import Commits
from kvql_server.statements.watching import events
from kvql_server.statements.watching.events import CommitChange


class CommitParts(Commits):
    """While it ``has_more``, call :meth:`next_part` before you ask for another commit."""

    _parts: AsyncIterator[list[CommitChange]]
    _ahead: list[CommitChange] | None = None

    @property
    def has_more(self) -> bool:
        return self._ahead is not None

    async def first_part(self, commit: Commit, work: Work, after_key: str = "") -> list[CommitChange]:
        """Return the first changes of a commit, or those that follow the change of ``after_key``."""
        if not isinstance(commit.changes, AsyncIterable):
            changes = await events.in_order(commit, work)
            return events.behind(changes, after_key) if after_key else changes
        self._parts = _parts(commit, commit.changes, work, after_key)
        self._ahead = await anext(self._parts, None)
        return await self.next_part()

    async def next_part(self) -> list[CommitChange]:
        part, self._ahead = self._ahead, await anext(self._parts, None)
        return part or []


async def _parts(
    commit: Commit, pages: AsyncIterable[list[Change]], work: Work, after_key: str
) -> AsyncIterator[list[CommitChange]]:
    async for page in pages:
        await work.turn()
        if part := [(commit, change) for change in page if change.key > after_key]:
            yield part
