"""Run the statements between BEGIN and COMMIT: lock the rows that each one has written, and retry the statement if
another transaction has changed them (ADR 47).

A statement first runs without locks. If its guards no longer hold when it has its locks, it is undone, and runs again
on a newer snapshot. The two levels of isolation differ in when the snapshot may move, and in the guards that they keep.

If two transactions write one row, the second one takes these steps:

1. ``executor.lifecycle`` runs the statement, in the scope of ``executor.transactions.locking_and_retry``.
   ``executor.locking.statement_locks`` then asks ``request.locks`` for what it has written, and waits for the first
   transaction (ADR 47).
2. The statement's guards no longer hold, so it is undone. ``transaction.snapshots`` takes a newer snapshot, and it runs
   again.
3. In a folder, ``frontends.local.single_writer_lock`` lets the second transaction wait before its first write instead.
4. With MongoDB, ``request.distributed_locks`` commits explicit locks as *claims*, and shows those of other servers in
   the same table.

A serializable transaction moves to a newer snapshot after a lock, or if a write finds its rows outdated. It can do so
only while all its earlier reads still hold, and no cursor is open. So ``SET n = n + 1`` succeeds after a wait, but a
plain SELECT of that row before it leads to 40001.

Without a wait or an explicit lock, as with two connections in one thread, a transaction moves only if its COMMIT would
otherwise fail with 40001. Any other transaction keeps its first snapshot, so a parent that was committed later is
missing (23503). After such a move:

- The statements see the newer rows, as a repeat of the transaction would. This also holds if it then rolls back or
  fails.
- A write that only the older rows would have refused succeeds.
- If only the newer rows give a write a wrong value or break a constraint, the write succeeds, and COMMIT fails with
  40001.
- A query can fail because of the newer rows, and a write because of values that the transaction has computed from them.
  A repeat would get the same error. For example, with ``CHECK (n < 3)``, if another commit has raised ``n`` from 0 to
  1, the second ``SET n = n + 1`` fails with 23514.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace

from kvql import errors
from kvql.errors import Error
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import NAMESPACE
from kvql_server.engines.base import SYSTEM_NAMESPACE, IndexUnchanged, NoDuplicates, RangeUnchanged, Unchanged
from kvql_server.engines.errors import Unusual
from kvql_server.executor import lifecycle, on_demand, retry_policy
from kvql_server.executor.handlers import handler_of
from kvql_server.executor.lifecycle import Repeat
from kvql_server.executor.locking.statement_locks import (
    MANY_ROWS,
    Locking,
    Obstacles,
    Written,
    obstacles_of,
    with_all_rows,
)
from kvql_server.executor.retry_policy import Next
from kvql_server.executor.transactions import harmless_conflicts
from kvql_server.request import lock_modes
from kvql_server.request.context import Call, Statement
from kvql_server.request.locks import AskedRows, Locker
from kvql_server.request.running_request import Work
from kvql_server.transaction import Transaction
from kvql_server.transaction.conflicts import changed_error
from kvql_server.transaction.interfaces import SharedSnapshot
from kvql_server.transaction.read_set import Parent, Reads
from kvql_server.transaction.write_set import PAGE_WRITES, Mark

if TYPE_CHECKING:
    from kvql_server.executor.prepared.in_transaction import InTransaction


class Attempts(lifecycle.Scope):
    """The scope of a statement that writes or locks inside BEGIN … COMMIT. It can undo an attempt, and leaves the steps
    that depend on the isolation to its block."""

    def __init__(self, block: Block, call: Call, statement: Statement, *, is_checked: bool) -> None:
        transaction = block.transaction
        locker = block.locker
        lane = call.lane
        super().__init__(call, with_all_rows(statement, locker) if call.request.locks_rows else statement)
        self.transaction = transaction
        self.is_checked = is_checked
        self._block = block
        self._lane = lane
        self._locker = locker
        self._waits_before_statement = block.waits
        self._waits_before_attempt = 0
        self._locks_before_attempt = 0
        self._taken = dict(lane.taken)
        self._deferred = transaction.checks.deferred if transaction.has_checks else {}
        self._built = len(transaction.indexes.built)
        self._undo_effects = None if lane.mark_effects is None else lane.mark_effects()
        self.mark: Mark = transaction.writes.mark()
        self._is_renewed = False
        self.vain = 0
        """The number of attempts that have ended without a wait or a new lock."""
        self.left: SharedSnapshot | None = None
        """The snapshot with which the statement began, if a serializable transaction has moved."""

    @property
    def has_waited(self) -> bool:
        return self._lane.has_waited if self._locker is None else self._locker.waits != self._waits_before_statement

    @property
    def has_just_waited(self) -> bool:
        """Whether the running attempt has waited for a lock."""
        return self._block.waits != self._waits_before_attempt

    @property
    def has_locked(self) -> bool:
        """Whether the statement has waited for a lock, or asks for some. Then its client expects newer rows."""
        return self.has_waited or self.call.request.locks_rows

    @property
    def has_built(self) -> bool:
        """Whether the attempt has built a unique index, which has not seen the later commits."""
        return any(index.unique for index in self.transaction.indexes.built[self._built :])

    async def begin(self) -> Transaction:
        self._locks_before_attempt = 0 if self._locker is None else len(self._locker.taken)
        self._waits_before_attempt = self._block.waits
        self.call.work.saw(self.transaction.revision)
        return self.transaction

    async def run(self) -> Result:
        result = await self.statement(self.transaction, self.call)
        await self._block.choose_guards(self.call, self)
        return result

    async def recover(self, error: Error) -> Result | None:
        return await self._block.recover(error, self.call, self)

    async def lock(self) -> None:
        await self._block.lock(self.call, self)

    async def commit(self, result: Result) -> None:
        """Leave the writes to COMMIT. After a move that the client does not expect, keep the first snapshot."""
        if self._block.first is None and not self.has_locked:
            self._block.first = self.left
            self.left = None

    async def restart(self) -> None:
        await self._block.catch_up(self, self.call.work)

    async def undo(self) -> None:
        locker = self._locker
        if locker is not None:
            locker.release_tentative(self._locks_before_attempt)
        if locker is None or (len(locker.taken) == self._locks_before_attempt and not self.has_just_waited):
            self.vain += 1
        await self.undo_writes()

    async def undo_writes(self) -> None:
        """Put the transaction and the session back to their state before the statement. The locks stay."""
        work = self.call.work
        transaction = self.transaction
        if None in transaction.writes.keys_since(self.mark).values() and not self._is_renewed:
            self._is_renewed = True
            work.begin_again()
        for _ in transaction.writes.back_to(self.mark):
            await work.pause()
        if transaction.has_checks:
            transaction.checks.forget()
            transaction.checks.deferred = self._deferred
        if transaction.statement_writes is not None:
            transaction.statement_writes.clear()
        transaction.indexes.forget_built(self._built)
        transaction.guards.exchange(Reads())
        self._lane.taken = dict(self._taken)
        if self._undo_effects is not None:
            self._undo_effects()
        work.free()
        await work.turn()

    def end(self) -> None:
        self.transaction.writes.forget()
        self._lane.asked_rows = None
        if self.left is not None:
            self.left.release()


class _Savepoint(NamedTuple):
    locks: int
    reads: Any
    jumps: dict[str, int]
    """The number of pending jumps of each counter."""


class Block(ABC):
    """An open transaction with its locks. In process there is no ``locker``, because writers go one at a time."""

    reads_committed = False
    reads_comments = False
    """Whether a statement has shown the comments of a table, so that COMMENT ON is a conflict."""
    is_alone = False
    """In process: whether the transaction has the write turn and the newest snapshot, so that nothing can be stale."""
    first: SharedSnapshot | None = None
    """The snapshot that a serializable transaction has left without a wait or an explicit lock."""
    must_fail = False
    """Whether a statement has succeeded only on ``first``, so that COMMIT must fail."""
    should_move = False
    """Whether the next statement should see the newest commits, because the transaction has got an explicit lock."""
    notice: Notice | None = None
    """A notice for the first statement. Drivers send BEGIN themselves, and drop its result."""
    inside: InTransaction | None = None
    """Runs the prepared statements that come through the gate. It is kept, so that they check the catalog only once."""

    def __init__(self, transaction: Transaction, locker: Locker | None) -> None:
        self.transaction = transaction
        self.locker = locker
        self._kept = Reads()
        """While a statement runs: the reads of the earlier ones."""
        self._savepoints: list[_Savepoint] = []
        transaction.on_abandon = self.end
        if locker is not None and not self.reads_committed:
            locker.deadlock_code = errors.CONFLICT  # the code for which programs repeat a serializable transaction

    @abstractmethod
    async def refresh(self, work: Work) -> None:
        """Choose the snapshot for the next statement."""

    @abstractmethod
    async def write(self, call: Call, statement: Statement, *, is_checked: bool = True) -> Result:
        """Carry out a statement that writes or locks. The steps of a COMMIT pass ``is_checked=False``."""

    def try_refresh(self, newest: int) -> bool:
        """Choose the snapshot for a statement of the gate, or return False if only ``refresh`` can. ``newest`` is the
        store's revision. The gate itself declines if the transaction ``should_move``."""
        return True

    @abstractmethod
    async def finish_at_once(
        self, call: Call, result: Result, mark: Mark, storages: Collection[str], earlier: Reads
    ) -> None:
        """Do the rest of ``write`` for a prepared function that has run since ``mark``, with nothing else in between.
        Raise ``Unusual`` if it needs another attempt. The earlier statements have written ``storages``, and
        ``earlier`` has the guards that the caller has set aside."""

    @abstractmethod
    async def before_commit(self, call: Call) -> None:
        """Give the transaction the guards for its commit."""

    @abstractmethod
    async def choose_guards(self, call: Call, attempts: Attempts) -> None:
        """Decide which reads of an attempt stay guarded. The reads for its constraints follow, and always do."""

    @abstractmethod
    async def recover(self, error: Error, call: Call, attempts: Attempts) -> Result | None:
        """See ``Scope.recover``."""

    @abstractmethod
    async def lock(self, call: Call, attempts: Attempts) -> None:
        """Take the locks of an attempt. If it must run again, choose its snapshot and raise ``Repeat``."""

    @abstractmethod
    async def catch_up(self, attempts: Attempts, work: Work) -> None:
        """Choose the snapshot for a statement that has stopped to wait."""

    def forget_reader(self) -> None:
        """Make the gate check the catalog again. Call this before any other statement, which may drop its guards."""
        self.inside = None

    @property
    def waits(self) -> int:
        return 0 if self.locker is None else self.locker.waits

    async def _take_locks(self, call: Call, written: Written, whole: Collection[str] = ()) -> Locking | None:
        """Take the locks of an attempt. Raise ``_Taken`` if SKIP LOCKED has chosen a row that is locked by now."""
        if self.locker is None:
            return None
        locking = Locking(self.transaction, call, self.locker, is_firm=self.reads_committed)
        if call.lane.asked_rows is not None and not await locking.asked(call.lane.asked_rows):
            raise _Taken
        if not await self.locker.confirm(call.work):
            raise _Taken
        await locking.written(written, whole)
        if self.locker.table.unlocked:
            await self.locker.table.await_unlocked(call.work)
        return locking

    async def _guard_rows(self, storage: str, keys: Collection[str] | None, work: Work) -> None:
        """Let the commit fail if one of these rows changes, however the statement has found them."""
        transaction = self.transaction
        reads = transaction.guards.reads
        if storage in transaction.writes.cleared:
            return
        if keys is None or (len(keys) > MANY_ROWS and self._has_table(storage)):
            reads.ranges.add((storage, "", None))
            return
        listed = list(keys)
        for at in range(0, len(listed), PAGE_WRITES):
            await work.turn()
            some = listed[at : at + PAGE_WRITES]
            for key, entry in zip(some, await transaction.snapshot.get_many(storage, some), strict=True):
                reads.keys[storage, key] = 0 if entry is None else entry.revision

    @property
    def _obstacles(self) -> Obstacles:
        return obstacles_of(self.transaction)

    def _has_table(self, storage: str) -> bool:
        return self.locker is None or bool(self.locker.modes((lock_modes.TABLE, storage, None)) & lock_modes.WHOLE)

    def _forget(self, is_kept: Callable[[str], bool]) -> None:
        """Stop guarding what the statement has read so far, except in some storages."""
        reads = self.transaction.guards.reads
        kept = Reads(
            {read: revision for read, revision in reads.keys.items() if is_kept(read[0])},
            {one for one in reads.ranges if is_kept(one[0])},
            {one: None for one in reads.indexes if is_kept(one.namespace) or type(one) is NoDuplicates},
            reads.parents,
        )
        self.transaction.guards.exchange(kept)

    # ── savepoints ────────────────────────────────────────────────────────────────────────────────────────────

    def savepoint(self) -> None:
        kept = self._kept
        reads = (len(kept.keys), len(kept.indexes), len(kept.parents), set(kept.ranges))
        jumps = {counter: len(pending) for counter, pending in self.transaction.jumps.items()}
        self._savepoints.append(_Savepoint(0 if self.locker is None else len(self.locker.taken), reads, jumps))

    def keep_savepoints(self, count: int) -> None:
        del self._savepoints[count:]

    def back_to_savepoint(self) -> None:
        """Release the locks and forget the jumps of sequences since the last savepoint, or all. An error does this
        too: nothing else can follow it."""
        for counter, pending in self.transaction.jumps.items():
            del pending[self._savepoints[-1].jumps.get(counter, 0) if self._savepoints else 0 :]
        if self.locker is not None:
            self.locker.release(self._savepoints[-1].locks if self._savepoints else 0)

    def end(self) -> None:
        self.transaction.on_abandon = None
        self.forget_reader()
        if self.locker is not None:
            self.locker.release()
            self.locker.deadlock_code = errors.DEADLOCK


