"""The notices about summaries of collections don't appear on this port, but lost expiry times are refused."""

import warnings

import psycopg
import pytest

import kvql

SETUP = """
CREATE TABLE tokens (id integer PRIMARY KEY, name text);
CREATE TABLE spare (id integer PRIMARY KEY, name text);
INSERT INTO tokens VALUES (1, 'ann'), (2, NULL) TTL 1h;
CREATE NAMESPACE copies;
USE mixed;
PUT page 'a needle in some text' TTL 1h;
PUSH list needle, hay;
USE main;
"""


@pytest.fixture(scope="module")
def filled(python):
    python.executescript(SETUP)
    yield python
    python.executescript("DROP TABLE tokens; DROP TABLE spare; DROP NAMESPACE copies; DROP NAMESPACE mixed")


@pytest.mark.parametrize(
    "statement",
    [
        "INSERT INTO spare SELECT * FROM tokens",
        "INSERT INTO copies SELECT * FROM mixed WHERE key = 'page'",
        "WITH s AS (DELETE FROM mixed WHERE key = 'page' RETURNING *) INSERT INTO copies SELECT * FROM s",
        "CREATE TABLE backup AS SELECT * FROM tokens",
    ],
)
def test_both_ports_refuse_to_lose_an_expiry_time(filled, con, statement):
    with pytest.raises(kvql.DataError, match="have an expiry time"):
        filled.execute(statement)
    for prepare in (False, True):
        with pytest.raises(psycopg.DataError, match="have an expiry time"), con.transaction(force_rollback=True):
            con.execute(statement, prepare=prepare)


@pytest.mark.parametrize("expiry", ["key.expires_at", "NULL"])
def test_a_copy_can_say_whether_to_keep_the_expiry_time(filled, con, expiry):
    with con.transaction(force_rollback=True):
        con.execute(f"INSERT INTO spare (id, name, key.expires_at) SELECT *, {expiry} FROM tokens")
        assert con.execute("SELECT count(key.ttl) FROM spare").fetchall() == [(0 if expiry == "NULL" else 2,)]


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        ("SELECT key FROM mixed WHERE value::text LIKE '%needle%'", "not its members"),
        ("SELECT max(length(value::text)) FROM mixed", "not its members"),
    ],
)
def test_both_ports_refuse_to_measure_a_summary(filled, con, statement, expected):
    warnings.simplefilter("ignore", kvql.ResultWarning)
    with pytest.raises(kvql.ProgrammingError, match=expected):
        filled.execute(statement).fetchall()
    for prepare in (False, True):
        with pytest.raises(psycopg.errors.UndefinedFunction, match=expected), con.transaction():
            con.execute(statement, prepare=prepare)
