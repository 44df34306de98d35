"""Compile a statement once, and only insert the parameters when it is executed again.

Programs repeat a few statements with other parameters. To compile ``SELECT value WHERE key = ?`` takes ten times as
long as to copy the finished request and insert the key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, Final, TypeAlias

from kvql import ast
from kvql.compiler.expressions import encode_constants, operands_of
from kvql.compiler.parameters import Given, Parameters, key_of, number_of, ttl_ms_of
from kvql.node import Node
from kvql.v1 import kvql_pb2 as pb

_Templated: TypeAlias = ast.Select | ast.Update | ast.Delete | ast.Put | ast.Upsert | ast.UpdateKey
_Part: TypeAlias = Callable[[pb.Request], Any]
"""A function that returns one part of a request, such as the expression after WHERE."""
_WHERE: Final[dict[type[ast.Statement], _Part]] = {
    ast.Select: attrgetter("select.where"),
    ast.Update: attrgetter("update_rows.where"),
    ast.Delete: attrgetter("delete_rows.where"),
}


class Template:
    """A request into which the values of its parameters are inserted. ``inserts`` are the functions that do this, in
    the order of the statement."""

    __slots__ = ("_inserts", "_request", "_statement")

    def __init__(
        self, statement: ast.Statement, request: pb.Request, inserts: list[Callable[[pb.Request, Parameters], None]]
    ) -> None:
        self._statement = statement
        self._request = request
        self._inserts = inserts

    def bind(self, parameters: Given) -> pb.Request:
        """Return what ``compile_statement`` would return, or raise the same error."""
        bound = Parameters.of(parameters)
        request = pb.Request()
        request.CopyFrom(self._request)
        for insert in self._inserts:
            insert(request, bound)
        bound.finish(self._statement.span)
        return request


def template_of(statement: ast.Statement, request: pb.Request) -> Template | None:
    """Return a template for a SELECT, UPDATE, DELETE, PUT or UPSERT, and None for other statements. Also return None if
    there are parameters outside of expressions, keys, TTL and LIMIT. ``request`` is the statement, compiled with any
    parameters."""
    if not isinstance(statement, _Templated) or getattr(statement, "windows", None):
        return None
    if request.HasField("write") and not request.write.values.expressions:
        return None  # it is compiled as fast as it is copied
    left = _count(statement)
    kept = pb.Request()
    kept.CopyFrom(request)
    inserts: list[Callable[[pb.Request, Parameters], None]] = []
    for at, pair in enumerate(_pairs(statement)):
        if isinstance(pair.key, ast.Param):
            left -= 1
            kept.write.keys[at] = ""
            inserts.append(partial(_insert_key, at, pair.key))
    for node, part in _expressions(statement):
        operands = operands_of(node)
        count = len({id(operand) for operand in operands if type(operand) is ast.Param})  # rows repeat their operands
        left -= count
        if count:
            part(kept).ClearField("constants")
            inserts.append(partial(_insert_constants, part, operands))
    if isinstance(statement, ast.Select):
        for name, limit in (("limit", statement.limit), ("offset", statement.offset)):
            if isinstance(limit, ast.Param):
                left -= 1
                inserts.append(partial(_insert_limit, name, limit))
    elif isinstance(statement, ast.Put | ast.Upsert) and isinstance(statement.ttl, ast.Param):
        left -= 1
        inserts.append(partial(_insert_ttl, statement.ttl))
    return None if left else Template(statement, kept, inserts)


def _count(statement: ast.Statement) -> int:
    """Return the number of parameters in a statement."""
    count, work = 0, list[object]([statement])
    while work:
        item = work.pop()
        if type(item) is ast.Param:
            count += 1
        elif isinstance(item, tuple):
            work += item
        elif isinstance(item, Node):
            work += [getattr(item, name) for name in item._fields]
    return count


def _pairs(statement: _Templated) -> Sequence[ast.Pair]:
    return (statement.pair,) if isinstance(statement, ast.UpdateKey) else getattr(statement, "pairs", ())


def _expressions(statement: _Templated) -> Iterator[tuple[ast.Expression, _Part]]:
    """Yield the expressions of a statement, each with the function that finds it in the request."""
    if isinstance(statement, ast.Put | ast.Upsert | ast.UpdateKey):
        computed = [pair.value for pair in _pairs(statement) if not isinstance(pair.value, ast.Literal | ast.Param)]
        for at, value in enumerate(computed):
            yield value, partial(_value, at)
        return
    if isinstance(statement, ast.Select):
        for at, item in enumerate(statement.items):
            yield item.expression, partial(_listed, "select.projections", at)
    elif isinstance(statement, ast.Update):
        for at, assignment in enumerate(statement.assignments):
            if not isinstance(assignment.target, ast.Column):
                yield assignment.target, partial(_target, at)
            yield assignment.value, partial(_listed, "update_rows.assignments", at)
    if statement.where is not None:
        yield statement.where, _WHERE[type(statement)]
    if isinstance(statement, ast.Select):
        for at, group in enumerate(statement.group_by):
            yield group, partial(_group, at)
        if statement.having is not None:
            yield statement.having, attrgetter("select.having")
        for at, order in enumerate(statement.order_by):
            yield order.expression, partial(_listed, "select.order_by", at)
    else:
        command = "update_rows" if isinstance(statement, ast.Update) else "delete_rows"
        for at, item in enumerate(statement.returning):
            yield item.expression, partial(_listed, f"{command}.returning", at)


def _listed(path: str, at: int, request: pb.Request) -> pb.Expression:
    expression: pb.Expression = attrgetter(path)(request)[at].expression
    return expression


def _target(at: int, request: pb.Request) -> pb.Expression:
    return request.update_rows.assignments[at].target


def _group(at: int, request: pb.Request) -> pb.Expression:
    return request.select.group_by[at]


def _value(at: int, request: pb.Request) -> pb.Expression:
    return request.write.values.expressions[at]


def _insert_key(at: int, operand: ast.Param, request: pb.Request, bound: Parameters) -> None:
    request.write.keys[at] = key_of(operand, bound)


def _insert_ttl(operand: ast.Param, request: pb.Request, bound: Parameters) -> None:
    request.write.ttl_ms = ttl_ms_of(operand, bound)


def _insert_constants(part: _Part, operands: list[Any], request: pb.Request, bound: Parameters) -> None:
    values = [bound.get(operand) if type(operand) is ast.Param else operand.value for operand in operands]
    encode_constants(values, part(request).constants)


def _insert_limit(name: str, operand: ast.Param, request: pb.Request, bound: Parameters) -> None:
    setattr(request.select, name, number_of(operand, bound, name.upper()))
