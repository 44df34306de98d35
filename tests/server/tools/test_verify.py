"""``verify`` predicts what a start does, after crashes and after any damage."""

from __future__ import annotations

import copy
import errno
import os
import random
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Delete, Put, Transaction
from kvql_server.engines.disk import record
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable import HashTableEngine, checkpoint_file
from kvql_server.system.clock import ManualClock
from kvql_server.tools.verify.check_store import Examination, NoStore, examine
from kvql_server.tools.verify.findings import Effect

from tests.folders import Opener, add_layer, with_checkpoints
from tests.hash_tables import RECORDS, abandon, commit, ends, log_of, saved_file, state_of, step
from tests.openers import ALL, both_formats, seeds
from tests.repetitions import enough
from tests.server.engines.fake_disk import Disk
from tests.server.engines.hashtable.test_crash import lives

FOLDER = "/store"


def start_on(open_folder: Opener, disk: Disk) -> Effect | None:
    """Open a copy of the store. Return whether that refuses it, cuts it off or does neither."""
    try:
        engine = open_folder(FOLDER, files=disk.photo(), clock=ManualClock())
    except base.EngineError:
        return Effect.REFUSED
    abandon(engine)
    return Effect.CUT if engine.warnings else None


def agrees(done: Examination, started: Effect | None) -> bool:
    found = {finding.effect for finding in done.findings}
    if started is Effect.REFUSED:
        return Effect.REFUSED in found
    return Effect.REFUSED not in found and (started is Effect.CUT) == (Effect.CUT in found)


def small_store(open_folder: Opener) -> tuple[Disk, dict[int, dict[str, Any]]]:
    """Open a store six times, in all modes, with kills and an unfinished checkpoint.

    Returns the disk and the state at each revision.
    """
    disk, clock = Disk(), ManualClock()
    history: dict[int, dict[str, Any]] = {0: {}}
    for opening, mode in enumerate(("always", "interval", "always", "checkpoint", "always", "always")):
        engine = open_folder(FOLDER, files=disk, clock=clock, sync=mode)
        if opening == 5:
            add_layer(engine)
        for n in range(6):
            revision = commit(engine, Put("a", f"k{n}", opening * 10 + n), Put("b", f"o{opening}", "x" * 40))
            history[revision] = state_of(engine)
        if opening == 2:
            add_layer(engine)
            revision = commit(engine, Delete("a", "k1"), Put("a", "ttl", 1, clock.now() + 10**9))
            history[revision] = state_of(engine)
        if opening == 5:
            revision = commit(engine, Put("a", "more", 1))
            history[revision] = state_of(engine)
            fail_the_checkpoint(disk, engine)
            revision = commit(engine, Put("a", "last", 1))
            history[revision] = state_of(engine)
        if opening in (0, 2):
            engine.close_now()
        else:
            engine._log.flush()
            abandon(engine)
            disk.killed()
    return disk, history


def fail_the_checkpoint(disk: Disk, engine: HashTableEngine) -> None:
    """MANIFEST names a segment, but its file does not exist."""

    def fail(name: str, path: str) -> None:
        if name == "create" and path.endswith((".kvt", ".kvc.tmp")):
            raise OSError(errno.EIO, "input/output error")

    disk.on_call = fail
    with pytest.raises(base.EngineError):
        engine.checkpoint()
    disk.heal()


# ── undamaged stores ──────────────────────────────────────────────────────────────────────────────────────────────


@seeds(120, quick=2, openers=ALL)
def test_after_a_crash_a_store_is_sound_or_torn(open_folder: Opener, seed: int) -> None:
    for disk, states, confirmed in lives(open_folder, seed, 5):
        if "MANIFEST" not in disk.names(FOLDER):
            continue  # the power failed before the store was created
        done = examine(disk, FOLDER)
        assert done.effect is start_on(open_folder, disk), [str(finding) for finding in done.findings]
        assert done.revision in states and done.revision >= confirmed


@seeds(enough(4, soak=12), quick=2)
@pytest.mark.parametrize("mode", ["always", "interval", "checkpoint"])
def test_skipped_revisions_are_not_damage(open_folder: Opener, mode: Any, seed: int) -> None:
    rng = random.Random(seed)
    disk, clock = Disk(), ManualClock()
    for _ in range(7):
        engine = open_folder(FOLDER, files=disk, clock=clock, sync=mode if rng.random() < 0.7 else "always")
        for n in range(rng.choice([0, 0, 1, 20])):
            step(engine.commit_many([Transaction((), [Put("a", f"k{n}", n, clock.now() + rng.randrange(10**7))])]))
            clock.advance(rng.random())
            engine.tick()
            if rng.random() < 0.1:
                engine.checkpoint()
        if rng.random() < 0.4:
            engine.close_now()
        else:
            abandon(engine)
            disk = disk.crashed(rng) if rng.random() < 0.7 else disk.killed()
        done = examine(disk, FOLDER)
        assert done.effect is start_on(open_folder, disk), [str(finding) for finding in done.findings]


