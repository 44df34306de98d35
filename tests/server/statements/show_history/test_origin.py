"""The origin of commits: on each road and port, and in the files."""

from __future__ import annotations

import asyncio
import os
import pwd
from contextlib import closing

import pytest
import redis
from kvql_server.engines.base import Put, PutRun, Transaction
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.transaction import write_set
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format
from kvql_shell.session import Access, Session

import kvql
import kvql.aio
from tests import preloaded
from tests.folders import add_layer, as_program, as_server, with_checkpoints
from tests.hash_tables import back_up, close_unsaved, step
from tests.server.frontends.http.client import HTTP, Http, basic
from tests.server.frontends.postgres.port import connect, started
from tests.servers import ADMIN, BIN, PASSWORD

REPEATS = 40
"""After so many executions, a statement is prepared."""


@pytest.fixture(scope="module")
def ports():
    with started("--redis", "localhost:0", *HTTP) as server:
        yield server


@pytest.fixture
def admin(ports):
    ports.drop_namespaces()
    with ports.connect("main") as connection:
        connection.executescript("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)")
        yield connection


def origins(con, after=0):
    """Return the comment, application, session and system user of each commit, oldest first."""
    return [(row[4], *row[6:]) for row in con.execute(f"SHOW HISTORY VERBOSE WHERE revision > {after}")][::-1]


def write_in_each_way(con):
    con.executescript("CREATE TABLE w (id serial PRIMARY KEY, n int); PUT first 1")
    for n in range(REPEATS):
        con.execute("INSERT INTO w (n) VALUES (?)", [n])
        con.execute("UPSERT first ?", [n])
        with con.transaction():
            con.execute("UPDATE w SET n = ? WHERE id = 1", [n + 1])
    for verb in ("PUT", "UPDATE", "UPSERT"):
        con.executemany(f"{verb} ? ?", [(f"k{n}", verb) for n in range(5)])
    con.executemany("UPDATE w SET n = -1 WHERE id = ?", [(2,), (3,)])
    con.execute("INSERT INTO w (n) SELECT n FROM generate_series(1, 1500) AS n")
    con.execute("DELETE FROM w WHERE id < 30 BATCHES OF 10")
    con.execute(f"RESTORE REVISION {con.last_revision} WITH (FORCE)")
    con.executescript("TRUNCATE w; DROP TABLE w")


@pytest.mark.guarantee("time-travel")
@pytest.mark.parametrize("place", ["memory", pytest.param("folder", marks=pytest.mark.long)])
def test_each_way_to_write_records_the_origin(place, tmp_path):
    target = ":memory:" if place == "memory" else tmp_path
    with kvql.connect(target, autocommit=True, application_name="shop", comment="why") as con:
        write_in_each_way(con)
        [(comment, application, session, user)] = set(origins(con))
        assert (comment, application, user) == ("why", "shop", pwd.getpwuid(os.geteuid()).pw_name)
        assert len(origins(con)) > 3 * REPEATS
        last = con.last_revision
        con.set_origin(application_name="", comment="later")
        con.execute("UPSERT first ?", [0])
        con.execute("UPSERT first 1 COMMENT 'own'")
        assert origins(con, last) == [("later", None, session, user), ("own", None, session, user)]
        found = con.execute(
            "SHOW HISTORY WHERE session = ? AND system_user = ? AND application IS NULL", [session, user]
        )
        assert [len(row) for row in found] == [6, 6]


@pytest.mark.long
@pytest.mark.parametrize("engine", ["hashtable", "mongodb"])
def test_each_way_to_write_to_a_server_records_the_origin(engine, server_of):
    server = server_of(engine)
    server.drop_namespaces()
    with server.connect("main", application_name="shop", comment="why") as con, server.connect("main") as other:
        write_in_each_way(con)
        other.execute("PUT other 1")
        *own, last = origins(other)
    [(comment, application, session, user)] = set(own)
    assert (comment, application, user) == ("why", "shop", None)
    assert last[:2] == (None, None) and last[2] not in (None, session)


@pytest.mark.parametrize("place", ["memory", pytest.param("server", marks=pytest.mark.long)])
async def test_tasks_share_a_session_and_a_transaction_has_its_own_comment(place, request):
    target, options = ":memory:", {}
    if place == "server":
        request.getfixturevalue("admin").execute("DROP TABLE t PURGE")
        server = request.getfixturevalue("ports")
        target, options = f"{server.url}/main", {"password": PASSWORD, "ca": server.ca}
    async with kvql.aio.connect(target, application_name="tasks", **options) as con:
        async with con.transaction() as transaction:
            transaction.set_origin(comment="mine")
            await transaction.execute("PUT a 1")
        for n in range(REPEATS):
            await asyncio.gather(con.execute("UPSERT ? ?", ["b", n]), con.use("main").execute("UPSERT ? ?", ["c", n]))
        rows = await (await con.execute("SHOW HISTORY VERBOSE OF main")).fetchall()
    assert [row[4] for row in rows] == [None] * 2 * REPEATS + ["mine"]
    assert {row[6:] for row in rows} == {("tasks", *rows[0][7:])}


