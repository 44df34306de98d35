"""Give a table that comes back the schema and the enums that it needs. They may have been dropped or changed."""

from __future__ import annotations

from kvql import errors
from kvql.language.full_names import PUBLIC, schema_of
from kvql.result import Notice
from kvql_server.catalog import schemas
from kvql_server.catalog.schemas import SchemaRecord
from kvql_server.sql import enum_uses
from kvql_server.statements.admin.schemas import enum_label_renaming, enums, statements
from kvql_server.statements.admin.tables.schema import Schema


async def ensure_schema(changes: Schema, name: str) -> None:
    """Create the schema of an object if it is missing, and check that the user may create objects there."""
    home = schema_of(name)
    if home == PUBLIC:
        return
    subject = await changes.subject()
    record = await schemas.schema(changes.transaction, home)
    if record is None or record.machine:  # the name of a temporary schema is refused
        await statements.add(changes, home, SchemaRecord(subject.name, subject.id))
        changes.notices.append(Notice(f"schema {home} was created"))
    await schemas.check_creation(changes.transaction, subject, home)


async def ensure_enums(changes: Schema, table: str) -> None:
    """Bring the copies of enums in a table up to date, and create the missing enums from them."""
    transaction = changes.transaction
    for copy in enum_uses.of_record(await changes.get(table)).values():
        existing = await schemas.enums(transaction)
        name = next((name for name, one in existing.items() if one.oid == copy.oid), copy.name)
        record = await schemas.usable_enum(transaction, await changes.subject(), name)
        if record is None:
            await ensure_schema(changes, name)
            record = await enums.add(changes, name, copy.labels)
            changes.notices.append(Notice(f"type {name} was created"))
        if record.named(name) != copy:
            await enums.replace_copy(changes, table, copy, record.named(name))
        if not set(copy.labels) <= set(record.labels):
            await changes.own(table)
            if (label := await enum_label_renaming.lacking(changes, table, record.named(name))) is not None:
                message = f'table {table} uses the label "{label}", which is missing from type {name}'
                raise errors.error(errors.NOT_READY, message, hint="add it with ALTER TYPE … ADD VALUE")
