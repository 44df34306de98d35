"""Translate the subscripts and slices of arrays. Those that follow each other belong to different dimensions."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from kvql import errors
from kvql.values.sql_types import SqlType
from kvql_server.sql.expressions.code_fragments import Item, Subscripts
from kvql_server.sql.expressions.library import sql_arrays, types
from kvql_server.sql.expressions.library.types.array_types import Array
from kvql_server.sql.expressions.postgres.conversions import INT8, TEXT, UNKNOWN, cast, computed, sql_of

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


def is_array(item: Item) -> bool:
    return (item.padded or item).subscripts is not None or sql_of(item).element is not None


def translated(builder: Builder, base: Item, first: Item | None, last: Item, *, continues: bool) -> Item:
    """Translate ``base[last]`` or ``base[first:last]``. ``continues`` is false for ``(a[2:3])[1]``."""
    base = base.padded or base
    before = base.subscripts
    if before is None or (not continues and any(low is not None for low, _ in before.bounds)):
        before = Subscripts(base, ())
    else:
        builder.needs_rows = True  # the code reads the array itself, and not the operand
    if first is None and last.known is not None and builder.rules.dialect.refuses_low_subscripts:
        builder.constants.derive(check_subscript, last.known)
    both = None if first is None else cast(builder, first, INT8), cast(builder, last, INT8)
    array, bounds = subscripts = Subscripts(before.array, (*before.bounds, both))
    sql = sql_of(array)
    record = types.of(sql if sql.element else TEXT.array, builder.rules)
    assert isinstance(record, Array)
    if all(low is None for low, _ in bounds):
        positions = [high for _, high in bounds]
        item = computed(builder, partial(sql_arrays.item_at, record), sql.element or UNKNOWN, array, *positions)
        return item if item.type.is_json else replace(item, subscripts=subscripts)
    ends = [one for low, high in bounds for one in (low or builder.constant(1), high)]  # beside a slice, n is 1:n
    item = computed(builder, partial(sql_arrays.sliced, record), _of_slice(sql), array, *ends)
    return replace(item, subscripts=subscripts)


def check_subscript(position: Any) -> None:
    """Raise 2202E for a subscript that is evidently meant to count from 0, or from the end."""
    if type(position) is int and position < 1:
        raise errors.error(
            "2202E",
            f"array subscript {position} is out of range, because SQL arrays count from 1",
            hint="use a[1] for the first item, and a[cardinality(a)] for the last",
        )


def _of_slice(sql: SqlType) -> SqlType:
    return sql if sql.element is None else sql.element.array
