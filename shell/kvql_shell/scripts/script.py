"""Runs the statements of a text: a file, standard input, the argument of ``-c``, or an entry at the prompt.

Statements are read and run one after the other, so a text may have any size. The first error ends it: statements before
the error stay in effect, and those after it do not run. Files are pipelined, with the same outcome: statements are sent
before the results of earlier ones have arrived.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.compiler.parameters import Parameters, text_of
from kvql.compiler.statements import has_files
from kvql.dialects import KVQL, POSTGRES
from kvql.errors import Error
from kvql.files.positions import FIRST, Positions
from kvql.names import short
from kvql.parser.scripts import CopyRows, Reading, Rows
from kvql.result import Result
from kvql.span import Position
from kvql.values import bare_value
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.display.progress import Progress
from kvql_shell.exits import Misuse
from kvql_shell.interrupt import Interrupt
from kvql_shell.render import Format, plural
from kvql_shell.render.screen import is_dumb, safe
from kvql_shell.scripts import variables
from kvql_shell.scripts.in_flight import Flight, Read, is_client_side, statements

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql_shell.scripts.undo import Undo

ROLLED_BACK: Final = "the open transaction is rolled back"
_DEPTH_MAX: Final = 16
_HINTED: Final = (errors.NO_SUCH_KEY, errors.NO_SUCH_NAMESPACE, errors.SYNTAX)
"""The errors whose hints are better at the prompt."""
_NOT_KEPT: Final = "nothing since BEGIN was kept"
Ask = Callable[[str], bool]
Run = Callable[["Text", Interrupt], object]


@dataclass(frozen=True, slots=True)
class Text:
    """A text whose statements are run. Error messages contain its ``name``, if it has one, and the line.

    ``position`` returns how many bytes of the text were read. It is None for a pipe, which cannot be read again. With
    ``pipelined``, statements are sent before earlier results have arrived.
    """

    chunks: Iterator[str]
    name: str | None = None
    pipelined: bool = False
    position: Callable[[], int] | None = None
    first: Position = FIRST
    """The position of the first character in the file."""
    reading: Reading = field(default_factory=Reading)


@dataclass(slots=True)
class Outcome:
    """The numbers of statements that have succeeded and failed. ``code`` is the exit code for the first error."""

    done: int = 0
    failed: int = 0
    code: int = exits.FINE
    ended: bool = False
    mistake: int | None = None
    """The position of the first mistake in a text without a name, such as an entry at the prompt."""
    rest: Position | None = None
    """The place from which to go on with a file after Ctrl-C."""


@dataclass(slots=True)
class Runner:
    """Runs the statements of texts until the first error.

    With ``carry_on``, it goes on after errors of statements, and only a lost connection stops it.
    """

    client: Client
    output: Output
    parameters: dict[str, Any] = field(default_factory=dict)
    """The values of ``:name``. LET adds to them."""
    carry_on: bool = False
    progress: Progress = field(default_factory=Progress)
    ask: Ask | None = None
    """A function that asks the user a yes-or-no question. None in scripts, which never ask."""
    waiting: AbstractContextManager[Any] = field(default_factory=nullcontext)
    """Surrounds each statement at a terminal, to show that a long one is still running."""
    outcome: Outcome = field(default_factory=Outcome)
    undo: Undo | None = None
    """The statement that undoes the last change at the prompt."""
    depth: int = 0
    """The number of files that are being read, because one contains a SOURCE of the next."""

    def show_waiting(self) -> None:
        """Show the progress of long statements outside the prompt, if somebody watches."""
        if self.output.err.isatty() and not is_dumb():
            from kvql_shell.display.waiting import Waiting

            self.waiting = waiting = Waiting(self.output.err, self.client._progress, self.progress)
            if not self.progress.shown:
                self.client.on_commit(waiting.changed)

    def run(self, text: Text, start: Position | None = None) -> Outcome:
        """Run the statements of a text. Print and count their errors instead of raising them.

        With ``start``, skip the statements before this place, except those that only prepare the session.
        """
        self.client.tells_expiry = self.output.form is Format.KVQL
        self.progress.position = text.position
        with Interrupt(self.client.cancel) as interrupt:
            if start is not None:
                from kvql_shell.scripts.skipping import skipped

                text = skipped(self, text, start, interrupt)
            if interrupt.count:
                self.outcome.rest = start
            elif not self.outcome.ended:
                self._run(text, interrupt)
        if interrupt.count:
            self.outcome.code, self.outcome.ended = exits.INTERRUPTED, True
        self.output.out.flush()
        return self.outcome

    def _run(self, text: Text, interrupt: Interrupt) -> None:
        run = self._pipelined if text.pipelined else self._one_by_one
        text.reading.may_be_dump &= text.name is not None
        text.reading.merges = not self.carry_on
        before = self.client.dialect
        self.client.dialect = KVQL
        try:
            run(text, Positions(text.chunks, text.first), interrupt)
        finally:
            self.client.dialect = before

    def _of_dump(self, statement: ast.Statement, source: str, text: Text, positions: Positions, start: int) -> bool:
        """Carry out a change of the rules, or say that a statement is left out. Return False for all others."""
        if isinstance(statement, ast.UseRules):
            self.client.dialect = POSTGRES if statement.name == "postgres" else KVQL
        elif isinstance(statement, ast.Skipped):
            self.progress.clear()
            where = f"{text.name}:{positions.at(start).line}: " if text.name else ""
            self.output.info(safe(f"{where}NOTICE: skipped {short(source.splitlines()[0])}: {statement.reason}"))
        return isinstance(statement, ast.UseRules | ast.Skipped)

    def end(self) -> int:
        """Return the exit code of the program, after all texts were run.

        If a transaction is still open, this counts as an error.
        """
        if self.client.transaction_state != "none":
            if self.outcome.code:
                self.output.info(f"NOTICE: {_NOT_KEPT}")
            else:
                unfinished = f"the script ended inside a transaction: {_NOT_KEPT}"
                error = errors.error(errors.ACTIVE_TRANSACTION, unfinished, hint="write COMMIT at the end")
                self.output.error(error)
                self.outcome.code = exits.code(error)
        return self.outcome.code

    # ── one by one ────────────────────────────────────────────────────────────────────────────────────────────────

    def _one_by_one(self, text: Text, positions: Positions, interrupt: Interrupt) -> None:
        read = statements(positions, self.output.refusal, text.reading)
        for start, statement, source, failure in read:
            if isinstance(source, CopyRows):
                self._copy(chain([(start, statement, source, failure)], read), text, positions, interrupt)
                if self.outcome.ended or interrupt.count:
                    return
                continue
            try:
                if failure is not None:
                    raise failure
                assert statement is not None
                positions.release(start)
                if self._of_dump(statement, source, text, positions, start):
                    continue
                with self.with_files(statement, source, text, interrupt) as ready:
                    if self.ask is None:
                        self._carry_out(ready, source, text, interrupt)
                    elif not self._at_prompt(self.ask, ready, source, text, interrupt):
                        rest = ", and the rest was not carried out" if next(read, None) is not None else ""
                        self.output.info(f"nothing was changed{rest}")
                        self.outcome.ended = True
                self.output.out.flush()
            except Error as e:
                self.failed(e, text, positions, start, source)
            except MemoryError as e:  # the prompt goes on
                self.failed(errors.out_of_memory(e), text, positions, start, source)
            if self.outcome.ended or interrupt.count:
                return

    def with_files(
        self, statement: ast.Statement, source: str, text: Text, interrupt: Interrupt
    ) -> AbstractContextManager[ast.Statement]:
        """Open the files after FROM, and return the statement that reads them."""
        if not has_files(statement, source):
            return nullcontext(statement)
        from kvql_shell.scripts import transfer

        return transfer.with_files(self, statement, text, interrupt)

    def _carry_out(self, statement: ast.Statement, source: str, text: Text, interrupt: Interrupt) -> Result | None:
        """Run a statement and print its result."""
        if is_client_side(statement):
            return self.on_client(statement, source, text, interrupt)
        result = self.result(statement, source, interrupt)
        self._answer(statement, result, interrupt, source.statements if isinstance(source, Rows) else 1)
        return result

    def _at_prompt(self, ask: Ask, statement: ast.Statement, source: str, text: Text, interrupt: Interrupt) -> bool:
        """Ask before a large change, and return False if the user refuses. Run the statement, and print advice."""
        from kvql.files.host import Host
        from kvql_shell.scripts import questions, undo

        with self.waiting:  # to count the pairs of a large namespace takes some time
            host = Host(self.client, variables=self.parameters, check=interrupt.check)
            asked = questions.question(self.client, statement, source, host)
        if asked is not None and not interrupt.count:  # after Ctrl-C, the statement is cancelled anyway
            with interrupt.lifted():
                if not ask(asked):
                    return False
        since = undo.revision_before(self.client, statement)
        if (result := self._carry_out(statement, source, text, interrupt)) is not None:
            self.undo = undo.advise(self.client, statement, result, since, self.undo, self.tell)
        return True

    def result(self, statement: ast.Statement, source: str | None, interrupt: Interrupt) -> Result:
        # from here on, the client handles every Ctrl-C, even before the statement is sent
        with self.waiting, self.client.shield:
            if interrupt.count:
                raise errors.cancelled()
            return self.client.run(statement, self.parameters or None, source=source)

    # ── pipelined ─────────────────────────────────────────────────────────────────────────────────────────────────

    def _pipelined(self, text: Text, positions: Positions, interrupt: Interrupt) -> None:
        # send many PUTs as one request only if no message is printed for each of them
        columnar = not self.carry_on and not self.output.shows_messages
        flight = Flight(
            positions, interrupt, self.output.refusal, text.reading, carry_on=self.carry_on, columnar=columnar
        )
        self._fly(flight, text, positions, interrupt)
        if interrupt.count and text.position is not None:  # a pipe cannot be read again
            # an open transaction is rolled back, so all of it must be repeated
            begun = None if self.client.transaction_state == "none" else positions.marked
            self.outcome.rest = begun or flight.rest()

    def _fly(self, flight: Flight, text: Text, positions: Positions, interrupt: Interrupt) -> None:
        while True:
            self._send(flight, text, positions, interrupt)
            if flight.copy is not None and not self.outcome.ended:
                rows, flight.copy = flight.copy, None
                self._copy(rows, text, positions, interrupt, flight)
                if not (self.outcome.ended or interrupt.count):
                    continue
            if flight.held is None or self.outcome.ended or interrupt.count:
                return
            start, statement, source = flight.held
            flight.held = None
            if self._of_dump(statement, source, text, positions, start):
                continue
            if self.client.transaction_state == "none":
                positions.mark(start)  # a file that is read may contain the BEGIN of a transaction
            try:
                with self.with_files(statement, source, text, interrupt) as ready:
                    self._carry_out(ready, source, text, interrupt)
                if self.outcome.rest is not None:  # Ctrl-C has stopped a file that this statement reads
                    flight.failed(start, errors.cancelled())
            except Error as e:
                flight.failed(start, e)
                self.failed(e, text, positions, start, source)
                if self.outcome.ended:
                    return

    def _send(self, flight: Flight, text: Text, positions: Positions, interrupt: Interrupt) -> None:
        """Send statements up to the next one that the client must carry out itself, and print their results."""
        cut = False
        """Whether the error of a statement that Ctrl-C has cancelled was printed.

        Ctrl-C may cancel many statements, but only one error is printed.
        """
        results = self.client.run_many(flight, parameters=self.parameters or None, carry_on=self.carry_on)
        try:
            for _, result in results if type(self.waiting) is nullcontext else self._awaited(results, text):
                start, statement, source, size = flight.answered(result)
                self._refused(flight, text, positions, before=start)
                if self.outcome.ended:
                    return
                if isinstance(statement, ast.Begin) and not isinstance(result, Error):
                    positions.mark(start)
                if isinstance(result, Error):
                    flight.failed(start, result)
                    if not cut:
                        self.failed(result, text, positions, start, source)
                        cut = bool(interrupt.count) and result.sqlstate == errors.CANCELLED
                elif cut:
                    self.outcome.done += size
                else:
                    try:
                        self._answer(statement, result, interrupt, size)
                    except Error as e:
                        # if Ctrl-C stopped the output, the statement itself has run, and perhaps later ones, too
                        cut = bool(interrupt.count)
                        self.failed(e, text, positions, start, source)
                        self.outcome.done += size if cut else 0
                        self.outcome.ended &= not cut
                if self.outcome.ended:
                    return
                positions.release(start)
        except Error as e:  # this is an error of the connection, not of a single statement
            waiting = flight.oldest()
            self.failed(e, text, positions, waiting.start, waiting.source)
            return
        self._refused(flight, text, positions, before=None)

    def _awaited(self, results: Iterable[Any], text: Text) -> Iterator[Any]:
        """Yield the results, and show the progress in between, unless the time may pass while a pipe is silent."""
        rest = iter(results)
        while True:
            with nullcontext() if text.position is None else self.waiting:
                found = next(rest, None)
            if found is None:
                return
            yield found

    def _refused(self, flight: Flight, text: Text, positions: Positions, before: int | None) -> None:
        """Print the errors of statements that were not sent, in order.

        Skip statements that begin after the offset ``before``: the results of earlier ones must be printed first.
        """
        while flight.refused and (before is None or flight.refused[0][0] < before):
            start, error, source = flight.refused.popleft()
            flight.failed(start, error)
            self.failed(error, text, positions, start, source)

    # ── statements of the client ──────────────────────────────────────────────────────────────────────────────────

    def on_client(self, statement: ast.Statement, source: str, text: Text, interrupt: Interrupt) -> Result | None:
        """Carry out a statement that the server does not know. Return the result of an IMPORT or EXPORT."""
        result = None
        if isinstance(statement, ast.Let):
            value = variables.compute(
                statement,
                source,
                lambda query, text: self.result(query, text, interrupt),
                in_transaction=self.client.transaction_state != "none",
            )
            self.parameters[statement.name.text] = value
            self.tell(variables.shown(statement, value))
        elif isinstance(statement, ast.SourceFile):
            self.source(statement, text, self._run, interrupt)
        else:
            from kvql_shell.scripts import transfer

            result = transfer.run(self, statement, source, text, interrupt)
        if not self.outcome.ended:
            self.outcome.done += 1
            self.progress.step()
        return result

    def tell(self, text: str) -> None:
        """Print the message of a statement without rows, if the output has such messages."""
        if self.output.shows_messages:
            self.progress.clear()
            self.output.tell(safe(text))

    def source(self, statement: ast.SourceFile, text: Text, run: Run, interrupt: Interrupt) -> None:
        """Call ``run`` with the text of another file. Its path is relative to the file that contains the SOURCE."""
        from kvql_shell.scripts import sources

        if self.depth >= _DEPTH_MAX:
            hint = "does a file read itself?"
            raise errors.error(errors.TOO_COMPLEX, f"more than {_DEPTH_MAX} files read each other", hint=hint)
        file = text_of(statement.path, Parameters.of(self.parameters), "the name of a file")
        path = os.path.join(os.path.dirname(text.name or ""), os.path.expanduser(file))
        try:
            opener = sources.opener(path if path != sources.STANDARD_INPUT else f"./{path}")
        except Misuse as e:
            raise errors.error(errors.NO_SUCH_FILE, str(e), span=statement.path.span) from None
        position, before = self.progress.position, self.client.namespace
        self.depth += 1
        with opener as opened:
            run(opened, interrupt)
        self.depth -= 1
        self.progress.position = position
        if self.ask is not None and not self.depth and not self.outcome.ended:
            self.tell(f"{path} was run{place(self.client, before)}")

    # ── both ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def _copy(
        self, rows: Iterator[Read], text: Text, positions: Positions, interrupt: Interrupt, flight: Flight | None = None
    ) -> None:
        """Load the rows of a COPY, and print the result or the errors."""
        from kvql_shell.scripts import copy_rows

        def on_progress(start: int) -> None:
            positions.release(start)
            self.progress.read()

        load = copy_rows.Load(self.client, rows, interrupt, on_progress)
        failed_before = self.outcome.failed
        while True:
            try:
                with nullcontext() if text.position is None else self.waiting:
                    result = load.run()
                break
            except copy_rows.Failure as failure:
                error, part = failure.error, failure.part
            if load.count and not self.carry_on and error.sqlstate != errors.OUTCOME_UNKNOWN:
                error.hint = f"{error.hint}; the rest begins in line {positions.at(load.start).line}"
            if flight is not None:
                flight.failed(load.start, errors.cancelled() if interrupt.count else error)
            self.failed(error, text, positions, part.start, part.text)
            if self.outcome.ended or interrupt.count or not load.skip_failed():
                return
        if self.outcome.failed > failed_before:
            self.output.info(f"NOTICE: in all, {plural(load.count, 'row')} of this COPY stayed")
        else:
            self._answer(ast.Insert(ast.Name(""), (), ()), result, interrupt)
        self.output.out.flush()

    def _answer(self, statement: ast.Statement | None, result: Result, interrupt: Interrupt, size: int = 1) -> None:
        """Print the result of one statement, or the result that ``size`` statements have in common."""
        if isinstance(statement, ast.Watch):
            self.progress.clear()
            self.output.events(result, lambda: interrupt.count)
            return
        if result.columns is not None or result.notices or self.output.messages:
            self.progress.clear()
            outside = self.client.transaction_state == "none"
            self.output.result(statement, result, partial(self._watched, interrupt), may_stop=outside)
        self.outcome.done += size
        self.progress.step(size)

    def _watched(self, interrupt: Interrupt, rows: Iterable[Any]) -> Iterator[Any]:
        """Yield the rows of a result until Ctrl-C. Show the progress while they are written to a file."""
        is_quiet = type(self.waiting) is nullcontext or not self.output.out.seekable() or self.output.out.isatty()
        with nullcontext() if is_quiet else self.waiting:
            yield from interrupt.watch(rows)

    def failed(self, error: Error, text: Text, positions: Positions, start: int, source: str) -> None:
        outcome = self.outcome
        if error.skipped:
            return
        outcome.failed += 1
        outcome.code = outcome.code or exits.code(error)
        self.progress.clear()
        error.at(None, source or None)
        if isinstance(source, Rows):
            source.blame(error, positions.at(start).line)
        elif text.reading.rules != "kvql" and error.sqlstate == errors.NOT_SUPPORTED and not self.carry_on:
            error.hint = "; ".join(filter(None, [error.hint, "to load the rest, remove it or use kvql run --continue"]))
        if self.ask is not None and error.sqlstate in _HINTED:
            from kvql_shell.scripts.store_hints import hint

            error.hint = hint(self.client, error, source) or error.hint
        if self.ask is not None and exits.code(error) == exits.CONNECTION and error.hint:
            error.hint = error.hint.removeprefix("ROLLBACK, then ")  # the prompt connects again
        if text.name is None and outcome.mistake is None and error.span is not None:
            outcome.mistake = start + error.span.start
        self.output.error(error, text.name, positions.at(start) if text.name is not None else None)
        if not self.carry_on or exits.code(error) == exits.CONNECTION:
            outcome.ended = True


def summary(outcome: Outcome, elapsed_s: float | None = None) -> str:
    """Return the last line that a script prints, such as ``3 statements carried out``."""
    done = plural(outcome.done, "statement")
    if outcome.ended and outcome.failed <= 1:
        return f"{done} before it {'was' if outcome.done == 1 else 'were'} carried out"
    text = f"{done} carried out"
    if outcome.failed:
        text += f", {outcome.failed} failed"
    if elapsed_s is not None and not outcome.ended:
        text += f" in {elapsed_s:.1f} s ({outcome.done / max(elapsed_s, 1e-9):,.0f}/s)"
    return text


def place(client: Client, before: str) -> str:
    """Say in which namespace a file was run. ``before`` was in use when the file began."""
    now = safe(client.namespace)
    return f" in namespace {now}" if now == before else f"; the namespace in use is now {now}"


def parameters_of(settings: Iterable[str]) -> dict[str, Any]:
    """Parse the values of the option ``--set name=value``.

    The value has the type that it has in ``PUT name value``; quotes make it text.
    """
    out: dict[str, Any] = {}
    for setting in settings:
        name, equals, word = setting.partition("=")
        if not equals or not name.isidentifier():
            raise Misuse(f"--set {setting!r} is not name=value")
        if len(word) >= 2 and word[0] == word[-1] == "'":
            out[name] = word[1:-1].replace("''", "'")
        else:
            out[name] = bare_value(word) if word else ""
    return out
