"""A restore under a running server, a wrong clock, and a MongoDB that does not answer."""

from __future__ import annotations

import asyncio
import copy
import os
import secrets
import shutil
import signal
import subprocess
from contextlib import contextmanager

import grpc
import pymongo
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from kvql_server.engines import base, formats
from kvql_server.engines import mongodb as package
from kvql_server.engines.base import Put
from kvql_server.engines.mongodb import driver, log, recent_log_cache
from kvql_server.engines.mongodb.database import Silent
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.system import exits
from kvql_server.system.clock import SystemClock

from tests.restored_watches import check_watches_after_restore
from tests.server.engines.mongodb.engines import settle
from tests.server.engines.mongodb.fake import Connection, FakeMongo, Faults
from tests.server.engines.mongodb.mongodb import running
from tests.server.engines.mongodb.test_protocol import commit, pairs
from tests.server.frontends.http.client import Http
from tests.servers import BIN, WAIT_S, Server, wait_until
from tools import processes

real = pytest.mark.long


@pytest.fixture
async def opened():
    """Return a function that opens an engine without upkeep, on a fake or at a URL."""
    engines = []

    async def open_one(at):
        database = package.connected(at) if isinstance(at, str) else Connection(at, Faults())
        engines.append(one := await MongoEngine.open(database, SystemClock()))
        await one.chores.stop()
        return one

    yield open_one
    for one in engines:
        await one.close()


async def values(one):
    return {key: entry.value for key, entry in (await pairs(one)).items()}


async def stale(opened):
    """Return a fake, its backup, and an engine that has committed since the backup."""
    one = await opened(mongo := FakeMongo())
    await commit(one, Put("a", "k", 1))
    await settle(one)
    backup = copy.deepcopy(vars(mongo))
    await commit(one, Put("a", "k", 100))
    return mongo, backup, one


@pytest.mark.guarantee("mongodb")
@pytest.mark.parametrize("later", [0, 1, 3], ids=["gone", "different", "overtaken"])
@pytest.mark.parametrize("step", ["read", "commit", "apply", "close"])
async def test_a_server_whose_record_is_gone_writes_nothing(opened, monkeypatch, later, step):
    monkeypatch.setattr(log, "CHECKED_US", 0)
    mongo, backup, one = await stale(opened)
    vars(mongo).update(backup)
    other = await opened(mongo)
    for number in range(later):
        await commit(other, Put("b", "k", number))
    before = copy.deepcopy((mongo.head, mongo.log, mongo.pairs))
    if step == "close":
        await one.close()
    else:
        with pytest.raises((base.Unreachable, base.OutcomeUnknown), match="was restored"):
            await (one.current() if step == "read" else one.applier.step() if step == "apply" else commit(one))
    assert "was restored" in one.failed and (mongo.head, mongo.log, mongo.pairs) == before
    assert await values(await opened(mongo)) == {"k": 1}


async def test_a_write_is_not_repeated_on_older_data(opened, monkeypatch):
    monkeypatch.setattr(log, "CHECKED_US", 10**12)
    mongo, backup, one = await stale(opened)

    def come_back(*_):
        vars(mongo).update(backup)
        del mongo.append
        raise Silent("the connection was closed")

    mongo.append = come_back
    with pytest.raises(base.OutcomeUnknown, match="was restored"):
        await commit(one, Put("a", "j", 2))
    assert await values(await opened(mongo)) == {"k": 1}


@pytest.mark.guarantee("mongodb")
@pytest.mark.parametrize(("behind_s", "text"), [(7200, "ahead of"), (30, "ahead of"), (-7200, "behind")])
async def test_a_wrong_clock_opens_no_store(opened, behind_s, text):
    mongo = FakeMongo()
    mongo.behind_s = behind_s
    with pytest.raises(base.Unusable, match=f"clock is .*{text} MongoDB's"):
        await opened(mongo)
    assert mongo.head is None
    mongo.behind_s = 3
    assert await commit(await opened(mongo), Put("a", "k", 1)) == 1


@pytest.mark.guarantee("mongodb")
async def test_a_clock_that_jumps_stops_its_server(opened, monkeypatch):
    one = await opened(mongo := FakeMongo())
    await commit(one, Put("a", "k", 1, one.log.clock.now() + 3600 * 10**6))
    later = one.log.clock.now() + 7200 * 10**6
    monkeypatch.setattr(log, "_system_us", lambda: later)
    one.log.clock.advance_to(later)
    with pytest.raises(base.OutcomeUnknown, match="ahead of MongoDB's"):
        await one.expire()
    monkeypatch.undo()
    assert "ahead of MongoDB's" in one.failed and await values(await opened(mongo)) == {"k": 1}


