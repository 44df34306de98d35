"""PURGE FROM on the PostgreSQL port."""

import psycopg
import pytest

pytestmark = pytest.mark.long


@pytest.mark.parametrize("prepare", [False, True])
def test_a_row_is_erased_by_a_parameter(con, prepare):
    con.execute("UPDATE t SET name = 'c' WHERE id < 3")
    assert con.execute("PURGE FROM t WHERE id = %s", [1], prepare=prepare).statusmessage == "PURGE 1"
    assert con.execute("SELECT DISTINCT id FROM HISTORY OF t ORDER BY id").fetchall() == [(2,), (3,)]


def test_a_transaction_block_refuses_it(con):
    with pytest.raises(psycopg.errors.ActiveSqlTransaction), con.transaction():
        con.execute("PURGE FROM t WHERE id = 1")
    assert con.execute("SELECT count(*) FROM t").fetchone() == (3,)


def test_show_history_finds_the_commits_with_erased_rows(con):
    con.execute("CREATE TABLE visitors (id int PRIMARY KEY); CREATE NAMESPACE remarks")
    con.execute("INSERT INTO visitors VALUES (1), (2), (3); INSERT INTO remarks VALUES ('a', 1)")
    con.execute("INSERT INTO visitors VALUES (4)")
    con.execute("PURGE FROM visitors WHERE id < 3")
    for of in ("", "OF visitors", "OF remarks"):
        found = con.execute(f"SHOW HISTORY {of} WHERE erased > %s AND inserted > 0", ["1"])
        assert [row[3]["visitors"] for row in found if "visitors" in row[3]] == [{"inserted": 1, "erased": 2}]
    con.execute("DROP TABLE visitors; DROP NAMESPACE remarks")


def test_a_primary_key_named_erased_hides_the_count(con):
    con.execute("CREATE TABLE requests (erased text PRIMARY KEY)")
    con.execute("INSERT INTO requests VALUES ('a')")
    found = con.execute("SHOW HISTORY OF requests WHERE erased = %s", ["a"])
    assert [row[3] for row in found] == [{"requests": {"inserted": 1}}]
    con.execute("DROP TABLE requests")


def test_another_column_named_erased_does_not_hide_the_count(con):
    con.execute("CREATE TABLE guests (id int PRIMARY KEY, erased boolean)")
    con.execute("INSERT INTO guests (id) VALUES (1), (2), (3), (4)")
    con.execute("PURGE FROM guests WHERE id < 4")
    found = con.execute("SHOW HISTORY OF guests WHERE erased > %s AND id = %s", ["2", "4"])
    assert [row[3] for row in found] == [{"guests": {"inserted": 1, "erased": 3}}]
    con.execute("DROP TABLE guests")


def test_the_search_path_decides_whose_primary_key_hides_the_count(con):
    con.execute("CREATE SCHEMA wishing; CREATE TABLE wishing.wishes (erased text PRIMARY KEY)")
    con.execute("CREATE TABLE wishes (id int PRIMARY KEY, erased boolean)")
    con.execute("SET search_path = wishing")
    con.execute("INSERT INTO wishes VALUES ('a')")
    assert len(con.execute("SHOW HISTORY OF wishes WHERE erased = %s", ["a"]).fetchall()) == 1
    assert con.execute("SHOW HISTORY OF public.wishes WHERE erased = %s", ["2"]).fetchall() == []
    con.execute("DROP TABLE wishes, public.wishes; DROP SCHEMA wishing")
