"""The notices about lost expiry times, leading NULLs and summaries of collections don't appear on this port."""

import warnings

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
    ("statement", "expected"),
    [
        ("INSERT INTO spare SELECT * FROM tokens", "have an expiry time"),
        ("INSERT INTO copies SELECT * FROM mixed WHERE key = 'page'", "have an expiry time"),
        (
            "WITH s AS (DELETE FROM mixed WHERE key = 'page' RETURNING *) INSERT INTO copies SELECT * FROM s",
            "expiry time",
        ),
        ("CREATE TABLE backup AS SELECT * FROM tokens", "have an expiry time"),
        ("SELECT key FROM mixed WHERE value::text LIKE '%needle%'", "not its members"),
        ("SELECT max(length(value::text)) FROM mixed", "not its members"),
    ],
)
def test_only_kvqls_own_port_gives_the_notice(filled, con, statement, expected):
    warnings.simplefilter("ignore", kvql.ResultWarning)
    filled.execute("BEGIN")
    try:
        assert any(expected in notice.message for notice in filled.execute(statement).notices)
    finally:
        filled.execute("ROLLBACK")

    messages = []

    def note(notice):
        messages.append(notice.message_primary)

    con.add_notice_handler(note)
    try:
        for prepare in (False, True):
            with con.transaction(force_rollback=True):
                con.execute(statement, prepare=prepare)
        assert messages == []
        con.execute("DROP TABLE IF EXISTS absent")
        assert len(messages) == 1  # the handler does receive other notices
    finally:
        con.remove_notice_handler(note)
