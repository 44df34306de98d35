"""Define the functions that look at other sessions, or stop them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from kvql.language.functions import Volatility
from kvql_server.request.context import Call
from kvql_server.sql.expressions.library.signatures import INTEGER, Signature
from kvql_server.sql.system_catalog import activity
from kvql_server.sql.system_catalog.functions.base import catalog_help, define_reading, schema_of
from kvql_server.sql.system_catalog.objects import Schema


def _define_for_session(name: str, result: str, function: Callable[[Call, Schema, int], Any], text: str) -> None:
    def compute(call: Call, number: int) -> Any:
        return call.work.in_loop(function, call, schema_of(call), number)

    define_reading(
        name,
        [Signature([INTEGER], result, compute)],
        catalog_help(f"{name}(pid)", text),
        volatility=Volatility.VOLATILE,
    )


_define_for_session(
    "pg_blocking_pids",
    "integer[]",
    activity.blocking,
    "Returns the IDs of the sessions that block session `pid`, as in `pg_stat_activity.pid`.",
)
_define_for_session(
    "pg_cancel_backend",
    "boolean",
    activity.cancel,
    "Cancels the statement that session `pid` is running. The result is FALSE if you can't see that session "
    "in `pg_stat_activity`.",
)
_define_for_session(
    "pg_terminate_backend",
    "boolean",
    activity.terminate,
    "Ends session `pid` and releases its locks. The result is FALSE if you can't see that session in "
    "`pg_stat_activity`.",
)
define_reading(
    "pg_stat_statements_reset",
    [Signature([], "void", lambda call: call.work.in_loop(activity.reset_statements, call, schema_of(call)))],
    catalog_help(
        "pg_stat_statements_reset()", "Clears `pg_stat_statements`. Only administrators can call this function."
    ),
    volatility=Volatility.VOLATILE,
)
