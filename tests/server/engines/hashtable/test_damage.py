"""Changed files: a start cuts off what a crash can leave, and refuses all other damage."""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import subprocess
import sys
import zlib
from decimal import Decimal
from itertools import pairwise
from pathlib import Path
from typing import Any

import msgspec
import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Delete, Put, Transaction
from kvql_server.engines.disk import record
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.system.clock import ManualClock
from kvql_server.tools.store_repair.repair_plan import carry_out, plan
from kvql_server.tools.verify.check_store import examine

from kvql.values import Json
from tests.folders import Opener, as_server, with_checkpoints
from tests.hash_tables import (
    RECORDS,
    abandon,
    close_unsaved,
    commit,
    ends,
    expected,
    log_of,
    on_a_layer,
    refused,
    saved_file,
    state_of,
    step,
)
from tests.openers import BOTH, all_ways, both_formats, both_ways, only_checkpoints
from tests.server.engines import crash_states
from tests.server.engines.fake_disk import Disk


def stored_bytes(folder):
    """Return all files but SHARED, which has no data. The first program marks it before it reads the store."""
    return {path.name: path.read_bytes() for path in folder.iterdir() if path.name != "SHARED"}


@pytest.mark.guarantee("atomicity")
@pytest.mark.long
def test_the_tail_cut_at_every_byte_of_the_last_three_records(store: Path) -> None:
    log = log_of(store)
    data = log.read_bytes()
    bounds = ends(data)
    assert len(bounds) == RECORDS and bounds[-1] == len(data)
    for cut in range(bounds[-4], len(data)):
        shutil.rmtree(store.parent / "copy", ignore_errors=True)
        shutil.copytree(store, store.parent / "copy")
        copy = store.parent / "copy" / log.name
        os.truncate(copy, cut)
        whole = sum(end <= cut for end in bounds)
        engine = BOTH[cut % 2](copy.parent)
        assert state_of(engine) == expected(whole)
        if cut in bounds:
            assert not engine.warnings
        else:
            assert f"{log.name}: truncated it at" in engine.warnings[0] and str(bounds[whole - 1]) in engine.warnings[0]
            assert (copy.parent / f"{log.name}.broken").read_bytes() == data[:cut]
        commit(engine, Put("a", "after", 1))
        engine.close_now()
        again = as_server(copy.parent)
        assert state_of(again) == {**expected(whole), "after": 1} and not again.warnings
        again.close_now()


@both_ways
def test_zeros_at_the_end_are_a_clean_end(open_folder: Opener, store: Path) -> None:
    with log_of(store).open("ab") as file:
        file.write(bytes(8192))
    engine = open_folder(store)
    assert state_of(engine) == expected(RECORDS) and not engine.warnings
    engine.close_now()


@pytest.mark.guarantee("corruption")
@pytest.mark.long
def test_a_changed_byte_before_whole_records_is_refused(store: Path) -> None:
    log = log_of(store)
    data = log.read_bytes()
    last = ends(data)[-2]
    rng = random.Random(1)
    for number in range(300):
        at = rng.randrange(0, last)
        changed = bytearray(data)
        changed[at] ^= 1 << rng.randrange(8)
        log.write_bytes(changed)
        with pytest.raises(base.Corrupted, match=log.name):
            BOTH[number % 2](store)
        assert log.read_bytes() == changed, "a refusal changes nothing"
    log.write_bytes(data)


@both_ways
def test_zeros_before_whole_records_are_refused(open_folder: Opener, store: Path) -> None:
    log = log_of(store)
    data = bytearray(log.read_bytes())
    start = ends(bytes(data))[1] + 10
    data[start : start + 200] = bytes(200)
    log.write_bytes(data)
    with pytest.raises(base.Corrupted, match="offset"):
        open_folder(store)


