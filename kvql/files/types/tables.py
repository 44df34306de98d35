"""Read a CSV file or a sheet twice: first to find the types of its columns, then to convert its rows."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from kvql import ast
from kvql.files import formats
from kvql.files.keys import names_in
from kvql.files.options import Options
from kvql.files.pages import Findings, Page
from kvql.files.readers.delimited import Delimited
from kvql.files.readers.table import Grid, Table
from kvql.files.source import Source
from kvql.files.types.columns import TablePage
from kvql.files.types.survey import Survey
from kvql.names import KEY, exact
from kvql.values import Type


def table_pages(
    source: Source,
    form: str,
    options: Options,
    findings: Findings,
    key: ast.Expression | None,
    declared: Mapping[str, Type],
) -> Iterator[Page]:
    source.passes, key_names = 2, names_in(key)
    grid: Grid
    if form == formats.XLSX:
        from kvql.files.readers.workbook import Sheet

        grid = Sheet(source, options, findings)
        options = replace(options, escape_formulas=False)
    else:
        grid = Delimited(source, options, findings, key_names, prefers_tabs=form == formats.TSV)
        findings.options["delimiter"] = grid.delimiter
    table = Table(grid, options, findings, key_names)
    key_column = KEY if key is None and KEY in table.names else None
    if isinstance(key, ast.Column) and (len(key.parts) == 1 or exact(key.parts[0]) not in table.names):
        key_column = ".".join(map(exact, key.parts))
    columns = Survey(table, options, findings, declared, grid.delimiter, key_column).columns
    for cells, failed in table:
        yield TablePage(table, columns, cells, failed)
