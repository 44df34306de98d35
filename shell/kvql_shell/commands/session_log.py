"""Record the statements that have taken effect at the prompt, so that ``\\save`` can write them as a script.

A statement is added when it succeeds, and removed again if its transaction or savepoint is rolled back.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.printer import unparse
from kvql_shell import secrets
from kvql_shell.commands.undo_list import UndoList, may_have_committed
from kvql_shell.interrupt import Interrupt
from kvql_shell.scripts import script

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.parser import Parsed
    from kvql.result import Result
    from kvql.scripts.in_flight import Flight
    from kvql.span import Position

_PARTLY_APPLIED: Final = "it failed, but may have made some of its changes"
UNDONE: Final = "it was undone"


@dataclass(frozen=True, slots=True)
class LoggedStatement:
    statement: ast.Statement
    text: str
    rules: str = "kvql"
    """The value of ``PRAGMA rules`` under which it ran."""
    value: Any = None
    """The value that a LET assigned."""
    problem: str | None = None
    """The reason why a script can't repeat it."""
    undo: str | None = None
    """The statement that the shell suggested to undo it."""
    namespace: str = ""
    """The namespace that was in use."""

    @classmethod
    def of(cls, statement: ast.Statement) -> LoggedStatement:
        """Return the entry for a statement that the user didn't type."""
        return cls(statement, unparse(statement))

    def as_constant(self) -> LoggedStatement:
        """Return a LET that assigns the same value without computing it again."""
        assert isinstance(self.statement, ast.Let)
        constant = self.of(ast.Let(self.statement.name, ast.Literal(self.value)))
        return replace(constant, value=self.value, namespace=self.namespace)


class SessionLog:
    """The statements of one session. Call ``observe`` before each statement, and ``add`` once it has succeeded."""

    def __init__(self, namespace: str, parameters: Mapping[str, Any]) -> None:
        self.first_namespace = namespace
        self.first_parameters = dict(parameters)
        self.committed: list[LoggedStatement] = []
        self.uncommitted: list[LoggedStatement] = []
        """The statements of the open transaction."""
        self.password_variables: set[str | int] = set()
        """The variables that were given as a password, even to a statement that failed."""
        self.has_discarded_inserts = False
        """Whether rolled-back statements may have used up numbers from sequences."""
        self.secret: set[str] = set()
        """The namespaces that were found to be secret at any time during the session."""
        self.checked = 0
        """How many of the committed statements ``secret`` covers. Later ones may have used other secret namespaces."""
        self._savepoints: list[tuple[str, int]] = []
        """The name of each savepoint, with the length that ``uncommitted`` had after it."""

    def observe(self, state: str) -> None:
        """Take the connection's transaction state. A transaction that has ended without a COMMIT was rolled back."""
        if state == "none" and self.uncommitted:
            if isinstance(self.uncommitted[0].statement, ast.SourceFile):
                # The file began the transaction, and may have committed other work before that.
                self._discard(after=1)
                self.uncommitted.append(LoggedStatement.of(ast.Rollback()))
            else:
                self._discard(after=0)
            self._end_transaction()

    def add(self, entry: LoggedStatement, state: str) -> None:
        """Record a statement. ``state`` is the transaction state after it."""
        match entry.statement:
            case ast.Rollback(savepoint=ast.Name(name)) if (position := self._find_savepoint(name)) is not None:
                del self._savepoints[position + 1 :]
                self._discard(after=self._savepoints[position][1])
                return
            case ast.Commit() if not self.uncommitted:
                return
            case ast.Rollback(savepoint=None) | ast.Watch() | ast.UseRules() | ast.Skipped():
                return
            case ast.Savepoint(ast.Name(name)):
                self._savepoints.append((name, len(self.uncommitted) + 1))
            case ast.Release(ast.Name(name)) if (position := self._find_savepoint(name)) is not None:
                del self._savepoints[position:]
        self.uncommitted.append(entry)
        if state == "none":
            self._end_transaction()

    def add_unrepeatable(self, entry: LoggedStatement, problem: str, state: str) -> None:
        """Record a statement that a script can only contain as a comment."""
        self.observe(state)
        self.add(replace(entry, problem=problem), state)

    def mark_undone(self, start: int) -> None:
        """Leave out the committed statements from this position on, except for those that only set up the session."""
        undone = self.committed[start:]
        del self.committed[start:]
        self.checked = min(self.checked, start)
        for entry in undone:
            if isinstance(entry.statement, ast.Let):
                self.committed.append(entry.as_constant())
            elif isinstance(entry.statement, ast.Use):
                self.committed.append(entry)
            elif not isinstance(entry.statement, ast.RestoreRevision):  # without it, its change counts again
                self.committed.append(replace(entry, problem=UNDONE))

    def note_secrets(self, client: Client) -> None:
        """If new statements have values, ask which namespaces are secret. The server may be down later."""
        if client.transaction_state != "none":
            return
        with suppress(errors.Error), Interrupt(client.cancel):
            if any(secrets.has_values(entry.text, entry.namespace, None) for entry in self.committed[self.checked :]):
                self.secret |= secrets.list_namespaces(client)
            self.checked = len(self.committed)

    def _find_savepoint(self, name: str) -> int | None:
        positions = [position for position, (known, _) in enumerate(self._savepoints) if known == name]
        return max(positions, default=None)

    def _discard(self, *, after: int) -> None:
        """Remove all but the first uncommitted statements. Keep the effects that a rollback doesn't revert."""
        discarded = self.uncommitted[after:]
        del self.uncommitted[after:]
        for entry in discarded:
            match entry.statement:
                case ast.Use():
                    self.uncommitted.append(entry)
                case ast.Let():
                    self.uncommitted.append(entry.as_constant())
                case ast.Export():
                    self.uncommitted.append(replace(entry, problem="its transaction was rolled back"))
                case ast.Insert() | ast.Merge() | ast.Import() | ast.SourceFile():
                    self.has_discarded_inserts = True

    def _end_transaction(self) -> None:
        self.committed += self.uncommitted
        self.uncommitted = []
        self._savepoints = []


