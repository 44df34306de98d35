"""ROW=foreign: query a million JSON texts of a redis-server, beside a loop with SCAN and MGET in Python.

Another client sends PING meanwhile. The time of its answers shows how long each way keeps Redis busy.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Iterator
from multiprocessing.connection import Connection
from typing import Any

import kvql
from bench import beside, peers
from bench.measure import Figure, compare, seconds

KEYS = 1_000_000
ROUNDS = 3
CITIES = ("Bern", "Bonn", "Rome", "Ulm")


def _documents() -> Iterator[dict[str, str]]:
    for start in range(0, KEYS, 10_000):
        yield {
            f"user:{n}": json.dumps(
                {"name": f"Ann {n}", "age": n % 90, "city": CITIES[n % 4], "email": f"{n}@example.com"}
            )
            for n in range(start, start + 10_000)
        }


def _by_hand(client: Any) -> int:
    cursor, count = 0, 0
    while True:
        cursor, keys = client.scan(cursor, match="user:*", count=1_000)
        for text in client.mget(keys) if keys else ():
            count += text is not None and json.loads(text).get("age", 0) > 88
        if not cursor:
            return count


def _pings(port: int, pipe: Connection) -> None:
    import redis

    client = redis.Redis(port=port)
    beside.measure(pipe, lambda _: client.ping(), pause_s=0.001)


def measure() -> list[Figure]:
    with (
        peers.redis(None, "--save", "") as server,
        beside.running(_pings, server.port) as pipe,
        server.client() as client,
    ):
        for pairs in _documents():
            client.mset(pairs)
        with kvql.connect(f"redis://127.0.0.1:{server.port}/0") as connection:
            ways: dict[str, Callable[[], int]] = {
                "kvql": lambda: len(connection.execute("SELECT key WHERE key ^= 'user:' AND age > 88").fetchall()),
                "redis-py": lambda: _by_hand(client),
            }
            before = peers.rss_bytes(os.getpid())
            wall, cpu, waits = [], [], []
            for _ in range(ROUNDS):
                wall.append(dict[str, float]())
                cpu.append(dict[str, float]())
                waits.append(dict[str, float]())
                for name, way in ways.items():
                    pipe.send(True)
                    began = time.process_time()
                    wall[-1][name] = seconds(way)
                    cpu[-1][name] = time.process_time() - began
                    pipe.send(True)
                    waits[-1][name] = beside.p99(pipe.recv())
            grown = peers.rss_bytes(os.getpid()) - before
    return [
        compare("SELECT by a JSON field", "s", wall, more_is_better=False),
        compare("… CPU time of the client", "s", cpu, more_is_better=False),
        compare("PING of another client meanwhile, p99", "ms", waits, more_is_better=False),
        Figure("more resident memory afterwards", grown / 2**20, "MiB"),
    ]
