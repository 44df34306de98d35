"""Resolve a name in a definition to its column.

The rules are those of ``planning.names``, applied to a syntax tree and to the fields in the catalog.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from kvql.language.dialects import KVQL, Dialect
from kvql.language.full_names import means, own_name
from kvql.language.names import CLOCKS, KEY, RESERVED, VALUE, exact, is_metadata
from kvql.values import Type
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog.records import Field
from kvql_server.sql.ddl_printing.typed import TEXT, UNKNOWN


@dataclass(slots=True, eq=False)
class Source:
    """A table, subquery or function, with the types of the columns that ``*`` stands for."""

    name: str
    columns: dict[str, SqlType]
    has_pairs: bool = False
    is_open: bool = False
    """Whether other names can be its columns, too: it has documents, or its columns are not known."""
    is_narrowed: bool = False
    """Whether the table has got further columns since the view was created."""
    item: str = ""
    """For a function with one column: the name that PostgreSQL also accepts for this column."""
    used: set[str] = field(default_factory=set)
    """The columns that the definition has named so far, also with ``*``."""
    shown: str = ""
    """The name to print, if that differs from the one in the definition."""
    is_unique: bool = False
    """Whether nothing else has the ``shown`` name. Then it stands before each column."""
    present: dict[str, str] = field(default_factory=dict)
    """The present names of the columns that were renamed after the view was created."""

    @classmethod
    def of_table(cls, name: str, fields: Sequence[Field]) -> Source:
        if not fields:
            return cls(name, {KEY: TEXT, VALUE: UNKNOWN}, has_pairs=True, is_open=True)
        columns = {one.name: named(one.type, one.arguments) for one in fields}
        return cls(name, columns, has_pairs=True)

    def declared(self, part: str) -> str | None:
        """Return the column with this name, which may be written in another case."""
        name = exact(part)
        if name in self.columns:
            return name
        if self.item and name.lower() == self.item:
            return next(iter(self.columns))
        folded = part.lower() if self.is_open else name.lower()  # "Value" is a field of documents
        return next((one for one in self.columns if one.lower() == folded), None)

    def has_members(self, part: str) -> bool:
        """Return whether the column with this name can be JSON."""
        return self.columns.get(self.declared(part) or "", UNKNOWN).stored in (Type.JSON, Type.NULL)

    def reference(self, parts: Sequence[str], *, is_qualified: bool = False) -> Reference | None:
        """Return the meaning of a name in this source, or None if it is metadata or unknown."""
        first, path = parts[0], tuple(map(exact, parts[1:]))
        column = self.declared(first)
        if self.has_pairs and first.lower() == KEY and (is_metadata(parts) or column is None or path):
            return None
        is_value = self.has_pairs and first.lower() == VALUE and (self.is_open or column is None)
        if is_value and path and path[0].lower() not in RESERVED:
            return self.reference(parts[1:], is_qualified=is_qualified)
        if column is not None:
            return Reference(self, column, path, is_qualified)
        if self.is_open:
            return Reference(self, exact(first), path, is_qualified)
        if self.item:
            return Reference(self, next(iter(self.columns)), (exact(first), *path))
        return None


class Reference(NamedTuple):
    """A column, or the field at ``path`` inside it."""

    source: Source
    column: str
    path: tuple[str, ...] = ()
    is_qualified: bool = False

    @property
    def type(self) -> SqlType:
        return self.source.columns.get(self.column, UNKNOWN)


Merged = tuple[Reference, ...]
"""A column of a FROM clause. One of ``FULL JOIN … USING`` is the first of several that is not NULL."""


@dataclass(slots=True)
class Sources:
    """The sources of a FROM clause, or of a part of it. ``outer`` has those of the query around it."""

    members: list[Source] = field(default_factory=list)
    columns: list[tuple[str, Merged]] = field(default_factory=list)
    """The columns that ``*`` stands for."""
    merged: dict[str, Merged] = field(default_factory=dict)
    """The columns of USING, by their names in lower case."""
    outer: Sources | None = None
    shared: dict[tuple[str, str], Merged] = field(default_factory=dict)
    """The same by the names that ``USING (…) AS j`` gives them."""

    @classmethod
    def of(cls, source: Source, outer: Sources | None = None) -> Sources:
        return cls([source], [(name, (Reference(source, name),)) for name in source.columns], outer=outer)

    def levels(self) -> Iterator[Sources]:
        level: Sources | None = self
        while level is not None:
            yield level
            level = level.outer

    def source(self, name: str) -> Source | None:
        """Return the nearest source with this name."""
        for level in self.levels():
            found = [one for one in level.members if means(exact(name), one.name)]
            in_schemas = [one for one in level.members if own_name(one.name) == exact(name)]
            if not found and len(in_schemas) == 1:
                found = in_schemas
            # with one source of documents, a name in another case is its field
            if not found and (level.outer is not None or sum([one.is_open for one in level.members]) != 1):
                found = [one for one in level.members if one.name.lower() == name.lower()]
            if found:
                return found[0]
        return None

    def declares(self, part: str) -> bool:
        return any(one.declared(part) for one in self.members)

    def find(self, parts: Sequence[str], dialect: Dialect = KVQL) -> Merged:
        """Return the meaning of a name. It is empty for a keyword, for metadata, and for a whole row."""
        first = parts[0]
        for level in self.levels() if len(parts) == 2 else ():
            if (exact(first), exact(parts[1])) in level.shared:
                return level.shared[exact(first), exact(parts[1])]
        if (exactly := self._as_in_postgres(parts, dialect)) is not None:
            return exactly
        if len(parts) == 1 and first.lower() in CLOCKS and not any(one.declares(first) for one in self.levels()):
            return ()
        source = None if len(parts) == 1 or first.lower() in RESERVED else self.source(first)
        for level in self.levels():
            if source in level.members:
                break
            if len(parts) == 1 and first.lower() in level.merged:
                return level.merged[first.lower()]
            owners = [one for one in level.members if one.declared(first)]
            owners = owners or [one for one in level.members if one.has_pairs and first.lower() in RESERVED]
            if not owners and source is None and (len(parts) > 1 or not self._is_row(first)):
                owners = [one for one in level.members if one.is_open]
            if source is not None and owners and not owners[0].has_members(first):
                break
            if owners:
                return _alone(owners[0].reference(parts)) if len(owners) == 1 else ()
        if source is not None:
            return _alone(source.reference(parts[1:], is_qualified=True))
        items = [one for level in self.levels() for one in level.members if one.item]
        return _alone(items[0].reference(parts)) if items and not self._is_row(first) else ()

    def _as_in_postgres(self, parts: Sequence[str], dialect: Dialect) -> Merged | None:
        name = exact(parts[0])
        for level in self.levels():
            if len(parts) > 1 and dialect.prefers_sources:
                for source in [one for one in level.members if one.name == name]:
                    is_column = not source.is_open and source.declared(parts[1]) is not None
                    return _alone(source.reference(parts[1:], is_qualified=True)) if is_column else None
            elif len(parts) == 1 and dialect.prefers_exact_case:
                if any(one.is_open for one in level.members):
                    return None
                if found := [column for own, column in level.columns if own == name]:
                    return found[0]
        return None

    def _is_row(self, name: str) -> bool:
        source = self.source(name)
        return source is not None and not source.is_open

    def joined(self, right: Sources, kind: str, shared: Sequence[str]) -> Sources:
        """Return the sources of both sides of a join. ``shared`` are the columns of USING."""
        merged: list[tuple[str, Merged]] = []
        for name in shared:
            own, other = self.find([name]), right.find([name])
            for one in (*own, *other):
                one.source.used.add(one.column)
            merged.append((name, {"RIGHT": other, "FULL": own + other}.get(kind, own)))
        by_name = {name.lower(): column for name, column in merged}
        others = [one for one in (*self.columns, *right.columns) if one[0].lower() not in by_name]
        members = [*self.members, *right.members]
        return Sources(
            members, [*merged, *others], self.merged | right.merged | by_name, shared=self.shared | right.shared
        )


def _alone(reference: Reference | None) -> Merged:
    return () if reference is None else (reference,)
