"""The pipeline that every statement passes through, on every port: authorize, run, commit, finish.

    stage      function             what belongs there
    authorize  Pipeline.authorize   whether a statement may run at all (``rules``)
    run        a handler, a cached plan, a prepared function or a Redis command, which only collects its writes
    commit     Pipeline.commit      limits on what is written (``limits``), and what follows every write
    finish     Pipeline.finish      the metrics and the audit log

``Executor.execute`` takes a statement through these stages. A repeated statement takes the fast path
(``prepared.fast_path``), which calls the same ``commit`` and ``finish``. It doesn't call ``authorize`` again, because
its function could only be cached with a stamp from ``authorize_reuse``, and it checks that stamp whenever the policy
version changes (``system.policy``).

Privileges on tables are part of the catalog, so they are checked when a statement opens a table in its snapshot
(``catalog.auth``). A cached function remembers those records, and checks them together with its stamp.

In ``tests/server``, the stages are covered by ``executor/test_{pipeline,rules,pending_commits,statement_*}.py``,
``executor/limits/test_commit_admission.py``, ``system/test_policy.py`` and ``frontends/redis/test_authorization.py``,
and on every path by ``executor/prepared/test_contract.py``.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.errors import Error
from kvql.protocol.commands import COMMANDS
from kvql.result import Result
from kvql.support.stepping import Suspended, step
from kvql.v1 import kvql_pb2 as pb
from kvql_server.engines.base import CommitOutcome, Engine
from kvql_server.executor import on_demand, rules
from kvql_server.executor.limits.commit_admission import Admission
from kvql_server.executor.statement_metrics import Meter
from kvql_server.request.context import SUBQUERIES_MAX, Call
from kvql_server.request.pages import Pages
from kvql_server.system.figures import BOUNDS_S
from kvql_server.system.policy import Policy, PolicyStamp

if TYPE_CHECKING:
    from kvql_server.request.protocols import PendingCommit

_ENDS: Final = (pb.TransactionCommand.COMMIT, pb.TransactionCommand.ROLLBACK)
_AUDITED_ONLY_IF_DENIED: Final = frozenset({"get", "has", "select", "write", "push", "pop", "redis"})
"""Frequent kinds of statement, which skip the audit log's own tests when they succeed."""


