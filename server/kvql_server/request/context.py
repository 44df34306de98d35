"""Define ``Call``, the context that every statement is given: the request, the user and the store's services.

A statement can run another one, as CREATE TABLE … AS runs an INSERT. Use ``call.nested(request)`` for such a statement,
and ``call.part(request)`` for a clause that is planned separately, such as the SELECT of an INSERT. Both share the
outer call's user, transaction and deadline. Only ``part`` keeps the outer statement's subqueries and dialect.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import closing
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from kvql import errors
from kvql.language.dialects import Dialect, evaluation_dialect
from kvql.language.names import is_clear_slip, sql_table
from kvql.protocol import phrases
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Access, Principal
from kvql_server.catalog.records import MAX_VALUE_BYTES, Namespace
from kvql_server.engines import admin_interface
from kvql_server.engines.admin_interface import ManagedEngine
from kvql_server.model import commit_statement_format, validation
from kvql_server.request.running_request import Misspelling, Work
from kvql_server.request.session_state import Lane
from kvql_server.system.clock import Clock
from kvql_server.system.settings import Settings
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.catalog.cache_read_tracking import Marks
    from kvql_server.request.protocols import Pipeline, StatementState, WatchListener
    from kvql_server.request.sessions import Sessions
    from kvql_server.system.temporary import TemporaryFile

_DEFAULTS: Final = Settings()
_ENVELOPE_BYTES: Final = 72 << 10
"""The part of a message that an answer may need besides one value."""
SOURCES_MAX: Final = 100
"""The maximum number of sources in one FROM clause."""
SUBQUERIES_MAX: Final = 1_000
"""The maximum number of queries inside one statement. There is a limit because each may read a whole namespace."""


STATEMENT_TIME: Final = ContextVar("statement_time", default=(0, 0))
"""The time of the open transaction, and that of its current statement. The defaults of columns have no ``Call``."""


class Call(Struct, eq=False):
    """A request, the user who sent it, and the services of the store that carries it out.

    Every layer gets the call, so it is no place for notes from one layer to another. Pass an argument, return a value,
    or keep the state in the object that owns it: see "Who owns what" in ``docs/internals/architecture.md``.
    """

    request: pb.Request
    lane: Lane
    principal: Principal
    work: Work
    engine: ManagedEngine
    clock: Clock
    access: Access
    settings: Settings
    watches: WatchListener
    sessions: Sessions
    pipeline: Pipeline
    statement: pb.Request
    """The whole request, even if ``request`` is only a ``part`` of it, such as the SELECT of an INSERT."""
    state: StatementState

    @property
    def trusts_json(self) -> bool:
        """Whether IMPORT has built the request's JSON values in this process. What a client sends is never trusted."""
        return self.request.has_built_json and self.principal.local

    @property
    def is_served(self) -> bool:
        """Whether the request comes from a client of a server. Only such a request takes locks."""
        return self.lane.account is not None

    @property
    def is_limited(self) -> bool:
        """Whether the user has ``max_changed_rows`` or ``max_unreviewed_rows`` (``executor.limits``)."""
        return self.lane.account is not None and self.lane.account.rows_max is not None

    @property
    def namespace_in_use(self) -> str:
        """The namespace for a statement that names none, or "" if there isn't one."""
        return self.request.namespace or self.lane.namespace

    @property
    def dialect(self) -> Dialect:
        return evaluation_dialect(self.statement)

    @property
    def comment(self) -> str:
        """The comment of the commit, if the request is one by itself."""
        return self.request.comment or self.lane.origin.comment

    @property
    def call_line(self) -> str:
        """The line that marks this request's commits as parts of a bulk call, or "" if they aren't."""
        return self.line_for_call(self.request.call_id) if self.request.call_id else ""

    def line_for_call(self, call_id: int) -> str:
        """Return the line that marks the commits of the bulk call with this ID."""
        origin = self.lane.origin
        if call_id != origin.call_id:
            with closing(self.engine.snapshot()) as snapshot:
                origin.call_line = commit_statement_format.call_line(call_id, snapshot.revision)
            origin.call_id = call_id
        return origin.call_line

    def marks(self, transaction: Transaction, namespace: str) -> Marks | None:
        """Return the object in which reads by key must be noted, or None if the namespace does not evict."""
        caches = self.access.catalog.caches
        return caches.get(transaction.storage(namespace)) if caches else None

    async def check_quotas(self, transaction: Transaction) -> None:
        """Raise error 53400 if the writes of a DRY RUN would exceed a quota."""
        if not transaction.is_block:  # there only COMMIT fails, because a later statement may make space
            await self.pipeline.admission.check_quotas(self, transaction.writes)

    def keeps_counters_private(self, transaction: Transaction) -> bool:
        """Return whether counters must advance inside the transaction, instead of in commits of their own.

        That is so for a preview, and while the store is open read-only until its first commit.
        """
        sharing = admin_interface.sharing(self.engine)
        if sharing is not None and sharing.reopens_for_writes:
            transaction.has_private_counters = True  # even if another thread reopens the store meanwhile
        return transaction.has_private_counters or transaction.is_preview or self.request.mode == pb.MODE_DRY_RUN

    async def preview_limit(self, transaction: Transaction) -> list[Notice]:
        """Return a notice if the writes of a preview would exceed the user's ``max_changed_rows``."""
        return await self.pipeline.admission.preview_limit(self, transaction.writes)

    def namespace(self, named: str = "") -> str:
        """Return the namespace that the statement names, or else the current one. Raises error 3F000 if there is no
        current one."""
        name = named or self.request.namespace or self.lane.namespace
        if not name:
            raise errors.error(
                errors.NO_SUCH_NAMESPACE, "no namespace in use", hint="select a namespace first, as in USE shop"
            )
        return name

    async def note_new_namespace(self, transaction: Transaction, name: str) -> None:
        """Check the name of a namespace that a write is about to create.

        Raise 3F000 for a clear typo, as in ``INSERT INTO custmers``, unless it is the namespace in use. If the name is
        only similar to another, the executor names that one: in a notice, or in the hint if the write fails.
        """
        meant = await self.access.misspelt(transaction, self.principal, name, self.work.turn)
        if meant is None:
            return
        if name != (self.request.namespace or self.lane.namespace) and is_clear_slip(name, meant):
            from kvql_server.model import common_errors

            hint = phrases.suggesting(meant, f"run CREATE NAMESPACE {sql_table(name)}")
            raise common_errors.missing_namespace("namespace", name, hint)
        if self.work.misspelling is None:  # a retry comes here again
            self.work.misspelling = Misspelling(name, meant)

    def nested(
        self,
        request: pb.Request,
        *,
        principal: Principal | None = None,
        lane: Lane | None = None,
        work: Work | None = None,
    ) -> Call:
        """Return the call for another statement that this one runs, such as the INSERT of CREATE TABLE … AS.

        It has the same services. Unless you pass others, it also has the same user, lane and work, and so shares the
        open transaction and the deadline. ``sql.context`` lists what it inherits of the SQL layer's state."""
        return Call(
            request,
            lane or self.lane,
            principal or self.principal,
            work or self.work,
            self.engine,
            self.clock,
            self.access,
            self.settings,
            self.watches,
            self.sessions,
            self.pipeline,
            request,
            self.state.for_nested(self.statement),
        )

    def part(self, request: pb.Request) -> Call:
        """Return the call for a clause of this statement that is planned separately, such as the SELECT of an INSERT.
        Unlike a nested call, it keeps ``statement``, with its subqueries and its dialect."""
        return replace(self, request=request, state=self.state.for_part())

    def temporary_file(self) -> TemporaryFile:
        """Return a new temporary file, which is charged to the user. Close it after use."""
        from kvql_server.system.temporary import Quota, TemporaryFile

        if self.principal.local and self.work.held is None:
            self.lane.temporary = quota = self.lane.temporary or Quota(self.settings.temp_bytes_max)
        else:
            account = self.sessions.account(self.principal.name)
            account.temporary = quota = account.temporary or Quota(self.settings.temp_bytes_max, is_shared=True)
        return TemporaryFile(quota)

    def allow_bulk(self, transaction: Transaction) -> None:
        """Let the writes of a transaction spill, if the engine can commit them then. Limits that were set below a
        server's defaults still count all writes."""
        if not (self.engine.abilities.commits_bulk and transaction.guards.is_tracked):
            return
        writes, usual = transaction.writes, _DEFAULTS
        writes.new_file = self.temporary_file
        writes.on_spill = self.work.prolong
        writes.watches = self.watches
        if transaction.is_block:
            has_fewer = writes.writes_max < usual.transaction_writes_max
            writes.limits_spilled = has_fewer or writes.bytes_max < usual.transaction_bytes_max
        else:
            writes.is_load = self.request.is_load and _has_only_values(self.request)
            writes.limits_spilled = writes.bytes_max < usual.statement_bytes_max and not self.principal.local

    def commit_time(self) -> int:
        """Return the time that a commit would get now, in microseconds since 1970."""
        return max(self.clock.statement_time(), self.engine.last_commit_time)

    def expires_at(self, ttl_ms: int) -> int | None:
        """Return when a pair that is written now expires, in microseconds since 1970; None if ``ttl_ms`` is 0."""
        return self.clock.statement_time() + ttl_ms * 1000 if ttl_ms else None


