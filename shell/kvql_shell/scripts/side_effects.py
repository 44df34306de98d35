"""Find what the text of a statement does not show: cascades, replaced rows, converted values, and a lack of undo."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.changes import Changes
from kvql.compiler.statements import Prepared
from kvql.node import changed
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb

if TYPE_CHECKING:
    from kvql.client import Client

_OF_DRY_RUN: Final = ("0A", "53", "54")
"""The classes of errors that may affect only the trial: an unsupported statement, or a limit that BATCHES avoids."""
_ACTIONS: Final = ("CASCADE", "SET NULL", "SET DEFAULT")


def converts(statement: ast.Statement | None) -> bool:
    """Return whether a statement gives a column another type."""
    return isinstance(statement, ast.Alter) and any(one.action == "SET_TYPE" for one in statement.actions)


def replaces(statement: ast.Statement | None) -> bool:
    return isinstance(statement, ast.Insert) and statement.resolution == "REPLACE"


def may_cascade(client: Client, table: ast.Name) -> bool:
    """Return whether a foreign key with an action references a table."""
    try:
        rows = list(client.run(ast.Describe(table)).rows)
    except errors.Error as e:
        if e.sqlstate == errors.CANCELLED:
            raise
        return False  # the statement creates the namespace, or reports the error itself
    return any(kind == "referenced by" and action in text for kind, _, text in rows for action in _ACTIONS)


def why_final(client: Client, table: str, pairs: int) -> str | None:
    """Return the reason why a change of so many pairs cannot be undone, if there is one."""
    if client.foreign is not None:
        return "Redis keeps no history"
    asked: Any = Prepared(lambda: pb.Request(describe=pb.DescribeCommand(namespace=table, history_room=True)))
    try:
        rooms = [int(row[2]) for row in client.run(asked).rows if row[:2] == ("history", "room")]
    except errors.Error as e:
        if e.sqlstate == errors.CANCELLED:
            raise
        return None  # the open transaction has created the table
    if rooms == [0]:
        return f"{table} keeps no history"
    return f"the change is too large for the history of {table}" if rooms and pairs > rooms[0] else None


def tried(client: Client, write: Any, source: str, parameters: dict[str, Any]) -> Changes | None:
    """Return the changes that DRY RUN counts, or None if it cannot count them. Raise the errors of the statement."""
    result = dry_run(client, write, source, parameters)
    return None if result is None else result.changes


def check_update(client: Client, update: ast.Update, source: str, parameters: dict[str, Any]) -> None:
    """Raise the errors that planning an UPDATE finds, such as a column that can't be set. Call this outside of a
    transaction, because an error that is ignored here would still abort it."""
    try:
        list(client.run(ast.Explain(changed(update, batch_size=None)), parameters or None, source=source).rows)
    except errors.Error as e:
        if not e.sqlstate.startswith(_OF_DRY_RUN):
            raise


def dry_run(client: Client, write: Any, source: str, parameters: dict[str, Any]) -> Result | None:
    """Return the result of DRY RUN without its rows, or None if the write can't be tried. Raise the write's errors."""
    plain = {name: value for name, value in (("batch_size", None), ("returning", ())) if hasattr(write, name)}
    is_inside = client.transaction_state == "open"
    if is_inside:
        client.run("SAVEPOINT kvql_trial")
    result: Result | None
    try:
        result = client.run(ast.DryRun(changed(write, **plain)), parameters or None, source=source)
        result.row_count = sum(1 for _ in result.rows)  # the counts and notices arrive after the last row
    except errors.Error as e:
        if not e.sqlstate.startswith(_OF_DRY_RUN):
            raise
        if is_inside:
            client.run("ROLLBACK TO kvql_trial")
        result = None
    if is_inside:
        client.run("RELEASE kvql_trial")
    return result
