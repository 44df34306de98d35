"""Measure the server's CPU time for lists, sets and sorted sets on the Redis port (ROW=collections).
ROW=queues leaves out the large ones, which take most of the time.

``KVQL_BENCH_MEMBERS`` sets the size of the large collections, and ``KVQL_BENCH_CALLS`` the calls of one round.
"""

from __future__ import annotations

import itertools
import os
import selectors
import shutil
import signal
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from bench import peers
from bench.measure import Figure, compare
from tests.servers import ADMIN, PASSWORD, Server, wait_until

MEMBERS = int(os.environ.get("KVQL_BENCH_MEMBERS", "1000000"))
CALLS = int(os.environ.get("KVQL_BENCH_CALLS", "500"))
WORKERS = 64
ROUNDS = 3
ITEM = "x" * 100
_BATCH = 1_000
_FEW = 10
_SETTLE_S = 30
_LIMIT_MB = 256
_NEW_NUMBERS = itertools.count(MEMBERS + _FEW)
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
        """Wait until the server has saved and merged what was loaded. Upkeep that takes longer counts as a cost."""
        for _ in range(_SETTLE_S):
            before = self._cpu_s()
            time.sleep(1)
            if self._cpu_s() - before < 0.05:
                return

    def push_and_pop(self, key: str) -> Step:
        return lambda _: (self.client.rpush(key, ITEM), self.client.lpop(key))

    def has_list(self) -> bool:
        """Return whether the items of the long list still take space."""
        return bool(self.client.exists("list"))


