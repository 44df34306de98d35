"""Merged INSERTs give the same results, errors and history as separate ones, on every interface."""

from datetime import UTC, datetime

import psycopg
import pytest

import kvql
from kvql.client import Client
from kvql.parser import parse
from tests.server.frontends.http.client import HTTP, Http, basic
from tests.server.frontends.postgres import port

TABLES = """
    DROP TABLE IF EXISTS t; DROP TABLE IF EXISTS docs;
    CREATE TABLE t (id integer PRIMARY KEY, boss integer REFERENCES t, name text UNIQUE, n integer CHECK (n < 1000));
    INSERT INTO t VALUES (0, NULL, 'first', 0)
"""
WRONG_ROWS = {
    "none": "(30, 0, 'x', -5)",
    "duplicate key": "(7, 0, 'x', 1)",
    "duplicate name": "(30, 0, 'first', 1)",
    "later parent": "(30, 31, 'x', 1)",
    "check": "(30, 0, 'x', 1000)",
    "type": "(30, 0, 'x', 'many')",
    "width": "(30, 0, 'x', 1, 1)",
    "expression": "(30, 0, 'x', 1 + 1)",
}
PASSWORD = "correct horse battery"
ALIAS = " AS t"
"""A statement with an alias is never part of a series."""


@pytest.fixture(scope="module")
def server():
    with port.started(*HTTP) as server:
        yield server


@pytest.fixture(scope="module")
def admin(server):
    with server.connect("main") as connection:
        yield connection


def calls_of(admin, start):
    query = "SELECT coalesce(sum(calls), 0) FROM pg_stat_statements WHERE starts_with(query, ?)"
    return admin.execute(query, [start]).fetchone()[0]


def script(wrong_row, alias):
    rows = [wrong_row if n == 30 else f"({n}, {n - 1}, 'name {n}', {n})" for n in range(1, 61)]
    return ["BEGIN", *[f"INSERT INTO t{alias} VALUES {row}" for row in rows], "COMMIT"]


def by_client(client: Client, statements, carry_on=False):
    items = [(parse(text)[0], text) for text in statements]
    outcomes = [
        (index, one.sqlstate, one.message, one.span, one.source.replace(ALIAS, " " * len(ALIAS)))
        if isinstance(one, kvql.Error)
        else (index, one.row_count, one.changes, one.notices, one.completed)
        for index, one in client.run_many(items, carry_on=carry_on, as_written=True)
    ]
    if client.transaction_state != "none":
        client.run("ROLLBACK")
    return outcomes


def by_grpc(server, statements):
    with server.connect("main") as connection:
        return by_client(connection._client, statements)


def by_grpc_past_errors(server, statements):
    with server.connect("main") as connection:
        return by_client(connection._client, statements, carry_on=True)


def by_http(server, statements):
    answer = Http(server.http_port, basic()).query(";".join(statements), changes=True).json
    return [one | {"revision": 0} for one in answer["results"]], answer.get("error")


def by_postgres(server, statements):
    with port.connect(server) as connection:
        connection.pgconn.send_query(";".join(statements).encode())
        return [(one.command_status, one.error_message) for one in iter(connection.pgconn.get_result, None)]


@pytest.mark.parametrize("send", [by_grpc, by_grpc_past_errors, by_http, by_postgres])
@pytest.mark.parametrize("case", WRONG_ROWS)
def test_a_series_behaves_like_its_statements(server, admin, send, case):
    outcomes = []
    for alias in (ALIAS, " " * len(ALIAS)):
        admin.executescript(TABLES)
        savepoints = calls_of(admin, "SAVEPOINT")
        answers = send(server, script(WRONG_ROWS[case], alias))
        assert (calls_of(admin, "SAVEPOINT") > savepoints) == (alias != ALIAS)
        rows = admin.execute("SELECT * FROM t ORDER BY id").fetchall()
        outcomes.append((repr(answers).replace(ALIAS, " " * len(ALIAS)), rows))
    assert outcomes[0] == outcomes[1]
    assert len(rows) == (61 if case in ("none", "expression") else 1)


