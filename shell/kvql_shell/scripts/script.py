"""Runs the statements of a text, and prints their results: a file, standard input, ``-c``, or an entry at the prompt.

``kvql.scripts.runner`` decides what runs. This module adds output, progress, Ctrl-C and the questions of the prompt.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.compiler.parameters import Parameters, text_of
from kvql.errors import Error
from kvql.parser.scripts import Rows
from kvql.result import Notice, Result
from kvql.scripts import runner
from kvql.scripts.in_flight import Flight
from kvql.scripts.reading import Text as Text
from kvql.span import Position
from kvql.values import bare_value
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.display.progress import Progress
from kvql_shell.exits import Misuse
from kvql_shell.interrupt import Interrupt
from kvql_shell.render import PEOPLE, Format, plural
from kvql_shell.render.terminal_text import cell, is_dumb, safe

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.files.skipped import SkippedFiles
    from kvql.parser import Parsed
    from kvql.scripts.given_names import GivenNames
    from kvql_shell.arguments import Arguments
    from kvql_shell.render.rows_by_primary_key import Naming
    from kvql_shell.scripts.habits import Habits

ROLLED_BACK: Final = "the open transaction was rolled back"
_NOT_KEPT: Final = "all changes since BEGIN were rolled back"
Ask = Callable[[str], bool]


@dataclass(slots=True)
class Outcome(runner.Outcome):
    code: int = exits.FINE
    """The exit code for the first error."""
    mistake: int | None = None
    """The position of the first mistake in a text without a name, such as an entry at the prompt."""


class _Declined(Exception):
    """The user has refused a change at the prompt."""


class Runner(runner.Runner):
    """Runs texts for the shell. With ``carry_on``, only a lost connection stops it."""

    client: Client
    outcome: Outcome
    interrupt: Interrupt
    writes_files = True
    """False in a preview, which skips EXPORT and doesn't save the rows that IMPORT rejects."""
    skipped_files: SkippedFiles | None = None
    """Set in a preview or a dry run."""
    habits: Habits | None = None
    """Set at the prompt."""

    def __init__(
        self,
        client: Client,
        output: Output,
        parameters: dict[str, Any] | None = None,
        carry_on: bool = False,
        progress: Progress | None = None,
        *,
        ask: Ask | None = None,
        waiting: AbstractContextManager[Any] | None = None,
        undo: str | None = None,
        folders: Sequence[str] = (),
        is_strict: bool = False,
    ) -> None:
        super().__init__(client, {} if parameters is None else parameters, carry_on=carry_on)
        self.output = output
        self.outcome = Outcome()
        self.progress = progress or Progress()
        self.ask = ask
        """A function that asks the user a yes-or-no question. None in scripts, which never ask."""
        self.waiting = waiting or nullcontext()
        """Surrounds each statement at a terminal, to show that a long one is still running."""
        self.undo = undo
        """The statement that undoes the last change at the prompt."""
        self.folders = folders
        """The folders whose files a script may read, besides its own."""
        self.is_strict = is_strict
        """Whether a statement fails if a notice means that its answer may be wrong."""
        self.given_names: GivenNames | None = None
        """Set if the command line has parameters, except at the prompt."""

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
        self.client.tells_expiry = self.output.needs_expiry()
        self.progress.position = text.position
        text.reading.may_be_dump &= text.name is not None
        with Interrupt(self.client.cancel) as self.interrupt:
            if start is not None:
                from kvql_shell.scripts.skipping import skipped

                text = skipped(self, text, start)
            if self.interrupt.count:
                self.outcome.rest = start
            elif not self.outcome.ended:
                self.run_text(text)
        if self.interrupt.count:
            self.outcome.code, self.outcome.ended = exits.INTERRUPTED, True
        self.output.out.flush()
        return self.outcome

    def within(self, text: Text, work: Callable[[], None]) -> None:
        if self.given_names is not None:
            text.on_statement = self.given_names.note_uses
        super().within(text, work)

    def end(self) -> int:
        """Return the exit code of the program, after all texts were run.

        If a transaction is still open, this counts as an error.
        """
        if self.client.transaction_state != "none":
            if self.outcome.code:
                self.output.info(f"NOTICE: {_NOT_KEPT}")
            else:
                unfinished = f"the script ended inside a transaction: {_NOT_KEPT}"
                error = errors.error(errors.ACTIVE_TRANSACTION, unfinished, hint="add COMMIT at the end of the script")
                self.output.error(error)
                self.outcome.code = exits.code(error)
        return self.outcome.code

    # ── statements ────────────────────────────────────────────────────────────────────────────────────────────────

    def refusal(self, statement: ast.Statement) -> Error | None:
        # Every statement passes here before it runs, even in a pipeline.
        if (of_target := self.output.file_notices.of_target) is not None:
            for notice in of_target(statement):
                self.output.notice(notice)
        return self.output.refusal(statement)

    @property
    def _typed_habits(self) -> Habits | None:
        """``habits``, unless the current statement comes from a file."""
        return self.habits if self.text.name is None else None

    def step(self, item: Parsed, rest: Iterator[Parsed]) -> None:
        habits = self._typed_habits
        translated = None if habits is None else habits.translation(self.client, item)
        if translated is not None:
            self.output.info(translated.text)
        elif habits is not None and (refusal := habits.refusal(item)) is not None:
            raise refusal
        try:
            super().step(translated or item, rest)
        except Error as e:
            if translated is None:
                raise
            self.failed(e, item.span.start, translated.text)
        except _Declined:
            more = ", and the remaining statements were not run" if next(rest, None) is not None else ""
            self.output.info(f"nothing was changed{more}")
            self.outcome.ended = True
        finally:
            self.output.announced = ()
        self.output.out.flush()

    def execute(self, statement: ast.Statement, start: int, source: str) -> None:
        if (prepare := self.output.file_notices.prepare) is not None:
            statement = prepare(statement)
        if self.output.form is Format.KVQL:
            from kvql_shell.display.table_export_guard import refuse_table

            refuse_table(self.client, statement)
        super().execute(statement, start, source)

    def carry_out(self, statement: ast.Statement, source: str) -> Result | None:
        """At the prompt, ask before a large change, and print advice after it."""
        self._fail_in_doubt("the statement was not run")  # its files are open, and their notices printed
        if self.given_names is not None and isinstance(statement, ast.Let) and statement.is_default:
            self.given_names.check_default(statement.name.text)  # with a value, the LET is not carried out
        if self.ask is None or self.text.name is not None:
            return super().carry_out(statement, source)
        from kvql.files.host import Host
        from kvql_shell.render import history
        from kvql_shell.scripts import early_notices, questions, undo

        with self.waiting:  # to count the pairs of a large namespace takes some time
            host = Host(self.client, variables=self.parameters, check=self.interrupt.check)
            asked = questions.question(self.client, statement, source, host)
            early = early_notices.of_change(self.client, statement, source, self.parameters) if asked else []
        self.output.announce(early)
        if asked is not None and not self.interrupt.count:  # after Ctrl-C, the statement is cancelled anyway
            with self.interrupt.lifted():
                if not self.ask(asked):
                    raise _Declined
        if self.output.form is Format.TABLE and self.output.out.isatty():
            statement = history.with_metadata(statement)
        since = undo.revision_before(self.client, statement)
        if (result := super().carry_out(statement, source)) is not None:
            self.undo = undo.advise(self.client, statement, result, since, self.tell) or self.undo
            if isinstance(statement, ast.Get) and any(one.sqlstate == errors.SUMMARY for one in result.notices):
                self._show_members(statement)
            if self.habits is not None:
                advice = self.habits.advice(self.client, source)
                for notice in advice:
                    self.output.notice(notice)
                self.habits.note_notices([*result.notices, *advice])
        return result

    def _show_members(self, statement: ast.Get) -> None:
        if self.output.is_pipe:  # a program would take the first members for all of them
            return
        from kvql.printer import unparse
        from kvql_shell.scripts import members

        for query in members.previews(self.client, statement.keys, self.parameters):
            self.tell(unparse(query))
            self.answer(query, self.result(query, None))

    def result(self, statement: ast.Statement, source: str | None) -> Result:
        # from here on, the client handles every Ctrl-C, even before the statement is sent
        with self.waiting, self.client.shield:
            self.interrupt.check()
            self.client.tells_expiry = self.output.needs_expiry(statement)
            try:
                return super().result(statement, source)
            finally:
                self.client.tells_expiry = self.output.needs_expiry()

    def query(self, select: ast.Statement, source: str | None) -> Result:
        result = self.result(select, source)
        result.rows = list(result.rows)
        for notice in result.notices:
            self.output.notice(notice)
        self._fail_in_doubt("the variable was not set")
        return result

    def _fail_in_doubt(self, outcome: str = "the statement has already run") -> None:
        if self.is_strict and (doubt := self.output.doubt) is not None:
            self.output.doubt = None
            raise errors.error(errors.WARNING, f"--strict treats this notice as an error: {doubt}", hint=outcome)

    def flight(self) -> Flight:
        # send many PUTs as one request only if no message is printed for each of them
        columnar = not (self.carry_on or self.is_strict or self.output.shows_messages)
        flight = Flight(self.text, self.interrupt, self.refusal, carry_on=self.carry_on, columnar=columnar)
        needs_checks = self.output.file_notices.prepare is not None
        flight.awaits_notices = self.is_strict or needs_checks
        flight.holds_queries = self.output.form is Format.KVQL
        return flight

    def results(self, flight: Flight) -> Iterator[tuple[int, Result | Error]]:
        results = super().results(flight)
        return results if type(self.waiting) is nullcontext else self._awaited(results)

    def _awaited(self, results: Iterator[Any]) -> Iterator[Any]:
        while True:
            with self.loading():
                found = next(results, None)
            if found is None:
                return
            yield found

    def loading(self) -> AbstractContextManager[Any]:
        """Show the progress, unless the time may pass while a pipe is silent."""
        return nullcontext() if self.text.position is None else self.waiting

    def with_files(self, statement: ast.Statement, source: str) -> AbstractContextManager[ast.Statement]:
        from kvql_shell.scripts import transfer

        return transfer.with_files(self, statement)

    def transfer(self, statement: ast.Statement, source: str) -> Result:
        from kvql_shell.scripts import transfer

        result = transfer.run(self, statement, source)
        self._fail_in_doubt()
        return result

    def skip_export(self, statement: ast.Export, message: str) -> Result:
        """Print a notice instead of running an EXPORT, and keep later statements from reading its file."""
        assert self.skipped_files is not None
        name = text_of(statement.path, Parameters.of(self.parameters), "the file name")
        self.skipped_files.add_export(self.text.beside(name))
        self.notice(Notice(message))
        return Result()

    def path_of(self, name: str) -> str:
        path = super().path_of(name)
        if self.skipped_files is not None:
            self.skipped_files.check(path)
        return path

    def source(self, statement: ast.SourceFile, run: Callable[[Text], None]) -> str:
        position, before = self.progress.position, self.client.namespace
        path = super().source(statement, run)
        self.progress.position = position
        if self.ask is not None and len(self.texts) == 1 and not self.outcome.ended:
            self.tell(f"{path} was run{place(self.client, before)}")
        return path

    # ── output ────────────────────────────────────────────────────────────────────────────────────────────────────

    def tell(self, text: str) -> None:
        """Print the message of a statement without rows, if the output has such messages."""
        if self.output.shows_messages:
            self.progress.clear()
            self.output.tell(safe(text))

    def assigned(self, name: str, value: Any) -> None:
        self.tell(f"{cell(name)} = {cell(value)}")

    def advanced(self, statements: int) -> None:
        if statements:
            self.progress.step(statements)
        else:
            self.progress.read()

    def notice(self, notice: Notice, start: int | None = None) -> None:
        self.progress.clear()
        text = self.text
        where = f"{text.name}:{text.positions.at(start).line}: " if text.name and start is not None else ""
        self.output.info(safe(f"{where}NOTICE: {notice.message}"))

    def answer(self, statement: ast.Statement | None, result: Result) -> None:
        if isinstance(statement, ast.Watch):
            self.progress.clear()
            self._show_events(statement, result)
        elif result.columns is not None or result.notices or self.output.messages:
            self.progress.clear()
            outside = self.client.transaction_state == "none"
            self.output.result(statement, result, self._watched, may_stop=outside, naming=self._naming(statement))
            self._fail_in_doubt()

    def _show_events(self, statement: ast.Watch, result: Result) -> None:
        from kvql_shell import secrets

        naming = self._naming(statement)
        if self.output.form not in (*PEOPLE, Format.MARKDOWN):
            self.output.events(result, lambda: self.interrupt.count, naming)
            return
        name = self.client.namespace if statement.namespace is None else statement.namespace.text
        with closing(secrets.WatchedNamespace(self.client, name)) as watched:
            self.output.events(result, lambda: self.interrupt.count, naming, hides=watched.is_secret)

    def _censor_syntax_error(self, error: Error, source: str) -> None:
        """Keep a statement that the server has never seen out of its error, if it may have secret values."""
        from kvql.values.differences import HIDDEN
        from kvql_shell import secrets

        if secrets.is_only_a_grant(source):
            return
        secret = None
        with suppress(Error):  # the syntax error matters more than a broken connection
            secret = secrets.namespaces(self.client)
        if secrets.may_concern(source, self.client.namespace, secret):
            error.message = f"syntax error at or near {HIDDEN}"
            error.hint = "the statement is not shown, because it may contain secret values"
            if error.facts.get("is_translated") and (meant := error.facts.get("suggestion")):
                error.hint += f"; did you mean {meant.split()[0]}?"
            error.about(is_secret=True, suggestion=None)

    def _naming(self, statement: ast.Statement | None) -> Naming | None:
        if self.ask is None:
            return None
        from kvql_shell.scripts.row_identifiers import naming_for

        return naming_for(self.client, statement)

    def _watched(self, rows: Iterable[Any]) -> Iterator[Any]:
        """Yield the rows of a result until Ctrl-C. Show the progress while they are written to a file."""
        is_quiet = type(self.waiting) is nullcontext or not self.output.out.seekable() or self.output.out.isatty()
        with nullcontext() if is_quiet else self.waiting:
            yield from self.interrupt.watch(rows)

    def report(self, error: Error, start: int, source: str) -> None:
        outcome, text = self.outcome, self.text
        outcome.code = outcome.code or exits.code(error)
        outcome.ended |= exits.code(error) == exits.CONNECTION
        self.progress.clear()
        if error.sqlstate == errors.SYNTAX and isinstance(source, str):
            self._censor_syntax_error(error, source)
        if not error.facts.get("is_secret"):
            error.hint = self._hint(error, source)
        is_censored = error.sqlstate == errors.SYNTAX and error.facts.get("is_secret")
        if (habits := self._typed_habits) is not None and not (self.interrupt.count or is_censored):
            habits.note_error(self.client, error, source)
        if text.name is None and outcome.mistake is None and error.span is not None:
            outcome.mistake = start + error.span.start
        self.output.doubt = None
        self.show(error, text.name, text.positions.at(start) if text.name is not None else None)

    def show(self, error: Error, where: str | None, first: Position | None) -> None:
        self.output.error(error, where, first)

    def _hint(self, error: Error, source: str) -> str | None:
        """Return the hint of an error, in the terms of the command line or the prompt."""
        if name := error.facts.get("variable"):
            option = f"add --set {name}=VALUE to the command, or " if self.ask is None else ""
            return f"{option}set it first with LET {name} = VALUE"
        if name := error.facts.get("key_variable"):
            value = self.parameters.get(name)
            setting = f"'{value}'" if type(value) is int else "'VALUE'"
            option = f'--set "{name}={setting}" on the command line, or ' if self.ask is None else ""
            return f"use quotes to make it a string: {option}LET {name} = {setting}"
        of_dump = self.text.reading.is_dump and not isinstance(source, Rows)
        if of_dump and error.sqlstate == errors.NOT_SUPPORTED and not self.carry_on:
            return "; ".join(
                filter(None, [error.hint, "to load the rest, remove this statement or use kvql run --continue"])
            )
        if error.sqlstate == errors.SYNTAX and error.facts.get("is_translated"):
            from kvql_shell.scripts.store_hints import fit_command

            fit_command(self.client, error, source, sees_own_writes=self._typed_habits is not None)
        if self.ask is not None and error.sqlstate == errors.SYNTAX:
            from kvql_shell.scripts.store_hints import hint

            return hint(error, source) or error.hint
        if self.ask is not None and exits.code(error) == exits.CONNECTION and error.hint:
            from kvql.transport.failures import ROLLBACK_FIRST

            return error.hint.replace(ROLLBACK_FIRST, "")  # the prompt connects again
        return error.hint


