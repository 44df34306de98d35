"""Carry out the parts that schemas and enums share: the check of the owner, OWNER TO and COMMENT ON."""

from __future__ import annotations

from typing import TypeVar

from msgspec.structs import replace

from kvql import errors
from kvql.language.full_names import PUBLIC
from kvql.language.names import SESSION_NAMES, short
from kvql.result import Notice
from kvql_server.catalog import schemas
from kvql_server.catalog.schemas import EnumRecord, SchemaRecord
from kvql_server.statements.admin import roles
from kvql_server.statements.admin.tables.schema import SCHEMA, Schema

_Record = TypeVar("_Record", SchemaRecord, EnumRecord)


async def own_schema(changes: Schema, name: str) -> SchemaRecord:
    """Return a schema that the user may change."""
    if not await schemas.may_use(changes.transaction, await changes.subject(), name):
        raise schemas.no_schema(name)
    record = await schemas.schema(changes.transaction, name)
    if record is None or record.machine or name == PUBLIC:
        raise errors.error(errors.NOT_SUPPORTED, f"changing the built-in schema {name} is not supported")
    return await _owned(changes, record, f"schema {name}")


async def own_enum(changes: Schema, name: str) -> EnumRecord:
    """Return an enum that the user may change."""
    record = await schemas.usable_enum(changes.transaction, await changes.subject(), name)
    if record is None:
        raise schemas.no_type(name)
    return await _owned(changes, record, f"type {name}")


async def _owned(changes: Schema, record: _Record, what: str) -> _Record:
    subject = await changes.subject()
    if not (subject.is_admin or record.belongs_to(subject)):
        raise errors.error(errors.PERMISSION_DENIED, f"must be owner of {what}")
    return record


def user_meant(changes: Schema, name: str) -> str:
    """Return the name of a user, for which CURRENT_USER can stand."""
    return changes.call.principal.name if SESSION_NAMES.get(name.lower()) == "" else name


async def given(changes: Schema, record: _Record, owner: str) -> _Record:
    """Return a record with another owner."""
    call = changes.call
    owner = user_meant(changes, owner)
    if owner == record.owner == call.principal.name:
        return record
    await call.access.check_admin(changes.transaction, call.principal, "change the owner of a schema or type")
    if call.principal.local and await changes.catalog.user(changes.transaction, owner) is None:
        changes.notices.append(Notice(f"user {short(owner)} does not exist, so the owner is still {record.owner}"))
        return record
    user = await roles.user_named(changes.transaction, call, owner)
    return replace(record, owner=owner, owner_id=user.id)


async def comment(changes: Schema, kind: str, name: str, text: str) -> None:
    record = await own_schema(changes, name) if kind == SCHEMA else await own_enum(changes, name)
    schemas.put(changes.transaction, name, replace(record, comment=text))
