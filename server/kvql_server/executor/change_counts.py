"""Count a statement's changes in each table, as far as the user's privileges allow."""

from __future__ import annotations

from kvql.changes import Changes
from kvql_server.executor.handlers import HANDLERS, NO_NEEDS
from kvql_server.request.context import Call
from kvql_server.transaction import Transaction


async def changes_of(transaction: Transaction, call: Call) -> Changes:
    """Return the changes of a statement. Call this after its cascades."""
    writes = transaction.statement_writes
    if writes is None:
        return ()
    reaches = {}
    if writes.has_cascades and not call.principal.local:  # every other write needs WRITE, which includes READ
        for table in writes.tables:
            reaches[table] = await call.access.reach(transaction, call.principal, table)
    return await writes.count(reaches, call.work.turn)


async def are_tables(transaction: Transaction, call: Call, changes: Changes) -> bool:
    """Return whether a write in SQL form has concerned only tables. Call this after the statement."""
    kind = call.request.WhichOneof("command")
    if kind is None or not HANDLERS.get(kind, NO_NEEDS).reports_tables:
        return False
    names = [one.table for one in changes]
    if not names:
        command = getattr(call.request, kind)
        names = [getattr(command, "name", "") or getattr(command, "namespace", "") or call.request.namespace]
    for name in names:
        record = await call.access.catalog.namespace(transaction, name)
        if record is None or not record.fields:
            return False
    return True
