"""Find the namespaces of a store without opening it, so that tools can show the names that users know."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from kvql_server.catalog.records import DROPPED, NAMESPACE, Dropped, Namespace, decode, decode_entry
from kvql_server.engines.base import MEMBERS, READS, SYSTEM_NAMESPACE, Entry
from kvql_server.engines.hashtable.lsm.stack import PAGE_MAX
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.hashtable.table import ALWAYS


class StoredNamespace(NamedTuple):
    name: str
    record: Namespace
    is_dropped: bool


def namespaces(store: Store) -> dict[str, StoredNamespace]:
    """Return the live and the dropped namespaces by their storage, which keeps its name after a RENAME."""
    found = []
    for key, entry in with_prefix(store, SYSTEM_NAMESPACE, DROPPED):
        found.append(StoredNamespace(key.split("/")[1], decode(entry.value, Dropped).namespace, is_dropped=True))
    for key, entry in with_prefix(store, SYSTEM_NAMESPACE, NAMESPACE):
        found.append(StoredNamespace(key.removeprefix(NAMESPACE), decode_entry(entry, Namespace), is_dropped=False))
    return {one.record.storage_of(one.name): one for one in found}


def main_storage(storage: str) -> str:
    """Return the storage to which a storage of collection members or read digests belongs."""
    return storage.removesuffix(READS).removesuffix(MEMBERS)


def with_prefix(store: Store, storage: str, prefix: str = "") -> Iterator[tuple[str, Entry]]:
    """Yield the pairs whose keys start with a prefix, in order, including the expired ones."""
    table = store.tables.get(storage)
    start: str | None = prefix
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1) if prefix else None
    while table is not None and start is not None:
        page, start = table.page(start, end, "key", PAGE_MAX // 16, store.revision, ALWAYS)
        yield from page
