"""All calls that the engine makes to MongoDB. ``driver`` implements them, and so does a fake in the tests.

A call that gets no answer raises :class:`Silent`. It may still be carried out, even much later. So every call must be
harmless if it is repeated, and :func:`patiently` repeats it.
"""

from __future__ import annotations

import asyncio
import contextvars
import logging
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Final, Generic, NamedTuple, ParamSpec, Protocol, TypeVar

from kvql_server.engines import base
from kvql_server.engines.mongodb.records import NEVER, Record, Span
from kvql_server.engines.peers import Summary, Test

P = ParamSpec("P")
T = TypeVar("T")
R = TypeVar("R")
_LOG: Final = logging.getLogger("kvql.server")
PATIENCE_S: Final = 30.0
"""For how many seconds a call is repeated. MongoDB elects a new primary in about twelve."""
RESTORED: Final = (
    "the database was restored or dropped while this server was running; "
    "restart the server once the restore has finished"
)


class Silent(Exception):
    """Raised if MongoDB has not answered a call, or has answered with an error that may pass."""

    def __init__(self, message: str = "", cause: str = "") -> None:
        super().__init__(message)
        self.cause = cause
        """The name of the error, if MongoDB has answered."""


class Header(NamedTuple):
    """The identity of a store, and its newest checkpoint. ``slot`` is negative while a copy fills the store."""

    format: int
    id: str
    secret: str
    slot: int
    checkpoint: bytes


class Newest(NamedTuple):
    """The slot and time of a record of the log. ``now`` is the time of the cluster, to the second. It follows
    the member whose clock is furthest ahead."""

    slot: int
    time: int
    now: int


class Pair(NamedTuple):
    """The newest state of a place. ``fields`` are copies from its value, for :class:`Choice`."""

    place: str
    revision: int
    state: bytes
    is_removed: bool
    expires_at: int | None
    fields: dict[str, Any]
    is_new: bool
    """Whether the place probably has no document yet."""


class Replaced(NamedTuple):
    """A state that a place had from ``revision`` up to, but not including, ``until``."""

    place: str
    revision: int
    until: int
    state: bytes


class Layout(NamedTuple):
    """Where the rows from the revision ``since`` up to, but not including, ``until`` have the fields of a query."""

    since: int = 0
    until: int = NEVER
    names: Mapping[str, str] = {}
    """The stored name of each field that has changed since, or "" if MongoDB has no copy of it."""
    constants: Mapping[str, Any] = {}
    """The defaults of the columns that were added since."""

    def stored_name(self, field: str) -> str:
        return self.names.get(field, field)


class Choice(NamedTuple):
    """The documents of a range that a scan needs, for a snapshot of ``revision``."""

    since: int = 0
    """Documents with an older revision are left out."""
    revision: int = 0
    tests: Sequence[Test] = ()
    """Documents up to ``revision`` are left out if these tests, in order, reach a false one."""
    layouts: Sequence[Layout] = (Layout(),)
    """They cover all revisions, in order."""
    needs_removals: bool = True
    """Otherwise the removals up to ``revision`` may be left out."""

    def converted(self, fields: dict[str, Any], revision: int) -> dict[str, Any]:
        """Give the copied fields of a row that was written at a revision the names that the query uses."""
        layout = next(one for one in self.layouts if revision < one.until)
        kept = {name: value for name, value in fields.items() if name not in layout.names}
        renamed = {name: fields[stored] for name, stored in layout.names.items() if stored in fields}
        return {**kept, **renamed, **layout.constants}


class Totals(NamedTuple):
    """The groups of a range, each with its first place, and the places that MongoDB cannot judge."""

    groups: list[tuple[str, Summary]]
    others: list[str]


