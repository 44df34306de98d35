"""Carry out the actions of ALTER that only tune PostgreSQL. They check their names, and change no result.

Dumps keep these clauses, apart from REPLICA IDENTITY, CLUSTER ON and STATISTICS.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from kvql import errors
from kvql.language.full_names import is_temporary
from kvql.language.names import short
from kvql.v1 import kvql_pb2 as pb
from kvql_server.statements.admin import options
from kvql_server.statements.admin.tables import columns, views
from kvql_server.statements.admin.tables.schema import (
    INDEX,
    INVALID_DEFINITION,
    TABLE,
    VIEW,
    Schema,
    field_of,
    index_named,
    named,
    wrong_kind,
)

_DO: Final = pb.Alteration
_OF_PARAMETERS: Final = (_DO.SET_STORAGE, _DO.RESET_STORAGE)
_OF_LOGGING: Final = (_DO.SET_LOGGED, _DO.SET_UNLOGGED)
ACTIONS: Final = (*_OF_PARAMETERS, *_OF_LOGGING, _DO.TUNE, _DO.TUNE_BY_INDEX)


async def alter(schema: Schema, kind: str, name: str, action: pb.Alteration) -> None:
    if kind == INDEX and action.action in (*_OF_PARAMETERS, _DO.TUNE):
        await _of_index(schema, name, action)
        return
    if kind == VIEW and action.action in _OF_PARAMETERS:
        record = await schema.own(name)
        await schema.change(name, tuning=_changed(record.tuning, action))
        views.check_options(schema, await schema.get(name))
        return
    if kind in (INDEX, VIEW):
        raise wrong_kind(name, TABLE, kind)
    record = await schema.own(name)
    if action.action in _OF_PARAMETERS:
        await schema.change(name, tuning=_changed(record.tuning, action))
        views.check_options(schema, await schema.get(name))
    elif action.action in _OF_LOGGING:
        if is_temporary(name):
            raise errors.error(INVALID_DEFINITION, "cannot change the logged status of a temporary table")
        await schema.change(name, unlogged=action.action == _DO.SET_UNLOGGED)
    elif action.action == _DO.TUNE_BY_INDEX:
        if named(record.shown_indexes, action.name) is None:
            message = f'index "{short(action.name)}" for table "{name}" does not exist'
            raise errors.error(errors.NO_SUCH_OBJECT, message)
    elif action.name:
        field_of(name, record, action.name)


async def _of_index(schema: Schema, name: str, action: pb.Alteration) -> None:
    table = await schema.table_of_index(name)
    index = index_named(table, await schema.get(table), name)
    assert index is not None
    new = index.tuning if action.action == _DO.TUNE else _changed(index.tuning, action)
    if new != index.tuning:  # the engine knows an index by its whole record
        await columns.build_again(schema, table, {index: replace(index, tuning=new)})


def _changed(parameters: Sequence[str], action: pb.Alteration) -> tuple[str, ...]:
    """Return the storage parameters after SET or RESET. As in PostgreSQL, those that are set come last."""
    names = {one.partition("=")[0] for one in action.tuning}
    kept = [one for one in parameters if one.partition("=")[0] not in names]
    return options.tuning([*kept, *action.tuning] if action.action == _DO.SET_STORAGE else kept)
