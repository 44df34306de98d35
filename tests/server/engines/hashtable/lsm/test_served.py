"""A server's engine saves, merges and reads layers in threads. Its answers are those of a store in memory."""

from __future__ import annotations

import asyncio
import errno
import random
import threading
from collections.abc import Iterator
from contextlib import closing, nullcontext
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Clear, Delete, Put, Transaction
from kvql_server.engines.disk import log, manifest
from kvql_server.engines.errors import Unusual
from kvql_server.engines.hashtable import HashTableEngine, assembly
from kvql_server.engines.hashtable.lsm.stack import look_up
from kvql_server.engines.hashtable.memory import in_memory
from kvql_server.engines.hashtable.persistence import merges
from kvql_server.engines.index_entries import Definition, Search, entries_of
from kvql_server.system.clock import ManualClock
from kvql_server.tools.verify.check_store import examine

from tests.folders import save
from tests.hash_tables import commit
from tests.server.engines.fake_disk import Disk, DiskFile
from tests.server.engines.hashtable.lsm.test_layers import KEYS, read
from tests.server.engines.layers import Interleaved, tiny_layers
from tests.server.engines.workload import pair_of

REST = Definition("rest", False, lambda key, value: f"r{value % 5}", "rest", str, form="rest")


@pytest.fixture(autouse=True)
def _tiny(monkeypatch: pytest.MonkeyPatch) -> None:
    tiny_layers(monkeypatch, pairs=8)
    monkeypatch.setattr(log, "ALLOCATE_MIN", 1024)


def opened(disk: Disk, clock: ManualClock, open_folder: Any = Interleaved.open) -> Any:
    engine = open_folder("/store", files=disk, clock=clock)
    engine.indexes.declare("a", [REST])
    return engine


def rest(engine: HashTableEngine) -> None:
    """Run upkeep until the worker has nothing more to do."""
    for _ in range(1000):
        engine._store.threads.finish()
        engine.tick()
        worker = engine.runner._worker
        is_idle = not engine._store.threads.is_busy and worker._ended == worker._begun
        if is_idle and merges.next_merge(engine._saver) is None:
            engine.tick()
            return
    raise AssertionError("the worker never ends")


async def answers(engine: Any, snapshot: Any, seed: float) -> list[Any]:
    rng = random.Random(seed)
    namespace, (start, end) = rng.choice("aab"), sorted(rng.sample(KEYS, 2))
    entries = [await snapshot.get(namespace, start), *await snapshot.get_many(namespace, rng.sample(KEYS, 6))]
    found = [entry and pair_of(entry) for entry in entries]
    found += [await snapshot.count(namespace), sorted(await read(snapshot, namespace, "", None, "any"))]
    found.append(await read(snapshot, namespace, start, end, rng.choice(["key", "reverse"])))
    by_index = await snapshot.find("a", Search("rest", (entries_of("r2"),), 100))
    keys = KEYS if by_index is None else sorted({*by_index.keys, *by_index.changed})
    pairs = zip(keys, await snapshot.get_many("a", keys), strict=True)
    found.append([key for key, entry in pairs if entry is not None and entry.value % 5 == 2])
    past = engine.snapshot(rng.randint(0, snapshot.revision))
    found.append(await read(past, namespace) if rng.random() < 0.3 else None)
    past.close()
    return found


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 4))])
async def test_answers_are_right_beside_saves_merges_and_loads(seed: int) -> None:
    rng, disk, clock = random.Random(seed), Disk(), ManualClock()
    model, engine = in_memory(clock), opened(disk, clock)
    model.indexes.declare("a", [REST])
    reading: list[tuple[Any, asyncio.Task[list[Any]], list[Any]]] = []
    states = set()

    async def compare() -> None:
        while reading:
            snapshot, task, expected = reading.pop()
            assert await task == expected
            snapshot.close()

    for number in range(400 if seed else 150):
        roll, namespace = rng.random(), rng.choice("aab")
        if roll < 0.45:
            keys = rng.sample(KEYS, rng.choice([1, 3, 20]))
            writes = [Put(namespace, key, number) if rng.random() < 0.7 else Delete(namespace, key) for key in keys]
            await engine.fetcher.fetch(writes)
            for each in (model, engine):
                commit(each, *[Clear(namespace)] * (roll < 0.01), *writes)
        elif roll < 0.6:
            engine._saver.resident.budget = rng.choice([0, 0, 10**9])
            engine.ask(erases=roll < 0.47)
            list(engine.indexes.complete("a", "rest"))
        elif roll < 0.8:
            snapshot, other = engine.snapshot(), model.snapshot()
            task = asyncio.create_task(answers(engine, snapshot, roll))
            reading.append((snapshot, task, await answers(model, other, roll)))
            other.close()
        else:
            await compare()
            if roll > 0.99:
                engine.close_now()
                engine = opened(disk, clock)
        await asyncio.sleep(0)
        engine.advance(rng.choice([1, 10, 40]))
        table = engine._store.tables.get("a")
        states.add(table and (table.in_layers is None, table.indexes["rest"].is_stored))
    await compare()
    engine.close_now()
    assert examine(disk, "/store").findings == []
    assert states >= {(True, False), (False, True)}


