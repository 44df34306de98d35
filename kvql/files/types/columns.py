"""Convert the cells of a table to JSON, column by column, and join them to the values of pairs."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from decimal import Decimal
from itertools import repeat
from json.encoder import encode_basestring
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.files import formulas
from kvql.files.options import Options
from kvql.files.pages import Origin
from kvql.files.readers.json_rows import value_of
from kvql.files.readers.table import EMPTY_TEXT, Cells, Table
from kvql.files.types import numbers
from kvql.files.types.dates import Converter
from kvql.names import VALUE, short
from kvql.values import Json, Type, parse_timestamp, timestamp_text
from kvql.values.texts import shorten

_NULL: Final = "null"
_BOOLEANS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "on", "1"), "true"),
    **dict.fromkeys(("false", "f", "no", "n", "off", "0"), "false"),
}
_NUMBERS: Final = (Type.INTEGER, Type.DECIMAL, Type.FLOAT)


class Reading(NamedTuple):
    """How to read the cells of a column."""

    kind: Type
    markers: frozenset[str] = frozenset()
    """The cells that mean NULL in this column."""
    mark: str = "."
    """The decimal mark."""
    date: Converter | None = None
    is_plain: bool = False
    """Whether all cells are empty, or numbers as JSON writes them."""
    is_given: bool = False
    """Whether the user has chosen the type. Then there may be cells that do not have it."""


def _keeps(reading: Reading, types: set[Type]) -> bool:
    if reading.markers or reading.date:
        return False
    if types & {Type.INTEGER, Type.DECIMAL}:
        return len(types) == 1 and reading.kind in _NUMBERS and reading.is_plain
    return types <= {reading.kind}


class Column:
    """A column of the table, at the index ``at``."""

    def __init__(self, at: int, name: str, reading: Reading, options: Options) -> None:
        self.at, self.name, self.reading = at, name, reading
        self._nulls = reading.markers | (options.null or frozenset())
        self._unescapes = options.escape_formulas
        self._is_text = reading.kind in (Type.TEXT, Type.BYTES)

    def _is_simple(self, cells: Sequence[str], joined: str) -> bool:
        """Return whether each cell is the text that it means."""
        if self._nulls or self.reading.date or EMPTY_TEXT in joined or not all(cells):
            return False
        return not self._unescapes or "'" not in joined

    def texts(self, cells: Sequence[str]) -> Sequence[str | None]:
        """Return the cells as texts, with None for NULL."""
        is_trimmed = self._is_text or self.reading.is_plain
        if is_trimmed and self._is_simple(cells, "".join(cells)):
            return cells
        return [self._text(cell) for cell in cells]

    def _text(self, cell: str) -> str | None:
        trimmed = cell.strip(numbers.SPACES)
        if not cell or cell in self._nulls or trimmed in self._nulls:
            return None
        if self.reading.date is not None and (date := self.reading.date(cell)) is not None:
            return date
        if not self._is_text:
            return trimmed if trimmed and cell != EMPTY_TEXT else None
        return "" if cell == EMPTY_TEXT else formulas.unescaped(cell) if self._unescapes else cell

    def json(self, cells: Sequence[str]) -> tuple[str, Sequence[Any]]:
        """Return what must stand around each cell, a quote or nothing, and for each cell its JSON text or an error."""
        if self.reading.is_plain:
            return "", cells if all(cells) else [cell or _NULL for cell in cells]
        if self._is_text:
            joined = "".join(cells)
            if not self._is_simple(cells, joined):
                return "", [_NULL if text is None else encode_basestring(text) for text in map(self._text, cells)]
            if len(encode_basestring(joined)) == len(joined) + 2:
                return '"', cells
            return "", list(map(encode_basestring, cells))
        converted = {cell: self._converted(cell) for cell in set(cells)}
        return "", list(map(converted.__getitem__, cells))

    def _converted(self, cell: str) -> str | Error:
        text, kind = self._text(cell), self.reading.kind
        if text is None:
            return _NULL
        out: str | None = None
        try:
            if kind in _NUMBERS:
                out = numbers.as_json(text, self.reading.mark)
                if out is not None and kind is Type.INTEGER and not out.lstrip("-").isdigit():
                    number = Decimal(out)
                    out = str(int(number)) if number == number.to_integral_value() else None
            elif kind is Type.BOOLEAN:
                out = _BOOLEANS.get(text.lower())
            elif kind is Type.TIMESTAMP:
                out = f'"{timestamp_text(parse_timestamp(text))}"'
            else:
                out = Json.parse(text).text if self.reading.is_given else text
        except Error:
            out = None
        if out is not None:
            return out
        message = f"column {short(self.name)}: invalid input syntax for type {kind.name.lower()}: {shorten(text)}"
        hint = "name the format of its dates: WITH (date_format = 'DD/MM/YYYY')" if kind is Type.TIMESTAMP else None
        return errors.error(errors.BAD_CAST, message, hint=hint)

    def values(self, cells: Sequence[str]) -> list[Any]:
        """Return the values of the cells, or errors."""
        kind = self.reading.kind
        if kind is Type.TEXT:
            return list(self.texts(cells))
        if kind is Type.BYTES:
            return [None if text is None else text.encode() for text in self.texts(cells)]
        _, texts = self.json(cells)
        if kind is Type.INTEGER and self.reading.is_plain and _NULL not in texts:
            return list(map(int, texts))
        known = {text: self._value(text) if type(text) is str else text for text in set(texts)}
        return list(map(known.__getitem__, texts))

    def _value(self, text: str) -> Any:
        value, kind = value_of(text), self.reading.kind
        if kind is Type.TIMESTAMP and type(value) is str:
            return parse_timestamp(value)
        if self.reading.is_given and type(value) in (int, Decimal) and kind is not Type.INTEGER:
            return float(value) if kind is Type.FLOAT else Decimal(value)
        return value


class TablePage:
    """Some rows of a table whose types are known."""

    def __init__(
        self, table: Table, columns: Sequence[Column], cells: Cells, failed: Sequence[tuple[Origin, Error]]
    ) -> None:
        self._table, self._cells, self.failed = table, cells, failed
        self._columns = {column.name: column for column in columns}

    def __len__(self) -> int:
        return len(self._cells.kept)

    def origin(self, row: int) -> Origin:
        return self._table.origin(self._cells.row(row))

    def names(self) -> list[str]:
        return list(self._columns)

    def keeps(self, types: Mapping[str, set[Type]]) -> bool:
        """Return whether the table has these columns, and reads values of these types as EXPORT has written them."""
        readings = {name: column.reading for name, column in self._columns.items()}
        return list(readings) == list(types) and all(_keeps(readings[name], types[name]) for name in types)

    def keys(self, name: str) -> list[Any]:
        column = self._columns[name]
        return list(column.texts(self._cells.columns[column.at]))

    def cells(self, name: str) -> list[Any]:
        column = self._columns[name]
        return column.values(self._cells.columns[column.at])

    def values(self, without: str | None) -> list[Any]:
        columns = [column for name, column in self._columns.items() if name != without]
        if not columns:
            return [None] * len(self)
        if len(columns) == 1 and columns[0].name == VALUE:
            return self.cells(VALUE)
        parts: list[Iterable[str]] = []
        wrong: dict[int, Error] = {}
        before = "{"
        for column in columns:
            quote, texts = column.json(self._cells.columns[column.at])
            if column.reading.is_given:
                wrong |= {at: text for at, text in enumerate(texts) if type(text) is not str}
                texts = [text if type(text) is str else _NULL for text in texts]
            parts += [repeat(f"{before}{encode_basestring(column.name)}: {quote}"), texts]
            before = f"{quote}, "
        values: list[Any] = list(map(Json, map("".join, zip(*parts, repeat(quote + "}")))))
        for at, error in wrong.items():
            values[at] = error
        return values
