"""Statements, values, transactions, cursors and COPY, as psycopg sees them."""

import contextlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from ipaddress import ip_interface
from uuid import UUID

import psycopg
import pytest
import redis
from psycopg.types.json import Jsonb

from tests.kvql.values.test_copy_text import ESCAPES
from tests.server.frontends.postgres.port import connect
from tests.servers import ADMIN, PASSWORD, WAIT_S, wait_until

ENDLESS = (
    "SELECT count(*) FROM generate_series(1, 90000) a (n), generate_series(1, 90000) b (n) WHERE a.n * 2 % b.n = 7"
)
VALUES = {
    "smallint": [-32768, 0], "bigint": [2**63 - 1, -1], "boolean": [True, False], "real": [0.5, -2.0],
    "double precision": [0.1, 1e300, -3.0, 1e-7], "text": ["", "é\t'\\\n\",", "\\N", "\\."], "bytea": [b"\0\xff", b""],
    "numeric": [Decimal(text) for text in ("0", "0.00", "-10000.0500", "0.00000001", "100000000", "12345.678")],
    "date": [date(1, 1, 1), date(2030, 2, 3)], "time": [time(0), time(23, 59, 59, 500)], "uuid": [UUID(int=7)],
    "timestamp": [datetime.fromisoformat("1999-12-31 23:59:50.25")], "timestamptz": [datetime(2025, 7, 1, tzinfo=UTC)],
    "interval": [timedelta(days=-3, seconds=5)], "inet": [ip_interface("192.0.2.1/24")],
    "integer[]": [[], [1, None], [[1, 2], [3, 4]]], "text[]": [["a,b", "NULL", None, ""]],
    "date[]": [[date(2020, 1, 1)]], "jsonb": [{"a": [1, None]}, "5", 5, True, "[1]"],
}  # fmt: skip


@contextlib.contextmanager
def fails(sqlstate, match=None):
    with pytest.raises(psycopg.Error, match=match) as raised:
        yield raised
    assert raised.value.sqlstate == sqlstate, raised.value


def firsts(con, text, *values, **more):
    return [row[0] for row in con.execute(text, values or None, **more)]


def copied(con, text):
    with con.cursor().copy(text) as copy:
        return b"".join(copy)


def load(con, text, *pieces):
    with con.cursor().copy(text) as copy:
        for piece in pieces:
            copy.write(piece)


@pytest.mark.parametrize("kind", VALUES)
def test_values_in_all_forms(con, kind):
    con.execute(f"SET TIME ZONE 'Asia/Kolkata'; CREATE TABLE docs (id serial PRIMARY KEY, v {kind})")
    for mark in ("%t", "%b"):
        for value in (*map(Jsonb, VALUES[kind]), None) if kind == "jsonb" else (*VALUES[kind], None):
            con.execute(f"INSERT INTO docs (v) VALUES ({mark})", [value])
    for form in ("text", "csv", "binary"):
        data = copied(con, f"COPY (SELECT v FROM docs ORDER BY id) TO STDOUT (FORMAT {form})")
        load(con, f"COPY docs (v) FROM STDIN (FORMAT {form})", data[:21], data[21:])
    con.execute("RESET TimeZone")
    for binary in (False, True):
        assert firsts(con, "SELECT v FROM docs ORDER BY id", binary=binary) == [*VALUES[kind], None] * 16
        assert firsts(con, "SELECT v FROM docs WHERE id = 1", binary=binary) == VALUES[kind][:1]


def test_logins(port):
    for given, message in [
        ({"password": "wrong"}, "wrong user or password"),
        ({"dbname": "shop"}, 'database "shop" does not exist'),
        ({"options": "-c DateStyle=German"}, "DateStyle = 'German' is not supported"),
    ]:
        with pytest.raises(psycopg.OperationalError, match=message):
            connect(port, "other", hostaddr="127.0.0.1", **given)


def test_rights_hold_for_a_repeated_statement(port, con):
    con.execute('GRANT READ ON NAMESPACE t TO "user"')
    with connect(port, "user", sslmode="disable") as user:
        for _ in range(12):
            assert firsts(user, "SELECT name FROM t WHERE id = %s", 1) == ["a"]
        with fails("42501"):
            load(user, "COPY t FROM STDIN", "9\tx\n")
        con.execute('REVOKE READ ON NAMESPACE t FROM "user"')
        with fails("42P01"):  # the user may no longer know of it
            firsts(user, "SELECT name FROM t WHERE id = %s", 1)
    assert "denied" in port.logs[0].read_text()


