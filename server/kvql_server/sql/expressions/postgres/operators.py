"""Give operators the operands and result types that they have in PostgreSQL."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from operator import methodcaller
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type, zones
from kvql.values.sql_types import SQL_TYPES, VECTORS, SqlType
from kvql.values.times import difference
from kvql_server.sql.expressions import comparands, conditions, value_operators
from kvql_server.sql.expressions.calls import call
from kvql_server.sql.expressions.cast_rules import target_of
from kvql_server.sql.expressions.code_fragments import (
    AS_NAME,
    AS_WRITTEN,
    HAS_ELSE,
    HAS_OPERAND,
    NEGATED,
    OF_ROW,
    OR_FIELD,
    Item,
)
from kvql_server.sql.expressions.library import arrays, functions, implicit, interval_parts, operators, sql_arrays
from kvql_server.sql.expressions.library.functions import Scalar
from kvql_server.sql.expressions.library.operand_types import FIELD_TYPE, of_type
from kvql_server.sql.expressions.library.types import of as record_of
from kvql_server.sql.expressions.postgres import addresses, calls, jsons, subscripts
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import (
    BOOL,
    DATE,
    FLOAT8,
    INT4,
    INT8,
    INTERVAL,
    JSONB,
    JSONS,
    MOMENT,
    TEXT,
    TIME,
    TIMESTAMP,
    UNKNOWN,
    alike,
    as_plain,
    as_text,
    cast,
    clashing,
    common,
    comparable,
    compared_with,
    computed,
    computed_with_null,
    for_json,
    in_equal_form,
    is_quoted,
    marked,
    padded,
    placed,
    sql_of,
    trimmed,
    typed_null,
    with_rowless_items_alike,
    with_typed_constants,
)

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_COMPARISONS: Final[dict[int, str]] = {
    pb.OP_EQ: "=", pb.OP_NE: "<>", pb.OP_LT: "<", pb.OP_LE: "<=", pb.OP_GT: ">", pb.OP_GE: ">=", pb.OP_IN: "=",
    pb.OP_DISTINCT: "=", pb.OP_BETWEEN: ">=",
}  # fmt: skip
_ARITHMETIC: Final[dict[int, str]] = {
    pb.OP_ADD: "+", pb.OP_SUBTRACT: "-", pb.OP_MULTIPLY: "*", pb.OP_DIVIDE: "/", pb.OP_MODULO: "%",
}  # fmt: skip
_OF_INTERVALS: Final[dict[str, Callable[[Any, Any], Any]]] = {
    "TT+": interval_parts.add,
    "TT-": interval_parts.subtract,
    "TN*": interval_parts.multiply,
    "NT*": lambda factor, interval: interval_parts.multiply(interval, factor),
    "TN/": interval_parts.divide,
}
"""The operators that give intervals, by the categories of their operands and their sign."""
_REPEATED_CODE_MAX: Final = 2000
"""Without a limit, the code would double with each CASE that is the operand of another."""


def translated(builder: Builder, step: pb.Step, name: str, operands: list[Item], plain: Plain) -> Item:
    """Translate an operator. ``plain`` does so by KVQL's own rules."""
    used: list[Item] = []

    def own(converted: list[Item]) -> Item:
        used[:] = converted
        return plain(converted)

    builder.is_special = False
    given = operands
    operands = [trimmed(builder, item) for item in given]
    if (
        sign := name if step.op == pb.OP_CALL else _ARITHMETIC.get(step.op, "")
    ) in addresses.OPERATORS and addresses.are_meant(operands):
        item = addresses.translated(builder, sign, operands)
    elif step.op == pb.OP_CALL and name == "array_slice" and len(operands) == 3 and subscripts.is_array(operands[0]):
        array, first, last = operands
        item = subscripts.translated(builder, array, first, last, continues=bool(step.flags & AS_WRITTEN))
    elif step.op == pb.OP_CALL and step.flags & AS_NAME and operands and operands[0].types == {Type.FLOAT}:
        item = as_text(builder, operands[0])
    elif step.op == pb.OP_CALL:
        item = calls.translated(builder, name.lower(), operands, own)
    elif step.op == pb.OP_CAST and all(one.kind is int for one in operands[1:]):
        target = target_of(name, tuple([one.value for one in operands[1:]]), is_postgres=True)
        item = _written_cast(builder, operands[0], target)
        used = operands
    elif step.op == pb.OP_FIELD:
        item = jsons.field_of_record(builder, sql_of(operands[0]), name, own(operands))
    else:
        item = _RULES[step.op](builder, step, operands, own) if step.op in _RULES and operands else own(operands)
    changed = {at: new for at, (new, old) in enumerate(zip(used, given, strict=False)) if new is not old}
    is_special = (
        builder.is_special
        or len(used) != len(operands)
        or not all(_suits_vectors(new, given[at]) for at, new in changed.items())
    )
    is_array = step.op == pb.OP_JSON_ARRAY and step.flags & AS_WRITTEN and builder.rules.dialect.resolves_overloads
    mixed = given if is_array and _are_mixed(given) else ()
    return replace(item, is_special=is_special, converted=changed, padded=None, mixed_items=mixed)


