"""Read the definitions of a store, without changing it."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from kvql import ast, errors
from kvql.errors import Error
from kvql.files import schemas
from kvql.language.full_names import full_name
from kvql.migrations import records
from kvql.parser import parse

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.migrations.records import Record


class Schema(NamedTuple):
    """The statements that create each table, view and namespace. They are empty if the user may not see them."""

    tables: dict[str, tuple[ast.Statement, ...]]
    sequences: list[str]
    namespace: str
    """The namespace that a script uses first."""
    schemas: list[str]
    enums: dict[str, list[str]]
    records: dict[int, Record]
    """The migrations that the store has had."""
    has_word_keys: bool
    """Whether new namespaces are known to refuse dots and spaces in keys."""


def read(client: Client, records_table: str = records.TABLE) -> Schema:
    names = [row[0] for row in client.run(ast.ShowTables()).rows]
    rows = client.run("SELECT sequence_schema, sequence_name FROM information_schema.sequences").rows
    sequences = [full_name(*row) for row in rows]
    tables = {name: _definition(client, name) for name in names}
    applied = _records(client, records_table) if records_table in tables else {}
    return Schema(tables, sequences, client.namespace, *schemas.of_store(client), applied, _has_word_keys(client))


def _has_word_keys(client: Client) -> bool:
    if client.foreign is not None:
        return False
    try:
        return ("keys", "word") in [row[:2] for row in client.run("SHOW SETTINGS").rows]
    except errors.ProgrammingError:  # the user may not see them
        return False


def _records(client: Client, table: str) -> dict[int, Record]:
    try:
        return records.read(client, table).by_version
    except errors.ProgrammingError:  # the user may not read them, or the table has another purpose
        return {}


def _definition(client: Client, name: str) -> tuple[ast.Statement, ...]:
    try:
        rows = client.run(ast.ShowCreate(ast.Name(name))).rows
        return parse("\n".join([text for (text,) in rows]))
    except Error as e:
        if not e.sqlstate.startswith(("42", errors.NOT_SUPPORTED, errors.NO_SUCH_NAMESPACE)):
            raise
        return ()
