"""The functions that come from DuckDB give the same results as DuckDB itself."""

from datetime import UTC, datetime, timedelta
from itertools import product
from random import Random
from unittest.mock import patch

import pytest
from kvql_server.sql.functions import edit_distance

import kvql
from kvql import errors

SPECIFIERS = "|".join([*[f"%{one}" for one in "aAbBcdfgGhHIjmMnpSTuUVwWxXyYz%"], *[f"%-{one}" for one in "dHIjmMSy"]])
FORMATS = [
    "%Y-%m-%d", "%-d/%-m/%y %I:%M %p", "%Y%m%d%H%M%S", "%a, %d %b %Y", "%A %B %-d, %Y", "%c.%f", "%X.%g", "%Y %j",
    "%G-W%V-%u", "%Y %U %w", "%Y %W", "%xT%H:%M%z",
]  # fmt: skip


@pytest.fixture
def con(tmp_path):
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as con:
        yield con


@pytest.fixture(scope="module")
def duck():
    import duckdb

    with duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False}) as duck:
        duck.execute("SET TimeZone = 'UTC'")
        yield duck


def compare(con, duck, query):
    assert con.execute(query).fetchall() == duck.execute(query).fetchall(), query[:100]


def table(rows, columns):
    cells = [", ".join("NULL" if cell is None else kvql.values.literal(cell) for cell in row) for row in rows]
    return f"(VALUES ({'), ('.join(cells)})) AS t ({columns})"


def times(count):
    rng = Random(1)
    start = datetime(1950, 1, 1, tzinfo=UTC)
    found = [start + timedelta(microseconds=rng.randrange(3 * 10**15)) for _ in range(count)]
    found += [datetime(year, *day, tzinfo=UTC) for year in (2017, 2018, 2020) for day in ((1, 1), (12, 31, 12))]
    return table([(time.isoformat()[:-6],) for time in found], "s")


@pytest.mark.long
def test_strftime(con, duck):
    calls = f"strftime(s::timestamp, '{SPECIFIERS}'), strftime('%d.%m.%Y', s::date)"
    compare(con, duck, f"SELECT {calls} FROM {times(100)}")


@pytest.mark.long
@pytest.mark.parametrize("format", FORMATS)
def test_strptime_of_right_and_damaged_strings(con, duck, format):
    rng = Random(format)
    texts = [text for (text,) in duck.execute(f"SELECT strftime(s::timestamp, '{format}') FROM {times(40)}").fetchall()]
    for text in texts * 4:
        at = rng.randrange(len(text))
        texts.append(text[:at] + rng.choice(["", " ", "1", "3", "9", "x", text[at].swapcase()]) + text[at + 1 :])
    compare(con, duck, f"SELECT s, strftime(try_strptime(s, '{format}'), '%c.%f') FROM {table(zip(texts), 's')}")


@pytest.mark.long
def test_regexp_extract(con, duck):
    source = table(zip(["ab12", "AB", "", "aä.b", "a|b", None]), "s")
    patterns = ["(a)(.*)", "(x)?(b)", "(a|ab)()", "(^b)($)"]
    rests = ["", ", 1", ", 2", ", 3", ", 'i'", ", 0, 's'", ", 2, 'sim'", ", 0, 'l'", ", ARRAY['x', 'y']"]
    for pattern, rest in product(patterns, rests):
        compare(con, duck, f"SELECT regexp_extract(replace(s, '|', chr(10)), '{pattern}'{rest}) FROM {source}")


@pytest.mark.long
def test_levenshtein_and_strip_accents(con, duck):
    rng = Random(2)
    words = ["".join(rng.choices("aaabbé한øßǖйがि\u0301ﬁ", k=rng.choice([0, 1, 3, 8, 70]))) for _ in range(400)]
    source = table(zip(words[::2], words[1::2], strict=True), "a, b")
    compare(con, duck, f"SELECT levenshtein(a, b), strip_accents(a) FROM {source}")


