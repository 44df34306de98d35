"""Keep the index entries of a transaction's spilled writes in its temporary file: a batch for each batch of writes."""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from itertools import islice
from typing import Any

from kvql_server.engines.base import Put
from kvql_server.engines.index_entries import AFTER, PART, Definition, key_of, term_of
from kvql_server.engines.sorted_texts import SortedTexts
from kvql_server.transaction.spilled import SpilledDict
from kvql_server.transaction.spilled_batches import Batch, Batches
from kvql_server.transaction.write_set import WriteSet

_UNTIL = "\2"
"""A search for equal fields ends before their term followed by this character."""


class SpilledEntries(SortedTexts):
    """The entries of all own writes. Only those of the writes in memory are added and removed. An entry in the file
    counts while its write is the last one to its key."""

    def __init__(self, writes: WriteSet, storage: str, index: Definition, earlier: SpilledEntries | None) -> None:
        """Take over the batches of an ``earlier`` object."""
        super().__init__()
        assert writes.file is not None
        self._writes = writes
        self._storage = storage
        self._index = index
        self._stored: Batches = Batches(writes.file, term_of) if earlier is None else earlier._stored
        self._made: dict[int, Batch | None] = {} if earlier is None else earlier._made
        """The entries for each batch of writes, by its offset."""
        self._own: SpilledDict[Any] | None = None
        self._current: dict[int, tuple[Batch, int]] = {}
        """The batches of entries for ``_own`` by their numbers, each with the number of its batch of writes."""
        self._steps: Iterator[bool] = iter(())

    def advance(self) -> bool:
        """Compute the entries of some spilled writes. Return whether there may be more."""
        own = self._writes.of(self._storage)
        if own is not self._own:
            self._own = None if isinstance(own, dict) else own
            self._current = {}
            self._steps = iter(()) if isinstance(own, dict) else self._follow(own)
        try:
            return next(self._steps, False)
        except BaseException:
            self._own = None  # begin again after ROLLBACK TO
            raise

    def _follow(self, own: SpilledDict[Any]) -> Iterator[bool]:
        for number, batch in own.batches.items():
            if batch.offsets[0] not in self._made:
                entries: list[str] = []
                for _, writes in own.stored.pages([batch]):
                    puts = [one for one in writes if isinstance(one, Put)]
                    keys = [put.key for put in puts]
                    entries += self._index.entries(self._index.terms(keys, [put.value for put in puts]), keys)
                    yield True
                entries.sort()
                self._made[batch.offsets[0]] = self._stored.add(entries, [None] * len(entries)) if entries else None
            if (made := self._made[batch.offsets[0]]) is not None:
                self._current[made.number] = made, number

    def estimate(self, term: str) -> int:
        return sum(map(self._current.__contains__, self._stored.holding(term)))

    def page(self, start: str, end: str | None, limit: int) -> list[str]:
        return list(islice(heapq.merge(super().page(start, end, limit), *self._sources(start, end, False)), limit))

    def page_reverse(self, start: str, end: str | None, limit: int) -> list[str]:
        sources = super().page_reverse(start, end, limit), *self._sources(start, end, True)
        return list(islice(heapq.merge(*sources, reverse=True), limit))

    def _sources(self, start: str, end: str | None, reverse: bool) -> list[Iterator[str]]:
        numbers: Any = self._current.keys()
        if numbers and self._is_one_term(start, end):
            numbers = numbers & self._stored.holding(term_of(start))
        return [self._entries(*self._current[number], start, end, reverse) for number in numbers]

    def _is_one_term(self, start: str, end: str | None) -> bool:
        term = term_of(start)
        sample = next(iter(self._current.values()))[0].last
        has_all_fields = term.count(PART) == term_of(sample).count(PART)
        return has_all_fields and end in (term + AFTER, term + _UNTIL)

    def _entries(self, batch: Batch, number: int, start: str, end: str | None, reverse: bool) -> Iterator[str]:
        assert self._own is not None
        for entries, _ in self._stored.pages([batch], start, end, reverse):
            yield from (entry for entry in entries if not self._own.is_replaced(key_of(entry), number))
