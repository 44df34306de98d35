"""``max_changed_rows`` limits how much one commit of a user may change."""

import subprocess

import psycopg
import pytest
import redis

import kvql
from tests.server.executor.limits.accounts import LIMIT, USER, Ports, administrator, newest, state
from tests.servers import BIN, PASSWORDS, Server

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("changed rows")]

SHOWN = f"max_changed_rows = {LIMIT}"
TOO_LARGE = [
    "UPDATE people SET credit = 0 WHERE id <= 11",
    "DELETE FROM people WHERE id = 1",  # 20 orders go with it
    "INSERT INTO notes SELECT i, 'x' FROM generate_series(10, 20) i",
    "INSERT INTO main SELECT 'new' || i, i FROM generate_series(1, 11) i",
    "UPDATE rich SET credit = 6",
    "WITH a AS (UPDATE people SET credit = 0 WHERE id <= 9 RETURNING id) DELETE FROM notes",
    "BEGIN; UPDATE people SET credit = 0 WHERE id <= 6; UPDATE people SET credit = 0 WHERE id > 24; COMMIT",
    "UPDATE people SET credit = 0 BATCHES OF 5",
    "DELETE FROM people WHERE id > 1 BATCHES OF 2",
    "TRUNCATE NAMESPACE main",
    "DROP NAMESPACE main",
    "DROP TABLE people CASCADE",
    "CREATE TABLE copied AS SELECT * FROM people",
    "CREATE MATERIALIZED VIEW copied AS SELECT * FROM people",
    "ALTER TABLE people DROP COLUMN name",
    "ALTER TABLE people ADD COLUMN age int DEFAULT 1",
    "ALTER TABLE people ALTER name TYPE text USING name || '!'",
    "DELETE long",
    "RENAME KEY long TO longer",
    "EXPIRE long 1h",
    "UPSERT long 1",
    "DELETE FROM MEMBERS OF main WHERE key = 'long'",
    "UPSERT " + ", ".join(f"n{number} 1" for number in range(11)),
]
SMALL = [
    "UPDATE people SET credit = 0 WHERE id <= 10",
    "UPDATE people SET credit = 1 WHERE id <= 10 BATCHES OF 3",
    "BEGIN; UPDATE people SET credit = 2 WHERE id <= 10; UPDATE people SET credit = 3 WHERE id <= 10; COMMIT",
    "BEGIN; INSERT INTO notes SELECT i, '' FROM generate_series(9, 50) i; DELETE FROM notes WHERE id > 9; COMMIT",
    "BEGIN; SAVEPOINT s; UPDATE people SET credit = 4; ROLLBACK TO s; UPSERT a 1; COMMIT",
    "PUSH long 1, 2, 3, 4, 5, 6, 7, 8, 9, 10",
    "POP long",
    "RENAME KEY short TO shorter",
    "ALTER TABLE people RENAME TO persons",
    "CREATE INDEX ON persons (name)",
    "ALTER TABLE notes DROP COLUMN body",
    "TRUNCATE notes",
    "DROP TABLE notes",
    "CREATE TEMPORARY TABLE scratch AS SELECT * FROM persons; UPDATE scratch SET credit = 0; DROP TABLE scratch",
]


@pytest.mark.parametrize("port", Ports.NAMES)
def test_a_larger_commit_changes_nothing(admin, ports, port):
    before = state(admin)
    for text in TOO_LARGE:
        assert SHOWN in (ports.run(port, text) or ""), text
    assert state(admin) == before


@pytest.mark.parametrize("port", Ports.NAMES)
def test_commits_within_the_limit_succeed(ports, port):
    for text in SMALL:
        assert ports.run(port, text) is None, text


@pytest.mark.guarantee("write-budgets")
@pytest.mark.parametrize("engine", ["memory", "etcd", "mongodb"])
def test_each_engine(server_of, engine):
    server = server_of(engine)
    with server.connect("main", USER) as con, administrator(server) as admin:
        before = state(admin)
        for text in TOO_LARGE:
            with pytest.raises(kvql.Error, match=SHOWN):
                con.executescript(text)
        assert state(admin) == before
        first = newest(admin) + 1
        for text in SMALL:
            con.executescript(text)
        admin.execute(f"RESTORE REVISION {first} TO {newest(admin)} WHERE user = 'user'")
        assert state(admin) == before


def test_the_error_counts_only_rows_that_the_user_may_read(ports):
    with pytest.raises(kvql.Error, match="would change 30 rows") as caught:
        ports.grpc.execute("UPDATE people SET credit = 0")
    assert caught.value.sqlstate == "53400"
    assert "would change more than 10 rows" in ports.run("grpc", "DELETE FROM people WHERE id = 1")


