"""Estimate how much memory pairs need. The setting ``max_bytes`` limits this estimate, which all engines use."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from itertools import filterfalse, repeat
from operator import add
from sys import getsizeof
from typing import Any, Final

from kvql.values import Json

PAIR_BYTES: Final = 200
"""The approximate memory of a pair in bytes, without the characters of its key and value."""
_SMALL: Final = frozenset((int, float, bool, type(None)))
"""The types whose values need no additional memory, because ``PAIR_BYTES`` includes it."""
# The sizes of empty objects differ between versions of Python. Count fixed ones, so that a limit means the same in all.
_ASCII_BYTES: Final = 49
_TIME_BYTES: Final = 48
_TEXT_CORRECTION: Final = 75 - getsizeof("é".ljust(2))
_DECIMAL_CORRECTION: Final = 104 - getsizeof(Decimal(0))


def value_bytes(value: Any) -> int:
    """Return how many bytes the text or data of a value needs in memory; 0 for small values, such as numbers."""
    kind = type(value)
    if kind is str:
        return len(value) if value.isascii() else _other_text_bytes(value)
    if kind in _SMALL:
        return 0
    if kind is Json:
        return _ASCII_BYTES + len(value.text) if value.text.isascii() else _other_text_bytes(value.text)
    if kind is Decimal:
        return getsizeof(value) + _DECIMAL_CORRECTION
    return len(value) if kind is bytes else _TIME_BYTES


def _other_text_bytes(text: str) -> int:
    """Return the memory of a text that is not ASCII. Python keeps a copy in UTF-8 with it, from the first time that it
    is written to a file or sent. Always count this copy, so that the size of a pair never changes."""
    return getsizeof(text + " ") + _TEXT_CORRECTION + len(text.encode(errors="replace"))  # the new text has no copy


def pair_bytes(key: str, value: Any) -> int:
    """Return how many bytes of memory a pair needs, approximately."""
    return PAIR_BYTES + len(key) + value_bytes(value)


def entries_bytes(entries: Sequence[Any]) -> int:
    """Return the memory of the values in a result of ``get_many``."""
    return run_bytes((), [entry.value for entry in entries if entry is not None])


def run_bytes(keys: Sequence[str], values: Sequence[Any]) -> int:
    """Return how many bytes of memory many pairs need together. This is fastest if all values have the same type."""
    kinds = set(map(type, values))
    if kinds == {Json}:
        return json_run_bytes(keys, [value.text for value in values])
    size = PAIR_BYTES * len(keys) + sum(map(len, keys))
    if kinds <= _SMALL:
        return size
    if kinds == {str} and all(map(str.isascii, values)):
        return size + sum(map(len, values))
    return size + sum(map(value_bytes, values))


def json_run_bytes(keys: Sequence[str], texts: Sequence[str]) -> int:
    """Do the same as ``run_bytes`` for the texts of JSON values."""
    size = PAIR_BYTES * len(keys) + sum(map(len, keys)) + _ASCII_BYTES * len(texts) + sum(map(len, texts))
    if others := list(filterfalse(str.isascii, texts)):
        # this is the sum of ``_other_text_bytes``, without a Python call for each text
        size += sum(map(getsizeof, map(add, others, repeat(" ")))) + len("".join(others).encode(errors="replace"))
        size += (_TEXT_CORRECTION - _ASCII_BYTES) * len(others) - sum(map(len, others))
    return size
