"""The store ``:memory:``: the same hash tables, with a log that keeps nothing and without a way to save.

It uses no file and starts no thread, so it also works on Windows and in a forked process.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from typing import Final, cast

from kvql_server.engines import base
from kvql_server.engines.disk.files import File, Files
from kvql_server.engines.disk.folder import Folder
from kvql_server.engines.disk.log import Log, Segment
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.hashtable.engine import HashTableEngine
from kvql_server.engines.hashtable.maintenance import is_working, tend_tables
from kvql_server.engines.hashtable.recovery import Recovered
from kvql_server.engines.hashtable.store import Store
from kvql_server.engines.hashtable.wal import WriteAheadLog
from kvql_server.engines.store_lock import Lock
from kvql_server.system.clock import Clock, SystemClock

FREE_EVERY_US: Final = 300_000_000
"""The interval at which memory is freed that a store in a folder frees at its checkpoints."""


class _NoLog(Log):
    """A log that drops its records. Each commit is as durable as it will ever be when it is appended."""

    def append(self, data: bytes, revision: int, *more: bytes) -> None:
        self.synced_revision = revision
        self._on_synced(revision)

    def append_commits(self, payloads: Sequence[bytes], revision: int, commit_time: int) -> None:
        self.append(b"", revision)  # nobody would read the headers and checksums

    def reserve(self, size: int, limit: Callable[[], int] | None = None) -> None: ...

    def flush(self, *, sync: bool = True) -> None: ...

    def close(self, final: bytes, revision: int) -> None: ...


class MemoryRunner:
    """Implements ``maintenance.Runner`` for a store without files. It only frees memory."""

    def __init__(self, wal: WriteAheadLog) -> None:
        self._wal = wal
        self._freed_at = wal.clock.steady()

    def steps(self) -> Iterator[None]:
        wal = self._wal
        if not is_working(wal):
            return
        yield from tend_tables(wal, wal.clock.now)
        if not wal.is_closed and wal.clock.steady() >= self._freed_at + FREE_EVERY_US:
            self.rewrite()

    def rewrite(self) -> None:
        """Free the changes that were kept only for watchers, and the namespaces that cannot be restored."""
        store = self._wal.store
        with store.mutex:
            if store.backlog is None:
                self._freed_at = self._wal.clock.steady()
                store.forget_unkept(store.revision)

    async def vacuum(self, pause: base.Pause) -> None:
        self.rewrite()

    def erase_purged(self) -> None:
        self.rewrite()

    async def erase_rows(self, pause: base.Pause) -> None:
        self.rewrite()

    def before_commit(self, transactions: Sequence[base.Transaction]) -> Sequence[base.Transaction]:
        return transactions

    def bulk_host(self) -> None:
        return None

    async def free_spare(self, size: int, pause: base.Pause) -> None:
        """Do nothing: there is no disk."""

    async def free_space(self, size: int, pause: base.Pause) -> None:
        """Do nothing: there is no disk."""

    async def finish_purge(self, pause: base.Pause) -> None: ...

    def before_close(self) -> None: ...


def new_log(clock: Clock) -> WriteAheadLog:
    """Return empty tables, with a log that drops its records."""
    store = Store()
    store.start(0)
    lock = Lock()
    found = Manifest(store=os.urandom(8).hex())
    # only a real log and a saver use files
    log = _NoLog(Segment(cast(File, None), "", 0, 0), 0, 0, 0, "always", lock, store.watchers.durable)
    folder = Folder(cast(Files, None), "", found, lock)
    return WriteAheadLog(folder, store, log, clock, Recovered(found))


def in_memory(clock: Clock | None = None) -> HashTableEngine:
    """Return a new store whose pairs are lost when it is closed."""
    wal = new_log(clock or SystemClock())
    return HashTableEngine(base.Abilities(renews_readers=True, erases_rows=True), wal, None, MemoryRunner(wal))
