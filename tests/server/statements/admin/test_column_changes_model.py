"""Random migrations and writes, compared with a table in Python. There are few names, so they are often used again."""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import closing
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest

import kvql
from tests.repetitions import enough
from tests.servers import WAIT_S, Server
from tests.soak import columns
from tests.spilling import spill_early

NAMES = "abcde"
Row = dict[str, int | None]


@dataclass
class Table:
    defaults: Row = field(default_factory=lambda: {"a": None, "b": None})
    rows: dict[int, Row] = field(default_factory=dict)
    indexed: set[str] = field(default_factory=set)

    def documents(self) -> list[Row]:
        return [present({"id": number, **row}) for number, row in sorted(self.rows.items())]


def present(row: Row) -> Row:
    return {name: value for name, value in row.items() if value is not None}


def rows_of(con: Any, query: str, *values: Any) -> list[Any]:
    return [tuple(row) for row in con.execute(query, values).fetchall()]


class Migrations:
    def __init__(self, connect: Callable[[], Any], seed: int) -> None:
        self.connect = connect
        self.con = connect()
        self.random = random.Random(seed)
        self.ids = count(1)
        self.table = Table()
        self.past: dict[int, Table] = {}
        self.run("CREATE TABLE t (id int PRIMARY KEY, a int, b int)")
        for _ in range(12):
            self.insert()

    def run(self, statement: str, *values: Any) -> None:
        print(statement, values)  # pytest shows them after a failure
        self.con.execute(statement, values)

    def value(self) -> int | None:
        return self.random.choice([None, 1, 2, 3])

    def column(self) -> str:
        return self.random.choice(list(self.table.defaults))

    def free_name(self) -> str:
        if len(self.table.defaults) == len(NAMES):
            self.drop()
        return self.random.choice([name for name in NAMES if name not in self.table.defaults])

    def insert(self) -> None:
        number, name, value = next(self.ids), self.column(), self.value()
        self.run(f"INSERT INTO t (id, {name}) VALUES (?, ?)", number, value)
        self.table.rows[number] = self.table.defaults | {name: value}

    def update(self) -> None:
        name, other = self.column(), self.column()
        for number in self.random.choices(list(self.table.rows), k=self.random.choice([1, 4])):
            self.run(f"UPDATE t SET {name} = {other} WHERE id = ?", number)
            self.table.rows[number][name] = self.table.rows[number][other]

    def delete(self) -> None:
        number = self.random.choice(list(self.table.rows))
        self.run("DELETE FROM t WHERE id = ?", number)
        del self.table.rows[number]
        self.insert()

    def add(self) -> None:
        name, value = self.free_name(), self.value()
        volatile = self.random.choice(["", "", "", " + (random() * 0)::int"])
        self.run(f"ALTER TABLE t ADD {name} int" + (f" DEFAULT {value}{volatile}" if value else ""))
        for row in (self.table.defaults, *self.table.rows.values()):
            row[name] = value

    def drop(self) -> None:
        if len(self.table.defaults) > 1:
            self.run(f"ALTER TABLE t DROP {(name := self.column())}")
            self.table.indexed.discard(name)
            for row in (self.table.defaults, *self.table.rows.values()):
                del row[name]

    def rename(self) -> None:
        new, old = self.free_name(), self.column()
        self.run(f"ALTER TABLE t RENAME {old} TO {new}")
        self.table.indexed = {new if name == old else name for name in self.table.indexed}
        for row in (self.table.defaults, *self.table.rows.values()):
            for name in list(row):
                row[new if name == old else name] = row.pop(name)

    def retype(self) -> None:
        name = self.column()
        self.run(f"ALTER TABLE t ALTER {name} TYPE bigint USING nullif({name}, 2)")
        for row in self.table.rows.values():
            row[name] = None if row[name] == 2 else row[name]

    def set_default(self) -> None:
        name, value = self.column(), self.value()
        self.run(f"ALTER TABLE t ALTER {name} " + (f"SET DEFAULT {value}" if value else "DROP DEFAULT"))
        self.table.defaults[name] = value

    def index(self) -> None:
        if (name := self.column()) not in self.table.indexed:
            self.run(self.random.choice([f"CREATE INDEX ON t ({name})", f"ALTER TABLE t ADD UNIQUE ({name}, id)"]))
            self.table.indexed.add(name)

    def change(self) -> None:
        usual = [self.insert, self.update, self.add, self.rename, self.index]
        self.random.choice([*usual, *usual, self.delete, self.drop, self.retype, self.set_default])()

    def block(self, begin: str = "BEGIN", keep: str = "COMMIT", undo: str = "ROLLBACK") -> None:
        before = deepcopy(self.table)
        self.run(begin)
        for _ in range(3):
            if begin == "BEGIN" and self.random.random() < 0.2:
                self.block("SAVEPOINT s", "RELEASE s", "ROLLBACK TO s")
            else:
                self.change()
            self.compare()
        is_kept = self.random.random() < 0.7
        self.run(keep if is_kept else undo)
        self.table = self.table if is_kept else before

    def reopen(self) -> None:
        if self.random.random() < 0.7:
            self.run("VACUUM")
        self.con.close()
        self.con = self.connect()

    def compare(self) -> None:
        con, rows, name = self.con, sorted(self.table.rows.items()), self.column()
        assert rows_of(con, "SELECT * FROM t ORDER BY id") == [(number, *row.values()) for number, row in rows]
        values = [row[name] for _, row in rows if row[name]]
        assert rows_of(con, f"SELECT count({name}), sum({name}) FROM t") == [(len(values), sum(values) or None)]
        least = rows_of(con, f"SELECT {name} FROM t WHERE {name} > 0 ORDER BY {name} LIMIT 2")
        assert least == sorted(zip(values, strict=True))[:2]
        for value in (1, 2, 3, 1):  # the last ones are prepared
            found = rows_of(con, f"SELECT id FROM t WHERE {name} = ? ORDER BY id", value)
            assert found == [(number,) for number, row in rows if row[name] == value]
            wanted = self.random.choice(self.table.documents())
            [(row,)] = rows_of(con, "SELECT value FROM t WHERE id = ?", wanted["id"])
            assert list(present(row).items()) == list(wanted.items())

    def compare_past(self) -> None:
        self.con.execute("INSERT INTO marks VALUES (?, 0)", [f"m{len(self.past)}"])
        [(now,)] = rows_of(self.con, "SELECT max(key.revision) FROM marks")
        self.past[now] = deepcopy(self.table)
        revision, then = self.random.choice(list(self.past.items()))
        found = rows_of(self.con, f"SELECT id, {', '.join(then.defaults)} FROM t AS OF REVISION {revision} ORDER BY id")
        assert found == [(number, *row.values()) for number, row in sorted(then.rows.items())]
        number, row = self.random.choice(list(self.table.rows.items()))
        states = rows_of(self.con, f"SELECT {', '.join(row)} FROM HISTORY OF t WHERE id = ?", number)
        assert states[-1] == tuple(row.values())

    def compare_events(self) -> None:
        """Replay all events, with a new watch after some. A copy must pass through each state of the table."""
        self.insert()
        statement = f"WATCH t FROM REVISION {min(self.past)}"
        copy = {row["id"]: row for row in self.past[min(self.past)].documents()}
        watch = self.con.watch(statement, timeout=WAIT_S)
        while self.past:
            event = next(watch)
            for revision in [one for one in self.past if one < event.revision]:
                assert list(copy.values()) == self.past.pop(revision).documents()
            number = (event.value or event.old_value)["id"]
            assert copy.get(number, {}) == present(event.old_value or {})
            if event.value is None:
                del copy[number]
            else:
                copy[number] = present(event.value)
            if self.random.random() < 0.05:
                with closing(watch):
                    watch = self.con.watch(statement, timeout=WAIT_S, after=watch.position)
        watch.close()


