"""Show the state of a store in MongoDB, and copy it from and to other places. Servers may use it meanwhile.

A copy has the pairs of one revision, with all their metadata, but no history. The other side always passes through a
temporary folder, so that the tools for files check it, and so that it can be in etcd.
"""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, closing
from datetime import timedelta
from typing import Any

from msgspec.structs import replace

from kvql_server.catalog.records import DROPPED, NAMESPACE, Catalog, Dropped, Namespace, decode, encode
from kvql_server.engines import base, mongodb, opening
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.index_entries import Definition
from kvql_server.engines.mongodb import address, initial_load
from kvql_server.engines.mongodb.database import patiently
from kvql_server.engines.mongodb.log import SKEW_US
from kvql_server.request.distributed_locks.records import PREFIX as LOCKS
from kvql_server.sql.expressions.index_terms import definition
from kvql_server.system.clock import SystemClock
from kvql_server.system.settings import MONGODB
from kvql_server.tools import places
from kvql_server.tools.store_copy import conversion_losses, folder_writer
from kvql_server.tools.store_copy.backup import copy_store
from kvql_server.transaction import Transaction

Show = Callable[[str], None]


async def figures(url: str) -> dict[str, Any]:
    engine = await opening.in_mongodb(url, SystemClock(), creates=False)
    try:
        await engine.log.look_at_marks()
        head, sizes = engine.window.head, [engine.size(name) for name, *_ in engine.usage() if name[0] != "$"]
        return {
            "database": address.read(url).name,
            "format": engine.format,
            "store": engine.store_id,
            "revision": head.last,
            "applied_revision": engine.window.applied.last,
            "oldest_revision": head.horizon,
            "sequencer": head.by.partition(" ")[2] or None,
            "pairs": sum([pairs for pairs, _ in sizes]),
            "bytes": sum([size for _, size in sizes]),
            "shards": dict(await patiently(engine.log.database.shards)),
            "unsharded": await patiently(engine.log.database.unsharded),
            "ahead_s": max(0, round(head.time / 1_000_000 - time.time())),
        }
    finally:
        await engine.close()


def lines(found: dict[str, Any]) -> list[tuple[str, str]]:
    ahead = (
        f"{timedelta(seconds=found['ahead_s'])} ahead of the system clock; to correct it, stop the servers, "
        "back up the store to a folder, run kvql-server reset-time on the backup, and copy it to a new database"
    )
    return [
        *[(name, str(found[name])) for name in ("database", "format", "store")],
        ("revision", f"{found['revision']}, applied up to {found['applied_revision']}"),
        ("history", f"since revision {found['oldest_revision']}"),
        ("sequencer", found["sequencer"] or "none yet"),
        ("pairs", f"{found['pairs']:,}, about {found['bytes']:,} bytes"),
        *[("shard", f"{name}, {count:,} documents") for name, count in found["shards"].items()],
        *[
            ("warning", f"{name} is not sharded, and will be sharded the next time a server starts")
            for name in found["unsharded"]
        ],
        *([("time", ahead)] if found["ahead_s"] * 1_000_000 > SKEW_US else []),
    ]


async def copy(source: str, to: str, show: Show, warn: Callable[[Sequence[str]], None]) -> tuple[str, bool]:
    """Copy a store. Return a line about the copy, and whether the source is known to be in use."""
    in_use = False
    async with AsyncExitStack() as stack:
        folder = os.path.join(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvql-copy-")), "store")
        if to.startswith(MONGODB):
            stack.push_async_callback((database := mongodb.connected(to)).close)
        else:
            (target := places.target_at(to)).check()
        engine: ManagedEngine
        if source.startswith(MONGODB):
            engine = await opening.in_mongodb(source, SystemClock(), creates=False)
            warn([conversion_losses.ALL_HISTORY])
        else:
            with places.opened(source) as place:
                in_use = place.in_use
                warn([conversion_losses.ALL_HISTORY])
                if not places.is_url(source):
                    warn(conversion_losses.period_of_folder(place.reader, place.folder))
                copy_store(place.reader, place.folder, places.target_at(folder), show)
            engine = opening.in_folder(folder, SystemClock(), is_brief=True)
        stack.push_async_callback(engine.close)
        transaction = stack.enter_context(closing(Transaction(engine, "", tracked=False, read_only=True)))
        pages = _Pages(transaction, [name for name, *_ in engine.usage()], show)
        if to.startswith(MONGODB):
            store = await initial_load.fill(database, transaction.revision, transaction.time, pages.read, warn)
        else:
            read = ((storage, page) async for storage, _, page in pages.read())
            await folder_writer.write(folder, transaction.revision, transaction.time, pages.storages, read)
            store = copy_store(OsReader(), folder, target, show).store
        return f"revision {transaction.revision}, {pages.count:,} pairs, store ID {store}", in_use


class _Pages:
    def __init__(self, transaction: Transaction, storages: Sequence[str], show: Show) -> None:
        self._transaction, self._show = transaction, show
        self.storages = sorted({*storages, base.SYSTEM_NAMESPACE})
        self.count = 0

    async def read(self) -> AsyncIterator[tuple[str, Sequence[Definition], base.Page]]:
        """Yield all pairs in order, each page with its storage and the indexes of its namespace."""
        transaction, catalog = self._transaction, Catalog()
        self.count = 0
        known = {record.storage_of(name): record for name, record in await catalog.namespaces(transaction)}
        known |= {kept.namespace.storage: kept.namespace for _, kept in await catalog.all_dropped(transaction)}
        for storage in self.storages:
            record = known.get(storage)
            indexes = [] if record is None else [definition(index, record.fields) for index in record.indexes]
            transaction.open(storage, storage, None, None if record is None else record.conversion)
            async for stored in transaction.scan(storage):
                page = _of_system(stored) if storage == base.SYSTEM_NAMESPACE else stored
                self.count += 0 if storage == base.SYSTEM_NAMESPACE else len(page)
                self._show(f"{self.count:,} pairs")
                yield storage, indexes, page


def _of_system(page: base.Page) -> base.Page:
    return base.Page.of([_without_changes(key, entry) for key, entry in page if not key.startswith(LOCKS)])


def _without_changes(key: str, entry: Any) -> tuple[str, Any]:
    """Remove the changes of columns from a pair of the catalog, because all copied rows have the newest layout."""
    if key.startswith(NAMESPACE) and (record := decode(entry.value, Namespace)).conversion:
        return key, replace(entry, value=encode(replace(record, changes=(), layouts=())))
    if key.startswith(DROPPED) and (kept := decode(entry.value, Dropped)).namespace.conversion:
        record = replace(kept.namespace, changes=(), layouts=())
        return key, replace(entry, value=encode(replace(kept, namespace=record)))
    return key, entry
