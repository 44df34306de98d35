"""Turn the explicit locks of this server's sessions into claims, and follow the claims of all servers."""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Collection, Sequence
from contextlib import closing, suppress
from copy import copy
from time import monotonic
from typing import Final
from weakref import WeakKeyDictionary

from kvql import errors
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE, Delete, Put, Write
from kvql_server.engines.peers import PeerEngine
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request import lock_modes as modes
from kvql_server.request.distributed_locks.mirror import Mirror, RemoteLocker
from kvql_server.request.distributed_locks.publisher import CLAIM_BYTES, Claim, Publisher
from kvql_server.request.distributed_locks.records import PREFIX, Lock, Record, decode, lease_of
from kvql_server.request.locks import Locker, LockTable, Wait
from kvql_server.request.running_request import Work
from kvql_server.system.clock import Clock

_LOOK_S: Final = 0.05
"""While a session waits, its server asks for news at this interval. Other servers learn of a wait that is as old."""
_CLOSE_S: Final = 2.0
_RESERVED: Final = modes.RESERVED_SHARE | modes.RESERVED_EXCLUSIVE


class _Holdings:
    """The explicit locks of one lane."""

    def __init__(self) -> None:
        self.unclaimed: set[Lock] = set()
        self.claims: dict[Lock, Claim] = {}
        self.lost: set[Lock] = set()


