"""Record a change of the columns of a table, and bring its rows to the new layout."""

from __future__ import annotations

from collections.abc import Sequence

from kvql_server.catalog import layouts
from kvql_server.catalog.records import ColumnChange, Field
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.row_layouts import Mapping
from kvql_server.statements.admin.tables import rows
from kvql_server.statements.admin.tables.schema import Schema


async def follow(schema: Schema, table: str, before: Sequence[Field], retyped: Sequence[int] = ()) -> None:
    """Let the rows follow the columns of a table, which were ``before`` until its record was just written. New columns
    are NULL. The caller must convert the members of ``retyped`` columns, and build the indexes of changed ones."""
    await apply(schema, table, layouts.differences(before, (await schema.get(table)).fields, retyped))


async def apply(schema: Schema, table: str, changes: Sequence[ColumnChange]) -> None:
    """Do the same as ``follow`` for changes that are known."""
    if not changes:
        return
    mapping = Mapping.of([change.step for change in changes], revives=False)
    if mapping.changes_rows:
        await rows.rewrite(
            schema, table, lambda key, entry, members: rows.members_of(mapping.convert(entry.value).text)
        )
    await _forget_ended(schema, table)
    await schema.change(table, changes=(*(await schema.get(table)).changes, *changes))


async def _forget_ended(schema: Schema, table: str) -> None:
    """Forget the changes that neither the history nor a row needs."""
    transaction = schema.transaction
    record = await schema.get(table)
    oldest, _ = await schema.call.engine.find_oldest(transaction.storage(table))
    kept = []
    for layout in record.layouts:
        marker = await transaction.get(SYSTEM_NAMESPACE, layout.marker)
        if marker is not None and marker.revision >= oldest:
            kept.append(layout)
        else:
            transaction.delete(SYSTEM_NAMESPACE, layout.marker)
    changes = record.changes
    while changes and changes[0].step.revision < oldest and not changes[0].keeps_rows:
        changes = changes[1:]
    await schema.change(table, layouts=tuple(kept), changes=changes)
