"""Keep the format of a fixed-width time string, as ``type=`` stores it, when SET replaces it with a TIMESTAMP.

The usual text of a TIMESTAMP always has a time zone, and omits a fraction of zero. In place of a fixed-width string, it
would sort differently, and a Python program would read an aware time instead of a naive one.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from datetime import datetime
from typing import Any, Final

from kvql.support.patterns import lazy_pattern
from kvql.values import Json

MAY_HOLD_TIME: Final = frozenset({datetime, tuple, list})
"""The types of assigned values that need the check. Subscripts and FOR wrap theirs."""
_SECOND: Final = r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d"
_FIXED: Final = lazy_pattern(rf"{_SECOND}(?:\.\d{{6}}|\.000000(Z))")
_USUAL: Final = lazy_pattern(rf"({_SECOND})(\.\d{{6}})?Z")
_FIXED_END: Final = lazy_pattern(r'\.(?<=T\d\d:\d\d:\d\d\.)(?:\d{6}|000000Z)"')  # the point is quick to find


def have_lost_formats(old_values: Iterable[Any], new_values: Iterable[Any]) -> bool:
    """Return whether the new documents have fewer fixed-width times than the old ones."""
    before = _count_fixed(old_values)
    return before > 0 and before > _count_fixed(new_values)


def _count_fixed(values: Iterable[Any]) -> int:
    text = "".join([value.text for value in values if type(value) is Json])
    return len(_FIXED_END.findall(text))


def in_old_formats(old: Any, new: Any, written: Container[Any]) -> Any:
    """Return a decoded document in which each new time has the format of the one that it replaces.

    The strings in ``written`` were assigned as strings, so they stay as they are."""
    if type(old) is type(new) is dict:
        return {name: in_old_formats(old.get(name), member, written) for name, member in new.items()}
    if type(old) is type(new) is list and len(old) == len(new):
        return [in_old_formats(before, item, written) for before, item in zip(old, new, strict=True)]
    if type(old) is type(new) is str and new not in written:
        fixed = _FIXED.fullmatch(old)
        if fixed and (usual := _USUAL.fullmatch(new)):
            return usual[1] + (usual[2] or ".000000") + (fixed[1] or "")
    return new
