"""Forward calls as bytes: slow clients, cancelled calls, deadlines, and a leader that changes."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from kvql_server.frontends.grpc.forwarding import Forwarder
from kvql_server.frontends.grpc.urls import advertised_url
from kvql_server.system.settings import Settings

from tests.servers import WAIT_S, until, until_steady

MEGABYTE = b"x" * 1_000_000
SENT = 200


class Leader(grpc.GenericRpcHandler):
    """A server that sends many large messages for each call of Select, and never answers a call of Watch."""

    def __init__(self) -> None:
        self.sent = 0
        self.received = 0
        self.watches = 0
        self.metadata: dict[str, Any] = {}
        self.cancelled = 0
        self.remaining_s: float | None = None

    def service(self, handler_call_details: Any) -> Any:
        method = handler_call_details.method.rpartition("/")[2]
        return grpc.stream_stream_rpc_method_handler(getattr(self, method.lower()))

    async def select(self, _: Any, context: Any) -> None:
        self.metadata = dict(context.invocation_metadata())
        assert await context.read() == b"query"
        for _each in range(SENT):
            await context.write(MEGABYTE)
            self.sent += 1
        context.set_trailing_metadata((("rows-bin", b"\0\1"),))

    async def watch(self, _: Any, context: Any) -> None:
        self.watches += 1
        self.remaining_s = context.time_remaining()
        try:
            await asyncio.Event().wait()
        finally:
            self.cancelled += 1

    async def session(self, _: Any, context: Any) -> None:
        """Read nothing."""
        await asyncio.Event().wait()


async def started(handler: grpc.GenericRpcHandler) -> tuple[grpc.aio.Server, int]:
    server = grpc.aio.server()
    server.add_generic_rpc_handlers((handler,))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    return server, port


@pytest.fixture
async def road() -> AsyncIterator[tuple[Leader, Forwarder, grpc.aio.Channel]]:
    leader, forwarder = Leader(), Forwarder(Settings(plain_text=True))
    (there, port), (here, own) = await started(leader), await started(forwarder)
    await forwarder.follow(f"kvql://127.0.0.1:{port}", "secret")
    async with grpc.aio.insecure_channel(f"127.0.0.1:{own}") as channel:
        yield leader, forwarder, channel
    await forwarder.follow("", "")
    await here.stop(None)
    await there.stop(None)


def call(channel: grpc.aio.Channel, method: str, **options: Any) -> Any:
    return channel.stream_stream(f"/kvql.v1.Kvql/{method}")(**options)


@pytest.mark.long
async def test_a_slow_client_takes_no_memory(road: Any) -> None:
    leader, _, channel = road
    query = call(channel, "Select", metadata=(("authorization", "Bearer a"), ("kvql-origin", "forged")))
    await query.write(b"query")
    await query.done_writing()
    assert await query.read() == MEGABYTE
    await until_steady(lambda: leader.sent)  # if the messages were collected somewhere, all would be sent now
    assert leader.sent < SENT // 2
    count = 1
    while (message := await query.read()) is not grpc.aio.EOF:
        count += message == MEGABYTE
    assert count == SENT
    assert await query.code() is grpc.StatusCode.OK
    assert tuple(await query.trailing_metadata()) == (("rows-bin", b"\0\1"),)
    assert leader.metadata["authorization"] == "Bearer a"
    assert leader.metadata["kvql-origin"].startswith("ipv4:127.0.0.1:")


async def test_a_slow_leader_takes_no_memory(road: Any) -> None:
    _, _, channel = road
    session, sent = call(channel, "Session"), 0
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.5):
            while sent < SENT:
                await session.write(MEGABYTE)
                sent += 1
    assert sent < SENT // 2


async def test_a_cancelled_call_ends_at_the_leader(road: Any) -> None:
    leader, _, channel = road
    watch = call(channel, "Watch")
    await watch.write(b"")
    await until(lambda: leader.watches)
    watch.cancel()
    await until(lambda: leader.cancelled)


async def test_the_leader_gets_the_deadline(road: Any) -> None:
    leader, _, channel = road
    watch = call(channel, "Watch", timeout=10 * WAIT_S)
    await watch.write(b"")
    await until(lambda: leader.watches)
    assert leader.remaining_s == pytest.approx(10 * WAIT_S, abs=WAIT_S)


async def test_an_overdue_call_ends_at_the_leader(road: Any) -> None:
    leader, _, channel = road
    watch = channel.unary_stream("/kvql.v1.Kvql/Watch")(b"", timeout=0.4)
    assert await watch.code() is grpc.StatusCode.DEADLINE_EXCEEDED
    await until(lambda: leader.cancelled == leader.watches)  # on a busy machine, the call may never arrive


async def test_calls_end_with_their_leader(road: Any) -> None:
    leader, forwarder, channel = road
    watch = call(channel, "Watch")
    await watch.write(b"")
    await until(lambda: leader.watches)
    await forwarder.follow("", "")
    for each in (watch, call(channel, "Watch")):
        assert await each.code() is grpc.StatusCode.UNAVAILABLE
        assert ("kvql-sqlstate", "08006") in tuple(await each.trailing_metadata())


@pytest.mark.parametrize(
    ("settings", "host", "url"),
    [
        ({}, "localhost", "kvql://localhost:7443"),
        ({}, "10.0.0.1", "kvql://10.0.0.1:7443"),
        ({}, "0.0.0.0", f"kvql://{socket.gethostname()}:7443"),
        ({"advertise": "db1.example.com:443"}, "0.0.0.0", "kvql://db1.example.com:443"),
    ],
)
def test_the_address_for_other_servers(settings: dict[str, str], host: str, url: str) -> None:
    assert advertised_url(Settings(engine="etcd://localhost:2379/shop", **settings), host, 7443) == url
