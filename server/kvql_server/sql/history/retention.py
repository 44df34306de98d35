"""Tell the engine how long to keep the history of each namespace. This happens when the server starts, and after every
commit that changes a namespace.

Users set the namespace options ``history`` and ``history_bytes``, which are stored in the catalog (the list of all
namespaces). A dropped namespace keeps its history until it is removed permanently.

The engine has the defaults. The setting ``history`` replaces their period. It is stored in the catalog, too: otherwise
one program without the setting would remove the history that the others keep.

On disk, the store's history budget follows the size of its pairs, but keeps the earlier size after a large deletion.
Read digests are stored separately, with the same limit. When the disk is full, the engine tries to keep the newest 1
MiB of each namespace's history, but a namespace can lose all of it if the disk is tiny or several namespaces are busy.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import closing
from datetime import timedelta
from functools import partial
from heapq import heapify, heappush
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

from kvql.result import Notice
from kvql.support.stepping import step
from kvql.values import Json, display
from kvql_server.catalog.records import (
    DROPPED,
    EVICT,
    NAMESPACE,
    ROLE,
    STORAGE,
    USER,
    Catalog,
    Dropped,
    Index,
    Namespace,
    User,
    decode,
)
from kvql_server.engines import base
from kvql_server.engines.admin_interface import ManagedEngine, archiving, scrubbing
from kvql_server.engines.base import MEMBERS, SYSTEM_NAMESPACE, Put, Write, members_storage
from kvql_server.engines.index_entries import Definition
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request.context import Call
from kvql_server.system.logs import logger
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.engines.admin_interface import Copy
    from kvql_server.engines.peers import PeerEngine
    from kvql_server.request.protocols import WatchListener
    from kvql_server.request.sessions import Sessions


HISTORY: Final = "history"
"""The name of the namespace option that says how long history is kept, in milliseconds."""
HISTORY_BYTES: Final = "history_bytes"
SETTING: Final = "setting/history"
"""The key of the catalog with the setting ``history``, in milliseconds."""
Limits: TypeAlias = tuple[int, int]
"""How much history is kept: the time in microseconds, and the size in bytes."""
IN_MEMORY: Final[Limits] = base.HISTORY_US, base.HISTORY_BYTES
_WITH_MEMBERS: Final = Json.dump({"members": True})
_LONG_US: Final = 6 * base.HISTORY_US
"""In this time, ten small changes a second fill a history of the default size in memory."""


def of(record: Namespace, defaults: Limits) -> Limits:
    """Return how much history a namespace keeps. ``defaults`` are the engine's ``history_defaults``."""
    options = record.options
    default_us = 0 if EVICT in options else defaults[0]
    keep_us = options[HISTORY] * 1000 if HISTORY in options else default_us
    return keep_us, options.get(HISTORY_BYTES, defaults[1])


def doubt(engine: ManagedEngine, record: Namespace) -> Notice | None:
    """Return a notice if the engine is not made for so long a history as the namespace asks for."""
    keep_us, bytes_max = of(record, engine.history_defaults)
    if keep_us <= _LONG_US or not bytes_max or engine.history_defaults[1] == base.BY_DISK:
        return None
    period = display(timedelta(microseconds=keep_us))
    if not engine.abilities.limits_history_size:
        return Notice(f"MongoDB now keeps the old values of all namespaces for {period}, with no size limit")
    if keep_us * base.HISTORY_BYTES <= _LONG_US * bytes_max:
        return None
    message = (
        f"the history may be shorter than {period}: this store keeps at most {bytes_max:,} bytes of history in memory"
    )
    return Notice(message, "increase the history_bytes option, or use an on-disk store")


def _keep_history(engine: ManagedEngine, storage: str, record: Namespace, keep_us: int, bytes_max: int) -> None:
    for one in (*record.storages(storage), base.reads_storage(storage)):
        engine.keep_history(one, keep_us, bytes_max)


def _forget(engine: ManagedEngine, storage: str, *, has_collections: bool) -> None:
    engine.forget(storage)
    engine.forget(base.reads_storage(storage))
    if has_collections:
        engine.forget(members_storage(storage))


def removal_mark(record: Namespace) -> Json:
    """Return the value by which the catalog remembers that a storage was removed permanently."""
    return _WITH_MEMBERS if record.has_collections else Json.dump({})


