"""Compare and sort the values of types that have an order of their own, such as ``inet``.

All code for rows, vectors and indexes sorts texts by their code points. So before such a value is compared, it is
replaced with its *sortable* form (``DataType.sortable``). Where it is also the result, as in ``max``, it is restored.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from kvql.errors import Error
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.environment import OWN, Rules
from kvql_server.sql.expressions.library.operand_types import OperandType, united
from kvql_server.sql.expressions.library.types.base import Conversion, DataType

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder
    from kvql_server.sql.expressions.trees import Node, Nodes


def ordered_type(operand: OperandType, rules: Rules = OWN) -> DataType | None:
    """Return the record of an operand's type if this has an order of its own."""
    if operand.times is not None and operand.has_written_times:
        from kvql_server.sql.expressions.library.file_times import FileTimes

        return FileTimes(operand.times[1])
    sql = operand.sql if operand.is_json else operand.declared
    record = None if sql is None else types.of(sql, rules.for_operands((operand,)))
    return None if record is None or record.sortable is None else record


def sortable(operand: OperandType, rules: Rules = OWN) -> Conversion | None:
    """Return the function that gives a value its sortable form, or None if the values are sorted as they are."""
    record = ordered_type(operand, rules)
    return None if record is None else record.sortable


def in_utc(nodes: Nodes, node: Node, operand: OperandType) -> Node:
    """Return a file's times as texts that are equal for equal times. Sortable forms differ if the spellings do."""
    if operand.times is None:
        return node
    from kvql_server.sql.expressions.library.file_times import FileTimes

    return nodes.converted(node, FileTimes(operand.times[1]).sort_key, "in_utc")


def _among(builder: Builder, items: Sequence[Item]) -> DataType | None:
    return next(filter(None, [ordered_type(item.type, builder.rules) for item in items]), None)


def applied(builder: Builder, convert: Conversion, item: Item) -> Item:
    """Return an operand in another form, with the same type."""
    if item.known is not None:
        return builder.known(builder.constants.derive(convert, item.known), item.type.only)
    builder.settle(item)
    builder.needs_rows = True
    return Item(f"{builder.bind(convert)}({item.code})", item.depth + 1, item.type)


def comparable(builder: Builder, items: Sequence[Item]) -> Sequence[Item]:
    """Return the operands of ``<`` or BETWEEN in the form in which they must be compared."""
    record = _among(builder, items)
    convert = None if record is None else record.sortable
    if record is None or convert is None or record.category == "S":  # operators get a ``char`` without its padding
        return items
    needed_rows = builder.needs_rows
    forms = [applied(builder, convert, item) for item in items]
    if any(item.type.is_json for item in items):
        # the kernels compare only two scalars of one kind, and these have the same order in their own form
        builder.needs_rows = needed_rows
    return forms


def choosing(builder: Builder, choose: Callable[..., Any], items: Sequence[Item]) -> Callable[..., Any]:
    """Return a function such as ``greatest`` that heeds the order of these operands."""
    record = _among(builder, items)
    if record is None or (convert := record.sortable) is None:
        return choose
    builder.needs_rows = True
    if builder.rules.dialect.resolves_overloads and (record.equal_item or record.category in "AP"):
        return partial(_first_chosen, choose, convert, record.equal_item)
    return lambda *values: record.restored(choose(*map(convert, values)))


def _first_chosen(choose: Callable[..., Any], convert: Conversion, equal_form: Conversion | None, *values: Any) -> Any:
    """Choose the first of equal values that have different spellings, as PostgreSQL does."""
    forms = [convert(value if equal_form is None else equal_form(value)) for value in values]
    return values[forms.index(choose(*forms))]


def of_alternatives(builder: Builder, items: Sequence[Item]) -> OperandType | None:
    """Return the type of alternatives as in ``coalesce(address, '::')``, if it has its own order, and each constant
    text among them is one of its values."""
    if _among(builder, items) is None:
        return None
    texts = [item.known for item in items if item.is_given and item.kind is str and item.known is not None]
    either = united([item.type for item in items if not (item.is_given and item.kind is str)])
    if texts and either.times is not None and either.has_written_times:
        from kvql.values import date_texts

        are_times = partial(date_texts.are_times, form=date_texts.TimeForm(*either.times))
        return either if builder.constants.derive(are_times, *texts).value else None
    if not texts or either.declared is None:
        return None
    return either if builder.constants.derive(partial(_are_values, types.of(either.declared)), *texts).value else None


def _are_values(record: types.DataType, *texts: str) -> bool:
    try:
        return all(record.cast(text) == text for text in texts)
    except Error:
        return False
