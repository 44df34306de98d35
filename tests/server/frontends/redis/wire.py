"""Send requests in the Redis protocol by hand, and read the replies."""

from __future__ import annotations

import asyncio
from typing import Any

import hiredis
from kvql_server.frontends.shared.listener import Listener

from tests.server.here import Here
from tests.servers import WAIT_S, until


def request(*arguments: Any) -> bytes:
    """Encode a command. Arguments can be bytes, text or numbers."""
    parts = [one if isinstance(one, bytes) else str(one).encode() for one in arguments]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in parts)


class Wire:
    """A connection. Call it with a command to get the reply; an error is returned, not raised."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer, self._replies = reader, writer, hiredis.Reader()

    async def __call__(self, *arguments: Any) -> Any:
        """Send a command, and return its reply. A text without further arguments is split at its spaces."""
        words = arguments[0].split() if len(arguments) == 1 and isinstance(arguments[0], str) else arguments
        self.send(request(*words))
        return await self.reply()

    def send(self, data: bytes) -> None:
        self._writer.write(data)

    async def reply(self) -> Any:
        async with asyncio.timeout(WAIT_S):
            while (found := self._replies.gets()) is False:
                data = await self._reader.read(65_536)
                if not data:
                    raise EOFError("the server has closed the connection")
                self._replies.feed(data)
        return str(found) if isinstance(found, hiredis.ReplyError) else found

    async def ended(self) -> bytes:
        """Wait until the server closes the connection, and return what it has sent before."""
        async with asyncio.timeout(WAIT_S):
            try:
                return await self._reader.read()
            except ConnectionResetError:
                return b""

    def close(self) -> None:
        self._writer.close()


class Door:
    """A server for Redis clients, and the connections of a test."""

    def __init__(self, here: Here, server: Listener[Any]) -> None:
        self.here = here
        self.server = server
        self._wires: list[Wire] = []

    async def connect(self) -> Wire:
        """Connect without a login."""
        wire = Wire(*await asyncio.open_connection("127.0.0.1", self.server.port))
        self._wires.append(wire)
        return wire

    async def log_in(self, user: str = "ann") -> Wire:
        wire = await self.connect()
        assert await wire("AUTH", user, "word") == b"OK"
        return wire

    async def read_late(self, size: int, count: int) -> None:
        """Let a client ask ``count`` times for a value of ``size`` bytes before it reads the first reply.

        Its requests must wait, so that the replies take little memory, and this must count for its user.
        """
        wire, other = await self.log_in(), await self.log_in()
        await wire("SET", "a", b"x" * size)
        account = self.here.service.executor.sessions.account("ann")
        wire.send(request("GET", "a") * count)
        await until(lambda: account.used > 5_000_000)
        assert await other("PING") == b"PONG"
        assert account.used < 30_000_000
        for _ in range(count):
            assert len(await wire.reply()) == size

    def close(self) -> None:
        for wire in self._wires:
            wire.close()
