"""Convert an operand to a type of SQL, for a cast or because its place needs that type."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from types import NoneType
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.values import Type, from_micros, type_of, zones
from kvql.values.sql_types import OF_STORED, SQL_TYPES, SqlType
from kvql_server.sql.expressions import calls, result_types, value_operators
from kvql_server.sql.expressions.code_fragments import Item, deepest
from kvql_server.sql.expressions.comparands import converted
from kvql_server.sql.expressions.library import arrays, casts, functions, implicit, json_scalars, operand_types
from kvql_server.sql.expressions.library.operand_coercion import DAYS_FROM_NOW
from kvql_server.sql.expressions.library.operand_types import AS_JSON_TYPE, FIELD_TYPE, MEMBER_TYPE, Origin, of_type
from kvql_server.sql.expressions.library.types import class_of
from kvql_server.sql.expressions.library.types import of as record_of
from kvql_server.sql.expressions.library.types.array_types import Array

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

BOOL, INT4, INT8, FLOAT8, TEXT, JSONB, DATE, TIME, TIMESTAMP, MOMENT, INTERVAL, UNKNOWN = (
    SQL_TYPES[name]
    for name in (
        "bool",
        "int4",
        "int8",
        "float8",
        "text",
        "jsonb",
        "date",
        "time",
        "timestamp",
        "timestamptz",
        "interval",
        "any",
    )
)
JSONS: Final = ("json", "jsonb")


def is_quoted(item: Item) -> bool:
    """Return whether an operand is a literal in quotes, which gets its type from its place."""
    return item.is_given and item.kind is str


def sql_of(item: Item) -> SqlType:
    return UNKNOWN if is_quoted(item) else item.type.sql or UNKNOWN


def common(items: Sequence[Item]) -> SqlType:
    return implicit.common_type([item.type for item in items if not is_quoted(item)]) or UNKNOWN


def marked(item: Item, sql: SqlType) -> Item:
    """Return an operand whose values are known to be of this type."""
    if sql is UNKNOWN:
        return item
    if sql.name in JSONS:
        return replace(item, type=MEMBER_TYPE.with_sql(sql).with_actual(item.type.only if item.is_constant else None))
    is_mixed = sql.category == "N" and Type.INTEGER in item.types and sql.stored is not Type.INTEGER
    return replace(item, type=item.type.with_sql(sql) if is_mixed else of_type(sql))


def typed_null(item: Item, sql: SqlType) -> Item:
    """Give NULL a type for a result column. It still fits beside all others, because it may be a parameter's value."""
    return replace(item, type=item.type.with_sql(sql))


def literal(builder: Builder, item: Item) -> Item:
    """Mark a literal with its type, where that of its value does not say it."""
    if item.known is None or not (item.kind is int or item.type.origin is Origin.LISTED):
        return item
    sql = builder.constants.derive(type_of_literal, item.known).value
    is_quoted_inside = sql.element_oid and sql.name not in ("_text", "_jsonb")
    return marked(converted(builder, item, casts.caster(sql.title)) if is_quoted_inside else item, sql)


def type_of_literal(value: Any) -> SqlType:
    if type(value) is int:
        return INT4 if -(2**31) <= value < 2**31 else INT8
    if not arrays.is_array(value):
        return OF_STORED[type_of(value)]
    each = {type_of_literal(item) for item in arrays.items_of(value) or () if item is not None} - {TEXT}
    return (operand_types.common(map(of_type, each)) or (JSONB if each else TEXT)).array


def computed(builder: Builder, function: Callable[..., Any], sql: SqlType, *operands: Item) -> Item:
    """Return the result of a Python function, which is NULL if an operand is."""
    strict, known = partial(_strictly, function), [item.known for item in operands if item.known is not None]
    if len(known) == len(operands):
        return marked(builder.known(builder.constants.derive(strict, *known)), sql)
    for item in operands:
        builder.settle(item)
    builder.is_special = builder.heavy = True
    code = f"{builder.bind(builder.checked(strict))}({builder.spread([item.code for item in operands])})"
    return marked(Item(code, deepest(operands), of_type(sql)), sql)


