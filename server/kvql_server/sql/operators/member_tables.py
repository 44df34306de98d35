"""Read ``MEMBERS OF ns`` as a table in which a key occurs once for each member of its collection.

So the planner needs nothing new: it narrows the keys, and the names of ``scope.MEMBER_COLUMNS`` read the entries. The
table is never *current*, which keeps indexes, columns and prepared functions away from it.

A member counts only if its head is visible. That one test covers rights and expiry, and the head is the guard.

``key.type``, ``key.ttl`` and ``key.expires_at`` describe the whole collection, and the other metadata describes the
member. A list item keeps its position when others are removed, so positions can have gaps. Counting members is fast,
and so is finding or sorting list items by ``member``.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Mapping, Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Any, Final

from kvql_server.catalog.records import Namespace
from kvql_server.collections import layout, rows
from kvql_server.collections.heads import LIST, Head
from kvql_server.engines.base import Entry, Order, Page, members_storage
from kvql_server.model.validation import is_head
from kvql_server.sql.expressions.access_path import Path
from kvql_server.sql.history import as_of
from kvql_server.sql.operators.base import Batches, Operator
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.operators.sources import Scan, keys_in
from kvql_server.sql.operators.tables import Table
from kvql_server.transaction import Transaction
from kvql_server.transaction.interfaces import Decided

if TYPE_CHECKING:
    from kvql_server.sql.expressions.trees import Slot
    from kvql_server.sql.operators.subqueries import Subquery
    from kvql_server.sql.scans.index_choice import Lookup
    from kvql_server.sql.scans.indexed import Rows
    from kvql_server.sql.scans.pushdown import Pushed

_PAGE: Final = 256
"""So many members are decoded before other requests can run."""
_FIRST_PAGE: Final = 4
_POSITION_MAX: Final = 5 * 10**18 - 1


class MemberTable(Table):
    """The members of the collections in ``heads``. ``before`` has the transaction's writes to members, if the statement
    must not see the later ones."""

    of_members = True

    def __init__(self, transaction: Transaction, heads: Table, size: int, before: Decided | None) -> None:
        record = heads.record
        # the columns and indexes of the namespace are not those of its members
        plain = Namespace(record.owner, record.options, storage=record.storage, since=record.since)
        super().__init__(transaction, heads.namespace, plain, heads.reader, size)
        self.name = heads.name
        self.is_current = False
        self.repeats_keys = True
        self.shown = f"{heads.shown}, the members"
        self.heads = heads
        self._storage = members_storage(transaction.storage(heads.namespace))
        self._decided = before

    def freeze(self, earlier: Decided | None = None) -> Decided:
        self.heads.freeze(earlier)
        self._decided = self._decided or self._transaction.reading.decided(self._storage)
        return self._decided

    def read(
        self,
        path: Path,
        order: Order,
        lookup: Lookup | None = None,
        pushed: Pushed | None = None,
        rows: Rows | None = None,
        *,
        may_stop: bool = False,
    ) -> AsyncIterator[Page]:
        """Yield the members by key, and those of one collection in its own order."""
        self.freeze()
        return self._in_range(path) if path.keys is None else self.of_keys(path, Items(self))

    async def of_keys(self, path: Path, items: Items) -> AsyncIterator[Page]:
        async for found in self.heads.read(path, "key"):
            for key, entry in found:
                if not is_head(entry.value):
                    continue
                head = Head.of(entry.value)
                tag = layout.TAGS[head.kind]
                wanted = items if head.kind == LIST else Items(self)
                async for page in self._of_one(key, head.low or tag, (head.high or tag) + layout.AFTER, wanted):
                    yield _decoded(page, {key: entry})

    async def _of_one(self, key: str, low: str, high: str, items: Items) -> AsyncIterator[Page]:
        prefix = key + layout.SEPARATOR
        received = items.received
        enough = 0 if received is None else received.count + received.wanted
        for start, end in items.places(low, high):
            async for page in self._pairs(prefix + start, prefix + end, items.order):
                yield page
                if received is not None and received.count >= enough:
                    return

    async def _in_range(self, path: Path) -> AsyncIterator[Page]:
        self.heads.note_range(path)
        if isinstance(self.reader, as_of.AsOf):
            await self.reader.check_kept(self.namespace, path)
        if self.heads.is_current:
            self._transaction.guard(self.namespace, path.start, path.end)
        if not self.heads.record.has_collections:
            return
        for start, end in self._transaction.readable(self.namespace, path.start, path.end):
            async for page in self._pairs(*rows.pair_range(start, end)):
                keys = [key for key in dict.fromkeys(map(rows.key_in, page.keys)) if path.holds(key)]
                found = zip(keys, await self.heads.get_many(self.namespace, keys), strict=True)
                yield _decoded(page, {key: one for key, one in found if one is not None and is_head(one.value)})

    async def _pairs(self, start: str, end: str | None, order: Order = "key") -> AsyncIterator[Page]:
        if end is not None and end <= start:
            return
        if isinstance(self.reader, as_of.AsOf):
            pages = self.reader.of_storage(self._storage).scan(self.namespace, start, end, order)
        else:
            pages = self._transaction.look(self._storage, start, end, order, self._decided)
        size = _FIRST_PAGE
        async for page in pages:
            at = 0
            while at < max(1, len(page)):  # an empty page lets others run, too
                yield Page(page.keys[at : at + size], page.entries[at : at + size])
                at += size
                size = min(8 * size, _PAGE)


class Items:
    """The items that a scan needs of each list; it may get more. ``planning.list_scan_pushdown`` chooses them."""

    def __init__(self, table: MemberTable) -> None:
        self._table = table
        self._low = -_POSITION_MAX
        self._high = _POSITION_MAX
        self._positions: list[int] | None = None
        self.chosen: Subquery | None = None
        """A subquery that returns the positions."""
        self.order: Order = "key"
        self.received: Rows | None = None
        """The rows that have reached a sort in this order. A list ends when it has given enough of them."""

    def only(self, positions: Sequence[Any]) -> None:
        if len(positions) <= _PAGE and all(map(_is_position, positions)):
            self._positions = sorted({math.floor(one) for one in positions})

    def at_least(self, position: Any) -> None:
        if _is_position(position):
            self._low = max(self._low, math.floor(position))

    def at_most(self, position: Any) -> None:
        if _is_position(position):
            self._high = min(self._high, math.floor(position))

    async def read(self, path: Path) -> AsyncIterator[Page]:
        self._table.freeze()
        if self.chosen is not None:
            self._positions = None
            values = keys_in(await self.chosen.only(), self.chosen.use, int, Decimal)
            if values is not None:
                self.only(values)
        return self._table.of_keys(path, self)

    def places(self, start: str, end: str) -> list[tuple[str, str]]:
        """Return the parts of a range of places that must be read, in their order."""
        if self._positions is not None:
            spans = [(one, one) for one in self._positions]
        elif (self._low, self._high) != (-_POSITION_MAX, _POSITION_MAX):
            spans = [(self._low, self._high)]
        else:
            return [(start, end)]
        # the place of a position with a fraction begins with that of the whole number below it
        parts = [(max(start, layout.item_place(a)), min(end, layout.item_place(b) + layout.AFTER)) for a, b in spans]
        return parts[::-1] if self.order == "reverse" else parts


def _is_position(value: Any) -> bool:
    """A float does not count, because it can equal several positions."""
    is_exact = type(value) is int or (type(value) is Decimal and value.is_finite())
    return is_exact and bool(-_POSITION_MAX <= value <= _POSITION_MAX)


class MemberCount(Operator):
    """Returns the number of members of some keys, which their heads contain."""

    name = "count"

    def __init__(self, scan: Scan, added: Sequence[Slot]) -> None:
        super().__init__(scan.context, [])
        assert isinstance(scan.table, MemberTable)
        self.table = scan.table
        self.path = scan.path
        self.added = added
        self.detail = f"the sizes of collections in namespace {scan.table.heads.shown}"

    async def run(self) -> Batches:
        count = 0
        async for page in self.table.heads.read(self.path, "key"):
            await self.work.turn()
            count += sum([Head.of(entry.value).size for entry in page.entries if is_head(entry.value)])
        yield Batch({slot: [count] for slot in self.added}, 1)


def _decoded(page: Page, heads: Mapping[str, Entry]) -> Page:
    members = []
    for pair_key, stored in page:
        key = rows.key_in(pair_key)
        if key in heads and (entry := rows.entry_of(pair_key, stored, heads[key].expires_at)) is not None:
            members.append((key, entry))
    return Page.of(members)
