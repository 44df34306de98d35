"""Carry out TRUNCATE."""

from __future__ import annotations

import time

from kvql.changes import of_table
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import ADMIN
from kvql_server.engines.base import DamagedLayer
from kvql_server.request.context import Call
from kvql_server.sql.context import sql_context
from kvql_server.sql.history import recorded_reads
from kvql_server.sql.scans.explain import Stage, explained, with_totals
from kvql_server.transaction import Transaction


async def truncate(transaction: Transaction, call: Call) -> Result:
    """Carry out ``TRUNCATE NAMESPACE ns``: delete all pairs without reading them."""
    command = call.request.truncate
    names = [call.namespace(command.namespace)]
    record, count, notices = await call.access.existing(transaction, call.principal, names[0], ADMIN), 0, []
    if record.constrained or record.materialized or command.others:
        from kvql_server.statements.admin.tables import dropping, schema

        names = await dropping.truncated(changes := schema.Schema(transaction, call), names[0], command)
        notices = changes.notices
    stage = Stage("truncate", f"every pair of namespace {', '.join(names)}")
    if call.request.mode == pb.MODE_EXPLAIN:
        return explained([stage])
    started = time.perf_counter()
    for namespace in names:
        try:
            pairs = await transaction.count(namespace, call.work.turn)
        except DamagedLayer:  # TRUNCATE is a way to get rid of damaged pairs
            pairs = call.engine.size(transaction.storage(namespace))[0]
        if sql_context(call).records_reads:  # like a DELETE, it misses the pairs that a mistake has removed
            transaction.writes.record(
                recorded_reads.line_of(transaction.storage(namespace), (), [(recorded_reads.EXISTENCE,)])
            )
        transaction.clear(namespace)
        transaction.writing.count_unlisted(of_table(namespace, deleted=pairs))
        count += pairs
    if call.request.mode == pb.MODE_EXPLAIN_ANALYZE:
        return with_totals([stage], count, started)
    return Result(row_count=count, notices=notices)
