"""Among small writes, a program spreads each step of merging over many statements."""

import errno
import random

import pytest
from kvql_server.engines.disk import held_files
from kvql_server.engines.hashtable import assembly
from kvql_server.engines.hashtable.maintenance import rules
from kvql_server.engines.hashtable.persistence import gradual, merges
from kvql_server.frontends import local
from kvql_server.system.clock import SystemClock

import kvql


class Writer:
    def __init__(self, store, folder):
        self.store = store
        self.folder = folder
        self.engine = local._open[str(folder)].engine
        self.model = {}
        self.rng = random.Random(1)

    @property
    def step(self):
        return self.engine._saver.gradual

    def write(self):
        key = f"k{self.rng.randrange(1000)}"
        self.store[key] = self.model[key] = self.rng.randbytes(100).hex()

    def write_until(self, is_done):
        for count in range(3000):
            if is_done():
                return count
            self.write()
        pytest.fail("it did not happen")

    def stop_in_a_step(self):
        self.write_until(lambda: self.step is not None and self.step.files._files and self.step.layers is None)

    def layers(self):
        return set(self.folder.glob("*.kvt"))


@pytest.fixture
def writer(tmp_path, monkeypatch):
    monkeypatch.setattr(gradual, "PAUSE_S", 0)
    monkeypatch.setattr(rules, "PROGRAM", rules.Limits(commits=256, bytes=1 << 20))
    with kvql.open(tmp_path, sync="interval") as store:
        writer = Writer(store, tmp_path)
        yield writer
    with kvql.open(tmp_path) as store:
        assert store == writer.model


def test_no_statement_makes_a_whole_step(writer, monkeypatch):
    writer.write_until(writer.layers)
    with monkeypatch.context() as patch:
        patch.setattr(merges, "step", lambda *given: pytest.fail("a whole step"))
        writer.stop_in_a_step()
        before = writer.layers()
        assert writer.write_until(lambda: writer.layers() != before) > 2
    assert before - writer.layers() and writer.step is None


def test_an_idle_program_keeps_nobody_from_rewriting_the_files(writer):
    writer.stop_in_a_step()
    other = assembly.for_program(str(writer.folder), SystemClock())
    other.checkpoint()
    other.close_now()
    rewritten = writer.layers()
    writer.write_until(lambda: writer.step is None)
    assert writer.layers() == rewritten


def test_a_step_brings_no_purged_value_back(writer):
    writer.store["ann"] = "a secret"
    writer.stop_in_a_step()
    with kvql.connect(writer.folder, sync="interval", autocommit=True) as connection:
        connection.execute("PURGE FROM main WHERE key = 'ann'")
    writer.write_until(lambda: writer.step is None)
    assert not any(b"a secret" in path.read_bytes() for path in writer.folder.iterdir())


def test_a_full_disk_fails_only_the_step(writer, monkeypatch):
    def refuse(*given):
        raise OSError(errno.ENOSPC, "No space left on device")

    writer.stop_in_a_step()
    before = writer.layers()
    monkeypatch.setattr(held_files, "write_all", refuse)
    writer.write_until(lambda: writer.step is None)
    assert writer.layers() == before
