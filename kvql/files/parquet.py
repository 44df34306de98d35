"""Read and write Parquet files with PyArrow, which is optional. Call ``formats.require_pyarrow`` before the import."""

from __future__ import annotations

import json
import os
import re
import struct
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import date, time
from itertools import accumulate, islice
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.json as pj
import pyarrow.parquet as pq
from pyarrow import types

from kvql import errors
from kvql.language.names import short
from kvql.values import as_json
from kvql.values.intervals import interval_with, postgres_text

if int(pa.__version__.partition(".")[0]) < 21:
    raise ImportError("pyarrow 21 or later is required to read the JSON type")

_GROUP_BYTES: Final = 1 << 22
_BATCH_ROWS: Final = 1 << 13
_PAGE_BYTES: Final = 1 << 16
_JSON: Final = pa.json_()
_INFINITIES: Final = {"infinity": 2**63 - 1, "-infinity": 1 - 2**63}
"""The numbers with which DuckDB stores infinite timestamps. Parquet itself has none."""
_TYPES: Final = (
    (r"extension<arrow\.json>|(struct|map|.*list(_view)?)<.*", "json"),
    (r"u?int\d+|duration.*", "integer"),
    (r"decimal.*", "decimal"),
    (r"halffloat|float|double", "float"),
    (r"bool", "boolean"),
    (r".*binary.*", "bytes"),
    (r"timestamp.*tz=.*", "timestamp"),
    (r".*", "text"),
)
"""For the types of Arrow: the type in KVQL."""
_TIMES: Final = {"date": "date", "time": "HH:MM:SS", "timestamp": "timestamp"}
_COLUMNS: Final = {
    "integer": pa.int64(),
    "integer16": pa.int16(),
    "integer32": pa.int32(),
    "float": pa.float64(),
    "boolean": pa.bool_(),
    "bytes": pa.binary(),
    "timestamp": pa.timestamp("us", "UTC"),
    "local timestamp": pa.timestamp("us"),
    "date": pa.date32(),
    "time": pa.time64("us"),
    "json": _JSON,
    "text": pa.string(),
}


class Machine(NamedTuple):
    """Numbers in a NumPy array, and the mask of the rows that are NULL. Decimals are floats with a ``scale``."""

    data: Any
    empty: Any
    scale: int | None


class Column(NamedTuple):
    """A column to write. With ``is_list``, ``kind`` is the type of its items."""

    name: str
    kind: str
    precision: int = 0
    scale: int = 0
    is_list: bool = False


@contextmanager
def converted_errors(name: str) -> Iterator[None]:
    """Turn PyArrow's errors into error 22023, with the name of the file."""
    try:
        yield
    except (pa.ArrowException, OSError, UnicodeDecodeError) as e:
        reason = str(e).partition("\n")[0]
        raise errors.error(errors.INVALID, f"{name}: {reason}") from None


class ParquetFile:
    """A file to read. Its methods return columns, in which decimals, JSON and times are strings."""

    def __init__(self, path: str) -> None:
        self._path = path
        self.times: dict[str, str] = {}
        """The kind of ``date_texts.TimeForm`` for each column of dates or times."""
        self._stream: tuple[Sequence[str], int, Iterator[Any]] | None = None
        """The columns that were read last, the number of the next row, and the rest of its group."""
        with self._open() as file:
            self.groups = [file.metadata.row_group(at).num_rows for at in range(file.num_row_groups)]
            """The number of rows in each row group."""
            self.columns: list[tuple[str, str]] = []
            """The name and the type of each column."""
            self._raw_types = _raw_types(file.schema)
            for field in file.schema_arrow:
                found = field.type.value_type if types.is_dictionary(field.type) else field.type
                found = pa.string() if field.name in self._raw_types else found
                kind = next(kind for pattern, kind in _TYPES if re.fullmatch(pattern, str(found), re.DOTALL))
                self.columns.append((field.name, kind))
                if time := _TIMES.get(re.split("[^a-z]", str(found))[0]):
                    self.times[field.name] = time

    def _open(self) -> Any:
        return pq.ParquetFile(
            self._path,
            buffer_size=_PAGE_BYTES,  # without a buffer, whole columns of a row group would be in memory
            pre_buffer=False,
            arrow_extensions_enabled=True,
            coerce_int96_timestamp_unit="us",  # nanoseconds reach only from 1677 to 2262
        )

    def batches(self, size: int) -> Iterator[Sequence[Sequence[Any]]]:
        """Yield all columns, ``size`` rows at a time."""
        with self._open() as file:
            for group, rows in enumerate(self.groups):
                # large rows need smaller batches
                fitting = rows * _GROUP_BYTES // max(1, file.metadata.row_group(group).total_byte_size)
                for batch in file.iter_batches(max(1, min(size, fitting)), [group], use_threads=False):
                    yield list(map(_column, map(self._decoded, batch.column_names, batch.columns)))

    def read(self, names: Sequence[str], start: int, count: int, *, as_arrays: bool) -> Sequence[Any]:
        """Return some columns of rows in one row group. With ``as_arrays``, numbers may be returned as ``Machine``."""
        ends = list(accumulate(self.groups))
        group = bisect_right(ends, start)
        stream, self._stream = self._stream, None
        if stream is None or stream[0] != names or not ends[group] - self.groups[group] < stream[1] <= start:
            batches = self._open().iter_batches(_BATCH_ROWS, [group], names, use_threads=False)
            stream = names, ends[group] - self.groups[group], batches
        _, at, batches = stream
        found: list[list[Any]] = [[] for _ in names]
        while at < start + count:
            batch = next(batches)
            if at + len(batch) > start:
                some = batch.slice(max(0, start - at), start + count - max(at, start))
                for name, cells in zip(names, found, strict=True):
                    cells.append(self._decoded(name, some.column(name)))
            at += len(batch)
        self._stream = (names, at, batches) if at < ends[group] else None
        return list(map(_array if as_arrays else _column, map(pa.concat_arrays, found)))

    def _decoded(self, name: str, array: Any) -> Any:
        """Convert a column of intervals to strings. Raise 0A000 for other types that PyArrow doesn't decode."""
        if name in self._raw_types:
            return pa.array([cell and _interval_text(cell) for cell in array.to_pylist()], pa.string())
        for path, kind in self._raw_types.items():
            if types.is_nested(array.type) and path.startswith(f"{name}."):
                message = f"column {short(name)} contains {kind} values, which cannot be read from a Parquet file"
                hint = "write the file again with this column cast to JSON, or select only the other columns"
                raise errors.error(errors.NOT_SUPPORTED, message, hint=hint)
        return array


