"""Upkeep is in proportion to the change: files are bounded, and merges take only those that need it."""

from __future__ import annotations

import os
import random
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from kvql_server.engines.base import SYSTEM_NAMESPACE, Delete, Put
from kvql_server.engines.hashtable.lsm import level_map_edits, output
from kvql_server.engines.hashtable.lsm.file import GONE
from kvql_server.engines.hashtable.lsm.stack import merged, sources_of
from kvql_server.frontends.local import removed_file_cleanup
from kvql_server.system.clock import ManualClock
from kvql_server.tools.verify.check_store import examine

import kvql
from tests.folders import add_layer, as_program, merge, save
from tests.hash_tables import commit
from tests.openers import both_ways, seeds
from tests.repetitions import enough
from tests.server.engines.fake_disk import Disk
from tests.server.engines.hashtable.lsm.small_disk import SmallDisk
from tests.server.engines.hashtable.lsm.test_layers import pairs
from tests.server.engines.layers import tiny_layers
from tests.servers import wait_until

FILE_BYTES = 64 << 10
HOUR_S = 3600
KEYS = [f"k{n:04}" for n in range(2000)]


@pytest.fixture(autouse=True)
def _small_files(monkeypatch):
    monkeypatch.setattr(output, "FILE_BYTES", FILE_BYTES)


class Aging:
    """A store on a simulated disk, with an hour's history."""

    def __init__(self, open_folder, keys=KEYS):
        self.disk, self.clock, self._open_folder = Disk(), ManualClock(), open_folder
        self.open()
        self.change(Put(SYSTEM_NAMESPACE, "user", "ann"), *[Put("a", key, f"first {key}".ljust(400)) for key in keys])

    def open(self):
        self.engine = self._open_folder("/store", files=self.disk, clock=self.clock)
        self.engine.keep_history("a", HOUR_S * 10**6, 1 << 30)

    def change(self, *writes):
        commit(self.engine, *writes)
        add_layer(self.engine)

    def settle(self):
        assert any(not merge(self.engine) for _ in range(200)), "merging never ends"

    def wait(self, seconds):
        self.clock.advance(seconds)
        for _ in range(12):
            self.clock.advance(1)
            self.engine.tick()

    @property
    def layers(self):
        return {path: len(inode.data) for path, inode in self.disk.names_now.items() if path.endswith(".kvt")}

    def written_since(self, layers):
        return sum(size for path, size in self.layers.items() if path not in layers)

    def contains(self, text):
        return any(text.encode() in inode.data for inode in self.disk.names_now.values())


@both_ways
def test_layers_are_bounded_and_the_catalog_is_apart(open_folder):
    store = Aging(open_folder)
    for _ in range(2):
        assert len(store.layers) > 10 and max(store.layers.values()) < 1.5 * FILE_BYTES
        assert all(len(usage.namespaces) == 1 for usage in store.engine._saver.stack.usage.values())
        store.engine.checkpoint()


@pytest.mark.parametrize("count", [60, 100, 260])
def test_a_small_namespace_joins_no_large_layer(count):
    store = Aging(as_program, [])
    store.change(*[Put("a", key, "x" * 400) for key in KEYS[:count]], Put("b", "counter", 1))
    [layer] = [layer for layer, usage in store.engine._saver.stack.usage.items() if "b" in usage.namespaces]
    assert layer.size < FILE_BYTES // 3


