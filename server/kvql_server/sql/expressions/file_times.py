"""Convert a file's dates and times to ISO 8601 where an operator needs a time. All others get the cell as written."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from kvql import errors
from kvql.language.names import short
from kvql.result import Notice, WarningNotice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import TIMES_AS_WRITTEN, Json, Type, date_texts
from kvql.values.date_texts import DATE, MONTH, QUARTER, TIMESTAMP, TimeForm
from kvql.values.sql_types import named
from kvql.values.texts import NULL_MARKERS
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions import own_order
from kvql_server.sql.expressions.code_fragments import Item, is_text_constant
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.library.file_times import FileTimes
from kvql_server.sql.expressions.library.operand_types import (
    FULL_CLOCK,
    OperandType,
    Origin,
    exactly,
    need_one_spelling,
    of_type,
)
from kvql_server.sql.expressions.library.signatures import TIME
from kvql_server.sql.expressions.library.types.base import Conversion
from kvql_server.sql.expressions.trees import Node, Slot

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_COMBINED: Final = "combined"
"""The order of times from several files. No file has it, so these times are never taken to match a file's spelling."""
_CONVERTED: Final = "UTC"
"""The spelling of times that have been converted for a comparison."""


def for_comparison(builder: Builder, operands: Sequence[Item]) -> list[Item]:
    """Return the operands of a comparison. They are compared as texts unless all of them are times."""
    if not _are_times(builder, operands):
        return [_as_text(item) if item.type.has_written_times else item for item in operands]
    return [_in_utc(builder, item) for item in operands]


def for_subquery(builder: Builder, values: Sequence[Item], subquery: Item) -> tuple[list[Item], Item]:
    """Return the operands of IN, ANY or ALL, with the subquery's times converted as ``for_comparison`` would."""
    is_row = len(values) > 1  # rows are hashed as a whole, so strings must be converted to timestamps first
    conversions: list[Conversion | None] = []
    operands = []
    columns = []
    for value, column in zip(values, subquery.rows, strict=True):
        conversion = None
        is_unlike = need_one_spelling([column.type, value.type])
        if is_row and value.type.times and column.type.only is Type.TIMESTAMP:
            value = replace(own_order.applied(builder, _to_timestamp(value), value), type=exactly(Type.TIMESTAMP))
        elif is_row and column.type.times and value.type.only is Type.TIMESTAMP:
            conversion = _to_timestamp(column)
            column = replace(column, type=exactly(Type.TIMESTAMP))
        elif column.type.times and is_unlike and _are_times(builder, [column, value]):
            conversion = FileTimes(column.type.times[1]).sort_key
            column = _as_converted(column)
        conversions.append(conversion)
        operands.append(value)
        columns.append(column)
    if not any(conversions):
        return operands, subquery
    builder.needs_rows = True
    code = f"{subquery.code}.converted({builder.bind(tuple(conversions))})"
    return operands, replace(subquery, code=code, rows=columns)


def common_type(types: Sequence[OperandType]) -> OperandType | None:
    """Return the type that a file's times need in order to share a column with other times, as in a UNION.

    Beside a declared type, they are cast. Beside those of other files, they remain strings, but in ISO 8601.
    Return None if they all have one form already, or if some of the values are not times.
    """
    types = [one for one in types if one.stored]
    forms = {one.times for one in types}
    are_clocks = {bool(one.clock_format) for one in types}
    if len(forms) < 2 or len(are_clocks) > 1 or not all(one.is_time for one in types):
        return None
    kinds = {one.times[0] if one.times else one.sql and one.sql.name for one in types}
    if any(are_clocks):
        kind = FULL_CLOCK
    elif kinds <= {DATE, MONTH, QUARTER}:
        kind = DATE
    else:
        kind = TIMESTAMP
    if None not in forms:
        return replace(types[0], times=(kind, _COMBINED, TIMES_AS_WRITTEN))
    is_local = any(one.origin is Origin.LOCAL for one in types)
    names = {FULL_CLOCK: "time", DATE: "date", TIMESTAMP: "timestamp" if is_local else "timestamptz"}
    return of_type(named(names[kind]))


