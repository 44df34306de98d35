"""Write a single pair with PUT or UPSERT in a faster way, because this is the most common write."""

from __future__ import annotations

from typing import Any

from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import sum_in
from kvql_server.engines import base
from kvql_server.engines.base import Absent, Duplicate, Put
from kvql_server.model import rules
from kvql_server.request.context import Call
from kvql_server.request.idempotency import Key
from kvql_server.statements.key_rule import allows_text
from kvql_server.statements.keys import exists
from kvql_server.statements.write.assignments import words_only
from kvql_server.statements.write.runs import DEFAULT_TTL, PUT, UPSERT
from kvql_server.transaction import Transaction
from kvql_server.transaction.conflicts import duplicate_error


def is_run(command: pb.WriteCommand) -> bool:
    """Return whether a write command contains more than one statement."""
    return len(command.keys) > 1 if command.each else len(command.statement_sizes) > 1


async def write_pair(call: Call, outcome_key: Key | None = None) -> Result | None:
    """Write one INTEGER or TEXT value into an existing namespace. Some commands need the slower module ``writes``:
    those with other types, a time to live, declared fields, or an error. For them, write nothing and return None."""
    command = call.request.write
    if len(command.keys) != 1 or command.mode not in (PUT, UPSERT) or command.ttl_ms:
        return None
    values = command.values
    types = values.types
    if types == b"\x03" and len(values.integers) == 1 and not values.texts:
        value: Any = values.integers[0]
    elif types == b"\x06" and len(values.texts) == 1 and not values.integers:
        value = values.texts[0]
        if command.mode == UPSERT and sum_in(value):
            # leave this statement to the module ``writes``, which adds a notice about texts that look like a
            # calculation
            return None
    else:
        return None
    if values.floats or values.blobs or values.expressions or len(command.statement_sizes) > 1 or call.request.comment:
        return None
    key = command.keys[0]
    if command.statement_sizes not in ([], [1]):
        return None
    namespace = call.namespace()
    user = call.principal.name
    snapshot = Transaction(call.engine, user, tracked=False)
    try:
        call.work.saw(snapshot.revision)
        if outcome_key is not None and (known := await outcome_key.outcome(snapshot)) is not None:
            return known
        try:
            record, new = await call.access.writable(snapshot, call.principal, namespace)
        except Error:
            return None
        storage, limited = snapshot.storage(namespace), snapshot.reach(namespace) is not None
    finally:
        snapshot.close()
    if (
        new
        or limited
        or record.fields
        or DEFAULT_TTL in record.options
        or not rules.keys_are_valid((key,), allows_text(record))
        or not rules.values_are_valid((value,), words_only(call, record))
    ):
        return None
    call.work.check()
    guards = (Absent(storage, key),) if command.mode == PUT else ()
    put = Put(storage, key, value)
    result = Result(row_count=1, completed=1)
    # since this function has checked the idempotency key, no other request could run, so the key is still unused
    if outcome_key is None:
        transaction = base.Transaction(guards, (put,), user)
    else:
        transaction = base.Transaction(guards, (put, outcome_key.put(result, snapshot.time)), user, "", outcome_key.own)
    if call.space is not None:
        await call.space.admit(transaction.writes)
    outcome = (await call.engine.commit_many((transaction,)))[0]
    if isinstance(outcome, Duplicate):
        raise duplicate_error(outcome, None)
    if type(outcome) is not int:
        # The error reveals that the pair exists. ``work.saw`` above ensures that the server sends the error only when
        # this pair is on the disk.
        raise exists(key, 1)
    if outcome_key is not None:
        outcome_key.committed()
    call.work.saw(outcome)
    result.revision = outcome
    result.revisions = (outcome,) if command.tell_revisions else ()
    return result
