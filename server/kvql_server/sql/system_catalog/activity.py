"""Show sessions and their locks, and end them. Administrators reach all sessions, other users their own."""

from __future__ import annotations

import time
from contextlib import closing
from datetime import UTC, datetime
from hashlib import blake2b
from typing import Any, Final, Protocol, runtime_checkable

from kvql import errors
from kvql.language.full_names import DATABASE
from kvql.values import Json
from kvql_server.request import lock_modes as modes
from kvql_server.request.context import Call
from kvql_server.request.sessions import OpenSession
from kvql_server.sql.system_catalog.objects import DATABASE_OID, Rows, Schema, each_statement, rows_of
from kvql_server.system import audit

_TYPES: Final = {
    modes.TABLE: "relation",
    modes.ROW: "tuple",
    modes.TERM: "tuple",
    modes.SEQUENCE: "relation",
    modes.ADVISORY: "advisory",
    modes.IMMEDIATE: "userlock",
}
_MODES: Final = {mode: f"{name.title().replace(' ', '')}Lock" for name, mode in modes.OF_TABLES.items()} | {
    modes.SESSION_SHARE: "ShareLock",
    modes.SESSION_EXCLUSIVE: "ExclusiveLock",
    modes.FOR_KEY_SHARE: "AccessShareLock",
    modes.FOR_SHARE: "RowShareLock",
    modes.FOR_NO_KEY_UPDATE: "ExclusiveLock",
    modes.FOR_UPDATE: "AccessExclusiveLock",
    modes.WRITE: "ExclusiveLock",
    modes.WRITE_KEY: "AccessExclusiveLock",
    modes.OUTCOME: "ShareLock",
    modes.ALL_ROWS: "ExclusiveLock",
    modes.PICKING: "RowShareLock",
    modes.EARLIER_WRITERS: "ShareLock",
    modes.RESERVED_SHARE: "ShareLock",
    modes.RESERVED_EXCLUSIVE: "ExclusiveLock",
}


@runtime_checkable
class PortSession(Protocol):
    """A session of the PostgreSQL port."""

    statements: dict[str, Any]
    portals: dict[str, Any]
    cipher: tuple[Any, ...]

    def socket_address(self, of_client: bool) -> Any: ...


def endpoint(session: PortSession, side: str) -> tuple[str | None, int | None]:
    """Return the address and the port of the ``client`` or the ``server``. A closed connection has none."""
    address = session.socket_address(side == "client")
    return (address[0].partition("%")[0], address[1]) if type(address) is tuple else (None, None)


def _seen(schema: Schema) -> list[OpenSession]:
    return schema.sessions.seen_by(schema.subject)


def _moment(monotonic_s: float) -> datetime:
    return datetime.fromtimestamp(time.time() - time.monotonic() + monotonic_s, UTC)


@rows_of("pg_stat_activity", varies_with=each_statement)
def _activity(schema: Schema) -> Rows:
    for session in _seen(schema):
        begun = [lane.transaction.time / 1e6 for lane in session.lanes if lane.transaction is not None]
        activity = session.activity
        row: dict[str, Any] = {
            "datid": DATABASE_OID,
            "datname": DATABASE,
            "pid": session.number,
            "usesysid": schema.role(session.user),
            "usename": session.user,
            "application_name": activity.application,
            "client_hostname": session.address,
            "backend_start": datetime.fromtimestamp(session.since_s, UTC),
            "xact_start": datetime.fromtimestamp(min(begun), UTC) if begun else None,
            "state": activity.state,
            "query": activity.statement,
            "backend_type": "client backend",
        }
        if isinstance(session, PortSession):
            row["client_addr"], row["client_port"] = endpoint(session, "client")
        if activity.since_s:
            row["query_start"] = row["state_change"] = _moment(activity.since_s)
        if waits := session.waits:
            row |= {"wait_event_type": "Lock", "wait_event": _TYPES[waits[0].name[0]]}
        elif activity.state != "active":
            row |= {"wait_event_type": "Client", "wait_event": "ClientRead"}
        yield row


@rows_of("pg_stat_statements", varies_with=each_statement)
def _statements(schema: Schema) -> Rows:
    totals = schema.sessions.figures.totals
    for total in list(totals.by_shape.values()) if totals is not None else ():
        if schema.subject.is_admin or total.user == schema.subject.name:
            yield {
                "userid": schema.role(total.user),
                "dbid": DATABASE_OID,
                "usename": total.user,
                "toplevel": True,
                "queryid": int.from_bytes(blake2b(total.shape.encode(), digest_size=8).digest(), signed=True),
                "query": total.shape,
                "calls": total.calls,
                "total_exec_time": round(total.sum_s * 1000, 3),
                "min_exec_time": round(total.min_s * 1000, 3),
                "max_exec_time": round(total.max_s * 1000, 3),
                "mean_exec_time": round(total.sum_s * 1000 / total.calls, 3),
            }


