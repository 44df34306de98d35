"""History survives checkpoints and restarts, and is deleted from the disk when its time ends."""

from __future__ import annotations

import asyncio
import errno
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Clear, Delete, Put, PutRun, Transaction
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.engines.hashtable import HashTableEngine, checkpoint_file
from kvql_server.engines.hashtable.history_archive import draft
from kvql_server.engines.hashtable.store import SWEEP_PAIRS
from kvql_server.system.clock import ManualClock
from kvql_server.tools.verify.check_store import examine

from kvql.values import Json
from tests.folders import Opener, add_layer, with_checkpoints
from tests.openers import ALL, all_ways, both_formats, only_checkpoints, seeds
from tests.repetitions import enough
from tests.server.engines.fake_disk import Disk
from tests.server.engines.history_conformance import SECOND, RandomStore, history_of, state_at
from tests.servers import WAIT_S, wait_until

MANY = enough(12_000, soak=70_000)
"""More pairs than a TRUNCATE records one by one, and than a table remembers as removed."""


def reopen(open_folder: Opener, engine: HashTableEngine, clock: ManualClock, folder: Path) -> HashTableEngine:
    engine.close_now()
    return open_folder(folder, clock=clock)


def contains(folder: Path, marker: bytes) -> bool:
    return any(marker in path.read_bytes() for path in folder.iterdir())


async def commit(engine: HashTableEngine, *writes: Any, user: str = "") -> int:
    (revision,) = await engine.commit_many([Transaction((), writes, user)])
    assert isinstance(revision, int)
    return revision


def opened(open_folder: Opener, folder: Path, seed: int) -> tuple[ManualClock, HashTableEngine, RandomStore]:
    """Create a store with a :class:`RandomStore`, which remembers every state."""
    clock = ManualClock()
    engine = open_folder(folder, clock=clock)
    return clock, engine, RandomStore(engine, clock, seed)


@pytest.mark.guarantee("time-travel")
@seeds(4, quick=1, openers=ALL)
async def test_every_revision_can_be_read_after_openings(open_folder: Opener, tmp_path: Path, seed: int) -> None:
    clock, engine, store = opened(open_folder, tmp_path, seed)
    for part in range(5):
        for _ in range(15):
            await store.step()
        if part % 2:
            add_layer(engine)
        engine = store.engine = reopen(open_folder, engine, clock, tmp_path)
        await store.check()
    before = await history_of(engine)
    engine.checkpoint()
    engine = reopen(open_folder, engine, clock, tmp_path)
    assert await history_of(engine) == before
    engine.close_now()


@pytest.mark.guarantee("time-travel", "watches")
@seeds(3, quick=2, openers=ALL)
async def test_a_watch_resumes_after_a_restart(open_folder: Opener, tmp_path: Path, seed: int) -> None:
    """Watch from every revision. The files do not contain first puts; they are found in the tables."""
    clock, engine, store = opened(open_folder, tmp_path, seed)
    for _ in range(30):
        await store.step()
    engine.checkpoint()
    for _ in range(10):
        await store.step()
    engine = store.engine = reopen(open_folder, engine, clock, tmp_path)
    newest = engine.snapshot().revision
    for start in list(store.states):
        folded = dict(store.states[start])
        watching = engine.watch("a", start)
        last = max(r for r in store.states if r <= newest)
        while folded != store.states[last]:
            commit = await asyncio.wait_for(anext(watching), WAIT_S)
            for change in commit.changes:
                before = folded.pop(change.key, None)
                assert (before and before[1]) == (change.previous and change.previous.revision)
                if change.entry is not None:
                    folded[change.key] = (change.entry.value, change.entry.revision, change.entry.version)
            assert folded == store.states[commit.revision]
        await watching.aclose()
    engine.close_now()


@seeds(4, quick=1, openers=ALL)
async def test_every_time_can_be_read_after_openings(open_folder: Opener, tmp_path: Path, seed: int) -> None:
    """The files do not contain first puts, but one may be the last change before a given time."""
    clock, engine, store = opened(open_folder, tmp_path, seed)
    for part in range(4):
        for number in range(8):
            await store.step()
            clock.advance(1)
            await commit(engine, Put("a", f"new{part}.{number}", number))
            await store.note()
        if part % 2:
            add_layer(engine)
        engine = store.engine = reopen(open_folder, engine, clock, tmp_path)
        last = {time: revision for revision, time in sorted(store.times.items())}
        for time, revision in last.items():
            found = await engine.find_revision("a", time)
            assert found <= revision and await state_at(engine, found) == store.states[revision]
        assert await state_at(engine, await engine.find_revision("a", min(store.times.values()) - 1)) == {}
    engine.close_now()


