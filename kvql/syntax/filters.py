"""Add a row filter to every table that a query reads, as row-level security does.

Replacing a table with a filtered subquery would hide its metadata (``key.version``) and its primary key (which GROUP BY
relies on). So each table stays where it is, and its filter goes wherever it has the same effect:

- into WHERE, if no outer join can fill the table's columns with NULL;
- into the ON clause of the LEFT or RIGHT JOIN that can;
- otherwise (FULL JOIN, USING and NATURAL), into an extra inner join with a single row, which ``*`` then excludes::

      a LEFT JOIN (b JOIN (SELECT 1 AS _filter1) AS _filter1 ON b.tenant = 7) USING (id)
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

from kvql import ast
from kvql.language.names import CLOCKS, part
from kvql.node import Node, changed, replaced
from kvql.syntax.tables import Replacer, Scope, reads_namespace_in_use, shortened

_N = TypeVar("_N", bound=Node)
_Filters = list[ast.Expression]


def filter_tables(tree: _N, function: Callable[[ast.Source], ast.Expression | None], *, namespace: str = "main") -> _N:
    """Return a copy of the tree that only reads the rows that match a condition, from each table, view or namespace.

    The function receives a ``Source`` and returns the condition for it, or None to read all of its rows. Write the
    condition's columns without a table name. KVQL adds the table's name or alias, except inside a subquery.

    The function is called for the same tables as in ``replace_tables``, so the targets of writes and short forms such
    as GET aren't filtered.
    """
    made: _N = _Filterer(function, namespace).part(tree, Scope())
    return made


class _Filterer(Replacer):
    """Reuses the traversal of ``replace_tables``, which knows the names that WITH defines, but keeps every table."""

    def __init__(self, function: Callable[[ast.Source], ast.Expression | None], namespace: str) -> None:
        super().__init__(lambda table: table, namespace)
        self._condition_of = function

    def _statement(self, node: ast.Select | ast.RowWrite, scope: Scope) -> Any:
        statement = super()._statement(node, scope)  # subqueries first, so that no filter is itself filtered
        if isinstance(node, ast.Insert):
            return statement
        if node.source is None:
            if isinstance(node, ast.Select) and not scope.has_row and reads_namespace_in_use(node):
                return changed(statement, where=_all_of([self._condition(self._in_use), statement.where]))
            return statement
        if node.with_ is not None:
            scope = scope.with_names(*[query.name for query in node.with_.queries])
        clause = _FromClause(self._condition, scope)
        source, filters = clause.filtered(statement.source)
        if isinstance(node, ast.Merge):  # which has no WHERE
            statement = changed(statement, source=clause.joined_with(source, filters))
        else:
            statement = changed(statement, source=source, where=_all_of([*filters, statement.where]))
        if isinstance(node, ast.Select):  # RETURNING * only has the columns of the target
            statement = changed(statement, items=tuple(map(clause.without_extra_columns, statement.items)))
        return statement

    def _condition(self, table: ast.Source) -> ast.Expression | None:
        condition = self._condition_of(table)
        if not isinstance(condition, ast.Expression | None):
            message = f"the function must return an expression or None, not {type(condition).__name__}"
            raise TypeError(f"{message}; write kvql.parse_expression(text)")
        return condition


class _FromClause:
    """Places the filters for the tables of one FROM clause."""

    def __init__(self, condition_of: Callable[[ast.Source], ast.Expression | None], scope: Scope) -> None:
        self._condition_of = condition_of
        self._scope = scope
        self._extra_columns: list[ast.Name] = []

    def filtered(self, source: Any) -> tuple[Any, _Filters]:
        """Return the source with the filters that belong inside it, and the filters that the caller must apply."""
        match source:
            case ast.Source(joins=(_, *_)):
                joined, filters = self._joined(source.in_full())
                return shortened(joined, source), filters
            case ast.Source() if source.history or source.members or not self._scope.hides(source.namespace):
                condition = self._condition_of(source)
                return source, [] if condition is None else [_qualified(condition, source)]
            case ast.Sampled():
                return source, self.filtered(source.table)[1]
            case ast.Joined():
                return self._joined(source)
        return source, []

    def _joined(self, node: ast.Joined) -> tuple[ast.Joined, _Filters]:
        first, left_filters = self.filtered(node.first)
        steps = []
        for step in node.steps:
            right, right_filters = self.filtered(step.source)
            condition = step.condition
            # A table that the join can fill with NULLs must be filtered before or in the join, never after it.
            if step.kind == "LEFT" and condition is not None:
                condition = _all_of([*right_filters, condition])
                right_filters = []
            elif step.kind in ("LEFT", "FULL"):
                right = self.joined_with(right, right_filters)
                right_filters = []
            if step.kind == "RIGHT" and condition is not None:
                condition = _all_of([*left_filters, condition])
                left_filters = []
            elif step.kind in ("RIGHT", "FULL") and left_filters:
                steps.append(self._extra_join(left_filters))
                left_filters = []
            steps.append(changed(step, source=right, condition=condition))
            left_filters = [*left_filters, *right_filters]
        return changed(node, first=first, steps=tuple(steps)), left_filters

    def joined_with(self, source: ast.FromItem, filters: _Filters) -> ast.FromItem:
        """Return a source that applies these filters itself."""
        if not filters:
            return source
        as_of = getattr(source, "as_of", None)
        inner = source if as_of is None else changed(source, as_of=None)
        return ast.Joined(inner, (self._extra_join(filters),), as_of)

    def _extra_join(self, filters: _Filters) -> ast.JoinStep:
        name = ast.Name(f"_filter{len(self._extra_columns) + 1}")
        self._extra_columns.append(name)
        one_row = ast.Derived(ast.Select((ast.Item(ast.Literal(1), name),)), name)
        return ast.JoinStep("INNER", one_row, _all_of(filters))

    def without_extra_columns(self, item: ast.Item) -> ast.Item:
        star = item.expression
        if not self._extra_columns or not isinstance(star, ast.Star) or star.qualifier is not None:
            return item
        return item.replace(expression=star.replace(excluded=(*star.excluded, *self._extra_columns)))


def _qualified(condition: ast.Expression, table: ast.Source) -> Any:
    """Put the table's alias or name before each column of a condition, except for those in subqueries."""
    names = [table.alias.text] if table.alias else table.namespace.text.split(".")
    qualifier = [part(str(name)) for name in names]

    def qualify(node: Any) -> Any:
        if isinstance(node, ast.Select) or (len(node.parts) == 1 and node.parts[0].lower() in CLOCKS):
            return node
        return ast.Column((*qualifier, *node.parts))

    kinds: Any = ast.Column | ast.Select
    return replaced(condition, kinds, qualify)


def _all_of(conditions: list[Any]) -> ast.Expression | None:
    """Combine conditions with AND, ignoring None. The filters come first, so they are evaluated first."""
    terms: list[ast.Expression] = []
    for condition in filter(None, conditions):
        terms += condition.terms if isinstance(condition, ast.And) else [condition]
    if len(terms) < 2:
        return terms[0] if terms else None
    return ast.And(tuple(terms))
