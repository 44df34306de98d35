"""The fast path's entrance for embedded mode: run a statement's prepared function without building a request (ADR 31).

The client caches a ``Template`` for each text that it has executed twice, and the template holds the function. A SQL
statement adopts the function that its first executions have left in the plan cache, so it isn't planned again. The
function runs on ``fast_path``, or through ``in_transaction`` if a transaction is open.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

from kvql.result import Result
from kvql.support.stepping import step
from kvql.values.intervals import with_plain_intervals
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines import base
from kvql_server.executor import on_demand
from kvql_server.executor.executor import Executor
from kvql_server.executor.prepared.fast_path import NO_SHIELD, FastPath
from kvql_server.request.context import Call
from kvql_server.request.errors import engine_error
from kvql_server.request.lane import Lane
from kvql_server.request.work import Work
from kvql_server.transaction import Transaction
from kvql_server.transaction.write_set import for_writes

if TYPE_CHECKING:
    from kvql.compiler.templates import Template
    from kvql_server.engines.management import Renewing, Sharing
    from kvql_server.executor.prepared.in_transaction import InTransaction
    from kvql_server.statements.prepared.plan_cache import Statement
    from kvql_server.transaction.direct import Reader


_PLANNED: Final = frozenset({"select", "insert", "update_rows", "delete_rows"})
"""The commands that the general path plans, and for which it fills the plan cache."""


class InProcess:
    """Runs the prepared statements of one lane of a store in this process.

    ``shield`` delays the exceptions of signal handlers; it is None in an event loop. A method that returns None has
    changed nothing. If none of them returns a result, the statement needs a request.
    """

    def __init__(self, executor: Executor, lane: Lane, sharing: Sharing | None, counters: Callable[[], Any]) -> None:
        self._executor = executor
        self._fast_path = FastPath(executor)
        self._engine = cast("Renewing", executor.engine)  # no other engine has a fast path
        self._lane = lane
        self._sharing = sharing
        self._counters = counters
        self._count = executor.meter.repeated
        self._inside: InTransaction | None = None
        self._has_tried = False

    def run_at_once(
        self, namespace: str, template: Template, values: list[Any], shield: Any, begun_s: float
    ) -> Result | None:
        """Run a read, or a write inside a transaction.

        The caller needs only the store's lock, and an exception of a signal handler may interrupt this anywhere.
        """
        statement = template.prepared.get(namespace)
        transaction = self._lane.transaction
        if statement is None:
            return None
        if transaction is None:
            if self._inside is not None or template.writes or (io := self._fast_path.reader(begun_s, None)) is None:
                return None
            result: Result | None = statement.run(io, values)
        elif statement.counts or not statement.variants or not (inside := self._enter(transaction, shield)):
            return None
        elif template.writes:
            result = self._write_inside(inside, template, statement, values, shield)
        else:
            result = inside.run(statement, values)
        if result is None:
            self._has_tried = True
            return None
        if statement.may_have_intervals:
            result.rows = with_plain_intervals(cast("list[Any]", result.rows))
        self._count(template.command, begun_s)
        return result

    def to_run(self, namespace: str, template: Template) -> Statement | None:
        """Return the statement if ``run`` may succeed where ``run_at_once`` has not. Count a missing function."""
        has_tried = self._has_tried
        self._has_tried = False
        statement: Statement | None = template.prepared.get(namespace)
        if statement is None:
            has_parameters = bool(template.changing) and template.command in _PLANNED
            statement = on_demand.plan_cache.Statement(has_parameters=has_parameters)
            template.prepared[namespace] = statement
        if not (statement.variants or has_tried):
            statement.missed()
        if not ((statement.variants and not has_tried) or statement.is_due):
            return None
        return statement if self._fast_path.exists else None

    def run(
        self, namespace: str, template: Template, statement: Statement, values: list[Any], shield: Any, work: Work
    ) -> Result | None:
        """Run a read, or a write inside a transaction, and prepare it first if that is due. The caller must do the
        same around this as around a request."""
        if statement.is_due:
            self._prepare(namespace, template, statement, values, work)
            self._inside = None  # a failed attempt has dropped the guards that this reader would not add again
        transaction = self._lane.transaction
        if transaction is None:
            self._inside = None
            io = self._fast_path.reader(work.begun_s, shield or NO_SHIELD)
            result = None if io is None else statement.run(io, values)
        elif (inside := self._enter(transaction, shield)) is None:
            return None
        elif template.writes:
            if statement.counts and self._sharing is not None:
                self._sharing.try_hold()
                inside.io.postponed = self._counters()
            result = self._write_inside(inside, template, statement, values, shield)
        else:
            result = inside.run(statement, values)
        if result is not None:
            if statement.may_have_intervals:
                result.rows = with_plain_intervals(cast("list[Any]", result.rows))
            self._count(template.command, work.begun_s)
        return result

    def commit(
        self, namespace: str, template: Template, statement: Statement, values: list[Any], shield: Any, work: Work
    ) -> Result | None:
        """Run a write outside a transaction, and commit it durably. The caller must keep all others from writing."""
        if statement.is_due:
            self._prepare(namespace, template, statement, values, work)
        self._inside = None
        io = self._fast_path.reader(work.begun_s, shield or NO_SHIELD)
        if io is None:
            return None
        io.comment = self._lane.origin.comment
        result = statement.run(io, values)
        if result is None or statement.needs_transaction(io):
            return None
        if shield is not None and (shield.cancelled or shield.pending is not None):
            work.cancel()
        work.check()
        if io.writes:
            result.revision = result.committed = self._commit_writes(template, statement, io, work)
            if not result.committed:
                return None
        if io.taken:
            self._lane.taken |= io.taken
        if statement.may_have_intervals:
            result.rows = with_plain_intervals(cast("list[Any]", result.rows))
        self._count(template.command, work.begun_s)
        return result

    def _commit_writes(self, template: Template, statement: Statement, io: Reader, work: Work) -> int:
        """Return the revision of the commit, or 0 if it was refused. The general path then reports the reason."""
        executor = self._executor
        writes = io.writes
        io.writes = ()
        line = statement.line if len(writes) == 1 else for_writes(statement.line, writes)
        now = io.direct.time
        commit = base.Transaction((), writes, io.user, io.comment, b"", now, line, self._lane.origin.text, began=now)
        try:
            if executor.admission.is_clear(self._lane, writes):
                outcome = self._engine.commit_one(commit)
                return outcome if type(outcome) is int else 0
            # Near a size limit, the commit may be followed by evictions, which share its sync.
            call = executor.call(template.request, self._lane, LOCAL, work)
            revision = step(self._fast_path.commit(call, io, (commit,), writes))
            executor.engine.sync(revision)
            return revision
        except base.StoreFull:
            return 0
        except base.EngineError as e:
            raise engine_error(e) from e

    def _prepare(self, namespace: str, template: Template, statement: Statement, values: list[Any], work: Work) -> None:
        """Take over the function from the plan cache if it has one, or else generate one."""
        request = template.bind(values)
        request.namespace = namespace
        # A cached function ignores the fields around its statement, such as COMMENT, because the executor handles them.
        # Here nothing would, so such a statement must go on to ``prepare``, which refuses it.
        if template.command in _PLANNED and on_demand.plan_cache.essence(request, namespace) == request:
            fingerprint, all_values = on_demand.plan_cache.fingerprint_of(request, namespace)
            cached = self._executor.plan_cache.statement(LOCAL, fingerprint)
            if statement.adopt(cached, all_values, template.changing):
                return
        call = self._executor.call(request, self._lane, LOCAL, work)
        statement.prepare(call, template.changing, is_shared=False, is_lenient=template.is_lenient)

    def _enter(self, transaction: Transaction, shield: Any) -> InTransaction | None:
        """Return the same as for the statement before, unless the transaction is new or has moved."""
        inside = self._inside
        if inside is None or inside.transaction is not transaction or inside.io.direct.revision != transaction.revision:
            io = on_demand.direct.reader_of(
                transaction, self._executor.clock.statement_time, shield or NO_SHIELD, weighs=False
            )
            inside = None if io is None else on_demand.in_transaction.InTransaction(transaction, io, self._lane)
            self._inside = inside
        return inside

    def _write_inside(
        self, inside: InTransaction, template: Template, statement: Statement, values: list[Any], shield: Any
    ) -> Result | None:
        inside.transaction.writes.session_comment = self._lane.origin.comment
        result = inside.run(statement, values)
        if result is None:
            return None
        if inside.io.counters:  # they get a commit of their own, which is possible only in ``run``
            was_known = statement.counts
            statement.counts = True
            if not (was_known and (self._sharing is None or self._sharing.holds)):
                inside.abandon()
                return None
        is_kept = inside.keep(statement, result, shield or NO_SHIELD, partial(self._new_call, template))
        return result if is_kept else None

    def _new_call(self, template: Template) -> Call:
        return self._executor.call(template.request, self._lane, LOCAL, Work(math.inf))