@pytest.mark.parametrize("carry_on", [False, True])
@pytest.mark.parametrize("case", WRONG_ROWS)
def test_a_series_in_embedded_mode(case, carry_on):
    outcomes = []
    for alias in (ALIAS, " " * len(ALIAS)):
        with kvql.connect(":memory:", autocommit=True) as connection:
            connection.executescript(TABLES)
            answers = by_client(connection._client, script(WRONG_ROWS[case], alias), carry_on)
            outcomes.append((answers, connection.execute("SELECT * FROM t ORDER BY id").fetchall()))
    assert outcomes[0] == outcomes[1]


@pytest.mark.parametrize("send", [by_grpc, by_http, by_postgres])
def test_history_and_metrics_show_the_statements_as_written(server, admin, send):
    admin.executescript(TABLES)
    before = calls_of(admin, "INSERT INTO t VALUES")
    send(server, script(WRONG_ROWS["none"], ""))
    assert calls_of(admin, "INSERT INTO t VALUES") == before + 60
    assert "INSERT INTO t VALUES (?, ?, ?, ?)" in admin.execute("SHOW HISTORY LIMIT 1").fetchone()


@pytest.mark.parametrize("send", [by_grpc, by_http, by_postgres])
def test_a_read_only_transaction_refuses_the_first_statement(server, admin, send):
    admin.executescript(TABLES)
    answers = [send(server, ["BEGIN READ ONLY", *script("(30, 0, 'x', 1)", one)[1:]]) for one in (ALIAS, " " * 5)]
    assert repr(answers[0]).replace(ALIAS, " " * 5) == repr(answers[1])
    assert "read-only" in repr(answers[1])


# ── executemany of upserts ────────────────────────────────────────────────────────────────────────────────────────

PLAIN = [(n, f"name {n}", n) for n in range(20, 80)]
UPSERTS = {
    "some rows exist": ("(id) DO UPDATE SET n = t.n + excluded.n", PLAIN),
    "a key is repeated": ("(id) DO UPDATE SET n = t.n + excluded.n", [*PLAIN, (25, "name 25", 3), (70, "name 70", 3)]),
    "a row fails its check": ("(id) DO UPDATE SET n = t.n * 30", PLAIN),
    "some rows are skipped": ("(id) DO UPDATE SET n = 1 WHERE t.n % 2 = 0", PLAIN),
    "all rows are skipped": ("DO NOTHING", [(n, f"name {n}", 5) for n in range(1, 41)]),
    "another index conflicts": ("(name) DO UPDATE SET n = 7", [(n + 100, name, 1) for n, name, _ in PLAIN]),
    "names are swapped": ("(id) DO UPDATE SET name = excluded.name", [(n, f"name {41 - n}", 0) for n in range(1, 41)]),
    "a subquery sees earlier rows": ("(id) DO UPDATE SET n = (SELECT max(n) + 1 FROM t)", PLAIN),
    "a parent comes later": ("(id) DO UPDATE SET boss = excluded.id + 30", PLAIN),
}


def upserted(connection, insert, rows, *, is_many):
    """Return the number of written rows or the error, and the contents of the table."""
    cursor = connection.cursor()
    cursor.execute("BEGIN")
    try:
        if is_many:
            cursor.executemany(insert, rows)
        outcome = cursor.rowcount if is_many else sum(cursor.execute(insert, row).rowcount for row in rows)
    except (kvql.Error, psycopg.Error) as e:
        outcome = e.sqlstate, str(e).partition(", at rows[")[0].splitlines()[0]
        cursor.execute("ROLLBACK")
    contents = cursor.execute("SELECT * FROM t ORDER BY id").fetchall()
    if isinstance(outcome, int):
        cursor.execute("ROLLBACK")
    return outcome, contents


@pytest.mark.parametrize("is_postgres", [False, True])
@pytest.mark.parametrize("case", UPSERTS)
def test_merged_upserts_behave_like_separate_ones(server, admin, case, is_postgres):
    clause, rows = UPSERTS[case]
    insert = f"INSERT INTO t (id, name, n) VALUES (?, ?, ?) ON CONFLICT {clause}"
    admin.executescript(f"{TABLES}; INSERT INTO t SELECT n, 0, 'name ' || n, n FROM generate_series(1, 40) AS s (n)")
    with port.connect(server) if is_postgres else server.connect("main") as connection:
        insert = insert.replace("%", "%%").replace("?", "%s") if is_postgres else insert
        expected = upserted(connection, insert, rows, is_many=False)
        for _ in range(2):  # the port only merges a statement that it has run before
            assert upserted(connection, insert, rows, is_many=True) == expected


