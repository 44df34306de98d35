"""ROW=ports: compare the cost of one small read over gRPC, the PostgreSQL port and the Redis port of one server."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from bench import redis_clients
from bench.measure import Figure, compare
from bench.network import KEYS, LOOKUP_TABLES, ROUNDS, cpu_s_with
from tests.server.frontends.postgres import port
from tests.servers import Server

METHOD: Final = "CPU time of the client and the server, one read at a time over TLS, with psycopg and redis-py."
Read = Callable[[int], object]


def measure() -> list[Figure]:
    with (
        port.started("--redis", "localhost:0") as server,
        server.connect("main") as grpc,
        port.connect(server) as postgres,
        redis_clients.client(redis_clients.options_for(server) | {"decode_responses": True}) as redis,
    ):
        grpc.executescript(LOOKUP_TABLES)
        grpc.executemany("PUT ? ?", [(f"k{n}", f"u{n}") for n in range(KEYS)])
        row_reads: dict[str, Read] = {
            "kvql": lambda n: postgres.execute("SELECT email FROM users WHERE id = %s", [n]).fetchall()[0][0],
            "gRPC": lambda n: grpc.execute("SELECT email FROM users WHERE id = ?", [n]).fetchall()[0][0],
        }
        key_reads: dict[str, Read] = {"kvql": lambda n: redis.get(f"k{n}"), "gRPC": lambda n: grpc.get(f"k{n}")}
        return [
            _compare_reads("the PostgreSQL port: read a row by its primary key", server, row_reads),
            _compare_reads("the Redis port: read a key", server, key_reads),
        ]


def _compare_reads(title: str, server: Server, reads: dict[str, Read]) -> Figure:
    rounds = [{name: _cost_us(server, read) for name, read in reads.items()} for _ in range(ROUNDS + 1)]
    return compare(title, "µs", rounds[1:], more_is_better=False)  # the first round only warms up


def _cost_us(server: Server, read: Read) -> float:
    before = cpu_s_with(server)
    values = [read(n) for n in range(KEYS)]
    used = cpu_s_with(server) - before
    assert values == [f"u{n}" for n in range(KEYS)], "the reads returned the wrong values"
    return used * 1e6 / KEYS
