"""Read the rows of JSON and JSON Lines files. A member keeps its text, so numbers keep all their digits."""

from __future__ import annotations

import io
import json
import re
from collections import Counter, deque
from collections.abc import Callable, Collection, Generator, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, suppress
from functools import cached_property, lru_cache, partial
from itertools import chain
from operator import attrgetter, itemgetter
from typing import Any, Final, NamedTuple

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.files import text as texts
from kvql.files.hints import add_option, with_option
from kvql.files.options import Options
from kvql.files.pages import (
    ABSENT,
    COLUMNS_MAX,
    NAME,
    PIECE_LENGTH,
    ROWS_MAX,
    Column,
    Findings,
    Fragments,
    Origin,
    Part,
    Reject,
    is_code_fence,
    too_long,
    value_of,
)
from kvql.files.readers import uniform_rows
from kvql.files.readers.json_comments import without_comments
from kvql.files.readers.json_scan import Scanner
from kvql.files.readers.json_shape import EVERY, Layout, Shape, has_lines, shape_of
from kvql.files.readers.json_tables import Arrays, transposed
from kvql.files.readers.json_times import MemberTimes
from kvql.files.settings.json_members import remark_on_member
from kvql.files.settings.remarks import Remarks
from kvql.files.source import Source
from kvql.language.names import KEY, VALUE, counted, listed, nearest, short, sql_name
from kvql.protocol.object_columns import ObjectColumns
from kvql.values import Json, Type, from_micros, quote, timestamp_text
from kvql.values.json_text import too_deep

_PAGE_LENGTH: Final = 1 << 18
_HEADER_MAX: Final = 100
_decode_row: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_decode_texts: Final = msgspec.json.Decoder(list[str]).decode
_decode_integers: Final = msgspec.json.Decoder(list[int]).decode
_decode_rows: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode_lines
_split_rows: Final = msgspec.json.Decoder(msgspec.Raw).decode_lines
_ABSENT: Final = msgspec.Raw(ABSENT)
_encode: Final = msgspec.json.Encoder().encode
_FAULTS: Final = (msgspec.MsgspecError, UnicodeError, RecursionError)
_NOT_FINITE: Final = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"?|(-?\bInfinity\b|\bNaN\b)')
_OF_MONGODB: Final = re.compile(
    r'\{\s*"\$(?:oid"\s*:\s*("[0-9a-fA-F]{24}")'
    r'|number(?:Int|Long|Double|Decimal)"\s*:\s*"(-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?)"'
    r'|date"\s*:\s*(?:("[^"\\]*")|(-?[0-9]{1,15})|\{\s*"\$numberLong"\s*:\s*"(-?[0-9]{1,15})"\s*\}))\s*\}'
)
"""The forms in which mongoexport writes ids, numbers and times (MongoDB Extended JSON, v1 and v2)."""

_GIVEN: Final = {"members": Layout.MEMBERS, "record": Layout.RECORD, "columns": Layout.COLUMNS}
_DOUBTS: Final = {
    Layout.MEMBERS: ("each member of the object becomes a row", "to read each member as a row"),
    Layout.RECORD: ("the object is read as one row", "to read it as one row"),
    Layout.COLUMNS: ("the members of the object are read as columns", "if the members are columns"),
}