def test_a_layer_lacks_the_commits_that_came_while_it_was_written() -> None:
    engine = opened(Disk(), ManualClock(), assembly.for_server)
    take = engine._saver._rotate_and_take

    def take_and_commit() -> Any:
        changes = take()
        commit(engine, Put("b", "changed", "later"), Delete("b", "deleted"))
        return changes

    engine._saver._rotate_and_take = take_and_commit
    commit(engine, Put("b", "changed", "saved"), Put("b", "deleted", "saved"))
    save(engine)
    saved = [look_up(engine._saver.stack.parts("b"), key) for key in ("changed", "deleted")]
    engine.close_now()
    assert [entry and entry.value for entry in saved] == ["saved", "saved"]


@pytest.fixture
def stored() -> Iterator[tuple[Any, Disk, ManualClock]]:
    """An engine that has just been opened, with pairs, history and an index in layers."""
    disk, clock = Disk(), ManualClock()
    engine = opened(disk, clock, assembly.for_server)
    list(engine.indexes.complete("a", "rest"))
    for value in (1, 2):
        commit(engine, *[Put("a", key, value) for key in KEYS], Put("b", "k", f"secret {value}"))
        save(engine)
        clock.advance(1)
    engine.close_now()
    engine = opened(disk, clock, assembly.for_server)
    yield engine, disk, clock
    disk.heal()
    engine.close_now()


@pytest.mark.guarantee("progress")
async def test_the_event_loop_touches_no_layer(stored: tuple[Any, Disk, ManualClock]) -> None:
    engine, disk, clock = stored
    list(engine.indexes.complete("a", "rest"))
    users: list[threading.Thread] = []
    disk.on_call = lambda name, path: None if path.endswith(".kvl") else users.append(threading.current_thread())
    assert await engine.find_revision("a", clock.now() - 1_500_000) == 1
    assert (await anext(engine.watch("b", 0))).revision == 1
    snapshot = engine.snapshot()
    assert (await snapshot.get("a", "k07")).value == 2 and len(await read(snapshot)) == len(KEYS)
    assert (await snapshot.find("a", Search("rest", (entries_of("r2"),), 100))).keys == KEYS
    assert sum([len(page) async for page in snapshot.history("a")]) == 2 * len(KEYS)
    snapshot.close()
    index = await engine.indexes.build("a", REST._replace(name="new", form="new"), base.at_once)
    assert index.keys("r2") == KEYS
    await engine.fetcher.fetch(writes := [Put("a", "k09", 3)])
    commit(engine, *writes)
    await engine.vacuum(base.at_once)
    assert engine._saver.stack.depth == 1
    assert users and threading.current_thread() not in users


@pytest.mark.parametrize("is_cached", [True, False])
async def test_a_look_up_needs_a_thread_only_for_the_disk(
    stored: tuple[Any, Disk, ManualClock], monkeypatch: pytest.MonkeyPatch, is_cached: bool
) -> None:
    engine, _, _ = stored
    monkeypatch.setattr(DiskFile, "read_cached", DiskFile.read_at if is_cached else lambda *_: None, raising=False)
    list(engine.indexes.complete("a", "rest"))
    threads = engine._store.threads
    search = Search("rest", (entries_of("r2"),), 100)
    with closing(engine.snapshot()) as snapshot:
        direct = snapshot.direct(nullcontext())
        with nullcontext() if is_cached else pytest.raises(Unusual):
            assert direct.get("a", KEYS[0]).value == 2
        with nullcontext() if is_cached else pytest.raises(Unusual):
            assert direct.find("a", search).keys == KEYS
        assert (await snapshot.get("a", KEYS[1])).value == 2
        assert (await snapshot.find("a", search)).keys == KEYS
        assert threads.waits == (0 if is_cached else 2)
        assert [(await snapshot.get("a", key)).value for key in KEYS[2:18]] == [2] * 16
        assert threads.waits == (1 if is_cached else 18), "a long series lets other requests run"


