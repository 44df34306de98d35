"""Read a CSV file or a sheet twice: first to find the types of its columns, then to convert its rows."""

from __future__ import annotations

import re
from array import array
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import cached_property
from typing import Final

from kvql import ast
from kvql.files import formats
from kvql.files.keys import names_in
from kvql.files.options import Options
from kvql.files.pages import PIECE_LENGTH, Findings, Page, Part, Reject
from kvql.files.readers.blocks import Block
from kvql.files.readers.delimited import Delimited
from kvql.files.readers.table import Grid, Table
from kvql.files.source import Source
from kvql.files.types.columns import Column, TablePage
from kvql.files.types.survey import Evidence, SharedCounts, Survey
from kvql.language.names import KEY, exact
from kvql.node import found
from kvql.values import Type

_EXPORTED: Final = re.compile(rb"key[^\n]*(?:\r\n|\Z)").match
"""Matches the header that EXPORT writes, which may be longer than the start of the file."""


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
        shared: SharedCounts | None = None,
    ) -> None:
        """The files of a pattern have ``shared`` counts. Call ``survey`` on all of them before reading any rows."""
        grid: Grid
        if form == formats.XLSX:
            from kvql.files.readers.workbook import Sheet

            grid = sheet = Sheet(source, options, findings)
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
        if form == formats.XLSX:
            marks = [options.for_column(name, table.names).decimal for name in table.names]
            sheet.marks = {at: mark for at, mark in enumerate(marks) if mark and mark != options.decimal}
        findings.has_lines = True
        if grid.delimiter:
            findings.is_export = table.names[0] == KEY and _EXPORTED(source.head()) is not None
        self._survey = Survey(table, options, findings, grid.delimiter, shared)
        self._saved: list[tuple[int, Callable[[], Block]]] | None = None
        self._has_nested_key = key is not None and any(len(one.parts) > 1 for one in found(key, ast.Column))
        self._may_reject = False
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

    @cached_property
    def _columns(self) -> dict[str, Column]:
        """Read the file for the first time, and decide how IMPORT converts its columns."""
        self._source.passes = 2
        keys = [at for at, name in enumerate(self._table.names) if name.lower() == (self._key or "").lower()]
        for block in self._first_blocks():
            self._may_reject |= bool(block.failed) or any("\n\n" in "\n" + block.joined(at) for at in keys)
        return self._survey.columns(self._declared, self._key)

    def may_reject(self) -> bool:
        columns = self._columns
        key = columns.get(self._key or "")
        if self._may_reject or self._has_nested_key or (key is not None and key.has_markers):
            return True
        if not any(column.can_fail for column in columns.values()):
            return False
        self._source.passes += 1
        return any(TablePage(self._table, columns, one).may_be_wrong() for one in self._table.blocks(PIECE_LENGTH))

    def __iter__(self) -> Iterator[Page]:
        columns = self._columns
        for block in self._table.blocks():
            yield TablePage(self._table, columns, block)

    def survey(self, reject: Reject) -> None:
        """Read the file for the first time, for a query."""
        self._saved = []
        for block in self._first_blocks():
            for origin, error in self._table.failed(block):
                reject(origin, error)
            if len(block):
                self._saved.append((len(block), self._table.saved(block)))

    def parts(self, reject: Reject) -> tuple[list[str], list[Part]]:
        if self._saved is None:
            self.survey(reject)
        table = self._table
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

        return list(columns), [part(*one) for one in self._saved or ()]
