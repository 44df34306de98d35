"""Read a large result on a stream of its own, so that a slow reader does not delay other statements.

A new gRPC call costs as much as a small query. So a query starts on the session's stream, and the server hands it over
to a stream of its own only if the result turns out to be large (``HandOverExchange``).
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from kvql import errors
from kvql.errors import Error
from kvql.language import functions
from kvql.protocol.codec import decode_error, decode_rows
from kvql.result import Result
from kvql.transport import cancelled, core, repeats
from kvql.transport.exchange import SessionExchange, columns_of, finish, is_one_key
from kvql.transport.failures import GRACE_S, no_answer
from kvql.transport.prepared import expand
from kvql.transport.reconnecting import Reconnector, Wait
from kvql.transport.status import connection_lost, error_of
from kvql.v1 import kvql_pb2 as pb

if TYPE_CHECKING:
    from kvql.transport.wire import WireTransport

T = TypeVar("T")
LIMIT_SMALL: Final = 200
_DETACHED_LANE: Final = 2**31 - 2
"""The lane of queries that may be handed over. No caller uses it, so it never has a transaction or a stopping error."""


def may_be_large(request: pb.Request) -> bool:
    """Return whether a request may return many rows.

    This is so if it lists pairs, has no small LIMIT, and does not name its keys.
    """
    match request.WhichOneof("command"):
        case "list":
            listing = request.list
            counted = listing.what == pb.ListCommand.COUNT
            return not counted and not (listing.HasField("limit") and listing.limit <= LIMIT_SMALL)
        case "select":
            select = request.select
            if select.HasField("limit") and select.limit <= LIMIT_SMALL:
                return False
            if select.sources or select.joins or any(map(_calls, select.projections)):
                return True  # a join or a function such as unnest can make many rows of one
            return bool(select.namespace or select.from_session) and not _names_few_keys(select.where)
    return False


def detach(request: pb.Request) -> None:
    """Let a query run in the session, but allow the server to hand a large result over to a stream of its own."""
    request.lane = _DETACHED_LANE
    request.on_error = pb.ON_ERROR_CONTINUE
    request.may_hand_over = True


def _calls(projection: pb.Projection) -> bool:
    names = projection.expression.names
    calls = [step for step in projection.expression.steps if step.op == pb.OP_CALL and step.argument < len(names)]
    return any(functions.is_of(names[step.argument], functions.Kind.ROWS) for step in calls)


def _names_few_keys(where: pb.Expression) -> bool:
    """Return whether a condition is only ``key = …``, or ``key IN (…)`` with few constants."""
    if is_one_key(where):
        return True
    count = len(where.steps)
    if not 2 < count <= LIMIT_SMALL + 2 or list(where.names) != ["key"]:
        return False
    column, *constants, last = where.steps
    return (
        (column.op, last.op, last.flags) == (pb.OP_COLUMN, pb.OP_IN, 0)
        and last.arity == len(constants)
        and all(step.op == pb.OP_CONSTANT for step in constants)
    )


class OwnStream:
    """A request that has a gRPC call of its own: a large query, or a watch."""

    def __init__(self, transport: WireTransport, request: pb.Request) -> None:
        super().__init__()
        self._transport = transport
        self._request = request
        request.lane = 0
        self._call: Any = None
        self._stub: Any = None
        self._stopped = False
        self.complete = False

    @property
    def has_call(self) -> bool:
        """Whether the request has started a call of its own."""
        return self._call is not None

    async def _connect(self) -> Any:
        """Wait for a connection, as long as its patience lasts. Return the metadata for a call of ``_stub``."""
        self._stub, metadata = await self._transport.ready(lambda: self._stopped)
        if self._stopped:
            raise cancelled()
        return metadata

    async def _start(self, begin: Callable[[Any], Awaitable[None]]) -> None:
        """Call ``begin`` with the metadata until a server answers. That is safe while the caller has got no rows."""
        reconnector = Reconnector(Wait.ANSWER)
        try:
            while True:
                metadata = await self._connect()
                reconnector.reconnected()
                try:
                    return await begin(metadata)
                except Error as e:
                    self._transport.keep(self)
                    await self._recover(e, reconnector, repeats.RETURN_S)
        except Error as e:
            self._finish()
            if self._stopped and e.sqlstate != errors.CANCELLED:
                raise cancelled() from None
            raise

    async def _recover(self, cause: Error, reconnector: Reconnector, patience_s: float) -> None:
        """Prepare the next call after a failure, or raise ``cause`` if there is to be none."""
        decision = reconnector.failed(cause.sqlstate, time.monotonic(), patience_s)
        if self._stopped or not decision.tries_again:
            self._finish()
            raise cause
        await self._transport.recover(decision, self._stub)
        await asyncio.sleep(decision.pause_s)

    async def _read(self) -> pb.Response:
        """Return the server's next message. Raise an ``Error`` if the call has ended."""
        try:
            response = await self._call.read()
        except core.grpc.aio.AioRpcError as e:
            raise cancelled() if self._stopped else error_of(e, self._transport.address) from None
        except asyncio.CancelledError:
            if not (self._stopped or self._transport.was_dropped(self._stub)):
                self._call.cancel()
                raise
            raise (cancelled() if self._stopped else connection_lost(self._transport.address)) from None
        if response is core.grpc.aio.EOF:
            raise connection_lost(self._transport.address)
        return cast("pb.Response", response)

    def stop(self) -> None:
        self._stopped = True
        if self._call is not None and not self.complete:
            self._call.cancel()

    def _finish(self) -> None:
        self.complete = True
        self._transport.forget(self)