@pytest.mark.long
def test_an_undo_mentions_django_only_for_commits_from_the_postgres_port(ports, admin):
    admin.execute("INSERT INTO t VALUES (2, 0)")
    undo = f"DRY RUN RESTORE REVISION {admin.last_revision}"
    admin.execute("INSERT INTO t VALUES (3, 0)")
    assert admin.execute(undo).notices[-1].message.endswith("later wrote to t")
    with connect(ports) as django:
        django.execute("INSERT INTO t VALUES (4, 0)")
    assert admin.execute(undo).notices[-1].message.endswith("later wrote to t (with Django, set ATOMIC_REQUESTS)")


def test_a_pool_undoes_the_origin_of_the_last_user(tmp_path):
    with kvql.ConnectionPool(tmp_path, max_size=1, application_name="web") as pool:
        for comment in ("request 1", None):
            with pool.connection() as con:
                con.set_origin(comment=comment)
                con.execute("UPSERT a ?", [comment])
        with pool.connection() as con:
            assert [one[:2] for one in origins(con)] == [("request 1", "web"), (None, "web")]


def test_a_claim_stays_text_and_is_cut():
    with kvql.connect(":memory:", autocommit=True) as con:
        for given, kept in (("a\tb\n'; --", "a\tb\n'; --"), ("007", "007"), ("a\0\ud800", "a??")):
            con.set_origin(application_name=given, comment=given)
            con.execute("UPSERT a 1")
            assert origins(con)[-1][:2] == (kept, kept)
        con.set_origin(application_name="ü" * 9000, comment="x" + "ü" * 9000)
        con.execute("UPSERT a 1")
        assert origins(con)[-1][:2] == ("x" + "ü" * 511, "ü" * 63)
        with pytest.raises(kvql.InterfaceError, match="application_name must be str, not int"):
            con.set_origin(application_name=7)


def test_a_repeated_request_may_have_another_origin():
    with kvql.connect(":memory:", autocommit=True) as con:
        for release in ("1.0", "1.1"):
            con.set_origin(application_name=release, comment=release)
            con.execute("PUT a 1", idempotency_key="once")
        assert [one[:2] for one in origins(con)] == [("1.0", "1.0")]


@pytest.mark.guarantee("time-travel")
@pytest.mark.long
def test_each_port_records_the_origin(ports, admin):
    admin.execute("PUT n 0")
    expected, last = [], admin.last_revision
    with connect(ports, application_name="django") as pg:
        for name in ("django", "v2"):
            for n in range(REPEATS):
                pg.execute("UPDATE t SET n = %s WHERE id = 1", [n + 1], prepare=True)
            expected += [(None if name == "django" else "pg", name)] * REPEATS
            pg.execute("SET application_name = 'v2'; SET kvql.comment = 'pg'")
        with pg.cursor().copy("COPY t FROM STDIN") as copy:
            copy.write("2\t0\n")
    with redis.Redis(port=ports.redis_port, ssl=True, ssl_ca_certs=ports.ca, username=ADMIN, password=PASSWORD) as r:
        r.client_setname("worker")
        r.execute_command("CLIENT", "SETINFO", "kvql.comment", "job")
        r.pipeline(transaction=False).incr("n").incr("n").set("a", 1).set("b", 1).execute()
        r.pipeline().incr("n").execute()
        r.eval("return redis.call('incr', KEYS[1])", 1, "n")
        r.execute_command("KVQL", "DELETE a")
    http = Http(ports.http_port, basic())
    http.query("BEGIN; UPDATE t SET n = 0; COMMIT; DELETE FROM t WHERE id = 2", application_name="curl", comment="web")
    command = [BIN / "kvql", f"{ports.url}/main", *ports.options, "-c", "UPSERT s 1"]
    for more in ([], ["--application-name", "cron", "--comment", "night"]):
        preloaded.run([*command, *more], env=ports.environment, check=True, capture_output=True)
    expected += [("pg", "v2"), *[("job", "worker")] * 7, *[("web", "curl")] * 2, (None, "kvql"), ("night", "cron")]
    found = origins(admin, last)
    assert [one[:2] for one in found] == expected
    assert len({one[2] for one in found} - {None}) == 5


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "comments"),
    [
        ("SET kvql.comment = 'a' | WRITE | WRITE COMMENT 'own' | RESET kvql.comment | WRITE", ["a", "own", None]),
        ("BEGIN | SET LOCAL kvql.comment = 'a' | WRITE | COMMIT | WRITE", ["a", None]),
        ("BEGIN | WRITE | SET LOCAL kvql.comment = 'a' | COMMIT", ["a"]),
        ("SET kvql.comment = 'a' | BEGIN | WRITE COMMENT 'own' | WRITE | COMMIT", ["own"]),
        ("SET kvql.comment = 'a'; WRITE; RESET kvql.comment | WRITE", ["a", None]),
        ("BEGIN | SET kvql.comment = 'a' | ROLLBACK | WRITE", [None]),
        ("BEGIN | WRITE | SAVEPOINT s | SET LOCAL kvql.comment = 'a' | WRITE | ROLLBACK TO s | COMMIT", [None]),
        ("BEGIN | SELECT set_config('kvql.comment', 'a', true) | WRITE | COMMIT", ["a"]),
        ("SET kvql.comment = 'a' | DISCARD ALL | WRITE", [None]),
        (f"SET kvql.comment = '{'x' * 9000}' | WRITE", ["x" * 1024]),
    ],
    ids=range(10),
)
def test_the_comment_of_a_postgres_session(ports, admin, script, comments):
    with connect(ports) as pg:
        for text in script.split("|"):
            pg.execute(text.replace("WRITE", "UPDATE t SET n = n + 1"))
        listed = pg.execute("SHOW HISTORY VERBOSE WHERE revision > %s", [admin.last_revision], prepare=True)
        assert [column.name for column in listed.description][-3:] == ["application", "session", "system_user"]
        assert [row[4] for row in listed][::-1] == comments


