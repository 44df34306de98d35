"""Hold some rows of a CSV file or a sheet, and return their cells column by column."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

EMPTY_TEXT: Final = "\ud800"
"""Stands for the cell ``""``. No decoded text contains this character. An empty cell is NULL."""
UNCALCULATED: Final = "#UNCALCULATED"
_ONES: Final = bytes.maketrans(b"23456789", b"11111111")


class Row(NamedTuple):
    """A row with the number of its first line and its own text. ``error`` says why it cannot be read."""

    line: int
    text: str
    cells: Sequence[str]
    error: str = ""


class SheetText(str):
    """A cell that a sheet stores as a text."""

    __slots__ = ()


class Uncalculated(str):
    """A cell with a formula but no result. Its text is ``UNCALCULATED``, and ``name`` is its place, such as B2."""

    name: str


def is_blank(cell: str) -> bool:
    return not cell or cell == EMPTY_TEXT or cell.isspace()


def length(cells: Sequence[str]) -> int:
    """Return the number of cells without the empty ones at the end."""
    return next((at for at in range(len(cells), 0, -1) if not is_blank(cells[at - 1])), 0)


def as_columns(rows: Sequence[Sequence[str]], width: int) -> list[Sequence[str]]:
    return list(zip(*rows, strict=True)) if rows else [()] * width


class Block:
    """Rows that all have the same number of cells."""

    failed: Sequence[Row] = ()
    """The rows that do not fit into the columns. They are not among the rows of the block."""
    text: str | None = None
    """The text from which the rows were split. A cell contains only its characters. The text is empty if the block
    was kept in memory after the first pass, and None for a sheet."""
    kept: Sequence[int] | None = None
    """The indexes that the rows have in the block from which ``only`` took them."""
    line = 0
    """The line with which ``text`` begins."""
    lines = 0
    """The number of its lines, if they were counted."""
    is_compact = False
    """Whether it is a ``ByteBlock`` with the file's own text, which is small enough to be kept in memory."""

    def __init__(self, count: int, column: Callable[[int], Sequence[str]], row: Callable[[int], Row]) -> None:
        self._count, self.column, self.row = count, column, row

    def __len__(self) -> int:
        return self._count

    @property
    def may_have_empty_texts(self) -> bool:
        """Whether a cell may be written as ``""``."""
        return '""' in (self.text or "")

    def joined(self, at: int) -> str:
        """Return the cells of a column, each followed by LF. A cell may contain further ones."""
        return "\n".join(self.column(at)) + "\n" if self._count else ""

    def shapes(self, at: int) -> Mapping[str, int]:
        """Count the shapes of the cells of a column. A shape is a cell in which any digit may have become 1, except a
        zero that follows no digit. So a column of numbers has few shapes, and they are spelled as its cells are."""
        data = self.joined(at).encode("utf-8", "surrogatepass").translate(_ONES)
        cells = data.replace(b"10", b"11").replace(b"10", b"11").decode("utf-8", "surrogatepass").split("\n")[:-1]
        return Counter(cells if len(cells) == self._count else self.column(at))

    def only(self, rows: Sequence[int]) -> Block:
        """Return a block with some of the rows."""
        out = self._some(rows)
        out.failed, out.text, out.line = self.failed, self.text, self.line
        out.kept = rows if self.kept is None else [self.kept[row] for row in rows]
        return out

    def _some(self, rows: Sequence[int]) -> Block:
        column, row = self.column, self.row
        return Block(len(rows), lambda at: list(map(column(at).__getitem__, rows)), lambda at: row(rows[at]))


def _is_split(row: Row, rows: Sequence[Row], width: int) -> bool:
    """Return whether a row such as ``2,Lee, Jo,`` has an empty cell too many because of an unquoted comma."""
    has_space = any(cell[:1] == " " and not is_blank(cell) for cell in row.cells[1:])
    return has_space and len(row.cells) == width + 1 and any(len(other.cells) == width for other in rows)


def block_of(rows: Sequence[Row], widths: range, *, keeps_blank: bool = False) -> Block:
    """Return rows that were read one by one. Those with one of these numbers of cells are filled up to the highest.
    Empty rows are left out, and so are empty cells behind the last column. With ``keeps_blank``, an empty
    row that does not fit is among the failed ones."""
    width, good, failed = widths[-1], list[Row](), list[Row]()
    for row in rows:
        count = len(row.cells)
        if row.error:
            failed.append(row)
        elif count == width:
            good.append(row)
        elif keeps_blank and not length(row.cells):
            failed.append(row)
        elif count in widths or (count > width >= length(row.cells) and not _is_split(row, rows, width)):
            good.append(row._replace(cells=[*row.cells[:width], *[""] * (width - count)]))
        elif length(row.cells):
            failed.append(row)
    block = Block(len(good), as_columns([row.cells for row in good], width).__getitem__, good.__getitem__)
    block.failed = failed
    return block
