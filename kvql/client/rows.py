"""Read the rows of a result: all at once if they are few, otherwise in chunks."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Generator, Iterator, Sequence
from itertools import chain, islice
from typing import Any, Final

from kvql.client.lane import Lane, located
from kvql.errors import Error
from kvql.hosts import process
from kvql.result import Result
from kvql.transport import Exchange
from kvql.values import Json

Row = tuple[Any, ...]
CHUNK_ROWS: Final = 1000


def as_python(rows: list[Row]) -> list[Row]:
    """Convert the JSON values in ``rows`` to Python's dict and list."""
    for row in rows:
        for value in row:
            if type(value) is Json:
                return [tuple([v.to_python() if type(v) is Json else v for v in r]) for r in rows]
    return rows


async def whole_if_small(exchange: Exchange, *, leave: bool = True) -> Result:
    """Wait for the result of a statement. If it has few rows, fetch all; then ``exchange.complete`` is true.

    If the waiting task is cancelled, stop the statement. If ``leave`` is false, do not stop it, because the caller will
    wait again.
    """
    done = False
    try:
        result = await exchange.result()
        if not exchange.complete and not exchange.endless:
            rows = await exchange.more()
            result.rows = [*result.rows, *rows]
        done = True
    finally:
        if not done and leave:
            exchange.abandon()
    return result


class AsyncRows:
    """The rows of a large result, for asyncio. Only one task may read them.

    When this object is closed or garbage collected, the statement stops.
    """

    def __init__(
        self,
        exchange: Exchange,
        first: list[Row],
        lane: Lane,
        source: str | None,
        pause: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """``pause`` lets other tasks run. It is called before more rows are read."""
        self._exchange: Exchange | None = exchange
        self._pause = pause
        self._lane = lane
        self._first = first
        self._source = source

    @property
    def first(self) -> Sequence[Row]:
        """The rows that the first call of ``more`` returns. They have arrived already."""
        return self._first

    async def more(self) -> list[Row]:
        """Return the next rows, or an empty list at the end.

        If the statement has failed after its first rows, raise the error.
        """
        if self._first:
            first, self._first = self._first, []
            return first
        exchange = self._exchange
        if exchange is None:
            return []
        process.notice()
        if self._pause is not None:
            await self._pause()
        try:
            rows: list[Row] = await exchange.more()
        except Error as e:
            self._exchange = None
            if e.rolled_back:
                self._lane.mark_rolled_back()
            raise located(e, self._source) from None
        except BaseException:
            # the caller does not want to wait any longer, so stop the statement also inside a transaction
            self._exchange = None
            exchange.abandon()
            raise
        if not rows:
            self._exchange = None
        return rows

    def close(self) -> None:
        """Discard the rows that were not read. Stop the statement, unless this would abort an open transaction."""
        self._first = []
        if self._exchange is not None:
            process.notice()
            self._exchange.discard()
            self._exchange = None

    def __del__(self, is_exiting: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_exiting():  # at its exit, Python may have emptied the modules
            self.close()


class Rows:
    """The rows of a large result. They can be read only once: iterate over them, or call ``more`` for the next ones."""

    def __init__(self, more: Callable[[], list[Row]], close: Callable[[], None], first: Sequence[Row] = ()) -> None:
        self.more = more
        """A function that returns the next rows, or an empty list at the end."""
        self.close = close
        self.first = first
        """The rows that the first call of ``more`` returns. They have arrived already."""

    def __iter__(self) -> Iterator[Row]:
        while rows := self.more():
            yield from rows


def computed(rows: Iterator[Row], source: str | None) -> list[Row] | Rows:
    """Compute the rows of an iterator. If they are few, return them as a list.

    Otherwise return ``Rows``, which compute more rows only when the caller reads them.
    """
    chunks = _chunks(rows, source)
    first = next(chunks, [])
    if len(first) < CHUNK_ROWS and not next(chunks, []):
        return first
    more = chain([first], chunks)
    return Rows(lambda: next(more, []), chunks.close, first)


def _chunks(rows: Iterator[Row], source: str | None) -> Generator[list[Row], None, None]:
    """Yield ``rows`` in lists of up to 1000.

    If a row cannot be computed, yield the rows before it, then raise the error.
    """
    while True:
        chunk: list[Row] = []
        try:
            chunk.extend(islice(rows, CHUNK_ROWS))
        except Error as e:
            if chunk:
                yield chunk
            raise located(e, source) from None
        if not chunk:
            return
        yield chunk
