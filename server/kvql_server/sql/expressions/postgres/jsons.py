"""Translate the operators and functions of ``json`` and ``jsonb``, for which JSON's null is a value."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from kvql import errors
from kvql.errors import Error
from kvql.values import Json, Type
from kvql.values.json_text import is_json_null
from kvql.values.sql_types import SQL_TYPES, SqlType
from kvql_server.sql.expressions import calls, comparands, fields
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import arrays, casts, json_scalars, operators, types
from kvql_server.sql.expressions.postgres.conversions import (
    INT4,
    JSONB,
    JSONS,
    TEXT,
    cast,
    computed,
    is_quoted,
    marked,
    sql_of,
)

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

Plain = Callable[[list[Item]], Item]


def as_item(builder: Builder, item: Item) -> Item:
    """Return an operand as an array stores it."""
    if item.types == {Type.BYTES}:
        return computed(builder, types.of(sql_of(item)).to_item, TEXT, item)
    return computed(builder, json_scalars.to_item, sql_of(item), item) if item.type.is_json else item


def as_array(builder: Builder, item: Item) -> Item:
    """Return an operand of ``||`` as an array, if it is an item for ``jsonb[]``."""
    if not item.type.is_json:
        return item
    builder.settle(item)
    code = f"{builder.bind(arrays.array_of_values)}([{builder.bind(json_scalars.to_item)}({item.code})])"
    return builder.folded(marked(Item(code, item.depth + 3), sql_of(item).array), [item])


def literal(builder: Builder, item: Item) -> Item:
    """Read a quoted literal beside JSON. One that is not JSON stays a text, as in ``value -> 'name' = 'ann'``."""
    is_read = is_quoted(item) and item.known is not None and builder.constants.derive(is_json, item.known).value
    return cast(builder, item, JSONB) if is_read else item


def is_null(builder: Builder, item: Item) -> bool:
    """Return whether an operand is the constant ``'null'::jsonb``."""
    return item.known is not None and item.kind is Json and builder.constants.derive(is_json_null, item.known).value


def is_json(text: str) -> bool:
    try:
        casts.json_value(text)
    except Error:
        return False
    return True


# ── members ───────────────────────────────────────────────────────────────────────────────────────────────────────


def _type_of_member(base: Item) -> SqlType:
    return SQL_TYPES["json"] if sql_of(base).name == "json" else JSONB


def member(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Translate a subscript, ``#>`` or ``jsonb_extract_path``."""
    sql = SQL_TYPES["json"] if name.startswith("json_") else _type_of_member(operands[0])
    return marked(comparands.with_json_null(builder, plain(operands)), sql)


def subscript(builder: Builder, operands: list[Item], plain: Plain) -> Item:
    """Translate ``document[step]``. Unlike ``->``, it reads ``'1'`` as a position in an array, and 1 as a name."""
    base, step = operands
    is_name = step.known is not None and not builder.constants.derive(_may_be_position, step.known).value
    if is_name or not base.type.is_json or not step.types <= {Type.TEXT, Type.INTEGER}:
        return member(builder, "", operands, plain)
    return computed(builder, _at_either, _type_of_member(base), base, step)


def _may_be_position(step: Any) -> bool:
    return arrays.POSITION.fullmatch(str(step)) is not None


def _at_either(value: Any, step: str | int) -> Any:
    if not json_scalars.is_nested(value):
        return None
    is_position = arrays.is_array(value) and _may_be_position(step)
    return json_scalars.member(fields.index(value, int(step) if is_position else str(step)))


def arrow(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Translate ``->`` or ``->>``."""
    base, step = operands
    found = member(builder, name, operands, plain) if name == "->" else plain(operands)
    if not may_be_scalar_itself(base, step):
        return found
    show = json_scalars.normal_text if name == "->>" else lambda value: value
    if base.location is None or not step.is_constant:
        return computed(builder, lambda value, at: show(_item(value, at)), sql_of(found), base, step)
    # keep the path, so that the row is decoded once
    value = builder.name("t")
    itself = f"{builder.bind(show)}({builder.bind(json_scalars.at_position)}({base.code}, 0))"
    code = f"({itself} if ({value} := {found.code}) is None else {value})"
    return replace(found, code=code, depth=max(found.depth, base.depth) + 3)


def may_be_scalar_itself(base: Item, step: Item) -> bool:
    """Return whether ``base -> step`` can mean the first item of a scalar."""
    is_first = step.kind is int and step.value in (0, -1) if step.is_constant else Type.INTEGER in step.types
    return is_first and base.type.is_json and sql_of(base).name == "jsonb"


def _item(value: Any, step: Any) -> Any:
    if json_scalars.is_nested(value):
        return json_scalars.member(fields.index(value, step))
    return json_scalars.at_position(value, step)


def field_of_record(builder: Builder, record: SqlType, name: str, field: Item) -> Item:
    """Give ``(jsonb_each(x)).value`` or ``(ROW(x)).f1`` its type."""
    names = record.field_names or [f"f{at}" for at in range(1, len(record.fields) + 1)]
    sql = dict(zip(names, record.fields, strict=True)).get(name)
    if sql is None or sql.stored is Type.NULL:
        return field
    builder.needs_rows = True
    read = json_scalars.from_item if sql.name in JSONS else types.of(sql, builder.rules).from_item
    return computed(builder, read, sql, field)


def normal(builder: Builder, item: Item) -> Item:
    """Return a document with its members in the order of ``jsonb``, for a function whose result shows their order."""
    return computed(builder, json_scalars.normal, sql_of(item), item) if Type.JSON in item.types else item


def items_of_path(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    return plain([normal(builder, literal(builder, operands[0])), *operands[1:]])


def first_of_path(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Translate ``jsonb_path_query_first``."""
    operands = [normal(builder, literal(builder, operands[0])), *operands[1:]]
    items = builder.folded(calls.call(builder, "jsonb_path_query_array", operands), operands)
    return computed(builder, partial(_item, step=0), JSONB, items)


# ── operators that need an object or an array ─────────────────────────────────────────────────────────────────────


def joined(a: Any, b: Any) -> Any:
    """Compute ``||``."""
    return operators.concat(*[one if json_scalars.is_nested(one) else arrays.array_of_values([one]) for one in (a, b)])


def removes(value: Item, part: Item) -> bool:
    """Return whether ``value - part`` is the operator of ``jsonb``."""
    is_part = part.types <= {Type.TEXT, Type.INTEGER, Type.JSON} and not part.type.is_json
    return value.type.is_json and is_part


def without(value: Any, part: Any) -> Any:
    """Compute ``-``. Unlike in PostgreSQL, a number can be subtracted from a JSON number, or from null."""
    if not json_scalars.is_nested(value):
        number = json_scalars.without_null(value)
        if type(part) in operators.NUMBERS and (number is None or type(number) in operators.NUMBERS):
            return operators.subtract(number, part)
        raise errors.error(errors.INVALID, "cannot delete from scalar")
    if type(part) is int and not arrays.is_array(value):
        raise errors.error(errors.INVALID, "cannot delete from object using integer index")
    return operators.subtract(value, part)


def array_length(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    if not operands[0].type.is_json:
        return marked(plain(operands), INT4)
    length = partial(json_scalars.required, "array", "get array length of")
    [item] = operands
    return computed(builder, lambda value: arrays.size_of(length(value)), INT4, item)
