"""A backup of a store in use is sound, and contains every commit that was confirmed before it began."""

from __future__ import annotations

import errno
import os
import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Put, Transaction
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.disk.os_files import OsFiles, OsReader
from kvql_server.engines.hashtable import HashTableEngine, recovery
from kvql_server.engines.hashtable.store import Store
from kvql_server.tools.store_copy import live_source
from kvql_server.tools.store_copy.destinations import NoBackup
from kvql_server.tools.verify.check_store import NoStore, examine
from kvql_server.tools.verify.findings import Effect

import kvql
from tests.folders import Opener, as_server
from tests.hash_tables import RECORDS, abandon, back_up, commit, ends, expected, log_of, saved_file, state_of, step
from tests.openers import both_formats
from tests.servers import wait_until

WRITER = """
import asyncio, os, random, sys
from kvql_server.engines.base import Put, Transaction
from tests.folders import as_server

async def main(folder, journal, mode):
    engine = as_server(folder, checkpoint_interval_s=0.15, sync=mode)
    fd = os.open(journal, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    rng = random.Random(1)

    async def writer():
        while True:
            revision = engine.status()["revision"] + 1
            size = rng.choice([10, 10, 10, 100, 1000, 300_000 if rng.random() < 0.02 else 10])
            writes = [Put("a", str(revision), "x" * size), Put("a", "hot", revision)]
            if revision > 400:
                writes[0] = Put("a", str(1 + revision % 400), "x" * size)
            (made,) = await engine.commit_many([Transaction((), writes)])
            assert made == revision
            await engine.synced(revision)
            os.write(fd, b"%d\\n" % revision)
            await asyncio.sleep(rng.random() * 0.04)

    async def upkeep():
        while True:
            engine.tick()
            await asyncio.sleep(0.005)

    await asyncio.gather(upkeep(), *[writer() for _ in range(4)])

asyncio.run(main(*sys.argv[1:]))
"""


class Writers:
    """Runs four writers in another process. ``confirmed`` contains the commits that were reported as durable."""

    def __init__(self, folder: Path, mode: str) -> None:
        self.journal = folder.parent / "journal"
        command = [sys.executable, "-c", WRITER, str(folder), str(self.journal), mode]
        self.process = subprocess.Popen(command, stderr=subprocess.PIPE)
        wait_until(lambda: self.confirmed >= 50 or self.process.poll() is not None)
        assert self.process.poll() is None, self.process.communicate()

    @property
    def confirmed(self) -> int:
        try:
            lines = self.journal.read_bytes().split(b"\n")[:-1]
        except FileNotFoundError:
            return 0
        return max(map(int, lines), default=0)

    def kill(self) -> None:
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()
        assert self.process.stderr is not None
        self.process.stderr.close()


@pytest.fixture
def writers(tmp_path: Path) -> Iterator[Callable[[str], Writers]]:
    started: list[Writers] = []

    def start(mode: str) -> Writers:
        started.append(Writers(tmp_path / "live", mode))
        return started[-1]

    yield start
    for each in started:
        each.kill()


def loaded(folder: Path) -> tuple[dict[str, Any], int]:
    """Open the store, and return its entries and newest revision."""
    tables = Store()
    found = manifest.decode((folder / "MANIFEST").read_bytes(), "MANIFEST")
    recovery.load(OsReader(), str(folder), found, tables)
    return dict(tables.table("a").entries), max(tables.revision, found.revision)


def written(revision: int) -> dict[str, int]:
    """Return who wrote each key last, for all commits up to a revision."""
    last = {str(n): n for n in range(1, min(revision, 400) + 1)}
    for n in range(max(401, revision - 399), revision + 1):
        last[str(1 + n % 400)] = n
    return {**last, "hot": revision} if revision else last


@pytest.mark.guarantee("backups")
@pytest.mark.long
@pytest.mark.parametrize("mode", ["always", "interval"])
def test_backups_while_others_write(tmp_path: Path, writers: Callable[[str], Writers], mode: str) -> None:
    live = writers(mode)
    points: set[str] = set()
    taken: list[int] = []
    number = 0
    while number < 20 or len(points) < 4 or taken[-1] <= max(taken[0], 400):  # from 400 on, keys are replaced
        number += 1
        to = tmp_path / f"backup-{number}"
        confirmed = live.confirmed
        if number == 15 and mode == "always":
            # kill the writers during the backup
            threading.Timer(0.01, live.process.kill).start()
        done = back_up(tmp_path / "live", to)
        assert examine(OsReader(), str(to)).effect is None
        pairs, revision = loaded(to)
        assert revision == done.revision >= (confirmed if mode == "always" else 0)
        assert {key: entry.revision for key, entry in pairs.items()} == written(revision), "a prefix without gaps"
        assert revision == 0 or pairs["hot"].value == revision
        points |= {path.name for path in to.glob("layer-*")}
        taken.append(revision)
        if number == 15 and mode == "always":
            live.kill()
            live = writers(mode)
    assert live.process.poll() is None
    assert taken == sorted(taken) and taken[-1] > taken[0]
    live.kill()
    done = back_up(tmp_path / "live", tmp_path / "last")
    engine = as_server(tmp_path / "last")
    assert not engine.warnings
    assert engine.snapshot().revision >= done.revision >= (live.confirmed if mode == "always" else 1)
    commit(engine, Put("a", "after", 1))
    engine.close_now()
    assert examine(OsReader(), str(tmp_path / "last")).effect is None
    assert not list(tmp_path.glob("*.tmp"))


