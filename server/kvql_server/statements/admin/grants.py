"""Carry out GRANT and REVOKE of rights on namespaces.

The record of a namespace contains the rights of other users on it. Rights on all namespaces are in the record of the
user or role that has them. ``ADMIN`` on all namespaces is the permission ``ADMIN`` of ``users.json``.

WHERE KEY can't be used with ADMIN or on a view. An INSERT that generates its own keys needs a grant without WHERE KEY,
because the keys would reveal how many hidden pairs there are.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from kvql import errors
from kvql.language.full_names import is_temporary
from kvql.language.names import sql_name, sql_table
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import KEY_BYTES_MAX, quote
from kvql_server.catalog import access_periods
from kvql_server.catalog.auth import ADMIN, BY_GATEWAY, NAMES, rights_on
from kvql_server.catalog.records import ADMIN as ADMINISTRATOR
from kvql_server.catalog.records import NAMESPACE, ROLE, USER, Grant, Namespace, Role, User, encode
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.request.context import Call
from kvql_server.statements.admin import roles
from kvql_server.transaction import Transaction

GRANTS_MAX: Final = 10_000
"""The maximum number of rights on one namespace. To share it with more users, grant the rights to a role."""
_PREFIX: Final = re.compile(r"(?:[^%_\\]|\\.)*%", re.DOTALL)
_SHOWN_MAX: Final = 3


async def grant(transaction: Transaction, call: Call) -> Result:
    """Carry out ``GRANT … TO u`` and ``REVOKE … FROM u``."""
    command = call.request.grant
    if command.role:
        return await roles.grant(transaction, call)
    rights = sorted(set(command.rights))
    if not rights or not set(rights) <= NAMES.keys():
        raise errors.error(errors.INVALID, "privilege must be READ, WRITE or ADMIN")
    prefix = prefix_of(command.pattern) if command.HasField("pattern") else ""
    if prefix and ADMIN in rights:
        raise errors.error(
            errors.INVALID, "ADMIN cannot be restricted to a key prefix", hint="grant READ or WRITE with WHERE KEY LIKE"
        )
    if not command.namespace:
        return await _everywhere(transaction, call, rights, prefix)
    name = command.namespace
    record = await call.access.existing(transaction, call.principal, name, ADMIN)
    if prefix and record.view is not None and not command.revoke:
        raise errors.error(
            errors.NOT_SUPPORTED,
            f"privileges on view {name} cannot be restricted to a key prefix",
            hint="omit WHERE KEY, and restrict the privileges on the view's tables instead",
            part=pb.PART_PATTERN,
        )
    holder = await roles.existing(transaction, call, command.grantee)
    changed = _changed(call, record.grants, rights, prefix, holder.id)
    if command.revoke and prefix and changed == record.grants:
        await _refuse_exception(transaction, call, holder, record, rights, prefix)
    if len(changed) > max(GRANTS_MAX, len(record.grants)):
        raise errors.error(
            errors.LIMIT,
            f"namespace {name} has too many grants (the limit is {GRANTS_MAX:,})",
            hint="grant the privileges to a role instead of to individual users",
        )
    periods = access_periods.after_grants(record.periods, record.grants, changed)
    record = msgspec.structs.replace(record, grants=changed, periods=periods)
    transaction.put(SYSTEM_NAMESPACE, NAMESPACE + name, encode(record), None)
    await call.access.follow_cache(transaction, call.principal, name, record, command.grantee if command.revoke else "")
    return Result(notices=await _left(transaction, call, record, rights) if command.revoke else [])


async def _everywhere(transaction: Transaction, call: Call, rights: Sequence[int], prefix: str) -> Result:
    """Carry out GRANT and REVOKE with ``ON NAMESPACE *``."""
    command = call.request.grant
    await call.access.check_admin(transaction, call.principal, "grant or revoke privileges on all namespaces")
    holder = await roles.existing(transaction, call, command.grantee)
    perms = holder.perms
    least = min(rights)
    if ADMIN in rights:
        perms = () if command.revoke else (ADMINISTRATOR,)
        rights = [right for right in rights if right != ADMIN]
    grants = _changed(call, holder.grants, rights, prefix, holder.id)
    if command.revoke and prefix and grants == holder.grants:
        await _refuse_exception(transaction, call, holder, Namespace(""), rights, prefix)
    periods = access_periods.after_grants(holder.periods, holder.grants, grants)
    changed: User | Role = msgspec.structs.replace(holder, perms=perms, grants=grants, periods=periods)
    kind = USER if isinstance(holder, User) else ROLE
    transaction.put(SYSTEM_NAMESPACE, kind + command.grantee, encode(changed), None)
    if perms != holder.perms and command.revoke:
        await roles.keep_administrator(transaction, call)
    return Result(notices=await _left_anywhere(transaction, call, least) if command.revoke else [])


def _changed(call: Call, grants: tuple[Grant, ...], rights: Sequence[int], prefix: str, id: int) -> tuple[Grant, ...]:
    """Return the rights on a namespace as they are after a GRANT or REVOKE. A REVOKE that names no keys also removes
    rights that cover only some keys."""
    command = call.request.grant
    named = [Grant(command.grantee, right, prefix, id) for right in rights]
    if not command.revoke:
        return (*grants, *(one for one in named if one not in grants))
    every = not command.HasField("pattern")
    return tuple(
        one
        for one in grants
        if not (one.to == command.grantee and one.right in rights and (every or one.prefix == prefix))
    )


async def _refuse_exception(
    transaction: Transaction, call: Call, holder: User | Role, record: Namespace, rights: Sequence[int], prefix: str
) -> None:
    """Raise 55000 if a wider grant gives a right on a prefix. A REVOKE can't cut a part out of that grant."""
    command = call.request.grant
    if isinstance(holder, User):
        grants = (await call.access.with_roles(transaction, command.grantee, holder)).grants_on(record)
    else:
        grants = (*[one for one in record.grants if (one.to, one.id) == (command.grantee, holder.id)], *holder.grants)
    for wider in grants:
        if wider.right >= min(rights) and prefix.startswith(wider.prefix):
            raise errors.error(
                errors.NOT_READY,
                f"cannot revoke {NAMES[min(rights)]} on {quote(pattern_of(prefix))} from {command.grantee}, "
                "because a wider grant includes it",
                hint=f"the privilege comes from {written(wider, command.namespace, record, command.grantee)}; "
                "revoke that grant, and then grant the prefixes that should remain",
                part=pb.PART_PATTERN,
            )


