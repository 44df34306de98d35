"""Several programs write one log. Whatever kills them, a power loss keeps each commit that one of them has shown.

The programs are engines of this process, with real locks and a simulated disk.
"""

from __future__ import annotations

import itertools
import logging
import random
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Put, Transaction
from kvql_server.engines.bulk import Bulk, SortedWrites
from kvql_server.engines.disk import log
from kvql_server.engines.hashtable import HashTableEngine, assembly
from kvql_server.engines.hashtable.multiprocess.writers import Sharing
from kvql_server.engines.write_columns import WriteColumns
from kvql_server.system.clock import ManualClock
from kvql_server.system.temporary import Quota, TemporaryFile

from kvql.values import Json
from tests.folders import as_server, merge, save
from tests.hash_tables import step
from tests.server.engines.crash_states import Judged
from tests.server.engines.fake_disk import MUTATING, Disk, PowerLoss
from tests.server.engines.layers import tiny_layers

BULK_KEYS = 12


@pytest.fixture(autouse=True)
def _quiet(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(log, "ALLOCATE_MIN", 1024)
    tiny_layers(monkeypatch)
    logging.disable()
    yield
    logging.disable(logging.NOTSET)


def keys(engine: HashTableEngine) -> set[str]:
    table = engine._store.tables.get("a")
    return set() if table is None else {key for key, _ in table.live_pairs()}


class Programs:
    """Three programs that write, and one that only reads. Each step lets one of them act, perhaps with a fault."""

    def __init__(self, folder: Path, seed: int) -> None:
        folder.mkdir()
        self.folder, self.disk, self.rng = str(folder), Disk(), random.Random(seed)
        self.engines: list[HashTableEngine | None] = [self.join(0), None, None, None]
        self.shown: set[str] = set()
        self.commits = self.faults = 0
        self._judged = Judged()

    def join(self, number: int) -> HashTableEngine:
        return assembly.for_program(self.folder, ManualClock(), files=self.disk, read_only=number == 3)

    def run(self, steps: int) -> None:
        """Take so many steps, and up to as many again if they have met too few faults."""
        try:
            for taken in range(2 * steps):
                if taken >= steps and self.faults > 3:
                    break
                self.step(self.rng.randrange(4))
                self.check()
        finally:
            for number in range(4):
                self.kill(number)

    def step(self, number: int) -> None:
        engine, choice = self.engines[number], self.rng.random()
        if engine is None:
            self.engines[number] = self.join(number)
            return
        if number == 3 or choice < 0.2:
            engine.sharing.follow()
            assert self.shown <= keys(engine), "a stale read"
            self.shown = keys(engine)
            return
        faults = self.faults
        if self.rng.random() < 0.3:
            self.plan_fault(engine)
        try:
            if choice < 0.6:
                self.commit(engine)
            elif choice < 0.7:
                self.commit_bulk(engine)
            elif choice < 0.8:
                save(engine)
                engine.tick()
            elif choice < 0.87:
                merge(engine)
            elif choice < 0.9:
                engine.checkpoint()
            else:
                self.engines[number] = None
                engine.close_now()
        except (PowerLoss, base.EngineError, OSError):
            assert self.faults > faults, "it failed without a fault"
            if self.engines[number] is None or self.is_dead(engine) or engine.failed:
                engine.lock.release()
                self.engines[number] = None
        self.disk.heal()

    def commit(self, engine: HashTableEngine) -> None:
        new = [f"k{self.commits}-{n}" for n in range(self.rng.randint(1, 3))]
        self.commits += 1
        engine.sharing.hold()
        try:
            assert self.shown <= keys(engine), "a write from a stale state"
            commits = [Transaction((), [Put("a", key, "x" * self.rng.randrange(700))]) for key in new]
            step(engine.commit_many(commits))
        finally:
            engine.sharing.release()
        self.shown |= {*new}

    def commit_bulk(self, engine: HashTableEngine) -> None:
        new = [f"b{self.commits}-{n}" for n in range(BULK_KEYS)]
        self.commits += 1
        engine.sharing.hold()
        try:
            assert self.shown <= keys(engine), "a write from a stale state"
            pages = [WriteColumns.of(sorted(new), [Put("a", key, Json('{"n": 1}')) for key in sorted(new)])]
            writes = [SortedWrites("a", pages.__iter__)]
            bulk = Bulk(Transaction((), ()), engine._store.revision, writes, lambda: TemporaryFile(Quota(2**62)))
            if (revision := step(engine.commit_bulk(bulk))) is None:
                return
            engine.sync(revision)
        finally:
            engine.sharing.release()
        self.shown |= {*new}

    def plan_fault(self, engine: HashTableEngine) -> None:
        """Let one of the next changes of the disk fail, or kill the program there, perhaps in the middle of a write."""
        left, kind = self.rng.choice([0, 1, 2, self.rng.randrange(24)]), self.rng.choice(["kill", "torn", "error"])
        self.fail_after(left, kind, engine)

    def fail_after(self, left: int, kind: str, engine: HashTableEngine) -> None:
        def on_call(name: str, path: str) -> int | None:
            nonlocal left
            if self.is_dead(engine):
                raise PowerLoss
            left -= name in MUTATING
            if left != -1 or name not in MUTATING:
                return None
            self.faults += 1
            self.check()
            if kind == "error":
                raise OSError(5, "simulated")
            words: Any = [engine.lock.words[at] for at in range(16)]
            engine.lock.words = words  # a dead program publishes nothing, whatever its handlers do
            if kind == "torn" and name == "write":
                return self.rng.randrange(600)
            raise PowerLoss

        self.disk.on_call = on_call

    def is_dead(self, engine: HashTableEngine) -> bool:
        return isinstance(engine.lock.words, list)

    def kill(self, number: int) -> None:
        if (engine := self.engines[number]) is not None:
            engine.lock.release()

    def check(self, times: int = 1) -> None:
        """Open the store as a server would after a power loss now."""
        shown = frozenset(self.shown)
        for _ in range(times):
            disk = self.disk.crashed(self.rng)
            if self._judged.has(disk, shown):
                continue
            with self._judged.adding(disk, shown):
                found = keys(as_server(self.folder, files=disk, clock=ManualClock()))
                assert shown <= found, "a commit was lost"
                counts = Counter(key.partition("-")[0] for key in found if key[0] == "b")
                assert set(counts.values()) <= {BULK_KEYS}, "a bulk commit is there in part"


@pytest.mark.guarantee("shared-folders")
@pytest.mark.long
@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 30))])
def test_kills_failures_and_power_losses(seed: int, tmp_path: Path) -> None:
    programs = Programs(tmp_path / "store", seed)
    programs.run(150)
    assert programs.faults > 3 and len(programs.shown) > 20


