"""Everything that a client begins on one server of a store in MongoDB holds on the other."""

from __future__ import annotations

import json
import subprocess
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import grpc
import pymongo
import pytest
import redis
from kvql_server.engines import mongodb as package
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.frontends.grpc import peers
from kvql_server.system import exits
from kvql_server.system.clock import SystemClock

import kvql
from kvql.v1 import kvql_pb2 as pb
from kvql.v1.kvql_pb2_grpc import KvqlStub
from tests import preloaded
from tests.repetitions import enough
from tests.servers import ADMIN, BIN, PASSWORD, WAIT_S, Server, TwoServers, wait_until
from tools import processes

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def servers(mongodb, tmp_path_factory):
    arguments = "--engine", mongodb.url("servers"), "--redis", "localhost:0", "--postgres", "localhost:0"
    both = TwoServers(tmp_path_factory.mktemp("servers"), arguments=arguments).start()
    yield [*both.servers]
    assert both.stop() == 0
    assert not [log for log in both.folder.glob("*.log") if "Traceback" in log.read_text()]


@pytest.fixture
def two(servers, request):
    """Return a connection to each server, in a new namespace."""
    name = "".join(filter(str.isalnum, request.node.name))[-40:]
    with servers[0].connect(name) as one, servers[1].connect(name) as other:
        one.execute(f"CREATE NAMESPACE {name}")
        yield one, other, name


def rows(connection, *statement):
    return connection.execute(*statement).fetchall()


def fails(sqlstate, connection, *statement, **named):
    with pytest.raises(kvql.Error) as raised:
        connection.execute(*statement, **named).fetchall()
    assert raised.value.sqlstate == sqlstate, raised.value
    return raised.value


def test_history_and_watches(two):
    one, other, name = two
    one.execute("PUT a 1, b 1")
    [(revision,)] = rows(other, "SELECT key.revision WHERE key = 'a'")
    with other.watch("WATCH", timeout=WAIT_S) as watch:
        one.execute("UPDATE a 2")
        other.execute("PUT short 1 TTL 300ms")
        seen = [next(watch)[:3:2] for _ in range(3)]
        one.execute(f"TRUNCATE NAMESPACE {name}")
        assert rows(other, "COUNT") == [(0,)]
        other.execute(f"RESTORE FROM {name} AS OF REVISION {revision}")
        seen += [next(watch)[:3:2] for _ in range(4)]
    assert [" ".join(event) for event in seen] == [
        "UPDATE a", "PUT short", "EXPIRE short", "DELETE a", "DELETE b", "PUT a", "PUT b",
    ]  # fmt: skip
    assert (
        rows(one, "SHOW DATA") == rows(one, f"SELECT * FROM {name} AS OF REVISION {revision}") == [("a", 1), ("b", 1)]
    )


def test_a_revoked_right_ends_at_once(two, servers):
    one, _, name = two
    one.executescript(f"PUT a 1; GRANT WRITE ON NAMESPACE {name} TO other")
    with servers[1].connect(name, "other") as guest, guest.watch("WATCH", timeout=WAIT_S) as watch:
        guest.execute("BEGIN")
        guest.execute("PUT b 1")
        one.execute(f"REVOKE READ, WRITE ON NAMESPACE {name} FROM other")
        fails("40001", guest, "COMMIT")
        fails("3F000", guest, "GET a")
        with pytest.raises(kvql.Error, match="does not exist"):
            next(watch)


