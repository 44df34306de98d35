"""Mirror the locks and waits of other servers in this server's lock table."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

from kvql_server.request.distributed_locks.records import Lock, Record, lease_of
from kvql_server.request.lock_modes import ADVISORY, ALL_ROWS, COUNT, ROW, TABLE
from kvql_server.request.locks import Locker, LockTable, Wait


class RemoteLocker(Locker):
    """Stands for a lane of another server."""

    def __init__(self, table: LockTable, title: str) -> None:
        super().__init__(table, None)
        self._title = title
        self._counts = Counter[Lock]()
        """Within one commit, a lock can be in an old claim and in a new one."""
        self._on_data = 0
        """The number of its locks that can stop a write."""
        self.claims = 0

    @property
    def title(self) -> str:
        return self._title

    @property
    def remedy(self) -> str:
        return "on that server, use SHOW SESSIONS to find the session and CANCEL to roll it back"

    def hold(self, lock: Lock) -> None:
        name, mode = lock
        self._counts[lock] += 1
        if self._counts[lock] > 1:
            return
        for other in self.rivals(name, mode):
            other.is_overtaken = True
        holders = self.table.holders.setdefault(name, {})
        holders[self] = holders.get(self, 0) | mode | mode << COUNT
        if name[0] != ADVISORY:
            self._on_data += 1
            self.table.lockers.add(self)

    def unhold(self, lock: Lock) -> None:
        name, mode = lock
        self._counts[lock] -= 1
        if self._counts[lock]:
            return
        del self._counts[lock]
        self._remove(name, mode | mode << COUNT)
        if name[0] != ADVISORY:
            self._on_data -= 1
        if not self._on_data:
            self.table.lockers.discard(self)


class _Shown(NamedTuple):
    locker: RemoteLocker
    record: Record
    wait: Wait | None


class Mirror:
    def __init__(self, table: LockTable) -> None:
        self._table = table
        self.servers: dict[str, str] = {}
        """The URL for each lease of another server."""
        self._lockers: dict[tuple[str, int], RemoteLocker] = {}
        self._shown: dict[str, _Shown] = {}

    def show(self, key: str, record: Record) -> None:
        """Add a claim, or replace it."""
        lease = lease_of(key)
        locker = self._lockers.get((lease, record.locker))
        if locker is None:
            locker = RemoteLocker(self._table, f"session {record.session} of {self.servers[lease]}")
            self._lockers[lease, record.locker] = locker
        locker.claims += 1
        for lock in () if record.is_waiting else record.locks:
            locker.hold(lock)
        self.hide(key)
        wait = self._enqueue(locker, record) if record.is_waiting else None
        self._shown[key] = _Shown(locker, record, wait)

    def _enqueue(self, locker: RemoteLocker, record: Record) -> Wait:
        wait = locker.wait = Wait(locker, *record.locks[0])
        wait.passes_advice = True  # its server does not see ours
        wait.passes_queue = record.passes_queue
        self._table.queues.setdefault(wait.name, []).append(wait)
        self._table.deadlock(wait)  # one of our waiters may have to pass a queue; the other server ends a real deadlock
        return wait

    def hide(self, key: str) -> None:
        if key not in self._shown:
            return
        locker, record, wait = self._shown.pop(key)
        if wait is None:
            for lock in record.locks:
                locker.unhold(lock)
        else:
            self._table.dequeue(wait)
        locker.claims -= 1
        if not locker.claims:
            del self._lockers[lease_of(key), record.locker]

    def stops(self, locker: Locker, locks: Collection[Lock]) -> bool:
        """Return whether another server holds a lock that excludes one of these."""
        return bool(self._shown) and any(self._stops(locker, lock) for lock in locks)

    def _stops(self, locker: Locker, lock: Lock) -> bool:
        name, mode = lock
        kind, storage, _ = name
        rivals = locker.rivals(name, mode)
        holders = self._table.holders
        # Other servers do not learn for which rows ALL_ROWS stands. It has waited for those that were locked before.
        if kind == ROW and locker.modes(name) == mode | mode << COUNT:
            rivals += [other for other, modes in holders.get((TABLE, storage, None), {}).items() if modes & ALL_ROWS]
        elif mode == ALL_ROWS:
            for key in locker.covered.get(storage) or ():
                rivals += holders.get((ROW, storage, key), ())
        return any(isinstance(other, RemoteLocker) for other in rivals)
