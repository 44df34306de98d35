"""Build the layers of a new index from the layers of its namespace, in bounded memory.

The first pass scans all pairs, sorts their entries in a temporary file, and writes them as one level. Each later pass
catches up with a newer stack: it adds a level with the entries that have been added or removed since (``differences``).

A pass reads only immutable files, and never the tables. So it needs no lock, and any thread can run it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from kvql_server.engines.disk.staged_files import StagedFiles
from kvql_server.engines.entries import Entry
from kvql_server.engines.hashtable.lsm.differences import changed_rows
from kvql_server.engines.hashtable.lsm.file import GONE, NO_PAIRS, PRESENT, Layer, Recent, Section
from kvql_server.engines.hashtable.lsm.level_map_edits import Draft
from kvql_server.engines.hashtable.lsm.levels import Levels, Slice, slices_of, stacked
from kvql_server.engines.hashtable.lsm.output import Output
from kvql_server.engines.hashtable.lsm.sorting import Sorter
from kvql_server.engines.hashtable.lsm.stack import Stack, Stored, look_up, stored_pages
from kvql_server.engines.hashtable.lsm.stored_index import adjusted_totals, entries_for, section_name
from kvql_server.engines.index_entries import END, Definition, Index, entries_of, escaped, is_null, term_of, unescaped

if TYPE_CHECKING:
    from kvql_server.engines.disk.folder import Folder
    from kvql_server.system.temporary import TemporaryFile

SUSPECTS_MAX = 1024
"""The number of duplicated terms that a build remembers."""
_PAGE_PAIRS: Final = 512
_REMOVED: Final = "\0\1"
"""Marks a removed entry while the entries are sorted. No key contains these characters."""


class IndexBuild:
    """The staged layers of one index. Call :meth:`close` when they are no longer needed."""

    def __init__(self, namespace: str, definition: Definition, folder: Folder, temporary: TemporaryFile) -> None:
        self._index = Index(namespace, definition, 0)
        self.namespace = namespace
        self.definition = definition
        self.name = section_name(self._index)
        self.folder = folder
        self.temporary = temporary
        self.files = StagedFiles(temporary)
        self.source = Stack()
        """The layers of the store that the last pass has read."""
        self.staged = Stack()
        """A stack with nothing but the index, at the revision of ``source``. Each pass replaces it."""
        self.suspects: set[str] = set()
        """For a unique index, terms that several pairs have had. Later commits may have changed those pairs."""
        self.erased_at = 0
        """The time of the store's last erasure before the full scan."""
        self.copied: set[str] = set()
        """The names of the layers that were copied to the folder, but that MANIFEST doesn't list yet."""
        self._pinned: list[Layer] = []

    @property
    def layers(self) -> list[Layer]:
        return list(dict.fromkeys(one.layer for one in slices_of(self.staged.parts(self.name))))

    def lag(self, stack: Stack) -> int:
        """Return the number of rows that a pass must compare to catch up with a stack."""
        return sum(rows.size for rows in changed_rows(self.source.parts(self.namespace), stack.parts(self.namespace)))

    def begin_pass(self, stack: Stack) -> Pass:
        """Begin to catch up with a stack. Call this while you still hold the store's lock."""
        self._pin([*self.source.layers, *stack.layers])
        # to compare a row takes longer than to scan it
        is_full = not self.staged.sections or self.lag(stack) > stack.totals(self.namespace).pairs // 2
        if is_full:
            self.staged = Stack()
            self.suspects = set()
            self.erased_at = stack.erased_at
        return Pass(self, self._index, stack, is_full=is_full)

    def _pin(self, layers: list[Layer]) -> None:
        for layer in layers:
            layer.pins += 1
        for layer in self._pinned:
            layer.pins -= 1
        self._pinned = layers

    def close(self) -> None:
        """Release the layers of the store. The temporary file stays open until the last search in it has ended."""
        self._pin([])
        self.source = Stack()


