"""Statements that keep their released result, but get a notice because another one was probably meant."""

from __future__ import annotations

import pytest

import kvql
from kvql.errors import DOUBT

pytestmark = pytest.mark.filterwarnings("ignore::kvql.ResultWarning")


@pytest.fixture
def con():
    with kvql.connect(":memory:", autocommit=True) as made:
        made.execute('PUT f {"size": 3, "email": "a"}')
        made.execute("PUSH uploads a, b")
        yield made


def outcome(con, statement, parameters=()):
    """Return the number of rows, and the doubts as one text."""
    cursor = con.execute(statement, parameters)
    count = len(cursor.fetchall()) if cursor.description else cursor.rowcount
    doubts = [notice for notice in cursor.notices if notice.sqlstate == DOUBT]
    assert all(notice.severity == "NOTICE" for notice in doubts)
    return count, "; ".join(notice.message for notice in doubts)


@pytest.mark.parametrize(
    ("statement", "count", "notices"),
    [
        ("DELETE FROM main WHERE size < 10", 2, 1),
        ("DRY RUN DELETE FROM main WHERE size < 10", 2, 1),
        ("DELETE FROM main WHERE size < 10 BATCHES OF 1", 2, 1),
        ("DELETE FROM main WHERE email IS NULL", 1, 1),
        ("DELETE FROM main WHERE key.type <> 'HASH' AND size < 10", 2, 1),
        ("DELETE FROM main WHERE key IN (SELECT key FROM main WHERE size = 2)", 1, 1),
        ("WITH d AS (DELETE FROM main WHERE email IS NULL RETURNING key) SELECT * FROM d", 1, 1),
        ("UPDATE main SET key.ttl = 1h WHERE email IS MISSING", 1, 1),
        ("MERGE INTO main m USING (SELECT 1) s ON m.email IS NULL WHEN MATCHED THEN DELETE", 1, 1),
        ("PURGE FROM main WHERE size < 10", 2, 1),
        ("SELECT key FROM main WHERE size < 10", 2, 1),
        ("SELECT key FROM main WHERE value['size'] = 2", 1, 1),
        ("SELECT key FROM main WHERE value ->> 'size' = '2'", 1, 1),
        ("SELECT sum(size) FROM main", 1, 1),
        ("DELETE FROM main WHERE size < 10 AND key.type = 'JSON'", 1, 0),
        ("DELETE FROM main WHERE key.type = 'LIST' AND size < 10", 1, 0),
        ("DELETE FROM main WHERE collection = 'list'", 1, 0),
        ("DELETE FROM main WHERE email = 'a'", 1, 0),
        ("DELETE FROM main WHERE key LIKE 'u%'", 1, 0),
    ],
)
def test_a_summary_is_taken_for_a_document(con, statement, count, notices):
    changed, doubts = outcome(con, statement)
    assert (changed, doubts.count("summary")) == (count, notices)


def test_repeated_queries_report_a_summary(con):
    for _ in range(20):
        assert outcome(con, "SELECT key FROM main WHERE key = ? AND size < 10", ["f"]) == (1, "")
        assert "summary" in outcome(con, "SELECT key FROM main WHERE key = ? AND size < 10", ["uploads"])[1]
        assert "summary" in outcome(con, "SELECT count(*) FROM main WHERE size < 10")[1]


def test_columns_and_indexes_report_a_summary(con):
    pytest.importorskip("numpy")
    con.execute("""INSERT INTO main SELECT 'k' || n, {"size": 50} FROM generate_series(1, 6000) n""")
    query = "SELECT count(*) FROM main WHERE size < 10"
    for _ in range(4):
        assert "summary" in outcome(con, query)[1]
    assert "columns" in str(con.execute(f"EXPLAIN {query}").fetchall())
    con.execute("CREATE INDEX ON main (size)")
    assert "summary" in outcome(con, "SELECT key FROM main WHERE size < 10")[1]
    assert "summary" in outcome(con, query)[1]


@pytest.mark.parametrize("is_deleted", [False, True])
def test_purge_says_that_it_has_not_searched_members(con, is_deleted):
    if is_deleted:
        con.execute("DELETE uploads")
    for condition in ("key = 'f'", "key = 'f' AND email = 'a'", "key LIKE 'f%' AND email = 'a'"):
        assert outcome(con, f"DRY RUN PURGE FROM main WHERE {condition}") == (1, "")
    for count in (1, 0):
        expected = (count, "PURGE did not search the members of collections in main")
        assert outcome(con, "PURGE FROM main WHERE email = 'a'") == expected
    assert outcome(con, "PURGE FROM main WHERE key = 'uploads'") == (1, "")
    assert outcome(con, "PURGE FROM main WHERE email = 'a'") == (0, "")
