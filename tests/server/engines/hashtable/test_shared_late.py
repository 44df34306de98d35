"""Programs with ``sync="interval"`` share a folder with durable ones, under the faults of ``test_shared``."""

import tempfile
from pathlib import Path

import pytest
from kvql_server.engines import base, formats
from kvql_server.engines.disk.program_lock import DIRTY, UNSURE
from kvql_server.engines.hashtable import assembly
from kvql_server.engines.hashtable.multiprocess import following
from kvql_server.engines.hashtable.multiprocess.late_syncs import LateSyncs
from kvql_server.engines.hashtable.wal import WriteAheadLog
from kvql_server.system.clock import ManualClock

from tests.folders import as_server
from tests.hash_tables import step
from tests.repetitions import enough
from tests.server.engines.hashtable.test_shared import Programs, _quiet, keys  # noqa: F401 - a fixture

LATE = (0, 1)


@pytest.fixture(autouse=True)
def _without_timers(monkeypatch):
    monkeypatch.setattr(LateSyncs, "_start", lambda syncs: True)


class Mixed(Programs):
    """No kill may lose what is ``shown``. No power loss may lose what is ``durable``, or use a revision again."""

    def __init__(self, folder, seed):
        super().__init__(folder, seed)
        self.durable = set()
        self.revision = 0
        self.losses = 0

    def join(self, number):
        sync = "interval" if number in LATE else "always"
        return assembly.for_program(self.folder, ManualClock(), files=self.disk, read_only=number == 3, sync=sync)

    def step(self, number):
        if self.rng.random() < 0.5:
            number = self.rng.choice(LATE)
        before = set(self.shown)
        super().step(number)
        engine = self.engines[number]
        if engine is None or engine.failed or self.is_dead(engine):
            self.kill(number)
            self.engines[number] = None
            return
        self.revision = max(self.revision, engine._store.revision)
        if number not in LATE:
            # Linux reports a failed sync to each program that has the file open; the simulated disk only to the first
            if not engine.lock.words[UNSURE] and engine.lock.words[DIRTY] <= 0:
                self.durable |= keys(engine) & self.shown
        elif self.shown != before and self.rng.random() < 0.3:
            self.let_the_interval_pass(number)

    def let_the_interval_pass(self, number):
        engine = self.engines[number]
        self.commit(engine)
        if self.rng.random() < 0.3:
            self.disk.fail("sync", OSError(5, "simulated"))
        engine.sharing.late_syncs.sync()
        self.disk.heal()
        if engine.failed:
            self.kill(number)
            self.engines[number] = None
        else:
            self.durable |= keys(engine)

    def check(self, times=1):
        engine = as_server(self.folder, files=self.disk.crashed(self.rng), clock=ManualClock())
        assert self.durable <= keys(engine), "a commit was lost"
        assert engine._store.revision >= self.revision, "a revision would be used twice"
        self.losses += not self.shown <= keys(engine)


@pytest.mark.guarantee("durability")
@pytest.mark.long
def test_kills_failures_and_power_losses(tmp_path):
    losses = 0
    for seed in range(enough(4, soak=200)):
        programs = Mixed(tmp_path / str(seed), seed)
        programs.run(120)
        assert len(programs.durable) > 10
        losses += programs.losses
    assert losses > 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("owner", "name"),
    [(following, "_sync"), (following, "_ask_for_repair"), (WriteAheadLog, "_reserve_revisions"), (LateSyncs, "sync")],
)
def test_a_missing_step_is_caught(owner, name, tmp_path, monkeypatch):
    monkeypatch.setattr(owner, name, lambda *given: None)
    with pytest.raises((AssertionError, base.Corrupted), match=r"lost|twice|damaged"):
        for seed in range(30):
            Mixed(tmp_path / str(seed), seed).run(120)


def test_programs_share_one_reservation_and_sync_no_commit(tmp_path):
    programs = Mixed(tmp_path / "store", 0)
    programs.engines[1] = programs.join(1)
    programs.commit(programs.engines[0])
    calls = []
    programs.disk.on_call = lambda name, path: calls.append(name)
    for number in (1, 0, 1):
        programs.commit(programs.engines[number])
    assert (calls.count("write"), calls.count("sync")) == (3, 0)
    programs.run(0)


def test_it_is_refused_beside_an_older_release(tmp_path, monkeypatch):
    programs = Mixed(tmp_path / "store", 0)
    monkeypatch.setattr(formats, "FOLDER", formats.FOLDER + 1)
    with pytest.raises(base.Locked, match="a process of an older KVQL release has it open"):
        programs.join(1)
    programs.run(0)


def fail_the_late_sync(programs, engine):
    programs.disk.fail("sync", OSError(5, "simulated"))
    engine.sharing.late_syncs.sync()
    programs.disk.heal()


def test_a_commit_that_a_failed_sync_has_dropped_is_not_confirmed(tmp_path):
    programs = Mixed(tmp_path / "store", 0)
    engine = programs.engines[0]
    programs.commit(engine)
    engine.sharing.hold()
    [revision] = step(engine.commit_many([base.Transaction((), [base.Put("a", "new", 1)])]))
    engine.sync(revision)
    fail_the_late_sync(programs, engine)
    with pytest.raises(base.OutcomeUnknown, match="simulated"):
        engine.sharing.release()
    programs.run(0)


def test_nothing_is_written_behind_commits_that_the_system_has_dropped(tmp_path):
    programs = Mixed(tmp_path / "store", 0)
    first = programs.engines[0]
    second = programs.engines[1] = programs.join(1)
    for _ in range(5):
        programs.commit(first)
    second.sharing.follow()
    fail_the_late_sync(programs, first)
    [inode] = [inode for path, inode in programs.disk.names_now.items() if path.endswith(".kvl")]
    inode.data[512:1024] = bytes(512)  # an unwritten page counts as clean, so it can leave the memory
    with pytest.raises(base.Corrupted, match="close all processes"):
        programs.commit(second)
    programs.check()
    programs.run(0)


def test_the_interval_and_a_durable_reader_each_sync():
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(LateSyncs, "_start", lambda syncs: True)  # ``mutants`` calls this test without fixtures
        programs = Mixed(Path(folder, "store"), 0)
        late = programs.engines[0]
        programs.engines[2] = durable = programs.join(2)
        try:
            for make_durable in (late.sharing.late_syncs.sync, durable.sharing.follow):
                programs.commit(late)
                make_durable()
                programs.durable = keys(late)
                for _ in range(8):
                    programs.check()
        finally:
            programs.run(0)
