"""Rewrite a statement so that an empty store can check it.

For example, a placeholder namespace replaces each file after FROM, and each parameter gets a dummy value.
"""

from __future__ import annotations

from datetime import timedelta
from typing import Final

from kvql import ast
from kvql.compiler import Parameters, compile_statement
from kvql.errors import Error
from kvql.language.dialects import Dialect
from kvql.node import Node, found, replaced
from kvql.span import Span

STAND_IN: Final = "kvqlcheck"
"""The namespace in the place of a file, and of the namespace in use."""
_VALUES: Final = (None, "1", 1, timedelta(seconds=1))
"""The values that are tried for a parameter, in this order."""


def query_in(statement: ast.Statement) -> ast.Statement:
    """Return the part of a statement that the server carries out, or a query with the same expressions."""
    match statement:
        case ast.Let(value=value):
            return ast.Select((ast.Item(value),))
        case ast.Export(query=ast.Select() as query):
            return query
        case ast.Export():
            return _filter(statement.namespace, statement.where)
        case ast.Explain() | ast.DryRun() | ast.CheckAccess() if isinstance(statement.statement, ast.Export):
            return query_in(statement.statement)
    return statement


def without_files(statement: ast.Statement) -> ast.Statement:
    """Let a statement read the stand-in instead of its files, which may only exist when it runs."""

    def source(file: ast.File) -> ast.Source:
        start = 0 if file.span is None else file.span.start
        return ast.Source(ast.Name(STAND_IN), alias=file.alias or ast.Name(f"file{start}"))

    made: ast.Statement = replaced(statement, ast.File, source)
    return made


def with_values(statement: ast.Statement, dialect: Dialect) -> ast.Statement:
    """Give each parameter a value that the compiler accepts in its place. Raise the compiler's other errors."""
    choices: dict[Span | None, int] = {one.span: 0 for one in found(statement, ast.Param)}

    def value(parameter: ast.Param) -> ast.Literal:
        return ast.Literal(_VALUES[choices[parameter.span]], span=parameter.span)

    while True:
        bound: ast.Statement = replaced(statement, ast.Param, value) if choices else statement
        parameters = Parameters()
        parameters.dialect = dialect
        try:
            compile_statement(bound, parameters)
        except Error as e:
            if e.span not in choices:
                raise
            choices[e.span] += 1
            if choices[e.span] < len(_VALUES):
                continue
        return bound


def harmless(statement: ast.Statement, nodes: list[Node]) -> ast.Statement | None:
    """Return a statement that has the same errors but changes nothing, or None if there is nothing to check."""
    match statement:
        case ast.Explain() | ast.DryRun() | ast.CheckAccess():
            return harmless(statement.statement, [node for node in nodes if node is not statement])
        case ast.Insert(members=False) if not any(isinstance(node, ast.Select | ast.OnConflict) for node in nodes):
            return ast.DryRun(statement)  # this also compares the values with the types and constraints
        case ast.Select() | ast.Insert() | ast.Update() | ast.Delete() | ast.Merge():
            planned = replaced(statement, ast.ShowDiff, _without_history)
            return ast.DryRun(planned) if _writes_in_with(nodes) else ast.Explain(planned)
        case ast.Truncate() | ast.PurgeRows() | ast.Take():
            return ast.Explain(statement)
        case ast.Put() | ast.Upsert() | ast.Push() if any(isinstance(node, ast.Call) for node in nodes):
            return ast.DryRun(statement)
        case _ if keys := _computed_keys(statement):
            return ast.Explain(ast.Has(keys))
        case ast.Watch():
            return ast.Explain(_filter(statement.namespace, statement.where, members=statement.members))
        case ast.Restore():
            return ast.Explain(_filter(statement.namespace, statement.where))
        case ast.ShowDiff():
            return _without_history(statement)
        case ast.ShowHistory():
            return statement
        case ast.Count() | ast.ShowKeys() | ast.ShowData() | ast.ShowPrefixes():
            return statement
        case ast.Describe() | ast.ShowCreate() | ast.Assert():
            return statement
    return None


def _computed_keys(statement: ast.Statement) -> tuple[ast.Expression, ...]:
    """Return the keys that a short form has as expressions in parentheses."""
    if not isinstance(statement, ast.Get | ast.Has | ast.ShortWrite):
        return ()
    keys = [getattr(statement, "key", None), getattr(statement, "new_key", None), *getattr(statement, "keys", ())]
    keys += [pair.key for pair in found(statement, ast.Pair)]
    return tuple([key for key in keys if key is not None and not isinstance(key, ast.Operand)])


def _without_history(diff: ast.ShowDiff) -> ast.ShowDiff:
    """Keep only the tables and the condition of a SHOW DIFF, because a check has no earlier states."""
    if diff.old_state is None:
        return ast.ShowDiff(where=diff.where or ast.Literal(False))
    new = diff.new_state and ast.DiffState(diff.new_state.namespace)
    return ast.ShowDiff(ast.DiffState(diff.old_state.namespace), new)


def with_written_keys(statement: ast.Statement) -> ast.Get | ast.Has | ast.ShortWrite | ast.Insert | None:
    """Return a statement, without its DRY RUN, if it spells out the keys that it reads or writes."""
    inner = statement.statement if isinstance(statement, ast.DryRun) else statement
    if isinstance(inner, ast.Insert):
        is_constant = all(isinstance(cell, ast.Literal) for row in inner.rows for cell in row)
        return inner if inner.rows and is_constant and not inner.resolution else None
    if _computed_keys(inner):
        return None
    if isinstance(inner, ast.KeyTransfer) and inner.into is not None:  # the two namespaces may have different rules
        return None
    return inner if isinstance(inner, ast.Get | ast.Has | ast.ShortWrite) else None


def depends_on_rows(nodes: list[Node]) -> bool:
    """Return whether ``harmless`` computes values that could be others in the real store."""
    for node in nodes:
        if isinstance(node, ast.Assert | ast.Put | ast.Upsert | ast.Push):
            return True
        if isinstance(node, ast.Insert) and (node.resolution or found(node.rows, ast.Call)):
            return True
    return _writes_in_with(nodes)


def with_qualified(statement: ast.Statement, span: Span | None) -> ast.Statement:
    """Let the bare name at ``span`` mean a column of the first table, wherever it is written."""
    names = [one for one in found(statement, ast.Column) if one.span == span]
    sources = found(statement, ast.Source)
    if not names or not sources:
        return statement
    parts = ((sources[0].alias or sources[0].namespace).text, *names[0].parts)
    made: ast.Statement = replaced(
        statement, ast.Column, lambda one: ast.Column(parts, span=one.span) if one == names[0] else one
    )
    return made


def _writes_in_with(nodes: list[Node]) -> bool:
    return any(isinstance(node, ast.NamedQuery) and not isinstance(node.select, ast.Select) for node in nodes)


def _filter(namespace: ast.Name | None, where: ast.Expression | None, *, members: bool = False) -> ast.Select:
    source = ast.Source(namespace or ast.Name(STAND_IN), members=members)
    return ast.Select((ast.Item(ast.Star()),), source=source, where=where)
