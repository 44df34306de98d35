"""Define the type ``record``. A value is a JSON object or array, and ``SqlType.fields`` may have its types."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from kvql import errors
from kvql.support.patterns import lazy_pattern
from kvql.values import Json, Type, type_of
from kvql.values.sql_types import OF_STORED, SQL_TYPES, SqlType
from kvql_server.sql.expressions.library import arrays, json_scalars
from kvql_server.sql.expressions.library.types import composites
from kvql_server.sql.expressions.library.types.base import INT32, NULL, Conversion, DataType, define, of, sized
from kvql_server.sql.expressions.library.types.jsons import Nested

_QUOTED: Final = lazy_pattern(r'[(),"\\\s]|^$', re.ASCII)


def _with_equal_fields(conversions: Sequence[Conversion | None], row: Any) -> Any:
    if not json_scalars.is_nested(row):
        return row
    members = None if arrays.is_array(row) else arrays.member_pieces(row)
    pieces = arrays.item_pieces(row) if members is None else members.values()
    if len(pieces) != len(conversions):
        return row
    fields = [
        piece if convert is None or piece == "null" else arrays.piece_of(convert(arrays.value_of(piece)))
        for piece, convert in zip(pieces, conversions, strict=True)
    ]
    # it may be compared with a row that needs no conversion
    return arrays.array_of(fields) if members is None else arrays.object_of(dict(zip(members, fields, strict=True)))


@define("record", oid=2249, array_oid=2287)
class Record(Nested):
    category = "P"

    def _fields(self, value: Json) -> list[tuple[DataType, Any]]:
        """Return the type and the value of each field. A field of an unknown type has that of its value."""
        pieces = arrays.item_pieces(value) if arrays.is_array(value) else arrays.member_pieces(value).values()
        known = dict(enumerate(self.sql.fields)) if len(self.sql.fields) == len(pieces) else {}
        fields = []
        for at, item in enumerate(map(arrays.value_of, pieces)):
            sql = known.get(at)
            if sql is None or sql.stored is Type.NULL:
                sql = SQL_TYPES["json"] if type(item) is Json else OF_STORED[type_of(item) or Type.TEXT]
            field = of(sql, self.rules)
            fields.append((field, field.from_item(item)))
        return fields

    @property
    def equal_item(self) -> Conversion | None:
        conversions = [None if sql.stored is Type.NULL else of(sql, self.rules).equal_item for sql in self.sql.fields]
        return partial(_with_equal_fields, conversions) if any(conversions) else None

    @property
    def sortable(self) -> Conversion | None:
        return self._sortable if self.rules.dialect.nulls_are_largest else None

    def _sortable(self, value: Any) -> Any:
        if not json_scalars.is_nested(value):
            return value
        return composites.sortable([composites.sort_key(*field) for field in self._fields(value)], value)

    def restored(self, form: Any) -> Any:
        return composites.restored(form) if json_scalars.is_nested(form) else form

    @property
    def has_json_spelling(self) -> bool:
        return _is_spelt_late(self.sql)

    def json_text(self, value: Json) -> Json:
        pieces = arrays.member_pieces(value)
        for name, (field, item) in zip(pieces, self._fields(value), strict=True):
            if item is not None and _is_spelt_late(field.sql):
                pieces[name] = arrays.piece_of(field.json_text(item))
        return arrays.object_of(pieces)

    def format(self, value: Json) -> str:
        texts = ["" if item is None else _quoted(field.text(item)) for field, item in self._fields(value)]
        return f"({','.join(texts)})"

    def pack(self, value: Json) -> bytes:
        fields = self._fields(value)
        parts = [INT32.pack(len(fields))]
        for field, item in fields:
            parts.append(INT32.pack(field.sql.oid))
            parts.append(NULL if item is None else sized(field.pack(field.exact(item))))
        return b"".join(parts)

    def unpack(self, data: bytes) -> Any:
        raise errors.error(errors.NOT_SUPPORTED, "record parameters are not supported")


def _is_spelt_late(sql: SqlType) -> bool:
    """Return whether a row keeps a field of this type in another form than JSON shows it."""
    return json_scalars.contains_json(sql) or sql.name == "bpchar" or any(map(_is_spelt_late, sql.fields))


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '""') + '"' if _QUOTED.search(text) else text
