"""Run prepared functions inside a transaction (ADR 31). Outside one, they use ``fast_path``.

``run`` calls a function, which only collects its writes. Then ``keep`` adds them to the transaction, or ``abandon``
leaves the statement to the general path. Requests get here through ``cache_lookup``, and a program's repeated texts
through ``embedded``. Those two modules find the function, and decide whether their client may use it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import TYPE_CHECKING, Any

from kvql.errors import Error
from kvql.result import Result
from kvql.support.stepping import step
from kvql_server.engines.base import SYSTEM_NAMESPACE, Delete, EngineError, Put, at_once
from kvql_server.engines.errors import Unusual
from kvql_server.executor import lifecycle
from kvql_server.executor.prepared.fast_path import NO_SHIELD
from kvql_server.request.context import Call
from kvql_server.request.lane import Lane
from kvql_server.transaction import Transaction
from kvql_server.transaction.statement_writes import DELETED, INSERTED, UPDATED, UPSERTED, StatementWrites

if TYPE_CHECKING:
    from kvql_server.statements.prepared.plan_cache import Statement
    from kvql_server.transaction.direct import TransactionReader


class InTransaction:
    """Runs the functions of one lane, for as long as its transaction stays at the snapshot of ``io``."""

    __slots__ = ("_lane", "_reads", "_used_s", "io", "transaction")

    def __init__(self, transaction: Transaction, io: TransactionReader, lane: Lane) -> None:
        self.transaction = transaction
        self.io = io
        self._lane = lane
        self._reads = (0, 0)
        """The mark of the guards before the last function."""
        self._used_s = 0.0

    def run(self, statement: Statement, values: Sequence[Any]) -> Result | None:
        """Return the result of a function. After None, the statement is already abandoned."""
        io = self.io
        writes = self.transaction.writes
        self._used_s = self.transaction.last_used_s
        self._reads = self.transaction.guards.mark()
        io.comment = writes.comment or writes.session_comment
        if SYSTEM_NAMESPACE not in writes.writes:
            result = statement.run(io, values)
        else:  # any statement may have changed the catalog again
            epoch = io.epoch
            io.epoch = object()
            result = statement.run(io, values)
            io.epoch = epoch
        if result is None:
            self.abandon()
        return result

    def abandon(self) -> None:
        if self.transaction.last_used_s == self._used_s:  # otherwise some guards belong to a signal handler's statement
            self.transaction.guards.forget_since(self._reads)

    def keep(
        self,
        statement: Statement,
        result: Result,
        shield: AbstractContextManager[Any] = NO_SHIELD,
        new_call: Callable[[], Call] | None = None,
    ) -> bool:
        """Add the writes of the last function to the transaction, or abandon the statement and return False.

        Writes that may break a constraint need ``lifecycle.finish_write``. A request gets there afterwards. A caller
        without a request passes ``new_call``, so that it runs here.
        """
        prepared = statement.last
        assert prepared is not None
        transaction = self.transaction
        table = prepared.unchecked(self.io)
        if table and new_call is not None:
            finish = partial(lifecycle.finish_write, transaction, new_call(), result, checks_unique=False)
            with shield:
                transaction.statement_writes = StatementWrites()
                try:
                    is_kept = self._add(result, table, finish, NO_SHIELD, is_table=prepared.is_table)
                finally:
                    transaction.statement_writes = None
        else:
            is_kept = self._add(result, table, None, shield, is_table=prepared.is_table)
        if not is_kept:
            self.abandon()
            return False
        if transaction.writes.statements is not statement.line:
            transaction.writes.record(statement.line)
        self._lane.taken |= self.io.taken
        return True

    def _add(
        self,
        result: Result,
        table: str,
        check: Callable[[], Any] | None,
        shield: AbstractContextManager[Any],
        *,
        is_table: bool,
    ) -> bool:
        """Add all writes, or none if the transaction or ``check`` refuses one. ``is_table`` means that their namespace
        has constraints, and ``table`` is its name if these must still be checked."""
        transaction = self.transaction
        io = self.io
        writes = io.writes
        is_checked = is_table and not table
        if table:
            transaction.writing.constrain(table)
        elif not is_table and transaction.is_block and writes and transaction.indexes.has_unique(writes[-1].namespace):
            check = partial(transaction.check_unique, at_once)
        mark = transaction.writes.mark() if check or io.counters or len(writes) > 1 else None
        is_done = False
        try:
            try:
                for one in writes:
                    name = transaction.name(one.namespace)
                    effect = self._effect(one, result) if table else None
                    if type(one) is Put:
                        transaction.put(name, one.key, one.value, one.expires_at, is_checked, effect, one.facts)
                    else:
                        transaction.delete(name, one.key, effect)
                if table:
                    result.changes = ()  # the check may cascade, so the transaction counts
                if check:
                    with shield:
                        step(check())
            except (Error, EngineError, Unusual):
                return False
            is_done = not io.counters or io.store_counter(*io.counters[0])
            return is_done
        finally:
            if not is_done and transaction.statement_writes is not None:
                transaction.statement_writes.clear()
            if transaction.has_checks and not (table and is_done):
                transaction.checks.forget()
            if mark is not None:
                for _ in () if is_done else transaction.writes.back_to(mark):
                    pass
                transaction.writes.forget()

    def _effect(self, write: Put | Delete, result: Result) -> int:
        if type(write) is Delete:
            return DELETED
        if result.changes and result.changes[0].upserted:
            return UPSERTED
        old = self.transaction.reading.get_directly(self.io.direct, False, write.namespace, write.key)
        return INSERTED if old is None else UPDATED
