"""Write one large commit as a layer of its own, without the log and the tables.

The layer is the one that a save would write after the commit: pairs, history and entries of indexes. It has a temporary
name until it is complete. The commit happens when MANIFEST names it (``docs/format/layer.md``).
"""

from __future__ import annotations

import heapq
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from itertools import compress, repeat
from operator import eq, lt, ne
from typing import TYPE_CHECKING, Any, Final
from zlib import crc32

from kvql_server.engines import base
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.log import FULL
from kvql_server.engines.entries import ChangedEntry, Entry, Meta, Tombstone
from kvql_server.engines.hashtable.checkpoint_history import BLOCK_BYTES, BLOCK_STEPS, steps_of
from kvql_server.engines.hashtable.layers import stored_index
from kvql_server.engines.hashtable.layers.file import GONE, Directory, Pieces, Section, Totals, part_of
from kvql_server.engines.hashtable.layers.sorting import Sorter
from kvql_server.engines.hashtable.layers.stack import PAGE_MAX, Stack, stored_pages, without_removed
from kvql_server.engines.hashtable.layers.writer import Writer
from kvql_server.engines.index_entries import END, ENTRY_BYTES, Index, escaped, is_null, key_of, term_of, unescaped
from kvql_server.engines.journal_records import STATE_BYTES, STEP_BYTES, VALUE_BYTES, Step
from kvql_server.engines.sizes import run_bytes
from kvql_server.system.temporary import TemporaryFile

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store

TEMPORARY: Final = "layer.tmp"
_STEP_BYTES: Final = STEP_BYTES + STATE_BYTES + VALUE_BYTES
_WAITING_BYTES = 3 << 20
_ADDED: Final = Entry(None, 1, GONE.meta)
_EXPIRED: Final = Entry(None, 2, GONE.meta)
"""Marks the entry of a pair that has expired when it is written. A unique index does not count it."""


class BulkLayer:
    """A ``BulkCommit`` on top of layers that have all earlier commits. Nobody else may commit meanwhile."""

    def __init__(
        self,
        folder: Folder,
        store: Store,
        stack: Stack,
        meta: Meta,
        temporary: Callable[[], TemporaryFile],
        publish: Callable[[str, str], None],
        closing: ExitStack,
    ) -> None:
        """``publish`` gives the finished file its name and commits it. ``close`` takes over ``closing``."""
        self.store, self.stack, self.meta, self.revision = store, stack, meta, stack.revision + 1
        self._folder, self._temporary, self._publish = folder, temporary, publish
        self._namespaces: dict[str, _Namespace] = {}
        self._sections: list[Section] = []
        self.expired = store.expired(meta.time)
        path, found = os.path.join(folder.path, TEMPORARY), folder.manifest
        closing.callback(self._remove, path)
        self.writer = Writer.create(folder.files, folder.path, found.epoch, found.store, self.revision, path)
        closing.callback(self.writer.file.close)
        self._closing = closing.pop_all()

    def _remove(self, path: str) -> None:
        with suppress(OSError):  # so does the next save
            self._folder.files.remove(path)

    def sorter(self) -> Sorter:
        self._closing.callback((file := self._temporary()).close)
        return Sorter(file)

    def write(
        self,
        namespace: str,
        keys: Sequence[str],
        values: Sequence[Any] | None,
        ends: Sequence[int | None],
        olds: Sequence[Any] | None,
        *,
        ascend: bool = False,
    ) -> None:
        if namespace not in self._namespaces:
            self._namespaces[namespace] = _Namespace(self, namespace, ascend=ascend)
        try:
            self._namespaces[namespace].add(keys, values, ends, olds)
        except OSError as e:
            raise self._failure(e) from None

    def _failure(self, e: OSError) -> base.EngineError:
        kind = base.StoreFull if e.errno in FULL else base.DiskFailed
        return kind(f"cannot write the changes to {self._folder.path}: {e.strerror or e}")

    def finish(self, namespace: str, check: Callable[[], None]) -> base.Duplicate | str | None:
        try:
            return self._namespaces.pop(namespace).finish(self._sections, check)
        except OSError as e:
            raise self._failure(e) from None

    def commit(self, writes: Sequence[base.Write]) -> int:
        for one in writes:
            assert not isinstance(one, base.Clear)
            old = self.store.current(one.namespace, one.key)
            olds = None if old is None or type(old) is Tombstone else [old]
            if isinstance(one, base.Put):
                self.write(one.namespace, [one.key], [one.value], [one.expires_at], olds)
            elif olds:
                self.write(one.namespace, [one.key], None, (), olds)
        for namespace in list(self._namespaces):
            self.finish(namespace, lambda: None)
        try:
            directory = Directory(self.stack.revision, self.revision, self.meta.time, self.expired, self._sections)
            self.writer.finish(directory)
            self._publish(self.writer.path, self.writer.name)
        except OSError as e:
            raise self._failure(e) from None
        return self.revision

    def close(self) -> None:
        self._closing.close()


