"""Give maintenance jobs to a server's worker one at a time, and let VACUUM wait for its own job."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from kvql_server.engines import base
from kvql_server.engines.disk.log import FULL
from kvql_server.engines.hashtable.persistence import RETRY_US, Attempts
from kvql_server.system.logs import logger

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.wal import WriteAheadLog

_LOGGER_NAME: Final = "kvql_server.engines.hashtable.upkeep.worker"
"""The module's former name, which logging configurations may refer to."""

Work: TypeAlias = Callable[[], object]

_VACUUM_S: Final = 0.005


class Worker:
    """The jobs of the thread in ``engines.threads``. Call the methods in the engine's thread."""

    def __init__(
        self, wal: WriteAheadLog, attempts: Attempts, interval_us: int, next_work: Callable[[], Work | None]
    ) -> None:
        self._wal = wal
        self._attempts = attempts
        self._retry_us = min(interval_us, RETRY_US)
        self._next_work = next_work
        # Rewrites of the files have numbers. These are the last one that VACUUM needs, that has begun, and has ended.
        self._requested = 0
        self._begun = 0
        self._ended = 0

    def drive(self) -> None:
        """Serve the worker, or give it the next job."""
        store = self._wal.store
        if store.backlog is not None:
            return  # it must not see half of a large commit
        store.threads.serve()
        if not store.threads.is_busy and (work := self._next_work()) is not None:
            store.threads.start(lambda: self.attempt(work))

    def attempt(self, work: Work) -> bool:
        """Run a job that writes files, and return whether it has succeeded. Otherwise log why."""
        try:
            work()
        except base.Closed:
            return False
        except Exception as e:  # noqa: BLE001 - any error is logged, and the job is tried again later
            self._report(e)
            self._attempts.retry_at = self._wal.clock.steady() + self._retry_us
            self.end_rewrite()
            return False
        return True

    def _report(self, error: Exception) -> None:
        path = self._wal.folder.path
        reason = str(error) or type(error).__name__
        if isinstance(error, OSError) and error.errno in FULL:
            reason = f"no space left for a checkpoint in {path} ({error.strerror}); free some space"
        self._attempts.error = reason
        is_expected = isinstance(error, OSError | base.EngineError)
        message = "the checkpoint of %s failed; the log still contains all commits: %s"
        logger(_LOGGER_NAME).error(message, path, reason, exc_info=None if is_expected else error)

    # ── VACUUM ────────────────────────────────────────────────────────────────────────────────────────────────

    @property
    def is_asked(self) -> bool:
        """Whether VACUUM needs a rewrite that has not begun."""
        return self._requested > self._begun

    @property
    def is_awaited(self) -> bool:
        """Whether VACUUM needs a rewrite that has not ended."""
        return self._requested > self._ended

    def ask(self) -> int:
        """Ask for a rewrite, and return its number. One that is under way may miss the newest commits."""
        self._requested = self._begun + 1
        return self._requested

    def begin_rewrite(self) -> None:
        self._begun += 1

    def end_rewrite(self) -> None:
        self._ended = self._begun

    async def vacuum(self, drive: Callable[[], None], pause: base.Pause) -> None:
        """Call ``drive`` until a new rewrite has ended. Raises :class:`base.EngineError` if it fails."""
        number = self.ask()
        while self._ended < number:
            self._wal.check()
            drive()
            await asyncio.sleep(_VACUUM_S)
            await pause()
        self._check_outcome()

    def rewrite(self, drive: Callable[[], None]) -> None:
        """Do the same, but block the thread."""
        number = self.ask()
        while self._ended < number:
            self._wal.check()
            drive()
            self._wal.finish_work()
        self._check_outcome()

    def _check_outcome(self) -> None:
        if self._attempts.error is not None:
            raise base.DiskFailed(f"the checkpoint failed: {self._attempts.error}")