class StreamExchange(OwnStream):
    """A read that has its own gRPC stream, and its answer. It implements ``Exchange``."""

    endless: Final = False

    def __init__(self, transport: WireTransport, request: pb.Request) -> None:
        super().__init__(transport, request)
        self._result = Result()
        self._ahead: list[Any] = []
        """Rows that were read only to see whether the result is small."""
        self._due_s = time.monotonic() + request.deadline_ms / 1000 if request.deadline_ms else None

    async def result(self) -> Result:
        await self._start(self._begin)
        return self._result

    async def _connect(self) -> Any:
        return await self._in_time(super()._connect())

    async def _begin(self, metadata: Any) -> None:
        self._result = Result()
        self.complete = False
        expand(self._request)  # only the session has prepared statements
        self._call = self._stub.Select(self._request, metadata=metadata)
        rows = await self.more()
        # a small result is returned whole or not at all, so that it can be read again after a lost connection
        ahead = await self.more()
        if self.complete:
            rows += ahead
        else:
            self._ahead = ahead
        if self._result.columns is not None:
            self._result.rows = rows

    async def more(self) -> list[tuple[object, ...]]:
        if self._ahead:
            ahead, self._ahead = self._ahead, []
            return ahead
        while not self.complete:
            rows = await self._next()
            if rows:
                return rows
        return []

    async def _next(self) -> list[tuple[object, ...]]:
        """Return the rows of the server's next message. The list may be empty."""
        try:
            return self._take(await self._in_time(self._read()))
        except Error:
            self._finish()
            raise

    async def _in_time(self, work: Awaitable[T]) -> T:
        """Wait for the coroutine ``work``. Fail with 57014 if the request's timeout ends first."""
        if self._due_s is None:
            return await work
        try:
            async with asyncio.timeout(max(0.0, self._due_s - time.monotonic()) + GRACE_S):
                return await work
        except TimeoutError:
            self.abandon()
            raise no_answer(self._request, certain=True) from None

    def _take(self, response: pb.Response) -> list[tuple[object, ...]]:
        result = self._result
        if response.HasField("rows_header"):
            result.columns = columns_of(response.rows_header)
        if response.last:
            self._finish()
        match response.WhichOneof("outcome"):
            case "error":
                raise decode_error(response.error)
            case "done":
                finish(result, response.done)
        return decode_rows(response.rows, trusted=True) if response.HasField("rows") else []

    def abandon(self) -> None:
        self.stop()
        self._finish()
        self._ahead = []

    discard = abandon


class HandOverExchange(StreamExchange):
    """A query that starts in the session, and continues on its own stream if its result is large."""

    _in_session: SessionExchange | None = None

    def adopt(self, sent: SessionExchange) -> None:
        """Continue a query that ``direct_calls`` has already sent."""
        detach(self._request)
        self._in_session = sent

    async def result(self) -> Result:
        try:
            in_session = self._in_session = self._in_session or await self._send()
            result = await in_session.result()
        except Error:
            self._finish()
            if self._stopped:
                raise cancelled() from None
            raise
        if not in_session.ticket:
            self._finish()
            return result
        # After a lost connection, the same request is sent again. The ticket is unknown then, so the query starts anew.
        self._request.may_hand_over = False
        self._request.ticket = in_session.ticket
        result = await super().result()
        self._in_session = None
        return result

    async def _send(self) -> SessionExchange:
        if self._stopped or not self._transport.is_connected:
            await self._connect()  # so that a failure has the same code as with a stream of its own
        detach(self._request)
        return self._transport.enqueue(self._request)

    def stop(self) -> None:
        if self._in_session is not None and not (self._stopped or self.complete):
            self._in_session.give_up()
        super().stop()
