"""Read the definitions of tables from ``pg_catalog``.

A *plain* namespace has no constraints, no ``_`` in its name, and no field called ``key`` or ``value``. It is reflected
with the key of its pairs as the primary key.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any, Final, NamedTuple

from sqlalchemy import exc, types
from sqlalchemy.engine import default, reflection
from sqlalchemy.schema import FetchedValue

from kvql.language.full_names import PUBLIC
from kvql.language.names import KEY, VALUE
from kvql.sqlalchemy_dialect.column_types import parsed, reflected

DECLARED: Final = "kvql_declared"
"""The entry of ``Column.info`` with the declared type in a plain namespace. It is None for the parts of a pair."""
_RELATIONS: Final = """
SELECT oid, relname, relkind, relpersistence, obj_description(oid) AS comment, pg_get_viewdef(oid) AS query
FROM pg_class WHERE (relnamespace = to_regnamespace(quote_ident(?3)) OR (?4 AND relnamespace = pg_my_temp_schema()))
AND strpos(?1, relkind) > 0 AND relname = coalesce(?2, relname) ORDER BY relname, relpersistence"""
_COLUMNS: Final = """
SELECT attrelid, attname AS name, format_type(atttypid, atttypmod) AS type, attnotnull, attidentity, attgenerated,
       adbin, col_description(attrelid, attnum) AS comment, objid, seqstart, seqincrement, seqmin, seqmax, seqcycle,
       atttypid >= 16384 AS has_labels
