"""Turn results into text. Each output format writes rows as they arrive, so even a large result needs little memory.

Start with ``write_rows`` in this module, which chooses the format: ``table``, ``vertical``, ``markdown``, ``raw``, or
one of the file formats in ``kvql.files.writers``.

At the prompt, ``screen_excerpt`` writes the part of a result that fits on the screen. It uses ``fitted`` for tables,
and ``multiline_rows`` for a row that is too wide. ``changes``, ``differences`` and ``history`` show what has changed.

``watch_events`` writes the events of a WATCH, and ``messages`` has the lines for statements that return no rows.
``terminal_text`` makes text from the database safe to show on a terminal.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import count
from typing import TextIO, assert_never

from kvql.files.writers import Row as Row
from kvql.files.writers import Write as Write
from kvql.files.writers.delimited import CSV, TSV, Formulas, Writer


class Format(enum.StrEnum):
    """The output formats that the option ``--format`` accepts."""

    TABLE = "table"
    VERTICAL = "vertical"
    CSV = "csv"
    TSV = "tsv"
    JSON = "json"
    JSONL = "jsonl"
    MARKDOWN = "markdown"
    KVQL = "kvql"
    RAW = "raw"


PEOPLE: frozenset[Format] = frozenset({Format.TABLE, Format.VERTICAL})
"""Formats that people read. They also contain messages and the number of rows; all other formats contain only data."""


@dataclass(frozen=True, slots=True)
class Style:
    """Options for the output of rows. ``color`` allows colours.

    With ``header``, the names of the columns come first, if the format has them. ``formulas`` escapes the strings in
    CSV that a spreadsheet would run. With ``is_file``, it does so in TSV too.
    """

    color: bool = False
    header: bool = True
    formulas: Formulas | None = None
    is_file: bool = False


def begin_delimited(form: Format, columns: Sequence[str], out: Write, style: Style) -> Writer:
    """Write the header of CSV or TSV, and return the writer for the rows."""
    formulas = style.formulas
    if form is Format.TSV and not style.is_file:
        formulas = None  # TSV is the default for pipes, whose readers are not spreadsheets
    writer = Writer(TSV if form is Format.TSV else CSV, formulas)
    if style.header:
        out(writer.header(columns))
    return writer


def _old_value_position(columns: Sequence[str]) -> int | None:
    """Return the position of the old value if these are the columns of a diff or a dry run."""
    for names in (("change", "namespace", "key", "path"), ("change", "key")):
        if tuple(columns[: len(names) + 2]) == (*names, "old_value", "new_value"):
            return len(names)
    return None


def write_rows(
    form: Format, columns: Sequence[str], rows: Iterable[Row], out: TextIO, style: Style, footer: str = "{rows}"
) -> int:
    """Write rows in the format ``form``, and return their number.

    ``footer`` is the last line, which only formats for people have. In it, ``{rows}`` is replaced by, for example, ``3
    rows``.
    """
    if form in (*PEOPLE, Format.MARKDOWN) and (at := _old_value_position(columns)):
        from kvql_shell.render.differences import told_apart

        rows = (told_apart(row, at) for row in rows)
    numbers = count()
    counted = (row for row, _ in zip(rows, numbers, strict=False))
    write = out.write
    match form:
        case Format.TABLE:
            from kvql_shell.render import table

            table.write(columns, counted, write, style)
        case Format.VERTICAL:
            from kvql_shell.render import vertical

            vertical.write(columns, counted, write, style)
        case Format.CSV | Format.TSV:
            begin_delimited(form, columns, write, style).write(counted, write)
        case Format.JSON | Format.JSONL:
            from kvql.files.writers import objects

            objects.write(columns, counted, write, lines=form is Format.JSONL)
        case Format.MARKDOWN:
            from kvql_shell.render import markdown

            markdown.write(columns, counted, write)
        case Format.KVQL:
            from kvql.files.writers import script

            script.write(columns, counted, write)
        case Format.RAW:
            from kvql_shell.render import raw

            raw.write(columns, counted, out)
        case _:
            assert_never(form)
    written = next(numbers)
    if form in PEOPLE:
        write(f"({footer.format(rows=plural(written, 'row'))})\n")
    return written


def plural(number: int, noun: str) -> str:
    """Return a number with its noun, such as ``1 row`` or ``2000 rows``. ``names.counted`` adds separators."""
    return f"1 {noun}" if number == 1 else f"{number} {noun}s"
