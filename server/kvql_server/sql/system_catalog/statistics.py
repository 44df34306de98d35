"""List the objects in the views of statistics. Numbers that KVQL does not count are NULL."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from kvql_server.sql.system_catalog.objects import (
    BUILT_IN,
    MATERIALIZED,
    TABLE,
    Relation,
    Rows,
    Schema,
    each_statement,
    rows_of,
)


def _about(one: Relation) -> dict[str, Any]:
    return {"relid": one.oid, "schemaname": one.schema, "relname": one.name}


def _tables(schema: Schema, relations: Iterable[Relation]) -> Rows:
    counts = schema.counts()
    return (_about(one) | {"n_live_tup": counts.get(one.oid)} for one in relations if one.kind in (TABLE, MATERIALIZED))


@rows_of("pg_stat_user_tables", "pg_statio_user_tables", "pg_stat_xact_user_tables", varies_with=Schema.counts)
def _user_tables(schema: Schema) -> Rows:
    return _tables(schema, schema.tables.values())


@rows_of("pg_stat_sys_tables", "pg_statio_sys_tables", "pg_stat_xact_sys_tables")
def _system_tables(schema: Schema) -> Rows:
    return _tables(schema, BUILT_IN.values())


@rows_of("pg_stat_all_tables", "pg_statio_all_tables", "pg_stat_xact_all_tables", varies_with=Schema.counts)
def _all_tables(schema: Schema) -> Rows:
    return _tables(schema, [*schema.tables.values(), *BUILT_IN.values()])


@rows_of(
    "pg_stat_user_indexes",
    "pg_stat_all_indexes",
    "pg_statio_user_indexes",
    "pg_statio_all_indexes",
    varies_with=each_statement,
)
def _indexes(schema: Schema) -> Rows:
    for oid, one in schema.indexes.items():
        _, searches = schema.index_figures(oid) or (None, None)
        yield _about(one.table) | {"indexrelid": oid, "indexrelname": one.record.name, "idx_scan": searches}


@rows_of("pg_statio_user_sequences", "pg_statio_all_sequences")
def _sequences(schema: Schema) -> Rows:
    return (_about(schema.relations[oid]) for oid in schema.sequences)
