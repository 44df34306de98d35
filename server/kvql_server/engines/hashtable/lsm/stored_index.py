"""Read and write the entries of indexes in layers. They are the keys of a section of their own.

The entries are computed from the pairs, so a layer may leave them out. The index is then built again when it is needed.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final

from kvql_server.engines import threads
from kvql_server.engines.entries import Entry, Tombstone
from kvql_server.engines.hashtable.lsm.file import GONE, INDEX, NO_PAIRS, PRESENT, Damaged, Section, Totals
from kvql_server.engines.hashtable.lsm.index_size_estimates import Outlines
from kvql_server.engines.hashtable.lsm.stack import (
    LOOK_UP_PAIRS,
    PAGE_MAX,
    Stack,
    look_up,
    merged,
    sources_of,
    stored_pages,
    without_removed,
)
from kvql_server.engines.index_entries import (
    END,
    ENTRY_BYTES,
    Index,
    Search,
    entries_of_pair,
    escaped,
    key_of,
    unescaped,
)
from kvql_server.engines.sorted_texts import SortedTexts

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.lsm.output import Output
    from kvql_server.engines.hashtable.table import Table

_GAPS: Final = 64
_BLOCK_ENTRIES: Final = 192
"""The number of entries that can be loaded in the time of one search in a layer."""
CACHE_BYTES = 4 << 20
"""The memory that the results of recent searches may use, for each index of an embedded store."""
_CACHED_ENTRIES: Final = 256
"""Larger results aren't cached, because large searches load the index instead."""


def section_name(index: Index) -> str:
    return index.namespace + INDEX + index.definition.form


