"""A write through a view changes the rows that the view shows, whichever rules the view and the writer have."""

import psycopg
import pytest

import kvql

pytestmark = pytest.mark.long

ACROSS = pytest.mark.parametrize(("maker", "writer"), [("kvql", "postgres"), ("postgres", "kvql")])
CONDITIONS = [
    "at >= '2024-01-02'",
    "extract(day FROM at) = 2 AND id > 0",
    "r <> 9.99",
    "r IN (9.99, id)",
    r"name !~ '^\w+$'",
    "j -> 'k' = '5'",
    "j IS NULL",
    "tags[1] = 'a'",
    "at::text LIKE '%Z'",
    "EXISTS (SELECT 1 FROM t AS u WHERE u.id = t.id AND u.r <> 9.99)",
    "EXISTS (SELECT 1 WHERE t.j IS NULL)",
    "id = (SELECT id FROM t ORDER BY name DESC LIMIT 1)",
    "CASE r WHEN 9.99 THEN id IN (SELECT id FROM t) ELSE id = (SELECT 2) END",
]


@pytest.fixture(autouse=True)
def table(ports):
    ports["postgres"].execute("""
        CREATE TABLE t (id int PRIMARY KEY, at timestamptz, r real, name text, j jsonb, tags text[], flag bool);
        INSERT INTO t VALUES (1, '2024-01-01 23:30Z', 9.99, 'José', '{"k": "5"}', '{a,b}'),
            (2, '2024-01-02 10:00Z', 1, 'a b', '{"k": 5}', '{b,a}'), (3, NULL, NULL, NULL, 'null', NULL)""")


def tried(connection, statement):
    connection.execute("BEGIN")
    try:
        return sorted(map(tuple, connection.execute(statement).fetchall()))
    finally:
        connection.execute("ROLLBACK")


@pytest.mark.guarantee("consistent-results")
@ACROSS
def test_a_write_changes_the_rows_that_are_shown(ports, maker, writer):
    for condition in CONDITIONS:
        ports[maker].execute(f"CREATE OR REPLACE VIEW v AS SELECT * FROM t WHERE {condition}")
        shown = tried(ports[writer], "SELECT id FROM v")
        assert tried(ports[writer], "DELETE FROM v RETURNING id") == shown, condition
        assert tried(ports[writer], "UPDATE v SET flag = true RETURNING id") == shown, condition


@ACROSS
def test_a_computed_column_has_one_value_in_every_clause(ports, maker, writer):
    con = ports[writer]
    for condition in CONDITIONS:
        ports[maker].execute(f"CREATE OR REPLACE VIEW v AS SELECT id, flag, {condition} AS c FROM t")
        shown = tried(con, "SELECT id, c FROM v")
        assert tried(con, "UPDATE v SET flag = c RETURNING id, flag") == shown, condition
        assert tried(con, "DELETE FROM v RETURNING id, c") == shown, condition
        assert tried(con, "DELETE FROM v WHERE c RETURNING id, c") == [row for row in shown if row[1]], condition
        if "SELECT" not in condition:
            upsert = "INSERT INTO v VALUES (1) ON CONFLICT (id) DO UPDATE SET flag = v.c RETURNING id, flag"
            assert tried(con, upsert) == shown[:1], condition


@ACROSS
def test_the_condition_of_the_writer_keeps_its_own_rules(ports, maker, writer):
    ports[maker].execute("CREATE VIEW v AS SELECT *, r = 9.99 AS c, j -> 'k' AS k FROM t")
    for condition in ("(r = 9.99) <> c", "j IS NULL", "k IS NULL", "EXISTS (SELECT 1 WHERE c)"):
        shown = tried(ports[writer], f"SELECT * FROM v WHERE {condition}")
        assert tried(ports[writer], f"DELETE FROM v WHERE {condition} RETURNING *") == shown, condition
    assert tried(ports[writer], "UPDATE v SET j['k'] = '7' WHERE id = 2 RETURNING j ->> 'k'") == [("7",)]


@ACROSS
def test_each_of_nested_views_keeps_its_rules(ports, maker, writer):
    ports[maker].execute("CREATE VIEW v AS SELECT *, extract(day FROM at) AS day, r = 9.99 AS c FROM t")
    for condition in ("day = 2", "c <> (r = 9.99)"):
        ports[writer].execute(f"CREATE OR REPLACE VIEW w AS SELECT * FROM v WHERE {condition}")
        for con in ports.values():
            assert tried(con, "DELETE FROM w RETURNING id") == tried(con, "SELECT id FROM w") != []


@ACROSS
def test_check_option_follows_the_view(ports, maker, writer):
    ports[maker].execute("CREATE VIEW v AS SELECT id, r FROM t WHERE (r = 9.99) = (id = 4) WITH CHECK OPTION")
    shown, hidden = (4, 5) if maker == "kvql" else (5, 4)
    assert tried(ports[writer], f"INSERT INTO v VALUES ({shown}, 9.99) RETURNING id") == [(shown,)]
    with pytest.raises((kvql.Error, psycopg.Error), match="violates check option"):
        ports[writer].execute(f"INSERT INTO v VALUES ({hidden}, 9.99)")


def test_the_order_of_day_and_month_is_that_of_the_view(ports):
    con = ports["postgres"]
    con.execute("CREATE VIEW v AS SELECT * FROM t WHERE at::date = '01/02/2024'; SET datestyle = 'ISO, DMY'")
    assert tried(con, "DELETE FROM v RETURNING id") == tried(con, "SELECT id FROM v") == [(1,), (2,)]


@ACROSS
def test_a_plain_term_of_the_view_still_chooses_an_index(ports, maker, writer):
    ports[maker].execute("CREATE INDEX ON t (name)")
    ports[maker].execute("CREATE VIEW v AS SELECT * FROM t WHERE name = 'a b' AND r <> 9.99")
    assert "index t (name)" in str(ports[writer].execute("EXPLAIN DELETE FROM v").fetchall())


@ACROSS
def test_a_table_that_is_read_as_columns(ports, maker, writer):
    ports[maker].execute("INSERT INTO t (id, r) SELECT n, 9.99 FROM generate_series(4, 6000) AS n")
    ports[maker].execute("CREATE VIEW v AS SELECT * FROM t WHERE r <> 9.99 AND id % 1000 = 2")
    assert tried(ports[writer], "SELECT id FROM v") == tried(ports[writer], "DELETE FROM v RETURNING id")
