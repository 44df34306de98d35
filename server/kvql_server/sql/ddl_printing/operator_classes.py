"""Name PostgreSQL's index methods and operator classes. KVQL has one kind of index, so it only shows them."""

from __future__ import annotations

from typing import Final

from kvql.values.sql_types import SqlType

METHODS: Final = {"btree": 403, "hash": 405, "gist": 783, "gin": 2742, "brin": 3580, "spgist": 4000}
"""The methods, with their OIDs."""
_OWN_CLASS: Final = (
    "bool", "bpchar", "bytea", "char", "date", "float4", "float8", "inet", "int2", "int4", "int8", "interval",
    "macaddr", "name", "numeric", "oid", "text", "time", "timestamp", "timestamptz", "timetz", "uuid",
)  # fmt: skip
_SORTED: Final = {f"{name}_ops": name for name in (*_OWN_CLASS, "jsonb")} | {
    "array_ops": "anyarray",
    "enum_ops": "anyenum",
}
_FOR_PATTERNS: Final = {
    "bpchar_pattern_ops": "bpchar", "text_pattern_ops": "text", "varchar_pattern_ops": "text", "varchar_ops": "text",
    "cidr_ops": "inet",
}  # fmt: skip
DEFAULTS: Final = {
    "btree": _SORTED,
    "hash": _SORTED,
    "gin": {"array_ops": "anyarray", "jsonb_ops": "jsonb"},
    "brin": {f"{name}_minmax_ops": name for name in _OWN_CLASS if name not in ("bool", "inet")},
    "spgist": {"text_ops": "text", "inet_ops": "inet"},
}
"""For each method, the classes that columns have unless they name another, each with the name of its type."""
OTHERS: Final = {
    "btree": _FOR_PATTERNS,
    "hash": _FOR_PATTERNS,
    "gin": {"jsonb_path_ops": "jsonb"},
    "gist": {"inet_ops": "inet"},
}
ANY: Final = "any_ops"
"""The class of a column for which PostgreSQL has none."""


def default_class(method: str, sql: SqlType) -> str:
    kind = "anyarray" if sql.element else "anyenum" if sql.has_labels else sql.name
    kind = {"varchar": "text", "cidr": "inet"}.get(kind, kind)
    return next((name for name, own in DEFAULTS.get(method or "btree", {}).items() if own == kind), ANY)
