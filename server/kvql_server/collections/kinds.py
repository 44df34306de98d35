"""Open and copy a collection of any kind."""

from __future__ import annotations

from typing import Final

from kvql_server.collections.base import Collection, find
from kvql_server.collections.hashes import Hash
from kvql_server.collections.heads import Head
from kvql_server.collections.lists import List
from kvql_server.collections.sets import Set
from kvql_server.collections.sorted_sets import SortedSet
from kvql_server.collections.streams import Stream
from kvql_server.model.validation import is_head
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction

CLASSES: Final[dict[str, type[Collection]]] = {one.kind: one for one in (List, Set, SortedSet, Hash, Stream)}


async def open_any(
    transaction: Transaction, call: Call, namespace: str, key: str, *, writes: bool = False
) -> Collection | None:
    """Return the collection with this key, or None if the key is missing or has a plain value."""
    record, entry = await find(transaction, call, namespace, key, writes=writes)
    if entry is None or not is_head(entry.value):
        return None
    return CLASSES[Head.of(entry.value).kind](transaction, call, namespace, key, record, entry)


async def copy(source: Collection, namespace: str, key: str, facts: str = "") -> None:
    """Replace the value of another key by a copy of a collection."""
    transaction = source.transaction
    record, entry = await find(transaction, source.call, namespace, key, writes=True)
    if entry is not None:
        transaction.delete(namespace, key, effect=None)
    await type(source)(transaction, source.call, namespace, key, record, None).fill_from(source, facts)


async def rename(source: Collection, key: str) -> None:
    """Move a collection to another key of its namespace. The history links the two keys, for PURGE."""
    transaction = source.transaction
    await copy(source, source.namespace, key, await transaction.writing.facts_of_move(source.namespace, source.key))
    effect = transaction.writing.move_from(source.namespace, source.key)
    if transaction.statement_writes is not None:
        transaction.statement_writes.move_to(source.namespace, key, effect)