def computed_with_null(builder: Builder, function: Callable[..., Any], sql: SqlType, *operands: Item) -> Item:
    """Return the result of a Python function that also gets NULL."""
    for item in operands:
        builder.settle(item)
    builder.is_special = builder.heavy = True
    code = f"{builder.bind(builder.checked(function))}({builder.spread([item.code for item in operands])})"
    return marked(builder.folded(Item(code, deepest(operands), of_type(sql)), operands), sql)


def _strictly(function: Callable[..., Any], *arguments: Any) -> Any:
    return None if None in arguments else function(*arguments)


def placed(builder: Builder, item: Item, sql: SqlType) -> Item:
    """Return an operand as it is meant where this type is needed."""
    own = sql_of(item)
    if own.name == sql.name:
        has_other_padding = implicit.carries_padding(sql.element or sql, builder.rules)
        return _with_padding(builder, item, sql) if has_other_padding else item
    if sql.category == "S" and item.padded is not None:
        return marked(replace(item, padded=None), sql.sized(()))
    if sql is UNKNOWN or (sql.category in "SZ" and sql.name != "bpchar"):
        return item
    if casts.needs_zone(own, sql, builder.rules):
        return cast(builder, item, MOMENT.array if own.element else MOMENT)
    if own.stored is Type.INTEGER and sql.name == FLOAT8.name and not item.is_constant:
        return item  # alternatives widen it themselves, in a way that the kernels know
    is_changed = implicit.needs_cast(own, sql, builder.rules)
    return cast(builder, item, sql.sized(())) if is_changed or _has_open_type(item, sql) else item


def _has_open_type(item: Item, sql: SqlType) -> bool:
    """Return whether an operand is a quoted literal, or an array of such in the place of an array."""
    return is_quoted(item) or (item.is_given and bool(sql.element_oid) and sql_of(item).name == "_text")


def with_typed_constants(builder: Builder, operands: Sequence[Item], *, is_list: bool = False) -> list[Item]:
    """Give the constants among the operands of ``comparable`` the types of their places."""
    sql = common(operands)
    if sql.category == "D" and not is_quoted(operands[0]):
        sql = sql_of(operands[0])
    subject, *others = [placed(builder, item, sql) if _has_open_type(item, sql) else item for item in operands]
    constants = [item for item in others if item.is_constant]
    if is_list and len(constants) > 1:  # PostgreSQL makes them an array of one type
        sql = common([subject, *constants])
        others = [_listed(builder, item, sql) if item.is_constant else item for item in others]
    return [subject, *others]


def with_rowless_items_alike(builder: Builder, operands: list[Item], bits: int) -> list[Item]:
    """Give one type to the constants of IN and to the items that ``bits`` marks, as PostgreSQL does."""
    subject, *items = operands
    places = [at for at, item in enumerate(items) if item.is_constant or bits >> at & 1]
    listed = [subject, *[items[at] for at in places]]
    sql = common(listed)
    names = {sql_of(item).name for item in listed}
    if len(places) < 2 or sql.category not in "NS" or names.isdisjoint(("float4", "float8", "bpchar")):
        return operands  # no other cast changes which values are equal
    for at in places:
        is_rounded = sql.stored is Type.FLOAT and sql_of(items[at]).stored is Type.INTEGER
        items[at] = cast(builder, items[at], sql) if is_rounded else _listed(builder, items[at], sql)
    return [subject, *items]


def _listed(builder: Builder, constant: Item, sql: SqlType) -> Item:
    item = placed(builder, constant, sql)
    return marked(item, sql) if (sql_of(item).name, sql.name) == ("bpchar", "varchar") else item


