"""Read and write Parquet files for IMPORT and EXPORT. DuckDB or PyArrow does the work, whichever is installed.

``parquet_duckdb`` and ``parquet_pyarrow`` contain the functions that depend on the package. Both give the same results.
"""

from __future__ import annotations

import json
import os
import re
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from decimal import Decimal
from typing import Any, Final, Protocol

from kvql import errors
from kvql.files.pages import ROWS_MAX, Findings, Origin
from kvql.files.source import Source
from kvql.names import KEY, VALUE
from kvql.result import Notice
from kvql.values import Json, as_json, display, parse_timestamp

_DIGITS_MAX: Final = 38


class _Package(Protocol):
    """A module that reads and writes Parquet files. In batches, JSON values and times are text."""

    @property
    def ERRORS(self) -> tuple[type[Exception], ...]: ...

    def read(self, path: str, size: int) -> tuple[int, list[tuple[str, str]], Iterator[Iterable[tuple[Any, ...]]]]: ...

    def write(self, spool: str, path: str, kind: str, fraction: int, longest: int) -> None: ...


def _package() -> _Package:
    """Return the module for the package that is installed. DuckDB comes first, because it starts faster."""
    with suppress(ImportError):
        from kvql.files import parquet_duckdb

        return parquet_duckdb
    with suppress(ImportError):
        from kvql.files import parquet_pyarrow

        return parquet_pyarrow
    message = "Parquet files need the Python package duckdb, or pyarrow 21 or later"
    raise errors.error(errors.NOT_SUPPORTED, message, hint="pip install duckdb")


@contextmanager
def _errors(package: _Package, path: str) -> Iterator[None]:
    """Convert the errors of the package."""
    try:
        yield
    except package.ERRORS as e:
        reason = str(e).partition("\n")[0]
        raise errors.error(errors.INVALID, f"{path}: {reason}") from None


# ── read ──────────────────────────────────────────────────────────────────────────────────────────────────────────────


def _from_json(text: str) -> Any:
    if text[:1] in "[{" and not _CONSTANT.search(text):
        return Json.parse(text)
    value = _decode(text)
    return Json.dump(value) if isinstance(value, dict | list) else value


# DuckDB writes NaN and the infinities without quotes; they become text, as in a column of floats
_CONSTANT: Final = re.compile("NaN|Infinity")
_decode: Final = json.JSONDecoder(parse_float=Decimal, parse_constant=str).decode
_CHANGES: Final[dict[str, Callable[[str], Any]]] = {"json": _from_json, "timestamp": parse_timestamp}


def pages(source: Source, findings: Findings) -> Iterator[_Page]:
    """Yield the rows of a Parquet file. Their lines are their numbers."""
    package, path, done = _package(), source.plain_path(), 0
    with _errors(package, source.name):
        total, columns, batches = package.read(path, ROWS_MAX)
        findings.types = dict(columns)
        if len(findings.types) < len(columns):
            raise errors.error(errors.DUPLICATE_COLUMN, f"{source.name}: several columns have the same name")
        for batch in batches:
            rows = list(batch)
            source.count(os.path.getsize(path) * len(rows) // max(total, 1))
            yield _Page(findings.types, rows, done + 1)
            done += len(rows)


class _Page:
    """Some rows of a Parquet file."""

    failed: Sequence[tuple[Origin, errors.Error]] = ()

    def __init__(self, kinds: dict[str, str], rows: list[tuple[Any, ...]], first_line: int) -> None:
        self._kinds, self._rows, self._first_line = kinds, rows, first_line

    def __len__(self) -> int:
        return len(self._rows)

    def origin(self, row: int) -> Origin:
        cells = dict(zip(self._kinds, self._rows[row], strict=True))
        return Origin(self._first_line + row, json.dumps(cells, ensure_ascii=False, default=str), cells)

    def names(self) -> list[str]:
        return list(self._kinds)

    def cells(self, name: str) -> list[Any]:
        at, change = list(self._kinds).index(name), _CHANGES.get(self._kinds[name])
        return [row[at] if change is None or row[at] is None else _changed(change, row[at]) for row in self._rows]

    keys = cells

    def values(self, without: str | None) -> list[Any]:
        names = [name for name in self._kinds if name != without]
        if names == [VALUE] or not names:
            return self.cells(VALUE) if names else [None] * len(self)
        # the server checks the texts and brings them into their normal form
        pattern = "{" + ", ".join([as_json(name).replace("%", "%%") + ": %s" for name in names]) + "}"
        return [
            next((cell for cell in row if isinstance(cell, errors.Error)), None)
            or Json(pattern % tuple(map(as_json, row)))
            for row in zip(*map(self.cells, names), strict=True)
        ]


def _changed(change: Callable[[str], Any], cell: str) -> Any:
    try:
        return change(cell)
    except errors.Error as e:
        return e
    except (ValueError, RecursionError) as e:
        return errors.error(errors.BAD_CAST, str(e).partition("\n")[0])


# ── write ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


class _Texts:
    """Converts the values of pairs to text, and finds the type that all of them have."""

    def __init__(self, rows: Iterable[tuple[Any, ...]]) -> None:
        self._rows = rows
        self.kinds: set[type] = set()
        self.longest = 0
        self._whole = self.fraction = 0

    def __iter__(self) -> Iterator[tuple[str, str | None]]:
        for key, value in self._rows:
            text = None if value is None else display(value)
            if text is not None:
                self.kinds.add(type(value))
                self.longest = max(self.longest, len(text))
                if type(value) is Decimal:
                    whole, _, fraction = format(value, "f").lstrip("-").partition(".")
                    self._whole, self.fraction = max(self._whole, len(whole)), max(self.fraction, len(fraction))
            yield key, text

    def kind(self) -> str:
        """Return the type that has every value exactly."""
        if self.kinds == {int, Decimal}:
            self._whole = max(self._whole, 19)  # an INTEGER has up to 19 digits
        if self.kinds in ({Decimal}, {int, Decimal}) and self._whole + self.fraction <= _DIGITS_MAX:
            return "decimal"
        return _KINDS.get(next(iter(self.kinds)), "text") if len(self.kinds) == 1 else "text"


_KINDS: Final = {int: "integer", float: "float", bool: "boolean", bytes: "bytes", datetime: "timestamp", Json: "json"}


def write_parquet(rows: Iterable[tuple[Any, ...]], path: str, notices: list[Notice]) -> int:
    """Write pairs to a file with the columns ``key`` and ``value``. Return their number.

    A column has one type, which is only known at the end. So the pairs are first written to a second file, as text.
    """
    package = _package()
    handle, spool = tempfile.mkstemp(".jsonl", dir=os.path.dirname(path))
    texts, count = _Texts(rows), 0
    try:
        with open(handle, "w", encoding="utf-8") as file:
            for count, (key, text) in enumerate(texts, 1):  # noqa: B007 - the last number is returned
                file.write(f'{{"{KEY}": {as_json(key)}, "{VALUE}": {as_json(text)}}}\n')
        kind = texts.kind()
        with _errors(package, path):
            package.write(spool, path, kind, texts.fraction, texts.longest)
    finally:
        with suppress(OSError):
            os.unlink(spool)
    if kind == "text" and texts.kinds - {str}:
        notices.append(Notice("the values have no common type in Parquet and were written as text"))
    return count
