"""Carry out requests: find the function for each command, call it with a transaction, and call it again after a
conflict with another commit."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kvql import errors
from kvql.changes import summed
from kvql.commands import COMMANDS
from kvql.dialects import dialect_of
from kvql.errors import Error
from kvql.full_names import TEMPORARY
from kvql.imports import load
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Access, Principal
from kvql_server.catalog.records import SCHEMA, Catalog
from kvql_server.engines import base, peers
from kvql_server.engines.base import SYSTEM_NAMESPACE, Conflict
from kvql_server.engines.management import ManagedEngine, file_reading
from kvql_server.executor.admission import Admission
from kvql_server.executor.counting import are_tables, changes_of
from kvql_server.executor.meter import Meter
from kvql_server.executor.space import Space
from kvql_server.executor.write_block import LOOK_S, Hold
from kvql_server.model import rules
from kvql_server.model.key_ranges import prefix_end
from kvql_server.request.contents import may_change_sequences, names_an_enum
from kvql_server.request.context import STATEMENT_TIME, Call, Lane, Pages, Statement, Work
from kvql_server.request.errors import Restart, engine_error, memory_error
from kvql_server.request.sessions import Sessions
from kvql_server.sql.costing import uses_only
from kvql_server.sql.history import retention
from kvql_server.statements.watching.running_watches import Watches
from kvql_server.system.accounts import STATEMENT_TIMEOUT, Account
from kvql_server.system.cached import cached
from kvql_server.system.clock import Clock, SystemClock
from kvql_server.system.settings import Settings
from kvql_server.transaction import Transaction
from kvql_server.transaction.conflicts import conflict_error
from kvql_server.transaction.statement_writes import StatementWrites

if TYPE_CHECKING:
    from kvql_server.executor.blocks import Block
    from kvql_server.request.idempotency import Remembered
    from kvql_server.request.locks import LockTable
    from kvql_server.statements.prepared.kept import Kept

STATEMENTS: Final[dict[str | None, tuple[str, str]]] = {
    "get": ("keys", "get"),
    "has": ("keys", "has"),
    "write": ("write.writes", "write"),
    "delete": ("keys", "delete"),
    "rename": ("keys", "rename"),
    "expire": ("keys", "expire"),
    "list": ("lists", "show"),
    "select": ("read.select", "select"),
    "insert": ("write.insert", "insert"),
    "update_rows": ("write.update_delete", "change"),
    "delete_rows": ("write.update_delete", "change"),
    "purge_rows": ("purging.statement", "purge"),
    "truncate": ("admin.truncating", "truncate"),
    "merge": ("write.merge", "merge"),
    "lock": ("admin.table_locks", "lock_tables"),
    "set_constraints": ("constraints.modes", "set_constraints"),
    "writing_select": ("read.select", "select"),
    "restore": ("write.restore", "restore"),
    "restore_revision": ("undoing.statement", "restore_revision"),
    "show_history": ("timeline.statement", "show"),
    "assertion": ("read.assertions", "check"),
    "watch": ("read.watch", "watch"),
    "use": ("admin.namespaces", "use"),
    "namespaces": ("lists", "show_namespaces"),
    "describe": ("admin.describing", "describe"),
    "show_create": ("admin.describing", "show_create"),
    "create_namespace": ("admin.namespaces", "create"),
    "alter_namespace": ("admin.namespaces", "alter"),
    "drop_namespace": ("admin.dropped", "drop"),
    "restore_namespace": ("admin.dropped", "restore"),
    "create_index": ("admin.indexes", "create"),
    "drop_index": ("admin.indexes", "drop"),
    "alter": ("admin.tables.altering", "alter"),
    "comment_on": ("admin.tables.altering", "comment"),
    "drop": ("admin.tables.dropping", "drop"),
    "create_view": ("admin.tables.views", "create"),
    "refresh_view": ("admin.tables.materialized", "refresh"),
    "create_sequence": ("admin.tables.creating", "sequence"),
    "create_schema": ("admin.schemas.statements", "create"),
    "create_type": ("admin.schemas.enums", "create"),
    "grant_schema": ("admin.schemas.granting", "grant"),
    "create_user": ("admin.users", "create"),
    "alter_user": ("admin.users", "alter"),
    "drop_user": ("admin.users", "drop"),
    "create_role": ("admin.roles", "create"),
    "drop_role": ("admin.roles", "drop"),
    "grant": ("admin.grants", "grant"),
    "access_list": ("admin.access_lists", "show"),
    "cancel": ("admin.sessions", "cancel"),
    "check_access": ("check_access", "check"),
    "rotate_key": ("admin.users", "rotate_key"),
    "vacuum": ("admin.vacuum", "vacuum"),
}
"""Maps each command to the module in ``statements`` and the function that carry it out. BEGIN, COMMIT and ROLLBACK are
missing here, because the module ``transactions`` handles them."""


def _plain(command: str | None) -> Statement:
    module, name = STATEMENTS[command]
    function: Statement = getattr(load("kvql_server.statements." + module), name)
    if command in _THROUGH_VIEWS:
        return partial(_through_views, function)
    return partial(_defining, function) if command in _DEFINING else function


async def _through_views(statement: Statement, transaction: Transaction, call: Call, **more: Any) -> Result:
    """Carry out a write. If it names a view, this fails before any effect, and the write goes to the view's table."""
    try:
        return await statement(transaction, call, **more)
    except Error as e:
        if more or "written_view" not in e.facts:
            raise
    from kvql_server.statements.write import through_views

    return await through_views.write(statement, transaction, call)


