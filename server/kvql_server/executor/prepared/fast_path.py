"""The fast path: run a statement or a Redis command without a transaction (ADR 31).

A statement that touches few pairs and needn't wait can read the newest pairs, collect its writes, and commit once. It
needs no snapshot and no guards, because nothing else runs in between: the event loop ensures this on a server, and the
store's lock in embedded mode. Privileges and rules are cached until the catalog changes. **Anything unusual takes the
general path, before it has had any effect.** So errors, notices, cascades and lock waits have one source.

    entrance                   for                                          runs
    ``fast_requests``          requests over gRPC and HTTP                  a prepared function
    ``bound_statements``       prepared statements on the PostgreSQL port   a prepared function
    ``embedded``               a program with its own store                 a prepared function
    ``frontends.redis.short``  Redis commands, alone or in a pipeline       the command, on a ``ShortTransaction``

Before an entrance answers, it must wait until the revision that it has read or created is durable.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import closing, nullcontext
from typing import TYPE_CHECKING, Any, Final

from kvql.result import Result
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines import base, management
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.executor import on_demand
from kvql_server.model.statement_lines import with_call
from kvql_server.request.context import Call
from kvql_server.request.errors import NotAdmitted, engine_error
from kvql_server.request.lane import Lane
from kvql_server.transaction.write_set import for_writes

if TYPE_CHECKING:
    from kvql_server.executor.executor import Executor
    from kvql_server.request.idempotency import Key
    from kvql_server.request.work import Freshness
    from kvql_server.statements.prepared.plan_cache import Statement
    from kvql_server.transaction.direct import Reader

NO_SHIELD: Final = nullcontext()
_WRITTEN_BYTES_MAX: Final = 32 << 20
"""No short statement writes more. A server with a lower ``statement_bytes_max`` must count in a transaction."""


class FastPath:
    """The fast path to an engine that has its pairs in this process. All sessions of a server share one."""

    def __init__(self, executor: Executor, kind: type[Reader] | None = None) -> None:
        self._executor = executor
        self._kind = kind
        renewing = management.renewing(executor.engine)
        self._renew: Callable[[Any, float], bool] = renewing.renew if renewing else lambda direct, now_s: False
        self.exists = renewing is not None
        self._io: Reader | None = None
        self._lagging: Reader | None = None
        self._checked_at = -1
        self.catalog_revision = -1
        """The revision of the last change of the system namespace that the reader shows."""

    # ── reading ───────────────────────────────────────────────────────────────────────────────────────────────

    def reader(self, now_s: float, shield: Any = NO_SHIELD) -> Reader | None:
        """Return a reader of the newest pairs, which is valid until other requests run. With None for ``shield``,
        only renew the last reader; an exception of a signal handler may interrupt this anywhere."""
        io = self._io
        if io is None or not self._renew(io.direct, now_s):
            if shield is None or not self.exists:
                return None
            io = self._io = self._new_reader(shield)
            if io is None:
                return None
        if io.direct.revision != self._checked_at:
            changed = io.direct.changed(SYSTEM_NAMESPACE)
            if changed != self.catalog_revision:
                io.epoch = object()  # all kept rights and rules must be checked again
                self.catalog_revision = changed
            self._checked_at = io.direct.revision
        return io

    def _new_reader(self, shield: Any) -> Reader | None:
        engine = self._executor.engine
        self._checked_at = -1
        try:
            with closing(engine.snapshot()) as snapshot:
                direct = None if engine.failed else snapshot.direct(shield)
        except base.EngineError:
            return None
        if direct is None:
            return None
        return (self._kind or on_demand.direct.Reader)(direct, LOCAL.name, self._executor.clock.statement_time)

    def enter(self, lane: Lane, user: str, now_s: float) -> Reader | None:
        """Return a reader for a client of a server, unless it has a transaction or a limit on its rate."""
        if lane.transaction is not None or lane.account is None or lane.account.pace is not None:
            return None
        io = self.reader(now_s)
        if io is not None:
            io.user = user
        return io

    def enter_lagging(self, lane: Lane, user: str, namespaces: Collection[str], freshness: Freshness) -> Reader | None:
        """Do the same as ``enter`` where servers share the store. Only reads that may lag can take the fast path there,
        and only to pairs that are in memory (``executor.read_lag``)."""
        executor = self._executor
        engine = executor.peers
        if engine is None or lane.account is None or lane.account.pace is not None:
            return None
        read_lag = on_demand.read_lag
        if not read_lag.is_fresh(engine, freshness, read_lag.allowed_s(executor.catalog, lane, namespaces)):
            return None
        direct = engine.in_memory()
        io = self._lagging = self._lagging or on_demand.direct.ServerReader(direct, user, executor.clock.statement_time)
        if (changed := direct.changed(SYSTEM_NAMESPACE)) != self.catalog_revision:
            io.epoch = object()
            self.catalog_revision = changed
        io.user = user
        return io

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    async def finish(
        self, call: Call, io: Reader, statement: Statement, result: Result, key: Key | None = None
    ) -> bool:
        """Commit the writes that a prepared function has just made, and complete its result, which is stored under
        ``key``. Return False if the statement must take the general path."""
        if statement.needs_transaction(io):
            return False
        call.work.check()
        own = io.writes
        taken = io.taken
        io.writes = ()
        now = io.direct.time
        writes = own if key is None else [*own, key.put(result, now)]
        if writes:
            origin = call.lane.origin
            line = statement.line if len(writes) == 1 else for_writes(statement.line, writes)
            if call.request.call_id:
                line = with_call(line, call.call_line)
            commit = base.Transaction((), writes, io.user, origin.comment, b"", now, line, origin.text, began=now)
            read_at = result.revision
            result.revision = await self.commit(call, io, (commit,), writes)
            if not result.revision:
                return False
            if own:
                result.committed = result.revision
            if key is not None:
                key.committed()
                self._pass_outcome(own, read_at, result.revision)
        call.work.revision = result.revision
        call.lane.taken |= taken
        return True

    def _pass_outcome(self, writes: Sequence[base.Write], read_at: int, revision: int) -> None:
        """Keep rights and rules after a commit whose only write to the system namespace is a stored result."""
        for write in writes:
            if write.namespace == SYSTEM_NAMESPACE:
                return
        if self._checked_at == read_at == revision - 1:
            self._checked_at = self.catalog_revision = revision

    async def commit(
        self, call: Call, io: Reader, commits: Sequence[base.Transaction], writes: Sequence[base.Write]
    ) -> int:
        """Give the engine some commits without guards, and return the revision of the last. ``writes`` are those of
        them all. Return 0 if nothing was committed. If a unique index may refuse a commit, it must be the only one."""
        executor = self._executor
        if executor.settings.statement_bytes_max < _WRITTEN_BYTES_MAX and call.is_served:
            return 0
        try:
            if executor.admission.is_clear(call.lane, writes):
                outcomes = await executor.engine.commit_many(commits)
            else:
                read_at = io.direct.revision
                async with executor.admission.admitted(call, writes, has_locks=False):
                    if io.direct.newest().revision != read_at:
                        raise NotAdmitted  # another commit came while it waited for a file
                    outcomes = await executor.engine.commit_many(commits)
        except (NotAdmitted, base.StoreFull):
            return 0
        except base.EngineError as e:
            raise engine_error(e) from e
        revision = outcomes[-1]
        return revision if type(revision) is int else 0
