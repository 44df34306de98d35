"""Start a process that runs Lua, exchange messages with it, and kill it. ``sandbox.lua`` describes the messages."""

from __future__ import annotations

import asyncio
import logging
import os
import socket
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import Final, cast

from kvql import errors
from kvql.errors import Error
from kvql_server.frontends.redis.replies import Refusal
from kvql_server.frontends.redis.requests import Requests

_LOG: Final = logging.getLogger("kvql.server")
_PROGRAM: Final = Path(__file__).with_name("child.py")
_OUT_OF_MEMORY: Final = 3
"""The exit code of a process whose script has reached the memory limit."""
_ARGUMENTS: Final = 10_000
"""More than the number of arguments that Lua can pass to a function."""
_INHERITED: Final = ("LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH")
"""The environment variables that Python may need to start. Others could contain secrets."""


def lupa_folder() -> str | None:
    """Return the folder that contains the package ``lupa``, or None if it is not installed. Does not import it."""
    found = find_spec("lupa")
    return None if found is None or found.origin is None else str(Path(found.origin).parent.parent)


class Process(asyncio.Protocol):
    """A process that runs one script at a time, always for the same user."""

    def __init__(self, bytes_max: int) -> None:
        self.compiled: set[bytes] = set()
        """The SHA-1 digests of the scripts that the process has compiled."""
        self.compiled_bytes = 0
        self.is_alive = True
        self._bytes_max = bytes_max
        self._why: Error | Refusal | None = None
        self._messages = Requests(2 * bytes_max)
        self._child: subprocess.Popen[bytes] | None = None
        self._transport: asyncio.Transport | None = None
        self._arrived: asyncio.Future[None] | None = None

    async def start(self, packages: str) -> None:
        """Start the process, and wait until it is ready. ``packages`` is the folder that contains ``lupa``."""
        try:
            here, there = socket.socketpair()
            with there:
                await asyncio.get_running_loop().create_unix_connection(lambda: self, sock=here)
                self._child = await asyncio.to_thread(self._spawn, packages, there)
        except OSError as e:
            raise errors.error(errors.LIMIT, f"cannot start a process for the script: {e.strerror or e}") from e
        await self.receive()

    def _spawn(self, packages: str, connection: socket.socket) -> subprocess.Popen[bytes]:
        # Popen does not copy the page tables of a large server, as the subprocesses of uvloop do
        return subprocess.Popen(
            [sys.executable, "-I", "-S", _PROGRAM, packages, str(self._bytes_max), str(os.getpid())],
            stdin=connection.fileno(),
            stdout=connection.fileno(),
            cwd="/",
            env={name: os.environ[name] for name in _INHERITED if name in os.environ},
            start_new_session=True,  # Ctrl-C in a terminal is for the server
        )

    def send(self, data: bytes) -> None:
        if self.is_alive and self._transport is not None:
            self._transport.write(data)

    async def receive(self) -> list[bytes]:
        """Return the next message. If the process has ended, raise an error with the reason."""
        while self.is_alive:
            if messages := self._messages.take(_ARGUMENTS):
                return messages[0]
            self._arrived = asyncio.get_running_loop().create_future()
            await self._arrived
        raise self._why or await self._cause()

    async def _cause(self) -> Error:
        """Return the error for a process that has ended by itself."""
        code = None if self._child is None else await asyncio.to_thread(self._child.wait)
        if code == _OUT_OF_MEMORY:
            return errors.error(
                errors.LIMIT,
                f"the script needs more than {self._bytes_max:,} bytes of memory, and has written nothing",
                hint="script_bytes_max is the setting",
            )
        _LOG.warning("a Lua script process exited with code %s", code)
        return errors.error(errors.INTERNAL, "the process of the script has ended, and nothing was written")

    def kill(self, why: Error | Refusal | None = None) -> None:
        """End the process. ``receive`` then raises ``why``. Further calls do nothing."""
        if self.is_alive:
            self._why = why
            self.connection_lost(None)
            if self._transport is not None:
                self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's transports have another base class

    def data_received(self, data: bytes) -> None:
        self._messages.add(data)
        self._wake()

    def connection_lost(self, exc: Exception | None) -> None:
        if self.is_alive and self._child is not None:
            self._child.kill()  # a process that is already exiting keeps its exit code
            asyncio.get_running_loop().run_in_executor(None, self._child.wait)
        self.is_alive = False
        self._wake()

    def _wake(self) -> None:
        if self._arrived is not None and not self._arrived.done():
            self._arrived.set_result(None)
