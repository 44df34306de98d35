"""Drop namespaces, restore them, and remove them permanently when they can no longer be restored.

DROP NAMESPACE leaves the pairs where they are. It only moves the entry of the namespace in the catalog to the list of
dropped namespaces. So DROP and RESTORE are equally fast for one pair and for a million, and RESTORE brings back
everything: pairs, settings and history. If a new namespace gets the same name, its pairs are stored under another
internal name.

``remove_due`` removes namespaces permanently: after DROP with PURGE, or when the time for RESTORE is over. If the store
is full, the module ``space`` removes some of them earlier.

Once a namespace has been removed, its commits disappear from SHOW HISTORY. Administrators can still see when it was
erased and by whom, but not its name.

If the disk would be full even without any history, DROP permanently removes a namespace of 256 KiB or more, with a
warning. A server then also removes the namespaces that were dropped earlier. If a purged namespace shares layers with
others, freeing its space needs room for one layer.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable
from datetime import timedelta
from heapq import heapify, nsmallest
from typing import Final

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.language.full_names import is_temporary, own_name
from kvql.language.names import sql_table
from kvql.result import Notice, Result, WarningNotice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NAMESPACE_LENGTH_MAX, Json, display
from kvql_server.catalog import view_names
from kvql_server.catalog.auth import ADMIN, refused, restoring
from kvql_server.catalog.records import (
    ADDED_COLUMNS,
    DROPPED,
    ERASED_VERSIONS,
    NAMESPACE,
    NEVER_RESTORED,
    PUBLIC,
    SEQUENCE,
    STORAGE,
    Catalog,
    Dropped,
    Namespace,
    Sequence,
    decode_entry,
    encode,
)
from kvql_server.engines import admin_interface, base
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.engines.base import SYSTEM_NAMESPACE, Conflict
from kvql_server.engines.definitions import ERASED_KEY
from kvql_server.model import commit_statement_format, validation
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request.context import Call
from kvql_server.sql.history import retention
from kvql_server.statements.admin import purged_results
from kvql_server.statements.admin.options import read_lag_notices
from kvql_server.transaction import Transaction

_LOG: Final = logging.getLogger("kvql.server")
_REMOVED_MAX: Final = 256
"""The number of namespaces that one commit removes. Each such commit passes over the history of all definitions."""
_LISTED_MAX: Final = 10
"""The maximum number of dropped namespaces that SHOW NAMESPACES lists in its notice."""


async def drop(transaction: Transaction, call: Call) -> Result:
    """Carry out ``DROP NAMESPACE [IF EXISTS] n [PURGE]``. With PURGE, the namespace cannot be restored. PURGE also
    works if the namespace was dropped before."""
    command = call.request.drop_namespace
    name, key = command.namespace, NAMESPACE + command.namespace
    found = await call.access.find(transaction, call.principal, name, ADMIN)
    # a session without a server may use a namespace that was never created, so the catalog has no entry to drop
    entry = None if found is None else await transaction.get(SYSTEM_NAMESPACE, key)
    if found is None or entry is None:
        from kvql_server.model import common_errors

        noun = "table" if command.table else "namespace"
        if command.purge and await _purge(transaction, call, name):
            return Result(notices=_remaining_values(call, noun, name))
        if command.if_exists:
            error = common_errors.as_missing(common_errors.missing_namespace(noun, name), noun, own_name(name))
            return Result(notices=[common_errors.skipped(error, call.dialect)])
        error = await call.access.no_such(transaction, call.principal, name, is_table=command.table)
        raise common_errors.as_missing(error, noun, own_name(name))
    if not found.fields and not found.readers:
        return Result(notices=await put_away(transaction, call, name, {}, purge=command.purge))
    from kvql_server.statements.admin.tables import dropping, schema

    if command.table and found.query is not None:
        raise schema.wrong_kind(name, schema.TABLE, schema.kind_of(found))
    await dropping.namespaces(changes := schema.Schema(transaction, call), [name], cascade=False, purge=command.purge)
    return changes.result()


def list_storages(transaction: Transaction, storages: list[str]) -> None:
    """Record in the commit that it drops these storages."""
    if storages:
        transaction.writes.statements = commit_statement_format.with_storages(
            transaction.writes.statements, tuple(storages)
        )


async def put_away(
    transaction: Transaction,
    call: Call,
    name: str,
    sequences: dict[str, Sequence],
    *,
    purge: bool,
    storages: list[str] | None = None,
) -> list[Notice]:
    """Move the record of a namespace on which nothing depends to the dropped ones, together with its sequences. To
    drop many, collect their ``storages``, and call ``list_storages`` once."""
    entry = await transaction.get(SYSTEM_NAMESPACE, key := NAMESPACE + name)
    assert entry is not None
    found = decode_entry(entry, Namespace)
    keep_us = 0 if purge else retention.of(found, call.engine.history_defaults)[0]
    now, storage = call.commit_time(), found.storage_of(name)
    files = admin_interface.archiving(call.engine)
    gives_way = bool(keep_us) and files is not None and any(map(files.needs_space_of, found.storages(storage)))
    if gives_way:
        keep_us = 0
    record = msgspec.structs.replace(found, storage=storage, created_at=found.created_at or entry.created_at)
    number = now
    while await transaction.get(SYSTEM_NAMESPACE, kept := f"{DROPPED}{name}/{number:020}") is not None:
        # another namespace of this name was dropped in the same microsecond, so count this DROP a microsecond later
        number += 1
    transaction.delete(SYSTEM_NAMESPACE, key)
    view = record.materialized
    needed = view.reads if view else [one.parent for one in record.foreign_keys]
    tables = {one: table for one in needed if (table := await call.access.catalog.namespace(transaction, one))}
    parents = {one: table.identity(one) for one, table in tables.items()}
    if view and len(tables) == len(needed):
        record = record.with_query(view_names.with_all_columns(view, [one.fields for one in tables.values()]))
    dropped = Dropped(record, now + keep_us if keep_us else 0, sequences, parents)
    transaction.put(SYSTEM_NAMESPACE, kept, encode(dropped), None)
    transaction.put(SYSTEM_NAMESPACE, STORAGE + storage, Json.dump({}), None)
    if storages is None:
        list_storages(transaction, [storage])
    else:
        storages.append(storage)
    if gives_way:
        return [
            WarningNotice(f"the disk is full, so {found.noun} {name} was removed permanently and cannot be restored")
        ]
    if purge:
        return _remaining_values(call, found.noun, name)
    if not keep_us or not call.dialect.suggests_undo:
        return []
    time = display(timedelta(microseconds=keep_us))
    if call.settings.max_bytes:
        time += ", unless the store becomes full"
    return [Notice(f"{found.noun} {name} dropped; it can be restored for {time}", restoring(name))]


def _remaining_values(call: Call, noun: str, name: str) -> list[Notice]:
    """Return a notice if the engine can't erase a purged namespace at once."""
    if not call.engine.abilities.keeps_purged_values or is_temporary(name):
        return []
    start = f"{noun} {name} dropped, but its values remain"
    if not call.engine.abilities.rewrites_files:
        return [Notice(f"{start} in MongoDB for the longest history period of any namespace, and at least an hour")]
    return [Notice(f"{start} in etcd until it is compacted and defragmented; new backups don't contain them")]


