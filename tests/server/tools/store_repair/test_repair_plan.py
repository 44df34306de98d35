"""``verify --repair`` keeps all commits up to the damage, lists what it drops, copies each file before changing it, and
refuses to guess."""

from __future__ import annotations

import copy
import os
import random
import shutil
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines.base import Put
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsFiles, OsReader
from kvql_server.system.clock import ManualClock
from kvql_server.tools.store_repair import repair_plan
from kvql_server.tools.stored_pairs import contents
from kvql_server.tools.verify.check_store import NoStore, examine
from kvql_server.tools.verify.findings import Effect
from msgspec.structs import replace

from tests.folders import Opener, as_server, with_checkpoints
from tests.hash_tables import RECORDS, abandon, commit, ends, expected, log_of, saved_file, state_of
from tests.openers import ALL, both_formats, seeds
from tests.repetitions import enough
from tests.server.engines.fake_disk import PowerLoss
from tests.server.tools.test_verify import FOLDER, mutated, small_store


def files_of(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir() if path.is_file()}


def repaired(folder: Path) -> str:
    """Repair the store, check the result, and return the messages."""
    before = files_of(folder)
    plan = repair_plan.plan(OsReader(), examine(OsReader(), str(folder)))
    assert files_of(folder) == before, "a plan changes nothing"
    copies = repair_plan.carry_out(OsFiles(), plan)
    after = files_of(folder)
    for name, data in before.items():
        if after.get(name) != data:
            assert after[f"{name}.before-repair"] == data
    assert sorted(copies) == sorted(name for name in after if ".before-repair" in name and name not in before)
    assert all((folder / name).stat().st_mode & 0o777 == 0o600 for name in after if name not in before)
    assert examine(OsReader(), str(folder)).effect is None
    assert repair_plan.plan(OsReader(), examine(OsReader(), str(folder))).is_empty
    return "\n".join(plan.said)


def reopened(folder: Path) -> tuple[dict[str, Any], int]:
    """Open the store, and return its state and next revision."""
    engine = as_server(folder)
    assert not engine.warnings
    state = state_of(engine)
    revision = commit(engine, Put("z", "k", 1))
    engine.close_now()
    assert examine(OsReader(), str(folder)).effect is None
    return state, revision


def test_a_torn_end_is_cut_off_as_by_a_start(store: Path) -> None:
    log = log_of(store)
    os.truncate(log, log.stat().st_size - 5)
    said = repaired(store)
    assert f"{log.name}: will be truncated at offset" in said and "next commit" not in said
    assert reopened(store) == (expected(RECORDS - 1), RECORDS + 1)


def test_damage_before_whole_records_drops_them_and_their_revisions(store: Path) -> None:
    log = log_of(store)
    data = bytearray(log.read_bytes())
    bounds = ends(bytes(data))
    data[bounds[3] + 60] ^= 1
    log.write_bytes(data)
    said = repaired(store)
    assert f"{log.name}: will be truncated at offset {bounds[3]}, discarding {len(data) - bounds[3]:,} bytes" in said
    assert "revisions 6 to 9 will be discarded, but 3 intact records (revisions 7 to 9) will remain in the" in said
    state, revision = reopened(store)
    assert state == expected(4)
    assert revision > RECORDS + 1 and f"next commit will be revision {revision}" in said


def test_a_repaired_store_can_be_damaged_and_repaired_again(store: Path) -> None:
    for _ in range(2):
        log = log_of(store)
        with log.open("ab") as file:
            file.write(b"garbage")
        repair_plan.carry_out(OsFiles(), repair_plan.plan(OsReader(), examine(OsReader(), str(store))))
    assert {path.name for path in store.glob("*.before-repair*")} == {
        f"{log.name}.before-repair",
        f"{log.name}.before-repair-2",
    }
    assert reopened(store)[0] == expected(RECORDS)