def comparable(builder: Builder, operands: Sequence[Item], *, is_list: bool = False) -> list[Item]:
    """Convert the operands of an operator that compares its first one with each other. ``is_list`` is true for IN."""
    subject, *others = with_typed_constants(builder, operands, is_list=is_list)
    constants = [item for item in others if item.is_constant]
    if sql_of(subject).name == implicit.REAL.name and not subject.is_constant and len(constants) == len(others):
        return [subject, *[_beside_real(builder, item) for item in others]]
    if len(others) == 1 and sql_of(others[0]).name == implicit.REAL.name and subject.is_constant and not constants:
        return [_beside_real(builder, subject), *others]
    for item in others:
        subject = compared_with(builder, subject, item)
    compared = [subject, *[compared_with(builder, item, subject) for item in others]]
    return [in_equal_form(builder, item) for item in compared]


def in_equal_form(builder: Builder, item: Item) -> Item:
    """Return an operand whose values are the same where those of this one are equal."""
    convert = implicit.equal_form(item.type, builder.rules)
    if convert is None or item.padded is not None:
        return item
    if not (item.code or item.parts):  # ``rows_beside`` converts the columns of a subquery
        return item
    return computed(builder, convert, sql_of(item), item)


def trimmed(builder: Builder, item: Item) -> Item:
    """Remove the padding that a ``char`` or its array carries. Most operators get it so; the others read ``padded``."""
    sql = item.type.declared
    if sql is None or "bpchar" not in sql.name or not item.types or item.rows:
        return item
    new = in_equal_form(builder, item)
    return item if new is item else replace(new, padded=item, label=item.label)


def _with_padding(builder: Builder, item: Item, sql: SqlType) -> Item:
    """Cast to ``char`` without a length, or to its arrays. The values keep the spaces at their ends."""
    own = sql_of(item)
    if own.name != sql.name:
        return marked(cast(builder, item, TEXT.array if sql.element else TEXT), sql)
    if not own.arguments:
        return item.padded or item
    record = record_of(own, builder.rules)
    pad = partial(record.map, record.element.text) if isinstance(record, Array) else record.text
    return computed(builder, pad, sql, item)


def _beside_real(builder: Builder, constant: Item) -> Item:
    sql = sql_of(constant)
    if sql.category != "N" or sql.name == implicit.REAL.name:
        return constant
    return computed(builder, partial(implicit.beside_real, rules=builder.rules), implicit.REAL, constant)


def compared_with(builder: Builder, item: Item, other: Item) -> Item:
    """Return an operand as it is compared with another."""
    sql = implicit.to_compare(item.type, other.type, builder.rules)
    if sql is None:
        return item
    is_integer = item.type.only is Type.INTEGER and not item.is_constant
    if is_integer and other.known is not None and builder.constants.derive(_is_small, other.known).value:
        return item  # the cast rounds only integers that are further from 0, and the kernels do not know it
    return cast(builder, item, sql)


def _is_small(number: Any) -> bool:
    return number is None or abs(number) < 2**53


