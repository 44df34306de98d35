"""Define ``json``, ``jsonb`` and ``jsonpath``.

A value of the type JSON is an object or an array. In an expression, a cast to JSON can also give a number, a text or a
truth value, and JSON's null if the dialect tells it from NULL (``json_scalars``).
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Any, Final

from kvql.values import Json, Type, json_normal
from kvql.values.json_text import JSON_NULL, STORED_NULL
from kvql.values.limits import NESTING_MAX
from kvql.values.texts import decode_utf8
from kvql_server.sql.expressions.library import arrays, json_scalars
from kvql_server.sql.expressions.library.types.base import Conversion, DataType, define, encoded_lines, invalid, refused

_PART: Final = 500
"""The number of documents of a COPY that are checked together."""


def json_value(value: Any) -> Any:
    """Read a text as JSON of any kind. A value that a field of a document can have stays as it is."""
    if value is None or type(value) in (bool, int, Decimal, Json):
        return value
    if type(value) is not str:
        raise refused(value, "JSON")
    if value.lstrip()[:1] in ("{", "["):
        return Json.parse(value)
    items = arrays.items_of(f"[{value}]")
    if items is None or len(items) != 1:
        error = invalid("json", value)
        error.hint = "a JSON string must be in double quotes, as in '\"a\"'; to convert a plain string, use to_jsonb(…)"
        raise error
    return items[0]


def json_or_null(value: Any) -> Any:
    """Do the same as ``json_value``, but return JSON's null for the text ``null``."""
    return None if value is None else json_scalars.member(json_value(value))


class Nested(DataType):
    """A type whose values are JSON objects or arrays."""

    stored = Type.JSON

    def parse(self, text: str) -> Any:
        return Json.parse(text)

    def convert(self, value: Any) -> Any:
        if type(value) is not Json:
            raise refused(value, "JSON")
        return value


@define("json", oid=114, array_oid=199)
class PlainJson(Nested):
    width = 1

    @property
    def expression_cast(self) -> Conversion:
        return json_or_null if self.rules.dialect.has_json_scalars else json_value

    def adapter(self, source: DataType) -> Conversion | None:
        # write a JSON string with its quotes, or the cast would read its content as JSON
        return arrays.piece_of if isinstance(source, PlainJson) else None

    def to_item(self, value: Any) -> Any:
        return json_scalars.to_item(value)

    def from_item(self, item: Any) -> Any:
        if type(item) is not str or item != STORED_NULL:
            return item
        return JSON_NULL if self.rules.dialect.has_json_scalars else None

    def json_text(self, value: Any) -> Any:
        return value

    def format(self, value: Any) -> str:
        return arrays.piece_of(value)

    def text(self, value: Any) -> str:
        return self.format(value)

    def exact(self, value: Any) -> Any:
        return value

    def unpack(self, data: bytes) -> Any:
        return json_or_null(decode_utf8(data))

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        try:
            texts = list(map(bytes.decode, cells))
        except UnicodeDecodeError:
            return None
        normal: list[Any] = []
        for start in range(0, len(texts), _PART):
            normal += json_normal.of_texts(texts[start : start + _PART])
        if not all(normal):
            return None
        # inside a row, a document is nested one level deeper
        if not all(json_normal.of_text(f"[{text}]") for text in normal if len(text) >= 2 * NESTING_MAX):
            return None
        return encoded_lines(normal)

    def text_forms(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        return cells

    def as_parameter(self, value: Any) -> Any:
        """Leave JSON that is not an array or object as a text, for a cast to read."""
        return value if json_scalars.is_nested(value) else arrays.piece_of(value)


@define("jsonb", oid=3802, array_oid=3807)
class Jsonb(PlainJson):
    width = 2

    @property
    def sortable(self) -> Conversion | None:
        return json_scalars.sortable if self.rules.dialect.has_json_scalars else None

    def restored(self, form: Any) -> Any:
        return json_scalars.restored(form)

    def format(self, value: Any) -> str:
        return json_scalars.normal_piece(arrays.piece_of(value))

    def pack(self, value: Any) -> bytes:
        return b"\1" + self.format(value).encode()

    def unpack(self, data: bytes) -> Any:
        if data[:1] != b"\1":
            raise ValueError
        return super().unpack(data[1:])

    def text_forms(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        return [cell[1:] for cell in cells] if {cell[:1] for cell in cells} == {b"\1"} else None


@define("jsonpath", oid=4072, array_oid=4073)
class JsonPath(DataType):
    """A path is a text until a function reads it."""
