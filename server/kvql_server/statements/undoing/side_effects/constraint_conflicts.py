"""Find the writes of an undo that conflict with other rows, by unique indexes and foreign keys.

The ordinary check of constraints cascades, may defer, and stops at the first error. This one does none of that. It also
finds a reference that is valid, but would lead to another row than the one for which it was written.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Hashable
from typing import Any, NamedTuple

from kvql.language.names import short
from kvql_server.catalog.auth import rights_on
from kvql_server.catalog.records import Constraint, Index
from kvql_server.statements.constraints.earlier_duplicates import readmit
from kvql_server.statements.constraints.row_lookup import Table, Values, row_of, table_of, values_of
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import NAMED_MAX, Conflict, Report
from kvql_server.statements.undoing.side_effects.constraint_candidates import Written
from kvql_server.statements.undoing.side_effects.referenced_row_identity import Moment, unguarded
from kvql_server.statements.undoing.values import cells
from kvql_server.statements.undoing.values.namespace_undo import AS_NOW, PairUndo, Undos
from kvql_server.transaction.index_use import pages_of


class _Other(NamedTuple):
    """A row that is in the way, with the revision that has written it, or 0. A missing row has no title."""

    title: str
    revision: int = 0


class Dependencies:
    """Checks the writes to one namespace, after those to all namespaces were made."""

    _table: Table

    def __init__(self, commits: Commits, report: Report, undos: Undos, own: PairUndo, *, of_rewound: bool) -> None:
        """The second check is ``of_rewound`` rows. The first compares these with their state before earlier undos."""
        self._commits = commits
        self._transaction = commits.transaction
        self._turn = commits.work.turn
        self._report = report
        self._undos = undos
        self._own = own
        self._of_rewound = of_rewound
        self._writes = own.rewound if of_rewound else own.written

    async def check(self) -> None:
        if not self._writes and (self._of_rewound or self._own.id in self._commits.catalogs.now.live):
            return
        table = self._table = await self._table_of(self._own)
        for index in table.uniques:
            await self._check_unique(index)
        for key in table.foreign_keys:
            if (parent := await self._undos.named(key.parent)) is not None:
                async for page in self._pages():
                    await self._check_parents(parent, key, page)
                    if not self._of_rewound:
                        await self._check_parts(parent, key, page)
                if not self._of_rewound and self._own.id not in self._commits.catalogs.now.live:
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
        return pages_of(self._writes.items(), self._turn)

    def _withdraw(self, key: str, reason: str, revision: int = 0) -> None:
        own = self._own
        old, new, _ = self._writes[key]
        row = cells.row_title(own.target, cells.of_row(old if new is None else new)) if own.target.fields else ""
        # a row that was skipped is written only for its columns
        part: Hashable = own.id if (own.id, key) in self._report.withdrawn else (own.id, key)
        if self._of_rewound:
            part = own.id, key, AS_NOW
        self._report.withdraw(part, Conflict(own.name, reason, key, row, revisions=[revision]))

    async def _other(self, undo: PairUndo, key: str) -> _Other:
        """Name a row, unless the user may not read it."""
        reach = rights_on(self._commits.user, undo.target).reach
        if reach is not None and reach.hides(key):
            return _Other("another row")
        with unguarded(self._transaction):
            entry = await self._transaction.get(undo.name, key)
        revision = entry.revision if entry is not None and entry.revision > self._commits.before else 0
        return _Other(f"{undo.name} {undo.values.title(entry, None) or f'key {short(key)}'}", revision)

    async def _check_unique(self, index: Index) -> None:
        table = self._table
        pairs = ([(key, new) for key, (_, new, _) in page if new is not None] async for page in self._pages())
        known = table.definitions[index.name]
        async for key, holders in self._transaction.indexes.duplicates(table.storage, known, pairs, self._turn):
            old, new, _ = self._writes[key]
            if old is None or known.term(key, old) != known.term(key, new):
                moment = self._own.identities.moment(key, [path[0] for path in index.paths if path])
                if await readmit(self._transaction, table, index, holders, moment.revision, self._turn):
                    continue
                other = await self._other(self._own, next(one for one in holders if one != key))
                self._withdraw(key, f"{other.title} now has its value in the unique index {index.name}", other.revision)

    async def _check_parents(self, parent: PairUndo, key: Constraint, page: list[tuple[str, Written]]) -> None:
        """Check that restored references lead to the rows to which they led before."""
        changes = _changes(self._table, page, key.columns)
        references = [(new, self._own.identities.moment(row, key.columns)) for row, _, new in changes]
        strangers = await self._strangers(parent, key, references)
        for (row, _, new), reference in zip(changes, references, strict=True):
            if reference not in strangers:
                if key.match_full and 0 < new.count(None) < len(new):
                    self._withdraw(row, f"{key.name} would be partly NULL")
            elif not (other := strangers[reference]).title:
                self._withdraw(row, f"the row that it references by {key.name} no longer exists", other.revision)
            else:
                self._withdraw(row, f"{other.title} is not the row that it referenced", other.revision)

    async def _check_parts(self, parent: PairUndo, key: Constraint, page: list[tuple[str, Written]]) -> None:
        """Keep the rows that one commit has inserted together with a parent that stays, such as an order's lines."""
        if not (parent.skipped or parent.is_held):
            return
        deleted = [one for one in page if one[1][1] is None]
        changes = [(row, old) for row, old, _ in _changes(self._table, deleted, key.columns) if None not in old]
        holders = await self._holders(parent, key.parent_columns, list({old for _, old in changes}))
        for row, old in changes:
            await self._turn()
            holder = holders.get(old)
            if holder is None or not (parent.is_held or holder in parent.skipped):
                continue
            own = await self._transaction.snapshot.get(self._own.id[0], row)
            other = await self._transaction.snapshot.get(parent.id[0], holder)
            if own is None or other is None or own.created_at != other.created_at:
                continue
            named = await self._other(parent, holder)
            self._withdraw(row, f"it was inserted together with {named.title}, which stays")
            if not self._report.has_withdrawn(part := (parent.id, holder)) and parent.has_counters:
                row_title = parent.values.title(other, None)  # its counters still count these rows
                self._report.withdraw(part, Conflict(parent.name, "it was changed later", holder, row_title))

    async def _check_restored_table(self, parent: PairUndo, key: Constraint) -> None:
        """Check that no parent was replaced while the table was dropped. ``validating`` finds the missing ones."""
        own = self._own
        moment = Moment(self._commits.before, self._commits.began_at)
        async for whole in self._transaction.scan(own.name):
            async for page in pages_of(whole.entries, self._turn):
                found = values_of(self._table.rows([entry.value for entry in page]), key.columns)
                strangers = await self._strangers(parent, key, [(values, moment) for values in found])
                for other in [one for one in strangers.values() if one.title]:
                    reason = f"{other.title} is not the row that it referenced"
                    self._report.withdraw(own.id, Conflict(own.name, reason, revisions=[other.revision]))

    async def _strangers(
        self, parent: PairUndo, key: Constraint, references: list[tuple[Values, Moment]]
    ) -> dict[tuple[Values, Moment], _Other]:
        """Return the references that do not lead to the rows of their moments: each with the row to which it leads."""
        transaction, columns = self._transaction, key.parent_columns
        wanted = [one for one in dict.fromkeys(references) if None not in one[0]]
        values = list(dict.fromkeys([one for one, _ in wanted]))
        holders = await self._holders(parent, columns, values)
        with unguarded(transaction):
            entries = dict(zip(holders, await transaction.get_many(parent.name, list(holders.values())), strict=True))
        if transaction.reads_committed:  # as for an INSERT, the parents are locked, and their other columns may change
            await (await self._table_of(parent)).lacking(transaction, columns, values, self._turn)
        found: dict[tuple[Values, Moment], _Other] = {}
        for reference, moment in wanted:
            if (entry := entries.get(reference)) is None:
                is_named = self._report.fails and len(found) < NAMED_MAX and reference in holders
                found[reference, moment] = _Other("", await parent.last_change(holders[reference]) if is_named else 0)
                continue
            holder = holders[reference]
            if self._of_rewound and (holder in parent.rewound or not self._commits.has_undo):
                continue
            if not await parent.identities.is_as_then(holder, entry, columns, moment, parent.written):
                found[reference, moment] = await self._other(parent, holder)
        transaction.writing.widen_guards()
        return found

    async def _holders(self, undo: PairUndo, columns: tuple[str, ...], wanted: list[Values]) -> dict[Values, str]:
        """Return the key that a row must have to hold each of these values in some unique columns."""
        table = await self._table_of(undo)
        primary, index = table.record.enforced_by_keys, table.record.unique_index(columns)
        if wanted and primary is not None and set(primary.columns) == set(columns):
            rows: list[dict[str, Any]] = [dict(zip(columns, values, strict=True)) for values in wanted]
            return dict(zip(wanted, table.keys(rows), strict=True))
        if index is None:
            return {}
        with unguarded(self._transaction):
            return {
                values: key
                for values in wanted
                for key in await table.holders(self._transaction, index, "", row_of(columns, values), self._turn)
            }

    async def _check_children(self, child: PairUndo, key: Constraint, page: list[tuple[str, Written]]) -> None:
        """Check that only restored rows reference the values that vanish, or that pass to another row."""
        transaction, table = self._transaction, await self._table_of(child)
        transaction.writing.widen_guards()
        for row, old, _ in _changes(self._table, page, key.parent_columns):
            found = [] if None in old else await table.referring(transaction, key, old, self._turn)
            is_gone = bool(found and await self._table.lacking(transaction, key.parent_columns, [old], self._turn))
            for one in found:
                await self._turn()
                if not is_gone and one in child.written and _changes(table, [(one, child.written[one])], key.columns):
                    continue  # a restored reference may be from an earlier moment, so ``_check_parents`` judges it
                moment = self._own.identities.moment(row, key.parent_columns)
                if is_gone or not (self._of_rewound or await child.identities.had(one, key.columns, moment)):
                    other = await self._other(child, one)
                    self._withdraw(row, f"{other.title} depends on it", other.revision)
                    break


def _changes(
    table: Table, page: list[tuple[str, Written]], columns: tuple[str, ...]
) -> list[tuple[str, Values, Values]]:
    """Return the old and new values of the rows that get others in these columns, or that pass their keys on."""
    olds, news = [
        values_of([row or {} for row in table.rows([one[side] for _, one in page])], columns) for side in (0, 1)
    ]
    found = zip(page, olds, news, strict=True)
    return [(key, old, new) for (key, (_, _, replaces)), old, new in found if old != new or replaces]
