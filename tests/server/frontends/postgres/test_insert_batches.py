"""The rows of a pipeline are inserted together, and answer as if they weren't."""

import psycopg
import pytest

INSERT = "INSERT INTO t VALUES (%s, %s)"


def rows_from(start, count=100):
    return [(n, None if n % 7 == 0 else f"name {n}") for n in range(start, start + count)]


@pytest.fixture
def cursor(con):
    cursor = con.cursor()
    cursor.executemany(INSERT, rows_from(100))  # only a repeated statement is batched
    return cursor


def test_every_row_is_stored_and_counted(con, cursor):
    cursor.executemany(INSERT, rows_from(200, 600))
    assert cursor.rowcount == 600
    assert con.execute("SELECT * FROM t WHERE id >= 100 ORDER BY id").fetchall() == rows_from(100, 700)


def test_constants_are_repeated_in_each_row(con):
    for start in (100, 200):
        con.cursor().executemany("INSERT INTO t (name, id) VALUES ('x', %s)", [(n,) for n in range(start, start + 100)])
    assert con.execute("SELECT count(*) FROM t WHERE name = 'x'").fetchone() == (200,)


def test_the_first_wrong_row_is_blamed_and_nothing_is_stored(con, cursor):
    rows = [*rows_from(200, 50), (150, "again"), (None, "no id"), *rows_from(300, 50)]
    with pytest.raises(psycopg.errors.UniqueViolation, match="150"):
        cursor.executemany(INSERT, rows)
    assert con.execute("SELECT max(id) FROM t").fetchone() == (199,)


def test_a_row_can_only_refer_to_earlier_rows(con):
    con.execute("ALTER TABLE t ADD COLUMN boss integer REFERENCES t")
    insert = "INSERT INTO t (id, boss) VALUES (%s, %s)"
    for start in (4, 50):
        con.cursor().executemany(insert, [(n, n - 1) for n in range(start, start + 46)])
    with pytest.raises(psycopg.errors.ForeignKeyViolation):
        con.cursor().executemany(insert, [*[(n, n + 1) for n in range(100, 120)], (120, 1)])
    assert con.execute("SELECT count(*) FROM t").fetchone() == (95,)


def test_a_rejected_value_of_a_sequence_is_not_hidden_by_a_retry(con):
    con.execute("CREATE TABLE s (id serial PRIMARY KEY CHECK (id <> 150), name text)")
    insert = "INSERT INTO s (name) VALUES (%s)"
    con.cursor().executemany(insert, [("first",)] * 100)
    with pytest.raises(psycopg.errors.CheckViolation):
        con.cursor().executemany(insert, [("second",)] * 100)
