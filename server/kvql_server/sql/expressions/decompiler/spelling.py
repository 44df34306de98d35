"""Make the syntax tree of an expression that is only shown, as in EXPLAIN or SHOW HISTORY.

The history stores these texts, and users search it. So where the language has several spellings, always use the same.
"""

from __future__ import annotations

from typing import Any, Final

from kvql import ast
from kvql.node import changed
from kvql.printer.expressions import Level, expression, order_by, window
from kvql.printer.statements import loop
from kvql.printer.words import Verbatim
from kvql.v1 import kvql_pb2 as pb
from kvql.values import literal, sql_types
from kvql_server.sql.expressions import code_fragments
from kvql_server.sql.expressions.decompiler import expressions
from kvql_server.sql.expressions.library.arrays import is_array
from kvql_server.sql.expressions.trees import QUERIES, Node, reduced

MASK: Final = ast.Literal(Verbatim("?"))
_DEPTH_MAX: Final = 40
"""A deeper tree is printed in pieces, because the printer is recursive."""
_CHAIN_MAX: Final = 500
_AS_FUNCTIONS: Final = ("array_slice", "extract", "normalize", "position", "timezone")
_UNQUOTED: Final = ("DOUBLE", "INTERVAL", "TIMESTAMP")
_TIGHT: Final = frozenset({
    pb.OP_CONCAT, pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_MULTIPLY, pb.OP_DIVIDE, pb.OP_MODULO, pb.OP_LIKE, pb.OP_MATCH,
    pb.OP_BETWEEN, pb.OP_IN,
})  # fmt: skip
"""Beside these, an operator such as ``->>`` stands in brackets."""


def cut(text: str, most: int) -> str:
    return text if len(text) <= most else text[:most] + " …"


def tree_of(root: Node, query: expressions.Query, most: int, *, with_values: bool) -> Any:
    """Return the tree for a text that is cut after ``most`` characters."""

    def with_depth(node: Node, parts: list[tuple[Any, int]]) -> tuple[Any, int]:
        if node.op == pb.OP_CONSTANT:
            return (_constant(node, query, most) if with_values else MASK), 0
        if node.written is not node:
            return parts[0]
        operands = [tree for tree, _ in parts]
        tree = _of_node(node, operands, query, most, with_values=with_values)
        depth = max([depth for _, depth in parts], default=0)
        terms = len(tree.rest) if isinstance(tree, ast.Chain) else 1
        if (depth > _DEPTH_MAX or terms > _CHAIN_MAX) and isinstance(tree, ast.Expression):
            return _printed(tree, most), 0
        return tree, depth + 1 if terms == 1 else max(depth, parts[-1][1] + 1)

    return reduced(root, with_depth, lambda node: node.op not in QUERIES)[0]


def text_of(tree: Any) -> str:
    """Print a result of ``tree_of``. A plan also shows parts that are no expressions by themselves."""
    match tree:
        case None:
            return ""
        case ast.Order():
            return order_by((tree,)).removeprefix("ORDER BY ")
        case ast.Window():
            return f" OVER {window(tree)}"
        case (value, ast.ForEach() as each):
            return expression(value) + loop(each)
    return expression(tree)


def _constant(node: Node, query: expressions.Query, most: int) -> Any:
    if node.step.flags & code_fragments.AS_WRITTEN and is_array(node.value):
        return _printed(expressions.of_node(node, [], query), most)
    return ast.Literal(Verbatim(cut(literal(node.value), most)))


def _printed(tree: ast.Expression, most: int) -> ast.Literal:
    """Return an operand that the printer leaves as it is."""
    return ast.Literal(Verbatim(cut(expression(tree, Level.POSTFIX), most)))


def _is_operator(node: Node) -> bool:
    return node.op == pb.OP_CALL and (node.name in ast.OPERATORS or node.name == "^")


def _of_node(node: Node, operands: list[Any], query: expressions.Query, most: int, *, with_values: bool) -> Any:
    op = node.op
    if op == pb.OP_CALL and node.step.flags & code_fragments.VIEW_RULES and operands:
        return operands[0]
    if op == pb.OP_COLUMN and node.parts[0].upper() in _UNQUOTED:
        return ast.Column((Verbatim(node.parts[0]), *node.parts[1:]))
    if op in (pb.OP_JSON_OBJECT, pb.OP_JSON_ARRAY):
        operands = [_printed(one, most) if isinstance(one, ast.JsonObject | ast.JsonArray) else one for one in operands]
    if op == pb.OP_JSON_OBJECT and with_values:  # these constants are written as names
        operands[::2] = [ast.Literal(name.value) for name in node.children[::2]]
    elif op == pb.OP_CALL and node.name == "=>" and with_values:
        operands[0] = ast.Literal(node.children[0].value)
    elif _is_operator(node):
        operands = [ast.Row((one,)) if isinstance(one, ast.Chain | ast.Sign) else one for one in operands]
    elif op == pb.OP_STARTS_WITH and node.children[1].op == pb.OP_CONCAT:
        operands[1] = ast.Literal(Verbatim(expression(operands[1])))
    elif op in _TIGHT:
        for at, child in enumerate(node.children[:1] if op == pb.OP_IN else node.children):
            if _is_operator(child):
                operands[at] = ast.Row((operands[at],))
    elif op in (pb.OP_INDEX, pb.OP_EACH) and isinstance(operands[0], ast.Call | ast.Case):
        operands[0] = _printed(operands[0], most)
    return _respelt(expressions.of_node(node, operands, query))


def _respelt(tree: Any) -> Any:
    match tree:
        case ast.Call(name) if name in _AS_FUNCTIONS:
            return changed(tree, name=Verbatim(name))
        case ast.Cast(_, ast.TypeName(name, arguments)) | ast.TryCast(_, ast.TypeName(name, arguments)):
            return changed(tree, type=ast.TypeName(sql_types.shown(name), arguments))
        case ast.Sign(sign, operand) if not isinstance(operand, ast.Sign):
            return ast.Sign(f"{sign} ", operand)
        case ast.And(terms) | ast.Or(terms) if type(terms[0]) is type(tree):
            first: Any = terms[0]
            return changed(tree, terms=(*first.terms, *terms[1:]))
    return tree
