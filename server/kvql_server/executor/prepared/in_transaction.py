"""Run prepared functions inside a transaction (ADR 31).

``run`` calls a function, which only collects its writes. Then ``keep`` adds them to the transaction, or ``abandon``
leaves the statement to the general path. On the general path, ``cache_lookup`` calls these in place of a plan, and the
executor does the rest.

The gate (``FastPath.attempt``) has no executor around it, so it calls ``write_alone`` in embedded mode, and
``run_on_server`` on a server. These add the executor's steps: checking constraints, and taking the locks that are free.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from time import thread_time
from typing import TYPE_CHECKING, Any

from kvql.errors import Error, overdue
from kvql.result import Result
from kvql.support.stepping import Suspended, step
from kvql_server.engines import admin_interface
from kvql_server.engines.base import NO_SHIELD, SYSTEM_NAMESPACE, Delete, EngineError, Put, at_once
from kvql_server.engines.errors import Unusual
from kvql_server.executor import lifecycle, on_demand
from kvql_server.request.context import STATEMENT_TIME, Call
from kvql_server.request.running_request import Work
from kvql_server.statements.prepared import policy
from kvql_server.transaction import Transaction
from kvql_server.transaction.fast_path_reads import Reader, TransactionReader, reader_of
from kvql_server.transaction.read_set import Reads
from kvql_server.transaction.statement_writes import DELETED, INSERTED, UPDATED, UPSERTED, StatementWrites

if TYPE_CHECKING:
    from kvql_server.executor.prepared.deferred_counters import Postponed
    from kvql_server.executor.transactions.locking_and_retry import Block
    from kvql_server.statements.prepared.plan_cache import Statement


class InTransaction:
    """Runs the functions of one lane, for as long as its transaction stays at the snapshot of ``io``."""

    __slots__ = ("_lane", "_policy", "_reads", "_used_s", "io", "transaction")

    def __init__(self, transaction: Transaction, io: TransactionReader, call: Call) -> None:
        self.transaction = transaction
        self.io = io
        self._lane = call.lane
        self._policy = call.pipeline.policy
        self._reads = (0, 0)
        """The mark of the guards before the last function."""
        self._used_s = 0.0

    @classmethod
    def of(cls, transaction: Transaction, call: Call, shield: AbstractContextManager[Any]) -> InTransaction:
        io = reader_of(transaction, call.clock.statement_time, shield, weighs=call.lane.account is not None)
        if io is None:
            raise Unusual
        return cls(transaction, io, call)

    def run(self, statement: Statement, values: Sequence[Any], *, enters_again: bool = False) -> Result | None:
        """Return the result of a function. After None, the statement is already abandoned."""
        io = self.io
        writes = self.transaction.writes
        self._used_s = self.transaction.last_used_s
        self._reads = self.transaction.guards.mark()
        io.comment = writes.comment or writes.session_comment
        # uncommitted DDL doesn't change the policy version, and any statement may have added more of it
        result = statement.run(io, values, self._policy, enters_again or SYSTEM_NAMESPACE in writes.writes)
        if result is None:
            self.abandon()
        return result

    def abandon(self) -> None:
        if self.transaction.last_used_s == self._used_s:  # otherwise some guards belong to a signal handler's statement
            self.transaction.guards.forget_since(self._reads)

    # ── for the gate ──────────────────────────────────────────────────────────────────────────────────────────

    def write_alone(
        self,
        call: Call,
        statement: Statement,
        values: Sequence[Any],
        shield: AbstractContextManager[Any],
        postponed: Postponed | None,
    ) -> Result | None:
        """Run a write in embedded mode, where the write turn takes the place of locks."""
        transaction = self.transaction
        io = self.io
        io.postponed = postponed
        transaction.writes.session_comment = self._lane.origin.comment
        STATEMENT_TIME.set((transaction.time, io.clock()))
        result = self.run(statement, values)
        if result is None:
            return None
        if io.counters:  # they get a commit of their own, for which the session must know to take the write lock
            was_known = statement.counts
            statement.counts = True
            if not was_known or (postponed is None and admin_interface.sharing(call.engine) is not None):
                self.abandon()
                return None
        assert statement.last is not None
        table = statement.last.table and statement.last.unchecked(io)
        if not table:
            return result if self.keep(statement, result, table, shield) else None
        finish = partial(lifecycle.finish_write, transaction, _uninterrupted(call), result, checks_unique=False)
        with shield:
            transaction.statement_writes = StatementWrites()
            try:
                return result if self.keep(statement, result, table, check=finish) else None
            finally:
                transaction.statement_writes = None

    def run_on_server(
        self,
        call: Call,
        block: Block,
        statement: Statement,
        values: Sequence[Any],
        begun_s: float,
        newest: Reader,
        writes: bool,
        has_new_catalog: bool,
    ) -> Result | None:
        """Run a read or a write. ``newest`` reads the newest commits, and ``has_new_catalog`` says whether one of them
        has changed the catalog since the transaction's snapshot."""
        transaction = self.transaction
        locker = block.locker
        assert locker is not None
        locker.idle_since_s = transaction.last_used_s = begun_s
        if writes:
            self._begin_write(call)
        # READ COMMITTED forgets the reads of a query, and the reads of a write decide on its locks
        earlier = transaction.guards.exchange(Reads()) if writes or block.reads_committed else None
        try:
            result = self.run(statement, values, enters_again=writes)
            prepared = statement.last
            if result is None or prepared is None:
                return None
            # A REVOKE applies at once, even though the snapshot doesn't show it.
            may_be_revoked = has_new_catalog or SYSTEM_NAMESPACE in transaction.writes.writes
            if may_be_revoked and not newest.sees(prepared.relied, newest.look_up):
                raise Unusual
            if prepared.hides_rows and on_demand.session_settings.needs_all_rows(call):
                raise Unusual
            if not writes:
                return result
            assert earlier is not None
            call.work.check()
            if result.columns is not None:
                call.work.check_reply(list(result.rows))
            return result if self._keep_and_lock(call, block, statement, result, earlier) else None
        except Unusual:
            self.abandon()
            return None
        finally:
            if earlier is not None:
                transaction.guards.reads = earlier
                transaction.writing.statement_writes = None

    def _begin_write(self, call: Call) -> None:
        transaction = self.transaction
        if transaction.writes.is_spilled or SYSTEM_NAMESPACE in transaction.writes.writes:
            raise Unusual  # its checks may take long, or need the locks of definitions
        origin = self._lane.origin
        origin.follow(call.request)
        transaction.writes.session_comment = origin.comment
        STATEMENT_TIME.set((transaction.time, self.io.clock()))
        transaction.names.opened.clear()
        transaction.writing.statement_writes = StatementWrites()

    def _keep_and_lock(self, call: Call, block: Block, statement: Statement, result: Result, earlier: Reads) -> bool:
        """Keep the writes if all their locks are free. Otherwise release the locks that were."""
        locker = block.locker
        assert locker is not None
        assert statement.last is not None
        writes = self.transaction.writes
        table = statement.last.unchecked(self.io)
        locks = len(locker.taken)
        is_kept = False
        short_call = call.nested(call.request, work=_ShortWork())
        finish = partial(block.finish_at_once, short_call, result, writes.mark(), {*writes.writes}, earlier)
        locker.before_wait = _decline
        try:
            is_kept = self.keep(statement, result, table, check=finish)
            return is_kept
        finally:
            locker.before_wait = None
            writes.forget()
            if not is_kept:
                locker.release(locks)

    # ── keeping the writes ────────────────────────────────────────────────────────────────────────────────────

    def keep(
        self,
        statement: Statement,
        result: Result,
        table: str,
        shield: AbstractContextManager[Any] = NO_SHIELD,
        check: Callable[[], Any] | None = None,
    ) -> bool:
        """Add all writes of the last function to the transaction. If the transaction or the coroutine ``check`` refuses
        one, add none, abandon the statement, and return False.

        ``table`` is the result of ``Prepared.unchecked``. Unless it is empty, ``lifecycle.finish_write`` must check the
        constraints, either in ``check`` or afterwards.
        """
        transaction = self.transaction
        io = self.io
        writes = io.writes
        writing = transaction.writing
        assert statement.last is not None
        is_table = statement.last.is_table
        is_checked = is_table and not table
        if table:
            writing.constrain(table)
        may_need_check = not (table or is_table or check) and transaction.is_block and writes
        if may_need_check and transaction.indexes.has_unique(writes[-1].namespace):
            check = partial(transaction.check_unique, at_once)
        mark = transaction.writes.mark() if check or io.counters or len(writes) > 1 else None
        is_done = False
        try:
            try:
                for one in writes:
                    name = transaction.names.name(one.namespace)
                    effect = self._effect(one, result) if table else None
                    if type(one) is Put:
                        writing.put(name, one.key, one.value, one.expires_at, is_checked, effect, one.facts)
                    else:
                        writing.delete(name, one.key, effect)
                if transaction.writes.statements is not statement.line:
                    transaction.writes.record(statement.line)
                if table:
                    result.changes = ()  # the check may cascade, so the transaction counts
                if check:
                    with shield:
                        step(check())
            except (Error, EngineError, Unusual, Suspended):
                return False
            # The counter comes last, because its commit can't be undone.
            is_done = not io.counters or io.store_counter(*io.counters[0])
            if is_done and io.taken:
                self._lane.taken |= io.taken
            return is_done
        finally:
            if writing.has_checks and not (table and is_done):
                transaction.checks.forget()
            if mark is not None:
                for _ in () if is_done else transaction.writes.back_to(mark):
                    pass
                transaction.writes.forget()
            if not is_done:
                if transaction.statement_writes is not None:
                    transaction.statement_writes.clear()
                self.abandon()

    def _effect(self, write: Put | Delete, result: Result) -> int:
        if type(write) is Delete:
            return DELETED
        if result.changes and result.changes[0].upserted:
            return UPSERTED
        old = self.transaction.reading.get_directly(self.io.direct, False, write.namespace, write.key)
        return INSERTED if old is None else UPDATED


class _ShortWork(Work):
    """Limits the checks and cascades of a write on a server, because all other requests wait for them. The general path
    repeats a write that takes too long, and can pause or cancel it."""

    def __init__(self) -> None:
        super().__init__(policy.SLOW_S)
        self._cpu_s = thread_time()

    def check(self) -> None:
        # Only CPU time counts, so that a busy machine doesn't send short writes to the general path.
        if policy.is_wasteful(thread_time() - self._cpu_s):
            raise overdue()


def _uninterrupted(call: Call) -> Call:
    """Return a call for checks that must neither let other requests run, nor be cancelled half-way."""
    return call.nested(call.request, work=Work(math.inf))


def _decline() -> None:
    raise Unusual
