"""Overwrite pairs that statements see as expired, but that can't be removed yet.

After a jump of the system clock (see ``system.clock``), a pair can have expired for statements, but not by the store's
clock. It stays in its table, in case the system clock turns out to be wrong. Guards treat it as absent. If a commit
reuses its key or one of its unique values, that commit deletes it, so its value moves to the history. A separate commit
for the expiry would conflict with the very transaction that needs it.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from kvql_server.engines.base import Clear, Delete, Put, Transaction, Unchanged, Write
from kvql_server.engines.unique import Check

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.store import Store


def with_deletions(store: Store, transactions: Sequence[Transaction]) -> Iterator[Transaction]:
    """Yield the transactions, each beginning with the deletion of the hidden pairs that are in its way."""
    written: set[tuple[str, str]] = set()  # an earlier transaction of the batch may bring a key back to life
    for transaction in transactions:
        time = transaction.time or store.clock.statement_time()
        cleared = {write.namespace for write in transaction.writes if isinstance(write, Clear)}
        hidden = find_displaced(store, transaction.writes, cleared, time)
        deletions = [Delete(pair.namespace, pair.key) for pair in hidden if (pair.namespace, pair.key) not in written]
        written.update((write.namespace, write.key) for write in transaction.writes if isinstance(write, Put))
        yield replace(transaction, writes=[*deletions, *transaction.writes]) if deletions else transaction


def find_displaced(store: Store, writes: Sequence[Write], cleared: Container[str], time: int) -> Iterator[Unchanged]:
    """Find the pairs that are hidden at ``time``, and whose key or unique value is taken by one of the writes.

    Each pair is yielded as the guard that it hasn't changed. ``cleared`` has the namespaces that the commit empties.
    """
    check = Check(store.indexes, lambda *_: None, cleared, store.clock.now())
    candidates: set[tuple[str, str]] = set()
    for write in writes:
        if isinstance(write, Put) and write.namespace not in cleared:
            candidates.update((write.namespace, key) for key in (write.key, *check.holders(write)))
    for namespace, key in sorted(candidates):
        entry = store.current(namespace, key)
        if entry is not None and entry.expires_at is not None and entry.expires_at <= time:
            yield Unchanged(namespace, key, entry.revision)
