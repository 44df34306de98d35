"""Convert the cells of a table to JSON, column by column, and join them to the values of pairs."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from decimal import Decimal
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.files import formulas, json_columns, pages
from kvql.files.columns import NULL, Written, numbers_of, objects, written_texts
from kvql.files.hints import join_hints, with_option
from kvql.files.options import Options
from kvql.files.pages import ABSENT, Fragments, Origin, Texts, value_of
from kvql.files.readers.blocks import EMPTY_TEXT, Block
from kvql.files.readers.table import Table
from kvql.files.types import numbers
from kvql.language.names import VALUE, short
from kvql.protocol import object_columns
from kvql.protocol.object_columns import ObjectColumns, has_stored_scalars
from kvql.support.patterns import lazy_pattern
from kvql.values import Json, Type, quote, timestamp_text
from kvql.values.date_texts import Converter
from kvql.values.texts import NULL_MARKERS, shorten
from kvql.values.times import DATE_PATTERN, TIME_PATTERN, timestamp_or_infinity

_BOOLEANS: Final = {
    **dict.fromkeys(("true", "t", "yes", "y", "on", "1"), "true"),
    **dict.fromkeys(("false", "f", "no", "n", "off", "0"), "false"),
}
_NOT_FINITE: Final = {
    "nan": '"NaN"',
    **dict.fromkeys(("infinity", "+infinity", "inf", "+inf"), '"Infinity"'),
    **dict.fromkeys(("-infinity", "-inf"), '"-Infinity"'),
}
_NUMBERS: Final = (Type.INTEGER, Type.DECIMAL, Type.FLOAT)
_WHOLE: Final = re.compile("[-+]?[0-9]+").fullmatch
_NUMBER: Final = re.compile(r"[-+]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]{1,4})?").fullmatch
_ESCAPED: Final = bytes(range(32)) + b'"\\'
_DATES: Final = lazy_pattern(rf"(?:(?:{DATE_PATTERN})?\n|(?!))*+")
_UTC_TIMES: Final = lazy_pattern(rf"(?:(?:{DATE_PATTERN}[ T]{TIME_PATTERN}(?:Z|\+00(?::00)?)?)?\n|(?!))*+")
_ONES: Final = bytes.maketrans(b"023456789E", b"111111111e")
_UNUSUAL_SHAPES: Final = (b"e", b"-", b".1111111", b"1" * 40)
"""With 1 for each digit, a number that has none of these parts is certainly stored as it is spelt."""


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
    unit: str = ""
    """The sign beside the numbers, such as ``$``."""
    has_formulas: bool = False
    """Whether a cell may be protected against spreadsheets."""
    is_declared: bool = False
    """Whether the type is that of a declared column. Then JSON need not be an object or an array."""
    date_hint: str = ""
    """The hint for dates that cannot be converted, if the column shows one."""
    measure: str = ""
    """A suffix such as ``kg``, which is dropped because the option ``types`` asks for numbers."""


def _keeps(reading: Reading, types: set[Type]) -> bool:
    if reading.markers or reading.date or reading.unit:
        return False
    if types & {Type.INTEGER, Type.DECIMAL}:
        return len(types) == 1 and reading.kind in _NUMBERS and reading.is_plain
    return types <= {reading.kind}


def _strings(lines: bytes, ending: bytes = b"") -> bytes:
    """Put cells into quotes, each with an ending. An empty cell is NULL."""
    quoted = b'"' + lines.replace(b"\n", ending + b'"\n"')[:-1]
    return quoted.replace(b'"%b"' % ending, b"null")


def _booleans(lines: bytes) -> bytes | None:
    return lines if sum([len(word) * lines.count(word) for word in (b"true\n", b"false\n")]) == len(lines) else None


def _timestamps(lines: bytes) -> bytes | None:
    if _DATES.fullmatch(text := lines.decode()):
        return _strings(lines, b"T00:00:00Z")
    if _UTC_TIMES.fullmatch(text):
        return _strings(lines.replace(b"+00:00", b"").replace(b"+00", b"").replace(b"Z", b"").replace(b" ", b"T"), b"Z")
    return None


_FROM_LINES: Final = {Type.TEXT: _strings, Type.BOOLEAN: _booleans, Type.TIMESTAMP: _timestamps}
"""Each function turns the usual cells of a type, with a line for each, into JSON. It returns None for other cells."""


class Column:
    """A column of the table, at the index ``at``."""

    def __init__(self, at: int, name: str, reading: Reading, options: Options) -> None:
        self.at, self.name, self.reading = at, name, reading
        self._nulls = reading.markers | (options.null or frozenset())
        self._unescapes = reading.has_formulas
        self._is_text = reading.kind in (Type.TEXT, Type.BYTES)
        self._is_exact = bool(options.cells)
        """Whether PostgreSQL's rules apply: only NULL is NULL, and a number has no other signs than its own."""
        self._has_own_decimal = options.decimal is not None
        self._has_own_nulls = any(options.null or ())
        self.has_markers = bool(self._nulls) or not (self._is_text or reading.is_plain)
        """Whether a cell that isn't empty may be NULL."""
        self.can_fail = reading.is_given and not self._is_text and not reading.is_plain

    def texts(self, block: Block) -> Sequence[str | None]:
        """Return the cells as texts, with None for NULL."""
        cells, reading = block.column(self.at), self.reading
        cells = cells if block.text is not None else list(map(str, cells))  # a sheet has a class for its texts
        joined = "".join(cells)
        needs_trimming = not self._is_text and any(mark in joined for mark in numbers.SPACES + EMPTY_TEXT)
        if needs_trimming or self._nulls or reading.date or self._unescapes:
            known = {cell: self._text(cell) for cell in set(cells)}
            return list(map(known.__getitem__, cells))
        if EMPTY_TEXT in joined:
            return ["" if cell == EMPTY_TEXT else cell or None for cell in cells]
        return cells if all(cells) else [cell or None for cell in cells]

    def _text(self, cell: str) -> str | None:
        trimmed = cell.strip(numbers.SPACES)
        if not cell or cell in self._nulls or trimmed in self._nulls:
            return None
        if self._unescapes and (self._is_text or formulas.is_text_formula(cell) or cell.lower() == "'-infinity"):
            cell = formulas.plain(cell)
            trimmed = cell.strip(numbers.SPACES)
        if self.reading.date is not None and (date := self.reading.date(cell)) is not None:
            return date
        if self._is_exact and not self._is_text:
            return trimmed.replace(EMPTY_TEXT, "")
        if not self._is_text:
            return trimmed if trimmed and cell != EMPTY_TEXT else None
        return "" if cell == EMPTY_TEXT else cell

    def _lines(self, block: Block) -> str | None:
        """Return a column of numbers with a line for each, or None if its cells must be converted one by one."""
        if self.reading.kind not in _NUMBERS or self.can_fail:
            return None
        lines = block.joined(self.at)
        if self.reading.is_plain:
            return lines
        if self._has_own_nulls and any(space in lines for space in numbers.SPACES):
            return None
        lines = "\n" + lines.replace(EMPTY_TEXT, "")
        for null in [null for null in self._nulls if null and null[0] in lines]:
            lines = lines.replace(f"\n{null}\n", "\n\n").replace(f"\n{null}\n", "\n\n")
        is_whole = lines.count("\n") == len(block) + 1
        return numbers.plain_lines(lines[1:], self.reading.mark, self.reading.unit) if is_whole else None

    def written(self, block: Block) -> Written:
        """Return the JSON text of each cell. If the column ``can_fail``, some may be errors instead."""
        if self._is_text:
            return written_texts(self.texts(block))
        lines = None if self.reading.is_plain else self._lines(block)
        cells = block.column(self.at) if lines is None else lines.split("\n")[:-1]
        if self.reading.is_plain or lines is not None:
            return Written("", cells if all(cells) else [cell or NULL for cell in cells])
        converted: dict[str, Any] = {cell: self._converted(cell) for cell in set(cells)}
        return Written("", list(map(converted.__getitem__, cells)))

    def members(self, block: Block) -> tuple[bytes, bool] | None:
        """Return the JSON texts of the cells with a line for each, and whether a store would certainly keep them as
        they are. Return None if a cell is wrong. The usual columns need no object for each cell."""
        reading = self.reading
        is_as_written = block.text is not None and not (self._nulls or reading.date or self._unescapes)
        if is_as_written and reading.kind in _FROM_LINES:
            lines = block.joined(self.at)
            data = b"" if EMPTY_TEXT in lines else lines.encode()
            is_plain = len(data) - len(data.translate(None, _ESCAPED)) == len(block)  # only line ends need an escape
            if is_plain and (column := _FROM_LINES[reading.kind](data)) is not None:
                return column, True
        if (figures := self._lines(block)) is not None:
            if figures[0] == "\n" or "\n\n" in figures:  # a second pass gets the empty lines that the first has skipped
                figures = ("\n" + figures).replace("\n\n", "\nnull\n").replace("\n\n", "\nnull\n")[1:]
            data = figures.encode()
            shapes = data.translate(_ONES)
            return data, not any(part in shapes for part in _UNUSUAL_SHAPES) or has_stored_scalars(figures)
        quote, texts = self.written(block)
        if self.can_fail and set(map(type, texts)) != {str}:
            return None
        lines = quote + f"{quote}\n{quote}".join(texts) + quote + "\n"
        return lines.encode(), self._is_text or reading.kind is Type.BOOLEAN or has_stored_scalars(lines)

    def column(self, block: Block) -> pages.Column:
        if self._is_text:
            return Texts(self.texts(block))
        if self.reading.kind is Type.BOOLEAN:
            return Texts(self.values(block))
        lines = self._lines(block)
        return Fragments(self.written(block).fragments()) if lines is None else numbers_of(lines)

    def _converted(self, cell: str) -> str | Error:
        text, kind = self._text(cell), self.reading.kind
        if text is None:
            return NULL
        out: str | None = None
        try:
            if kind is Type.FLOAT and self.reading.is_declared and text.lower() in _NOT_FINITE:
                out = _NOT_FINITE[text.lower()]
            elif kind in _NUMBERS and self._is_exact and not self._has_own_decimal:
                out = _exact_number(text, kind)
            elif kind in _NUMBERS:
                bare = self._without_measure(text)
                out = numbers.as_json(numbers.without_unit(bare)[0], self.reading.mark)
                if out is not None and kind is Type.INTEGER and not out.lstrip("-").isdigit():
                    number = Decimal(out)
                    out = str(int(number)) if number == number.to_integral_value() else None
            elif kind is Type.BOOLEAN:
                out = _BOOLEANS.get(text.lower())
            elif kind is Type.TIMESTAMP:
                out = f'"{timestamp_text(timestamp_or_infinity(text))}"'
            elif self.reading.is_declared:
                out = json_columns.of_cell(text)
            else:
                out = Json.parse(text).text if self.reading.is_given else text
        except Error:
            out = None
        if out is not None:
            return out
        message = f"column {short(self.name)}: invalid input syntax for type {kind.name.lower()}: {shorten(text)}"
        hint = None
        if kind is Type.TIMESTAMP:
            choices = [with_option("date_format", form, self.name) for form in ("DD/MM/YYYY", "MM/DD/YYYY")]
            hint = self.reading.date_hint or "specify the date format: " + join_hints(choices, " or ")
        if self._is_exact and (not text or text in NULL_MARKERS):
            hint = f"if this value means NULL, add the option NULL {quote(text)}"
        return errors.error(errors.BAD_CAST, message, hint=hint)

    def _without_measure(self, text: str) -> str:
        if not self.reading.measure or self.reading.is_declared:
            return text
        number, unit = numbers.without_measure(text)
        return number if unit == self.reading.measure else text

    def values(self, block: Block) -> list[Any]:
        """Return the values of the cells, or errors."""
        kind = self.reading.kind
        if kind is Type.TEXT or (kind is Type.BYTES and self.reading.is_declared and self.name == VALUE):
            return list(self.texts(block))  # a bytea column parses the text itself
        if kind is Type.BYTES:
            return [None if text is None else text.encode() for text in self.texts(block)]
        texts = self.written(block).texts
        if (
            kind is Type.INTEGER
            and self.reading.is_plain
            and NULL not in texts
            and max(map(len, texts), default=0) < 19
        ):
            return list(map(int, texts))
        known = {text: self._value(text) if type(text) is str else text for text in set(texts)}
        return list(map(known.__getitem__, texts))

    def _value(self, text: str) -> Any:
        value, kind = value_of(text), self.reading.kind
        if kind is Type.TIMESTAMP and type(value) is str:
            return timestamp_or_infinity(value)
        if self.reading.is_given and type(value) in (int, Decimal) and kind is not Type.INTEGER:
            return float(value) if kind is Type.FLOAT else Decimal(value)
        return value


