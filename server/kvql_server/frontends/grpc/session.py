"""Serve the gRPC method Session: a stream of requests in several lanes. The requests of one lane are carried out in
order.

One task, the reader, receives requests and carries out short ones immediately. Long requests, and those behind them in
the same lane, run in a task of their own. All responses are collected in one outgoing message. Another task, the
writer, waits until all commits that the message shows are durable, and sends it. Meanwhile, the next message is filled.
So one write to the disk serves many requests.

If the client does not read the responses, its queries wait, and the session stops reading requests. A query with
``may_hand_over`` avoids this: it runs in a lane of its own, and a large result leaves the session (see ``hand_over``).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import grpc

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import encode_header
from kvql.protocol.commands import COMMANDS, properties_of
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.throttle import host_of
from kvql_server.catalog.tokens import Claims
from kvql_server.engines import base
from kvql_server.executor import Lane, Pages, Work, engine_error
from kvql_server.executor.prepared import fast_requests
from kvql_server.executor.transactions import groups
from kvql_server.frontends.grpc.hand_over import ParkedQueries, StartedQuery
from kvql_server.frontends.grpc.large_messages import AT_ONCE_BYTES, batches
from kvql_server.frontends.grpc.messages import Unfinished
from kvql_server.frontends.grpc.prepared import SessionStatements
from kvql_server.frontends.grpc.request_queues import (
    LaneState,
    forget_many,
    forget_one,
    is_long,
    needs_turns,
    not_detachable,
    not_in_flight,
    stop,
)
from kvql_server.frontends.shared import text_statements
from kvql_server.frontends.shared.answers import (
    ANSWER_BYTES,
    COPIES,
    SPARE_BYTES,
    chunks,
    fill_done,
    fill_error,
    fill_progress,
    fill_rows,
)
from kvql_server.frontends.shared.backend import unforeseen
from kvql_server.request.binding import StatementMemo
from kvql_server.request.origin import Origin, new_session
from kvql_server.request.pages import pages_of
from kvql_server.request.running_request import Changed, Freshness
from kvql_server.request.scheduler import TURN_S
from kvql_server.request.sessions import STOPPED, OpenSession
from kvql_server.statements.watching.positions import Progress
from kvql_server.statements.watching.watcher import Watching
from kvql_server.system.user_limits import IDLE_TIMEOUT, Held

if TYPE_CHECKING:
    from kvql_server.frontends.grpc.calls import Service

ROOM_BYTES: Final = 2 * 1024 * 1024
"""The number of bytes of responses that may wait to be sent to one client. If there are more, the queries of this
session pause until the client has read some."""
MESSAGE_BYTES: Final = 1024 * 1024
"""The size, in bytes, at which an outgoing message is full, and the next one begins."""
FLUSH_S: Final = 1.0
"""The maximum time, in seconds, that a session waits for its last responses to be sent after an error has ended it."""


class Session(OpenSession):
    """One session: a client that sends requests and receives responses over one stream."""

    def __init__(
        self, service: Service, context: grpc.aio.ServicerContext[Any, Any], claims: Claims, peer: str
    ) -> None:
        super().__init__(service.executor.sessions.account(claims.user), host_of(peer))
        self._service = service
        self._context = context
        self._executor = service.executor
        self._engine = service.engine
        self._settings = service.settings
        self._scheduler = service.scheduler
        self._backoff = fast_requests.Backoff()
        self.claims = claims
        self.peer = peer
        self._id = new_session()
        self.principal = claims.principal
        self._lanes: dict[int, LaneState] = {}
        self._detached: set[LaneState] = set()
        """The lanes of the running queries that have ``may_hand_over``. Each ends with its query."""
        self._parked = ParkedQueries(service.tickets)
        self._works: dict[int, Work] = {}
        self._unsent = Held(self.account)  # counts the memory of responses that the client has not read yet
        self._unfinished = Unfinished(service.budget(claims.user))
        self._statements = SessionStatements(service.budget(claims.user))
        self._out: deque[pb.ServerBatch] = deque()
        self._filling = pb.ServerBatch()
        self._filling_bytes = 0
        self._out_bytes = 0
        self._revision = 0
        self._freshness = Freshness()
        self._write_revision = 0
        """The next ``ServerBatch.write_revision``."""
        self._wake_writer = asyncio.Event()
        self._room = asyncio.Event()
        self._room.set()
        self._closing = False
        self._sends_during_waits = False
        self._wants_to_move = False
        self._sending = False
        self._task: asyncio.Task[Any] | None = None
        self._end_error: Error | None = None

    # ── life ──────────────────────────────────────────────────────────────────────────────────────────────────

    async def run(self) -> None:
        """Serve the session until the client or the server ends it. Then roll back its open transactions."""
        self._task = asyncio.current_task()
        writer = asyncio.create_task(self._write())
        writer.add_done_callback(self._writer_ended)
        try:
            while (message := await self._context.read()) is not grpc.aio.EOF:
                await self._unfinished.begin(size := len(message))
                try:
                    for batch in batches(message):
                        if batch is not None:
                            await self._receive(batch, in_pieces=size > AT_ONCE_BYTES)
                        if size > AT_ONCE_BYTES:
                            await self._scheduler.pause()
                finally:
                    self._unfinished.received(size)
                message = None  # free it, because the next one may arrive much later
            await self._finish(writer)
        except asyncio.CancelledError:
            if self._end_error is None:
                raise
            await self._flush(writer)
            raise self._end_error from None
        except Error:
            await self._flush(writer)
            raise
        finally:
            self._close(writer)

    def end(self, error: Error) -> None:
        """End the session, and send ``error`` to the client."""
        if self._end_error is None:
            self._end_error = error
            if self._task is not None:
                self._task.cancel()

    @property
    def lanes(self) -> list[Lane]:
        return [lane for state in self._states for lane in state.lanes]

    @property
    def _states(self) -> list[LaneState]:
        return [*self._lanes.values(), *self._detached]

    @property
    def works(self) -> Iterable[Work]:
        return [*self._works.values(), *self._parked.works]

    @property
    def memory(self) -> int:
        return super().memory + self._unsent.bytes

    def stop(self, asking: Work) -> None:
        for work in self.works:
            if work is not asking:
                work.cancel()
        for state in self._lanes.values():
            state.abandon(STOPPED)

    @property
    def busy(self) -> bool:
        """Whether the session has running requests, or responses that were not sent yet."""
        return bool(self._works or self._out or self._filling_bytes or self._sending)

    @property
    def _is_movable(self) -> bool:
        """Whether the client would lose nothing if it continued with a new session on another server."""
        if self._works or self._parked.by_request or self.path.is_active:
            return False
        return not any(state.has_state for state in self._lanes.values())

    def _writer_ended(self, writer: asyncio.Task[None]) -> None:
        failure = None if writer.cancelled() else writer.exception()
        if failure is not None and not self._closing:
            lost = errors.error(errors.CONNECTION_LOST, "the client has disconnected")
            self.end(failure if isinstance(failure, Error) else lost)

    async def _finish(self, writer: asyncio.Task[None]) -> None:
        """Wait until all requests are carried out and all responses are sent."""
        tasks = [state.task for state in self._states if state.task is not None]
        if tasks:
            await asyncio.wait(tasks)
        self._closing = True
        self._wake_writer.set()
        await writer

    async def _flush(self, writer: asyncio.Task[None]) -> None:
        """Stop all requests of the session, and send the responses that are ready. After that, gRPC ends the call with
        an error."""
        self._stop_lanes()
        self._closing = True
        self._wake_writer.set()
        await asyncio.wait({writer}, timeout=FLUSH_S)

    def _close(self, writer: asyncio.Task[None]) -> None:
        self._closing = True
        writer.cancel()
        self._stop_lanes()
        self._unfinished.close()
        self._statements.close()
        self._unsent.free()
        for state in self._lanes.values():
            state.lane.rollback()

    def _stop_lanes(self) -> None:
        for work in self._works.values():
            work.cancel()
        self._parked.drop(self._parked.by_request)
        for state in self._states:
            if state.task is not None:
                state.task.cancel()

    def tick(self, now_s: float) -> None:
        """Roll back the transactions that were idle for too long. The server calls this once a second."""
        idle_s = self.account.time_limit_s(IDLE_TIMEOUT, self._settings)
        for state in self._lanes.values():
            state.tick(now_s - idle_s)

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    async def _receive(self, batch: pb.ClientBatch, *, in_pieces: bool) -> None:
        if batch.access_token:
            self._authenticate_again(batch.access_token)
        else:
            self._service.tokens.check(self.claims)
        self._sends_during_waits = self._sends_during_waits or batch.sends_during_waits
        self._wants_to_move = batch.wants_to_move
        if batch.min_revision > self._freshness.min_revision:
            self._freshness.min_revision = batch.min_revision
        if self._works:
            stop(self._works, batch)
        if self._parked.by_request:
            self._parked.drop([*batch.cancel, *batch.discard])
        for number in batch.error_seen or ():
            if (state := self._lanes.get(number)) is not None:
                state.stopped = False
        turn_ends_s = time.monotonic() + TURN_S
        is_awaited = False  # the answers to a pipeline can wait for the end of its batch, and share a message
        for request in batch.requests[:]:  # a slice is faster to iterate over
            if time.monotonic() > turn_ends_s:
                if is_awaited:
                    self._wake_writer.set()
                await self._scheduler.wait(first=False)
                turn_ends_s = time.monotonic() + TURN_S
            is_awaited = is_awaited or request.on_error != pb.ON_ERROR_STOP
            await self._accept(request, batch.waited_ms, is_large=in_pieces and len(batch.requests) == 1)
            if not self._room.is_set():
                self._wake_writer.set()
                await self._room.wait()
        if batch.prepare or batch.deallocate:
            await self._prepare(batch)
        forget_many(self._lanes)
        self._wake_writer.set()
        if self._filling_bytes:
            self._scheduler.answer_first()

    async def _prepare(self, batch: pb.ClientBatch) -> None:
        for number in batch.deallocate:
            self._statements.deallocate(number)
        for at, definition in enumerate(batch.prepare):
            if at:
                await self._scheduler.pause()
            if self._statements.prepare(definition):
                self._filling.prepared.append(definition.prepared)
                self._filled(ANSWER_BYTES)
        self._wake_writer.set()
        await self._room.wait()

    def ask_for_token(self) -> None:
        """Ask the client for a new access token."""
        self._filling.renew_token = True
        self._filled(ANSWER_BYTES)
        self._wake_writer.set()

    def _authenticate_again(self, token: str) -> None:
        claims = self._service.tokens.verify(token)
        if claims.user != self.claims.user:
            raise errors.error(errors.TOKEN_INVALID, "the new access token belongs to a different user")
        self.claims, self.principal = claims, claims.principal

    async def _accept(self, request: pb.Request, waited_ms: int, *, is_large: bool) -> None:
        invalid: Error | None = None
        try:
            binding = self._statements.bind(request) if request.prepared else None
        except Error as e:
            binding = None
            invalid = e
        if request.may_hand_over:
            if refusal := invalid or not_detachable(request, len(self._parked.by_request), self._settings):
                self._refuse(request, refusal)
                return
            request.may_hand_over = False  # so that the executor and its plan cache see an ordinary query
            state: LaneState | None = LaneState(self, Origin(session=self._id), is_detached=True)
        else:
            state = self._lanes.get(request.lane)
        if state is None:
            most = self._settings.lanes_max
            if len(self._lanes) >= most and not forget_one(self._lanes):
                self._refuse(request, errors.error(errors.LIMIT, f"too many lanes (the limit is {most:,} per session)"))
                return
            state = self._lanes[request.lane] = LaneState(self, Origin(session=self._id))
        if state.stopped:
            self._refuse(request, errors.skipped())
            return
        if self._service.stopping:
            self._refuse(request, errors.error(errors.SHUTTING_DOWN, "the server is shutting down"))
            return
        if invalid is not None:
            self._refuse(request, invalid)
            state.refused(request)
            return
        work = self._executor.work(request.deadline_ms, self.account)
        work.binding = binding
        work.freshness = self._freshness
        if state.task is None and not is_large and await self._answer_at_once(state, request, work):
            return
        work.waited_ms = waited_ms
        # if servers share the store, every request waits for it, and must not stop the other lanes meanwhile
        waits = self._executor.peers is not None
        is_large = is_large or waits or is_long(request) or self._executor.takes_long(request, state.lane)
        if state.task is None and not is_large and not (self._works and self._may_await_own_lock(request)):
            if needs_turns(request, state.lane):
                work.scheduler, work.user = self._scheduler, self.user
            elif state.lane.transaction is None:
                work.standby = self._scheduler, self.account
            try:
                await self._carry_out(state, request, work)
            finally:
                work.free()
            return
        if (refusal := not_in_flight(request, self._works, self._settings.requests_in_flight_max)) is not None:
            self._refuse(request, refusal)
            state.refused(request)
            return
        work.share(self._scheduler, self.account)
        if binding is not None and self._works:
            try:  # a few bytes of the message have become a whole request, and many of them may queue up
                work.take(binding.memo.request_memory)
            except Error as e:
                self._refuse(request, e)
                state.refused(request)
                return
        work.on_wait = partial(self._tell_waiting, request.lane)
        self._works[request.id] = work
        self._unfinished.queue(request.id)
        state.waiting.append((request, work))
        if state.is_detached:
            self._detached.add(state)
        if state.task is None:
            state.task = asyncio.create_task(self._run_lane(state))

    def _tell_waiting(self, lane: int) -> bool:
        """Return False if the wait could delay another lane's COMMIT, as it can without ``sends_during_waits``."""
        if not self._sends_during_waits:
            return not any(state.may_keep_locks for number, state in self._lanes.items() if number != lane)
        self._filling.waiting_lanes.append(lane)
        self._filled(ANSWER_BYTES)
        self._wake_writer.set()
        return True

    def _may_await_own_lock(self, request: pb.Request) -> bool:
        """Return whether a running lane could take a lock while this request reads a file. The request then needs a
        task: if it waited here, the COMMIT of that lane would never be read."""
        command = request.WhichOneof("command")
        if command is None or not (command == "transaction" or COMMANDS[command].writes):
            return False
        return any(state.task is not None and state.may_keep_locks for state in self._lanes.values())

    def _ended(self, request: pb.Request) -> None:
        """Forget a request that has ended, and stop counting its memory. After the last request of a message, the
        message no longer counts as memory in use."""
        work = self._works.pop(request.id, None)
        if work is not None:
            work.free()
        self._unfinished.end(request.id)

    # ── carrying out ──────────────────────────────────────────────────────────────────────────────────────────

    async def _run_lane(self, state: LaneState) -> None:
        """Carry out the waiting requests of one lane, one after the other."""
        try:
            while state.waiting:
                if self._executor.peers is not None and len(state.waiting) > 1 and await self._run_group(state):
                    continue
                next_one = state.waiting.popleft()
                if next_one is None:
                    state.failed()
                    continue
                request, work = next_one
                try:
                    with state.used_by(request) as used:
                        await self._carry_out(used, request, work)
                finally:
                    self._ended(request)
                self._wake_writer.set()
        finally:
            state.task = None
            if state.is_detached:
                self._detached.remove(state)

    async def _run_group(self, state: LaneState) -> bool:
        """Carry out the first waiting requests together. Return False if the first must run alone."""
        outcomes = await groups.carry_out(self._executor, state.waiting, state.lane, self.principal)
        # take all of them first: after an error, those that still wait are reported as skipped
        done = [*filter(None, [state.waiting.popleft() for _ in outcomes])]
        for (request, work), outcome in zip(done, outcomes, strict=True):
            try:
                await self._carry_out(state, request, work, outcome)
            finally:
                self._ended(request)
        self._wake_writer.set()
        return bool(outcomes)

    async def _carry_out(
        self, state: LaneState, request: pb.Request, work: Work, outcome: Result | Error | None = None
    ) -> None:
        """Carry out one request, unless its outcome is given, and add its responses to the outgoing message."""
        number = 0
        if request.tell_changed:
            work.on_commit = lambda changed: self._send_progress(request, work, changed, number)
        try:
            if isinstance(outcome, Error):
                raise outcome
            await work.turn()
            if request.standalone or request.WhichOneof("command") == "text":
                async with contextlib.aclosing(text_statements.in_turns(request, work)) as statements:
                    async for number, one, last in statements:
                        result = await text_statements.carry_out(self._executor, one, state.lane, self.principal, work)
                        await self._answer(state, request, work, result, number, last)
                        number += 1  # an error before the next statement belongs to that one
            else:
                result = outcome or await self._executor.execute(request, state.lane, self.principal, work)
                await self._answer(state, request, work, result, 0, True)
        except Exception as e:  # noqa: BLE001 - the exception is logged, and the client gets the id of the log entry
            error = e if isinstance(e, Error) else unforeseen("a request")
            self._fail(state, request, work, error, number)

    async def _answer_at_once(self, state: LaneState, request: pb.Request, work: Work) -> bool:
        """Try the fast path, and return whether the request was answered."""
        try:
            result = await fast_requests.carry_out(
                self._executor, request, state.lane, self.principal, work, self._backoff
            )
            if result is None:
                return False
            await self._answer(state, request, work, result, 0, True)
        except Exception as e:  # noqa: BLE001 - the exception is logged, and the client gets the id of the log entry
            error = e if isinstance(e, Error) else unforeseen("a request")
            self._fail(state, request, work, error, 0)
        return True

    def _fail(self, state: LaneState, request: pb.Request, work: Work, error: Error, number: int) -> None:
        self._saw(work)
        self._refuse(request, error, number)
        # Mark the open transaction as failed. The executor does this after errors of statements, but not after other
        # errors.
        state.failed()
        if request.on_error == pb.ON_ERROR_STOP:
            state.stopped = True
            waiting = [one for one in state.waiting if one is not None]
            state.waiting.clear()
            for later, _ in waiting:
                self._ended(later)
                self._refuse(later, errors.skipped())

    def _refuse(self, request: pb.Request, error: Error, number: int = 0) -> None:
        response = self._filling.responses.add(id=request.id, last=True, statement=number)
        fill_error(response, error)
        self._filled(64 + len(error.message))

    async def _answer(
        self, state: LaneState, request: pb.Request, work: Work, result: Result, number: int, last: bool
    ) -> None:
        columns, rows = result.columns, result.rows
        is_whole = columns is None or (type(rows) is list and len(rows) <= 1)
        if state.is_detached and not is_whole:
            query = StartedQuery(result, state.lane, work)
            if not await query.read_if_small(self._settings.rows_chunk_bytes):
                self._hand_over(request, query)
                return
            if not self._room.is_set():
                work.take(self._settings.rows_chunk_bytes)  # the rows stay in memory until the client reads again
                self._wake_writer.set()
                await self._wait_for_room(work)
            rows = query.first_rows
            result.row_count = len(rows)
            is_whole = True
        if is_whole:
            if columns is not None and not self._room.is_set():
                await self._rest(work)
            self._saw(work)
            memo = work.binding.memo if work.binding is not None and last else None
            self._answer_whole(state, request, memo, result, rows, number, last)
            return
        try:
            count = await self._stream(request, work, result, number)
        finally:
            if isinstance(rows, Pages):
                rows.close()
        response = self._filling.responses.add(id=request.id, last=last, statement=number)
        fill_done(response, result, count, state.lane.transaction_state)
        self._filled(ANSWER_BYTES)

    def _answer_whole(
        self,
        state: LaneState,
        request: pb.Request,
        memo: StatementMemo | None,
        result: Result,
        rows: Any,
        number: int,
        last: bool,
    ) -> None:
        """Add a result that fits in one response. ``rows`` is a list, unless the result has no columns."""
        columns = result.columns
        response = self._filling.responses.add(id=request.id, last=last, statement=number)
        size = ANSWER_BYTES
        if columns is not None:
            try:
                size += fill_rows(response, rows, len(columns), self._settings.message_bytes_max)
            except Error:
                del self._filling.responses[-1]
                raise
            header = memo.header if memo and memo.header and memo.columns is columns else encode_header(columns)
            if memo is not None and memo.header is header:
                response.same_header = True
            else:
                response.rows_header.CopyFrom(header)
            if memo is not None:
                memo.header = header
                memo.columns = columns
            response = self._in_its_own(response, size)
        fill_done(response, result, result.row_count, state.lane.transaction_state)
        self._filled(size)

    def _hand_over(self, request: pb.Request, query: StartedQuery) -> None:
        """Park a query whose result is large, and send the ticket with which the client can read it."""
        work = query.work
        if work.held is None:  # the fast path has answered the query
            work.share(self._scheduler, self.account)
        try:
            work.check()
            work.take(COPIES * self._settings.rows_chunk_bytes)
        except Error:
            query.close()
            raise
        work.on_wait = None
        self._works.pop(request.id, None)  # from now on, the work ends with the parked query
        self._saw(work)
        ticket = self._parked.park(request.id, query)
        self._filling.responses.add(id=request.id, last=True, ticket=ticket)
        self._filled(ANSWER_BYTES + len(ticket))

    async def _stream(self, request: pb.Request, work: Work, result: Result, number: int) -> int:
        """Send the names of the columns, and the rows as fast as the client reads them. Return the number of rows."""
        columns, rows = result.columns, result.rows
        assert columns is not None
        if isinstance(rows, Watching):
            # a watch has no end, so the message that started it must not count as memory in use
            self._unfinished.end(request.id)
        self._saw(work)
        response = self._filling.responses.add(id=request.id, statement=number)
        response.rows_header.CopyFrom(encode_header(columns))
        self._filled(ANSWER_BYTES)
        count = 0
        async for page in pages_of(result):
            count += len(page)
            for chunk in chunks(page, self._settings.rows_chunk_bytes):
                if work.discarded:
                    break
                await work.turn()
                await self._send_chunk(request, work, chunk, len(columns), number)
            if isinstance(rows, Watching):
                self._send_progress(request, work, rows.progress, number)
            if work.discarded:
                break
        return count

    def _send_progress(self, request: pb.Request, work: Work, progress: Changed | Progress | None, number: int) -> None:
        if progress is not None:
            self._saw(work)
            fill_progress(self._filling.responses.add(id=request.id, statement=number), progress)
            self._filled(ANSWER_BYTES)
            self._wake_writer.set()

    async def _send_chunk(self, request: pb.Request, work: Work, rows: Any, width: int, number: int) -> None:
        if not self._room.is_set():
            self._wake_writer.set()
            await self._wait_for_room(work)
        response = self._filling.responses.add(id=request.id, statement=number)
        try:
            size = fill_rows(response, rows, width, self._settings.message_bytes_max, whole=request.watch.whole)
        except Error:
            del self._filling.responses[-1]
            raise
        self._in_its_own(response, size)
        self._filled(size)
        self._wake_writer.set()
        work.page_done()
        work.check()

    async def _wait_for_room(self, work: Work) -> None:
        """Wait until the client has read enough responses. Raises error 57014 if the request is cancelled, or its
        deadline passes."""
        # count the memory of the unsent responses, and of the rows behind them, until the client has read enough
        if not work.is_done:
            self._unsent.take(self._settings.rows_chunk_bytes if self._unsent.bytes else self._out_bytes)
        while not self._room.is_set():
            try:
                async with asyncio.timeout(1.0):
                    await self._room.wait()
            except TimeoutError:
                work.check()

    async def _rest(self, work: Work) -> None:
        """Wait until the client has read enough responses, or the deadline has passed. This raises no error, because
        the request was already carried out."""
        self._wake_writer.set()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(work.left_s):
                while not self._room.is_set():
                    await self._room.wait()

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def _saw(self, work: Work) -> None:
        if work.revision > self._revision:
            self._revision = work.revision
        peers = self._executor.peers
        # Reads don't count. Otherwise, in a busy store, each read would force the client's other servers to catch up.
        if peers is not None and work.request is not None and not properties_of(work.request).query:
            self._write_revision = peers.revision

    def _in_its_own(self, response: pb.Response, size: int) -> pb.Response:
        """Move the newest response into a new message if it would make the current one too large, and return it."""
        if self._filling_bytes + size <= self._settings.message_bytes_max - SPARE_BYTES:
            return response
        alone = pb.Response()
        alone.CopyFrom(response)
        del self._filling.responses[-1]
        self._out.append(self._filling)
        self._filling = pb.ServerBatch(responses=[alone])
        self._filling_bytes = 0
        return self._filling.responses[0]

    def _filled(self, size: int) -> None:
        """Count the bytes of a response in the outgoing message. If the message is full, begin a new one."""
        self._filling_bytes += size
        self._out_bytes += size
        if self._filling_bytes >= MESSAGE_BYTES:
            self._out.append(self._filling)
            self._filling = pb.ServerBatch()
            self._filling_bytes = 0
        if self._out_bytes >= ROOM_BYTES:
            self._room.clear()

    async def _write(self) -> None:
        """Send the outgoing messages. Before each one, wait until all commits that it shows are durable."""
        while True:
            if not (self._out or self._filling_bytes):
                if self._closing:
                    return
                self._wake_writer.clear()
                await self._wake_writer.wait()
                continue
            if self._out:
                message = self._out.popleft()
            else:
                message, self._filling, self._filling_bytes = self._filling, pb.ServerBatch(), 0
            if self._wants_to_move:
                message.is_movable = self._is_movable
            revision = self._revision
            if self._write_revision:
                message.write_revision = self._write_revision
            self._sending = True
            if revision:
                try:
                    await self._engine.synced(revision)
                except base.EngineError as e:
                    self._service.engine_failed(e)
                    raise engine_error(e) from e
            await self._context.write(message)
            self._sending = False
            if self._out or self._filling_bytes:
                self._out_bytes = sum(map(pb.ServerBatch.ByteSize, self._out)) + self._filling_bytes
            else:
                self._out_bytes = 0
            if self._out_bytes < ROOM_BYTES and not self._room.is_set():
                self._room.set()
                self._unsent.free()