def _are_mixed(items: list[Item]) -> bool:
    """Return whether the items of an array, in any dimension, have several types of SQL."""
    typed = [item for item in items if item.types]
    if any(item.type.sql is None or item.type.is_json for item in typed):
        return False
    return len({sql_of(item).name for item in typed}) > 1 or any(item.mixed_items for item in typed)


def _cast_items(builder: Builder, items: Sequence[Item], sql: SqlType) -> Item:
    """Translate ``ARRAY[a, b]::t[]``. As in PostgreSQL, the items do not get their common type first."""
    step = pb.Step(op=pb.OP_JSON_ARRAY, flags=AS_WRITTEN)
    has_rows = any(sql_of(item).element for item in items)
    wanted = sql if has_rows else sql.element or sql
    for item in items:
        if item.known is not None:
            builder.variable(item.known)  # a constant array has freed the variables of its items
    each = [_written_cast(builder, trimmed(builder, item), wanted) for item in items]

    def plain(operands: list[Item]) -> Item:
        return builder.folded(value_operators.json_array(builder, step, operands), operands)

    builder.needs_rows = True  # the code reads the items, and not the operand
    return _array(builder, step, [trimmed(builder, item) for item in each], plain)


def _written_cast(builder: Builder, item: Item, sql: SqlType) -> Item:
    """Translate a cast of the statement. That of ``''::text`` fails only if it is reached, unlike that of ``''``."""
    mixed = (item.padded or item).mixed_items
    if mixed and sql.element is not None and sql.element.category in "BDNST":
        item = _cast_items(builder, mixed, sql)
    try:
        return cast(builder, item, sql)
    except Error as e:
        if not (item.is_cast_text and item.is_constant and e.sqlstate.startswith("22")):
            raise
    builder.constants.is_reusable = False
    builder.needs_rows = True
    return cast(builder, replace(item, known=None, is_given=False), sql)


def _suits_vectors(new: Item, old: Item) -> bool:
    """Return whether the kernels can take a converted operand: a constant, or a member whose null has become NULL."""
    return new.is_constant or (old.type.is_json and new.type is FIELD_TYPE and new.location is not None)


def _no_operator(left: str, sign: str, right: str) -> Error:
    hint = "you might need to add explicit type casts"
    if left.startswith(("timestamp", "interval")) and right in ("integer", "bigint") and sign in ("+", "-"):
        hint = "add a unit to the number, as in n * INTERVAL '1 day'"
    return errors.error(errors.UNKNOWN_FUNCTION, f"operator does not exist: {left} {sign} {right}", hint=hint)


