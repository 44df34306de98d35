"""Cursors and dumps obey rights."""

import subprocess

import pytest
from psycopg.errors import InsufficientPrivilege

from tests import needs
from tests.server.frontends.postgres.port import connect, environment, options

PREFIX = """GRANT WRITE ON NAMESPACE notes WHERE KEY LIKE 'a%' TO "user" """


@pytest.fixture
def user(port, con):
    con.execute("CREATE TABLE notes (k text PRIMARY KEY, n serial); INSERT INTO notes VALUES ('ann'), ('bob')")
    con.execute('CREATE VIEW seen AS SELECT * FROM notes; GRANT READ ON NAMESPACE seen TO "user"')
    with connect(port, "user") as connection:
        yield connection
    con.execute("DROP TABLE notes CASCADE")


@pytest.mark.parametrize("revoked", ["notes", "seen"])
@pytest.mark.parametrize(
    "declare", ["BEGIN; DECLARE c CURSOR", "BEGIN; DECLARE c SCROLL CURSOR", "DECLARE c CURSOR WITH HOLD"]
)
def test_a_cursor_ends_with_its_right(con, user, declare, revoked):
    con.execute(f'{PREFIX}; GRANT READ ON NAMESPACE notes TO "user"')
    user.execute(f"{declare} FOR SELECT k FROM seen ORDER BY k")
    assert user.execute("FETCH 1 FROM c").fetchall() == [("ann",)]
    con.execute(f'REVOKE READ ON NAMESPACE {revoked} FROM "user"')
    with pytest.raises(InsufficientPrivilege, match=f"privileges on namespace {revoked} have changed"):
        user.execute("FETCH 1 FROM c")


def test_a_repeated_cursor_survives_a_grant_but_no_revoke(con, user):
    con.execute(PREFIX)
    for number in range(10):
        user.execute(f"DECLARE c{number} CURSOR WITH HOLD FOR SELECT n FROM notes WHERE k = 'ann'")
    con.execute(PREFIX.replace("a%", "b%"))
    assert user.execute("FETCH ALL FROM c8").fetchall() == [(1,)]
    con.execute('REVOKE WRITE ON NAMESPACE notes FROM "user"')
    with pytest.raises(InsufficientPrivilege):
        user.execute("FETCH ALL FROM c9")


@pytest.mark.parametrize("text", [
    "SELECT * FROM notes", "SELECT count(*) FROM notes", "SELECT * FROM seen", "SELECT n FROM notes WHERE k = 'ann'",
    "UPDATE notes SET n = 5",
])  # fmt: skip
def test_without_row_security_hidden_rows_are_an_error(con, user, text):
    con.execute(PREFIX)
    for _ in range(20):  # the server prepares the statement
        assert user.execute(text).rowcount == 1
    user.execute("SET row_security = off")
    with pytest.raises(InsufficientPrivilege, match='row-level security policy for table "notes"'):
        user.execute(text)
    con.execute('GRANT WRITE ON NAMESPACE notes TO "user"')
    assert user.execute(text).rowcount >= 1


@pytest.mark.long
def test_pg_dump_is_partial_only_on_request(port, con, user):
    def dump(*flags):
        program = needs.program("pg_dump", "apt install postgresql-client")
        variables = environment(options(port, "user"))
        return subprocess.run([program, *flags], env=variables, capture_output=True, text=True, check=False)

    con.execute("""CREATE NAMESPACE docs; INSERT INTO docs VALUES ('a1', '{"n": 1}'::jsonb)""")
    con.execute(f"{PREFIX}; {PREFIX.replace('notes', 'docs')}")
    for done in (dump(), dump("--inserts"), dump("-t", "notes")):
        assert done.returncode == 1 and "row-level security" in done.stderr
    done = dump("--schema-only")
    assert done.returncode == 0 and "FROM notes" in done.stdout.replace("public.", ""), done.stderr
    done = dump("--enable-row-security")
    assert done.returncode == 0 and "ann\t1" in done.stdout and "bob" not in done.stdout, done.stderr


@pytest.mark.long
def test_a_user_locks_only_the_rows_that_the_user_may_write(con, user):
    con.execute(f'{PREFIX}; GRANT READ ON NAMESPACE notes TO "user"')
    with user.transaction():
        assert len(user.execute("SELECT k FROM notes FOR UPDATE").fetchall()) == 2
        with con.transaction():
            assert con.execute("SELECT k FROM notes FOR UPDATE SKIP LOCKED").fetchall() == [("bob",)]


@pytest.mark.long
def test_a_user_listens_only_to_channels_with_the_prefix(con, user):
    con.execute(PREFIX)
    user.execute("USE notes")
    user.execute("LISTEN ann")
    with pytest.raises(InsufficientPrivilege):
        user.execute("LISTEN bob")


@pytest.mark.long
def test_a_user_sees_no_sessions_of_others(con, user):
    query = "SELECT DISTINCT usename FROM pg_stat_activity ORDER BY 1"
    assert con.execute(query).fetchall() == [("admin",), ("user",)]
    assert user.execute(query).fetchall() == [("user",)]
