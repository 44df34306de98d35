"""Attacks on the port for Redis clients, without a login and as a user. Each ends by itself and ignores errors."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from tests.server.frontends.redis.wire import Wire, request
from tests.servers import PASSWORDS

BYSTANDER: Final = "127.0.0.2"
"""The address from which other clients connect. Connections without a login are limited for each address."""
_HOLD_S: Final = 0.5
_AT_ONCE: Final = 100


async def hold(port: int, count: int, data: bytes, user: str = "") -> int:
    """Open connections, send the data on each, perhaps after a login, read nothing, and close them after a while.
    Returns on how many connections the data was sent."""
    held: list[asyncio.StreamWriter] = []
    sent = 0

    async def one() -> None:
        nonlocal sent
        with contextlib.suppress(OSError):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            held.append(writer)
            if user:
                writer.write(request("AUTH", user, PASSWORDS[user]))
                if await reader.readline() != b"+OK\r\n":
                    return
            writer.write(data)
            sent += 1

    try:
        for _ in range(0, count, _AT_ONCE):
            await asyncio.gather(*(one() for _ in range(min(count, _AT_ONCE))))
        await asyncio.sleep(_HOLD_S)
    finally:
        for writer in held:
            writer.transport.abort()
    return sent


def attacks(port: int, user: str) -> dict[str, Callable[[], Awaitable[int]]]:
    """Return the attacks by name."""
    fill = request("SETNX", "large", b"x" * 1_000_000) + request("MSETNX", *range(20_000))
    strangers = {
        "silent connections": (3_000, b""),
        "half a handshake": (1_000, b"\x16\x03\x01\x02\x00\x01"),
        "half a request": (1_000, b"*2\r\n$4\r\nAUTH\r\n$8000\r\n" + b"x" * 7_000),
        "commands without a login": (300, b"PING\r\n" * 1_000),
        "huge lengths": (300, b"*2147483647\r\n$2147483647\r\n"),
        "guessed passwords": (100, b"".join(request("AUTH", f"user{n}", "x") for n in range(50))),
    }
    users = {
        "answers that nobody reads": (20, fill + request("GET", "large") * 500),
        "a long transaction": (5, request("MULTI") + request("SET", "a", "b") * 200_000 + request("EXEC")),
        "slow patterns": (20, fill + request("SETNX", "a" * 500, 1) + request("KEYS", "*a" * 500 + "b") * 50),
        "a request of many keys": (5, fill + request("MGET", *["large"] * 100_000)),
        "events that nobody reads": (20, fill + request("PSUBSCRIBE", "__key*__:*")),
    }
    found = {name: partial(hold, port, *given) for name, given in strangers.items()}
    return found | {name: partial(hold, port, *given, user) for name, given in users.items()}


async def other_client(port: int, user: str) -> Wire:
    """Connect as a user who is not attacking."""
    wire = Wire(*await asyncio.open_connection("127.0.0.1", port, local_addr=(BYSTANDER, 0)))
    assert await wire("AUTH", user, PASSWORDS[user]) == b"OK"
    return wire
