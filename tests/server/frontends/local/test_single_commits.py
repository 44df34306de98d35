"""A repeated write outside a transaction is committed on the fast path, with all the checks of the log."""

import errno
import os
import signal
import sys
from contextlib import contextmanager

import pytest
from kvql_server.engines.disk.os_files import OsFile
from kvql_server.executor.prepared.fast_path import FastPath

import kvql
from tests.server.engines.hashtable.lsm.small_disk import SmallDisk

posix_only = pytest.mark.skipif(sys.platform == "win32", reason="Windows can't remove an open file")


@pytest.fixture
def commits(monkeypatch):
    """Record the log of each attempt at a single commit."""
    logs = []
    commit = FastPath.commit

    def recording(fast_path, call, *more):
        logs.append(call.engine._log)
        return commit(fast_path, call, *more)

    monkeypatch.setattr(FastPath, "commit", recording)
    return logs


@pytest.fixture
def folder(tmp_path):
    return tmp_path / "store"


@pytest.fixture
def store(folder, commits):
    """A dict whose next assignment is the second entry in ``commits``."""
    with kvql.open(folder) as store:
        for _ in range(10):
            store["k"] = "old"
        del commits[1:]
        yield store


def before_next_sync(monkeypatch, action):
    sync = OsFile.sync

    def once(file):
        monkeypatch.setattr(OsFile, "sync", sync)
        action()
        sync(file)

    monkeypatch.setattr(OsFile, "sync", once)


def test_the_dict_and_its_jobs_take_the_fast_path(store, commits):
    queue = store.queue("jobs")

    def write_seven_times():
        store["k"] = 1
        store.set("t", 1, ttl=3600)
        store.incr("k")
        del store["k"]
        queue.push("job")
        queue.take().done()

    for _ in range(10):
        write_seven_times()
    commits.clear()
    write_seven_times()
    assert len(commits) == 7


def test_a_failed_sync_is_reported_and_the_log_is_repaired(store, commits, monkeypatch):
    def fail():
        raise OSError(errno.EIO, "input/output error")

    before_next_sync(monkeypatch, fail)
    with pytest.raises(kvql.Error, match="40003"):
        store["k"] = "unknown"
    assert len(commits) == 2
    store["k"] = "new"
    assert [entry.value for entry in store.history("k")].count("unknown") == 1
    assert store["k"] == "new"


def test_nothing_is_written_after_a_failure_in_the_thread_of_the_log(store, commits):
    log = commits[0]
    lock = log._io_lock

    @contextmanager
    def held_by_a_failing_flush():
        log._io_lock = lock
        log.fail(OSError(errno.EIO, "input/output error"))
        with lock:
            yield

    log._io_lock = held_by_a_failing_flush()
    with pytest.raises(kvql.Error, match="40003"):
        store["k"] = "after a gap"
    assert len(commits) == 2
    assert store["k"] == "old"


def test_a_short_write_is_not_confirmed(store, commits, monkeypatch):
    write_at = OsFile.write_at
    with monkeypatch.context() as patch, pytest.raises(kvql.Error, match="40003"):
        patch.setattr(OsFile, "write_at", lambda file, data, offset: write_at(file, data[:-9], offset))
        store["k"] = "torn"
    assert len(commits) == 2
    assert store["k"] == "old"


@posix_only
@pytest.mark.parametrize("name", ["LOCK", "SHARED"])
def test_nothing_is_written_without_the_lock_files(store, folder, commits, name):
    segment = commits[0].segment
    end = segment.end
    (folder / name).unlink()
    with pytest.raises(kvql.Error, match="40003"):
        store["k"] = "new"
    assert len(commits) == 2
    assert not any(segment.file.read_at(100, end))


@pytest.mark.guarantee("shared-folders")
@posix_only
def test_a_lock_that_is_lost_during_the_sync_is_noticed(store, folder, commits, monkeypatch):
    before_next_sync(monkeypatch, (folder / "LOCK").unlink)
    with pytest.raises(kvql.Error, match="40003"):
        store["k"] = "new"
    assert len(commits) == 2


def test_the_record_of_an_unknown_writer_is_not_overwritten(store, commits):
    segment = commits[0].segment
    segment.file.write_at(b"foreign", segment.end)
    with pytest.raises(kvql.Error, match="40003"):
        store["k"] = "new"
    assert len(commits) == 2


def test_ctrl_c_waits_until_the_commit_is_complete(store, commits, monkeypatch):
    before_next_sync(monkeypatch, lambda: signal.raise_signal(signal.SIGINT))
    handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            store["k"] = "new"
    finally:
        signal.signal(signal.SIGINT, handler)
    assert commits[1].failed is None
    assert store["k"] == "new"


@pytest.mark.skipif(not hasattr(os, "fstatvfs"), reason="the simulated disk needs it")
def test_a_full_disk_fails_only_the_write(store, folder, commits, monkeypatch):
    store["large"] = "x" * 600_000
    with monkeypatch.context() as patch, pytest.raises(kvql.Error, match="53100"):
        SmallDisk(folder, 0, patch.setattr)
        store["k"] = "x" * 600_000
    assert len(commits) == 3
    assert store["k"] == "old"
    store["k"] = "new"
    assert store["k"] == "new"