@pytest.mark.guarantee("erasure")
@both_ways
def test_erasure_rewrites_only_the_layers_with_ended_values(open_folder):
    store = Aging(open_folder)
    store.change(Put("a", "k0010", "new"), Delete("a", "k1900"))
    before = store.layers
    store.wait(HOUR_S // 2)
    assert store.layers == before
    store.wait(HOUR_S // 2)
    assert not store.contains("first k0010") and not store.contains("k1900")
    assert 0 < store.written_since(before) < 3 * FILE_BYTES


@both_ways
def test_a_layer_is_rewritten_once_in_a_period(open_folder):
    store = Aging(open_folder)
    large = set()
    for key in KEYS[:24]:
        store.change(Put("a", key, "new"))
        store.wait(300)
        large.add(store.engine._saver.stack.parts("a")[-1].slice_of("k0050").layer.name)
    assert len(large) == 3


def test_a_value_that_a_merge_has_moved_leaves_its_old_layer_too():
    store = Aging(as_program, KEYS[:200])
    store.change(Put("a", "k0001", "new"))
    store.change(Put("a", "k0001x", "moved secret"), Put("a", "k0198x", "stays"))
    store.wait(HOUR_S)
    assert store.engine._saver.stack.parts("a")[0].slices[0].first == "k0198x"
    store.change(Delete("a", "k0001x"))
    store.wait(HOUR_S)
    assert not store.contains("moved secret")


def test_closing_erases_what_has_ended_since_an_erasure_began():
    store = Aging(as_program)
    store.change(*[Put("a", key, "new") for key in KEYS[:1000:100]])
    store.clock.advance(HOUR_S)
    store.engine.tick()
    assert store.engine._saver.is_erasing
    commit(store.engine, Put("a", "k1900", "new"))
    store.clock.advance(2 * HOUR_S)
    store.engine.close_now()
    assert not store.contains("first k1900")


@pytest.mark.guarantee("erasure")
def test_steps_are_bounded_and_keep_up_with_scattered_changes():
    store, rng = Aging(as_program), random.Random(0)
    size, written = sum(store.layers.values()), 0
    for _ in range(60):
        commit(store.engine, *[Put("a", key, "x" * 400) for key in rng.sample(KEYS, 40)])
        save(store.engine)
        has_more = True
        while has_more:
            before = store.layers
            has_more = merge(store.engine)
            assert store.written_since(before) < 1.6 * FILE_BYTES
            written += store.written_since(before)
        assert store.engine._saver.stack.depth < 9 and sum(store.layers.values()) < 1.6 * size
    assert written < 8 * 60 * 40 * 400


@both_ways
def test_a_scan_does_not_pass_over_a_deleted_range(open_folder):
    store = Aging(open_folder)
    before = store.layers
    store.change(*[Delete("a", key) for key in KEYS[:1950]])
    keys, entries, _ = merged(sources_of(store.engine._saver.stack.parts("a")), "", None, 1)
    assert keys[0] == "k1950" and GONE not in entries
    assert store.written_since(before) < 2000 and len(store.layers) < 5


def test_many_namespaces_and_many_saves_need_few_files(monkeypatch):
    monkeypatch.setattr(output, "FILE_BYTES", 2 << 20)
    store = Aging(as_program, [])
    store.change(*[Put(f"n{n}", "k", n) for n in range(500)])
    assert len(store.layers) < 5
    for n in range(20):
        store.change(Put(f"n{n}", "later", n))
    assert len(store.layers) < 12


def age_and_compare(open_folder=as_program, seed=0, rounds=60):
    """Values and removed keys must leave the files in time, whichever merges have moved them."""
    rng, store = random.Random(seed), Aging(open_folder, [])
    model, ended = {}, []
    for number in range(rounds):
        first = rng.randrange(len(model) + 1)
        olds = rng.choice([sorted(model)[first : first + 20], rng.sample(sorted(model), min(len(model), 4))])
        removed = olds if rng.random() < 0.4 else []
        new = [f"key{rng.randrange(10**9):09}" for _ in range(rng.choice([0, 2, 20]))]
        ended += [(store.clock.now(), text) for text in (*map(model.pop, olds), *removed)]
        changed = {key: f"value {number} {key[3:]}" for key in olds + new if key not in removed}
        model |= changed
        store.change(*[Delete("a", key) for key in removed], *[Put("a", *pair) for pair in changed.items()])
        store.clock.advance(rng.choice([1, 1, 400, 1200]))
        if rng.random() < 0.3:
            store.wait(0)
            while store.engine._saver.merger.is_erasing:
                store.engine.tick()
            store.engine.close_now()
            due = store.clock.now() - (HOUR_S + 320) * 10**6
            assert not [text for time, text in ended if time < due and store.contains(text)]
            store.open()
        assert [(key, pair.value) for key, pair in pairs(store.engine)] == sorted(model.items())
    store.settle()
    store.engine.close_now()
    assert examine(store.disk, "/store").findings == []


@pytest.mark.guarantee("erasure")
@pytest.mark.long
@seeds(enough(2, soak=4), quick=0)
def test_merges_keep_the_pairs_and_the_deadlines(open_folder, seed, monkeypatch):
    tiny_layers(monkeypatch)
    assert level_map_edits.GAP_KEYS < 20
    age_and_compare(open_folder, seed)


def fill(folder):
    with kvql.connect(folder, autocommit=True) as con:
        con.executemany("PUT ? ?", [(key, bytes(FILE_BYTES)) for key in KEYS[:100]])


@pytest.mark.long
def test_no_statement_waits_for_much_upkeep(tmp_path, monkeypatch):
    monkeypatch.setattr(output, "FILE_BYTES", 2 << 20)
    fill(tmp_path)
    disk, rng = SmallDisk(tmp_path, 1 << 40, monkeypatch.setattr), random.Random(0)
    with kvql.connect(tmp_path, autocommit=True) as con:
        for _ in range(300):
            con.execute("UPSERT ? ?", [rng.choice(KEYS[:100]), rng.randbytes(FILE_BYTES)])
            assert disk.written < 4_000_000
            disk.written = 0
    assert disk.written < 4_000_000
    assert sum(path.stat().st_size for path in tmp_path.glob("*.kvt")) < 160 * FILE_BYTES


@pytest.mark.long
def test_a_close_shares_its_upkeep_between_layers_and_history(tmp_path, monkeypatch):
    monkeypatch.setattr(output, "FILE_BYTES", 2 << 20)
    fill(tmp_path)
    disk = SmallDisk(tmp_path, 1 << 40, monkeypatch.setattr)
    for number in range(10):
        with kvql.connect(tmp_path, autocommit=True) as con:
            con.execute("BEGIN")
            for key in KEYS[:7]:
                con.execute("UPSERT ? ?", [key, bytes([number]) * FILE_BYTES])
            for at in range(20):
                con.execute("PUT ? ?", [f"new{number}_{at}", bytes(FILE_BYTES)])
            con.execute("COMMIT")
            disk.written = 0
        assert disk.written < 4_000_000


@pytest.mark.long
@pytest.mark.parametrize("way", ["executemany", "IMPORT", "script"])
def test_no_later_statement_waits_for_a_load(way, tmp_path, monkeypatch):
    monkeypatch.setattr(output, "FILE_BYTES", 2 << 20)
    rows = [(f"k{n}", "x" * 150) for n in range(30_000)]
    (tmp_path / "rows.csv").write_text("key,value\n" + "".join(f"{key},{value}\n" for key, value in rows))
    with kvql.connect(tmp_path / "store", autocommit=True, files=tmp_path) as con:
        if way == "executemany":
            con.executemany("PUT ? ?", rows)
        elif way == "IMPORT":
            con.execute("IMPORT FROM 'rows.csv' INTO main")
        else:
            con.executescript("SELECT 1; IMPORT FROM 'rows.csv' INTO main")
        disk = SmallDisk(tmp_path / "store", 1 << 40, monkeypatch.setattr)
        assert con.execute("COUNT").fetchall() == [(len(rows),)]
    assert disk.written < 2_000_000


@pytest.mark.parametrize("script", ["TRUNCATE main", "BEGIN; TRUNCATE main; COMMIT"])
def test_no_later_statement_waits_for_a_truncation(script, tmp_path, monkeypatch):
    monkeypatch.setattr(output, "FILE_BYTES", 2 << 20)
    fill(tmp_path)
    with kvql.connect(tmp_path, autocommit=True) as con:
        revision = con.execute("PUT k 1").revision
        con.executescript(script)
        disk = SmallDisk(tmp_path, 1 << 40, monkeypatch.setattr)
        assert con.execute(f"SELECT count(*) FROM main AS OF REVISION {revision}").fetchall() == [(101,)]
    assert disk.written < 100_000


def removed_layers(folder):
    targets = []
    for link in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            targets.append(os.readlink(link))
    return [target for target in targets if target.startswith(str(folder)) and target.endswith(".kvt (deleted)")]


@pytest.mark.guarantee("erasure")
@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.parametrize("read_only", [False, True])
def test_an_idle_program_closes_removed_layers(tmp_path, monkeypatch, read_only):
    monkeypatch.setattr(removed_file_cleanup, "LOOK_S", 0.01)
    fill(tmp_path)
    code = "import kvql, sys; kvql.connect(sys.argv[1], autocommit=True).executescript('UPSERT k0001 1; VACUUM')"
    with kvql.connect(tmp_path, read_only=read_only, autocommit=True) as con:
        con.execute("BEGIN")
        assert con.get("k0000") == bytes(FILE_BYTES)
        subprocess.run([sys.executable, "-c", code, tmp_path], check=True)
        assert removed_layers(tmp_path) and con.get("k0001") == bytes(FILE_BYTES)
        con.execute("ROLLBACK")
        wait_until(lambda: not removed_layers(tmp_path))
        assert con.get("k0001") == 1


@pytest.mark.long
def test_a_store_may_have_more_layers_than_the_soft_limit_of_open_files(tmp_path):
    fill(tmp_path)
    assert len(list(tmp_path.glob("*.kvt"))) > 64
    code = (
        "import kvql, sys; from resource import *; setrlimit(RLIMIT_NOFILE, (64, getrlimit(RLIMIT_NOFILE)[1]))\n"
        "assert kvql.connect(sys.argv[1]).get('k0099')"
    )
    subprocess.run([sys.executable, "-c", code, tmp_path], check=True)