class _Texts(NamedTuple):
    """Some rows: their lines, their texts, and their names if they are members."""

    lines: Sequence[int]
    rows: list[str]
    names: list[str] | None = None
    text: str = ""
    """Whole lines of the file. If it is not empty, it stands for ``rows``, which are not split yet."""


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
        text: str | None = None,
    ) -> None:
        """If the file has been converted from another format, ``text`` is the JSON to read instead."""
        self._text = text
        self._key_names = key_names
        self._source, self._options, self._findings = source, options, findings
        self._text_fields = [name for name, kind in declared.items() if kind is Type.TEXT]
        timed = [name for name, kind in declared.items() if kind is Type.TIMESTAMP]
        self._has_declared_times = bool(timed) and options.date_format is None
        self._times = MemberTimes(options, [*key_names, *self._text_fields], timed)
        self._changes: dict[str, list[int]] = {}
        """For each kind of change, the number of rows that have it, and the line of the first one."""
        self._remarks = Remarks(source.check)
        self._left_out: list[str] = []
        self._arrays: Arrays | None = None
        self._header: str | None = None
        self._seen = 0
        with ExitStack() as ending:
            self._shape = self._find_shape(
                lambda: ending.enter_context(closing(self._chunks(counts=False))), key_names, is_named_lines
            )
        findings.options["encoding"] = texts.encoding_of(source.head(), options.encoding)
        findings.options["rows"] = self._shape.layout.value
        findings.has_lines = self._shape.layout is Layout.LINES
        findings.has_names = self._shape.layout is Layout.MEMBERS
        if self._shape.layout in (Layout.ARRAY, Layout.MEMBERS):
            findings.path_of_rows = (*self._shape.path, EVERY)
        if self._shape.path:
            findings.options["path"] = ".".join(self._shape.path)

    def _chunks(self, *, counts: bool = True) -> Generator[str, None, None]:
        if self._text is not None:
            yield self._text
            return
        with self._source.open(counts=counts) as file:
            yield from without_comments(texts.decoded(file, self._options.encoding, has_options=True))

    def _find_shape(
        self, chunks: Callable[[], Iterator[str]], key_names: Collection[str], is_named_lines: bool
    ) -> Shape:
        most = self._options.row_length_max
        path, layout = self._options.path, _GIVEN.get(self._options.layout or "")
        if path is not None or layout is not None:
            next(self._inside(scanner := Scanner(chunks(), most), path or ()), None)
            if layout is not None and scanner.peek() != "{":
                raise scanner.mistake(f"the {self._options.layout} layout requires an object")
            shape = Shape(layout or (Layout.ARRAY if scanner.peek() == "[" else Layout.MEMBERS), path or ())
        elif has_lines(chunks(), most, is_named_so=is_named_lines):
            shape = Shape(Layout.LINES)
        else:
            shape = shape_of(lambda: Scanner(chunks(), most), key_names, is_named_lines=is_named_lines)
        if shape.header is not None:
            next(self._inside(scanner := Scanner(chunks(), most), (*shape.path[:-1], shape.header)))
            self._header = scanner.value()
        self._left_out.clear()
        return shape

    def _texts(self, size: int) -> Generator[_Texts, None, None]:
        with closing(self._chunks()) as chunks:
            most = self._options.row_length_max
            is_on_lines = self._shape.layout is Layout.LINES
            yield from _on_lines(chunks, size, most) if is_on_lines else self._scanned(Scanner(chunks, most), size)
        self._note()

    def __iter__(self) -> Iterator[_Objects]:
        findings = self._findings  # a second pass replaces them
        total = 0
        unwrapped = 0
        key_name = None
        for page in self._pages():
            yield page
            total += len(page)
            unwrapped += page.unwrapped
            key_name = key_name or page.key_name
            page.release()
        if 0 < unwrapped < total:
            message = f'in {unwrapped:,} of {total:,} rows, "value" is the only field, so it becomes the whole value'
            findings.note(message, self._how_to_keep_objects(key_name))

    def _how_to_keep_objects(self, key_name: str | None) -> str:
        if key_name is not None:
            key = short(key_name if key_name == KEY else sql_name(key_name))
            return f"to keep all rows as objects, use KEY ({key}::text)"
        options = f" WITH (path = {quote('.'.join(self._shape.path))})" if self._shape.path else ""
        query = f"SELECT row_number() OVER ()::text, to_jsonb(f) FROM {quote(self._source.name)}{options} AS f"
        return f"to keep all rows as objects, with null for absent fields, use INSERT INTO … {query}"

    def _pages(self) -> Iterator[_Objects]:
        """JSON has its own types, so its documents are imported as they are unless ``date_format`` is given, or
        the table has columns for times."""
        if self._options.has_date_format or self._has_declared_times:
            self._source.passes = 2
            try:
                deque(self._surveyed(), maxlen=0)
            except Error:
                if self._options.has_date_format:  # otherwise the rows before the mistake may be written first
                    raise
            self._times.decide(self._findings, is_for_query=self._options.is_for_query)
            self._findings, self._arrays, self._seen = Findings(), None, 0  # the notices must not be repeated
            with closing(self._texts(0)) as pages:
                for page in map(self._page, pages):
                    page.convert(self._times)
                    yield page
        else:
            yield from self._surveyed()
            self._times.decide(self._findings, is_for_query=self._options.is_for_query)

    def _surveyed(self) -> Iterator[_Objects]:
        with closing(self._texts(0)) as pages:
            for texts in pages:
                page = self._uniform_page(texts) or self._page(texts)
                page.show_to(self._times)
                yield page

    def may_reject(self) -> bool:
        """Check JSON Lines quickly. Anything unusual is left to a full pass, which finds the row and the cause."""
        if self._shape.layout is not Layout.LINES or self._options.has_date_format:
            return True
        with closing(self._chunks(counts=False)) as chunks:
            pages = _on_lines(chunks, 0, self._options.row_length_max)
            rows = chain.from_iterable(page.rows for page in pages)
            return not uniform_rows.are_objects_with_keys(rows, self._key_names)

    def first_names(self) -> list[str]:
        with closing(self._texts(0)) as pages:
            return list(dict.fromkeys(chain.from_iterable(self._page(next(pages, _Texts([], []))).objects())))

    def parts(self, reject: Reject) -> tuple[list[str], list[Part]]:
        names: dict[str, None] = {}
        parts: list[Part] = []
        check = None
        with closing(self._texts(PIECE_LENGTH)) as pages:
            for texts in pages:
                count, data = len(texts.lines), texts.text.encode()
                if check is None or not self._are_known(check, list(names), data, texts):
                    page = self._page(texts._replace(rows=_split(texts.text)[:count]) if data else texts)
                    for origin, error in page.failed:
                        reject(origin, error)
                    rows = page.objects()
                    counts = Counter(chain.from_iterable(rows))
                    names |= dict.fromkeys(counts)
                    if len(names) > COLUMNS_MAX:
                        message = f"the rows have too many distinct fields (the limit is {COLUMNS_MAX:,})"
                        raise errors.error(errors.TOO_COMPLEX, message, hint="IMPORT the file, and query the namespace")
                    self._times.look_at(rows, counts)
                    self._findings.has_values |= any(len(row) <= (VALUE in row) for row in rows)
                    usual = next((name for name, own in counts.items() if own == len(rows) and name != VALUE), None)
                    check = None if usual is None or self._arrays else _members(tuple(names), usual)
                    if not (data and page.is_as_written):
                        count, data = len(rows), b"\n".join(map(_encode, rows))
                parts += (
                    [Part(count, partial(CheckedPage, self._source.keep(data), count, self._times))] if count else []
                )
        self._times.decide(self._findings, is_for_query=self._options.is_for_query)
        return list(names), parts

    def _are_known(self, check: Any, names: list[str], data: bytes, texts: _Texts) -> bool:
        """Return whether each line is an object that needs no change, and that ``check`` accepts. If so, look at the
        members that may be times."""
        if not data or (b"$" in data and _OF_MONGODB.search(texts.text)):
            return False
        watched = self._times.watched()
        rows = map(check.decode, io.BytesIO(data if b"\n" in data else data.replace(b"\r", b"\n")))
        # to keep the objects would take twice as long as to free each at once
        take: Callable[[Any], Any] = attrgetter(*[f"f{names.index(name)}" for name in watched]) if watched else bool
        try:
            found = list(map(take, rows))
        except _FAULTS:
            return False
        if len(found) != len(texts.lines):
            return False
        for at, name in enumerate(watched):
            self._times.look_at_member(name, found if len(watched) == 1 else list(map(itemgetter(at), found)))
        return True

    # ── finding the rows ──────────────────────────────────────────────────────────────────────────────────────────

    def _inside(self, scanner: Scanner, path: Sequence[str]) -> Iterator[None]:
        """Go to the value at ``path``, and after the caller has read it, to the end of the objects around it.

        A path with ``*`` stops at several values, one after the other.
        """
        if not path:
            if scanner.peek() not in ("[", "{"):
                raise scanner.mistake("expected an array or an object")
            yield
            return
        if path[0] == EVERY:
            yield from self._inside_each(scanner, path[1:])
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
        self._left_out += names[: max(0, 100 - len(self._left_out))]
        if not found:
            near = nearest(path[0], names)
            hint = f"did you mean {near}?" if near else f"the members are {listed(names)}"
            raise errors.error(errors.INVALID, f"the file has no member {short(path[0])}", hint=hint)

    def _inside_each(self, scanner: Scanner, path: Sequence[str]) -> Iterator[None]:
        """Follow a path from each item or member. Pass over plain values, such as a timestamp beside the tables."""
        has_skipped = False
        has_entered = False
        for _ in scanner.items() if scanner.peek() == "[" else scanner.members():
            if path and scanner.peek() not in ("[", "{"):
                has_skipped = True
                scanner.skip()
            else:
                has_entered = True
                yield from self._inside(scanner, path)
        if has_skipped and not has_entered:
            raise errors.error(errors.INVALID, f"the values at * in the path have no member {short(path[0])}")

    def _rows(self, scanner: Scanner) -> Iterator[tuple[str | None, int, str]]:
        """Yield the name of each row if it has one, its line, and its text."""
        layout = self._shape.layout
        if layout is Layout.SEQUENCE:
            while scanner.peek():
                yield None, scanner.line, scanner.value()
            return
        for _ in self._inside(scanner, self._shape.path):
            if layout in (Layout.RECORD, Layout.COLUMNS):
                line = scanner.line
                for row in [scanner.value()] if layout is Layout.RECORD else transposed(scanner):
                    yield None, line, row
            elif layout is Layout.ARRAY:
                yield from scanner.item_texts()
            else:
                for name in scanner.members():
                    yield name, scanner.line, scanner.value()
        if scanner.peek():
            error = scanner.mistake("unexpected text after the end of the JSON value")
            error.hint = "put all rows into one array, or one object on each line"
            raise error

    def _scanned(self, scanner: Scanner, most: int) -> Iterator[_Texts]:
        lines: list[int] = []
        rows: list[str] = []
        names: list[Any] = []
        size, has_names = 0, self._shape.layout is Layout.MEMBERS
        try:
            for name, line, row in self._rows(scanner):
                lines.append(line)
                rows.append(row)
                names.append(name)
                size += len(row)
                if size > (most or _PAGE_LENGTH) or (len(rows) >= ROWS_MAX and not most):
                    yield _Texts(lines, rows, names if has_names else None)
                    lines, rows, names, size = [], [], [], 0
        except Error:
            yield _Texts(lines, rows, names if has_names else None)  # the rows before the mistake are written, too
            raise
        yield _Texts(lines, rows, names if has_names else None)

    # ── decoding them ─────────────────────────────────────────────────────────────────────────────────────────────

    def _uniform_page(self, texts: _Texts) -> UniformPage | None:
        """Return a page that holds columns, if the rows have the same members and need no change."""
        if texts.names is not None or self._arrays is not None:
            return None
        columns = uniform_rows.columns_of(texts.rows)
        if columns is None:
            return None
        may_be_wrapped = any(b"$" in column for column in (*columns.values(), "".join(columns).encode()))
        if may_be_wrapped and _OF_MONGODB.search("".join(texts.rows)):
            return None
        for name in columns.keys() & self._text_fields:
            lines = b"\n" + columns[name]
            if lines.count(b'\n"') + lines.count(b"\nnull") < len(texts.rows):
                return None
        self._seen += len(texts.rows)
        return UniformPage(texts.lines, texts.rows, columns)

    def _page(self, texts: _Texts) -> _Objects:
        lines, written, names, text = texts
        rows: list[Any] = written
        if "$" in (text := text or "".join(rows)) and _OF_MONGODB.search(text):
            rows = [self._changed("mongodb", line, row, _plain(row)) for line, row in zip(lines, rows, strict=True)]
        if names is not None:
            if any("NaN" in row for row in rows):
                rows = [
                    self._changed("NaN", line, row, _without_nan(row)) for line, row in zip(lines, rows, strict=True)
                ]
            if self._options.layout == "members":
                for line, row in zip(lines, rows, strict=True):
                    remark_on_member(row, line, self._remarks)
            return MemberPage(lines, written, rows, names)
        rows, page = self._of_arrays(rows), _Objects(lines, written)
        try:
            page.rows, page.is_as_written = list(map(_decode_row, rows)), rows is written
        except (*_FAULTS, TypeError):
            page = _Objects([], [])
            for line, own, row in zip(lines, written, rows, strict=True):
                if isinstance(row, Error):
                    page.add(line, own, row)
                elif row and not row.isspace() and not is_code_fence(row):
                    page.add(line, own, self._decoded(line, row))
        for name in self._text_fields:
            page.make_text(name)
        return page

    def _of_arrays(self, rows: list[Any]) -> list[Any]:
        """If the first row of the file is an array, turn arrays into objects or errors, and empty the header."""
        filled = [] if self._seen > _HEADER_MAX else [at for at, row in enumerate(rows) if row.strip()]
        if filled and not self._seen:
            firsts = [rows[at].lstrip()[0] for at in filled]
            is_array = re.match(r"\s*\[\s*[^\s\]]", rows[filled[0]])
            if is_array and ("{" not in firsts or self._options.layout == "arrays"):
                self._arrays = Arrays(rows[filled[0]].rstrip(", "), self._header, self._options.header, self._findings)
        if self._arrays is not None:
            rows = list(map(self._arrays.object, rows))
            for at in filled[: max(0, self._arrays.header_rows - self._seen)]:
                rows[at] = ""
        self._seen += len(filled)
        return rows

    def _decoded(self, line: int, row: str) -> dict[str, Any] | Error:
        try:
            return _decode_row(row)
        except RecursionError:
            return too_deep()
        except _FAULTS as e:
            why = str(e)
        words = set(filter(None, _NOT_FINITE.findall(row)))
        if words - {"NaN"}:
            return errors.error(
                errors.BAD_CAST, "Infinity is not a valid JSON number", hint="use null or a string instead"
            )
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
        self._findings.notices += self._remarks.notices()
        if self._shape.path and self._options.path is None:
            others = f"; ignored: {listed([short(name) for name in self._left_out])}" if self._left_out else ""
            hint = "to read a different member, " + add_option("path", "…")
            hint += "; for one row per member, use " + with_option("path", "")
            hint += "; for one document, use " + with_option("layout", "record")
            note(f"reading rows from the JSON member {quote(short('.'.join(self._shape.path)))}{others}", hint)
        if (doubt := self._shape.doubt) is not None:
            note(_DOUBTS[self._shape.layout][0], f"{_DOUBTS[doubt][1]}, " + add_option("layout", doubt.name.lower()))
        for kind, (count, line) in self._changes.items():
            what = (
                "NaN was read as null"
                if kind == "NaN"
                else "MongoDB's $oid, $date or $number… wrappers were converted to plain values"
            )
            note(f"{what} in {counted(count, 'row')}, {'first ' * (count > 1)}on line {line}")