def test_restoring_counts_too(admin, ports):
    admin.execute("UPDATE people SET credit = 0")
    revision = newest(admin)
    admin.execute("DROP NAMESPACE main")
    for text in (
        f"RESTORE REVISION {revision}",
        f"RESTORE FROM people AS OF REVISION {revision - 1} BATCHES OF 2",
        "RESTORE NAMESPACE main",
    ):
        assert SHOWN in ports.run("grpc", text), text


def test_dry_run_shows_the_change_with_a_notice(ports):
    cursor = ports.grpc.execute("DRY RUN UPDATE people SET credit = 0")
    assert len(cursor.fetchall()) == 30
    assert [notice for notice in cursor.notices if SHOWN in notice.message]
    assert not ports.grpc.execute("DRY RUN UPDATE people SET credit = 0 WHERE id = 1").notices


def test_the_dry_run_of_an_undo_has_the_notice_too(admin, ports):
    ports.grpc.execute("UPDATE people SET credit = credit + 1 WHERE id IN (1, 2)")
    undo = f"DRY RUN RESTORE REVISION {ports.grpc.last_revision}"
    admin.execute("ALTER USER user SET (max_changed_rows = 1)")
    assert [notice for notice in ports.grpc.execute(undo).notices if "max_changed_rows" in notice.message]


def test_prepared_statements_and_runs_are_limited(admin, ports):
    update = "UPDATE people SET credit = credit + 1 WHERE id IN (?, ?)"
    for number in range(10):
        ports.grpc.execute(update, [1, 2])
        ports.postgres.execute(update.replace("?", "%s"), [1, 2], prepare=True)
        ports.redis.mset({"a": number, "b": number})
    ports.grpc.executemany("UPSERT ? ?", [(f"r{number}", 1) for number in range(50)])
    admin.execute("ALTER USER user SET (max_changed_rows = 1)")
    with pytest.raises(kvql.Error, match="max_changed_rows = 1"):
        ports.grpc.execute(update, [1, 2])
    with pytest.raises(psycopg.Error, match="max_changed_rows = 1"):
        ports.postgres.execute(update.replace("?", "%s"), [1, 2], prepare=True)
    with pytest.raises(redis.ResponseError, match="max_changed_rows = 1"):
        ports.redis.mset({"a": 1, "b": 2})
    with pytest.raises(kvql.Error, match="max_changed_rows = 1"):
        ports.grpc.executemany("UPSERT ? 2, ? 2", [(f"r{number}", f"s{number}") for number in range(50)])
    assert admin.execute("SELECT count(*) FROM main WHERE key LIKE 's_'").fetchone() == (0,)


def test_postgres_copy_and_queries_with_several_statements(admin, ports):
    before = state(admin)
    with pytest.raises(psycopg.Error, match=SHOWN), ports.postgres.cursor().copy("COPY notes FROM STDIN") as copy:
        for number in range(10, 5_000):
            copy.write_row((number, "x"))
    assert SHOWN in ports.run("postgres", "UPDATE people SET credit = 0 WHERE id <= 9; DELETE FROM notes")
    assert state(admin) == before


def test_redis_commands(admin, ports):
    client = ports.redis
    client.zadd("ranks", {f"m{number}": number for number in range(10)})
    client.zadd("ranks", {f"m{number}": -number for number in range(10)})
    client.zadd("ranks", {"last": 99})
    client.delete(*[f"absent{number}" for number in range(50)])
    before = state(admin)

    def multi():
        with client.pipeline() as pipe:
            for number in range(11):
                pipe.set(f"m{number}", 1)
            pipe.execute()

    for attempt in (
        multi,
        client.flushdb,
        client.flushall,
        lambda: client.delete("ranks"),
        lambda: client.ltrim("long", 0, 1),
        lambda: client.pexpire("long", 1),
        lambda: client.copy("long", "other"),
        lambda: client.sadd("set", *range(11)),
        lambda: client.eval("for i = 1, 11 do redis.call('SET', 'lua' .. i, 1) end", 0),
    ):
        with pytest.raises(redis.ResponseError, match=SHOWN):
            attempt()
    assert state(admin) == before


