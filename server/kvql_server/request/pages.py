"""Stream the rows of a large result, computing each page only when the client asks for it."""

from __future__ import annotations

import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from copy import copy
from typing import TYPE_CHECKING, Any

from kvql.errors import Error
from kvql.result import Result
from kvql.support.stepping import step
from kvql_server.engines.base import EngineError
from kvql_server.request import running_request
from kvql_server.request.errors import engine_error, memory_error

if TYPE_CHECKING:
    pass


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
        """A function that is called after the last row. It can add notices to the result, or fail as a row does."""
        self.check: Callable[[], Awaitable[None]] | None = None
        """A function that raises an error if the user may no longer read the rows. It is called about once a second."""
        self._checked_s = time.monotonic()
        self.on_error: Callable[[Error], Error] | None = None
        """A function that is called if a row fails. It gets the error, and adds the position in the statement."""
        self.censor: Callable[[Error], None] | None = None
        """A function that removes the values of secret namespaces from the error of a row."""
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
            if self.check is not None and time.monotonic() - self._checked_s > running_request.CHECK_S:
                await self.check()
                self._checked_s = time.monotonic()
            if page is None and self.at_end is not None:
                await self.at_end()
                self.at_end = None
        except (Error, MemoryError) as raised:
            error = raised if isinstance(raised, Error) else memory_error(raised)
            if self.censor is not None:
                self.censor(error)
            self._error = copy(error)  # without its traceback, which refers to this object
            try:
                raise error if self.on_error is None else self.on_error(error) from None
            finally:
                del error  # or it would keep this call and the rows alive
        except EngineError as e:
            self._error = engine_error(e)
            raise engine_error(e) if self.on_error is None else self.on_error(engine_error(e)) from e
        return page if page is None or self.convert is None else self.convert(page)

    def close(self, error: Error | None = None) -> None:
        """Close the snapshot from which the rows are read, because of ``error`` if any. Further calls do nothing."""
        if self._release is not None:
            release, self._release = self._release, None
            release()
            if self.on_close is not None:
                self.on_close(error or self._error)


def pages_of(result: Result) -> AsyncIterable[Sequence[tuple[Any, ...]]]:
    """Return the rows of a result in pages, whether they are a list or are computed while they are read."""
    return result.rows if isinstance(result.rows, Pages) else _one_page(result.rows)


async def _one_page(rows: Iterable[tuple[Any, ...]]) -> AsyncIterator[Sequence[tuple[Any, ...]]]:
    yield list(rows)
