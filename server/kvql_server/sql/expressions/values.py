"""Translate operators that compute a value to Python code: arithmetic, casts, CASE and JSON."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from functools import lru_cache, partial
from itertools import product
from typing import TYPE_CHECKING, Any, Final

from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions import branches, comparands, conditions, fields, traps
from kvql_server.sql.expressions.items import (
    AS_WRITTEN,
    HAS_ELSE,
    HAS_OPERAND,
    OF_ROW,
    OR_FIELD,
    PIECE,
    WIDE,
    Item,
    deepest,
    malformed,
)
from kvql_server.sql.expressions.library import arrays, casts, operators
from kvql_server.sql.expressions.library.glue import glue
from kvql_server.sql.expressions.library.operand_types import (
    AS_JSON_TYPE,
    FIELD_TYPE,
    MEMBER_TYPE,
    OperandType,
    Origin,
    exactly,
    of_type,
)
from kvql_server.sql.expressions.library.readings import ANY, NUMBERS, Types, time_in
from kvql_server.sql.expressions.library.types import of as record_of
from kvql_server.sql.expressions.scope import type_of_field

if TYPE_CHECKING:
    from kvql_server.sql.expressions.builder import Builder

ARITHMETIC: Final[dict[int, str]] = {
    pb.OP_CONCAT: "concat", pb.OP_ADD: "add", pb.OP_SUBTRACT: "subtract", pb.OP_MULTIPLY: "multiply",
    pb.OP_DIVIDE: "divide", pb.OP_MODULO: "modulo",
}  # fmt: skip


def _listed(builder: Builder, item: Item, beside: Item) -> Item:
    """Let ``||`` append a number or a text that was converted to JSON, as in ``tags || to_jsonb(name)``."""
    if not item.type.is_as_json:
        return item
    array = Item(f"{builder.bind(arrays.listed)}({item.code})", item.depth + 1, exactly(Type.JSON))
    if item.type.origin is Origin.JSON_NULL:
        array = builder.constant(Json("[null]"))
    is_json = Type.JSON in beside.types or beside.type.is_as_json
    return array if is_json or comparands.is_quoted_json(builder, beside, array) else item


def arithmetic(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    # Store the terms of a sum in a flat list. Otherwise, the code for 10,000 terms would be nested 10,000 levels deep.
    a, b = operands
    function = ARITHMETIC[step.op]
    if function == "concat":
        a, b = _listed(builder, a, b), _listed(builder, b, a)
        a, b = comparands.quoted(builder, a, b), comparands.quoted(builder, b, a)
        traps.as_text(builder, operands)
    elif function in ("add", "subtract", "modulo") and any(item.types and item.types <= NUMBERS for item in operands):
        a, b = comparands.as_days(builder, a), comparands.as_days(builder, b)
    elif function == "divide" and Origin.FRACTIONAL in (a.type.origin, b.type.origin):
        builder.needs_rows, b = True, branches.widened(builder, b, Type.DECIMAL)
    types = _result_types(function, a.types or ANY, b.types or ANY)
    may_glue = Type.TEXT in types and any(item.is_glued or Type.JSON in item.types for item in operands)
    if function == "concat":
        function, result = _concatenation(a, b, types)
        builder.has_glue |= may_glue and not builder.is_new_value
    elif (at := _quoted_number(builder, a, b)) is not None:
        result = OperandType(types | _result_types(function, (b, a)[at].types & NUMBERS, NUMBERS - {Type.FLOAT}))
        function = builder.bind(partial(operators.with_quoted, getattr(operators, function), at))
    else:
        result = OperandType(types, _origin(builder, function, a, b, types))
    if is_glued := may_glue and builder.is_new_value:
        function = "glue" if function == "concat" else builder.bind(partial(glue, join=getattr(operators, function)))
    depth = max(a.depth if not a.parts else a.depth - 1, b.depth) + 1
    parts = a.parts or [("", a.code, 0)]
    parts.append((function, b.code, builder.step))
    if len(parts) == 2:
        code = f"{function}({a.code}, {b.code})"
    elif len(parts) > WIDE:
        code = ""  # leave the code of a long chain empty; ``Builder.settle`` writes it when all operators are known
    elif all(name == "concat" for name, _, _ in parts[1:]):
        code = f"concat_all(({', '.join([code for _, code, _ in parts])}))"
    else:
        code = f"chain({', '.join([parts[0][1], *[piece for name, code, _ in parts[1:] for piece in (name, code)]])})"
    return Item(code, depth, result, parts=parts, is_glued=is_glued)


def _quoted_number(builder: Builder, a: Item, b: Item) -> int | None:
    """Return the position of a text constant that spells a number, if the other operand can be one."""
    for at, (item, other) in enumerate(((a, b), (b, a))):
        if item.is_given and item.known is not None and item.kind is str and other.types & NUMBERS:
            return at if builder.constants.derive(operators.spells_number, item.known).value else None
    return None


def _concatenation(a: Item, b: Item, types: Types) -> tuple[str, OperandType]:
    """Return the function that computes ``a || b``, and the type of its result."""
    both = {a.type.origin, b.type.origin}
    if Origin.LISTED in both:
        return "concat_arrays", OperandType(types | {Type.JSON}, Origin.LISTED)
    if Origin.BLANK in both:
        return "concat_blank", OperandType(types)
    if Type.JSON in types and both & {Origin.MEMBER, Origin.JSON_ITEM, Origin.JSONB}:
        return "concat", OperandType(types, Origin.MEMBER)
    if Type.JSON in types and Origin.SQL_ARRAY in both:
        return "concat", OperandType(types, Origin.SQL_ARRAY)
    return "concat", OperandType(types)


def _origin(builder: Builder, function: str, a: Item, b: Item, types: Types) -> Origin:
    """Return the origin of the result of an arithmetic operator, which can have these types."""
    left = a.type.origin
    is_json = a.type.is_member or left is Origin.JSONB
    if Type.JSON in types and is_json and b.is_given and not _may_be_date(builder, b):
        return Origin.MEMBER if a.type.is_member else left
    if function == "subtract" and Type.INTERVAL in types and all(_may_be_date(builder, item) for item in (a, b)):
        return Origin.DAYS
    if Type.TIMESTAMP in types and left is Origin.DATE and b.types <= {Type.INTEGER}:
        return Origin.DATE
    return Origin.LOCAL if Type.TIMESTAMP in types and left in (Origin.LOCAL, Origin.DATE) else Origin.PLAIN


def _may_be_date(builder: Builder, item: Item) -> bool:
    if item.known is not None and item.kind in (datetime, str):
        return builder.constants.derive(_is_date, item.known).value
    return Type.TIMESTAMP in item.types or Type.TEXT in item.types


def _is_date(value: Any) -> bool:
    time = time_in(value) if type(value) is str else value
    return time is not None and time.time() == datetime.min.time()


@lru_cache(maxsize=1024)
def _result_types(function: str, left: Types, right: Types) -> Types:
    """Return the types that the result of an operator can have."""
    return frozenset([kind for a in left for b in right for kind in _results(function, a, b)])


def _results(function: str, a: Type, b: Type) -> tuple[Type, ...]:
    """Return the types of the result of an operator. There are none if it does not exist for these types."""
    if function == "concat":
        if Type.JSON in (a, b) and {a, b} & (NUMBERS | {Type.BOOLEAN}):
            return (Type.JSON,)
        return (Type.TEXT,) if Type.TEXT in (a, b) else (a,) if a is b and a in (Type.JSON, Type.BYTES) else ()
    if a in NUMBERS and b in NUMBERS:
        return (max(a, b),)
    return tuple(kind for (name, kind), pairs in _OTHER_RESULTS.items() if name == function and (a, b) in pairs)


_TIMES: Final = (Type.TIMESTAMP, Type.TEXT)
_SHIFTS: Final = {*product(_TIMES, [Type.INTERVAL, Type.INTEGER]), (Type.TIMESTAMP, Type.TEXT)}
_SCALINGS: Final = {*product([Type.INTERVAL], NUMBERS)}
_OTHER_RESULTS: Final[dict[tuple[str, Type], set[tuple[Type, Type]]]] = {
    ("add", Type.TIMESTAMP): _SHIFTS | {(b, a) for a, b in _SHIFTS},
    ("add", Type.INTERVAL): {(Type.INTERVAL, Type.INTERVAL)},
    ("subtract", Type.TIMESTAMP): _SHIFTS,
    ("subtract", Type.INTERVAL): {*product(_TIMES, _TIMES), (Type.INTERVAL, Type.INTERVAL)},
    ("subtract", Type.JSON): {*product([Type.JSON], [Type.TEXT, Type.INTEGER, Type.JSON])},
    ("multiply", Type.INTERVAL): _SCALINGS | {(b, a) for a, b in _SCALINGS},
    ("divide", Type.INTERVAL): _SCALINGS,
}
"""For each operator and type of its result, the types of the operands that can give it."""


def sign(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    (a,) = operands
    code = f"{'negate' if step.op == pb.OP_NEGATE else 'plus'}({a.code})"
    return Item(code, a.depth + 1, OperandType(a.types & (NUMBERS | {Type.INTERVAL})))


def cast(builder: Builder, name: str, operands: list[Item]) -> Item:
    operand, *arguments = operands
    if not all(a.kind is int for a in arguments):
        raise malformed("a type's arguments must be integers")
    sql = named(name, [a.value for a in arguments])
    convert, target = builder.checked(casts.expression_caster(name, sql.arguments, builder.rules)), sql.stored
    if target is Type.NULL:
        return operand
    if target in NUMBERS:
        operand = comparands.as_days(builder, operand)
    elif target is Type.TEXT:
        traps.as_text(builder, [operand])
    if operand.known is not None:
        item = builder.known(builder.constants.derive(convert, operand.known), target)
    else:
        item = Item(f"{builder.bind(convert)}({operand.code})", operand.depth + 1, exactly(target))
    item.type = _type_after_cast(operand, item, sql).with_sql(sql)
    return item


def _type_after_cast(operand: Item, result: Item, sql: SqlType) -> OperandType:
    if sql.element_oid:
        origin = Origin.LISTED if operand.type.origin is Origin.LISTED else Origin.SQL_ARRAY
        return exactly(Type.JSON).with_origin(origin)
    if sql.name not in ("json", "jsonb"):
        return of_type(sql)
    if result.kind is type(None) and operand.kind is str:
        return result.type.with_origin(Origin.JSON_NULL)
    if result.is_constant:
        return result.type if result.type.only is Type.JSON else result.type.with_origin(Origin.AS_JSON)
    return result.type if operand.type.only is Type.JSON else AS_JSON_TYPE


def declared(builder: Builder, item: Item, field: Field) -> Item:
    """Return the Python code that reads a declared field and converts it to the declared type. This is needed because
    JSON stores times and bytes as text, and some decimals as integers."""
    target = named(field.type).stored
    own = type_of_field(field)
    if own.is_json:
        read = builder.bind(record_of(named(field.type), builder.rules).from_item)
        if builder.rules.dialect.has_json_scalars:
            return replace(item, code=f"{read}({item.code})", raw="", type=MEMBER_TYPE.with_sql(own.declared))
        raw = f"{read}({item.raw or item.code})"
        return replace(item, code=f"present({raw})", raw=raw, type=own)
    if target in (Type.NULL, Type.TEXT, Type.INTEGER, Type.BOOLEAN, Type.JSON):
        item.type = own
        return item
    convert = builder.bind(casts.reader(target) if target is Type.FLOAT else casts.caster(field.type, ()))
    path = None if item.location is None or item.location[0] != "e.value" else item.location[1]
    return Item(f"{convert}({item.code})", item.depth + 1, own, raw=item.raw, declared=path)


# ── CASE ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def case(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    """Translate ``CASE [operand] WHEN a THEN b … [ELSE c] END`` to Python code. Only the result of the matching branch
    is computed."""
    if not step.arity:
        raise malformed("CASE needs a branch")
    operands = list(operands)
    otherwise = operands.pop() if step.flags & HAS_ELSE else builder.constant(None)
    lines: list[str] = []
    pieces: list[str] = []
    subject = operands.pop(0) if step.flags & HAS_OPERAND else None
    if subject is not None:
        lines.append(f" v = {subject.code}")
    head = list(lines)
    *results, otherwise = branches.prepared(builder, [*operands[1::2], otherwise])
    for condition, result in zip(operands[::2], results, strict=True):
        if len(lines) > PIECE:
            pieces.append(builder.function("\n".join([*lines, " return NO_BRANCH"])))
            lines = list(head)
        test = condition.truth if subject is None else _is_equal(builder, subject, condition)
        lines.append(f" if {test}: return {result.code}")
    lines = [*[f" if (t := {piece}) is not NO_BRANCH: return t" for piece in pieces], *lines]
    return branches.one_of(
        builder, builder.function("\n".join([*lines, f" return {otherwise.code}"])), 1, [*results, otherwise]
    )


def _is_equal(builder: Builder, subject: Item, other: Item) -> str:
    """Return the Python code that compares the operand of CASE, which is in the variable ``v``, with that of a WHEN."""
    a, b = comparands.meet(builder, (subject, other))
    comparands.mismatch(builder, a, [b])
    return conditions.equality(builder, "equal", (a, b), "v" if a.code == subject.code else "") + " is True"


# ── JSON ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def index(builder: Builder, base: Item, step: Item) -> Item:
    """Translate ``base[step]`` or ``base.name`` to Python code. Both read a field or an array item of a JSON value."""
    if step.kind in (str, int) and not base.is_constant:
        value, steps = base.location if base.location is not None else (base.code, ())
        return builder.path_item(value, (*steps, step.value))
    raw = f"index({base.raw or base.code}, {step.raw or step.code})"
    return Item(f"present({raw})", max(base.depth, step.depth) + 2, raw=raw, type=FIELD_TYPE)


def _subscript(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    base, position = operands
    if step.flags & OR_FIELD:
        return array_or_item(builder, base, position)
    traps.subscript(builder, base, position)
    item = index(builder, base, position)
    item.type = FIELD_TYPE if base.type.is_sql_array else MEMBER_TYPE
    return item


def array_or_item(builder: Builder, field: Item, item: Item) -> Item:
    """Translate ``ARRAY[item]`` for pairs that may have a ``field`` of this name."""
    value = builder.name("t")
    base = field.raw or f"(MISSING if ({value} := {field.code}) is None else {value})"
    raw = f"array_or_item({base}, {item.code})"
    return Item(f"present({raw})", deepest((field, item), 4), FIELD_TYPE.with_origin(Origin.LISTED), raw=raw)


def json_object(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    if not all(o.kind is str for o in operands[::2]):
        raise malformed("the names of a JSON object must be texts")
    build = builder.bind(fields.json_row) if step.flags & OF_ROW else "json_object"
    return Item(f"{build}(({builder.spread([o.code for o in operands])}))", deepest(operands, 2), exactly(Type.JSON))


def json_array(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    code = f"json_array(({builder.spread([o.code for o in operands])}))"
    origin = Origin.LISTED if step.flags & AS_WRITTEN else Origin.PLAIN
    return Item(code, deepest(operands, 2), exactly(Type.JSON).with_origin(origin))


HANDLERS: Final[dict[int, Callable[[Any, pb.Step, list[Item]], Item]]] = {
    **dict.fromkeys(ARITHMETIC, arithmetic), pb.OP_NEGATE: sign, pb.OP_PLUS: sign, pb.OP_CASE: case,
    pb.OP_INDEX: _subscript, pb.OP_JSON_OBJECT: json_object,
    pb.OP_JSON_ARRAY: json_array,
}  # fmt: skip
