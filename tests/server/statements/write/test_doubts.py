"""A statement fails if it takes a collection's summary for a document, and PURGE says what it has not searched."""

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


def assert_refused(con, statement, parameters=()):
    with pytest.raises(kvql.ProgrammingError, match="summary") as raised:
        outcome(con, statement, parameters)
    assert raised.value.sqlstate == "42883"


@pytest.mark.parametrize(
    "statement",
    [
        "DELETE FROM main WHERE size < 10",
        "DRY RUN DELETE FROM main WHERE size < 10",
        "DELETE FROM main WHERE size < 10 BATCHES OF 2",
        "DELETE FROM main WHERE email IS NULL",
        "DELETE FROM main WHERE key.type <> 'HASH' AND size < 10",
        "DELETE FROM main WHERE key IN (SELECT key FROM main WHERE size = 2)",
        "WITH d AS (DELETE FROM main WHERE email IS NULL RETURNING key) SELECT * FROM d",
        "UPDATE main SET key.ttl = 1h WHERE email IS MISSING",
        "MERGE INTO main m USING (SELECT 1) s ON m.email IS NULL WHEN MATCHED THEN DELETE",
        "PURGE FROM main WHERE size < 10",
        "SELECT key FROM main WHERE size < 10",
        "SELECT key FROM main WHERE value['size'] = 2",
        "SELECT key FROM main WHERE value ->> 'size' = '2'",
        "SELECT sum(size) FROM main",
    ],
)
def test_a_summary_is_not_taken_for_a_document(con, statement):
    assert_refused(con, statement)
    assert con.execute("SELECT key, key.ttl FROM main").fetchall() == [("f", None), ("uploads", None)]


def test_a_batch_that_meets_a_summary_changes_nothing(con):
    assert_refused(con, "DELETE FROM main WHERE size < 10 BATCHES OF 1")
    assert con.execute("SELECT key FROM main").fetchall() == [("uploads",)]


@pytest.mark.parametrize(
    "condition",
    [
        "size < 10 AND key.type = 'JSON'",
        "key.type = 'LIST' AND size < 10",
        "collection = 'list'",
        "email = 'a'",
        "key LIKE 'u%'",
    ],
)
def test_a_condition_that_chooses_a_type_or_a_key_runs(con, condition):
    assert outcome(con, f"DELETE FROM main WHERE {condition}") == (1, "")


def test_repeated_queries_refuse_a_summary(con):
    for _ in range(20):
        assert outcome(con, "SELECT key FROM main WHERE key = ? AND size < 10", ["f"]) == (1, "")
        assert_refused(con, "SELECT key FROM main WHERE key = ? AND size < 10", ["uploads"])
        assert_refused(con, "SELECT count(*) FROM main WHERE size < 10")


def test_columns_and_indexes_refuse_a_summary(con):
    pytest.importorskip("numpy")
    con.execute("""INSERT INTO main SELECT 'k' || n, {"size": 50} FROM generate_series(1, 6000) n""")
    query = "SELECT count(*) FROM main WHERE size < 10"
    for _ in range(4):
        assert_refused(con, query)
    assert "columns" in str(con.execute(f"EXPLAIN {query}").fetchall())
    con.execute("CREATE INDEX ON main (size)")
    assert_refused(con, "SELECT key FROM main WHERE size < 10")
    assert_refused(con, query)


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
