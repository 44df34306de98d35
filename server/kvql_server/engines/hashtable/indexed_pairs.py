"""Give indexes access to the tables: the class that ``indexes.Pairs`` describes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from kvql_server.engines.entries import Entry, Tombstone
from kvql_server.engines.hashtable.table import ALWAYS, REVISION_MAX, Table

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.lsm.file import Run
    from kvql_server.engines.hashtable.store import Store
    from kvql_server.engines.index_entries import Index
    from kvql_server.engines.indexes import Fetch
    from kvql_server.engines.sorted_texts import SortedTexts
    from kvql_server.engines.threads import Threads

_PAGE_PAIRS: Final = 1024


class IndexedPairs:
    """The newest pairs of a store."""

    __slots__ = ("_store",)

    def __init__(self, store: Store) -> None:
        self._store = store

    @property
    def revision(self) -> int:
        return self._store.revision

    def live(self, namespace: str, key: str) -> Entry | None:
        entry = self._store.current(namespace, key)
        return None if type(entry) is Tombstone else entry

    def live_keys(self, namespace: str) -> Iterable[str | Fetch]:
        table = self._store.tables.get(namespace)
        if table is None:
            return []
        self._store.want(table)
        return list(table.entries) if table.in_layers is None else _stored_keys(table, self._store.threads)

    def add_bytes(self, namespace: str, size: int) -> None:
        self._store.grow(self._store.table(namespace), size)

    def use_stored(self, index: Index) -> bool:
        resident = self._store.resident
        return resident is not None and resident.use_stored(self._store.table(index.namespace), index)

    def saved_entries(self, index: Index) -> SortedTexts | None:
        resident = self._store.resident
        table = self._store.tables.get(index.namespace)
        return None if resident is None or table is None else resident.saved_entries(table, index)


def _stored_keys(table: Table, threads: Threads) -> Iterator[str | Fetch]:
    """Yield the keys of a table with layers. Each one is in the cache until the next one is needed."""
    start: str | None = ""
    fetched: list[Run | None] = []

    async def fetch() -> None:
        fetched.append(await table.fetch_page(threads, start or "", None, "key", _PAGE_PAIRS))

    while start is not None:
        yield fetch
        page, start = table.page(start, None, "key", _PAGE_PAIRS, REVISION_MAX, ALWAYS, *fetched)
        fetched.clear()
        for key, entry in page:
            in_layers = table.in_layers
            if in_layers is None or key in table.entries or key in in_layers.cache:
                yield key
            else:
                in_layers.keep(key, entry)
                yield key
                in_layers.drop(key)