def take_over(programs: Programs, heir: HashTableEngine) -> None:
    """Go on after a killed writer. The power may fail before each change of the disk."""
    programs.disk.on_call = lambda name, _: programs.check(times=4) if name in MUTATING else None
    heir.sharing.hold()
    heir.sharing.release()
    programs.shown = keys(heir)
    programs.check(times=8)
    programs.commit(heir)
    heir.checkpoint()
    programs.commit(heir)


def read_alone(programs: Programs, heir: HashTableEngine) -> None:
    heir.lock.release()
    programs.engines[1] = reader = programs.join(3)
    programs.shown = keys(reader)


def leave(programs: Programs, heir: HashTableEngine) -> None:
    """Close the last program, which removes the files that the killed one has left."""
    programs.disk.on_call = lambda name, _: programs.check(times=4) if name in MUTATING else None
    heir.close_now()


def read_beside(programs: Programs, heir: HashTableEngine) -> None:
    """Read without the right to repair. The repair must then keep exactly what was shown."""
    reader = programs.join(3)
    try:
        reader.sharing.follow()
        programs.shown = keys(reader)
        programs.check(times=8)
        heir.sharing.follow()
        reader.sharing.follow()
        assert keys(heir) == keys(reader) == programs.shown
    finally:
        reader.lock.release()


def make_room(programs: Programs, heir: HashTableEngine) -> None:
    programs.disk.on_call = lambda name, _: programs.check(times=4) if name in MUTATING else None
    with heir.runner._access.changing(saves=False, waits=True):
        heir._saver.make_room()


AFTERWARDS = (take_over, read_alone, read_beside, leave, make_room)


