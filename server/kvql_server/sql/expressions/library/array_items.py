"""Read a value as an item of a declared array, or as such an array, under KVQL's own rules.

A column stores each item in one spelling, and the operators of JSON compare spellings. So ``'2024-01-01'`` must get the
spelling of a ``date[]`` before it is sought there. No function here fails or rounds: a value that the type cannot hold
stays as it is, and equals no item.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from functools import partial
from typing import Any, Final

from kvql.errors import Error
from kvql.values import Json, Type, to_interval_micros, type_of
from kvql.values.sql_types import OF_STORED, SqlType
from kvql_server.sql.expressions.library import arrays, types
from kvql_server.sql.expressions.library.ordering import group_key
from kvql_server.sql.expressions.library.types.array_types import Array


def _record(element: SqlType) -> types.DataType:
    """Return the type without a length, a scale or a limit to whole days."""
    return types.of(OF_STORED[Type.TIMESTAMP] if element.stored is Type.TIMESTAMP else element.sized(()))


def as_value(element: SqlType, value: Any) -> Any:
    """Read a text as a value of the type ``element``."""
    if type(value) is not str or element.stored is Type.JSON:
        return value
    record = _record(element)
    try:
        return record.from_item(value) if element.stored is Type.BYTES else record.cast(value)
    except Error:
        return value


def as_item(element: SqlType, value: Any) -> Any:
    """Return a value as an array of ``element`` stores it."""
    value = as_value(element, value)
    if value is None or type_of(value) is not element.stored:
        return value
    return arrays.value_of(arrays.piece_of(_record(element).to_item(value)))


def of_item(element: SqlType, item: Any) -> Any:
    """Give a stored item the type that JSON could not keep. Decimals need this only beside a float."""
    if element.stored in (Type.FLOAT, Type.DECIMAL) and type(item) is Decimal:
        return float(item)
    return item if element.stored is Type.DECIMAL else as_value(element, item)


def with_infinities(items: list[Any]) -> list[Any]:
    """Read the items of a float array that JSON keeps as strings: the infinities and NaN. Numbers stay exact."""
    return [as_value(OF_STORED[Type.FLOAT], item) for item in items] if str in map(type, items) else items


def as_array(element: SqlType, value: Any) -> Any:
    """Return an array, or a text that spells one, as a column stores it."""
    record = types.of(element.sized(()).array)
    assert isinstance(record, Array)
    try:
        if element.stored is Type.JSON:
            return record.cast(value) if type(value) is str else value
        array = (arrays.texts_in(value) or arrays.json_in(value)) if type(value) is str else value
        return record.map(partial(as_item, element), array) if arrays.is_array(array) else value
    except Error:
        return value


# ── intervals ─────────────────────────────────────────────────────────────────────────────────────────────────────


def by_length(value: Any) -> Any:
    """Give equal intervals, or arrays of them, one form. 24 hours and a day can be stored differently."""
    if arrays.is_array(value):
        return arrays.array_of_values(map(by_length, arrays.items_of(value) or ()))
    interval = as_value(OF_STORED[Type.INTERVAL], value)
    return to_interval_micros(interval) if isinstance(interval, timedelta) else value


def _are_equal(first: Any, second: Any) -> bool:
    return group_key(by_length(first)) == group_key(by_length(second))


def _replaced(array: Any, old: Any, *new: Any) -> Json | None:
    """Replace the items that equal ``old``. Without ``new``, remove them."""
    if (items := arrays.items_of(array)) is None:
        return None
    return arrays.array_of_values([one for item in items for one in (new if _are_equal(item, old) else [item])])


OF_INTERVALS: Final[dict[str, Callable[..., Any]]] = {
    "array_remove": _replaced,
    "array_replace": _replaced,
    "nullif": lambda first, second: None if _are_equal(first, second) else first,
}