class LoggingRunner(script.Runner):
    """Runs an entry at the prompt, and adds its statements to ``log`` and its changes to ``undo_list``. A file is
    logged as a single SOURCE."""

    log: SessionLog
    undo_list: UndoList
    _has_kept_file = False
    """Whether the user has declined to let the current EXPORT replace a file."""

    def run(self, text: script.Text, start: Position | None = None) -> script.Outcome:
        self.log.observe(self.client.transaction_state)
        if text.name is None:
            outcome = super().run(text, start)
            if not outcome.ended:  # after a lost connection, asking would only delay the prompt
                self.log.note_secrets(self.client)
            return outcome
        entry = LoggedStatement.of(ast.SourceFile(ast.Literal(text.name)))
        with self._recording(entry):
            outcome = super().run(text, start)
        self._log_file(entry, done_before=0)
        return outcome

    def _recording(self, entry: LoggedStatement) -> AbstractContextManager[None]:
        return self.undo_list.recording(entry.statement, entry.text, len(self.log.committed))

    def refusal(self, statement: ast.Statement) -> errors.Error | None:
        self.undo_list.note_statement(statement)
        return super().refusal(statement)

    def answer(self, statement: ast.Statement | None, result: Result) -> None:
        if self.text.name is None and result.committed and result.columns is None:
            with self.waiting:
                self.undo_list.look_up(result.committed)
        try:
            super().answer(statement, result)
        finally:
            self.undo_list.note_result(result)

    def execute(self, statement: ast.Statement, start: int, source: str) -> None:
        if isinstance(statement, ast.CreateUser | ast.AlterUser) and isinstance(statement.password, ast.Param):
            self.log.password_variables.add(statement.password.name)
        if self.text.name is not None:
            super().execute(statement, start, source)
            return
        self.log.observe(self.client.transaction_state)
        entry = LoggedStatement(statement, source, self.text.reading.rules, namespace=self.client.namespace)
        done_before = self.outcome.done
        undo_before = self.undo
        self._has_kept_file = False
        try:
            with self._recording(entry):
                super().execute(statement, start, source)
        except errors.Error as error:
            if may_have_committed(statement, error):
                self.log.add_unrepeatable(entry, _PARTLY_APPLIED, self.client.transaction_state)
            raise
        if self.undo != undo_before:
            entry = replace(entry, undo=self.undo)
        if isinstance(statement, ast.Let):
            entry = replace(entry, value=self.parameters[statement.name.text])
        if isinstance(statement, ast.SourceFile):
            self._log_file(entry, done_before)
        elif not self._has_kept_file:
            self.log.add(entry, self.client.transaction_state)

    def transfer(self, statement: ast.Statement, source: str) -> Result:
        result = super().transfer(statement, source)
        self._has_kept_file = isinstance(statement, ast.Export) and result.row_count < 0
        return result

    def _log_file(self, entry: LoggedStatement, done_before: int) -> None:
        if not self.is_over:
            self.log.add(entry, self.client.transaction_state)
        elif self.outcome.done > done_before:
            self.log.add_unrepeatable(entry, _PARTLY_APPLIED, self.client.transaction_state)

    def _copy(self, rows: Iterator[Parsed], flight: Flight | None = None) -> None:
        entry = LoggedStatement(ast.CopyStream("", is_from=True), "COPY … FROM stdin")
        with self._recording(entry) if self.text.name is None else nullcontext():
            super()._copy(rows, flight)
        if self.text.name is None:
            self.log.add_unrepeatable(entry, "its rows were not recorded", self.client.transaction_state)
