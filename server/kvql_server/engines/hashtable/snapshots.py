"""Read the pairs of the newest revision. A snapshot shows them unchanged, even while other commits follow.

If a write replaces the value of a pair, the old value stays in memory while an open snapshot needs it. When the oldest
snapshot is closed, :class:`Readers` frees the old values that were kept for it, a few at a time.
"""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, cast

from kvql_server.engines import base
from kvql_server.engines.base import Order, Page
from kvql_server.engines.entries import Entry, Tombstone, part, visible
from kvql_server.engines.hashtable.lsm.stored_index import StoredEntries
from kvql_server.engines.hashtable.synchronous_reads import Direct
from kvql_server.engines.hashtable.table import ALWAYS, LARGE_READ, REVISION_MAX, Table, seen
from kvql_server.engines.index_entries import Found, Search
from kvql_server.engines.sizes import value_bytes

if TYPE_CHECKING:
    from kvql_server.engines.column_cache.frame import Frame, View
    from kvql_server.engines.hashtable.store import Store

PAGE_PAIRS: Final = 4096
KEYED_PAGE_PAIRS: Final = 1024
"""The number of pairs that a scan in the order of the keys reads at a time. Other scans read more, because they are
faster: they follow the order in which the pairs are in memory."""
FIRST_PAGE_PAIRS: Final = 256
"""The number of pairs that a scan reads first. It is small, so that the first rows of a query arrive early."""
_FIRST_PAGE_BYTES: Final = 24 << 10
"""The same in bytes, if the pairs must be read from files."""
NONE_OPEN: Final = -1
TRIM_STEP: Final = 512
_CHANGES: Final = 256
_OTHERS_FREE: Final = 1000
"""A view may differ from its frame in so many pairs, and in a quarter of all. Else it is faster to read the pairs."""


