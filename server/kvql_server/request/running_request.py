"""Track one running request: its deadline, its cancellation, its share of the CPU and the memory that it holds."""

from __future__ import annotations

import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar, copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeVar

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import encode_rows
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.system.settings import Settings
from kvql_server.system.user_limits import Account, Held
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql.result import Notice
    from kvql_server.request.binding import Binding
    from kvql_server.request.scheduler import Scheduler

T = TypeVar("T")

_DEFAULTS: Final = Settings()
PIECE_ROWS: Final = 256
SEARCH_COST: Final = 512
"""The least ``extra`` cost of a function with a regular expression (see ``time_slices``). It may search many times."""
SHORT_BYTES: Final = 1 << 20
"""A request that takes more memory at once is not short."""
SPILLING_S: Final = 600.0
CHECK_S: Final = 0.5
"""The time, in seconds, after which the rights of a user are checked again while rows are sent."""


_COMPUTING: Final = ContextVar["Work | None"]("computing", default=None)


def check_deadline() -> None:
    """Raise error 57014 if the request whose expression is being computed was cancelled, or has run out of time.

    This is for SQL functions that can take long. They get no request, because plans and constraints outlive it.
    """
    if (work := _COMPUTING.get()) is not None:
        work.check()


class Changed(NamedTuple):
    """The progress of a statement with BATCHES."""

    pairs: int
    commits: int
    percent: int
    """How much of the namespace was read; 0 if this is unknown."""


class Misspelling(NamedTuple):
    """The name of a namespace that a statement creates, and the existing name that the user probably meant."""

    created: str
    meant: str


class Freshness:
    """What the reads of one connection must see, even where ``max_read_lag`` lets them lag (``executor.read_lag``)."""

    __slots__ = ("has_read", "min_revision")

    def __init__(self) -> None:
        self.has_read = False
        """Whether the connection has made an exact read of a namespace with the option. Only later ones may lag."""
        self.min_revision = 0
        """The newest write that the client has made on any of its connections."""


