"""Carry out SHOW USERS, SHOW ROLES and SHOW GRANTS. Administrators see all users, roles and rights. Others see only
their own, and those on the namespaces that they administer.

A transaction that has read a list cannot commit after the list has changed."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Final, TypeVar

from kvql import errors
from kvql.result import Notice, Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.catalog import schemas
from kvql_server.catalog.auth import ADMIN, NAMES, Subject, rights_on
from kvql_server.catalog.records import EVERYBODY_CREATES, Grant, Role, User
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.request.context import Call
from kvql_server.statements.admin import roles, server_settings, sessions, status
from kvql_server.statements.admin.grants import pattern_of
from kvql_server.system.user_limits import MAX_UNREVIEWED_ROWS, limit_text
from kvql_server.transaction import Transaction

USERS: Final = (
    ResultColumn("user", Type.TEXT), ResultColumn("administrator", Type.BOOLEAN), ResultColumn("roles", Type.TEXT),
)  # fmt: skip
ROLES: Final = (ResultColumn("role", Type.TEXT), ResultColumn("users", Type.TEXT))
GRANTS: Final = (
    ResultColumn("namespace", Type.TEXT), ResultColumn("grantee", Type.TEXT), ResultColumn("right", Type.TEXT),
    ResultColumn("keys", Type.TEXT),
)  # fmt: skip

T = TypeVar("T")
_Rows = list[tuple[str, str, str, str | None]]


async def show(transaction: Transaction, call: Call) -> Result:
    command = call.request.access_list
    if command.what == pb.AccessListCommand.SESSIONS:
        return await sessions.show(transaction, call)
    if command.what == pb.AccessListCommand.STATUS:
        return await status.show(transaction, call)
    if command.what == pb.AccessListCommand.SETTINGS:
        return await server_settings.show(transaction, call)
    subject = await call.access.subject(transaction, call.principal)
    if command.what == pb.AccessListCommand.USERS:
        return await _users(transaction, call, subject)
    if command.what == pb.AccessListCommand.ROLES:
        return await _roles(transaction, call, subject)
    if command.what == pb.AccessListCommand.GRANTS:
        return await _grants(transaction, call, subject)
    raise errors.error(errors.INVALID, "unrecognized kind of SHOW statement")


async def _listed(transaction: Transaction, subject: Subject, read: Callable[[Transaction], Awaitable[T]]) -> T:
    """Read all users or all roles. Guard the list only for administrators: others see just their own records, which
    ``Access.subject`` has guarded, and a conflict would reveal changes of the rest."""
    with nullcontext() if subject.is_admin else transaction.looking():
        return await read(transaction)


async def _users(transaction: Transaction, call: Call, subject: Subject) -> Result:
    rows = []
    notices = []
    for name, user in await _listed(transaction, subject, call.access.catalog.users):
        await call.work.turn()
        if subject.is_admin or name == subject.name:
            held = await call.access.with_roles(transaction, name, user)
            names = sorted(role for role, _ in held.names if role != name)
            rows.append((name, held.is_admin, ", ".join(names)))
            if limits := limit_text(name, user.limits):
                has_budget = MAX_UNREVIEWED_ROWS in user.limits
                hint = "to see how much is used, run SELECT * FROM pg_user_budgets" if has_budget else None
                notices.append(Notice(limits, hint))
            if not user.can_login:
                notices.append(Notice(f"user {name} is not permitted to log in (NOLOGIN)"))
    return Result(USERS, rows, len(rows), notices=notices)


async def _roles(transaction: Transaction, call: Call, subject: Subject) -> Result:
    users = await call.access.catalog.users(transaction) if subject.is_admin else []
    rows = []
    for name, role in await _listed(transaction, subject, call.access.catalog.roles):
        await call.work.turn()
        if subject.is_admin:
            rows.append((name, ", ".join(user for user, record in users if record.roles.get(name) == role.id)))
        elif (name, role.id) in subject.names:
            rows.append((name, subject.name))
    return Result(ROLES, rows, len(rows))


async def _grants(transaction: Transaction, call: Call, subject: Subject) -> Result:
    """Return the rights that SHOW GRANTS lists, sorted by namespace. ``SHOW GRANTS FOR u`` includes the rights of the
    roles of ``u``."""
    catalog, named = call.access.catalog, call.request.access_list.user
    wanted: frozenset[tuple[str, int]] | None = None
    # for other names, search only the grants that the caller may see, which do not reveal whether such a user exists
    if named and (subject.is_admin or named in dict(subject.names)):
        record = await roles.existing(transaction, call, named)
        wanted = frozenset({(named, record.id)})
        if isinstance(record, User):
            wanted = (await call.access.with_roles(transaction, named, record)).names

    def is_shown(grantee: str, id: int, administers: bool) -> bool:
        is_wanted = named in ("", grantee) if wanted is None else (grantee, id) in wanted
        return is_wanted and (administers or (grantee, id) in subject.names)

    rows: _Rows = []
    holders: list[tuple[str, User | Role]] = [
        *await _listed(transaction, subject, catalog.users),
        *await _listed(transaction, subject, catalog.roles),
    ]
    for name, holder in sorted(holders, key=lambda pair: pair[0]):
        await call.work.turn()
        if is_shown(name, holder.id, subject.is_admin):
            if roles.is_administrator(holder):
                rows.append(("*", name, NAMES[ADMIN], None))
            rows += [_row("*", name, grant) for grant in holder.grants]
            if holder.creates:
                rows.append(("public.", name, "CREATE", None))
    if await transaction.get(SYSTEM_NAMESPACE, EVERYBODY_CREATES) is not None:
        rows.append(("public.", "PUBLIC", "CREATE", None))
    for name, namespace in await catalog.namespaces(transaction):
        administers = rights_on(subject, namespace).right >= ADMIN
        for grant in namespace.grants:
            await call.work.turn()
            if is_shown(grant.to, grant.id, administers) and await _exists(transaction, call, grant):
                rows.append(_row(name, grant.to, grant))
    for name, schema in (await schemas.schemas(transaction)).items():
        for grant in schema.grants:
            await call.work.turn()
            exists = grant.to == schemas.EVERYBODY or await _exists(transaction, call, grant)
            if exists and is_shown(grant.to, grant.id, subject.is_admin or schema.belongs_to(subject)):
                right = "USAGE" if grant.right == schemas.USAGE else "CREATE"
                rows.append((f"{name}.", grant.to or "PUBLIC", right, None))
    return Result(GRANTS, rows, len(rows))


async def _exists(transaction: Transaction, call: Call, grant: Grant) -> bool:
    """Return whether the user or role that got a right still exists. If it was dropped, a new user or role with the
    same name does not have this right."""
    catalog = call.access.catalog
    found = await catalog.user(transaction, grant.to) or await catalog.role(transaction, grant.to)
    return found is not None and found.id == grant.id


def _row(namespace: str, grantee: str, grant: Grant) -> tuple[str, str, str, str | None]:
    return namespace, grantee, NAMES[grant.right], pattern_of(grant.prefix) if grant.prefix else None
