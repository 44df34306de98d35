"""Carry out UPDATE, DELETE and RESTORE with BATCHES: make many commits, one after the other.

Each commit is a transaction of its own. It is repeated alone after a conflict, and has a time limit of its own. If an
error ends the statement, the commits before it remain, and the error says so.

The client library sends a statement again if the connection breaks. With each commit, the server stores the last key
that the statement has read. So the repeated statement continues there.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from kvql import errors
from kvql.errors import Error
from kvql.protocol.origin import new_call_id
from kvql.result import Notice, Result
from kvql_server.engines import base, peers
from kvql_server.request import idempotency
from kvql_server.request.context import Call
from kvql_server.request.errors import engine_error
from kvql_server.request.idempotency import BatchStep, Key, Overtaken
from kvql_server.request.running_request import Changed
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions.execution import placed
from kvql_server.statements.write.batches import Batches

if TYPE_CHECKING:
    from kvql_server.executor.interface import StatementRunner
    from kvql_server.transaction import Transaction

Statement = Callable[..., Awaitable[Result]]


async def carry_out(executor: StatementRunner, call: Call, statement: Statement, command: str) -> Result:
    """Carry out ``statement`` in many commits. If the request was interrupted before, continue after the last one."""
    key = Key.of(call)
    statement = partial(_in_call, statement, call.line_for_call(call.request.call_id or new_call_id()))
    while True:
        batches, index = Batches(getattr(call.request, command).batch_size), 0
        if key is not None:
            done, index, after = await idempotency.progress(call, key)
            if index == idempotency.WHOLE:
                return done
            batches.resume(done, after)
        try:
            return await _commits(executor, call, partial(statement, some=batches), batches, key, index)
        except Overtaken:  # another request with the same key has made the same commit
            continue
        except base.EngineError as e:
            raise _interrupted(engine_error(e), batches, command) from e
        except Error as e:
            raise _interrupted(placed(e, sql_context(call).places), batches, command) from e
        finally:
            if batches.earlier is not None:
                await batches.earlier.close()


def _in_call(statement: Statement, line: str, transaction: Transaction, call: Call, some: Batches) -> Awaitable[Result]:
    """Run one batch, and mark its commit as part of a bulk call."""
    transaction.writes.call_line = line
    return statement(transaction, call, some=some)


async def _commits(
    executor: StatementRunner, call: Call, statement: Statement, batches: Batches, key: Key | None, index: int
) -> Result:
    committed = 0
    wide_integers: dict[Notice, None] = {}
    while True:
        call.work.renew(call.work.limit_s)
        step = None if key is None else BatchStep(key, index, batches)
        try:
            result = await executor.autocommit(call, statement, step)
        except Error as e:
            if peers.is_too_large(e) and batches.shrink():
                continue
            raise
        batches.committed(result)
        result.committed = committed = result.committed or committed  # the last batch may be empty
        wide_integers |= dict.fromkeys(one for one in result.notices if one.sqlstate == errors.WIDE_INTEGER)
        if batches.ended:
            result.notices += [one for one in wide_integers if one not in result.notices]
            return result
        index += 1
        if call.work.on_commit is not None:
            call.work.on_commit(Changed(batches.pairs, batches.commits, batches.percent))
        await executor.delay(call)


def _interrupted(error: Error, batches: Batches, command: str) -> Error:
    """Return the error that ends the statement. It says what the commits before it have changed, and how to go on."""
    if not batches.commits:
        return error
    commits = "1 commit" if batches.commits == 1 else f"{batches.commits:,} commits"
    pairs = f"1 {batches.noun} was" if batches.pairs == 1 else f"{batches.pairs:,} {batches.noun}s were"
    if command == "delete_rows":
        changed, rest = "deleted", "to delete the rest, run the statement again"
    elif command == "restore":
        changed, rest = (
            "restored",
            f"to restore the rest, run the statement again with AS OF REVISION {batches.fixed[0]}",
        )
    elif not batches.in_order:
        changed, rest = (
            "updated",
            "running the statement again would update them twice, unless its condition excludes them",
        )
    else:
        after = batches.after.replace("'", "''")
        changed, rest = "updated", f"to update only the rest, add this condition: key > '{after}'"
    hints = [error.hint] if command == "restore" and error.sqlstate == errors.COMPACTED else [error.hint, rest]
    message = f"{error.message}; before that, {pairs} {changed} in {commits}"
    hint = "; ".join(filter(None, hints)) or None
    extended = errors.error(error.sqlstate, message, hint=hint, item=error.item, part=error.part)
    return extended.about(**error.facts).about(postgres_message="")
