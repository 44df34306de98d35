"""Missing values sort last in both directions, and an index still provides the order."""

import random
from contextlib import nullcontext

import pytest

import kvql
from tests.soak import columns

ORDERS = ["a", "a DESC", "a, b", "a, b DESC", "a DESC, b", "a NULLS FIRST, b", "a, b NULLS FIRST", "a, b, c"]
ORDERS += ["a DESC, b DESC", "a DESC, b DESC, c DESC", "a DESC, b DESC, c", "a DESC NULLS LAST, b DESC"]
CONDITIONS = ["", "WHERE c = 1", "WHERE a > 1", "WHERE a = 2", "WHERE b IS NULL", "WHERE a IS NULL"]


def fill(con, name, rows, *, is_table, indexes=()):
    if is_table:
        con.execute(f"CREATE TABLE {name} (a int, b int, c int)")
    for key, row in rows.items():
        con.execute(f"INSERT INTO {name} (key, a, b, c) VALUES (?, ?, ?, ?)", (key, *row))
    for fields in indexes:
        con.execute(f"CREATE INDEX ON {name} ({fields})")


def test_the_cheapest_product_has_a_price():
    with kvql.connect(":memory:", autocommit=True) as con:
        for key, value in {"a": {"price": 5}, "b": {}, "c": {"price": None}, "d": {"price": 2}}.items():
            con.execute("PUT ? ?", (key, value))
        cursor = con.execute("SELECT key FROM main ORDER BY price LIMIT 1")
        assert (cursor.fetchall(), cursor.notices) == ([("d",)], [])
        for order, expected in {"price": "dabc", "price DESC": "adcb", "price NULLS FIRST": "bcda"}.items():
            assert "".join(key for (key,) in con.execute(f"SELECT key FROM main ORDER BY {order}")) == expected
        assert con.execute("SELECT string_agg(key, '' ORDER BY price, key) FROM main").fetchall() == [("dabc",)]
        ranks = con.execute("SELECT rank() OVER (ORDER BY price) FROM main ORDER BY key").fetchall()
        assert ranks == [(2,), (3,), (3,), (1,)]


@pytest.mark.parametrize("is_table", [False, True])
@pytest.mark.parametrize(("seed", "index"), enumerate(["a", "a, b", "a, b, c", "c, a, b"]))
def test_an_index_gives_the_rows_of_a_full_sort(is_table, seed, index):
    rng = random.Random(seed)
    rows = {f"k{n:02}": [rng.choice([None, None, *range(4)]) for _ in "abc"] for n in range(70)}
    with kvql.connect(":memory:", autocommit=True) as con:
        fill(con, "plain", rows, is_table=is_table)
        fill(con, "indexed", rows, is_table=is_table, indexes=[index])
        for order in ORDERS:
            for condition in rng.sample(CONDITIONS, 3):
                everything = con.execute(f"SELECT key FROM plain {condition} ORDER BY {order}").fetchall()
                # The later runs of a query use its prepared function.
                for limit in (3, 60, 1, 12, 2, 47, 5, 25):
                    query = f"SELECT key FROM indexed {condition} ORDER BY {order} LIMIT ?"
                    assert con.execute(query, (limit,)).fetchall() == everything[:limit], (query, limit)


@pytest.mark.parametrize("is_table", [False, True])
@pytest.mark.parametrize("order", ["a", "a, b", "a, b DESC"])
def test_an_index_still_provides_the_order(is_table, order):
    rows = {f"k{n}": [n % 7 or None, n % 5 or None, n] for n in range(40)}
    with kvql.connect(":memory:", autocommit=True) as con:
        fill(con, "t", rows, is_table=is_table, indexes=["a, b"])
        plan = con.execute(f"EXPLAIN SELECT key FROM t ORDER BY {order} LIMIT 3").fetchall()
    assert "index t (a, b), in order" in str(plan)


def test_vectors_sort_missing_values_last():
    rows = {f"k{n:02}": [n % 7 or None, n % 5 or None, n] for n in range(40)}
    expected = sorted(rows, key=lambda key: [value or 99 for value in rows[key][:2]])
    with kvql.connect(":memory:", autocommit=True) as con:
        fill(con, "t", rows, is_table=False)
        for path in (nullcontext(), columns.forced(columns.SMALL)):
            with path:
                assert [key for (key,) in con.execute("SELECT key FROM t ORDER BY a, b")] == expected


def test_a_subquery_reads_missing_values_last_from_an_index():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, owner int, a int)")
        # Owner 0 has only NULLs, and owner 1 has a single value.
        value = "CASE WHEN n % 4 > 1 AND n % 3 > 0 OR n = 5 THEN n END"
        con.execute(f"INSERT INTO t SELECT n, n % 4, {value} FROM generate_series(1, 4000) n")
        query = "SELECT ARRAY(SELECT id FROM t WHERE owner = o ORDER BY a LIMIT 2) FROM generate_series(0, 3) o"
        expected = con.execute(query).fetchall()
        con.execute("CREATE INDEX ON t (owner, a)")
        assert con.execute(query).fetchall() == expected == [([4, 8],), ([5, 1],), ([2, 10],), ([7, 11],)]


def test_a_descending_index_walk_stops_before_the_end_of_a_large_group():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, a int, b int)")
        con.execute("INSERT INTO t SELECT n, n % 2, nullif(n, 7) FROM generate_series(1, 600) n")
        con.execute("CREATE INDEX ON t (a, b)")
        query = "SELECT id FROM t ORDER BY a DESC, b DESC LIMIT 3"
        assert con.execute(query).fetchall() == [(7,), (599,), (597,)]
        cursor = con.execute(f"EXPLAIN ANALYZE {query}")
        read = dict(zip([column[0] for column in cursor.description], cursor.fetchone(), strict=True))
        assert read["rows"] < 10
