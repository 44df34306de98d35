"""DRY RUN IMPORT names the rows that it would overwrite."""

import pytest

import kvql

UPDATE = "ON CONFLICT (id) DO UPDATE SET n = EXCLUDED.n"


@pytest.fixture
def con(tmp_path):
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY, n int CHECK (n >= 0))")
        connection.execute("INSERT INTO t SELECT n, 0 FROM generate_series(1, 20) n")
        yield connection


def overwritten(con, clauses):
    cursor = con.execute(f"DRY RUN IMPORT FROM {clauses}")
    assert all(notice.severity == "NOTICE" for notice in cursor.notices)
    return [notice.message for notice in cursor.notices if "overwritten" in notice.message]


@pytest.mark.parametrize("begins", [False, True])
def test_only_rows_that_would_change_count(con, tmp_path, begins):
    (tmp_path / "t.csv").write_text("id,n\n1,5\n2,0\n3,-1\n4,7\n99,1\n1,6\n")
    if begins:
        con.execute("BEGIN")
    assert overwritten(con, f"'t.csv' INTO t {UPDATE}") == [
        "2 existing rows would be overwritten: 000000000001, 000000000004"
    ]
    assert overwritten(con, f"'t.csv' INTO t {UPDATE} WHERE t.id > 1") == [
        "1 existing row would be overwritten: 000000000004"
    ]
    assert overwritten(con, "'t.csv' INTO t ON CONFLICT DO NOTHING") == overwritten(con, "'t.csv' INTO t") == []
    assert con.execute("SELECT count(*), sum(n) FROM t").fetchall() == [(20, 0)]


def test_a_long_list_is_cut(con, tmp_path):
    (tmp_path / "t.csv").write_text("id,n\n" + "".join([f"{n},1\n" for n in range(1, 30)]))
    [message] = overwritten(con, f"'t.csv' INTO t {UPDATE}")
    assert message.startswith("20 existing rows")
    assert message.endswith("000000000010, and 10 more")


def test_documents_and_scripts(con, tmp_path):
    (tmp_path / "d.csv").write_text("key,n\na,5\nb,2\nc,9\n")
    con.executescript("""PUT a {"n": 1}, b {"n": 2}; PUSH l 1; EXPORT main TO 'main.kvql'""")
    replacing = "ON CONFLICT DO UPDATE SET value = EXCLUDED.value"
    assert overwritten(con, f"'d.csv' KEY key {replacing}") == ["1 existing pair would be overwritten: a"]
    con.executescript("""UPDATE b {"n": 3}; PUSH l 2""")
    assert overwritten(con, "'main.kvql'") == ["2 existing pairs would be overwritten: b, l"]
