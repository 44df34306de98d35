"""Write rows as a Parquet file. A column has one type, which is known only at the end. So the rows are first written to
a second file, as texts, which PyArrow then converts.

A column gets its declared type if all its values fit. They may not: under KVQL's rules, an ``integer`` has 64 bits.
"""

from __future__ import annotations

import json
import os
import re
import tempfile
from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from decimal import Decimal
from typing import Any, Final

from kvql.files import parquet
from kvql.files.parquet import Column
from kvql.files.writers import Row, in_batches
from kvql.language.names import KEY, VALUE, listed, quoted, short
from kvql.result import Notice, ResultColumn
from kvql.values import Json, Type, as_json, display, sql_types
from kvql.values.dates import without_midnights
from kvql.values.sql_types import SqlType

_DIGITS_MAX: Final = 38
_KINDS: Final = {int: "integer", float: "float", bool: "boolean", bytes: "bytes", datetime: "timestamp", Json: "json"}
_OF_STORED: Final = {
    Type.INTEGER: "integer", Type.DECIMAL: "decimal", Type.FLOAT: "float", Type.BOOLEAN: "boolean", Type.BYTES: "bytes",
    Type.TIMESTAMP: "timestamp", Type.JSON: "json",
}  # fmt: skip
_NARROW: Final[dict[str, tuple[str, Callable[[Any], bool]]]] = {
    "int2": ("integer16", lambda value: type(value) is int and -(2**15) <= value < 2**15),
    "int4": ("integer32", lambda value: type(value) is int and -(2**31) <= value < 2**31),
    "date": ("date", lambda value: display(value).endswith(("T00:00:00Z", "infinity"))),
    "timestamp": ("local timestamp", lambda value: type(value) is datetime),
    "time": ("time", lambda value: type(value) is str and value[:2] < "24"),
}
"""For the declared types that the values do not show: the type in the file, and the test whether a value fits."""
_ITEMS: Final = {
    "int2": _NARROW["int2"],
    "int4": _NARROW["int4"],
    "int8": ("integer", lambda value: type(value) is int),
    "bool": ("boolean", lambda value: type(value) is bool),
    "float8": ("float", lambda value: type(value) in (int, Decimal)),
    "date": ("date", lambda value: type(value) is str and value.endswith("T00:00:00Z")),
    **dict.fromkeys(("text", "varchar"), ("text", lambda value: type(value) is str)),
}
"""The same for the items of arrays. Other arrays are written as JSON."""
_text: Final = json.JSONEncoder(ensure_ascii=False).encode


def _type_of(declared: str) -> SqlType | None:
    """Return the type that ``ResultColumn.declared`` names, or None if it isn't a built-in type."""
    found = sql_types.SQL_TYPES.get(re.sub(r"\(.*\)", "", declared))
    return found and found.sized(map(int, re.findall(r"(?<=[(,])[0-9]+", declared)))


class _Column:
    """Converts the values of a column to texts, and finds the type that all of them have."""

    def __init__(self, declared: str, stored: Type | None) -> None:
        self.kinds: set[type] = set()
        self._sql = _type_of(declared) or sql_types.OF_STORED[stored or Type.NULL]
        self._is_json = declared in ("json", "jsonb")
        element = self._sql.element
        self._narrow = _NARROW.get(self._sql.name) if element is None else _ITEMS.get(element.name)
        self._whole = self._fraction = 0

    def cells(self, values: Sequence[Any]) -> list[str]:
        """Return the values as JSON strings, or null."""
        if self._is_json:
            values = [value if value is None else Json(as_json(value)) for value in values]
        kinds = set(map(type, values)) - {type(None)}
        self.kinds |= kinds
        if self._narrow is not None and not all(map(self._narrow[1], self._items(values))):
            self._narrow = None
        texts = [None if value is None else display(value) for value in values] if kinds != {str} else values
        for text in filter(None, texts) if kinds <= {int, Decimal} else ():
            whole, _, fraction = text.lstrip("-").partition(".")
            self._whole = max(self._whole, len(whole.lstrip("0")))
            self._fraction = max(self._fraction, len(fraction))
        if self._sql.name == "_date":
            texts = [text and without_midnights(text) for text in texts]
        return ["null" if text is None else _text(text) for text in texts]

    def _items(self, values: Sequence[Any]) -> list[Any]:
        if self._sql.element is not None:
            values = [item for value in values if type(value) is Json for item in value.load()]
        return [value for value in values if value is not None]

    def typed(self, name: str) -> Column:
        """Return the column with the type that has every value exactly."""
        if self._narrow is not None:
            return Column(name, self._narrow[0], is_list=self._sql.element is not None)
        is_numeric = self._sql.stored is Type.DECIMAL
        if self.kinds <= {int, Decimal} and (is_numeric or Decimal in self.kinds):
            precision, scale, *_ = (*self._sql.arguments, 0) if is_numeric and self._sql.arguments else (0, 0)
            if 0 < precision <= _DIGITS_MAX and self._fraction <= scale <= precision - self._whole:
                return Column(name, "decimal", precision, scale)
            fits = self._whole + self._fraction <= _DIGITS_MAX
            return Column(name, "decimal", _DIGITS_MAX, self._fraction) if fits else Column(name, "text")
        if not self.kinds:
            return Column(name, _OF_STORED.get(self._sql.stored, "text"))
        return Column(name, _KINDS.get(next(iter(self.kinds)), "text") if len(self.kinds) == 1 else "text")


def write(path: str, names: Sequence[str], types: Sequence[ResultColumn], rows: Iterable[Row]) -> list[Notice]:
    """Write rows whose columns have different ``names``. Return a notice if values have become text."""
    columns = [_Column(one.declared, one.type) for one in types]
    pattern = "{" + ", ".join([f'"c{at}": %s' for at in range(len(names))]) + "}\n"
    with tempfile.TemporaryDirectory(prefix=".kvql-export-", dir=os.path.dirname(path)) as folder:
        # on Windows, the writer can open this file only after it is closed
        with open(os.path.join(folder, "rows.jsonl"), "w", encoding="utf-8", newline="") as spool:
            for batch in in_batches(rows):
                cells = [column.cells(values) for column, values in zip(columns, zip(*batch, strict=True), strict=True)]
                spool.writelines([pattern % row for row in zip(*cells, strict=True)])
        typed = [one.typed(name) for name, one in zip(names, columns, strict=True)]
        with parquet.converted_errors(path):
            parquet.write(spool.name, path, typed)
    texts = [(one.name, column) for one, column in zip(typed, columns, strict=True) if one == Column(one.name, "text")]
    mixed = [name for name, column in texts if column.kinds - {str}]
    of = "" if tuple(names) == (KEY, VALUE) else f" of {listed([short(quoted(name)) for name in mixed])}"
    return [Notice(f"the values{of} have no common type in Parquet and were written as text")] * bool(mixed)