class Coordinator:
    def __init__(self, engine: PeerEngine, clock: Clock, table: LockTable) -> None:
        self._engine = engine
        self._table = table
        self.mirror = Mirror(table)
        self.publisher = Publisher(engine, clock, self._lose)
        self.has_met_others = False
        """Whether another server has had a lock since this one started."""
        self._holdings = WeakKeyDictionary[Locker, _Holdings]()
        self._waits: dict[Wait, Claim | None] = {}
        self._sizes: dict[str, int] = {}
        """The size of each claim in the store."""
        self._task: asyncio.Task[None] | None = None
        self._woken = asyncio.Event()
        self._committed = asyncio.Event()

    async def start(self) -> None:
        missed: list[Sequence[Write]] = []

        def note(writes: Sequence[Write], revision: int, time: int) -> None:
            if self._table.shared is None:
                missed.append(writes)
            else:
                self._follow(writes)

        self._engine.follow(note, PREFIX)
        with closing(self._engine.snapshot(None, 0)) as snapshot:  # a lease counts until its expiry is committed
            async for page in snapshot.scan(SYSTEM_NAMESPACE, PREFIX, prefix_end(PREFIX)):
                self._follow([Put(SYSTEM_NAMESPACE, key, entry.value) for key, entry in page])
        while missed:
            self._follow(missed.pop(0))
        self._table.shared = self

    async def close(self) -> None:
        """End the lease, so that nobody waits for its expiry. Call this when the sessions have ended."""
        is_running = self._task is not None and self._task.cancel()
        if is_running:
            end = base.Transaction((), [Delete(SYSTEM_NAMESPACE, self.publisher.lease)])
            with suppress(base.EngineError, errors.Error, TimeoutError):
                await asyncio.wait_for(self._engine.commit_many([end]), _CLOSE_S)

    # ── events of the lock table ──────────────────────────────────────────────────────────────────────────────

    def granted(self, locker: Locker, lock: Lock) -> None:
        if not lock[1] & _RESERVED:  # the statement will run again, and take the lock itself
            self._holdings.setdefault(locker, _Holdings()).unclaimed.add(lock)

    def released(self, locker: Locker, lock: Lock) -> None:
        if (holdings := self._holdings.get(locker)) is None:
            return
        holdings.unclaimed.discard(lock)
        holdings.lost.discard(lock)
        if (claim := holdings.claims.pop(lock, None)) is not None:
            claim.locks.remove(lock)
            self._publish(claim)

    def begin_wait(self, wait: Wait) -> None:
        self._waits[wait] = None
        self._wake()

    def end_wait(self, wait: Wait) -> None:
        if (claim := self._waits.pop(wait)) is not None:
            claim.locks.clear()
            self._publish(claim)

    # ── the steps of a statement ──────────────────────────────────────────────────────────────────────────────

    async def confirm(self, locker: Locker, work: Work) -> bool:
        """See ``Locker.confirm``."""
        holdings = self._holdings.get(locker)
        if holdings is None or not holdings.unclaimed:
            return True
        claim = Claim(locker, set(holdings.unclaimed))
        if claim.size > CLAIM_BYTES:
            message = f"statement locks too many rows (the limit is {CLAIM_BYTES:,} bytes, including their keys)"
            raise errors.error(errors.LIMIT, message, hint="lock fewer rows at a time, or use LOCK TABLE")
        if self.mirror.stops(locker, claim.locks):
            await self._engine.current()
        else:
            holdings.unclaimed.clear()
            holdings.claims.update(dict.fromkeys(claim.locks, claim))
            self._publish(claim)
            while self.publisher.is_pending(claim):
                await _wait(self._committed, _LOOK_S)
                work.check()
            self.publisher.check_lease()  # the commit may have taken longer than a lease
        if claim.failure is not None:
            raise copy(claim.failure)
        if not claim.has_won:
            locker.release_firm(set(claim.locks))
        return bool(claim.has_won)

    async def settle(self, locker: Locker) -> None:
        """Wait until the store shows which locks a lane has released. Its client may ask another server next."""
        for claim in self.publisher.pending_of(locker):
            while self.publisher.is_pending(claim):
                await self._committed.wait()

    def lost(self, locker: Locker) -> Collection[Lock]:
        """Return the locks of a lane that other servers no longer respect."""
        self.publisher.check_lease()
        holdings = self._holdings.get(locker)
        return () if holdings is None else holdings.lost

    def _lose(self, claim: Claim) -> None:
        if claim.wait is None:
            self._holdings[claim.locker].lost.update(claim.locks)

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def _publish(self, claim: Claim) -> None:
        if claim.failure is None:
            self.publisher.changed[claim] = None
            self._wake()

    def _wake(self) -> None:
        self._woken.set()
        if self._task is None or self._task.done():  # the task must not belong to the calling request
            self._task = asyncio.get_running_loop().create_task(self._run(), context=contextvars.Context())

    async def _run(self) -> None:
        """Commit changes and renewals, for as long as a session holds or awaits a lock."""
        publisher = self.publisher
        while publisher.changed or publisher.stored or self._waits:
            self._publish_waits()
            self._woken.clear()
            if publisher.changed or (publisher.stored and publisher.renews_in_s <= 0):
                await publisher.commit()
            else:
                await _wait(self._woken, _LOOK_S if self._waits else publisher.renews_in_s)
                if self._waits and self.mirror.servers:
                    with suppress(base.EngineError):  # the waiters have their own time limits
                        await self._engine.current(monotonic() - _LOOK_S)
            self._committed.set()
            self._committed = asyncio.Event()

    def _publish_waits(self) -> None:
        """Show the longer waits to other servers with locks. They keep the order of the queue, and find deadlocks."""
        if not self.mirror.servers:
            return
        for wait, claim in self._waits.items():
            is_due = claim is None and monotonic() >= wait.since_s + _LOOK_S
            if is_due and wait.name[0] != modes.TERM:  # nobody locks a term explicitly
                self._waits[wait] = new = Claim(wait.locker, {(wait.name, wait.mode)}, wait)
                self._publish(new)

    # ── following ─────────────────────────────────────────────────────────────────────────────────────────────

    def _follow(self, writes: Sequence[Write]) -> None:
        """Apply one commit. Its deletions come first, and a lease before its claims."""
        for key in [write.key for write in writes if isinstance(write, Delete)]:
            if key == lease_of(key):
                self._end_lease(key)
            self._sizes.pop(key, None)
            self.publisher.orphans.pop(key, None)
            self.mirror.hide(key)
        for put in [write for write in writes if isinstance(write, Put)]:
            if put.key != lease_of(put.key):
                self._follow_claim(put.key, put.value)
            elif not put.key.startswith(self.publisher.prefix):
                self.mirror.servers[put.key] = put.value
                self.has_met_others = True

    def _end_lease(self, lease: str) -> None:
        if lease == self.publisher.lease and self.publisher.stored:
            self.publisher.end_lease()
        self.mirror.servers.pop(lease, None)
        for key, size in self._sizes.items():
            if lease_of(key) == lease:
                self.mirror.hide(key)
                self.publisher.orphans[key] = size

    def _follow_claim(self, key: str, value: bytes) -> None:
        self._sizes[key] = len(value)
        if (own := self.publisher.stored.get(key)) is not None:
            self._judge(own)
        elif lease_of(key) not in self.mirror.servers:
            self.publisher.orphans[key] = len(value)
        elif self._has_lost(record := decode(value)):
            self.mirror.hide(key)
        else:
            self.mirror.show(key, record)

    def _judge(self, claim: Claim) -> None:
        """Decide on a claim of this server. The mirror shows exactly the commits before it."""
        if claim.has_won is not None:
            return
        claim.has_won = claim.wait is not None or not self.mirror.stops(claim.locker, claim.locks)
        # of the waits in a cycle, only the last one to be committed finds it
        if claim.wait is not None and claim.wait in self._waits and self._table.deadlock(claim.wait):
            claim.wait.closes_cycle = True
            claim.wait.wake()

    def _has_lost(self, record: Record) -> bool:
        """Return whether another server has claimed a lock that this one has. The holder must not wait for it."""
        for name, mode in () if record.is_waiting else record.locks:
            for locker, held in self._table.holders.get(name, {}).items():
                against = held >> modes.COUNT & modes.CONFLICTS[mode]
                if against and not isinstance(locker, RemoteLocker) and self._has_won(locker, name, against):
                    return True
        return False

    def _has_won(self, locker: Locker, name: modes.Name, bits: int) -> bool:
        claims = self._holdings.get(locker, _Holdings()).claims
        found = [claims.get((name, mode)) for mode in modes.CONFLICTS if mode & bits]
        return any(claim is not None and claim.has_won and claim.failure is None for claim in found)


async def _wait(event: asyncio.Event, timeout_s: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
