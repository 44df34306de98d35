"""A request on the session stream (the gRPC stream that most requests of a connection share), and its answer."""

from __future__ import annotations

import asyncio
import functools
import time
from abc import ABC, abstractmethod
from collections import deque
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.protocol.codec import decode_changes, decode_error, decode_header, decode_notices, decode_rows
from kvql.protocol.commands import COMMANDS, wait_ms_of
from kvql.result import Result, ResultColumn
from kvql.transport import cancelled
from kvql.transport.failures import GRACE_S, transaction_lost
from kvql.v1 import kvql_pb2 as pb

if TYPE_CHECKING:
    from kvql.transport.prepared import PreparedStatement
    from kvql.transport.reconnecting import Reconnector
    from kvql.transport.request_batching import Conversation

QUICK_PAIRS_MAX: Final = 64
ENDS: Final = (pb.TransactionCommand.COMMIT, pb.TransactionCommand.ROLLBACK)
"""The actions that end a transaction."""


class Outgoing(ABC):
    """A request in the queue of the session stream, with what decides whether it is sent again."""

    __slots__ = (
        "abandoned", "answered", "bytes", "ended", "given_up", "key", "kind", "lost_at", "owns_key", "quick",
        "reconnector", "refused", "request", "sent", "statement", "stopped", "waits_since_s",
    )  # fmt: skip

    def __init__(self, request: pb.Request) -> None:
        self.request = request
        self.kind = request.WhichOneof("command") or ""
        self.bytes = request.ByteSize()
        self.quick = True
        self.statement: PreparedStatement | None = None
        """The prepared statement by whose number the request was sent, if any."""
        self.key = b""
        self.owns_key = False
        """Whether ``key`` is a repeat key that the connection has lent to this request."""
        self.lost_at = 0.0
        self.reconnector: Reconnector | None = None
        self.ended = self.sent = self.refused = self.answered = self.abandoned = False
        self.stopped = False
        """Whether the server was asked to cancel the request."""
        self.given_up = False
        """Whether ``close`` has waited in vain for the server to cancel it."""
        self.waits_since_s = 0.0
        """For a POP or TAKE with WAIT, the time at which it was first sent."""

    @property
    def is_wait(self) -> bool:
        """Whether this is a POP or TAKE with WAIT, which may never end by itself."""
        return wait_ms_of(self.request) > 0

    @abstractmethod
    def receive(self, response: pb.Response) -> None: ...

    @abstractmethod
    def fail(self, error: Error) -> None: ...

    @abstractmethod
    def begin_again(self) -> None:
        """Discard the part of the answer that has arrived, so that the request can be sent again."""


class SessionExchange(Outgoing):
    """A request on the stream that most requests of a connection share. It implements ``Exchange``."""

    __slots__ = ("_added_s", "_chunks", "_conversation", "_due_s", "_failure", "_result", "_waiter", "ticket")

    def __init__(self, conversation: Conversation, request: pb.Request) -> None:
        super().__init__(request)
        self._conversation = conversation
        self.quick = _is_quick(request, self.kind)
        self._result = Result()
        self._chunks: deque[pb.Rows] = deque()
        self._failure: Error | None = None
        self._waiter: asyncio.Future[None] | None = None
        self._added_s = time.monotonic() if request.deadline_ms else 0.0
        self._due_s = 0.0
        """The time at which the request's timeout ends, in seconds. It is 0 until the caller waits for the answer."""
        self.ticket = b""
        """Set instead of the result if the server has handed the query over (``pb.Response.ticket``)."""

    endless: Final = False

    # ── for the caller ────────────────────────────────────────────────────────────────────────────────────────────

    async def result(self) -> Result:
        large = COMMANDS[self.kind].large and not (
            self.kind == "list" and self.request.list.what == pb.ListCommand.COUNT
        )
        # a small result is returned whole or not at all, so that it can be read again after a lost connection
        ahead = int(COMMANDS[self.kind].query)
        while not self.ended and not (large and len(self._chunks) > ahead):
            await self._wait()
        if self._failure is not None:
            if self._failure.sqlstate in (errors.CONNECTION_LOST, errors.OUTCOME_UNKNOWN):
                self._conversation.loss_seen(self.request.lane)
            raise self._failure
        self.answered = True
        result = self._result
        if result.columns is not None:
            rows: list[Any] = []
            while len(self._chunks) > (0 if self.ended else ahead):
                rows += decode_rows(self._take_chunk(), trusted=True)
            result.rows = rows
        return result

    @property
    def complete(self) -> bool:
        return self.ended and not self._chunks and self._failure is None

    async def more(self) -> list[tuple[object, ...]]:
        while not self._chunks:
            if self.ended:
                if self._failure is not None:
                    raise self._failure
                return []
            await self._wait()
        return decode_rows(self._take_chunk(), trusted=True)

    def _take_chunk(self) -> pb.Rows:
        self._conversation.buffered -= 1
        self._conversation.wake_reader()
        return self._chunks.popleft()

    def stop(self) -> None:
        self._conversation.cancel(self)

    def abandon(self) -> None:
        self._drop_rows()
        self._conversation.cancel(self)

    def discard(self) -> None:
        if self.kind != "watch" and self._conversation.in_transaction(self.request.lane):
            self._drop_rows()  # also those that have not arrived yet
            self._conversation.discard(self)
        else:
            self.abandon()

    def give_up(self) -> None:
        """End a query with 57014 at once, without waiting for the server, which may already have handed it over."""
        self.abandon()
        if self.ticket:
            self._conversation.return_ticket(self)
        self.fail(cancelled())

    def _drop_rows(self) -> None:
        self.abandoned = True
        while self._chunks:
            self._take_chunk()

    async def _wait(self) -> None:
        """Wait for the next part of the answer. Fail if the timeout ends first."""
        self._waiter = asyncio.get_running_loop().create_future()
        self._conversation.waiting += 1
        self._conversation.wake_reader()
        try:
            if self.request.deadline_ms:
                async with asyncio.timeout(self._left_s()):
                    await self._waiter
            else:
                await self._waiter
        except TimeoutError:
            raise self._conversation.unanswered(self) from None
        finally:
            self._conversation.waiting -= 1
            self._waiter = None

    def _left_s(self) -> float:
        """Return how many seconds the caller may still wait for the next part of the answer."""
        if self._conversation.silent_s > self._added_s:
            # do not wait: another request got no answer in time, and the server has sent nothing since
            return 0.0
        now_s = time.monotonic()
        self._due_s = self._due_s or now_s + self.request.deadline_ms / 1000
        return max(0.0, self._due_s - now_s) + GRACE_S

    # ── for the conversation ──────────────────────────────────────────────────────────────────────────────────────

    def receive(self, response: pb.Response) -> None:
        if response.same_header and self.statement is not None:
            self._result.columns = self.statement.columns
        elif response.HasField("rows_header"):
            self._result.columns = columns_of(response.rows_header)
            if self.statement is not None and response.last:
                self.statement.columns = self._result.columns
        if response.HasField("rows") and not self.abandoned:
            self._chunks.append(response.rows)
            self._conversation.buffered += 1
        if response.HasField("changed"):
            self.lost_at = 0.0  # the server goes on with the statement, so it can be repeated after another loss
            show, changed = self._conversation.on_commit.get(self.request.lane), response.changed
            if show is not None:
                show(changed.pairs, changed.commits, changed.percent)
        outcome = response.WhichOneof("outcome")
        if outcome == "error":
            self._failure = decode_error(response.error)
            if self.lost_at and self._failure.sqlstate == errors.NO_TRANSACTION:
                self._failure = transaction_lost()
        elif outcome == "done":
            finish(self._result, response.done)
        else:
            self.ticket = response.ticket
        self.ended = response.last
        self._wake()

    def fail(self, error: Error) -> None:
        self._failure = error
        self.ended = True
        self._wake()

    def begin_again(self) -> None:
        self.sent = False
        self._result = Result()
        self._conversation.buffered -= len(self._chunks)
        self._chunks.clear()

    def _wake(self) -> None:
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)


