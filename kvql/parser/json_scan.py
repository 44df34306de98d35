"""Read JSON values in a statement with Python's JSON decoder, which is faster than the grammar.

The decoder cannot read a JSON value that contains a parameter, such as ``{"a": ?}``. The grammar reads the outer
brackets of such a value, and the decoder is tried again for each array and object inside. ``unreadable`` is the set of
brackets for which the decoder is known to fail. Without it, a text with a hundred levels would be read a hundred times.
"""

from __future__ import annotations

import re
from typing import Final

from kvql.values import Json, NotJson

_MARK: Final = re.compile(r'"[^"\\]*+(?:\\.[^"\\]*+|(?!))*+"?|[\[\]{}NI]')
"""Matches a text in quotes, a bracket, or the beginning of NaN and Infinity. JSON does not allow NaN and Infinity, but
Python's decoder accepts them."""


def scan_json(text: str, at: int, unreadable: set[int]) -> tuple[Json, int] | None:
    """Read the JSON value at position ``at``. Return it and its end, or None if it contains a parameter or a mistake.

    Raise error 54001 if the value is nested too deeply. ``unreadable`` contains the positions of the brackets at which
    Python's decoder is known to fail.
    """
    if at in unreadable:
        return None
    try:
        return Json.scan(text, at)
    except NotJson as e:
        unreadable.update(_open_at(text, at, e.at))
        return None


def _open_at(text: str, start: int, end: int) -> list[int]:
    """Return the positions of the brackets that open after ``start`` and are still open at ``end``."""
    found: list[int] = []
    for m in _MARK.finditer(text, start, end):
        mark = m[0]
        if mark in "[{":
            found.append(m.start())
        elif mark in "]}":
            found.pop()
        elif mark in "NI":
            break
    return found
