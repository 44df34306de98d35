"""Split a file as PostgreSQL's COPY does with ``FORMAT csv`` or ``FORMAT text``.

Each line is a row, and each character belongs to a cell. Only the delimiter is detected. The rules are those of the
page COPY in PostgreSQL's manual, under "File Formats".
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import closing
from functools import cache
from itertools import islice
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.files import text as texts
from kvql.files.options import CSV_CELLS, Options
from kvql.files.pages import Findings, too_long
from kvql.files.readers.blocks import EMPTY_TEXT, Block, Row, as_columns
from kvql.files.readers.delimited import chunks_from, columns_of, open_quote
from kvql.files.readers.dialects import NO_QUOTE, Dialect
from kvql.files.readers.header import SAMPLE_ROWS
from kvql.files.readers.sniffing import delimiter_hint, shown
from kvql.files.source import Source
from kvql.values.copy_text import unescape

_END_OF_DATA: Final = "\\."
_START: Final = 1 << 17
"""So many characters decide the delimiter."""


class _Syntax:
    """The rules for one delimiter. NULL becomes an empty cell, and the empty text ``EMPTY_TEXT``."""

    def __init__(self, delimiter: str, options: Options) -> None:
        self._is_csv = options.cells == CSV_CELLS
        usual_null = "" if self._is_csv else "\\N"
        self._nulls = frozenset({usual_null}) if options.null is None else options.null
        self._comment = options.comment
        self.delimiter = delimiter
        self._special = (options.quote or '"') if self._is_csv else "\\"
        """The character that protects delimiters and line ends."""
        if options.quote == "":
            self._special = NO_QUOTE
        self._has_escape = bool(options.escape)
        mark = re.escape(delimiter)
        special = re.escape(self._special)
        # (?!) works around a fault of possessive groups in Python 3.11.2
        if options.escape:
            inside = rf"(?:[^{special}\\]++|\\[{special}\\]?+|(?!))*+"
            self._escaped = re.compile(rf"\\([{special}\\])")
        else:
            inside = f"(?:[^{special}]++|{special}{special}|(?!))*+"
            self._escaped = re.compile(f"{special}({special})")
        protected = f"{special}{inside}{special}" if self._is_csv else r"\\[\s\S]"
        self.line = re.compile(f"((?:[^{special}\r\n]++|{protected}|(?!))*+)(\r\n?|\n)")
        self._cell = re.compile(f"((?:[^{special}{mark}]++|{protected}|(?!))*+){mark}")
        self._in_quotes = re.compile(f"{special}({inside}){special}")
        whole_cell = f"(?<![^{mark}\n]){special}{inside}{special}(?![^{mark}\r\n])"
        self._has_only_whole_quotes = re.compile(f"(?:[^{special}]++|{whole_cell}|(?!))*+").fullmatch

    def cells(self, line: str) -> list[str]:
        return list(map(self._read, self.written_cells(line)))

    def written_cells(self, line: str) -> list[str]:
        return self._cell.findall(line + self.delimiter)

    def _read(self, cell: str) -> str:
        if cell in self._nulls:
            return ""
        if self._special not in cell:
            return cell or EMPTY_TEXT
        if self._is_csv:
            return self._in_quotes.sub(lambda found: self._escaped.sub(r"\1", found[1]), cell) or EMPTY_TEXT
        return unescape(cell)

    def is_comment(self, line: str) -> bool:
        return bool(self._comment) and line.startswith(self._comment or "")

    def usual_columns(self, text: str, width: int) -> list[Sequence[str]] | None:
        """Return the columns of whole lines quickly, or None if a line needs ``cells``."""
        if _END_OF_DATA in text or self._comment:
            return None
        dialect = Dialect(self.delimiter, quote=self._special if self._is_csv else NO_QUOTE)
        if self._is_csv and self._special in text:
            has_quoted_null = any(f"{self._special}{null}{self._special}" in text for null in self._nulls if null)
            if has_quoted_null or self._has_escape or not self._has_only_whole_quotes(text):
                return None
        elif not self._is_csv and "\\" in text and self._nulls != {"\\N"}:
            return None
        columns = columns_of(text, dialect, width)
        if columns is None or self._nulls == {""}:
            return columns
        if not self._is_csv and sum([column.count("\\N") for column in columns]) != text.count("\\"):
            return None  # the text has other escapes than NULL
        meanings = {"": EMPTY_TEXT} | dict.fromkeys(self._nulls, "")
        return [list(map(meanings.get, column, column)) for column in columns]


class Copied:
    """The rows of a file for COPY. ``width`` is the number of cells that the statement expects, if it is known."""

    def __init__(self, source: Source, options: Options, findings: Findings, width: int | None) -> None:
        self._source = source
        self._options = options
        self._findings = findings
        first_line = 1 + (options.skip or 0)
        start = self._start(first_line)
        findings.options["encoding"] = texts.encoding_of(source.head(), options.encoding)
        self._syntax = self._detected(start, width)
        self.delimiter = self._syntax.delimiter
        first = self._syntax.line.match(start)
        self._line_end = first[2] if first else "\n"
        self._has_ended = False
        self.sample = list(islice(self._rows(self._ended(start), first_line), SAMPLE_ROWS))
        if start and first is None and not self.sample:
            raise self._unclosed(first_line, start)

    def _start(self, first_line: int) -> str:
        """Return the start of the file, up to the end of a line."""
        start = ""
        probe = _Syntax(",", self._options)
        with closing(chunks_from(self._source, self._options.encoding, first_line, counts=False)) as chunks:
            for chunk in chunks:
                start += chunk
                if len(start) > _START and probe.line.match(start):
                    return start[: texts.last_line_end(start)]
                if len(start) > self._options.row_length_max:
                    raise too_long(first_line, self._options.row_length_max)
        return start

    def _detected(self, start: str, width: int | None) -> _Syntax:
        """Return the rules with PostgreSQL's delimiter, unless only another one gives the rows their cells."""
        if self._options.delimiter:
            return _Syntax(self._options.delimiter, self._options)
        marks = ",\t;|" if self._options.cells == CSV_CELLS else "\t,;|"
        usual, *others = [_Syntax(mark, self._options) for mark in marks]
        lines = [found[1] for found in islice(_lines(usual, start + "\n"), SAMPLE_ROWS) if found[1]]
        lines = [line for line in lines if not usual.is_comment(line)]
        counts = {one: [len(one.written_cells(line)) for line in lines] for one in (usual, *others)}
        if not lines:
            return usual
        fitting = [one for one in others if set(counts[one]) == {width} and width != 1]
        if counts[usual][0] != width or (fitting and set(counts[usual]) != {width}):
            return fitting[0] if fitting else max(counts, key=lambda one: counts[one][0])
        if fitting:
            other = shown(fitting[0].delimiter)
            message = f"assuming that the delimiter is {shown(usual.delimiter)}, but it could also be {other}"
            self._findings.warn(message, delimiter_hint(fitting[0].delimiter))
        return usual

    def _ended(self, text: str) -> str:
        """Return the last lines of the file with the line end that they may lack."""
        body = text[:-1]
        is_escaped = self._options.cells != CSV_CELLS and (len(body) - len(body.rstrip("\\"))) % 2
        return text + self._line_end if text and (text[-1] not in "\r\n" or is_escaped) else text

    def _rows(self, text: str, line: int, *, has_ended: bool = False) -> Iterator[Row]:
        for found in _lines(self._syntax, text):
            own = found[1]
            if has_ended:
                yield Row(line, own, (), f"the row comes after the end-of-data marker {_END_OF_DATA}")
            elif found[2] != self._line_end:
                yield Row(line, own, (), "the line ending differs from that of the first line")
            elif own == _END_OF_DATA:
                has_ended = self._has_ended = True
            elif not self._syntax.is_comment(own):
                yield self._row(line, own)
            line += texts.line_ends(found[0])

    def _row(self, line: int, text: str) -> Row:
        try:
            return Row(line, text, self._syntax.cells(text))
        except Error as e:
            return Row(line, text, (), e.message)

    def blocks(self, first_line: int, widths: range, size: int) -> Iterator[Block]:
        """Yield the rows from a line on. Raise 42601 at a quote that is not closed."""
        text = ""
        line = first_line
        wanted = 0
        self._has_ended = False
        for chunk in chunks_from(self._source, self._options.encoding, first_line):
            text += chunk
            if len(text) < wanted:
                continue
            block, used = self._block(text[: texts.last_line_end(text)], line, widths)
            yield block
            line += texts.line_ends(text[:used])
            text = text[used:]
            if len(text) > self._options.row_length_max:
                raise too_long(line, self._options.row_length_max)
            wanted = 2 * len(text)  # otherwise a long row would be parsed again after each chunk
        text = self._ended(text)
        block, used = self._block(text, line, widths)
        if used < len(text):
            raise self._unclosed(line + texts.line_ends(text[:used]), text[used:])
        yield block

    def _unclosed(self, line: int, text: str) -> Error:
        if self._options.cells == CSV_CELLS:
            return open_quote(line, text)
        return errors.error(
            errors.SYNTAX, f"line {line} ends with a backslash", hint="for a literal backslash, use two backslashes"
        )

    def _block(self, text: str, line: int, widths: range) -> tuple[Block, int]:
        """Return the rows of whole lines, and the length of their text. The rest begins a row that goes on later."""
        width = widths[-1]
        is_usual = bool(text) and not self._has_ended and self._has_one_line_end(text)
        columns = self._syntax.usual_columns(text, width) if is_usual else None
        if columns is not None:
            used = len(text)
            rows = cache(lambda: list(self._rows(text, line)))
            block = Block(len(columns[0]), columns.__getitem__, lambda at: rows()[at])
        else:
            used = max([found.end() for found in _lines(self._syntax, text)], default=0)
            good, failed = list[Row](), list[Row]()
            for row in self._rows(text, line, has_ended=self._has_ended):
                if row.error or len(row.cells) not in widths:
                    failed.append(row)
                else:
                    good.append(row._replace(cells=[*row.cells, *[""] * (width - len(row.cells))]))
            block = Block(len(good), as_columns([row.cells for row in good], width).__getitem__, good.__getitem__)
            block.failed = failed
        block.text = text[:used]
        block.line = line
        return block, used

    def _has_one_line_end(self, text: str) -> bool:
        count = text.count(self._line_end)
        return text.count("\r") + text.count("\n") == count * len(self._line_end)

    def note(self) -> None:
        """Add no notice: no line was left out by a guess."""


def _lines(syntax: _Syntax, text: str) -> Iterator[re.Match[str]]:
    """Yield the lines of a text, each with its end, up to one whose quote is still open."""
    at = 0
    while found := syntax.line.match(text, at):
        yield found
        at = found.end()
