"""RESTORE REVISION on each engine, through each port, and for the commits of each port."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from threading import Thread
from typing import Any

import psycopg
import pytest
import redis

import kvql
from tests.server.frontends.http.client import HTTP, Http, basic
from tests.server.frontends.postgres.port import connect, started
from tests.server.statements.undoing import test_readers as readers
from tests.server.statements.undoing.incidents import SETUP, Incident
from tests.server.statements.undoing.test_accidents import ACCIDENTS
from tests.server.statements.undoing.test_conflicts import OF_DEPENDENCIES, OF_VALUES
from tests.server.statements.undoing.twins import SHOP, state_of
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server

pytestmark = pytest.mark.long
PARTS = 16


def state(con: Any) -> dict[str, Any]:
    return state_of(lambda text: con.execute(text).fetchall())


def newest(con: Any) -> int:
    return int(con.execute("SHOW HISTORY LIMIT 1").fetchall()[0][0])


@contextmanager
def damaged(con: Any, accident: str, later: str) -> Iterator[str]:
    """Run the statements, and yield the undo of the accident. At the end, undo everything."""
    con.execute("SELECT setval('customers_id_seq', 3), setval('orders_id_seq', 3)")
    first = newest(con) + 1
    con.executescript(accident)
    undo = f"RESTORE REVISION {first} TO {newest(con)}"
    con.executescript(later)
    yield undo
    con.execute("UPSERT last 1")
    con.execute(f"RESTORE REVISION {first} TO {con.last_revision}")


@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("engine", ["etcd", "mongodb"])
def test_accidents_and_conflicts(server_of: Callable[[str], Server], engine: str, part: int) -> None:
    server = server_of(engine)
    server.drop_namespaces()
    with server.connect("main") as con, server.connect("main") as other:
        con.executescript(SHOP)
        for accident, later, named in (OF_VALUES + OF_DEPENDENCIES)[part::PARTS]:
            with damaged(con, accident, later) as undo:
                with pytest.raises(kvql.Error) as raised:
                    other.execute(undo)
                assert named in raised.value.message
                # The error for a single changed key is worded differently from the notice.
                skipped = "main key s2: it was changed later" if accident == "UPDATE s2 2" else named
                assert skipped in other.execute(f"{undo} ON CONFLICT DO NOTHING").notices[0].message
        for accident, later in ACCIDENTS[part::PARTS]:
            with closing(kvql.connect(":memory:", autocommit=True)) as twin, damaged(con, accident, later) as undo:
                twin.executescript(f"{SHOP}; {later}")
                other.execute(undo)
                assert state(con) == state(twin), accident


def recover_a_recreated_table(con: Any, run: Callable[[str], Any]) -> None:
    """Copy the rows of a dropped table into its successor, and undo that without a range."""
    con.executescript("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 10)")
    source = f"t AS OF REVISION {newest(con)}"
    con.executescript("DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, w int)")
    assert run(f"SELECT t.id, v FROM {source}").fetchall() == [(1, 10)]
    assert run(f"INSERT INTO t SELECT * FROM {source}").rowcount == 1
    run(f"RESTORE REVISION WHERE revision >= {newest(con)}")
    assert con.execute("SELECT * FROM t").fetchall() == []


@pytest.mark.parametrize("engine", ["etcd", "mongodb"])
def test_each_engine_reads_a_recreated_table(server_of: Callable[[str], Server], engine: str) -> None:
    server = server_of(engine)
    server.drop_namespaces()
    with server.connect("main") as con:
        recover_a_recreated_table(con, con.execute)


@pytest.mark.parametrize("engine", ["etcd", "mongodb"])
def test_each_engine_retries_only_what_an_undo_left(server_of: Callable[[str], Server], engine: str) -> None:
    server = server_of(engine)
    server.drop_namespaces()
    with server.connect("main") as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, a int, b int)")
        con.execute("INSERT INTO t SELECT n, 0, 0 FROM generate_series(1, 12) AS n")
        con.execute("UPDATE t SET a = 1, b = 1")
        mistake = con.last_revision
        for n in range(1, 13):
            con.executescript(f"BEGIN; SELECT b FROM t WHERE id = {n}; UPSERT copy{n} 1; COMMIT")
        con.execute("UPDATE t SET a = 2 WHERE id = 1")
        undo = f"RESTORE REVISION WHERE revision = {mistake} ON CONFLICT"
        with pytest.warns(kvql.ResultWarning):
            assert "12 later commits have read" in con.execute(f"{undo} MERGE").notices[1].message
            con.execute("UPDATE t SET b = 1")
            con.execute(f"{undo} DO UPDATE")
        assert con.execute("SELECT DISTINCT a, b FROM t").fetchall() == [(0, 1)]
        assert con.execute("SHOW HISTORY WHERE undone() LIMIT 1").fetchall()[0][0] == mistake


@pytest.mark.parametrize("engine", ["etcd", "mongodb"])
def test_each_engine_records_an_undo_with_nothing_to_write(server_of, engine):
    server = server_of(engine)
    server.drop_namespaces()
    with server.connect("main") as con:
        con.execute("PUT other 1")
        for _ in range(2):
            con.execute("PUT k 1")
            mistake = con.last_revision
            con.execute("DELETE k")
            con.execute(f"RESTORE REVISION WHERE revision = {mistake} ON CONFLICT DO UPDATE")
            assert con.execute("SHOW HISTORY WHERE undone() LIMIT 1").fetchall()[0][0] == mistake


def test_the_postgres_port_reads_a_recreated_table() -> None:
    with started() as server, server.connect("main") as con, connect(server) as postgres:
        recover_a_recreated_table(con, postgres.execute)


def test_each_port_undoes_the_commit_of_another() -> None:
    with started("--redis", "localhost:0", *HTTP) as server, server.connect("main") as con, connect(server) as postgres:
        con.executescript(SHOP)
        http, right = Http(server.http_port, basic()), state(con)
        login: dict[str, Any] = {"username": ADMIN, "password": PASSWORD, "ssl": True, "ssl_ca_certs": str(server.ca)}
        with redis.Redis("localhost", server.redis_port, **login) as client:
            client.flushdb()
        revision = newest(con)
        postgres.pgconn.prepare(b"preview", b"DRY RUN RESTORE REVISION $1")
        assert postgres.pgconn.describe_prepared(b"preview").nfields == 6
        assert postgres.pgconn.exec_prepared(b"preview", [b"%d" % revision]).ntuples == 3
        assert postgres.execute("RESTORE REVISION %s", [revision]).statusmessage == "RESTORE 3"
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState, match="it was restored later"):
            postgres.execute(f"RESTORE REVISION {revision}")
        postgres.execute("BEGIN; ALTER TABLE customers DROP phone; DELETE FROM orders; COMMIT")
        http.run(f"RESTORE REVISION {newest(con)}")
        http.run("ALTER TABLE orders ALTER total TYPE integer")
        with postgres.transaction():
            postgres.execute(f"RESTORE REVISION {newest(con)}")
        assert state(con) == right


@pytest.mark.parametrize("engine", ["etcd", "mongodb"])
def test_an_incident_is_undone_on_each_engine(server_of: Callable[[str], Server], engine: str) -> None:
    server = server_of(engine)
    server.drop_namespaces()
    incident = Incident(4)
    with (
        server.connect("main") as con,
        server.connect("main", application_name="bad") as bad,
        closing(kvql.connect(":memory:", autocommit=True)) as twin,
    ):
        con.executescript(SETUP)
        first = newest(con) + 1
        for text in incident.commits:
            (bad if text.startswith("!") else con).executescript(text.removeprefix("!"))
        twin.executescript("; ".join([SETUP, *[text for text in incident.commits if not text.startswith("!")]]))
        undo = f"RESTORE REVISION {first} TO {newest(con)} WHERE application = ? {incident.counters}"
        con.execute(f"{undo} ON CONFLICT KEEP LATER", ["bad"])
        assert state(con) == state(twin)


@pytest.mark.parametrize("rows", [20, 3_000, 7_000])
def test_a_checked_undo_commits_beside_traffic(rows: int) -> None:
    """The traffic writes the parents of restored rows, a skipped row, and new rows. It may have to wait."""
    traffic = [
        "UPDATE parents SET seen = seen + 1",
        "INSERT INTO others VALUES (1, -2)",
        "UPDATE t SET v = v + 1 WHERE id = 1",
        "INSERT INTO t VALUES (0, 1, 'p1', 0)",
    ]
    with started() as server, connect(server) as app, server.connect("main", isolation="read committed") as con:
        con.executescript(f"""
            CREATE TABLE parents (id int PRIMARY KEY, code text UNIQUE, seen int);
            CREATE TABLE t (id int PRIMARY KEY, up int REFERENCES parents, code text REFERENCES parents (code), v int);
            CREATE TABLE others (id int PRIMARY KEY, t int REFERENCES t);
            INSERT INTO parents VALUES (1, 'p1', 0), (2, 'p2', 0);
            INSERT INTO t SELECT n, 1, 'p1', 1 FROM generate_series(1, {rows}) AS n;
            BEGIN; UPDATE t SET up = 2, code = 'p2', v = 0; INSERT INTO t (id) VALUES (-1), (-2); COMMIT""")
        accident = con.last_revision
        con.executescript("UPDATE t SET v = 5 WHERE id = 1; INSERT INTO others VALUES (2, -2)")
        con.execute("BEGIN")
        undo = f"RESTORE REVISION {accident} WHERE user = ? ON CONFLICT DO NOTHING"
        assert con.execute(undo, [ADMIN]).rowcount == rows
        waiting = Thread(target=lambda: [app.execute(text) for text in traffic])
        waiting.start()
        waiting.join(3 if rows > 5_000 else WAIT_S)
        assert con.execute("SELECT count(*) FROM t WHERE v = 1").fetchall() == [(rows - 1,)]
        con.execute("COMMIT")
        waiting.join(WAIT_S)
        assert con.execute("SELECT sum(v), count(*) FROM t").fetchall() == [(rows + 5, rows + 2)]


def test_the_hint_runs_on_the_postgres_port() -> None:
    with started() as server, connect(server) as con:
        con.execute(
            'CREATE SCHEMA s; CREATE TABLE s."T" (id int PRIMARY KEY, "N" int); INSERT INTO s."T" VALUES (1, 1)'
        )
        con.execute("SET search_path = s; SET application_name = 'v2'")
        con.execute('UPDATE "T" SET "N" = 9')
        con.execute("SET application_name = 'v3'")
        con.execute('UPDATE "T" SET "N" = "N" + 1')
        where = "application = %s AND user = %s AND time > now() - interval '1 day' AND time < %s AND updated = %s"
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState) as raised:
            con.execute(f"RESTORE REVISION 1 TO %s WHERE {where}", [newest(con), "v2", ADMIN, datetime.now(UTC), 1])
        con.execute(raised.value.diag.message_hint)
        assert con.execute('SELECT "N" FROM "T"').fetchall() == [(2,)]
        con.execute(f'RESTORE REVISION {newest(con)} COUNTERS ("T"."N")')


@readers.pytestmark
@pytest.mark.parametrize("engine", ["etcd", "mongodb"])
def test_each_engine_keeps_the_reads(server_of: Callable[[str], Server], engine: str) -> None:
    server = server_of(engine)
    server.drop_namespaces()
    with server.connect("main") as con:
        readers.check_repeated_statements(con)


@pytest.mark.guarantee("undo")
@readers.pytestmark
def test_each_port_records_its_reads_and_hidden_commits_are_not_named() -> None:
    with started("--redis", "localhost:0", *HTTP) as server, server.connect("main") as con, connect(server) as postgres:
        con.executescript(readers.SETUP)
        con.executescript(f"BEGIN; {readers.PRICE}; UPDATE c 5; COMMIT")
        mistake = newest(con)
        login: dict[str, Any] = {"username": ADMIN, "password": PASSWORD, "ssl": True, "ssl_ca_certs": str(server.ca)}
        with redis.Redis("localhost", server.redis_port, **login) as client:
            client.incr("c")
            client.copy("c", "d")
        Http(server.http_port, basic()).run(readers.TOTAL)
        for factor in range(5):
            postgres.execute('UPDATE t SET total = "Unit Price" * %s WHERE id = 1', [factor], prepare=True)
        notices = con.execute(f"RESTORE REVISION {mistake} ON CONFLICT MERGE").notices
        rows = con.execute(f"SHOW HISTORY WHERE revision > {mistake}").fetchall()
        assert readers.named(con.execute, notices) == sorted(row[0] for row in rows)[1:-1]

        with server.connect("own", user="user") as user:
            user.executescript("PUT a 1; UPDATE a 2")
            undo = f"DRY RUN RESTORE REVISION {user.last_revision}"
            con.execute("UPDATE u SET x = (SELECT value FROM own)")
            assert not user.execute(undo).notices
            assert readers.named(con.execute, con.execute(undo).notices) == [newest(con)]
