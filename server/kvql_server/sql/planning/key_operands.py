"""Let a stored number find the key with its digits, as ``GET 7`` does.

``users.key = orders.buyer`` becomes ``users.key = as_key(orders.buyer)`` before the joins are planned, so hash tables,
key lookups and single comparisons all get a string.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql_server.sql.expressions.code_fragments import EVERY
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.library.spelt_values import as_key
from kvql_server.sql.expressions.trees import AS_KEY, Node, Slot
from kvql_server.sql.operators.base import Context
from kvql_server.sql.planning.plan_builder import Flow

Conversion = Callable[[Any], Any]


def convert_numbers(context: Context, node: Node) -> None:
    """Change the operands of ``=``, ``<>``, or IN with a subquery or an array, if one of them is a key."""
    if len(node.children) != 2:
        return
    first, second = node.children
    if node.op in (pb.OP_EQ, pb.OP_NE, pb.OP_DISTINCT):
        node.children = [_beside(context, first, second.plain), _beside(context, second, first.plain)]
        return
    is_membership = node.step.argument == (pb.OP_NE if node.step.flags & EVERY else pb.OP_EQ)
    if is_membership and second.op == pb.OP_ROWS and len(second.value.columns) == 1:
        node.children = [_beside(context, first, second.value.columns[0]), second]
        _convert_rows(context, second, first.plain)
    elif is_membership and second.field is not None and second.field.declared is None:
        convert = _conversion_for(context, first.plain)
        if convert is not None:
            node.children = [first, _converted(context, second, partial(_converted_items, convert))]


def _converted_items(convert: Conversion, value: Any) -> Any:
    items = json_python(value) if type(value) is Json else None
    if type(items) is not list or all(type(item) is str for item in items):
        return value
    return Json.dump([*map(convert, items)])


def _conversion_for(context: Context, slot: Slot | None) -> Conversion | None:
    """Return the function that turns a number into a key, if a slot has keys."""
    if slot is None or slot.name != "key" or slot.type.only is not Type.TEXT or slot.type.declared is not None:
        return None
    while slot.origin is not None:
        slot = slot.origin.slot
    if context.builder.padded_keys and not slot.is_key:
        return None  # WITH or UNION may have passed on the padded keys of a table, so a number is refused later
    pad = context.builder.padded_keys.get(slot.code)
    return as_key if pad is None else partial(as_key, pad=pad)


def _beside(context: Context, operand: Node, other: Slot | None) -> Node:
    convert = _conversion_for(context, other)
    if convert is None or not (operand.slots or operand.contains) or not _may_be_number(context, operand):
        return operand
    return _converted(context, operand, convert)


def _converted(context: Context, operand: Node, convert: Conversion) -> Node:
    call = Node(pb.Step(op=pb.OP_CALL, arity=1), [operand], operand.at, AS_KEY, convert)
    return context.nodes.made(call, (AS_KEY, convert))


def _may_be_number(context: Context, operand: Node) -> bool:
    if operand.op == pb.OP_SUBQUERY:
        return Type.INTEGER in operand.value.columns[0].type.stored
    if operand.contains:
        return False  # its type is not known yet, so a number is refused later
    try:
        return Type.INTEGER in context.builder.scratch().translate(operand).types
    except Error:  # it is reported when the expression is translated for the plan
        return False


def _convert_rows(context: Context, rows: Node, keys: Slot | None) -> None:
    """Convert the result of the subquery in ``key IN (SELECT …)``."""
    subquery = rows.value
    convert = _conversion_for(context, keys)
    if convert is None or Type.INTEGER not in subquery.columns[0].type.stored:
        return
    flow = Flow(subquery.last)
    subquery.columns = flow.slots([_converted(context, context.nodes.of_slot(subquery.columns[0]), convert)])
    subquery.replan(flow.last)
    subquery.variants = None  # they would compare the unconverted column
    rows.identity = context.nodes.of_both(rows, context.nodes.of_slot(subquery.columns[0]))
