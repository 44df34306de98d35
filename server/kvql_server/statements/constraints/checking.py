"""Check the writes of a statement against the other rows of their tables, and carry out the actions of foreign keys.

A statement writes a changed row under its old key. Each *round* then moves the rows whose primary key has changed, and
changes their children, which the next round handles. At the end all rows are checked as they are then. The checks read
rows that the user may not read, so an error shows only values of rows that the statement itself has written.

Only changed columns are checked, so a row that breaks a constraint under a corrected meaning stays writable.
Each collection of rows is a dict that ``scratch.lightened`` can move to a file.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Mapping, MutableMapping, Sequence
from operator import ne
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvql import errors
from kvql.errors import Error
from kvql.language.full_names import full_name, schema_of
from kvql.protocol.commands import COMMANDS
from kvql.values import Json
from kvql_server.catalog import records
from kvql_server.catalog.records import CASCADE, NAMESPACE, NO_ACTION, RESTRICT, SET_DEFAULT, Constraint, Index
from kvql_server.engines.base import SYSTEM_NAMESPACE, Delete, Put
from kvql_server.model import common_errors
from kvql_server.model.commit_statement_format import FILTERS
from kvql_server.model.permitted_key_ranges import denied
from kvql_server.model.write_metadata import Kind, of_fields
from kvql_server.request.key_rule import rule_of
from kvql_server.request.lock_modes import OUTCOME
from kvql_server.request.value_rule import value_rule
from kvql_server.sql.expressions.library.assigning import assigned, of_member
from kvql_server.sql.expressions.library.environment import OWN, Rules, rules_of
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.history.recorded_reads import CONSTRAINED, line_of
from kvql_server.statements.constraints import declared, violations
from kvql_server.statements.constraints.row_lookup import Row, Table, Turn, Values, table_of, values_of
from kvql_server.statements.constraints.single_row_checks import check as check_row
from kvql_server.statements.constraints.single_row_checks import completer
from kvql_server.transaction import Transaction, scratch
from kvql_server.transaction.index_use import pages_of

if TYPE_CHECKING:
    from kvql_server.request.context import Call

Change: TypeAlias = tuple[Row | None, Row | None]
"""The indexed columns of a row before and after a change."""
Changes: TypeAlias = MutableMapping[str, Change]
_SEEN_MAX: Final = 65_536


async def check(
    transaction: Transaction, command: str, turn: Turn, rules: Rules = OWN, *, in_batches: bool = False
) -> None:
    """Finish the writes since the last call, or raise the error of a constraint."""
    checker = _Checker(transaction, turn, rules)
    try:
        with transaction.names.unrestricted():
            await checker.run(command, in_batches)
    finally:
        transaction.checks.forget()


async def check_deferred(transaction: Transaction, turn: Turn, *, is_commit: bool = True) -> None:
    """Check again what has failed under a deferred constraint: all, or only what is no longer deferred."""
    checks, checker = transaction.checks, _Checker(transaction, turn, may_defer=not is_commit)
    pending, checks.deferred, whole = checks.deferred, {}, set(checks.unvalidated if is_commit else ())
    try:
        with transaction.names.unrestricted():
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


async def check_order(transaction: Transaction, name: str, keys: Sequence[str], turn: Turn) -> None:
    """Raise 23503 if the parent of a written row comes later among these rows, unless its foreign key is deferred."""
    checker = _Checker(transaction, turn)
    with transaction.names.unrestricted():
        table = await checker.table(name)
        assert table is not None
        for key in table.foreign_keys:
            if key.parent == table.name:
                await checker.parents_come_first(table, key, keys)


async def validate(transaction: Transaction, call: Call, table: str, name: str) -> None:
    """Check all rows of a table against one of its constraints or unique indexes."""
    checker = _Checker(transaction, call.work.turn, rules_of(call.statement), may_defer=False)
    with transaction.names.unrestricted():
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
        self._written: dict[Table, Changes] = {}
        """The rows whose indexed columns differ from those before the statement."""
        self._vanished: list[tuple[Table, Constraint, Mapping[str, tuple[Values, bool, str]]]] = []
        """Foreign keys, each with the values that their parents have lost and that they may still have."""

    async def table(self, name: str) -> Table | None:
        if name not in self._tables:
            table = self._tables[name] = await table_of(self._transaction, name)
            if table is not None:
                self._transaction.open(name, table.storage, None, table.record.conversion)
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
            touched, checks.touched, found = checks.touched, {}, list[tuple[Table, Changes]]()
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
            if checks.replaced:
                checks.replaced.clear()
            for table, changes in found:
                for child, key in await self._references(table) if changes else ():
                    await self._act(table, child, key, changes, cascades=command != "restore")
        await self._check_result()

    async def _check_result(self) -> None:
        checks = self._checks
        for table, written in self._written.items():
            for index in table.uniques if written else ():
                # most statements write one row, and for these it is much cheaper to look first
                is_one = len(written) == 1 and _is_plain(index)
                if is_one and not _changed(written.items(), [path[0] for path in index.paths]):
                    continue
                await self._unique(table, index, self._new_values(table, index, written))
        for child, key, vanished in self._vanished:
            for values, is_shown, action in vanished.values():
                failed = {values: (violations.referenced, is_shown)}
                await self.again(child, key, failed, may_defer=action == NO_ACTION)
        for table, written in self._written.items():
            for key in table.foreign_keys:
                seen: set[Values] = set()
                async for page in pages_of(written.items(), self._turn):
                    rows = _changed(page, key.columns)
                    if self._rechecks(key):
                        rows |= _partly_null(page, key.columns)
                    await self._parents(table, key, rows, seen)
        for storage in checks.cleared:
            if (parent := await self.table(checks.tables[storage])) is not None:
                for child, key in await self._references(parent):
                    await self.validate(child, key.name)

    def _rechecks(self, key: Constraint) -> bool:
        """Return whether an UPDATE of other columns fails if this foreign key is partly NULL, as in PostgreSQL."""
        return key.match_full and key.not_valid and not self._keys_off

    # ── rounds ────────────────────────────────────────────────────────────────────────────────────────────────

    async def _changes(
        self, table: Table, earlier: Mapping[str, Put | Delete | None]
    ) -> tuple[Changes, Mapping[str, str]]:
        """Return the changes of this round that may concern children, and the right key for each row with another."""
        transaction = self._transaction
        written = self._written.get(table, {})
        is_again = bool(written)
        keeps_all = not all(map(_is_plain, table.uniques)) or any(map(self._rechecks, table.foreign_keys))
        replaced = self._checks.replaced if table.record.children else None
        changes: Changes = {}
        moves: MutableMapping[str, str] = {}
        async for some in pages_of(earlier.items(), self._turn):
            page = await self._compared(table, dict(some))
            moved = _misplaced(table, page)
            gone: dict[str, Change] = {}
            if replaced:
                gone = {key: (page[key][0], None) for key in page if (table.storage, key) in replaced}
            if not keeps_all:
                differ = _differ_in_text if table.passes_on_scales else ne
                page = {key: one for key, one in page.items() if differ(*one) or key in moved}
            if table.record.children:
                changes.update({key: one for key, one in (page | gone).items() if one[0] is not None})
            if is_again:  # the last check compares a row with its state before the statement
                page = {key: (_first(written.get(key), old), new) for key, (old, new) in page.items()}
            written.update(page)
            moves.update(moved)
            written = await scratch.lighten(transaction.writes, written, self._turn)
            changes = await scratch.lighten(transaction.writes, changes, self._turn)
            moves = await scratch.lighten(transaction.writes, moves, self._turn)
        self._written[table] = written
        return changes, moves

    async def _compared(self, table: Table, earlier: dict[str, Put | Delete | None]) -> dict[str, Change]:
        own = self._transaction.writes.of(table.storage)
        writes = list(filter(None, map(own.get, earlier)))
        keys = [write.key for write in writes]
        puts: list[Any] = [None if type(write) is Delete else write for write in writes]
        if table.record.children and any(put and put.expires_at is not None for put in puts):
            message = f'a row of table "{table.name}" cannot expire, because a foreign key references the table'
            raise errors.error(errors.NOT_SUPPORTED, message, hint="write the row without a TTL")
        self._transaction.writing.widen_guards()
        olds = table.rows(await self._transaction.reading.earlier_values(table.storage, keys, earlier))
        news = table.rows([put and put.value for put in puts])
        return dict(zip(keys, zip(olds, news, strict=True), strict=True))

    def _allow(self, table: Table, moves: Mapping[str, str], command: str, in_batches: bool) -> None:
        """Raise an error unless the statement may change these primary keys."""
        if command not in COMMANDS or not COMMANDS[command].moves_keys:
            raise violations.wrong_key(table.name, *next(iter(moves.items())))
        if in_batches:
            raise errors.error(errors.NOT_SUPPORTED, "cannot change a primary key with BATCHES", hint="omit BATCHES")
        if (reach := self._reaches.get(table.storage)) is not None:
            for key in moves.values():
                if not reach.may_write(key):
                    raise denied(table.name, key)

    async def _move(self, table: Table, moves: Mapping[str, str]) -> None:
        transaction, written = self._transaction, self._written[table]
        own = transaction.writes.of(table.storage)
        puts: Mapping[str, Any] = {key: own[key] for key in moves} if isinstance(own, dict) else own.copy()
        moved: MutableMapping[str, Any] = {}
        assert table.key is not None
        rule = rule_of(transaction, table.name, table.record)
        for old, new in moves.items():  # remove all first, because rows may exchange their keys
            await self._turn()
            rule.admit((new,), is_derived=True)
            change = written[old]
            is_stored = change[0] is not None and not transaction.is_block
            facts = await transaction.writing.facts_of_move(table.name, old, is_stored=is_stored)
            moved[old] = new, transaction.writing.move_from(table.name, old), facts, change
            written[old] = None, None
            moved = scratch.lightened(transaction.writes, moved)
            written = scratch.lightened(transaction.writes, written)
        for old, (new, effect, facts, (before, row)) in moved.items():
            await self._turn()
            if await transaction.get(table.name, new) is not None:
                transaction.add_obstacle(table.storage, new, OUTCOME)
                shown = values_of([row], table.key.columns)[0] if self._shows(table, old, new) else None
                raise violations.duplicate(table.name, table.key.name, table.key.columns, shown)
            transaction.writing.move_to(table.name, new, puts[old].value, puts[old].expires_at, effect, facts)
            written[new] = before, row
            written = scratch.lightened(transaction.writes, written)
        self._written[table] = written

    async def _act(self, parent: Table, child: Table, key: Constraint, changes: Changes, *, cascades: bool) -> None:
        """Carry out ON DELETE and ON UPDATE of one foreign key."""
        transaction, turn, columns = self._transaction, self._turn, key.parent_columns
        due: MutableMapping[str, tuple[str, Values | None]] = {}
        vanished: MutableMapping[str, tuple[Values, bool, str]] = {}
        spellings = await parent.former_spellings(transaction, columns, changes, turn)
        for name, (old, new) in changes.items():
            await turn()
            before, after = values_of([old or {}, new or {}], columns)
            differ = _differ_in_text if cascades and key.on_update == CASCADE and parent.passes_on_scales else ne
            if None in before or not differ(before, after):
                continue
            if key.on_update != CASCADE and parent.is_respelt(child, key, before, after):
                continue
            may_be_renamed = new is None and self._checks.replaced is None
            if may_be_renamed and not await parent.lacking_for(transaction, child, key, [before], turn):
                continue  # the row has only got another key
            action = (key.on_delete if new is None else key.on_update) if cascades else NO_ACTION
            if action in (NO_ACTION, SET_DEFAULT):
                vanished[name] = before, self._shows(parent, name), action
                vanished = scratch.lightened(transaction.writes, vanished)
            if action != NO_ACTION:
                found = await child.referring(transaction, key, before, turn)
                for twin in await parent.twins(transaction, columns, before, changes, spellings, turn) if found else ():
                    found = await child.not_spelt_as(transaction, found, key.columns, twin)
                if found and action == RESTRICT:
                    raise violations.referenced(child.name, key, before if self._shows(parent, name) else None)
                due.update(dict.fromkeys(found, (action, None if new is None else after)))
                due = scratch.lightened(transaction.writes, due)
                transaction.writing.widen_guards()
        if due:  # the foreign key has chosen these rows
            searched = [(CONSTRAINED, column) for column in key.columns]
            transaction.writes.record(line_of(child.storage, (), searched, how=FILTERS))
            if parent.key is None or parent.key.columns != columns:
                transaction.writes.record(line_of(parent.storage, [(CONSTRAINED, column) for column in columns]))
        self._vanished.append((child, key, vanished))
        self._checks.tables[child.storage] = child.name
        if due and transaction.statement_writes is not None:
            transaction.statement_writes.has_cascades = True
        for name, (action, values) in due.items():  # all are found first, because parents may exchange their values
            await turn()
            if action == CASCADE and values is None:
                transaction.delete(child.name, name)
                continue
            try:
                await self._assign(child, key, name, action, values or ())
            except Error as e:
                if self._shows(child, name):
                    common_errors.add_table(e, child.name)
                    raise
                message = e.message if e.sqlstate.startswith("23") else f'action of foreign key "{key.name}" failed'
                raise errors.error(e.sqlstate, message).about(**e.facts).about(detail="", postgres_message="") from None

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
            value = complete(value, row.keys() - key.columns, entry.value)
        value_rule(child.record).check((value,))
        transaction.put(child.name, name, value, entry.expires_at, facts=of_fields(Kind.SET, key.columns))

    # ── checks ────────────────────────────────────────────────────────────────────────────────────────────────

    def _defers(self, table: Table, constraint: Constraint | None, what: Any, detail: Any = None) -> bool:
        """Remember a failure for COMMIT, if its constraint is deferred."""
        checks, modes = self._checks, self._transaction.writes.modes
        if constraint is None or not self._may_defer:
            return False
        name = full_name(schema_of(table.name), constraint.name)
        is_deferred = modes.get(name, modes.get("", constraint.deferred))
        if not (constraint.deferrable and is_deferred) and not (self._keys_off and constraint.parent):
            return False
        checks.deferred.setdefault((table.name, constraint, table.record.fields), {}).setdefault(what, detail)
        return True

    async def _new_values(self, table: Table, index: Index, written: Changes) -> AsyncIterator[list[tuple[str, Any]]]:
        """Yield the keys and values of the rows that may have a new term in an index."""
        own: Mapping[str, Any] = self._transaction.writes.of(table.storage)
        async for page in pages_of(written.items(), self._turn):
            keys: Iterable[str] = (key for key, (_, new) in page if new is not None)
            if _is_plain(index):
                keys = _changed(page, [path[0] for path in index.paths])
            yield [(key, own[key].value) for key in keys]

    async def _unique(
        self, table: Table, index: Index, pairs: AsyncIterator[list[tuple[str, Any]]], *, are_all: bool = False
    ) -> None:
        known, columns = table.definitions[index.name], [path[0] for path in index.paths if len(path) == 1]
        has_columns = len(columns) == len(index.paths)
        found = self._transaction.indexes.duplicates(table.storage, known, pairs, self._turn, are_all=are_all)
        async for given, holders in found:
            if await self._readmits(table, index, holders):
                continue
            key = given if given in holders else holders[0]
            entry: Any = (await self._transaction.reading.look_up(table.name, [key]))[0]
            if not self._defers(table, table.constraints.get(index.name), (key, entry.value.text)):
                for holder in () if are_all else holders:
                    self._transaction.add_obstacle(table.storage, holder, OUTCOME)
                is_shown = self._shows(table, *holders)
                values = values_of(table.rows([entry.value]), columns)[0] if is_shown and has_columns else None
                error = violations.duplicate(table.name, index.name, columns, values)
                if is_shown and not has_columns:
                    error.hint = f"a row with {known.shown(entry.value)} already exists"
                raise error

    async def _readmits(self, table: Table, index: Index, keys: list[str]) -> bool:
        if self._checks.restored is None:
            return False
        from kvql_server.statements.constraints.earlier_duplicates import readmit

        return await readmit(self._transaction, table, index, keys, self._checks.restored, self._turn)

    async def _parents(self, table: Table, key: Constraint, rows: dict[str, Row], seen: set[Values]) -> None:
        """Check that some rows have their parents. ``seen`` has values that were checked already."""
        found = values_of(list(rows.values()), key.columns)
        wanted = [values for values in dict.fromkeys(found) if values not in seen]
        if len(seen) < _SEEN_MAX:
            seen.update(wanted)
        for values in await self._orphans(table, key, wanted):
            is_shown = self._shows(table, list(rows)[found.index(values)])
            if not self._defers(table, key, values, (violations.no_parent, is_shown)):
                raise violations.no_parent(table.name, key, values if is_shown else None)

    async def parents_come_first(self, table: Table, key: Constraint, keys: Sequence[str]) -> None:
        own: Mapping[str, Any] = self._transaction.writes.of(table.storage)
        later: set[Values] = set()
        async for page in pages_of(reversed(keys), self._turn):
            rows = table.rows([own[name].value for name in page if name in own])
            for wanted, offered in zip(values_of(rows, key.columns), values_of(rows, key.parent_columns), strict=True):
                is_early = wanted in later and None not in wanted
                if is_early and not self._defers(table, key, wanted, (violations.no_parent, True)):
                    raise violations.no_parent(table.name, key, wanted)
                later.add(offered)

    async def _orphans(self, table: Table, key: Constraint, wanted: list[Values]) -> list[Values]:
        self._transaction.writing.widen_guards()
        whole = [values for values in wanted if None not in values]
        if whole and (parent := await self.table(key.parent)) is not None:
            whole = await parent.lacking_for(self._transaction, table, key, whole, self._turn)
        return [one for one in wanted if 0 < one.count(None) < len(one)] + whole if key.match_full else whole

    async def again(
        self, table: Table, constraint: Constraint, failed: dict[Any, Any], *, may_defer: bool = True
    ) -> None:
        """Check values that may break a constraint, in the form that ``_defers`` gets them."""
        if not constraint.parent:
            pairs = ((key, Json(text)) for key, text in failed)
            await self._unique(table, table.record.index_of(constraint), pages_of(pairs, self._turn))
            return
        async for page in pages_of(failed, self._turn):
            for values in await self._orphans(table, constraint, page):
                reads = self._transaction.guards.mark()
                is_used = await table.referring(self._transaction, constraint, values, self._turn)
                if is_used and self._transaction.reads_committed:  # others may delete these children before COMMIT
                    self._transaction.guards.forget_since(reads)
                if is_used and not (may_defer and self._defers(table, constraint, values, failed[values])):
                    error, is_shown = failed[values]
                    raise error(table.name, constraint, values if is_shown else None)

    async def validate(self, table: Table, name: str) -> None:
        constraint, seen = table.constraints.get(name), set[Values]()
        if constraint is not None and constraint.kind == records.CHECK:
            async for page in self._all_values(table):
                for _, value in page:
                    check_row(table.name, table.record.fields, constraint, value, self._rules.zone)
        elif constraint is not None and constraint.parent:
            async for page in self._all_values(table):
                keys, values = zip(*page, strict=True)
                await self._parents(table, constraint, dict(zip(keys, table.rows(values), strict=True)), seen)
        else:
            for index in [one for one in table.record.indexes if one.name == name]:
                await self._unique(table, index, self._all_values(table), are_all=True)

    async def _all_values(self, table: Table) -> AsyncIterator[list[tuple[str, Any]]]:
        async for whole in self._transaction.scan(table.name):
            async for page in pages_of(whole, self._turn):
                yield [(key, entry.value) for key, entry in page]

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


def _is_plain(index: Index) -> bool:
    """Return whether the terms of an index depend only on its columns."""
    return not index.condition and all(len(path) == 1 for path in index.paths)


def _differ_in_text(old: Any, new: Any) -> bool:
    """Tell 1.0 from 1.00, too."""
    return repr(old) != repr(new)


def _first(earlier: Change | None, old: Row | None) -> Row | None:
    return old if earlier is None or earlier[1] is None else earlier[0]


def _misplaced(table: Table, changes: dict[str, Change]) -> dict[str, str]:
    """Return the right key for each row that has another."""
    if table.key is None:
        return {}
    rows = {key: new for key, (_, new) in changes.items() if new is not None}
    right = table.keys(list(rows.values()))
    return {} if right == list(rows) else {key: new for key, new in zip(rows, right, strict=True) if key != new}


def _partly_null(changes: Iterable[tuple[str, Change]], columns: Sequence[str]) -> dict[str, Row]:
    """Return the rows that exist, and that have NULL in some of these columns but not in all."""
    rows = {key: new for key, (_, new) in changes if new is not None}
    return {key: row for key, row in rows.items() if 0 < [*map(row.get, columns)].count(None) < len(columns)}


def _changed(changes: Iterable[tuple[str, Change]], columns: Sequence[str]) -> dict[str, Row]:
    """Return the rows that exist, and that had other values in these columns before."""
    return {
        key: new
        for key, (old, new) in changes
        if new is not None and (old is None or [*map(old.get, columns)] != [*map(new.get, columns)])
    }
