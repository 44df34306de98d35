"""Read a CSV file or a sheet twice: first to find the types of its columns, then to convert its rows."""

from __future__ import annotations

from array import array
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from kvql import ast
from kvql.files import formats
from kvql.files.keys import names_in
from kvql.files.options import Options
from kvql.files.pages import PIECE_LENGTH, Findings, Page, Part, Reject
from kvql.files.readers.blocks import Block
from kvql.files.readers.delimited import Delimited
from kvql.files.readers.table import Grid, Table
from kvql.files.source import Source
from kvql.files.types.columns import TablePage
from kvql.files.types.survey import Evidence, Survey
from kvql.language.names import KEY, exact
from kvql.values import Type


class TableRows:
    """The rows of a CSV file or a sheet."""

    def __init__(
        self,
        source: Source,
        form: str,
        options: Options,
        findings: Findings,
        key: ast.Expression | None,
        declared: Mapping[str, Type],
        *,
        as_pairs: bool,
    ) -> None:
        grid: Grid
        if form == formats.XLSX:
            from kvql.files.readers.workbook import Sheet

            grid = Sheet(source, options, findings)
            options = replace(options, escape_formulas=False)
        elif options.cells:
            from kvql.files.readers.copied import Copied

            grid = Copied(source, options, findings, options.placement and len(options.placement.names))
            findings.options["delimiter"] = grid.delimiter
            options = replace(options, null=frozenset())  # the grid has found the NULLs
        else:
            grid = Delimited(source, options, findings, names_in(key), prefers_tabs=form == formats.TSV)
            findings.options["delimiter"] = grid.delimiter
        self._source, self._declared = source, declared
        self._grid = grid
        self._table = table = Table(grid, options, findings, names_in(key))
        self._survey = Survey(table, options, findings, grid.delimiter)
        self._key = KEY if as_pairs and key is None and KEY in table.names and not options.generate_keys else None
        if isinstance(key, ast.Column) and (len(key.parts) == 1 or exact(key.parts[0]) not in table.names):
            self._key = ".".join(map(exact, key.parts))

    def first_names(self) -> list[str]:
        return self._table.names

    def start(self) -> tuple[TablePage | None, Evidence]:
        """Return the first page with the types that it would have if the file ended there. Don't read any further."""
        block = next(self._table.blocks(), None)
        if block is None:
            return None, self._survey.evidence()
        self._survey.look_at(block)
        self._grid.note()
        columns = self._survey.columns(self._declared, self._key)
        return TablePage(self._table, columns, block), self._survey.evidence()

    def _first_blocks(self) -> Iterator[Block]:
        for block in self._table.first_blocks(PIECE_LENGTH):
            self._survey.look_at(block)
            yield block

    def __iter__(self) -> Iterator[Page]:
        self._source.passes = 2
        deque(self._first_blocks(), maxlen=0)
        columns = self._survey.columns(self._declared, self._key)
        for block in self._table.blocks():
            yield TablePage(self._table, columns, block)

    def parts(self, reject: Reject) -> tuple[list[str], list[Part]]:
        table, saved = self._table, []
        for block in self._first_blocks():
            for origin, error in table.failed(block):
                reject(origin, error)
            saved += [(len(block), table.saved(block))] if len(block) else []
        columns = self._survey.columns(self._declared, self._key)

        def part(size: int, load: Callable[[], Block]) -> Part:
            if any(column.can_fail for column in columns.values()):
                self._source.count(0)
                page = TablePage(table, columns, load())
                if wrong := page.wrong():
                    for row, error in wrong.items():
                        reject(page.origin(row), error)
                    kept = array("I", [row for row in range(size) if row not in wrong])
                    return Part(len(kept), lambda: TablePage(table, columns, load().only(kept)))
            return Part(size, lambda: TablePage(table, columns, load()))

        return list(columns), [part(*one) for one in saved]