async def test_a_repeated_vacuum_rewrites_only_overdue_layers(stored: tuple[Any, Disk, ManualClock]) -> None:
    async def vacuum() -> set[str]:
        await engine.vacuum(base.at_once)
        return {layer.name for layer in engine._saver.stack.layers if "a" in layer.sections}

    engine, disk, clock = stored
    engine.keep_history("b", 100_000_000, 1 << 20)
    first = await vacuum()
    assert await vacuum() == first
    clock.advance(98.5)
    second = await vacuum()
    assert second.isdisjoint(first) and has_secret(disk)
    clock.advance(0.75)
    third = await vacuum()
    assert not has_secret(disk)
    commit(engine, Put("b", "other", 1))
    assert third.isdisjoint(await vacuum())


async def test_a_namespace_is_loaded_when_it_is_used(stored: tuple[Any, Disk, ManualClock]) -> None:
    engine, disk, _ = stored
    engine._saver.resident.budget, tables = 10**9, engine._store.tables
    assert tables["a"].in_layers is not None
    snapshot = engine.snapshot()
    await snapshot.get("a", "k07")
    rest(engine)
    disk.fail("read", OSError(errno.EIO, "no read is needed"))
    assert len(await read(snapshot)) == len(KEYS) and tables["b"].in_layers is not None


def has_secret(disk: Disk) -> bool:
    return any(b"secret 1" in inode.data for inode in disk.names_now.values())


@pytest.mark.guarantee("erasure")
def test_values_leave_the_disk_within_the_interval(stored: tuple[Any, Disk, ManualClock]) -> None:
    engine, disk, clock = stored
    engine.keep_history("b", 100_000_000, 1 << 20)
    clock.advance(99)
    rest(engine)
    assert has_secret(disk)
    clock.advance(200)
    rest(engine)
    assert not has_secret(disk) and engine.status()["last_checkpoint"] == clock.now()
    names = disk.names("/store")
    clock.advance(1000)
    rest(engine)
    assert disk.names("/store") == names


def test_old_records_of_the_server_leave_the_disk_too(stored: tuple[Any, Disk, ManualClock]) -> None:
    engine, disk, clock = stored
    for value in ("old key", "new key"):
        commit(engine, Put(base.SYSTEM_NAMESPACE, "signing", value))
        save(engine)
    clock.advance(300)
    rest(engine)
    assert not any(b"old key" in inode.data for inode in disk.names_now.values())


def test_a_failed_save_is_reported_and_tried_again(stored: tuple[Any, Disk, ManualClock]) -> None:
    engine, disk, clock = stored
    rest(engine)
    revision, layers = commit(engine, Put("a", "new", 1)), [name for name in disk.names("/store") if ".kvt" in name]

    def full(name: str, path: str) -> None:
        if name == "write" and path.endswith(".kvt"):
            raise OSError(errno.ENOSPC, "No space left on device")

    disk.on_call = full
    clock.advance(300)
    rest(engine)
    assert "no space left for a checkpoint in /store" in engine.status()["checkpoint_error"]
    assert [name for name in disk.names("/store") if ".kvt" in name] == layers
    disk.heal()
    clock.advance(10)
    rest(engine)
    assert engine.status()["checkpoint_error"] is None and manifest.read(disk, "/store").revision == revision


async def test_a_commit_after_a_wait_sees_that_its_pair_has_expired(stored: tuple[Any, Disk, ManualClock]) -> None:
    engine, _, clock = stored
    revision = commit(engine, Put("b", "lease", 1, clock.now() + 1_000_000))
    snapshot = engine.snapshot()
    await snapshot.get("a", "k07")
    clock.advance(2)
    extend = Transaction([base.Unchanged("b", "lease", revision)], [Put("b", "lease", 2)], time=snapshot.time)
    assert isinstance((await engine.commit_many([extend]))[0], base.Conflict)


async def test_only_bulk_writes_wait_for_a_save_that_is_behind(stored: tuple[Any, Disk, ManualClock]) -> None:
    engine = stored[0]
    commit(engine, Put("new", "large", "x" * (5 << 20)))
    engine.tick()
    bulk = asyncio.create_task(engine.fetcher.fetch_run("new", KEYS, KEYS))
    await engine.fetcher.fetch([Put("new", "k", 1)])
    await asyncio.sleep(0)  # a task that need not wait ends at its first step
    assert not bulk.done()
    rest(engine)
    await bulk
