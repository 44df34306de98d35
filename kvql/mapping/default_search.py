"""Make ``find`` see the defaults that a class fills in for the fields that a document lacks.

    plan = 'free'
    (CASE WHEN plan IS MISSING THEN ({"plan": "free"})."plan" ELSE plan END) = 'free'

No index matches such an expression. So a comparison that the default fails, such as ``plan = 'pro'``, is left alone.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any, Final, NamedTuple

from kvql import ast
from kvql.language.names import KEY, VALUE, exact, in_quotes
from kvql.mapping.layouts import NO_DEFAULT, Field, Layout, Record, alternatives
from kvql.mapping.libraries import MISFITS
from kvql.node import Node
from kvql.syntax.parsing import parse_expression, parse_statement
from kvql.values import Json

_ORDER_BY: Final = "SELECT 1 ORDER BY "
_TESTS: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "=": operator.eq,
    "<>": operator.ne,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


class _Default(NamedTuple):
    value: Any
    """The default in the form that a document has."""
    depth: int
    """The number of names in the path of its field."""


class DefaultSearch:
    """Rewrites the SQL for the documents of one class. ``dump`` gives the stored form of a field's value."""

    def __init__(self, layout: Layout, dump: Callable[[Any], Any]) -> None:
        self._layout = layout
        self._dump = dump

    def condition(self, text: str, parameters: Any) -> str:
        return self._rewritten(text, self._in_condition(_parsed_condition(text), parameters), 0)

    def order(self, text: str) -> str:
        orders = _parsed_order(text).order_by
        return self._rewritten(text, _references(orders), len(_ORDER_BY))

    def _in_condition(self, node: Node, parameters: Any) -> Iterator[ast.Column]:
        """Yield the columns whose defaults can change which rows match."""
        if isinstance(node, ast.And | ast.Or):
            for term in node.terms:
                yield from self._in_condition(term, parameters)
        elif not self._rejects_default(node, parameters):
            yield from _references(node)

    def _rejects_default(self, node: Node, parameters: Any) -> bool:
        """Return whether this is a simple comparison that is certainly false for a document without the field."""
        match node:
            case ast.Compare(name, ast.Column() as column, operand) if name in _TESTS:
                operands: tuple[Any, ...] = (operand,)
            case ast.In(ast.Column() as column, operands, False, None):
                name = "="
            case _:
                return False
        path = _path(column)
        defaults = list(self._defaults(path))
        if not path or any(one.depth != len(path) for one in defaults):
            return False
        values = [_constant(one, parameters) for one in operands]
        return NO_DEFAULT not in values and all(_fails(name, one.value, value) for one in defaults for value in values)

    def _defaults(self, path: tuple[str, ...]) -> Iterator[_Default]:
        """Yield the defaults of the fields along a path."""
        layout = self._layout
        for depth, name in enumerate(path, 1):
            record = _record(layout)
            if record is None or name not in record.fields:
                return
            if (value := self._stored_default(record.fields[name])) is not None:
                yield _Default(value, depth)
            layout = record.fields[name].layout

    def _stored_default(self, field: Field) -> Any:
        """Return None unless the field has the same default for every object."""
        with suppress(*MISFITS):
            if field.default is not NO_DEFAULT:
                return self._dump(field.default)
            if field.factory is not None and _is_pure(field.factory):
                value = self._dump(field.factory())
                return value if value == self._dump(field.factory()) else None
        return None

    def _rewritten(self, text: str, columns: Iterator[ast.Column], offset: int) -> str:
        """Replace the columns in the text itself, so that its ``?`` parameters keep their numbers."""
        spans = {column.span.shift(-offset): _path(column) for column in columns if column.span is not None}
        for (start, end), path in sorted(spans.items(), reverse=True):
            if replacement := self._field(path) if path else self._document():
                text = text[:start] + replacement + text[end:]
        return text

    def _field(self, path: tuple[str, ...]) -> str:
        cases = []
        for value, depth in self._defaults(path):
            # an optional parent may be null, and a namespace may hold other kinds of values
            parent = self._is_object() if depth == 1 else f"{_sql(path[: depth - 1])} IS NOT NULL"
            fallback = _sql(path[depth - 1 :], f"({Json.dump({path[depth - 1]: value}).text})")
            cases.append(f"WHEN {_sql(path[:depth])} IS MISSING AND {parent} THEN {fallback}")
        return f"(CASE {' '.join(cases)} ELSE {_sql(path)} END)" if cases else ""

    def _document(self) -> str:
        record = _record(self._layout)
        names = [] if record is None else list(map(str, record.fields))
        defaults = {name: default.value for name in names for default in self._defaults((name,))}
        if not defaults:
            return ""
        return f"(CASE WHEN {self._is_object()} THEN {Json.dump(defaults).text} || value ELSE value END)"

    def _is_object(self) -> str:
        """Return a test for whether a value looks like a document of the class."""
        record = _record(self._layout)
        for name, field in () if record is None else record.fields.items():
            if field.is_required and not field.aliases:
                return f"{_sql((str(name),))} IS NOT MISSING"
        return "jsonb_typeof(to_jsonb(value)) = 'object'"


