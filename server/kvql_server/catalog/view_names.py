"""Translate between the names in the query of a view and those that its tables and columns have today.

A column is identified by its number. The columns of a view have none, and never move, so their positions count.
"""

from __future__ import annotations

from binascii import a2b_base64
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import Field, View


class Sight(NamedTuple):
    """How a view sees one of its tables: the first ``width`` columns, some of them under earlier names."""

    width: int
    earlier: Mapping[int, str]

    def names(self, fields: Sequence[Field]) -> list[str]:
        """Return the names that the query has for the columns that it sees."""
        if not self.earlier:
            return [field.name for field in fields[: self.width]]
        taken = set(self.earlier.values())
        # an undo can bring back a column whose name the query uses for another one; no real name contains a tab
        return [
            self.earlier.get(number) or (f"\t{name}" if name in taken else name)
            for number, name in numbered(fields[: self.width]).items()
        ]

    def fields(self, fields: Sequence[Field]) -> tuple[Field, ...]:
        """Return the columns that the query sees, with its names for them."""
        if not self.earlier:
            return tuple(fields[: self.width])
        return tuple([replace(field, name=name) for field, name in zip(fields, self.names(fields), strict=False)])


def numbered(fields: Sequence[Field]) -> dict[int, str]:
    return {field.number or position: field.name for position, field in enumerate(fields, 1)}


def sights(view: View) -> dict[str, Sight]:
    """Return the sight of each table, by its present name."""
    return {
        name: Sight(width, {number: column for table, number, column in view.columns if table == at})
        for at, (name, width) in enumerate(zip(view.reads, view.widths, strict=True))
    }


def request_of(view: View) -> pb.Request:
    """Return the query with the present names of its tables. A renamed one has its earlier name as an alias."""
    request = pb.Request.FromString(a2b_base64(view.query))
    request.frozen_rules = not view.edition
    if not view.names:
        return request
    present = {old: new for old, new in zip(view.names, view.reads, strict=True) if old != new}
    for query in (request.select, *request.queries):
        parts: list[pb.SelectCommand | pb.Join] = [query, *query.joins]
        for part in parts:
            if part.namespace in present:
                part.alias = part.alias or part.namespace
                part.namespace = present[part.namespace]
        for source in query.sources:
            if source.kind in (pb.Source.NAMESPACE, pb.Source.HISTORY, pb.Source.MEMBERS) and source.name in present:
                source.alias = source.alias or source.name
                source.name = present[source.name]
    return request


def with_tables(view: View, reads: Sequence[str]) -> View:
    """Return a view whose tables have got these names."""
    written = view.names or view.reads
    return replace(view, reads=tuple(reads), names=() if written == tuple(reads) else written)


def with_columns(view: View, at: int, before: Mapping[int, str], after: Mapping[int, str]) -> View:
    """Return a view for other columns of the table at this position in ``reads``. Both mappings have names by numbers.

    The view keeps its last column, so it also sees those that have come back before that one."""
    written = dict(list(before.items())[: view.widths[at]])
    written |= {number: name for table, number, name in view.columns if table == at}
    columns = [one for one in view.columns if one[0] != at]
    columns += [(at, number, name) for number, name in written.items() if after.get(number, name) != name]
    last = max(written, default=0)
    widths = list(view.widths)
    widths[at] = sum(number <= last for number in after)
    return replace(view, columns=tuple(sorted(columns)), widths=tuple(widths))


def with_all_columns(view: View, tables: Sequence[Sequence[Field]]) -> View:
    """Record the names of all columns, for a dropped view that no RENAME will reach. ``tables`` are those it reads."""
    columns = [
        (at, number, name)
        for at, (sight, fields) in enumerate(zip(sights(view).values(), tables, strict=True))
        for number, name in zip(numbered(fields), sight.names(fields), strict=False)
    ]
    return replace(view, columns=tuple(columns))