class Snapshot(base.Snapshot):
    """The pairs as they were when the snapshot was opened."""

    __slots__ = ("_first_expiry", "_open", "_store", "pause_us", "revision", "time")

    def __init__(self, store: Store, revision: int, time: int) -> None:
        self._store = store
        self._open = True
        self._first_expiry = store.wheel.earliest
        self.revision = revision
        self.time = time
        self.pause_us = store.clock.pause_us

    def table(self, namespace: str) -> Table | None:
        table = self._store.tables.get(namespace)
        return table if table is None or table.born <= self.revision else table.at(self.revision)

    def direct(self, shield: AbstractContextManager[Any]) -> Direct:
        return Direct(self._store, self.revision, self.time, shield)

    async def get(self, namespace: str, key: str) -> Entry | None:
        table = self._store.tables.get(namespace)
        if table is None:
            return None
        if table.born > self.revision:
            table = table.at(self.revision)
            if table is None:
                return None
        if table.unapplied:
            self._store.settle(table, key)
        entry = table.entries.get(key)
        if entry is None and table.in_layers is not None:
            if key not in table.in_layers.cache and self._store.threads.may_wait:
                return cast(Entry | None, (await self.get_many(namespace, (key,)))[0])
            entry = table.in_layers.get(key)
        if entry is None or (type(entry) is Entry and entry.revision <= self.revision):
            return entry
        return visible(entry, self.revision, self.time)

    async def get_many(self, namespace: str, keys: Sequence[str]) -> list[base.Entry | None]:
        table = self.table(namespace)
        if table is None:
            return [None] * len(keys)
        if table.unapplied:
            for key in keys:
                self._store.settle(table, key)
        if table.in_layers is not None and self._store.resident is not None and len(keys) >= LARGE_READ:
            self._store.resident.widen_cache(table, len(keys))
        found = None if table.in_layers is None else await self._store.fetch(table, keys)
        if found:
            states = [table.entries.get(key) or found.get(key) or table.get(key) for key in keys]
            return [visible(entry, self.revision, self.time) for entry in states]
        if table.in_layers is not None and len(keys) > 1 and not self._store.threads.may_wait:
            table.in_layers.prefetch([key for key in keys if key not in table.entries])
        entries = list(map(table.entries.get if table.in_layers is None else table.get, keys))
        if table.is_plain(self.revision):
            return entries  # type: ignore[return-value]  # a plain table has no marks for removed keys
        return [visible(entry, self.revision, self.time) for entry in entries]

    def page_keys(self, namespace: str, bytes_max: int) -> int | None:
        pairs, size = self._store.size(namespace)
        return 1 + bytes_max * pairs // size if size > 0 else None

    async def preload(self, namespace: str, keys: Sequence[str], bytes_max: int) -> bool:
        table = self.table(namespace)
        if table is None or table.in_layers is None or table.unapplied or table.bytes <= bytes_max:
            return True
        found = await self._store.fetch(table, keys, bytes_max)
        return sum([value_bytes(entry.value) for entry in found.values()]) <= bytes_max

    def lacks(self, namespace: str, keys: Sequence[str], *, remembers: bool) -> bool:
        table = self.table(namespace)
        if table is None:
            return True
        may_read = table.in_layers is None or not self._store.threads.may_wait
        is_newest = table.changed <= self.revision and not table.unapplied
        return may_read and is_newest and table.lacks(keys, remembers=remembers)

    async def files_lack(self, namespace: str, keys: Sequence[str]) -> bool:
        table = self.table(namespace)
        threads = self._store.threads
        if table is None or (in_layers := table.in_layers) is None or not threads.may_wait:
            return False
        if not table.entries.keys().isdisjoint(keys) or not await threads.read(partial(in_layers.lacks, keys)):
            return False
        # the answer is about the newest pairs, and other commits may have come meanwhile
        return table.changed <= self.revision and not table.unapplied and table.in_layers is in_layers

    async def scan(
        self, namespace: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]:
        await self._settled(namespace)
        table = self.table(namespace)
        if table is None:
            return
        self._store.want(table)
        if (order == "any" or order == "entries") and table.in_layers is None:
            async for page in self._scan_any(table, with_keys=order == "any"):
                yield page
            return
        limit = FIRST_PAGE_PAIRS
        if table.in_layers is not None and order in ("key", "reverse"):  # a LIMIT may end the scan soon
            limit = min(limit, 1 + _FIRST_PAGE_BYTES * table.live // max(1, table.bytes))
        lower, upper = start, end
        scanned = 0
        while True:
            if table.gaps.bounds:
                with self._store.mutex:
                    lower, upper = table.gaps.narrow(lower, upper)
            run = await table.fetch_page(self._store.threads, lower, upper, order, limit)
            with self._store.mutex:
                page, following = table.page(lower, upper, order, limit, self.revision, self.time, run)
            if table.in_layers is not None:
                count = len(page.keys)
                # the first page says nothing about the size of the request, which may need only one pair
                for _ in self._store.load_share(table, count, scanned + count) if scanned else ():
                    yield Page((), ())
                scanned += count
            if len(page) or following is not None:
                yield page  # also an empty one, because other requests can run only between two pages
            if following is None:
                return
            if order == "reverse":
                upper = following
            else:
                lower = following
            limit = min(4 * limit, KEYED_PAGE_PAIRS)

    async def _scan_any(self, table: Table, *, with_keys: bool) -> AsyncIterator[Page]:
        # Copy the references to all pairs, so that the table can change during the scan. A million pairs take 10 ms.
        with self._store.mutex:
            entries = list(table.entries.values())
            keys = list(table.entries) if with_keys else []
            plain = table.is_plain(self.revision)
        for at in range(0, len(entries), PAGE_PAIRS):
            page = Page(keys[at : at + PAGE_PAIRS], entries[at : at + PAGE_PAIRS])
            if not plain:
                page = seen(page, self.revision, self.time)
            yield page  # return even an empty page, because other requests can run only between two pages

    async def _settled(self, namespace: str) -> None:
        """Wait until all writes of a large commit are in the tables, if this snapshot must show them."""
        backlog = self._store.backlog
        if backlog is not None and backlog.revision <= self.revision:
            await self._store.settled(namespace)

    async def find(self, namespace: str, search: Search) -> Found | None:
        await self._store.settled(namespace)
        if (table := self.table(namespace)) is not None:
            table.check_whole()
            index, threads = table.indexes.get(search.name), self._store.threads
            if index is not None and type(index.entries) is StoredEntries and threads.may_wait:
                return index.find(search, self.revision, await index.entries.fetch(search, threads))
            if index is not None and index.is_stored and self._store.resident is not None:
                self._store.resident.load_small_index(table, index)
                found = self._store.indexes.find(namespace, search, self.revision)
                if found is not None and len(found.keys) >= LARGE_READ:
                    self._store.resident.load_index_share(table, index, len(found.keys))
                return found
        return self._store.indexes.find(namespace, search, self.revision)

    def changed(self, namespace: str) -> int | None:
        table = self._store.tables.get(namespace)
        return None if table is None or table.changed > self.revision else table.changed

    def may_expire(self, namespace: str, time: int) -> bool:
        table = self._store.tables.get(namespace) if self._first_expiry <= time else None
        return table is not None and (table.expiring > 0 or table.changed > self.revision)

    def has_only_permanent(self, namespace: str) -> bool:
        table = self._store.tables.get(namespace)
        return table is not None and not table.expiring

    def frame(self, namespace: str, start: str = "", end: str | None = None, *, always: bool = False) -> Frame | None:
        table = self._store.tables.get(namespace)
        if table is None:
            return None
        frames = self._store.frames
        self._store.want(table, whole=not start and end is None and table.live < frames.pairs_min)
        return frames.of(table, self.revision, start, end, always=always)

    async def finish_load(self, frame: Frame, pause: base.Pause) -> None:
        resident = self._store.resident
        while resident is not None and resident.load_page(cast("Table", frame.table)):
            await pause()

    async def view(self, frame: Frame, others: Mapping[str, Any], pause: base.Pause) -> View | None:
        table, store = frame.table, self._store
        await self._settled(table.name)
        if table.frame is not frame or frame.revision > self.revision or len(others) > _OTHERS_FREE + table.live // 4:
            return None
        frame.used_by = store.revision
        await self.fetch(frame, "")
        if table.frame is not frame:  # the table was loaded or moved to other layers meanwhile
            return None
        for _ in frame.catch_up():
            await pause()
            await self.fetch(frame, "")
            if table.frame is not frame:  # it no longer learns of changes
                return None
        view, newer = frame.view(self.revision)
        has_expired = table.expiring > 0 and (store.wheel.earliest <= self.time or store.holds_expired)
        for at in range(0, len(newer), _CHANGES):
            await pause()
            keys = [key for key in set(newer[at : at + _CHANGES]) if key not in others]
            view.change(zip(keys, await self.get_many(table.name, keys), strict=True))
        pairs = iter(others.items() if table.in_layers is None else sorted(others.items()))  # each key is a read
        while some := list(islice(pairs, _CHANGES)):
            await pause()
            view.change(some)
        for _ in view.drop_expired(self.time) if has_expired else ():
            await pause()
            await self.fetch(frame, "expires_at")
        return view

    async def fetch(self, frame: Frame, name: str) -> None:
        """On a server, let a thread read what the next step of a frame in layers needs: see ``Frame.fetch``."""
        if frame.table.in_layers is not None and self._store.threads.may_wait and (name or not frame.is_filled):
            await self._store.threads.read(partial(frame.fetch, name))

    async def count(self, namespace: str, pause: base.Pause = base.at_once) -> int:
        await self._settled(namespace)
        table = self.table(namespace)
        if table is None:
            return 0
        table.check_whole()
        wheel = self._store.wheel
        may_hide = table.expiring and (wheel.earliest <= self.time or namespace in wheel.unreadable)
        if table.changed <= self.revision and not may_hide:
            return table.live
        return await super().count(namespace, pause)

    async def history(
        self, namespace: str, start: str = "", end: str | None = None, after: int = 0
    ) -> AsyncIterator[Page]:
        from kvql_server.engines.hashtable import history

        store = self._store
        after = max(after, await store.reach(namespace, self.time))
        # an expired pair belongs to the history, also if no program has removed it yet
        lenient = Snapshot(store, self.revision, self.time - self.pause_us - store.history_of(namespace).keep_us)
        async for page in history.states(store, lenient, namespace, start, end, after):
            yield page

    async def commits(self, namespace: str, after: int, until: int) -> AsyncIterator[list[base.Summary]]:
        from kvql_server.engines.hashtable import history

        after = max(after, await self._store.reach(namespace, self.time))
        async for page in history.commits(self._store, namespace, after, min(until, self.revision)):
            yield page

    async def facts(
        self, namespace: str, after: int, until: int, start: str = "", end: str | None = None
    ) -> AsyncIterator[list[base.RowFacts]]:
        from kvql_server.engines.hashtable import history

        after = max(after, await self._store.reach(namespace, self.time))
        async for page in history.facts(self._store, namespace, after, min(until, self.revision), start, end):
            yield page

    async def statements_until(
        self,
        namespace: str,
        after: int,
        is_sought: Callable[[str], bool],
        pause: base.Pause | None = None,
        until: int | None = None,
    ) -> int:
        from kvql_server.engines.hashtable import history

        until = self.revision if until is None else until
        return await history.statements_until(self._store, namespace, after, until, is_sought, pause)

    def commits_until(self, namespace: str) -> int:
        journal, archive = self._store.history_of(namespace), self._store.archive
        volumes = () if archive is None else archive.of(journal.namespace).volumes
        saved = [journal.archived if volume.is_stamped else volume.last for volume in volumes]
        return min(self.revision, max([journal.newest, journal.implied_until, *saved]))

    async def changes(self, namespace: str, after: int, until: int) -> AsyncIterator[list[base.Change]]:
        from kvql_server.engines.hashtable import history
        from kvql_server.engines.hashtable.past import PastSnapshot

        store = self._store
        store.history_of(namespace).check_kept(after, await store.reach(namespace, self.time))
        until = min(until, self.revision)
        later = PastSnapshot(store, Snapshot(store, self.revision, ALWAYS), until, None, base.at_once)
        async for page in history.changes(store, namespace, after, until, partial(later.get_many, namespace)):
            yield page

    def close(self) -> None:
        if self._open:
            self._open = False
            self._store.readers.release(self.revision)


class Readers:
    """Records which snapshots are open, and which old values of pairs are kept in memory for them."""

    __slots__ = ("_counts", "_discard_table", "_superseded", "newest", "oldest")

    def __init__(self, discard_table: Callable[[Table], None]) -> None:
        # how many snapshots are open for each revision, in ascending order of the revisions
        self._counts: dict[int, int] = {}
        self._superseded: deque[tuple[int, Table, str | None]] = deque()
        self._discard_table = discard_table
        self.newest = NONE_OPEN
        """The newest revision that an open snapshot shows, or ``NONE_OPEN`` if no snapshot is open."""
        self.oldest = REVISION_MAX
        """The oldest revision that an open snapshot shows, or ``REVISION_MAX`` if no snapshot is open."""

    def __len__(self) -> int:
        return sum(self._counts.values())

    def open(self, revision: int) -> None:
        self._counts[revision] = self._counts.get(revision, 0) + 1
        if revision > self.newest:
            self.newest = revision
            if self.oldest > revision:
                self.oldest = revision

    def release(self, revision: int) -> None:
        count = self._counts[revision] - 1
        if count:
            self._counts[revision] = count
            return
        del self._counts[revision]
        if revision == self.newest:
            self.newest = next(reversed(self._counts)) if self._counts else NONE_OPEN
        if revision == self.oldest:
            self.oldest = next(iter(self._counts)) if self._counts else REVISION_MAX
            if self._superseded:
                self.trim(TRIM_STEP)

    def keep(self, revision: int, table: Table, key: str | None) -> None:
        """Note that the commit ``revision`` replaced or removed a pair whose old value an open snapshot needs.

        ``key`` is None if the commit removed all pairs of the table, and put a new table in its place.
        """
        self._superseded.append((revision, table, key))

    def trim(self, limit: int) -> bool:
        """Free up to ``limit`` old values that no snapshot needs any more. Return whether there may be more of them."""
        oldest, queue = self.oldest, self._superseded
        while queue and queue[0][0] <= oldest and limit > 0:
            _, table, key = queue.popleft()
            limit -= 1
            if key is not None:
                _trim_key(table, key, oldest)
            elif table.older is not None:
                self._discard_table(table.older)
                table.older = None
        return bool(queue) and queue[0][0] <= oldest


def _trim_key(table: Table, key: str, oldest: int) -> None:
    newest = entry = table.entries.get(key)
    while entry is not None and entry.revision > oldest:
        entry = entry.previous
    if entry is None:
        return
    part(entry)
    if entry is newest and type(entry) is Tombstone and not table.replaced and table.in_layers is None:
        del table.entries[key]
        table.tombstones -= 1
        table.order.discard()
