"""Read and write the three formats of COPY: text, CSV and binary."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import repeat
from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.values.copy_text import CONTROL_CHARACTERS, unescape_bytes
from kvql_server.frontends.postgres import wire
from kvql_server.sql.expressions.library.casts import TRUTHS

Cells = Sequence[bytes | None]
BINARY_HEAD, BINARY_END = b"PGCOPY\n\xff\r\n\0" + bytes(8), b"\xff\xff"
_ESCAPES: Final = {byte: letter for letter, byte in CONTROL_CHARACTERS.items()}
_END_MARKER: Final = re.compile(rb"\\\.[\r\n]")
_OF_TEXT: Final = {"format", "freeze", "encoding", "delimiter", "null", "header"}
_OPTIONS: Final = {
    "binary": {"format", "freeze"},
    "text": _OF_TEXT,
    "csv": _OF_TEXT | {"quote", "escape", "force_quote", "force_null", "force_not_null"},
}


def bad_data(message: str) -> Error:
    return errors.error("22P04", message)


class Format:
    """The options of a COPY of the columns ``names``."""

    def __init__(self, options: Mapping[str, Any], names: Sequence[str]) -> None:
        name = str(options.get("format", "text")).lower()
        if name not in _OPTIONS:
            raise errors.error(errors.INVALID, f'COPY format "{name[:64]}" not recognized')
        if other := options.keys() - _OPTIONS[name]:
            raise errors.error(errors.NOT_SUPPORTED, f"COPY option {min(other)} is not supported in {name} format")
        if str(options.get("encoding", "utf8")).lower() not in ("utf8", "utf-8", "unicode"):
            raise errors.error(errors.NOT_SUPPORTED, "COPY with an ENCODING other than UTF8 is not supported")
        header = str(options.get("header", False)).lower()
        if header not in (*TRUTHS, "match"):
            raise errors.error(errors.SYNTAX, 'header requires a Boolean value or "match"')
        self.names, self.has_header, self.checks_header = names, TRUTHS.get(header, True), header == "match"
        self.is_binary, self.is_csv = name == "binary", name == "csv"
        self._null = str(options.get("null", "" if self.is_csv else "\\N")).encode()
        self._delimiter = _character(options, "delimiter", "," if self.is_csv else "\t")
        self._quote = _character(options, "quote", '"' if self.is_csv else "\\")
        self._escape = _character(options, "escape", self._quote.decode())
        if self._delimiter in self._null + self._quote or (not self.is_csv and self._delimiter.isalnum()):
            raise errors.error(
                errors.INVALID, f'COPY delimiter cannot be "{self._delimiter.decode()}" with these options'
            )
        self._quoted, self._nullable, self._not_null = [
            _places(options.get(f"force_{what}", ()), names) for what in ("quote", "null", "not_null")
        ]
        d, q, e = map(re.escape, (self._delimiter, self._quote, self._escape))
        inner = b"(?:[^%b%b]++|%b[%b%b]%b|(?!))*+" % (q, e, e, q, e, b"" if q == e else b"|" + e)
        shielded = q + inner + q if self.is_csv else rb"\\."
        self.line = re.compile(b"((?:[^%b\r\n]++|%b|(?!))*+)(?:\r?\n|\r(?=.))" % (q, shielded), re.DOTALL)
        self._field = re.compile(b"((?:[^%b%b]++|%b|(?!))*+)%b" % (q, d, shielded, d), re.DOTALL)
        self._in_quotes = re.compile(b"%b(%b)%b" % (q, inner, q))
        self._doubled, self._to_double = re.compile(b"%b([%b%b])" % (e, q, e)), re.compile(b"[%b%b]" % (q, e))
        self._special = re.compile(b"[%b%b\r\n%b]" % (d, q, b"" if self.is_csv else b"\b\f\t\v"))

    def split(self, line: bytes) -> Cells:
        if self._quote not in line and not self._not_null:
            return [None if field == self._null else field for field in line.split(self._delimiter)]
        return [self._read(at, field) for at, field in enumerate(self._field.findall(line + self._delimiter))]

    def whole_lines(self, data: bytes) -> bytes:
        """Return the data up to its last line feed that is not inside quotes."""
        end = data.rfind(b"\n") + 1
        is_inside = self.is_csv and data.count(self._quote, 0, end) % 2
        while is_inside:
            start = data.rfind(b"\n", 0, end - 1) + 1
            is_inside = not data.count(self._quote, start, end) % 2
            end = start
        return data[:end]

    def split_many(self, lines: bytes, line_end: bytes) -> list[bytes | None]:
        """Return the cells of whole lines, row after row. Return none if a line needs ``split``, or is wrong."""
        quote, null = self._quote, self._null
        if self._not_null or b"\0" in lines:
            return []
        if self.is_csv and quote in lines:
            return self._split_quoted(lines, line_end)
        separated = self._separated(lines, line_end)
        if separated is None:
            return []
        fields: list[Any] = separated[:-1].split(b"\0")
        nulls = fields.count(null)
        if quote in lines and quote + b"\0" in separated:  # the backslash may escape a delimiter or a line end
            return []
        if lines.count(quote) != nulls * null.count(quote):
            return [self._read(0, field) if quote in field or field == null else field for field in fields]
        return [None if field == null else field for field in fields] if nulls else fields

    def _split_quoted(self, lines: bytes, line_end: bytes) -> list[bytes | None]:
        quote, null = self._quote, self._null
        if self._escape != quote or self._nullable or quote in null:
            return []
        # every second part is inside quotes; in ``bare``, one quote stands for it
        parts = lines.split(quote)
        bare = self._separated(quote.join(parts[::2]), line_end)
        if bare is None:
            return []
        first, *between, last = bare.split(quote)
        parts[::2] = [first, *[part or quote for part in between], last]  # an empty part comes from a doubled quote
        fields: list[Any] = b"".join(parts)[:-1].split(b"\0")
        if not null and all(parts[1::2]):  # no field is an empty string in quotes
            return [field or None for field in fields]
        if null not in fields:
            return fields
        pairs = zip(bare[:-1].split(b"\0"), fields, strict=True)
        return [None if unquoted == null else field for unquoted, field in pairs]

    def _separated(self, lines: bytes, line_end: bytes) -> bytes | None:
        """Return the lines with a zero after each field. Return None if one has another end or number of fields."""
        if line_end != b"\n":
            if lines.count(line_end) != lines.count(b"\n"):
                return None
            lines = lines.replace(line_end, b"\n")
        counts = set(map(bytes.count, lines[:-1].split(b"\n"), repeat(self._delimiter)))
        if b"\r" in lines or counts != {len(self.names) - 1}:
            return None
        return lines.translate(bytes.maketrans(b"\n" + self._delimiter, bytes(2)))

    def _read(self, at: int, field: bytes) -> bytes | None:
        if field == self._null and at not in self._not_null:
            return None
        if not self.is_csv:
            return unescape_bytes(field)
        field = self._in_quotes.sub(lambda found: self._doubled.sub(rb"\1", found[1]), field)
        return None if field == self._null and at in self._nullable else field

    def messages(self, columns: Sequence[Cells], *, is_header: bool = False) -> bytes:
        """Return a CopyData message for each row, given the cells of each column."""
        fields = [self._column(cells, at in self._quoted and not is_header) for at, cells in enumerate(columns)]
        lines = map(self._delimiter.join, zip(*fields, strict=True))
        return b"".join([wire.message(b"d", line + b"\n") for line in lines])

    def _column(self, cells: Cells, is_forced: bool) -> list[bytes]:
        """Return the fields for some cells. One search usually shows that none of them needs escapes or quotes."""
        is_ambiguous = self.is_csv and (is_forced or self._null in cells or b"\\." in cells)
        if is_ambiguous or self._special.search(b"".join(filter(None, cells))):
            return [self._written(cell, is_forced) for cell in cells]
        return [self._null if cell is None else cell for cell in cells]

    def _written(self, cell: bytes | None, is_forced: bool) -> bytes:
        if cell is None:
            return self._null
        if not self.is_csv:
            return self._special.sub(lambda found: b"\\" + _ESCAPES.get(found[0], found[0]), cell)
        if is_forced or cell in (self._null, b"\\.") or self._special.search(cell):
            return self._quote + self._to_double.sub(lambda found: self._escape + found[0], cell) + self._quote
        return cell


def _character(options: Mapping[str, Any], name: str, default: str) -> bytes:
    found = str(options.get(name, default)).encode()
    if len(found) != 1 or found in b"\r\n":
        raise errors.error(errors.NOT_SUPPORTED, f"COPY {name} must be a single one-byte character")
    return found


def _places(chosen: Any, names: Sequence[str]) -> set[int]:
    chosen = names if chosen in ("*", ("*",)) else chosen if isinstance(chosen, tuple) else (chosen,)
    if other := set(chosen) - set(names):
        raise errors.error(errors.INVALID_REFERENCE, f'column "{min(other)}" not referenced by COPY')
    return {at for at, name in enumerate(names) if name in chosen}


class Rows:
    """Finds the rows in ``data``, to which pieces of any size are added. ``line`` counts them."""

    def __init__(self, form: Format) -> None:
        self.data, self.line = bytearray(), 0
        self._format = form
        self._needs_head, self._has_ended = form.is_binary or form.has_header, False
        self._line_end = b""
        """How the first line has ended. All others must end in the same way."""

    def take_many(self) -> list[bytes | None]:
        """Remove whole rows, and return their cells. If one is unusual or wrong, leave all of them to ``take``."""
        if self._format.is_binary or self._needs_head or self._has_ended or self._line_end == b"\r":
            return []
        lines = self._format.whole_lines(_END_MARKER.split(bytes(self.data), 1)[0])
        line_end = self._line_end or (b"\r\n" if lines.endswith(b"\r\n") else b"\n")
        if not (lines and (cells := self._format.split_many(lines, line_end))):
            return []
        del self.data[: len(lines)]
        self.line += len(cells) // len(self._format.names)
        self._line_end = line_end
        return cells

    def take(self, *, is_last: bool) -> Iterator[Cells]:
        """Remove and yield the rows that are whole."""
        form = self._format
        is_padded = is_last and bool(self.data) and not form.is_binary and not self.data.endswith(b"\n")
        if is_padded:
            self.data += b"\n"
        for cells in self._binary() if form.is_binary else self._lines(is_padded=is_padded):
            self.line += 1
            if self._needs_head:
                self._needs_head = False
                if form.checks_header and list(cells) != [name.encode() for name in form.names]:
                    raise bad_data(f"the header line does not match the columns {', '.join(form.names)}")
            elif len(cells) < len(form.names):
                raise bad_data(f'missing data for column "{form.names[len(cells)]}"')
            elif len(cells) > len(form.names):
                raise bad_data("extra data after last expected column")
            else:
                yield cells
        if self._has_ended and not form.is_binary and self.data.isspace():
            self.data.clear()
        if self.data and self._has_ended:
            raise bad_data("received copy data after the end marker")
        if self.data and is_last:
            raise bad_data("unterminated CSV quoted field" if form.is_csv else "unexpected end of COPY data")
        if is_last and form.is_binary and self._needs_head:
            raise bad_data("COPY file signature not recognized")

    def _lines(self, *, is_padded: bool) -> Iterator[Cells]:
        """``is_padded`` says that the last byte is not the client's."""
        data, at = bytes(self.data), 0
        while not self._has_ended and (found := self._format.line.match(data, at)):
            at, self._has_ended = found.end(), found[1] == b"\\."
            if self._has_ended:
                break
            if not (is_padded and at == len(data)):
                self._check_line_end(data[found.end(1) : at])
            yield self._format.split(found[1])
        del self.data[:at]

    def _check_line_end(self, end: bytes) -> None:
        self._line_end = self._line_end or end
        if end != self._line_end:
            self.line += 1
            what = "newline" if end == b"\n" or self._line_end == b"\r" else "carriage return"
            raise bad_data(f"{'unquoted' if self._format.is_csv else 'literal'} {what} found in data")

    def _binary(self) -> Iterator[Cells]:
        body, at = wire.Body(bytes(self.data)), 0
        if self._needs_head and not BINARY_HEAD.startswith(body.data[:13]):
            raise bad_data("COPY file signature not recognized")
        while not self._has_ended:
            try:
                if self._needs_head:
                    body.part(15)
                    body.value()
                    at, self._needs_head = body.at, False
                count = body.number(wire.INT16)
                cells = [body.value() for _ in range(count)]
            except Error:  # the rest has not arrived yet
                break
            at, self._has_ended = body.at, count == -1
            if not self._has_ended:
                yield cells
        del self.data[:at]