class _Taken(Exception):
    """Another transaction was faster to lock a row that SKIP LOCKED has chosen, or another server to claim a lock."""


class Serializable(Block):
    """Keeps all guards. It moves only while they hold, and only if it could not commit otherwise, or has asked for a
    lock. So a transaction that would succeed without moving has the results of its first snapshot."""

    _is_doomed = False

    async def refresh(self, work: Work) -> None:
        if self.should_move and not self.transaction.failed:
            self.should_move = False
            if (left := await self._move(work)) is not None:
                left.release()

    async def _move(self, work: Work) -> SharedSnapshot | None:
        """Move to the newest commits if the reads hold there. Return the snapshot that was left."""
        transaction = self.transaction
        if self._is_doomed or transaction.snapshots.has_cursors or not transaction.guards.is_tracked:
            return None
        if (newer := transaction.snapshots.newer()) is None:
            return None
        read = transaction.guards.reads.keys
        records = {(SYSTEM_NAMESPACE, key): read[SYSTEM_NAMESPACE, key] for key in transaction.guards.catalog_keys}
        try:
            if not self.reads_comments:
                await harmless_conflicts.renew(transaction, newer.snapshot, work)
            self._is_doomed = not await transaction.guards.hold(work.turn)
            if self._is_doomed:
                read.update(records)  # later statements still use the old definitions
                return None
            newer.hold()
        finally:
            newer.release()
        guards = transaction.guards.reads.indexes
        revision = newer.snapshot.revision
        moved = [replace(one, revision=revision) if type(one) is IndexUnchanged else one for one in guards]
        guards.clear()
        guards.update(dict.fromkeys(moved))
        return transaction.snapshots.move(newer)

    async def write(self, call: Call, statement: Statement, *, is_checked: bool = True) -> Result:
        transaction = self.transaction
        self._kept = transaction.guards.exchange(Reads())
        try:
            return await lifecycle.run(Attempts(self, call, statement, is_checked=is_checked))
        finally:  # also after an error, which tells the client something about the data
            self._kept.add(transaction.guards.exchange(self._kept))
            transaction.writing.widen_guards()
            self._kept = Reads()
            self.should_move |= call.request.locks_rows

    async def finish_at_once(
        self, call: Call, result: Result, mark: Mark, storages: Collection[str], earlier: Reads
    ) -> None:
        transaction = self.transaction
        await lifecycle.finish_write(transaction, call, result, checks_unique=True)
        written = transaction.writes.keys_since(mark)
        await self._take_locks(call, written, self._scanned(written))
        if transaction.writes and not await transaction.guards.hold(call.work.turn):
            raise Unusual
        earlier.add(transaction.guards.reads)

    def _scanned(self, written: Written) -> list[str]:
        """Return the tables that the statement has scanned. Any other write to them would fail this transaction."""
        ranges = self.transaction.guards.reads.ranges
        return [one for one in written if (one, "", None) in ranges] if ranges else []

    async def choose_guards(self, call: Call, attempts: Attempts) -> None:
        if call.lane.asked_rows is not None:
            await self._guard_asked(call.lane.asked_rows, attempts, call.work)

    async def lock(self, call: Call, attempts: Attempts) -> None:
        transaction = self.transaction
        written = transaction.writes.keys_since(attempts.mark)
        try:
            locking = await self._take_locks(call, written, self._scanned(written))
        except _Taken:
            attempts.vain = 0
            if not call.engine.abilities.is_only_server:  # each row that is locked in vain costs a commit
                await self._move_within(attempts, call.work)
            raise Repeat from None
        if not (transaction.writes or call.lane.asked_rows or (attempts.has_waited and self._obstacles)):
            return
        holds = await transaction.guards.hold(call.work.turn)
        if holds and locking is not None and attempts.has_waited:
            holds = not attempts.has_built and await transaction.guards.hold(call.work.turn, [locking.new_terms])
            self.should_move = True
        if not holds and await self._move_within(attempts, call.work):
            raise Repeat
        if not holds and call.lane.asked_rows is not None:
            await self._check_asked(call.lane.asked_rows, call.work)

    async def catch_up(self, attempts: Attempts, work: Work) -> None:
        await self._move_within(attempts, work)

    async def _move_within(self, attempts: Attempts, work: Work) -> bool:
        """Move in the middle of a statement, whose own reads do not count."""
        if not retry_policy.may_move(attempts.vain):
            return False
        own = self.transaction.guards.exchange(self._kept)
        try:
            left = await self._move(work)
        finally:
            self.transaction.guards.exchange(own)
        if left is not None and attempts.left is not None:
            left.release()
        attempts.left = attempts.left or left
        return left is not None

    async def recover(self, error: Error, call: Call, attempts: Attempts) -> Result | None:
        code = error.sqlstate
        has_moved = attempts.left is not None
        step = retry_policy.after_serializable_error(code, has_locked=attempts.has_locked, has_moved=has_moved)
        if step is Next.MOVE:
            is_outdated = not await self.transaction.guards.hold(call.work.turn)
            if is_outdated and await self._move_within(attempts, call.work):
                raise Repeat
        elif step is Next.MOVE_BACK:
            assert attempts.left is not None
            self.transaction.snapshots.move(attempts.left).release()
            attempts.left = None
            attempts.vain = retry_policy.VAIN_MAX  # so that it does not move again
            raise Repeat
        if retry_policy.tries_first_snapshot(code, has_locked=attempts.has_locked) and self._fits_first():
            return await self._as_first(call, attempts)
        return None

    def _fits_first(self) -> bool:
        """Return whether the transaction has left its first snapshot, and uses only definitions that exist there."""
        if self.first is None:
            return False
        reads = self._kept.keys | self.transaction.guards.reads.keys
        records = [
            at for (storage, key), at in reads.items() if storage == SYSTEM_NAMESPACE and key.startswith(NAMESPACE)
        ]
        return max(records, default=0) <= self.first.snapshot.revision

    async def _as_first(self, call: Call, attempts: Attempts) -> Result | None:
        """Run a failed statement on the first snapshot. If it succeeds there, programs expect 40001 from COMMIT."""
        assert self.first is not None
        transaction = self.transaction
        reads = transaction.guards.reads
        await attempts.undo_writes()
        self.first.hold()
        newer = transaction.snapshots.move(self.first)
        try:
            result = await attempts.statement(transaction, call)
            if attempts.is_checked:
                await lifecycle.finish_write(transaction, call, result, checks_unique=True)
        except Error:
            return None
        finally:
            transaction.snapshots.move(newer).release()
            transaction.guards.exchange(reads)
        self._is_doomed = self.must_fail = True
        return result

    async def _guard_asked(self, asked: AskedRows, attempts: Attempts, work: Work) -> None:
        """SKIP LOCKED asks for any free rows, so the others in its table may change."""
        skipping = {storage for storage, _, wait in asked.keys if wait == pb.RowLock.SKIP_LOCKED}
        self._forget(lambda storage: storage not in skipping)
        for (storage, _, _), keys in asked.keys.items():
            await self._guard_rows(storage, keys, work)
        for storage, written in self.transaction.writes.keys_since(attempts.mark).items():
            if storage in skipping:
                await self._guard_rows(storage, written, work)

    async def _check_asked(self, asked: AskedRows, work: Work) -> None:
        """Raise 40001 if a locked row is outdated. The client may act on it before COMMIT."""
        transaction = self.transaction
        read = transaction.guards.reads.keys
        for (storage, _, _), keys in asked.keys.items():
            guards: list[Any] = [Unchanged(storage, key, at) for key in keys if (at := read.get((storage, key)))]
            if len(keys) > MANY_ROWS:
                guards = [RangeUnchanged(storage, "", None, transaction.revision)]
            if not await transaction.guards.hold(work.turn, [guards]):
                raise changed_error(f"pairs in namespace {transaction.name(storage)} changed", transaction)

    async def before_commit(self, call: Call) -> None:
        if self.locker is not None and self.locker.is_overtaken:
            await self.locker.give_way(call.work)
        if not (self.is_alone or self.reads_comments):
            await harmless_conflicts.renew_now(self.transaction, call.work)

    def end(self) -> None:
        super().end()
        if self.first is not None:
            self.first.release()
            self.first = None