class Meanwhile(OsReader):
    """Reads files for a backup, and lets the store take a step before each read."""

    def __init__(self, after: int, steps: Iterator[None]) -> None:
        self.calls = 0
        self._after = after
        self._steps = steps

    def call(self) -> None:
        self.calls += 1
        if self.calls > self._after:
            next(self._steps, None)

    def open(self, path: str) -> Any:
        self.call()
        return MeanwhileFile(self, super().open(path))


class MeanwhileFile:
    def __init__(self, reader: Meanwhile, file: Any) -> None:
        self._reader = reader
        self._file = file

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)

    def read_at(self, length: int, offset: int) -> bytes:
        self._reader.call()
        data: bytes = self._file.read_at(length, offset)
        return data


def a_checkpoint_in_steps(engine: HashTableEngine) -> Iterator[None]:
    """Yield between the steps of two rewrites of all files, and commit at each step."""
    threads = engine._store.threads
    threads.rest = 0
    for _ in range(2):
        threads.start(engine.runner._erasure(everything=True) if engine.abilities.has_layers else engine._saver.save)
        while threads.is_busy:
            if threads._calls:
                commit(engine, Put("a", "hot", 1))
                yield
                commit(engine, Put("a", "hot", 1), sync=False)
                yield
                threads.serve()
            time.sleep(0.001)


@pytest.mark.guarantee("backups")
@both_formats
@pytest.mark.long
@pytest.mark.usefixtures("without_syncs")
async def test_a_checkpoint_between_any_two_calls(open_folder: Opener, tmp_path: Path) -> None:
    """Stop the store at each step of a checkpoint and continue it at each step of the backup.

    The copy must always contain all commits up to some revision.
    """
    tried = 0
    for begun in (0, 3):
        calls = after = 0
        while after <= calls:
            # a new store each time: a growing history would give each backup more calls than the one before
            folder = tmp_path / f"store-{begun}-{after}"
            engine = open_folder(folder)
            commit(engine, Put("a", "first", 1), Put("a", "hot", 0))
            commit(engine, Put("a", "hot", 1))
            engine.checkpoint()
            commit(engine, Put("a", "hot", 1))
            steps = a_checkpoint_in_steps(engine)
            for _ in range(begun):
                next(steps)
            confirmed = commit(engine, Put("a", "hot", 1))
            reader, to = Meanwhile(after, steps), tmp_path / f"copy-{begun}-{after}"
            done = back_up(folder, to, reader)
            engine._store.threads.finish()
            engine.close_now()
            assert examine(OsReader(), str(to)).effect is None
            entries, revision = loaded(to)
            assert entries["hot"].revision == revision == done.revision >= confirmed
            calls, after, tried = reader.calls, after + 1, tried + 1
    assert tried > 40


@both_formats
def test_a_stopped_store_and_its_copy_can_both_be_used(open_folder: Opener, store: Path, tmp_path: Path) -> None:
    before = {path.name: (path.read_bytes(), path.stat().st_mtime_ns) for path in store.iterdir()}
    to = tmp_path / "copy"
    done = back_up(store, to)
    assert before == {path.name: (path.read_bytes(), path.stat().st_mtime_ns) for path in store.iterdir()}
    assert done.revision == RECORDS + 1 and done.size == sum(path.stat().st_size for path in to.iterdir())
    assert to.stat().st_mode & 0o777 == 0o700
    assert {path.name for path in to.iterdir()} == {path.name for path in store.iterdir()} - {"LOCK", "CLOCK"}
    assert all(path.stat().st_mode & 0o777 == 0o600 for path in to.iterdir())
    engine = open_folder(to)
    assert state_of(engine) == expected(RECORDS)
    commit(engine, Put("a", "k", "another"))
    engine.close_now()
    # each store refuses the other's files
    (store / log_of(store).name).write_bytes((to / log_of(store).name).read_bytes())
    with pytest.raises(base.Corrupted, match="is not the segment listed in MANIFEST"):
        open_folder(store)


