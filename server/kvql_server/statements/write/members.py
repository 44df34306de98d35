"""Set members in many JSON objects at once. Outside arrays, the other members are neither decoded nor encoded."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from decimal import Decimal
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

import msgspec

from kvql.errors import Error
from kvql.values import Json
from kvql_server.sql.expressions.fields import plain
from kvql_server.sql.expressions.library.glue import Glued
from kvql_server.sql.planning.targets import Path

if TYPE_CHECKING:
    from kvql_server.sql.expressions.wildcards import Changes

_SIMPLE: Final = frozenset({int, str, bool, type(None), Decimal})
_REWRITTEN: Final = re.compile(rb"\\[u/]|\d[eE][-+]?\d+[],}]|-0[],}]|\.0{6}")
_SUSPECT: Final = re.compile(rb"e(?<![us]e)[-0]*,")
_ENDS: Final = bytes.maketrans(b"E]}", b"e,,")
_LONG: Final = re.compile(rb"[0-9.]{200}|[0-9]E")
_BETWEEN: Final[Any] = "\0"
_SHOWN_BETWEEN: Final = ', "\\u0000", '
"""Stands between the objects, which are formatted together."""
_decode: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode_lines
_decode_whole: Final = msgspec.json.Decoder(float_hook=Decimal).decode_lines
_encode: Final = msgspec.json.Encoder(decimal_format="number").encode


def with_members(
    values: Sequence[Any], paths: Sequence[Path], columns: Sequence[Sequence[Any]], order: Sequence[str] = ()
) -> tuple[list[Json], list[int]] | None:
    """Return the objects with the values of each column at its path, and for each path how many had it before. Return
    None if anything is unusual, such as a value that is no object. Rows with new members get this ``order``."""
    if set(map(type, values)) != {Json}:
        return None
    text = "\n".join([value.text for value in values]).encode(errors="surrogatepass")
    if _is_rewritten(text):
        return None
    try:
        if len(paths) == len(paths[0]) == 1 and (texts := _replaced(text, paths[0][0], _pieces(columns[0], 1))):
            return list(map(Json, texts)), [len(texts)]
        objects = _decode(text)
        counts = [_set(objects, path, _pieces(one, len(path))) for path, one in zip(paths, columns, strict=True)]
        if order and min(counts) < len(objects):
            objects = [{name: one[name] for name in order if name in one} for one in objects]
        texts = _formatted(objects).decode().split(_SHOWN_BETWEEN)
    except (msgspec.MsgspecError, UnicodeError, Error, RecursionError):
        return None
    return (list(map(Json, texts)), counts) if len(texts) == len(values) else None


def with_items(values: Sequence[Any], array: Path, inside: Path, column: Sequence[Changes]) -> list[Json] | None:
    """Return the objects after ``SET i.inside = … FOR i IN array``. Both paths have only names. Return None if anything
    is unusual, such as an item that is no object."""
    out = list(values)
    chosen = [at for at, changes in enumerate(column) if changes]
    if not chosen:
        return out
    if {type(values[at]) for at in chosen} != {Json}:
        return None
    text = "\n".join([values[at].text for at in chosen]).encode(errors="surrogatepass")
    news = [change[2] for changes in column for change in changes]
    if _is_rewritten(text) or Glued in map(type, news):
        return None
    try:
        pieces = iter(_pieces(news, len(array) + 1 + len(inside)))
        objects = _decode_whole(text)
        for document, changes in zip(objects, filter(None, column), strict=True):
            items = document
            for name in array:
                items = items[name]
            for at, item, _ in changes:
                if items[at] != item:  # FOR has read the array of another source
                    return None
                holder = items
                place: str | int = at
                for name in inside:
                    holder = holder[place]
                    place = name
                holder[place] = next(pieces)
        texts = _formatted(objects).decode().split(_SHOWN_BETWEEN)
    except (msgspec.MsgspecError, UnicodeError, Error, RecursionError, LookupError, TypeError):
        return None
    if len(texts) != len(chosen):
        return None
    for at, new in zip(chosen, map(Json, texts), strict=True):
        out[at] = new
    return out


def _formatted(values: Sequence[Any]) -> bytes:
    """Return the texts of values as they are stored, with ``_SHOWN_BETWEEN`` between them."""
    between = [_BETWEEN] * (2 * len(values) - 1)
    between[::2] = values
    return msgspec.json.format(_encode(between), indent=0)[1:-1]


@lru_cache(maxsize=64)
def _member_reader(name: str) -> Callable[[bytes], list[Any]]:
    fields = [("piece", msgspec.Raw, msgspec.field(name=name))]
    return msgspec.json.Decoder(msgspec.defstruct("Member", fields, gc=False)).decode_lines


def _replaced(lines: bytes, name: str | int, column: Sequence[Any]) -> list[str] | None:
    """Replace one member in the text of each object, which takes half as long as building the objects again. Return
    None unless each object has the member, and its name occurs nowhere else."""
    if not (isinstance(name, str) and name.isascii() and name.isidentifier()):
        return None
    label = f'"{name}": '.encode()
    first, *rests = lines.split(label)
    new = _formatted(column).split(_SHOWN_BETWEEN.encode())
    if not len(rests) == len(new) == len(column):
        return None
    try:
        olds = _member_reader(name)(lines)
    except msgspec.ValidationError:
        return None
    rests = [piece + rest[len(old.piece) :] for piece, rest, old in zip(new, rests, olds, strict=True)]
    return label.join([first, *rests]).decode().split("\n")


def _is_rewritten(text: bytes) -> bool:
    """Return whether an escape or a number would get another form if the whole value were decoded."""
    short = text.translate(_ENDS, b"123456789+")  # 1e5 now ends as true and false do, or with a zero or a minus
    may_be = _SUSPECT.search(short) or b"\\" in text or b".000000" in text or b"-0," in short
    return bool(may_be and _REWRITTEN.search(text))


def _pieces(column: Sequence[Any], depth: int) -> Sequence[Any]:
    """Return values that msgspec writes as ``Json.dump`` does."""
    if _SIMPLE.issuperset(map(type, column)) and not _LONG.search(
        _encode([one for one in column if type(one) is not str])
    ):
        return column
    # the values for a declared column are decoded JSON already
    nested: Iterable[Any] = (one if type(one) in (list, dict) else plain(one) for one in column)
    for _ in range(depth):  # so the limit for nesting applies
        nested = map(list, zip(nested))
    return [msgspec.Raw(Json.dump(one).text[depth:-depth]) for one in nested]


def _set(objects: list[Any], path: Path, column: Sequence[Any]) -> int:
    """Raises a ``MsgspecError`` unless there are objects on the whole path."""
    for step in path[:-1]:
        found = _decode(b"\n".join([_encode(one.get(step)) for one in objects]))
        for one, member in zip(objects, found, strict=True):
            one[step] = member
        objects = found
    name, before = path[-1], sum(map(len, objects))
    for one, value in zip(objects, column, strict=True):
        one[name] = value
    return len(objects) - (sum(map(len, objects)) - before)
