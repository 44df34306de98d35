"""Read the changes of commits in the order in which a watch reports them. A large commit comes in several parts."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterable, AsyncIterator

from kvql_server.collections.layout import SEPARATOR
from kvql_server.engines.base import Change, Commit
from kvql_server.request.running_request import Work
from kvql_server.sql.history.commits import Commits
from kvql_server.statements.watching import events
from kvql_server.statements.watching.events import CommitChange
from kvql_server.statements.watching.members import order_of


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
    after = await _order_at(pages, work, after_key) if SEPARATOR in after_key else after_key
    async for page in _in_order(pages):
        await work.turn()
        if part := [(commit, change) for change in page if not after or order_of(change) > after]:
            yield part


async def _order_at(pages: AsyncIterable[list[Change]], work: Work, key: str) -> str:
    """Return ``order_of`` for the change of a key."""
    async for page in pages:
        await work.turn()
        if page and page[-1].key >= key:
            return next((order_of(change) for change in page if change.key == key), key)
    return key


async def _in_order(pages: AsyncIterable[list[Change]]) -> AsyncIterator[list[Change]]:
    """Sort pages by ``order_of``. They come by key, so a second reader follows with the changes that must wait."""
    second = aiter(pages)
    waiting: deque[Change] = deque()
    unread = 0  # the changes that the first reader has passed over, and the second has not reached
    async for page in pages:
        ready: list[Change] = []
        for change in page:
            if order_of(change) != change.key:
                unread += 1
                continue
            while unread > 0 or waiting:
                if not waiting:
                    yield ready
                    ready = []
                    following = await anext(second, None)  # it ends early if PURGE has erased the rest
                    waiting.extend(_late(following or []))
                    unread = 0 if following is None else unread - len(waiting)
                elif order_of(waiting[0]) < change.key:
                    ready.append(waiting.popleft())
                else:
                    break
            ready.append(change)
        yield ready
    yield list(waiting)
    if unread > 0:
        async for page in second:
            yield _late(page)


def _late(page: list[Change]) -> list[Change]:
    return [change for change in page if order_of(change) != change.key]
