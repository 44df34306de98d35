"""Show the rows of tables at the prompt: by their primary keys and columns, not by the keys of their pairs."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

from kvql.language.names import KEY
from kvql.values.json_text import is_object
from kvql_shell.render import Row
from kvql_shell.render.brief import UNLIMITED, brief
from kvql_shell.render.changes import CHANGE, DELETE, NEW, NEW_VALUE, OLD_VALUE

ROW: Final = "row"
_NAMESPACE: Final = "namespace"
_DESCRIPTION: Final = ["kind", "name", "value"]
_KINDS: Final = {"field": "column", "pairs": "rows"}
_PLAN: Final = ["stage", "detail"]
_SOURCE: Final = re.compile(
    r"'[^']*'|\b(?P<pairs>every pair |all pairs )?(?P<word>of|from|into) namespace (?P<name>[\w.$-]+)"
)
"""Matches the words with which a plan names a namespace. It also matches quoted texts, so that they can be skipped."""
Naming: TypeAlias = Callable[[str], Sequence[str]]
"""Returns the columns that name a row of a table, and nothing for a namespace of documents. An empty name stands for
the table of the statement."""


class View(NamedTuple):
    """The names of the columns that people see, and the function that gives a row these columns."""

    names: Sequence[str]
    row: Callable[[Row], Row]


def title(columns: Sequence[str], key: str | None, *values: Any) -> str | None:
    """Return a text such as ``(id)=(7)`` for the first of ``values`` that has the columns, or else the key."""
    for value in values:
        cells = value.load() if columns and is_object(value) else {}
        if cells and all(name in cells for name in columns):
            shown = [brief(cells[name], UNLIMITED) for name in columns]
            return f"({', '.join(columns)})=({', '.join(shown)})"
    return key


def view_of(names: Sequence[str], sample: Sequence[Row], naming: Naming, *, is_whole: bool) -> View:
    """Return how to show a preview of changes, a plan, or the result of DESCRIBE. Other results stay as they are.

    ``is_whole`` means that ``sample`` has all rows.
    """
    if list(names) == _DESCRIPTION and any(row[0] == "field" for row in sample):
        return View(names, _described)
    if list(names[:2]) == _PLAN:
        return View(names, partial(_stage, naming))
    if list(names[:4]) == [CHANGE, KEY, OLD_VALUE, NEW_VALUE]:
        return _of_changes(names, sample, naming, is_whole=is_whole)
    return View(names, tuple)


def _described(row: Row) -> Row:
    kind, name, text = row
    if kind == "history":
        text = text.replace("the namespace", "the table")
    return _KINDS.get(kind, kind), name, text


def _stage(naming: Naming, row: Row) -> Row:
    def for_table(found: re.Match[str]) -> str:
        if not (found["name"] and naming(found["name"])):
            return found[0]
        rows = (found["pairs"] or "").replace("pair", "row")
        return f"{rows}{found['word']} table {found['name']}"

    stage, detail, *figures = row
    return stage, detail and _SOURCE.sub(for_table, detail), *figures


def _of_changes(names: Sequence[str], sample: Sequence[Row], naming: Naming, *, is_whole: bool) -> View:
    def columns_of(row: Row) -> Sequence[str]:
        return naming(row[names.index(_NAMESPACE)] if _NAMESPACE in names else "")

    def titled(row: Row) -> Row:
        change, key, old, new, *rest = row
        return change, title(columns_of(row), key, old, new), old, new, *rest

    are_rows = [bool(columns_of(row)) for row in sample if row[1] is not None]
    if not are_rows or not all(are_rows):
        return View(names, titled)
    shown = [{KEY: ROW, _NAMESPACE: "table"}.get(name, name) for name in names]
    kinds = {row[0] for row in sample}
    if (kinds == {DELETE} or kinds <= NEW) and (is_whole or _NAMESPACE not in names):
        # the columns of these rows are shown, and include the primary key
        return View([shown[0], *shown[2:]], lambda row: (row[0], *row[2:]))
    return View(shown, titled)
