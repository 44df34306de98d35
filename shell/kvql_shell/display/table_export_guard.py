"""Keep tables out of the ``kvql`` output format, which can only write pairs and has no place for a definition."""

from __future__ import annotations

from typing import TYPE_CHECKING

from kvql import ast, errors
from kvql.files.description import Description
from kvql.files.host import namespaces
from kvql.language.names import sql_table
from kvql.values import quote

if TYPE_CHECKING:
    from kvql.client import Client


def refuse_table(client: Client, statement: ast.Statement) -> None:
    """Raise 0A000 if the output of a statement would look like a copy of a table, but couldn't recreate it."""
    match statement:
        case ast.ShowData(namespace=table) | ast.Select(source=ast.Source(namespace=table)):
            name = table or ast.Name(client.namespace)
        case ast.Select(source=None, items=(ast.Item(ast.Star() | ast.Column()), *_)):
            name = ast.Name(client.namespace)
        case _:
            return
    if client.foreign is None and name.text in namespaces(client) and Description.of_namespace(client, name).fields:
        message = f"the kvql output format cannot include the definition of table {name.text}"
        hint = f"choose another format, or use EXPORT {sql_table(name.text)} TO {quote(name.text + '.kvql')}"
        raise errors.error(errors.NOT_SUPPORTED, message, hint=hint)
