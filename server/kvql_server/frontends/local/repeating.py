"""Run the prepared statements of a session in this process, without a request.

A read, or a write inside a transaction, usually needs nothing but the store's lock: an exception of a signal handler
may interrupt it anywhere. Other executions take the same steps around the function as ``LocalSession.execute``.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any, Final, cast

from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values.times import without_months
from kvql_server.catalog.auth import LOCAL
from kvql_server.engines import base
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.executor import Executor, Lane, Work, engine_error, step
from kvql_server.frontends.local import Shared
from kvql_server.transaction.statement_writes import StatementWrites

if TYPE_CHECKING:
    from kvql.compiler.templates import Template
    from kvql_server.statements.prepared import kept
    from kvql_server.transaction import Transaction
    from kvql_server.transaction.direct import Reader, TransactionReader

TICK_S: Final = 0.1
"""The interval, in seconds, at which prepared reads, and a WATCH that waits for changes, run the store's maintenance.
Without a server, it otherwise runs only together with statements."""
_NO_SHIELD: Final = nullcontext()


class Later(Exception):
    """Ends an attempt that would have to wait for these seconds."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds


class Repeating:
    """The part of a session that runs prepared statements."""

    _shared: Shared
    _executor: Executor
    _lane: Lane
    _work: Work | None
    work: Callable[[pb.Request], Work]
    _enter: Callable[[pb.Request, str | None, Work, bool], None]
    _reader: Reader | None = None
    _reader_of: Transaction | None = None
    """The transaction whose pairs ``_reader`` shows, or None for the newest ones."""
    _tick_at_s = 0.0
    _checked_at = _catalog_at = -1
    """The revisions of the store and of its catalog when the reader's ``epoch`` was last checked."""

    def repeat(self, namespace: str, template: Template, values: list[Any], shield: Any) -> Result | None:
        """Carry out a statement by its prepared function, or do nothing and return None. ``shield`` delays exceptions
        of signal handlers. It is None in an event loop, where the statement must not wait either."""
        shared, transaction, io, begun_s = self._shared, self._lane.transaction, self._reader, monotonic()
        statement = template.prepared.get(namespace)
        if statement is None:
            from kvql_server.statements.prepared.kept import Statement

            statement = template.prepared[namespace] = Statement()
        if shared.is_inherited:
            return None
        result, has_run = None, False
        if transaction is not None:
            if transaction.failed or transaction.writes.cleared or (template.writes and transaction.read_only):
                return None
            if io is not None and self._reader_of is transaction and not (shared.lock.takers or statement.counts):
                with shared.lock.plain:
                    result, has_run = self._inside(transaction, io, template, statement, values, shield), True
        elif (
            io is not None
            and begun_s < self._tick_at_s
            and not (template.writes or self._reader_of or shared.lock.takers)
        ):
            with shared.lock.plain:
                if has_run := shared.renew(io.direct, begun_s):
                    if io.direct.revision != self._checked_at:
                        self._check_catalog(io)
                    result = statement.run(io, values)
        if result is None:
            if not (has_run or statement.variants):
                statement.missed()
            if not statement.variants:
                self._lane.unprepared = [statement]
            if not (statement.is_due or (statement.variants and not has_run)):
                return None
            with shield or _NO_SHIELD:
                result = self._fully(namespace, template, statement, values, shield)
            if result is None:
                return None
        if template.writes and self._reader is not None:
            self._lane.taken |= self._reader.taken
        if statement.may_have_intervals:
            result.rows = without_months(cast("list[Any]", result.rows))
        self._executor.meter.repeated(template.command, begun_s)
        return result

    def _inside(
        self,
        transaction: Transaction,
        io: Reader,
        template: Template,
        statement: kept.Statement,
        values: list[Any],
        shield: Any,
    ) -> Result | None:
        io.comment, reads = transaction.writes.comment, transaction.mark_reads() if template.writes else None
        if SYSTEM_NAMESPACE not in transaction.writes.writes:
            result = statement.run(io, values)
        else:  # any statement may have changed the catalog again
            epoch, io.epoch = io.epoch, object()
            result, io.epoch = statement.run(io, values), epoch
        if reads is None or (result is not None and self._apply(transaction, io, template, statement, result, shield)):
            return result
        transaction.forget_reads(reads)
        return None

    def _apply(
        self,
        transaction: Transaction,
        io: Reader,
        template: Template,
        statement: kept.Statement,
        result: Result,
        shield: Any,
    ) -> bool:
        assert statement.last is not None
        reader, shield, table = cast("TransactionReader", io), shield or _NO_SHIELD, statement.last.unchecked(io)
        if io.counters:  # their commit needs the steps of ``_fully``
            was_known, statement.counts, sharing = statement.counts, True, self._shared.sharing
            if not (was_known and (sharing is None or sharing.holds)):
                return False
        if not table:
            return reader.apply(result, shield, "", is_table=statement.last.is_table)
        from kvql_server.statements.constraints.checking import check

        checked = partial(check, transaction, template.command, base.at_once)
        with shield:
            writes = transaction.statement_writes = StatementWrites()
            try:
                is_done = reader.apply(result, _NO_SHIELD, table, checked, is_table=True)
            finally:
                transaction.statement_writes = None
            result.changes = step(writes.count({}, base.at_once))
            return is_done

    def _check_catalog(self, io: Reader) -> None:
        self._checked_at, changed = io.direct.revision, io.direct.changed(SYSTEM_NAMESPACE)
        if changed != self._catalog_at:
            self._catalog_at, io.epoch = changed, object()

    def _fully(
        self, namespace: str, template: Template, statement: kept.Statement, values: list[Any], shield: Any
    ) -> Result | None:
        shared, executor, transaction = self._shared, self._executor, self._lane.transaction
        is_far = shared.foreign is not None or executor.peers is not None
        if is_far or (template.writes and transaction is None and executor.space.is_limited):
            return None
        work = self._work = self.work(template.request)
        shared.lock.take(work)
        try:
            if work.begun_s >= self._tick_at_s and not template.writes:
                self._tick_at_s, shared.statements = work.begun_s + TICK_S, 0  # this lets the maintenance run
            self._enter(template.request, template.command, work, shield is not None)
            if statement.is_due:
                request = template.bind(values)
                request.namespace = namespace
                call = executor.call(request, self._lane, LOCAL, work)
                statement.prepare(call, template.changing, is_shared=False, is_lenient=template.is_lenient)
            if (io := self._new_reader(transaction, shield or _NO_SHIELD, work.begun_s)) is None:
                return None
            if transaction is not None:
                if statement.counts and shared.sharing is not None:
                    shared.sharing.try_hold()
                return self._inside(transaction, io, template, statement, values, shield)
            result = statement.run(io, values)
            if result is None or not template.writes:
                return result
            if statement.last is not None and statement.last.unchecked(io):
                return None  # the check of constraints needs a transaction
            if shield is not None and (shield.cancelled or shield.pending is not None):
                work.cancel()
            work.check()
            return self._commit(io, result)
        except (Later, base.EngineError):
            return None
        finally:
            shared.unlock()

    def _new_reader(self, transaction: Transaction | None, shield: Any, now_s: float) -> Reader | None:
        """Return a reader of the open transaction or of the newest pairs, and keep it for the next statements."""
        shared, io, clock = self._shared, self._reader, self._executor.clock.now
        if transaction is not None:
            from kvql_server.transaction.direct import reader_of

            io = reader_of(transaction, clock, shield, weighs=False)
        elif io is None or self._reader_of is not None or not shared.renew(io.direct, now_s):
            from kvql_server.transaction.direct import Reader

            snapshot = shared.engine.snapshot()
            direct = None if shared.engine.failed else snapshot.direct(shield)
            snapshot.close()
            io = None if direct is None else Reader(direct, LOCAL.name, clock)
        if io is not None and transaction is None:
            self._check_catalog(io)
        self._reader, self._reader_of = io, transaction
        return io

    def _commit(self, io: Reader, result: Result) -> Result | None:
        """Commit the writes of a prepared function. They need no guards, because nobody else could commit."""
        transaction, io.writes = base.Transaction((), io.writes, io.user, "", b"", io.direct.time), ()
        if not transaction.writes:
            return result
        try:
            (outcome,) = step(self._shared.engine.commit_many((transaction,)))
        except base.StoreFull:
            return None
        except base.EngineError as e:
            raise engine_error(e) from e
        if type(outcome) is not int:
            return None  # a unique index forbids a write
        result.revision = outcome
        self._shared.sync(outcome)
        return result
