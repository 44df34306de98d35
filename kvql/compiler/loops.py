"""Turn ``FOR i IN items WHEN … END`` of SET and REMOVE into an expression.

The client decides which names mean the item. So the server resolves all other names as in any other expression.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from kvql import ast, errors
from kvql.compiler.expressions import Variable
from kvql.language.names import exact
from kvql.node import found, replaced


def value_of(change: ast.Assignment | ast.Removal) -> ast.Expression:
    """Return the expression that the server computes for each pair."""
    value = change.value if isinstance(change, ast.Assignment) else ast.Literal(None, span=change.span)
    loop = change.loop
    if isinstance(change.target, ast.Each):
        _check_needs_no_loop(change.target, value)
    if loop is None:
        return value
    _check_target(change.target, loop)
    operands = [loop.array, _with_items(value, loop)]
    if loop.condition is not None:
        operands.append(_with_items(loop.condition, loop))
    return ast.Call(Variable(loop.variable), tuple(operands), span=change.span)


def _with_items(node: ast.Expression, loop: ast.ForEach) -> ast.Expression:
    """Replace the variable of a loop by the item for which it stands."""

    def resolved(one: Any) -> Any:
        if isinstance(one, ast.Select):
            _check_subquery(one, loop)
            return one
        if not _is_variable(one, loop):
            return one
        item: ast.Expression = ast.Call(Variable(loop.variable), (loop.array,), span=one.span)
        for name in one.parts[1:]:
            item = ast.Field(item, exact(name), span=one.span)
        return item

    kinds: Any = (ast.Column, ast.Select)
    made: ast.Expression = replaced(node, kinds, resolved)
    return made


def check_own_loops(changes: Sequence[ast.Assignment | ast.Removal]) -> None:
    """Refuse ``SET i.a = 1, i.b = 2 FOR i IN items END``, whose first part would add a field ``i``."""
    loops = {one.loop.variable: one.loop for one in changes if one.loop is not None}
    for one in changes:
        name = _first_name(one.target)
        if one.loop is None and name in loops and name != _first_name(loops[name].array):
            message = f"loop variable {name} is not defined here: FOR only applies to the assignment directly before it"
            hint = (
                f"repeat FOR {name} IN … END after each assignment; if you mean the field {name}, rename the variable"
            )
            raise errors.error(errors.SYNTAX, message, hint=hint, span=one.target.span)


def _first_name(path: ast.Expression) -> str:
    while isinstance(path, ast.Index | ast.Field | ast.Each):
        path = path.operand
    return exact(path.parts[0]) if isinstance(path, ast.Column) else ""


def _check_target(target: ast.Expression, loop: ast.ForEach) -> None:
    if _first_name(target) != loop.variable:
        message = f"the target of an assignment with FOR must start with the loop variable {loop.variable}"
        hint = "for example: SET i.qty = 0 FOR i IN items END"
        raise errors.error(errors.SYNTAX, message, hint=hint, span=target.span)


def _check_needs_no_loop(target: ast.Each, value: ast.Expression) -> None:
    """Refuse ``SET a[*].n = a[*].n - 1``, which would store a whole array in each item."""
    operands = [value.first, *[one for _, one in value.rest]] if isinstance(value, ast.Chain) else [value]
    for one in operands:
        if isinstance(one, ast.Each) and one.operand == target.operand:
            star, items = (".*", "items.*") if one.of_object else ("[*]", "items")
            message = (
                f"on the right-hand side of =, {star} refers to an array of all the values, not to the current item"
            )
            hint = f"use FOR to refer to each item, as in SET i.qty = i.qty + 1 FOR i IN {items} END"
            raise errors.error(errors.TYPE_MISMATCH, message, hint=hint, span=one.span)


def _is_variable(column: ast.Column, loop: ast.ForEach) -> bool:
    return exact(column.parts[0]) == loop.variable


def _check_subquery(select: ast.Select, loop: ast.ForEach) -> None:
    """A subquery runs once for a pair, not for each item."""
    for column in found(select, ast.Column):
        if _is_variable(column, loop):
            message = f"a subquery cannot refer to the FOR loop variable {loop.variable}"
            hint = "compare outside the subquery, as in WHEN i.sku IN (SELECT …)"
            raise errors.error(errors.NOT_SUPPORTED, message, hint=hint, span=column.span)
