"""After a PURGE, stores in etcd and MongoDB answer as a store in memory does, and no longer contain the values.

The databases are fakes unless a case says ``real``. ``test_clusters`` runs whole servers on the real ones.
"""

from __future__ import annotations

import asyncio
import re
from contextlib import closing

import pytest
from kvql_server.engines import base, opening
from kvql_server.engines.mongodb import recent_log_cache, upkeep
from kvql_server.engines.mongodb.database import Choice
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.engines.mongodb.records import EVERYWHERE, NEVER, encode
from kvql_server.executor import Executor
from kvql_server.model.read_digests import key_token
from kvql_server.system.clock import ManualClock

from tests.folders import with_checkpoints
from tests.repetitions import enough
from tests.server.engines.etcd.test_etcd import files
from tests.server.engines.fake_etcd import FakeEtcd
from tests.server.engines.mongodb.engines import settle
from tests.server.engines.mongodb.fake import Connection, FakeMongo, Faults
from tests.server.engines.mongodb.test_pushdown import Asking
from tests.server.engines.mongodb.test_upkeep import connect  # noqa: F401 - a fixture
from tests.server.statements.purging.stores import etcd_content

pytestmark = pytest.mark.guarantee("erasure")

PEOPLE = """CREATE TABLE t (id text PRIMARY KEY, name text UNIQUE, plan text);
    INSERT INTO t VALUES ('secret-key', 'secret-name', 'free'), ('bob', 'Bob', 'free')"""
ROW = "PURGE FROM t WHERE name LIKE 'secret%'"
PAIRS = "CREATE NAMESPACE t; INSERT INTO t VALUES ('pw', 'secret-1'), ('other', 1)"
VERSIONS = "PURGE HISTORY FROM t WHERE key = 'pw'"
POSTS = "CREATE TABLE u (id int PRIMARY KEY, author text {}); INSERT INTO u VALUES (1, 'secret-key')"
STORIES = {
    "present": f"{PEOPLE}; UPDATE t SET plan = 'paid'; {ROW}",
    "deleted": f"{PEOPLE}; DELETE FROM t WHERE id > 'c' COMMENT 'asked by secret-name'; {ROW}",
    "comment": f"{PEOPLE}; UPDATE t SET name = 'secret-new' WHERE id > 'c' COMMENT 'asked by secret-name'; {ROW}",
    "moved": f"{PEOPLE}; UPDATE t SET id = id || '2'; UPDATE t SET id = id || '3'; {ROW}",
    "moved away": f"{PEOPLE}; UPDATE t SET id = 'al', name = 'Al' WHERE id > 'c'; {ROW}",
    "truncated": f"{PEOPLE}; TRUNCATE t; INSERT INTO t VALUES ('cy', 'Cy', 'free'); {ROW}",
    "restored": f"{PEOPLE}; DELETE FROM t; RESTORE REVISION @-1; {ROW}",
    "blanked": f"{PEOPLE}; {POSTS.format('REFERENCES t')}; UPDATE u SET author = 'bob'; {ROW}",
    "cut": f"{PEOPLE}; {POSTS.format('NOT NULL REFERENCES t')}; UPDATE u SET author = 'bob'; {ROW}",
    "set null": f"{PEOPLE}; {POSTS.format('REFERENCES t ON DELETE SET NULL')}; {ROW}",
    "cascade": f"{PEOPLE}; {POSTS.format('REFERENCES t ON DELETE CASCADE')}; {ROW}",
    "key used again": """CREATE NAMESPACE t; INSERT INTO t VALUES ('k', 'first'); DELETE FROM t COMMENT 'stays';
        INSERT INTO t VALUES ('k', 'secret'); DELETE FROM t COMMENT 'secret';
        PURGE FROM t WHERE value = 'secret'; INSERT INTO t VALUES ('k', 'third')""",
    "versions": f"{PAIRS}; UPDATE t SET value = 'secret-2' WHERE key = 'pw'; UPDATE t SET value = 'new'; {VERSIONS}",
    "versions twice": f"""{PAIRS}; UPDATE t SET value = 'secret-2' WHERE key = 'pw'; {VERSIONS};
        UPDATE t SET value = 'new'; {VERSIONS}; UPDATE t SET value = 'newer'""",
    "versions of a new row": f"{PAIRS}; DELETE FROM t; INSERT INTO t VALUES ('pw', 'new'); {VERSIONS}",
    "indexed versions": f"""{PEOPLE}; DELETE FROM t WHERE id > 'c'; {ROW}; UPDATE t SET name = 'secret-bob';
        UPDATE t SET name = 'Robert'; PURGE HISTORY FROM t WHERE name = 'secret-bob'""",
    "members": """CREATE NAMESPACE t; USE t; PUSH q 'secret-1', 'secret-2'; PUSH other 1; POP q;
        PURGE FROM t WHERE key = 'q'""",
    "earlier members": """CREATE NAMESPACE t; USE t; PUSH q 'secret-1', 'kept'; POP q;
        PURGE HISTORY FROM t WHERE key = 'q'""",
}


