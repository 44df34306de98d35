"""ROW=processes, memory: measure a store in the same process, without a network."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from bench import peers
from bench.measure import Figure, compare

PAIRS = 1_000_000

INCREMENT = """
import sqlite3, sys, time, kvql
if sys.argv[1] == "kvql":
    con, text = kvql.connect(sys.argv[2], autocommit=True), "UPSERT n (coalesce(value, 0) + 1)"
else:
    con = sqlite3.connect(sys.argv[2], isolation_level=None, timeout=60)
    con.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL")
    con.execute("CREATE TABLE IF NOT EXISTS kv(k TEXT PRIMARY KEY, v) WITHOUT ROWID")
    text = "INSERT INTO kv VALUES('n', 1) ON CONFLICT DO UPDATE SET v = v + 1"
con.execute(text)
print(flush=True)
input()
count, ends = 0, time.monotonic() + 1
while time.monotonic() < ends:
    con.execute(text)
    count += 1
print(count)
con.close()
"""


def processes() -> list[Figure]:
    """Let four processes increment one key for a second."""

    def rate(database: str) -> float:
        with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
            command, pipes = [sys.executable, "-c", INCREMENT, database, f"{name}/store"], []
            for _ in range(4):
                process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
                assert process.stdin is not None and process.stdout is not None
                process.stdout.readline()
                pipes.append((process.stdin, process.stdout))
            for start, _ in pipes:
                os.write(start.fileno(), b"\n")
            return sum(int(result.readline()) for _, result in pipes)

    rounds = [{database: rate(database) for database in ("kvql", "sqlite3")} for _ in range(3)]
    return [compare("durable increments by 4 processes", "operations/s", rounds, more_is_better=True)]


# These scripts open stores. They run in separate processes, so that only their memory is measured.
FILL = """
import sys, kvql
with kvql.connect(sys.argv[1], autocommit=True) as con:
    pairs = ((f"key{i:09d}", i if sys.argv[3] == "int" else f"{i:0100d}") for i in range(int(sys.argv[2])))
    con.executemany("PUT ? ?", pairs)
"""
OPEN = """
import sys, json, kvql, gc
import kvql_server.frontends.local, kvql_server.engines.hashtable
base = [l for l in open("/proc/self/status") if l.startswith("VmRSS")][0].split()[1]
con = kvql.connect(sys.argv[1], autocommit=True)
(found,) = con.execute("GET key000000001").fetchall()
store = con._client._transport._store._shared.engine._store
table = store.tables["main"]
# An embedded store loads a large table only once as many pairs have been read as the table contains.
table.in_layers.read = table.live
store.want(table)
while store.resident.load_page(table):
    pass
assert len(table.entries) == int(sys.argv[2]), "the table was not loaded"
rss = [l for l in open("/proc/self/status") if l.startswith("VmRSS")][0].split()[1]
((count,),) = con.execute("COUNT").fetchall()
print(json.dumps([(int(rss) - int(base)) * 1024, count]))
con.close()
"""


def _fill(folder: Path, kind: str) -> None:
    subprocess.run([sys.executable, "-c", FILL, str(folder), str(PAIRS), kind], check=True)


def _open(folder: Path) -> int:
    """Open a store. Return the bytes of memory that its loaded pairs use."""
    command = [sys.executable, "-c", OPEN, str(folder), str(PAIRS)]
    done = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True)
    size, count = json.loads(done.stdout)
    assert count == PAIRS, count
    return int(size)


def _redis_filled(folder: Path, kind: str) -> int:
    """Fill a redis, and return the bytes of memory that its pairs use."""
    with peers.redis(folder, "--save", "", "--appendonly", "no") as server:
        before = server.rss_bytes()
        values = (str(i) if kind == "int" else f"{i:0100d}" for i in range(PAIRS))
        file = folder / "pairs.resp"
        file.write_bytes(b"".join(peers.resp((f"key{i:09d}", v) for i, v in enumerate(values))))
        server.pipe(file)
        file.unlink()
        return server.rss_bytes() - before


def memory() -> list[Figure]:
    """Measure the memory for each pair, with integers of 8 bytes and texts of 100 bytes."""
    out = []
    for kind, name in (("int", "8-byte integers"), ("text", "texts of 100 bytes")):
        with tempfile.TemporaryDirectory() as folder:
            ours, theirs = Path(folder) / "ours", Path(folder) / "theirs"
            theirs.mkdir()
            _fill(ours, kind)
            sizes = {"kvql": _open(ours) / PAIRS, "redis": _redis_filled(theirs, kind) / PAIRS}
        out.append(compare(f"memory a pair, {name}", "B", [sizes], more_is_better=False))
    return out
