"""Decide whether an error from the empty trial store would also occur in the real store, whatever its contents."""

from __future__ import annotations

from typing import Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.node import Node, found
from kvql.v1 import kvql_pb2 as pb
from kvql_shell.script_check.mentions import has_row_type

_OF_STATEMENTS: Final = ("42", "22", "0A", "2B", "3F", errors.NOT_NULL, errors.CHECK_VIOLATION)
"""The codes and classes of errors that depend neither on other rows, nor on limits or the session."""
_OF_VALUES: Final = ("22", "23", errors.TYPE_MISMATCH, errors.UNKNOWN_FUNCTION)
_OF_FORM: Final = (errors.DUPLICATE_COLUMN, errors.DUPLICATE_ALIAS, errors.INVALID_RECURSION, errors.WINDOWING)


def is_certain(error: Error, nodes: list[Node], *, knows_tables: bool, knows_values: bool) -> bool:
    """Return whether a statement with these nodes fails in every store.

    ``knows_tables`` is false if some table was a stand-in, and ``knows_values`` if some value was.
    """
    code = error.sqlstate
    if not code.startswith(_OF_STATEMENTS) or code == errors.PERMISSION_DENIED:
        return False
    if not knows_values and code.startswith(_OF_VALUES):
        return False
    if knows_tables:
        return True
    if code in (errors.GROUPING, errors.WINDOWING) and _is_behind_alias(error, nodes):
        return False
    if code in _OF_FORM:
        return True
    match code:
        case errors.GROUPING:  # if GROUP BY has the primary key, the other columns may be missing there
            is_grouped = any(isinstance(node, ast.Select) and node.group_by for node in nodes)
            places = [node.span for node in nodes if isinstance(node, ast.Call | ast.Literal)]
            return not is_grouped or error.span in places
        case errors.SYNTAX:
            return not any(map(_needs_width, nodes))
        case errors.INVALID_REFERENCE:  # ON CONFLICT needs a unique constraint
            return not any(_needs_width(node) or isinstance(node, ast.OnConflict) for node in nodes)
        case errors.UNKNOWN_FUNCTION:
            return error.span is not None and not any(_is_column_at(node, error) for node in nodes)
        case errors.NOT_SUPPORTED:
            return not any(isinstance(node, ast.Constraint | ast.FieldDef | ast.CreateIndex) for node in nodes)
    return False


def breaks_options(error: Error, nodes: list[Node]) -> bool:
    """Return whether a namespace has refused a key or a value that stands in the statement."""
    is_computed = any(isinstance(node, ast.Call | ast.Column | ast.Select) for node in nodes)
    parts = (pb.PART_KEY,) if is_computed else (pb.PART_KEY, pb.PART_VALUE)
    return error.sqlstate == errors.INVALID and error.part in parts


def _is_behind_alias(error: Error, nodes: list[Node]) -> bool:
    """Return whether the error is about an item of SELECT whose alias is used. A column of that name would hide it."""
    bare = {node.parts[0].lower() for node in nodes if isinstance(node, ast.Column)}
    return any(
        item.alias.text.lower() in bare and error.span in [one.span for one in found(item, Node)]
        for item in nodes
        if isinstance(item, ast.Item) and item.alias is not None
    )


def _needs_width(node: Node) -> bool:
    """Return whether the number of a table's columns decides if a node is correct."""
    match node:
        case ast.Select(source=ast.Combined() | ast.Values()):
            return False
        case ast.Select(items=items) | ast.Update(returning=items) | ast.Delete(returning=items):
            return _has_star(items)
        case ast.Insert():
            return not node.columns or _has_star(node.returning)
        case ast.Merge():
            return _has_star(node.returning) or any(one.values and not one.columns for one in node.clauses)
    return has_row_type(node)


def _has_star(items: tuple[ast.Item, ...]) -> bool:
    return any(isinstance(item.expression, ast.Star) for item in items)


def _is_column_at(node: Node, error: Error) -> bool:
    if not isinstance(node, ast.Column | ast.Star):
        return False
    return node.span is None or error.span is None or error.span.start <= node.span.start < error.span.end
