"""Watch a namespace over the network, and continue after failures without missing or repeating an event.

If the connection breaks, the server restarts or the token expires, the watch reconnects and continues after the last
event. All other errors end it. For example, the namespace was dropped, or the client reads the events too slowly.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql.protocol.codec import decode_error, decode_rows
from kvql.result import Result, ResultColumn
from kvql.transport.exchange import columns_of
from kvql.transport.failures import no_answer
from kvql.transport.fetching import Fetching, Rows
from kvql.transport.reconnecting import Reconnector, Wait
from kvql.transport.stream import OwnStream
from kvql.v1 import kvql_pb2 as pb

if TYPE_CHECKING:
    from kvql.transport.wire import WireTransport

RECONNECT_S: Final = 60.0
"""Number of seconds for which a watch tries to reconnect to a server."""


class WatchExchange(OwnStream, Fetching):
    """A watch over the network. It reconnects when the connection breaks."""

    endless: Final = True

    def __init__(self, transport: WireTransport, request: pb.Request) -> None:
        super().__init__(transport, request)
        self._columns: tuple[ResultColumn, ...] | None = None
        self._first: Rows = []
        self._reconnector = Reconnector(Wait.EVENTS)

    async def result(self) -> Result:
        """Wait until the watch has started. Return its columns and the first events.

        Fail if the server does not start it within the timeout for connecting.
        """
        try:
            while self._fetched is None:
                await self._start(self._begin)
        except TimeoutError:
            self.abandon()
            raise no_answer(self._request, certain=True) from None
        self.position = self._fetched
        return Result(self._columns, self._first)

    async def _begin(self, metadata: Any) -> None:
        self._call = self._stub.Watch(self._request, metadata=metadata)
        async with asyncio.timeout(self._transport.timeout_s):
            self._first = await self._next()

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
        rows = self._take(await self._read())
        self._reconnector.succeeded()
        return rows

    def _take(self, response: pb.Response) -> Rows:
        if response.HasField("rows_header"):
            self._columns = columns_of(response.rows_header)
        if response.HasField("error"):
            raise decode_error(response.error)
        rows = decode_rows(response.rows, trusted=True) if response.HasField("rows") else []
        if rows:  # a callback that reads the changed pair must find the change, even with max_read_lag
            self._transport.note_revision(max([row[1] for row in rows if type(row[1]) is int], default=0))
        return self._arrived(self._request, rows, response.progress if response.HasField("progress") else None)

    async def _resume(self, cause: Error) -> None:
        """Reconnect and continue after the last event.

        ``cause`` is the error that ended the connection. If reconnecting fails for too long, raise the last error.
        """
        while True:
            await self._recover(cause, self._reconnector, RECONNECT_S)
            try:
                metadata = await self._connect()
            except Error as e:
                cause = e
            else:
                assert self._fetched is not None
                self._request.resume = self._fetched
                self._call = self._stub.Watch(self._request, metadata=metadata)
                return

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
