"""Read pairs as a transaction sees them: its snapshot, its own writes, and only the keys that its user may read."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import closing
from itertools import repeat
from typing import TYPE_CHECKING, Any, TypeGuard, cast

from kvql_server.engines import base
from kvql_server.engines.admin_interface import Figures
from kvql_server.engines.base import Delete, Entry, Order, Page, PartialEntry, Put, PutNew, WholeEntry
from kvql_server.engines.errors import FrameTooNew, NotLoaded, Unusual
from kvql_server.model.permitted_key_ranges import Range
from kvql_server.transaction.interfaces import Decided, merge
from kvql_server.transaction.key_pages import PAGE_BYTES, key_pages
from kvql_server.transaction.opened_namespaces import Names
from kvql_server.transaction.read_set import Guards, Parent
from kvql_server.transaction.schema_converting_snapshot import converted
from kvql_server.transaction.snapshots import Snapshots
from kvql_server.transaction.write_set import PAGE_WRITES, Mark, WriteSet, has_none

if TYPE_CHECKING:
    from kvql_server.engines.column_cache.frame import Frame, View
    from kvql_server.engines.direct_reads import Direct
    from kvql_server.engines.peers import Grouping, PeerSnapshot, Test
    from kvql_server.transaction.expired import Expired
    from kvql_server.transaction.own_index import OwnCount


class Reading:
    """Reads pairs for one transaction, and records in its guards what it has read."""

    __slots__ = (
        "_counts",
        "expired",
        "guards",
        "missed_columns",
        "names",
        "predates_columns",
        "snapshots",
        "used_columns",
        "user",
        "writes",
    )

    def __init__(self, names: Names, snapshots: Snapshots, writes: WriteSet, guards: Guards, user: str) -> None:
        self.names = names
        self.snapshots = snapshots
        self.writes = writes
        self.guards = guards
        self.user = user
        self.expired: Expired | None = None
        """Set between BEGIN and COMMIT."""
        self._counts: dict[str, OwnCount] = {}
        self.used_columns = False
        self.missed_columns = False
        """Whether a statement got no columns only because they are not loaded yet. A new transaction will get them."""
        self.predates_columns = False
        """Whether a large scan got no columns only because they are newer than the snapshot."""

    def _snapshot_for(self, storage: str, decided: Decided | None) -> base.Snapshot:
        current = self.snapshots.current
        return current if decided is None else converted(current, storage, decided.conversion)

    def stored(self, storage: str, keys: Sequence[str]) -> Awaitable[list[Entry | None]]:
        """Return pairs of the snapshot, without own writes, rights or guards."""
        return self.snapshots.stored(storage, keys, is_large=self.writes.is_spilled)

    def may_show_expired(self, storage: str) -> bool:
        """Return whether a scan must look at each pair, because one may have expired since the snapshot."""
        return self.expired is not None and self.expired.is_possible(self.snapshots.current, storage)

    def shows_all(self, namespace: str) -> bool:
        """Return True if no committed pair can be hidden, either by its expiry or by the user's privileges."""
        storage = self.names.storage(namespace)
        return self.names.reach(namespace) is None and self.snapshots.current.has_only_permanent(storage)

    # ── single keys ───────────────────────────────────────────────────────────────────────────────────────────

    async def get(self, namespace: str, key: str, decided: Decided | None = None) -> Entry | None:
        """Return the value and metadata of a key as this transaction sees it, or None if the key does not exist."""
        namespace = self.names.storages.get(namespace, namespace)
        if self.names.reaches and self.names.hides(namespace, key):
            return None
        if self.writes:
            found, entry = await self._own(namespace, key, decided)
            if found:
                return entry
        snapshot = self.snapshots.current if decided is None else self._snapshot_for(namespace, decided)
        read = await snapshot.get(namespace, key)
        if self.guards.is_tracked:
            self.guards.reads.keys[namespace, key] = 0 if read is None else read.revision
        if self.expired is not None and self.expired.is_over(namespace, read):
            self.expired.is_seen = True
        return read

    def get_directly(self, direct: Direct, guards: bool, storage: str, key: str) -> Entry | None:
        """Do the same as ``get``, without a coroutine. No namespace may be cleared."""
        if self.names.reaches and self.names.hides(storage, key):
            return None
        own = self.writes.writes.get(storage)
        if own is not None and (write := own.get(key)) is not None:
            if not self.lives(write):
                return None
            return self._after(write, None if type(write) is PutNew else direct.get(storage, key))
        read = direct.get(storage, key)
        if read is not None and read.expires_at is not None and self.expired and self.expired.is_over(storage, read):
            raise Unusual  # a prepared function returns no notices
        if guards and self.guards.is_tracked:
            self.guards.reads.keys[storage, key] = 0 if read is None else read.revision
        return read

    async def get_newest(self, namespace: str, key: str) -> Entry | None:
        """Return the newest committed value of a key, even if it is newer than this transaction. If it changes again,
        this transaction cannot commit."""
        namespace = self.names.storage(namespace)
        if self.names.hides(namespace, key):
            return None
        with closing(self.snapshots.engine.snapshot()) as newest:
            read = await converted(newest, namespace, self.snapshots.conversion(namespace)).get(namespace, key)
        if self.guards.is_tracked:
            self.guards.reads.keys[namespace, key] = 0 if read is None else read.revision
        return read

    async def get_many(self, namespace: str, keys: Sequence[str], decided: Decided | None = None) -> list[Entry | None]:
        """Return the values and metadata of keys, in their order; None for missing keys. ``look`` has ``decided``."""
        if len(keys) == 1:
            return [await self.get(namespace, keys[0], decided)]
        storage = self.names.storages.get(namespace, namespace)
        is_altered = self._snapshot_for(storage, decided) is not self.snapshots.current
        if self.names.reaches or is_altered or (self.writes and not self.writes.is_spilled):
            await self.expect(namespace, keys)
            return [await self.get(namespace, key, decided) for key in keys]
        own, cleared = decided[:2] if decided else (self.writes.of(storage), storage in self.writes.cleared)
        out: list[Entry | None] = [None] * len(keys) if cleared else await self.stored(storage, keys)
        for at, key in enumerate(keys) if own or self.guards.is_tracked else ():
            entry = out[at]
            if (write := own.get(key)) is not None:
                out[at] = self._over(write, entry)
            elif self.guards.is_tracked and not cleared:
                self.guards.reads.keys[storage, key] = 0 if entry is None else entry.revision
        if self.expired is not None:
            self.expired.note(storage, out)
        return out

    def key_pages(self, namespace: str, keys: Sequence[str], most: int) -> AsyncIterator[Sequence[str]]:
        """Split keys for ``get_many``, so that no call loads many bytes."""
        storage = self.names.storage(namespace)
        preloads = True
        if self.writes.is_spilled:  # a large transaction fills no cache, unless it has met large values
            preloads = self.writes.removed_bytes.get(storage, 0) * most > PAGE_BYTES * len(self.writes.of(storage))
        return key_pages(self.snapshots.current, storage, keys, most, preloads=preloads)

    async def expect(self, namespace: str, keys: Iterable[str]) -> None:
        """Announce that these keys will be read one by one, so that an engine can fetch them in one call."""
        if self.snapshots.engine.abilities.prefers_batches:
            await self.snapshots.current.get_many(self.names.storage(namespace), list(keys))

    async def _own(self, namespace: str, key: str, decided: Decided | None) -> tuple[bool, Entry | None]:
        """Return two things: whether this transaction has written or deleted the key, and the value and metadata that
        it has written. The second is None if the pair does not exist after the write."""
        own, cleared = decided[:2] if decided else (self.writes.of(namespace), namespace in self.writes.cleared)
        if (write := own.get(key)) is None:
            return cleared, None
        return True, await self._pending(write, cleared) if self.lives(write) else None

    def lives(self, write: Put | Delete) -> TypeGuard[Put]:
        """Return whether the pair exists after this write: the write is not a deletion, and the pair has not
        expired."""
        return isinstance(write, Put) and (write.expires_at is None or write.expires_at > self.snapshots.time)

    async def written(self, namespace: str, keys: Sequence[str]) -> list[Entry | None]:
        """Return the values and metadata that this transaction has written to these keys, even if the pairs have
        expired. Returns None for all other keys."""
        namespace = self.names.storage(namespace)
        own = self.writes.of(namespace)
        found, cleared = [own.get(key) for key in keys], namespace in self.writes.cleared
        return [await self._pending(write, cleared) if isinstance(write, Put) else None for write in found]

    async def _pending(self, put: Put, cleared: bool) -> Entry:
        """Return the value and metadata of a pair that this transaction has written, but not committed. Its revision is
        0."""
        is_new = cleared or isinstance(put, PutNew)
        return self._after(put, None if is_new else await self.snapshots.current.get(put.namespace, put.key))

    def _over(self, write: Put | Delete, stored: Entry | None) -> Entry | None:
        """Return the pair after an own write, given the one in the snapshot."""
        if not self.lives(write):
            return None
        return self._after(write, None if type(write) is PutNew else stored)

    def _after(self, put: Put, before: Entry | None) -> Entry:
        if isinstance(before, PartialEntry):
            return before.after(put)
        return WholeEntry(
            put.value,
            0,
            1 if before is None else before.version + 1,
            self.snapshots.commit_time if before is None else before.created_at,
            self.snapshots.commit_time,
            self.user,
            self.writes.kept_comment,
            put.expires_at,
        )

    async def look_up(self, namespace: str, keys: Sequence[str]) -> list[Entry | None]:
        """Return the values and metadata of several keys. If they change later, the transaction can still commit."""
        with self.guards.looking():
            return await self.get_many(namespace, keys)

    # ── ranges of keys ────────────────────────────────────────────────────────────────────────────────────────

    def can_push(self, namespace: str) -> bool:
        """Return whether ``matching`` can be used: the engine has it, and its pairs are those of the transaction."""
        if not self.snapshots.engine.abilities.filters_pairs:
            return False
        storage = self.names.storage(namespace)
        return not (self.writes.of(storage) or storage in self.writes.cleared or storage in self.names.reaches)

    def matching(
        self, namespace: str, keys: Range, order: Order, tests: Sequence[Test], by: Grouping | None
    ) -> AsyncIterator[Page]:
        """Scan a range of keys as ``PeerSnapshot.matching`` does."""
        self.guards.add_range(namespace, *keys)
        return cast("PeerSnapshot", self.snapshots.current).matching(
            self.names.storage(namespace), *keys, order, tests, by
        )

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
        if self.names.reach(namespace) is None:
            pages = self._look(namespace, start, end, order, decided)
        else:
            pages = self._look_within(list(self.names.readable(namespace, start, end)), namespace, order, decided)
        if self.expired is not None and self.may_show_expired(storage := self.names.storage(namespace)):
            return self.expired.watch(storage, pages)
        return pages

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
        namespace = self.names.storage(namespace)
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
            if self.lives(write):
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

    def frame(self, namespace: str, start: str = "", end: str | None = None, *, always: bool = False) -> Frame | None:
        """Return the rows for a scan on columns, as ``Snapshot.frame`` does."""
        try:
            return self.snapshots.current.frame(self.names.storage(namespace), start, end, always=always)
        except NotLoaded:
            self.missed_columns = True
        except FrameTooNew:
            self.predates_columns = True
        return None

    async def view(self, frame: Frame, decided: Decided, pause: base.Pause) -> View | None:
        """Return the rows of a frame that are the pairs with the writes in ``decided``, or None if the pairs must be
        read. The caller must guard them, and leave out those that the user may not read."""
        if decided.cleared or not isinstance(decided.writes, dict) or self.may_show_expired(frame.table.name):
            return None
        own: dict[str, Entry | None] = {}
        for number, (key, write) in enumerate(decided.writes.items(), 1):
            own[key] = await self._pending(write, False) if self.lives(write) else None
            if not number % PAGE_WRITES:
                await pause()
        return await self._snapshot_for(frame.table.name, decided).view(frame, own, pause)

    async def count(self, namespace: str, pause: base.Pause = base.at_once) -> int:
        """Return the number of pairs in the namespace, as this transaction sees it. Calls ``pause`` from time to time,
        to let other requests run."""
        self.guards.add_range(namespace, "", None)
        is_spilled = not isinstance(self.writes.of(self.names.storage(namespace)), dict)
        if (
            self.names.reach(namespace) is not None
            or is_spilled
            or self.may_show_expired(self.names.storage(namespace))
        ):
            return await base.counted(self.look(namespace, order="any"), pause)
        namespace = self.names.storage(namespace)
        committed = 0 if namespace in self.writes.cleared else await self.snapshots.current.count(namespace, pause)
        return committed + await self._count_own(namespace, pause) if self.writes.of(namespace) else committed

    async def _count_own(self, storage: str, pause: base.Pause) -> int:
        """Return the number of pairs that the transaction has added, less those that it has removed."""
        from kvql_server.transaction.own_index import OwnCount

        own = self.writes.of(storage)
        keys = self.writes.follow(storage)
        is_cleared = storage in self.writes.cleared
        snapshot = self.snapshots.revision, self.snapshots.time, is_cleared
        count = self._counts.pop(storage, None)  # if this call is interrupted, the next one starts again
        if count is None or count.keys is not keys or count.snapshot != snapshot:
            count = OwnCount(keys, snapshot)
        while some := keys[count.at : count.at + PAGE_WRITES]:
            await pause()
            before = [None] * len(some) if is_cleared else await self.snapshots.current.get_many(storage, some)
            for key, entry in zip(some, before, strict=True):
                count.add(key, self.lives(own[key]) - (entry is not None) if key in own else 0)
        self._counts[storage] = count
        return count.total

    def decided(self, namespace: str) -> Decided:
        """Return a copy of the writes that the transaction has made to a namespace so far. A query reads this copy, so
        that it does not see later writes."""
        namespace = self.names.storage(namespace)
        conversion = self.snapshots.conversion(namespace)
        return Decided(self.writes.of(namespace).copy(), namespace in self.writes.cleared, conversion)

    # ── for the checks and the result of a write ──────────────────────────────────────────────────────────────

    def lacks(self, namespace: str, keys: Sequence[str]) -> bool:
        """Return True if it is quickly seen that none of these keys exists, as ``get_many`` would find."""
        storage = self.names.storage(namespace)
        if not keys or storage in self.names.reaches or not has_none(self.writes.of(storage), keys):
            return False
        if storage in self.writes.cleared:
            return True
        uses_log = not (self.writes.is_spilled or self.writes.is_load)  # only such a commit looks the keys up again
        if not self.snapshots.current.lacks(storage, keys, remembers=uses_log):
            return False
        self._guard_absent(namespace, keys)
        return True

    async def files_lack(self, namespace: str, keys: Sequence[str]) -> bool:
        """Do the same as ``lacks`` for many keys, where that has declined because a server must read files."""
        storage = self.names.storage(namespace)
        if storage in self.names.reaches or not has_none(self.writes.of(storage), keys):
            return False
        if not await self.snapshots.current.files_lack(storage, keys):
            return False
        self._guard_absent(namespace, keys)
        return True

    def _guard_absent(self, namespace: str, keys: Sequence[str]) -> None:
        if self.writes.is_load:  # it is the only writer, so it can't lose anything by a wider guard
            self.guards.add_range(namespace)
        elif self.guards.is_tracked:
            self.guards.reads.keys.update(dict.fromkeys(zip(repeat(self.names.storage(namespace)), keys), 0))

    async def changes(
        self, namespace: str, mark: Mark, turn: Callable[[], Awaitable[None]]
    ) -> AsyncIterator[tuple[str, Entry | None, Entry | None]]:
        """Yield the keys that were written after the moment ``mark``, in no particular order. Each comes with its old
        and its new value and metadata. Calls ``turn`` often, to let other requests run."""
        namespace = self.names.storage(namespace)
        now, cleared = self.writes.of(namespace), namespace in self.writes.cleared
        before = await self.writes.before(namespace, mark, turn)
        keys: Collection[str] = before.replaced
        if before.own is not now:
            keys = before.replaced.keys() | before.own.keys() | now.keys()
        if cleared and not before.cleared:
            keys = set(keys)
            async for page in self.snapshots.current.scan(namespace):
                keys.update(page.keys)
                await turn()
        for key in keys:
            await turn()
            if self.names.hides(namespace, key):  # a cascade can reach such a row
                continue
            earlier = before.write(key)
            over = isinstance(earlier, Put) and not self.lives(earlier)
            old = None if over else await self._entry(namespace, key, earlier, before.cleared)
            current = await self._entry(namespace, key, now.get(key), cleared)
            if old is not None or current is not None:
                yield key, old, current

    async def _entry(self, namespace: str, key: str, write: Put | Delete | None, cleared: bool) -> Entry | None:
        """Return the value and metadata that a key has now. ``write`` is this transaction's last write to the key, or
        None if it has not written the key."""
        if write is None:
            return None if cleared else await self.snapshots.current.get(namespace, key)
        return await self._pending(write, cleared) if isinstance(write, Put) else None

    async def _committed(self, storage: str, keys: Sequence[str]) -> dict[str, Any]:
        """Return and guard the values that those keys have in the snapshot that exist there."""
        keys = [key for key in keys if self.guards.reads.keys.get((storage, key)) != 0]
        if not keys or storage in self.writes.cleared:
            return {}
        pairs = list(zip(keys, await self.stored(storage, keys), strict=True))
        if self.guards.is_tracked:
            self.guards.reads.keys.update(
                [((storage, key), 0 if entry is None else entry.revision) for key, entry in pairs]
            )
        return {key: entry.value for key, entry in pairs if entry is not None}

    async def earlier_values(
        self, storage: str, keys: Sequence[str], writes: Mapping[str, Put | Delete | None]
    ) -> list[Any]:
        """Return the values that the keys had when ``writes`` were those of the transaction; None for missing ones."""
        found = await self._committed(storage, [key for key in keys if writes[key] is None])
        found |= {key: write.value for key in keys if (write := writes[key]) is not None and self.lives(write)}
        return list(map(found.get, keys))

    async def exist(self, storage: str, keys: Sequence[str]) -> list[bool]:
        """Return whether each parent exists, whatever rights the user has. Only this answer is guarded."""
        own = self.writes.of(storage)
        stored = [] if storage in self.writes.cleared else [key for key in keys if key not in own]
        found = {key for key, entry in zip(stored, await self.stored(storage, stored), strict=True) if entry}
        for key in stored:
            if key in found:
                self.guards.need_parent(Parent(storage, key))
            elif self.guards.is_tracked and not self.guards.reads_committed:
                # at READ COMMITTED, COMMIT looks for a deferred parent again
                self.guards.reads.keys[storage, key] = 0
        return [self.lives(own[key]) if key in own else key in found for key in keys]

    # ── foreign stores, whose pairs another database keeps, such as Redis ───────────────────────────────────────────

    async def fetch(self, namespace: str, keys: Sequence[str]) -> list[Entry | None]:
        """Return pairs that the transaction has not written. If they change later, it can still commit."""
        return await self.snapshots.current.get_many(self.names.storage(namespace), keys)

    def choose(self, namespace: str, pairs: Sequence[tuple[str, Entry, Any]]) -> None:
        """Let the commit fail if one of these pairs, which the statement changes, is not as it was read. The third part
        of each tuple is ignored."""
        storage = self.names.storage(namespace)
        self.guards.reads.keys.update([((storage, key), entry.revision) for key, entry, _ in pairs])
        self.snapshots.current.choose(storage, pairs, commits=self.guards.is_tracked)

    def scan_size(self, namespace: str) -> str:
        """Describe for EXPLAIN how many keys a foreign store has to look at. For KVQL's own engines, return ""."""
        if self.snapshots.engine.abilities.is_near:
            return ""
        size, _ = cast(Figures, self.snapshots.engine).size(self.names.storage(namespace))
        return f", by a scan of about {size:,} keys"
