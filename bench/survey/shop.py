"""The tables of a small shop, and the SQL operations that several interfaces share."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import kvql
from bench.survey.runner import Call, Operation, Step

Row = tuple[Any, ...]
INSERT: Final = "INSERT INTO orders VALUES (?, ?, ?, ?, ?)"
UPSERT: Final = f"{INSERT} ON CONFLICT (id) DO UPDATE SET total = orders.total + excluded.total"
UPDATE: Final = "UPDATE orders SET total = total + 1 WHERE id = ?"
SELECT: Final = "SELECT * FROM orders WHERE id = ?"
SELECT_ALL: Final = "SELECT * FROM orders ORDER BY id"


def schema(size: int, *, for_sqlite: bool = False) -> str:
    """Return a script that creates ``size`` orders, ten for each customer, and an empty table of events."""
    serial = "integer" if for_sqlite else "serial"
    numbers = f"generate_series(0, {size - 1}) AS s (n)"
    if for_sqlite:
        numbers = f"(WITH s (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s LIMIT {size}) SELECT n FROM s)"
    return f"""
        CREATE TABLE customers (id integer PRIMARY KEY, email text NOT NULL UNIQUE, city text, referrer_id integer);
        CREATE TABLE orders (
            id integer PRIMARY KEY,
            customer_id integer NOT NULL REFERENCES customers (id),
            status text NOT NULL,
            total integer NOT NULL,
            note text
        );
        CREATE TABLE events (id {serial} PRIMARY KEY, kind text);
        INSERT INTO customers
            SELECT n, 'user' || n || '@example.com', 'city' || (n % 10), CASE WHEN n > 0 THEN (n - 1) / 3 END
            FROM {numbers} WHERE n < {size // 10};
        INSERT INTO orders
            SELECT n, n % {size // 10}, CASE WHEN n % 7 = 0 THEN 'open' ELSE 'paid' END, n * 31 % 997, 'order ' || n
            FROM {numbers};
        CREATE INDEX orders_customer ON orders (customer_id);
        CREATE INDEX customers_referrer ON customers (referrer_id);
    """


@dataclass(frozen=True)
class Sql:
    """A DB-API connection in autocommit mode, which hides the differences between the drivers."""

    connection: Any
    placeholder: str = "?"

    def run(self, text: str, parameters: Sequence[object] = ()) -> list[Row]:
        """Run a statement, and return its rows if it has any."""
        cursor = self.connection.execute(text.replace("?", self.placeholder), parameters)
        return [] if cursor.description is None else list(cursor.fetchall())

    def many(self, text: str, rows: Iterable[Sequence[object]]) -> None:
        """Run ``executemany`` in one transaction."""
        with self.transaction():
            self.connection.cursor().executemany(text.replace("?", self.placeholder), rows)

    def script(self, statements: Iterable[str]) -> None:
        """Send statements as one text, in one transaction."""
        send = getattr(self.connection, "executescript", self.connection.execute)
        send(transaction_text(statements))

    @contextmanager
    def transaction(self, end: str = "COMMIT") -> Iterator[None]:
        self.connection.execute("BEGIN")
        yield
        self.connection.execute(end)


def transaction_text(statements: Iterable[str]) -> str:
    return ";\n".join(["BEGIN", *statements, "COMMIT;"])


def connect_sqlite(path: Path, **options: Any) -> sqlite3.Connection:
    """Open a SQLite database that is as durable and as strict as KVQL."""
    connection: sqlite3.Connection = sqlite3.connect(path, **options)
    connection.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON")
    return connection


@contextmanager
def open_kvql(folder: Path, name: str = "shop") -> Iterator[Sql]:
    with kvql.connect(str(folder / name), autocommit=True) as connection:
        yield Sql(connection)


@contextmanager
def open_sqlite(folder: Path, name: str = "shop") -> Iterator[Sql]:
    with closing(connect_sqlite(folder / name, isolation_level=None)) as connection:
        yield Sql(connection)


def load_kvql(folder: Path, size: int) -> None:
    with open_kvql(folder) as db:
        db.connection.executescript(schema(size))


def load_sqlite(folder: Path, size: int) -> None:
    with open_sqlite(folder) as db:
        db.connection.executescript(schema(size, for_sqlite=True))


def contents(db: Sql) -> object:
    """Return a fingerprint of the tables that operations change."""
    orders = db.run("SELECT status, count(*), sum(id), sum(total), sum(length(note)) FROM orders GROUP BY 1 ORDER BY 1")
    return orders, db.run("SELECT count(*) FROM events")


def order(order_id: int) -> Row:
    return (order_id, order_id % 10, "new", order_id % 997, f"order {order_id}")


def literal_inserts(step: Step) -> list[str]:
    return [f"INSERT INTO orders VALUES {order(order_id)}" for order_id in step.new_ids(step.size // 10)]


def literal_updates(step: Step) -> list[str]:
    return [f"UPDATE orders SET total = {step.number + n} WHERE id = {n}" for n in step.ids(step.size // 10)]


def statement(text: str, parameters: Callable[[Step], Sequence[object]] = lambda step: ()) -> Call:
    """Return a call that runs one statement."""
    return lambda db, step: db.run(text, parameters(step))


def scan(name: str, text: str, parameters: Callable[[Step], Sequence[object]] = lambda step: ()) -> Operation:
    """Return an operation that runs a statement over a whole table a few times."""
    return Operation(name, statement(text, parameters), calls=3, linear=True)


def batch(name: str, call: Call) -> Operation:
    """Return an operation that makes one call, whose work is in proportion to the size."""
    return Operation(name, call, calls=1, linear=True)


def by_id(step: Step) -> list[int]:
    return [step.id]


def by_customer(step: Step) -> list[int]:
    return [step.id % (step.size // 10)]


def select_list(db: Sql, step: Step) -> list[Row]:
    ids = step.ids(2 + step.number)
    placeholders = ", ".join("?" * len(ids))
    return db.run(f"SELECT id, total FROM orders WHERE id IN ({placeholders}) ORDER BY id", ids)


def select_with_new_text(db: Sql, step: Step) -> list[Row]:
    text = f"SELECT id, total AS total_{step.number} FROM orders WHERE customer_id = ? AND total > 9 ORDER BY id"
    return db.run(text, by_customer(step))


def checkout(db: Sql, step: Step) -> list[Row]:
    with db.transaction():
        rows = db.run(SELECT, [step.id])
        db.run(UPDATE, [step.id])
        db.run(INSERT, order(step.size + step.number))
    return rows


CUSTOMER_ORDERS: Final = """
    SELECT c.email, o.id, o.total FROM customers c JOIN orders o ON o.customer_id = c.id WHERE c.id = ? ORDER BY o.id
"""
STATEMENTS: Final = (
    Operation("select by key", statement(SELECT, by_id)),
    Operation("select by a literal key", lambda db, s: db.run(f"SELECT * FROM orders WHERE id = {s.id}")),
    Operation("join for one customer", statement(CUSTOMER_ORDERS, by_customer), calls=50),
    Operation("insert a row", statement(INSERT, lambda s: order(s.size + s.number)), calls=50),
    Operation("update by key", statement(UPDATE, by_id), calls=50),
    scan("fetch a whole table", SELECT_ALL),
    scan("group by", "SELECT status, count(*), sum(total) FROM orders GROUP BY status ORDER BY status"),
    batch("script of inserts", lambda db, s: db.script(literal_inserts(s))),
)
"""The operations for every SQL interface. They need no state between requests."""
DRIVER_CALLS: Final = (
    Operation("IN list of a new length", select_list, calls=20),
    Operation("query with a new text", select_with_new_text, calls=20),
    Operation("short transaction", checkout, calls=30),
    scan("page by OFFSET", f"{SELECT_ALL} LIMIT 20 OFFSET ?", lambda s: [s.size // 2 + 20 * s.number]),
    batch("executemany of inserts", lambda db, s: db.many(INSERT, map(order, s.new_ids(s.size // 10)))),
    batch("executemany of upserts", lambda db, s: db.many(UPSERT, map(order, s.ids(s.size // 20)))),
)
"""The further operations for every interface that has a DB-API driver."""