class Work:
    """The deadline and progress of one running request.

    ``revision`` is the number of the newest commit that the request has read or made. This commit must be durable
    before any part of the result is sent.
    """

    # Most requests change none of these, so they are class attributes, which cost a new request nothing.
    freshness: Freshness | None = None
    """The state of the connection if the request's reads may lag, or None if they are always exact."""
    _is_new = True
    discarded = False
    """Whether the client does not need the remaining rows of the result."""
    runs_alone = False
    """Whether the statement has had so many conflicts that no other request may run until it has ended."""
    is_interruptible = False
    """Whether other statements may run during ``turn`` and ``check``, because a snapshot or guards protect this one.
    Embedded mode runs signal handlers there. It is False during a commit, and on the fast paths."""
    why: Error | None = None
    on_cancel: Callable[[], None] | None = None
    """A function that is called when the request is cancelled, to wake it if it waits. Signal handlers and other
    threads may call it."""
    on_commit: Callable[[Changed], None] | None = None
    """A function that is called after each commit of a statement with BATCHES, unless it was the last one."""
    on_result: Callable[[Transaction], Awaitable[None]] | None = None
    """A function that gets the transaction of a statement that has run and commits nothing. A cursor learns from it
    which rights its rows need."""
    on_wait: Callable[[], bool] | None = None
    """A function that is called when the request begins to wait for a lock. It returns False if the request
    should wait only for firm locks."""
    request: pb.Request | None = None
    """The statement that is being carried out, or None if the request still waits. A request with a text can
    contain several statements."""
    misspelling: Misspelling | None = None
    """A probable typo in that statement. It outlives the attempt that found it, because it is reported whether
    the statement succeeds or fails."""
    clock_notice: Notice | None = None
    """Set if that statement reads by a time that commit times don't reflect. Any of its parts may find this out."""
    secrets: dict[str, dict[str, None]] | None = None
    """If that statement has used secret namespaces, ``Names.secrets`` of its transaction, for the audit log."""
    fingerprint: bytes | None = None
    """The fingerprint of ``request`` in the plan cache, once it has been computed."""
    binding: Binding | None = None
    """Set if the request came as a call of a prepared statement."""
    waited_ms = 0
    """For a repeated POP … WAIT, the part of its wait that has passed before it arrived."""
    page_limit_s = 0.0
    """For an export, the time that each page of pairs may take. Otherwise 0."""
    reply_bytes_max: int | None = None
    """The maximum size, in bytes, of a result that must fit into one message; otherwise None. Writes check it
    before they commit."""
    standby: tuple[Scheduler, Account] | None = None
    """The arguments of ``share`` for a short request, in case it turns out to be long."""
    user = ""
    """The user who sent the request. Each user has one thread, for work that would block other requests for
    long."""
    pairs_read = pairs_expected = spilled = 0
    """For progress: the pairs that the last large scan has read and will read, and the bytes in temporary files."""
    computed_s = 0.0
    """The CPU time, in seconds, that the request has spent on rows so far. The module ``time_slices`` uses it to
    decide how many rows to compute at a time."""

    def __init__(self, limit_s: float, deadline_ms: int = 0) -> None:
        self.begun_s = now_s = time.monotonic()
        self.arrived_s = now_s
        """A time at which the client had already sent the request. An exact read sees all earlier commits."""
        self._end_s = end_s = now_s + deadline_ms / 1000 if deadline_ms else math.inf
        self._deadline_s = min(end_s, now_s + limit_s) if deadline_ms else now_s + limit_s
        self.limit_s = limit_s
        self.cancelled = False
        self.is_done = False
        """Whether the statement has committed a write, and only its rows are not sent yet. Then it cannot be cancelled,
        because the client could repeat the write."""
        self.revision = 0
        self.scheduler: Scheduler | None = None
        """The scheduler that decides when a long request must let others run. None for short requests, and in a store
        that only this program uses."""
        self.held: Held | None = None
        """Counts the memory that the request holds for its user. None for short requests, and in a store without a
        server."""

    def share(self, scheduler: Scheduler, account: Account) -> None:
        """Let the request share the server with others: let them run in between, and count its memory. Then call
        ``free`` when the request has ended."""
        self.scheduler = scheduler
        self.user = account.user
        self.held = Held(account)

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
            return self.compute(function, *arguments)
        return await self.scheduler.threads.run(self, partial(copy_context().run, self.compute, function, *arguments))

    def compute(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function that computes expressions. The slow ones can then use :func:`check_deadline`."""
        token = _COMPUTING.set(self)
        try:
            return function(*arguments)
        finally:
            _COMPUTING.reset(token)

    def in_loop(self, function: Callable[..., T], *arguments: Any) -> T:
        """Call a function that uses sessions or locks, from an expression that a thread may be computing."""
        if self.scheduler is None:
            return function(*arguments)
        return self.scheduler.threads.in_loop(partial(function, *arguments))

    def sleep(self, seconds: float) -> None:
        """Wait inside an expression. On a server, only a thread may do this."""
        time.sleep(seconds)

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

    async def each(self, pages: AsyncIterator[Iterable[T]]) -> AsyncIterator[T]:
        """Yield the items of some pages one by one. Other requests can run between any two items or pages."""
        async for page in pages:
            await self.turn()
            for item in page:
                yield item
                await self.turn()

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

    def check_client_waits_until(self, end_s: float) -> None:
        """Raise error 57014 if the client's deadline is earlier than ``end_s``, a time of ``time.monotonic``.

        Call this when a wait that should have lasted until then has timed out. ``check`` isn't enough, because a timer
        can fire just before the deadline.
        """
        if self._end_s < end_s:
            raise errors.overdue()

    def begin_again(self) -> None:
        """Restart the time limit of a huge statement, which runs again now that it has the lock on its table."""
        self.renew(self._deadline_s - self.begun_s)

    def prolong(self) -> None:
        """Give a statement whose writes spill more time, unless somebody has chosen its limit."""
        if self.limit_s == _DEFAULTS.statement_timeout_s:
            self._deadline_s = max(self._deadline_s, min(self._end_s, self.begun_s + SPILLING_S))

    @contextmanager
    def untimed(self) -> Iterator[None]:
        """Don't count the time inside this context toward any deadline. The request can still be cancelled."""
        deadline_s = self._deadline_s
        paused_s = time.monotonic()
        self._deadline_s = math.inf
        try:
            yield
        finally:
            spent_s = time.monotonic() - paused_s
            self._deadline_s = deadline_s + spent_s
            self._end_s += spent_s

    @contextmanager
    def time_share(self, share: float) -> Iterator[None]:
        """Bring the deadline forward inside this context, so that it uses at most this share of the remaining time.

        After a timeout in the context, ``check`` shows whether the request itself can continue.
        """
        deadline_s = self._deadline_s
        now_s = time.monotonic()
        self._deadline_s = min(deadline_s, now_s + (deadline_s - now_s) * share)
        try:
            yield
        finally:
            self._deadline_s = deadline_s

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
                "the response is too large for a single message",
                hint="nothing was written; use the streaming Session RPC, or return fewer rows",
            )
        return size

    def saw(self, revision: int) -> None:
        if revision > self.revision:
            self.revision = revision
