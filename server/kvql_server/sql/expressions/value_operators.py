"""Translate operators that compute a value to Python code: arithmetic, casts, CASE and JSON."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json, Type
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field
from kvql_server.sql.expressions import branches, comparands, conditions, fields, result_types, untyped
from kvql_server.sql.expressions.code_fragments import (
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
from kvql_server.sql.expressions.fields import resembles_path
from kvql_server.sql.expressions.library import arrays, casts, operators
from kvql_server.sql.expressions.library.json_concatenation_guard import extend, glue
from kvql_server.sql.expressions.library.operand_coercion import NUMBERS, time_in
from kvql_server.sql.expressions.library.operand_types import FIELD_TYPE, MEMBER_TYPE, VALUE_TYPE, Origin, exactly
from kvql_server.sql.expressions.library.spelt_values import spelt_number
from kvql_server.sql.expressions.library.types import of as record_of
from kvql_server.sql.expressions.scope import type_of_field

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_ASSIGNING_CLAUSES: Final = ("SET", "ON CONFLICT", "MERGE")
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
    function = ARITHMETIC[step.op]
    dialect = builder.rules.dialect
    a, b = _converted_operands(builder, function, operands)
    is_concatenation = function == "concat"
    if is_concatenation:
        result = result_types.of_concatenation(a.type, b.type)
        function = _concatenation(a, b)
    elif (at := _quoted_number(builder, a, b)) is not None:
        result = result_types.with_quoted_number(function, a.type, b.type, at)
        compute = untyped.division(a, b, dialect) if function == "divide" else getattr(operators, function)
        function = builder.bind(partial(operators.with_quoted, compute, at))
        if result.is_any_number and not (a.type.is_any_number or b.type.is_any_number):
            result = replace(result, inferred=Type.INTEGER)  # neither operand comes from a document
    else:
        result = result_types.of_arithmetic(
            function,
            a.type,
            b.type,
            removes_member=lambda: b.is_given and not _may_be_date(builder, b),
            are_dates=lambda: _may_be_date(builder, a) and _may_be_date(builder, b),
        )
        if function == "divide" and (divide := untyped.division(a, b, dialect)) is not operators.divide:
            function = builder.bind(divide)
    result = result.computed_from((a.type, b.type))
    may_glue = Type.TEXT in result.stored and any(item.is_glued or Type.JSON in item.types for item in operands)
    is_glued = may_glue and builder.is_new_value
    if is_concatenation and (is_glued or builder.clause in _ASSIGNING_CLAUSES) and _extends_json(a, b):
        join = partial(extend, join=getattr(operators, function))
        function = builder.bind(partial(glue, join=join) if is_glued else join)
    elif is_glued:
        function = "glue" if function == "concat" else builder.bind(partial(glue, join=getattr(operators, function)))
    if not is_glued:
        builder.has_glue |= may_glue
    # the terms of a sum are a flat list, or the code for 10,000 terms would be nested 10,000 levels deep
    depth = max(a.depth - 1 if a.parts else a.depth, b.depth) + 1
    parts = a.parts or [("", a.code, 0)]
    parts.append((function, b.code, builder.step))
    return Item(_chain(parts), depth, result, parts=parts, is_glued=is_glued)


def _extends_json(a: Item, b: Item) -> bool:
    """Return whether one operand is always an array or object, and the other is one in some rows, as a field can be."""
    return any(
        json.type.only is Type.JSON and Type.JSON in other.types and Type.TEXT in other.types and not other.is_constant
        for json, other in ((a, b), (b, a))
    )


def _converted_operands(builder: Builder, function: str, operands: list[Item]) -> tuple[Item, Item]:
    """Return the operands of an arithmetic operator, each as it is meant beside the other."""
    a, b = operands
    if function == "concat":
        a, b = _listed(builder, a, b), _listed(builder, b, a)
        a, b = comparands.quoted(builder, a, b), comparands.quoted(builder, b, a)
    elif function in ("add", "subtract", "modulo") and any(item.types and item.types <= NUMBERS for item in operands):
        a, b = comparands.as_days(builder, a), comparands.as_days(builder, b)
    elif function == "divide" and Origin.FRACTIONAL in (a.type.origin, b.type.origin):
        builder.needs_rows = True
        b = branches.widened(builder, b, Type.DECIMAL)
    return a, b


def _chain(parts: list[tuple[str, str, int]]) -> str:
    """Return the code for ``Item.parts``. That of a long chain is empty until ``settle`` has all its operators."""
    if len(parts) == 2:
        (_, left, _), (function, right, _) = parts
        return f"{function}({left}, {right})"
    if len(parts) > WIDE:
        return ""
    (_, first, _), *rest = parts
    if all(function == "concat" for function, _, _ in rest):
        return f"concat_all(({', '.join([code for _, code, _ in parts])}))"
    return f"chain({', '.join([first, *[f'{function}, {code}' for function, code, _ in rest]])})"


def compares_texts(builder: Builder, operands: list[Item]) -> bool:
    """Return whether ``%`` asks if two texts are similar, because neither can be meant as a number."""
    if len(operands) != 2 or not any(item.types == {Type.TEXT} for item in operands):
        return False
    if any(item.types and Type.TEXT not in item.types for item in operands):
        return False
    return _quoted_number(builder, *operands) is None


def _quoted_number(builder: Builder, a: Item, b: Item) -> int | None:
    """Return the position of a text constant that spells a number, if the other operand can be one."""
    for at, (item, other) in enumerate(((a, b), (b, a))):
        if item.is_given and item.known is not None and item.kind is str and other.types & NUMBERS:
            return at if builder.constants.derive(operators.spells_number, item.known).value else None
    return None


def _concatenation(a: Item, b: Item) -> str:
    """Return the function that computes ``a || b``."""
    both = (a.type.origin, b.type.origin)
    if Origin.LISTED in both:
        return "concat_arrays"
    return "concat_blank" if Origin.BLANK in both else "concat"


def _may_be_date(builder: Builder, item: Item) -> bool:
    if item.known is not None and item.kind in (datetime, str):
        return builder.constants.derive(_is_date, item.known).value
    return Type.TIMESTAMP in item.types or Type.TEXT in item.types


def _is_date(value: Any) -> bool:
    time = time_in(value) if type(value) is str else value
    return time is not None and time.time() == datetime.min.time()


def sign(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    (a,) = operands
    code = f"{'negate' if step.op == pb.OP_NEGATE else 'plus'}({a.code})"
    return Item(code, a.depth + 1, result_types.of_sign(a.type))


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
    result = result_types.of_cast(operand.type, sql)
    if operand.known is None:
        return Item(f"{builder.bind(convert)}({operand.code})", operand.depth + 1, result)
    value = builder.known(builder.constants.derive(convert, operand.known), target)
    if result.is_json:
        is_null = value.kind is type(None) and operand.kind is str
        result = result_types.of_json_constant(value.type, sql, is_null=is_null)
    return Item(value.code, type=result, known=value.known)


def declared(builder: Builder, item: Item, field: Field) -> Item:
    """Return the Python code that reads a declared field and converts it to the declared type. This is needed because
    JSON stores times and bytes as text, and some decimals as integers."""
    target = named(field.type).stored
    own = type_of_field(field)
    if field.is_mixed and not own.is_json and target is not Type.NULL:
        return _of_any_type(builder, item, field)
    if own.is_json:
        read = builder.bind(record_of(named(field.type), builder.rules).from_item)
        if builder.rules.keeps_json_null(own):
            return replace(item, code=f"{read}({item.code})", raw="", type=MEMBER_TYPE.with_sql(own.declared))
        raw = f"{read}({item.raw or item.code})"
        return replace(item, code=f"present({raw})", raw=raw, type=own)
    if (normal := casts.normal_when_read(own.declared, builder.rules)) is not None:
        read = builder.bind(normal)
        steps = None if item.location is None else item.location[1]
        return Item(f"{read}({item.code})", item.depth + 1, own, raw=item.raw and f"{read}({item.raw})", declared=steps)
    if target in (Type.NULL, Type.TEXT, Type.INTEGER, Type.BOOLEAN, Type.JSON):
        return replace(item, type=own)
    convert = builder.bind(casts.reader(target) if target is Type.FLOAT else casts.caster(field.type, ()))
    path = None if item.location is None or not builder.scope.fields else item.location[1]
    return Item(f"{convert}({item.code})", item.depth + 1, own, raw=item.raw, declared=path)


def _of_any_type(builder: Builder, item: Item, field: Field) -> Item:
    """Read a member that may have an earlier type of its column. If it cannot be cast, it stays as it is, or is NULL
    where each column has one type."""
    cast = casts.caster(field.type, ())
    is_strict = builder.rules.dialect.types_documents

    def convert(value: Any) -> Any:
        try:
            return cast(value)
        except Error:
            return None if is_strict else value

    own = type_of_field(field) if is_strict else VALUE_TYPE
    return Item(f"{builder.bind(convert)}({item.code})", item.depth + 1, own)


# ── CASE ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def case(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    """Translate ``CASE [operand] WHEN a THEN b … [ELSE c] END`` to Python code. Only the result of the matching branch
    is computed."""
    if not step.arity:
        raise malformed("CASE requires at least one WHEN clause")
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
    first = "v" if a.code == subject.code else f"{builder.bind(spelt_number)}(v)" if a.unconverted else ""
    return conditions.equality(builder, "equal", (a, b), first) + " is True"


# ── JSON ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def index(builder: Builder, base: Item, step: Item) -> Item:
    """Translate ``base[step]`` or ``base.name`` to Python code. Both read a field or an array item of a JSON value."""
    if step.kind in (str, int) and not base.is_constant:
        value, steps = base.location if base.location is not None else (base.code, ())
        if step.is_given and resembles_path(step.value):
            builder.note_field_names([step.value])
        return builder.path_item(value, (*steps, step.value))
    raw = f"index({base.raw or base.code}, {step.raw or step.code})"
    return Item(f"present({raw})", max(base.depth, step.depth) + 2, raw=raw, type=FIELD_TYPE)


def _subscript(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    base, position = operands
    if step.flags & OR_FIELD:
        return array_or_item(builder, base, position)
    return replace(index(builder, base, position), type=result_types.of_subscript(base.type))


def array_or_item(builder: Builder, field: Item, item: Item) -> Item:
    """Translate ``ARRAY[item]`` for pairs that may have a ``field`` of this name."""
    value = builder.name("t")
    base = field.raw or f"(MISSING if ({value} := {field.code}) is None else {value})"
    raw = f"array_or_item({base}, {item.code})"
    return Item(f"present({raw})", deepest((field, item), 4), FIELD_TYPE.with_origin(Origin.LISTED), raw=raw)


def _items_and_limit(builder: Builder, operands: list[Item]) -> str:
    return f"({builder.spread([o.code for o in operands])}), {builder.bytes_max}"


def json_object(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    if not all(o.kind is str for o in operands[::2]):
        raise malformed("JSON object keys must be strings")
    build = builder.bind(fields.json_row) if step.flags & OF_ROW else "json_object"
    return Item(f"{build}({_items_and_limit(builder, operands)})", deepest(operands, 2), exactly(Type.JSON))


def json_array(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    code = f"json_array({_items_and_limit(builder, operands)})"
    origin = Origin.LISTED if step.flags & AS_WRITTEN else Origin.PLAIN
    return Item(code, deepest(operands, 2), exactly(Type.JSON).with_origin(origin))


HANDLERS: Final[dict[int, Callable[[Any, pb.Step, list[Item]], Item]]] = {
    **dict.fromkeys(ARITHMETIC, arithmetic), pb.OP_NEGATE: sign, pb.OP_PLUS: sign, pb.OP_CASE: case,
    pb.OP_INDEX: _subscript, pb.OP_JSON_OBJECT: json_object,
    pb.OP_JSON_ARRAY: json_array,
}  # fmt: skip
