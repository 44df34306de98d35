"""Stores with layers give the same answers as stores in memory, lose nothing, and report damage."""

from __future__ import annotations

import json
import logging
import os
import random
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
import pytest
from click.testing import CliRunner
from kvql_server.engines import base
from kvql_server.engines.base import Clear, Delete, Put, PutRun, Transaction
from kvql_server.engines.disk import log, manifest
from kvql_server.engines.disk.os_files import OsFiles, OsReader
from kvql_server.engines.hashtable import HashTableEngine
from kvql_server.engines.hashtable.lsm import writer
from kvql_server.engines.hashtable.lsm.choosing import FAN
from kvql_server.engines.hashtable.lsm.file import Layer
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.memory import in_memory
from kvql_server.engines.hashtable.watch_replay import Replay
from kvql_server.system.budget import BUDGET_VARIABLE
from kvql_server.system.clock import ManualClock
from kvql_server.tools.commands import verify
from kvql_server.tools.store_copy import backup
from kvql_server.tools.store_copy.destinations import FolderTarget
from kvql_server.tools.stored_pairs import contents
from kvql_server.tools.verify.check_store import examine
from kvql_server.tools.verify.findings import Effect

import kvql
from tests.folders import Opener, add_layer, as_program, as_server, merge, save, with_checkpoints
from tests.hash_tables import back_up, commit, step
from tests.openers import BOTH, both_ways, case, seeds
from tests.repetitions import enough
from tests.server.engines import crash_states
from tests.server.engines.fake_disk import MUTATING, Disk
from tests.server.engines.layers import tiny_layers
from tests.server.engines.workload import pair_of
from tests.stores.make import content
from tests.stores.test_stores import STORES

KEYS = [f"k{n:02}" for n in range(60)]


def with_tiny_layers(test: Callable[[], None]) -> None:
    with pytest.MonkeyPatch.context() as patch:
        tiny_layers(patch, pairs=4)
        patch.setattr(log, "ALLOCATE_MIN", 1024)
        patch.setattr(logging.root.manager, "disable", logging.CRITICAL)
        test()


def opened(disk: Disk, clock: ManualClock | None = None) -> HashTableEngine:
    return as_program("/store", files=disk, clock=clock or ManualClock())


async def read(snapshot: Any, namespace: str = "a", *where: Any) -> list[Any]:
    return [(key, pair_of(entry)) async for page in snapshot.scan(namespace, *where) for key, entry in page]


def pairs(engine: Any) -> list[Any]:
    snapshot = engine.snapshot()
    try:
        return step(read(snapshot))
    finally:
        snapshot.close()


async def answers(engine: Any, snapshot: Any, seed: float) -> list[Any]:
    rng = random.Random(seed)
    namespace, (start, end) = rng.choice("ab"), sorted(rng.sample(KEYS, 2))
    found = [entry and pair_of(entry) for entry in await snapshot.get_many(namespace, rng.sample(KEYS, 6))]
    found += [
        await snapshot.count(namespace),
        await read(snapshot, namespace, start, end, rng.choice(["key", "reverse"])),
    ]
    if rng.random() < 0.3:
        past = engine.snapshot(revision := rng.randint(0, snapshot.revision))
        found += [await read(past, namespace), engine.size(namespace)]
        past.close()
        journal, commits = engine._store.journal_of(namespace), []
        while revision < journal.archived:
            older, revision = await Replay(engine._store, journal).older(revision)
            commits += [one for one in older if one.revision <= snapshot.revision]
        for one in commits + journal.commits(revision, snapshot.revision):
            found.append(
                sorted((c.key, c.entry and pair_of(c.entry), c.previous and pair_of(c.previous)) for c in one.changes)
            )
    return found


