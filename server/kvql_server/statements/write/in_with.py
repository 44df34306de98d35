"""Carry out a statement that has writes in its WITH.

The writes run first, in their order. As in PostgreSQL, all parts read the pairs from before the statement, and only
RETURNING passes rows from one part to another.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from copy import copy

from kvql import errors
from kvql.language.functions import Volatility
from kvql.protocol.commands import properties_of
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.catalog.auth import WRITE
from kvql_server.catalog.records import Field, Namespace
from kvql_server.engines.base import members_storage
from kvql_server.request.context import Call
from kvql_server.request.feature_detection import command_of
from kvql_server.request.pages import pages_of
from kvql_server.sql.context import ReturnedRows, WritesInWith, sql_context
from kvql_server.sql.costing import expressions_of
from kvql_server.sql.expressions.decoding import nodes_with
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.planning import lost_expiry
from kvql_server.sql.planning.table_opening import STAR, queries_of
from kvql_server.statements.read.described import columns_of
from kvql_server.transaction import Transaction

Statement = Callable[[Transaction, Call], Awaitable[Result]]


async def run(function_of: Callable[[str | None], Statement], transaction: Transaction, call: Call) -> Result:
    request = call.request
    written = WritesInWith({}, {})
    notices = []
    explains = request.mode in (pb.MODE_EXPLAIN, pb.MODE_EXPLAIN_ANALYZE)
    if explains or request.update_rows.HasField("batch_size") or request.delete_rows.HasField("batch_size"):
        raise errors.error(errors.NOT_SUPPORTED, "EXPLAIN and BATCHES are not supported with a write in WITH")
    shared = _computed_once(request)
    for index, query in enumerate(queries_of(request)):
        if not query.HasField("write") and index not in shared:
            continue
        own, kind, is_declared = copy(request), query.write.WhichOneof("command") or "", False
        if not query.HasField("write"):
            kind, source = "writing_select", pb.Source(kind=pb.Source.NAMED, query=index)
            own.writing_select.CopyFrom(pb.SelectCommand(projections=[STAR], sources=[source]))
        elif not properties_of(query.write).is_planned or getattr(command_of(query.write), "batch_size", None):
            raise errors.error(
                errors.NOT_SUPPORTED,
                "a data-modifying statement in WITH must be INSERT, UPDATE, DELETE or MERGE, and cannot use BATCHES",
            )
        else:
            command = command_of(query.write)
            getattr(own, kind).CopyFrom(command)
            namespace, record = await _written_table(transaction, call, call.namespace(command.namespace))
            is_declared = bool(record.fields)
            written.before.setdefault(namespace, transaction.reading.decided(namespace))
            members = members_storage(transaction.storage(namespace))
            written.before.setdefault(members, transaction.reading.decided(members))
        if query.HasField("write") and lost_expiry.is_checked(call):
            own.tell_expiry = True  # RETURNING then has the expiry time as an extra column
        part = call.nested(own)
        sql_context(part).written = WritesInWith(written.rows, written.before, is_inside=True)
        try:
            columns = await columns_of(transaction, part)
            result = await function_of(kind)(transaction, part)
        except errors.Error as e:
            e.item, e.part = 0, pb.PART_UNSPECIFIED  # they count within the write
            raise
        notices += result.notices
        if columns:
            loose = () if is_declared else (Type.DECIMAL, Type.JSON)  # in documents, these stand for mixtures
            fields = [
                Field(name, sql.key, sql.arguments) if is_known and sql.stored not in loose else Field(name, "any")
                for name, sql, is_known, *_ in columns
            ]
            rows = [row async for page in pages_of(result) for row in page]
            has_expiring = any(len(row) > len(fields) and row[-1] is not None for row in rows)
            written.rows[index] = ReturnedRows(fields, [row[: len(fields)] for row in rows], has_expiring)
    sql_context(call).written = written
    result = await function_of(request.WhichOneof("command"))(transaction, call)
    result.notices[:0] = notices
    return result


async def _written_table(transaction: Transaction, call: Call, name: str) -> tuple[str, Namespace]:
    """Return the table that a write to a table or view changes."""
    try:
        return name, await call.access.existing(transaction, call.principal, name, WRITE)
    except errors.Error as e:
        if "written_view" not in e.facts:
            raise
    from kvql_server.statements.write.views import updatable_views

    return await updatable_views.table_behind(transaction, call, name)


def _computed_once(request: pb.Request) -> set[int]:
    """Return the queries of the statement's WITH if one calls a function such as ``random``. All parts must then get
    the same rows from them."""
    expressions = [one for query in request.queries for one in expressions_of(query)]
    called = {call.name for one in expressions for call in nodes_with(one, (pb.OP_CALL,))}
    if not any(one.volatility is Volatility.VOLATILE for one in filter(None, map(functions.find, called))):
        return set()
    writes = [request, *[query.write for query in request.queries]]
    inner = [*request.queries, *[one.insert.select for one in writes]]
    sources = [source for one in (*inner, *map(command_of, writes)) for source in getattr(one, "sources", ())]
    return {one.query for one in sources if one.kind == one.NAMED}.difference(*[one.named for one in inner])
