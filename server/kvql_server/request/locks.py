"""Keep the locks of a server in one table, with a fair queue for each, and find deadlocks (ADR 47).

Locks only decide who goes first. The guards of a commit keep the data right, also if a lock is lost or passed.

A *firm* lock lasts until it is released. Any other is *advice*: a waiter passes it when its holder has been idle for
``lock_idle_s``, when half of the waiter's time is over, or in a deadlock. Both then hold it.

A waiter sleeps until the lock changes, until it is cancelled, or until one of its times is over. Only the first ones
in a queue also wake when the holder of advice may have become idle.

If other servers use the store, ``distributed_locks`` shows their firm locks here, and ours there.

Use the table only in the event loop.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Container, Iterable, Iterator
from time import monotonic
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql_server.request.errors import Restart
from kvql_server.request.lock_modes import (
    ALL_ROWS,
    CONFLICTS,
    COUNT,
    EARLIER_WRITERS,
    OUTCOME,
    ROW,
    ROW_EXCLUSIVE,
    TABLE,
    WRITE_KEY,
    Name,
)
from kvql_server.system.figures import Figures
from kvql_server.system.logs import logger
from kvql_server.system.settings import Settings

if TYPE_CHECKING:
    import asyncio

    from kvql_server.request.distributed_locks.coordinator import Coordinator
    from kvql_server.request.running_request import Work
    from kvql_server.request.session_state import Lane
    from kvql_server.system.user_limits import Account

LOCK_BYTES: Final = 450
"""The estimated memory of one lock."""
_COMMIT_S: Final = 0.001
_FEW_HOLDERS: Final = 16
_TICK_S: Final = 0.001
"""The resolution of uvloop's timers. A shorter one would end at once."""
_ENDLESS_S: Final = Settings().statement_timeout_s
"""A waiter without a time limit passes advice as if it had this one."""


class AskedRows:
    """The rows that the locking clauses of a statement have returned. The executor locks them when it has run."""

    def __init__(self, locker: Locker | None) -> None:
        self.locker = locker
        self.keys: dict[tuple[str, int, int], dict[str, None]] = {}
        """The keys for each storage, mode and ``pb.RowLock.Wait``."""


class Wait:
    """A request in the queue of a lock."""

    def __init__(self, locker: Locker, name: Name, mode: int) -> None:
        self.locker = locker
        self.name = name
        self.mode = mode
        self.since_s = monotonic()
        self.passes_advice = False
        self.passes_queue = False
        self.must_restart = False
        self.closes_cycle = False
        """Whether it has turned out to be in a deadlock with sessions of other servers."""
        self.only: set[Locker] | None = None
        """The holders that count, if not all do. One that has released the lock does not count again."""
        self.woken: asyncio.Future[None] | None = None
        self.sleeps_until_s = math.inf

    async def sleep(self, loop: asyncio.AbstractEventLoop, until_s: float) -> None:
        """Sleep until ``wake`` is called, or until a monotonic time."""
        self.woken = loop.create_future()
        self.sleeps_until_s = until_s
        timer = None if until_s == math.inf else loop.call_later(max(_TICK_S, until_s - monotonic()), self.wake)
        try:
            await self.woken
        finally:
            if timer is not None:
                timer.cancel()

    def wake(self) -> None:
        if self.woken is not None and not self.woken.done():
            self.woken.set_result(None)


