"""Find out whether a condition of ``find`` looks inside values, which SQL can't do if they are encoded or pickled."""

from __future__ import annotations

from functools import lru_cache

from kvql import ast, errors
from kvql.language.names import CLOCKS
from kvql.node import Node
from kvql.syntax.parsing import parse_expression, parse_statement


@lru_cache(maxsize=64)
def reads_contents(condition: str, order: str | None, *, is_pickled: bool) -> bool:
    """Return whether a condition or an order reads a field. For pickles, comparing the whole value counts too."""
    nodes: list[Node] = [parse_expression(condition)]
    if order is not None:
        nodes += parse_statement(f"SELECT 1 ORDER BY {order}\n").find_all(ast.Order)
    # the names in a subquery may belong to another namespace
    own = [node for root in nodes if root.find(ast.Select) is None for node in root.walk()]
    return any(_is_field(node) or (is_pickled and _compares_value(node)) for node in own)


def _is_value(node: Node) -> bool:
    return isinstance(node, ast.Column) and [part.lower() for part in node.parts] == ["value"]


def _is_field(node: Node) -> bool:
    match node:
        case ast.Column(parts):
            return not _is_value(node) and parts[0].lower() not in ("key", *CLOCKS)
        case ast.Field(base) | ast.Index(base) | ast.Chain(base, (("->" | "->>", _), *_)):
            return _is_value(base)
    return False


def _compares_value(node: Node) -> bool:
    match node:
        case ast.Compare():
            return _is_value(node.left) or _is_value(node.right)
        case ast.In() | ast.Between() | ast.Like():
            return _is_value(node.operand)
        case ast.Order(expression):
            return _is_value(expression)
    return False


def unreadable(*, is_pickled: bool) -> errors.Error:
    hint = "filter items() in Python, or store the values as documents"
    if is_pickled:
        return errors.error(errors.TYPE_MISMATCH, "find() cannot look inside pickled values", hint=hint)
    return errors.error(
        errors.TYPE_MISMATCH,
        "find() cannot read the fields of encoded values, because they aren't stored as documents",
        hint=f"if the encoder returns JSON text, write a field as (value::jsonb).name; otherwise, {hint}",
    )