@pytest.mark.guarantee("mongodb")
def test_logins_repeat_keys_and_the_method_for_servers(two, servers):
    credentials = grpc.ssl_channel_credentials(servers[0].ca.read_bytes())
    channels = [grpc.secure_channel(f"localhost:{server.port}", credentials) for server in servers]
    first, second = map(KvqlStub, channels)
    tokens = second.Refresh(
        pb.RefreshRequest(refresh_token=first.Login(pb.LoginRequest(user=ADMIN, password=PASSWORD)).refresh_token)
    )
    login = (("authorization", f"Bearer {tokens.access_token}"),)
    for sequence in range(1, 11):
        run = kvql.compiler.compile_statement(kvql.parser.parse(f"PUT a{sequence} 1, b{sequence} 1")[0])
        run.namespace, run.repeat_key, run.repeat_sequence = two[2], b"0123456789abcdef", sequence
        run.write.each = run.write.tell_revisions = True
        run.write.ClearField("statement_sizes")
        calls = [stub.Execute.future(run, metadata=login) for stub in (first, second, first)]
        answers = [[*call.result().responses[-1].done.revisions] for call in calls]
        stored = rows(two[0], "SELECT key.revision WHERE key IN (?, ?)", [f"a{sequence}", f"b{sequence}"])
        assert answers == [[revision for (revision,) in stored]] * 3
    second.Logout(pb.LogoutRequest(refresh_token=tokens.refresh_token), metadata=login)
    with pytest.raises(grpc.RpcError, match="UNAUTHENTICATED"):
        first.Execute(run, metadata=login)
    for metadata in ((), (("kvql-peer", "guessed"),)):
        with pytest.raises(grpc.RpcError, match="PERMISSION_DENIED"):
            channels[0].stream_unary(peers.METHOD)(iter([]), metadata=metadata)
    two[0].execute("ALTER SYSTEM ROTATE KEY")
    newer = first.Login(pb.LoginRequest(user=ADMIN, password=PASSWORD))
    second.Execute(run, metadata=(("authorization", f"Bearer {newer.access_token}"),))


def test_a_hot_counter_and_generated_keys(two, servers):
    name = two[2]
    two[0].execute(f"CREATE NAMESPACE {name}2 (n integer)")

    def work(number):
        with servers[number % 2].connect(name) as connection:
            for _ in range(15):
                connection.execute("UPSERT n (coalesce(value, 0) + 1)")
                connection.execute(f"INSERT INTO {name}2 (n) VALUES (1)")

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(4)))
    assert rows(two[0], "GET n") == [("n", 60)] and rows(two[1], f"SELECT count(*) FROM {name}2") == [(60,)]


@pytest.mark.guarantee("mongodb")
def test_groups_of_writes_through_two_servers(two, servers):
    name = two[2]
    two[0].execute("PUT total 0")
    additions, keys = enough((50, 40), soak=(150, 100))

    def work(number):
        with servers[number % 2].connect(name) as connection:
            connection.executemany("UPDATE total (value + ?)", [[1]] * additions)
            rows = [[f"k{n}", number] for n in range(keys)]
            return connection.executemany(f"INSERT INTO {name} VALUES (?, ?) ON CONFLICT DO NOTHING", rows).rowcount

    with ThreadPoolExecutor(4) as pool:
        assert sum(pool.map(work, range(4))) == keys
    assert rows(two[1], "SELECT value, key.version WHERE key = 'total'") == [(4 * additions, 4 * additions + 1)]


def test_an_index_is_built_beside_a_writer(two):
    one, other, name = two
    one.executemany("PUT ? ?", [(f"k{n}", {"seat": n}) for n in range(3000)])
    ended, count = threading.Event(), 0

    def write():
        nonlocal count
        while not ended.is_set():
            other.execute("UPDATE ? ?", [f"k{count % 3000}", {"seat": 10_000 + count}])
            count += 1

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            one.execute(f"CREATE UNIQUE INDEX ON {name} (seat)")
            before = count
            wait_until(lambda: count > before + 1 or writing.done())
        finally:
            ended.set()
        writing.result()
    assert "index" in rows(other, "EXPLAIN SELECT key WHERE seat >= 0")[0][1] and count > 3
    assert rows(other, "SELECT key, seat WHERE seat >= 0") == rows(one, "SELECT key, seat WHERE seat + 0 >= 0")
    fails("23505", other, 'PUT new {"seat": 10001}')
    one.execute('PUT new {"seat": 1}')
    other.execute(f"DROP INDEX {name}_seat_idx ON {name}")
    one.execute('PUT twice {"seat": 1}')
    fails("23505", other, f"CREATE UNIQUE INDEX ON {name} (seat)")


