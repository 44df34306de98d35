"""Report a sequence that has jumped because of a row which the undo removes (see ``transaction.sequence_jumps``).

An undo never moves a sequence back, because other sessions may be using its numbers. If a test row with the id 999999
has moved the application's ids to a million, they therefore stay there until somebody calls ``setval``.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import islice
from typing import Any, Final

from kvql.language.names import sql_name, sql_table
from kvql.result import Notice
from kvql.values import quote
from kvql_server.catalog.records import Sequence
from kvql_server.engines.base import SYSTEM_NAMESPACE, Put
from kvql_server.sql.scans.row_keys import key_of
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.values import cells
from kvql_server.transaction.sequence_jumps import SKIPPED, Skipped, parse_skipped

_PAGE_KEYS: Final = 256


async def notices(commits: Commits, table: Relation) -> list[Notice]:
    """Check the serial columns of one table, after the undo's last write."""
    found = []
    for field in table.record.fields:
        sequence = commits.catalogs.now.sequences.get(field.sequence) if field.sequence else None
        if sequence is None or not (jumps := await _jumps(commits, sequence)):
            continue
        if not (removed := await _removed(commits, table, field.name, jumps)):
            continue
        # the undo may also have dropped the sequence, or renamed its table or column
        target = await commits.call.access.catalog.sequence(commits.transaction, field.sequence)
        if target is not None and target.counter == sequence.counter and target.table:
            found.append(_notice(field.sequence, target, jumps[min(removed)]))
    return found


async def _jumps(commits: Commits, sequence: Sequence) -> dict[int, Skipped]:
    """Return the jumps that have left a gap, by the ids of their rows."""
    # reading the snapshot adds no guard, so inserts in other sessions can't make the undo fail
    keys = [sequence.counter, SKIPPED + sequence.counter]
    entries: list[Any] = await commits.transaction.snapshot.get_many(SYSTEM_NAMESPACE, keys)
    counter, skipped = entries
    if counter is None or skipped is None:
        return {}
    ranges = parse_skipped(skipped.value, sequence.last(counter.value))
    return {one.cause: one for one in ranges if one.cause - one.after > sequence.increment}


async def _removed(commits: Commits, table: Relation, column: str, ids: Collection[int]) -> set[int]:
    """Return those of the ``ids`` that the column had before the undo, and no longer has."""
    transaction = commits.transaction
    writes = transaction.writes.of(table.storage)
    primary_key = table.record.primary_key
    keys = iter(writes)
    if primary_key is not None and tuple(primary_key.columns) == (column,):
        keys = filter(writes.__contains__, [key_of([one]) for one in ids])
    before = set()
    after = set()
    while some := list(islice(keys, _PAGE_KEYS)):
        await commits.work.turn()
        for key, entry in zip(some, await transaction.snapshot.get_many(table.storage, some), strict=True):
            if entry is not None and (old := _id_in(entry.value, column)) in ids:
                before.add(old)
            if isinstance(write := writes[key], Put) and (new := _id_in(write.value, column)) in ids:
                after.add(new)
    return before - after


def _id_in(row: Any, column: str) -> Any:
    cell = cells.of_row(row).get(column)
    return None if cell is None else cells.decoded(cell)


def _notice(name: str, sequence: Sequence, jump: Skipped) -> Notice:
    column = sql_name(sequence.column)
    message = (
        f"table {sequence.table}: the row with {column} {jump.cause} is gone, but it made sequence {name} jump "
        f"from {jump.after}, and an undo doesn't move a sequence back"
    )
    table = sql_table(sequence.table)
    lowest = max(jump.after, sequence.minimum)
    setval = f"SELECT setval({quote(sql_table(name))}, greatest(max({column}), {lowest})) FROM {table}"
    return Notice(message, f"to use lower numbers again, renumber any rows above {jump.cause}, and then run: {setval}")
