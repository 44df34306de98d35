"""Define PostgreSQL's functions about the session and the server. They read no data."""

from __future__ import annotations

import time
from functools import partial
from itertools import count
from typing import Any, Final

from kvql import __version__, errors
from kvql.language.full_names import DATABASE, PG_CATALOG
from kvql.language.functions import Volatility
from kvql.values import Json
from kvql_server.request.context import Call
from kvql_server.request.search_path import USUAL, schemas_in
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.signatures import BIGINT, BOOLEAN, TEXT, Signature, or_null
from kvql_server.sql.session_settings import TIME_LIMITS, VERSION, settings_of

_help: Final = partial(Help, "session")
_define: Final = partial(define, takes_call=True, volatility=Volatility.STABLE)
_define(
    "current_database",
    [Signature([], "name", lambda _: DATABASE)],
    _help("current_database()", "Returns the name of the database. A store has only one.", ["current_database()"]),
)
_define(
    "current_schema",
    [Signature([], "name", lambda call: next(iter(call.lane.path.current), None))],
    _help("current_schema()", "Returns the schema in which tables are created.", ["current_schema()"]),
)


def current_schemas(call: Call, with_implicit: bool) -> Json:
    path = call.lane.path
    implicit = [*[name for name in path.searched if name not in path.current], PG_CATALOG]
    return Json.dump([*implicit, *path.current] if with_implicit else list(path.current))


_define(
    "current_schemas",
    [Signature([BOOLEAN], "name[]", current_schemas)],
    _help(
        "current_schemas(with_catalog)",
        "Returns the schemas in the search path. Pass TRUE to include `pg_catalog`.",
        ["current_schemas(TRUE)"],
    ),
)
_define(
    "pg_backend_pid",
    [Signature([], "integer", lambda call: settings_of(call).process)],
    _help("pg_backend_pid()", "Returns your session's ID on the PostgreSQL port, and 0 elsewhere."),
)
_define(
    "pg_client_encoding",
    [Signature([], "name", lambda call: settings_of(call).get("client_encoding"))],
    _help("pg_client_encoding()", "Returns the encoding of the session.", ["pg_client_encoding()"]),
)
_define(
    "pg_is_in_recovery",
    [Signature([], "boolean", lambda _: False)],
    _help("pg_is_in_recovery()", "Always returns FALSE."),
)


