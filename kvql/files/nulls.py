"""Spell out the NULLs of a row that leaves its table.

A stored row may lack the member for a NULL. If it were written to a table in this form, it would get the default.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import msgspec

from kvql.values import Json
from kvql.values.json_text import is_object

_NULL: Final = msgspec.Raw(b"null")
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def completeness_check(columns: frozenset[str]) -> Callable[[Sequence[Any]], bool]:
    """Return a quick test for many rows. If it is true, ``with_nulls`` would change none of them."""
    names = {f"f{at}": name for at, name in enumerate(columns)}
    try:
        row: Any = msgspec.defstruct("Row", [(field, msgspec.Raw) for field in names], rename=names, gc=False)
    except ValueError:  # msgspec doesn't accept every name
        return lambda _: False
    decode = msgspec.json.Decoder(list[row]).decode

    def are_complete(values: Sequence[Any]) -> bool:
        try:
            decode(f"[{','.join([value.text for value in values])}]")
        except (AttributeError, msgspec.MsgspecError, RecursionError):  # a value isn't an object, or lacks a member
            return False
        return True

    return are_complete


def with_nulls(value: Any, columns: frozenset[str], order: Iterable[str]) -> Any:
    """Return a row that has a member for each of the ``columns``. ``order`` has all columns of the table."""
    if not columns or not is_object(value):
        return value
    members = _members(value.text)
    if members.keys() >= columns:
        return value
    blank = {name: _NULL for name in order if name in columns or name in members}
    return Json.parse(msgspec.json.encode(blank | members).decode())
