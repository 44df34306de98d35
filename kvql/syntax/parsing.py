"""Parse exactly one statement or one expression."""

from __future__ import annotations

from typing import Any, Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.node import Node, changed
from kvql.parser.scripts import only_statement, parse
from kvql.span import Span

_BEFORE: Final = "SELECT 1 WHERE "
"""The grammar starts at a statement. After WHERE, no word can be an alias."""


def parse_statement(text: str, *, postgres: bool = False) -> ast.Statement:
    """Parse a string that contains exactly one statement. Anything else raises a syntax error (42601)."""
    return only_statement(text, parse(text, postgres=postgres))


def parse_expression(text: str, *, postgres: bool = False) -> ast.Expression:
    """Parse a single expression, such as ``total > :least``. Anything else raises a syntax error (42601).

    Positions in the tree and in errors are counted from the start of ``text``.
    """
    if not isinstance(text, str):
        raise TypeError(f"the expression to parse must be a str, not {type(text).__name__}")
    try:
        query, *others = parse(_BEFORE + text, postgres=postgres)
    except Error as error:
        error.span = error.span and _moved(error.span)
        error.source = text
        raise error from None
    if others or not isinstance(query, ast.Select) or query.where is None or not _is_bare(query):
        raise errors.error(
            errors.SYNTAX,
            "unexpected text after the expression",
            hint="remove any clauses or statements that follow the expression",
            span=Span(0, len(text)),
            source=text,
        )
    expression: ast.Expression = _with_moved_spans(query.where)
    return expression


def _is_bare(query: ast.Select) -> bool:
    return query == ast.Select(query.items, where=query.where)


def _moved(span: Span) -> Span:
    return Span(max(0, span.start - len(_BEFORE)), max(0, span.end - len(_BEFORE)))


def _with_moved_spans(part: Any) -> Any:
    if type(part) is tuple:
        return tuple(map(_with_moved_spans, part))
    if not isinstance(part, Node):
        return part
    fields = {name: _with_moved_spans(getattr(part, name)) for name in part._fields}
    return changed(part, **fields, span=part.span and _moved(part.span))
