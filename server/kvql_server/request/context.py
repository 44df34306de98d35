"""Define what belongs to a running request: its user, its deadline, the state of its session, and which commits its
result shows."""

from __future__ import annotations

import math
import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager
from contextvars import ContextVar, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeVar

from msgspec import Struct

from kvql import errors
from kvql.errors import Error
from kvql.language.dialects import Dialect, dialect_of
from kvql.language.names import new_namespace_notice
from kvql.protocol.codec import encode_rows
from kvql.result import Notice, Result
from kvql.support.records import NamedTuple
from kvql.support.stepping import step as step
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.auth import Access, Principal
from kvql_server.catalog.records import MAX_VALUE_BYTES, Namespace
from kvql_server.engines.base import EngineError, PutRun, Write
from kvql_server.engines.management import ManagedEngine
from kvql_server.model import rules
from kvql_server.request.errors import engine_error, memory_error
from kvql_server.request.origin import Origin
from kvql_server.request.search_path import NO_SESSION, SearchPath
from kvql_server.system.accounts import Account, Held
from kvql_server.system.clock import Clock
from kvql_server.system.settings import Settings
from kvql_server.transaction import Transaction
from kvql_server.transaction.interfaces import FullDisk
from kvql_server.transaction.write_set import WriteSet

if TYPE_CHECKING:
    from kvql_server.catalog.caches import Marks
    from kvql_server.executor.transactions.blocks import Block
    from kvql_server.request.locks import AskedRows, Locker
    from kvql_server.request.scheduler import Scheduler
    from kvql_server.request.sessions import Sessions
    from kvql_server.sql.describing import Column
    from kvql_server.sql.expressions.constants import Constants
    from kvql_server.sql.planning.opening import Written
    from kvql_server.sql.schemas.objects import Schema
    from kvql_server.statements.prepared import plan_cache
    from kvql_server.statements.watching.running_watches import Watches
    from kvql_server.statements.write.sequences import Numbers
    from kvql_server.system.temporary import Quota, TemporaryFile

T = TypeVar("T")

_DEFAULTS: Final = Settings()
PIECE_ROWS: Final = 256
SHORT_BYTES: Final = 1 << 20
"""A request that takes more memory at once is not short."""
SPILLING_S: Final = 600.0
CHECK_S: Final = 0.5
"""The time, in seconds, after which the rights of a user are checked again while rows are sent."""
_ENVELOPE_BYTES: Final = 72 << 10
"""The part of a message that an answer may need besides one value."""
SOURCES_MAX: Final = 100
"""The maximum number of sources in one FROM clause."""
SUBQUERIES_MAX: Final = 1_000
"""The maximum number of queries inside one statement. There is a limit because each may read a whole namespace."""


class Changed(NamedTuple):
    """The progress of a statement with BATCHES."""

    pairs: int
    commits: int
    percent: int
    """How much of the namespace was read; 0 if this is unknown."""


STATEMENT_TIME: Final = ContextVar("statement_time", default=(0, 0))
"""The time of the open transaction, and that of its current statement. The defaults of columns have no ``Call``."""


