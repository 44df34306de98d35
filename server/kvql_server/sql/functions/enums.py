"""Define the functions of enums. They use the type of their argument, so it can be NULL."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.language.functions import Volatility
from kvql.values import Json, Type
from kvql.values.enum_types import enum_in
from kvql_server.sql.expressions.code_fragments import Item, deepest
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.operand_types import of_type
from kvql_server.sql.expressions.library.signatures import VALUE, Signature, or_null

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_ENUM: Final = or_null(VALUE)


def _end(at: int, labels: Sequence[str], value: str | None) -> str:
    if not labels:
        raise errors.error(errors.NOT_READY, "the enum contains no values")
    return labels[at]


def _range(labels: Sequence[str], *ends: str | None) -> Json:
    low, high = ends if len(ends) == 2 else (None, None)
    start = 0 if low is None else labels.index(low)
    stop = len(labels) if high is None else labels.index(high) + 1
    return Json.dump(list(labels[start:stop]))


def _without_enum(*values: Any) -> Any:
    raise errors.error(
        errors.UNKNOWN_FUNCTION, "this function requires an enum argument", hint="add a cast, as in NULL::size"
    )


def _translate(compute: Callable[..., Any], builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    declared = [one.type.declared for one in operands]
    sql = next((one for one in declared if one is not None and one.category == "E"), None) or _without_enum()
    labels = enum_in(sql.key).labels
    cast = types.of(sql).cast
    for item in operands:
        builder.settle(item)
    builder.needs_rows = True
    name = builder.bind(builder.checked(lambda *values: compute(labels, *map(cast, values))))
    code = f"{name}({', '.join([item.code for item in operands])})"
    return Item(code, deepest(operands), of_type(sql.array if compute is _range else sql))


_define: Final = partial(define, volatility=Volatility.STABLE)
_help: Final = partial(Help, "enums")
_define(
    "enum_first",
    [Signature([_ENUM], Type.TEXT, _without_enum)],
    _help("enum_first(x)", "Returns the enum's first label."),
    translate=partial(_translate, partial(_end, 0)),
)
_define(
    "enum_last",
    [Signature([_ENUM], Type.TEXT, _without_enum)],
    _help("enum_last(x)", "Returns the enum's last label."),
    translate=partial(_translate, partial(_end, -1)),
)
_define(
    "enum_range",
    [Signature([_ENUM, _ENUM], "text[]", _without_enum, optional=1)],
    _help(
        "enum_range(x [, y])",
        "Returns the enum's labels in order, or those from x to y. `enum_range('m'::size, NULL)` gives `m` and "
        "all later labels.",
    ),
    translate=partial(_translate, _range),
)
