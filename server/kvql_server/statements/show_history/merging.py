"""Merge the commits of several namespaces' storages into one sequence, newest first."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from heapq import heappop, heappush

from kvql_server.engines.base import Pause, Snapshot, Summary


class Merged:
    """The commits of the storages in ``after``, each back to the revision given there. Ask for descending revisions.
    Commits that are skipped are not read, apart from the rest of a page."""

    def __init__(self, snapshot: Snapshot, after: Mapping[str, int], turn: Pause) -> None:
        self._snapshot = snapshot
        self._after = after
        self._turn = turn
        self._pages = {storage: deque[Summary]() for storage in after}
        limits = {storage: snapshot.commits_until(storage) for storage in after}
        self._heap = sorted([(-last, False, storage) for storage, last in limits.items() if last > after[storage]])
        """The storages that have more commits, each with the negated revision of the first one in its page, and True.
        Until a storage is read, it has an upper limit for this revision, and False."""

    async def newest(self, until: int) -> int:
        """Return the revision of the newest commit up to ``until``, or 0."""
        heap = self._heap
        while heap and (-heap[0][0] > until or not heap[0][1]):
            *_, storage = heappop(heap)
            page = self._pages[storage]
            while page and page[0].revision > until:
                page.popleft()
            if not page:
                page.extend(await self._read(storage, until))
            if page:
                heappush(heap, (-page[0].revision, True, storage))
        return -heap[0][0] if heap else 0

    async def at(self, revision: int) -> dict[str, Summary]:
        """Return the part of a commit in each storage."""
        await self.newest(revision)
        found = {}
        while self._heap and -self._heap[0][0] == revision:
            *_, storage = heappop(self._heap)
            found[storage] = self._pages[storage][0]
        for storage in found:
            heappush(self._heap, (-revision, True, storage))
        return found

    async def _read(self, storage: str, until: int) -> list[Summary]:
        await self._turn()
        if self._after[storage] < until:
            async for page in self._snapshot.commits(storage, self._after[storage], until):
                if page:
                    return page
                await self._turn()
        return []