class _Namespace:
    """The writes to one namespace. Indexes, and pairs whose keys do not ascend, are written when they are sorted."""

    def __init__(self, layer: BulkLayer, name: str, *, ascend: bool) -> None:
        stack, journal = layer.stack, layer.store.journal_of(name)
        self._layer, self._pairs, self._last = layer, None if ascend else layer.sorter(), ""
        self._history: list[tuple[list[Step], int]] = []
        """Steps that wait for the end of a part, with the memory of their old pairs."""
        self._section = Section(name, stack.totals(name), False)
        self._untouched = self._section.totals.pairs
        """The number of old pairs that no write has replaced or removed."""
        self._section.floor, self._section.floor_time = journal.floor, journal.floor_time
        if not journal.keep_us:  # watches need the changes, until the next erasure
            self._section.floor = layer.revision - (name != base.SYSTEM_NAMESPACE)
            self._section.floor_time = layer.meta.time
        self._indexes = [_IndexChanges(layer, index) for index in indexes_of(layer.store, stack, name) or ()]

    def add(
        self, keys: Sequence[str], values: Sequence[Any] | None, ends: Sequence[int | None], olds: Sequence[Any] | None
    ) -> None:
        layer, totals, old_size = self._layer, self._section.totals, 0
        if olds is not None:
            self._untouched -= len(keys)
            old_size = run_bytes(keys, [old.value for old in olds])
            expiring = totals.expiring - len(keys) + [old.expires_at for old in olds].count(None)
            totals = Totals(totals.pairs - len(keys), totals.bytes - old_size, expiring, totals.kinds, totals.longest)
        entries: list[Any] = [None] * len(keys) if values is None else self._entries(values, ends, olds)
        self._section.totals = totals if values is None else totals.plus(keys, values, ends)
        size = self._section.totals.bytes - totals.bytes
        if values is not None and (times := [end for end in ends if end is not None]):
            layer.expired = min(layer.expired, (min(times), "", ""))
        if self._section.floor < layer.revision and (olds is not None or any(ends)):
            steps = list(map(Step, repeat(layer.revision), repeat(layer.meta), keys, entries, olds or repeat(None)))
            self._history.append((steps, old_size))
        for index in self._indexes:
            index.add(keys, olds, entries)
        states = [GONE] * len(keys) if values is None else entries
        if self._pairs is not None:
            self._pairs.add(keys, states, size or ENTRY_BYTES * len(keys))
        elif all(map(lt, [self._last, *keys], keys)):
            layer.writer.add_pairs(self._section, keys, states)
            self._last = keys[-1]
        else:
            raise RuntimeError("the keys of a bulk commit do not ascend")
        if sum([size for _, size in self._history]) >= _WAITING_BYTES or not old_size:
            self._write_history()

    def _write_history(self) -> None:
        writer, section = self._layer.writer, self._section
        writer.end_part(section)
        for steps, size in self._history:
            if size and len(steps) <= BLOCK_STEPS and size <= BLOCK_BYTES:
                values = size - run_bytes([step.key for step in steps], ())
                writer.add_steps(section, steps, values + len(steps) * _STEP_BYTES)
            else:
                writer.add_history(section, steps_of(list(steps)))
        self._history = []

    def _entries(self, values: Sequence[Any], ends: Sequence[int | None], olds: Sequence[Any] | None) -> list[Entry]:
        revision, meta = self._layer.revision, self._layer.meta
        if olds is not None:
            return [
                ChangedEntry(value, revision, meta, old.version + 1, old.created_at, end, None)
                for value, end, old in zip(values, ends, olds, strict=True)
            ]
        return [
            Entry(value, revision, meta)
            if end is None
            else ChangedEntry(value, revision, meta, 1, meta.time, end, None)
            for value, end in zip(values, ends, strict=True)
        ]

    def finish(self, sections: list[Section], check: Callable[[], None]) -> base.Duplicate | str | None:
        """Write the pairs and the indexes. Return a key that was written twice, or a write that an index forbids."""
        section, writer, last = self._section, self._layer.writer, None
        section.is_whole = not self._untouched
        self._write_history()
        for keys, entries in () if self._pairs is None else self._pairs.pages():
            check()
            if (twice := next(compress(keys, map(eq, keys, [last, *keys])), None)) is not None:
                return twice
            writer.add_pairs(section, *(without_removed(keys, entries) if section.is_whole else (keys, entries)))
            last = keys[-1]
        writer.end_part(section)
        sections.append(section)
        for changes in self._indexes:
            if (twins := changes.finish(sections, check)) is not None:
                index = changes.index
                return base.Duplicate(index.namespace, index.definition, twins[0], self._value(twins[0]), twins[1])
        return None

    def _value(self, key: str) -> Any:
        writer, part = self._layer.writer, part_of(self._section.parts, key)
        writer.flush()
        assert part is not None
        entry = Pieces(writer.file, writer.path).find(part, key, crc32(key.encode()))
        return entry and entry.value


