"""A query that copies, ranks or searches stored pairs is refused or gets a notice if it is probably a mistake."""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from pathlib import Path

import pytest

import kvql

SETUP = """
PUT old:1 a, old:2 b TTL 1h;
PUT plain:1 c, plain:2 d;
CREATE NAMESPACE other;
CREATE TABLE tokens (id integer PRIMARY KEY, name text);
CREATE TABLE spare (id integer PRIMARY KEY, name text);
INSERT INTO tokens VALUES (1, 'ann') TTL 1h;
USE mixed;
PUT page 'a needle in some text', user:1 ann;
PUSH list needle, hay;
USE main;
"""
EXPIRY, MEMBERS = "have an expiry time", "not its members"
REFUSED = "refused because of an expiry time"
CASES = [
    ("INSERT INTO other SELECT * FROM main", REFUSED),
    ("INSERT INTO other SELECT 'new:' || key, upper(value) FROM main WHERE key LIKE 'old:%'", REFUSED),
    ("INSERT INTO other SELECT * FROM (SELECT * FROM main) AS s", REFUSED),
    (
        "INSERT INTO other SELECT * FROM main WHERE key = 'old:1' UNION ALL SELECT * FROM main WHERE key = 'old:2'",
        REFUSED,
    ),
    ("WITH s AS (SELECT * FROM main) INSERT INTO other SELECT * FROM s", REFUSED),
    ("WITH s AS (DELETE FROM main WHERE key ^= 'old:' RETURNING *) INSERT INTO other SELECT * FROM s", REFUSED),
    (
        "INSERT INTO other SELECT a.key, b.value FROM main a LEFT JOIN main b ON b.key = 'old:' || right(a.key, 1)",
        REFUSED,
    ),
    ("INSERT INTO spare SELECT * FROM tokens", REFUSED),
    ("CREATE TABLE backup AS SELECT * FROM main", REFUSED),
    ("EXPORT (SELECT * FROM main) TO 'a.csv'", EXPIRY),
    ("INSERT INTO other SELECT * FROM main WHERE key ^= 'plain:'", None),
    ("INSERT INTO other SELECT * FROM main WHERE value IN ('c', 'd')", None),
    ("INSERT INTO other SELECT * FROM (SELECT * FROM main) AS s WHERE key ^= 'plain:'", None),
    ("INSERT INTO other SELECT * FROM main WHERE key ^= 'plain:' AND value NOT IN (SELECT value FROM tokens)", None),
    ("INSERT INTO other SELECT * FROM main TTL 5m", None),
    ("INSERT INTO other (key, value, key.ttl) SELECT key, value, key.ttl FROM main", None),
    ("INSERT INTO other SELECT key, 1 FROM main", None),
    ("INSERT INTO other SELECT 'n', count(*) FROM (SELECT * FROM main) AS s", None),
    ("WITH s AS (DELETE FROM main WHERE key ^= 'plain:' RETURNING *) INSERT INTO other SELECT * FROM s", None),
    ("CREATE MATERIALIZED VIEW copies AS SELECT * FROM tokens", None),
    ("EXPORT (SELECT key, value, key.expires_at FROM main) TO 'a.csv'", None),
    ("EXPORT main TO 'a.kvql'", None),
    ("SELECT * FROM main", None),
    ("SELECT key FROM mixed ORDER BY key.size DESC LIMIT 1", MEMBERS),
    ("SELECT sum(key.size) FROM mixed", MEMBERS),
    ("SELECT key, value::text FROM mixed", None),
    ("SELECT value::text AS shown FROM mixed WHERE shown LIKE '%needle%'", MEMBERS),
    ("SELECT key FROM mixed WHERE value::text LIKE '%needle%'", MEMBERS),
    ("SELECT max(length(value::text)) FROM mixed", MEMBERS),
    ("SELECT key FROM mixed WHERE key.type = 'TEXT' AND value::text LIKE '%needle%'", None),
    ("SELECT key FROM mixed WHERE key.type <> 'LIST' AND key.size > 5", None),
    ("SELECT key.size FROM mixed WHERE key ^= 'user:'", None),
    ("SELECT key, key.type FROM mixed", None),
]


@pytest.fixture
def con(tmp_path: Path) -> Iterator[kvql.Connection]:
    # Every other warning stays an error, as it is for a program that runs with -W error.
    warnings.simplefilter("ignore", kvql.ResultWarning)
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as con:
        con.executescript(SETUP)
        yield con


def found(con: kvql.Connection, statement: str) -> list[str]:
    try:
        cursor = con.execute(statement)
        if cursor.description:
            cursor.fetchall()
    except kvql.Error as error:
        if MEMBERS in error.message:
            return [MEMBERS]
        if EXPIRY in error.message:
            return [REFUSED]
        raise
    return [EXPIRY for notice in cursor.notices if EXPIRY in notice.message]


@pytest.mark.parametrize(("statement", "expected"), CASES)
def test_the_notice_appears_once_however_often_the_statement_runs(con, statement: str, expected: str | None) -> None:
    for _ in range(1 if statement.startswith("EXPORT") else 8):
        con.execute("BEGIN")
        assert found(con, statement) == ([expected] if expected else [])
        con.execute("ROLLBACK")


@pytest.mark.long
def test_large_namespaces_get_the_same_notices(con: kvql.Connection) -> None:
    for namespace in ("main", "mixed"):
        con.execute(f"INSERT INTO {namespace} SELECT 'a' || n, 'x' || n FROM generate_series(1, 30000) AS n")
    for statement, expected in CASES:
        for _ in range(0 if "JOIN" in statement else 2):  # the second run finds the columns ready
            if statement.startswith("SELECT"):
                assert found(con, statement) == ([expected] if expected else []), statement
            elif statement.startswith(("INSERT", "WITH")):
                assert found(con, f"DRY RUN {statement}") == ([expected] if expected else []), statement


def test_a_prepared_statement_notices_later_data(con: kvql.Connection) -> None:
    copy = "INSERT INTO other SELECT * FROM main WHERE key = 'plain:1' ON CONFLICT DO NOTHING"
    for _ in range(8):
        assert found(con, copy) == []
    con.execute("EXPIRE plain:1 1h")
    assert found(con, copy) == [REFUSED]


def test_the_rules_of_postgresql_refuse_to_search_a_summary(con: kvql.Connection) -> None:
    with pytest.raises(kvql.ProgrammingError, match="only the summary"):
        con.executescript("PRAGMA rules = postgres; SELECT key FROM mixed WHERE value::text LIKE '%needle%'")