def reset_statements(call: Call, schema: Schema) -> str:
    if not schema.subject.is_admin:
        raise errors.error(errors.PERMISSION_DENIED, "permission denied for function pg_stat_statements_reset")
    _refuse_in_preview(call, "pg_stat_statements_reset")
    if (totals := call.sessions.figures.totals) is not None:
        totals.clear()
    return ""


@rows_of("pg_stat_database", "pg_stat_database_conflicts", varies_with=each_statement)
def _database(schema: Schema) -> Rows:
    with closing(schema.engine.snapshot()) as snapshot:
        revision = snapshot.revision
    yield {
        "datid": DATABASE_OID,
        "datname": DATABASE,
        "numbackends": len(_seen(schema)),
        "xact_commit": revision,
        "deadlocks": schema.sessions.figures.deadlocks,
    }


@rows_of("pg_stat_ssl", "pg_stat_gssapi", varies_with=each_statement)
def _encryption(schema: Schema) -> Rows:
    for session in _seen(schema):
        if isinstance(session, PortSession):
            row = {"pid": session.number, "ssl": bool(session.cipher), "gss_authenticated": False, "encrypted": False}
            yield row | dict(zip(("cipher", "version", "bits"), session.cipher, strict=False))


@rows_of("pg_prepared_statements", varies_with=each_statement)
def _prepared(schema: Schema) -> Rows:
    for name, one in list(schema.session.statements.items()) if isinstance(schema.session, PortSession) else ():
        if name:
            yield {"name": name, "statement": one.text, "parameter_types": [sql.oid for sql in one.parameters]}


@rows_of("pg_cursors", varies_with=each_statement)
def _cursors(schema: Schema) -> Rows:
    for name, one in list(schema.session.portals.items()) if isinstance(schema.session, PortSession) else ():
        if name:
            kind = {"is_holdable": one.is_held, "is_binary": any(one.formats), "is_scrollable": one.is_scrollable}
            yield {"name": name, "statement": one.statement.text, **kind}


@rows_of("pg_locks", varies_with=each_statement)
def _locks(schema: Schema) -> Rows:
    """As in PostgreSQL, a lock on a row is listed only if somebody waits for it."""
    table = schema.sessions.locks
    oids = {one.record.storage_of(name): one.oid for name, one in schema.tables.items()}
    numbers = {lane.locker: session.number for session in _seen(schema) for lane in session.lanes}
    for name in [name for name in table.holders if _TYPES[name[0]] != "tuple" or name in table.queues]:
        for locker, held in list(table.holders.get(name, {}).items()):
            for mode in (
                dict.fromkeys([text for bit, text in _MODES.items() if held & bit]) if locker in numbers else ()
            ):
                yield _about(name, oids) | {"pid": numbers[locker], "mode": mode, "granted": True}
    for session in _seen(schema):
        for wait in session.waits:
            own = {"pid": session.number, "mode": _MODES[wait.mode], "waitstart": _moment(wait.since_s)}
            yield _about(wait.name, oids) | own


def _about(name: modes.Name, oids: dict[str, int]) -> dict[str, Any]:
    kind, storage, key = name
    row = {"locktype": _TYPES[kind], "database": DATABASE_OID, "relation": oids.get(storage)}
    if kind == modes.ADVISORY:
        high, low = key if len(key) == 2 else (key[0] >> 32, key[0])
        row |= {"classid": high % 2**32, "objid": low % 2**32, "objsubid": len(key)}
    return row


def _numbered(schema: Schema, number: int) -> OpenSession | None:
    return next((session for session in _seen(schema) if session.number == number), None)


def blocking(call: Call, schema: Schema, number: int) -> Json:
    session = _numbered(schema, number)
    return Json.dump([] if session is None else call.sessions.blocking(session))


def _refuse_in_preview(call: Call, function: str) -> None:
    if call.lane.transaction is not None:
        call.lane.transaction.refuse_in_preview(function)


def cancel(call: Call, schema: Schema, number: int) -> bool:
    _refuse_in_preview(call, "pg_cancel_backend")
    if (session := _numbered(schema, number)) is not None:
        audit.event("cancel", "ok", actor=call.principal.name, what=str(number))
        session.cancel()
    return session is not None


def terminate(call: Call, schema: Schema, number: int) -> bool:
    _refuse_in_preview(call, "pg_terminate_backend")
    if (session := _numbered(schema, number)) is not None:
        audit.event("cancel", "ok", actor=call.principal.name, what=str(number))
        session.end(errors.error(errors.SHUTTING_DOWN, "terminating connection due to administrator command"))
    return session is not None