def test_redis_clients(servers):
    options = {"username": ADMIN, "password": PASSWORD, "ssl": True, "ssl_ca_certs": str(servers[0].ca)}
    one, other = (redis.Redis("localhost", server.redis_port, **options) for server in servers)
    for number in range(1, 11):
        one, other = other, one
        assert one.incr("n") == number and other.get("n") == b"%d" % number
    assert other.eval("return redis.call('INCRBY', KEYS[1], 5)", 1, "n") == 15
    assert one.pipeline(transaction=False).incr("n").incr("n").get("n").execute() == [16, 17, b"17"]
    with ThreadPoolExecutor(1) as pool:
        popping = pool.submit(one.blpop, "jobs", WAIT_S)
        wait_until(lambda: one.info("clients")["blocked_clients"])
        other.rpush("jobs", "a")
        assert popping.result() == (b"jobs", b"a")
    with pytest.raises(redis.ResponseError, match="PUBLISH is not supported"):
        one.publish("news", "hello")
    with one.pipeline() as pipeline:
        pipeline.watch("n")
        other.set("n", 0)
        pipeline.multi()
        with pytest.raises(redis.WatchError):
            pipeline.incr("n").execute()


def test_a_gateway_follows_the_other_server(two, servers):
    one, _, name = two
    one.executescript(f"ALTER NAMESPACE {name} SET (public = TRUE); PUT page 'old'")
    one.executescript("CREATE USER edge PASSWORD 'edge-password-1'; GRANT gateway TO edge")
    [port] = processes.free_ports(1)
    command = [str(BIN / "kvql-server"), "gateway", f"kvql://edge@localhost:{servers[1].port}", *servers[1].options]
    environment = servers[1].environment | {"KVQL_PASSWORD": "edge-password-1"}

    def page():
        with suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/{name}/page", timeout=5) as answer:
            return answer.read()
        assert gateway.poll() is None

    with subprocess.Popen([*command, "--listen", f"127.0.0.1:{port}"], env=environment) as gateway:
        try:
            wait_until(lambda: page() == b"old")
            one.execute("UPDATE page 'new'")
            wait_until(lambda: page() == b"new")
        finally:
            gateway.terminate()


def test_a_commit_that_is_too_large(two):
    one, other, name = two
    error = fails(
        "53400", one, f"INSERT INTO {name} SELECT 'k' || n, repeat('x', 1000000) FROM generate_series(1, 16) AS n"
    )
    assert "BATCHES" in error.hint and rows(other, "COUNT") == [(0,)]
    for connection, first in ((one, 1), (other, 11)):  # one of them is not the sequencer
        connection.execute(
            f"INSERT INTO {name} SELECT 'k' || n, repeat('x', 1000000) FROM generate_series({first}, {first + 9}) AS n"
        )
    assert "history_bytes" in fails("0A000", one, f"ALTER NAMESPACE {name} SET (history_bytes = 1000)").message
    fails("53400", one, f"DELETE FROM {name} WHERE key > ''")
    one.execute(f"DROP NAMESPACE {name} PURGE")
    other.execute("PUT k1 1")
    assert rows(one, "SHOW DATA") == [("k1", 1)]


def test_batches_fit_into_commits(two):
    one, other, name = two
    for part in "ab":
        one.execute(f"INSERT INTO {name} SELECT '{part}' || n, repeat('x', 100000) FROM generate_series(1, 100) AS n")
    [(revision,)] = rows(one, f"SELECT max(key.revision) FROM {name}")
    undo = f"RESTORE FROM {name} AS OF REVISION {revision}"
    for change in (f"TRUNCATE NAMESPACE {name}", f"UPDATE {name} SET value = 1 BATCHES", f"DELETE FROM {name} BATCHES"):
        one.execute(change)
        assert "add BATCHES to UPDATE" in fails("53400", other, undo).hint
        assert other.execute(f"{undo} BATCHES").rowcount == 200
        assert rows(one, "SELECT count(*) WHERE length(value) = 100000") == [(200,)]


async def test_clients_spread(servers):
    url = f"kvql://user@{','.join(f'localhost:{server.port}' for server in servers)}"
    options = {"password": "battery-staple-2", "ca": str(servers[0].ca)}
    used = set()
    for _ in range(40):
        async with await kvql.aio.connect(url, **options) as connection:
            used.add(connection._client._transport.address)
        if len(used) == 2:
            return
    pytest.fail(f"all used {used}")


