"""Compute the rows of the catalog for the schemas and types that users have created."""

from __future__ import annotations

from kvql.language.full_names import DATABASE, own_name, schema_of
from kvql.values.enum_types import enum_in
from kvql.values.sql_types import SQL_TYPES
from kvql_server.catalog.schemas import CREATE, USAGE, SchemaRecord
from kvql_server.sql.system_catalog import access_lists
from kvql_server.sql.system_catalog.built_in import type_row
from kvql_server.sql.system_catalog.objects import Rows, Schema, rows_of


def _rights(record: SchemaRecord) -> list[str] | None:
    letters: dict[str, str] = {}
    for right, letter in ((USAGE, "U"), (CREATE, "C")):
        for grant in record.grants:
            if grant.right == right and grant.to != record.owner:
                letters[grant.to] = letters.get(grant.to, "") + letter
    return access_lists.items(record.owner, {record.owner: "UC", **letters}) if letters else None


@rows_of("pg_namespace", "information_schema.schemata")
def _schemas(schema: Schema) -> Rows:
    for name, one in schema.schemas.items():
        rights = _rights(one) if schema.subject.is_admin or one.belongs_to(schema.subject) else None
        yield {
            "oid": schema.homes[name], "nspname": name, "nspowner": schema.role(one.owner), "nspacl": rights,
            "catalog_name": DATABASE, "schema_name": name, "schema_owner": one.owner,
        }  # fmt: skip


@rows_of("pg_type")
def _types(schema: Schema) -> Rows:
    for sql in schema.types.values():
        name = enum_in(sql.key).name
        yield type_row(sql) | {
            "typname": ("_" if sql.element else "") + own_name(name),
            "typnamespace": schema.homes[schema_of(name)],
            "typowner": schema.role(schema.enums[name].owner),
            "typtype": "b" if sql.element else "e",
        }
    of_rows = type_row(SQL_TYPES["record"]) | {"typtype": "c", "typcategory": "C", "typarray": 0}
    for oid, table in schema.row_types.items():
        yield of_rows | {
            "oid": oid,
            "typname": table.name,
            "typnamespace": schema.homes[table.schema],
            "typowner": schema.role(table.owner),
            "typrelid": table.oid,
        }


@rows_of("pg_enum")
def _labels(schema: Schema) -> Rows:
    for one in schema.enums.values():
        first = schema.oid("labels", one.oid)  # some clients sort the labels by their OIDs
        for at, label in enumerate(one.labels):
            yield {"oid": first + at, "enumtypid": one.oid, "enumsortorder": at + 1.0, "enumlabel": label}