def compare_with_memory(open_folder: Opener = as_program, seed: int = 0, steps: int = 250) -> None:
    """Make random commits. Between them, write and merge layers, load and unload tables, and open the store again."""
    rng, disk, clock = random.Random(seed), Disk(), ManualClock()
    engines: list[Any] = [in_memory(clock), open_folder("/store", files=disk, clock=clock)]
    old: list[Any] = []
    for number in range(steps):
        roll, namespace = rng.random(), rng.choice("ab")
        if roll < 0.1:
            run = PutRun(namespace, rng.sample(KEYS, 2), [number, "x"])
            if step(engines[1].commit_puts(run)) is not None:
                for key, value in zip(run.keys, run.values, strict=True):
                    step(engines[0].commit_many([Transaction((), [Put(namespace, key, value)])]))
        elif roll < 0.6:
            ends = rng.choice([None, None, clock.now() + rng.choice([1, 3]) * 10**6])
            kinds = [lambda key: Put(namespace, key, number, ends)] * 2 + [lambda key: Delete(namespace, key)]  # noqa: B023 - called at once
            writes = [rng.choice(kinds)(key) for key in rng.sample(KEYS, rng.choice([1, 3, 20]))]
            for engine in engines:
                commit(engine, *[Clear(namespace)] * (roll < 0.12), *writes)
        elif roll < 0.65:
            clock.advance_to(clock.now() + 10**6)
            assert pairs(engines[0]) == pairs(engines[1])
            for engine in engines:  # one commit for each pair, so that both have the same revisions
                for delete in sorted(engine._store.due(clock.now(), 10**6) + rest_due(engine, clock), key=repr):
                    entry = engine._store.current(delete.namespace, delete.key)
                    if entry is not None and entry.expires_at:  # two calls of due can name the same pair
                        engine._wal._expire_page([delete])
        elif roll < 0.85:
            engines[1]._saver.resident.budget = rng.choice([0, 0, 10**9])
            add_layer(engines[1])
        elif roll < 0.92 or old:
            for snapshot in old:
                snapshot.close()
            old = [] if old else [engine.snapshot() for engine in engines]
        else:
            engines[1].close_now()
            engines[1] = open_folder("/store", files=disk, clock=clock)
        new = [engine.snapshot() for engine in engines]
        for snapshots in filter(None, (new, old)):
            assert step(answers(engines[0], snapshots[0], roll)) == step(answers(engines[1], snapshots[1], roll)), (
                number
            )
        for snapshot in new:
            snapshot.close()
    engines[1].close_now()
    assert examine(disk, "/store").findings == []
    assert pairs(as_server("/store", files=disk, clock=clock)) == pairs(engines[0])


def rest_due(engine: Any, clock: ManualClock) -> list[Delete]:
    due = []
    while engine._store.wheel.earliest <= clock.now():
        due += engine._store.due(clock.now())
    return due


@pytest.mark.guarantee("consistent-results")
@seeds(enough(2, soak=8), quick=0)
def test_the_answers_are_those_of_a_store_in_memory(open_folder: Opener, seed: int) -> None:
    with_tiny_layers(lambda: compare_with_memory(open_folder, seed))


def filled(disk: Disk) -> HashTableEngine:
    """Return a store with a large layer and four small ones, which change and remove its pairs."""
    engine = opened(disk)
    commit(engine, *(Put("a", key, "old" * 40) for key in KEYS), Put("b", "large", "x" * 40_000))
    for number in range(4):
        save(engine)
        commit(engine, *(Put("a", key, number) for key in KEYS[number:30:5]), Delete("a", KEYS[40 + number]))
    save(engine)
    return engine


def lose_power_during_merges() -> None:
    rng, disk, photos = random.Random(0), Disk(), []
    engine = filled(disk)
    expected = pairs(engine)
    disk.on_call = lambda name, _: photos.append(disk.photo()) if name in MUTATING else None
    save(engine)
    while merge(engine):
        engine.close_now()
        engine = opened(disk)  # another program goes on
    assert engine._saver.stack.depth < FAN and len(photos) > 30
    disk.heal()
    for photo in photos:
        for names in crash_states.of_folder(photo, rng):
            opened(Disk.holding({path: inode.durable for path, inode in names.items()}))
    for photo in photos:
        for crashed in (crash_states.worst(photo), photo.crashed(rng), photo.crashed(rng)):
            heir = rng.choice(BOTH)("/store", files=crashed, clock=ManualClock())
            while merge(heir):
                pass
            assert pairs(heir) == expected and heir._saver.stack.depth < FAN
    engine.checkpoint()
    left = {name for name in crash_states.worst(disk).names("/store") if name.startswith("layer-")}
    assert left == {layer.name for layer in engine._saver.stack.layers} and engine._saver.stack.depth == 1


@pytest.mark.guarantee("durability")
@pytest.mark.long
def test_a_merge_goes_on_after_a_power_loss_at_any_call() -> None:
    with_tiny_layers(lose_power_during_merges)


@both_ways
def test_a_merge_of_new_layers_keeps_a_truncation(open_folder: Opener) -> None:
    disk = Disk()
    engine = open_folder("/store", files=disk)
    commit(engine, Put("a", "old", 0), Put("b", "large", "x" * 40_000))
    add_layer(engine)
    for write in (Put("a", "early", 1), Clear("a"), Put("a", "late", 2), Put("a", "last", 3)):
        commit(engine, write)
        add_layer(engine)
    assert any(layer.directory.map for layer in engine._saver.stack.layers)
    engine.close_now()
    assert [key for key, _ in pairs(open_folder("/store", files=disk))] == ["last", "late"]


