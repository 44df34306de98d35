"""Write rows in each output format. EXPORT and the shell's ``--format`` option share this code.

Start with the module for your format: ``delimited`` for CSV and TSV, ``objects`` for JSON and JSON Lines, ``parquet``,
``workbook`` for Excel, or ``script`` for KVQL statements. ``fields`` lays pairs out as a table with a column for each
JSON field, and ``collections`` writes a script for a namespace that contains collections.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final, TypeAlias

from kvql.values import Json

Row: TypeAlias = tuple[Any, ...]
Write: TypeAlias = Callable[[str], object]
_BATCH_ROWS: Final = 500
_BATCH_CHARACTERS: Final = 1 << 20


def in_batches(rows: Iterable[Row]) -> Iterator[list[Row]]:
    """Yield lists of rows that are limited both in number and in size, so that large values need little memory."""
    batch: list[Row] = []
    size = 0
    for row in rows:
        batch.append(row)
        for value in row:
            if type(value) is Json:
                size += len(value.text)
            elif type(value) is str or type(value) is bytes:
                size += len(value)
        if size >= _BATCH_CHARACTERS or len(batch) >= _BATCH_ROWS:
            yield batch
            batch = []
            size = 0
    if batch:
        yield batch
