"""Insert a filter's condition into a statement without name capture.

The condition is written for one table, without knowing the statement around it. Its names must keep their meaning
there, whatever aliases the statement uses. For ``FROM lines AS p``::

    EXISTS (SELECT 1 FROM orders AS p WHERE p.id = lines.order_id)
    EXISTS (SELECT 1 FROM orders AS _filter1 WHERE _filter1.id = p.order_id)
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import count
from typing import Any, TypeAlias

from kvql import ast
from kvql.language.full_names import own_name, schema_of
from kvql.language.names import CLOCKS, KEY, RESERVED, VALUE, exact, part
from kvql.node import Node, changed, found, replaced

Path: TypeAlias = tuple[str, ...]
_Aliased: TypeAlias = ast.Source | ast.Join | ast.Derived | ast.TableFunction | ast.File


def unused_names(*trees: Any) -> Iterator[ast.Name]:
    """Yield ``_filter1``, ``_filter2`` and so on, except for the names that occur in the trees."""
    taken = {name.text.lower() for name in found(trees, ast.Name)}
    for number in count(1):
        if f"_filter{number}" not in taken:
            yield ast.Name(f"_filter{number}")


def folded(parts: Path) -> Path:
    """Return the parts of a column name in lower case and without quotes, for comparing them."""
    return tuple(exact(one).lower() for one in parts)


def spellings(table: ast.Name) -> list[Path]:
    """Return the qualifiers that can refer to a table that has no alias, longest first."""
    name = table.text.lower()
    return [(schema_of(name), own_name(name)), (own_name(name),)]


def for_table(condition: ast.Expression, table: ast.Source) -> ast.Expression:
    """Make a condition refer to this occurrence of its table."""
    names = [table.alias.text] if table.alias else table.namespace.text.split(".")
    qualifier = tuple(part(str(name)) for name in names)

    def qualify(node: Any) -> Any:
        if isinstance(node, ast.Select):
            return _correlated(node, table, qualifier)
        if len(node.parts) == 1 and node.parts[0].lower() in CLOCKS:
            return node
        return ast.Column((*qualifier, *node.parts))

    kinds: Any = ast.Column | ast.Select
    qualified: ast.Expression = replaced(condition, kinds, qualify)
    return qualified


def for_query_without_from(condition: ast.Expression, query: ast.Select) -> ast.Expression:
    """Keep the query's result columns from hiding the fields in a condition, as ``SELECT 7 AS tenant`` would."""
    aliases = {item.alias.text.lower() for item in query.items if item.alias} - RESERVED

    def qualify(node: Any) -> Any:
        if isinstance(node, ast.Column) and folded(node.parts)[0] in aliases:
            return ast.Column((KEY, VALUE, *node.parts))
        return node

    kinds: Any = ast.Column | ast.Select
    qualified: ast.Expression = replaced(condition, kinds, qualify)
    return qualified


def _correlated(subquery: ast.Select, table: ast.Source, qualifier: Path) -> Any:
    """Make a subquery of the condition use ``qualifier`` wherever it refers to the filtered table by name."""
    qualifiers = dict.fromkeys(spellings(table.namespace), qualifier)
    new_names = unused_names(subquery, table)
    if _Renamer((), new_names).rename(subquery, qualifiers) == subquery:
        return subquery  # no column gets a new qualifier, so the sources can keep their names
    return _Renamer(qualifier, new_names).rename(subquery, qualifiers)


class _Renamer:
    """Replaces the qualifiers of columns, and renames any source that would hide the new qualifier."""

    def __init__(self, qualifier: Path, new_names: Iterator[ast.Name]) -> None:
        self._qualifier = folded(qualifier)
        self._new_names = new_names
        self._aliases: dict[int, ast.Name] = {}
        """The new aliases, by the ``id`` of their sources."""

    def rename(self, node: Any, qualifiers: Mapping[Path, Path]) -> Any:
        """Return a copy of the node. ``qualifiers`` maps each old qualifier that is in scope to its replacement."""
        if type(node) is tuple:
            return tuple(self.rename(one, qualifiers) for one in node)
        if not isinstance(node, Node):
            return node
        if isinstance(node, ast.Column):
            return ast.Column(_requalified(node.parts, qualifiers))
        if isinstance(node, ast.Star) and node.qualifier is not None:
            parts = _requalified((*node.qualifier.split("."), "*"), qualifiers)
            return changed(node, qualifier=".".join(parts[:-1]))
        if isinstance(node, ast.Select):
            qualifiers = self._enter(node, qualifiers)
        fields = {name: self.rename(getattr(node, name), qualifiers) for name in node._fields}
        if id(node) in self._aliases:
            fields["alias"] = self._aliases[id(node)]
        return changed(node, **fields)

    def _enter(self, query: ast.Select, outer: Mapping[Path, Path]) -> Mapping[Path, Path]:
        """Return the replacements inside a query, whose own sources hide the outer ones."""
        qualifiers = dict(outer)
        for source in _sources(query.source):
            names = _qualifiers_of(source)
            for name in names:
                qualifiers.pop(name, None)
            if self._qualifier in names:
                alias = next(self._new_names)
                self._aliases[id(source)] = alias
                qualifiers.update(dict.fromkeys(names, (alias.text,)))
        return qualifiers


def _requalified(parts: Path, qualifiers: Mapping[Path, Path]) -> Path:
    for length in (2, 1):
        if len(parts) > length and (new := qualifiers.get(folded(parts[:length]))):
            return (*new, *parts[length:])
    return parts


def _sources(node: Any) -> Iterator[_Aliased]:
    """Yield the sources of one FROM clause, without entering its subqueries."""
    match node:
        case ast.Source():
            yield node
            yield from node.joins
        case ast.Sampled():
            yield from _sources(node.table)
        case ast.Joined():
            yield from _sources(node.first)
            for step in node.steps:
                yield from _sources(step.source)
        case ast.Derived() | ast.TableFunction() | ast.File():
            yield node


def _qualifiers_of(source: _Aliased) -> list[Path]:
    if source.alias is not None:
        return [(source.alias.text.lower(),)]
    if isinstance(source, ast.Source | ast.Join):
        return spellings(source.namespace)
    return []
