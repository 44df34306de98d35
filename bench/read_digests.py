"""Measure what read digests cost, and how exact they are: ``python -m bench.read_digests OTHER_PYTHON``.

``OTHER_PYTHON`` is the interpreter of an environment with another release, such as 0.7.0, which has no digests. Each
workload runs in a folder, alternately under both releases. The times are CPU times, and medians of the rounds.
"""

from __future__ import annotations

import json
import random
import statistics
import subprocess
import sys
import tempfile
import time
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Any

import kvql

PRODUCTS = 1_000
COUNT = 3_000
ROUNDS = 5
_TABLES = f"""
CREATE TABLE products (id integer PRIMARY KEY, price integer, stock integer);
CREATE TABLE orders (id integer PRIMARY KEY, product integer, total integer);
INSERT INTO products SELECT n, 5, 1000000 FROM generate_series(1, {PRODUCTS}) AS n;
INSERT INTO main SELECT 'p' || n, jsonb_build_object('price', 5) FROM generate_series(1, {PRODUCTS}) AS n
"""
_PRICE = "SELECT price FROM products WHERE id = ?"
_ORDER = "INSERT INTO orders VALUES (?, ?, ?)"


def _purchase(con: Any, store: Any, number: int, product: int) -> None:
    con.execute("BEGIN")
    [(price,)] = con.execute(_PRICE, [product]).fetchall()
    con.execute(_ORDER, [number, product, price])
    con.execute("COMMIT")


def _sale(con: Any, store: Any, number: int, product: int) -> None:
    con.execute("BEGIN")
    [(stock,)] = con.execute("SELECT stock FROM products WHERE id = ?", [product]).fetchall()
    con.execute("UPDATE products SET stock = ? WHERE id = ?", [stock - 1, product])
    con.execute("COMMIT")


def _purchase_with_dict(con: Any, store: Any, number: int, product: int) -> None:
    with store.transaction():
        store[f"order{number}"] = {"product": product, "total": store[f"p{product}"]["price"]}


def _single_statements(con: Any, store: Any, number: int, product: int) -> None:
    [(price,)] = con.execute(_PRICE, [product]).fetchall()
    con.execute(_ORDER, [number, product, price])


WORKLOADS: dict[str, Callable[[Any, Any, int, int], None]] = {
    "read a row, insert into another table": _purchase,
    "read a row, update it": _sale,
    "read and write with the dict": _purchase_with_dict,
    "SELECT and INSERT outside a transaction": _single_statements,
}


def _history_bytes(folder: str) -> int:
    return sum([path.stat().st_size for path in Path(folder).glob("history-*")])


def _costs(name: str) -> tuple[float, float]:
    """Return the microseconds and the bytes of history for each repetition of a workload."""
    choose = random.Random(1).randint
    with tempfile.TemporaryDirectory() as folder, kvql.connect(folder, autocommit=True) as con:
        con.executescript(_TABLES)
        with kvql.open(folder) as store:
            for number in range(50):  # prepare the statements
                WORKLOADS[name](con, store, COUNT + number, 1)
            con.execute("VACUUM")
            before = _history_bytes(folder)
            began = time.process_time()
            for number in range(COUNT):
                WORKLOADS[name](con, store, number, choose(1, PRODUCTS))
            con.execute("VACUUM")
            took = time.process_time() - began
        return took / COUNT * 1e6, (_history_bytes(folder) - before) / COUNT


def _exactness() -> str:
    choose = random.Random(2).randint
    with tempfile.TemporaryDirectory() as folder, kvql.connect(folder, autocommit=True) as con:
        con.executescript(_TABLES)
        con.execute("UPDATE products SET price = 1 WHERE id % 2 = 0")
        mistake = con.last_revision
        readers = set()
        for number in range(COUNT):
            _purchase(con, None, number, product := choose(1, PRODUCTS))
            if product % 2 == 0:
                readers.add(con.last_revision)
        began = time.process_time()
        with warnings.catch_warnings(action="ignore"):
            hint = con.execute(f"RESTORE REVISION {mistake}").notices[0].hint
        took = time.process_time() - began
        found = {row[0] for row in con.execute(str(hint))}
    others = f"{len(found - readers)} of {COUNT - len(readers)} others"
    return f"reported: {len(found & readers)} of {len(readers)} readers, and {others}; the undo took {took:.2f} s"


def _measured(python: str, name: str) -> list[float]:
    # -P keeps this checkout's package out of the other release's path
    done = subprocess.run([python, "-P", __file__, "--costs", name], check=True, capture_output=True, text=True)
    costs: list[float] = json.loads(done.stdout)
    return costs


def main(other: str) -> None:
    for name in WORKLOADS:
        rounds = [(_measured(sys.executable, name), _measured(other, name)) for _ in range(ROUNDS)]
        ratio = statistics.median([own[0] / others[0] for own, others in rounds])
        own_us = statistics.median([own[0] for own, _ in rounds])
        (_, own_bytes), (_, other_bytes) = rounds[0]
        print(f"{name}: {own_us:.0f} µs, {ratio:.2f} times as long; {own_bytes:.1f} bytes instead of {other_bytes:.1f}")
    print(_exactness())


if __name__ == "__main__":
    if sys.argv[1] == "--costs":
        print(json.dumps(_costs(sys.argv[2])))
    else:
        main(sys.argv[1])
