"""Compute ``pg_depend``. It decides the order of a dump, and tools show it as the dependencies of an object."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from kvql.language.full_names import PG_CATALOG, own_name, schema_of
from kvql_server.sql import enum_uses
from kvql_server.sql.ddl_printing.printing import has_sequence_default
from kvql_server.sql.system_catalog.layouts import LAYOUTS
from kvql_server.sql.system_catalog.objects import INDEX, Relation, Rows, Schema, identity_of, rows_of, type_of

_NORMAL, _AUTOMATIC, _INTERNAL = "n", "a", "i"
_Object = tuple[str, int, int]
"""The table of the catalog that lists an object, its OID, and the number of a column or 0."""


def _needs(one: _Object, needed: _Object, kind: str = _NORMAL) -> dict[str, Any]:
    return {
        "classid": LAYOUTS[one[0]].oid, "objid": one[1], "objsubid": one[2],
        "refclassid": LAYOUTS[needed[0]].oid, "refobjid": needed[1], "refobjsubid": needed[2], "deptype": kind,
    }  # fmt: skip


def _relation(one: Relation, at: int = 0) -> _Object:
    return "pg_class", one.oid, at


def _columns(table: Relation, positions: Iterable[int]) -> Iterator[_Object]:
    """Yield each column once. The position 0, as of an expression, stands for the whole table."""
    return (_relation(table, at) for at in dict.fromkeys(positions))


def _on_schemas(schema: Schema) -> Rows:
    for one in schema.relations.values():
        if one.kind != INDEX and one.schema != PG_CATALOG:
            yield _needs(_relation(one), ("pg_namespace", schema.homes[one.schema], 0))
    for name, enum in schema.enums.items():
        if (home := schema.homes.get(schema_of(name))) is not None:
            yield _needs(("pg_type", enum.oid, 0), ("pg_namespace", home, 0))


def _of_sequences(schema: Schema) -> Rows:
    for oid, one in schema.sequences.items():
        if (table := schema.tables.get(one.table)) and (at := table.position(one.column)):
            kind = _INTERNAL if identity_of(table.fields[at - 1]) else _AUTOMATIC
            yield _needs(("pg_class", oid, 0), _relation(table, at), kind)


def _of_columns(schema: Schema, table: Relation) -> Rows:
    enums = set(enum_uses.of_record(table.record))
    of_columns = set()
    for at, field in enumerate(table.fields, 1):
        sql = type_of(field)
        if (oid := (sql.element or sql).oid) in enums:
            of_columns.add(oid)
            yield _needs(_relation(table, at), ("pg_type", oid, 0))
        has_sequence = has_sequence_default(field, schema.dialect)
        if not (field.default or field.generated or has_sequence):
            continue
        default = "pg_attrdef", schema.oid("default", table.oid, at), 0
        yield _needs(default, _relation(table, at), _INTERNAL if field.generated else _AUTOMATIC)
        if has_sequence and (sequence := schema.named.get((schema_of(field.sequence), own_name(field.sequence)))):
            yield _needs(default, _relation(sequence))
    for oid in sorted(enums - of_columns):  # an expression names them
        yield _needs(_relation(table), ("pg_type", oid, 0))


def _of_view(schema: Schema, table: Relation) -> Rows:
    if (view := table.record.query) is not None:
        rule = "pg_rewrite", schema.oid("rule", table.oid), 0
        yield _needs(rule, _relation(table), _INTERNAL)
        for name in filter(schema.tables.__contains__, view.reads):
            yield _needs(rule, _relation(schema.tables[name]))


def _of_constraints_and_indexes(schema: Schema) -> Rows:
    enforcing = set()
    for oid, found in schema.constraints.items():
        table, record, parent = found
        own = "pg_constraint", oid, 0
        for column in _columns(table, [*map(table.position, record.columns)] or [0]):
            yield _needs(own, column, _AUTOMATIC)
        if parent is not None:
            yield from [_needs(own, one) for one in _columns(parent, map(parent.position, record.parent_columns))]
        if (unique := found.unique_index) is None:
            continue
        index = "pg_class", schema.oid("index", (parent or table).oid, unique.name), 0
        if parent is None:
            enforcing.add(index[1])
        yield _needs(index, own, _INTERNAL) if parent is None else _needs(own, index)
    for oid, one in schema.indexes.items():
        if oid not in enforcing:
            for column in _columns(one.table, [*one.positions, *one.included]):
                yield _needs(("pg_class", oid, 0), column, _AUTOMATIC)


def _of_tables(schema: Schema) -> Rows:
    for table in schema.tables.values():
        yield _needs(("pg_type", table.row_type, 0), _relation(table), _INTERNAL)
        yield from _of_columns(schema, table)
        yield from _of_view(schema, table)
    yield from _of_constraints_and_indexes(schema)


def _on_whole_tables(rows: Rows) -> Rows:
    previous = None
    for row in rows:
        whole = row | {"refobjsubid": 0}
        if whole != previous:  # the rows for the columns of one table follow each other
            yield whole
        previous = whole


@rows_of("pg_depend")
def _dependencies(schema: Schema) -> Rows:
    yield from _on_schemas(schema)
    yield from _of_sequences(schema)
    rows = _of_tables(schema)
    yield from rows if schema.dialect.lists_needed_columns else _on_whole_tables(rows)
