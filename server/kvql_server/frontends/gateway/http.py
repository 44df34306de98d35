"""Send the answers of a gateway by HTTP, with uvicorn."""

from __future__ import annotations

import asyncio
import socket
from typing import Any, Final

import httptools
import uvicorn
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol

from kvql_server.frontends.gateway.answers import Answers

_HEAD_BYTES_MAX: Final = 32_768
"""The most bytes that may wait for the end of a request's headers. nginx accepts as much by default. Larger headers
pass if the read that exceeds the limit also completes them."""
_HEAD_S: Final = 10.0
"""The time in which a request must arrive."""
_IDLE_S: Final = 65
"""The time after which an unused connection is closed. nginx closes its own after 60 s, so that it never sends a
request while the gateway closes the connection."""
CONNECTIONS_MAX: Final = 4_096


class Protocol(HttpToolsProtocol):
    """uvicorn's protocol with limits for the size of a request, and for the time in which it must arrive.

    It ignores an offer to change the protocol (RFC 9110, section 7.8). httptools skips the body of such a request, so
    the request is parsed again without the header ``Upgrade``.
    """

    _unread = 0
    _again = b""
    """The first line and the headers that must be parsed again."""
    _timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        self._timer = self.loop.call_later(_HEAD_S, transport.abort)

    def data_received(self, data: bytes) -> None:
        self._unread += len(data)
        self._unset_keepalive_if_required()
        while data:
            data = self._parse(data)
        if self._unread > _HEAD_BYTES_MAX:
            self.transport.abort()
        elif self._unread:
            self.await_rest()

    def _parse(self, data: bytes) -> bytes:
        """Return what must be parsed again."""
        try:
            self.parser.feed_data(data)
        except httptools.HttpParserError:
            self.send_400_response("Invalid HTTP request received.")
        except httptools.HttpParserUpgrade as e:
            if self._again:
                self.parser = httptools.HttpRequestParser(self)  # after "Connection: close", the old one reads nothing
                self.parser.set_dangerous_leniencies(lenient_data_after_close=True)  # as uvicorn does
                head, self._again = self._again, b""
                return head + data[e.args[0] :]
        return b""

    def on_headers_complete(self) -> None:
        parser = self.parser
        if parser.should_upgrade() and parser.get_method() != b"CONNECT":
            first = b"%s %s HTTP/%s" % (parser.get_method(), self.url, parser.get_http_version().encode())
            self._again = b"\r\n".join(
                [first, *[b"%s: %s" % one for one in self.headers if one[0] != b"upgrade"], b"\r\n"]
            )
        else:
            super().on_headers_complete()

    def await_rest(self) -> None:
        """Close the connection unless the rest of the request arrives soon."""
        if self._timer is None:
            self._timer = self.loop.call_later(_HEAD_S, self.transport.abort)

    def arrived(self) -> None:
        """Begin the limits for size and time again."""
        self._unread = 0
        self._stop_timer()

    def on_message_complete(self) -> None:
        if not self._again:
            self.arrived()
            super().on_message_complete()

    def connection_lost(self, exc: Exception | None) -> None:
        self._stop_timer()
        super().connection_lost(exc)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def server(answers: Answers) -> uvicorn.Server:
    """Return the HTTP server. Run it with ``serve``; it ends when its attribute ``should_exit`` is set."""

    async def app(scope: Any, _receive: Any, send: Any) -> None:
        matches = b", ".join([value for name, value in scope["headers"] if name == b"if-none-match"])
        status, headers, body = answers.to(scope["method"], scope["raw_path"], scope["query_string"], matches)
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": body})

    return uvicorn.Server(config(app))


def config(app: Any) -> uvicorn.Config:
    """Return uvicorn's settings for an ASGI application."""
    return uvicorn.Config(
        app, http=Protocol, ws="none", lifespan="off", interface="asgi3", log_config=None, log_level="error",
        access_log=False, proxy_headers=False, server_header=False, limit_concurrency=CONNECTIONS_MAX,
        timeout_keep_alive=_IDLE_S, timeout_graceful_shutdown=5,
    )  # fmt: skip


def listening(host: str, port: int) -> socket.socket:
    """Return a socket that listens on this address. Raises OSError if that is impossible."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return socket.create_server((host, port), family=family, backlog=2_048)
