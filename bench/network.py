"""ROW=gets, lookups, put64, get64, executemany: measure the Python clients over the network."""

from __future__ import annotations

import asyncio
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from bench import etcd, peers
from bench.measure import Figure, compare, seconds
from tests.servers import ADMIN, PASSWORD, Server

ROUNDS = 5
KEYS = 1000
TASKS = 64
SECONDS = 2.0
MANY = 200_000
DURABLE = ("--appendonly", "yes", "--appendfsync", "always", "--save", "")


@contextmanager
def servers() -> Iterator[tuple[Server, peers.Redis]]:
    """Run a KVQL server and Redis. Both use TLS, sync every write, and have the same thousand pairs."""
    with tempfile.TemporaryDirectory() as name:
        server = Server(Path(name)).start()
        try:
            pairs = [(f"k{i}", f"value-{i}") for i in range(KEYS)]
            with server.connect("bench") as connection:
                connection.executemany("PUT ? ?", pairs)
            with peers.redis(None, *DURABLE, certs=server.ca.parent) as redis:
                redis.client().mset(dict(pairs))
                yield server, redis
        finally:
            server.stop()


def p50_us(work: Callable[[int], object], count: int = 2000) -> float:
    times = []
    for i in range(count):
        start = time.perf_counter_ns()
        work(i)
        times.append(time.perf_counter_ns() - start)
    return statistics.median(times) / 1000


def gets() -> list[Figure]:
    """Measure the median latency of one GET at a time."""
    rounds = []
    with (
        servers() as (server, redis),
        server.connect("bench") as connection,
        redis.client() as client,
        etcd.etcd(server.ca.parent) as other,
    ):
        for i in range(KEYS):
            other.put(f"k{i}", f"value-{i}")
        works: dict[str, Callable[[int], object]] = {
            "kvql": lambda i: connection.execute("GET ?", [f"k{i % KEYS}"]).fetchall(),
            "etcd (TLS)": lambda i: other.get(f"k{i % KEYS}"),
            "redis-py": lambda i: client.get(f"k{i % KEYS}"),
        }
        for work in works.values():
            p50_us(work, 300)
        rounds = [{name: p50_us(work) for name, work in works.items()} for _ in range(ROUNDS)]
    return [compare("one GET at a time, p50", "µs", rounds, more_is_better=False)]


LOOKUPS = {
    "a row by its primary key": "SELECT * FROM users WHERE id = ?",
    "ten rows by an index": "SELECT * FROM sales WHERE buyer = ?",
    "a join by primary keys": "SELECT u.email, s.total FROM sales s JOIN users u ON u.id = s.buyer WHERE s.id = ?",
}
LOOKUP_TABLES = f"""
CREATE TABLE users (id integer PRIMARY KEY, email text);
CREATE TABLE sales (id integer PRIMARY KEY, buyer integer, total integer);
CREATE INDEX ON sales (buyer);
INSERT INTO users SELECT n, 'u' || n FROM generate_series(0, {KEYS - 1}) AS n;
INSERT INTO sales SELECT n, n % {KEYS}, n FROM generate_series(0, {10 * KEYS - 1}) AS n
"""


def lookups() -> list[Figure]:
    """Compare small queries with the same queries with a LIMIT, which tells the client that the result is small."""
    with tempfile.TemporaryDirectory() as name:
        server = Server(Path(name)).start()
        try:
            with server.connect("bench") as connection:
                connection.executescript(LOOKUP_TABLES)
                return [_lookup(server, connection, title, text) for title, text in LOOKUPS.items()]
        finally:
            server.stop()


def cpu_s_with(server: Server) -> float:
    """Return the CPU time that this process and the server have used so far, in seconds."""
    assert server.process is not None
    server_clock = ~server.process.pid << 3 | 2  # Linux's CPU clock of another process
    return time.process_time() + time.clock_gettime(server_clock)


def _lookup(server: Server, connection: Any, title: str, text: str) -> Figure:
    def cost_us(query: str) -> float:
        before = cpu_s_with(server)
        for i in range(KEYS):
            connection.execute(query, [i]).fetchall()
        return (cpu_s_with(server) - before) * 1e6 / KEYS

    rounds = [{"kvql": cost_us(text), "with a LIMIT": cost_us(f"{text} LIMIT 50")} for _ in range(ROUNDS + 1)]
    return compare(title, "µs", rounds[1:], more_is_better=False)