@lru_cache(maxsize=64)
def _parsed_condition(text: str) -> Node:
    return parse_expression(text)


@lru_cache(maxsize=64)
def _parsed_order(text: str) -> Any:
    return parse_statement(f"{_ORDER_BY}{text}\n")


def _references(node: Any) -> Iterator[ast.Column]:
    """Yield the columns that read a field, and each ``value`` that is followed by an operator such as ``->``."""
    match node:
        case ast.Select() | ast.IsTest(kind=ast.TestKind.MISSING):  # another table, or a question about what is stored
            return
        case ast.Column():
            yield from [node] if _path(node) else []
        case ast.Index(ast.Column() as base) | ast.Chain(ast.Column() as base, (("->" | "->>" | "@>", _), *_)):
            yield from [base] if base.parts[0].lower() != KEY else []
            yield from _references(tuple(getattr(node, name) for name in node._fields[1:]))
        case Node():
            yield from _references(tuple(getattr(node, name) for name in node._fields))
        case tuple():
            for part in node:
                yield from _references(part)


def _path(column: ast.Column) -> tuple[str, ...]:
    """Return the names that lead from the document to a field. There are none for the key and its metadata."""
    first = column.parts[0].lower()
    if first == KEY:
        return ()
    return tuple(map(exact, column.parts[1:] if first == VALUE else column.parts))


def _sql(path: tuple[str, ...], document: str = VALUE) -> str:
    return ".".join([document, *map(in_quotes, path)])


def _record(layout: Layout) -> Record | None:
    """Return the class of a value, unless it can be one of several."""
    records = [one for one in alternatives(layout) if isinstance(one, Record)]
    return records[0] if len(records) == 1 and not records[0].is_array else None


def _is_pure(factory: Callable[..., Any]) -> bool:
    """Return whether a factory is safe to call: a class, or a function such as ``lambda: ["user"]``."""
    code = getattr(factory, "__code__", None)
    return isinstance(factory, type) if code is None else not (code.co_names or code.co_freevars)


def _constant(node: Any, parameters: Any) -> Any:
    """Return the value of a literal or a parameter, or else ``NO_DEFAULT``."""
    if isinstance(node, ast.Literal):
        return node.value
    if isinstance(node, ast.Param):
        with suppress(LookupError, TypeError):  # the statement reports missing parameters
            return parameters[node.name]
    return NO_DEFAULT


def _fails(comparison: str, default: Any, value: Any) -> bool:
    """Return whether a comparison is false, for the types that Python and SQL compare in the same way."""
    if type(default) is not type(value):
        return False
    is_alike = type(value) in (int, float, bool) or (type(value) is str and comparison == "=")
    return is_alike and not _TESTS[comparison](default, value)
