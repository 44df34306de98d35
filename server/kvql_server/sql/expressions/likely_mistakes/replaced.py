"""Warn when UPDATE replaces a document with a scalar or NULL, as in ``UPDATE ann age=32`` or ``SET value = 0``. Or it
does the opposite, and replaces a string that contains JSON with a document.

UPSERT and ON CONFLICT exist to replace whatever is there, and so do the dict's assignments and the commands of Redis.
"""

from __future__ import annotations

import re
from collections.abc import Hashable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from kvql import ast
from kvql.errors import Error
from kvql.language.names import KEY, RESERVED, VALUE
from kvql.node import Node
from kvql.result import Notice
from kvql.values import Json, Type, type_of
from kvql_server.request.context import Call
from kvql_server.sql.expressions.decompiler.statements import in_mode
from kvql_server.sql.expressions.fields import kvql
from kvql_server.sql.expressions.library.arrays import is_array, json_in
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.likely_mistakes import reporting
from kvql_server.sql.expressions.likely_mistakes.base import Names, Slip, counted, extended, path_of

_ASSIGNMENT: Final = re.compile(r"\s*\.?(\w+(?:\.\w+)*)\s*=\s*([^=].*)", re.DOTALL)
_NEXT: Final = re.compile(r",(?=\s*[\w.]+\s*=)")
_TEXT_MAX: Final = 8_000
_VALUE: Final = ast.Column((VALUE,))


@dataclass(frozen=True)
class Replaced(Slip):
    new: Type
    was_array: bool
    namespace: str = ""
    """It is set for the short form of UPDATE, which does not name it."""

    @property
    def subject(self) -> Hashable:
        return Replaced

    def message(self, count: int) -> str:
        new = "NULL" if self.new is Type.NULL else f"a value of type {self.new.name}"
        return f"the statement replaces {counted(count, 'whole document')} with {new}"

    def advice(self) -> str:
        return "to change a single field, use SET field = …"

    def mended(self, node: Node, names: Names) -> Node:
        match node:
            case ast.UpdateKey(ast.Pair(key, ast.Literal(str(text))), comment) if document := json_in(text):
                return ast.UpdateKey(ast.Pair(key, ast.Literal(document)), comment)
            case ast.UpdateKey(ast.Pair(key, new), comment):
                where = ast.Compare("=", ast.Column((KEY,)), key)
                return ast.Update(ast.Name(self.namespace), self._changes(new), where, comment=comment)
            case ast.Update() | ast.MergeClause():
                changes: list[Node] = []
                for one in node.assignments:
                    if isinstance(one, ast.Assignment) and names.means(one.target, (VALUE,)):
                        changes += self._changes(one.value)
                    else:
                        changes.append(one)
                return node.replace(assignments=changes)
        return node

    def _changes(self, new: ast.Expression) -> tuple[ast.Assignment, ...]:
        """Return assignments that put the new value into the document."""
        if self.was_array:
            return (ast.Assignment(_VALUE, ast.Call("array_append", (_VALUE, new))),)
        if isinstance(new, ast.Literal) and isinstance(new.value, str) and (spelt := _assignments_in(new.value)):
            return spelt
        fields = {one for one in new.find_all(ast.Column) if path_of(one)[0] not in RESERVED}
        # ``value = n + 1`` probably means n, and ``value = 0`` a field that is called value
        is_of_field = len(fields) == 1 and new not in fields and new.find(ast.Select) is None
        return (ast.Assignment(fields.pop() if is_of_field else extended(_VALUE, (VALUE,)), new),)


@dataclass(frozen=True)
class BecameDocument(Slip):
    """An application that has stored JSON in a string can't read a document in its place."""

    def message(self, count: int) -> str:
        return (
            f"the statement replaces JSON text with a document in {counted(count, 'pair')}; "
            "the Redis port treats a document as a hash or list instead of a string"
        )

    def advice(self) -> str:
        return (
            "to keep the value a string, cast the new value with ::text; "
            "if the statement also matches documents, exclude them with key.type = 'TEXT'"
        )

    def mended(self, node: Node, names: Names) -> Node:
        # An UPDATE of several pairs may also match real documents, which the cast would turn into strings.
        if not isinstance(node, ast.Update) or not _selects_one_key(node.where, names):
            return node
        changes: list[Node] = []
        for one in node.assignments:
            if isinstance(one, ast.Assignment) and names.means(one.target, (VALUE,)):
                changes.append(one.replace(value=ast.Cast(one.value, ast.TypeName("text"))))
            else:
                changes.append(one)
        return node.replace(assignments=changes)


def _selects_one_key(where: ast.Expression | None, names: Names) -> bool:
    match where:
        case ast.Compare("=", left, ast.Literal()):
            return names.means(left, (KEY,))
    return False


def _assignments_in(text: str) -> tuple[ast.Assignment, ...]:
    """Read a text such as ``age=32,city=Ulm``."""
    found = {}
    for piece in _NEXT.split(text):
        if (match := _ASSIGNMENT.fullmatch(piece)) is None:
            return ()
        value: Any = match[2].strip("'")
        with suppress(Error, ValueError):
            [value] = map(kvql, json_python(Json.parse(f"[{match[2]}]")))
        found[match[1]] = ast.Assignment(extended(_VALUE, tuple(match[1].split("."))), ast.Literal(value))
    return tuple(found.values())


def note_pair(notices: list[Notice], call: Call, key: str, old: Json, new: Any) -> None:
    """Add the notice for ``UPDATE key scalar``, unless its message of many statements has enough of them."""
    if len(notices) < reporting.NOTICES_MAX and call.dialect.reports_slips and call.request.HasField("write"):
        is_long = isinstance(new, str | bytes) and len(new) > _TEXT_MAX
        statement = in_mode(ast.UpdateKey(ast.Pair(ast.Literal(key), ast.Literal(new))), call.statement)
        slip = Replaced(type_of(new), is_array(old), call.namespace())
        notices += reporting.of_statement({slip: 1}, None if is_long else statement)
