"""Enforce the constraints of tables, whatever statement or protocol writes.

``single_row_checks`` has what depends on one row alone; ``write.pair_validation`` applies it. All that depends on other
rows is done by ``checking`` at the end of each statement. Its look-ups leave guards, so one of two racing commits
fails.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvql.protocol.commands import COMMANDS

if TYPE_CHECKING:
    from kvql_server.request.context import Call
    from kvql_server.transaction import Transaction


async def finish(transaction: Transaction, call: Call) -> None:
    """End a statement in a transaction that ``has_checks``. One that defines tables checks its rows itself."""
    checks, request = transaction.checks, call.request
    command = request.WhichOneof("command") or "write"
    writes_rows = COMMANDS[command].right == "WRITE" or command in ("writing_select", "purge_rows")
    if (checks.touched or checks.cleared) and writes_rows:
        from kvql_server.sql.expressions.library.environment import rules_of
        from kvql_server.statements.constraints.checking import check

        in_batches = request.update_rows.HasField("batch_size")
        await check(transaction, command, call.work.turn, rules_of(call.statement), in_batches=in_batches)
    checks.forget()
