"""Give the alternatives of ``coalesce``, CASE, ``greatest`` and ``least`` a common type, as far as it is known."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from functools import partial
from typing import TYPE_CHECKING, Any

from kvql.errors import Error
from kvql.values import Type
from kvql_server.sql.expressions import comparands, doubts, own_order, result_types
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import arrays, casts, operand_coercion
from kvql_server.sql.expressions.library.operand_coercion import Quoted
from kvql_server.sql.expressions.library.operand_types import JSON_NULL_TYPE, OperandType, Origin, united

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


def _is_text(item: Item) -> bool:
    return item.is_given and item.kind is str


def _read(text: str, beside: OperandType) -> Any:
    """Return what a text means as an alternative to values of this type. If it spells no such value, it is a text."""
    with suppress(Error):
        if beside.is_member or (beside.stored == {Type.JSON} and not beside.is_sql_array):
            return casts.json_value(text)
        if Type.TEXT not in beside.stored:
            value = operand_coercion.read(text, beside)
            return value.other if type(value) is Quoted else value
    return arrays.json_in(text) or text


def _are_read(beside: OperandType, *texts: str) -> bool:
    """Return whether the texts are converted. Beside values that are never texts, all or none are."""
    changed = [_read(text, beside) is not text for text in texts]
    return any(changed) if Type.TEXT in beside.stored else all(changed)


def _is_blank(*texts: str) -> bool:
    return any("".join(text.split()) == "{}" for text in texts)


def converted(builder: Builder, items: Sequence[Item]) -> list[Item]:
    """Convert the text constants among alternatives to the type of the others."""
    texts = [item.known for item in items if _is_text(item) and item.known is not None]
    if not texts:
        return [*items]
    wanted = comparands.wanted_by([item for item in items if not _is_text(item)])
    types = wanted.stored
    if not types or (Type.TEXT in types and Type.JSON not in types):
        return [*items]
    if not builder.constants.derive(partial(_are_read, wanted), *texts).value:
        return [*items]
    return [_as_alternative(builder, item, wanted) for item in items]


def _as_alternative(builder: Builder, item: Item, wanted: OperandType) -> Item:
    """Convert an operand if it is a text constant that spells a value of the wanted type."""
    if not _is_text(item) or item.known is None:
        return item
    new = comparands.converted(builder, item, partial(_read, beside=wanted))
    if new is item:
        return item
    may_be_text = Type.TEXT in wanted.stored and not wanted.is_member
    is_open = may_be_text and not (wanted.is_as_json or wanted.is_sql_array)
    own = new.type
    if new.kind is type(None):
        own = JSON_NULL_TYPE
    elif is_open and builder.constants.derive(_is_blank, item.known).value:
        own = own.with_origin(Origin.BLANK)
    return replace(new, type=own, is_given=new.kind is str and may_be_text)


def with_common_times(builder: Builder, items: Sequence[Item]) -> Sequence[Item]:
    """Convert the dates or times of a file if the other alternatives are times in another form."""
    if not any(item.type.times for item in items):
        return items
    from kvql_server.sql.expressions.file_times import for_alternatives

    return for_alternatives(builder, items)


def prepared(builder: Builder, items: Sequence[Item]) -> Sequence[Item]:
    """Return the alternatives of ``coalesce`` or CASE as they are computed."""
    return comparands.in_days(builder, converted(builder, with_common_times(builder, items)))


def checked(builder: Builder, items: Sequence[Item]) -> Sequence[Item]:
    """Return the arguments of ``greatest`` or ``least``, with a check for numbers beside a quoted constant."""
    return doubts.alternatives(builder, comparands.in_days(builder, items))


def one_of(builder: Builder, code: str, depth: int, results: Sequence[Item]) -> Item:
    """Return an operand whose value is that of one of ``results``."""
    either = own_order.of_alternatives(builder, results) or united([result.type for result in results])
    if results[-1].type.origin is Origin.JSON_NULL:
        either = either.with_origin(Origin.JSON_ITEM)
    item = Item(code, depth, either, is_glued=any(result.is_glued for result in results))
    target = result_types.widening([result.type for result in results])
    return item if target is None else widened(builder, item, target)


def widened(builder: Builder, item: Item, target: Type) -> Item:
    """Return an operand whose integers are converted to DECIMAL or FLOAT."""
    value, types = builder.name("t"), item.types - {Type.INTEGER} | {target}
    convert = builder.bind(float if target is Type.FLOAT else Decimal)
    code = f"({convert}({value}) if type({value} := {item.code}) is int else {value})"
    return Item(code, item.depth + 2, OperandType(types), is_glued=item.is_glued, widens=target)