def _is_quick(request: pb.Request, kind: str) -> bool:
    """Return whether the request takes so little time that the client waits for its answer before it sends more."""
    match kind:
        case "write":
            return len(request.write.keys) <= QUICK_PAIRS_MAX
        case "insert":
            few = len(request.insert.values.types) <= QUICK_PAIRS_MAX * max(request.insert.width, 1)
            return few and not request.insert.HasField("select")
        case "update_rows":
            return is_one_key(request.update_rows.where) and not request.update_rows.members
        case "delete_rows":
            return is_one_key(request.delete_rows.where) and not request.delete_rows.members
        case "pop":
            return not request.pop.wait_ms
    return not COMMANDS[kind].long


def is_one_key(where: pb.Expression) -> bool:
    """Return whether a condition is only ``key = …``, so that it selects at most one pair."""
    ops = [step.op for step in where.steps[:4]]
    return ops in ([pb.OP_COLUMN, pb.OP_CONSTANT, pb.OP_EQ], [pb.OP_CONSTANT, pb.OP_COLUMN, pb.OP_EQ]) and list(
        where.names
    ) == ["key"]


def finish(result: Result, done: pb.Done) -> None:
    """Add to a result what the server only knows at its end, such as the number of rows and the notices."""
    result.row_count = done.row_count
    result.revision = done.revision
    result.committed = done.committed
    result.is_secret = done.is_secret
    result.of_tables = done.of_tables
    if result.of_tables and done.HasField("last_id"):
        result.last_id = done.last_id
    result.namespace = done.namespace or None
    result.completed, result.failed = done.completed, done.failed
    if done.changes:
        result.changes = decode_changes(done)
    if done.notices:
        result.notices += decode_notices(done.notices)
    if done.errors:
        result.errors = [decode_error(e) for e in done.errors]


def has_transaction(request: pb.Request, response: pb.Response, before: bool) -> bool:
    """Return whether the lane of ``request`` has an open transaction after the answer to it.

    ``before`` tells whether it had one before.
    """
    if not request.HasField("transaction"):
        return before
    if request.transaction.action == pb.TransactionCommand.BEGIN:
        return before or response.HasField("done")
    # after some errors of COMMIT, the transaction stays open, and the user can continue it with ROLLBACK TO
    ended = request.transaction.action in ENDS
    return before and not (ended and response.error.sqlstate not in (errors.TRANSACTION_ABORTED, errors.CANCELLED))


def columns_of(header: pb.RowsHeader) -> tuple[ResultColumn, ...]:
    return _columns_of(header.SerializeToString())


@functools.lru_cache(64)
def _columns_of(encoded: bytes) -> tuple[ResultColumn, ...]:
    return decode_header(pb.RowsHeader.FromString(encoded))
