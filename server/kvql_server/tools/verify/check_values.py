"""Check whether the keys and values in the files of a store are valid.

If a value is invalid although its checksum is right, the disk has not damaged it. Then KVQL itself has written a wrong
value.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime
from decimal import Decimal
from itertools import pairwise
from typing import Any, Final

from kvql.values import INTEGER_MAX, INTEGER_MIN, Json
from kvql_server.engines.entries import ChangedEntry, Entry

_PLAIN: Final = frozenset((type(None), bool, float, str, bytes))


def why_no_value(value: Any) -> str | None:
    """Return the reason why a pair cannot have this value, or None if the value is valid."""
    kind = type(value)
    if kind in _PLAIN:
        return None
    if kind is int:
        return None if INTEGER_MIN <= value <= INTEGER_MAX else "an integer does not fit in 64 bits"
    if kind is Decimal:
        return None if value.is_finite() else "a decimal is not finite"
    if kind is Json:
        is_container = type(value.text) is str and value.text[:1] in ("{", "[")
        return None if is_container else "a JSON value is neither an object nor an array"
    if kind is datetime:
        return None if value.tzinfo is not None else "a timestamp has no time zone"
    return f"a value has the unsupported type {kind.__name__}"


def why_no_values(values: Iterable[Any]) -> str | None:
    return next(filter(None, map(why_no_value, values)), None)


def why_no_entries(entries: Sequence[Entry]) -> str | None:
    """Check the values, versions and times of pairs."""
    numbers = {entry.meta.time for entry in entries}
    for entry in entries:
        if type(entry) is ChangedEntry:
            numbers.update((entry.version, entry.created_at, entry.expires_at or 0))
    return why_no_values([entry.value for entry in entries]) or why_no_values(numbers)


def why_unordered(last: str | None, keys: list[str]) -> str | None:
    """Return the reason why these keys cannot follow the key ``last`` in a file, or None if they ascend."""
    for key, following in pairwise(keys if last is None else [last, *keys]):
        if following <= key:
            return f"keys are out of order: {following!r} comes after {key!r}"
    return None
