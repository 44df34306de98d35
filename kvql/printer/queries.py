"""Write syntax trees of queries as text: SELECT with its sources, VALUES, set operations and WITH."""

from __future__ import annotations

from typing import assert_never

from kvql import ast
from kvql.language.full_names import PUBLIC, BesideWith
from kvql.printer.expressions import Level, expression, expressions, order_by, type_text, window
from kvql.printer.words import OMITTED, Verbatim, members_of, name, namespace, operand
from kvql.values import Type, quote, type_of


def select(node: ast.Select) -> str:
    counts = _clause("LIMIT", node.limit, Level.CONCAT), _clause("OFFSET", node.offset, Level.CONCAT)
    parts = [_body(node), order_by(node.order_by), *counts, *map(_lock, node.locks)]
    if node.with_ties and node.limit is not None:
        is_masked = isinstance(node.limit, ast.Literal) and isinstance(node.limit.value, Verbatim)
        count = expression(node.limit) if is_masked else f"({expression(node.limit)})"
        parts[2] = f"FETCH FIRST {count} ROWS WITH TIES"
    return with_(node.with_) + " ".join(filter(None, parts))


def _lock(node: ast.RowLock) -> str:
    tables = ", ".join(name(one.text) for one in node.of)
    return " ".join(filter(None, ["FOR", node.strength, tables and f"OF {tables}", node.wait]))


def _clause(keyword: str, node: ast.Expression | None, at_least: Level = Level.EXPR) -> str:
    return "" if node is None else f"{keyword} {expression(node, at_least)}"


def _body(node: ast.Select) -> str:
    """Return the text of a query without WITH, ORDER BY, LIMIT and OFFSET."""
    if isinstance(node.source, ast.Values):
        return values(node.source.rows)
    if isinstance(node.source, ast.Combined):
        return _combined(node.source)
    if isinstance(node.source, ast.File) and node.source.is_described:
        return f"DESCRIBE {_file(node.source)}"
    if isinstance(node.source, ast.Summary):
        return f"SUMMARIZE {select(node.source.select)}"
    if isinstance(node.source, ast.Report):
        from kvql.printer.statements import statement

        return statement(node.source.statement)
    windows = ", ".join(f"{name(w.name.text)} AS {window(w.window)}" for w in node.windows)
    parts = [
        "SELECT DISTINCT" if node.distinct else "SELECT",
        f"DISTINCT ON ({expressions(node.distinct_on)})" if node.distinct_on else "",
        items(node.items),
        "" if node.source is None else f"FROM {source(node.source)}",
        _clause("WHERE", node.where),
        f"GROUP BY {expressions(node.group_by) or 'ALL'}" if node.group_by or node.group_all else "",
        _clause("HAVING", node.having),
        windows and f"WINDOW {windows}",
        _clause("QUALIFY", node.qualify),
    ]
    return " ".join(filter(None, parts))


def items(nodes: tuple[ast.Item, ...]) -> str:
    return ", ".join(expression(i.expression) + ("" if i.alias is None else f" AS {name(i.alias.text)}") for i in nodes)


def values(rows: tuple[tuple[ast.Expression, ...], ...]) -> str:
    return "VALUES " + ", ".join(operand(OMITTED) if row == (OMITTED,) else f"({expressions(row)})" for row in rows)


def _combined(node: ast.Combined) -> str:
    rest = [f"{step.operator}{' ALL' if step.all else ''} {_term(step.select, node)}" for step in node.steps]
    return " ".join([_term(node.first, node), *rest])


def _term(node: ast.Select, outer: ast.Combined) -> str:
    """Return an operand of a set operation, in brackets unless it binds more tightly than the operation."""
    loose = isinstance(node.source, ast.Combined) and (_intersects(outer) or not _intersects(node.source))
    has_clauses = node.with_ or node.order_by or node.limit or node.offset or node.locks
    return f"({select(node)})" if loose or has_clauses else _body(node)


def _intersects(node: ast.Combined) -> bool:
    return node.steps[0].operator == "INTERSECT"


