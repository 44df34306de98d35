"""Carry out a prepared PUSH or POP: the code of lists runs on a ``ShortTransaction``, as for Redis commands."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast

from kvql.support.stepping import step
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Namespace
from kvql_server.collections.lists import List
from kvql_server.engines.base import Entry
from kvql_server.engines.errors import Unusual
from kvql_server.request.context import Call
from kvql_server.sql.context import sql_context
from kvql_server.statements.write.pair_validation import stored
from kvql_server.transaction import Transaction
from kvql_server.transaction.fast_path_reads import Reader
from kvql_server.transaction.fast_path_transaction import ShortTransaction


class Queues:
    """The lists of one namespace. ``head`` is the pair with ``key``, and the writes go to ``io.writes``. A reader
    inside a transaction must not be used, because its members would be read without the transaction's own."""

    def __init__(self, call: Call, namespace: str, storage: str, record: Namespace) -> None:
        # a kept function must not hold the values of the request that has made it
        self._call = call.nested(pb.Request())
        sql_context(self._call).sent = None
        self._namespace = namespace
        self._storage = storage
        self._record = record

    def push(self, io: Reader, key: str, head: Entry | None, values: Sequence[Any]) -> None:
        for value in values:
            if stored(value) is not value:  # the general path converts JSON's null
                raise Unusual
        short, queue = self._open(io, key, head)
        step(queue.push(values))
        io.writes = list(short.own.values())

    def pop(self, io: Reader, key: str, head: Entry | None) -> list[tuple[str, Any]]:
        short, queue = self._open(io, key, head)
        taken = step(queue.pop())
        io.writes = list(short.own.values())
        return [(key, value) for value in taken]

    def _open(self, io: Reader, key: str, head: Entry | None) -> tuple[ShortTransaction, List]:
        short = ShortTransaction(io.direct, self._storage, self._call.engine.abilities)
        return short, List(cast(Transaction, short), self._call, self._namespace, key, self._record, head)
