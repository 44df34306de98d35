"""If the log fails, the store stops: waiting clients get an error, and nothing is written after a gap."""

from __future__ import annotations

import asyncio
import errno
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Put, Transaction
from kvql_server.engines.disk import manifest, record
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.store import Store
from kvql_server.system.clock import ManualClock

from tests.folders import Opener, as_program, as_server, with_checkpoints
from tests.hash_tables import abandon, close_unsaved, commit, on_a_layer, state_of, step
from tests.openers import all_ways, both_formats, both_ways
from tests.server.engines import crash_states
from tests.server.engines.fake_disk import Disk
from tests.servers import wait_until


@pytest.mark.guarantee("disk-errors")
def test_a_failed_sync_stops_the_store() -> None:
    disk = Disk()
    engine = on_a_layer(as_server("/store", files=disk))
    (revision,) = step(engine.commit_many([Transaction((), [Put("a", "k", 1)])]))
    disk.fail("sync", OSError(errno.EIO, "input/output error"))
    with pytest.raises(base.OutcomeUnknown, match=r"could not write to the log .*log-00000002\.kvl"):
        engine.sync(revision)
    disk.heal()
    assert engine.failed is not None
    for _ in range(2):
        with pytest.raises(base.OutcomeUnknown):
            engine.sync(revision)
        with pytest.raises(base.OutcomeUnknown):
            step(engine.commit_many([Transaction((), [Put("a", "k", 2)])]))
    assert state_of(engine) == {"k": 1}, "reads go on until the server ends"
    engine.tick()
    engine.close_now()
    again = as_server("/store", files=disk.killed())
    assert state_of(again) in ({"k": 1}, {})
    again.close_now()


@pytest.mark.guarantee("disk-errors")
@pytest.mark.parametrize("error", [MemoryError(), KeyboardInterrupt()])
def test_any_other_error_of_a_write_stops_the_store(error: BaseException) -> None:
    """The failed write has lost its commits. Later writes would leave a gap in the log."""
    disk = Disk()
    engine = on_a_layer(as_server("/store", files=disk))
    (first,) = step(engine.commit_many([Transaction((), [Put("a", "k", 1)])]))
    disk.fail("write", error)
    with pytest.raises((base.OutcomeUnknown, KeyboardInterrupt)):
        engine.sync(first)
    disk.heal()
    with pytest.raises(base.OutcomeUnknown, match=type(error).__name__):
        engine.sync(step(engine.commit_many([Transaction((), [Put("a", "k", 2)])]))[0])
    assert engine.failed is not None
    engine.close_now()
    again = as_server("/store", files=disk.killed())
    assert state_of(again) == {}
    again.close_now()