@all_ways
async def test_an_empty_namespace_has_history_too(open_folder: Opener, tmp_path: Path) -> None:
    clock = ManualClock()
    engine = open_folder(tmp_path, clock=clock)
    begun = clock.now()
    for number in range(3):
        engine.keep_history("a", 3600 * SECOND, 1 << 20)
        clock.advance(1)
        revision = await commit(engine, Put("b", "k", number))
        if number == 1:
            engine.checkpoint()
        engine = reopen(open_folder, engine, clock, tmp_path)
    engine.keep_history("a", 3600 * SECOND, 1 << 20)
    await commit(engine, Put("a", "k", 1))
    for earlier in range(1, revision + 1):
        assert await state_at(engine, earlier) == {}
    assert await state_at(engine, await engine.find_revision("a", begun)) == {}
    engine.close_now()


@pytest.mark.long
@all_ways
async def test_a_watcher_of_a_table_that_was_truncated_whole(open_folder: Opener, tmp_path: Path) -> None:
    """Watch from before puts whose table was deleted since."""
    clock = ManualClock()
    engine = open_folder(tmp_path, clock=clock)
    engine.keep_history("a", 3600 * SECOND, 1 << 30)
    assert await engine.commit_puts(PutRun("a", [f"k{n}" for n in range(MANY)], list(range(MANY)))) == 1
    engine.checkpoint()
    engine = reopen(open_folder, engine, clock, tmp_path)
    engine.keep_history("a", 3600 * SECOND, 1 << 30)
    cleared = await commit(engine, Clear("a"))
    await engine.synced(cleared)
    puts = 0
    async for found in engine.watch("a", 0):
        if found.revision == cleared:
            break
        puts += len(list(found.changes))
    assert puts == MANY
    engine.close_now()


@all_ways
async def test_an_opening_deletes_no_history_before_the_settings_are_known(open_folder: Opener, tmp_path: Path) -> None:
    """Settings that keep more than the default are known only at the first tick. Nothing may be deleted before."""
    clock = ManualClock()
    engine = open_folder(tmp_path, clock=clock)
    engine.keep_history("a", 2 * 3600 * SECOND, 1 << 30)
    first = await commit(engine, Put("a", "k", 1))
    second = await commit(engine, Put("a", "k", 2))
    clock.advance(5400)
    await commit(engine, Put("a", "k", 3))
    engine.tick()
    for _ in range(2):
        engine = reopen(open_folder, engine, clock, tmp_path)
        engine.keep_history("a", 2 * 3600 * SECOND, 1 << 30)
        engine.tick()
        assert (await state_at(engine, first))["k"][0] == 1
        engine.checkpoint()
    engine = reopen(open_folder, engine, clock, tmp_path)
    engine.tick()
    assert (await engine.find_oldest("a"))[0] == second, "nobody said anything, and the default is an hour"
    engine.close_now()


@all_ways
async def test_every_type_of_value_is_kept(open_folder: Opener, tmp_path: Path) -> None:
    values = [1, Decimal("3.50"), None, Json('{"a": 1}'), b"\0\xff", 2.5, True, "å"]
    clock = ManualClock()
    engine = open_folder(tmp_path, clock=clock)
    revision = await commit(engine, *[Put("a", f"k{n}", value) for n, value in enumerate(values)], user="ann")
    await commit(engine, Clear("a"), user="bob")
    engine.checkpoint()
    engine = reopen(open_folder, engine, clock, tmp_path)
    snapshot = engine.snapshot(revision)
    found = await snapshot.get_many("a", [f"k{n}" for n in range(len(values))])
    assert [(type(e.value), e.value, e.updated_by) for e in found if e] == [(type(v), v, "ann") for v in values]
    snapshot.close()
    rows = [row async for page in engine.snapshot().history("a") for row in page]
    assert [state.updated_by for _, state in rows] == ["ann", "bob"] * len(values)
    engine.close_now()


