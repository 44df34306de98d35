"""Decide which pairs of a store with layers are in memory.

A table is either *loaded*, with all its pairs in ``entries``, or they are ``in_layers``. Then ``entries`` has each
key that was changed after the revision of the layers, and a ``Tombstone`` if it was removed. Queries load a table if it
fits into the budget. If the budget is exceeded, tables are unloaded again. The same holds for each index, whether its
table is loaded or not. A server loads in its worker, and frees memory a little at a time. An idle server also loads
small tables before they are needed (``maintenance.preloading``).

An embedded store has no worker, so its requests do the loading, and a small request must not pay for a large table.
Once reading a table from the layers has cost as much as loading it would, its size decides what happens:

    tiny     is loaded at once, which takes a few milliseconds
    small    gets one more page from each read that has to go to the layers
    large    is loaded only by large requests, in proportion to their own size. Small reads use a bounded cache
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from kvql.values import Json
from kvql_server.engines import base, python_gc_tuning
from kvql_server.engines.definitions import table_name
from kvql_server.engines.entries import Entry, Tombstone, part
from kvql_server.engines.hashtable.checkpoint_history import linked
from kvql_server.engines.hashtable.lsm.file import GONE, Damaged
from kvql_server.engines.hashtable.lsm.index_size_estimates import Outlines
from kvql_server.engines.hashtable.lsm.stack import LayerPairs, Stack, StoredExpiry
from kvql_server.engines.hashtable.lsm.stored_index import IndexLoad, StoredEntries, entries_for, section_name
from kvql_server.engines.hashtable.order import KeyOrder
from kvql_server.engines.hashtable.table import Table, TableLoad
from kvql_server.engines.index_entries import Index
from kvql_server.engines.journal import Journal
from kvql_server.engines.sizes import pair_bytes
from kvql_server.engines.sorted_texts import SortedTexts
from kvql_server.system import budget as system_budget

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store

KINDS: Final = {kind.__name__: kind for kind in (type(None), bool, int, float, Decimal, str, bytes, datetime, Json)}
_SMALL_BYTES: Final = 64 << 10
"""A table of this size is loaded by its first scan."""
_CACHED_KEYS: Final = 4096
"""If at most this many changed keys move into a layer, they stay in the cache: they are often changed again. A
server keeps all that were not part of a loaded table."""
_JOURNAL_BYTES: Final = 16 << 20
"""A journal up to this size also keeps the changes that are saved: they are read faster from memory."""
_FREE_STEP: Final = 256
_PRELOAD_DIVISOR: Final = 10
TINY_WEIGHT = 10_000
SMALL_WEIGHT = 100_000
"""The limits for a tiny and a small table, as its ``weight``. For an index, they are numbers of entries."""
PAGE_WEIGHT = 1024
_PAGE_ENTRIES: Final = 8192
LOAD_FACTOR: Final = 8
"""A large request loads this many pairs for each one that it has read or written itself."""
_INDEX_FACTOR: Final = 64
"""The same for the entries of an index, which are much cheaper to load."""
CACHE_BYTES = 64 << 20
"""The cache that small reads may fill in an embedded store, for each table that is more than twice as large."""


def default_budget(*, is_server: bool = False) -> int:
    try:
        return system_budget.server_budget() if is_server else system_budget.default_budget()
    except ValueError as e:
        raise base.Unusable(str(e)) from None


class Resident:
    """The connection between the tables of a store and its layers."""

    def __init__(self, store: Store, budget: int) -> None:
        self._store = store
        self.budget = budget
        self.history_max: int | None = None
        """The bytes that all journals may have together, if a server limits them."""
        self.stack = Stack()
        """The layers on which the tables lie. No open snapshot is older than they are."""
        self._waiting: Stack | None = None
        """The oldest layers that were too new for an open snapshot."""
        self._ahead: dict[str, Stack] = {}
        """The newer layers on which the tables of bulk commits lie."""
        self._newest = self.stack
        """The newest layers whose commits are all in the tables. They may have indexes that ``stack`` lacks."""
        self.staged: dict[Index, Stack] = {}
        """The layers of new indexes that aren't saved yet. The tables must not move past their revisions."""
        self._wanted: dict[str, None] = {}
        """The namespaces that the worker should load."""
        self._preloaded: set[str] = set()
        """The namespaces whose pairs or indexes were loaded although no request had needed them."""
        self.unloaded: set[str] = set()
        """The namespaces that have been unloaded to free memory."""
        self._loads: dict[Table, TableLoad] = {}
        self._index_loads: dict[StoredEntries, IndexLoad] = {}
        """The unfinished loads of an embedded store."""
        self._has_new_layers = True
        """Whether the worker may have to read the outlines of indexes."""
        self._leaving: deque[Iterator[None]] = deque()

    def attach(self, stack: Stack) -> None:
        """Make the tables of an empty store from layers. This reads no pairs, except the catalog of a server."""
        store, self.stack = self._store, stack
        store.revision = stack.revision
        for namespace in stack.namespaces:
            self._lay(store.table(namespace), stack)
        assert store.archive is not None
        for name in store.archive.histories:
            store.journal(name)
        for journal in store.journals.values():
            self.shed(journal)
        store.wheel.follow(StoredExpiry(stack))
        # Code that cannot wait reads the catalog. If it is damaged, the start must fail before it changes any file.
        if store.threads.is_on and (system := store.tables.get(base.SYSTEM_NAMESPACE)) is not None:
            self.load(system)

    def _lay(self, table: Table, stack: Stack) -> None:
        totals = stack.totals(table.name)
        if totals.pairs:
            table.in_layers = LayerPairs(stack.parts(table.name), totals.pairs, self._cache_max(totals.bytes))
        table.expiring, table.longest = totals.expiring, totals.longest
        table.kinds = {KINDS[name] for name in totals.kinds if name in KINDS}
        self._store.grow(table, totals.bytes)

    def _cache_max(self, table_bytes: int) -> int:
        if self._store.threads.is_on:
            return self.budget // 2
        return min(self.budget // 2, CACHE_BYTES if table_bytes > 2 * CACHE_BYTES else 2 * CACHE_BYTES)

    def widen_cache(self, table: Table, pairs: int) -> None:
        """Make room in a table's cache for a large request that looks up this many pairs."""
        if (in_layers := table.in_layers) is not None:
            needed = in_layers.cache_earned + pairs * (1 + table.bytes // max(1, table.live))
            in_layers.cache_earned = min(needed, self.budget // 2)
            in_layers.cache_max = max(in_layers.cache_max, in_layers.cache_earned)

    def install(self, stack: Stack, namespaces: Iterable[str], with_deletions: set[str]) -> None:
        """Show a bulk commit: give its namespaces new tables on its layers, however old the open snapshots are."""
        store = self._store
        self._has_new_layers = True
        self._waiting = stack  # no table may move onto older layers any more
        store.wheel.follow(StoredExpiry(stack))
        for namespace in namespaces:
            self._ahead[namespace] = stack
            old = store.table(namespace)
            table = store.replace_table(namespace, stack.revision)
            self._lay(table, stack)
            if namespace not in with_deletions:
                # otherwise every open transaction that relies on a missing key would fail, in case it came and went
                table.removed = old.removed
                table.forgotten = old.forgotten
            for index in table.indexes.values():
                if not self.use_stored(table, index):
                    store.grow(table, index.forget())
            self.shed(table.journal)
            store.watchers.archived(table.journal)

    def load_all(self, history_bytes: int = 2**62) -> None:
        """Read all pairs into memory, and about so many bytes of each history. Then close the layers."""
        store = self._store
        store.wheel.follow(None)
        for table in store.tables.values():
            self.load(table)
            for key, entry in table.entries.items() if table.expiring else ():
                if entry.expires_at is not None:
                    store.wheel.add(table.name, key, entry.expires_at)
        assert store.archive is not None
        for name, journal in store.journals.items():
            history, steps = store.archive.read(name, lambda volumes: volumes.newest(history_bytes))
            journal.archived = 0
            journal.raise_floor(history.floor, history.floor_time)
            journal.replace([*linked(steps, partial(store.current, table_name(name)))])
            journal.newest = max(journal.floor, steps[-1].revision if steps else 0)
        store.archive = None
        for layer in self.stack.layers:
            layer.close()

    # ── loading ───────────────────────────────────────────────────────────────────────────────────────────────

    def want(self, table: Table, *, whole: bool) -> None:
        """Begin to load a table if it fits, and if this saves time. ``whole`` says that a statement will read all its
        pairs. The call itself never takes long."""
        in_layers = table.in_layers
        if in_layers is None or table.replaced or table.unapplied:
            return
        is_served = self._store.threads.is_on
        if table not in self._loads:
            whole = whole and (is_served or table.weight <= SMALL_WEIGHT)
            is_worth = whole or in_layers.read >= table.live or table.bytes <= _SMALL_BYTES
            if not (is_worth and self._fits(table.bytes - _loaded_bytes(table))):
                return
            if is_served:
                in_layers.read = 0
                self._wanted[table.name] = None
                return
            self._loads[table] = TableLoad(hides_values=table.live > SMALL_WEIGHT)
        if table.weight <= TINY_WEIGHT:
            while self.load_page(table):
                pass
        elif table.weight <= SMALL_WEIGHT:
            self.load_page(table)

    def note_look_up(self, table: Table, cost: int) -> None:
        """Count a look-up in the layers of an embedded store, which took as long as loading ``cost`` small pairs."""
        weight = table.weight
        if table.in_layers is not None and weight <= SMALL_WEIGHT:
            live = table.live
            table.in_layers.read += max(1, cost * live // weight)
            if table.in_layers.read >= live:
                with self._store.mutex:
                    self.want(table, whole=False)

    def load_share(self, table: Table, pairs: int) -> Iterator[None]:
        """Continue the load that ``want`` has begun, for a large request that has handled this many pairs. Other
        requests can run at each ``yield``."""
        if (load := self._loads.get(table)) is not None:
            goal = load.pairs + LOAD_FACTOR * pairs
            while self._loads.get(table) is load and load.pairs < goal and self.load_page(table):
                yield

    def load_page(self, table: Table) -> bool:
        """Read the next page of an unfinished load, and install the table after the last. Return whether to go on."""
        load = self._loads.pop(table, None)  # after any exception, the load is abandoned
        in_layers = table.in_layers
        if load is None or in_layers is None or table.replaced or table.unapplied or in_layers.lost:
            return False
        try:
            with python_gc_tuning.without_collector():
                has_more = load.read_page(in_layers.layers, table.loadable(PAGE_WEIGHT))
        except Damaged:  # a statement fails only if it needs the damaged part
            in_layers.read = 0
            return False
        if has_more:
            self._loads[table] = load
        else:
            self._install(table, load)
        return has_more

    def before_writes(self, table: Table, count: int) -> None:
        """Prepare for a commit that writes many pairs of a table, each of which needs a look-up."""
        self.want(table, whole=False)
        if self._store.threads.is_on:
            return
        for _ in self.load_share(table, count):
            pass
        for index in table.indexes.values():
            if index.enforced:
                self.load_index_share(table, index, count)

    def _fits(self, size: int) -> bool:
        loading = sum([table.bytes for table, load in self._loads.items() if load.pairs])
        tables = self._store.tables
        # preloaded tables must not keep out one that requests need
        preloaded = sum([_loaded_bytes(tables[name]) for name in self._preloaded if name in tables])
        needed = sum(map(_loaded_bytes, tables.values())) - min(preloaded, self.budget // _PRELOAD_DIVISOR)
        return needed + loading + size <= self.budget * 3 // 4

    def room_for_preloading(self) -> int:
        return self.budget // _PRELOAD_DIVISOR - sum(map(_loaded_bytes, self._store.tables.values()))

    def preload(self, table: Table, index: Index | None, check: Callable[[], None]) -> Callable[[], None]:
        """Return a job that loads a table's pairs, or one of its indexes. ``check`` can end it by raising."""
        self._preloaded.add(table.name)
        if index is None:
            return partial(self.load, table, check)
        if not index.complete:
            with self._store.mutex:
                self.use_stored(table, index)
        assert type(index.entries) is StoredEntries
        return partial(self._load_index, table, index, index.entries, self._store.revision, check)

    def next_load(self) -> Callable[[], None] | None:
        """Return a job that loads outlines, or a table or an index which is much used, if there is one."""
        if self._has_new_layers and self._store.threads.is_on:
            self._has_new_layers = False
            if unread := [one for stack in {self.stack, *self._ahead.values()} for one in _unread_outlines(stack)]:
                return partial(_read_all, unread)
        while self._wanted:
            table = self._store.tables.get(self._wanted.popitem()[0])
            if table is not None and self._fits(table.bytes - _loaded_bytes(table)):
                return partial(_unless_damaged, partial(self.load, table))
        for table in self._store.tables.values():
            for index in table.indexes.values():
                stored = index.entries
                # searches in the layers have taken as long as loading takes
                if type(stored) is StoredEntries and stored.read > stored.totals.pairs:
                    stored.read = 0
                    if self._fits(stored.totals.bytes):
                        load = partial(self._load_index, table, index, stored, self._store.revision)
                        return partial(_unless_damaged, load)
        return None

    def load(self, table: Table, check: Callable[[], None] = lambda: None) -> None:
        """Read all pairs of a table. The worker may do this; it is in vain if the table moves to other layers."""
        if (in_layers := table.in_layers) is None:
            return
        load = TableLoad(hides_values=True)
        layers = in_layers.layers
        in_layers.check_whole()
        while load.read_page(layers, 2 * PAGE_WEIGHT):
            check()

        def install() -> None:
            if table.in_layers is not in_layers or in_layers.layers is not layers or table.replaced or in_layers.lost:
                return
            self._install(table, load)

        self._store.threads.inside(install)

    def _install(self, table: Table, load: TableLoad) -> None:
        in_layers = table.in_layers
        assert in_layers is not None
        self._loads.pop(table, None)
        self._store.frames.drop(table)
        load.install(table)
        self._free(*in_layers.forget())

    # ── indexes ───────────────────────────────────────────────────────────────────────────────────────────────

    def use_stored(self, table: Table, index: Index) -> bool:
        """Let an index read its entries from the layers, instead of keeping them. Return False if they lack it."""
        if (stack := self._stack_with(table, index)) is None:
            return False
        unsaved = sorted(entries_for(index, [(key, table.entries.get(key)) for key in table.all_unsaved()]))
        stored = StoredEntries(stack, table, index, unsaved, may_read=not self._store.threads.is_on)
        self._store.grow(table, index.load(unsaved, stored))
        return True

    def saved_entries(self, table: Table, index: Index) -> StoredEntries | None:
        """Return only the entries that the layers have of an index, for an estimate."""
        if (stack := self._stack_with(table, index)) is None:
            return None
        return StoredEntries(stack, table, index, [], may_read=not self._store.threads.is_on)

    def _stack_with(self, table: Table, index: Index) -> Stack | None:
        """Return layers that have an index. They may be newer than the table's own, because its unsaved keys then
        still include all keys that have changed since."""
        own = self._ahead.get(table.name, self.stack)
        candidates = [own, self._newest] if index.is_kept else []
        if index in self.staged:
            candidates.append(self.staged[index])
        for stack in candidates:
            if (
                table.born <= stack.revision
                and own.revision <= stack.revision
                and section_name(index) in stack.sections
            ):
                return stack
        return None

    def offer(self, stack: Stack) -> None:
        """Let new indexes use these layers, even while an old snapshot keeps the tables from moving onto them."""
        if stack.revision <= self._store.revision:
            self._newest = stack

    def lacks_index(self) -> bool:
        """Return whether a declared index would have to be built, because no known layers have it."""
        return any(
            not index.complete and self._stack_with(table, index) is None
            for table in self._store.tables.values()
            for index in table.indexes.values()
        )

    def reads_unique(self, writes: Iterable[base.Write]) -> bool:
        """Return whether the check of unique indexes for these writes may read layers."""
        namespace = None
        for write in writes:
            if write.namespace != namespace:
                namespace = write.namespace
                for index in self._store.indexes.of(namespace).values():
                    if index.enforced and (index.is_stored or not index.complete):
                        return True
        return False

    def load_index_share(self, table: Table, index: Index, count: int) -> None:
        """Load a part of a much-used index, for a large request that has found or checked this many entries."""
        self._load_index_page(table, index, _INDEX_FACTOR * count)

    def load_small_index(self, table: Table, index: Index) -> None:
        """Load a page of a small index, once its searches have spent as much time in the layers as loading takes."""
        stored = index.entries
        if type(stored) is StoredEntries and stored.totals.pairs <= SMALL_WEIGHT and stored.read > stored.totals.pairs:
            with self._store.mutex:
                self._load_index_page(table, index, _PAGE_ENTRIES)

    def _load_index_page(self, table: Table, index: Index, limit: int) -> None:
        stored = index.entries
        if type(stored) is not StoredEntries or stored.read <= stored.totals.pairs or self._store.threads.is_on:
            return
        load = self._index_loads.pop(stored, None) or IndexLoad(self._store.revision)
        with suppress(Damaged):
            if self._fits(stored.totals.bytes):
                if load.read_page(stored, limit):
                    self._index_loads[stored] = load
                    return
                self._install_index(table, index, stored, load)
        stored.read = 0

    def _load_index(
        self, table: Table, index: Index, stored: StoredEntries, revision: int, check: Callable[[], None] = lambda: None
    ) -> None:
        load = IndexLoad(revision)
        while load.read_page(stored, _PAGE_ENTRIES):
            check()
        stored.read = 0
        self._install_index(table, index, stored, load)

    def _install_index(self, table: Table, index: Index, stored: StoredEntries, load: IndexLoad) -> None:
        texts = SortedTexts(load.entries)

        def install() -> None:
            if index.entries is stored:
                self._store.grow(table, index.take(texts, load.bytes, load.revision, stored.own()) or 0)

        self._store.threads.inside(install)

    # ── freeing ───────────────────────────────────────────────────────────────────────────────────────────────

    def adopt(self, stack: Stack) -> None:
        """Move the tables onto newer layers, unless a snapshot or the store itself is older than these."""
        store = self._store
        if stack is self.stack or stack.revision < self.stack.revision or store.backlog is not None:
            return
        self.offer(stack)
        newest = min(store.revision, store.readers.oldest, *[staged.revision for staged in self.staged.values()])
        if stack.revision > newest:  # if long snapshots overlap, the newest layers may always be too new
            self._waiting = stack = self._waiting or stack
            if stack.revision > newest:
                return
        self._waiting = None
        self._ahead.clear()
        self._has_new_layers = True
        old, self.stack = self.stack, stack
        store.wheel.follow(StoredExpiry(stack))
        for table in store.tables.values():
            if stack.has_same(old, table.name):  # it keeps its columns
                continue
            table.unsaved_runs = [run for run in table.unsaved_runs if run[1] > stack.revision]
            if table.unsaved:
                table.unsaved = {key: revision for key, revision in table.unsaved.items() if revision > stack.revision}
            if table.in_layers is not None:
                if table.frame is not None and store.threads.is_on:  # only a loaded table keeps it after each save
                    self.want(table, whole=True)
                self._unload(table)
            for index in table.indexes.values():
                if index.is_stored and not self.use_stored(table, index):
                    store.grow(table, index.forget())
        for journal in store.journals.values():
            if journal.implied is not None or (journal.keep_us and (journal.sweeps or journal.bytes > _JOURNAL_BYTES)):
                self.shed(journal)
            elif journal.sweeps and journal.namespace in store.abandoned:
                journal.forget(stack.revision)  # the purged table keeps its layers open, and so their disk space
        self._drop_useless_loads()

    def _drop_useless_loads(self) -> None:
        """Forget the loads that can't be finished. They would keep memory in use, and replaced layers open."""
        tables = self._store.tables
        for table, load in list(self._loads.items()):
            if tables.get(table.name) is not table or load.pairs > 2 * table.live:
                del self._loads[table]
        if self._index_loads:
            current = {index.entries for table in tables.values() for index in table.indexes.values()}
            self._index_loads = {stored: load for stored, load in self._index_loads.items() if stored in current}

    def costly_snapshot(self) -> int | None:
        """Return the revision of the oldest snapshot, if the changes that it keeps in memory exceed the budget."""
        store = self._store
        if self._waiting is None or store.readers.oldest >= self._waiting.revision:
            return None
        size = sum([journal.bytes for journal in store.journals.values()])
        for table in store.tables.values():
            changed = len(table.unsaved or ()) + sum([len(keys) for keys, _ in table.unsaved_runs])
            size += min(changed, table.live) * table.bytes // max(1, table.live)
        return store.readers.oldest if size > self.budget else None

    def tidy(self, unwanted: Collection[Table] = ()) -> None:
        """Load a page of each small index that is much used. Free memory if the budget is exceeded: first preloaded
        tables, then caches and histories, then the largest tables. Free that of the ``unwanted`` tables in any case."""
        store = self._store
        for table in store.tables.values():
            for index in table.indexes.values():
                self.load_small_index(table, index)
        tables = sorted(store.tables.values(), key=lambda table: (table.in_layers is None, -_bytes(table)))
        excess = sum(map(_bytes, tables)) - self.budget
        for table, load in self._loads.items():
            excess += load.pairs * table.bytes // max(1, table.live)
        if (excess <= 0 and not unwanted) or store.backlog is not None:
            return
        tables.sort(key=lambda table: table.name not in self._preloaded)
        excess += self.budget // 4 if excess > 0 else 0
        for table in tables:
            is_catalog = store.threads.is_on and table.name == base.SYSTEM_NAMESPACE
            if (
                (excess > 0 or table in unwanted)
                and self.stack.layers
                and table.born <= self.stack.revision
                and not is_catalog
            ):
                excess -= _bytes(table)
                self._preloaded.discard(table.name)
                self.unloaded.add(table.name)
                self._loads.pop(table, None)
                if table.in_layers is None:
                    self._unload(table)
                assert table.in_layers is not None
                self._free(*table.in_layers.forget())
                table.in_layers.pinned_bytes = table.in_layers.read = 0
                self.shed(table.journal)
                for index in table.indexes.values():
                    if not index.is_stored:
                        self.use_stored(table, index)

    def _unload(self, table: Table) -> None:
        """Remove the entries from memory that the layers have."""
        store, revision, live = self._store, self.stack.revision, table.live
        store.frames.drop(table)
        in_layers = table.in_layers or LayerPairs([], 0, 0)
        in_layers.cache_max = max(self._cache_max(table.bytes), in_layers.cache_earned)
        if table in self._loads:
            self._loads[table].keep_changes(table)
        kept = {key: table.entries.get(key, GONE) for key in table.all_unsaved()}
        old = table.entries
        caches = len(old) <= _CACHED_KEYS or (store.threads.is_on and table.in_layers is not None)
        for key in (in_layers.cache.keys() & old.keys()) | (in_layers.older.keys() & old.keys()):
            in_layers.drop(key)
        table.entries, table.order = kept, KeyOrder(kept)
        table.order.add_many(list(kept))
        table.tombstones = sum(type(entry) is Tombstone for entry in kept.values())
        table.forgotten = max(table.forgotten, revision)
        in_layers.layers, in_layers.pairs = self.stack.parts(table.name), live - len(kept) + table.tombstones
        table.in_layers = in_layers
        self._later(self._leave(table, in_layers, in_layers.layers if caches else None, old))

    def _leave(self, table: Table, in_layers: LayerPairs, layers: object, old: dict[str, Entry]) -> Iterator[None]:
        """Free the former entries of a table. While it lies on these ``layers``, put them into its cache."""
        while old:
            caches = table.in_layers is in_layers and in_layers.layers is layers
            for _ in range(min(len(old), _FREE_STEP)):
                key, entry = old.popitem()
                if key not in table.entries and entry.revision <= self.stack.revision:
                    in_layers.pinned_bytes += pair_bytes(key, entry.value)
                    part(entry)
                    if entry.expires_at is not None:
                        self._store.wheel.discard(table.name, key, entry.expires_at)
                    if caches:
                        in_layers.keep(key, GONE if type(entry) is Tombstone else entry)
            yield

    def _free(self, *containers: dict[str, Entry] | list[Any]) -> None:
        """Free large containers that nobody uses."""
        for container in containers if self._store.threads.is_on else ():
            self._later(_emptying(container))

    def _later(self, work: Iterator[None]) -> None:
        self._leaving.append(work)
        for _ in () if self._store.threads.is_on else self.release():
            pass

    def release(self) -> Iterator[None]:
        """Free what has left the memory. Other requests can run at each ``yield``."""
        while self._leaving:
            if next(self._leaving[0], True):
                self._leaving.popleft()
            yield

    def shed_excess(self) -> bool:
        """Free saved history beyond ``history_max``, from the largest journal on. Return whether the next save is
        needed to get below it."""
        if self.history_max is None or self._store.backlog is not None:
            return False
        excess = sum([journal.bytes for journal in self._store.journals.values()]) - self.history_max
        if excess <= 0:
            return False
        # the other journals are small, and their watchers could not go on in files
        journals = [journal for journal in self._store.journals.values() if journal.keep_us]
        for journal in sorted(journals, key=attrgetter("bytes"), reverse=True):
            before = journal.bytes
            self.shed(journal)
            excess -= before - journal.bytes
            if excess <= 0:
                return False
        return sum([journal.bytes for journal in journals]) > self.history_max

    def shed(self, journal: Journal) -> bool:
        """Leave the saved changes of a journal to the archive. Return False if it has done so already."""
        archive, revision = self._store.archive, self._ahead.get(journal.namespace, self.stack).revision
        if archive is None or journal.archived >= revision:
            return False
        history = archive.of(journal.namespace)
        floor = revision if journal.namespace == base.SYSTEM_NAMESPACE else min(history.floor, revision)
        self._free(journal.shed(revision, floor, history.floor_time))
        if history.volumes:
            journal.newest = max(journal.newest, min(history.volumes[-1].last, revision))
        return True


def _unread_outlines(stack: Stack) -> Iterator[Outlines]:
    for name in [name for names in stack.indexes.values() for name in names]:
        if not (outlines := Outlines(stack.parts(name), stack.totals(name).pairs)).is_read:
            yield outlines


def _read_all(unread: Iterable[Outlines]) -> None:
    for outlines in unread:
        outlines.read()


def _unless_damaged(load: Callable[[], None]) -> None:
    with suppress(Damaged):  # a statement fails if it needs the damaged part
        load()


def _emptying(container: dict[str, Entry] | list[Any]) -> Iterator[None]:
    pop = container.popitem if isinstance(container, dict) else container.pop
    while container:
        for _ in range(min(len(container), 2 * _FREE_STEP)):
            pop()
        yield


def _bytes(table: Table) -> int:
    """Return the memory that a table could free."""
    in_layers = table.in_layers
    return (
        table.journal.bytes
        + (0 if in_layers is None or table.frame is None else table.frame.bytes)
        + _loaded_bytes(table)
        + (0 if in_layers is None else in_layers.cache_bytes + in_layers.pinned_bytes)
    )


def _loaded_bytes(table: Table) -> int:
    return table.bytes if table.in_layers is None else sum(index.bytes for index in table.indexes.values())
