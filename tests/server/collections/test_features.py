"""Collections with limits, rights, other sessions, fast paths and tools."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from click.testing import CliRunner
from kvql_server.catalog import users
from kvql_server.catalog.auth import LOCAL, Principal
from kvql_server.collections import expiring
from kvql_server.collections.member_pairs import PAGE, MemberPairs
from kvql_server.engines.base import Delete, Put, Unchanged, members_storage
from kvql_server.engines.hashtable.maintenance import rules
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.executor import Lane
from kvql_server.system.clock import ManualClock
from kvql_server.system.settings import Settings
from kvql_server.tools import commands

import kvql
from kvql.errors import Error
from tests.folders import as_server
from tests.hash_tables import commit
from tests.server.collections.rig import Rig
from tests.server.engines.hashtable.lsm.test_served import rest
from tests.server.engines.mongodb.fake import Connection, FakeMongo, Faults
from tests.server.frontends.redis.conftest import door as door
from tests.server.frontends.redis.wire import Door, request
from tests.servers import hashed
from tests.spilling import spill_early

KILOBYTE = "x" * 1000


async def test_a_quota_counts_one_key_and_all_bytes(rig: Rig) -> None:
    await rig.run("ALTER NAMESPACE t SET (max_keys = 1, max_bytes = 4200)")
    await rig.push("q", *[KILOBYTE] * 3)
    with pytest.raises(Error, match="of 4,200 bytes"):
        await rig.push("q", KILOBYTE)
    await rig.run("EXPIRE q 1s")
    rig.clock.advance(2)
    await rig.push("r", *[KILOBYTE] * 3)
    assert list(await rig.contents()) == ["r"]


async def test_eviction_takes_a_whole_collection_but_never_for_its_own_push(rig: Rig) -> None:
    await rig.run("ALTER NAMESPACE t SET (max_bytes = 6000, evict = TRUE)")
    await rig.push("old", KILOBYTE, KILOBYTE)
    await rig.run("PUT plain 1")
    for _ in range(4):
        await rig.push("q", KILOBYTE)
    with pytest.raises(Error, match="has room for 6,000 bytes"):
        await rig.push("q", KILOBYTE)
    assert await rig.contents() == {"plain": 1, "q": [KILOBYTE] * 4}
    assert len(await rig.member_keys()) == 4


async def test_an_interrupted_eviction_ends_unless_the_collection_was_written(rig: Rig) -> None:
    for key in ("idle", "busy"):
        await expiring._reschedule(rig.engine, Unchanged("t", key, await rig.push(key, 1)), expiring.EVICTED)
    await rig.push("busy", 2)
    await rig.tick()
    assert await rig.contents() == {"busy": [1, 2]}
    assert len(await rig.member_keys()) == 2


@pytest.mark.long
async def test_rights_on_a_prefix_cover_the_members(rig: Rig) -> None:
    await users.apply(rig.engine, [users.Listed("ann", hashed("word"), ())])
    await rig.run("GRANT WRITE ON NAMESPACE t WHERE key LIKE 'ann:%' TO ann")
    others = await rig.push("bob:q", 1)
    rig.principal = Principal("ann")
    await rig.push("ann:q", 2)
    deletion = (await rig.run("EXPIRE ? 1h", "ann:q")).revision + 1
    await rig.run("DELETE FROM t WHERE key IS NOT NULL")
    await rig.run(f"RESTORE REVISION {deletion}")
    assert await rig.contents() == {"ann:q": [2]}
    for denied in (rig.do("list", "bob:q", "pop"), rig.run(f"RESTORE REVISION {others}")):
        with pytest.raises(Error, match="permission denied"):
            await denied
    rig.principal = LOCAL
    assert await rig.contents() == {"ann:q": [2], "bob:q": [1]}


@pytest.mark.guarantee("queues")
@pytest.mark.parametrize("is_first", [True, False])
@pytest.mark.parametrize("statement", ["UPSERT q 1", "TRUNCATE NAMESPACE t"])
async def test_a_blind_write_conflicts_with_a_new_collection(rig: Rig, statement: str, is_first: bool) -> None:
    if not is_first:
        await rig.push("earlier", 1)
    await rig.run(f"BEGIN; {statement}")
    blind = rig.lane
    rig.lane = Lane("t")
    await rig.push("q", "a")
    rig.lane = blind
    with pytest.raises(Error, match="could not serialize"):
        await rig.run("COMMIT")


async def test_no_column_or_constraint_meets_a_collection(rig: Rig) -> None:
    await rig.push("q", 1)
    for change in ("ADD COLUMN n int", "ADD CHECK (size > 0)"):
        with pytest.raises(Error):
            await rig.run(f"ALTER TABLE t {change}")
    await rig.run("DROP NAMESPACE t PURGE; CREATE TABLE t (n int)")
    with pytest.raises(Error, match="has columns"):
        await rig.push("q", 1)


@pytest.mark.long
@pytest.mark.parametrize(("item", "count"), [(1, 16), (KILOBYTE * 990, 12)], ids=["writes", "bytes"])
async def test_in_mongodb_a_full_collection_can_be_deleted(item: object, count: int) -> None:
    clock = ManualClock()
    engine = await MongoEngine.open(Connection(FakeMongo(), Faults()), clock)
    rig = Rig(engine, clock, Settings(transaction_writes_max=20))
    await rig.executor.start()
    await rig.push("q", *[item] * count)
    with pytest.raises(Error, match="is full") as caught:
        await rig.push("q", item)
    assert caught.value.sqlstate == "53400"
    await rig.run("BEGIN; DELETE q; COMMIT")
    assert not await rig.member_keys()
    await engine.close()


@pytest.mark.long
async def test_chains_runs_and_flushes_of_redis_clients_leave_no_members(door: Door) -> None:
    wire = await door.log_in()
    for pipeline in (["INCR n", "DEL q"], ["INCR n", "SET q 1"], ["SET a 1", "SET q 1"] * 20, ["FLUSHDB"]):
        await wire("RPUSH", "q", "old")
        wire.send(b"".join([request(*line.split()) for line in pipeline]))
        for _ in pipeline:
            await wire.reply()
        assert door.here.engine.size("main/members")[0] == 0, pipeline
        await wire("DEL", "q")


@pytest.mark.long
async def test_others_go_on_while_a_short_command_deletes_many_members(
    door: Door, monkeypatch: pytest.MonkeyPatch
) -> None:
    wire = await door.log_in()
    await wire("RPUSH", "q", *range(600))
    yields = []
    make_room = MemberPairs.make_room

    async def noted(self: MemberPairs) -> None:
        yields.append(self.work.yields)
        await make_room(self)

    monkeypatch.setattr(MemberPairs, "make_room", noted)
    assert await wire("DEL", "q") == 1
    assert yields[-1]


@pytest.mark.long
@pytest.mark.parametrize("bytes_max", [10**6, 150_000])
async def test_a_large_deletion_ends_beside_a_busy_queue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bytes_max: int
) -> None:
    clock = ManualClock()
    rig = Rig(as_server(tmp_path, clock=clock), clock, Settings(statement_bytes_max=bytes_max))
    await rig.push("large", *range(600))
    bulk_commits = spill_early(monkeypatch, 50_000)
    deletion = asyncio.create_task(rig.run("DELETE large"))
    pushed = 0
    while not deletion.done():
        await rig.push("busy", pushed)
        rig.engine.flush()  # as for a real client; a loop that never waits keeps Python's lock from the worker
        pushed += 1
        await asyncio.sleep(0)
    await deletion
    assert await rig.contents() == {"busy": list(range(pushed))}
    assert not await rig.disagreements()
    assert bulk_commits or bytes_max == 10**6
    await rig.engine.close()


async def filled(folder: Path, keys: str, *, expires: bool = False) -> Rig:
    clock = ManualClock()
    rig = Rig(as_server(folder, clock=clock), clock)
    await rig.executor.start()
    await rig.run(f"CREATE NAMESPACE t WITH (history = '36500d', default_ttl = {'1s' if expires else 'NULL'})")
    for key in keys:
        await rig.push(key, 1, 2)
    return rig


@pytest.mark.long
@pytest.mark.parametrize("how", ["alone", "in a transaction", "by expiry"])
async def test_a_program_leaves_no_members(tmp_path: Path, how: str) -> None:
    await (await filled(tmp_path, "abcdef", expires=how == "by expiry")).engine.close()

    def program() -> None:
        with kvql.connect(tmp_path, namespace="t", autocommit=how != "in a transaction") as con:
            for key in "uvwxyzabcdef":  # the first ones prepare the statement
                con.execute("UPSERT ? 1", (key,))
            con.execute("VACUUM") if con.autocommit else con.commit()

    await asyncio.to_thread(program)
    engine = as_server(tmp_path)
    assert engine.size("t/members")[0] == 0
    await engine.close()


@pytest.mark.guarantee("queues")
@pytest.mark.long
async def test_verify_finds_orphans_and_missing_members(tmp_path: Path) -> None:
    rig = await filled(tmp_path, "abc")
    commit(rig.engine, Put("t", "a", 1), Delete("t/members", (await rig.member_keys())[2]))
    await rig.engine.close()
    done = CliRunner().invoke(commands.verify, [str(tmp_path)])
    assert done.exit_code == commands.DAMAGED
    assert done.output.splitlines()[-3:-1] == [
        "COLLECTION t, key a: the collection has members but no header",
        "COLLECTION t, key b: the collection's header records 2 members, but the actual count is 1",
    ]


@pytest.mark.long
def test_a_copy_of_an_earlier_store_has_the_members(tmp_path: Path) -> None:
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.execute("PUSH q 1, 2")
        [(revision,)] = con.execute("SELECT key.revision FROM main")
        con.execute("DELETE q")
    arguments = [str(tmp_path / "store"), str(tmp_path / "copy"), "--as-of", str(revision)]
    done = CliRunner().invoke(commands.backup, arguments)
    assert done.exit_code == 0, done.output
    with kvql.connect(tmp_path / "copy", autocommit=True) as con:
        con.execute("PUSH q 3")
        assert con.execute("SELECT value FROM MEMBERS OF main").fetchall() == [(1,), (2,), (3,)]


async def test_the_removal_of_expired_members_waits_for_a_save(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    await rig.push("q", *range(4 * PAGE))
    await rig.run("EXPIRE q 10s")
    rig.engine.checkpoint()
    monkeypatch.setattr(rules, "LOAD_BYTES", 64 << 10)  # more than all removals take in the log
    rig.clock.advance(11)
    await rig.expire_heads()
    for _ in range(3):
        assert await rig.executor.tick()
    rig.engine.tick()
    await rig.tick()
    assert len(await rig.member_keys()) >= PAGE
    rest(rig.engine)
    await rig.tick()
    assert await rig.member_keys() == []


async def test_members_are_not_loaded_only_to_be_removed(rig: Rig) -> None:
    await rig.push("q", *range(16 * PAGE))
    await rig.run("EXPIRE q 10s")
    rig.engine.checkpoint()
    resident = rig.engine._store.resident
    table = rig.engine._store.tables[members_storage("t")]
    resident._unload(table)
    resident.unloaded.add(table.name)  # as when memory is short; otherwise the idle server would preload it
    rig.clock.advance(11)
    await rig.expire_heads()
    while table.live > 6 * PAGE:
        assert await rig.executor.tick()
    rest(rig.engine)
    assert table.in_layers is not None
    await rig.tick()
    assert await rig.member_keys() == []


def test_the_hint_for_a_key_with_a_dot_works():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.execute("CREATE NAMESPACE old")
        for namespace in ("old", "fresh"):
            con.execute(f"USE {namespace}")
            with pytest.raises(kvql.DataError) as caught:
                con.execute("PUSH a.b 7")
            con.execute(caught.value.hint.removeprefix("to allow such keys: ").partition(";")[0])
            con.execute("PUSH a.b 7")
            assert con.execute("SHOW KEYS").fetchall() == [("a.b",)]
