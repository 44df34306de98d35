"""Add the steps that schemas, enums and temporary tables need before a statement and before its commit."""

from __future__ import annotations

from contextlib import closing

from kvql.errors import Error
from kvql.language.full_names import is_temporary
from kvql.protocol.commands import properties_of
from kvql.result import Result
from kvql_server.catalog import schemas
from kvql_server.catalog.records import NAMESPACE
from kvql_server.executor.limits.growth import Growth
from kvql_server.request.context import Call, Statement
from kvql_server.request.feature_detection import command_of
from kvql_server.sql import resolving
from kvql_server.statements.admin.schemas import temporary
from kvql_server.transaction import Transaction


async def resolve_alone(call: Call) -> None:
    """Resolve the names of a statement outside BEGIN … COMMIT."""
    with closing(Transaction(call.engine, call.principal.name, tracked=False, read_only=True)) as transaction:
        call.work.saw(transaction.revision)
        await resolving.resolve(transaction, call)
    if call.request.HasField("write") and is_temporary(call.namespace()):  # it may commit without a transaction
        temporary.check_size(call, call.request.write.ByteSize())


async def define(statement: Statement, transaction: Transaction, call: Call) -> Result:
    """Carry out a definition. It stores copies of enums, so its own transaction must read them."""
    request = call.request
    await (await resolving.Resolver.of(transaction, call)).types(request)
    new = request.create_namespace.namespace or request.create_view.name or request.create_sequence.name
    if call.lane.path.temporary and is_temporary(new):
        await temporary.prepare(transaction, call)
    return await statement(transaction, call)


def writes_only_temporary(call: Call) -> bool:
    """Return whether a statement changes only rows of temporary tables, as a read-only transaction may."""
    request = call.request
    writes = [query.write for query in request.queries if query.HasField("write")]
    if not request.HasField("writing_select"):
        writes.append(request)
    if not writes or not all(properties_of(one).is_planned for one in writes):
        return False
    return all(is_temporary(call.namespace(command_of(one).namespace)) for one in writes)


async def end_block(call: Call) -> None:
    """Do the same as ``before_commit`` for a COMMIT. Like any error of a commit, its error ends the transaction."""
    lane = call.lane
    if lane.transaction is None or lane.transaction.failed or not lane.transaction.writes:
        return
    call.principal = lane.path.admitted(call.principal)
    try:
        if lane.path.acts_on_commit:
            await lane.open_block.write(call, before_commit, is_checked=False)
        else:
            await _charge(lane.transaction, call)
    except Error:
        lane.rollback()
        raise


async def before_commit(transaction: Transaction, call: Call) -> Result:
    """Carry out ON COMMIT in a session with temporary tables, and charge their growth to the user."""
    if call.lane.path.acts_on_commit:
        await temporary.act_on_commit(transaction, call)
    await _charge(transaction, call)
    return Result()


async def _charge(transaction: Transaction, call: Call) -> None:
    growth = Growth()
    for name in await schemas.names_in(transaction, call.principal.temporary, NAMESPACE):
        async for writes in call.work.pieces(list(transaction.writes.of(transaction.storage(name)).values())):
            await growth.add(call.engine, writes)
    if (more := sum(growth.bytes.values())) > 0:
        temporary.check_size(call, more)