@pytest.mark.guarantee("corruption")
@both_ways
@pytest.mark.parametrize("padding", [32, 600, 5000])
def test_damage_in_a_write_of_many_commits(open_folder: Opener, padding: int) -> None:
    """Values full of zeros look like lost sectors. Later records prove that all but the last commit were durable."""
    disk = Disk()
    engine = open_folder("/store", files=disk)
    value = b"begin" + bytes(padding) + b"end"
    step(engine.commit_many([Transaction((), [Put("a", f"k{n}", value)]) for n in range(5)]))
    engine._log.flush()
    abandon(engine)
    path = engine._log.segment.path
    data = bytes(disk.names_now[path].data)
    assert bytes(crash_states.SECTOR) not in data[: engine._log.segment.end]
    starts = [record.SEGMENT_HEADER_BYTES, *ends(data)]
    for number, (start, end) in enumerate(pairwise(starts)):
        for at in (start, start + record.RECORD_HEADER_BYTES + 20, (start + end) // 2, end - 1):
            inode = disk.killed().names_now[path]
            inode.data[:] = data
            inode.data[at] ^= 4
            if number < 4:
                with pytest.raises(base.Corrupted, match=rf"offset {start}, but .* valid, .* run kvql-server verify"):
                    open_folder("/store", files=disk)
                assert inode.data[at] == data[at] ^ 4, "a refusal changes nothing"
                continue
            again = open_folder("/store", files=disk.photo())
            assert state_of(again) == {f"k{n}": value for n in range(4)} and again.warnings
            abandon(again)


@pytest.mark.guarantee("corruption")
@pytest.mark.long
@only_checkpoints
@pytest.mark.parametrize("kind", ["flip", "cut", "longer"])
def test_a_damaged_checkpoint_is_refused_whole(open_folder: Opener, store: Path, kind: str) -> None:
    path = saved_file(store)
    data = path.read_bytes()
    for at in range(len(data)):
        changed = bytearray(data)
        if kind == "flip":
            changed[at] ^= 0x10
        elif kind == "cut":
            del changed[at:]
        else:
            changed += data[: at + 1]
        path.write_bytes(changed)
        with pytest.raises(base.Corrupted, match=path.name):
            open_folder(store)


@pytest.mark.guarantee("disk-errors")
@all_ways
def test_files_that_are_missing_empty_or_foreign(open_folder: Opener, store: Path) -> None:
    log, manifest, saved = log_of(store), store / "MANIFEST", saved_file(store)
    for path in (log, manifest, saved):
        data = path.read_bytes()
        for content in (None, b"", b"hello, I am somebody else's file\n" * 3):
            path.unlink()
            if content is not None:
                path.write_bytes(content)
            with pytest.raises(base.Corrupted, match=path.name):
                open_folder(store)
            path.write_bytes(data)
    (store / "notes.txt").write_text("mine")
    (store / "layer.tmp").write_text("half")
    (store / "MANIFEST.tmp").write_text("half")
    (store / "checkpoint-0000000000000099.kvc.tmp").write_text("half")
    engine = open_folder(store)
    assert state_of(engine) == expected(RECORDS)
    engine.close_now()
    assert (store / "notes.txt").exists() and not list(store.glob("*.tmp"))


@both_ways
def test_a_segment_of_another_store_is_refused(open_folder: Opener, store: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    engine = open_folder(other)
    commit(engine, Put("a", "k", 1))
    engine.close_now()
    shutil.copy(log_of(other), log_of(store))
    with pytest.raises(base.Corrupted, match="is not the segment listed in MANIFEST"):
        open_folder(store)


@pytest.mark.guarantee("disk-errors")
@all_ways
def test_an_older_copy_over_a_newer_checkpoint_is_refused(open_folder: Opener, tmp_path: Path) -> None:
    """The newest segment is empty. Only the checkpoint shows that the copied files are older."""
    folder, copy = tmp_path / "store", tmp_path / "copy"
    engine = open_folder(folder)
    commit(engine, Put("a", "k0", 0))
    shutil.copytree(folder, copy, ignore=shutil.ignore_patterns("LOCK"))
    for n in range(1, 100):
        commit(engine, Put("a", f"k{n}", n))
    engine.checkpoint()
    abandon(engine)
    engine.lock.release()
    shutil.copytree(copy, folder, dirs_exist_ok=True)
    before = stored_bytes(folder)
    why = f"{saved_file(folder).name} is not listed in MANIFEST: it is newer than the rest of the store, "
    why += "which ends at revision 1, so MANIFEST may"
    with pytest.raises(base.Corrupted, match=why):
        open_folder(folder)
    assert before == stored_bytes(folder), "a refusal changes nothing"
    done = examine(OsFiles(), str(folder))
    assert [finding.reason.startswith("it is newer than") for finding in done.findings] == [True]
    carry_out(OsFiles(), plan(OsFiles(), done))
    again = open_folder(folder)
    assert len(state_of(again)) == 100
    again.close_now()


@both_ways
def test_a_refused_start_does_not_cut_off_a_torn_end(open_folder: Opener, store: Path) -> None:
    log = log_of(store)
    os.truncate(log, log.stat().st_size - 3)
    stray = store / "log-00000077.kvl"
    stray.write_bytes(log.read_bytes())
    before = stored_bytes(store)
    with pytest.raises(base.Corrupted, match=r"log-00000077.kvl is not listed in MANIFEST: it contains newer commits"):
        open_folder(store)
    assert before == stored_bytes(store)


@both_ways
def test_a_newer_format_is_refused(open_folder: Opener, store: Path) -> None:
    log, manifest = log_of(store), store / "MANIFEST"
    data = bytearray(log.read_bytes())
    data[8] = 2
    good = log.read_bytes()
    log.write_bytes(data)
    with pytest.raises(
        base.Corrupted, match="has format 2, but this release only supports formats up to 1; upgrade KVQL"
    ):
        open_folder(store)
    log.write_bytes(good)
    body = manifest.read_bytes().rpartition(b"\n")[0].rpartition(b"\n")[0].replace(b'"format": 17', b'"format": 99')
    manifest.write_bytes(body + f"\n{zlib.crc32(body):08x}\n".encode())
    with pytest.raises(base.Corrupted, match="has format 99"):
        open_folder(store)


@pytest.mark.guarantee("erasure")
@all_ways
def test_deleted_and_replaced_bytes_leave_the_disk_at_the_checkpoint(open_folder: Opener, tmp_path: Path) -> None:
    clock = ManualClock()
    engine = open_folder(tmp_path, clock=clock)
    engine.keep_history("a", 0, 0)
    commit(engine, Put("a", "k", "SECRETMARK1"), Put("a", "j", "SECRETMARK2"), Put("a", "stays", "here"))
    commit(engine, Put("a", "k", "public"), Delete("a", "j"))

    def on_disk() -> bytes:
        return b"".join(path.read_bytes() for path in tmp_path.iterdir())

    assert b"SECRETMARK" in on_disk()
    engine.checkpoint()
    assert b"SECRETMARK" not in on_disk() and b"here" in on_disk()
    before = {path.name: path.stat().st_mtime_ns for path in tmp_path.iterdir()}
    clock.advance(3600)
    engine.tick()
    if open_folder is with_checkpoints:  # VACUUM always rewrites layers
        engine.checkpoint()
    assert before == {path.name: path.stat().st_mtime_ns for path in tmp_path.iterdir()}, "nothing was written since"
    engine.close_now()


@pytest.mark.guarantee("exclusive-access")
def test_only_one_process_can_open_a_folder(tmp_path: Path) -> None:
    engine = on_a_layer(as_server(tmp_path))
    with pytest.raises(base.Locked, match=f"in use by process {os.getpid()}"):
        as_server(tmp_path)
    code = "import sys; from tests.folders import as_server; as_server(sys.argv[1])"
    child = subprocess.run([sys.executable, "-c", code, str(tmp_path)], capture_output=True, text=True, check=False)
    assert child.returncode == 1 and f"in use by process {os.getpid()}" in child.stderr
    engine.close_now()
    as_server(tmp_path).close_now()


@pytest.mark.guarantee("exclusive-access")
@pytest.mark.parametrize("replaced", [False, True])
def test_a_store_without_its_lock_stops_writing(tmp_path: Path, replaced: bool) -> None:
    """An operator deletes or replaces the lock file and starts a second server. The first one must stop writing."""
    folder = tmp_path / "store"
    first = on_a_layer(as_server(folder))
    commit(first, Put("a", "k1", 1))
    idle = as_server(tmp_path / "idle")
    (folder / "LOCK").unlink()
    (tmp_path / "idle" / "LOCK").unlink()
    if replaced:
        second = as_server(folder)
        commit(second, Put("a", "k2", 2))
    before = {path.name: path.read_bytes() for path in folder.glob("*.*")}
    with pytest.raises(base.OutcomeUnknown, match="LOCK was removed or replaced, and another process may have opened"):
        commit(first, Put("a", "k3", 3))
    with pytest.raises(base.OutcomeUnknown, match="LOCK was removed"):
        first.checkpoint()
    first.close_now()
    assert before == {path.name: path.read_bytes() for path in folder.glob("*.*")}
    idle.tick()
    assert idle.failed is not None and "LOCK was removed" in idle.failed
    idle.close_now()
    if replaced:
        second.close_now()
    again = as_server(folder)
    assert state_of(again) == ({"k1": 1, "k2": 2} if replaced else {"k1": 1})
    again.close_now()


@both_ways
def test_a_running_checkpoint_stops_without_the_lock(open_folder: Opener, tmp_path: Path) -> None:
    engine = open_folder(tmp_path)
    commit(engine, Put("a", "k", 1))
    (tmp_path / "LOCK").unlink()
    with pytest.raises(OSError, match="LOCK was removed"):
        engine._folder.new_segment()
    with pytest.raises(OSError, match="LOCK was removed"):
        engine._folder.write(engine._folder.manifest)
    engine.close_now()


@both_ways
def test_only_the_owner_can_read_the_files(open_folder: Opener, tmp_path: Path) -> None:
    old = os.umask(0)
    try:
        engine = open_folder(tmp_path / "new")
        commit(engine, Put("a", "k", 1))
        engine.checkpoint()
        engine.close_now()
    finally:
        os.umask(old)
    assert (tmp_path / "new").stat().st_mode & 0o777 == 0o700
    assert all(path.stat().st_mode & 0o777 == 0o600 for path in (tmp_path / "new").iterdir())


@pytest.mark.long
async def test_many_commits_share_a_sync(tmp_path: Path) -> None:
    engine = as_server(tmp_path)
    syncs = 0
    file = engine._log.segment.file
    real = file.sync

    class Counting:
        def __getattr__(self, name: str) -> Any:
            return getattr(file, name)

        def sync(self) -> None:
            nonlocal syncs
            syncs += 1
            real()

    engine._log.segment.file = Counting()

    async def writer(number: int) -> None:
        for n in range(40):
            (revision,) = await engine.commit_many([Transaction((), [Put("a", f"k{number}-{n}", n)])])
            assert isinstance(revision, int)
            await engine.synced(revision)
            assert engine.status()["synced_revision"] >= revision

    await asyncio.gather(*[writer(number) for number in range(50)])
    assert syncs < 1000, "2,000 commits shared their syncs"
    await engine.close()


@both_formats
async def test_a_checkpoint_runs_during_writes(open_folder: Opener, tmp_path: Path) -> None:
    engine = open_folder(tmp_path, checkpoint_interval_s=0.05)
    done, n = 0, 0
    seen = None
    while done < 3:
        n += 1
        (revision,) = await engine.commit_many([Transaction((), [Put("a", f"k{i}", n) for i in range(50)])])
        await engine.synced(revision)
        engine.tick()
        last = engine.status()["last_checkpoint"]
        if last != seen:
            seen, done = last, done + 1
    assert engine.status()["checkpoint_error"] is None
    await engine.close()
    again = open_folder(tmp_path)
    assert state_of(again) == {f"k{i}": n for i in range(50)}
    assert {path.name for path in tmp_path.glob("*.kv?")} == again._folder.manifest.files
    assert again._folder.manifest.saved
    await again.close()


@all_ways
def test_a_checkpoint_keeps_expired_pairs_until_a_commit_deletes_them(open_folder: Opener, tmp_path: Path) -> None:
    """An expired pair must be deleted by a commit with its own revision, not just left out of the checkpoint."""
    clock = ManualClock()
    engine = open_folder(tmp_path / "store", clock=clock)
    (revision,) = step(engine.commit_many([Transaction((), [Put("a", "k", 1, clock.now() + 1_000_000)])]))
    clock.advance(1)
    engine.checkpoint()
    abandon(engine)
    engine.lock.release()
    again = open_folder(tmp_path / "store", clock=clock)
    assert again.snapshot().revision == revision + 1
    assert state_of(again) == {}
    again.close_now()


@both_ways
def test_a_run_of_puts_is_one_record_with_many_commits(open_folder: Opener, tmp_path: Path) -> None:
    values = [1, "two", Decimal("3.50"), None, Json('{"a": 1}'), b"\x00", 2.5, True, -(2**63), "é" * 40_000]
    keys = [f"k{n}" for n in range(len(values))]
    for quick in (True, False):
        clock = ManualClock()
        engine = open_folder(tmp_path / str(quick), clock=clock)
        if quick:
            assert step(engine.commit_puts(base.PutRun("a", keys, values, "ann", "why"))) == 1
        else:
            step(
                engine.commit_many(
                    [Transaction((), [Put("a", k, v)], "ann", "why") for k, v in zip(keys, values, strict=True)]
                )
            )
        commit(engine, Put("a", "after", 1))
        state = state_of(engine)
        close_unsaved(engine)
        (log,) = (tmp_path / str(quick)).glob("log-*.kvl")
        assert len(ends(log.read_bytes())) == (3 if quick else len(keys) + 2), "and the closing"
        seen = examine(OsFiles(), str(tmp_path / str(quick)))
        assert not seen.findings and seen.revision == len(keys) + 1
        again = open_folder(tmp_path / str(quick), clock=clock)
        assert state_of(again) == state == dict(zip([*keys, "after"], [*values, 1], strict=True))
        entries = step(again.snapshot().get_many("a", keys))
        assert [(e.revision, e.version, e.updated_by, e.comment) for e in entries if e is not None] == [
            (n, 1, "ann", "why") for n in range(1, len(keys) + 1)
        ]
        again.close_now()


@pytest.mark.long
def test_a_run_longer_than_a_record(tmp_path: Path) -> None:
    count = record.RUN_MAX + 2
    engine = as_server(tmp_path)
    assert step(engine.commit_puts(base.PutRun("a", [f"k{n}" for n in range(count)], list(range(count))))) == 1
    close_unsaved(engine)
    (log,) = tmp_path.glob("log-*.kvl")
    assert len(ends(log.read_bytes())) == 3, "two, and the closing"
    seen = examine(OsFiles(), str(tmp_path))
    assert not seen.findings and seen.revision == count
    again = as_server(tmp_path)
    assert again.status()["revision"] == again.status()["pairs"] == count
    close_unsaved(again)


def test_invalid_runs_of_puts_are_refused(tmp_path: Path) -> None:
    good = msgspec.msgpack.encode(("ann", "", "a", ["k", "l"], [1, 2]))
    bad = {
        "expected 3 writes in a batch, found 2": (good, 3),
        "different numbers of keys and values": (msgspec.msgpack.encode(("ann", "", "a", ["k"], [])), 1),
        "Expected `str`": (msgspec.msgpack.encode(("ann", "", "a", [1], [1])), 1),
        "contains a duplicate": (msgspec.msgpack.encode(("ann", "", "a", ["k", "k"], [1, 1])), 2),
        "cannot be read": (msgspec.msgpack.encode(("ann", "")), 1),
    }
    for number, (why, (payload, size)) in enumerate(bad.items()):
        assert refused(as_server(tmp_path / str(number)), record.PUTS, payload, size, why)


def test_a_run_of_puts_over_existing_keys_is_refused(tmp_path: Path) -> None:
    """Recovery notices it because the table is smaller than expected. ``verify`` makes no tables."""
    engine = as_server(tmp_path)
    step(engine.commit_puts(base.PutRun("a", ["k", "l"], [1, 2])))
    payload = msgspec.msgpack.encode(("ann", "", "a", ["l", "m"], [3, 4]))
    assert not refused(engine, record.PUTS, payload, 2, "or existing key")


@pytest.mark.guarantee("disk-errors")
@both_ways
def test_a_segment_that_lost_all_its_records(open_folder: Opener, tmp_path: Path) -> None:
    """A segment that is cut after its header looks empty. Only the next segment shows that records are missing."""
    folder = tmp_path / "store"
    for n in range(2):
        engine = open_folder(folder)
        if not n:
            commit(engine, Put("a", "base", 0))
            engine.checkpoint()
        commit(engine, Put("a", f"k{n}", n))
        commit(engine, Put("a", f"k{n}", n + 1))
        engine.close_now()
    first, second = sorted(folder.glob("log-*.kvl"))
    os.truncate(first, record.SEGMENT_HEADER_BYTES)
    with pytest.raises(base.Corrupted, match=rf"{second.name} is damaged at offset 32: expected revision 2, found 4"):
        open_folder(folder)


@both_ways
def test_a_snapshot_outlives_two_truncations(open_folder: Opener, tmp_path: Path) -> None:
    """No snapshot saw the table between the two truncations, but one still reads the table before them."""
    engine = open_folder(tmp_path)
    commit(engine, Put("a", "k", 1))
    snapshot = engine.snapshot()
    commit(engine, base.Clear("a"), Put("a", "k", 2))
    commit(engine, base.Clear("a"))
    table = snapshot.table("a")
    assert table is not None and [key for key, _ in table.page("", None, "key", 9, 1, 0)[0]] == ["k"]
    assert state_of(engine) == {}
    snapshot.close()
    engine.tick()
    assert engine._store.tables["a"].older is None
    engine.close_now()


def test_a_write_with_an_empty_namespace_reaches_no_other(tmp_path: Path) -> None:
    """No statement writes this, but a damaged record with valid checksums can contain it."""
    engine = as_server(tmp_path)
    commit(engine, Put("", "first", 0), Put("a", "k", 1), base.Clear("b"), Put("", "stray", 2))
    engine.close_now()
    again = as_server(tmp_path)
    assert state_of(again) == {"k": 1}
    again.close_now()
