"""Find the columns of files that a name or a star refers to, among the sources of a query and the queries around it.

The client doesn't know the columns of tables, so an unqualified name that a file has is taken to mean its column.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Sequence
from typing import NamedTuple, TypeAlias

from kvql import ast
from kvql.language.names import VALUE, exact


class FileColumn(NamedTuple):
    source: Hashable
    name: str
    path: tuple[str, ...] = ()
    """The names that lead to a field inside a JSON column."""


Columns: TypeAlias = frozenset[FileColumn]


class TableColumn(NamedTuple):
    """A column of one of these tables, given by its name or its position. None stands for all columns."""

    tables: tuple[ast.Name, ...]
    name: str | int | None


class Output(NamedTuple):
    """A column of a source or a query, with the files' columns that it shows. ``name`` is None for a table's ``*``."""

    name: str | None
    columns: Columns = frozenset()
    origin: TableColumn | None = None
    """The table's column that it shows, provided that the table declares this column."""
    is_boolean: bool = False
    """Whether the statement itself shows that the values are booleans, as in ``n > 1``."""


class Relation(NamedTuple):
    alias: str
    outputs: Sequence[Output]
    has_pairs: bool = False
    """Whether the rows are the values of a namespace, so that ``value`` is a whole row."""
    table: ast.Name | None = None
    """The namespace, if the source is one. Its columns are not known."""
    mixed: Columns = frozenset()
    """The columns that may also have other types than in their file, because of a write or the query of a view."""
    rewritten: Columns = frozenset()
    """The columns all of whose cells have been replaced, so that the file says nothing about them."""


Scope: TypeAlias = tuple[Sequence[Relation], ...]
"""The sources of a query, followed by those of the queries around it."""


def by_position(outputs: Sequence[Output], count: int) -> Sequence[Output]:
    """Return a column for each position if the outputs are a table's ``*``. Return any others unchanged."""
    match outputs:
        case [Output(origin=TableColumn(tables, None))]:
            return [Output("", origin=TableColumn(tables, at)) for at in range(count)]
    return outputs


def united(left: Output, right: Output) -> Output:
    """Describe the column of a set operation."""
    origin = None
    if left.origin and right.origin and left.origin.name == right.origin.name:
        origin = TableColumn(left.origin.tables + right.origin.tables, left.origin.name)
    return Output(left.name, left.columns | right.columns, origin, left.is_boolean and right.is_boolean)


def columns_of(outputs: Iterable[Output]) -> Columns:
    return frozenset(column for output in outputs for column in output.columns)


def renamed_outputs(outputs: Sequence[Output], names: Sequence[ast.Name]) -> Sequence[Output]:
    pairs = zip(names, by_position(outputs, len(names)), strict=False)
    renamed = [output._replace(name=name.text.lower()) for name, output in pairs]
    return [*renamed, *outputs[len(names) :]]


def expanded_star(star: ast.Star, scope: Scope) -> list[Output]:
    qualifier = (star.qualifier or "").lower()
    relations = [one for one in scope[0] if qualifier in ("", one.alias) or (qualifier == VALUE and one.has_pairs)]
    excluded = {name.text.lower() for name in star.excluded}
    outputs = [output for one in relations for output in one.outputs if output.name not in excluded]
    if excluded:  # the remaining columns of a table are unknown
        outputs = [Output(None) if output.name is None else output for output in outputs]
    return outputs or [Output(None)]


def find_column(parts: Sequence[str], scope: Scope) -> Output:
    """Describe the column that a name refers to. Its origin has the tables that may declare it."""
    path = [exact(part) for part in parts]
    *qualifier, name = map(str.lower, path)
    columns = named_columns(path, scope)
    tables: list[ast.Name] = []
    for relations in scope:
        outputs = [output for one in relations if qualifier in ([], [one.alias]) for output in one.outputs]
        named = [output for output in outputs if output.name == name]
        if named and not tables:
            return named[0]._replace(columns=columns)
        if named:  # a table of an inner query comes first, if it has such a column
            break
        for output in outputs:
            if output.name is None and output.origin is None:
                return Output(name, columns, TableColumn((), name))
            if output.name is None and output.origin is not None:
                tables += output.origin.tables
        if qualifier and outputs:
            break
    return Output(name, columns, TableColumn(tuple(tables), name) if tables else None)


def named_columns(parts: Sequence[str], scope: Scope) -> Columns:
    """Return the files' columns that a name refers to. The innermost query that has the name decides."""
    path = [part.lower() for part in parts]
    for relations in scope:
        qualified = [relation for relation in relations if relation.alias == path[0]]
        is_qualified = bool(qualified) and len(path) > 1
        found: list[Output] = []
        for relation in qualified if is_qualified else relations:
            start = int(is_qualified)
            start += relation.has_pairs and path[start] == VALUE
            outputs = [output for output in relation.outputs if start == len(path) or output.name == path[start]]
            found += [_inside(output, parts[start + 1 :]) for output in outputs]
        if found or qualified:
            return columns_of(found if found or is_qualified else qualified[0].outputs)
    return frozenset()


def _inside(output: Output, path: Sequence[str]) -> Output:
    """Return the field at a path inside a column."""
    return Output(output.name, frozenset(one._replace(path=(*one.path, *path)) for one in output.columns))
