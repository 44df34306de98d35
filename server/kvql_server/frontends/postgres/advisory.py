"""Take advisory locks for a session. Tools for migrations exclude each other with them.

A function cannot wait, so it only notes the lock that it wants. The statement waits before it sends the row.
One that also locks rows must wait before it locks them: it *reserves* the advisory locks, and runs again.
If other servers use the store, every statement goes that way (``executor.across_servers``).
"""

from __future__ import annotations

from collections import Counter
from typing import Final, NamedTuple

from kvql import errors
from kvql_server.request import lock_modes
from kvql_server.request.context import Call
from kvql_server.request.locks import Locker
from kvql_server.request.running_request import Work
from kvql_server.request.session_state import Lane

LOCKS_MAX: Final = 1_000


class _Lock(NamedTuple):
    name: lock_modes.Name
    is_shared: bool
    lasts: bool
    """Whether the lock outlives the transaction."""

    @property
    def mode(self) -> int:
        if self.lasts:
            return lock_modes.SESSION_SHARE if self.is_shared else lock_modes.SESSION_EXCLUSIVE
        return lock_modes.SHARE if self.is_shared else lock_modes.EXCLUSIVE

    @property
    def reserved_mode(self) -> int:
        return lock_modes.RESERVED_SHARE if self.is_shared else lock_modes.RESERVED_EXCLUSIVE


def _too_many() -> errors.Error:
    return errors.error(errors.LIMIT, f"too many advisory locks (the limit is {LOCKS_MAX:,} per session)")


class Locks:
    """The advisory locks of one session. Use them in the event loop."""

    def __init__(self, lane: Lane, locker: Locker) -> None:
        self._lane = lane
        self.locker = locker
        locker.drop_lasting = self.release_all
        self.held: Counter[_Lock] = Counter()
        """How often each lock that outlives the transaction was taken."""
        self.wanted: list[_Lock] = []
        self._of_transaction: set[_Lock] = set()
        self._reserved: set[tuple[lock_modes.Name, int]] = set()

    def _try(self, lock: _Lock) -> bool:
        is_taken = self.locker.try_take(lock.name, lock.mode, is_firm=True, lasts=lock.lasts)
        if is_taken:
            self._count(lock)
        return is_taken

    def _count(self, lock: _Lock) -> None:
        if lock.lasts:
            self.held[lock] += 1
        else:
            self._of_transaction.add(lock)
        if self._lane.block is not None:
            self._lane.block.should_move = True

    def carry_out(self, name: str, call: Call, key: tuple[int, ...]) -> bool | str:
        """Compute the function with this name, such as ``pg_try_advisory_xact_lock_shared``."""
        if not call.engine.abilities.is_only_server and call.lane.asked_rows is None:
            message = f"{name} is not supported inside a view if several servers use the store"
            raise errors.error(errors.NOT_SUPPORTED, message, hint="call the function directly in your query")
        call.work.check()
        lock = _Lock((lock_modes.ADVISORY, "", key), "shared" in name, "xact" not in name)
        if "unlock" in name:
            was_held = lock in self.held
            self.release(Counter([lock]))
            return was_held
        if len(self.held) + len(self._of_transaction) + len(self.wanted) >= LOCKS_MAX:
            raise _too_many()
        if "try" in name:
            return self._try(lock)
        if self.wanted or not self._try(lock):
            self.wanted.append(lock)
        return ""

    async def wait(self, work: Work) -> None:
        """Take the wanted locks."""
        while self.wanted:
            await work.turn()
            lock = self.wanted.pop(0)
            await self.locker.take(lock.name, lock.mode, work, is_firm=True, lasts=lock.lasts)
            self._count(lock)

    async def reserve(self, work: Work) -> bool:
        """Wait for the wanted locks, and reserve them until ``end_statement``. Return whether any is wanted."""
        wanted = self.wanted
        self.wanted = []
        for lock in wanted:
            await work.turn()
            if len(self._reserved) >= LOCKS_MAX:
                raise _too_many()
            await self.locker.take(lock.name, lock.reserved_mode, work, is_firm=True, lasts=True)
            self._reserved.add((lock.name, lock.reserved_mode))
        return bool(wanted)

    def end_statement(self) -> None:
        while self._reserved:
            self.locker.drop(*self._reserved.pop())

    def release(self, locks: Counter[_Lock]) -> None:
        rest = self.held - locks
        for lock in self.held.keys() - rest.keys():
            self.locker.drop(lock.name, lock.mode)
        self.held = rest

    def release_all(self) -> None:
        """Release the locks that outlive transactions."""
        self.release(self.held)

    def end_transaction(self) -> None:
        self._of_transaction.clear()
        self.locker.release()