@both_formats
def test_the_printed_lines(open_folder: Opener, store: Path) -> None:
    done = examine(OsReader(), str(store))
    assert done.effect is None and done.revision == RECORDS + 1
    saved = "2 blocks, 1 pair" if open_folder is with_checkpoints else "1 key"
    assert [(line.file, line.what) for line in done.lines()[1:]] == [
        (saved_file(store).name, f"{saved}, revision 1"),
        *([] if open_folder is with_checkpoints else [(next(store.glob("*.kvh")).name, "1 history record")]),
        ("log-00000002.kvl", "8 records, 16 changes, revisions 2 to 9"),
    ]


# ── damage ────────────────────────────────────────────────────────────────────────────────────────────────────────


def mutated(disk: Disk, rng: random.Random) -> tuple[Disk, str]:
    """Damage one file in a random way, and describe how."""
    disk = copy.deepcopy(disk)
    path = rng.choice(sorted(disk.names_now))
    data = disk.names_now[path].data
    used = len(bytes(data).rstrip(b"\0"))
    at = rng.randrange(max(used, 1))
    what = rng.choice(["flip", "flip", "zeros", "cut", "garbage", "remove", "double", "swap"])
    match what:
        case "flip":
            data[at] ^= 1 << rng.randrange(8)
        case "zeros":
            at = at // 64 * 64
            data[at : at + 64] = bytes(len(data[at : at + 64]))
        case "cut":
            del data[at:]
        case "garbage":
            data[used : used + 50] = rng.randbytes(50)
        case "remove":
            del disk.names_now[path]
        case "double":
            data[at:at] = data[at : at + 60]
        case "swap":
            other = rng.choice(sorted(disk.names_now))
            disk.names_now[path], disk.names_now[other] = disk.names_now[other], disk.names_now[path]
    return disk, f"{what} {os.path.basename(path)} at {at}"


@pytest.mark.long
@seeds(enough(3, soak=10), quick=1, openers=ALL)
def test_verify_predicts_what_a_start_does(open_folder: Opener, seed: int) -> None:
    rng = random.Random(seed)
    whole, _ = small_store(open_folder)
    assert examine(whole, FOLDER).effect is None
    outcomes = set()
    for _ in range(200):
        disk, how = mutated(whole, rng)
        if rng.random() < 0.3:
            disk, again = mutated(disk, rng)
            how += f", {again}"
        started = start_on(open_folder, disk)
        done = examine(disk, FOLDER)
        assert agrees(done, started), f"{how}: {started}, but {[str(finding) for finding in done.findings]}"
        outcomes.add(started)
    assert outcomes == {None, Effect.CUT, Effect.REFUSED}


@pytest.mark.long
def test_every_byte_of_the_last_records_cut(store: Path) -> None:
    log = log_of(store)
    data = log.read_bytes()
    bounds = ends(data)
    for cut in range(bounds[-3], len(data)):
        os.truncate(log, cut)
        done = examine(OsReader(), str(store))
        good = max(end for end in bounds if end <= cut)
        if cut == good:
            assert done.effect is None
        else:
            (finding,) = done.findings
            assert (finding.file, finding.offset, finding.effect) == (log.name, good, Effect.CUT)
            assert "truncated" in finding.reason
        assert done.revision == 1 + sum(end <= cut for end in bounds)
        log.write_bytes(data)


@both_formats
def test_damage_names_file_offset_and_reason(open_folder: Opener, store: Path) -> None:
    log = log_of(store)
    data = bytearray(log.read_bytes())
    bounds = ends(bytes(data))
    data[bounds[2] + 60] ^= 1  # the payload of the fourth record
    data[bounds[5] + 20] ^= 1  # the header of the seventh
    log.write_bytes(data)
    point = saved_file(store)
    changed = bytearray(point.read_bytes())
    changed[70] ^= 1
    point.write_bytes(changed)
    done = examine(OsReader(), str(store))
    assert done.effect is Effect.REFUSED and done.revision == 4
    reason = "offset 32: a checksum does not match; the keys of 'a' from 'base' to 'base' cannot be read; "
    reason += Effect.READ.value
    if open_folder is with_checkpoints:
        reason = "offset 44: a block's checksum does not match; the server will not start"
    assert [str(finding) for finding in done.findings] == [
        f"{point.name}, {reason}",
        f"{log.name}, offset {bounds[2]}: the checksum of a record does not match, although a later record at "
        f"offset {bounds[3]} is valid; the server will not start",
        f"{log.name}, offset {bounds[5]}: the checksum of a record's header does not match; the server will not start",
    ]


def test_a_record_from_another_position_is_found(store: Path) -> None:
    log = log_of(store)
    data = log.read_bytes()
    bounds = ends(data)
    log.write_bytes(data[: bounds[2]] + data[bounds[3] :])
    (finding,) = examine(OsReader(), str(store)).findings
    assert (finding.offset, finding.reason) == (bounds[2], "the record does not follow the one before it")


