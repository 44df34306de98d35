"""Write a syntax tree as the text of a statement. Parsing this text gives an equal tree.

``words`` writes names, keys and values, and puts them in quotes where needed. ``expressions`` adds brackets only where
the precedence of operators needs them. ``queries`` and ``statements`` write the clauses.
"""

from __future__ import annotations

from kvql import ast
from kvql.printer.expressions import expression
from kvql.printer.statements import statement


def unparse(node: ast.Statement | ast.Expression) -> str:
    """Return the text of a syntax tree on one line, with keywords in upper case and without ``;``."""
    if isinstance(node, ast.Expression):
        return expression(node)
    return statement(node)


__all__ = ["unparse"]