@both_formats
@pytest.mark.parametrize("content", [None, b"", b"nonsense\n", "flipped"])
def test_a_manifest_is_built_from_the_other_files(open_folder: Opener, store: Path, content: Any) -> None:
    path = store / "MANIFEST"
    whole = path.read_bytes()
    found = manifest.decode(whole, "MANIFEST")
    before = contents(OsReader(), str(store), found)
    if content is None:
        path.unlink()
    else:
        path.write_bytes(whole.replace(b"1", b"7", 1) if content == "flipped" else content)
    said = repaired(store)
    saved = "checkpoint-0000000000000001.kvc" if open_folder is with_checkpoints else "1 layer"
    assert f"MANIFEST will be rebuilt from {saved} and 1 log segment," in said
    assert "up to revision 9" in said
    new = manifest.decode(path.read_bytes(), "MANIFEST")
    # Newer commits may have been lost with MANIFEST, so without the openings no watch can resume.
    assert new == replace(found, openings={})
    assert contents(OsReader(), str(store), new) == before
    assert reopened(store) == (expected(RECORDS), RECORDS + 2)


@both_formats
def test_an_older_manifest_is_rebuilt_from_the_files(open_folder: Opener, tmp_path: Path) -> None:
    engine = open_folder(tmp_path)
    commit(engine, Put("a", "k", 1))
    old = (tmp_path / "MANIFEST").read_bytes()
    engine.checkpoint()
    commit(engine, Put("a", "k", 2))
    engine.close_now()
    (tmp_path / "MANIFEST").write_bytes(old)
    assert examine(OsReader(), str(tmp_path)).effect is Effect.REFUSED
    repaired(tmp_path)
    assert reopened(tmp_path) == ({"k": 2}, 3)


@both_formats
def test_an_older_manifest_is_detected_if_only_a_segment_is_missing(open_folder: Opener, tmp_path: Path) -> None:
    """Nothing was committed after the checkpoint. Cutting off the log would lose everything."""
    engine = open_folder(tmp_path)
    commit(engine, Put("a", "k", 1))
    old = (tmp_path / "MANIFEST").read_bytes()
    engine.checkpoint()
    abandon(engine)
    engine.lock.release()
    (tmp_path / "MANIFEST").write_bytes(old)
    repaired(tmp_path)
    assert reopened(tmp_path)[0] == {"k": 1}


def test_a_segments_header_is_rewritten(store: Path) -> None:
    log = log_of(store)
    whole = log.read_bytes()
    data = bytearray(whole)
    data[12:20] = bytes(8)
    log.write_bytes(data)
    said = repaired(store)
    assert "the header will be rebuilt" in said and "next commit" not in said
    assert log.read_bytes() == whole
    assert reopened(store) == (expected(RECORDS), RECORDS + 2)


def many_segments(folder: Path) -> list[Path]:
    """Open a store four times with three commits each. Return its segments."""
    for opening in range(4):
        engine = as_server(folder)
        for n in range(3):
            commit(engine, Put("a", f"k{opening}", n))
        engine.close_now()
    return sorted(folder.glob("log-*.kvl"))


def test_a_missing_segment_drops_those_after_it(tmp_path: Path) -> None:
    logs = many_segments(tmp_path)
    logs[1].unlink()
    said = repaired(tmp_path)
    assert f"{logs[1].name}: will be removed from MANIFEST; an unknown amount of data has been lost" in said
    assert f"{logs[2].name}: will be discarded (4 intact records, revisions 7 to 9)" in said
    assert "revisions 4 to 12 will be discarded, but 8 intact records (revisions 7 to 12)" in said
    state, revision = reopened(tmp_path)
    assert state == {"k0": 2} and revision > 12


def test_the_last_segment_missing(tmp_path: Path) -> None:
    logs = many_segments(tmp_path)
    logs[3].unlink()
    assert "an unknown amount of data" in repaired(tmp_path)
    state, revision = reopened(tmp_path)
    assert state == {"k0": 2, "k1": 2, "k2": 2} and revision > 1_000_000