def with_(node: ast.With | None) -> str:
    """Return the clause WITH and a space, or an empty text."""
    if node is None:
        return ""
    from kvql.printer.statements import statement

    named = [f"{name(q.name.text, 'RECURSIVE')}{_names(q.columns)} AS ({statement(q.select)})" for q in node.queries]
    return f"WITH {'RECURSIVE ' if node.recursive else ''}{', '.join(named)} "


def _names(nodes: tuple[ast.Name, ...]) -> str:
    return f" ({', '.join(name(n.text) for n in nodes)})" if nodes else ""


# ── FROM ──────────────────────────────────────────────────────────────────────────────────────────────────────────


def source(node: ast.FromItem) -> str:
    """Return the text after FROM."""
    match node:
        case ast.Source():
            table = members_of(node.namespace) if node.members else _namespace(node.namespace)
            text = f"{'HISTORY OF ' if node.history else ''}{table}{alias(node.alias)}"
            for join in node.joins:
                kind = "LEFT JOIN" if join.left else "JOIN"
                text += f" {kind} {_namespace(join.namespace)}{alias(join.alias)} ON {expression(join.condition)}"
        case ast.Joined(first=first, steps=steps):
            listed = bool(steps) and steps[0].kind == ","
            text = (source(first) if listed else _table(first)) + "".join(map(_step, steps))
        case ast.Sampled(seed=seed):
            text = f"{source(node.table)} TABLESAMPLE {node.method} ({expression(node.percent)})"
            return text if seed is None else f"{text} REPEATABLE ({expression(seed)})"
        case ast.Derived():
            return (
                f"{'LATERAL ' if node.lateral else ''}({select(node.select)}){alias(node.alias)}{_names(node.columns)}"
            )
        case ast.TableFunction(call=call):
            text = f"{_namespace(ast.Name(call.name))}({expressions(call.arguments)})"
            typed = ", ".join([f"{name(one.name.text)} {type_text(one.type)}" for one in node.definitions])
            columns = f" ({typed})" if typed else _names(node.columns)
            return f"{text}{' WITH ORDINALITY' if node.ordinality else ''}{alias(node.alias)}{columns}"
        case ast.File():
            return f"{_file(node)}{alias(node.alias)}{_names(node.columns)}"
        case _:
            assert_never(node)
    return text if node.as_of is None else f"{text} {as_of(node.as_of)}"


def _file(node: ast.File) -> str:
    options = [f"{name(one.name.text)} = {expression(one.value)}" for one in node.options]
    if isinstance(node.path, ast.Literal) and isinstance(node.path.value, str):
        form = "" if node.format is None else f" FORMAT {name(node.format.text)}"
        return operand(node.path) + form + f" WITH ({', '.join(options)})" * bool(options)
    options += [] if node.format is None else [f"format = {quote(node.format.text)}"]
    return f"read_file({', '.join([expression(node.path), *options])})"


def _namespace(node: ast.Name) -> str:
    text = namespace(node, "LATERAL", "SELECT", "VALUES", "WITH")
    return f"{PUBLIC}.{text}" if isinstance(node.text, BesideWith) else text


def _table(node: ast.FromItem) -> str:
    return f"({source(node)})" if isinstance(node, ast.Joined) else source(node)


def _step(node: ast.JoinStep) -> str:
    if node.kind == ",":
        return f", {source(node.source)}"
    text = f"{' NATURAL' if node.natural else ''}{'' if node.kind == 'INNER' else ' ' + node.kind}"
    text += f" JOIN {_table(node.source)}"
    if node.condition is not None:
        return f"{text} ON {expression(node.condition)}"
    return f"{text} USING{_names(node.using)}{alias(node.alias)}" if node.using else text


def alias(node: ast.Name | None) -> str:
    # AS OF begins another clause
    return "" if node is None else f" AS {name(node.text, 'OF')}"


def as_of(node: ast.AsOf) -> str:
    if node.revision is not None:
        return f"AS OF REVISION {operand(node.revision)}"
    when = node.timestamp
    assert when is not None, "AS OF has a revision or a time"
    if isinstance(when, ast.Literal) and not isinstance(when.value, str) and type_of(when.value) is Type.TIMESTAMP:
        return f"AS OF {expression(when)}"
    return f"AS OF TIMESTAMP {expression(when, Level.CONCAT)}"
