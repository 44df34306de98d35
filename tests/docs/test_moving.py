"""Each difference from ``sqlite3`` in ``guides/moving.md`` is run with both modules."""

from __future__ import annotations

import sqlite3
import warnings
from contextlib import closing, suppress
from pathlib import Path

import pytest

import kvql

PAGE = Path(__file__).parents[2] / "docs/guides/moving.md"
INSERT = "INSERT INTO t VALUES (2, 'b')"
DIFFERENCES = {}


def difference(subject, sqlite, own):
    """Register a function of the connection and of one that opens another. An error of KVQL counts as its code."""
    return lambda function: DIFFERENCES.setdefault(subject, (function, sqlite, own))


def value(con, query):
    return con.execute(query).fetchall()[0][0]


def of_query(subject, query, sqlite, own):
    difference(subject, sqlite, own)(lambda con, connect: value(con, query))


def of_write(subject, statement, own):
    difference(subject, True, own)(lambda con, connect: con.execute(statement) is not None)


def read_and_overtake(con, connect):
    value(con, "SELECT v FROM t")
    other = connect()
    other.execute("UPDATE t SET v = 'new'")
    other.commit()


def warnings_of(work):
    with warnings.catch_warnings(record=True) as said:
        warnings.simplefilter("always")
        warnings.simplefilter("ignore", ResourceWarning)  # for the garbage of earlier tests
        work()
    return len(said)


@difference("Repeating a read", "new", "a")
def _(con, connect):
    read_and_overtake(con, connect)
    return value(con, "SELECT v FROM t")


@difference("Reading and then writing", None, "40001")
def _(con, connect):
    read_and_overtake(con, connect)
    con.execute(INSERT)
    con.commit()


@difference("`CREATE` and other schema changes", 0, "3F000")
def _(con, connect):
    con.execute("CREATE TABLE u (id int)")
    con.rollback()
    return value(con, "SELECT count(*) FROM u")


@difference("`BEGIN` after a read", None, "25001")
def _(con, connect):
    value(con, "SELECT v FROM t")
    con.execute("BEGIN")


@difference("Catching an error", 2, "25P02")
def _(con, connect):
    con.execute(INSERT)
    with suppress(con.IntegrityError):
        con.execute(INSERT)
    return value(con, "SELECT count(*) FROM t")


@difference("`with con:`", 2, "08003")
def _(con, connect):
    with con:
        con.execute(INSERT)
    assert value(connect(), "SELECT count(*) FROM t") == 2
    return value(con, "SELECT count(*) FROM t")


@difference("`executescript`", 3, 1)
def _(con, connect):
    con.execute(INSERT)
    con.executescript("INSERT INTO t VALUES (3, 'c')")
    con.rollback()
    return value(con, "SELECT count(*) FROM t")


@difference("`rollback()` with `isolation_level = None`", (0, 2), (1, 2))
def _(con, connect):
    con.isolation_level = None
    con.execute(INSERT)
    return warnings_of(con.rollback), value(connect(), "SELECT count(*) FROM t")


@difference("`rowcount` after a query", -1, 1)
def _(con, connect):
    return con.execute("SELECT v FROM t").rowcount


@difference("Fetching after a write", [], "24000")
def _(con, connect):
    return con.execute(INSERT).fetchall()


@difference("Exceptions", "caught", "23505")
def _(con, connect):
    with suppress(sqlite3.Error):
        con.execute("INSERT INTO t VALUES (1, 'again')")
    return "caught"


@difference("`check_same_thread`, `detect_types`, `factory`, `uri`", 4, 0)
def _(con, connect):
    accepted = 0
    for option in ({"check_same_thread": False}, {"detect_types": 1}, {"factory": sqlite3.Connection}, {"uri": False}):
        with suppress(TypeError):
            connect(**option)
            accepted += 1
    return accepted


@difference("`create_function`, `backup`, `iterdump`, `in_transaction`, `total_changes`", 5, 0)
def _(con, connect):
    names = ("create_function", "backup", "iterdump", "in_transaction", "total_changes")
    return sum(hasattr(con, name) for name in names)


@difference("`text_factory`", b"a", "refused")
def _(con, connect):
    try:
        con.text_factory = bytes
    except AttributeError:
        return "refused"
    return value(con, "SELECT v FROM t")


@difference("Result types", ["int", "float"], ["bool", "Decimal"])
def _(con, connect):
    return [type(one).__name__ for one in con.execute("SELECT 1 = 1, 1.5").fetchone()]


@difference("Foreign keys", None, "23503")
def _(con, connect):
    con.execute("CREATE TABLE c (t int REFERENCES t (id))")
    con.execute("INSERT INTO c VALUES (7)")


@difference("Rows larger than 1 MiB", None, "22023")
def _(con, connect):
    con.execute("INSERT INTO t VALUES (2, ?)", ["x" * (2**20 + 1)])


of_write("A value of the wrong type", "CREATE TABLE u (n int DEFAULT 'many')", "22P02")
of_write("Triggers and virtual tables", "CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END", "0A000")
of_query("Table names", "SELECT v FROM T", "a", "3F000")
of_query("`LIKE`", "SELECT count(*) FROM t WHERE v LIKE 'A'", 1, 0)
of_query("Functions", "SELECT unicode('a')", 97, "42883")


def test_the_page_lists_exactly_these_differences():
    rows = [line for line in PAGE.read_text().splitlines() if line.startswith("| ")]
    assert sorted(row.split(" | ")[0][2:] for row in rows[1:]) == sorted(DIFFERENCES)


@pytest.mark.parametrize("module", [sqlite3, kvql], ids=["sqlite3", "kvql"])
@pytest.mark.parametrize("subject", DIFFERENCES)
def test_a_difference(subject, module, tmp_path):
    function, of_sqlite, own = DIFFERENCES[subject]
    opened = []

    def connect(**options):
        opened.append(module.connect(str(tmp_path / "store"), **options))
        return opened[-1]

    with closing(connect()) as con:
        con.execute("CREATE TABLE t (id INTEGER PRIMARY KEY, v TEXT)")
        con.execute("INSERT INTO t VALUES (1, 'a')")
        con.commit()
        try:
            outcome = function(con, connect)
        except kvql.Error as e:
            outcome = e.sqlstate
        finally:
            for one in opened:
                one.close()
    assert outcome == (own if module is kvql else of_sqlite)
