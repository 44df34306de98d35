"""Accept the connections of Redis, PostgreSQL and HTTP clients, on the server that leads and on those that stand by.

Connections use TLS with the server's certificate. Clients on the same machine can also connect without TLS: the first
byte of a connection shows what the client wants.

Clients that have not logged in can take neither all connections nor much memory: each address has few of them, and the
oldest is closed when another one connects.
"""

from __future__ import annotations

import asyncio
import logging
import os
import socket
import ssl
import sys
from abc import abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Final, Generic, TypeVar

from kvql_server.catalog.throttle import address_of
from kvql_server.frontends.shared import liveness
from kvql_server.system.config import is_loopback
from kvql_server.system.settings import Settings

_LOG: Final = logging.getLogger("kvql.server")
STRANGERS_MAX: Final = 256
"""The maximum number of connections from one address on which nobody has logged in."""
ALL_STRANGERS_MAX: Final = 1_024
"""The same for all addresses together."""
_BACKLOG: Final = 256
_TLS: Final = b"\x16"
"""The first byte that a client sends if it uses TLS."""


def listen(host: str, port: int) -> list[socket.socket]:
    """Open the port on all addresses of the host. Port 0 chooses a free one. Raises OSError."""
    opened: list[socket.socket] = []
    try:
        for family, _, _, _, where in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE):
            if opened:  # use the same port on all addresses
                where = (where[0], opened[0].getsockname()[1], *where[2:])
            made = socket.create_server(where[:2], family=family, backlog=_BACKLOG)
            made.setblocking(False)
            opened.append(made)
    except OSError as e:
        for one in opened:
            one.close()
        if e.errno and not isinstance(e, socket.gaierror):
            e.strerror = os.strerror(e.errno)  # create_server appends the address, which our messages already include
        raise
    return opened


class Client(asyncio.BaseProtocol):
    """The connection of a client. ``connection_lost`` must call ``Listener.leave``. It is called even if the client
    disconnects before ``connection_made``."""

    def __init__(self, peer: str) -> None:
        self.peer = peer
        self.abort: Callable[[], object] = lambda: None
        """A function that closes the connection immediately."""
        self.logs_in = False
        """Whether a password is being checked."""
        self.early = b""
        """The bytes of the first request that ``Listener.negotiate`` has already read."""


C = TypeVar("C", bound=Client)


