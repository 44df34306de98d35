"""Queue the requests of each lane of a gRPC session.

A lane is a sequence of requests that run in order. Its state consists of the waiting requests, its transaction, and
whether an error has stopped it.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.protocol.commands import COMMANDS
from kvql.v1 import kvql_pb2 as pb
from kvql_server.executor import Lane, Work
from kvql_server.request.origin import Origin
from kvql_server.request.sessions import OpenSession
from kvql_server.statements.keys import AT_ONCE_MAX, PUTS_AT_ONCE_MAX
from kvql_server.statements.write.put_decoding import PUT
from kvql_server.system.settings import Settings

_AT_ONCE_BYTES_MAX: Final = 16 * 1024
"""The size of a request, in bytes, above which some writes must let other requests run in between. These are INSERT,
writes with expressions, and many writes with one idempotency key."""
_FEW_WRITES: Final = 16
"""The number of pairs that a request may write without waiting for a turn. With JSON values, this takes half a
millisecond."""
_MANY: Final = 1024


def is_long(request: pb.Request) -> bool:
    """Return whether the request may take so long that it must let other requests run in between."""
    command = request.WhichOneof("command")
    if command is None:
        return False
    if COMMANDS[command].long or request.standalone or request.key_expressions:
        return True
    if command in ("push", "pop"):
        return request.pop.wait_ms > 0 or request.ByteSize() > _AT_ONCE_BYTES_MAX
    puts = command == "write" and request.write.each and request.write.mode == PUT
    if len(getattr(getattr(request, command), "keys", ())) > (PUTS_AT_ONCE_MAX if puts else AT_ONCE_MAX):
        return True
    if command == "write":
        # a write is slow if it computes expressions, or if each of its pairs is a commit of its own, as with an
        # idempotency key
        slow = bool(request.write.values.expressions) or (request.idempotency_key and len(request.write.keys) > 1)
        return bool(slow) and request.ByteSize() > _AT_ONCE_BYTES_MAX
    if command in ("create_namespace", "alter_namespace", "restore_namespace"):  # they may read all rows of a table
        created, added = request.create_namespace, request.alter_namespace.added
        return bool(created.constraints or created.HasField("select") or added or command == "restore_namespace")
    if command == "insert" and request.insert.members:  # OR REPLACE may delete a large collection
        return True
    return command == "insert" and (request.insert.HasField("select") or request.ByteSize() > _AT_ONCE_BYTES_MAX)


def needs_turns(request: pb.Request, lane: Lane) -> bool:
    """Return whether a request that is not long still takes one or two turns, as the writes of 64 tasks do. Inside a
    transaction it gets none, because the server could roll the transaction back meanwhile."""
    return len(request.write.keys) > _FEW_WRITES and request.write.each and lane.transaction is None


def not_in_flight(request: pb.Request, works: Collection[int], most: int) -> Error | None:
    """Return an error if a request cannot wait in its lane (the sequence of requests that run in order), or None if it
    can. ``works`` contains the ids of the requests in flight, of which a session may have ``most``."""
    if request.id in works:
        return errors.error(
            errors.INVALID, f"request id {request.id} is already in use", hint="give each request a new id"
        )
    if len(works) >= most:
        return errors.error(errors.LIMIT, f"too many requests in flight (the limit is {most:,} per session)")
    return None


def not_detachable(request: pb.Request, parked: int, settings: Settings) -> Error | None:
    """Return an error if a request with ``may_hand_over`` can't run in a session that has ``parked`` parked queries."""
    if request.WhichOneof("command") not in ("select", "list") or request.standalone:
        message = "may_hand_over requires a select or list command, and cannot be combined with standalone"
        return errors.error(errors.NOT_SUPPORTED, message)
    if parked >= settings.requests_in_flight_max:
        return errors.error(
            errors.LIMIT, f"too many unused tickets (the limit is {settings.requests_in_flight_max:,} per session)"
        )
    return None