def test_settings_follow_transactions(con):
    con.execute("BEGIN; SET application_name = a; SAVEPOINT s; SET application_name = b; ROLLBACK TO s")
    con.execute("SET LOCAL TIME ZONE 2")
    assert firsts(con, "SELECT TIMESTAMPTZ '2020-01-01 00:00Z'::text") == ["2020-01-01 02:00:00+02"]
    con.execute("COMMIT")
    assert [con.info.parameter_status(name) for name in ("application_name", "TimeZone")] == ["a", "UTC"]
    for text in ("client_encoding = LATIN1", "session_replication_role = replica", "ROLE other"):
        with fails("0A000"):
            con.execute("SET " + text)
    con.execute("SET default_transaction_read_only = on")
    with fails("25006"):
        con.execute("DELETE FROM t")
    con.execute("BEGIN READ WRITE; DELETE FROM t; COMMIT")
    with fails("57014", "timeout"):
        con.execute("SET statement_timeout = 20; " + ENDLESS)


@pytest.mark.parametrize(("what", "read_only"), [("ALL", "off"), ("TEMP", "on")])
def test_a_read_only_session_can_discard_its_temporary_tables(con, what, read_only):
    con.execute("CREATE TEMPORARY TABLE scratch (n integer)")
    con.execute("SET default_transaction_read_only = on")
    con.execute(f"DISCARD {what}")
    assert firsts(con, "SHOW transaction_read_only") == [read_only]
    with fails("42P01"):
        con.execute("SELECT n FROM scratch")


@pytest.mark.parametrize(
    "name", ["work_mem", "maintenance_work_mem", "random_page_cost", "max_parallel_workers_per_gather"]
)
def test_settings_for_tuning_refuse_an_invalid_value(con, name):
    con.execute(f"SET {name} = 1024")
    before = firsts(con, f"SHOW {name}")
    with pytest.raises(psycopg.errors.InvalidParameterValue, match=name):
        con.execute(f"SET {name} = 'lots'")
    assert firsts(con, f"SHOW {name}") == before
    con.execute(f"RESET {name}")


@pytest.mark.guarantee("atomicity")
def test_all_up_to_a_sync_is_one_transaction(con):
    with fails("23505") as raised:
        con.cursor().executemany("INSERT INTO t VALUES (%s, 'x')", [(4,), (1,), (5,)])
    assert raised.value.diag.constraint_name == "t_pkey"
    assert raised.value.diag.message_detail == "Key (id)=(1) already exists."
    with fails("22012"):
        con.execute("DELETE FROM t WHERE id = 3; COMMIT; DELETE FROM t; SELECT 1 / 0")
    con.execute("BEGIN; DELETE FROM t")
    with fails("42601"):
        con.execute("SELEKT")
    assert con.execute("COMMIT").statusmessage == "ROLLBACK"
    assert firsts(con, "SELECT id FROM t ORDER BY id") == [1, 2]


def test_a_conflict_fails_the_commit(con, other):
    con.execute("BEGIN; UPDATE t SET name = name || 'x' WHERE id = 1")
    other.execute("UPDATE t SET name = 'y' WHERE id = 1")
    with fails("40001"):
        con.execute("COMMIT")
    assert firsts(con, "SELECT name FROM t WHERE id = 1") == ["y"]


def test_single_statements_are_repeated(con, other):
    def append(one):
        for _ in range(30):
            one.execute("UPDATE t SET name = name || %s WHERE id = %s", ["x", 1])

    with ThreadPoolExecutor() as pool:
        list(pool.map(append, (con, other)))
    assert firsts(con, "SELECT length(name) FROM t WHERE id = 1") == [61]