def test_an_empty_store(tmp_path: Path) -> None:
    as_server(tmp_path / "s").close_now()
    done = back_up(tmp_path / "s", tmp_path / "copy")
    assert done.revision == 0
    as_server(tmp_path / "copy").close_now()


def test_only_files_of_the_store_are_copied(store: Path, tmp_path: Path) -> None:
    """If MANIFEST names a symbolic link, its target is copied as a regular file."""
    log = log_of(store)
    log.rename(tmp_path / "elsewhere.kvl")
    log.symlink_to(tmp_path / "elsewhere.kvl")
    (store / "users.json").write_text("[]")
    (store / "log-00000001.kvl").write_text("left over")
    back_up(store, tmp_path / "copy")
    (history,) = store.glob("*.kvh")
    names = {"MANIFEST", "HISTORY", saved_file(store).name, history.name, log.name}
    assert {path.name for path in (tmp_path / "copy").iterdir()} == names
    assert not (tmp_path / "copy" / log.name).is_symlink()


def test_the_target_of_a_backup_must_be_new_or_empty(store: Path, tmp_path: Path) -> None:
    def refused(to: Path, why: str) -> None:
        with pytest.raises(NoBackup, match=why):
            back_up(store, to)

    (tmp_path / "file").write_text("mine")
    (tmp_path / "full").mkdir()
    (tmp_path / "full" / "x").write_text("mine")
    (tmp_path / "empty").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "empty")
    (tmp_path / "half.tmp").mkdir()
    for name in ("file", "full", "link", "store"):
        refused(tmp_path / name, "not an empty folder")
    refused(tmp_path / "half", "remove it")
    refused(tmp_path / "absent" / "x", "cannot create the folder")
    assert (tmp_path / "half.tmp").is_dir() and (tmp_path / "full" / "x").read_text() == "mine"
    assert back_up(store, tmp_path / "empty").revision == RECORDS + 1
    with pytest.raises(NoStore):
        back_up(tmp_path / "full", tmp_path / "other")


class Failing(OsFiles):
    """File access that fails at one given call."""

    def __init__(self, at: int) -> None:
        self.left = at

    def _count(self) -> None:
        self.left -= 1
        if self.left == 0:
            raise OSError(errno.ENOSPC, "No space left on device")

    def create(self, path: str) -> Any:
        self._count()
        return FailingFile(self, super().create(path))

    def rename(self, path: str, new_path: str) -> None:
        self._count()
        super().rename(path, new_path)

    def sync_folder(self, folder: str) -> None:
        self._count()
        super().sync_folder(folder)


class FailingFile:
    def __init__(self, files: Failing, file: Any) -> None:
        self._files = files
        self._file = file

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)

    def write_at(self, data: bytes, offset: int) -> int:
        self._files._count()
        written: int = self._file.write_at(data, offset)
        return written

    def sync(self) -> None:
        self._files._count()
        self._file.sync()


@both_formats
def test_a_failed_backup_leaves_no_files(open_folder: Opener, store: Path, tmp_path: Path) -> None:
    before = sorted(tmp_path.iterdir())
    for at in range(1, 1000):
        files = Failing(at)
        try:
            back_up(store, tmp_path / "copy", files=files)
        except NoBackup as e:
            assert "No space left on device" in str(e) and "failed and was removed" in str(e)
            assert sorted(tmp_path.iterdir()) == before
        else:
            break
    assert at > 12


def test_a_torn_end_is_left_out(store: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live_source, "SETTLE_S", 0.01)
    log = log_of(store)
    os.truncate(log, log.stat().st_size - 5)
    done = back_up(store, tmp_path / "copy")
    assert done.revision == RECORDS and done.left_out > 50
    pairs, _ = loaded(tmp_path / "copy")
    assert {key: entry.value for key, entry in pairs.items()} == expected(RECORDS - 1)


@pytest.mark.parametrize("sync", ["always", "interval"])
def test_a_torn_beginning_of_a_segment_is_left_out(
    store: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, sync: Any
) -> None:
    """After a crash, records may call revisions durable that only earlier segments contain. That is not damage."""
    monkeypatch.setattr(live_source, "SETTLE_S", 0.01)
    engine = as_server(store, sync=sync)
    step(engine.commit_many([Transaction((), [Put("a", f"n{n}", "x" * 300)]) for n in range(10)]))
    engine._log.flush(sync=False)
    abandon(engine)
    engine.lock.release()
    data = bytearray(log_of(store).read_bytes())
    # restore the first sector; where space was reserved, it was synced with that
    start = record.SEGMENT_HEADER_BYTES if sync == "always" else ends(bytes(data))[0]
    data[start:512] = bytes(512 - start)
    log_of(store).write_bytes(data)
    assert examine(OsReader(), str(store)).effect is Effect.CUT
    done = back_up(store, tmp_path / "copy")
    assert done.revision == RECORDS + 1 and done.left_out > 3000
    engine = as_server(tmp_path / "copy")
    assert state_of(engine) == expected(RECORDS)
    engine.close_now()