def migrate(connect: Callable[[], Any], seed: int, steps: int = 25) -> None:
    made = Migrations(connect, seed)
    try:
        for _ in range(steps):
            made.random.choice([made.change, made.change, made.change, made.block, made.reopen])()
            made.compare()
            made.compare_past()
        made.compare_events()
    finally:
        made.con.close()


@pytest.mark.parametrize("seed", range(enough(1, soak=4)))
def test_on_rows(tmp_path: Path, seed: int) -> None:
    migrate(partial(kvql.connect, tmp_path, autocommit=True), seed)


@pytest.mark.guarantee("constraints")
@pytest.mark.parametrize("seed", enough([11, 12], soak=range(10, 16)))
def test_on_columns(tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kvql_server.statements.watching.watcher.EVENTS", 5)
    with columns.forced(columns.IN_LAYERS if seed % 3 else {}):
        migrate(partial(kvql.connect, tmp_path, autocommit=True), seed)


@pytest.mark.parametrize("seed", range(30, enough(31, soak=36)))
def test_with_bulk_commits(tmp_path: Path, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    revisions = spill_early(monkeypatch, 300)
    with columns.forced(columns.IN_LAYERS):
        migrate(partial(kvql.connect, tmp_path, autocommit=True), seed)
    assert revisions


@pytest.mark.parametrize("seed", enough([41], soak=range(40, 46)))
def test_revisions_are_those_of_a_store_that_writes_the_rows(tmp_path: Path, seed: int) -> None:
    found = []
    for place in (":memory:", tmp_path):
        with columns.forced(columns.IN_LAYERS if seed % 2 else {}):
            made = Migrations(partial(kvql.connect, place, autocommit=True), seed)
            changed = []
            with closing(made.con):
                for _ in range(enough(20, soak=40)):
                    [(seen,)] = rows_of(made.con, "SELECT max(key.revision) FROM t")
                    made.random.choice([made.change, made.change, made.drop, made.block])()
                    made.run("VACUUM")
                    changed.append(rows_of(made.con, "SELECT id FROM t WHERE key.revision > ? ORDER BY id", seen))
                    changed.append(rows_of(made.con, "SELECT id FROM t ORDER BY key.revision, id"))
            found.append(changed)
    assert found[0] == found[1]


@pytest.mark.long
def test_on_a_server(server: Server) -> None:
    for seed in range(20, enough(21, soak=23)):
        migrate(server.connect, seed, enough(12, soak=25))
        server.drop_namespaces()
