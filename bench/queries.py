"""ROW=prefix, where, stream: queries by prefix, with long conditions, and of all pairs."""

from __future__ import annotations

import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import kvql
from bench.measure import Figure, compare, seconds
from tests.servers import Server

PAIRS = 1_000_000
ROUNDS = 7


def shuffled(count: int, seed: int = 1) -> list[int]:
    numbers = list(range(count))
    random.Random(seed).shuffle(numbers)
    return numbers


@contextmanager
def _served(count: int) -> Iterator[tuple[Server, Any]]:
    """Run a server whose namespace ``bench`` contains ``count`` integers, inserted in random order."""
    with tempfile.TemporaryDirectory() as name:
        server = Server(Path(name)).start()
        try:
            with server.connect("bench") as connection:
                connection.executemany("PUT ? ?", ((f"key{i:07d}", i) for i in shuffled(count)))
                yield server, connection
        finally:
            server.stop()


def prefix() -> list[Figure]:
    """Read 100 keys by their prefix, from a namespace with a million pairs and from one with a thousand."""
    rounds: list[dict[str, float]] = [{} for _ in range(ROUNDS)]
    for size, label in ((PAIRS, "kvql"), (1_000, "the same among 1,000")):
        with _served(size) as (_, connection):
            # read all keys once before measuring, because the first read after a load also sorts them
            connection.execute("SHOW KEYS").fetchall()
            groups = [f"key{i:05d}%" for i in range(size // 100)]
            rng = random.Random(3)
            for n in range(ROUNDS):
                asked = rng.choices(groups, k=200)
                times = []
                for pattern in asked:
                    start = time.perf_counter()
                    rows = connection.execute("SELECT key, value WHERE key LIKE ?", [pattern]).fetchall()
                    times.append(time.perf_counter() - start)
                    assert len(rows) == 100
                rounds[n][label] = statistics.median(times) * 1e6
    return [compare(f"a prefix of 100 keys among {PAIRS:,}, p50", "µs", rounds, more_is_better=False)]


def where() -> list[Figure]:
    """Measure conditions of 1,000 and 5,000 terms: the time should grow only fivefold. Also measure a slow LIKE."""
    rounds, likes = [], []
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute("PUT a 1")
        connection.execute("PUT ? ?", ["long", "a" * 10_000])

        def like(pattern: str) -> None:
            connection.execute("SELECT key WHERE key = 'long' AND value LIKE ?", [pattern]).fetchall()

        for n in range(5):

            def ask(terms: int, n: int = n) -> float:
                text = "SELECT key WHERE " + " OR ".join(f"value = {i + n * 10_000}" for i in range(terms))
                return seconds(lambda: connection.execute(text).fetchall()) * 1000

            rounds.append({"kvql": ask(5_000), "1,000 terms": ask(1_000)})
            pattern = "%a%a%a%a%b" + "%" * n
            likes.append({"kvql": seconds(like, pattern) * 1000})
    return [
        compare("a flat WHERE of 5,000 terms, in process", "ms", rounds, more_is_better=False),
        compare("LIKE '%a%a%a%a%b' on 10,000 characters, in process", "ms", likes, more_is_better=False),
    ]


_READ = """
import resource, sys, kvql
con = kvql.connect(sys.argv[1], password=sys.argv[2], ca=sys.argv[3], autocommit=True)
con.execute("SELECT * FROM bench LIMIT 10").fetchall()
before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
n = sum(1 for _ in con.execute("SELECT * FROM bench"))
assert n == int(sys.argv[4]), n
print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before)
"""


def stream() -> list[Figure]:
    """Measure how much memory ``SELECT *`` over a million pairs needs in the server and the client."""
    from tests.servers import PASSWORD

    with _served(PAIRS) as (server, connection):
        assert server.process is not None
        connection.execute("SELECT * LIMIT 10").fetchall()
        _reset_peak(server.process.pid)
        before = _peak_bytes(server.process.pid)
        done = subprocess.run(
            [sys.executable, "-c", _READ, server.url, PASSWORD, str(server.ca), str(PAIRS)],
            check=True,
            capture_output=True,
            text=True,
        )
        grown = _peak_bytes(server.process.pid) - before
    mebibyte = 1024 * 1024
    return [
        Figure(f"SELECT * over {PAIRS:,} pairs: growth of the server", grown / mebibyte, "MiB"),
        Figure(f"SELECT * over {PAIRS:,} pairs: growth of the client", int(done.stdout) * 1024 / mebibyte, "MiB"),
    ]


def _reset_peak(pid: int) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def _peak_bytes(pid: int) -> int:
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith("VmHWM:"):
            return int(line.split()[1]) * 1024
    raise ValueError(f"process {pid} has no VmHWM")
