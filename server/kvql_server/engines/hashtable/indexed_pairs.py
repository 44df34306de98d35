"""Give indexes access to the tables: the class that ``indexes.Pairs`` describes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvql_server.engines.entries import Entry, Tombstone

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store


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

    def live_keys(self, namespace: str) -> list[str]:
        table = self._store.tables.get(namespace)
        return [] if table is None else list(table.entries)

    def add_bytes(self, namespace: str, size: int) -> None:
        self._store.grow(self._store.table(namespace), size)
