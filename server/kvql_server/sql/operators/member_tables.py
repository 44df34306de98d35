"""Read ``MEMBERS OF ns`` as a table in which a key occurs once for each member of its collection.

So the planner needs nothing new: it narrows the keys, and the names of ``scope.MEMBER_COLUMNS`` read the entries. The
table is never *current*, which keeps indexes, columns and prepared functions away from it.

A member counts only if its head is visible. That one test covers rights and expiry, and the head is the guard.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from typing import TYPE_CHECKING, Final

from kvql_server.catalog.records import Namespace
from kvql_server.collections import layout, rows
from kvql_server.collections.heads import Head
from kvql_server.engines.base import Entry, Order, Page, members_storage
from kvql_server.model.rules import is_head
from kvql_server.sql.expressions.access_path import Path
from kvql_server.sql.history import as_of
from kvql_server.sql.operators.tables import Table
from kvql_server.transaction import Transaction
from kvql_server.transaction.interfaces import Decided

if TYPE_CHECKING:
    from kvql_server.sql.reading.index_choice import Lookup
    from kvql_server.sql.reading.indexed import Rows
    from kvql_server.sql.reading.pushdown import Pushed

_PAGE: Final = 256
"""So many members are decoded before other requests can run."""


class MemberTable(Table):
    """The members of the collections in ``heads``. ``before`` has the transaction's writes to members, if the statement
    must not see the later ones."""

    of_members = True

    def __init__(self, transaction: Transaction, heads: Table, size: int, before: Decided | None) -> None:
        record = heads.record
        # the columns and indexes of the namespace are not those of its members
        plain = Namespace(record.owner, record.options, storage=record.storage, since=record.since)
        super().__init__(transaction, heads.namespace, plain, heads.reader, size)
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
        return self._in_range(path) if path.keys is None else self._of_keys(path)

    async def _of_keys(self, path: Path) -> AsyncIterator[Page]:
        async for found in self.heads.read(path, "key"):
            for key, entry in found:
                if not is_head(entry.value):
                    continue
                head = Head.of(entry.value)
                tag = layout.TAGS[head.kind]
                prefix = key + layout.SEPARATOR
                async for page in self._pairs(prefix + (head.low or tag), prefix + (head.high or tag) + layout.AFTER):
                    yield _decoded(page, {key: entry})

    async def _in_range(self, path: Path) -> AsyncIterator[Page]:
        if self.heads.is_current:
            self._transaction.guard(self.namespace, path.start, path.end)
        if not self.heads.record.has_collections:
            return
        for start, end in self._transaction.readable(self.namespace, path.start, path.end):
            async for page in self._pairs(*rows.pair_range(start, end)):
                keys = [key for key in dict.fromkeys(map(rows.key_in, page.keys)) if path.holds(key)]
                found = zip(keys, await self.heads.get_many(self.namespace, keys), strict=True)
                yield _decoded(page, {key: one for key, one in found if one is not None and is_head(one.value)})

    async def _pairs(self, start: str, end: str | None) -> AsyncIterator[Page]:
        if end is not None and end <= start:
            return
        if isinstance(self.reader, as_of.AsOf):
            pages = self.reader.of_storage(self._storage).scan(self.namespace, start, end)
        else:
            pages = self._transaction.look(self._storage, start, end, "key", self._decided)
        async for page in pages:
            for at in range(0, max(1, len(page)), _PAGE):  # an empty page lets others run, too
                yield Page(page.keys[at : at + _PAGE], page.entries[at : at + _PAGE])


def _decoded(page: Page, heads: Mapping[str, Entry]) -> Page:
    members = []
    for pair_key, stored in page:
        key = rows.key_in(pair_key)
        if key in heads and (entry := rows.entry_of(pair_key, stored, heads[key].expires_at)) is not None:
            members.append((key, entry))
    return Page.of(members)
