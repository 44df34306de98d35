"""Find the writes of an undo that conflict with other rows, by unique indexes and foreign keys.

The ordinary check of constraints cascades, may defer, and stops at the first error. This one does none of that. It also
finds a reference that is valid, but would lead to another row than the one for which it was written.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

from kvql.names import short
from kvql_server.catalog.auth import rights_on
from kvql_server.catalog.records import Constraint, Index
from kvql_server.statements.constraints.rows import Table, Values, row_of, table_of, values_of
from kvql_server.statements.undoing import cells
from kvql_server.statements.undoing.commits import Commits
from kvql_server.statements.undoing.links import Written
from kvql_server.statements.undoing.report import Conflict, Report
from kvql_server.statements.undoing.rows import PairUndo, Undos
from kvql_server.transaction.index_use import pages_of


class Dependencies:
    """Checks the writes to one namespace, after those to all namespaces were made."""

    _table: Table

    def __init__(self, commits: Commits, report: Report, undos: Undos, own: PairUndo) -> None:
        self._commits = commits
        self._transaction = commits.transaction
        self._turn = commits.call.work.turn
        self._report = report
        self._undos = undos
        self._own = own

    async def check(self) -> None:
        if not self._own.written and self._own.id in self._commits.catalogs.now.live:
            return
        table = self._table = await self._table_of(self._own)
        for index in table.uniques:
            await self._check_unique(index)
        for key in table.foreign_keys:
            if (parent := await self._undos.named(key.parent)) is not None:
                async for page in self._pages():
                    await self._check_parents(parent, key, page)
                if self._own.id not in self._commits.catalogs.now.live:
                    await self._check_restored_table(parent, key)
        for child in filter(None, [await self._undos.named(name) for name in table.record.children]):
            for key in child.target.foreign_keys:
                if key.parent == table.name:
                    async for page in self._pages():
                        await self._check_children(child, key, page)

    async def _table_of(self, undo: PairUndo) -> Table:
        table = await table_of(self._transaction, undo.name)
        assert table is not None
        return table

    def _pages(self) -> AsyncIterator[list[tuple[str, Written]]]:
        return pages_of(self._own.written.items(), self._turn)

    def _withdraw(self, key: str, reason: str) -> None:
        own = self._own
        old, new, _ = own.written[key]
        row = cells.row_title(own.target, cells.of_row(old if new is None else new)) if own.target.fields else ""
        # a row that was skipped is written only for its columns
        part = own.id if (own.id, key) in self._report.withdrawn else (own.id, key)
        self._report.withdraw(part, Conflict(own.name, reason, key, row))

    async def _title(self, undo: PairUndo, key: str) -> str:
        """Name a row, unless the user may not read it."""
        reach = rights_on(self._commits.user, undo.target).reach
        if reach is not None and reach.hides(key):
            return "another row"
        row = undo.values.title(await self._transaction.get(undo.name, key), None)
        return f"{undo.name} {row or f'key {short(key)}'}"

    async def _check_unique(self, index: Index) -> None:
        table = self._table
        pairs = ([(key, new) for key, (_, new, _) in page if new is not None] async for page in self._pages())
        known = table.definitions[index.name]
        async for key, holders in self._transaction.indexes.duplicates(table.storage, known, pairs, self._turn):
            old, new, _ = self._own.written[key]
            if old is None or known.term(key, old) != known.term(key, new):
                other = await self._title(self._own, next(one for one in holders if one != key))
                self._withdraw(key, f"{other} now has its value in the unique index {index.name}")

    def _changes(self, page: list[tuple[str, Written]], columns: tuple[str, ...]) -> list[tuple[str, Values, Values]]:
        """Return the old and new values of the rows that get others in these columns, or that pass their keys on."""
        olds, news = [
            values_of([row or {} for row in self._table.rows([one[side] for _, one in page])], columns)
            for side in (0, 1)
        ]
        found = zip(page, olds, news, strict=True)
        return [(key, old, new) for (key, (_, _, replaces)), old, new in found if old != new or replaces]

    async def _check_parents(self, parent: PairUndo, key: Constraint, page: list[tuple[str, Written]]) -> None:
        """Check that restored references lead to the rows to which they led before."""
        changes = self._changes(page, key.columns)
        strangers = await self._strangers(parent, key, [new for _, _, new in changes])
        for row, _, new in changes:
            if new in strangers:
                self._withdraw(row, strangers[new] or f"the row that it references by {key.name} no longer exists")
            elif key.match_full and 0 < new.count(None) < len(new):
                self._withdraw(row, f"{key.name} would be partly NULL")

    async def _check_restored_table(self, parent: PairUndo, key: Constraint) -> None:
        """Check that no parent was replaced while the table was dropped. ``validating`` finds the missing ones."""
        own = self._own
        async for whole in self._transaction.scan(own.name):
            async for page in pages_of(whole.entries, self._turn):
                found = values_of(self._table.rows([entry.value for entry in page]), key.columns)
                for reason in filter(None, (await self._strangers(parent, key, found)).values()):
                    self._report.withdraw(own.id, Conflict(own.name, reason))

    async def _strangers(self, parent: PairUndo, key: Constraint, references: list[Values]) -> dict[Values, str]:
        """Return the references that do not lead to their earlier rows: with the reason, or "" if they lead to none."""
        wanted = [values for values in dict.fromkeys(references) if None not in values]
        holders = await self._holders(parent, key.parent_columns, wanted)
        entries = await self._transaction.get_many(parent.name, list(holders.values()))
        reasons = dict.fromkeys(wanted, "")
        for (values, holder), entry in zip(holders.items(), entries, strict=True):
            if entry is not None and await parent.is_as_before(holder, entry, key.parent_columns):
                del reasons[values]
            elif entry is not None:
                reasons[values] = f"{await self._title(parent, holder)} is not the row that it referenced"
        self._transaction.writing.widen_guards()
        return reasons

    async def _holders(self, undo: PairUndo, columns: tuple[str, ...], wanted: list[Values]) -> dict[Values, str]:
        """Return the key that a row must have to hold each of these values in some unique columns."""
        table = await self._table_of(undo)
        primary, index = table.record.enforced_by_keys, table.record.unique_index(columns)
        if wanted and primary is not None and set(primary.columns) == set(columns):
            rows: list[dict[str, Any]] = [dict(zip(columns, values, strict=True)) for values in wanted]
            return dict(zip(wanted, table.keys(rows), strict=True))
        if index is None:
            return {}
        return {
            values: key
            for values in wanted
            for key in await table.holders(self._transaction, index, "", row_of(columns, values), self._turn)
        }

    async def _check_children(self, child: PairUndo, key: Constraint, page: list[tuple[str, Written]]) -> None:
        """Check that only restored rows reference the values that vanish, or that pass to another row."""
        transaction, table = self._transaction, await self._table_of(child)
        transaction.writing.widen_guards()
        for row, old, _ in self._changes(page, key.parent_columns):
            found = [] if None in old else await table.referring(transaction, key, old, self._turn)
            is_gone = bool(found and await self._table.lacking(transaction, key.parent_columns, [old], self._turn))
            for one in found:
                await self._turn()
                if is_gone or not await child.had(one, key.columns):
                    self._withdraw(row, f"{await self._title(child, one)} depends on it")
                    break
