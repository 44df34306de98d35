"""EXPLAIN ANALYZE does not show how many entries an index has for the pairs that a user may not read."""

from contextlib import closing

import pytest

from tests.rights.people import add_user
from tests.server.timed import TimedStore

QUERIES = [
    "SELECT min(n) FROM t",
    "SELECT id FROM t ORDER BY n LIMIT 2",
    "SELECT id FROM t WHERE n = 1",
    "SELECT id FROM t WHERE n = 1 OR id = 'b1'",
    "SELECT t.id FROM (VALUES (1), (101)) AS v (n) JOIN t USING (n)",
    "DELETE FROM t WHERE n = 1",
]


@pytest.mark.long
def test_the_plans_and_counts_stay_the_same(tmp_path):
    with closing(TimedStore("hashtable", tmp_path)) as store:
        ann = store.session(add_user(store.engine, "ann"))
        store("""
            CREATE TABLE t (id text PRIMARY KEY, n int); CREATE INDEX ON t (n);
            INSERT INTO t SELECT 'b' || g, 100 + g FROM generate_series(1, 30) AS g;
            GRANT WRITE ON NAMESPACE t WHERE KEY LIKE 'b%' TO ann""")

        def plans():
            return [[row[:3] for row in ann(f"EXPLAIN ANALYZE {query}")] for query in QUERIES]

        before = plans()
        assert [plan[-1][2] for plan in before] == [1, 2, 0, 1, 1, 0]
        for prefix, count in (("a", 10), ("c", 9000)):  # with so many, the index is given up
            store(f"INSERT INTO t SELECT '{prefix}' || g, 1 FROM generate_series(1, {count}) AS g")
            assert plans() == before
