"""ROW=http: measure the server's CPU time for statements over HTTP, and what it costs to count them."""

from __future__ import annotations

import http.client
import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

from kvql_server.executor.pipeline import Pipeline
from kvql_server.executor.statement_metrics import Meter
from kvql_server.system.figures import Figures

import kvql
from bench.edge import _cpu_s
from bench.measure import Figure, compare, cpu_us
from kvql.result import Result
from tests.server.frontends.http.client import HTTP, basic
from tests.servers import Server

ROUNDS: Final = 3
GETS: Final = 3_000
PAIRS: Final = 200_000


def measure() -> list[Figure]:
    with tempfile.TemporaryDirectory() as name:
        server = Server(Path(name), arguments=HTTP).start()
        try:
            with server.connect("bench") as connection:
                figures = _compared(server, connection)
        finally:
            server.stop()
    return [*figures, *_counting(figures[0].peers["gRPC"])]


def _compared(server: Server, connection: Any) -> list[Figure]:
    connection.executemany("PUT ? ?", [(f"k{n}", {"n": n, "city": "Ulm"}) for n in range(PAIRS)])
    web, headers = http.client.HTTPConnection("127.0.0.1", server.http_port), {"authorization": basic()}

    def by_http(text: str) -> None:
        web.request("POST", "/v1/query?namespace=bench", text.encode(), headers)
        response = web.getresponse()
        assert response.read() and response.status == 200

    def spent_s(ask: Callable[[str], object], text: str, count: int) -> float:
        assert server.process is not None
        ask(text)
        before_s = _cpu_s(server.process.pid)
        for _ in range(count):
            ask(text)
        return (_cpu_s(server.process.pid) - before_s) / count

    ways = {"kvql": by_http, "gRPC": lambda text: connection.execute(text).fetchall()}
    figures = []
    for name, text, count, unit, factor in (
        ("one GET at a time by HTTP, CPU of the server", "GET k1", GETS, "µs", 1e6),
        (f"{PAIRS:,} pairs as JSON, CPU of the server", "SELECT key, value", 2, "ms", 1e3),
    ):
        rounds = [{way: factor * spent_s(ask, text, count) for way, ask in ways.items()} for _ in range(ROUNDS)]
        figures.append(compare(name, unit, rounds, more_is_better=False))
    return figures


def _counting(served_us: float) -> list[Figure]:
    """Time the lines that count a statement by themselves: the difference of two runs would be lost in the noise."""
    result = Result()
    times = range(50_000)
    unused: Any = None  # the last stage only needs the meter
    pipeline = Pipeline(unused, unused, unused, Meter(Figures(), 0))
    call: Any = SimpleNamespace(lane=SimpleNamespace(peer=None))

    def count() -> None:
        for _ in times:
            pipeline.finish(call, "get", time.monotonic(), result)

    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute("PUT a 1")

        def get() -> None:
            for _ in times:
                connection.get("a")

        rounds = [(cpu_us(count, len(times)), cpu_us(get, len(times))) for _ in range(ROUNDS)]
    counting_us = statistics.median(own for own, _ in rounds)
    return [
        Figure("counting a statement", 1000 * counting_us, "ns"),
        Figure("its share of a GET by gRPC, in the server", 100 * counting_us / served_us, "%"),
        Figure("its share of a GET in process", statistics.median(100 * own / whole for own, whole in rounds), "%"),
    ]
