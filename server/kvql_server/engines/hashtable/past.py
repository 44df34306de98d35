"""Read the pairs as they were at an earlier revision: read the newest state, and undo all later changes.

For a scan of a whole namespace, the later changes are collected once. For a few keys or a range of keys, only their
changes are collected. Pairs that were created later are left out: the revision in their entry shows this.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from itertools import compress, islice
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

from kvql_server.engines import base
from kvql_server.engines.base import Order, Page
from kvql_server.engines.hashtable.order import KeyOrder
from kvql_server.engines.hashtable.snapshots import KEYED_PAGE_PAIRS, Snapshot
from kvql_server.engines.hashtable.table import ALWAYS
from kvql_server.engines.journal_records import Puts
from kvql_server.engines.undo import PAGE_CHANGES, Wanted, undo, within

if TYPE_CHECKING:
    from kvql_server.engines.columns.frame import Frame, View
    from kvql_server.engines.hashtable.store import Store

_key: Final = itemgetter(0)
_FEW: Final = 64
"""If at most this many keys are read, only their changes are collected, not those of the whole namespace."""


class _Removed:
    """The pairs in [start, end) that exist no more, in the order of a scan."""

    def __init__(self, states: dict[str, Any], start: str, end: str | None, *, reverse: bool) -> None:
        """``states`` has their former states, and perhaps others."""
        self._states = states
        self._start = start
        self._end = end
        self._reverse = reverse
        self._keys = KeyOrder(states)

    def add(self, keys: Sequence[str]) -> None:
        self._keys.add_many(keys)

    def pages(self, until: str | None) -> Iterator[list[tuple[str, Any]]]:
        """Yield the next pairs, up to the key ``until``, or all if it is None. Each can be read only once."""
        while keys := self._page(until):
            if self._reverse:
                self._end = keys[-1]
            else:
                self._start = keys[-1] + "\0"
            yield [(key, self._states[key]) for key in keys]

    def _page(self, until: str | None) -> list[str]:
        if self._reverse:
            return self._keys.page_reverse(self._start if until is None else until, self._end, KEYED_PAGE_PAIRS)
        return self._keys.page(self._start, self._end if until is None else until, KEYED_PAGE_PAIRS)

    def place(self, keys: Sequence[str], first: int, key: str) -> int:
        """Return the index of the first of the ``keys``, from ``first`` on, that comes after ``key``."""
        return bisect_left(keys, True, first, key=key.__gt__ if self._reverse else key.__lt__)

    def merged(self, pairs: list[tuple[str, Any]]) -> Page:
        return Page.of(sorted(pairs, key=_key, reverse=self._reverse))


class PastSnapshot(base.Snapshot):
    """The pairs as they were at an earlier revision.

    They are computed from ``newest``, a snapshot of the newest revision, which is closed together with this one.
    """

    __slots__ = ("_now", "_pause", "_store", "_undo", "newest", "revision", "time")

    def __init__(self, store: Store, newest: Snapshot, revision: int, now: int, pause: base.Pause) -> None:
        self._store = store
        self._now = now
        self._pause = pause
        self._undo: dict[str, dict[str, Any]] = {}
        self.newest = newest
        self.revision = revision
        self.time = newest.time

    async def _before(self, namespace: str, wanted: Wanted = None) -> dict[str, Any]:
        """Return the keys that changed after this snapshot's revision, each with its state at this revision.

        ``wanted`` selects the keys that the caller needs. The result may have more.
        """
        known = self._undo.get(namespace)
        if known is None:
            journal, known = self._store.journal_of(namespace), {}
            await journal.fetched(0, self._store.threads.read)
            journal.check_kept(self.revision, journal.oldest(self._now, self._store.revision))
            for _ in undo(journal.records(self.revision, self.newest.revision), known, wanted):
                await self._pause()
                # the memory of pairs that were removed together may be freed when the journal forgets them
                journal.check_kept(self.revision)
            if wanted is None:
                self._undo[namespace] = known
        return known

    def _live(self, state: Any) -> base.Entry | None:
        if state is None or state.revision > self.revision:
            return None  # the pair did not exist at this snapshot's revision, because it was created later
        if state.expires_at is not None and state.expires_at <= self.time:
            return None
        entry: base.Entry = state
        return entry

    async def get_many(self, namespace: str, keys: Sequence[str]) -> list[base.Entry | None]:
        await self._store.settled(namespace)
        before = await self._before(namespace, set(keys).__contains__ if len(keys) <= _FEW else None)
        entries = await self.newest.get_many(namespace, keys)
        return list(map(self._live, map(before.get, keys, entries)))

    async def scan(
        self, namespace: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]:
        await self._store.settled(namespace)
        before = await self._before(namespace, within(start, end))
        removed = _Removed(before, start, end, reverse=order == "reverse")
        changed = iter(before)
        while some := list(islice(changed, KEYED_PAGE_PAIRS)):
            removed.add(await self._removed(before, some, namespace, within(start, end)))
            yield Page((), ())  # other requests can run only between two pages
        in_order = order in ("key", "reverse")
        async for page in self.newest.scan(namespace, start, end, order if in_order else "any"):
            if not len(page):
                yield page
                continue
            keys: Sequence[str] = page.keys
            states = list(map(before.get, keys, page.entries)) if before else page.entries
            live = self._which_live(states)
            if not all(live):
                keys, states = list(compress(keys, live)), list(compress(states, live))
            at = 0
            for between in removed.pages(page.keys[-1]) if in_order else ():
                until = removed.place(keys, at, between[-1][0])
                yield removed.merged([*zip(keys[at:until], states[at:until], strict=True), *between])
                at = until
            yield Page(keys[at:], states[at:]) if at else Page(keys, states)
        for between in removed.pages(None):
            yield Page.of(between)

    async def _removed(self, before: dict[str, Any], keys: Sequence[str], namespace: str, wanted: Wanted) -> list[str]:
        """Return those of the changed keys whose pairs existed at this snapshot's revision, but do not exist any more.

        A scan of the newest state does not find them.
        """
        if wanted is not None:
            keys = list(filter(wanted, keys))
        now = await self.newest.get_many(namespace, keys)
        return [
            key for key, entry in zip(keys, now, strict=True) if entry is None and self._live(before[key]) is not None
        ]

    def _which_live(self, states: Sequence[Any]) -> list[bool]:
        """Return for each pair whether it existed at this snapshot's revision, and had not expired.

        ``states`` has the value and metadata of each pair, or None.
        """
        revision, time = self.revision, self.time
        if time == ALWAYS:
            return [state is not None and state.revision <= revision for state in states]
        return [
            state is not None and state.revision <= revision and (state.expires_at is None or state.expires_at > time)
            for state in states
        ]

    async def view(self, frame: Frame, others: Mapping[str, Any], pause: base.Pause) -> View | None:
        namespace, states = frame.table.name, dict[str, Any]()
        await self._store.settled(namespace)
        journal = self._store.journal_of(namespace)
        await journal.fetched(self.revision, self._store.threads.read)
        changes = journal.between(self.revision, self.newest.revision)
        if len(changes) > frame.table.live:
            return None
        before = iter((await self._before(namespace)).items())
        while some := list(islice(before, PAGE_CHANGES)):
            await pause()
            states |= {key: self._live(state) for key, state in some}
        view = await self.newest.view(frame, states, pause)
        # these creations of pairs are no changes that could be undone
        if view is not None and (self.revision < journal.implied_until or Puts in set(map(type, changes))):
            for _ in view.drop_newer(self.revision):
                await pause()
                await self.newest.fetch(frame, "revision")
        return view

    async def history(self, namespace: str, start: str = "", end: str | None = None) -> AsyncIterator[Page]:
        async for page in self.newest.history(namespace, start, end):
            yield Page.of(pair for pair in page if pair[1].revision <= self.revision)

    def close(self) -> None:
        self.newest.close()
