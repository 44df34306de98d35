"""Hold the rows of a report, such as SHOW DIFF, which is either a statement of its own or a source of a query."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack
from typing import Any, Self, TypeAlias

from kvql.result import Notice, Result, ResultColumn
from kvql_server.request.pages import Pages

RowPages: TypeAlias = AsyncIterator[list[tuple[Any, ...]]]


class Report:
    """An open report. It keeps its snapshots, so each call of ``pages`` computes the same rows from the start.

    ``closing`` is closed when every holder has called ``release``. The creator is the first holder.
    """

    def __init__(
        self,
        pages: Callable[[], RowPages],
        notices: list[Notice],
        check: Callable[[], Awaitable[None]] | None,
        closing: ExitStack,
    ) -> None:
        self._pages = pages
        self.notices = notices
        """Reading the last page can add more notices to this list."""
        self._check = check
        self._closing = closing
        self._holders = 1

    def pages(self) -> Pages:
        """Start reading the rows. Reading fails if the user loses a privilege that the report has used."""
        rows = Pages(self._pages(), self.share().release)
        rows.check = self._check
        return rows

    def result(self, columns: tuple[ResultColumn, ...]) -> Result:
        """Hand the report over to the result of a statement, which releases it after the last row."""
        result = Result(columns, self.pages(), notices=self.notices)
        self.release()
        return result

    def share(self) -> Self:
        self._holders += 1
        return self

    def release(self) -> None:
        self._holders -= 1
        if not self._holders:
            self._closing.close()
