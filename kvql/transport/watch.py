"""Watch a namespace over the network, and continue after failures without missing or repeating an event.

If the connection breaks, the server restarts or the token expires, the watch reconnects and continues after the last
event. All other errors end it. For example, the namespace was dropped, or the client reads the events too slowly.
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.codec import decode_error, decode_rows
from kvql.errors import Error
from kvql.result import Result, ResultColumn
from kvql.transport import cancelled, repeats
from kvql.transport.exchange import columns_of
from kvql.transport.failures import no_answer, too_old
from kvql.transport.fetching import Fetching, Rows
from kvql.transport.stream import OwnStream
from kvql.v1 import kvql_pb2 as pb

if TYPE_CHECKING:
    from kvql.transport.wire import WireTransport

RECONNECT_S: Final = 60.0
"""Number of seconds for which a watch tries to reconnect to a server."""
_PAUSE_S: Final = 0.05
_PAUSE_MAX_S: Final = 2.0
_RETRIED: Final = frozenset(
    {errors.CONNECTION_LOST, errors.CANNOT_CONNECT, errors.SHUTTING_DOWN, errors.TOKEN_INVALID, errors.CANCELLED,
     errors.LIMIT}
)  # fmt: skip
"""Errors after which the watch reconnects.

LIMIT is among them: for a moment, the server may still count the broken watch, and therefore refuse a new one.
"""


class WatchExchange(OwnStream, Fetching):
    """A watch over the network. It reconnects when the connection breaks."""

    endless: Final = True

    def __init__(self, transport: WireTransport, request: pb.Request) -> None:
        super().__init__(transport, request)
        self._columns: tuple[ResultColumn, ...] | None = None
        self._first: Rows = []
        self._failures = 0
        self._heard_s = time.monotonic()
        """The time at which the server sent its last message, in seconds.

        If the connection has failed since then, it is the time of the first failure.
        """

    async def result(self) -> Result:
        """Wait until the watch has started. Return its columns and the first events.

        Fail if the server does not start it within the timeout for connecting.
        """
        try:
            await self._start()
        except TimeoutError:
            self.abandon()
            raise no_answer(self._request, certain=True) from None
        self.position = self._fetched
        return Result(self._columns, self._first)

    async def _start(self) -> None:
        while self._fetched is None:
            try:
                await self._begin()
                async with asyncio.timeout(self._transport.timeout_s):
                    self._first = await self._next()
            except Error as e:
                # the caller has not got any events yet, so the watch can be started again
                again = e.sqlstate in (errors.CONNECTION_LOST, errors.SHUTTING_DOWN, errors.TOKEN_INVALID)
                if self._stopped or not again or self._is_too_late(repeats.RETURN_S):
                    self._finish()
                    raise
                await self._prepare_retry(e)

    async def _begin(self) -> None:
        stub, metadata = await self._transport.ready()
        if self._stopped:
            raise cancelled()
        self._stub = stub
        self._call = stub.Watch(self._request, metadata=metadata)

    async def _fetch(self) -> Rows:
        while True:
            try:
                rows = await self._next()
            except Error as e:
                await self._resume(e)
                continue
            if rows:
                return rows
            self.position = self._fetched

    async def _next(self) -> Rows:
        """Return the events of the server's next message.

        The message may contain no events, but only the position up to which the server has looked for changes.
        """
        response = await self._read()
        self._heard_s, self._failures = time.monotonic(), 0
        return self._take(response)

    def _take(self, response: pb.Response) -> Rows:
        if response.HasField("rows_header"):
            self._columns = columns_of(response.rows_header)
        if response.HasField("error"):
            raise decode_error(response.error)
        if response.HasField("rows_header") and self._request.watch.end_on_grant and not response.progress.now:
            self.stop()
            raise too_old("end_on_grant")
        rows = decode_rows(response.rows, trusted=True) if response.HasField("rows") else []
        return self._arrived(self._request, rows, response.progress if response.HasField("progress") else None)

    async def _resume(self, cause: Error) -> None:
        """Reconnect and continue after the last event.

        ``cause`` is the error that ended the connection. If reconnecting fails for too long, raise the last error.
        """
        while True:
            if self._stopped or cause.sqlstate not in _RETRIED or self._is_too_late(RECONNECT_S):
                self._finish()
                raise cause
            try:
                await self._prepare_retry(cause)
                assert self._fetched is not None
                self._request.resume = self._fetched
                return await self._begin()
            except Error as e:
                cause = e

    def _is_too_late(self, patience_s: float) -> bool:
        # count only the time since a failure: before it, the last message may be old because the caller reads slowly
        return self._failures > 0 and time.monotonic() - self._heard_s > patience_s

    async def _prepare_retry(self, cause: Error) -> None:
        if self._failures:
            await asyncio.sleep(min(_PAUSE_S * 2**self._failures, _PAUSE_MAX_S))
        else:
            self._heard_s = time.monotonic()
        self._failures += 1
        if cause.sqlstate == errors.TOKEN_INVALID:
            self._transport.refused()
        elif cause.sqlstate in (errors.CONNECTION_LOST, errors.SHUTTING_DOWN):
            await self._transport.lost(self._stub)

    # ── the end ───────────────────────────────────────────────────────────────────────────────────────────────

    def stop(self) -> None:
        super().stop()
        if self._task is not None and not self._task.get_loop().is_closed():
            self._task.cancel()

    def abandon(self) -> None:
        self.stop()
        self._finish()
        self._drop()

    discard = abandon

    async def ended(self) -> None:
        """Wait until the watch has stopped. The caller must have called ``stop`` before."""
        if self._task is not None:
            await asyncio.wait({self._task})
