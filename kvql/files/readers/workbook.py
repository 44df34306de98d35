"""Read a sheet of a workbook (.xlsx, .xls or .ods) as rows of cells, with the package python-calamine.

Cells become the texts that a CSV file would have, so that both give the same pairs. The package keeps a whole sheet in
memory, with its empty cells. So the size of a workbook is checked first.
"""

from __future__ import annotations

import inspect
import re
import struct
import zipfile
import zlib
from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from itertools import chain, groupby, islice, repeat
from typing import TYPE_CHECKING, Any, Final
from xml.etree.ElementTree import ParseError

from kvql import errors
from kvql.errors import Error
from kvql.files.formats import OLD_WORKBOOK
from kvql.files.hints import add_option, with_option
from kvql.files.options import Options
from kvql.files.pages import ROWS_MAX, Findings
from kvql.files.readers import ods_cells, xls_cells, xlsx_cells
from kvql.files.readers.blocks import EMPTY_TEXT, Block, Row, SheetText, block_of
from kvql.files.readers.header import SAMPLE_ROWS
from kvql.files.source import Source
from kvql.language.names import listed
from kvql.support.packages import install_hint
from kvql.values import display, quote

if TYPE_CHECKING:
    from python_calamine import CalamineSheet, CalamineWorkbook

BYTES_MAX: Final = 1 << 30
CELLS_MAX: Final = 20_000_000
_CELL: Final = re.compile(
    rb"""<(?:\w{1,20}:)?c(?=[\s>])(?:[^<>]*?\sr\s*=\s*["']([A-Za-z]{1,7})([0-9]{1,10})["']|(?!))?+[^<>]*+(?<!/)>"""
)
"""Matches a cell that has more than a style, with its column and row if it names them."""
_ROW: Final = re.compile(rb"""\br\s*=\s*["']([0-9]{1,10})""")
_OF_ODS: Final = re.compile(rb"<(/?)(?:\w+:)?(table|table-row|(?:covered-)?table-cell)(\s[^<>]*)?>")
_FRACTION: Final = re.compile("-?[0-9]+[.,][0-9]+(?:[eE][-+]?[0-9]+)?")
_MAY_BE_DATA: Final = re.compile("(?i)notes?|sources?|info(?:rmation)?|index|descriptions?|definitions|legend")
_NOTES: Final = re.compile(
    rf"{_MAY_BE_DATA.pattern}|read[ _]?me|about|cover(?:[ _](?:sheet|page))?|(?:table of )?contents|meta[ _]?data"
    "|table of content|toc|(?:data|general|technical|explanatory)[ _]notes?|(?:notes|about) (?:on )?th(?:e|is) data"
    "|instructions|introduction|disclaimer|footnotes|methodology|hinweise|impressum"
    "|terms (?:and|&) conditions|terms of use|copyright|(?:field )?definitions and notes"
)
"""Matches the names of sheets that explain the data in other sheets."""
_REPEATED: Final = re.compile(rb"""-repeated\s*=\s*["']([0-9]{1,18})""")


