"""List the methods and operator classes of indexes: PostgreSQL's own, and any other that an index names."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final
from zlib import crc32

from kvql.language.full_names import PG_CATALOG
from kvql.values.sql_types import BY_OID
from kvql_server.sql.ddl_printing.operator_classes import ANY, DEFAULTS, METHODS, OTHERS, default_class
from kvql_server.sql.system_catalog.objects import FIRST_USER, SCHEMAS, Rows, Schema, rows_of, type_of

_TYPES: Final = {sql.name: oid for oid, sql in BY_OID.items()} | {"anyarray": 2277, "anyenum": 3500}
_KNOWN: Final = {
    (method, name): (_TYPES[kind], classes is DEFAULTS)
    for classes in (DEFAULTS, OTHERS)
    for method, own in classes.items()
    for name, kind in own.items()
    if kind in _TYPES
}
"""The type of each class, and whether it is the default."""
_CLASS_OIDS: Final = {one: oid for oid, one in enumerate(_KNOWN, 10_000)}
HANDLERS: Final = {
    "heap": (3, "heap_tableam_handler"),
    "btree": (330, "bthandler"),
    "hash": (331, "hashhandler"),
    "gist": (332, "gisthandler"),
    "gin": (333, "ginhandler"),
    "spgist": (334, "spghandler"),
    "brin": (335, "brinhandler"),
}
"""The OID and the name of PostgreSQL's function for each method. pgAdmin offers only methods that have one."""


def _other_oid(name: str) -> int:
    """Return an OID below those of a store's own objects, or pg_dump would write a definition."""
    return 10_500 + crc32(name.encode()) % 5_800


def method_oid(name: str) -> int:
    return METHODS.get(name) or _other_oid(name) if name else 0


def handler_oid(method: str) -> int:
    return HANDLERS[method][0] if method in HANDLERS else 0


def class_oid(method: str, name: str) -> int:
    return _CLASS_OIDS.get((method, name)) or _other_oid(f"{method} {name}")


def classes_of(schema: Schema, oid: int) -> Iterator[tuple[str, str]]:
    """Yield the method and the operator class for each key column of an index."""
    index, own = schema.indexes[oid].record, schema.relations[oid]
    for at, field in enumerate(own.fields[: len(index.paths)]):
        named = index.operators[at] if index.operators else ""
        yield own.method, named or default_class(own.method, type_of(field))


@rows_of("pg_am")
def _methods(schema: Schema) -> Rows:
    for name in dict.fromkeys([*METHODS, *[schema.relations[oid].method for oid in schema.indexes]]):
        yield {"oid": method_oid(name), "amname": name, "amhandler": handler_oid(name), "amtype": "i"}


@rows_of("pg_opclass")
def _classes(schema: Schema) -> Rows:
    for method, name in dict.fromkeys([*_KNOWN, *[one for oid in schema.indexes for one in classes_of(schema, oid)]]):
        kind, is_default = _KNOWN.get((method, name), (0, name == ANY))
        yield {
            "oid": class_oid(method, name), "opcmethod": method_oid(method), "opcname": name, "opcintype": kind,
            "opcnamespace": SCHEMAS[PG_CATALOG], "opcowner": FIRST_USER, "opcdefault": is_default,
        }  # fmt: skip
