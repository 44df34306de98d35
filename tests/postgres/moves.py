"""Generate the statements of an interleaving from parts: writes, queries that lock, sequences and definitions.

The parts are combined freely. Each play uses only some kinds, so that statements of these meet often.
"""

from __future__ import annotations

import random
from typing import NamedTuple

TABLES = """
DROP TABLE IF EXISTS c, d, p, log;
DROP SEQUENCE IF EXISTS s;
CREATE TABLE p (id integer PRIMARY KEY, name text UNIQUE, n integer);
CREATE TABLE c (id integer PRIMARY KEY, p integer REFERENCES p);
CREATE TABLE d (p integer);
CREATE TABLE log (step integer, n bigint, PRIMARY KEY (step));
CREATE SEQUENCE s;
CREATE INDEX old ON p (n);
INSERT INTO p VALUES (1, 'n1', 0), (2, 'n2', 0), (3, 'n3', 0);
ALTER TABLE p ADD CONSTRAINT small CHECK (n < 1000) NOT VALID;
"""
CONTENTS = [f"SELECT * FROM {table}" for table in ("p", "c", "d", "log")]
KINDS = ["read", "insert", "change", "merge", "child", "lock", "table", "advisory", "sequence", "index", "alter"]
_STRENGTHS = ["UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE"]
_MODES = ["ROW SHARE", "ROW EXCLUSIVE", "SHARE UPDATE EXCLUSIVE", "SHARE", "SHARE ROW EXCLUSIVE"]


class Move(NamedTuple):
    text: str
    searches: int | None = None
    """The id of the row that it looks for. 0 stands for any."""
    inserts: int | None = None


class Moves:
    """The statements of one play."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._fresh = 100
        self._kinds = [rng.choice(["change", "change", "lock"]), *rng.sample(KINDS, rng.choice([1, 2, 3, 5]))]
        if "alter" in self._kinds:  # in PostgreSQL, a plain read and an ALTER wait for each other
            self._kinds = [kind for kind in self._kinds if kind != "read"]
        # never both: in PostgreSQL, the holder of a shared lock cannot try to overtake a waiter
        self._other_advisory = rng.choice(["pg_try_advisory_xact_lock", "pg_advisory_xact_lock_shared"])
        self._ids = rng.choice([[1], [1, 4], [1, 1, 2, 3, 4]])

    def next(self, *, is_alone: bool) -> Move:
        """Return a statement. One that ``is_alone`` stands outside BEGIN and COMMIT."""
        self._fresh += 1
        self._is_alone = is_alone
        made = getattr(self, "_" + self._rng.choice(self._kinds))()
        return Move(made) if isinstance(made, str) else made

    def _any(self, *choices):
        return self._rng.choice(choices)

    def _id(self) -> int:
        return self._rng.choice(self._ids)

    def _placed(self, write: str) -> str:
        """Put a write into a statement."""
        return self._any(
            write,
            write,
            f"{write} RETURNING id",
            f"WITH w AS ({write} RETURNING id) SELECT id FROM w",
            f"WITH w AS ({write} RETURNING id) INSERT INTO log SELECT {self._fresh}, id FROM w",
        )

    def _read(self) -> str:
        return self._any("SELECT * FROM p", "SELECT count(*) FROM c")

    def _insert(self) -> Move:
        key = self._id()
        id, name, column = self._any((key, f"i{self._fresh}", "id"), (self._fresh, f"n{key}", "name"))
        rows = self._any("VALUES ({})", "SELECT {}").format(f"{id}, '{name}', 0")
        update = f"DO UPDATE SET n = p.n + 1{self._any('', ' WHERE false', ' WHERE p.n > 0')}"
        conflict = self._any("", "DO NOTHING", f"({column}) DO NOTHING", f"({column}) {update}", f"({column}) {update}")
        return Move(self._placed(f"INSERT INTO p {rows} {conflict and 'ON CONFLICT'} {conflict}"), inserts=id)

    def _change(self) -> Move:
        id = self._id()
        head = self._any("UPDATE p SET n = n + 1", f"UPDATE p SET name = 'r{self._fresh}'", "DELETE FROM p")
        return Move(self._placed(f"{head} WHERE id = {id}{self._any('', '', ' AND n = 0')}"), searches=id)

    def _merge(self) -> Move:
        id = self._id()
        matched = self._any("UPDATE SET n = n + 1", "DELETE", "DO NOTHING")
        other = self._any("INSERT VALUES (v.id, NULL, 0)", "DO NOTHING")
        head = f"MERGE INTO p USING (VALUES ({id})) v (id) ON p.id = v.id"
        return Move(f"{head} WHEN MATCHED THEN {matched} WHEN NOT MATCHED THEN {other}", id, id)

    def _child(self) -> Move:
        id = self._id()
        return Move(self._placed(f"INSERT INTO c VALUES ({self._fresh}, {id})"), searches=id)

    def _lock(self) -> Move:
        id = self._id()
        clause = f"FOR {self._any(*_STRENGTHS)} {self._any('', '', 'NOWAIT', 'NOWAIT', 'SKIP LOCKED')}"
        condition = f"id = {id}"
        if "SKIP" in clause:
            id, condition = 0, "id < 4 ORDER BY id LIMIT 1"
        places = ["{}", "{}", "SELECT * FROM ({}) q", "WITH q AS ({}) SELECT * FROM q"]
        places.append(f"INSERT INTO log SELECT {self._fresh}, n FROM ({{}}) q")
        places.append(f"CREATE TEMP TABLE z{self._fresh} ON COMMIT DROP AS {{}}")
        if "advisory" in self._kinds and id and self._rng.random() < 0.5:
            condition += " AND pg_advisory_xact_lock(5) IS NOT NULL"
            places = places[:3]  # only a SELECT can take advisory locks
        return Move(self._any(*places).format(f"SELECT n FROM p WHERE {condition} {clause}"), searches=id)

    def _table(self) -> str:
        return f"LOCK TABLE {self._any('p', 'c')} IN {self._any(*_MODES)} MODE"

    def _advisory(self) -> str:
        return f"SELECT {self._any('pg_advisory_xact_lock', self._other_advisory)}(5)"

    def _sequence(self) -> str:
        return self._any(
            "SELECT nextval('s')",
            f"INSERT INTO log VALUES ({self._fresh}, nextval('s')) RETURNING n",
            f"ALTER SEQUENCE s RESTART WITH {self._fresh * 10}",
            f"ALTER SEQUENCE s {self._any('CYCLE', 'MAXVALUE 100000')}",
        )

    def _index(self) -> str:
        """Return a change of a definition that admits some other statements."""
        unique = self._any("", "UNIQUE")
        choices = [
            f"CREATE {unique} INDEX i{self._fresh} ON p (n, id)",
            "ALTER TABLE p VALIDATE CONSTRAINT small",
            "ALTER TABLE d ADD FOREIGN KEY (p) REFERENCES p",
        ]
        if self._is_alone:
            choices += [f"CREATE {unique} INDEX CONCURRENTLY i{self._fresh} ON p (n, id)"] * 2
        return self._any(*choices)

    def _alter(self) -> str:
        return self._any(
            f"ALTER TABLE p ALTER n SET DEFAULT {self._fresh}",
            f"ALTER TABLE p ADD CHECK (n < {self._fresh})",
            "DROP INDEX IF EXISTS old",
            "TRUNCATE c",
        )
