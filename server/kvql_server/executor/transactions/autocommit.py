"""The scopes of a write outside BEGIN … COMMIT. Each attempt gets a new transaction."""

from __future__ import annotations

import time
from collections.abc import Awaitable
from contextlib import ExitStack
from functools import partial
from typing import TYPE_CHECKING

from kvql.errors import Error
from kvql.result import Result
from kvql_server.engines import peers
from kvql_server.engines.admin_interface import file_reading
from kvql_server.engines.base import Absent, Conflict, Unchanged
from kvql_server.executor import lifecycle, on_demand, retry_policy
from kvql_server.executor.lifecycle import Repeat, Scope
from kvql_server.executor.locking.write_block import Hold
from kvql_server.executor.retry_policy import Next
from kvql_server.executor.transactions.transaction_commit import TransactionCommit
from kvql_server.request.context import Call, Statement
from kvql_server.request.errors import Restart
from kvql_server.transaction import Transaction
from kvql_server.transaction.conflicts import conflict_error
from kvql_server.transaction.statement_writes import StatementWrites

if TYPE_CHECKING:
    import asyncio

    from kvql_server.request.idempotency import Remembered


class Autocommit(Scope):
    """A statement with a commit of its own. It keeps its locks and the hold from one attempt to the next.

    In process it takes no locks, because ``frontends.local`` lets writers go one at a time.
    """

    def __init__(
        self, call: Call, statement: Statement, key: Remembered | None, hold: Hold, *, has_peers: bool
    ) -> None:
        self._locks = call.sessions.locks if call.is_served else None
        if self._locks is not None and call.request.locks_rows:
            statement = on_demand.statement_locks.with_all_rows(statement, self._locks.locker(call.lane))
        super().__init__(call, statement)
        self.key = key
        self._hold = hold
        self._has_peers = has_peers
        self._scheduler = call.work.scheduler
        self._taken = {**call.lane.taken}
        """What ``currval`` and ``lastval`` return at the start of each attempt."""
        self._conflicts = 0
        self._restarts = 0
        """How often the statement has given up its locks to end a deadlock."""
        self._alone: ExitStack | None = None
        """Set while the statement runs alone."""
        self._is_open = False
        self._takes_locks = False
        self._is_huge = False
        self.contested: tuple[str, str] | None = None
        """The namespace and key for whose other writers the next attempt waits (``key_queues``)."""
        self._turn: asyncio.Lock | None = None

    # ── the steps of an attempt ───────────────────────────────────────────────────────────────────────────────

    async def begin(self) -> Transaction:
        call = self.call
        if self.contested is not None:
            await self._queue_up(*self.contested)
        if self._hold.call is not None:
            await self._hold.passed(call)
        if call.work.yields and not self._has_peers:
            # if another request removed the expired pairs later, the statement could not commit
            await on_demand.time_slices.expiry(call)
        call.work.free()  # the memory of the attempt before
        transaction = self.transaction = _new_transaction(call, tracked=True)
        self._is_open = True
        transaction.writes.comment = call.comment
        if call.request.HasField("command"):  # the replies to Redis commands have no counts
            transaction.statement_writes = StatementWrites()
        return transaction

    async def _queue_up(self, namespace: str, key: str) -> None:
        call = self.call
        self.contested = None
        if self._turn is not None or self._takes_locks or self._hold.call is call:
            return  # others may be waiting for this statement
        if call.work.yields and not self._has_peers:  # with peers, writers share their wait for the store
            self._turn = await on_demand.key_queues.turn(call, namespace, key)
            call.work.check()

    def _leave_queue(self) -> None:
        if self._turn is not None:
            self._turn.release()
            self._turn = None

    async def recover(self, error: Error) -> Result | None:
        locks = self._locks
        if self.transaction.writes.is_load:  # it never waits for a lock
            return None
        if locks is not None and retry_policy.waits_after_error(error.sqlstate) and locks.has_others(self.call.lane):
            await self._lock(has_failed=True)
        return None

    async def lock(self) -> None:
        transaction = self.transaction
        if self.call.lane.path.temporary:  # ON COMMIT can write, so it comes before the locks
            await on_demand.schema_hooks.before_commit(transaction, self.call)
        if self._locks is None:
            return
        # a small write needs no locks while nobody else has any
        asks_peers = self._has_peers and self.call.request.locks_rows
        self._takes_locks = bool(self._locks.lockers or transaction.is_large or asks_peers)
        if transaction.writes.is_load:  # it gives way to other writers, instead of making them wait
            transaction.writes.give_way = partial(on_demand.import_bulk_commits.check_locks, self.call)
            transaction.writes.give_way()
            self._takes_locks = False
            if transaction.writes.is_spilled:
                return  # a bulk commit checks again at its very end, so nobody has to wait for it
        self._is_huge = self._takes_locks and transaction.writes.is_spilled
        if self._takes_locks:
            await self._lock(has_failed=False)
        else:
            self._locks.unlocked.add(self.call)  # a transaction that takes a lock now waits for this commit

    def _lock(self, *, has_failed: bool) -> Awaitable[None]:
        return on_demand.statement_locks.lock_alone(
            self.transaction, self.call, self._before_wait, restarts=self._restarts, has_failed=has_failed
        )

    def _before_wait(self) -> None:
        self._hold.release(self.call)  # the holder of the lock must be able to commit
        self._leave_queue()
        if (engine := peers.of(self.call.engine)) is not None and engine.is_in_strict_group:
            raise peers.Alone  # a wait inside a group of commits would also stop the holder of the lock
        if retry_policy.runs_alone(self._conflicts, has_peers=self._has_peers):
            raise Restart

    async def commit(self, result: Result) -> None:
        call = self.call
        transaction = self.transaction
        transaction.statement_writes = None
        at_once = retry_policy.commits_at_once(self._conflicts, yields=call.work.yields, takes_locks=self._takes_locks)
        pending = TransactionCommit(transaction, result, self.key, self._close, at_once=at_once)
        outcome = await call.pipeline.commit(call, pending)
        if isinstance(outcome, Conflict):
            self._close()
            await self._after_conflict(outcome)
            raise Repeat

    # ── after an attempt ──────────────────────────────────────────────────────────────────────────────────────

    async def _after_conflict(self, conflict: Conflict) -> None:
        """Prepare the next attempt as the policy decides, or raise 40001."""
        call = self.call
        if self._is_huge and not self._conflicts:
            call.work.begin_again()
        self._conflicts += 1
        call.sessions.figures.conflicts += 1
        step = retry_policy.after_conflict(
            self._conflicts,
            call.settings.conflict_retries_max,
            time.monotonic() - call.work.begun_s,
            yields=call.work.yields,
            has_peers=self._has_peers,
        )
        if step is Next.FAIL or self.transaction.writes.is_load:  # IMPORT then sends small batches
            raise conflict_error(conflict, self.transaction)
        guard = conflict.guard
        # a statement that has read many pairs would meet the writers of another one next
        is_one_pair = self._conflicts == 1 and not (self.transaction.is_large or self.transaction.guards.has_ranges)
        if is_one_pair and not self._has_peers and isinstance(guard, Unchanged | Absent):
            self.contested = self.transaction.name(guard.namespace), guard.key
        elif step is Next.BLOCK_WRITERS:
            self._hold.take(call, self.transaction, conflict)
        elif step is Next.RUN_ALONE:
            await self._stop_others()

    async def _stop_others(self) -> None:
        """Let no other request run: neither between two turns, nor while the statement reads a file."""
        await on_demand.time_slices.expiry(self.call)
        self.call.work.scheduler = None
        self.call.work.runs_alone = True
        if self._alone is None:
            self._alone = ExitStack()
            if (files := file_reading(self.call.engine)) is not None:
                self._alone.enter_context(files.blocking())

    async def restart(self) -> None:
        self.end()
        self._conflicts = 0
        self._restarts += 1

    async def undo(self) -> None:
        self._close()
        self.call.lane.taken = dict(self._taken)

    async def fail(self) -> None:
        if self._is_open:
            self.transaction.close()
            await self.transaction.writes.drop_all(self.call.work.pause)  # in steps, because they may be many

    def end(self) -> None:
        call = self.call
        try:
            self._close()
        finally:
            if self._alone is not None:
                self._alone.close()
                self._alone = None
                call.work.runs_alone = False
            call.work.scheduler = self._scheduler
            self._hold.release(call)
            self._leave_queue()
            if call.lane.locker is not None:
                call.lane.asked_rows = None
                call.lane.locker.release()

    def _close(self) -> None:
        if self._is_open:
            self._is_open = False
            self.transaction.close()
            if self._locks is not None:
                self._locks.unlocked.discard(self.call)


class DryRun(Scope):
    """A write whose transaction is discarded."""

    is_checked = False  # ``explain_dry_run.dry_run`` calls ``finish_write``, before it undoes the writes

    def __init__(self, call: Call, statement: Statement) -> None:
        super().__init__(call, statement)
        self.transaction = _new_transaction(call, tracked=False)

    async def commit(self, result: Result) -> None:
        await lifecycle.check_rights(self.transaction, self.call, result)

    def end(self) -> None:
        self.transaction.close()


def _new_transaction(call: Call, *, tracked: bool) -> Transaction:
    transaction = Transaction(call.engine, call.principal.name, tracked=tracked)
    if call.request.export and call.request.WhichOneof("command") in ("insert", "delete_rows"):
        transaction.use_store_time()  # these are the writes of ``kvql copy``
    transaction.writes.bytes_max = call.settings.statement_bytes_max
    transaction.writes.held = call.work.held
    transaction.writes.origin = call.lane.origin.text
    if call.request.call_id:
        transaction.writes.call_line = call.call_line
    call.allow_bulk(transaction)
    call.work.saw(transaction.revision)
    return transaction