@pytest.mark.guarantee("disk-errors")
@pytest.mark.parametrize("what", ["a commit", "a run of puts", "an expiry"])
def test_a_partly_applied_commit_stops_the_store(what: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The log does not contain the commit, but later commits would depend on it."""
    disk, clock = Disk(), ManualClock()
    engine = on_a_layer(as_server("/store", files=disk, clock=clock))
    (revision,) = step(engine.commit_many([Transaction((), [Put("a", "k", 1, clock.now() + 1_000_000)])]))
    engine.sync(revision)
    clock.advance(2 if what == "an expiry" else 0)

    def fails(*given: object, **named: object) -> None:
        raise MemoryError

    monkeypatch.setattr(engine._store, "apply_puts" if what == "a run of puts" else "apply", fails)
    with pytest.raises(MemoryError):
        if what == "a run of puts":
            step(engine.commit_puts(base.PutRun("a", ["x"], [1])))
        elif what == "an expiry":
            engine.tick()
        else:
            step(engine.commit_many([Transaction((), [Put("a", "k", 2)])]))
    monkeypatch.undo()
    assert engine.failed is not None and "MemoryError" in engine.failed
    with pytest.raises(base.OutcomeUnknown):
        step(engine.commit_many([Transaction((), [Put("a", "k", 3)])]))
    engine.close_now()


async def test_waiting_for_a_commit_fails_if_the_log_is_failing(monkeypatch: pytest.MonkeyPatch) -> None:
    engine = as_server("/store", files=Disk())
    (revision,) = await engine.commit_many([Transaction((), [Put("a", "k", 1)])])
    log, lock = engine._log, engine._log._queue_lock

    class FailsBefore:
        """A lock that another thread takes first, to find that the disk is broken."""

        is_first = True

        def __enter__(self) -> None:
            if self.is_first:
                self.is_first = False
                log.fail(OSError(errno.EIO, "input/output error"))
            lock.acquire()

        def __exit__(self, *exc: object) -> None:
            lock.release()

    monkeypatch.setattr(log, "_queue_lock", FailsBefore())
    with pytest.raises(base.OutcomeUnknown, match="input/output error"):
        await asyncio.wait_for(engine.synced(revision), 10)
    engine.close_now()


@pytest.mark.guarantee("disk-errors")
@both_ways
@pytest.mark.parametrize("mode", ["always", "interval", "checkpoint"])
@pytest.mark.parametrize("before", [0, 3])
def test_data_that_a_failed_sync_left_in_the_cache_is_written_again(
    open_folder: Opener, mode: Any, before: int
) -> None:
    """The next process reads the data from the system's cache, where it counts as synced. It must write it again."""
    disk = Disk()
    engine = on_a_layer(open_folder("/store", files=disk, sync=mode))
    for n in range(before):
        step(engine.commit_many([Transaction((), [Put("a", f"before{n}", n)])]))
        engine._log.flush()
    step(engine.commit_many([Transaction((), [Put("a", f"k{n}", "x" * 300)]) for n in range(9)]))
    disk.fail("sync", OSError(errno.EIO, "input/output error"))
    with pytest.raises(base.OutcomeUnknown):
        engine._log.flush()
    abandon(engine)
    again = open_folder("/store", files=disk.killed())
    read = state_of(again)
    assert len(read) == before + 9
    abandon(again)
    last = open_folder("/store", files=crash_states.worst(disk))
    assert state_of(last) == read
    last.close_now()


def test_durable_records_are_not_written_again() -> None:
    """An opening writes again only the data of the last sync, or only the closing record. The log's length is
    irrelevant."""
    disk = Disk()
    engine = as_server("/store", files=disk)
    sizes = []
    for closed in (False, True):
        for n in range(200):
            step(engine.commit_many([Transaction((), [Put("a", f"k{n}", "x" * 300)]) for _ in range(4)]))
            engine._log.flush()
        if closed:
            close_unsaved(engine)
        abandon(engine)
        found = manifest.decode(bytes(disk.names_now["/store/MANIFEST"].data), "MANIFEST")
        scans = recovery.load(disk, "/store", found, Store()).scans
        sizes.append(next(scan.end - scan.sure for scan in reversed(scans) if scan.commits))
        engine = as_server("/store", files=disk.killed())
    engine.close_now()
    assert 4 * 300 < sizes[0] < 9 * 400 and sizes[1] == record.RECORD_EXTRA_BYTES


@pytest.mark.guarantee("full-disk")
@all_ways
@pytest.mark.parametrize("mode", ["always", "interval"])
def test_checkpoints_on_a_full_disk_leave_no_files(open_folder: Opener, mode: Any) -> None:
    """Failed checkpoints are repeated. They must delete their files, and the log must still contain all pairs."""
    disk = Disk()
    engine = open_folder("/store", files=disk, sync=mode)
    commit(engine, Put("a", "k", "x" * 600))
    writes = 0

    def full(name: str, path: str) -> int | None:
        nonlocal writes
        if name != "write" or not path.endswith((".kvt", ".kvc.tmp")):
            return None
        writes += 1
        if writes % 2 == 0:
            raise OSError(errno.ENOSPC, "No space left on device")
        return 10

    disk.on_call = full
    names = set()
    why = "no space left for a checkpoint in /store"
    if open_folder is as_program:
        why = "cannot rewrite the files in /store: No space left"
    for _ in range(5):
        with pytest.raises(base.EngineError, match=why):
            engine.checkpoint()
        names.add(tuple(disk.names("/store")))
    assert len(names) == 1 and engine.status()["segments"] == 2
    commit(engine, Put("a", "k", 2))
    disk.heal()
    engine.checkpoint()
    assert engine.status()["segments"] == 1
    commit(engine, Put("a", "after", 3))
    engine._log.flush()
    abandon(engine)
    again = open_folder("/store", files=disk.killed())
    assert state_of(again) == {"k": 2, "after": 3}
    again.close_now()


@both_formats
async def test_a_checkpoint_removes_a_commit_from_a_segment_that_was_empty(open_folder: Opener) -> None:
    """After the next checkpoint, the log must no longer contain the old value."""
    disk, clock = Disk(), ManualClock()
    engine = open_folder("/store", files=disk, clock=clock, checkpoint_interval_s=5)
    commit(engine, Put("a", "k", 1))
    disk.on_call = lambda name, path: 0 if name == "write" and path.endswith((".kvt", ".kvc.tmp")) else None
    with pytest.raises(base.EngineError):
        engine.checkpoint()
    disk.heal()
    clock.advance(5)
    engine.tick()
    threads = engine._store.threads
    # the worker finds the log file empty, and waits; before a checkpoint, it also removes expired pairs
    for serves in (True, False) if open_folder is with_checkpoints else (False,):
        wait_until(lambda: threads._calls)
        if serves:
            threads.serve()
    commit(engine, Put("a", "k", "SECRET"))
    commit(engine, Put("a", "k", 2))
    threads.finish()
    assert engine.status()["last_checkpoint"] is not None
    (segment,) = (name for name in disk.names("/store") if name.endswith(".kvl"))
    assert b"SECRET" not in disk.names_now[f"/store/{segment}"].data
    engine.close_now()
