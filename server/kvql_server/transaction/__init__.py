"""Carry out transactions on any storage engine. They are optimistic: only the executor knows of locks.

A transaction sees the pairs as they were when it began, and its own writes. When it commits, it gives the engine a list
of everything that it has read: existing keys, missing keys, and ranges. If another commit has changed any of these, the
engine writes nothing, and the commit fails. Each statement outside BEGIN … COMMIT has its own transaction.

The module ``write_set`` collects the writes and implements savepoints.
"""

from __future__ import annotations

from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Iterator,
    Mapping,
    MutableMapping,
    Sequence,
)
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext
from itertools import chain, islice, repeat
from typing import TYPE_CHECKING, Any, Final, TypeGuard, TypeVar, cast

from kvql import errors
from kvql.changes import Changes
from kvql.result import Notice
from kvql.values import Json, encoded_size
from kvql_server.engines import base
from kvql_server.engines.base import (
    Absent,
    Conflict,
    Delete,
    Engine,
    Entry,
    Guard,
    Order,
    Page,
    Put,
    RangeUnchanged,
    Unchanged,
    WholeEntry,
)
from kvql_server.engines.foreign import ForeignEntry
from kvql_server.engines.management import Figures, file_reading
from kvql_server.engines.row_layouts import Conversion
from kvql_server.model.key_ranges import Range, Reach, denied
from kvql_server.transaction.converted import conversions_of, converted
from kvql_server.transaction.interfaces import Decided, SharedSnapshot, Space, Work, merge
from kvql_server.transaction.moving import Moving, Parent
from kvql_server.transaction.statement_writes import DELETED, INSERTED, UPDATED, StatementWrites
from kvql_server.transaction.write_set import PAGE_WRITES, Mark, PutNew, WriteSet, has_none

if TYPE_CHECKING:
    from kvql_server.engines.columns.frame import Frame, View
    from kvql_server.engines.hashtable.direct import Direct
    from kvql_server.engines.index_entries import Index
    from kvql_server.engines.peers import Grouping, PeerSnapshot, Test
    from kvql_server.transaction.checks import Checks

V = TypeVar("V")

READS_MAX = 200_000
"""If a transaction whose writes have spilled has read more single keys, it guards their ranges instead."""
SCRATCH_KEYS = 8192
"""The number of items from which ``lightened`` moves them to the file."""
_FEW_READS: Final = 1000
"""The keys of a namespace with so few reads keep their own guards."""