def _raw_types(schema: Any) -> dict[str, str]:
    """Return the paths of the INTERVAL and VARIANT values in a file, for which PyArrow returns raw bytes."""
    found = {leaf.path: "nested INTERVAL" for leaf in schema if leaf.converted_type == "INTERVAL"}
    # PyArrow shows the type of a group only in the printed schema.
    for name in re.findall(r"group field_id=\S+ (.*) \(Variant\(", str(schema)):
        found |= {leaf.path: "VARIANT" for leaf in schema if f".{leaf.path}".endswith(f".{name}.metadata")}
    return found


def _interval_text(data: bytes) -> str:
    months, days, milliseconds = struct.unpack("<III", data)
    return postgres_text(interval_with(months, days, milliseconds * 1000))


def _array(array: Any) -> Any:
    """Return numbers as ``Machine``, and other columns as lists. ``to_numpy`` would import pandas."""
    import numpy as np

    def data(of: Any, kind: Any) -> Any:
        of = of.cast(pa.from_numpy_dtype(kind), safe=False)
        return np.frombuffer(of.buffers()[1], kind, len(of), of.offset * kind.itemsize)

    array = _widened(array)
    kind = array.type
    if types.is_string(kind) or types.is_large_string(kind) or types.is_date(kind):
        coded = array.dictionary_encode(null_encoding="encode")  # each text becomes an object only once
        return np.array(_cells(coded.dictionary), object).take(data(coded.indices, np.dtype(np.int32))).tolist()
    if not (types.is_signed_integer(kind) or types.is_floating(kind) or types.is_decimal(kind)):
        return _column(array)
    empty = data(array.is_null(), np.dtype(np.uint8)) > 0 if array.null_count else None
    numbers = data(array, np.dtype(np.int64 if types.is_integer(kind) else np.float64))
    return Machine(numbers, empty, getattr(kind, "scale", None))


def _widened(array: Any) -> Any:
    """Widen floats of 32 bits by their shortest text. Otherwise 0.1 would become 0.10000000149011612."""
    return array.cast(pa.string()).cast(pa.float64()) if types.is_float32(array.type) else array


def _column(array: Any) -> list[Any]:
    array = array.dictionary_decode() if types.is_dictionary(array.type) else array
    return _cells(array.cast(pa.string()) if types.is_decimal(array.type) else array)


def _cells(array: Any) -> list[Any]:
    """Return the values of a column: lists and objects as JSON text, and times as text."""
    kind = array.type
    if types.is_dictionary(kind):
        return _cells(array.dictionary_decode())
    if types.is_nested(kind):
        return [None if text == "null" else text for text in _json(array)]
    if types.is_duration(kind):
        array = array.cast(pa.int64())
    elif (types.is_timestamp(kind) or types.is_date32(kind)) and (cells := _with_infinities(array)):
        return cells
    elif types.is_temporal(kind):
        zone = getattr(kind, "tz", None)
        text = (array.cast(pa.timestamp(kind.unit)) if zone else array).cast(pa.string())
        text = pc.replace_substring_regex(text, pattern=r"(\.\d*[1-9])0+$|\.0+$", replacement=r"\1")
        if types.is_time(kind):  # Arrow has no spelling for the end of the day
            text = pc.replace_substring_regex(
                text, pattern="^<value out of range: 86400(000)*>$", replacement="24:00:00"
            )
        # a function that takes a text as an operand would import pandas, which takes more than a second
        array = pc.replace_substring_regex(text, pattern="$", replacement="+00") if zone else text
    values: list[Any] = _widened(array).to_pylist()
    return [value and str(value) for value in values] if str(kind) == "extension<arrow.uuid>" else values


