"""Commit the claims of this server, and keep their lease. All changes that wait share one commit."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from typing import Final

from kvql import errors
from kvql_server.engines import base
from kvql_server.engines.base import ANY_REVISION, SYSTEM_NAMESPACE, Delete, Guard, Put, Unchanged, Write
from kvql_server.engines.peers import PeerEngine
from kvql_server.request.distributed_locks.records import PREFIX, Lock, Record, encode
from kvql_server.request.errors import engine_error
from kvql_server.request.locks import Locker, Wait
from kvql_server.system.clock import Clock

LEASE_US: Final = 15_000_000
"""The locks of a silent server end after this time. It is longer than the difference that clocks may have."""
_RENEW_US: Final = 2_000_000
CLAIM_BYTES: Final = 3_000_000
"""The limit for one claim. A commit can have twice as much, and also contains the values that it replaces."""


def lease_ended(sqlstate: str = errors.CONFLICT) -> errors.Error:
    message = "this session lost its locks, because the server could not renew their lease"
    return errors.error(
        sqlstate, message, hint="other sessions may now hold the locks; roll back and acquire them again"
    )


class Claim:
    """Some locks of one lane, or its ``wait``. It is deleted when it has no locks left."""

    def __init__(self, locker: Locker, locks: set[Lock], wait: Wait | None = None) -> None:
        self.locker = locker
        self.locks = locks
        self.wait = wait
        self._session = locker.table.number_of(locker)
        self.size = len(self.value())
        self.key = ""
        self.has_won: bool | None = None
        """Whether no other server had one of the locks when the claim was committed. None until then."""
        self.failure: errors.Error | None = None
        """Why its lease has ended."""

    def value(self) -> bytes:
        passes_queue = self.wait is not None and self.wait.passes_queue
        return encode(Record(id(self.locker), self._session, list(self.locks), self.wait is not None, passes_queue))


class Publisher:
    """``on_lost`` is called with each claim whose lease has ended."""

    def __init__(self, engine: PeerEngine, clock: Clock, on_lost: Callable[[Claim], None]) -> None:
        self._engine = engine
        self._clock = clock
        self._on_lost = on_lost
        self.url = "another server"
        self.prefix = PREFIX + secrets.token_hex(8)
        """All leases of this server begin with it."""
        self.lease = self._new_lease()
        """Its pair exists while there are ``stored`` claims. So no expiry is committed when a store has become idle."""
        self._renewed_us = 0
        self.stored: dict[str, Claim] = {}
        self._free_keys: list[str] = []
        """Keys are used again, because each deleted one takes space until its history ends."""
        self.changed: dict[Claim, None] = {}
        self._sent: set[Claim] = set()
        self.orphans: dict[str, int] = {}
        """The keys and sizes of claims without a lease. The next commit deletes some."""

    def pending_of(self, locker: Locker) -> list[Claim]:
        return [claim for claim in (*self.changed, *self._sent) if claim.locker is locker]

    def is_pending(self, claim: Claim) -> bool:
        return claim in self.changed or claim in self._sent

    @property
    def renews_in_s(self) -> float:
        return (self._renewed_us + _RENEW_US - self._clock.now()) / 1_000_000

    def check_lease(self) -> None:
        """End a lease that may have expired."""
        if self.stored and self._clock.now() >= self._renewed_us + LEASE_US:
            self.end_lease()

    def end_lease(self, why: errors.Error | None = None) -> None:
        for claim in self.stored.values():
            claim.failure = why or lease_ended()
            self.changed.pop(claim, None)
            self._on_lost(claim)
        self.lease = self._new_lease()
        self.stored.clear()
        self._free_keys.clear()

    async def commit(self) -> None:
        """Commit some changes, and renew the lease if that is due. Any failure ends the lease: it is not known what
        the store has then."""
        self.check_lease()
        now = self._clock.now()
        guards: list[Guard] = []
        if self.stored:
            guards.append(Unchanged(SYSTEM_NAMESPACE, self.lease, ANY_REVISION))
        else:
            self._renewed_us = now
        writes = self._take_changes()
        renews = not guards or self.renews_in_s <= 0
        if not self.stored:
            writes.append(Delete(SYSTEM_NAMESPACE, self.lease))
        elif renews:
            writes.append(Put(SYSTEM_NAMESPACE, self.lease, self.url, now + LEASE_US))
        try:
            [outcome] = await self._engine.commit_many([base.Transaction(guards, writes)])
        except (base.EngineError, errors.Error) as e:
            cause = e if isinstance(e, errors.Error) else engine_error(e)
            sqlstate = errors.UNAVAILABLE if cause.sqlstate == errors.OUTCOME_UNKNOWN else cause.sqlstate
            self.end_lease(errors.error(sqlstate, f"cannot store a lock: {cause.message}"))
        else:
            if not isinstance(outcome, int):
                self.end_lease()
            elif renews:
                self._renewed_us = now
        finally:
            self._sent.clear()

    def _take_changes(self) -> list[Write]:
        writes: dict[str, Write] = {}
        size = 0
        while self.changed and size < CLAIM_BYTES:
            claim = next(iter(self.changed))
            del self.changed[claim]
            self._sent.add(claim)
            size += claim.size
            if claim.locks:
                claim.key = claim.key or self._new_key()
                self.stored[claim.key] = claim
                writes[claim.key] = Put(SYSTEM_NAMESPACE, claim.key, claim.value())
            elif claim.key:
                del self.stored[claim.key]
                self._free_keys.append(claim.key)
                writes[claim.key] = Delete(SYSTEM_NAMESPACE, claim.key)
        while self.orphans and size < CLAIM_BYTES:
            key, orphan_size = self.orphans.popitem()
            size += orphan_size
            writes[key] = Delete(SYSTEM_NAMESPACE, key)
        return list(writes.values())

    def _new_lease(self) -> str:
        return self.prefix + secrets.token_hex(4)

    def _new_key(self) -> str:
        return self._free_keys.pop() if self._free_keys else f"{self.lease}/{len(self.stored)}"
