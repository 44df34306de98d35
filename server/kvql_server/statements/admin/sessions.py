"""Carry out SHOW SESSIONS and CANCEL."""

from __future__ import annotations

import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from kvql import errors
from kvql.result import Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.request.context import Call
from kvql_server.request.sessions import OpenSession
from kvql_server.transaction import Transaction

SESSIONS: Final = (
    ResultColumn("session", Type.INTEGER), ResultColumn("user", Type.TEXT), ResultColumn("address", Type.TEXT),
    ResultColumn("since", Type.TIMESTAMP), ResultColumn("running", Type.TEXT),
    ResultColumn("running_for", Type.INTERVAL), ResultColumn("transaction_for", Type.INTERVAL),
    ResultColumn("watches", Type.INTEGER), ResultColumn("memory", Type.INTEGER),
    ResultColumn("user_memory", Type.INTEGER), ResultColumn("waits_for", Type.INTEGER),
)  # fmt: skip


async def show(transaction: Transaction, call: Call) -> Result:
    """Carry out ``SHOW SESSIONS``. Administrators see all sessions, others their own."""
    is_seen = await _seen(transaction, call)
    rows = []
    for session in call.sessions.numbered():
        await call.work.turn()
        if is_seen(session):
            rows.append(_row(call, session))
    return Result(SESSIONS, rows, len(rows))


async def _seen(transaction: Transaction, call: Call) -> Callable[[OpenSession], bool]:
    """Return a function that says whether the user may see and cancel a session."""
    with transaction.looking():
        is_admin = await call.access.is_admin(transaction, call.principal)
    return lambda session: is_admin or session.user == call.principal.name


def _row(call: Call, session: OpenSession) -> tuple[Any, ...]:
    now_s = time.monotonic()
    running = [
        (work.begun_s, work.request.WhichOneof("command") or "")
        for work in session.works
        if work is not call.work and work.request is not None
    ]
    # do not show a watch as the running statement, because it never ends: another column has the number of watches
    begun_s, command = min([one for one in running if one[1] != "watch"], default=(now_s, None))
    open_since = [lane.transaction.time for lane in session.lanes if lane.transaction is not None]
    return (
        session.number,
        session.user,
        session.address,
        datetime.fromtimestamp(int(session.since_s), UTC),
        None if command is None else command.replace("_", " "),
        None if command is None else _seconds(now_s - begun_s),
        _seconds((call.clock.statement_time() - min(open_since)) / 1_000_000) if open_since else None,
        len([one for one in running if one[1] == "watch"]),
        session.memory,
        session.account.used,
        next(iter(call.sessions.blocking(session)), None),
    )


def _seconds(seconds: float) -> timedelta:
    return timedelta(seconds=int(seconds))


async def cancel(transaction: Transaction, call: Call) -> Result:
    """Carry out ``CANCEL s``. Raise 42704 if there is no such session, or if it is another user's and the caller is no
    administrator."""
    transaction.refuse_in_preview("CANCEL")
    name = call.request.cancel.session
    is_seen = await _seen(transaction, call)
    found = next((session for session in call.sessions if str(session.number or "") == name), None)
    if found is None or not is_seen(found):
        raise errors.error(
            errors.NO_SUCH_OBJECT,
            f"session {name} does not exist",
            hint="SHOW SESSIONS lists the sessions",
            item=1,
            part=pb.PART_NAME,
        )
    found.stop(call.work)
    return Result()