@pytest.fixture(autouse=True)
def without_waiting(monkeypatch):
    monkeypatch.setattr(upkeep, "ANNOUNCE_S", 0)


async def session_on(engine, clock):
    executor = Executor(engine, clock)
    await executor.start()
    return Asking(executor)


async def tell(story, *sessions):
    """Run each statement on the next session, and return the revision after each. ``@-1`` is the previous one."""
    revisions = []
    for number, statement in enumerate(story.split(";")):
        for session in sessions if "USE" in statement else [sessions[number % len(sessions)]]:
            outcome = await session(statement.replace("@-1", str(revisions[-1:] and revisions[-1])))
            assert len(outcome) == 2, (statement, outcome)
        with closing(session.executor.engine.snapshot()) as snapshot:
            revisions.append(snapshot.revision)
    return revisions


async def answers(session, revisions):
    """Return all that the statements which read the history show."""
    questions = ["SELECT revision, changes, comment FROM (SHOW HISTORY)"]
    for table in ("t", "u"):
        questions.append(f"SELECT key.revision, key.event, key.comment, key, value FROM HISTORY OF {table}")
    for revision in dict.fromkeys(revisions):
        questions += [
            f"SELECT * FROM t AS OF REVISION {revision}",
            f"SELECT count(*) FROM t AS OF REVISION {revision}",
            f"SELECT * FROM t AS OF REVISION {revision} WHERE key IN ('pw', 'k', 'secret-key')",
            f"SELECT * FROM u AS OF REVISION {revision}",
            f"SELECT * FROM MEMBERS OF t AS OF REVISION {revision}",
            f"SHOW DIFF FROM t AS OF REVISION {revision}",
            f"SHOW DIFF REVISION {revision}",
            f"DRY RUN RESTORE REVISION {revision}",
            f"DRY RUN RESTORE FROM t AS OF REVISION {revision}",
        ]
    found = {question: await session(question) for question in questions}
    assert not [answer for answer in found.values() if answer[0] == "42601"]
    assert not re.search("secret-[^k]", str(list(found.values())))
    return found


async def expected_for(story):
    clock = ManualClock()
    session = await session_on(opening.in_memory(clock), clock)
    revisions = await tell(story, session)
    found = await answers(session, revisions)
    await session.executor.engine.close()
    return revisions, found


async def mongodb_content(database):
    pairs, _ = await database.scan(EVERYWHERE, Choice(), 1000, False)
    history = await database.history(EVERYWHERE, NEVER, ("", 0), 1000)
    log, more = await database.records(-1)
    while more:
        found, more = await database.records(log[-1].slot, log[-1].time)
        log += found
    return encode([pairs, history, log])


