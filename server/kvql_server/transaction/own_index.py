"""Keep the index entries of a transaction's own writes, so that a look-up need not read all these writes."""

from __future__ import annotations

from collections.abc import Hashable
from typing import TYPE_CHECKING, Final

from kvql_server.engines.base import Put
from kvql_server.engines.index_entries import Definition, Found, Search, entries_of, entries_of_pair, key_of
from kvql_server.engines.sorted_texts import SortedTexts
from kvql_server.transaction.write_set import PAGE_WRITES, WriteSet, in_memory

if TYPE_CHECKING:
    from kvql_server.transaction.spilled_index import SpilledEntries

_SEARCHES_MAX: Final = 64


class OwnIndex:
    """The entries of one index for the pairs that a transaction has written. Call ``advance`` before each use."""

    __slots__ = ("_at", "_index", "_keys", "_replaced", "_spilled", "_storage", "_term_of", "_writes", "entries")

    def __init__(self, writes: WriteSet, storage: str, index: Definition) -> None:
        self._writes, self._storage, self._index = writes, storage, index
        self._spilled: SpilledEntries | None = None
        self._begin()

    def _begin(self) -> None:
        self._keys = self._writes.follow(self._storage)
        self._at = 0
        self._term_of: dict[str, str] = {}
        self.entries = SortedTexts()
        self._replaced: dict[Hashable, tuple[str, int]] = {}
        """For a search in order: the committed entry up to which the transaction has written every pair, and the
        number of entries to try skipping next."""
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
            if key not in own:  # its write was undone
                self._replaced.clear()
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

    def remaining(self, search: Search, revision: int) -> Search:
        """Return a search in order without the first committed entries, as far as ``skips`` has passed them."""
        last, limit = self._replaced.get((search.ranges, search.order, revision), ("", 0))
        if not last:
            return search
        [(start, end)] = search.ranges
        rest = (last + "\0", end) if search.order == "first" else (start, last)
        return search._replace(ranges=(rest,), limit=max(limit, search.limit))

    def skips(self, search: Search, revision: int, found: Found) -> bool:
        """Note the result of searching for ``remaining``, and return whether to search again.

        A loop that deletes the oldest row would otherwise walk over all the rows that it has deleted, in each step."""
        place = search.ranges, search.order, revision
        last, limit = self._replaced.get(place, ("", 0))
        is_own = self._writes.of(self._storage).__contains__
        if found.rest is not None and not found.changed and all(map(is_own, found.keys)):
            if len(self._replaced) >= _SEARCHES_MAX:
                self._replaced.clear()
            self._replaced[place] = found.rest, min(2 * limit + 1, PAGE_WRITES)
            return True
        if limit > search.limit:
            self._replaced[place] = last, limit // 4
        return limit > search.limit

    def added_to(self, found: Found, search: Search) -> Found | None:
        """Add the own pairs to the committed ones that a search has found. Return None if they are too many."""
        own = self._writes.of(self._storage)
        ranges = found.read(search)
        if search.order != "all":
            read = self.entries.page if search.order == "first" else self.entries.page_reverse
            first = read(*ranges[0], search.changed_max + 1)
            if len(first) > search.changed_max:
                # The result ends with a full page of own entries. The committed pairs may lie beyond that end.
                page = first[: search.limit]
                return Found([*map(key_of, page)], [*found.changed, *found.keys], page[-1])
        entries = [entry for one in ranges for entry in self.entries.page(*one, search.changed_max + 1)]
        if len(entries) > search.changed_max:
            return None
        # a pair that was written again may now belong elsewhere in the order
        return found._replace(changed=[*found.changed, *map(key_of, entries), *filter(own.__contains__, found.keys)])


class OwnCount:
    """The number of pairs that a transaction's writes add to a namespace. ``keys`` is a result of ``WriteSet.follow``.

    The count is valid as long as the transaction reads the same ``snapshot``."""

    __slots__ = ("_changes", "at", "keys", "snapshot", "total")

    def __init__(self, keys: list[str], snapshot: Hashable) -> None:
        self.keys = keys
        self.snapshot = snapshot
        self.at = 0
        """The number of ``keys`` that have been counted."""
        self.total = 0
        self._changes: dict[str, int] = {}

    def add(self, key: str, change: int) -> None:
        """Count the next key, whose write adds 1, 0 or -1 pairs. It replaces any earlier write to that key."""
        self.total += change - self._changes.get(key, 0)
        self._changes[key] = change
        self.at += 1
