"""Run random statements with columns and without them, on the same pairs. Rows, notices and errors must be equal.

Most sizes, such as that of a page, are made small, so that few pairs are enough to reach every part of the code.
"""

from __future__ import annotations

import os
import random
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Any

from kvql_server import local
from kvql_server.engines.columns import arrays, decoding, frame, row_index
from kvql_server.engines.hashtable.frame_cache import Frames
from kvql_server.query import columnar, masks, totals
from kvql_server.request import time_slices

import kvql

SMALL: dict[Any, dict[str, Any]] = {
    arrays: {"CODES_MAX": 25, "PAGE_BYTES_MAX": 400, "_SEARCHED": 15, "_REPEATED_MIN": 20},
    decoding: {"LENGTH_MAX": 300},
    frame: {"PAGE": 7, "_TIDIED": 3, "CHANGES": 5, "STEP": 9, "_CHECKED": 10, "_COPIED": 40, "_STALE": 60},
    row_index: {"STEP": 9},
    masks: {"BLOCK_ROWS": 50, "_MANY_VALUES": 5, "_COMPARED_MAX": 2, "PAGE": 7},
    totals: {"_SMALL": 2_000},
    columnar: {"_MOST": 1, "_FEW_READ": 0, "ROWS_AT_ONCE": 11, "_KEYS_AT_ONCE": 13},
    # the speed of the machine must not decide where pages are cut, and so which of two errors an aggregate finds first
    time_slices: {"PIECE_S": 1e9},
}


@contextmanager
def forced(sizes: dict[Any, dict[str, Any]]) -> Iterator[None]:
    """Use columns for namespaces of every size, and change some constants, inside this ``with`` block."""
    changes = {Frames: {"pairs_min": 0}, **sizes}
    before = {owner: {name: getattr(owner, name) for name in names} for owner, names in changes.items()}
    try:
        for owner, names in changes.items():
            for name, value in names.items():
                setattr(owner, name, value)
        yield
    finally:
        for owner, names in before.items():
            for name, value in names.items():
                setattr(owner, name, value)


@contextmanager
def without() -> Iterator[None]:
    """Read all pairs, as if there were no columns, inside this ``with`` block."""
    of = Frames.of
    try:
        Frames.of = lambda self, table, revision: None  # type: ignore[method-assign]  # restored below
        yield
    finally:
        Frames.of = of  # type: ignore[method-assign]  # the original


