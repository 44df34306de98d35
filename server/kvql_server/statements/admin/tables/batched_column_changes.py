"""Apply a long series of column actions in ALTER TABLE with a single write of the table's record.

Each write of a record takes as long as the table is wide. This module takes only actions that concern nothing but their
own column, and that cannot fail for a reason that ``altering`` would have to explain.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import takewhile
from typing import Final

from msgspec.structs import replace

from kvql.language.names import exact
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Field, Namespace, formula_in
from kvql_server.sql.expressions import Scope
from kvql_server.statements.admin.tables import (
    column_changes,
    columns,
    fields,
    formulas,
    row_rewrites,
    sequences,
    views,
)
from kvql_server.statements.admin.tables.schema import Schema

MANY = 8
_DO: Final = pb.Alteration
_OF_COLUMN: Final = (_DO.DROP_COLUMN, _DO.SET_DEFAULT, _DO.DROP_DEFAULT, _DO.SET_NOT_NULL, _DO.DROP_NOT_NULL)


def drops_first(steps: list[list[pb.Alteration]], width: int) -> list[list[pb.Alteration]]:
    """Sort the first steps into two series, if many of them add and drop columns in turn. The table has ``width``
    columns, and must always keep one."""
    drops: list[list[pb.Alteration]] = []
    adds: list[list[pb.Alteration]] = []
    added: set[str] = set()
    for step in steps:
        action = step[0]
        is_drop = action.action == _DO.DROP_COLUMN and not action.cascade
        if _adds_plain_column(action):
            adds.append(step)
            added.add(exact(action.field.name).lower())
        elif is_drop and exact(action.name).lower() not in added and len(drops) + 1 < width:
            drops.append(step)
        else:
            break
    if min(len(drops), len(adds)) < MANY:
        return steps
    return [*drops, *adds, *steps[len(drops) + len(adds) :]]


def _adds_plain_column(action: pb.Alteration) -> bool:
    return action.action == _DO.ADD_COLUMN and not action.field.HasField("generated")


async def carry_out(schema: Schema, table: str, actions: Sequence[pb.Alteration]) -> int:
    """Carry out some of the first actions, and return their number. It is 0 if they are better done one by one."""
    adds = [*takewhile(_adds_plain_column, actions)]
    changes = [*takewhile(lambda one: one.action in _OF_COLUMN, actions)]
    if max(len(adds), len(changes)) < MANY:
        return 0
    columns.check_table(table, record := await schema.own(table))
    return await (_add(schema, table, record, adds) if adds else _change(schema, table, record, changes))


async def _add(schema: Schema, table: str, record: Namespace, actions: Sequence[pb.Alteration]) -> int:
    name_key = schema.dialect.name_key
    taken = {name_key(field.name) for field in record.fields}
    new: list[pb.FieldDefinition] = []
    for action in actions:
        if name_key(action.field.name) in taken:
            break
        taken.add(name_key(action.field.name))
        new.append(action.field)
    if new:
        await columns.add(schema, table, new, if_not_exists=False)
    return len(new)


async def _change(schema: Schema, table: str, record: Namespace, actions: Sequence[pb.Alteration]) -> int:
    current = {field.name: field for field in record.fields}
    needed = await _needed(schema, table, record)
    nullable: set[str] | None = None
    count = 0
    for action in actions:
        await schema.call.work.turn()
        field = current.get(action.name)
        if field is None or field.generated or field.identity:
            break
        if action.action in (_DO.DROP_COLUMN, _DO.DROP_NOT_NULL) and field.name in needed:
            break
        if action.action == _DO.DROP_COLUMN:
            if len(current) == 1:
                break
            del current[field.name]
        elif action.action == _DO.SET_NOT_NULL:
            if nullable is None:
                names = {one.name for one in actions if one.action == _DO.SET_NOT_NULL}
                nullable = await row_rewrites.with_nulls(schema, table, names)
            if field.name in nullable:
                break
            current[field.name] = replace(field, not_null=True)
        else:
            current[field.name] = await _changed(schema, field, action)
        count += 1
    dropped = [field.name for field in record.fields if field.name not in current]
    if dropped and record.readers:
        if await views.reading(schema, table, *dropped):
            return 0
        await views.remove_field(schema, table, *dropped)
    if count:
        await schema.change(table, fields=tuple(current.values()))
        await column_changes.follow(schema, table, record.fields)
    return count


async def _changed(schema: Schema, field: Field, action: pb.Alteration) -> Field:
    if action.action == _DO.DROP_NOT_NULL:
        return replace(field, not_null=False)
    if action.action == _DO.DROP_DEFAULT:
        return replace(field, default="", sequence="")
    return await fields.with_default(schema, field, action.field.default_value)


async def _needed(schema: Schema, table: str, record: Namespace) -> set[str]:
    """Return the columns on which a constraint, an index, a sequence or another column depends."""
    needed = {sequence.column for sequence in (await sequences.owned(schema, table)).values()}
    needed.update(*[constraint.columns for constraint in record.constraints])
    texts = [field.generated for field in record.fields]
    for index in record.indexes:
        needed.update(index.included, *[path[:1] for path in index.paths])
        texts += [index.condition, *map(formula_in, index.paths)]
    scope = Scope(table, record.fields)
    return needed.union(*[formulas.columns_in(text, scope) for text in texts if text])
