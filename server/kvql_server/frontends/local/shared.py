"""Hold what the sessions of one store in this process share: its engine, its executor, and the lock for both."""

from __future__ import annotations

import math
import os
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import nullcontext, suppress
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from kvql import errors
from kvql.hosts import signals
from kvql.support.stepping import step
from kvql_server.engines import admin_interface, base, opening
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.request.errors import engine_error
from kvql_server.system import budget
from kvql_server.system.cached import cached
from kvql_server.system.clock import SystemClock
from kvql_server.system.settings import MEBIBYTE, Settings, with_message_limit

if TYPE_CHECKING:
    from kvql_server.engines.bulk import BulkEngine
    from kvql_server.executor import Executor, Lane
    from kvql_server.executor.prepared.deferred_counters import Postponed
    from kvql_server.frontends.local.single_writer_lock import WriteTurn
    from kvql_server.frontends.local.time_slicing import LocalWork

T = TypeVar("T")

START_NAMESPACE: Final = "main"
_QUERY_BYTES_MAX: Final = 1024 * MEBIBYTE
"""The highest default. A query that grows without end must fail soon, also on a large machine."""
_SWEEP_S: Final = 0.1
"""For so long, one statement removes the members of expired collections. Other programs cannot write meanwhile."""
_BETWEEN_S: Final = 0.0001
"""The time, in seconds, for which a thread leaves the store to others that wait for it."""
_LOOK_S: Final = 0.1
"""The interval, in seconds, at which a request that waits for the store checks whether it was cancelled."""
_HAND_OVER_S: Final = 0.02
"""How long a paused query waits at most for the waiting threads to take the lock."""
_POLL_S: Final = 0.002


class StoreLock:
    """A lock like ``threading.RLock``, but a thread that wants it again and again lets others have it in between.

    A write holds it from start to finish. A query *pauses* between its time slices: it releases the lock while other
    threads run their statements, and then continues with its snapshot (see ``time_slicing``).
    """

    def __init__(self) -> None:
        self.plain = self._lock = threading.RLock()
        """Short reads take this lock in a ``with`` statement, which no signal handler can interrupt half-way."""
        self.is_owned: Callable[[], bool] = cast(Any, self._lock)._is_owned
        """Returns whether the calling thread holds the lock."""
        self.callers: dict[int, tuple[LocalWork | None, ...]] = {}
        """The requests of each thread that is between ``take`` and ``release``. With more than one, see
        ``signal_reentrancy``."""
        self.deferred: dict[int, list[Callable[[], None]]] = {}
        """The functions to call when a thread has finished its outermost request."""
        self.requests = 0
        """Counts the requests that have taken the lock. A short read learns from it that it was interrupted by one."""
        self.short_reads = 0
        """The number of reads that hold ``plain`` or wait for it."""
        self.takers: list[None] = []
        """An item for each call of ``take`` that has the lock or waits for it."""
        self.waiting: set[int] = set()
        """The threads that wait in ``take``."""
        self.paused: dict[object, int] = {}
        """The sessions that are in the middle of a statement but have released the lock, with their threads."""
        self.has_threads = False
        """Whether more than one thread is known to have used the store."""
        self._first_thread = threading.get_ident()

    def note_thread(self) -> bool:
        """Record that the calling thread uses the store, and return ``has_threads``. To save time, short statements
        only call this occasionally."""
        if threading.get_ident() != self._first_thread:
            self.has_threads = True
        return self.has_threads

    def take(self, work: LocalWork | None = None, session: object = None, *, resumes: bool = False) -> None:
        """Wait for the lock, and take it. If ``work`` is cancelled meanwhile, raise its error.

        If another thread has paused a statement of ``session``, also wait until that statement has ended. ``resumes``
        means that the caller's request has only suspended itself.
        """
        if self.waiting:
            time.sleep(_BETWEEN_S)
        thread = threading.get_ident()
        if not resumes:
            self.callers[thread] = *self.callers.get(thread, ()), work
        self.takers.append(None)
        if not self._lock.acquire(False):
            self._wait(work, resumes)
        if work is not None:
            self.requests += 1
        while session in self.paused and self.paused[session] != thread:
            self.release()
            signals.sleep(_POLL_S)
            if work is not None:
                work.check()
            self.take(work)

    def _wait(self, work: LocalWork | None, resumes: bool) -> None:
        thread = threading.get_ident()
        self.waiting.add(thread)
        try:
            while not self._lock.acquire(timeout=_LOOK_S):
                signals.run_postponed()
                if work is not None:
                    work.check()
        except BaseException:
            self.release(is_held=False, suspends=resumes)
            raise
        finally:
            self.waiting.discard(thread)

    def release(self, *, is_held: bool = True, suspends: bool = False) -> None:
        """Undo ``take``. With ``suspends``, the request hasn't ended, and will take the lock back."""
        if is_held:
            self._lock.release()
        self.takers.pop()
        if suspends:
            return
        thread = threading.get_ident()
        if outer := self.callers.pop(thread)[:-1]:
            self.callers[thread] = outer
        elif self.deferred:
            for function in self.deferred.pop(thread, ()):
                function()

    def rest(self, seconds: float) -> None:
        """Let other threads use the store for this time, and then run the postponed signal handlers."""
        self.release(suspends=True)
        try:
            signals.sleep(seconds)
        finally:  # ``gevent.Timeout`` is raised in a sleep
            self._take_back()

    def pause(self, session: object, function: Callable[[], T]) -> T:
        """Call a function without the lock, in the middle of a statement of ``session``."""
        self.paused[session] = threading.get_ident()
        self.release(suspends=True)
        try:
            return function()
        finally:
            try:
                self._take_back()
            finally:
                self.paused.pop(session, None)

    def hand_over(self, session: object) -> None:
        """Pause a statement until each thread that is waiting now has had the lock."""
        ahead = self.waiting.copy()
        end_s = time.monotonic() + _HAND_OVER_S

        def wait() -> None:
            # Python's locks aren't fair, so this thread would get the lock back before a waiter has woken up.
            time.sleep(_BETWEEN_S)
            while not ahead.isdisjoint(self.waiting) and time.monotonic() < end_s:
                ahead.intersection_update(self.waiting)
                time.sleep(_BETWEEN_S)

        self.pause(session, wait)

    def wait_for_paused(self) -> None:
        """Let the statements that other threads have paused run to their end. The caller must hold the lock."""
        while set(self.paused.values()) - {threading.get_ident()}:
            self.rest(_POLL_S)

    def _take_back(self) -> None:
        """Take the lock even if a signal handler raises an exception, because the statement needs it to clean up."""
        try:
            self.take(resumes=True)
        except BaseException:
            self.take(resumes=True)
            raise

    def __enter__(self) -> None:
        self.take()

    def __exit__(self, *exc: object) -> None:
        self.release()


