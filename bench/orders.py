"""ROW=orders: import a CSV file into a table with a primary key and an index, and then update all its rows."""

from __future__ import annotations

import csv
import random
import sqlite3
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path

import kvql
from bench.imports import used
from bench.measure import Figure, compare
from tests.golden.harness import KVQL

ROWS = 200_000
ROUNDS = 3
METHOD = (
    "CPU time of whole commands, with a store in a folder. The table has nine columns, a primary key and one index. "
    "SQLite runs in its shell, with a file and its default settings."
)
TABLE = (
    "CREATE TABLE orders (id integer PRIMARY KEY, customer integer NOT NULL, city text, status text, "
    "total numeric(10, 2), quantity integer, day text, paid boolean, note text); "
    "CREATE INDEX orders_customer ON orders (customer)"
)
UPDATE = "UPDATE orders SET quantity = quantity + 1"
SUMMARY = "SELECT count(*), sum(quantity * customer) FROM orders"


def write_orders(path: Path) -> None:
    choices = random.Random(1)
    cities = ["Ulm", "Bonn", "Gent", "Köln", "Zürich", "Lyon"]
    with path.open("w", encoding="utf-8", newline="") as file:
        table = csv.writer(file, lineterminator="\n")
        table.writerow(["id", "customer", "city", "status", "total", "quantity", "day", "paid", "note"])
        for number in range(ROWS):
            total = f"{choices.random() * 2000:.2f}"
            day = f"2025-{choices.randint(1, 12):02}-{choices.randint(1, 28):02}"
            note = f"leave at door, ref {choices.randrange(10**7)}" if number % 3 else ""
            status, paid = choices.choice([("done", "true"), ("open", "false")])
            customer = choices.randrange(ROWS // 20)
            table.writerow([number, customer, choices.choice(cities), status, total, number % 12, day, paid, note])


def _round(folder: Path, number: int) -> dict[str, dict[str, float]]:
    """Return the CPU seconds of both programs for each task."""
    store = folder / f"store{number}"
    database = folder / f"{number}.db"
    subprocess.run([KVQL, store, "--create", "-c", TABLE], capture_output=True, check=True)
    subprocess.run(["sqlite3", database, TABLE], check=True)
    tasks = {
        "IMPORT": ("IMPORT FROM 'orders.csv' INTO orders", ".import --csv --skip 1 orders.csv orders"),
        "UPDATE": (UPDATE, UPDATE),
    }
    times = {
        task: {
            "kvql": used(folder, KVQL, store, "-c", ours)[0],
            "sqlite3": used(folder, "sqlite3", database, theirs)[0],
        }
        for task, (ours, theirs) in tasks.items()
    }
    with kvql.connect(store) as connection, closing(sqlite3.connect(database)) as peer:
        assert connection.execute(SUMMARY).fetchall() == peer.execute(SUMMARY).fetchall()
    return times


def measure() -> list[Figure]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        write_orders(folder / "orders.csv")
        rounds = [_round(folder, number) for number in range(ROUNDS)]
    titles = {"IMPORT": f"IMPORT of {ROWS:,} rows into a table", "UPDATE": f"UPDATE of all {ROWS:,} rows"}
    return [
        compare(title, "CPU s", [times[task] for times in rounds], more_is_better=False)
        for task, title in titles.items()
    ]
