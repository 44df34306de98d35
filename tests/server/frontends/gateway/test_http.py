"""The HTTP server of a gateway closes connections that never send a whole request, and ignores upgrades."""

from __future__ import annotations

import asyncio
import contextlib

import pytest
from kvql_server.frontends.gateway import http

from tests.server.frontends.gateway.test_answers import Served, put
from tests.servers import WAIT_S

REQUEST = b"GET /shop/a HTTP/1.1\r\nHost: x\r\n\r\n"


@pytest.mark.parametrize(("before", "part"), [(b"", b""), (b"", REQUEST[:10]), (REQUEST, REQUEST[:10])])
async def test_a_request_must_arrive_in_time(monkeypatch: pytest.MonkeyPatch, before: bytes, part: bytes) -> None:
    monkeypatch.setattr(http, "_HEAD_S", WAIT_S if before else 0.3)
    server, listening = http.server(Served(put("a", "x")).answers), http.listening("127.0.0.1", 0)
    running = asyncio.create_task(server.serve([listening]))
    reader, writer = await asyncio.open_connection(*listening.getsockname())
    async with asyncio.timeout(WAIT_S):
        if before:
            writer.write(before)
            assert (await reader.readuntil(b"\r\n\r\nx")).startswith(b"HTTP/1.1 200 OK")
            monkeypatch.setattr(http, "_HEAD_S", 0.3)
        writer.write(part)
        with contextlib.suppress(ConnectionResetError):
            assert await reader.read() == b""
        server.should_exit = True
        await running
    writer.close()


async def test_an_offer_of_another_protocol_is_ignored() -> None:
    server, listening = http.server(Served(put("a", "x")).answers), http.listening("127.0.0.1", 0)
    running = asyncio.create_task(server.serve([listening]))
    reader, writer = await asyncio.open_connection(*listening.getsockname())
    async with asyncio.timeout(WAIT_S):
        writer.write(REQUEST[:-2] + b"Upgrade: h2c\r\nConnection: Upgrade\r\nContent-Length: 4\r\n\r\nbody" + REQUEST)
        for _ in range(2):
            assert (await reader.readuntil(b"\r\n\r\nx")).startswith(b"HTTP/1.1 200 OK")
        server.should_exit = True
        await running
    writer.close()
