"""Open the store in a folder as the product does: as a program, or as a server. Tests open it in no other way.

The engines are those of ``kvql_server.engines.opening``. The subclasses here only do the work of the front ends, so
that a test can call an engine directly. With ``files=Disk()``, the folder is simulated.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from typing import Any

from kvql_server.engines.disk import program_lock
from kvql_server.engines.disk.files import cannot_open
from kvql_server.engines.hashtable import HashTableEngine, assembly
from kvql_server.engines.hashtable.persistence import merges
from kvql_server.engines.store_lock import Lock
from kvql_server.engines.threads import Threads
from kvql_server.system.clock import Clock, SystemClock

Opener = Callable[..., Any]
"""One of the next three functions."""


def as_program(folder: Any, *, clock: Clock | None = None, files: Any = None, sync: Any = "always") -> HashTableEngine:
    """Open a folder as ``kvql.connect`` does. Only the mode ``checkpoint`` locks other programs out."""
    clock = clock or SystemClock()
    if sync == "checkpoint":
        return assembly.for_lone_program(folder, clock=clock, files=files, sync=sync)
    if files is None:
        return _Program.of(assembly.for_program(os.path.abspath(folder), clock, sync=sync))
    lock: Any = _OnlyProgram(folder, files.lock(folder))
    try:
        return _Program.of(assembly.join(files, lock, clock, sync))
    except BaseException as e:
        lock.release()
        if isinstance(e, OSError):
            raise cannot_open(folder, e) from None
        raise


def as_server(folder: Any, **options: Any) -> HashTableEngine:
    """Open a folder as ``kvql-server start`` does."""
    engine = assembly.for_server(folder, **options)
    engine._store.threads.__class__ = _LoopThreads
    return engine


def with_checkpoints(folder: Any, **options: Any) -> HashTableEngine:
    """Open a folder with the engine of etcd, which writes the files of old folders. The test needs the mark
    ``checkpoints``."""
    return assembly.with_checkpoints(folder, **options)


def add_layer(engine: Any) -> None:
    """Do what upkeep does when the log is long: write a layer, make one step of a merge, and free memory.

    ``engine.checkpoint()`` is VACUUM instead, which merges all layers.
    """
    if not engine.abilities.has_layers:
        engine.checkpoint()
        return
    engine._wal.finish_work()
    save(engine)
    merge(engine)
    saver = engine._saver
    saver.move_tables()
    saver.resident.tidy()
    for _ in saver.resident.release():
        pass


def save(engine: Any) -> None:
    """Write the log as a layer now."""
    if engine.abilities.tends_in_caller:
        engine.runner.save()
    else:
        engine._saver.save()


def merge(engine: Any) -> bool:
    """Merge within the budget of one statement. Return whether there is more to do."""
    if engine.abilities.tends_in_caller:
        return engine.runner.merge()
    merges.merge(engine._saver, engine._saver.merger.budget)
    return merges.next_merge(engine._saver) is not None


class _Program(HashTableEngine):
    """Takes the lock for writing before a commit, and releases it when the commit is confirmed."""

    @classmethod
    def of(cls, engine: HashTableEngine) -> HashTableEngine:
        engine.__class__ = cls
        engine.install(engine._wal, engine._saver)
        return engine

    def install(self, wal: Any, saver: Any) -> None:
        super().install(wal, saver)
        reserve = wal.reserve

        def hold_and_reserve(size: int, revisions: int) -> None:
            if not self.sharing.holds:
                self.sharing.hold()
            reserve(size, revisions)

        wal.reserve = hold_and_reserve

    def sync(self, revision: int) -> None:
        self.sharing.release()
        super().sync(revision)

    async def synced(self, revision: int) -> None:
        self.sync(revision)


class _OnlyProgram(Lock):
    """The locks of a program that is alone on a simulated disk. ``test_shared`` has several, with the real locks."""

    read_only = False
    is_alone = True

    def __init__(self, folder: str, lock: Lock) -> None:
        self.folder = folder
        self.words = [0] * 512  # a whole page
        self.release = lock.release

    def admit(self) -> None: ...

    def unlock(self, name: str) -> None: ...

    def try_lock(self, name: str) -> bool:
        return True

    def leave(self, seconds: float) -> bool:
        return True

    def is_abandoned(self) -> bool:
        return self.words[program_lock.DIRTY] > 0


class _LoopThreads(Threads):
    """Starts threads only for an event loop. Other callers do the jobs and reads themselves, so a seed always gives the
    same order of calls to the disk."""

    @property
    def may_wait(self) -> bool:
        return super().may_wait and asyncio._get_running_loop() is not None

    def start(self, job: Callable[[], object]) -> None:
        if asyncio._get_running_loop() is None:
            job()
        else:
            super().start(job)
