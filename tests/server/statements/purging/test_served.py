"""PURGE FROM on a server: rights, the stored results of requests, watches and backups."""

from __future__ import annotations

import itertools

import pytest
from click.testing import CliRunner
from kvql_server.tools import commands

import kvql
from tests.server.statements.purging.stores import holders, verify

pytestmark = pytest.mark.long


@pytest.fixture
def server(server_of):
    return server_of("hashtable")


@pytest.fixture
def con(server):
    with server.connect() as connection:
        connection.executescript("""
            CREATE TABLE people (id text PRIMARY KEY, name text UNIQUE);
            INSERT INTO people VALUES ('doomed-secret-key', 'doomed-secret-name'), ('bob', 'Bob');
        """)
        yield connection
    server.drop_namespaces()


@pytest.mark.guarantee("erasure")
def test_the_rows_have_left_the_files_when_the_statement_returns(server, con, tmp_path):
    con.execute("VACUUM")
    with server.connect() as other:
        other.execute("UPDATE people SET name = name || '2' RETURNING *")  # the result is kept for a repetition
        assert con.execute("PURGE FROM people WHERE name = ?", ["doomed-secret-name2"]).rowcount == 1
        assert not holders(server.data, "doomed-secret")
    outcome = CliRunner().invoke(commands.backup, [str(server.data), str(tmp_path / "copy")])
    assert outcome.exit_code == 0, outcome.output
    verify(tmp_path / "copy")
    assert not holders(tmp_path / "copy", "doomed-secret")
    with kvql.connect(tmp_path / "copy") as copy:
        assert copy.execute("SELECT name FROM HISTORY OF people").fetchall() == [("Bob",), ("Bob2",)]


@pytest.mark.guarantee("erasure")
@pytest.mark.parametrize("prefix", ["", "EXPLAIN ANALYZE "])
def test_a_purge_of_many_megabytes_erases_its_rows(server, con, prefix):
    """A DELETE of these rows would get a bulk commit, which can't erase anything."""
    con.execute("""
        CREATE TABLE notes AS
        SELECT i, 'large-secret-' || repeat('x', 100000) AS note FROM generate_series(1, 80) i
    """)
    con.execute(f"{prefix}PURGE FROM notes WHERE i > 0")
    assert con.execute("SELECT count(*) FROM HISTORY OF notes").fetchall() == [(0,)]
    assert not holders(server.data, "large-secret-")


def test_a_repeated_request_is_not_carried_out_again(server, con):
    hers = "UPDATE people SET name = name || '2' WHERE id > 'c' RETURNING name"
    his = "UPDATE people SET name = name || '2' WHERE id < 'c' RETURNING name"
    con.execute(hers, idempotency_key="hers")
    con.execute(his, idempotency_key="his")
    for _ in range(2):
        assert con.execute("PURGE FROM people WHERE id = 'doomed-secret-key'", idempotency_key="purge").rowcount == 1
    assert not holders(server.data, "doomed-secret")
    assert con.execute(his, idempotency_key="his").fetchall() == [("Bob2",)]
    with pytest.raises(kvql.Error, match="already been executed, but PURGE has erased its stored result"):
        con.execute(hers, idempotency_key="hers")


def test_it_needs_admin_on_each_table_that_it_reaches(server, con):
    con.executescript("""
        CREATE TABLE orders (id int PRIMARY KEY, buyer text REFERENCES people ON DELETE CASCADE);
        INSERT INTO orders VALUES (1, 'doomed-secret-key'); DELETE FROM orders;
        CREATE USER clerk PASSWORD 'four words, not a name';
    """)
    with server.connect(user="clerk", password="four words, not a name") as clerk:
        for grant, message in [
            ("WRITE ON people", "people"),
            ("ADMIN ON people", "another"),
            ("WRITE ON orders", "orders"),
        ]:
            con.execute(f"GRANT {grant.replace('ON', 'ON NAMESPACE')} TO clerk")
            for prefix in ("", "DRY RUN "):
                with pytest.raises(kvql.Error, match=message) as caught:
                    clerk.execute(f"{prefix}PURGE FROM people WHERE id = 'doomed-secret-key'")
                assert caught.value.sqlstate == "42501" and ("orders" in str(caught.value)) == (message == "orders")
        assert clerk.execute("PURGE FROM people WHERE id = 'bob'").rowcount == 1
        con.execute("GRANT ADMIN ON NAMESPACE orders TO clerk")
        assert clerk.execute("PURGE FROM people WHERE id = 'doomed-secret-key'").rowcount == 1


