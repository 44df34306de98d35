"""A temporary table is private, is charged to its user, and does not outlive its session."""

import subprocess
import sys

import psycopg
import pytest

import kvql
from tests.server.frontends.postgres.port import connect, started
from tests.servers import wait_until

SETUP = "CREATE TYPE state AS ENUM ('a'); CREATE TEMP TABLE t (id serial, s state); INSERT INTO t (s) VALUES ('a')"


def is_gone(connection) -> bool:
    """Other sessions cannot see the table, but its type can be dropped only after it."""
    try:
        connection.execute("DROP TYPE state")
    except (psycopg.Error, kvql.Error) as e:
        if e.sqlstate != "2BP01":
            raise
        return False
    return True


@pytest.mark.guarantee("rollback")
def test_only_its_session_sees_it(port):
    with connect(port) as other:
        with connect(port) as own:
            own.execute(SETUP)
            [(schema,)] = own.execute("SELECT pg_my_temp_schema()::regnamespace::text")
            assert own.execute(f"SELECT id FROM {schema}.t").fetchall() == [(1,)]
            for statement in (
                "TABLE t",
                f"TABLE {schema}.t",
                f"DROP TABLE {schema}.t",
                f"INSERT INTO {schema}.t VALUES (1)",
            ):
                with pytest.raises(psycopg.errors.UndefinedTable):
                    other.execute(statement)
            for query in ("SHOW TABLES", "SHOW NAMESPACES", "SHOW HISTORY", "TABLE pg_namespace", "TABLE pg_sequences"):
                assert schema not in str(other.execute(query).fetchall())
            other.execute("CREATE TEMP TABLE t (n int)")
            assert not is_gone(other)
        wait_until(lambda: is_gone(other))


def test_a_connection_over_grpc_reads_it_beside_other_statements(port):
    with port.connect() as own:
        own.executescript(f"CREATE TABLE t (id int); {SETUP}")
        own.execute("INSERT INTO t (s) SELECT 'a' FROM generate_series(2, 3000)")
        unread = own.execute("SELECT id FROM t")
        assert own.execute("SELECT count(*) FROM t").fetchall() == [(3000,)]
        assert len(unread.fetchall()) == 3000
    with port.connect() as later:
        wait_until(lambda: is_gone(later))


@pytest.mark.parametrize(("on_commit", "kept"), [("PRESERVE", [(1,)]), ("DELETE", [])])
@pytest.mark.parametrize("is_served", [True, False])
def test_a_read_only_transaction_commits_its_rows(port, tmp_path, is_served, on_commit, kept):
    with port.connect() if is_served else kvql.connect(tmp_path / "store", autocommit=True) as own:
        own.execute(f"CREATE TEMP TABLE t (id serial PRIMARY KEY, n int UNIQUE) ON COMMIT {on_commit} ROWS")
        own.execute("CREATE TABLE lasting (n int)")
        with own.transaction(read_only=True):
            own.execute("INSERT INTO t (n) VALUES (1)")
        assert own.execute("SELECT n FROM t").fetchall() == kept
        own.execute("BEGIN READ ONLY")
        with pytest.raises(kvql.Error, match="read-only"):
            own.execute("INSERT INTO lasting VALUES (1)")
        own.rollback()


def test_it_ends_with_a_connection_to_a_folder(tmp_path):
    with kvql.connect(str(tmp_path), autocommit=True) as other:
        other.execute("CREATE TABLE t (id int)")
        with kvql.connect(str(tmp_path), autocommit=True) as own:
            assert not any(own.execute("SELECT id FROM t WHERE id = ?", [1]).fetchall() for _ in range(10))
            own.executescript(SETUP)
            assert own.execute("SELECT id FROM t WHERE id = ?", [1]).fetchall() == [(1,)]
            own.executemany("INSERT INTO t (id) VALUES (?)", [(n,) for n in range(50)])
            assert other.execute("SELECT * FROM t").fetchall() == []
        assert is_gone(other)


@pytest.mark.long
def test_another_program_drops_it_only_after_a_crash(tmp_path):
    program = (
        f"import kvql\nc = kvql.connect({str(tmp_path)!r}, autocommit=True)\nc.executescript({SETUP!r})\ninput('\\n')"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        child.stdout.readline()
        with kvql.connect(str(tmp_path), autocommit=True) as other:
            assert not is_gone(other)
        child.kill()
    with kvql.connect(str(tmp_path), autocommit=True) as other:
        assert is_gone(other)


@pytest.mark.guarantee("rollback")
@pytest.mark.long
def test_the_limit_of_a_user_and_a_crash_of_the_server(monkeypatch):
    monkeypatch.setenv("KVQL_SERVER_TEMP_BYTES_MAX", "100000")
    large = "CREATE TEMP TABLE large AS SELECT repeat('x', 1000) FROM generate_series(1, 50)"
    with started() as server, connect(server) as one, connect(server) as two, connect(server, "user") as stranger:
        one.execute(f"{SETUP}; {large}")
        stranger.execute(large)
        for text in (large, f"BEGIN; {large}; COMMIT"):
            with pytest.raises(psycopg.errors.ConfigurationLimitExceeded, match="temporary tables of user admin"):
                two.execute(text)
        one.execute("DROP TABLE large")
        two.execute(large)
        server.kill()
        with connect(server.start()) as later:
            wait_until(lambda: is_gone(later))