async def _purge(transaction: Transaction, call: Call, name: str) -> bool:
    """Let ``remove_due`` permanently remove the dropped namespaces of this name. Only their owner and administrators
    can do this. Return False if the user can remove none."""
    found = [key async for key, _ in call.access.dropped(transaction, call.principal, name)]
    for key in found:
        entry = await transaction.get(SYSTEM_NAMESPACE, key)
        assert entry is not None
        record = msgspec.structs.replace(decode_entry(entry, Dropped), until=0)
        transaction.put(SYSTEM_NAMESPACE, key, encode(record), None)
        await call.work.turn()
    return bool(found)


async def restore(transaction: Transaction, call: Call) -> Result:
    """Carry out ``RESTORE NAMESPACE n [AS m]``. If several dropped namespaces have this name, restore the one that was
    dropped last."""
    command = call.request.restore_namespace
    name, new = command.namespace, command.name or command.namespace
    validation.check_known(name)
    transaction.guard(SYSTEM_NAMESPACE, f"{DROPPED}{name}/", prefix_end(f"{DROPPED}{name}/"))
    found = await anext(call.access.dropped(transaction, call.principal, name), None)
    if found is None:
        raise errors.error(
            errors.NO_SUCH_NAMESPACE,
            f"there is no dropped namespace {name}",
            hint="SHOW NAMESPACES lists the namespaces that can be restored",
            part=pb.PART_NAMESPACE,
        )
    try:
        (validation.check_known if found[1].namespace.fields or not name.isalnum() else validation.check_namespace)(new)
        await _check_free(transaction, call, name, new)
    except Error as e:
        if command.name:
            e.item, e.part = 1, pb.PART_NAME
        raise
    key, dropped = found
    record = dropped.namespace
    if record.storage == new:
        record = msgspec.structs.replace(record, storage="")
        transaction.delete(SYSTEM_NAMESPACE, STORAGE + new)
    transaction.delete(SYSTEM_NAMESPACE, key)
    owner = await call.access.catalog.user(transaction, record.owner)
    subject = await call.access.subject(transaction, call.principal)
    # if the owner no longer exists, the namespace belongs to the user who restores it
    if not call.principal.local and (owner is None or owner.id != record.owner_id):
        record = msgspec.structs.replace(record, owner=subject.name, owner_id=subject.id)
    notices = []
    if PUBLIC in record.options:
        hint = f"ALTER NAMESPACE {sql_table(new)} SET (public = TRUE)"
        notices = [Notice(f"{record.noun} {new} is no longer public", hint)]
    notices += read_lag_notices(new, record)
    options = {name: value for name, value in record.options.items() if name not in NEVER_RESTORED}
    record = msgspec.structs.replace(record, options=options)
    transaction.put(SYSTEM_NAMESPACE, NAMESPACE + new, encode(record), None)
    if record.fields or "." in new:
        from kvql_server.statements import queue_rules
        from kvql_server.statements.admin.schemas import restoring as needs
        from kvql_server.statements.admin.tables import dropping, schema

        changes = schema.Schema(transaction, call)
        await needs.ensure_schema(changes, new)
        await needs.ensure_enums(changes, new)
        await dropping.restored(changes, name, new, dropped)
        notices += changes.notices
        notices += queue_rules.notices_after_drop(new, record)
    return Result(notices=notices)


