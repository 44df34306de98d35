"""Read and write Parquet files with DuckDB."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from typing import Any, Final

import duckdb

ERRORS: Final = (duckdb.Error,)
_TEXT: Final = "{}::VARCHAR"
_TYPES: Final = (
    (r"JSON", "json", _TEXT),
    (r".*\]|(STRUCT|MAP|UNION)\(.*|VARIANT", "json", "to_json({})::VARCHAR"),
    (r"U?(TINY|SMALL|BIG|HUGE)?INT(EGER)?", "integer", "{}"),
    (r"DECIMAL.*", "decimal", "{}"),
    (r"FLOAT|DOUBLE", "float", "{}"),
    (r"BOOLEAN", "boolean", "{}"),
    (r"BLOB", "bytes", "{}"),
    (r"TIMESTAMP WITH TIME ZONE|TIMESTAMPTZ_NS", "timestamp", _TEXT),
    (r"TIME WITH TIME ZONE", "text", "{}::TIME::VARCHAR"),  # the zone is always UTC, also for times without a zone
    (r".*", "text", _TEXT),
)
"""For the types of DuckDB: the type in KVQL, and how a column is read.

Times are read as text, because Python has no infinite ones and none before the year 1.
"""
_COLUMNS: Final = {
    "integer": "BIGINT",
    "decimal": "DECIMAL(38, {})",
    "float": "DOUBLE",
    "boolean": "BOOLEAN",
    "bytes": "BLOB",
    "timestamp": "TIMESTAMPTZ",
    "json": "JSON",
    "text": "VARCHAR",
}


def _connect() -> duckdb.DuckDBPyConnection:
    # more threads would need more memory; extensions would come from the internet
    connection = duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False})
    connection.execute("SET TimeZone = 'UTC'")
    return connection


def _exact(path: str) -> str:
    """Return a path in which DuckDB takes no character as a pattern."""
    return re.sub(r"([*?\[])", r"[\1]", os.path.abspath(path))


def read(path: str, size: int) -> tuple[int, list[tuple[str, str]], Iterator[list[tuple[Any, ...]]]]:
    """Return the number of rows, the names and types of the columns, and the rows in batches of ``size``."""
    connection = _connect()

    def select(items: str) -> duckdb.DuckDBPyConnection:
        # otherwise the names of folders would become columns
        source = "read_parquet(?, hive_partitioning = false)"
        return connection.execute(f"SELECT {items} FROM {source}", [_exact(path)])

    (total,) = select("count(*)").fetchall()[0]
    columns, items = [], []
    for name, found, *_ in select("*").description or ():
        _, kind, item = next(t for t in _TYPES if re.fullmatch(t[0], str(found), re.DOTALL))
        columns.append((name, kind))
        items.append(item.format('"' + name.replace('"', '""') + '"'))

    def batches() -> Iterator[list[tuple[Any, ...]]]:
        result = select(", ".join(items))
        while rows := result.fetchmany(size):
            yield rows

    return total, columns, batches()


def write(spool: str, path: str, kind: str, fraction: int, longest: int) -> None:
    """Write the pairs of the JSON Lines file ``spool``, and convert the values from text to the type ``kind``."""
    value = "unhex(value[3:-2])" if kind == "bytes" else f"value::{_COLUMNS[kind].format(fraction)}"
    target = os.path.abspath(path).replace("'", "''")
    columns = "{key: 'VARCHAR', value: 'VARCHAR'}"
    source = f"read_json(?, format = 'newline_delimited', columns = {columns}, maximum_object_size = ?)"
    # a character takes up to six bytes in JSON
    size = max(1 << 20, 6 * longest + (1 << 16))
    copy = f"COPY (SELECT key, {value} AS value FROM {source}) TO '{target}' (FORMAT parquet)"
    _connect().execute(copy, [_exact(spool), size])
