"""Constructors for the errors that many statements share.

Libraries such as oslo.db choose an exception class by searching for PostgreSQL's wording, while KVQL's own messages
use its terms, such as namespace. These errors therefore carry both messages:

    table nope does not exist           Error.message
    relation "nope" does not exist      the fact ``postgres_message``, which the PostgreSQL port sends instead

``tests/postgres/test_messages.py`` compares the second form with a real PostgreSQL.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvql import errors
from kvql.errors import Error
from kvql.language.dialects import Dialect
from kvql.language.full_names import own_name
from kvql.language.names import exact, short
from kvql.result import Notice, skip_notice
from kvql.v1 import kvql_pb2 as pb

TRANSACTION_ABORTED: Final = "current transaction is aborted, commands ignored until end of transaction block"


def postgres_message(error: Error) -> str:
    return error.facts.get("postgres_message") or error.message


def skipped(error: Error, dialect: Dialect) -> Notice:
    """Turn an error into the notice that IF EXISTS or IF NOT EXISTS gives instead."""
    return skip_notice(error.message if dialect.has_editions else postgres_message(error))


def as_missing(error: Error, kind: str, name: str) -> Error:
    """Make the PostgreSQL port report that an object does not exist.

    For a table, view, index or sequence, PostgreSQL's ``kind`` is "relation" in every statement except DROP.
    """
    return error.about(postgres_message=f'{kind} "{short(name)}" does not exist')


def as_duplicate(error: Error, kind: str, name: str) -> Error:
    """Make the PostgreSQL port report that an object already exists."""
    return error.about(postgres_message=f'{kind} "{name}" already exists')


def missing_namespace(noun: str, name: str, hint: str | None = None) -> Error:
    error = errors.error(errors.NO_SUCH_NAMESPACE, f"{noun} {name} does not exist", hint=hint, part=pb.PART_NAMESPACE)
    return as_missing(error, "relation", name)


def duplicate_namespace(noun: str, name: str, hint: str) -> Error:
    message = f"{noun} {name} already exists"
    error = errors.error(errors.DUPLICATE_NAMESPACE, message, hint=hint, part=pb.PART_NAMESPACE)
    return as_duplicate(error, "relation", own_name(name))


def missing_role(noun: str, name: str, hint: str | None = None, item: int = 0) -> Error:
    """Create the error for an unknown user or role. PostgreSQL calls both a role."""
    message = f"{noun} {name} does not exist"
    error = errors.error(errors.NO_SUCH_OBJECT, message, hint=hint, item=item, part=pb.PART_NAME)
    return as_missing(error, "role", name)


def missing_column(parts: Sequence[str], hint: str | None, *, item: int = 0, part: int = 0) -> Error:
    """Create the error for an unknown column. ``parts`` is its name as written, such as ``("t", "price")``."""
    message = f"column {short('.'.join(parts))} does not exist"
    error = errors.error(errors.UNKNOWN_COLUMN, message, hint=hint, item=item, part=part)
    return as_missing_column(error, parts)


def as_missing_column(error: Error, parts: Sequence[str]) -> Error:
    """Make the PostgreSQL port report an unknown column. PostgreSQL quotes the name only if it is unqualified."""
    name = short(".".join(map(exact, parts)))
    if len(parts) == 1:
        return as_missing(error, "column", name)
    return error.about(postgres_message=f"column {name} does not exist")


def as_missing_target(error: Error, table: str, column: str) -> Error:
    """Make the PostgreSQL port report that a statement writes or alters an unknown column."""
    return error.about(postgres_message=f"{column_of(table, column)} does not exist")


def duplicate_column(table: str, column: str, hint: str | None = None) -> Error:
    return errors.error(errors.DUPLICATE_COLUMN, f"{column_of(table, column)} already exists", hint=hint)


def repeated_column(name: str, hint: str | None = None, *, item: int = 0, part: int = 0) -> Error:
    message = f'column "{name}" specified more than once'
    return errors.error(errors.DUPLICATE_COLUMN, message, hint=hint, item=item, part=part)


def null_value(column: str) -> Error:
    """Create a NOT NULL violation. A column doesn't know its table, so the statement adds it with ``add_table``."""
    message = f"null value in column {column} violates not-null constraint"
    return errors.error(errors.NOT_NULL, message).about(column=column)


def add_table(error: Error, table: str) -> None:
    """Add the table to a NOT NULL violation, and leave any other error unchanged."""
    column = error.facts.get("column")
    if error.sqlstate == errors.NOT_NULL and column is not None:
        message = f"null value in {column_of(table, column)} violates not-null constraint"
        error.about(table=table, postgres_message=message)


def column_of(table: str, column: str) -> str:
    return f'column "{short(column)}" of relation "{own_name(table)}"'


def not_together(reason: str) -> errors.Error:
    """Return the error for a merged INSERT (``separate_rows``) whose rows the sender must retry one by one."""
    return errors.error(errors.INVALID, f"these rows must be inserted one at a time because of {reason}")
