"""Split CSV and TSV into rows of cells, and find the delimiter.

The text is cut into blocks of whole rows. A block without quotes is split at once; others go through the module
``csv``. Only a block with a mistake is read row by row.
"""

from __future__ import annotations

import csv
import io
import re
from collections import Counter
from collections.abc import Collection, Generator, Iterator, Sequence
from contextlib import closing, suppress
from functools import cached_property
from itertools import islice
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.files import text as texts
from kvql.files.options import Options
from kvql.files.pages import COLUMNS_MAX, ROW_LENGTH_MAX, Findings, too_long
from kvql.files.readers.table import EMPTY_TEXT, SAMPLE_ROWS, Block, Row, RowBlock, as_columns, is_one_column
from kvql.files.source import Source
from kvql.names import KEY
from kvql.values import quote

_DELIMITERS: Final = "\t;|,"
"""If several delimiters fit equally well, the first one wins: it is the least likely to be a part of a cell."""
_BLOCK: Final = 1 << 17
_START: Final = 1 << 17
"""So many characters decide the dialect."""
_SEPARATOR_LINE: Final = re.compile(r'"?sep=([^\r\n])"?[,;\t]*(?:\r\n?|\n|\Z)', re.IGNORECASE)
_QUOTED: Final = re.compile('"[^"]*"')
_CELLS_MAX: Final = 1 << 18
_LONG_LINE: Final = re.compile(rf"(?<![^\r\n])[^\r\n]{{{_CELLS_MAX},}}")
_LINE: Final = re.compile(r"[^\r\n]*(?:\r\n?|\n)")


class Dialect(NamedTuple):
    delimiter: str
    has_spaces: bool = False
    """Whether spaces follow the delimiters. They are no part of the cells."""

    def reader(self, lines: Any, *, strict: bool = True) -> Any:
        return csv.reader(lines, delimiter=self.delimiter, skipinitialspace=self.has_spaces, strict=strict)


class Delimited:
    """A text file with a row on each line."""

    def __init__(
        self, source: Source, options: Options, findings: Findings, key_names: Collection[str], *, prefers_tabs: bool
    ) -> None:
        csv.field_size_limit(max(csv.field_size_limit(), 2 * ROW_LENGTH_MAX))
        self._source, self._encoding = source, options.encoding
        self.first_line = 1 + (options.skip or 0)
        start = self._start()
        _check_cells(start, self.first_line, options.delimiter or _DELIMITERS)
        named = _SEPARATOR_LINE.match(start)
        if named:
            self.first_line, start = self.first_line + 1, start[named.end() :]
        findings.options["encoding"] = texts.encoding_of(source.head(), options.encoding)
        given = options.delimiter or (named and named[1])
        self._use(given or _delimiter(start, {KEY, *key_names}, prefers_tabs, findings), start)
        if not given and options.header is not False and is_one_column(self.sample, key_names, options):
            self._use(next((mark for mark in _DELIMITERS[::-1] if mark not in start), self.delimiter), start)

    def _use(self, delimiter: str, start: str) -> None:
        """Read the file with this delimiter. ``start`` has its first lines."""
        self.delimiter = delimiter
        # the row that has all its cells is the header, or looks like it
        bare = _lines(_QUOTED.sub('"', start[:_START]))[:SAMPLE_ROWS]
        usual = Counter([line.count(delimiter) for line in bare if delimiter in line]).most_common(1)
        head = next((line for line in bare if usual and line.count(delimiter) == usual[0][0]), "")
        self._dialect = Dialect(delimiter, delimiter == " " or f"{delimiter} " in head)
        self.sample = _sample(start, self._dialect, self.first_line)

    def _start(self) -> str:
        """Return the first whole lines of the file."""
        start: str = ""
        with closing(self._texts(self.first_line, counts=False)) as chunks:
            for chunk in chunks:
                start += chunk
                if len(start) > _START and (cut := _last_line_end(start)) and texts.line_ends(start) > 2:
                    return start[:cut]
                if len(start) > ROW_LENGTH_MAX:
                    raise too_long(self.first_line + texts.line_ends(start))
        return start

    def _texts(self, first_line: int, *, counts: bool = True) -> Generator[str, None, None]:
        """Yield the text from the beginning of a line on. No chunk ends between CR and LF."""
        skipped, held = first_line - 1, ""
        with self._source.open(counts=counts) as file:
            for chunk in texts.decoded(file, self._encoding, has_options=True):
                chunk, held = (held + chunk[:-1], "\r") if chunk[-1] == "\r" else (held + chunk, "")
                at = 0
                while skipped and (line := _LINE.match(chunk, at)):
                    skipped, at = skipped - 1, line.end()
                if not skipped:
                    yield from [chunk[start : start + _BLOCK] for start in range(at, len(chunk), _BLOCK)]
        if held and not skipped:
            yield held

    def blocks(self, first_line: int, width: int) -> Iterator[Block]:
        """Yield the rows from a line on. Raise 42601 at a quote that is not closed."""
        text, line, wanted, is_open = "", first_line, 0, False
        for chunk in self._texts(first_line):
            text += chunk
            is_open = is_open and '"' not in chunk
            if len(text) >= wanted and not is_open and (cut := _row_end(text)):
                block, used = self._block(text[:cut], line, width, is_last=False)
                yield block
                is_open = used < cut and text.find('"', cut) < 0
                line, text = line + texts.line_ends(text[:used]), text[used:]
            if len(text) > ROW_LENGTH_MAX + _BLOCK:
                raise _open_quote(line, text) if '"' in text and texts.line_ends(text) else too_long(line)
            if len(text) >= wanted:
                # wait for twice as much text: otherwise a long row would be parsed again after each chunk
                wanted = min(2 * len(text), ROW_LENGTH_MAX)
        if text:
            yield self._block(text, line, width, is_last=True)[0]

    def _block(self, text: str, line: int, width: int, *, is_last: bool) -> tuple[Block, int]:
        """Return the rows of a text, and the length of their text. The rest belongs to a row that goes on later."""
        _check_cells(text, line, self.delimiter)
        columns = _at_once(text, self._dialect, width)
        if columns is not None:
            return _TextBlock(columns, text, self._dialect, line), len(text)
        rows, used = _rows(text, self._dialect, line)
        if is_last and used < len(text):
            raise _open_quote(line + texts.line_ends(text[:used]), text[used:])
        for at, row in enumerate(rows):
            if not row.error and len(row.cells) == width:
                continue
            counts = [part.count(self.delimiter) + 1 for part in _lines(row.text)]
            if len(counts) > 1 and (row.error or counts.count(width) > 1):
                raise _open_quote(row.line, row.text)  # a later quote has closed it, and the rows between are unclear
            if row.error and self.delimiter == "\t" and counts == [width]:
                rows[at] = Row(row.line, row.text, row.text.split("\t"))  # many programs write TSV without quoting
        return RowBlock(rows, width), used


