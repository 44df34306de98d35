"""ROW=tables: load and update rows with a primary and a foreign key."""

from __future__ import annotations

import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any

import kvql
from bench.measure import Figure, compare, cpu_us

ROWS, PARENTS, ROUNDS = 100_000, 1_000, 3
METHOD = (
    "CPU time in process, in a folder. A load is one executemany and its COMMIT, with 1,000 parents. SQLite has a file "
    "and foreign_keys=ON. KVQL always indexes a foreign key; SQLite is measured with and without such an index."
)
KEYS = "CREATE TABLE orders (id INTEGER PRIMARY KEY, buyer INTEGER REFERENCES users (id), item TEXT)"
PLAIN = "CREATE TABLE orders (id INTEGER, buyer INTEGER, item TEXT)"


def _load(connection: Any, count: int, *definitions: str) -> float:
    for statement in ("PRAGMA foreign_keys = ON", "CREATE TABLE users (id INTEGER PRIMARY KEY)", *definitions):
        connection.execute(statement)
    connection.executemany("INSERT INTO users VALUES (?)", [(number,) for number in range(PARENTS)])
    connection.commit()
    rows = [(number, number * 7 % PARENTS, f"item {number}") for number in range(count)]

    def load() -> None:
        connection.executemany("INSERT INTO orders VALUES (?, ?, ?)", rows)
        connection.commit()

    return cpu_us(load, count)


def _update(folder: Path) -> float:
    with kvql.connect(folder, autocommit=True) as connection:
        return cpu_us(lambda: connection.execute("UPDATE orders SET item = item || '!'"), ROWS)


def measure() -> list[Figure]:
    loads: list[dict[str, float]] = []
    updates = []
    for _ in range(ROUNDS):
        loads.append({})
        with tempfile.TemporaryDirectory() as folder:
            for name, connect, count, *definitions in (
                ("kvql", kvql.connect, ROWS, KEYS),
                ("sqlite", sqlite3.connect, ROWS, KEYS),
                ("sqlite with an index", sqlite3.connect, ROWS, KEYS, "CREATE INDEX by_buyer ON orders (buyer)"),
                ("a tenth of the rows", kvql.connect, ROWS // 10, KEYS),
                ("without constraints", kvql.connect, ROWS, PLAIN),
            ):
                with closing(connect(Path(folder, name))) as connection:
                    loads[-1][name] = _load(connection, count, *definitions)
            updates.append({name: _update(Path(folder, name)) for name in ("kvql", "without constraints")})
    return [
        compare("load one of 100,000 rows with a primary and a foreign key", "µs", loads, more_is_better=False),
        compare("UPDATE of all these rows, for each", "µs", updates, more_is_better=False),
    ]
