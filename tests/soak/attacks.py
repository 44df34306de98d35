"""Run several denial-of-service attacks at once, by clients without a login and by one user. Another user must be able
to work."""

from __future__ import annotations

import asyncio
import random
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from kvql.v1 import kvql_pb2 as pb
from tests.server.attacks import EXECUTE, LOGIN, grown, health_watches, memory_of, send, silent_calls
from tests.server.frontends.redis import attacks as redis_clients
from tests.server.support import Wire, get, put
from tests.servers import Server

MEMORY_MAX = 1_000
"""The most memory that the server may use, in MiB."""
AT_ONCE = 3


def text(statement: str) -> bytes:
    return pb.Request(namespace="bad", text=pb.TextCommand(text=statement)).SerializeToString()


def attacks(server: Server, metadata: Any) -> dict[str, Callable[[], Awaitable[object]]]:
    """Return the attacks by name. Each ends by itself and ignores errors."""

    async def silent(method: str, count: int, metadata: Any = None) -> None:
        async with silent_calls(server, method, count, metadata):
            await asyncio.sleep(1)

    async def watches() -> None:
        async with health_watches(server, 2_000):
            await asyncio.sleep(1)

    def by_user(*statements: str) -> Callable[[], Awaitable[object]]:
        return lambda: send(server, EXECUTE, [text(one) for one in statements], metadata)

    concatenation = "SELECT " + "||".join(["'" + "x" * 60 + "'"] * 4_000)
    pattern = f"SELECT '{'a' * 200_000}' LIKE '{'%a_' * 2_000}b%'"
    replaced = "SELECT " + ", ".join([f"replace('{'a' * 1_000}', 'a', '{'b' * 4_000}')"] * 100)
    return {
        "silent logins": lambda: silent(LOGIN, 5_100),
        "silent calls": lambda: silent(EXECUTE, 5_100),
        "silent calls of a user": lambda: silent(EXECUTE, 1_000, metadata),
        "health": watches,
        "large logins": lambda: send(server, LOGIN, [grown(4_000_000)] * 20),
        "large calls": lambda: send(server, EXECUTE, [grown(4_000_000)] * 20),
        "large calls of a user": lambda: send(server, EXECUTE, [grown(4_000_000)] * 5, metadata),
        "names": lambda: send(server, LOGIN, [pb.LoginRequest(user="\n\x1b" * 4_000).SerializeToString()] * 50),
        "many statements": by_user("SELECT 1;" * 5_000),
        "constants": by_user(*[concatenation] * 4),
        "a pattern": by_user(*[pattern] * 4),
        "a wide row": by_user(*[replaced] * 4),
    } | redis_clients.attacks(server.redis_port, "user")


async def attack(server: Server, seconds: float, rng: random.Random) -> Counter[str]:
    """Run ``AT_ONCE`` random attacks at a time, until the time is over and each has run at least once."""
    wire = Wire(server, "user")
    ways, done, ends = attacks(server, wire.metadata()), Counter[str](), time.monotonic() + seconds
    while len(done) < len(ways) or time.monotonic() < ends:
        names = rng.sample([name for name in ways if not done[name]] or list(ways), k=1)
        names += rng.sample(list(ways), k=AT_ONCE - 1)
        print(", ".join(names), flush=True)
        await asyncio.gather(*(ways[name]() for name in names))
        done.update(names)
        assert memory_of(server) < MEMORY_MAX, f"{memory_of(server)} MiB after {names}"
    wire.close()
    return done


def work(server: Server, number: int) -> None:
    """Write and read as a user who is not attacking."""
    wire = Wire(server, "other")
    wire.execute(put([(f"k{number}", number)], "good"))
    assert wire.rows(get(f"k{number}", namespace="good")) == [(f"k{number}", number)]
    wire.close()
    asyncio.run(count(server.redis_port, number))


async def count(port: int, number: int) -> None:
    """Do the same as a Redis client."""
    wire = await redis_clients.other_client(port, "other")
    assert await wire("INCR n") == number
    wire.close()


def soak(seconds: float, seed: int) -> str:
    """Attack the server. All logins, writes and reads of the other user must succeed."""
    folder = Path(tempfile.mkdtemp(prefix="kvql-soak-"))
    server = Server(folder, arguments=("--redis", "127.0.0.1:0")).start()

    async def all_of_it() -> str:
        attacking, rounds = asyncio.create_task(attack(server, seconds, random.Random(seed))), 0
        while not attacking.done():
            rounds += 1
            await asyncio.to_thread(work, server, rounds)
        return f"{(await attacking).total()} attacks, {rounds} rounds of another user, {memory_of(server)} MiB at most"

    try:
        line = asyncio.run(all_of_it())
    finally:
        server.stop()
    shutil.rmtree(folder)
    return line
