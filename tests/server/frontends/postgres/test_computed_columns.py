"""A condition on a computed column of a view or subquery uses an expression index, and the result stays the same."""

import pytest

pytestmark = pytest.mark.long

QTY = "TRY_CAST(s AS int)"


@pytest.fixture(params=["kvql", "postgres"])
def db(request, ports):
    """Return a connection with either set of rules. In the table ``t``, two rows have each number from 0 to 99."""
    con = ports[request.param]
    con.execute("CREATE TABLE t (id int, s text)")
    con.execute("INSERT INTO t SELECT n, (n % 100)::text FROM generate_series(1, 200) AS n")
    return con


def rows(con, query, parameters=None):
    return sorted([tuple(row) for row in con.execute(query, parameters).fetchall()], key=repr)


def uses_index(con, query):
    return "index t" in str(con.execute(f"EXPLAIN {query}").fetchall())


@pytest.mark.parametrize(("expression", "value"), [(QTY, "5"), ("CAST(s AS int)", "5"), ("lower(s)", "'5'")])
def test_a_view_uses_an_expression_index(db, expression, value):
    db.execute(f"CREATE INDEX ON t (({expression}))")
    db.execute(f"CREATE VIEW v AS SELECT id, {expression} AS q FROM t")
    query = f"SELECT id FROM v WHERE q = {value}"
    assert rows(db, query) == [(105,), (5,)]
    assert uses_index(db, query)


@pytest.mark.parametrize(
    "query",
    [
        "SELECT id FROM v WHERE q IN (5, 7)",
        "SELECT id FROM v WHERE q BETWEEN 5 AND 7 AND id > 6",
        "SELECT id FROM v WHERE q = 5 OR q > 98",
        "SELECT id FROM (SELECT id, q AS r FROM v) AS x WHERE r = 5",
        "WITH w AS (SELECT * FROM v) SELECT id FROM w WHERE q = 5",
        "SELECT * FROM (SELECT q FROM v UNION ALL SELECT q FROM v) AS x WHERE q = 5",
        "SELECT * FROM (SELECT q, count(*) FROM v GROUP BY q) AS x WHERE q = 5",
        "SELECT * FROM (SELECT q, count(*) OVER (PARTITION BY q) FROM v) AS x WHERE q = 5",
        "SELECT v.id FROM (VALUES (5), (6)) AS x (id) JOIN v ON v.id = x.id WHERE q = 5",
    ],
)
def test_the_index_is_used_through_other_operators(db, query):
    db.execute("INSERT INTO t VALUES (201, 'x'), (202, NULL), (203, '05')")
    db.execute(f"CREATE VIEW v AS SELECT id, {QTY} AS q FROM t")
    expected = rows(db, query)
    db.execute(f"CREATE INDEX ON t ({QTY})")
    assert rows(db, query) == expected != []
    assert uses_index(db, query)


@pytest.mark.parametrize(
    ("indexed", "source", "condition"),
    [
        (QTY, f"SELECT {QTY} AS q FROM t ORDER BY id LIMIT 10", "q = 5"),
        (QTY, f"SELECT {QTY} AS q, count(*) OVER () FROM t", "q = 5"),
        (QTY, f"SELECT {QTY} + 1 AS q, id FROM t", "q = 5"),
        (QTY, f"SELECT {QTY} AS q FROM t", "q IS NULL"),
        ("s::int", "SELECT s::int AS q FROM t WHERE id < 201", "q = 5"),
        ("coalesce(s, '')", "SELECT coalesce(s, '') AS q, count(*) FROM t GROUP BY ROLLUP (s)", "q = ''"),
        ("coalesce(s, '')", "SELECT coalesce(s, '') AS q FROM t FULL JOIN (VALUES (5)) AS y (n) ON id = n", "q = ''"),
        ("coalesce(s, '')", "SELECT coalesce(s, '') AS q FROM (VALUES (5)) AS y (n) LEFT JOIN t ON id = n", "q = ''"),
        (
            "TRY_CAST(s AS numeric)::text",
            "SELECT TRY_CAST(s AS numeric) AS q, count(*) FROM t GROUP BY 1",
            "q::text IN ('5', '6.0')",
        ),
    ],
)
def test_the_index_changes_no_result(db, indexed, source, condition):
    db.execute("INSERT INTO t VALUES (202, NULL)")
    if indexed != "s::int":
        db.execute("INSERT INTO t VALUES (201, 'x'), (203, '5.0'), (204, '6.0')")
    query = f"SELECT * FROM ({source}) AS x WHERE {condition}"
    expected = rows(db, query)
    db.execute(f"CREATE INDEX ON t (({indexed}))")
    assert rows(db, query) == expected


def test_a_cached_plan_follows_its_constants(db):
    db.execute("CREATE INDEX ON t (substr(s, 1, 2))")
    for length, value, count in [(2, "5", 2), (2, "55", 2), (2, "x", 0)] * 4 + [(1, "5", 22), (2, "5", 2)] * 4:
        query = f"SELECT id FROM (SELECT id, substr(s, 1, {length}) AS q FROM t) AS x WHERE q = '{value}'"
        assert len(rows(db, query)) == count


@pytest.mark.parametrize(("maker", "reader"), [("kvql_0_10", "postgres"), ("postgres", "kvql_0_10")])
def test_a_view_keeps_its_own_rules(ports, maker, reader):
    """Under the frozen rules, ``int`` has 64 bits. So the view and the index have different values for this row."""

    def run(rules, text):
        return ports["kvql"].executescript(f"PRAGMA rules = {rules}; {text}")

    run(maker, "CREATE TABLE t (s text); INSERT INTO t VALUES ('5000000000')")
    run(maker, f"CREATE VIEW v AS SELECT coalesce({QTY}, 0) AS q FROM t")
    run(reader, f"CREATE INDEX ON t (coalesce({QTY}, 0))")
    value = 0 if maker == "postgres" else 5000000000
    assert run(reader, f"SELECT count(*) FROM v WHERE q = {value}").fetchall() == [(1,)]


def test_nested_subqueries_do_not_make_the_condition_explode(db):
    db.execute(f"CREATE INDEX ON t ({QTY})")
    source = f"SELECT {QTY} AS q FROM t"
    for _ in range(15):
        source = f"SELECT q + q - q + q - q AS q FROM ({source}) AS x"
    assert rows(db, f"SELECT q FROM ({source}) AS x WHERE q = 5") == [(5,), (5,)]
