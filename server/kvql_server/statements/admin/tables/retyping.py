"""Carry out ``ALTER COLUMN … TYPE … [USING …]``.

All such actions of a statement rewrite the table together. So each USING reads the old row, and constraints see only
the result.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from kvql import errors
from kvql.language.dialects import Dialect, dialect_of
from kvql.language.names import exact, sql_name
from kvql.v1 import kvql_pb2 as pb
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog.records import CHECK, FOREIGN_KEY, ON_NULL, Field, Namespace
from kvql_server.sql.costing import costs
from kvql_server.sql.expressions import Builder, Scope, binder
from kvql_server.sql.expressions.decoding import decoded, tree_of
from kvql_server.sql.expressions.library.assigning import is_assignable
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.scope import type_of_field
from kvql_server.sql.expressions.trees import walk, without_casts
from kvql_server.statements.admin.tables import column_changes, columns, constraints, fields, formulas, sequences, views
from kvql_server.statements.admin.tables.schema import INVALID_DEFINITION, Schema, field_of

_DO: Final = pb.Alteration
_AFTER_TYPES: Final = (_DO.SET_DEFAULT, _DO.SET_NOT_NULL, _DO.ADD_IDENTITY, _DO.SET_IDENTITY, _DO.DROP_COLUMN)


def in_order(actions: Sequence[pb.Alteration], dialect: Dialect) -> list[list[pb.Alteration]]:
    """Return the steps of an ALTER TABLE. One step has all changes of types, and each other step has one action.

    As in PostgreSQL, a rule is dropped before a type changes, and set afterwards. Actions that PostgreSQL does not
    combine, such as two types for one column, keep their order."""
    types = [one for one in actions if one.action == _DO.SET_TYPE]
    retyped = {dialect.name_key(one.name) for one in types}
    dropped = {dialect.name_key(one.name) for one in actions if one.action == _DO.DROP_COLUMN}
    renames = any(one.action == _DO.RENAME_COLUMN for one in actions)
    if not types or len(retyped) < len(types) or retyped & dropped or renames:
        return [[one] for one in actions]
    involved = retyped | {dialect.name_key(exact(name)) for one in types for name in one.using.names}
    before, after, delayed = list[pb.Alteration](), list[pb.Alteration](), set[str]()
    for one in actions:
        name = dialect.name_key(one.field.name if one.action == _DO.ADD_COLUMN else one.name)
        is_generated = one.field.HasField("generated") and name not in involved
        if one.action == _DO.SET_TYPE:
            continue
        if name in delayed or is_generated or (name in involved and one.action in _AFTER_TYPES):
            after.append(one)
            delayed.add(name)
        else:
            before.append(one)
    return [*[[one] for one in before], types, *[[one] for one in after]]


async def retype(schema: Schema, table: str, actions: Sequence[pb.Alteration]) -> None:
    columns.check_table(table, record := await schema.own(table))
    old = [field_of(table, record, action.name) for action in actions]
    computed = [await _computed(schema, table, record, *both) for both in zip(old, actions, strict=True)]
    new = {one.field.name: one.field for one in computed}
    await schema.change(table, fields=tuple([new.get(field.name, field) for field in record.fields]))
    has_changed = await columns.set_all(schema, table, computed)
    names = [field.name for field in old if has_changed or field.type != new[field.name].type]
    if names:
        indexes = {index: index for name in names for index in columns.indexes_on(table, record, name)}
        await columns.build_again(schema, table, indexes)
        await _check_again(schema, table, set(names))
    scope = Scope(table, record.fields)
    builder = Builder.of(schema.call, scope, schema.transaction.time, places=False)
    uncast = [
        field.number
        for field, action in zip(old, actions, strict=True)
        if not _is_cast(scope, field, action) or _has_lossy_casts(builder, new[field.name], action)
    ]
    if has_changed or uncast or any(named(one.type).stored is not named(new[one.name].type).stored for one in old):
        await column_changes.follow(schema, table, record.fields, [field.number for field in old], computed=uncast)


def _is_cast(scope: Scope, old: Field, action: pb.Alteration) -> bool:
    """Return whether an action only casts the column's own values."""
    if not action.HasField("using"):
        return True
    node = without_casts(tree_of(action.using), with_sizes=True)
    return node.op == pb.OP_COLUMN and scope.find(node.parts).declared == old


def _has_lossy_casts(builder: Builder, new: Field, action: pb.Alteration) -> bool:
    """Return whether the casts in USING can change a value that a direct cast to the new type would keep."""
    typed = binder.preview(builder, tree_of(action.using)) if action.HasField("using") else None
    if typed is None:
        return False
    target = named(new.type, new.arguments)
    return not all(node.cast.is_absorbed_by(target) for node in walk([typed], bool) if node.cast is not None)


