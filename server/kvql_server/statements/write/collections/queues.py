"""Carry out PUSH and POP. ``executor.commands.popping`` repeats a POP that waits."""

from __future__ import annotations

from functools import partial
from typing import Any

from kvql import errors
from kvql.changes import of_table
from kvql.errors import Error
from kvql.protocol.codec import decode_values
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import WRITE
from kvql_server.collections.lists import List
from kvql_server.request.context import Call
from kvql_server.request.key_rule import check_keys
from kvql_server.request.memory import Unwritten
from kvql_server.sql.costing import count_steps
from kvql_server.statements.keys import KEY_VALUE, many
from kvql_server.statements.write.pair_validation import stored
from kvql_server.transaction import Transaction
from kvql_server.transaction.read_digest import POPPED


async def push(transaction: Transaction, call: Call) -> Result:
    command = call.request.push
    namespace = call.namespace()
    values = await computed(transaction, call, command.values)
    if not values:
        raise errors.error(errors.INVALID, "PUSH requires at least one value")
    if call.request.needs_namespace:
        await call.access.existing(transaction, call.principal, namespace, WRITE)
    queue = await List.open(transaction, call, namespace, command.key, writes=True)
    await queue.push(values)
    return Result(row_count=len(values), changes=of_table(namespace, len(values), 0, 0, 0))


async def pop(transaction: Transaction, call: Call) -> Result:
    command = call.request.pop
    if command.HasField("wait_ms") and call.lane.transaction is not None:
        hint = "remove WAIT, or run COMMIT or ROLLBACK first; in Python, connect with autocommit=True"
        raise errors.error(errors.ACTIVE_TRANSACTION, "POP … WAIT cannot run inside a transaction", hint=hint)
    namespace = call.namespace()
    record = await call.access.existing(transaction, call.principal, namespace, WRITE)
    check_keys(transaction, namespace, record, [command.key])
    queue = await List.open(transaction, call, namespace, command.key, writes=True)
    if transaction.names.secrets:
        transaction.names.note_secret_reads(namespace, [command.key])
    if transaction.digest is not None:
        transaction.digest.add_key(transaction.storage(namespace), POPPED, command.key)
    rows = [(command.key, value) for value in await queue.pop()]
    call.work.check_reply(rows)
    return Result(KEY_VALUE, rows, len(rows), changes=of_table(namespace, 0, 0, len(rows), 0))


async def computed(transaction: Transaction, call: Call, given: pb.Values) -> list[Any]:
    """Return the values of a statement, with the results of its expressions."""
    values: list[Any] = await many(call, len(given.types), partial(decode_values, given, expressions=True))
    if not given.expressions:
        return values
    from kvql_server.sql.expressions import Scope
    from kvql_server.statements.write.put_values import value_of

    steps = 0
    with Unwritten(call.lane.account) as unwritten:
        for at, expression in enumerate(values):
            await call.work.turn()
            if type(expression) is not pb.Expression:
                continue
            try:
                value, *_ = await value_of(call, transaction.time, expression, Scope())
            except Error as e:
                if e.part == pb.PART_STEP:
                    e.item += steps
                raise
            values[at] = unwritten.add(stored(value))
            steps += count_steps(expression)
    return values