class LockTable:
    """All locks. ``idle_s`` is the time after which advice is passed, and ``number_of`` finds a locker's session."""

    def __init__(self, figures: Figures, idle_s: float, number_of: Callable[[Locker], int]) -> None:
        self.figures = figures
        self.idle_s = idle_s
        self.number_of = number_of
        self.holders: dict[Name, dict[Locker, int]] = {}
        """The modes that each locker holds. A firm one has a second bit, ``COUNT`` places higher."""
        self.queues: dict[Name, list[Wait]] = {}
        self.lockers: set[Locker] = set()
        """Those who hold or await a lock. Advisory locks of sessions do not count, because they stop no write."""
        self.unlocked: set[object] = set()
        """The commits under way that took no locks, because there were none."""
        self.shared: Coordinator | None = None
        """Set if other servers use the store."""

    def locker(self, lane: Lane) -> Locker:
        if lane.locker is None:
            lane.locker = Locker(self, lane.account)
        return lane.locker

    def has_others(self, lane: Lane) -> bool:
        """Return whether a write of this lane may have to wait."""
        return len(self.lockers) > (lane.locker in self.lockers)

    def stops(self, lane: Lane, storage: str, keys: Iterable[str], terms: Iterable[Name] = ()) -> bool:
        """Return whether writes that take no locks may meet one. They must then be carried out one by one."""
        table = (TABLE, storage, None)
        if table not in self.holders and table not in self.queues:
            return False
        is_free = self.locker(lane).is_free
        are_free = is_free(table, ROW_EXCLUSIVE) and all(is_free((ROW, storage, key), WRITE_KEY) for key in keys)
        return not (are_free and all(is_free(term, WRITE_KEY) for term in terms))

    async def await_unlocked(self, work: Work) -> None:
        """Wait for the commits that began before the caller's locks, and may still change its rows."""
        import asyncio

        earlier = set(self.unlocked)
        while not earlier.isdisjoint(self.unlocked):
            await asyncio.sleep(_COMMIT_S)
            work.check()

    def holding(self, wait: Wait) -> list[Locker]:
        """Return the holders for which a request must wait."""
        against = CONFLICTS[wait.mode]
        idle_before_s = monotonic() - self.idle_s
        holders = self.holders.get(wait.name, {})
        if wait.only is not None:
            holders = {other: modes for other, modes in holders.items() if other in wait.only and modes & against}
            wait.only = set(holders)
        return [
            other
            for other, modes in holders.items()
            if other is not wait.locker
            and modes & against
            and (modes >> COUNT & against or not (wait.passes_advice or other.is_idle(idle_before_s)))
        ]

    def ahead(self, wait: Wait) -> Iterator[Locker]:
        """Yield the earlier waiters that a request must not overtake."""
        for other in () if wait.passes_queue else self.queues.get(wait.name, ()):
            if other is wait:
                return
            if other.mode & CONFLICTS[wait.mode]:
                yield other.locker

    def blockers(self, wait: Wait) -> list[Locker]:
        return [*self.holding(wait), *self.ahead(wait)]

    def is_blocked(self, wait: Wait) -> bool:
        return any(self.ahead(wait)) or bool(self.holding(wait))

    def wake(self, name: Name) -> None:
        """Wake the waiters that can go on after a change of a lock, or that can do so earlier than they expect."""
        earlier = 0  # the modes of the waiters ahead
        for wait in self.queues.get(name, ()):
            is_first = wait.passes_queue or not earlier & CONFLICTS[wait.mode]
            if is_first and self.passable_s(wait) < wait.sleeps_until_s:
                wait.wake()
            earlier |= wait.mode

    def dequeue(self, wait: Wait) -> None:
        if wait.locker.wait is wait:
            wait.locker.wait = None
        queue = self.queues[wait.name]
        queue.remove(wait)
        if not queue:
            del self.queues[wait.name]
        self.wake(wait.name)

    def passable_s(self, wait: Wait) -> float:
        """Return the earliest time at which a request can pass the present holders. It is infinite for a firm lock."""
        against = CONFLICTS[wait.mode]
        now_s = monotonic()
        passable_s = -math.inf
        for other in self.holding(wait):
            if other.modes(wait.name) >> COUNT & against:
                return math.inf
            idle_since_s = other.idle_since_s if other.wait is None else now_s
            passable_s = max(passable_s, min(idle_since_s, now_s) + self.idle_s)
        return passable_s

    def deadlock(self, start: Wait) -> list[Wait]:
        """Return the waits of a cycle through ``start``, if any. End a cycle that only the order of a queue causes."""
        while cycle := self._cycle(start):
            following = [*cycle[1:], start]
            queued = [one for one, after in zip(cycle, following, strict=True) if after.locker not in self.holding(one)]
            if not queued:
                break
            queued[0].passes_queue = True
            queued[0].wake()
        return cycle

    def _cycle(self, start: Wait) -> list[Wait]:
        seen = {start}
        paths = [[start]]
        while paths:
            path = paths.pop()
            for other in self.blockers(path[-1]):
                if other.wait is start:
                    return path
                if other.wait is not None and other.wait not in seen and not other.wait.must_restart:
                    seen.add(other.wait)
                    paths.append([*path, other.wait])
        return []


