"""PURGE, and the other statements for settings and secrets, on two servers that share a real etcd or MongoDB."""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import bson
import pymongo
import pytest
from click.testing import CliRunner
from kvql_server.engines.etcd import address
from kvql_server.engines.etcd.files import EtcdFiles
from kvql_server.main import main

import kvql
from tests.cluster.members import EtcdCluster
from tests.repetitions import enough
from tests.server.engines.mongodb.mongodb import running
from tests.server.statements.purging.stores import etcd_content, holders
from tests.servers import WAIT_S, TwoServers, wait_until

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("purge-clusters")]


class Cluster:
    def __init__(self, url, servers):
        self.url = url
        self.servers = servers

    def content(self):
        """Return all that KVQL keeps in the database."""
        if self.url.startswith("etcd"):
            with closing(EtcdFiles.at(address.read(self.url))) as files:
                keys = b"".join([kv.key + kv.value for kv in files.range(b"\0", b"\0").kvs])
                return keys + etcd_content(files.as_of_now())
        with pymongo.MongoClient(self.url) as client:
            database = client.get_database()
            return b"".join(
                [bson.encode(one) for name in database.list_collection_names() for one in database[name].find()]
            )


@pytest.fixture(scope="module", params=enough(["etcd", "mongodb"], soak=["etcd", "mongodb", "shards"]))
def cluster(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp(request.param)
    with ExitStack() as stack:
        if request.param == "etcd":
            database = EtcdCluster(folder)
            stack.callback(database.stop)
        else:
            database = stack.enter_context(running(folder / "mongodb", routers=int(request.param == "shards")))
        both = TwoServers(folder, arguments=("--engine", database.url("store")))
        stack.callback(both.stop)
        yield Cluster(database.url("store"), [*both.start().servers])
    assert not [log for log in folder.glob("server-*.log") if "Traceback" in log.read_text()]


@pytest.fixture
def two(cluster):
    with cluster.servers[0].connect() as one, cluster.servers[1].connect() as other:
        yield one, other


def rows(connection, statement):
    return connection.execute(statement).fetchall()


def refusal(connection, statement):
    with pytest.raises(kvql.Error) as caught:
        rows(connection, statement)
    return caught.value


@pytest.mark.guarantee("erasure")
def test_earlier_values_are_gone_when_the_statement_returns(cluster, two, tmp_path):
    one, other = two
    one.execute("INSERT INTO vault VALUES ('db', 'leaked-1'), ('port', 5432)")
    first = one.last_revision
    other.execute("UPDATE vault SET value = 'leaked-2' WHERE key = 'db' RETURNING value", idempotency_key="rotate")
    one.execute("UPDATE vault SET value = 'current' WHERE key = 'db'")
    assert b"leaked" in cluster.content()
    purged = other.execute("PURGE HISTORY FROM vault WHERE value::text LIKE 'leaked%'")
    assert b"leaked" not in cluster.content()
    assert purged.rowcount == 1
    assert purged.notices[-1].message.startswith("purged values remain in")

    def check(connection):
        assert rows(connection, "SELECT key, value FROM HISTORY OF vault") == [("db", "current"), ("port", 5432)]
        for statement in (f"SELECT * FROM vault AS OF REVISION {first}", f"RESTORE REVISION {first}"):
            assert "erased by PURGE HISTORY" in refusal(connection, statement).message
        with connection.watch(f"WATCH vault FROM REVISION {first - 1}", timeout=WAIT_S) as watch:
            assert next(watch).key == "port"

    check(one)
    check(other)
    backup = CliRunner().invoke(main, ["copy", "--from", cluster.url, "--to", str(tmp_path / "copy")])
    assert backup.exit_code == 0, backup.output
    with kvql.connect(tmp_path / "copy", autocommit=True) as copy:
        copy.execute("VACUUM")
        assert rows(copy, "SELECT value FROM HISTORY OF vault WHERE key = 'db'") == [("current",)]
    assert not holders(tmp_path / "copy", "leaked")
    for server in cluster.servers:
        server.stop()
    for server in cluster.servers:
        with server.start().connect() as restarted:
            check(restarted)


def test_a_running_watch_on_another_server_gets_the_deletion_without_the_value(two):
    one, other = two
    one.execute("INSERT INTO watched VALUES ('doomed', 1)")
    with other.watch("WATCH watched", timeout=WAIT_S) as watch:
        one.execute("PURGE FROM watched WHERE key = 'doomed'")
        one.execute("INSERT INTO watched VALUES ('new', 2)")
        events = [(event.event, event.key, event.old_value) for event in itertools.islice(watch, 2)]
    assert events == [("DELETE", "doomed", None), ("PUT", "new", None)]


@pytest.mark.guarantee("erasure")
def test_both_servers_write_and_purge_at_once(cluster, two):
    two[0].executescript("""
        CREATE TABLE tokens (id text PRIMARY KEY, token text UNIQUE, uses int);
        INSERT INTO tokens VALUES ('a', 'a', 0), ('b', 'b', 0), ('counter', 'c', 0)""")
    is_done = threading.Event()

    def count(server):
        done = 0
        with server.connect() as connection:
            while not is_done.wait(0.01):
                done += connection.execute("UPDATE tokens SET uses = uses + 1 WHERE id = 'counter'").rowcount
        return done

    def rotate(connection, name):
        for number in range(3):
            old = f"old-{name}-{number}"
            connection.execute("UPDATE tokens SET token = ? WHERE id = ? RETURNING token", [old, name])
            connection.execute("UPDATE tokens SET token = id WHERE id = ?", [name])
            assert connection.execute("PURGE HISTORY FROM tokens WHERE id = ?", [name]).rowcount == 1
            assert old.encode() not in cluster.content()

    with ThreadPoolExecutor(4) as pool:
        counting = [pool.submit(count, server) for server in cluster.servers]
        try:
            list(pool.map(rotate, two, "ab"))
        finally:
            is_done.set()
    total = sum(future.result() for future in counting)
    for connection in two:
        uses = rows(connection, "SELECT uses FROM HISTORY OF tokens WHERE id = 'counter'")
        assert uses == [(number,) for number in range(total + 1)]
        assert rows(connection, "SELECT id FROM tokens WHERE token IN ('a', 'b') ORDER BY id") == [("a",), ("b",)]


@pytest.mark.guarantee("erasure")
def test_running_it_again_finishes_the_work_of_killed_servers(cluster, two):
    one, other = two
    purge = "PURGE FROM crashed WHERE key = 'doomed-key'"
    one.execute("INSERT INTO crashed VALUES ('doomed-key', 'doomed-value'), ('kept', 1)")
    with ThreadPoolExecutor(1) as pool, other.watch("WATCH crashed", timeout=WAIT_S) as watch:
        cursor = one.cursor()
        running_purge = pool.submit(cursor.execute, purge)
        assert next(watch).event == "DELETE"
        for server in cluster.servers:
            server.kill()
            server.stop()
        with cluster.servers[1].start().connect() as restarted:
            assert rows(restarted, "SELECT key FROM HISTORY OF crashed") == [("kept",)]
            restarted.execute(purge)
        assert b"doomed-" not in cluster.content()
        cluster.servers[0].keeps_port = True  # otherwise the first client would try to reconnect for a long time
        cluster.servers[0].start()
        with suppress(kvql.Error):
            running_purge.result()


def test_a_check_on_documents_holds_on_the_other_server(two):
    one, other = two
    one.executescript("CREATE NAMESPACE flags; ALTER NAMESPACE flags ADD CONSTRAINT sane CHECK (percent <= 100)")
    other.execute("INSERT INTO flags VALUES ('a', ?)", [{"percent": 5, "owner": "ann"}])
    assert refusal(other, "UPDATE flags SET percent = 101").sqlstate == "23514"


def test_a_secret_namespace_hides_its_values_on_the_other_server(two):
    one, other = two
    one.executescript("""
        CREATE NAMESPACE hushed WITH (secret = true); INSERT INTO hushed VALUES ('pw', 'hush-hush');
        ALTER NAMESPACE hushed ADD CONSTRAINT short CHECK (length(value::text) < 12)""")
    assert rows(other, "SELECT value FROM hushed") == [("hush-hush",)]
    error = refusal(other, "UPDATE hushed SET value = value::text || '-longer'")
    assert error.sqlstate == "23514"
    assert "hush-" not in f"{error} {error.hint} {rows(other, 'DESCRIBE hushed')} {rows(other, 'SHOW HISTORY')}"
    assert "secret = true" in str(rows(other, "SHOW CREATE TABLE hushed")).lower()


def is_logged_out(connection):
    try:
        rows(connection, "SELECT 1")
    except kvql.Error as e:
        return e.sqlstate.startswith("28")
    return False


def test_a_password_is_rotated_on_both_servers(cluster, two):
    one, _ = two
    old, new = "the first four words", "another four words here"
    one.execute(f"CREATE USER service PASSWORD '{old}'")
    with cluster.servers[1].connect(user="service", password=old) as before:
        one.execute(f"ALTER USER service PASSWORD '{new}' RETAIN CURRENT PASSWORD")
        for server, password in itertools.product(cluster.servers, (old, new)):
            server.connect(user="service", password=password).close()
        with cluster.servers[1].connect(user="service", password=new) as after:
            assert rows(before, "SELECT 1") == [(1,)]
            one.execute("ALTER USER service DISCARD OLD PASSWORD")
            wait_until(lambda: is_logged_out(before))
            assert rows(after, "SELECT 1") == [(1,)]
    for server in cluster.servers:
        with pytest.raises(kvql.Error) as caught:
            server.connect(user="service", password=old)
        assert caught.value.sqlstate.startswith("28")