def _on_lines(chunks: Iterator[str], size: int, most: int) -> Iterator[_Texts]:
    """Yield the lines of about ``size`` characters at a time. If it is 0, yield pages for IMPORT."""
    line, rest = 1, ""
    for chunk in chain(chunks, [""]):
        rest += chunk
        if not chunk or (len(rest) >= size and ("\n" in chunk or "\r" in chunk)):
            cut = texts.last_line_end(rest) if chunk else len(rest)
            text, rest = rest[:cut], rest[cut:]
            count = texts.line_ends(text) + (text[-1:] not in "\r\n")
            rows = [] if size else _split(text)[:count]
            for at in range(0, count, step := count if size and count else ROWS_MAX):
                lines = range(line + at, line + min(count, at + step))
                yield _Texts(lines, rows[at : at + step], text=text if size else "")
            line += count
        if len(rest) > most and len(rest) - texts.last_line_end(rest) > most:
            raise too_long(line + texts.line_ends(rest), most)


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


class _Objects:
    """Rows that are JSON objects. Their members are not decoded."""

    def __init__(self, lines: Sequence[int], written: list[str]) -> None:
        self._lines, self._written = lines, written
        self.rows: list[dict[str, Any]] = []
        self.failed: list[tuple[Origin, Error]] = []
        self.is_as_written = False
        self.unwrapped = 0
        """The number of rows that ``values`` has replaced by their only member, ``value``."""
        self.key_name: str | None = None
        """The member that ``values`` has left out."""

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

    def show_to(self, times: MemberTimes) -> None:
        times.look_at(self.rows, dict.fromkeys(chain.from_iterable(self.rows[:_HEADER_MAX])))

    def convert(self, times: MemberTimes) -> None:
        times.convert(self.rows)

    def release(self) -> None:
        """Free the members. IMPORT keeps many pages, but only to report the origins of rejected rows."""
        self.rows = []

    def __len__(self) -> int:
        return len(self._written)

    def origin(self, row: int) -> Origin:
        written, members = self._written[row], {}
        with suppress(Error):
            members = json.loads(Json.parse(written).text)
        return Origin(self._lines[row], written, members if type(members) is dict else {})

    def names(self) -> list[str]:
        return list(dict.fromkeys(chain.from_iterable(self.rows)))

    def objects(self) -> list[dict[str, Any]]:
        """Return the rows as a query sees them."""
        return self.rows

    def cells(self, name: str) -> list[Any]:
        members = [row.get(name) for row in self.rows]
        if (values := _strings_or_integers(_encode(members))) is not None:
            return values
        absent = errors.error(errors.INVALID, f"the row has no field {short(name)}")
        return [absent if raw is None else value_of(bytes(raw).decode()) for raw in members]

    def keys(self, name: str) -> list[Any]:
        cells = self.cells(name)
        return list(map(str, cells)) if set(map(type, cells)) == {int} else cells

    def values(self, without: str | None) -> Sequence[Any]:
        self.key_name = without
        self.unwrapped = 0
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
                self.unwrapped += len(row)
        return values