class Pipeline:
    """The stages of one store."""

    def __init__(self, engine: Engine, policy: Policy, admission: Admission, meter: Meter) -> None:
        self._engine = engine
        self.policy = policy
        self.admission = admission
        self.meter = meter
        self.on_unknown_outcome: Callable[[str], None] | None = None
        """Called with the cause if a write may or may not have been saved. A single server must then stop."""

    # ── authorize ─────────────────────────────────────────────────────────────────────────────────────────────

    async def authorize(self, call: Call, redis_command: str = "", stamp: PolicyStamp | None = None) -> None:
        """Raise an error unless a statement may run. Its names must have been resolved.

        COMMIT and ROLLBACK are never refused, and neither is a plain EXPLAIN, which runs nothing. Only
        ``authorize_reuse`` passes a ``stamp``.
        """
        request = call.request
        command = request.WhichOneof("command") or ""
        if request.mode == pb.MODE_EXPLAIN or (command == "transaction" and request.transaction.action in _ENDS):
            return
        if not (command or redis_command):
            return  # the steps of a Redis transaction or script authorize each of their commands

        # A transaction's access mode isn't part of the policy, so the fast path also checks it on every call.
        transaction = call.lane.transaction
        if stamp is None and transaction is not None and transaction.read_only:
            _check_read_only(call, command)

        settings = call.settings if stamp is None else stamp.settings
        parts = [request]
        for query in request.queries[:SUBQUERIES_MAX]:
            if query.HasField("write"):  # each write in WITH counts as a statement
                parts.append(query.write)
        for part in parts:
            name = part.WhichOneof("command") or ""
            statement = rules.Submission(name, redis_command, settings, call, part, stamp is not None)
            for rule in rules.RULES:
                try:
                    rule(statement)
                except rules.NeedsTables:
                    await statement.find_tables()
                    if stamp is not None:
                        stamp.has_read_catalog = True
                    rule(statement)

    def authorize_reuse(self, call: Call, redis_command: str = "") -> PolicyStamp:
        """Find out whether all executions of a statement may run, whatever their values are.

        If the stamp ``is_reusable``, they can skip ``authorize`` for as long as the stamp ``holds``.
        """
        stamp = PolicyStamp(self.policy)
        try:
            step(self.authorize(call, redis_command, stamp))
        except (Error, Suspended, rules.DependsOnExecution):  # it is suspended if the catalog isn't in memory
            stamp.is_reusable = False
        return stamp

    # ── commit ────────────────────────────────────────────────────────────────────────────────────────────────

    async def commit(self, call: Call, pending: PendingCommit) -> CommitOutcome:
        """Admit a user's writes, give them to the engine, and do what follows every write.

        Return the revision of the last commit, or the reason why the engine has refused it. Raise an error if a limit
        forbids the writes. Writes without locks get ``NotAdmitted`` instead, and must then take the general path.
        """
        admission = self.admission
        outcome: CommitOutcome | None = None
        if pending.commits and admission.is_clear(call, pending.writes):
            # A small commit that no limit or lock concerns goes to the engine in one call.
            outcome = (await self._engine.commit_many(pending.commits))[-1]
        else:
            # Any other commit may wait for its admission, and a bulk commit then sends its writes in parts.
            try:
                writes = await pending.collect(call)
                while outcome is None:  # on a full disk, a commit that makes room is admitted a second time
                    async with admission.admitted(call, writes, has_locks=pending.has_locks) as permit:
                        outcome = await pending.send(call, permit)
            finally:
                pending.close(outcome)
        if type(outcome) is not int:
            return outcome

        if outcome > call.work.revision:
            call.work.revision = outcome  # the reply must wait until this commit is durable
        if pending.key is not None:
            pending.key.committed()
        if pending.has_effects:
            await pending.take_effect(call)
        return outcome

    # ── finish ────────────────────────────────────────────────────────────────────────────────────────────────

    def finish(
        self, call: Call, kind: str, begun_s: float, outcome: Result | Error | None, cleared: Sequence[str] = ()
    ) -> None:
        """Record a statement in the audit log and the metrics. ``kind`` is its command, or ``redis``.

        The ``outcome`` is None after an exception that isn't an ``Error``. ``cleared`` lists the namespaces that Redis
        commands have tried to empty.
        """
        lane = call.lane
        if lane.peer is not None:
            if call.work.secrets:
                on_demand.secrets.log_reads(call)
            is_routine = isinstance(outcome, Result) and kind in _AUDITED_ONLY_IF_DENIED and not outcome.errors
            if not is_routine or cleared or lane.audited:
                on_demand.statement_audit.record(call, outcome, cleared)
        if outcome is None:
            return

        meter = self.meter
        if isinstance(outcome, Error):
            if outcome.sqlstate == errors.OUTCOME_UNKNOWN and self.on_unknown_outcome is not None:
                self.on_unknown_outcome(str(outcome.__cause__ or outcome.message))
        elif isinstance(outcome.rows, Pages):
            outcome.rows.on_close = partial(self._finish_rows, call, kind, begun_s, call.work.fingerprint)
            if kind != "watch":  # a watch has no last row, so it counts when it starts
                return
        elif not (meter.keeps_details or outcome.failed):
            # This is the usual case in embedded mode. A call of ``Meter.record`` would slow down a GET by 5 %.
            took_s = monotonic() - begun_s
            timer = meter.timers[kind]
            timer.counts[bisect_left(BOUNDS_S, took_s)] += 1
            timer.sum_s += took_s
            timer.succeeded += outcome.completed or 1
            return
        meter.record(call, kind, begun_s, outcome, call.work.fingerprint)

    def _finish_rows(
        self, call: Call, kind: str, begun_s: float, fingerprint: bytes | None, error: Error | None
    ) -> None:
        """Finish a query whose rows were computed while the client read them. Its user may have lost a privilege."""
        if call.work.secrets:
            on_demand.secrets.log_reads(call)
        if error is not None and call.lane.peer is not None:
            on_demand.statement_audit.record_denial(call, error)
        if kind != "watch":
            self.meter.record(call, kind, begun_s, error or Result(), fingerprint)


def _check_read_only(call: Call, command: str) -> None:
    """Refuse a write in a read-only transaction, unless it is a DRY RUN or changes only temporary tables."""
    if not command or not COMMANDS[command].writes or call.request.mode == pb.MODE_DRY_RUN:
        return
    if not (call.lane.path.temporary and on_demand.schema_hooks.writes_only_temporary(call)):
        raise errors.error(errors.READ_ONLY, "cannot write in a read-only transaction")
