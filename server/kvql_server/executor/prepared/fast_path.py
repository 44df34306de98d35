"""The fast path: run a prepared statement or a Redis command without going through the executor (ADR 31).

A statement that touches few pairs and needn't wait can read the newest pairs, collect its writes, and commit once. It
needs no snapshot and no guards, because nothing else runs in between: the event loop ensures this on a server, and the
store's lock in embedded mode. In a transaction, it uses that transaction's snapshot and guards (``in_transaction``).
It was authorized when it was prepared, and is checked again when the policy version changes (``executor.pipeline``).
**Anything unusual takes the general path, before it has had any effect.** So errors, notices and lock waits have one
source. The exception is a duplicate key in embedded mode, for which both paths call the same function.

**Every prepared statement passes through one gate, ``FastPath.attempt``.** An entrance only finds the statement and its
values, and waits until ``Work.revision`` is durable before it answers:

    ``fast_requests``      requests over gRPC and HTTP
    ``bound_statements``   prepared statements on the PostgreSQL port
    ``embedded``           a program with its own store

Redis commands have no prepared functions, so ``frontends.redis.short`` only uses ``enter`` and ``commit``.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Coroutine, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct

from kvql.errors import Error
from kvql.protocol.commands import COMMANDS
from kvql.result import Result
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines import admin_interface, base
from kvql_server.engines.base import NO_SHIELD, SYSTEM_NAMESPACE
from kvql_server.engines.errors import Unusual
from kvql_server.executor import on_demand
from kvql_server.model.commit_statement_format import with_call
from kvql_server.request.context import Call
from kvql_server.request.errors import NotAdmitted, engine_error
from kvql_server.request.session_state import Lane
from kvql_server.transaction.write_set import for_writes

if TYPE_CHECKING:
    from kvql_server.executor.interface import StoreServices
    from kvql_server.executor.prepared.deferred_counters import Postponed
    from kvql_server.executor.transactions.locking_and_retry import Block
    from kvql_server.request.idempotency import Key
    from kvql_server.request.running_request import Freshness
    from kvql_server.statements.prepared.plan_cache import Statement
    from kvql_server.transaction.fast_path_reads import Reader
    from kvql_server.transaction.interfaces import Permit

Committing = Coroutine[Any, Any, Result | None]
"""The commit of a write that has run. The caller must await it before anything else uses the store."""

_WRITES: Final = frozenset(name for name, command in COMMANDS.items() if command.writes)


class ShortCommits(Struct):
    """A ``PendingCommit`` for writes that need no guards, because nothing has been committed since ``read_at``."""

    commits: Sequence[base.Transaction]
    writes: Sequence[base.Write]
    key: Key | None
    io: Reader
    read_at: int
    has_locks: bool = False
    has_effects: bool = False

    async def collect(self, call: Call) -> Sequence[base.Write]:
        return self.writes

    async def send(self, call: Call, permit: Permit) -> base.CommitOutcome:
        if self.io.direct.newest().revision != self.read_at:
            raise NotAdmitted  # another commit came while the admission waited for a file
        return (await call.engine.commit_many(self.commits))[-1]

    def close(self, outcome: base.CommitOutcome | None) -> None:
        """The fast path has nothing to clean up."""

    async def take_effect(self, call: Call) -> None:
        """The fast path changes no definitions."""


class FastPath:
    """The fast path to an engine that has its pairs in this process. All sessions of a server share one, while each
    embedded session has its own."""

    def __init__(self, executor: StoreServices, kind: type[Reader] | None = None) -> None:
        self._executor = executor
        self._pipeline = executor.pipeline
        self._policy = executor.pipeline.policy
        self._kind = kind
        self.postponed: Postponed | None = None
        """In a folder, takes the place of the commits of counters. Set it only while holding the write lock."""
        renewing = admin_interface.renewing(executor.engine)
        self._renew: Callable[[Any, float], bool] = renewing.renew if renewing else lambda direct, now_s: False
        self.exists = renewing is not None
        self._io: Reader | None = None
        self._lagging: Reader | None = None
        self._checked_at = -1
        self.catalog_revision = -1
        """The revision of the last change of the system namespace that the reader shows."""

    # ── the gate ──────────────────────────────────────────────────────────────────────────────────────────────

    def attempt(
        self,
        call: Call,
        command: str,
        statement: Statement,
        values: Sequence[Any],
        begun_s: float,
        shield: Any = None,
        has_caught_up: bool = True,
    ) -> Result | Committing | None:
        """Check the lane, run a statement's function, and count it. Return None if it must take the general path.

        A write outside a transaction returns its commit, which may have to wait for a file. Only that can raise an
        error. ``Statement.run`` checks that the privileges, definitions and settings of the function still hold.

        In embedded mode, ``shield`` protects the steps that a signal handler must not interrupt, and ``has_caught_up``
        says whether the caller has applied the commits of other processes.
        """
        lane = call.lane
        is_served = lane.account is not None
        writes = command in _WRITES
        try:
            if lane.transaction is not None:
                result = self._run_in_transaction(call, statement, values, begun_s, shield or NO_SHIELD, writes)
            else:
                if is_served:
                    io = self.enter(lane, call.principal.name, begun_s) or self._enter_lagging(call)
                else:
                    io = self.reader(begun_s, (shield or NO_SHIELD) if has_caught_up else None)
                if io is None:
                    return None
                if writes:
                    return self._write(call, command, statement, values, begun_s, io)
                result = statement.run(io, values, self._policy)
                if is_served and command == "get" and result is not None:
                    _lower_revision(call, io, statement, values[0], result)
        except (Unusual, Error, base.EngineError):
            return None
        if result is not None:
            work = call.work
            if result.revision > work.revision:
                work.revision = result.revision
            self._pipeline.finish(call, command, begun_s, result)
        return result

    def _run_in_transaction(
        self, call: Call, statement: Statement, values: Sequence[Any], begun_s: float, shield: Any, writes: bool
    ) -> Result | None:
        lane = call.lane
        block: Block | None = lane.block  # type: ignore[assignment]  # always a Block; cast() would add a call
        if block is None or not self.exists:  # a signal handler may just have ended the transaction
            return None
        transaction = block.transaction
        if transaction.failed or transaction.writes.cleared or block.should_move:
            return None
        if writes and transaction.writing.read_only:
            return None
        newest = None
        if lane.account is not None:
            newest = self.reader(begun_s)
            if newest is None or lane.account.pace is not None or not block.try_refresh(newest.direct.revision):
                return None
        elif block.reads_committed or (writes and not block.is_alone):
            return None  # without locks, only the executor can find out whether the rows have changed
        inside = block.inside
        if inside is None or inside.io.direct.revision != transaction.snapshots.revision:
            inside = block.inside = on_demand.in_transaction.InTransaction.of(transaction, call, shield)
        if newest is not None:
            has_new_catalog = self.catalog_revision > transaction.revision
            return inside.run_on_server(call, block, statement, values, begun_s, newest, writes, has_new_catalog)
        if writes:
            return inside.write_alone(call, statement, values, shield, self.postponed)
        return inside.run(statement, values)

    def _write(
        self, call: Call, command: str, statement: Statement, values: Sequence[Any], begun_s: float, io: Reader
    ) -> Committing | None:
        """Run a write outside a transaction, and return its commit."""
        lane = call.lane
        key = None
        if lane.account is not None:
            if self._executor.locks.lockers:
                return None  # it may also have to wait for rows that it only reads, such as parents
            call.work.is_done = False
            lane.origin.follow(call.request)
            key = on_demand.idempotency.Key.of(call)
            if key is not None and not key.is_new(io.direct.get(SYSTEM_NAMESPACE, key.name)):
                return None  # the client has sent this write before
        io.comment = lane.origin.comment
        io.error = None  # an interrupted statement may have left one
        result = statement.run(io, values, self._policy)
        if (error := io.error) is not None:
            io.error = None
            # on a server, the general path must also consider the user's rights and the idempotency key
            return self._fail(call, command, error, begun_s, io) if lane.account is None else None
        prepared = statement.last
        if result is None or prepared is None:
            return None
        if prepared.limits_keys or (prepared.table and prepared.unchecked(io)):
            return None  # only a transaction checks the privileges on single keys, and enforces constraints
        if result.columns is not None:
            call.work.check_reply(list(result.rows))
        return self._commit_and_finish(call, command, statement, result, begun_s, io, key)

    async def _fail(self, call: Call, command: str, error: Error, begun_s: float, io: Reader) -> None:
        """Report a duplicate key. Programs use this error to test for a row, so it must be cheap."""
        call.work.saw(io.direct.revision)
        self._pipeline.finish(call, command, begun_s, error)
        raise error

    async def _commit_and_finish(
        self,
        call: Call,
        command: str,
        statement: Statement,
        result: Result,
        begun_s: float,
        io: Reader,
        key: Key | None,
    ) -> Result | None:
        """Commit the writes that a function has just made, together with its result if there is a ``key``."""
        work = call.work
        own = io.writes
        taken = io.taken
        io.writes = ()
        now = io.direct.time
        read_at = result.revision
        try:
            work.check()
            writes = own if key is None else [*own, key.put(result, now)]
            if writes:
                origin = call.lane.origin
                line = statement.line if len(writes) == 1 else for_writes(statement.line, writes)
                if call.request.call_id:
                    line = with_call(line, call.call_line)
                commit = base.Transaction((), writes, io.user, origin.comment, b"", now, line, origin.text, began=now)
                result.revision = await self.commit(call, io, (commit,), writes, key)
                if not result.revision:
                    return None
        except Error as e:
            self._pipeline.finish(call, command, begun_s, e)
            raise
        if own:
            result.committed = result.revision
        if key is not None:
            self._pass_outcome(own, read_at, result.revision)
        if taken:
            call.lane.taken |= taken
        work.revision = result.revision
        work.is_done = result.columns is not None
        self._pipeline.finish(call, command, begun_s, result)
        return result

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
                self._policy.renew()
                self.catalog_revision = changed
            self._checked_at = io.direct.revision
        return io

    def _new_reader(self, shield: Any) -> Reader | None:
        engine = self._executor.engine
        self._checked_at = -1
        self._policy.renew()  # the store may have been reopened
        try:
            with closing(engine.snapshot()) as snapshot:
                direct = None if engine.failed else snapshot.direct(shield)
        except base.EngineError:
            return None
        if direct is None:
            return None
        return (self._kind or on_demand.fast_path_reads.Reader)(direct, LOCAL.name, self._executor.clock.statement_time)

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
        io = self._lagging = self._lagging or on_demand.fast_path_reads.ServerReader(
            direct, user, executor.clock.statement_time
        )
        if (changed := direct.changed(SYSTEM_NAMESPACE)) != self.catalog_revision:
            self._policy.renew()
            self.catalog_revision = changed
        io.user = user
        return io

    def _enter_lagging(self, call: Call) -> Reader | None:
        freshness = call.work.freshness
        if freshness is None or not self._executor.catalog.read_lags:
            return None
        namespaces = on_demand.read_lag.namespaces_of(call.request, call.lane)
        return self.enter_lagging(call.lane, call.principal.name, namespaces, freshness)

    # ── writing ───────────────────────────────────────────────────────────────────────────────────────────────

    def _pass_outcome(self, writes: Sequence[base.Write], read_at: int, revision: int) -> None:
        """Keep rights and rules after a commit whose only write to the system namespace is a stored result."""
        for write in writes:
            if write.namespace == SYSTEM_NAMESPACE:
                return
        if self._checked_at == read_at == revision - 1:
            self._checked_at = self.catalog_revision = revision

    async def commit(
        self,
        call: Call,
        io: Reader,
        commits: Sequence[base.Transaction],
        writes: Sequence[base.Write],
        key: Key | None = None,
    ) -> int:
        """Pass some commits to the pipeline, and return the revision of the last, or 0 if the general path must take
        over. ``writes`` are those of them all. If a unique index may refuse a commit, it must be the only one."""
        try:
            revision = await self._pipeline.commit(call, ShortCommits(commits, writes, key, io, io.direct.revision))
        except (NotAdmitted, base.StoreFull):
            return 0
        except base.EngineError as e:
            raise engine_error(e) from e
        return revision if type(revision) is int else 0


def _lower_revision(call: Call, io: Reader, statement: Statement, key: str, result: Result) -> None:
    """As in ``statements.keys``, the answer to a GET need not wait for the commits of other pairs."""
    assert statement.last is not None
    _, storage, _, _ = statement.last.opened[0]
    entry = io.direct.get(storage, key)
    if entry is not None and not call.principal.local:
        result.revision = min(result.revision, max(entry.revision, call.access.catalog.newest))
