"""Give functions the arguments and result types that they have in PostgreSQL. Their records have further rules."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, TypeAlias

from kvql import errors
from kvql.language.extensions import check_not_text_search
from kvql.language.names import CLOCKS
from kvql.values import Json, Type
from kvql.values.sql_types import OF_STORED, SQL_TYPES, SqlType
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import arrays, functions
from kvql_server.sql.expressions.library.functions import Function, Scalar
from kvql_server.sql.expressions.library.operand_types import OperandType, common
from kvql_server.sql.expressions.library.pattern_rules import POSTGRES
from kvql_server.sql.expressions.library.signatures import Parameter
from kvql_server.sql.expressions.postgres.conversions import (
    FLOAT8,
    INT4,
    INT8,
    TEXT,
    TIME,
    TIMESTAMP,
    as_plain,
    cast,
    computed,
    is_quoted,
    marked,
    sql_of,
    typed_null,
)

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

Plain: TypeAlias = Callable[[list[Item]], Item]
"""Translates an operator with these operands by KVQL's own rules."""


def translated(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    function = functions.find(name)
    if name in ("any", "some", "all") and len(operands) == 1:  # after other operators, the parser reads a call
        message = f"{name.upper()} is supported only after a comparison, LIKE or a regular expression operator"
        hint = "use EXISTS (SELECT 1 FROM unnest(array) AS item WHERE x @> item)"
        raise errors.error(errors.NOT_SUPPORTED, message, hint=hint)
    if name in SQL_TYPES and len(operands) == 1 and _is_cast(builder, function, operands[0]):
        return cast(builder, operands[0], SQL_TYPES[name])
    has_precision = function is None and name in CLOCKS and len(operands) == 1 and operands[0].kind is int
    if has_precision and (sql := sql_of(now := builder.meaning(name))).category == "D":
        return cast(builder, now, sql.sized([operands[0].value]))
    if not isinstance(function, Scalar) or not function.takes(len(operands)):
        return plain(operands)
    if name == "@@" and _searches_text(*operands):
        check_not_text_search("tsquery")
    operands = [
        item if not item.type.is_json or _takes_scalars(function, len(operands), at) else as_plain(builder, item)
        for at, item in enumerate(arguments(builder, function, operands))
    ]
    for at, parameter in enumerate(function.parameters([one.type for one in operands])):
        if parameter.is_pattern:
            operands[at] = pattern(builder, operands[at])
        elif sql_of(operands[at]).name == "float4" and _takes_double(parameter) and not function.keeps_real:
            operands[at] = cast(builder, operands[at], FLOAT8)
    item = plain(operands) if function.postgres is None else function.postgres(builder, name, operands, plain)
    if function.postgres_type:
        return marked(item, SQL_TYPES[function.postgres_type])
    if (
        not item.types
        and len(operands) == 1
        and any(_takes_double(one.parameters[0]) for one in function.signatures if one.parameters)
    ):
        return typed_null(item, FLOAT8)
    is_plain_integer = item.type.declared is None and item.types == {Type.INTEGER} and function.postgres is None
    return marked(item, INT4) if is_plain_integer and not function.takes_call else item


def _is_cast(builder: Builder, function: Function | None, operand: Item) -> bool:
    """Return whether a call with the name of a type is a cast. For a text, it wins over a function of that name."""
    is_text = is_quoted(operand) or sql_of(operand).category == "S"
    return function is None or (is_text and builder.rules.dialect.resolves_overloads)


def _searches_text(subject: Item, query: Item) -> bool:
    """Return whether ``@@`` is the operator of full-text search, and not that of a JSON path."""
    if is_quoted(subject):
        return sql_of(query).name != "jsonpath" and arrays.json_in(subject.value) is None
    return sql_of(subject).category == "S"


def _takes_double(parameter: Parameter) -> bool:
    return parameter.accepts.get(Type.FLOAT, float) is None and Type.TEXT not in parameter.accepts


def _takes_scalars(function: Scalar, count: int, at: int) -> bool:
    """Return whether an argument can be any JSON value."""
    parameters = [taken[at] for one in function.signatures if (taken := one.taking(count))]
    return any(one.reads_json or {Type.JSON, Type.BOOLEAN} <= one.accepts.keys() for one in parameters)


def arguments(builder: Builder, function: Scalar, operands: list[Item]) -> list[Item]:
    """Convert the quoted literals to the types of their parameters."""
    wanted = literal_types(function, [None if is_quoted(item) else item.type for item in operands])
    out = [*operands]
    for at, sql in enumerate(wanted):
        known = out[at].known
        if sql is INT4 and known is not None and builder.constants.derive(_needs_64_bits, known).value:
            sql = INT8
        out[at] = out[at] if sql is None else cast(builder, out[at], sql)
    return out


def _needs_64_bits(text: str) -> bool:
    digits = text.strip().lstrip("+-")
    return digits.isascii() and digits.isdigit() and (len(digits) > 10 or int(digits) >= 2**31 + ("-" in text))


def literal_types(function: Function, given: Sequence[OperandType | None]) -> list[SqlType | None]:
    """Return the type to which each quoted literal, given as None, must be cast. The signature is the one that fits the
    other arguments, and takes most texts. The result has None for the arguments that stay as they are."""
    fitting = [
        taken
        for signature in (function.signatures if None in given else ())
        if (taken := signature.taking(len(given)))
        and all(
            own is None or not own.stored or own.stored & one.accepts.keys()
            for own, one in zip(given, taken, strict=True)
        )
    ]
    if not fitting:
        return [None] * len(given)
    quoted = [at for at, own in enumerate(given) if own is None]
    best = min(fitting, key=lambda taken: sum([Type.TEXT not in taken[at].accepts for at in quoted]))
    typed = [(own, one) for own, one in zip(given, best, strict=True) if own is not None]
    return [_type_for(one, typed, len(given)) if own is None else None for own, one in zip(given, best, strict=True)]


def _type_for(parameter: Parameter, others: list[tuple[OperandType, Parameter]], count: int) -> SqlType | None:
    accepts = parameter.accepts
    if Type.TIMESTAMP in accepts and Type.JSON not in accepts:
        times = common([own for own, _ in others if own.sql is not None and own.sql.category == "D"])
        if times is not None and times.sized(()) in (TIMESTAMP, TIME):
            return times.sized(())
        if Type.INTERVAL in accepts and parameter.sql == "interval" and count < 3 and times is None:
            return None  # it can be an interval, too
        return SQL_TYPES["timestamptz"]
    if Type.TEXT in accepts:
        is_any = Type.JSON in accepts and not parameter.is_alike  # it does not follow the other arguments
        if Type.BYTES in accepts and not is_any and any(own.only is Type.BYTES for own, _ in others):
            return SQL_TYPES["bytea"]
        return SQL_TYPES[parameter.sql] if parameter.sql in ("bytea", "interval") else None
    alike = common([own for own, one in others if one.is_alike]) if parameter.is_alike else None
    if alike is not None and alike.stored in accepts:
        return alike.sized(())
    if Type.FLOAT in accepts and (count == 1 or any(own.only is Type.FLOAT for own, _ in others)):
        return FLOAT8
    sql = OF_STORED[next(iter(accepts))]
    return INT4 if sql is INT8 else sql


def pattern(builder: Builder, item: Item) -> Item:
    """Return a regular expression that follows PostgreSQL's rules."""
    return computed(builder, marked_pattern, TEXT, item) if item.types == {Type.TEXT} else item


def marked_pattern(text: str) -> str:
    return POSTGRES + text.removeprefix(POSTGRES)


def marked_if_text(value: Any) -> Any:
    return marked_pattern(value) if type(value) is str else value


def marked_patterns(array: Json) -> Json:
    return arrays.array_of_values(map(marked_if_text, arrays.leaves(array)))


def flat(array: Json) -> Json:
    """Return the items of all dimensions as one."""
    return arrays.array_of_values(arrays.leaves(array)) if array.text.startswith("[[") else array