def cast(builder: Builder, item: Item, sql: SqlType) -> Item:
    builder.settle(item)
    _check_cast(sql_of(item), sql)
    if implicit.carries_padding(sql.element or sql, builder.rules):
        return _with_padding(builder, item, sql)
    if item.is_given and item.known is not None:
        builder.literal_types[item.known] = sql
    item = with_words_read(builder, item) if sql.category == "D" else item
    item = padded(builder, item) if sql.stored is Type.BYTES else item
    own = sql_of(item)
    target = record_of(sql, builder.rules)
    if target.names_objects and item.types == {Type.TEXT}:
        is_number = (
            item.known is not None and item.kind is str and builder.constants.derive(str.isdigit, item.known).value
        )
        item = item if is_number else _called(builder, f"{sql.name}in", item)
    elif _lists_objects(sql) and (item.types == {Type.TEXT} or (own.element or own).category == "S"):
        return _each_called(builder, "in", cast(builder, item, TEXT.array), sql, sql)
    elif sql.element and sql.element.category == "S" and _lists_objects(own):
        item = _each_called(builder, "out", item, own, TEXT.array)
    elif sql.category == "S":
        item = as_text(builder, item)
    elif (own.name, sql.name) == ("jsonb", "json"):  # the members keep the order of jsonb
        text = computed(builder, record_of(own, builder.rules).text, TEXT, item)
        return computed(builder, target.expression_cast, sql, text)
    elif sql.name in JSONS and own.name in JSONS:
        builder.is_special = True
        return marked(replace(item, is_given=False, parts=[]), sql)
    elif item.type.is_json and sql.category in "BN":
        was_special = builder.is_special
        item = computed(builder, lambda value: target.cast(json_scalars.for_cast(sql, value)), sql, item)
        builder.is_special = was_special or target.narrows or sql.category == "B"  # the kernels take only numbers
        return item
    elif item.type.is_json and sql.stored is not Type.NULL:
        item = as_plain(builder, item)
        builder.is_special = True
    elif target.adapter(record_of(own, builder.rules)):
        return computed(builder, target.cast_from(own), sql, item)
    # the kernels for vectors know neither the smaller types nor the zone
    is_other = (own.category != "D" or bool(sql.arguments)) if sql.category == "D" else target.narrows
    builder.is_special |= is_other and not item.is_constant
    return marked(value_operators.cast(builder, sql.key, [item, *map(builder.constant, sql.arguments)]), sql)


def with_words_read(builder: Builder, item: Item) -> Item:
    """Replace a constant such as ``'tomorrow'`` with its moment."""
    if item.known is None or item.kind is not str or not builder.constants.derive(is_relative, item.known).value:
        return item
    moment = builder.constants.derive(partial(relative, builder.rules.zone), item.known, builder.constants.now)
    return marked(builder.known(moment), MOMENT)


def _check_cast(own: SqlType, sql: SqlType) -> None:
    if own.element and sql.element:
        own, sql = own.element, sql.element
    both = {own.category, sql.category}
    is_bit = both == {"B", "N"} and Type.INTEGER in (own.stored, sql.stored)
    is_clock = {own.name, sql.name} == {"time", "interval"}
    are_other_enums = both == {"E"} and own.oid != sql.oid
    if are_other_enums or (len(both) == 2 and both <= set("ABDENT") and not is_bit and not is_clock):
        raise errors.error("42846", f"cannot cast type {own.title} to {sql.title}")


def is_relative(text: str) -> bool:
    return text.lower() in DAYS_FROM_NOW


def relative(zone: str, word: str, now: int) -> datetime:
    if (days := DAYS_FROM_NOW[word.lower()]) is None:
        return from_micros(now)
    today = casts.caster("date")(zones.on_clocks_of(zone or "UTC", from_micros(now)))
    return zones.moment_of(zone or "UTC", today + timedelta(days))


def _called(builder: Builder, name: str, item: Item) -> Item:
    return builder.folded(calls.call(builder, name, [item]), [item])


def _lists_objects(sql: SqlType) -> bool:
    return sql.element is not None and class_of(sql.element).names_objects


def _each_called(builder: Builder, ending: str, item: Item, array: SqlType, result: SqlType) -> Item:
    """Convert the items of an array such as ``regtype[]`` with ``regtypein`` or ``regtypeout``."""
    record = record_of(array)
    assert isinstance(record, Array)
    function = functions.find(record.element.sql.name + ending)
    if builder.call is None or not isinstance(function, functions.Scalar):
        raise errors.error(errors.NOT_SUPPORTED, f"{array.title} is not supported in {builder.clause}")
    builder.constants.reads_session = True
    convert = function.bound(builder.call).signatures[0].compute
    assert convert is not None
    return computed(builder, partial(record.map, convert), result, item)


def as_text(builder: Builder, item: Item) -> Item:
    """Return an operand that is cast or assigned to a text."""
    sql = sql_of(item)
    if (convert := record_of(sql, builder.rules).cast_to_text) is not None:
        return computed(builder, convert, TEXT, item)
    return item if sql is BOOL else shown(builder, item)