FROM pg_attribute LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
LEFT JOIN pg_depend ON refobjid = attrelid AND refobjsubid = attnum LEFT JOIN pg_sequence ON seqrelid = objid
WHERE attrelid = ANY (?) ORDER BY attnum"""
_CONSTRAINTS: Final = """
SELECT conrelid AS of_table, c.*, relname AS parent, nullif(nspname, 'public') AS home
FROM pg_constraint c LEFT JOIN pg_class p ON p.oid = confrelid LEFT JOIN pg_namespace n ON n.oid = relnamespace
WHERE conrelid = ANY (?) ORDER BY conname"""
_INDEXES: Final = """
SELECT indrelid, relname AS name, indkey, indoption, indisunique, indpred
FROM pg_index JOIN pg_class ON oid = indexrelid
WHERE indrelid = ANY (?) AND indexprs IS NULL ORDER BY relname"""
_SCHEMAS: Final = "SELECT nspname FROM pg_namespace WHERE oid >= 16384 AND NOT starts_with(nspname, 'pg_') ORDER BY 1"
_ACTIONS: Final = {"r": "RESTRICT", "c": "CASCADE", "n": "SET NULL", "d": "SET DEFAULT"}


class _Table(NamedTuple):
    """The rows of the catalog for one table."""

    relation: Any
    columns: list[Any]
    constraints: list[Any]
    indexes: list[Any]

    @property
    def has_documents(self) -> bool:
        return [(one.name, one.type) for one in self.columns] == [(KEY, "text"), (VALUE, "any")]

    @property
    def is_plain(self) -> bool:
        is_other = self.constraints or "_" in self.relation.relname or self.relation.query
        return self.has_documents or not (is_other or any(one.name in (KEY, VALUE) for one in self.columns))

    def names(self, positions: list[int]) -> list[str]:
        return [self.columns[at - 1].name for at in positions]

    def of_kind(self, kind: str) -> list[Any]:
        return [one for one in self.constraints if one.contype == kind]


def _relations(connection: Any, kinds: str, schema: str | None, name: str | None = None) -> list[Any]:
    """Return the relations of a schema. Without a schema, each temporary one follows any that it hides."""
    return [*connection.exec_driver_sql(_RELATIONS, (kinds, name and str(name), str(schema or PUBLIC), not schema))]


def _names(connection: Any, kind: str, schema: str | None, *, temporary: bool = False) -> list[str]:
    return [one.relname for one in _relations(connection, kind, schema) if (one.relpersistence == "t") == temporary]


def _tables(connection: Any, names: Collection[str], schema: str | None, cache: Any) -> dict[str, _Table]:
    """Return the tables that an inspector has in its ``cache``, after adding those with these names."""
    known: dict[str, _Table] = {} if cache is None else cache.setdefault(("kvql", schema), {})
    if wanted := {name for name in names if name not in known}:
        new = {
            one.oid: _Table(one, [], [], []) for one in _relations(connection, "rvm", schema) if one.relname in wanted
        }
        for part, query in (("columns", _COLUMNS), ("constraints", _CONSTRAINTS), ("indexes", _INDEXES)):
            for row in connection.exec_driver_sql(query, [([*new],)]):
                getattr(new[row[0]], part).append(row)
        known |= {table.relation.relname: table for table in new.values()}
    return known


def _column(row: Any, is_plain: bool) -> dict[str, Any]:
    declared = re.sub(r"^[^[]*", "text", row.type) if row.has_labels else row.type
    kind = reflected(parsed(declared), general=is_plain)
    column = {"name": row.name, "type": kind, "nullable": not row.attnotnull, "default": None, "comment": row.comment}
    column |= {"info": {DECLARED: row.type}} if is_plain else {"autoincrement": row.objid is not None}
    if row.attidentity:
        column["identity"] = {
            "always": row.attidentity == "a", "start": row.seqstart, "increment": row.seqincrement,
            "minvalue": row.seqmin, "maxvalue": row.seqmax, "cycle": row.seqcycle, "cache": 1,
        }  # fmt: skip
    elif row.attgenerated:
        column["computed"] = {"sqltext": row.adbin, "persisted": True}
    elif row.adbin is not None and row.objid is None:
        column["default"] = re.sub(r"^('(?:[^']|'')*')::[\w \[\]]+$", r"\1", row.adbin)
    return column


class Reflecting(default.DefaultDialect):
    def _get_default_schema_name(self, connection: Any) -> str:
        return PUBLIC

    def get_schema_names(self, connection: Any, **kw: Any) -> list[str]:
        return [name for (name,) in connection.exec_driver_sql(_SCHEMAS)]

    def get_table_names(self, connection: Any, schema: str | None = None, **kw: Any) -> list[str]:
        return _names(connection, "r", schema)

    def get_temp_table_names(self, connection: Any, schema: str | None = None, **kw: Any) -> list[str]:
        return _names(connection, "r", schema, temporary=True)

    def get_temp_view_names(self, connection: Any, schema: str | None = None, **kw: Any) -> list[str]:
        return _names(connection, "v", schema, temporary=True)

    def get_view_names(self, connection: Any, schema: str | None = None, **kw: Any) -> list[str]:
        return _names(connection, "v", schema)

    def get_materialized_view_names(self, connection: Any, schema: str | None = None, **kw: Any) -> list[str]:
        return _names(connection, "m", schema)

    def get_sequence_names(self, connection: Any, schema: str | None = None, **kw: Any) -> list[str]:
        return _names(connection, "S", schema)

    def has_table(self, connection: Any, table_name: str, schema: str | None = None, **kw: Any) -> bool:
        return bool(_relations(connection, "rvm", schema, table_name))

    @reflection.cache
    def has_sequence(self, connection: Any, sequence_name: str, schema: str | None = None, **kw: Any) -> bool:
        return bool(_relations(connection, "S", schema, sequence_name))

    def get_view_definition(self, connection: Any, view_name: str, schema: str | None = None, **kw: Any) -> str:
        for one in _relations(connection, "vm", schema, view_name):
            return str(one.query).strip(" ;")
        raise exc.NoSuchTableError(view_name)

    def _table(self, connection: Any, name: str, schema: str | None, **kw: Any) -> _Table:
        table = _tables(connection, [name], schema, kw.get("info_cache")).get(name)
        if table is None:
            raise exc.NoSuchTableError(name)
        return table

    def get_multi_columns(self, connection: Any, **kw: Any) -> Any:
        """Read all tables at once. Each query computes the whole catalog, so one for each table would be slow."""
        names = kw.get("filter_names") or self.get_table_names(connection)
        _tables(connection, names, kw.get("schema"), kw.get("info_cache"))
        return super().get_multi_columns(connection, **kw)  # type: ignore[no-untyped-call]  # untyped in SQLAlchemy

    def get_table_comment(self, connection: Any, table_name: str, schema: str | None = None, **kw: Any) -> Any:
        return {"text": self._table(connection, table_name, schema, **kw).relation.comment}

    def get_columns(self, connection: Any, table_name: str, schema: str | None = None, **kw: Any) -> list[Any]:
        table = self._table(connection, table_name, schema, **kw)
        key = {"name": KEY, "type": types.Text(), "nullable": False, "default": None, "info": {DECLARED: None}}
        if table.has_documents:
            return [key, key | {"name": VALUE, "type": types.NullType(), "nullable": True}]
        columns = [_column(row, table.is_plain) for row in table.columns]
        return [key | {"default": FetchedValue()}, *columns] if table.is_plain else columns

    def get_pk_constraint(self, connection: Any, table_name: str, schema: str | None = None, **kw: Any) -> Any:
        table = self._table(connection, table_name, schema, **kw)
        for one in [] if table.is_plain else table.of_kind("p"):
            return {"name": one.conname, "constrained_columns": table.names(one.conkey)}
        return {"name": None, "constrained_columns": [KEY] * table.is_plain}

    def get_unique_constraints(
        self, connection: Any, table_name: str, schema: str | None = None, **kw: Any
    ) -> list[Any]:
        table = self._table(connection, table_name, schema, **kw)
        return [{"name": one.conname, "column_names": table.names(one.conkey)} for one in table.of_kind("u")]

    def get_check_constraints(
        self, connection: Any, table_name: str, schema: str | None = None, **kw: Any
    ) -> list[Any]:
        table = self._table(connection, table_name, schema, **kw)
        return [{"name": one.conname, "sqltext": one.conbin[1:-1]} for one in table.of_kind("c")]

    def get_foreign_keys(self, connection: Any, table_name: str, schema: str | None = None, **kw: Any) -> list[Any]:
        table, keys = self._table(connection, table_name, schema, **kw), []
        for one in table.of_kind("f"):
            options = {
                "onupdate": _ACTIONS.get(one.confupdtype), "ondelete": _ACTIONS.get(one.confdeltype),
                "deferrable": one.condeferrable, "initially": one.condeferred and "DEFERRED",
                "match": one.confmatchtype == "f" and "FULL",
            }  # fmt: skip
            keys.append({
                "name": one.conname, "constrained_columns": table.names(one.conkey),
                "referred_schema": schema if schema == (one.home or PUBLIC) else one.home, "referred_table": one.parent,
                "referred_columns": self._table(connection, one.parent, one.home, **kw).names(one.confkey),
                "options": {name: value for name, value in options.items() if value},
            })  # fmt: skip
        return keys

    def get_indexes(self, connection: Any, table_name: str, schema: str | None = None, **kw: Any) -> list[Any]:
        """Return the indexes on declared fields, without those of constraints, and partial ones of plain namespaces."""
        table, indexes = self._table(connection, table_name, schema, **kw), []
        owned = {one.conname for one in table.constraints if one.contype in "pu"}
        for one in table.indexes:
            if one.name in owned or table.has_documents or 0 in one.indkey or (one.indpred and table.is_plain):
                continue
            names = table.names(one.indkey)
            indexes.append({"name": one.name, "column_names": names, "unique": one.indisunique})
            if sorting := {name: ("desc",) for name, option in zip(names, one.indoption, strict=True) if option}:
                indexes[-1]["column_sorting"] = sorting
            if one.indpred:
                indexes[-1]["dialect_options"] = {"kvql_where": one.indpred}
        return indexes
