"""Define the types of texts, and ``bytea``."""

from __future__ import annotations

import re
from collections.abc import Sequence
from json.encoder import encode_basestring
from typing import Any, ClassVar, Final

from kvql.errors import Error
from kvql.values import Type, display
from kvql.values.texts import decode_utf8
from kvql_server.sql.expressions.library.types.base import (
    Conversion,
    DataType,
    all_match,
    define,
    encoded_lines,
    in_quotes,
    invalid,
    refused,
)

_DISPLAYED: Final = (Type.NULL, Type.BOOLEAN, Type.INTEGER, Type.DECIMAL, Type.TEXT)
"""The types whose values become the same text under all rules."""
_ESCAPED: Final = bytes(range(32)) + b'"\\'
"""The characters that have an escape in a JSON string."""


@define("text", oid=25, array_oid=1009, spellings="text,string,clob,ntext,tinytext,mediumtext,longtext")
class Text(DataType):
    category = "S"
    plain: ClassVar[type | None] = str
    casts_parameters = False
    function_infix = ""

    def fit(self, value: str) -> str:
        return value[: max(self.sql.arguments[0], 0)]

    def adapter(self, source: DataType) -> Conversion | None:
        return source.cast_to_text or (None if source.stored in _DISPLAYED else source.text)

    def format_all(self, values: Sequence[str]) -> str | None:
        return "\0".join(values)

    def text(self, value: Any) -> str:
        if type(value) is str:
            return value
        return display(value) if type(value) is bool else super().text(value)

    def exact(self, value: Any) -> Any:
        return value

    def pack_all(self, values: Sequence[str]) -> list[bytes] | None:
        return self.send_texts(values)

    def parse_parameter(self, data: bytes) -> str:
        return decode_utf8(data)

    @property
    def member_pattern(self) -> str | None:
        if self.sql.name not in ("text", "varchar"):  # other types of strings pad, trim or cut their values
            return None
        if self.sql.arguments:
            return f'"[^"\\\\\\x00-\\x1f]{{0,{self.sql.arguments[0]}}}+"' if self.sql.arguments[0] > 0 else None
        return r'"[^"\\\x00-\x1f]*+(?:\\["\\nrt][^"\\\x00-\x1f]*+|(?!))*+"'

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        joined = b" ".join(cells)
        try:
            decode_utf8(joined)
        except Error:
            return None
        if self.sql.arguments and max(map(len, map(bytes.decode, cells))) > self.sql.arguments[0]:
            return None
        if len(joined.translate(None, _ESCAPED)) == len(joined):
            return in_quotes(cells)
        return encoded_lines(map(encode_basestring, map(bytes.decode, cells)))

    def text_forms(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        return cells

    def described(self) -> dict[str, int | None]:
        length = self.sql.arguments[0] if self.sql.modifier >= 0 else None
        return {"character_maximum_length": length, "character_octet_length": 4 * length if length else 2**30}


@define("name", oid=19, array_oid=1003, size=64)
class Name(Text):
    plain = None


@define(
    "varchar", oid=1043, array_oid=1015, spellings="character varying,char varying,varying character,nvarchar,varchar2"
)
class Varchar(Text):
    takes = "length"


@define("bpchar", oid=1042, array_oid=1014, spellings="character,char,nchar,native character")
class Padded(Varchar):
    """Under PostgreSQL's rules, spaces at the end have no meaning. They are not stored, and clients get them back.
    KVQL's own rules store and read them as they are given, so a column can have both forms.

    A computed value whose type has no length must carry its own spaces, as that of ``coalesce(c, 'x')`` does. They are
    removed where it is compared or used as a text."""

    casts_parameters = True

    plain = None

    def parse(self, text: str) -> str:
        return text.rstrip(" ") if self.narrows else text

    def convert(self, value: Any) -> str:
        return self.parse(display(value))

    @property
    def narrows(self) -> bool:
        return self.rules.dialect.has_exact_types

    @property
    def normal(self) -> Conversion:
        return _trimmed

    @property
    def normal_when_read(self) -> Conversion | None:
        return _trimmed if self.narrows else None

    @property
    def carries_padding(self) -> bool:
        return self.narrows and not self.sql.arguments

    @property
    def equal_item(self) -> Conversion | None:
        return _trimmed if self.carries_padding else None

    @property
    def cast_to_text(self) -> Conversion | None:
        return self.equal_item

    @property
    def sortable(self) -> Conversion | None:
        return _before_padding if self.carries_padding else None

    def restored(self, form: Any) -> Any:
        return form.partition("\0")[2] if type(form) is str else form

    def fit(self, value: str) -> str:
        return self.parse(super().fit(value))

    def format_all(self, values: Sequence[str]) -> None:
        return None

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        return super().member_texts([cell.rstrip(b" ") for cell in cells])

    def _padded(self, text: str) -> str:
        return text.ljust(self.sql.arguments[0] if self.sql.arguments else 0)

    def text(self, value: Any) -> str:
        text = super().text(value)
        return self._padded(text) if self.narrows else text

    @property
    def has_json_spelling(self) -> bool:
        return self.narrows and bool(self.sql.arguments)

    def send_text(self, value: Any) -> bytes:
        return super().send_text(self._padded(self.text(value)))


def _trimmed(value: Any) -> Any:
    return value.rstrip(" ") if type(value) is str else value


def _before_padding(value: Any) -> Any:
    return f"{_trimmed(value)}\0{value}" if type(value) is str else value


@define("char", oid=18, array_oid=1002, size=1, spellings='"char"')
class Letter(DataType):
    """One character, as PostgreSQL's catalog uses it."""

    category = "Z"
    function_infix = ""

    def parse(self, text: str) -> str:
        return text[:1].rstrip(" ") if self.narrows else text

    def convert(self, value: Any) -> str:
        is_code = self.narrows and type(value) is int and 0 < value < 128
        return chr(value) if is_code else self.parse(display(value))

    @property
    def narrows(self) -> bool:
        return self.rules.dialect.has_exact_types


_OCTAL: Final = {byte: f"\\{byte:03o}" for byte in (*range(32), *range(127, 256))} | {ord("\\"): "\\\\"}


@define("bytea", oid=17, array_oid=1001, spellings="bytea,bytes,blob,binary,varbinary")
class Bytea(DataType):
    stored = Type.BYTES
    casts_parameters = False
    function_infix = ""

    def parse(self, text: str) -> bytes:
        if text.startswith("\\x"):
            try:
                return bytes.fromhex(text[2:])
            except ValueError:
                raise invalid("bytes", text) from None
        if not self.rules.dialect.has_exact_types:
            return text.encode()
        from kvql.values.spellings import unescaped_bytes

        return unescaped_bytes(text)

    def convert(self, value: Any) -> bytes:
        if type(value) is not bytes:
            raise refused(value, "BYTES")
        return value

    def to_item(self, value: bytes) -> str:
        return self.format(value)

    def from_item(self, item: Any) -> Any:
        if type(item) is str:  # functions such as array_agg write bytes as literals
            item = re.sub(r"^x'(.*)'$", r"\\x\1", item)
            if self.rules.escapes_bytes:  # a row has its fields as the session writes them
                return self.parse(item)
        return super().from_item(item)

    @property
    def has_json_spelling(self) -> bool:
        return True

    def format(self, value: bytes) -> str:
        return "\\x" + value.hex()

    def text(self, value: Any) -> str:
        if type(value) is bytes and self.rules.escapes_bytes:
            return value.decode("latin-1").translate(_OCTAL)
        return super().text(value)

    def pack(self, value: bytes) -> bytes:
        return value

    def unpack(self, data: bytes) -> bytes:
        return bytes(data)

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        if not all_match(rb"\\x(?:[0-9a-fA-F]{2}|(?!))*+", cells):
            return None
        return in_quotes(b"\n".join(cells).lower().replace(b"\\", b"\\\\").split(b"\n"))

    def text_forms(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        return encoded_lines(map("\\x".__add__, map(bytes.hex, cells)))
