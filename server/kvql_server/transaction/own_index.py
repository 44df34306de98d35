"""Keep the index entries of a transaction's own writes, so that a look-up need not read all these writes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvql_server.engines.base import Put
from kvql_server.engines.index_entries import Definition, Found, Search, entries_of, entries_of_pair, key_of
from kvql_server.engines.sorted_texts import SortedTexts
from kvql_server.transaction.write_set import PAGE_WRITES, WriteSet, in_memory

if TYPE_CHECKING:
    from kvql_server.transaction.spilled_index import SpilledEntries


class OwnIndex:
    """The entries of one index for the pairs that a transaction has written. Call ``advance`` before each use."""

    __slots__ = ("_at", "_index", "_keys", "_spilled", "_storage", "_term_of", "_writes", "entries")

    def __init__(self, writes: WriteSet, storage: str, index: Definition) -> None:
        self._writes, self._storage, self._index = writes, storage, index
        self._spilled: SpilledEntries | None = None
        self._begin()

    def _begin(self) -> None:
        self._keys = self._writes.follow(self._storage)
        self._at = 0
        self._term_of: dict[str, str] = {}
        self.entries = SortedTexts()
        if self._writes.is_spilled:
            from kvql_server.transaction.spilled_index import SpilledEntries

            self.entries = self._spilled = SpilledEntries(self._writes, self._storage, self._index, self._spilled)

    def advance(self) -> bool:
        """Apply some of the writes that were made or undone since the last call. Return whether there are more."""
        if self._writes.follow(self._storage) is not self._keys:
            self._begin()
        if self._spilled is not None and self._spilled.advance():
            return True
        own, term_of, entries = in_memory(self._writes.of(self._storage)), self._term_of, self.entries
        keys = self._keys[self._at : self._at + PAGE_WRITES]
        for key in keys:
            for entry in entries_of_pair(term_of[key], key) if key in term_of else ():
                entries.remove(entry)
            if isinstance(write := own.get(key), Put) and (term := self._index.term(key, write.value)) is not None:
                term_of[key] = term
                for entry in entries_of_pair(term, key):
                    entries.add(entry)
        self._at += len(keys)
        return self._at < len(self._keys)

    def estimate(self, term: str) -> int:
        """Return whether no pair (0), one (1) or several have this term, without reading. It may be too high."""
        count = len(SortedTexts.page(self.entries, *entries_of(term), 2))
        return count if self._spilled is None else count + self._spilled.estimate(term)

    def added_to(self, found: Found, search: Search) -> Found | None:
        """Add the own pairs to the committed ones that a search has found. Return None if they are too many."""
        own = self._writes.of(self._storage)
        ranges = found.read(search)
        entries = [entry for one in ranges for entry in self.entries.page(*one, search.changed_max + 1)]
        if len(entries) > search.changed_max:
            return None
        # a pair that was written again may now belong elsewhere in the order
        return found._replace(changed=[*found.changed, *map(key_of, entries), *filter(own.__contains__, found.keys)])
