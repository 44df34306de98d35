"""Add, drop, rename and retype the columns of a table that may have rows.

Every write has a guard for the record of its table, so none that was checked against the old columns can commit later.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type, sql_types
from kvql_server.catalog import added_columns
from kvql_server.catalog.records import CHECK, FOREIGN_KEY, ON_NULL, Field, Index, Namespace, formula_in
from kvql_server.engines.base import Entry
from kvql_server.sql.expressions import Scope, costs
from kvql_server.sql.expressions.library.environment import rules_of
from kvql_server.sql.expressions.partial import decoded
from kvql_server.statements.admin.tables import constraints, fields, formulas, rows, sequences, views
from kvql_server.statements.admin.tables.schema import (
    INVALID_DEFINITION,
    TABLE,
    VIEW,
    Schema,
    changed,
    without,
    wrong_kind,
)
from kvql_server.statements.constraints import declared, defaults


def check_table(name: str, record: Namespace) -> None:
    """Raise an error unless a namespace has columns that can be changed."""
    if record.view is not None:
        raise wrong_kind(name, TABLE, VIEW)
    if not record.fields:
        raise errors.error(
            errors.INVALID,
            f"namespace {name} has no declared fields",
            hint=f"documents need no declaration; to give all of them a field, write UPDATE {name} SET field = …",
            part=pb.PART_NAMESPACE,
        )


async def add(schema: Schema, table: str, given: Sequence[pb.FieldDefinition], *, if_not_exists: bool) -> bool:
    """Add columns, and give all rows their values. Return whether any was new."""
    added = await fields.add(schema, table, given, if_not_exists=if_not_exists)
    for field in sorted(added, key=lambda field: bool(field.generated)):
        if field.default or field.sequence or field.generated or field.not_null:
            await _fill(schema, table, field)
        if field.default and not field.not_null:
            await added_columns.add(schema.transaction, table, await schema.get(table), field.name)
    return bool(added)


async def _fill(schema: Schema, table: str, field: Field) -> None:
    transaction = schema.transaction
    if not (count := await transaction.count(table, schema.call.work.turn)):
        return
    if field.generated:
        scope, formula = Scope(table, (await schema.get(table)).fields), decoded(field.generated)
        await _set(schema, table, field, await formulas.function(schema, scope, formula), formula)
    elif field.sequence:
        from kvql_server.statements.write.sequences import fill

        await fill(transaction, schema.call, field.sequence, column := [None] * count, None)
        numbers = iter(column)
        await _set(schema, table, field, lambda *_: next(numbers), pb.Expression())
    elif field.default:
        await _set(schema, table, field, lambda *_: defaults.value_of(field, transaction.time), decoded(field.default))
    else:
        raise rows.has_nulls(table, field.name)


async def _set(
    schema: Schema, table: str, field: Field, value: Callable[[str, Entry], Any], source: pb.Expression
) -> bool:
    """Compute a column for all rows, with the function ``value`` of the expression ``source``."""
    record, rules = await schema.get(table), rules_of(schema.call.statement)

    def change(key: str, entry: Entry, members: rows.Members) -> rows.Members:
        piece = declared.assigned(field, value(key, entry), rules)
        return members if piece is None and field.name not in members else members | {field.name: rows.member(piece)}

    moves = record.keyed and record.primary_key is not None and field.name in record.primary_key.columns
    return await rows.rewrite(schema, table, change, steps=costs([source]), moves=moves)


def _indexes_on(table: str, record: Namespace, column: str) -> list[Index]:
    scope = Scope(table, record.fields)
    return [
        index
        for index in record.indexes
        if any(path[:1] == (column,) for path in index.paths)
        or any(column in formulas.columns_in(text, scope) for text in (index.condition, *map(formula_in, index.paths)))
    ]


def _generated_from(table: str, record: Namespace, column: str) -> list[Field]:
    scope = Scope(table, record.fields)
    return [field for field in record.fields if column in formulas.columns_in(field.generated, scope)]


async def drop(schema: Schema, table: str, column: str, *, cascade: bool) -> None:
    """Drop a column with its constraints, indexes and sequences."""
    what = f"column {column} of table {table}"
    for other in _generated_from(table, await schema.get(table), column):
        schema.cascade(what, f"column {other.name} of table {table}", allowed=cascade)
        await drop(schema, table, other.name, cascade=cascade)
    record = await schema.get(table)
    if len(record.fields) == 1:
        message = f"cannot drop the only column of table {table}"
        raise errors.error(INVALID_DEFINITION, message, hint="add another column first, or drop the table")
    await views.drop_all(schema, await views.reading(schema, table, column), what, cascade=cascade)
    for constraint in reversed(record.constraints):
        if column in constraint.columns:
            await constraints.drop(schema, table, constraint.name, cascade=cascade)
    for index in _indexes_on(table, await schema.get(table), column):
        await constraints.drop_index(schema, table, index, cascade=cascade)
    await views.remove_field(schema, table, column)
    for name in await sequences.owned(schema, table, column):
        await sequences.drop(schema, name, cascade=cascade)
    await rows.rewrite(schema, table, lambda key, entry, members: members)
    await rows.keep_layout(schema, table, record)


async def rename(schema: Schema, table: str, old: str, new: str) -> None:
    record = await schema.get(table)
    fields.check_name(new)
    if new == old or any(field.name.lower() == new.lower() for field in without(record.fields, old)):
        raise errors.error(errors.DUPLICATE_COLUMN, f'column "{new}" of relation "{table}" already exists')
    views.check_none(await views.reading(schema, table, old), f"rename column {old}")
    scope = Scope(table, record.fields)

    def names(columns: Sequence[str]) -> tuple[str, ...]:
        return tuple([new if column == old else column for column in columns])

    def formula(text: str) -> str:
        return formulas.renamed(text, scope, old, new)

    def index(one: Index) -> Index:
        paths = tuple([names(path[:1]) + ((formula(path[1]),) if formula_in(path) else path[1:]) for path in one.paths])
        return replace(one, paths=paths, condition=formula(one.condition))

    own = [replace(one, columns=names(one.columns), check=formula(one.check)) for one in record.constraints]
    columns = changed([replace(one, generated=formula(one.generated)) for one in record.fields], old, name=new)
    await schema.change(table, fields=columns, constraints=tuple(own))
    await build_again(schema, table, {one: index(one) for one in _indexes_on(table, record, old)})
    for child, key in await constraints.referencing(schema, table):
        theirs = changed((await schema.get(child)).constraints, key.name, parent_columns=names(key.parent_columns))
        await schema.change(child, constraints=theirs)
    for name, sequence in (await sequences.owned(schema, table, old)).items():
        sequences.put(schema, name, replace(sequence, column=new))
    await rows.rewrite(schema, table, lambda key, entry, row: dict(zip(names([*row]), row.values(), strict=True)))
    await rows.keep_layout(schema, table, record)


async def build_again(schema: Schema, table: str, new: dict[Index, Index]) -> None:
    record = await schema.get(table)
    indexes = [await schema.built(table, record.fields, new[one]) if one in new else one for one in record.indexes]
    await schema.change(table, indexes=tuple(indexes))


async def retype(schema: Schema, table: str, old: Field, action: pb.Alteration) -> None:
    """Carry out ``ALTER COLUMN … TYPE … [USING …]``."""
    record, column = await schema.get(table), old.name
    new = fields.typed(old, action.field.type, action.field.type_arguments)
    source, target = sql_types.named(old.type), sql_types.named(new.type)
    formula = _conversion(old, source, target, action)
    views.check_none(await views.reading(schema, table, column), f"alter type of column {column}", errors.NOT_SUPPORTED)
    if _generated_from(table, record, column):
        raise errors.error(errors.NOT_SUPPORTED, "cannot alter type of a column used by a generated column")
    if old.default:
        new = await _with_converted_default(schema, new, target)
    if old.identity == ON_NULL and target.title not in sequences.BITS:
        new = replace(new, identity="", sequence="")
    elif old.identity and old.identity != ON_NULL:
        await sequences.alter(schema, old.sequence, pb.SequenceOptions(type=new.type))
    value = await formulas.function(schema, Scope(table, record.fields), formula)
    await schema.change(table, fields=tuple([new if field == old else field for field in record.fields]))
    has_changed = await _set(schema, table, new, value, formula)
    if has_changed or old.type != new.type:
        await build_again(schema, table, {one: one for one in _indexes_on(table, record, column)})
        await _check_again(schema, table, column)
    if has_changed or source.stored is not target.stored:
        await rows.keep_layout(schema, table, record)


def _conversion(
    old: Field, source: sql_types.SqlType, target: sql_types.SqlType, action: pb.Alteration
) -> pb.Expression:
    """Return the expression for the new values of a column. Raise 42804 if it needs USING."""
    if old.generated:
        if action.HasField("using"):
            raise errors.error(INVALID_DEFINITION, "cannot specify USING when altering type of generated column")
        return _assignable(decoded(old.generated), target)
    if action.HasField("using"):
        return _assignable(action.using, target)
    are_alike = source.category == target.category and (source.category != "U" or source.stored is target.stored)
    if not (are_alike or target.category == "S" or Type.NULL in (source.stored, target.stored)):
        message = f'column "{old.name}" cannot be cast automatically to type {target.title}'
        raise errors.error(errors.TYPE_MISMATCH, message, hint=f"add USING {old.name}::{target.title}")
    return _assignable(formulas.of_column(old), target)


def _assignable(expression: pb.Expression, target: sql_types.SqlType) -> pb.Expression:
    """Add a cast for a column of texts, which does not take other values by itself."""
    if target.category != "S":
        return expression
    steps = [*expression.steps, pb.Step(op=pb.OP_CAST, arity=1, argument=len(expression.names))]
    return pb.Expression(steps=steps, names=[*expression.names, "text"], constants=expression.constants)


async def _with_converted_default(schema: Schema, field: Field, target: sql_types.SqlType) -> Field:
    try:
        fields.check_default(schema, field)
    except errors.Error:
        if target.category == "S":
            return await fields.with_default(schema, field, _assignable(decoded(field.default), target))
        message = f'default for column "{field.name}" cannot be cast automatically to type {target.title}'
        raise errors.error(errors.TYPE_MISMATCH, message, hint="DROP DEFAULT first") from None
    return field


async def _check_again(schema: Schema, table: str, column: str) -> None:
    """Check all constraints that read a column, also those of other tables."""
    record = await schema.get(table)
    theirs = [one for one in await constraints.referencing(schema, table) if column in one[1].parent_columns]
    for name, one in [*[(table, one) for one in record.constraints if column in one.columns], *theirs]:
        if one.kind == FOREIGN_KEY:
            await constraints.check_types(schema, name, one)
        elif one.kind == CHECK:
            scope = Scope(table, record.fields)
            await formulas.stored(schema, scope, decoded(one.check), "check constraint", is_truth=True)
        await constraints.validate(schema, name, one)
