"""docs/reference/mongodb.md, "Features by engine": run each cell, through two servers where there can be two."""

from __future__ import annotations

import re
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import cache
from types import SimpleNamespace

import psycopg
import pytest
import redis

import kvql
from tests import checkout, preloaded
from tests.cluster.members import EtcdCluster
from tests.repetitions import enough
from tests.server.engines.mongodb.mongodb import running
from tests.server.frontends.postgres.port import POSTGRES, connect
from tests.server.frontends.postgres.test_engines import count_together, keep_json
from tests.server.frontends.postgres.test_statements import fails, firsts
from tests.server.statements.purging.stores import holders
from tests.servers import ADMIN, BIN, PASSWORD, WAIT_S, Server, TwoServers, wait_until

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("engines-table")]
PAGE = (checkout.ROOT / "docs/reference/mongodb.md").read_text(encoding="utf-8")
SECTION = PAGE.partition("## Features by engine")[2].partition("\n## ")[0]
HEAD, *ROWS = [line.split(" | ") for line in re.findall(r"^\| (.*) \|$", SECTION, re.MULTILINE)]
CELLS = {(HEAD[at].lower(), row[0]): row[at] for at in (1, 2, 3) for row in ROWS}
OPTIONS = (*POSTGRES, "--redis", "localhost:0", "--isolation", "postgres")
TRIALS = {}


@pytest.fixture(scope="module")
def stores(tmp_path_factory):
    """Return a function that gives the address and two servers of a store. A folder has the same server twice."""

    @cache
    def get(engine):
        folder = tmp_path_factory.mktemp(engine.replace(" ", "-"))
        if engine == "on disk":
            server = Server(folder, arguments=OPTIONS).start()
            stack.callback(server.stop)
            return server.data, [server, server]
        if engine == "etcd":
            database = EtcdCluster(folder)
            stack.callback(database.stop)
        else:
            database = stack.enter_context(running(folder / "mongodb", routers=0))
        both = TwoServers(folder, arguments=("--engine", database.url("store"), *OPTIONS))
        stack.callback(both.stop)
        return database.url("store"), [*both.start().servers]

    with ExitStack() as stack:
        yield get


def trial(feature):
    return lambda function: TRIALS.setdefault(feature, function)


class Refused(Exception):
    """A tool or the Redis port has refused a command."""


@pytest.mark.guarantee("mongodb")
@pytest.mark.parametrize(("engine", "feature"), CELLS)
def test_a_cell(stores, engine, feature, tmp_path):
    address, servers = stores(engine)
    case = SimpleNamespace(address=address, servers=servers, cell=CELLS[engine, feature], folder=tmp_path)
    with connect(servers[0]) as one, connect(servers[1]) as other:
        one.execute("CREATE TABLE t (id serial PRIMARY KEY, n int); INSERT INTO t (n) VALUES (10), (20)")
        try:
            if case.cell == "no":
                with pytest.raises((psycopg.NotSupportedError, Refused)):
                    TRIALS[feature](one, other, case)
                assert firsts(other, "SELECT n FROM t") == [10, 20]
            else:
                TRIALS[feature](one, other, case)
        finally:
            one.rollback()
            other.rollback()
            one.execute("DROP NAMESPACE t PURGE")
    assert not [server for server in servers if "Traceback" in server.logs[-1].read_text()]


@trial("serializable transactions")
def write_skew(one, other, case):
    for number, con in enumerate((one, other), 1):
        con.execute(f"BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT sum(n) FROM t; UPDATE t SET n = 0 WHERE id = {number}")
    one.commit()
    with fails("40001"):
        other.commit()


@trial("READ COMMITTED")
def read_committed(one, other, case):
    warns = case.cell.endswith("with a warning")
    one.execute("BEGIN; SELECT n FROM t")
    other.execute("UPDATE t SET n = 11 WHERE id = 1")
    assert firsts(one, "SELECT n FROM t WHERE id = 1") == [10 if warns else 11]
    assert firsts(one, "SHOW transaction_isolation") == ["serializable" if warns else "read committed"]
    assert ("READ COMMITTED is not supported" in case.servers[0].logs[-1].read_text()) == warns
    if warns:
        server = case.servers[0]
        con = kvql.connect(server.url, password=PASSWORD, ca=str(server.ca), isolation="read committed")
        with con, pytest.warns(kvql.ResultWarning, match="READ COMMITTED is not supported"):
            con.execute("UPDATE t SET n = 12")


