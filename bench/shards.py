"""ROW=shards: measure the CPU time of a store in a sharded MongoDB, beside PyMongo on the same cluster."""

from __future__ import annotations

import asyncio
import itertools
import os
import statistics
import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from typing import Any

import pymongo
import redis.asyncio
from pymongo.read_concern import ReadConcern

import kvql.aio
from bench.measure import Figure, compare
from tests.release import releases
from tests.server.engines.mongodb.mongodb import running
from tests.servers import ADMIN, PASSWORD, Server
from tools import shards

METHOD = (
    "CPU time of the client, the KVQL server that is asked, and MongoDB together, less their idle use. Two shards of "
    "three members and a router; documents of 100 bytes; KVQL over TLS, PyMongo without, with majority writes and, "
    "but for the second row, one call for each operation. The server that is asked is the sequencer. The rows "
    "for one client leave out the client's time; the last release runs on the same cluster."
)
ROUNDS, TASKS, PAIRS = 3, 64, 20_000
_SETTLE_S = 1.0
_CACHED = 200
Work = Callable[[int], Awaitable[Any]]


def _cpu_s(process: int) -> float:
    fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def _document(number: int) -> dict[str, Any]:
    return {"total": number % 100, "note": "x" * 75}


def _key(number: int) -> str:
    """Return a key on one of the two shards in turn."""
    return f"{'az'[number % 2]}{number}"


