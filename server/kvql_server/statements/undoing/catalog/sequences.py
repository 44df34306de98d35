"""Merge and write the sequences of an undo. Their definitions go back, but their counters only go forward."""

from __future__ import annotations

from collections.abc import Container
from typing import Final, NamedTuple

from msgspec.structs import replace

from kvql_server.catalog.records import SEQUENCE, SEQUENCES, Sequence
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.statements.admin.tables import sequences
from kvql_server.statements.admin.tables.schema import Schema, named, token
from kvql_server.statements.undoing.catalog.catalogs import Definitions, Id, Sides
from kvql_server.statements.undoing.catalog.names import Names
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.driver.report import Conflict, Report
from kvql_server.transaction.sequence_jumps import delete_counter

_MERGED: Final = (("type", "start", "increment", "minimum", "maximum", "cycle"), ("comment",))


class Found(NamedTuple):
    """A sequence at one revision. ``column`` has the table and the number of the column that owns it."""

    name: str
    record: Sequence
    column: tuple[Id, int] | None

    @property
    def definition(self) -> object:
        """All that an undo can change."""
        return self.name, self.column, replace(self.record, owner="", owner_id=0, table="", column="")


def matched(catalogs: Sides[Definitions]) -> dict[str, Sides[Found | None]]:
    """Return the three states of each sequence, by its first counter. A renamed sequence has kept its counter, and a
    restarted one its name and its column."""
    states: dict[str, list[Found | None]] = {}
    ids: dict[object, str] = {}
    for side, catalog in enumerate(catalogs):
        for name, record in sorted(catalog.sequences.items(), key=lambda one: one[1].counter not in ids):
            table = catalog.named.get(record.table)
            field = table and named(table.record.fields, record.column)
            column = (table.id, field.number) if table and field else None
            id = ids.get(record.counter) or ids.get((name, column))
            if id is None or states[id][side] is not None:
                id = record.counter
            ids[record.counter] = ids[name, column] = id
            states.setdefault(id, [None, None, None])[side] = Found(name, record, column)
    return {id: Sides(*sides) for id, sides in states.items()}


def is_changed(sequence: Sides[Found | None]) -> bool:
    before, after, _ = sequence
    return (before and before.definition) != (after and after.definition)


def merged(id: str, sequence: Sides[Found | None], names: Names, report: Report) -> Found | None:
    """Return the target. A sequence comes and goes with the column that owns it."""
    before, after, now = sequence
    tables = {side.column[0] for side in sequence if side and side.column}
    target = now
    if is_changed(sequence) and report.withdrawn.keys().isdisjoint({id, *tables}):
        if before and after and now:
            target = _altered(Sides(before, after, now), report)
        elif not before:
            target = None
        elif not after and not now:
            target = before
        elif not before.column:
            report.skip(Conflict(before.name, f"it was {'created again' if now else 'dropped'} later"))
    if target is None:
        return None
    table = column = ""
    if target.column is not None:
        owner, number = target.column
        if number not in names.columns.get(owner, {}):
            return None
        table, column = names.relations[owner], names.columns[owner][number]
    return target._replace(record=replace(target.record, table=table, column=column))


def _altered(sequence: Sides[Found], report: Report) -> Found:
    before, after, now = sequence
    record = now.record
    for group in _MERGED:
        old, written, current = [{name: getattr(side.record, name) for name in group} for side in sequence]
        record = replace(record, **report.merged(old, written, current, now.name, "its definition"))
    name = report.merged(before.name, after.name, now.name, now.name, "its name")
    return Found(name, record, report.merged(before.column, after.column, now.column, now.name, "OWNED BY"))


async def install(
    schema: Schema,
    commits: Commits,
    targets: list[tuple[Sides[Found | None], Found | None]],
    dropped: Container[Id],
    report: Report,
) -> None:
    """Write the targets. The counters of ``dropped`` tables stay, because these can be restored."""
    transaction = schema.transaction
    for (_, _, now), target in targets:
        if now is not None and now != target:
            transaction.delete(SYSTEM_NAMESPACE, SEQUENCES + now.name)
        if now is not None and target is None and not (now.column and now.column[0] in dropped):
            delete_counter(transaction, now.record.counter)
            report.defined("DROP", now.name, f"sequence {now.name} is dropped")
    deleted = {
        change.key: change.previous.value
        async for page in commits.changes(SYSTEM_NAMESPACE)
        for change in page
        if change.key.startswith(SEQUENCE) and change.previous is not None
    }
    for (before, _, now), target in targets:
        if target is None:
            continue
        record = target.record
        if before is not None and before.record.counter in deleted:
            record = await _advanced(schema, record, before.record.last(deleted[before.record.counter]))
        if now != target or record != target.record:
            sequences.put(schema, target.name, record)
        if now is None and target.column is None:
            report.defined("CREATE", target.name, f"sequence {target.name} comes back")
        elif now is not None and now.definition != target.definition:
            report.defined("ALTER", target.name, f"sequence {target.name} gets its earlier definition")
        elif now is not None and record != target.record:
            report.defined("ALTER", target.name, f"sequence {target.name} continues after its earlier numbers")


async def _advanced(schema: Schema, sequence: Sequence, last: int) -> Sequence:
    """Return a sequence that gives no number up to ``last``."""
    transaction = schema.transaction
    current = await sequences.last_of(schema, sequence)
    if current is not None and (current - last) * sequence.increment >= 0:
        return sequence
    # as with RESTART, other sessions go on with the old counter until the commit, which then fails
    await transaction.reading.get_newest(SYSTEM_NAMESPACE, sequence.counter)
    delete_counter(transaction, sequence.counter)
    counter = f"{SEQUENCE}.{token()}"
    transaction.put(SYSTEM_NAMESPACE, counter, last, None)
    return replace(sequence, counter=counter)
