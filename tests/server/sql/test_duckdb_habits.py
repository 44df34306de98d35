"""A statement written for DuckDB gives DuckDB's result, or says why it doesn't."""

import pytest

import kvql

pytestmark = pytest.mark.long
ROWS = """\
g,n,tags,t
a,4,x|y,1999-12-31 23:59:59.5
a,4,x,2012-01-01 00:00:00
a,1,|é|,2012-02-29 13:30:00
b,,,
c,-2,y,2021-01-03 06:00:01
"""
UNITS = ("year", "quarter", "month", "week", "day", "hour", "minute", "second")


@pytest.fixture
def con(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "f.csv").write_text(ROWS)
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as con:
        yield con


def notices(con, query):
    cursor = con.execute(query)
    cursor.fetchall()
    return [notice.message for notice in cursor.notices]


@pytest.mark.parametrize(
    "query",
    [
        *[
            f"SELECT {unit}(a.t), date_diff('{unit}s', a.t, b.t) FROM 'f.csv' a, 'f.csv' b ORDER BY ALL NULLS LAST"
            for unit in UNITS
        ],
        "SELECT dayname(t), monthname(t), strftime(time_bucket(INTERVAL 7 DAYS, t), '%c') FROM 'f.csv'",
        "SELECT string_split(tags, '|'), str_split(tags, ''), string_split('', ',') FROM 'f.csv'",
        "SELECT len(tags), len(string_split(tags, '|')), len([]) FROM 'f.csv'",
        "SELECT g, count_if(n > 1), mode(n), list(n ORDER BY t DESC) FROM 'f.csv' GROUP BY g ORDER BY ALL DESC",
        "SELECT quantile_cont(n, 0.25), quantile_cont(n, [0.5, 1]), sum(n) FILTER (g = 'a') FROM 'f.csv'",
        "SELECT g, count_if(n > 1) OVER (ORDER BY g) FROM 'f.csv' ORDER BY ALL",
        "WITH w AS (FROM 'f.csv' WHERE n > 0) SELECT DISTINCT g, n FROM w ORDER BY ALL",
        "SELECT z, a, tags FROM read_csv('f.csv', names = ['z', 'a'], types = {'a': 'VARCHAR'})",
        "SELECT zz, b, a FROM read_csv('f.csv', header = false, skip = 1, "
        "columns = {'zz': 'VARCHAR', 'b': 'DOUBLE', 'a': 'VARCHAR', 't': 'TIMESTAMP'})",
        "SELECT n, tags FROM read_csv('f.csv', types = {'n': 'VARCHAR'}, nullstr = ['x', 'y', ''])",
    ],
)
def test_the_result_is_the_same(con, query):
    import duckdb

    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as duck:
        assert con.execute(query).fetchall() == duck.execute(query).fetchall()


def test_a_repeated_statement_uses_its_own_interval(con):
    assert [con.execute(f"SELECT INTERVAL {days} DAY").fetchone()[0].days for days in range(40)] == list(range(40))


def test_a_column_called_all_keeps_its_meaning(con):
    assert con.execute('SELECT n FROM (VALUES (1, 9), (2, 8)) t (n, "all") ORDER BY all').fetchall() == [(2,), (1,)]


def test_describe_accepts_select_star(con):
    expected = con.execute("DESCRIBE 'f.csv'").fetchall()
    assert con.execute("DESCRIBE SELECT * FROM read_csv('f.csv')").fetchall() == expected


def test_braces_in_a_template_are_refused(con):
    with pytest.raises(kvql.DataError, match="placeholders"):
        con.execute("SELECT format('{:.2f}', n) FROM 'f.csv'").fetchall()
    assert notices(con, "SELECT format('{%s}', n), format('{}') FROM 'f.csv'") == []


@pytest.mark.parametrize("copies", [0, 11_000])
def test_a_top_n_query_starts_with_values(con, tmp_path, copies):
    (tmp_path / "f.csv").write_text(ROWS + "d,5,,\n" * copies)
    cursor = con.execute("SELECT n IS NULL FROM 'f.csv' ORDER BY n + 1 LIMIT 2")
    assert (cursor.fetchall(), cursor.notices) == ([(False,), (False,)], [])


@pytest.mark.parametrize("word", ["ANTI", "SEMI", "ASOF"])
def test_an_unsupported_join_is_not_silently_an_inner_join(con, word):
    with pytest.raises(kvql.ProgrammingError, match=f"{word} JOIN is not supported"):
        con.execute(f"SELECT g FROM 'f.csv' {word} JOIN 'f.csv' b USING (g)")
    with pytest.raises(kvql.Error) as caught:
        con.execute(f"SELECT g FROM 'f.csv' a {word} JOIN 'f.csv' b USING (g)")
    assert f"instead of a {word} JOIN b" in caught.value.hint


@pytest.mark.parametrize("names", ["['a', 'a']", "['']", "'a'", "['a', 'b', 'c', 'd', 'e']"])
def test_invalid_column_names_are_rejected(con, names):
    with pytest.raises(kvql.Error, match=r"invalid value for option names|5 column names"):
        con.execute(f"SELECT * FROM read_csv('f.csv', names = {names})")


def test_an_unnamed_column_is_named_by_its_position(con, tmp_path):
    (tmp_path / "f.csv").write_text(",city\n1,Ulm\n2,Bonn\n")
    [notice] = con.execute("SELECT * FROM 'f.csv'").notices
    assert "column1" in notice.message
    assert con.execute("SELECT column1, city FROM 'f.csv'").fetchall() == [(1, "Ulm"), (2, "Bonn")]


def test_a_column_of_quoted_empty_cells_gets_a_notice(con, tmp_path):
    (tmp_path / "f.csv").write_text('"id","Low end"\n"1",""\n"2",""\n')
    [notice] = con.execute("""SELECT count("Low end") FROM 'f.csv'""").notices
    assert con.execute(f"SELECT count({notice.hint.partition('write ')[2]}) FROM 'f.csv'").fetchall() == [(0,)]
    assert notices(con, "SELECT id FROM 'f.csv'") == []


def test_a_subscript_that_may_count_from_one_gets_a_notice(con, tmp_path):
    (tmp_path / "f.jsonl").write_text('{"tags": ["a", "b"]}\n' * 2)
    assert notices(con, "SELECT tags[1] FROM 'f.jsonl'") == ["subscripts start at 0, so [1] is the second item"]
    assert notices(con, "SELECT tags[0], tags[1] FROM 'f.jsonl'") == []
    assert notices(con, "SELECT tags -> 1 FROM 'f.jsonl'") == []


def test_json_each_of_an_array_names_the_right_function(con):
    query = "SELECT item.value FROM (VALUES ([1, 2])) t (a), {}(a) AS item"
    with pytest.warns(kvql.ResultWarning, match="json_array_elements"):
        assert con.execute(query.format("json_each")).fetchall() == []
    assert con.execute(query.format("json_array_elements")).fetchall() == [(1,), (2,)]


def test_an_unknown_aggregate_with_order_by_is_reported_as_unknown(con):
    with pytest.raises(kvql.Error, match="function last does not exist") as caught:
        con.execute("SELECT last(n ORDER BY t) FROM 'f.csv'")
    assert caught.value.sqlstate == "42883"
