"""Translate the operators of a definition from PostgreSQL's rules to KVQL's."""

from __future__ import annotations

from kvql import ast
from kvql_server.sql.ddl_printing.translation import Changing, type_named
from kvql_server.sql.ddl_printing.typed import BOOLEAN, INTEGER, JSONB, UNKNOWN
from kvql_server.sql.expressions.to_syntax_tree import chained


class ToKvql(Changing):
    def _rewritten(self, node: ast.Expression) -> ast.Expression | None:
        of = self.types.of
        match node:
            case ast.Index(array, position) if (element := self._element(array)) is not None:
                return self.types.marked(ast.Index(array, _from_zero(position)), element)
            case ast.Index(array) if of(array) is UNKNOWN and not isinstance(array, ast.Column | ast.Index):
                return self.doubt(node, "counts from 0 under these rules")
            case ast.Call("->"):
                return self.types.marked(node, JSONB)
            case ast.IsTest(ast.Call("->") as member, ast.TestKind.NULL, negated):
                return self.types.marked(ast.IsTest(member, ast.TestKind.MISSING, negated), BOOLEAN)
            case ast.Cast(operand, ast.TypeName("char" | "character", ())):
                return self.operator(ast.Cast(operand, ast.TypeName("char", (1,))))
            case ast.Cast(ast.Call("->"), name) if type_named(name).category == "S":
                return self.doubt(node, "has no quotes around a text under these rules")
            case ast.Chain(left, (("-", right),)) if of(left).name == of(right).name == "date":
                return self.types.cast(ast.Call("extract", (ast.Literal("day"), node)), INTEGER)
            case ast.Chain(left, (("<<", _),)) if of(left).name in ("int2", "int4"):
                return self.doubt(self._checked(node), "has 64 bits under these rules")
            case ast.Call("timezone", (_, time)) if of(time).name == "timestamp":
                return self.doubt(node, "converts in the other direction under these rules")
        return self._with_texts(node)


def _from_zero(position: ast.Expression) -> ast.Expression:
    """Return KVQL's subscript for one of PostgreSQL, where those below 1 find nothing."""
    if isinstance(position, ast.Literal) and type(position.value) is int:
        return ast.Literal(position.value - 1 if position.value > 0 else None)
    return ast.Case(None, ((ast.Compare(">", position, ast.Literal(0)), chained(position, "-", ast.Literal(1))),))
