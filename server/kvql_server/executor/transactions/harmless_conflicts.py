"""Let a transaction accept newer versions of pairs that it has read, if the changes don't affect it.

These changes are harmless:

- A table has a different comment, different views or different indexes.
- A table that the transaction doesn't write has additional foreign keys.
- A parent row has changed, but still has the referenced values.

The guard then names the new revision, so any further change fails the commit.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from kvql_server.catalog.records import NAMESPACE, Index, Namespace, decode_entry
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Snapshot
from kvql_server.request.running_request import Work
from kvql_server.transaction import Transaction
from kvql_server.transaction.read_set import Reads

Records = Mapping[str, Entry | None]
"""For READ COMMITTED: the records of the catalog as the transaction's writes have read them."""


async def renew_now(transaction: Transaction, work: Work, records: Records | None = None) -> None:
    newer = transaction.snapshots.newer()
    if newer is None and records is None:
        return
    try:
        await renew(transaction, transaction.snapshot if newer is None else newer.snapshot, work, records)
    finally:
        if newer is not None:
            newer.release()


async def renew(transaction: Transaction, newest: Snapshot, work: Work, records: Records | None = None) -> None:
    await transaction.guards.renew_parents(newest, work.turn)
    reads = transaction.guards.reads
    if _defines(transaction) and not transaction.reads_committed:
        return
    written = {*transaction.writes.writes, *transaction.writes.cleared}
    for key in transaction.guards.catalog_keys:
        new = await newest.get(SYSTEM_NAMESPACE, key) if key.startswith(NAMESPACE) else None
        if new is None or new.revision == reads.keys[SYSTEM_NAMESPACE, key]:
            continue
        if transaction.writes.write(SYSTEM_NAMESPACE, key) is not None:
            continue
        old = await transaction.snapshot.get(SYSTEM_NAMESPACE, key) if records is None else records.get(key)
        if old is not None and is_harmless(transaction, key, old, new, written, reads):
            reads.keys[SYSTEM_NAMESPACE, key] = new.revision


def _defines(transaction: Transaction) -> bool:
    """Return whether the transaction has written a definition, which can copy anything from another one."""
    return any(key.startswith(NAMESPACE) for key in transaction.writes.of(SYSTEM_NAMESPACE))


def is_harmless(
    transaction: Transaction, key: str, old: Entry, new: Entry, written: Collection[str], reads: Reads
) -> bool:
    """Return whether the statements with these written storages and reads also fit the new record of a table.
    None of them may have written this record."""
    before = decode_entry(old, Namespace)
    after = decode_entry(new, Namespace)
    storage = before.storage_of(key.removeprefix(NAMESPACE))
    is_written = storage in written
    if not is_written:
        after = _without_new_constraints(transaction, before, after, written)
    if transaction.abilities.is_only_server:  # then a commit changes and checks the indexes that exist at its time
        after = _with_old_indexes(before, after, also_unique=transaction.reads_committed or not is_written)
    is_used = is_written or _defines(transaction) or any(parent.storage == storage for parent in reads.parents)
    before = _essence(before)
    after = _essence(after)
    if transaction.reads_committed and not is_used:
        return all(getattr(before, one) == getattr(after, one) for one in ("storage", "grants", "foreign_keys"))
    return before == after


def _with_old_indexes(before: Namespace, after: Namespace, *, also_unique: bool) -> Namespace:
    """Undo CREATE INDEX and DROP INDEX in a record, unless another index has changed."""

    def needed(record: Namespace) -> list[Index]:
        return [one for one in record.indexes if one.constraint or (one.unique and not also_unique)]

    return replace(after, indexes=before.indexes) if needed(before) == needed(after) else after


def _without_new_constraints(
    transaction: Transaction, before: Namespace, after: Namespace, written: Collection[str]
) -> Namespace:
    """Undo new foreign keys from or to a table in its record, unless the transaction has written their parents."""
    old = {one.name for one in before.constraints}
    new = [one for one in after.foreign_keys if one.name not in old and transaction.storage(one.parent) not in written]
    indexes = {one.index_name for one in new}
    return replace(
        after,
        constraints=tuple([one for one in after.constraints if one not in new]),
        indexes=tuple([one for one in after.indexes if one.name not in indexes]),
        children=tuple([one for one in after.children if one in before.children]),
    )


def _essence(record: Namespace) -> Namespace:
    return replace(
        record,
        comment="",
        readers=(),
        refresh=record.refresh and "any",  # the guards of the rows decide
        fields=tuple([replace(one, comment="") for one in record.fields]),
        indexes=tuple([replace(one, comment="") for one in record.indexes]),
        constraints=tuple([replace(one, comment="", not_valid=False) for one in record.constraints]),
    )
