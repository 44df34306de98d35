"""Convert values to JSON and back, in the plain form or in the exact one.

The plain form is that of EXPORT. In the exact form, each value that JSON or JavaScript would change is an object with
its type and its text, such as ``{"$decimal": "0.10"}``.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from json.encoder import encode_basestring
from typing import Any, Final

import msgspec

from kvql import errors
from kvql.values import Json, as_json, display, from_python, interval_of, to_interval_micros, type_of
from kvql.values.dates import DateText
from kvql.values.texts import shorten
from kvql.values.times import timestamp_or_infinity

_SAFE: Final = 2**53
_decode: Final = msgspec.json.Decoder(float_hook=Decimal).decode
_decode_exact: Final = msgspec.json.Decoder(dict[str, str]).decode
_READERS: Final[dict[str, Callable[[str], Any]]] = {
    "$integer": int,
    "$decimal": Decimal,
    "$float": float,
    "$bytes": bytes.fromhex,
    "$timestamp": timestamp_or_infinity,
    "$interval": lambda text: interval_of(int(text)),
    "$json": Json.parse,
}


def exact(value: Any) -> str:
    """Return a value as JSON text in the exact form."""
    kind = type(value)
    if kind is str:
        return encode_basestring(value)
    if kind is Json:
        return f'{{"$json":{encode_basestring(value.text)}}}'
    if kind is DateText:
        return f'{{"$timestamp":"{value}"}}'
    if value is None or kind is bool or (kind is int and -_SAFE < value < _SAFE):
        return as_json(value)
    text = (
        value.hex() if kind is bytes else to_interval_micros(value) if isinstance(value, timedelta) else display(value)
    )
    return f'{{"${type_of(value).name.lower()}":"{text}"}}'


def parameter(raw: msgspec.Raw, *, is_exact: bool) -> Any:
    """Return the value that a piece of JSON means. Numbers keep all digits. Raises error 22023."""
    text = bytes(raw)
    try:
        if text[:1] not in b"[{":
            return from_python(_decode(text))
        if not is_exact:
            return Json.parse(text.decode())
        ((kind, written),) = _decode_exact(text).items()
        return from_python(_READERS[kind](written))
    except (ValueError, KeyError, ArithmeticError, msgspec.MsgspecError):
        hint = (
            f'pass an object as {{"$json": "JSON text"}}; valid types are {", ".join(_READERS)}' if is_exact else None
        )
        message = f"invalid parameter: {shorten(text.decode(errors='replace'))}"
        raise errors.error(errors.INVALID, message, hint=hint) from None
