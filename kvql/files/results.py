"""Write the rows of a query to a file, for ``EXPORT (SELECT …)`` and COPY."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, TextIO

from kvql.files import formats
from kvql.files.options import Options
from kvql.files.writers import Row, delimited, objects
from kvql.result import Notice, ResultColumn
from kvql.values import Type, dates

DIALECTS: Final = {formats.CSV: delimited.CSV, formats.TSV: delimited.QUOTED_TSV}
OPTIONS: Final = {
    **dict.fromkeys(DIALECTS, ("delimiter", "header", "escape_formulas")),
    **dict.fromkeys(formats.SETTINGS, ("layout",)),
    formats.JSON: ("bare", "layout"),
    formats.JSONL: ("bare",),
    formats.XLSX: ("sheet", "header"),
}
"""The options that apply to each format."""
BINARY: Final = (formats.PARQUET, formats.XLSX)
UNESCAPED: Final = "IMPORT removes the apostrophe; to export without it, add WITH (escape_formulas = false)"


def write(path: str, form: str, chosen: Options, columns: Sequence[ResultColumn], rows: Iterable[Row]) -> list[Notice]:
    """Write rows in any format but kvql, and return the notices about them."""
    if form != formats.PARQUET and any(column.type is Type.BYTES for column in columns):
        rows = map(_with_escaped_bytes, rows)
    names = [column.name for column in columns]
    declared = [column.declared for column in columns]
    if form == formats.XLSX:
        from kvql.files.writers import workbook

        return workbook.write(
            path, names, dates.as_dates(declared, rows), chosen.sheet, header=chosen.header is not False
        )
    if form == formats.PARQUET:
        formats.require_pyarrow()
        from kvql.files.writers import parquet

        return parquet.write(path, list(_different(names)), columns, rows)
    rows = dates.as_texts(declared, rows)
    with text_file(path) as file:
        if form not in DIALECTS:
            objects.write(names, rows, file.write, lines=form == formats.JSONL)
            return []
        dialect = DIALECTS[form]
        formulas = delimited.Formulas()
        dialect = dialect._replace(delimiter=chosen.delimiter or dialect.delimiter, line_end=chosen.line_end)
        writer, documents = (
            delimited.Writer(dialect, formulas if chosen.escape_formulas else None),
            delimited.Documents(),
        )
        file.write(writer.header(names) if chosen.header is not False else "")
        writer.write(documents.watch(names, rows), file.write)
    return [formulas.notice(UNESCAPED)] * bool(formulas.count) + documents.notices


def _with_escaped_bytes(row: Row) -> Row:
    """Spell bytes as a ``bytea`` column reads them."""
    return tuple(["\\x" + cell.hex() if type(cell) is bytes else cell for cell in row])


def _different(names: Sequence[str]) -> Iterator[str]:
    """Yield names that differ even without regard to case, which is how DuckDB compares them."""
    taken, given = set[str](), {name.lower() for name in names}
    for name in names:
        if not name or name.lower() in taken:
            name += objects.free_name(name.lower(), taken | given)[len(name.lower()) :]
        taken.add(name.lower())
        yield name


def text_file(path: str) -> TextIO:
    return open(path, "w", encoding="utf-8", errors="backslashreplace", newline="")
