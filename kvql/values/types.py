"""The types of KVQL's values, and functions that convert these values from and to Python objects."""

from __future__ import annotations

import enum
from collections.abc import Callable
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, Final, TypeAlias

from kvql import errors
from kvql.values.intervals import SplitInterval, interval_of, to_interval_micros
from kvql.values.json_text import Json
from kvql.values.limits import INTEGER_MAX, INTEGER_MIN, check_decimal, check_text
from kvql.values.scalars import plain_scalar
from kvql.values.times import plain_utc, utc


class Type(enum.IntEnum):
    """The types of values, in the order in which ORDER BY sorts them. Their numbers are stored on disk.

    So never change the number of a type.
    """

    NULL = 0
    BOOLEAN = 1
    INTEGER = 2
    DECIMAL = 3
    FLOAT = 4
    TIMESTAMP = 5
    TEXT = 6
    BYTES = 7
    JSON = 8
    INTERVAL = 9


Value: TypeAlias = bool | int | Decimal | float | str | bytes | datetime | Json | None
"""The Python types of all values that KVQL can store."""

_TYPE_OF: Final[dict[type, Type]] = {
    type(None): Type.NULL,
    bool: Type.BOOLEAN,
    int: Type.INTEGER,
    Decimal: Type.DECIMAL,
    float: Type.FLOAT,
    datetime: Type.TIMESTAMP,
    str: Type.TEXT,
    bytes: Type.BYTES,
    Json: Type.JSON,
    timedelta: Type.INTERVAL,
    SplitInterval: Type.INTERVAL,
}


def type_of(value: object) -> Type:
    """Return the KVQL type of a Python value. Raise ``TypeError`` for other Python types."""
    try:
        return _TYPE_OF[type(value)]
    except KeyError:
        raise TypeError(f"not a KVQL value: {type(value).__name__}") from None


def from_python(value: Any) -> Value | timedelta:
    """Convert a Python object into a KVQL value. Raise error 22023 or 22003 if that is impossible.

    dict, list and tuple become JSON. A datetime without a zone is taken as UTC, and a date as its midnight in UTC.
    bytearray and memoryview become BYTES. An object of a subclass, such as ``IntEnum`` or ``pandas.Timestamp``, becomes
    an object of the base class. Numbers and times of numpy become those of Python, and ``NaT`` and ``NA`` become None.
    """
    made: Value | timedelta = value
    kind = type(value)
    if (kind is int and INTEGER_MIN <= value <= INTEGER_MAX) or (kind is str and value.isascii()):
        return made  # the cases below are slower, because each looks up a member of an enum
    match _TYPE_OF.get(kind):
        case Type.TEXT:
            check_text(value)
            made = value
        case Type.INTEGER:
            made = check_decimal(Decimal(value))
        case Type.TIMESTAMP:
            made = utc(value)
        case Type.DECIMAL:
            made = check_decimal(value)
        case Type.INTERVAL:
            made = interval_of(to_interval_micros(value))
        case None:
            made = _from_other(value)
        case _:
            made = value
    return made


_BASES: Final[dict[type[Any], Callable[[Any], Any]]] = {
    int: int.__int__,
    float: float.__float__,
    str: str.__str__,
    bytes: bytes.__bytes__,
    Decimal: Decimal,
}
"""For each type, the function that returns the value of an object of a subclass.

``str(…)`` would call the method of the subclass. For a member of ``class Colour(str, Enum)``, it returns the name.
"""


def _from_other(value: Any) -> Value | timedelta:
    if isinstance(value, dict | list | tuple):
        return Json.dump(value)
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    for base, plain in _BASES.items():
        if isinstance(value, base):
            return from_python(plain(value))
    if (scalar := plain_scalar(value)) is not value:
        return from_python(scalar)
    if isinstance(value, date):
        return plain_utc(value)
    if isinstance(value, timedelta):
        return from_python(timedelta(value.days, value.seconds, value.microseconds))
    raise errors.error(
        errors.INVALID,
        f"parameters of type {type(value).__name__} are not supported",
        hint="pass None, bool, int, float, Decimal, str, bytes, date, datetime, timedelta, dict or list",
    )


def to_python(value: Any) -> Any:
    """Convert a KVQL value into the Python object that users of the API get: JSON becomes a dict or a list."""
    return value.to_python() if type(value) is Json else value


def encoded_size(value: Value) -> int:
    """Return the size of a value in bytes, as it counts towards the size limit."""
    if isinstance(value, str):
        return len(value) if value.isascii() else len(value.encode())
    if isinstance(value, bytes):
        return len(value)
    if isinstance(value, Json):
        return len(value.text.encode())
    if isinstance(value, Decimal):
        return len(str(value))
    return 0 if value is None else 1 if isinstance(value, bool) else 8
