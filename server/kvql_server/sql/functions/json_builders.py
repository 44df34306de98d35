"""Define the functions that build and change JSON objects and arrays."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias

from kvql import errors
from kvql.values import Json, Type, type_of
from kvql.values.json_text import is_object
from kvql.values.sql_types import SQL_TYPES
from kvql.values.texts import shorten
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import arrays, json_scalars
from kvql_server.sql.expressions.library.arrays import (
    POSITION,
    array_of,
    item_pieces,
    leaves,
    member_pieces,
    piece_of,
    text_of,
)
from kvql_server.sql.expressions.library.functions import Help, define
from kvql_server.sql.expressions.library.json_scalars import contains_json
from kvql_server.sql.expressions.library.lengths import check_length, limit_for, text_length
from kvql_server.sql.expressions.library.operand_coercion import OF_FIELD
from kvql_server.sql.expressions.library.operand_types import FIELD_TYPE, OperandType, Origin
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.sql.expressions.library.signatures import (
    ARRAY,
    BOOLEAN,
    DOCUMENT,
    JSON,
    TEXT,
    TEXTS,
    VALUE,
    Signature,
    or_null,
)
from kvql_server.sql.expressions.postgres.calls import Plain
from kvql_server.sql.expressions.postgres.conversions import (
    JSONB,
    as_text,
    computed,
    for_json,
    is_quoted,
    marked,
    sql_of,
)
from kvql_server.sql.expressions.postgres.jsons import as_item
from kvql_server.sql.functions.documents import JSONB_RESULT, define_json, items_in, to_json

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


_help: Final = partial(Help, "JSON")

# ── building ──────────────────────────────────────────────────────────────────────────────────────────────────────


def _json_types(arguments: Sequence[OperandType]) -> OperandType:
    stored = arguments[0].stored
    return OperandType(stored) if stored <= OF_FIELD else FIELD_TYPE


def _of_json(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    return plain([for_json(builder, item) for item in operands])


def _as_json(arguments: Sequence[OperandType]) -> OperandType:
    return _json_types(arguments).with_origin(Origin.AS_JSON)


_TO_JSONB: Final = define(
    "to_jsonb",
    [Signature([VALUE], _as_json, to_json)],
    _help(
        "to_jsonb(x)",
        "Converts a value to JSON. Times, intervals and bytes become strings. A string such as `'5'` remains a string.",
        ["jsonb_set({}, '{zip}', to_jsonb('89073'))"],
    ),
    takes_source=True,
    postgres=_of_json,
)
define_json(_TO_JSONB)


def build_array(*values: Any) -> Json:
    return arrays.array_of_values(values)


_JSONB_BUILD_ARRAY: Final = define(
    "jsonb_build_array",
    [Signature([or_null(VALUE)], JSONB_RESULT, build_array, optional=1, repeats=True)],
    _help(
        "jsonb_build_array(x, …)",
        "Builds an array from the arguments. NULL becomes `null`.",
        ["jsonb_build_array(1, 'a', NULL)"],
    ),
    growth=2,
    postgres=_of_json,
)
define_json(_JSONB_BUILD_ARRAY)


def build_object(*values: Any) -> Json:
    if len(values) % 2:
        message = "argument list must have even number of elements"
        raise errors.error(errors.INVALID, message, hint="pass alternating keys and values, as in ('a', 1, 'b', 2)")
    pieces, length = {}, 0
    for name, value in zip(map(arrays.name_of, values[::2]), values[1::2], strict=True):
        pieces[name] = piece_of(value)
        length += len(name) + len(pieces[name])
        check_length(length)
    return arrays.object_of(pieces)


def _of_members(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Translate ``jsonb_build_object``. A float that is a name is spelt as in a cast to a text."""
    operands = [*operands]
    operands[::2] = [as_text(builder, item) if item.types == {Type.FLOAT} else item for item in operands[::2]]
    return _of_json(builder, name, operands, plain)


