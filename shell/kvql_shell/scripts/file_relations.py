"""Keep track of the names under which a session can read the columns of its target file.

These are the file's namespace and the views on it. A statement is noted before it runs, so it may still fail or be
rolled back. A name therefore keeps its meaning until it is created again, and a column that may have been written
no longer counts as having only the file's type.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence, Set

from kvql import ast
from kvql.files.column_checks import relation_of
from kvql.files.column_flow import ColumnFlow
from kvql.files.column_scopes import FileColumn, Relation
from kvql.files.used_columns import column_paths
from kvql.language.names import KEY, VALUE
from kvql.node import Node, found


class Relations:
    def __init__(self, path: str, namespace: str, columns: Sequence[str], exists: Callable[[str], bool]) -> None:
        """``exists`` asks the store whether a name is taken."""
        self._exists = exists
        self._namespace = namespace
        self._columns = frozenset(FileColumn(path, name) for name in columns)
        self._mixed: set[FileColumn] = set()
        self._rewritten = {column for column in self._columns if column.name.lower() == KEY}  # keys are strings
        self._relations = {namespace: relation_of(path, namespace.lower(), columns, has_pairs=True)}

    def named(self, name: str) -> Relation | None:
        relation = self._relations.get(name)
        return relation and relation._replace(mixed=relation.mixed | self._mixed, rewritten=frozenset(self._rewritten))

    def forget_types(self) -> None:
        """Note that any column may now have values of another type."""
        self._mixed |= self._columns

    def update(self, statement: ast.Statement, flow: ColumnFlow) -> None:
        """Note the effects of a statement that is about to run."""
        for node in found(statement, Node):
            if isinstance(node, ast.Write) and not isinstance(node, ast.Delete):
                written = self._written_by(node)
                self._mixed |= written
                if isinstance(node, ast.Update) and node.where is None:
                    self._rewritten |= written
        match statement:
            case ast.CreateView(name) | ast.CreateNamespace(name) if self._takes_name(statement, name.text):
                self._relations.pop(name.text, None)
                if isinstance(statement, ast.CreateView):
                    has_pairs = self._selects_pairs(statement.select)
                    view = Relation(name.text.lower(), flow.result, has_pairs, mixed=frozenset(flow.mixed))
                    self._relations[name.text] = view
            case ast.Alter(_, name) if name.text in self._relations:
                self._rewritten |= self._columns

    def _takes_name(self, statement: ast.CreateView | ast.CreateNamespace, name: str) -> bool:
        """Return whether a CREATE can succeed, as far as its name is concerned."""
        replaces_view = isinstance(statement, ast.CreateView) and statement.or_replace and name != self._namespace
        return replaces_view or name not in self._relations or not self._exists(name)

    def _selects_pairs(self, query: ast.Select) -> bool:
        """Return whether a query is like ``SELECT * FROM orders``, whose columns are ``key`` and ``value``."""
        source = self.named(query.source.namespace.text) if isinstance(query.source, ast.Source) else None
        stars = [item.expression for item in query.items if isinstance(item.expression, ast.Star)]
        return source is not None and source.has_pairs and any(star.qualifier is None for star in stars)

    def _written_by(self, statement: Node) -> Set[FileColumn]:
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
