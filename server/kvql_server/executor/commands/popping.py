"""Carry out POP … WAIT as a series of attempts, each in a transaction of its own.

On a server, the client stands in the same line as those of BLPOP. In process, ``frontends.local`` repeats the request,
because it must let others write meanwhile.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable

from kvql.result import Result
from kvql_server.request.context import Call, Statement
from kvql_server.request.idempotency import Key
from kvql_server.statements.keys import KEY_VALUE
from kvql_server.statements.watching.running_watches import watches_of
from kvql_server.transaction import Transaction


class _Empty(Exception):
    """Ends an attempt before its commit, which would store "no row" as the outcome of the request."""


async def carry_out(
    call: Call, statement: Statement, autocommit: Callable[[Call, Statement, Key | None], Awaitable[Result]]
) -> Result:
    key = Key.of(call)
    # two living clients may share an idempotency key, and both must get the result
    if key is None or key.own or not call.is_served:
        return await _attempts(call, statement, autocommit)
    with watches_of(call).waiters.only_copy(key.name, call):
        return await _attempts(call, statement, autocommit)


async def _attempts(
    call: Call, statement: Statement, autocommit: Callable[[Call, Statement, Key | None], Awaitable[Result]]
) -> Result:
    work = call.work
    command = call.request.pop

    async def take(transaction: Transaction, call: Call) -> Result:
        result = await statement(transaction, call)
        if not result.row_count:
            raise _Empty
        return result

    async def attempt() -> Result | None:
        work.renew(work.limit_s)
        try:
            return await autocommit(call, take, Key.of(call))
        except _Empty:
            return None

    if (result := await attempt()) is not None:
        return result
    if not call.is_served:
        return Result(KEY_VALUE, [], 0, revision=work.revision)
    wait_s = max(command.wait_ms - work.waited_ms, 0) / 1000
    end_s = time.monotonic() + wait_s
    work.renew(wait_s)  # the client's own deadline may come first
    if (
        result := await watches_of(call).waiters.wait(call, call.namespace(), [command.key], attempt, work.left_s)
    ) is not None:
        return result
    work.check_client_waits_until(end_s)
    # This attempt stores even an empty outcome. If the client has repeated its request after a broken connection, the
    # other copy may still wait on another server, and must not take an item that nobody gets.
    work.renew(work.limit_s)
    return await autocommit(call, statement, Key.of(call))
