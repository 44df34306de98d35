"""Translate operators and functions that compute a value to Python code: arithmetic, casts, function calls, CASE and
JSON."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from functools import lru_cache
from itertools import product
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.imports import lazy
from kvql.names import nearest
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type, from_micros
from kvql_server.access.catalog import Field
from kvql_server.expressions import meetings
from kvql_server.expressions.items import HAS_ELSE, HAS_OPERAND, PIECE, WIDE, Item, deepest, malformed, only, types_of
from kvql_server.expressions.library import arrays, casts
from kvql_server.expressions.library.readings import ANY, NUMBERS, OF_FIELD, AsJson, Types

with lazy():
    from kvql_server.expressions.library import aggregates, functions, row_functions

if TYPE_CHECKING:
    from kvql_server.expressions.builder import Builder

ARITHMETIC: Final[dict[int, str]] = {
    pb.OP_CONCAT: "concat", pb.OP_ADD: "add", pb.OP_SUBTRACT: "subtract", pb.OP_MULTIPLY: "multiply",
    pb.OP_DIVIDE: "divide", pb.OP_MODULO: "modulo",
}  # fmt: skip


def _listed(builder: Builder, item: Item, beside: Item) -> Item:
    """Let ``||`` append a number or a text that was converted to JSON, as in ``tags || to_jsonb(name)``."""
    if type(item.may_be) is not AsJson:
        return item
    array = Item(f"{builder.bind(arrays.listed)}({item.code})", item.depth + 1, Type.JSON)
    is_json = Type.JSON in beside.types or type(beside.may_be) is AsJson
    return array if is_json or meetings.is_quoted_json(builder, beside, array) else item


def arithmetic(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    # Store the terms of a sum in a flat list. Otherwise, the code for 10,000 terms would be nested 10,000 levels deep.
    a, b = operands
    function = ARITHMETIC[step.op]
    if function == "concat":
        a, b = _listed(builder, a, b), _listed(builder, b, a)
        a, b = meetings.quoted(builder, a, b), meetings.quoted(builder, b, a)
    types = _result_types(function, a.types or ANY, b.types or ANY)
    may_glue = Type.TEXT in types and any(item.is_glued or Type.JSON in item.types for item in operands)
    if may_glue and builder.is_new_value:
        function = "glue"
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
    return Item(code, depth, only(types), parts=parts, may_be=types, is_glued=function == "glue")


@lru_cache(maxsize=1024)
def _result_types(function: str, left: Types, right: Types) -> Types:
    """Return the types that the result of an operator can have."""
    return frozenset([kind for a in left for b in right for kind in _results(function, a, b)])


def _results(function: str, a: Type, b: Type) -> tuple[Type, ...]:
    """Return the types of the result of an operator. There are none if it does not exist for these types."""
    if function == "concat":
        return (Type.TEXT,) if Type.TEXT in (a, b) else (a,) if a is b and a in (Type.JSON, Type.BYTES) else ()
    if a in NUMBERS and b in NUMBERS:
        return (max(a, b),)
    return tuple(kind for (name, kind), pairs in _OTHER_RESULTS.items() if name == function and (a, b) in pairs)


_TIMES: Final = (Type.TIMESTAMP, Type.TEXT)
_SHIFTS: Final = {*product(_TIMES, [Type.INTERVAL]), *product([Type.TIMESTAMP], [Type.INTEGER, Type.TEXT])}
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
    return Item(code, a.depth + 1, a.type, may_be=a.types & (NUMBERS | {Type.INTERVAL}))


def cast(builder: Builder, name: str, operands: list[Item]) -> Item:
    operand, *arguments = operands
    if not all(a.kind is int for a in arguments):
        raise malformed("a type's arguments must be integers")
    convert = builder.checked(casts.expression_caster(name, tuple(a.value for a in arguments)))
    target = casts.ALIASES.get(name.lower(), Type.JSON)
    if operand.known is not None:
        item = builder.known(builder.constants.derive(convert, operand.known), target)
    else:
        item = Item(f"{builder.bind(convert)}({operand.code})", operand.depth + 1, target)
    if casts.ALIASES.get(name.lower()) is Type.JSON:
        if item.is_constant and item.type is not Type.JSON:
            item.may_be = AsJson(item.types)
        elif not item.is_constant and operand.type is not Type.JSON:
            item.type, item.may_be = None, AsJson(OF_FIELD)
    return item


def declared(builder: Builder, item: Item, field: Field) -> Item:
    """Return the Python code that reads a declared field and converts it to the declared type. This is needed because
    JSON stores times and bytes as text, and some decimals as integers."""
    target = casts.ALIASES[field.type]
    if target in (Type.TEXT, Type.INTEGER, Type.BOOLEAN, Type.JSON):
        item.type, item.may_be = target, None
        return item
    convert = builder.bind(casts.caster(field.type, ()))
    path = None if item.location is None or item.location[0] != "e.value" else item.location[1]
    return Item(f"{convert}({item.code})", item.depth + 1, target, raw=item.raw, declared=path)


# ── functions ─────────────────────────────────────────────────────────────────────────────────────────────────────


def call(builder: Builder, name: str, operands: list[Item]) -> Item:
    """Translate a function call in an expression to Python code. Raise error 42883 if no such function takes this
    number of arguments."""
    function = functions.FUNCTIONS.get(name)
    if function is None:
        raise unknown(name)
    if name == "age" and len(operands) == 1:
        operands = [builder.known(builder.constants.derive(_today, builder.constants.now)), *operands]
    count = len(operands)
    if count < function.least or (function.most is not None and count > function.most):
        if function.most is None:
            wanted = f"at least {function.least}"
        else:
            wanted = f"{function.least}" if function.least == function.most else f"{function.least} to {function.most}"
        plural = "" if wanted == "1" else "s"
        raise errors.error(errors.UNKNOWN_FUNCTION, f"function {name} takes {wanted} argument{plural}, not {count}")
    operands = [meetings.as_json(builder, o) if at in function.json_at else o for at, o in enumerate(operands)]
    if name == "->>":
        # read the field as ``->`` does, so that a document is decoded once, and a misspelt name gets its notice
        field = index(builder, *operands)
        return Item(f"{builder.bind(arrays.text_of)}({field.code})", field.depth + 1, Type.TEXT)
    if name == "coalesce":
        return _coalesce(builder, operands)
    if name == "nullif":
        return _nullif(builder, *operands)
    if name in ("greatest", "least"):
        operands = meetings.meet_all(builder, operands)
        arguments = meetings.arguments(builder, operands)
    else:
        if name == "json_contains":
            operands = [operands[0], meetings.item_of(builder, operands[1])]
        arguments = builder.spread([o.code for o in operands])
    code = f"{builder.bind(builder.checked(function.call))}({arguments})"
    if name in ("json_typeof", "jsonb_typeof") and operands[0].raw:
        # only a field shows the difference between JSON's null and an absent value
        field_value = builder.name("t")
        of_field = f"{builder.bind(function.call)}(present({field_value}))"
        code = f"('null' if ({field_value} := {operands[0].raw}) is None else {of_field})"
    types = function.types([operand.types for operand in operands])
    return Item(code, deepest(operands, 3), only(types), may_be=AsJson(types) if name.startswith("to_json") else types)


def _today(now: int) -> datetime:
    return functions.date_trunc("day", from_micros(now))


def _nullif(builder: Builder, value: Item, other: Item) -> Item:
    """Translate ``nullif``. It compares as ``=`` does, but a text that is no value of the type is just not equal."""
    was_lenient, builder.is_lenient = builder.is_lenient, True
    both = meetings.meet(builder, (value, other))
    builder.is_lenient = was_lenient
    left = builder.name("t")
    first = "" if both[0] is not value else f"({left} := {value.code})"
    code = f"(None if equal({meetings.arguments(builder, both, first)}) else {left if first else value.code})"
    return Item(code, deepest(both, 4), value.type, may_be=value.types)


def _one_of(code: str, depth: int, results: list[Item]) -> Item:
    """Return an operand whose value is that of one of ``results``."""
    types = types_of(results)
    return Item(code, depth, only(types), may_be=types, is_glued=any(result.is_glued for result in results))


def _coalesce(builder: Builder, operands: list[Item]) -> Item:
    """Translate ``coalesce`` to Python code. It returns the first value that is not NULL, and the values after it are
    not computed."""
    if builder.is_new_value and any(meetings.is_quoted_json(builder, o, operands[0]) for o in operands[1:]):
        meetings.note(builder, "JSON in single quotes stays TEXT in coalesce", "write it without quotes: [] or {}")
    if len(operands) > PIECE:
        pieces = [_coalesce(builder, operands[at : at + PIECE]) for at in range(0, len(operands), PIECE)]
        return _coalesce(builder, pieces)
    *first, last = operands
    if len(operands) <= WIDE:
        code = last.code
        for operand in reversed(first):
            left = builder.name("t")
            code = f"({left} if ({left} := {operand.code}) is not None else {code})"
        return _one_of(code, deepest(operands) + len(operands), operands)
    lines = [f" if (t := {o.code}) is not None: return t" for o in first]
    return _one_of(builder.function("\n".join([*lines, f" return {last.code}"])), 1, operands)


def unknown(name: str) -> errors.Error:
    if name in row_functions.ROW_FUNCTIONS:
        hint = f"write it as a source: FROM orders, {name}(…) AS item"
        return errors.error(errors.UNKNOWN_FUNCTION, f"function {name} returns rows, not a value", hint=hint)
    shown = name if name.isidentifier() and len(name) <= 64 else "of that name"
    known = [
        *filter(str.isidentifier, functions.FUNCTIONS),
        *aggregates.AGGREGATES,
        *row_functions.ROW_FUNCTIONS,
        "now",
    ]
    near = _OTHER_NAMES.get(name) or nearest(name, known)
    advice = _ELSEWHERE.get(name) or (near and f"did you mean {near}?")
    return errors.error(errors.UNKNOWN_FUNCTION, f"function {shown} does not exist", hint=advice)


_OTHER_NAMES: Final = {
    other: name
    for name, others in {
        "coalesce": "ifnull isnull nvl",
        "length": "len",
        "string_agg": "group_concat listagg",
        "date_part": "datepart",
        "to_char": "strftime date_format",
        "to_timestamp": "from_unixtime strptime str_to_date",
        "random": "rand",
        "strpos": "instr locate charindex",
        "gen_random_uuid": "uuid uuid_generate_v4",
        "typeof": "pg_typeof",
        "now": "getdate clock_timestamp statement_timestamp transaction_timestamp",
        "array_agg": "json_group_array",
        "any_value": "first last",
        "jsonb_build_object": "json_object",
        "regexp_substr": "regexp_extract",
        "string_to_array": "split",
    }.items()
    for other in others.split()
}
"""The names that functions have in other SQL systems, each with its name in KVQL."""
_ELSEWHERE: Final = {
    **{unit: f"write extract({unit} FROM …)" for unit in ("year", "month", "week", "day", "hour", "minute", "second")},
    **dict.fromkeys(
        ("contains", "array_contains", "list_contains"),
        "json_contains(tags, 'new') is true if the array tags has this item",
    ),
    **dict.fromkeys(("if", "iif"), "write CASE WHEN … THEN … ELSE … END"),
    **dict.fromkeys(("json_extract", "json_value"), "write the path of the field, such as value.address.city"),
    **dict.fromkeys(("datediff", "date_diff"), "subtract the times: extract(day FROM a - b)"),
    **dict.fromkeys(("dateadd", "date_add"), "add an interval: t + INTERVAL '1 month'"),
}
"""Hints for functions that other SQL systems have."""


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
    head, results = list(lines), operands[1::2]
    for condition, result in zip(operands[::2], results, strict=True):
        if len(lines) > PIECE:
            pieces.append(builder.function("\n".join([*lines, " return NO_BRANCH"])))
            lines = list(head)
        test = condition.truth if subject is None else _is_equal(builder, subject, condition)
        lines.append(f" if {test}: return {result.code}")
    lines = [*[f" if (t := {piece}) is not NO_BRANCH: return t" for piece in pieces], *lines]
    return _one_of(builder.function("\n".join([*lines, f" return {otherwise.code}"])), 1, [*results, otherwise])


def _is_equal(builder: Builder, subject: Item, other: Item) -> str:
    """Return the Python code that compares the operand of CASE, which is in the variable ``v``, with that of a WHEN."""
    a, b = meetings.meet(builder, (subject, other))
    meetings.mismatch(builder, a, [b])
    return f"equal({meetings.arguments(builder, (a, b), 'v' if a is subject else '')}) is True"


# ── JSON ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def index(builder: Builder, base: Item, step: Item) -> Item:
    """Translate ``base[step]`` or ``base.name`` to Python code. Both read a field or an array item of a JSON value."""
    if step.kind in (str, int) and not base.is_constant:
        value, steps = base.location if base.location is not None else (base.code, ())
        return builder.path_item(value, (*steps, step.value))
    raw = f"index({base.raw or base.code}, {step.raw or step.code})"
    return Item(f"present({raw})", max(base.depth, step.depth) + 2, raw=raw, may_be=OF_FIELD)


def json_object(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    if not all(o.kind is str for o in operands[::2]):
        raise malformed("the names of a JSON object must be texts")
    return Item(f"json_object(({builder.spread([o.code for o in operands])}))", deepest(operands, 2), Type.JSON)


def json_array(builder: Builder, step: pb.Step, operands: list[Item]) -> Item:
    return Item(f"json_array(({builder.spread([o.code for o in operands])}))", deepest(operands, 2), Type.JSON)


HANDLERS: Final[dict[int, Callable[[Any, pb.Step, list[Item]], Item]]] = {
    **dict.fromkeys(ARITHMETIC, arithmetic), pb.OP_NEGATE: sign, pb.OP_PLUS: sign, pb.OP_CASE: case,
    pb.OP_INDEX: lambda builder, step, operands: index(builder, *operands), pb.OP_JSON_OBJECT: json_object,
    pb.OP_JSON_ARRAY: json_array,
}  # fmt: skip
