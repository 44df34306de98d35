"""Turn a write into a query that has its sources and the columns of its RETURNING."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import cycle
from typing import Any, Final, NamedTuple

from kvql import names
from kvql.codec import decode_values
from kvql.dialects import dialect_of
from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions import encoding
from kvql_server.sql.expressions.decoding import lone

WRITES: Final = ("insert", "update_rows", "delete_rows", "merge")


class Place(NamedTuple):
    """An expression or a constant in a write. ``target`` is the column that gets it, or None for a condition."""

    target: pb.Expression | None
    value: Any


def command_of(request: pb.Request) -> Any:
    return getattr(request, request.WhichOneof("command") or "select")


def as_query(request: pb.Request) -> pb.SelectCommand:
    """Return a query whose first source is the namespace of a write."""
    command = command_of(request)
    query = pb.SelectCommand(projections=command.returning)
    query.sources.add(kind=pb.Source.NAMESPACE, name=command.namespace, alias=command.alias)
    if not command.returning:
        query.projections.add(expression=encoding.applied(pb.OP_JSON_ARRAY, []))
    if not request.HasField("insert") and command.sources:
        query.sources.extend([*command.sources, pb.Source(kind=pb.Source.INNER)])
    if dialect_of(request).returns_all_sources:
        return query
    for projection in query.projections:
        if lone(projection.expression, (pb.OP_STAR,)) and query.sources[1:]:
            own = command.alias or command.namespace
            projection.expression.CopyFrom(encoding.star(names.part(own)))
    return query


def targets(written: Sequence[str], declared: Sequence[str]) -> list[pb.Expression]:
    """Return the columns of an INSERT."""
    parts = [[one] if one.startswith('"') else one.split(".") for one in written]
    return list(map(encoding.column, parts or [[names.part(one)] for one in declared]))


def places(request: pb.Request, declared: Sequence[str]) -> Iterator[Place]:
    """Yield the places of a write that its query lacks. ``declared`` are the columns of its namespace."""
    command = command_of(request)
    if isinstance(command, pb.InsertCommand):
        values = decode_values(command.values, expressions=True, intervals=True)
        yield from map(Place, cycle(targets(command.columns, declared)[: command.width]), values)
        yield from _assigned(command.on_conflict.where, command.on_conflict.assignments)
        yield from _assigned(command.on_conflict.target_where)
    elif isinstance(command, pb.MergeCommand):
        yield from _assigned(command.condition)
        for clause in command.clauses:
            yield from _assigned(clause.condition, clause.assignments)
            yield from map(Place, targets(clause.columns, declared), clause.values)
    else:
        yield from _assigned(command.where, getattr(command, "assignments", ()))


def _assigned(condition: pb.Expression, assignments: Iterable[pb.Assignment] = ()) -> Iterator[Place]:
    yield Place(None, condition)
    for one in assignments:
        yield Place(encoding.column(one.path) if one.path else one.target, one.expression)
