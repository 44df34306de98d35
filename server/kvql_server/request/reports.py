"""Hold the rows of a report, such as SHOW DIFF, which is either a statement of its own or a source of a query."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack
from typing import TYPE_CHECKING, Any, Final, Self, TypeAlias

from kvql.errors import Error
from kvql.result import Notice, Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.request.pages import Pages

if TYPE_CHECKING:
    from kvql_server.catalog.auth import Subject
    from kvql_server.request.context import Call
    from kvql_server.transaction import Transaction

RowPages: TypeAlias = AsyncIterator[list[tuple[Any, ...]]]
ReportOpener: TypeAlias = "Callable[[Transaction, Call, pb.Source], Awaitable[Report]]"
AffectedFinder: TypeAlias = (
    "Callable[[Transaction, Call, Subject, int, int], Awaitable[tuple[list[int], list[Notice]]]]"
)
"""Takes a user and a range of revisions. Returns the commits that have read their changes, and notices about them."""
PREFIX_COLUMNS: Final = (
    ResultColumn("prefix", Type.TEXT),
    ResultColumn("keys", Type.INTEGER),
    ResultColumn("bytes", Type.INTEGER),
    ResultColumn("expiring", Type.INTEGER),
)
"""The columns of SHOW PREFIXES."""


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

    def result(self, columns: tuple[ResultColumn, ...], on_error: Callable[[Error], Error] | None = None) -> Result:
        """Hand the report over to the result of a statement, which releases it after the last row."""
        rows = self.pages()
        rows.on_error = on_error
        self.release()
        return Result(columns, rows, notices=self.notices)

    def share(self) -> Self:
        self._holders += 1
        return self

    def release(self) -> None:
        self._holders -= 1
        if not self._holders:
            self._closing.close()


class ReportSource:
    """A report after FROM. ``base`` is the number of expression steps that the statement has before its own."""

    def __init__(self, name: str, columns: tuple[ResultColumn, ...], base: int) -> None:
        self.name = name
        self.columns = columns
        self._base = base
        self.report: Report | None = None
        """None until the statement has been planned."""

    def placed(self, error: Error) -> Error:
        """Convert the position of an error in the report to its position in the whole statement."""
        if error.part == pb.PART_STEP and error.item:
            error.item += self._base
        elif error.part == pb.PART_NAMESPACE:
            error.item = 0  # the client finds it by its name, as in any subquery
        return error
