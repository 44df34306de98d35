"""Describe how a text file writes its cells, and split a text into rows one by one.

``Dialect.standard`` rewrites what RFC 4180 does not have: comments, backslashes, and columns that spaces align. It
keeps each line in its place, so the code that splits cells needs to know none of these.
"""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from kvql.files.readers.blocks import EMPTY_TEXT, Row

NO_QUOTE: Final = "\ud801"
"""The quote of a file that has none. No decoded text contains this character."""
PHRASE: Final = re.compile(r"\S+(?: \S+)*")
WORD: Final = re.compile(r"\S+")
RULER: Final = re.compile(r"[-=+ ]*[-=]{2}[-=+\s]*").fullmatch


class Dialect(NamedTuple):
    delimiter: str
    has_spaces: bool = False
    """Whether spaces follow the delimiters. They are no part of the cells."""
    quote: str = '"'
    escape: str = ""
    comment: str = ""
    """The text with which comments begin."""
    unless: str = "(?!)"
    """Matches the rest of a line that begins like a comment, but is a row."""
    spans: tuple[tuple[int, int], ...] = ()
    """If spaces align the columns, the places of their names in the header. The delimiter is then a tab."""

    def reader(self, lines: Any, *, strict: bool = True) -> Any:
        return csv.reader(
            lines, delimiter=self.delimiter, quotechar=self.quote, skipinitialspace=self.has_spaces, strict=strict
        )

    @property
    def cell_start(self) -> str:
        """Matches the place where a cell begins."""
        return f"(?<![^{re.escape(self.delimiter)}\r\n]){' *' * self.has_spaces}"

    @property
    def _quoted(self) -> str:
        """Matches a quoted cell, also one that is not closed."""
        quote, escape = re.escape(self.quote), re.escape(self.escape)
        escaped = rf"|{escape}[\s\S]?" if escape else ""
        return f"{self.cell_start}{quote}(?P<inside>(?:[^{quote}{escape}]++|{quote}{quote}{escaped}|(?!))*+){quote}?"

    def comments(self, text: str) -> Iterator[re.Match[str]]:
        """Yield the lines that are comments."""
        start = re.escape(self.comment)
        comment = f"{start}(?<![^\r\n]{start})(?!{self.unless})[^\r\n]*"
        if self.comment and self.comment in text and re.search(comment, text):
            found = re.finditer(
                f"{comment}|{self._quoted}" if self.quote in text else f"{comment}(?P<inside>.)??", text
            )
            yield from (one for one in found if one["inside"] is None)

    def standard(self, text: str) -> str:
        """Return a text with the same cells on the same lines. Comments become blank lines."""
        if cuts := [place for found in self.comments(text) for place in found.span()]:
            text = " ".join([text[a:b] for a, b in zip([0, *cuts[1::2]], [*cuts[::2], None], strict=True)])
        if self.spans:
            text = re.sub("[^\r\n]+", self._aligned, text)
        if self.escape and self.escape in text:
            mark, escape = re.escape(self.delimiter), re.escape(self.escape)
            plain = f"[^{mark}{escape}\r\n]*+"
            text = re.sub(
                f"{self._quoted}|{self.cell_start}{plain}(?:{escape}[^\r\n]{plain}|(?!))++", self._unescaped, text
            )
        return text

    def _unescaped(self, found: re.Match[str]) -> str:
        cell, quote = found[0], self.quote
        if self.escape not in cell:
            return cell
        escaped = re.escape(self.escape) + f"([{re.escape(quote + self.escape + self.delimiter)}])"
        if found["inside"] is not None:
            return re.sub(escaped, lambda one: one[1] * (1 + (one[1] == quote)), cell)
        cell = re.sub(escaped, r"\1", cell.lstrip(" " * self.has_spaces))
        return quote + cell.replace(quote, quote * 2) + quote

    def _aligned(self, found: re.Match[str]) -> str:
        line, width = found[0], len(self.spans)
        if RULER(line) or line.isspace():
            return " "
        cells = PHRASE.findall(line)
        if len(cells) >= width:
            return "\t".join(cells)
        # some cells are empty if each of the others stands below a name of its own
        spans = [one.span() for one in PHRASE.finditer(line)]
        below = [[at for at, (a, b) in enumerate(self.spans) if a < end and start < b] for start, end in spans]
        placed = {names[0]: cell for names, cell in zip(below, cells, strict=True) if len(names) == 1}
        if len(placed) == len(cells) > 1:
            return "\t".join([placed.get(at, "") for at in range(width)])
        return "\t".join(words if len(words := line.split()) == width else cells)


