"""Load the rows of one ``COPY … FROM stdin``: all or none, if they fit into a transaction.

The parser yields the rows in parts, each as an INSERT. Only the store can decide how many fit. So the text of the parts
is kept until they are committed; if the transaction is too large, they are sent again, each as a commit of its own.
KVQL never does that with more rows than the user's ``max_changed_rows``, because it would get around the limit.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import accumulate, chain
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import ast, errors
from kvql.compiler.public_names import temporary_table_query
from kvql.errors import Error, Reason
from kvql.language.full_names import PUBLIC, InPublic, spelt
from kvql.parser.dumps.reader import parse_again
from kvql.parser.scripts import CopyRows, parse
from kvql.result import Notice, Result

if TYPE_CHECKING:
    from kvql.parser import Parsed
    from kvql.scripts.in_flight import Interrupts, Session

_ATTEMPTS: Final = 3
_SAVEPOINT: Final = ast.Name("kvql_copy")
_TRANSIENT: Final = (
    errors.CONFLICT, errors.TRANSACTION_ABORTED, errors.CONNECTION_LOST, errors.SHUTTING_DOWN, errors.UNAVAILABLE,
)  # fmt: skip
"""Errors that no row has caused. The server aborts a transaction while a pipe is silent for too long."""
_HARD_LIMITS: Final = (
    Reason.HISTORY_FULL,
    Reason.NAMESPACE_QUOTA,
    Reason.REVIEW_NEEDED,
    Reason.ROW_LIMIT,
    Reason.STORE_FULL,
)
"""The limits that smaller commits can't avoid, or must not."""


class Part(NamedTuple):
    """Some rows at the offset ``start`` of the script, or a line that cannot be read."""

    start: int
    text: str
    error: Error | None = None


@dataclass
class Failure(Exception):
    """An error, and the rows that it is about. The text is empty for an error of the whole COPY."""

    error: Error
    part: Part


