"""Define the functions and operators for JSON objects and arrays.

A JSON number, text or truth value is a plain value of that type, and so is JSON's null (``json_scalars``).
Every function whose name
begins with ``jsonb_`` also exists with ``json_``.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import Any, Final, TypeAlias

from kvql import errors
from kvql.values import Json, Type, type_of
from kvql.values.json_text import is_object
from kvql.values.texts import shorten
from kvql_server.sql.expressions import fields
from kvql_server.sql.expressions.library import arrays, json_scalars
from kvql_server.sql.expressions.library.arrays import array_of, item_pieces, member_pieces, piece_of, text_of, value_of
from kvql_server.sql.expressions.library.lengths import check_length, text_length
from kvql_server.sql.expressions.library.operators import concat, joined
from kvql_server.sql.expressions.library.ordering import group_key, has_item, json_python
from kvql_server.sql.expressions.library.readings import OF_FIELD, Types, meanings
from kvql_server.sql.expressions.library.row_functions import PATH, parts, path_items
from kvql_server.sql.expressions.library.signatures import (
    ARRAY,
    BOOLEAN,
    FUNCTIONS,
    INTEGER,
    JSON,
    TEXT,
    VALUE,
    define,
    or_null,
)


def _both(name: str) -> str:
    return f"json_{name} jsonb_{name}"


def _items(array: Json) -> list[Any]:
    return arrays.items_of(array) or []


def leaves(array: Json) -> list[Any]:
    return [one for item in _items(array) for one in (leaves(item) if arrays.is_array(item) else [item])]


# ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────────

define("json_length", Type.INTEGER, JSON)(arrays.size_of)


@define(_both("array_length"), Type.INTEGER, JSON, json_at=(0,))
def json_array_length(value: Json) -> int:
    if not arrays.is_array(value):
        raise errors.error(errors.INVALID, "an array is needed, not an object")
    return arrays.size_of(value)


@define(_both("typeof"), Type.TEXT, VALUE, json_at=(0,))
def type_name(value: Any) -> str:
    return json_scalars.kind_of(value)


@define("json_keys", Type.JSON, JSON)
def json_keys(value: Json) -> Json | None:
    """Return the names in an object, in their stored order. Return NULL for an array."""
    return arrays.array_of_values(member_pieces(value)) if is_object(value) else None


@define("->>", Type.TEXT, VALUE, {**TEXT, **INTEGER}, json_at=(0,))
def member_text(value: Any, step: str | int) -> str | None:
    return text_of(fields.present(fields.index(value, step)))


define("->", OF_FIELD, VALUE, {**TEXT, **INTEGER}, json_at=(0,))(
    lambda value, step: fields.present(fields.index(value, step))
)
POSITION: Final = re.compile(r"\s*[+-]?[0-9]{1,18}")


def _at(value: Any, path: Sequence[Any]) -> Any:
    return fields.present(_found(value, path))


def _found(value: Any, path: Sequence[Any]) -> Any:
    if not path or type(value) is not Json:
        return fields.MISSING if path else to_json(value)
    at = json_python(value)
    for name in map(text_of, path):
        if name is None:
            return fields.MISSING
        at = fields.reach(at, int(name) if type(at) is list and POSITION.fullmatch(name) else name)
    return fields.kvql(at)


def member_at(call: Callable[..., Any], value: Any, *path: Any) -> Any:
    """Compute ``#>`` or ``jsonb_extract_path``, which is ``call``. Return MISSING if the member is absent."""
    if (found := call(value, *path)) is not None:
        return found
    if value is None or None in path:
        return fields.MISSING
    return _found(value, _items(path[0]) if call == FUNCTIONS["#>"].call else path)


define("#>", OF_FIELD, VALUE, ARRAY, json_at=(0,))(lambda value, path: _at(value, _items(path)))
define("#>>", Type.TEXT, VALUE, ARRAY, json_at=(0,))(lambda value, path: text_of(_at(value, _items(path))))
for _name, _result, _convert in (("path", OF_FIELD, fields.present), ("path_text", frozenset({Type.TEXT}), text_of)):
    define(_both(f"extract_{_name}"), _result, VALUE, {**TEXT, **INTEGER}, repeats=True, json_at=(0,))(
        lambda value, *path, convert=_convert: convert(_at(value, path))
    )

_TOKEN: Final = re.compile(r'"(?:[^"\\]|\\.)*+"|\[\]|\{\}|[][{}]|, ?')


