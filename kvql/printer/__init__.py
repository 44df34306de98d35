"""Turn a syntax tree back into text. Parsing that text gives an equal tree.

Start with ``unparse`` in this module. ``statements``, ``queries`` and ``definitions`` write the clauses.
``expressions`` adds brackets only where operator precedence requires them, and ``words`` writes names, keys and values,
quoting them if necessary.
"""

from __future__ import annotations

from collections.abc import Iterable

from kvql import ast
from kvql.node import Node
from kvql.printer import queries
from kvql.printer.expressions import expression
from kvql.printer.statements import statement


def unparse(node: ast.Statement | ast.Expression | ast.FromItem | ast.Item | Iterable[ast.Statement]) -> str:
    """Return the text of a syntax tree on one line, with keywords in upper case and without ``;``.

    Several statements, such as the result of ``parse``, get a line each, with ``;`` between them. Raise ``TypeError``
    for a tree with a wrong value in a field.
    """
    if isinstance(node, str):
        raise TypeError("unparse() expects syntax trees, not str; use kvql.unparse(kvql.parse(text))")
    if not isinstance(node, Node) and isinstance(node, Iterable):
        return ";\n".join(map(unparse, node))
    try:
        return _text(node)
    except (AssertionError, AttributeError):
        from kvql.language.node_fields import check_tree

        check_tree(node)
        raise


def _text(node: object) -> str:
    if isinstance(node, ast.Expression):
        return expression(node)
    if isinstance(node, ast.Statement):
        return statement(node)
    if isinstance(node, ast.FromItem):
        return queries.source(node)
    if isinstance(node, ast.Item):
        return queries.items((node,))
    raise TypeError(f"unparse() expects a statement, expression, source or item, not {type(node).__name__}")


__all__ = ["unparse"]
