"""Decode the backslash escapes of COPY's text format, for data files, dumps and the PostgreSQL port.

The rules are those of the page COPY in PostgreSQL's manual, under "Text Format". An octal or hexadecimal escape stands
for one byte, so ``\\303\\251`` is "é". A backslash before any other character stands for that character.
"""

from __future__ import annotations

import re
from typing import Final

from kvql import errors
from kvql.values.texts import decode_utf8

CONTROL_CHARACTERS: Final = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"v": b"\v"}
_ESCAPE: Final = re.compile(rb"\\(?:([0-7]{1,3})|x([0-9a-fA-F]{1,2})|(.?))", re.DOTALL)


def unescape_bytes(field: bytes) -> bytes:
    """Return the bytes that a field stands for. Compare the field with the NULL marker first."""
    return _ESCAPE.sub(_byte_of, field)


def unescape(field: str) -> str:
    """Return the string that a field stands for. Raise 22021 if its escapes give NUL or invalid UTF-8."""
    return decode_utf8(unescape_bytes(field.encode())) if "\\" in field else field


def _byte_of(escape: re.Match[bytes]) -> bytes:
    octal, hexadecimal, other = escape.groups()
    if other == b"":
        raise errors.error(errors.INVALID, "a COPY row ends with a backslash", hint="write a line break as \\n")
    if other:
        return CONTROL_CHARACTERS.get(other, other)
    return bytes([int(octal, 8) & 255 if octal else int(hexadecimal, 16)])
