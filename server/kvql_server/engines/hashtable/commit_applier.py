"""Apply commits to the tables in memory. Large commits are applied in parts, so that other requests can run in between.

Readers see a large commit as soon as it is in the queue for the log. Its :class:`Backlog` has the writes that are not
in the tables yet, and ``Table.unapplied`` refers to them. If a request reads or writes one key, the writes for this
key are applied first. A scan waits until all writes are applied.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Final

from kvql_server.engines import base
from kvql_server.engines.base import Clear, Put
from kvql_server.engines.entries import Entry, Meta, Tombstone
from kvql_server.engines.hashtable.lsm.file import Damaged
from kvql_server.engines.hashtable.table import Table, Unapplied
from kvql_server.engines.index_entries import Changes
from kvql_server.engines.journal_records import Pending, Step

if TYPE_CHECKING:
    import asyncio

    from kvql_server.engines.hashtable.store import Store

PAGE_WRITES: Final = 128
"""The number of writes of a large commit that are applied at once, in about half a millisecond. Other requests can run
after that."""
OWED_DICTS: Final = 256
ALL: Final = 2**62


class _Part:
    """The writes of one commit to one namespace."""

    __slots__ = ("before", "keys", "steps", "swept", "table", "unapplied")

    def __init__(self, unapplied: Unapplied) -> None:
        self.unapplied = unapplied
        self.keys: list[str] = []
        """The keys that the commit still has to write, and perhaps some that it has already written. After ``start``,
        they are written from the end of the list."""
        self.steps: list[Step] = []
        """Changes that this commit has made in the table, but not yet added to the journal (the recent changes)."""
        self.before: dict[str, Entry] = {}
        """The pairs that the commit removed by emptying the namespace (:class:`Clear`), unless they are many."""
        self.swept: Table | None = None
        """The table that the commit replaced by an empty one, if it had many pairs."""
        self.table: Table


class Backlog:
    """The writes of one commit that are not in the tables yet.

    Pass the writes to ``add``. Then call ``start``, and ``carry_out`` until it returns false.
    """

    __slots__ = ("_expired", "_large", "_marks", "_parts", "_store", "_waiters", "cleared", "meta", "revision")

    def __init__(self, store: Store, *, expired: bool = False, large: bool = False) -> None:
        """``large`` means that other requests may run before all writes are applied."""
        self._store = store
        self._expired = expired
        self._parts: dict[str, _Part] = {}
        self.cleared: set[str] = set()
        """The namespaces of which the commit removes all old pairs."""
        self._waiters: list[asyncio.Future[None]] = []
        self._large = large
        self._marks: Sequence[str] = ()
        """The marks of a PURGE."""
        self.meta: Meta
        self.revision = 0

    def add(self, writes: Sequence[base.Write]) -> None:
        """Add writes to the commit. The tables do not change before ``start`` is called."""
        count = OWED_DICTS if self._large else 1
        namespace: str | None = None
        for write in writes:
            if isinstance(write, Clear):
                self._parts[write.namespace] = _Part(Unapplied(count))
                self.cleared.add(write.namespace)
                namespace = None
                continue
            if write.namespace != namespace:
                namespace = write.namespace
                part = self._parts.get(namespace)
                if part is None:
                    part = self._parts[namespace] = _Part(Unapplied(count))
                keys, dicts = part.keys, part.unapplied.dicts
            key = write.key
            unapplied = dicts[hash(key) % count]
            earlier = unapplied.setdefault(key, write)
            if earlier is write:
                keys.append(key)
            else:
                unapplied[key] = (*(earlier if isinstance(earlier, tuple) else (earlier,)), write)

    def last_write(self, namespace: str, key: str) -> base.Write | None:
        """Return the last write of this commit to a key, or None. Call this before ``start``."""
        part = self._parts.get(namespace)
        write = None if part is None else part.unapplied.dicts[hash(key) % part.unapplied.count].get(key)
        return write[-1] if isinstance(write, tuple) else write

    def last_writes(self) -> Iterator[base.Write]:
        """Return for each key the last write of this commit. Call this before ``start``."""
        for part in self._parts.values():
            for write in chain.from_iterable(map(dict.values, part.unapplied.dicts)):
                yield write[-1] if isinstance(write, tuple) else write

    def start(self, meta: Meta, revision: int) -> None:
        """Make the commit visible to readers."""
        self.meta, self.revision = meta, revision
        store = self._store
        for namespace, part in self._parts.items():
            if namespace in self.cleared:
                part.before, part.swept = store.clear(namespace, revision)
            part.table = store.table(namespace)
            if namespace == base.SYSTEM_NAMESPACE:
                self._marks = [key for key in part.keys if key.startswith(base.ERASURE_MARK)]
            part.keys.reverse()
            if self._large:
                part.table.unapplied = part.unapplied
                part.table.changed = revision
                part.table.journal.begin(Pending(revision, meta, part.keys, self.finish))
            for key, entry in part.before.items():
                if key not in part.unapplied:
                    self._note(part, key, None, entry)
            self._record(part)
            if part.swept is not None:
                store.record_sweep(part.swept, meta, revision, frozenset(part.keys))

    def carry_out(self, limit: int) -> bool:
        """Apply up to ``limit`` writes of this commit to the tables. Return whether some may be left."""
        with self._store.mutex:
            return self._carry_out(limit)

    def _carry_out(self, limit: int) -> bool:
        for part in self._parts.values():
            changed = part.table.changed
            first = max(0, len(part.keys) - limit)
            page = part.keys[first:]
            del part.keys[first:]
            limit -= len(page)
            dicts, count = part.unapplied.dicts, part.unapplied.count
            if self._large:
                # do not check for unapplied writes of these keys, because this loop applies them now
                part.table.unapplied = None
            changes: Changes = []
            for key in reversed(page):
                write = dicts[hash(key) % count].pop(key, None)
                if write is not None:  # skip a write that was already applied, because a request needed the key
                    self._write(part, key, write, changes if self._large else None)
            if changes:
                self._store.indexes.changed_many(part.table.name, changes, self.revision)
            if self._large:
                part.table.unapplied = part.unapplied
            part.table.changed = max(changed, part.table.changed)
            self._record(part)
            if part.keys:
                return True
        self._end()
        return False

    def finish(self) -> None:
        """Apply all remaining writes of this commit at once."""
        self.carry_out(ALL)

    def settle(self, table: Table, key: str) -> None:
        """Apply the writes of this commit for one key, because a request needs the key now."""
        with self._store.mutex:
            part, changed = self._parts[table.name], table.changed
            self._write(part, key, part.unapplied.dicts[hash(key) % part.unapplied.count].pop(key))
            self._record(part)
            table.changed = max(changed, table.changed)

    async def ended(self) -> None:
        """Wait until all writes of this commit are applied."""
        import asyncio

        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiters.append(waiter)
        await waiter

    def _write(
        self, part: _Part, key: str, writes: base.Write | tuple[base.Write, ...], changes: Changes | None = None
    ) -> None:
        """Apply the writes to one key. A single write leaves its change of the indexes in ``changes``, if given."""
        table = part.table
        try:
            if isinstance(writes, tuple):
                previous = self._apply(table, key, writes[0])
                for write in writes[1:]:
                    self._apply(table, key, write)
            else:
                previous = self._apply(table, key, writes, changes)
        except Damaged as e:
            if table.in_layers is None or key in table.entries:
                raise
            table.lose(key, e, self.meta, self.revision)
            return
        if previous is None and self.cleared:
            previous = part.before.get(key)
            if part.swept is not None:
                try:
                    previous = part.swept.entry_before(key, self.revision)
                except Damaged:  # the history cannot show the state before this commit
                    table.journal.shed(self.revision, self.revision, self.meta.time)
        entry = table.entries.get(key)
        if type(entry) is Tombstone:
            entry = None
        if entry is not None or previous is not None:
            last = writes[-1] if isinstance(writes, tuple) else writes
            self._note(part, key, entry, previous, last.facts if isinstance(last, Put) else "")

    def _apply(self, table: Table, key: str, write: base.Write, changes: Changes | None = None) -> Entry | None:
        """Apply one write to the table. Return the old value and metadata of the pair, or None for a new pair."""
        if isinstance(write, Put):
            meta = Meta(self.meta.time, "", "") if table.has_digests else self.meta
            return self._store.put(table, key, write.value, write.expires_at, meta, self.revision, changes)[1]
        return self._store.remove(table, key, self.meta, self.revision, changes)

    def _note(self, part: _Part, key: str, entry: Entry | None, previous: Entry | None, facts: str = "") -> None:
        meta = Meta(self.meta.time, "", "") if part.table.has_digests else self.meta
        step = Step(self.revision, meta, key, entry, previous, self._expired, facts)
        if self._large:
            part.steps.append(step)
        else:
            part.table.journal.add(step)

    def _record(self, part: _Part) -> None:
        """Add the new changes of a large commit to the journal of their namespace."""
        if part.steps:
            part.table.journal.carried_out(part.steps)
            part.steps = []

    def _end(self) -> None:
        if self._large:
            for part in self._parts.values():
                part.table.unapplied = None
                part.table.journal.complete()
                self._store.watchers.completed(part.table.journal)
            self._store.backlog = None
            self._store.indexes.claimed = {}
        self._parts = {}
        if self._marks:
            self._store.erase(self._marks, self.meta, self.revision)
            self._marks = ()
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)
