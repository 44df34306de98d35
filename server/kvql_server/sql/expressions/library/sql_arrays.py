"""Compute with arrays as PostgreSQL does: all rows of a dimension have one length, and items are compared by type.

Each function gets the record of the array's type first. The arguments can be NULL.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.values import Json
from kvql.values.sql_types import SqlType
from kvql_server.sql.expressions.library import arrays, types
from kvql_server.sql.expressions.library.arrays import EMPTY, array_of, array_of_values, item_pieces, value_of
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.ordering import group_key
from kvql_server.sql.expressions.library.types.array_types import Array

_SUBSCRIPT_ERROR: Final = "2202E"


def bound(function: Callable[..., Any], sql: SqlType, rules: Rules) -> Callable[..., Any]:
    """Return one of the functions below for arrays of this type."""
    return partial(function, types.of(sql, rules))


def _key(record: Array, item: Any) -> Hashable:
    return None if item is None else group_key((record.element.equal_item or record.element.from_item)(item))


def _keys(record: Array, array: Json) -> set[Hashable]:
    return {_key(record, item) for item in record.leaves(array)}


def contains(record: Array, whole: Json | None, part: Json | None) -> bool | None:
    """Compute ``@>``. NULL equals no item, and the dimensions do not matter."""
    return None if whole is None or part is None else _keys(record, part) <= _keys(record, whole) - {None}


def overlap(record: Array, a: Json | None, b: Json | None) -> bool | None:
    return None if a is None or b is None else bool(_keys(record, a) & _keys(record, b) - {None})


def concatenated(record: Array, a: Json | None, b: Json | None) -> Json | None:
    """Join two arrays. One with a dimension less than the other becomes its first or last row."""
    if a is None or b is None:
        return b if a is None else a
    left, right = record.sizes(a), record.sizes(b)
    if not left or not right:
        return a if left else b
    if left[1:] == right[1:]:
        return array_of([*item_pieces(a), *item_pieces(b)])
    if left[1:] == right:
        return array_of([*item_pieces(a), b.text])
    if left == right[1:]:
        return array_of([a.text, *item_pieces(b)])
    raise errors.error(_SUBSCRIPT_ERROR, "cannot concatenate incompatible arrays")


def _line(record: Array, array: Json | None) -> list[str]:
    if array is None:
        return []
    if len(record.sizes(array)) > 1:
        raise errors.error("22000", "argument must be empty or one-dimensional array")
    return item_pieces(array)


def appended(record: Array, array: Json | None, item: Any) -> Json:
    return array_of([*_line(record, array), arrays.piece_of(item)])


def prepended(record: Array, item: Any, array: Json | None) -> Json:
    return array_of([arrays.piece_of(item), *_line(record, array)])


def stacked(record: Array, rows: Json) -> Json:
    """Return the result of ``ARRAY[a, b]`` for arrays."""
    record.check_dimensions_allowed()
    shapes = {() if row is None else tuple(record.sizes(row)) for row in arrays.items_of(rows) or ()}
    if len(shapes) > 1:
        message = "multidimensional arrays must have array expressions with matching dimensions"
        raise errors.error(_SUBSCRIPT_ERROR, message)
    return rows if any(shapes) else EMPTY


def filled(record: Array, array: Json, sizes: Any) -> Json:
    """Check the result of ``array_fill``. Without items, it has no dimensions."""
    if type(sizes) is Json and len(item_pieces(sizes)) > 1:
        record.check_dimensions_allowed()
    return array if record.leaves(array) else EMPTY


def accumulated(record: Array, rows: Json | None) -> Json | None:
    """Check the result of ``array_agg`` for arrays."""
    if rows is None:
        return None
    pieces = item_pieces(rows)
    if "null" in pieces:
        raise errors.error("22004", "cannot accumulate null arrays")
    if EMPTY.text in pieces:
        raise errors.error(_SUBSCRIPT_ERROR, "cannot accumulate empty arrays")
    return stacked(record, rows)


def _positions(record: Array, array: Json, item: Any) -> list[int]:
    if len(record.sizes(array)) > 1:
        raise errors.error(errors.NOT_SUPPORTED, "searching for elements in multidimensional arrays is not supported")
    key = _key(record, item)
    return [at for at, one in enumerate(record.leaves(array), 1) if _key(record, one) == key]


def positions(record: Array, array: Json | None, item: Any) -> Json | None:
    return None if array is None else array_of_values(_positions(record, array, item))


def position(record: Array, array: Json | None, item: Any, start: int | None = 1) -> int | None:
    if array is None or start is None:
        return None
    return next((at for at in _positions(record, array, item) if at >= start), None)


def removed(record: Array, array: Json | None, item: Any) -> Json | None:
    if array is None:
        return None
    unwanted = set(_positions(record, array, item))
    return array_of(piece for at, piece in enumerate(item_pieces(array), 1) if at not in unwanted)


def replaced(record: Array, array: Json | None, old: Any, new: Any) -> Json | None:
    key = _key(record, old)
    other = arrays.piece_of(new)

    def changed(piece: str) -> str:
        item = value_of(piece)
        if record.is_dimension(item):
            return array_of(map(changed, item_pieces(item))).text
        return other if _key(record, item) == key else piece

    return None if array is None else array_of(map(changed, item_pieces(array)))


def item_at(record: Array, array: Any, *subscripts: int) -> Any:
    """Compute ``a[1][2]``. The result is NULL unless there is one subscript for each dimension."""
    item = array
    for level, subscript in enumerate(subscripts):
        pieces = item_pieces(item) if arrays.is_array(item) and (not level or record.is_dimension(item)) else []
        if not 0 <= subscript - record.lower_bound < len(pieces):
            return None
        item = value_of(pieces[subscript - record.lower_bound])
    return None if item is None or record.is_dimension(item) else record.element.from_item(item)


def sliced(record: Array, array: Json, *bounds: int) -> Json:
    """Compute ``a[1:2][2:3]``. ``bounds`` has the first and the last subscript of each dimension."""

    def cut(rows: Json, bounds: Sequence[int]) -> Json:
        first, last = [bound - record.lower_bound for bound in bounds[:2]]
        pieces = item_pieces(rows)[max(first, 0) : max(last + 1, 0)]
        if not bounds[2:]:
            return array_of(pieces)
        inner = [cut(row, bounds[2:]) for row in map(value_of, pieces) if record.is_dimension(row)]
        return array_of(row.text for row in inner if row.text != EMPTY.text)

    return cut(array, bounds)


FUNCTIONS: Final[dict[str, Callable[..., Any]]] = {
    "@>": contains,
    "<@": lambda record, part, whole: contains(record, whole, part),
    "&&": overlap,
    "array_cat": concatenated,
    "array_append": appended,
    "array_prepend": prepended,
    "array_position": position,
    "array_positions": positions,
    "array_remove": removed,
    "array_replace": replaced,
}