def for_alternatives(builder: Builder, items: Sequence[Item]) -> Sequence[Item]:
    """Return the alternatives of ``coalesce``, ``greatest`` or CASE, with a file's times in their common type."""
    common = common_type([item.type for item in items if not (item.is_given and item.kind is str)])
    if common is None:
        return items

    def converted(item: Item) -> Item:
        assert item.type.times is not None
        record = FileTimes(item.type.times[1])
        if common.times:
            convert = record.as_iso
        elif common.clock_format:
            convert = record.sort_key
        else:
            convert = record.as_timestamp
        return replace(own_order.applied(builder, convert, item), type=common)

    return [converted(item) if item.type.times else item for item in items]


def _to_timestamp(item: Item) -> Conversion:
    assert item.type.times is not None
    return FileTimes(item.type.times[1]).as_timestamp


def _are_times(builder: Builder, operands: Sequence[Item]) -> bool:
    form = next(TimeForm(*item.type.times) for item in operands if item.type.times)
    return all(_is_time(builder, item, form) for item in operands)


def _is_time(builder: Builder, item: Item, form: TimeForm) -> bool:
    if item.type.times is None and item.known is not None and is_text_constant(item, form.kind):
        return builder.constants.derive(partial(_names_time, form=form), item.known).value
    return item.type.is_time or not item.types


def _names_time(text: str, *, form: TimeForm) -> bool:
    return bool(date_texts.is_iso_prefix(text)) or date_texts.are_times(text, form=form)


def _in_utc(builder: Builder, item: Item) -> Item:
    if item.type.times is None or item.type.times[2] == _CONVERTED:
        return item
    return _as_converted(own_order.applied(builder, FileTimes(item.type.times[1]).sort_key, item))


def _as_converted(item: Item) -> Item:
    assert item.type.times is not None
    kind, order, _ = item.type.times
    if item.type.clock_format:
        kind = FULL_CLOCK
    elif kind == MONTH:  # a month has become its first day
        kind = DATE
    times = (kind, order, _CONVERTED)
    return replace(item, type=replace(item.type, times=times))


def _as_text(item: Item) -> Item:
    return replace(item, type=replace(item.type, times=None))


def for_operator(builder: Builder, node: Node, operands: list[Item]) -> list[Item]:
    """Return the operands of a cast, a sum, a difference or a function."""
    converted = [*operands]
    if node.is_cast and named(node.name).name == "date":
        converted[0] = _as_day(builder, operands[0])
    for at in _positions_of_times(node, operands):
        converted[at] = as_iso(builder, converted[at])
    return converted


def _as_day(builder: Builder, item: Item) -> Item:
    """Return the day on which a file's timestamp is written. A conversion to UTC could give the day before or after."""
    if item.type.times is None or item.type.times[0] != TIMESTAMP:
        return item
    return _as_text(own_order.applied(builder, FileTimes(item.type.times[1]).as_day, item))


def as_iso(builder: Builder, item: Item) -> Item:
    """Convert a file's dates or times to ISO 8601. Return any other operand unchanged."""
    if item.type.times is None or not (item.type.has_written_times or item.type.times[0] == MONTH):
        return item
    return _as_text(own_order.applied(builder, FileTimes(item.type.times[1]).as_iso, item))


def for_field(builder: Builder, item: Item, field: Field) -> Item:
    """Return a file's dates or times for a declared column. A column of such a type takes them as IMPORT does."""
    assert item.type.times is not None
    if not takes_times(field):
        return item
    if named(field.type).name == "date":
        item = _as_day(builder, item)
    if item.type.times is not None and item.type.has_written_times:
        item = own_order.applied(builder, FileTimes(item.type.times[1]).as_iso, item)
    return _as_text(own_order.applied(builder, _without_marker, item))


def _without_marker(cell: object) -> object:
    return None if type(cell) is str and (cell.strip() in NULL_MARKERS or cell.isspace()) else cell


