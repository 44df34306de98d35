"""Let a statement that writes add its text to its transaction. A prepared function has its text ready instead."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Any, Final

from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.request.context import Call, Statement
from kvql_server.sql.history import texts
from kvql_server.transaction import Transaction

_WRITING: Final = (pb.MODE_RUN, pb.MODE_EXPLAIN_ANALYZE)


def run(statement: Statement, transaction: Transaction, call: Call, **more: Any) -> Awaitable[Result]:
    if call.request.mode in _WRITING:
        transaction.writes.record(texts.recorded(call))
    return statement(transaction, call, **more)
