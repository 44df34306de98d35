"""Rewrite a syntax tree into the form that the parser would produce, without changing its meaning.

An application can build trees that no text corresponds to. For example, it can add a WHERE clause to a UNION, or mix
``+`` and ``*`` in one ``Chain``. ``printable`` rewrites these with subqueries and parentheses. It can also build trees
that are printed correctly but are parsed into other nodes, such as a ``JsonArray`` of constants, which comes back as a
``Literal``. ``comparable`` removes such differences.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import timedelta
from decimal import Decimal
from itertools import groupby
from typing import Any, Final, TypeVar

from kvql import ast, errors
from kvql.language.names import USER, VALUE
from kvql.language.node_fields import child_fields
from kvql.node import Node, changed
from kvql.parser.build.expressions import SCHEMAS
from kvql.printer import words
from kvql.printer.expressions import expression, precedence
from kvql.syntax.parsing import parse_expression
from kvql.values import from_python, literal

_N = TypeVar("_N", bound=Node)
_ALL_COLUMNS: Final = (ast.Item(ast.Star()),)


def unprintable(reason: str) -> errors.Error:
    return errors.InterfaceError(f"the syntax tree cannot be printed: {reason}", sqlstate=errors.INVALID)


def with_quoted_user(tree: _N) -> _N:
    """Keep the quotes of ``"user"``, which is never the current user. Only the node's span records them."""
    return _rewritten(tree, _quoted_user)


def printable(tree: _N) -> _N:
    """Rewrite the nodes that the printer would otherwise print with another meaning."""
    return _rewritten(tree, _printable)


def comparable(tree: _N) -> _N:
    """Return a form that is only used for comparing. Two trees with equal forms have the same meaning."""
    return _rewritten(tree, lambda node: _comparable(_printable(node)))


def _rewritten(tree: _N, rule: Callable[[Any], Any]) -> _N:
    """Apply a rule to each node, children first. Unlike ``transform``, show the rule each node exactly as it is."""

    def visit(value: Any) -> Any:
        if type(value) is tuple:
            items = tuple(map(visit, value))
            return value if all(new is old for new, old in zip(items, value, strict=True)) else items
        if not isinstance(value, Node):
            return value
        fields = {}
        for name in child_fields(value):
            old = getattr(value, name)
            if old and (new := visit(old)) is not old:
                fields[name] = new
        return rule(changed(value, **fields) if fields else value)

    result: _N = visit(tree)
    return result


def _quoted_user(node: Any) -> Any:
    if type(node) is ast.Column and node.parts == (USER,) and node.span and node.span.end - node.span.start > len(USER):
        return ast.Column((words.Quoted(USER),))
    return node


# ── printable ─────────────────────────────────────────────────────────────────────────────────────────────────────


def _printable(node: Any) -> Any:
    match node:
        case ast.Literal(value=Decimal() as number):
            return parse_expression(literal(number))  # a whole number needs a cast to stay a DECIMAL
        case ast.Literal(value=value) if not isinstance(value, timedelta):
            return ast.Literal(from_python(value))
        case ast.Chain():
            return _chain_by_precedence(node)
        case ast.And() | ast.Or():
            return _one_list_of_terms(node)
        case ast.Combined():
            return _set_operations_by_precedence(node)
        case ast.Select():
            return _select(node)
        case ast.Joined():
            return _joined(node)
        case ast.With(recursive=True) if any(map(_hides_recursion, node.queries)):
            raise unprintable(
                "a recursive query can't have clauses that apply to the whole UNION; move them into its branches"
            )
    return node


def _one_list_of_terms(node: ast.And | ast.Or) -> ast.And | ast.Or:
    """Write ``(a AND b) AND c`` without parentheses. A loop that adds one term at a time can nest them too deeply."""
    terms: list[ast.Expression] = []
    for term in node.terms:
        terms += term.terms if isinstance(term, type(node)) else [term]
    return type(node)(tuple(terms))


def _chain_by_precedence(node: ast.Chain) -> ast.Expression:
    """A chain is evaluated from left to right, so one of 1, ``+ 2`` and ``* 3`` becomes ``(1 + 2) * 3``."""
    result = node.first
    for _, steps in groupby(node.rest, key=lambda step: precedence(step[0])):
        result = ast.Chain(result, tuple(steps))
    return result


def _set_operations_by_precedence(node: ast.Combined) -> ast.Combined | ast.Derived:
    """Do the same for set operations, where INTERSECT binds more tightly than UNION and EXCEPT."""
    result: ast.Combined | ast.Derived = ast.Derived(node.first)
    first = node.first
    for _, steps in groupby(node.steps, key=lambda step: step.operator == "INTERSECT"):
        result = ast.Combined(first, tuple(steps))
        first = ast.Select(_ALL_COLUMNS, source=result)
    return result


def _select(node: ast.Select) -> ast.Select:
    """Move a set operation or VALUES into a subquery if the query has clauses that can't be written after it."""
    if not isinstance(node.source, ast.Combined | ast.Values):
        return node
    bare = ast.Select(_ALL_COLUMNS, source=node.source)
    if changed(node, with_=None, order_by=(), limit=None, offset=None, with_ties=False, locks=()) == bare:
        return node
    wrapped: ast.Select = changed(node, source=ast.Derived(bare))
    return wrapped


