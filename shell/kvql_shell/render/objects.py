"""The formats ``json`` (an array of objects for each result) and ``jsonl`` (an object on each line).

Numbers keep all digits. NaN and the infinities are text, as in PostgreSQL. BYTES are hexadecimal text, and times are
text in ISO 8601.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Sequence
from itertools import count
from typing import Final

from kvql import ast, errors
from kvql.errors import Error
from kvql.values import as_json
from kvql_shell.render import Row, Write

_BATCH_ROWS: Final = 500
_text = json.JSONEncoder(ensure_ascii=False).encode


def write(columns: Sequence[str], rows: Iterable[Row], out: Write, *, lines: bool) -> None:
    """Write a whole result as JSON: an object on each line if ``lines`` is true, otherwise an array."""
    pattern = _pattern(columns)
    batch: list[str] = []
    begun = False
    for row in rows:
        batch.append(pattern % tuple(map(as_json, row)))
        if len(batch) >= _BATCH_ROWS:
            _flush(batch, out, lines, begun)
            begun = True
            batch.clear()
    if batch:
        _flush(batch, out, lines, begun)
        begun = True
    if not lines:
        out("\n]\n" if begun else "[]\n")


def write_part(columns: Sequence[str], rows: Iterable[Row], out: Write, *, lines: bool, begun: bool) -> None:
    """Write some rows of a result that arrives in parts. There must be at least one row.

    ``begun`` means that earlier parts were written. The caller must write the bracket that ends the JSON array.
    """
    pattern = _pattern(columns)
    _flush([pattern % tuple(map(as_json, row)) for row in rows], out, lines, begun)


def _pattern(columns: Sequence[str]) -> str:
    names: list[str] = []
    for name in columns:
        names.append(_free(name, {*names, *columns}) if name in names else name)
    return "{" + ", ".join(_text(name).replace("%", "%%") + ": %s" for name in names) + "}"


def _free(name: str, taken: Collection[str]) -> str:
    """Return a name for a column that no other column has: ``name_2``, ``name_3`` and so on.

    ``taken`` contains the names of the other columns.
    """
    return next(numbered for n in count(2) if (numbered := f"{name}_{n}") not in taken)


def refusal(statement: ast.Statement) -> Error | None:
    """Return an error if a statement returns two columns of the same name: a JSON object cannot have both.

    Return None otherwise. The columns of ``SELECT *`` are not known before the statement runs. Later, ``write`` adds a
    number to such names.
    """
    match statement:
        case ast.Select(items=items):
            pass
        case ast.Insert(returning=items) | ast.Update(returning=items) | ast.Delete(returning=items):
            pass
        case _:
            return None
    if len(items) < 2:
        return None
    from kvql.compiler.operands import column_name

    seen: set[str] = set()
    for item in items:
        name = column_name(item)
        if name in seen and not isinstance(item.expression, ast.Star):
            return errors.error(
                errors.DUPLICATE_COLUMN,
                f"column {name} specified more than once, but JSON needs different names",
                hint=f"add AS {_alias(item.expression, name, seen)} to it",
                span=item.span,
            )
        seen.add(name)
    return None


def _alias(node: ast.Expression, name: str, taken: Collection[str]) -> str:
    """Return a new name for a column that has the same name as an earlier one.

    For example, ``NEW.value`` becomes ``new_value``.
    """
    if isinstance(node, ast.Column):
        name = "_".join([*[part.lower() for part in node.parts[:-1]], node.parts[-1]])
    name = name if name.isidentifier() else "column"
    return _free(name, taken) if name in taken else name


def _flush(batch: list[str], out: Write, lines: bool, begun: bool) -> None:
    if lines:
        out("\n".join(batch) + "\n")
    else:
        out((",\n  " if begun else "[\n  ") + ",\n  ".join(batch))
