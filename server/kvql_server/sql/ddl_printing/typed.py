"""Infer the SQL types in a syntax tree, from the leaves up.

The expression compiler gives the type of each operator: it gets the operator alone, with a column for each operand.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

from kvql import ast
from kvql.compiler import Parameters
from kvql.compiler.expressions import compile_expression
from kvql.errors import Error
from kvql.language.dialects import Dialect
from kvql.node import changed, replaced
from kvql.values import type_of
from kvql.values.sql_types import OF_STORED, SqlType, named
from kvql_server.catalog.records import Field
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.library.environment import Rules

UNKNOWN: Final = named("any")
BOOLEAN: Final = named("boolean")
INTEGER: Final = named("integer")
BIGINT: Final = named("bigint")
NUMERIC: Final = named("numeric")
TEXT: Final = named("text")
JSONB: Final = named("jsonb")
_PARTS: Final[Any] = ast.Expression | ast.Order | ast.Select | ast.Name | ast.TypeName

_Node = TypeVar("_Node")


def with_operands(node: _Node, change: Callable[[Any], Any]) -> _Node:
    """Return a node in which ``change`` has replaced each operand, sort key, subquery and name."""
    fields: Any = node
    made: _Node = changed(node, **{name: replaced(getattr(node, name), _PARTS, change) for name in fields._fields})
    return made


def is_quoted(node: ast.Expression) -> bool:
    """Return whether a node is a constant that gets its type from its place."""
    return isinstance(node, ast.Literal) and isinstance(node.value, str | None)


def is_json(sql: SqlType) -> bool:
    return sql.name in ("json", "jsonb")


class Types:
    """The types of the nodes of one tree."""

    def __init__(self) -> None:
        self._known: dict[int, tuple[ast.Expression, SqlType]] = {}
        """By the identity of each node. The node is kept, so that no other gets its identity."""

    def of(self, node: ast.Expression) -> SqlType:
        if known := self._known.get(id(node)):
            return known[1]
        if not isinstance(node, ast.Literal) or is_quoted(node):
            return UNKNOWN
        if type(node.value) is int and -(2**31) <= node.value < 2**31:
            return INTEGER
        return OF_STORED[type_of(node.value)]

    def marked(self, node: ast.Expression, sql: SqlType) -> ast.Expression:
        self._known[id(node)] = node, sql
        return node

    def cast(self, node: ast.Expression, sql: SqlType) -> ast.Expression:
        return self.marked(ast.Cast(node, ast.TypeName(sql.key, sql.arguments)), sql)

    def result(self, node: ast.Expression, dialect: Dialect) -> SqlType | None:
        """Return the type of an operator whose operands have their types, or None if the dialect refuses it."""
        fields: list[Field] = []
        constants: list[ast.Expression] = []

        def column(operand: Any, keeps_quoted: bool = True) -> Any:
            if not isinstance(operand, ast.Expression) or (isinstance(operand, ast.Call) and operand.name == "=>"):
                return operand
            if keeps_quoted and is_quoted(operand):
                constants.append(operand)
                return operand
            sql = TEXT if is_quoted(operand) else self.of(operand)
            fields.append(Field(f"c{len(fields)}", sql.key, sql.arguments))
            return ast.Column((fields[-1].name,))

        alone = with_operands(node, column)
        if constants and not fields:  # the compiler would compute the result, which can take long
            alone = with_operands(node, lambda operand: column(operand, keeps_quoted=False))
        try:
            expression = compile_expression(alone, Parameters())
            builder = Builder(Scope("", fields), 0, count_steps(expression), rules=Rules(dialect))
            return builder.program(expression).type.sql or UNKNOWN
        except Error:
            return None
