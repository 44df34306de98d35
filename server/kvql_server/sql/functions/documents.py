"""Define the functions and operators that read and search JSON objects and arrays.

A JSON number, text or truth value is a plain value of that type, and so is JSON's null (``json_scalars``).
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.values import Json, Type, type_of
from kvql.values.json_text import is_object
from kvql_server.sql.expressions import calls, comparands, fields, value_operators
from kvql_server.sql.expressions.code_fragments import Item
from kvql_server.sql.expressions.library import arrays, functions, json_scalars
from kvql_server.sql.expressions.library.arrays import POSITION, member_pieces, piece_of, text_of, value_of
from kvql_server.sql.expressions.library.functions import Help, Scalar, define, enter
from kvql_server.sql.expressions.library.lengths import check_length, text_length
from kvql_server.sql.expressions.library.operand_coercion import OF_FIELD, meanings
from kvql_server.sql.expressions.library.operand_types import MEMBER_TYPE, Origin, exactly
from kvql_server.sql.expressions.library.ordering import has_item, json_python
from kvql_server.sql.expressions.library.signatures import (
    BOOLEAN,
    DOCUMENT,
    INTEGER,
    JSON,
    TEXT,
    TEXTS,
    VALUE,
    Parameter,
    Signature,
    either,
)
from kvql_server.sql.expressions.postgres import conversions, jsons
from kvql_server.sql.expressions.postgres.calls import Plain

if TYPE_CHECKING:
    from kvql_server.sql.expressions.code_generator import Builder


_help: Final = partial(Help, "JSON")
JSONB_RESULT: Final = exactly(Type.JSON).with_origin(Origin.JSONB)


def define_json(function: Scalar) -> None:
    """Define a function again with ``json`` for ``jsonb`` in its name, and in its result under PostgreSQL's rules."""
    enter(replace(function, name=function.name.replace("jsonb", "json"), postgres_type="json"))


def items_in(array: Json) -> list[Any]:
    return arrays.items_of(array) or []


def to_json(value: Any) -> Any:
    """Return a value as it is read after it was stored in a document."""
    return value if type_of(value) in OF_FIELD else value_of(piece_of(value))


# ── reading ───────────────────────────────────────────────────────────────────────────────────────────────────────

define(
    "json_length",
    [Signature([JSON], Type.INTEGER, arrays.size_of)],
    _help("json_length(x)", "Counts an object's fields or an array's items.", ["json_length([5, 6, 7])"]),
)


def json_array_length(value: Json) -> int:
    if not arrays.is_array(value):
        raise errors.error(errors.INVALID, "expected an array, but got an object")
    return arrays.size_of(value)


define(
    "jsonb_array_length",
    [Signature([JSON._replace(reads_json=True)], Type.INTEGER, json_array_length)],
    _help("jsonb_array_length(array)", "Returns the number of items in the array.", ["jsonb_array_length([5, 6, 7])"]),
    aliases=["json_array_length"],
    kernel="ARRAY_SIZE",
    postgres=jsons.array_length,
)