class Database(Protocol):
    failed: str | None
    """Why this server must not use the database again."""

    async def now(self) -> int:
        """Return the time on the machine that answers."""

    async def header(self) -> Header | None: ...

    async def attach(self) -> None:
        """Let all later calls fail, and set ``failed``, if their collection was dropped or replaced. Raise ``Unusable``
        if a collection or an index is missing."""

    async def unsharded(self) -> list[str]:
        """Return the collections that should be sharded and are not."""

    async def shard(self, name: str) -> None: ...

    async def other_shards(self) -> list[str]:
        """Return the shards of the cluster, except the one on which a new store begins."""

    async def move(self, place: str, shard: str) -> None:
        """Give a shard all places from this one on. They must be empty, and in one range."""

    async def create(self, header: Header, first: Record | None) -> None:
        """Make and shard the collections, and insert ``first`` and the header, unless there is a header already. Raise
        ``Unusable`` if the database contains other data."""

    async def upgrade(self, format: int) -> None:
        """Raise the format in the header, so that older releases refuse the store, and stop their running servers."""

    async def save(self, slot: int, checkpoint: bytes) -> None:
        """Store a checkpoint, unless a later one is stored."""

    # the log

    async def append(self, record: Record, after_time: int | None = None) -> bool:
        """Insert a record, and wait until a majority has it. Return False if its slot is taken or was deleted, or
        if the slot before it has no record with the time ``after_time``. Only the first record needs no such time."""

    async def newest(self, slot: int, time: int) -> Newest:
        """Find a record after the one with this slot and time, or else the last one. A replaced primary cannot answer
        this, and later reads of the log show all records that were confirmed before this call."""

    async def time_of(self, revision: int) -> int | None:
        """Return the time of the first record that has reached a revision."""

    async def records(self, after: int, time: int = -1) -> tuple[list[Record], bool]:
        """Return the records after a slot, and whether more may follow. Begin with the record of this slot, unless it
        has the given time."""

    async def records_of(
        self, storage: str, after: int, until: int, reverse: bool = False
    ) -> tuple[list[Record], bool]:
        """Return the next records that change a storage, and whether more may follow. The limits are revisions."""

    async def record_at(self, time: int) -> tuple[int, int, int] | None:
        """Return slot, revision and time of the last record up to this time."""

    async def marks(self, after: int) -> list[tuple[int, bool]]:
        """Return the next slots, each with whether it is applied. Later reads show all changes of the applied ones."""

    async def mark(self, slots: Sequence[int]) -> None:
        """Mark records as applied."""

    # pairs and their history

    async def write(self, pairs: Sequence[Pair], history: Sequence[Replaced]) -> None:
        """Insert the history, and write each pair unless its document is newer."""

    async def rewrite(self, pairs: Sequence[tuple[bytes, Pair]]) -> int:
        """Replace each document that still has the state given with its pair. Return how many were replaced.

        All rewrites are compare-and-swap operations, because several servers may be erasing different values from the
        same document. If one fails, read the document again. A stale copy would bring erased values back."""

    async def rewrite_history(self, history: Sequence[tuple[bytes, Replaced]]) -> int:
        """Do the same as ``rewrite`` for replaced states."""

    async def rewrite_record(self, record: Record) -> bool:
        """Replace a record of the log if it still has the same ``edits``, and add one to that count. Return whether it
        was replaced."""

    async def seal(self, revision: int) -> None:
        """Make MongoDB refuse new documents in ``pairs`` and ``history`` for the changes up to a revision. Otherwise a
        slow server could apply an old record again, and bring erased states back."""

    async def remove(self, pairs: Sequence[tuple[str, int]], history: Sequence[Replaced]) -> None:
        """Delete these replaced states, and the documents of these places that still have these revisions."""

    async def remove_cleared(self, cleared: Sequence[tuple[Span, int]]) -> None:
        """Delete, in each range, the documents before a revision."""

    async def get(self, places: Sequence[str]) -> dict[str, bytes]: ...

    async def scan(self, span: Span, choice: Choice, limit: int, reverse: bool) -> tuple[dict[str, bytes], bool]:
        """Return the first or last documents of a range, in order, and whether more may follow."""

    async def count(self, spans: Sequence[Span], limit: int, since: int | None) -> int:
        """Count the documents of some ranges, up to a limit. With ``since``, count only pairs from this revision on;
        MongoDB must then read more than its index."""

    async def boundary(self, span: Span, count: int, reverse: bool) -> str | None:
        """Return the place that follows the first or last ``count`` documents of a range, if there is one."""

    async def witness(self, span: Span, choice: Choice, without: Sequence[str]) -> str | None:
        """Return the place of a pair that does not expire, passes all tests but the last, and has that one's field."""

    async def totals(
        self, span: Span, choice: Choice, by: Sequence[str], summed: Sequence[str], without: Sequence[str]
    ) -> Totals:
        """Group the pairs that pass all tests, do not expire, and have all fields, the summed ones as integers."""

    async def expiring(self, span: Span, after: int, until: int, limit: int) -> list[tuple[int, str]]:
        """Return the times and places of the documents that expire first between two times."""

    async def unexpire(self, places: Sequence[str], revision: int) -> None:
        """Let ``expiring`` ignore these documents, unless they are newer than ``revision``."""

    async def earlier(self, places: Sequence[str], revision: int) -> dict[str, bytes]:
        """Return the replaced states that places had at a revision."""

    async def history(self, span: Span, revision: int, after: tuple[str, int], limit: int) -> list[Replaced]:
        """Return the next replaced states of a range that began up to a revision. They are ordered by place and
        ``until``, and come after these two of ``after``. Only an empty list means the end."""

    async def history_of(self, places: Sequence[str], after: tuple[str, int]) -> list[Replaced]:
        """Do the same as ``history`` for all replaced states of some places."""

    async def delete(self, slot: int, horizon: int, cleared: Sequence[tuple[Span, int]]) -> None:
        """Delete the records before ``slot``, the history and the tombstones up to the revision ``horizon``, and in
        each range of ``cleared`` the documents before a revision. First make MongoDB refuse writes of such records and
        pairs, because a server that was stopped for long could otherwise bring them back."""

    async def shards(self) -> list[tuple[str, int]]:
        """Return the name of each shard, with its number of documents in ``pairs``."""

    async def close(self) -> None: ...