def test_an_import_is_one_commit(admin, ports, server, tmp_path):
    script = tmp_path / "pairs.kvql"
    script.write_text("".join(f"UPSERT n{number} 1;\n" for number in range(11)))
    rows = tmp_path / "rows.csv"
    rows.write_text("id,body\n" + "".join(f"{number},x\n" for number in range(10, 5_000)))
    before = state(admin)
    con = server.connect("main", USER, files=tmp_path)
    for text in (
        f"IMPORT FROM '{script}' INTO main",
        f"IMPORT FROM '{rows}' INTO notes",
        f"IMPORT FROM '{rows}' INTO fresh",
    ):
        with pytest.raises(kvql.Error, match=SHOWN):
            con.execute(text)
    reply = ports.http.send("POST", "/v1/import", script.read_text(), namespace="main", name="pairs.kvql")
    assert SHOWN.encode() in reply.body
    assert state(admin) == before

    revision = newest(admin)
    rows.write_text("id,body\n7,x\n1,duplicate\n8,y\n9,z\n")
    with con:
        con.execute(f"IMPORT FROM '{rows}' INTO notes WITH (ignore_errors = true)")
    [(_, _, _, changes, *_)] = admin.execute(f"SHOW HISTORY WHERE revision > {revision}").fetchall()
    assert changes == {"notes": {"inserted": 3}}
    assert "duplicate" in (tmp_path / "rows.csv.rejected.jsonl").read_text()


def test_copy_does_not_fall_back_to_smaller_commits(admin, server, tmp_path):
    with kvql.connect(str(tmp_path / "source"), autocommit=True) as source:
        source.execute("CREATE TABLE items (id int PRIMARY KEY, parent int REFERENCES items)")
        source.execute("INSERT INTO items SELECT i, NULL FROM generate_series(1, 30) i")
    command = [
        BIN / "kvql",
        "copy",
        "--all",
        tmp_path / "source",
        f"kvql://user@localhost:{server.port}",
        *server.options,
    ]
    environment = server.environment | {"KVQL_PASSWORD": PASSWORDS[USER]}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert SHOWN in done.stderr
    assert not admin.execute("SHOW HISTORY WHERE user = 'user' AND inserted > 0").fetchall()


FIRST = "UPDATE people SET credit = 0 WHERE id <= 8;"
SECOND = "UPDATE people SET credit = 0 WHERE id > 22;"


def run_kvql(server, *words):
    environment = server.environment | {"KVQL_PASSWORD": PASSWORDS[USER]}
    command = [BIN / "kvql", *words, f"kvql://user@localhost:{server.port}/main", *server.options]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("script", "is_allowed"),
    [
        (FIRST + SECOND, True),
        (f"BEGIN; {FIRST} COMMIT; BEGIN; {SECOND} COMMIT;", True),
        (f"SELECT 1; BEGIN; {FIRST} ROLLBACK; BEGIN; {FIRST} {SECOND} COMMIT; BEGIN; SELECT 1; COMMIT;", False),
        ("SELECT count(*) FROM people; UPDATE people SET credit = 0;", False),
    ],
)
def test_a_preview_only_predicts_a_failure_for_a_single_commit(admin, server, script, is_allowed):
    notices = run_kvql(server, "--preview", "-c", script).stderr
    assert SHOWN in notices
    assert ("would exceed the limit" in notices) != is_allowed
    assert ("the limit applies to each commit" in notices) == is_allowed
    assert (run_kvql(server, "-c", script).returncode == 0) == is_allowed


@pytest.mark.parametrize(("before", "verdict"), [("", "would exceed"), (FIRST, "may exceed")])
def test_a_preview_counts_an_import_as_one_commit(admin, server, tmp_path, before, verdict):
    path = tmp_path / "notes.csv"
    path.write_text("id,body\n" + "".join(f"{i},x\n" for i in range(10, 21)))
    assert verdict in run_kvql(server, "--preview", "-c", f"{before} IMPORT FROM '{path}' INTO notes").stderr


def test_a_preview_of_several_migrations_predicts_no_failure(admin, server, tmp_path):
    (tmp_path / "1_first.kvql").write_text(FIRST)
    (tmp_path / "2_second.kvql").write_text(SECOND)
    notices = run_kvql(server, "migrate", "--preview", tmp_path).stderr
    assert "would exceed the limit" not in notices
    assert "the limit applies to each commit" in notices
    assert run_kvql(server, "migrate", tmp_path).returncode == 0


