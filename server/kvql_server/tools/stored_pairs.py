"""Read all pairs of a store from its files, to hash or check them. This does not change the files.

A view is doubtful if this release rejects its query, or if it was created on the PostgreSQL port with a time zone such
as 'CET', which has no daylight saving time. For a view that queries documents or uses AS OF, only unsupported features
are reported.

While a row breaks a unique constraint, RESTORE can bring back such a duplicate. If the table has been renamed since, or
is in MongoDB, the constraint must be dropped first.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import NamedTuple

from kvql_server.catalog.records import DROPPED, NAMESPACE, PUBLIC, USER, Dropped, Namespace, decode
from kvql_server.collections.checking import disagreements
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry
from kvql_server.engines.disk.files import Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.commit_times import read_lead
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.python_gc_tuning import without_collector
from kvql_server.system.clock import Clock
from kvql_server.tools.content_hash import content_hash
from kvql_server.tools.stored_catalog import namespaces, with_prefix
from kvql_server.tools.verify.check_rows import BrokenRow, RowsCheck


class Contents(NamedTuple):
    hash: str
    pairs: int


def contents(files: Reader, folder: str, found: Manifest) -> Contents:
    """Return a hash over all pairs of a store, and their number. Raise ``Corrupted`` if a file is damaged."""
    with without_collector():
        store = Store(budget=0)
        recovery.load(files, folder, found, store)
        tables = ((name, chain.from_iterable(store.tables[name].pages())) for name in sorted(store.tables))
        return Contents(content_hash(tables), store.pairs)


class Loaded:
    """The pairs of a sound store, for the checks of their meaning."""

    def __init__(self, files: Reader, folder: str, found: Manifest) -> None:
        self._store = Store(budget=0)
        with without_collector():
            recovery.load(files, folder, found, self._store)

    def _pairs(self, storage: str) -> Iterable[tuple[str, Entry]]:
        tables = self._store.tables
        return chain.from_iterable(tables[storage].pages()) if storage in tables else ()

    def broken_rows(self, *, only_expressions: bool = False, all_foreign_keys: bool = False) -> Iterator[BrokenRow]:
        """Yield the rows that break a constraint."""
        sizes = {storage: table.live for storage, table in self._store.tables.items()}
        check = RowsCheck(self._pairs, sizes, time.time_ns() // 1000)
        return check.broken(only_expressions=only_expressions, all_foreign_keys=all_foreign_keys)

    def broken_collections(self) -> Iterator[BrokenRow]:
        """Yield the keys whose heads and members disagree, also in dropped namespaces."""
        for key, entry in self._pairs(SYSTEM_NAMESPACE):
            if key.startswith(NAMESPACE):
                record = decode(entry.value, Namespace)
            elif key.startswith(DROPPED):
                record = decode(entry.value, Dropped).namespace
            else:
                continue
            name = key.split("/")[1]
            if record.has_collections:
                for collection, reason in disagreements(*map(self._pairs, record.storages(record.storage_of(name)))):
                    yield BrokenRow(name, collection, reason)

    def users(self) -> list[str]:
        return [key.removeprefix(USER) for key, _ in with_prefix(self._store, SYSTEM_NAMESPACE, USER)]

    def public_namespaces(self) -> list[str]:
        found = namespaces(self._store).values()
        return sorted(one.name for one in found if PUBLIC in one.record.options and not one.is_dropped)

    def period_ahead(self, clock: Clock) -> range:
        """See ``base.Engine.period_ahead``."""
        return read_lead(self._store).period_ahead(self._store.commit_time, clock)

    def has_system_key(self, key: str) -> bool:
        return self._store.current(SYSTEM_NAMESPACE, key) is not None

    def doubtful_views(self) -> Iterator[str]:
        from kvql_server.tools.verify import check_views

        return check_views.findings(self._pairs(SYSTEM_NAMESPACE))

    def close(self) -> None:
        """Close the files. A checked copy is renamed, which Windows refuses while one of them is open."""
        resident = self._store.resident
        for layer in () if resident is None else resident.stack.layers:
            layer.close()
