"""Read the rows of JSON and JSON Lines files. A member keeps its text, so numbers keep all their digits."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Generator, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from decimal import Decimal
from typing import Any, Final

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.files import text as texts
from kvql.files.host import counted
from kvql.files.options import Options
from kvql.files.pages import NAME, ROW_LENGTH_MAX, ROWS_MAX, Findings, Origin, too_long
from kvql.files.readers.json_scan import Scanner
from kvql.files.readers.json_shape import Layout, Shape, has_lines, shape_of
from kvql.files.source import Source
from kvql.names import VALUE, listed, nearest, short
from kvql.values import NESTING_MAX, Json, Type, from_micros, quote, timestamp_text

_PAGE_LENGTH: Final = 1 << 18
_decode_row: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_texts: Final = msgspec.json.Decoder(list[str]).decode
_decode_integers: Final = msgspec.json.Decoder(list[int]).decode
_encode: Final = msgspec.json.Encoder().encode
_FAULTS: Final = (msgspec.MsgspecError, UnicodeError, RecursionError)
_NOT_FINITE: Final = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"?|(-?\bInfinity\b|\bNaN\b)')
_OF_MONGODB: Final = re.compile(
    r'\{\s*"\$(?:oid"\s*:\s*("[0-9a-fA-F]{24}")'
    r'|number(?:Int|Long|Double|Decimal)"\s*:\s*"(-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?)"'
    r'|date"\s*:\s*(?:("[^"\\]*")|(-?[0-9]{1,15})|\{\s*"\$numberLong"\s*:\s*"(-?[0-9]{1,15})"\s*\}))\s*\}'
)
"""The forms in which mongoexport writes ids, numbers and times (MongoDB Extended JSON, v1 and v2)."""

_Texts = tuple[Sequence[int], list[str], list[str] | None]
"""Some rows: their lines, their texts, and their names if they are members."""


class JsonRows:
    """The rows of a JSON file."""

    def __init__(
        self,
        source: Source,
        options: Options,
        findings: Findings,
        key_names: Collection[str],
        declared: Mapping[str, Type],
        *,
        is_named_lines: bool,
    ) -> None:
        self._source, self._options, self._findings = source, options, findings
        self._text_fields = [name for name, kind in declared.items() if kind is Type.TEXT]
        self._changes: dict[str, list[int]] = {}
        """For each kind of change, the number of rows that have it, and the line of the first one."""
        self._left_out: list[str] = []
        self._shape = self._find_shape(key_names, is_named_lines)
        findings.options["encoding"] = texts.encoding_of(source.head(), options.encoding)
        findings.options["rows"] = self._shape.layout.value
        findings.has_names = self._shape.layout is Layout.MEMBERS
        if self._shape.path:
            findings.options["path"] = ".".join(self._shape.path)

    def _chunks(self, *, counts: bool = True) -> Generator[str, None, None]:
        with self._source.open(counts=counts) as file:
            yield from texts.decoded(file, self._options.encoding, has_options=True)

    def _find_shape(self, key_names: Collection[str], is_named_lines: bool) -> Shape:
        path = self._options.path
        with closing(self._chunks(counts=False)) as chunks:
            if path is not None:
                scanner = Scanner(chunks)
                next(self._inside(scanner, path))
                self._left_out.clear()
                return Shape(Layout.ARRAY if scanner.peek() == "[" else Layout.MEMBERS, path)
            if has_lines(chunks, is_named_so=is_named_lines):
                return Shape(Layout.LINES)
        with closing(self._chunks(counts=False)) as chunks:
            return shape_of(Scanner(chunks), key_names, is_named_lines=is_named_lines)

    def __iter__(self) -> Iterator[_Objects]:
        with closing(self._chunks()) as chunks:
            pages = _on_lines(chunks) if self._shape.layout is Layout.LINES else self._scanned(Scanner(chunks))
            for page in pages:
                yield self._page(*page)
        self._note()

    # ── finding the rows ──────────────────────────────────────────────────────────────────────────────────────────

    def _inside(self, scanner: Scanner, path: Sequence[str]) -> Iterator[None]:
        """Go to the value at ``path``, and after the caller has read it, to the end of the objects around it."""
        if not path:
            if scanner.peek() not in ("[", "{"):
                raise scanner.mistake("expected an array or an object")
            yield
            return
        names: list[str] = []
        found = False
        for name in scanner.members():
            if name == path[0] and not found:
                found = True
                yield from self._inside(scanner, path[1:])
            else:
                scanner.skip()
                names += [name][: 100 - len(names)]
        self._left_out += names
        if not found:
            near = nearest(path[0], names)
            hint = f"did you mean {near}?" if near else f"the members are {listed(names)}"
            raise errors.error(errors.INVALID, f"the file has no member {short(path[0])}", hint=hint)

    def _rows(self, scanner: Scanner) -> Iterator[str | None]:
        """Go to each row, and yield its name if it has one."""
        if self._shape.layout is Layout.SEQUENCE:
            while scanner.peek():
                yield None
            return
        for _ in self._inside(scanner, self._shape.path):
            yield from scanner.items() if self._shape.layout is Layout.ARRAY else scanner.members()
        if scanner.peek():
            error = scanner.mistake("more text after the end of the JSON value,")
            error.hint = "put all rows into one array, or one object on each line"
            raise error

    def _scanned(self, scanner: Scanner) -> Iterator[_Texts]:
        lines: list[int] = []
        rows: list[str] = []
        names: list[Any] = []
        size, has_names = 0, self._shape.layout is Layout.MEMBERS
        try:
            for name in self._rows(scanner):
                line, row = scanner.line, scanner.value()
                lines.append(line)
                rows.append(row)
                names.append(name)
                size += len(row)
                if size > _PAGE_LENGTH or len(rows) >= ROWS_MAX:
                    yield lines, rows, names if has_names else None
                    lines, rows, names, size = [], [], [], 0
        except Error:
            yield lines, rows, names if has_names else None  # the rows before the mistake are written, too
            raise
        yield lines, rows, names if has_names else None

    # ── decoding them ─────────────────────────────────────────────────────────────────────────────────────────────

    def _page(self, lines: Sequence[int], written: list[str], names: list[str] | None) -> _Objects:
        rows = written
        if any('"$' in row for row in written):
            rows = [self._changed("mongodb", line, row, _plain(row)) for line, row in zip(lines, rows, strict=True)]
        if names is not None:
            if any("NaN" in row for row in rows):
                rows = [
                    self._changed("NaN", line, row, _without_nan(row)) for line, row in zip(lines, rows, strict=True)
                ]
            return _Members(lines, written, rows, names)
        page = _Objects(lines, written)
        try:
            page.rows = list(map(_decode_row, rows))
        except _FAULTS:
            page = _Objects([], [])
            for line, own, row in zip(lines, written, rows, strict=True):
                if row and not row.isspace():
                    page.add(line, own, self._decoded(line, row))
        for name in self._text_fields:
            page.make_text(name)
        return page

    def _decoded(self, line: int, row: str) -> dict[str, Any] | Error:
        try:
            return _decode_row(row)
        except RecursionError:
            return errors.error(errors.TOO_COMPLEX, f"JSON is nested more than {NESTING_MAX} levels deep")
        except _FAULTS as e:
            why = str(e)
        words = set(filter(None, _NOT_FINITE.findall(row)))
        if words - {"NaN"}:
            return errors.error(errors.BAD_CAST, "JSON has no number Infinity", hint="write null, or a text")
        mended = _without_nan(row) if words else row
        with suppress(*_FAULTS):
            # a file that was joined from several has their byte order marks
            found = _decode_row(mended.lstrip("\ufeff").rstrip().removesuffix(","))
            self._changed("NaN", line, row, mended)
            return found
        return errors.error(errors.BAD_CAST, f"not a JSON object: {why}")

    def _changed(self, kind: str, line: int, before: str, after: str) -> str:
        if after != before:
            self._changes.setdefault(kind, [0, line])[0] += 1
        return after

    def _note(self) -> None:
        note = self._findings.note
        if self._shape.path and self._options.path is None:
            others = f"; left out: {listed([short(name) for name in self._left_out])}" if self._left_out else ""
            hint = "for another member, add WITH (path = '…'); to make a pair of each member, WITH (path = '')"
            note(f"the rows are those in the member {quote(short('.'.join(self._shape.path)))}{others}", hint)
        for kind, (count, line) in self._changes.items():
            what = "NaN was read as null" if kind == "NaN" else "MongoDB's $oid, $date or $number… became plain values"
            note(f"{what} in {counted(count, 'row')}, {'first ' * (count > 1)}in line {line}")


def _on_lines(chunks: Iterator[str]) -> Iterator[_Texts]:
    line, rest = 1, ""
    for chunk in chunks:
        rest += chunk
        if "\n" in chunk or "\r" in chunk:
            held = "\r" if rest[-1] == "\r" else ""  # it may be the first half of CRLF
            *rows, last = _split(rest[: len(rest) - len(held)])
            rest = last + held
            for at in range(0, len(rows), ROWS_MAX):
                some = rows[at : at + ROWS_MAX]
                yield range(line, line + len(some)), some, None
                line += len(some)
        if len(rest) > ROW_LENGTH_MAX:
            raise too_long(line)
    rows = _split(rest)
    yield range(line, line + len(rows)), rows, None


def _split(text: str) -> list[str]:
    return (text.replace("\r\n", "\n").replace("\r", "\n") if "\r" in text else text).split("\n")


def _without_nan(row: str) -> str:
    """Replace NaN, which Python and pandas write for a missing number, by null."""
    return _NOT_FINITE.sub(lambda found: "null" if found[1] == "NaN" else found[0], row)


def _plain(row: str) -> str:
    """Replace MongoDB's objects for ids, numbers and times by texts and numbers. A whole row stays an object."""

    def plain(found: re.Match[str]) -> str:
        text, number, time, *millis = found.groups()
        with suppress(Error):
            return text or number or time or f'"{timestamp_text(from_micros(int(millis[0] or millis[1]) * 1000))}"'
        return found[0]

    return row if _OF_MONGODB.fullmatch(row) else _OF_MONGODB.sub(plain, row)