class Store(Side):
    """A server of KVQL."""

    def __init__(self, server: Server) -> None:
        assert server.process is not None
        super().__init__(server.process.pid, port=server.redis_port, username=ADMIN, password=PASSWORD)
        self._folder = server.folder

    def has_list(self) -> bool:
        status = {name: value for name, *_, value in self.client.execute_command("KVQL", "SHOW STATUS")}
        return int(status[b"pairs"]) > 0  # the list is the only content of its store

    def copy_to(self, folder: str) -> None:
        os.kill(self.process, signal.SIGSTOP)  # so that no file changes meanwhile
        try:
            shutil.copytree(self._folder, folder, dirs_exist_ok=True)
        finally:
            os.kill(self.process, signal.SIGCONT)
        os.sync()

    def peak_mb(self) -> float:
        status = Path(f"/proc/{self.process}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) * 1024 / 1e6

    def reset_peak_mb(self) -> float:
        """Make the present memory the peak, and return it."""
        Path(f"/proc/{self.process}/clear_refs").write_text("5")
        return self.peak_mb()


@contextmanager
def _store(original: Store | None = None, *variables: str) -> Iterator[Store]:
    """Run a server on an empty folder, or on a copy of another one."""
    with tempfile.TemporaryDirectory() as folder:
        if original is not None:
            original.copy_to(folder)
        server = Server(Path(folder), arguments=("--redis", "127.0.0.1:0"), prefix=("env", *variables)).start()
        try:
            store = Store(server)
            store.client.ping()
            store.settle()
            yield store
        finally:
            server.kill()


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


class Kind(NamedTuple):
    """The commands that add numbered members to one kind of collection, and pop some."""

    title: str
    add: Callable[[Any, Sequence[int]], object]
    pop: Callable[[Any, int], object]

    def step(self, side: Side) -> Step:
        """Return a step that keeps the size. No member comes twice, because a cache would answer for it."""
        return lambda _: (self.add(side.client, [next(_NEW_NUMBERS)]), self.pop(side.client, 1))

    def fill(self, side: Side, size: int = MEMBERS + _FEW) -> None:
        for numbers in _batches(size):
            self.add(side.client, numbers)

    def drain(self, side: Side) -> None:
        for numbers in _batches(MEMBERS):
            self.pop(side.client, len(numbers))


LIST = Kind(
    "RPUSH and LPOP",
    lambda client, numbers: client.rpush("list", *[ITEM] * len(numbers)),
    lambda client, count: client.lpop("list", count),
)
SET = Kind(
    "SADD and SPOP",
    lambda client, numbers: client.sadd("set", *numbers),
    lambda client, count: client.spop("set", count),
)
SORTED_SET = Kind(
    "ZADD and ZPOPMIN",
    lambda client, numbers: client.zadd("zset", {number: number for number in numbers}),
    lambda client, count: client.zpopmin("zset", count),
)


def _batches(size: int) -> list[range]:
    return [range(start, min(size, start + _BATCH)) for start in range(0, size, _BATCH)]


def _prepare(sides: dict[Kind, Store], work: Callable[[Kind, Side], None]) -> None:
    """Let all servers work at once, and wait until they are idle again."""
    with ThreadPoolExecutor(len(sides)) as pool:
        list(pool.map(work, sides, sides.values()))
        list(pool.map(Side.settle, sides.values()))


def _against_ten(kind: Kind, large: Side, small: Side, state: str) -> Figure:
    sides = {"kvql": large, "ten members": small}
    rounds = [{name: side.cost_us(kind.step(side)) for name, side in sides.items()} for _ in range(ROUNDS)]
    return compare(f"{kind.title}, {state}", "µs", rounds, more_is_better=False)


def _slowest_get_ms(side: Side, work: Callable[[Side], None]) -> float:
    """Return the longest time for which another client has waited for a GET during the work."""
    longest_s = 0.0
    with side.client.client() as other, ThreadPoolExecutor(1) as pool:
        side.client.ping()
        working = pool.submit(work, side)
        while not (longest_s and working.done()):
            begun_s = time.monotonic()
            other.get("n")
            longest_s = max(longest_s, time.monotonic() - begun_s)
            time.sleep(0.002)
        working.result()
    return longest_s * 1000


def _delete(side: Side) -> None:
    assert side.client.delete("list") == 1


def _expire(side: Side) -> None:
    assert side.client.pexpire("list", 1)
    while side.has_list():
        time.sleep(0.1)


def _removals(filled: Store, redis: Side) -> Iterator[Figure]:
    """Remove the long list from copies of its store, each with less memory than a million items need."""
    for title, remove in (("DEL", _delete), ("expiry", _expire)):
        LIST.fill(redis)
        with _store(filled, f"KVQL_MEMORY_BYTES={_LIMIT_MB * 1_000_000}") as kvql:
            before_mb = kvql.reset_peak_mb()
            waits = {"kvql": _slowest_get_ms(kvql, remove)}
            memory = {"kvql": kvql.peak_mb() - before_mb, "its limit": _LIMIT_MB}
        waits["redis"] = _slowest_get_ms(redis, remove)
        during = f"during {title} of {MEMBERS:,} members"
        yield compare(f"the slowest GET {during}", "ms", [waits], more_is_better=False)
        yield compare(f"the growth of memory {during}", "MB", [memory], more_is_better=False)


def _large(small: Store, redis: Side) -> Iterator[Figure]:
    """Give each large collection a server of its own, so that its upkeep does not count for the small ones."""
    with ExitStack() as stack:
        sides = {kind: stack.enter_context(_store()) for kind in (LIST, SET, SORTED_SET)}
        _prepare(sides, Kind.fill)
        for kind, side in sides.items():
            kind.fill(small, _FEW)
            with _store(side) as restarted:
                yield _against_ten(kind, restarted, small, f"{MEMBERS:,} members, after a restart")
            yield _against_ten(kind, side, small, f"{MEMBERS:,} members")
        yield from _removals(sides[LIST], redis)
        _prepare(sides, Kind.drain)
        for kind, side in sides.items():
            yield _against_ten(kind, side, small, f"after {MEMBERS:,} pops")


def measure(*, with_large: bool) -> list[Figure]:
    durable = "--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0"
    with _store() as kvql, peers.redis(None, *durable) as peer:
        redis = Side(peer.process.pid, port=peer.port)
        figures = list(_short_queues(kvql, redis))
        if with_large:
            figures += _large(kvql, redis)
        return figures
