"""Translate ``TRY_CAST(x AS type)``, which returns NULL for a value that ``CAST`` would reject.

The generated code is ``or_null(lambda x: <the cast of x>, <the operand>)``. So the conversion is exactly that of a
plain cast in the same dialect, and an error in the operand is raised before anything can catch it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from kvql.errors import Error
from kvql.values import Type
from kvql_server.sql.expressions.cast_rules import target_of
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import types
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE
from kvql_server.sql.expressions.trees import Node

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder

_NO_SUCH_CAST: Final = "42846"
_ABOUT_THE_VALUE: Final = ("22", "3F000", "42602", "42704", "42883", "42P01", _NO_SUCH_CAST)
"""The codes of invalid data, and of unknown names for types such as ``regclass``. A timeout must not become NULL."""


def translate(builder: Builder, cast: Node, operands: list[Item]) -> Item:
    """Return the code of TRY_CAST. ``cast`` is the same node as a plain cast."""
    written, *sizes = operands
    if written.type.is_json and builder.rules.dialect.for_documents is not None and _is_number_or_boolean(cast.name):
        from kvql_server.sql.expressions.postgres.conversions import as_plain

        # PostgreSQL's cast would reject the JSON string "10", which is what TRY_CAST is meant for
        written = replace(as_plain(builder, written), type=ANY_TYPE)
    conversion = _conversion(builder, cast, written, sizes)
    is_postgres = builder.rules.for_operands((written.type,)).dialect.resolves_overloads
    target = target_of(cast.name, tuple([size.value for size in sizes]), is_postgres=is_postgres)
    if target.stored is Type.DECIMAL:
        types.of(target).cast(0)  # an invalid precision is an error in the statement, not in a value

    operand = written
    if is_postgres and target.category == "D" and written.is_constant:
        from kvql_server.sql.expressions.postgres.conversions import with_words_read

        operand = with_words_read(builder, written)
        conversion = _conversion(builder, cast, operand, sizes)

    code = f"{builder.bind(_or_null)}(lambda x: {conversion.code}, {operand.code})"
    depth = max(operand.depth, conversion.depth) + 1
    item = builder.folded(Item(code, depth, conversion.type, is_special=conversion.is_special), [operand])
    if written.is_given and written.known is not None and item.kind is not type(None):
        builder.literal_types[written.known] = target
    return item


def _is_number_or_boolean(name: str) -> bool:
    return target_of(name, (), is_postgres=True).category in ("N", "B")


def _conversion(builder: Builder, cast: Node, operand: Item, sizes: list[Item]) -> Item:
    """Return the plain cast of the variable ``x``, which has the type of the operand."""
    try:
        return builder.applied(cast, [Item("x", type=operand.type), *sizes])
    except Error as e:
        if e.sqlstate != _NO_SUCH_CAST:
            raise
    # no value of this type can be converted
    return replace(builder.applied(cast, [builder.constant(None), *sizes]), code="None", is_special=True)


def _or_null(convert: Callable[[Any], Any], value: Any) -> Any:
    try:
        return convert(value)
    except Error as e:
        if e.sqlstate.startswith(_ABOUT_THE_VALUE):
            return None
        raise
