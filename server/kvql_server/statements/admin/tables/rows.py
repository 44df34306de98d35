"""Read and rewrite all rows of a table whose definition changes. A write of another session then causes a conflict."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Any, Final

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.catalog.records import Namespace
from kvql_server.engines.base import Entry
from kvql_server.request.time_slices import aside
from kvql_server.sql.expressions.library.ordering import json_python
from kvql_server.statements import formats
from kvql_server.statements.admin.tables.schema import Schema, field_of
from kvql_server.statements.write.admission import Admission

_BYTES_PER_STEP: Final = 20
"""Converting this much JSON is estimated to cost as much as one operator of an expression."""
members_of: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
Members = dict[str, msgspec.Raw]
"""The columns of a row as JSON texts, so that those which stay keep every digit."""


async def _each(schema: Schema, table: str) -> AsyncIterator[tuple[str, Any]]:
    async for page in schema.transaction.scan(table):
        for pair in page:
            await schema.call.work.turn()
            yield pair


async def is_empty(schema: Schema, table: str) -> bool:
    return not await schema.transaction.count(table, schema.call.work.turn)


async def expire(schema: Schema, table: str) -> bool:
    """Return whether any row has a time to live."""
    return bool([key async for key, entry in _each(schema, table) if entry.expires_at is not None])


def has_nulls(table: str, column: str) -> Error:
    message = f"column {column} of namespace {table} contains null values"
    hint = "add a DEFAULT for the existing pairs, or leave out NOT NULL"
    return errors.error(errors.NOT_NULL, message, hint=hint).about(table=table, column=column)


async def require(schema: Schema, table: str, column: str) -> None:
    """Make a column NOT NULL. Raise 23502 if a row has no value for it."""
    if field_of(table, await schema.get(table), column).not_null:
        return
    async for _, entry in _each(schema, table):
        if bytes(members_of(entry.value.text).get(column, b"null")) == b"null":
            error = has_nulls(table, column)
            error.hint = f"give them a value first: UPDATE {table} SET {column} = … WHERE {column} IS NULL"
            raise error
    await schema.change_field(table, column, not_null=True)


def member(piece: Any) -> msgspec.Raw:
    """Return a result of ``assigning.assigned`` as one of ``Members``."""
    return msgspec.Raw(Json.dump([piece]).text[1:-1])


async def rewrite(
    schema: Schema, table: str, change: Callable[[str, Entry, Members], Members], *, steps: int = 0, moves: bool = False
) -> bool:
    """Change each row, and keep the columns that the table has now. Return whether any row has changed. ``steps`` is
    the cost of ``change``. With ``moves``, compute the keys again."""
    transaction, record, admission = schema.transaction, await schema.get(table), Admission.anywhere()
    names, has_changed = [field.name for field in record.fields], False
    moved: list[tuple[str, Json, int | None, int]] = []

    def new_value(key: str, entry: Any) -> Json:
        members = change(key, entry, members_of(entry.value.text))
        row = Json.parse(msgspec.json.encode({name: members[name] for name in names if name in members}).decode())
        return formats.check_row(schema.call.engine, record.fields, row)

    async for key, entry in _each(schema, table):
        try:
            cost = steps + len(entry.value.text) // _BYTES_PER_STEP
            value = admission.value(await aside(schema.call.work, cost, partial(new_value, key, entry)), 0)
        except Error as e:
            e.message, e.item, e.part = f"key {key}: {e.message}", 0, pb.PART_UNSPECIFIED
            raise
        if moves and (new_key := _key_of(record, value)) != key:
            moved.append((new_key, value, entry.expires_at, transaction.move_from(table, key)))
        elif value.text != entry.value.text:
            transaction.put(table, key, value, entry.expires_at)
            has_changed = True
    for key, value, expires_at, effect in moved:
        await schema.call.work.turn()
        if await transaction.get(table, key) is not None:
            message = f"several rows of table {table} would have the primary key {key}"
            raise errors.error(errors.KEY_EXISTS, message).about(table=table)
        transaction.move_to(table, key, value, expires_at, effect)
    return has_changed or bool(moved)


def _key_of(record: Namespace, value: Json) -> str:
    from kvql_server.sql.reading import row_keys

    assert record.primary_key is not None
    return row_keys.key_of([json_python(value)[column] for column in record.primary_key.columns])
