"""A commit that leaves the unique columns of its rows unchanged isn't checked for duplicates."""

import pytest
from kvql_server.engines import unique

import kvql


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as made:
        made.executescript(
            """CREATE TABLE t (id integer PRIMARY KEY, email text UNIQUE, "a""b" integer, n integer);
            INSERT INTO t VALUES (1, 'a', 1, 0), (2, 'b', 2, 0)"""
        )
        yield made


def test_an_update_of_other_columns_is_not_checked(con, monkeypatch):
    monkeypatch.setattr(unique.Check, "add", lambda *_: pytest.fail("checked"))
    con.executescript("BEGIN; UPDATE t SET n = 1 WHERE id = 1; UPDATE t SET n = 2, email = 'b' WHERE id = 2; COMMIT")
    assert con.execute("SELECT n FROM t ORDER BY id").fetchall() == [(1,), (2,)]


@pytest.mark.parametrize("change", ["email = 'a'", '"a""b" = 1'])
def test_a_row_cannot_take_the_value_that_another_updated_row_keeps(con, change):
    if "email" not in change:
        con.execute('CREATE UNIQUE INDEX ON t ("a""b")')
    with pytest.raises(kvql.IntegrityError):
        con.execute(f"UPDATE t SET n = 1, {change}")
    assert con.execute("SELECT sum(n) FROM t").fetchone() == (0,)