def _compared(builder: Builder, operands: list[Item], sign: str = "=", *, is_list: bool = False) -> list[Item]:
    if (clash := clashing(operands)) and not any(item.names_key for item in operands):
        raise _no_operator(clash[0], sign, clash[1])
    if any(item.raw for item in operands) and any(jsons.is_null(builder, item) for item in operands):
        builder.needs_rows = True  # as under KVQL's rules, this constant also finds the null in a field of a document
        return [comparands.with_json_null(builder, item) for item in operands]
    sql = common(operands)
    if sql.name in JSONS and not any(item.type.is_json for item in operands):
        return operands  # KVQL's own rules read a quoted literal beside a document
    if sql.name in JSONS:
        operands = [jsons.literal(builder, item) for item in operands]
        return [as_plain(builder, item) for item in operands] if any(map(is_quoted, operands)) else operands
    return comparable(builder, [as_plain(builder, item) for item in operands], is_list=is_list)


def _comparison(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    is_list = step.op == pb.OP_IN
    if is_list and step.argument:
        operands = with_rowless_items_alike(builder, operands, step.argument)
    if not _needs_two_forms(builder, operands, is_list=is_list):
        return plain(_compared(builder, operands, _COMPARISONS[step.op], is_list=is_list))
    subject, *others = with_typed_constants(builder, operands, is_list=is_list)
    is_negated = bool(step.flags & NEGATED)
    if is_list:
        groups: dict[SqlType | None, list[Item]] = {}
        for item in others:
            groups.setdefault(implicit.to_compare(subject.type, item.type, builder.rules), []).append(item)
        parts = [plain(comparable(builder, [subject, *items])) for items in groups.values()]
    else:
        signs = (pb.OP_LT, pb.OP_GT) if is_negated else (pb.OP_GE, pb.OP_LE)
        parts = [_pair(builder, op, subject, bound) for op, bound in zip(signs, others, strict=True)]
    return computed_with_null(builder, partial(_decided_by, is_list is not is_negated), BOOL, *parts)


def _needs_two_forms(builder: Builder, operands: list[Item], *, is_list: bool = False) -> bool:
    """Return whether the first operand is cast for some of the others, and must stay as it is for the rest. So a
    ``varchar`` loses its last spaces beside a ``char``, but not beside a ``text``."""
    if len(operands) < 3 or (is_list and all(item.is_constant for item in operands[1:])):
        return False
    own = sql_of(operands[0])
    if own.category not in "DNS" or own.stored is Type.FLOAT:
        return False
    typed = [item for item in operands[1:] if item.types and not is_quoted(item)]
    if any(sql_of(item).category != own.category for item in typed):
        return False
    if not any(implicit.to_compare(operands[0].type, item.type, builder.rules) for item in typed):
        return False
    subject, *others = with_typed_constants(builder, operands, is_list=is_list)
    return len({compared_with(builder, subject, item) is subject for item in others if item.types}) > 1


def _pair(builder: Builder, op: pb.Op.ValueType, left: Item, right: Item) -> Item:
    """Translate one of the comparisons that an operator consists of."""
    builder.is_special = True
    return conditions.HANDLERS[op](builder, pb.Step(op=op), comparable(builder, [left, right]))


def _decided_by(deciding: bool, *truths: bool | None) -> bool | None:
    """Compute OR if TRUE decides, and AND if FALSE does."""
    if deciding in truths:
        return deciding
    return None if None in truths else not deciding


def _quantified(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    *left, among = operands
    if step.argument in (pb.OP_LIKE, pb.OP_MATCH):
        left = [padded(builder, item) for item in left]
    if len(among.rows) == len(left):
        among = comparands.rows_beside(builder, among, left)
        if step.argument == pb.OP_MATCH and len(left) == 1:
            builder.needs_rows = True
            among = replace(among, code=f"{among.code}.converted({builder.bind((calls.marked_if_text,))})")
        return plain([*[_compared(builder, [*both])[0] for both in zip(left, among.rows, strict=True)], among])
    if len(left) != 1 or among.rows:
        return plain(operands)
    is_open = among.is_given and sql_of(among).name == "_text" and sql_of(left[0]).name != "bpchar"
    if is_quoted(among) or is_open:
        among = placed(builder, among, (TEXT if is_quoted(left[0]) else sql_of(left[0])).array)
    element = sql_of(among).element or UNKNOWN
    if element.name in JSONS:
        builder.is_special = True  # each item must be read, even in a constant
        return plain([placed(builder, left[0], element), replace(among, known=None, is_given=False)])
    left, among = [as_plain(builder, left[0])], as_plain(builder, among)
    if among.is_constant and element.stored not in (Type.JSON, Type.NULL):
        among = computed(builder, calls.flat, element.array, among)
    if step.argument == pb.OP_MATCH and element.category == "S":
        among = computed(builder, calls.marked_patterns, TEXT.array, among)
    value = placed(builder, left[0], element) if is_quoted(left[0]) else left[0]
    if element is not UNKNOWN:
        if (wanted := implicit.to_compare(of_type(element), value.type, builder.rules)) is not None:
            among, element = cast(builder, among, wanted.array), wanted
        value = compared_with(builder, value, Item("", type=of_type(element)))
        if element.stored is Type.FLOAT and value.type.only is Type.INTEGER:
            value = cast(builder, value, FLOAT8)  # the items of a constant are read as this type, and NaN is a text
    return plain([in_equal_form(builder, value), in_equal_form(builder, among)])


def _is_missing(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    """JSON's null is a value, so a member is NULL only if it is absent."""
    if not operands[0].type.is_json:
        return plain(operands)
    builder.needs_rows = True
    return conditions.is_null(builder, step, operands)


def _is_null(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    """A row is NULL if all its fields are, and not NULL if none is."""
    if sql_of(operands[0]).name != "record":
        return plain(operands)
    is_negated = bool(step.flags & NEGATED)

    def test(row: Any) -> bool:
        if row is None:
            return not is_negated
        pieces = arrays.item_pieces(row) if arrays.is_array(row) else arrays.member_pieces(row).values()
        return all((piece == "null") is not is_negated for piece in pieces)

    return computed_with_null(builder, test, BOOL, *operands)


def _logic(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    return plain([placed(builder, item, BOOL) for item in operands])


def _search(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    if (sql := sql_of(operands[0])).category in "ABDENT":
        raise _no_operator(sql.title, "~" if step.op == pb.OP_MATCH else "~~", "text")
    if step.op == pb.OP_LIKE and any(item.types == {Type.BYTES} for item in operands):
        letters = methodcaller("decode", "latin-1")  # one character for each byte
        operands = [
            computed(builder, letters, TEXT, cast(builder, one, SQL_TYPES["bytea"])) for one in operands[:2]
        ] + operands[2:]
    text, *rest = [as_plain(builder, item) for item in operands]
    return plain([padded(builder, text), *([calls.pattern(builder, rest[0])] if step.op == pb.OP_MATCH else rest)])


def _case(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    start, end = bool(step.flags & HAS_OPERAND), len(operands) - bool(step.flags & HAS_ELSE)
    results, sql = alike(builder, [*operands[end:], *operands[start + 1 : end : 2]], "CASE")
    results = [*results[len(operands) - end :], *results[: len(operands) - end]]  # ELSE counts first for the type
    tests = [*operands[:start], *operands[start:end:2]]
    if start and _can_repeat(builder, tests[0]) and _needs_two_forms(builder, tests):
        subject, *others = with_typed_constants(builder, tests)
        tests = [builder.constant(True), *[_pair(builder, pb.OP_EQ, subject, item) for item in others]]
    else:
        tests = _compared(builder, tests) if start else [placed(builder, item, BOOL) for item in tests]
    branches = [item for both in zip(tests[start:], results, strict=False) for item in both]
    item = marked(plain([*tests[:start], *branches, *results[step.arity :]]), sql)
    return _as_row(item, results[0].type.fields) if len(results) == 1 else item  # the row of an outer join


def _can_repeat(builder: Builder, item: Item) -> bool:
    """Return whether an operand can be computed once for each WHEN, with the same result and without an effect."""
    if not builder.has_volatile_call and len(item.code) < _REPEATED_CODE_MAX:
        return True
    return item.location is not None or (bool(item.code) and "(" not in item.code)


def _as_row(item: Item, fields: tuple[SqlType, ...]) -> Item:
    return replace(item, type=replace(item.type, fields=fields)) if fields else item


# ── arithmetic ────────────────────────────────────────────────────────────────────────────────────────────────────


def _as_amount(builder: Builder, item: Item) -> Item:
    """Return an operand of an operator that a time of day lacks, so that it is an interval."""
    return cast(builder, item, INTERVAL) if sql_of(item).name == "time" else as_plain(builder, item)


def _sign(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    if step.op == pb.OP_PLUS and not operands[0].types:
        return typed_null(plain(operands), FLOAT8)
    if step.op == pb.OP_PLUS and is_quoted(operands[0]):
        return cast(builder, operands[0], FLOAT8)
    if step.op == pb.OP_NEGATE and sql_of(operands[0]).name in ("interval", "time"):
        return computed(builder, interval_parts.negate, INTERVAL, _as_amount(builder, operands[0]))
    return marked(plain([as_plain(builder, item) for item in operands]), sql_of(operands[0]).sized(()))


def _beside(sql: SqlType, sign: str) -> SqlType:
    """Return the type of a quoted literal whose other operand has this type."""
    if sql.category == "D":
        return INTERVAL if sign == "+" else sql
    return FLOAT8 if sql.category == "T" and sign in "*/" else sql if sql.category in "NT" else UNKNOWN


def _arithmetic(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    sign = _ARITHMETIC[step.op]
    if sign == "-" and (sql_of(operands[1]).element or sql_of(operands[1])).category == "S":
        if not operands[0].types and operands[0].type.declared is None:
            return cast(builder, operands[0], JSONB)
        operands = [jsons.literal(builder, operands[0]), operands[1]]
    if sign == "-" and jsons.removes(*operands):
        return computed(builder, jsons.without, JSONB, *operands)
    operands = [_as_amount(builder, item) if sign in "*/" else as_plain(builder, item) for item in operands]
    a, b = [
        cast(builder, item, sql.sized(()))
        if (is_quoted(item) or not item.types) and (sql := _beside(sql_of(other), sign)) is not UNKNOWN
        else item
        for item, other in (operands, operands[::-1])
    ]
    left, right = sql_of(a), sql_of(b)
    kinds = left.category + right.category
    if kinds == "NN":
        sql = FLOAT8 if Type.FLOAT in (left.stored, right.stored) and left.name != right.name else common([a, b])
        a, b = [cast(builder, item, FLOAT8) if sql_of(item).name == "float4" else item for item in (a, b)]
        if sign == "/" and sql.stored is not Type.INTEGER and sql is not UNKNOWN and Type.INTEGER in a.types & b.types:
            b = cast(builder, b, sql.sized(()))
        if sql.name == "float4":
            return cast(builder, marked(plain([a, b]), FLOAT8), sql)
        return marked(plain([a, b]), sql.sized(()))
    if kinds + sign in ("DD+", "DD-", "DT+", "DT-", "TD+", "DN+", "DN-", "ND+"):
        return moved_time(builder, sign, a, b, plain)
    if kinds + sign in _OF_INTERVALS:
        return computed(builder, _OF_INTERVALS[kinds + sign], INTERVAL, a, b)
    if set(kinds) <= set("ABDENT"):
        raise _no_operator(left.title, sign, right.title)
    return marked(plain([a, b]), JSONB if left.name in JSONS and sign == "-" and right.category != "N" else UNKNOWN)


def moved_time(builder: Builder, sign: str, a: Item, b: Item, plain: Plain) -> Item:
    is_swapped = sign == "+" and (sql_of(a).category != "D" or sql_of(b).stored is Type.TIMESTAMP)
    time, other = (b, a) if is_swapped else (a, b)
    own, beside, zone = sql_of(time), sql_of(other), builder.rules.zone
    compute = operators.add if sign == "+" else operators.subtract
    if own.name == "time" and (beside.name == "interval" or (beside.name, sign) == ("time", "-")):
        both = [cast(builder, item, INTERVAL) for item in (time, other)]
        result = computed(builder, _OF_INTERVALS[f"TT{sign}"], INTERVAL, *both)
        return result if beside.name == "time" else cast(builder, result, TIME)
    if own.name == "date" and beside.stored is Type.INTEGER:
        return marked(plain([a, b]), DATE)
    if own.name != "time" and beside.name in ("interval", "time"):
        sql = MOMENT if own.name == "timestamptz" else TIMESTAMP
        if beside.name == "time":
            return computed(builder, compute, sql, time, cast(builder, other, INTERVAL))
        if zone and sql is MOMENT:
            return computed(builder, partial(zones.moved, zone, compute), sql, time, other)
        return marked(plain([a, b]), sql)
    if sign == "+" or not own.stored is beside.stored is Type.TIMESTAMP:
        raise _no_operator(sql_of(a).title, sign, sql_of(b).title)
    if own.name == beside.name == "date":
        return computed(builder, lambda late, early: difference(late, early).days, INT4, a, b)
    return marked(plain(_compared(builder, [a, b])), INTERVAL)


# ── texts, arrays and JSON ────────────────────────────────────────────────────────────────────────────────────────


def _joined_arrays(builder: Builder, sql: SqlType, a: Item, b: Item) -> Item:
    """Translate ``||`` for two arrays, or for an array and an item. NULL without a type is an array."""
    is_first_item, is_last_item = [bool(item.types) and not sql_of(item).element for item in (a, b)]
    name = "array_cat"
    if is_first_item:
        name = "array_prepend"
    elif is_last_item:
        name = "array_append"
    return computed_with_null(builder, sql_arrays.bound(sql_arrays.FUNCTIONS[name], sql, builder.rules), sql, a, b)


def _in_array(array: SqlType, operand: Item) -> SqlType:
    """Return the type that an operand of ``||`` needs beside an array."""
    return (array.element or array) if sql_of(operand).category in "NS" else array


def _concat(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    each = [*map(sql_of, operands)]
    if any(sql.element_oid for sql in each):
        typed = [of_type(one.array) for one in each if one is not UNKNOWN]
        sql = implicit.common_type(typed) or next(one for one in each if one.element_oid)
        sql = sql.sized(())
        both = [placed(builder, item, _in_array(sql, item)) for item in operands]
        has_items = sql.element is not None and sql.element.name in JSONS
        both = [
            jsons.as_array(builder, item) if has_items else jsons.as_item(builder, as_plain(builder, item))
            for item in both
        ]
        if all(not item.types or sql_of(item).element or Type.JSON not in item.types for item in both):
            return _joined_arrays(builder, sql, *both)
        for item in both:
            builder.settle(item)
        builder.is_special, single = True, builder.bind(functions.get("jsonb_build_array", Scalar).call)
        codes = [
            i.code if sql_of(i).element_oid or not i.types or Type.JSON in i.types else f"{single}({i.code})"
            for i in both
        ]
        array_cat = functions.get("array_cat", Scalar)
        item = Item(f"{builder.bind(array_cat.call)}({', '.join(codes)})", max(i.depth for i in both) + 2)
        return builder.folded(marked(item, sql), both)
    sql = common(operands)
    if sql.name == "json" and any(map(is_quoted, operands)):  # only jsonb has an operator of its own
        return plain([as_text(builder, item) for item in operands])
    if sql.name == "json" and not all(item.types for item in operands):
        return builder.constant(None, Type.TEXT)
    if sql.name in JSONS:
        return computed(builder, jsons.joined, JSONB, *[placed(builder, item, JSONB) for item in operands])
    if sql.stored is Type.BYTES:
        return marked(plain([placed(builder, item, sql) for item in operands]), sql)
    if sql.category in "BNDT" and not all(item.types for item in operands):
        return builder.constant(None, Type.TEXT)
    if not any(item.types == {Type.TEXT} for item in operands):
        return plain(operands)
    return plain([as_text(builder, item) for item in operands])


def _subscript(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    base, position = operands
    sql = sql_of(base)
    if sql.name == "name":
        return computed(
            builder, lambda text, at: text[at : at + 1], SQL_TYPES['"char"'], base, cast(builder, position, INT8)
        )
    if subscripts.is_array(base) or base.type.is_sql_array:
        return subscripts.translated(builder, base, None, position, continues=bool(step.flags & AS_WRITTEN))
    return plain(operands) if step.flags & OR_FIELD else jsons.subscript(builder, operands, plain)


def _array(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    if not step.flags & AS_WRITTEN:
        return plain(operands)
    items, sql = alike(builder, operands, "ARRAY")
    is_text = sql is UNKNOWN and all(item.types <= {Type.TEXT} for item in items)
    if sql.stored in (Type.BYTES, Type.INTERVAL):
        stored = record_of(sql, builder.rules._replace(iso_intervals=False, escapes_bytes=False)).text
        items = [computed(builder, stored, TEXT, item) for item in items]
    elif sql.stored in (Type.FLOAT, Type.TIMESTAMP):  # a JSON array of KVQL refuses NaN and the infinities
        return marked(builder.folded(call(builder, "json_build_array", items), items), sql.array)
    if sql.element is not None and sql.name not in VECTORS:
        return computed(builder, sql_arrays.bound(sql_arrays.stacked, sql, builder.rules), sql, plain(items))
    items = [jsons.as_item(builder, item) for item in items]
    return marked(plain(items), (TEXT if is_text else sql).array)


def _object(builder: Builder, step: pb.Step, operands: list[Item], plain: Plain) -> Item:
    fields: tuple[SqlType, ...] = ()
    if step.flags & OF_ROW:
        columns = tuple(map(sql_of, operands[1::2]))
        if any(sql.stored is not Type.NULL and record_of(sql, builder.rules).equal_item for sql in columns):
            fields = columns
        operands = [
            computed(builder, _as_json_number, JSONB, item) if item.types == {Type.FLOAT} else item for item in operands
        ]
    return _as_row(plain([for_json(builder, item) for item in operands]), fields)


def _as_json_number(number: float) -> int | float:
    return int(number) if number.is_integer() and abs(number) < 1e16 else number


_RULES: Final[dict[int, Callable[[Any, pb.Step, list[Item], Plain], Item]]] = {
    **dict.fromkeys(_COMPARISONS, _comparison), **dict.fromkeys(_ARITHMETIC, _arithmetic), pb.OP_ANY: _quantified,
    pb.OP_AND: _logic, pb.OP_OR: _logic, pb.OP_NOT: _logic, pb.OP_LIKE: _search, pb.OP_MATCH: _search,
    pb.OP_CASE: _case, pb.OP_NEGATE: _sign, pb.OP_PLUS: _sign, pb.OP_CONCAT: _concat, pb.OP_INDEX: _subscript,
    pb.OP_JSON_ARRAY: _array, pb.OP_JSON_OBJECT: _object, pb.OP_IS_MISSING: _is_missing,
    pb.OP_IS_NULL: _is_null,
}  # fmt: skip
