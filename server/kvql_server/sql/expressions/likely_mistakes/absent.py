"""Report that SET left a target alone because a field is missing, as for ``SET x = upper(x)`` without an ``x``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

from kvql import ast
from kvql.language.names import VALUE, part
from kvql.node import Node as Syntax
from kvql.node import changed
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.sql.expressions.code_fragments import HAS_ELSE
from kvql_server.sql.expressions.library.arrays import is_array
from kvql_server.sql.expressions.likely_mistakes.base import Names, Path, Slip, counted, extended, name_of
from kvql_server.sql.expressions.trees import Node

_NEVER_NULL: Final = frozenset({pb.OP_IS_NULL, pb.OP_IS_MISSING, pb.OP_DISTINCT, pb.OP_JSON_ARRAY, pb.OP_JSON_OBJECT})
_NO_ITEMS: Final = ast.Literal(Json("[]"))
_NO_MEMBERS: Final = ast.Literal(Json("{}"))


@dataclass(frozen=True)
class Absent(Slip):
    number: int
    """The index of the assignment in its clause."""
    target: Path
    field: Path
    """Inside FOR, both paths can begin with its variable."""

    def message(self, count: int) -> str:
        target = name_of(self.target) if self.target else "the value"
        return f"{name_of(self.field)} is missing from {counted(count)}, so SET left {target} unchanged there"

    def advice(self) -> str:
        return f"add the condition {name_of(self.field)} IS NOT MISSING, or supply a default with coalesce"

    def mended(self, node: Syntax, names: Names) -> Syntax:
        if not isinstance(node, ast.Update | ast.OnConflict | ast.MergeClause) or self.number >= len(node.assignments):
            return node
        changes = list(node.assignments)
        change = changes[self.number]
        if not isinstance(change, ast.Assignment):
            return node
        field: Any = next((one for one in change.value.walk() if names.means(one, self.field)), None)
        if field is None:
            return node
        value = change.value.transform(lambda one: self._with_default(one, field, change.target))
        if value != change.value:
            changes[self.number] = changed(change, value=value)
        elif change.loop is not None:
            loop = changed(change.loop, condition=_if_present(change.loop.condition, field))
            changes[self.number] = changed(change, loop=loop)
        elif isinstance(node, ast.MergeClause):
            return node.replace(condition=_if_present(node.condition, field))
        else:
            return node.replace(where=_if_present(node.where, field))
        return node.replace(assignments=changes)

    def _with_default(self, node: Syntax, field: ast.Expression, target: ast.Expression) -> Syntax:
        """Let an absent field count as nothing where something is added to it, or it is added, as jq does."""
        if not isinstance(node, ast.Chain):
            return node
        [(operator, right)] = node.rest
        if field not in (node.first, right):
            return node
        other = right if node.first == field else node.first
        default = None
        if operator == "||":
            default = _NO_MEMBERS if other == ast.Column((VALUE,)) else _empty_like(other)
        elif operator == "+" and field == target and isinstance(other, ast.Literal) and type(other.value) is int:
            default = ast.Literal(0)
        if default is None:
            return node
        filled = ast.Call("coalesce", (field, default))
        return ast.Chain(filled, node.rest) if node.first == field else ast.Chain(other, ((operator, filled),))


@dataclass(frozen=True)
class OnlyInItem(Absent):
    """The item has the field that the document lacks, as in ``SET i.q = q + 1 FOR i IN items END``."""

    def advice(self) -> str:
        return f"qualify {name_of(self.field)} with the FOR loop variable"

    def mended(self, node: Syntax, names: Names) -> Syntax:
        if not isinstance(node, ast.Assignment) or node.loop is None or not names.means(node.target, self.target):
            return node
        meant = extended(ast.Column((part(node.loop.variable),)), self.field)
        value = node.value.transform(lambda one: meant if names.means(one, self.field) else one)
        assignment: Syntax = changed(node, value=value)
        return assignment


def _empty_like(node: ast.Expression) -> ast.Literal | None:
    match node:
        case ast.Literal(Json() as value):
            return _NO_ITEMS if is_array(value) else _NO_MEMBERS
        case ast.JsonArray():
            return _NO_ITEMS
        case ast.JsonObject():
            return _NO_MEMBERS
    return None


def _if_present(condition: ast.Expression | None, field: ast.Expression) -> ast.Expression:
    test = ast.IsTest(field, ast.TestKind.MISSING, negated=True)
    if condition is None:
        return test
    return ast.And((*condition.terms, test) if isinstance(condition, ast.And) else (condition, test))


def causes(value: Node) -> Iterator[tuple[Node, Path]]:
    """Yield the fields whose absence can make a new value NULL, each as a name or a variable of FOR with further steps.

    An expression that can also give NULL on purpose has none: ``coalesce(n, NULL)``, or CASE without ELSE."""
    waiting = [value]
    while waiting:
        node = waiting.pop()
        start, steps = _path(node)
        if start.op in (pb.OP_COLUMN, pb.OP_ITEM):
            yield start, steps
        elif node.op == pb.OP_CASE:
            results = [node.children[at] for at in node.results]
            if node.step.flags & HAS_ELSE and not any(
                one.op == pb.OP_CONSTANT and one.value is None for one in results
            ):
                waiting += results
        elif node.op == pb.OP_CALL and node.name in ("coalesce", "ifnull"):
            waiting += node.children[-1:]
        elif node.op not in _NEVER_NULL and node.name != "nullif":
            waiting += reversed(node.children)


def _path(node: Node) -> tuple[Node, Path]:
    steps: Path = ()
    while node.op in (pb.OP_FIELD, pb.OP_INDEX) or (node.op == pb.OP_CALL and node.name == "->>"):
        step = node.name if node.op == pb.OP_FIELD else node.children[1].value
        if type(step) not in (str, int):
            break
        steps = (step, *steps)
        node = node.children[0]
    return node, steps
