"""ROW=edge: measure how many requests nginx and a gateway answer, and how soon a change is visible there."""

from __future__ import annotations

import os
import re
import statistics
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any, Final

from bench.measure import Figure
from tests.server.frontends.gateway.parts import Edge, get

CHANGES: Final = 200
ROUNDS: Final = 3
SECONDS: Final = 5


def measure() -> list[Figure]:
    with tempfile.TemporaryDirectory() as name:
        edge = Edge(Path(name))
        try:
            edge.start()
            with edge.server.connect("shop") as admin:
                admin.execute("UPSERT a ?", ["x" * 1024])
                return [*_rates(edge), _cost(edge), *_visible(edge, admin)]
        finally:
            edge.stop()


def _rates(edge: Edge) -> list[Figure]:
    """Measure requests a second, and the same for each second of CPU time, which does not depend on other programs."""
    figures = []
    for name, port, program in (
        ("nginx with memcached", edge.memcached, "memcached"),
        ("nginx with its own cache", edge.cache, "cache"),
        ("a gateway", edge.gateway, "gateway"),
    ):
        rounds = []
        for _ in range(ROUNDS):
            before_s = _cpu_s(edge.processes[program].pid)
            rate = _requests(port)
            rounds.append((rate, rate * SECONDS / (_cpu_s(edge.processes[program].pid) - before_s)))
        rates, by_cpu = zip(*rounds, strict=True)
        figures.append(Figure(f"1 KiB from {name}, 32 connections", statistics.median(rates), "requests/s"))
        figures.append(Figure("the same for a second of its CPU time", statistics.median(by_cpu), "requests"))
    return figures


def _requests(port: int) -> float:
    """Return the number of successful requests a second."""
    command = ["wrk", "-t1", "-c32", f"-d{SECONDS}s", f"http://127.0.0.1:{port}/shop/a"]
    printed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert "Non-2xx" not in printed and "Socket errors" not in printed, printed
    found = re.search(r"Requests/sec: +([0-9.]+)", printed)
    assert found is not None, printed
    return float(found[1])


def _cost(edge: Edge) -> Figure:
    """Measure the CPU time of the database's server while a gateway answers."""
    assert edge.server.process is not None
    before_s = _cpu_s(edge.server.process.pid)
    rate = _requests(edge.gateway)
    share = (_cpu_s(edge.server.process.pid) - before_s) / SECONDS
    return Figure(f"the server's CPU while a gateway answers {rate:,.0f} requests/s", 100 * share, "% of a core")


def _cpu_s(process: int) -> float:
    """Return the CPU time of a process and of its children, such as the workers of nginx."""
    children = subprocess.run(["pgrep", "-P", str(process)], capture_output=True, text=True, check=False).stdout.split()
    total = 0
    for one in (process, *children):
        fields = Path(f"/proc/{one}/stat").read_text().rpartition(")")[2].split()
        total += int(fields[11]) + int(fields[12])
    return total / os.sysconf("SC_CLK_TCK")


def _visible(edge: Edge, admin: Any) -> list[Figure]:
    """Measure the time from the answer to an UPDATE until readers of nginx with memcached get the new value."""
    times = []
    for number in range(CHANGES):
        key, value = f"k{number % 50}", str(number).encode()
        for _ in range(2):
            get(edge.memcached, f"/shop/{key}")  # so that memcached has the old value
        admin.execute("UPSERT ? ?", [key, number])
        start = time.perf_counter()
        while get(edge.memcached, f"/shop/{key}").body != value:
            pass
        times.append((time.perf_counter() - start) * 1000)
    name = "a change is visible through nginx with memcached after"
    return [Figure(f"{name}, p50", statistics.median(times), "ms"), Figure(f"{name}, longest", max(times), "ms")]
