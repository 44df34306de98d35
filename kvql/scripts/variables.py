"""Compute the value of a variable: the statement ``LET name = e``.

The server carries out no LET. It computes the expression as a SELECT, and the client keeps the value.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from kvql import ast, errors
from kvql.node import changed, found, replaced
from kvql.result import Result

Run = Callable[[ast.Statement, str | None], Result]
"""Carries out a statement. The second argument is its text, in which an error of the server gets its place."""


def compute(statement: ast.Let, source: str, run: Run, *, in_transaction: bool) -> Any:
    """Return the value of the expression in a LET. ``source`` is the text of the LET.

    An older server refuses a subquery in SELECT. Then the subqueries are carried out first, one after the other.
    Inside a transaction this is always done if possible, because a refusal would end the transaction, and all
    statements read the same state anyway.
    """
    whole = ast.Select((ast.Item(statement.value),))
    if not _has_only_scalar_subqueries(statement.value):
        return _scalar(run(whole, source))
    if not in_transaction:
        try:
            return _scalar(run(whole, source))
        except errors.Error as e:
            if e.sqlstate != errors.NOT_SUPPORTED:
                raise
    return _scalar(run(replaced(whole, ast.Subquery, partial(_result_of, run=run)), source))


def _has_only_scalar_subqueries(value: ast.Expression) -> bool:
    rest = replaced(value, ast.Subquery, lambda _: ast.Literal(None))
    return rest != value and not found(rest, ast.Select)


def _result_of(subquery: ast.Subquery, run: Run) -> ast.Literal:
    try:
        return ast.Literal(_scalar(run(_limited(subquery.select), None)), span=subquery.span)
    except errors.Error as e:
        raise e.at(subquery.span) from None


def _limited(select: ast.Select) -> ast.Select:
    """Read two rows at most: the second one already shows that a subquery returns too many."""
    return select if select.limit is not None else changed(select, limit=ast.Literal(2))


def _scalar(result: Result) -> Any:
    """Return the value of a result that must have one column and at most one row, or None if it has no row."""
    if result.columns is None or len(result.columns) != 1:
        raise errors.error(errors.SYNTAX, "subquery must return only one column")
    rows = list(result.rows)
    if len(rows) > 1:
        raise errors.error(
            errors.MORE_THAN_ONE_ROW,
            "more than one row returned by a subquery used as an expression",
            hint="add a WHERE clause or LIMIT 1, or use an aggregate: (SELECT max(value) …)",
        )
    return rows[0][0] if rows else None
