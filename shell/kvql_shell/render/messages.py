"""The lines that the shell prints after a statement, such as ``1 pair updated``.

The words for each command are in ``kvql.protocol.commands``.
"""

from __future__ import annotations

from typing import Final

from kvql import ast
from kvql.changes import described
from kvql.errors import Reason
from kvql.language.names import counted
from kvql.protocol.commands import COMMANDS
from kvql.result import Result
from kvql_shell.render import plural
from kvql_shell.render.terminal_text import safe

_DONE: Final = {name: words for command in COMMANDS.values() for name, words in command.statements.items()}
_SKIPPABLE: Final = frozenset(
    {ast.CreateNamespace, ast.DropNamespace, ast.GrantRole, ast.Begin, ast.Commit, ast.Rollback}
    | {ast.CreateIndex, ast.DropIndex, ast.DropUser, ast.DropRole}
)
"""Statements that print no message if the server has sent a notice.

For example, CREATE NAMESPACE IF NOT EXISTS may have created nothing, and the notice explains that.
"""
_NAMED: Final = ("name", "namespace", "user", "role", "session")
"""The fields of syntax trees that can contain the name shown in a message, such as the name of a new user."""
_CHANGES: Final[dict[type, str]] = {
    ast.DeleteKeys: " deleted",
    ast.Delete: " deleted",
    ast.Insert: " inserted",
    ast.Update: " updated",
}


def message(statement: ast.Statement, result: Result, *, separators: bool = False) -> str | None:
    """Return the message for a statement without rows, or None if the server's notices already say enough.

    With ``separators``, large numbers are written as ``1,234,567``.
    """
    # the other notices of CREATE TABLE AS are about its rows
    has_query = isinstance(statement, ast.CreateNamespace) and statement.select is not None
    notices = [one for one in result.notices if not has_query or one.reason == Reason.SKIPPED]
    if type(statement) in _SKIPPABLE and notices:
        return None
    if isinstance(statement, ast.Rollback) and statement.savepoint is not None:
        return "rolled back to the savepoint"
    count = counted if separators else plural
    if isinstance(statement, ast.PurgeRows) and statement.history:
        return f"earlier values of {count(result.row_count, noun(statement, result))} erased"
    batches = " in " + count(result.completed, "commit") if result.completed else ""
    named = next((node for field in _NAMED if isinstance(node := getattr(statement, field, None), ast.Name)), None)
    return _DONE[type(statement).__name__].format(
        pairs=count(result.row_count, noun(statement, result)),
        kind=_kind(statement, result),
        name=safe(result.namespace or ("" if named is None else named.text)),
        granted="revoked" if getattr(statement, "revoke", False) else "granted",
    ) + (batches if isinstance(statement, ast.Update | ast.Delete | ast.Restore) else "")


def _kind(statement: ast.Statement, result: Result) -> str:
    if isinstance(statement, ast.CreateNamespace) and statement.queue:
        return "queue"
    return "table" if _is_of_tables(statement, result) else "namespace"


def noun(statement: ast.Statement | None, result: Result) -> str:
    """Return the word for one of the things that a statement has written."""
    if isinstance(statement, ast.Push):
        return "item"
    if getattr(statement, "members", False):
        return "member"
    return "row" if _is_of_tables(statement, result) else "pair"


def _is_of_tables(statement: ast.Statement | None, result: Result) -> bool:
    match statement:
        case ast.CreateNamespace():
            return statement.table or bool(statement.fields)
        case ast.DropNamespace():
            return statement.table
        case ast.DeleteKeys():  # its cascades are counted
            return result.of_tables
        case ast.Alter():  # only changes of columns are counted
            return True
    # the short forms name keys, also in a table
    return result.of_tables and not isinstance(statement, ast.ShortWrite)


def changes(statement: ast.Statement | None, result: Result) -> str | None:
    """Return the line with the changes in each table, or None if the message or the footer has counted them all."""
    if not result.changes or isinstance(statement, ast.DryRun | ast.CreateNamespace | ast.AlterNamespace):
        return None
    if isinstance(statement, ast.Alter):
        is_shown = any(one.action in ("SET_TYPE", "DROP_COLUMN") for one in statement.actions)
    elif isinstance(statement, ast.Explain):
        is_shown = len(result.changes) > 1
    else:
        is_shown = (
            isinstance(statement, ast.Select) or len(result.changes) > 1 or result.changes[0].total > result.row_count
        )
    return f"changed {noun(statement, result)}s: {safe(described(result.changes))}" if is_shown else None


def footer(statement: ast.Statement | None) -> str:
    """Return the last line under the rows of a result, such as ``{rows} deleted``.

    The caller replaces ``{rows}`` by their number.
    """
    return "{rows}" + _CHANGES.get(type(statement), "")
