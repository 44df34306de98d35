"""Read the rows of a ``pandas.DataFrame`` as sets of parameters, without importing pandas."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from typing import Any, Final

from kvql import ast, errors
from kvql.compiler import Given

_CHUNK_ROWS: Final = 10_000


def parameter_sets(statement: ast.Statement, rows: Iterable[Given]) -> Iterable[Given]:
    """Return the rows of a DataFrame as parameters for ``statement``. Return other iterables unchanged."""
    pandas = sys.modules.get("pandas")
    if pandas is None or not isinstance(rows, pandas.DataFrame):
        return rows
    from kvql.parser.checks import places

    if places(statement, 0):
        return _tuples(rows)
    names = list(rows.columns)
    if len(set(names)) < len(names):
        raise errors.error(
            errors.AMBIGUOUS_COLUMN, "two columns of the DataFrame have the same name", hint="rename one, or write ?"
        )
    return (dict(zip(names, row, strict=True)) for row in _tuples(rows))


def _tuples(frame: Any) -> Iterator[tuple[Any, ...]]:
    """Yield the rows without the index. A missing value becomes None, also if pandas stores it as NaN."""
    for start in range(0, len(frame), _CHUNK_ROWS):
        chunk = frame.iloc[start : start + _CHUNK_ROWS]
        yield from chunk.astype(object).where(chunk.notna(), None).itertuples(index=False, name=None)
