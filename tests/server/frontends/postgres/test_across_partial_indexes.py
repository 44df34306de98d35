"""A partial index changes no answer, whichever rules the index and the query have."""

import pytest

pytestmark = [pytest.mark.long, pytest.mark.parametrize("maker", ["kvql", "postgres"])]

DIFFERING = ["r >= 4.7", "r < 4.7", "due < at", "due >= at", "at::date = day", "day = '2024-01-02 10:00'", "j IS NULL"]
ALIKE = [
    "id > 0 AND NOT done",
    "name IN ('a1', 'b')",
    "name::text = ANY (ARRAY['a1'::varchar, 'b']::text[])",
    "r IS NOT NULL",
    "day >= '2024-01-01'",
    "at < '2024-02-01 00:00+01'",
]


@pytest.fixture(autouse=True)
def table(ports):
    ports["postgres"].execute("""
        CREATE TABLE t (id int, z int, r real, due timestamp, at timestamptz, day date, j jsonb, name text, done bool);
        INSERT INTO t VALUES (1, 1, 4.7, '2024-01-02', '2024-01-01 23:30Z', '2024-01-02', 'null', 'a1', false)""")


@pytest.mark.guarantee("consistent-results")
def test_the_rows_stay_the_same(ports, maker):
    for condition in DIFFERING + ALIKE:
        query = f"SELECT id FROM t WHERE z = 1 AND {condition}"
        before = [con.execute(query).fetchall() for con in ports.values()]
        ports[maker].execute(f"CREATE INDEX part ON t (z) WHERE {condition}")
        assert [con.execute(query).fetchall() for con in ports.values()] == before, condition
        ports[maker].execute("DROP INDEX part")


def test_an_index_with_one_meaning_serves_all_sessions(ports, maker):
    for condition in ALIKE:
        ports[maker].execute(f"CREATE INDEX part ON t (z) WHERE {condition}")
        for con in ports.values():
            plan = con.execute(f"EXPLAIN SELECT id FROM t WHERE z = 1 AND {condition}").fetchall()
            assert "index t (z)" in str(plan), condition
        ports[maker].execute("DROP INDEX part")
