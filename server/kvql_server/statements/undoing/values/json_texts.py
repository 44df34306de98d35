"""Read and edit a JSON object that is stored as a string, as most Redis clients store their records.

An application may compare or hash such a string, so an edit keeps everything else as it is: the white space, the order
of the fields, and the spelling of escapes and numbers::

    current   {"plan":"none",  "visits":1e1}
    target    {"plan": "pro", "visits": 1e1}
    result    {"plan":"pro",  "visits":1e1}
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec

from kvql.errors import Error
from kvql.values import Json
from kvql_server.engines.base import Pause
from kvql_server.statements.undoing.values import cells

_OBJECT_START: Final = re.compile(r"[ \t\n\r]*\{")
_PUNCTUATION: Final = re.compile(r"[ \t\n\r]*[,:]?[ \t\n\r]*")
_skip_value: Final = json.JSONDecoder(parse_int=str, parse_float=str).raw_decode


class _Field(NamedTuple):
    """One field of an object. Joining ``separator``, ``label`` and ``value`` gives its original text."""

    name: str
    separator: str
    """The comma and white space before the field."""
    label: str
    """The quoted name, with the colon and white space after it."""
    value: str


def text_of(part: Any) -> str | None:
    """Return the string that a whole value or a cell holds, or None if it holds something else."""
    if type(part) is msgspec.Raw and bytes(part).startswith(b'"'):
        return msgspec.json.decode(part, type=str)
    return part if type(part) is str else None


def object_in(part: Any) -> msgspec.Raw | None:
    """Return the object in a string, with the spelling of a stored document. Return None for any other part."""
    text = text_of(part)
    if text is None or not _OBJECT_START.match(text):
        return None
    try:
        return msgspec.Raw(Json.parse(text).text.encode())
    except Error:
        return None


async def edited(current: Any, target: msgspec.Raw, earlier: Sequence[Any], turn: Pause) -> Any:
    """Return the part ``current``, edited so that it holds the object ``target``.

    Restored fields take their spelling from the ``earlier`` parts. All parts must be strings that hold objects.
    """
    text = await _edited(text_of(current) or "", target, [text_of(part) or "" for part in earlier], turn)
    if type(current) is str:
        return text
    return _normalized(json.dumps(text))


async def _edited(text: str, target: Any, earlier: list[str], turn: Pause) -> str:
    if _normalized(text) == target:
        return text
    if not (cells.is_object(target) and _OBJECT_START.match(text)):
        return _spelling(target, earlier)
    wanted = cells.members(target)
    start, fields, end = await _split(text, turn)
    models = [(await _split(one, turn))[1] for one in earlier if _OBJECT_START.match(one)]
    spellings: dict[str, list[_Field]] = {}
    for field in [field for model in models for field in model]:
        spellings.setdefault(field.name, []).append(field)
    # a restored field goes after the field that precedes it in the target
    present = {field.name for field in fields}
    restored_after: dict[str | None, list[_Field]] = {}
    previous = None
    for name in wanted:
        if name in present:
            previous = name
        else:
            model = spellings.get(name, [_Field(name, "", f"{json.dumps(name)}: ", "")])[0]
            restored_after.setdefault(previous, []).append(model._replace(separator=""))
    kept = restored_after.pop(None, [])
    for field in fields:
        if field.name in wanted:
            kept += [field, *restored_after.pop(field.name, [])]
    first_separator = next((some[0].separator for some in (fields, *models) if some), "")
    usual_separator = next((some[1].separator for some in (fields, *models) if len(some) > 1), ", ")
    pieces: list[str] = []
    for field in kept:
        await turn()
        if not pieces:
            separator = first_separator
        else:
            separator = field.separator if "," in field.separator else usual_separator
        values = [one.value for one in spellings.get(field.name, ())]
        if field.name in present:
            value = await _edited(field.value, wanted[field.name], values, turn)
        else:
            value = _spelling(wanted[field.name], values)
        pieces.append(separator + field.label + value)
    return start + "".join(pieces) + end


def _spelling(target: Any, earlier: list[str]) -> str:
    """Return the first of the ``earlier`` texts that means ``target``, or else the target's own text."""
    return next((text for text in earlier if _normalized(text) == target), bytes(target).decode())


async def _split(text: str, turn: Pause) -> tuple[str, list[_Field], str]:
    """Return the text before the fields of a valid object, its fields, and the text after them."""
    first = position = text.index("{") + 1
    fields = []
    while text[name_at := _after_punctuation(text, position)] != "}":
        await turn()
        name, name_end = _skip_value(text, name_at)
        value_at = _after_punctuation(text, name_end)
        _, value_end = _skip_value(text, value_at)
        fields.append(_Field(name, text[position:name_at], text[name_at:value_at], text[value_at:value_end]))
        position = value_end
    return text[:first], fields, text[position:]


def _after_punctuation(text: str, position: int) -> int:
    match = _PUNCTUATION.match(text, position)
    assert match is not None
    return match.end()


def _normalized(text: str) -> msgspec.Raw:
    """Return any valid JSON value with the spelling that it would have in a stored document."""
    return msgspec.Raw(Json.parse(f"[{text}]").text[1:-1].encode())