class Sheet:
    """One sheet of a workbook. Its lines are the numbers of its rows."""

    delimiter = ""

    def __init__(self, source: Source, options: Options, findings: Findings) -> None:
        path = source.plain_path()
        # a sheet of an old workbook has at most 65,536 rows and 256 columns
        is_old = source.head().startswith(OLD_WORKBOOK)
        if not is_old:
            _check_size(path, source)
        try:
            import python_calamine as calamine
        except ImportError:
            message = "reading Excel workbooks requires the Python package python-calamine"
            hint = f"save the sheet as CSV, or {install_hint('python-calamine')}"
            raise errors.error(errors.NOT_SUPPORTED, message, hint=hint) from None
        self._source, self._mark = source, options.decimal or "."
        self.marks: dict[int, str] = {}
        """The decimal marks of the columns that have their own. Stored numbers must be spelled with them."""
        try:
            with open(path, "rb") as file, calamine.CalamineWorkbook.from_filelike(file) as book:
                names = [one.name for one in book.sheets_metadata if one.typ == calamine.SheetTypeEnum.WorkSheet]
                shown = [one.name for one in book.sheets_metadata if one.visible == calamine.SheetVisibleEnum.Visible]
                wanted = [name for name in names if name in shown] or names
                chosen = wanted if options.sheet is None else [_named(options, names)]
                all_names = book.sheet_names
                is_open_document = not is_old and _is_open_document(path)
                has_merged = not is_open_document  # the package finds no merged cells in .ods
                self._sheet, other = _choose(_load(book, name, with_merged=has_merged) for name in chosen)
                merged = self._sheet.merged_cell_ranges if self._sheet and has_merged else None
        except calamine.CalamineError as e:
            error = _damaged(source, e)
            error.hint = "if the workbook is password-protected, save a copy without the password" if is_old else None
            raise error from None
        self._findings, self._fills = findings, options.merged
        self._merged = sorted(merged or ())
        self._filled: dict[bool, Row] = {}
        """The first row in which a merged cell was repeated, and the first in which one was not."""
        self._exact: dict[int, dict[int, str]] = {}
        """By line and column, the cells that the package doesn't return as they are stored."""
        try:
            if self._sheet is not None and is_old:
                self._exact = xls_cells.exact_cells(path, all_names.index(self._sheet.name))
            elif self._sheet is not None and is_open_document:
                self._exact = ods_cells.exact_cells(path, self._sheet.name, source.check)
            elif self._sheet is not None:
                found = xlsx_cells.exact_cells(path, self._sheet.name, self._mark, source.check)
                self._exact, findings.is_export = found
        except (ParseError, LookupError, ValueError, struct.error) as e:
            raise _damaged(source, e) from None
        self.sample = list(islice(self._rows(1 + (options.skip or 0)), SAMPLE_ROWS))
        if self._sheet is not None:
            findings.options["sheet"] = name = self._sheet.name
            others = [other for other in wanted if other != name]
            if others and options.sheet is None:
                message = f"only the sheet {quote(name)} is read; the workbook also has {listed([*map(quote, others)])}"
                findings.note(message, "to read a different sheet, " + add_option("sheet", other or others[0]))
            if other is not None:
                message = f"the workbook has several sheets with data, such as {quote(name)} and {quote(other)}"
                hint = "choose one: " + with_option("sheet", name) + " or " + with_option("sheet", other)
                findings.other_sheets = errors.error(errors.INVALID, message, hint=hint)

    def _rows(self, first_line: int) -> Iterator[Row]:
        rows = () if self._sheet is None else self._sheet.iter_rows()
        start, width = ((self._sheet.start or (0, 0)), self._sheet.width) if self._sheet else ((0, 0), 0)
        merged, current = self._merged[::-1], dict[int, tuple[int, int, Any]]()
        # The package leaves out the empty rows and columns around the data, which may have uncalculated formulas.
        columns = [at for cells in self._exact.values() for at in cells]
        left = min([start[1], *columns])
        right = max([start[1] + width - 1, *columns]) + 1
        last_line = max(self._exact, default=0)
        for line, given in enumerate(chain(rows, repeat(None)), 1):
            if given is None and line > last_line:
                return
            values: list[Any] = given or []
            if len(values) != right - left or left != start[1]:
                values = [""] * (start[1] * (len(values) == width)) + values
                values = (values + [""] * right)[left:right]
            while merged and merged[-1][0][0] < line:
                (_, first), (last, end) = merged.pop()
                if 0 <= first - left < len(values) and values[first - left] != "":
                    current[first - left] = last + 1, end - first, values[first - left]
            current = {at: cell for at, cell in current.items() if cell[0] >= line}
            # a title may be merged, too, but no other cell stands beside it
            is_data = bool(current) and any(one != "" and at not in current for at, one in enumerate(values))
            changes = [self._fill(values, at, *cell[1:]) for at, cell in current.items() if is_data]
            if line >= first_line:
                cells = [SheetText(one) if type(one) is str else _text(one, self._mark) for one in values]
                for at, cell in self._exact.get(line, {}).items():
                    cells[at - left] = cell
                for at, mark in self.marks.items():
                    if type(cells[at]) is str and _FRACTION.fullmatch(cells[at]):
                        cells[at] = cells[at].replace(self._mark, mark)
                yield (row := Row(line, re.sub(f"[\r\n{EMPTY_TEXT}]+", " ", "\t".join(cells)), cells))
                self._filled = {change: row for change in changes if change is not None} | self._filled

    def _fill(self, values: list[Any], at: int, more_columns: int, value: Any) -> bool | None:
        """Repeat a merged cell in its first column. Return whether it was repeated, or None if there was no need. A
        number is repeated only at the start of a row, because elsewhere a sum would count it twice."""
        if values[at] != "":
            return False if more_columns else None
        is_label = type(value) not in (int, float) or at == 0
        values[at] = value if (is_label if self._fills is None else self._fills) else ""
        return bool(values[at] != "")

    def blocks(self, first_line: int, widths: range, size: int) -> Iterator[Block]:
        rows, self._filled = self._rows(first_line), {}
        while some := list(islice(rows, ROWS_MAX)):
            self._source.count(0)
            yield block_of(some, widths)

    def note(self) -> None:
        if self._fills is None and (row := self._filled.get(True)):
            message = f"the value of a merged cell is repeated in every row that it spans, as on line {row.line}"
            self._findings.note(message, "to read it only in the first row, " + add_option("merged", False))
        if self._fills is None and (row := self._filled.get(False)):
            message = f"a merged cell is read only once, and the cells that it covers are NULL, as on line {row.line}"
            self._findings.note(message, "to repeat the value in every row, " + add_option("merged", True))


