"""ROW=inprocess: compare short statements with parameters in a folder with sqlite3 and the module ``json``."""

from __future__ import annotations

import itertools
import json
import random
import re
import sqlite3
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import kvql
from bench.measure import Figure, compare, cpu_us, mean_of

ROUNDS, CALLS, USERS = 9, 300, 5_000
_numbers = itertools.count(10 * USERS)
_random = random.Random(1)


def _user() -> str:
    return f"u{_random.randrange(USERS):05}"


def _order() -> str:
    return f"o{_random.randrange(4 * USERS):06}"


def _document() -> dict[str, object]:
    return {"name": "Ann", "visits": next(_numbers), "city": "Ulm", "tags": ["new", "vip"]}


class Case(NamedTuple):
    """A statement for both databases. In that of SQLite, ``v.name`` stands for ``v ->> 'name'``."""

    title: str
    ours: str
    theirs: str
    parameters: Callable[[], tuple[Any, ...]]
    together: int = 0
    """The number of executions in one transaction, or 0 for autocommit."""


FIRST = [
    Case("`con.get(key)`", "", "SELECT v FROM main WHERE k = ?", lambda: (_user(),)),
    Case("SELECT by key", "SELECT value WHERE key = ?", "SELECT v FROM main WHERE k = ?", lambda: (_user(),)),
    Case("a durable UPSERT", "UPSERT ? ?", "REPLACE INTO main VALUES (?, ?)", lambda: (_user(), _document())),
]
OTHERS = [
    Case("GET", "GET ?", "SELECT k, v FROM main WHERE k = ?", lambda: (_user(),)),
    Case(
        "two fields by key",
        "SELECT name, city FROM main WHERE key = ?",
        "SELECT v.name, v.city FROM main WHERE k = ?",
        lambda: (_user(),),
    ),
    Case(
        "three keys",
        "SELECT key, value FROM main WHERE key IN (?, ?, ?)",
        "SELECT k, v FROM main WHERE k IN (?, ?, ?)",
        lambda: (_user(), _user(), _user()),
    ),
    Case(
        "look-up in an index",
        "SELECT key, value FROM orders WHERE buyer = ?",
        "SELECT k, v FROM orders WHERE v.buyer = ?",
        lambda: (_user(),),
    ),
    Case(
        "the first 5 of a range of an index",
        "SELECT key FROM orders WHERE total > ? ORDER BY total LIMIT 5",
        "SELECT k FROM orders WHERE v.total > ? ORDER BY v.total LIMIT 5",
        lambda: (_random.randrange(3 * USERS),),
    ),
    Case(
        "a page of 10 keys",
        "SELECT key, value FROM main WHERE key > ? ORDER BY key LIMIT ?",
        "SELECT k, v FROM main WHERE k > ? ORDER BY k LIMIT ?",
        lambda: (_user(), 10),
    ),
    Case(
        "count of 100 keys",
        "SELECT count(*) FROM main WHERE key BETWEEN ? AND ?",
        "SELECT count(*) FROM main WHERE k BETWEEN ? AND ?",
        lambda: ((start := _user()[:-2]) + "00", start + "99"),
    ),
    Case(
        "join by key",
        "SELECT o.total, u.name FROM orders o JOIN main u ON u.key = o.buyer WHERE o.key = ?",
        "SELECT o.v.total, u.v.name FROM orders o JOIN main u ON u.k = o.v.buyer WHERE o.k = ?",
        lambda: (_order(),),
    ),
    Case(
        "join by an index",
        "SELECT u.name, o.total FROM main u JOIN orders o ON o.buyer = u.key WHERE u.key = ? ORDER BY o.total",
        "SELECT u.v.name, o.v.total FROM main u JOIN orders o ON o.v.buyer = +u.k WHERE u.k = ? ORDER BY 2",
        lambda: (_user(),),
    ),
    Case(
        "sum by an index",
        "SELECT count(*), sum(total) FROM orders WHERE buyer = ?",
        "SELECT count(*), sum(v.total) FROM orders WHERE v.buyer = ?",
        lambda: (_user(),),
    ),
    Case(
        "a durable UPDATE by key",
        "UPDATE main SET visits = visits + ? WHERE key = ?",
        "UPDATE main SET v = json_set(v, '$.visits', v.visits + ?) WHERE k = ?",
        lambda: (1, _user()),
    ),
    Case(
        "a durable counter with ON CONFLICT and RETURNING",
        "INSERT INTO hits VALUES (?, 1) ON CONFLICT (key) DO UPDATE SET value = hits.value + 1 RETURNING value",
        "INSERT INTO hits VALUES (?, 1) ON CONFLICT (k) DO UPDATE SET v = v + 1 RETURNING v",
        lambda: (_user()[:-1],),
    ),
    Case(
        "INSERT, 50 in a transaction",
        "INSERT INTO log VALUES (?, ?)",
        "INSERT INTO log VALUES (?, ?)",
        lambda: (f"e{next(_numbers)}", _document()),
        50,
    ),
    Case(
        "the same with declared fields and a unique index",
        "INSERT INTO people (key, email, age) VALUES (?, ?, ?)",
        "INSERT INTO people VALUES (?, ?, ?)",
        lambda: (f"p{(number := next(_numbers))}", f"{number}@example.com", 41),
        50,
    ),
    Case(
        "UPDATE by key, 50 in a transaction",
        "UPDATE main SET city = ? WHERE key = ?",
        "UPDATE main SET v = json_set(v, '$.city', ?) WHERE k = ?",
        lambda: (f"c{next(_numbers)}", _user()),
        50,
    ),
]
SCHEMA = """
CREATE TABLE users (id INTEGER PRIMARY KEY, email TEXT NOT NULL UNIQUE, age INTEGER CHECK (age >= 0));
CREATE TABLE sales (id INTEGER PRIMARY KEY, buyer INTEGER REFERENCES users, total INTEGER);
CREATE INDEX sales_of ON sales (buyer, total)
"""