def _strings_or_integers(array: bytes) -> list[Any] | None:
    """Return the items of a JSON array if they are all strings, or all 64-bit integers."""
    for decode in (_decode_texts, _decode_integers):
        with suppress(*_FAULTS):
            values: list[Any] = decode(array)
            if decode is _decode_texts or max(map(abs, values)) < 2**63:
                return values
    return None


class UniformPage(_Objects):
    """Objects with the same members in the same order. ``columns`` have the JSON text of a member on each line."""

    def __init__(self, lines: Sequence[int], written: list[str], columns: dict[str, bytes]) -> None:
        super().__init__(lines, written)
        self._columns = columns

    def _members(self, name: str) -> list[bytes]:
        return self._columns[name].split(b"\n")[:-1] if name in self._columns else [ABSENT] * len(self)

    def _decode_rows(self) -> None:
        self.rows = self.rows or list(map(_decode_row, self._written))

    def show_to(self, times: MemberTimes) -> None:
        times.look_at_columns(self._members, self._columns)

    def release(self) -> None:
        super().release()
        self._columns = {}

    def names(self) -> list[str]:
        return list(self._columns)

    def cells(self, name: str) -> list[Any]:
        if name in self._columns:
            array = b"[%s]" % self._columns[name][:-1].replace(b"\n", b",")
            if (values := _strings_or_integers(array)) is not None:
                return values
        self._decode_rows()
        return super().cells(name)

    def values(self, without: str | None) -> Sequence[Any]:
        columns = {name: column for name, column in self._columns.items() if name != without}
        if columns.keys() <= {VALUE}:
            self._decode_rows()
            return super().values(without)
        self.key_name = without
        return ObjectColumns(columns, [list(columns.values())])


