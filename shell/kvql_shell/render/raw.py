"""The format ``raw``: one value of each row, without quotes or escapes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final, TextIO

from kvql import ast
from kvql.errors import Error
from kvql.files.writers import Row, bare
from kvql.values import display

_NAME: Final = "the raw format"


def refusal(statement: ast.Statement) -> Error | None:
    """Return an error if RETURNING lists columns that the format cannot show. After the write, it would be too late."""
    items: Sequence[ast.Item] = getattr(statement, "returning", ())
    if len(items) < 2:
        return None
    from kvql.compiler.operands import column_name

    return bare.refusal(list(map(column_name, items)), _NAME)


def write(columns: Sequence[str], rows: Iterable[Row], out: TextIO) -> None:
    if (error := bare.refusal(columns, _NAME)) is not None:
        error.hint = f"the statement has already run; {error.hint}"
        raise error
    write_values((row[-1] for row in rows), out)


def write_values(values: Iterable[Any], out: TextIO) -> None:
    """Write each value and a line end. Bytes get none, because it would damage a file such as a picture."""
    binary = getattr(out, "buffer", None)  # the stream for a terminal has none
    for value in values:
        if type(value) is bytes and binary is not None:
            out.flush()
            binary.write(value)
        else:
            out.write("\n" if value is None else display(value) + "\n")
