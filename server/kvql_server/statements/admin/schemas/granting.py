"""Carry out GRANT and REVOKE on a schema, and on all its tables.

Only administrators can grant CREATE on ``public``. The helper namespaces of a cache don't need it, as long as the user
can write to the cache.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from msgspec.structs import replace

from kvql import errors
from kvql.language.full_names import PUBLIC, schema_of
from kvql.language.names import listed, short
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.catalog import access_periods, schemas
from kvql_server.catalog.auth import ADMIN, READ, WRITE
from kvql_server.catalog.records import EVERYBODY_CREATES, NAMESPACE, ROLE, USER, Grant, User, encode
from kvql_server.catalog.schemas import CREATE, EVERYBODY, USAGE
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.request.context import Call
from kvql_server.statements.admin import grants, roles
from kvql_server.statements.admin.schemas import owning
from kvql_server.statements.admin.tables.schema import Schema
from kvql_server.transaction import Transaction

_WRITES: Final = frozenset({"INSERT", "UPDATE", "DELETE"})
_OF_SCHEMA: Final = {"USAGE": [USAGE], "CREATE": [CREATE], "ALL": [USAGE, CREATE]}
_OF_TABLES: Final = {"READ": [READ], "WRITE": [WRITE], "ADMIN": [ADMIN], "SELECT": [READ], "ALL": [READ, WRITE]}


async def grant(transaction: Transaction, call: Call) -> Result:
    changes = Schema(transaction, call)
    command = call.request.grant_schema
    if command.tables:
        await _on_tables(changes, command)
    elif command.name == PUBLIC and CREATE in _rights(command.privileges, _OF_SCHEMA):
        await _creation_in_public(changes, command)
    elif command.name == PUBLIC and not command.revoke:
        changes.notices.append(Notice("all users already have USAGE on schema public"))
    else:
        await _on_schema(changes, command)
    return changes.result()


def _rights(words: Collection[str], known: Mapping[str, list[pb.Right.ValueType]]) -> set[pb.Right.ValueType]:
    for word in sorted(words):
        if word not in known:
            raise errors.error(errors.INVALID, f"invalid privilege {short(word)}", hint=f"use {listed([*known])}")
    return {right for word in words for right in known[word]}


async def _creation_in_public(changes: Schema, command: pb.GrantSchemaCommand) -> None:
    """Grant or revoke CREATE on ``public``. That schema has no record, so each user and role stores the right."""
    transaction = changes.transaction
    call = changes.call
    if not command.revoke and call.settings.create_namespaces != "everyone":
        hint = "change the create_namespaces setting, or grant CREATE on another schema"
        raise errors.error(errors.NOT_SUPPORTED, "GRANT CREATE ON SCHEMA public is not supported", hint=hint)
    await call.access.check_admin(transaction, call.principal, "grant or revoke CREATE on schema public")
    grantee = owning.user_meant(changes, command.grantee)
    if grantee.lower() == PUBLIC and command.revoke:
        transaction.delete(SYSTEM_NAMESPACE, EVERYBODY_CREATES)
        users = await changes.catalog.users(transaction)
        if names := [name for name, user in users if user.creates is not False and not user.is_admin]:
            changes.notices.append(Notice(f"these users still have their own CREATE privilege: {listed(names)}"))
    elif grantee.lower() == PUBLIC:
        transaction.put(SYSTEM_NAMESPACE, EVERYBODY_CREATES, Json.dump({}), None)
    elif call.principal.local and await roles.is_unused(transaction, call, grantee):
        changes.notices.append(Notice(f"user {short(grantee)} does not exist, so nothing was changed"))
    else:
        holder = await roles.existing(transaction, call, grantee)
        holder = replace(holder, creates=not command.revoke)
        transaction.put(SYSTEM_NAMESPACE, (USER if isinstance(holder, User) else ROLE) + grantee, encode(holder), None)
        if command.revoke and isinstance(holder, User):
            subject = await call.access.with_roles(transaction, grantee, holder)
            if await call.access.may_create(transaction, subject):
                changes.notices.append(Notice(f"{grantee} can still create namespaces, through another grant"))


async def _on_schema(changes: Schema, command: pb.GrantSchemaCommand) -> None:
    transaction = changes.transaction
    rights = _rights(command.privileges, _OF_SCHEMA)
    record = await owning.own_schema(changes, command.name)
    grantee = EVERYBODY if command.grantee.lower() == PUBLIC else owning.user_meant(changes, command.grantee)
    number = 0 if grantee == EVERYBODY else (await roles.existing(transaction, changes.call, grantee)).id
    if command.revoke and USAGE in rights:  # each of the other rights includes it
        rights.add(CREATE)
        for table in await schemas.names_in(transaction, command.name, NAMESPACE):
            await changes.call.work.turn()
            old = await changes.get(table)
            left = tuple([one for one in old.grants if one.to != grantee])
            if left != old.grants:
                periods = access_periods.after_grants(old.periods, old.grants, left)
                await changes.change(table, grants=left, periods=periods)
                changes.notices[:] = [Notice(f"{grantee} also loses all privileges on the tables in this schema")]
    kept = [one for one in record.grants if one.to != grantee or one.right not in rights]
    added = [] if command.revoke else [Grant(grantee, right, id=number) for right in sorted(rights)]
    schemas.put(transaction, command.name, replace(record, grants=(*kept, *added)))


async def _on_tables(changes: Schema, command: pb.GrantSchemaCommand) -> None:
    call = changes.call
    words = set(command.privileges)
    if words >= _WRITES:
        words = words - _WRITES | {"WRITE"}
    elif words & _WRITES:
        message = "separate privileges for INSERT, UPDATE and DELETE are not supported"
        raise errors.error(errors.NOT_SUPPORTED, message, hint="specify all three, or use WRITE")
    rights = _rights(words | {"ADMIN"} if command.revoke and "ALL" in words else words, _OF_TABLES)
    if not await schemas.may_use(changes.transaction, await changes.subject(), command.name):
        raise schemas.no_schema(command.name)
    await roles.existing(changes.transaction, call, command.grantee)
    for table, _ in await changes.visible():
        await call.work.turn()
        if schema_of(table) == command.name:
            one = pb.GrantCommand(revoke=command.revoke, grantee=command.grantee, rights=rights, namespace=table)
            own = call.nested(pb.Request(grant=one))
            changes.notices += (await grants.grant(changes.transaction, own)).notices