@trial("FOR UPDATE, NOWAIT, SKIP LOCKED")
def row_locks(one, other, case):
    one.execute("BEGIN; SELECT n FROM t WHERE id = 1 FOR UPDATE")
    assert firsts(other, "SELECT id FROM t FOR UPDATE SKIP LOCKED") == [2]
    with fails("55P03"):
        other.execute("SELECT id FROM t FOR UPDATE NOWAIT")
    with fails("55P03"):
        other.execute("SET lock_timeout = 20; DELETE FROM t")
    one.execute("UPDATE t SET n = 11 WHERE id = 1; COMMIT")
    assert firsts(other, "SELECT n FROM t FOR UPDATE NOWAIT") == [11, 20]


@trial("LOCK TABLE")
def table_locks(one, other, case):
    one.execute("BEGIN; LOCK TABLE t IN SHARE MODE")
    other.execute("BEGIN; LOCK TABLE t IN SHARE MODE NOWAIT")
    with fails("55P03"):
        other.execute("LOCK TABLE t NOWAIT")


@trial("advisory locks")
def advisory_locks(one, other, case):
    with ThreadPoolExecutor(2) as pool:
        for number in range(12):  # so often that the statement is prepared
            asked = [pool.submit(firsts, con, "SELECT pg_try_advisory_lock(%s)", number) for con in (one, other)]
            assert sorted(answer.result() for answer in asked) == [[False], [True]]
        other.execute("SELECT pg_advisory_unlock_all()")
        one.execute("BEGIN; SELECT pg_catalog.pg_advisory_xact_lock_shared(1, 2)")
        assert firsts(other, "SELECT pg_try_advisory_xact_lock_shared(1, 2)") == [True]
        waiting = pool.submit(other.execute, "BEGIN; SELECT pg_advisory_lock(1, 2)")
        with connect(case.servers[1]) as third:
            wait_until(lambda: firsts(third, "SELECT 1 FROM pg_locks WHERE NOT granted"))
        one.execute("UPDATE t SET n = 0; COMMIT")
        waiting.result()
    assert firsts(other, "SELECT n FROM t") == [0, 0]
    other.commit()
    assert firsts(one, "SELECT pg_try_advisory_lock(1, 2)") == [False]
    assert (
        firsts(other, "SELECT pg_advisory_unlock(1, 2)") == firsts(one, "SELECT pg_try_advisory_lock(1, 2)") == [True]
    )


@trial("constraints, sequences and indexes")
def constraints(one, other, case):
    one.execute("ALTER TABLE t ADD UNIQUE (n), ADD CHECK (n > 0), ADD up int REFERENCES t")
    for values, sqlstate in (("10, 1", "23505"), ("0, 1", "23514"), ("30, -1", "23503")):
        with fails(sqlstate):
            other.execute(f"INSERT INTO t (n, up) VALUES ({values})")
    added = firsts(other, "INSERT INTO t (n, up) VALUES (30, 1) RETURNING id")
    assert firsts(one, "SELECT id FROM t WHERE n = 30") == added > [2]


@trial("ADD, DROP and RENAME COLUMN")
def columns(one, other, case):
    with case.servers[1].connect() as con, con.watch("WATCH t", timeout=WAIT_S) as events:
        for change in ("RENAME n TO m", "ADD n int DEFAULT 7", "ADD x int DEFAULT 1", "DROP x"):
            one.execute(f"ALTER TABLE t {change}")
        assert [next(events)[0] for _ in range(8)] == ["UPDATE"] * 8
    assert other.execute("SELECT * FROM t WHERE m = 20").fetchall() == [(2, 20, 7)]
    assert firsts(other, "SELECT count(*) > 2 FROM HISTORY OF t") == ["rewrite" in case.cell]


@trial("history and undo")
def undo(one, other, case):
    one.execute("DELETE FROM t")
    [revision] = firsts(one, "SHOW HISTORY LIMIT 1")
    assert firsts(other, f"SELECT n FROM t AS OF REVISION {revision - 1}") == [10, 20]
    other.execute(f"RESTORE REVISION {revision}")
    assert firsts(one, "SELECT n FROM t") == [10, 20]


@trial("undo with ON CONFLICT MERGE")
def merge(one, other, case):
    one.execute("UPDATE t SET n = n - 3")
    [revision] = firsts(one, "SHOW HISTORY LIMIT 1")
    other.execute("UPDATE t SET n = n + 5 WHERE id = 1; UPDATE t SET n = 100 WHERE id = 2")
    one.execute(f"RESTORE REVISION {revision} ON CONFLICT MERGE")
    assert firsts(other, "SELECT n FROM t") == [15, 100]


