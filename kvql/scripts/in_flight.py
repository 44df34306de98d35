"""Finds the statement that a result belongs to, when statements are sent before earlier results have arrived.

Many ``PUT k v;`` in a row are sent as one message with a column of keys and a column of values. One result then answers
all of them. The text and the position of a single statement are computed only if it fails.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, Protocol

from kvql import ast, errors
from kvql.compiler.statements import has_files, transfers
from kvql.errors import Error
from kvql.parser import Parsed, parse
from kvql.parser.scripts import CopyRows
from kvql.result import Result
from kvql.span import Position
from kvql.support.records import NamedTuple

if TYPE_CHECKING:
    from kvql.language.dialects import Dialect
    from kvql.parser import Columns
    from kvql.scripts.reading import Text


class Session(Protocol):
    """The part of ``kvql.client.Client`` that scripts use."""

    dialect: Dialect

    @property
    def namespace(self) -> str: ...

    @property
    def transaction_state(self) -> str: ...

    def run(
        self, statement: ast.Statement, parameters: Mapping[str, Any] | None = None, *, source: str | None = None
    ) -> Result: ...

    def explained(self, error: Error, source: str | None) -> Error: ...

    def add_advice(self, result: Result, source: str) -> None: ...

    def run_many(
        self,
        statements: Iterable[tuple[ast.Statement, str | None] | Columns],
        *,
        parameters: Mapping[str, Any] | None = None,
        carry_on: bool = False,
        as_written: bool = False,
    ) -> Iterator[tuple[int, Result | Error]]: ...


class Interrupts:
    """Counts how often the user has pressed Ctrl-C. A script stops after the first time."""

    count = 0


class Answered(NamedTuple):
    """The statements that a result belongs to. ``size`` is their number. The first one begins at the offset ``start``.

    For a single statement, ``statement`` is its syntax tree, and ``source`` its text. For several PUTs that were sent
    in one message, ``statement`` is None, and ``source`` is set only if one failed.
    """

    start: int
    statement: ast.Statement | None
    source: str
    size: int = 1


Check = Callable[[ast.Statement], Error | None]
"""A function that returns an error for a statement that must not be sent, and None for all others."""


_SCRIPT_COMMANDS: Final = frozenset({ast.Let, ast.SourceFile, ast.UseRules, ast.Skipped})


def is_client_side(statement: ast.Statement) -> bool:
    """Return whether the client carries out a statement itself."""
    return type(statement) in _SCRIPT_COMMANDS or transfers(statement)


def _is_quiet(statement: ast.Statement) -> bool:
    return isinstance(statement, ast.Put) and all(type(pair.value) is ast.Literal for pair in statement.pairs)


class Flight:
    """Iterates over the statements of a text, so that they can be sent, and remembers those that have no result yet.

    With ``columnar``, consecutive PUTs are sent in one message, with a column of keys and a column of values. This is
    faster. Use it only for a script that ends at its first error.
    """

    def __init__(self, text: Text, interrupt: Interrupts, check: Check, *, carry_on: bool, columnar: bool) -> None:
        self._carry_on = carry_on
        self._interrupt = interrupt
        self._check = check
        self._items = text.read(columnar=columnar)
        self._sent: deque[tuple[int, ast.Statement, str] | Columns] = deque()
        self._done = 0
        """If several PUTs were sent in one message: the number of those that already have a result."""
        self.refused: deque[tuple[int, Error, str]] = deque()
        """Statements that were not sent because of an error.

        Each item contains the statement's offset, the error, and the statement's text.
        """
        self.held: tuple[int, ast.Statement, str] | None = None
        """The statement at which the iteration has stopped, because the client must carry it out itself.

        Those after it may depend on it. Set this to None and iterate again to go on.
        """
        self.copy: Iterator[Parsed] | None = None
        """The rest of the text, if the iteration has stopped at the rows of a COPY. Take these, and set it to None."""
        self.awaits_notices = False
        """Whether a statement that can have notices is held, so that nothing is sent before they are known."""
        self.holds_queries = False
        """Whether a query is held, so that the runner can look at the table that it reads."""
        self.parameters: Mapping[str, Any] = {}
        """The script's variables. A word such as ``user::id`` gets a notice if one of them is called ``id``."""
        self._unpacked: deque[Parsed] = deque()
        """The remaining statements of a series of PUTs that couldn't be sent as a whole."""
        self._places: dict[int, tuple[int, int]] = {}
        """For the offset of each such statement: the offset of its series, and its index in the series."""
        self._positions = text.positions
        self._unsent: int | None = None
        self._failed: Position | None = None

    def __iter__(self) -> Iterator[tuple[ast.Statement, str] | Columns]:
        while (item := self._next()) is not None:
            if self._interrupt.count:
                self._unsent = item.span.start
                return
            if not isinstance(item, Parsed):
                self._sent.append(item)
                yield item
                continue
            statement, error, (start, _), source = item
            if type(source) is CopyRows:
                self.copy = chain([item], (later for later in self._items if isinstance(later, Parsed)))
                return
            if statement is None or (error := self._check(statement)) is not None:
                self.refused.append((start, error or errors.error(errors.INTERNAL, "a statement is missing"), source))
                if not self._carry_on:
                    return
                continue
            if (
                is_client_side(statement)
                or has_files(statement, source)
                or self._must_run_alone(statement)
                or (self.parameters and self._ignores_parameter(statement, source))
            ):
                self.held = (start, statement, source)
                return
            self._sent.append((start, statement, source))
            yield statement, source

    def _next(self) -> Parsed | Columns | None:
        if self._unpacked:
            return self._unpacked.popleft()
        item = next(self._items, None)
        if not self.parameters or item is None or isinstance(item, Parsed) or not self._mentions_parameter(item.text):
            return item
        for place, (span, source) in enumerate(item.statements()):
            self._unpacked.append(Parsed(parse(source)[0], None, span, source))
            self._places[span.start] = item.start, place
        return self._unpacked.popleft()

    def _mentions_parameter(self, text: str) -> bool:
        from kvql.compiler.unquoted_words import EMBEDDED_NAME

        return not self.parameters.keys().isdisjoint(EMBEDDED_NAME.findall(text))

    def _ignores_parameter(self, statement: ast.Statement, source: str) -> bool:
        """Return whether a word may contain a parameter. Only a statement that runs alone is checked for that."""
        from kvql.compiler.unquoted_words import suspects

        return self._mentions_parameter(source) and any(suspects(statement))

    def _must_run_alone(self, statement: ast.Statement) -> bool:
        if self.holds_queries and isinstance(statement, ast.Select | ast.ShowData):
            return True
        return self.awaits_notices and not _is_quiet(statement)

    def failed(self, start: int, error: Error) -> None:
        """Remember the first statement that has ended the script, or that Ctrl-C has cancelled."""
        if self._failed is None and (not self._carry_on or error.sqlstate == errors.CANCELLED):
            self._failed = self._positions.at(start)

    def rest(self) -> Position | None:
        """Return the place of the first statement that was not carried out, or None if all were.

        Call this after Ctrl-C has ended the iteration.
        """
        if self._failed is not None:
            return self._failed
        start = self.oldest().start if self._sent else self._unsent
        if start is None and (item := self._next()) is not None:
            start = item.span.start
        return None if start is None else self._positions.at(start)

    def answered(self, result: Result | Error) -> Answered:
        """Return the statements that ``result`` belongs to. Call this method once for each result, in order."""
        oldest = self._sent[0]
        if isinstance(oldest, tuple):
            self._sent.popleft()
            size = getattr(oldest[2], "statements", 1)
            return tuple.__new__(Answered, (*oldest, size))  # twice as fast as the constructor
        if isinstance(result, Error):
            return self.oldest()
        self._done += result.completed
        if self._done >= len(oldest):
            self._sent.popleft()
            self._done = 0
        return Answered(oldest.start, None, "", result.completed)

    def oldest(self) -> Answered:
        """Return the first statement that has no result yet."""
        if not self._sent:
            return Answered(0, None, "")
        oldest = self._sent[0]
        if isinstance(oldest, tuple):
            return Answered(*oldest)
        span, source = oldest.statement(self._done)
        return Answered(span.start, None, source)

    def place_in_series(self, start: int) -> tuple[int, int]:
        """Locate the failed statement at the offset ``start``: return the offset of its series of PUTs, and its index
        there. Any other statement counts as a series of one."""
        if not self._sent or isinstance(self._sent[0], tuple) or start < self._sent[0].start:
            return self._places.get(start, (start, 0))
        return self._sent[0].start, self._done