def test_a_missing_empty_segment(tmp_path: Path) -> None:
    """A failed checkpoint leaves an empty segment. The chain of checksums shows that nothing is missing."""
    engine = as_server(tmp_path)
    commit(engine, Put("a", "k", 1))
    empty = engine._folder.new_segment()
    empty.file.close()
    engine._log.rotate(engine._folder.new_segment(), engine._store.revision)
    commit(engine, Put("a", "k", 2))
    engine.close_now()
    os.unlink(empty.path)
    assert "it contains nothing that the store needs" in repaired(tmp_path)
    assert reopened(tmp_path) == ({"k": 2}, 3)


def test_garbage_at_the_end_of_an_earlier_segment(tmp_path: Path) -> None:
    logs = many_segments(tmp_path)
    with logs[1].open("ab") as file:
        file.write(b"garbage" * 10)
    done = examine(OsReader(), str(tmp_path))
    assert done.effect is Effect.REFUSED and f"later segment {logs[2].name} is valid" in done.findings[0].reason
    said = repaired(tmp_path)
    assert "will be discarded" not in said and "next commit" not in said
    assert reopened(tmp_path) == ({"k0": 2, "k1": 2, "k2": 2, "k3": 2}, 13)


@both_formats
def test_a_damaged_checkpoint_needs_a_backup(open_folder: Opener, store: Path) -> None:
    path = saved_file(store)
    for damage in ("flip", "missing"):
        data = path.read_bytes()
        if damage == "flip":
            path.write_bytes(data[:50] + b"!" + data[51:])
        else:
            path.unlink()
        with pytest.raises(repair_plan.Unrepairable, match="cannot be repaired safely"):
            repair_plan.plan(OsReader(), examine(OsReader(), str(store)))
        path.write_bytes(data)


@both_formats
def test_a_damaged_checkpoint_whose_log_is_still_whole(open_folder: Opener, tmp_path: Path) -> None:
    """The power failed after MANIFEST was written, and before the old files were removed."""
    engine = open_folder(tmp_path / "s")
    commit(engine, Put("a", "k", 1))
    kept = {path: path.read_bytes() for path in (tmp_path / "s").glob("log-*")}
    engine.checkpoint()
    commit(engine, Put("a", "k", 2))
    abandon(engine)
    engine.lock.release()
    for path, data in kept.items():
        path.write_bytes(data)
    point = saved_file(tmp_path / "s")
    point.write_bytes(point.read_bytes()[:-3])
    assert "MANIFEST will be rebuilt from 2 log segments," in repaired(tmp_path / "s")
    assert reopened(tmp_path / "s") == ({"k": 2}, 3)


