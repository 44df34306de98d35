"""Define the arrays of all types. A value is a JSON array, and the record of the element handles each item."""

from __future__ import annotations

import math
import re
import struct
from collections.abc import Sequence
from functools import partial
from itertools import islice
from typing import Any, Final

from kvql import errors
from kvql.support.patterns import lazy_pattern
from kvql.values import Json, Type
from kvql.values.json_text import is_object
from kvql.values.sql_types import BY_OID, SQL_TYPES, SqlType
from kvql.values.texts import shorten
from kvql_server.sql.expressions.library import arrays
from kvql_server.sql.expressions.library.environment import Rules
from kvql_server.sql.expressions.library.types import composites
from kvql_server.sql.expressions.library.types.base import (
    CLASSES,
    INT32,
    NULL,
    Conversion,
    DataType,
    all_match,
    invalid,
    of,
    plain_text,
    refused,
    sized,
)
from kvql_server.sql.expressions.library.types.numbers import Signed

_QUOTED: Final = lazy_pattern(r'[{},"\\\s]|^(?:null)?$', re.IGNORECASE | re.ASCII)
_HEAD: Final = struct.Struct("!iiI")
"""The number of dimensions, whether there is a NULL, and the OID of the element."""
_DIMENSIONS_MAX: Final = 6
_ITEMS_AS_MEMBERS: Final = frozenset({"int2", "int4", "int8", "numeric", "text", "varchar", "uuid"})
"""The types whose values are spelt in an array as they are in a row."""

_CATEGORIES_WITH_SPACES: Final = frozenset("SZE")
"""Strings, single characters and enums, whose values can begin or end with a no-break space."""


