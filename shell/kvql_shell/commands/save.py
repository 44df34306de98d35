"""The command ``\\save FILE``: write the session's statements as a script that gives the same result.

An open transaction and WATCH are left out. A change is commented out if it was reverted with ``undo``, or straight away
with the suggested RESTORE REVISION. After any other undo, the script still contains the mistake. Generated IDs and
functions such as ``now()`` can give other values when the script runs.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from kvql import ast
from kvql.errors import Error
from kvql.files.destination import Destination
from kvql.files.host import Host
from kvql.language.names import counted, exact, is_metadata, short
from kvql.node import Node, found
from kvql.printer import unparse
from kvql.values.differences import HIDDEN
from kvql_shell import secrets
from kvql_shell.commands.session_log import LoggedStatement, SessionLog
from kvql_shell.exits import Misuse
from kvql_shell.render.terminal_text import safe
from kvql_shell.scripts.transfer import script_folder

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql_shell.display.output import Output
    from kvql_shell.session import Session

_HIDDEN: Final = ast.Literal("***")
_HAS_PASSWORD: Final = "it contains a password"
_HAS_SECRET: Final = "it may contain values of a secret namespace"
_NAMES_HISTORY: Final = (
    "it refers to this store's revisions or sessions, which would mean something else in another store"
)
_UNDONE: Final = "it was undone"
_READS_UNDONE: Final = "it ran between a change and its undo"
_QUERIES: Final = (ast.Select, ast.Get, ast.Describe, ast.ShowDiff, ast.ShowHistory)
_WRITES: Final = (ast.Insert, ast.Update, ast.Delete, ast.Merge)
_HISTORY_COLUMNS: Final = frozenset({"revision", "session"})
_HISTORY_FUNCTIONS: Final = frozenset(
    {"affected_by", "same_call", "undone", "partly_undone", "unreviewed", "pg_cancel_backend", "pg_terminate_backend"}
)


def save(log: SessionLog, session: Session, output: Output, path: str) -> None:
    """Write the script, and warn about anything that it can't repeat. A failed write leaves the old file intact."""
    client = session.client
    log.observe(client.transaction_state)
    setup = list(_setup(log, session))
    entries = [*setup, *_mark_undone(log.committed)]
    secret = log.secret | {name for entry in entries for name in secrets.made_secret(entry.text)}
    checked = len(setup) + log.checked
    with suppress(Error):  # you must be able to save your work while the server is down
        secret |= secrets.namespaces(client)
        checked = len(entries)
    with_secrets = [(entry, secret if position < checked else None) for position, entry in enumerate(entries)]
    script = _Script(path, _password_variables(log), _secret_variables(with_secrets))
    for entry, known in with_secrets:
        script.add(entry, known)
    destination = Destination(Host(client), ast.Literal(path))
    # newline="" keeps the line breaks inside strings as they are
    with destination.draft(is_text=True) as draft, open(draft, "w", encoding="utf-8", newline="") as file:
        file.writelines(line + "\n" for line in script.lines)
    for warning in script.warnings:
        output.warning(safe(warning))
    if log.uncommitted:
        output.warning("the open transaction was left out; to include it, run COMMIT and save again")
    has_undone_inserts = any(
        entry.problem == _UNDONE and entry.statement.find(ast.Insert, ast.Merge, ast.Import) for entry in entries
    )
    if (log.has_discarded_inserts or has_undone_inserts) and _has_sequences(client):
        output.warning("rolled-back statements may have used up sequence numbers, so the script may generate other IDs")
    target = "" if session.file is None else f"; run it with -f, using {session.file.path} as the target"
    output.tell(safe(f"{counted(script.count, 'statement')} saved to {path}{target}"))


def _setup(log: SessionLog, session: Session) -> Iterator[LoggedStatement]:
    """Yield statements for the namespace and the variables that the command line has set."""
    if session.file is None and log.first_namespace not in ("", "main"):
        yield LoggedStatement.of(ast.Use(ast.Name(log.first_namespace)))
    used = {parameter.name for entry in log.committed for parameter in found(entry.statement, ast.Param)}
    for name, value in log.first_parameters.items():
        if name in used:
            yield LoggedStatement.of(ast.Let(ast.Name(name), ast.Literal(value), is_default=True))


def _mark_undone(entries: Sequence[LoggedStatement]) -> list[LoggedStatement]:
    """Set ``problem`` on each change that was undone before anything could depend on it, and on its undo.

    The entries are read backwards, so that an undo that was itself undone doesn't count.
    """
    marked = list(entries)
    undos: list[int] = []  # the positions of the undos whose changes haven't been reached yet
    for position, entry in reversed(list(enumerate(entries))):
        statement = entry.statement
        is_undone = bool(undos) and entry.undo == f"{unparse(entries[undos[-1]].statement)};"
        if is_undone and not isinstance(statement, ast.Commit | ast.SourceFile):
            undo = undos.pop()
            marked[position] = replace(entry, problem=_UNDONE)
            marked[undo] = replace(entries[undo], problem=_NAMES_HISTORY)
            for between in range(position + 1, undo):  # a query may use a column that the change added
                marked[between] = replace(marked[between], problem=marked[between].problem or _READS_UNDONE)
        elif isinstance(statement, ast.RestoreRevision):
            undos.append(position)
        elif not isinstance(statement, _QUERIES) or statement.find(*_WRITES) is not None:
            undos.clear()
    return marked


def _has_sequences(client: Client) -> bool:
    try:
        return bool(list(client.run("SELECT 1 FROM pg_catalog.pg_sequences LIMIT 1").rows))
    except Error:  # for example in a failed transaction
        return True


