"""Simple queries that differ only in their literals share a prepared statement, and answer as if they did not."""

from __future__ import annotations

import psycopg
import pytest

NUMBERS = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 0, -1, -2, -3, -4, -5, -6, 999_999_999, 2**31, 1]
TEXTS = ["a", "it''s", "1", "", "b", '"', "2026-01-01"]


def answer(con, text: str) -> object:
    try:
        with con.transaction(force_rollback=True):
            cursor = con.execute(text, prepare=False)
            return cursor.statusmessage, cursor.description and ([*map(tuple, cursor.description)], cursor.fetchall())
    except psycopg.Error as e:
        return e.sqlstate, e.diag.message_primary, e.diag.statement_position


@pytest.mark.quick(3)
@pytest.mark.parametrize(
    "text",
    [
        "SELECT name, {n} * 3, id - {n}, id -1 FROM t WHERE id <> {n} OR name = '{s}'",
        "SELECT 1000000, 12 / (id * {n}) FROM t WHERE id = 1",
        "SELECT id, name FROM t WHERE id > {n} - 9 ORDER BY 2 DESC",
        "SELECT id FROM t ORDER BY id LIMIT {n}",
        "SELECT {n}::text, {n} ^ 2, 1e-2, '{s}' AS \"a 1\", E'{s}', round(1.25, {n} % 3)",
        "SELECT id + {n} FROM t GROUP BY id + {n}",
        "UPDATE t SET name = '{s}', id = id + {n} * 10 WHERE id = 2",
        "INSERT INTO t VALUES ({n}, '{s}') RETURNING *",
        "INSERT INTO t VALUES ('{n}', {n})",
    ],
)
def test_the_answers_are_the_same(con, text):
    for at, number in enumerate(NUMBERS):
        own = text.format(n=number, s=TEXTS[at % len(TEXTS)])
        assert answer(con, own) == answer(con, f"{own} -- a comment prevents the sharing"), own


def test_a_shared_statement_follows_its_table(con, other):
    for number in range(10):
        con.execute(f"SELECT * FROM t WHERE id = {number}")
    [shown] = other.execute("SELECT query FROM pg_stat_activity WHERE pid = %s", [con.info.backend_pid]).fetchone()
    assert "$1" in shown
    other.execute("ALTER TABLE t ADD extra integer DEFAULT 7; UPDATE t SET id = 77 WHERE id = 1")
    assert con.execute("SELECT * FROM t WHERE id = 77").fetchall() == [(77, "a", 7)]