def _choose(sheets: Iterator[CalamineSheet]) -> tuple[CalamineSheet | None, str | None]:
    """Return the first sheet with data, and the name of another one. Notes are only read if there is nothing else."""
    notes = None
    prose = None
    for sheet in sheets:
        if sheet.height and not _has_only_notes(sheet):
            # A query looks past such a sheet. It may still be data, so storing the workbook requires a choice.
            if prose is not None:
                return sheet, prose.name
            if _looks_like_prose(sheet):
                prose = sheet
                continue
            others = (other.name for other in sheets if other.height > 1 and not _has_only_notes(other))
            return sheet, next(others, None)
        if sheet.height and notes is None:
            notes = sheet
    return prose or notes, None


def _has_only_notes(sheet: CalamineSheet) -> bool:
    """Return whether a sheet describes the workbook: its name says so, and it has text but no table."""
    name = sheet.name.strip()
    if not _NOTES.fullmatch(name):
        return False
    most_cells = max([len(row) - row.count("") for row in sheet.iter_rows()])
    is_short = sheet.height <= SAMPLE_ROWS
    if _MAY_BE_DATA.fullmatch(name):
        return is_short and most_cells == 1
    # A cover page scatters its text over many columns, whereas the header of a table fills most of them.
    is_scattered = 2 * most_cells < sheet.width
    return most_cells == 1 or (is_short and (sheet.width <= 2 or is_scattered))


def _looks_like_prose(sheet: CalamineSheet) -> bool:
    """Return whether a sheet only has a few paragraphs and pairs of texts, with empty rows between them."""
    rows = [[cell for cell in row if cell != ""] for row in sheet.iter_rows()] if sheet.height <= SAMPLE_ROWS else []
    lengths = list(map(len, rows))
    has_numbers = any(type(cell) in (int, float) for row in rows for cell in row)
    if has_numbers or max(lengths, default=0) > 2 or lengths.count(1) < 3:
        return False
    paragraphs = sum([is_filled for is_filled, _ in groupby(lengths, key=bool)])
    return paragraphs >= (3 if _NOTES.fullmatch(sheet.name.strip()) else 4)  # a title, a table and its source make 3


def _is_open_document(path: str) -> bool:
    with zipfile.ZipFile(path) as archive:
        return "xl/workbook.xml" not in map(str.lower, archive.namelist())


def _load(book: CalamineWorkbook, name: str, *, with_merged: bool) -> CalamineSheet:
    """Read a sheet. Since python-calamine 0.12, merged cells must be asked for; earlier releases lack the argument."""
    arguments: dict[str, Any] = {}
    if "load_merged_cells" in inspect.signature(book.get_sheet_by_name).parameters:
        arguments["load_merged_cells"] = with_merged
    return book.get_sheet_by_name(name, **arguments)


