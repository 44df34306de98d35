"""Hold what the sessions of one store in this process share: its engine, its executor, and the lock for both."""

from __future__ import annotations

import math
import os
from collections.abc import Mapping
from contextlib import nullcontext, suppress
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, Final, cast

from kvql import errors
from kvql.support.stepping import step
from kvql_server.engines import base, management, opening
from kvql_server.engines.management import ManagedEngine
from kvql_server.frontends.local.store_lock import StoreLock
from kvql_server.request.errors import engine_error
from kvql_server.system import budget
from kvql_server.system.cached import cached
from kvql_server.system.clock import SystemClock
from kvql_server.system.settings import MEBIBYTE, Settings

if TYPE_CHECKING:
    from kvql_server.executor import Executor, Lane
    from kvql_server.executor.prepared.deferred_counters import Postponed
    from kvql_server.frontends.local.write_turn import WriteTurn

START_NAMESPACE: Final = "main"
_QUERY_BYTES_MAX: Final = 1024 * MEBIBYTE
"""The highest default. A query that grows without end must fail soon, also on a large machine."""
_SWEEP_S: Final = 0.1
"""For so long, one statement removes the members of expired collections. Other programs cannot write meanwhile."""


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
        self.sharing = management.sharing(engine)
        """None unless other programs can use the folder."""
        self.repeating: Lane | None = None
        """The lane whose repeated transaction keeps other programs from writing until it ends, or None."""
        self.has_turn = self.has_counters = False
        """Whether ``turn`` and ``counters`` exist. A program that only reads loads neither."""
        self.is_inherited = False
        """Whether this is a forked child's copy of its parent's store."""
        self._clock = clock
        self._pacing = management.pacing(engine)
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
        if executor.settings.history and not (self.sharing is not None and self.sharing.read_only):
            try:
                step(retention.choose(self.engine, executor.catalog, executor.settings.history))
            except base.EngineError as e:
                raise engine_error(e) from e
            finally:
                self.release()
        return executor

    @cached
    def turn(self) -> WriteTurn:
        from kvql_server.frontends.local.write_turn import WriteTurn

        self.has_turn = True
        if self.sharing is not None:
            self.sharing.on_late_hold = self.commit_counters
        return WriteTurn(self.sharing)

    @cached
    def counters(self) -> Postponed:
        from kvql_server.executor.prepared.deferred_counters import Postponed
        from kvql_server.frontends.local.write_turn import POSTPONED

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
        return (is_repeating or (self.has_turn and self.turn.is_firm)) and self.engine.failed is None

    def unlock(self) -> None:
        """End a statement: let other programs write, and other threads use the store."""
        try:
            self.release()
            if self._pacing is not None and self._pacing.has_truncated:
                self._pacing.finish_truncation()
        finally:
            self.lock.release()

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
    memory = own.pop("memory_bytes") if "memory_bytes" in own else budget.default_budget()
    defaults: dict[str, Any] = {
        "statement_timeout_s": float("inf"),
        "query_bytes_max": min(max(memory, Settings().query_bytes_max), _QUERY_BYTES_MAX),
        "spill_bytes": max(memory // 2, 8 * MEBIBYTE),
        "temp_bytes_max": 2**62,
        "transaction_writes_max": 5_000_000,
        "transaction_bytes_max": 1024 * MEBIBYTE,
    }
    return Settings(**defaults | own), memory
