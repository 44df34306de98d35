"""A column of USING is ambiguous if a source outside its join declares the same name."""

from __future__ import annotations

import pytest

import kvql


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as con:
        for name in "abc":
            con.execute(f"CREATE TABLE {name} (id int PRIMARY KEY, {name}_n int)")
            con.execute(f"INSERT INTO {name} VALUES (1, 1), (2, 2)")
        yield con


@pytest.mark.parametrize("tail", [", c WHERE c.id = 2", "JOIN c ON c.id = a.id"])
def test_a_query_fails_until_the_name_is_qualified(con, tail):
    with pytest.raises(kvql.Error) as raised:
        con.execute(f"SELECT id FROM a JOIN b USING (id) {tail}")
    assert raised.value.sqlstate == "42702"
    assert sorted(con.execute(f"SELECT a.id FROM a JOIN b USING (id) {tail}").fetchall()) == [(1,), (2,)]


@pytest.mark.parametrize("tail", ["JOIN c USING (id)", ""])
def test_a_query_runs_if_all_sources_share_the_column(con, tail):
    result = con.execute(f"SELECT id FROM a JOIN b USING (id) {tail}")
    assert (sorted(result.fetchall()), result.notices) == ([(1,), (2,)], [])


@pytest.mark.parametrize(
    "text",
    [
        "DELETE FROM c USING a JOIN b USING (id) WHERE id = 1",
        "DELETE FROM c USING a NATURAL JOIN b WHERE c.id = a.id OR id = 1",
        "UPDATE c SET c_n = id FROM a JOIN b USING (id) WHERE a.id = 1",
    ],
)
def test_a_write_fails_if_its_table_has_the_name_too(con, text):
    with pytest.raises(kvql.Error) as raised:
        con.execute(text)
    assert raised.value.sqlstate == "42702"
    assert con.execute("SELECT * FROM c").fetchall() == [(1, 1), (2, 2)]


@pytest.mark.parametrize("link", ["c.id = id", "b.id = c.id"])
def test_a_write_fails_even_if_both_columns_are_equal(con, link):
    with pytest.raises(kvql.Error, match="ambiguous"):
        con.execute(f"DELETE FROM c USING a JOIN b USING (id) WHERE {link} AND id = 1")
    con.execute("DELETE FROM c USING a JOIN b USING (id) WHERE c.id = a.id AND a.id = 1")
    assert con.execute("SELECT id FROM c").fetchall() == [(2,)]


def test_an_array_column_does_not_hide_a_source(con):
    con.execute("CREATE TABLE t (id int, a int[])")
    con.execute("INSERT INTO t VALUES (1, '{7}')")
    assert con.execute("SELECT id FROM a WHERE NOT EXISTS (SELECT 1 FROM t WHERE t.id = a.id)").fetchall() == [(2,)]
    assert (
        con.execute("MERGE INTO t USING a ON t.id = a.id WHEN NOT MATCHED THEN INSERT VALUES (a.id, NULL)").rowcount
        == 1
    )
