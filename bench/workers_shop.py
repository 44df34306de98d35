"""The application of the benchmark ``workers``: orders and a job queue, in KVQL and in SQLite."""

from __future__ import annotations

import json
import sqlite3
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import kvql

_REPORT: Final = """
    SELECT {customer}, count(DISTINCT {ref}), sum({total}), max(upper({note}))
    FROM orders GROUP BY 1 ORDER BY 3 DESC LIMIT 10
"""
_FIELDS: Final = ("customer", "ref", "total", "note")


def key(number: int) -> str:
    return f"o{number:08d}"


def order(number: int, documents: int) -> dict[str, Any]:
    """Return a document of about 400 bytes. Each customer has about ten of them."""
    return {
        "ref": f"ref-{number * 7919 % documents:08d}",
        "customer": number * 31 % (documents // 10),
        "total": number % 997,
        "items": [{"sku": f"sku-{(number + line) % 5000:04d}", "count": line} for line in range(1, 4)],
        "note": f"leave it at door {number % 1000:03d}; " * 10,
    }


class KvqlShop:
    def __init__(self, path: Path) -> None:
        self._orders = kvql.open(path, namespace="orders")
        self._jobs = self._orders.queue("jobs")

    def fill(self, documents: int) -> None:
        with self._orders.connection() as con:
            con.executemany("PUT ? ?", ((key(number), order(number, documents)) for number in range(documents)))

    def get(self, name: str) -> object:
        return self._orders[name]

    def with_prefix(self, prefix: str) -> object:
        return list(self._orders.items(prefix=prefix))

    def find(self, customer: int) -> object:
        return list(self._orders.find("customer = ?", [customer]))

    def replace(self, number: int, documents: int) -> None:
        self._orders[key(number)] = order(number, documents)

    def push_job(self) -> None:
        self._jobs.push("send the invoice")

    def run_job(self) -> None:
        if (job := self._jobs.take(lease=600)) is not None:
            job.done()

    def retrying(self, write: Callable[[], None]) -> None:
        """Repeat a write after a lock timeout, so that the whole wait is measured."""
        while True:
            try:
                return write()
            except kvql.Error as e:
                if e.sqlstate != "55P03":
                    raise

    def report(self) -> None:
        with self._orders.connection() as con:
            con.execute(_REPORT.format_map({field: field for field in _FIELDS})).fetchall()

    def create_index(self, field: str) -> None:
        with self._orders.connection() as con:
            con.execute(f"CREATE INDEX ON orders ({field})")

    def update_before(self, end: str) -> None:
        with self._orders.connection() as con:
            con.execute("UPDATE orders SET total = total + 1 WHERE key < ?", [end])

    def close(self) -> None:
        self._orders.close()


class SqliteShop(threading.local):
    """Each thread gets its own connection."""

    def __init__(self, path: Path) -> None:
        self._con = sqlite3.connect(path, timeout=600, isolation_level=None)
        self._con.execute("PRAGMA synchronous = FULL")

    def fill(self, documents: int) -> None:
        self._con.execute("CREATE TABLE orders (key TEXT PRIMARY KEY, value TEXT)")
        self._con.execute("CREATE TABLE jobs (id INTEGER PRIMARY KEY, value TEXT, taken INTEGER DEFAULT 0)")
        rows = ((key(number), json.dumps(order(number, documents))) for number in range(documents))
        self._con.execute("BEGIN")
        self._con.executemany("INSERT INTO orders VALUES (?, ?)", rows)
        self._con.execute("COMMIT")
        self._con.execute("PRAGMA journal_mode = wal")

    def _select(self, condition: str, *parameters: object) -> object:
        rows = self._con.execute(f"SELECT key, value FROM orders WHERE {condition}", parameters)
        return [(name, json.loads(value)) for name, value in rows]

    def get(self, name: str) -> object:
        return self._select("key = ?", name)

    def with_prefix(self, prefix: str) -> object:
        return self._select("key >= ? AND key < ?", prefix, prefix + "~")

    def find(self, customer: int) -> object:
        return self._select("value ->> 'customer' = ?", customer)

    def replace(self, number: int, documents: int) -> None:
        self._con.execute("REPLACE INTO orders VALUES (?, ?)", [key(number), json.dumps(order(number, documents))])

    def push_job(self) -> None:
        self._con.execute("INSERT INTO jobs (value) VALUES ('send the invoice')")

    def run_job(self) -> None:
        take = "UPDATE jobs SET taken = 1 WHERE id = (SELECT min(id) FROM jobs WHERE NOT taken) RETURNING id"
        for job in self._con.execute(take).fetchall():
            self._con.execute("DELETE FROM jobs WHERE id = ?", job)

    def retrying(self, write: Callable[[], None]) -> None:
        """SQLite retries by itself until the connection's timeout."""
        write()

    def report(self) -> None:
        self._con.execute(_REPORT.format_map({field: f"value ->> '{field}'" for field in _FIELDS})).fetchall()

    def create_index(self, field: str) -> None:
        self._con.execute(f"CREATE INDEX by_{field} ON orders (value ->> '{field}')")

    def update_before(self, end: str) -> None:
        change = "json_set(value, '$.total', (value ->> 'total') + 1)"
        self._con.execute(f"UPDATE orders SET value = {change} WHERE key < ?", [end])

    def close(self) -> None:
        self._con.close()


Shop = KvqlShop | SqliteShop
