"""Write a value as the text of a file for ``\\edit``, and read the edited text as a value of the same type."""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from typing import Any, Final

import msgspec

from kvql.errors import Error
from kvql.values import Json, Type, display, from_python, parse_timestamp, type_of
from kvql.values.texts import shorten
from kvql_shell.scripts.given_values import json_value

_HEX_LINE_BYTES: Final = 32
_READERS: Final[dict[Type, Callable[[str], Any]]] = {
    Type.BOOLEAN: lambda text: {"true": True, "false": False}[text.lower()],
    Type.INTEGER: int,
    Type.DECIMAL: Decimal,
    Type.FLOAT: float,
    Type.BYTES: bytes.fromhex,
    Type.TIMESTAMP: parse_timestamp,
}


def to_text(value: Any) -> str:
    """Return a text with a line end, because most editors would add one."""
    if type(value) is Json:
        return msgspec.json.format(value.text, indent=2) + "\n"  # this does not respell numbers
    if type(value) is bytes:
        return value.hex("\n", -_HEX_LINE_BYTES) + "\n"
    return "null\n" if value is None else display(value).removesuffix("\n") + "\n"


def from_text(text: str, old: Any) -> Any:
    """Return a value of the type of ``old``, or raise ``ValueError``. Any JSON can replace NULL."""
    kind = type_of(old)
    if kind is Type.TEXT:
        return text if old.endswith("\n") else text.removesuffix("\n")
    return as_type(text, kind)


def as_type(text: str, kind: Type) -> Any:
    """Read a text as a value of a type other than TEXT, or raise ``ValueError``."""
    if kind in (Type.NULL, Type.JSON):
        new = json_value(text)
    else:
        try:
            new = _READERS[kind](text.strip())
        except (ValueError, KeyError, ArithmeticError, Error):
            new = None
    new = from_python(new)
    if kind is not Type.NULL and type_of(new) is not kind:
        wanted = "an object or an array" if kind is Type.JSON else f"of type {kind.name.lower()}"
        raise ValueError(f"{shorten(text.strip())} is not {wanted}; to change the type, use UPDATE")
    return new