def test_a_repeated_update_keeps_all_rules(port, con):
    def update(one, name, number):
        return one.execute("UPDATE t SET name = %s WHERE id = %s", [name, number]).rowcount

    [key] = firsts(con, "SELECT key FROM t WHERE id = 1")
    con.execute(f"""GRANT READ ON NAMESPACE t TO other; GRANT WRITE ON NAMESPACE t WHERE key LIKE '{key}%' TO other""")
    with connect(port, "other") as user, fails("42501"):
        assert [update(user, "x", 1) for _ in range(9)] == [1] * 9
        update(user, "x", 2)
    for change, name, sqlstate in [
        ("SET default_transaction_read_only = on", "y", "25006"),
        ("CREATE UNIQUE INDEX ON t (name)", "b", "23505"),
        ("ALTER TABLE t ADD CHECK (name <> '')", "", "23514"),
    ]:
        assert [update(con, "x", 1) for _ in range(9)] == [1] * 9
        con.execute(change)
        for _ in range(9):
            with fails(sqlstate):
                update(con, name, 1)
        con.execute("RESET ALL")


def test_a_type_that_changes(con, other):
    con.execute("""USE docs; PUT a {"n": 1}""")
    assert firsts(con, "SELECT n FROM docs", prepare=True) == [1]
    other.execute("""USE docs; PUT b {"n": 1.5}""")
    with fails("0A000") as raised:
        firsts(con, "SELECT n FROM docs", prepare=True)
    assert raised.value.diag.source_function == "RevalidateCachedQuery"
    assert firsts(con, "SELECT n FROM docs ORDER BY key") == [1, Decimal("1.5")]
    assert firsts(con, "UPDATE docs SET n = 'x' RETURNING n") == ["x", "x"]


def test_a_write_whose_rows_cannot_be_sent_changes_nothing(port, con):
    con.execute("CREATE TABLE docs (n integer, m integer)")
    with port.connect() as own:
        own.executescript("PRAGMA rules = kvql_0_10; INSERT INTO docs VALUES (5000000000, 0)")
    with fails("22003"):
        con.execute("DELETE FROM docs RETURNING n")
    assert firsts(con, "WITH gone AS (DELETE FROM docs RETURNING n, m) SELECT m FROM gone") == [0]


def test_an_insert_into_a_missing_table(con):
    for rest in ("nosuch VALUES (1, 2)", "no_such (a) VALUES (1)", "nosuch (a) VALUES (1)", "nosuch VALUES (1, 2, 3)"):
        with fails("42P01"):
            con.execute("INSERT INTO " + rest)


def test_advisory_locks(port, con, other):
    def is_free(how=""):
        return firsts(other, f"SELECT pg_try_advisory_xact_lock{how}(%s)", 7) == [True]

    for _ in range(8):
        con.execute("SELECT pg_advisory_lock(7)")
    assert not is_free("_shared")
    with fails("55P03"):
        other.execute("SET lock_timeout = 10; SELECT pg_advisory_lock(7)")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(other.execute, "SELECT pg_advisory_xact_lock(7)")
        assert [firsts(con, "SELECT pg_advisory_unlock(7)") for _ in range(9)] == [[True]] * 8 + [[False]]
        waiting.result()
    con.execute("SELECT pg_advisory_lock_shared(7)")
    assert is_free("_shared") and not is_free()
    con.execute("SELECT pg_advisory_unlock_all()")
    with connect(port) as leaving:
        assert firsts(leaving, "SELECT pg_try_advisory_lock(7)") == [True]
    wait_until(is_free)


def test_own_statements(con):
    con.execute("USE docs; PUT Ann 1")
    [revision] = firsts(con, "SELECT key.revision FROM docs")
    con.execute("UPSERT %s %s", ["Ann", 2])
    assert firsts(con, "SELECT value FROM docs AS OF REVISION %s", revision) == [1]
    assert firsts(con, "SELECT count(*) FROM HISTORY OF docs") == [2]
    assert len(firsts(con, "DRY RUN DELETE FROM docs")) == 1
    con.execute(f"RESTORE Ann AS OF REVISION {revision}")
    assert con.execute("GET %s", ["Ann"]).fetchall() == [("Ann", 1)]


def test_prepare_and_execute(con):
    con.execute("PREPARE p (integer) AS SELECT name || $2 FROM t WHERE id = $1")
    assert firsts(con, "EXECUTE p (1 + 1, '!')") == ["b!"]
    with fails("26000"):
        con.execute("DEALLOCATE p; EXECUTE p (1, '')")


