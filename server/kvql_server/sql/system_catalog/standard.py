"""Compute the rows of ``information_schema`` and of ``sqlite_master``. They list only a store's own objects."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from kvql.language.full_names import DATABASE, PG_CATALOG, is_temporary, own_name, schema_of
from kvql.v1 import kvql_pb2 as pb
from kvql.values.enum_types import enum_in
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog.records import CHECK, UNIQUE, Sequence
from kvql_server.sql.ddl_printing.creation import Creation
from kvql_server.sql.expressions.decoding import decoded, nodes_with
from kvql_server.sql.expressions.library import types
from kvql_server.sql.system_catalog.objects import (
    MATERIALIZED,
    TABLE,
    VIEW,
    Relation,
    Rows,
    Schema,
    identity_of,
    rows_of,
    type_of,
)


def names_of(home: str, **names: str) -> dict[str, Any]:
    """Return the three columns that name each of these objects, such as ``table_catalog`` to ``table_name``."""
    return {
        f"{kind}_{part}": value
        for kind, name in names.items()
        for part, value in (("catalog", DATABASE), ("schema", home), ("name", name))
    }


def yes_no(**truths: object) -> dict[str, Any]:
    return {name: "YES" if truth else "NO" for name, truth in truths.items()}


def type_columns(sql: SqlType) -> dict[str, Any]:
    if sql.has_labels:
        name = enum_in(sql.key).name
        prefix, kind = ("_", "ARRAY") if sql.element else ("", "USER-DEFINED")
        return names_of(schema_of(name), udt=prefix + own_name(name)) | {"data_type": kind}
    row = names_of(PG_CATALOG, udt=sql.name) | {"data_type": "ARRAY" if sql.element else sql.title}
    return row | types.of(sql).described()


def _numbers(one: Sequence, *columns: str) -> dict[str, str]:
    values = one.start, one.increment, one.minimum, one.maximum, "YES" if one.cycle else "NO"
    return dict(zip(columns, map(str, values), strict=True))


def _standard(schema: Schema) -> list[Relation]:
    """Return the tables and views. The standard has no materialized views."""
    return [table for table in schema.tables.values() if table.kind != MATERIALIZED]


@rows_of("information_schema.tables")
def _tables(schema: Schema) -> Rows:
    for table in _standard(schema):
        kind = "BASE TABLE" if table.kind == TABLE else "VIEW"
        kind = "LOCAL TEMPORARY" if is_temporary(table.full_name) else kind
        yield (
            names_of(table.schema, table=table.name)
            | {"table_type": kind}
            | yes_no(is_insertable_into=table.kind == TABLE or schema.writable_columns(table), is_typed=False)
        )


@rows_of("information_schema.views")
def _views(schema: Schema) -> Rows:
    for table in schema.tables.values():
        if table.kind == VIEW:
            option = table.record.check_option or "none"
            row = {"view_definition": schema.view_definition(table), "check_option": option.upper()}
            columns = schema.writable_columns(table)
            row |= yes_no(is_updatable=columns, is_insertable_into=columns)
            yield names_of(table.schema, table=table.name) | row


@rows_of(
    "information_schema.columns", "information_schema.column_udt_usage", varies_with=lambda schema: dict(schema.members)
)
def _columns(schema: Schema) -> Rows:
    sequences = {schema.relations[oid].full_name: one for oid, one in schema.sequences.items()}
    for table in _standard(schema):
        writable = schema.writable_columns(table) or ()
        for at, field in enumerate(schema.columns(table), 1):
            identity = identity_of(field)
            row = {
                "column_name": field.name, "ordinal_position": at, "dtd_identifier": str(at),
                "generation_expression" if field.generated else "column_default": schema.printer(table).default(field),
                "is_generated": "ALWAYS" if field.generated else "NEVER", "is_self_referencing": "NO",
                "identity_generation": identity, "identity_cycle": "NO",
                **yes_no(is_nullable=not field.not_null, is_identity=identity, is_updatable=field.name in writable),
            }  # fmt: skip
            if field.collation:
                row |= names_of(PG_CATALOG, collation=field.collation)
            if identity and field.sequence in sequences:
                parts = "start", "increment", "minimum", "maximum", "cycle"
                row |= _numbers(sequences[field.sequence], *[f"identity_{part}" for part in parts])
            yield names_of(table.schema, table=table.name) | row | type_columns(type_of(field))


@rows_of("information_schema.sequences")
def _sequences(schema: Schema) -> Rows:
    identities = {field.sequence for table in schema.tables.values() for field in table.fields if field.identity}
    for oid, one in schema.sequences.items():
        if (name := schema.relations[oid].full_name) not in identities:
            numbers = _numbers(one, "start_value", "increment", "minimum_value", "maximum_value", "cycle_option")
            yield names_of(schema_of(name), sequence=own_name(name)) | type_columns(named(one.type)) | numbers


@rows_of("information_schema.table_constraints")
def _constraints(schema: Schema) -> Rows:
    for table, one, _ in schema.constraints.values():
        flags = yes_no(is_deferrable=one.deferrable, initially_deferred=one.deferred, enforced=True)
        flags |= yes_no(nulls_distinct=not one.nulls_equal) if one.kind == UNIQUE else {}
        yield names_of(table.schema, constraint=one.name, table=table.name) | {"constraint_type": one.kind} | flags


@rows_of("information_schema.check_constraints")
def _checks(schema: Schema) -> Rows:
    for table, one, _ in schema.constraints.values():
        if one.kind == CHECK:
            yield names_of(table.schema, constraint=one.name) | {
                "check_clause": f"(({schema.printer(table).check(one)}))"
            }


@rows_of("information_schema.key_column_usage")
def _key_columns(schema: Schema) -> Rows:
    for found in schema.constraints.values():
        (table, one, parent), index = found, found.unique_index
        for at, column in enumerate(one.columns if one.kind != CHECK else ()):
            there = index.paths.index((one.parent_columns[at],)) + 1 if parent and index else None
            row = {"column_name": column, "ordinal_position": at + 1, "position_in_unique_constraint": there}
            yield names_of(table.schema, constraint=one.name, table=table.name) | row


@rows_of("information_schema.constraint_column_usage")
def _used_columns(schema: Schema) -> Rows:
    for table, one, parent in schema.constraints.values():
        for column in one.parent_columns or one.columns:
            used = parent or table
            yield (
                names_of(table.schema, constraint=one.name)
                | names_of(used.schema, table=used.name)
                | {"column_name": column}
            )


@rows_of("information_schema.referential_constraints")
def _references(schema: Schema) -> Rows:
    for found in schema.constraints.values():
        if found.parent is not None:
            one, index = found.record, found.unique_index
            row = names_of(found.parent.schema, unique_constraint=index.name) if index and index.constraint else {}
            row["match_option"] = "FULL" if one.match_full else "NONE"
            yield (
                names_of(found.table.schema, constraint=one.name)
                | row
                | {"update_rule": one.on_update, "delete_rule": one.on_delete}
            )


@rows_of("information_schema.constraint_table_usage")
def _used_tables(schema: Schema) -> Rows:
    for table, one, parent in schema.constraints.values():
        if one.kind != CHECK:
            used = parent or table
            yield names_of(table.schema, constraint=one.name) | names_of(used.schema, table=used.name)


@rows_of("information_schema.view_table_usage")
def _tables_of_views(schema: Schema) -> Rows:
    for view in _standard(schema):
        for name in schema.records(view):
            yield names_of(view.schema, view=view.name) | names_of(schema_of(name), table=own_name(name))


@rows_of("information_schema.view_column_usage")
def _columns_of_views(schema: Schema) -> Rows:
    for view in [one for one in schema.tables.values() if one.kind == VIEW]:
        for name, column in schema.printer(view).view_columns(schema.records(view)):
            table = names_of(schema_of(name), table=own_name(name))
            yield names_of(view.schema, view=view.name) | table | {"column_name": column}


@rows_of("information_schema.column_column_usage")
def _columns_of_formulas(schema: Schema) -> Rows:
    for table in schema.tables.values():
        for field in [one for one in table.fields if one.generated]:
            named_in = nodes_with(decoded(field.generated), (pb.OP_COLUMN,))
            used = {part.lower() for node in named_in for part in node.parts}
            row = names_of(table.schema, table=table.name) | {"dependent_column": field.name}
            yield from [row | {"column_name": one.name} for one in table.fields if one.name.lower() in used]


def _typed_objects(schema: Schema) -> Iterator[tuple[dict[str, Any], int, SqlType]]:
    for table in schema.tables.values():
        for at, field in enumerate(table.fields, 1):
            yield names_of(table.schema, object=table.name) | {"object_type": "TABLE"}, at, type_of(field)


@rows_of("information_schema.data_type_privileges")
def _type_descriptors(schema: Schema) -> Rows:
    return (row | {"dtd_identifier": str(at)} for row, at, _ in _typed_objects(schema))


@rows_of("information_schema.element_types")
def _elements(schema: Schema) -> Rows:
    for row, at, sql in _typed_objects(schema):
        if sql.element:
            yield row | type_columns(sql.element) | {"collection_type_identifier": str(at), "dtd_identifier": f"a{at}"}


@rows_of("sqlite_master")
def _sqlite(schema: Schema) -> Rows:
    for name, table in schema.tables.items():
        kind = "table" if table.kind == TABLE else "view"
        text = Creation(schema.printer(table), {}, schema.records(table)).creation(is_alone=True)
        yield {"type": kind, "name": name, "tbl_name": name, "sql": text}
    for one in schema.indexes.values():
        if not one.record.constraint:
            text = schema.index_definition(one, is_pretty=True)
            yield {"type": "index", "name": one.record.name, "tbl_name": one.table.full_name, "sql": text}
