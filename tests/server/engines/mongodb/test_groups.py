"""Consecutive small writes share their wait for the store, and each has the outcome that it would have alone."""

from __future__ import annotations

import random

import pymongo
import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines.disk.log import Log
from kvql_server.engines.mongodb import commit_validation, database
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.executor import Executor, Lane
from kvql_server.executor.transactions import groups
from kvql_server.system.clock import SystemClock

import kvql
from kvql.client import connect
from kvql.compiler import compile_statement
from kvql.errors import Error
from kvql.parser import parse
from tests.repetitions import enough
from tests.server.engines.mongodb.fake import Connection, FakeMongo, Faults
from tests.server.frontends.http.client import Http, basic
from tests.servers import PASSWORD, Server

WRITES = [
    "INSERT INTO main VALUES (?, 1)",
    "UPDATE main SET value = value + 1 WHERE key = ?",
    "UPSERT ? (coalesce(value, 0) + 1)",
    "UPSERT same ?",
    "DELETE FROM main WHERE key = ?",
]
FORMS = [
    "PUT {k} {v}", "UPSERT {k} {v}, {j} {v}", "UPDATE {k} {v}", "DELETE {k}", "RENAME KEY {k} TO {j}", "EXPIRE {k} 1h",
    "INSERT INTO main VALUES ('{k}', {v})", "INSERT INTO main VALUES ('{k}', {v}) ON CONFLICT DO NOTHING",
    "UPDATE main SET n = n + 1 WHERE key = '{k}'", "UPDATE main SET m = {n} WHERE n = {n}",
    "DELETE FROM main WHERE n = {n}",
    "UPDATE main SET m = m + 1 WHERE m < {n}", "UPDATE main SET m = 10 / (n - {n}) WHERE key >= '{k}'",
    "UPDATE main SET m = key.version WHERE key = '{k}'", "INSERT INTO numbered (n) VALUES ({n})",
    "UPDATE main SET m = {n} WHERE key = '{k}' AND key.revision < 1000000 AND key.updated_at > TIMESTAMP '2020-01-01'",
    "INSERT INTO fresh VALUES ('{k}', 1)",
]  # fmt: skip


def script(seed):
    rng, lines = random.Random(seed), []
    for _ in range(150):
        k, j, n = f"k{rng.randrange(9)}", f"j{rng.randrange(3)}", rng.randrange(30)
        lines.append(rng.choice(FORMS).format(k=k, j=j, n=n, v=f'{{"n": {n}, "m": 0}}'))
    return lines


def prepare(client):
    for name in ("main", "numbered", "fresh"):
        client.run(f"DROP NAMESPACE IF EXISTS {name} PURGE")
    client.run("CREATE NAMESPACE numbered (n integer)")
    client.run('PUT first {"n": -1, "m": 100}')
    client.run("CREATE UNIQUE INDEX ON main (n)")


def shown(outcome):
    return (outcome.sqlstate, outcome.message) if isinstance(outcome, Error) else (outcome.row_count, [*outcome.rows])


def one_by_one(client, lines):
    for line in lines:
        try:
            yield client.run(line)
        except Error as e:
            yield e


def content(client):
    queries = "key, value, key.version, key.ttl IS NULL FROM main", "* FROM numbered", "* FROM fresh"
    return [shown(one) for one in one_by_one(client, [f"SELECT {query}" for query in queries])]


def check_a_script(client, seed):
    lines = script(seed)
    with connect(":memory:") as alone:
        prepare(alone)
        expected = [shown(one) for one in one_by_one(alone, lines)]
        prepare(client)
        outcomes = [one for _, one in client.run_many([(parse(line)[0], line) for line in lines], carry_on=True)]
        assert [*zip(lines, map(shown, outcomes), strict=True)] == [*zip(lines, expected, strict=True)]
        assert content(client) == content(alone)
    written = {revision for (revision,) in client.run("SELECT key.revision FROM HISTORY OF main").rows}
    for line, one in zip(lines, outcomes, strict=True):
        if not isinstance(one, Error) and one.row_count and " main " in line:
            written.remove(one.revision)


def check_a_stop(connection):
    with pytest.raises(kvql.IntegrityError):
        connection.executescript(";".join(f"INSERT INTO main VALUES ('s{n}', 1)" for n in (1, 2, 3, 2, 4, 5)))
    assert connection.execute("SHOW KEYS").fetchall() == [("s1",), ("s2",), ("s3",)]


@pytest.mark.long
def test_writes_in_a_folder_share_their_syncs(tmp_path, monkeypatch):
    monkeypatch.setattr("kvql_server.frontends.local.session.GROUP_S", 1000)
    with kvql.connect(str(tmp_path), autocommit=True) as connection:
        check_a_stop(connection)
        flush, flushes = Log.flush, []
        monkeypatch.setattr(Log, "flush", lambda *arguments: flushes.append(flush(*arguments)))
        for write in WRITES:
            flushes.clear()
            assert connection.executemany(write, [[f"k{n}"] for n in range(500)]).rowcount == 500
            assert 0 < len(flushes) <= 10, write