@pytest.mark.guarantee("atomicity")
@pytest.mark.parametrize(
    "afterwards", [pytest.param(each, marks=() if each is read_alone else pytest.mark.long) for each in AFTERWARDS]
)
@pytest.mark.parametrize("is_bulk", [False, pytest.param(True, marks=pytest.mark.long)], ids=["checkpoint", "bulk"])
def test_a_writer_is_killed_at_each_change_of_the_disk(afterwards: Any, is_bulk: bool) -> None:
    for left in itertools.count():
        with tempfile.TemporaryDirectory() as folder:
            programs = Programs(Path(folder, "store"), left)
            first = programs.engines[0]
            assert first is not None
            programs.engines[1] = heir = programs.join(1)
            try:
                programs.commit(first)
                programs.fail_after(left, "kill", first)
                try:
                    programs.commit(first)
                    programs.commit_bulk(first) if is_bulk else first.checkpoint()
                except (PowerLoss, base.EngineError):
                    assert programs.faults, "it failed without a fault"
                if not programs.faults:
                    break
                programs.kill(0)
                programs.disk.heal()
                afterwards(programs, heir)
                programs.check(times=8)
            finally:
                programs.kill(0)
                programs.kill(1)
    assert left > 15


def test_the_last_program_syncs_the_folder_before_it_removes_files() -> None:
    """A killed program may have replaced MANIFEST without a sync, and the older one needs these files."""
    with tempfile.TemporaryDirectory() as folder:
        programs = Programs(Path(folder, "store"), 0)
        first, heir = programs.engines[0], programs.join(1)
        programs.commit(first)
        first.checkpoint()
        programs.kill(0)
        programs.disk.create(f"{programs.folder}/log-00000001.kvl").close()  # MANIFEST no longer lists it
        calls = []
        programs.disk.on_call = lambda name, _: calls.append(name)
        heir.close_now()
    assert "sync_folder" in calls[: calls.index("remove")]


def test_the_folder_is_synced_before_abandoned_layers_are_removed() -> None:
    """A power loss could otherwise bring back an older MANIFEST that lists them."""
    with tempfile.TemporaryDirectory() as folder:
        programs = Programs(Path(folder, "store"), 0)
        first = programs.engines[0]
        programs.commit(first)
        first.checkpoint()
        layer = first.sharing._following.saver.stack.layers[0].path
        programs.disk.create(layer.replace("layer-0", "layer-9")).close()
        newcomer = programs.join(1)
        calls = []
        programs.disk.on_call = lambda name, _: calls.append(name)
        newcomer.tick()
        programs.disk.heal()
        newcomer.close_now()
        first.close_now()
    assert "sync_folder" in calls[: calls.index("remove")]


def test_a_program_that_joins_after_a_checkpoint_continues_the_checksums(tmp_path: Path) -> None:
    programs = Programs(tmp_path / "store", 0)
    first = programs.engines[0]
    assert first is not None
    programs.commit(first)
    first.checkpoint()
    store, second = first._store, programs.join(1)
    programs.commit(second)
    first.sharing.follow()
    assert first._store is store and keys(first) == programs.shown
    first.close_now()
    second.close_now()


@pytest.mark.parametrize("installed", range(3))
def test_a_program_is_interrupted_while_it_swaps_its_parts(tmp_path: Path, installed: int) -> None:
    programs = Programs(tmp_path / "store", 0)
    first = programs.engines[0]
    second = programs.join(1)
    programs.commit_bulk(second)  # the first program cannot follow the log past it

    def interrupt(saver: object) -> None:
        installers.remove(interrupt)
        raise KeyboardInterrupt

    installers = first.sharing._following.on_reload
    installers.insert(installed, interrupt)
    with pytest.raises(KeyboardInterrupt):
        first.sharing.follow()
    programs.commit(first)
    second.sharing.follow()
    assert keys(first) == keys(second) == programs.shown
    first.close_now()
    second.close_now()


def _publish_unsynced(sharing: Sharing) -> None:
    sharing._following.wal.log.flush(sync=False)
    sharing._following.publish_end()


@pytest.mark.parametrize(
    ("name", "fault"),
    [("publish", _publish_unsynced), ("_repair", lambda _: None), ("apply_published", lambda _: None)],
)
@pytest.mark.long
def test_planted_faults_are_caught(name: str, fault: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Sharing, name, fault)
    with pytest.raises((AssertionError, base.Corrupted)):
        for seed in range(30):
            Programs(tmp_path / str(seed), seed).run(150)
