"""The history of a folder in its own files: what a question reads, the budget, a full disk, damage and erasure."""

from __future__ import annotations

import errno
import logging
import random
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines import base, opening
from kvql_server.engines.base import Clear, Delete, Put, Transaction
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsFile, OsFiles, OsReader
from kvql_server.engines.hashtable.history_archive import draft, keeper
from kvql_server.system.clock import ManualClock
from kvql_server.tools.store_repair.repair_plan import carry_out, plan
from kvql_server.tools.verify.check_store import examine

import kvql
from tests.folders import Opener, add_layer, as_program
from tests.hash_tables import commit, step
from tests.openers import both_ways
from tests.repetitions import enough
from tests.server.engines.hashtable.lsm.small_disk import SmallDisk
from tests.server.engines.history_conformance import changes_of, commits_of, difference, history_of, state_at
from tests.server.engines.layers import tiny_layers

HOUR = 3_600_000_000
MIB = 1 << 20


def opened(open_folder: Opener, folder: Path, clock: ManualClock, **limits: int) -> Any:
    engine = open_folder(folder, clock=clock)
    for name in ("a", "b"):
        engine.keep_history(name, HOUR, limits.get(name, base.BY_DISK))
    return engine


def oldest(engine: Any, namespace: str = "a") -> int:
    return step(engine.find_oldest(namespace))[0]


def history_bytes(folder: Path) -> bytes:
    return b"".join(path.read_bytes() for path in folder.glob("*.kvh"))


def tend(engine: Any, clock: ManualClock) -> None:
    for _ in range(4):
        clock.advance(1)
        engine.tick()


@pytest.fixture(autouse=True)
def _no_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    """These tests make hundreds of saves, and have no power loss."""
    monkeypatch.setattr(OsFile, "sync", lambda file: None)
    monkeypatch.setattr(OsFiles, "sync_folder", lambda files, folder: None)