class StoredEntries(SortedTexts):
    """The entries of an index that layers have. Only those of the table's unsaved keys are in memory, and they take the
    place of the stored entries of these keys."""

    __slots__ = ("_cache", "_cache_bytes", "_gaps", "_may_read", "_sources", "_table", "outlines", "read", "totals")

    def __init__(self, stack: Stack, table: Table, index: Index, unsaved: list[str], *, may_read: bool) -> None:
        """Unless an estimate ``may_read`` files, the caller must have the ``outlines`` read."""
        super().__init__(unsaved)
        self._may_read = may_read
        self._sources = sources_of(stack.parts(section_name(index)))
        self._table = table
        self._cache: dict[tuple[str, str | None], list[str]] = {}
        """All stored entries of some short ranges. Their keys may have become unsaved since."""
        self._cache_bytes = 0
        self._gaps: dict[tuple[str | None, bool], str] = {}
        """For searches that began with removed entries, as at the head of a queue: where to go on after these.
        The key is the bound at which a search begins, and its direction; the other bound may move, as ``now()`` does.
        No stored entry becomes valid again, because ``unsaved`` only grows."""
        self.totals = stack.totals(section_name(index))
        self.outlines = Outlines(stack.parts(section_name(index)), self.totals.pairs)
        self.read = 0
        """The number of entries that could have been loaded in the time that searches have spent in the layers."""

    def following(self, text: str) -> str | None:
        return next(iter(self.page(text, None, 1)), None)

    def page(self, start: str, end: str | None, limit: int) -> list[str]:
        unsaved = self._table.unsaved
        if (start, end) in self._cache:
            stored = self._cache[start, end]
            self.read += _BLOCK_ENTRIES // 4  # a small index is still worth loading
            if unsaved:
                stored = [entry for entry in stored if key_of(entry) not in unsaved]
        else:
            stored = self._stored(start, end, limit, False, unsaved)
            if self._may_read and len(stored) < min(limit, _CACHED_ENTRIES):
                self._add_to_cache(start, end, stored)
        return sorted(super().page(start, end, limit) + stored)[:limit]

    def _add_to_cache(self, start: str, end: str | None, entries: list[str]) -> None:
        texts = [start, end or "", *entries]
        size = ENTRY_BYTES * (len(texts) + 2) + sum(map(len, texts))  # the tuple and the list count, too
        if self._cache_bytes + size > CACHE_BYTES:
            self._cache = {}
            self._cache_bytes = 0
        self._cache[start, end] = entries
        self._cache_bytes += size

    def page_reverse(self, start: str, end: str | None, limit: int) -> list[str]:
        entries = super().page_reverse(start, end, limit) + self._stored(start, end, limit, True, self._unsaved)
        return sorted(entries, reverse=True)[:limit]

    def count(self, ranges: Sequence[tuple[str, str | None]]) -> int:
        """Estimate the number of entries in some ranges. In doubt it is too low."""
        stored = [(escaped(start), end and escaped(end)) for start, end in ranges]
        if self._may_read:
            self.outlines.read(stored)
        # each unsaved key may have left the ranges
        return super().count(ranges) + max(0, self.outlines.count(stored) - len(self._table.unsaved or ()))

    def distinct(self) -> tuple[float, ...]:
        if self._may_read:
            self.outlines.read()
        return self.outlines.distinct() if self.totals.pairs else super().distinct()

    @property
    def _unsaved(self) -> Container[str] | None:
        return self._table.unsaved

    def own(self) -> list[str]:
        """Return the entries that are in memory."""
        return super().page("", None, 2**62)

    def saved_after(self, entry: str, limit: int) -> list[str]:
        """Return at least the next ``limit`` of the other entries, if there are that many. Any thread may call this;
        the entries of pairs that change meanwhile may be missing."""
        found = self._stored(entry, None, limit + 1, False, self._unsaved)
        return found[1:] if found[:1] == [entry] else found

    async def fetch(self, search: Search, reading: threads.Threads) -> SortedTexts:
        """Return the entries that a search needs. Those of pairs that change meanwhile may be missing."""
        reverse, limit, unsaved = search.order == "last", search.limit + 1, self._unsaved
        page = super().page_reverse if reverse else super().page
        own = [page(*one, limit) for one in search.ranges]

        def read() -> SortedTexts:
            found: list[str] = []
            for one, entries in zip(search.ranges, own, strict=True):
                if len(found) < limit:
                    found += entries + self._stored(*one, limit, reverse, unsaved)
            return SortedTexts(threads.sort(list(set(found))))

        return await reading.read(read, is_short=len(search.ranges) <= threads.FEW_KEYS)

    def _stored(
        self, start: str, end: str | None, limit: int, reverse: bool, unsaved: Container[str] | None
    ) -> list[str]:
        """Return at least the first or last ``limit`` valid entries of the layers, if there are so many."""
        origin = end if reverse else start, reverse
        start, end = escaped(start), end and escaped(end)
        if (at := self._gaps.get(origin)) is not None:
            start, end = (start, at) if reverse else (at, end)
        out: list[str] = []
        while len(out) < limit and (end is None or start < end):
            keys, states, at = merged(self._sources, start, end, min(limit - len(out), PAGE_MAX), reverse=reverse)
            self.read += len(keys) + _BLOCK_ENTRIES * len(self._sources)
            entries = without_removed(keys, states)[0]
            if not all(map(str.isascii, entries)):  # this saves a call for each entry
                entries = list(map(unescaped, entries))
            out += [entry for entry in entries if key_of(entry) not in unsaved] if unsaved else entries
            if at is None:
                break
            start, end = (start, at) if reverse else (at, end)
            if not out:
                if len(self._gaps) >= _GAPS:
                    self._gaps = {}
                self._gaps[origin] = at
        return out


class IndexLoad:
    """The entries of an index that have been loaded so far. A save of its table makes them useless."""

    def __init__(self, revision: int) -> None:
        self.revision = revision
        """The store's revision when the load began."""
        self.entries: list[str] = []
        self.bytes = 0

    def read_page(self, stored: StoredEntries, limit: int) -> bool:
        """Read at least ``limit`` more entries, if there are that many. Return whether any may be left."""
        page = stored.saved_after(self.entries[-1] if self.entries else "", limit)
        self.entries += page
        self.bytes += ENTRY_BYTES * len(page) + sum(map(len, page))
        return len(page) >= limit


