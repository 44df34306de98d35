"""Write results for a screen: either the part that fits on it, or everything for a pager.

A single row that is too wide for a table is written over several lines, and so are rows with indented JSON.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from typing import Final

from kvql_shell.render import Format, Row, Style, Write
from kvql_shell.render.fitted import Table
from kvql_shell.render.history import shortened
from kvql_shell.render.multiline_rows import Record, has_indented_json

ROWS_MAX: Final = 40
"""The maximum number of rows of a table, and of lines if a row needs several lines."""
_SAMPLE_ROWS: Final = 5000


@dataclass(frozen=True, slots=True)
class Excerpt:
    """The part of a result that fits on the screen. ``rows`` is the number of rows in ``text``.

    ``columns`` is a text such as ``5 of 12 columns`` if columns are hidden. ``cut`` means that a text was cut.
    """

    text: str
    rows: int
    columns: str = ""
    cut: bool = False


def excerpt(form: Format, names: Sequence[str], first: Sequence[Row], style: Style, columns: int) -> Excerpt:
    """Return the part of a result that fits on a screen. ``first`` are its first rows, at most ``ROWS_MAX``."""
    if form is Format.TABLE and not has_indented_json(first):
        short = shortened(names, first)
        table = Table(short.names, short.rows, style, columns, leading=short.leading)
        body = list(map(table.line, short.rows))
        while sum(row.count("\n") for row in body) > ROWS_MAX:  # a change can have several lines
            body.pop()
        text = (table.heading() if style.header else "") + "".join(body)
        hidden = f"{table.shown} of {table.columns:,} columns" if table.shown < table.columns else ""
        is_useful = len(first) != 1 and (table.shown > 1 or not hidden)
        if is_useful or not (table.cut or hidden):
            return Excerpt(text, len(body), hidden, table.cut)
    record = Record(style, columns)
    lines: list[str] = []
    rows = 0
    for row in first:
        more = list(islice(record.lines(names, row, rows + 1), ROWS_MAX + 1))
        if rows and len(lines) + len(more) > ROWS_MAX:
            break
        lines += more
        rows += 1
    too_long = len(lines) > ROWS_MAX
    if too_long:
        lines[ROWS_MAX - 1 :] = ["…"]
    return Excerpt("".join(f"{line}\n" for line in lines), rows, cut=too_long or record.cut)


def write_whole(
    form: Format, names: Sequence[str], rows: Iterable[Row], out: Write, style: Style, columns: int
) -> None:
    """Write all rows, and cut nothing. ``columns`` is the width of the screen."""
    source = iter(rows)
    sample = list(islice(source, _SAMPLE_ROWS))
    if form is Format.TABLE and not has_indented_json(sample):
        table = Table(names, sample, style, more=len(sample) == _SAMPLE_ROWS)
        if len(sample) != 1 or table.width <= columns:
            if style.header:
                out(table.heading())
            for row in chain(sample, source):
                out(table.line(row))
            return
    record = Record(style, columns, whole=True)
    for number, row in enumerate(chain(sample, source), 1):
        for line in record.lines(names, row, number):
            out(f"{line}\n")
