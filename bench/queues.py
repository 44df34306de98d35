"""Measure the server's CPU time for lists, sets and sorted sets on the Redis port (ROW=collections).

``KVQL_BENCH_MEMBERS`` sets the size of the large collections, and ``KVQL_BENCH_CALLS`` the calls of one round.
"""

from __future__ import annotations

import os
import selectors
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench import peers
from bench.measure import Figure, compare
from tests.servers import ADMIN, PASSWORD, Server, wait_until

MEMBERS = int(os.environ.get("KVQL_BENCH_MEMBERS", "1000000"))
CALLS = int(os.environ.get("KVQL_BENCH_CALLS", "2000"))
WORKERS = 64
ROUNDS = 3
ITEM = "x" * 100
_BATCH = 1_000
Step = Callable[[int], object]


class Side:
    """A server with a client."""

    def __init__(self, process: int, **options: Any) -> None:
        import redis

        self.process = process
        self.client: Any = redis.Redis("127.0.0.1", protocol=2, socket_timeout=600, **options)

    def _cpu_s(self) -> float:
        return time.clock_gettime(~self.process << 3 | 2)  # Linux's CPU clock of another process

    def cost_us(self, step: Step) -> float:
        before = self._cpu_s()
        for number in range(CALLS):
            step(number)
        return (self._cpu_s() - before) * 1e6 / CALLS

    def settle(self) -> None:
        """Wait until the server has saved and merged what was loaded."""
        before = 0.0
        while (now := self._cpu_s()) - before > 0.05:
            before = now
            time.sleep(1)

    def push_and_pop(self, key: str) -> Step:
        return lambda _: (self.client.rpush(key, ITEM), self.client.lpop(key))


@contextmanager
def _waiting_workers(side: Side) -> Iterator[Step]:
    """Yield a step that pushes a job, and lets the worker who got it wait again."""
    pool = side.client.connection_pool
    workers = [pool.get_connection() for _ in range(WORKERS)]
    with selectors.DefaultSelector() as selector:
        for worker in workers:
            worker.send_command("BLPOP", "awaited", 0)
            selector.register(worker._sock, selectors.EVENT_READ, worker)
        wait_until(lambda: side.client.info("clients")["blocked_clients"] == WORKERS)

        def step(_: int) -> None:
            side.client.rpush("awaited", ITEM)
            [(ready, _)] = selector.select()
            ready.data.read_response()
            ready.data.send_command("BLPOP", "awaited", 0)

        yield step
    for worker in workers:
        worker.disconnect()


def _short_queues(kvql: Side, redis: Side) -> list[Figure]:
    alone = []
    awaited = []
    with _waiting_workers(kvql) as ours, _waiting_workers(redis) as theirs:
        for _ in range(ROUNDS):
            counters = {"two INCRs": 2 * kvql.cost_us(lambda _: kvql.client.incr("n"))}
            costs = {"kvql": kvql.cost_us(kvql.push_and_pop("q")), "redis": redis.cost_us(redis.push_and_pop("q"))}
            alone.append(costs | counters)
            awaited.append({"kvql": kvql.cost_us(ours), "redis": redis.cost_us(theirs)} | counters)
    return [
        compare("a push with its pop", "µs", alone, more_is_better=False),
        compare(f"a push with its pop, {WORKERS} waiting workers", "µs", awaited, more_is_better=False),
    ]


def _fill(client: Any, name: str, size: int) -> None:
    for start in range(0, size, _BATCH):
        numbers = range(start, min(size, start + _BATCH))
        client.rpush(f"list:{name}", *[ITEM for _ in numbers])
        client.sadd(f"set:{name}", *numbers)
        client.zadd(f"zset:{name}", {number: number for number in numbers})


def _steps(side: Side, name: str) -> dict[str, Step]:
    """Return steps that keep the sizes of their collections."""
    client = side.client

    def schedule(_: int) -> None:
        client.zadd(f"zset:{name}", {time.time_ns(): time.time()})
        client.zpopmin(f"zset:{name}")

    return {
        "RPUSH and LPOP": side.push_and_pop(f"list:{name}"),
        "SADD and SREM": lambda n: (client.sadd(f"set:{name}", f"m{n}"), client.srem(f"set:{name}", f"m{n}")),
        "ZADD and ZPOPMIN": schedule,
    }


def _against_ten(side: Side, state: str) -> Iterator[Figure]:
    side.settle()
    small = _steps(side, "small")
    for title, step in _steps(side, "large").items():
        rounds = [{"kvql": side.cost_us(step), "ten members": side.cost_us(small[title])} for _ in range(ROUNDS)]
        yield compare(f"{title}, {state}", "µs", rounds, more_is_better=False)


def _deletion(side: Side) -> float:
    """Delete a long list, and return the longest time, in milliseconds, for which a GET has waited meanwhile."""
    for _ in range(MEMBERS // _BATCH):
        side.client.rpush("doomed", *[ITEM] * _BATCH)
    longest_s = 0.0
    with side.client.client() as other, ThreadPoolExecutor(1) as pool:
        side.client.ping()
        deleting = pool.submit(side.client.delete, "doomed")
        while not (longest_s and deleting.done()):
            begun_s = time.monotonic()
            other.get("n")
            longest_s = max(longest_s, time.monotonic() - begun_s)
            time.sleep(0.002)
        assert deleting.result() == 1
    return longest_s * 1000


def _large(kvql: Side, redis: Side) -> Iterator[Figure]:
    _fill(kvql.client, "small", 10)
    _fill(kvql.client, "large", MEMBERS + 10)
    yield from _against_ten(kvql, f"{MEMBERS:,} members")
    for _ in range(MEMBERS // _BATCH):
        kvql.client.lpop("list:large", _BATCH)
        kvql.client.spop("set:large", _BATCH)
        kvql.client.zpopmin("zset:large", _BATCH)
    yield from _against_ten(kvql, f"after {MEMBERS:,} pops")
    waits = [{"kvql": _deletion(kvql), "redis": _deletion(redis)}]
    yield compare(f"the slowest GET during DEL of {MEMBERS:,} members", "ms", waits, more_is_better=False)


def measure() -> list[Figure]:
    durable = "--appendonly", "yes", "--appendfsync", "always", "--save", ""
    with tempfile.TemporaryDirectory() as folder, peers.redis(None, *durable) as peer:
        server = Server(Path(folder), arguments=("--redis", "127.0.0.1:0")).start()
        try:
            assert server.process is not None
            kvql = Side(server.process.pid, port=server.redis_port, username=ADMIN, password=PASSWORD)
            redis = Side(peer.process.pid, port=peer.port)
            return [*_short_queues(kvql, redis), *_large(kvql, redis)]
        finally:
            server.stop()
