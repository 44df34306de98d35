"""TRY_CAST works on the PostgreSQL port, and definitions keep it in both dialects."""

import psycopg
import pytest

import kvql

pytestmark = pytest.mark.long

VALUES = ["'12'", "'x'", "1.5", "70000", "true", "'2026-02-30'", "'tomorrow'", "'{1,2}'", "'NaN'", "'[1]'::jsonb"]
TYPES = ["smallint", "numeric(3, 1)", "real", "bool", "date", "interval", "uuid", "jsonb", "int[]", "char", "regclass"]


@pytest.mark.parametrize("dialect", ["kvql", "postgres"])
def test_it_gives_the_result_of_cast_or_null(ports, dialect):
    con = ports[dialect]
    for argument in [f"{value} AS {type}" for value in VALUES for type in TYPES]:
        try:
            expected = con.execute(f"SELECT CAST({argument})").fetchone()[0]
        except (psycopg.Error, kvql.Error):
            expected = None
        assert repr(con.execute(f"SELECT TRY_CAST({argument})").fetchone()[0]) == repr(expected), argument


def test_a_parameter_can_be_invalid(ports):
    con = ports["postgres"]
    con.execute("CREATE TABLE t (n int); CREATE INDEX ON t (n); INSERT INTO t VALUES (1), (2)")
    for value, expected in [("1", [(1,)]), ("2", [(2,)]), ("x", []), (2, [(2,)])] * 8:
        assert con.execute("SELECT n FROM t WHERE n = TRY_CAST(%s AS int)", [value]).fetchall() == expected


@pytest.mark.parametrize("maker", ["kvql", "postgres"])
def test_views_and_indexes_keep_it(ports, maker):
    con = ports[maker]
    con.execute("CREATE TABLE t (id int, s text, j jsonb)")
    con.execute("""INSERT INTO t VALUES (1, '5', '{"a": "x"}'), (2, 'x', '{"a": 3}')""")
    con.execute("CREATE VIEW v AS SELECT TRY_CAST(s AS int) AS a, TRY_CAST(j->'a' AS int) AS b FROM t ORDER BY id")
    con.execute("CREATE INDEX ON t (TRY_CAST(s AS int))")
    con.execute("CREATE INDEX ON t (id) WHERE TRY_CAST(s AS int) IS NULL")
    for reader in ports.values():
        [(definition,)] = reader.execute("SELECT pg_get_viewdef('v')").fetchall()
        assert reader.execute(definition).fetchall() == [(5, None), (None, 3)]
    for condition, found in [("TRY_CAST(s AS int) = 5", 1), ("id > 0 AND TRY_CAST(s AS int) IS NULL", 2)]:
        query = f"SELECT id FROM t WHERE {condition}"
        assert con.execute(query).fetchall() == [(found,)]
        assert "index t" in str(con.execute(f"EXPLAIN {query}").fetchall())
