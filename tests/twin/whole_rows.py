"""Write a table as ``(SELECT * FROM t)`` where the manual says that its whole row is like that of a subquery."""

from __future__ import annotations

from tests.twin import tree
from tests.twin.tree import Sql, sql


def of_renamed(statement: Sql) -> Sql:
    """Rewrite each ``t AS x (a, b)`` whose row the statement uses."""
    rows = _rows(statement)
    changes: dict[Sql, Sql | None] = {}
    for node in tree.walk(statement):
        if node.label == "column aliases":
            table, _, alias = str(node).partition(" AS ")
            if alias.partition(" ")[0] in rows:
                changes[node] = sql(f"(SELECT * FROM {table}) AS {alias}")
    return tree.rewritten(statement, changes) if changes else statement


def of_view(statement: Sql) -> Sql:
    """Rewrite each table whose row the query of a new view uses."""
    if not any(label.startswith("CREATE") and "VIEW" in label for label in tree.labels(statement)):
        return statement
    rows = _rows(statement)
    changes: dict[Sql, Sql | None] = {}
    for node in tree.walk(statement):
        if node.type == "table" and (alias := str(node.parts[-1])) in rows:
            changes[node] = sql("(SELECT * FROM ", str(node), f") AS {alias}")
    return of_renamed(tree.rewritten(statement, changes)) if changes else statement


def _rows(statement: Sql) -> set[str]:
    return {str(node).removesuffix(".*") for node in tree.walk(statement) if node.label == "row of a source"}
