"""Measure a server on a large store: its memory at the start, and GETs beside a load, a save and a merge."""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

from bench import beside, peers
from bench.measure import Figure, compare
from tests.servers import Server

METHOD = "durable over TLS, the reader in a process of its own; medians of three starts."
_PAIRS = 300_000


def _memory_mb(server: Server) -> float:
    assert server.process is not None
    return peers.rss_bytes(server.process.pid) / 1e6


def _write(server: Server, count: int) -> None:
    with server.connect("large") as connection:
        connection.executemany("UPSERT ? ?", ((f"k{n}", {"group": n % 50, "n": n}) for n in range(count)))


def _latencies(server: Server) -> dict[str, dict[str, float]]:
    with beside.gets(server) as reader, server.connect("large") as connection:
        quiet = beside.p99(beside.during(reader, lambda: time.sleep(2)))
        busy = {
            "a load": beside.during(reader, lambda: _write(server, _PAIRS // 3)),
            "a save and a merge": beside.during(reader, lambda: connection.execute("VACUUM")),
        }
    return {name: {"kvql": beside.p99(times), "alone": quiet} for name, times in busy.items()}


def measure() -> list[Figure]:
    memory, latencies = [], []
    with tempfile.TemporaryDirectory() as name:
        server = Server(Path(name)).start()
        try:
            empty = _memory_mb(server)
            _write(server, _PAIRS)
            for _ in range(3):
                server.stop()
                memory.append({"kvql": _memory_mb(server.start()), "empty": empty})
                latencies.append(_latencies(server))
        finally:
            server.stop()
    return [
        compare(f"memory before the first request, {_PAIRS:,} pairs", "MB", memory, more_is_better=False),
        *(
            compare(f"GET beside {work}, p99", "ms", [one[work] for one in latencies], more_is_better=False)
            for work in latencies[0]
        ),
    ]
