"""Read the numbers of PostgreSQL's settings, which can have units, and spell them as SHOW does."""

from __future__ import annotations

import re
from typing import Final

_BYTES: Final = {"TB": 1 << 40, "GB": 1 << 30, "MB": 1 << 20, "kB": 1 << 10, "B": 1}
_MICROSECONDS: Final = {"d": 86_400 * 10**6, "h": 3_600 * 10**6, "min": 60 * 10**6, "s": 10**6, "ms": 1_000, "us": 1}
_SIZES: Final = {"": 1, "8kB": 8 << 10, **_BYTES, **_MICROSECONDS}
_NUMBER: Final = re.compile(r" *([-+]?(?:\d{1,20}\.?\d{0,20}|\.\d{1,20})(?:[eE][-+]?\d\d?)?) *([a-zA-Z]*) *")


def _family(unit: str) -> dict[str, int]:
    if not unit:
        return {}
    return _BYTES if unit.endswith("B") else _MICROSECONDS


def count_of(unit: str, text: str) -> int:
    """Return a value as a whole number of a unit, which may be empty. Raise ValueError if it is invalid."""
    found = _NUMBER.fullmatch(text)
    if found is None or (found[2] and found[2] not in _family(unit)):
        raise ValueError
    count = round(float(found[1]) * _SIZES[found[2] or unit] / _SIZES[unit])
    if not -1 <= count < 2**31:
        raise ValueError
    return count


def whole(unit: str, text: str) -> str:
    """Spell a value in the largest unit that needs no fraction."""
    count = count_of(unit, text)
    if count <= 0 or not unit:
        return str(count)
    amount = count * _SIZES[unit]
    return next(f"{amount // size}{name}" for name, size in _family(unit).items() if not amount % size)


def real(text: str) -> str:
    found = _NUMBER.fullmatch(text)
    if found is None or found[2] or (float(found[1]) < 0 and float(found[1]) != -1):
        raise ValueError
    return f"{float(found[1]):g}"


def fraction(text: str) -> str:
    if not 0 <= float(real(text)) <= 1:
        raise ValueError
    return real(text)