def test_a_manifest_that_lacks_a_layer_is_refused() -> None:
    disk = Disk()
    filled(disk).close_now()
    found = manifest.read(disk, "/store")
    manifest.write(disk, "/store", msgspec.structs.replace(found, layers=found.layers[1:]))
    with pytest.raises(base.Corrupted, match="it was written on top of a different set of layers"):
        opened(disk)


@both_ways
def test_a_layer_of_another_store_is_refused(open_folder: Opener) -> None:
    """The layers of a backup can have the same names."""
    disk = Disk()
    engine = filled(disk)
    engine.close_now()
    layer = engine._saver.stack.layers[0]
    disk.open(layer.path).write_at(layer.header._replace(store=bytes(8)).encode(), 0)
    with pytest.raises(base.Corrupted, match="is not the layer listed in MANIFEST: it belongs to store 0000"):
        open_folder("/store", files=disk)


@both_ways
def test_a_layer_with_an_impossible_time_is_refused(open_folder: Opener) -> None:
    disk = Disk()
    engine = filled(disk)
    engine.close_now()
    layer = engine._saver.stack.layers[-1]
    again = writer.Writer(disk.open(layer.path), layer.path, layer.header.salt, layer.size)
    again.finish(msgspec.structs.replace(layer.directory, time=2**63))
    assert examine(disk, "/store").effect is Effect.REFUSED
    with pytest.raises(base.Corrupted, match=f"{layer.name} is damaged at offset {layer.size}"):
        open_folder("/store", files=disk)


def test_a_server_that_refuses_a_damaged_catalog_changes_no_file() -> None:
    disk = Disk()
    engine = as_server("/store", files=disk)
    commit(engine, Put(base.SYSTEM_NAMESPACE, "user", "ann"))
    save(engine)
    engine.close_now()
    disk.names_now[engine._saver.stack.layers[0].path].data[50] ^= 1
    before = {path: bytes(inode.data) for path, inode in disk.names_now.items()}
    with pytest.raises(base.Corrupted, match=r"\.kvt is damaged at offset 32"):
        as_server("/store", files=disk)
    assert {path: bytes(inode.data) for path, inode in disk.names_now.items()} == before


def damage_bytes(open_folder: Opener = as_program, count: int = 120) -> None:
    rng, disk, errors = random.Random(0), Disk(), 0
    engine = filled(disk)
    merge(engine)
    expected = dict(pairs(engine))
    engine.close_now()
    for _ in range(count):
        files = {path: bytes(inode.data) for path, inode in disk.names_now.items()}
        path = rng.choice([layer.path for layer in engine._saver.stack.layers])
        at = rng.randrange(len(files[path]))
        files[path] = files[path][:at] + bytes([files[path][at] ^ 1 << rng.randrange(8)]) + files[path][at + 1 :]
        assert os.path.basename(path) in [finding.file for finding in examine(Disk.holding(files), "/store").findings]
        with suppress(base.Corrupted):
            snapshot = open_folder("/store", files=Disk.holding(files)).snapshot()
            for key in KEYS:
                try:
                    entry = step(snapshot.get("a", key))
                    assert (entry and pair_of(entry)) == expected.get(key)
                except base.Corrupted as e:
                    errors += path in str(e)
            assert dict(step(read(snapshot))) == expected
    assert errors > count // 4


@pytest.mark.guarantee("corruption")
@pytest.mark.long
@pytest.mark.parametrize(("open_folder", "count"), [case(as_server, 20), case(as_program, 120, is_long=True)])
def test_damage_is_reported_and_never_answered_from_an_older_layer(open_folder: Opener, count: int) -> None:
    with_tiny_layers(lambda: damage_bytes(open_folder, count))


def test_keys_with_one_hash_do_not_inflate_the_table() -> None:
    buckets = writer.hash_table([7 << 32 | n for n in range(5000)] + [n << 50 for n in range(5000)])
    assert sum(map(len, buckets)) <= 4 * 8 * 10_000


# ── through the API and the tools ─────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    for statement in ("PUT ? ?", "UPSERT ? (? + 1)"):
        with kvql.connect(tmp_path / "store", autocommit=True) as con:
            con.executemany(statement, [(f"k{n:04}", n) for n in range(1000)])
    return tmp_path / "store"


def total(folder: Path) -> Any:
    with kvql.connect(folder) as con:
        return con.execute("SELECT count(*), sum(value)").fetchone()


def harm(folder: Path, where: str) -> None:
    first = Stack.open(OsReader(), str(folder), manifest.read(OsReader(), str(folder))).parts("main")[0].slices[0]
    path = Path(first.layer.path)
    data = bytearray(path.read_bytes())
    data[getattr(first.part, where) + 20] ^= 1
    path.write_bytes(data)


