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


@pytest.mark.parametrize(
    "text",
    [
        "SELECT name, {n} * 3, id - {n}, id -1 FROM t WHERE id <> {n} OR name = '{s}'",
        "SELECT 1000000, 12 / (id * {n}) FROM t WHERE id = 1",
        "SELECT id, name FROM t WHERE id > {n} - 9 ORDER BY 2 DESC",
        "SELECT id FROM t ORDER BY id LIMIT {n}",
        "SELECT {n}::text, {n} ^ 2, 1e-2, '{s}' AS \"a 1\", E'{s}', round(1.25, {n} % 3)",
        "SELECT id + {n} FROM t GROUP BY id + {n}",
        "SELECT (ARRAY[1, {n}])[2], ARRAY['{s}'], '{{\"a\": {n}}}'::jsonb, '-- $1 ?' AS \"{{?\" FROM t",
        "SELECT id FROM t WHERE id IN ({n}" + ", 1000" * 200 + ")",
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


def test_the_columns_from_a_run_are_those_of_a_description(con):
    for text in (
        "SELECT id, name, name::varchar(3), 1.5, NULL, 'a' FROM t",
        "SELECT 't'::regclass, oid::regtype FROM pg_type LIMIT 1",
        "SELECT * FROM t a FULL JOIN (SELECT id, count(*) FROM t GROUP BY id) b USING (id)",
        "WITH gone AS (DELETE FROM t WHERE id = 9 RETURNING *) SELECT * FROM gone",
    ):
        results = con.pgconn.exec_(text.encode()), con.pgconn.exec_params(text.encode(), [])
        run, described = [
            [
                (one.fname(at), one.ftype(at), one.fmod(at), one.ftable(at), one.ftablecol(at))
                for at in range(one.nfields)
            ]
            for one in results
        ]
        assert run and run == described, text


def test_a_kept_plan_follows_the_search_path(con):
    con.execute("CREATE SCHEMA kept; CREATE TABLE kept.t AS SELECT 9 AS id")
    text = "SELECT max(a.id) FROM t a FULL JOIN t b USING (id) WHERE b.id > {}"
    try:
        for path, highest in (("public", 3), ("kept, public", 9), ("public, kept", 3)):
            con.execute(f"SET search_path = {path}")
            assert [con.execute(text.format(n % 2)).fetchone() for n in range(6)] == [(highest,)] * 6
    finally:
        con.execute("RESET search_path; DROP SCHEMA kept CASCADE")


def test_a_query_that_sessions_share_gets_the_new_types_of_its_parameters(con, other):
    text = b"SELECT id FROM t WHERE name = $1"
    con.pgconn.prepare(b"first", text)
    con.execute("ALTER TABLE t ALTER name TYPE integer USING id")
    con.pgconn.exec_prepared(b"first", [b"1"])
    other.pgconn.prepare(b"second", text)
    assert other.pgconn.describe_prepared(b"second").param_type(0) == 23
    con.execute("DEALLOCATE first")
    other.execute("DEALLOCATE second")


def test_a_shared_query_follows_the_search_path_of_each_session(con, other):
    query, sessions = "SELECT name FROM t WHERE id = %s", {"north": con, "south": other}
    for schema, session in sessions.items():
        session.execute(f"CREATE SCHEMA {schema}; CREATE TABLE {schema}.t (id integer PRIMARY KEY, name text)")
        session.execute(f"INSERT INTO {schema}.t VALUES (1, '{schema}')")
    for session in sessions.values():
        assert session.execute(query, [1], prepare=True).fetchall() == [("a",)]
    for schema, session in sessions.items():
        session.execute(f"SET search_path = {schema}")
    found = {schema: [one.execute(query, [1]).fetchone()[0] for _ in range(8)] for schema, one in sessions.items()}
    con.execute("DROP SCHEMA north, south CASCADE")
    assert found == {schema: [schema] * 8 for schema in sessions}


@pytest.mark.parametrize(
    "text",
    [
        "SELECT id FROM t WHERE id IN (%s, %s, %s::bigint, %s, %s) ORDER BY id",
        "SELECT %s, id FROM t WHERE id NOT IN (%s, %s, %s, %s) ORDER BY id",
        "SELECT id FROM t WHERE id IN (%s, %s, %s, %s, %s::smallint) ORDER BY id",
    ],
)
def test_lists_of_integers_answer_alike_in_every_width(con, text):
    def answer_for(text, values):
        try:
            cursor = con.execute(text, values, prepare=False, binary=True)
        except psycopg.Error as e:
            return e.sqlstate
        return [one.type_code for one in cursor.description], cursor.fetchall()

    for at in range(12):
        values = [70_000 + n if at * 5 >> n & 1 else n + at % 2 for n in range(5)]
        assert answer_for(text, values) == answer_for(f"{text} -- {at}", values), values
