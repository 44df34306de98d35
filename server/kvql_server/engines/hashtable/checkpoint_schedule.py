"""Decide when to write a checkpoint (a file with all pairs): at intervals, after a failure, and when a caller asks."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from kvql_server.engines.disk.log import Log
from kvql_server.engines.hashtable.checkpoint_job import Folder, Job
from kvql_server.engines.hashtable.recovery import Recovered
from kvql_server.engines.hashtable.store import Store
from kvql_server.system.clock import Clock

RETRY_S: Final = 10.0
"""How many seconds to wait after a failed checkpoint before the next attempt."""


class Checkpoints:
    """Decides when a store writes a checkpoint (a file with all pairs), and starts each step of it.

    The function ``begin`` takes the snapshot for a checkpoint, after a new log file was created for later commits. It
    returns false if this file already contains commits. Then another file is created, and ``begin`` is called again.
    """

    def __init__(
        self,
        folder: Folder,
        log: Log,
        store: Store,
        clock: Clock,
        interval_s: float,
        recovered: Recovered,
        begin: Callable[[Job], bool],
    ) -> None:
        self._folder = folder
        self._log = log
        self._store = store
        self._clock = clock
        self._begin = begin
        self._interval = round(interval_s * 1_000_000)
        self._job: Job | None = None
        self._last: int | None = None
        self._next = clock.steady() + self._interval
        self._overdue = self._next - (0 if recovered.began is None else clock.now() - recovered.began)
        """When the interval ends if it is counted from the last checkpoint, even one of an earlier opening."""
        self._revision = recovered.revision if not recovered.records else -1
        """The revision of the newest checkpoint. It is -1 if the log had later commits when the store was opened, so
        that a new checkpoint is written."""
        # how many times old history had been removed when the last checkpoint was written
        self._trimmed = store.trimmed
        self._error: str | None = None
        self.ended = 0
        """The number of checkpoints that were written or have failed."""
        self._requested = 0

    def request(self) -> int:
        """Let a new checkpoint begin as soon as possible. Return the value that ``ended`` has after it."""
        self._requested = self.ended + (1 if self._job is None else 2)
        return self._requested

    def drive(self) -> None:
        """Begin a checkpoint if it is time for one, or start the next step of the one that is being written."""
        job = self._job
        if job is None:
            if self.is_due() or self.ended < self._requested:
                self._job = Job(self._folder, self._log, self._store, gently=True)
                self._job.start()
        elif not job.busy:
            if job.error is not None or job.begun:
                self._end(job)
            elif self._store.backlog is None:
                self._begin(job)
                job.start()

    def finish(self) -> None:
        """Wait until the checkpoint that is being written is complete, or has failed."""
        while self._job is not None:
            self._job.join()
            self.drive()

    def write(self) -> str | None:
        """Write a checkpoint in the caller's thread, if anything changed since the last one.

        Return the reason if this failed, otherwise None.
        """
        if not self._is_stale():
            return None
        job = Job(self._folder, self._log, self._store, gently=False)
        job.prepare()
        while job.error is None and not self._begin(job):
            job.prepare()
        if job.error is None:
            job.write()
        self._end(job)
        return job.error

    def is_due(self) -> bool:
        return (self._clock.steady() >= self._next and self._is_stale()) or self.is_overdue()

    def is_overdue(self) -> bool:
        """Return whether the files contain values whose history has ended, and the interval has passed since the last
        checkpoint. Otherwise these values would stay for ever if the store is never open for a whole interval."""
        if self._clock.steady() < self._overdue or not self._is_stale():
            return False
        return self._store.trimmed != self._trimmed or self._store.has_unkept

    def cancel(self) -> None:
        """Stop the checkpoint that is being written, if there is one."""
        if self._job is not None:
            self._job.cancel()
            self._job.finish()
            self._job = None

    def status(self) -> dict[str, Any]:
        return {
            "last_checkpoint": self._last,
            "checkpoint_running": self._job is not None,
            "checkpoint_error": self._error,
        }

    def _is_stale(self) -> bool:
        """Return whether there were new commits, or old history was removed, since the last checkpoint."""
        return self._store.revision != self._revision or self._store.trimmed != self._trimmed

    def _end(self, job: Job) -> None:
        with self._store.mutex:
            job.finish()
        self._job = None
        self._error = job.error
        self.ended += 1
        now = self._clock.steady()
        if job.error is None:
            self._store.forget_unkept(job.revision)
            self._last = self._clock.now()
            self._next = now + self._interval
            self._revision, self._trimmed = job.revision, job.trimmed
        else:
            self._next = now + min(self._interval, round(RETRY_S * 1_000_000))
        self._overdue = self._next
