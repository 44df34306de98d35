"""Run maintenance for a store that is saved as checkpoints. Its only job is to save, which also erases all that has
ended."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from kvql_server.engines import base
from kvql_server.engines.hashtable.maintenance import is_working, rules, tend_tables
from kvql_server.engines.hashtable.maintenance.rules import Job, LogSize, State
from kvql_server.engines.hashtable.maintenance.worker import Work, Worker
from kvql_server.engines.hashtable.persistence import damaged_file_copies
from kvql_server.engines.hashtable.persistence.checkpoints import CheckpointSaver


class CheckpointRunner:
    """Implements ``Runner``."""

    def __init__(self, saver: CheckpointSaver, interval_us: int) -> None:
        self._saver = saver
        self._wal = saver.wal
        self._interval_us = interval_us
        self._has_erased_rows = False
        self._worker = Worker(saver.wal, saver.attempts, interval_us, self._next_work)

    def steps(self) -> Iterator[None]:
        if not is_working(self._wal):
            return
        yield from tend_tables(self._wal, self._wal.clock.now)
        if not self._wal.is_closed:
            self._worker.drive()

    def _next_work(self) -> Work | None:
        if rules.next_job(self._observe(), rules.SERVER) not in (Job.VACUUM, Job.SAVE):
            return None
        self._worker.begin_rewrite()
        return self._save

    def _observe(self) -> State:
        saver = self._saver
        clock = self._wal.clock
        is_time = clock.steady() >= saver.began_steady + self._interval_us
        # values whose history has ended must also leave a store that is never open for a whole interval
        is_late = saver.has_ended_values and clock.now() >= saver.began + self._interval_us
        return State(
            log=LogSize(commits=0 if saver.is_current else 1),  # a checkpoint costs the same for any number
            is_interval_over=is_time or is_late,
            must_wait=clock.steady() < saver.attempts.retry_at,
            is_vacuum_asked=self._worker.is_asked,
        )

    def _save(self) -> None:
        self._saver.save()
        if self._has_erased_rows:
            damaged_file_copies.remove_broken(self._wal.folder)
        self._worker.end_rewrite()

    def rewrite(self) -> None:
        wal = self._wal
        wal.check()
        wal.finish_work()
        with wal.store.mutex:
            wal.expire_all(wal.clock.now())
        if not (self._saver.is_current or self._worker.attempt(self._save)):
            wal.check()
            raise base.EngineError(f"the checkpoint failed, but no data was lost: {self._saver.attempts.error}")

    async def vacuum(self, pause: base.Pause) -> None:
        await self._worker.vacuum(self._worker.drive, pause)

    def erase_purged(self) -> None:
        with suppress(base.EngineError):  # the reason was logged, and the next checkpoint erases them
            self.rewrite()

    async def erase_rows(self, pause: base.Pause) -> None:
        """Write a checkpoint. It replaces all files that contain the erased states, including the log."""
        self._has_erased_rows = True
        await self.vacuum(pause)

    def before_commit(self, transactions: Sequence[base.Transaction]) -> Sequence[base.Transaction]:
        return transactions

    def bulk_host(self) -> None:
        return None

    async def free_spare(self, size: int, pause: base.Pause) -> None:
        """Do nothing: there is no spare space."""

    async def free_space(self, size: int, pause: base.Pause) -> None:
        """Do nothing: there are no layers."""

    async def finish_purge(self, pause: base.Pause) -> None:
        """Write a checkpoint, because a backup would copy the purged values from the old one and from the log."""
        try:
            await self.vacuum(pause)
        except base.DiskFailed as e:
            raise base.StoreFull(str(e)) from e

    def before_close(self) -> None:
        """Do nothing: another server must be able to take over at once."""
