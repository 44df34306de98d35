"""Compare RENAME PREFIX with the equivalent INSERT … SELECT and DELETE (ROW=rename).

``KVQL_BENCH_KEYS`` sets the number of keys.
"""

from __future__ import annotations

import os
import shutil
import tempfile
import time
from contextlib import closing
from pathlib import Path

import kvql
from bench.measure import Figure, compare

KEYS = int(os.environ.get("KVQL_BENCH_KEYS", "1000000"))
METHOD = "CPU time in an embedded on-disk store, including the commits and closing the store."
_SCRIPTS = {
    "kvql": ["RENAME PREFIX 'old:' TO 'new:'"],
    "INSERT and DELETE": [
        "INSERT INTO main SELECT 'new:' || substr(key, 5), value FROM main WHERE key ^= 'old:'",
        "DELETE FROM main WHERE key ^= 'old:'",
    ],
}


def _cpu_s(original: Path, statements: list[str]) -> float:
    store = shutil.copytree(original, original.with_name("copy"))
    with closing(kvql.connect(store, autocommit=True)) as connection:
        started = time.process_time()
        for statement in statements:
            assert connection.execute(statement).rowcount == KEYS
    spent = time.process_time() - started
    shutil.rmtree(store)
    return spent


def measure() -> list[Figure]:
    with tempfile.TemporaryDirectory() as folder:
        original = Path(folder) / "original"
        with closing(kvql.connect(original, autocommit=True)) as connection:
            connection.execute(
                f"INSERT INTO main SELECT 'old:' || n, 'value ' || n FROM generate_series(1, {KEYS}) AS n"
            )
        rounds = [{name: _cpu_s(original, script) for name, script in _SCRIPTS.items()} for _ in range(3)]
    return [compare(f"rename a prefix of {KEYS:,} keys", "s", rounds, more_is_better=False)]
