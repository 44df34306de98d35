"""Decide which sorts and aggregates need the checks of ``operators.mixed_values``."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import TYPE_CHECKING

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


def _is_checked(context: Context, slot: Slot) -> bool:
    is_mixed = Type.TEXT in slot.type.stored and Type.INTEGER in slot.type.stored and not slot.type.is_json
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
    return constants


def of_extreme(context: Context, call: Call, slot: Slot, groups: Sequence[Slot] = ()) -> list[MixedValues]:
    """Return the check for an aggregate whose argument is in ``slot``, if it is ``min`` or ``max`` and needs one."""
    if call.name not in ("min", "max") or call.condition is not None or not _is_checked(context, slot):
        return []
    from kvql_server.sql.operators import mixed_values

    return [mixed_values.of_extreme(call.name, slot, context.name_in_hint(call.node.children[0]), groups)]
