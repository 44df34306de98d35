"""Read the pairs as they were at an earlier revision.

Such a pair is either still there, or a later step has replaced or removed it. So the result is the union of the present
entries and the old entries of later steps, as far as they were written up to that revision. No key is in it twice.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from itertools import compress
from operator import lt
from typing import TYPE_CHECKING, Any, Final

from kvql_server.engines import base
from kvql_server.engines.base import Order, Page
from kvql_server.engines.hashtable.history_search import Steps, merged
from kvql_server.engines.hashtable.table import ALWAYS

if TYPE_CHECKING:
    from kvql_server.engines.column_cache.frame import Frame, View
    from kvql_server.engines.hashtable.snapshots import Snapshot
    from kvql_server.engines.hashtable.store import Store

_VIEW_BYTES: Final = 8 << 20
"""A scan on columns holds all later changes in memory. So it reads at most so many bytes of the archive."""
_MANY_KEYS: Final = 64
_SCANNED_PER_KEY: Final = 8
"""Many ascending keys are found by a scan of the layers, until it has read so many pairs for each key."""


class PastSnapshot(base.Snapshot):
    """The pairs as they were at an earlier revision.

    They are computed from ``newest``, a snapshot of the newest revision, which is closed together with this one.
    """

    __slots__ = ("_later", "_now", "_pause", "_store", "newest", "revision", "time")

    def __init__(self, store: Store, newest: Snapshot, revision: int, now: int | None, pause: base.Pause) -> None:
        """Without ``now``, the snapshot may also use changes that are kept only for watchers."""
        self._store = store
        self._now = now
        self._pause = pause
        self._later: dict[str, Steps] = {}
        self.newest = newest
        self.revision = revision
        self.time = newest.time

    async def _steps(self, namespace: str) -> Steps:
        """Return the steps that have replaced or removed the pairs of this snapshot."""
        store = self._store
        if namespace not in self._later:
            oldest = 0 if self._now is None else await store.reach(namespace, self._now)
            await store.settled(namespace)
            store.history_of(namespace).check_kept(self.revision, oldest)
            self._later[namespace] = Steps(store, namespace, self.revision, self.newest.revision, self.revision)
        return self._later[namespace]

    def _which_live(self, states: Sequence[Any]) -> list[bool]:
        """Return for each entry, or None, whether it was written up to this snapshot's revision and had not expired."""
        revision, time = self.revision, self.time
        if time == ALWAYS:
            return [state is not None and state.revision <= revision for state in states]
        return [
            state is not None and state.revision <= revision and (state.expires_at is None or state.expires_at > time)
            for state in states
        ]

    def _live(self, keys: Sequence[str], states: Sequence[Any]) -> Page:
        live = self._which_live(states)
        return Page(keys, states) if all(live) else Page(list(compress(keys, live)), list(compress(states, live)))

    def _replaced(self, steps: Page) -> Page:
        return self._live(steps.keys, [step.previous for step in steps.entries])

    async def get_many(self, namespace: str, keys: Sequence[str]) -> list[base.Entry | None]:
        steps = await self._steps(namespace)
        found = dict(iter(self._live(keys, await self._present(namespace, keys))))
        missing = set(keys).difference(found)
        async for page in steps.find(missing):
            found.update(iter(self._replaced(page)))
            missing.difference_update(page.keys)
            await self._pause()
        return list(map(found.get, keys))

    async def _present(self, namespace: str, keys: Sequence[str]) -> list[base.Entry | None]:
        table = self.newest.table(namespace)
        if len(keys) < _MANY_KEYS or table is None or table.in_layers is None or not all(map(lt, keys, keys[1:])):
            return await self.newest.get_many(namespace, keys)
        found: dict[str, Any] = {}
        wanted, left = set(keys), _SCANNED_PER_KEY * len(keys)
        async for page in self.newest.scan(namespace, keys[0], keys[-1] + "\0"):
            found.update(compress(page, map(wanted.__contains__, page.keys)))
            left -= len(page)
            if left < 0:
                rest = [key for key in keys if key > page.keys[-1]]
                found.update(zip(rest, await self.newest.get_many(namespace, rest), strict=True))
                break
        return list(map(found.get, keys))

    async def scan(
        self, namespace: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]:
        order = "any" if order == "entries" else order
        steps = await self._steps(namespace)
        scans = [(self._replaced(page) async for page in scan) for scan in steps.scans(start, end, order)]
        present = (self._live(page.keys, page.entries) async for page in self.newest.scan(namespace, start, end, order))
        async for page in merged([*scans, present], order):
            yield page

    async def view(self, frame: Frame, others: Mapping[str, Any], pause: base.Pause) -> View | None:
        namespace, states = frame.table.name, dict[str, Any]()
        await self._steps(namespace)
        journal = self._store.journal_of(namespace)
        archive = self._store.archive
        volumes = () if archive is None else archive.of(namespace).between(self.revision, journal.archived)
        if sum(one.length for one in volumes) > _VIEW_BYTES:
            return None
        if not journal.has_few(self.revision, frame.table.live - sum(one.steps for one in volumes[1:])):
            return None
        lacks_creations = self.revision < journal.implied_until
        later = Steps(self._store, namespace, self.revision, self.newest.revision)
        async for page in merged(later.scans("", None, "any"), "any"):
            states.update({key: None for key in page.keys if key not in states})
            states.update(iter(self._replaced(page)))
            await pause()
        view = await self.newest.view(frame, states, pause)
        if view is not None and lacks_creations:
            for _ in view.drop_newer(self.revision):
                await pause()
                await self.newest.fetch(frame, "revision")
        return view

    async def history(
        self, namespace: str, start: str = "", end: str | None = None, after: int = 0
    ) -> AsyncIterator[Page]:
        async for page in self.newest.history(namespace, start, end, after):
            yield Page.of(pair for pair in page if pair[1].revision <= self.revision)

    def commits(self, namespace: str, after: int, until: int) -> AsyncIterator[list[base.Summary]]:
        return self.newest.commits(namespace, after, until)

    def facts(
        self, namespace: str, after: int, until: int, start: str = "", end: str | None = None
    ) -> AsyncIterator[list[base.RowFacts]]:
        return self.newest.facts(namespace, after, until, start, end)

    def changes(self, namespace: str, after: int, until: int) -> AsyncIterator[list[base.Change]]:
        return self.newest.changes(namespace, after, until)

    def close(self) -> None:
        self.newest.close()