class Statements:
    """Makes random statements about the fields of the documents."""

    def __init__(self, choices: random.Random) -> None:
        self._random = choices
        self.texts = ["x"]

    def document(self, odd: float) -> Any:
        """Return the value of a pair. ``odd`` is the probability that a field has an unusual type."""
        r = self._random
        if r.random() < odd / 4:
            return r.choice([[1], [{"a": 1}], 5, "text"])
        value: dict[str, Any] = {"b": r.randrange(6)}
        if r.random() < 0.9:
            value["a"] = r.choice(
                [1, 2, 3, "x", "y", "xy", None, True, 10**20] if r.random() < odd else ["x", "y", "xy"]
            )
        if r.random() < 0.95:
            value["u"] = r.choice(["user%d@x.org", "a_%d", "%d", "x\ny%d", "é%d€é"]) % r.randrange(100_000)
            self.texts = [*self.texts[-30:], value["u"]]
        if r.random() < 0.9:
            value["c"] = round(r.random() * 10 - 2, r.randrange(4)) if r.random() < 0.95 else None
        if r.random() < odd:
            value[r.choice("abcu")] = r.choice([0.1, -7, -0.0, 2.0, 2, False, "z", [1], {"b": 2}, 1e300, 2**62, None])
        value["d"] = {"city": r.choice(["Wien", "Rom"])} if r.random() < 0.8 else {}
        return value

    def _pattern(self, gap: str) -> str:
        """Return a pattern of LIKE, or a regular expression. Between its pieces, any text may be, which is ``gap``."""
        r, text = self._random, self._random.choice(self.texts).replace("'", "''")
        start = r.choice(["", "", "^"]) if gap == ".*" else ""
        pieces = [text[at : at + r.randrange(4)] for at in (0, r.randrange(3), len(text) // 2, -2)]
        return start + gap.join(r.sample(pieces, r.randrange(1, 4))) + r.choice(["", gap, "$" if start else ""])

    def condition(self, depth: int = 2) -> str:
        r = self._random
        if depth and r.random() < 0.45:
            parts = [self.condition(depth - 1) for _ in range(r.choice([2, 2, 3]))]
            return "(" + f" {r.choice(['AND', 'OR'])} ".join(parts) + ")"
        if depth and r.random() < 0.15:
            return f"NOT {self.condition(depth - 1)}"
        number = r.choice(["0", "1", "2", "3", "2.0", "2.5", "-1", "4.125", "0.1", "100000000000000000000"])
        text = r.choice(["x", "y", "xy", "Wien", r.choice(self.texts)]).replace("'", "''")
        operator = r.choice(["=", "=", "<>", "<", "<=", ">", ">="])
        return r.choice([
            f"b {operator} {number}", f"c {operator} {number}", f"{number} {operator} c", f"b {operator} 3",
            f"a {operator} '{text}'", f"u = '{text}'", f"u = '{text}'", f"u {operator} '{text}'", f"a = '{text}'",
            f"a {operator} {number}", "a IS NULL", "c IS NOT NULL", "c IS MISSING", "a IS NOT MISSING", "b + 1 = 3",
            "a LIKE 'x%'", "a ~ '^x'", "'user1' LIKE a", f"u {r.choice(['LIKE', 'NOT LIKE'])} '{self._pattern('%')}'",
            f"{r.choice('ua')} {r.choice(['~', '!~'])} '{self._pattern('.*')}'", "u ^= 'a_'", "u IN ('%1', 'a_2', 'x')",
            f"a NOT IN ('x', '{text}')", f"u <> '{text}'", "a IN ('x', 'z')", "b IN (1, 2, NULL)", "b BETWEEN 1 AND 3",
            "c IN (1, 0.5, 2.25, 0.00001)", "b NOT IN (1, 2.0)", f"b IN (5, 0, 2.5, 3, {10**30})", "b IN (0.5)",
            f"d.city = '{text}'", "d.city = 'Wien'", "zz = 1", "upper(a) = 'X'", "a = u", "key > 'k3'", "value.b = 2",
            "b = 1 / 0", "c / b > 1", "a", "a IS DISTINCT FROM 'x'",
        ])  # fmt: skip

    def query(self) -> str:
        r = self._random
        where = f" WHERE {self.condition()}" if r.random() < 0.8 else ""
        if r.random() < 0.5:
            fields = ["key", "*", "key, a", "b, c", "u", "value", "c + 1", "key, d.city", "zz", "a", "a, b", "d.city"]
            order = r.choice(
                ["", "", "ORDER BY key", "ORDER BY c", "ORDER BY c DESC, key", "ORDER BY b DESC", "ORDER BY u"]
            )
            limit = r.choice(["", "", f"LIMIT {r.randrange(6)}", "LIMIT 2 OFFSET 1"])
            return f"SELECT {r.choice(['', '', 'DISTINCT '])}{r.choice(fields)} FROM t{where} {order} {limit}"
        key = r.choice(["", "a", "b", "b", "d.city", "a, b", "c", "u", "zz", "b + 1"])
        functions = ["count(*)", "count(a)", "sum(b)", "sum(c)", "avg(c)", "avg(b)", "min(c)", "max(c)", "max(b)",
                     "count(DISTINCT a)", "count(DISTINCT b)", "sum(DISTINCT b)", "avg(DISTINCT c)", "sum(a)", "min(a)",
                     "max(a)", "sum(c) FILTER (WHERE b > 2)", "count(c)"]  # fmt: skip
        shown = ", ".join([*([key] if key else []), *r.sample(functions, r.randrange(1, 4))])
        having = r.choice(["", "", " HAVING count(*) > 1"])
        return f"SELECT {shown} FROM t{where}{f' GROUP BY {key}' if key else ''}{having}"

    def change(self) -> str:
        where, returning = self.condition(1), self._random.choice(["", " RETURNING key, b"])
        action = self._random.choice(["DELETE FROM t", "UPDATE t SET b = b + 1", "UPDATE t SET c = 2.50"])
        return f"{action} WHERE {where}{returning}"


def answer(connection: Any, text: str) -> tuple[Any, ...]:
    """Return all that a user sees of a statement. If several rows cause an error, any of them may be reported, because
    columns cut other pages."""
    try:
        cursor = connection.execute(text)
        rows = repr(cursor.fetchall() if cursor.description else cursor.rowcount)
        return rows, repr(cursor.notices)
    except kvql.Error as e:
        return type(e).__name__, e.sqlstate


class Comparison:
    """Changes random pairs through several sessions, and compares random statements."""

    def __init__(self, seed: int, folder: str) -> None:
        self._random = random.Random(seed)
        self._statements = Statements(self._random)
        self._odd = self._random.choice([0.0, 0.02, 0.3])
        self._keys = self._random.choice([20, 100, 400])
        self._one = kvql.connect(folder, autocommit=True)
        self._store = local._open[os.path.realpath(folder)]
        self._one.execute("CREATE NAMESPACE t")
        self._others = [kvql.connect(folder, autocommit=False) for _ in range(2)]
        for connection in (self._one, *self._others):
            connection.execute("USE t")
        for _ in range(self._keys):
            self._write(self._one)
        self.compared = 0

    def close(self) -> None:
        for connection in (*self._others, self._one):
            connection.close()

    def _write(self, connection: Any) -> None:
        key = f"k{self._random.randrange(self._keys)}"
        if self._random.random() < 0.75:
            connection.execute("UPSERT ? ?", [key, self._statements.document(self._odd)])
        else:
            connection.execute("DELETE FROM t WHERE key = ?", [key])

    def _change(self) -> None:
        chance, other = self._random.random(), self._random.choice(self._others)
        try:
            if chance < 0.6:
                self._write(self._one)
            elif chance < 0.7:
                self._write(other)
            elif chance < 0.8:
                other.commit()
            elif chance < 0.85:
                other.rollback()
            elif chance < 0.855:
                self._one.execute("TRUNCATE NAMESPACE t")
            elif chance < 0.87:
                self._one.execute(f"UPSERT k{self._random.randrange(self._keys)} 1 TTL 1ms")
                time.sleep(0.002)  # the pair has expired before two answers are compared, but is not removed yet
        except kvql.Error as e:
            if e.sqlstate not in ("40001", "25P02"):
                raise
            other.rollback()

    def step(self) -> None:
        self._change()
        if self._random.random() < 0.1:
            self._store.tick()
        if self._random.random() < 0.1:
            self._compare(self._one, self._statements.change(), undone=True)
        else:
            session = self._random.choice([self._one, self._one, *self._others])
            self._compare(session, self._statements.query())

    def _compare(self, connection: Any, text: str, *, undone: bool = False) -> None:
        begin, end = ("BEGIN", "ROLLBACK") if connection is self._one else ("SAVEPOINT before", "ROLLBACK TO before")
        answers: list[Any] = []
        for plain in (True, False):
            if undone or connection is not self._one:
                connection.execute(begin)
            with without() if plain else nullcontext():
                answers.append(answer(connection, text))
            if undone or connection is not self._one:
                connection.execute(end)
        if "SELECT DISTINCT" in text and "LIMIT" in text and ("ORDER BY" not in text or "ORDER BY key" in text):
            # DISTINCT stops reading when it has enough rows. How many more it has read by then depends on the time that
            # the last page took, and so do its notices, and whether a later row causes an error.
            failed = any(found[0].endswith("Error") for found in answers)
            answers = ["", ""] if failed else [found[0] for found in answers]
        assert answers[0] == answers[1], f"{text}\n without columns: {answers[0]}\n with columns:    {answers[1]}"
        self.compared += 1


def run(seed: int, steps: int) -> tuple[int, int]:
    """Compare ``steps`` statements. Return how many there were, and how many of them columns have answered."""
    answered = 0

    def counted(method: Any) -> Any:
        async def call(*arguments: Any, **named: Any) -> Any:
            nonlocal answered
            found = await method(*arguments, **named)
            answered += found is not None
            return found

        return call

    spies = {columnar.Columns: {name: counted(getattr(columnar.Columns, name)) for name in ("pages", "groups")}}
    with forced(SMALL | spies), tempfile.TemporaryDirectory() as folder:
        comparison = Comparison(seed, folder)
        try:
            for _ in range(steps):
                comparison.step()
        finally:
            comparison.close()
    return comparison.compared, answered


def soak(seconds: float, seed: int) -> str:
    ends, compared, answered = time.monotonic() + seconds, 0, 0
    while time.monotonic() < ends:
        more = run(seed, 2_000)
        compared, answered, seed = compared + more[0], answered + more[1], seed + 1
    return f"{compared:,} statements compared, {answered:,} answered from columns"
