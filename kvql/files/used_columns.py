"""Find the columns of a file that a statement uses. Only the server resolves names, so this may find too many."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from kvql import ast
from kvql.compiler.sources import parts_of
from kvql.language.names import VALUE, exact
from kvql.node import found

STRING_FUNCTIONS: Final = frozenset({
    "btrim", "left", "ltrim", "regexp_extract", "regexp_replace", "replace", "right", "rtrim", "split_part", "substr",
    "substring", "translate", "trim",
})  # fmt: skip
"""Functions for cleaning strings, all of which raise an error if their first argument is a number."""


def column_paths(node: Any) -> list[list[str]]:
    """Return the parts of all names of columns in a syntax tree, in lower case."""
    paths = [[exact(part).lower() for part in column.parts] for column in found(node, ast.Column)]
    stars = [star for star in found(node, ast.Star) if star.qualifier]
    return paths + [[exact(part).lower() for part in (star.qualifier or "", *star.path)] for star in stars]


def readable_columns(
    statement: ast.Statement, node: ast.File, alias: ast.Name | None, columns: Sequence[str]
) -> Sequence[int]:
    """Return the indexes of the columns of a file that a statement may read."""
    if isinstance(statement, ast.CheckAccess):
        return ()
    own = alias and alias.text.lower()
    paths = column_paths(statement)
    steps = found(statement, ast.JoinStep)
    has_star = any(
        type(item.expression) is ast.Star and item.expression.qualifier is None
        for query in found(statement, ast.Select)
        if any(part.file is node for part in parts_of(query.source))
        for item in query.items
    )
    if has_star or node.columns or [own] in paths or any(step.natural for step in steps):
        return range(len(columns))
    words = _words(paths, steps)
    return [at for at, column in enumerate(columns) if column.lower() in words]


def used_columns(statement: ast.Statement, node: ast.File, alias: ast.Name | None, columns: Sequence[str]) -> set[str]:
    """Return the columns to report notices about. Unlike ``readable_columns``, ignore the names of other sources."""
    queries = [one for one in found(statement, ast.Select) if any(part.file is node for part in parts_of(one.source))]
    scope = queries[0] if queries else statement
    if queries and not node.columns and _is_narrowed_outside(statement, queries[0]):
        named = _words(column_paths(statement), found(statement, ast.JoinStep))
        return {column for column in columns if column.lower() in named}
    own = alias and alias.text.lower()
    paths = column_paths(scope)
    steps = found(scope, ast.JoinStep)
    if node.columns or [own] in paths or any(step.natural for step in steps):
        return set(columns)
    words = {name.text.lower() for step in steps for name in step.using}
    for path in paths:
        parts = path[1:] if path[0] == own else path
        words.update([path[0], parts[0], ".".join(parts)])
    for item in queries[0].items if queries else ():
        if type(star := item.expression) is ast.Star and star.qualifier is None:
            words.update({column.lower() for column in columns} - {name.text.lower() for name in star.excluded})
    return {column for column in columns if column.lower() in words}


def _is_narrowed_outside(statement: ast.Statement, query: ast.Select) -> bool:
    """Return whether a subquery passes on ``*``, and the rest of the statement picks columns from it by name."""
    stars = [item for item in found(statement, ast.Item) if type(item.expression) is ast.Star]
    if len(stars) != 1 or not any(item is stars[0] for item in query.items) or query.distinct:
        return False
    if any(step.natural for step in found(statement, ast.JoinStep)):
        return False
    names = [one.alias for one in found(statement, ast.Derived) if one.select is query and not one.columns]
    names += [one.name for one in found(statement, ast.NamedQuery) if one.select is query and not one.columns]
    reads_whole_rows = any(name and [name.text.lower()] in column_paths(statement) for name in names)
    return bool(names) and not reads_whole_rows


def string_columns(statement: ast.Statement, stem: str) -> frozenset[str]:
    """Return the lower-case names of the columns that a statement only passes to string functions.

    ``replace(price, '$', '')`` needs the cell as it is written. ``stem`` is the file's default alias.
    """
    calls = [call for call in found(statement, ast.Call) if call.name in STRING_FUNCTIONS and call.arguments]
    arguments = tuple(call.arguments[0] for call in calls if isinstance(call.arguments[0], ast.Column))
    if not arguments:
        return frozenset()
    paths = column_paths(statement)
    steps = found(statement, ast.JoinStep)
    files = found(statement, ast.File)
    reads_unnamed_columns = (
        any(type(item.expression) is ast.Star for item in found(statement, ast.Item))
        or any(file.columns or [(file.alias.text if file.alias else stem).lower()] in paths for file in files)
        or any(step.natural for step in steps)
    )
    if reads_unnamed_columns:
        return frozenset()
    as_strings = Counter(map(tuple, column_paths(arguments)))
    other_uses = Counter(map(tuple, paths)) - as_strings
    return frozenset({path[-1] for path in as_strings} - _words(list(other_uses), steps))


def used_fields(statement: ast.Statement, columns: Sequence[str]) -> set[str]:
    """Return the columns that a statement may read if a file's rows are the values of a namespace."""
    paths = column_paths(statement)
    steps = found(statement, ast.JoinStep)
    has_star = any(type(item.expression) is ast.Star for item in found(statement, ast.Item))
    reads_values = isinstance(statement, ast.Get | ast.ShowData | ast.Describe | ast.Export) and not paths
    if has_star or reads_values or any(path[-1] == VALUE for path in paths) or any(step.natural for step in steps):
        return set(columns)
    words = _words(paths, steps)
    return {column for column in columns if column.lower() in words}


def _words(paths: Sequence[Sequence[str]], steps: Sequence[ast.JoinStep]) -> set[str]:
    """Return everything in these names and joins that may be the name of a column, in lower case."""
    words = {"array", *[word for path in paths for word in path]}
    words.update([name.text.lower() for step in steps for name in step.using])
    words.update([".".join(path[-2:]) for path in paths])
    return words
