"""Translate the operators of a definition from KVQL's rules to PostgreSQL's.

Under KVQL's rules, a value inside JSON is a number, a text or NULL. In PostgreSQL it is ``jsonb``, and needs a
conversion to the type of its place.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import Any, Final

import msgspec

from kvql import ast
from kvql.language.dialects import Dialect
from kvql.support.patterns import lazy_pattern
from kvql.values import Json, Type, as_json, display
from kvql.values.sql_types import SqlType, named
from kvql_server.sql.ddl_printing.translation import Changing, operands_of, reads_many_rows, type_named
from kvql_server.sql.ddl_printing.typed import (
    BIGINT,
    BOOLEAN,
    INTEGER,
    JSONB,
    NUMERIC,
    TEXT,
    UNKNOWN,
    is_json,
    is_quoted,
    with_operands,
)
from kvql_server.sql.expressions.to_syntax_tree import array_of, chained

_ARITHMETIC: Final = ("+", "-", "*", "/", "%", "^")
_EQUALITIES: Final = ("=", "<>", "IS DISTINCT FROM", "IS NOT DISTINCT FROM")
_BOUNDARY: Final = lazy_pattern(r"\\[bB]")
_CLASS: Final = lazy_pattern(r"\\[bBwWsS]|\[:")
_ALTERNATIVES: Final = ("coalesce", "nullif", "greatest", "least")


class ToPostgres(Changing):
    def __init__(self, source: Dialect, reader: Dialect) -> None:
        super().__init__(source, reader)
        self._arrows: list[ast.Expression] = []
        """The members that were written with ``->``. Beside them, a quoted constant can be JSON."""
        self._days: dict[ast.Expression, ast.Expression] = {}
        """For the interval between two dates: the number of its days, which it means beside a number."""

    def fields(self, column: ast.Column, path: Sequence[str]) -> ast.Expression:
        node: ast.Expression = column
        for name in path:
            node = self._member(node, ast.Literal(name))
        return node

    def assigned(self, node: ast.Expression, sql: SqlType) -> ast.Expression:
        if is_json(sql) and isinstance(node, ast.Literal) and not is_quoted(node):
            return self.types.cast(ast.Literal(as_json(node.value)), sql)
        if sql is BOOLEAN and isinstance(node, ast.Literal) and type(node.value) is int:
            return ast.Literal(bool(node.value))
        if sql.element and isinstance(node, ast.Array):
            return self.types.cast(node, sql)
        return super().assigned(self._placed(node, sql), sql)

    def condition(self, node: ast.Expression) -> ast.Expression:
        return self._placed(node, BOOLEAN)

    def _rewritten(self, node: ast.Expression) -> ast.Expression | None:
        of = self.types.of
        is_frozen = not self.source.resolves_overloads  # today's rules for typed operands are PostgreSQL's
        match node:
            case ast.Literal(value):
                return self._constant(value)
            case ast.JsonArray(items):
                return self.operator(ast.Call("jsonb_build_array", items))
            case ast.JsonObject(members):
                operands = [one for name, value in members for one in (ast.Literal(name), value)]
                return self.operator(ast.Call("jsonb_build_object", tuple(operands)))
            case ast.Index(array, position) | ast.Chain(array, (("->", position),)):
                if (element := self._element(array)) is None:
                    if not is_frozen and is_json(of(array)) and not _arrow_in(array):
                        return self.types.marked(chained(array, "->", position), JSONB)
                    member = self._member(array, position)
                    self._arrows += [member] if isinstance(node, ast.Chain) else []
                    return member
                subscript = _from_one(array, position) if is_frozen else position
                return self.types.marked(ast.Index(array, subscript), element)
            case ast.Field(document, name):
                return self._member(document, ast.Literal(name))
            case ast.IsTest(operand, ast.TestKind.MISSING, negated) if _arrow_in(operand):
                return self.types.marked(ast.IsTest(_raw(operand), ast.TestKind.NULL, negated), BOOLEAN)
            case ast.Compare("^=", text, prefix):
                return self._call("starts_with", BOOLEAN, self._placed(text, TEXT), self._placed(prefix, TEXT))
            case ast.Cast(operand, ast.TypeName("char" | "character", ())) if is_frozen:
                return self.operator(ast.Cast(operand, ast.TypeName("text")))
            case ast.Call("timezone", (zone, time)) if is_frozen and of(time).name in ("timestamp", "date"):
                local = self.types.cast(time, named("timestamp")) if of(time).name == "date" else time
                moment = ast.Call("timezone", (ast.Literal("UTC"), local))
                return self._call("timezone", named("timestamp"), zone, moment)
            case ast.Chain(left, (("-", right),)) if is_frozen and of(left).name == of(right).name == "date":
                interval = self.operator(ast.Chain(self.types.cast(left, named("timestamp")), node.rest))
                self._days[interval] = self.types.marked(node, INTEGER)
                return interval
            case ast.Chain(left, (("<<" | ">>", _),)) if is_frozen and of(left).name in ("int2", "int4"):
                return self.operator(ast.Chain(self.types.cast(left, BIGINT), node.rest))
            case ast.Compare("~" | "~*" | "!~" | "!~*", _, ast.Literal(str(pattern))):
                if (_CLASS if is_frozen else _BOUNDARY).search(pattern):
                    self.doubt(node, "matches other strings under these rules")
        placed = self._with_places(node)
        return (is_frozen and self._with_texts(placed)) or self._checked(placed)

    def _constant(self, value: Any) -> ast.Expression | None:
        if isinstance(value, Json | datetime | timedelta | float):
            return self.types.cast(ast.Literal(display(value)), self.types.of(ast.Literal(value)))
        return None

    def _member(self, document: ast.Expression, name: ast.Expression) -> ast.Expression:
        """Return a member of JSON. JSON's null becomes NULL, as under KVQL's rules."""
        if self.types.of(document).name == "json":  # it has no operators for comparing
            document = self.types.cast(document, JSONB)
        member = self.types.marked(chained(_raw(document), "->", name), JSONB)
        return self._call("nullif", JSONB, member, self.types.cast(ast.Literal("null"), JSONB))

    def _with_places(self, node: ast.Expression) -> ast.Expression:
        """Convert the operands that are JSON to the type that their place needs."""
        match node:
            case ast.And() | ast.Or() | ast.Not():
                return self._all_placed(node, BOOLEAN)
            case ast.Sign() | ast.Call("sum" | "avg"):
                return self._all_placed(node, NUMERIC)
            case ast.Like() | ast.Compare("~" | "~*" | "!~" | "!~*") | ast.Call("string_agg"):
                return self._all_placed(node, TEXT)
            case ast.Cast(operand, name):
                sql = type_named(name)
                if _arrow_in(operand):
                    return node if is_json(sql) or sql.element else ast.Cast(self._placed(operand, TEXT), name)
                return ast.Cast(self._placed(operand, sql), name)
            case ast.Chain(left, ((operator, right),)) if operator in _ARITHMETIC:
                is_removal = operator == "-" and not _arrow_in(left)
                return node if is_removal or not any(map(_arrow_in, (left, right))) else self._all_placed(node, NUMERIC)
            case ast.Chain(left, (("->>" | "#>" | "#>>", _),)):
                return ast.Chain(_raw(left), node.rest)
            case ast.Compare(operator, left, right) if operator in _EQUALITIES and _arrow_in(left):
                return ast.Compare(operator, left, self._as_json(right, left))
            case ast.In(operand, items, negated, None) if _arrow_in(operand):
                return ast.In(operand, tuple([self._as_json(one, operand) for one in items]), negated)
            case ast.Quantified(operator, left, ast.Cast(ast.Literal(str(text)), ast.TypeName("jsonb")), every):
                return ast.Quantified(operator, left, array_of(Json(text)), every) if text[0] == "[" else node
            case ast.Compare() | ast.Between() | ast.In() | ast.Chain(_, (("||" | "@>" | "<@" | "&&", _),)):
                return self._alike(node)
            case ast.Case():
                return self._case(node)
            case ast.Call(name) if name in _ALTERNATIVES:
                return self._alike(node)
            case ast.Call(name, arguments) if "json" not in name and any(map(_arrow_in, arguments)):
                return self._for_function(node)
        return node

    def _case(self, node: ast.Case) -> ast.Case:
        tests = [test for test, _ in node.whens]
        if node.operand is None:
            tested, tests = None, list(map(self.condition, tests))
        else:
            tested, *tests = operands_of(self._alike(ast.Row((node.operand, *tests))))
        results = [result for _, result in node.whens] + ([node.otherwise] if node.otherwise else [])
        results = operands_of(self._alike(ast.Row(tuple(results))))
        return ast.Case(tested, tuple(zip(tests, results, strict=False)), node.otherwise and results[-1])

    def _for_function(self, node: ast.Call) -> ast.Expression:
        if reads_many_rows(node):
            return node
        on_numbers, on_texts = self._all_placed(node, NUMERIC), self._all_placed(node, TEXT)
        if (self.types.result(on_numbers, self.reader) or UNKNOWN).stored in (Type.DECIMAL, Type.FLOAT):
            return on_numbers
        return node if self.types.result(on_texts, self.reader) is None else on_texts

    def _alike(self, node: ast.Expression) -> ast.Expression:
        """Convert the operands that are JSON to the type of the others."""
        operands = operands_of(node)
        open_ones = [one for one in operands if _arrow_in(one) or _listed(one) or _moment(one) or self._is_days(one)]
        others = [one for one in operands if one not in (*open_ones, ast.Literal(None))]
        if not others or not open_ones:
            return node
        return self._all_placed(node, TEXT if is_quoted(others[0]) else self.types.of(others[0]))

    def _is_days(self, node: ast.Expression) -> bool:
        return self.types.of(node).name == "interval" and node in self._days

    def _all_placed(self, node: ast.Expression, sql: SqlType) -> ast.Expression:
        return with_operands(node, lambda one: self._placed(one, sql) if isinstance(one, ast.Expression) else one)

    def _placed(self, node: ast.Expression, sql: SqlType) -> ast.Expression:
        """Return a member of JSON as a value of this type, or NULL if it has another. Other operands stay."""
        if sql.element and (listed := _listed(node)):
            return self.types.cast(array_of(listed), sql)
        if sql.name in ("timestamp", "date") and (moment := _moment(node)):  # it must not depend on the reader's zone
            return self.types.cast(moment, named("timestamp"))
        if sql.category == "N" and self._is_days(node):
            return self._days[node]
        member = _arrow_in(node)
        if member is None or sql is UNKNOWN or is_json(sql) or sql.element:
            return node
        *path, (_, name) = member.rest
        text = self.types.marked(ast.Chain(member.first, (*path, ("->>", name))), TEXT)
        if sql.category == "S":
            return text
        if sql.category not in "NB":
            return self.types.cast(text, sql)
        kind = ast.Literal("number" if sql.category == "N" else "boolean")
        value = self.types.cast(text, NUMERIC if sql.category == "N" else sql)
        test = ast.Compare("=", ast.Call("jsonb_typeof", (member,)), kind)
        return self.types.marked(ast.Case(None, ((test, value),)), self.types.of(value))

    def _as_json(self, node: ast.Expression, member: ast.Expression) -> ast.Expression:
        """Return an operand that is compared with a member as JSON."""
        if isinstance(node, ast.Literal) and isinstance(node.value, str) and member in self._arrows:
            with suppress(msgspec.DecodeError):
                msgspec.json.decode(node.value)
                return self.types.cast(node, JSONB)
        if isinstance(node, ast.Literal) and node.value is not None:
            return self.types.cast(ast.Literal(as_json(node.value)), JSONB)
        return node if is_json(self.types.of(node)) or is_quoted(node) else self._call("to_jsonb", JSONB, node)


def _arrow_in(node: ast.Expression) -> ast.Chain | None:
    """Return the ``a -> b`` inside a result of ``ToPostgres._member``."""
    match node:
        case ast.Call("nullif", (ast.Chain(_, (*_, ("->", _))) as member, ast.Cast(ast.Literal("null")))):
            return member
    return None


def _raw(node: ast.Expression) -> ast.Expression:
    return _arrow_in(node) or node


def _listed(node: ast.Expression) -> Json | None:
    """Return the value of a constant that was written as a JSON array."""
    match node:
        case ast.Cast(ast.Literal(str(text)), ast.TypeName("jsonb")) if text.startswith("["):
            return Json.parse(text)
    return None


def _moment(node: ast.Expression) -> ast.Literal | None:
    """Return the text of a constant that was written as a TIMESTAMP. It is in UTC."""
    match node:
        case ast.Cast(ast.Literal(str(text)) as constant, name) if text.endswith("Z"):
            return constant if type_named(name).name == "timestamptz" else None
    return None


def _from_one(array: ast.Expression, position: ast.Expression) -> ast.Expression:
    """Return PostgreSQL's subscript for one of KVQL, where negative ones count from the end."""
    level = 1
    while isinstance(array, ast.Index):
        array, level = array.operand, level + 1
    length = ast.Call("array_length", (array, ast.Literal(level)))
    if isinstance(position, ast.Literal) and type(position.value) is int:
        if position.value >= 0:
            return ast.Literal(position.value + 1)
        return length if position.value == -1 else chained(length, "-", ast.Literal(-position.value - 1))
    start = ast.Case(None, ((ast.Compare("<", position, ast.Literal(0)), length),), ast.Literal(0))
    return chained(chained(start, "+", position), "+", ast.Literal(1))