def test_cursors(con):
    with con.transaction():
        for name, how in (("a", "CURSOR"), ("b", "CURSOR WITH HOLD"), ("c", "SCROLL CURSOR")):
            con.execute(f"DECLARE {name} {how} FOR SELECT id FROM t WHERE id > %s ORDER BY id", [0])
        con.execute("DELETE FROM t")
        assert firsts(con, "FETCH 2 FROM a") == [1, 2] and con.execute("MOVE b").statusmessage == "MOVE 1"
        moves = "LAST", "PRIOR", "ALL", "BACKWARD 2", "BACKWARD ALL", "ABSOLUTE 2", "RELATIVE 0"
        assert [firsts(con, f"FETCH {one} FROM c") for one in moves] == [[3], [2], [3], [3, 2], [1], [2], [2]]
    with fails("34000"):
        con.execute("FETCH a")
    assert firsts(con, "FETCH ALL FROM b") == [2, 3]
    with fails("55000"):
        con.execute("FETCH PRIOR FROM b")


def test_a_cursor_on_watch_waits_and_can_be_cancelled(con, other):
    other.execute("USE docs; PUT a 1")
    with fails("0A000", "DECLARE"):
        con.execute("WATCH docs")
    con.execute("BEGIN; DECLARE feed CURSOR FOR WATCH docs")
    other.execute("PUT b 2")
    other.execute("PUT c 3")
    assert [row[2:5] for row in con.execute("FETCH 10 FROM feed")] == [("b", None, "2"), ("c", None, "3")]
    with ThreadPoolExecutor() as pool, fails("57014"):
        waiting = pool.submit(con.execute, "FETCH feed")
        wait_until(lambda: con.cancel_safe() or waiting.done())
        waiting.result()


def test_notifications_follow_commits_and_reach_redis(port, con, other):
    con.execute("LISTEN news")
    with redis.Redis("localhost", port.redis_port, username=ADMIN, password=PASSWORD) as client:
        other.execute("BEGIN; NOTIFY news, 'undone'; ROLLBACK; NOTIFY news, 'a'; NOTIFY news, 'a'")
        other.execute("SELECT pg_notify('news', %s)", ["b"])
        assert client.publish("news", "c") == 1
        assert [one.payload for one in con.notifies(timeout=WAIT_S, stop_after=3)] == ["a", "b", "c"]
        con.execute("UNLISTEN *")
        assert client.publish("news", "d") == 0
    with connect(port, "user") as user:
        for text in ("LISTEN news", "NOTIFY news", "SELECT pg_notify('news', '')"):
            with fails("42501"):
                user.execute(text)


@pytest.mark.parametrize(
    ("options", "data", "sqlstate"),
    [
        ("", "4\tx\nfive\ty\n", "22P02"), ("", "4\tx\n5\n", "22P04"), ("", "4\tx\n1\ty\n", "23505"),
        ("", b"4\t\xff\n", "22021"), ("", "4\tx\n\\.\n5\ty\n", "22P04"), ("CSV", '4,x\n5,"y\n', "22P04"),
        ("BINARY", b"4\tx\n", "22P04"), ("(FORMAT csv, HEADER match)", "name,id\n4,5\n", "22P04"),
        ("(ENCODING 'latin1')", "", "0A000"), ("", "4\tx\n5\ty\r6\tz\n", "22P04"), ("CSV", "4,x\r\n5,y\n", "22P04"),
        ("BINARY", b"", "22P04"),
    ],
)  # fmt: skip
def test_a_copy_that_fails_changes_nothing(con, options, data, sqlstate):
    with fails(sqlstate):
        load(con, "COPY t FROM STDIN " + options, data)
    assert firsts(con, "SELECT count(*) FROM t") == [3]


@pytest.mark.parametrize(
    ("wrong", "sqlstate", "names_line"),
    [("x\tb", "22P02", True), ("2147483648\tb", "22003", True), ("7", "22P04", True), ("7\tlong", "22001", False)],
)
def test_one_wrong_row_fails_a_long_copy(con, wrong, sqlstate, names_line):
    con.execute("CREATE TEMP TABLE IF NOT EXISTS short (n integer, name varchar(3))")
    right = "".join(f"{n}\t{n % 3}\n" for n in range(200))
    with fails(sqlstate) as raised:
        load(con, "COPY short FROM STDIN", f"{right}{wrong}\n{right}")
    assert not names_line or "line 201" in raised.value.diag.context
    load(con, "COPY short FROM STDIN", right, "-1\t\\N\n\\.\n")
    assert con.execute("SELECT count(name), sum(n), max(name) FROM short").fetchone() == (200, 19_899, "2")
    con.execute("DROP TABLE short")