@trial("eviction")
def eviction(one, other, case):
    with case.servers[0].connect("cache") as first, case.servers[1].connect("cache") as second:
        first.execute("CREATE NAMESPACE cache WITH (max_keys = 5, evict = TRUE)")
        for number, con in enumerate([first, second] * 6):
            con.execute("PUT ? 1", [f"k{number}"])
        keys = [key for (key,) in first.execute("SELECT key")]
    assert len(keys) <= 5 and "k11" in keys


@trial("lists, sets and other collections")
def collections(one, other, case):
    with redis_client(case.servers[0]) as first, redis_client(case.servers[1]) as second, ThreadPoolExecutor() as pool:
        popped = pool.submit(second.blpop, "queue", WAIT_S)
        first.sadd("tags", "a", "b")
        first.zadd("scores", {"x": 2, "y": 1})
        assert (second.smembers("tags"), second.zrange("scores", 0, -1)) == ({b"a", b"b"}, [b"y", b"x"])
        first.rpush("queue", "one", "two")
        assert (popped.result(), first.lrange("queue", 0, -1)) == ((b"queue", b"one"), [b"two"])


@trial("WATCH and expiry")
def watches(one, other, case):
    with case.servers[0].connect("short") as writer, case.servers[1].connect("short") as reader:
        writer.execute("CREATE NAMESPACE short")
        with reader.watch("WATCH", timeout=WAIT_S) as events:
            writer.execute("PUT a 1 TTL 200ms")
            assert [next(events)[0] for _ in range(2)] == ["PUT", "EXPIRE"]


@trial("GRANT and REVOKE")
def rights(one, other, case):
    with connect(case.servers[1], "other") as guest:
        one.execute("GRANT READ ON NAMESPACE t TO other")
        assert firsts(guest, "SELECT n FROM t") == [10, 20]
        one.execute("REVOKE READ ON NAMESPACE t FROM other")
        with fails("42P01"):
            guest.execute("SELECT n FROM t")


@trial("LISTEN and NOTIFY")
def notifications(one, other, case):
    other.execute("LISTEN news")
    one.execute("NOTIFY news, 'hello'")
    assert [message.payload for message in other.notifies(timeout=WAIT_S, stop_after=1)] == ["hello"]


def redis_client(server):
    options = {
        "username": ADMIN,
        "password": PASSWORD,
        "socket_timeout": WAIT_S,
        "ssl": True,
        "ssl_ca_certs": str(server.ca),
    }
    return redis.Redis("localhost", server.redis_port, **options)


@trial("PUBLISH on the Redis port")
def messages(one, other, case):
    with redis_client(case.servers[0]) as sender, redis_client(case.servers[1]) as client, client.pubsub() as receiver:
        try:
            receiver.subscribe("news")
            receiver.get_message(timeout=WAIT_S)
            sender.publish("news", "hello")
        except redis.ResponseError as e:
            raise Refused from e
        assert receiver.get_message(timeout=WAIT_S)["data"] == b"hello"


@trial("VACUUM")
def vacuum(one, other, case):
    other.execute("VACUUM")
    assert firsts(one, "SELECT n FROM t") == [10, 20]


@trial("PURGE FROM")
def purge(one, other, case):
    one.execute("PURGE FROM t WHERE id = 1")
    assert 10 not in firsts(other, "SELECT n FROM HISTORY OF t")


def tool(*arguments):
    done = preloaded.run([BIN / "kvql-server", *arguments], capture_output=True, text=True, check=False)
    if done.returncode and "only supported for on-disk stores" in done.stderr:
        raise Refused
    assert not done.returncode, done.stderr
    return done.stderr


def history_in(folder):
    with kvql.connect(folder, autocommit=True) as con:
        return [n for (n,) in con.execute("SELECT n FROM HISTORY OF t")]


@trial("one-off backups")
def backup(one, other, case):
    other.execute("UPDATE t SET n = 11 WHERE id = 1")
    loses = "without history" in case.cell
    assert ("the copy has no history" in tool("backup", case.address, case.folder / "copy")) == loses
    assert history_in(case.folder / "copy") == ([11, 20] if loses else [10, 11, 20])


@trial("continuous backups")
def continuous_backup(one, other, case):
    tool("backup", case.address, url := (case.folder / "far").as_uri())
    tool("restore", url, case.folder / "copy")
    assert history_in(case.folder / "copy") == [10, 20]