def test_check_access_reports_that_referencing_tables_are_not_checked(con):
    con.executescript("""
        CREATE TABLE orders (id int PRIMARY KEY, buyer text REFERENCES people ON DELETE CASCADE);
        CREATE USER clerk PASSWORD 'four words, not a name';
        GRANT ADMIN ON NAMESPACE people TO clerk;
    """)
    answer = con.execute("CHECK ACCESS AS clerk PURGE FROM people WHERE id = 'bob'")
    assert [row[:3] for row in answer] == [(True, "ADMIN", "people")]
    [notice] = answer.notices
    assert (
        notice.message == "PURGE also requires the ADMIN privilege on every table that it affects through a foreign key"
    )
    for other in ("PURGE FROM people", "AS clerk DELETE FROM people"):
        assert not con.execute(f"CHECK ACCESS {other} WHERE id = 'bob'").notices


@pytest.mark.parametrize("where", ["", "WHERE name > 'c'"])
def test_a_running_watch_gets_the_deletion_without_the_value(server, con, where):
    with server.connect() as other, other.watch(f"WATCH people {where}", timeout=30) as watch:
        con.execute("PURGE FROM people WHERE id = 'doomed-secret-key'")
        con.execute("INSERT INTO people VALUES ('new', 'd')")
        events = [(one.event, one.key, one.old_value) for one in itertools.islice(watch, 2)]
    assert events == [("DELETE", "doomed-secret-key", None), ("PUT", "new", None)]


def test_a_later_watch_never_sees_the_row_and_fails_if_it_has_missed_its_deletion(server, con):
    inserted = con.last_revision
    con.execute("UPDATE people SET name = name || '2'")
    con.execute("PURGE FROM people WHERE id = 'doomed-secret-key'")
    con.execute("DELETE FROM people")
    with con.watch(f"WATCH people FROM REVISION {inserted - 1}", timeout=30) as watch:
        events = [(one.event, one.key) for one in itertools.islice(watch, 3)]
    assert events == [("PUT", "bob"), ("UPDATE", "bob"), ("DELETE", "bob")]
    with con.watch(f"WATCH people FROM REVISION {inserted}", timeout=30) as watch:
        assert next(watch).key == "bob"
        with pytest.raises(kvql.Error, match="has since been erased") as caught:
            next(watch)
    assert caught.value.sqlstate == "72000"


@pytest.mark.parametrize("history", ["1h", "0s"])
@pytest.mark.parametrize("rest", ["", ", 'next'"])
@pytest.mark.parametrize(
    "removal", ["POP q", "POP q WAIT 1s", "DELETE FROM MEMBERS OF jobs WHERE value < 'e' RETURNING value"]
)
def test_a_popped_value_leaves_the_stored_result(server, con, history, rest, removal):
    con.executescript(f"CREATE NAMESPACE jobs WITH (history = '{history}'); USE jobs; PUSH q 'doomed-job'{rest}")
    with server.connect("jobs") as worker:
        assert worker.execute(removal).fetchone()[-1] == "doomed-job"
        con.execute("VACUUM")
        assert holders(server.data, "doomed-job")
        con.execute("PURGE FROM jobs WHERE key = 'q'")
        assert not holders(server.data, "doomed-job")
