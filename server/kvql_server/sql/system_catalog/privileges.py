"""Show rights and owners in PostgreSQL's words. Administrators see all grants, other users those that they have got."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from kvql_server.catalog.auth import ADMIN, READ, WRITE
from kvql_server.sql.system_catalog.access_lists import rights_on
from kvql_server.sql.system_catalog.layouts import LAYOUTS
from kvql_server.sql.system_catalog.objects import DATABASE_OID, INDEX, Relation, Rows, Schema, rows_of
from kvql_server.sql.system_catalog.pg_catalog import CLASS, roles_of
from kvql_server.sql.system_catalog.standard import names_of, yes_no

_OF_COLUMNS: Final = {"SELECT": READ, "INSERT": WRITE, "UPDATE": WRITE, "REFERENCES": ADMIN}
_OF_TABLES: Final = {**_OF_COLUMNS, "DELETE": WRITE, "TRUNCATE": WRITE, "TRIGGER": ADMIN}


def _privileges(schema: Schema, table: Relation, needed: Mapping[str, int]) -> Rows:
    for name, right in rights_on(schema, table).items():
        for privilege in [one for one, least in needed.items() if right >= least]:
            yield {
                "grantor": table.owner, "grantee": name, "privilege_type": privilege,
                **names_of(table.schema, table=table.name),
                **yes_no(is_grantable=right == ADMIN, with_hierarchy=privilege == "SELECT"),
            }  # fmt: skip


@rows_of("information_schema.table_privileges", "information_schema.role_table_grants")
def _on_tables(schema: Schema) -> Rows:
    for table in schema.tables.values():
        yield from _privileges(schema, table, _OF_TABLES)


@rows_of("information_schema.column_privileges", "information_schema.role_column_grants")
def _on_columns(schema: Schema) -> Rows:
    for table in schema.tables.values():
        for row in _privileges(schema, table, _OF_COLUMNS):
            yield from [row | {"column_name": field.name} for field in table.fields]


@rows_of("information_schema.usage_privileges", "information_schema.role_usage_grants")
def _on_sequences(schema: Schema) -> Rows:
    for oid, sequence in schema.sequences.items():
        one = schema.relations[oid]
        rows = list(_privileges(schema, schema.tables.get(sequence.table, one), {"USAGE": WRITE}))
        for row in rows:
            if sequence.table or row["grantee"] == one.owner:
                yield row | names_of(one.schema, object=one.name) | {"object_type": "SEQUENCE"}


@rows_of("information_schema.enabled_roles")
def _enabled_roles(schema: Schema) -> Rows:
    return ({"role_name": name} for name in schema.accounts)


@rows_of("information_schema.applicable_roles")
def _applicable_roles(schema: Schema) -> Rows:
    for name in schema.accounts:
        for role in roles_of(schema, name):
            yield {"grantee": name, "role_name": role, "is_grantable": "NO"}


@rows_of("pg_shdepend")
def _owners(schema: Schema) -> Rows:
    shared = {"dbid": DATABASE_OID, "classid": CLASS, "refclassid": LAYOUTS["pg_authid"].oid, "deptype": "o"}
    for one in schema.relations.values():
        if one.kind != INDEX:
            yield shared | {"objid": one.oid, "refobjid": schema.role(one.owner)}
    for table in schema.tables.values():
        for name in sorted(rights_on(schema, table).keys() - {table.owner}):
            yield shared | {"objid": table.oid, "refobjid": schema.role(name), "deptype": "a"}
