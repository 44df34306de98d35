"""Random queries over several namespaces give the same rows as in SQLite, and INSERT … SELECT writes the same rows."""

from __future__ import annotations

import json
import random
import sqlite3
from pathlib import Path
from typing import Final

import pytest
from kvql_server.sql.operators import tables

from tests.repetitions import enough
from tests.rights.people import add_user
from tests.server.timed import ENGINES, Session, TimedStore

NAMES: Final = ("ann", "bob", "eve", "x1", "x2", "x3", "bonn", "ulm")
FIELDS: Final = ("user", "total", "city")
TABLES: Final = {"orders": 30, "users": 8, "cities": 5}


class Twins:
    """The same pairs in KVQL and in SQLite, where each field is a column without a type. ``ann`` may read only the keys
    that begin with ``x`` or ``b``; without ``whole`` she runs the queries, and SQLite does not have the other pairs."""

    def __init__(self, engine: str, folder: Path, chance: random.Random, *, whole: bool) -> None:
        self.store = TimedStore(engine, folder)
        self.chance, self.whole = chance, whole
        self.session: Session = self.store.first
        self.sqlite = sqlite3.connect(":memory:", isolation_level=None)
        for name, count in TABLES.items():
            self.sqlite.execute(f"CREATE TABLE {name} (key PRIMARY KEY, user, total, city)")
            self.store(f"CREATE NAMESPACE {name}")
            for number in range(count):
                self.put(name, f"x{number:02}" if name == "orders" else NAMES[number])
        if not whole:
            self.session = self.store.session(add_user(self.store.engine, "ann"))
            for name in TABLES:
                self.store(f"GRANT READ ON NAMESPACE {name} WHERE KEY LIKE 'x%' TO ann")
                self.store(f"GRANT READ ON NAMESPACE {name} WHERE KEY LIKE 'b%' TO ann")

    def put(self, table: str, key: str) -> None:
        """Put a pair with some of the fields. A key of another namespace can also be a number."""
        chance = self.chance
        found = {"user": chance.choice((*NAMES, 5)), "total": chance.randrange(9), "city": chance.choice(NAMES)}
        fields = {name: value for name, value in found.items() if chance.random() < 0.8}
        text = f"INSERT INTO {table} VALUES (?, {json.dumps(fields)}) ON CONFLICT DO UPDATE SET value = EXCLUDED.value"
        self.session(text, [key])
        if self.whole or key[0] in "xb":
            row = [key, *[fields.get(name) for name in FIELDS]]
            self.sqlite.execute(f"INSERT OR REPLACE INTO {table} VALUES (?, ?, ?, ?)", row)

    def delete(self, table: str, key: str) -> None:
        for run in (self.session, self.sqlite.execute):
            run(f"DELETE FROM {table} WHERE key = '{key}'")

    def same(self, query: str) -> None:
        ours, theirs = self.session(query), self.sqlite.execute(query).fetchall()
        if "ORDER BY" not in query:
            ours, theirs = sorted(ours, key=str), sorted(theirs, key=str)
        assert [*map(tuple, ours)] == theirs, query


def condition(chance: random.Random, names: list[str]) -> str:
    name, other = chance.choice(names), chance.choice(names)
    return chance.choice(
        (
            f"{name}.total > {chance.randrange(9)}", f"{name}.city = '{chance.choice(NAMES)}'", f"{name}.user IS NULL",
            f"{name}.key > '{chance.choice(NAMES)}'", f"{name}.total < {other}.total", f"{other}.city = {name}.city",
            f"{name}.key IN ('x03', 'x07', 'bob', 'bonn')", f"NOT {name}.total = {other}.total",
            f"({name}.total = 3 OR {other}.city IS NULL)", f"{name}.key LIKE 'x1%'", f"{name}.key = 'x05'",
        )
    )  # fmt: skip


