"""Detect a field called ``key`` or ``value`` that is renamed by its bare name.

In ``SET name = key REMOVE value.key``, that name means the pair's key or value, so the field is lost. Without the
REMOVE, the pair's may well be meant.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvql import ast, errors
from kvql.language.names import KEY, VALUE
from kvql.node import Node
from kvql_server.sql.expressions.likely_mistakes.base import Names, Slip, counted, path_of


@dataclass(frozen=True)
class Hidden(Slip):
    sqlstate = errors.AMBIGUOUS_COLUMN

    name: str

    def message(self, count: int) -> str:
        return f"{self.name} refers to the pair's {self.name}, not to the field being removed from {counted(count)}"

    def explicit_spelling(self) -> str:
        return f"for the pair's {self.name}, use {self.name}::{'text' if self.name == KEY else 'jsonb'}"

    def advice(self) -> str:
        return f"to refer to the field, use {VALUE}.{self.name}"

    def mended(self, node: Node, names: Names) -> Node:
        match node:
            case ast.Assignment(value=ast.Column(parts) as column) if names.means(column, (self.name,)):
                return node.replace(value=ast.Column((*parts[:-1], VALUE, self.name)))
        return node

    def is_intended(self, statement: Node, names: Names) -> bool:
        """Return whether the statement also reads the field."""
        return sum(path_of(node)[-2:] == (VALUE, self.name) for node in statement.walk()) > 1