@define("jsonb_pretty", Type.TEXT, VALUE, json_at=(0,))
def pretty(value: Any) -> str:
    text = piece_of(value)
    depth, length = 0, text_length(text)

    def laid_out(token: re.Match[str]) -> str:
        nonlocal depth, length
        sign = token[0].rstrip()
        if len(sign) > 1:
            return sign
        depth += (sign in "[{") - (sign in "]}")
        length += 4 * depth + 1
        check_length(length)
        line = "\n" + "    " * depth
        return line + sign if sign in "]}" else sign + line

    return _TOKEN.sub(laid_out, text)


# ── searching ─────────────────────────────────────────────────────────────────────────────────────────────────────


@define("json_contains", Type.BOOLEAN, JSON, VALUE)
def json_contains(value: Json, item: Any) -> bool:
    """Return whether an array has this item, or an object a member of this name."""
    return any(has_item(value, one) for one in meanings([item]))


def _names(value: Any) -> set[str]:
    """Return the names of an object, the texts among the items of an array, or a text itself."""
    return {name for name in (json_python(value) if json_scalars.is_nested(value) else [value]) if type(name) is str}


def _are_in(value: Any, names: Json) -> Iterator[bool]:
    return map(_names(value).__contains__, [text_of(name) for name in _items(names) if name is not None])


define("jsonb_exists ?", Type.BOOLEAN, VALUE, TEXT, json_at=(0,))(lambda value, name: name in _names(value))
define("jsonb_exists_any ?|", Type.BOOLEAN, VALUE, ARRAY, json_at=(0,))(lambda value, names: any(_are_in(value, names)))
define("jsonb_exists_all ?&", Type.BOOLEAN, VALUE, ARRAY, json_at=(0,))(lambda value, names: all(_are_in(value, names)))

_COMPARISONS_MAX: Final = 2_000_000
"""The maximum number of comparisons for one ``@>``. Each object in one array is compared with each in the other."""
_NESTED: Final = (dict, list)


@define("@>", Type.BOOLEAN, VALUE, VALUE, json_at=(0, 1))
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
        plain = {group_key(item) for item in a if type(item) not in _NESTED}
        return all(any(has(x, y) for x in a) if type(y) in _NESTED else group_key(y) in plain for y in b)

    a, b = json_python(Json(piece_of(whole))), json_python(Json(piece_of(part)))
    return has(a, [b] if type(a) is list and type(b) not in _NESTED else b)


define("<@", Type.BOOLEAN, VALUE, VALUE, json_at=(0, 1))(lambda part, whole: contains(whole, part))


@define("&&", Type.BOOLEAN, ARRAY, ARRAY)
def overlap(a: Json, b: Json) -> bool:
    return not {group_key(item) for item in leaves(a) if item is not None}.isdisjoint(map(group_key, leaves(b)))


@define("jsonb_path_exists", Type.BOOLEAN, *PATH, optional=2, json_at=(0, 2))
def path_exists(*arguments: Any) -> bool | None:
    return None if (items := path_items(*arguments)) is None else bool(items)


@define("jsonb_path_match", Type.BOOLEAN, *PATH, optional=2, json_at=(0, 2))
def path_match(value: Any, path: str, variables: Json | None = None, is_silent: bool = False) -> bool | None:
    items = path_items(value, path, variables, is_silent) or []
    if len(items) == 1 and isinstance(items[0], bool | None):
        return items[0]
    if not is_silent:
        raise errors.error("22038", "single boolean result is expected")
    return None


define("@?", Type.BOOLEAN, VALUE, TEXT, json_at=(0,))(lambda value, path: path_exists(value, path, None, True))
define("@@", Type.BOOLEAN, VALUE, TEXT, json_at=(0,))(lambda value, path: path_match(value, path, None, True))
define("jsonb_path_query_array", Type.JSON, *PATH, optional=2, json_at=(0, 2))(
    lambda *arguments: arrays.array_of_values(path_items(*arguments) or ())
)
define("jsonb_path_query_first", OF_FIELD, *PATH, optional=2, json_at=(0, 2))(
    lambda *arguments: (path_items(*arguments) or [None])[0]
)


# ── building ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _json_types(arguments: Sequence[Types]) -> Types:
    return arguments[0] & OF_FIELD if arguments[0] <= OF_FIELD else OF_FIELD


@define("to_json to_jsonb", _json_types, VALUE)
def to_json(value: Any) -> Any:
    """Return a value as it is read after it was stored in a document."""
    return value if type_of(value) in OF_FIELD else value_of(piece_of(value))


@define(_both("build_array"), Type.JSON, or_null(VALUE), optional=1, repeats=True)
def build_array(*values: Any) -> Json:
    return arrays.array_of_values(values)


