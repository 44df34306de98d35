"""Measure KVQL's Redis protocol with redis-py, over TLS. ROW=redis compares it with redis-server, and ROW=commands
compares the CPU time that the server needs for different commands."""

from __future__ import annotations

import asyncio
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench import peers
from bench.measure import Figure, compare, seconds
from bench.network import KEYS, ROUNDS, TASKS, p50_us, rate
from tests.servers import ADMIN, PASSWORD, Server

SETS = 100_000
PIPELINED, ALONE = 50_000, 5_000
"""The numbers of commands in one round of ROW=commands."""
SCRIPT = """
local count = redis.call('incr', KEYS[1])
if count == 1 then redis.call('expire', KEYS[1], ARGV[1]) end
return {count, redis.call('pttl', KEYS[1])}
"""
"""A rate limiter with a fixed window."""
Options = dict[str, Any]


@contextmanager
def servers() -> Iterator[dict[str, Options]]:
    """Run a KVQL server and redis-server, each with the same thousand pairs. Yields the arguments for their clients."""
    with tempfile.TemporaryDirectory() as name:
        server = Server(Path(name), arguments=("--redis", "localhost:0")).start()
        try:
            with peers.redis(certs=server.ca.parent) as peer:
                found = {"kvql": options_for(server), "redis-server": {**_tls(server), "port": peer.port}}
                for one in found.values():
                    with client(one) as filling:
                        filling.mset({f"k{i}": f"value-{i}" for i in range(KEYS)})
                yield found
        finally:
            server.stop()


def _tls(server: Server) -> Options:
    return {"host": "localhost", "ssl": True, "ssl_ca_certs": str(server.ca), "socket_timeout": 60}


def options_for(server: Server) -> Options:
    return {**_tls(server), "port": server.redis_port, "username": ADMIN, "password": PASSWORD}


def client(options: Options) -> Any:
    import redis

    return redis.Redis(**options)


def _get(one: Any) -> Callable[[int], Any]:
    """Return a function that reads one of the thousand pairs."""
    return lambda i: one.get(f"k{i % KEYS}")


def _alone(found: dict[str, Options]) -> Figure:
    clients = {name: client(options) for name, options in found.items()}
    for one in clients.values():
        p50_us(_get(one), 300)
    rounds = [{name: p50_us(_get(one)) for name, one in clients.items()} for _ in range(ROUNDS)]
    for one in clients.values():
        one.close()
    return compare("redis-py, one GET at a time, p50", "µs", rounds, more_is_better=False)


async def _in_flight(found: dict[str, Options]) -> list[dict[str, float]]:
    import redis.asyncio as aioredis

    clients: dict[str, Any] = {
        name: aioredis.Redis(max_connections=TASKS, **options) for name, options in found.items()
    }
    for one in clients.values():
        await asyncio.gather(*(one.ping() for _ in range(TASKS)))  # connect, which takes longer than many GETs
    rounds = []
    for _ in range(ROUNDS):
        rounds.append({name: await rate(_get(one)) for name, one in clients.items()})
    for one in clients.values():
        await one.aclose()
    return rounds


def _pipeline(found: dict[str, Options]) -> Figure:
    rounds = []

    def load(one: Any, start: int) -> None:
        pipeline = one.pipeline(transaction=False)
        for i in range(start, start + SETS):
            pipeline.set(f"p{i}", i)
        pipeline.execute()

    for n in range(ROUNDS):
        times = {}
        for name, options in found.items():
            with client(options) as one:
                one.ping()
                times[name] = SETS / seconds(load, one, n * SETS)
        rounds.append(times)
    return compare(f"redis-py, a pipeline of {SETS:,} SETs", "pairs/s", rounds, more_is_better=True)


def measure() -> list[Figure]:
    with servers() as found:
        alone = _alone(found)
        rounds = asyncio.run(_in_flight(found))
        in_flight = compare(f"redis.asyncio, {TASKS} GETs in flight", "operations/s", rounds, more_is_better=True)
        return [alone, in_flight, _pipeline(found)]


def _cpu_s(process: int) -> float:
    """Return the CPU time that a process and its running children have used, with all their threads."""
    fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    children = [
        int(one) for path in Path(f"/proc/{process}/task").glob("*/children") for one in path.read_text().split()
    ]
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK") + sum(map(_cpu_s, children))


def _costs(server: Server, one: Any) -> dict[str, float]:
    """Return the CPU time of the server for each kind of command, in microseconds."""
    assert server.process is not None
    sha, pipeline, found = one.script_load(SCRIPT), one.pipeline(transaction=False), {}
    commands: dict[str, Callable[[int], Any]] = {
        "pipelined SET": lambda i: pipeline.set(f"s{i}", i),
        "pipelined INCR": lambda i: pipeline.incr(f"n{i}"),
        "pipelined HSET": lambda i: pipeline.hset(f"h{i}", "field", f"value-{time.monotonic_ns()}"),
        "INCR alone": lambda i: one.incr(f"n{i}"),
        "script": lambda i: one.evalsha(sha, 1, f"limit{i}", 600),
    }
    for name, command in commands.items():
        count, before = PIPELINED if name.startswith("pipelined") else ALONE, _cpu_s(server.process.pid)
        for i in range(count):
            command(i % KEYS)
            if len(pipeline) == KEYS:
                pipeline.execute()
        found[name] = (_cpu_s(server.process.pid) - before) * 1e6 / count
    return found


def commands() -> list[Figure]:
    with tempfile.TemporaryDirectory() as name:
        server = Server(Path(name), arguments=("--redis", "localhost:0")).start()
        try:
            with client(options_for(server)) as one:
                rounds = [_costs(server, one) for _ in range(3)]
        finally:
            server.stop()
    return [
        compare(title, "µs", [{"kvql": costs[ours], peer: costs[peer]} for costs in rounds], more_is_better=False)
        for title, ours, peer in (
            ("INCR in a pipeline", "pipelined INCR", "pipelined SET"),
            ("HSET in a pipeline", "pipelined HSET", "pipelined SET"),
            ("EVALSHA of a script with two or three commands", "script", "INCR alone"),
        )
    ]
