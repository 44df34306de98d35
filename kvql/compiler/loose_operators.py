"""Convert a ``Compare`` whose operator belongs to another kind of node.

Applications use ``Compare`` for any operator between two operands::

    Compare("@>", a, b)                →  Chain(a, (("@>", b),))
    Compare("IS", a, Literal(None))    →  IsTest(a, TestKind.NULL)
    Compare("NOT IN", a, Row((b, c)))  →  In(a, (b, c), negated=True)
"""

from __future__ import annotations

from typing import Final

from kvql import ast

CHAIN_OPERATORS: Final = ("+", "-", "*", "/", "%", "^", *sorted(ast.OPERATORS))
_LIKES: Final = ("~~", "~~*", "!~~", "!~~*")
_TESTS: Final = {None: ast.TestKind.NULL, True: ast.TestKind.TRUE, False: ast.TestKind.FALSE}


def proper_node(node: ast.Compare) -> ast.Expression:
    """Return the node that the parser builds for the same text, or ``node`` itself if no conversion applies."""
    operator = " ".join(node.operator.upper().split())
    negated = "NOT" in operator.split()
    left = node.left
    span = node.span
    match operator, node.right:
        case _, right if operator in CHAIN_OPERATORS:
            return ast.Chain(left, ((operator, right),), span=span)
        case _, right if operator in _LIKES:
            return ast.Like(left, right, None, operator.endswith("*"), operator.startswith("!"), span=span)
        case "^@", right:
            return ast.Compare("^=", left, right, span=span)
        case "AND", right:
            return ast.And((left, right), span=span)
        case "OR", right:
            return ast.Or((left, right), span=span)
        case "IS" | "IS NOT", ast.Literal(value=None | bool() as value):
            return ast.IsTest(left, _TESTS[value], negated, span=span)
        case "IS" | "IS NOT", ast.Column(parts=[str(word)]) if word.upper() in ("MISSING", "UNKNOWN"):
            return ast.IsTest(left, ast.TestKind(word.upper()), negated, span=span)
        case "IN" | "NOT IN", ast.Row(items=items):
            return ast.In(left, items, negated, span=span)
        case "IN" | "NOT IN", ast.Subquery(select=select):
            return ast.In(left, (), negated, select, span=span)
        case "IN" | "NOT IN", array:
            return ast.Quantified("<>" if negated else "=", left, array, negated, span=span)
        case "SIMILAR TO" | "NOT SIMILAR TO", pattern:
            return ast.Compare("!~" if negated else "~", left, ast.Call("similar_to_escape", (pattern,)), span=span)
        case "OVERLAPS", ast.Row(items=[_, _] as period) if isinstance(left, ast.Row):
            return ast.Call("overlaps", (*left.items, *period), span=span)
        case "AT TIME ZONE", zone:
            return ast.Call("timezone", (zone, left), span=span)
    return node
