"""List the parts of the language in the catalog: routines, operators, casts, extensions and time zones."""

from __future__ import annotations

import time
from collections.abc import Iterator
from datetime import datetime, timedelta
from itertools import permutations, product
from typing import Any, Final

from kvql.extensions import EXTENSIONS
from kvql.full_names import PG_CATALOG
from kvql.functions import Kind, Volatility
from kvql.values import spellings, zones
from kvql.values.sql_types import BY_OID, SQL_TYPES, SqlType
from kvql_server.catalog.auth import LOCAL_USER
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.schemas.built_in import signatures
from kvql_server.sql.schemas.objects import FIRST_USER, SCHEMAS, Rows, Schema, rows_of
from kvql_server.sql.schemas.procedures import Procedure
from kvql_server.sql.schemas.standard import names_of, type_columns, yes_no

_HOME: Final = SCHEMAS[PG_CATALOG]
_FIRST_OPERATOR: Final = 9000
_FIRST_CAST: Final = 10_100
_FIRST_EXTENSION: Final = 14_000
_NUMBERS: Final = ("int2", "int4", "int8", "numeric", "float4", "float8")
_FAMILIES: Final = (_NUMBERS, ("date", "timestamp", "timestamptz"), ("bpchar", "varchar", "text"), ("cidr", "inet"))
"""In each family, a type is converted implicitly to the later ones, and by assignment to the earlier ones."""


def _routine(oid: int, one: Procedure) -> dict[str, Any]:
    return names_of(PG_CATALOG, specific=f"{one.function.name}_{oid}", routine=one.function.name)


@rows_of("information_schema.routines")
def _routines(_: Schema) -> Rows:
    for oid, one in signatures().items():
        function = one.function
        yield {
            **_routine(oid, one), **names_of(PG_CATALOG, type_udt=one.result_type.name),
            "routine_type": "FUNCTION" if function.kind in (Kind.SCALAR, Kind.ROWS) else None,
            "data_type": type_columns(one.result_type)["data_type"],
            "routine_body": "EXTERNAL", "external_language": "INTERNAL", "security_type": "INVOKER",
            **yes_no(is_deterministic=function.volatility is Volatility.IMMUTABLE),
        }  # fmt: skip


@rows_of("information_schema.parameters")
def _parameters(_: Schema) -> Rows:
    for oid, one in signatures().items():
        for at, sql in enumerate(one.parameter_types, 1):
            yield _routine(oid, one) | type_columns(sql) | {"ordinal_position": at, "parameter_mode": "IN"}


@rows_of("information_schema.routine_privileges", "information_schema.role_routine_grants")
def _routine_privileges(_: Schema) -> Rows:
    right = {"grantor": LOCAL_USER, "grantee": "PUBLIC", "privilege_type": "EXECUTE", "is_grantable": "NO"}
    return (_routine(oid, one) | right for oid, one in signatures().items())


@rows_of("pg_aggregate")
def _aggregates(_: Schema) -> Rows:
    return (
        {"aggfnoid": oid, "aggkind": "n"} for oid, one in signatures().items() if one.function.kind is Kind.AGGREGATE
    )


def _binary_operators() -> Iterator[tuple[str, SqlType, SqlType, SqlType]]:
    for sql, sign in product(BY_OID.values(), ("=", "<>", "<", "<=", ">", ">=")):
        if sql.category in "BDINST":
            yield sign, sql, sql, SQL_TYPES["bool"]
    for sql, sign in product([SQL_TYPES[name] for name in _NUMBERS], "+-*/"):
        yield sign, sql, sql, sql
    for function in functions.every():
        for signature in () if any(map(str.isalpha, function.name)) else function.signatures:
            one = Procedure(function, signature)
            if len(types := one.parameter_types) == 2:
                yield function.name, types[0], types[1], one.result_type


@rows_of("pg_operator")
def _operators(_: Schema) -> Rows:
    for oid, (sign, left, right, result) in enumerate(dict.fromkeys(_binary_operators()), _FIRST_OPERATOR):
        yield {
            "oid": oid, "oprname": sign, "oprnamespace": _HOME, "oprowner": FIRST_USER, "oprkind": "b",
            "oprleft": left.oid, "oprright": right.oid, "oprresult": result.oid,
        }  # fmt: skip


@rows_of("pg_cast")
def _casts(_: Schema) -> Rows:
    pairs = [(family, *pair) for family in _FAMILIES for pair in permutations(family, 2)]
    for oid, (family, source, target) in enumerate(pairs, _FIRST_CAST):
        yield {
            "oid": oid, "castsource": SQL_TYPES[source].oid, "casttarget": SQL_TYPES[target].oid, "castmethod": "i",
            "castcontext": "i" if family.index(source) < family.index(target) else "a",
        }  # fmt: skip


@rows_of("pg_extension", "pg_available_extensions", "pg_available_extension_versions")
def _extensions(_: Schema) -> Rows:
    for oid, (name, one) in enumerate(EXTENSIONS.items(), _FIRST_EXTENSION):
        yield {
            "oid": oid, "extname": name, "extowner": FIRST_USER, "extnamespace": _HOME,
            "name": name, "comment": one.comment, "schema": PG_CATALOG,
            "installed": True, "trusted": True, "superuser": False, "relocatable": False,
            **dict.fromkeys(("extversion", "version", "default_version", "installed_version"), one.version),
        }  # fmt: skip


@rows_of("pg_timezone_names", varies_with=lambda _: time.time() // 900)  # clocks change at a quarter of an hour
def _zones(_: Schema) -> Rows:
    for name in zones.all_names():
        now = datetime.now(zones.zone_named(name))
        yield {"name": name, "abbrev": now.tzname(), "utc_offset": now.utcoffset(), "is_dst": bool(now.dst())}


@rows_of("pg_timezone_abbrevs")
def _abbreviations(_: Schema) -> Rows:
    for name, hours in spellings.OFFSETS.items():
        is_summer = name in ("bst", "cest", "eest") or name.endswith("dt")
        yield {"abbrev": name.upper(), "utc_offset": timedelta(hours=hours), "is_dst": is_summer}
