"""Tell the engine how long to keep the history of each namespace. This happens when the server starts, and after every
commit that changes a namespace.

Users set the namespace options ``history`` and ``history_bytes``, which are stored in the catalog (the list of all
namespaces). A dropped namespace keeps its history until it is removed permanently.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import closing
from heapq import heapify, heappush
from typing import TYPE_CHECKING, Any, Final

from kvql_server.catalog.records import DROPPED, NAMESPACE, ROLE, STORAGE, USER, Catalog, Dropped, Namespace, decode
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE, Put, Write
from kvql_server.engines.definitions import DEFINITIONS
from kvql_server.engines.index_entries import Definition
from kvql_server.engines.management import ManagedEngine
from kvql_server.model.key_ranges import prefix_end
from kvql_server.request.context import Call, step
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store
    from kvql_server.engines.peers import PeerEngine
    from kvql_server.statements.watching.running_watches import Watches


HISTORY: Final = "history"
"""The name of the namespace option that says how long history is kept, in milliseconds."""
HISTORY_BYTES: Final = "history_bytes"


def of(record: Namespace) -> tuple[int, int]:
    """Return how much history the namespace keeps: the time in microseconds, and the size in bytes."""
    options = record.options
    keep_us = options[HISTORY] * 1000 if HISTORY in options else base.HISTORY_US
    return keep_us, options.get(HISTORY_BYTES, base.HISTORY_BYTES)


def lift(engine: ManagedEngine, name: str, record: Namespace) -> None:
    """Let the history of a namespace grow beyond its size, until ``apply`` is called."""
    keep_us, bytes_max = of(record)
    engine.keep_history(record.storage_of(name), keep_us, bytes_max and 1 << 62)


async def apply(engine: ManagedEngine, catalog: Catalog, name: str) -> None:
    with closing(Transaction(engine, "", tracked=False, read_only=True)) as transaction:
        record = await catalog.namespace(transaction, name) or Namespace("")
    engine.keep_history(record.storage_of(name), *of(record))


def follow(call: Call, writes: Iterable[Write]) -> bool:
    """Make committed changes of namespaces, users and roles take effect in the engine, in the cached catalog and in
    running watches. Return True if a namespace was dropped with PURGE: the caller should then remove its pairs
    immediately."""
    if call.engine.abilities.is_only_server:
        return _take_effect(
            call.engine, call.access.catalog, call.watches, writes, call.work.revision, call.clock.now()
        )
    # the engine has reported these changes already, and perhaps later ones
    return any(isinstance(write, Put) and write.key.startswith(DROPPED) for write in writes)


async def follow_peers(engine: PeerEngine, catalog: Catalog, watches: Watches) -> None:
    """Let all changes of the catalog take effect from now on, whichever server commits them."""
    missed: list[Write] | None = []

    def note(writes: Sequence[Write]) -> None:
        if missed is None:
            _take_effect(engine, catalog, watches, writes)
        else:
            missed.extend(writes)

    engine.follow(note, NAMESPACE, DROPPED, STORAGE, USER, ROLE)
    await begin(engine, catalog, again=True)
    writes, missed = missed or [], None
    note(writes)


def _take_effect(
    engine: ManagedEngine, catalog: Catalog, watches: Watches, writes: Iterable[Write], revision: int = 0, time: int = 0
) -> bool:
    """``revision`` and ``time`` are those of the commit. Only a folder needs them, for its changes of columns."""
    purged = False
    for write in writes:
        if write.namespace != SYSTEM_NAMESPACE or isinstance(write, base.Clear):
            continue
        key = write.key
        if key.startswith(NAMESPACE):
            name = key[len(NAMESPACE) :]
            if isinstance(write, Put):
                record = decode(write.value, Namespace, revision, time)
                storage = record.storage_of(name)
                engine.keep_history(storage, *of(record))
                catalog.owners[storage] = record.owner
                catalog.follow_options(name, record)
                catalog.dropped_storages.pop(storage, None)
                engine.indexes.declare(storage, _indexes(record))
            watches.look_again(name)
        elif key.startswith(DROPPED) and isinstance(write, Put):
            dropped = decode(write.value, Dropped)
            heappush(catalog.ends, (dropped.until, key))
            catalog.owners[dropped.namespace.storage] = dropped.namespace.owner
            catalog.dropped_storages[dropped.namespace.storage] = key
            purged |= not dropped.until
        elif key.startswith(STORAGE) and isinstance(write, Put) and write.expires_at is not None:
            # another server has removed a dropped namespace permanently
            engine.forget(storage := key[len(STORAGE) :])
            for known in (catalog.owners, catalog.dropped_storages, catalog.quotas):
                known.pop(storage, None)
        elif key.startswith(USER):
            watches.look_again_for(key[len(USER) :])
        elif key.startswith(ROLE):
            watches.look_again_for(None)
    return purged


def keep_in_copy(store: Store, catalog: Catalog) -> None:
    """Let the copy of a server that stands by keep as much history as the leader. Otherwise, earlier states would be
    missing after a takeover."""
    snapshot: Any = store.newest(0)
    try:
        limits = {record.storage_of(name): of(record) for name, record in step(catalog.namespaces(snapshot))}
        limits |= {kept.namespace.storage: of(kept.namespace) for _, kept in step(catalog.all_dropped(snapshot))}
    finally:
        snapshot.close()
    for storage in store.journals.keys() - {SYSTEM_NAMESPACE, DEFINITIONS}:
        # the others were removed permanently, and their pairs are freed when their history ends
        store.keep_history(storage, *limits.get(storage, (base.HISTORY_US, base.HISTORY_BYTES)))


RANGES: Final = tuple((prefix, prefix_end(prefix)) for prefix in (NAMESPACE, DROPPED, STORAGE))
"""The keys of the catalog that ``begin`` reads."""


async def begin(engine: ManagedEngine, catalog: Catalog, *, again: bool = False) -> None:
    """Tell the engine how much history each existing or dropped namespace keeps. Call this when the server starts, and
    ``again`` after another program has changed the catalog."""
    with closing(Transaction(engine, "", tracked=False, read_only=True)) as transaction:
        namespaces = await catalog.namespaces(transaction)
        for name, record in namespaces:
            catalog.follow_options(name, record)
        records = [(record.storage_of(name), record) for name, record in namespaces]
        kept = await catalog.all_dropped(transaction)
        records += [(dropped.namespace.storage, dropped.namespace) for _, dropped in kept]
        for storage, record in records:
            if again or HISTORY in record.options or HISTORY_BYTES in record.options:
                engine.keep_history(storage, *of(record))
            engine.indexes.declare(storage, _indexes(record))
        before, catalog.owners = catalog.owners, {storage: record.owner for storage, record in records}
        for storage in before.keys() - catalog.owners.keys():
            engine.forget(storage)
            catalog.quotas.pop(storage, None)
        catalog.dropped_storages = {dropped.namespace.storage: DROPPED + key for key, dropped in kept}
        catalog.ends = [(dropped.until, DROPPED + key) for key, dropped in kept]
        heapify(catalog.ends)
        async for page in transaction.scan(SYSTEM_NAMESPACE, STORAGE, prefix_end(STORAGE)):
            for key, entry in page:
                # an entry with an expiry time belongs to a namespace that was removed permanently
                if entry.expires_at is not None:
                    engine.forget(key[len(STORAGE) :])


def _indexes(record: Namespace) -> list[Definition]:
    if not record.indexes:
        return []
    from kvql_server.sql.expressions.index_terms import definition

    return [definition(index, record.fields, record.conversion) for index in record.indexes]