def takes_times(field: Field) -> bool:
    sql = named(field.type)
    return sql.stored is Type.TIMESTAMP or sql.name == "time"


def _conversion_hint(slot: Slot, inputs: Sequence[pb.Input]) -> str:
    """Suggest an option that converts the dates in this slot, and leaves the file's other columns alone."""
    forms = _forms_by_column(inputs)
    value = "'auto'"
    if len(forms) > 1:
        alike = [column for column, form in forms.items() if form == slot.type.times]
        # An alias may hide the name that the column has in the file.
        column = alike[0] if len(alike) == 1 else slot.name if slot.name in alike else "its name in the file"
        value = Json.dump({column: "auto"}).text
    return (
        f"to convert them to ISO 8601, add WITH (date_format = {value}) after the file name, "
        "or add that option to an existing WITH clause"
    )


def kept_as_written(
    slots: Sequence[Slot], fields: Sequence[Field | None], names: Sequence[str], inputs: Sequence[pb.Input]
) -> list[Notice]:
    """Return a notice for each column of a file that compares by time there, but not in the table that stores it.

    Raise 42804 if the dates of the shell's target file would be stored as strings. Those of a CSV file after FROM
    have already been converted. The target's can't be, because statements may have changed them.
    """
    of_target = _forms([one for one in inputs if one.namespace]) - _forms([one for one in inputs if not one.namespace])
    notices: list[Notice] = []
    for slot, field, name in zip(slots, fields, names, strict=True):
        if not slot.type.has_written_times or (field and takes_times(field)):
            continue
        assert slot.type.times is not None
        hint = _conversion_hint(slot, inputs)
        if slot.type.times in of_target:
            hint = _cast_hint(slot.type)
            if slot.type.times[0] in (DATE, TIMESTAMP):
                message = f"the dates in column {short(name)} would be stored as strings that don't sort by time"
                raise errors.error(errors.TYPE_MISMATCH, message, hint=hint)
        message = f"the dates or times in column {short(name)} were not converted, so they are compared as strings"
        notices.append(WarningNotice(message, hint))
    return notices


def stay_in_target(namespace: str, columns: Sequence[str], slots: Sequence[Slot], inputs: Sequence[pb.Input]) -> bool:
    """Return whether an INSERT only stores a file's times in columns of the shell's target that have their spelling."""
    forms = _forms_by_column([one for one in inputs if one.namespace == namespace])
    written = [(name, slot.type) for name, slot in zip(columns, slots, strict=True) if slot.type.has_written_times]
    return all(forms.get(name) == one.times for name, one in written)


def _forms_by_column(inputs: Sequence[pb.Input]) -> dict[str, tuple[str, str, str]]:
    return {given.columns[one.column]: (one.kind, one.order, one.spelling) for given in inputs for one in given.times}


def _forms(inputs: Sequence[pb.Input]) -> set[tuple[str, str, str]]:
    return set(_forms_by_column(inputs).values())


def _cast_hint(times: OperandType) -> str:
    """Suggest casts for a column of the shell's target file, which can't have options."""
    assert times.times is not None
    cast = "time" if times.clock_format else "timestamptz" if times.times[0] == TIMESTAMP else "date"
    return f"to convert them, add ::{cast} to the column's expression; to keep their spelling, add ::text"


def _positions_of_times(node: Node, operands: Sequence[Item]) -> Sequence[int]:
    if node.op in (pb.OP_ADD, pb.OP_SUBTRACT):
        return range(len(operands))
    if node.is_cast:
        sql = named(node.name)
        return [0] if sql.stored is Type.TIMESTAMP or sql.name == "time" else []
    function = functions.find(node.name) if node.op == pb.OP_CALL and node.value is None else None
    if not isinstance(function, functions.Scalar):
        return []
    parameters = function.parameters([item.type for item in operands])
    return [at for at, one in enumerate(parameters) if one.accepts.get(Type.TEXT) is TIME.accepts[Type.TEXT]]
