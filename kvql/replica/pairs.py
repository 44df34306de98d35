"""The form in which a replica keeps a pair. A document stays a text, so that each read returns a value of its own."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from kvql.values import Json
from kvql.values.json_text import length_of, unrounded

_decode: Final = msgspec.json.Decoder(float_hook=unrounded).decode
"""Returns the same as ``Json.to_python``, in a third of the time."""


class Pair(msgspec.Struct, gc=False):
    value: Any
    is_json: bool
    size: int
    expires_at: float

    def load(self) -> Any:
        """Return the value as a cursor does. All values but documents are immutable."""
        return _decode(self.value) if self.is_json else self.value


def pair_of(value: Any, revision: int, expires_at: float) -> Pair:
    if type(value) is Json:
        return Pair(value.text, True, len(value.text), expires_at)
    return Pair(value, False, length_of(value), expires_at)


def different_keys(old: dict[str, Pair], new: dict[str, Pair]) -> set[str]:
    """Return the keys whose pairs differ between two copies."""
    keys = old.keys() ^ new.keys()
    keys.update([key for key, pair in old.items() if key in new and not _is_same(pair, new[key])])
    return keys


def _is_same(one: Pair, other: Pair) -> bool:
    if type(one.value) in (str, bytes):
        return one == other
    # 1, 1.0 and True are equal, but other values, and NaN is not equal to itself
    return repr(one) == repr(other)