@pytest.fixture
def read(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return a list that gets the length of each read of a file."""
    lengths, read_at = [], OsFile.read_at

    def counted(file: OsFile, length: int, offset: int) -> bytes:
        lengths.append(len(data := read_at(file, length, offset)))
        return data

    monkeypatch.setattr(OsFile, "read_at", counted)
    return lengths


@both_ways
def test_small_questions_read_little_of_a_long_history(open_folder: Opener, tmp_path: Path, read: list[int]) -> None:
    clock = ManualClock()
    engine = opened(open_folder, tmp_path, clock)
    first, then = commit(engine, Put("a", "k100x", 1)), clock.now()
    for n in range(20):
        clock.advance(1)
        commit(engine, *[Put("a", f"k{at}", f"{n:1000}") for at in range(400)])
    second = commit(engine, Put("a", "k100x", 2))
    add_layer(engine)
    engine.close_now()
    engine = opened(open_folder, tmp_path, clock)
    read.clear()
    assert oldest(engine) == 0 and step(engine.find_revision("a", then)) == first
    assert step(history_of(engine, "a", "k100x", "k100x\0")) == [("k100x", first, 1), ("k100x", second, 2)]
    with closing(engine.snapshot(first)) as snapshot:
        assert step(snapshot.get("a", "k100x")).value == 1
    assert step(commits_of(engine, second - 2, second)) == [(second, 0, 1, 0), (second - 1, 0, 400, 0)]
    assert step(changes_of(engine, 0, first)) == [("k100x", None, (1, first, 1))]
    assert sum(read) < len(history_bytes(tmp_path)) // 20
    engine.close_now()


@both_ways
@pytest.mark.parametrize("is_saved", [False, True])
def test_a_large_truncate_is_read_in_pages(
    open_folder: Opener, is_saved: bool, tmp_path: Path, read: list[int]
) -> None:
    clock = ManualClock()
    engine = opened(open_folder, tmp_path, clock)
    filled = commit(engine, *[Put("a", f"k{at:04}", f"{at:1000}") for at in range(4000)])
    add_layer(engine)
    engine.close_now()
    engine = opened(open_folder, tmp_path, clock)
    commit(engine, Clear("a"))
    if is_saved:
        add_layer(engine)
    read.clear()
    assert list(step(state_at(engine, filled, start="k0007", end="k0009"))) == ["k0007", "k0008"]
    changes = iter(step(anext(engine.watch("a", filled))).changes)
    assert next(changes).key == "k0000" and sum(read) < 1.5 * MIB
    assert [change.key for change in changes] == [f"k{at:04}" for at in range(1, 4000)]
    engine.close_now()


@both_ways
@pytest.mark.parametrize("seed", [0, *[pytest.param(seed, marks=pytest.mark.long) for seed in enough((), soak=(1, 2))]])
def test_hours_of_changes_are_kept_exactly_and_then_erased(
    open_folder: Opener, seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tiny_layers(monkeypatch)
    monkeypatch.setattr(draft, "SMALL_BYTES", 600)
    rng, clock = random.Random(seed), ManualClock()
    engine = opened(open_folder, tmp_path, clock)
    states: dict[int, Any] = {0: {}}
    times, replaced, last = {}, {}, 0
    for n in range(70):
        keys = ["hot", *rng.sample([f"k{at}" for at in range(40)], rng.choice([0, 1, 3, 30]))]
        writes = [
            Put("a", key, f"<{n} {key}>") if key == "hot" or rng.random() < 0.8 else Delete("a", key) for key in keys
        ]
        before, last = last, commit(engine, *[Clear("a")] * (rng.random() < 0.05), *writes, Put("b", "k", n))
        states[last], times[last] = step(state_at(engine, None)), clock.now()
        replaced |= {old[0]: clock.now() for _, old, _ in difference(states[before], states[last]) if old}
        if rng.random() < 0.5:
            add_layer(engine)
        if rng.random() < 0.1:
            engine.close_now()
            engine = opened(open_folder, tmp_path, clock)
        clock.advance(rng.choice([1, 60, 400]))
        tend(engine, clock)
        floor = max([0, *[revision for revision, time in times.items() if time <= clock.now() - HOUR]])
        assert oldest(engine) == floor
        after, until = sorted(rng.choices([revision for revision in states if revision >= floor], k=2))
        assert list(step(state_at(engine, after, order="reverse")).items()) == sorted(states[after].items())[::-1]
        assert step(changes_of(engine, after, until)) == difference(states[after], states[until])
        kept = {(key, one[1], one[0]) for at, state in states.items() if at >= floor for key, one in state.items()}
        assert [one for one in step(history_of(engine)) if one[2] != "deleted"] == sorted(kept)
        files = history_bytes(tmp_path)
        assert not [
            one for one, time in replaced.items() if time < clock.now() - HOUR - 305e6 and one.encode() in files
        ]
    engine.close_now()
    assert floor and not examine(OsReader(), str(tmp_path)).findings


def test_a_reader_goes_on_when_another_program_replaces_the_files(tmp_path: Path) -> None:
    clock = ManualClock()
    writer = opened(as_program, tmp_path, clock)
    first, _ = commit(writer, Put("a", "k", 0)), commit(writer, Put("a", "k", 1))
    add_layer(writer)
    reader, files = opened(as_program, tmp_path, clock), set(tmp_path.glob("*.kvh"))
    commit(writer, Put("a", "k", 2))
    add_layer(writer)
    assert files.isdisjoint(tmp_path.glob("*.kvh"))
    assert step(state_at(reader, first)) == {"k": (0, first, 1)}
    reader.close_now()
    writer.close_now()


def test_many_saves_of_many_namespaces_make_few_files(tmp_path: Path) -> None:
    engine = as_program(tmp_path)
    for n in range(20):
        step(engine.commit_many([Transaction((), [Put(f"n{at}", "k", f"{n:200}") for at in range(50)])]))
        add_layer(engine)
    assert len(list(tmp_path.glob("*.kvh"))) <= 5
    engine.close_now()


# ── space ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def churn(engine: Any, rounds: int, namespace: str = "a") -> int:
    """Make a quarter of a megabyte of history in each round, and return the last revision."""
    for n in range(rounds):
        revision = commit(engine, Put(namespace, "k", bytes([n]) * (MIB // 4)))
        add_layer(engine)
    return revision


@pytest.mark.guarantee("retention")
@both_ways
def test_a_busy_namespace_loses_its_own_history_first(
    open_folder: Opener, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(keeper, "BUDGET_BYTES", 4 * MIB)
    engine = opened(open_folder, tmp_path, ManualClock())
    engine.tick()
    churn(engine, 3, "b")
    last = churn(engine, 24)
    assert 0 == oldest(engine, "b") < oldest(engine) < last - 4
    assert len(history_bytes(tmp_path)) <= 4 * MIB
    assert caplog.text.count("the history of namespace a in") == 1 and "shortened for lack of space" in caplog.text
    engine.close_now()


def test_the_budget_counts_the_pairs_before_a_large_deletion(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keeper, "BUDGET_BYTES", 1)
    engine = opened(as_program, tmp_path, clock := ManualClock())
    filled = commit(engine, *[Put("a", f"k{at}", "x" * 1000) for at in range(100)])
    for writes in ([], [Delete("a", f"k{at}") for at in range(100)], [Put("a", "later", 1)], [Put("a", "later", 2)]):
        commit(engine, Put("b", "k", 1), *writes)
        add_layer(engine)
        tend(engine, clock)
    assert len(step(state_at(engine, filled))) == 100
    engine.close_now()


def test_a_limit_of_the_namespace_takes_the_place_of_the_budget(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keeper, "BUDGET_BYTES", 1)
    for _ in range(6):
        engine = opened(as_program, tmp_path, ManualClock(), a=3 * MIB)
        churn(engine, 3)
        engine.close_now()
    assert 2 * MIB < len(history_bytes(tmp_path)) <= 3 * MIB


@pytest.mark.guarantee("retention")
@both_ways
@pytest.mark.parametrize("is_quota", [False, pytest.param(True, marks=pytest.mark.long)])
def test_history_gives_way_before_a_write_fails(
    open_folder: Opener,
    is_quota: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    disk, clock = SmallDisk(tmp_path, 100 * MIB, monkeypatch.setattr), ManualClock()
    engine = opened(open_folder, tmp_path, clock)
    churn(engine, 3, "b")
    last = churn(engine, 60)
    engine.checkpoint()
    disk.size, disk.is_quota = disk.used, is_quota
    with caplog.at_level(logging.WARNING):
        for n in range(3):
            commit(engine, Put("c", f"k{n}", bytes(MIB)))
            tend(engine, clock)
    assert "is full, so the oldest history of namespace a is being removed early" in caplog.text
    assert 0 == oldest(engine, "b") < oldest(engine) < last
    engine.close_now()
    assert not examine(OsReader(), str(tmp_path)).findings


@both_ways
def test_a_store_opens_on_a_disk_that_its_history_has_filled(
    open_folder: Opener, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, clock = SmallDisk(tmp_path, 100 * MIB, monkeypatch.setattr), ManualClock()
    engine = opened(open_folder, tmp_path, clock)
    last = churn(engine, 40)
    engine.checkpoint()
    engine.close_now()
    disk.size = disk.used
    if open_folder is as_program:
        engine = opening.beside_others(str(tmp_path), clock, read_only=False, wait_s=1)
        assert oldest(engine) == 0, "reading needs no space"
        assert engine.sharing.allow_writes()
    else:
        engine = opened(open_folder, tmp_path, clock)
    assert not examine(OsReader(), str(tmp_path)).findings
    assert 0 < oldest(engine) < last
    with pytest.raises(base.Compacted):
        step(state_at(engine, 1))
    commit(engine, Put("a", "new", 1))
    engine.close_now()


def test_a_write_that_can_never_fit_costs_no_history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    SmallDisk(tmp_path, 12 * MIB, monkeypatch.setattr)
    engine = opened(as_program, tmp_path, ManualClock())
    churn(engine, 3)
    with pytest.raises(base.StoreFull):
        commit(engine, Put("a", "large", bytes(13 * MIB)))
    assert oldest(engine) == 0
    engine.close_now()


# ── damage ────────────────────────────────────────────────────────────────────────────────────────────────────────


def repaired(folder: Path) -> str:
    made = plan(OsReader(), examine(OsReader(), str(folder)))
    carry_out(OsFiles(), made)
    assert not examine(OsReader(), str(folder)).findings
    return "\n".join(made.said)


@pytest.mark.parametrize("damage", ["flipped", "cut", "missing"])
def test_damaged_history_is_reported_and_a_repair_drops_it(damage: str, tmp_path: Path) -> None:
    engine = opened(as_program, tmp_path, clock := ManualClock())
    last = churn(engine, 4)
    engine.close_now()
    volume = manifest.read(OsReader(), str(tmp_path)).history[0].volumes[0]
    data = (path := tmp_path / volume.file).read_bytes()
    path.write_bytes(data[:1000] if damage == "cut" else data[:1000] + b"!" + data[1001:])
    if damage == "missing":
        path.unlink()
    engine = opened(as_program, tmp_path, clock)
    present = step(state_at(engine, last))
    with pytest.raises(base.Corrupted, match=volume.file):
        step(history_of(engine))
    engine.close_now()
    assert f"the history of 'a' will begin at revision {volume.last}" in repaired(tmp_path)
    engine = opened(as_program, tmp_path, clock)
    assert oldest(engine) == volume.last and step(state_at(engine, last)) == present
    assert len(step(history_of(engine))) == last - volume.last + 1
    engine.close_now()


def test_a_lack_of_descriptors_loses_no_history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    engine = opened(as_program, tmp_path, clock := ManualClock())
    commit(engine, Put("a", "k", 1), Put("b", "k", 1))
    add_layer(engine)
    engine.keep_history("b", 1, base.BY_DISK)  # so the volume of the other namespace must leave their shared file
    clock.advance(600)
    files = type(engine._folder.files)
    open_file = files.open

    def refusing(self: Any, path: str) -> Any:
        if path.endswith(".kvh"):
            raise OSError(errno.EMFILE, "Too many open files")
        return open_file(self, path)

    with monkeypatch.context() as patch:
        patch.setattr(files, "open", refusing)
        tend(engine, clock)
    clock.advance(60)
    tend(engine, clock)
    assert [one.namespace for one in engine._folder.manifest.history if one.volumes] == ["a"]
    assert oldest(engine) == 0
    engine.close_now()


@pytest.mark.parametrize("lost", [["MANIFEST"], ["MANIFEST", "HISTORY"]])
def test_a_new_manifest_has_the_history_if_its_spare_copy_is_there(lost: list[str], tmp_path: Path) -> None:
    engine = opened(as_program, tmp_path, clock := ManualClock())
    last = churn(engine, 3)
    engine.close_now()
    for name in lost:
        (tmp_path / name).unlink()
    assert ("older history may be lost" in repaired(tmp_path)) == ("HISTORY" in lost)
    engine = opened(as_program, tmp_path, clock)
    assert oldest(engine) == (last if "HISTORY" in lost else 0)
    engine.close_now()


def test_a_failed_read_costs_no_history(tmp_path: Path) -> None:
    engine = opened(as_program, tmp_path, clock := ManualClock())
    first = commit(engine, Put("a", "k", 1))
    clock.advance(3000)
    commit(engine, Put("a", "k", 2))
    add_layer(engine)
    clock.advance(1000)
    read_at = OsFile.read_at

    def failing(file: OsFile, length: int, offset: int) -> bytes:
        if read_at(file, 7, 0) == b"KVQLhis":
            raise OSError(errno.EIO, "Input/output error")
        return read_at(file, length, offset)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(OsFile, "read_at", failing)
        tend(engine, clock)
    assert engine.status()["checkpoint_error"] is not None
    engine.close_now()
    engine = opened(as_program, tmp_path, clock)
    assert step(state_at(engine, first)) == {"k": (1, first, 1)}
    engine.close_now()


def test_damage_is_not_reported_as_a_lack_of_space(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("CREATE TABLE t AS SELECT i, 'sound' AS note FROM generate_series(1, 2000) i")
        con.execute("VACUUM")
    for path in tmp_path.glob("*.kvt"):
        path.write_bytes(path.read_bytes().replace(b"sound", b"wrong", 1))
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript("TRUNCATE t; VACUUM")
    assert "the history of namespace t up to revision" in caplog.text
    assert "lack of space" not in caplog.text


def test_describe_shows_where_the_repaired_history_of_members_begins(tmp_path: Path) -> None:
    def described() -> str:
        with kvql.connect(tmp_path) as con:
            return next(text for _, name, text in con.execute("DESCRIBE qs") if name == "oldest")

    with kvql.connect(tmp_path, autocommit=True) as con:
        con.executescript("USE qs; PUT a 1; VACUUM; PUT b 1")
        con.execute("PUSH q ?, 2", ["x" * 500_000])
        con.execute("POP q")
        popped = con.last_revision
        con.execute("VACUUM")
    assert described() == "the creation of the namespace"
    max(tmp_path.glob("*.kvh"), key=lambda path: path.stat().st_size).unlink()
    assert "the history of 'qs/members' will begin" in repaired(tmp_path)
    assert described().startswith(f"revision {popped}, ")
