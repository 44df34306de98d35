"""Accept HTTP connections, and end those that send or read too slowly.

The port works as that for Redis clients: TLS, or plain text from the same machine, and little room for connections on
which nobody has logged in. uvicorn parses the requests, with the gateway's limits for their headers.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import struct
from contextlib import suppress
from typing import Any, Final

import uvicorn
from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Message, Send
from uvicorn.server import ServerState

from kvql_server.frontends.gateway import http
from kvql_server.frontends.shared.listener import Client, Listener
from kvql_server.request.running_request import Freshness
from kvql_server.system.settings import Settings

_PIPELINED_MAX: Final = 16
_NEEDS_TLS: Final = b'{"error":{"sqlstate":"08001","message":"other machines must connect with https://"}}\n'


class HttpListener(Listener["Connection"]):
    """All HTTP connections of a server."""

    needs_tls = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-type: application/json\r\n\r\n" + _NEEDS_TLS

    def __init__(
        self,
        app: ASGIApp,
        settings: Settings,
        sockets: list[socket.socket],
        context: ssl.SSLContext | None,
        connections_max: int,
    ) -> None:
        super().__init__(settings, sockets, context, min(connections_max, http.CONNECTIONS_MAX))
        self.config: uvicorn.Config = http.config(app)
        self.state = ServerState()

    def connection(self, number: int, peer: str) -> Connection:
        return Connection(self, peer)


class Connection(Client, http.Protocol):
    """The connection of one client."""

    _stalled: asyncio.TimerHandle | None = None
    _has_no_chunks = False

    def __init__(self, listener: HttpListener, peer: str) -> None:
        Client.__init__(self, peer)
        http.Protocol.__init__(self, listener.config, listener.state, {"connection": self})
        self._listener = listener
        self.freshness = Freshness()
        self.lost: asyncio.Future[None] = self.loop.create_future()
        """A future that is done when the client has disconnected."""

    @staticmethod
    def of(request: HTTPConnection) -> Connection:
        connection: Connection = request.state.connection
        return connection

    def know(self) -> None:
        """Lift the limits for strangers, because a request had valid credentials."""
        self._listener.know(self)

    def cut(self) -> None:
        """Close the connection without the end of the answer, so that the client sees an error."""
        self.cycle.disconnected = True
        if self._has_no_chunks:
            self._reset()
        else:
            self._close()

    def without_chunks(self, send: Send) -> Send:
        """Return a ``send`` for an answer of unknown length to a client of HTTP/1.0 (RFC 9112, section 6.1).

        Such an answer ends with its connection. So until it is complete, any end of the connection is a reset, even if
        the server is killed. Otherwise a part would look like the whole.
        """
        cycle = self.cycle
        cycle.chunked_encoding, self._has_no_chunks, self.abort = False, True, self._reset
        self._close_by_reset(is_on=True)

        async def send_piece(message: Message) -> None:
            cycle.expected_content_length = len(message.get("body", b""))  # uvicorn checks each piece against this
            if not message.get("more_body", True):
                await self.flow.drain()
                self._close_by_reset(is_on=False)
            await send(message)

        return send_piece

    def _close_by_reset(self, *, is_on: bool) -> None:
        if not self.lost.done():
            with suppress(OSError):
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_on, 0))

    def _reset(self) -> None:
        self._close_by_reset(is_on=True)
        self.transport.abort()

    def _close(self) -> None:
        self.transport.close()
        self.loop.call_later(self._listener.settings.handshake_timeout_s, self.abort)

    # ── the connection ────────────────────────────────────────────────────────────────────────────────────────

    def connection_made(self, transport: Any) -> None:
        self.abort, self._socket = transport.abort, transport.get_extra_info("socket")
        # asyncio does not do this for our sockets, and then each body waits 40 ms behind its headers
        with suppress(OSError):
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        super().connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        if self.transport is not None and not self.lost.done():
            super().connection_lost(exc)
        if not self.lost.done():
            self.lost.set_result(None)
        self._stop_stalled()
        self._listener.leave(self)

    def pause_writing(self) -> None:
        super().pause_writing()
        self._stalled = self.loop.call_later(self._listener.settings.statement_timeout_s, self.abort)

    def resume_writing(self) -> None:
        self._stop_stalled()
        super().resume_writing()

    def _stop_stalled(self) -> None:
        if self._stalled is not None:
            self._stalled.cancel()

    def timeout_keep_alive_handler(self) -> None:
        self._close()

    # ── a request: the routes limit its body, as long as they read it ─────────────────────────────────────────

    def on_headers_complete(self) -> None:
        if len(self.pipeline) >= _PIPELINED_MAX:
            self.abort()
            return
        super().on_headers_complete()
        self.logs_in = True  # do not close a stranger's connection in the middle of an answer
        self.arrived()

    def on_body(self, body: bytes) -> None:
        super().on_body(body)
        if self.cycle.response_complete:
            self._unread = 0  # discard the rest until the time is over, so that the client can read the refusal
        else:
            self.arrived()

    def on_message_complete(self) -> None:
        super().on_message_complete()
        if not self._again and self.cycle.response_complete:
            self._unset_keepalive_if_required()
            self.timeout_keep_alive_task = self.loop.call_later(self.timeout_keep_alive, self._close)

    def on_response_complete(self) -> None:
        self.logs_in = False
        if self.transport.is_closing():
            self._close()
        elif self.cycle.more_body and not self.pipeline:
            self.await_rest()
        super().on_response_complete()