@pytest.mark.long
def test_opening_reads_no_pairs(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("CREATE UNIQUE INDEX ON main (value)")
    namespaces, block = [], Layer.block
    monkeypatch.setattr(Layer, "block", lambda *call: namespaces.append((found := block(*call))[0][0][0]) or found)
    with kvql.connect(folder, autocommit=True) as con:
        assert (con.get("k0500"), con.execute("COUNT").fetchone()) == (501, (1000,)) and "k" not in namespaces
        with pytest.raises(kvql.IntegrityError):
            con.execute("PUT other 7")


@pytest.mark.long
def test_a_lost_block_is_reported_with_its_keys(folder: Path) -> None:
    harm(folder, "offset")
    with kvql.connect(folder, autocommit=True) as con:
        for statement in ("GET k0001", "SELECT *", "UPSERT k0001 5", "VACUUM"):
            with pytest.raises(kvql.Error, match=r"layer-.*damaged at offset") as caught:
                con.execute(statement).fetchall()
            assert caught.value.sqlstate == "XX001"
    with kvql.connect(folder, autocommit=True) as con:
        assert con.get("k0900") == 901
    done = CliRunner().invoke(verify, [str(folder), "--repair", "--yes"])
    assert done.exit_code and "from 'k0000' to 'k0016' (exclusive) cannot be read" in done.output


@pytest.mark.long
@pytest.mark.parametrize("where", ["buckets_at", "list_at", "MANIFEST"])
def test_repair_rebuilds_what_the_blocks_contain(folder: Path, where: str) -> None:
    (folder / where).unlink() if where == "MANIFEST" else harm(folder, where)
    assert CliRunner().invoke(verify, [str(folder)]).exit_code
    done = CliRunner().invoke(verify, [str(folder), "--repair", "--yes"])
    assert (done.exit_code, total(folder)) == (0, (1000, 500_500)), done.output


@pytest.mark.long
@pytest.mark.checkpoints
def test_copies_have_the_same_content(folder: Path, tmp_path: Path) -> None:
    reader = OsReader()

    def hashed(place: Path) -> Any:
        return contents(reader, str(place), manifest.read(reader, str(place)))

    back_up(folder, tmp_path / "copy")
    files = OsFiles()
    files.compresses = True  # as in etcd
    backup.copy_store(reader, str(folder), FolderTarget(reader, files, str(tmp_path / "etcd")))
    assert list((tmp_path / "etcd").glob("checkpoint-*")) and not list((tmp_path / "etcd").glob("layer-*"))
    assert hashed(folder) == hashed(tmp_path / "copy") == hashed(tmp_path / "etcd")
    server = with_checkpoints(folder)
    commit(server, Put("main", "k0000", 2))
    server.checkpoint()
    server.close_now()
    assert not list(folder.glob("layer-*")) and total(folder) == (1000, 500_501)


@pytest.mark.guarantee("upgrades")
@pytest.mark.long
@pytest.mark.parametrize("made", STORES, ids=lambda path: path.name)
def test_an_interrupted_conversion_loses_nothing(made: Path, tmp_path: Path) -> None:
    disk = Disk.holding({f"/store/{path.name}": path.read_bytes() for path in (made / "store").iterdir()})
    rng, photos = random.Random(0), []
    engine = as_program("/store", files=disk)
    disk.on_call = lambda name, _: photos.append(disk.photo()) if name in MUTATING else None
    save(engine)
    while merge(engine):
        pass
    engine.close_now()
    assert engine._saver.stack.layers and not any(layer.is_old for layer in engine._saver.stack.layers)
    for number, photo in enumerate([*photos[::2], disk]):
        (place := tmp_path / str(number)).mkdir()
        for path, inode in photo.crashed(rng).names_now.items():
            (place / os.path.basename(path)).write_bytes(inode.data)
        with kvql.connect(place, autocommit=True, read_only=True) as con:
            assert content(con) == json.loads((made / "expected.json").read_text(encoding="utf-8"))
        shutil.rmtree(place)


@pytest.mark.long
def test_memory_stays_within_the_budget(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(BUDGET_VARIABLE, str(1 << 20))
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executemany("PUT ? ?", ((f"k{n * 7919 % 20_000}", "x" * 500) for n in range(20_000)))
        con.execute("UPDATE main SET value = 'y' WHERE key LIKE 'k19%'")
        assert con.execute("SELECT count(*) WHERE value = 'y'").fetchone() == (1111,)
        table = con._client._transport._store._shared.engine._store.tables["main"]
        assert table.in_layers is not None and len(table.entries) < 6000


def test_an_invalid_budget_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(BUDGET_VARIABLE, "much")
    with pytest.raises(kvql.Error, match="expected a size such as 1000000 or 256MB, got 'much'"):
        kvql.connect(tmp_path)