def described(engine):
    async def read(snapshot):
        return [one.meta async for page in snapshot.commits("a", 0, snapshot.revision) for one in page][::-1]

    snapshot = engine.snapshot()
    try:
        return [(meta.statements, meta.origin) for meta in step(read(snapshot))]
    finally:
        snapshot.close()


@pytest.mark.parametrize(
    "opener", [as_program, as_server, pytest.param(with_checkpoints, marks=pytest.mark.checkpoints)]
)
def test_the_log_checkpoints_layers_and_backups_keep_the_origin(opener, tmp_path):
    engine = opener(tmp_path / "store")
    step(engine.commit_many([Transaction((), [Put("a", "one", 1)], "ann", origin="first")]))
    step(engine.commit_puts(PutRun("a", ["b", "c"], [2, 3], "ann", "", "PUT", "run")))
    (revision,) = step(engine.commit_many([Transaction((), [Put("a", "b", 4)], statements="UPDATE", origin="last")]))
    engine.sync(revision)
    expected = [("", "first"), ("PUT", "run"), ("PUT", "run"), ("UPDATE", "last")]
    for saves in range(3):  # the second checkpoint is written before anybody has read the history
        close_unsaved(engine)
        engine = opener(tmp_path / "store")
        if not saves:
            assert described(engine) == expected
        add_layer(engine)
    assert described(engine) == expected
    engine.close_now()
    back_up(tmp_path / "store", tmp_path / "copy")
    engine = as_program(tmp_path / "copy")
    add_layer(engine)
    assert described(engine) == expected
    engine.close_now()


@pytest.mark.guarantee("time-travel")
@pytest.mark.long
def test_the_origin_stays_with_the_history_and_not_with_the_pairs(tmp_path, monkeypatch):
    def is_stored():
        return any(b"release-7" in path.read_bytes() for path in tmp_path.iterdir())

    monkeypatch.setattr(write_set, "SPILL_BYTES", 10_000)
    with kvql.connect(tmp_path, autocommit=True, application_name="release-7") as con:
        con.executescript("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0)")
        con.execute("INSERT INTO t SELECT n FROM generate_series(1, 3000) AS n")
        assert any(history.stamps for history in manifest.read(OsFiles(), str(tmp_path)).history)  # a bulk commit
        before = origins(con)
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("VACUUM")
        assert origins(con) == before and {one[1] for one in before} == {"release-7"}
        assert is_stored()
        con.executescript("ALTER NAMESPACE t SET (history = '0s'); VACUUM")
        assert not any(b"release-7" in path.read_bytes() for path in tmp_path.glob("layer-*"))
        assert [row[3] for row in con.execute("SHOW HISTORY WHERE application = 'release-7' AND inserted > 0")] == []


def test_the_prompt_sets_and_ends_a_comment():
    output = Output.standard(Format.TSV)
    with closing(Session(Access(Target(":memory:")))) as session:
        for entry in ("\\comment 'it''s 17'", "PUT a 1", "\\comment", "PUT b 1"):
            Shell(session, output).run(entry)
        assert [row[4] for row in session.client.run("SHOW HISTORY").rows] == [None, "it's 17"]
