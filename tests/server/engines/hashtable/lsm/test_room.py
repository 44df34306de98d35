"""Upkeep never takes the disk space that writes need, and erasure that must wait is reported."""

from __future__ import annotations

import random
import re
import sys
from contextlib import nullcontext

import msgspec
import pytest
from click.testing import CliRunner
from kvql_server.engines import base, opening
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsFiles, OsReader
from kvql_server.engines.hashtable.lsm.file import Directory, Section
from kvql_server.engines.hashtable.lsm.stack import Stack, stored_pages
from kvql_server.engines.hashtable.lsm.writer import Writer
from kvql_server.engines.hashtable.persistence import room
from kvql_server.frontends import local
from kvql_server.system.clock import ManualClock
from kvql_server.tools import commands

import kvql
from kvql.support.stepping import step
from tests.folders import save
from tests.server.engines.hashtable.lsm import small_disk
from tests.server.engines.hashtable.lsm.small_disk import SmallDisk
from tests.servers import Server, wait_until

pytestmark = pytest.mark.usefixtures("without_syncs")

MIB = 1 << 20
VALUE = bytes(MIB // 8)
SECRET = "a value that must go"


def make_old(folder):
    """Put all pairs of a closed store into one layer, as releases up to format 10 did."""
    files, path = OsFiles(), str(folder)
    found = manifest.read(files, path)
    stack = Stack.open(files, path, found)
    writer = Writer.create(files, path, found.epoch, found.store, stack.revision)
    sections = [Section(name, stack.totals(name), True, False, stack.revision, stack.time) for name in stack.sections]
    for section in sections:
        for page in stored_pages(stack.parts(section.namespace)):
            writer.add_pairs(section, *page)
        writer.end_part(section)
    writer.finish(Directory(0, stack.revision, stack.time, stack.expired, sections))
    writer.file.close()
    layers = (manifest.Layer(writer.name, stack.revision),)
    manifest.write(files, path, msgspec.structs.replace(found, format=10, layers=layers, history=None))
    room.remove_unneeded(files, path)


class HalfFull:
    """A store of an older format that fills 55 % of its disk. The history of one replaced value has ended."""

    def __init__(self, folder, kind, disk):
        self.folder, self.kind, self.disk, self.clock = folder, kind, disk, ManualClock()
        self.keys = []
        self.open()
        self.commit(base.Put("small", "a", SECRET))
        self.add(88)
        self.engine.checkpoint()
        self.engine.close_now()
        make_old(folder)
        self.open()
        self.commit(base.Put("small", "a", "new"))
        save(self.engine)
        self.clock.advance(7200)
        disk.size, disk.peak, disk.written = 20 * MIB, 0, 0

    def open(self):
        if self.kind == "server":
            self.engine = opening.in_folder(str(self.folder), self.clock)
        else:
            self.engine = opening.beside_others(str(self.folder), self.clock, read_only=False, wait_s=1)

    def commit(self, *writes):
        with nullcontext() if self.kind == "server" else self.engine.sharing.writing():
            step(self.engine.commit_many([base.Transaction((), writes)]))
            self.engine.flush()

    def add(self, count):
        keys = [f"k{len(self.keys) + n}" for n in range(count)]
        self.commit(*[base.Put("large", key, VALUE) for key in keys])
        self.keys += keys

    def tend(self, rounds=10):
        for _ in range(rounds):
            self.clock.advance(11)
            self.engine.tick()
            self.engine._store.threads.finish()

    def convert(self):
        size, self.disk.size = self.disk.size, 100 * MIB
        self.tend(20)
        assert not has_secret(self.folder) and max(layer.size for layer in self.engine._saver.stack.layers) < 3 * MIB
        self.disk.size, self.disk.written = size, 0

    @property
    def manifest(self):
        return manifest.read(OsReader(), str(self.folder))

    @property
    def has_only_layers(self):
        return {path.name for path in self.folder.glob("*.kvt")} == {layer.file for layer in self.manifest.layers}


def has_secret(folder):
    data = b""
    for path in folder.glob("*.kv?"):
        try:
            data += path.read_bytes()
        except FileNotFoundError:
            return True  # a server is just replacing files
    return SECRET.encode() in data


def says_it_waits(folder):
    shown = CliRunner().invoke(commands.status, [str(folder)])
    assert shown.exit_code == 0, shown.output
    return "erasure:    waiting for disk space" in shown.output


@pytest.fixture(params=["program", "server"])
def half(request, tmp_path, monkeypatch):
    """Afterwards, the store must be sound and have all confirmed pairs."""
    made = HalfFull(tmp_path, request.param, SmallDisk(tmp_path, 100 * MIB, monkeypatch.setattr))
    yield made
    made.engine.close_now()
    assert CliRunner().invoke(commands.verify, [str(tmp_path)]).exit_code == 0
    made.open()
    assert made.engine.size("large")[0] == len(made.keys)
    made.engine.close_now()


@pytest.mark.guarantee("full-disk")
@pytest.mark.long
def test_erasure_waits_for_room_and_writes_go_on(half, caplog):
    saved = half.manifest.revision
    for _ in range(12):
        half.add(1)
        half.tend(3)
    assert half.disk.written < 6 * MIB and half.disk.peak < 17 * MIB
    assert half.manifest.revision > saved, "the other upkeep has stopped"
    assert has_secret(half.folder) and says_it_waits(half.folder) and half.engine.status()["erasure_waits"]
    assert caplog.text.count("erasure is waiting for disk space") == 1
    assert re.search(r"older format: converting them requires \d MiB more disk space", caplog.text)
    half.disk.size = 40 * MIB
    half.tend(20)
    assert not (has_secret(half.folder) or says_it_waits(half.folder) or half.engine.status()["erasure_waits"])


@pytest.mark.long
def test_a_conversion_does_not_begin_beyond_a_quota(half):
    half.disk.is_quota = True
    half.tend(20)
    assert half.disk.written < MIB and half.disk.used < 13 * MIB
    assert half.has_only_layers and says_it_waits(half.folder)
    half.disk.size = 40 * MIB
    half.tend(30)
    assert not (has_secret(half.folder) or says_it_waits(half.folder))


@pytest.mark.long
def test_a_failed_step_removes_its_files(half):
    half.convert()
    half.commit(base.Put("large", "k50", VALUE))
    save(half.engine)
    half.clock.advance(7200)
    half.disk.is_quota, half.disk.size = True, half.disk.used + MIB // 2
    half.tend(3)
    assert half.has_only_layers and says_it_waits(half.folder)
    half.disk.size = 20 * MIB
    half.tend()
    assert not says_it_waits(half.folder)


@pytest.mark.guarantee("full-disk")
@pytest.mark.long
def test_scattered_changes_go_on_in_a_store_that_fills_most_of_its_disk(half):
    half.convert()
    half.disk.size = 200 * MIB
    half.add(424)
    half.engine.checkpoint()
    half.disk.size = len(half.keys) * len(VALUE) * 5 // 4
    rng = random.Random(0)
    for _ in range(24):
        half.commit(*[base.Put("large", key, VALUE) for key in rng.sample(half.keys, 6)])
        half.tend(4)
    assert not says_it_waits(half.folder)


@pytest.mark.long
def test_history_leaves_room_for_merges(half):
    half.convert()
    half.engine.keep_history("large", 10**12, 1 << 30)
    rng = random.Random(0)
    for _ in range(40):
        half.commit(*[base.Put("large", key, rng.randbytes(len(VALUE))) for key in rng.sample(half.keys, 4)])
        half.tend(4)
    assert half.engine._saver.stack.bytes < 14 * MIB


@pytest.mark.guarantee("full-disk")
def test_a_store_that_an_interrupted_merge_has_filled_opens(half, monkeypatch):
    monkeypatch.setattr(half.engine.runner, "before_close", lambda: None)
    half.engine.close_now()
    (half.folder / f"layer-{1:016}-00000000.kvt").write_bytes(bytes(5 * MIB))
    half.disk.size = half.disk.used
    half.open()
    half.add(1)
    assert half.has_only_layers


def test_erasure_needs_room_only_for_what_stays(half):
    half.engine.keep_history("large", 0, 0)
    half.commit(*[base.Delete("large", half.keys.pop()) for _ in range(70)])
    half.tend()
    assert not has_secret(half.folder) and half.disk.used < 5 * MIB


@pytest.mark.parametrize(
    "change",
    ["SELECT 1", "UPDATE t SET n = n + 1", "DELETE FROM t WHERE id % 4 > 0", "UPDATE t SET note = ''", "TRUNCATE t"],
)
@pytest.mark.parametrize("history", ["0s", "1h"])
def test_the_estimate_is_near_the_size_and_not_far_above(change, history, tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, n int, note text)")
        con.execute("CREATE INDEX ON t (n)")
        con.execute(f"ALTER NAMESPACE t SET (history = '{history}')")
        con.execute("INSERT INTO t SELECT i, i, repeat('x', i % 900) FROM generate_series(1, 1200) i")
        con.execute("VACUUM")
        con.execute(change)
        engine = local._open[str(tmp_path.resolve())].engine
        engine.runner._save_and_merge(0)
        needed = [usage.live for usage in engine._saver.stack.usage.values()]
        con.execute("VACUUM")
    size = sum(path.stat().st_size for path in tmp_path.glob("*.kvt"))
    assert 0.6 * size - 2000 < sum(needed)
    assert max(needed) < 1.2 * size + 50_000, "VACUUM asks for the room of its largest layer"


def fill(folder):
    with kvql.connect(folder, autocommit=True) as con:
        for name in ("large", "one", "two"):
            con.execute(f"CREATE NAMESPACE {name}")
            con.execute(f"INSERT INTO {name} VALUES ('a', ?)", ["" if name == "large" else SECRET])
        con.executemany("INSERT INTO large VALUES (?, ?)", [(f"k{n}", VALUE) for n in range(88)])
        con.execute("VACUUM")
    make_old(folder)


def purge_without_room(con):
    for script in ("DROP NAMESPACE one PURGE", "BEGIN; DROP NAMESPACE two PURGE; COMMIT", "VACUUM"):
        with pytest.raises(kvql.Error, match="MiB more disk space") as refusal:
            for statement in script.split(";"):
                con.execute(statement)
        assert refusal.value.sqlstate == "53100"
    assert ("erasure_waits", None, None, 1) in con.execute("SHOW STATUS").fetchall()


@pytest.mark.long
def test_programs_on_a_half_full_disk(tmp_path, monkeypatch):
    fill(tmp_path)
    disk = SmallDisk(tmp_path, 20 * MIB, monkeypatch.setattr)
    with kvql.connect(tmp_path, autocommit=True) as con:
        purge_without_room(con)
    for n in range(3):
        with kvql.connect(tmp_path, autocommit=True) as con:
            con.execute("INSERT INTO large VALUES (?, ?)", [f"new{n}", VALUE])
    assert has_secret(tmp_path) and says_it_waits(tmp_path) and disk.written < 3 * MIB
    disk.size = 40 * MIB
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert con.execute("COUNT FROM large").fetchall() == [(92,)]
    assert not (has_secret(tmp_path) or says_it_waits(tmp_path))


@pytest.mark.guarantee("erasure")
@pytest.mark.long
def test_a_server_on_a_half_full_disk(tmp_path):
    prefix = (sys.executable, "-m", small_disk.__name__, str(tmp_path / "data"), str(40 * MIB))
    server = Server(tmp_path, prefix=prefix, arguments=("--checkpoint-interval", "0.2"))
    fill(server.data)
    (ballast := server.data / "ballast").write_bytes(bytes(18 * MIB))
    try:
        with server.start().connect() as con:
            purge_without_room(con)
        assert server.stop() == 0
        with server.start().connect() as con:
            wait_until(lambda: "erasure is waiting for disk space" in server.logs[1].read_text())
            for n in range(24):
                con.execute("INSERT INTO large VALUES (?, ?)", [f"new{n}", VALUE])
            assert has_secret(server.data) and says_it_waits(server.data)
            ballast.unlink()
            wait_until(lambda: not (has_secret(server.data) or says_it_waits(server.data)))
            assert con.execute("COUNT FROM large").fetchall() == [(113,)]
            con.execute("DROP NAMESPACE large PURGE")
    finally:
        server.stop()
