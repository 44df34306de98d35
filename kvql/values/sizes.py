"""Sizes in options, such as ``'256MB'``."""

from __future__ import annotations

import re
from typing import Final

from kvql.support.patterns import lazy_pattern

_SIZE: Final = lazy_pattern(r"([0-9]{1,15})\s*(B|kB|MB|GB|TB)", re.IGNORECASE)
_UNITS: Final = ("b", "kb", "mb", "gb", "tb")


def parse_size(text: str) -> int | None:
    """Return the number of bytes, or None if the text is no size. As in PostgreSQL's settings, a kB has 1,024."""
    found = _SIZE.fullmatch(text)
    if found is None:
        return None
    return int(found[1]) << 10 * _UNITS.index(found[2].lower())
