"""Division and the option ``typed`` use the column types that DESCRIBE shows."""

import re
import subprocess
import sys
from datetime import date
from decimal import Decimal

import pytest

import kvql
from kvql.errors import Reason


@pytest.fixture
def con(tmp_path):
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as connection:
        yield connection


def declared(con, table):
    return {name: kind.lower() for what, name, kind in con.execute(f"DESCRIBE {table}") if what == "field"}


def test_a_typed_table_declares_each_column(con, tmp_path):
    (tmp_path / "a.csv").write_text(
        "key,Unit Price,qty,big,ok,day,at,tags,nothing\n"
        "a,7,2,5000000000,true,31/01/2026,2026-01-02T03:04:05Z,[1],\n"
        "b,7.50,,1,false,NA,,[],\n"
    )
    con.execute("CREATE TABLE t AS FROM 'a.csv' WITH (typed = true)")
    types = ["text", "numeric", "integer", "bigint", "boolean", "date", "timestamp with time zone", "jsonb", "any"]
    assert list(declared(con, "t").values()) == types
    assert con.execute('SELECT "Unit Price" / 2, day FROM t ORDER BY 1').fetchall() == [
        (Decimal("3.5"), date(2026, 1, 31)),
        (Decimal("3.75"), None),
    ]


def test_a_typed_table_loses_no_odd_value(con, tmp_path):
    (tmp_path / "a.jsonl").write_text(
        '{"n": 1, "day": "2026-01-01"}\n{"n": "x", "day": "2026-01-02"}\n{"n": 2.5, "day": "soon"}\n'
    )
    con.execute("CREATE TABLE t AS FROM 'a.jsonl' WITH (typed = true)")
    assert declared(con, "t") == {"n": "any", "day": "text"}
    assert con.execute("SELECT n, day FROM t").fetchall() == con.execute("FROM 'a.jsonl'").fetchall()


def test_words_among_dates_keep_a_column_from_being_declared(con, tmp_path):
    dates = '"Dec 18, 2009",1\n"May 20, 2001",2\n' * 3
    (tmp_path / "a.csv").write_text(f"day,n\n{dates}Unknown,3\nTBD,4\n?,5\n")
    source = """'a.csv' WITH (typed = true, null = {"day": "?"})"""
    assert not con.execute(f"SELECT n FROM {source}").notices
    with pytest.raises(kvql.DataError, match="'Unknown' on line 8 is not a date") as refused:
        con.execute(f"CREATE TABLE t AS FROM {source}")
    corrected = refused.value.hint.partition("write ")[2].partition("; ")[0]
    assert not con.execute(f"CREATE TABLE u AS FROM {corrected}").notices
    assert con.execute("SELECT count(day), year(max(day)) FROM u").fetchall() == [(6, 2009)]


def test_an_invisible_character_in_a_date_is_named(con, tmp_path):
    (tmp_path / "a.csv").write_text("day,n\n15 May 2001,1\n16 May 2001,2\n17\xa0May 2001,3\n", encoding="utf-8")
    with pytest.raises(kvql.DataError, match=r"U\+00A0"):
        con.execute("CREATE TABLE t AS FROM 'a.csv' WITH (typed = true)")


def test_the_hint_for_loading_a_file_again_replaces_the_old_rows(con, tmp_path):
    load = "CREATE TABLE t AS FROM 'a.csv'"
    (tmp_path / "a.csv").write_text("n\n1\n")
    con.execute(load)
    (tmp_path / "a.csv").write_text("n\n2\n")
    with pytest.raises(kvql.Error, match="already exists") as caught:
        con.execute(load)
    con.execute(re.search("run (.*) first", caught.value.hint)[1])
    con.execute(load)
    assert con.execute("SELECT n FROM t").fetchall() == [(2,)]


@pytest.mark.parametrize(
    "statement",
    [
        "SELECT {} FROM t",
        "SELECT {} FROM (SELECT * FROM t LIMIT 1)",
        "SELECT * EXCLUDE ({}) FROM t",
        "INSERT INTO t ({}) VALUES (1)",
        "ALTER TABLE t DROP {}",
    ],
)
def test_a_suggested_column_is_quoted(con, statement):
    con.execute('CREATE TABLE t (n int, "Unit Price" int)')
    with pytest.raises(kvql.Error) as caught:
        con.execute(statement.format("unit_price"))
    assert caught.value.hint.startswith('did you mean "Unit Price"?')


def test_given_types_and_aliases_apply(con, tmp_path):
    (tmp_path / "a.csv").write_text("a,b\n1,2\n")
    source = """'a.csv' WITH (typed = true, types = {"A": "float", "b": "text"}) AS f (x, y)"""
    con.execute(f"CREATE TABLE t AS SELECT f.x, y FROM {source}")
    assert list(map(repr, con.execute("SELECT x, y FROM t").fetchone())) == ["1.0", "'2'"]


def test_without_the_option_a_notice_mentions_it(con, tmp_path):
    (tmp_path / "a.csv").write_text("a,b\n1,x\n")
    [notice] = con.execute("CREATE TABLE t AS FROM 'a.csv'").notices
    assert (notice.reason, notice.severity) == (Reason.UNTYPED_COLUMNS, "NOTICE")
    assert notice.hint.endswith("'a.csv' WITH (typed = true)")
    assert declared(con, "t") == {"a": "any", "b": "any"}
    assert not con.execute("CREATE TABLE u AS FROM 'a.csv' WITH (typed = false)").notices
    assert not con.execute("CREATE TABLE v AS SELECT a::int FROM 'a.csv'").notices