def _keep(engine: ManagedEngine, catalog: Catalog, storage: str, record: Namespace) -> None:
    catalog.records[storage] = record
    catalog.has_collections |= record.has_collections
    keep_us, bytes_max = of(record, engine.history_defaults)
    _keep_history(engine, storage, record, keep_us, bytes_max)
    if record.is_queue and (disk := archiving(engine)) is not None:
        disk.keep_log_savable()
    if (files := scrubbing(engine)) is not None:
        files.scrub(storage, record.scrubs(keep_us if bytes_max else 0))


def _set_default(engine: ManagedEngine, catalog: Catalog, period_ms: Any) -> None:
    engine.history_defaults = period_ms * 1000, engine.history_defaults[1]
    for storage in catalog.owners.keys() & catalog.records.keys():
        _keep(engine, catalog, storage, catalog.records[storage])


async def choose(engine: ManagedEngine, catalog: Catalog, setting: str) -> None:
    """Store the setting ``history``, unless the store has this period already. Call this after ``begin``."""
    from kvql_server.system.config import history_ms

    period_ms = history_ms(setting)
    if (notice := doubt(engine, Namespace("", {HISTORY: period_ms}))) is not None:
        logger(__name__).warning("history setting: %s", notice.message)
    if period_ms * 1000 == engine.history_defaults[0]:
        return
    try:
        (revision,) = await engine.commit_many([base.Transaction((), [Put(SYSTEM_NAMESPACE, SETTING, period_ms)])])
        assert isinstance(revision, int)
        engine.sync(revision)
    except base.StoreFull as e:
        logger(__name__).warning("the history setting is in effect, but could not be saved: %s", e)
    _set_default(engine, catalog, period_ms)


def lift(engine: ManagedEngine, name: str, record: Namespace) -> None:
    """Let the history of a namespace grow beyond its size, until ``apply`` is called."""
    keep_us, bytes_max = of(record, engine.history_defaults)
    _keep_history(engine, record.storage_of(name), record, keep_us, bytes_max and 1 << 62)


async def apply(engine: ManagedEngine, catalog: Catalog, name: str) -> None:
    with closing(Transaction(engine, "", tracked=False, read_only=True)) as transaction:
        record = await catalog.namespace(transaction, name) or Namespace("")
    _keep_history(engine, record.storage_of(name), record, *of(record, engine.history_defaults))


def follow(call: Call, writes: Iterable[Write]) -> bool:
    """Make committed changes of namespaces, users and roles take effect in the engine, in the cached catalog and in
    running watches. Return True if a namespace was dropped with PURGE: the caller should then remove its pairs
    immediately."""
    if call.engine.abilities.is_only_server:
        catalog = call.access.catalog
        time = call.commit_time()
        return _take_effect(call.engine, catalog, call.watches, call.sessions, writes, call.work.revision, time)
    # the engine has reported these changes already, and perhaps later ones
    return any(isinstance(write, Put) and write.key.startswith(DROPPED) for write in writes)


async def follow_peers(engine: PeerEngine, catalog: Catalog, watches: WatchListener, sessions: Sessions) -> None:
    """Let all changes of the catalog take effect from now on, whichever server commits them."""
    missed: list[tuple[Sequence[Write], int, int]] = []
    has_begun = False

    def note(writes: Sequence[Write], revision: int, time: int) -> None:
        if has_begun:
            _take_effect(engine, catalog, watches, sessions, writes, revision, time)
        else:
            missed.append((writes, revision, time))

    engine.follow(note, NAMESPACE, DROPPED, STORAGE, USER, ROLE, SETTING)
    await begin(engine, catalog, again=True)
    has_begun = True
    while missed:
        note(*missed.pop(0))


def _take_effect(
    engine: ManagedEngine,
    catalog: Catalog,
    watches: WatchListener,
    sessions: Sessions,
    writes: Iterable[Write],
    revision: int = 0,
    time: int = 0,
) -> bool:
    """``revision`` and ``time`` are those of the commit. They date its changes of columns."""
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
                _keep(engine, catalog, storage, record)
                catalog.owners[storage] = record.owner
                catalog.follow_options(name, record)
                catalog.dropped_storages.pop(storage, None)
                engine.indexes.declare(storage, index_definitions(record))
            else:
                catalog.read_lags.pop(name, None)
            watches.look_again(name)
        elif key.startswith(DROPPED) and isinstance(write, Put):
            dropped = decode(write.value, Dropped)
            heappush(catalog.ends, (dropped.until, key))
            catalog.owners[dropped.namespace.storage] = dropped.namespace.owner
            catalog.dropped_storages[dropped.namespace.storage] = key
            purged |= not dropped.until
        elif key.startswith(STORAGE) and isinstance(write, Put) and write.expires_at is not None:
            # another server has removed a dropped namespace permanently
            storage = key[len(STORAGE) :]
            _forget(engine, storage, has_collections=write.value == _WITH_MEMBERS)
            for known in (catalog.owners, catalog.dropped_storages, catalog.records):
                known.pop(storage, None)
            catalog.forget_limits(storage)
        elif key == SETTING and isinstance(write, Put):
            _set_default(engine, catalog, write.value)
        elif key.startswith(USER):
            name = key[len(USER) :]
            watches.look_again_for(name)
            if isinstance(write, Put):  # a dropped user can't commit any more, so its limits don't matter
                sessions.follow(name, decode(write.value, User).limits)
        elif key.startswith(ROLE):
            watches.look_again_for(None)
    return purged


