"""ROW=long_history: questions about one key after a million changes of others, against a first SELECT by key."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile

import kvql
from bench.measure import Figure, compare

PAIRS = 50_000
ROUNDS = 3
SELECT = "SELECT n FROM docs WHERE key = 'k25000x'"
QUESTIONS = {
    "HISTORY OF": "SELECT n FROM HISTORY OF docs WHERE key = 'k25000x'",
    "AS OF": "SELECT n FROM docs AS OF REVISION {revision} WHERE key = 'k25000x'",
}
METHOD = "whole programs on a folder, with 32 MB for pairs. The key has changed before and after all other changes."
ASK = """
import json, sys, time, kvql
with kvql.connect(sys.argv[1], autocommit=True) as con:
    assert con.execute(sys.argv[2]).fetchall()
peak = next(int(line.split()[1]) for line in open("/proc/self/status") if line.startswith("VmHWM"))
print(json.dumps({"ms": time.process_time() * 1000, "MiB": peak / 1024}))
"""


def _fill(folder: str, changes: int) -> int:
    """Make the store, and return a revision before the changes."""
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("CREATE NAMESPACE docs")
        value = "json_build_object('n', i, 'text', repeat('x', 200))"
        con.execute(f"INSERT INTO docs SELECT 'k' || i, {value} FROM generate_series(1, {PAIRS}) i")
        con.execute("INSERT INTO docs VALUES ('k25000x', ?)", [{"n": 1}])
        revision = con.last_revision or 0
        for _ in range(changes // PAIRS):
            con.execute("UPDATE docs SET n = n + 1 WHERE key <> 'k25000x'")
        con.execute("UPDATE docs SET n = 2 WHERE key = 'k25000x'")
    return revision


def _ask(folder: str, question: str) -> dict[str, float]:
    environment = os.environ | {"KVQL_MEMORY_BYTES": "32MB"}
    output = subprocess.check_output([sys.executable, "-c", ASK, folder, question], env=environment)
    return dict(json.loads(output))


def measure(changes: int = 1_000_000) -> list[Figure]:
    figures = []
    with tempfile.TemporaryDirectory() as folder:
        revision = _fill(folder, changes)
        for name, question in QUESTIONS.items():
            runs = [(_ask(folder, question.format(revision=revision)), _ask(folder, SELECT)) for _ in range(ROUNDS)]
            for unit, what in (("ms", "CPU time"), ("MiB", "memory")):
                rounds = [{"kvql": own[unit], "SELECT": peer[unit]} for own, peer in runs]
                figures.append(compare(f"{name} one key, {what}", unit, rounds, more_is_better=False))
    return figures
