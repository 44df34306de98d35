"""Redis clients that connect to a server that stands by. It forwards them to the leader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any, NamedTuple

import grpc
import pytest
from kvql_server.frontends.grpc.forwarding import ORIGIN, Forwarder, Leader, signed
from kvql_server.frontends.grpc.tunnels import REDIS, TunnelEnd
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.shared.listener import STRANGERS_MAX, listen
from kvql_server.serving.ports import RedisForwarder
from kvql_server.system.settings import Settings

from tests.server.frontends.redis.wire import Door, Wire, request
from tests.server.here import Here, serving
from tests.servers import WAIT_S, until

SECRET = "known to the servers of the store"


class Standby(NamedTuple):
    here: Here
    """The leader."""
    door: Door
    """Connects to the server that stands by."""
    forwarder: Forwarder

    async def lead(self) -> None:
        await self.forwarder.follow(f"kvql://127.0.0.1:{self.here.port}", SECRET)


@pytest.fixture
async def standby() -> AsyncIterator[Standby]:
    # a busy machine may need more than the usual time for many clients that do not log in
    settings = Settings(plain_text=True, handshake_timeout_s=WAIT_S)
    async with serving("ann", "bob") as here:
        here.service.lock.secret = SECRET
        leader = RedisServer(here.service, [], None, 1_000)
        leader.settings = settings
        here.server.add_generic_rpc_handlers((TunnelEnd(REDIS, leader, SECRET),))
        forwarder = Forwarder(settings)
        listener = RedisForwarder(forwarder, settings, listen("127.0.0.1", 0), None, 1_000)
        made = Standby(here, Door(here, listener), forwarder)
        await made.lead()
        yield made
        made.door.close()
        listener.close()
        await forwarder.follow("", "")
        leader.close()


@pytest.mark.long
async def test_commands(standby: Standby) -> None:
    wire = await standby.door.log_in()
    assert await wire("SET", "k", "v") == b"OK"
    assert await wire("GET", "k") == b"v"
    large = b"x" * 1_000_000
    assert await wire("SET", "large", large) == b"OK"
    assert await wire("GET", "large") == large
    wire.send(b"".join(request("SET", f"k{n}", n) for n in range(3_000)))
    assert {await wire.reply() for _ in range(3_000)} == {b"OK"}
    assert await wire("DBSIZE") == 3_002
    wire.send(request("QUIT"))
    assert await wire.ended() == b"+OK\r\n"


async def test_messages_of_channels(standby: Standby) -> None:
    wire, other = await standby.door.log_in(), await standby.door.log_in()
    await other("SET", "k", "old")
    assert await wire("SUBSCRIBE", "__keyspace@0__:k") == [b"subscribe", b"__keyspace@0__:k", 1]
    await other("SET", "k", "v")
    assert await wire.reply() == [b"message", b"__keyspace@0__:k", b"set"]
    assert await wire("SUBSCRIBE news") == [b"subscribe", b"news", 2]
    assert await other("EVAL", "return redis.call('publish', 'news', 'x')", 0) == 1
    assert await wire.reply() == [b"message", b"news", b"x"]


async def test_the_leader_knows_the_address_of_the_client(standby: Standby) -> None:
    there = await asyncio.open_connection("127.0.0.1", standby.door.server.port, local_addr=("127.0.0.9", 0))
    wire = Wire(*there)
    assert await wire("AUTH", "ann", "word") == b"OK"
    assert b"addr=127.0.0.9:" in await wire("CLIENT", "INFO")
    wire.close()


async def test_the_session_ends_with_its_client(standby: Standby) -> None:
    wire = await standby.door.log_in()
    assert len(standby.here.service.sessions) == 1
    wire.close()
    await until(lambda: not standby.here.service.sessions)


async def test_without_a_leader(standby: Standby) -> None:
    """The connection ends when the leader is lost. While nobody leads, clients get an error for which they wait."""
    wire = await standby.door.log_in()
    await standby.forwarder.follow("", "")
    assert await wire.ended() == b""
    wire = await standby.door.connect()
    wire.send(request("HELLO", 3, "AUTH", "ann", "word"))
    assert await wire.ended() == RedisForwarder.nobody_leads
    await standby.lead()
    assert await (await standby.door.log_in())("PING") == b"PONG"


async def test_a_leader_that_cannot_be_reached(standby: Standby) -> None:
    await standby.here.server.stop(None)
    wire = await standby.door.connect()
    wire.send(request("PING"))
    assert await wire.ended() == RedisForwarder.nobody_leads


async def test_a_leader_that_is_lost_while_a_client_connects(standby: Standby, monkeypatch: pytest.MonkeyPatch) -> None:
    call, lost = Leader.call, list[Any]()

    def lose(leader: Leader, method: str, peer: str) -> Any:
        lost.append(asyncio.create_task(standby.forwarder.follow("", "")))
        made = call(leader, method, peer)
        connected = made.wait_for_connection

        async def too_late() -> None:  # otherwise the connection can win the race, and the request may have arrived
            await lost[0]
            await connected()

        made.wait_for_connection = too_late
        return made

    monkeypatch.setattr(Leader, "call", lose)
    wire = await standby.door.connect()
    wire.send(request("PING"))
    assert await wire.ended() == RedisForwarder.nobody_leads


async def test_only_servers_of_the_store_can_forward_clients(standby: Standby) -> None:
    async with grpc.aio.insecure_channel(f"127.0.0.1:{standby.here.port}") as channel:
        for origin in ((), ((ORIGIN, "ipv4:10.1.2.3:4"),), ((ORIGIN, signed("guess", "ipv4:10.1.2.3:4")),)):
            call: Any = channel.stream_stream(REDIS)(metadata=origin)
            assert await call.code() is grpc.StatusCode.PERMISSION_DENIED


@pytest.mark.long
async def test_the_leader_limits_clients_without_a_login(standby: Standby) -> None:
    """It counts them by their own address, not by that of the server that forwards them."""
    first = await standby.door.connect()
    assert await first("PING") == "NOAUTH Authentication required."
    there = await asyncio.open_connection("127.0.0.1", standby.door.server.port, local_addr=("127.0.0.9", 0))
    other = Wire(*there)
    assert await other("PING") == "NOAUTH Authentication required."
    for _ in range(STRANGERS_MAX):
        await (await standby.door.connect())("PING")
    assert await first.ended() == b""
    assert await other("PING") == "NOAUTH Authentication required."
    other.close()


@pytest.mark.long
async def test_a_client_that_does_not_read(standby: Standby) -> None:
    await standby.door.read_late(1_000_000, 60)
