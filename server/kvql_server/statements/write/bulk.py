"""Give the writes of a statement to its transaction, or, if they are very many, to a bulk commit of the engine.

A bulk commit needs little memory, but the transaction cannot read its writes. So it is only for a statement that is a
transaction of its own, and that returns no rows.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from kvql.changes import of_table
from kvql_server.engines.sizes import run_bytes
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.transaction.bulk_writes import BulkWrites

BYTES_MIN = 8 << 20
"""The memory of the pairs from which a statement makes a bulk commit."""


def is_possible(transaction: Transaction, call: Call) -> bool:
    """Return whether the statement may make a bulk commit. Quotas are checked only for ordinary ones."""
    is_alone = call.lane.transaction is None and not call.request.mode and transaction.is_tracked
    is_alone = is_alone and not transaction.has_checks
    return is_alone and call.engine.abilities.commits_bulk and not (call.space is not None and call.space.is_limited)


def begin(transaction: Transaction, call: Call, namespace: str) -> BulkWrites | None:
    from kvql_server.transaction.bulk_writes import BulkWrites

    return BulkWrites.begin(call.engine, transaction, namespace, call.temporary_file)


class Writes:
    """The writes of a statement to one namespace, each to another key. Call ``end`` after the last ones."""

    def __init__(
        self, transaction: Transaction, call: Call, namespace: str, *, may_be_bulk: bool, ascend: bool
    ) -> None:
        """``ascend`` promises keys in ascending order."""
        self._ascend = ascend
        self._transaction, self._call, self._namespace = transaction, call, namespace
        self._waits = may_be_bulk and is_possible(transaction, call)
        """Whether writes are held back, because it is not known yet which kind of commit they get."""
        self._pages: list[tuple[Any, ...]] = []
        self._bytes = 0

    async def add(
        self, keys: Sequence[str], values: Sequence[Any] | None, ends: Sequence[int | None], olds: Sequence[Any]
    ) -> None:
        """Replace the pairs ``olds``, or remove them if there are no ``values``. ``ends`` are the times of expiry."""
        self._pages.append((keys, values, ends, olds))
        if self._waits:
            self._bytes += run_bytes(keys, values or [old.value for old in olds])
            if self._bytes < BYTES_MIN:
                return
            self._waits = False
            if (writes := begin(self._transaction, self._call, self._namespace)) is not None:
                writes.keys_ascend = self._ascend
        await self._hand_over()

    async def end(self) -> None:
        await self._hand_over()
        if self._transaction.bulk is not None:
            self._transaction.bulk.finish(self._call.work.check)

    async def _hand_over(self) -> None:
        transaction, namespace, pages, self._pages = self._transaction, self._namespace, self._pages, []
        for keys, values, ends, olds in pages:
            if transaction.bulk is not None:
                transaction.bulk.write(keys, values, ends, olds)
                deleted = len(keys) if values is None else 0
                transaction.count_unlisted(of_table(namespace, updated=len(keys) - deleted, deleted=deleted))
                continue
            for at, key in enumerate(keys):
                if not at % 64:
                    await self._call.work.turn()
                if values is None:
                    transaction.delete(namespace, key)
                else:
                    transaction.put(namespace, key, values[at], ends[at])
