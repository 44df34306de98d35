"""Let RESTORE bring back rows that are equal under a unique index, if that index has held them side by side.

An earlier release can have taken such rows for different, as with ``'a'`` and ``'a '`` in a ``char(4)``. Rows that
never existed together, or only before the index did, still conflict.
"""

from __future__ import annotations

from collections.abc import Hashable
from contextlib import closing
from typing import Any

from kvql_server.catalog.records import NAMESPACE, Index, Namespace, decode_entry
from kvql_server.engines.base import SYSTEM_NAMESPACE, Compacted, Snapshot
from kvql_server.statements.constraints.row_lookup import Table, Turn
from kvql_server.transaction import Transaction
from kvql_server.transaction.schema_converting_snapshot import as_it_was


async def readmit(
    transaction: Transaction, table: Table, index: Index, keys: list[str], revision: int, turn: Turn
) -> bool:
    """Allow some equal rows in the commit if they were equal at an earlier revision, too. Return whether they were."""
    known = table.definitions[index.name]
    entry: Any = (await transaction.reading.look_up(table.name, keys[:1]))[0]
    term = known.term(keys[0], entry.value)
    try:
        with closing(transaction.reading.snapshots.engine.snapshot(revision, pause=turn)) as earlier:
            terms = await _terms(earlier, table, index, keys)
    except Compacted:
        return False
    if term is None or terms != {term}:
        return False
    transaction.indexes.let_share(table.storage, known, term, keys)
    return True


async def _terms(earlier: Snapshot, table: Table, index: Index, keys: list[str]) -> set[str | None]:
    """Return the terms that some rows had in a unique index. Return none if the table had no such index."""
    defined = await earlier.get(SYSTEM_NAMESPACE, NAMESPACE + table.name)
    if defined is None:
        return set()
    then = Table(table.name, decode_entry(defined, Namespace))
    same = [one for one in then.uniques if _rule(then, one) == _rule(table, index)]
    if not same or then.storage != table.storage:
        return set()
    entries = await as_it_was(earlier, table.storage, table.record.conversion).get_many(table.storage, keys)
    term_of = then.definitions[same[0].name].term
    return {None if entry is None else term_of(key, entry.value) for key, entry in zip(keys, entries, strict=True)}


def _rule(table: Table, index: Index) -> Hashable:
    """Return what a unique index demands, whatever names it and its columns have."""
    columns: dict[tuple[str, ...], Hashable] = {(one.name,): (one.number, one.type) for one in table.record.fields}
    return index.condition, index.nulls_equal, *[columns.get(path, path) for path in index.paths]
