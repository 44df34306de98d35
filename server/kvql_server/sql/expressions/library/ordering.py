"""Define how values of all types are sorted and grouped, and decode JSON for this purpose.

``order_key`` returns a key for sorting a value, and ``group_key`` returns a key that is the same for equal values. Both
agree on which values are equal. Numbers are compared exactly, whatever their types: 1 and 1.0 are equal, but 1 and TRUE
are not. The same rules apply inside JSON.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Hashable, Iterable
from datetime import datetime, timedelta
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from itertools import chain
from typing import Any, Final, TypedDict

import msgspec

from kvql.support.patterns import lazy_pattern
from kvql.values import Json, type_of
from kvql.values.intervals import SplitInterval
from kvql.values.json_text import too_deep

_NULL, _BOOLEAN, _NUMBER, _NAN, _INTERVAL, _TIMESTAMP, _TEXT, _BYTES, _ARRAY, _OBJECT = range(10)
"""The order of the types, for sorting values of different types. NaN comes after all other numbers."""

AFTER_ALL: Final = (_OBJECT + 1,)
"""Sorts after every result of ``order_key``."""

_RANKS: Final[dict[type, int]] = {
    bool: _BOOLEAN,
    Decimal: _NUMBER,
    timedelta: _INTERVAL,
    SplitInterval: _INTERVAL,
    datetime: _TIMESTAMP,
    bytes: _BYTES,
}


# ── order ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def order_key(value: Any) -> tuple[Any, ...]:
    """Return a tuple by which a value is sorted. The order is NULL < BOOLEAN < numbers < NaN < INTERVAL < TIMESTAMP <
    TEXT by code points < BYTES < JSON array < JSON object. Raise ``TypeError`` if ``value`` is not a value of the query
    language."""
    kind = type(value)
    if kind is str:
        return (_TEXT, value)
    if kind is int:
        return (_NUMBER, value)
    if value is None:
        return (_NULL,)
    if kind is float:
        return (_NUMBER, value) if value == value else (_NAN,)
    if kind is Json:
        return _json_order(json_python(value))
    rank = _RANKS.get(kind)
    if rank is None:
        type_of(value)  # ``type_of`` raises the TypeError for a value that KVQL does not support
    return (rank, value)


def _json_order(content: Any) -> tuple[int, Any]:
    """Return two things by which a decoded JSON value is sorted: a number for its type, and a key to compare it with
    values of the same type. Arrays are sorted by their items, and objects by their size, then by names and values. The
    keys are flat tuples, which Python compares without recursion."""
    kind = type(content)
    if kind is str:
        return _TEXT, content
    if kind is dict:
        parts = [len(content)]
        for name in sorted(content):
            parts.append(name)
            parts += _json_order(content[name])
        return _OBJECT, tuple(parts)
    if kind is list:
        return _ARRAY, tuple(chain.from_iterable(map(_json_order, content)))
    if content is None:
        return _NULL, 0
    return (_BOOLEAN if kind is bool else _NUMBER), content


def has_item(value: Json, wanted: Any) -> bool:
    """Return whether a JSON array has an item that equals ``wanted``, or a JSON object a member of this name."""
    content = json_python(value)
    if type(content) is dict:
        return type(wanted) is str and wanted in content
    key = order_key(wanted)
    return any(_json_order(item) == key for item in content)


# ── groups ────────────────────────────────────────────────────────────────────────────────────────────────────────

_TRUE: Final = (_BOOLEAN, True)
_FALSE: Final = (_BOOLEAN, False)
_ONLY_NAN: Final = (_NAN,)


def group_key(value: Any) -> Hashable:
    """Return a key that is the same for equal values, for GROUP BY and DISTINCT. 1, 1.0 and 1e0 are equal, and so are
    two NaN, but 1 and TRUE are not.

    The keys are used in dictionaries. A client could choose numbers that all have the same hash, to make these
    dictionaries slow. So the keys of long decimals and of JSON contain text, whose hash cannot be predicted.
    """
    kind = type(value)
    if type(value) is int or type(value) is str:
        return value
    try:
        return _GROUP_KEYS[kind](value)
    except KeyError:
        return type_of(value)  # ``type_of`` raises the TypeError for a value that KVQL does not support


def _itself(value: Hashable) -> Hashable:
    return value


def _decimal_key(value: Decimal) -> Hashable:
    """Return a key that is the same for all numbers that equal this decimal. It is the equal int or float, if there is
    one, else the digits as text."""
    reduced = value.normalize(_WIDEST)
    digits = str(reduced)
    if "E" not in digits:
        if "." not in digits and len(digits) < 19:
            return int(digits)
        if "." in digits and digits[-1] != "5":
            # a fraction that a float can store exactly ends in the digit 5, so no float equals this decimal
            return (_NUMBER, digits)
    near = float(value)
    if near == value:
        return near
    whole = _small_whole(reduced)
    return (_NUMBER, digits) if whole is None else whole


def _small_whole(reduced: Decimal) -> int | None:
    """Convert a decimal without trailing zeros to an int, if it is a whole number of at most 19 digits. Otherwise
    return None."""
    exponent = reduced.as_tuple().exponent
    return int(reduced) if isinstance(exponent, int) and exponent >= 0 and reduced.adjusted() < 19 else None


def _json_key(value: Json) -> Hashable:
    """Return a key that is the same for equal JSON values. It is the JSON text with sorted names, in which equal
    numbers are written in the same way."""
    try:
        if _LONG_NUMBER.search(value.text) is not None:
            content = json.loads(value.text, parse_int=_reduced, parse_float=_reduced)
        else:
            content = _DECODE_REDUCED(value.text)
        return _OBJECT, _ENCODE(content)
    except RecursionError:
        raise too_deep() from None


def _reduced(text: str) -> int | Decimal:
    """Convert the text of a JSON number to a Python number that is the same for equal numbers: an int of at most 19
    digits, or a decimal without trailing zeros."""
    number = _WIDEST.create_decimal(text)
    if not number:
        return 0
    reduced = number.normalize(_WIDEST)
    whole = _small_whole(reduced)
    return reduced if whole is None else whole


_GROUP_KEYS: Final[dict[type, Callable[[Any], Hashable]]] = {
    type(None): _itself, bytes: _itself, datetime: _itself, timedelta: _itself, SplitInterval: _itself,
    bool: lambda value: _TRUE if value else _FALSE,
    float: lambda value: value if value == value else _ONLY_NAN,
    Decimal: _decimal_key, Json: _json_key,
}  # fmt: skip


# ── JSON ──────────────────────────────────────────────────────────────────────────────────────────────────────────

# Decode JSON numbers of any length exactly: older stores may contain numbers that are longer than DECIMAL allows.
# Numbers with an exponent beyond 10^18 become infinity or zero. These can be sorted, but neither stored nor displayed.
_WIDEST: Final = Context(prec=MAX_PREC, Emax=MAX_EMAX, Emin=MIN_EMIN, traps=[])

_DECODE: Final = msgspec.json.Decoder(float_hook=_WIDEST.create_decimal).decode
_DECODE_REDUCED: Final = msgspec.json.Decoder(float_hook=_reduced).decode
_ENCODE: Final = msgspec.json.Encoder(order="sorted", decimal_format="number").encode
_LONG_NUMBER: Final = lazy_pattern("[0-9]{19}")
_DIGITS_PLAIN_MAX: Final = 4000
"""The maximum number of digits of a JSON integer that is decoded to ``int``. Python and the library msgspec refuse to
convert 4,300 digits."""


def json_python(value: Json) -> Any:
    """Decode a JSON value to new Python objects. All numbers are exact: integers become ``int``, and other numbers
    become ``Decimal``. Integers with thousands of digits become ``Decimal``, too. A ``Decimal`` may be too large to be
    stored, so check it with ``values.check_decimal``."""
    try:
        return _DECODE(value.text)
    except msgspec.ValidationError:
        return json.loads(value.text, parse_int=_whole, parse_float=_WIDEST.create_decimal)
    except RecursionError:
        raise too_deep() from None


def narrow_decoder(names: Iterable[str]) -> Callable[[str], Any]:
    """Return a function that decodes at least these members of a JSON object, as ``json_python`` does. It may raise
    ``msgspec.ValidationError`` if the value is not an object, or has integers with thousands of digits."""
    names = list(names)
    if not all(map(str.isascii, names)):
        return _DECODE  # msgspec 0.22 does not find such members of a TypedDict
    wanted = TypedDict("wanted", dict.fromkeys(names, Any), total=False)  # type: ignore[misc]  # the names are known only now
    return msgspec.json.Decoder(wanted, float_hook=_WIDEST.create_decimal).decode


def _whole(text: str) -> int | Decimal:
    return int(text) if len(text) <= _DIGITS_PLAIN_MAX else _WIDEST.create_decimal(text)


class Descending:
    """Reverses the order of a sort key. It is used if ORDER BY sorts one column in another direction than the first
    column, as in ``ORDER BY a, b DESC``."""

    __slots__ = ("key",)

    def __init__(self, key: Any) -> None:
        self.key = key

    def __lt__(self, other: Descending) -> bool:
        return bool(other.key < self.key)

    def __gt__(self, other: Descending) -> bool:
        return bool(other.key > self.key)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Descending) and bool(self.key == other.key)
