"""Spell out the NULLs of a row that leaves its table.

A stored row may lack the member for a NULL. If it were written to a table in this form, it would get the default.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

import msgspec

from kvql.values import Json
from kvql.values.json_text import is_object

_NULL: Final = msgspec.Raw(b"null")
_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def with_nulls(value: Any, columns: frozenset[str], order: Iterable[str]) -> Any:
    """Return a row that has a member for each of the ``columns``. ``order`` has all columns of the table."""
    if not columns or not is_object(value):
        return value
    members = _members(value.text)
    if members.keys() >= columns:
        return value
    blank = {name: _NULL for name in order if name in columns or name in members}
    return Json.parse(msgspec.json.encode(blank | members).decode())
