"""ROW=timeline: measure SHOW HISTORY in a long history, and the cost of recording the statements."""

from __future__ import annotations

import statistics
import tempfile
from contextlib import nullcontext
from functools import partial
from itertools import count
from typing import Any
from unittest import mock

import kvql
from bench.measure import Figure, compare, cpu_us

METHOD = "CPU time, in a folder. A first query follows the opening of the store; its modules are loaded already."
NEWEST = "SHOW HISTORY LIMIT 20"
WRITES = {
    "a repeated UPSERT": "UPSERT a 1",
    "a repeated UPDATE": "UPDATE t SET n = n + 1 WHERE id = 0",
    "an UPDATE of a new shape": "UPDATE t AS t{0} SET n = n + 1 WHERE id = 0",
    "an INSERT of a new shape": "INSERT INTO t AS t{0} (id, n) VALUES ({0}, 1)",
}


def _listing(commits: int) -> list[dict[str, float]]:
    rounds = []
    with tempfile.TemporaryDirectory() as folder:
        with kvql.connect(folder, autocommit=True) as con:
            con.executemany("PUT ? ?", ((f"k{number:07}", number) for number in range(commits)))
            _list(con)
        for _ in range(3):
            with kvql.connect(folder, autocommit=True) as con:
                rounds.append({kind: cpu_us(partial(_list, con)) for kind in ("first", "warm")})
    return rounds


def _list(con: Any) -> None:
    assert len(con.execute(NEWEST).fetchall()) == 20


def _writing(text: str) -> dict[str, float]:
    """Write to two stores in turn, so that both meet the same load of the machine."""
    off = mock.patch("kvql_server.sql.history.statement_text.recorded", lambda call: "")
    times: dict[str, list[float]] = {"kvql": [], "without its text": []}
    numbers = count(1)
    with tempfile.TemporaryDirectory() as folder:
        stores = {name: kvql.connect(f"{folder}/{name}", autocommit=True) for name in times}
        for con in stores.values():
            con.executescript("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (0, 0)")
        for name, con in [*stores.items()] * 10:
            with nullcontext() if name == "kvql" else off:
                times[name] += [cpu_us(partial(con.execute, text.format(next(numbers)))) for _ in range(20)]
        for con in stores.values():
            con.close()
    return {name: statistics.median(own) for name, own in times.items()}


def measure() -> list[Figure]:
    figures = []
    pairs = list(zip(_listing(1_000_000), _listing(1_000), strict=True))
    for kind in ("first", "warm"):
        rounds = [{"kvql": long[kind], "of a thousand": short[kind]} for long, short in pairs]
        figures.append(compare(f"the newest 20 of a million commits, {kind}", "µs", rounds, more_is_better=False))
    for name, text in WRITES.items():
        figures.append(compare(name, "µs", [_writing(text) for _ in range(3)], more_is_better=False))
    return figures