def stop(works: Mapping[int, Work], batch: pb.ClientBatch) -> None:
    """Stop the requests that the client has cancelled, and those whose remaining rows it does not need."""
    for identifier in batch.cancel:
        if (work := works.get(identifier)) is not None:
            work.cancel()
    for identifier in batch.discard:
        if (work := works.get(identifier)) is not None:
            work.discarded = True


class LaneState:
    """The state of one lane (a sequence of requests that run in order) of a session."""

    __slots__ = ("_alone", "_session", "is_detached", "lane", "stopped", "task", "waiting")

    def __init__(self, session: OpenSession, origin: Origin, *, is_detached: bool = False) -> None:
        self._session = session
        self.is_detached = is_detached
        """Whether the lane exists only for one query, whose result may be handed over to a call of its own."""
        self.lane = Lane(group=session, account=session.account, origin=origin, peer=session.peer)
        self.waiting: deque[tuple[pb.Request, Work] | None] = deque()
        """The requests that wait, in order. None stands for a request that was refused; an open transaction then counts
        as failed."""
        self.task: asyncio.Task[None] | None = None
        self.stopped = False
        self._alone: Lane | None = None
        """The lane of the standalone request that is running, or None."""

    @property
    def lanes(self) -> Sequence[Lane]:
        return (self.lane,) if self._alone is None else (self.lane, self._alone)

    @property
    def may_keep_locks(self) -> bool:
        """Whether the lane has a transaction, or a waiting request could begin one."""
        return self.lane.transaction is not None or bool(self.waiting)

    @property
    def forgettable(self) -> bool:
        lane = self.lane
        return not (self.task or self.stopped or lane.transaction or lane.namespace)

    @property
    def has_state(self) -> bool:
        """Whether a later request could tell this lane from a new one."""
        lane = self.lane
        has_locks = lane.locker is not None and lane.locker.bytes > 0
        return not self.forgettable or has_locks or lane.keys_off or bool(lane.taken)

    @contextmanager
    def used_by(self, request: pb.Request) -> Iterator[LaneState]:
        """Return the state to use for a request. A standalone request gets a new transaction and namespace, because it
        must not use those of another caller."""
        if not request.standalone:
            yield self
            return
        alone = LaneState(self._session, self.lane.origin)
        alone.waiting, self._alone = self.waiting, alone.lane
        try:
            yield alone
        finally:
            alone.lane.rollback()
            self.stopped, self._alone = self.stopped or alone.stopped, None

    def tick(self, idle_since_s: float) -> None:
        """Roll the open transaction back if its last statement began before ``idle_since_s``."""
        transaction = self.lane.transaction
        if transaction is not None and self.task is None and transaction.last_used_s < idle_since_s:
            self.abandon("the transaction was idle for too long and has been rolled back")

    def abandon(self, why: str) -> None:
        """Roll the open transaction back, if any. If a statement is using it, wait until that has ended."""
        transaction = self.lane.transaction
        if transaction is None or transaction.failure:
            return
        if self.task is None:
            transaction.abandon(why)
        else:
            self.task.add_done_callback(lambda _: transaction.abandon(why))

    def failed(self) -> None:
        """Mark the open transaction, if any, as failed. It then accepts only ROLLBACK."""
        if self.lane.transaction is not None:
            self.lane.transaction.failed = True

    def refused(self, request: pb.Request) -> None:
        """Record that a request was refused before it could run. For later requests of the same lane (a sequence of
        requests that run in order), it counts as failed."""
        self.stopped = self.stopped or request.on_error == pb.ON_ERROR_STOP
        if request.standalone:
            return
        if self.task is None:
            self.failed()
        elif not self.waiting or self.waiting[-1] is not None:
            self.waiting.append(None)


def forget_many(lanes: dict[int, LaneState]) -> None:
    """Remove all lanes without a state worth keeping, if there are many lanes."""
    if len(lanes) > _MANY:
        for number in [number for number, state in lanes.items() if state.forgettable]:
            del lanes[number]


def forget_one(lanes: dict[int, LaneState]) -> bool:
    """Remove a lane that has no state worth keeping. Return False if every lane has some."""
    for number, state in lanes.items():
        if state.forgettable:
            del lanes[number]
            return True
    return False
