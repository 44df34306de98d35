"""Read and write Parquet files for IMPORT and EXPORT. DuckDB or PyArrow does the work, whichever is installed.

``parquet_duckdb`` and ``parquet_pyarrow`` contain the functions that depend on the package. Both give the same results.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple, Protocol

from kvql import errors
from kvql.support.packages import install_hint


class Machine(NamedTuple):
    """Numbers in an array of numpy, and the mask of the rows that are NULL. Decimals are floats with a ``scale``."""

    data: Any
    empty: Any
    scale: int | None


class Column(NamedTuple):
    """A column to write. With ``is_list``, ``kind`` is that of its items."""

    name: str
    kind: str
    precision: int = 0
    scale: int = 0
    is_list: bool = False


class ParquetFile(Protocol):
    """A file that is open for reading. Its methods return columns, in which decimals, JSON and times are text."""

    groups: list[int]
    """The number of rows in each row group."""
    columns: list[tuple[str, str]]
    """The name and the type of each column."""
    times: dict[str, str]
    """For the columns of dates and times, the kind of their ``date_texts.TimeForm``."""

    @property
    def rounded(self) -> list[str]:
        """The columns of decimals that the package cannot read exactly."""

    def batches(self, size: int) -> Iterator[Sequence[Sequence[Any]]]:
        """Yield all columns, for so many rows at a time."""

    def read(self, names: Sequence[str], start: int, count: int, *, as_arrays: bool) -> Sequence[Any]:
        """Return some columns of rows that lie in one group. With ``as_arrays``, numbers may be ``Machine``."""


class _Package(Protocol):
    """A module that reads and writes Parquet files."""

    @property
    def ERRORS(self) -> tuple[type[Exception], ...]: ...

    def opened(self, path: str) -> ParquetFile: ...

    def write(self, spool: str, path: str, columns: Sequence[Column], longest: int) -> None: ...


def chosen_package() -> _Package:
    """Return the module for the package that is installed. DuckDB comes first, because it starts faster."""
    with suppress(ImportError):
        from kvql.files import parquet_duckdb

        return parquet_duckdb
    with suppress(ImportError):
        from kvql.files import parquet_pyarrow

        return parquet_pyarrow
    message = "Parquet support requires the Python package duckdb, or pyarrow 21 or later"
    raise errors.error(errors.NOT_SUPPORTED, message, hint=install_hint("duckdb"))


def opened(path: str, name: str) -> tuple[ParquetFile, _Package]:
    """Open a file with a package that reads it exactly, if one is installed. ``name`` is for messages."""
    package = chosen_package()
    with converted_errors(package, name):
        file = package.opened(path)
        is_exact = not file.rounded
    if not is_exact:
        with suppress(ImportError):
            from kvql.files import parquet_pyarrow

            with converted_errors(parquet_pyarrow, name):
                return parquet_pyarrow.opened(path), parquet_pyarrow
    return file, package


@contextmanager
def converted_errors(package: _Package, path: str) -> Iterator[None]:
    """Convert the errors of the package."""
    try:
        yield
    except package.ERRORS as e:
        reason = str(e).partition("\n")[0]
        raise errors.error(errors.INVALID, f"{path}: {reason}") from None