class _TextBlock:
    """Rows that all have the right number of cells. Their lines are found only if somebody asks."""

    failed: Sequence[Row] = ()

    def __init__(self, columns: list[Sequence[str]], text: str, dialect: Dialect, line: int) -> None:
        self.columns = columns
        self._text, self._dialect, self._line = text, dialect, line

    @cached_property
    def rows(self) -> Sequence[Row]:
        return _rows(self._text, self._dialect, self._line)[0]


def _lines(text: str) -> list[str]:
    return io.StringIO(text, newline="").readlines()


def _check_cells(text: str, first_line: int, marks: str) -> None:
    """Raise 54001 for a line with so many cells that they would fill the memory."""
    for found in _LONG_LINE.finditer(text) if len(text) > _CELLS_MAX else ():
        count = max(map(_QUOTED.sub("", found[0]).count, marks)) + 1
        if count > _CELLS_MAX:
            line = first_line + texts.line_ends(text[: found.start()])
            raise errors.error(errors.TOO_COMPLEX, f"line {line} has {count:,} cells; the limit is {COLUMNS_MAX:,}")


def _last_line_end(text: str, end: int | None = None) -> int:
    """Return the place after the last line end. A CR at the very end may be the first half of one."""
    end = len(text) if end is None else end
    return max(text.rfind("\n", 0, end), text.rfind("\r", 0, max(0, end - 1))) + 1


def _row_end(text: str) -> int:
    """Return the place after the last line end that is probably outside of quotes."""
    last = cut = _last_line_end(text)
    quotes = text.count('"', 0, cut)
    for _ in range(SAMPLE_ROWS):
        if not quotes % 2:
            return cut or last
        before = _last_line_end(text, cut - 1)
        cut, quotes = before, quotes - text.count('"', before, cut)
    return last


def _at_once(text: str, dialect: Dialect, width: int) -> list[Sequence[str]] | None:
    """Return the columns of a text, or None if it has a row with a mistake or another number of cells."""
    mark = dialect.delimiter
    if '"' not in text and not dialect.has_spaces:
        plain = text.replace("\r\n", "\n").replace("\r", "\n") if "\r" in text else text
        plain = plain.removesuffix("\n") + "\n"
        # each line end becomes a cell of its own; the rows are whole if these cells are at regular distances
        cells, count = plain.replace("\n", f"{mark}\n{mark}").split(mark), plain.count("\n")
        if len(cells) != count * (width + 1) + 1 or cells[width :: width + 1].count("\n") != count:
            return None
        return [cells[at : -1 : width + 1] for at in range(width)]
    marked, is_marked = _marked(text, dialect)
    try:
        rows = list(dialect.reader(io.StringIO(marked, newline="")))
    except csv.Error:
        return None
    if set(map(len, rows)) != {width}:
        return None
    columns = as_columns(rows, width)
    return [_unmarked(column) for column in columns] if is_marked else columns