@pytest.mark.long
@all_ways
async def test_a_table_that_was_truncated_whole(open_folder: Opener, tmp_path: Path) -> None:
    clock = ManualClock()
    engine = open_folder(tmp_path, clock=clock)
    engine.keep_history("a", 3600 * SECOND, 1 << 30)
    keys = [f"k{n}" for n in range(MANY)]
    assert await engine.commit_puts(PutRun("a", keys, list(range(MANY)))) == 1
    full = engine.snapshot().revision
    empty = await commit(engine, Clear("a"))
    engine.checkpoint()
    engine.close_now()
    engine = open_folder(tmp_path, clock=clock)
    engine.keep_history("a", 3600 * SECOND, 1 << 30)
    assert len(await state_at(engine, full)) == MANY and not await state_at(engine, empty)
    engine.close_now()


@pytest.mark.guarantee("erasure")
@both_formats
async def test_old_values_leave_the_disk_when_their_history_ends(open_folder: Opener, tmp_path: Path) -> None:
    clock = ManualClock()
    engine = open_folder(tmp_path, clock=clock, checkpoint_interval_s=10)
    engine.keep_history("a", 60 * SECOND, 1 << 20)
    await commit(engine, Put("a", "replaced", "OLDMARK"), Put("a", "deleted", "OLDMARK"))
    await commit(engine, Put("a", "expired", "OLDMARK", clock.now() + SECOND))
    await commit(engine, Put("a", "replaced", 1), Delete("a", "deleted"))
    clock.advance(5)
    engine.tick()
    engine.checkpoint()
    assert contains(tmp_path, b"OLDMARK")
    clock.advance(61)

    def is_gone() -> bool:
        engine.tick()
        return not engine.status()["checkpoint_running"] and not contains(tmp_path, b"OLDMARK")

    wait_until(is_gone)  # the next checkpoint must delete it even without new commits
    engine.close_now()
    assert not contains(tmp_path, b"OLDMARK")


@all_ways
async def test_without_history_the_next_checkpoint_drops_it(open_folder: Opener, tmp_path: Path) -> None:
    clock = ManualClock()
    engine = open_folder(tmp_path, clock=clock)
    engine.keep_history("a", 0, 0)
    await commit(engine, Put("a", "k", "OLDMARK"))
    await engine.synced(await commit(engine, Put("a", "k", 1)))
    assert contains(tmp_path, b"OLDMARK")
    engine.checkpoint()
    assert not contains(tmp_path, b"OLDMARK")
    revision = await commit(engine, Put("a", "k", 2))
    watching = engine.watch("a", revision - 1)
    await engine.synced(revision)
    assert (await asyncio.wait_for(anext(watching), WAIT_S)).revision == revision
    await watching.aclose()
    engine.close_now()