async def rate(work: Callable[[int], Awaitable[object]]) -> float:
    """Return how many operations 64 tasks execute in a second. Each task executes one at a time."""
    done = 0
    end = time.perf_counter() + SECONDS

    async def task(number: int) -> None:
        nonlocal done
        i = number
        while time.perf_counter() < end:
            await work(i)
            i += TASKS
            done += 1

    start = time.perf_counter()
    await asyncio.gather(*(task(n) for n in range(TASKS)))
    return done / (time.perf_counter() - start)


class AutoPipeline:
    """Sends the commands of concurrent tasks to Redis in one pipeline, as KVQL's client does by itself."""

    def __init__(self, client: Any) -> None:
        self._client = client
        self._pipeline: Any = None
        self._replies: asyncio.Task[list[object]] | None = None

    async def send(self, *command: object) -> object:
        if self._replies is None:
            self._pipeline = self._client.pipeline(transaction=False)
            self._replies = asyncio.create_task(self._flush())  # it starts after the other tasks that are ready
        position = len(self._pipeline)
        self._pipeline.execute_command(*command)
        return (await self._replies)[position]

    async def _flush(self) -> list[object]:
        self._replies = None
        return list(await self._pipeline.execute())


async def _many_tasks(server: Server, redis: peers.Redis, put: bool) -> list[dict[str, float]]:
    import redis.asyncio as aioredis

    import kvql.aio

    url = f"kvql://{ADMIN}@localhost:{server.port}/bench"
    rounds = []
    client = aioredis.Redis(**redis.address(), max_connections=TASKS)
    await asyncio.gather(*(client.ping() for _ in range(TASKS)))  # the TLS handshakes are not measured
    pipelined = AutoPipeline(client)
    async with kvql.aio.connect(url, password=PASSWORD, ca=str(server.ca)) as connection:
        for n in range(ROUNDS):
            # use new keys in each round, because PUT fails if a key exists
            async def ours(i: int, n: int = n) -> Any:
                if put:
                    return await connection.execute("PUT ? ?", [f"p{n}:{i}", i])
                return await connection.execute("GET ?", [f"k{i % KEYS}"])

            async def theirs(send: Callable[..., Awaitable[object]], prefix: str, i: int) -> object:
                if put:
                    return await send("SET", f"{prefix}:{i}", i, "NX")
                return await send("GET", f"k{i % KEYS}")

            rounds.append(
                {
                    "kvql": await rate(ours),
                    "redis.asyncio, pipelined": await rate(partial(theirs, pipelined.send, f"p{n}")),
                    "redis.asyncio": await rate(partial(theirs, client.execute_command, f"q{n}")),
                }
            )
    await client.aclose()
    return rounds


def _tasks(put: bool) -> list[Figure]:
    import uvloop

    with servers() as (server, redis):
        rounds: list[dict[str, float]] = uvloop.run(_many_tasks(server, redis, put))
    what = "PUT" if put else "GET"
    return [compare(f"{TASKS} tasks, one {what} at a time", "operations/s", rounds, more_is_better=True)]


def put64() -> list[Figure]:
    return _tasks(put=True)


def get64() -> list[Figure]:
    return _tasks(put=False)


def executemany() -> list[Figure]:
    """Measure 200,000 PUTs with ``executemany``, compared with redis-py in pipelines of 1,000."""
    rounds = []
    with servers() as (server, redis), server.connect("bench") as connection, redis.client() as client:

        def theirs(pairs: list[tuple[str, int]]) -> None:
            for at in range(0, MANY, 1000):
                pipeline: Any = client.pipeline(transaction=False)
                for key, value in pairs[at : at + 1000]:
                    pipeline.set(key, value)
                pipeline.execute()

        for n in range(3):
            pairs = [(f"m{n}:{i}", i) for i in range(MANY)]
            times = {
                "kvql": seconds(connection.executemany, "PUT ? ?", pairs),
                "redis-py pipeline": seconds(theirs, pairs),
            }
            rounds.append({peer: MANY / t for peer, t in times.items()})
    return [compare(f"executemany of {MANY:,} PUTs", "pairs/s", rounds, more_is_better=True)]
