"""Rewrite one operator of a definition for a reader with other rules. Its operands are rewritten already.

Each rewrite answers a row of ``docs/reference/differences.md``. Where no rewrite is exact, the operator stays and
``doubts`` gets a sentence. Syntax that only KVQL has, such as AS OF, also stays: it means the same in both dialects.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql import ast
from kvql.language.dialects import Dialect
from kvql.language.names import short
from kvql.node import found
from kvql.printer import unparse
from kvql.values import Type
from kvql.values.sql_types import SqlType, find, named
from kvql_server.sql.ddl_printing.typed import (
    BIGINT,
    BOOLEAN,
    JSONB,
    NUMERIC,
    TEXT,
    UNKNOWN,
    Types,
    is_json,
    is_quoted,
    with_operands,
)
from kvql_server.sql.expressions.library import functions

SPELLING: Final = ("concat", "concat_ws", "format", "quote_literal", "quote_nullable")
"""The functions that write their arguments as text."""
_OF_ARGUMENT: Final = ("min", "max", "any_value", "lag", "lead", "first_value", "last_value", "nth_value")
"""The aggregates and window functions that return one of their arguments."""


class Translation:
    """The translation for a reader with the same rules, and the interface of the others."""

    def __init__(self, source: Dialect, reader: Dialect) -> None:
        self.source = source
        self.reader = reader
        self.types = Types()
        self.doubts: list[str] = []

    def operator(self, node: ast.Expression) -> ast.Expression:
        if self.reader.prints_standard_sql and isinstance(node, ast.Literal) and isinstance(node.value, bytes):
            return self.types.cast(ast.Literal(f"\\x{node.value.hex()}"), named("bytea"))  # x'…' are bits there
        return node

    def fields(self, column: ast.Column, path: Sequence[str]) -> ast.Expression | None:
        """Return how the reader writes a field inside a column, or None if it does so with dots."""
        return None

    def assigned(self, node: ast.Expression, sql: SqlType) -> ast.Expression:
        """Return an expression as the value for a column of this type."""
        return node

    def condition(self, node: ast.Expression) -> ast.Expression:
        return node

    def aggregates(self, node: ast.Expression) -> bool:
        """Return whether an expression has an aggregate or a window function."""
        return any(functions.is_of(one.name, functions.Aggregate) or one.over for one in found(node, ast.Call))

    def doubt(self, node: ast.Expression, reason: str) -> ast.Expression:
        self.doubts.append(f"{short(unparse(node))} {reason}")
        return node


class Changing(Translation):
    """Compares the types that two dialects give to each operator. ``to_postgres`` has the known differences."""

    def operator(self, node: ast.Expression) -> ast.Expression:
        if isinstance(node, ast.TryCast):  # its operand and type need the same changes as those of a plain cast
            cast = self.operator(ast.Cast(node.operand, node.type))
            assert isinstance(cast, ast.Cast)
            return self.types.marked(ast.TryCast(cast.operand, cast.type), type_named(cast.type))
        if self._divides_untyped(node):
            self.doubt(node, "may round differently under these rules")
        new = self._rewritten(node)
        return self._checked(super().operator(node)) if new is None else new

    def _divides_untyped(self, node: ast.Expression) -> bool:
        """Return whether an operator divides a field of a document, or a column without a type."""
        if not (isinstance(node, ast.Chain) and node.rest[0][0] == "/"):
            return False
        types = [self.types.of(one) for one in operands_of(node) if not isinstance(one, ast.Call | ast.Literal)]
        return any(sql is UNKNOWN or is_json(sql) for sql in types)

    def _rewritten(self, node: ast.Expression) -> ast.Expression | None:
        """Return the replacement for an operator that is known to differ."""
        raise NotImplementedError  # each subclass defines it

    def _checked(self, node: ast.Expression) -> ast.Expression:
        """Compare the types that both dialects give to an operator, and cast a number to the type that was meant."""
        if isinstance(node, ast.Literal | ast.Star | ast.Row) or _has_subquery(node):
            return node
        if isinstance(node, ast.Cast):
            return self.types.marked(node, type_named(node.type))
        if isinstance(node, ast.Call) and reads_many_rows(node):
            return self._aggregate(node)
        meant, read = self.types.result(node, self.source), self.types.result(node, self.reader)
        if meant is None:
            return node
        if read is None:  # a column of JSON is stricter than a member, which the compiler cannot get here
            has_member = any(isinstance(one, ast.Call) and one.name == "->" for one in operands_of(node))
            return node if has_member else self.doubt(node, "fails under these rules")
        self.types.marked(node, read if self.reader.resolves_overloads else meant)
        if meant.stored is read.stored or UNKNOWN in (meant, read) or is_json(meant) or is_json(read):
            return node
        if meant.category == read.category == "N":
            return self.types.cast(node, meant)
        return self.doubt(node, f"has the type {read.title} under these rules, not {meant.title}")

    def _aggregate(self, node: ast.Call) -> ast.Expression:
        sql = self.types.of(node.arguments[0]) if node.arguments else UNKNOWN
        if node.name == "sum" and sql.name in ("int2", "int4"):
            return self.types.marked(node, BIGINT) if self.source.resolves_overloads else self.types.cast(node, NUMERIC)
        if node.name in ("sum", "avg") and sql.category == "N":
            return self.types.marked(node, sql if sql.stored is Type.FLOAT else NUMERIC)
        if node.name in ("array_agg", "list"):
            return self.types.marked(node, (TEXT if sql is UNKNOWN else sql).array)
        if node.name.startswith("json"):
            return self.types.marked(node, JSONB)
        return self.types.marked(node, sql if node.name in _OF_ARGUMENT else UNKNOWN)

    def _with_texts(self, node: ast.Expression) -> ast.Expression | None:
        """Rewrite an operator that writes its operands as text. The dialects spell some types differently."""
        match node:
            case ast.Cast(operand, name) if type_named(name).category == "S":
                operands: Sequence[ast.Expression] = [operand]
            case ast.Chain(left, (("||", right),)):
                operands = [left, right]
                if not any(is_quoted(one) or self.types.of(one).category == "S" for one in operands):
                    return None
                if any(self.types.of(one).element or is_json(self.types.of(one)) for one in operands):
                    return None
            case ast.Call(name, operands) if name in SPELLING:
                if any(self.types.of(one) is BOOLEAN for one in operands):
                    self.doubt(node, "spells a boolean differently under these rules")
            case ast.Call(name, operands) if name.endswith(("to_json", "to_jsonb", "_build_object", "_build_array")):
                operands = [one for one in operands if not self.types.of(one).element]
            case _:
                return None
        texts = {id(one): self._as_text(one) for one in operands}
        return self._checked(with_operands(node, lambda one: texts.get(id(one), one)))

    def _as_text(self, node: ast.Expression) -> ast.Expression:
        sql = self.types.of(node)
        if sql.name == "date":
            template = "YYYY-MM-DD" if self.source.has_exact_types else 'YYYY-MM-DD"T00:00:00Z"'
            return self.types.marked(ast.Call("to_char", (node, ast.Literal(template))), TEXT)
        if sql.element or sql.stored in (Type.TIMESTAMP, Type.INTERVAL, Type.BYTES):
            self.doubt(node, "is spelt differently as text under these rules")
        return node

    def assigned(self, node: ast.Expression, sql: SqlType) -> ast.Expression:
        return self._as_text(node) if sql.category == "S" else node

    def _element(self, array: ast.Expression) -> SqlType | None:
        """Return the type of the items if a subscript reads an array of SQL. ``a[1][2]`` reads one with two levels."""
        while isinstance(array, ast.Index):
            array = array.operand
        return self.types.of(array).element

    def _call(self, name: str, sql: SqlType, *arguments: ast.Expression) -> ast.Expression:
        return self.types.marked(ast.Call(name, arguments), sql)


def type_named(name: ast.TypeName) -> SqlType:
    return (find(name.name) or UNKNOWN).sized(name.arguments)


def operands_of(node: ast.Expression) -> list[ast.Expression]:
    operands = []

    def collect(part: object) -> object:
        if isinstance(part, ast.Expression):
            operands.append(part)
        return part

    with_operands(node, collect)
    return operands


def _has_subquery(node: ast.Expression) -> bool:
    return any(isinstance(getattr(node, name), ast.Select) for name in node._fields)


def reads_many_rows(call: ast.Call) -> bool:
    return isinstance(functions.find(call.name), functions.Aggregate | functions.WindowFunction)