async def _left(transaction: Transaction, call: Call, record: Namespace, rights: Sequence[int]) -> list[Notice]:
    """Return a notice if the user still has the revoked right, for example through a role or a grant on all
    namespaces."""
    grantee, name = call.request.grant.grantee, call.request.grant.namespace
    user = await call.access.catalog.user(transaction, grantee)
    if user is None:
        return []
    subject = await call.access.with_roles(transaction, grantee, user)
    if rights_on(subject, record).right < min(rights):
        return []
    why = "an administrator" if subject.is_admin else "the owner" if subject.owns(record) else ""
    if why:
        return [Notice(f"{grantee} still has all privileges on {record.noun} {name} as {why}")]
    grants = [one for one in subject.grants_on(record) if one.right >= min(rights)]
    text = "; ".join(written(one, name, record, grantee) for one in grants[:3])
    message = f"{grantee} still has the {NAMES[min(rights)]} privilege on {record.noun} {name}"
    return [Notice(message, f"the privilege comes from {text}")]


async def _left_anywhere(transaction: Transaction, call: Call, right: int) -> list[Notice]:
    """Return a notice if a user still has a right somewhere, after it was revoked on ``*``."""
    grantee = call.request.grant.grantee
    user = await call.access.catalog.user(transaction, grantee)
    if user is None:
        return []
    subject = await call.access.with_roles(transaction, grantee, user)
    if subject.is_admin:
        return [Notice(f"{grantee} still has all privileges as an administrator")]
    names = []
    for name, record in await call.access.catalog.namespaces(transaction):
        await call.work.turn()
        if not is_temporary(name) and rights_on(subject, record).right >= right:
            names.append(name)
    if not names:
        return []
    shown = ", ".join(names[:_SHOWN_MAX]) + (f" and {len(names) - _SHOWN_MAX:,} more" if names[_SHOWN_MAX:] else "")
    hint = f"a REVOKE on * only removes the grants on *; to see the others, run SHOW GRANTS FOR {sql_name(grantee)}"
    return [Notice(f"{grantee} still has the {NAMES[right]} privilege on {shown}", hint)]


def written(grant: Grant, name: str, record: Namespace, holder: str) -> str:
    """Return the GRANT statement that gives a right, to show it to a user. ``holder`` is the name after TO if ``grant``
    contains no name."""
    if grant is BY_GATEWAY:
        return f"GRANT {sql_name(grant.to)} TO {sql_name(holder)}"
    namespace = sql_table(name) if grant in record.grants else "*"
    where = f" WHERE KEY LIKE {quote(pattern_of(grant.prefix))}" if grant.prefix else ""
    return f"GRANT {NAMES[grant.right]} ON NAMESPACE {namespace}{where} TO {sql_name(grant.to or holder)}"


# ── patterns ──────────────────────────────────────────────────────────────────────────────────────────────────────


def prefix_of(pattern: str) -> str:
    """Return the prefix that a pattern such as ``'ann%'`` means. Raises error 22023 for other patterns."""
    prefix = re.sub(r"\\(.)", r"\1", pattern.removesuffix("%"), flags=re.DOTALL)
    if _PREFIX.fullmatch(pattern) is None:
        raise errors.error(
            errors.INVALID,
            "the key pattern of a grant must be a prefix followed by %",
            hint=f"use KEY LIKE {quote(pattern_of(prefix))}",
            part=pb.PART_PATTERN,
        )
    if len(prefix.encode()) > KEY_BYTES_MAX:
        raise errors.error(
            errors.INVALID, f"key prefix is too long (the limit is {KEY_BYTES_MAX:,} bytes)", part=pb.PART_PATTERN
        )
    return prefix


def pattern_of(prefix: str) -> str:
    """Return the pattern for all keys with a prefix."""
    return re.sub(r"([%_\\])", r"\\\1", prefix) + "%"