class Transaction(Moving):
    """A transaction. It reads the pairs as they were when it began, and commits all its writes together. Only one
    statement may use it at a time.

    With ``tracked=False``, it does not remember what it reads. This is enough if it does not commit.

    All methods take names of namespaces. The engine keeps a namespace under another name, its *storage*; only this
    class translates between the two.

    If the user has rights on some keys only (see ``open``), all other keys look as if they did not exist, and writing
    them fails with 42501.
    """

    __slots__ = (
        "_checks",
        "_closed",
        "_engine",
        "_first_revision",
        "_reaches",
        "_storages",
        "failed",
        "failure",
        "idempotency_key",
        "is_block",
        "last_used_s",
        "on_abandon",
        "opened",
        "read_only",
        "reads_committed",
        "statement_writes",
        "time",
        "user",
        "writes",
    )  # fmt: skip

    def __init__(self, engine: Engine, user: str, *, tracked: bool = True, read_only: bool = False) -> None:
        self._uses, self.missed_columns, self.used_columns = None, False, False
        self._engine = engine
        self._checks: Checks | None = None
        self._snapshot = engine.snapshot()
        self._shared: SharedSnapshot | None = None
        self._tracked = tracked
        self._reads: dict[tuple[str, str], int] = {}
        self._ranges: set[tuple[str, str, str | None]] = set()
        self._parents: dict[Parent, int] = {}
        self._storages: dict[str, str] = {}
        self._reaches: dict[str, Reach] = {}
        """The keys that the user may read and write, for each namespace in which the user may not write all keys. The
        namespaces have the names that the engine uses."""
        self.opened: dict[str, Reach | None] = {}
        """The namespaces that the current statement uses, and the keys that the user may read and write there. None
        means all keys."""
        self.writes = WriteSet()
        self.statement_writes: StatementWrites | None = None
        """The writes of the running statement, if its result counts them."""
        self.user = user
        self.idempotency_key = b""
        self.revision = self._first_revision = self._snapshot.revision
        self._current_at = self.revision
        self.time = self._snapshot.time
        self.read_only = read_only
        self.failed = False
        self.last_used_s = 0.0
        self.is_block = False
        """Whether this is a transaction between BEGIN and COMMIT, so that its snapshot may be old."""
        self.failure = ""
        """The reason why the server has rolled the transaction back, or "". After that, ROLLBACK TO is not possible."""
        self.reads_committed = False
        self.on_abandon: Callable[[], None] | None = None
        self._closed = False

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

    def newest(self) -> Transaction:
        """Return a transaction that reads the newest commits. The caller must close it."""
        return Transaction(self._engine, self.user, tracked=False, read_only=True)

    # ── tables with constraints ───────────────────────────────────────────────────────────────────────────────

    @property
    def checks(self) -> Checks:
        if self._checks is None:
            from kvql_server.transaction.checks import Checks

            self._checks = Checks()
        return self._checks

    @property
    def has_checks(self) -> bool:
        return self._checks is not None

    def constrain(self, namespace: str) -> None:
        """Record the writes to an opened table from now on, for the check at the end of each statement."""
        storage = self.storage(namespace)
        self.checks.tables[storage], self.checks.reaches[storage] = namespace, self.reach(namespace)

    def is_constrained(self, storage: str) -> bool:
        return self._checks is not None and storage in self._checks.tables

    @contextmanager
    def unrestricted(self) -> Iterator[None]:
        """Ignore the user's rights on keys inside a ``with`` block."""
        before, self._reaches, self.opened = (self._reaches, self.opened), {}, {}
        try:
            yield
        finally:
            self._reaches, self.opened = before

    async def _committed(self, storage: str, keys: Sequence[str]) -> dict[str, Any]:
        """Return and guard the values that those keys have in the snapshot that exist there."""
        keys = [key for key in keys if self._reads.get((storage, key)) != 0]
        if not keys or storage in self.writes.cleared:
            return {}
        pairs = list(zip(keys, await self._stored(storage, keys), strict=True))
        if self._tracked:
            self._reads.update([((storage, key), 0 if entry is None else entry.revision) for key, entry in pairs])
        return {key: entry.value for key, entry in pairs if entry is not None}

    async def earlier_values(
        self, storage: str, keys: Sequence[str], writes: Mapping[str, Put | Delete | None]
    ) -> list[Any]:
        """Return the values that the keys had when ``writes`` were those of the transaction; None for missing ones."""
        found = await self._committed(storage, [key for key in keys if writes[key] is None])
        found |= {key: write.value for key in keys if (write := writes[key]) is not None and self._lives(write)}
        return list(map(found.get, keys))

    async def exist(self, storage: str, keys: Sequence[str]) -> list[bool]:
        """Return whether each parent exists, whatever rights the user has. Only this answer is guarded."""
        own = self.writes.of(storage)
        stored = [] if storage in self.writes.cleared else [key for key in keys if key not in own]
        found = {key for key, entry in zip(stored, await self._stored(storage, stored), strict=True) if entry}
        for key in stored:
            if key in found:
                self.need_parent(Parent(storage, key))
            elif self._tracked and not self.reads_committed:  # there, COMMIT looks for a deferred parent again
                self._reads[storage, key] = 0
        return [self._lives(own[key]) if key in own else key in found for key in keys]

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

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def put(
        self,
        namespace: str,
        key: str,
        value: Any,
        expires_at: int | None,
        is_checked: bool = False,
        effect: int | None = UPDATED,
    ) -> None:
        """Write a pair. ``is_checked`` says that it satisfies the constraints and unique indexes. ``effect`` says how
        the write counts in ``statement_writes``; None leaves it out."""
        self._check_writable(namespace, key)
        if self.writes.must_spill:
            self._spill()
        if effect is not None and self.statement_writes is not None:
            self.statement_writes.add(namespace, key, effect)
        namespace = self._storages.get(namespace, namespace)
        own = self.writes.of(namespace).get(key)
        is_new = own is not None and (isinstance(own, PutNew) or not self._lives(own))
        put = (PutNew if is_new else Put)(namespace, key, value, expires_at)
        self.writes.add(put, encoded_size(value))
        if is_checked:
            return
        if self._checks is not None and namespace in self._checks.tables:
            self._checks.touched.setdefault(namespace, {}).setdefault(key, own)
        elif self.is_block and self._engine.indexes.enforced:
            self.uses.unchecked.setdefault(namespace, {})[key] = None

    def lacks(self, namespace: str, keys: Sequence[str]) -> bool:
        """Return True if it is quickly seen that none of these keys exists, as ``get_many`` would find."""
        storage = self.storage(namespace)
        if not keys or storage in self._reaches or not has_none(self.writes.of(storage), keys):
            return False
        if storage in self.writes.cleared:
            return True
        if not self._snapshot.lacks(storage, keys, remembers=not self.writes.is_spilled):
            return False
        if self._tracked:
            self._reads.update(dict.fromkeys(zip(repeat(storage), keys), 0))
        return True

    def put_new(self, namespace: str, keys: Sequence[str], values: Sequence[Any], expires_at: int | None) -> bool:
        """Write many new pairs at once. Return False, and write none, unless this is clearly allowed."""
        if self.read_only or len(set(keys)) < len(keys) or not self.lacks(namespace, keys):
            return False
        self.put_many(namespace, keys, values, [expires_at] * len(keys), effect=INSERTED)
        return True

    def put_many(
        self,
        namespace: str,
        keys: Sequence[str],
        values: Sequence[Any],
        ends: Sequence[int | None],
        is_checked: bool = False,
        effect: int = UPDATED,
    ) -> None:
        """Do the same as ``put`` for a page of different keys, but faster. ``ends`` are the times of expiry."""
        storage = self.storage(namespace)
        if not self._takes_page(storage, keys):
            for key, value, end in zip(keys, values, ends, strict=True):
                self.put(namespace, key, value, end, is_checked, effect)
            return
        texts = [value.text for value in values] if set(map(type, values)) == {Json} else None
        size = sum(map(len, map(str.encode, texts)) if texts else map(encoded_size, values))
        before = self.writes.bytes
        self.writes.add_new(list(map(Put, repeat(storage), keys, values, ends)), keys, size)
        if effect == INSERTED and self.is_block and self.writes.held is None:
            # a program commits new pairs faster to the log, so they count a quarter
            self.writes.weigh((before - self.writes.bytes) * 3 // 4)
        self._note_page(namespace, keys, is_checked, effect)

    def delete_many(self, namespace: str, keys: Sequence[str], is_checked: bool = False) -> None:
        """Do the same as ``delete`` for a page of different keys, but faster."""
        storage = self.storage(namespace)
        if not self._takes_page(storage, keys):
            for key in keys:
                self.delete(namespace, key)
            return
        self.writes.add_new(list(map(Delete, repeat(storage), keys)), keys, 0)
        self._note_page(namespace, keys, is_checked, DELETED)

    def _takes_page(self, storage: str, keys: Sequence[str]) -> bool:
        """Return whether these are the first writes to several keys, and the user may make them all."""
        may_write = not self.read_only and storage not in self._reaches
        return may_write and len(keys) > 1 and has_none(self.writes.of(storage), keys)

    def _note_page(self, namespace: str, keys: Sequence[str], is_checked: bool, effect: int) -> None:
        storage = self.storage(namespace)
        if self.statement_writes is not None:
            self.statement_writes.add_new(namespace, keys, effect)
        if not is_checked and self.is_constrained(storage):
            self.checks.touched.setdefault(storage, {}).update(dict.fromkeys(keys))
        elif not is_checked and self.is_block:
            self.add_unchecked(namespace, keys)
        if self.writes.must_spill:
            self._spill()

    def delete(self, namespace: str, key: str, effect: int | None = DELETED) -> None:
        self._check_writable(namespace, key)
        if self.writes.must_spill:
            self._spill()
        if effect is not None and self.statement_writes is not None:
            self.statement_writes.add(namespace, key, effect)
        storage = self.storage(namespace)
        if self._checks is not None and storage in self._checks.tables:
            self._checks.touched.setdefault(storage, {}).setdefault(key, self.writes.write(storage, key))
        self.writes.add(Delete(storage, key), 0)

    def move_from(self, namespace: str, key: str) -> int:
        """Delete a row that gets another key. Pass the result to ``move_to``, so that it counts as one change."""
        self.delete(namespace, key, effect=None)
        return UPDATED if self.statement_writes is None else self.statement_writes.move_from(namespace, key)

    def move_to(self, namespace: str, key: str, value: Any, expires_at: int | None, effect: int) -> None:
        self.put(namespace, key, value, expires_at, effect=None)
        if self.statement_writes is not None:
            self.statement_writes.move_to(namespace, key, effect)

    def count_unlisted(self, changes: Changes) -> None:
        """Count changes for which the write set has no keys, such as those of ``clear``."""
        if self.statement_writes is not None:
            self.statement_writes.add_unlisted(changes)

    def clear(self, namespace: str) -> None:
        """Delete all pairs of the namespace, including those that this transaction has written."""
        self._check_writable(namespace)
        self.writes.clear(storage := self.storage(namespace))
        if self.is_constrained(storage):
            self.checks.cleared.add(storage)

    def _check_writable(self, namespace: str, key: str | None = None) -> None:
        """Raise an error if the transaction is read-only, or if the user may not write the key. Without ``key``, the
        user must have the right to write all keys."""
        if self.read_only:
            raise errors.error(errors.READ_ONLY, "cannot write in a read-only transaction")
        if self._reaches and (reach := self.reach(namespace)) is not None and not reach.may_write(key):
            raise denied(namespace, key)

    async def changes(
        self, namespace: str, mark: Mark, turn: Callable[[], Awaitable[None]]
    ) -> list[tuple[str, Entry | None, Entry | None]]:
        """Return the keys that were written after the moment ``mark``, in no particular order. Each comes with its old
        and its new value and metadata. Calls ``turn`` often, to let other requests run."""
        namespace = self.storage(namespace)
        now, cleared = self.writes.of(namespace), namespace in self.writes.cleared
        before = await self.writes.before(namespace, mark, turn)
        keys: Collection[str] = before.replaced
        if before.own is not now:
            keys = before.replaced.keys() | before.own.keys() | now.keys()
        if cleared and not before.cleared:
            keys = set(keys)
            async for page in self._snapshot.scan(namespace):
                keys.update(page.keys)
                await turn()
        out: list[tuple[str, Entry | None, Entry | None]] = []
        for key in keys:
            await turn()
            if self._hides(namespace, key):  # a cascade can reach such a row
                continue
            earlier = before.write(key)
            over = isinstance(earlier, Put) and not self._lives(earlier)
            old = None if over else await self._entry(namespace, key, earlier, before.cleared)
            current = await self._entry(namespace, key, now.get(key), cleared)
            if old is not None or current is not None:
                out.append((key, old, current))
        return out

    async def _entry(self, namespace: str, key: str, write: Put | Delete | None, cleared: bool) -> Entry | None:
        """Return the value and metadata that a key has now. ``write`` is this transaction's last write to the key, or
        None if it has not written the key."""
        if write is None:
            return None if cleared else await self._snapshot.get(namespace, key)
        return await self._pending(write, cleared) if isinstance(write, Put) else None

    # ── large transactions ────────────────────────────────────────────────────────────────────────────────────

    def lightened(self, items: MutableMapping[str, V], least: int = 0) -> MutableMapping[str, V]:
        """Return a dict to use in place of ``items``. If the writes have spilled and it has many items in memory, or at
        ``least`` so many, it is a ``SpilledDict``. Call this after each page for a dict that grows with the rows."""
        file = self.writes.file
        if file is None or not self.writes.is_spilled or len(getattr(items, "recent", items)) < (least or SCRATCH_KEYS):
            return items
        from kvql_server.transaction.spilled import spill

        return spill(items, file)

    def _spill(self) -> None:
        self.writes.spill()
        if not self.writes.is_spilled:
            return
        if self.statement_writes is not None:
            self.statement_writes.lighten(self.lightened)
        for storage, earlier in () if self._checks is None else self._checks.touched.items():
            has_values = any(getattr(earlier, "recent", earlier).values())
            self.checks.touched[storage] = self.lightened(earlier, 1 if has_values else 0)
        for storage, keys in () if self._uses is None else self._uses.unchecked.items():
            self.uses.unchecked[storage] = self.lightened(keys)
        self.widen_guards()

    def widen_guards(self) -> None:
        """Replace very many guards by a few for their ranges, if the writes have spilled."""
        if not self.writes.is_spilled:
            return
        if len(self._reads) > READS_MAX:
            read: dict[str, list[str]] = {}
            for storage, key in self._reads:
                read.setdefault(storage, []).append(key)
            kept: dict[tuple[str, str], int] = {}
            for storage, keys in read.items():
                if storage == base.SYSTEM_NAMESPACE or len(keys) <= min(_FEW_READS, READS_MAX):
                    kept |= {(storage, key): self._reads[storage, key] for key in keys}
                else:
                    self._ranges.add((storage, min(keys), max(keys) + "\0"))
            self._reads.clear()
            self._reads.update(kept)
        if self._uses is not None and len(guards := self._uses.guards) > READS_MAX:
            for guard in [guard for guard in guards if type(guard) is base.IndexUnchanged]:
                self._ranges.add((guard.namespace, "", None))
                del guards[guard]

    # ── ending ────────────────────────────────────────────────────────────────────────────────────────────────

    async def commit(
        self, *, at_once: bool = False, space: Space | None = None, work: Work | None = None
    ) -> int | Conflict:
        """Commit and close the transaction. Returns the revision of the commit. Without writes, this is the newest
        revision that was read. If another commit has changed what the transaction has read, writes nothing and returns
        the conflict. Raises error 23505 if a unique index forbids a write.

        Set ``at_once`` only if no other request has run since the transaction began. With ``space``, raises error 53400
        if the store has no space for the writes. With ``work``, other requests can run during a large commit.
        """
        if not self.writes:
            return self.revision
        if work is not None and self.writes.is_spilled:
            built = list(self.uses.built)
            return await self._outcome(self._commit_spilled(built, at_once, space, work), work)
        if work is not None and work.yields and self.is_large:
            return await self._outcome(self._commit_large(space, work), work)
        return await self._outcome(self._commit_at_once(at_once, space), work)

    async def commit_apart(self, guard: Guard, write: Put) -> bool:
        """Commit a write at once, outside this transaction. Return False if its guard fails, or the disk is full."""
        try:
            [outcome] = await self._engine.commit_many([base.Transaction((guard,), (write,), self.user)])
        except base.StoreFull:
            return False
        if outcome == self._current_at + 1:
            self._current_at += 1
        return type(outcome) is int

    async def _commit_at_once(self, at_once: bool, space: Space | None) -> base.CommitOutcome:
        writes = list(chain.from_iterable(self.writes.pages()))
        if (files := file_reading(self._engine)) is not None:
            await files.fetch(writes)
        if space is not None:
            await space.admit(writes)
        transaction = base.Transaction(
            list(chain.from_iterable(self._guards())),
            writes,
            self.user,
            self.writes.comment,
            self.idempotency_key,
            self.time if at_once else 0,
            self.writes.recorded,
        )
        self.close()  # close the snapshot before the commit: while it is open, the engine must keep all replaced values
        return (await self._engine.commit_many([transaction]))[0]

    async def _commit_large(self, space: Space | None, work: Work) -> base.CommitOutcome:
        """Commit many writes page by page, so that other requests can run in between."""
        if space is None:
            return await self._commit_pages(work)
        async with space.admitted(self.writes.pages, work.pause):
            return await self._commit_pages(work)

    async def _commit_spilled(
        self, built: list[Index], at_once: bool, space: Space | None, work: Work
    ) -> base.CommitOutcome:
        from kvql_server.transaction import bulk_writes

        writes = self.writes
        file, writes.file = writes.file, None  # an ordinary commit reads it after ``close``
        try:
            async with space.admitted(writes.pages, work.pause) if space and space.is_limited else nullcontext():
                head = await self._head(work, self.time if at_once else 0)
                outcome = await bulk_writes.commit(self._engine, head, self._first_revision, writes, built, work)
                if outcome is None:
                    outcome = await (self._commit_pages(work) if work.yields else self._commit_at_once(at_once, None))
            return outcome
        finally:
            self.close()
            writes.file = file
            self._remove_file()

    async def _head(self, work: Work, time: int = 0) -> base.Transaction:
        """Return the commit without its writes."""
        if work.yields:
            self._guard_altered()
        guards: list[Guard] = []
        for page in self._guards():
            guards += page
            await work.turn()
        writes = self.writes
        return base.Transaction(guards, (), self.user, writes.comment, self.idempotency_key, time, writes.recorded)

    def _guard_altered(self) -> None:
        """Other commits can come between the checks of this one, and a new index would misread their layout."""
        altered = {name for name, one in conversions_of(self._snapshot).items() if not one.is_committed}
        indexed = {guard.namespace for guard in self.uses.guards if type(guard) is base.NoDuplicates} if altered else ()
        self._ranges |= {(storage, "", None) for storage in altered.intersection(indexed)}

    async def _commit_pages(self, work: Work) -> base.CommitOutcome:
        transaction = await self._head(work)
        self.close()

        async def pages() -> AsyncIterator[list[base.Write]]:
            for page in self.writes.pages():
                await work.turn()
                yield page

        outcome = await self._engine.commit_large(transaction, pages(), work.pause)
        await self.writes.drop_all(work.pause)
        return outcome

    @property
    def is_large(self) -> bool:
        """Whether the commit may take longer than a millisecond, so that other requests should run in between."""
        return self.writes.is_large or len(self._reads) + len(self._parents) > PAGE_WRITES

    @property
    def reads_ranges(self) -> bool:
        """Whether the transaction has read ranges of keys. If so, it cannot commit if another commit has changed these
        ranges."""
        return bool(self._ranges or (self._uses is not None and self._uses.guards))

    def _guards(self) -> Iterator[list[Guard]]:
        reads = iter(self._reads.items())
        while page := list(islice(reads, PAGE_WRITES)):
            yield [
                Unchanged(namespace, key, revision) if revision else Absent(namespace, key, self.revision)
                for (namespace, key), revision in page
            ]
        yield [RangeUnchanged(namespace, start, end, self.revision) for namespace, start, end in self._ranges]
        if self._uses is not None:
            yield list(self._uses.guards)
        if self._parents:
            yield from self._parent_guards()

    def abandon(self, why: str) -> None:
        """Roll back because the server wants to, not the user. Later statements fail with the message ``why``, until
        the user sends ROLLBACK."""
        self.failed = True
        self.failure = why
        self.writes.forget_all()
        self.close()
        if self.on_abandon is not None:
            self.on_abandon()

    def close(self) -> None:
        """End the transaction. Unless it was committed before, its writes are lost. Further calls do nothing."""
        if self._closed:
            return
        self._closed = True
        if self._uses is not None:
            self._end_building(self._uses.built, committed=False)
        if self._shared is not None:
            self._shared.release()
        else:
            self._snapshot.close()
        if self.writes.file is not None:
            self._remove_file()

    def _remove_file(self) -> None:
        """Remove the temporary file. If a result still reads it, it goes with the last reference to it."""
        if self.writes.file is not None and not (self._shared is not None and self._shared.is_held):
            self.writes.file.close()
