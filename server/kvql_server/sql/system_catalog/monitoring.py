"""Define the functions with which tools ask about the server and the connection."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from functools import cache, partial
from typing import Any, Final

from kvql import errors
from kvql.language.functions import Volatility
from kvql.values import to_micros
from kvql_server.request.context import Call
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.signatures import BOOLEAN, TEXT, TIME, Signature
from kvql_server.sql.system_catalog.activity import PortSession, endpoint

_help: Final = partial(Help, "session")
_define: Final = partial(define, takes_call=True, volatility=Volatility.STABLE)


def _part_of_endpoint(side: str, at: int, call: Call) -> Any:
    session = call.lane.group
    return endpoint(session, side)[at] if isinstance(session, PortSession) else None


for _side in ("client", "server"):
    _entry = _help(f"inet_{_side}_addr()", f"Returns the {_side}'s address on the PostgreSQL port, and NULL elsewhere.")
    _define(f"inet_{_side}_addr", [Signature([], "inet", partial(_part_of_endpoint, _side, 0))], _entry)
    _entry = _help(
        f"inet_{_side}_port()", f"Returns the {_side}'s port number on the PostgreSQL port, and NULL elsewhere."
    )
    _define(f"inet_{_side}_port", [Signature([], "integer", partial(_part_of_endpoint, _side, 1))], _entry)


@cache
def _moment_of(monotonic_s: float) -> datetime:
    """The cache keeps the result equal, although the two clocks drift."""
    return datetime.fromtimestamp(time.time() - time.monotonic() + monotonic_s, UTC)


_define(
    "pg_postmaster_start_time",
    [Signature([], "timestamptz", lambda call: _moment_of(call.sessions.figures.begun_s))],
    _help(
        "pg_postmaster_start_time()",
        "Returns the time at which the server, or your process in embedded mode, opened the store.",
    ),
)

_define(
    "revision_reached_by",
    [Signature([TIME], "bigint", lambda call, moment: call.engine.revision_reached_by(to_micros(moment)))],
    _help(
        "revision_reached_by(time)",
        "Returns a revision that had certainly been committed by `time`, or 0. KVQL only records this in memory, while "
        "[commit times are ahead](recovery.md#if-the-clock-is-corrected-within-a-minute) and so can't tell you.",
    ),
)


def _not_in_recovery(call: Call) -> bool:
    raise errors.error("55000", "recovery is not in progress")


_define(
    "pg_is_wal_replay_paused",
    [Signature([], "boolean", _not_in_recovery)],
    _help("pg_is_wal_replay_paused()", "Always raises an error (55000), as it does on a primary PostgreSQL server."),
)
_define(
    "pg_last_xact_replay_timestamp",
    [Signature([], "timestamptz", lambda _: None)],
    _help("pg_last_xact_replay_timestamp()", "Always returns NULL, as it does on a primary PostgreSQL server."),
)
_define(
    "pg_current_logfile",
    [Signature([TEXT], "text", lambda call, form="": None, optional=1)],
    _help("pg_current_logfile([format])", "Always returns NULL, because statements can't read the server's log."),
)


def _refuse_file(call: Call, path: str, may_be_missing: bool = False) -> None:
    raise errors.error(errors.NOT_SUPPORTED, "pg_stat_file is not supported: no statement can read the server's files")


_define(
    "pg_stat_file",
    [Signature([TEXT, BOOLEAN], "record", _refuse_file, optional=1)],
    _help("pg_stat_file(path [, may_be_missing])", "Returns NULL if the path is NULL, and fails for any other path."),
)
