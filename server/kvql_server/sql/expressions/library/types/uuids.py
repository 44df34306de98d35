"""Define the type ``uuid``."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from kvql_server.sql.expressions.library.types.base import Spelt, all_match, define, encoded_lines, in_quotes

_STORED: Final = "[0-9a-f]{8}-(?:[0-9a-f]{4}-){3}[0-9a-f]{12}"


@define("uuid", oid=2950, array_oid=2951, size=16)
class Uuid(Spelt):
    casts_parameters = False

    def spell(self, text: str) -> str:
        digits = text[1:-1] if text[:1] + text[-1:] == "{}" else text
        if not re.fullmatch(r"[0-9a-fA-F]{4}(?:-?[0-9a-fA-F]{4}){7}", digits):
            raise ValueError
        digits = digits.replace("-", "").lower()
        return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"

    @property
    def member_pattern(self) -> str:
        return f'"{_STORED}"'

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        if all_match(_STORED.encode(), cells):
            return in_quotes(cells)
        digits = b"[0-9a-fA-F]{4}(?:-?[0-9a-fA-F]{4}){7}"
        if not all_match(rb"(?:%b|\{%b\})" % (digits, digits), cells):
            return None
        plain = b"\n".join(cells).lower().translate(None, b"{}-").split(b"\n")
        return [b'"%b-%b-%b-%b-%b"' % (one[:8], one[8:12], one[12:16], one[16:20], one[20:]) for one in plain]

    def text_forms(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        return encoded_lines(map(bytes.hex, cells))

    def pack(self, value: str) -> bytes:
        return bytes.fromhex(self.spell(value).replace("-", ""))

    def unpack(self, data: bytes) -> str:
        return self.spell(data.hex())
