"""Read and write the pairs of one collection in a transaction. The caller must have read its head, as their guard."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import nullcontext
from typing import Any, Final

from kvql_server.collections import layout
from kvql_server.engines.base import Entry, Order, Page, Put, members_storage
from kvql_server.engines.errors import Unusual
from kvql_server.engines.sizes import run_bytes
from kvql_server.request.context import Work
from kvql_server.transaction import Transaction
from kvql_server.transaction.write_set import has_none

Placed = tuple[str, Any]
"""The place of a member, and the value of its pair."""
PAGE: Final = 256
_FIRST_PAGE: Final = 4
_LAST_PAGE: Final = 64
_SPARSE_PAGES: Final = 8
"""Among many removed members, a scan stays with short pages for so long, because they skip each gap."""
_SHORT_PAGES: Final = 3
_NO_SHIELD: Final = nullcontext()


class MemberPairs:
    """The pairs that belong to one key, by their places. This class does not change the head."""

    __slots__ = ("_prefix", "_transaction", "_watch", "_work", "key", "storage")

    def __init__(self, transaction: Transaction, work: Work, storage: str, key: str) -> None:
        self._transaction = transaction
        self._work = work
        self._watch = transaction.writing.watch_heads(storage)
        self._prefix = key + layout.SEPARATOR
        self.storage = members_storage(storage)
        self.key = key

    @property
    def is_written(self) -> bool:
        return self.key in self._watch.changed or self.storage in self._transaction.writes.cleared

    async def get(self, places: Sequence[str]) -> list[Any]:
        """Return the values at some places; None for missing ones."""
        return [None if entry is None else entry.value for entry in await self.entries(places)]

    async def entries(self, places: Sequence[str]) -> list[Entry | None]:
        reading = self._transaction.reading
        writes = self._transaction.writes
        found: list[Entry | None] = []
        for at in range(0, len(places), PAGE):
            if at:
                await self._work.turn()
            keys = [self._prefix + place for place in places[at : at + PAGE]]
            if self.storage in writes.cleared or not has_none(writes.of(self.storage), keys):
                found += await reading.look_up(self.storage, keys)
            else:  # in one read of the layers
                found += await reading.stored(self.storage, keys)
        return found

    async def pages(
        self, start: str = "", end: str = layout.AFTER, *, reverse: bool = False
    ) -> AsyncIterator[list[Placed]]:
        """Yield the pairs from the place ``start`` up to, but not including, ``end``. No page is empty."""
        if start >= end:
            return
        order: Order = "reverse" if reverse else "key"
        start = self._prefix + start
        end = self._prefix + end
        if self.is_written:
            pages = self._transaction.look(self.storage, start, end, order)
        else:
            pages = self._committed(start, end, order)
        count = 0
        cut = len(self._prefix)
        async for page in pages:
            if len(page):
                yield [(key[cut:], entry.value) for key, entry in page]
            count += 1
            if count > _SHORT_PAGES:
                self._lengthen()
            await self._work.turn()

    async def _committed(self, start: str, end: str, order: Order) -> AsyncIterator[Page]:
        """Scan the snapshot, and begin with smaller pages than the engine would: most commands need one member."""
        snapshot = self._transaction.snapshot
        direct = snapshot.direct(_NO_SHIELD)
        limit = _FIRST_PAGE
        was_refused = False
        count = 0
        while direct is not None and limit < PAGE:
            try:
                keys, entries, following = direct.short_page(self.storage, start, end, order, limit)
            except Unusual:
                if was_refused:
                    break
                was_refused = True  # a server refuses some reads only so that other requests can run
                await self._work.turn()
                continue
            was_refused = False
            yield Page(keys, entries)
            if following is None:
                return
            if order == "reverse":
                end = following
            else:
                start = following
            count += 1
            if len(keys) == limit or limit < _LAST_PAGE or count > _SPARSE_PAGES:
                limit *= 4
        async for page in snapshot.scan(self.storage, start, end, order):
            yield page

    def put(self, place: str, value: Any, facts: str = "") -> None:
        self._watch.changed.add(self.key)
        self._transaction.writing.put(
            self.storage, self._prefix + place, value, None, is_checked=True, effect=None, facts=facts
        )

    def delete(self, place: str) -> None:
        self._watch.changed.add(self.key)
        self._transaction.writing.delete(self.storage, self._prefix + place, effect=None)

    async def make_room(self) -> None:
        """Call this after each ``PAGE`` writes, so that other requests run, and the writes can spill."""
        await self._work.turn()
        await self._transaction.writing.spill_ahead(PAGE, self._work)

    def _lengthen(self) -> None:
        self._work.lengthen()
        writes = self._transaction.writes
        if writes.held is None and not self._transaction.is_block:
            writes.held = self._work.held

    async def delete_all(self) -> None:
        transaction = self._transaction
        self._lengthen()
        start, end = layout.key_range(self.key)
        if self.key in self._watch.changed:
            await self._delete_keys(self._own_keys(start, end))
        self._watch.changed.add(self.key)
        if self.storage not in transaction.writes.cleared:
            async for page in transaction.snapshot.scan(self.storage, start, end):
                await self._work.turn()
                if transaction.abilities.commits_bulk:  # an ordinary commit would keep the old values in memory
                    size = run_bytes(page.keys, [entry.value for entry in page.entries])
                    transaction.writes.weigh(size)
                    transaction.writes.members_bytes += size
                await self._delete_keys(page.keys)

    def _own_keys(self, start: str, end: str) -> list[str]:
        own = self._transaction.writes.of(self.storage)
        if isinstance(own, dict):
            return [key for key, write in own.items() if start <= key < end and isinstance(write, Put)]
        return [write.key for _, writes in own.pages(start, end) for write in writes if isinstance(write, Put)]

    async def _delete_keys(self, keys: Sequence[str]) -> None:
        for at in range(0, len(keys), PAGE):
            await self.make_room()
            self._transaction.writing.delete_many(self.storage, keys[at : at + PAGE], is_checked=True, effect=None)

    async def expiry(self) -> int | None:
        """Return the time at which ``expiring`` will remove the members."""
        with self._transaction.names.unrestricted():
            entry = await self._transaction.get(self.storage, layout.EXPIRY_BY_KEY + self.key)
        return entry.value if entry is not None and isinstance(entry.value, int) else None

    async def set_expiry(self, time: int | None) -> None:
        earlier = await self.expiry()
        if earlier == time:
            return
        writing = self._transaction.writing
        with self._transaction.names.unrestricted():  # these keys do not begin with the collection's
            if earlier is not None:
                writing.delete(self.storage, layout.expiry_key(earlier, self.key), effect=None)
            if time is None:
                writing.delete(self.storage, layout.EXPIRY_BY_KEY + self.key, effect=None)
                return
            writing.put(self.storage, layout.expiry_key(time, self.key), self.key, None, is_checked=True, effect=None)
            writing.put(self.storage, layout.EXPIRY_BY_KEY + self.key, time, None, is_checked=True, effect=None)
