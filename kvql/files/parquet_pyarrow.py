"""Read and write Parquet files with PyArrow. The results are the same as with DuckDB."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.json as pj
import pyarrow.parquet as pq
from pyarrow import types

from kvql.values import as_json

if int(pa.__version__.partition(".")[0]) < 21:
    raise ImportError("earlier versions do not read the type JSON")

ERRORS: Final = (pa.ArrowException, OSError, UnicodeDecodeError)
_GROUP_BYTES: Final = 1 << 22
_PAGE_BYTES: Final = 1 << 16
_JSON: Final = pa.json_()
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
_COLUMNS: Final = {
    "integer": pa.int64(),
    "float": pa.float64(),
    "boolean": pa.bool_(),
    "bytes": pa.binary(),
    "timestamp": pa.timestamp("us", "UTC"),
    "json": _JSON,
    "text": pa.string(),
}


def read(path: str, size: int) -> tuple[int, list[tuple[str, str]], Iterator[Iterable[tuple[Any, ...]]]]:
    """Return the number of rows, the names and types of the columns, and the rows in batches of ``size``."""
    # without a buffer, whole columns of a row group would be in memory
    file = pq.ParquetFile(path, buffer_size=_PAGE_BYTES, pre_buffer=False, arrow_extensions_enabled=True)
    columns = []
    for field in file.schema_arrow:
        found = field.type.value_type if types.is_dictionary(field.type) else field.type
        kind = next(kind for pattern, kind in _TYPES if re.fullmatch(pattern, str(found), re.DOTALL))
        columns.append((field.name, kind))
    batches = file.iter_batches(size, use_threads=False)
    return file.metadata.num_rows, columns, (zip(*map(_cells, batch.columns), strict=True) for batch in batches)


def _cells(array: Any) -> list[Any]:
    """Return the values of a column: lists and objects as JSON text, and times as text."""
    kind = array.type
    if types.is_dictionary(kind):
        return _cells(array.dictionary_decode())
    if types.is_nested(kind):
        return [None if text == "null" else text for text in _json(array)]
    if types.is_duration(kind):
        array = array.cast(pa.int64())
    elif types.is_temporal(kind):
        zone = getattr(kind, "tz", None)
        text = (array.cast(pa.timestamp(kind.unit)) if zone else array).cast(pa.string())
        text = pc.replace_substring_regex(text, pattern=r"(\.\d*[1-9])0+$|\.0+$", replacement=r"\1")
        # a function that takes a text as an operand would import pandas, which takes more than a second
        array = pc.replace_substring_regex(text, pattern="$", replacement="+00") if zone else text
    values: list[Any] = array.to_pylist()
    return [value and str(value) for value in values] if str(kind) == "extension<arrow.uuid>" else values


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
    """Return bytes as DuckDB writes them in lists and objects, for example ``a\\x00``."""
    return re.sub(rb"[^ !#-&(-\[\]-~]", lambda match: b"\\x%02X" % ord(match[0]), value).decode()


def write(spool: str, path: str, kind: str, fraction: int, longest: int) -> None:
    """Write the pairs of the JSON Lines file ``spool``, and convert the values from text to the type ``kind``."""
    column = pa.decimal128(38, fraction) if kind == "decimal" else _COLUMNS[kind]
    schema = pa.schema([("key", pa.string()), ("value", column)])
    texts = pj.ParseOptions(explicit_schema=pa.schema([("key", pa.string()), ("value", pa.string())]))
    with open(spool, "rb") as file, pq.ParquetWriter(os.path.abspath(path), schema) as writer:
        while lines := file.readlines(_GROUP_BYTES):
            data = b"".join(lines)
            options = pj.ReadOptions(use_threads=False, block_size=len(data))
            keys, values = pj.read_json(pa.BufferReader(data), options, texts).columns
            if kind == "bytes":
                values = pa.array([text and bytes.fromhex(text[2:-1]) for text in values.to_pylist()], column)
            writer.write_table(pa.table([keys, values.cast(column)], schema=schema))
