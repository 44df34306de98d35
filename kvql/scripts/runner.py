"""Run the statements of a script: the meaning of LET, SOURCE and dumps, and what happens after an error.

Statements are read and run one after the other, so a text may have any size. The first error ends it: statements before
the error stay in effect, and those after it do not run. Files are pipelined, with the same outcome: statements are sent
before the results of earlier ones have arrived.

The shell and ``executescript`` each have a subclass, which decides where results and errors go, and which files a
script may use.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from itertools import chain
from typing import Any

from msgspec.structs import replace

from kvql import ast, errors
from kvql.compiler.parameters import Parameters, text_of
from kvql.compiler.statements import has_files, transfers
from kvql.errors import Error
from kvql.language.dialects import KVQL, by_pragma
from kvql.language.names import short
from kvql.parser import Parsed
from kvql.parser.scripts import CopyRows, Rows
from kvql.result import Notice, Result
from kvql.scripts.in_flight import Flight, Interrupts, Session
from kvql.scripts.reading import DEPTH_MAX, Text, open_file
from kvql.span import Position
from kvql.values import quote


@dataclass(slots=True)
class Outcome:
    """The numbers of statements that have succeeded and failed."""

    done: int = 0
    failed: int = 0
    ended: bool = False
    """Whether the script has stopped before its end."""
    rest: Position | None = None
    """The place from which to go on with a file after Ctrl-C."""


class Runner(ABC):
    """Runs the statements of texts until the first error. With ``carry_on``, it goes on after errors."""

    def __init__(self, client: Session, parameters: dict[str, Any], *, carry_on: bool = False) -> None:
        self.client = client
        self.parameters = parameters
        """The values of ``:name``. LET adds to them."""
        self.carry_on = carry_on
        self.outcome = Outcome()
        self.interrupt = Interrupts()
        self.texts: list[Text] = []
        """The texts that are being read. Each contains a SOURCE of the next."""

    @property
    def text(self) -> Text:
        return self.texts[-1]

    # ── what a subclass decides ───────────────────────────────────────────────────────────────────────────────────

    @abstractmethod
    def report(self, error: Error, start: int, source: str) -> None:
        """Take the error of the statement ``source``, which begins at the offset ``start`` of ``text``."""

    @abstractmethod
    def notice(self, notice: Notice, start: int | None = None) -> None:
        """Take a notice that belongs to no result. ``start`` is the offset of the statement that it is about."""

    @abstractmethod
    def answer(self, statement: ast.Statement | None, result: Result) -> None:
        """Take the result of a statement, or of a series of PUTs, for which ``statement`` is None."""

    @abstractmethod
    def assigned(self, name: str, value: Any) -> None:
        """Take the outcome of a LET."""

    @abstractmethod
    def with_files(self, statement: ast.Statement, source: str) -> AbstractContextManager[ast.Statement]:
        """Return a ``with`` block in which the files after FROM can be read, and the statement that reads them."""

    @abstractmethod
    def transfer(self, statement: ast.Statement, source: str) -> Result:
        """Carry out an IMPORT or EXPORT, and take its outcome."""

    def path_of(self, name: str) -> str:
        """Return the path of the file that a SOURCE names, or raise an error if the script may not read it."""
        return self.text.beside(name)

    def refusal(self, statement: ast.Statement) -> Error | None:
        """Return an error for a statement that must not run."""
        return None

    def result(self, statement: ast.Statement, source: str | None) -> Result:
        """Send one statement, and wait for its result."""
        return self.client.run(statement, self.parameters or None, source=source)

    def query(self, select: ast.Statement, source: str | None) -> Result:
        """Send a query whose rows the runner reads itself."""
        return self.result(select, source)

    def look_up(self, statement: ast.Statement) -> Result:
        """Run a query that isn't part of the script. Return all its rows and notices, and show none of them."""
        result = self.client.run(statement)
        result.rows = list(result.rows)  # the notices arrive after the last row
        return result

    def results(self, flight: Flight) -> Iterator[tuple[int, Result | Error]]:
        """Send many statements, and yield their results."""
        return self.client.run_many(flight, parameters=self.parameters or None, carry_on=self.carry_on, as_written=True)

    def flight(self) -> Flight:
        """Return the statements of ``text`` for a pipeline."""
        return Flight(self.text, self.interrupt, self.refusal, carry_on=self.carry_on, columnar=False)

    def loading(self) -> AbstractContextManager[Any]:
        """Return a ``with`` block that surrounds the load of a COPY."""
        return nullcontext()

    def advanced(self, statements: int) -> None:  # noqa: B027 - only the shell shows progress
        """Take the number of statements that have just succeeded. It is 0 if only more text was read."""

    # ── texts ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def run_text(self, text: Text) -> None:
        """Run the statements of a text. Count their errors and pass them to ``report``, instead of raising them."""
        text.reading.merges = not self.carry_on
        self.within(text, self._run_current)

    def _run_current(self) -> None:
        text = self.text
        try:
            if text.name is not None and text.parsed is None:
                self._refuse_table_export(text.name, text.first_line())
        except Error as e:
            self.failed(e, 0, "")
            return
        self._pipelined() if text.pipelined else self._one_by_one()

    def _refuse_table_export(self, name: str, first_line: str) -> None:
        """Raise 0A000 for the export of a table, unless there is a table for its rows. Only IMPORT creates one."""
        if not (first_line.startswith("-- kvql namespace: {") and '"fields": {' in first_line):
            return
        in_use = self.client.namespace
        exists = in_use in [row[0] for row in self.look_up(ast.ShowNamespaces()).rows]
        if not (exists and "field" in [row[0] for row in self.look_up(ast.Describe(ast.Name(in_use))).rows]):
            message = "this is the export of a table, whose columns and constraints a script would leave out"
            hint = f"to create the table with its rows, use IMPORT FROM {quote(name)} INTO followed by a new name"
            raise errors.error(errors.NOT_SUPPORTED, message, hint=hint)

    def within(self, text: Text, work: Callable[[], None]) -> None:
        """Call ``work`` while ``text`` is the current text. It begins with KVQL's rules, and its rules end with it."""
        before = self.client.dialect
        self.client.dialect = KVQL
        self.texts.append(text)
        try:
            work()
        finally:
            self.texts.pop()
            self.client.dialect = before

    @property
    def is_over(self) -> bool:
        return self.outcome.ended or bool(self.interrupt.count)

    def failed(self, error: Error, start: int, source: str) -> None:
        """Count and report the error of the statement ``source``, which begins at the offset ``start``."""
        if error.skipped:
            return
        self.outcome.failed += 1
        error.at(None, source or None)
        if isinstance(source, Rows):
            source.blame(error, self.text.positions.at(start).line)
        elif source:
            self.client.explained(error, source)
        if not self.carry_on:
            self.outcome.ended = True
        self.report(error, start, source)

    # ── one by one ────────────────────────────────────────────────────────────────────────────────────────────────

    def _one_by_one(self) -> None:
        items = self.text.statements()
        for item in items:
            if isinstance(item.text, CopyRows):
                self._copy(chain([item], items))
            else:
                try:
                    self.step(item, items)
                except Error as e:
                    self.failed(e, item.span.start, item.text)
                except MemoryError as e:  # a prompt goes on
                    self.failed(errors.out_of_memory(e), item.span.start, item.text)
            if self.is_over:
                return

    def step(self, item: Parsed, rest: Iterator[Parsed]) -> None:
        """Run one statement of a text that is not pipelined. ``rest`` are the statements after it."""
        if item.statement is None:
            assert item.error is not None
            raise item.error
        if (refusal := self.refusal(item.statement)) is not None:
            raise refusal
        self.text.positions.release(item.span.start)
        self.execute(item.statement, item.span.start, item.text)

    def execute(self, statement: ast.Statement, start: int, source: str) -> None:
        """Run any statement but the rows of a COPY. Raise its error."""
        match statement:
            case ast.UseRules(name=name):
                self.client.dialect = by_pragma(name)
            case ast.Skipped(reason=reason):
                first_line = source.partition("\n")[0].rstrip("\r")
                self.notice(Notice(f"skipped {short(first_line)}: {reason}"), start)
            case ast.Let(name=name, is_default=True) if name.text in self.parameters:
                self.assigned(name.text, self.parameters[name.text])
                self._succeeded(1)
            case _ if has_files(statement, source):
                with self.with_files(statement, source) as ready:
                    self.carry_out(ready, source)
            case _:
                self.carry_out(statement, source)

    def carry_out(self, statement: ast.Statement, source: str) -> Result | None:
        """Run a statement whose files are open. Return its result, or None for LET and SOURCE."""
        result = None
        if isinstance(statement, ast.Let):
            self._let(statement, source)
        elif isinstance(statement, ast.SourceFile):
            self.source(statement, self.run_text)
        elif transfers(statement):
            result = self.transfer(statement, source)
        else:
            result = self.result(statement, source)
            self.client.add_advice(result, source)
            self._answered(statement, result, source.statements if isinstance(source, Rows) else 1)
            return result
        if not self.outcome.ended:
            self._succeeded(1)
        return result

    def _answered(self, statement: ast.Statement | None, result: Result, size: int = 1) -> None:
        """Take the result that ``size`` statements have in common."""
        self.answer(statement, result)
        if not isinstance(statement, ast.Watch):  # it ends only when it is stopped
            self._succeeded(size)

    def _succeeded(self, statements: int) -> None:
        self.outcome.done += statements
        self.advanced(statements)

    def _let(self, statement: ast.Let, source: str) -> None:
        """Have the server compute the value with one SELECT, and keep it for later statements."""
        select = ast.Select((ast.Item(statement.value),))
        value = _only_value(self.query(select, source))
        self.parameters[statement.name.text] = value
        self.assigned(statement.name.text, value)

    def source(self, statement: ast.SourceFile, run: Callable[[Text], None]) -> str:
        """Call ``run`` with the text of another file, and return its path."""
        if len(self.texts) > DEPTH_MAX:
            hint = "check whether a script includes itself"
            raise errors.error(
                errors.TOO_COMPLEX, f"scripts are nested too deeply (the limit is {DEPTH_MAX} levels)", hint=hint
            )
        name = text_of(statement.path, Parameters.of(self.parameters), "a file name")
        try:
            path = self.path_of(name)
            opener = open_file(path)
        except Error as e:
            raise e.at(statement.path.span) from None
        with opener as text:
            run(text)
        return path

    # ── pipelined ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _pipelined(self) -> None:
        flight = self.flight()
        flight.parameters = self.parameters
        self._fly(flight)
        if self.interrupt.count and self.text.position is not None:  # a pipe cannot be read again
            # an open transaction is rolled back, so all of it must be repeated
            begun = None if self.client.transaction_state == "none" else self.text.positions.marked
            self.outcome.rest = begun or flight.rest()

    def _fly(self, flight: Flight) -> None:
        while True:
            self._send(flight)
            if flight.copy is not None and not self.outcome.ended:
                rows, flight.copy = flight.copy, None
                self._copy(rows, flight)
                if not self.is_over:
                    continue
            if flight.held is None or self.is_over:
                return
            start, statement, source = flight.held
            flight.held = None
            if self.client.transaction_state == "none":
                self.text.positions.mark(start)  # a file that is read may contain the BEGIN of a transaction
            try:
                self.execute(statement, start, source)
                if self.outcome.rest is not None:  # Ctrl-C has stopped a file that this statement reads
                    flight.failed(start, errors.cancelled())
            except Error as e:
                flight.failed(start, e)
                self.failed(e, start, source)
            if self.outcome.ended:
                return

    def _send(self, flight: Flight) -> None:
        """Send statements up to the next one that the client must carry out itself, and take their results."""
        positions = self.text.positions
        cut = False
        """Whether the error of a statement that Ctrl-C has cancelled was reported. It may cancel many statements."""
        try:
            for _, result in self.results(flight):
                start, statement, source, size = flight.answered(result)
                self._refused(flight, before=start)
                if self.outcome.ended:
                    return
                if isinstance(statement, ast.Begin) and not isinstance(result, Error):
                    positions.mark(start)
                if isinstance(result, Error):
                    flight.failed(start, result)
                    if not cut:
                        self.failed(result, start, source)
                        cut = bool(self.interrupt.count) and result.sqlstate == errors.CANCELLED
                elif cut:
                    self.outcome.done += size
                else:
                    try:
                        if result.notices:
                            result = replace(result)  # the statements of a run share their result
                            self.client.add_advice(result, source)
                        self._answered(statement, result, size)
                    except Error as e:
                        # if Ctrl-C stopped the output, the statement itself has run, and perhaps later ones, too
                        cut = bool(self.interrupt.count)
                        self.failed(e, start, source)
                        self.outcome.done += size if cut else 0
                        self.outcome.ended &= not cut
                if self.outcome.ended:
                    return
                positions.release(start)
        except Error as e:  # this is an error of the connection, not of a single statement
            waiting = flight.oldest()
            self.failed(e, waiting.start, waiting.source)
            return
        self._refused(flight, before=None)

    def _refused(self, flight: Flight, before: int | None) -> None:
        """Report the errors of statements that were not sent, in order.

        Skip statements that begin after the offset ``before``: the results of earlier ones come first.
        """
        while flight.refused and (before is None or flight.refused[0][0] < before):
            start, error, source = flight.refused.popleft()
            flight.failed(start, error)
            self.failed(error, start, source)

    # ── the rows of a dump ────────────────────────────────────────────────────────────────────────────────────────

    def _copy(self, rows: Iterator[Parsed], flight: Flight | None = None) -> None:
        """Load the rows of a COPY, and take the result or the errors."""
        from kvql.scripts import copy_rows

        positions = self.text.positions

        def on_progress(start: int) -> None:
            positions.release(start)
            self.advanced(0)

        load = copy_rows.Load(self.client, rows, self.interrupt, on_progress, self.look_up)
        failed_before = self.outcome.failed
        while True:
            try:
                with self.loading():
                    result = load.run()
                break
            except copy_rows.Failure as failure:
                error, part = failure.error, failure.part
            if load.count and not self.carry_on and error.sqlstate != errors.OUTCOME_UNKNOWN:
                error.hint = f"{error.hint}; the remaining rows start on line {positions.at(load.start).line}"
            if flight is not None:
                flight.failed(load.start, errors.cancelled() if self.interrupt.count else error)
            self.failed(error, part.start, part.text)
            if self.is_over or not load.skip_failed():
                return
        if self.outcome.failed > failed_before:
            self.notice(Notice(f"in total, {load.stayed}"))
        else:
            self._answered(ast.Insert(ast.Name(""), (), ()), result)


def _only_value(result: Result) -> Any:
    """Return the value of a result that has one column and at most one row, or None if it has no row."""
    if result.columns is None or len(result.columns) != 1:
        raise errors.error(errors.SYNTAX, "subquery must return only one column")
    rows = list(result.rows)
    if len(rows) > 1:
        raise errors.error(
            errors.MORE_THAN_ONE_ROW,
            "more than one row returned by a subquery used as an expression",
            hint="add a WHERE clause or LIMIT 1, or use an aggregate: (SELECT max(value) …)",
        )
    return rows[0][0] if rows else None