def test_upserts_are_merged_unless_their_order_matters(admin):
    admin.executescript(TABLES)
    for clause, rollbacks in [("n = t.n + 1", 0), ("name = 'x' || excluded.id", 1), ("n = (random() * 9)::int", 1)]:
        admin.execute("BEGIN")
        before = calls_of(admin, "SAVEPOINT"), calls_of(admin, "ROLLBACK")
        admin.executemany(
            f"INSERT INTO t (id, name, n) VALUES (?, ?, ?) ON CONFLICT (id) DO UPDATE SET {clause}", PLAIN
        )
        admin.execute("COMMIT")
        assert (calls_of(admin, "SAVEPOINT"), calls_of(admin, "ROLLBACK")) == (before[0] + 1, before[1] + rollbacks)


# ── generated IDs ─────────────────────────────────────────────────────────────────────────────────────────────────

SERIAL = "CREATE TABLE t (id integer PRIMARY KEY, name text UNIQUE, n integer)"
KEYLESS = "CREATE TABLE t (name text UNIQUE, n integer)"
SHARED = "CREATE TABLE t (id integer DEFAULT nextval('s') PRIMARY KEY, name text, n integer DEFAULT nextval('s'))"
NAMES = [(f"name {n % 30}",) for n in range(1, 41)]
AFTER_A_GIVEN_ID = [(1000, "first"), *[(None, f"name {n}") for n in range(40)]]
GENERATING = {
    "a name is repeated": (SERIAL, "INSERT INTO t (name) VALUES (?) ON CONFLICT (name) DO UPDATE SET n = 1", NAMES),
    "no primary key": (KEYLESS, "INSERT INTO t (name) VALUES (?) ON CONFLICT (name) DO UPDATE SET n = 1", NAMES),
    "NULL": (SERIAL, "INSERT INTO t (id, name) VALUES (?, ?) ON CONFLICT DO NOTHING", [(None, *n) for n in NAMES]),
    "an ID is skipped": (SERIAL, "INSERT INTO t (id, name) VALUES (?, ?) ON CONFLICT DO NOTHING", AFTER_A_GIVEN_ID),
    "an ID is ignored": (SERIAL, "INSERT OR IGNORE INTO t (id, name) VALUES (?, ?)", AFTER_A_GIVEN_ID),
    "columns share a sequence": (SHARED, "INSERT INTO t (name) VALUES (?)", NAMES),
}


def create_anew(admin, table):
    admin.executescript(f"DROP TABLE IF EXISTS t; DROP SEQUENCE IF EXISTS s; CREATE SEQUENCE s; {table}")
    admin.execute("INSERT INTO t (name) VALUES ('first')")


@pytest.mark.parametrize("is_postgres", [False, True])
@pytest.mark.parametrize("case", GENERATING)
def test_executemany_generates_the_same_ids(server, admin, case, is_postgres):
    table, insert, rows = GENERATING[case]
    insert = insert.replace("?", "%s") if is_postgres else insert
    contents = []
    for is_many in (False, True):
        create_anew(admin, table)
        with port.connect(server) if is_postgres else server.connect("main") as connection:
            cursor = connection.cursor()
            cursor.execute("BEGIN")
            for some in [rows] if is_many else [[row] for row in rows]:
                cursor.executemany(insert, some)
            cursor.execute("COMMIT")
        contents.append(admin.execute("SELECT key.key, * FROM t ORDER BY name, 1").fetchall())
    assert contents[0] == contents[1]


@pytest.mark.parametrize("send", [by_grpc, by_http, by_postgres])
@pytest.mark.parametrize("table", [SERIAL, KEYLESS])
def test_a_failed_series_uses_up_no_further_ids(server, admin, send, table):
    keys = []
    for alias in (ALIAS, ""):
        create_anew(admin, table)
        send(server, ["BEGIN", *[f"INSERT INTO t{alias} (name) VALUES ('{name}')" for (name,) in NAMES], "COMMIT"])
        keys.append(admin.execute("INSERT INTO t (name) VALUES ('next') RETURNING key.key").fetchall())
    assert keys[0] == keys[1]