class MemberPage(_Objects):
    """Rows that are the members of an object. They can be any JSON value."""

    def __init__(self, lines: Sequence[int], written: list[str], rows: list[str], names: list[str]) -> None:
        super().__init__(lines, written)
        self._texts, self._names = rows, names
        for text in rows:
            try:
                self.rows.append(_decode_row(text))
            except _FAULTS:
                self.rows.append({})

    def convert(self, times: MemberTimes) -> None:
        super().convert(times)
        self._texts = [_encode(row).decode() if row else text for text, row in zip(self._texts, self.rows, strict=True)]

    def origin(self, row: int) -> Origin:
        found = super().origin(row)
        return found._replace(text=f"{json.dumps(self._names[row], ensure_ascii=False)}: {found.text}")

    def objects(self) -> list[dict[str, Any]]:
        """Return the name of each member as its column ``key``, and a member that is no object as ``value``."""
        rows = zip(self._names, self._texts, self.rows, strict=True)
        return [
            {KEY: name} | (row if text[0] == "{" and KEY not in row else {VALUE: msgspec.Raw(text)})
            for name, text, row in rows
        ]

    def keys(self, name: str) -> list[Any]:
        return list(self._names) if name == NAME else self.cells(name)

    def values(self, without: str | None) -> Sequence[Any]:
        if without not in (None, NAME):
            return super().values(without)
        return [Json(text) if row else value_of(text) for text, row in zip(self._texts, self.rows, strict=True)]