class ReadCommitted(Block):
    """Moves before each statement. It keeps the guards for written and locked rows, constraints and the catalog."""

    reads_committed = True

    def __init__(self, transaction: Transaction, locker: Locker | None) -> None:
        super().__init__(transaction, locker)
        transaction.guards.reads_committed = True
        self._records: dict[str, Any] = {}
        """The records of the tables as the writes have read them."""
        self._defined: set[str] = set()
        """The records that earlier statements have read and then written. No newer version may replace them."""
        self._anchor: SharedSnapshot | None = None
        """The snapshot of the first guard on an index. An index forgets changes that are older than all snapshots."""

    async def refresh(self, work: Work) -> None:
        transaction = self.transaction
        if transaction.failed or (newer := transaction.snapshots.newer()) is None:
            return
        ranges = [RangeUnchanged(*one, transaction.revision) for one in self._kept.ranges]
        try:
            if ranges and not await transaction.guards.hold(work.turn, [ranges]):
                raise changed_error("a namespace changed", transaction)
        except BaseException:
            newer.release()
            raise
        transaction.snapshots.move(newer).release()

    def try_refresh(self, newest: int) -> bool:
        snapshots = self.transaction.snapshots
        if newest == snapshots.current_at:
            return True
        if self._kept.ranges:
            return False
        if (newer := snapshots.newer()) is not None:
            snapshots.move(newer).release()
        return True

    async def write(self, call: Call, statement: Statement, *, is_checked: bool = True) -> Result:
        transaction = self.transaction
        transaction.guards.exchange(Reads())
        written = {*transaction.writes.writes, *transaction.writes.cleared}
        locks = 0 if self.locker is None else len(self.locker.taken)
        waits = self.waits
        result = await lifecycle.run(Attempts(self, call, statement, is_checked=is_checked))
        if self.waits != waits:
            await self._release_vanished(locks, call.work)
        await self._keep_reads(written)
        return result

    async def finish_at_once(
        self, call: Call, result: Result, mark: Mark, storages: Collection[str], earlier: Reads
    ) -> None:
        self._forget(SYSTEM_NAMESPACE.__eq__)
        await lifecycle.finish_write(self.transaction, call, result, checks_unique=True)
        written = self.transaction.writes.keys_since(mark)
        await self._take_locks(call, written)
        await self._guard(written, None, call.work)  # the snapshot is the newest, so these guards hold
        await self._keep_reads(storages)
        if self.locker is not None:
            self.locker.tentative.clear()

    async def _keep_reads(self, written: Collection[str]) -> None:
        """Add the guards of a statement to those for the commit. The earlier statements have ``written`` storages."""
        transaction = self.transaction
        reads = transaction.guards.exchange(Reads())
        for (storage, key), revision in reads.keys.items():
            if storage == SYSTEM_NAMESPACE and self._kept.keys.get((storage, key)) != revision:
                await self._keep_record(key, written)
        if catalog := transaction.writes.of(SYSTEM_NAMESPACE):
            self._defined.update([key for storage, key in reads.keys if storage == SYSTEM_NAMESPACE and key in catalog])
        if reads.indexes and self._anchor is None:
            self._anchor = transaction.share()
        self._kept.add(reads)

    async def _release_vanished(self, kept: int, work: Work) -> None:
        """Release the locks on rows that were deleted while the statement waited. Others may insert their keys."""
        transaction = self.transaction
        locker = self.locker
        assert locker is not None
        locker.tentative.clear()
        for name, _ in locker.taken[kept:]:
            await work.turn()
            kind, storage, key = name
            if kind != lock_modes.ROW or transaction.writes.write(storage, key) is not None:
                continue
            if await transaction.snapshot.get(storage, key) is None:
                locker.tentative.add(name)
        locker.release_tentative(kept)

    async def _keep_record(self, key: str, written: Collection[str]) -> None:
        """Remember a record that a statement has read. It replaces an older one if the earlier statements fit it."""
        old = self._records.get(key) if key.startswith(NAMESPACE) else None
        new = await self.transaction.snapshot.get(SYSTEM_NAMESPACE, key)
        if (SYSTEM_NAMESPACE, key) not in self._kept.keys:
            self._records[key] = new
        elif key in self._defined:
            return
        elif old and new and harmless_conflicts.is_harmless(self.transaction, key, old, new, written, self._kept):
            self._records[key] = new
            self._kept.keys[SYSTEM_NAMESPACE, key] = new.revision

    async def choose_guards(self, call: Call, attempts: Attempts) -> None:
        if not self._relies_on_rows(call, attempts):
            self._forget(SYSTEM_NAMESPACE.__eq__)

    async def recover(self, error: Error, call: Call, attempts: Attempts) -> Result | None:
        if self.locker is None or not retry_policy.waits_after_error(error.sqlstate):
            return None
        call.lane.asked_rows = None
        written = self.transaction.writes.keys_since(attempts.mark)
        locking = await self._take_locks(call, written)
        if not attempts.has_just_waited:
            return None
        self._forget(SYSTEM_NAMESPACE.__eq__)
        await self._guard(written, None, call.work)
        await self._confirm(locking, call.work)
        await self.refresh(call.work)
        raise Repeat

    async def lock(self, call: Call, attempts: Attempts) -> None:
        work = call.work
        written = self.transaction.writes.keys_since(attempts.mark)
        try:
            locking = await self._take_locks(call, written)
        except _Taken:
            await self.refresh(work)
            raise Repeat from None
        await self._guard(written, call.lane.asked_rows, work)
        guards_hold = await self._confirm(locking, work)
        if retry_policy.repeats_read_committed(
            attempts.vain,
            guards_hold=guards_hold,
            waited_after_reads=attempts.has_just_waited and not _only_inserts(call.request),
            asks_for_rows=call.lane.asked_rows is not None,
        ):
            await self.refresh(work)
            raise Repeat

    async def _confirm(self, locking: Locking | None, work: Work) -> bool:
        """Return whether the rows and unique values of an attempt are unchanged. If so, keep all its locks.

        The next attempt needs the same ones. If two waiters released them, they would pass them back and forth."""
        holds = await self.transaction.guards.hold(work.turn)
        if holds and locking is not None and locking.new_terms:
            holds = await self.transaction.guards.hold(work.turn, [locking.new_terms])
        if holds and self.locker is not None:
            self.locker.tentative.clear()
        return holds

    async def catch_up(self, attempts: Attempts, work: Work) -> None:
        await self.refresh(work)

    def _relies_on_rows(self, call: Call, attempts: Attempts) -> bool:
        """Return whether a statement checks rows itself, so that all its reads must stay guarded."""
        handler = handler_of(call.request)
        if handler.checks_rows or call.request.HasField("transaction"):  # COMMIT checks deferred constraints
            return True
        catalog = self.transaction.writes.of(SYSTEM_NAMESPACE)
        if not catalog or handler.copies_rows:
            return False
        keys = self.transaction.writes.keys_since(attempts.mark).get(SYSTEM_NAMESPACE, ())
        return any(key.startswith(NAMESPACE) for key in (catalog if keys is None else keys))

    async def _guard(self, written: Written, asked: AskedRows | None, work: Work) -> None:
        transaction = self.transaction
        for storage, keys in written.items():
            if storage != SYSTEM_NAMESPACE:
                await self._guard_rows(storage, keys, work)
        for (storage, mode), found in self._obstacles.items():
            if mode != lock_modes.OUTCOME:
                await self._guard_rows(storage, found, work)
        for (storage, mode, _), locked in () if asked is None else asked.keys.items():
            if mode != lock_modes.FOR_KEY_SHARE:
                await self._guard_rows(storage, locked, work)
                continue
            for key in locked:
                await work.turn()
                if transaction.writes.write(storage, key) is None:
                    transaction.guards.need_parent(Parent(storage, key))

    async def before_commit(self, call: Call) -> None:
        transaction = self.transaction
        if transaction.has_checks and (transaction.checks.deferred or transaction.checks.unvalidated):
            await self.refresh(call.work)
            await self.write(call, _check_deferred, is_checked=False)
        if self.locker is not None and self.locker.is_overtaken:
            await self.locker.give_way(call.work)
        transaction.guards.exchange(self._kept)
        await harmless_conflicts.renew_now(transaction, call.work, self._records)

    def back_to_savepoint(self) -> None:
        super().back_to_savepoint()
        if self._savepoints:  # others may now change the rows that are no longer locked
            kept = self._kept
            *sizes, ranges = self._savepoints[-1].reads
            kept.ranges = set(ranges)
            ordered: list[dict[Any, Any]] = [kept.keys, kept.indexes, kept.parents]
            for reads, size in zip(ordered, sizes, strict=True):
                while len(reads) > size:
                    reads.popitem()

    def end(self) -> None:
        super().end()
        if self._anchor is not None:
            self._anchor.release()
            self._anchor = None


def _only_inserts(request: pb.Request) -> bool:
    """Return whether a statement reads no rows. It is not repeated needlessly, because that would use up ids."""
    insert = request.insert
    reads = request.queries or insert.HasField("select") or insert.HasField("on_conflict") or insert.resolution
    return request.HasField("insert") and not reads


async def _check_deferred(transaction: Transaction, call: Call) -> Result:
    await on_demand.checking.check_deferred(transaction, call.work.turn)
    return Result()
