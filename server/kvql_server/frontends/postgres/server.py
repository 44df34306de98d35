"""Accept PostgreSQL's clients. They ask for TLS in plain text, before the handshake."""

from __future__ import annotations

import asyncio
import socket
import ssl
from contextlib import suppress
from weakref import WeakValueDictionary

from kvql import errors
from kvql_server.frontends.postgres import wire
from kvql_server.frontends.postgres.auto_parameterization import Known
from kvql_server.frontends.postgres.connection import Connection
from kvql_server.frontends.postgres.session import Session
from kvql_server.frontends.redis.publishing import Hub
from kvql_server.frontends.shared.backend import Backend
from kvql_server.frontends.shared.listener import C, Listener


class PostgresListener(Listener[C]):
    """Agrees with a client on encryption."""

    needs_tls = wire.failure(
        errors.error(
            errors.TOKEN_INVALID,
            "only clients on the same machine can connect without TLS",
            hint="use sslmode=verify-full",
        ),
        "FATAL",
    )

    async def negotiate(self, connection: C, client: socket.socket) -> bool:
        offers = {wire.TLS_REQUEST: self._context is not None, wire.GSS_REQUEST: False}
        while (head := await _head(client)) in offers:
            if _arrived(client):  # somebody between client and server may have added it
                client.send(wire.failure(wire.violation("received unencrypted data after SSL request"), "FATAL"))
                raise ConnectionError
            is_accepted = offers.pop(head)
            client.send(b"S" if is_accepted else b"N")
            if is_accepted:
                return True
        connection.early = head + _arrived(client)
        if head != wire.CANCEL_REQUEST:  # it has no password, and many clients never encrypt it
            self.check_near(client)
        return False


async def _head(client: socket.socket) -> bytes:
    head = b""
    while len(head) < 8:
        if not (more := await asyncio.get_running_loop().sock_recv(client, 8 - len(head))):
            raise ConnectionError
        head += more
    return head


def _arrived(client: socket.socket) -> bytes:
    with suppress(BlockingIOError):
        return client.recv(wire.STRANGER_BYTES)
    return b""


class PostgresServer(PostgresListener[Connection]):
    """All connections in PostgreSQL's protocol."""

    def __init__(
        self,
        backend: Backend,
        sockets: list[socket.socket],
        context: ssl.SSLContext | None,
        connections_max: int,
        hub: Hub | None = None,
    ) -> None:
        super().__init__(backend.settings, sockets, context, connections_max)
        self.backend = backend
        self.hub = hub or Hub(backend)
        self.sessions: dict[bytes, Session] = {}
        """The sessions, by the secret key with which a client cancels their statement."""
        self.shapes: WeakValueDictionary[str, Known] = WeakValueDictionary()
        """The statements that the open sessions of each user share."""

    def connection(self, number: int, peer: str) -> Connection:
        return Connection(self, number % 2**31, peer)