@pytest.mark.guarantee("mongodb")
async def test_an_election_is_no_lost_network(opened, monkeypatch):
    async def probes(count):
        for _ in range(count):
            await one.log.probe()
        return one.is_cut_off

    monkeypatch.setattr(log, "SILENT_S", 0)
    monkeypatch.setattr(log, "PROBE_S", 0.001)
    one = await opened(FakeMongo())
    to = one.log.database
    to.newest = lambda *_: asyncio.Future()  # this check waits for the old primary
    check = asyncio.ensure_future(one.current())
    to.is_cut = True
    while one.is_answered:
        await asyncio.sleep(0)
    for _ in range(2):
        assert not await probes(log.PROBES_MAX - 1)
        with monkeypatch.context() as elected:
            elected.setattr(log, "PROBE_S", WAIT_S)
            elected.setattr(to, "is_cut", False)
            assert not await probes(1)
    assert await probes(log.PROBES_MAX)
    check.cancel()


def dump(database):
    return {
        name: ([*database[name].list_indexes()], [*database[name].find()]) for name in database.list_collection_names()
    }


def restore(database, dumped, *, with_indexes=True):
    """Do what ``mongorestore --drop`` does."""
    for name, (indexes, documents) in dumped.items():
        database.drop_collection(name)
        database.create_collection(name)
        for document in documents:
            database[name].insert_one(document)
        if with_indexes:
            database.command("createIndexes", name, indexes=indexes)


@contextmanager
def new_database(mongodb):
    with pymongo.MongoClient(url := mongodb.url(f"test{secrets.token_hex(4)}")) as client:
        yield url, client.get_database()


async def check_a_restore(opened, url, database, name):
    one = await opened(url)
    await commit(one, Put("a", "k", 1))
    await settle(one)
    backup = dump(database)
    await commit(one, Put("a", "k", 100))
    restore(database, {name: backup[name]})
    before = dump(database)[name]
    with pytest.raises(base.Unreachable, match="was restored"):
        await settle(one)
        await one.chores.save()
    assert "was restored" in one.failed and dump(database)[name] == before
    restore(database, backup, with_indexes=False)
    with pytest.raises(base.Unusable, match="wait for any running restore"):
        await opened(url)
    restore(database, backup)


@pytest.mark.guarantee("mongodb")
@real
@pytest.mark.parametrize("name", ["log", "pairs", "history", "store"])
async def test_a_collection_that_is_restored_is_not_touched(opened, mongodb, monkeypatch, name):
    monkeypatch.setattr(recent_log_cache, "KEPT_BYTES", 0)
    with new_database(mongodb) as (url, database):
        await check_a_restore(opened, url, database, name)
        assert await values(await opened(url)) == {"k": 1}


@real
async def test_records_that_vanish_or_change_are_noticed(opened, mongodb, monkeypatch):
    monkeypatch.setattr(driver, "_END_SEEN_S", 0)  # a real restore takes longer
    with new_database(mongodb) as (url, database):
        one = await opened(url)
        await commit(one, Put("a", "k", 1))
        other = await opened(url)
        database.log.delete_one({"_id": 1})
        with pytest.raises(base.Unreachable, match="was restored"):
            await one.current()
        third = await opened(url)
        for value in range(2):
            await commit(third, Put("a", "k", value))
        with pytest.raises(base.Unreachable, match="was restored"):
            await other.current()


@pytest.mark.guarantee("mongodb")
@real
@pytest.mark.parametrize("later", [0, 1, 3], ids=["gone", "different", "overtaken"])
async def test_a_record_is_appended_only_after_the_one_in_memory(opened, mongodb, monkeypatch, later):
    monkeypatch.setattr(log, "CHECKED_US", 10**12)  # MongoDB goes back between the check and the write
    with new_database(mongodb) as (url, database):
        one = await opened(url)
        await commit(one, Put("a", "k", 1))
        await commit(one, Put("a", "k", 100))
        database.log.delete_one({"_id": 2})
        other = await opened(url)
        for number in range(later):
            await commit(other, Put("b", "k", number))
        before = dump(database)
        with pytest.raises(base.OutcomeUnknown, match="was restored"):
            await commit(one, Put("a", "j", 2))
        assert dump(database) == before
        assert await values(await opened(url)) == {"k": 1}