def tool(*arguments, code=0):
    done = preloaded.run([BIN / "kvql-server", *map(str, arguments)], capture_output=True, text=True)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def test_a_store_moves_there_and_back(mongodb, tmp_path):
    folder, url = tmp_path / "folder", mongodb.url("moved")
    with kvql.connect(str(folder), autocommit=True) as connection:
        connection.executescript(
            """PUT a {"mail": "x"}, b {"mail": "y"}, c 1.50; UPDATE a {"mail": "z"}; PUT t 1 TTL 1h;
            CREATE UNIQUE INDEX ON main (mail); USE other; PUT k 1; DROP NAMESPACE other"""
        )
    told = tool("copy", "--from", folder, "--to", url)
    assert "5 pairs" in told and "the copy has no history" in told and "--history 7d" in told
    assert "already contains a store" in tool("copy", "--from", folder, "--to", url, code=exits.FOLDER)
    tool("backup", url, tmp_path / "back")
    hashes = [tool("verify", "--hash", one).splitlines()[-1] for one in (folder, tmp_path / "back")]
    assert hashes[0] == hashes[1] and hashes[0].startswith("sha256:")
    (tmp_path / "password").write_text("a-long-password")
    (tmp_path / "password").chmod(0o600)
    tool("users", "add", "ann", "--admin", "--engine", url, "--password-file", tmp_path / "password")
    server = Server(tmp_path / "server", arguments=("--engine", url)).start()
    try:
        with server.connect("main", "ann", password="a-long-password") as connection:
            assert rows(connection, "SELECT key, key.version WHERE mail = 'z'") == [("a", 2)]
            fails("23505", connection, 'PUT d {"mail": "y"}')
            fails("72000", connection, "SELECT * FROM main AS OF REVISION 1")
            [oldest] = [row for row in rows(connection, "DESCRIBE main") if "oldest" in row]
            assert oldest[-1].startswith("revision ")
            connection.execute("RESTORE NAMESPACE other")
        assert "ann" in tool("users", "list", "--engine", url)
        status = json.loads(tool("status", url, "--format", "json"))
        assert (status["pairs"], status["sequencer"]) == (5, f"kvql://localhost:{server.port}")
    finally:
        server.stop()


def test_what_does_not_map_is_refused_by_name(mongodb, tmp_path):
    url, start = mongodb.url("refused"), ("start", "--data", tmp_path, "--certs", tmp_path, "--engine")
    assert "setting sync does not apply" in tool(*start, url, "--sync", "interval", code=exits.USAGE)
    assert "not supported on MongoDB" in tool("verify", url, code=exits.USAGE)
    assert "does not contain a KVQL store" in tool("status", url, code=exits.FOLDER)
    with pymongo.MongoClient(url) as client:
        client.refused.orders.insert_one({"total": 1})
        assert "contains other data (orders)" in tool(*start, url, code=exits.FOLDER)
        client.newer.store.insert_one({"_id": "kvql", "format": 99})
    assert "has format 99" in tool(*start, mongodb.url("newer"), code=exits.DAMAGED)


def test_both_servers_evict_from_one_cache(two):
    one, other, name = two
    one.execute(f"ALTER NAMESPACE {name} SET (max_keys = 10, evict = TRUE, max_value_bytes = '16MB')")
    one.execute(f"CREATE INDEX by_value ON {name} (value)")

    def write(connection, first):
        for at in range(first, first + 12, 4):
            connection.executemany("UPSERT ? ?", [(f"k{n}", n) for n in range(at, at + 4)])
        connection.executescript("".join(f"INSERT INTO {name} VALUES ('i{first + n}', {n});" for n in range(12)))

    with ThreadPoolExecutor(2) as threads:
        list(threads.map(write, (one, other), (0, 100)))
    one.execute("PUT last 1")
    [(count,)] = rows(other, "COUNT")
    assert 2 <= count <= 10 and rows(other, "SELECT count(*) WHERE value >= 0") == [(count,)]
    assert rows(other, "GET last") == [("last", 1)]


async def test_a_read_names_one_document_and_asks_for_the_journal(mongodb):
    driver = package.connected(mongodb.url("journal"))
    engine = await MongoEngine.open(driver, SystemClock())
    with pymongo.MongoClient(mongodb.url("journal")) as client:
        client.journal.command("profile", 2)
        try:
            for _ in range(20):
                await engine.current()
        finally:
            await engine.close()
        commands = list(client.journal.system.profile.find({"ns": "journal.log"}))
    reads = [one["command"] for one in commands if one["command"].get("readConcern", {}).get("level") == "linearizable"]
    assert len(reads) >= 20 and all(one["filter"] == {"_id": 1} for one in reads)
    assert {one["ndeleted"] for one in commands if one["op"] == "remove"} == {0}