def started(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    """Run a coroutine in a task that does not belong to the calling request."""
    return asyncio.get_running_loop().create_task(work, context=contextvars.Context())


@contextmanager
def _cancellable() -> Iterator[None]:
    """Raise a cancellation again that the block has swallowed, so that a task which repeats calls can be stopped.
    PyMongo uses ``asyncio.wait_for``, which in Python 3.11 drops a cancellation that arrives with the result."""
    task = asyncio.current_task()
    assert task is not None
    before = task.cancelling()
    try:
        yield
    finally:
        if task.cancelling() > before:
            raise asyncio.CancelledError


async def patiently(call: Callable[P, Awaitable[T]], *arguments: P.args, **named: P.kwargs) -> T:
    """Repeat a call until it is answered. Raises ``Unreachable`` after ``PATIENCE_S``."""
    # The fast path abandons a coroutine as soon as it waits (``stepping.step``). Let that happen here, and not in the
    # middle of a PyMongo call.
    await asyncio.sleep(0)
    ends_s, pause_s = time.monotonic() + PATIENCE_S, 0.001
    is_repeat = False
    while True:
        try:
            with _cancellable():
                return await call(*arguments, **named)
        except base.Refused as e:
            e.is_repeat = is_repeat
            raise
        except Silent as e:
            is_repeat = True
            if time.monotonic() > ends_s and e.cause:
                _LOG.warning("MongoDB keeps returning an error: %s: %s", e.cause, e)
                refusal = base.Refused(f"MongoDB keeps returning an error: {e}", f"MongoDB returned {e.cause}")
                refusal.is_repeat = True
                raise refusal from e
            if time.monotonic() > ends_s:
                _LOG.warning("MongoDB is not responding: %s", e)
                raise base.Unreachable(f"MongoDB is not responding: {e}") from e
        await asyncio.sleep(pause_s)
        pause_s = min(4 * pause_s, 0.25)


class Gathered(Generic[T, R]):
    """Serves all callers that are waiting with one call of ``serve``, which begins after each of them has asked."""

    def __init__(self, serve: Callable[[list[T]], Awaitable[R]], at_once: int = 1) -> None:
        self._serve, self._free = serve, at_once
        self._waiting: list[tuple[T, asyncio.Future[R]]] = []
        self._tasks: set[asyncio.Task[None]] = set()

    def ask(self, item: T) -> asyncio.Future[R]:
        future: asyncio.Future[R] = asyncio.get_running_loop().create_future()
        if self._free and not self._waiting:
            self._free -= 1
            self._tasks.add(task := started(self._run()))
            task.add_done_callback(self._tasks.discard)
        self._waiting.append((item, future))
        return future

    async def _run(self) -> None:
        try:
            while self._waiting:
                await self._serve_waiting()
        finally:
            self._free += 1

    async def _serve_waiting(self) -> None:
        waiting, self._waiting = self._waiting, []
        failure: Exception | None = base.Closed("the store was closed")
        try:
            result = await self._serve([item for item, _ in waiting])
            failure = None
        except Exception as e:  # noqa: BLE001 - it is raised again in each waiting caller
            failure = e
        finally:
            for _, future in waiting:
                if not future.done():
                    future.set_result(result) if failure is None else future.set_exception(failure)

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        for _, future in self._waiting:
            if not future.done():
                future.set_exception(base.Closed("the store was closed"))
