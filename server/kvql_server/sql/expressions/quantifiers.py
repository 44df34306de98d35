"""Translate comparisons with ANY and ALL to Python code: with the items of an array, or the rows of a subquery."""

from __future__ import annotations

import math
from dataclasses import replace
from decimal import Decimal
from functools import partial
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql.values.sql_types import OF_STORED
from kvql_server.sql.expressions import comparands, conditions, doubts, own_order, untyped
from kvql_server.sql.expressions.code_fragments import EVERY, WIDE, Comparison, Item, deepest, malformed
from kvql_server.sql.expressions.constants import Known
from kvql_server.sql.expressions.library import arrays, operand_coercion, types
from kvql_server.sql.expressions.library.array_items import of_item, with_infinities
from kvql_server.sql.expressions.library.operand_coercion import OF_FIELD
from kvql_server.sql.expressions.library.operand_types import FIELD_TYPE, TRUTH_TYPE, of_type
from kvql_server.sql.expressions.library.ordering import group_key
from kvql_server.sql.expressions.subquery_results import array_items
from kvql_server.sql.expressions.typed_arrays import must_read
from kvql_server.sql.expressions.weights import COMPARISONS

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_ORDERED: Final = COMPARISONS - {pb.OP_DISTINCT}
_OPERATORS: Final = _ORDERED | {pb.OP_LIKE, pb.OP_MATCH, pb.OP_STARTS_WITH}
_LISTED_MAX: Final = 1_000
"""The maximum length of a constant array whose items become operands, unless they need a conversion."""
_WRITTEN_OUT_MAX: Final = 100
"""The maximum length of a constant array for which each comparison gets code of its own."""
_PADDED: Final = (4, 16, 64, 256)
"""The lengths to which the arrays of a prepared statement are filled up, so that few functions serve all of them."""


