"""A column of USING wins over one of a source outside its join, but never silently."""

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


@pytest.mark.parametrize(
    ("tail", "has_notice"),
    [(", c WHERE c.id = 2", True), ("JOIN c ON c.id = a.id", True), ("JOIN c USING (id)", False), ("", False)],
)
def test_a_query_gets_a_notice(con, tail, has_notice):
    result = con.execute(f"SELECT id FROM a JOIN b USING (id) {tail}")
    assert sorted(result.fetchall()) == [(1,), (2,)]
    assert any("refers to the USING column" in one.message for one in result.notices) == has_notice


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
def test_a_write_runs_if_both_columns_are_equal(con, link):
    con.execute(f"DELETE FROM c USING a JOIN b USING (id) WHERE {link} AND id = 1")
    assert con.execute("SELECT id FROM c").fetchall() == [(2,)]


def test_an_array_column_does_not_hide_a_source(con):
    con.execute("CREATE TABLE t (id int, a int[])")
    con.execute("INSERT INTO t VALUES (1, '{7}')")
    assert con.execute("SELECT id FROM a WHERE NOT EXISTS (SELECT 1 FROM t WHERE t.id = a.id)").fetchall() == [(2,)]
    assert (
        con.execute("MERGE INTO t USING a ON t.id = a.id WHEN NOT MATCHED THEN INSERT VALUES (a.id, NULL)").rowcount
        == 1
    )
