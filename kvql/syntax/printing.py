"""Print a syntax tree that a program may have made. KVQL's own trees need no check, and go to ``kvql.printer``."""

from __future__ import annotations

from collections.abc import Iterable

from kvql import ast, printer
from kvql.language.node_fields import check_texts
from kvql.node import Node


def unparse(node: ast.Statement | ast.Expression | ast.FromItem | ast.Item | Iterable[ast.Statement]) -> str:
    """Convert a syntax tree back to text, on one line, with uppercase keywords and no trailing semicolon.

    If you pass several statements, such as the result of ``parse``, they are put on separate lines with semicolons
    between them. A tree with an invalid value in one of its fields raises ``TypeError``.
    """
    if isinstance(node, Node):
        check_texts(node)
    elif isinstance(node, Iterable) and not isinstance(node, str):
        return ";\n".join(map(unparse, node))
    return printer.unparse(node)
