"""Carry out SET CONSTRAINTS and PRAGMA foreign_keys.

The actions CASCADE and RESTRICT always take effect immediately, even after ``PRAGMA foreign_keys = OFF``.
"""

from __future__ import annotations

from kvql import errors
from kvql.language.full_names import full_name, schema_of
from kvql.result import Notice, Result
from kvql_server.request.context import Call
from kvql_server.statements.constraints import checking
from kvql_server.transaction import Transaction


async def set_constraints(transaction: Transaction, call: Call) -> Result:
    command, checks = call.request.set_constraints, transaction.checks
    if command.pragma:
        call.lane.keys_off = command.deferred
        checks.keys_off |= command.deferred  # what a transaction has deferred stays so
        return Result()
    names = [full for name in command.names for full in await _full_names(transaction, call, name)]
    if not transaction.is_block:
        message = "SET CONSTRAINTS can only be used in transaction blocks"
        return Result(notices=[Notice(message, sqlstate=errors.NO_TRANSACTION)])
    transaction.writes.modes = (transaction.writes.modes if command.names else {}) | dict.fromkeys(
        names or [""], command.deferred
    )
    await checking.check_deferred(transaction, call.work.turn, is_commit=False)
    return Result()


async def _full_names(transaction: Transaction, call: Call, name: str) -> list[str]:
    """Return the constraints that a name means, each with the schema of its table."""
    with transaction.looking():
        found = [
            (full, one)
            for table, record in await call.access.catalog.namespaces(transaction)
            for one in record.constraints
            if name in (one.name, full := full_name(schema_of(table), one.name))
            and await call.access.find(transaction, call.principal, table)
        ]
    if not found:
        raise errors.error(errors.NO_SUCH_OBJECT, f'constraint "{name}" does not exist')
    if call.request.set_constraints.deferred and not all(one.deferrable for _, one in found):
        raise errors.error(errors.WRONG_OBJECT, f'constraint "{name}" is not deferrable')
    return [full for full, _ in found]
