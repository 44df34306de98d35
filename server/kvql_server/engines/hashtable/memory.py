"""The store ``:memory:``: the same hash tables, with a log that keeps nothing and without checkpoints.

It uses no file and starts no thread, so it also works on Windows and in a forked process.
"""

from __future__ import annotations

import os
from typing import Final, cast

from kvql_server.engines import base
from kvql_server.engines.disk.files import File, Files, Lock
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.log import Log, Segment
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.hashtable.engine import HashTableEngine
from kvql_server.engines.hashtable.recovery import Recovered
from kvql_server.engines.hashtable.store import Store
from kvql_server.system.clock import Clock, SystemClock

FREE_EVERY_US: Final = 300_000_000
"""The interval at which memory is freed that a store in a folder frees at its checkpoints."""


class _NoLog(Log):
    """A log that drops its records. Each commit is as durable as it will ever be when it is appended."""

    def append(self, data: bytes, revision: int, *more: bytes) -> None:
        self.synced_revision = revision
        self._on_synced(revision)

    def reserve(self, size: int) -> None: ...

    def flush(self, *, sync: bool = True) -> None: ...

    def close(self, final: bytes, revision: int) -> None: ...


class MemoryEngine(HashTableEngine):
    """A store whose pairs are lost when it is closed."""

    def __init__(self, clock: Clock | None = None) -> None:
        store, lock, found = Store(), Lock(), Manifest(store=os.urandom(8).hex())
        store.start(0)
        # only the log and the checkpoints use files
        log = _NoLog(Segment(cast(File, None), "", 0, 0), 0, 0, 0, "always", lock, store.watchers.durable)
        folder = Folder(cast(Files, None), "", found, lock)
        super().__init__(folder, store, log, clock or SystemClock(), 0, Recovered(found))
        self._freed = self._clock.steady()

    def _drive_checkpoints(self) -> None:
        if self._clock.steady() >= self._freed + FREE_EVERY_US:
            self.checkpoint()

    def checkpoint(self) -> None:
        """Free the changes that were kept only for watchers, and the namespaces that cannot be restored."""
        with self._store.mutex:
            if self._store.backlog is None:
                self._freed = self._clock.steady()
                self._store.forget_unkept(self._store.revision)

    async def vacuum(self, pause: base.Pause) -> None:
        self.checkpoint()
