"""Define PostgreSQL's functions and operators for arrays. They take and return JSON arrays."""

from __future__ import annotations

import math
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from decimal import Decimal
from functools import partial
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.values import Json, Type
from kvql.values.sql_types import VECTORS
from kvql_server.sql.expressions import calls, comparands
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import arrays, casts, functions, implicit, operand_types, sql_arrays
from kvql_server.sql.expressions.library.arrays import array_of, item_pieces, leaves, piece_of, value_of
from kvql_server.sql.expressions.library.functions import Help, Scalar, define
from kvql_server.sql.expressions.library.lengths import check_length
from kvql_server.sql.expressions.library.operand_types import ANY_TYPE, Origin, exactly, of_type
from kvql_server.sql.expressions.library.operators import concat, joined
from kvql_server.sql.expressions.library.ordering import group_key, json_python
from kvql_server.sql.expressions.library.signatures import (
    ARRAY,
    DOCUMENT,
    INTEGER,
    ITEM,
    TEXT,
    Signature,
    alike,
    or_null,
)
from kvql_server.sql.expressions.postgres import conversions, jsons
from kvql_server.sql.expressions.postgres.calls import Plain, flat
from kvql_server.sql.expressions.postgres.conversions import (
    BOOL,
    INT4,
    UNKNOWN,
    computed,
    is_quoted,
    marked,
    placed,
    shown,
    sql_of,
)
from kvql_server.sql.functions import regexps
from kvql_server.sql.functions.documents import items_in, to_json
from kvql_server.sql.functions.json_builders import build_array

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


_help: Final = partial(Help, "arrays")

# ── containment ───────────────────────────────────────────────────────────────────────────────────────────────────

_COMPARISONS_MAX: Final = 2_000_000
"""The maximum number of comparisons for one ``@>``. Each object in one array is compared with each in the other."""
_NESTED: Final = (dict, list)


def _scalar_key(item: Any) -> Hashable:
    """Return the ``group_key`` of a decoded JSON scalar. As a value, an integer beyond 64 bits is a decimal."""
    is_huge = type(item) is int and item.bit_length() > 63
    return group_key(Decimal(item) if is_huge else item)


def contains(whole: Any, part: Any) -> bool:
    """Return whether ``whole`` has all members and items of ``part``, at every level. An array also contains each of
    its items that is not an object or array."""
    left = _COMPARISONS_MAX

    def has(a: Any, b: Any) -> bool:
        nonlocal left
        kind = type(b)
        left -= 1 + (len(a) + len(b) if kind is list and type(a) is list else 0)
        if left < 0:
            raise errors.error(errors.LIMIT, "the arrays are too large for @>", hint="compare fewer items at a time")
        if kind is dict:
            return type(a) is dict and all(name in a and has(a[name], member) for name, member in b.items())
        if kind is not list:
            return bool(a == b) and (type(a) is bool) == (kind is bool)
        if type(a) is not list:
            return False
        plain = {_scalar_key(item) for item in a if type(item) not in _NESTED}
        return all(any(has(x, y) for x in a) if type(y) in _NESTED else _scalar_key(y) in plain for y in b)

    a, b = json_python(Json(piece_of(whole))), json_python(Json(piece_of(part)))
    return has(a, [b] if type(a) is list and type(b) not in _NESTED else b)