# ── other rules that apply to each statement ──────────────────────────────────────────────────────────────────────


def test_a_check_option_does_not_see_later_rows():
    with kvql.connect(":memory:", autocommit=True) as connection:
        connection.executescript("""
            CREATE TABLE t (id integer PRIMARY KEY, n integer);
            CREATE VIEW v AS SELECT * FROM t WHERE n IN (SELECT id FROM t) WITH CHECK OPTION
        """)
        series = [f"INSERT INTO v VALUES ({n}, 39)" for n in range(40)]
        assert by_client(connection._client, ["BEGIN", *series])[1][1] == "44000"
        connection.execute("BEGIN")
        with pytest.raises(kvql.Error, match="check option"):
            connection.executemany("INSERT INTO v VALUES (?, 39) ON CONFLICT DO NOTHING", [(n,) for n in range(40)])
        connection.execute("ROLLBACK")


def test_an_expired_row_does_not_block_its_key():
    insert = "INSERT INTO pairs (key, value, key.expires_at) VALUES (?, 1, ?) ON CONFLICT DO NOTHING"
    rows = [(f"k{n}", end) for n in range(20) for end in (datetime(2001, 1, 1, tzinfo=UTC), None)]
    with kvql.connect(":memory:") as connection:
        assert connection.executemany(insert, rows).rowcount == 20


@pytest.mark.parametrize("limit", ["timeout", "statement_timeout"])
def test_a_time_limit_applies_to_each_upsert(server, admin, limit):
    admin.executescript(TABLES)
    admin.executescript(f"CREATE USER with_{limit} PASSWORD '{PASSWORD}'; GRANT WRITE ON NAMESPACE t TO with_{limit}")
    if limit == "statement_timeout":
        admin.execute("ALTER USER with_statement_timeout SET (statement_timeout = 30s)")
    insert = "INSERT INTO t (id, name, n) VALUES (?, ?, ?) ON CONFLICT DO NOTHING"
    before = calls_of(admin, "SAVEPOINT") - calls_of(admin, "ROLLBACK")
    with server.connect("main", user=f"with_{limit}", password=PASSWORD) as connection:
        connection.execute("BEGIN")
        assert connection.executemany(insert, PLAIN, timeout=30 if limit == "timeout" else None).rowcount == 60
        connection.execute("COMMIT")
    assert calls_of(admin, "SAVEPOINT") - calls_of(admin, "ROLLBACK") == before  # no merged statement was kept


@pytest.mark.parametrize(("timeout", "is_merged"), [("0", True), ("30s", False)])
def test_a_postgres_session_with_a_time_limit_merges_no_upserts(server, admin, timeout, is_merged):
    admin.executescript(TABLES)
    before = calls_of(admin, "SAVEPOINT")
    with port.connect(server) as connection:
        connection.execute(f"BEGIN; SET statement_timeout = '{timeout}'")
        # libpq sends the whole pipeline at once, so the server finds the later rows when it reads the first ones
        pgconn = connection.pgconn
        pgconn.prepare(b"upsert", b"INSERT INTO t (id) VALUES ($1) ON CONFLICT DO NOTHING")
        pgconn.enter_pipeline_mode()
        for n in range(1, 61):
            pgconn.send_query_prepared(b"upsert", [b"%d" % n])
        pgconn.pipeline_sync()
        tags = [result.command_status for _ in range(61) for result in iter(pgconn.get_result, None)]
        pgconn.exit_pipeline_mode()
    assert tags[:60] == [b"INSERT 0 1"] * 60
    assert (calls_of(admin, "SAVEPOINT") > before) == is_merged


def test_a_lock_timeout_is_reported_for_the_row_that_waits(server, admin):
    admin.executescript(TABLES)
    with server.connect("main") as other:
        other.execute("BEGIN")
        other.execute("SELECT * FROM t WHERE id = 0 FOR UPDATE").fetchall()
        series = [f"INSERT INTO t (id, boss) VALUES ({n}, {0 if n == 20 else 'NULL'})" for n in range(1, 31)]
        answers = by_postgres(server, ["SET lock_timeout = 20", *series])
        other.execute("ROLLBACK")
    assert [tag for tag, _ in answers[1:-1]] == [b"INSERT 0 1"] * 19
    assert b"lock timeout" in answers[-1][1]
