"""Decide which requests a connection sends in which batch, and what to repeat after it breaks. This module does no I/O.

A batch is a message with one or more requests. Requests that are submitted while a batch is not answered yet are sent
together in the next one. The next batch is sent when all quick requests of the last one are answered. It does not wait
for slow requests, such as scans and bulk writes, nor for later requests of the same lanes.

When a connection breaks, no write is executed twice:

- Requests that change nothing are sent again.
- Writes and COMMITs have a repeat key, under which the server stores their outcome. They are sent again with this key,
  and get the outcome that was lost.
- If the server supports no keys, they fail with 40003, because their outcome is unknown.
- Open transactions are rolled back (08006).
- Requests that were not sent yet are sent on the next connection.
"""

from __future__ import annotations

import itertools
import time
from collections import Counter, deque
from collections.abc import Callable
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import decode_error
from kvql.transport import OnCommit, cancelled
from kvql.transport.exchange import ENDS, Outgoing, SessionExchange, has_transaction
from kvql.transport.failures import (
    ENVELOPE_BYTES,
    REQUEST_BYTES_MAX,
    commit_unknown,
    no_answer,
    outcome_unknown,
    rolled_back,
    too_long,
    transaction_lost,
)
from kvql.transport.own_writes import OwnWrites
from kvql.transport.prepared import PreparedStatements
from kvql.transport.repeats import Repeats, changes_nothing
from kvql.transport.single_keys import SingleKeyQueue, Waiting
from kvql.v1 import kvql_pb2 as pb

BATCH_BYTES_MAX: Final = 1024 * 1024


