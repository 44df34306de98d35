"""Run the statements between BEGIN and COMMIT: lock what each has written, and repeat it if that has changed (ADR 47).

A statement first runs without locks. If its guards no longer hold when it has its locks, it is undone, and runs again
on a newer snapshot. The two levels of isolation differ in when the snapshot may move, and in the guards that they keep.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from kvql import errors
from kvql.errors import Error
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import NAMESPACE
from kvql_server.engines.base import SYSTEM_NAMESPACE, IndexUnchanged, NoDuplicates, RangeUnchanged, Unchanged
from kvql_server.executor import renewing
from kvql_server.executor.locking import MANY_ROWS, Locking, Obstacles, Written, obstacles_of
from kvql_server.request import lock_modes
from kvql_server.request.context import Call, Lane, Statement, Work
from kvql_server.request.errors import Restart
from kvql_server.request.locks import ONE_SERVER, AskedRows, Locker
from kvql_server.transaction import Transaction
from kvql_server.transaction.conflicts import changed_error
from kvql_server.transaction.guards import Parent, Reads
from kvql_server.transaction.interfaces import SharedSnapshot
from kvql_server.transaction.write_set import PAGE_WRITES, Mark

Finish = Callable[[Transaction, Call, Result], Awaitable[None]]
"""Checks the constraints after a statement, and counts its changes."""
_VAIN_MAX: Final = 3
"""The number of attempts without a wait or a new lock after which a statement leaves the decision to the commit."""


class _Attempts:
    """The state of one statement, and all that is needed to undo an attempt."""

    def __init__(self, transaction: Transaction, lane: Lane, locker: Locker | None) -> None:
        self._transaction = transaction
        self._lane = lane
        self._locker = locker
        self._waits = 0 if locker is None else locker.waits
        self._taken = dict(lane.taken)
        self._deferred = transaction.checks.deferred if transaction.has_checks else {}
        self._built = len(transaction.indexes.built)
        self._undo_effects = None if lane.mark_effects is None else lane.mark_effects()
        self.mark: Mark = transaction.writes.mark()
        self._is_renewed = False
        self.vain = 0
        self.left: SharedSnapshot | None = None
        """The snapshot with which the statement began, if a serializable transaction has moved."""

    @property
    def has_waited(self) -> bool:
        return self._lane.has_waited if self._locker is None else self._locker.waits != self._waits

    @property
    def has_built(self) -> bool:
        """Whether the attempt has built a unique index, which has not seen the later commits."""
        return any(index.unique for index in self._transaction.indexes.built[self._built :])

    async def undo(self, work: Work) -> None:
        transaction = self._transaction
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
        self._transaction.writes.forget()
        self._lane.asked_rows = None
        if self.left is not None:
            self.left.release()


class _Savepoint(NamedTuple):
    locks: int
    reads: Any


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
    async def write(self, call: Call, statement: Statement, finish: Finish) -> Result:
        """Carry out a statement that writes or locks."""

    @abstractmethod
    async def before_commit(self, call: Call) -> None:
        """Give the transaction the guards for its commit."""

    @abstractmethod
    async def _attempt(self, call: Call, statement: Statement, finish: Finish, attempts: _Attempts) -> Result | None:
        """Run a statement once, and take its locks. Return None if it must be undone and run again."""

    @abstractmethod
    async def _catch_up(self, attempts: _Attempts, work: Work) -> None:
        """Choose the snapshot for a statement that has stopped to wait."""

    @property
    def _waits(self) -> int:
        return 0 if self.locker is None else self.locker.waits

    async def _repeat(self, call: Call, statement: Statement, finish: Finish) -> Result:
        locker = self.locker
        attempts = _Attempts(self.transaction, call.lane, locker)
        if call.request.locks_rows:
            statement = with_all_rows(statement, locker)
        try:
            while True:
                locks = 0 if locker is None else len(locker.taken)
                waits = self._waits
                call.work.saw(self.transaction.revision)
                try:
                    result = await self._attempt(call, statement, finish, attempts)
                except Restart:
                    result = None
                    await self._catch_up(attempts, call.work)
                if result is not None:
                    if self.first is None and not (attempts.has_waited or call.request.locks_rows):
                        self.first = attempts.left
                        attempts.left = None
                    return result
                if locker is not None:
                    locker.release_tentative(locks)
                if locker is None or (len(locker.taken) == locks and locker.waits == waits):
                    attempts.vain += 1
                await attempts.undo(call.work)
        finally:
            attempts.end()

    async def _lock(self, call: Call, written: Written, whole: Collection[str] = ()) -> Locking | None:
        """Take the locks of an attempt. Raise ``_Taken`` if SKIP LOCKED has chosen a row that is locked by now."""
        if self.locker is None:
            return None
        locking = Locking(self.transaction, call, self.locker, is_firm=self.reads_committed)
        if call.lane.asked_rows is not None and not await locking.asked(call.lane.asked_rows):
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
        self._savepoints.append(_Savepoint(0 if self.locker is None else len(self.locker.taken), reads))

    def keep_savepoints(self, count: int) -> None:
        del self._savepoints[count:]

    def back_to_savepoint(self) -> None:
        """Release the locks since the last savepoint, or all. An error does this too: nothing else can follow it."""
        if self.locker is not None:
            self.locker.release(self._savepoints[-1].locks if self._savepoints else 0)

    def end(self) -> None:
        self.transaction.on_abandon = None
        if self.locker is not None:
            self.locker.release()
            self.locker.deadlock_code = errors.DEADLOCK


class _Taken(Exception):
    """Another transaction was faster to lock a row that SKIP LOCKED has chosen."""


def with_all_rows(statement: Statement, locker: Locker | None) -> Statement:
    """Return a statement that records the rows of its locking clauses in ``Lane.asked_rows``."""
    from kvql_server.statements.write.sequences import whole

    undo_effects: Callable[[], None] | None = None

    async def recording(transaction: Transaction, call: Call) -> Result:
        nonlocal undo_effects
        lane = call.lane
        if undo_effects is not None:  # the statement runs again
            undo_effects()
        undo_effects = None if lane.mark_effects is None else lane.mark_effects()
        asked = lane.asked_rows = AskedRows(locker)
        result = await whole(await statement(transaction, call), call)
        if lane.await_wanted is not None and await lane.await_wanted(call.work):
            raise Restart
        if asked.keys and not call.engine.abilities.is_only_server:
            result.notices.append(ONE_SERVER)
        return result

    return recording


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
                await renewing.renew(transaction, newer.snapshot, work)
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

    async def write(self, call: Call, statement: Statement, finish: Finish) -> Result:
        transaction = self.transaction
        self._kept = transaction.guards.exchange(Reads())
        try:
            return await self._repeat(call, statement, finish)
        finally:  # also after an error, which tells the client something about the data
            self._kept.add(transaction.guards.exchange(self._kept))
            transaction.writing.widen_guards()
            self._kept = Reads()
            self.should_move |= call.request.locks_rows

    async def _attempt(self, call: Call, statement: Statement, finish: Finish, attempts: _Attempts) -> Result | None:
        transaction = self.transaction
        try:
            result = await statement(transaction, call)
            if call.lane.asked_rows is not None:
                await self._guard_asked(call.lane.asked_rows, attempts, call.work)
            await finish(transaction, call, result)
        except Error as e:
            if await self._is_premature(e, call, attempts):
                return None
            if self._may_be_new(e, call, attempts) and (old := await self._as_first(call, statement, finish, attempts)):
                return old
            raise
        written = transaction.writes.keys_since(attempts.mark)
        ranges = transaction.guards.reads.ranges
        try:  # any other write to a table that the statement has scanned would fail this transaction
            locking = await self._lock(call, written, [one for one in written if (one, "", None) in ranges])
        except _Taken:
            attempts.vain = 0
            return None
        if not (transaction.writes or call.lane.asked_rows or (attempts.has_waited and self._obstacles)):
            return result
        holds = await transaction.guards.hold(call.work.turn)
        if holds and locking is not None and attempts.has_waited:
            holds = not attempts.has_built and await transaction.guards.hold(call.work.turn, [locking.new_terms])
            self.should_move = True
        if not holds and await self._move_within(attempts, call.work):
            return None
        if not holds and call.lane.asked_rows is not None:
            await self._check_asked(call.lane.asked_rows, call.work)
        return result

    async def _catch_up(self, attempts: _Attempts, work: Work) -> None:
        await self._move_within(attempts, work)

    async def _move_within(self, attempts: _Attempts, work: Work) -> bool:
        """Move in the middle of a statement, whose own reads do not count."""
        if attempts.vain >= _VAIN_MAX:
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

    async def _is_premature(self, error: Error, call: Call, attempts: _Attempts) -> bool:
        """Return whether a statement that has failed should run again, and choose its snapshot."""
        has_locked = attempts.has_waited or call.request.locks_rows
        if attempts.left is None:  # the parent may be newer than the snapshot. Without a lock, programs expect 23503
            if not has_locked or error.sqlstate != errors.FOREIGN_KEY_VIOLATION:
                return False
            return not await self.transaction.guards.hold(call.work.turn) and await self._move_within(
                attempts, call.work
            )
        if has_locked or error.sqlstate in (errors.CANCELLED, errors.LIMIT):
            return False
        # Only the move has caused this error. Programs expect 40001 from COMMIT instead, so go back.
        self.transaction.snapshots.move(attempts.left).release()
        attempts.left = None
        attempts.vain = _VAIN_MAX
        return True

    def _may_be_new(self, error: Error, call: Call, attempts: _Attempts) -> bool:
        """Return whether the move of an earlier statement may have caused a wrong value or a broken constraint."""
        if (
            self.first is None
            or error.sqlstate[:2] not in ("22", "23")
            or attempts.has_waited
            or call.request.locks_rows
        ):
            return False
        reads = self._kept.keys | self.transaction.guards.reads.keys
        records = [
            at for (storage, key), at in reads.items() if storage == SYSTEM_NAMESPACE and key.startswith(NAMESPACE)
        ]
        return max(records, default=0) <= self.first.snapshot.revision  # otherwise the writes do not fit that snapshot

    async def _as_first(self, call: Call, statement: Statement, finish: Finish, attempts: _Attempts) -> Result | None:
        """Run a failed statement on the first snapshot. If it succeeds there, programs expect 40001 from COMMIT."""
        assert self.first is not None
        transaction = self.transaction
        reads = transaction.guards.reads
        await attempts.undo(call.work)
        self.first.hold()
        newer = transaction.snapshots.move(self.first)
        try:
            result = await statement(transaction, call)
            await finish(transaction, call, result)
        except Error:
            return None
        finally:
            transaction.snapshots.move(newer).release()
            transaction.guards.exchange(reads)
        self._is_doomed = self.must_fail = True
        return result

    async def _guard_asked(self, asked: AskedRows, attempts: _Attempts, work: Work) -> None:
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
                raise changed_error(f"pairs of namespace {transaction.name(storage)} changed", transaction)

    async def before_commit(self, call: Call) -> None:
        if self.locker is not None and self.locker.is_overtaken:
            await self.locker.give_way(call.work)
        if not (self.is_alone or self.reads_comments):
            await renewing.renew_now(self.transaction, call.work)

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

    async def write(self, call: Call, statement: Statement, finish: Finish) -> Result:
        transaction = self.transaction
        transaction.guards.exchange(Reads())
        written = {*transaction.writes.writes, *transaction.writes.cleared}
        locks = 0 if self.locker is None else len(self.locker.taken)
        waits = self._waits
        result = await self._repeat(call, statement, finish)
        if self._waits != waits:
            await self._release_vanished(locks, call.work)
        reads = transaction.guards.exchange(Reads())
        for (storage, key), revision in reads.keys.items():
            if storage == SYSTEM_NAMESPACE and self._kept.keys.get((storage, key)) != revision:
                await self._keep_record(key, written)
        if catalog := transaction.writes.of(SYSTEM_NAMESPACE):
            self._defined.update([key for storage, key in reads.keys if storage == SYSTEM_NAMESPACE and key in catalog])
        if reads.indexes and self._anchor is None:
            self._anchor = transaction.share()
        self._kept.add(reads)
        return result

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
        elif old and new and renewing.is_harmless(self.transaction, key, old, new, written, self._kept):
            self._records[key] = new
            self._kept.keys[SYSTEM_NAMESPACE, key] = new.revision

    async def _attempt(self, call: Call, statement: Statement, finish: Finish, attempts: _Attempts) -> Result | None:
        transaction = self.transaction
        work = call.work
        waits = self._waits
        try:
            result = await statement(transaction, call)
            if not self._relies_on_rows(call, attempts):
                self._forget(SYSTEM_NAMESPACE.__eq__)
            await finish(transaction, call, result)
        except Error as e:
            if not e.sqlstate.startswith("23") or self.locker is None:
                raise
            # the cause may be a row that another transaction is about to change
            call.lane.asked_rows = None
            written = transaction.writes.keys_since(attempts.mark)
            locking = await self._lock(call, written)
            if self._waits == waits:
                raise
            self._forget(SYSTEM_NAMESPACE.__eq__)
            await self._guard(written, None, work)
            await self._confirm(locking, work)
            return await self._again(work)
        written = transaction.writes.keys_since(attempts.mark)
        try:
            locking = await self._lock(call, written)
        except _Taken:
            return await self._again(work)
        await self._guard(written, call.lane.asked_rows, work)
        holds = await self._confirm(locking, work)
        if self._waits != waits and not _only_inserts(call.request):
            return await self._again(work)
        if holds or (attempts.vain >= _VAIN_MAX and call.lane.asked_rows is None):
            return result
        return await self._again(work)

    async def _confirm(self, locking: Locking | None, work: Work) -> bool:
        """Return whether the rows and unique values of an attempt are unchanged. If so, keep all its locks.

        The next attempt needs the same ones. If two waiters released them, they would pass them back and forth."""
        holds = await self.transaction.guards.hold(work.turn)
        if holds and locking is not None and locking.new_terms:
            holds = await self.transaction.guards.hold(work.turn, [locking.new_terms])
        if holds and self.locker is not None:
            self.locker.tentative.clear()
        return holds

    async def _again(self, work: Work) -> Result | None:
        await self.refresh(work)
        return None

    async def _catch_up(self, attempts: _Attempts, work: Work) -> None:
        await self.refresh(work)

    def _relies_on_rows(self, call: Call, attempts: _Attempts) -> bool:
        """Return whether a statement checks rows itself, so that all its reads must stay guarded."""
        command = call.request.WhichOneof("command")
        if command in ("set_constraints", "transaction", "restore_revision"):
            return True
        catalog = self.transaction.writes.of(SYSTEM_NAMESPACE)
        if not catalog or command in ("create_namespace", "create_view", "refresh_view"):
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
            await self.write(call, _check_deferred, _nothing)
        if self.locker is not None and self.locker.is_overtaken:
            await self.locker.give_way(call.work)
        transaction.guards.exchange(self._kept)
        await renewing.renew_now(transaction, call.work, self._records)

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
    from kvql_server.statements.constraints.checking import check_deferred

    await check_deferred(transaction, call.work.turn)
    return Result()


async def _nothing(transaction: Transaction, call: Call, result: Result) -> None:
    """Do nothing, because a check writes no rows."""
