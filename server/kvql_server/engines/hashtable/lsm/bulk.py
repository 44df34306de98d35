"""Write one large commit directly as new layers, bypassing the log and the in-memory tables.

They are those that a save would write after the commit: pairs and entries of indexes. The commit happens when MANIFEST
names them (``docs/internals/format/layer.md``).

Parts that the transaction has sealed are only stamped and appended, as long as they are up to date. All other writes
are sealed here (``sealing``).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import compress, groupby
from operator import attrgetter, not_
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from kvql_server.engines import base, write_blocks
from kvql_server.engines.base import SYSTEM_NAMESPACE, Delete
from kvql_server.engines.bulk import Bulk, Sealed, SortedWrites
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.log import FULL
from kvql_server.engines.entries import Entry, Meta
from kvql_server.engines.hashtable.bulk_history_blocks import encode_steps
from kvql_server.engines.hashtable.lsm.bulk_indexes import IndexChanges, Indexed, Twins
from kvql_server.engines.hashtable.lsm.file import GONE, Directory, Section, Stamp, Totals
from kvql_server.engines.hashtable.lsm.old_pairs import old_pairs
from kvql_server.engines.hashtable.lsm.output import Output
from kvql_server.engines.hashtable.lsm.sealing import Changes, OpenPart, changes_of, decode_changes, decode_part
from kvql_server.engines.hashtable.lsm.sorting import Sorter
from kvql_server.engines.hashtable.lsm.stack import Stack, stored_pages
from kvql_server.engines.hashtable.lsm.stored_index import section_name
from kvql_server.engines.index_entries import Index
from kvql_server.engines.index_guards import dropping
from kvql_server.engines.pair_columns import PairColumns
from kvql_server.engines.write_columns import ABSENT, WriteColumns

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.history_archive.editing import BulkHistory
    from kvql_server.engines.hashtable.store import Store

_PAGE_PAIRS: Final = 768


class BulkGuards:
    """The guards of a bulk commit. One for a key needs a look-up, so it is checked only if the key may have changed."""

    def __init__(self, store: Store, revision: int, guards: Sequence[base.Guard] = ()) -> None:
        self._store = store
        self._revision = revision
        self._keyed: dict[tuple[str, type], list[Any]] = {}
        self._others: list[base.Guard] = []
        self.add(guards)

    def add(self, guards: Sequence[base.Guard]) -> None:
        for (namespace, kind), some in groupby(guards, attrgetter("namespace", "__class__")):
            if namespace != SYSTEM_NAMESPACE and hasattr(kind, "key"):
                self._keyed.setdefault((namespace, kind), []).extend(some)
            else:
                self._others += some

    def conflict(self) -> base.Conflict | None:
        store, doubtful = self._store, list(self._others)
        for (namespace, _), guards in self._keyed.items():
            if namespace in store.tables and store.tables[namespace].changed > self._revision:
                places = {guard.key: at for at, guard in enumerate(guards)}
                doubtful += [guards[at] for at in store.guards.touched(namespace, self._revision, places)]
        broken = store.guards.broken(doubtful)
        return None if broken is None else base.Conflict(doubtful[broken], broken)


def system_writes(bulk: Bulk) -> list[SortedWrites]:
    last = {write.key: write for write in bulk.transaction.writes if not isinstance(write, base.Clear)}
    keys = sorted(last)
    pages = [WriteColumns.of(keys, [last[key] for key in keys])]
    return [SortedWrites(SYSTEM_NAMESPACE, pages.__iter__, is_small=True)] if keys else []


def failure(folder: Folder, e: OSError) -> base.EngineError:
    kind = base.StoreFull if e.errno in FULL else base.DiskFailed
    return kind(f"cannot write the changes to {folder.path}: {e.strerror or e}")


class BulkLayer:
    """The layer of a bulk commit, on top of layers that have all earlier commits. Its methods raise ``OSError``."""

    def __init__(
        self, folder: Folder, store: Store, stack: Stack, bulk: Bulk, meta: Meta, history: BulkHistory
    ) -> None:
        self.history = history
        self.store = store
        self.stack = stack
        self.bulk = bulk
        self.meta = meta
        self.revision = stack.revision + 1
        self.expired = store.expired(store.clock.now())
        self.temporary = bulk.temporary()
        self.with_deletions: set[str] = set()
        """The namespaces from which the commit deletes pairs."""
        self._folder = folder
        self._sections: list[Section] = []
        self._is_finished = False
        self.writer = Output(folder.files, folder.path, folder.manifest, stack, self.revision, meta.time)

    def write(self, namespaces: Sequence[SortedWrites]) -> base.Duplicate | None:
        """Add the writes to some namespaces. Return one that a unique index forbids."""
        try:
            for writes in namespaces:
                self._sections += _Namespace(self, writes).write()
        except Twins as twins:
            index, key, other = twins.args
            return base.Duplicate(index.namespace, index.definition, key, None, other)
        return None

    def write_ahead(self, namespaces: Sequence[SortedWrites]) -> base.Duplicate | None:
        """Do the same as :meth:`write`, and complete the files. Other commits may come before :meth:`move_onto`."""
        duplicate = self.write(namespaces)
        if duplicate is None:
            self.writer.end_file()
            self.history.flush()
        return duplicate

    def move_onto(self, stack: Stack, time: int) -> None:
        """Let the commit follow newer layers, in which the namespaces that were written are unchanged."""
        self.stack = stack
        self.revision = stack.revision + 1
        self.meta = replace(self.meta, time=time)
        self.expired = min(self.expired, self.store.expired(self.store.clock.now()))
        self.writer.move_onto(stack, Stamp(self.revision, replace(self.meta, statements="", origin="")))

    @property
    def names(self) -> set[str]:
        """The names of the files that were begun."""
        return {*self.writer.names, *self.history.draft.names}

    def finish(self) -> manifest.Manifest:
        """Return the MANIFEST that commits. From now on, :meth:`close` leaves the files."""
        found = self._folder.manifest
        directory = Directory(self.stack.revision, self.revision, self.meta.time, self.expired, self._sections)
        layers = self.writer.finish(directory, found.layers)
        history = self.history.finish(self.revision, self.meta)
        self._is_finished = True
        return replace(found, layers=layers, history=history)

    def close(self) -> None:
        """Free all that the commit holds. Unless it was published, nothing has changed."""
        self.temporary.close()
        self.history.close()
        if not self._is_finished:
            self.writer.abandon()

    def removed(self) -> set[str]:
        """Return the system keys that the commit deletes."""
        return {write.key for write in self.bulk.transaction.writes if type(write) is Delete}

    def indexes_of(self, writes: SortedWrites) -> list[Index]:
        """Return the indexes whose entries the layer gets. Others are built when a query needs them."""
        removed = self.removed()
        chosen: dict[str, Index] = {}
        # a program that has opened the store again no longer lists the new indexes
        built = [index for index in self.bulk.built if index.namespace == writes.namespace]
        for index in sorted([*self.store.indexes.of(writes.namespace).values(), *built], key=lambda one: one.unique):
            is_dropped = dropping(index.namespace, index.definition) in removed
            is_needed = index.enforced or not writes.is_small or section_name(index) in self.stack.sections
            if (index.is_kept or index in built) and is_needed and not is_dropped:
                chosen[section_name(index)] = index
        return list(chosen.values())


class _Parts:
    """Seals and appends the parts of one section, whose pairs get this revision and commit."""

    def __init__(self, output: Output, section: Section, revision: int, meta: Meta) -> None:
        self._output = output
        self._section = section
        self._stamp = revision, meta
        self._open = OpenPart(section.namespace)
        self._blocks: list[bytes] = []
        self._has_parts = False

    def add(self, writes: WriteColumns, olds: PairColumns | None) -> None:
        """See ``OpenPart.add``."""
        while len(writes):
            count = self._open.fitting(writes)
            piece = writes.part(0, count)
            blocks = write_blocks.encode(piece)
            self._open.add(piece, olds and olds.part(0, count), blocks)
            self._blocks += blocks.payloads
            if self._open.is_full:
                self.end_part()
            writes = writes.part(count)
            olds = olds and olds.part(count)

    def end_part(self) -> None:
        if self._blocks:
            part = self._open.seal(is_large=self._has_parts or self._output.is_large(self._section))
            self._output.add_sealed(self._section, part, self._blocks, *self._stamp)
            self._open = OpenPart(self._section.namespace)
            self._blocks = []
            self._has_parts = True

    def add_sealed(self, part: bytes, blocks: Sequence[memoryview]) -> None:
        self.end_part()
        self._output.add_sealed(self._section, decode_part(part), blocks, *self._stamp)


class _Namespace:
    """Writes the changes of one namespace: first the pairs with their history, then each index."""

    def __init__(self, layer: BulkLayer, writes: SortedWrites) -> None:
        name = writes.namespace
        stack = layer.stack
        self._layer = layer
        self._writes = writes
        self._stored = stack.parts(name)
        self._section = Section(name, stack.totals(name), False)
        self._untouched = self._section.totals.pairs
        """The number of old pairs that no write has replaced or removed."""
        self._indexes: list[IndexChanges] = []
        for index in layer.indexes_of(writes):
            # the stored entries of a new unique index are those of a plain one, so they may have duplicates
            is_whole = writes.is_cleared or (index.unique and index in layer.bulk.built)
            sorter = Sorter(layer.temporary)
            self._indexes.append(
                IndexChanges(index, stack, sorter, layer.meta.time, layer.removed(), is_whole=is_whole)
            )
        members = {name for one in self._indexes for name in one.index.definition.members}
        self._members = tuple(sorted(members))
        self._parts = _Parts(layer.writer, self._section, layer.revision, layer.meta)
        table = layer.store.tables.get(name)
        # whether the layers have the pairs that the transaction has seen, apart from those that had expired
        self._is_unchanged = table is not None and table.changed <= layer.bulk.revision
        # a snapshot hides expired pairs that the layers still have
        self._lacks_new_keys = not self._untouched or (self._is_unchanged and not self._section.totals.expiring)

    def write(self) -> list[Section]:
        layer = self._layer
        if self._untouched and (self._writes.is_cleared or any(one.is_whole for one in self._indexes)):
            for writes, olds in self._with_all_pairs():
                self._add(writes, olds)
        else:
            for page in self._writes.pages():
                if not isinstance(page, Sealed):
                    self._seal(page)
                elif not self._append(page):
                    for writes in page.pages():
                        self._seal(writes)
        self._section.is_whole = not self._untouched
        self._parts.end_part()
        for index in self._indexes:
            parts = _Parts(layer.writer, index.section, 1, GONE.meta)
            for entries in index.pages():
                layer.bulk.check()
                parts.add(entries, None)
            parts.end_part()
        return [self._section, *[index.section for index in self._indexes]]

    def _append(self, sealed: Sealed) -> bool:
        """Append a part that the transaction has sealed. Return False if it is out of date."""
        layer = self._layer
        has_all_indexes = all(index.section.namespace in sealed.indexes for index in self._indexes)
        has_same_olds = (self._lacks_new_keys or not sealed.has_new_keys) and (
            self._is_unchanged or not sealed.has_old_pairs
        )
        if not (has_all_indexes and has_same_olds) or layer.history.has_scrubs(self._writes.namespace):
            return False
        layer.bulk.check()
        *encoded, part = sealed.read()
        changes = list(map(decode_changes, encoded))
        if any(one.first_expiry is not None and one.first_expiry <= layer.meta.time for one in changes):
            return False  # unique indexes must not count these pairs
        for one in changes:
            self._apply(one)
        self._parts.add_sealed(part, sealed.blocks())
        return True

    # ── reading the old pairs ─────────────────────────────────────────────────────────────────────────────────

    def _seal(self, page: WriteColumns) -> None:
        """Read the pairs that the keys of some writes have now, and write the changes."""
        doubtful = page.keys
        if self._lacks_new_keys and any(page.were_absent):
            doubtful = list(compress(page.keys, map(not_, page.were_absent)))
        done = 0
        for olds in old_pairs(self._stored, doubtful) if doubtful else ():
            end = bisect_right(page.keys, olds.keys[-1])
            self._add(page.part(done, end), olds.spread(page.keys[done:end]))
            done = end
        if done < len(page):
            self._add(page.part(done), PairColumns.absent(page.keys[done:]))

    def _with_all_pairs(self) -> Iterator[tuple[WriteColumns, PairColumns]]:
        """Read all pairs, and yield the writes with those that they replace. If the namespace is cleared, add writes
        that delete the other pairs. Otherwise give these to the indexes that are written anew."""
        start = ""
        for writes in self._writes.decoded():
            end = writes.keys[-1] + "\0"
            done = 0
            for keys, entries in stored_pages(self._stored, _PAGE_PAIRS, start, end):
                passed = bisect_left(writes.keys, keys[-1] + "\0") if keys else done
                yield self._aligned(writes.part(done, passed), dict(zip(keys, entries, strict=True)))
                done = passed
            yield self._aligned(writes.part(done), {})
            start = end
        for keys, entries in stored_pages(self._stored, _PAGE_PAIRS, start):
            yield self._aligned(WriteColumns.deleting([]), dict(zip(keys, entries, strict=True)))

    def _aligned(self, writes: WriteColumns, stored: dict[str, Entry]) -> tuple[WriteColumns, PairColumns]:
        others = sorted(stored.keys() - writes.keys)
        if self._writes.is_cleared:
            writes = WriteColumns.joined([writes, WriteColumns.deleting(others)]).in_order()
        else:
            kept = Indexed(PairColumns.of(others, list(map(stored.get, others))), self._members)
            for index in self._indexes:
                if index.is_whole:
                    index.add_all(kept)
        return writes, PairColumns.of(writes.keys, list(map(stored.get, writes.keys)))

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def _add(self, writes: WriteColumns, olds: PairColumns) -> None:
        layer = self._layer
        name = self._writes.namespace
        layer.bulk.check()
        if ABSENT in writes.types and ABSENT in olds.types:  # the removal of a missing pair changes nothing
            types = zip(writes.types, olds.types, strict=True)
            changed = [at for at, both in enumerate(types) if both != (ABSENT, ABSENT)]
            writes = writes.take(changed)
            olds = olds.take(changed)
        if not len(writes):
            return
        changed_indexes = [index.index for index in self._indexes if not index.is_whole]
        changes = changes_of(writes, olds, changed_indexes, layer.meta.time)
        if layer.history.has_scrubs(name):
            changes.history = encode_steps(layer.history.scrubbed(name, olds), writes)
        if name == SYSTEM_NAMESPACE:
            layer.history.add_system(olds, olds.after(writes, layer.revision, layer.meta))
        self._apply(changes)
        written = Indexed(writes, self._members)
        for index in self._indexes:
            if index.is_whole:
                index.add_all(written)
        self._parts.add(writes, PairColumns.absent(writes.keys) if self._writes.is_cleared else olds)

    def _apply(self, changes: Changes) -> None:
        """Add changes to the history, the indexes and the totals."""
        layer = self._layer
        layer.history.add(self._writes.namespace, changes.history)
        for index in self._indexes:
            if (entries := changes.entries.get(index.section.namespace)) is not None:
                index.add(entries)
        totals = self._section.totals
        removed = changes.removed
        added = changes.added
        self._section.totals = Totals(
            totals.pairs + added.pairs - removed.pairs,
            totals.bytes + added.bytes - removed.bytes,
            totals.expiring + added.expiring - removed.expiring,
            tuple(sorted({*totals.kinds, *added.kinds})),
            max(totals.longest, added.longest),
        )
        self._untouched -= removed.pairs
        if changes.has_deletions:
            layer.with_deletions.add(self._writes.namespace)
        if changes.first_expiry is not None:
            layer.expired = min(layer.expired, (changes.first_expiry, "", ""))
