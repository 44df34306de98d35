"""Pass connections on to another port of loopback, until the test cuts the way."""

from __future__ import annotations

import asyncio
from contextlib import suppress


class Relay:
    """While ``is_open`` is clear, no byte passes and no connection ends, as in a cut network. Bytes arrive late."""

    def __init__(self, port: int, to: int) -> None:
        self.port, self._to, self.is_open = port, to, asyncio.Event()
        self.is_open.set()

    async def start(self) -> asyncio.Server:
        return await asyncio.start_server(self._serve, "127.0.0.1", self.port)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, asyncio.CancelledError):
            try:
                await self.is_open.wait()
                there, back = await asyncio.open_connection("127.0.0.1", self._to)
                await asyncio.gather(self._pass(reader, back), self._pass(there, writer))
            finally:
                writer.close()

    async def _pass(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while data := await reader.read(1 << 18):
                await self.is_open.wait()
                writer.write(data)
                await writer.drain()
            await self.is_open.wait()
        finally:
            writer.close()
