"""Numbers from documents and files divide exactly on every path. Declared integers and constants drop the remainder."""

import random
from contextlib import nullcontext
from decimal import Decimal

import pytest

import kvql
from tests.soak import columns


@pytest.fixture
def con(tmp_path):
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as connection:
        connection.execute('PUT a {"n": 7, "even": 6, "list": [7]}')
        connection.execute("CREATE TABLE t (id int PRIMARY KEY, ints int[], j jsonb, x any)")
        connection.execute("""INSERT INTO t VALUES (7, ARRAY[7], '{"n": 7}', 7)""")
        yield connection


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("SELECT n / 2 FROM main", Decimal("3.5")),
        ("SELECT even / 2 FROM main", 3),
        ("SELECT 9 / -even FROM main", Decimal("-1.5")),
        ("SELECT n / 3 FROM main", Decimal("2.3333333333333333")),
        ("SELECT n / '2' FROM main", Decimal("3.5")),
        ("SELECT max(n) / 2 FROM main", Decimal("3.5")),
        ("SELECT m / 2 FROM (SELECT n + 2 AS m FROM main)", Decimal("4.5")),
        ("SELECT item / 2 FROM main, unnest(list) item", Decimal("3.5")),
        ("UPDATE main SET n = n / 2 RETURNING n", Decimal("3.5")),
        ("SELECT j.n / 2 FROM t", Decimal("3.5")),
        ("SELECT x / 2 FROM t", Decimal("3.5")),
        ("SELECT n::int / 2 FROM main", 3),
        ("SELECT 7 / 2", 3),
        ("SELECT id / 2 FROM t", 3),
        ("SELECT item / 2 FROM t, unnest(ints) item", 3),
        ("SELECT item / 2 FROM unnest(ARRAY[7]) item", 3),
        ("SELECT item / 2 FROM t, unnest(ARRAY[id]) item", 3),
        ("SELECT item / 2 FROM main, unnest(ARRAY[n]) item", Decimal("3.5")),
        ("SELECT max(item + 0) / 2 FROM t, unnest(ints) item", 3),
        ("SELECT abs(ints[1] + 0) / 2 FROM t", 3),
        ("SELECT (id + '0') / 2 FROM t", 3),
        ("WITH RECURSIVE r (n) AS (SELECT 9 UNION ALL SELECT n / 2 FROM r WHERE n > 4) SELECT min(n) FROM r", 4),
    ],
)
def test_the_operands_decide_how_to_divide(con, query, expected):
    cursor = con.execute(query)
    assert repr(cursor.fetchall()) == repr([(expected,)])
    assert cursor.notices == []


def test_a_column_of_a_file_divides_exactly(con, tmp_path):
    (tmp_path / "n.csv").write_text("n\n7\n6\n")
    assert con.executescript("SELECT n / 2 FROM 'n.csv'").fetchall() == [(Decimal("3.5"),), (3,)]


def test_dividing_a_field_by_zero_fails(con):
    with pytest.raises(kvql.Error) as failure:
        con.execute("SELECT n / (even - 6) FROM main")
    assert failure.value.sqlstate == "22012"


@pytest.mark.parametrize("digits", [2, 6, 18])
def test_vectors_and_prepared_functions_divide_as_rows_do(digits):
    rng = random.Random(digits)
    expressions = "a / 2, a / 3, a / 1000, a / b, 10 / b, floor(a / 4), round(a / b, 2), round(a / 2), c / b"
    query = f"SELECT {expressions} FROM main"
    with kvql.connect(":memory:", autocommit=True) as con:
        for n in range(60):
            a = rng.choice([0, None, *[rng.randrange(-(10**digits), 10**digits) for _ in range(6)]])
            b = rng.choice([1, -1, 2, 8, 7, 10, 625, rng.randrange(1, 10**digits)])
            con.execute("PUT ? ?", (f"k{n}", {"a": a, "b": b, "c": rng.choice([a, Decimal("7.50")])}))
        results = []
        for uses_vectors in (False, False, False, False, True):
            with columns.forced(columns.SMALL) if uses_vectors else nullcontext():
                text = query + " WHERE key <> ''" * uses_vectors
                results.append(repr(con.execute(text).fetchall()))
    assert len(set(results)) == 1
