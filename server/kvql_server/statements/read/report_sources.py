"""Open SHOW DIFF, SHOW HISTORY and SHOW PREFIXES in the place of a query, as in ``FROM (SHOW DIFF REVISION 8)``.

Planning needs only their columns. They are opened after it, but before the statement reads or writes any row. So a
description of the statement runs nothing, and SHOW DIFF TRANSACTION doesn't see the writes of its own statement.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

from kvql import errors
from kvql.errors import Error
from kvql.protocol.commands import reports_of
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.errors import Unusual
from kvql_server.request.context import Call
from kvql_server.request.reports import PREFIX_COLUMNS, ReportSource
from kvql_server.sql.context import sql_context
from kvql_server.sql.costing import steps_of, total_steps
from kvql_server.sql.planning.table_opening import Query, queries_of
from kvql_server.statements.read import history_columns
from kvql_server.transaction import Transaction


def add(call: Call, queries: dict[int, Query]) -> None:
    """Give each report among the sources of the queries its columns."""
    if sql_context(call).constants is not None:  # a cached plan would keep the rows of its first execution
        raise Unusual
    last = queries.get(len(queries_of(call.statement)) - 1)
    base = 0 if last is None else last.base + steps_of(last.command)
    for index, query in queries.items():
        reports = {}
        for at, source in enumerate(query.sources):
            if source.kind == pb.Source.REPORT:
                reports[at] = _described(source, base)
                base += total_steps(_expressions(source))
        queries[index] = query._replace(reports=reports)


def _described(source: pb.Source, base: int) -> ReportSource:
    if len(reports_of(source)) != 1:
        raise errors.error(errors.INVALID, "a report must be either SHOW DIFF, SHOW HISTORY or SHOW PREFIXES")
    if source.HasField("show_prefixes"):
        return ReportSource("SHOW PREFIXES", PREFIX_COLUMNS, base)
    if source.HasField("show_diff"):
        return ReportSource("SHOW DIFF", history_columns.OF_DIFF, base)
    return ReportSource("SHOW HISTORY", history_columns.columns(verbose=source.show_history.verbose), base)


def _expressions(source: pb.Source) -> Iterator[pb.Expression]:
    for state in (source.show_diff.old_state, source.show_diff.new_state):
        yield from (state.as_of.revision, state.as_of.timestamp)
    yield from (source.show_diff.where, source.show_history.where)


def _reads_own_writes(source: pb.Source) -> bool:
    if source.HasField("show_prefixes"):
        return True
    diff = source.show_diff
    has_two_moments = diff.old_state.HasField("as_of") and diff.new_state.HasField("as_of")
    return diff.transaction or (diff.HasField("old_state") and not has_two_moments)


async def open_all(transaction: Transaction, call: Call, queries: dict[int, Query], closing: ExitStack) -> None:
    """Open the reports that aren't open yet. ``closing`` releases them."""
    context = sql_context(call)
    assert context.open_report is not None
    for query in queries.values():
        for at, unopened in query.reports.items():
            if unopened.report is not None:
                continue
            await call.work.turn()
            source = query.sources[at]
            if context.written is not None and _reads_own_writes(source):
                # the parts of a statement must not see each other's writes
                message = f"{unopened.name} of the current state cannot be combined with a write in WITH"
                raise errors.error(errors.NOT_SUPPORTED, message, hint="run the write as a separate statement")
            try:
                unopened.report = await context.open_report(transaction, call, source)
            except Error as e:
                raise unopened.placed(e) from None
            closing.callback(unopened.report.release)