_JSONB_BUILD_OBJECT: Final = define(
    "jsonb_build_object",
    [Signature([or_null(VALUE)], JSONB_RESULT, build_object, optional=1, repeats=True)],
    _help(
        "jsonb_build_object(name, x, …)",
        "Builds an object from alternating names and values. NULL becomes `null`.",
        ["jsonb_build_object('name', 'Ann', 'age', 30 + 1)"],
    ),
    growth=2,
    takes_source=True,
    postgres=_of_members,
)
define_json(_JSONB_BUILD_OBJECT)


def _as_field(builder: Builder, item: Item) -> Item:
    if contains_json(sql_of(item)):
        return as_item(builder, item)
    # a char(n) is padded only when the row is written
    return (item.padded or item) if sql_of(item).name in ("bpchar", "record") else for_json(builder, item)


def _row(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    record = SQL_TYPES["record"]._replace(fields=tuple(map(sql_of, operands)))
    fields = [_as_field(builder, item) for item in operands]
    builder.is_special |= contains_json(record)  # vectors would convert a constant's null a second time
    return marked(plain(fields), record)


define(
    "row",
    [
        Signature(
            [or_null(VALUE)],
            "record",
            lambda *values: arrays.object_of({f"f{at}": piece_of(value) for at, value in enumerate(values, 1)}),
            optional=1,
            repeats=True,
        )
    ],
    _help("ROW(x, …)", "Builds an object whose fields are named `f1`, `f2` and so on.", ["ROW(1, 'a')"]),
    growth=2,
    postgres=_row,
)
define(
    "row_to_json",
    [Signature([JSON, BOOLEAN], Type.JSON, lambda row, is_pretty=False: row, optional=1)],
    _help(
        "row_to_json(row)",
        "Converts a row to a JSON object. To convert the rows of a table, use `SELECT row_to_json(o) FROM orders o`.",
        ["row_to_json(ROW(1, 'a'))"],
    ),
    postgres_type="json",
    takes_source=True,
    postgres=_of_json,
)
define(
    "array_to_json",
    [Signature([ARRAY, BOOLEAN], Type.JSON, lambda array, is_pretty=False: array, optional=1)],
    _help("array_to_json(array)", "Converts an array to JSON.", ["array_to_json([1, 2])"]),
    postgres_type="json",
    takes_source=True,
    postgres=_of_json,
)


def _wrong_dimensions(message: str) -> errors.Error:
    return errors.error(errors.INVALID, message).about(specific_sqlstate="2202E")


def object_of_texts(names: Json, members: Json | None = None) -> Json:
    if members is None:
        texts = leaves(names)
        is_table = len(texts) != arrays.size_of(names)
        if len(texts) % 2 or (is_table and len(texts) != 2 * arrays.size_of(names)):
            raise _wrong_dimensions("array must have even number of elements, or two columns")
        return build_object(*map(text_of, texts))
    if arrays.size_of(names) != arrays.size_of(members):
        raise _wrong_dimensions("mismatched array dimensions")
    return build_object(
        *[text_of(one) for both in zip(items_in(names), items_in(members), strict=True) for one in both]
    )


def _one_dimension(value: Json | str) -> Json | str:
    array = arrays.array_in(value)
    if array is not None and any(map(arrays.is_array, items_in(array))):
        raise _wrong_dimensions("wrong number of array subscripts")
    return value


def _of_texts(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """Translate ``jsonb_object``. In an array of SQL, an inner array is a dimension, and not a name or a value."""
    if len(operands) == 1:
        return plain(operands)
    checked = []
    for item in operands:
        sql = sql_of(item)
        is_sql_array = is_quoted(item) or (sql.element is not None and not contains_json(sql))
        checked.append(computed(builder, _one_dimension, sql, item) if is_sql_array else item)
    return plain(checked)


_JSONB_OBJECT: Final = define(
    "jsonb_object",
    [Signature([TEXTS, TEXTS], JSONB_RESULT, object_of_texts, optional=1)],
    _help(
        "jsonb_object(names [, texts])",
        "Builds an object from an array of field names and an array of text values, or from one array of "
        "alternating names and values.",
        ["jsonb_object('{a,1}')"],
    ),
    growth=2,
    postgres=_of_texts,
)
define_json(_JSONB_OBJECT)


def _without_nulls(content: Any) -> Any:
    if type(content) is dict:
        return {name: _without_nulls(member) for name, member in content.items() if member is not None}
    return list(map(_without_nulls, content)) if type(content) is list else content


def strip_nulls(value: Any) -> Any:
    return Json.dump(_without_nulls(json_python(value))) if json_scalars.is_nested(value) else to_json(value)


def _giving_jsonb(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    return marked(plain(operands), JSONB)


def _same_json(arguments: Sequence[OperandType]) -> OperandType:
    result = _json_types(arguments)
    return JSONB_RESULT if result.only is Type.JSON else result


_JSONB_STRIP_NULLS: Final = define(
    "jsonb_strip_nulls",
    [Signature([DOCUMENT], _same_json, strip_nulls)],
    _help(
        "jsonb_strip_nulls(x)",
        "Removes the fields that are `null`, at every depth.",
        ['jsonb_strip_nulls({"a": null, "b": [null]})'],
    ),
    postgres=_giving_jsonb,
)
define_json(_JSONB_STRIP_NULLS)


# ── changing ──────────────────────────────────────────────────────────────────────────────────────────────────────

_Edit: TypeAlias = Callable[[Any, Any, bool], None]
"""Changes the pieces of an object or array. It gets them, a name or a position, and whether this exists."""


def _changed(value: Any, path: Json, edit: _Edit) -> Json:
    """Apply ``edit`` to the object or array in which a path ends. If the path leads nowhere, nothing changes."""
    if not json_scalars.is_nested(value):
        raise errors.error(errors.INVALID, f"cannot change a path in a value of type {type_of(value).name}")
    _one_dimension(path)
    names = list(map(text_of, items_in(path)))
    bytes_max = limit_for(text_length(value.text))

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
        return arrays.object_of(pieces, bytes_max) if type(pieces) is dict else array_of(pieces, bytes_max)

    return inside(value, 0) if names else value


def with_value(value: Any, path: Json, new: Any, creates: bool = True) -> Json:
    def edit(pieces: Any, step: Any, exists: bool) -> None:
        if exists or (creates and type(pieces) is dict):
            pieces[step] = piece_of(new)
        elif creates:
            pieces.insert(step, piece_of(new))

    return _changed(value, path, edit)


def _changed_json(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    """A new value that is NULL gives NULL."""
    new = operands[2]
    if new.is_constant and new.kind is not type(None):
        return plain(operands)
    return computed(builder, lambda result, _: result, JSONB, plain(operands), new)


_JSONB_SET: Final = define(
    "jsonb_set",
    [Signature([DOCUMENT, TEXTS, or_null(DOCUMENT), BOOLEAN], JSONB_RESULT, with_value, optional=1)],
    _help(
        "jsonb_set(x, path, new [, create])",
        "Replaces the value at a path. A missing field is added unless `create` is FALSE, but missing parent "
        "objects are never added. If `new` is a string constant, it is parsed as JSON, so `'5'` becomes a number."
        " If `new` is NULL, it is stored as JSON `null`, except on the PostgreSQL port, where the whole result is"
        " NULL.",
        ['jsonb_set({"a": {"b": 1}}, \'{a,b}\', \'"new"\')', 'jsonb_set({"a": [1]}, ["a", 0], 2 + 3)'],
    ),
    growth=2,
    named_parameters=dict.fromkeys(("jsonb_in", "path", "replacement", "create_if_missing")),
    postgres=_changed_json,
)
define_json(_JSONB_SET)


def with_value_lax(value: Any, path: Json, new: Any, creates: bool = True, treatment: str = "use_json_null") -> Any:
    if new is not None or treatment == "use_json_null":
        return with_value(value, path, new, creates)
    if treatment == "delete_key":
        return without_path(value, path)
    if treatment == "return_target":
        return value
    if treatment == "raise_exception":
        raise errors.error("22004", "JSON value must not be null")
    message = 'null_value_treatment must be "delete_key", "return_target", "use_json_null", or "raise_exception"'
    raise errors.error(errors.INVALID, message)


define(
    "jsonb_set_lax",
    [Signature([DOCUMENT, TEXTS, or_null(DOCUMENT), BOOLEAN, TEXT], JSONB_RESULT, with_value_lax, optional=2)],
    _help(
        "jsonb_set_lax(x, path, new [, create [, treatment]])",
        "Works like `jsonb_set`, but lets you choose what happens if `new` is NULL. `treatment` can be "
        "`'use_json_null'` (the default), `'delete_key'`, `'return_target'` (return x unchanged) or "
        "`'raise_exception'`.",
        ["jsonb_set_lax({\"a\": 1, \"b\": 2}, '{a}', NULL, true, 'delete_key')"],
    ),
    growth=2,
    named_parameters={
        **dict.fromkeys(("jsonb_in", "path", "replacement")),
        "create_if_missing": True,
        "null_value_treatment": "use_json_null",
    },
)


def with_inserted(value: Any, path: Json, new: Any, after: bool = False) -> Json:
    def edit(pieces: Any, step: Any, exists: bool) -> None:
        if type(pieces) is list:
            pieces.insert(step + (after and exists), piece_of(new))
        elif exists:
            raise errors.error(errors.INVALID, "cannot replace existing key", hint="use jsonb_set to replace a value")
        else:
            pieces[step] = piece_of(new)

    return _changed(value, path, edit)


_JSONB_INSERT: Final = define(
    "jsonb_insert",
    [Signature([DOCUMENT, TEXTS, or_null(DOCUMENT), BOOLEAN], JSONB_RESULT, with_inserted, optional=1)],
    _help(
        "jsonb_insert(x, path, new [, after])",
        "Inserts `new` into an array before the item at the path, or after that item if `after` is TRUE. If the "
        "path points into an object, the function adds a field, and fails if the field already exists.",
        ["jsonb_insert({\"a\": [1, 3]}, '{a,1}', 2)"],
    ),
    growth=2,
    named_parameters=dict.fromkeys(("jsonb_in", "path", "replacement", "insert_after")),
    postgres=_changed_json,
)
define_json(_JSONB_INSERT)


def without_path(value: Any, path: Json) -> Json:
    return _changed(value, path, lambda pieces, step, exists: pieces.pop(step) if exists else None)


define("#-", [Signature([DOCUMENT, TEXTS], JSONB_RESULT, without_path)])


def json_patch(target: Any, patch: Any) -> Any:
    """Apply a merge patch (RFC 7396, section 2)."""
    if type(patch) is not Json:
        return to_json(patch)
    return Json(_patched(piece_of(target), patch.text))


def _patched(target: str, patch: str) -> str:
    if patch[0] != "{":
        return patch
    members = member_pieces(Json(target)) if target[0] == "{" else {}
    for name, piece in member_pieces(Json(patch)).items():
        if piece == "null":
            members.pop(name, None)
        else:
            members[name] = _patched(members.get(name, "null"), piece)
    return arrays.object_of(members).text


define(
    "json_patch",
    [Signature([or_null(DOCUMENT), DOCUMENT], lambda arguments: _same_json(arguments[1:]), json_patch)],
    _help(
        "json_patch(x, patch)",
        "Recursively merges the object `patch` into x, as defined by RFC 7396. A `null` in the patch removes that"
        " field. Arrays are replaced rather than merged. If x is missing or isn't an object, it is treated as "
        "`{}`.",
        ['json_patch({"a": {"b": 1, "c": 2}}, {"a": {"b": null, "d": 3}})'],
    ),
    postgres=_giving_jsonb,
)
