"""Carry out INSERT INTO: generate missing keys, and apply the clause ON CONFLICT. The module ``insert_rows`` reads the
rows."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import closing
from itertools import chain, islice, repeat
from typing import Any, Final

from kvql import errors
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import NAMESPACE, SEQUENCE, Index, Namespace, encode
from kvql_server.engines import garbage
from kvql_server.engines.base import SYSTEM_NAMESPACE, Conflict, Entry, Put, Unchanged, WholeEntry
from kvql_server.model import rules
from kvql_server.model.key_ranges import denied
from kvql_server.request import lock_modes
from kvql_server.request.context import PIECE_ROWS, Call
from kvql_server.request.time_slices import aside
from kvql_server.sql import expressions
from kvql_server.sql.costing import count_steps, total_steps
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.access_path import EMPTY
from kvql_server.sql.expressions.misspelt_names import TRUE, Program
from kvql_server.sql.expressions.trees import of_slot
from kvql_server.sql.reading.explain import Stage, explained, with_totals
from kvql_server.statements.keys import exists
from kvql_server.statements.write.admission import Admission
from kvql_server.statements.write.assignments import Assignments, time_of
from kvql_server.statements.write.insert_rows import Proposed, Source, SourceOf, source_of
from kvql_server.statements.write.returning import Change, Returning
from kvql_server.statements.write.runs import DEFAULT_TTL
from kvql_server.statements.write.wrong_names import WrongNames
from kvql_server.transaction import Transaction, scratch
from kvql_server.transaction.conflicts import conflict_error
from kvql_server.transaction.records import change
from kvql_server.transaction.statement_writes import INSERTED, UPDATED
from kvql_server.transaction.write_set import has_none

_REPLACE: Final = "to replace the values of keys that exist, add ON CONFLICT DO UPDATE SET value = EXCLUDED.value"
GENERATED_DIGITS: Final = 12
_MANY: Final = 32
_MANY_VALUES: Final = 2048


class Conflicts:
    """Handles rows of an INSERT whose key exists already, as the statement says: with an error, with ON CONFLICT DO
    NOTHING, or with ON CONFLICT DO UPDATE SET … WHERE."""

    def __init__(
        self,
        transaction: Transaction,
        call: Call,
        namespace: str,
        record: Namespace,
        base: int,
        now: int,
        answers: Any = (),
    ) -> None:
        command = call.request.insert
        self.base = base
        self.seen: Any = {}
        """The keys of the rows that were written or skipped so far, in a dict for ``scratch.lightened``."""
        has_clause = command.HasField("on_conflict")
        if command.resolution not in ("", "IGNORE", "REPLACE") or (has_clause and command.resolution):
            raise errors.error(errors.NOT_SUPPORTED, "INSERT takes only one of OR IGNORE, OR REPLACE and ON CONFLICT")
        self.ignores = (has_clause and not command.on_conflict.assignments) or command.resolution == "IGNORE"
        self.replaces = command.resolution == "REPLACE"
        self._table = namespace
        self.record = record
        self.updates: Assignments | None = None
        self.lock_mode = lock_modes.OUTCOME
        """The lock for an existing row that the statement leaves as it is. Only DO UPDATE keeps one."""
        conflict = command.on_conflict
        self.by_key, self.indexes = False, list[Index]()
        """Whether the statement handles existing keys, and the unique indexes whose conflicts it handles."""
        if has_clause or command.resolution:
            from kvql_server.statements.write import arbiters

            self.by_key, self.indexes = arbiters.of(call.request, namespace, record)
        if not conflict.assignments:
            return
        scope = Scope.of(
            command.alias or namespace,
            record,
            call.dialect,
            qualifiers={"excluded": ("o", False)},
            strangers=frozenset(("old", "new")),
            is_written=True,
        )
        builder = Builder.of(call, scope, transaction.time)
        builder.clause = "ON CONFLICT"
        builder.given |= {name: of_slot(builder, slot, builder.bind(value)) for name, (slot, value) in answers}
        admission = Admission(transaction, call, namespace, record)
        self.updates = Assignments(builder, conflict.assignments, admission, base, now, len(command.columns))
        assigned = {target.path[:1] for target in self.updates.targets}
        sets_key = any(path in assigned for index in record.indexes if index.unique for path in index.paths)
        self.lock_mode = lock_modes.FOR_UPDATE if sets_key else lock_modes.FOR_NO_KEY_UPDATE
        self.builder, self._programs = builder, self.updates.programs
        self._names = WrongNames(transaction, call, namespace, builder)
        self.base = self.updates.base
        condition = "True"
        if conflict.HasField("where"):
            condition = builder.program(conflict.where, self.base).truth
            self._programs.append(Program(conflict.where, self.base, TRUE))
            self.base += count_steps(conflict.where)
        self.row = f"({self.updates.row} if {condition} else None)"
        self._work, self._steps = call.work, builder.steps
        self._function = expressions.change_function(builder, self.row)

    def exists(self, key: str, value: Any, number: int) -> errors.Error:
        if not self.record.keyed or (primary := self.record.primary_key) is None:
            return exists(key, number, _REPLACE)
        from kvql_server.statements.constraints.violations import duplicate

        return duplicate(self._table, primary.name, primary.columns, list(map(value.load().get, primary.columns)))

    async def rivals(self, transaction: Transaction, call: Call, namespace: str, key: str, value: Any) -> list[str]:
        """Return the keys of the pairs that have the same values as a row in one of the ``indexes``."""
        from kvql_server.statements.constraints.rows import table_of

        table = await table_of(transaction, namespace)
        assert table is not None
        return [k for one in self.indexes for k in await table.holders(transaction, one, key, value, call.work.turn)]

    async def update(self, key: str, entry: Any, proposed: Any) -> tuple[Any, int | None] | None:
        """Return the new value and expiry time of a pair that existed before the INSERT. Return None if the WHERE
        clause of ON CONFLICT is not TRUE for it."""
        assert self.updates is not None
        [values] = await aside(self._work, self._steps, lambda: self._function([(key, entry, proposed)]))
        return None if values is None else self.updates.apply(key, entry, values)

    async def notices(self, updated: int) -> list[Notice]:
        """Return the notices about the expressions of ON CONFLICT DO UPDATE. Raise 42703 if they changed pairs and
        depend on a field that no pair has."""
        if self.updates is None:
            return []
        # An INSERT names its keys, so its expressions may use fields that no pair has yet. With ``EMPTY``, the check
        # for misspelt names allows such fields.
        await self._names.check(self._programs, updated, EMPTY)
        return [*expressions.notices(self.builder), *self.updates.new_fields.notices()]


async def insert(transaction: Transaction, call: Call, source: SourceOf = source_of) -> Result:
    """Carry out ``INSERT INTO ns …``: insert all rows in one commit. Create the namespace if it does not exist.
    COPY passes a ``source`` for rows that are not in the request."""
    if call.work.yields or len(call.request.insert.values.types) < _MANY_VALUES:
        return await _insert(transaction, call, source)
    with garbage.without_collector():  # it would take a fifth of a program's load
        return await _insert(transaction, call, source)


async def _insert(transaction: Transaction, call: Call, source: SourceOf) -> Result:
    started = time.perf_counter()
    command = call.request.insert
    if command.ttl_ms:
        rules.check_ttl(command.ttl_ms)
    namespace = call.namespace(command.namespace)
    record, new = await call.access.writable(transaction, call.principal, namespace)
    if (
        new and not call.dialect.insert_creates_namespaces and namespace != call.request.namespace
    ):  # probably a misspelt table
        raise await call.access.no_such(transaction, call.principal, namespace)
    if command.separate_rows and command.resolution == "REPLACE" and _replaces_related_rows(record):
        raise _not_together()
    transaction.will_read(("value", "key.ttl"))
    with closing(await source(transaction, call, namespace, record)) as rows:
        stage = Stage("insert", f"{rows.shown} into namespace {namespace}{_shown(command)}".strip(), target=namespace)
        if call.request.mode == pb.MODE_EXPLAIN:
            return explained([*rows.stages, stage])
        await rows.read()
        result = await _insert_all(transaction, call, namespace, record, rows, is_new=new)
    if call.request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals([*rows.stages, stage], result.row_count, started)
    return result


async def _insert_all(
    transaction: Transaction, call: Call, namespace: str, record: Namespace, rows: Source, *, is_new: bool
) -> Result:
    command = call.request.insert
    now, answers = time_of(transaction, call), dict[Any, Any]()
    if command.on_conflict.assignments and call.statement.queries:
        from kvql_server.statements.write import insert_queries

        answers = await insert_queries.of_conflict(transaction, call, namespace, rows.base, rows.notices)

    def compiled() -> tuple[Conflicts, Returning]:
        conflicts = Conflicts(transaction, call, namespace, record, rows.base, now, answers.items())
        return conflicts, returning_of(transaction, call, namespace, record, conflicts.base)

    conflicts, returning = await aside(call.work, _steps(command), compiled)
    if is_new:
        transaction.put(SYSTEM_NAMESPACE, NAMESPACE + namespace, encode(record), None)
    default = default_end(call, record, now)
    count = updated = 0
    async for page in rows.pages():
        changes = await write_rows(transaction, call, namespace, conflicts, page, default)
        if command.separate_rows and record.foreign_keys:
            await _check_separately(transaction, call, namespace, record, [key for key, _ in changes])
        count += len(changes)
        updated += len([before for _, before in changes if before is not None])
        if returning.wanted:
            await returning.add(await _written(transaction, call, namespace, changes))
    notices = await conflicts.notices(updated)
    result = returning.result(count)
    result.notices = [*rows.notices, *notices, *result.notices]
    return result


def _replaces_related_rows(record: Namespace) -> bool:
    """Return whether OR REPLACE can delete a child or a parent, or change the values that children refer to."""
    key = record.enforced_by_keys
    has_unique = any(one.unique and not (key and key.name == one.name) for one in record.indexes)
    return has_unique and bool(record.foreign_keys or record.children)


def _not_together() -> errors.Error:
    return errors.error(errors.INVALID, "foreign keys need these rows one by one")


async def _check_separately(
    transaction: Transaction, call: Call, namespace: str, record: Namespace, keys: list[str]
) -> None:
    """Refuse what separate INSERTs of these written rows would refuse, but a check at the end would not see."""
    if len(set(keys)) < len(keys):  # a row was replaced before its check
        raise _not_together()
    if namespace in record.children:
        from kvql_server.statements.constraints.checking import check_order

        await check_order(transaction, namespace, keys, call.work.turn)


def default_end(call: Call, record: Namespace, now: int) -> int | None:
    ttl_ms: int = call.request.insert.ttl_ms or record.options.get(DEFAULT_TTL, 0)
    return now + ttl_ms * 1000 if ttl_ms else None


def returning_of(transaction: Transaction, call: Call, namespace: str, record: Namespace, base: int) -> Returning:
    clause, alias = call.request.insert.returning, call.request.insert.alias
    return Returning(transaction, call, namespace, record, clause, base, old=("o", True), new=("e", False), alias=alias)


def _steps(command: pb.InsertCommand) -> int:
    """Return the number of expression steps (operators, constants and names) that INSERT compiles once for all rows. If
    there are many, a separate thread compiles them."""
    assigned = [a.expression for a in command.on_conflict.assignments]
    expressions = [*assigned, command.on_conflict.where, *[p.expression for p in command.returning]]
    return total_steps(expressions)


def _shown(command: pb.InsertCommand) -> str:
    if not command.HasField("on_conflict"):
        return ""
    return ", updating those that exist" if command.on_conflict.assignments else ", leaving those that exist"


async def write_rows(
    transaction: Transaction,
    call: Call,
    namespace: str,
    conflicts: Conflicts,
    proposed: list[Proposed],
    default: int | None,
) -> list[tuple[str, Entry | None]]:
    """Write some rows of an INSERT. Return the keys of the changed pairs, each with its old version or None."""
    keys = await _keys(transaction, call, namespace, [row[0] for row in proposed])
    changes: list[tuple[str, Entry | None]] = []
    size = PIECE_ROWS if call.work.yields else 4096
    for at in range(0, len(keys), size):
        await call.work.turn()
        some, rows = keys[at : at + size], proposed[at : at + size]
        await transaction.writing.spill_ahead(len(some), call.work)
        # only DO UPDATE must tell the rows of earlier pages from older ones
        conflicts.seen = {} if conflicts.updates is None else scratch.lightened(transaction.writes, conflicts.seen)
        distinct = dict.fromkeys(some)
        is_plain = len(some) == len(distinct) > 1 and not conflicts.indexes and has_none(conflicts.seen, some)
        is_plain = is_plain and not any(row[3] for row in rows)
        before = (
            []
            if is_plain and transaction.reading.lacks(namespace, some)
            else await transaction.get_many(namespace, some)
        )
        if is_plain and not any(before):
            values = [row[1] for row in rows]
            is_checked = default is None and await _pass(transaction, call, namespace, values)
            transaction.writing.put_many(namespace, some, values, [default] * len(some), is_checked, INSERTED)
            conflicts.seen.update(distinct)
            changes += zip(some, repeat(None))
            continue
        for number, (key, entry) in enumerate(zip(some, before, strict=True), at + 1):
            await call.work.turn()
            _, value, expires_at, is_timed = proposed[number - 1]
            row = Put(namespace, key, value, expires_at if is_timed else default)
            changes += await _write_row(transaction, call, conflicts, row, entry, number)
    return changes


async def _pass(transaction: Transaction, call: Call, namespace: str, values: list[Any]) -> bool:
    """Return whether many new rows clearly satisfy the constraints of their table."""
    if (
        len(values) < _MANY
        or call.written is not None
        or not transaction.writing.is_constrained(transaction.storage(namespace))
    ):
        return False
    from kvql_server.statements.constraints.pages import new_rows_pass

    return await new_rows_pass(transaction, namespace, values, call.work.turn)


async def _write_row(
    transaction: Transaction, call: Call, conflicts: Conflicts, row: Put, entry: Entry | None, number: int
) -> list[tuple[str, Entry | None]]:
    """Write one row, whose key had the pair ``entry`` before the rows next to it. Return at most one change."""
    namespace, key, value, ends, seen = row.namespace, row.key, row.value, row.expires_at, conflicts.seen
    is_taken = entry is not None or key in seen
    rivals = [key] * (is_taken and conflicts.by_key)
    if conflicts.indexes:
        rivals += await conflicts.rivals(transaction, call, namespace, key, value)
        if (reach := transaction.reach(namespace)) is not None:  # a hidden pair causes the usual error
            rivals = [one for one in rivals if not reach.hides(one)]
    if conflicts.replaces:
        for other in set(rivals) - {key}:
            transaction.delete(namespace, other)
    elif rivals:
        if conflicts.updates is None:
            transaction.add_obstacle(transaction.storage(namespace), rivals[0], conflicts.lock_mode)
            return []
        if rivals[0] in seen:
            raise errors.error(
                errors.MORE_THAN_ONE_ROW
                if conflicts.record.constraints or call.dialect.has_specific_codes
                else errors.INVALID,
                "ON CONFLICT DO UPDATE command cannot affect row a second time",
                hint=f"two rows have the key {rivals[0]}",
                item=number,
                part=pb.PART_KEY,
            )
        key, entry = rivals[0], entry if rivals[0] == key else await transaction.get(namespace, rivals[0])
        excluded = WholeEntry(value, 0, 1, transaction.time, transaction.time, transaction.user, "", ends)
        updated = await conflicts.update(key, entry, excluded)
        if updated is not None or not conflicts.record.constraints:
            seen[key] = None
        if updated is None:
            transaction.add_obstacle(transaction.storage(namespace), key, conflicts.lock_mode)
            return []
        transaction.put(namespace, key, *updated)
        return [(key, entry)]
    elif is_taken:
        transaction.add_obstacle(transaction.storage(namespace), key, lock_modes.OUTCOME)
        raise conflicts.exists(key, value, number)
    seen[key] = None
    if ends is not None and ends <= transaction.time and not rivals:
        return []  # do not insert a pair whose expiry time has passed
    transaction.put(namespace, key, value, ends, effect=INSERTED if entry is None else UPDATED)
    return [(key, entry)]


async def _written(
    transaction: Transaction, call: Call, namespace: str, changes: list[tuple[str, Entry | None]]
) -> list[Change]:
    """Return the changed pairs with their new and old versions, for RETURNING."""
    written: list[Entry | None] = []
    async for some in call.work.pieces(changes):
        written += await transaction.reading.written(namespace, [key for key, _ in some])
    return [(key, entry, old) for (key, old), entry in zip(changes, written, strict=True) if entry is not None]


async def _keys(transaction: Transaction, call: Call, namespace: str, keys: list[str | None]) -> list[str]:
    """Return a key for each row of an INSERT. A row without a key gets the next free number of the namespace. Raises
    error 42501 for such a row if the user may write only some keys: the number would reveal how many keys there are."""
    given = [key for key in keys if key is not None]
    if len(given) == len(keys):
        return given
    reach = transaction.reach(namespace)
    if reach is not None and not reach.may_write(None):
        raise denied(namespace)
    place = SEQUENCE + transaction.storage(namespace)
    record = await transaction.get(SYSTEM_NAMESPACE, NAMESPACE + namespace)

    async def take(within: Transaction, count: int) -> int:
        """Take the next ``count`` numbers. Return the one before them."""
        # before it changed the table, the transaction may have taken numbers in commits of their own
        is_stale = within.is_block and within.writes.write(SYSTEM_NAMESPACE, place) is None
        entry = await (within.reading.get_newest if is_stale else within.get)(SYSTEM_NAMESPACE, place)
        last: Any = 0 if entry is None else entry.value
        within.put(SYSTEM_NAMESPACE, place, last + count, None)
        return int(last)

    async def take_apart(within: Transaction, count: int, revision: int) -> int:
        now = await within.get(SYSTEM_NAMESPACE, NAMESPACE + namespace)
        if now is None or now.revision != revision:  # this transaction cannot commit, so fail before it takes a number
            raise conflict_error(Conflict(Unchanged(SYSTEM_NAMESPACE, NAMESPACE + namespace, revision), 0), transaction)
        return await take(within, count)

    async def more(count: int) -> Iterator[int]:
        # Between BEGIN and COMMIT, take the numbers in a commit of their own. Otherwise, if several transactions insert
        # rows at the same time, only the first can commit. This is not possible if the namespace is not committed yet.
        if transaction.is_block and call.request.mode != pb.MODE_DRY_RUN and record is not None and record.revision:
            revision = record.revision
            last, _ = await change(call.engine, transaction.user, lambda within: take_apart(within, count, revision))
        else:
            last = await take(transaction, count)
        numbers = range(last + 1, last + count + 1)
        await transaction.reading.expect(namespace, (f"{number:0{GENERATED_DIGITS}d}" for number in numbers))
        return iter(numbers)

    numbers = await more(len(keys) - len(given))
    out: list[str] = []
    while not given and len(keys) - len(out) > 1:
        if out:
            await call.work.turn()
        fresh = [str(number).zfill(GENERATED_DIGITS) for number in islice(numbers, 4096)]
        if not transaction.reading.lacks(namespace, fresh) and any(await transaction.get_many(namespace, fresh)):
            numbers = chain(map(int, fresh), numbers)
            break
        out += fresh
    taken = set(given)
    for key in keys[len(out) :]:
        while key is None:
            number = next(numbers, 0)
            if not number:
                numbers = await more(1)
                continue
            candidate = f"{number:0{GENERATED_DIGITS}d}"
            if candidate not in taken and await transaction.get(namespace, candidate) is None:
                key = candidate
        out.append(key)
    return out
