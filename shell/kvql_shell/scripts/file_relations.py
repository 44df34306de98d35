"""Keep track of the names under which a session can read the columns of its target file.

These are the file's namespace and the views on it. A statement is noted before it runs, so it may still fail or be
rolled back. In doubt, a name or a type is therefore forgotten, which leaves it with the rules for documents.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvql import ast
from kvql.files.column_checks import relation_of
from kvql.files.column_flow import ColumnFlow, FileColumn, Relation
from kvql.files.used_columns import column_paths
from kvql.language.names import VALUE
from kvql.node import found


class Relations:
    def __init__(self, path: str, namespace: str, columns: Sequence[str]) -> None:
        self._namespace = namespace
        self._columns = {FileColumn(path, name) for name in columns}
        self._rewritten: set[FileColumn] = set()
        self._relations = {namespace: relation_of(path, namespace.lower(), columns, has_pairs=True)}

    def named(self, name: str) -> Relation | None:
        relation = self._relations.get(name)
        return relation and relation._replace(rewritten=relation.rewritten | self._rewritten)

    def update(self, statement: ast.Statement, flow: ColumnFlow) -> None:
        """Note the effects of a statement that is about to run."""
        match statement:
            case ast.CreateView(name) if statement.or_replace or name.text not in self._relations:
                has_pairs = self._selects_pairs(statement.select)
                view = Relation(name.text.lower(), flow.result, has_pairs, rewritten=frozenset(flow.mixed))
                self._relations[name.text] = view
            case ast.Alter(_, name) if name.text in self._relations:
                self._rewritten |= self._columns
            case ast.DropNamespace(name):
                self._relations.pop(name.text, None)
            case ast.Drop(_, names):
                for name in names:
                    self._relations.pop(name.text, None)
            case _ if isinstance(statement, ast.Write) and not isinstance(statement, ast.Delete):
                self._rewritten |= self._written_by(statement)

    def _selects_pairs(self, query: ast.Select) -> bool:
        """Return whether a query is like ``SELECT * FROM orders``, whose columns are ``key`` and ``value``."""
        source = self.named(query.source.namespace.text) if isinstance(query.source, ast.Source) else None
        stars = [item.expression for item in query.items if isinstance(item.expression, ast.Star)]
        return source is not None and source.has_pairs and any(star.qualifier is None for star in stars)

    def _written_by(self, statement: ast.Statement) -> set[FileColumn]:
        """Return the columns to which a write may give values of another type."""
        table = getattr(statement, "namespace", None)
        if isinstance(table, ast.Name) and table.text not in self._relations:
            return set()
        paths = column_paths(tuple(one.target for one in found(statement, ast.Assignment)))
        is_direct = table is None or table.text == self._namespace  # a view may have renamed the columns
        if isinstance(statement, ast.Update) and is_direct and [VALUE] not in paths:
            names = {name for path in paths for name in path}
            return {column for column in self._columns if column.name.lower() in names}
        return self._columns