def test_a_generator_sees_the_rows_before(tmp_path):
    with kvql.connect(str(tmp_path), autocommit=True) as connection:
        connection.execute("PUT k0 1")
        rows = ((f"k{n + 1}", 2 * connection.get(f"k{n}")) for n in range(5))
        connection.executemany("INSERT INTO main VALUES (?, ?)", rows)
        assert connection.get("k5") == 32


@pytest.fixture
async def on_fake():
    """Return a fake, and a function that carries out some PUTs of 100 bytes as a group."""
    engine = await MongoEngine.open(Connection(mongo := FakeMongo(), Faults()), SystemClock())
    await engine.chores.stop()
    executor, lane = Executor(engine), Lane("main")
    await executor.start()
    requests = [compile_statement(parse(f"PUT k{n} '{'x' * 100}'")[0]) for n in range(21)]
    await executor.execute(requests.pop(), lane, LOCAL, executor.work())
    yield mongo, lambda: groups.carry_out(executor, [(one, executor.work()) for one in requests], lane, LOCAL)
    await engine.close()


async def test_a_group_that_is_too_large_is_cut(on_fake, monkeypatch):
    monkeypatch.setattr(groups, "LONG_S", 1000)
    monkeypatch.setattr(commit_validation, "RECORD_BYTES", 1000)
    assert [one.revision for one in await on_fake[1]()] == [2, 3, 4, 5, 6]


async def test_no_write_of_an_unanswered_group_counts_as_skipped(on_fake, monkeypatch):
    def refuse(*_):
        raise database.Silent("no response")

    monkeypatch.setattr(groups, "LONG_S", 1000)
    monkeypatch.setattr(database, "PATIENCE_S", 0)
    monkeypatch.setattr(on_fake[0], "append", refuse)
    assert [one.sqlstate for one in await on_fake[1]()] == ["40003"] * 20


async def test_a_write_that_would_wait_for_a_lock_ends_its_group(monkeypatch):
    monkeypatch.setattr(groups, "LONG_S", 1000)
    engine = await MongoEngine.open(Connection(FakeMongo(), Faults()), SystemClock())
    await engine.chores.stop()
    executor = Executor(engine)
    await executor.start()
    holder, writer = (Lane("main", account=executor.sessions.account(LOCAL.name)) for _ in range(2))

    def request(text):
        return compile_statement(parse(text)[0])

    try:
        for text in ("PUT locked 1", "BEGIN", "SELECT value FROM main WHERE key = 'locked' FOR UPDATE"):
            await executor.execute(request(text), holder, LOCAL, executor.work())
        waiting = [(request(f"UPSERT {key} 2"), executor.work()) for key in ("before", "locked", "after")]
        outcomes = await groups.carry_out(executor, waiting, writer, LOCAL)
        assert [one.row_count for one in outcomes] == [1]
    finally:
        holder.rollback()
        await engine.close()


@pytest.fixture(scope="module")
def server(mongodb, tmp_path_factory):
    arguments = "--engine", mongodb.url("groups"), "--http", "localhost:0"
    started = Server(tmp_path_factory.mktemp("groups"), arguments=arguments).start()
    yield started
    started.stop()
    assert "Traceback" not in started.logs[0].read_text()


@pytest.mark.guarantee("mongodb")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(1, soak=4)))
def test_a_script_in_mongodb(server, seed):
    with connect(f"{server.url}/main", password=PASSWORD, ca=str(server.ca)) as client:
        check_a_script(client, seed)


@pytest.mark.long
def test_writes_in_mongodb_share_their_records(server, mongodb):
    count = enough(80, soak=200)
    server.drop_namespaces()
    with server.connect("main") as connection, pymongo.MongoClient(mongodb.url("groups")) as client:
        check_a_stop(connection)
        for write in WRITES:
            before = client.groups.log.count_documents({})
            assert connection.executemany(write, [[f"k{n}"] for n in range(count)]).rowcount == count
            assert client.groups.log.count_documents({}) - before <= count // 2, write
        before = client.groups.log.count_documents({})
        text = "".join(f"PUT h{n} {n};" for n in [*range(count), 7, count])
        reply = Http(server.http_port, basic()).query(text, namespace="main")
        assert client.groups.log.count_documents({}) - before <= count // 2
        assert (reply.json["error"]["sqlstate"], len(reply.json["results"])) == ("23505", count)
        revisions = [one for (one,) in connection.execute("SELECT key.revision WHERE key ^= 'h' ORDER BY value")]
        assert revisions == [*range(revisions[0], revisions[0] + count)]