def test_files_of_two_stores_are_not_mixed(store: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    engine = as_server(other)
    commit(engine, Put("a", "k", 1))
    engine.close_now()
    shutil.copy(log_of(other), store)
    (store / "MANIFEST").unlink()
    with pytest.raises(repair_plan.Unrepairable):
        repair_plan.plan(OsReader(), examine(OsReader(), str(store)))


def test_a_newer_format_is_left_alone(store: Path) -> None:
    log = log_of(store)
    data = bytearray(log.read_bytes())
    data[8] = 2
    log.write_bytes(data)
    done = examine(OsReader(), str(store))
    assert "has format 2, but this release only supports formats up to 1; upgrade KVQL" in done.findings[0].reason
    with pytest.raises(repair_plan.Unrepairable, match="newer release"):
        repair_plan.plan(OsReader(), done)


def test_leftovers_are_set_aside_and_nothing_else(store: Path, tmp_path: Path) -> None:
    elsewhere = tmp_path / "elsewhere"
    elsewhere.write_text("mine")
    for name in ("MANIFEST.tmp", "log-00000001.kvl", "notes.txt", "users.json", "x.broken"):
        (store / name).write_text("half")
    (store / "link").symlink_to(elsewhere)
    said = repaired(store)
    assert said.splitlines() == [
        "MANIFEST.tmp: will be removed, because the store does not need it",
        "log-00000001.kvl: will be removed, because the store does not need it",
    ]
    assert (store / "link").is_symlink() and elsewhere.read_text() == "mine"
    assert all((store / name).read_text() == "half" for name in ("notes.txt", "users.json", "x.broken"))


@seeds(enough(3, soak=10), quick=0, openers=ALL)
def test_a_repaired_store_has_the_state_of_one_revision(open_folder: Opener, seed: int) -> None:
    """A repair must not reuse revisions either, and must keep a copy of every byte that it drops."""
    rng = random.Random(seed)
    whole, history = small_store(open_folder)
    newest = max(history)
    outcomes = {"repaired": 0, "refused": 0}
    for _ in range(120):
        disk, how = mutated(whole, rng)
        before = {path: bytes(inode.data) for path, inode in disk.names_now.items()}
        try:
            done = examine(disk, FOLDER)
            plan = repair_plan.plan(disk, done)
        except (repair_plan.Unrepairable, NoStore):
            assert before == {path: bytes(inode.data) for path, inode in disk.names_now.items()}
            outcomes["refused"] += 1
            continue
        repair_plan.carry_out(disk, plan)
        outcomes["repaired"] += 1
        after = {bytes(inode.data) for inode in disk.names_now.values()}
        assert set(before.values()) <= after, how
        again = examine(disk, FOLDER)
        assert again.effect is None, f"{how}: {[str(f) for f in again.findings]}"
        engine = open_folder(FOLDER, files=disk, clock=ManualClock())
        assert not engine.warnings
        assert state_of(engine) == history[again.revision], how
        revision = commit(engine, Put("a", "after", 1))
        if done.effect is Effect.REFUSED and done.manifest is not None and done.only_the_log:
            assert revision > newest, f"{how}: revision {revision} is used again"
        abandon(engine)
    assert outcomes["repaired"] > 60 and outcomes["refused"] > 3, outcomes


@pytest.mark.long
@pytest.mark.parametrize("kind", ["middle", "manifest", "missing"])
def test_a_power_loss_during_a_repair(open_folder: Opener, kind: str) -> None:
    whole, history = small_store(open_folder)
    path = max(path for path in whole.names_now if len(ends(bytes(whole.names_now[path].data))) > 2)
    if kind == "middle":
        whole.names_now[path].data[ends(bytes(whole.names_now[path].data))[0] - 10] ^= 1
    elif kind == "manifest":
        del whole.names_now[f"{FOLDER}/MANIFEST"]
    else:
        segments = sorted(path for path in whole.names_now if path.endswith(".kvl"))
        del whole.names_now[segments[1]]
    for inode in whole.names_now.values():
        inode.durable, inode.pending = bytearray(inode.data), []
    whole.sync_folder(FOLDER)
    whole.calls = 0
    plain = copy.deepcopy(whole)
    repair_plan.carry_out(plain, repair_plan.plan(plain, examine(plain, FOLDER)))
    good = examine(plain, FOLDER).revision
    for dies_at in range(1, 1000):
        rng = random.Random(dies_at)
        disk = copy.deepcopy(whole)
        plan = repair_plan.plan(disk, examine(disk, FOLDER))
        disk.die_at(disk.calls + dies_at)
        try:
            repair_plan.carry_out(disk, plan)
        except PowerLoss:
            disk = disk.crashed(rng)
        else:
            break
        again = repair_plan.plan(disk, examine(disk, FOLDER))
        repair_plan.carry_out(disk, again)
        done = examine(disk, FOLDER)
        assert done.effect is None and done.revision == good
        engine = open_folder(FOLDER, files=disk, clock=ManualClock())
        assert state_of(engine) == history[good]
        assert commit(engine, Put("a", "after", 1)) > max(history) or kind == "manifest"
        abandon(engine)
    else:
        raise AssertionError("it never ended")