def _with_infinities(times: Any) -> list[Any] | None:
    """Return dates or timestamps as texts, or None if all are finite."""
    counts = times.cast(pa.int32() if types.is_date32(times.type) else pa.int64())
    end = (1 << counts.type.bit_width - 1) - 1
    names = {end: "infinity", -end: "-infinity"}
    if names.keys().isdisjoint(pc.min_max(counts).as_py().values()):
        return None
    numbers = counts.to_pylist()
    finite = pa.array([None if number in names else number for number in numbers], counts.type).cast(times.type)
    return list(map(names.get, numbers, _cells(finite)))


def _json(array: Any) -> list[str]:
    """Return the values of a column as JSON text."""
    kind = array.type
    if kind == _JSON:
        return [text or "null" for text in array.to_pylist()]
    if not types.is_nested(kind):
        return [as_json(_escaped(value) if type(value) is bytes else value) for value in _cells(array)]
    if types.is_struct(kind):
        names = [as_json(field.name) for field in kind]
        rows = zip(*map(_json, array.flatten()), strict=True)
        texts = ["{" + ", ".join(map("{}: {}".format, names, row)) + "}" for row in rows]
    else:
        start, end = "[]"
        items: Iterator[str]
        if types.is_map(kind):
            start, end = "{}"
            array = array.cast(pa.list_(pa.struct([("key", kind.key_type), ("value", kind.item_type)])))
            keys, values = array.flatten().flatten()
            items = map("{}: {}".format, [as_json(str(key)) for key in _cells(keys)], _json(values))
        else:
            items = iter(_json(array.flatten()))
        lengths = pc.list_value_length(array).to_pylist()
        texts = [start + ", ".join(islice(items, length or 0)) + end for length in lengths]
    return [text if valid else "null" for text, valid in zip(texts, array.is_valid().to_pylist(), strict=True)]


def _escaped(value: bytes) -> str:
    """Return the string that stands for bytes inside a list or an object, for example ``a\\x00``."""
    return re.sub(rb"[^ !#-&(-\[\]-~]", lambda match: b"\\x%02X" % ord(match[0]), value).decode()


def write(spool: str, path: str, columns: Sequence[Column]) -> None:
    """Write the rows of the JSON Lines file ``spool``, whose members ``c0``, ``c1`` and so on are strings."""
    schema = pa.schema([(column.name, _type_of(column)) for column in columns])
    texts = pj.ParseOptions(explicit_schema=pa.schema([(f"c{at}", pa.string()) for at in range(len(columns))]))
    with open(spool, "rb") as file, pq.ParquetWriter(os.path.abspath(path), schema) as writer:
        while lines := file.readlines(_GROUP_BYTES):
            data = b"".join(lines)
            options = pj.ReadOptions(use_threads=False, block_size=len(data))
            given = pj.read_json(pa.BufferReader(data), options, texts).columns
            writer.write_table(pa.table(list(map(_converted, given, schema.types)), schema=schema))


def _type_of(column: Column) -> Any:
    kind = pa.decimal128(column.precision, column.scale) if column.kind == "decimal" else _COLUMNS[column.kind]
    return pa.list_(kind) if column.is_list else kind


def _converted(texts: Any, kind: Any) -> Any:
    if types.is_list(kind):
        lists = [text and json.loads(text) for text in texts.to_pylist()]
        return (
            pa.array(lists, pa.list_(pa.string())).cast(kind)
            if kind.value_type == pa.date32()
            else pa.array(lists, kind)
        )
    if types.is_time(kind):
        return pa.array([text and time.fromisoformat(text) for text in texts.to_pylist()], kind)
    if types.is_date(kind):
        return pa.array([text and _day_number(text) for text in texts.to_pylist()], pa.int32()).cast(kind)
    if types.is_timestamp(kind) and kind.tz is None:
        return _converted(texts, _COLUMNS["timestamp"]).cast(kind)
    if kind == pa.binary():
        return pa.array([text and bytes.fromhex(text[2:-1]) for text in texts.to_pylist()], kind)
    if types.is_timestamp(kind) and pc.any(pc.ends_with(texts, pattern="infinity")).as_py():
        cells = texts.to_pylist()
        finite = pa.array([None if cell in _INFINITIES else cell for cell in cells], pa.string()).cast(kind)
        numbers = map(_INFINITIES.get, cells, finite.cast(pa.int64()).to_pylist())
        return pa.array(numbers, pa.int64()).cast(kind)
    return texts.cast(kind)


def _day_number(text: str) -> int:
    """Return the days since 1970. The infinities get the numbers that DuckDB has for them."""
    if text in _INFINITIES:
        return 2**31 - 1 if text == "infinity" else 1 - 2**31
    return (date.fromisoformat(text[:10]) - date(1970, 1, 1)).days