def _defining(statement: Statement, transaction: Transaction, call: Call) -> Any:
    if not call.lane.path.temporary and not names_an_enum(call.request):
        return statement(transaction, call)
    from kvql_server.executor import naming

    return naming.define(statement, transaction, call)


def function_of(command: str | None) -> Statement:
    function = partial(_with_effects, _plain(command), command or "") if command in _COMPUTING else _plain(command)
    if not COMMANDS[command or ""].writes:
        return function
    from kvql_server.sql.history import texts

    return partial(texts.recording, function)


def _with_effects(statement: Statement, command: str, transaction: Transaction, call: Call, **more: Any) -> Any:
    """Carry out the writes in WITH, and let expressions change sequences unless they clearly have no such call."""
    if any(query.HasField("write") for query in call.request.queries):
        from kvql_server.statements.write import in_with

        statement, more = partial(in_with.run, _plain), {}
    if more or not may_change_sequences(call.request, command):
        return statement(transaction, call, **more)
    from kvql_server.statements.write import sequences

    return sequences.run(statement, transaction, call)


class Steps(NamedTuple):
    """Several steps that are carried out as one transaction. Protocols whose commands are not KVQL statements need
    this."""

    function: Statement
    statements: int = 1
    """The number of statements for which they count, if the user may run only some in a second."""
    writes: bool = True
    kind: str = "redis"
    """Their name in the metrics, if the request has no command."""
    shape: bytes | None = None
    """As ``Call.shape``."""


_PLANNED: Final = frozenset({"select", "insert", "update_rows", "delete_rows", "write"})
"""The commands that are faster if they are prepared."""
_COMPUTING: Final = frozenset({"insert", "update_rows", "delete_rows", "merge", "writing_select"})
_THROUGH_VIEWS: Final = frozenset({"insert", "update_rows", "delete_rows"})
_DEFINING: Final = frozenset(
    {"create_namespace", "alter_namespace", "alter", "create_index", "create_view", "create_sequence"}
)
"""The commands that can store the key of an enum, or create a temporary object."""
_ROLLBACK: Final = pb.TransactionCommand.ROLLBACK
_WRITE_NOTHING: Final = (pb.MODE_EXPLAIN, pb.MODE_DRY_RUN)
LANGUAGE: Final = 5
"""The highest ``Request.language`` that the server understands."""
_LOADING_S: Final = 0.01
TRIES_FREE: Final = 4
"""The number of conflicts with other commits after which a statement blocks other writes to its namespace, so that it
can finish."""
FREE_S: Final = 0.05
"""The time, in seconds, after which a statement blocks other writes already after its first conflict. A statement that
takes so long would probably have more of them."""
TRIES_ALONE: Final = 16
"""The number of conflicts with other commits after which a statement runs alone: no other request runs until it has
ended."""


