"""Recognize whole pages of writes that need none of the cross-row checks in ``checking``. ``prepared_precheck`` does
the same for the few rows of a prepared statement.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Any

from kvql.protocol.object_columns import ObjectColumns
from kvql_server.catalog.records import Namespace
from kvql_server.engines.json_field_columns import member_columns
from kvql_server.statements.constraints.columns import decoded
from kvql_server.statements.constraints.row_lookup import Turn, table_of
from kvql_server.transaction import Transaction


def keeps_keys(record: Namespace, kept: Container[str]) -> bool:
    """Return whether rows keep their primary, unique and foreign keys if they keep these columns."""
    uniques = [index for index in record.indexes if index.unique]
    paths = [path for index in uniques for path in index.paths]
    if any(index.condition for index in uniques) or any(len(path) != 1 for path in paths):
        return False
    if any(key.match_full and key.not_valid for key in record.foreign_keys):
        return False  # every UPDATE rechecks such a key
    columns = {path[0] for path in paths}.union(*[key.columns for key in record.foreign_keys])
    generated = {field.name for field in record.fields if field.generated}
    return all(column in kept and column not in generated for column in columns)


def same_keys(record: Namespace, olds: Sequence[Any], values: Sequence[Any]) -> bool:
    """Return whether new values of rows have the primary, unique and foreign keys of the old ones."""
    names = tuple(sorted({path[0] for index in record.indexes for path in index.paths if len(path) == 1}))
    before, after = member_columns(names, olds, raw=True), member_columns(names, values, raw=True)
    if before is None or after is None:
        return False
    return keeps_keys(record, {name for name, old, new in zip(names, before, after, strict=True) if old == new})


async def new_rows_pass(transaction: Transaction, name: str, values: Sequence[Any], turn: Turn) -> bool:
    """Return whether new rows need no further check. They must have the right keys, and must not expire."""
    members = values.members if type(values) is ObjectColumns else None

    def columns_of(names: tuple[str, ...]) -> list[list[Any]] | None:
        if members is None or not members.keys() >= set(names):
            return member_columns(names, list(values))
        return [decoded(members[name]) for name in names]

    with transaction.names.unrestricted():
        table = await table_of(transaction, name)
        if table is None or table.uniques:
            return False
        for key in table.foreign_keys:
            parent, columns = await table_of(transaction, key.parent), columns_of(key.columns)
            if parent is None or columns is None or key.match_full or key.parent == name:
                return False
            if not all({int, str, type(None)}.issuperset(map(type, column)) for column in columns):
                return False
            transaction.open(parent.name, parent.storage, None, parent.record.conversion)
            wanted = [one for one in dict.fromkeys(zip(*columns, strict=True)) if None not in one]
            if await parent.lacking_for(transaction, table, key, wanted, turn):
                return False
    return True