async def _check_free(transaction: Transaction, call: Call, name: str, new: str) -> None:
    """Check that the name ``new`` is free for a namespace. Raise 42P06 if a namespace has it, or 42501 if the user may
    not read that namespace."""
    taken = await call.access.catalog.namespace(transaction, new)
    if taken is None:
        return
    hint = restoring(name, _another(new))
    if await call.access.find(transaction, call.principal, new) is None:
        raise refused(new, hint)
    from kvql_server.model import common_errors

    raise common_errors.duplicate_namespace(taken.noun, new, hint)


def _another(name: str) -> str:
    return f"{name[: NAMESPACE_LENGTH_MAX - 1]}2"


async def listed(transaction: Transaction, call: Call) -> list[Notice]:
    """Return a notice for SHOW NAMESPACES, which lists the dropped namespaces that the user can restore."""
    names: dict[str, None] = {}
    async for key, _ in call.access.dropped(transaction, call.principal):
        names[key.split("/")[1]] = None
        if len(names) > _LISTED_MAX:
            break
        await call.work.turn()
    if not names:
        return []
    first, *_ = shown = sorted(names)[:_LISTED_MAX]
    is_free = await call.access.catalog.namespace(transaction, first) is None
    more = ", …" if len(names) > _LISTED_MAX else ""
    message = f"dropped namespaces that can be restored: {', '.join(shown)}{more}"
    return [Notice(message, restoring(first, "" if is_free else _another(first)))]


async def finish_purge(call: Call, writes: Iterable[base.Write]) -> None:
    """Remove the namespaces that a commit has purged. ``writes`` are its changes to the catalog. Raise 53100 if their
    values must stay in the files for now."""
    catalog = call.access.catalog
    while await remove_due(call.engine, catalog, call.work.turn) and catalog.ends and catalog.ends[0][0] == 0:
        await call.work.pause()
    names = [
        write.key.removeprefix(DROPPED)
        for write in writes
        if isinstance(write, base.Put) and write.key.startswith(DROPPED)
    ]
    if call.engine.abilities.keeps_purged_values and all(map(is_temporary, names)):
        return  # a temporary table isn't worth a checkpoint of the whole store in etcd
    try:
        if (files := admin_interface.rewriting(call.engine)) is not None:
            await files.finish_purge(call.work.pause)
    except base.StoreFull as e:
        message = f"the namespace was dropped, but its data is still on disk: {e}"
        raise errors.error(errors.DISK_FULL, message, hint="free some disk space so that the data can be erased") from e