def test_options_of_copy(con):
    options = "FORMAT csv, HEADER, DELIMITER ';', NULL '-', QUOTE '|', ESCAPE '!'"
    load(con, f"COPY t FROM STDIN ({options})", "id;name\r\n4;|a!|;b!c|\r", "\n5;-\r\n6;|-|")
    query = "SELECT name FROM t WHERE id > 3 ORDER BY id"
    assert firsts(con, query) == ["a|;b!c", None, "-"]
    assert copied(con, f"COPY ({query}) TO STDOUT ({options}, FORCE_QUOTE *)") == b"name\n|a!|;b!!c|\n-\n|-|\n"


def test_copy_into_a_view_names_the_way_out(con):
    con.execute("CREATE VIEW seen AS SELECT * FROM t")
    with fails("0A000", "cannot write to view") as raised, con.cursor().copy("COPY seen FROM STDIN") as copy:
        copy.write_row((7, "g"))
    con.execute("DROP VIEW seen")
    assert "use the underlying table" in raised.value.diag.message_hint


def test_a_repeated_update_checks_a_partly_null_key_again(con):
    con.execute("CREATE TABLE docs (id int PRIMARY KEY, name text, n int); INSERT INTO docs VALUES (1, 'a'), (2, NULL)")
    con.execute("ALTER TABLE t ADD UNIQUE (id, name)")
    con.execute("ALTER TABLE docs ADD FOREIGN KEY (id, name) REFERENCES t (id, name) MATCH FULL NOT VALID")
    try:
        for n in range(5):
            con.execute(f"UPDATE docs SET n = {n} WHERE id = 1")
        with pytest.raises(psycopg.errors.ForeignKeyViolation):
            con.execute("UPDATE docs SET n = 9 WHERE id = 2")
    finally:
        con.execute("DROP TABLE docs")


@pytest.mark.parametrize("assignment", ["a[1] = 7", "a[1] = NULL", "a[3] = 7", "a[1][3] = 7", "a[3][1] = 7"])
def test_an_assignment_keeps_an_array_rectangular(con, assignment):
    con.execute("CREATE TEMPORARY TABLE grid (a int[], j jsonb[])")
    con.execute("INSERT INTO grid VALUES ('{{1,2},{3,4}}', ARRAY['[5]'::jsonb])")
    with pytest.raises(psycopg.errors.ArraySubscriptError):
        con.execute(f"UPDATE grid SET {assignment}")
    changed = con.execute("UPDATE grid SET a[2][1] = 7, j[1] = '6' RETURNING a, j")
    assert changed.fetchall() == [([[1, 2], [7, 4]], [6])]


@pytest.mark.parametrize("item", ["a[1][1]", "a[2][1]", "a[3][1]"])
def test_an_assignment_adds_no_dimension_to_an_array(con, item):
    con.execute("CREATE TEMPORARY TABLE flat (a int[])")
    con.execute("INSERT INTO flat VALUES ('{1,NULL}')")
    with pytest.raises(psycopg.errors.ArraySubscriptError, match="wrong number of array subscripts"):
        con.execute(f"UPDATE flat SET {item} = 7")
    assert con.execute("UPDATE flat SET a[4] = 7 RETURNING a").fetchall() == [([1, None, None, 7],)]


@pytest.mark.parametrize(("field", "value"), ESCAPES.items())
def test_copy_escapes(con, field, value):
    con.execute("CREATE TABLE docs (a text, b text)")
    with fails("22021") if value is None else nullcontext():
        load(con, "COPY docs FROM STDIN", f"{field}\tz\n")
    assert con.execute("SELECT a, b FROM docs").fetchall() == ([] if value is None else [(value, "z")])


def test_a_described_delete_of_a_secret_key(con):
    """Drivers such as asyncpg ask for the columns first, and a secret namespace returns none."""
    con.execute("CREATE NAMESPACE vault WITH (secret = true); USE vault; PUT token 'hunter2'")
    con.pgconn.prepare(b"removal", b"DELETE token")
    assert con.pgconn.describe_prepared(b"removal").nfields == 0
    assert con.pgconn.exec_prepared(b"removal", []).command_status == b"DELETE 1"
    con.execute("USE main; DROP NAMESPACE vault")
