"""Give the operands beside a declared array the type of its items, under KVQL's own rules.

These rules compute arrays as JSON, and results such as ``days[0]`` and ``array_remove(days, x)`` have no type of SQL.
So ``OperandType`` remembers from which array they come. The conversions are in ``library.array_items``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql.values.sql_types import SqlType
from kvql_server.sql.expressions.code_fragments import Item, deepest
from kvql_server.sql.expressions.library import array_items, implicit
from kvql_server.sql.expressions.library.operand_types import OperandType
from kvql_server.sql.expressions.library.types.base import Conversion
from kvql_server.sql.expressions.weights import COMPARISONS

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_COMPARING: Final = COMPARISONS | {pb.OP_IN, pb.OP_BETWEEN}
_ARRAY, _ITEM = array_items.as_array, array_items.as_item
_Reading = Callable[[SqlType, Any], Any]
_SEARCHING: Final[dict[str, Sequence[_Reading]]] = {
    **dict.fromkeys(("@>", "<@", "&&"), (_ARRAY, _ARRAY)),
    **dict.fromkeys(("array_position", "array_positions", "index_of", "json_contains"), (_ARRAY, _ITEM)),
}
"""The functions that only compare items, each with the meaning of its first arguments."""
_CHANGING: Final[dict[str, Sequence[_Reading]]] = {
    **dict.fromkeys(("array_remove", "array_append"), (_ARRAY, _ITEM)),
    **dict.fromkeys(("array_cat", "||", "nullif"), (_ARRAY, _ARRAY)),
    **dict.fromkeys(("array_slice", "slice", "trim_array", "coalesce"), (_ARRAY,)),
    "array_prepend": (_ITEM, _ARRAY),
    "array_replace": (_ARRAY, _ITEM, _ITEM),
}
"""The same for those that return an array of the same type."""
_UNKNOWN_TO_JSON: Final = (Type.BYTES, Type.INTERVAL)
"""The types that no operator finds in the texts of JSON."""


def must_read(element: SqlType, others: Sequence[Item]) -> bool:
    """Return whether stored items need ``array_items.of_item`` before they are compared with other operands."""
    if element.stored in (Type.FLOAT, Type.DECIMAL):
        return any(item.type.only is Type.FLOAT and not item.is_given for item in others)
    if element.stored is Type.TIMESTAMP:  # a comparison reads only ISO 8601 by itself, which lacks "infinity"
        return any(item.type.only is Type.TIMESTAMP for item in others)
    return element.stored in _UNKNOWN_TO_JSON


def translated(
    builder: Builder, step: pb.Step, name: str, operands: list[Item], plain: Callable[[list[Item]], Item]
) -> Item:
    """Translate an operator that has a declared array or one of its items among its operands."""
    if step.op != pb.OP_CALL:
        name = "||" if step.op == pb.OP_CONCAT else ""
    readings = [_ARRAY] * len(operands) if step.op in _COMPARING else _SEARCHING.get(name) or _CHANGING.get(name, ())
    element = _element_of([item for item, reading in zip(operands, readings, strict=False) if reading is _ARRAY])
    given = list(operands)
    if element is not None:
        for at, reading in enumerate(readings[: len(operands)]):
            given[at] = _converted(builder, operands[at], reading, element)
            if name not in _CHANGING and element.stored is Type.INTERVAL:
                given[at] = _applied(builder, array_items.by_length, given[at])
    elif step.op in _COMPARING:
        given = _beside_item(builder, operands)
    elif step.op == pb.OP_ANY and step.argument in COMPARISONS and len(operands) == 2:
        value, array = operands
        if (sought := array.type.element) is not None and not array.rows:
            given[0] = _comparable(builder, value, sought, operands)
        elif value.type.item_of is not None and array.rows and implicit.item_form(value.type, array.rows[0].type):
            given[0] = _comparable(builder, value, value.type.item_of, array.rows)
    item = plain(given)
    if name in array_items.OF_INTERVALS and element is not None and element.stored is Type.INTERVAL:
        item = _of_intervals(builder, name, given, item)
    if changed := {at: new for at, new in enumerate(given) if new is not operands[at]}:
        item = replace(item, converted=changed)
    if name in _CHANGING and item.type.element is None:
        return replace(item, type=replace(item.type, array_of=element))
    if step.op == pb.OP_INDEX:
        source = operands[0].type
        return replace(item, type=item.type.as_item_of(source.element or source.item_of))
    return item


def _element_of(operands: Sequence[Item]) -> SqlType | None:
    """Return the type of the items. That of a column wins over that of a constant."""
    ordered = sorted(operands, key=lambda item: item.is_constant)
    return next(filter(None, [item.type.element for item in ordered]), None)


def _beside_item(builder: Builder, operands: list[Item]) -> list[Item]:
    """Convert the operands of a comparison such as ``days[0] = '2024-01-01'``."""
    element = next(filter(None, [item.type.item_of for item in operands]), None)
    if element is None:
        return operands
    # constants come first: beside one that stays a text, such as '2024-01', a time stays a text too
    read = [_comparable(builder, item, element, ()) if item.is_given else item for item in operands]
    return [item if item.is_given else _comparable(builder, item, element, read) for item in read]


def _comparable(builder: Builder, item: Item, element: SqlType, operands: Sequence[Item]) -> Item:
    """Convert one of these operands. If the stored items are read in their type, so is a text beside them."""
    if item.is_given:
        return _converted(builder, item, array_items.as_value, element)
    is_text = element.stored in _UNKNOWN_TO_JSON and Type.TEXT in item.types
    if is_text or (item.type.item_of is not None and must_read(element, operands)):
        either = OperandType(item.types | {element.stored})
        return replace(_applied(builder, partial(array_items.of_item, element), item), type=either)
    return item


def _converted(builder: Builder, item: Item, reading: _Reading, element: SqlType) -> Item:
    if element.stored in _UNKNOWN_TO_JSON:
        needs_it = item.type.element is None
    elif item.type.only in (Type.TIMESTAMP, Type.FLOAT):
        needs_it = reading is _ITEM
    else:
        needs_it = item.kind is Json or (item.kind is str and item.is_given)
    return _applied(builder, partial(reading, element), item) if needs_it and item.types else item


def _of_intervals(builder: Builder, name: str, operands: list[Item], plain: Item) -> Item:
    """Replace the code of a function that compares intervals, but must keep their texts."""
    builder.needs_rows = True
    # ``plain`` may have been folded, which frees the variables of its constants
    codes = [item.code if item.known is None else builder.variable(item.known) for item in operands]
    code = f"{builder.bind(array_items.OF_INTERVALS[name])}({builder.spread(codes)})"
    return Item(code, deepest(operands), plain.type)


def _applied(builder: Builder, convert: Conversion, item: Item) -> Item:
    if item.known is None:
        builder.settle(item)
        builder.needs_rows = True
        is_array = item.type.only is Type.JSON
        made = Item(f"{builder.bind(convert)}({item.code})", item.depth + 1)
        return replace(made, type=item.type) if is_array else made
    made = builder.known(builder.constants.derive(convert, item.known))
    return replace(made, is_given=item.is_given, type=item.type if made.kind is item.kind else made.type)
