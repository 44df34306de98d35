"""Write a namespace with collections as a script. One query reads its pairs and then its members, from one snapshot."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, groupby
from typing import Any, Final

from kvql import ast
from kvql.files import members
from kvql.files.members import Row
from kvql.files.writers.script import fitting
from kvql.values import literal

_COLUMNS: Final = ", ".join([".".join(column.parts) for column in members.COLUMNS])


def query(namespace: ast.Name, where: ast.Expression | None) -> ast.Select:
    """Return the query. A pair has the columns of a member, with NULL for ``member`` and ``score``."""
    key, kind, _, _, value, expiry = members.COLUMNS
    null = ast.Literal(None)
    columns: list[ast.Expression] = [key, kind, null, null, value, expiry]
    items = tuple(map(ast.Item, columns))
    pairs = ast.Select(items, source=ast.Source(namespace), where=where)
    both = ast.Combined(pairs, (ast.SetStep("UNION", members.query(namespace), all=True),))
    return ast.Select((ast.Item(ast.Star()),), source=both)


def write(rows: Iterable[tuple[Any, ...]], pair: Callable[..., str], out: Callable[[str], object]) -> int:
    """Write the result of ``query``, and return the number of keys. ``pair`` makes the statement for a plain pair."""
    count = 0
    waiting: dict[str, list[Row]] = {}  # the collections that the condition has chosen, with their closing rows
    for (key, is_pair), own in groupby(map(Row._make, rows), lambda row: (row.key, row.member is None)):
        first = next(own)
        if not is_pair:
            if key in waiting:
                _write_collection(chain([first], own, waiting.pop(key)), out)  # noqa: B031 - it reads the rest
            continue
        count += 1
        if first.type in members.TYPES:
            waiting[key] = members.closing_rows(first)
        else:
            out(pair(key, first.value, first.expires_at))
    for closing in waiting.values():  # streams without entries
        _write_collection(iter(closing), out)
    return count


def _write_collection(rows: Iterator[Row], out: Callable[[str], object]) -> None:
    verb = "INSERT OR REPLACE"
    for batch in members.batches(rows):
        values = ",\n  ".join([f"({', '.join([fitting(cell, literal(cell)) for cell in row])})" for row in batch])
        out(f"{verb} MEMBERS ({_COLUMNS}) VALUES\n  {values};\n")
        verb = "INSERT"