def _hides_recursion(query: ast.NamedQuery) -> bool:
    """Return whether a query of WITH RECURSIVE refers to itself from a UNION that has moved into a subquery."""
    match query.select:
        case ast.Select(source=ast.Derived(select=ast.Select(source=ast.Combined() as union, span=None))):
            return any(table.namespace.text.lower() == query.name.text.lower() for table in union.find_all(ast.Source))
    return False


def _joined(node: ast.Joined) -> ast.FromItem:
    """Put nested joins in parentheses, and write a comma as CROSS JOIN where it would bind too loosely."""
    if not node.steps and node.as_of is None:
        return node.first
    is_list = all(step.kind == "," for step in node.steps)
    steps = [changed(step, kind=_join_kind(step, is_list), source=_nested(step.source)) for step in node.steps]
    return ast.Joined(_nested(node.first), tuple(steps), node.as_of)


def _nested(table: ast.FromItem) -> ast.FromItem:
    if isinstance(table, ast.Source | ast.Joined) and table.as_of is not None:
        table = changed(table, as_of=None)  # validation has checked that the outer join has the same clause
    if isinstance(table, ast.Source) and table.joins:
        return table.in_full()
    if isinstance(table, ast.Joined):
        steps = [changed(step, kind=_join_kind(step, False)) for step in table.steps]
        return ast.Joined(table.first, tuple(steps)) if steps else table.first
    return table


def _join_kind(step: ast.JoinStep, allows_comma: bool) -> str:
    if step.kind not in ("INNER", "CROSS", ","):
        return step.kind
    if step.condition is not None or step.using or step.natural:
        return "INNER"
    return "," if allows_comma else "CROSS"


# ── comparable ────────────────────────────────────────────────────────────────────────────────────────────────────


def _comparable(node: Any) -> Any:
    match node:
        case ast.Literal(value=value) if not isinstance(value, str | int | Decimal | None):
            return parse_expression(literal(value))  # NaN, for example, is written as a cast
        case ast.Sign(operand=ast.Literal()):
            return parse_expression(expression(node))
        case ast.JsonArray() | ast.JsonObject() if all(isinstance(one, _JSON_CONSTANTS) for one in node.walk()):
            return parse_expression(expression(node))
        case ast.Array(word=word) if word.upper() == "ARRAY":
            return ast.Array(node.items)
        case ast.Call("->", (left, right)):  # from PostgreSQL's rules
            return _without_nesting(ast.Chain(left, (("->", right),)))
        case ast.Chain():
            return _without_nesting(node)
        case ast.Call(name=name):
            schema, _, own = name.lower().partition(".")  # the parser drops these schemas
            return changed(node, name=own if own and schema in SCHEMAS else name.lower())
        case ast.TypeName(name=name) if '"' not in name:
            return changed(node, name=name.lower())
        case ast.Update() | ast.OnConflict() | ast.MergeClause():
            return changed(node, assignments=_removals_last(node.assignments))
        case ast.DropNamespace(table=True):
            return ast.Drop("TABLE", (node.namespace,), node.if_exists, purge=node.purge)
        case ast.AlterNamespace(options=()):
            return _as_alter(node)
        case ast.Source(joins=(_, *_)):
            return node.in_full()
        case ast.Joined():
            return _flattened(node)
        case ast.Insert(rows=(), select=ast.Select(source=ast.Values(rows) as values) as query):
            return changed(node, rows=rows, select=None) if query == ast.Select(_ALL_COLUMNS, source=values) else node
    return node


_JSON_CONSTANTS: Final = (ast.JsonArray, ast.JsonObject, ast.Literal)


def _without_nesting(node: ast.Chain) -> ast.Chain:
    """Write ``(a + b) + c`` as one chain."""
    first = node.first
    if isinstance(first, ast.Chain) and precedence(first.rest[0][0]) == precedence(node.rest[0][0]):
        return ast.Chain(first.first, first.rest + node.rest)
    return node


def _removals_last(changes: tuple[ast.Assignment | ast.Removal, ...]) -> tuple[ast.Assignment | ast.Removal, ...]:
    """Put SET before REMOVE, as the printer does. The order can only matter if both change the same column."""
    assignments = [one for one in changes if isinstance(one, ast.Assignment)]
    removals = [one for one in changes if isinstance(one, ast.Removal)]
    assigned = _columns(assignments)
    removed = _columns(removals)
    return changes if assigned & removed or VALUE in assigned | removed else (*assignments, *removals)


def _columns(changes: Sequence[ast.Assignment | ast.Removal]) -> set[str]:
    targets = [one.loop.array if one.loop else one.target for one in changes]
    return {column.parts[0].lower() for target in targets for column in target.find_all(ast.Column)}


def _as_alter(node: ast.AlterNamespace) -> ast.Alter:
    """The parser chooses between these two classes by the actions, so editing the actions can change the class."""
    actions = [ast.Alteration("ADD_COLUMN", if_exists=node.if_not_exists, field=field) for field in node.added]
    if node.owner is not None:
        actions.append(ast.Alteration("OWNER", new_name=node.owner))
    return ast.Alter("TABLE", node.namespace, tuple(actions))


def _flattened(node: ast.Joined) -> ast.Joined:
    """Write ``(a JOIN b) JOIN c`` as one list of steps, without commas."""
    first = node.first
    steps = tuple([changed(step, kind=_join_kind(step, False)) for step in node.steps])
    if isinstance(first, ast.Joined):
        return ast.Joined(first.first, first.steps + steps, node.as_of)
    return ast.Joined(first, steps, node.as_of)
