"""Read the rows of a Parquet file. Their lines are their numbers."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from decimal import Decimal
from functools import partial
from typing import Any, Final

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.files.columns import NULL, Written, numbers_of, objects, written_texts
from kvql.files.options import Options
from kvql.files.pages import (
    ABSENT,
    ROWS_MAX,
    Column,
    Findings,
    Fragments,
    Numbers,
    Origin,
    Part,
    Reject,
    Texts,
    changed_file,
)
from kvql.files.parquet import Machine, ParquetFile, converted_errors
from kvql.files.rejected import fail
from kvql.files.source import Source
from kvql.language.names import VALUE, short
from kvql.values import Json, Type, as_json
from kvql.values.date_texts import Converter, TimeForm
from kvql.values.times import timestamp_or_infinity

_PIECE_ROWS: Final = 1 << 15
_SCALE_MAX: Final = 7
_EXACT: Final = 1e14
_encode: Final = msgspec.json.Encoder().encode
_WHOLE_SECONDS: Final = re.compile(r"(?:[1-9][0-9]{3}-[0-9-]{5} [0-9:]{8}\+00\n|\n|(?!))*+").fullmatch


def _from_json(text: str) -> Any:
    if text[:1] in "[{" and not _CONSTANT.search(text):
        return Json.parse(text)
    value = _decode(text)
    return Json.dump(value) if isinstance(value, dict | list) else value


# A JSON column can contain NaN and the infinities without quotes. They become strings, as in a column of floats.
_CONSTANT: Final = re.compile("NaN|Infinity")
_decode: Final = json.JSONDecoder(parse_float=Decimal, parse_constant=str).decode
_CHANGES: Final[dict[str, Callable[[str], Any]]] = {
    "json": _from_json,
    "timestamp": timestamp_or_infinity,
    "decimal": Decimal,
}


class ParquetRows:
    def __init__(self, source: Source, options: Options, findings: Findings, declared: Mapping[str, Type]) -> None:
        self._source, self._path = source, os.path.abspath(source.plain_path())
        self._stamp = self._stamp_now()
        with converted_errors(source.name):
            self._file = ParquetFile(self._path)
        types = dict(self._file.columns)
        findings.times = {name: TimeForm(kind, spelling=types[name]) for name, kind in self._file.times.items()}
        self._kinds = findings.types = types
        if len(self._kinds) < len(self._file.columns):
            raise errors.error(errors.DUPLICATE_COLUMN, f"{source.name}: several columns have the same name")
        of_table = {name.lower() for name, kind in declared.items() if kind is Type.BYTES}
        self._for_bytea = {name for name, kind in types.items() if kind == "bytes" and name.lower() in of_table}
        """The binary columns that go into ``bytea`` columns. Elsewhere, bytes become plain hexadecimal digits."""
        self._for_bytea -= {name for name, kind in declared.items() if kind is not Type.BYTES}
        self._converters: Mapping[str, Converter] = {}
        if options.has_date_format:
            self._converters = self._date_converters(options, findings)

    def _date_converters(self, options: Options, findings: Findings) -> Mapping[str, Converter]:
        """Apply the option ``date_format`` to the text columns, as for the strings of a JSON file."""
        from kvql.files.readers.json_times import MemberTimes

        names = [name for name, kind in self._kinds.items() if kind == "text" and options.for_column(name).date_format]
        times = MemberTimes(options, (), ())
        for part in self.parts(fail)[1]:
            times.look_at_columns(part.load().fragments, names)
        times.decide(findings, is_for_query=options.is_for_query)
        return times.converters

    def _converted(self, name: str, cells: Any) -> Any:
        convert = self._converters.get(name)
        return cells if convert is None else [cell and (convert(cell) or cell) for cell in cells]

    def _stamp_now(self) -> tuple[int, int] | None:
        found = os.stat(self._path) if os.path.exists(self._path) else None
        return found and (found.st_mtime_ns, found.st_size)

    def may_reject(self) -> bool:
        return True

    def first_names(self) -> list[str]:
        return list(self._kinds)

    def __iter__(self) -> Iterator[_Page]:
        done, total = 0, sum(self._file.groups)
        with converted_errors(self._source.name):
            for batch in self._file.batches(ROWS_MAX):
                count = len(batch[0])
                columns = {name: self._converted(name, cells) for name, cells in zip(self._kinds, batch, strict=True)}
                self._source.count(self._source.size * count // max(total, 1))
                yield _Page(self._kinds, partial(_chosen, columns), done, count, self._for_bytea)
                done += count

    def parts(self, reject: Reject) -> tuple[list[str], list[Part]]:
        parts, done = [], 0
        for size in self._file.groups:
            for start in range(done, done + size, _PIECE_ROWS):
                count = min(_PIECE_ROWS, done + size - start)
                parts.append(Part(count, partial(_Page, self._kinds, partial(self._read, start, count), start, count)))
            done += size
        return list(self._kinds), parts

    def _read(self, start: int, count: int, names: Sequence[str], *, as_arrays: bool) -> Sequence[Any]:
        if self._stamp != self._stamp_now():
            raise changed_file(self._source.name)
        with converted_errors(self._source.name):
            return list(map(self._converted, names, self._file.read(names, start, count, as_arrays=as_arrays)))


class _Page:
    """Some rows of a Parquet file. ``read`` returns columns by their names."""

    failed: Sequence[tuple[Origin, Error]] = ()

    def __init__(
        self, kinds: dict[str, str], read: Callable[..., Any], before: int, count: int, for_bytea: Container[str] = ()
    ) -> None:
        self._kinds, self._read, self._before, self._count = kinds, read, before, count
        self._for_bytea = for_bytea
        self._columns: dict[str, Sequence[Any]] = {}

    def _raw(self, *names: str) -> list[Sequence[Any]]:
        if missing := [name for name in dict.fromkeys(names) if name not in self._columns]:
            self._columns |= zip(missing, self._read(missing, as_arrays=False), strict=True)
        return [self._columns[name] for name in names]

    def __len__(self) -> int:
        return self._count

    def origin(self, row: int) -> Origin:
        cells = {name: column[row] for name, column in zip(self._kinds, self._raw(*self._kinds), strict=True)}
        line = self._before + row % self._count + 1
        return Origin(line, json.dumps(cells, ensure_ascii=False, default=str), cells)

    def names(self) -> list[str]:
        return list(self._kinds)

    def cells(self, name: str) -> list[Any]:
        return _values(self._kinds[name], *self._raw(name))

    keys = cells

    def values(self, without: str | None) -> list[Any]:
        names = [name for name in self._kinds if name != without]
        if self.names() == names == [VALUE] and VALUE in self._for_bytea:
            return _bytea_texts(*self._raw(VALUE))
        if names == [VALUE] or not names:
            return self.cells(VALUE) if names else [None] * len(self)
        wrong: dict[int, Error] = {}
        # the server checks the texts and brings them into their normal form
        written = [self._members(name, wrong) for name in names]
        values: list[Any] = objects(names, written, len(self))
        for at, error in wrong.items():
            values[at] = error
        return values

    def _members(self, name: str, wrong: dict[int, Error]) -> Written:
        [cells] = self._raw(name)
        if name in self._for_bytea:
            return written_texts(_bytea_texts(cells))
        return _written(self._kinds[name], cells, wrong)

    def _checked(self, name: str, rows: Sequence[int] | None = None) -> Written:
        """Return a column for a query. The rows were counted unread, so a wrong cell is an error."""
        [cells], wrong = self._raw(name), dict[int, Error]()
        written = _written(self._kinds[name], cells if rows is None else [cells[row] for row in rows], wrong)
        for at, error in wrong.items():
            where = f"row {self._before + (at if rows is None else rows[at]) + 1}, column {short(name)}"
            raise errors.error(
                error.sqlstate,
                f"{where}: {error.message}",
                hint="use IMPORT, which rejects the invalid rows and loads the rest",
            )
        return written

    def columns(self, names: Sequence[str]) -> list[Column]:
        wanted = [name for name in dict.fromkeys(names) if self._kinds.get(name, "bytes") != "bytes"]
        wanted, numbers = [name for name in wanted if name not in self._columns], {}
        for name, found in zip(wanted, self._read(wanted, as_arrays=True) if wanted else (), strict=True):
            if isinstance(found, Machine):
                numbers[name] = _numbers(found)
            else:
                self._columns[name] = found
        return [numbers.get(name) or self._column(name) for name in names]

    def _column(self, name: str) -> Column:
        kind = self._kinds.get(name)
        if kind in ("text", "boolean"):
            return Texts(*self._raw(name))
        if kind in ("integer", "decimal", "float") and (lines := _lines(kind, *self._raw(name))) is not None:
            return numbers_of(lines)
        return Fragments(self.fragments(name))

    def fragments(self, name: str) -> Sequence[Any]:
        return self._checked(name).fragments() if name in self._kinds else [ABSENT] * len(self)

    def documents(self, rows: Sequence[int] | None) -> list[Json]:
        self._raw(*self._kinds)
        written = [self._checked(name, rows) for name in self._kinds]
        return objects(self._kinds, written, len(self) if rows is None else len(rows))


def _bytea_texts(cells: Sequence[bytes | None]) -> list[str | None]:
    """Return the strings from which a ``bytea`` column gets these bytes. It stores any other string as UTF-8."""
    return [None if cell is None else "\\x" + cell.hex() for cell in cells]


def _chosen(columns: dict[str, Any], names: Sequence[str], *, as_arrays: bool) -> list[Any]:
    return [columns[name] for name in names]


def _numbers(found: Machine) -> Column | None:
    """Return numbers with the digits that their text would have, or None if only the text has these."""
    import numpy as np

    data, empty, scale = np.asarray(found.data), found.empty if np.any(found.empty) else None, found.scale
    data = data if empty is None else np.where(empty, 0, data)
    marks = np.zeros(len(data), np.uint8)
    if data.dtype.kind != "f":
        return Numbers(data.astype(np.int64), marks, empty) if max(int(data.max()), -int(data.min())) < 10**18 else None
    data, digits, rest = data.astype(np.float64), np.zeros(len(data), np.int64), np.arange(len(data))
    with np.errstate(all="ignore"):
        # the shortest text of a float has the first scale at which it is whole, if that needs few digits
        for own in range(_SCALE_MAX) if scale is None else [scale]:
            some = data.take(rest)
            whole = np.rint(some * 10.0**own)
            fits = (np.abs(whole) < _EXACT) & ((whole / 10.0**own == some) | (scale is not None))
            digits[rest[fits]], marks[rest[fits]], rest = whole[fits], own and own + 1, rest[~fits]
            if not len(rest):
                return None if (np.signbit(data) & (digits == 0)).any() else Numbers(digits, marks, empty)
    if scale is not None:
        return None
    lines = _lines("float", (data if empty is None else np.where(empty, np.array(None), data)).tolist())
    return None if lines is None else numbers_of(lines)


def _lines(kind: str, cells: Sequence[Any]) -> str | None:
    """Return numbers as ``as_json`` writes them, each on a line, and NULL as an empty one. Return None if a number has
    an exponent or is not finite."""
    text = _encode(cells)[1:-1].decode().replace(",", "\n") + "\n" * bool(cells)
    if kind == "decimal":
        text = text.replace('"', "")
    if "n" in text:
        if kind == "float" and text.count(NULL) != cells.count(None):
            return None
        text = text.replace(NULL, "")
    if kind == "float":
        return None if "e" in text or "0.0000" in text else text.replace(".0\n", "\n")
    return None if "E" in text or text[:1] == "." or "\n." in text or "-." in text else text


def _written(kind: str, cells: Sequence[Any], wrong: dict[int, Error]) -> Written:
    """Return cells as JSON. Add those that KVQL cannot store to ``wrong``."""
    if kind == "text":
        return written_texts(cells)
    lines = _lines(kind, cells) if kind in ("integer", "decimal", "float") else None
    if lines is not None:
        texts = lines.split("\n")[:-1]
        return Written("", texts if all(texts) else [text or NULL for text in texts])
    if kind == "boolean":
        return Written("", list(map({True: "true", False: "false", None: NULL}.__getitem__, cells)))
    if kind == "timestamp" and _WHOLE_SECONDS(times := "".join([f"{cell or ''}\n" for cell in cells])):
        return written_texts([text or None for text in times.replace(" ", "T").replace("+00", "Z").split("\n")[:-1]])
    values = _values(kind, cells)
    wrong |= {at: value for at, value in enumerate(values) if isinstance(value, Error)}
    return Written("", [NULL if isinstance(value, Error) else as_json(value) for value in values])


def _values(kind: str, cells: Sequence[Any]) -> list[Any]:
    change = _CHANGES.get(kind)
    return list(cells) if change is None else [cell if cell is None else _changed(change, cell) for cell in cells]


def _changed(change: Callable[[str], Any], cell: str) -> Any:
    try:
        return change(cell)
    except Error as e:
        return e
    except (ValueError, RecursionError) as cause:
        return errors.error(errors.BAD_CAST, str(cause).partition("\n")[0])