@pytest.mark.parametrize("story", STORIES.values(), ids=STORIES)
@pytest.mark.checkpoints
async def test_in_etcd(story):
    etcd = FakeEtcd()
    clock = ManualClock()
    revisions, expected = await expected_for(story)

    async def start():
        return await session_on(with_checkpoints("etcd://fake/store", files=files(etcd), clock=clock), clock)

    session = await start()
    assert await tell(story, session) == revisions
    assert b"secret" not in etcd_content(files(etcd))
    assert await answers(session, revisions) == expected
    await session.executor.engine.close()
    session = await start()
    assert await answers(session, revisions) == expected
    await session.executor.engine.close()


@pytest.mark.checkpoints
async def test_the_copy_of_a_broken_log_leaves_etcd():
    clock = ManualClock()
    store = files(FakeEtcd())
    session = await session_on(with_checkpoints("etcd://fake/store", files=store, clock=clock), clock)
    with closing(store.create("log-00000001.kvl.broken")) as copy:
        copy.write_at(b"secret-name", 0)
    await tell(f"{PEOPLE}; {ROW}", session)
    assert b"secret" not in etcd_content(store)
    await session.executor.engine.close()


class Cluster:
    """Sessions on the servers of one store in MongoDB."""

    def __init__(self, connect):  # noqa: F811 - the fixture's value
        self.connect = connect
        self.clock = ManualClock()
        self.engines = []

    async def start(self, count):
        """Start servers that do nothing in the background, so that a test decides what each one has read."""
        engines = [await MongoEngine.open(self.connect(), self.clock) for _ in range(count)]
        self.engines += engines
        sessions = [await session_on(engine, self.clock) for engine in engines]
        for engine in engines:
            await engine.chores.stop()
        return sessions

    async def content(self):
        return await mongodb_content(self.engines[0].log.database)

    async def close(self):
        for engine in self.engines:
            await engine.close()


@pytest.fixture
async def cluster(connect):  # noqa: F811 - the fixture
    made = Cluster(connect)
    yield made
    await made.close()


@pytest.fixture
async def fake_cluster():
    mongo = FakeMongo()
    made = Cluster(lambda: Connection(mongo, Faults()))
    made.mongo = mongo
    yield made
    await made.close()


ON_REAL = [pytest.mark.long, pytest.mark.xdist_group("mongodb")]


@pytest.mark.parametrize(
    ("connect", "name"),
    [
        *[("fake", name) for name in STORIES],
        *[pytest.param("real", name, marks=ON_REAL) for name in enough(["blanked", "truncated"], soak=[*STORIES])],
    ],
    indirect=["connect"],
)
async def test_in_mongodb(cluster, name):
    """One server has followed the log, one has missed the marks, and one starts afterwards."""
    story = STORIES[name]
    revisions, expected = await expected_for(story)
    one, other, lagging = await cluster.start(3)
    before, purge, after = story.partition("PURGE")
    before = before.rstrip("; \n")
    told = await tell(before, one, other)
    await lagging("SELECT * FROM t WHERE key IN ('pw', 'k', 'secret-key')")  # this fills its window
    told += await tell(purge + after, one)
    assert told == revisions
    await settle(*cluster.engines[:2])
    assert b"secret" not in await cluster.content()
    [started] = await cluster.start(1)
    for session in (one, other, lagging, started):
        assert await answers(session, revisions) == expected


@pytest.mark.long
@pytest.mark.parametrize("story", STORIES.values(), ids=STORIES)
async def test_values_are_hidden_before_they_are_removed(fake_cluster, story, monkeypatch):
    monkeypatch.setattr(recent_log_cache, "KEPT_BYTES", 0)
    monkeypatch.setattr(MongoEngine, "erase_rows", lambda *_: asyncio.sleep(0))
    revisions, expected = await expected_for(story)
    [one] = await fake_cluster.start(1)
    await tell(story, one)
    assert await answers(one, revisions) == expected
    await settle(*fake_cluster.engines)
    await fake_cluster.engines[0].chores.save()
    [started] = await fake_cluster.start(1)
    assert b"secret" in await fake_cluster.content()
    for session in (one, started):
        assert await answers(session, revisions) == expected
    monkeypatch.setattr(upkeep, "ERASE_OVERDUE_S", 0)
    await fake_cluster.engines[1].chores._erase_if_overdue()
    assert b"secret" not in await fake_cluster.content()
    assert await answers(one, revisions) == expected


