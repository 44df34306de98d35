"""Find the prepared function of a request for ``in_transaction``, or run its kept plan (ADR 31)."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from time import thread_time
from typing import Any, Final, TypeVar, cast

from kvql.errors import Error
from kvql.protocol.commands import COMMANDS
from kvql.result import Notice, Result
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.engines.errors import Unusual
from kvql_server.executor import on_demand
from kvql_server.executor.prepared.fast_path import NO_SHIELD
from kvql_server.executor.prepared.in_transaction import InTransaction
from kvql_server.request import context
from kvql_server.request.context import Call
from kvql_server.statements.prepared.plan_cache import (
    BYTES_MAX,
    PLAN_BYTES_MAX,
    SLOW_S,
    PlanCache,
    Plans,
    Prepared,
    Statement,
    essence,
    shape_of,
)
from kvql_server.transaction import Transaction
from kvql_server.transaction.converted import as_stored
from kvql_server.transaction.direct import Reader, TransactionReader, reader_of
from kvql_server.transaction.fetching import Fetched

T = TypeVar("T")
_FETCHES_MAX: Final = 4
_MANY_HOLES: Final = 64
"""Above this number, a query takes much memory even before it has a plan."""


def before(kept: PlanCache, general: context.Statement) -> context.Statement:
    """Return a function like ``general`` that uses a prepared function if it can."""

    async def statement(transaction: Transaction, call: Call) -> Result:
        transaction.reading.used_columns = False
        try:
            return await _run(kept, transaction, call) or await general(transaction, call)
        finally:
            while call.lane.unprepared:
                missed = call.lane.unprepared.pop()
                if transaction.reading.used_columns:
                    missed.postpone()

    return statement


async def _run(kept: PlanCache, transaction: Transaction, call: Call) -> Result | None:
    request, command = call.request, call.request.WhichOneof("command") or ""
    is_shared, given = not call.principal.local, getattr(request, command)
    if command in ("write", "insert") and len(given.values.types) > BYTES_MAX // 32:
        return None
    if (command == "write" and not given.values.expressions) or transaction.writes.cleared or request.export:
        return None
    size = request.ByteSize()
    io = None if request.locks_rows or size > BYTES_MAX else _reader(transaction, call, weighs=is_shared)
    if request.inputs or (io is None and (command != "select" or size > PLAN_BYTES_MAX)):
        return None
    try:
        shape, values = shape_of(request, call.lane.namespace)
    except Error:
        return None
    call.shape = shape
    statement = kept.statement(call.principal, shape)
    result = None
    if io is not None:
        if not statement.variants:
            call.lane.unprepared.append(statement)
        result = await _call(kept, transaction, call, io, statement, values, prepares=True)
    if result is None and command == "select":
        result = await _by_kept_plan(transaction, call, statement.plans, values)
        result = result or await _by_new_plan(kept, transaction, call, statement, values)
    return result


async def repeat(
    kept: PlanCache, transaction: Transaction, call: Call, shape: bytes, values: list[Any]
) -> Result | None:
    """Carry out the request of ``call`` with other values in its holes, if it has a function or a plan already."""
    statement = kept.statement(call.principal, shape)
    if transaction.writes.cleared:
        return None
    if statement.variants and (io := _reader(transaction, call, weighs=True)):
        result = await _call(kept, transaction, call, io, statement, values, prepares=False)
        if result is not None:
            return result
    if not statement.plans.idle or statement.is_nearly_due:  # only a whole request can become a function
        return None
    transaction.reading.used_columns = False
    result = await _by_kept_plan(transaction, call, statement.plans, values)
    if result is not None and not statement.variants:
        statement.missed()
        if transaction.reading.used_columns:
            statement.postpone()
    return result


async def _by_kept_plan(transaction: Transaction, call: Call, plans: Plans, values: list[Any]) -> Result | None:
    for plan in [one for one in plans.idle if one.takes(values)]:
        if plan not in plans.idle:  # another request has taken it meanwhile
            continue
        plans.idle.remove(plan)
        if await plan.begin(transaction, call, values):
            plans.used()
            return await plan.run(transaction, call, plans.add)
        if not plan.is_outdated:
            plans.idle.append(plan)
    return None


async def _by_new_plan(
    kept: PlanCache, transaction: Transaction, call: Call, statement: Statement, values: list[Any]
) -> Result | None:
    """Plan a query so that its plan can be kept, if it has come often enough."""
    user = call.principal.name
    plans = statement.plans
    is_due = plans.missed(values)
    if len(values) > _MANY_HOLES:
        kept.trim(user)
    if not is_due:
        return None

    def add(plan: on_demand.cached_plan.CachedPlan) -> None:
        plans.add(plan)
        kept.trim(user)

    plan = await on_demand.cached_plan.CachedPlan.of(
        transaction, call, essence(call.request, call.lane.namespace), values, plans.changing
    )
    if plan is None:
        return None
    if plan.is_large(is_shared=not call.principal.local):
        statement.postpone()
    return await plan.run(transaction, call, add)


async def _call(
    kept: PlanCache,
    transaction: Transaction,
    call: Call,
    io: TransactionReader,
    statement: Statement,
    values: list[Any],
    *,
    prepares: bool,
) -> Result | None:
    is_shared, command = not call.principal.local, call.request.WhichOneof("command") or ""
    inside = InTransaction(transaction, io, call.lane)
    took_s = 0.0
    notes: list[Notice] = []

    def run() -> Result | None:
        nonlocal took_s
        if statement.variants:
            transaction.will_read(statement.variants[0].columns, notes)
        begun_s = thread_time()
        found = inside.run(statement, values)
        took_s = thread_time() - begun_s
        return found

    result = await _result_of(io, run)
    if result is None and prepares and statement.is_due:
        asked = call.nested(essence(call.request, call.lane.namespace))
        if statement.prepare(asked, range(len(values)), is_shared=is_shared):
            kept.trim(call.principal.name)
            result = await _result_of(io, run)
    while result is None and is_shared and await _fetch_wanted(transaction, io):
        result = run()
    # operators read all that they miss in the files together
    misses_many = result is None and command == "select" and len(getattr(io.direct, "fetched", ())) >= _FETCHES_MAX
    if is_shared and (took_s > SLOW_S or misses_many):
        statement.wasted()
    if result is None or (last := statement.last) is None:
        return None
    if notes or not await _has_rights(transaction, call, last):
        inside.abandon()
        return None
    if not COMMANDS[command].writes:
        return result if last.described is None else on_demand.describing.DescribedResult.of(result, last.described)
    call.work.check_reply(list(result.rows))
    return result if inside.keep(statement, result) else None


def _reader(transaction: Transaction, call: Call, *, weighs: bool) -> TransactionReader | None:
    found, abilities = reader_of(transaction, call.clock.now, NO_SHIELD, weighs=weighs), transaction.abilities
    is_far = abilities.prefers_batches or not abilities.is_near
    if found is None and is_far and call.request.HasField("select") and (abilities.is_near or not transaction.is_block):
        return TransactionReader(transaction, cast("Any", Fetched(transaction.snapshot)), call.clock.now, weighs=weighs)
    return found


async def _result_of(io: Reader, function: Callable[[], T]) -> T:
    direct: object = io.direct
    return await direct.result_of(function) if isinstance(direct, Fetched) else function()


async def _fetch_wanted(transaction: Transaction, io: Reader) -> bool:
    """Let a thread read what a function has missed in the files. To run it again is faster than to plan anew."""
    direct = io.direct
    wanted = getattr(direct, "wanted", None)
    if wanted is None or len(direct.fetched) >= _FETCHES_MAX:
        return False
    direct.wanted = None
    storage, what = wanted
    snapshot = as_stored(transaction.snapshot)
    found = await snapshot.get(storage, what) if isinstance(what, str) else await snapshot.find(storage, what)
    direct.fetched[wanted] = found
    return True


async def _has_rights(transaction: Transaction, call: Call, prepared: Prepared) -> bool:
    """Return whether the user of an open transaction still has the rights that its snapshot shows, and
    whether the session accepts that rights hide rows."""
    if prepared.hides_rows and on_demand.session_settings.needs_all_rows(call):
        return False
    if call.principal.local or not transaction.is_block:
        return True
    is_newest = transaction.abilities.is_only_server and transaction.snapshot.changed(SYSTEM_NAMESPACE)
    if is_newest and SYSTEM_NAMESPACE not in transaction.writes.writes:
        return True  # the snapshot has the newest catalog
    newest = transaction.newest()
    try:
        io = _reader(newest, call, weighs=False)
        return io is not None and await _result_of(io, partial(io.enter, prepared.relied, ()))
    except Unusual:
        return False
    finally:
        newest.close()
