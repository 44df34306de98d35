"""Define the functions of the query language, such as ``lower`` and ``round`` (``docs/language.md`` §4). They behave
like those of PostgreSQL.

The functions take and return values of the query language; None is NULL. If an argument is NULL, the result is NULL,
unless the function's docstring says otherwise. Arguments of wrong types raise error 42883. The time of every function
grows at most linearly with the length of its arguments. A function that would create a text longer than
``operators.TEXT_BYTES_MAX`` raises error 53400 before it does so.

To add a function, write it here and enter it in ``FUNCTIONS``.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from datetime import datetime, timedelta
from decimal import ROUND_CEILING, ROUND_FLOOR, ROUND_HALF_UP, Decimal, InvalidOperation
from typing import Any, Final, NamedTuple

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.values import DECIMAL_DIGITS_MAX, EXACT, INTEGER_MAX, Json, Type, check_decimal, type_of
from kvql_server.expressions.library.lengths import check_length, text_length
from kvql_server.expressions.library.operators import equal, joined
from kvql_server.expressions.library.ordering import has_item, order_key
from kvql_server.expressions.library.readings import meanings


class Function(NamedTuple):
    """A function of the query language. ``least`` and ``most`` are the smallest and the largest number of its
    arguments; ``most`` is None if any number is allowed. ``type`` is the type of the result, or None if it depends on
    the arguments."""

    call: Callable[..., Any]
    least: int
    most: int | None
    type: Type | None


def no_function(name: str, arguments: Iterable[Any], hint: str) -> Error:
    """Return the error 42883, which says that no function with this name takes arguments of these types."""
    types = ", ".join(type_of(a).name for a in arguments)
    return errors.error(errors.UNKNOWN_FUNCTION, f"function {name}({types}) does not exist", hint=hint)


def _null(name: str, target: str, *arguments: Any) -> Any:
    """Return the result of a function whose arguments do not have the expected types. It is NULL if one of them is
    NULL. Otherwise raise error 42883."""
    for argument in arguments:
        if argument is None:
            return None
    raise no_function(name, arguments, f"a cast may help: CAST(… AS {target})")


# ── text ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def length(value: Any) -> Any:
    """Return the length of a TEXT in characters, or of a BYTES value in bytes."""
    if type(value) is str or type(value) is bytes:
        return len(value)
    return _null("length", "TEXT", value)


def lower(value: Any) -> Any:
    """Convert a text to lower case, each character separately, so that its length never changes. Σ always becomes σ,
    and İ becomes i."""
    if type(value) is str:
        return value.lower() if value.isascii() else value.replace("Σ", "σ").replace("İ", "i").lower()
    return _null("lower", "TEXT", value)


def upper(value: Any) -> Any:
    """Convert a text to upper case, each character separately, so that its length never changes. ``ß`` stays as it is,
    because it has no single capital."""
    if type(value) is not str:
        return _null("upper", "TEXT", value)
    text = value.upper()
    return text if len(text) == len(value) else "".join(map(_upper_character, value))


def _upper_character(character: str) -> str:
    for other in (character.upper(), character.title()):
        if len(other) == 1:
            return other
    return character


_STRIP_MAX: Final = 16
"""The maximum number of characters to be removed from the ends of a text for which ``str.strip`` is used. It compares
with each of them in turn, so for more characters a set is faster."""


def trim(value: Any, *characters: Any) -> Any:
    """Remove spaces, or the given characters, from both ends of a text."""
    if type(value) is str and (not characters or type(characters[0]) is str):
        unwanted = characters[0] if characters else " "
        return value.strip(unwanted) if len(unwanted) <= _STRIP_MAX else _trim_many(value, frozenset(unwanted))
    if type(value) is bytes and characters and type(characters[0]) is bytes:
        return value.strip(bytes(set(characters[0])))
    return _null("trim", "TEXT", value, *characters)


def _trim_many(text: str, unwanted: frozenset[str]) -> str:
    start, end = 0, len(text)
    while start < end and text[start] in unwanted:
        start += 1
    while end > start and text[end - 1] in unwanted:
        end -= 1
    return text[start:end]


def replace(value: Any, old: Any, new: Any) -> Any:
    """Replace every occurrence of ``old`` in a text by ``new``, from left to right. If ``old`` is empty, nothing
    changes."""
    if not (type(value) is str and type(old) is str and type(new) is str):
        return _null("replace", "TEXT", value, old, new)
    if not old:
        return value
    grown = text_length(new) - text_length(old)
    if grown > 0:
        check_length(text_length(value) + value.count(old) * grown)
    return value.replace(old, new)


def substr(value: Any, start: Any, *count: Any) -> Any:
    """Return ``count`` characters of a text, or bytes, beginning at position ``start``. The first position is 1. If
    ``start`` is smaller, the positions before 1 count, too: ``substr('abc', 0, 2)`` is ``'a'``."""
    text = type(value) is str or type(value) is bytes
    if not (text and type(start) is int and (not count or type(count[0]) is int)):
        return _null("substr", "INTEGER", value, start, *count)
    if not count:
        return value[max(start - 1, 0) :]
    if count[0] < 0:
        raise errors.error(errors.INVALID, "negative substring length not allowed")
    return value[max(start - 1, 0) : max(start - 1 + count[0], 0)]


def split_part(value: Any, separator: Any, number: Any) -> Any:
    """Split a text at ``separator``, and return the part with this number. Parts count from 1, or from the end if the
    number is negative. If the part does not exist, return ``''``."""
    if not (type(value) is str and type(separator) is str and type(number) is int):
        return _null("split_part", "TEXT", value, separator, number)
    if number == 0:
        raise errors.error(errors.INVALID, "field position must not be zero")
    pieces = value.count(separator) + 1 if separator else 1
    if number < 0:
        number += pieces + 1
    return _piece(value, separator, number) if 1 <= number <= pieces else ""


def _piece(text: str, separator: str, number: int) -> str:
    """Split a text at ``separator``, and return the part with this number, which must exist. Do not create a list of
    all parts, because there could be millions."""
    start = 0
    for _ in range(number - 1):
        start = text.find(separator, start) + len(separator)
    end = text.find(separator, start) if separator else -1
    return text[start:] if end < 0 else text[start:end]


def starts_with(value: Any, prefix: Any) -> Any:
    if type(value) is str and type(prefix) is str:
        return value.startswith(prefix)
    return _null("starts_with", "TEXT", value, prefix)


def concat(*values: Any) -> str:
    """Join values of any type in the form in which they are displayed. NULLs are left out."""
    return joined([v for v in values if v is not None])


# ── numbers ───────────────────────────────────────────────────────────────────────────────────────────────────────


def absolute(value: Any) -> Any:
    kind = type(value)
    if kind is int:
        if abs(value) > INTEGER_MAX:
            raise errors.error(errors.OVERFLOW, "INTEGER out of range", hint="cast the operand to DECIMAL")
        return abs(value)
    if kind is float:
        return abs(value)
    # use copy_abs() for decimals, because abs() would round them to the precision that is set for the current thread
    return value.copy_abs() if kind is Decimal else _null("abs", "DECIMAL", value)


def round_(value: Any, *places: Any) -> Any:
    """Round a number to an integral value of the same type. DECIMAL rounds halves away from zero, FLOAT to the even
    neighbour. If ``places`` is given, it is the number of digits after the point and may be negative. The number must
    then be INTEGER or DECIMAL, and the result is DECIMAL."""
    kind = type(value)
    if not places:
        if kind is float:
            return math.copysign(round(value), value) if math.isfinite(value) else value
        if kind is int:
            return value
        return _rounded(value, 0, ROUND_HALF_UP) if kind is Decimal else _null("round", "DECIMAL", value)
    if (kind is Decimal or kind is int) and type(places[0]) is int:
        return _rounded(Decimal(value), places[0], ROUND_HALF_UP)
    return _null("round", "DECIMAL", value, *places)


def _rounded(value: Decimal, places: int, rounding: str) -> Decimal:
    """Round a decimal to this number of digits after the point. Raise error 22003 if the result has too many digits."""
    kept = max(-DECIMAL_DIGITS_MAX - 1, min(places, DECIMAL_DIGITS_MAX + 1))
    try:
        out = value.quantize(Decimal(1).scaleb(-kept), rounding, EXACT)
        if kept < 0:
            out = out.quantize(Decimal(1), context=EXACT)
    except InvalidOperation:
        raise errors.error(errors.OVERFLOW, f"a decimal has at most {DECIMAL_DIGITS_MAX:,} digits") from None
    return check_decimal(out if out else out.copy_abs())


def floor(value: Any) -> Any:
    """Round a number down to an integral value of the same type."""
    return _to_whole("floor", value, math.floor, ROUND_FLOOR)


def ceil(value: Any) -> Any:
    """Round a number up to an integral value of the same type."""
    return _to_whole("ceil", value, math.ceil, ROUND_CEILING)


def _to_whole(name: str, value: Any, of_float: Callable[[float], int], rounding: str) -> Any:
    kind = type(value)
    if kind is int:
        return value
    if kind is float:
        # keep the sign if the result is zero: ceil(-0.5e0) is -0
        return math.copysign(of_float(value), value) if math.isfinite(value) else value
    return _rounded(value, 0, rounding) if kind is Decimal else _null(name, "DECIMAL", value)


# ── any type ──────────────────────────────────────────────────────────────────────────────────────────────────────


def coalesce(*values: Any) -> Any:
    """Return the first value that is not NULL."""
    for value in values:
        if value is not None:
            return value
    return None


def nullif(value: Any, other: Any) -> Any:
    """Return NULL if both values are equal, else the first one."""
    return None if equal(value, other) else value


def greatest(*values: Any) -> Any:
    """Return the largest value in the order of ORDER BY, ignoring NULLs."""
    return max((v for v in values if v is not None), key=order_key, default=None)


def least(*values: Any) -> Any:
    """Return the smallest value in the order of ORDER BY, ignoring NULLs."""
    return min((v for v in values if v is not None), key=order_key, default=None)


def typeof(value: Any) -> str:
    """Return the name of a value's type, such as ``INTEGER``. For NULL, this is a name, too, not NULL."""
    return type_of(value).name