def _telling_null(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    """Translate ``jsonb_typeof``, which alone shows the difference between JSON's null and an absent value."""
    [operand] = calls.prepared(builder, function, operands)
    item = calls.plain(builder, function, [operand])
    if operand.raw or operand.type.origin in (Origin.JSON_ITEM, Origin.JSON_NULL):
        value = builder.name("t")
        of_value = f"{builder.bind(function.call)}(present({value}))"
        item.code = f"('null' if ({value} := {operand.raw or operand.code}) is None else {of_value})"
    return item


define(
    "jsonb_typeof",
    [Signature([DOCUMENT], Type.TEXT, json_scalars.kind_of)],
    _help(
        "jsonb_typeof(x)",
        "Returns the JSON type of x, which is `object`, `array`, `string`, `number` or `boolean`. The result is "
        "the string `null` for a stored `null`, and NULL for a missing field.",
        ["jsonb_typeof([1])"],
    ),
    aliases=["json_typeof"],
    translate=_telling_null,
    kernel="JSON_TYPE",
)


def json_keys(value: Json) -> Json | None:
    """Return the names in an object, in their stored order. Return NULL for an array."""
    return arrays.array_of_values(member_pieces(value)) if is_object(value) else None


define(
    "json_keys",
    [Signature([JSON], JSONB_RESULT, json_keys)],
    _help(
        "json_keys(x)",
        "Returns the field names of an object as an array. If x is an array, the result is NULL.",
        ['json_keys({"a": 1, "b": 2})'],
    ),
    postgres_type="json",
)


def member_text(value: Any, step: str | int) -> str | None:
    return text_of(fields.present(fields.index(value, step)))


def _member_as_text(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    # read the field as ``->`` does, so that a document is decoded once, and a misspelt name gets its notice
    field = value_operators.index(builder, *calls.prepared(builder, function, operands))
    return _as_text(builder, field, operands[0])


def _as_text(builder: Builder, member: Item, document: Item) -> Item:
    show = builder.bind(json_scalars.text_function(document.type, builder.rules))
    return Item(f"{show}({member.code})", member.depth + 1, exactly(Type.TEXT))


def _text_at_path(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    if json_scalars.text_function(operands[0].type, builder.rules) is text_of:
        return calls.plain(builder, function, operands)
    of_member = functions.get("#>" if function.name == "#>>" else "jsonb_extract_path", Scalar)
    return _as_text(builder, calls.plain(builder, of_member, operands), operands[0])


define(
    "->>",
    [Signature([DOCUMENT, either(TEXT, INTEGER)], Type.TEXT, member_text)],
    translate=_member_as_text,
    postgres=jsons.arrow,
)


def _member(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    return replace(value_operators.index(builder, *calls.prepared(builder, function, operands)), type=MEMBER_TYPE)


define(
    "->",
    [
        Signature(
            [DOCUMENT, either(TEXT, INTEGER)],
            MEMBER_TYPE,
            lambda value, step: fields.present(fields.index(value, step)),
        )
    ],
    translate=_member,
    postgres=jsons.arrow,
)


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


def member_at(function: Scalar, value: Any, *path: Any) -> Any:
    """Compute ``#>`` or ``jsonb_extract_path``. Return MISSING if the member is absent."""
    if (found := function.call(value, *path)) is not None:
        return found
    if value is None or None in path:
        return fields.MISSING
    return _found(value, path if function.signatures[0].repeats else items_in(path[0]))


def _maybe_missing(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    operands = calls.prepared(builder, function, operands)
    item = calls.plain(builder, function, operands)
    arguments = builder.spread([one.code for one in operands])
    item.raw = f"{builder.bind(member_at)}({builder.bind(function)}, {arguments})"
    return item


define(
    "#>",
    [Signature([DOCUMENT, TEXTS], MEMBER_TYPE, lambda value, path: _at(value, items_in(path)))],
    translate=_maybe_missing,
    kernel="AT_PATH",
    postgres=jsons.member,
)
define(
    "#>>",
    [Signature([DOCUMENT, TEXTS], Type.TEXT, lambda value, path: text_of(_at(value, items_in(path))))],
    translate=_text_at_path,
    kernel="TEXT_AT_PATH",
)
_JSONB_EXTRACT_PATH: Final = define(
    "jsonb_extract_path",
    [Signature([DOCUMENT, either(TEXT, INTEGER)], MEMBER_TYPE, lambda value, *path: _at(value, path), repeats=True)],
    _help(
        "jsonb_extract_path(x, name, …)",
        "Returns the value at a path, given as one argument per step.",
        ["jsonb_extract_path({\"a\": {\"b\": 5}}, 'a', 'b')"],
    ),
    translate=_maybe_missing,
    kernel="AT_PATH",
    postgres=jsons.member,
)
define_json(_JSONB_EXTRACT_PATH)
define(
    "jsonb_extract_path_text",
    [
        Signature(
            [DOCUMENT, either(TEXT, INTEGER)], Type.TEXT, lambda value, *path: text_of(_at(value, path)), repeats=True
        )
    ],
    _help(
        "jsonb_extract_path_text(x, name, …)",
        "Works like `jsonb_extract_path`, but returns the value as a string.",
        ["jsonb_extract_path_text({\"a\": {\"b\": 5}}, 'a', 'b')"],
    ),
    aliases=["json_extract_path_text"],
    translate=_text_at_path,
    kernel="TEXT_AT_PATH",
)

_TOKEN: Final = re.compile(r'"(?:[^"\\]|\\.|(?!))*+"|\[\]|\{\}|[][{}]|, ?')


def pretty(value: Any, *, opens_empty: bool = False) -> str:
    text = piece_of(value)
    depth, length = 0, text_length(text)

    def laid_out(token: re.Match[str]) -> str:
        nonlocal depth, length
        sign = token[0].rstrip()
        if opens_empty and sign in ("[]", "{}"):
            length += 4 * depth + 1
            check_length(length)
            return f"{sign[0]}\n{'    ' * depth}{sign[1]}"
        if len(sign) > 1:
            return sign
        depth += (sign in "[{") - (sign in "]}")
        length += 4 * depth + 1
        check_length(length)
        line = "\n" + "    " * depth
        return line + sign if sign in "]}" else sign + line

    return _TOKEN.sub(laid_out, text)


def _pretty_jsonb(builder: Builder, name: str, operands: list[Item], plain: Plain) -> Item:
    document = jsons.normal(builder, jsons.literal(builder, operands[0]))
    return conversions.computed(builder, partial(pretty, opens_empty=True), conversions.TEXT, document)


define(
    "jsonb_pretty",
    [Signature([DOCUMENT], Type.TEXT, pretty)],
    _help(
        "jsonb_pretty(x)",
        "Formats JSON as indented text, with one line for each field and item.",
        ["split_part(jsonb_pretty({\"a\": 1}), e'\\n', 2)"],
    ),
    growth=math.inf,
    postgres=_pretty_jsonb,
)


# ── searching ─────────────────────────────────────────────────────────────────────────────────────────────────────


def json_contains(value: Json, item: Any) -> bool:
    """Return whether an array has this item, or an object a member of this name."""
    return any(has_item(value, one) for one in meanings([item]))


def _with_item(builder: Builder, function: Scalar, operands: list[Item]) -> Item:
    document = operands[0]
    item = comparands.item_of(builder, operands[1])
    if builder.checks_mistakes and item.is_given and item.known is not None and not document.is_constant:
        from kvql_server.sql.functions import mysql_containment

        document = mysql_containment.watch(builder, document, item)
    return calls.plain(builder, function, [document, item])


define(
    "json_contains",
    [Signature([JSON, VALUE], Type.BOOLEAN, json_contains)],
    _help(
        "json_contains(x, y)",
        "Returns true if x is an array that contains y, or an object with a field named y.",
        ['json_contains(["new", "red"], \'new\')'],
    ),
    translate=_with_item,
)


def _names(value: Any) -> set[str]:
    """Return the names of an object, the texts among the items of an array, or a text itself."""
    return {name for name in (json_python(value) if json_scalars.is_nested(value) else [value]) if type(name) is str}


def _are_in(value: Any, names: Json) -> Iterator[bool]:
    return map(_names(value).__contains__, [text_of(name) for name in arrays.leaves(names) if name is not None])


define(
    "jsonb_exists",
    [Signature([DOCUMENT, TEXT], Type.BOOLEAN, lambda value, name: name in _names(value))],
    _help(
        "jsonb_exists(x, name)",
        "Returns true if the string `name` is a field of the object x, or an item of the array x.",
        ["jsonb_exists({\"a\": null}, 'a')"],
    ),
    aliases=["?"],
)
define(
    "jsonb_exists_any",
    [Signature([DOCUMENT, TEXTS], Type.BOOLEAN, lambda value, names: any(_are_in(value, names)))],
    _help(
        "jsonb_exists_any(x, names)",
        "Returns true if `jsonb_exists` is true for at least one name in an array.",
        ['jsonb_exists_any(["new", "red"], ["new", "big"])'],
    ),
    aliases=["?|"],
)
define(
    "jsonb_exists_all",
    [Signature([DOCUMENT, TEXTS], Type.BOOLEAN, lambda value, names: all(_are_in(value, names)))],
    _help(
        "jsonb_exists_all(x, names)",
        "Returns true if `jsonb_exists` is true for every name in an array.",
        ['jsonb_exists_all(["new", "red"], ["new", "big"])'],
    ),
    aliases=["?&"],
)

# ── JSON paths ────────────────────────────────────────────────────────────────────────────────────────────────────

PATH: Final = (DOCUMENT, TEXT, Parameter("jsonb", {Type.JSON: None, Type.TEXT: Json.parse}, reads_json=True), BOOLEAN)
"""The parameters of the functions for JSON paths."""
PATH_NAMES: Final = {"target": None, "path": None, "vars": Json("{}"), "silent": False}


def path_items(value: Any, path: str, variables: Json | None = None, is_silent: bool = False) -> list[Any] | None:
    from kvql_server.sql.functions.jsonpath import found  # it is large, and few statements need it

    if variables is not None and not json_scalars.is_nested(variables):
        raise errors.error(errors.INVALID, '"vars" argument is not an object')
    return found(value, path, variables, is_silent)


def path_exists(*arguments: Any) -> bool | None:
    return None if (items := path_items(*arguments)) is None else bool(items)


define(
    "jsonb_path_exists",
    [Signature(PATH, Type.BOOLEAN, path_exists, optional=2)],
    _help(
        "jsonb_path_exists(json, path [, vars, silent])",
        "Returns true if a [JSON path](#json) matches anything.",
        ["jsonb_path_exists([1, 5], '$[*] ? (@ > 2)')"],
    ),
    is_slow=True,
    named_parameters=PATH_NAMES,
)


def path_match(value: Any, path: str, variables: Json | None = None, is_silent: bool = False) -> bool | None:
    items = path_items(value, path, variables, is_silent) or []
    if len(items) == 1 and isinstance(items[0], bool | None):
        return items[0]
    if not is_silent:
        raise errors.error("22038", "single boolean result is expected")
    return None


define(
    "jsonb_path_match",
    [Signature(PATH, Type.BOOLEAN, path_match, optional=2)],
    _help(
        "jsonb_path_match(json, path [, vars, silent])",
        "Evaluates a condition that is written as a [JSON path](#json).",
        ["jsonb_path_match([1, 5], '$[0] > 2')"],
    ),
    is_slow=True,
    named_parameters=PATH_NAMES,
)
define(
    "@?",
    [Signature([DOCUMENT, TEXT], Type.BOOLEAN, lambda value, path: path_exists(value, path, None, True))],
    is_slow=True,
)
define(
    "@@",
    [Signature([DOCUMENT, TEXT], Type.BOOLEAN, lambda value, path: path_match(value, path, None, True))],
    is_slow=True,
)
define(
    "jsonb_path_query_array",
    [
        Signature(
            PATH, JSONB_RESULT, lambda *arguments: arrays.array_of_values(path_items(*arguments) or ()), optional=2
        )
    ],
    _help(
        "jsonb_path_query_array(json, path [, vars, silent])",
        "Returns an array of all the values that a [JSON path](#json) matches.",
        ["jsonb_path_query_array([1, 5], '$[*] ? (@ > 2)')"],
    ),
    postgres=jsons.items_of_path,
    is_slow=True,
    named_parameters=PATH_NAMES,
)
define(
    "jsonb_path_query_first",
    [Signature(PATH, MEMBER_TYPE, lambda *arguments: (path_items(*arguments) or [None])[0], optional=2)],
    _help(
        "jsonb_path_query_first(json, path [, vars, silent])",
        "Returns the first value that a [JSON path](#json) matches.",
        ["jsonb_path_query_first([1, 5], '$[*] ? (@ > 2)')"],
    ),
    is_slow=True,
    named_parameters=PATH_NAMES,
    postgres=jsons.first_of_path,
)
