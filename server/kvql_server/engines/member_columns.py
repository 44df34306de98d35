"""Read some members of many JSON objects at once, as columns."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

import msgspec

from kvql.values import Json

if TYPE_CHECKING:
    from kvql_server.engines.columns.pieces import Lines

_UNUSUAL: Final = (msgspec.MsgspecError, ValueError, ArithmeticError, RecursionError)
_MISSING: Final = re.compile(rb"^~$", re.MULTILINE)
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


def decoded_members(lines: bytes) -> list[Any] | None:
    """Decode the texts of a member, each in a line. Return None if one is unusual."""
    try:
        return _decode_lines(_MISSING.sub(b"null", lines) if b"~" in lines else lines)
    except _UNUSUAL:
        return None


def member_lines(column: list[Any]) -> bytes:
    """Join a column that was read with ``raw``. A missing member becomes ``~``."""
    return b"\n".join([member or b"~" for member in column])


class MemberRows:
    """Divides the lines of some members, which may also be put in another ``order``."""

    def __init__(self, members: Mapping[str, bytes] | None, count: int, order: list[int] | None = None) -> None:
        self._members = members
        self._count = count
        self._order = order
        self._lines: dict[str, Lines] = {}

    def part(self, start: int, end: int) -> Mapping[str, bytes] | None:
        """Return the lines of some rows, or None if they aren't known."""
        if not self._members or (self._order is None and end - start == self._count):
            return self._members
        try:
            from kvql_server.engines.columns.pieces import Lines, picked
        except ImportError:  # numpy is missing
            return None
        self._lines = self._lines or {name: Lines(text) for name, text in self._members.items()}
        if self._order is None:
            return {name: lines.between(start, end) for name, lines in self._lines.items()}
        return picked(self._lines, self._order[start:end])