async def remove_due(engine: ManagedEngine, catalog: Catalog, pause: base.Pause = base.at_once) -> bool:
    """Permanently remove some dropped namespaces that can no longer be restored: those whose time for RESTORE ended
    first. Return whether there may be more to remove now.

    They stay in ``catalog.ends`` until the commit. Otherwise, a PURGE would report success while the upkeep or another
    session is still removing its namespace. If two callers remove the same one, the second gets a conflict.
    """
    if not catalog.ends:
        return False
    transaction = Transaction(engine, "")
    try:
        if catalog.ends[0][0] > transaction.store_time:
            return False
        # delete expired pairs in small batches before the commit below, which would otherwise delete all of them at
        # once
        if engine.expire_due():
            return True
        due = [end for end in nsmallest(_REMOVED_MAX, catalog.ends) if end[0] <= transaction.store_time]
        # the history shows who erased a table, so one commit removes only the tables of one user
        users = [await _eraser_of(transaction, key) for _, key in due]
        transaction.user = next(filter(None, users), "")
        due = [end for end, user in zip(due, users, strict=True) if user in ("", transaction.user)]
        if await _remove(transaction, engine, catalog, [key for _, key in due], pause):
            catalog.ends = list(set(catalog.ends).difference(due))
            heapify(catalog.ends)
        return True  # after a conflict, the same ones are due again
    except base.StoreFull as e:
        _LOG.warning("could not remove a dropped namespace yet: %s", e)
        return False
    finally:
        transaction.close()


async def _eraser_of(transaction: Transaction, key: str) -> str:
    """Return the user who dropped or purged the namespace with this record, or "" if it is gone or was temporary."""
    entry = await transaction.get(SYSTEM_NAMESPACE, key)
    return "" if entry is None or is_temporary(key.removeprefix(DROPPED)) else entry.updated_by


async def _remove(
    transaction: Transaction, engine: ManagedEngine, catalog: Catalog, keys: list[str], pause: base.Pause
) -> bool:
    """Remove dropped namespaces and their pairs permanently. Return False if this commit conflicts with another one."""
    storages: dict[str, Namespace] = {}
    purged: dict[str, base.Entry] = {}
    for key in keys:
        entry = await transaction.get(SYSTEM_NAMESPACE, key)
        if entry is None:
            continue  # the namespace was restored meanwhile, so there is nothing to remove
        record = decode_entry(entry, Dropped)
        storage = record.namespace.storage
        storages[storage] = record.namespace
        if not record.until and not is_temporary(storage):
            purged[key] = entry
        for one in record.namespace.storages(storage):
            engine.forget(one)
            transaction.clear(one)
        engine.forget(reads := base.reads_storage(storage))
        if await transaction.snapshot.count(reads, pause):
            transaction.clear(reads)
        transaction.delete(SYSTEM_NAMESPACE, key)
        transaction.delete(SYSTEM_NAMESPACE, SEQUENCE + storage)
        gaps = f"{ERASED_VERSIONS}{storage}/"
        for name in [
            name async for page in transaction.look(SYSTEM_NAMESPACE, gaps, prefix_end(gaps)) for name in page.keys
        ]:
            transaction.delete(SYSTEM_NAMESPACE, name)
        if record.namespace.fields:
            transaction.delete(SYSTEM_NAMESPACE, ADDED_COLUMNS + storage)
        for sequence in record.sequences.values():
            from kvql_server.transaction.sequence_jumps import delete_counter  # not needed at start-up

            delete_counter(transaction, sequence.counter)
        for layout in record.namespace.layouts:
            transaction.delete(SYSTEM_NAMESPACE, layout.marker)
    if purged:
        await purged_results.erase(transaction, purged, pause)
    if not all(map(is_temporary, storages)):
        transaction.put(SYSTEM_NAMESPACE, ERASED_KEY, None, None)
        transaction.writes.lists_storages = False  # the commit stays in the history, and must not name the tables
    # After a restart, the server may read the removed pairs from the log again. These records tell it to ignore them.
    # They come last, because the first one takes all these namespaces out of the history (``engines.definitions``).
    for storage, namespace in storages.items():
        transaction.put(
            SYSTEM_NAMESPACE, STORAGE + storage, retention.removal_mark(namespace), transaction.time + base.HISTORY_US
        )
    if storages and isinstance(await transaction.commit_own_records(), Conflict):
        return False
    for storage in storages:
        catalog.owners.pop(storage, None)
        catalog.records.pop(storage, None)
        catalog.dropped_storages.pop(storage, None)
        catalog.forget_limits(storage)
    return True
