"""Many connections, many calls at once, and clients that do not read: their cost for the server and for others."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import resource
import ssl
import sys
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc
import pytest

from kvql.v1 import kvql_pb2 as pb
from kvql.v1 import kvql_pb2_grpc
from tests.server.attacks import channel_to, memory_of
from tests.server.support import Wire, command, get, put
from tests.servers import WAIT_S, Server, wait_until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it looks into /proc")
FILES = 1_024
IDLE = 1_100
"""The number of connections. It exceeds the number of files that the server may open."""
CONNECTIONS, CALLERS = 500, 4


# ── connections without a call ────────────────────────────────────────────────────────────────────────────────────


@contextlib.asynccontextmanager
async def idle_connections(server: Server, count: int) -> AsyncIterator[None]:
    """Open HTTP/2 connections to all addresses of the server that never make a call."""
    hosts = itertools.cycle(("127.0.0.1", "::1"))
    context = ssl.create_default_context(cafile=str(server.ca))
    context.set_alpn_protocols(["h2"])
    held: list[asyncio.StreamWriter] = []

    async def one() -> None:
        with contextlib.suppress(OSError):  # refused, or closed by the server
            _, writer = await asyncio.open_connection(
                next(hosts), server.port, ssl=context, server_hostname="localhost"
            )
            held.append(writer)
            writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]))

    try:
        for _ in range(0, count, 50):
            await asyncio.gather(*(one() for _ in range(50)))
        yield
    finally:
        for writer in held:
            writer.transport.abort()


@pytest.fixture
def many_files() -> Any:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard < 2 * IDLE:
        pytest.skip("the test itself may not open that many files")
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 2 * IDLE), hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.long
async def test_idle_connections_leave_files_to_the_engine(
    tmp_path: Path, many_files: None, request: pytest.FixtureRequest
) -> None:
    settings = tmp_path / "settings.toml"
    settings.write_text("connection_idle_s = 20.0\n")
    server = Server(
        tmp_path / "server",
        prefix=("prlimit", f"--nofile={FILES}"),
        arguments=("--checkpoint-interval", "0.2", "--config", str(settings)),
    ).start()
    request.addfinalizer(server.stop)
    wire = Wire(server, "other")
    session = wire.session()  # an open call keeps this connection from being closed as idle, too

    def write_until_another_checkpoint() -> None:
        before, number = set(server.data.glob("*.kvt")), 0
        while set(server.data.glob("*.kvt")) <= before:
            wire.execute(put([(f"k{number}", 1)], "mine"))
            number += 1

    def can_log_in() -> bool:
        try:
            Wire(server, "other").close()
        except grpc.RpcError:
            return False
        return True

    async with idle_connections(server, IDLE):
        assert server.process is not None
        assert len(list(Path(f"/proc/{server.process.pid}/fd").iterdir())) < FILES - 64
        await asyncio.to_thread(write_until_another_checkpoint)
        # after a while the server closes them and accepts others
        await asyncio.to_thread(wait_until, can_log_in)
    session.close()
    wire.close()
    assert server.stop() == 0
    assert "Too many open files" not in server.logs[-1].read_text()


# ── many calls, and answers that are not read ─────────────────────────────────────────────────────────────────────


@pytest.mark.long
async def test_2_000_requests_in_flight(server: Server) -> None:
    """The server must run them all. gRPC may cancel some at random if there are too many."""
    wire, other = Wire(server, "user"), Wire(server, "other")
    other.execute(put([("a", 1)], "beside"))
    async with contextlib.AsyncExitStack() as stack:
        channels = [await stack.enter_async_context(channel_to(server)) for _ in range(CONNECTIONS)]
        for at in range(0, CONNECTIONS, 50):  # all handshakes at once could exceed the time limit for each
            await asyncio.gather(*(channel.channel_ready() for channel in channels[at : at + 50]))
        stubs = [kvql_pb2_grpc.KvqlStub(channel) for channel in channels]

        async def ask(stub: Any) -> str:
            try:
                await stub.Execute(command("SELECT 1"), metadata=wire.metadata(), timeout=WAIT_S)
            except grpc.aio.AioRpcError as e:
                return f"{e.code()} {e.details()}"
            return "ok"

        asked = asyncio.gather(*(ask(stub) for stub in stubs for _ in range(CALLERS)))
        assert await asyncio.to_thread(other.rows, get("a", namespace="beside")) == [("a", 1)]
        assert Counter(await asked) == {"ok": CONNECTIONS * CALLERS}
    wire.close()
    other.close()


@pytest.mark.long
async def test_a_client_that_reads_nothing_costs_little(tmp_path: Path) -> None:
    """The growth varies by some MiB, so this takes the median of three servers."""
    grown = []
    for number in range(3):
        server = Server(tmp_path / str(number), engine="memory").start()
        try:
            grown.append(await growth_by_unread_scans(server))
        finally:
            server.stop()
    assert sorted(grown)[1] < 16, grown


async def growth_by_unread_scans(server: Server) -> int:
    wire = Wire(server, "user")
    for number in range(10):
        wire.execute(put([(f"k{number}", "x" * 1_000_000)], "unread"))
    async with channel_to(server) as channel:
        stub = kvql_pb2_grpc.KvqlStub(channel)
        before = memory_of(server, "VmRSS")
        session = stub.Session(metadata=wire.metadata())
        scans = [command("SELECT value FROM unread", id=id, lane=id) for id in range(1, 51)]
        await session.write(pb.ClientBatch(requests=scans))
        assert (await session.read()).responses[0].HasField("rows_header")
        for _ in range(20):  # time for the scans to fill their buffers
            assert await asyncio.to_thread(wire.rows, get("k1", namespace="unread")) == [("k1", "x" * 1_000_000)]
        grown = memory_of(server, "VmRSS") - before
        session.cancel()
    wire.close()
    return grown
