"""Turn an expression of the catalog back into a syntax tree. This is the reverse of ``kvql.compiler.expressions``.

Such an expression reads one row, so it has no subquery, aggregate or window. ``decompiler`` adds these.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kvql import ast, errors
from kvql.printer.expressions import precedence
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.sql.expressions import decoding
from kvql_server.sql.expressions.code_fragments import (
    AS_WRITTEN,
    EVERY,
    HAS_ELSE,
    HAS_ESCAPE,
    HAS_OPERAND,
    INSENSITIVE,
    NEGATED,
)
from kvql_server.sql.expressions.decoding import decoded
from kvql_server.sql.expressions.library.arrays import is_array, items_of
from kvql_server.sql.expressions.trees import Node, reduced

_COMPARISONS: Final[dict[int, str]] = {
    pb.OP_EQ: "=", pb.OP_NE: "<>", pb.OP_LT: "<", pb.OP_LE: "<=", pb.OP_GT: ">", pb.OP_GE: ">=",
    pb.OP_STARTS_WITH: "^=",
}  # fmt: skip
_CHAINS: Final[dict[int, str]] = {
    pb.OP_CONCAT: "||", pb.OP_ADD: "+", pb.OP_SUBTRACT: "-", pb.OP_MULTIPLY: "*", pb.OP_DIVIDE: "/", pb.OP_MODULO: "%",
}  # fmt: skip


def tree_of(stored: str) -> ast.Expression:
    """Return the syntax tree of a default, a CHECK, a generated column, or a part of an index."""
    return reduced(decoding.tree_of(decoded(stored)), of_node)


def chained(left: ast.Expression, operator: str, right: ast.Expression) -> ast.Chain:
    """Return ``left operator right``. Operators of equal precedence form one chain, which needs no brackets."""
    if isinstance(left, ast.Chain) and precedence(left.rest[0][0]) == precedence(operator):
        return ast.Chain(left.first, (*left.rest, (operator, right)))
    return ast.Chain(left, ((operator, right),))


def array_of(value: Json) -> ast.Array:
    """Return a JSON array as ``ARRAY[…]``."""
    return ast.Array(tuple([ast.Literal(item) for item in items_of(value) or ()]))


def of_node(node: Node, operands: list[ast.Expression]) -> ast.Expression:
    flags = node.step.flags
    match node.op:
        case pb.OP_CONSTANT:
            return array_of(node.value) if flags & AS_WRITTEN and is_array(node.value) else ast.Literal(node.value)
        case pb.OP_COLUMN:
            return ast.Column(tuple(node.parts))
        case pb.OP_NEGATE | pb.OP_PLUS:
            return ast.Sign("-" if node.op == pb.OP_NEGATE else "+", operands[0])
        case pb.OP_CAST | pb.OP_TRY_CAST:
            cast = ast.Cast if node.op == pb.OP_CAST else ast.TryCast
            return cast(operands[0], ast.TypeName(node.name, tuple(_values(operands[1:]))))
        case pb.OP_INDEX:
            return ast.Index(*operands)
        case pb.OP_EACH | pb.OP_EACH_VALUE:
            return ast.Each(operands[0], of_object=node.op == pb.OP_EACH_VALUE)
        case pb.OP_EACH_VALUES:
            return _further(operands[0], ast.EachMember())
        case pb.OP_EACH_FIELD:
            return _further(operands[0], node.name)
        case pb.OP_EACH_INDEX:
            return _further(*operands)
        case pb.OP_EACH_ITEMS:
            return _further(operands[0], ast.Star())
        case pb.OP_FIELD:
            return ast.Field(operands[0], node.name)
        case pb.OP_CALL if len(operands) == 2 and node.name in (ast.OPERATORS - {"->"}) | {"^"}:
            return chained(operands[0], node.name, operands[1])
        case pb.OP_CALL:
            return ast.Call(node.name, tuple(operands))
        case pb.OP_CASE:
            otherwise = operands.pop() if flags & HAS_ELSE else None
            tested = operands.pop(0) if flags & HAS_OPERAND else None
            return ast.Case(tested, tuple(zip(operands[::2], operands[1::2], strict=True)), otherwise)
        case pb.OP_JSON_ARRAY if flags & AS_WRITTEN:
            return ast.Array(tuple(operands), node.parts[0] if node.parts else "")
        case pb.OP_JSON_ARRAY:
            return ast.JsonArray(tuple(operands))
        case pb.OP_JSON_OBJECT:
            return ast.JsonObject(tuple(zip(_values(operands[::2]), operands[1::2], strict=True)))
        case op if op in _CHAINS:
            return chained(operands[0], _CHAINS[op], operands[1])
    return _condition(node, operands)


def _further(path: ast.Expression, step: str | ast.EachMember | ast.Expression) -> ast.Each:
    if isinstance(path, ast.Each):
        return ast.Each(path.operand, (*path.steps, step), path.of_object)
    return ast.Each(path, (step,))


def _condition(node: Node, operands: list[ast.Expression]) -> ast.Expression:
    flags = node.step.flags
    is_negated = bool(flags & NEGATED)
    match node.op:
        case pb.OP_AND:
            return ast.And(tuple(operands))
        case pb.OP_OR:
            return ast.Or(tuple(operands))
        case pb.OP_NOT:
            return ast.Not(operands[0])
        case pb.OP_IS_NULL:
            return ast.IsTest(operands[0], ast.TestKind.NULL, is_negated)
        case pb.OP_IS_MISSING:
            return ast.IsTest(operands[0], ast.TestKind.MISSING, is_negated)
        case pb.OP_DISTINCT:
            return ast.Compare("IS NOT DISTINCT FROM" if is_negated else "IS DISTINCT FROM", *operands)
        case pb.OP_LIKE:
            escape = operands[2] if flags & HAS_ESCAPE else None
            return ast.Like(operands[0], operands[1], escape, bool(flags & INSENSITIVE), is_negated)
        case pb.OP_BETWEEN:
            return ast.Between(operands[0], operands[1], operands[2], is_negated)
        case pb.OP_IN:
            return ast.In(operands[0], tuple(operands[1:]), is_negated)
        case pb.OP_ANY:
            left = operands[0] if len(operands) == 2 else ast.Row(tuple(operands[:-1]))
            return ast.Quantified(_comparison(node.step.argument, flags), left, operands[-1], bool(flags & EVERY))
    return ast.Compare(_comparison(node.op, flags), *operands)


def _comparison(op: int, flags: int) -> str:
    if op == pb.OP_MATCH:
        return ("!~" if flags & NEGATED else "~") + ("*" if flags & INSENSITIVE else "")
    if op == pb.OP_LIKE:
        return ("NOT " if flags & NEGATED else "") + ("ILIKE" if flags & INSENSITIVE else "LIKE")
    if op not in _COMPARISONS:
        raise errors.error(errors.NOT_SUPPORTED, "the expression has an operator that cannot be printed")
    return _COMPARISONS[op]


def _values(constants: Sequence[ast.Expression]) -> list[Any]:
    values = [one.value for one in constants if isinstance(one, ast.Literal)]
    if len(values) < len(constants):
        raise errors.error(errors.NOT_SUPPORTED, "cannot print an expression with a computed name or type modifier")
    return values