@both_formats
def test_a_damaged_store_is_not_copied(
    open_folder: Opener, store: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(live_source, "SETTLE_S", 0.01)
    monkeypatch.setattr(live_source, "OPEN_AGAIN_S", 0.001)
    files = {path: path.read_bytes() for path in store.iterdir()}
    log, point = log_of(store), saved_file(store)
    start = ends(files[log])[2]
    rng = random.Random(3)
    for _ in range(60):
        path = rng.choice([log, point, store / "MANIFEST"])
        changed = bytearray(files[path])
        end = ends(files[log])[-2] if path == log else len(changed)
        at = rng.randrange(start if path == log else 0, end)
        changed[at] ^= 1 << rng.randrange(8)
        path.write_bytes(changed)
        with pytest.raises((NoBackup, base.Corrupted)) as refused:
            done = back_up(store, tmp_path / "copy")
            pytest.fail(f"byte {at} of {path.name} was changed: {files} gave {done}")
        if isinstance(refused.value, NoBackup):
            assert refused.value.damaged
        path.write_bytes(files[path])
    for path in (log, point):
        path.unlink()
        with pytest.raises(NoBackup, match="is listed in MANIFEST but is missing") as missing:
            back_up(store, tmp_path / "copy")
        assert str(missing.value).endswith(f"run kvql-server verify on {store}")
        path.write_bytes(files[path])
    assert sorted(path.name for path in tmp_path.iterdir()) == ["store"]


def test_the_log_may_end_with_a_zero(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A valid last record shows that a crash did not damage the one before it, even if its checksum ends with a
    zero."""
    monkeypatch.setattr(live_source, "SETTLE_S", 0.01)
    engine = as_server(tmp_path / "store")
    revision = commit(engine, Put("a", "k", 0), sync=False)
    while revision < 2 or engine._log.crc >> 24:
        revision = commit(engine, Put("a", "k", revision), sync=False)
    engine.sync(revision)
    abandon(engine)
    log = log_of(tmp_path / "store")
    data = bytearray(log.read_bytes())
    data[ends(data)[-2] - 1] ^= 1
    log.write_bytes(data)
    with pytest.raises(NoBackup, match="with valid records after it"):
        back_up(tmp_path / "store", tmp_path / "copy")


def test_a_write_under_way_is_waited_for(store: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A reader may see only a part of a record that is being written. The rest arrives while the backup waits."""
    log = log_of(store)
    data = log.read_bytes()
    bounds = ends(data)
    os.truncate(log, bounds[-2] + 30)
    monkeypatch.setattr(live_source.time, "sleep", lambda seconds: log.write_bytes(data))
    done = back_up(store, tmp_path / "copy")
    assert done.revision == RECORDS + 1 and not done.left_out


def test_a_backup_is_not_inside_a_store(store: Path) -> None:
    """If somebody moved or removed the folder of the store, the backup would go with it."""
    for to in (store / "backup", store / "backups" / "monday"):
        with pytest.raises(NoBackup, match=r"it is inside the store in .*; choose a folder outside it"):
            back_up(store, to)
    assert not list(store.glob("backup*"))


@pytest.mark.guarantee("backups")
@pytest.mark.parametrize("damage", ["bit", "cut", "missing", "magic"])
def test_damaged_history_is_left_out_and_named(tmp_path: Path, damage: str) -> None:
    folder = tmp_path / "store"
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("CREATE TABLE t (id int PRIMARY KEY, v text)")
        con.execute("INSERT INTO t SELECT g, md5(g::text) FROM generate_series(1, 600) g")
        con.execute("UPDATE t SET v = 'new'")
        lost = con.last_revision
        con.execute("VACUUM")
        con.execute("DELETE FROM t WHERE id = 1")
    file = max(folder.glob("history-*"), key=lambda one: one.stat().st_size)
    data = bytearray(file.read_bytes())
    data[0 if damage == "magic" else len(data) // 2] ^= damage in ("bit", "magic")
    file.write_bytes(data[:-1] if damage == "cut" else data)
    if damage == "missing":
        file.unlink()
    (lacks,) = back_up(folder, tmp_path / "copy").lacks
    assert lacks.startswith(file.name) and f"does not include the history of 't' up to revision {lost}" in lacks
    with kvql.connect(tmp_path / "copy", autocommit=True) as con:
        con.execute(f"RESTORE REVISION {lost + 1}")
        assert con.execute("SELECT count(*) FROM t WHERE v = 'new'").fetchone() == (600,)
