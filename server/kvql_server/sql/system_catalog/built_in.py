"""List the rows of the catalog that are the same in every store: types, functions, schemas and its own tables."""

from __future__ import annotations

import re
from functools import cache
from typing import Any, Final

from kvql.language.full_names import DATABASE, PG_CATALOG, PUBLIC
from kvql.values.sql_types import BY_OID, SQL_TYPES, SqlType
from kvql_server.catalog.auth import LOCAL_USER
from kvql_server.catalog.records import COLLATIONS
from kvql_server.sql.expressions.library import types
from kvql_server.sql.system_catalog import methods, pg_catalog, procedures
from kvql_server.sql.system_catalog.layouts import LAYOUTS
from kvql_server.sql.system_catalog.objects import BUILT_IN, DATABASE_OID, FIRST_USER, OWNER, OWNER_OID, SCHEMAS, Rows
from kvql_server.sql.system_catalog.pg_catalog import HEAP
from kvql_server.sql.system_catalog.standard import names_of

UTF8: Final = 6
PSEUDO_TYPES: Final = {
    705: "unknown", 2275: "cstring", 2277: "anyarray", 2279: "trigger", 2280: "language_handler", 2281: "internal",
    2283: "anyelement", 2776: "anynonarray", 3115: "fdw_handler", 3500: "anyenum", 3838: "event_trigger",
}  # fmt: skip
"""No value has these types, but queries about functions name them."""
_TABLESPACE: Final = 1663
_INTERNAL: Final = 12
_COLLATIONS: Final = [(oid, name, "d" if name == "default" else "c") for name, oid in COLLATIONS.items()]
_STANDARD_COLLATIONS: Final = [
    names_of(PG_CATALOG, collation=name) | {"pad_attribute": "NO PAD", "character_set_name": "UTF8"}
    for _, name, _ in _COLLATIONS
]
_HOME, _PUBLIC = SCHEMAS[PG_CATALOG], SCHEMAS[PUBLIC]
_WITH_MODIFIER: Final = (
    "array",
    "record",
    "numeric",
    "bpchar",
    "varchar",
    "time",
    "timestamp",
    "timestamptz",
    "interval",
)
_ENDINGS: Final = {"typinput": "in", "typoutput": "out", "typreceive": "recv", "typsend": "send"}


def _converters(sql: SqlType) -> dict[str, str]:
    """Return the names of PostgreSQL's functions that read and write a type. Clients choose their decoders by them."""
    record = types.of(sql)
    stem = "array_" if sql.name.startswith("_") else sql.name + record.function_infix
    if sql.has_labels:
        stem = "array_" if sql.element else "enum_"
    return {column: stem + _ENDINGS[column] for column in [*_ENDINGS][: 4 if record.has_binary_form else 2]}


_OF_BUILT_IN: Final = sorted({name for sql in BY_OID.values() for name in _converters(sql).values()})
CONVERTERS: Final = dict(enumerate([*_OF_BUILT_IN, *[f"enum_{ending}" for ending in _ENDINGS.values()]], 8000))
_CONVERTER_OIDS: Final = {name: oid for oid, name in CONVERTERS.items()}
_HANDLER_NAMES: Final = dict(methods.HANDLERS.values())


def type_row(sql: SqlType) -> dict[str, Any]:
    return {
        "oid": sql.oid, "typname": sql.name, "typnamespace": _HOME, "typowner": FIRST_USER, "typisdefined": True,
        "typtype": "p" if (sql.element or sql).category == "P" else "b", "typcategory": sql.category,
        "typdelim": ",", "typelem": sql.element_oid, "typarray": sql.array_oid, "typtypmod": -1,
        **pg_catalog.storage_of(sql, "typ"),
        **{column: _CONVERTER_OIDS[name] for column, name in _converters(sql).items()},
    }  # fmt: skip