class Work:
    """The deadline and progress of one running request.

    ``revision`` is the number of the newest commit that the request has read or made. This commit must be durable
    before any part of the result is sent.
    """

    __slots__ = (
        "_deadline_s",
        "_end_s",
        "_is_new",
        "begun_s",
        "cancelled",
        "computed_s",
        "discarded",
        "held",
        "is_done",
        "limit_s",
        "on_cancel",
        "on_commit",
        "on_result",
        "on_wait",
        "page_limit_s",
        "pairs_expected",
        "pairs_read",
        "reply_bytes_max",
        "request",
        "revision",
        "scheduler",
        "spilled",
        "standby",
        "user",
        "waited_ms",
        "why",
    )  # fmt: skip

    def __init__(self, limit_s: float, deadline_ms: int = 0) -> None:
        self.begun_s = now_s = time.monotonic()
        self._end_s = end_s = now_s + deadline_ms / 1000 if deadline_ms else math.inf
        self._deadline_s = min(end_s, now_s + limit_s) if deadline_ms else now_s + limit_s
        self._is_new = True
        self.limit_s = limit_s
        self.cancelled = False
        self.discarded = False
        """Whether the client does not need the remaining rows of the result."""
        self.is_done = False
        """Whether the statement has committed a write, and only its rows are not sent yet. Then it cannot be cancelled,
        because the client could repeat the write."""
        self.why: Error | None = None
        self.on_cancel: Callable[[], None] | None = None
        """A function that is called when the request is cancelled, to wake it if it waits. Signal handlers and other
        threads may call it."""
        self.on_commit: Callable[[Changed], None] | None = None
        """A function that is called after each commit of a statement with BATCHES, unless it was the last one."""
        self.on_result: Callable[[Transaction], Awaitable[None]] | None = None
        """A function that gets the transaction of a statement that has run and commits nothing. A cursor learns from it
        which rights its rows need."""
        self.on_wait: Callable[[], bool] | None = None
        """A function that is called when the request begins to wait for a lock. It returns False if the request
        should wait only for firm locks."""
        self.request: pb.Request | None = None
        """The statement that is being carried out, or None if the request still waits. A request with a text can
        contain several statements."""
        self.waited_ms = 0
        """For a repeated POP … WAIT, the part of its wait that has passed before it arrived."""
        self.page_limit_s = 0.0
        """For an export, the time that each page of pairs may take. Otherwise 0."""
        self.revision = 0
        self.reply_bytes_max: int | None = None
        """The maximum size, in bytes, of a result that must fit into one message; otherwise None. Writes check it
        before they commit."""
        self.scheduler: Scheduler | None = None
        """The scheduler that decides when a long request must let others run. None for short requests, and in a store
        that only this program uses."""
        self.standby: tuple[Scheduler, Account] | None = None
        """The arguments of ``share`` for a short request, in case it turns out to be long."""
        self.user = ""
        """The user who sent the request. Each user has one thread, for work that would block other requests for
        long."""
        self.held: Held | None = None
        """Counts the memory that the request holds for its user. None for short requests, and in a store without a
        server."""
        self.pairs_read = self.pairs_expected = self.spilled = 0
        """For progress: the pairs that the last large scan has read and will read, and the bytes in temporary files."""
        self.computed_s = 0.0
        """The CPU time, in seconds, that the request has spent on rows so far. The module ``time_slices`` uses it to
        decide how many rows to compute at a time."""

    def share(self, scheduler: Scheduler, account: Account) -> None:
        """Let the request share the server with others: let them run in between, and count its memory. Then call
        ``free`` when the request has ended."""
        self.scheduler, self.user, self.held = scheduler, account.user, Held(account)

    def lengthen(self) -> None:
        """Let other requests run from now on, because a request that looked short has met much data."""
        if self.standby is not None:
            self.share(*self.standby)
            self.standby = None

    def take(self, size: int) -> None:
        """Count ``size`` more bytes that the request holds. Raises error 53400 if this exceeds the user's memory
        limit."""
        if size > SHORT_BYTES:
            self.lengthen()
        if self.held is not None:
            self.held.take(size)

    def check_room(self, size: int) -> None:
        """Raise error 53400 unless the user has room for ``size`` more bytes, which the request holds for a moment."""
        self.take(size)
        if self.held is not None:
            self.held.give_back(size)

    def free(self) -> None:
        """Stop counting the memory that the request held until now."""
        if self.held is not None:
            self.held.free()

    async def turn(self) -> None:
        """Let other requests run if this one has computed for a millisecond. Call this often. Raises error 57014 if
        this request was cancelled, or if its deadline has passed."""
        now_s = time.monotonic()
        if self.cancelled or now_s > self._deadline_s:
            self.check()
        if self.scheduler is not None and not self.scheduler.goes_on(now_s):
            is_new, self._is_new = self._is_new, False
            await self.scheduler.wait(first=is_new)
            self.check()

    async def aside(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call ``function`` and return its result. On a server, a thread does this, so that other requests can run
        meanwhile."""
        if self.scheduler is None:
            return function(*arguments)
        return await self.scheduler.threads.run(self, partial(copy_context().run, function, *arguments))

    def in_loop(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function that uses sessions or locks, from an expression that a thread may be computing."""
        if self.scheduler is None:
            return function(*arguments)
        return self.scheduler.threads.in_loop(partial(function, *arguments))

    async def pause(self) -> None:
        """Let other requests run if this one has computed for a millisecond. Does not check whether it was
        cancelled."""
        if self.scheduler is not None:
            await self.scheduler.pause()

    async def pieces(self, rows: list[T], size: int = PIECE_ROWS) -> AsyncIterator[list[T]]:
        """Split rows into pieces that take less than a millisecond to compute. Other requests can run between two
        pieces."""
        for at in range(0, len(rows), size):
            await self.turn()
            yield rows if len(rows) <= size else rows[at : at + size]

    @property
    def is_old(self) -> bool:
        """Whether the request began so long ago that the rights of its user must be checked again."""
        return time.monotonic() - self.begun_s > CHECK_S

    @property
    def yields(self) -> bool:
        """Whether other requests may run before this one has ended."""
        return self.scheduler is not None

    def cancel(self, why: Error | None = None) -> None:
        """Cancel the request: it ends with the error ``why``, or with error 57014. Signal handlers and other threads
        may call this."""
        self.why = why
        self.cancelled = True
        if self.on_cancel is not None:
            self.on_cancel()

    def forever(self) -> None:
        """Remove the deadline of the request, so that it can run without a time limit."""
        self._deadline_s = float("inf")

    def renew(self, limit_s: float) -> None:
        """Give the request ``limit_s`` more seconds from now on, but not more than its client allows."""
        self._deadline_s = min(self._end_s, time.monotonic() + limit_s)

    def begin_again(self) -> None:
        """Restart the time limit of a huge statement, which runs again now that it has the lock on its table."""
        self.renew(self._deadline_s - self.begun_s)

    def prolong(self) -> None:
        """Give a statement whose writes spill more time, unless somebody has chosen its limit."""
        if self.limit_s == _DEFAULTS.statement_timeout_s:
            self._deadline_s = max(self._deadline_s, min(self._end_s, self.begun_s + SPILLING_S))

    def page_done(self) -> None:
        """Start the timeout of an export again. Call this when a page of pairs was read or sent."""
        if self.page_limit_s:
            self.renew(self.page_limit_s)

    def check(self) -> None:
        """Raise error 57014 if the request was cancelled or its deadline has passed. Call it before each commit."""
        if self.is_done:
            return
        if self.cancelled:
            raise self.why or errors.cancelled()
        if time.monotonic() > self._deadline_s:
            raise errors.overdue()

    @property
    def left_s(self) -> float | None:
        """The number of seconds until the deadline of the request; None if it has no deadline."""
        return None if self._deadline_s == float("inf") else max(0.0, self._deadline_s - time.monotonic())

    def check_reply(self, rows: Sequence[tuple[Any, ...]], before: int = 0) -> int:
        """Add the size of the encoded rows, in bytes, to ``before``, and return the sum. Raises error 54001 if the
        whole result would not fit into one message.

        Call this before the commit, so that a write whose answer cannot be sent changes nothing.
        """
        if self.reply_bytes_max is None or not rows:
            return before
        size = before + int(encode_rows(rows, len(rows[0])).ByteSize())
        if size > self.reply_bytes_max:
            raise errors.error(
                errors.TOO_COMPLEX,
                "the answer does not fit into one message",
                hint="nothing was written; use Session, or return fewer rows",
            )
        return size

    def saw(self, revision: int) -> None:
        if revision > self.revision:
            self.revision = revision


class Lane:
    """The state of a lane (a sequence of requests that run in order): its current namespace, and its open transaction
    or None."""

    __slots__ = (
        "account",
        "asked_rows",
        "audited",
        "await_wanted",
        "block",
        "group",
        "has_waited",
        "keys_off",
        "locker",
        "mark_effects",
        "namespace",
        "numbers",
        "origin",
        "path",
        "taken",
        "temporary",
        "transaction",
        "unprepared",
    )

    def __init__(
        self, namespace: str = "", group: object = None, account: Account | None = None, origin: Origin | None = None
    ) -> None:
        self.namespace = namespace
        self.origin = origin or Origin()
        self.account = account
        """Counts the memory of the user's transactions. None in a store without a server."""
        self.group = self if group is None else group
        """An object that is the same for all lanes (sequences of requests that run in order) of a session. It is used
        to limit the number of watches in a session."""
        self.path: SearchPath = getattr(group, "path", NO_SESSION)
        self.transaction: Transaction | None = None
        self.block: Block | None = None
        """The locks and the isolation of the open transaction."""
        self.locker: Locker | None = None
        self.asked_rows: AskedRows | None = None
        self.has_waited = False
        """In process: whether the running statement has got the write turn from another thread or program."""
        self.mark_effects: Callable[[], Callable[[], None]] | None = None
        """Returns a function that undoes what a statement does to its session from now on, such as NOTIFY."""
        self.await_wanted: Callable[[Work], Awaitable[bool]] | None = None
        """Waits for the advisory locks that the running statement wants, and returns whether there were any."""
        self.temporary: Quota | None = None
        """Counts the temporary files in a store without a server."""
        self.keys_off = False
        """Whether ``PRAGMA foreign_keys = OFF`` is in force."""
        self.taken: dict[str, Any] = {}
        """The last number from each sequence; under the empty name, the name of the sequence that gave the last."""
        self.numbers: Numbers | None = None
        """The sequences from which the running statement takes numbers."""
        self.audited = ""
        """The id of the transaction in the audit log, if it has entries there."""
        self.unprepared: list[plan_cache.Statement] = []
        """The records of ``statements.prepared`` that have had no function for the running statement."""

    @property
    def open_block(self) -> Block:
        """The block of a lane that has an open transaction."""
        assert self.block is not None
        return self.block

    @property
    def transaction_state(self) -> int:
        if self.transaction is None:
            return pb.TRANSACTION_STATE_NONE
        return pb.TRANSACTION_STATE_FAILED if self.transaction.failed else pb.TRANSACTION_STATE_OPEN

    def rollback(self) -> None:
        """Roll back the open transaction. Does nothing if there is none."""
        if self.transaction is not None:
            self.transaction.close()
            self.transaction.writes.free()
            self.transaction = None
        if self.block is not None:
            self.block.end()
            self.block = None


class Admission(Protocol):
    """The checks before a commit. ``executor.limits.admission`` describes them."""

    def admitted(
        self, call: Call, writes: Sequence[Write] | PutRun | WriteSet, *, has_locks: bool
    ) -> AbstractAsyncContextManager[FullDisk]: ...

    async def check_quotas(self, call: Call, writes: WriteSet) -> None: ...


class Call(Struct, eq=False):
    """A request, together with all objects that a statement needs to carry it out."""

    request: pb.Request
    lane: Lane
    principal: Principal
    work: Work
    engine: ManagedEngine
    clock: Clock
    access: Access
    settings: Settings
    watches: Watches
    sessions: Sessions
    _admission: Admission
    statement: pb.Request
    """The whole request, even in a copy whose ``request`` is only the SELECT of an INSERT."""
    constants: Constants | None = None
    """While the statement is being prepared: what all its builders share."""
    places: dict[str, int] = {}
    """Maps the generated Python source of each operand to the number of the operand in the statement, to find where an
    error happened."""
    schema: Schema | None = None
    """The catalog as ``sql.schemas`` has read it for this statement."""
    restarts: int = 0
    """How often the statement has given up its locks to end a deadlock."""
    may_wait: bool = True
    """False inside a group of commits, where a wait for a lock would stop its holder."""
    written: Written | None = None
    """The results of the writes in the statement's WITH."""
    shape: bytes | None = None
    """The request without its values, if the search for a prepared function has found that out."""
    described: tuple[Column, ...] | None = None
    """The columns of a query for the PostgreSQL port, if its plan has shown them."""
    written_keys: list[str] | None = None
    """If this is set, INSERT and UPDATE add the keys of their rows, for the CHECK OPTION of a view."""
    sent: pb.Request | None = None
    """The client's request, if the server has made ``statement`` of it. Only this one may be shown to the user."""
    doubts: tuple[Notice, ...] = ()
    """The notices about the names in the statement. The executor adds them to its result."""
    meant_namespace: str | None = None
    """The existing namespace whose name resembles that of a namespace which the statement creates."""
    records_reads: bool = False
    """Whether the statement is a write or a part of one, so that the commit keeps the paths that its plans read."""

    @property
    def is_served(self) -> bool:
        """Whether the request comes from a client of a server. Only such a request takes locks."""
        return self.lane.account is not None

    @property
    def dialect(self) -> Dialect:
        return dialect_of(self.statement)

    @property
    def makes_function(self) -> bool:
        """Whether the statement is planned only for the function of a prepared statement."""
        return self.constants is not None and bool(self.constants.is_for_function)

    @property
    def comment(self) -> str:
        """The comment of the commit, if the request is one by itself."""
        return self.request.comment or self.lane.origin.comment

    def marks(self, transaction: Transaction, namespace: str) -> Marks | None:
        """Return the object in which reads by key must be noted, or None if the namespace does not evict."""
        caches = self.access.catalog.caches
        return caches.get(transaction.storage(namespace)) if caches else None

    def admitted(
        self, writes: Sequence[Write] | PutRun | WriteSet, *, has_locks: bool = True
    ) -> AbstractAsyncContextManager[FullDisk]:
        """Check writes before their commit, as ``Admission.admitted`` does."""
        return self._admission.admitted(self, writes, has_locks=has_locks)

    async def check_quotas(self, transaction: Transaction) -> None:
        """Raise error 53400 if the writes of a DRY RUN would exceed a quota."""
        if not transaction.is_block:  # there only COMMIT fails, because a later statement may make space
            await self._admission.check_quotas(self, transaction.writes)

    def namespace(self, named: str = "") -> str:
        """Return the namespace that the statement names, or else the current one. Raises error 3F000 if there is no
        current one."""
        name = named or self.request.namespace or self.lane.namespace
        if not name:
            raise errors.error(errors.NO_SUCH_NAMESPACE, "no namespace in use", hint="choose one first: USE shop")
        return name

    async def note_new_namespace(self, transaction: Transaction, name: str) -> None:
        """Call this when a write creates a namespace. If the name is probably misspelt, as in ``INSERT INTO custmers``,
        the executor names the existing one: in a notice, or in the hint if the write fails."""
        meant = await self.access.misspelt(transaction, self.principal, name, self.work.turn)
        if meant is not None and self.meant_namespace is None:  # a retry comes here again
            self.meant_namespace = meant
            self.doubts += (Notice(*new_namespace_notice(name, meant)),)

    def other(self, request: pb.Request, lane: Lane, principal: Principal, work: Work) -> Call:
        """Return a call for another request to the same store."""
        rest = self.engine, self.clock, self.access, self.settings, self.watches, self.sessions, self._admission
        return Call(
            request,
            lane,
            principal,
            work,
            *rest,
            request,
            written=self.written,
            sent=self.sent or self.statement,
            records_reads=self.records_reads,
        )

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
        if transaction.is_block:
            has_fewer = writes.writes_max < usual.transaction_writes_max
            writes.limits_spilled = has_fewer or writes.bytes_max < usual.transaction_bytes_max
        else:
            writes.limits_spilled = writes.bytes_max < usual.statement_bytes_max and not self.principal.local

    def expires_at(self, ttl_ms: int) -> int | None:
        """Return when a pair that is written now expires, in microseconds since 1970; None if ``ttl_ms`` is 0."""
        return self.clock.now() + ttl_ms * 1000 if ttl_ms else None


def value_limit(call: Call, record: Namespace) -> rules.ValueLimit:
    """Return the limit for TEXT and BYTES in a namespace. A server takes no value that it could not send back."""
    size = record.options.get(MAX_VALUE_BYTES)
    if size is None:
        return rules.USUAL_LIMIT
    limits = [rules.LARGEST_LIMIT if size == rules.LARGEST_LIMIT.size else rules.ValueLimit(size)]
    if (of_engine := call.engine.abilities.value_bytes_max) is not None:
        limits.append(rules.ValueLimit(of_engine, " in this kind of store", rules.LARGEST_LIMIT.hint))
    if call.is_served:
        sent = max(call.settings.message_bytes_max - _ENVELOPE_BYTES, rules.USUAL_LIMIT.size)
        limits.append(rules.ValueLimit(sent, " with this server's message_bytes_max", "raise this setting"))
    return min(limits)


Statement = Callable[[Transaction, Call], Awaitable[Result]]
"""A function that carries out a request in a transaction."""


class Pages:
    """The rows of a result, which are computed page by page while they are read. They can be read only once.

    ``async for`` yields pages, ``for`` yields single rows. Call ``close`` at the end, because the rows keep a snapshot
    of the store open.
    """

    def __init__(self, pages: AsyncIterator[list[tuple[Any, ...]]], release: Callable[[], None]) -> None:
        self._pages = pages
        self._release: Callable[[], None] | None = release
        self.convert: Callable[[list[tuple[Any, ...]]], list[tuple[Any, ...]]] | None = None
        """A function that gets each page, and returns the rows to send."""
        self.at_end: Callable[[], Awaitable[None]] | None = None
        """A function that is called after the last row, to add notices to the result that are known only then."""
        self.check: Callable[[], Awaitable[None]] | None = None
        """A function that raises an error if the user may no longer read the rows. It is called about once a second."""
        self._checked_s = time.monotonic()
        self.on_error: Callable[[Error], Error] | None = None
        """A function that is called if a row fails. It gets the error, and adds the position in the statement."""
        self.on_close: Callable[[Error | None], None] | None = None
        """A function that is called at the end, with the error of the row that has failed, if there is one."""
        self._error: Error | None = None

    async def __aiter__(self) -> AsyncIterator[list[tuple[Any, ...]]]:
        try:
            while (page := await self._next()) is not None:
                yield page
        finally:
            self.close()

    def __iter__(self) -> Iterator[tuple[Any, ...]]:
        try:
            while (page := self.next_page()) is not None:
                yield from page
        finally:
            self.close()

    def next_page(self) -> list[tuple[Any, ...]] | None:
        """Return the next page of rows, or None after the last. This works without an event loop."""
        return step(self._next())

    async def _next(self) -> list[tuple[Any, ...]] | None:
        try:
            page = await anext(self._pages, None)
            if self.check is not None and time.monotonic() - self._checked_s > CHECK_S:
                await self.check()
                self._checked_s = time.monotonic()
        except (Error, MemoryError) as raised:
            error = raised if isinstance(raised, Error) else memory_error(raised)
            self._error = errors.error(error.sqlstate, error.message)  # a copy: its traceback refers to this object
            try:
                raise error if self.on_error is None else self.on_error(error) from None
            finally:
                del error  # or it would keep this call and the rows alive
        except EngineError as e:
            raise engine_error(e) if self.on_error is None else self.on_error(engine_error(e)) from e
        if page is None and self.at_end is not None:
            await self.at_end()
            self.at_end = None
        return page if page is None or self.convert is None else self.convert(page)

    def close(self) -> None:
        """Close the snapshot from which the rows are read. Further calls do nothing."""
        if self._release is not None:
            release, self._release = self._release, None
            release()
            if self.on_close is not None:
                self.on_close(self._error)


def pages_of(result: Result) -> AsyncIterable[Sequence[tuple[Any, ...]]]:
    """Return the rows of a result in pages, whether they are a list or are computed while they are read."""
    return result.rows if isinstance(result.rows, Pages) else _one_page(result.rows)


async def _one_page(rows: Iterable[tuple[Any, ...]]) -> AsyncIterator[Sequence[tuple[Any, ...]]]:
    yield list(rows)