def _fitting_items(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    """Translate a call that compares or joins items. Those of a constant array get the type of the other argument."""
    parameters = function.signatures[0].parameters
    for at in (1, 0) if len(operands) == 2 else ():
        if parameters[at] is ITEM:
            continue
        other = operands[1 - at]
        if (fitted := comparands.beside_array(builder, operands[at], other)) is not None:
            arguments = f"v, {fitted.code}" if at else f"{fitted.code}, v"
            code = builder.function(f" v = {other.code}\n return {builder.bind(function.call)}({arguments})")
            passed = [other, fitted] if at else [fitted, other]
            return Item(code, 1, function.result_type([ANY_TYPE, ANY_TYPE]), passed=passed)
    return calls.plain(builder, function, operands)


def _position(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    item = marked(plain(operands), INT4)
    return computed(builder, lambda at: at - 1, INT4, item) if sql_of(operands[0]).name in VECTORS else item


def _of_arrays(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Give the arrays and items among the first arguments the same type."""
    parameters = functions.get(name, Scalar).signatures[0].parameters
    leading = takewhile(lambda one: one is ITEM or one.sql in ("anyarray", "jsonb"), parameters)
    places = [(parameter is ITEM, item) for parameter, item in zip(leading, operands, strict=False)]
    found = [
        sql_of(item).array if is_item else sql_of(item)
        for is_item, item in sorted(places, key=lambda one: (one[1].is_given, one[0]))
    ]
    sql = next((one.sized(()) for one in found if one is not UNKNOWN), UNKNOWN)
    is_open = sql is UNKNOWN and name.isidentifier() and all(is_quoted(item) or not item.types for _, item in places)
    if is_open:
        sql = conversions.TEXT.array
    if sql.element is None:
        return plain(operands)
    first = sql_of(operands[0])
    if name == "array_prepend" and first.category == sql.element.category == "S" and not operands[0].is_given:
        sql = (implicit.common_type([of_type(first), of_type(sql.element)]) or sql).array.sized(())
    wide = operand_types.common([of_type(one) for one in found if one is not UNKNOWN]) or sql
    makes_floats = name.isidentifier() and wide.element is not None and wide.element.stored is Type.FLOAT
    sql = wide if makes_floats or casts.needs_zone(sql, wide, builder.rules) else sql
    items = [placed(builder, item, (sql.element or sql) if is_item else sql) for is_item, item in places]
    are_typed = all(
        is_item or not one.types or sql_of(one).element for (is_item, _), one in zip(places, items, strict=True)
    )
    items = [*[jsons.as_item(builder, item) for item in items], *operands[len(items) :]]
    array = (wide.element or wide).array.sized(())
    was_special = builder.is_special
    kind = {"array_position": INT4, "array_positions": INT4.array}.get(name, array if name.isidentifier() else BOOL)
    if are_typed and all(one.types <= {Type.INTEGER} for one in items[len(places) :]) and name in sql_arrays.FUNCTIONS:
        compute = sql_arrays.bound(sql_arrays.FUNCTIONS[name], array, builder.rules)
        result = conversions.computed_with_null(builder, compute, kind, *items)
        categories = {(sql_of(item).element or UNKNOWN).category for item in items}
        if kind is BOOL and len(categories) == 1:  # the items are compared as those of the wider type
            result.passed = [marked(item, array) if item.is_constant else item for item in items]
        if name == "@>" and not items[0].is_constant and _suits_kernel(builder, items[1]):
            plain(items)  # it records the converted operands for the kernel
            builder.is_special = was_special
    else:
        result = plain(items)
    if name == "array_position":
        return _position(builder, name, operands, lambda _: result)
    if name == "array_fill":
        result = computed(builder, sql_arrays.bound(sql_arrays.filled, array, builder.rules), kind, result, items[1])
    if is_open and result.is_constant and kind is array and result.types:
        return replace(marked(result, kind), is_given=True)  # like ARRAY['1'], it can still become one of numbers
    return marked(result, kind) if result.types == {Type.JSON} else result


def _suits_kernel(builder: Builder, part: Item) -> bool:
    """Return whether the kernel of JSON's ``@>`` is right. The constant must have only plain integers or texts."""
    if part.known is None or sql_of(part).name not in ("_int2", "_int4", "_int8", "_text", "_varchar"):
        return False
    return builder.constants.derive(_has_plain_items, part.known).value


def _has_plain_items(array: Any) -> bool:
    return {*map(type, arrays.items_of(array) or ())} <= {int, str}


define(
    "@>",
    [Signature([alike(DOCUMENT), alike(DOCUMENT)], Type.BOOLEAN, contains)],
    is_slow=True,
    kernel="CONTAINS",
    translate=_fitting_items,
    postgres=_of_arrays,
)
define(
    "<@",
    [Signature([alike(DOCUMENT), alike(DOCUMENT)], Type.BOOLEAN, lambda part, whole: contains(whole, part))],
    is_slow=True,
    translate=_fitting_items,
    postgres=_of_arrays,
)


def overlap(a: Json, b: Json) -> bool:
    return not {group_key(item) for item in leaves(a) if item is not None}.isdisjoint(map(group_key, leaves(b)))


define(
    "&&",
    [Signature([alike(ARRAY), alike(ARRAY)], Type.BOOLEAN, overlap)],
    translate=_fitting_items,
    postgres=_of_arrays,
)


# ── sizes and items ───────────────────────────────────────────────────────────────────────────────────────────────


_SQL_ARRAY: Final = exactly(Type.JSON).with_origin(Origin.SQL_ARRAY)


def _joined_items(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    array, *rest = operands
    element = sql_of(array).element
    if (
        rest
        and element
        and (element.name in ("bpchar", "cidr") or element.stored not in (Type.TEXT, Type.INTEGER, Type.DECIMAL))
    ):
        array = computed(builder, arrays.texts_in, conversions.TEXT.array, shown(builder, array))
    if element and element.stored is not Type.JSON:
        array = computed(builder, flat, sql_of(array), array)
    return marked(plain([array, *rest]), conversions.TEXT if rest else INT4)


define(
    "cardinality",
    [Signature([ARRAY], Type.INTEGER, arrays.size_of)],
    _help(
        "cardinality(array)",
        "Returns the number of items. A 2-by-3 `int[]` has 6 items on the PostgreSQL port, and 2 items elsewhere.",
        ["cardinality([])"],
    ),
    kernel="ARRAY_SIZE",
    postgres=_joined_items,
)


def _of_dimensions(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """An item of ``jsonb[]`` that is an array is not a dimension."""
    array, *rest = operands
    element = sql_of(array).element
    if element is not None and element.stored is Type.JSON:
        array = computed(builder, lambda items: array_of("0" * arrays.size_of(items)), INT4.array, array)
    return marked(plain([array, *rest]), conversions.TEXT if name == "array_dims" else INT4)


def _bound(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Translate ``array_lower`` and ``array_upper``."""
    return _position(builder, name, operands, lambda items: _of_dimensions(builder, name, items, plain))


def array_length(array: Json, dimension: int = 1) -> int | None:
    """Return the number of items, or NULL if there are none. Further dimensions are those of the first item."""
    at = json_python(array)
    while dimension > 1 and type(at) is list and at:
        at, dimension = at[0], dimension - 1
    return len(at) or None if dimension == 1 and type(at) is list else None


define(
    "array_length",
    [Signature([ARRAY, INTEGER], Type.INTEGER, array_length, optional=1)],
    _help(
        "array_length(array [, dimension])",
        "Returns the number of items, or NULL if the array is empty.",
        ["array_length([5, 6, 7], 1)"],
    ),
    kernel="ARRAY_LENGTH",
    postgres=_of_dimensions,
)
define(
    "array_upper",
    [Signature([ARRAY, INTEGER], Type.INTEGER, array_length)],
    _help(
        "array_upper(array, dimension)",
        "Returns the position of the last item, counting from 1, or NULL if the array is empty.",
        ["array_upper([5, 6], 1)"],
    ),
    postgres=_bound,
)


def _dimensions(array: Json) -> Iterator[int]:
    at = json_python(array)
    while type(at) is list and at:
        yield len(at)
        at = at[0]


define(
    "array_lower",
    [Signature([ARRAY, INTEGER], Type.INTEGER, lambda array, dimension: array_length(array, dimension) and 1)],
    _help(
        "array_lower(array, dimension)",
        "Returns the lower bound of the array, which is always 1, or NULL if the array is empty.",
        ["array_lower([5, 6], 1)"],
    ),
    postgres=_bound,
)
define(
    "array_ndims",
    [Signature([ARRAY], Type.INTEGER, lambda array: len([*_dimensions(array)]) or None)],
    _help(
        "array_ndims(array)",
        "Returns the number of dimensions, or NULL if the array is empty.",
        ["array_ndims([[5], [6]])"],
    ),
    postgres=_of_dimensions,
)
define(
    "array_dims",
    [Signature([ARRAY], Type.TEXT, lambda array: "".join([f"[1:{size}]" for size in _dimensions(array)]) or None)],
    _help(
        "array_dims(array)",
        "Returns a string with `[1:n]` for each dimension, where n is the length of that dimension.",
        ["array_dims([5, 6])"],
    ),
    postgres=_of_dimensions,
)
define(
    "array_slice",
    [
        Signature(
            [ARRAY, INTEGER, INTEGER],
            _SQL_ARRAY,
            lambda array, first, last: array_of(item_pieces(array)[max(first - 1, 0) : max(last, 0)]),
        )
    ],
    _help(
        "array_slice(array, first, last)",
        "Returns the items from `first` through `last`, counting from 1. You can also write this as "
        "`array[first:last]`.",
        ["array_slice([5, 6, 7], 2, 3)"],
    ),
    postgres=_of_arrays,
)
define(
    "array_positions",
    [
        Signature(
            [ARRAY, ITEM],
            "int4[]",
            lambda array, item: array_of(
                str(at) for at, (_, is_equal) in enumerate(_marked(array, item), 1) if is_equal
            ),
        )
    ],
    _help(
        "array_positions(array, x)",
        "Returns the positions of all items that equal x, counting from 1.",
        ["array_positions([5, 6, 5], 5)"],
    ),
    growth=4,
    postgres=_of_arrays,
)


def trim_array(array: Json, count: int) -> Json:
    pieces = item_pieces(array)
    if not 0 <= count <= len(pieces):
        error = errors.error(errors.INVALID, f"number of elements to trim must be between 0 and {len(pieces)}")
        raise error.about(specific_sqlstate="2202E")
    return array_of(pieces[: len(pieces) - count])


define(
    "trim_array",
    [Signature([ARRAY, INTEGER], _SQL_ARRAY, trim_array)],
    _help("trim_array(array, n)", "Removes the last n items from the array.", ["trim_array([5, 6, 7], 1)"]),
    postgres=_of_arrays,
)


def array_fill(item: Any, dimensions: Json) -> Any:
    sizes = items_in(dimensions) or [0]
    if len(sizes) > 6 or any(type(size) is not int or size < 0 for size in sizes):
        raise errors.error(errors.INVALID, "array dimensions must be a list of at most 6 non-negative integers")
    for size in reversed(sizes):
        check_length((len(piece := piece_of(item)) + 2) * size)
        item = array_of([piece] * size)
    return item


define(
    "array_fill",
    [Signature([ITEM, ARRAY._replace(sql="int4[]")], _SQL_ARRAY, array_fill)],
    _help(
        "array_fill(item, sizes)",
        "Returns an array filled with copies of the item. For example, the sizes `[2, 3]` produce two arrays of "
        "three items each.",
        ["array_fill(0, [2])"],
    ),
    growth=math.inf,
    postgres=_of_arrays,
)


def array_cat(a: Json | None, b: Json | None) -> Any:
    return b if a is None else a if b is None else concat(a, b)


define(
    "array_cat",
    [Signature([or_null(alike(ARRAY)), or_null(alike(ARRAY))], _SQL_ARRAY, array_cat)],
    _help(
        "array_cat(array, array)",
        "Concatenates two arrays. If one is NULL, the result is the other.",
        ["array_cat([1], [2, 3])"],
    ),
    translate=_fitting_items,
    postgres=_of_arrays,
)
define(
    "array_append",
    [Signature([or_null(ARRAY), ITEM], _SQL_ARRAY, lambda a, item: array_cat(a, build_array(item)))],
    _help(
        "array_append(array, x)",
        "Adds x to the end of the array. A NULL array is treated as empty.",
        ["array_append([1, 2], 3)"],
    ),
    growth=2,
    translate=_fitting_items,
    postgres=_of_arrays,
)
define(
    "array_prepend",
    [Signature([ITEM, or_null(ARRAY)], _SQL_ARRAY, lambda item, a: array_cat(build_array(item), a))],
    _help(
        "array_prepend(x, array)",
        "Adds x to the start of the array. A NULL array is treated as empty.",
        ["array_prepend(0, [1, 2])"],
    ),
    growth=2,
    translate=_fitting_items,
    postgres=_of_arrays,
)


def _marked(array: Json, item: Any) -> Iterator[tuple[str, bool]]:
    """Yield each piece of an array, and whether it equals ``item``. NULL equals NULL here."""
    key: Hashable = group_key(to_json(item))
    return ((piece, group_key(value_of(piece)) == key) for piece in item_pieces(array))


def array_remove(array: Json, item: Any) -> Json:
    return array_of(piece for piece, is_equal in _marked(array, item) if not is_equal)


define(
    "array_remove",
    [Signature([ARRAY, ITEM], _SQL_ARRAY, array_remove)],
    _help(
        "array_remove(array, x)",
        "Removes all the items that equal x, which can be NULL.",
        ["array_remove([1, 2, 1], 1)"],
    ),
    translate=_fitting_items,
    postgres=_of_arrays,
)


def array_replace(array: Json, old: Any, new: Any) -> Json:
    other = piece_of(new)
    return array_of(other if is_equal else piece for piece, is_equal in _marked(array, old))


define(
    "array_replace",
    [Signature([ARRAY, ITEM, ITEM], _SQL_ARRAY, array_replace)],
    _help(
        "array_replace(array, old, new)",
        "Replaces every occurrence of `old` with `new`. Either of them can be NULL.",
        ["array_replace([1, 2, 1], 1, 0)"],
    ),
    growth=math.inf,
    postgres=_of_arrays,
)


def array_position(array: Json, item: Any, start: int = 1) -> int | None:
    return next((at for at, (_, is_equal) in enumerate(_marked(array, item), 1) if is_equal and at >= start), None)


define(
    "array_position",
    [Signature([ARRAY, ITEM, INTEGER], Type.INTEGER, array_position, optional=1)],
    _help(
        "array_position(array, x [, start])",
        "Returns the first position of x, counting from 1, or NULL if x isn't found. The search begins at `start`.",
        ['array_position(["a", "b"], \'b\')'],
    ),
    translate=_fitting_items,
    postgres=_of_arrays,
)


def index_of(array: Json, item: Any) -> int | None:
    position = array_position(array, item)
    return None if position is None else position - 1


def _index_of(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Compare the items as ``array_position`` does, which knows the types of SQL's arrays."""
    if len(operands) != 2 or sql_of(operands[0]).element is None:
        return marked(plain([conversions.as_plain(builder, one) for one in operands]), INT4)
    builder.needs_rows = True
    position = _of_arrays(builder, "array_position", operands, partial(calls.call, builder, "array_position"))
    return computed(builder, lambda at: at - 1, INT4, position)


define(
    "index_of",
    [Signature([ARRAY, ITEM], Type.INTEGER, index_of)],
    _help(
        "index_of(array, x)",
        "Returns the index of the first item that equals x, counting from 0, or NULL if there is none.",
        ['index_of(["a", "b"], \'b\')'],
    ),
    translate=_fitting_items,
    postgres=_index_of,
)


def list_contains(array: Json, item: Any) -> bool | None:
    return None if item is None else array_position(array, item) is not None


define(
    "list_contains",
    [Signature([ARRAY, ITEM], Type.BOOLEAN, list_contains)],
    _help(
        "list_contains(array, x)",
        "Returns true if an item equals x. Unlike `x = ANY(array)`, it ignores items that are NULL.",
        ["list_contains([5, 6], 6)"],
    ),
    translate=_fitting_items,
)


def slice_of(array: Json, start: int, end: int | None = None) -> Json:
    return array_of(item_pieces(array)[start:end])


def _slice(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Keep the type of an array of SQL."""
    result = plain([*operands[:1], *[placed(builder, one, INT4) for one in operands[1:]]])
    sql = sql_of(operands[0])
    return result if sql.element is None else marked(result, sql)


define(
    "slice",
    [Signature([ARRAY, INTEGER, INTEGER], Type.JSON, slice_of, optional=1)],
    _help(
        "slice(array, from [, to])",
        "Returns part of an array, like Python's `array[from:to]`. Indexes count from 0, and `to` is excluded. "
        "Negative indexes count from the end.",
        ["slice([5, 6, 7], 1)", "slice([5, 6, 7], 0, -1)"],
    ),
    postgres=_slice,
)


def array_to_string(array: Json, separator: str, null: str | None = None) -> str:
    items = [null if item is None else item for item in items_in(array)]
    return joined([part for item in items if item is not None for part in (separator, item)][1:])


def _growth_by_separating(constants: Sequence[Any]) -> float:
    texts = [one for one in constants[1:] if isinstance(one, str)]
    return max(1, sum(map(len, texts)) / 2) if len(texts) == len(constants) - 1 else math.inf


define(
    "array_to_string",
    [Signature([ARRAY, TEXT, or_null(TEXT)], Type.TEXT, array_to_string, optional=1)],
    _help(
        "array_to_string(array, separator [, null])",
        "Joins the items into one string. `null` items are skipped, unless you pass a replacement string as the "
        "third argument.",
        ["array_to_string([\"a\", null, 3], '-')"],
    ),
    growth=_growth_by_separating,
    postgres=_joined_items,
)


def parts(text: str, separator: str | None, null: str | None = None) -> Iterable[str | None]:
    """Split a text, into characters if ``separator`` is NULL. Parts that equal ``null`` become NULL."""
    found = text if separator is None or not text else _between(text, separator) if separator else [text]
    return found if null is None else (None if part == null else part for part in found)


def _between(text: str, separator: str) -> Iterator[str]:
    start = 0
    while (end := text.find(separator, start)) >= 0:
        yield text[start:end]
        start = end + len(separator)
    yield text[start:]


def string_to_array(text: str, separator: str | None, null: str | None = None) -> Json:
    return arrays.array_of_values(parts(text, separator, null))


define(
    "string_to_array",
    [Signature([TEXT, or_null(TEXT), or_null(TEXT)], regexps.TEXTS_RESULT, string_to_array, optional=1)],
    _help(
        "string_to_array(text, separator [, null])",
        "Splits a string into an array. If the separator is NULL, the string is split into characters. Parts that"
        " equal the third argument become NULL.",
        ["string_to_array('a,b', ',')"],
    ),
    growth=4,
)