def summary(outcome: Outcome, elapsed_s: float | None = None) -> str:
    """Return the last line that a script prints, such as ``3 statements executed``."""
    done = plural(outcome.done, "statement")
    if outcome.ended and outcome.failed <= 1:
        return f"{done} executed before the script stopped"
    text = f"{done} executed"
    if outcome.failed:
        text += f", {outcome.failed} failed"
    if elapsed_s is not None and not outcome.ended:
        text += f" in {elapsed_s:.1f} s ({outcome.done / max(elapsed_s, 1e-9):,.0f}/s)"
    return text


def place(client: Client, before: str) -> str:
    """Say in which namespace a file was run. ``before`` was in use when the file began."""
    now = safe(client.namespace)
    return f" in namespace {now}" if now == before else f"; the current namespace is now {now}"


def given_parameters(options: Arguments) -> dict[str, Any]:
    """Return the parameters that the command line sets."""
    parameters = parameters_of(options.set)
    if options.set_json or options.set_file:
        from kvql_shell.scripts import given_values

        given_values.add_to(parameters, options)
    return parameters


def parameters_of(settings: Iterable[str]) -> dict[str, Any]:
    """Parse the values of the option ``--set name=value``.

    A number, true and false have their types. Anything else is text, also JSON and a number in quotes.
    """
    out: dict[str, Any] = {}
    for setting in settings:
        name, equals, word = setting.partition("=")
        if not equals or not name.isidentifier():
            raise Misuse(f"--set {setting!r} is not in the form name=value")
        if len(word) >= 2 and word[0] == word[-1] == "'":
            out[name] = word[1:-1].replace("''", "'")
        else:
            out[name] = bare_value(word) if word else ""
    return out
