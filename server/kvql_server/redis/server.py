"""Serve Redis clients from the store of this server."""

from __future__ import annotations

import socket
import ssl
from typing import Final

from kvql_server.protocols.backend import Backend
from kvql_server.redis.connection import Connection
from kvql_server.redis.listener import Listener
from kvql_server.redis.scan import CursorsOfUsers

_BUFFER_BYTES: Final = 256 * 1024


class RedisServer(Listener[Connection]):
    """All connections in the Redis protocol."""

    def __init__(
        self, backend: Backend, sockets: list[socket.socket], context: ssl.SSLContext | None, connections_max: int
    ) -> None:
        super().__init__(backend.settings, sockets, context, connections_max)
        self.backend = backend
        self.cursors = CursorsOfUsers()
        self.buffer = memoryview(bytearray(_BUFFER_BYTES))
        """The memory into which all connections receive data. Each copies its data at once."""

    def connection(self, number: int, peer: str) -> Connection:
        return Connection(self, number, peer)