# ── further tests on the same servers ─────────────────────────────────────────────────────────────────────────────


def test_the_postgres_port_on_mongodb(stores):
    _, servers = stores("mongodb")
    with connect(servers[0]) as one, connect(servers[1]) as other:
        count_together(one, other)
        keep_json(one, other)
        other.execute("DROP NAMESPACE t PURGE")


@pytest.mark.parametrize(("engine", "period"), [("etcd", "until it is compacted"), ("mongodb", "at least an hour")])
def test_a_purge_reports_how_long_the_values_remain(stores, engine, period, tmp_path):
    address, servers = stores(engine)
    with servers[0].connect() as con:
        for drop in ("DROP NAMESPACE vault", "DROP TABLE vault", "DROP NAMESPACE vault; DROP NAMESPACE vault"):
            *earlier, last = drop.split(";")
            con.executescript(";".join(["INSERT INTO vault VALUES ('pw', 'hush-hush')", *earlier]))
            [notice] = con.execute(f"{last} PURGE").notices
            assert "vault dropped, but its values remain" in notice.message and period in notice.message
    subprocess.run([BIN / "kvql-server", "backup", address, tmp_path / "backup"], check=True, timeout=WAIT_S)
    assert holders(tmp_path / "backup", "hush-hush") == []


class Workers:
    """Takes jobs, and notes who holds each. The first worker on ``doomed`` that passes half of them kills it."""

    def __init__(self, count, doomed):
        self.count = count
        self.doomed = doomed
        self.is_killed = False
        self.holders = {}
        self.confirmed = []
        self.guard = threading.Lock()

    def work(self, server):
        try:
            with closing(connect(server)) as con:
                while self.take(con, server):
                    pass
        except psycopg.OperationalError as e:
            if e.sqlstate or not (server is self.doomed and self.is_killed):
                raise

    def take(self, con, server):
        con.execute("BEGIN")
        jobs = firsts(con, "SELECT id FROM jobs WHERE runs = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED")
        for job in jobs:
            with self.guard:
                if server is self.doomed and self.is_killed:  # its answer came just before its end
                    return False
                assert job not in self.holders or (self.holders[job] is self.doomed and self.is_killed)
                self.holders[job] = server
                if server is self.doomed and job > self.count // 2 and not self.is_killed:
                    self.is_killed = True
                    server.kill()
            con.execute("UPDATE jobs SET runs = runs + 1 WHERE id = %s", [job])
        con.commit()
        self.confirmed += jobs
        return bool(jobs)


@pytest.mark.guarantee("mongodb")
@pytest.mark.timeout(400)
def test_workers_share_jobs_while_a_server_is_killed(stores):
    """A third server hangs meanwhile, so that one wait covers the end of both leases."""
    _, (survivor, frozen) = stores("mongodb")
    doomed = Server(survivor.folder, arguments=survivor.arguments, logs=[survivor.folder] * 200).start()
    workers = Workers(enough(60, soak=1000), doomed)
    with ExitStack() as stack:
        stack.callback(doomed.stop)
        con = stack.enter_context(connect(survivor))
        sleeper = stack.enter_context(connect(frozen))
        sleeper.execute("SELECT pg_advisory_lock(77)")
        frozen.process.send_signal(signal.SIGSTOP)
        stack.callback(frozen.process.send_signal, signal.SIGCONT)
        con.execute("CREATE TABLE jobs (id int PRIMARY KEY, runs int); CREATE INDEX ON jobs (runs, id)")
        con.execute(f"INSERT INTO jobs SELECT n, 0 FROM generate_series(1, {workers.count}) AS n")
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(workers.work, [survivor, doomed] * 4))
        assert workers.is_killed
        con.execute("SELECT id FROM jobs FOR UPDATE")  # this waits for the jobs of the killed server
        workers.work(survivor)
        assert firsts(con, "SELECT count(*) FROM jobs WHERE runs = 1") == [workers.count]
        assert len(set(workers.confirmed)) == len(workers.confirmed) >= workers.count - 4

        con.execute("SELECT pg_advisory_lock(77)")
        frozen.process.send_signal(signal.SIGCONT)
        with pytest.raises(psycopg.errors.LockNotAvailable, match="could not renew their lease"):
            sleeper.execute("SELECT 1")
        assert firsts(sleeper, "SELECT pg_try_advisory_lock(77)") == [False]
