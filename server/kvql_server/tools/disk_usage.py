"""Estimate how much disk space each namespace uses, for ``kvql-server status``.

The directories of the layers have the size of every part, so no pairs are read apart from the catalog and the log.
Overwritten values count until a merge removes them.
"""

from __future__ import annotations

import os
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import closing, suppress

from kvql_server.engines import base
from kvql_server.engines.definitions import DEFINITIONS
from kvql_server.engines.disk import record
from kvql_server.engines.disk.files import Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.entries import Meta
from kvql_server.engines.hashtable.history_archive.reading import Archive
from kvql_server.engines.hashtable.lsm.file import INDEX, namespace_of
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.sizes import pair_bytes
from kvql_server.tools import stored_catalog


def by_namespace(reader: Reader, folder: str, found: Manifest) -> dict[str, dict[str, int]]:
    """Return the bytes of data, indexes and history by namespace, with the largest first. Commits that are still in
    the log count as data."""
    stack = Stack.open(reader, folder, found)
    catalog = Store(budget=0)
    assert catalog.resident is not None
    catalog.archive = Archive(reader, folder)
    catalog.resident.attach(stack)
    sizes = list(_saved_sizes(stack, found))
    logged: Counter[str] = Counter()
    names = {}
    with suppress(base.Corrupted, ValueError):  # status must also work on a damaged store
        for commit in _commits(reader, folder, found):
            logged.update(_take_commit(commit, catalog))
        for storage, one in stored_catalog.namespaces(catalog).items():
            names[storage] = f"{one.name} (dropped)" if one.is_dropped else one.name
    sizes += [(storage, "data_bytes", size) for storage, size in logged.items()]
    usage: dict[str, dict[str, int]] = defaultdict(lambda: {"data_bytes": 0, "index_bytes": 0, "history_bytes": 0})
    for storage, kind, size in sizes:
        main = stored_catalog.main_storage(storage)
        if size and main not in (base.SYSTEM_NAMESPACE, DEFINITIONS):
            # only undo needs the read digests
            usage[names.get(main, main)]["history_bytes" if storage.endswith(base.READS) else kind] += size
    return dict(sorted(usage.items(), key=lambda item: -sum(item[1].values())))


def _saved_sizes(stack: Stack, found: Manifest) -> Iterator[tuple[str, str, int]]:
    for layer in stack.layers:
        for name, section in layer.sections.items():
            kind = "index_bytes" if INDEX in name else "data_bytes"
            yield namespace_of(name), kind, sum(layer.lengths[part.offset] for part in section.parts)
            yield name, "history_bytes", sum(layer.lengths[block.offset] for block in section.history)
    for history in found.history or ():
        yield history.namespace, "history_bytes", history.bytes


def _commits(reader: Reader, folder: str, found: Manifest) -> Iterator[record.Record]:
    for segment in found.segments:
        with closing(reader.open(os.path.join(folder, segment.file))) as file:
            for _, read in record.read_records(file, record.SEGMENT_HEADER_BYTES):
                if read.kind in record.COMMITS and read.revision > found.revision:
                    yield from record.members(read) if read.kind == record.GROUP else [read]


def _take_commit(commit: record.Record, catalog: Store) -> dict[str, int]:
    """Apply a commit's changes to the catalog, and divide its size among the storages that it writes."""
    size = record.RECORD_EXTRA_BYTES + len(commit.payload)
    if commit.kind == record.PUTS:
        return {record.decode_puts(commit).namespace: size}
    writes = record.decode_payload(commit.payload).writes
    if system_writes := [write for write in writes if write.namespace == base.SYSTEM_NAMESPACE]:
        catalog.apply(system_writes, Meta(commit.time, "", ""), commit.revision)
    weights: Counter[str] = Counter()
    for write in writes:
        weights[write.namespace] += pair_bytes(write.key, write.value) if isinstance(write, base.Put) else 1
    total = weights.total()
    return {storage: size * weight // total for storage, weight in weights.items()}