_ROWS: Final[dict[str, Rows]] = {
    "pg_type": [
        *[type_row(sql) for _, sql in sorted(BY_OID.items())],
        *[type_row(SQL_TYPES["any"]) | {"oid": oid, "typname": name} for oid, name in PSEUDO_TYPES.items()],
    ],
    "pg_class": [pg_catalog.class_row(one, FIRST_USER, SCHEMAS[one.schema]) for one in BUILT_IN.values()],
    "pg_language": [{"oid": _INTERNAL, "lanname": "internal", "lanowner": FIRST_USER}],
    "pg_namespace": [
        *[{"oid": oid, "nspname": name, "nspowner": FIRST_USER} for name, oid in SCHEMAS.items() if name != PUBLIC],
        {"oid": _PUBLIC, "nspname": PUBLIC, "nspowner": OWNER_OID, "nspacl": [f"{OWNER}=UC/{OWNER}", f"=U/{OWNER}"]},
    ],
    "pg_description": [
        {"objoid": _PUBLIC, "classoid": LAYOUTS["pg_namespace"].oid, "description": "standard public schema"}
    ],
    "pg_am": [{"oid": HEAP, "amname": "heap", "amhandler": methods.handler_oid("heap"), "amtype": "t"}],
    "pg_tablespace": [{"oid": _TABLESPACE, "spcname": "pg_default", "spcowner": FIRST_USER}],
    "pg_collation": [
        {"oid": oid, "collname": name, "collnamespace": _HOME, "collowner": FIRST_USER, "collprovider": provider,
         "collisdeterministic": True, "collencoding": -1}
        for oid, name, provider in _COLLATIONS
    ],
    "pg_database": [
        {"oid": DATABASE_OID, "datname": DATABASE, "datdba": FIRST_USER, "encoding": UTF8, "datlocprovider": "c",
         "datallowconn": True, "datconnlimit": -1, "dattablespace": _TABLESPACE, "datcollate": "C", "datctype": "C"}
    ],
    "information_schema.information_schema_catalog_name": [{"catalog_name": DATABASE}],
    "information_schema.collations": _STANDARD_COLLATIONS,
    "information_schema.collation_character_set_applicability": _STANDARD_COLLATIONS,
    "information_schema.character_sets": [
        {"character_set_name": "UTF8", "character_repertoire": "UCS", "form_of_use": "UTF8",
         **names_of(PG_CATALOG, default_collate="C")}
    ],
    "information_schema.schemata": [
        {"catalog_name": DATABASE, "schema_name": name, "schema_owner": OWNER if name == PUBLIC else LOCAL_USER}
        for name in SCHEMAS
    ],
}  # fmt: skip


@cache
def signatures() -> dict[int, procedures.Procedure]:
    """Return the functions of the query language by their OIDs. This loads all of them."""
    return procedures.by_oid(set(CONVERTERS.values()))


@cache
def procedure_names() -> dict[int, str]:
    return CONVERTERS | _HANDLER_NAMES | {oid: one.function.name for oid, one in signatures().items()}


def parameters_of(oid: int) -> list[int]:
    """Return the types of a function's parameters."""
    if oid in _HANDLER_NAMES:
        return [own for own, name in PSEUDO_TYPES.items() if name == "internal"]
    if oid not in CONVERTERS:
        return [sql.oid for sql in signatures()[oid].parameter_types]
    name = CONVERTERS[oid]
    stem = re.sub("_?(in|out|recv|send)$", "", name)
    if name.endswith(("out", "send")):
        names = [f"any{stem}" if stem in ("array", "enum") else stem]
    else:
        names = ["cstring" if name.endswith("in") else "internal"]
        names += ["oid", "int4"] if stem in _WITH_MODIFIER else []
    oids = {sql.name: sql.oid for sql in BY_OID.values()} | {own: oid for oid, own in PSEUDO_TYPES.items()}
    return [oids[one] for one in names]


def _procedures() -> Rows:
    shared = {"pronamespace": _HOME, "proowner": FIRST_USER, "prolang": _INTERNAL}
    for oid, name in (CONVERTERS | _HANDLER_NAMES).items():
        yield {"oid": oid, "proname": name, "prokind": "f", "prosrc": name, **shared}
    for oid, one in signatures().items():
        yield {"oid": oid, **one.row(), **shared}


@cache
def rows(name: str) -> list[tuple[Any, ...]]:
    found = _ROWS.get(name, ())
    if name == "pg_proc":
        found = _procedures()
    elif name == "pg_attribute":
        found = (row for one in BUILT_IN.values() for row in pg_catalog.attribute_rows(one, one.fields))
    return [*map(LAYOUTS[name].row, found)]