def _on_tables(title: str, text: str, together: int = 0) -> Case:
    """Return a case with one text for both. Its parameters are the id of a user (``?``) or a new number (``#``)."""
    marks, text = re.findall("[?#]", text), text.replace("#", "?")

    def parameters() -> tuple[int, ...]:
        return tuple([next(_numbers) if mark == "#" else _random.randrange(USERS) for mark in marks])

    return Case(f"tables: {title}", text, text, parameters, together)


TABLES = [
    _on_tables("a row by its primary key", "SELECT * FROM users WHERE id = ?"),
    _on_tables("a page of 10 rows", "SELECT id, email FROM users WHERE id > ? ORDER BY id LIMIT 10"),
    _on_tables("the last 2 in an index", "SELECT id FROM sales WHERE buyer = ? ORDER BY total DESC LIMIT 2"),
    _on_tables("join by a foreign key", "SELECT email FROM sales s JOIN users u ON u.id = buyer WHERE s.id = ?"),
    _on_tables("a durable INSERT with a foreign key", "INSERT INTO sales VALUES (#, ?, 1)"),
    _on_tables("the same, 50 in a transaction", "INSERT INTO sales VALUES (#, ?, 1)", 50),
    _on_tables("the same with a generated id", "INSERT INTO sales (buyer, total) VALUES (?, 1)", 50),
    _on_tables("UPDATE with a CHECK, 50 in a transaction", "UPDATE users SET age = age + 1 WHERE id = ?", 50),
]


