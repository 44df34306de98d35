"""A server without the feature ``language_2`` would ignore parts of a request, so the client must not send it."""

from __future__ import annotations

import pytest

import kvql
import kvql.aio
from kvql.client import connect
from kvql.compiler import compile_statement
from tests.kvql.client.faulty import FaultyServer

NEW = [
    "SELECT (SELECT 1)",
    "SELECT DISTINCT ON (value) key FROM main",
    "SELECT rank() OVER () FROM main",
    "SELECT string_agg(key, ',' ORDER BY value) FROM main",
    "SELECT key FROM main WHERE key = ANY (ARRAY['a'])",
    "SELECT 1 FROM main a, main b",
    "UPDATE main AS m SET value = 2 WHERE m.key = 'a'",
    "UPDATE main SET value = 2 FROM main AS other WHERE FALSE",
    "DELETE FROM main USING main AS other WHERE FALSE",
    "INSERT INTO main VALUES ('b', (SELECT 1))",
    "INSERT INTO main SELECT 'b', 1 UNION SELECT 'c', 2",
    "DRY RUN DELETE FROM main WHERE key IN (SELECT 'a')",
    "CHECK ACCESS SELECT 1 FROM main a, main b",
    "ASSERT EXISTS (SELECT 1 FROM main)",
    "SELECT TRY_CAST('x' AS int)",
    "CREATE TABLE t (s text CHECK (TRY_CAST(s AS int) > 0))",
    "RENAME PREFIX a TO b",
    "RENAME KEY a TO b ON CONFLICT DO UPDATE",
    "COPY KEY a INTO other",
    "SHOW PREFIXES",
    "SELECT * FROM (SHOW PREFIXES)",
    "UPSERT (lower('A')) 1",
    "CHECK ACCESS GET (lower('A'))",
]
TOO_OLD = "the server is too old for this statement"


def test_each_new_statement_is_refused(faulty: FaultyServer) -> None:
    with kvql.connect(faulty.url, password="secret", insecure=True, autocommit=True) as con:
        con.execute("PUT a 1")
        sent = faulty.service.requests
        for statement in NEW:
            with pytest.raises(kvql.NotSupportedError, match=TOO_OLD):
                con.execute(statement)
        for _ in range(3):  # the client keeps the request of a text that is repeated
            with pytest.raises(kvql.NotSupportedError, match=TOO_OLD):
                con.execute("DELETE FROM main WHERE key = ANY (?)", [["a"]])
        with pytest.raises(kvql.NotSupportedError, match=TOO_OLD):
            con.executemany("DELETE FROM main WHERE key IN (SELECT ?)", [["a"], ["b"]])
        assert faulty.service.requests == sent
        con.execute("ASSERT (SELECT count(*) FROM main) = 1")
        assert con.execute("SELECT b.value FROM main a JOIN main b ON b.key = a.key").fetchall() == [(1,)]


@pytest.mark.parametrize("carry_on", [False, True])
def test_in_a_script_only_the_new_statement_fails(faulty: FaultyServer, carry_on: bool) -> None:
    script = [(one, None) for one in kvql.parse("PUT a 1; SELECT (SELECT 1); PUT b 2")]
    with connect(faulty.url, password="secret", insecure=True) as client:
        outcomes = dict(client.run_many(script, carry_on=carry_on))
        assert list(outcomes) == [0, 1, 2][: 2 + carry_on] and TOO_OLD in str(outcomes[1])
        assert list(client.run("SHOW KEYS").rows) == [("a",), ("b",)][: 1 + carry_on]


async def test_tasks_get_the_same_error(faulty: FaultyServer) -> None:
    async with kvql.aio.connect(faulty.url, password="secret", insecure=True) as con:
        with pytest.raises(kvql.NotSupportedError, match=TOO_OLD):
            await con.execute(NEW[0])
        await con.execute("PUT a 1")


def test_the_comment_of_a_session_is_not_dropped_in_silence(faulty: FaultyServer) -> None:
    with kvql.connect(faulty.url, password="secret", insecure=True, autocommit=True, application_name="shop") as con:
        assert con.execute("PUT a 1").rowcount == 1
        with pytest.raises(kvql.NotSupportedError, match="too old to support session comments"):
            con.set_origin(comment="why")
        with pytest.raises(kvql.NotSupportedError, match=TOO_OLD):
            con.execute("SHOW HISTORY VERBOSE")


@pytest.mark.parametrize(
    "statement",
    [
        "PURGE FROM t WHERE id = 1",
        "DRY RUN PURGE FROM t WHERE id IN (SELECT 1)",
        "RESTORE REVISION 1 TO 2 WHERE changes ->> 't' IS NULL",
        "SHOW HISTORY VERBOSE WHERE changes ? 't'",
    ],
)
def test_release_0_4_is_too_old_for_these(statement: str) -> None:
    assert compile_statement(kvql.parse(statement)[0]).language == 4


def test_the_hint_names_the_release_that_has_the_statement(faulty: FaultyServer) -> None:
    with kvql.connect(faulty.url, password="secret", insecure=True, autocommit=True) as con:
        with pytest.raises(kvql.NotSupportedError, match=TOO_OLD) as caught:
            con.execute("SHOW DIFF TRANSACTION")
        assert caught.value.hint == "upgrade the server to 0.8.0 or later"


@pytest.mark.parametrize(
    ("statement", "release"),
    [
        ("SELECT (SELECT 1)", "0.2.0"),
        ("SHOW TABLES", "0.3.0"),
        ("SELECT TRY_CAST(1 AS text)", "0.9.0"),
        ("SHOW PREFIXES", "0.10.0"),
    ],
)
def test_the_hint_follows_the_table_of_levels(faulty: FaultyServer, statement: str, release: str) -> None:
    with kvql.connect(faulty.url, password="secret", insecure=True, autocommit=True) as con:
        with pytest.raises(kvql.NotSupportedError, match=TOO_OLD) as caught:
            con.execute(statement)
        assert caught.value.hint == f"upgrade the server to {release} or later"


def test_executescript_sends_no_batches(faulty: FaultyServer) -> None:
    with kvql.connect(faulty.url, password="secret", insecure=True, autocommit=True) as con:
        con.execute("PUT c 1")
        sent = faulty.service.requests
        with pytest.raises(kvql.IntegrityError):
            con.executescript("PUT a 1; PUT b 1; PUT c 1; PUT d 1; PUT e 1")
        # the error of a batch wouldn't say what has been committed, so each statement is sent separately
        assert faulty.service.requests == sent + 3