PRICES = "SELECT * FROM (VALUES (7, 3), (7.50, 5)) AS v (price, qty)"
HALVES = [
    "SELECT price / 2 FROM {}",
    "SELECT price / '2' FROM {}",
    "SELECT 49 / (2 * price) FROM {}",
    "SELECT (price - qty + 3) / 2 FROM {}",
    "SELECT round(abs(-price) / 2, 2) FROM {}",
    "SELECT round(price) / 2 FROM {}",
    "SELECT greatest(nullif(coalesce(price, 0), 1), qty) / 2 FROM {}",
    "SELECT CASE WHEN qty > 0 THEN price ELSE 0 END / 2 FROM {}",
    "SELECT min(price) / 2 FROM {}",
    "SELECT first_value(price) OVER (ORDER BY qty) / 2 FROM {}",
    "SELECT price / 2 FROM {} GROUP BY price ORDER BY 1",
    "SELECT (SELECT min(price) FROM {}) / 2",
    "SELECT (SELECT f.price / 2) FROM {} f",
    "SELECT price / 2 FROM {0} a FULL JOIN {0} b USING (price)",
    "WITH w (p) AS (SELECT price FROM {} UNION ALL SELECT 1) SELECT p / 2 FROM w",
    "SELECT qty / 2 + 2 FROM {}",
    "SELECT CASE price WHEN 7 THEN qty END / 2 + 2 FROM {}",
    "SELECT nullif(qty, price) / 2 + 2 FROM {}",
    "SELECT price::int / 2 + 0.5 FROM {}",
]


@pytest.mark.long
@pytest.mark.parametrize("ending", ["csv", "json", "jsonl", "xlsx", "parquet"])
def test_division_keeps_the_fraction(con, ending):
    con.execute(f"EXPORT ({PRICES}) TO 'p.{ending}'")
    cursors = {text: con.execute(text.format(f"'p.{ending}'")) for text in HALVES}
    found = {text: (cursor.fetchall()[0][0], cursor.notices) for text, cursor in cursors.items()}
    assert found == dict.fromkeys(HALVES, (3.5, []))


@pytest.mark.long
def test_integers_that_parquet_stores_as_floats_divide_exactly(con):
    query = "SELECT y::float8 AS year, p::float8 AS price FROM (VALUES (1994, 7), (NULL, 7.5)) AS v (y, p)"
    con.execute(f"EXPORT ({query}) TO 'p.parquet'")
    assert declared(con, "'p.parquet'") == {"year": "integer", "price": "decimal"}
    cursor = con.execute("SELECT min(year / 10), min(price / 2) FROM 'p.parquet'")
    assert (cursor.fetchall(), cursor.notices) == ([(Decimal("199.4"), 3.5)], [])
    assert con.execute("SELECT min(year / 4) FROM 'p.parquet' WITH (typed = true)").fetchall() == [(498.5,)]


def test_only_division_changes(con, tmp_path):
    (tmp_path / "p.csv").write_text("price,qty\n7,3\n7.50,5\n")
    row = con.execute(
        """SELECT price, price * 2, price % 2, qty, qty / 2 FROM 'p.csv' WITH (types = 'qty float')"""
    ).fetchone()
    assert (list(map(type, row)), row[-1]) == ([int, int, int, int, Decimal], 1.5)


@pytest.mark.long
@pytest.mark.parametrize("first_column", ["item", "key"])
def test_division_in_the_shells_target(tmp_path, first_column):
    (tmp_path / "p.csv").write_text(f"{first_column},price,qty\na,7,3\nb,7.50,5\n")
    script = """
        SELECT min(price / 2) = 3.5, min(qty / 2);
        CREATE VIEW v AS SELECT price / 2 AS h FROM p; SELECT min(h) = 3.5 FROM v;
        CREATE TABLE t AS SELECT price / 2 AS h FROM p; SELECT min(h) = 3.5 FROM t;
        UPDATE p SET price = price / 2, qty = qty + 0; SELECT min(price) = 3.5;
        SELECT min(qty / 4)
    """
    command = [sys.executable, "-m", "kvql_shell.main", "p.csv", "--no-header", "--strict", "-c", script]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["true", "1.5", "true", "true", "true", "0.75"]


@pytest.mark.long
def test_types_and_notices_cross_the_network(tmp_path, server):
    (tmp_path / "p.csv").write_text("id,price,zip\n1,7,01\n2,7.50,02\n")
    with server.connect(files=tmp_path) as con:
        con.execute("CREATE TABLE typed AS FROM 'p.csv' WITH (typed = true)")
        for source in ("'p.csv'", "typed"):
            assert con.execute(f"SELECT min(price / 2) FROM {source}").fetchall() == [(3.5,)]
        con.execute("CREATE TABLE untyped AS FROM 'p.csv'")
        con.execute("CREATE INDEX ON untyped (zip)")
        for _ in range(5):
            cursor = con.execute("UPDATE untyped SET id = 3 / (id / id * ?) WHERE zip = '01' RETURNING id", [2])
            assert cursor.fetchall() == [(1.5,)]
            assert con.execute("SELECT id FROM untyped WHERE zip = ?", [1]).fetchall() == []  # '01' is no number
            assert con.execute("SELECT zip FROM untyped WHERE price = ?", ["7"]).fetchall() == [("01",)]