class Executor:
    """Carries out requests. Requests of the same lane (which must run in order) must be passed one after the other.

    Before the caller sends a result or an error to the client, it must wait until the revision ``work.revision`` is
    durable. A request that contains statements as text must first be converted by ``text.requests``.
    """

    def __init__(
        self,
        engine: ManagedEngine,
        clock: Clock | None = None,
        settings: Settings | None = None,
        start_namespace: str = "",
    ) -> None:
        self.engine = engine
        self.peers = peers.of(engine)
        """The engine, if other servers share its store."""
        self.clock = SystemClock() if clock is None else clock
        self.settings = Settings() if settings is None else settings
        self.is_alone = self.peers is None and not engine.abilities.is_shared
        """Whether this is the only process with the store, so that no other one has sessions."""
        self.catalog = Catalog()
        self.access = Access(self.catalog, self.settings, start_namespace)
        self.watches = Watches(self.settings)
        self.sessions = Sessions(self.settings.user_bytes_max, self.settings.lock_idle_s)
        self.space = Space(engine, self.catalog, self.settings.max_bytes)
        self.hold = Hold(engine)
        self.admission = Admission(engine, self.space, self.hold, self.sessions)
        self.meter = Meter(self.sessions.figures, self.settings.slow_statement_s)

    @cached
    def locks(self) -> LockTable:
        return self.sessions.locks

    @cached
    def kept(self) -> Kept:
        from kvql_server.statements.prepared.kept import Kept

        return Kept()

    @cached
    def _prepared_first(self) -> Callable[[Statement], Statement]:
        from kvql_server.executor import prepared

        return partial(prepared.before, self.kept)

    def statement(self, command: str, mode: int = pb.MODE_RUN) -> Statement:
        """Return the function that carries out a command."""
        general = function_of(command)
        if command not in _PLANNED or mode:
            return general
        return self._prepared_first(general)

    async def start(self) -> None:
        """Tell the engine how long to keep the history of each namespace. Call this once, after opening the engine."""
        if self.peers is None:
            await retention.begin(self.engine, self.catalog)
        else:
            await retention.follow_peers(self.peers, self.catalog, self.watches)
        with closing(Transaction(self.engine, "", tracked=False, read_only=True)) as transaction:
            pages = transaction.look(SYSTEM_NAMESPACE, SCHEMA + TEMPORARY, prefix_end(SCHEMA + TEMPORARY))
            if self.peers is not None or any([page async for page in pages]):
                self.sessions.temporary.due_s = 0.0

    @property
    def has_store(self) -> bool:
        """Whether statements can reach the store now."""
        return self.peers is None or self.peers.is_answered

    async def tick(self) -> bool:
        """Delete some old data: dropped namespaces that can no longer be restored, and history if the store is too
        large. Returns whether there is more to delete now."""
        if self.sessions.temporary.is_due:
            from kvql_server.executor import sweeping

            if await sweeping.sweep(self):
                return True
        if not self.catalog.ends:
            return await self.space.make_room()
        from kvql_server.statements.admin import dropped

        return await dropped.remove_due(self.engine, self.catalog) or await self.space.make_room()

    def work(self, deadline_ms: int = 0, account: Account | None = None) -> Work:
        if account is not None and account.limits:
            return Work(account.time_limit_s(STATEMENT_TIMEOUT, self.settings), deadline_ms)
        return Work(self.settings.statement_timeout_s, deadline_ms)

    def call(self, request: pb.Request, lane: Lane, principal: Principal, work: Work) -> Call:
        """Return a request together with all that a statement needs to carry it out."""
        store = self.engine, self.clock, self.access, self.settings, self.watches, self.sessions, self.admission
        return Call(request, lane, principal, work, *store, request)

    async def execute(
        self, request: pb.Request, lane: Lane, principal: Principal, work: Work, steps: Steps | None = None
    ) -> Result:
        """Carry out one request and return its result. If it fails for any reason, raise an ``Error`` that the client
        may see. With ``steps``, carry out these. The request then contains only the namespace."""
        work.request, work.is_done = request, False
        work.page_limit_s = work.limit_s if request.export and _only_reads_pairs(request) else 0.0
        call = self.call(request, lane, principal, work)
        if steps is not None:
            call.shape = steps.shape
        if lane.account is not None and lane.account.pace is not None:
            await self.delay(call, 0 if steps is None else steps.statements)
        command, begun_s = request.WhichOneof("command"), time.monotonic()
        kind = command or (steps.kind if steps else "unknown")
        if lane.locker is not None:
            lane.locker.idle_since_s = math.inf
        try:
            if self.peers is not None and lane.transaction is None:
                await self.peers.current(work.begun_s)
            result = await self.dispatch(call, command, steps)
        except base.EngineError as e:
            if self.peers is None:  # otherwise the session goes on, and its transaction accepts only ROLLBACK
                lane.rollback()
            self.meter.ended(kind, begun_s, call, engine_error(e))
            raise engine_error(e) from e
        except Error as e:
            self.meter.ended(kind, begun_s, call, e)
            if (
                e.sqlstate == errors.KEY_EXISTS
                and request.insert.HasField("on_conflict")
                and e.hint
                and not dialect_of(request).conflicts_on_any_index
            ):
                e.hint = f"{e.hint}; to handle this, name its columns after ON CONFLICT"
            if not call.places:
                raise e from None
            from kvql_server.sql.expressions.execution import placed

            raise placed(e, call.places) from None
        except MemoryError as e:
            self.meter.ended(kind, begun_s, call, errors.out_of_memory(e))
            raise memory_error(e) from None
        finally:
            if lane.locker is not None:
                lane.locker.idle_since_s = time.monotonic()
        self.meter.succeeded(kind, begun_s, call, result)
        return result

    async def delay(self, call: Call, count: int = 0) -> None:
        """Wait until the user may run another statement, or ``count`` of them."""
        if call.lane.account is None or call.lane.account.pace is None:
            return
        write, work, pace = call.request.write, call.work, call.lane.account.pace
        count = count or (len(write.keys) if write.each else max(1, len(write.statement_sizes)))
        left_s = work.left_s
        until_s = time.monotonic() + pace.delay(count, self.settings.statement_timeout_s if left_s is None else left_s)
        while (rest_s := until_s - time.monotonic()) > 0:
            import asyncio

            await asyncio.sleep(min(rest_s, LOOK_S))
            work.check()

    def takes_long(self, request: pb.Request, lane: Lane) -> bool:
        """Return whether a BEGIN, COMMIT, ROLLBACK or ROLLBACK TO may take so long that others must run in between.

        This is so if the transaction is large, or if many pairs have expired and must be removed first. The call itself
        removes some of them. Any request that may wait for a lock takes long, too.
        """
        kind = request.WhichOneof("command")
        if kind != "transaction":
            return bool(self.locks.lockers and kind and COMMANDS[kind].writes and self.locks.has_others(lane))
        command, transaction = request.transaction, lane.transaction
        if command.immediate or (command.action == pb.TransactionCommand.COMMIT and self._commit_may_wait(lane)):
            return True
        if command.action == pb.TransactionCommand.ROLLBACK_TO:
            return True
        if command.action == pb.TransactionCommand.BEGIN:
            waits = transaction is None and not command.read_only
        else:
            ends = command.action == pb.TransactionCommand.COMMIT
            if (ends or command.action == _ROLLBACK) and transaction is not None and transaction.is_large:
                return True
            waits = ends and transaction is not None and transaction.guards.has_ranges
        return waits and self.engine.expire_due()

    def _commit_may_wait(self, lane: Lane) -> bool:
        """Return whether a COMMIT may wait for a lock that has passed its own, or for a deferred parent."""
        if lane.transaction is None or lane.locker is None or not self.locks.has_others(lane):
            return False
        return lane.locker.is_overtaken or (lane.transaction.reads_committed and lane.transaction.has_checks)

    async def dispatch(self, call: Call, command: str | None, steps: Steps | None) -> Result:
        transaction = call.lane.transaction
        if call.request.language > LANGUAGE:
            raise errors.error(errors.NOT_SUPPORTED, "the server is too old for this statement", hint="upgrade it")
        call.lane.origin.follow(call.request)
        if transaction is not None:
            transaction.last_used_s = time.monotonic()
        if command == "transaction":
            try:
                if call.request.mode:
                    from kvql_server.executor import modes

                    modes.check(call.request.mode, command)
                is_commit = call.request.transaction.action == pb.TransactionCommand.COMMIT
                if self.hold.call is not None and transaction is not None and is_commit:
                    await self.hold.passed(call, transaction)
                if is_commit and call.lane.path.temporary:
                    from kvql_server.executor import naming

                    await naming.end_block(call)
                from kvql_server.executor import transactions

                return await transactions.act(call)
            except Error:
                if call.lane.transaction is not None:
                    call.lane.transaction.failed = True
                raise
        if command is not None and COMMANDS[command].as_of:
            from kvql_server.sql.history import as_of

            if as_of.is_asked(call.request, command):
                from kvql_server.request import time_slices

                # remove expired pairs before a query of an earlier state, which could still show them
                await time_slices.expiry(call)
        if transaction is not None:
            return await self._inside(transaction, call, command, steps)
        while command in ("drop", "drop_namespace") and self.sessions.temporary.is_due:
            await self.tick()  # the tables of a session that has just ended may depend on the object
        if call.request.resolves or call.lane.path.is_active:
            from kvql_server.executor import naming

            await naming.resolve_alone(call)
        if steps is not None:
            return await (self.autocommit if steps.writes or call.request.locks_rows else self._read)(
                call, steps.function
            )
        if command is None or command not in STATEMENTS:
            raise _unknown(command)
        if command == "write" and not call.request.mode:
            from kvql_server.executor import write_roads

            if self.hold.call is not None:
                await self.hold.passed(call)
            return await write_roads.write(call, self.autocommit, self.statement)
        statement = self.statement(command, call.request.mode)
        if command == "purge_rows" and call.request.mode in (pb.MODE_RUN, pb.MODE_EXPLAIN_ANALYZE):
            from kvql_server.executor import purging

            return await purging.carry_out(call, statement, self.autocommit)
        if call.request.mode:
            return await self._in_mode(call, statement, command)
        if not COMMANDS[command].writes:
            return await (self.autocommit if call.request.locks_rows else self._read)(call, statement)
        from kvql_server.executor import batches

        if batches.are_asked(call.request, command):
            return await batches.carry_out(self, call, function_of(command), command)
        from kvql_server.request.idempotency import Key

        return await self.autocommit(call, statement, Key.of(call))

    async def _in_mode(self, call: Call, statement: Statement, command: str) -> Result:
        """Carry out a statement with EXPLAIN, EXPLAIN ANALYZE or DRY RUN outside a transaction."""
        from kvql_server.executor import modes
        from kvql_server.request.idempotency import Key

        statement, writes = modes.applied(statement, call.request.mode, command), COMMANDS[command].writes
        if call.request.idempotency_key and writes:
            raise errors.error(errors.NOT_SUPPORTED, "EXPLAIN and DRY RUN accept no idempotency key")
        if call.request.mode == pb.MODE_EXPLAIN_ANALYZE and writes:
            return await self.autocommit(call, statement, Key.of(call))
        if call.request.mode != pb.MODE_DRY_RUN:
            return await self._read(call, statement)
        with closing(self._transaction(call, tracked=False)) as transaction:
            result = await statement(transaction, call)
            await self._check_rights(transaction, call, result)
            return result

    def _transaction(self, call: Call, *, tracked: bool = True) -> Transaction:
        """Begin the transaction of a single statement that writes."""
        transaction = Transaction(self.engine, call.principal.name, tracked=tracked)
        transaction.writes.bytes_max = self.settings.statement_bytes_max
        transaction.writes.held = call.work.held
        transaction.writes.origin = call.lane.origin.text
        call.allow_bulk(transaction)
        call.work.saw(transaction.revision)
        return transaction

    async def _inside(self, transaction: Transaction, call: Call, command: str | None, steps: Steps | None) -> Result:
        """Carry out a statement in the open transaction. After any error the transaction accepts only ROLLBACK."""
        if transaction.failed:
            from kvql_server.executor import transactions

            raise transactions.aborted(transaction)
        block: Block = call.lane.block
        try:
            if steps is None and command not in STATEMENTS:
                raise _unknown(command)
            statement = self.statement(command or "", call.request.mode) if steps is None else steps.function
            writes = command is not None and COMMANDS[command].writes
            if command is not None and call.request.mode:
                from kvql_server.executor import modes

                statement = modes.applied(statement, call.request.mode, command)
            if writes and call.request.idempotency_key:
                rules.check_idempotency_key(call.request.idempotency_key)
                from kvql_server.request import idempotency

                raise idempotency.refused_inside()
            is_refused = writes and transaction.read_only and call.request.mode not in _WRITE_NOTHING
            if is_refused and not call.lane.path.temporary:
                raise _read_only()
            rules.check_comment(call.request.comment)
            if writes and call.request.mode in (pb.MODE_RUN, pb.MODE_EXPLAIN_ANALYZE):
                transaction.writes.comment = call.request.comment or transaction.writes.comment
                transaction.writes.session_comment = call.lane.origin.comment
            STATEMENT_TIME.set((transaction.time, call.clock.now()))
            if block.reads_committed or block.should_move:
                await block.refresh(call.work)
            call.work.saw(transaction.revision)
            call.work.check()
            transaction.names.opened.clear()
            transaction.writes.on_spill = call.work.prolong
            if call.request.resolves or call.lane.path.is_active:
                from kvql_server.sql import resolving

                await resolving.resolve(transaction, call)
            if is_refused:
                from kvql_server.executor import naming

                if not naming.writes_only_temporary(call):
                    raise _read_only()
            if writes:
                transaction.statement_writes = StatementWrites()
            block.reads_comments |= command in ("describe", "show_create")
            takes_locks = writes or call.request.locks_rows or command == "set_constraints"
            takes_locks |= command is None and steps is not None and steps.writes
            if takes_locks and call.request.mode not in _WRITE_NOTHING and not block.is_alone:
                result = await block.write(call, statement, _finish)
            else:
                reader = transaction.pinned() if block.reads_committed and not writes else transaction
                result = await statement(reader, call)
                await _finish(transaction, call, result)
            await self._check_rights(transaction, call, result)
        except BaseException:
            transaction.failed = True
            transaction.checks.forget()
            block.back_to_savepoint()
            raise
        finally:
            transaction.statement_writes = None
        _warn_of_expired(transaction, result, writes=writes)
        result.revision = transaction.revision
        return result

    async def _read(self, call: Call, statement: Statement) -> Result:
        while True:
            transaction = Transaction(self.engine, call.principal.name, tracked=False, read_only=True)
            revision = transaction.revision
            try:
                result = await statement(transaction, call)
                if not call.principal.local:
                    await self._check_rights(transaction, call, result)
                result.revision = revision = result.revision or revision
            finally:
                call.work.saw(revision)
                transaction.close()
            if not (
                transaction.reading.missed_columns and call.work.scheduler is not None and type(result.rows) is Pages
            ):
                return result
            # begin again: to wait for the columns takes a tenth of a second, and to read all pairs may take many
            result.rows.close()
            await call.work.scheduler.rest(_LOADING_S)
            call.work.check()

    async def _check_rights(self, transaction: Transaction, call: Call, result: Result) -> None:
        """Raise an error if the user has lost a right that a long query has used. A write needs no such check, because
        its commit fails. If the rows are computed while the client reads them, ``Pages.check`` does this check."""
        if call.work.on_result is not None:
            await call.work.on_result(transaction)
        if call.work.is_old and not isinstance(result.rows, Pages):
            await self.access.check_again(transaction, call.principal, call.work.turn)

    async def autocommit(self, call: Call, statement: Statement, key: Remembered | None = None) -> Result:
        """Carry out a statement outside BEGIN … COMMIT. It gets its own transaction, and is repeated after a conflict
        with another commit."""
        rules.check_comment(call.request.comment)
        scheduler = call.work.scheduler
        lane = call.lane
        if call.request.locks_rows and lane.account is not None:
            from kvql_server.executor.blocks import with_all_rows

            statement = with_all_rows(statement, self.locks.locker(lane))
        while True:
            try:
                result = await self._repeated(call, statement, key)
                call.work.is_done = result.columns is not None
                return result
            except Restart:
                call.restarts += 1
            finally:
                call.work.scheduler = scheduler
                self.hold.release(call)
                if lane.locker is not None:
                    lane.asked_rows = None
                    lane.locker.release()

    async def _lock(self, transaction: Transaction, call: Call, tried: int, *, has_failed: bool = False) -> bool:
        """Take the locks of a statement outside BEGIN … COMMIT. Return False if it must run again."""
        from kvql_server.executor.locking import lock_alone

        def before_wait() -> None:
            self.hold.release(call)  # the holder of the lock must be able to commit
            if not call.may_wait:
                raise peers.Alone
            if tried >= TRIES_ALONE and self.peers is None:
                raise Restart

        return await lock_alone(transaction, call, before_wait, has_failed)

    async def _repeated(self, call: Call, statement: Statement, key: Remembered | None, tried: int = 0) -> Result:
        is_served = call.lane.account is not None
        while True:
            if self.hold.call is not None:
                await self.hold.passed(call)
            # Remove expired pairs before the statement begins. If another request removed them later, the statement
            # could not commit.
            if call.work.yields and self.peers is None:
                from kvql_server.request import time_slices

                await time_slices.expiry(call)
            call.work.free()  # stop counting the memory of the previous attempt to run this statement
            transaction = self._transaction(call)
            transaction.writes.comment = call.comment
            if call.request.HasField("command"):  # the replies to Redis commands have no counts
                transaction.statement_writes = StatementWrites()
            try:
                if key is not None and (known := await key.outcome(transaction)) is not None:
                    return known
                try:
                    result = await statement(transaction, call)
                    if transaction.has_checks:
                        from kvql_server.statements import constraints

                        await constraints.finish(transaction, call)
                except Error as e:  # the cause may be a row that another transaction is about to change
                    may_wait = is_served and e.sqlstate.startswith("23") and self.locks.has_others(call.lane)
                    if may_wait and not await self._lock(transaction, call, tried, has_failed=True):
                        continue
                    raise
                if transaction.statement_writes:  # with BATCHES, the result has the changes of the earlier commits
                    result.changes = summed(result.changes, await changes_of(transaction, call))
                result.of_tables |= await are_tables(transaction, call, result.changes)
                if call.lane.path.temporary:
                    from kvql_server.executor import naming

                    await naming.before_commit(transaction, call)
                takes_locks = is_served and bool(self.locks.lockers or transaction.is_large)
                is_huge = takes_locks and transaction.writes.is_spilled
                if is_served and not takes_locks:
                    self.locks.unlocked.add(call)
                elif takes_locks and not await self._lock(transaction, call, tried):
                    continue
                transaction.statement_writes = None
                has_writes = bool(transaction.writes)
                if key is not None:
                    key.remember(transaction, result)
                call.work.check()
                # ``at_once`` says that no other request has run since the transaction began. Then the commit succeeds
                # even if pairs that the statement has read have expired meanwhile.
                at_once = not call.work.yields and (not takes_locks or tried >= TRIES_ALONE)
                outcome = await transaction.commit(at_once=at_once, admit=call.admitted, work=call.work)
            except Error:
                transaction.close()
                await transaction.writes.drop_all(call.work.pause)
                raise
            finally:
                transaction.close()
                if is_served:
                    self.locks.unlocked.discard(call)
            if not isinstance(outcome, Conflict):
                if key is not None:
                    key.committed()
                call.work.saw(outcome)
                if retention.follow(call, transaction.writes.of(SYSTEM_NAMESPACE).values()):
                    from kvql_server.statements.admin import dropped

                    await dropped.finish_purge(call)
                result.revision = outcome
                if has_writes:
                    result.committed = outcome
                return result
            if is_huge and not tried:
                call.work.begin_again()
            tried += 1
            self.sessions.figures.conflicts += 1
            if tried > self.settings.conflict_retries_max:
                raise conflict_error(outcome, transaction)
            if tried >= TRIES_ALONE and self.peers is None:
                from kvql_server.request import time_slices

                # run the statement alone: without a scheduler, it never lets other requests run
                await time_slices.expiry(call)
                call.work.scheduler = None
                if tried == TRIES_ALONE and (files := file_reading(self.engine)) is not None:
                    with files.blocking():
                        return await self._repeated(call, statement, key, tried)
            elif (call.work.yields or self.peers is not None) and (
                tried >= TRIES_FREE or time.monotonic() > call.work.begun_s + FREE_S
            ):
                self.hold.take(call, transaction, outcome)