@pytest.mark.long
@pytest.mark.parametrize("name", ["truncated", "blanked", "indexed versions"])
async def test_a_server_that_stops_after_any_call(name, monkeypatch):
    story, _, purge = STORIES[name].rpartition(";")
    revisions, expected = await expected_for(STORIES[name])
    erase = upkeep.erasing.erase
    for calls in range(100):
        mongo = FakeMongo()
        cluster = Cluster(lambda mongo=mongo: Connection(mongo, Faults()))
        [one] = await cluster.start(1)
        await tell(story, one)

        async def erase_partly(log, purge, calls=calls):
            left = iter(range(calls))
            change = log.change

            async def change_or_stop(*arguments):
                if next(left, None) is None:
                    raise base.Unreachable("stopped")
                return await change(*arguments)

            with monkeypatch.context() as patch:
                patch.setattr(log, "change", change_or_stop)
                await erase(log, purge)

        with monkeypatch.context() as patch:
            patch.setattr(upkeep.erasing, "erase", erase_partly)
            outcome = await one(purge)
        [started] = await cluster.start(1)
        assert await answers(started, revisions) == expected
        await tell(purge, started)
        assert b"secret" not in await cluster.content()
        await cluster.close()
        if len(outcome) == 2:
            break
        assert "run the statement again" in outcome[2]
    assert 5 < calls < 99


async def test_a_slow_server_brings_nothing_back(cluster):
    slow, other = await cluster.start(2)
    await tell(f"{PEOPLE}; UPDATE t SET name = name || '2'", slow)
    late = list(cluster.engines[0].applier.own)
    await tell(ROW, other)
    assert await cluster.engines[0].applier._apply(late) == len(late) > 0
    # an ordinary deletion with an earlier horizon must not lift the protection
    await cluster.engines[0].log.database.delete(0, 0, [])
    await cluster.engines[0].applier._apply(late)
    assert b"secret" not in await cluster.content()


@pytest.mark.parametrize(
    "leftover",
    [
        "CREATE INDEX by_name ON t (lower(name)); DROP INDEX by_name",
        "ALTER TABLE t SET (history = '0s'); UPDATE t SET name = name || '2'; DELETE FROM t",
        "UPDATE t SET key.ttl = INTERVAL '1 s'",
    ],
)
async def test_dropped_indexes_ended_history_and_expired_rows(cluster, leftover):
    [one] = await cluster.start(1)
    await tell(f"{PEOPLE}; {leftover}", one)
    cluster.clock.advance(2)
    await tell(ROW, one)
    content = await cluster.content()
    assert b"secret" not in content and b"Bob" in content


async def test_the_record_at_the_horizon_keeps_no_deleted_row(fake_cluster):
    [one] = await fake_cluster.start(1)
    [engine] = fake_cluster.engines
    await tell(f"{PEOPLE}; DELETE FROM t WHERE id > 'c'", one)
    await settle(engine)
    fake_cluster.clock.advance(7200)
    await engine.chores.delete(*await engine.chores.raise_horizon())
    assert b"secret" in await fake_cluster.content()
    await tell(ROW, one)
    assert b"secret" not in await fake_cluster.content()