def _text(value: Any, mark: str) -> str:
    if type(value) is float:
        return repr(value + 0.0).removesuffix(".0").replace(".", mark)  # adding zero removes the sign of -0.0
    if isinstance(value, datetime | date | time):
        return value.isoformat()
    if isinstance(value, timedelta):
        return xlsx_cells.duration_text(value)
    return display(value)


def _named(options: Options, names: list[str]) -> str:
    if type(options.sheet) is int and options.sheet <= len(names):
        return names[options.sheet - 1]
    for name in names:
        if name.lower() == str(options.sheet).lower():
            return name
    hint = f"the sheets are {listed([quote(name) for name in names])}"
    raise errors.error(errors.INVALID, f"the workbook has no sheet {options.sheet}", hint=hint)


def _damaged(source: Source, cause: Exception) -> Error:
    return errors.error(errors.INVALID, f"{source.name} is not a valid Excel workbook: {cause}")


def _check_size(path: str, source: Source) -> None:
    """Raise an error if a file is not a workbook, or if a sheet would take too much memory."""
    hint = "save the sheet as CSV"
    try:
        with zipfile.ZipFile(path) as archive:
            parts = archive.infolist()
            if not any(part.filename.lower() in ("xl/workbook.xml", "content.xml") for part in parts):
                message = f"{source.name} is a ZIP archive, not an Excel workbook"
                raise errors.error(
                    errors.NOT_SUPPORTED, message, hint="extract the archive, or save the table as .xlsx or CSV"
                )
            if sum([part.file_size for part in parts]) > BYTES_MAX:
                raise errors.error(
                    errors.TOO_COMPLEX,
                    f"the workbook is too large (the limit is {BYTES_MAX:,} bytes uncompressed)",
                    hint=hint,
                )
            for part in parts:
                area = _measure(archive, part, source) if "sheet" in part.filename.lower() else 0
                area = _measure_ods(archive, part, source) if part.filename == "content.xml" else area
                if area > CELLS_MAX:
                    message = f"the sheet has too many cells (the limit is {CELLS_MAX:,}, including empty cells)"
                    raise errors.error(errors.TOO_COMPLEX, message, hint=hint)
    except (zipfile.BadZipFile, zlib.error, NotImplementedError, RuntimeError, EOFError) as e:
        raise _damaged(source, e) from None


def _measure(archive: zipfile.ZipFile, part: zipfile.ZipInfo, source: Source) -> int:
    """Return the number of cells from A1 to the last row and column with a value."""
    letters = {b"A"}
    last_row = 0
    any_row = 0
    unplaced = 0
    rest = b""
    with archive.open(part) as file:
        while text := rest + (data := file.read(1 << 20)):
            source.count(0)
            cut = text.rfind(b"<c", len(rest)) if data else -1  # leave the last cell for the next round
            text, rest = (text[:cut], text[cut:]) if cut > 0 else (text, b"")
            cells = _CELL.findall(text)
            letters.update([column for column, _ in cells])
            last_row = max([last_row, *[int(row) for row in {row for _, row in cells} if row]])
            any_row = max([any_row, *map(int, _ROW.findall(text))])
            unplaced += cells.count((b"", b""))
    width: int = max([sum([(c % 32) * 26**at for at, c in enumerate(name[::-1])]) for name in letters])
    return (max(last_row, any_row) if unplaced else last_row) * width


def _measure_ods(archive: zipfile.ZipFile, part: zipfile.ZipInfo, source: Source) -> int:
    """Return the most cells that a sheet has up to its last row and column with a value. Rows and cells can repeat."""
    most = row = column = width = 0
    rest = b""
    with archive.open(part) as file:
        while data := file.read(1 << 20):
            source.count(0)
            text, start, rest = (rest + data).rpartition(b"<")
            rest = start + rest
            for is_end, name, attributes in _OF_ODS.findall(text):
                count = 0 if is_end else int(found[1]) if (found := _REPEATED.search(attributes)) else 1
                if name == b"table":
                    row = width = 0
                elif name == b"table-row":
                    row, column = row + count, 0
                else:
                    column += count
                    if b"value" in attributes or b"formula" in attributes:
                        width = max(width, column)
                        most = max(most, row * width)
    return most
