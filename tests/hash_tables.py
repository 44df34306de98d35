"""Helpers for stores on hash tables: drive an engine without an event loop, and make a folder as ``kill -9`` leaves
it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from kvql_server.engines import base
from kvql_server.engines.base import Put, Transaction
from kvql_server.engines.disk import record
from kvql_server.engines.disk.files import Files, Reader
from kvql_server.engines.disk.os_files import OsFiles, OsReader
from kvql_server.engines.hashtable import HashTableEngine
from kvql_server.tools.store_copy.backup import Backup, copy_store
from kvql_server.tools.store_copy.destinations import FolderTarget
from kvql_server.tools.verify.check_store import examine

from tests.folders import Opener, as_program, as_server, save

RECORDS = 8
"""The number of commits in the log of ``killed_store``."""


def step(coroutine: Any) -> Any:
    """Run a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        return done.value
    raise AssertionError("it suspended")


def commit(engine: HashTableEngine, *writes: Any, sync: bool = True) -> int:
    (revision,) = step(engine.commit_many([Transaction((), writes, "ann", "why")]))
    assert isinstance(revision, int)
    if sync:
        engine.sync(revision)
    return revision


def state_of(engine: HashTableEngine) -> dict[str, Any]:
    """Return the pairs of namespace ``a``."""
    snapshot = engine.snapshot()
    table = snapshot.table("a")
    state = {}
    start: str | None = ""
    while table is not None and start is not None:
        page, start = table.page(start, None, "key", 4096, snapshot.revision, snapshot.time)
        state |= {key: entry.value for key, entry in page}
    snapshot.close()
    return state


def abandon(engine: HashTableEngine) -> None:
    """Abandon the engine as ``kill -9`` does: nothing more is written."""
    engine._log.stop()
    if engine.sharing is not None and engine.sharing.late_syncs is not None:
        engine.sharing.late_syncs.cancel()


def on_a_layer(engine: Any) -> Any:
    """Give a new store a layer with a pair of namespace ``saved``, and return its engine."""
    commit(engine, Put("saved", "k", 0))
    save(engine)
    return engine


def close_unsaved(engine: Any) -> None:
    """Close the engine without the layer that would replace a long log."""
    engine.runner.before_close = lambda: None
    engine.close_now()


def refused(engine: HashTableEngine, kind: int, payload: bytes, size: int, why: str) -> bool:
    """End the log with a complete record that no release writes. The next start must refuse it. Return whether
    ``kvql-server verify`` also finds it."""
    log, first, folder = engine._log, engine._store.revision + 1, engine._folder.path
    data, log.crc = record.frame(kind, log.epoch, log.crc, first, 0, engine._clock.now(), payload, size)
    log.segment.reserve(len(data))
    log.append(data, first + size - 1)
    log.flush()
    abandon(engine)
    engine.lock.release()
    for open_folder in (as_program, as_server):
        with pytest.raises(base.Corrupted, match=why):
            open_folder(folder)
    return any(why in finding.reason for finding in examine(OsFiles(), folder).findings)


def back_up(store: Path, to: Path, reader: Reader | None = None, files: Files | None = None) -> Backup:
    """Copy a store to another folder, as ``kvql-server backup`` does."""
    reader = reader or OsReader()
    return copy_store(reader, str(store), FolderTarget(reader, files or OsFiles(), str(to)))


def killed_store(folder: Path, open_folder: Opener = as_server) -> Path:
    """Fill ``folder`` with a layer and ``RECORDS`` commits of two pairs each, as if killed after that."""
    engine = open_folder(folder)
    commit(engine, Put("a", "base", 0))
    engine.checkpoint()
    for n in range(RECORDS):
        commit(engine, Put("a", "k", n), Put("a", f"k{n}", "x" * 50))
    abandon(engine)
    engine._log.segment.file.truncate(engine._log.segment.end)
    engine.lock.release()
    return folder


def expected(commits: int) -> dict[str, Any]:
    """Return the state of ``killed_store`` if only this many commits are left."""
    state: dict[str, Any] = {"base": 0, **{f"k{n}": "x" * 50 for n in range(commits)}}
    return {**state, "k": commits - 1} if commits else state


def saved_file(folder: Path) -> Path:
    """Return the only layer or checkpoint of a store."""
    (path,) = folder.glob("*.kv[tc]")
    return path


def log_of(folder: Path) -> Path:
    return max(folder.glob("log-*.kvl"))


def ends(data: bytes) -> list[int]:
    """Return the offsets at which the records of a segment end."""
    out, at = [], record.SEGMENT_HEADER_BYTES
    while (read := record.read_record(data, at)) is not None:
        at = read.end
        out.append(at)
    return out
