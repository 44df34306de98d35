"""Do what a request needs before it runs, if other servers use the store at the same time."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.protocol.commands import COMMANDS
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.executor import read_lag
from kvql_server.executor.handlers import Steps
from kvql_server.executor.transactions import groups
from kvql_server.request.context import Call
from kvql_server.request.distributed_locks.coordinator import Coordinator
from kvql_server.request.distributed_locks.publisher import lease_ended
from kvql_server.request.lock_modes import SESSION_EXCLUSIVE, SESSION_SHARE
from kvql_server.sql.costing import expressions_of
from kvql_server.sql.expressions.decoding import nodes_with

if TYPE_CHECKING:
    from kvql_server.executor.interface import StatementRunner

_ADVISORY: Final = ("pg_advisory_", "pg_try_advisory_")


async def prepare(executor: StatementRunner, call: Call, command: str | None, steps: Steps | None) -> Result | None:
    """Learn of the commits and locks that the request must see. Raise an error if its session has lost a lock.

    Many writes can commit without that. Return the result of such a write, or None if the request has yet to run.
    """
    engine = executor.peers
    assert engine is not None
    request = call.request
    shared = call.sessions.locks.shared
    if command == "select" and call.lane.await_wanted is not None and _has_advisory_lock(request):
        request.locks_rows = True  # such a statement confirms its locks before it returns a row, and can run again
    if call.lane.transaction is None:
        if command is not None and COMMANDS[command].writes:
            if shared is not None:
                _check_lease(shared, call)
            if (result := await groups.try_unconfirmed(executor, call, steps)) is not None:
                return result
        await read_lag.confirm_unless_fresh(engine, call)
    elif shared is not None and _may_meet_locks(shared, request, command):
        await engine.current(call.work.begun_s)
    if shared is not None and not _is(request, pb.TransactionCommand.ROLLBACK):
        _check_lease(shared, call)
    return None


def _is(request: pb.Request, action: int) -> bool:
    return request.HasField("transaction") and request.transaction.action == action


def _has_advisory_lock(request: pb.Request) -> bool:
    expressions = [one for query in (request.select, *request.queries) for one in expressions_of(query) if one.names]
    calls = [node for one in expressions for node in nodes_with(one, (pb.OP_CALL,))]
    return any(node.name.lower().startswith(_ADVISORY) for node in calls)


def _may_meet_locks(shared: Coordinator, request: pb.Request, command: str | None) -> bool:
    """Return whether a statement inside BEGIN needs the newest locks. Writes save this call while nobody uses any."""
    if request.locks_rows or command == "lock":
        return True
    return bool(shared.has_met_others and command and COMMANDS[command].writes)


def _check_lease(shared: Coordinator, call: Call) -> None:
    lane = call.lane
    if lane.locker is None or not (lost := shared.lost(lane.locker)):
        return
    # Programs repeat a transaction after 40001. That would not take the locks of the session again.
    is_of_session = any(mode in (SESSION_SHARE, SESSION_EXCLUSIVE) for _, mode in lost)
    error = lease_ended(errors.LOCK_NOT_AVAILABLE if is_of_session else errors.CONFLICT)
    if is_of_session and lane.locker.drop_lasting is not None:
        lane.locker.drop_lasting()
    if _is(call.request, pb.TransactionCommand.COMMIT):
        lane.rollback()
    elif lane.transaction is not None:
        lane.transaction.abandon(error.message)
    raise error