@contextmanager
def databases() -> Iterator[tuple[kvql.Connection, sqlite3.Connection]]:
    users = [(f"u{at:05}", _document()) for at in range(USERS)]
    orders = [(f"o{at:06}", {"buyer": _user(), "total": at, "state": "paid"}) for at in range(4 * USERS)]
    with (
        tempfile.TemporaryDirectory() as name,
        closing(sqlite3.connect(Path(name) / "peer.db", isolation_level=None)) as peer,
        kvql.connect(Path(name) / "store", autocommit=True) as connection,
    ):
        peer.executescript("PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA foreign_keys = ON")
        for table, pairs in {"hits": [], "log": [], "orders": orders, "main": users}.items():
            peer.execute(f"CREATE TABLE {table} (k TEXT PRIMARY KEY, v) WITHOUT ROWID")
            peer.execute("BEGIN")
            peer.executemany(f"INSERT INTO {table} VALUES (?, ?)", [(key, json.dumps(one)) for key, one in pairs])
            peer.execute("COMMIT")
            connection.executescript(f"CREATE NAMESPACE IF NOT EXISTS {table}; USE {table}")
            connection.executemany("PUT ? ?", pairs)
        for field in ("buyer", "total"):
            peer.execute(f"CREATE INDEX {field}s ON orders (v ->> '{field}')")
            connection.execute(f"CREATE INDEX ON orders ({field})")
        peer.execute("CREATE TABLE people (k TEXT PRIMARY KEY, email TEXT UNIQUE, age INTEGER) WITHOUT ROWID")
        connection.executescript("CREATE TABLE people (email TEXT, age INTEGER); CREATE UNIQUE INDEX ON people (email)")
        for one in (connection, peer):
            one.executescript(SCHEMA)
            one.execute("BEGIN")
            one.executemany("INSERT INTO users VALUES (?, ?, 41)", [(n, f"{n}@example.com") for n in range(USERS)])
            one.executemany("INSERT INTO sales VALUES (?, ?, ?)", [(n, n % USERS, n) for n in range(4 * USERS)])
            one.execute("COMMIT")
        yield connection, peer


def functions(case: Case, connection: kvql.Connection, peer: sqlite3.Connection) -> dict[str, Callable[..., Any]]:
    """Return a function for each database that executes the statement and fetches its rows as Python values."""
    text = re.sub(r"\b((?:\w\.)?v)\.(\w+)", r"(\1 ->> '\2')", case.theirs)

    def theirs(*given: Any) -> Any:
        if type(given[-1]) is dict:
            given = given[0], json.dumps(given[1])
        return peer.execute(text, given).fetchall()

    def ours(*given: Any) -> Any:
        return connection.execute(case.ours, given).fetchall()

    def our_write(*given: Any) -> Any:
        connection.execute(case.ours, given)
        return []

    if not case.ours:
        return {"kvql": connection.get, "sqlite3": lambda key: json.loads(peer.execute(text, (key,)).fetchone()[0])}
    if text.startswith("SELECT v "):
        return {"kvql": ours, "sqlite3": lambda *given: [(json.loads(v),) for (v,) in peer.execute(text, given)]}
    if text.startswith("SELECT k, v "):
        return {"kvql": ours, "sqlite3": lambda *given: [(k, json.loads(v)) for k, v in peer.execute(text, given)]}
    return {"kvql": ours if "SELECT" in text or "RETURNING" in text else our_write, "sqlite3": theirs}


def measured(case: Case, connection: kvql.Connection, peer: sqlite3.Connection) -> list[dict[str, float]]:
    """Return the CPU time of one execution in each round. Both databases must return the same rows."""
    both, rounds = functions(case, connection, peer), []

    def run(name: str, sets: list[tuple[Any, ...]]) -> None:
        function, execute = both[name], connection.execute if name == "kvql" else peer.execute
        for start in range(0, len(sets), case.together or len(sets)):
            if case.together:
                execute("BEGIN")
            for given in sets[start : start + (case.together or len(sets))]:
                function(*given)
            if case.together:
                execute("COMMIT")

    for given in [case.parameters() for _ in range(20)]:
        assert both["kvql"](*given) == both["sqlite3"](*given), case.title
    for _ in range(ROUNDS):
        sets = [case.parameters() for _ in range(CALLS)]
        rounds.append({name: cpu_us(partial(run, name, sets), CALLS) for name in both})
    return rounds


def inprocess() -> list[Figure]:
    figures = []
    with databases() as both:
        for cases in (FIRST, OTHERS, TABLES):
            found = [compare(case.title, "µs", measured(case, *both), more_is_better=False) for case in cases]
            figures += found
            if cases is not FIRST:
                figures.append(mean_of(f"geometric mean of the last {len(cases)}", found))
    return figures
