"""Deliver the commits of a storage to watches: from the window, or for older positions from the log."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import Any, Final, TypeVar

from kvql_server.engines import base
from kvql_server.engines.base import Change, Commit, Removed, WholeEntry
from kvql_server.engines.mongodb.commits import erased_in
from kvql_server.engines.mongodb.database import Choice, patiently, started
from kvql_server.engines.mongodb.reading import Reader
from kvql_server.engines.mongodb.recent_log_cache import Logged, logged
from kvql_server.engines.mongodb.records import Record, span_of
from kvql_server.engines.sizes import pair_bytes

T = TypeVar("T")
CLEARED_BYTES: Final = 32 << 20
"""A watch ends if TRUNCATE removes more than this, because all its events would have to be in memory."""
Oldest = Callable[[str], Coroutine[Any, Any, tuple[int, int | None]]]


async def _loaded(work: Coroutine[Any, Any, T]) -> T:
    """Wait for a task, by which ``history.commits`` tells a watch that is loading from one that is up to date."""
    task = started(work)
    try:
        return await task
    finally:
        if not task.cancel() and not task.cancelled():
            task.exception()  # otherwise asyncio would log that nobody has seen it


class Watches:
    def __init__(self, reader: Reader, oldest: Oldest) -> None:
        self._reader, self._window, self._oldest = reader, reader.window, oldest
        self.waiting: dict[str, set[asyncio.Future[int]]] = {}
        """For each storage, futures that get the revision before its next change."""
        self._is_closed = False
        reader.log.listeners.append(self._wake)

    def _wake(self, record: Record, groups: list[Logged]) -> None:
        for one in groups if self.waiting else ():
            for storage in one.group.sizes:
                for waiter in self.waiting.pop(storage, ()):
                    if not waiter.done():
                        waiter.set_result(one.base)

    def close(self) -> None:
        self._is_closed = True
        for waiter in [waiter for some in self.waiting.values() for waiter in some if not waiter.done()]:
            waiter.set_result(0)

    async def watch(self, storage: str, seen: int) -> AsyncIterator[Commit]:
        window = self._window
        while not self._is_closed:
            if window.changed(storage) <= seen:
                seen = max(seen, await self._next_change(storage))
                continue
            if seen < window.floor.last:
                groups, until = await _loaded(self._older(storage, seen))
            else:
                groups, until = window.after(seen), window.head.last
            for one in groups:
                if one.last > seen and storage in one.group.sizes:
                    async for commit in self._commits(one, storage, seen):
                        yield commit
            seen = until
        raise base.Closed("the store was closed")

    async def _next_change(self, storage: str) -> int:
        waiter: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        (waiters := self.waiting.setdefault(storage, set())).add(waiter)
        try:
            return await waiter
        finally:
            waiters.discard(waiter)
            if not waiters and self.waiting.get(storage) is waiters:
                del self.waiting[storage]

    async def _older(self, storage: str, seen: int) -> tuple[list[Logged], int]:
        until = self._window.floor.last
        if seen < (oldest := (await self._oldest(storage))[0]):
            raise base.Compacted(f"revision {seen} of {storage} has been compacted", oldest)
        found, more = await patiently(self._reader.database.records_of, storage, seen, until)
        await self._reader.check_horizon(seen)
        return [one for record in found for one in logged(record)], found[-1].last if more else until

    async def _commits(self, one: Logged, storage: str, seen: int) -> AsyncIterator[Commit]:
        one = self._window.visible(one)
        erased = erased_in(one, storage)
        prefix, cleared = f"{storage}\0", {clear.revision for name, clear in one.clears if name == storage}
        for revision, meta, changed in one.decoded.commits:
            if revision <= seen:
                continue
            before = await _loaded(self._before(storage, revision)) if revision in cleared else {}
            changes = []
            for place, state, previous, was_there, _ in changed:
                if place.startswith(prefix):
                    old, is_gone = previous if was_there else before.pop(place, None), type(state) is Removed
                    expired = type(state) is Removed and state.expired
                    changes.append(Change(place[len(prefix) :], None if is_gone else state, old, expired))
            changes += [Change(place[len(prefix) :], None, old) for place, old in before.items()]
            if changes or revision in erased:
                _, rows = erased.get(revision, (0, 0))
                told = self._window.purges.told(revision, storage)
                yield Commit(revision, one.time, meta.user, meta.comment, changes, rows, told)

    async def _before(self, storage: str, revision: int) -> dict[str, WholeEntry]:
        """Return the pairs that the commit ``revision`` has removed when it emptied the storage."""
        since, size = self._window.cleared(storage, revision - 1), 0
        found: dict[str, WholeEntry] = {}
        async for _, states in self._reader.pages(span_of(storage), Choice(since, revision - 1)):
            pairs = {place: one for place, one in states.items() if type(one) is WholeEntry and one.revision >= since}
            found |= pairs
            if (size := size + sum([pair_bytes(place, one.value) for place, one in pairs.items()])) > CLEARED_BYTES:
                raise base.Compacted(
                    f"revision {revision} deleted too many pairs from {storage} to list them individually", revision
                )
        return found