@only_checkpoints
async def test_a_checkpoint_of_the_release_before(
    open_folder: Opener, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Format 1 has neither history nor journals. Such a checkpoint is read, and history begins with it."""
    clock = ManualClock()
    begun = clock.now()
    clock.advance(1)
    engine = open_folder(tmp_path, clock=clock)
    await commit(engine, Put("a", "k", 1))
    revision = await commit(engine, Put("a", "k", 2))
    with monkeypatch.context() as older:
        older.setattr(checkpoint_file, "_PLAIN", 1)
        older.setattr(
            "kvql_server.engines.hashtable.persistence.checkpoint_job.Job._write_history", lambda self, writer: None
        )
        engine.checkpoint()
    engine = reopen(open_folder, engine, clock, tmp_path)
    assert (await engine.find_oldest("a"))[0] == (await engine.find_oldest("unknown"))[0] == revision
    await commit(engine, Put("a", "k", 3))
    await commit(engine, Put("unknown", "k", 3))
    assert (await engine.find_oldest("a"))[0] == (await engine.find_oldest("unknown"))[0] == revision
    with pytest.raises(base.Compacted):
        await engine.find_revision("unknown", begun)
    assert (await state_at(engine, revision))["k"][0] == 2
    engine.close_now()


@all_ways
async def test_verify_reads_history_too(open_folder: Opener, tmp_path: Path) -> None:
    clock = ManualClock()
    engine = open_folder(tmp_path, clock=clock)
    for n in range(50):
        await commit(engine, Put("a", f"k{n % 5}", n))
    engine.checkpoint()
    engine.close_now()
    done = examine(OsFiles(), str(tmp_path))
    line, steps = (1, 45) if open_folder is with_checkpoints else (2, 50)  # a checkpoint leaves the creations out
    assert not done.findings and f"{steps} history records" in done.lines()[line].what


@only_checkpoints
@pytest.mark.parametrize("call", ["write", "sync", "read", "rename", "sync_folder"])
async def test_a_checkpoint_that_only_drops_history_and_fails(open_folder: Opener, call: str) -> None:
    """The new checkpoint has the same revision, and thus the same name, as the one in MANIFEST.

    If writing it fails, the old one must stay.
    """
    clock, disk = ManualClock(), Disk()
    engine = open_folder("/d", clock=clock, files=disk)
    engine.keep_history("a", 60 * SECOND, 1 << 20)
    await commit(engine, Put("a", "k", 1))
    await commit(engine, Put("a", "k", 2))
    engine.checkpoint()
    clock.advance(61)
    engine.tick()
    renamed = False

    def fail(name: str, path: str) -> None:
        nonlocal renamed
        renamed = renamed or (name == "rename" and ".kvc" in path)
        if name == call and (".kvc.tmp" in path or (renamed and name == "sync_folder")):
            raise OSError(errno.ENOSPC, "no space left on device", path)

    disk.on_call = fail
    with pytest.raises(base.EngineError, match="no space left"):
        engine.checkpoint()
    engine = open_folder("/d", clock=clock, files=disk.killed())
    assert (await state_at(engine, 2))["k"][0] == 2
    engine.close_now()


@all_ways
async def test_a_checkpoint_that_only_drops_history_is_tried_again(open_folder: Opener) -> None:
    clock, disk = ManualClock(), Disk()
    engine = open_folder("/d", clock=clock, files=disk)
    engine.keep_history("a", 60 * SECOND, 1 << 20)
    await commit(engine, Put("a", "k", "OLDMARK"))
    await commit(engine, Put("a", "k", 2))
    engine.checkpoint()
    clock.advance(61)
    engine.tick()

    def fail(name: str, path: str) -> None:
        if name == "write" and path.endswith((".kvt", ".kvc.tmp")):
            raise OSError(errno.ENOSPC, "no space left on device", path)

    disk.on_call = fail
    with pytest.raises(base.EngineError, match="no space left"):
        engine.checkpoint()
    disk.killed()
    engine.checkpoint()
    assert not any(b"OLDMARK" in inode.data for inode in disk.names_now.values())


@pytest.mark.long
@all_ways
async def test_a_truncated_table_is_written_while_its_snapshots_close(
    open_folder: Opener, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The deleted table contains its own history. It must not change while a checkpoint writes it."""
    monkeypatch.setattr(draft, "VOLUME_BYTES", 128 << 10)
    clock, disk, pairs = ManualClock(), Disk(), 20 * SWEEP_PAIRS
    engine = open_folder("/store", clock=clock, files=disk)
    await commit(engine, *[Put("a", f"k{n:06}", n) for n in range(pairs)])
    reader = engine.snapshot()
    deleted = await commit(engine, *[Delete("a", f"k{n:06}") for n in range(50)])
    await commit(engine, Clear("a"))
    writes = 0

    def leave(name: str, path: str) -> None:
        nonlocal writes
        writes += name == "write" and path.endswith((".kvh", ".kvc.tmp"))
        if writes == 4:
            reader.close()

    disk.on_call = leave
    engine.checkpoint()
    assert writes > 4
    engine.close_now()
    engine = open_folder("/store", clock=clock, files=disk)
    assert len(await state_at(engine, deleted)) == pairs - 50
    engine.close_now()


@both_formats
async def test_an_unexpected_error_fails_a_checkpoint(open_folder: Opener) -> None:
    disk = Disk()
    engine = open_folder("/store", files=disk, checkpoint_interval_s=0.001)
    await commit(engine, Put("a", "k", 1))

    def fail(name: str, path: str) -> None:
        if name == "create" and path.endswith((".kvt", ".kvc.tmp")):
            raise RuntimeError("who would have thought")

    disk.on_call = fail
    while engine.status()["checkpoint_error"] is None:
        assert engine.status()["last_checkpoint"] is None
        engine.tick()
        await asyncio.sleep(0.001)
    assert "who would have thought" in engine.status()["checkpoint_error"]
    with pytest.raises(base.EngineError, match="who would have thought"):
        engine.checkpoint()
    disk.heal()
    engine.checkpoint()
    engine.close_now()
