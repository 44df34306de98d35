"""Run maintenance in embedded mode: in the caller's thread, between two statements, and within a budget of bytes.

To take a lock, ``Access`` may have to read the store again, and then swaps in a new saver. So never keep a saver in a
variable across one of its calls.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import TYPE_CHECKING, Final, Protocol

from msgspec.structs import replace

from kvql_server.engines import base, threads
from kvql_server.engines.disk.files import SparingFiles
from kvql_server.engines.disk.log import FULL
from kvql_server.engines.hashtable.maintenance import is_working, rules, write_queue
from kvql_server.engines.hashtable.maintenance.rules import Job, State
from kvql_server.engines.hashtable.maintenance.scheduling_inputs import LOOK_US, log_size, observe
from kvql_server.engines.hashtable.persistence import erasing, merges
from kvql_server.engines.hashtable.persistence.erasing import ALL
from kvql_server.engines.hashtable.persistence.room import WORTH_BYTES
from kvql_server.engines.hashtable.store import UPKEEP_STEPS

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.maintenance.bulk import Host
    from kvql_server.engines.hashtable.persistence.layers import LayerSaver
    from kvql_server.engines.hashtable.table import Table

CALL_BYTES: Final = 2 << 20
"""One call of a program that has written so many bytes of log saves them before it returns."""
IMPORT_PAIRS = 8192
"""If few commits of a bulk load have written so many pairs of a table, as IMPORT does, it leaves the memory."""
_HISTORY_STEP_BYTES: Final = 1 << 20
_LOAD_COMMITS: Final = 1024
_LOAD_WRITE_BYTES: Final = 256 << 10
_LOAD_WRITES: Final = 512
"""A commit of so many bytes or writes is part of a load, as each page of IMPORT is."""
_SMALL_COMMIT_BYTES: Final = 8 << 10
"""Among commits up to this size, there are enough statements to spread merges over."""
_STEP_LOG_BYTES: Final = 128 << 10
"""Except in a load, upkeep runs after so many bytes of log. So merges keep pace with writes of large values."""


class Access(Protocol):
    """The way in which a program gets at the files: :class:`Alone`, or ``multiprocess.manifest_lock.SharedAccess``."""

    is_locked: bool
    """Whether this program has the lock for changing MANIFEST. A signal handler's statement can't get it then."""

    def changing(self, *, saves: bool, waits: bool = False) -> AbstractContextManager[bool]:
        """Return a context in which only this program changes MANIFEST. It yields False if that is not possible now.
        With ``saves``, the log begins a new file first."""

    def look(self, *, follows: bool = False) -> None:
        """Learn of the layers that other programs have written. If it ``follows``, apply their commits first."""

    def expire_due(self) -> bool: ...

    def expire_in_steps(self) -> Iterator[None]: ...

    def tending(self) -> AbstractContextManager[None]:
        """Return the context for one round of jobs."""


class Alone:
    """The access of a program that has locked all others out."""

    is_locked = False  # there is no such lock

    def __init__(self, saver: LayerSaver) -> None:
        self._wal = saver.wal

    def changing(self, *, saves: bool, waits: bool = False) -> AbstractContextManager[bool]:
        if saves:
            self._wal.rotate(lambda: None)
        return nullcontext(True)

    def look(self, *, follows: bool = False) -> None:
        """Do nothing: nobody else writes."""

    def expire_due(self) -> bool:
        return self._wal.expire_due()

    def expire_in_steps(self) -> Iterator[None]:
        yield from self._wal.store.in_steps(self._wal.expire_due, UPKEEP_STEPS)

    def tending(self) -> AbstractContextManager[None]:
        return nullcontext()


class ProgramRunner:
    """Implements ``Runner``, ``indexes.Host`` and ``admin_interface.Pacing``."""

    def __init__(self, saver: LayerSaver, access: Access) -> None:
        self.on_growth: Callable[[], None] | None = None
        self.has_truncated = False
        self.new_bulk_host: Callable[[], Host] | None = None
        self._access = access
        self._clock = saver.wal.clock
        self.install(saver)

    def install(self, saver: LayerSaver) -> None:
        """Begin with a store that was just read."""
        self._saver = saver
        self._mark_tended()
        self._has_written = False
        self._has_loaded = False
        """Whether a write since the last upkeep had several commits, or was large."""
        self._call_bytes = 0
        """The bytes of log since the last :meth:`finish_load`."""
        self._looked_at = self._clock.steady() - LOOK_US
        self._disk_bytes = ALL
        """The free disk space at the last look."""
        self._was_full = False
        """Whether a commit has lacked disk space since the last save."""
        saver.wal.on_full = self._give_way
        saver.wal.on_growth = self._note_growth

    def _mark_tended(self) -> None:
        self._tended_revision = self._saver.store.revision
        self._tended_end = self._saver.wal.log.segment.end

    # ── commits ───────────────────────────────────────────────────────────────────────────────────────────────

    def before_commit(self, transactions: Sequence[base.Transaction]) -> Sequence[base.Transaction]:
        for transaction in transactions:
            if len(transaction.writes) >= _LOAD_WRITES:
                self._has_loaded = True
        saver = self._saver
        if saver.resident.stack.layers and saver.read_ahead(transactions):
            self.has_truncated = True
        return transactions

    def bulk_host(self) -> Host | None:
        return None if self.new_bulk_host is None else self.new_bulk_host()

    def _note_growth(self, size: int, revisions: int) -> None:
        if revisions:  # otherwise another program has written
            self._has_written = True
            self._call_bytes += size
            # a group reserves more revisions than bytes, and is no load
            if size >= _LOAD_WRITE_BYTES or 1 < revisions < size:
                self._has_loaded = True
        least = rules.PROGRAM.bytes if self._has_loaded else _STEP_LOG_BYTES
        grown = self._saver.wal.log.segment.end + size - self._tended_end
        if grown >= least and self.on_growth is not None:
            self.on_growth()

    def _give_way(self, reserve: Callable[[], None], size: int) -> None:
        """Free disk space for a commit: first dead rows, and only then history."""
        self._was_full = True
        if self.on_growth is not None:  # upkeep may free more before the next statement
            self.on_growth()
        with suppress(OSError, base.EngineError), self._access.changing(saves=False, waits=True):
            merges.free_space(self._saver, size)
        self._saver.keeper.space.attempt(reserve, size)

    # ── between statements ────────────────────────────────────────────────────────────────────────────────────

    def steps(self) -> Iterator[None]:
        with self.optional():  # a damaged layer must not fail statements that do not need it
            if not is_working(self._saver.wal) or self._access.is_locked:
                return
            yield from self._access.expire_in_steps()
            yield from self._saver.store.tidy(self._saver.history_time())
            write_queue(self._saver.wal)
            if not self._saver.wal.is_closed:
                with self._access.tending():
                    self._tend_files()

    def _tick(self) -> None:
        for _ in self.steps():
            pass

    def costly_snapshot(self) -> int | None:
        return self._saver.resident.costly_snapshot()

    def finish_truncation(self) -> None:
        self.has_truncated = False
        if self._saver.wal.failed is None and self._saver.keeper.has_large_sweep:
            self._tick()

    def finish_load(self) -> None:
        size = self._call_bytes
        self._call_bytes = 0
        if self._saver.wal.failed is None and size >= CALL_BYTES:
            # the load has ended, so the limits of a calm store apply
            self._has_loaded = False
            self._mark_tended()
            self._tick()

    def _tend_files(self) -> None:
        pace = self._take_pace()
        imported: list[Table] = []
        with self.optional():
            is_time = self._clock.steady() >= self._looked_at + LOOK_US
            if is_time or rules.is_log_long(pace, rules.PROGRAM):  # another program may have saved the log
                self._looked_at = self._clock.steady()
                self._access.look()
            job = rules.next_job(self._observe(pace, with_history=is_time, with_deadlines=is_time), rules.PROGRAM)
            if job is Job.TEND_HISTORY:  # this is short, so one more job may follow
                self._tend_history(_HISTORY_STEP_BYTES)
                state = self._observe(pace, with_history=False, with_deadlines=is_time)
                job = rules.next_job(state, rules.PROGRAM, after=job)
            if job is Job.SAVE and pace.is_busy:
                imported = self._imported_tables()
            if job in (None, Job.MERGE) and self._saver.gradual is not None:
                self._continue_gradual()
            elif job in (Job.SAVE, Job.MERGE) and self._has_leisure(pace):
                self._run_gradually(job)
            else:
                self._run(job, is_loading=pace.is_busy)
            if self._saver.gradual is not None and self.on_growth is not None:
                self.on_growth()  # the next statement goes on with it
        saver = self._saver
        with saver.store.mutex:
            saver.move_tables()
            saver.resident.tidy(imported)
        self._mark_tended()

    def _take_pace(self) -> State:
        """Return how much this program has written since the last upkeep, and begin to count again."""
        saver = self._saver
        has_grown = self._has_loaded and saver.wal.log.segment.end - self._tended_end >= rules.PROGRAM.bytes
        is_loading = has_grown or saver.store.revision - self._tended_revision >= _LOAD_COMMITS
        has_written = self._has_written
        self._has_loaded = False
        self._has_written = has_written and is_loading  # the end of a load still needs its save
        if is_loading:
            self._disk_bytes = saver.room.allowed()
        load_bytes = rules.load_bytes(saver.resident.budget, self._disk_bytes)
        return State(log=log_size(saver), load_bytes=load_bytes, has_written=has_written, is_busy=is_loading)

    def _observe(self, pace: State, *, with_history: bool, with_deadlines: bool) -> State:
        saver = self._saver
        # no job may see half of a large commit
        if self._clock.steady() < saver.attempts.retry_at or saver.store.backlog is not None:
            return State(must_wait=True)
        state = observe(saver, with_history=with_history, with_deadlines=with_deadlines)
        return replace(
            state,
            load_bytes=pace.load_bytes,
            has_written=pace.has_written,
            is_busy=pace.is_busy,
            has_space_to_free=self._was_full and self._deleted_bytes() >= WORTH_BYTES,
        )

    def _deleted_bytes(self) -> int:
        """Return by how much the pairs have shrunk since the last save."""
        stack = self._saver.stack
        return sum(stack.totals(name).bytes for name in stack.namespaces) - self._saver.store.pair_bytes

    def _imported_tables(self) -> list[Table]:
        store = self._saver.store
        if store.revision - self._saver.revision >= rules.PROGRAM.commits:
            return []
        return [table for table in store.tables.values() if len(table.all_unsaved()) > IMPORT_PAIRS]

    def _run(self, job: Job | None, *, is_loading: bool) -> None:
        if job is Job.ERASE:
            self._erase(ALL if erasing.is_late(self._saver) else self._budget)
        elif job is Job.SAVE:
            self._save_and_merge(0 if is_loading else self._budget)
        elif job is Job.CONTINUE_ERASURE:
            self._erase(self._budget)
        elif job is Job.MERGE and merges.next_merge(self._saver):
            self.merge()

    def _has_leisure(self, pace: State) -> bool:
        """Return whether small writes are coming in, and nothing makes merging urgent."""
        saver = self._saver
        if self.on_growth is None or pace.is_busy or self._was_full or not self._has_small_commits:
            return False
        return bool(saver.stack.layers) and not saver.stack.old_bytes and not merges.is_far_behind(saver)

    def _run_gradually(self, job: Job | None) -> None:
        if job is Job.SAVE:
            self.save()
            self._saver.release_replaced()
        elif merges.next_merge(self._saver):
            with self._access.changing(saves=False) as may_change:
                if may_change:
                    merges.begin_gradual(self._saver)

    def _continue_gradual(self) -> None:
        gradual = self._saver.gradual
        assert gradual is not None
        try:
            if gradual.layers is None:
                gradual.go_on()
                return
            with self._access.changing(saves=False) as may_change:
                if may_change:
                    merges.end_gradual(self._saver)
            self._saver.gradual = None
        except BaseException:
            self._saver.gradual = None
            raise

    @property
    def _has_small_commits(self) -> bool:
        saver = self._saver
        commits = saver.store.revision - self._tended_revision
        return saver.wal.log.segment.end - self._tended_end < commits * _SMALL_COMMIT_BYTES

    @property
    def _budget(self) -> int:
        return self._saver.merger.budget

    @contextmanager
    def optional(self) -> Iterator[None]:
        """Log a failure of the work inside, and try it again later."""
        try:
            yield
        except (OSError, base.EngineError) as e:
            self._saver.attempts.postpone(self._saver.wal, e)

    # ── closing ───────────────────────────────────────────────────────────────────────────────────────────────

    def before_close(self) -> None:
        if self._saver.wal.failed is not None:
            return
        with self.optional(), suppress(ImportError):  # nothing can be imported while Python exits
            self._access.look(follows=True)
            job = None
            while job is not Job.SAVE:
                state = self._observe_at_close(job)
                job = rules.next_job(state, rules.CLOSING_PROGRAM, after=job)
                if job is None:
                    break
                self._run_at_close(job, state)

    def _observe_at_close(self, last: Job | None) -> State:
        saver = self._saver
        may_erase = last is not Job.ERASE
        has_purged = may_erase and saver.store.purged and saver.merger.purge_lack(saver.stack) is None
        state = observe(saver, with_history=last is None, with_deadlines=may_erase and not has_purged)
        return replace(state, has_purged=has_purged)

    def _run_at_close(self, job: Job, state: State) -> None:
        """Run a job to its end, because no later statement can go on with it."""
        if job is Job.TEND_HISTORY:
            with self._saver.wal.using_spare():
                self._tend_history(ALL)
        elif job is Job.ERASE and state.has_purged:
            self._saver.store.purged = False
            self.erase_purged()
        elif job is Job.ERASE:
            self._erase(ALL)
        elif job is Job.SAVE:
            has_loaded = state.log.commits >= 16 * rules.PROGRAM.commits
            self._save_and_merge(0 if has_loaded else self._budget)

    # ── the jobs ──────────────────────────────────────────────────────────────────────────────────────────────

    def save(self) -> None:
        """Write the commits since the newest layer as further layers."""
        self._saver.check_whole()
        with self._access.changing(saves=True) as may_change:
            if may_change:
                self._saver.save()

    def _save_and_merge(self, budget: int) -> None:
        self._saver.check_whole()
        with self._access.changing(saves=True) as may_change:
            if may_change:
                merges.save_and_merge(self._saver, budget)
                self._was_full = False

    def merge(self) -> bool:
        """Merge within the budget of one statement. Return whether there is more to do."""
        with self._access.changing(saves=False) as may_change:
            if may_change:
                merges.merge(self._saver, self._budget)
        return merges.next_merge(self._saver) is not None

    def _tend_history(self, size: int) -> None:
        with self._access.changing(saves=False) as may_change:
            if may_change:
                self._saver.tend_history(size)

    def _erase(self, size: int, *, waits: bool = False, everything: bool = False) -> None:
        """Begin an erasure, or go on with it, and write about ``size`` bytes. If ``waits``, the caller needs it now."""
        self._saver.check_whole()
        is_asked = waits or self._saver.owes_erasure
        begins = is_asked or size == ALL or not self._saver.is_erasing  # more may have ended since it began
        if begins and (is_asked or erasing.needs_expiry(self._saver)):
            while self._access.expire_due():
                pass
        saves = begins and (is_asked or erasing.needs_save(self._saver))
        with self._access.changing(saves=saves, waits=waits) as may_change:
            if not may_change:
                return
            saver = self._saver
            with saver.wal.using_spare():
                if begins:
                    erasing.begin(saver, saves=saves, with_catalog=is_asked, everything=everything)
                # VACUUM and PURGE may take minutes. This part only merges layers, as a server does beside commits.
                with threads.admitting_handlers(waits and self._access.is_locked):
                    erasing.go_on(saver, size, is_asked=is_asked)
        saver.owes_erasure = False
        with saver.store.mutex:
            saver.move_tables()
            saver.store.forget_unkept(saver.resident.stack.revision)

    # ── new indexes ───────────────────────────────────────────────────────────────────────────────────────────

    @property
    def saver(self) -> LayerSaver:
        return self._saver

    def can_change_files(self) -> bool:
        with self._access.changing(saves=False) as may_change:
            return may_change

    async def save_log(self, pause: base.Pause) -> None:
        with self.optional():
            self._saver.check_whole()
            with self._access.changing(saves=True) as may_change:
                await pause()
                if may_change:
                    merges.save_and_merge(self._saver, 0)

    async def change_files(self, job: Callable[[], None]) -> None:
        self._saver.wal.log.flush()
        with self.optional(), self._access.changing(saves=False, waits=True):
            job()
            self._saver.move_tables()
            self._saver.store.purged |= bool(self._saver.stack.purged)

    # ── on request ────────────────────────────────────────────────────────────────────────────────────────────

    def rewrite(self, *, everything: bool = True) -> None:
        """Save the log, and rewrite all layers, or only the overdue ones."""
        self._saver.wal.check()
        self._saver.wal.finish_work()
        try:
            self._erase_now(everything=everything)
        except OSError as e:
            kind = base.StoreFull if e.errno in FULL else base.DiskFailed
            raise kind(f"cannot rewrite the files in {self._saver.folder.path}: {e.strerror or e}") from None
        self._saver.wal.check()

    def _erase_now(self, *, everything: bool) -> None:
        try:
            self._erase(ALL, waits=True, everything=everything)
        except OSError as e:
            if e.errno not in FULL or not isinstance(self._saver.folder.files, SparingFiles):
                raise
            with self._access.changing(saves=False, waits=True):
                self._saver.make_room()
            self._erase(ALL, waits=True, everything=everything)

    async def vacuum(self, pause: base.Pause) -> None:
        self.rewrite()

    def erase_purged(self) -> None:
        """If this fails, raise :class:`base.EngineError`. Upkeep then tries again."""
        self._saver.owes_erasure = True
        self.rewrite(everything=False)

    async def erase_rows(self, pause: base.Pause) -> None:
        """Leave it to the end of the statement, when other programs can write again."""
        self._saver.store.purged = True

    async def free_spare(self, size: int, pause: base.Pause) -> None:
        """See ``admin_interface.Archiving``."""
        if self._saver.is_crowded(size):
            await self.free_space(0, pause)

    async def free_space(self, size: int, pause: base.Pause) -> None:
        """See ``admin_interface.Archiving``."""
        if self._saver.wal.log.is_in_group:
            return
        with self.optional():
            self._saver.check_whole()
            with self._access.changing(saves=True, waits=True):
                merges.free_spare(self._saver, size)

    async def finish_purge(self, pause: base.Pause) -> None:
        """Do nothing: a program erases at the end of the statement, and reports a failure then."""
