"""Keep the advisory locks of a server, with which tools for migrations exclude each other.

A function cannot wait, so it only notes the lock that it wants. The statement waits before it sends the row.
"""

from __future__ import annotations

import asyncio
import threading
from collections import Counter
from itertools import product
from time import monotonic
from typing import Final, NamedTuple

from kvql import errors
from kvql_server.request.context import Call, Work

LOCKS_MAX: Final = 1_000
_LOOK_S: Final = 0.02
_MUTEX: Final = threading.RLock()
"""Guards all locks, because threads compute costly rows."""


class _Lock(NamedTuple):
    key: tuple[int, ...]
    is_shared: bool
    of_transaction: bool


class Locks:
    """The locks of one session. ``holders`` has those of all sessions that hold any."""

    def __init__(self, holders: set[Locks]) -> None:
        self._holders = holders
        self.held: Counter[_Lock] = Counter()
        self.wanted: list[_Lock] = []

    def take(self, lock: _Lock) -> bool:
        rivals = [_Lock(lock.key, *kind) for kind in product({False, not lock.is_shared}, (False, True))]
        with _MUTEX:
            if any(rival in other.held for other in self._holders - {self} for rival in rivals):
                return False
            self.held[lock] += 1
            self._holders.add(self)
            return True

    def carry_out(self, name: str, call: Call, key: tuple[int, ...]) -> bool | str:
        """Compute the function with this name, such as ``pg_try_advisory_xact_lock_shared``."""
        if not call.engine.abilities.is_only_server:
            message = f"{name} is not supported on a store that several servers use at once"
            raise errors.error(errors.NOT_SUPPORTED, message)
        lock = _Lock(key, "shared" in name, "xact" in name)
        if "unlock" in name:
            was_held = lock in self.held
            self.release(Counter([lock]))
            return was_held
        if len(self.held) + len(self.wanted) >= LOCKS_MAX:
            raise errors.error(errors.LIMIT, f"a session has at most {LOCKS_MAX:,} advisory locks")
        if "try" in name:
            return self.take(lock)
        if self.wanted or not self.take(lock):
            self.wanted.append(lock)
        return ""

    async def wait(self, work: Work, limit_s: float) -> None:
        """Take the wanted locks. ``limit_s`` is 0 if only the statement's time limit applies."""
        begun_s = monotonic()
        while self.wanted:
            await work.turn()
            if self.take(self.wanted[0]):
                del self.wanted[0]
            elif 0 < limit_s < monotonic() - begun_s:
                raise errors.error(errors.LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")
            else:
                await asyncio.sleep(_LOOK_S)

    def release(self, locks: Counter[_Lock]) -> None:
        with _MUTEX:
            self.held -= locks
            if not self.held:
                self._holders.discard(self)

    def release_all(self, *, of_transaction: bool = False) -> None:
        if self.held:
            self.release(Counter({one: n for one, n in self.held.items() if one.of_transaction == of_transaction}))