@define(_both("build_object"), Type.JSON, or_null(VALUE), optional=1, repeats=True)
def build_object(*values: Any) -> Json:
    if len(values) % 2:
        message = "argument list must have even number of elements"
        raise errors.error(errors.INVALID, message, hint="write a name and a value in turn: ('a', 1, 'b', 2)")
    pieces, length = {}, 0
    for name, value in zip(map(arrays.name_of, values[::2]), values[1::2], strict=True):
        pieces[name] = piece_of(value)
        length += len(name) + len(pieces[name])
        check_length(length)
    return arrays.object_of(pieces)


define("row", "record", or_null(VALUE), optional=1, repeats=True)(
    lambda *values: arrays.object_of({f"f{at}": piece_of(value) for at, value in enumerate(values, 1)})
)
define("row_to_json", Type.JSON, JSON, BOOLEAN, optional=1)(lambda row, is_pretty=False: row)
define("array_to_json", Type.JSON, ARRAY, BOOLEAN, optional=1)(lambda array, is_pretty=False: array)


@define(_both("object"), Type.JSON, ARRAY, ARRAY, optional=1)
def object_of_texts(names: Json, members: Json | None = None) -> Json:
    if members is None:
        return build_object(*map(text_of, leaves(names)))
    if arrays.size_of(names) != arrays.size_of(members):
        raise errors.error(errors.INVALID, "mismatched array dimensions")
    return build_object(*[text_of(one) for both in zip(_items(names), _items(members), strict=True) for one in both])


def _without_nulls(content: Any) -> Any:
    if type(content) is dict:
        return {name: _without_nulls(member) for name, member in content.items() if member is not None}
    return list(map(_without_nulls, content)) if type(content) is list else content


@define(_both("strip_nulls"), _json_types, VALUE, json_at=(0,))
def strip_nulls(value: Any) -> Any:
    return Json.dump(_without_nulls(json_python(value))) if json_scalars.is_nested(value) else to_json(value)


# ── changing ──────────────────────────────────────────────────────────────────────────────────────────────────────

_Edit: TypeAlias = Callable[[Any, Any, bool], None]
"""Changes the pieces of an object or array. It gets them, a name or a position, and whether this exists."""


def _changed(value: Any, path: Json, edit: _Edit) -> Json:
    """Apply ``edit`` to the object or array in which a path ends. If the path leads nowhere, nothing changes."""
    if not json_scalars.is_nested(value):
        raise errors.error(errors.INVALID, f"cannot change a path in a value of type {type_of(value).name}")
    names = list(map(text_of, _items(path)))

    def inside(json: Json, depth: int) -> Json:
        name = names[depth]
        if name is None:
            raise errors.error(errors.INVALID, f"path element at position {depth + 1} is null")
        pieces: Any
        step: Any = name
        if is_object(json):
            pieces = member_pieces(json)
            exists = name in pieces
        elif POSITION.fullmatch(name):
            pieces = item_pieces(json)
            step = int(name) + (len(pieces) if int(name) < 0 else 0)
            exists = 0 <= step < len(pieces)
            step = max(step, 0)
        else:
            message = f"path element at position {depth + 1} is not an integer: {shorten(name)}"
            raise errors.error(errors.BAD_CAST, message)
        if depth + 1 == len(names):
            edit(pieces, step, exists)
        elif exists and pieces[step][0] in "{[":
            pieces[step] = inside(Json(pieces[step]), depth + 1).text
        return arrays.object_of(pieces) if type(pieces) is dict else array_of(pieces)

    return inside(value, 0) if names else value


@define(_both("set"), Type.JSON, VALUE, ARRAY, or_null(VALUE), BOOLEAN, optional=1, json_at=(0, 2))
def with_value(value: Any, path: Json, new: Any, creates: bool = True) -> Json:
    def edit(pieces: Any, step: Any, exists: bool) -> None:
        if exists or (creates and type(pieces) is dict):
            pieces[step] = piece_of(new)
        elif creates:
            pieces.insert(step, piece_of(new))

    return _changed(value, path, edit)


@define(_both("insert"), Type.JSON, VALUE, ARRAY, or_null(VALUE), BOOLEAN, optional=1, json_at=(0, 2))
def with_inserted(value: Any, path: Json, new: Any, after: bool = False) -> Json:
    def edit(pieces: Any, step: Any, exists: bool) -> None:
        if type(pieces) is list:
            pieces.insert(step + (after and exists), piece_of(new))
        elif exists:
            raise errors.error(errors.INVALID, "cannot replace existing key", hint="use jsonb_set to replace a value")
        else:
            pieces[step] = piece_of(new)

    return _changed(value, path, edit)


@define("#-", Type.JSON, VALUE, ARRAY, json_at=(0,))
def without_path(value: Any, path: Json) -> Json:
    return _changed(value, path, lambda pieces, step, exists: pieces.pop(step) if exists else None)


