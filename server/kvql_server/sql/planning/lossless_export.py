"""Preserve values in an export that an ordinary result can't express: JSON's null, and the months and days of an
interval.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.intervals import SplitInterval
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.trees import Node, Slot
from kvql_server.sql.planning.plan_builder import Flow


def as_stored(flow: Flow, slot: Slot, node: Node, *, has_pairs: bool) -> Slot:
    """Return a result column that has such values as a row stores them. ``node`` is its expression."""
    nodes = flow.context.nodes
    if slot.type.only is Type.INTERVAL:
        [spelt] = flow.slots([nodes.converted(slot, _with_parts, "with_parts")])
        spelt.type = replace(slot.type, stored=slot.type.stored | {Type.TEXT})
        return spelt
    if slot.type.only is Type.BYTES and flow.context.dialect.has_editions:
        return slot
    column = node.reference
    if not (has_pairs and slot.type.is_json and column is not None and column.found.declared):
        return flow.as_item(slot)
    # KVQL's rules have read the null of this column as NULL, so read it again as a member of the row
    row = nodes.named(column._replace(found=column.found._replace(path=(), declared=None)))
    [member] = flow.slots([nodes.operator(pb.OP_FIELD, [row], column.found.declared.name)])
    member.type = slot.type
    return member


def _with_parts(value: Any) -> Any:
    return arrays.value_of(arrays.piece_of(value)) if type(value) is SplitInterval else value
