"""Decide which sorts and aggregates need the checks of ``operators.mixed_values``."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import TYPE_CHECKING, Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.sql.expressions.library.type_mismatch_detection import time_of
from kvql_server.sql.expressions.trees import Node, Slot, walk
from kvql_server.sql.expressions.weights import COMPARISONS

if TYPE_CHECKING:
    from kvql_server.sql.operators.aggregation import Call
    from kvql_server.sql.operators.base import Context
    from kvql_server.sql.operators.mixed_values import MixedValues
    from kvql_server.sql.planning.clauses import Clauses

_ARITHMETIC: Final = (pb.OP_ADD, pb.OP_SUBTRACT, pb.OP_MULTIPLY, pb.OP_DIVIDE, pb.OP_NEGATE)
_NUMERIC_TYPES: Final = ("int", "integer", "bigint", "smallint", "numeric", "decimal", "float", "float8", "real")
_EXTREMES: Final = {
    **dict.fromkeys(("min", "arg_min", "argmin", "min_by"), "min"),
    **dict.fromkeys(("max", "arg_max", "argmax", "max_by"), "max"),
}
"""The aggregates that look for an extreme of their last argument."""


def _is_checked(context: Context, slot: Slot) -> bool:
    is_mixed = Type.TEXT in slot.type.stored and Type.INTEGER in slot.type.stored and not slot.type.is_json
    if slot.type.times is not None:
        return False  # the times in a file are already ordered as times
    return is_mixed and context.dialect.reads_spelt_values and context.builder.may_refuse


def of_sort(context: Context, clauses: Clauses, slots: Sequence[Slot]) -> list[MixedValues]:
    """Return a check for each key of ORDER BY that WHERE compares with a number or a time."""
    checks = []
    for order, slot in zip(clauses.orders, slots, strict=True):
        constants = _constants_beside(order.node, clauses.sources.conditions) if _is_checked(context, slot) else []
        has_number = any(type(one) in (int, Decimal, float) for one in constants)
        if has_number or any(map(time_of, constants)):
            from kvql_server.sql.operators import mixed_values

            make = mixed_values.of_sorted_numbers if has_number else mixed_values.of_sorted_times
            checks.append(make(slot, context.name_in_hint(order.node)))
    return checks


def _constants_beside(subject: Node, conditions: Sequence[Node]) -> list[object]:
    """Return the constants with which conditions compare an expression."""
    constants: list[object] = []
    for node in walk(conditions, bool):
        is_comparison = node.op in COMPARISONS or node.op in (pb.OP_IN, pb.OP_BETWEEN)
        if is_comparison and any(one.identity == subject.identity for one in node.children):
            constants += [one.peek() for one in node.children if one.op == pb.OP_CONSTANT]
            constants += [0 for one in node.children if is_written_number(one)]  # only its type matters
    return constants


def is_written_number(node: Node) -> bool:
    """Return whether an expression is a number, or arithmetic on numbers such as ``2 + 3`` and ``5::int``."""
    if node.op == pb.OP_CONSTANT:
        return node.value_type in (int, Decimal, float)
    is_numeric = node.op in _ARITHMETIC or (node.is_cast and node.name.lower() in _NUMERIC_TYPES)
    return is_numeric and all(map(is_written_number, node.children))


def of_extreme(context: Context, call: Call, groups: Sequence[Slot] = ()) -> list[MixedValues]:
    """Return the check for an aggregate, if it looks for a minimum or a maximum and needs one."""
    if call.name not in _EXTREMES or not _is_checked(context, call.arguments[-1]):
        return []
    from kvql_server.sql.operators import mixed_values

    name = context.name_in_hint(call.node.children[len(call.arguments) - 1])
    groups = [*groups, call.condition] if call.condition else groups  # FILTER splits each group in two
    return [mixed_values.of_extreme(_EXTREMES[call.name], call.arguments[-1], name, groups)]
