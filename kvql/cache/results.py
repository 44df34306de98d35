"""Convert the results of a memoized function. A result is stored only if it would come back as it is."""

from __future__ import annotations

from datetime import datetime, timedelta
from decimal import Decimal
from typing import Any, Final

from kvql import errors
from kvql.mapping.coding import PICKLE, Coding
from kvql.mapping.values import unchanged, with_floats
from kvql.values.limits import INTEGER_MAX, INTEGER_MIN
from kvql.values.types import from_python, to_python

_OTHER_TYPES: Final = "pass its class as memoize(type=…), or open the cache with pickle=True or with an encoder"
_TOO_LARGE: Final = (
    "return less data, or compress it with an encoder. The limits are max_bytes, max_value_bytes "
    "and a server's message_bytes_max"
)


class Refused(Exception):
    """A result is not stored. The message is the reason, with the remedy."""

    @classmethod
    def by_store(cls, error: errors.Error) -> Refused:
        remedy = _TOO_LARGE if error.sqlstate in (errors.INVALID, errors.LIMIT) else error.hint
        return cls(f"{error.message}; {remedy}" if remedy else error.message)


def encode(coding: Coding, result: Any) -> Any:
    """Return the value to store, or raise ``Refused``."""
    try:
        value = from_python(coding.encode(result))
        if coding.encoding not in ("", PICKLE):  # the converter of a type has made sure
            return value
        read = with_large_int(coding, coding.decode(to_python(value)))
    except Exception as e:
        raise Refused(reason_of(e) if coding.encoding else f"{reason_of(e)}; {_OTHER_TYPES}") from e
    if isinstance(value, timedelta) or not _is_same(result, read):
        raise Refused(f"this {type(result).__name__} would be read back with different types; {_OTHER_TYPES}")
    return value


def with_large_int(coding: Coding, value: Any) -> Any:
    """Restore an int above 64 bits, which is stored as a DECIMAL. So a Decimal of that form is not cached."""
    if type(value) is not Decimal or coding.decode not in (unchanged, with_floats):
        return value
    is_large_int = value.as_tuple().exponent == 0 and not INTEGER_MIN <= value <= INTEGER_MAX
    return int(value) if is_large_int else value


def reason_of(error: Exception) -> str:
    return error.message if isinstance(error, errors.Error) else str(error)


def _is_same(result: Any, read: Any) -> bool:
    """Return whether a result has come back with its types and values. Only the user's decoder can return objects of
    other classes, which may have no ``==``; it is trusted."""
    pairs = [(result, read)]
    seen: set[int] = set()
    while pairs:
        one, other = pairs.pop()
        kind = type(one)
        if kind is not type(other):
            return False
        if kind in (list, tuple, dict) and id(other) not in seen:
            seen.add(id(other))  # a pickle can contain itself
            if len(one) != len(other):
                return False
            pairs += zip(one, other, strict=True)
            if kind is dict:
                pairs += zip(one.values(), other.values(), strict=True)
        elif not _is_same_scalar(one, other):
            return False
    return True


def _is_same_scalar(one: Any, other: Any) -> bool:
    if type(one) in (float, Decimal, datetime):
        return str(one) == str(other) and type(getattr(one, "tzinfo", None)) is type(getattr(other, "tzinfo", None))
    return type(one) not in (str, bytes, int, bool) or bool(one == other)
