"""Write steadily to many namespaces on all four ports, and check that the server's memory is level in the second half.

The pairs stay the same in number and size, so only the history grows. An hour runs with 32 MiB for it. A shorter run
has a smaller limit, so that it passes the limit as often.
"""

from __future__ import annotations

import base64
import http.client
import json
import random
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

import psycopg
import redis

from tests.servers import ADMIN, PASSWORD, Server

MIB = 1 << 20
HOUR_BYTES = 32 * MIB
NAMESPACES = 10
"""For each port."""
KEYS = 100
VALUE_BYTES = 400
WRITES_PER_S = 150
SAMPLES = 120
GROWTH_MAX = 0.03
"""The share by which the last quarter may need more memory than the third."""

Write = Callable[[int, int, str], object]
"""Takes the numbers of a namespace and of a key, and a value."""


def _writers(server: Server, stack: ExitStack) -> list[Write]:
    own = stack.enter_context(server.connect())
    for number in range(NAMESPACES):
        own.execute(f"CREATE NAMESPACE grpc{number}")
        own.execute(f"CREATE NAMESPACE http{number}")
        own.execute(f"CREATE NAMESPACE redis{number}")
        own.execute(f"CREATE TABLE postgres{number} (id int PRIMARY KEY, v text)")
        own.execute(f"INSERT INTO postgres{number} SELECT n, '' FROM generate_series(0, {KEYS - 1}) AS g (n)")
    by_grpc = [stack.enter_context(server.connect(f"grpc{number}")) for number in range(NAMESPACES)]
    address = f"host=localhost port={server.postgres_port} user={ADMIN} password={PASSWORD} dbname=kvql"
    by_postgres = stack.enter_context(psycopg.connect(address, autocommit=True))
    by_redis = []
    for number in range(NAMESPACES):
        client = redis.Redis(port=server.redis_port, username=ADMIN, password=PASSWORD, single_connection_client=True)
        client.execute_command("SELECT", f"redis{number}")
        by_redis.append(stack.enter_context(client))
    by_http = stack.enter_context(closing(http.client.HTTPConnection("localhost", server.http_port)))
    login = base64.b64encode(f"{ADMIN}:{PASSWORD}".encode()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}

    def put(number: int, key: int, value: str) -> None:
        query = {"query": "UPSERT ? ?", "params": [f"k{key}", value], "namespace": f"http{number}"}
        by_http.request("POST", "/v1/query", json.dumps(query), headers)
        response = by_http.getresponse()
        body = response.read()
        assert response.status < 300, body

    return [
        lambda number, key, value: by_grpc[number].execute("UPSERT ? ?", (f"k{key}", value)),
        lambda number, key, value: by_postgres.execute(
            f"UPDATE postgres{number} SET v = %s WHERE id = %s", (value, key)
        ),
        lambda number, key, value: by_redis[number].set(f"k{key}", value),
        put,
    ]


def _figures(server: Server) -> dict[str, float]:
    with closing(http.client.HTTPConnection("localhost", server.http_port)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    pairs = [line.removeprefix("kvql_").rsplit(" ", 1) for line in lines if line.startswith("kvql_")]
    return {name: float(value) for name, value in pairs}


def _write_until(ends_s: float, writers: list[Write], rng: random.Random) -> int:
    writes = 0
    while (began_s := time.monotonic()) < ends_s:
        for _ in range(WRITES_PER_S // 10):
            rng.choice(writers)(rng.randrange(NAMESPACES), rng.randrange(KEYS), rng.randbytes(VALUE_BYTES // 2).hex())
            writes += 1
        time.sleep(max(0.0, began_s + 0.1 - time.monotonic()))
    return writes


def soak(seconds: float, seed: int) -> str:
    rng = random.Random(seed)
    limit = max(MIB // 2, min(HOUR_BYTES, int(HOUR_BYTES * seconds / 3600)))
    ports = ("--redis", "localhost:0", "--postgres", "localhost:0", "--http", "localhost:0", "--metrics")
    residents, histories, writes = [], [], 0
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        server = Server(Path(folder), arguments=ports, prefix=("env", f"KVQL_SERVER_HISTORY_MEMORY_BYTES={limit}"))
        stack.callback(server.start().stop)
        writers = _writers(server, stack)
        began_s = time.monotonic()
        for sample in range(1, SAMPLES + 1):
            writes += _write_until(began_s + seconds * sample / SAMPLES, writers, rng)
            figures = _figures(server)
            residents.append(figures["resident_bytes"] / MIB)
            histories.append(figures["history_bytes"] / MIB)
            print(
                f"{time.monotonic() - began_s:6.0f} s {writes:9,} writes   resident {residents[-1]:6.1f} MiB   "
                f"history {histories[-1]:5.1f} MiB, on the disk {figures['history_disk_bytes'] / MIB:6.1f} MiB",
                flush=True,
            )
    third = median(residents[SAMPLES // 2 : SAMPLES * 3 // 4])
    last = median(residents[SAMPLES * 3 // 4 :])
    counts = (
        f"{writes:,} writes, {writes * VALUE_BYTES / limit:.1f} times the limit of {limit / MIB:.1f} MiB; history in "
        f"memory at most {max(histories):.1f} MiB; resident {third:.1f} MiB in the third quarter, then {last:.1f}"
    )
    assert max(histories) <= limit / MIB + 1, f"the history exceeds its limit: {counts}"
    assert last <= third * (1 + GROWTH_MAX), f"the memory is not level: {counts}"
    return counts
