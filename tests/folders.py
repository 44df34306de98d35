"""Open the store in a folder as the product does: as a program, or as a server. Tests open it in no other way.

The engines are those of ``kvql_server.engines.opening``. The subclasses here only do the work of the front ends, so
that a test can call an engine directly. With ``files=Disk()``, the folder is simulated.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from typing import Any

from kvql_server.engines import base
from kvql_server.engines.disk import program_lock
from kvql_server.engines.disk.files import Lock, cannot_open
from kvql_server.engines.disk.os_files import ProgramFiles
from kvql_server.engines.hashtable import HashTableEngine
from kvql_server.engines.hashtable import engine as hash_tables
from kvql_server.engines.hashtable.layers.engine import LayeredEngine
from kvql_server.engines.hashtable.layers.served import ServedEngine
from kvql_server.engines.hashtable.shared import SharedEngine
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.threads import Threads
from kvql_server.frontends.local import write_turn
from kvql_server.system.clock import Clock, SystemClock

Opener = Callable[..., Any]
"""One of the next three functions."""


def as_program(folder: Any, *, clock: Clock | None = None, files: Any = None, sync: Any = "always") -> LayeredEngine:
    """Open a folder as ``kvql.connect`` does. Only the mode ``always`` lets other programs in."""
    clock = clock or SystemClock()
    if sync != "always":
        return LayeredEngine.open(folder, clock=clock, files=files or ProgramFiles(), sync=sync)
    if files is None:
        return _Program.join(os.path.abspath(folder), clock)
    lock: Any = _OnlyProgram(folder, files.lock(folder))
    try:
        return _Program._join(files, lock, clock)
    except BaseException as e:
        lock.release()
        if isinstance(e, OSError):
            raise cannot_open(folder, e) from None
        raise


def as_server(folder: Any, **options: Any) -> ServedEngine:
    """Open a folder as ``kvql-server start`` does."""
    return _Server.open(folder, **options)


def with_checkpoints(folder: Any, **options: Any) -> HashTableEngine:
    """Open a folder with the engine of etcd, which writes the files of old folders. The test needs the mark
    ``checkpoints``."""
    return HashTableEngine.open(folder, **options)


def add_layer(engine: Any) -> None:
    """Do what upkeep does when the log is long: write a layer, make one step of a merge, and free memory.

    ``engine.checkpoint()`` is VACUUM instead, which merges all layers.
    """
    if not isinstance(engine, LayeredEngine):
        engine.checkpoint()
        return
    engine._finish_job()
    engine.save()
    engine.merge()
    engine._resident.adopt(engine._stack)
    engine._resident.tidy()
    for _ in engine._resident.release():
        pass


class _Program(SharedEngine):
    """Takes the lock for writing before a commit, and releases it when the commit is confirmed."""

    def _reserve(self, size: int, revisions: int) -> None:
        if not self.holds:
            self.hold()
        super()._reserve(size, revisions)

    def sync(self, revision: int) -> None:
        self.release()
        super().sync(revision)

    async def synced(self, revision: int) -> None:
        self.sync(revision)


class _OnlyProgram(Lock):
    """The locks of a program that is alone on a simulated disk. ``test_shared`` has several, with the real locks."""

    read_only = False
    is_alone = True

    def __init__(self, folder: str, lock: Lock) -> None:
        self.folder = folder
        self.words = [0] * (write_turn.POSTPONED + 1)
        self.release = lock.release

    def admit(self) -> None: ...

    def unlock(self, name: str) -> None: ...

    def try_lock(self, name: str) -> bool:
        return True

    def leave(self, seconds: float) -> bool:
        return True

    def is_abandoned(self) -> bool:
        return self.words[program_lock.DIRTY] > 0


class _Server(ServedEngine):
    """Works without an event loop, too."""

    @staticmethod
    def new_store() -> Store:
        store = ServedEngine.new_store()
        store.threads.__class__ = _LoopThreads
        return store

    def checkpoint(self) -> None:
        """Run VACUUM to its end. A server never calls the inherited method."""
        pause_s = hash_tables._VACUUM_S
        hash_tables._VACUUM_S = 0  # ``asyncio.sleep(0)`` only yields
        try:
            for _ in self.vacuum(base.at_once).__await__():
                self._finish_job()
        finally:
            hash_tables._VACUUM_S = pause_s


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