class Shared:
    """A storage engine, and the lock that lets one statement use it at a time. Several stores of one process can share
    it; ``users`` is the number of these stores."""

    foreign: Any = None
    """The foreign store behind the engine, or None."""
    sync_mode = "always"

    def __init__(self, engine: ManagedEngine, clock: SystemClock) -> None:
        self.engine = engine
        self.lock = StoreLock()
        self.users = 0
        self.statements = 0
        self.sharing = admin_interface.sharing(engine)
        """None unless other programs can use the folder."""
        self.repeating: Lane | None = None
        """The lane whose repeated transaction keeps other programs from writing until it ends, or None."""
        self.has_turn = self.has_counters = False
        """Whether ``turn`` and ``counters`` exist. A program that only reads loads neither."""
        self.is_history_pending = False
        """Whether the setting ``history`` waits to be stored, because the store was read-only when it was opened."""
        self.is_inherited = False
        """Whether this is a forked child's copy of its parent's store."""
        self.lanes: dict[Lane, str] = {}
        """The lanes that have used a transaction, each with the program's file and line where it first did."""
        self.costly_snapshot: int | None = None
        """The revision of an open snapshot that keeps too many writes in memory, as of the last ``tick``."""
        self._reported_snapshot: int | None = None
        self._clock = clock
        self._pacing = admin_interface.pacing(engine)
        if self._pacing is not None:
            self._pacing.on_growth = partial(setattr, self, "statements", 0)  # the next statement begins with ``tick``

    @cached
    def executor(self) -> Executor:
        from kvql_server.executor import Executor
        from kvql_server.sql.history import retention

        executor = Executor(self.engine, self._clock, settings({})[0], start_namespace=START_NAMESPACE)
        try:
            step(executor.start())
        except base.EngineError as e:
            raise engine_error(e) from e
        if self.sharing is not None:

            def on_catalog() -> None:
                step(retention.begin(self.engine, executor.catalog, again=True))
                executor.watches.look_again_for(None)

            self.sharing.watch_catalog(retention.RANGES, on_catalog)
        self._choose_history(executor)
        return executor

    def _choose_history(self, executor: Executor) -> None:
        """Store the setting ``history``, if the user has given it and the store can be written."""
        from kvql_server.sql.history import retention

        self.is_history_pending = bool(executor.settings.history)
        if self.is_history_pending and not (self.sharing is not None and self.sharing.read_only):
            self.is_history_pending = False
            try:
                step(retention.choose(self.engine, executor.catalog, executor.settings.history))
            except base.EngineError as e:
                raise engine_error(e) from e
            finally:
                self.release()

    def allow_writes(self) -> bool:
        """Return whether this program may write. If the store was read-only until its first write, reopen it now."""
        if self.sharing is not None and not self.sharing.allow_writes():
            return False
        if self.is_history_pending:
            self._choose_history(self.executor)
        return True

    @cached
    def turn(self) -> WriteTurn:
        from kvql_server.frontends.local.single_writer_lock import WriteTurn

        self.has_turn = True
        if self.sharing is not None:
            self.sharing.on_late_hold = self.commit_counters
        return WriteTurn(self.sharing)

    @cached
    def counters(self) -> Postponed:
        from kvql_server.executor.prepared.deferred_counters import Postponed
        from kvql_server.frontends.local.single_writer_lock import POSTPONED

        self.has_counters = True
        return Postponed(self.engine, POSTPONED)

    def commit_counters(self) -> None:
        if self.turn.has_postponed:
            self.counters.commit()

    def is_replaced(self) -> bool:
        """Return whether the folder was removed or replaced since it was opened."""
        try:
            cast(opening.LockedEngine, self.engine).lock.check()
        except OSError:
            return True
        return False

    def release(self) -> None:
        """Show this program's commits to the others, and let them write. The caller must hold the lock."""
        if self.has_turn and self.turn.lane is not None:
            self.turn.end_if_done()
        if self.sharing is None or not self.sharing.holds:
            return
        try:
            try:
                if self.has_counters:
                    self.counters.forget()
            finally:
                if self._keeps_lock:
                    self.sharing.publish()
                else:
                    self.repeating = None
                    self.sharing.release()
        except base.EngineError as e:
            raise engine_error(e) from e

    @property
    def _keeps_lock(self) -> bool:
        is_repeating = self.repeating is not None and self.repeating.transaction is not None
        is_firm = self.has_turn and (self.turn.is_firm or self.turn.suspended_by != 0)
        return (is_repeating or is_firm) and self.engine.failed is None

    def unlock(self) -> None:
        """End a statement: let other programs write, and other threads use the store."""
        try:
            self.release()
            if self._pacing is not None and self._pacing.has_truncated:
                self._pacing.finish_truncation()
        finally:
            self.lock.release()

    def may_load(self) -> bool:
        """Return whether a bulk commit is possible, and would disturb nobody."""
        if not self.engine.abilities.commits_bulk or self.is_inherited:
            return False
        if self.users > 1 or self.lock.has_threads:  # other connections and threads would wait for the whole load
            return False
        with self.lock:
            try:
                return cast("BulkEngine", self.engine).is_used_alone()
            except base.EngineError as e:
                raise engine_error(e) from e

    def finish_load(self) -> None:
        if self._pacing is not None and not self.is_inherited:
            with self.lock:
                self._pacing.finish_load()

    def tick(self) -> None:
        """Run the store's maintenance, such as the removal of expired pairs. The caller must hold the lock."""
        self.lock.note_thread()
        self.engine.tick()
        self._remove_due()
        self._remove_members(_SWEEP_S)
        with suppress(errors.Error):  # the engine tries it again
            self.erase()
        self.costly_snapshot = None if self._pacing is None else self._pacing.costly_snapshot()

    def note_lane(self, lane: Lane) -> None:
        """Remember where the program uses a lane, so that a warning can point to its forgotten transaction."""
        from kvql.support.warning import caller

        frame = caller()
        self.lanes[lane] = f"{frame.f_code.co_filename}:{frame.f_lineno}"

    def report_snapshot(self, revision: int) -> None:
        """Warn once about a costly snapshot. A filter may raise the warning, so call this before a statement starts."""
        if threading.current_thread().name.startswith("kvql-"):  # an exception would stop KVQL's background work
            return
        self.costly_snapshot = None
        if revision != self._reported_snapshot and not self.lock.paused:  # a running query isn't forgotten
            from kvql_server.frontends.local import forgotten

            self._reported_snapshot = revision
            forgotten.warn(revision, self.lanes.copy().items())

    def has_due(self, time: int) -> bool:
        """Return whether a dropped namespace must have been removed by this time. That of a PURGE is 0."""
        ends = self.executor.catalog.ends
        return bool(ends) and ends[0][0] <= time

    def _remove_due(self) -> None:
        if self.sharing is not None and not (
            self.has_due(self._clock.now()) or self.executor.sessions.temporary.is_due
        ):
            return
        with nullcontext(True) if self.sharing is None else self.sharing.writing() as may_write:
            while may_write and step(self.executor.tick(sweeps_members=False)):
                pass

    def _remove_members(self, limit_s: float) -> None:
        """Remove members of expired collections for some seconds."""
        executor = self.executor
        if not executor.catalog.has_collections:
            return
        if not step(executor.sweeper.is_due(self._clock.now(), at_once=limit_s == math.inf)):
            return
        end_s = monotonic() + limit_s
        with nullcontext(True) if self.sharing is None else self.sharing.writing() as may_write:
            while may_write and step(executor.sweeper.step(self._clock.now())) and monotonic() < end_s:
                pass

    def remove_ended(self, *, only_purged: bool) -> None:
        """Remove the dropped namespaces that cannot be restored, and all expired pairs, or raise 53100. The caller must
        keep other programs from writing."""
        time = 0 if only_purged else self._clock.now()
        while self.engine.expire_due():
            pass
        self._remove_due()
        if not only_purged:
            self._remove_members(math.inf)
        if self.has_due(time):
            message = "the values of a dropped namespace are still in the files: there is no space for the log"
            raise errors.error(errors.DISK_FULL, message, hint="free some space, then run: VACUUM")

    def erase(self, subject: str = "the namespace was dropped, but its values") -> None:
        """Remove the values of purged namespaces and rows from the files. The caller must hold the lock.

        A server leaves this to its next checkpoint. A program may end before that, or run no further statement.
        """
        if self.engine.has_purged:
            self._remove_due()
            self.release()
            try:
                self.engine.shorten_log()
            except base.EngineError as e:
                sqlstate = {base.Busy: errors.LOCK_NOT_AVAILABLE, base.StoreFull: errors.DISK_FULL}.get(type(e))
                message = f"{subject} are still in the files: {e}"
                raise errors.error(sqlstate or errors.CORRUPTED, message, hint="to remove them, run: VACUUM") from e

    def sync(self, revision: int) -> None:
        """Wait until the commit with this revision, and all commits before it, are durable."""
        try:
            self.engine.sync(revision)
        except base.EngineError as e:
            raise engine_error(e) from e


def settings(limits: Mapping[str, Any]) -> tuple[Settings, int]:
    """Return the settings for a store without a server, and its budget of memory. Its user owns the machine, so the
    defaults are higher than on a server."""
    own: dict[str, Any] = {}
    if limits or any(name.startswith(("KVQL_SERVER_", budget.BUDGET_VARIABLE)) for name in os.environ):
        from kvql_server.frontends.local.limits import chosen

        own = chosen(limits)
    given = own.pop("memory_bytes", None)
    memory = budget.default_budget() if given is None else given
    # a soft limit makes queries spill sooner if they can, but must not make them fail
    most = budget.default_budget(is_hard=True) if given is None else given
    can_spill = memory == most or budget.can_spill_sooner()
    defaults: dict[str, Any] = {
        "statement_timeout_s": float("inf"),
        "query_bytes_max": min(max(most, Settings().query_bytes_max), _QUERY_BYTES_MAX),
        "spill_bytes": max((memory if can_spill else most) // 2, 8 * MEBIBYTE),
        "temp_bytes_max": 2**62,
        "transaction_writes_max": 5_000_000,
        "transaction_bytes_max": 1024 * MEBIBYTE,
    }
    return Settings(**defaults | with_message_limit(own)), memory