_TRANSACTION_IDS: Final = count(time.time_ns() // 1_000)
"""Begins at the time in microseconds, so that the numbers still rise after a restart."""


def transaction_id(call: Call) -> int:
    session: Any = call.lane.group
    if not hasattr(session, "transaction_id"):
        raise errors.error(errors.NOT_SUPPORTED, "txid_current is supported only on the PostgreSQL port")
    session.transaction_id = session.transaction_id or next(_TRANSACTION_IDS)
    return int(session.transaction_id)


_define(
    "txid_current",
    [Signature([], "bigint", transaction_id)],
    _help(
        "txid_current()",
        "Returns the current transaction's ID, which is unrelated to revisions. This function works only on the "
        "PostgreSQL port.",
    ),
    aliases=["pg_current_xact_id"],
    volatility=Volatility.VOLATILE,
)


def unlock_all(call: Call) -> str:
    if (locks := getattr(call.lane.group, "locks", None)) is not None:  # only the PostgreSQL port has them
        call.work.in_loop(locks.release_all)
    return ""


_define(
    "pg_advisory_unlock_all",
    [Signature([], "void", unlock_all)],
    _help("pg_advisory_unlock_all()", "Releases the session's advisory locks, except those of the `_xact_` functions."),
    volatility=Volatility.VOLATILE,
)


def _advisory(name: str, call: Call, *key: int) -> Any:
    locks = getattr(call.lane.group, "locks", None)
    if locks is None or not call.statement.HasField("select") or call.statement.mode:
        raise errors.error(errors.NOT_SUPPORTED, f"{name} is supported only in a SELECT on the PostgreSQL port")
    return call.work.in_loop(locks.carry_out, name, call, key)


def _define_advisory(name: str, result: str, text: str) -> None:
    """Define a function for exclusive locks, and the same for shared ones."""
    texts = {
        name: text,
        f"{name}_shared": f"Works like `{name}`, but for a lock that several sessions can hold at once.",
    }
    for own, own_text in texts.items():
        entry = _help(f"{own}(key [, key])", own_text)
        signature = Signature([BIGINT, BIGINT], result, partial(_advisory, own), optional=1)
        _define(own, [signature], entry, volatility=Volatility.VOLATILE)


_define_advisory(
    "pg_advisory_lock",
    "void",
    "Waits for an [advisory lock](#session), and holds it until you unlock it or disconnect.",
)
_define_advisory(
    "pg_advisory_xact_lock", "void", "Waits for an [advisory lock](#session), and holds it until the transaction ends."
)
_define_advisory(
    "pg_try_advisory_lock", "boolean", "Works like `pg_advisory_lock`, but returns FALSE instead of waiting."
)
_define_advisory(
    "pg_try_advisory_xact_lock", "boolean", "Works like `pg_advisory_xact_lock`, but returns FALSE instead of waiting."
)
_define_advisory(
    "pg_advisory_unlock", "boolean", "Undoes one call of `pg_advisory_lock`: a lock taken twice must be unlocked twice."
)


def notify(call: Call, channel: str | None, payload: str | None) -> str:
    channels = getattr(call.lane.group, "channels", None)
    if channels is None:
        raise errors.error(errors.NOT_SUPPORTED, "pg_notify is supported only on the PostgreSQL port")
    if call.lane.transaction is None and not call.statement.HasField("select"):  # it may be repeated after a conflict
        raise errors.error(
            errors.NOT_SUPPORTED, "a data-modifying statement can call pg_notify only inside a transaction block"
        )
    channels.add("NOTIFY", channel or "", payload or "")
    return ""


_define(
    "pg_notify",
    [Signature([or_null(TEXT), or_null(TEXT)], "void", notify)],
    _help(
        "pg_notify(channel, text)",
        "Sends a notification, like NOTIFY. This function works only on the PostgreSQL port. If the same "
        "statement also writes data, run BEGIN first.",
    ),
    volatility=Volatility.VOLATILE,
)


def version(call: Call) -> str:
    own = f"KVQL {__version__}"
    return call.dialect.version_format.format(own=own, emulated=VERSION)


_define(
    "version",
    [Signature([], "text", version)],
    _help(
        "version()",
        "Returns the version of KVQL. On the PostgreSQL port, the string begins with the compatible PostgreSQL "
        "version.",
    ),
)


def current_setting(call: Call, name: str, may_be_missing: bool = False) -> str | None:
    settings = settings_of(call)
    return None if may_be_missing and name.lower() not in settings.values else settings.get(name)


_define(
    "current_setting",
    [Signature([TEXT, BOOLEAN], "text", current_setting, optional=1)],
    _help(
        "current_setting(name [, may_be_missing])",
        "Returns the value of a session setting. If `may_be_missing` is TRUE, an unknown name returns NULL.",
        ["current_setting('search_path')"],
    ),
)


def set_config(call: Call, name: str, text: str | None, is_local: bool) -> str:
    settings = settings_of(call)
    before, value = settings.values.get(name.lower()), settings.set(name, text, is_local=is_local)
    is_harmless = name.lower() == "search_path" and schemas_in(value, False) in (USUAL, ())  # as in each dump
    is_harmless |= name.lower() in TIME_LIMITS and value == "0"
    if not settings.process and value != before and not is_harmless:
        raise errors.error(errors.NOT_SUPPORTED, "set_config is supported only on the PostgreSQL port")
    return settings.get(name) if settings.process else value


_define(
    "set_config",
    [Signature([TEXT, or_null(TEXT), BOOLEAN], "text", set_config)],
    _help(
        "set_config(name, text, is_local)",
        "Changes a session setting, like SET. If `is_local` is true, the change lasts only until the end of the "
        "transaction. This function works only on the PostgreSQL port.",
    ),
    volatility=Volatility.VOLATILE,
)
