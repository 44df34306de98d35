"""The command ``kvql migrate``: print what ``kvql.migrations`` does, and run its scripts as ``kvql run`` does."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.files.skipped import SkippedFiles
from kvql.language.names import counted
from kvql.migrations import scripts
from kvql.migrations.migrator import Migrator, State
from kvql.migrations.scripts import Migration
from kvql.result import Result, ResultColumn
from kvql.scripts.given_names import GivenNames
from kvql.span import Position
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.exits import Misuse
from kvql_shell.render.terminal_text import safe
from kvql_shell.scripts import preview, script

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql_shell.arguments import Arguments

_STATUS: Final = tuple(map(ResultColumn, State._fields))
_UNCHANGED: Final = "nothing was changed"


def find(options: Arguments, output: Output) -> list[Migration]:
    """Return the scripts of the folder, and print a notice for each file that is left out."""
    applies = not (options.undo or options.status)
    try:
        found = scripts.find(
            options.files[0], takes_sql=options.sql, sql_option="--sql", applies=applies, may_be_empty=options.undo
        )
    except Error as e:
        usage = "usage: kvql migrate FOLDER TARGET" if e.facts.get("subject") == options.files[0] else ""
        raise Misuse("; ".join(filter(None, [e.message, e.hint or usage]))) from None
    for notice in found.notices:
        output.notice(notice)
    if options.strict and output.doubt is not None:
        message = f"--strict treats this notice as an error: {output.doubt}"
        raise errors.error(errors.WARNING, message, hint="no script was run")
    return found.migrations


class _Runner(script.Runner):
    """Keeps its error instead of printing it, because another program may have applied the script meanwhile."""

    failure: Error | None = None
    is_dry = False

    def refusal(self, statement: ast.Statement) -> Error | None:
        return scripts.refusal(statement) or super().refusal(statement)

    def show(self, error: Error, where: str | None, first: Position | None) -> None:
        error.file = where
        error.first = first
        self.failure = self.failure or error

    def transfer(self, statement: ast.Statement, source: str) -> Result:
        if self.is_dry and isinstance(statement, ast.Export):
            return self.skip_export(statement, "EXPORT is skipped in a dry run")
        return super().transfer(statement, source)


class _PreviewRunner(_Runner, preview.PreviewRunner):
    """Runs a migration in a preview."""


class Command:
    """One call of ``kvql migrate``."""

    def __init__(self, client: Client, migrations: Sequence[Migration], options: Arguments, output: Output) -> None:
        self._client = client
        self._options = options
        self._output = output
        self._parameters: dict[str, Any] = script.given_parameters(options)
        self._given_names = GivenNames(self._parameters)
        self._skipped_files = SkippedFiles() if options.preview or options.dry_run else None
        self._outcome = ""
        """The line after the error of --undo."""
        self._migrator = Migrator(client, migrations, options.table, self._run)

    def run(self) -> int:
        """Do what the options ask for, and return the exit code."""
        options = self._options
        try:
            if options.status:
                return self._status()
            if options.undo:
                self._undo()
            elif options.baseline is not None:
                self._baseline(options.baseline)
            elif options.accept is not None:
                self._print(f"accepted {self._migrator.accept(options.accept).name}")
            elif code := self._check():
                return code
            elif options.preview:
                self._preview()
            elif options.dry_run:
                self._dry_run()
            else:
                self._apply()
        except Error as e:
            return self._report(e)
        return exits.FINE

    def _status(self) -> int:
        states = self._migrator.states()
        self._output.result(None, Result(_STATUS, [tuple(one) for one in states]))
        return exits.FAILED if any(one.status == "changed" for one in states) else exits.FINE

    def _check(self) -> int:
        """Print the reasons not to begin, and notices about gaps."""
        self._migrator.check_names(self._given_names)
        code = exits.FINE
        for error in self._migrator.mistakes():
            self._output.error(error, error.file, error.first)
            code = code or exits.code(error)
        for notice in self._migrator.gaps():
            self._output.notice(notice)
        return code

    def _apply(self) -> None:
        applied = 0
        for one in self._migrator.apply():
            applied += 1
            self._print(f"applied {one.name}")
            self._output.info(f"{one.name} was committed as revision {self._client.last_revision}")
        self._output.info(f"{counted(applied, 'script')} applied" if applied else "nothing to apply")

    def _undo(self) -> None:
        is_preview = self._options.preview
        is_dry = self._options.dry_run or is_preview
        try:
            undone = self._migrator.undo(is_dry=is_dry, around=self._previewing if is_preview else nullcontext)
        except Error as e:
            self._outcome = "check --status before you retry" if e.sqlstate == errors.OUTCOME_UNKNOWN else _UNCHANGED
            raise
        for notice in undone.notices:
            self._output.notice(notice)
        tell = self._output.info if is_preview else self._print  # in a preview, standard output has the diff
        tell(f"{'would undo' if is_dry else 'undone'} {undone.name}")
        done = f"revision {self._client.last_revision} reverted revision {undone.revision}; the script is pending again"
        self._output.info(_UNCHANGED if is_dry else done)

    def _dry_run(self) -> None:
        pending = self._migrator.dry_run()
        for one in pending:
            self._print(f"would apply {one.name}")
        self._output.info(_UNCHANGED if pending else "nothing to apply")

    def _preview(self) -> None:
        commits = len(self._migrator.pending())
        pending = self._migrator.dry_run(around=lambda: self._previewing(commits))
        for one in pending:
            self._output.info(f"would apply {one.name}")
        self._output.info(_UNCHANGED if pending else "nothing to apply")

    @contextmanager
    def _previewing(self, commits: int = 1) -> Iterator[None]:
        """Make the open transaction a preview, and print its changes, apart from the records of the migrations."""
        preview.start(self._client)
        yield
        preview.print_changes(self._client, self._output, hidden=self._options.table, commits=commits)

    def _baseline(self, version: int) -> None:
        recorded = self._migrator.baseline(version)
        for one in recorded:
            self._print(f"recorded {one.name}")
        self._output.info(f"{counted(len(recorded), 'script')} recorded; nothing was run")

    def _run(self, one: Migration) -> None:
        options = self._options
        kind = _PreviewRunner if options.preview else _Runner
        runner = kind(
            self._client, self._output, dict(self._parameters), folders=options.folders, is_strict=options.strict
        )
        runner.given_names = self._given_names  # a later script may use a name
        runner.skipped_files = self._skipped_files  # a later script may read a file
        runner.is_dry = options.dry_run
        runner.show_waiting()
        outcome = runner.run(one.text())
        if outcome.code == exits.INTERRUPTED:
            raise KeyboardInterrupt
        if runner.failure is not None:
            raise runner.failure

    def _report(self, error: Error) -> int:
        self._output.error(error, error.file, error.first)
        one = self._migrator.running
        if one is not None and error.sqlstate == errors.OUTCOME_UNKNOWN:
            self._output.info(f"{one.name} may have been applied; it is safe to run the same command again")
        elif one is not None:
            self._output.info(f"{one.name} was not applied, and none of its changes were kept")
        elif self._outcome:
            self._output.info(self._outcome)
        return exits.code(error)

    def _print(self, line: str) -> None:
        self._output.out.write(safe(line) + "\n")
        self._output.out.flush()
