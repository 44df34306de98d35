"""Write a single pair with PUT or UPSERT in a faster way, because this is the most common write."""

from __future__ import annotations

from kvql.codec import decode_values
from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines import base
from kvql_server.engines.base import Duplicate
from kvql_server.request.context import Call
from kvql_server.request.idempotency import Key
from kvql_server.statements.keys import exists
from kvql_server.statements.write import committing
from kvql_server.statements.write.runs import PUT, UPSERT, Run, check, granted, reads_old
from kvql_server.transaction import Transaction
from kvql_server.transaction.conflicts import duplicate_error


def is_run(command: pb.WriteCommand) -> bool:
    """Return whether a write command contains more than one statement."""
    return len(command.keys) > 1 if command.each else len(command.statement_sizes) > 1


async def write_pair(call: Call, outcome_key: Key | None = None) -> Result | None:
    """Write one constant into an existing namespace, and its result under ``outcome_key`` in the same commit. For any
    other command, and for one that is refused, write nothing and return None: the general way finds the right error."""
    command = call.request.write
    if command.mode not in (PUT, UPSERT) or command.ttl_ms or command.statement_sizes not in ([], [1]):
        return None
    values = command.values
    if len(values.types) != 1 or call.request.comment or reads_old(command):
        return None
    namespace = call.namespace()
    snapshot = Transaction(call.engine, call.principal.name, tracked=False)
    try:
        call.work.saw(snapshot.revision)
        if outcome_key is not None and (known := await outcome_key.outcome(snapshot)) is not None:
            return known
        try:
            run = Run(command.mode, command.keys[:], decode_values(values), None, 0, True)
            record, new = await granted(snapshot, call, run, namespace)
        except Error:
            return None
        if new or check(snapshot, call, run, namespace, record):
            return None
    finally:
        snapshot.close()
    (transaction,) = committing.built(call, run, snapshot.storage(namespace), (0,))
    result = Result(row_count=1, completed=1)
    if outcome_key is not None:
        writes = (*transaction.writes, outcome_key.put(result, snapshot.time))
        transaction = base.Transaction(transaction.guards, writes, transaction.user, "", outcome_key.own)
    try:
        (outcome,) = await committing.commit(
            call, (transaction,), committing.relied(call, snapshot.revision, outcome_key)
        )
    except base.Outdated:
        return None
    if isinstance(outcome, Duplicate):
        raise duplicate_error(outcome, snapshot.reach(namespace))
    if type(outcome) is not int:
        # The error reveals that the pair exists. ``work.saw`` above ensures that the server sends the error only when
        # this pair is on the disk.
        raise exists(run.keys[0], 1)
    if outcome_key is not None:
        outcome_key.committed()
    call.work.saw(outcome)
    result.revision = outcome
    result.revisions = (outcome,) if command.tell_revisions else ()
    return result
