"""Clients that break the protocol, send too much, or read nothing harm neither the server nor other clients."""

from __future__ import annotations

import asyncio
import socket
from typing import Any

import pytest
from kvql_server.frontends.redis.connection import REFUSED_MAX
from kvql_server.frontends.redis.requests import TOO_LARGE, Malformed, Requests
from kvql_server.frontends.redis.server import RedisServer
from kvql_server.frontends.shared.listener import STRANGERS_MAX, listen
from msgspec.structs import replace

from tests.memory import memory_below
from tests.server.frontends.redis.wire import Door, Wire, request
from tests.servers import WAIT_S, until

BROKEN = (
    b"*2147483647\r\n", b"*2\r\n$999999999\r\n", b"*1\r\n$-5\r\n", b"*x\r\n", b"*1\r\n+OK\r\n", b"*" + b"1" * 5_000,
    b"x" * 9_000, b"GET \"a\r\n", request("AUTH", "ann", "x" * 9_000),
)  # fmt: skip


@pytest.mark.long
@pytest.mark.alone
async def test_strangers_who_break_the_protocol(door: Door) -> None:
    """The cases share one process, because its start takes longest."""
    for data in BROKEN:
        wire = await door.connect()
        with memory_below(2_000_000):
            wire.send(data)
            assert b"-ERR Protocol error" in await wire.ended(), data[:20]
        assert await (await door.log_in())("PING") == b"PONG"


async def test_strangers_who_say_nothing(door: Door) -> None:
    """They are closed after some seconds, and soon if there are too many."""
    server = door.server
    silent = [await door.connect() for _ in range(STRANGERS_MAX)]
    wire = await door.log_in()
    assert await silent[0].ended() == b""
    server.settings = replace(server.settings, handshake_timeout_s=0.01)
    assert await (await door.connect()).ended() == b""
    assert await wire("PING") == b"PONG"


async def test_a_full_server_has_room_again(door: Door) -> None:
    """A client that was refused must not be counted any more."""
    server = RedisServer(door.here.service, listen("127.0.0.1", 0), None, 1)
    full = Door(door.here, server)
    wire = await full.log_in()
    for _ in range(3):
        assert await (await full.connect()).ended() == b""
    wire.close()
    await until(lambda: not door.here.service.sessions)
    await full.log_in()
    full.close()
    server.close()


async def test_strangers_who_send_commands(door: Door) -> None:
    wire = await door.connect()
    wire.send(request("PING") * 500)
    assert await wire.ended() == b"-NOAUTH Authentication required.\r\n" * REFUSED_MAX


async def test_a_slow_login(door: Door, monkeypatch: pytest.MonkeyPatch) -> None:
    """A client that waits for the answer to its password is not silent."""
    service, server = door.here.service, door.server

    async def check(user: str, *_: str) -> Any:
        ((connection,),) = server._strangers.values()
        server._end_if_strange(connection)  # as if the time for the handshake ended now
        return await service.user(user)

    monkeypatch.setattr(service, "check_password", check)
    assert await (await door.log_in())("PING") == b"PONG"


