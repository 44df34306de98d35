"""Check the writes of a statement against the other rows of their tables, and carry out the actions of foreign keys.

A statement writes a changed row under its old key. Each *round* then moves the rows whose primary key has changed, and
changes their children, which the next round handles. At the end all rows are checked as they are then. The checks read
rows that the user may not read, so an error shows only values of rows that the statement itself has written.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.values import Json
from kvql_server.catalog import records
from kvql_server.catalog.records import CASCADE, NAMESPACE, NO_ACTION, RESTRICT, SET_DEFAULT, Constraint, Index
from kvql_server.engines.base import SYSTEM_NAMESPACE, Delete, Put
from kvql_server.model.key_ranges import denied
from kvql_server.model.rules import value_error
from kvql_server.sql.expressions.library.assigning import assigned, of_member
from kvql_server.sql.expressions.library.environment import OWN, Rules, rules_of
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.statements.constraints import declared, violations
from kvql_server.statements.constraints.rows import Row, Table, Turn, Values, table_of, values_of
from kvql_server.statements.constraints.rules import check as check_row
from kvql_server.statements.constraints.rules import completer
from kvql_server.transaction import Transaction
from kvql_server.transaction.write_set import PAGE_WRITES

if TYPE_CHECKING:
    from kvql_server.request.context import Call

T = TypeVar("T")
Change: TypeAlias = tuple[str, Any, Row | None, Row | None]
"""The key of a pair, its new value, and its indexed columns before and after the change."""
_MOVING: Final = frozenset({"insert", "update_rows", "merge", "delete_rows", "writing_select"})
"""The commands that can change a primary key."""


async def _pages(items: Iterable[T], turn: Turn) -> AsyncIterator[list[T]]:
    rest = iter(items)
    while page := list(islice(rest, PAGE_WRITES)):
        await turn()
        yield page


async def check(
    transaction: Transaction, command: str, turn: Turn, rules: Rules = OWN, *, in_batches: bool = False
) -> None:
    """Finish the writes since the last call, or raise the error of a constraint."""
    checker = _Checker(transaction, turn, rules)
    try:
        with transaction.unrestricted():
            await checker.run(command, in_batches)
    finally:
        transaction.checks.forget()


async def check_deferred(transaction: Transaction, turn: Turn, *, is_commit: bool = True) -> None:
    """Check again what has failed under a deferred constraint: all, or only what is no longer deferred."""
    checks, checker = transaction.checks, _Checker(transaction, turn, may_defer=not is_commit)
    pending, checks.deferred, whole = checks.deferred, {}, set(checks.unvalidated if is_commit else ())
    try:
        with transaction.unrestricted():
            for (name, constraint, fields), failed in pending.items():
                table = await checker.table(name)
                if table and table.record.fields == fields and constraint in table.record.constraints:
                    await checker.again(table, constraint, failed)
                else:
                    whole.add(("", ""))
            await checker.validate_all(whole)
    finally:
        if transaction.writes.has_savepoints:  # ROLLBACK TO can undo the writes that have repaired these rows
            checks.deferred = pending


async def validate(transaction: Transaction, call: Call, table: str, name: str) -> None:
    """Check all rows of a table against one of its constraints or unique indexes."""
    checker = _Checker(transaction, call.work.turn, rules_of(call.statement), may_defer=False)
    with transaction.unrestricted():
        found = await checker.table(table)
        assert found is not None
        if transaction.checks.keys_off and any(key.name == name for key in found.foreign_keys):
            transaction.checks.unvalidated.add((table, name))
        else:
            await checker.validate(found, name)


class _Checker:
    def __init__(self, transaction: Transaction, turn: Turn, rules: Rules = OWN, *, may_defer: bool = True) -> None:
        self._rules = rules
        """The rules of the statement, for the values that its cascades assign."""
        self._transaction, self._checks, self._turn = transaction, transaction.checks, turn
        self._may_defer = may_defer and transaction.is_block
        self._reaches = self._checks.reaches
        self._keys_off = self._checks.keys_off
        self._tables: dict[str, Table | None] = {}
        self._written: dict[Table, dict[str, Change]] = {}
        self._vanished: list[tuple[Table, Constraint, Values, bool, str]] = []
        """The values that a parent has lost, each with a foreign key that may still have them."""

    async def table(self, name: str) -> Table | None:
        if name not in self._tables:
            table = self._tables[name] = await table_of(self._transaction, name)
            if table is not None:
                self._transaction.open(name, table.storage)
        return self._tables[name]

    def _shows(self, table: Table, *keys: str) -> bool:
        reach = self._reaches.get(table.storage)
        return table.storage in self._reaches and not (reach and any(map(reach.hides, keys)))

    async def _references(self, parent: Table) -> list[tuple[Table, Constraint]]:
        children = filter(None, [await self.table(name) for name in parent.record.children])
        return [(child, key) for child in children for key in child.foreign_keys if key.parent == parent.name]

    async def run(self, command: str, in_batches: bool) -> None:
        checks, is_first = self._checks, True
        self._keys_off |= command == "restore"  # related tables are restored one after the other
        while checks.touched:
            touched, checks.touched, found = checks.touched, {}, list[tuple[Table, list[Change]]]()
            for storage, earlier in touched.items():
                table = await self.table(checks.tables[storage])
                if table is None or table.storage != storage or not table.record.fields:  # it was dropped or renamed
                    continue
                changes, moves = await self._changes(table, earlier)
                if moves and is_first:
                    self._allow(table, moves, command, in_batches)
                if moves:
                    await self._move(table, moves)
                found.append((table, changes))
            checks.touched, is_first = {}, False
            for table, changes in found:
                if table.record.children and (had := [change for change in changes if change[2] is not None]):
                    for child, key in await self._references(table):
                        await self._act(table, child, key, had, cascades=command != "restore")
        for table, written in self._written.items():
            async for page in _pages(written.values(), self._turn):
                for index in table.uniques:
                    await self._unique(table, index, page)
        for child, key, values, is_shown, action in self._vanished:
            await self.again(child, key, {values: (violations.referenced, is_shown)}, may_defer=action == NO_ACTION)
        for table, written in self._written.items():
            for key in table.foreign_keys:
                seen: set[Values] = set()
                async for page in _pages(written.values(), self._turn):
                    await self._parents(table, key, page, seen)
        for storage in checks.cleared:
            if (table := await self.table(checks.tables[storage])) is not None:
                for child, key in await self._references(table):
                    await self.validate(child, key.name)

    # ── rounds ────────────────────────────────────────────────────────────────────────────────────────────────

    async def _changes(
        self, table: Table, earlier: dict[str, Put | Delete | None]
    ) -> tuple[list[Change], dict[str, str]]:
        """Return the changes of a table in this round, and the right key for each row that has another."""
        own, written = self._transaction.writes.of(table.storage), self._written.setdefault(table, {})
        changes, moves, is_again = list[Change](), dict[str, str](), bool(written)
        async for some in _pages(earlier, self._turn):
            keys = [key for key in some if key in own]
            puts: list[Any] = [None if type(write := own[key]) is Delete else write for key in keys]
            if table.record.children and any(put and put.expires_at is not None for put in puts):
                message = f'a row of table "{table.name}" cannot expire, because a foreign key references the table'
                raise errors.error(errors.NOT_SUPPORTED, message, hint="write it without a time to live")
            values = [put and put.value for put in puts]
            olds = table.rows(await self._transaction.earlier_values(table.storage, keys, earlier))
            page = list(zip(keys, values, olds, table.rows(values), strict=True))
            changes += page
            if is_again:  # the last check compares a row with its state before the statement
                page = [
                    (key, value, written.pop(key)[2] if key in written else old, new) for key, value, old, new in page
                ]
            kept: dict[str, Any] = {change[0]: change for change in page if change[3] is not None}
            written |= kept
            if table.key is not None and (right := table.keys([change[3] for change in kept.values()])) != list(kept):
                moves |= {key: new for key, new in zip(kept, right, strict=True) if key != new}
        return changes, moves

    def _allow(self, table: Table, moves: dict[str, str], command: str, in_batches: bool) -> None:
        """Raise an error unless the statement may change these primary keys."""
        if command not in _MOVING:
            raise violations.wrong_key(table.name, *next(iter(moves.items())))
        if in_batches:
            raise errors.error(errors.NOT_SUPPORTED, "BATCHES cannot change a primary key", hint="leave out BATCHES")
        if (reach := self._reaches.get(table.storage)) is not None:
            for key in moves.values():
                if not reach.may_write(key):
                    raise denied(table.name, key)

    async def _move(self, table: Table, moves: dict[str, str]) -> None:
        transaction, written, moved = self._transaction, self._written[table], list[Any]()
        assert table.key is not None
        for old, new in moves.items():  # remove all first, because rows may exchange their keys
            await self._turn()
            write = transaction.writes.write(table.storage, old)
            moved.append((new, write, transaction.move_from(table.name, old), written.pop(old)))
        for new, put, effect, (old, value, before, row) in moved:
            await self._turn()
            if await transaction.get(table.name, new) is not None:
                shown = values_of([row], table.key.columns)[0] if self._shows(table, old, new) else None
                raise violations.duplicate(table.name, table.key.name, table.key.columns, shown)
            transaction.move_to(table.name, new, value, put.expires_at, effect)
            written[new] = new, value, before, row

    async def _act(self, parent: Table, child: Table, key: Constraint, changes: list[Any], *, cascades: bool) -> None:
        """Carry out ON DELETE and ON UPDATE of one foreign key."""
        transaction, turn, columns = self._transaction, self._turn, key.parent_columns
        due: list[tuple[str, str, Values | None]] = []
        for name, _, old, new in changes:
            await turn()
            before, after = values_of([old, new or {}], columns)
            if None in before or before == after:
                continue
            if new is None and not await parent.lacking(transaction, columns, [before], turn):
                continue  # the row has only got another key
            action = (key.on_delete if new is None else key.on_update) if cascades else NO_ACTION
            if action in (NO_ACTION, SET_DEFAULT):
                self._vanished.append((child, key, before, self._shows(parent, name), action))
            if action != NO_ACTION:
                found = await child.referring(transaction, key, before, turn)
                if found and action == RESTRICT:
                    raise violations.referenced(child.name, key, before if self._shows(parent, name) else None)
                due += [(one, action, None if new is None else after) for one in found]
        self._checks.tables[child.storage] = child.name
        if due and transaction.statement_writes is not None:
            transaction.statement_writes.has_cascades = True
        for name, action, values in due:  # all are found first, because parents may exchange their values
            await turn()
            if action == CASCADE and values is None:
                transaction.delete(child.name, name)
                continue
            try:
                await self._assign(child, key, name, action, values or ())
            except Error as e:
                if self._shows(child, name):
                    raise
                message = e.message if e.sqlstate.startswith("23") else f'foreign key "{key.name}" cannot change a row'
                raise errors.error(e.sqlstate, message).about(**e.facts).about(detail="") from None

    async def _assign(self, child: Table, key: Constraint, name: str, action: str, values: Values) -> None:
        transaction, fields = self._transaction, child.record.fields
        entry: Any = await transaction.get(child.name, name)
        row, given = json_python(entry.value), dict(zip(key.columns, values, strict=False))
        for field in [one for one in fields if one.name in key.columns]:
            if action == SET_DEFAULT:
                row[field.name] = declared.default_of(field, transaction.time, self._rules.zone)
            else:
                new = of_member(field, given[field.name]) if action == CASCADE else None
                row[field.name] = assigned(field, new, self._rules)
        value = declared.dump_row(fields, row)
        if (complete := completer(child.name, child.record, self._rules.zone)) is not None:
            value = complete(value, row.keys() - key.columns)
        if (error := value_error(value, False, 0)) is not None:
            raise error
        transaction.put(child.name, name, value, entry.expires_at)

    # ── checks ────────────────────────────────────────────────────────────────────────────────────────────────

    def _defers(self, table: Table, constraint: Constraint | None, what: Any, detail: Any = None) -> bool:
        """Remember a failure for COMMIT, if its constraint is deferred."""
        checks, modes = self._checks, self._transaction.writes.modes
        if constraint is None or not self._may_defer:
            return False
        is_deferred = modes.get(constraint.name, modes.get("", constraint.deferred))
        if not (constraint.deferrable and is_deferred) and not (self._keys_off and constraint.parent):
            return False
        checks.deferred.setdefault((table.name, constraint, table.record.fields), {}).setdefault(what, detail)
        return True

    async def _unique(self, table: Table, index: Index, changes: Sequence[Any]) -> None:
        known, columns = table.definitions[index.name], [path[0] for path in index.paths if len(path) == 1]
        is_plain = len(columns) == len(index.paths)
        if is_plain and not index.condition:
            changes = _changed(changes, columns)
        with self._transaction.looking():  # the commit checks unique indexes again
            for key, value, _, row in changes:
                holders = await table.holders(self._transaction, index, key, value, self._turn)
                if len(holders) > 1 and not self._defers(table, table.constraints.get(index.name), (key, value.text)):
                    is_shown = self._shows(table, *holders)
                    values = values_of([row], columns)[0] if is_shown and is_plain else None
                    error = violations.duplicate(table.name, index.name, columns, values)
                    if is_shown and not is_plain:
                        error.hint = f"a pair with {known.shown(value)} already exists"
                    raise error

    async def _parents(self, table: Table, key: Constraint, changes: Sequence[Any], seen: set[Values]) -> None:
        """Check that some rows have their parents. ``seen`` has the values that were checked already."""
        changes = _changed(changes, key.columns)
        found = values_of([change[3] for change in changes], key.columns)
        wanted = [values for values in dict.fromkeys(found) if values not in seen]
        seen.update(wanted)
        for values in await self._orphans(key, wanted):
            is_shown = self._shows(table, changes[found.index(values)][0])
            if not self._defers(table, key, values, (violations.no_parent, is_shown)):
                raise violations.no_parent(table.name, key, values if is_shown else None)

    async def _orphans(self, key: Constraint, wanted: list[Values]) -> list[Values]:
        whole = [values for values in wanted if None not in values]
        if whole and (parent := await self.table(key.parent)) is not None:
            whole = await parent.lacking(self._transaction, key.parent_columns, whole, self._turn)
        return [one for one in wanted if 0 < one.count(None) < len(one)] + whole if key.match_full else whole

    async def again(
        self, table: Table, constraint: Constraint, failed: dict[Any, Any], *, may_defer: bool = True
    ) -> None:
        """Check values that may break a constraint, in the form that ``_defers`` gets them."""
        async for page in _pages(failed, self._turn):
            if not constraint.parent:
                pairs = [(key, Json(text)) for key, text in page]
                await self._unique(table, table.record.index_of(constraint), _as_new(table, pairs))
                continue
            for values in await self._orphans(constraint, page):
                is_used = await table.referring(self._transaction, constraint, values, self._turn)
                if is_used and not (may_defer and self._defers(table, constraint, values, failed[values])):
                    error, is_shown = failed[values]
                    raise error(table.name, constraint, values if is_shown else None)

    async def validate(self, table: Table, name: str) -> None:
        constraint, seen = table.constraints.get(name), set[Values]()
        async for whole in self._transaction.scan(table.name):
            async for page in _pages(whole, self._turn):
                changes = _as_new(table, [(key, entry.value) for key, entry in page])
                if constraint is not None and constraint.kind == records.CHECK:
                    for change in changes:
                        check_row(table.name, table.record.fields, constraint, change[1], self._rules.zone)
                elif constraint is not None and constraint.parent:
                    await self._parents(table, constraint, changes, seen)
                else:
                    await self._unique(table, next(one for one in table.record.indexes if one.name == name), changes)

    async def validate_all(self, named: set[tuple[str, str]]) -> None:
        """Validate these constraints. If one was renamed or changed since, validate the foreign keys of all tables that
        the transaction has defined."""
        found = [(await self.table(table), name) for table, name in sorted(named)]
        due = [(table, name) for table, name in found if table and name in table.constraints]
        for key in list(self._transaction.writes.of(SYSTEM_NAMESPACE)) if len(due) < len(found) else ():
            if key.startswith(NAMESPACE) and (table := await self.table(key.removeprefix(NAMESPACE))):
                due += [(table, one.name) for one in table.foreign_keys if one.deferrable or not one.not_valid]
        for table, name in dict.fromkeys(due):
            await self.validate(table, name)


def _changed(changes: Sequence[Any], columns: Sequence[str]) -> list[Any]:
    """Leave out the rows that had the same values in these columns before."""
    return [one for one in changes if one[2] is None or any(one[2].get(name) != one[3].get(name) for name in columns)]


def _as_new(table: Table, pairs: Sequence[tuple[str, Any]]) -> list[Change]:
    rows = table.rows([value for _, value in pairs])
    return [(key, value, None, row) for (key, value), row in zip(pairs, rows, strict=True)]