class TablePage:
    """Some rows of a table whose types are known."""

    def __init__(self, table: Table, columns: Mapping[str, Column], block: Block) -> None:
        self._table, self._columns, self._block = table, columns, block

    @property
    def failed(self) -> Sequence[tuple[Origin, Error]]:
        return self._table.failed(self._block)

    def __len__(self) -> int:
        return len(self._block)

    def origin(self, row: int) -> Origin:
        return self._table.origin(self._block.row(row))

    def names(self) -> list[str]:
        return list(self._columns)

    def keeps(self, types: Mapping[str, set[Type]]) -> bool:
        """Return whether the table has these columns, and reads values of these types as EXPORT has written them."""
        readings = {name: column.reading for name, column in self._columns.items()}
        return list(readings) == list(types) and all(_keeps(readings[name], types[name]) for name in types)

    def keys(self, name: str) -> list[Any]:
        return list(self._columns[name].texts(self._block))

    def cells(self, name: str) -> list[Any]:
        return self._columns[name].values(self._block)

    def values(self, without: str | None) -> Sequence[Any]:
        names = [name for name in self._columns if name != without]
        if names == [VALUE] or not names:
            return self.cells(VALUE) if names else [None] * len(self)
        if len(self) >= object_columns.ROWS_MIN and (columns := self._as_columns(names)) is not None:
            return columns
        written = [self._columns[name].written(self._block) for name in names]
        wrong: dict[int, Any] = {}
        for at in [at for at, name in enumerate(names) if self._columns[name].can_fail]:
            if set(map(type, written[at].texts)) == {str}:
                continue
            wrong |= _errors(written[at])
            written[at] = Written("", [text if type(text) is str else NULL for text in written[at].texts])
        values: list[Any] = objects(names, written, len(self))
        for at, error in wrong.items():
            values[at] = error
        return values

    def _as_columns(self, names: list[str]) -> ObjectColumns | None:
        try:
            found = [self._columns[name].members(self._block) for name in names]
        except UnicodeEncodeError:  # a sheet can contain a lone surrogate
            return None
        if None in found:
            return None
        columns, are_stored = zip(*found, strict=True)
        return ObjectColumns.of(names, columns, len(self), is_stored=all(are_stored))

    def may_be_wrong(self) -> bool:
        """Return false if ``wrong`` would find nothing. This is much quicker for the usual cells."""
        return any(column.can_fail and column.members(self._block) is None for column in self._columns.values())

    def wrong(self) -> dict[int, Error]:
        """Return the rows with a cell that does not have the type that the user has given."""
        found = [_errors(column.written(self._block)) for column in self._columns.values() if column.can_fail]
        return {at: error for some in found for at, error in some.items()}

    def columns(self, names: Sequence[str]) -> list[pages.Column]:
        known = self._columns
        return [known[name].column(self._block) if name in known else Fragments(self.fragments(name)) for name in names]

    def fragments(self, name: str) -> Sequence[Any]:
        return self._columns[name].written(self._block).fragments() if name in self._columns else [ABSENT] * len(self)

    def documents(self, rows: Sequence[int] | None) -> list[Json]:
        block, columns = self._block if rows is None else self._block.only(rows), self._columns.values()
        out = objects(self._columns, [column.written(block) for column in columns], len(block))
        has_json = any(column.reading.kind is Type.JSON for column in columns)
        return list(Json.parse_many([one.text for one in out])) if has_json else out


def _exact_number(text: str, kind: Type) -> str | None:
    """Return the JSON text of a number that PostgreSQL takes for a type, or None for any other text."""
    is_valid = _WHOLE(text) if kind is Type.INTEGER else _NUMBER(text)
    return str(Decimal(text)) if is_valid else None


def _errors(written: Written) -> dict[int, Any]:
    return {at: text for at, text in enumerate(written.texts) if isinstance(text, Error)}
