"""ROW=folders: measure what a program pays for a store that is not in its memory."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from bench.measure import Figure, compare

DOCUMENTS = 1_000_000
CAP_BYTES = 96 << 20
METHOD = (
    "CPU time and peak resident memory of whole processes; documents of 300 bytes, files in the page cache. The cap is "
    "RLIMIT_DATA, and the store under it has texts of 4,000 bytes."
)
_HEAD = """
import json, os, random, resource, sys, time
folder, count, found = sys.argv[1], int(sys.argv[2]), {}
def key(n): return f"k{n * 7919 % count:07d}"
def timed(name, work, each=1):
    before = time.process_time()
    work()
    found[name] = (time.process_time() - before) / each
def connect():
    import kvql
    return kvql.connect(folder, autocommit=True)
"""
_TAIL = """
peak = [line.split()[1] for line in open("/proc/self/status") if line.startswith("VmHWM")]
print(json.dumps(found | {"cpu": time.process_time(), "mb": int(peak[0]) / 1024}))
"""
FILL = """
with connect() as con:
    con.executemany("PUT ? ?", ((key(n), {"n": n, "city": f"c{n % 50}", "text": "x" * 260}) for n in range(count)))
"""
OPEN = """
with connect() as con:
    assert con.get(key(5))["n"] == 5
"""
CREATE_INDEX = """
with connect() as con:
    con.execute("CREATE INDEX ON main (n)")
"""
FIND = """
with connect() as con:
    assert con.execute("SELECT key WHERE n = 5").fetchall() == [(key(5),)]
"""
SHORT_PROGRAMS = """
for program in range(200):
    with connect() as con:
        con.executemany("UPSERT ? ?", [(key(10 + program * 100 + n), {"n": -1, "text": "y" * 260}) for n in range(100)])
"""
GETS = """
with connect() as con:
    keys = [key(n) for n in random.Random(1).sample(range(count), 5000)]
    con.get("other")
    for name in ("cold", "warm"):
        timed(name, lambda: list(map(con.get, keys)), len(keys) / 1e6)
"""
CAPPED = f"""
resource.setrlimit(resource.RLIMIT_DATA, ({CAP_BYTES}, {CAP_BYTES}))
with connect() as con:
    con.executemany("PUT ? ?", ((key(n), "x" * 4000) for n in range(count)))
    con.executemany("UPSERT ? ?", ((key(n), "y" * 4000) for n in range(0, count, 10)))
    assert sum(value[0] == "y" for value, in con.execute("SELECT value")) == count // 10
    con.execute("VACUUM")
found["store"] = sum(entry.stat().st_size for entry in os.scandir(folder)) / 2**20
"""


def _run(code: str, folder: Path, count: int) -> dict[str, float]:
    command = [sys.executable, "-c", _HEAD + code + _TAIL, str(folder), str(count)]
    found: dict[str, float] = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
    return found


def _figure(title: str, unit: str, peer: str, rounds: list[tuple[float, float]]) -> Figure:
    return compare(title, unit, [{"kvql": ours, peer: theirs} for ours, theirs in rounds], more_is_better=False)


def _opening(title: str, large: Path, small: Path, code: str = OPEN) -> list[Figure]:
    rounds = [(_run(code, large, DOCUMENTS), _run(code, small, 10_000)) for _ in range(3)]
    return [
        _figure(f"{title}: {what}", unit, "10,000 documents", [(ours[name], other[name]) for ours, other in rounds])
        for what, unit, name in (("CPU time", "s", "cpu"), ("memory", "MB", "mb"))
    ]


def measure() -> list[Figure]:
    with tempfile.TemporaryDirectory() as name:
        large, small, capped = (Path(name, each) for each in ("large", "small", "capped"))
        for folder, count in ((large, DOCUMENTS), (small, 10_000)):
            _run(FILL, folder, count)
        figures = _opening(f"open, GET and close, {DOCUMENTS:,} documents", large, small)
        _run(SHORT_PROGRAMS, large, DOCUMENTS)
        figures += _opening("the same after 20,000 writes by 200 programs", large, small)
        gets = [_run(GETS, large, DOCUMENTS) for _ in range(3)]
        figures.append(
            _figure("GET from the layers", "µs", "from memory", [(one["cold"], one["warm"]) for one in gets])
        )
        for folder, count in ((large, DOCUMENTS), (small, 10_000)):
            _run(CREATE_INDEX, folder, count)
        figures += _opening("open, find a pair by an index, and close", large, small, FIND)
        used = _run(CAPPED, capped, 110_000)
        title = f"load, change, scan and merge under a cap of {CAP_BYTES >> 20} MB: memory"
        return [*figures, _figure(title, "MB", "size of the store", [(used["mb"], used["store"])])]
