"""Define PostgreSQL's functions about the session and the server. They read no data."""

from __future__ import annotations

from functools import partial
from typing import Final

from kvql import __version__, errors
from kvql.values import Json
from kvql_server.request.context import Call
from kvql_server.sql.expressions.library import signatures
from kvql_server.sql.expressions.library.signatures import BOOLEAN, TEXT, or_null
from kvql_server.sql.session_settings import DATABASE, VERSION, settings_of

PUBLIC: Final = "public"
define: Final = partial(signatures.define, takes_call=True)

define("current_database", "name")(lambda _: DATABASE)
define("current_schema", "name")(lambda _: PUBLIC)
define("current_schemas", "name[]", BOOLEAN)(lambda _, implicit: Json.dump(["pg_catalog"] * implicit + [PUBLIC]))
define("pg_backend_pid", "integer")(lambda call: settings_of(call).process)
define("pg_client_encoding", "name")(lambda call: settings_of(call).get("client_encoding"))
define("pg_is_in_recovery", "boolean")(lambda _: False)
define("pg_my_temp_schema", "oid")(lambda _: 0)


@define("pg_advisory_unlock_all", "void")
def unlock_all(call: Call) -> str:
    if (locks := getattr(call.lane.group, "locks", None)) is not None:  # only the PostgreSQL port has them
        locks.release_all()
    return ""


@define("version", "text")
def version(call: Call) -> str:
    own = f"KVQL {__version__}"
    return call.dialect.version_format.format(own=own, emulated=VERSION)


@define("current_setting", "text", TEXT, BOOLEAN, optional=1)
def current_setting(call: Call, name: str, may_be_missing: bool = False) -> str | None:
    settings = settings_of(call)
    return settings.values.get(name.lower()) if may_be_missing else settings.get(name)


@define("set_config", "text", TEXT, or_null(TEXT), BOOLEAN)
def set_config(call: Call, name: str, text: str | None, is_local: bool) -> str:
    settings = settings_of(call)
    before, value = settings.values.get(name.lower()), settings.set(name, text, is_local=is_local)
    # each dump of PostgreSQL sets the search path, and none that is accepted changes a result
    if not settings.process and value != before and name.lower() != "search_path":
        raise errors.error(errors.NOT_SUPPORTED, "set_config is supported only on the PostgreSQL port")
    return value
