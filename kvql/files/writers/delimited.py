"""Write CSV (RFC 4180) and TSV, column by column.

In CSV, lines end with CRLF, NULL is an empty field and the empty text is ``""``, as in PostgreSQL. The TSV for programs
has no quotes: tab, line feed, carriage return and backslash are ``\\t \\n \\r \\\\``, and NULL is ``\\N``. The TSV of
EXPORT is for spreadsheets and IMPORT, which expect the quotes of CSV.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from typing import Any, Final

from kvql.files.formulas import SIGNS, is_formula
from kvql.files.writers import Row, Write, in_batches
from kvql.language.names import VALUE
from kvql.result import Notice
from kvql.support.records import NamedTuple
from kvql.values import Json, display
from kvql.values.texts import shorten

_ESCAPED: Final = str.maketrans({"\\": "\\\\", "\t": "\\t", "\n": "\\n", "\r": "\\r"})
_STARTS: Final = "'\"" + SIGNS
"""The characters with which a text begins if it may need an apostrophe."""


class Dialect(NamedTuple):
    delimiter: str
    line_end: str
    has_quotes: bool


CSV: Final = Dialect(",", "\r\n", True)
QUOTED_TSV: Final = Dialect("\t", "\r\n", True)
TSV: Final = Dialect("\t", "\n", False)


@dataclass(slots=True)
class Formulas:
    """Puts an apostrophe before the texts that a spreadsheet would run as formulas, and counts them."""

    count: int = 0
    first: str = ""

    def guarded(self, text: str, dialect: Dialect) -> str:
        # in a TSV without quotes, a spreadsheet would take the quotes of the text for those of the cell
        if not is_formula(text if dialect.has_quotes else text.lstrip('"')):
            return text
        self.count += 1
        self.first = self.first or text[:100]
        return "'" + text

    def notice(self, hint: str | None = None) -> Notice:
        """Return the notice about the texts that were escaped."""
        cells = "1 cell" if self.count == 1 else f"{self.count:,} cells"
        why = "to prevent spreadsheets from running formulas"
        example = f"{':' if self.count == 1 else ', such as'} {shorten(self.first)}"
        return Notice(f"{why}, an apostrophe was added to the start of {cells}{example}", hint)


class Documents:
    """Notices if the column ``value`` has JSON objects, each of which fills one cell."""

    def __init__(self) -> None:
        self.notices: list[Notice] = []

    def watch(self, names: Sequence[str], rows: Iterable[Row]) -> Iterable[Row]:
        """Return the same rows. Only the first one is looked at."""
        rest = iter(rows)
        first = list(islice(rest, 1)) if VALUE in names else []
        if first and type(value := first[0][names.index(VALUE)]) is Json and value.text[0] == "{":
            hint = "to get one column per field, use SELECT key, value.* WHERE key.type = 'JSON'"
            self.notices.append(Notice("each document was written as JSON in one cell", hint))
        return chain(first, rest)


class Writer:
    """Converts values to cells, and cells to lines."""

    def __init__(self, dialect: Dialect, formulas: Formulas | None = None) -> None:
        self._dialect, self._formulas = dialect, formulas
        self._null = "" if dialect.has_quotes else "\\N"
        self._special = dialect.delimiter + ('"\r\n' if dialect.has_quotes else "\\\r\n")
        self._needs_quotes = re.compile(rf"[{re.escape(self._special)}]|\A | \Z|\A\Z").search

    def cells(self, values: Sequence[Any]) -> Sequence[str]:
        """Return the cells for the values of a column."""
        kinds = set(map(type, values))
        if kinds == {int} and self._dialect.delimiter not in "-0123456789":
            return list(map(str, values))
        if kinds == {str}:
            return self.texts(values)
        texts = iter(self.texts([value for value in values if type(value) is str]))
        if kinds == {str, type(None)}:
            return [self._null if value is None else next(texts) for value in values]
        others = iter(self._encoded([display(v) for v in values if v is not None and type(v) is not str]))
        return [self._null if v is None else next(texts if type(v) is str else others) for v in values]

    def texts(self, texts: Sequence[str]) -> Sequence[str]:
        """Return the cells for values that are all texts."""
        joined = "\0".join(texts)
        if self._formulas is not None and any(sign in joined and f"\0{sign}" in f"\0{joined}" for sign in _STARTS):
            return self._encoded([self._formulas.guarded(text, self._dialect) for text in texts])
        return self._encoded(texts, joined)

    def _encoded(self, texts: Sequence[str], joined: str = "") -> Sequence[str]:
        joined = joined or "\0".join(texts)
        special = [mark for mark in self._special if mark in joined]
        if not self._dialect.has_quotes:
            return [text.translate(_ESCAPED) for text in texts] if special else texts
        has_outer_space = " " in joined and "\0\0" in f"\0{joined}\0".replace(" ", "\0")  # or two inner ones
        if not has_outer_space and all(texts):
            if not special:
                return texts
            if special == [delimiter := self._dialect.delimiter]:
                return [f'"{text}"' if delimiter in text else text for text in texts]
        needs_quotes = self._needs_quotes
        return ['"' + text.replace('"', '""') + '"' if needs_quotes(text) else text for text in texts]

    def header(self, names: Sequence[str]) -> str:
        return self._dialect.delimiter.join(self.texts(names)) + self._dialect.line_end

    def lines(self, columns: Sequence[Sequence[str]]) -> str:
        """Return the lines for columns of cells. There must be at least one row."""
        delimiter, end, _ = self._dialect
        return end.join(map(delimiter.join, zip(*columns, strict=True))) + end

    def write(self, rows: Iterable[Row], out: Write) -> None:
        """Write rows as they arrive."""
        for batch in in_batches(rows):
            out(self.lines([self.cells(column) for column in zip(*batch, strict=True)]))
