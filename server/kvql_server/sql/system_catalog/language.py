"""List the parts of the language in the catalog: routines, extensions, time zones and limits."""

from __future__ import annotations

import time
from datetime import datetime, timedelta
from typing import Any, Final

from kvql import __version__
from kvql.language.extensions import EXTENSIONS
from kvql.language.full_names import DATABASE, PG_CATALOG
from kvql.language.functions import Kind, Volatility
from kvql.values import zones
from kvql_server.catalog.auth import LOCAL_USER
from kvql_server.model.validation import USER_NAME_LENGTH_MAX
from kvql_server.request.context import SOURCES_MAX
from kvql_server.sql.system_catalog.built_in import signatures
from kvql_server.sql.system_catalog.objects import FIRST_USER, SCHEMAS, Rows, Schema, rows_of
from kvql_server.sql.system_catalog.procedures import Procedure
from kvql_server.sql.system_catalog.standard import names_of, type_columns, yes_no

_HOME: Final = SCHEMAS[PG_CATALOG]
EXTENSION_NAMES: Final = dict(enumerate(EXTENSIONS, 14_000))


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


@rows_of("pg_extension", "pg_available_extensions", "pg_available_extension_versions")
def _extensions(_: Schema) -> Rows:
    for oid, name in EXTENSION_NAMES.items():
        one = EXTENSIONS[name]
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
    for name, hours in zones.OFFSETS.items():
        is_summer = name in ("bst", "cest", "eest", "mest") or name.endswith("dt")
        yield {"abbrev": name.upper(), "utc_offset": timedelta(hours=hours), "is_dst": is_summer}


@rows_of("information_schema.sql_implementation_info")
def _implementation(_: Schema) -> Rows:
    texts = (
        ("2", "DATA SOURCE NAME", DATABASE),
        ("17", "DBMS NAME", "KVQL"),
        ("18", "DBMS VERSION", __version__),
        ("10003", "CATALOG NAME", "Y"),
        ("10004", "COLLATING SEQUENCE", "C"),
    )
    for number, name, text in texts:
        yield {"implementation_info_id": number, "implementation_info_name": name, "character_value": text}


@rows_of("information_schema.sql_sizing")
def _limits(_: Schema) -> Rows:
    yield {"sizing_id": 106, "sizing_name": "MAXIMUM TABLES IN SELECT", "supported_value": SOURCES_MAX}
    yield {"sizing_id": 107, "sizing_name": "MAXIMUM USER NAME LENGTH", "supported_value": USER_NAME_LENGTH_MAX}
