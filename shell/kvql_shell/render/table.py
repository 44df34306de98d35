"""The format ``table``.

 key | value
-----+-------
 a   |     1

The first 500 rows decide the widths. A wider value in a later row is not cut: the rest of its line moves to the right.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from decimal import Decimal
from itertools import islice
from typing import Any, Final

from kvql_shell.render import Row, Style, Write
from kvql_shell.render.terminal_text import BOLD, DIM, RESET, cell, safe, width

SAMPLE_ROWS: Final = 500
_BATCH_ROWS: Final = 500


def write(columns: Sequence[str], rows: Iterable[Row], out: Write, style: Style) -> None:
    source = iter(rows)
    sample = list(islice(source, SAMPLE_ROWS))
    names = [safe(name) for name in columns]
    right = [is_numeric([row[i] for row in sample]) for i in range(len(names))]
    cells = [list(map(cell, row)) for row in sample]
    widths = [max([width(name), *(width(row[i]) for row in cells)]) for i, name in enumerate(names)]
    layout = Layout(widths, right, style)
    if style.header:
        out(layout.heading(names))
        out(layout.rule())
    out("".join(map(layout.line, sample)))
    while batch := list(islice(source, _BATCH_ROWS)):
        out("".join(map(layout.line, batch)))


def is_numeric(values: Sequence[Any], absent: Any = None) -> bool:
    """Return whether a column has only numbers, so that it is aligned to the right. NULL and ``absent`` are ignored."""
    kinds = set(map(type, values)) - {type(None), type(absent)}
    return bool(kinds) and kinds <= {int, float, Decimal}


class Layout:
    """Formats the lines of a table. The widths of its columns are fixed.

    Lines that contain only ASCII characters need just one formatting operation, which is fast.
    """

    def __init__(self, widths: list[int], right: list[bool], style: Style) -> None:
        self._widths = widths
        self._right = right
        self._color = style.color
        last = len(widths) - 1
        # do not pad the last column, so that copied lines do not end with spaces
        self._pattern = (
            " "
            + " | ".join(
                f"%{w}s" if r else "%s" if i == last else f"%-{w}s"
                for i, (w, r) in enumerate(zip(widths, right, strict=True))
            )
            + "\n"
        )

    def line(self, row: Row) -> str:
        if self._color and None in row:
            return self._padded([cell(v) for v in row], [v is None for v in row])
        cells = tuple(map(cell, row))
        text = self._pattern % cells
        return text if text.isascii() else self._padded(list(cells))

    def lines(self, row: Sequence[Any], at: int, texts: Sequence[str]) -> str:
        """Format a row whose column ``at`` has the lines ``texts``."""
        lines = []
        for text in texts:
            lines.append(self.line((*row[:at], text, *row[at + 1 :])))
            row = [""] * len(row)
        return "".join(lines)

    def rule(self) -> str:
        """Return the line that separates the names of the columns from the rows."""
        return "-" + "-+-".join(["-" * width for width in self._widths]) + "-\n"

    def heading(self, names: list[str]) -> str:
        """Return the line with the names of the columns. They are centred, as in psql."""
        parts = []
        for i, name in enumerate(names):
            space = self._widths[i] - width(name)
            left = space // 2
            shown = f"{BOLD}{name}{RESET}" if self._color else name
            parts.append(" " * left + shown + (" " * (space - left) if i < len(names) - 1 else ""))
        return " " + " | ".join(parts) + "\n"

    def _padded(self, cells: list[str], dim: list[bool] | None = None) -> str:
        """Format a line that contains wide characters, or values that are shown in a weaker colour."""
        parts = []
        last = len(cells) - 1
        for i, text in enumerate(cells):
            fill = " " * (self._widths[i] - width(text))
            shown = f"{DIM}{text}{RESET}" if dim is not None and dim[i] else text
            parts.append(fill + shown if self._right[i] else shown if i == last else shown + fill)
        return " " + " | ".join(parts) + "\n"