def _warn_of_expired(transaction: Transaction, result: Result, *, writes: bool) -> None:
    """A write gets no warning: if it has relied on an expired pair, its commit fails."""
    expired, rows = transaction.reading.expired, result.rows
    if expired is None:
        return
    expired.report([] if writes else result.notices)
    if writes or not isinstance(rows, Pages):
        return
    at_end, notices = rows.at_end, result.notices

    async def after_last_row() -> None:
        if at_end is not None:
            await at_end()
        expired.report(notices)

    rows.at_end = after_last_row


async def _finish(transaction: Transaction, call: Call, result: Result) -> None:
    """End a statement inside BEGIN … COMMIT: check the constraints, and count the changes."""
    if transaction.has_checks:
        from kvql_server.statements import constraints

        await constraints.finish(transaction, call)
    await transaction.check_unique(call.work.turn)
    if transaction.statement_writes:
        result.changes = await changes_of(transaction, call)
    result.of_tables |= await are_tables(transaction, call, result.changes)


def _only_reads_pairs(request: pb.Request) -> bool:
    """Return whether a request passes once over one namespace, and computes nothing but a condition."""
    if request.mode or not request.HasField("select"):
        return not request.mode and request.HasField("list") and request.list.what == pb.ListCommand.DATA
    clauses = {field.name for field, _ in request.select.ListFields()}
    listed = [item.expression for item in request.select.projections]
    are_columns = all(uses_only(one, (pb.OP_COLUMN,)) for one in listed)
    return are_columns and not request.queries and clauses <= {"namespace", "from_session", "projections", "where"}


def _read_only() -> Error:
    return errors.error(errors.READ_ONLY, "cannot write in a read-only transaction")


def _unknown(command: str | None) -> Error:
    what = "an empty request" if command is None else f"command {command}"
    return errors.error(errors.NOT_SUPPORTED, f"{what} is not supported here")
