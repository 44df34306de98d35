"""Find the columns that identify the rows of a table at the prompt."""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

from kvql import ast, parser
from kvql.errors import Error
from kvql.node import found

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql_shell.render.rows_by_primary_key import Naming


def naming_for(client: Client, statement: ast.Statement | None) -> Naming | None:
    """Return the function that names the rows in the result of a statement, or None if it has no rows of pairs."""
    if not isinstance(statement, ast.DryRun | ast.Watch | ast.Describe | ast.Explain) or client.foreign is not None:
        return None
    named = getattr(statement.statement if isinstance(statement, ast.DryRun) else statement, "namespace", None)
    return naming_in(client, client.namespace if named is None else named.text)


def naming_in(client: Client, own: str) -> Naming:
    """Return a function that asks for each table once. An empty name stands for the table ``own``."""

    @cache
    def naming(table: str) -> list[str]:
        try:
            # the user's connection is still reading rows, and its transaction must not depend on the definition
            with client.sibling() as other:
                return naming_columns(other, table or own)
        except Error:  # the table is temporary or not committed, or it is in a foreign store
            return []

    return naming


def naming_columns(client: Client, table: str) -> list[str]:
    """Return the primary key of a table, or all columns if it has no primary key. Documents have no such columns."""
    texts = [text for (text,) in client.run(ast.ShowCreate(ast.Name(table))).rows]
    statements = tuple([parsed.statement for parsed in parser.parse_script("\n".join(texts))])
    keys = [one.columns for one in found(statements, ast.Constraint) if one.kind == "PRIMARY KEY"]
    if keys:
        return [name.text for name in keys[0]]
    return [field.name.text for field in found(statements, ast.FieldDef)]
