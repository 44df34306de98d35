"""Enforce the constraints of tables, whichever statement or protocol writes to them.

Some rules depend on one row alone, and ``write.pair_validation`` applies them as the row is written: ``declared``
checks the declared fields, and ``single_row_checks`` handles CHECK and generated columns.

Rules that involve other rows, such as foreign keys, are enforced at the end of each statement by ``checking``, which is
the place to start reading. Its lookups (``row_lookup``) leave guards, so one of two racing commits fails.
``bulk_precheck`` and ``prepared_precheck`` recognize writes that can skip these checks, and ``violations`` builds the
errors.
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
