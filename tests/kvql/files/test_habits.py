"""A query on a file that was written for another database gives that database's result, or a useful hint."""

from decimal import Decimal

import pytest

import kvql
from kvql.files.used_columns import STRING_FUNCTIONS

pytestmark = pytest.mark.long
ROWS = 'n,title,price\n0,The End,$2.50\n4,"",$10\n4,On the Road,\n,,$1.25\n'


@pytest.fixture
def con(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "f.csv").write_text(ROWS)
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as con:
        yield con


def run(con, items):
    cursor = con.execute(f"SELECT {items} FROM 'f.csv'")
    return cursor.fetchall(), [notice.hint for notice in cursor.notices]


def error_hint(con, query):
    with pytest.raises(kvql.Error) as caught:
        con.execute(query).fetchall()
    return caught.value.hint


def in_duckdb(items):
    import duckdb

    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as duck:
        return duck.execute(f"SELECT {items} FROM 'f.csv'").fetchall()


@pytest.mark.parametrize(
    "items",
    [
        "sum(replace(price, '$', '')::numeric), max(substr(f.PRICE, 2)::numeric)",
        "ifnull(n, -1), instr('abc', 'c'), list_contains(ARRAY[4, NULL], n)",
        "group_concat(n), group_concat(DISTINCT n, '; ' ORDER BY n DESC), group_concat(n) FILTER (n > 9)",
        "group_concat(n) OVER ()",
        "regexp_extract_all('a1 b', '([a-z])([0-9])?', 2), regexp_extract_all('äb', 'x*'), regexp_extract_all('', 'x')",
        "count(*), count(n), 100.0 * count(n) / count(*)",
        "count(*) FILTER (title IS NULL OR title = ''), count_if(title LIKE '%oad')",
    ],
)
def test_the_result_is_that_of_duckdb_without_a_notice(con, items):
    assert run(con, items) == (in_duckdb(items), [])


@pytest.mark.parametrize(
    ("written", "advice", "corrected"),
    [
        ("count(n) / count(*)", "::numeric", "count(n) / count(*)::numeric"),
        ("10 * count(n) / nullif(count(*), 0)", "::numeric", "10 * count(n) / nullif(count(*)::numeric, 0)"),
        ("count(title)", "nullif(title, '')", "count(nullif(title, ''))"),
        ("title IS NULL", "nullif(title, '')", "nullif(title, '') IS NULL"),
    ],
)
def test_following_the_hint_gives_the_result_of_duckdb(con, written, advice, corrected):
    _, [hint] = run(con, written)
    assert advice in hint
    assert run(con, corrected) == (in_duckdb(written), [])


def test_an_empty_string_is_found_late_in_a_large_file(con, tmp_path):
    (tmp_path / "f.csv").write_text("n,title\n" + "1,A rather long title\n" * 200_000 + '2,""\n')
    assert run(con, "count(title)") == ([(200_001,)], ["to treat them as NULL, write nullif(title, '')"])


def test_like_points_out_what_sqlite_would_find(con):
    assert run(con, "count_if(title LIKE '%the%')") == ([(1,)], ["to ignore case, use ILIKE"])
    assert run(con, "count_if(title ILIKE '%the%')") == ([(2,)], [])


def test_iif_and_ifnull_skip_the_other_operand(con):
    assert run(con, "sum(iif(n = 0, 1, 8 / n)), sum(ifnull(n, 1 / n))") == ([(5, 8)], [])


@pytest.mark.parametrize("other", ["price", "f.price", "*", "f.*", "to_jsonb(f)"])
def test_a_column_with_another_use_stays_numeric(con, other):
    rows, _ = run(con, f"{other}, CASE WHEN n > 9 THEN trim(price) END")
    assert [row[:-1] for row in rows] == run(con, other)[0]


@pytest.mark.parametrize("function", sorted(STRING_FUNCTIONS))
def test_only_functions_that_reject_numbers_keep_a_column_as_text(con, function):
    for rest in ("", ", 1", ", 'a'", ", 'a', 1", ", 'a', 'b'"):
        with pytest.raises(kvql.Error) as caught:
            run(con, f"n, {function}(n{rest})")
        assert caught.value.sqlstate == "42883"


def test_the_cast_for_arithmetic_on_strings_keeps_fractions(con):
    query = "SELECT {} / 2 FROM (VALUES ('7'), ('7.50')) t (price)"
    cast = error_hint(con, query.format("price")).removeprefix("use ").partition(", ")[0].replace("…", "price")
    assert con.execute(query.format(cast)).fetchall() == [(Decimal("3.5"),), (Decimal("3.75"),)]


def test_other_spellings_of_columns_get_a_hint(con):
    assert "numbered from 1" in error_hint(con, "SELECT column0 FROM read_csv('f.csv', header = false)")
    assert error_hint(con, "SELECT [Unit price] FROM 'f.csv'").endswith('use "Unit price"')


@pytest.mark.parametrize("condition", ["{} = true", "false <> {}", "{} IS TRUE", "{} IN (true)"])
def test_yes_and_no_are_compared_with_casts(con, tmp_path, condition):
    (tmp_path / "f.csv").write_text("n,paid\n1,Yes\n2,No\n3,Yes\n")
    written = f"count(*) FILTER ({condition})".format("f.paid")
    assert run(con, written) == (in_duckdb(written), [])


@pytest.mark.parametrize(("kind", "values"), [("boolean", "(1, true), (2, true)"), ("text", "(1, 'Yes'), (2, 'Yes')")])
@pytest.mark.parametrize(
    "statement",
    [
        "SELECT t.n FROM 'f.csv' f JOIN t ON f.n = t.n AND f.paid = t.done",
        "SELECT n FROM 'f.csv' WHERE paid IN (SELECT done FROM t)",
        "SELECT min(n) FROM t WHERE done IN (SELECT paid FROM 'f.csv')",
        "DELETE FROM t USING 'f.csv' f WHERE f.n = t.n AND done = f.paid RETURNING t.n",
    ],
)
def test_yes_and_no_match_the_column_of_a_table(con, tmp_path, kind, values, statement):
    (tmp_path / "f.csv").write_text("n,paid\n1,Yes\n2,No\n")
    con.executescript(f"CREATE TABLE t (n integer, done {kind}); INSERT INTO t VALUES {values}")
    assert con.execute(statement).fetchall() == [(1,)]


@pytest.mark.parametrize(
    "query",
    [
        "SELECT n FROM 'f.csv' WHERE paid IN (SELECT paid FROM 'f.csv' WHERE n = 1) AND n IN (SELECT n FROM t)",
        "SELECT f.n FROM 'f.csv' f JOIN (SELECT word AS paid FROM t) x ON f.paid = x.paid",
        "SELECT f.n FROM 'f.csv' f JOIN t ON f.paid IN (t.paid, t.word)",
    ],
)
def test_an_unrelated_boolean_column_leaves_yes_and_no_as_strings(con, tmp_path, query):
    (tmp_path / "f.csv").write_text("n,paid\n1,Yes\n2,No\n")
    con.executescript("CREATE TABLE t (n integer, paid boolean, word text); INSERT INTO t VALUES (1, NULL, 'Yes')")
    assert con.execute(query).fetchall() == [(1,)]


def test_real_booleans_get_no_notice(con, tmp_path):
    (tmp_path / "f.csv").write_text("n,paid\n1,true\n2,false\n")
    assert run(con, "count(*) FILTER (paid = true)") == ([(1,)], [])
