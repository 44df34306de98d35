"""Extract some fields from many JSON objects at once, as columns."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import lru_cache
from operator import attrgetter
from typing import Any, Final

import msgspec

from kvql.values import Json

_UNUSUAL: Final = (msgspec.MsgspecError, ValueError, ArithmeticError, RecursionError)
_MISSING: Final = re.compile(rb"^~$", re.MULTILINE)
_SCALAR: Final = rb'("(?:[^"\\]++|\\.|(?!))*+"|[^,}\[{"]++)'
"""``(?!)`` works around a bug in possessive repeats before Python 3.11.5."""
_SAMPLES: Final = 8
SPLIT_MEMBERS_MAX: Final = 4
"""For more members, it is faster to parse the objects than to call :func:`split_at` for each."""
_decode_object: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_lines: Final = msgspec.json.Decoder(float_hook=Decimal).decode_lines


@lru_cache(maxsize=256)
def _decoder(names: tuple[str, ...], raw: bool, only: bool) -> Callable[[str | bytes], list[Any]]:
    kind: Any = msgspec.Raw if raw else Any
    fields = [(f"m{at}", kind, msgspec.field(default=None, name=name)) for at, name in enumerate(names)]
    members = msgspec.defstruct("Members", fields, gc=False, forbid_unknown_fields=only)
    return msgspec.json.Decoder(members, float_hook=Decimal).decode_lines


def member_columns(
    names: tuple[str, ...], values: Sequence[Any], *, raw: bool = False, only: bool = False
) -> list[list[Any]] | None:
    """Return a column for each name, with None for a missing member. With ``raw``, the members stay texts that can only
    be compared or joined. Return None if anything is unusual, such as a value that is not an object, or with ``only``,
    one that has other members."""
    if set(map(type, values)) != {Json}:
        return None
    return members_of_texts(names, [value.text for value in values], raw=raw, only=only)


def members_of_texts(
    names: tuple[str, ...], texts: Sequence[str], *, raw: bool = False, only: bool = False
) -> list[list[Any]] | None:
    """Do the same as ``member_columns`` for the texts of JSON values."""
    try:
        rows = _decoder(names, raw, only)("\n".join(texts))
    except _UNUSUAL:
        return None
    return [list(map(attrgetter(f"m{at}"), rows)) for at in range(len(names))]


def decoded_members(lines: bytes) -> list[Any] | None:
    """Decode the texts of a member, each in a line. Return None if one is unusual."""
    try:
        return _decode_lines(_MISSING.sub(b"null", lines) if b"~" in lines else lines)
    except _UNUSUAL:
        return None


def member_lines(column: list[Any]) -> bytes:
    """Join a column that was read with ``raw``. A missing member becomes ``~``."""
    return b"\n".join([member or b"~" for member in column])


def split_at(lines: bytes, count: int, name: str) -> list[bytes] | None:
    """Split so many lines of JSON at a member of each object, without parsing them. The items with odd indexes are its
    values, and its name is left out. Return None unless it is a scalar in each, and the name occurs nowhere else.

    ``{"a": 1, "n": 2}`` becomes ``{"a": 1, ``, ``2`` and ``}``.
    """
    if not (name.isascii() and name.isidentifier()):
        return None
    label = label_of(name)
    items = re.split(label + _SCALAR, lines)
    if len(items) != 2 * count + 1:
        return None
    braces = len(lines) - len(lines.replace(b"{", b""))  # this is several times as fast as ``count``
    if braces == count and b"[" not in lines and b"\\" not in lines:
        return items  # nothing is nested or escaped, so each match is the member itself, and no object has it twice
    if lines.count(label) != count:
        return None
    try:
        rows = _decoder((name,), True, False)(lines)
    except _UNUSUAL:
        return None
    return items if all(map(attrgetter("m0"), rows)) else None


def label_of(name: str) -> bytes:
    """Return what stands before the value of a member, for a name that needs no escapes."""
    return f'"{name}": '.encode()


def changed_members(olds: Sequence[str], news: Sequence[str]) -> dict[str, bytes] | None:
    """Find a few scalar members in which alone some JSON objects differ from their earlier versions, and return the new
    lines of each. Return None if they differ in anything else, or if this isn't quickly seen."""
    names: set[str] = set()
    for at in range(0, len(news), 1 + len(news) // _SAMPLES):
        try:
            old = _decode_object(olds[at])
            new = _decode_object(news[at])
        except _UNUSUAL:
            return None
        names.update([name for name in old.keys() | new.keys() if old.get(name) != new.get(name)])
    if not 0 < len(names) <= SPLIT_MEMBERS_MAX:
        return None
    before, after = ["\n".join(texts).encode(errors="surrogatepass") for texts in (olds, news)]
    members = {}
    for name in sorted(names):
        old_items = split_at(before, len(olds), name)
        new_items = split_at(after, len(news), name)
        if old_items is None or new_items is None:
            return None
        members[name] = b"\n".join([*new_items[1::2], b""])
        before, after = [(label_of(name) + b"0").join(items[::2]) for items in (old_items, new_items)]
    return members if before == after else None
