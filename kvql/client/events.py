"""Read the events of a watch one by one. Remember the position after each event, so that the watch can be continued."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from kvql import ast, errors
from kvql.client.lane import deadline_ms
from kvql.client.rows import as_python
from kvql.errors import Error
from kvql.hosts import process
from kvql.node import found
from kvql.transport import Watched
from kvql.transport.fetching import MEMBER_WIDTH, position_after
from kvql.v1 import kvql_pb2 as pb

if TYPE_CHECKING:
    from kvql.client.event_loop import Loop


class Event(NamedTuple):
    """A change to one pair.

    ``event`` is PUT, UPDATE, DELETE or EXPIRE. It is ENTER or LEAVE if the change makes the pair start or stop matching
    the watch's condition. ``by`` is the user who made the change, or None for EXPIRE.

    A watch that uses WITH INITIAL starts with an INITIAL event for each existing pair, followed by a LIVE event that
    has no key.

    A watch with ``progress`` yields two more kinds of event that have no key. COMMIT follows the last event of each
    commit, and carries its revision. PROGRESS means that you have received every change up to ``revision``, and up to
    the server time given in ``value``.
    """

    event: str
    revision: int
    key: str | None
    old_value: Any
    value: Any
    by: str | None

    @property
    def member(self) -> Any:
        """The column ``member``, in a watch of MEMBERS OF. Otherwise None."""
        return getattr(self, "_member", None)

    @property
    def score(self) -> float | None:
        """The score of such a member, if it belongs to a sorted set."""
        return getattr(self, "_score", None)


class _MemberEvent(Event):
    """Programs unpack an event into six values, so it has no further ones."""

    _member: Any
    _score: float | None

    def __repr__(self) -> str:
        return f"{repr(Event(*self))[:-1]}, member={self.member!r}, score={self.score!r})"


def _event_of(row: tuple[Any, ...]) -> Event:
    if len(row) != MEMBER_WIDTH:
        return Event(*row)
    *usual, member, score, _ = row
    event = _MemberEvent(*usual)
    event._member = member
    event._score = score
    return event


def watch_options(progress: bool | float, end_on_grant: bool) -> pb.WatchCommand:
    """Return the fields of a watch for these arguments of ``Connection.watch``."""
    if not isinstance(progress, int | float) or not progress >= 0:
        raise errors.error(errors.INVALID, f"invalid progress={progress!r}", hint="pass True, or a number of seconds")
    return pb.WatchCommand(progress_ms=deadline_ms(progress) if progress else 0, end_on_grant=bool(end_on_grant))


class AsyncEvents:
    """The events of one watch, for asyncio. Only one task may read them."""

    def __init__(
        self, open_exchange: Callable[[], Watched], explained: Callable[[Error], Error], check_open: Callable[[], None]
    ) -> None:
        """Prepare a watch; the method ``open`` starts it.

        ``check_open`` must raise an error if the connection is closed.
        """
        self.check_open = check_open
        self.convert = as_python
        self._open_exchange = open_exchange
        self._explained = explained
        self._exchange: Watched | None = None
        self._rows: list[tuple[Any, ...]] = []
        """Events that have arrived, but were not returned to the caller yet. The next event is the last item."""
        self._position: str | None = None
        self._last: tuple[Any, ...] | None = None
        """The last event that the caller got, if ``_position`` is still the position before it. Otherwise None."""
        self.closed = False

    @property
    def position(self) -> str | None:
        if self._last is not None and self._position is not None:
            self._position, self._last = position_after(self._position, self._last), None
        return self._position

    async def open(self) -> None:
        """Start the watch, unless it has started. Raise the server's error if it is refused."""
        if self.closed:
            raise errors.InterfaceError("the watch is closed", sqlstate="24000")
        if self._exchange is not None:
            return
        self._exchange = exchange = self._open_exchange()
        try:
            first = (await exchange.result()).rows
        except Error as e:
            self.closed = True
            raise self._explained(e) from None
        except BaseException:
            self.close()
            raise
        self._position = exchange.position
        self._rows = self.convert(list(first))[::-1]

    async def next(self, timeout: float | None = None) -> Event | None:
        """Return the next event, or None after ``timeout`` seconds or if the watch is closed."""
        if self.closed:
            return None
        self.check_open()
        if self._exchange is None:
            await self.open()
        exchange = self._exchange
        if exchange is None:  # it was closed while it started
            return None
        while not self._rows:
            self._position = exchange.position
            try:
                if not await exchange.ready(timeout) or self.closed:  # another task may have closed it meanwhile
                    self._position = exchange.position
                    return None
                self._rows = self.convert(await exchange.more())[::-1]
            except Error as e:
                self.close()
                raise self._explained(e) from None
        return self.taken()

    def taken(self) -> Event | None:
        """Return the next event if it has already arrived, otherwise None."""
        rows = self._rows
        if not rows:
            return None
        row = rows.pop()
        self._last = row if rows else None
        if self._last is None and self._exchange is not None:
            self._position = self._exchange.position
        return _event_of(row)

    def close(self) -> None:
        """Stop the watch. May be called more than once."""
        self.closed = True
        self._rows = []
        if self._exchange is not None:
            process.notice()
            exchange, self._exchange = self._exchange, None
            exchange.abandon()

    def __del__(self, is_exiting: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_exiting():  # at its exit, Python may have emptied the modules
            self.close()


class Events:
    """The events of one watch, for callers without an event loop."""

    def __init__(self, events: AsyncEvents, drive: Loop) -> None:
        self._events = events
        self._drive = drive

    @property
    def position(self) -> str | None:
        return self._events.position

    @property
    def closed(self) -> bool:
        return self._events.closed

    def open(self) -> None:
        self._drive(self._events.open())

    def next(self, timeout: float | None = None) -> Event | None:
        if self.closed:
            return None
        self._events.check_open()
        event: Event | None = self._events.taken() or self._drive(self._events.next(timeout))
        return event

    def close(self) -> None:
        """Stop the watch. Another thread or a signal handler may call this while ``next`` waits."""
        self._events.closed = True  # first, so that no new wait begins after the check below
        if self._drive.is_running():
            self._drive.call_soon_threadsafe(self._events.close)
        else:
            self._events.close()


def as_watch(statement: ast.Statement, source: str | None) -> ast.Watch:
    """Convert ``SELECT * FROM ns WHERE …`` into a WATCH statement. If it is a WATCH already, return it unchanged."""
    if isinstance(statement, ast.Watch):
        return statement
    if isinstance(statement, ast.Select) and _is_plain(statement):
        table = statement.source
        if not isinstance(table, ast.Source):
            return ast.Watch(None, statement.where, span=statement.span)
        return ast.Watch(table.namespace, statement.where, members=table.members, span=statement.span)
    raise errors.error(
        errors.NOT_SUPPORTED,
        "watch() requires a WATCH statement, or a SELECT * with only FROM and WHERE clauses",
        hint="WATCH [ns] [WHERE e] [WITH INITIAL] [FROM REVISION n]",
        span=statement.span,
        source=source,
    )


def _is_plain(select: ast.Select) -> bool:
    """Return whether a SELECT has only the parts ``SELECT * [FROM ns] [WHERE e]``, so that it can be watched."""
    if select.items != (ast.Item(ast.Star()),):
        return False
    table = select.source
    source = ast.Source(table.namespace, members=table.members) if isinstance(table, ast.Source) else None
    has_subquery = found(select.where, ast.Select)
    return select == ast.Select(select.items, source=source, where=select.where) and not has_subquery
