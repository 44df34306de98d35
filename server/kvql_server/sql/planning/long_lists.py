"""Plan a long list after IN as one array, or describe only a part of it, because each constant takes time."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container
from typing import Final

from kvql.v1 import kvql_pb2 as pb
from kvql_server.sql.expressions import binder
from kvql_server.sql.expressions.code_fragments import EVERY, NEGATED
from kvql_server.sql.expressions.indexable_columns import family_of
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.trees import Node, Nodes

_ITEMS_MIN: Final = 1001
"""The items of a shorter array become constants again (``quantifiers``)."""
_DESCRIBED_MAX: Final = 50
"""The number of parameters of one type in a list that a description looks at."""


def to_array(nodes: Nodes, node: Node, rules: Rules) -> None:
    """Change ``id IN (1, 2, …)`` to ``id = ANY ('{1,2,…}'::bigint[])``, under PostgreSQL's rules."""
    column, *items = node.children
    field = column.field
    if len(items) < _ITEMS_MIN or not (field and field.declared) or family_of(field.type) != "int8":
        return
    numbers = [_integer(item, rules) for item in items]
    if None in numbers:
        return
    text = nodes.constant("{" + ",".join(map(str, numbers)) + "}")
    is_negated = node.step.flags & NEGATED
    comparison, flags = (pb.OP_NE, EVERY) if is_negated else (pb.OP_EQ, 0)
    node.step = pb.Step(op=pb.OP_ANY, argument=comparison, flags=flags, arity=1)
    node.children = [column, nodes.cast_to(text, "bigint[]")]


def shorten(node: Node, typed: Container[Node]) -> None:
    """Drop the items of a list that tell a description nothing new. ``typed`` has the parameters with known types."""
    column, *items = node.children
    counts = Counter[tuple[str, ...]]()
    kept = [column]
    for item in items:
        casts = _casts(item, typed)
        counts[casts] += 1
        if not casts or counts[casts] <= _DESCRIBED_MAX:
            kept.append(item)
    node.children = kept


def _casts(item: Node, typed: Container[Node]) -> tuple[str, ...]:
    """Return the types through which a parameter of a known type passes. Return none for any other item."""
    names = []
    while item.is_cast and len(item.children) == 1:
        names.append(item.name)
        if item in typed:
            return tuple(names)
        [item] = item.children
    return ()


def _integer(item: Node, rules: Rules) -> int | None:
    """Return the value of an integer constant, also inside casts to integers that keep it."""
    casts = []
    while item.children and (cast := binder.cast_of(item, rules)) is not None:
        casts.append(cast)
        item = item.children[0]
    # a kept plan pays only once for each constant, and an array would tie it to their values
    if item.op != pb.OP_CONSTANT or item.value_type is not int or item.known is not None:
        return None
    value: int = item.value
    return value if all(class_of(cast.target).plain is int and cast.keeps_number(value) for cast in casts) else None
