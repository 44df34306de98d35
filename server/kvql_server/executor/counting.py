"""Count the changes of a statement in each table, within the user's rights."""

from __future__ import annotations

from kvql.changes import Changes
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction


async def changes_of(transaction: Transaction, call: Call) -> Changes:
    """Return the changes of a statement. Call this after its cascades."""
    writes = transaction.statement_writes
    if writes is None:
        return ()
    reaches = {}
    if writes.has_cascades:  # every other write needs the right WRITE, which includes READ
        for table in writes.tables:
            reaches[table] = await call.access.reach(transaction, call.principal, table)
    return await writes.count(reaches, call.work.turn)