def entries_for(index: Index, pairs: Iterable[tuple[str, Entry | None]]) -> Iterator[str]:
    """Yield the entries of an index for those of these pairs that exist and belong to it."""
    for key, entry in pairs:
        if entry is None or type(entry) is Tombstone or (term := index.term_at(key, entry)) is None:
            continue
        if END in term:
            yield from entries_of_pair(term, key)
        else:
            yield term + END + key


# ── writing ───────────────────────────────────────────────────────────────────────────────────────────────────────


def storable(table: Table, stored: Container[str], *, builds: bool) -> dict[str, Index]:
    """Return the indexes that the next layer can have without reading the table from the layers, by the names of their
    sections. ``stored`` names those that the present layers have. It ``builds`` those of a loaded table."""
    return {
        section_name(index): index
        for index in table.indexes.values()
        if index.is_kept and index.definition.form
        if section_name(index) in stored
        or (index.pending is None and (index.complete or (builds and table.in_layers is None)))
    }


def add_whole(writer: Output, name: str, entries: list[str]) -> Section:
    """Write all entries of an index."""
    return _add(writer, Section(name, adjusted_totals(NO_PAIRS, entries, ()), True), entries, set())


def add_changes(
    writer: Output,
    indexes: list[Index],
    stack: Stack,
    table: Table,
    keys: list[str],
    pages: Callable[[], Iterable[tuple[list[str], list[Entry]]]],
) -> list[Section]:
    """Write how the entries of these keys differ from those in ``stack``. ``pages`` returns their new pairs."""
    if not indexes:
        return []
    old: list[set[str]] = [set() for _ in indexes]
    try:
        for pairs in _stored_pairs(stack, table, keys) if table.outdated > stack.revision else ():
            for index, entries in zip(indexes, old, strict=True):
                entries.update(entries_for(index, pairs))
    except Damaged:  # the new pairs must be saved in any case
        return []
    sections = []
    for index, before in zip(indexes, old, strict=True):
        name = section_name(index)
        after = {entry for page in pages() for entry in entries_for(index, zip(*page, strict=True))}
        totals = adjusted_totals(stack.totals(name), after, before)
        sections.append(_add(writer, Section(name, totals, False), threads.sort(list(before ^ after)), before))
    return sections


def _stored_pairs(stack: Stack, table: Table, keys: list[str]) -> Iterator[list[tuple[str, Entry | None]]]:
    """Yield the entries that the layers have for some sorted keys, a page at a time."""
    parts = stack.parts(table.name)
    if not keys or len(keys) * LOOK_UP_PAIRS * len(parts) < table.live:
        yield from ([(key, look_up(parts, key))] for key in keys)
        return
    wanted = set(keys)
    for found, entries in stored_pages(parts, PAGE_MAX // 4, keys[0], keys[-1] + "\0"):
        yield [pair for pair in zip(found, entries, strict=True) if pair[0] in wanted]


def adjusted_totals(earlier: Totals, added: Iterable[str], removed: Iterable[str]) -> Totals:
    """Return the totals of an index after some entries were added and others removed."""
    count, size = earlier.pairs, earlier.bytes
    for sign, entries in ((1, added), (-1, removed)):
        lengths = list(map(len, entries))
        count, size = count + sign * len(lengths), size + sign * (sum(lengths) + ENTRY_BYTES * len(lengths))
    return Totals(count, size, 0, (), 0)


def _add(writer: Output, section: Section, entries: list[str], removed: set[str]) -> Section:
    for at in range(0, len(entries), PAGE_MAX):
        some = entries[at : at + PAGE_MAX]
        writer.add_pairs(section, list(map(escaped, some)), [GONE if one in removed else PRESENT for one in some])
    writer.end_part(section)
    return section