class _IndexChanges:
    """The entries that the writes add to an index, and those that they remove."""

    def __init__(self, layer: BulkLayer, index: Index) -> None:
        self.index, self._layer, self._entries = index, layer, layer.sorter()
        self._name = stored_index.section_name(index)
        before = layer.stack.totals(self._name)
        self._count, self._bytes = before.pairs, before.bytes
        self._has_new = False

    def _terms(self, keys: Sequence[str], entries: Sequence[Any] | None) -> list[str | None]:
        if entries is None or entries[0] is None:
            return [None] * len(keys)
        return list(map(self.index.term, keys, [entry.value for entry in entries]))

    def add(self, keys: Sequence[str], olds: Sequence[Any] | None, entries: Sequence[Any]) -> None:
        before, after, now = self._terms(keys, olds), self._terms(keys, entries), self._layer.meta.time
        rows = list(compress(range(len(keys)), map(ne, before, after)))
        for terms, sign in ((before, -1), (after, 1)):
            own = [row for row in rows if terms[row] is not None]
            texts = [f"{terms[row]}{END}{keys[row]}" for row in own]
            size = sum(map(len, texts)) + ENTRY_BYTES * len(texts)
            self._count, self._bytes = self._count + sign * len(texts), self._bytes + sign * size
            self._has_new |= sign > 0 < size
            ends = [entries[row].expires_at for row in own] if sign > 0 else ()
            marks = [_EXPIRED if end is not None and end <= now else _ADDED for end in ends] or [GONE] * len(own)
            self._entries.add(list(map(escaped, texts)), marks, size)

    def finish(self, sections: list[Section], check: Callable[[], None]) -> tuple[str, str] | None:
        """Write the entries. If the index is unique, return the key of a new pair and of another with the same term."""
        layer = self._layer
        section = Section(
            self._name, Totals(self._count, self._bytes, 0, (), 0), self._name not in layer.stack.sections
        )

        def written() -> Iterator[tuple[str, int]]:
            for texts, marks in self._entries.pages():
                check()
                layer.writer.add_pairs(section, texts, [mark if mark is GONE else _ADDED for mark in marks])
                yield from zip(texts, [-1 if mark is GONE else mark.revision for mark in marks], strict=True)

        is_checked = self.index.enforced and self._has_new
        twins = _twins(heapq.merge(written(), self._stored())) if is_checked else None
        for _ in () if is_checked else written():
            pass
        layer.writer.end_part(section)
        sections.append(section)
        return twins

    def _stored(self) -> Iterator[tuple[str, int]]:
        for texts, _ in stored_pages(self._layer.stack.parts(self._name), PAGE_MAX):
            yield from zip(texts, repeat(0))


def _twins(entries: Iterator[tuple[str, int]]) -> tuple[str, str] | None:
    """Find two pairs with the same term. Each of the sorted entries is removed (-1), stored (0), new or expired."""
    removed, last, last_term, was_new = "", "", None, False
    for entry, mark in entries:
        if mark < 0:
            removed = entry
        elif entry != removed and mark != _EXPIRED.revision:
            if (term := term_of(entry)) == last_term and (mark or was_new) and not is_null(unescaped(term)):
                new, other = (entry, last) if mark else (last, entry)
                return unescaped(key_of(new)), unescaped(key_of(other))
            last, last_term, was_new = entry, term, mark > 0
    return None


def indexes_of(store: Store, stack: Stack, namespace: str) -> list[Index] | None:
    """Return the indexes whose entries the next layer can have. Return None if a unique one is not among them."""
    indexes, is_empty = store.indexes.of(namespace).values(), not stack.totals(namespace).pairs
    kept = [index for index in indexes if index.is_kept and index.definition.form]
    kept = [index for index in kept if is_empty or stored_index.section_name(index) in stack.sections]
    return None if any(index.enforced and index not in kept for index in indexes) else kept
