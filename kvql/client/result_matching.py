"""Match each result to its statement, when a single request contains many statements."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from kvql import ast
from kvql.changes import Changes
from kvql.client.lane import located
from kvql.errors import Error
from kvql.result import Notice, Result
from kvql.transport import Exchange

if TYPE_CHECKING:
    from kvql.parser import Columns

Outcome = tuple[int, Result | Error]
"""The index of a statement, and its result or error.

If a script contains many PUTs in a row, one ``Result`` can answer several of them. ``Result.completed`` is their
number.
"""


class Stretch(NamedTuple):
    """Consecutive statements of a script or of ``executemany`` that write one pair each. Their texts are not kept.

    ``size`` is the number of statements. For a script, ``columns`` contains their keys and values, and ``start`` is the
    index of the first statement in ``columns``.
    """

    size: int
    columns: Columns | None = None
    start: int = 0


@dataclass(slots=True)
class Message:
    """A request that contains one or more statements, and its answer.

    ``first`` is the index of the first statement, and ``size`` the number of statements. ``parts`` contains the text of
    each statement; a ``Stretch`` stands for several statements whose texts are not kept. ``sizes`` contains the number
    of pairs that each statement writes. For a single statement, ``sizes`` is None.
    """

    first: int
    size: int
    statement: ast.Statement
    parts: Sequence[str | Stretch | None]
    sizes: Sequence[int] | None = None
    exchange: Exchange | None = None

    @property
    def sent(self) -> Exchange:
        """The request and its answer, as an ``Exchange``. Read this only after the request was sent."""
        assert self.exchange is not None
        return self.exchange

    def outcomes(self, end: int, revision: int = 0) -> list[Outcome]:
        """Return the results of the first ``end`` statements of a run (writes that are sent together).

        All of them must have succeeded.
        """
        sizes = self.sizes
        assert sizes is not None
        shared = {size: Result(row_count=size, revision=revision) for size in set(sizes)}
        made: list[Outcome] = []
        for index, count, part in self._indexed_parts():
            if index >= end:
                break
            if type(part) is Stretch:
                done = min(count, end - index)
                made.append((self.first + index, Result(row_count=done, completed=done, revision=revision)))
            else:
                made.append((self.first + index, shared[sizes[index]]))
        return made

    def all_outcomes(self, result: Result) -> list[Outcome]:
        """Return the result or the error of each statement of a run (writes that are sent together)."""
        made = self.outcomes(self.size, result.revision)
        for error in result.errors:
            # the index of a statement is also its index in ``made``, because no item of this request stands for several
            # statements
            index = error.statement or 0
            made[index] = (self.first + index, self.locate(index, error))
        first = next((i for i, (_, outcome) in enumerate(made) if isinstance(outcome, Result)), None)
        if result.notices and first is not None:
            index, outcome = made[first]
            assert isinstance(outcome, Result)
            made[first] = (index, replace(outcome, notices=result.notices))
        return made

    def locate(self, index: int, error: Error) -> Error:
        """Add to ``error`` which statement of the request failed, and the position of the mistake in its text.

        ``index`` is the index of the statement in the request.
        """
        error.statement = self.first + index
        for start, count, part in self._indexed_parts():
            if index < start + count:
                return located(error, _text(part, index - start))
        return error

    def _indexed_parts(self) -> Iterator[tuple[int, int, str | Stretch | None]]:
        """Yield each part of the request, with the index of its first statement and the number of its statements."""
        index = 0
        for part in self.parts:
            count = part.size if type(part) is Stretch else 1
            yield index, count, part
            index += count


def _text(part: str | Stretch | None, index: int) -> str | None:
    if not isinstance(part, Stretch):
        return part
    return None if part.columns is None else part.columns.statement(part.start + index)[1]


@dataclass(slots=True)
class Tally:
    """The total result of ``executemany``: pairs changed, number of failures, and the first error."""

    row_count: int = 0
    failed: int = 0
    error: Error | None = None
    notices: list[Notice] = field(default_factory=list)
    changes: Changes = ()
    revision: int = 0
    """The last commit that the call made."""

    def blame(self, error: Error, index: int) -> None:
        if error.skipped:
            return
        self.failed += 1
        error.statement = index
        # keep the error of the row with the lowest index, because errors may arrive in another order than the rows
        if self.error is None or index < (self.error.statement or 0):
            self.error = error

    def first_error(self) -> Error:
        """Return the first error. Its message says which set of parameters caused it."""
        error = self.error
        assert error is not None
        more = f", the first of {self.failed:,} that failed" if self.failed > 1 else ""
        error.message += f", at rows[{error.statement}]{more}"
        return error
