"""Find the notices about a change before the user confirms it, because afterwards they come too late."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, TypeGuard

from kvql import ast
from kvql.errors import Reason
from kvql.node import Node, found
from kvql.result import Notice
from kvql_shell.scripts import side_effects
from kvql_shell.scripts.questions import COUNT, writes_in_with

if TYPE_CHECKING:
    from kvql.client import Client

_REASONS: Final = (Reason.STRING_COMPARED_WITH_NUMBER,)
_COMPARING: Final = (ast.Compare, ast.In, ast.Case, ast.JoinStep, ast.Combined)


def of_change(client: Client, statement: ast.Statement, source: str, parameters: dict[str, Any]) -> list[Notice]:
    """Try a write without changing anything, and return the notices which say that it may not do what was meant."""
    write = statement.statement if isinstance(statement, ast.Explain) else statement
    if not (isinstance(write, ast.RowWrite) or writes_in_with(write)):
        return []
    result = None
    if not _is_plain(write) or _may_surprise(getattr(write, "assignments", ())):
        result = side_effects.dry_run(client, write, source, parameters)
    # A query is much cheaper than a dry run, and also works for a change that is too large for one.
    if result is None and _is_plain(write) and (query := _as_query(write)) is not None:
        result = client.run(query, parameters or None, source=source)
        result.rows = list(result.rows)
    return [one for one in result.notices if one.reason in _REASONS or one.severity == "WARNING"] if result else []


def _is_plain(write: ast.Statement) -> TypeGuard[ast.Update | ast.Delete]:
    return isinstance(write, ast.Update | ast.Delete) and write.source is None and write.with_ is None


def _may_surprise(tree: Any) -> bool:
    return any(isinstance(node, _COMPARING) for node in found(tree, Node))


def _can_query(assignment: ast.Assignment) -> bool:
    """Return whether a new value means the same in a query, and has no effect there."""
    uses_sequence = any(call.name in ("nextval", "setval") for call in found(assignment, ast.Call))
    return assignment.loop is None and not uses_sequence and not found(assignment, ast.Each)


def _as_query(write: ast.Update | ast.Delete) -> ast.Select | None:
    """Return a query that evaluates the condition and the new values that may surprise, or None if there are none."""
    values = [one.value for one in found(write, ast.Assignment) if _may_surprise(one.value) and _can_query(one)]
    if write.where is None and not values:
        return None
    counts = [ast.Item(ast.Call("count", (value,))) for value in values]
    table = ast.Source(write.namespace, alias=write.alias, members=write.members)
    return ast.Select((COUNT, *counts), source=table, where=write.where)
