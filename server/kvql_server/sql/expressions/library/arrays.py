"""Take JSON arrays and objects apart, and put them together.

A *piece* is the JSON text of one item or member. Pieces are cut out of the stored text and joined again without being
decoded. This is faster, and their numbers keep their digits.
"""

from __future__ import annotations

import re
import string
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache, partial
from typing import Any, Final

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.support.patterns import lazy_pattern
from kvql.values import NESTING_MAX, Json, as_json, bare_value, display
from kvql.values.json_text import is_json_null
from kvql_server.sql.expressions.fields import kvql
from kvql_server.sql.expressions.library.lengths import TEXT_BYTES_MAX, check_length, text_length
from kvql_server.sql.expressions.library.ordering import json_python

_ITEMS: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode
_MEMBERS: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_KEPT_LENGTH: Final = 1_000
"""The maximum length of a text whose meaning as JSON is cached. A constant is read again for each row."""
_LITERAL_PART: Final = lazy_pattern(r'"((?:[^"\\]|\\.|(?!))*+)"|((?:[^{},"\\]|\\.|(?!))++)|(.)', re.DOTALL)
_ESCAPED: Final = lazy_pattern(r"\\(.)", re.DOTALL)
_TEXT: Final = lazy_pattern(r'"(?:[^"\\]|\\.|(?!))*+"')
EMPTY: Final = Json("[]")
POSITION: Final = re.compile(r"\s*[+-]?[0-9]{1,18}")
"""A step of a path that can mean an item of an array."""


def is_array(value: Any) -> bool:
    return type(value) is Json and value.text[0] == "["


# ── taking apart ──────────────────────────────────────────────────────────────────────────────────────────────────


def size_of(value: Json) -> int:
    """Return the number of items of an array, or of members of an object."""
    return len(_ITEMS(value.text) if is_array(value) else _MEMBERS(value.text))


def item_pieces(array: Json) -> list[str]:
    return [str(raw, "utf-8") for raw in _ITEMS(array.text)]


def member_names(value: Json) -> Iterable[str]:
    return _MEMBERS(value.text).keys()


def member_pieces(value: Json) -> dict[str, str]:
    return {name: str(raw, "utf-8") for name, raw in _MEMBERS(value.text).items()}


def value_of(piece: str) -> Any:
    """Return the value that a piece stands for."""
    first = piece[0]
    if first in "{[":
        return Json(piece)
    return piece[1:-1] if first == '"' and "\\" not in piece else kvql(json_python(Json(piece)))


def text_of(value: Any) -> str | None:
    """Return a value as ``->>`` gives it."""
    if value is None or type(value) is str:
        return value
    return None if is_json_null(value) else display(value)


def items_of(value: Any) -> list[Any] | None:
    """Return the items of a JSON array, or of a text such as ``'["a", "b"]'`` or ``'{a,b}'``. Return None for every
    other value."""
    array = array_in(value)
    if array is None:
        return None
    text = array.text
    if "{" not in text and text.find("[", 1) < 0:
        return list(map(kvql, json_python(array)))
    return list(map(value_of, item_pieces(array)))


def array_in(value: Any) -> Json | None:
    """Return the array that a value is, or that a text spells. Return None if there is no such array. An empty object
    counts as an empty array, because both are written ``'{}'``."""
    if type(value) is str:
        value = _kept_array(value) if len(value) <= _KEPT_LENGTH else _array(value)
    return value if is_array(value) else EMPTY if type(value) is Json and value.text == "{}" else None


def texts_in(text: str, *, trims_unicode_spaces: bool = False) -> Json | None:
    """Return the array that a text such as ``'{1,a}'`` spells, with all items as texts. Return None for other texts."""
    if text.lstrip()[:1] != "{":
        return None
    translate = partial(_json_part, read=str, trims_unicode_spaces=trims_unicode_spaces)
    return json_in(_LITERAL_PART.sub(translate, text))


def has_only_texts(array: Json) -> bool:
    """Return whether an array has texts, and no other items but ``null`` and arrays of texts."""
    bare = _TEXT.sub("", array.text)
    return bare != array.text and not bare.replace("null", "").strip("[], \t\r\n")