class _Meter:
    """Measures the CPU time of some groups of processes."""

    def __init__(self, groups: Sequence[Sequence[int]]) -> None:
        self._groups, self._idle, self._numbers = groups, [0.0] * len(groups), itertools.count()

    async def _used_s(self, work: Awaitable[Any]) -> tuple[list[float], float]:
        before, began_s = [sum(map(_cpu_s, group)) for group in self._groups], time.monotonic()
        await work
        await asyncio.sleep(_SETTLE_S)  # KVQL applies its log afterwards
        used = [sum(map(_cpu_s, group)) - then for group, then in zip(self._groups, before, strict=True)]
        return used, time.monotonic() - began_s

    async def rest(self) -> None:
        used, took_s = await self._used_s(asyncio.sleep(5))
        self._idle = [one / took_s for one in used]

    async def each_us(self, work: Work, count: int, tasks: int = TASKS) -> list[float]:
        """Return the time of each group for one operation. Each operation gets a new number."""

        async def repeat() -> None:
            for _ in range(count // tasks):
                await work(next(self._numbers))

        used, took_s = await self._used_s(asyncio.gather(*[repeat() for _ in range(tasks)]))
        return [(one - idle * took_s) * 1e6 / count for one, idle in zip(used, self._idle, strict=True)]


async def _measure(mongodb: shards.MongoDB, servers: Sequence[Server]) -> list[Figure]:
    mongo = [int(path.read_text()) for path in mongodb.folder.glob("*.pid")]
    meter = _Meter([[os.getpid()], mongo, *[[server.process.pid] for server in servers if server.process]])
    client: pymongo.AsyncMongoClient[Any] = pymongo.AsyncMongoClient(mongodb.url(""), w="majority")
    theirs = client.plain.pairs
    linear = theirs.with_options(read_concern=ReadConcern("linearizable"))
    url = f"kvql://{ADMIN}@localhost:{servers[0].port}/bench"
    async with client, kvql.aio.connect(url, password=PASSWORD, ca=str(servers[0].ca)) as ours:
        await ours.executemany("PUT ? ?", [(_key(-n), _document(n)) for n in range(1, PAIRS + 1)])
        await theirs.insert_many([{"_id": _key(-n), **_document(n)} for n in range(1, PAIRS + 1)], ordered=False)
        await meter.rest()

        def old(number: int) -> str:
            return _key(-1 - number * 7919 % PAIRS)

        async def our_transfer(number: int) -> None:
            async with ours.transaction() as inside:
                for key in (old(2 * number), old(2 * number + 1)):
                    await inside.execute("UPDATE bench SET total = total + 1 WHERE key = ?", [key])

        async def their_transfer(number: int) -> None:
            async with client.start_session() as session, await session.start_transaction():
                for key in (old(2 * number), old(2 * number + 1)):
                    await theirs.update_one({"_id": key}, {"$inc": {"total": 1}}, session=session)

        works: list[tuple[str, Work, Work, int, int]] = [
            (f"{TASKS} tasks, new pairs", lambda n: ours.execute("PUT ? ?", [_key(n), _document(n)]),
             lambda n: theirs.insert_one({"_id": _key(n), **_document(n)}), 1280, TASKS),
            (f"{TASKS} tasks, GET, against linearizable reads", lambda n: ours.execute("GET ?", [old(n)]),
             lambda n: linear.find_one({"_id": old(n)}), 1280, TASKS),
            ("a transfer between two shards, against a transaction", our_transfer, their_transfer, 50, 1),
        ]  # fmt: skip
        figures, others = [], []
        for name, our_work, their_work, count, tasks in works:
            rounds = []
            for _ in range(ROUNDS):
                *own, other = await meter.each_us(our_work, count * (5 if tasks > 1 else 1), tasks)
                rounds.append({"kvql": sum(own), "PyMongo": sum((await meter.each_us(their_work, count, tasks))[:2])})
                others.append({"kvql": max(other, 1), "its own server": own[2]})
            figures.append(compare(name, "µs", rounds, more_is_better=False))

        async def many(number: int) -> None:
            await ours.executemany("PUT ? ?", [(f"{_key(number)}-{n}", _document(n)) for n in range(TASKS)])

        batched = []
        for _ in range(ROUNDS):
            *own, _ = await meter.each_us(many, 100, 1)
            plain = await meter.each_us(
                lambda number: theirs.insert_many(
                    [{"_id": f"{_key(n)}-{number}", **_document(n)} for n in range(TASKS)], ordered=False
                ),
                100,
                1,
            )
            batched.append({"kvql": sum(own) / TASKS, "PyMongo": sum(plain[:2]) / TASKS})
        figures.insert(1, compare(f"new pairs, {TASKS} in one call on both sides", "µs", batched, more_is_better=False))
        figures.append(compare("a new pair, for another server", "µs", others[:ROUNDS], more_is_better=False))
        return [*figures, await _filter(ours, client)]


async def _filter(ours: kvql.aio.Connection, client: pymongo.AsyncMongoClient[Any]) -> Figure:
    """Count the documents that the router returns for a query."""

    async def returned() -> int:
        status = [await member.admin.command("serverStatus") for member in members]
        return sum(one["metrics"]["document"]["returned"] for one in status)

    listed = (await client.admin.command("listShards"))["shards"]
    members: list[pymongo.AsyncMongoClient[Any]] = [
        pymongo.AsyncMongoClient(one["host"].partition("/")[2].split(",")) for one in listed
    ]
    [(count,)] = await (await ours.execute("COUNT")).fetchall()
    shares = []
    for _ in range(ROUNDS):
        before = await returned()
        await (await ours.execute("SELECT key WHERE total = 77")).fetchall()
        shares.append(100 * (await returned() - before) / count)
    for member in members:
        await member.close()
    return Figure(
        f"a filter that 1 % of {count:,} pairs pass: documents that the shards return", statistics.median(shares), "%"
    )


async def _one_client(mongodb: shards.MongoDB, ours: Server, on_disk: Server, released: Server) -> list[Figure]:
    """Measure single statements, as a cache gets them, in the server and in MongoDB."""
    servers = [ours, on_disk, released]
    mongo = [int(path.read_text()) for path in mongodb.folder.glob("*.pid")]
    meter = _Meter([mongo, *[[server.process.pid] for server in servers if server.process]])

    async def cost_us(server: Server, work: Work, count: int) -> float:
        in_mongodb, *in_servers = await meter.each_us(work, count, 1)
        return in_servers[servers.index(server)] + (0 if server is on_disk else in_mongodb)

    async with AsyncExitStack() as stack:

        async def client(server: Server, namespace: str, options: str = "") -> dict[str, Work]:
            """Fill a namespace, and return the operations on it."""
            url = f"kvql://{ADMIN}@localhost:{server.port}/{namespace}"
            native = await stack.enter_async_context(kvql.aio.connect(url, password=PASSWORD, ca=str(server.ca)))
            await native.execute(f"CREATE NAMESPACE {namespace} {options}")
            await native.executemany("PUT ? ?", [(_key(n), "x" * 100) for n in range(_CACHED)])
            resp: Any = redis.asyncio.Redis(
                host="localhost",
                port=server.redis_port,
                single_connection_client=True,
                username=ADMIN,
                password=PASSWORD,
                ssl=True,
                ssl_ca_certs=str(server.ca),
            )
            await (await stack.enter_async_context(resp)).execute_command("SELECT", namespace)
            return {
                "gRPC": lambda n: native.execute("GET ?", [_key(n % _CACHED)]),
                "Redis": lambda n: resp.get(_key(n % _CACHED)),
                "UPSERT": lambda n: native.execute("UPSERT ? ?", [_key(n % _CACHED), "y" * 100]),
            }

        lagging = await client(ours, "lagging", "WITH (max_read_lag = '1s')")
        exact = await client(ours, "exact")
        single = await client(on_disk, "exact")
        earlier = await client(released, "exact")
        await meter.rest()
        figures = []
        for port in ("gRPC", "Redis"):
            rounds = [
                {
                    "kvql": await cost_us(ours, lagging[port], 4000),
                    "a server on disk": await cost_us(on_disk, single[port], 4000),
                    "without the option": await cost_us(ours, exact[port], 150),
                }
                for _ in range(ROUNDS)
            ]
            figures.append(compare(f"one client, a hit with max_read_lag: {port}", "µs", rounds, more_is_better=False))
        rounds = [
            {
                "kvql": await cost_us(ours, exact["UPSERT"], 200),
                "the last release": await cost_us(released, earlier["UPSERT"], 200),
                "a server on disk": await cost_us(on_disk, single["UPSERT"], 200),
            }
            for _ in range(ROUNDS)
        ]
        return [*figures, compare("one client, UPSERT", "µs", rounds, more_is_better=False)]


def _measure_one_client(mongodb: shards.MongoDB, folder: Path) -> list[Figure]:
    import uvloop

    *_, commit = releases.commits().values()
    tree = releases.tree_of(commit)
    last_release = "env", f"PYTHONPATH={tree}:{tree / 'server'}:{tree / 'shell'}"
    with ExitStack() as stack:

        def start(name: str, *arguments: str, prefix: tuple[str, ...] = ()) -> Server:
            (folder / name).mkdir()
            server = Server(folder / name, arguments=("--redis", "localhost:0", *arguments), prefix=prefix).start()
            stack.callback(server.stop)
            return server

        ours = start("ours", "--engine", mongodb.url("cache"))
        released = start("released", "--engine", mongodb.url("released"), prefix=last_release)
        return uvloop.run(_one_client(mongodb, ours, start("on-disk"), released))


def measure() -> list[Figure]:
    import uvloop

    with (
        tempfile.TemporaryDirectory(prefix="kvql-bench-") as name,
        running(Path(name) / "mongodb", members=3) as mongodb,
    ):
        of_one_client = _measure_one_client(mongodb, Path(name))
        arguments = "--engine", mongodb.url("bench")
        servers = [Server(Path(name), arguments=arguments, logs=[Path(name)] * number).start() for number in range(2)]
        try:
            mongodb.move("bench", "bench\0m", next(one for one in shards.SHARDS if one != mongodb.shard_of("bench")))
            shards.command(mongodb.port, "shardCollection", "plain.pairs", key={"_id": 1})
            other = next(one for one in shards.SHARDS if one != mongodb.shard_of("plain"))
            shards.command(mongodb.port, "moveRange", "plain.pairs", min={"_id": "m"}, toShard=other)
            return [*uvloop.run(_measure(mongodb, servers)), *of_one_client]
        finally:
            for server in servers:
                server.stop()
