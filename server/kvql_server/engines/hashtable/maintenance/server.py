"""Run maintenance for a server whose store is in a folder. Its worker saves, merges and loads while the event loop
answers requests.

Once the store is open, only the worker and the last step of a bulk commit change MANIFEST.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from kvql_server.engines import base
from kvql_server.engines.hashtable.lsm import choosing
from kvql_server.engines.hashtable.maintenance import is_working, rules, tend_tables
from kvql_server.engines.hashtable.maintenance.preloading import Preloader
from kvql_server.engines.hashtable.maintenance.rules import Job, State
from kvql_server.engines.hashtable.maintenance.scheduling_inputs import LOOK_US, log_size, observe
from kvql_server.engines.hashtable.maintenance.server_bulk import ServerHost
from kvql_server.engines.hashtable.maintenance.worker import Work, Worker
from kvql_server.engines.hashtable.persistence import erasing, merges
from kvql_server.engines.hashtable.persistence.layers import LayerSaver
from kvql_server.engines.hashtable.persistence.room import WORTH_BYTES

BEHIND: Final = 2
"""If the log is so many times as long as a save needs, the worker no longer rests. At twice this length, bulk writes
wait for it."""
REST: Final = 3
"""The worker sleeps so many times as long as it computes, unless it is behind or VACUUM waits for it."""
BULK_REST: Final = 0.25
"""The same during a bulk commit, for which the writers of its tables wait."""
_HISTORY_JOB_BYTES: Final = 16 << 20
_FULL_BYTES: Final = 1 << 20
_POLL_S: Final = 0.005
_ERASURES_MAX: Final = 3
"""A merge between two steps of an erasure can copy a purged key as a removed one, which needs a further erasure. If
layers are still left after so many, they belong to later statements."""


class ServerRunner:
    """Implements ``Runner`` and ``indexes.Host``."""

    def __init__(self, saver: LayerSaver) -> None:
        clock = saver.wal.clock
        self._saver = saver
        self._wal = saver.wal
        self._store = saver.store
        self._clock = clock
        self._worker = Worker(saver.wal, saver.attempts, saver.interval_us, self._next_work)
        self._host = ServerHost(saver, self._worker, self._is_save_urgent)
        self._preloader = Preloader(saver.store, self._is_worker_needed)
        self._now = clock.now()
        """The time of the last upkeep. The worker uses it, because the clock belongs to the engine's thread."""
        self._seen_revision = saver.store.revision
        self._quiet_at = clock.steady() + LOOK_US
        """The steady time from which the store is quiet, unless it gets another commit."""
        self._look_us = min(saver.interval_us, LOOK_US)
        self._erasure_look_at = 0
        self._history_look_at = 0
        self._save_at = clock.steady() + saver.interval_us
        self._disk_bytes = erasing.ALL
        """The free disk space at the last look."""
        self._is_erasing = saver.merger.is_erasing  # this loads the merger before two threads use it
        self._is_overrun = False
        self._has_excess_history = False
        self._most_bytes = sum(saver.stack.totals(name).bytes for name in saver.stack.namespaces)
        """The largest size of all pairs since the last erasure."""
        self._wants_all = False
        """Whether VACUUM has asked for the next rewrite. PURGE needs only the overdue layers."""
        self._vacuumed_revision = -1
        self._vacuumed_until = 0
        """Until this steady time, a VACUUM at the same revision need not repeat the work of the last one."""
        # The jobs that free space for waiting requests have numbers: the last one that is wanted, begun and ended.
        self._wanted_bytes = 0
        self._freeings_wanted = 0
        self._freeings_begun = 0
        self._freeings_ended = 0
        self._index_jobs: deque[Work] = deque()
        """The jobs for new indexes, which go before all others. Each one stays here until it has ended."""
        self._waits = 0
        self._waited_at = 0
        """The number of reads that requests had waited for at the last commit, and the time when it last grew."""
        saver.history_time = self._history_time
        saver.release_replaced = self._release_replaced

    def _history_time(self) -> int:
        return self._now if self._store.threads.is_working else self._clock.now()

    def _release_replaced(self) -> None:
        saver = self._saver
        if saver.room.allowed() < saver.stack.bytes:  # otherwise the next upkeep is early enough
            self._store.threads.inside(saver.move_tables)

    # ── commits ───────────────────────────────────────────────────────────────────────────────────────────────

    def before_commit(self, transactions: Sequence[base.Transaction]) -> Sequence[base.Transaction]:
        waits = self._store.threads.waits
        if waits != self._waits:
            self._waits = waits
            self._waited_at = self._clock.now() + self._clock.pause_us
        if len(transactions) == 1 and 0 < transactions[0].time <= self._waited_at:
            # other requests may have run since its snapshot, and have seen that later pairs are expired
            transactions = [replace(transactions[0], time=0)]
        if self._saver.resident.stack.layers:
            self._saver.read_ahead(transactions)
        return transactions

    def bulk_host(self) -> ServerHost:
        return self._host

    def is_overrun(self) -> bool:
        """Return whether saving is so far behind that bulk writes should wait."""
        return self._is_overrun

    # ── each tenth of a second ────────────────────────────────────────────────────────────────────────────────

    def steps(self) -> Iterator[None]:
        if self._wal.failed is not None:
            self._is_overrun = False  # the waiting writes should get their error
        try:
            if is_working(self._wal):
                yield from tend_tables(self._wal, self._clock.now)
                if not self._wal.is_closed:
                    self._drive()
        except (OSError, base.EngineError) as e:  # a damaged layer must not stop the server
            self._saver.attempts.postpone(self._wal, e)
        yield from self._saver.resident.release()

    def _drive(self) -> None:
        store = self._store
        self._now = self._clock.now()
        if store.revision != self._seen_revision:
            self._seen_revision = store.revision
            self._quiet_at = self._clock.steady() + LOOK_US
        self._preloader.observe(self._clock.steady())
        self._most_bytes = max(self._most_bytes, store.pair_bytes)
        resident = self._saver.resident
        with store.mutex:
            self._saver.move_tables()
            resident.tidy()
            self._has_excess_history = resident.shed_excess()
        self._worker.drive()
        self._set_pace()

    def _set_pace(self) -> None:
        """Decide how much the worker yields to requests, and whether bulk writes must wait for it."""
        log = log_size(self._saver)
        # if saving fails, it is no use to hurry or to wait
        is_behind = log.exceeds(BEHIND * self._load_bytes) and self._saver.attempts.error is None
        self._is_overrun = is_behind and log.exceeds(2 * BEHIND * self._load_bytes)
        rest: float = REST
        if is_behind or self._freeings_ended < self._freeings_wanted:
            rest = 0
        elif self._host.has_worker or self._index_jobs:
            rest = BULK_REST
        elif self._worker.is_awaited:
            rest = 1
        self._store.threads.rest = rest

    @property
    def _load_bytes(self) -> int:
        return rules.load_bytes(self._saver.resident.budget, self._disk_bytes)

    def _is_save_urgent(self) -> bool:
        return log_size(self._saver).exceeds(self._load_bytes)

    def _is_worker_needed(self) -> bool:
        """Return whether a request is waiting for the worker."""
        needs_space = self._freeings_wanted > self._freeings_begun
        return needs_space or self._host.has_worker or self._worker.is_asked or bool(self._index_jobs)

    # ── choosing the next job ─────────────────────────────────────────────────────────────────────────────────

    def _next_work(self) -> Work | None:
        if self._host.has_worker:
            return None
        if self._is_erasing and not self._saver.is_erasing:
            self._is_erasing = False
            self._worker.end_rewrite()
            self._forget()
        self._freeings_ended = self._freeings_begun  # the worker is idle
        if self._freeings_wanted > self._freeings_begun:
            self._freeings_begun += 1
            size = self._wanted_bytes
            self._wanted_bytes = 0
            return partial(merges.free_spare, self._saver, size)
        if self._index_jobs:
            return self._index_jobs[0]
        steady = self._clock.steady()
        state = self._observe(steady)
        job = rules.next_job(state, rules.SERVER)
        if not state.must_wait:
            self._restart_timers(job, steady)
        while job is not None:
            if (work := self._work_for(job, steady)) is not None:
                return work
            job = rules.next_job(state, rules.SERVER, after=job)
        return None

    def _observe(self, steady: int) -> State:
        saver = self._saver
        if self._worker.is_asked:
            return State(is_vacuum_asked=True)
        if steady < saver.attempts.retry_at:
            return State(must_wait=True)
        is_time = steady >= self._erasure_look_at
        if is_time:
            self._erasure_look_at = steady + self._look_us
            self._disk_bytes = saver.room.allowed()
        deleted = self._most_bytes - self._store.pair_bytes
        with_history = steady >= self._history_look_at
        return replace(
            observe(saver, with_history=with_history, with_deadlines=is_time and not self._is_erasing),
            load_bytes=self._load_bytes,
            levels=saver.stack.depth if self._is_erasing else 0,
            is_busy=steady < self._quiet_at,
            is_idle=self._preloader.is_idle,
            has_space_to_free=is_time and self._disk_bytes < _FULL_BYTES and deleted >= WORTH_BYTES,
            is_interval_over=steady >= self._save_at,
            # while an old snapshot keeps the tables on older layers, another save would free nothing
            has_excess_history=self._has_excess_history and saver.resident.stack is saver.stack,
        )

    def _restart_timers(self, job: Job | None, steady: int) -> None:
        """Restart each timer that has run out, unless a more urgent job has come before its own."""
        if steady >= self._history_look_at and job not in (Job.VACUUM, Job.ERASE):
            self._history_look_at = steady + self._look_us
        if steady >= self._save_at and (job is None or job >= Job.SAVE):
            self._save_at = steady + self._saver.interval_us
            self._forget()

    def _work_for(self, job: Job, steady: int) -> Work | None:
        """Return the function for the worker, or None if the job has nothing to do."""
        saver = self._saver
        if job is Job.VACUUM:
            # PostgreSQL's tools send one VACUUM for each table
            is_repeat = self._store.revision == self._vacuumed_revision and steady < self._vacuumed_until
            everything = self._wants_all and not is_repeat
            self._wants_all = False
            return self._erasure(everything=everything)
        if job is Job.TEND_HISTORY:
            return partial(saver.tend_history, _HISTORY_JOB_BYTES)
        if job is Job.ERASE:
            return self._erasure(everything=False)
        if job is Job.SAVE:
            return partial(merges.save_and_merge, saver, 0)
        if job is Job.LOAD:
            return saver.resident.next_load()
        if job is Job.CONTINUE_ERASURE:
            return self._continue_erasure
        if job is Job.PRELOAD:
            return self._preloader.next_work()
        is_quiet = steady >= self._quiet_at
        if merges.next_merge(saver, is_quiet=is_quiet) is None:
            return None
        return partial(merges.merge, saver, choosing.step_bytes(saver.stack.bytes), is_quiet=is_quiet)

    def _erasure(self, *, everything: bool) -> Work:
        self._worker.begin_rewrite()
        self._is_erasing = True
        self._saver.attempts.retry_at = 0
        return partial(self._begin_erasure, everything=everything)

    def _forget(self) -> None:
        """Free the changes that were kept only until the layers have them."""
        saver = self._saver
        with self._store.mutex:
            saver.move_tables()
            if saver.resident.stack is saver.stack:
                self._store.forget_unkept(saver.revision)

    # ── in the worker ─────────────────────────────────────────────────────────────────────────────────────────

    def _begin_erasure(self, *, everything: bool) -> None:
        """Save, and make the first step of an erasure. The next jobs go on with it."""
        pair_bytes = self._store.pair_bytes
        self._store.threads.inside(partial(self._wal.expire_all, self._now))
        with self._wal.using_spare():
            erasing.begin(self._saver, saves=True, with_catalog=True, everything=everything)
        self._most_bytes = pair_bytes
        self._continue_erasure()

    def _continue_erasure(self) -> None:
        size = choosing.step_bytes(self._saver.stack.bytes)
        with self._wal.using_spare():
            erasing.go_on(self._saver, size, is_asked=self._worker.is_awaited)

    # ── new indexes ───────────────────────────────────────────────────────────────────────────────────────────

    @property
    def saver(self) -> LayerSaver:
        return self._saver

    def can_change_files(self) -> bool:
        return not self._host.has_worker

    async def save_log(self, pause: base.Pause) -> None:
        await self.change_files(partial(merges.save_and_merge, self._saver, 0), pause)

    async def change_files(self, job: Callable[[], None], pause: base.Pause = base.at_once) -> None:
        """Queue a job for the worker, and wait for it. The job runs even if the wait is cancelled."""
        ended = threading.Event()

        def run() -> None:
            try:
                job()
            finally:
                self._index_jobs.popleft()
                ended.set()

        self._index_jobs.append(run)
        while self._store.threads.may_wait and is_working(self._wal) and not ended.is_set():
            self._drive()
            await asyncio.sleep(_POLL_S)
            await pause()

    # ── on request ────────────────────────────────────────────────────────────────────────────────────────────

    async def vacuum(self, pause: base.Pause) -> None:
        revision = self._store.revision
        self._wants_all = True
        await self._worker.vacuum(self._drive, pause)
        self._note_vacuum(revision)

    async def erase_rows(self, pause: base.Pause) -> None:
        for _ in range(_ERASURES_MAX):
            await self._worker.vacuum(self._drive, pause)
            if not self._saver.stack.purged:
                return

    def rewrite(self) -> None:
        revision = self._store.revision
        self._wants_all = True
        self._worker.rewrite(self._drive)
        self._note_vacuum(revision)

    def _note_vacuum(self, revision: int) -> None:
        self._vacuumed_revision = revision
        self._vacuumed_until = self._clock.steady() + LOOK_US

    def erase_purged(self) -> None:
        self.rewrite()

    async def finish_purge(self, pause: base.Pause) -> None:
        has_purged = self._store.purged
        self._store.purged = False
        if has_purged and (lack := self._saver.merger.purge_lack(self._saver.stack)) is not None:
            raise base.StoreFull(lack.strerror)
        if has_purged and self._saver.room.is_tight() and self._store.threads.may_wait:
            # Upkeep would erase the namespace a little later, or after its pause if a save has failed for lack of
            # space. But the user expects the next write to succeed.
            with suppress(base.DiskFailed):  # this is logged, and upkeep tries again
                await self._worker.vacuum(self._drive, pause)
            await self._free_space(pause)

    async def free_spare(self, size: int, pause: base.Pause) -> None:
        """See ``admin_interface.Archiving``."""
        if self._store.threads.may_wait and self._saver.is_crowded(size):
            await self._free_space(pause)

    async def free_space(self, size: int, pause: base.Pause) -> None:
        """See ``admin_interface.Archiving``."""
        if self._store.threads.may_wait:
            self._wanted_bytes = max(self._wanted_bytes, size)
            await self._free_space(pause)

    async def _free_space(self, pause: base.Pause) -> None:
        """Wait until the worker has saved the log and removed dead rows, or has failed to."""
        wanted = self._freeings_wanted = self._freeings_begun + 1
        # the worker of a bulk commit may be waiting for the caller's locks
        while self._freeings_ended < wanted and not self._host.has_worker:
            self._wal.check()
            self._drive()
            await asyncio.sleep(_POLL_S)
            await pause()

    def before_close(self) -> None:
        self._wal.stop_threads()
        if self._wal.failed is not None:
            return
        while self._index_jobs:
            self._worker.attempt(self._index_jobs[0])
        state = observe(self._saver, with_history=False, with_deadlines=False)
        if rules.next_job(state, rules.CLOSING_SERVER) is Job.SAVE:
            self._worker.attempt(self._saver.save)
