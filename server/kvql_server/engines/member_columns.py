"""Read some members of many JSON objects at once, as columns."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import lru_cache
from operator import attrgetter
from typing import Any, Final

import msgspec

from kvql.values import Json

_UNUSUAL: Final = (msgspec.MsgspecError, ValueError, ArithmeticError, RecursionError)
_decode_lines: Final = msgspec.json.Decoder(float_hook=Decimal).decode_lines


@lru_cache(maxsize=256)
def _decoder(names: tuple[str, ...], raw: bool, only: bool) -> Callable[[str], list[Any]]:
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


def decoded_members(column: list[Any]) -> list[Any] | None:
    """Decode a column that was read with ``raw``. Return None if a member is unusual."""
    try:
        return _decode_lines(b"\n".join([member or b"null" for member in column]))
    except _UNUSUAL:
        return None
