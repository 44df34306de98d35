"""Store the rows that the plan of an INSERT, UPDATE, DELETE or MERGE has computed.

Every written row ends in ``Applier.written``, with its key and its old version. Constraints between rows are checked
at the end of the statement; only then does a row with a changed primary key move to its new key.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from itertools import repeat
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.catalog.records import Namespace
from kvql_server.engines.base import NEW_KEY, Entry, Put, WholeEntry
from kvql_server.engines.sizes import PAIR_BYTES, entries_bytes, run_bytes
from kvql_server.request import lock_modes
from kvql_server.request.context import Call
from kvql_server.request.key_rule import rule_of
from kvql_server.request.running_request import PIECE_ROWS
from kvql_server.sql.context import sql_context
from kvql_server.sql.operators.batches import Batch
from kvql_server.sql.planning.names import Pairs
from kvql_server.statements.write.inserts.bulk_encoder import EncodedRows, Proposed, are_new
from kvql_server.statements.write.inserts.generated_keys import keys_for
from kvql_server.statements.write.inserts.on_conflict import Conflicts
from kvql_server.statements.write.returning import Returning
from kvql_server.statements.write.updates.assignments import Assigned, Assignments
from kvql_server.transaction import Transaction, scratch
from kvql_server.transaction.statement_writes import INSERTED, UPDATED
from kvql_server.transaction.write_set import has_none

if TYPE_CHECKING:
    from kvql_server.engines.pair_columns import PairColumns

_LONG_JSON: Final = 65_536
_OLD_ENTRY_BYTES: Final = 100
"""An ordinary commit also keeps the old entry of each pair in memory."""
_KEY_BYTES: Final = 80
_PAGE_ROWS: Final = 64
"""On a server, so many rows are updated together."""
_MANY: Final = 32
_COLUMN_ROWS: Final = 4096
_SERVED_COLUMN_ROWS: Final = 1024
_COLUMN_BYTES: Final = 2 << 20
"""The limits for a page of rows that are changed as columns."""


class Applier:
    """Writes the rows of one statement to its table."""

    def __init__(
        self,
        transaction: Transaction,
        call: Call,
        namespace: str,
        record: Namespace,
        returning: Returning | None = None,
    ) -> None:
        self._transaction = transaction
        self._call = call
        self._namespace = namespace
        self._record = record
        self.returning = returning
        self.count = 0
        """The number of rows written so far."""
        self.written_keys: list[str] | None = None
        """If this is a list, it collects the keys of the written rows, for the CHECK OPTION of a view."""

    def result(self) -> Result:
        if self.returning is None:
            return Result(row_count=self.count)
        return Result(self.returning.columns, self.returning.rows, self.count)

    async def change_columns(self, rows: Batch, target: Pairs, assignments: Assignments | None) -> AsyncIterator[Batch]:
        """Update the rows of a large scan, or delete them if there are no ``assignments``, without creating an object
        for each. Yield the rows for which this isn't possible. The caller must change those before it goes on."""
        transaction = self._transaction
        work = self._call.work
        size = rows.is_columnar and transaction.snapshot.page_keys(transaction.storage(self._namespace), _COLUMN_BYTES)
        if not size:
            yield rows
            return
        from kvql_server.sql.vectors.documents import Documents

        row_bytes = max(0, _COLUMN_BYTES // size - PAIR_BYTES)
        transaction.writes.foresee(rows.size, rows.size * (row_bytes + _OLD_ENTRY_BYTES // 2))
        size = min(size, _SERVED_COLUMN_ROWS if work.yields else _COLUMN_ROWS)
        if not (isinstance(rows[target.entries], Documents) and transaction.writes.uses_file and rows.size >= _MANY):
            yield rows
            return
        size = -(-rows.size // -(-rows.size // size))  # so that the last page isn't tiny
        for start in range(0, rows.size, size):
            page = rows.part(start, start + size)
            await work.turn()
            found: Any = page[target.entries]
            is_possible = assignments is None or assignments.has_vectors
            olds = await work.aside(found.source.pairs, found.rows) if is_possible else None
            if olds is None or not await self._change_page(page, olds, assignments):
                yield page

    async def _change_page(self, page: Batch, olds: PairColumns, assignments: Assignments | None) -> bool:
        transaction = self._transaction
        if assignments is None:
            self._before_deletion(sum(olds.lengths()))
            await transaction.writing.delete_rows(
                self._namespace, olds, self._call.work, is_checked=not self._record.children
            )
        elif (computed := await assignments.apply_vectors(page, olds)) is not None:
            edited, facts = computed
            assigned = Assigned(edited, olds.ends, edited.origin, edited.members)
            await self._put_texts(olds, edited.texts, assigned, facts, assignments)
        else:
            return False
        transaction.writes.weigh(_OLD_ENTRY_BYTES * len(olds))
        await self.written(olds.keys, (), page)
        return True

    async def _put_texts(
        self, olds: PairColumns, texts: list[str], assigned: Assigned, facts: list[str], assignments: Assignments
    ) -> None:
        await self._transaction.writing.put_rows(
            self._namespace,
            olds.keys,
            texts,
            self._call.work,
            members=assigned.members,
            ends=assigned.ends,
            is_checked=self._keeps_keys(assignments),
            effect=UPDATED,
            facts=facts,
            origin=assigned.origin,
            olds=olds,
        )

    def _keeps_keys(self, assignments: Assignments) -> bool:
        return bool(self._record.fields) and assignments.keeps_keys(self._record)

    async def update(self, rows: Batch, assignments: Assignments) -> None:
        """Store the new values of some rows from ``assignments.projection``."""
        transaction = self._transaction
        old = assignments.plan.old
        size = PIECE_ROWS if self._call.work.yields else 4096
        for start in range(0, rows.size, size):
            page = rows.part(start, start + size)
            keys, olds = page[old.keys], page[old.entries]
            await make_room(transaction, self._call, page.size)
            assigned = await self._assigned_in_steps(assignments, keys, olds, page[assignments.projection.added])
            facts = assignments.facts(page[assignments.projection.added])
            pairs = transaction.writing.pairs_to_seal(self._namespace, keys, olds)
            if pairs is not None and (texts := assigned.texts) is not None:
                await self._put_texts(pairs, texts, assigned, facts, assignments)
            else:
                is_checked = self._keeps_keys(assignments)
                transaction.writing.put_many(
                    self._namespace, keys, list(assigned.values), assigned.ends, is_checked, facts=facts
                )
            await self.written(keys, olds, page)

    async def _assigned_in_steps(
        self, assignments: Assignments, keys: Sequence[str], olds: Sequence[Entry], rows: Sequence[Any]
    ) -> Assigned:
        if not self._call.work.yields or len(keys) <= _PAGE_ROWS:
            return await self._assigned(assignments, keys, olds, rows)
        steps = []
        for at in range(0, len(keys), _PAGE_ROWS):
            await self._call.work.turn()
            some = slice(at, at + _PAGE_ROWS)
            steps.append(await self._assigned(assignments, keys[some], olds[some], rows[some]))
        origins = {step.origin for step in steps}
        values = [value for step in steps for value in step.values]
        ends = [end for step in steps for end in step.ends]
        return Assigned(values, ends, origins.pop() if len(origins) == 1 else None)

    async def _assigned(
        self, assignments: Assignments, keys: Sequence[str], olds: Sequence[Entry], rows: Sequence[Any]
    ) -> Assigned:
        work = self._call.work
        old_bytes = run_bytes(keys, [old.value for old in olds]) if work.yields else 0
        is_long = old_bytes > 2 * _LONG_JSON
        if is_long:  # the new values may be short
            self._transaction.writes.weigh_removed(self._transaction.storage(self._namespace), old_bytes)
        if not is_long and (assigned := assignments.apply_all(olds, rows)):
            return assigned
        changed = []
        for key, entry, values in zip(keys, olds, rows, strict=True):
            await work.turn()
            if work.yields and type(entry.value) is Json and len(entry.value.text) > _LONG_JSON:
                # use another thread for long JSON: decoding and encoding a megabyte takes a tenth of a second
                changed.append(await work.aside(assignments.apply, key, entry, values))
            else:
                changed.append(assignments.apply(key, entry, values))
        return Assigned([value for value, _ in changed], [end for _, end in changed])

    async def delete(self, rows: Batch, target: Pairs) -> None:
        transaction = self._transaction
        call = self._call
        is_checked = not self._record.children
        size = PIECE_ROWS if call.work.yields else 4096
        for start in range(0, rows.size, size):
            page = rows.part(start, start + size)
            keys, olds = page[target.keys], page[target.entries]
            await make_room(self._transaction, self._call, page.size)
            self._before_deletion(entries_bytes(olds) if transaction.abilities.commits_bulk else 0)
            if (pairs := transaction.writing.pairs_to_seal(self._namespace, keys, olds)) is not None:
                await transaction.writing.delete_rows(self._namespace, pairs, call.work, is_checked=is_checked)
            else:
                async for piece in call.work.pieces(list(keys)):
                    transaction.writing.delete_many(self._namespace, piece, is_checked)
            await self.written(keys, olds, page)

    def _before_deletion(self, value_bytes: int) -> None:
        transaction = self._transaction
        if self._record.children and self._call.dialect.writes_as_postgres:
            transaction.checks.watch_replacements()
        if value_bytes:
            transaction.writes.weigh_removed(transaction.storage(self._namespace), value_bytes, by_scan=True)

    async def insert(
        self, proposed: Sequence[Proposed], conflicts: Conflicts, default: int | None
    ) -> tuple[Sequence[str], list[Entry | None]]:
        """Write new rows, which expire at ``default`` unless they have their own time. Return the keys of the changed
        pairs, and for each its old version or None."""
        place = self._transaction, self._call, self._namespace
        keys: Sequence[str]
        if type(proposed) is EncodedRows:
            keys = proposed.keys or await keys_for(*place, [None] * len(proposed))
        else:
            keys = await keys_for(*place, [row[0] for row in proposed])
        olds: list[Entry | None] = [None] * len(keys)
        if not (type(proposed) is EncodedRows and await _write_new(*place, conflicts, keys, proposed, default)):
            changes = await _write_rows(*place, conflicts, keys, proposed, default)
            keys = [key for key, _ in changes]
            olds = [old for _, old in changes]
        await self.written(keys, olds, Batch({}, len(keys)))
        return keys, olds

    async def written(self, keys: Sequence[str], olds: Sequence[Entry | None], rows: Batch) -> None:
        """Finish written rows. ``keys`` are those that they had before, and ``rows`` has their other sources."""
        self.count += len(keys)
        if self.written_keys is not None:
            self._call.work.take(_KEY_BYTES * len(keys))
            self.written_keys += keys
        if self.returning is not None:
            await self.returning.add(keys, olds, rows)


async def make_room(transaction: Transaction, call: Call, count: int) -> None:
    """Call this before changing ``count`` pairs. It lets other requests run, and spills earlier writes if necessary."""
    await call.work.turn()
    await transaction.writing.spill_ahead(count, call.work)
    transaction.writes.weigh(_OLD_ENTRY_BYTES * count)


async def _write_new(
    transaction: Transaction,
    call: Call,
    namespace: str,
    conflicts: Conflicts,
    keys: Sequence[str],
    rows: EncodedRows,
    default: int | None,
) -> bool:
    """Hand encoded rows to the transaction as they are. Return False, and write none, if any may have a conflict."""
    # DO UPDATE and MERGE record more about each row
    if len(keys) < 2 or conflicts.indexes or conflicts.updates is not None or conflicts.inserted is not None:
        return False
    if not rule_of(transaction, namespace, conflicts.record).admits(keys, is_derived=True):
        return False
    if not await are_new(transaction, call, namespace, keys):
        return False
    await transaction.writing.put_rows(
        namespace,
        keys,
        rows.values.texts,
        call.work,
        members=rows.values.members,
        ends=() if default is None else [default] * len(keys),
        is_checked=default is None and await _pass(transaction, call, namespace, rows.values),
        origin=NEW_KEY,
    )
    return True


async def _write_rows(
    transaction: Transaction,
    call: Call,
    namespace: str,
    conflicts: Conflicts,
    keys: Sequence[str],
    proposed: Sequence[Proposed],
    default: int | None,
) -> list[tuple[str, Entry | None]]:
    rule = rule_of(transaction, namespace, conflicts.record)
    changes: list[tuple[str, Entry | None]] = []
    size = PIECE_ROWS if call.work.yields else 4096
    # one sorted batch needs no merge at the commit, but with ON CONFLICT, one existing key would slow down all its rows
    if transaction.writes.is_load and not (conflicts.by_key or call.work.yields):
        size = max(size, len(keys))
    for at in range(0, len(keys), size):
        await call.work.turn()
        some, rows = keys[at : at + size], proposed[at : at + size]
        rule.admit(some, is_derived=True)  # the keys that the statement gave were checked with their rows
        await transaction.writing.spill_ahead(len(some), call.work)
        # only DO UPDATE must tell the rows of earlier pages from older ones
        conflicts.seen = {} if conflicts.updates is None else scratch.lightened(transaction.writes, conflicts.seen)
        distinct = dict.fromkeys(some)
        is_plain = len(some) == len(distinct) > 1 and not conflicts.indexes and has_none(conflicts.seen, some)
        is_plain = is_plain and not any(map(itemgetter(3), rows))
        before = (
            []
            if is_plain and transaction.reading.lacks(namespace, some)
            else await transaction.get_many(namespace, some)
        )
        if is_plain and not any(before):
            values = [row[1] for row in rows]
            is_checked = default is None and await _pass(transaction, call, namespace, values)
            facts = [] if conflicts.inserted is None else list(map(conflicts.inserted.text, values))
            ends = [default] * len(some)
            transaction.writing.put_many(namespace, some, values, ends, is_checked, INSERTED, facts, NEW_KEY)
            conflicts.seen.update(distinct)
            changes += zip(some, repeat(None))
            continue
        for number, (key, entry) in enumerate(zip(some, before, strict=True), at + 1):
            await call.work.turn()
            _, value, expires_at, is_timed = proposed[number - 1]
            row = Put(namespace, key, value, expires_at if is_timed else default)
            changes += await _write_row(transaction, call, conflicts, row, entry, number)
    return changes


async def _pass(transaction: Transaction, call: Call, namespace: str, values: Sequence[Any]) -> bool:
    """Return whether many new rows clearly satisfy the constraints of their table."""
    if (
        len(values) < _MANY
        or sql_context(call).written is not None
        or not transaction.writing.is_constrained(transaction.storage(namespace))
    ):
        return False
    from kvql_server.statements.constraints.bulk_precheck import new_rows_pass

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
        updated = await conflicts.update(key, entry, row.key, excluded)
        if updated is not None or not conflicts.record.constraints:
            seen[key] = None
        if updated is None:
            transaction.add_obstacle(transaction.storage(namespace), key, conflicts.lock_mode)
            return []
        transaction.put(namespace, key, updated.value, updated.expires_at, facts=updated.facts)
        return [(key, entry)]
    elif is_taken:
        transaction.add_obstacle(transaction.storage(namespace), key, lock_modes.OUTCOME)
        raise conflicts.exists(key, value, number)
    is_expired = ends is not None and ends <= transaction.time and not rivals
    if not (is_expired and call.request.insert.separate_rows):  # a later statement would find the key free
        seen[key] = None
    if is_expired:
        return []  # do not insert a pair whose expiry time has passed
    facts = "" if conflicts.inserted is None else conflicts.inserted.text(value)
    transaction.put(namespace, key, value, ends, effect=INSERTED if entry is None else UPDATED, facts=facts)
    return [(key, entry)]
