"""Give functions the arguments and result types that they have in PostgreSQL. Their records have further rules."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeAlias

from kvql.names import CLOCKS
from kvql.values import Json, Type
from kvql.values.sql_types import OF_STORED, SQL_TYPES
from kvql_server.sql.expressions.items import Item
from kvql_server.sql.expressions.library import arrays, functions
from kvql_server.sql.expressions.library.functions import Scalar
from kvql_server.sql.expressions.library.match import UNICODE
from kvql_server.sql.expressions.postgres.conversions import (
    FLOAT8,
    INT4,
    TEXT,
    as_plain,
    cast,
    computed,
    is_quoted,
    marked,
    sql_of,
)

if TYPE_CHECKING:
    from kvql_server.sql.expressions.builder import Builder

Plain: TypeAlias = Callable[[list[Item]], Item]
"""Translates an operator with these operands by KVQL's own rules."""


def translated(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    function = functions.find(name)
    if function is None and len(operands) == 1:
        if name in SQL_TYPES:
            return cast(builder, operands[0], SQL_TYPES[name])
        if name in CLOCKS and operands[0].kind is int and (sql := sql_of(now := builder.meaning(name))).category == "D":
            return cast(builder, now, sql.sized([operands[0].value]))
    if not isinstance(function, Scalar) or not function.takes(len(operands)):
        return plain(operands)
    operands = [
        item if not item.type.is_json or _takes_scalars(function, len(operands), at) else as_plain(builder, item)
        for at, item in enumerate(arguments(builder, function, operands))
    ]
    for at, parameter in enumerate(function.parameters([one.type for one in operands])):
        if parameter.is_pattern:
            operands[at] = pattern(builder, operands[at])
    item = plain(operands) if function.postgres is None else function.postgres(builder, name, operands, plain)
    if function.postgres_type:
        return marked(item, SQL_TYPES[function.postgres_type])
    is_plain_integer = item.type.declared is None and item.types == {Type.INTEGER} and function.postgres is None
    return marked(item, INT4) if is_plain_integer and not function.takes_call else item


def _takes_scalars(function: Scalar, count: int, at: int) -> bool:
    """Return whether an argument can be any JSON value."""
    parameters = [taken[at] for one in function.signatures if (taken := one.taking(count))]
    return any(one.reads_json or {Type.JSON, Type.BOOLEAN} <= one.accepts.keys() for one in parameters)


def arguments(builder: Builder, function: Scalar, operands: list[Item]) -> list[Item]:
    """Convert the quoted literals for the signature that fits the other arguments, and takes most texts."""
    quoted = [at for at, item in enumerate(operands) if is_quoted(item)]
    fitting = [
        [parameter.accepts for parameter in taken]
        for signature in (function.signatures if quoted else ())
        if (taken := signature.taking(len(operands)))
        and all(
            is_quoted(i) or not i.types or i.types & one.accepts.keys() for i, one in zip(operands, taken, strict=True)
        )
    ]
    out = [*operands]
    if fitting:
        best = min(fitting, key=lambda taken: sum([Type.TEXT not in taken[at] for at in quoted]))
        for at in quoted:
            if Type.TEXT not in best[at]:
                sql = OF_STORED[next(iter(best[at]))]
                is_float = Type.FLOAT in best[at] and len(operands) == 1
                out[at] = cast(
                    builder,
                    out[at],
                    FLOAT8 if is_float else INT4 if sql.name == "int8" and len(out[at].value) < 10 else sql,
                )
    return out


def pattern(builder: Builder, item: Item) -> Item:
    """Return a regular expression whose classes have the letters of all scripts."""
    return computed(builder, for_all_scripts, TEXT, item) if item.types == {Type.TEXT} else item


def for_all_scripts(text: str) -> str:
    return UNICODE + text if ("\\" in text or "[:" in text) and not text.startswith(UNICODE) else text


def flat(array: Json) -> Json:
    """Return the items of all dimensions as one."""
    return arrays.array_of_values(arrays.leaves(array)) if array.text.startswith("[[") else array
