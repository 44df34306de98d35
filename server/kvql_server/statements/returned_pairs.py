"""Collect the pairs that GET, DELETE or DRY RUN returns, without holding all their values.

These statements must see all their pairs before they return the first, because the last can make them fail. Beyond a
share of the user's memory, only the keys are kept. The snapshot gives the values again while the client reads the rows.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from itertools import islice
from typing import Any, Final, TypeAlias

from kvql import errors
from kvql.language.names import counted
from kvql.result import Notice
from kvql_server.engines.base import SYSTEM_NAMESPACE, Entry, Snapshot
from kvql_server.engines.sizes import value_bytes
from kvql_server.request.context import Call
from kvql_server.request.pages import Pages
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.transaction import Transaction
from kvql_server.transaction.key_pages import PAGE_BYTES
from kvql_server.transaction.write_set import Mark

Rows: TypeAlias = list[tuple[Any, ...]]
Shown: TypeAlias = Callable[[Sequence[tuple[str, Any]]], Rows]
"""Makes rows of keys and their entries."""

_SHARE: Final = 8
"""The kept values may fill this part of the user's memory."""


class ReturnedPairs:
    """The pairs of one result. ``pairs`` has the size of each dropped value in the place of its entry."""

    def __init__(self, transaction: Transaction, call: Call, namespace: str, *, may_drop: bool = True) -> None:
        self._transaction = transaction
        self._call = call
        self._storage = transaction.storage(namespace)
        self._snapshot: Snapshot = transaction.snapshot
        self._room: int | None = None
        if may_drop and call.lane.account is not None and transaction.abilities.has_snapshots:
            # rows that an idempotency key can store must be a list
            self._room = max(call.lane.account.bytes_max // _SHARE, 8 * call.settings.outcome_bytes_max)
        self.pairs: list[tuple[str, Any]] = []
        self.dropped_bytes = 0

    def extend(self, pairs: Iterable[tuple[str, Entry | None]]) -> None:
        if self._room is None:
            self.pairs += pairs
            return
        for key, entry in pairs:
            # an own write has the revision 0, and is not in the snapshot
            size = value_bytes(entry.value) if entry is not None and entry.revision else 0
            if size > self._room:
                self.dropped_bytes += size
                self.pairs.append((key, size))
            else:
                self._room -= size
                self.pairs.append((key, entry))

    async def rows(
        self, shown: Shown, further: Sequence[tuple[Any, ...]] = (), *, commits: bool = False
    ) -> Rows | Pages:
        """Return the rows of the pairs, and then ``further``. Call this last, because ``Pages`` must be closed."""
        transaction, call = self._transaction, self._call
        if not self.dropped_bytes:
            if len(self.pairs) <= PIECE_ROWS:
                return [*shown(self.pairs), *further]
            return [row async for piece in call.work.pieces(self.pairs) for row in shown(piece)] + list(further)
        call.work.lengthen()
        check = None
        if not (commits or call.principal.local):  # a commit has guards for its rights
            await call.access.check_again(transaction, call.principal, call.work.turn)
            check = await call.access.check_for_cursor(transaction, call.principal)
        rows = Pages(self._pages(shown, list(further)), transaction.share().release)
        rows.check = check
        return rows

    async def _pages(self, shown: Shown, further: Rows) -> AsyncIterator[Rows]:
        pairs = iter(self.pairs)
        while True:
            page = []
            size = 0
            for key, kept in islice(pairs, PIECE_ROWS):
                page.append((key, kept))
                size += kept if type(kept) is int else 0
                if size >= PAGE_BYTES:
                    break
            if not page:
                break
            await self._call.work.turn()
            if rows := shown(await self._read_again(page)):
                yield rows
        if further:
            yield further

    async def _read_again(self, page: list[tuple[str, Any]]) -> list[tuple[str, Any]]:
        entries = await self._snapshot.get_many(self._storage, [key for key, kept in page if type(kept) is int])
        if None in entries:
            raise errors.error(errors.NO_SUCH_KEY, "a pair in the result was erased before it could be sent")
        found = iter(entries)
        return [(key, next(found) if type(kept) is int else kept) for key, kept in page]


class ExpiryChanges:
    """Counts the expiry times that a DRY RUN would change, because its rows show only values."""

    def __init__(self) -> None:
        self._count = 0

    def add(self, old: Entry | None, new: Entry | None) -> None:
        if new is not None and new.expires_at != (None if old is None else old.expires_at):
            self._count += 1

    async def add_all(self, transaction: Transaction, call: Call, mark: Mark) -> None:
        """Add the writes since a mark, in every namespace that the user has opened."""
        for name, reach in list(transaction.names.opened.items()):
            if name != SYSTEM_NAMESPACE and transaction.writes.of(transaction.storage(name)):
                async for key, old, new in transaction.reading.changes(name, mark, call.work.turn):
                    if reach is None or not reach.hides(key):
                        self.add(old, new)

    def notices(self) -> list[Notice]:
        hint = "to see the changes, run the statement in a transaction, then SHOW DIFF VERBOSE TRANSACTION and ROLLBACK"
        notice = Notice(f"{counted(self._count, 'expiry time')} would change", hint)
        return [notice.about(reason=errors.Reason.EXPIRY_CHANGES)] if self._count else []
