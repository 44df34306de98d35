"""Let a join on a range, such as ``at >= day AND at < day + interval '1 day'``, read only this part of an index.

The join still checks its conditions, so the index may find too much.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Index
from kvql_server.sql.expressions.index_predicates import MIRRORED
from kvql_server.sql.expressions.index_terms import sortable_terms
from kvql_server.sql.expressions.indexable_columns import compare_as_stored, family_of
from kvql_server.sql.expressions.scope import Found
from kvql_server.sql.expressions.trees import Node
from kvql_server.sql.operators.joins import Span
from kvql_server.sql.operators.sources import Given, Scan
from kvql_server.sql.planning import access
from kvql_server.sql.planning.plan_builder import Flow

_LOWER: Final = (pb.OP_GT, pb.OP_GE)
_TIMES: Final = ("timestamptz", "timestamp")


class _End(NamedTuple):
    """A comparison of a column of the scan with a value of the rows before the join."""

    field: Found
    operator: int
    value: Node


def of_join(scan: Scan, conditions: Sequence[Node]) -> Span | None:
    """Return the range of an index that has the partners of each row before a join."""
    if not (scan.is_large and access.may_seek(scan)) or scan.awaited is not None:
        return None
    ends = [end for one in conditions for end in _ends(scan, one)]
    for lower in [one for one in ends if one.operator in _LOWER]:
        upper = next((one for one in ends if one.operator not in _LOWER and one.field.path == lower.field.path), None)
        if upper is None or (index := _index(scan, lower.field)) is None:
            continue
        given = Given(scan.context, [])
        flow = Flow(given)
        slots = flow.slots([lower.value, upper.value])
        if all(compare_as_stored(lower.field.type, slot.type) for slot in slots):
            return Span(index, given, flow.last, [lower.operator, upper.operator], slots)
    return None


def _ends(scan: Scan, condition: Node) -> Iterator[_End]:
    op, sides = condition.op, condition.children
    if condition.step.flags or condition.contains:
        return
    comparisons: list[tuple[Node, int, Node]] = []
    if op == pb.OP_BETWEEN:
        comparisons = [(sides[0], pb.OP_GE, sides[1]), (sides[0], pb.OP_LE, sides[2])]
    elif op in MIRRORED and op != pb.OP_EQ:
        comparisons = [(sides[0], op, sides[1]), (sides[1], MIRRORED[op], sides[0])]
    for column, operator, value in comparisons:
        field = scan.field_of(column)
        if not (field and field.declared) or sortable_terms(field.declared):
            continue
        if value.slots.isdisjoint({scan.keys, scan.entries}) and _is_plain(value, field):
            yield _End(field, operator, value)


def _is_plain(value: Node, field: Found) -> bool:
    """Return whether an end is a column, or a time at a fixed distance from one."""
    if value.op in (pb.OP_ADD, pb.OP_SUBTRACT) and family_of(field.type) in _TIMES:
        time, distance = value.children
        return _is_column(time) and not distance.slots
    return _is_column(value)


def _is_column(node: Node) -> bool:
    return node.reference is not None and (node.field is None or node.field.declared is not None)


def _index(scan: Scan, field: Found) -> Index | None:
    usable = [one for one in scan.table.record.indexes if not (one.condition or one.nulls_equal or one.method)]
    return next((one for one in usable if one.paths[0] == field.path), None)
