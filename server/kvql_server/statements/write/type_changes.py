"""Refuse an UPDATE that would change the type of a value by accident.

``UPDATE ann age=32`` would replace Ann's document with a string, and ``UPDATE enabled FALSE`` would do the same to a
boolean. The short form replaces any value unless the new one is evidently such a mistake. An expression or a SET clause
needs a cast to turn a document into a scalar, or a string that contains JSON into a document.

A cast always shows that the new type is meant. UPSERT with a constant and ON CONFLICT exist to replace whatever is
there, so they aren't checked, and neither are the commands of Redis.

Callers test the types first, so most statements never import this module.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.language.names import KEY, RESERVED, VALUE, short, sql_table
from kvql.node import Node
from kvql.printer import unparse
from kvql.printer.words import word
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type, literal, sum_in, type_of
from kvql_server.request.context import Call
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions import Builder
from kvql_server.sql.expressions import text as sql
from kvql_server.sql.expressions.decoding import nodes_with, tree_of
from kvql_server.sql.expressions.decompiler.statements import in_mode, statement_of
from kvql_server.sql.expressions.fields import kvql, shown
from kvql_server.sql.expressions.library.arrays import json_in
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.likely_mistakes.base import Names, Path, extended, path_of
from kvql_server.statements.write.put_decoding import BOOLEAN_WORDS

_ASSIGNMENT: Final = re.compile(r"\s*\.?([^\W\d]\w*(?:\.\w+)*)\s*=\s*([^=].*)", re.DOTALL)
_NEXT: Final = re.compile(r",(?=\s*[\w.]+\s*=)")
_SHOWN_MAX: Final = 4_000
"""The length of the longest statement that a hint contains."""
_VALUE: Final = ast.Column((VALUE,))
_NUMBERS: Final = (int, float, Decimal)
_ARITHMETIC: Final = frozenset({pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_MULTIPLY, pb.OP_DIVIDE, pb.OP_CONCAT})
_CASTS: Final = {
    Type.INTEGER: "bigint",
    Type.DECIMAL: "numeric",
    Type.FLOAT: "float8",
    Type.BOOLEAN: "boolean",
    Type.BYTES: "bytea",
    Type.TIMESTAMP: "timestamptz",
    Type.JSON: "jsonb",
}


def _error(message: str, *remedies: tuple[str, str | None, str]) -> Error:
    """Return an error whose hint has one remedy for each meaning, the likeliest last.

    A remedy has a purpose, a statement, and the advice to give if the statement is missing or too long.
    """
    parts = []
    suggestion = None
    for purpose, statement, advice in remedies:
        is_whole = statement is not None and len(statement) <= _SHOWN_MAX and "…" not in statement
        suggestion = statement if is_whole else None
        parts.append(f"to {purpose}, " + (f"write {suggestion}" if suggestion else advice))
    error = errors.error(errors.TYPE_MISMATCH, message, hint="; ".join(parts))
    return error.about(suggestion=suggestion, has_final_hint=True)


def _described(new: Any) -> str:
    return "NULL" if new is None else f"a value of type {type_of(new).name}"


def _cast_for(new: Any) -> str:
    return _CASTS.get(type_of(new), "text")


# ── UPDATE key constant ───────────────────────────────────────────────────────────────────────────────────────────


def constant_error(call: Call, key: str, old: Any, new: str) -> Error | None:
    """Return the error for ``UPDATE key 'string'`` if the string is evidently a mistake, or else None."""

    def update(value: ast.Expression) -> str:
        return unparse(in_mode(ast.UpdateKey(ast.Pair(ast.Literal(key), value)), call.statement))

    if type(old) is bool and new in BOOLEAN_WORDS:
        noun = "boolean"
        remedy = ("store a boolean", update(ast.Literal(BOOLEAN_WORDS[new])), "use true or false")
    elif type(old) in _NUMBERS and new[:5].lower() == VALUE and (parts := sum_in(new)):
        noun = "number"
        remedy = ("calculate", _short_form(call, "UPDATE", key, f"(value {parts[1]} {parts[2]})"), "use parentheses")
    elif type(old) is Json and (document := json_in(new)) is not None:
        noun = "document"
        remedy = ("store a document", update(ast.Literal(document)), "remove the quotes, or add ::jsonb")
    elif type(old) is Json and old.text.startswith("{") and (assignments := _assignments_in(new)):
        noun = "document"
        where = ast.Compare("=", ast.Column((KEY,)), ast.Literal(key))
        statement = in_mode(ast.Update(ast.Name(call.namespace()), assignments, where), call.statement)
        remedy = ("change a field", unparse(statement), "use UPDATE … SET")
    else:
        return None
    as_string = ("store the string", update(ast.Cast(ast.Literal(new), ast.TypeName("text"))), "add ::text")
    error = _error(f"the {noun} under key {short(key)} would be replaced with a string", as_string, remedy)
    error.item = 1
    error.part = pb.PART_VALUE
    return error


def _assignments_in(text: str) -> tuple[ast.Assignment, ...]:
    """Read a string such as ``age=32,city=Ulm``. Return nothing if it has another form."""
    found = {}
    for piece in _NEXT.split(text):
        if (match := _ASSIGNMENT.fullmatch(piece)) is None:
            return ()
        value: Any = match[2].strip("'")
        with suppress(Error, ValueError):
            [value] = map(kvql, json_python(Json.parse(f"[{match[2]}]")))
        found[match[1]] = ast.Assignment(extended(_VALUE, tuple(match[1].split("."))), ast.Literal(value))
    return tuple(found.values())


def _short_form(call: Call, verb: str, key: str, value: str) -> str:
    return f"{_prefix(call)}{verb} {word(ast.Literal(key))} {value}"


def _prefix(call: Call) -> str:
    return "DRY RUN " if call.statement.mode == pb.MODE_DRY_RUN else ""


# ── UPDATE key (expression) ───────────────────────────────────────────────────────────────────────────────────────


def check_computed(call: Call, verb: str, key: str, expression: pb.Expression, old: Any, new: Any) -> None:
    """Raise an error if a value that was computed from the old one would lose it. ``verb`` is UPDATE or UPSERT."""
    root = tree_of(expression)
    if root.is_cast:
        return
    is_alone = len(call.statement.write.keys) == 1  # otherwise a hint would drop the other pairs

    def spelling(value: str) -> str | None:
        return _short_form(call, verb, key, value) if is_alone and not call.statement.write.ttl_ms else None

    def cast(purpose: str, name: str) -> tuple[str, str | None, str]:
        return purpose, spelling(f"(({sql.text(expression, most=_SHOWN_MAX)})::{name})"), f"add ::{name}"

    if old is None and new is None and root.op in _ARITHMETIC:
        start = "''" if root.op == pb.OP_CONCAT else "0"
        hint = f"to start at {start}, use coalesce(value, {start}) instead of value; to store NULL, use (NULL)"
        if any(list(node.parts) == [KEY] for node in nodes_with(expression, (pb.OP_COLUMN,))):
            hint += "; key is also NULL if the pair doesn't exist yet"
        raise errors.error(errors.INVALID, f"key {short(key)} has no value to calculate with", hint=hint)
    if type(old) is Json and type(new) is not Json:
        fields = {sql.text(node) for node in nodes_with(expression, (pb.OP_COLUMN,)) if _is_field(node.parts)}
        change = None
        if len(fields) == 1 and new is not None and is_alone and root.op != pb.OP_COLUMN:
            assignment = f"{fields.pop()} = {sql.text(expression, most=_SHOWN_MAX)}"
            change = f"{_prefix(call)}UPDATE {sql_table(call.namespace())} SET {assignment} WHERE key = {literal(key)}"
        raise _error(
            f"the document under key {short(key)} would be replaced with {_described(new)}",
            cast("replace the document", _cast_for(new)),
            ("change a field", change, "use UPDATE … SET"),
        )
    if type(old) is str and type(new) is Json and json_in(old) is not None:
        raise _error(_json_string(key), cast("store a document", "jsonb"), cast("keep it a string", "text"))


def _is_field(parts: Any) -> bool:
    first = parts[0].lower()
    return first not in RESERVED or (first == VALUE and len(parts) > 1)


def _json_string(key: str) -> str:
    return f"the string under key {short(key)} contains JSON, and would be replaced with a document"


# ── UPDATE … SET ──────────────────────────────────────────────────────────────────────────────────────────────────


class SetClause:
    """Makes the errors for one assignment. Their hints repeat the whole statement, with that assignment changed."""

    def __init__(self, builder: Builder, key: str, path: Path) -> None:
        """``path`` leads to the assigned field. It is empty for the whole value."""
        call = builder.call
        request = None if call is None else sql_context(call).sent or call.statement
        self._statement = None if request is None else statement_of(request, builder.constants)
        self._key = key
        self._path = path

    def lost_document(self, old: Json, new: Any) -> Error:
        name = _cast_for(new)
        replace = ("replace the document", self._with_cast(name), f"cast the new value, as in (…)::{name}")
        remedy: tuple[str, str | None, str]
        if new is None and (skipping := self._rewritten(_unless_null)):
            remedy = ("skip the pairs whose new value is NULL", skipping, "add a condition")
        else:
            has_field = old.text.startswith("{") and VALUE in json_python(old)
            change = self._with_assignment(lambda one: _of_field(one, has_value_field=has_field))
            remedy = ("change a field", change, "use SET field = …")
        return _error(
            f"the document under key {short(self._key)} would be replaced with {_described(new)}", replace, remedy
        )

    def lost_string(self) -> Error:
        # The statement may also match real documents, which the cast to text would turn into strings.
        as_text = self._with_cast("text") if self._rewritten(_if_one_key) else None
        advice = "cast the new value with ::text, and exclude other pairs with key.type = 'TEXT'"
        as_document = self._with_assignment(lambda one: _with_cast(one, "jsonb"))
        return _error(
            _json_string(self._key),
            ("store a document", as_document, "cast the new value with ::jsonb"),
            ("keep it a string", as_text, advice),
        )

    def lost_boolean(self, new: str) -> Error:
        as_boolean = self._with_assignment(lambda one: one.replace(value=ast.Literal(BOOLEAN_WORDS[new])))
        subject = f"field {short(shown(self._path))} of" if self._path else "under"
        return _error(
            f"the boolean {subject} key {short(self._key)} would be replaced with a string",
            ("store the string", self._with_cast("text"), "add ::text"),
            ("store a boolean", as_boolean, "use true or false without quotes"),
        )

    def _with_cast(self, name: str) -> str | None:
        """Return the statement with a cast, unless other pairs may get values of other types, which it would change."""
        is_one_key = self._rewritten(_if_one_key) is not None
        return self._with_assignment(
            lambda one: _with_cast(one, name) if is_one_key or isinstance(one.value, ast.Literal) else None
        )

    def _with_assignment(self, change: Callable[[ast.Assignment], ast.Assignment | None]) -> str | None:
        """Return the statement with its assignment changed. Return None unless exactly one assignment is meant."""
        if self._statement is None:
            return None
        names = Names(self._statement)
        path = self._path or (VALUE,)
        found = [one for one in self._statement.find_all(ast.Assignment) if names.means(one.target, path)]
        if len(found) != 1 or (new := change(found[0])) is None:
            return None
        return self._printed(self._statement, found[0], new)

    def _rewritten(self, change: Callable[[ast.Update, Names], ast.Update | None]) -> str | None:
        updates = [] if self._statement is None else list(self._statement.find_all(ast.Update))
        if self._statement is None or len(updates) != 1:
            return None
        new = change(updates[0], Names(self._statement))
        return None if new is None else self._printed(self._statement, updates[0], new)

    def _printed(self, statement: ast.Statement, old: Node, new: Node) -> str | None:
        with suppress(Error, RecursionError):
            return unparse(statement.transform(lambda node: new if node == old else node))
        return None


def _with_cast(assignment: ast.Assignment, name: str) -> ast.Assignment:
    return assignment.replace(value=ast.Cast(assignment.value, ast.TypeName(name)))


def _of_field(assignment: ast.Assignment, *, has_value_field: bool) -> ast.Assignment | None:
    """Guess the field that ``SET value = …`` was meant for: ``n`` for ``n + 1``, or else a field called ``value``."""
    new = assignment.value
    columns = set(new.find_all(ast.Column))
    fields = {one for one in columns if _is_field(one.parts) and path_of(one)[-1] not in RESERVED}
    if new.find(ast.Select) is not None or fields != columns or new in fields:
        return None
    if len(fields) == 1:
        return assignment.replace(target=fields.pop())
    return assignment.replace(target=extended(_VALUE, (VALUE,))) if has_value_field and not fields else None


def _if_one_key(update: ast.Update, names: Names) -> ast.Update | None:
    match update.where:
        case ast.Compare("=", left, ast.Literal()) if names.means(left, (KEY,)):
            return update
    return None


def _unless_null(update: ast.Update, names: Names) -> ast.Update | None:
    match update.assignments:
        case (ast.Assignment(value=new),) if not isinstance(new, ast.Literal):
            test = ast.IsTest(new, ast.TestKind.NULL, negated=True)
            return update.replace(where=test if update.where is None else ast.And((update.where, test)))
    return None
