"""Read pairs as a transaction sees them: its snapshot, its own writes, and only the keys that its user may read."""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from itertools import islice
from typing import TYPE_CHECKING, Any, TypeGuard, cast

from kvql.result import Notice
from kvql_server.engines import base
from kvql_server.engines.base import Delete, Entry, Order, Page, Put, WholeEntry
from kvql_server.engines.foreign import ForeignEntry
from kvql_server.engines.management import Figures
from kvql_server.engines.row_layouts import Conversion
from kvql_server.model.key_ranges import Range, Reach
from kvql_server.transaction.converted import conversions_of, converted
from kvql_server.transaction.interfaces import Decided, SharedSnapshot, merge
from kvql_server.transaction.moving import Moving
from kvql_server.transaction.write_set import PAGE_WRITES, PutNew

if TYPE_CHECKING:
    from kvql_server.engines.columns.frame import Frame, View
    from kvql_server.engines.hashtable.direct import Direct
    from kvql_server.engines.peers import Grouping, PeerSnapshot, Test


class Reading(Moving):
    """The part of a transaction that reads pairs, and remembers them for the guards of its commit."""

    __slots__ = ("_engine", "_reaches", "_storages", "opened", "time", "user", "writes")

    _storages: dict[str, str]
    opened: dict[str, Reach | None]
    user: str

    # ── where pairs are ───────────────────────────────────────────────────────────────────────────────────────

    def open(self, namespace: str, storage: str, reach: Reach | None, conversion: Conversion | None) -> None:
        """Record that the engine keeps the pairs of ``namespace`` under the name ``storage``, and which of them the
        user may read and write. ``reach`` is None if the user may write all keys. ``conversion`` is that of the
        namespace's record; all reads then return rows with the columns of this record."""
        self.opened[namespace] = reach
        self._snapshot = converted(self._snapshot, storage, conversion)
        if storage != namespace:
            self._storages[namespace] = storage
        elif self._storages:
            self._storages.pop(namespace, None)
        if reach is not None:
            self._reaches[storage] = reach
        elif self._reaches:
            self._reaches.pop(storage, None)

    def forget_name(self, namespace: str) -> None:
        """Stop using the earlier name of a renamed namespace."""
        self._storages.pop(namespace, None)

    def storage(self, namespace: str) -> str:
        """Return the name under which the engine keeps the pairs of a namespace."""
        return self._storages.get(namespace, namespace)

    def conversion(self, namespace: str) -> Conversion | None:
        return conversions_of(self._snapshot).get(self.storage(namespace))

    def _snapshot_for(self, storage: str, decided: Decided | None) -> base.Snapshot:
        return self._snapshot if decided is None else converted(self._snapshot, storage, decided.conversion)

    def name(self, storage: str) -> str:
        """Return the namespace whose pairs the engine keeps under the name ``storage``."""
        for name, used in self._storages.items():
            if used == storage:
                return name
        return storage

    def reach(self, namespace: str) -> Reach | None:
        """Return which keys of the namespace the user may read and write; None if the user may write all keys."""
        return self._reaches.get(self.storage(namespace)) if self._reaches else None

    def readable(self, namespace: str, start: str = "", end: str | None = None) -> Iterable[Range]:
        """Return the parts of a range of keys that the user may read."""
        reach = self.reach(namespace)
        return ((start, end),) if reach is None or reach.reads is None else reach.reads.within(start, end)

    def _hides(self, storage: str, key: str) -> bool:
        reach = self._reaches.get(storage)
        return reach is not None and reach.hides(key)

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    @contextmanager
    def looking(self) -> Iterator[None]:
        """Read without conflicts: if a pair that is read inside this ``with`` block changes later, the transaction can
        still commit."""
        tracked, self._tracked = self._tracked, False
        try:
            yield
        finally:
            self._tracked = tracked

    async def get(self, namespace: str, key: str, decided: Decided | None = None) -> Entry | None:
        """Return the value and metadata of a key as this transaction sees it, or None if the key does not exist."""
        namespace = self._storages.get(namespace, namespace)
        if self._reaches and self._hides(namespace, key):
            return None
        if self.writes:
            found, entry = await self._own(namespace, key, decided)
            if found:
                return entry
        snapshot = self._snapshot if decided is None else self._snapshot_for(namespace, decided)
        read = await snapshot.get(namespace, key)
        if self._tracked:
            self._reads[namespace, key] = 0 if read is None else read.revision
        return read

    def direct(self, shield: AbstractContextManager[Any]) -> Direct | None:
        """Return the snapshot for prepared statements, as ``Snapshot.direct`` does."""
        return self._snapshot.direct(shield)

    @property
    def snapshot(self) -> base.Snapshot:
        return self._snapshot

    def get_directly(self, direct: Direct, guards: bool, storage: str, key: str) -> Entry | None:
        """Do the same as ``get``, without a coroutine. No namespace may be cleared."""
        if self._reaches and self._hides(storage, key):
            return None
        own = self.writes.writes.get(storage)
        if own is not None and (write := own.get(key)) is not None:
            if not self._lives(write):
                return None
            return self._after(write, None if type(write) is PutNew else direct.get(storage, key))
        read = direct.get(storage, key)
        if guards and self._tracked:
            self._reads[storage, key] = 0 if read is None else read.revision
        return read

    @property
    def catalog_keys(self) -> list[str]:
        """The keys of the system namespace that were read."""
        return [key for namespace, key in self._reads if namespace == base.SYSTEM_NAMESPACE]

    def changed(self, namespace: str) -> int | None:
        """Return the revision of the last commit that changed the namespace. None means that it is not known, or that
        the transaction must read the pairs, because it has writes of its own or remembers what it reads."""
        return None if self._tracked or self.is_block or self.writes else self._snapshot.changed(namespace)

    async def get_newest(self, namespace: str, key: str) -> Entry | None:
        """Return the newest committed value of a key, even if it is newer than this transaction. If it changes again,
        this transaction cannot commit."""
        namespace = self.storage(namespace)
        if self._hides(namespace, key):
            return None
        with closing(self._engine.snapshot()) as newest:
            read = await converted(newest, namespace, conversions_of(self._snapshot).get(namespace)).get(namespace, key)
        if self._tracked:
            self._reads[namespace, key] = 0 if read is None else read.revision
        return read

    async def get_many(self, namespace: str, keys: Sequence[str], decided: Decided | None = None) -> list[Entry | None]:
        """Return the values and metadata of keys, in their order; None for missing keys. ``look`` has ``decided``."""
        if len(keys) == 1:
            return [await self.get(namespace, keys[0], decided)]
        storage = self._storages.get(namespace, namespace)
        is_altered = self._snapshot_for(storage, decided) is not self._snapshot
        if self._reaches or is_altered or (self.writes and not self.writes.is_spilled):
            await self.expect(namespace, keys)
            return [await self.get(namespace, key, decided) for key in keys]
        own, cleared = decided[:2] if decided else (self.writes.of(storage), storage in self.writes.cleared)
        out: list[Entry | None] = [None] * len(keys) if cleared else await self._stored(storage, keys)
        for at, key in enumerate(keys) if own or self._tracked else ():
            entry = out[at]
            if (write := own.get(key)) is not None:
                out[at] = self._over(write, entry)
            elif self._tracked and not cleared:
                self._reads[storage, key] = 0 if entry is None else entry.revision
        return out

    async def expect(self, namespace: str, keys: Iterable[str]) -> None:
        """Announce that these keys will be read one by one, so that an engine can fetch them in one call."""
        if not self._engine.abilities.is_only_server:
            await self._snapshot.get_many(self.storage(namespace), list(keys))

    async def _own(self, namespace: str, key: str, decided: Decided | None) -> tuple[bool, Entry | None]:
        """Return two things: whether this transaction has written or deleted the key, and the value and metadata that
        it has written. The second is None if the pair does not exist after the write."""
        own, cleared = decided[:2] if decided else (self.writes.of(namespace), namespace in self.writes.cleared)
        if (write := own.get(key)) is None:
            return cleared, None
        return True, await self._pending(write, cleared) if self._lives(write) else None

    def _lives(self, write: Put | Delete) -> TypeGuard[Put]:
        """Return whether the pair exists after this write: the write is not a deletion, and the pair has not
        expired."""
        return isinstance(write, Put) and (write.expires_at is None or write.expires_at > self.time)

    async def written(self, namespace: str, keys: Sequence[str]) -> list[Entry | None]:
        """Return the values and metadata that this transaction has written to these keys, even if the pairs have
        expired. Returns None for all other keys."""
        namespace = self.storage(namespace)
        own = self.writes.of(namespace)
        found, cleared = [own.get(key) for key in keys], namespace in self.writes.cleared
        return [await self._pending(write, cleared) if isinstance(write, Put) else None for write in found]

    async def _pending(self, put: Put, cleared: bool) -> Entry:
        """Return the value and metadata of a pair that this transaction has written, but not committed. Its revision is
        0."""
        is_new = cleared or isinstance(put, PutNew)
        return self._after(put, None if is_new else await self._snapshot.get(put.namespace, put.key))

    def _over(self, write: Put | Delete, stored: Entry | None) -> Entry | None:
        """Return the pair after an own write, given the one in the snapshot."""
        return self._after(write, None if type(write) is PutNew else stored) if self._lives(write) else None

    def _after(self, put: Put, before: Entry | None) -> Entry:
        if isinstance(before, ForeignEntry):
            return before.after(put)
        return WholeEntry(
            put.value,
            0,
            1 if before is None else before.version + 1,
            self.time if before is None else before.created_at,
            self.time,
            self.user,
            self.writes.comment,
            put.expires_at,
        )

    def scan(
        self, namespace: str, start: str = "", end: str | None = None, order: Order = "key"
    ) -> AsyncIterator[Page]:
        """Return the pairs with keys from ``start`` up to, but not including, ``end``, in pages. If another commit
        changes this range, the transaction cannot commit."""
        self.guard(namespace, start, end)
        return self.look(namespace, start, end, order)

    def can_push(self, namespace: str) -> bool:
        """Return whether ``matching`` can be used: the engine has it, and its pairs are those of the transaction."""
        if self._engine.abilities.is_only_server:
            return False
        storage = self.storage(namespace)
        return not (self.writes.of(storage) or storage in self.writes.cleared or storage in self._reaches)

    def matching(
        self, namespace: str, keys: Range, order: Order, tests: Sequence[Test], by: Grouping | None
    ) -> AsyncIterator[Page]:
        """Scan a range of keys as ``PeerSnapshot.matching`` does."""
        self.guard(namespace, *keys)
        return cast("PeerSnapshot", self._snapshot).matching(self.storage(namespace), *keys, order, tests, by)

    def look(
        self,
        namespace: str,
        start: str = "",
        end: str | None = None,
        order: Order = "key",
        decided: Decided | None = None,
    ) -> AsyncIterator[Page]:
        """Return the pairs with keys from ``start`` up to, but not including, ``end``, in pages. If they change later,
        the transaction can still commit.

        The pages include writes of this transaction: those in ``decided``, or by default all that it has made so far.
        """
        if self.reach(namespace) is None:
            return self._look(namespace, start, end, order, decided)
        return self._look_within(list(self.readable(namespace, start, end)), namespace, order, decided)

    async def _look_within(
        self, ranges: list[Range], namespace: str, order: Order, decided: Decided | None
    ) -> AsyncIterator[Page]:
        if order != "reverse":
            order = "key"  # the other orders, ``any`` and ``entries``, are possible only if the whole namespace is read
        for start, end in reversed(ranges) if order == "reverse" else ranges:
            async for page in self._look(namespace, start, end, order, decided):
                yield page

    async def _look(
        self, namespace: str, start: str, end: str | None, order: Order, decided: Decided | None
    ) -> AsyncIterator[Page]:
        namespace = self.storage(namespace)
        snapshot = self._snapshot_for(namespace, decided)
        decided = decided or Decided(self.writes.of(namespace), namespace in self.writes.cleared)
        if not isinstance(decided.writes, dict):
            from kvql_server.transaction.spilled_reading import overlaid

            reverse = order == "reverse"
            stored = None if decided.cleared else snapshot.scan(namespace, start, end, order if reverse else "key")
            async for page in overlaid(stored, decided.writes.pages(start, end, reverse), self._over, reverse):
                yield page
            return
        own = {key: write for key, write in decided.writes.items() if key >= start and (end is None or key < end)}
        cleared = decided.cleared
        pending: dict[str, Entry] = {}
        for number, (key, write) in enumerate(own.items(), 1):
            if self._lives(write):
                pending[key] = await self._pending(write, cleared)
            if not number % PAGE_WRITES:
                # yield an empty page from time to time, so that the caller can let other requests run
                yield Page((), ())
        if cleared:
            if pending:
                yield Page.of(sorted(pending.items(), reverse=order == "reverse"))
            return
        if own and order == "entries":
            order = "any"
        pages = snapshot.scan(namespace, start, end, order)
        if not own:
            async for page in pages:
                yield page
            return
        async for page in merge(pages, own, pending, order):
            yield page

    async def view(self, frame: Frame, decided: Decided, pause: base.Pause) -> View | None:
        """Return the rows of a frame that are the pairs with the writes in ``decided``, or None if the pairs must be
        read. The caller must guard them, and leave out those that the user may not read."""
        if decided.cleared or not isinstance(decided.writes, dict):
            return None
        own: dict[str, Entry | None] = {}
        for number, (key, write) in enumerate(decided.writes.items(), 1):
            own[key] = await self._pending(write, False) if self._lives(write) else None
            if not number % PAGE_WRITES:
                await pause()
        return await self._snapshot_for(frame.table.name, decided).view(frame, own, pause)

    @property
    def is_tracked(self) -> bool:
        """Whether the commit fails if a pair has changed that is read now."""
        return self._tracked

    async def count(self, namespace: str, pause: base.Pause = base.at_once) -> int:
        """Return the number of pairs in the namespace, as this transaction sees it. Calls ``pause`` from time to time,
        to let other requests run."""
        self.guard(namespace, "", None)
        if self.reach(namespace) is not None or not isinstance(self.writes.of(self.storage(namespace)), dict):
            return await base.counted(self.look(namespace, order="any"), pause)
        namespace = self.storage(namespace)
        own = self.writes.of(namespace)
        puts = sum(map(self._lives, own.values()))
        if namespace in self.writes.cleared:
            return puts
        total = await self._snapshot.count(namespace, pause) + puts
        keys = list(own)
        for at in range(0, len(keys), PAGE_WRITES):
            await pause()
            before = await self._snapshot.get_many(namespace, keys[at : at + PAGE_WRITES])
            total -= sum(entry is not None for entry in before)
        return total

    def guard(self, namespace: str, start: str = "", end: str | None = None) -> None:
        """Let the commit fail if another commit changes a key from ``start`` up to, but not including, ``end``."""
        if self._tracked:
            storage = self.storage(namespace)
            self._ranges.update([(storage, first, last) for first, last in self.readable(namespace, start, end)])

    def mark_reads(self) -> tuple[int, int]:
        return len(self._reads), 0 if self._uses is None else len(self._uses.guards)

    def forget_reads(self, mark: tuple[int, int]) -> None:
        """Stop guarding the pairs and index entries that an abandoned attempt has read. It may have looked for a number
        of a sequence that another session then took. The catalog stays guarded, because it is not read again."""
        for read in [*islice(reversed(self._reads), max(0, len(self._reads) - mark[0]))]:
            if read[0] != base.SYSTEM_NAMESPACE:
                del self._reads[read]
        guards = {} if self._uses is None else self._uses.guards
        for guard in [*islice(reversed(guards), max(0, len(guards) - mark[1]))]:
            if type(guard) is base.IndexUnchanged:
                del guards[guard]

    def decided(self, namespace: str) -> Decided:
        """Return a copy of the writes that the transaction has made to a namespace so far. A query reads this copy, so
        that it does not see later writes."""
        namespace = self.storage(namespace)
        conversion = conversions_of(self._snapshot).get(namespace)
        return Decided(self.writes.of(namespace).copy(), namespace in self.writes.cleared, conversion)

    def share(self) -> SharedSnapshot:
        """Return the snapshot (the pairs at one moment) for a result that is read after the transaction has ended. The
        caller must call ``release`` on it."""
        if self._shared is None:
            self._shared = SharedSnapshot(self._snapshot)
        self._shared.hold()
        return self._shared

    # ── foreign stores, whose pairs another database keeps, such as Redis ───────────────────────────────────────────

    @property
    def abilities(self) -> base.Abilities:
        return self._engine.abilities

    def will_read(self, columns: Collection[str], notes: list[Notice] | None = None) -> None:
        """Say which columns of pairs the statement reads: see ``Snapshot.will_read``."""
        self._snapshot.will_read(columns, notes)

    async def fetch(self, namespace: str, keys: Sequence[str]) -> list[Entry | None]:
        """Return pairs that the transaction has not written. If they change later, it can still commit."""
        return await self._snapshot.get_many(self.storage(namespace), keys)

    def choose(self, namespace: str, pairs: Sequence[tuple[str, Entry, Any]]) -> None:
        """Let the commit fail if one of these pairs, which the statement changes, is not as it was read. The third part
        of each tuple is ignored."""
        storage = self.storage(namespace)
        self._reads.update([((storage, key), entry.revision) for key, entry, _ in pairs])
        self._snapshot.choose(storage, pairs, commits=self._tracked)

    def scan_size(self, namespace: str) -> str:
        """Describe for EXPLAIN how many keys a foreign store has to look at. For KVQL's own engines, return ""."""
        if self.abilities.is_near:
            return ""
        size, _ = cast(Figures, self._engine).size(self.storage(namespace))
        return f", by a scan of about {size:,} keys"
