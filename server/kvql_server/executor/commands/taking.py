"""Carry out TAKE outside a transaction. It is an UPDATE, which WAIT repeats as ``popping`` repeats a POP.

An attempt that finds no job asks in the same snapshot when the next one is due, and passes this to its line.

With LIMIT, an attempt first looks at the next jobs. It lowers the limit so that the batch fits into a message, and so
that a job on its last attempt is taken alone. A prepared function leaves such batches to this module.

A job that was pushed while the system clock was wrong has that wrong time as its ``due``. Until real time catches up,
an attempt that finds no other job looks for such a job too.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from copy import deepcopy
from datetime import timedelta
from functools import lru_cache
from typing import Final

from kvql import ast, errors
from kvql.compiler import compile_statement, queues
from kvql.language.dialects import copy_rules
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import from_micros
from kvql_server.request.context import Call, Statement
from kvql_server.request.idempotency import Key
from kvql_server.request.pages import pages_of
from kvql_server.statements import queue_rules
from kvql_server.statements.watching.running_watches import watches_of
from kvql_server.statements.write.returning import MESSAGE_SPARE_BYTES
from kvql_server.system.clock import JUMP_US
from kvql_server.transaction import Transaction

_Autocommit = Callable[[Call, Statement, Key | None], Awaitable[Result]]
_HORIZON: Final = timedelta(minutes=1)
"""A waiter looks again after this time at the latest, because the clock may have been set."""
_REFUSED_S: Final = 1.0
"""The pause if a job is due, but the UPDATE has not changed it."""
_BATCH_MAX: Final = 10_000
_ROW_BYTES: Final = 32
"""An upper bound for the bytes that a row adds to a message, apart from its id and job."""


class _NoJob(Exception):
    """Ends an attempt before its commit, which would store "no row" as the outcome of the request."""


async def carry_out(call: Call, statement_of: Callable[[str], Statement], autocommit: _Autocommit) -> Result:
    take = _Take(call, statement_of, autocommit)
    # with LIMIT 0, it would only keep the waiters behind it from getting jobs
    if not call.request.update_rows.job_wait_ms or (call.is_served and not _limit_of(call.request)):
        return await take.commit(take.update)
    if not call.is_served:  # ``frontends.local`` repeats the request
        return await take.attempt() or take.empty
    key = Key.of(call)
    if key is None or key.own:
        return await take.wait()
    with watches_of(call).waiters.only_copy(key.name, call):
        return await take.wait()


class _Take:
    """The attempts of one request. The public attributes describe the last one that has found no job."""

    empty: Result
    tables: list[str]
    """The queue, and the tables behind it if it is a view."""
    revision = 0
    due_in_s = 0.0

    def __init__(self, call: Call, statement_of: Callable[[str], Statement], autocommit: _Autocommit) -> None:
        self._call = call
        self._statement_of = statement_of
        self._autocommit = autocommit
        self.queue = call.namespace(call.request.update_rows.namespace)

    async def wait(self) -> Result:
        work = self._call.work
        if (result := await self.attempt()) is not None:
            return result
        wait_ms = self._call.request.update_rows.job_wait_ms
        wait_s = max(wait_ms - work.waited_ms, 0) / 1000
        end_s = time.monotonic() + wait_s
        work.renew(wait_s)  # the client's own deadline may come first
        if (result := await watches_of(self._call).waiters.wait_for_job(self._call, self, work.left_s)) is not None:
            return result
        work.check_client_waits_until(end_s)
        # this stores even an empty outcome, so that a copy of the request on another server takes nothing
        work.renew(work.limit_s)
        return await self.commit(self.update)

    async def attempt(self) -> Result | None:
        work = self._call.work
        work.renew(work.limit_s)
        try:
            return await self.commit(self._job_or_nothing)
        except _NoJob:
            return None

    async def commit(self, statement: Statement) -> Result:
        call = self._call
        if not call.is_served:
            return await self._autocommit(call, statement, Key.of(call))
        async with watches_of(call).waiters.one_at_a_time(call, self.queue):
            return await self._autocommit(call, statement, Key.of(call))

    async def update(self, transaction: Transaction, call: Call) -> Result:
        """Run the statement with WAIT 0s. It has the same prepared function, which then accepts an empty queue."""
        run = self._statement_of("update_rows")
        limit = _limit_of(call.request)
        if call.request.update_rows.job_wait_ms or limit > 1:
            call = call.nested(deepcopy(call.request))
            call.request.update_rows.job_wait_ms = 0
        if limit > 1:
            call.request.queries[0].limit = await self._batch_size(transaction, call, limit)
        result = await run(transaction, call)
        if limit and not result.row_count and (end := call.engine.period_ahead.stop) > transaction.time:
            with suppress(errors.ProgrammingError):  # a view has no commit times
                return await run(transaction, call.nested(_for_stranded_job(call.request, end)))
        return result

    async def _batch_size(self, transaction: Transaction, call: Call, limit: int) -> int:
        """Return how many of the next jobs can be taken together. This is at least one."""
        await queue_rules.check_take(transaction, call, self.queue)
        look = call.nested(_part_of(call.request, _next_jobs(call.request.update_rows.namespace, limit)))
        room = call.settings.message_bytes_max - 2 * MESSAGE_SPARE_BYTES
        count = 0
        result = await self._statement_of("select")(transaction, look)
        for size, is_last_attempt in [row async for page in pages_of(result) for row in page]:
            room -= size + _ROW_BYTES
            if room < 0 or is_last_attempt:
                break
            count += 1
        return max(count, 1)

    async def _job_or_nothing(self, transaction: Transaction, call: Call) -> Result:
        result = await self.update(transaction, call)
        if result.row_count:
            return result
        self.empty = result
        self.revision = result.revision = transaction.revision
        if call.is_served:
            look = call.nested(look_for(call.request))
            self.due_in_s = await seconds_in(await self._statement_of("select")(transaction, look)) or _REFUSED_S
            self.tables = list({self.queue, *transaction.names.opened})
        raise _NoJob


def _for_stranded_job(take: pb.Request, end: int) -> pb.Request:
    """Return a TAKE for a job that was due at once by a wrong clock, whose last commit has the time ``end``."""
    # That clock was wrong for less than a minute. Commits after the correction are dated after ``end``.
    is_due = queues.was_due_when_written(from_micros(end - 2 * JUMP_US), from_micros(end))
    variant = compile_statement(queues.update(ast.Name(take.update_rows.namespace), is_due=is_due))
    request = deepcopy(take)
    request.queries[0].CopyFrom(variant.queries[0])
    return request


def look_for(take: pb.Request) -> pb.Request:
    """Return the query for the time until a TAKE can get a job. Pass its result to ``seconds_in``."""
    return _part_of(take, _look(take.update_rows.namespace))


def _limit_of(take: pb.Request) -> int:
    return take.queries[0].limit if take.queries else 1


def _part_of(take: pb.Request, query: pb.Request) -> pb.Request:
    """Return a copy of a query that runs under the same rules as a TAKE."""
    look = pb.Request()
    look.CopyFrom(query)
    look.namespace = take.namespace
    copy_rules(take, look)
    return look


@lru_cache(maxsize=64)
def _look(queue: str) -> pb.Request:
    return compile_statement(queues.seconds_to_next(queue, _HORIZON))


@lru_cache(maxsize=64)
def _next_jobs(queue: str, limit: int) -> pb.Request:
    return compile_statement(queues.next_jobs(queue, min(limit, _BATCH_MAX)))


async def seconds_in(result: Result) -> float:
    """Return 0 if a job is due, or else the seconds after which to look again."""
    rows = [row async for page in pages_of(result) for row in page]
    return float(rows[0][0]) if rows else _HORIZON.total_seconds()