def value_of(text: str) -> Any:
    """Return the value that a JSON text means, or the error that says why KVQL cannot store it."""
    try:
        if text[0] in "[{":
            return Json.parse(text)
        [value] = Json.parse(f"[{text}]").load()  # this checks the digits of a number before they are converted
    except Error as e:
        return e
    return Decimal(value) if type(value) is int and not -(2**63) <= value < 2**63 else value


class _Objects:
    """Rows that are JSON objects. Their members are not decoded."""

    def __init__(self, lines: Sequence[int], written: list[str]) -> None:
        self._lines, self._written = lines, written
        self.rows: list[dict[str, Any]] = []
        self.failed: list[tuple[Origin, Error]] = []

    def add(self, line: int, written: str, row: dict[str, Any] | Error) -> None:
        if isinstance(row, Error):
            self.failed.append((Origin(line, written, {}), row))
        else:
            assert isinstance(self._lines, list)
            self._lines.append(line)
            self._written.append(written)
            self.rows.append(row)

    def make_text(self, name: str) -> None:
        """Put the numbers and booleans of a member into quotes."""
        for row in self.rows:
            if name in row and (raw := bytes(row[name]))[:1] not in b'"[{n':
                row[name] = msgspec.Raw(b'"%s"' % raw)

    def __len__(self) -> int:
        return len(self._written)

    def origin(self, row: int) -> Origin:
        written, members = self._written[row], {}
        with suppress(Error):
            members = json.loads(Json.parse(written).text)
        return Origin(self._lines[row], written, members if type(members) is dict else {})

    def names(self) -> list[str]:
        return list({name: None for row in self.rows for name in row})

    def cells(self, name: str) -> list[Any]:
        members = [row.get(name) for row in self.rows]
        for decode in (_decode_texts, _decode_integers):
            with suppress(*_FAULTS):
                values: list[Any] = decode(_encode(members))
                if decode is _decode_texts or max(map(abs, values)) < 2**63:
                    return values
        absent = errors.error(errors.INVALID, f"the row has no field {short(name)}")
        return [absent if raw is None else value_of(bytes(raw).decode()) for raw in members]

    keys = cells

    def values(self, without: str | None) -> list[Any]:
        rows = self.rows
        if without is not None:
            rows = [row.copy() for row in rows]
            for row in rows:
                row.pop(without, None)
        # the server checks the texts and brings them into their normal form
        values: list[Any] = list(map(Json, map(bytes.decode, map(_encode, rows))))
        for at, row in enumerate(rows) if min(map(len, rows), default=2) < 2 else ():
            if not row or (len(row) == 1 and VALUE in row):
                values[at] = value_of(bytes(row[VALUE]).decode()) if row else None
        return values


class _Members(_Objects):
    """Rows that are the members of an object. They can be any JSON value."""

    def __init__(self, lines: Sequence[int], written: list[str], rows: list[str], names: list[str]) -> None:
        super().__init__(lines, written)
        self._texts, self._names = rows, names
        for text in rows:
            try:
                self.rows.append(_decode_row(text))
            except _FAULTS:
                self.rows.append({})

    def origin(self, row: int) -> Origin:
        found = super().origin(row)
        return found._replace(text=f"{json.dumps(self._names[row], ensure_ascii=False)}: {found.text}")

    def keys(self, name: str) -> list[Any]:
        return list(self._names) if name == NAME else self.cells(name)

    def values(self, without: str | None) -> list[Any]:
        if without not in (None, NAME):
            return super().values(without)
        return [Json(text) if row else value_of(text) for text, row in zip(self._texts, self.rows, strict=True)]