class Locker:
    """The locks of one lane."""

    def __init__(self, table: LockTable, account: Account | None) -> None:
        self.table = table
        self._account = account
        self.taken: list[tuple[Name, int]] = []
        """The locks of the transaction in their order, each with the bits that it has added."""
        self.rows: dict[str, int] = {}
        """The number of writes for which rows were locked, by storage."""
        self.covered: dict[str, set[str] | None] = {}
        """The keys for which its locks ALL_ROWS stand, by storage. None stands for too many to list."""
        self.tentative: set[Name] = set()
        """The terms and new rows of the running attempt. The next one may not need them, and others may wait."""
        self.lasting = 0
        """The number of locks that outlive the transaction."""
        self.wait: Wait | None = None
        self.waits = 0
        """The number of waits so far that lasted until the lock was free."""
        self.idle_since_s = math.inf
        self.is_overtaken = False
        """Whether a firm lock has passed one of these."""
        self.can_restart = False
        """Whether the running statement handles ``Restart``."""
        self.deadlock_code = errors.DEADLOCK
        self.timeout_s: Callable[[], float] = float
        """Returns the session's ``lock_timeout``, or 0."""
        self.before_wait: Callable[[], None] | None = None
        self.drop_lasting: Callable[[], None] | None = None
        """Lets the session release all locks that outlive the transaction."""

    @property
    def title(self) -> str:
        return f"session {self.table.number_of(self)}"

    @property
    def remedy(self) -> str:
        return f"run SHOW SESSIONS for details; to roll back the blocking session: CANCEL {self.table.number_of(self)}"

    @property
    def bytes(self) -> int:
        return (len(self.taken) + self.lasting) * LOCK_BYTES

    def is_idle(self, before_s: float) -> bool:
        return self.wait is None and self.idle_since_s <= before_s

    def modes(self, name: Name) -> int:
        holders = self.table.holders.get(name)
        return 0 if holders is None else holders.get(self, 0)

    def is_free(self, name: Name, mode: int) -> bool:
        """Return whether nobody else holds or awaits a conflicting lock, be it only advice."""
        against = CONFLICTS[mode]
        holders = self.table.holders.get(name, {})
        # hundreds may hold the lock on a table, but in few different modes
        if len(holders) <= _FEW_HOLDERS or any(modes & against for modes in set(holders.values())):
            for other, modes in holders.items():
                if modes & against and other is not self:
                    return False
        queue = self.table.queues.get(name)
        return queue is None or self in holders or not any(wait.mode & against for wait in queue)

    def covering(self, storage: str, key: str) -> Locker | None:
        """Return the other locker whose lock on the table stands for one on this row."""
        for other, modes in self.table.holders.get((TABLE, storage, None), {}).items():
            if modes & ALL_ROWS and other is not self and not self.modes((ROW, storage, key)):
                keys = other.covered.get(storage)
                return other if keys is None or key in keys else None
        return None

    def is_row_free(self, storage: str, key: str, mode: int) -> bool:
        return self.is_free((ROW, storage, key), mode) and self.covering(storage, key) is None

    def try_take(self, name: Name, mode: int, *, is_firm: bool, lasts: bool = False) -> bool:
        """Take a lock if it is free. One that ``lasts`` needs ``drop``. Raise 53400 if the user has no memory left."""
        if name in self.table.holders or name in self.table.queues:
            if self.modes(name) & (mode << COUNT if is_firm else mode):
                return True
            if not self.is_free(name, mode):
                return False
        self._grant(name, mode, is_firm, lasts)
        return True

    def _grant(self, name: Name, mode: int, is_firm: bool, lasts: bool) -> None:
        if mode == OUTCOME:
            return
        if self._account is not None:
            self._account.take(LOCK_BYTES)
        holders = self.table.holders.setdefault(name, {})
        before = holders.get(self, 0)
        after = holders[self] = before | (mode | mode << COUNT if is_firm else mode)
        if lasts:
            self.lasting += 1
        else:
            self.taken.append((name, after ^ before))
            self.table.lockers.add(self)
        if is_firm and self.table.shared is not None:
            self.table.shared.granted(self, (name, mode))

    async def confirm(self, work: Work) -> bool:
        """Let the new firm locks hold on all servers. Call this before the client can rely on them.

        Return False if another server was faster. Those of the transaction are then released, and the caller must drop
        the lasting ones. The next attempt finds the other holder in the table."""
        return self.table.shared is None or await self.table.shared.confirm(self, work)

    async def take(self, name: Name, mode: int, work: Work, *, is_firm: bool, lasts: bool = False) -> None:
        """Wait for a lock, and take it."""
        if self.try_take(name, mode, is_firm=is_firm, lasts=lasts):
            return
        wait = Wait(self, name, mode)
        wait.passes_queue = bool(self.modes(name))  # those in the queue may be waiting for this locker
        if self.table.is_blocked(wait):
            await self._queue(wait, work)
        for other in self.rivals(name, mode) if is_firm else ():
            other.is_overtaken = True
        self._grant(name, mode, is_firm, lasts)

    async def await_free(self, name: Name, mode: int, work: Work) -> bool:
        """Wait as for a lock, but do not take it. Return whether there was a wait."""
        kept = len(self.taken)
        waits = self.waits
        if not self.is_free(name, mode):
            await self.take(name, mode, work, is_firm=False)
            self.release(kept)
        return self.waits != waits

    async def await_writers(self, table: Name, work: Work) -> None:
        """Wait for the end of the transactions that have written a table so far. Nobody queues behind this wait."""
        wait = Wait(self, table, EARLIER_WRITERS)
        wait.only = set(self.rivals(table, EARLIER_WRITERS))
        wait.passes_queue = True
        if self.table.is_blocked(wait):
            await self._queue(wait, work)

    async def give_way(self, work: Work) -> None:
        """Wait for the firm locks that have passed those of this transaction. Call this before it commits."""
        self.is_overtaken = False
        for name, mode in self.taken:
            await work.turn()
            if mode in CONFLICTS:
                wait = Wait(self, name, mode)
                wait.passes_advice = wait.passes_queue = True
                if self.table.is_blocked(wait):
                    await self._queue(wait, work)

    async def _queue(self, wait: Wait, work: Work) -> None:
        table = self.table
        if self.before_wait is not None:
            self.before_wait()
        if work.on_wait is not None and not work.on_wait():
            wait.passes_advice = wait.passes_queue = True
        table.queues.setdefault(wait.name, []).append(wait)
        table.lockers.add(self)
        self.wait = wait
        if table.shared is not None:
            table.shared.begin_wait(wait)
        try:
            self._check_deadlock(wait)
            await self._sleep(wait, work)
        finally:
            table.dequeue(wait)
            if not self.taken:
                table.lockers.discard(self)
            if table.shared is not None:
                table.shared.end_wait(wait)
            table.figures.lock_waits.add(monotonic() - wait.since_s)
        # A request that has passed the queue at once has missed nothing. Repeating its statement would never end.
        if wait.woken is not None and not self.rivals(wait.name, wait.mode):
            self.waits += 1

    def _check_deadlock(self, wait: Wait) -> None:
        """End each cycle as gently as possible. Without explicit locks, programs expect 40001 only from COMMIT."""
        is_awaited = any(map(self.modes, self.table.queues))
        while is_awaited and (cycle := self.table.deadlock(wait)):
            harmless = [one for one in cycle if one.locker.can_restart and not one.locker.lasting]
            if harmless:
                harmless[0].must_restart = True
                harmless[0].wake()
                if harmless[0] is wait:
                    return
            elif patient := [one for one in cycle if not one.passes_advice]:
                patient[0].passes_advice = True
                patient[0].wake()
            else:
                self.table.figures.deadlocks += 1
                chain = ", which waits for ".join([one.locker.title for one in (*cycle[1:], wait)])
                message = f"deadlock detected: {self.title} waits for {chain}"
                logger("kvql.server").warning("%s", message)
                raise errors.error(
                    self.deadlock_code,
                    message,
                    hint="roll back and run the transaction again; to avoid this, always write rows in the same order",
                )

    async def _sleep(self, wait: Wait, work: Work) -> None:
        import asyncio

        loop = asyncio.get_running_loop()
        ends_s = wait.since_s + (self.timeout_s() or math.inf)
        left_s = work.left_s
        advice_ends_s = wait.since_s + (_ENDLESS_S if left_s is None else left_s) / 2
        on_cancel = work.on_cancel

        def cancel() -> None:
            loop.call_soon_threadsafe(wait.wake)
            if on_cancel is not None:
                on_cancel()

        work.on_cancel = cancel
        try:
            while not wait.must_restart and self.table.is_blocked(wait):
                self._check_limits(wait, work, ends_s)
                await wait.sleep(loop, self._next_look_s(wait, work, ends_s, advice_ends_s))
                wait.passes_advice |= monotonic() > advice_ends_s
                if wait.closes_cycle:
                    wait.closes_cycle = False
                    self._check_deadlock(wait)
        finally:
            work.on_cancel = on_cancel
        if wait.must_restart:
            raise Restart

    def _check_limits(self, wait: Wait, work: Work, ends_s: float) -> None:
        try:
            work.check()
        except errors.Error as e:
            raise e if work.cancelled else self.refusal(wait.name, wait.mode, e.message, e.sqlstate) from None
        if monotonic() >= ends_s:
            raise self.refusal(wait.name, wait.mode, "canceling statement due to lock timeout")

    def _next_look_s(self, wait: Wait, work: Work, ends_s: float, advice_ends_s: float) -> float:
        """Return the time at which a waiter must wake by itself."""
        times_s = [ends_s]
        if not work.is_done and (left_s := work.left_s) is not None:
            times_s.append(monotonic() + left_s)
        if not wait.passes_advice:
            times_s.append(advice_ends_s)
        if not any(self.table.ahead(wait)):
            times_s.append(self.table.passable_s(wait))
        return min(times_s)

    def rivals(self, name: Name, mode: int) -> list[Locker]:
        holders = self.table.holders.get(name, {})
        return [other for other, modes in holders.items() if other is not self and modes & CONFLICTS[mode]]

    def refusal(self, name: Name, mode: int, message: str, sqlstate: str = errors.LOCK_NOT_AVAILABLE) -> errors.Error:
        """Return the error for a lock that is not free. It names the session in the way."""
        holders = self.rivals(name, mode)
        if name[0] == ROW and (large := self.covering(name[1], name[2])) is not None:
            holders.append(large)
        other = holders[0] if holders else self.table.queues[name][0].locker
        what = "holds the lock" if holders else "is ahead in the queue for the lock"
        return errors.error(sqlstate, f"{message}: {other.title} {what}", hint=other.remedy)

    def release(self, kept: int = 0) -> None:
        """Release the locks of the transaction, except for the first ones."""
        while len(self.taken) > kept:
            self._remove(*self.taken.pop())
        if not self.taken:
            self.table.lockers.discard(self)
            self.is_overtaken = False
            self.rows.clear()
            self.covered.clear()
            self.tentative.clear()

    def release_tentative(self, kept: int) -> None:
        """Release the ``tentative`` locks, unless they are among the first ones."""
        names = self.tentative
        later = self.taken[kept:]
        self.taken[kept:] = [one for one in later if one[0] not in names]
        for name, bits in later:
            if name in names:
                self._remove(name, bits)

    def release_firm(self, locks: Container[tuple[Name, int]]) -> None:
        """Release some firm locks that the running statement has taken for the transaction."""
        taken = self.taken
        self.taken = []
        for name, bits in taken:
            if (name, bits >> COUNT) in locks:
                self._remove(name, bits)
            else:
                self.taken.append((name, bits))
        if not self.taken:
            self.release()

    def drop(self, name: Name, mode: int) -> None:
        """Release a lock that was taken with ``lasts``."""
        self.lasting -= 1
        self._remove(name, mode | mode << COUNT)

    def _remove(self, name: Name, bits: int) -> None:
        table = self.table
        holders = table.holders[name]
        if holders[self] != bits:
            holders[self] ^= bits
        elif len(holders) > 1:
            del holders[self]
        else:
            del table.holders[name]
        if self._account is not None:
            self._account.give_back(LOCK_BYTES)
        if table.shared is not None and bits >> COUNT:
            table.shared.released(self, (name, bits >> COUNT))
        if name in table.queues:
            table.wake(name)