class Listener(Generic[C]):
    """Accepts connections, and closes those on which nobody logs in, or whose client has vanished."""

    needs_tls: bytes
    """The answer to a client on another machine that does not use TLS."""

    def __init__(
        self, settings: Settings, sockets: list[socket.socket], context: ssl.SSLContext | None, connections_max: int
    ) -> None:
        self.port: int = sockets[0].getsockname()[1] if sockets else 0
        self.settings = settings
        self._sockets = sockets
        self._context = context
        self._connections_max = connections_max
        self._last = 0
        self.connections: dict[C, socket.socket] = {}
        self._strangers: dict[str, dict[C, None]] = {}
        """The connections on which nobody has logged in, by the address of the client, oldest first."""
        self._tasks = {asyncio.create_task(self._accept(one)) for one in sockets}
        self._tasks.add(asyncio.create_task(self._end_vanished()))

    @abstractmethod
    def connection(self, number: int, peer: str) -> C:
        """Return the protocol for a new client."""

    async def _accept(self, listening: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                client, where = await loop.sock_accept(listening)
            except OSError as e:
                _LOG.warning("cannot accept a connection on port %d: %s", self.port, e.strerror or e)
                await asyncio.sleep(1)
                continue
            peer = f"ipv6:[{where[0]}]:{where[1]}" if ":" in where[0] else f"ipv4:{where[0]}:{where[1]}"
            self.enter(client, peer)

    def enter(self, client: socket.socket, peer: str) -> None:
        """Serve a new client. ``peer`` is its address."""
        self._last += 1
        connection = self.connection(self._last, peer)
        task = asyncio.create_task(self._welcome(connection, client))
        connection.abort = task.cancel
        self._tasks.add(task)
        task.add_done_callback(partial(self._welcomed, connection, client))
        self.connections[connection] = client
        self.forget(connection)
        if len(self.connections) > self._connections_max and not self._end_oldest():
            connection.abort()

    async def negotiate(self, connection: C, client: socket.socket) -> bool:
        """Return whether a TLS handshake follows. Raises OSError to refuse the client."""
        # Windows' event loop cannot wait for a byte without reading it. Only ``kvql ui`` runs there, without TLS.
        if sys.platform != "win32" and await _first_byte(client) == _TLS:
            return True
        self.check_near(client)
        return False

    def check_near(self, client: socket.socket) -> None:
        """Refuse a client on another machine, because it does not use TLS."""
        if client.family in (socket.AF_INET, socket.AF_INET6) and not is_loopback(client.getsockname()[0], 0):
            client.send(self.needs_tls)
            raise ConnectionError

    async def _welcome(self, connection: C, client: socket.socket) -> None:
        """Find out whether a new client uses TLS, and begin to read its requests."""
        try:
            secure = await self.negotiate(connection, client)
            if secure and self._context is None:
                raise ConnectionError
            liveness.keep_alive(client, self.settings.client_timeout_s)
            await asyncio.get_running_loop().connect_accepted_socket(
                lambda: connection,
                client,
                ssl=self._context if secure else None,
                ssl_handshake_timeout=self.settings.handshake_timeout_s if secure else None,
            )
        except OSError:  # the client has disconnected, or its handshake has failed
            client.close()
            connection.connection_lost(None)

    def _welcomed(self, connection: C, client: socket.socket, task: asyncio.Task[None]) -> None:
        """Remove the connection if its task was cancelled. A task that is cancelled before it begins cannot do this."""
        self._tasks.discard(task)
        if task.cancelled():
            # uvloop may have called ``connection_made`` already, and then forgets to call ``connection_lost``
            client.close()
            connection.connection_lost(None)

    async def _end_vanished(self) -> None:
        timeout_s = self.settings.client_timeout_s
        while True:
            await asyncio.sleep(liveness.interval_s(timeout_s))
            for connection, client in list(self.connections.items()):
                if liveness.has_vanished(client, timeout_s):
                    connection.abort()

    # ── connections without a login ───────────────────────────────────────────────────────────────────────────

    def forget(self, connection: C) -> None:
        """Limit the time of a connection on which nobody has logged in. If its address has too many of them, the oldest
        one is closed."""
        address = address_of(connection.peer)
        strangers = self._strangers.setdefault(address, {})
        strangers[connection] = None
        if len(strangers) > STRANGERS_MAX:
            self._end(next(iter(strangers)))
        elif sum(map(len, self._strangers.values())) > ALL_STRANGERS_MAX:
            self._end_oldest()
        self._end_later(connection)

    def know(self, connection: C) -> None:
        """Lift the limits, because the client has logged in."""
        address = address_of(connection.peer)
        strangers = self._strangers.get(address, {})
        strangers.pop(connection, None)
        if not strangers:
            self._strangers.pop(address, None)

    def leave(self, connection: C) -> None:
        """Remove a closed connection."""
        self.connections.pop(connection, None)
        self.know(connection)

    def _end_oldest(self) -> bool:
        """Close the oldest connection without a login of the address that has most of them."""
        if not self._strangers:
            return False
        most = max(self._strangers.values(), key=len)
        self._end(next(iter(most)))
        return True

    def _end(self, connection: C) -> None:
        self.know(connection)
        connection.abort()

    def _end_later(self, connection: C) -> None:
        timeout_s = self.settings.handshake_timeout_s
        asyncio.get_running_loop().call_later(timeout_s, self._end_if_strange, connection)

    def _end_if_strange(self, connection: C) -> None:
        if connection not in self._strangers.get(address_of(connection.peer), ()):
            return
        if connection.logs_in:  # to check a password can take long on a busy server
            self._end_later(connection)
        else:
            self._end(connection)

    def close(self) -> None:
        """Stop listening, and close all connections."""
        for one in self.release():
            one.close()

    def release(self) -> list[socket.socket]:
        """Close all connections, and return the sockets for another listener. Clients that connect meanwhile wait."""
        for task in list(self._tasks):
            task.cancel()
        for connection in list(self.connections):
            connection.abort()
        return self._sockets


async def _first_byte(client: socket.socket) -> bytes:
    """Wait until the client has sent something, and return its first byte without removing it."""
    loop = asyncio.get_running_loop()
    arrived = loop.create_future()
    loop.add_reader(client, _arrive, arrived)
    try:
        await arrived
    finally:
        loop.remove_reader(client)
    return client.recv(1, socket.MSG_PEEK)


def _arrive(arrived: asyncio.Future[None]) -> None:
    if not arrived.done():
        arrived.set_result(None)
