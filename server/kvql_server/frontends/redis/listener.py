"""Accept Redis connections, and hold the state that they share."""

from __future__ import annotations

import secrets
import socket
import ssl
import time
from collections import defaultdict
from collections.abc import Mapping

from kvql.support.recent import Recent
from kvql_server.frontends.redis.connection import Connection
from kvql_server.frontends.redis.durability_wait import SyncLine
from kvql_server.frontends.redis.info import Usage
from kvql_server.frontends.redis.large_hash_warnings import RewriteLog
from kvql_server.frontends.redis.pairs import Command
from kvql_server.frontends.redis.publishing import Hub
from kvql_server.frontends.redis.scan import USERS_MAX, Cursors
from kvql_server.frontends.redis.scripts.pool import Pool
from kvql_server.frontends.redis.unsupported import RefusalLog
from kvql_server.frontends.shared.backend import Backend
from kvql_server.frontends.shared.listener import Listener


class RedisListener(Listener[Connection]):
    """All connections in the Redis protocol."""

    needs_tls = b"-ERR only clients on the same machine can connect without TLS; use redis-cli --tls, or rediss://\r\n"
    commands: Mapping[bytes, Command]
    """The commands by name. ``RedisServer`` supplies them."""

    def __init__(
        self, backend: Backend, sockets: list[socket.socket], context: ssl.SSLContext | None, connections_max: int
    ) -> None:
        super().__init__(backend.settings, sockets, context, connections_max)
        self.backend = backend
        self.cursors: Recent[str, Cursors] = Recent(USERS_MAX)
        self.refusals = RefusalLog()
        self.sync_line = SyncLine(backend)
        self.rewrites = RewriteLog()
        self.hub = Hub(backend)
        self.scripts = Pool(backend.settings)
        self.usage = defaultdict[str, Usage](Usage)
        self.begun_s = time.monotonic()
        self.run_id = secrets.token_hex(20)

    def connection(self, number: int, peer: str) -> Connection:
        return Connection(self, number, peer)

    def close(self) -> None:
        super().close()
        self.scripts.close()