@pytest.mark.long
@pytest.mark.parametrize("size", [0, 30, 6000])
def test_arg_min_and_arg_max(con, duck, size):
    duck.execute("DROP TABLE IF EXISTS r")
    for one in (con, duck):
        one.execute(f"""CREATE TABLE r AS SELECT n, n % 4 AS g, CASE WHEN n % 3 > 0 THEN 'x' || n END AS x,
            CASE WHEN n % 5 > 0 THEN n * 7919 % 10007 END AS y FROM generate_series(1, {size}) AS s (n)""")
    calls = "arg_min(x, y), max_by(y, x), arg_max(n, g ORDER BY n DESC), arg_max(DISTINCT x, y) FILTER (WHERE n > 9)"
    compare(con, duck, f"SELECT {calls} FROM r")
    compare(con, duck, f"SELECT g, {calls} FROM r GROUP BY g ORDER BY g")
    windows = "arg_max(x, y) OVER (PARTITION BY g), arg_min(x, y) OVER (ORDER BY n ROWS 2 PRECEDING)"
    compare(con, duck, f"SELECT {windows} FROM r ORDER BY n")


def test_arg_max_uses_the_order_of_the_type(con):
    con.executescript("""CREATE TYPE size AS ENUM ('small', 'large'); CREATE TABLE t (s size, ip inet);
        INSERT INTO t VALUES ('small', '10.0.0.1'), ('large', '9.0.0.1')""")
    assert con.execute("SELECT arg_max(ip, s), arg_max(s, ip) FROM t").fetchall() == [("9.0.0.1", "small")]


def test_the_dates_of_a_file(con, tmp_path):
    (tmp_path / "d.csv").write_text("id,day\n1,13/04/2012\n2,02/05/2012\n")
    query = "SELECT strftime(day, '%m'), strftime('%m', day), strptime(day, '%d/%m/%Y') FROM 'd.csv' WHERE id = 2"
    assert con.execute(query).fetchall() == [("05", "05", datetime(2012, 5, 2, tzinfo=UTC))]
    assert con.execute("SELECT arg_max(id, day) FROM 'd.csv'").fetchall() == [(2,)]


@pytest.mark.parametrize(
    ("call", "code"),
    [
        ("strptime('2026-02-30', '%Y-%m-%d')", errors.BAD_CAST),
        ("try_strptime('1', '%Q')", errors.INVALID),
        ("try_strptime('1', [1])", errors.INVALID),
        ("strftime(now(), '100%')", errors.INVALID),
        ("strftime(now(), repeat('%c', 1000))", errors.INVALID),
        ("regexp_extract('a', 'a', 10)", errors.INVALID),
        ("regexp_extract('a', '(')", errors.INVALID_REGEX),
        ("levenshtein(repeat('a', 20000), repeat('b', 20000))", errors.LIMIT),
    ],
)
def test_bad_arguments(con, call, code):
    with pytest.raises(kvql.Error) as caught:
        con.execute(f"SELECT {call}")
    assert caught.value.sqlstate == code


@pytest.mark.long
def test_levenshtein_obeys_the_timeout(con):
    query = "SELECT sum(levenshtein(repeat('ab', 4000) || n, repeat('cb', 4000))) FROM generate_series(1, 100000) n"
    with pytest.raises(kvql.Error) as caught:
        con.execute(query, timeout=0.1)
    assert caught.value.sqlstate == "57014"


@pytest.mark.long
def test_levenshtein_obeys_the_timeout_within_one_row(con):
    total = " + ".join(f"levenshtein(a, b || {n})" for n in range(50))
    query = f"SELECT {total} FROM (SELECT repeat('ab', 4900) AS a, repeat('cb', 4900) AS b) LIMIT 1"
    with (
        patch.object(edit_distance, "levenshtein", wraps=edit_distance.levenshtein) as spy,
        pytest.raises(kvql.Error) as caught,
    ):
        con.execute(query, timeout=0.1).fetchall()
    assert caught.value.sqlstate == "57014"
    assert spy.call_count < 50


def test_levenshtein_in_repeated_statements_and_constraints(con):
    con.execute("CREATE TABLE words (word text CHECK (levenshtein(word, 'a') < 3))")
    con.execute("INSERT INTO words VALUES ('a')")
    for length in range(1, 14):
        assert con.execute("SELECT levenshtein(word, ?) FROM words", ["b" * length]).fetchall() == [(length,)]
