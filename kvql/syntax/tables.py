"""Find and replace the namespaces that the queries of a statement read.

Three things make this more than a search for ``Source``: a name can belong to WITH, a plain join has a short form, and
a SELECT without FROM can read the namespace in use.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple, TypeVar

from kvql import ast
from kvql.compiler import reads
from kvql.compiler.parameters import Parameters
from kvql.language.full_names import BesideWith
from kvql.language.functions import Kind, is_of
from kvql.language.names import CLOCKS
from kvql.node import Node, changed, found, replaced

_N = TypeVar("_N", bound=Node)
_ONE: Final = ast.Literal(1)
_WITH_QUERIES: Final = (ast.Select, ast.Insert, ast.Update, ast.Delete, ast.Merge)
_WITH_ROWS: Final = (ast.OnConflict, ast.PurgeRows, ast.Restore, ast.Watch)
"""Other nodes whose expressions are computed for each row."""


def replace_tables(tree: _N, function: Callable[[ast.Source], ast.FromItem], *, namespace: str = "main") -> _N:
    """Return a copy of the tree, using ``function`` to replace each table, view or namespace that a query reads.

    The function receives a ``Source`` without joins. It returns either that source or anything else that can follow
    FROM. It is also called for subqueries, and for the current ``namespace`` if a SELECT has no FROM clause. It isn't
    called for names defined by WITH, for the targets of writes, or for short forms such as GET.
    """
    made: _N = Replacer(function, namespace).part(tree, Scope())
    return made


class Scope(NamedTuple):
    named: frozenset[str] = frozenset()
    """The names of WITH, in lower case."""
    has_row: bool = False
    """Whether there is an outer row, which a subquery without FROM uses."""
    is_nested: bool = False
    """Whether this is inside another query or write."""
    in_conflict_clause: bool = False
    """Whether the nearest outer row is that of ON CONFLICT."""

    def hides(self, table: ast.Name) -> bool:
        return table.text.lower() in self.named and not isinstance(table.text, BesideWith)

    def with_names(self, *names: ast.Name) -> Scope:
        return self._replace(named=self.named.union(name.text.lower() for name in names))


class Replacer:
    """Rebuilds a tree, calling a function for each table that a query reads."""

    def __init__(self, function: Callable[[ast.Source], ast.FromItem], namespace: str) -> None:
        self._function = function
        self._in_use = ast.Source(ast.Name(namespace))

    def part(self, part: Any, scope: Scope) -> Any:
        if type(part) is tuple:
            return tuple([self.part(one, scope) for one in part])
        if not isinstance(part, Node):
            return part
        if isinstance(part, _WITH_QUERIES):
            return self._statement(part, scope)
        if isinstance(part, ast.OnConflict):
            scope = scope._replace(in_conflict_clause=True)
        return self._fields(part, scope._replace(has_row=scope.has_row or isinstance(part, _WITH_ROWS)))

    def _fields(self, node: Node, scope: Scope, **done: Any) -> Any:
        """Return a node with the fields in ``done``, and with the tables in its other fields replaced."""
        others = {name: self.part(getattr(node, name), scope) for name in node._fields if name not in done}
        return changed(node, **others, **done)

    def _statement(self, node: ast.Select | ast.RowWrite, scope: Scope) -> Any:
        reads_in_use = isinstance(node, ast.Select) and reads_namespace_in_use(node, scope)
        is_nested = scope.is_nested or not _is_simple_insert_select(node)
        with_, scope = self._with(node.with_, scope._replace(is_nested=is_nested))
        with_row = scope._replace(has_row=True, in_conflict_clause=False)
        done: dict[str, Any] = {"with_": with_}
        if isinstance(node, ast.Insert):
            return self._fields(node, scope, returning=self.part(node.returning, with_row), **done)
        if node.source is not None:
            follows_target = isinstance(node, ast.Update | ast.Delete)
            done["source"] = self._source(node.source, scope, None, is_first=not follows_target)
        elif reads_in_use:
            source = self._call(self._in_use)
            done["source"] = None if source == self._in_use else source
        elif isinstance(node, ast.Select):
            return self._fields(node, scope._replace(in_conflict_clause=False), **done)
        if isinstance(node, ast.Select):  # these clauses are computed before the query has any row
            done["limit"] = self.part(node.limit, scope)
            done["offset"] = self.part(node.offset, scope)
        return self._fields(node, with_row, **done)

    def _with(self, clause: ast.With | None, scope: Scope) -> tuple[ast.With | None, Scope]:
        """Return the new clause, and the scope after it."""
        if clause is None:
            return None, scope
        if clause.recursive:
            scope = scope.with_names(*[query.name for query in clause.queries])
        queries = []
        for query in clause.queries:
            queries.append(self._fields(query, scope))
            scope = scope.with_names(query.name)
        return changed(clause, queries=tuple(queries)), scope

    def _source(self, node: Any, scope: Scope, as_of: ast.AsOf | None, *, is_first: bool = True) -> Any:
        """Replace the tables after FROM. ``as_of`` is the clause of the join of which the node is a part, and
        ``is_first`` says that no other source precedes the node."""
        if isinstance(node, ast.Source) and node.joins:
            return shortened(self._joined(node.in_full(), scope, as_of), node)
        if isinstance(node, ast.Source):
            return self._table(node, scope, as_of)
        if isinstance(node, ast.Joined):
            return self._joined(node, scope, as_of, is_first=is_first)
        if isinstance(node, ast.Sampled):
            return self._fields(node, scope, table=self._source(node.table, scope, as_of))
        is_lateral = isinstance(node, ast.TableFunction) or (isinstance(node, ast.Derived) and node.lateral)
        sees_row = is_lateral and not is_first
        return self._fields(node, scope._replace(has_row=scope.has_row or sees_row))

    def _table(self, node: ast.Source, scope: Scope, as_of: ast.AsOf | None) -> ast.FromItem:
        if not (node.history or node.members) and scope.hides(node.namespace):
            return node
        if as_of is None:
            return self._call(node)
        made = self._call(changed(node, as_of=as_of))
        return made.replace(as_of=None) if isinstance(made, ast.Source) else made

    def _joined(self, node: ast.Joined, scope: Scope, outer: ast.AsOf | None, *, is_first: bool = True) -> ast.Joined:
        as_of = node.as_of or outer
        first = self._source(node.first, scope, as_of, is_first=is_first)
        with_row = scope._replace(has_row=True, in_conflict_clause=False)
        steps = [
            self._fields(step, with_row, source=self._source(step.source, scope, as_of, is_first=False))
            for step in node.steps
        ]
        made = node.replace(first=first, steps=steps)
        return made if _has_table(made, scope) or not _has_table(node, scope) else made.replace(as_of=None)

    def _call(self, table: ast.Source) -> ast.FromItem:
        made = self._function(table)
        if not isinstance(made, ast.FromItem):
            hint = (
                "use kvql.ast.Derived(query, alias)" if type(made) is ast.Select else "return its argument to keep it"
            )
            raise TypeError(f"the function must return a FROM clause source, not {type(made).__name__}; {hint}")
        return made


def shortened(node: ast.Joined, before: ast.Source) -> ast.Source | ast.Joined:
    """Return the short form of joins that were plain, as the parser would make it, unless a source does not fit it."""
    sources = [node.first, *[step.source for step in node.steps]]
    plain = [one for one in sources if isinstance(one, ast.Source) and not (one.history or one.joins or one.as_of)]
    if len(plain) < len(sources) or any(one.members for one in plain):
        return node
    joins = [
        join.replace(namespace=source.namespace, alias=source.alias, condition=step.condition)
        for join, step, source in zip(before.joins, node.steps, plain[1:], strict=True)
    ]
    return before.replace(namespace=plain[0].namespace, alias=plain[0].alias, joins=joins)


def _has_table(node: ast.FromItem, scope: Scope) -> bool:
    """Return whether a part of a join is a namespace, without which the join may not have AS OF."""
    if isinstance(node, ast.Joined):
        return any(_has_table(one, scope) for one in (node.first, *[step.source for step in node.steps]))
    if isinstance(node, ast.Sampled):
        return _has_table(node.table, scope)
    return isinstance(node, ast.Source) and (node.members or not scope.hides(node.namespace))


def reads_namespace_in_use(query: ast.Select, scope: Scope) -> bool:
    """Return whether a SELECT has no FROM clause and reads the current namespace. These are the planner's rules."""
    if query.source is not None or (scope.has_row and not scope.in_conflict_clause):
        return False
    # its subqueries and the values of its parameters do not matter
    trivial = ast.Select((ast.Item(_ONE),))
    clauses = {name: replaced(getattr(query, name), ast.Select, lambda _: trivial) for name in query._fields}
    alone = replaced(changed(query, **clauses | {"with_": None}), ast.Param, lambda _: _ONE)
    if scope.has_row and found(alone, ast.Column):
        return False
    is_whole_statement = not scope.is_nested and len(found(query, ast.Select)) == 1
    if not is_whole_statement and not _needs_rows(alone):  # as in INSERT … SELECT 1 WHERE NOT EXISTS (…)
        return False
    return reads.select(alone, Parameters.of(None)).from_session


def _is_simple_insert_select(node: Node) -> bool:
    """Return whether this is INSERT … SELECT without other queries. Its SELECT is planned like a whole statement."""
    if not isinstance(node, ast.Insert) or node.select is None or node.with_ is not None:
        return False
    return len(found(node, ast.Select)) == 1


def _needs_rows(query: ast.Select) -> bool:
    """Return whether a query has a column, a star or an aggregate."""
    constants = CLOCKS | {item.alias.text.lower() for item in query.items if item.alias and not found(item, ast.Column)}
    return (
        any(len(column.parts) > 1 or column.parts[0].lower() not in constants for column in found(query, ast.Column))
        or any(is_of(call.name, Kind.AGGREGATE) for call in found(query, ast.Call))
        or bool(found(query, ast.Star))
    )
