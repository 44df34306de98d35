"""Write the fields of JSON objects as columns of a CSV file, for ``\\last`` and EXPORT."""

from __future__ import annotations

import csv
import os
import shutil
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Final

from kvql.errors import Error
from kvql.names import KEY, VALUE, listed
from kvql.values import VALUE_BYTES_MAX, Json, bare_value, display
from kvql_shell.render import Format, Row, Style, delimited
from kvql_shell.render.fields import ABSENT, fields_of, is_object

_FIELDS_MAX: Final = 1000
_KINDS: Final = {str: "text", bool: "boolean", int: "integer", Decimal: "decimal", dict: "json", list: "json"}


@dataclass(slots=True)
class _Field:
    count: int = 0
    """The number of objects that have the field."""
    found: str = ""
    """The type that IMPORT finds for the column."""
    own: set[str] = field(default_factory=set)
    """The types of the values."""

    def add(self, value: Any) -> None:
        self.count += 1
        if value is not None:
            self.found = widened(self.found, _cell(value))
            self.own.add(_KINDS[type(value)])

    @property
    def keeps_types(self) -> bool:
        return self.own <= ({"integer", "decimal"} if self.found == "decimal" else {self.found or "text"})


class Flattening:
    """Looks at all values while EXPORT writes them in one column. Afterwards it can give each field its own column."""

    def __init__(self) -> None:
        self._fields: dict[str, _Field] = {}
        self._objects = 0
        self._others = 0
        """The number of values that are not objects."""
        self._possible = True

    def watch(self, rows: Iterable[Row]) -> Iterator[Row]:
        """Yield the rows, which are pairs of key and value."""
        for row in rows:
            if self._possible:
                self._look_at(row[1])
            yield row

    def _look_at(self, value: Any) -> None:
        if is_object(value):
            self._objects += 1
            for name, content in value.load().items():
                if name not in self._fields:
                    self._fields[name] = _Field()
                self._fields[name].add(content)
            self._possible = len(self._fields) <= _FIELDS_MAX
        else:
            self._others += 1
            # ``rewrite`` could not tell such a text from an object
            self._possible = type(value) is not str or value[:1] != "{"

    @property
    def has_columns(self) -> bool:
        """Whether the fields should be columns. This is so if most of the values are objects, as on the screen."""
        return self._possible and bool(self._fields) and self._objects > self._others

    def changes(self) -> str:
        """Say how the pairs change if IMPORT reads the columns again. Return an empty text if they stay the same."""
        out = []
        if self._others:
            out.append("all values become objects")
        if any(one.count < self._objects for one in self._fields.values()):
            out.append("missing fields become null")
        if names := [name for name, one in self._fields.items() if not one.keeps_types]:
            out.append(f"other types in {listed(names)}")
        if renamed := [_column(name) for name in self._fields if name != _column(name)]:
            out.append(f"other names: {listed(renamed)}")
        return "; ".join(out)

    def rewrite(self, path: str) -> None:
        """Replace the file, which has the columns ``key`` and ``value``."""
        csv.field_size_limit(2 * VALUE_BYTES_MAX)
        flat = f"{path}.flat"
        names = (KEY, *([VALUE] if self._others else ()), *map(_column, self._fields))
        try:
            with open(path, encoding="utf-8", newline="") as old, open(flat, "w", encoding="utf-8", newline="") as new:
                shutil.copymode(path, flat)
                pairs = csv.reader(old)
                next(pairs)
                rows = (self._row(key, value) for key, value in pairs)
                delimited.write(names, rows, new.write, Style(), tabs=False)
            os.replace(flat, path)
        finally:
            if os.path.exists(flat):
                os.unlink(flat)

    def _row(self, key: str, value: str) -> Row:
        found, other = (Json(value).load(), None) if value[:1] == "{" else ({}, value or None)
        return (key, *([other] if self._others else ()), *[_shown(found.get(name)) for name in self._fields])


def _column(name: str) -> str:
    """Return the name of the column for a field."""
    return f"{VALUE}.{name}" if name in (KEY, VALUE) else name


def columns_of(names: Sequence[str], rows: Sequence[Row], form: Format) -> tuple[Sequence[str], Iterable[Row]]:
    """Return the names and rows of a result for a file. In CSV and TSV they have the columns that the screen shows."""
    fields = fields_of(names, rows) if form in (Format.CSV, Format.TSV) else None
    if fields is None:
        return names, rows
    return fields.names, (tuple(map(_shown, fields.split(row))) for row in rows)


def _shown(value: Any) -> Any:
    if value is ABSENT:
        return None
    return Json.dump(value) if isinstance(value, dict | list) else value


def _cell(value: Any) -> str:
    return display(_shown(value))


def widened(kind: str, cell: str) -> str:
    """Return the type of a column after one more cell. Before, it was ``kind``, which is empty if all cells were."""
    if not cell or kind == "text":
        return kind
    own = _kind(cell)
    if not kind or kind == own:
        return own
    return "decimal" if {kind, own} == {"integer", "decimal"} else "text"


def _kind(cell: str) -> str:
    """Return the type of a cell that is not empty."""
    if cell[0] in "[{":
        try:
            Json.parse(cell)
        except Error:
            return "text"
        return "json"
    return _OF_WORDS.get(type(bare_value(cell)), "text")


_OF_WORDS: Final = {int: "integer", Decimal: "decimal", bool: "boolean"}
