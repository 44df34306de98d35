"""Map an error from the server to a position in the statement's text, so that the client can mark the mistake.

The server does not have the text of the statement. Its error only contains numbers, which mean for example "the fifth
step of the expressions".
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any

from kvql import ast
from kvql.compiler.expressions import step_spans
from kvql.compiler.rewrites import grouping_sets, without_named_windows
from kvql.compiler.sources import From, as_of_in, parts_of
from kvql.compiler.writes import assigned_value, with_query
from kvql.language.dialects import KVQL, Dialect
from kvql.node import found
from kvql.span import Span
from kvql.v1 import kvql_pb2 as pb


def span_of(
    statement: ast.Statement, item: int, part: int, subject: str | None = None, dialect: Dialect = KVQL
) -> Span | None:
    """Return the position in the text that an error of the server is about, or None if it is unknown.

    ``part`` says what is wrong, such as a key or a step of an expression. ``item`` says which one, counted from 1. A
    namespace inside a subquery has no number, and is found by its name, which is the error's ``subject``.
    """
    if isinstance(statement, ast.Explain | ast.DryRun) or (type(statement) is ast.CheckAccess and part != pb.PART_NAME):
        statement = statement.statement
    if isinstance(statement, ast.Export) and statement.query is not None:
        statement = statement.query
    node: object = None
    match part:
        case pb.PART_KEY | pb.PART_VALUE:
            node = _operand(statement, max(item, 1) - 1, part)
        case pb.PART_NAMESPACE:
            named = _namespaces(statement)
            node = _nth(named, min(item, len(named))) if item > 0 else _named_in(subject, statement)
        case pb.PART_PATTERN:
            node = getattr(statement, "pattern", None) or getattr(statement, "key_like", None)
        case pb.PART_TTL:
            node = getattr(statement, "ttl", None)
        case pb.PART_STEP:
            return next(islice(spans_of_steps(statement, dialect), max(item, 1) - 1, None), None)
        case pb.PART_COLUMN | pb.PART_NAME:
            node = _nth(_names(statement), item)
        case pb.PART_OPTION | pb.PART_OPTION_VALUE if isinstance(statement, ast.Management):
            option = _nth(getattr(statement, "options", ()), item)
            node = option and (option.name if part == pb.PART_OPTION else option.value)
    return getattr(node, "span", None)


def _nth(nodes: Sequence[Any], item: int) -> Any:
    return nodes[item - 1] if 0 < item <= len(nodes) else None


def _namespaces(node: object) -> list[ast.Name | None]:
    """Return the namespaces that a statement names outside its subqueries, in the order of its text.

    A namespace that is left out is None.
    """
    match node:
        case ast.Select(source=source) if source is not None:
            return [part.name for part in parts_of(source) if part.name or part.file]
        case ast.Insert(select=select) if select is not None:
            return [node.namespace, *_namespaces(select)]
        case ast.Update() | ast.Delete():
            return [node.namespace, *[part.name for part in parts_of(node.source) if part.name or part.file]]
        case ast.ShowDiff():
            return [state.namespace for state in (node.old_state, node.new_state) if state]
    return [node.into if isinstance(node, ast.KeyTransfer) else getattr(node, "namespace", None)]


def _named_in(subject: str | None, node: ast.Statement) -> ast.Name | None:
    """Return the namespace that an error without a number is about."""
    own = _namespaces(node)
    nested = [
        part.name for one in found(node, ast.Source) for part in parts_of(one) if part.name and part.name not in own
    ]
    nested += [name for one in found(node, ast.Report) for name in _namespaces(one.statement) if name]
    if not nested:
        return own[0] if own else None
    return next((name for name in (*own, *nested) if name and name.text == subject), None)


def _operand(node: ast.Statement, index: int, part: int) -> object:
    """Return the node of one key or value of a statement. ``index`` counts the keys or the values from 0."""
    if isinstance(node, ast.Insert):
        return _inserted(node, index, part)
    if isinstance(node, ast.Push) and part == pb.PART_VALUE:
        return _nth(node.values, index + 1)
    pairs = getattr(node, "pairs", None) or (getattr(node, "pair", None),)
    if pairs[0] is not None:
        return getattr(pairs[index], "key" if part == pb.PART_KEY else "value") if index < len(pairs) else None
    keys = getattr(node, "keys", None) or (getattr(node, "key", None), getattr(node, "new_key", None))
    return keys[index] if part == pb.PART_KEY and index < len(keys) else None


def _inserted(node: ast.Insert, index: int, part: int) -> object:
    rows = node.rows
    if node.select is not None:
        # the columns of * are not known here, so that a later column cannot be found
        rows = (tuple([item.expression for item in node.select.items]),)
        if any(isinstance(expression, ast.Star) for expression in rows[0]):
            return None
        if part == pb.PART_KEY:
            index = 0
    if not rows:  # DEFAULT VALUES
        return None
    if part != pb.PART_KEY:  # in an error, the server counts the values of INSERT over all rows, not in each row
        row, place = divmod(index, len(rows[0]))
        return rows[row][place] if row < len(rows) else None
    names = [".".join(column.parts).lower() for column in node.columns] or ["key"]
    return rows[index][names.index("key")] if index < len(rows) and "key" in names else None


def spans_of_steps(statement: ast.Statement, dialect: Dialect) -> Iterator[Span | None]:
    """Yield the position of each step in the text, in the order in which the server numbers them."""
    statements = [statement]
    for one in statements:
        nested: list[Any] = []
        for node in _parts(one, dialect):
            if isinstance(node, ast.Select | ast.RowWrite):
                nested.append(node)
                continue
            yield from [span or node.span for span in step_spans(node, nested)]
        statements += nested
    for one in statements:  # the steps of SHOW DIFF and SHOW HISTORY after FROM come last
        if isinstance(one, ast.Select) and isinstance(one.source, ast.Report):
            yield from spans_of_steps(one.source.statement, dialect)


def _names(statement: ast.Statement) -> tuple[ast.Name | ast.Expression | ast.Assignment | ast.Removal, ...]:
    match statement:
        case ast.Insert(columns=columns, on_conflict=conflict):
            return (*columns, *(conflict.assignments if conflict is not None else ()))
        case ast.Update(assignments=assignments):
            return assignments
        case ast.CreateNamespace(fields=fields):
            return tuple(field.name for field in fields)
        case ast.CreateIndex(columns=columns, name=index):
            return columns if index is None else (*columns, index)
        case ast.GrantRole(role=role, grantee=grantee):
            return (grantee, role)
        case _ if isinstance(statement, ast.Admin | ast.Savepoint | ast.Release | ast.Rollback):
            named = ("name", "user", "role", "owner", "grantee", "session", "savepoint")
            return tuple([name for field in named if (name := getattr(statement, field, None))])
    return ()


def _parts(statement: ast.Statement, dialect: Dialect) -> Iterator[ast.Expression | ast.Select | ast.RowWrite]:
    """Yield the expressions of a statement, and its queries that are not inside expressions, in the order in which they
    are compiled."""
    clause = getattr(statement, "with_", None)
    yield from (query.select for query in (clause.queries if clause is not None else ()))
    match statement:
        case ast.Select():
            statement = without_named_windows(statement)
            yield from (item.expression for item in statement.items)
            yield from filter(None, [statement.where])
            yield from grouping_sets(statement.group_by)[0]
            yield from filter(None, [statement.having])
            yield from (order.expression for order in statement.order_by)
            yield from _of_sources(statement.source)
            yield from statement.distinct_on
            yield from filter(None, [statement.qualify])
            yield from (count for count in (statement.limit, statement.offset) if count and not _is_plain(count))
            if (as_of := as_of_in(statement.source)) is not None:
                yield _moment(as_of)
        case ast.CreateView(select=select) | ast.CreateNamespace(select=ast.Select() as select):
            yield from _parts(select, dialect)
        case ast.Restore():
            yield from filter(None, [statement.where])
            yield _moment(statement.as_of)
        case ast.ShowDiff():
            yield from (
                _moment(state.as_of) for state in (statement.old_state, statement.new_state) if state and state.as_of
            )
            yield from filter(None, [statement.where])
        case ast.RestoreRevision(where=where):
            yield from filter(None, [where])
        case ast.Assert(condition=value) | ast.Let(value=value):
            yield value
        case ast.Watch(where=where) | ast.ShowHistory(where=where) | ast.CreateIndex(where=where):
            yield from filter(None, [where])
        case ast.Insert():
            statement = with_query(statement, dialect)
            yield from (value for row in statement.rows for value in row if not _is_plain(value))
            if statement.select is not None:
                yield from _parts(statement.select, dialect)
            conflict = statement.on_conflict
            if conflict is not None:
                yield from _of_assignments(conflict.assignments)
                yield from filter(None, [conflict.where])
            yield from (item.expression for item in statement.returning)
        case ast.Update():
            yield from _of_assignments(statement.assignments)
            yield from filter(None, [statement.where])
            yield from (item.expression for item in statement.returning)
            yield from _of_sources(statement.source)
        case ast.Delete():
            yield from filter(None, [statement.where])
            yield from (item.expression for item in statement.returning)
            yield from _of_sources(statement.source)
        case ast.PurgeRows():
            yield statement.where
        case ast.Put(pairs=pairs) | ast.Upsert(pairs=pairs):
            yield from (pair.value for pair in pairs if not _is_plain(pair.value))
        case ast.Push(values=values):
            yield from (value for value in values if not _is_plain(value))
        case ast.UpdateKey(pair=pair):
            yield pair.value


def _of_assignments(changes: Sequence[ast.Assignment | ast.Removal]) -> Iterator[ast.Expression | ast.Select]:
    for change in changes:
        target = change.target if change.loop is None else change.loop.array
        nested: list[Any] = []
        step_spans(target, nested)  # its own steps have no numbers, but those of its subqueries do
        yield from nested
        yield assigned_value(change)


def _of_sources(source: From | None) -> Iterator[ast.Expression | ast.Select]:
    for part in parts_of(source):
        yield from filter(None, [part.select])
        yield from part.expressions


def _moment(node: ast.AsOf) -> ast.Expression:
    moment = node.timestamp if node.revision is None else node.revision
    assert moment is not None
    return moment


def _is_plain(node: ast.Expression) -> bool:
    """Return whether the new value of a pair is a constant or a parameter. The server must compute any other value."""
    return isinstance(node, ast.Literal | ast.Param)