class Conversation:
    """All requests of a connection that are not answered yet.

    The requests are sent on a gRPC stream. If it breaks, the same ``Conversation`` continues on a new stream.
    """

    def __init__(self, own_writes: OwnWrites | None = None) -> None:
        self.own_writes = own_writes or OwnWrites()
        self.buffered = 0
        """Number of messages with rows that have arrived, but were not read by the callers yet."""
        self.waiting = 0
        """Number of callers that are waiting for an answer."""
        self.silent_s = 0.0
        """The time at which the client last gave up waiting for an answer.

        It is 0 if the server has sent something since.
        """
        self.token = ""
        """A new access token to send with the next batch, or an empty string."""
        self.repeats = Repeats()
        self.prepared = PreparedStatements()
        self.batches = 0
        """Number of batches (messages with requests) that were sent. Tests use it to count round trips."""
        self.wants_to_move = False
        """Whether to ask the server if the session could continue on another one."""
        self._is_movable = False
        self.wake_reader: Callable[[], None] = _ignore
        self.wake_writer: Callable[[], None] = _ignore
        self.user_altered: Callable[[pb.AlterUserCommand], None] = _ignore
        """A function that is called after each committed ALTER USER, which may have changed the password."""
        self.on_commit: dict[int, OnCommit | None] = {}
        """For some lanes, a function that is called after each commit of a statement with BATCHES."""
        self._ids = itertools.count(1)
        self._outbox: deque[Outgoing] = deque()
        self._single_keys = SingleKeyQueue()
        self._flight: dict[int, Outgoing] = {}
        self._awaited: set[int] = set()
        self._slow_lanes: Counter[int] = Counter()
        self._cancels: list[int] = []
        self._discards: list[int] = []
        self._seen: list[int] = []
        self._transactions: set[int] = set()
        self._ending: dict[int, int] = {}
        """Lanes whose transaction ends with a ROLLBACK that is not answered yet, and its id. New requests follow it."""
        self._dead_lanes: set[int] = set()
        self._stopped_lanes: set[int] = set()
        self._resume_later: set[int] = set()
        """Lanes in which the caller has abandoned requests that may still fail.

        A lane is a series of requests that run in order. New requests of these lanes wait until the abandoned ones are
        answered.
        """
        self._held: list[Outgoing] = []
        """Requests that are not sent yet: abandoned requests of the same lane may still fail, or the server shuts down
        and the next one will carry them out."""

    # ── what the caller wants ─────────────────────────────────────────────────────────────────────────────────────

    def add(self, request: pb.Request, message_bytes_max: int = 0, *, keeps_key: bool = False) -> SessionExchange:
        """Put ``request`` into the queue. It is sent with the next batch (message with requests)."""
        exchange = SessionExchange(self, request)
        request.id = next(self._ids)
        if keeps_key and request.repeat_key:
            exchange.key = request.repeat_key
        else:
            inside = request.lane in self._transactions and request.lane not in self._ending
            self.repeats.give(exchange, inside=inside)
        if exchange.bytes > REQUEST_BYTES_MAX and exchange.bytes > (most := message_bytes_max - ENVELOPE_BYTES):
            exchange.fail(too_long(exchange.bytes, max(most, REQUEST_BYTES_MAX)))
            self._stop(exchange)
        elif request.lane in self._resume_later:
            self._held.append(exchange)
        elif request.lane in self._dead_lanes:
            exchange.fail(transaction_lost())
        elif request.lane in self._stopped_lanes and request.on_error == pb.ON_ERROR_STOP:
            # An earlier request of this lane failed before it was sent. The server does not know this and would execute
            # the new request, so the client refuses it.
            exchange.fail(errors.skipped())
        else:
            self._outbox.append(exchange)
        return exchange

    def loss_seen(self, lane: int) -> None:
        """Accept requests of ``lane`` again, because the caller knows that its transaction was lost."""
        self._dead_lanes.discard(lane)

    def add_single_key(self, waiting: Waiting) -> None:
        """Put a statement on one key into the queue. It may share a request with others."""
        self._single_keys.waiting.append(waiting)

    def error_seen(self, lane: int) -> None:
        self._stopped_lanes.discard(lane)
        if any(e.abandoned and e.request.lane == lane for e in self._flight.values()):
            self._resume_later.add(lane)
        else:
            self._seen.append(lane)

    def _resume(self, lane: int) -> None:
        """Make the server execute requests of ``lane`` again after an error.

        Then send the requests that waited for this. Do nothing if other abandoned requests of the lane may still fail.
        """
        self._resume_later.discard(lane)
        self.error_seen(lane)
        if lane not in self._resume_later:
            held, self._held = self._held, []
            for exchange in held:
                (self._outbox if exchange.request.lane == lane else self._held).append(exchange)
            self.wake_writer()

    def in_transaction(self, lane: int) -> bool:
        """Return whether ``lane`` has an open transaction on the server."""
        return lane in self._transactions

    def discard(self, exchange: SessionExchange) -> None:
        """Tell the server that the remaining rows of a result are not needed."""
        if not exchange.ended:
            self._discards.append(exchange.request.id)
            self.wake_writer()

    def return_ticket(self, exchange: SessionExchange) -> None:
        """Tell the server that nobody will read the result that it has handed over."""
        exchange.ticket = b""
        self._cancels.append(exchange.request.id)
        self.wake_writer()

    def cancel(self, exchange: Outgoing) -> None:
        """Cancel one request. If it was not sent yet, remove it from the queue."""
        if exchange.ended:
            return
        if exchange.sent:
            exchange.stopped = True
            self._cancels.append(exchange.request.id)
            self.wake_writer()
        else:
            for waiting in (self._outbox, self._held):
                if exchange in waiting:
                    waiting.remove(exchange)
            is_unknown = exchange.lost_at and not changes_nothing(exchange.request)
            exchange.fail(outcome_unknown("cancelled on your request") if is_unknown else cancelled())
            self._stop(exchange)

    def unanswered(self, exchange: SessionExchange) -> Error:
        """Cancel a request that got no answer before its timeout, and return its error."""
        self.silent_s = time.monotonic()
        request, lane = exchange.request, exchange.request.lane
        has_left = exchange.sent or exchange.lost_at > 0
        exchange.abandon()
        if not has_left:
            error = no_answer(request, certain=True)
            error.unsent = True
            return error
        action = request.transaction.action if exchange.kind == "transaction" else None
        if lane in self._transactions and action not in ENDS:
            error = rolled_back()
        else:
            certain = action == pb.TransactionCommand.ROLLBACK or changes_nothing(exchange.request)
            error = no_answer(request, certain=certain)
        if lane in self._transactions or action is not None:
            # roll back the transaction of the unanswered request, because the next statement could otherwise run inside
            # it
            self.end_lane(lane)
            error.rolled_back = True
        return error

    def end_lane(self, lane: int) -> None:
        """Roll back the open transaction of the lane, if there is one. Do not wait for the answer."""
        self._dead_lanes.discard(lane)
        request = pb.Request(lane=lane)
        request.transaction.action = pb.TransactionCommand.ROLLBACK
        self.add(request)
        self._ending[lane] = request.id
        self.wake_writer()

    def cancel_all(self) -> None:
        self._single_keys.fail_all(cancelled)
        for exchange in [*self._held, *self._outbox, *self._flight.values()]:
            self.cancel(exchange)

    def cancel_lane(self, lane: int) -> None:
        for exchange in [*self._held, *self._outbox, *self._flight.values()]:
            if exchange.request.lane == lane:
                self.cancel(exchange)

    def give_up_waits(self) -> None:
        """Fail the cancelled waits that the server has not answered."""
        for exchange in self._flight.values():
            if exchange.stopped and exchange.is_wait:
                exchange.given_up = True
                exchange.fail(outcome_unknown("the server did not answer before the connection was closed"))

    def last_batch(self) -> pb.ClientBatch | None:
        """Return the message that ends the waits of a closed connection, and frees its large outcomes."""
        waits = [exchange.request.id for exchange in self._flight.values() if exchange.is_wait]
        releases = self.repeats.releases()
        for request in releases:
            request.id = next(self._ids)
        return pb.ClientBatch(cancel=waits, requests=releases) if waits or releases else None

    @property
    def idle(self) -> bool:
        """Whether there is nothing to send and nothing to wait for."""
        return not (self._outbox or self._single_keys.waiting or self._flight)

    @property
    def is_movable(self) -> bool:
        """Whether the server has answered all requests, and has said that the session has no state."""
        return self._is_movable and not self._flight

    @property
    def has_work(self) -> bool:
        """Whether there is something to send now. Then the method ``batch`` returns a message."""
        return bool(
            self._cancels
            or self._discards
            or self._seen
            or self.token
            or ((self._outbox or self._single_keys.waiting) and not self._awaited)
        )

    # ── what goes ─────────────────────────────────────────────────────────────────────────────────────────────────

    def batch(self) -> pb.ClientBatch | None:
        """Return the next message to the server.

        Return None if there is nothing to send, or if the client must first wait for answers to the last message.
        """
        if not self.has_work:
            return None
        batch = pb.ClientBatch()
        if self.token or self._cancels or self._discards or self._seen:
            batch = pb.ClientBatch(
                access_token=self.token, cancel=self._cancels, discard=self._discards, error_seen=self._seen
            )
            self.token, self._cancels, self._discards, self._seen = "", [], [], []
        if not self._awaited:
            self._load(batch)
        if self.wants_to_move:
            batch.wants_to_move = True
        self._is_movable = False
        self.batches += 1
        return batch

    def _load(self, batch: pb.ClientBatch) -> None:
        batch.sends_during_waits = True
        if self.own_writes.revision:
            batch.min_revision = self.own_writes.revision
        for shared in self._single_keys.take(BATCH_BYTES_MAX, self._ids) if self._single_keys.waiting else ():
            self.repeats.give(shared, inside=False)
            self._outbox.append(shared)
        size = 0
        while self._outbox and (not size or size + self._outbox[0].bytes <= BATCH_BYTES_MAX):
            if size and self._outbox[0].waits_since_s:
                break  # a repeated wait needs a message of its own
            exchange = self._outbox.popleft()
            request = exchange.request
            size += exchange.bytes
            if request.prepared:
                exchange.statement = self.prepared.send_call(request, batch)
            else:
                batch.requests.append(request)
            self._mark_sent(exchange)
            if exchange.waits_since_s:
                batch.waited_ms = int((time.monotonic() - exchange.waits_since_s) * 1000)
                break
            if exchange.kind in ("pop", "update_rows") and exchange.is_wait:
                exchange.waits_since_s = time.monotonic()
        if self.prepared.has_changes and size <= BATCH_BYTES_MAX:  # a larger request may need the whole message
            self.prepared.send_changes(batch)

    def _mark_sent(self, exchange: Outgoing) -> None:
        request = exchange.request
        exchange.sent = True
        self._flight[request.id] = exchange
        if not exchange.quick:
            self._slow_lanes[request.lane] += 1
        elif request.lane not in self._slow_lanes:
            self._awaited.add(request.id)

    def unsend(self, batch: pb.ClientBatch) -> None:
        """Put the requests of ``batch`` back into the queue, because the message could not be sent."""
        back = [self._flight[request.id] for request in batch.requests if request.id in self._flight]
        for exchange in back:
            self._remove(exchange)
            exchange.begin_again()
        self._outbox.extendleft(reversed(back))

    # ── direct calls (``direct_calls``) ───────────────────────────────────────────────────────────────────────────

    def is_clear(self, lane: int) -> bool:
        """Return whether nothing is pending, so that a request of ``lane`` may bypass the queue."""
        if self._flight or self._held or self.buffered or self.has_work or self.prepared.has_changes:
            return False
        return not (self._resume_later or lane in self._dead_lanes)

    def begin_direct(self, batch: pb.ClientBatch, call: pb.Request, *, writes: bool) -> None:
        """Complete a message whose only request is ``call``. Follow this with ``end_direct`` or ``adopt``."""
        call.id = next(self._ids)
        if writes and call.lane not in self._transactions:  # a transaction is lost together with its connection
            self.repeats.lend(call)
        batch.sends_during_waits = True
        if self.own_writes.revision:
            batch.min_revision = self.own_writes.revision
        self.batches += 1

    def end_direct(self, call: pb.Request, write_revision: int = 0) -> None:
        """Record that a call has succeeded, or couldn't be sent."""
        if write_revision:
            self.own_writes.advance(write_revision)
        if key := call.repeat_key:
            self.repeats.release(key)

    def adopt(self, request: pb.Request, call: pb.Request) -> SessionExchange:
        """Take over a call that has already been sent. ``request`` is the result of ``PreparedStatement.call``."""
        request.id = call.id
        request.lane = call.lane
        request.repeat_key = call.repeat_key
        request.repeat_sequence = call.repeat_sequence
        exchange = SessionExchange(self, request)
        exchange.statement = self.prepared.confirmed.get(call.prepared)
        exchange.key = call.repeat_key
        exchange.owns_key = bool(exchange.key)
        self._mark_sent(exchange)
        return exchange

    # ── what comes ────────────────────────────────────────────────────────────────────────────────────────────────

    def receive(self, batch: pb.ServerBatch) -> None:
        self.silent_s = 0.0
        self._is_movable = batch.is_movable
        if batch.write_revision:  # before any caller learns that its write has ended
            self.own_writes.advance(batch.write_revision)
        if batch.prepared:
            self.prepared.confirm(batch)
        if batch.waiting_lanes:
            self._stop_awaiting(set(batch.waiting_lanes))
        for response in batch.responses[:]:  # a slice is faster to iterate over
            exchange = self._flight.get(response.id)
            if exchange is None:
                continue
            stopping = response.HasField("error") and response.error.sqlstate == errors.SHUTTING_DOWN
            lane = exchange.request.lane
            # The next server can carry out a request that this one has refused. But without a key, some writes of a
            # long request may have been carried out before the error.
            may_repeat = stopping and not (exchange.stopped and exchange.is_wait)
            if may_repeat and lane not in self._transactions and (exchange.key or changes_nothing(exchange.request)):
                self._remove(exchange)
                exchange.begin_again()
                self._held.append(exchange)
                continue
            try:
                exchange.receive(response)
            except Error as e:  # the answer is invalid: fail only the request that it belongs to
                exchange.fail(e)
            if stopping and lane in self._transactions:
                exchange.fail(transaction_lost(decode_error(response.error)))
                if exchange.request.transaction.action not in ENDS and lane not in self._ending:
                    self.end_lane(lane)  # so that the next server carries out later requests
                    self._dead_lanes.add(lane)  # but only those that the caller makes after it has seen the loss
            if exchange.kind in ("pop", "update_rows"):  # TAKE is an UPDATE
                self.repeats.note_item(exchange, response)
            if response.last:
                self.own_writes.seen = response.done.revision or self.own_writes.seen
                self._remove(exchange)
                self.repeats.take_back(exchange)
                if lane in self._resume_later:
                    self._resume(lane)
                if exchange.kind == "transaction":
                    self._note_transaction(exchange.request, response)
                elif exchange.kind == "alter_user" and self._is_committed(exchange.request, response):
                    self.user_altered(exchange.request.alter_user)

    def _stop_awaiting(self, lanes: set[int]) -> None:
        """Count the requests of these lanes as slow, because they wait for a lock that a later request may release."""
        for exchange in self._flight.values():
            if exchange.quick and exchange.request.lane in lanes:
                exchange.quick = False
                self._slow_lanes[exchange.request.lane] += 1
                self._awaited.discard(exchange.request.id)

    def _is_committed(self, request: pb.Request, response: pb.Response) -> bool:
        return response.HasField("done") and request.lane not in self._transactions

    def _remove(self, exchange: Outgoing) -> None:
        request = exchange.request
        del self._flight[request.id]
        self._awaited.discard(request.id)
        if not exchange.quick:
            self._slow_lanes[request.lane] -= 1
            if not self._slow_lanes[request.lane]:
                del self._slow_lanes[request.lane]

    def _note_transaction(self, request: pb.Request, response: pb.Response) -> None:
        if has_transaction(request, response, request.lane in self._transactions):
            self._transactions.add(request.lane)
        else:
            self._transactions.discard(request.lane)
            self._ending.pop(request.lane, None)

    # ── when it breaks ────────────────────────────────────────────────────────────────────────────────────────────

    def broken(self, cause: Error, *, untouched: bool = False) -> None:
        """After the connection broke, send each unanswered request again, or make it fail.

        ``untouched`` means that the server refused the gRPC stream, so it has executed none of the requests.
        """
        self._is_movable = False
        self.prepared.clear()
        self._lose_ending(cause)
        flight = list(self._flight.values())
        changing = {e.request.lane for e in flight if not (e.key or changes_nothing(e.request))}
        again: list[Outgoing] = []
        for exchange in flight:
            lane = exchange.request.lane
            ordered = lane not in changing or exchange.kind == "transaction"
            safe = exchange.key or not (exchange.answered or lane in self._transactions)
            if safe and ordered and not (untouched or exchange.abandoned) and self.repeats.lost(exchange):
                exchange.begin_again()
                again.append(exchange)
            elif lane in self._transactions:
                exchange.fail(commit_unknown(exchange.request, cause) or transaction_lost(cause))
                self._stop(exchange)
            elif exchange.abandoned:
                exchange.fail(cause)
            elif untouched and not exchange.refused:
                exchange.refused = True
                exchange.begin_again()
                again.append(exchange)
            else:
                unknown = commit_unknown(exchange.request, cause) or outcome_unknown(cause.message)
                exchange.fail(cause if untouched or changes_nothing(exchange.request) else unknown)
                self._stop(exchange)
        self._dead_lanes |= self._transactions - {e.request.lane for e in again}
        self._transactions.clear()
        self._ending.clear()
        self._flight.clear()
        self._awaited.clear()
        self._slow_lanes.clear()
        self._cancels.clear()
        self._discards.clear()
        self._seen.clear()
        self._resume_later.clear()
        self._outbox.extendleft(reversed(again))
        self._outbox.extend(self._held)
        self._held.clear()
        self._drop_behind_failures()

    def _lose_ending(self, cause: Error) -> None:
        """End the transactions that were given up already. Requests after their ROLLBACK are not lost with them."""
        for lane in self._ending.keys() & self._transactions:
            self._transactions.remove(lane)
            for exchange in [*self._flight.values(), *self._outbox, *self._held]:
                if exchange.request.lane == lane and exchange.request.id <= self._ending[lane]:
                    unknown = commit_unknown(exchange.request, cause) if exchange.sent else None
                    exchange.fail(unknown or transaction_lost(cause))
                    if not exchange.abandoned:
                        self._stop(exchange)
                    if exchange.sent:
                        self._remove(exchange)
                    else:
                        (self._outbox if exchange in self._outbox else self._held).remove(exchange)

    def _stop(self, exchange: Outgoing) -> None:
        if exchange.request.on_error == pb.ON_ERROR_STOP:
            self._stopped_lanes.add(exchange.request.lane)

    def _drop_behind_failures(self) -> None:
        """Fail queued requests that must not run, because an earlier one has failed or their transaction is lost."""
        waiting = list(self._outbox)
        self._outbox.clear()
        for exchange in waiting:
            lane = exchange.request.lane
            if lane in self._dead_lanes and not exchange.lost_at:
                exchange.fail(transaction_lost())
                self._stop(exchange)
            elif lane in self._stopped_lanes and exchange.request.on_error == pb.ON_ERROR_STOP:
                exchange.fail(errors.skipped())
            else:
                self._outbox.append(exchange)

    def refuse_all(self, cause: Error, *, for_good: bool = False) -> bool:
        """Fail the queued requests, because the client cannot connect.

        Requests that were already sent once, and whose answer was lost, stay in the queue for some seconds, unless
        ``for_good`` is set. Return whether there are any.
        """
        self._single_keys.fail_all(
            lambda: errors.error(cause.sqlstate, cause.message, hint=cause.hint).about(**cause.facts)
        )
        kept: list[Outgoing] = []
        while self._outbox:
            exchange = self._outbox.popleft()
            if exchange.lost_at and not for_good and self.repeats.lost(exchange):
                kept.append(exchange)
                continue
            if exchange.lost_at and not changes_nothing(exchange.request):
                exchange.fail(commit_unknown(exchange.request, cause) or outcome_unknown(cause.message))
            else:
                exchange.fail(errors.error(cause.sqlstate, cause.message, hint=cause.hint).about(**cause.facts))
            self._stop(exchange)
        self._outbox.extend(kept)
        return bool(kept)


def _ignore(*_: object) -> None:
    """Do nothing. The callbacks of ``Conversation`` have this value until the transport sets them."""