class Load:
    """One COPY. ``items`` are the statements of the script, from its first rows on.

    ``on_progress`` is called with the offset of the first row that is still needed. ``look_up`` runs a query whose
    result the user doesn't see.
    """

    def __init__(
        self,
        client: Session,
        items: Iterator[Parsed],
        interrupt: Interrupts,
        on_progress: Callable[[int], None],
        look_up: Callable[[ast.Statement], Result],
    ) -> None:
        self._client = client
        self._interrupt = interrupt
        self._on_progress = on_progress
        self._look_up = look_up
        first = next(items)
        self._unread = _of_one_copy(chain([first], items))
        self._table = first.text.copy.table if isinstance(first.text, CopyRows) else ""
        self._is_one_part = _is_last(first.text)
        self._uncommitted: deque[Part] = deque()
        self._why_in_parts = ""
        self._notices: list[Notice] = []
        self.start = first.span.start
        """The offset of the first row that is not loaded."""
        self.count = 0
        """The number of loaded rows."""

    def run(self) -> Result:
        """Load the rows, or raise ``Failure``. To go on after that, call ``skip_failed`` first."""
        try:
            if self._is_one_part or self._why_in_parts:
                self._in_parts()
            elif self._client.transaction_state != "none":
                self._in_open_transaction()
            else:
                self._in_own_transaction()
        except Failure as failure:
            failure.error.hint = "; ".join(filter(None, [failure.error.hint, self._what_stayed(failure.error)]))
            raise
        return Result(row_count=self.count, notices=list(dict.fromkeys(self._notices)))

    def skip_failed(self) -> bool:
        """Skip the part that has failed, or all of an atomic COPY. Return whether the COPY goes on."""
        if self._why_in_parts and self._uncommitted:
            self._uncommitted.popleft()
            return True
        for item in self._unread:
            self._on_progress(item.span.start)
        return False

    @property
    def stayed(self) -> str:
        return f"this COPY loaded {self.count} {'row' if self.count == 1 else 'rows'}"

    def _what_stayed(self, error: Error) -> str:
        stayed = self.stayed
        if error.sqlstate == errors.OUTCOME_UNKNOWN:
            return f"{stayed}, and possibly more; count the rows before you continue"
        return (
            f"{stayed}; it was split into several commits because {self._why_in_parts}"
            if self._why_in_parts
            else stayed
        )

    def _in_own_transaction(self) -> None:
        why = "its transaction could not be committed"
        for _ in range(_ATTEMPTS):
            try:
                self._between(ast.Begin(), ast.Commit())
                return
            except Failure as failure:
                last_failure = failure
                if self._client.transaction_state != "none":
                    with suppress(Error):  # without a connection, the server rolls back by itself
                        self._client.run(ast.Rollback())
                if _is_too_large(failure.error):
                    why = "it is too large for one transaction"
                    break
                if failure.error.sqlstate not in _TRANSIENT:
                    raise
        else:
            self._notices.append(Notice(f"the COPY was loaded in several commits, because {why}"))
        if self._exceeds_row_limit():
            raise last_failure
        self._why_in_parts = why
        self._in_parts()

    def _exceeds_row_limit(self) -> bool:
        """Return whether the COPY has more rows than the user may change in one commit.

        The server only checks that at COMMIT, so a transaction that failed earlier doesn't tell us.
        """
        try:
            listing = self._look_up(ast.ShowNamespaces())
            limit = next((notice.subject for notice in listing.notices if notice.reason == Reason.LIMITED_USER), None)
            if limit is None or self._is_temporary():
                return False
        except Error as e:
            raise Failure(e, Part(self.start, "")) from None
        # each row is one line, and the parts that we read here are kept for the next attempt
        totals = accumulate(part.text.count("\n") for part, _ in self._parts())
        return any(total > int(limit) for total in totals)

    def _is_temporary(self) -> bool:
        """Return whether the rows go into a temporary table, where they don't count towards the row limit."""
        name = spelt(self._table)
        if isinstance(self._table, InPublic):
            name = f"{PUBLIC}.{name}"
        [statement] = parse(temporary_table_query(name))
        return bool(self._look_up(statement).rows)

    def _in_open_transaction(self) -> None:
        try:
            self._between(ast.Savepoint(_SAVEPOINT), ast.Release(_SAVEPOINT))
        except Failure:
            if self._client.transaction_state == "open":  # the server has not seen the error
                self._control(ast.Rollback(_SAVEPOINT))
                self._control(ast.Release(_SAVEPOINT))
            raise

    def _between(self, begin: ast.Statement, end: ast.Statement) -> None:
        self._control(begin)
        count = sum(self._insert())
        self._control(end)
        self.count = count

    def _in_parts(self) -> None:
        for count in self._insert():
            part = self._uncommitted.popleft()
            self.start = part.start + len(part.text)
            self.count += count

    def _control(self, statement: ast.Statement) -> None:
        try:
            self._client.run(statement)
        except Error as e:
            raise Failure(e, Part(self.start, "")) from None

    def _insert(self) -> Iterator[int]:
        """Send the uncommitted parts, and then the unread ones. Yield the number of rows of each that succeeds."""
        unanswered: deque[Part] = deque()

        def statements() -> Iterator[tuple[ast.Statement, str]]:
            for part, statement in self._parts():
                unanswered.append(part)
                if statement is None or self._interrupt.count:
                    return
                yield statement, part.text

        error = None
        try:
            for _, result in self._client.run_many(statements()):
                if isinstance(result, Error):
                    error = error or result
                    continue
                unanswered.popleft()
                self._notices += result.notices
                yield result.row_count
                self._on_progress(self.start)
        except Error as e:
            error = error or e
        if error is not None or unanswered:
            part = unanswered[0] if unanswered else Part(self.start, "")
            raise Failure(error or part.error or errors.cancelled(), part)

    def _parts(self) -> Iterator[tuple[Part, ast.Statement | None]]:
        for part in list(self._uncommitted):
            if part.error is None and isinstance(part.text, CopyRows):
                yield part, parse_again(part.text)
            else:
                yield part, None
        for statement, error, (start, _), text in self._unread:
            part = Part(start, text if error is None else str(text), error)
            self._uncommitted.append(part)
            yield part, statement


def _of_one_copy(items: Iterator[Parsed]) -> Iterator[Parsed]:
    for item in items:
        yield item
        if _is_last(item.text):
            return


def _is_last(text: str) -> bool:
    """Return whether a COPY ends with this text. An error of the file, such as invalid UTF-8, ends it, too."""
    return not isinstance(text, CopyRows) or text.is_last


def _is_too_large(error: Error) -> bool:
    return error.sqlstate in (errors.LIMIT, errors.OUT_OF_MEMORY) and error.reason not in _HARD_LIMITS