@pytest.mark.long
async def test_a_large_request(door: Door) -> None:
    wire, other = await door.log_in(), await door.log_in()
    assert await wire("MSET", *(part for n in range(3) for part in (n, b"x" * 1_000_000))) == b"OK"
    for large in (("SET", "a", b"x" * 5_200_000, "EX", 5), ("DEL", *range(140_000))):
        wire.send(request(*large) + request("STRLEN", 1))
        assert "a request has at most 4,194,304 bytes (the setting message_bytes_max)" in await wire.reply()
        assert await wire.reply() == 1_000_000
    wire.send(request("MULTI") + request("SET", "a", 1) + request("SET", "b", b"x" * 5_200_000) + request("EXEC"))
    assert "EXECABORT" in [await wire.reply() for _ in range(4)][-1]
    wire.send(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$999999999\r\n")
    assert b"a request has at most 4,194,304 bytes" in await wire.ended()
    assert await other("EXISTS a") == 0
    assert await other("STRLEN 2") == 1_000_000


@pytest.mark.parametrize("piece", [1, 7, 1_000])
def test_a_large_request_is_skipped_in_any_pieces(piece: int) -> None:
    requests, found = Requests(200), []
    requests.skips = True
    data = request("A") + request("SET", "a", "\r\n" * 200, "") + request(*range(20)) + request("B", "x" * 100)
    for at in range(0, len(data), piece):
        requests.add(data[at : at + piece])
        found += requests.take(1_000)
        assert requests.size <= 200
    assert found == [[b"A"], TOO_LARGE, TOO_LARGE, [b"B", b"x" * 100]]


async def test_a_client_that_does_not_read(door: Door) -> None:
    await door.read_late(200_000, 200)
    await door.here.service._look_after_calls()
    assert not door.here.service.executor.sessions.account("ann").used


@pytest.mark.long
async def test_a_client_that_disconnects_in_the_middle(door: Door) -> None:
    service = door.here.service
    account = service.executor.sessions.account("ann")
    for data in (
        request("MULTI") + request("SET", "a", b"x" * 100_000),
        request("KVQL", "BEGIN") + request("SET", "a", 1),
        b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$500000\r\n" + b"x" * 300_000,
        request("MSET", *range(100_000)) + request("KEYS", "*") * 10,
    ):
        wire = await door.log_in()
        wire.send(data)
        await asyncio.sleep(0.01)
        wire.close()
        await until(lambda: not service.sessions)
        assert not account.used
    assert await (await door.log_in())("GET a") is None


@pytest.mark.long
async def test_long_commands_let_others_run(door: Door) -> None:
    busy, other = await door.log_in(), await door.log_in()
    for start in range(0, 100_000, 10_000):
        await busy("MSET", *(part for n in range(start, start + 10_000) for part in (f"k{n}", n)))
    await other("SET mine 1")
    for command in (("KEYS", "*"), ("SCAN", 0, "COUNT", 10_000), ("MGET", *(f"k{n}" for n in range(50_000)))):
        waiting = asyncio.create_task(busy(*command))
        rounds = 0
        while not waiting.done():
            assert await other("PING") == b"PONG"
            rounds += 1
        assert not isinstance(await waiting, str)
        assert rounds > 3, command[0]


def test_requests_arrive_in_pieces() -> None:
    """Each way to cut the bytes gives the same requests."""
    sent = [[b"SET", b"a\r\nb", b"*1\r\n$4\r\nPING\r\n"], [b"MGET", *(b"%d" % n for n in range(50))], [b""], [b"PING"]]
    sent += [[b"SET", b"k%d" % n, b"x" * (n % 9) + b"\r\n" * (n % 50 == 7)] for n in range(300)]
    data = b"".join(request(*one) for one in sent) + b'set  "a b" \'c\' "\\x41\\n"\r\n\r\n*0\r\nping\n'
    for size in (*range(1, 40), 1_000):
        requests, got = Requests(1_000_000), list[list[bytes]]()
        for at in range(0, len(data), size):
            requests.add(data[at : at + size])
            got += requests.take(7)
            while requests.has_more:
                got += requests.take(7)
        assert got == [*sent, [b"set", b"a b", b"c", b"A\n"], [b"ping"]]
        assert requests.size == 0


def test_the_size_of_a_request_is_limited() -> None:
    requests = Requests(1_000)
    requests.add(b"*40\r\n")
    with pytest.raises(Malformed, match="at most 1,000 bytes"):
        requests.take(100)


async def test_other_machines_need_tls(door: Door) -> None:
    """A client that connects to another address than loopback gets a sentence, whatever it sends."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect(("192.0.2.1", 9))  # this sends nothing, but chooses the address for such a connection
        except OSError:
            pytest.skip("this machine has no network")
        address = probe.getsockname()[0]
    server = RedisServer(door.here.service, listen("0.0.0.0", 0), None, 1_000)
    for host, wanted in ((address, b"-ERR only clients on the same machine"), ("127.0.0.1", b"-NOAUTH")):
        reader, writer = await asyncio.open_connection(host, server.port)
        writer.write(request("GET", "a"))
        async with asyncio.timeout(WAIT_S):
            assert (await reader.readline()).startswith(wanted)
        writer.close()
    server.close()


@pytest.mark.long
async def test_a_cancelled_command_ends(door: Door) -> None:
    root, ann = await door.log_in("root"), await door.log_in()
    await ann("MSET", *(part for n in range(50_000) for part in (f"k{n}", n)))
    [number] = [row[0] for row in await root("KVQL", "SHOW SESSIONS") if row[1] == b"ann"]
    ann.send(request("KEYS", "*") * 200)
    await asyncio.sleep(0)
    replies = asyncio.create_task(_all(ann, 200))
    while not replies.done():
        await root("KVQL", f"CANCEL {number}")
    found = await replies
    assert any(isinstance(one, str) and one.endswith("(57014)") for one in found)
    assert len(await ann("KEYS *")) == 50_000


async def _all(wire: Wire, count: int) -> list[Any]:
    return [await wire.reply() for _ in range(count)]