def lines_of(text: str) -> list[str]:
    return io.StringIO(text, newline="").readlines()


def marked(text: str, dialect: Dialect) -> tuple[str, bool]:
    """Replace each cell ``""`` by ``EMPTY_TEXT``, because the module csv reads it like a cell without anything."""
    if dialect.quote * 2 not in text:
        return text, False
    pattern = f"({dialect.cell_start}){re.escape(dialect.quote * 2)}(?![^{re.escape(dialect.delimiter)}\r\n])"
    out, count = re.subn(pattern, rf"\1{EMPTY_TEXT}", text)
    return out, count > 0


def unmarked(cells: Sequence[str], dialect: Dialect) -> Sequence[str]:
    """Undo the replacements of ``marked`` that were inside a quoted cell, where two quotes mean one."""
    if EMPTY_TEXT not in "".join(cells):
        return cells
    return [cell if cell == EMPTY_TEXT else cell.replace(EMPTY_TEXT, dialect.quote) for cell in cells]


def rows_of(text: str, dialect: Dialect, first_line: int, most: int | None = None) -> tuple[list[Row], int]:
    """Read a text row by row. Return the rows and the length of their text; an open quote ends the reading."""
    lines = lines_of(text)
    plain, is_marked = marked(dialect.standard(text), dialect)
    reader = dialect.reader(lines if plain is text else lines_of(plain))
    rows: list[Row] = []
    done = used = 0
    while done < len(lines) and len(rows) != most:
        cells, error = [], ""
        try:
            cells = next(reader)
        except csv.Error as e:
            if "end of data" in str(e):
                break
            error = "a quote inside a quoted cell must be doubled"
        own = "".join(lines[done : reader.line_num])
        if error and (mended := _without_spaces(dialect.standard(own), dialect)):
            cells, error = mended, ""
        rows.append(Row(first_line + done, own.rstrip("\r\n"), unmarked(cells, dialect) if is_marked else cells, error))
        done, used = reader.line_num, used + len(own)
    return rows, used


def loose_cells(line: str, dialect: Dialect) -> list[str]:
    """Split a line as a person would, although it breaks the rules for quotes. Return an empty list if it is unclear.

    Spaces may stand around a quoted cell. A cell such as ``"A" is a grade`` only begins with a quote, and keeps it.
    """
    mark, quote = re.escape(dialect.delimiter), dialect.quote
    pattern = re.compile(f" *{quote}((?:[^{quote}]|{quote}{quote}|(?!))*+){quote} *(?![^{mark}])|[^{mark}]*")
    is_phrase = re.compile(rf"(?:{quote}[^{quote}]+{quote}(?!\w)[^{quote}]+)+").fullmatch
    cells, at = [], 0
    while at <= len(line):
        found = pattern.match(line, at)
        assert found is not None
        cell, at = found[0], found.end() + 1
        if found[1] is not None:
            cell = found[1].replace(quote * 2, quote) or EMPTY_TEXT
        elif cell.lstrip().startswith(quote) and not is_phrase(cell.strip()):
            return []
        elif dialect.has_spaces:
            cell = cell.lstrip(" ")
        cells.append(cell)
    return cells


def _without_spaces(line: str, dialect: Dialect) -> list[str]:
    """Return the cells of a row whose only mistake is spaces after closing quotes. Otherwise return an empty list."""
    mark, q = re.escape(dialect.delimiter), re.escape(dialect.quote)
    mended = re.sub(f"({q}[^{q}]*(?:{q}{q}[^{q}]*)*{q}) +(?![^{mark}\r\n])", r"\1", line)
    with suppress(csv.Error, ValueError):
        [cells] = dialect.reader(lines_of(marked(mended, dialect)[0]))
        return list(unmarked(cells, dialect))
    return []
