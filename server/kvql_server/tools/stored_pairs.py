"""Read all pairs of a store from its files, to hash or check them. This does not change the files."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import NamedTuple

from kvql_server.engines.base import Entry
from kvql_server.engines.disk.files import Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.heap import without_collector
from kvql_server.engines.hashtable.store import Store
from kvql_server.tools.check_rows import BrokenRow, RowsCheck
from kvql_server.tools.content_hash import content_hash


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


def broken_rows(files: Reader, folder: str, found: Manifest, *, only_expressions: bool = False) -> Iterator[BrokenRow]:
    """Yield the rows of a sound store that break a constraint."""
    store = Store(budget=0)
    with without_collector():
        recovery.load(files, folder, found, store)

    def pairs(storage: str) -> Iterable[tuple[str, Entry]]:
        return chain.from_iterable(store.tables[storage].pages()) if storage in store.tables else ()

    sizes = {storage: table.live for storage, table in store.tables.items()}
    try:
        yield from RowsCheck(pairs, sizes, time.time_ns() // 1000).broken(only_expressions=only_expressions)
    finally:
        # a checked copy is renamed, which Windows refuses while one of its files is open
        for layer in () if store.resident is None else store.resident.stack.layers:
            layer.close()
