"""Name a way that works if a change of a table must rewrite more rows than fit into one commit."""

from __future__ import annotations

from typing import Final

from kvql.v1 import kvql_pb2 as pb

_NEW_TYPE: Final = (
    "ADD a column of the new type, fill it with UPDATE … SET … BATCHES, DROP the old one, and RENAME the new one"
)
_NEW_VALUES: Final = "ADD the column without a default, SET DEFAULT, and fill it with UPDATE … SET … BATCHES"
_OPTIONS: Final = (
    "to drop or rename a column without rewriting every row, first make sure that the table keeps history, doesn't"
    " use the public or max_bytes option, and has no index on the whole value"
)
_NEW_TABLE: Final = "create a new table, fill it with INSERT … SELECT for one range of rows at a time, and RENAME it"
_UNDO: Final = (
    "narrow the undo with WHERE, or run RESTORE FROM … AS OF … BATCHES for each table. If a column was dropped or"
    " converted, ADD it again, and fill one range of rows at a time with UPDATE … FROM (SELECT … AS OF …)"
)


def hint_for(request: pb.Request) -> str | None:
    """Return the hint for a request whose commit was too large, or None if the general one fits."""
    if request.HasField("transaction"):
        return (
            "nothing was written; run the large statement outside a transaction, and add BATCHES if it is UPDATE … SET,"
            " DELETE FROM or RESTORE FROM. If ALTER TABLE is still too large, its error suggests another way"
        )
    if request.HasField("restore_revision"):
        return f"nothing was written; {_UNDO}"
    ways = set(map(_way, request.alter.actions))
    ways.update(map(_way_to_add, request.alter_namespace.added))
    for way in (_NEW_TYPE, _NEW_VALUES, _NEW_TABLE, _OPTIONS):
        if way in ways:
            return f"nothing was written; {way}"
    return None


def _way(action: pb.Alteration) -> str:
    match action.action:
        case pb.Alteration.SET_TYPE:
            return _NEW_TYPE
        case pb.Alteration.ADD_COLUMN:
            return _way_to_add(action.field)
        case pb.Alteration.DROP_COLUMN | pb.Alteration.RENAME_COLUMN:
            return _OPTIONS
    return _NEW_TABLE


def _way_to_add(field: pb.FieldDefinition) -> str:
    return _NEW_VALUES if field.HasField("default_value") else _NEW_TABLE