@pytest.mark.parametrize("read", ["count(*) FROM t", "plan FROM t WHERE name > 'c'", "plan FROM t WHERE id > 'c'"])
async def test_a_transaction_that_has_read_a_purged_row_fails(fake_cluster, read):
    one, other = await fake_cluster.start(2)
    await tell(f"{PEOPLE}; CREATE NAMESPACE notes", one)
    await tell(f"BEGIN; SELECT {read}; INSERT INTO notes VALUES ('a', 1)", other)
    await tell(ROW, one)
    assert (await other("COMMIT"))[0] == "40001"


async def test_the_read_digests_of_all_servers_are_erased(fake_cluster):
    [one] = await fake_cluster.start(1)
    await tell(f"{PEOPLE}; CREATE NAMESPACE notes", one)
    await tell("BEGIN; SELECT plan FROM t WHERE id = 'secret-key'; INSERT INTO notes VALUES ('a', 1); COMMIT", one)
    token = key_token("secret-key").encode()
    assert token in await fake_cluster.content()
    await tell(ROW, one)
    assert token not in await fake_cluster.content()


async def test_a_read_is_repeated_if_rewritten_records_arrive_meanwhile(fake_cluster):
    """Its answer predates a change that the window then never holds."""
    one, lagging = await fake_cluster.start(2)
    engine = fake_cluster.engines[1]
    await tell(PAIRS, one)
    await settle(*fake_cluster.engines)
    engine.window._drop(engine.window.head.slot, 0)
    get = fake_cluster.mongo.get

    async def get_slowly(places):
        found = get(places)
        del engine.log.database.get
        await tell(f"UPDATE t SET value = 'new'; {VERSIONS}", one)
        await engine.current()
        return found

    engine.log.database.get = get_slowly
    await engine.snapshot().get("t", "other")
    assert (await lagging("SELECT value FROM t WHERE key = 'other'"))[0] == "[('new',)]"


WITH_NOTES = f"""{PEOPLE}; CREATE TABLE u (id int PRIMARY KEY, author text REFERENCES t ON DELETE SET NULL, note text);
    INSERT INTO u VALUES (1, 'secret-key', 'secret-note'), (2, 'bob', 'secret-note'); ALTER TABLE u DROP note"""
COPIES = {"rewrite": "TRUNCATE u", "rewrite_history": "UPDATE u SET author = 'bob'"}
COPIES["rewrite_record"] = COPIES["rewrite_history"]
"""For each kind of rewrite, a statement after which one document has both a dropped and a purged value."""


@pytest.mark.parametrize("connect", ["fake", pytest.param("real", marks=ON_REAL)], indirect=True)
@pytest.mark.parametrize("call", COPIES)
@pytest.mark.parametrize("slow", ["scrub", "purge"])
async def test_a_purge_races_with_the_erasure_of_a_dropped_column(cluster, monkeypatch, slow, call):
    """One of them stalls between a read and its rewrite, while the other runs to completion on another server."""
    purger, _ = await cluster.start(2)
    purging, scrubbing = cluster.engines
    await tell(WITH_NOTES, purger)
    await settle(purging, scrubbing)
    cluster.clock.advance(3000)
    await tell(COPIES[call], purger)
    await settle(purging, scrubbing)
    cluster.clock.advance(1000)
    slot, horizon = await scrubbing.chores.raise_horizon()
    database = (scrubbing if slow == "scrub" else purging).log.database
    await database.delete(slot, horizon, [])
    jobs = {"scrub": lambda: scrubbing.chores._scrub(horizon), "purge": lambda: tell(ROW, purger)}
    stalled = jobs.pop(slow)
    rewrite = getattr(database, call)

    async def rewrite_late(change):
        if jobs and "secret-" in repr(change) and (call != "rewrite_record" or change.last > horizon):
            await jobs.popitem()[1]()
        return await rewrite(change)

    monkeypatch.setattr(database, call, rewrite_late)
    await stalled()
    assert not jobs
    await settle(purging, scrubbing)
    assert re.findall(b"secret-[a-z]+", await cluster.content()) == []
