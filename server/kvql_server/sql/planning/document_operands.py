"""Let the fields of documents keep their JSON meaning on the PostgreSQL port.

That port gives each field the type that it has seen in the documents, because clients need typed columns. But the
result of an operator must not depend on the port, so some operators undo this.
"""

from __future__ import annotations

from dataclasses import replace
from decimal import Decimal
from typing import Any, Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql_server.sql.expressions.library.type_mismatch_detection import time_of
from kvql_server.sql.expressions.trees import AS_FIELD, Node, Nodes, Slot
from kvql_server.sql.expressions.weights import COMPARISONS

_ARITHMETIC: Final = frozenset(
    {pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_MULTIPLY, pb.OP_DIVIDE, pb.OP_MODULO, pb.OP_NEGATE, pb.OP_PLUS}
)
_NUMERIC_TYPES: Final = ("int", "integer", "bigint", "smallint", "numeric", "decimal", "float", "float8", "real")
_KEEP_ANY_ARGUMENT: Final = frozenset({"coalesce", "ifnull", "greatest", "least", "mod"})
_KEEP_FIRST_ARGUMENT: Final = frozenset(
    {"abs", "any_value", "arg_max", "arg_min", "first_value", "lag", "last_value", "lead", "max", "max_by", "min"}
    | {"min_by", "nth_value", "nullif", "sum"}
)


def with_json_meaning(nodes: Nodes, node: Node) -> Node:
    """Change the operands of a comparison or a division that reads fields, and return the node."""
    is_extreme = node.op == pb.OP_CALL and node.name in ("greatest", "least")
    if is_extreme or node.op in COMPARISONS or node.op in (pb.OP_IN, pb.OP_BETWEEN, pb.OP_ANY):
        if any(map(_is_number_or_time, node.children)):
            node.children = [_without_string_type(nodes, one) for one in node.children]
    elif node.op == pb.OP_DIVIDE and len(node.children) == 2:
        node.children = [_without_integer_type(nodes, one) for one in node.children]
    return node


def is_written_number(node: Node) -> bool:
    """Return whether an expression is a number, or arithmetic on numbers such as ``2 + 3`` and ``5::int``."""
    if node.op == pb.OP_CONSTANT:
        return node.value_type in (int, Decimal, float)
    is_numeric = node.op in _ARITHMETIC or (node.is_cast and node.name.lower() in _NUMERIC_TYPES)
    return is_numeric and all(map(is_written_number, node.children))


def _is_number_or_time(node: Node) -> bool:
    if node.op == pb.OP_CONSTANT and node.value_type is Json:  # the array after ANY
        items = node.peek().load()
        return type(items) is list and any(type(item) in (int, Decimal, float) for item in items)
    return is_written_number(node) or (node.op == pb.OP_CONSTANT and time_of(node.peek()) is not None)


def _without_string_type(nodes: Nodes, node: Node) -> Node:
    if node.op == pb.OP_ROWS or seen_types(node) != {Type.TEXT}:
        return node
    reference = node.reference
    if reference is None or reference.found.seen is None:
        return nodes.made(Node(pb.Step(op=pb.OP_CALL, arity=1), [node], node.at, AS_FIELD, _unchanged))
    return replace(node, reference=reference._replace(found=reference.found._replace(seen=None)))


def _unchanged(value: Any) -> Any:
    return value


def _without_integer_type(nodes: Nodes, node: Node) -> Node:
    return nodes.cast_to(node, "numeric") if seen_types(node) == {Type.INTEGER} else node


def seen_types(root: Node) -> set[Type]:
    """Return the types that the port has given to the fields whose values an expression passes on.

    This follows subqueries, WITH and UNION. A cast or a function such as ``count`` has a type of its own."""
    types: set[Type] = set()
    visited: set[Node | Slot] = set()
    waiting: list[Node | Slot] = [root]
    while waiting:
        one = waiting.pop()
        if one in visited:
            continue
        visited.add(one)
        if isinstance(one, Slot):
            waiting += one.made_from
            if one.expression is not None:
                waiting.append(one.expression)
            if one.origin is not None and one.origin.slot is not None:
                waiting.append(one.origin.slot)
            seen = one.origin and one.origin.found.seen
        else:
            waiting += _passed_on(one)
            seen = one.reference and one.reference.found.seen
        types |= seen.stored if seen else set()
    return types


def _passed_on(node: Node) -> list[Node | Slot]:
    """Return the operands whose type decides that of an expression."""
    if node.reference is not None:
        return [] if node.plain is None else [node.plain]
    if node.op == pb.OP_SUBQUERY:
        return [node.value.columns[0]]
    if node.op == pb.OP_CASE:
        return [node.children[at] for at in node.results]
    name = node.name if node.op == pb.OP_CALL else ""
    if node.op in _ARITHMETIC or name in _KEEP_ANY_ARGUMENT:
        return [*node.children]
    return [*node.children[:1]] if name in _KEEP_FIRST_ARGUMENT else []