def _marked(text: str, dialect: Dialect) -> tuple[str, bool]:
    """Replace each cell ``""`` by ``EMPTY_TEXT``, because the module csv reads it like a cell without anything."""
    if '""' not in text:
        return text, False
    mark = re.escape(dialect.delimiter)
    before = f"(?<![^{mark}\r\n]){' *' * dialect.has_spaces}"
    marked, count = re.subn(f'({before})""(?![^{mark}\r\n])', rf"\1{EMPTY_TEXT}", text)
    return marked, count > 0


def _unmarked(cells: Sequence[str]) -> Sequence[str]:
    """Undo the replacements of ``_marked`` that were inside a quoted cell, where two quotes mean one."""
    if EMPTY_TEXT not in "".join(cells):
        return cells
    return [cell if cell == EMPTY_TEXT else cell.replace(EMPTY_TEXT, '"') for cell in cells]


def _rows(text: str, dialect: Dialect, first_line: int, most: int | None = None) -> tuple[list[Row], int]:
    """Read a text row by row. Return the rows and the length of their text; an open quote ends the reading."""
    lines = _lines(text)
    marked, is_marked = _marked(text, dialect)
    reader = dialect.reader(_lines(marked) if is_marked else lines)
    rows: list[Row] = []
    done = used = 0
    while done < len(lines) and len(rows) != most:
        cells, error = [], ""
        try:
            cells = next(reader)
        except csv.Error as e:
            if "end of data" in str(e):
                break
            error = "a quote inside a quoted cell must be written twice"
        own = "".join(lines[done : reader.line_num])
        if error and (mended := _without_spaces(own, dialect)):
            cells, error = mended, ""
        rows.append(Row(first_line + done, own.rstrip("\r\n"), _unmarked(cells) if is_marked else cells, error))
        done, used = reader.line_num, used + len(own)
    return rows, used


def _without_spaces(line: str, dialect: Dialect) -> list[str]:
    """Return the cells of a row whose only mistake is spaces after closing quotes. Otherwise return an empty list."""
    mark = re.escape(dialect.delimiter)
    mended = re.sub(f'("[^"]*(?:""[^"]*)*") +(?![^{mark}\r\n])', r"\1", line)
    with suppress(csv.Error, ValueError):
        [cells] = dialect.reader(_lines(_marked(mended, dialect)[0]))
        return list(_unmarked(cells))
    return []


def _sample(start: str, dialect: Dialect, first_line: int) -> list[Row]:
    rows, used = _rows(start, dialect, first_line, SAMPLE_ROWS)
    if start[used:] and not any(row.cells for row in rows) and len(rows) < SAMPLE_ROWS:
        raise _open_quote(first_line + len(rows), start[used:])
    return rows


def _open_quote(line: int, text: str) -> Error:
    shown = quote(text[:40].splitlines()[0])
    hint = 'close the quote; a quote inside a quoted cell is written twice: ""'
    return errors.error(errors.SYNTAX, f"not valid CSV: a quote in line {line} is not closed: {shown}", hint=hint)


def _delimiter(start: str, key_names: set[str], prefers_tabs: bool, findings: Findings) -> str:
    """Return the delimiter with which the first line names the key, or most rows have the same number of cells."""
    fits: dict[str, tuple[float, bool, int]] = {}
    lines = [line for line in _lines(start) if line.strip()]
    for mark in _DELIMITERS:
        rows = list(islice(Dialect(mark, True).reader(lines, strict=False), SAMPLE_ROWS)) if mark in start else []
        if rows and len(rows[0]) > 1 and not key_names.isdisjoint(map(str.strip, rows[0])):
            return mark
        widths = Counter([len(row) for row in rows if len(row) > 1])
        if widths:
            width, count = max(widths.items(), key=lambda item: item[::-1])
            # a delimiter that stands before or after quotes is more likely than one that is followed by a space
            is_bare = f"{mark} " not in lines[0] or f'{mark}"' in start or f'"{mark}' in start
            if count * 2 >= len(rows) or len(rows[0]) > 1 or count > 1:
                fits[mark] = (count / len(rows), is_bare, width)
    if not fits:
        return "\t" if prefers_tabs else ","
    best = max(fits, key=lambda mark: (fits[mark][0], prefers_tabs and mark == "\t", fits[mark][1:]))
    others = [mark for mark in fits if mark != best and fits[mark][:2] == fits[best][:2] and fits[mark][0] == 1]
    if others and not prefers_tabs:
        message = f"the delimiter is taken to be {shown(best)}, but {shown(others[0])} fits, too"
        findings.note(message, f"for that, add WITH (delimiter = {shown(others[0])})")
    return best


def shown(delimiter: str) -> str:
    return "'\\t'" if delimiter == "\t" else quote(delimiter)