def json_in(value: Any) -> Json | None:
    """Return the object or array that a value is, or that a text spells in JSON. Otherwise return None."""
    if type(value) is str and value.lstrip()[:1] in ("{", "["):
        try:
            return Json.parse(value)
        except Error:
            return None
    return value if type(value) is Json else None


def _array(text: str) -> Json | None:
    return json_in(_LITERAL_PART.sub(_json_part, text) if text.lstrip()[:1] == "{" else text)


_kept_array: Final = lru_cache(maxsize=256)(_array)


def _is_whole_item(part: re.Match[str]) -> bool:
    """Return whether a part fills the place of an item, as opposed to lying beside a quoted item or an array."""
    return part.string.endswith(("{", ","), 0, part.start()) and part.string.startswith(("}", ","), part.end())


def _json_part(part: re.Match[str], read: Callable[[str], Any] = bare_value, trims_unicode_spaces: bool = False) -> str:
    """Translate a part of PostgreSQL's array literal to JSON. An item without quotes has the type that it has in
    ``PUT``: ``{1,a}`` contains a number and a text."""
    quoted, bare, sign = part.groups()
    if quoted is not None:
        return as_json(_ESCAPED.sub(r"\1", quoted))
    if bare is None:
        return {"{": "[", "}": "]", ",": ","}.get(sign, "?")
    if bare.isspace() and not _is_whole_item(part):
        return ""
    # as in PostgreSQL, non-ASCII spaces normally belong to the item
    word = bare.strip(None if trims_unicode_spaces else string.whitespace)
    if word.upper() in ("", "NULL"):
        return word.lower()
    return as_json(read(_ESCAPED.sub(r"\1", word)))


# ── putting together ──────────────────────────────────────────────────────────────────────────────────────────────


def piece_of(value: Any) -> str:
    """Return the JSON text of any value. Values of types that JSON does not have become texts."""
    return as_json(display(value) if type(value) is bytes else value)


def name_of(value: Any) -> str:
    """Return a value as the name of a member. Raise error 22023 for NULL, objects and arrays."""
    if value is None or type(value) is Json:
        kind = "NULL" if value is None else "an object or array"
        raise errors.error(errors.INVALID, f"a JSON object key must not be {kind}")
    return display(value)


def array_of(pieces: Iterable[str], bytes_max: int = TEXT_BYTES_MAX) -> Json:
    """Join pieces to an array. Raise error 53400 if it is too long, and 54001 if it is nested too deeply."""
    return _enclosed("[", pieces, "]", bytes_max)


def object_of(pieces: Mapping[str, str], bytes_max: int = TEXT_BYTES_MAX) -> Json:
    return _enclosed("{", (f"{as_json(name)}: {piece}" for name, piece in pieces.items()), "}", bytes_max)


def array_of_values(values: Iterable[Any]) -> Json:
    return array_of(map(piece_of, values))


def array_of_integers(numbers: Iterable[int]) -> Json:
    """Do what ``array_of_values`` does, several times faster."""
    text = f"[{', '.join(map(str, numbers))}]"
    check_length(len(text))
    return Json(text)


def listed(value: Any) -> Json | None:
    """Put a number, a text or a truth value into an array. Return objects, arrays and NULL unchanged."""
    return value if value is None or type(value) is Json else array_of_values([value])


def _enclosed(start: str, pieces: Iterable[str], end: str, bytes_max: int) -> Json:
    kept: list[str] = []
    length = 0
    for piece in pieces:
        length += text_length(piece) + 2
        check_length(length, bytes_max)
        kept.append(piece)
    text = f"{start}{', '.join(kept)}{end}"
    is_flat = all(len(piece) < NESTING_MAX or piece.count("[") + piece.count("{") < NESTING_MAX for piece in kept)
    return Json(text) if is_flat else Json.parse(text)


def leaves(array: Json) -> list[Any]:
    """Return the items of all dimensions."""
    return [one for item in items_of(array) or [] for one in (leaves(item) if is_array(item) else [item])]
