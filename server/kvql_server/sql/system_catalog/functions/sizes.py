"""Define the functions that give the sizes of tables and indexes, and that spell sizes."""

from __future__ import annotations

import re
from decimal import ROUND_HALF_UP, Decimal, localcontext
from typing import Any, Final

from kvql import errors
from kvql.values.texts import in_double_quotes
from kvql_server.request.context import Call
from kvql_server.sql.expressions.library.signatures import NUMBER, TEXT, Signature
from kvql_server.sql.system_catalog.functions.base import NAME_MAX, OBJECT, OID, catalog_help, define_reading, schema_of
from kvql_server.sql.system_catalog.functions.names import relation_of

_UNITS: Final = ("bytes", "kB", "MB", "GB", "TB", "PB")
_SIZE: Final = r"\s*([-+]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[-+]?\d{1,4})?)\s*([a-z]*)\s*"


def size(call: Call, which: str | int, fork: str = "main") -> int | None:
    schema, one = schema_of(call), relation_of(call, which)
    if one is None:
        return None
    if fork != "main":  # PostgreSQL's other files of a table
        return 0
    if one.oid in schema.indexes:
        return (schema.index_figures(one.oid) or (None, None))[0]
    return schema.sizes[one.oid][1] if one.oid in schema.sizes else None


define_reading(
    "pg_table_size",
    [Signature([OBJECT, TEXT], "bigint", size, optional=1)],
    catalog_help(
        "pg_table_size(table [, fork])",
        "Estimates the size of a table in memory, in bytes, excluding its indexes and history. You can also pass "
        "the name of an index. The result is 0 if `fork` is anything other than `'main'`.",
    ),
    aliases=["pg_relation_size"],
)


def indexes_size(call: Call, which: str | int) -> int | None:
    schema, table = schema_of(call), relation_of(call, which)
    if table is None or table.oid not in schema.sizes:
        return None
    oids = [schema.oid("index", table.oid, index.name) for index in table.record.shown_indexes]
    return sum([size(call, oid) or 0 for oid in oids])


define_reading(
    "pg_indexes_size",
    [Signature([OBJECT], "bigint", indexes_size)],
    catalog_help("pg_indexes_size(table)", "Returns the sum of `pg_table_size` for the indexes of a table."),
)


def total_size(call: Call, which: str | int) -> int | None:
    own = size(call, which)
    return None if own is None else own + (indexes_size(call, which) or 0)


define_reading(
    "pg_total_relation_size",
    [Signature([OBJECT], "bigint", total_size)],
    catalog_help("pg_total_relation_size(table)", "Returns the sum of `pg_table_size` and `pg_indexes_size`."),
)


def searches(call: Call, oid: int) -> int | None:
    schema = schema_of(call)
    return (schema.index_figures(oid) or (None, None))[1] if oid in schema.indexes else None


define_reading(
    "pg_stat_get_numscans",
    [Signature([OID], "bigint", searches)],
    catalog_help(
        "pg_stat_get_numscans(oid)",
        "Returns the number of times that an index has been searched since the store was opened. Most lookups by "
        "primary key are not counted.",
    ),
)


def database_size(call: Call, which: str | int) -> int:
    return sum(size for _, size in schema_of(call).sizes.values())


define_reading(
    "pg_database_size",
    [Signature([OBJECT], "bigint", database_size)],
    catalog_help(
        "pg_database_size(name)",
        "Returns the total `pg_table_size` of the tables, namespaces and materialized views that you can read in "
        "full. `name` is ignored.",
    ),
    aliases=["pg_tablespace_size"],
)


def pretty_size(call: Call, size: Any) -> str:
    count = abs(int(size))
    rounded = [(count + 1024**power // 2) // 1024**power for power in range(len(_UNITS))]
    at = next((at for at, one in enumerate(rounded) if one < 10_240), -1)
    return f"{'-' * (size < 0)}{rounded[at]} {_UNITS[at]}"


define_reading(
    "pg_size_pretty",
    [Signature([NUMBER._replace(sql="int8")], "text", pretty_size)],
    catalog_help(
        "pg_size_pretty(bytes)", "Formats a number of bytes as a human-readable size.", ["pg_size_pretty(50000)"]
    ),
)


def size_in_bytes(call: Call, text: str) -> int:
    units = [unit.lower() for unit in _UNITS]
    found = re.fullmatch(_SIZE, text.lower(), re.ASCII) if len(text) <= NAME_MAX else None
    if found is None or found[2] not in ("", *units):
        hint = f"use a number followed by one of these units: {', '.join(_UNITS)}"
        raise errors.error(errors.INVALID, f"invalid size: {in_double_quotes(text)}", hint=hint)
    with localcontext(prec=2 * NAME_MAX):  # the product is exact
        exact = Decimal(found[1]) * 1024 ** units.index(found[2] or "bytes")
    count = int(exact.to_integral_value(ROUND_HALF_UP))
    if not -(2**63) <= count < 2**63:
        raise errors.error(errors.OVERFLOW, "bigint out of range")
    return count


define_reading(
    "pg_size_bytes",
    [Signature([TEXT], "bigint", size_in_bytes)],
    catalog_help(
        "pg_size_bytes(text)", "Converts a human-readable size to a number of bytes.", ["pg_size_bytes('1.5 kB')"]
    ),
    reads_catalog=False,
)
