"""Carry out PUT, UPDATE or UPSERT outside BEGIN … COMMIT: each in a transaction, or many as a run.

A write usually has a transaction. A short one can do without, because nothing else runs before its commit
(``fast_path``). Many PUT, UPDATE or UPSERT statements of one message are a *run*:
``statements.write.put_batch_execution`` checks them against one snapshot, and gives the engine all their commits in one
call (ADR 3, 17, 23). In a folder, a large write set *spills* to a temporary file (``transaction.spilled``), and its
commit is written as layers (``maintenance.bulk``, ADR 43). All ways ask ``statements.write.pair_validation`` whether a
pair may be stored, and commit through ``Pipeline.commit``, whose admission checks files, the hold
of a long statement, locks and space, and afterwards lets a full cache evict. Other consecutive small writes only share
their wait for the disk or for MongoDB (``LocalSession.execute_group``, ``executor.transactions.groups``).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from itertools import islice
from typing import Final

from kvql.changes import of_table, summed
from kvql.errors import DOUBT, PERMISSION_DENIED, SLIP, WIDE_INTEGER, Error
from kvql.protocol.fast_path_fields import ENVELOPE, SETTINGS, Handled
from kvql.result import Result
from kvql_server.executor import on_demand
from kvql_server.request import idempotency
from kvql_server.request.context import Call, Statement
from kvql_server.request.idempotency import Key, Overtaken, Progress, Remembered, Step, progress
from kvql_server.sql.history import statement_text
from kvql_server.statements import keys
from kvql_server.statements.write import put_decoding, put_in_transaction
from kvql_server.transaction import Transaction

Autocommit = Callable[[Call, Statement, Remembered | None], Awaitable[Result]]
"""A function that carries out a statement in a transaction of its own, and commits it."""
_WRITE: Final = partial(statement_text.recording, put_in_transaction.write)
_SLIPS_MAX: Final = 20
_AS_RUN: Final = Handled(
    Request=f"{ENVELOPE} {SETTINGS} write", WriteCommand="mode keys values statement_sizes each ttl_ms tell_revisions"
)
"""The fields that ``put_autocommit`` carries out without a transaction."""


async def write(call: Call, autocommit: Autocommit, statement_of: Callable[[str], Statement]) -> Result:
    request = call.request
    key = Key.of(call) if request.idempotency_key or request.repeat_key else None
    if not put_decoding.is_run(request.write):
        statement = statement_of("write") if request.write.values.expressions else _WRITE
        result = await autocommit(call, statement, key)
        result.revisions = (result.revision,) if request.write.tell_revisions else ()
        return result
    reads = await keys.many(call, len(request.write.values.expressions), put_decoding.reads_old, request.write)
    if reads or request.idempotency_key or not (_AS_RUN.covers(request) and _AS_RUN.covers(request.write)):
        return await _one_by_one(autocommit, call, key)
    try:
        result = await on_demand.put_batch_execution.write_run(call, key)
    except on_demand.put_autocommit.Constrained:
        return await _one_by_one(autocommit, call, key)
    except on_demand.put_batch_execution.Diverted as diverted:
        result = await _one_by_one(autocommit, call, key, diverted.done)
        result.changes = ()  # they lack those of the first parts
    if not result.changes and result.row_count > 0:  # a run has no write set, and no cascades
        result.changes = of_table(call.namespace(), **{put_decoding.COUNTED_AS[request.write.mode]: result.row_count})
    return result


async def _one_by_one(autocommit: Autocommit, call: Call, key: Key | None, done: Progress | None = None) -> Result:
    """Carry out many writes that were sent in one message, in order. Each has its own transaction, which sees the
    writes before it.

    If the request has an idempotency key, each commit also records how many of the writes are done. If the client
    sends the request again, it continues there.
    """
    run = await put_decoding.read(call)
    while True:
        total, index, _ = (done or Progress(Result(row_count=0), 0)) if key is None else await progress(call, key)
        if index == idempotency.WHOLE:
            return total
        if done is not None:
            total.denied = done.result.denied  # the stored progress doesn't have this count
        try:
            revisions = [
                await _one_of_run(autocommit, call, run, at, bounds, total, key)
                for at, bounds in enumerate(islice(run.bounds(), index, None), index)
            ]
            if key is not None:
                return await autocommit(call, _nothing(total), key)
        except Overtaken:
            continue
        if call.request.write.tell_revisions:
            total.revisions = [*total.revisions, *filter(None, revisions)]
        return total


async def _one_of_run(
    autocommit: Autocommit,
    call: Call,
    run: put_decoding.Run,
    index: int,
    bounds: tuple[int, int],
    total: Result,
    key: Key | None,
) -> int:
    """Carry out one of many writes that were sent in one message, and add its result to ``total``. Returns the
    revision of its commit, or 0 if it failed."""

    def statement(transaction: Transaction, _: Call) -> Awaitable[Result]:
        transaction.writes.record(statement_text.recorded(call, bounds[1] - bounds[0]))
        # each attempt needs a run of its own, which gets the options of the namespace
        return put_in_transaction.carry_out(transaction, call, run.only(*bounds))

    try:
        await call.work.turn()
        step = None if key is None else Step(key, index, total)
        result = await autocommit(call, statement, step)
    except Error as e:
        e.statement = index
        if run.stop or run.count == 1:
            e.about(committed=total.committed)
            raise
        total.failed += 1
        total.denied += e.sqlstate == PERMISSION_DENIED
        if len(total.errors) < keys.ERRORS_MAX:
            total.errors.append(e)
        return 0
    total.row_count += result.row_count
    total.completed += 1
    if len(total.notices) < _SLIPS_MAX:
        for notice in result.notices:
            if notice.sqlstate == WIDE_INTEGER:
                if notice not in total.notices:
                    total.notices.append(notice)
            elif notice.sqlstate in (SLIP, DOUBT):
                total.notices.append(notice)
    total.changes = summed(total.changes, result.changes)
    total.revision = result.revision
    total.committed = result.committed or total.committed
    return result.revision


def _nothing(total: Result) -> Statement:
    """Return a statement that changes no data. Its commit stores the result of many writes that were sent in one
    message, under the idempotency key of this message."""

    async def nothing(transaction: Transaction, call: Call) -> Result:
        return total

    return nothing
