"""ROW=indexes: find JSON documents by indexed fields, and load documents into a namespace with indexes."""

from __future__ import annotations

import random
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import kvql
from bench.columns import DOCUMENTS, document
from bench.measure import Figure, compare, cpu_us
from kvql.values import Json

ASKED = 5_000
ROUNDS = 5
FIELDS = ("email", "total")


def measure() -> list[Figure]:
    """Compare look-ups with GET and with SQLite, which has indexes on the same fields. All run in this process."""
    import apsw

    choices = random.Random(1)
    pairs = [(f"order{number:07d}", document(number, choices)) for number in range(DOCUMENTS)]
    values = [(key, Json.parse(text)) for key, text in pairs]
    with tempfile.TemporaryDirectory() as name, kvql.connect(Path(name) / "store", autocommit=True) as connection:
        database = apsw.Connection(str(Path(name) / "peer.db"))
        database.execute("PRAGMA cache_size = -2000000")
        database.execute("CREATE TABLE orders(key TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID")

        def load(namespace: str) -> float:
            connection.execute(f"USE {namespace}")
            return cpu_us(lambda: connection.executemany("PUT ? ?", values), DOCUMENTS)

        def load_peer() -> None:
            with database:
                database.executemany("INSERT INTO orders VALUES (?, ?)", pairs)

        for namespace in ("plain", "orders"):
            connection.execute(f"CREATE NAMESPACE {namespace}")
        for field in FIELDS:
            unique = "UNIQUE" if field == "email" else ""
            connection.execute(f"CREATE {unique} INDEX ON orders ({field})")
            database.execute(f"CREATE {unique} INDEX by_{field} ON orders (json_extract(value, '$.{field}'))")
        loads = {"without indexes": load("plain"), "kvql": load("orders"), "sqlite": cpu_us(load_peer, DOCUMENTS)}

        def ask(where: Any, statement: str, asked: Sequence[str | int]) -> float:
            def run() -> None:
                for one in asked:
                    where.execute(statement, [one]).fetchall()

            return cpu_us(run, len(asked))

        found: list[dict[str, float]] = []
        top: list[dict[str, float]] = []
        for _ in range(ROUNDS):
            numbers = [choices.randrange(DOCUMENTS) for _ in range(ASKED)]
            emails = [f"user{number}@example.com" for number in numbers]
            found.append({
                "kvql": ask(connection, "SELECT * FROM orders WHERE email = ?", emails),
                "GET": ask(connection, "GET ?", [f"order{number:07d}" for number in numbers]),
                "sqlite": ask(database, "SELECT * FROM orders WHERE json_extract(value, '$.email') = ?", emails),
            })  # fmt: skip
            best = "SELECT key FROM orders ORDER BY {} DESC LIMIT ?"
            top.append({
                "kvql": ask(connection, best.format("total"), [10] * 500),
                "sqlite": ask(database, best.format("json_extract(value, '$.total')"), [10] * 500),
            })  # fmt: skip
        database.close()
    return [
        compare("one document by a unique index, in process", "µs", found, more_is_better=False),
        compare("the first 10 by an index, in process", "µs", top, more_is_better=False),
        compare("load a document into a namespace with two indexes", "µs", [loads], more_is_better=False),
    ]