def keep_in_copy(store: Copy, catalog: Catalog) -> None:
    """Let the copy of a server that stands by keep as much history as the leader. Otherwise, earlier states would be
    missing after a takeover."""
    snapshot: Any = store.newest(0)
    try:
        setting = step(snapshot.get(SYSTEM_NAMESPACE, SETTING))
        defaults = IN_MEMORY if setting is None else (setting.value * 1000, base.HISTORY_BYTES)
        limits = {record.storage_of(name): of(record, defaults) for name, record in step(catalog.namespaces(snapshot))}
        limits |= {
            kept.namespace.storage: of(kept.namespace, defaults) for _, kept in step(catalog.all_dropped(snapshot))
        }
    finally:
        snapshot.close()
    for storage in store.with_history():
        # the others were removed permanently, and their pairs are freed when their history ends
        store.keep_history(storage, *limits.get(storage.removesuffix(MEMBERS).removesuffix(base.READS), IN_MEMORY))


RANGES: Final = tuple((prefix, prefix_end(prefix)) for prefix in (NAMESPACE, DROPPED, STORAGE, SETTING))
"""The keys of the catalog that ``begin`` reads."""


async def begin(engine: ManagedEngine, catalog: Catalog, *, again: bool = False) -> None:
    """Tell the engine how much history each existing or dropped namespace keeps. Call this when the server starts, and
    ``again`` after another program has changed the catalog."""
    with closing(Transaction(engine, "", tracked=False, read_only=True)) as transaction:
        transaction.use_store_time()
        known = catalog.records
        catalog.records = {}
        if (setting := await transaction.get(SYSTEM_NAMESPACE, SETTING)) is not None:
            _set_default(engine, catalog, setting.value)
        namespaces = await catalog.namespaces(transaction)
        for name, record in namespaces:
            catalog.follow_options(name, record)
        records = [(record.storage_of(name), record) for name, record in namespaces]
        kept = await catalog.all_dropped(transaction)
        records += [(dropped.namespace.storage, dropped.namespace) for _, dropped in kept]
        for storage, record in records:
            _keep(engine, catalog, storage, record)
            engine.indexes.declare(storage, index_definitions(record))
        before, catalog.owners = catalog.owners, {storage: record.owner for storage, record in records}
        for storage in before.keys() - catalog.owners.keys():
            _forget(engine, storage, has_collections=storage in known and known[storage].has_collections)
            catalog.forget_limits(storage)
        catalog.dropped_storages = {dropped.namespace.storage: DROPPED + key for key, dropped in kept}
        catalog.ends = [(dropped.until, DROPPED + key) for key, dropped in kept]
        heapify(catalog.ends)
        async for page in transaction.scan(SYSTEM_NAMESPACE, STORAGE, prefix_end(STORAGE)):
            for key, entry in page:
                # an entry with an expiry time belongs to a namespace that was removed permanently
                if entry.expires_at is not None:
                    _forget(engine, key[len(STORAGE) :], has_collections=entry.value == _WITH_MEMBERS)


def index_definitions(record: Namespace) -> list[Definition]:
    if not record.indexes:
        return []
    from kvql_server.catalog.index_forms import DeferredDefinition, simple_form

    definitions = []
    for index in record.indexes:
        compile_index = partial(_compiled, index, record)
        form = simple_form(index, record)
        deferred = None if form is None else cast(Definition, DeferredDefinition(index, form, compile_index))
        definitions.append(deferred or compile_index())
    return definitions


def _compiled(index: Index, record: Namespace) -> Definition:
    from kvql_server.sql.expressions.index_terms import definition

    return definition(index, record.fields, record.conversion)
