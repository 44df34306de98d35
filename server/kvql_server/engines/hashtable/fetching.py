"""Read the pairs that a commit on a server will need, while other requests run. The commit itself never waits."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from itertools import repeat
from typing import Any, Final

from kvql_server.engines import base
from kvql_server.engines.entries import Tombstone
from kvql_server.engines.hashtable.lsm.stored_index import StoredEntries
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.hashtable.table import Table
from kvql_server.engines.index_entries import Index, Search, entries_of

BULK_WRITES: Final = 16
"""From this number on, writes wait if saving is far behind."""
_WAIT_S: Final = 0.01


class Fetcher:
    """Implements ``admin_interface.FileReading``."""

    def __init__(self, store: Store, is_overrun: Callable[[], bool]) -> None:
        self._store = store
        self.is_overrun = is_overrun
        self.blocking = store.threads.blocking

    async def fetch_run(self, namespace: str, keys: Sequence[str], values: Sequence[Any]) -> None:
        store = self._store
        table = store.tables.get(namespace)
        is_cold = table is not None and (table.in_layers is not None or store.indexes.has_unique(namespace))
        if is_cold or self.is_overrun():
            await self.fetch(list(map(base.Put, repeat(namespace), keys, values)))

    def has_all(self, writes: Sequence[base.Write]) -> bool:
        tables = self._store.tables
        for write in writes:
            table = tables.get(write.namespace)
            if table is None:
                continue
            if isinstance(write, base.Clear):
                return False
            for index in table.indexes.values():
                if index.enforced and type(index.entries) is StoredEntries:
                    return False
            in_layers = table.in_layers
            if in_layers is not None and write.key not in table.entries and in_layers.cached(write.key) is None:
                return False
        return len(writes) < BULK_WRITES or not self.is_overrun()

    async def fetch(self, writes: Sequence[base.Write]) -> None:
        store = self._store
        is_bulk = len(writes) >= BULK_WRITES
        # polling is enough, because upkeep looks at the length of the log only once in a tick
        while is_bulk and self.is_overrun() and store.threads.may_wait:  # noqa: ASYNC110 - no event to await
            await asyncio.sleep(_WAIT_S)
        for namespace in {write.namespace for write in writes}:
            table = store.tables.get(namespace)
            if table is None or (table.in_layers is None and not table.indexes):
                continue
            own = [write for write in writes if write.namespace == namespace]
            if any(type(write) is base.Clear for write in own):
                continue
            await store.fetch(table, [write.key for write in own if not isinstance(write, base.Clear)])
            for index in [index for index in table.indexes.values() if index.enforced]:
                if type(stored := index.entries) is StoredEntries:  # the check then finds them in the system's cache
                    ranges = tuple(map(entries_of, _new_terms(table, index, own)))
                    if ranges:
                        await stored.fetch(Search(index.name, ranges, len(ranges)), store.threads)

    async def fetched(self, pages: AsyncIterator[Sequence[base.Write]]) -> AsyncIterator[Sequence[base.Write]]:
        """Yield the pages of a large commit, each after its pairs were read."""
        cleared: set[str] = set()
        async for page in pages:
            cleared.update(write.namespace for write in page if type(write) is base.Clear)
            needed = [write for write in page if write.namespace not in cleared] if cleared else page
            await self.fetch(needed)
            yield page


def _new_terms(table: Table, index: Index, writes: Sequence[base.Write]) -> Iterator[str]:
    """Yield the terms that a unique index may search for these writes. It skips those that a pair has already."""
    for write in writes:
        if type(write) is base.Put and (term := index.term(write.key, write.value)) is not None:
            old = table.entries.get(write.key) or (table.in_layers and table.in_layers.cache.get(write.key))
            if not old or type(old) is Tombstone or old.expires_at is not None or index.term_at(write.key, old) != term:
                yield term
