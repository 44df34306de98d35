"""Detect when an array is used where its items were meant, as in ``items.qty`` or ``items[*].qty > 3``.

MongoDB goes through arrays by itself. Here a path needs ``[*]``, and a comparison needs ANY.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from kvql import ast, errors
from kvql.language.names import short
from kvql.node import Node
from kvql.values import Json
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.fields import in_brackets
from kvql_server.sql.expressions.library.operators import Skipped
from kvql_server.sql.expressions.likely_mistakes.base import (
    Names,
    Path,
    Slip,
    checked,
    counted,
    extended,
    name_of,
    path_of,
)

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_MIRRORED: Final = {"<": ">", "<=": ">=", ">": "<", ">=": "<=", "=": "=", "<>": "<>"}


def _for_items(array: ast.Expression, operator: str, scalar: ast.Expression) -> ast.Expression:
    """Compare any item. ``<>`` is the opposite of ``=``, so it must hold for all items."""
    return ast.Quantified(_MIRRORED[operator], scalar, array, operator == "<>")


@dataclass(frozen=True)
class Unopened(Slip):
    """A path asks an array for a field that its items have."""

    sqlstate = errors.UNKNOWN_COLUMN

    path: Path
    meant: Path

    def message(self, count: int) -> str:
        return f"{name_of(self.path)} matches nothing, because the path passes through an array without [*]"

    def explicit_spelling(self) -> str:
        return f"to read the path as it is, use {short(in_brackets(self.path))}"

    def advice(self) -> str:
        return f"use {name_of(self.meant)} to get an array of the values, or unnest it in FROM to get one row for each"

    def mended(self, node: Node, names: Names) -> Node:
        # elsewhere, as in sum(items.qty), an array would be another slip
        match node:
            case ast.Item(expression=field) if array := self._opened(field, names):
                return node.replace(expression=array)
            case ast.Compare(operator, left, right) if operator in _MIRRORED:
                if array := self._opened(left, names):
                    return _for_items(array, operator, right)
                if array := self._opened(right, names):
                    return _for_items(array, _MIRRORED[operator], left)
            case ast.Quantified(operator, scalar, field, every) if array := self._opened(field, names):
                return ast.Quantified(operator, scalar, array, every)
            case ast.In(field, scalars, is_negated, None) if scalars and (array := self._opened(field, names)):
                tests = tuple([_for_items(array, "<>" if is_negated else "=", one) for one in scalars])
                if len(tests) == 1:
                    return tests[0]
                return ast.And(tests) if is_negated else ast.Or(tests)
        return node

    def _opened(self, node: Node, names: Names) -> ast.Expression | None:
        written = path_of(node)
        if written[-len(self.path) :] != self.path or not names.means(node, self.path):
            return None
        first = next(iter(node.find_all(ast.Column))).parts[0]
        steps = (*written[: -len(self.path)], *self.meant)
        array: ast.Expression = extended(ast.Column((first,)), steps[1:])
        return array


@dataclass(frozen=True)
class Ordered(Slip):
    """A path with ``[*]`` is an operand of ``<`` or its relatives."""

    sqlstate = errors.UNKNOWN_FUNCTION

    def message(self, count: int) -> str:
        return f"in {counted(count)}, a path with [*] returns an array, which is compared with a single value"

    def explicit_spelling(self) -> str:
        return "to compare the whole array, cast it to text"

    def advice(self) -> str:
        return "to compare its items, use ANY or ALL, as in 3 < ANY (items[*].qty)"

    def mended(self, node: Node, names: Names) -> Node:
        match node:
            case ast.Compare("<" | "<=" | ">" | ">=" as operator, left, right):
                if isinstance(left, ast.Each) and not isinstance(right, ast.Each):
                    return _for_items(left, operator, right)
                if isinstance(right, ast.Each) and not isinstance(left, ast.Each):
                    return _for_items(right, _MIRRORED[operator], left)
        return node


def watch_order(builder: Builder, array: Item, other: Item) -> Item:
    return checked(builder, _check_order, array, other)


def _check_order(skipped: Skipped, array: Any, other: Any) -> Any:
    if type(array) is Json and other is not None and type(other) is not Json:
        skipped.types[Ordered()] += 1
    return array