@pytest.mark.guarantee("mongodb")
@real
@pytest.mark.timeout(400)
async def test_a_write_that_waits_for_mongodb_does_not_reach_its_older_files(opened, tmp_path, monkeypatch):
    monkeypatch.setattr(log, "CHECKED_US", 10**12)  # MongoDB ends just after a check
    monkeypatch.setattr(driver, "CALL_S", 60)  # and is back before a call is given up
    monkeypatch.setattr("kvql_server.engines.mongodb.database.PATIENCE_S", 300)
    files, older = tmp_path / "mongodb", tmp_path / "older"
    with running(tmp_path, routers=0) as mongodb, new_database(mongodb) as (url, database):
        one = await opened(url)
        await commit(one, Put("a", "k", 1))
        await settle(one)
        database.client.admin.command("fsync", lock=True)
        shutil.copytree(files, older)
        database.client.admin.command("fsyncUnlock")
        await commit(one, Put("a", "k", 100))
        os.kill(int((tmp_path / "mongod-single-1.pid").read_text()), signal.SIGKILL)
        client = one.log.database._client
        await asyncio.to_thread(wait_until, lambda: not client.topology_description.has_known_servers)
        applying = asyncio.ensure_future(one.applier.step())
        shutil.rmtree(files)
        older.rename(files)
        await asyncio.to_thread(wait_until, lambda: processes.revive(tmp_path))
        with pytest.raises(base.Unreachable, match="was restored"):
            await applying
        again = await opened(url)
        assert await values(again) == {"k": 1}
        assert [pair["r"] for pair in database.pairs.find()] == [1]
        await again.close()
        await one.close()


@real
async def test_a_deleted_slot_is_never_taken_for_the_end(opened, mongodb, monkeypatch):
    with new_database(mongodb) as (url, database):
        slept = await opened(url)
        other = await opened(url)
        for value in range(2):
            await commit(other, Put("a", "k", value))
        database.log.delete_many({"_id": {"$lt": 2}})
        for seen_s in (0, 3600):  # a second check can begin before the first one has stopped the server
            monkeypatch.setattr(driver, "_END_SEEN_S", seen_s)
            assert (await slept.log.database.newest(0, 0)).slot == 2


@real
async def test_a_conversion_stops_the_servers_of_older_releases(opened, mongodb, monkeypatch):
    with new_database(mongodb) as (url, _):
        older = await opened(url)
        await commit(older, Put("a", "k", 1))
        with monkeypatch.context() as patch:
            patch.setattr(formats, "MONGODB", formats.MONGODB + 1)
            newer = await opened(url)
            assert await commit(newer, Put("a", "k", 2)) == 2
            assert await values(await opened(url)) == {"k": 2}
        with pytest.raises(base.Unreachable, match=r"has format .*; upgrade"):
            await older.current()
        assert older.failed and older.window.head.last == 1


@real
@pytest.mark.timeout(400)
async def test_a_restored_store_is_sharded_again(opened, tmp_path):
    def status():
        return subprocess.run([BIN / "kvql-server", "status", url], capture_output=True, text=True, check=True).stdout

    with running(tmp_path) as mongodb, new_database(mongodb) as (url, database):
        await check_a_restore(opened, url, database, "pairs")
        assert "pairs is not sharded" in await asyncio.to_thread(status)
        one = await opened(url)
        assert [database.command("collStats", name)["sharded"] for name in ("pairs", "history")] == [True, True]
        await commit(one, Put("a", "j", 2))
        await settle(one)
        assert await values(one) == {"j": 2, "k": 1} and "not sharded" not in await asyncio.to_thread(status)
        await one.close()


@real
def test_health_follows_mongodb_and_a_restore_ends_the_server(mongodb, tmp_path):
    def health():
        answer, figures = http.send("GET", "/health"), http.send("GET", "/metrics").body.decode()
        with grpc.secure_channel(
            f"localhost:{server.port}", grpc.ssl_channel_credentials(server.ca.read_bytes())
        ) as to:
            serves = health_pb2_grpc.HealthStub(to).Check(health_pb2.HealthCheckRequest()).status == 1
        return answer.status, answer.json["role"], "\nkvql_leader 1" in figures, serves

    with new_database(mongodb) as (url, database):
        server = Server(tmp_path, arguments=("--engine", url, "--http", "localhost:0", "--metrics")).start()
        http = Http(server.http_port)
        try:
            database.client.admin.command("fsync", lock=True)
            try:
                wait_until(lambda: health() == (503, "waiting", False, False))
            finally:
                database.client.admin.command("fsyncUnlock")
            wait_until(lambda: health() == (200, "leader", True, True))
            restore(database, dump(database))
            assert server.process.wait(WAIT_S) == exits.STOPPED and "was restored" in server.logs[0].read_text()
        finally:
            server.stop()


@pytest.mark.guarantee("mongodb")
@real
def test_a_watch_does_not_resume_across_a_restore(mongodb, tmp_path):
    def save():
        wait_until(lambda: not database.log.count_documents({"todo": True}))
        backup.update(dump(database))

    backup = {}
    with new_database(mongodb) as (url, database):
        server = Server(tmp_path, arguments=("--engine", url))
        check_watches_after_restore(server, save, lambda: restore(database, backup))