# ── times ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def _to_year(of: Callable[[int], int]) -> Callable[[datetime], datetime]:
    """Return a function that finds the start of the year, decade or century that contains a time. ``of`` computes the
    first year of this period from the year of the time. The function raises error 22003 if the first year is before
    1."""

    def truncated(time: datetime) -> datetime:
        year = of(time.year)
        if year < 1:
            raise errors.error(errors.OVERFLOW, "timestamp out of range")
        return _to_day(time).replace(year=year, month=1, day=1)

    return truncated


def _to_day(time: datetime) -> datetime:
    return time.replace(hour=0, minute=0, second=0, microsecond=0)


_TRUNCATED: Final[dict[str, Callable[[datetime], datetime]]] = {
    "microsecond": lambda time: time,
    "millisecond": lambda time: time.replace(microsecond=time.microsecond // 1000 * 1000),
    "second": lambda time: time.replace(microsecond=0),
    "minute": lambda time: time.replace(second=0, microsecond=0),
    "hour": lambda time: time.replace(minute=0, second=0, microsecond=0),
    "day": _to_day,
    "week": lambda time: _to_day(time) - timedelta(days=time.weekday()),
    "month": lambda time: _to_day(time).replace(day=1),
    "quarter": lambda time: _to_day(time).replace(month=(time.month - 1) // 3 * 3 + 1, day=1),
    "year": _to_year(lambda year: year),
    "decade": _to_year(lambda year: year // 10 * 10),
    "century": _to_year(lambda year: (year - 1) // 100 * 100 + 1),
    "millennium": _to_year(lambda year: (year - 1) // 1000 * 1000 + 1),
}
_FIELDS: Final[dict[str, Callable[[datetime], datetime]]] = {
    **_TRUNCATED,
    **{f"{name}s": truncated for name, truncated in _TRUNCATED.items()},
    "centuries": _TRUNCATED["century"],
    "millennia": _TRUNCATED["millennium"],
}


def date_trunc(field: Any, time: Any) -> Any:
    """Return the start of the hour, day, month or other unit that contains a time, in UTC. A week starts on Monday, and
    a century in its year 1."""
    if type(field) is not str or type(time) is not datetime:
        return _null("date_trunc", "TIMESTAMP", field, time)
    truncated = _FIELDS.get(field.lower()) if len(field) <= 16 else None
    if truncated is None:
        shown = field if len(field) <= 16 else field[:13] + "..."
        raise errors.error(
            errors.INVALID, f"timestamp units {shown!r} not recognized", hint=f"one of {', '.join(_TRUNCATED)}"
        )
    return truncated(time)


# ── JSON ──────────────────────────────────────────────────────────────────────────────────────────────────────────

# Decode only the top level of a JSON value. This is enough to count its members or to list their names.
_MEMBERS: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_ITEMS: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode


def json_keys(value: Any) -> Any:
    """Return the names in a JSON object as a JSON array, in their stored order. Return NULL if the value is an
    array."""
    if type(value) is Json:
        return Json.dump(list(_MEMBERS(value.text))) if value.text[0] == "{" else None
    return _null("json_keys", "JSON", value)


def json_length(value: Any) -> Any:
    """Return the number of members of a JSON object, or of items of a JSON array."""
    if type(value) is Json:
        return len(_MEMBERS(value.text) if value.text[0] == "{" else _ITEMS(value.text))
    return _null("json_length", "JSON", value)


def json_contains(value: Any, item: Any) -> Any:
    """Return whether a JSON array has this item, or a JSON object a member of this name."""
    if type(value) is Json and item is not None:
        return any(has_item(value, one) for one in meanings([item]))
    return _null("json_contains", "JSON", value, *meanings([item])[:1])


FUNCTIONS: Final[dict[str, Function]] = {
    "length": Function(length, 1, 1, Type.INTEGER),
    "lower": Function(lower, 1, 1, Type.TEXT),
    "upper": Function(upper, 1, 1, Type.TEXT),
    "trim": Function(trim, 1, 2, None),
    "replace": Function(replace, 3, 3, Type.TEXT),
    "substr": Function(substr, 2, 3, None),
    "split_part": Function(split_part, 3, 3, Type.TEXT),
    "starts_with": Function(starts_with, 2, 2, Type.BOOLEAN),
    "concat": Function(concat, 1, None, Type.TEXT),
    "abs": Function(absolute, 1, 1, None),
    "round": Function(round_, 1, 2, None),
    "floor": Function(floor, 1, 1, None),
    "ceil": Function(ceil, 1, 1, None),
    "coalesce": Function(coalesce, 1, None, None),
    "nullif": Function(nullif, 2, 2, None),
    "greatest": Function(greatest, 1, None, None),
    "least": Function(least, 1, None, None),
    "typeof": Function(typeof, 1, 1, Type.TEXT),
    "date_trunc": Function(date_trunc, 2, 2, Type.TIMESTAMP),
    "json_contains": Function(json_contains, 2, 2, Type.BOOLEAN),
    "json_keys": Function(json_keys, 1, 1, Type.JSON),
    "json_length": Function(json_length, 1, 1, Type.INTEGER),
}

TAKE_NULL: Final = frozenset({"coalesce", "concat", "greatest", "least", "nullif", "typeof"})
"""The names of the functions that can return a value other than NULL even if an argument is NULL."""