def shown(builder: Builder, item: Item) -> Item:
    """Return an operand that becomes a text, so that it gets PostgreSQL's spelling."""
    sql = sql_of(item)
    if class_of(sql).names_objects:
        return _called(builder, f"{sql.name}out", item)
    if _lists_objects(sql):
        return shown(builder, cast(builder, item, TEXT.array))
    if sql.stored in (Type.TEXT, Type.INTEGER, Type.DECIMAL, Type.NULL) and sql.name != "cidr":
        return item
    return computed(builder, record_of(sql, builder.rules).text, TEXT, item.padded or item)


def padded(builder: Builder, item: Item) -> Item:
    """Return an operand for a place in which the spaces at the end of a ``char(n)`` count."""
    sql = sql_of(item)
    return marked(_with_padding(builder, item, sql.sized(())), TEXT) if sql.name == "bpchar" else item


def for_json(builder: Builder, item: Item) -> Item:
    """Return an operand that becomes a part of a JSON value, so that times get PostgreSQL's spelling."""
    sql = sql_of(item)
    record = record_of(sql, builder.rules)
    if not record.has_json_spelling:
        return item.padded or item
    return computed(builder, record.json_text, JSONB if sql.stored is Type.JSON else TEXT, item)


def as_plain(builder: Builder, item: Item) -> Item:
    """Return an operand for an operator that takes JSON only in KVQL, as in ``value -> 'n' + 1``. It is like a field:
    JSON's null is NULL."""
    if not item.type.is_json:
        return item
    if item.known is not None:
        return builder.known(builder.constants.derive(json_scalars.without_null, item.known))
    if not (item.code or item.parts):  # a column of a subquery has only a type
        return replace(item, type=FIELD_TYPE)
    builder.settle(item)
    code = f"{builder.bind(json_scalars.without_null)}({item.code})"
    return replace(item, code=code, depth=item.depth + 1, type=FIELD_TYPE, parts=[])


def alike(builder: Builder, items: Sequence[Item], what: str) -> tuple[list[Item], SqlType]:
    """Convert alternatives, such as the results of CASE, to their common type."""
    if clash := clashing(items):
        raise errors.error(errors.TYPE_MISMATCH, f"{what} types {clash[0]} and {clash[1]} cannot be matched")
    sql = common(items)
    sql = sql.sized(()) if any(map(is_quoted, items)) else sql
    if sql.name not in JSONS and any(item.type.is_json for item in items):
        return [as_plain(builder, item) for item in items], JSONB
    return [placed(builder, item, sql) for item in items], sql


def clashing(items: Sequence[Item]) -> list[str]:
    """Return the names of two types that have no common type, if there are such. Documents store times as texts, so
    these fit."""
    found = {sql.category: sql.title for sql in map(sql_of, items) if sql.category in "ABDNST"}
    enums = {sql.oid: sql.title for sql in map(sql_of, items) if sql.category == "E"}
    if enums:  # a text is read as a label, because drivers send labels so
        others = [*enums.values(), *[title for category, title in found.items() if category != "S"]]
        return others if others[1:] else []
    return [*found.values()] if len(found) > 1 and found.keys() != {"D", "S"} else []


def beside_document(builder: Builder, item: Item) -> Item:
    """Convert a typed operand for an operator that follows the rules for documents: JSON to its plain value, and a
    time or an interval to its text."""
    if not item.type.is_json:
        builder.needs_rows = True
        return as_text(builder, item)
    plain = as_plain(builder, item)
    sql = sql_of(item)
    if item.is_constant:
        is_null = plain.kind is NoneType and item.kind is not NoneType
        return replace(plain, type=result_types.of_json_constant(plain.type, sql, is_null=is_null))
    if item.node is not None and (item.node.is_cast or item.node.name in ("to_json", "to_jsonb")):
        return replace(plain, type=AS_JSON_TYPE.with_sql(sql))
    return replace(plain, type=item.type)
