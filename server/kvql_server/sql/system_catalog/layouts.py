"""Declare the namespaces of the catalog, with the names and types that their columns have in PostgreSQL 15.

Each entry of ``layouts.txt`` has a name, an OID and the columns. A column without a type has that of the column before
it, and ``text`` stands in for a type that KVQL lacks. If a row gives no value for a column, it is NULL where the type
ends with ``?``, and otherwise zero, false or empty.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final, NamedTuple

from kvql.values import Json, Type
from kvql.values.sql_types import TYPE_NAMES
from kvql_server.catalog.records import Field

_DECLARED: Final = Path(__file__).with_suffix(".txt").read_text(encoding="ascii")
_ZEROS: Final = {Type.BOOLEAN: False, Type.INTEGER: 0, Type.FLOAT: 0.0, Type.TEXT: "", Type.JSON: Json("[]")}
_SYSTEM: Final = (Field("tableoid", "oid"), Field("xmin", "xid"))


class Layout(NamedTuple):
    oid: int
    fields: tuple[Field, ...]
    blank: dict[str, Any]

    @property
    def hidden(self) -> tuple[Field, ...]:
        """The system columns, which are not a part of ``*``. Some views have an ``xmin`` of their own."""
        return _SYSTEM[:1] if "xmin" in self.blank else _SYSTEM

    def row(self, values: dict[str, Any], xmin: int = 1) -> tuple[Any, ...]:
        """Return the values of all columns in their order, and then the hidden ones. Names that this namespace lacks
        are ignored, so that similar namespaces can share their rows."""
        found = [values.get(name, blank) for name, blank in self.blank.items()] + [self.oid, xmin][: len(self.hidden)]
        return tuple([Json.dump(value) if type(value) is list else value for value in found])


def _layout(oid: str, *columns: str) -> Layout:
    fields, kind = [], ""
    for column in columns:
        name, _, own = column.partition(":")
        kind = own or kind
        fields.append(Field(name, kind.rstrip("?"), not_null=not kind.endswith("?")))
    blank = {field.name: _ZEROS.get(TYPE_NAMES[field.type]) if field.not_null else None for field in fields}
    return Layout(int(oid), tuple(fields), blank)


LAYOUTS: Final = {
    name: _layout(*rest) for name, *rest in map(str.split, _DECLARED.replace("\n ", "").strip().splitlines())
}

_RESERVED: Final = """
    pg_am pg_amop pg_amproc pg_attrdef pg_attribute pg_auth_members pg_cast pg_class pg_collation pg_constraint
    pg_conversion pg_database pg_default_acl pg_depend pg_description pg_enum pg_event_trigger pg_extension
    pg_foreign_data_wrapper pg_foreign_server pg_foreign_table pg_index pg_indexes pg_inherits pg_init_privs pg_language
    pg_largeobject_metadata pg_matviews pg_namespace pg_opclass pg_operator pg_opfamily pg_partitioned_table pg_policy
    pg_proc pg_publication pg_publication_namespace pg_publication_rel pg_range pg_rewrite pg_roles pg_seclabels
    pg_sequence pg_sequences pg_settings pg_shdescription pg_stat_user_tables pg_statistic_ext pg_subscription pg_tables
    pg_tablespace pg_transform pg_trigger pg_ts_config pg_ts_dict pg_ts_parser pg_ts_template pg_type pg_user pg_views
    sqlite_master sqlite_schema
"""
RESERVED: Final = frozenset(_RESERVED.split())
"""The names that no new namespace can have. Never add one: released programs may use all others."""
