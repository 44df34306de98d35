"""Texts that differ only in their values share a prepared statement, and behave as if they didn't."""

import asyncio
import sys

import pytest

import kvql
from kvql.client.base import BaseClient

TABLE = "CREATE TABLE t (id integer PRIMARY KEY, name text UNIQUE, n integer CHECK (n < 1000))"


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.execute(TABLE)
        connection.executemany("INSERT INTO t VALUES (?, ?, ?)", [(n, f"it's {n}", n) for n in range(300)])
        yield connection


def has_compiled(work):
    files = set()
    sys.setprofile(lambda frame, *_: files.add(frame.f_code.co_filename))
    try:
        work()
    finally:
        sys.setprofile(None)
    return any("compiler/statements.py" in name for name in files)


def test_a_query_with_literals_is_not_compiled_again(con):
    def find(n):
        assert con.execute(f"SELECT n FROM t WHERE name = 'it''s {n}' AND id > -{n + 1}").fetchall() == [(n,)]

    assert has_compiled(lambda: find(0))
    for n in range(1, 20):
        find(n)
    assert not has_compiled(lambda: find(20))


def test_a_position_is_not_a_value(con):
    for n in range(30):
        rows = con.execute(f"SELECT id, -id FROM t WHERE id < 3 ORDER BY {1 + n % 2} LIMIT 1").fetchall()
        assert rows == [(2, -2) if n % 2 else (0, 0)]


def outcome_of(con, script):
    try:
        cursor = con.executescript(script)
        outcome = cursor.rowcount, cursor.notices
    except kvql.Error as error:
        outcome = error.sqlstate, str(error)
        con.rollback()
    return outcome, con.execute("SELECT count(*), sum(n) FROM t").fetchall()


@pytest.mark.parametrize("odd", ["(5, 'new', 1)", "(999, 'new', 1000)", "(999, 'new', 1)"])
def test_a_script_has_the_same_outcome_as_without_preparing(con, odd, monkeypatch):
    rows = [f"({n}, 'name {n}', 1)" for n in range(1000, 1150)]
    rows.insert(100, odd)
    script = "BEGIN;\n" + "".join(f"INSERT INTO t VALUES {row};\n" for row in rows) + "COMMIT;"
    prepared = outcome_of(con, script)
    con.execute("DELETE FROM t WHERE id >= 300")
    monkeypatch.setattr(BaseClient, "repeat_similar", lambda *_: None)
    assert prepared == outcome_of(con, script)


def test_an_asyncio_script_keeps_its_order():
    async def main():
        async with kvql.aio.connect(":memory:") as con:
            await con.execute(TABLE)
            steps = [f"INSERT INTO t VALUES ({n}, 'n{n}', 1); UPDATE t SET n = {n} WHERE id = {n};" for n in range(90)]
            await con.executescript(f"BEGIN; {' '.join(steps)} COMMIT;")
            return (await con.execute("SELECT count(*) FROM t WHERE n = id")).rows

    assert asyncio.run(main()) == [(90,)]


@pytest.mark.parametrize("operator", ["IN", "NOT IN"])
def test_lists_of_any_length_find_their_rows(con, operator):
    for length in (5, 6, 7, 8, 16, 17, 70, 9, 256, 257, 10, 11, 12):
        ids = list(range(1, length + 1))
        text = f"SELECT id FROM t WHERE n > ? AND id {operator} ({', '.join('?' * length)}) AND n < ? ORDER BY id"
        expected = [(n,) for n in range(3, 280) if (n in ids) is (operator == "IN")]
        assert con.execute(text, [2, *ids, 280]).fetchall() == expected
    text = f"SELECT id FROM t WHERE n > ? AND id {operator} ({', '.join('?' * 13)}) AND n < ? ORDER BY id"
    assert not has_compiled(lambda: con.execute(text, [2, *range(13), 280]))