class Pass:
    """One pass of a build. Exhaust :meth:`read`, and then :meth:`write`. Both can pause at each ``yield``."""

    def __init__(self, build: IndexBuild, index: Index, target: Stack, *, is_full: bool) -> None:
        self._build = build
        self._index = index
        self._target = target
        self._is_full = is_full
        self._sorter = Sorter(build.temporary)
        self._totals = build.staged.totals(build.name)
        self._has_removals = False

    def read(self) -> Iterator[None]:
        """Compute the entries that this pass adds and removes."""
        new = self._target.parts(self._build.namespace)
        return self._scan(new) if self._is_full else self._compare(self._build.source.parts(self._build.namespace), new)

    def _scan(self, levels: Levels) -> Iterator[None]:
        for keys, states in stored_pages(levels, _PAGE_PAIRS):
            self._add(self._index.definition.entries(self._terms(keys, states), keys), [])
            yield

    def _terms(self, keys: Sequence[str], states: Sequence[Entry]) -> list[str | None]:
        if self._index.conversion is not None:
            return list(map(self._index.term_at, keys, states))
        return self._index.definition.terms(keys, [state.value for state in states])

    def _compare(self, old: Levels, new: Levels) -> Iterator[None]:
        changed = Sorter(self._build.temporary)
        for rows in changed_rows(old, new):
            changed.add(rows.read_keys())
            yield
        previous = None
        for keys in changed.pages():
            recent: Recent = {}
            before: set[str] = set()
            after: set[str] = set()
            for key in keys:
                if key != previous:  # a key can have several changed rows
                    before.update(entries_for(self._index, [(key, look_up(old, key, recent))]))
                    after.update(entries_for(self._index, [(key, look_up(new, key, recent))]))
                previous = key
            self._add(list(after - before), list(before - after))
            yield

    def _add(self, added: list[str], removed: list[str]) -> None:
        self._totals = adjusted_totals(self._totals, added, removed)
        self._has_removals |= bool(removed)
        entries = added + [entry + _REMOVED for entry in removed]
        self._sorter.add(entries if all(map(str.isascii, entries)) else list(map(escaped, entries)))

    def write(self) -> Iterator[None]:
        """Write the entries as a new level, and move the build to the target."""
        build = self._build
        target = self._target
        output = Output(build.files, build.folder.path, build.folder.manifest, target, target.revision, target.time)
        section = Section(build.name, NO_PAIRS, False)
        last: list[str] = []
        for page in self._sorter.pages():
            if self._has_removals:
                states = [GONE if entry.endswith(_REMOVED) else PRESENT for entry in page]
                output.add_pairs(section, [entry.removesuffix(_REMOVED) for entry in page], states)
            else:
                output.add_pairs(section, page, [PRESENT] * len(page))
            if self._index.unique and self._is_full:
                self._check_neighbours(last + page)
                last = page[-1:]
            yield
        output.end_part(section)
        replaced_at = build.source.time if self._has_removals else None
        slices = [Slice.of(layer, part, replaced_at) for layer in output.opened() for part in layer.parts.values()]
        # record which layers now have dead entries, so that erasure finds them
        draft = Draft(self._staged(stacked(build.staged.parts(build.name), slices, is_index=True)))
        yield from draft.count_replaced()
        staged = self._staged([level for level in draft.levels[build.name] if level.slices])
        staged.outdated = draft.outdated
        if self._index.unique and not self._is_full:
            yield from self._check_added(slices, staged.parts(build.name))
        build.staged = staged
        build.source = target

    def _staged(self, levels: Levels) -> Stack:
        stack = Stack()
        stack.revision = self._target.revision
        stack.time = self._target.time
        stack.outdated = self._build.staged.outdated
        stack.put(self._build.name, Stored(self._totals, stack.revision, levels))
        return stack

    def _check_neighbours(self, entries: list[str]) -> None:
        """Record the terms that occur more than once among some sorted entries."""
        suspects = self._build.suspects
        for first, second in pairwise([entry.partition(END)[0] for entry in entries]):
            if first == second and len(suspects) < SUSPECTS_MAX and not is_null(first):
                suspects.add(unescaped(first))

    def _check_added(self, slices: list[Slice], levels: Levels) -> Iterator[None]:
        """Search all levels for the terms of the new entries."""
        for entries, _ in stored_pages(stacked([], slices, is_index=True), _PAGE_PAIRS):
            for term in dict.fromkeys(map(term_of, entries)):
                if not is_null(term):
                    pages = stored_pages(levels, 2, *entries_of(term))
                    self._check_neighbours([entry for page, _ in pages for entry in page])
            yield