def _password_variables(log: SessionLog) -> set[str | int]:
    """Return the variables that were used as a password, or to compute one."""
    names = set(log.password_variables)
    for entry in reversed(log.committed):
        if _without_password(entry.statement, names) is not None:
            names.update(parameter.name for parameter in found(entry.statement, ast.Param))
    return names


def _secret_variables(entries: Sequence[tuple[LoggedStatement, set[str] | None]]) -> set[str | int]:
    """Return the variables that were used as a value in a secret namespace, or to compute one."""
    names: set[str | int] = set()
    for entry, secret in reversed(entries):
        statement = entry.statement
        is_assignment = isinstance(statement, ast.Let) and statement.name.text in names
        if is_assignment or secrets.may_concern(entry.text, entry.namespace, secret):
            names |= secrets.value_variables(statement)
    return names


def _without_password(statement: ast.Statement, variables: set[str | int]) -> ast.Statement | None:
    """Return the statement with its password hidden, or None if it has no password."""
    if isinstance(statement, ast.CreateUser | ast.AlterUser) and statement.password is not None:
        return statement.replace(password=_HIDDEN)
    if isinstance(statement, ast.Let) and statement.name.text in variables:
        return statement.replace(value=_HIDDEN)
    return None


def _names_history(statement: ast.Statement) -> bool:
    """Return whether a statement identifies a revision, an earlier state or a session."""
    selects_commits = statement.find(ast.ShowHistory, ast.ShowDiff, ast.RestoreRevision) is not None
    for node in statement.walk():
        match node:
            case ast.AsOf() | ast.CancelSession() | ast.AcceptChanges():
                return True
            case ast.RestoreRevision(first=first) | ast.ShowDiff(first=first) if first is not None:
                return True
            case ast.Call(name) if name in _HISTORY_FUNCTIONS:
                return True
            case ast.Compare() | ast.Between() | ast.In() | ast.Like() | ast.Quantified():
                columns = [one.parts for one in found(node, ast.Column) if selects_commits or is_metadata(one.parts)]
                if any(exact(parts[-1]).lower() in _HISTORY_COLUMNS for parts in columns):
                    return True
    return False


class _Script:
    """Collects the lines of a script that will be saved at ``path``."""

    def __init__(self, path: str, password_variables: set[str | int], secret_variables: set[str | int]) -> None:
        self.lines: list[str] = []
        self.warnings: list[str] = []
        self.count = 0
        self._folder = script_folder(path)
        self._path = path
        self._password_variables = password_variables
        self._secret_variables = secret_variables
        self._rules = "kvql"

    def add(self, entry: LoggedStatement, secret: set[str] | None) -> None:
        """Add a statement. ``secret`` names the secret namespaces, or is None if they are unknown."""
        statement = entry.statement
        if (hidden := _without_password(statement, self._password_variables)) is not None:
            self._comment_out(unparse(hidden), _HAS_PASSWORD)
        elif isinstance(statement, ast.Let) and statement.name.text in self._secret_variables:
            self._comment_out(f"LET {statement.name.text} = {HIDDEN}", _HAS_SECRET)
        elif secrets.has_values(entry.text, entry.namespace, secret):
            lines = secrets.without_values(entry.text).splitlines()
            self._comment_out("\n".join([line.removeprefix("-- ") for line in lines]), _HAS_SECRET)
        elif entry.problem is not None:
            self._comment_out(entry.text, entry.problem)
        elif _names_history(statement):
            self._comment_out(entry.text, _NAMES_HISTORY)
            if isinstance(statement, ast.Let):  # later statements need the variable
                self.add(entry.as_constant(), secret)
            elif isinstance(statement, ast.Restore | ast.RestoreRevision | ast.RestoreNamespace):
                self._warn("the script may repeat changes that you undid; remove those statements before you run it")
        else:
            moved = statement.transform(self._relative_to_script)
            self._append(entry if moved == statement else LoggedStatement.of(moved))

    def _append(self, entry: LoggedStatement) -> None:
        if entry.rules != self._rules:
            self._rules = entry.rules
            self.lines.append(f"{unparse(ast.UseRules(entry.rules))};")
        self.lines.append(f"{entry.text};")
        self.count += 1

    def _comment_out(self, text: str, reason: str) -> None:
        self.lines.append(f"-- Skipped because {reason}:")
        self.lines += [f"-- {line}" for line in f"{text};".splitlines()]
        self.warnings.append(f"{short(' '.join(text.split()))} was commented out, because {reason}")

    def _relative_to_script(self, node: Node) -> Node:
        """Adjust the path in a node. At the prompt it was relative to the working directory, not to the script."""
        if not isinstance(node, ast.File | ast.Import | ast.Export | ast.SourceFile):
            return node
        folder = os.path.realpath(self._folder.path)
        is_moved = folder != os.path.realpath(os.curdir)
        if isinstance(node.path, ast.Param):
            if is_moved:
                self._warn(f"in the script, the path in {unparse(node.path)} is relative to {self._folder.path}")
            return node
        path = os.path.expanduser(str(node.path.value))
        if isinstance(node, ast.SourceFile):
            self._check_is_other_file(path)
        else:
            self._check_access(path, writes=isinstance(node, ast.Export))
        if os.path.isabs(path) or not is_moved:
            return node
        return node.replace(path=ast.Literal(os.path.relpath(path, folder)))

    def _check_is_other_file(self, path: str) -> None:
        if os.path.realpath(path) == os.path.realpath(self._path):
            raise Misuse(f"cannot overwrite {path}, because the saved script would run it; choose another file name")

    def _check_access(self, path: str, *, writes: bool) -> None:
        try:
            self._folder.check(path, path, writes=writes)
        except Error as error:
            self._warn(f"{error.message}; {error.hint}")

    def _warn(self, warning: str) -> None:
        if warning not in self.warnings:
            self.warnings.append(warning)
