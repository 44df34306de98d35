"""All data of a store in memory: the pairs, their recent changes, the open snapshots, and the pairs that will expire.

This module does not write files. Recovery fills the tables from the disk, and ``wal`` writes each commit to the log.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, repeat
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvql.values import Json
from kvql_server.engines import base
from kvql_server.engines.base import Put
from kvql_server.engines.commit_feed import Watchers
from kvql_server.engines.definitions import DEFINITIONS, SystemJournal, journal_name
from kvql_server.engines.entries import ChangedEntry, Entry, Meta, Tombstone, part
from kvql_server.engines.hashtable.commit_applier import ALL, Backlog
from kvql_server.engines.hashtable.commit_times import Lead, Progress, read_lead
from kvql_server.engines.hashtable.commit_validation import Guards
from kvql_server.engines.hashtable.expiry import ExpiryWheel
from kvql_server.engines.hashtable.frame_cache import Frames
from kvql_server.engines.hashtable.history_archive.reading import Archive
from kvql_server.engines.hashtable.indexed_pairs import IndexedPairs
from kvql_server.engines.hashtable.lsm.file import Damaged, Expiry
from kvql_server.engines.hashtable.lsm.stack import LOOK_UP_PAIRS, LayerPairs
from kvql_server.engines.hashtable.resident import Resident
from kvql_server.engines.hashtable.snapshots import Readers, Snapshot
from kvql_server.engines.hashtable.table import ALWAYS, LARGE_READ, Table
from kvql_server.engines.index_entries import Changes
from kvql_server.engines.indexes import Indexes
from kvql_server.engines.journal import Journal
from kvql_server.engines.journal_records import Puts, Step, Sweep
from kvql_server.engines.sizes import pair_bytes, run_bytes, value_bytes
from kvql_server.engines.threads import FEW_KEYS, Threads
from kvql_server.system.clock import Clock, ManualClock

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.history_archive.searching import Volumes
    from kvql_server.engines.hashtable.past import PastSnapshot
    from kvql_server.engines.row_layouts import Scrub

T = TypeVar("T")

EXPIRE_STEP: Final = 64
"""The maximum number of expired pairs that one commit removes. This takes about half a millisecond."""
FREE_STEP: Final = 512
"""The number of unused pairs whose memory is freed at a time. This takes about half a millisecond."""
FORGET_STEP: Final = 128
"""The same for old changes in the history. If each is a commit of its own, one takes four microseconds."""
WAIT_PAIRS: Final = 64
"""The number of pairs that can be loaded in the time that a request waits for a thread."""
UPKEEP_STEPS: Final = 32
"""The maximum number of steps of one kind, such as freeing memory, in one call of :meth:`Store.tidy`."""
FEW_STEPS: Final = 4
"""The same for work that can wait: to sort keys, which scans do themselves if they need it, and to free old changes
while a query runs."""
MANY_WRITES: Final = 16
"""From this number of writes on, it pays to update the indexes a column at a time, and the table too if all pairs are
new."""
SWEEP_PAIRS: Final = 1024
"""If a TRUNCATE removes more pairs than this, the history records a single change and keeps the old table. For fewer
pairs, it records each removal, which takes a microsecond for each pair."""
_PREFETCH_WRITES: Final = 64


def _by_namespace(writes: Sequence[base.Write]) -> list[list[Put | base.Delete]] | None:
    """Group the writes of a commit by namespace. Return None if the commit needs a ``Backlog``, because it writes a key
    twice, empties a namespace or erases history."""
    groups: dict[str, dict[str, Put | base.Delete]] = {}
    for write in writes:
        if isinstance(write, base.Clear) or write.key.startswith(base.ERASURE_MARK):
            return None
        if groups.setdefault(write.namespace, {}).setdefault(write.key, write) is not write:
            return None
    return list(map(list, map(dict.values, groups.values())))


class Store:
    """All data of a store in memory.

    Call the methods from the engine's thread, or while you hold ``mutex``. A server writes files in another thread,
    which holds ``mutex`` while it reads some pairs.
    """

    def __init__(self, budget: int | None = None, threads: Threads | None = None) -> None:
        """With a ``budget`` of bytes for the memory, pairs stay in their layers until they are needed."""
        self.threads = threads or Threads()
        self.resident = None if budget is None else Resident(self, budget)
        self.mutex = threading.RLock()
        self.tables: dict[str, Table] = {}
        self.revision = 0
        self.commit_time = 0
        """The time of the newest commit, or of the newest save if that is later."""
        self.lead = Lead()
        """The record of commit times that are ahead of the store's time. Recovery and ``wal`` keep it up to date."""
        self.progress = Progress()
        self.pair_bytes = 0
        """The approximate memory of the pairs of all namespaces, in bytes."""
        self.opened = 0
        """The newest revision when the store was opened. The keys that were removed earlier are not known."""
        self.unknown: tuple[int, int | None] = (0, None)
        """The revision and time of the checkpoint that was read, if it is an old one without history (format 1): then
        no earlier changes are known. Otherwise (0, None)."""
        self.indexes = Indexes(IndexedPairs(self), is_lazy=budget is not None and threads is None)
        self.guards = Guards(self)
        self.frames = Frames(self)
        self.readers = Readers(self._discard_table)
        self.wheel = ExpiryWheel()
        self.clock: Clock = ManualClock(2**62)
        """The clock of the store's log. Without a log, all times that callers pass count as past."""
        self.journals: dict[str, Journal] = {}
        self.archive: Archive | None = None
        """The files with the older history, if the store has layers."""
        self.scrubs: dict[str, list[Scrub]] = {}
        """For each namespace, the dropped columns whose values must leave the files."""
        self.stopped_us = 0
        """In a backup, the time since it was made. Each history is so much longer."""
        self.watchers = Watchers(0)
        self.backlog: Backlog | None = None
        """The large commit that is being applied, or None. Some of its writes are not in the tables yet."""
        self._held = ""
        self._frozen: set[str] = set()
        self._postponed: list[tuple[str, str, int]] = []
        """Expired pairs that must stay for now, because :meth:`hold_expiry` was called for their namespace."""
        self.abandoned: set[str] = set()
        """Namespaces that were dropped and cannot be restored. Their memory is freed after the next checkpoint."""
        self.purged = False
        """Whether the files may still contain values of such a namespace."""
        self._unused: list[Table] = []
        self.unsettled = True
        """Whether the limits of the histories are unknown, as after opening. Until they are set, none is removed."""
        self.keep_unused = False
        """Whether the store is being saved. The save may still read tables that were replaced, so these must not be
        freed."""

    # ── writes ────────────────────────────────────────────────────────────────────────────────────────────────

    def apply(self, writes: Sequence[base.Write], meta: Meta, revision: int, *, expired: bool = False) -> None:
        """Apply the writes of a commit to the tables. ``revision`` must be greater than all earlier ones."""
        if len(writes) == 1 and type(writes[0]) is Put:
            self._apply_each(writes, meta, revision, expired)
        elif len(writes) >= MANY_WRITES and self._apply_new(writes, meta, revision):
            pass
        elif (groups := _by_namespace(writes)) is not None:
            # New rows often share their commit with a counter, a definition or a read digest.
            for group in groups:
                if not (MANY_WRITES <= len(group) < len(writes) and self._apply_new(group, meta, revision)):
                    self._apply_each(group, meta, revision, expired)
        else:
            if len(writes) >= _PREFETCH_WRITES:
                self._prefetch(writes)
            commit = Backlog(self, expired=expired)
            commit.add(writes)
            commit.start(meta, revision)
            commit.carry_out(ALL)
        self.revision = revision
        self.commit_time = meta.time

    def _apply_each(self, writes: Sequence[Any], meta: Meta, revision: int, expired: bool) -> None:
        """Apply puts and deletions of different keys in one namespace."""
        table = self.tables.get(writes[0].namespace) or self.table(writes[0].namespace)
        kept = Meta(meta.time, "", "") if table.has_digests else meta
        # ``put`` may also apply a write of an earlier, large commit, and the indexes need their changes in order
        changes: Changes | None = [] if len(writes) >= MANY_WRITES and table.unapplied is None else None
        if len(writes) >= _PREFETCH_WRITES:
            self._prefetch(writes)
        for write in writes:
            key = write.key
            try:
                if isinstance(write, Put):
                    new, old = self.put(table, key, write.value, write.expires_at, kept, revision, changes)
                    table.journal.add(Step(revision, kept, key, new, old, False, write.facts))
                elif (old := self.remove(table, key, meta, revision, changes)) is not None:
                    table.journal.add(Step(revision, kept, key, None, old, expired, ""))
            except Damaged as e:
                if table.in_layers is None or key in table.entries:
                    raise
                table.lose(key, e, meta, revision)
        if changes:
            self.indexes.changed_many(table.name, changes, revision)

    def _prefetch(self, writes: Sequence[base.Write]) -> None:
        """Read the entries that a commit replaces. They aren't cached yet if the commit is replayed from the log."""
        keys: dict[LayerPairs, list[str]] = {}
        for write in writes:
            if isinstance(write, base.Clear):
                return
            table = self.tables.get(write.namespace)
            if table is not None and table.in_layers is not None and write.key not in table.entries:
                keys.setdefault(table.in_layers, []).append(write.key)
        for in_layers, replaced in keys.items():
            in_layers.prefetch(replaced)

    def _apply_new(self, writes: Sequence[Any], meta: Meta, revision: int) -> bool:
        """Apply a commit that only creates pairs without expiry in one namespace, a column at a time. For any other
        commit, change nothing and return false."""
        if set(map(type, writes)) != {Put} or {write.expires_at for write in writes} != {None}:
            return False
        if len({write.namespace for write in writes}) > 1:
            return False
        table, keys = self.table(writes[0].namespace), [write.key for write in writes]
        try:
            if table.unapplied or table.has_digests or not table.lacks(keys) or len(set(keys)) < len(keys):
                return False
        except Damaged:
            return False
        values = [write.value for write in writes]
        entries = list(map(Entry, values, repeat(revision), repeat(meta)))
        self._insert(writes, table, keys, values, entries)
        facts = [write.facts for write in writes]
        steps = map(Step, repeat(revision), repeat(meta), keys, entries, repeat(None), repeat(False), facts)
        table.journal.add_new(list(steps))
        return True

    def _insert(
        self, source: object, table: Table, keys: Sequence[str], values: Sequence[Any], entries: list[Entry]
    ) -> None:
        """Add new pairs to a table and its indexes, but not to its journal. ``source`` is their writes or their run."""
        table.changed = revision = entries[-1].revision
        # convert the new pairs to a dict first, because ``update`` is faster with a dict
        table.entries.update(dict(zip(keys, entries, strict=True)))
        table.order.add_many(keys)
        if table.gaps.bounds:
            table.gaps.exclude(keys)
        table.note(values)
        self.grow(table, run_bytes(keys, values))
        if table.unsaved is not None:
            table.unsaved_runs.append((keys, revision))
        if table.frame is not None:
            table.frame.note(keys, revision)
        if table.indexes:
            table.all_unsaved()  # an index in layers looks its keys up
            self.indexes.add_new(source, table.name, keys, values, revision)

    def begin(self, commit: Backlog, meta: Meta, revision: int) -> None:
        """Begin to apply a large commit. Then call ``commit.carry_out`` until all its writes are in the tables."""
        self.backlog, self.revision = commit, revision
        self.commit_time = meta.time
        commit.start(meta, revision)

    def puttable(self, run: base.PutRun) -> bool:
        """Return whether a bulk load can be applied: all its keys must be new, and different from each other."""
        table = self.tables.get(run.namespace)
        if table is not None:
            if self.resident is not None and len(run.keys) >= LARGE_READ:
                self.resident.before_writes(table, len(run.keys))
            else:
                self.want(table)
            if table.unapplied or not table.lacks(run.keys):
                return False
        return len(set(run.keys)) == len(run.keys) and not self.indexes.forbids(run)

    def keeps_removed(self, run: base.PutRun) -> bool:
        """Return whether the table may have marks for removed keys of a bulk load. Snapshots and layers need them."""
        table = self.tables.get(run.namespace)
        return table is not None and table.tombstones > 0 and not table.entries.keys().isdisjoint(run.keys)

    def want(self, table: Table, *, whole: bool = False) -> None:
        """Say that many pairs of a table will be read, or the ``whole`` table. This may load it from the layers."""
        if table.in_layers is not None and self.resident is not None:
            self.resident.want(table, whole=whole)

    def load_share(self, table: Table, pairs: int, total: int) -> Iterator[None]:
        """Let a scan help to load its table, if it is large. It has just read ``pairs``, and ``total`` in all."""
        # a scan reads ahead, so the request needs fewer pairs than that
        if self.resident is not None and total >= min(LARGE_READ * 3 // 2, table.live // 2):
            yield from self.resident.load_share(table, pairs)

    def discount_reads(self, namespace: str, removed: int) -> None:
        """Say that so many pairs were read only to be removed. Such reads are no reason to load their table."""
        table = self.tables.get(namespace)
        if table is not None and table.in_layers is not None:
            table.in_layers.read = max(0, table.in_layers.read - removed * WAIT_PAIRS)

    async def fetch(self, table: Table, keys: Sequence[str], bytes_max: int | None = None) -> dict[str, Entry]:
        """Read those of these pairs that are only in layers, while other requests run. Return their entries, which the
        cache has too. The entries of ``table`` come first. Stop when the values exceed ``bytes_max``."""
        if (in_layers := table.in_layers) is None or not self.threads.may_wait:
            return {}
        missing = [key for key in keys if key not in table.entries and in_layers.cached(key) is None]
        if not missing:
            return {}
        in_layers.read += max(len(missing), table.loadable(WAIT_PAIRS + LOOK_UP_PAIRS * len(missing)))
        self.want(table)
        look_up = partial(in_layers.look_up_all, missing, bytes_max=bytes_max)
        found = await table.stored(self.threads, look_up, is_short=len(missing) <= FEW_KEYS)
        if found is None or table.in_layers is None:
            return {}
        for key, entry in found.items():
            if key not in table.entries:
                table.in_layers.keep(key, entry)
        return found

    def apply_puts(self, run: base.PutRun, meta: Meta, first: int) -> bool:
        """Apply the pairs of a bulk load, each as a commit of its own. The first one gets the revision ``first``.

        Call :meth:`puttable` first, because a key that is not new makes the table wrong. The result is then false.
        Recovery checks only this result, which is faster, and refuses to open the store.
        """
        last = first + len(run.keys) - 1
        table = self.tables.get(run.namespace) or self.table(run.namespace)
        entries = list(map(Entry, run.values, range(first, last + 1), repeat(meta)))
        whole = len(table.entries) + len(run.keys)
        self._insert(run, table, run.keys, run.values, entries)
        self.revision = last
        self.commit_time = meta.time
        table.journal.add(Puts(last, meta, run.keys, entries))
        return len(table.entries) == whole

    def record_sweep(self, old: Table, meta: Meta, revision: int, kept: frozenset[str]) -> None:
        """Add the removal of all pairs of a namespace to its history. This keeps the old table, which has the pairs."""
        old.holders += 1
        self.tables[old.name].journal.add_sweep(
            Sweep(revision, meta, old, kept, old.bytes, partial(self._release_table, old))
        )

    def table(self, namespace: str) -> Table:
        """Return the table of the namespace; create it if necessary."""
        table = self.tables.get(namespace)
        if table is None:
            table = self.tables[namespace] = Table(namespace, 0, self.journal(namespace), self.indexes.of(namespace))
            table.changed = table.forgotten = self.opened
            table.unsaved = None if self.resident is None else {}
        return table

    def journal(self, namespace: str) -> Journal:
        """Return the recent changes of the namespace (its journal); create the journal if necessary."""
        journal = self.journals.get(namespace)
        if journal is None:
            journal = self.journal_of(namespace)
            if namespace == base.SYSTEM_NAMESPACE:
                journal = SystemJournal(self.journal(DEFINITIONS), *self.unknown)
            elif self.unsettled:
                journal.keep_all()
            self.journals[namespace] = journal
        return journal

    def journal_of(self, namespace: str) -> Journal:
        """Return the recent changes of the namespace (its journal), or an empty journal if it has none."""
        journal = self.journals.get(namespace)
        return Journal(namespace, *self.unknown) if journal is None else journal

    def history_of(self, namespace: str) -> Journal:
        """Return the journal from which earlier states of the namespace are read."""
        return self.journal_of(journal_name(namespace))

    async def reach(self, namespace: str, now: int) -> int:
        """Return the oldest revision at which the namespace can be read. Its large commits are then applied."""
        now = min(now, self.clock.now())  # this ends history for good, so a statement time must not count
        journal = self.history_of(namespace)
        if journal.keep_us and self.archive is not None:
            history, ended = self.archive.of(journal.namespace), now - journal.keep_us
            floor = history.floor, history.floor_time
            if not self.archive.has_floor(journal.namespace, ended):
                floor = await self.read_archive(journal, lambda volumes: volumes.last_until(ended))
            journal.raise_floor(min(floor[0], self.revision), floor[1])
        await self.settled(namespace)
        self._end_scrubbed(journal, now)
        return journal.oldest(now, self.revision)

    def _end_scrubbed(self, journal: Journal, now: int) -> None:
        """End the history before each DROP COLUMN whose values are due. Such a commit has no step."""
        for scrub in self.scrubs.get(journal.namespace, ()):
            if (due_us := scrub.due_us + self.stopped_us) <= now:
                journal.raise_floor(scrub.revision, due_us - journal.keep_us)

    async def read_archive(self, journal: Journal, function: Callable[[Volumes], T]) -> T:
        """Call a function with the volumes of a journal, while other requests run."""
        assert self.archive is not None
        result = await self.threads.read(partial(self.archive.read, journal.namespace, function))
        history = self.archive.of(journal.namespace)
        journal.raise_floor(min(history.floor, journal.archived), history.floor_time)
        return result

    def keep_history(self, namespace: str, keep_us: int, bytes_max: int) -> None:
        """Set how long changes of the namespace are kept, in microseconds, and about how many bytes of them."""
        with self.mutex:
            self.abandoned.discard(namespace)
            keep_us += keep_us and self.stopped_us
            self.journal(namespace).keep(keep_us, bytes_max)
            if namespace.endswith(base.READS):
                self.journal(namespace.removesuffix(base.READS)).digests = self.journal(namespace)
            if (definitions := self.journals.get(DEFINITIONS)) is not None:
                definitions.keep_us = max(definitions.keep_us, keep_us)

    def with_history(self) -> set[str]:
        return self.journals.keys() - {base.SYSTEM_NAMESPACE, DEFINITIONS}

    def _settle(self) -> None:
        """Give the default limits to the journals that have got none, and the longest period to the definitions."""
        if self.unsettled:
            self.unsettled = False
            for journal in self.journals.values():
                journal.settle()
        if (definitions := self.journals.get(DEFINITIONS)) is not None:
            periods = [journal.keep_us for journal in self.journals.values() if journal is not definitions]
            definitions.keep(
                max([base.HISTORY_US, *periods]), base.HISTORY_BYTES if self.archive is None else base.BY_DISK
            )

    def unsettle(self) -> None:
        """Remove no history until its limits are set again, because another program has changed them."""
        self.unsettled = True
        for name, journal in self.journals.items():
            if name != base.SYSTEM_NAMESPACE and name not in self.abandoned:
                journal.keep_all()

    def forget(self, namespace: str) -> None:
        """Free all memory of a namespace that is empty and no longer used, after the next checkpoint."""
        with self.mutex:
            journal = self.journal(namespace)
            self.purged |= bool(journal.newest > journal.floor or journal.trimmed or self.size(namespace)[0])
            self.purged |= self.resident is not None and self.resident.stack.has_values(namespace)
            journal.keep(0, 0)
            self.abandoned.add(namespace)

    def erase(self, marks: Sequence[str], meta: Meta, revision: int) -> None:
        """Take the states out of the history that a commit has marked. All its writes must be in the tables."""
        from kvql_server.engines import erasures, journal_erasing

        self.revision = max(self.revision, revision)
        for some in erasures.of_commit(marks, revision):
            journal_erasing.erase(self.journal(some.storage), some, meta)
            if self.archive is not None:
                self.archive.hide(some)

    def first_puts(self, namespace: str, after: int, until: int) -> Iterator[tuple[str, Entry]]:
        """Return the key and first state of each pair that was created after revision ``after``, up to ``until``.

        If a pair has changed since its creation, it is included only if the journal still has its first state. The
        pairs are in no particular order, and may occur twice. Any thread may read the result.
        """
        table = self.tables.get(namespace)
        found: list[Iterable[tuple[str, Entry | None]]] = [] if table is None else [table.entries.copy().items()]
        for record in self.journals[namespace].between(after, self.revision):
            if type(record) is Step:
                found.append(((record.key, record.previous),))
            elif type(record) is Sweep:
                found.append(record.states())
        return (
            (key, entry)
            for key, entry in chain.from_iterable(found)
            if entry is not None and after < entry.revision <= until and entry.version == 1
            if type(entry) is not Tombstone
        )

    def put(
        self,
        table: Table,
        key: str,
        value: Any,
        expires_at: int | None,
        meta: Meta,
        revision: int,
        changes: Changes | None = None,
    ) -> tuple[Entry, Entry | None]:
        """Write a pair. Return its new value and metadata, and the old ones, or None if the pair is new.

        If you pass a list for ``changes``, the indexes aren't updated until you give it to ``Indexes.changed_many``.
        """
        if table.unapplied:
            self.settle(table, key)
        entries = table.entries
        old = entries.get(key)
        if old is None and table.in_layers is not None:
            old = table.pull(key)
        if old is None:
            table.order.add(key)
            if expires_at is None:
                new = Entry(value, revision, meta)
            else:
                new = ChangedEntry(value, revision, meta, 1, meta.time, expires_at, None)
            live = None
        else:
            new = self._successor(table, key, old, value, expires_at, meta, revision)
            live = None if type(old) is Tombstone else old
            # Move the key to the end of the dict. A scan then reads the pairs in about the order in which they are in
            # memory, and is three to five times as fast. This costs an update up to 100 ns, and can double the dict.
            del entries[key]
            table.outdated = revision
        entries[key] = new
        if live is None and table.gaps.bounds:
            table.gaps.exclude((key,))
        if table.unsaved is not None:
            table.unsaved[key] = max(revision, self.revision)
        if type(value) not in table.kinds or (type(value) is Json and len(value.text) > table.longest):
            table.note((value,))
        size = pair_bytes(key, value) if live is None else value_bytes(value) - value_bytes(live.value)
        table.bytes += size
        self.pair_bytes += size
        table.changed = revision
        if table.frame is not None:
            table.frame.note((key,), revision)
        if expires_at is not None:
            table.expiring += 1
            self.wheel.add(table.name, key, expires_at)
        if table.indexes:
            if changes is None:
                self.indexes.changed(table.name, key, live, new, revision)
            else:
                changes.append((key, live, new))
        return new, live

    def _successor(
        self, table: Table, key: str, old: Entry, value: Any, expires_at: int | None, meta: Meta, revision: int
    ) -> Entry:
        previous = self._chain(table, key, old, revision)
        if type(old) is Tombstone:
            table.tombstones -= 1
            version, created_at = 1, meta.time
        else:
            version = old.version if old.revision == revision else old.version + 1
            created_at = old.created_at
            if old.expires_at is not None:
                self._forget_expiry(table, key, old)
        return ChangedEntry(value, revision, meta, version, created_at, expires_at, previous)

    def _chain(self, table: Table, key: str, old: Entry, revision: int) -> Entry | None:
        """Return the old state of a pair that is being replaced or removed, or None if no snapshot needs this state."""
        if self.readers.newest < old.revision or old.revision == revision:
            previous: Entry | None = old.previous
            if previous is not None and self.readers.oldest >= old.revision:
                # No snapshot needs the states before ``old``. Free them now, because the history may keep ``old`` for a
                # long time.
                part(old)
                return None
            return previous
        self.readers.keep(revision, table, key)
        return old

    def grow(self, table: Table, size: int) -> None:
        """Add ``size`` bytes to the memory use of the table and of the whole store. ``size`` may be negative."""
        table.bytes += size
        self.pair_bytes += size

    def _forget_expiry(self, table: Table, key: str, old: Entry) -> None:
        if old.expires_at is not None:
            table.expiring -= 1
            self.wheel.discard(table.name, key, old.expires_at)

    def remove(self, table: Table, key: str, meta: Meta, revision: int, changes: Changes | None = None) -> Entry | None:
        """Remove a pair. Return its last entry, or None if it did not exist. ``put`` explains ``changes``."""
        if table.unapplied:
            self.settle(table, key)
        old = table.entries.get(key)
        if old is None and table.in_layers is not None:
            old = table.pull(key)
        if old is None or type(old) is Tombstone:
            return None
        self._forget_expiry(table, key, old)
        previous = self._chain(table, key, old, revision)
        table.outdated = revision
        if table.unsaved is not None:
            table.unsaved[key] = max(revision, self.revision)
        if previous is None and table.in_layers is None:
            del table.entries[key]
            table.order.discard()
        else:
            table.entries[key] = Tombstone(None, revision, meta, previous)
            table.tombstones += 1
        self.grow(table, -pair_bytes(key, old.value))
        if table.indexes:
            if changes is None:
                self.indexes.changed(table.name, key, old, None, revision)
            else:
                changes.append((key, old, None))
        table.changed = revision
        if table.frame is not None:
            table.frame.note((key,), revision)
        table.remember_removal(key, revision, self.readers.oldest)
        return old

    def clear(self, namespace: str, revision: int) -> tuple[dict[str, Entry], Table | None]:
        """Remove all pairs of a namespace: put an empty table in the place of its table.

        Return the removed pairs if they are few. Otherwise return the old table; the caller must pass it to
        :meth:`record_sweep`.
        """
        old = self.tables.get(namespace)
        if old is not None and old.unapplied and self.backlog is not None:
            self.backlog.finish()
        if old is None or not (old.live or (old.in_layers is not None and old.in_layers.lost)):
            return {}, None
        sweep = old.live > SWEEP_PAIRS or namespace in self.abandoned
        try:
            before = {} if sweep else dict(old.live_pairs())
        except Damaged:
            before, sweep = {}, True
        self.wheel.unreadable.pop(namespace, None)
        old.replaced = True
        self.frames.drop(old)
        if old.indexes:
            self.indexes.clear(namespace, revision)
        self.pair_bytes -= old.bytes
        seen = self.readers.newest >= old.born
        # keep the replaced table if a snapshot may read it; otherwise keep only the table that it had replaced itself
        older = old if seen else old.older
        new = self.tables[namespace] = Table(namespace, revision, old.journal, old.indexes, older)
        new.unsaved = None if self.resident is None else {}
        old.holders = 1
        if older is not None:
            self.readers.keep(revision, new, None)
        if not seen:
            old.older = None
            if sweep:
                old.holders = 0  # the replaced table has no users until ``record_sweep`` adds it to the history
            else:
                self._release_table(old)
        return before, old if sweep else None

    def replace_table(self, namespace: str, revision: int) -> Table:
        """Put an empty table in the place of one that a bulk commit has changed. Open snapshots keep the old one."""
        old = self.table(namespace)
        old.replaced = True
        old.holders = 1
        self.frames.drop(old)
        self.indexes.clear(namespace, revision)
        self.pair_bytes -= old.bytes
        new = self.tables[namespace] = Table(namespace, revision, old.journal, old.indexes, old)
        new.unsaved = {}
        self.readers.keep(revision, new, None)
        return new

    def settle(self, table: Table, key: str) -> None:
        """Apply those writes of a large commit that change this key, if they are not in the table yet."""
        if self.backlog is not None and table.unapplied is not None and key in table.unapplied:
            self.backlog.settle(table, key)

    async def settled(self, namespace: str) -> None:
        """Wait until all writes of large commits to this namespace are in its table."""
        while self.backlog is not None and self.journal_of(namespace).pending is not None:
            await self.backlog.ended()

    # ── upkeep ────────────────────────────────────────────────────────────────────────────────────────────────

    def due(self, now: int, limit: int = EXPIRE_STEP) -> list[base.Delete]:
        """Return deletions for up to ``limit`` expired pairs. The caller must commit them."""
        taken = self.wheel.take_due(now, limit)
        try:
            while 0 < len(taken) < limit and (more := self.wheel.take_due(now, limit - len(taken))):
                taken += more  # each call reads at most one list of a layer
            entries = [self._expiring(*pair) for pair in taken]
        except BaseException:  # the user has interrupted
            for pair in taken:
                self.wheel.add(*pair)
            raise
        due: dict[base.Delete, None] = {}  # a pair can be in the wheel and in a layer
        for (namespace, key, expires_at), entry in zip(taken, entries, strict=True):
            if entry is not None and entry.expires_at == expires_at:
                if namespace == self._held or namespace in self._frozen:
                    self._postponed.append((namespace, key, expires_at))
                else:
                    due[base.Delete(namespace, key)] = None
        return list(due)

    def _expiring(self, namespace: str, key: str, expires_at: int) -> Entry | None:
        """Return the entry of a pair that is due. A damaged one must stay, without stopping the removal of others."""
        if (table := self.tables.get(namespace)) is not None and table.in_layers and self.threads.is_on:
            table.in_layers.read += WAIT_PAIRS  # this read blocks a server, so it loads the table soon
            self.want(table)
        try:
            return self.current(namespace, key)
        except Damaged:
            unreadable = self.wheel.unreadable
            unreadable[namespace] = min(expires_at, unreadable.get(namespace, expires_at))
            return None

    def expired(self, now: int) -> Expiry:
        """Return a place in the order of expiry before which all pairs are removed."""
        times = (now, *(time for _, _, time in self._postponed), *self.wheel.unreadable.values())
        return min((min(times), "", ""), self.wheel.first)

    def hold_expiry(self, namespace: str) -> None:
        """Postpone the removal of expired pairs in this namespace. To end this, pass "" as the namespace."""
        with self.mutex:
            self._held = namespace
            postponed, self._postponed = self._postponed, []
            for pair in postponed:
                self.wheel.add(*pair)

    def freeze(self, namespaces: set[str]) -> None:
        """Do the same as :meth:`hold_expiry` for the namespaces of a bulk commit."""
        self._frozen = namespaces
        self.hold_expiry(self._held)

    @property
    def holds_expired(self) -> bool:
        return bool(self._postponed or self.wheel.unreadable)

    def current(self, namespace: str, key: str) -> Entry | None:
        """Return the newest value and metadata of a key. For a removed key, this is None or a :class:`Tombstone`."""
        table = self.tables.get(namespace)
        if table is None:
            return None
        if table.unapplied:
            self.settle(table, key)
        return table.get(key)

    def start(self, revision: int, *, is_known: bool = False) -> None:
        """Make the store ready for commits after all files were read. ``revision`` is the last one that was used.
        ``is_known`` says that the files have all commits that anybody has seen."""
        self.revision = self.opened = revision
        self.lead = read_lead(self)
        self.watchers.durable(revision)
        for table in self.tables.values():
            saved = self.resident.stack.sections.get(table.name) if is_known and self.resident is not None else None
            table.changed = max(table.changed, saved.revision) if saved else revision
            table.forgotten = revision
            table.removed.clear()

    @property
    def trimmed(self) -> int:
        """The number of times that old changes were removed from the history of any namespace. If it is the same as at
        the last checkpoint, no history was removed since."""
        return sum(journal.trimmed for journal in self.journals.values() if journal.keep_us)

    @property
    def has_unkept(self) -> bool:
        """Whether a namespace without history has changed since the last checkpoint."""
        journals = (journal for name, journal in self.journals.items() if name != base.SYSTEM_NAMESPACE)
        return any(not journal.keep_us and journal.newest > journal.floor for journal in journals)

    def forget_unkept(self, revision: int) -> None:
        """Free changes that were kept only for watchers, and namespaces that were dropped and cannot be restored."""
        for journal in self.journals.values():
            if not journal.keep_us:
                journal.forget(revision)
        for namespace in list(self.abandoned):
            table = self.tables.get(namespace)
            if self.threads.is_on and self.resident is not None and self.resident.stack.has_values(namespace):
                continue  # the next erasure needs its journal
            if table is None or not (
                table.live or table.entries or table.older or table.unapplied or table.born > revision
            ):
                self.abandoned.discard(namespace)
                self.indexes.forget(namespace)
                self.tables.pop(namespace, None)
                self.journals.pop(namespace, None)

    def history_figures(self, now: int) -> Iterator[tuple[str, dict[str, int | None]]]:
        """Return size and age of the history of each namespace, for operators."""
        for name, journal in self.journals.items():
            if name != DEFINITIONS and journal.keep_us:
                yield name, journal.figures(now, self.revision)

    def size(self, namespace: str) -> tuple[int, int]:
        """Return the number of pairs in the namespace, and their approximate memory in bytes."""
        table = self.tables.get(namespace)
        return (0, 0) if table is None else (table.live, table.bytes)

    def usage(self) -> Iterator[tuple[str, int, int]]:
        """Yield for each namespace its name, the bytes of its pairs, and those of its history and columns."""
        for name, journal in self.journals.items():
            table = self.tables.get(name)
            columns = 0 if table is None or table.frame is None else table.frame.bytes
            if name != DEFINITIONS:
                yield name, 0 if table is None else table.bytes, journal.bytes + columns

    def trim_history(self, namespace: str) -> None:
        """Free memory: drop all columns, or the saved changes of this namespace, or some hundred of its oldest ones."""
        with self.mutex:
            journal = self.journals[namespace]
            if not (self.frames.drop_all() or (self.resident is not None and self.resident.shed(journal))):
                journal.give_up(FREE_STEP)

    def newest(self, now: int) -> Snapshot:
        """Return a snapshot of the newest revision."""
        self.readers.open(self.revision)
        return Snapshot(self, self.revision, now)

    def snapshot(
        self, revision: int | None, now: int, time: int | None = None, pause: base.Pause = base.at_once
    ) -> Snapshot | PastSnapshot:
        """Return a snapshot of ``revision``, or of the newest one if it is None. ``now`` is the current time.

        The snapshot does not show pairs that had expired at ``time``.
        """
        newest = self.revision
        if revision is None or revision == newest:
            return self.newest(now if time is None else time)
        if revision > newest:
            raise base.Compacted(f"revision {revision} is in the future; the latest revision is {newest}", newest)
        from kvql_server.engines.hashtable.past import PastSnapshot

        return PastSnapshot(self, self.newest(ALWAYS if time is None else time), revision, now, pause)

    def _discard_table(self, table: Table) -> None:
        """Note that no snapshot needs this replaced table any more, nor the tables that were there before it."""
        discarded: Table | None = table
        while discarded is not None:
            older, discarded.older = discarded.older, None
            self._release_table(discarded)
            discarded = older

    def _release_table(self, table: Table) -> None:
        """Note that a snapshot or the history no longer needs this replaced table. If it has no other users, its memory
        is freed later."""
        table.holders -= 1
        if table.holders <= 0:
            self._unused.append(table)

    def tidy(self, now: int) -> Iterator[None]:
        """Free unused memory and sort new keys. Other requests can run at each ``yield``: there is one every half
        millisecond."""
        yield from self.in_steps(partial(self.readers.trim, FREE_STEP))
        self._settle()
        steps = FEW_STEPS if self.readers else UPKEEP_STEPS
        for journal in list(self.journals.values()):
            self._end_scrubbed(journal, now)
            if journal.has_records:
                yield from self.in_steps(partial(journal.trim, now, FORGET_STEP), steps)
        yield from self.in_steps(self._free_unused)
        yield from self.frames.tidy(now)
        yield from self.in_steps(self.indexes.free_some)
        for table in [one for one in self.tables.values() if one.order.is_untidy(one.live)]:
            if (yield from self.in_steps(partial(table.order.tidy, table.live), FEW_STEPS)):
                break

    def in_steps(self, step: Callable[[], bool], times: int = UPKEEP_STEPS) -> Generator[None, None, bool]:
        """Call ``step`` until it returns false, but at most ``times`` times. Return whether there is more to do."""
        for _ in range(times):
            with self.mutex:
                more = step()
            yield
            if not more:
                return False
        return True

    def _free_unused(self) -> bool:
        """Free some pairs of a replaced table that nobody needs any more. Return whether there are more."""
        if not self._unused or self.keep_unused:
            return False
        if not self._unused[-1].free(FREE_STEP):
            self._unused.pop()
        return bool(self._unused)

    @property
    def pairs(self) -> int:
        return sum(table.live for table in self.tables.values())
