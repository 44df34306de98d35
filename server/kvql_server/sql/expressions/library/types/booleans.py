"""Define the type ``boolean``."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Any, Final

from kvql.values import Type
from kvql_server.sql.expressions.library.types.base import DataType, define, invalid, refused

TRUTHS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "on", "1"), True),
    **dict.fromkeys(("false", "f", "no", "n", "off", "0"), False),
}
_BEGINNINGS: Final = {"tr": True, "tru": True, "ye": True, "fa": False, "fal": False, "fals": False, "of": False}
_FORM: Final = struct.Struct("!?")


@define("bool", oid=16, array_oid=1000, size=1, spellings="boolean")
class Boolean(DataType):
    stored = Type.BOOLEAN
    category = "B"
    casts_parameters = False
    function_infix = ""

    def parse(self, text: str) -> bool:
        truth = TRUTHS.get(text.strip().lower())
        if truth is None and self.rules.dialect.has_exact_types:
            truth = _BEGINNINGS.get(text.strip().lower())
        if truth is None:
            raise invalid("boolean", text)
        return truth

    def convert(self, value: Any) -> bool:
        if type(value) not in (bool, int):
            raise refused(value, "BOOLEAN")
        return bool(value)

    @property
    def member_pattern(self) -> str:
        return "true|false"

    def format(self, value: bool) -> str:
        return "t" if value else "f"

    def format_all(self, values: Sequence[bool]) -> str:
        return "\0".join(map("ft".__getitem__, values))

    def pack(self, value: bool) -> bytes:
        return _FORM.pack(value)

    def pack_all(self, values: Sequence[bool]) -> list[bytes]:
        return list(map(_FORM.pack, values))

    def unpack(self, data: bytes) -> Any:
        return _FORM.unpack(data)[0]