@lru_cache(maxsize=16)
def _members(names: tuple[str, ...], needed: str | None = None) -> Any:
    """Return a decoder for only these members of objects, or None if msgspec refuses the names. If one is ``needed``,
    the decoder fails without it, and at any other member."""
    defaults = [msgspec.field(default=msgspec.NODEFAULT if name == needed else _ABSENT, name=name) for name in names]
    fields = [(f"f{at}", msgspec.Raw, default) for at, default in enumerate(defaults)]
    try:
        kind = msgspec.defstruct("Members", fields, gc=False, kw_only=True, forbid_unknown_fields=needed is not None)
        return msgspec.json.Decoder(kind)
    except ValueError:
        return None


class CheckedPage(_Objects):
    """Objects that were checked before. Only the members that a query reads are taken out."""

    def __init__(self, load: Callable[[], bytes], count: int, times: MemberTimes) -> None:
        self._data, self._count, self._times = load(), count, times

    def __len__(self) -> int:
        return self._count

    @cached_property
    def rows(self) -> list[dict[str, Any]]:  # type: ignore[override]  # it is made only if it is needed
        rows = _decode_rows(self._data)
        self._times.convert(rows)
        return rows

    def columns(self, names: Sequence[str]) -> list[Column]:
        distinct = tuple(dict.fromkeys(names))
        decoder = _members(distinct)
        if decoder is None:
            return [Fragments([row.get(name, _ABSENT) for row in self.rows]) for name in names]
        rows = decoder.decode_lines(self._data)
        members = {name: list(map(attrgetter(f"f{at}"), rows)) for at, name in enumerate(distinct)}
        return [Fragments(self._times.converted(name, members[name])) for name in names]

    def may_have_string(self, name: str) -> bool:
        """Return false if no member with this name, at any depth, is a string. This doesn't decode the rows."""
        may_be_escaped = not re.fullmatch(r"[-\w .]+", name, re.ASCII) or b"\\u00" in self._data
        return may_be_escaped or re.search(rb'"%b"\s*:\s*"' % re.escape(name).encode(), self._data) is not None

    def fragments(self, name: str) -> Sequence[Any]:
        return self.columns([name])[0][0]

    def documents(self, rows: Sequence[int] | None) -> list[Json]:
        found: Sequence[Any] = list(map(_encode, self.rows)) if self._times.converters else _split_rows(self._data)
        return list(
            Json.parse_many([str(row, "utf-8") for row in (found if rows is None else map(found.__getitem__, rows))])
        )