def rewritten(data: bytes, change: Any) -> bytes:
    """Rewrite the log with ``change`` applied to each record and valid checksums, as a bug of ours could."""
    out, at, crc = data[: record.SEGMENT_HEADER_BYTES], record.SEGMENT_HEADER_BYTES, None
    number = 0
    while (read := record.read_record(data, at)) is not None:
        crc = read.previous if crc is None else crc
        new = change(number, read)
        part, crc = record.frame(new.kind, new.epoch, crc, new.revision, new.durable, new.time, new.payload)
        out += part
        at, number = read.end, number + 1
    return out


@pytest.mark.parametrize(
    ("fields", "reason", "effect"),
    [
        ({"revision": 50, "durable": 1}, "expected revision 6, found 50", Effect.UNSEEN),
        ({"time": 5}, "timestamp is earlier", Effect.UNSEEN),
        ({"durable": 99}, "marked as durable", Effect.UNSEEN),
        ({"kind": 7}, "unknown record type: 7", Effect.REFUSED),
        ({"payload": b"\xc1"}, "cannot be read", Effect.REFUSED),
        ({"payload": record.encode_transactions([Transaction((), [Put("a", 5, 5)])])[0]}, "the wrong type",
         Effect.REFUSED),
        ({"payload": record.encode_transactions([Transaction((), [Put("a", "k", 2**63)])])[0]}, "64 bits",
         Effect.UNSEEN),
        ({"payload": record.encode_transactions([Transaction((), [Put("a", "k", 1, 2**63)])])[0]}, "64 bits",
         Effect.UNSEEN),
    ],
)  # fmt: skip
def test_invalid_records_with_valid_checksums(store: Path, fields: dict[str, Any], reason: str, effect: Effect) -> None:
    log = log_of(store)
    log.write_bytes(rewritten(log.read_bytes(), lambda n, read: read._replace(**fields) if n == 4 else read))
    done = examine(OsReader(), str(store))
    assert any(reason in finding.reason and finding.effect is effect for finding in done.findings)


@both_formats
def test_an_invalid_time_of_expiry_in_a_block(open_folder: Opener) -> None:
    disk = Disk()
    engine = open_folder(FOLDER, files=disk)
    commit(engine, Put("a", "k", 1, 2**63))
    engine.checkpoint()
    engine.close_now()
    (finding,) = examine(disk, FOLDER).findings
    assert "does not fit in 64 bits" in finding.reason


def test_invalid_blocks_with_valid_checksums(tmp_path: Path) -> None:
    path = tmp_path / checkpoint_file.checkpoint_name(5)
    from kvql_server.engines.disk.os_files import OsFiles
    from kvql_server.engines.entries import Entry, Meta
    from kvql_server.tools.verify.check_checkpoint import CheckpointCheck

    def check(*blocks: tuple[str, list[tuple[str, Any, int]]]) -> str:
        file = OsFiles().create(str(path))
        writer = checkpoint_file.Writer(file, checkpoint_file.Header(1, bytes(8), 5, 0))
        for namespace, pairs in blocks:
            writer.add(namespace, [(key, Entry(value, revision, Meta(0, "", ""))) for key, value, revision in pairs])
        writer.finish()
        file.close()
        found = CheckpointCheck(OsReader(), str(tmp_path), path.name).finding
        return "" if found is None else found.reason

    assert check(("a", [("k", 1, 1), ("l", 2, 2)]), ("a", [("m", 1, 1)]), ("b", [("a", 1, 1)])) == ""
    assert "'k' comes after 'l'" in check(("a", [("l", 1, 1)]), ("a", [("k", 1, 1)]))
    assert "'k' comes after 'k'" in check(("a", [("k", 1, 1), ("k", 1, 1)]))
    assert "namespaces are out of order: 'a' comes after 'b'" in check(("b", [("k", 1, 1)]), ("a", [("k", 1, 1)]))
    assert "newer than its checkpoint" in check(("a", [("k", 1, 6)]))
    assert "64 bits" in check(("a", [("k", 2**63, 1)]))


def test_folders_without_a_store(tmp_path: Path) -> None:
    with pytest.raises(NoStore):
        examine(OsReader(), str(tmp_path))
    (tmp_path / "LOCK").touch()
    (tmp_path / "MANIFEST.tmp").touch()
    (tmp_path / "notes.txt").write_text("log-00000001.kvl")
    with pytest.raises(NoStore):
        examine(OsReader(), str(tmp_path))


def test_pipes_and_folders_instead_of_files(store: Path) -> None:
    log = log_of(store)
    log.unlink()
    os.mkfifo(log)
    (finding,) = examine(OsReader(), str(store)).findings
    assert "not a regular file" in finding.reason and finding.effect is Effect.REFUSED
    log.unlink()
    log.mkdir()
    (finding,) = examine(OsReader(), str(store)).findings
    assert finding.effect is Effect.REFUSED


def test_leftovers_are_named(store: Path) -> None:
    for name in ("MANIFEST.tmp", "log-00000001.kvl", "checkpoint-0000000000000009.kvc.tmp", "notes.txt", "users.json"):
        (store / name).write_text("half")
    done = examine(OsReader(), str(store))
    assert done.effect is None
    assert done.leftovers == ["MANIFEST.tmp", "checkpoint-0000000000000009.kvc.tmp", "log-00000001.kvl"]
