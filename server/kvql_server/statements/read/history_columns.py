"""The columns of SHOW HISTORY and SHOW DIFF."""

from __future__ import annotations

from typing import Final

from kvql import ast
from kvql.node import Node, found
from kvql.result import ResultColumn
from kvql.values import Type, differences
from kvql_server.catalog.records import Field

COLUMNS: Final = (
    ResultColumn("revision", Type.INTEGER), ResultColumn("time", Type.TIMESTAMP), ResultColumn("user", Type.TEXT),
    ResultColumn("changes", Type.JSON), ResultColumn("comment", Type.TEXT), ResultColumn("statements", Type.TEXT),
)  # fmt: skip
OF_DIFF: Final = tuple(
    [ResultColumn(name, None if name.endswith("_value") else Type.TEXT) for name in differences.COLUMNS]
)
ORIGIN: Final = ("application", "session", "system_user")
TOTALS: Final = ("inserted", "updated", "deleted", "expired")
FIELDS: Final = (
    Field("revision", "bigint"), Field("time", "timestamptz"), Field("user", "text"), Field("changes", "jsonb"),
    Field("comment", "text"), Field("statements", "text"), *[Field(name, "text") for name in ORIGIN],
    *[Field(name, "bigint") for name in TOTALS],
)  # fmt: skip
"""The names that WHERE can use: the columns, and the sums of the counts of all tables."""
ERASED: Final = Field("erased", "bigint")
"""One more sum. Unlike the others, it is hidden by a column of the primary key with this name."""
KEY: Final = Field("key", "text")
"""WHERE can also use each key that a commit has changed, and with OF the columns of the primary key."""
_ONE: Final = (ast.Item(ast.Literal(1)),)


def columns(*, verbose: bool) -> tuple[ResultColumn, ...]:
    return (*COLUMNS, *[ResultColumn(name, Type.TEXT) for name in ORIGIN]) if verbose else COLUMNS


def as_select(statement: ast.ShowHistory, primary_key: tuple[str, ...]) -> ast.Select:
    """Return a query with the same condition, whose plan shows the types of the parameters. ``primary_key`` is that
    of the table after OF."""
    hides_erased = ERASED.name in map(str.lower, primary_key)
    fields = (*FIELDS, KEY) if hides_erased else (*FIELDS, ERASED, KEY)
    where = None if statement.where is None else statement.where.transform(_without_commit_functions)
    query = ast.Select(_ONE, source=_row_of(fields), where=where)
    own = {field.name for field in fields}
    if statement.namespace is None or all(column.parts[0].lower() in own for column in found(query, ast.Column)):
        return query
    return ast.Select(_ONE, source=ast.Source(statement.namespace), where=ast.Exists(query))  # for its primary key


def _without_commit_functions(node: Node) -> Node:
    """Replace a call that a query can't make by a condition whose operands have the same types."""
    from kvql_server.sql.functions.history import STATE_FUNCTIONS  # only a few statements need this module

    if isinstance(node, ast.Call) and node.name in ("affected_by", "same_call") and node.arguments:
        return ast.In(ast.Column(("revision",)), node.arguments)
    if isinstance(node, ast.Call) and node.name in STATE_FUNCTIONS and not node.arguments:
        return ast.Literal(True)
    return node


def _row_of(fields: tuple[Field, ...]) -> ast.Derived:
    items = [ast.Item(ast.Cast(ast.Literal(None), ast.TypeName(one.type)), ast.Name(one.name)) for one in fields]
    return ast.Derived(ast.Select(tuple(items)), alias=ast.Name("history"))