# ── PostgreSQL's functions for arrays ─────────────────────────────────────────────────────────────────────────────

define("cardinality", Type.INTEGER, ARRAY)(arrays.size_of)


@define("array_upper", Type.INTEGER, ARRAY, INTEGER)
@define("array_length", Type.INTEGER, ARRAY, INTEGER, optional=1)
def array_length(array: Json, dimension: int = 1) -> int | None:
    """Return the number of items, or NULL if there are none. Further dimensions are those of the first item."""
    at = json_python(array)
    while dimension > 1 and type(at) is list and at:
        at, dimension = at[0], dimension - 1
    return len(at) or None if dimension == 1 and type(at) is list else None


def _dimensions(array: Json) -> Iterator[int]:
    at = json_python(array)
    while type(at) is list and at:
        yield len(at)
        at = at[0]


define("array_lower", Type.INTEGER, ARRAY, INTEGER)(lambda array, dimension: array_length(array, dimension) and 1)
define("array_ndims", Type.INTEGER, ARRAY)(lambda array: len([*_dimensions(array)]) or None)
define("array_dims", Type.TEXT, ARRAY)(lambda array: "".join([f"[1:{size}]" for size in _dimensions(array)]) or None)
define("array_slice", Type.JSON, ARRAY, INTEGER, INTEGER)(
    lambda array, first, last: array_of(item_pieces(array)[max(first - 1, 0) : max(last, 0)])
)
define("array_positions", "int4[]", ARRAY, or_null(VALUE))(
    lambda array, item: array_of(str(at) for at, (_, is_equal) in enumerate(_marked(array, item), 1) if is_equal)
)


@define("trim_array", Type.JSON, ARRAY, INTEGER)
def trim_array(array: Json, count: int) -> Json:
    pieces = item_pieces(array)
    if not 0 <= count <= len(pieces):
        raise errors.error(errors.INVALID, f"number of elements to trim must be between 0 and {len(pieces)}")
    return array_of(pieces[: len(pieces) - count])


@define("array_fill", Type.JSON, or_null(VALUE), ARRAY)
def array_fill(item: Any, dimensions: Json) -> Any:
    sizes = _items(dimensions) or [0]
    if len(sizes) > 6 or any(type(size) is not int or size < 0 for size in sizes):
        raise errors.error(errors.INVALID, "the dimensions must be up to 6 integers, and not negative")
    for size in reversed(sizes):
        check_length((len(piece := piece_of(item)) + 2) * size)
        item = array_of([piece] * size)
    return item


@define("array_cat", Type.JSON, or_null(ARRAY), or_null(ARRAY))
def array_cat(a: Json | None, b: Json | None) -> Any:
    return b if a is None else a if b is None else concat(a, b)


define("array_append", Type.JSON, or_null(ARRAY), or_null(VALUE))(lambda a, item: array_cat(a, build_array(item)))
define("array_prepend", Type.JSON, or_null(VALUE), or_null(ARRAY))(lambda item, a: array_cat(build_array(item), a))


def _marked(array: Json, item: Any) -> Iterator[tuple[str, bool]]:
    """Yield each piece of an array, and whether it equals ``item``. NULL equals NULL here."""
    key: Hashable = group_key(to_json(item))
    return ((piece, group_key(value_of(piece)) == key) for piece in item_pieces(array))


@define("array_remove", Type.JSON, ARRAY, or_null(VALUE))
def array_remove(array: Json, item: Any) -> Json:
    return array_of(piece for piece, is_equal in _marked(array, item) if not is_equal)


@define("array_replace", Type.JSON, ARRAY, or_null(VALUE), or_null(VALUE))
def array_replace(array: Json, old: Any, new: Any) -> Json:
    other = piece_of(new)
    return array_of(other if is_equal else piece for piece, is_equal in _marked(array, old))


@define("array_position", Type.INTEGER, ARRAY, or_null(VALUE), INTEGER, optional=1)
def array_position(array: Json, item: Any, start: int = 1) -> int | None:
    return next((at for at, (_, is_equal) in enumerate(_marked(array, item), 1) if is_equal and at >= start), None)


@define("array_to_string", Type.TEXT, ARRAY, TEXT, or_null(TEXT), optional=1)
def array_to_string(array: Json, separator: str, null: str | None = None) -> str:
    items = [null if item is None else item for item in _items(array)]
    return joined([part for item in items if item is not None for part in (separator, item)][1:])


@define("string_to_array", Type.JSON, TEXT, or_null(TEXT), or_null(TEXT), optional=1)
def string_to_array(text: str, separator: str | None, null: str | None = None) -> Json:
    return arrays.array_of_values(parts(text, separator, null))
