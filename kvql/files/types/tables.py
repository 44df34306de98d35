"""Read a CSV file or a sheet twice: first to find the types of its columns, then to convert its rows."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from kvql.files import formats
from kvql.files.options import Options
from kvql.files.pages import Findings, Page
from kvql.files.readers.delimited import Delimited
from kvql.files.readers.table import Grid, Table
from kvql.files.source import Source
from kvql.files.types.columns import TablePage
from kvql.files.types.survey import Survey
from kvql.values import Type


def table_pages(
    source: Source,
    form: str,
    options: Options,
    findings: Findings,
    key_names: Collection[str],
    declared: Mapping[str, Type],
) -> Iterator[Page]:
    source.passes = 2
    grid: Grid
    if form == formats.XLSX:
        from kvql.files.readers.workbook import Sheet

        grid = Sheet(source, options, findings)
        options = replace(options, decimal=options.decimal or ".", escape_formulas=False)
    else:
        grid = Delimited(source, options, findings, key_names, prefers_tabs=form == formats.TSV)
        findings.options["delimiter"] = grid.delimiter
    table = Table(grid, options, findings, key_names)
    columns = Survey(table, options, findings, declared, grid.delimiter).columns
    for cells, failed in table:
        yield TablePage(table, columns, cells, failed)
