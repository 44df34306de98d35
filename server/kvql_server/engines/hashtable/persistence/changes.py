"""Flush the changes since a store's newest layer to new layers."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import repeat
from typing import TYPE_CHECKING, Final

from kvql_server.engines import threads
from kvql_server.engines.entries import Entry, visible
from kvql_server.engines.hashtable.lsm import stored_index
from kvql_server.engines.hashtable.lsm.erasure import unsaved_since
from kvql_server.engines.hashtable.lsm.file import GONE, Directory, Section, Totals
from kvql_server.engines.hashtable.lsm.stack import Stack, without_removed
from kvql_server.engines.hashtable.table import ALWAYS

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.lsm.output import Output
    from kvql_server.engines.hashtable.store import Store
    from kvql_server.engines.hashtable.table import Table

_PAGE_PAIRS: Final = 768


class Changes:
    """The changes after the layers of a stack, up to the newest revision.

    Make and close this object in the engine's thread. In between, any thread may write it while the store changes.
    """

    def __init__(self, store: Store, stack: Stack, now: int, budget: int) -> None:
        self.store, self.stack, self.now, self.budget = store, stack, now, budget
        self.revision = store.revision
        self._time = max(now, store.commit_time)
        self._expired = store.expired(now)
        if store.archive is not None and store.archive.erasures:  # its key may be an erased one
            self._expired = *self._expired[:2], ""
        tables = (_TableChanges(self, table) for _, table in sorted(store.tables.items()))
        self._tables = [table for table in tables if table.is_needed]
        self._snapshot, store.keep_unused = store.newest(now), True

    def write(self, writer: Output) -> Directory:
        """Write the pairs, and return the directory for the last layer."""
        sections = [section for table in self._tables for section in table.write(writer, self)]
        return Directory(self.stack.revision, self.revision, self._time, self._expired, sections)

    def close(self) -> None:
        self._snapshot.close()
        self.store.keep_unused = False


class _TableChanges:
    """All that a save needs of one table, apart from the entries. The open snapshot keeps these."""

    def __init__(self, changes: Changes, table: Table) -> None:
        store, after = changes.store, changes.stack.revision
        self._table, is_whole = table, not after or table.born > after
        self._keys = list(table.entries) if is_whole else []
        self._unsaved = {} if is_whole else (table.unsaved or {}).copy()
        self._runs = [] if is_whole else [keys for keys, at in table.unsaved_runs if at > after]
        stored = set() if is_whole else changes.stack.indexes.get(table.name, set())
        indexes = stored_index.storable(table, stored, builds=store.indexes.is_lazy)
        has_changed = is_whole or bool(self._runs) or any(at > after for at in self._unsaved.values())
        self.is_needed = has_changed or (store.indexes.are_declared and indexes.keys() != stored)
        if not self.is_needed:
            return
        self._known = [index for name, index in indexes.items() if name in stored]
        self._new: dict[str, list[str]] = {}
        for name in sorted(indexes.keys() - stored):
            store.indexes.load(indexes[name])
            self._new[name] = indexes[name].entries.page("", None, 2**62)
        self._section = Section(table.name, totals_of(table), is_whole)
        if 0 < after < table.outdated:
            self._section.replaced_at = unsaved_since(table, changes.stack)

    def write(self, writer: Output, changes: Changes) -> list[Section]:
        section, after = self._section, changes.stack.revision
        keys = self._keys or [key for key, at in self._unsaved.items() if at > after]
        for run in self._runs:  # a key that is in two runs was removed in between
            keys += [key for key in run if self._unsaved.get(key, 0) <= after]
            threads.pace()
        keys = threads.sort(keys)
        for page in self._pages(keys, changes):
            writer.add_pairs(section, *(without_removed(*page) if section.is_whole else page))
        writer.end_part(section)
        pairs = partial(self._pages, keys, changes)
        sections = stored_index.add_changes(writer, self._known, changes.stack, self._table, keys, pairs)
        return [section, *sections, *(stored_index.add_whole(writer, *index) for index in self._new.items())]

    def _pages(self, keys: list[str], changes: Changes) -> Iterator[tuple[list[str], list[Entry]]]:
        """Yield some keys at a time, with the entries that they had at the revision of the save."""
        table, revision = self._table, changes.revision
        for at in range(0, len(keys), _PAGE_PAIRS):
            some = keys[at : at + _PAGE_PAIRS]
            with changes.store.mutex:
                entries = list(map(table.entries.get, some, repeat(GONE)))
                if table.changed > revision:
                    entries = [visible(entry, revision, ALWAYS) or GONE for entry in entries]
            yield some, entries
            threads.pace()


def totals_of(table: Table) -> Totals:
    size = table.bytes - sum(index.bytes for index in list(table.indexes.values()))
    return Totals(
        table.live, size, table.expiring, tuple(sorted(kind.__name__ for kind in list(table.kinds))), table.longest
    )
