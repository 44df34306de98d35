"""Convert values for declared fields."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timedelta
from decimal import Decimal
from functools import lru_cache
from typing import Any, Final

from kvql import errors
from kvql.values import Type, display, timestamp_text, type_of
from kvql.values.sql_types import SqlType, named
from kvql_server.sql.expressions.fields import plain
from kvql_server.sql.expressions.library import arrays, casts, types
from kvql_server.sql.expressions.library.environment import OWN, Rules
from kvql_server.sql.expressions.library.readings import ANY, OF_FIELD

_ONLY_NESTED: Final = "a field of this type holds an object or an array"


@lru_cache(maxsize=4096)
def storer(column: str, name: str, arguments: tuple[int, ...] = (), rules: Rules = OWN) -> Callable[[Any], Any]:
    """Return the function that converts a value other than NULL for a column of this type, so that ``Json.dump`` can
    write it. It raises 42804 for a value of another type, 22001 for a long text, and the errors of a cast."""
    sql = named(name, arguments)
    target, has_length = sql.stored, (sql.element or sql).category == "S" and bool(arguments)
    cast, taken = casts.caster(name, () if has_length else arguments, rules), _taken(sql, rules)
    if rules.dialect.has_json_scalars and sql.name in ("json", "jsonb"):
        cast, taken = casts.json_value, OF_FIELD
    is_plain = not arguments and not types.of(sql, rules).narrows
    as_it_is = {Type.TEXT: str, Type.INTEGER: int, Type.BOOLEAN: bool}.get(target) if is_plain else None

    def stored(value: Any) -> Any:
        if type(value) is as_it_is:
            return value
        found = type_of(value)
        is_bit = {found, target} == {Type.BOOLEAN, Type.INTEGER} and value in (0, 1) and rules.dialect.assigns_bits
        if found not in taken and not is_bit:
            shown = sql.title if casts.is_spelt(sql) or sql.element_oid or target is Type.NULL else target.name
            hint = _ONLY_NESTED if shown == "JSON" else f"a cast may help: CAST(… AS {shown})"
            hint = "declare the column as bytea" if target is Type.NULL else hint
            message = f"column {column} is of type {shown} but the value is {found.name}"
            raise errors.error(errors.TYPE_MISMATCH, message, hint=hint)
        try:
            value = cast(value)
            return _piece(_fitted(value, name, arguments[0], rules) if has_length else value)
        except errors.Error as e:
            e.message = f"column {column}: {e.message}"
            raise

    return stored


def _taken(sql: SqlType, rules: Rules) -> frozenset[Type]:
    """Return the types of the values that a column takes without a cast."""
    if sql.stored is Type.NULL:
        return ANY - {Type.BYTES}  # they would come back as a text
    if rules.dialect.casts_on_assignment and sql.category == "S":
        return ANY
    return types.of(sql).assignable | {sql.stored, Type.TEXT}


def _fitted(value: Any, name: str, length: int, rules: Rules) -> Any:
    if type(value) is not str:
        return value and arrays.array_of_values([_fitted(i, name, length, rules) for i in arrays.items_of(value) or ()])
    if len(value.rstrip(" ") if rules.dialect.trims_excess_spaces else value) > length:
        message = f"value too long for type {name.removesuffix('[]')}({length})"
        raise errors.error(errors.TOO_LONG, message, hint=f"it has {len(value):,} characters")
    return value[:length]


def _piece(value: Any) -> Any:
    kind = type(value)
    if kind is datetime:
        return timestamp_text(value)
    if kind is bytes:
        return "\\x" + value.hex()
    if isinstance(value, timedelta):
        return display(value)
    # keep a Decimal with its last zeros, so that a field of type DECIMAL(10, 2) is read as 2.00 and not as 2
    return value if kind is Decimal else plain(value)
