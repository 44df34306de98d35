"""Convert the enum labels in an undo's earlier rows and definitions to their current names."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TypeAlias

from kvql import errors
from kvql.values.sql_types import named
from kvql_server.catalog.column_history import Layouts
from kvql_server.catalog.records import ColumnChange, Namespace
from kvql_server.catalog.schemas import EnumRecord
from kvql_server.sql import enum_uses
from kvql_server.statements.admin.schemas.enum_label_renaming import Renaming

Renamings: TypeAlias = Mapping[int, Renaming]
"""By the OIDs of the enums."""


def between(earlier: Iterable[EnumRecord], later: Iterable[EnumRecord]) -> Renamings:
    by_oid = {one.oid: one for one in later}
    found = {one.oid: one.renamed_in(by_oid[one.oid]) for one in earlier if one.oid in by_oid}
    return {oid: Renaming(oid, names) for oid, names in found.items() if names}


def in_record(renamings: Renamings, table: str, record: Namespace) -> Namespace:
    for oid in renamings.keys() & enum_uses.of_record(record).keys():
        try:
            record = renamings[oid].in_record(table, record)
        except errors.Error as e:
            if e.sqlstate != errors.STILL_NEEDED:  # a constant that may be a mere text stays as it is
                raise
    return record


def following(record: Namespace, past: Layouts, revision: int) -> dict[str, int]:
    """Return the columns whose values since a revision can follow renamed labels, each with the OID of its enum.
    A primary key cannot, because its rows have moved to other keys."""
    keys = record.primary_key.columns if record.keyed and record.primary_key else ()
    changed = {one.step.number for one in past.since(revision) if one.is_retyped and not _only_renames(one)}
    fields = [one for one in record.fields if one.number not in changed and one.name not in keys]
    return {one.name: oid for one in fields for oid in enum_uses.of_types([one.type])}


def _only_renames(change: ColumnChange) -> bool:
    assert change.before is not None
    assert change.after is not None
    is_same_enum = named(change.before.type).oid == named(change.after.type).oid
    return is_same_enum and (change.before.type != change.after.type or not change.is_computed)


def of_columns(renamings: Renamings, columns: Mapping[str, int]) -> dict[str, Renaming]:
    return {name: renamings[oid] for name, oid in columns.items() if oid in renamings}