@pytest.mark.guarantee("write-budgets")
def test_a_copy_in_a_script_is_not_split_to_fit_the_limit(admin, server, monkeypatch):
    monkeypatch.setattr("kvql.parser.dumps.reader.ROWS_MAX", LIMIT // 2)
    rows = "".join(f"{number}\n" for number in range(10, 40))
    before = state(admin)
    with server.connect("main", USER) as con, pytest.raises(kvql.Error, match="this COPY loaded 0 rows") as caught:
        con.executescript(f"PRAGMA rules = postgres; COPY notes (id) FROM stdin;\n{rows}\\.\n")
    assert caught.value.reason == "row_limit"
    assert caught.value.message.startswith("the commit would change 30 rows")
    assert state(admin) == before


@pytest.mark.guarantee("write-budgets")
def test_a_copy_that_is_too_large_for_a_transaction_is_split_only_within_the_limit(tmp_path, monkeypatch):
    monkeypatch.setattr("kvql.parser.dumps.reader.ROWS_MAX", 10)
    monkeypatch.setenv("KVQL_SERVER_TRANSACTION_WRITES_MAX", "45")
    server = Server(tmp_path).start()

    def copy(count, table="t", setup=""):
        rows = "".join(f"{number}\n" for number in range(count))
        with server.connect("main", USER) as con:
            con.executescript(f"PRAGMA rules = postgres; {setup} COPY {table} FROM stdin;\n{rows}\\.\n")
            return con.execute(f"SELECT count(*) FROM {table}").fetchone()

    try:
        with server.connect("main") as admin:
            admin.executescript("CREATE TABLE t (id int PRIMARY KEY); ALTER TABLE t OWNER TO user")
            admin.execute("ALTER USER user SET (max_changed_rows = 100)")
            with pytest.raises(kvql.Error, match="transaction_writes_max"):
                copy(101)
            temporary = "CREATE TEMP TABLE staging (id int);"
            assert copy(101, "staging", temporary) == (101,)
            with pytest.raises(kvql.Error, match="transaction_writes_max"):
                copy(101, "public.t", temporary)
            assert admin.execute("SELECT count(*) FROM t").fetchone() == (0,)
            copy(100)
            assert admin.execute("SELECT count(*) FROM t").fetchone() == (100,)
    finally:
        server.stop()


def test_kvql_copy_splits_a_large_transaction_only_within_the_limit(tmp_path, monkeypatch):
    monkeypatch.setenv("KVQL_SERVER_TRANSACTION_WRITES_MAX", "45")
    with kvql.open(tmp_path / "source") as source:
        source.update({f"k{number}": number for number in range(100)})
    server = Server(tmp_path).start()
    try:
        with server.connect("main") as admin:
            admin.executescript("UPSERT old 1; GRANT WRITE ON NAMESPACE main TO user")
            admin.execute("ALTER USER user SET (max_changed_rows = 100)")
            refused = run_kvql(server, "copy", "--replace", tmp_path / "source")
            assert admin.execute("SELECT key").fetchall() == [("old",)]
            assert "the copy would change 101 rows" in refused.stderr
            admin.execute("ALTER USER user SET (max_changed_rows = 101)")
            assert run_kvql(server, "copy", "--replace", tmp_path / "source").returncode == 0
            assert admin.execute("COUNT").fetchone() == (100,)
    finally:
        server.stop()


def test_check_access_knows_the_limit(admin, ports):
    for connection, check in (admin, "CHECK ACCESS AS user"), (ports.grpc, "CHECK ACCESS"):
        allowed, _, _, because = connection.execute(f"{check} PURGE FROM notes WHERE id = 1").fetchone()
        assert not allowed
        assert SHOWN in because
        write = connection.execute(f"{check} UPDATE people SET credit = 0")
        assert write.fetchone()[0]
        assert [SHOWN in notice.message for notice in write.notices] == [True]
        assert not connection.execute(f"{check} SELECT * FROM people").notices
    assert admin.execute("CHECK ACCESS PURGE FROM notes WHERE id = 1").fetchone()[0]


def test_adding_a_column_without_a_default_changes_no_rows(admin, ports):
    assert ports.run("grpc", "ALTER TABLE people ADD COLUMN age int") is None


@pytest.mark.parametrize("level", ["SERIALIZABLE", "READ COMMITTED"])
def test_a_new_limit_reaches_an_open_transaction(admin, ports, level):
    admin.execute("ALTER USER user SET (max_changed_rows = NULL)")
    ports.grpc.execute(f"BEGIN ISOLATION LEVEL {level}")
    ports.grpc.execute("UPDATE people SET credit = 0")
    admin.execute(f"ALTER USER user SET (max_changed_rows = {LIMIT})")
    with pytest.raises(kvql.Error, match=SHOWN):
        ports.grpc.execute("COMMIT")
    assert admin.execute("SELECT sum(credit) FROM people").fetchone() == (300,)


def test_the_limit_is_shown_and_can_be_removed(admin, ports):
    assert admin.execute("SELECT rolconfig FROM pg_roles WHERE rolname = 'user'").fetchone() == (
        [f"max_changed_rows={LIMIT}"],
    )
    assert [notice.message for notice in admin.execute("SHOW USERS").notices] == [f"user user has {SHOWN}"]
    admin.execute("ALTER USER user SET (max_changed_rows = NULL)")
    assert ports.run("postgres", "UPDATE people SET credit = 0") is None


def test_the_last_administrator_cannot_be_limited(admin):
    admin.execute("GRANT ADMIN ON NAMESPACE * TO user")
    with pytest.raises(kvql.Error, match="the last administrator"):
        admin.execute("ALTER USER admin SET (max_changed_rows = 1)")
