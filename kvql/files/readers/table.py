"""Turn the rows of a CSV file or a sheet into named columns: find the header, and leave out what is no data."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import compress, pairwise
from typing import Final, NamedTuple, Protocol

from kvql import errors
from kvql.errors import Error
from kvql.files import formulas
from kvql.files.host import counted
from kvql.files.options import Options
from kvql.files.pages import COLUMNS_MAX, Findings, Origin
from kvql.names import KEY, listed, short
from kvql.values.texts import shorten

EMPTY_TEXT: Final = "\ud800"
"""Stands for the cell ``""``. No decoded text contains this character. An empty cell is NULL."""
SAMPLE_ROWS: Final = 100
_TITLE_ROWS_MAX: Final = 50
_SHAPES: Final = re.compile(
    r"\s*(?:(?P<date>\d{1,4}[-/.]\d\d?[-/.]\d{1,4}(?:[ T][\d:.+Z-]+)?)|(?P<number>[-+]?[.,]?\d[\d.,]*(?:[eE][-+]?\d+)?)"
    r"|(?P<boolean>(?i:true|false))|(?P<address>\S+@\S+\.\w+|https?://\S+))\s*"
)


class Row(NamedTuple):
    """A row with the number of its first line and its own text. ``error`` says why it cannot be read."""

    line: int
    text: str
    cells: Sequence[str]
    error: str = ""


class Block(Protocol):
    """Some rows as columns of cells. ``failed`` has the rows that do not fit into the columns."""

    @property
    def columns(self) -> list[Sequence[str]]: ...

    @property
    def rows(self) -> Sequence[Row]: ...

    @property
    def failed(self) -> Sequence[Row]: ...


class Grid(Protocol):
    """A file or a sheet with rows of cells. ``sample`` has its first rows."""

    sample: list[Row]
    delimiter: str

    def blocks(self, first_line: int, width: int) -> Iterator[Block]: ...


def as_columns(rows: Sequence[Sequence[str]], width: int) -> list[Sequence[str]]:
    return list(zip(*rows, strict=True)) if rows else [()] * width


def _is_blank(cell: str) -> bool:
    return not cell or cell == EMPTY_TEXT or cell.isspace()


def _length(cells: Sequence[str]) -> int:
    """Return the number of cells without the empty ones at the end."""
    return next((at for at in range(len(cells), 0, -1) if not _is_blank(cells[at - 1])), 0)


class RowBlock:
    """Rows that were read one by one. Empty ones are left out, and so are empty cells behind the last column."""

    def __init__(self, rows: Sequence[Row], width: int) -> None:
        self.rows: list[Row] = []
        self.failed: list[Row] = []
        for row in rows:
            count = len(row.cells)
            if row.error:
                self.failed.append(row)
            elif count == width:
                self.rows.append(row)
            elif count > width >= _length(row.cells):
                self.rows.append(row._replace(cells=row.cells[:width]))
            elif _length(row.cells):
                self.failed.append(row)
        self.columns = as_columns([row.cells for row in self.rows], width)


class Cells(NamedTuple):
    """The data of a block: its columns, without empty rows and repeated headers."""

    columns: list[Sequence[str]]
    block: Block
    kept: Sequence[int]
    """The indexes that the rows have in the block."""

    def row(self, at: int) -> Row:
        return self.block.rows[self.kept[at]]


class Table:
    """The rows below the header of a grid."""

    def __init__(self, grid: Grid, options: Options, findings: Findings, key_names: Collection[str]) -> None:
        """``key_names`` are the columns that the statement names. A row with one of them is the header."""
        self._grid, self._findings = grid, findings
        rows = [row for row in grid.sample if row.error or _length(row.cells)]
        if not rows:
            message = "the file is empty: the first line must contain the names of the columns"
            raise errors.error(
                errors.SYNTAX, f"the file ends before line {options.skip + 1}" if options.skip else message
            )
        key_names = {KEY, *key_names}
        titles = 0 if options.skip is not None or options.header is False else _titles(rows, key_names)
        first = rows[titles]
        if first.error and options.header is not False:
            message = f"the names of the columns are not valid CSV: in line {first.line}, {first.error}"
            raise errors.error(errors.SYNTAX, message)
        has_header = options.header
        if has_header is None:
            has_header = _names_key(first, key_names) or _is_header(first, rows[titles + 1 :])
        self.width = len(first.cells) if has_header else _usual_width(rows)
        if self.width > COLUMNS_MAX:
            message = f"the file has {self.width:,} columns; the limit is {COLUMNS_MAX:,}"
            raise errors.error(errors.TOO_COMPLEX, message)
        written = [cell.replace(EMPTY_TEXT, "").strip() for cell in first.cells] if has_header else []
        self._header = written
        names = [formulas.unescaped(name) for name in written] if options.escape_formulas else written
        self.escaped_names = sum([a != b for a, b in zip(names, written, strict=True)])
        self.names = _completed(names or [""] * self.width, first.line, key_names, findings)
        self.unnamed = [at for at, name in enumerate(names) if not name]
        """The columns without a name in the header."""
        self._least = _length(written) or self.width
        self._first_line = first.line + (1 + len(re.findall("\r\n?|\n", first.text)) if has_header else 0)
        self.repeated: list[int] = []
        """The number of rows that repeat the header, and the line of the first one."""
        findings.options |= {"header": has_header, "skip": first.line - 1}
        if titles:
            where = f"line {rows[0].line}" if titles == 1 else f"lines {rows[0].line} to {rows[titles - 1].line}"
            hint = f"to begin with line {rows[0].line}, add WITH (skip = {rows[0].line - 1})"
            findings.note(
                f"{where} above the header left out: {shorten(rows[0].text.strip(grid.delimiter or None))}", hint
            )
        if options.header is None and not has_header:
            message = f"line {first.line} looks like data, so the columns are called {listed(self.names[:3])}"
            findings.note(message + " …" * (self.width > 3), "if it has their names, add WITH (header = true)")

    def __iter__(self) -> Iterator[tuple[Cells, list[tuple[Origin, Error]]]]:
        """Yield the data of each block, with its rows that cannot be read."""
        self.repeated = []
        for block in self._grid.blocks(self._first_line, self.width):
            if self._least < self.width and block.failed:
                block = self._padded(block)
            yield self._data(block), [(self.origin(row), self._failure(row)) for row in block.failed]

    def _padded(self, block: Block) -> Block:
        """Accept rows that lack only cells for which the header has no name."""
        rows = sorted([*block.rows, *block.failed])
        fill = [""] * self.width
        fits = range(self._least, self.width)
        padded = [r._replace(cells=[*r.cells, *fill][: self.width]) if len(r.cells) in fits else r for r in rows]
        return RowBlock(padded, self.width)

    def _data(self, block: Block) -> Cells:
        columns = block.columns
        kept: Sequence[int] = range(len(columns[0]))
        # look at whole rows only if one column shows that there may be an empty one, or a header
        named = next((at for at, name in enumerate(self._header) if name), 0)
        joined = "\0".join(["", *columns[named], ""])
        if any(mark in joined for mark in (*self._header[named : named + 1], "\0\0", "\0 ", "\0\t", EMPTY_TEXT)):
            wanted = [self._is_data(cells, block, at) for at, cells in enumerate(zip(*columns, strict=True))]
            if not all(wanted):
                columns, kept = [list(compress(column, wanted)) for column in columns], list(compress(kept, wanted))
        return Cells(columns, block, kept)

    def _is_data(self, cells: Sequence[str], block: Block, at: int) -> bool:
        if self._header and len(cells) > 1 and cells[-1].strip().replace(EMPTY_TEXT, "") == self._header[-1]:
            found = [cell.replace(EMPTY_TEXT, "").strip() for cell in cells]
            if [found[0].lstrip("\ufeff").strip('"'), *found[1:]] == self._header:
                self.repeated = [self.repeated[0] + 1, self.repeated[1]] if self.repeated else [1, block.rows[at].line]
                return False
        return not all(map(_is_blank, cells))

    def note_repeated(self) -> None:
        if self.repeated:
            count, line = self.repeated
            verb = "repeats the header and was" if count == 1 else "repeat the header and were"
            self._findings.note(f"{counted(count, 'row')} {verb} left out, {'first ' * (count > 1)}in line {line}")

    def origin(self, row: Row) -> Origin:
        cells = [cell.replace(EMPTY_TEXT, "") if cell else None for cell in row.cells]
        return Origin(row.line, row.text, dict(zip(self.names, cells, strict=False)))

    def _failure(self, row: Row) -> Error:
        if row.error:
            return errors.error(errors.BAD_CAST, f"not valid CSV: {row.error}")
        count = len(row.cells)
        hint = "put a cell that contains the delimiter into double quotes" if count > self.width else None
        what = "the header has" if self._header else "the other rows have"
        return errors.error(errors.INVALID, f"{counted(count, 'cell')}, but {what} {self._least}", hint=hint)


def _completed(names: list[str], line: int, key_names: Collection[str], findings: Findings) -> list[str]:
    """Make names for the columns that have none, or that of an earlier one. Raise 42601 if the key is one of these."""
    taken, counts = set(names), Counter[str]()
    out, renamed = [], []
    hint = "if this line is not the header, add WITH (header = false) or WITH (skip = …)"
    for number, name in enumerate(names, 1):
        counts[name] += 1
        if name and counts[name] == 1:
            out.append(name)
            continue
        if name in key_names:
            message = f"line {line} has two columns {short(name)}, so the key is ambiguous"
            raise errors.error(errors.SYNTAX, message, hint=f"rename one of the columns {short(name)}; {hint}")
        made = f"{name}_{counts[name]}" if name else f"column{number}"
        if not name and len(names) > 1 and names.count("") == 1 and made not in key_names:
            made = ""  # as in 0.1.0, whose programs read the field with the empty name
        while made and made in taken:
            made += "_"
        taken.add(made)
        out.append(made)
        renamed += [short(made)] * bool(name)
    if renamed:
        findings.note(f"line {line} repeats names of columns; the later ones are called {listed(renamed)}", hint)
    return out


def _shape(cell: str) -> str:
    found = _SHAPES.fullmatch(cell) if len(cell) < 200 else None
    return "" if _is_blank(cell) else found.lastgroup or "" if found else "text"


def _is_year(cell: str) -> bool:
    return re.fullmatch("(?:18|19|20)[0-9][0-9]|2100", cell) is not None


def _names_key(row: Row, key_names: Collection[str]) -> bool:
    return any(cell.strip() in key_names for cell in row.cells)


def _is_header(first: Row, below: Sequence[Row]) -> bool:
    """Return whether a row has the names of the columns. If nothing tells it from the rows below, it has."""
    rows = [row.cells for row in below if len(row.cells) == len(first.cells)]
    alike = not rows and "text" not in map(_shape, first.cells)
    for cell, column in zip(first.cells, as_columns(rows, len(first.cells)), strict=True):
        shapes = Counter(filter(None, map(_shape, column))).most_common(1)
        own = _shape(cell)
        if shapes and shapes[0][0] != "text" and own:
            if own != shapes[0][0] and cell.strip().upper() not in ("NA", "NULL", "\\N", "#N/A", "N/A"):
                return True
            alike = True
    # years and the numbers 0, 1, 2 are frequent as names
    numbers = [int(cell) for cell in first.cells if cell.isascii() and cell.isdigit() and len(cell) < 5]
    steps = {b - a for a, b in pairwise(numbers)}
    are_years = len(numbers) > 1 and all(_is_year(str(n)) for n in numbers) and (min(steps) > 0 or max(steps) < 0)
    under_years = [cell for row in rows for name, cell in zip(first.cells, row, strict=True) if _is_year(name)]
    are_years = are_years and 2 * sum(map(_is_year, under_years)) <= len(under_years)
    return not alike or are_years or (numbers[:3] == [0, 1, 2] and steps == {1})


def is_one_column(sample: Sequence[Row], key_names: Collection[str], options: Options) -> bool:
    """Return whether the first row has one cell, and is the header. The delimiter is then a part of the other cells."""
    rows = [row for row in sample if _length(row.cells)]
    if len(rows) < 2 or len(rows[0].cells) > 1 or all(len(row.cells) == 1 for row in rows):
        return False
    key_names = {KEY, *key_names}
    is_title = options.skip is None and _titles(rows, key_names)
    return _names_key(rows[0], key_names) or (not is_title and _shape(rows[0].cells[0]) == "text")


def _has_only_names(rows: Sequence[Row], width: int) -> bool:
    """Return whether the first row has a text in each column, and one of them stands above other things only."""
    if not rows or list(map(_shape, rows[0].cells[:width])) != ["text"] * width:
        return False
    below = as_columns([row.cells[:width] for row in rows[1:] if len(row.cells) >= width], width)
    return any(any(shapes := set(map(_shape, column))) and "text" not in shapes for column in below)


def _usual_width(rows: Sequence[Row]) -> int:
    """Return the most frequent number of cells, or the highest of several."""
    counts = Counter([len(row.cells) for row in rows if row.cells])
    return max(counts, key=lambda width: (counts[width], width), default=1)


def _titles(rows: Sequence[Row], key_names: Collection[str]) -> int:
    """Return how many of these rows, none of which is empty, stand above the header."""
    usual = _usual_width(rows)
    width = max([_length(row.cells) for row in rows if len(row.cells) == usual], default=1)
    for at, row in enumerate(rows[:_TITLE_ROWS_MAX]):
        filled = sum([not _is_blank(cell) for cell in row.cells])
        is_apart = at + 1 < len(rows) and rows[at + 1].line > row.line + 1 + row.text.count("\n")
        is_short = _length(row.cells) < width and (filled <= max(1, (width - 1) // 2) or is_apart)
        is_odd = len(row.cells) != usual and (is_apart or row.text.startswith("#") or len(row.cells) <= width // 2)
        is_lone = filled == 1 and width > 2
        # a row such as "Exported:,2024-01-02" above a row that has only names
        is_label = "text" in (shapes := set(map(_shape, row.cells))) and bool(shapes - {"text", ""})
        is_label = is_label and (is_apart or _length(row.cells) < width) and _has_only_names(rows[at + 1 :], width)
        if (_names_key(row, key_names) and len(row.cells) >= width) or not (is_short or is_odd or is_lone or is_label):
            return at if _names_key(row, key_names) or _is_header(row, rows[at + 1 :]) else 0
    return 0