def _has_only_values(request: pb.Request) -> bool:
    """Return whether a request writes only the rows that it contains, so that its size limits its work."""
    is_insert = request.HasField("insert") and not (request.insert.HasField("select") or request.insert.members)
    return is_insert or (request.write.mode == pb.WRITE_MODE_PUT and not request.write.each)


def engine_value_limit(call: Call) -> validation.ValueLimit | None:
    """Return the storage engine's own limit on the size of a value, or None if it has none."""
    size = call.engine.abilities.value_bytes_max
    return (
        None
        if size is None
        else validation.ValueLimit(size, " with this storage engine", validation.LARGEST_LIMIT.hint)
    )


def value_limit(call: Call | None, record: Namespace) -> validation.ValueLimit:
    """Return the size limit for the values of a namespace. A server accepts no value that it couldn't send back.

    Without ``call``, only the namespace's own option is considered."""
    size = record.options.get(MAX_VALUE_BYTES)
    if size is None:
        return validation.USUAL_LIMIT
    limits = [validation.LARGEST_LIMIT if size == validation.LARGEST_LIMIT.size else validation.ValueLimit(size)]
    if call is None:
        return limits[0]
    if (of_engine := engine_value_limit(call)) is not None:
        limits.append(of_engine)
    if call.is_served:
        sent = max(call.settings.message_bytes_max - _ENVELOPE_BYTES, validation.USUAL_LIMIT.size)
        limits.append(
            validation.ValueLimit(
                sent, " with this server's message_bytes_max", "increase the server's message_bytes_max setting"
            )
        )
    return min(limits)


Statement = Callable[[Transaction, Call], Awaitable[Result]]
"""A function that carries out a request in a transaction."""