class Array(DataType):
    stored = Type.JSON
    category = "A"
    lower_bound = 1

    def __init__(self, sql: SqlType, rules: Rules) -> None:
        super().__init__(sql, rules)
        assert sql.element is not None
        self.element = of(sql.element, rules)

    def is_dimension(self, item: Any) -> bool:
        return self.element.stored is not Type.JSON and arrays.is_array(item)

    def _items(self, value: Any) -> list[Any]:
        items = arrays.items_of(value)
        if items is None:
            raise invalid("array", value) if type(value) is str else refused(value, "an array")
        return items

    def sizes(self, value: Any) -> list[int]:
        """Return the length of each dimension. An empty array has none."""
        sizes = []
        while items := self._items(value):
            sizes.append(len(items))
            if not self.is_dimension(value := items[0]):
                break
        return sizes

    def leaves(self, value: Any) -> list[Any]:
        """Return the items of all dimensions."""
        items = self._items(value)
        if Json not in map(type, items):
            return items
        return [one for item in items for one in (self.leaves(item) if self.is_dimension(item) else [item])]

    def check_dimensions_allowed(self) -> None:
        """Raise error 0A000 if a second dimension could not be told from an item."""
        if self.element.stored is Type.JSON:
            raise errors.error(errors.NOT_SUPPORTED, f"multidimensional {self.sql.title} is not supported")

    def _is_rectangular(self, value: Json) -> bool:
        level = self._items(value)
        while any(map(self.is_dimension, level)):
            rows = [self._items(item) if self.is_dimension(item) else [] for item in level]
            if not rows[0] or len(set(map(len, rows))) > 1:
                return False
            level = [item for row in rows for item in row]
        return True

    def map(self, function: Conversion, value: Any) -> Json:
        """Apply a function to the items of all dimensions that are not NULL."""
        results = []
        for item in self._items(value):
            if item is not None:
                item = self.map(function, item) if self.is_dimension(item) else function(item)
            results.append(item)
        return arrays.array_of_values(results)

    def _stored(self, cast: Conversion, item: Any) -> Any:
        value = cast(item)
        return None if value is None else self.element.to_item(value)

    def member_texts(self, cells: Sequence[bytes]) -> Sequence[bytes] | None:
        item = rb"(?!(?i:null)[,}])[\w.+@:/-]++"  # one that needs no quotes
        if self.element.sql.name not in _ITEMS_AS_MEMBERS or self.sql.arguments:
            return None
        if not all_match(rb"\{(?:%b(?:,%b|(?!))*+)?\}" % (item, item), cells):
            return None
        rows = [cell[1:-1].split(b",") if cell != b"{}" else [] for cell in cells]
        items = [one for row in rows for one in row]
        members = self.element.member_texts(items) if items else ()
        if members is None:
            return None
        rest = iter(members)
        return [b"[%b]" % b", ".join(islice(rest, len(row))) for row in rows]

    # ── casts ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def parse(self, text: str) -> Json:
        texts = arrays.texts_in(text, trims_unicode_spaces=self.element.category not in _CATEGORIES_WITH_SPACES)
        if texts is None:
            return self.convert(text)
        if self.rules.dialect.has_exact_types and texts.text.find("[", 1) > 0:
            if any(map(arrays.is_array, self._items(texts))):
                self.check_dimensions_allowed()
            if not self._is_rectangular(texts):
                raise errors.error(errors.BAD_CAST, f"malformed array literal: {shorten(text)}")
        return self.map(partial(self._stored, self.element.expression_cast), texts)

    def convert(self, value: Any) -> Json:
        element = self.element
        if element.stored is Type.JSON:
            return arrays.array_of_values(self._items(value))
        if isinstance(element, Signed) and {*map(type, numbers := self._items(value))} == {int}:
            # an integer stays as it is, so only the limits of the type matter
            element.cast(min(numbers))
            element.cast(max(numbers))
            return arrays.array_of_integers(numbers)
        cast = element.from_item if element.stored is Type.BYTES else element.cast
        return self.map(partial(self._stored, cast), value)

    def adapter(self, source: DataType) -> Conversion | None:
        if not isinstance(source, Array) or source.element.sql.name == self.element.sql.name:
            return None
        if isinstance(source.element, Signed) and isinstance(self.element, Signed) and type(self) is Array:
            return self.convert
        cast = self.element.cast_from(source.element.sql)
        read = source.element.from_item
        convert = partial(source.map, lambda item: self._stored(cast, read(item)))
        if self.element.stored is Type.JSON and source.element.stored is Type.TEXT:
            return partial(self._from_one_dimension, source, convert)
        return convert

    def _from_one_dimension(self, source: Array, convert: Conversion, value: Any) -> Any:
        if self.rules.dialect.has_exact_types and len(source.sizes(value)) > 1:
            self.check_dimensions_allowed()
        return convert(value)

    @property
    def normal(self) -> Conversion | None:
        return None if self.element.normal is None else self._normal

    @property
    def normal_when_read(self) -> Conversion | None:
        return None if self.element.normal_when_read is None else self._normal

    def _normal(self, value: Any) -> Any:
        convert = self.element.normal
        assert convert is not None
        if type(value) is list:  # an index has decoded it
            return list(map(self._normal, value))
        return self.map(convert, value) if arrays.is_array(value) else convert(value)

    @property
    def equal_item(self) -> Conversion | None:
        convert = self.element.equal_item
        if convert is None:
            return None
        return lambda value: self.map(convert, value) if arrays.is_array(value) else value

    @property
    def sortable(self) -> Conversion | None:
        if self.rules.dialect.nulls_are_largest:
            return self._sortable
        convert = self.element.sortable
        if convert is None:
            return None
        read = self.element.from_item
        return lambda value: self.map(lambda item: convert(read(item)), value) if arrays.is_array(value) else value

    def _sortable(self, value: Any) -> Any:
        """The items of all dimensions decide first, and then the dimensions."""
        if not arrays.is_array(value):
            return value
        element = self.element
        sizes = self.sizes(value)
        keys = [composites.sort_key(element, element.from_item(item)) for item in self.leaves(value)]
        return composites.sortable([keys, [len(sizes), *sizes]], value)

    def restored(self, form: Any) -> Any:
        if is_object(form):
            return composites.restored(form)
        return self.map(partial(self._stored, self.element.restored), form) if arrays.is_array(form) else form

    @property
    def has_json_spelling(self) -> bool:
        return self.element.has_json_spelling or self.element.sql.name in ("json", "jsonb")

    def json_text(self, value: Any) -> Json:
        return self.map(lambda item: self.element.json_text(self.element.from_item(item)), value)

    # ── text ──────────────────────────────────────────────────────────────────────────────────────────────────────

    def format(self, value: Any) -> str:
        return f"{{{','.join(map(self._item_text, self._items(value)))}}}"

    def text(self, value: Any) -> str:
        return plain_text(value, self.rules) if arrays.array_in(value) is None else self.format(value)

    def _item_text(self, item: Any) -> str:
        if item is None:
            return "NULL"
        if self.is_dimension(item):
            return self.format(item)
        text = self.element.text(self.element.from_item(item))
        return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"' if _QUOTED.search(text) else text

    # ── PostgreSQL's protocol ─────────────────────────────────────────────────────────────────────────────────────

    def exact(self, value: Any) -> Any:
        if not arrays.is_array(value) and not self.element.names_objects:
            raise self.mismatch(value)
        return value

    def parse_parameter(self, data: bytes) -> Any:
        if self.element.sql.name == "bpchar" and not self.sql.arguments:
            return of(SQL_TYPES["text"].array, self.rules).parse_parameter(data)  # the items keep their padding
        return self.element.parse_parameter(data) if self.sql.has_labels else super().parse_parameter(data)

    def pack(self, value: Json) -> bytes:
        element = self.element
        items = self._items(value)
        sizes = [len(items)]
        while items and all(map(self.is_dimension, items)):
            inner = [self._items(item) for item in items]
            (size,) = set(map(len, inner))
            sizes.append(size)
            items = [item for some in inner for item in some]
        bounds = [struct.pack("!ii", size, self.lower_bound) for size in sizes if items]
        cells = [NULL if one is None else sized(element.pack(element.exact(element.from_item(one)))) for one in items]
        return b"".join([_HEAD.pack(len(bounds), None in items, element.sql.oid), *bounds, *cells])

    def unpack(self, data: bytes) -> Json:
        count, _, oid = _HEAD.unpack_from(data)
        given = self.element.sql if oid == self.element.sql.oid else BY_OID.get(oid)
        if not 0 <= count <= _DIMENSIONS_MAX or given is None or given.stored is not self.element.stored:
            raise ValueError
        sizes = struct.unpack_from(f"!{2 * count}i", data, _HEAD.size)[::2]
        cells = _cells(data, _HEAD.size + 8 * count)
        if len(cells) != (math.prod(sizes) if sizes else 0) or min(sizes, default=0) < 0:
            raise ValueError
        items = [None if cell is None else self._stored(self.element.unpack, cell) for cell in cells]
        for size in sizes[:0:-1] if items else ():
            items = [arrays.array_of_values(items[at : at + size]) for at in range(0, len(items), size)]
        return arrays.array_of_values(items)


CLASSES["[]"] = Array


def _cells(data: bytes, at: int) -> list[bytes | None]:
    """Split the rest of the data into binary forms, each of which follows its length."""
    cells: list[bytes | None] = []
    while at < len(data):
        (size,) = INT32.unpack_from(data, at)
        at += INT32.size
        if not -1 <= size <= len(data) - at:
            raise ValueError
        cells.append(None if size < 0 else data[at : at + size])
        at += max(size, 0)
    return cells
