"""The blocking client's fast path: call a prepared statement directly on an idle session.

On the general path, a request goes through a queue and three tasks, because it may have to share a message with other
requests, or be sent again. Most calls of a blocking client need none of that: nothing else is in flight, and the whole
answer arrives at once. So the caller writes the message itself, and polls the event loop until the answer is there.

**Anything unusual hands the call over to the general path:** an error, a slow or long answer, a signal, a cancellation
or a broken stream. ``Conversation`` then adopts the request as if it had sent it, so there is only one policy for
retries and reconnects.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from time import monotonic
from typing import Any, Final

from kvql.protocol.codec import decode_rows, encode_values
from kvql.protocol.commands import wait_ms_of
from kvql.protocol.parameter_slots import PARAMETER_BYTES_MAX
from kvql.result import Result
from kvql.transport import core
from kvql.transport.exchange import SessionExchange, finish
from kvql.transport.prepared import PreparedStatement
from kvql.transport.repeats import LARGE_BYTES
from kvql.transport.request_batching import Conversation
from kvql.transport.stream import detach, may_be_large
from kvql.v1 import kvql_pb2 as pb

PATIENCE_S: Final = 0.05
"""A call is handed over after this long, because the event loop's timers don't run meanwhile."""


class EagerWrite:
    """A write to the stream that has started without a task. Await it to finish it in a task."""

    __slots__ = ("_coroutine", "batch", "waits_for")

    def __init__(self, stream: Any, batch: pb.ClientBatch) -> None:
        self.batch = batch
        self._coroutine: Coroutine[Any, Any, None] = stream.write(batch)
        self.waits_for: asyncio.Future[Any] | None = None
        """The future on which the write is suspended, or None once it has ended."""
        self.resume()

    def resume(self, error: BaseException | None = None) -> None:
        """Run the write until it has to wait again. Raise gRPC's error if it fails."""
        self.waits_for = None
        try:
            self.waits_for = self._coroutine.send(None) if error is None else self._coroutine.throw(error)
        except StopIteration:
            return

    def __await__(self) -> Generator[Any, None, None]:
        while self.waits_for is not None:
            try:
                yield self.waits_for
            except BaseException as e:  # noqa: BLE001 - passed on to the write, as a task would do
                self.resume(e)
            else:
                self.resume()


class DirectCalls:
    """Borrows a session's stream from the task that writes to it, for one call at a time."""

    def __init__(self, conversation: Conversation, wanted: asyncio.Event) -> None:
        """``wanted`` wakes the writing task. Everything that needs that task's attention sets it."""
        self._conversation = conversation
        self._wanted = wanted
        self.stream: Any = None
        """The gRPC call while the writing task is idle, otherwise None."""
        self.write: EagerWrite | None = None
        """A write that the writing task must finish before it starts another."""
        self.is_waiting = False
        """Whether the reading task must put the next message into ``answer``."""
        self.answer: pb.ServerBatch | None = None

    def call(
        self,
        statement: PreparedStatement,
        values: list[Any],
        lane: int,
        step: Callable[[float], bool],
        hands_over: bool,
    ) -> Result | SessionExchange | None:
        """Execute a statement. Return None if nothing was sent.

        If the call was handed over, return its exchange. ``step`` runs one callback of the event loop, or waits for the
        given number of seconds. It returns False if the time has passed, or if the caller was interrupted.
        ``hands_over`` says whether a large result may be moved to a stream of its own.
        """
        conversation = self._conversation
        wanted = self._wanted
        if self.stream is None or self.write is not None or wanted.is_set() or not conversation.is_clear(lane):
            return None
        if statement.is_direct is None:
            statement.is_direct = _is_suitable(statement)
            statement.may_be_large = may_be_large(statement.definition)
        is_detached = statement.may_be_large and not conversation.in_transaction(lane)
        if is_detached and not hands_over:
            return None
        if not statement.is_direct or statement.number not in conversation.prepared.confirmed:
            return None
        batch = pb.ClientBatch()
        call = batch.requests.add()
        if encode_values(values, call.parameters).ByteSize() > PARAMETER_BYTES_MAX:
            return None
        call.lane = lane
        call.prepared = statement.number
        if is_detached:
            detach(call)
        conversation.begin_direct(batch, call, writes=statement.writes)
        try:
            write = self.write = EagerWrite(self.stream, batch)
        except (core.grpc.aio.AioRpcError, asyncio.InvalidStateError):
            conversation.end_direct(call)
            return None
        answer = self._wait_for_answer(step)
        if answer is not None and (result := self._result(statement, call, write, answer)) is not None:
            return result
        exchange = conversation.adopt(statement.call(values), call)
        if answer is not None:
            conversation.receive(answer)
        wanted.set()
        return exchange

    def _wait_for_answer(self, step: Callable[[float], bool]) -> pb.ServerBatch | None:
        """Run the event loop until the next message arrives. Return None if something else happens first."""
        due_s = monotonic() + PATIENCE_S
        left_s = PATIENCE_S
        self.is_waiting = True
        try:
            # Check after every callback: the writing task must not run before the call has been handed over.
            while left_s > 0 and step(left_s) and self.answer is None and not self._wanted.is_set():
                left_s = due_s - monotonic()
            return self.answer
        finally:
            self.is_waiting = False
            self.answer = None

    def _result(
        self, statement: PreparedStatement, call: pb.Request, write: EagerWrite, answer: pb.ServerBatch
    ) -> Result | None:
        """Return the result if ``answer`` is an ordinary, complete one. Otherwise, change nothing and return None."""
        responses = answer.responses
        if len(responses) != 1 or answer.prepared or answer.waiting_lanes:
            return None
        response = responses[0]
        if response.id != call.id or not response.last or not response.HasField("done"):
            return None
        result = Result()
        if response.same_header:
            if statement.writes and response.ByteSize() > LARGE_BYTES:
                return None  # the stored outcome must be released later
            result.columns = statement.columns
            result.rows = decode_rows(response.rows, trusted=True)
        elif response.HasField("rows_header"):
            return None
        finish(result, response.done)
        self._conversation.end_direct(call, answer.write_revision)
        self._conversation.own_writes.seen = result.revision
        if write.waits_for is not None and write.waits_for.done():
            # the server has answered, so an error can only mean that the stream has broken since
            with suppress(core.grpc.aio.AioRpcError, asyncio.InvalidStateError):
                write.resume()
        if write.waits_for is None:
            self.write = None
        else:
            self._wanted.set()
        return result


def _is_suitable(statement: PreparedStatement) -> bool:
    """Return False for a statement that may wait, or whose parameters decide how it is sent."""
    return not (statement.binds_early or wait_ms_of(statement.definition))