def query(chance: random.Random) -> str:
    """Return a SELECT that means the same in KVQL and in SQLite."""
    names, text = ["o"], "FROM orders o"
    for name, table in chance.choice(
        ([("u", "users")], [("u", "users"), ("c", "cities")], [("u", "users"), ("p", "orders")], [("p", "orders")])
    ):
        key = chance.choice(
            [f"{chance.choice(names)}.{chance.choice(('user', 'city', 'key'))}", f"lower({chance.choice(names)}.city)"]
            if table != "orders"
            else [f"{names[-1]}.key", f"'x0' || {names[-1]}.total"]
        )
        names.append(name)
        terms = [chance.choice((f"{key} = {name}.key", f"{name}.key = {key}"))]
        terms += [condition(chance, names) for _ in range(chance.choice((0, 0, 1, 2)))]
        chance.shuffle(terms)
        text += f" {chance.choice(('JOIN', 'INNER JOIN', 'LEFT JOIN'))} {table} AS {name} ON {' AND '.join(terms)}"
    if chance.random() < 0.6:
        text += " WHERE " + " AND ".join(condition(chance, names) for _ in range(chance.choice((1, 2, 3))))
    last = names[-1]
    return chance.choice(
        (
            f"SELECT o.key, {last}.key, {last}.total, o.city {text}",
            f"SELECT count(*), count({last}.key), sum({last}.total) {text}",
            f"SELECT {last}.city, count(*), max(o.total) {text} GROUP BY {last}.city",
            f"SELECT DISTINCT {last}.city {text}",
            f"SELECT o.key, {last}.key {text} ORDER BY o.key {chance.choice(('NULLS FIRST', 'DESC'))} LIMIT 5",
            f"SELECT o.key, {last}.city {text} ORDER BY {last}.city DESC, o.key NULLS FIRST LIMIT 7 OFFSET 1",
            f"SELECT o.city, count(*) {text} GROUP BY o.city HAVING count(*) > 1 ORDER BY 2, 1 NULLS FIRST",
        )
    )


@pytest.mark.long
@pytest.mark.parametrize("engine", ENGINES)
@pytest.mark.parametrize("whole", [True, False], ids=["all keys", "some keys"])
@pytest.mark.parametrize("seed", range(enough(1, soak=3)))
def test_the_same_rows_as_in_sqlite(tmp_path: Path, engine: str, whole: bool, seed: int) -> None:
    chance = random.Random(seed)
    twins = Twins(engine, tmp_path, chance, whole=whole)
    for _ in range(enough(75, soak=150)):
        twins.same(query(chance))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(1, soak=3)))
def test_a_transaction_joins_its_own_writes(tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tables, "GUARDED_MAX", 5)
    chance = random.Random(seed)
    twins = Twins("memory", tmp_path, chance, whole=True)
    twins.session("BEGIN")
    for _ in range(60):
        table = chance.choice([*TABLES])
        key = f"x{chance.randrange(40):02}" if table == "orders" else chance.choice(NAMES)
        (twins.put if chance.random() < 0.7 else twins.delete)(table, key)
        twins.same(query(chance))
    twins.session("COMMIT")
    twins.same("SELECT o.key, u.city FROM orders o LEFT JOIN users u ON o.user = u.key")


@pytest.mark.guarantee("exact-writes")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(1, soak=3)))
def test_insert_select_writes_the_same_rows(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    twins = Twins("memory", tmp_path, chance, whole=True)
    twins.sqlite.execute("CREATE TABLE copy (key PRIMARY KEY, value)")
    twins.store("CREATE NAMESPACE copy")
    for number in range(40):
        source = query(chance).partition(" FROM ")[2].partition(" ORDER BY")[0].partition(" GROUP BY")[0]
        rows = f"'n{number}' || o.key, o.total FROM {source}" if number % 5 else f"'{number}' || key, value FROM copy"
        for run in (twins.session, twins.sqlite.execute):
            run(f"INSERT INTO copy SELECT {rows}")
        twins.same("SELECT key, value FROM copy ORDER BY key")
