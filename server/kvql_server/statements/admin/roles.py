"""Carry out CREATE ROLE, DROP ROLE, and GRANT and REVOKE of roles. Also find users and roles by their names."""

from __future__ import annotations

from contextlib import closing

from kvql import errors
from kvql.errors import Error
from kvql.language.names import nearest, quoted, short
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.catalog import access_periods
from kvql_server.catalog.records import ADMIN, BUILT_IN, KNOWN, ROLE, USER, Role, User, encode
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.model import common_errors
from kvql_server.model.validation import check_user_name
from kvql_server.request.context import Call
from kvql_server.system.user_limits import row_limits
from kvql_server.transaction import Transaction


async def create(transaction: Transaction, call: Call) -> Result:
    """Carry out ``CREATE ROLE r``."""
    await call.access.check_admin(transaction, call.principal, "create role")
    name = call.request.create_role.role
    transaction.put(SYSTEM_NAMESPACE, ROLE + name, encode(Role(id=await new_id(transaction, call, name))), None)
    return Result()


async def drop(transaction: Transaction, call: Call) -> Result:
    """Carry out ``DROP ROLE r``. Its users lose the rights that the role gave them."""
    await call.access.check_admin(transaction, call.principal, "drop role")
    name = call.request.drop_role.role
    if call.request.drop_role.if_exists and await is_unused(transaction, call, name):
        return Result(notices=[common_errors.skipped(common_errors.missing_role("role", short(name)), call.dialect)])
    role = await call.access.catalog.role(transaction, name)
    if role is None:
        raise await unknown(transaction, call, name, "role")
    transaction.delete(SYSTEM_NAMESPACE, ROLE + name)
    for member, user in await call.access.catalog.users(transaction):
        await call.work.turn()
        if user.roles.get(name) == role.id:
            others = {one: id for one, id in user.roles.items() if one != name}
            put_user(transaction, member, access_periods.with_roles(user, others))
    if is_administrator(role):
        await keep_administrator(transaction, call)
    return Result()


async def is_unused(transaction: Transaction, call: Call, name: str) -> bool:
    """Return whether neither a user nor a role has this name. IF EXISTS must not hide that it is of the other kind."""
    catalog = call.access.catalog
    return not (name in BUILT_IN or await catalog.user(transaction, name) or await catalog.role(transaction, name))


async def grant(transaction: Transaction, call: Call) -> Result:
    """Carry out ``GRANT role TO user`` and ``REVOKE role FROM user``."""
    await call.access.check_admin(transaction, call.principal, "grant or revoke roles")
    command, catalog = call.request.grant, call.access.catalog
    role = BUILT_IN.get(command.role) or await catalog.role(transaction, command.role)
    if role is None:
        raise await unknown(transaction, call, command.role, "role", 2)
    user = await user_named(transaction, call, command.grantee)
    has = user.roles.get(command.role) == role.id
    if has != command.revoke:
        what = f"user {command.grantee} {'already has' if has else 'does not have'} role {command.role}"
        return Result(notices=[Notice(what)])
    roles = {name: id for name, id in user.roles.items() if name != command.role}
    if not command.revoke:
        roles[command.role] = role.id
    put_user(transaction, command.grantee, access_periods.with_roles(user, roles))
    if command.revoke and is_administrator(role):
        await keep_administrator(transaction, call)
    return Result()


# ── users and roles by name ───────────────────────────────────────────────────────────────────────────────────────


def put_user(transaction: Transaction, name: str, user: User) -> None:
    transaction.put(SYSTEM_NAMESPACE, USER + name, encode(user), None)


async def new_id(transaction: Transaction, call: Call, name: str) -> int:
    """Return the id for a new user or role, and store that the name was used. Raises error 42710 if the name is taken.
    A user and a role cannot have the same name, because GRANT accepts both."""
    catalog = call.access.catalog
    check_user_name(name)
    if name in BUILT_IN:
        raise errors.error(errors.INVALID, f'"{name}" is a reserved name', item=1, part=pb.PART_NAME)
    for kind, found in (
        ("user", await catalog.user(transaction, name)),
        ("role", await catalog.role(transaction, name)),
    ):
        if found is not None:
            error = errors.error(errors.DUPLICATE_USER, f"{kind} {name} already exists", item=1, part=pb.PART_NAME)
            raise common_errors.as_duplicate(error, "role", name)
    is_first = await transaction.get(SYSTEM_NAMESPACE, KNOWN + name) is None
    transaction.put(SYSTEM_NAMESPACE, KNOWN + name, Json.dump({}), None)
    return 0 if is_first else transaction.revision


async def user_named(transaction: Transaction, call: Call, name: str) -> User:
    """Return the record of a user. Raise error 42704 if there is none."""
    user = await call.access.catalog.user(transaction, name)
    if user is None:
        raise await unknown(transaction, call, name, "user")
    return user


async def existing(transaction: Transaction, call: Call, name: str) -> User | Role:
    """Return the user or role of this name. Raises error 42704 if the name is unknown."""
    catalog = call.access.catalog
    found = await catalog.user(transaction, name) or await catalog.role(transaction, name)
    if found is None:
        raise await unknown(transaction, call, name, "user or role")
    return found


async def unknown(transaction: Transaction, call: Call, name: str, kind: str, item: int = 1) -> Error:
    """Return the error 42704. Its hint has a similar name if the user is an administrator: others may not know which
    users exist."""
    if name in BUILT_IN and kind != "user":
        return errors.error(
            errors.PERMISSION_DENIED,
            f"role {name} is built in and cannot be changed",
            hint="use CREATE ROLE to define a role with different privileges",
            item=item,
            part=pb.PART_NAME,
        )
    hint = None
    if await call.access.is_admin(transaction, call.principal):
        with transaction.looking():
            users = [name for name, _ in await call.access.catalog.users(transaction)]
            held = [name for name, _ in await call.access.catalog.roles(transaction)]
        near = nearest(name, [*(users if kind != "role" else ()), *(held if kind != "user" else ())])
        if name in users or name in held:
            hint = f"{name} is a {'user' if name in users else 'role'}"
        elif near is not None:
            hint = f"did you mean {quoted(near)}?"
    return common_errors.missing_role(kind, name, hint, item)


async def keep_administrator(transaction: Transaction, call: Call, action: str = "lose the ADMIN privilege") -> None:
    """Raise error 2BP01 if the transaction leaves the store without an administrator. Raise no error if there was none
    before, as in a store that only programs without a server have used."""
    if await _has_administrator(transaction, call):
        return
    with closing(transaction.newest()) as newest:
        if not await _has_administrator(newest, call):
            return
    raise errors.error(
        errors.STILL_NEEDED,
        f"the last administrator cannot {action}",
        hint="make another user an administrator first: GRANT ADMIN ON NAMESPACE * TO …",
    )


async def _has_administrator(transaction: Transaction, call: Call) -> bool:
    for name, user in await call.access.catalog.users(transaction):
        await call.work.turn()
        if row_limits(user.limits) or not user.can_login:  # such a user couldn't lift their own restriction
            continue
        if user.is_admin or (user.roles and (await call.access.with_roles(transaction, name, user)).is_admin):
            return True
    return False


def is_administrator(record: User | Role) -> bool:
    return ADMIN in record.perms