def quantified(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    *values, among = operands
    op: Any = step.argument
    every = bool(step.flags & EVERY)
    is_membership = op == (pb.OP_NE if every else pb.OP_EQ)
    if op not in _OPERATORS or not values:
        raise malformed("ANY requires a comparison operator")
    if len(values) > 1 and not (is_membership and among.rows):
        hint = "use (a, b) IN (SELECT …), or EXISTS"
        raise errors.error(
            errors.NOT_SUPPORTED,
            "row comparisons with ANY or ALL are supported only as = ANY (subquery) and <> ALL (subquery)",
            hint=hint,
        )
    comparison = pb.Step(op=op, flags=step.flags & 3)
    if among.rows:
        if len(among.rows) != len(values):
            more = "many" if len(among.rows) > len(values) else "few"
            raise errors.error(errors.SYNTAX, f"subquery has too {more} columns")
        if any(one.type.times for one in (*values, *among.rows)):
            from kvql_server.sql.expressions.file_times import for_subquery

            values, among = for_subquery(builder, values, among)
        if is_membership:
            return _membership(builder, values, comparands.rows_beside(builder, among, values), every)
        # the smallest and the largest value of each type decide about all others
        has_extremes = op in _ORDERED and not any(
            own_order.sortable(one.type, builder.rules) for one in (*values, *among.rows)
        )
        items = f"{among.code}.{'extremes' if has_extremes else 'values'}"
        return _loop(builder, comparison, values[0], items, among.rows[0], every)
    if values[0].type.only is Type.DECIMAL and _compares_number_with_floats(builder, values[0], among):
        values[0] = own_order.applied(builder, _rounded_like_float, values[0])
    if is_membership and (changing := _changing(builder, among.known, values[0].types)):
        return conditions.in_(builder, pb.Step(op=pb.OP_IN, flags=int(every)), [values[0], *changing])
    listed = (
        operand_coercion.listed(among.value, values[0].types) if among.is_constant and among.value is not None else None
    )
    has_floats = op in _ORDERED and _compares_number_with_floats(builder, values[0], among)
    if listed and has_floats:
        listed = with_infinities(listed)
    if listed and is_membership and len(listed) > _LISTED_MAX and _are_exact(builder, values[0], listed):
        builder.is_special, keys = True, builder.bind(frozenset(map(group_key, listed)))
        code = f"among_keys({values[0].code}, {keys}, {None in listed})"
        as_list = Comparison(pb.OP_IN, values[0].type, [Known("", one) for one in listed], every)
        return Item(f"negation({code})" if every else code, values[0].depth + 2, TRUTH_TYPE, comparison=as_list)
    ordered = _item_with_own_order(builder, op, values[0], among)
    if listed and ordered is None and (is_membership or len(listed) <= _WRITTEN_OUT_MAX):
        value = _with_digits(builder, values[0]) if has_floats and values[0].is_given else values[0]
        return _written_out(builder, comparison, value, listed, every, is_membership)
    if among.is_constant and among.value is not None and listed is None:
        hint = "use ARRAY[1, 2] or '{1,2}', or pass a list"
        raise errors.error(errors.TYPE_MISMATCH, "ANY and ALL require an array or a subquery", hint=hint)
    items = f"{builder.bind(array_items)}({among.code}, skipped, {comparands.row_of(builder, among)})"
    if builder.wildcards is not None:
        items = builder.wildcards.values_of(builder, among) or items
    element = (sql := among.type.declared) and sql.element
    if builder.rules.dialect.resolves_overloads and element and element.stored is not Type.JSON:
        items = f"{builder.bind(_of_all_dimensions)}({items})"
    if (
        builder.rules.dialect.resolves_overloads
        and element
        and (element.stored not in OF_FIELD or of_type(element).is_json)
    ):
        read, builder.is_special = types.of(element, builder.rules).from_item, True
        items = f"{builder.bind(lambda found: found and [*map(read, found)])}({items})"
        return _loop(builder, comparison, values[0], items, Item("", type=of_type(element)), every)
    element = among.type.element or OF_STORED[Type.DECIMAL]  # JSON keeps a float as a decimal
    if must_read(element, values) and op in _ORDERED:
        builder.needs_rows = True
        read = partial(of_item, element)
        items = f"{builder.bind(lambda found: found and [*map(read, found)])}({items})"
        return _loop(builder, comparison, values[0], items, Item(""), every)
    if has_floats:
        items = f"{builder.bind(lambda found: found and with_infinities(found))}({items})"
        return _loop(builder, comparison, _with_digits(builder, values[0]), items, Item(""), every)
    return _loop(builder, comparison, values[0], items, ordered or Item("", type=FIELD_TYPE), every)


def _compares_number_with_floats(builder: Builder, value: Item, array: Item) -> bool:
    """Return whether a number is compared with a float array under KVQL's own rules, which keep it as JSON."""
    element = array.type.element
    if element is None or element.stored is not Type.FLOAT or builder.rules.dialect.resolves_overloads:
        return False
    return value.type.only in (Type.INTEGER, Type.DECIMAL, Type.FLOAT)


def _with_digits(builder: Builder, value: Item) -> Item:
    """Turn a finite float constant into a decimal, so that it matches the digits of an item in a JSON array."""
    if value.known is None or value.kind is not float:
        return value
    return comparands.given(builder, builder.constants.derive(_digits, value.known))


def _digits(number: float) -> Decimal | float:
    return Decimal(repr(number)) if math.isfinite(number) else number


def _rounded_like_float(number: Decimal | None) -> Decimal | float | None:
    """Keep only the digits that a number has when PostgreSQL converts it to a float."""
    return None if number is None else _digits(float(number))


def _item_with_own_order(builder: Builder, op: int, value: Item, array: Item) -> Item | None:
    """Return a typed item of the array if ``<`` must not compare it as a text: an enum's label, or an address."""
    element = array.type.element
    if element is None or element.category not in ("E", "I") or op not in (pb.OP_LT, pb.OP_LE, pb.OP_GT, pb.OP_GE):
        return None
    if Type.TEXT not in value.types or own_order.sortable(value.type, builder.rules):
        return None  # the type of the value decides
    return Item("", type=of_type(element))


def _of_all_dimensions(items: list[Any] | None) -> list[Any] | None:
    if not items or not arrays.is_array(items[0]):
        return items
    return arrays.leaves(arrays.array_of_values(items))


def _changing(builder: Builder, array: Known[Any] | None, types: operand_coercion.Types) -> list[Item]:
    """Return the items of an array that is another one in each execution, if they are a few integers or texts."""
    if array is None or array.is_fixed or array.kind is type(None):
        return []
    derive = builder.constants.derive
    items = derive(partial(_padded, types), array)
    count = derive(len, items).value  # the function checks the type of each item itself
    return [comparands.given(builder, derive(itemgetter(at), items)) for at in range(count)]


def _padded(types: operand_coercion.Types, array: Any) -> list[Any]:
    items = operand_coercion.listed(array, types) or []
    if len(items) > _PADDED[-1] or {*map(type, items)} not in ({int}, {str}):
        return []
    return items + items[-1:] * (next(size for size in _PADDED if size >= len(items)) - len(items))


def _are_exact(builder: Builder, value: Item, listed: list[Any]) -> bool:
    """Return whether PostgreSQL's rules have given all items the type of the value, so that none needs a conversion."""
    kind = {Type.INTEGER: int, Type.TEXT: str}.get(value.type.only or Type.NULL)
    return (
        builder.rules.dialect.resolves_overloads and not value.names_key and {*map(type, listed)} <= {kind, type(None)}
    )


def _written_out(
    builder: Builder, comparison: pb.Step, value: Item, listed: list[Any], every: bool, is_membership: bool
) -> Item:
    """Compare with a constant array as with a list of constants, so that ``key = ANY (?)`` reads only these keys."""
    items = [comparands.given(builder, Known("", one)) for one in listed]
    if is_membership:
        return conditions.in_(builder, pb.Step(op=pb.OP_IN, flags=int(every)), [value, *items], is_from_array=True)
    each = [conditions.HANDLERS[comparison.op](builder, comparison, [value, item]) for item in items]
    return conditions.logic(builder, pb.Step(op=pb.OP_AND if every else pb.OP_OR), each)


def _membership(builder: Builder, values: list[Item], among: Item, every: bool) -> Item:
    met = [comparands.meet(builder, both)[0] for both in zip(values, among.rows, strict=True)]
    for item, other in zip(met, among.rows, strict=True):
        conditions.refuse_mismatch(builder, item, [other])
    wrong = [comparands.mismatch(builder, value, [column]) for value, column in zip(met, among.rows, strict=True)]
    never = next(filter(None, wrong), None)
    checks = []
    for column, (item, other) in enumerate(zip(met, among.rows, strict=True)):
        # Keys have a check of their own.
        if len(met) <= WIDE and not item.names_key and (mixed := untyped.comparison(builder, (item, other))):
            variable = builder.name("t")
            met[column] = replace(item, code=f"({variable} := {item.code})", depth=item.depth + 3 * len(met))
            checks.append((mixed, variable, column))
    if len(met) > 1:
        code = f"{among.code}.has_row(({builder.spread([value.code for value in met])}))"
    elif not met[0].names_key and doubts.compares_computed_texts((met[0], among.rows[0]), builder.rules.dialect):
        check = builder.bind(doubts.of_computed(builder, pb.OP_EQ, (met[0], among.rows[0]), is_negated=every).not_among)
        value = builder.name("t")
        found = f"{among.code}.has(({value} := {met[0].code}), skipped, {comparands.row_of(builder, met[0])})"
        code = f"{check}({found}, skipped, {value}, {among.code})"
    else:
        given = f"{met[0].code}, skipped, {comparands.row_of(builder, met[0])}"
        is_negated = None if builder.is_stored else every or builder.is_negated
        method = (
            f"has_key({given}, {builder.bind(builder.notes)}, {is_negated})" if met[0].names_key else f"has({given})"
        )
        code = f"{among.code}.{method}"
    for mixed, variable, column in checks:
        code = untyped.checked_membership(builder, mixed, code, variable, among.code, column)
    if every:
        conditions.refuse(builder, never)
        return Item(f"negation({code})", deepest(met, 4), TRUTH_TYPE)
    return Item(code, deepest(met, 3), TRUTH_TYPE, mismatch=never)


def _loop(builder: Builder, comparison: pb.Step, value: Item, items: str, item: Item, every: bool) -> Item:
    """Compare a value with each of ``items``, which is the code of a list or of None."""
    left = value if value.is_constant else Item("x", 0, value.type, column=comparands.name_of(value))
    left.is_cast_text = value.is_cast_text
    left.node = value.node
    test = conditions.HANDLERS[comparison.op](builder, comparison, [left, Item("y", 0, item.type)])
    builder.extra += 100
    lines = [
        f" x, items, result = {value.code}, {items}, {every}",
        " if items is None: return None",
        " for y in items:",
        f"  if (v := {test.code}) is {not every}: return v",
        "  if v is None: result = None",
        " return result",
    ]
    return Item(builder.function("\n".join(lines)), 1, TRUTH_TYPE)