async def _computed(
    schema: Schema, table: str, record: Namespace, old: Field, action: pb.Alteration
) -> columns.Computed:
    """Return a column with its new type, and how its values are computed."""
    await schema.call.work.turn()
    new = fields.collated(fields.typed(old, action.field.type, action.field.type_arguments), action.field.collation)
    target = named(new.type)
    using = _using(old, target, action)
    readers = await views.reading(schema, table, old.name)
    await views.check_none(schema, readers, f"alter type of column {old.name}", errors.NOT_SUPPORTED)
    if columns.generated_from(table, record, old.name):
        raise errors.error(errors.NOT_SUPPORTED, "cannot alter type of a column used by a generated column")
    if old.generated:
        new = replace(new, generated=formulas.encoded(_assignable(using, target, dialect_of(old))))
        return columns.generated(schema, table, record, new)
    if old.default:
        new = _with_converted_default(schema, old, new)
    if old.identity == ON_NULL and target.title not in sequences.BITS:
        new = replace(new, identity="", sequence="")
    elif old.identity and old.identity != ON_NULL:
        await sequences.alter(schema, old.sequence, pb.SequenceOptions(type=new.type))
    if not action.HasField("using") and type_of_field(old).is_json and type_of_field(new).is_json:
        # under KVQL's rules, an expression would turn JSON's null into NULL
        return columns.Computed(new, lambda _, entry: json_python(entry.value).get(old.name), 1)
    using = _assignable(using, target, schema.dialect)
    member = await formulas.transform(schema, Scope.of(table, record, schema.dialect), using, new)
    return columns.Computed(new, member, costs([using]))


def _using(old: Field, target: SqlType, action: pb.Alteration) -> pb.Expression:
    """Return the expression for the new values of a column. Raise 42804 if it needs USING."""
    if old.generated:
        if action.HasField("using"):
            raise errors.error(INVALID_DEFINITION, "cannot specify USING when altering type of generated column")
        return decoded(old.generated)
    if action.HasField("using"):
        return action.using
    source = named(old.type)
    is_alike = source.category == target.category and (source.category != "U" or source.stored is target.stored)
    is_alike = is_alike and not target.has_labels
    if not (is_alike or is_assignable(source, target)):
        message = f'column "{old.name}" cannot be cast automatically to type {target.title}'
        raise errors.error(errors.TYPE_MISMATCH, message, hint=f"add USING {sql_name(old.name)}::{target.title}")
    return formulas.of_column(old)


def _assignable(expression: pb.Expression, target: SqlType, dialect: Dialect) -> pb.Expression:
    """Add a cast for a column of texts, if it does not take other values by itself."""
    needs_cast = target.category == "S" and not dialect.casts_on_assignment
    return formulas.with_cast(expression, "text") if needs_cast else expression


def _with_converted_default(schema: Schema, old: Field, new: Field) -> Field:
    """Return a column with its new type, and a default that is assigned to this type."""
    default, dialect, source, target = decoded(old.default), dialect_of(old), named(old.type), named(new.type)
    is_quoted = type(tree_of(default).value) is str
    if is_quoted and dialect.infers_literal_types and source.name != target.name and source.category != "S":
        default = formulas.with_cast(default, source.cast_name)  # the old type has given the literal its meaning
    for expression in (default, _assignable(default, target, dialect)):
        new = replace(new, default=formulas.encoded(expression))
        try:
            fields.check_default(schema, new)
        except errors.Error as e:
            failure = e
        else:
            return new
    if is_assignable(source, target):
        failure.hint = "the default is not valid for the new type; remove it first with DROP DEFAULT"
        raise failure
    message = f'default for column "{new.name}" cannot be cast automatically to type {target.title}'
    raise errors.error(errors.TYPE_MISMATCH, message, hint="remove the default first with DROP DEFAULT")


async def _check_again(schema: Schema, table: str, names: set[str]) -> None:
    """Check all constraints that read these columns, also those of other tables."""
    record = await schema.get(table)
    theirs = [one for one in await constraints.referencing(schema, table) if names & {*one[1].parent_columns}]
    for name, one in [*[(table, one) for one in record.constraints if names & {*one.columns}], *theirs]:
        if one.kind == FOREIGN_KEY:
            await constraints.check_types(schema, name, one)
        elif one.kind == CHECK:
            scope = Scope(table, record.fields)
            await formulas.stored(schema, scope, decoded(one.check), "check constraint", is_truth=True)
        await constraints.validate(schema, name, one)
