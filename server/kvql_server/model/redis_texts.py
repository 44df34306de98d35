"""Convert strings of Redis into KVQL's values, and back, as KVQL's server does for Redis clients.

A text of a 64-bit integer becomes an INTEGER, other UTF-8 becomes TEXT, and the rest BYTES. All give the same bytes
when they are read. Values of other types, which only KVQL clients write, are read as their text.
"""

from __future__ import annotations

from base64 import b64decode, b64encode
from contextlib import suppress
from typing import Any, Final

from kvql.values import INTEGER_MAX, INTEGER_MIN, display
from kvql.values.json_text import item_text

_INTEGER_LENGTH_MAX: Final = len(str(INTEGER_MIN))
_BYTES: Final = "$base64"
_PRIORITY: Final = "\x06\x16"
"""Celery puts these control characters between the name of a queue and its priority. No key may contain them."""
_SHOWN_PRIORITY: Final = "\N{SYMBOL FOR ACKNOWLEDGE}\N{SYMBOL FOR SYNCHRONOUS IDLE}"


def text_of_key(data: bytes) -> str:
    """Return KVQL's key for that of a Redis client. Raises UnicodeDecodeError."""
    return data.decode().replace(_PRIORITY, _SHOWN_PRIORITY)


def bytes_of_key(key: str) -> bytes:
    return key.replace(_SHOWN_PRIORITY, _PRIORITY).encode()


def value_of(data: bytes) -> Any:
    """Return the KVQL value for the bytes of a Redis client."""
    if len(data) <= _INTEGER_LENGTH_MAX and data.removeprefix(b"-").isdigit():
        number = int(data)
        if INTEGER_MIN <= number <= INTEGER_MAX and b"%d" % number == data:  # a text such as ``007`` must stay as it is
            return number
    try:
        return data.decode()
    except UnicodeDecodeError:
        return data


def bytes_of(value: Any) -> bytes:
    """Return the bytes that a Redis client gets for a value."""
    kind = type(value)
    if kind is str:
        return str.encode(value)
    if kind is int:
        return b"%d" % value
    return value if kind is bytes else display(value).encode()


def field_of(data: bytes) -> Any:
    """Return the member of a JSON object for a value in a hash. JSON has no bytes, so these become an object."""
    value = value_of(data)
    return {_BYTES: b64encode(data).decode()} if type(value) is bytes else value


def bytes_of_field(field: Any) -> bytes:
    """Return the bytes that a Redis client gets for a member of a JSON object."""
    if type(field) is str:
        return field.encode()
    if type(field) is dict and len(field) == 1 and type(field.get(_BYTES)) is str:
        with suppress(ValueError):
            return b64decode(field[_BYTES], validate=True)
    return b"%d" % field if type(field) is int else item_text(field).encode()
