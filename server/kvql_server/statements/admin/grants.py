"""Carry out GRANT and REVOKE of rights on namespaces.

The record of a namespace contains the rights of other users on it. Rights on all namespaces are in the record of the
user or role that has them. ``ADMIN`` on all namespaces is the permission ``ADMIN`` of ``users.json``.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from kvql import errors
from kvql.language.full_names import is_temporary
from kvql.language.names import listed, sql_name, sql_table
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import KEY_BYTES_MAX, quote
from kvql_server.catalog import access_periods
from kvql_server.catalog.auth import ADMIN, BY_GATEWAY, NAMES, Subject, rights_on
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
_REVOCATIONS_MAX: Final = 20
"""The maximum number of statements in a hint. Repeating the REVOKE afterwards gives the next ones."""


class Source(NamedTuple):
    """A grant that still gives a privilege after a REVOKE."""

    role: str
    """The role that holds the grant. It is empty if the grantee holds it directly."""
    namespace: str
    """The name as it is written in a statement, or ``*``."""
    prefix: str
    right: int
    statement: str


class Outcome(NamedTuple):
    """The result of a GRANT or REVOKE on one namespace, or on ``*``."""

    has_changed: bool
    sources: Sequence[Source] = ()
    notices: Sequence[Notice] = ()


async def grant(transaction: Transaction, call: Call) -> Result:
    """Carry out ``GRANT … TO u`` and ``REVOKE … FROM u``."""
    if call.request.grant.role:
        return await roles.grant(transaction, call)
    outcome = await change(transaction, call)
    await refuse_ineffective(transaction, call, [outcome])
    return Result(notices=list(outcome.notices))


async def change(transaction: Transaction, call: Call) -> Outcome:
    """Grant or revoke privileges. Pass the outcome to ``refuse_ineffective`` before the statement ends."""
    command = call.request.grant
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
    has_changed = changed != record.grants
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
    if not command.revoke:
        return Outcome(has_changed)
    return Outcome(has_changed, *_left(await _subject(transaction, call, holder), name, record, min(rights)))


async def _everywhere(transaction: Transaction, call: Call, rights: Sequence[int], prefix: str) -> Outcome:
    """Carry out GRANT and REVOKE with ``ON NAMESPACE *``."""
    command = call.request.grant
    await call.access.check_admin(transaction, call.principal, "grant or revoke privileges on all namespaces")
    holder = await roles.existing(transaction, call, command.grantee)
    perms = holder.perms
    if ADMIN in rights:
        perms = () if command.revoke else (ADMINISTRATOR,)
    grants = _changed(call, holder.grants, [right for right in rights if right != ADMIN], prefix, holder.id)
    periods = access_periods.after_grants(holder.periods, holder.grants, grants)
    changed: User | Role = msgspec.structs.replace(holder, perms=perms, grants=grants, periods=periods)
    kind = USER if isinstance(holder, User) else ROLE
    transaction.put(SYSTEM_NAMESPACE, kind + command.grantee, encode(changed), None)
    if perms != holder.perms and command.revoke:
        await roles.keep_administrator(transaction, call)
    has_changed = perms != holder.perms or grants != holder.grants
    if not command.revoke:
        return Outcome(has_changed)
    return Outcome(has_changed, *await _left_anywhere(transaction, call, changed, min(rights)))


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


async def _subject(transaction: Transaction, call: Call, holder: User | Role) -> Subject:
    """Return the user or role that a REVOKE names, with everything that it holds."""
    name = call.request.grant.grantee
    if isinstance(holder, User):
        return await call.access.with_roles(transaction, name, holder)
    return Subject(name, holder.id, ADMINISTRATOR in holder.perms, frozenset({(name, holder.id)}), holder.grants)


def _source(grant: Grant, name: str, record: Namespace, grantee: str) -> Source:
    namespace = sql_table(name) if grant in record.grants else "*"
    role = "" if grant.to == grantee else grant.to
    return Source(role, namespace, grant.prefix, grant.right, written(grant, name, record, grantee))


def _left(subject: Subject, name: str, record: Namespace, right: int) -> tuple[list[Source], list[Notice]]:
    """Return the grants that still give a right on a namespace, and a notice if the right remains in any way."""
    if rights_on(subject, record).right < right:
        return [], []
    sources = [_source(one, name, record, subject.name) for one in subject.grants_on(record) if one.right >= right]
    why = "an administrator" if subject.is_admin else "the owner" if subject.owns(record) else ""
    if why:
        return sources, [Notice(f"{subject.name} still has all privileges on {record.noun} {name} as {why}")]
    message = f"{subject.name} still has the {NAMES[right]} privilege on {record.noun} {name}"
    return sources, [Notice(message, _origin(sources))]


async def _left_anywhere(
    transaction: Transaction, call: Call, holder: User | Role, right: int
) -> tuple[list[Source], list[Notice]]:
    """Do the same as ``_left`` for all namespaces."""
    subject = await _subject(transaction, call, holder)
    grantee = subject.name
    everywhere = [one for one in subject.grants if one.right >= right]
    for name, _ in sorted(subject.names):
        member = holder if name == grantee else await call.access.catalog.role(transaction, name)
        if member is not None and ADMINISTRATOR in member.perms:
            everywhere.append(Grant(name, ADMIN))
    sources = [_source(one, "", Namespace(""), grantee) for one in everywhere]
    owned = []
    for name, record in await call.access.catalog.namespaces(transaction):
        await call.work.turn()
        if is_temporary(name):
            continue
        grants = [one for one in subject.grants_on(record) if one.right >= right and one not in subject.grants]
        sources += [_source(one, name, record, grantee) for one in grants]
        if subject.owns(record):
            owned.append(name)
    notices = []
    if sources:
        notices.append(Notice(f"{grantee} still has the {NAMES[right]} privilege from other grants", _origin(sources)))
    if owned:
        notices.append(Notice(f"{grantee} still has all privileges as the owner of {listed(owned)}"))
    return sources, notices


def _origin(sources: Sequence[Source]) -> str:
    statements = list(dict.fromkeys(one.statement for one in sources))
    more = f", and {len(statements) - _SHOWN_MAX:,} more" if len(statements) > _SHOWN_MAX else ""
    return f"the privilege comes from {'; '.join(statements[:_SHOWN_MAX])}{more}"


async def refuse_ineffective(transaction: Transaction, call: Call, outcomes: Sequence[Outcome]) -> None:
    """Raise 55000 if a REVOKE has removed nothing, although other grants give the privilege on the keys that it names.

    ``call`` is the REVOKE, and ``outcomes`` has its result for each namespace.
    """
    command = call.request.grant
    sources = [source for outcome in outcomes for source in outcome.sources]
    if not sources or any(outcome.has_changed for outcome in outcomes):
        return
    privilege = NAMES[min(command.rights)]
    prefix = prefix_of(command.pattern) if command.HasField("pattern") else ""
    if wider := [one for one in sources if len(one.prefix) < len(prefix) and prefix.startswith(one.prefix)]:
        raise errors.error(
            errors.NOT_READY,
            f"cannot revoke {privilege} on {quote(pattern_of(prefix))} from {command.grantee}, "
            "because a wider grant includes it",
            hint=f"{_origin(wider[:1])}; revoke that grant, and then grant the prefixes that should remain",
            part=pb.PART_PATTERN,
        )
    if sources := [one for one in sources if one.prefix.startswith(prefix)]:
        needs_admin = any(one.role or one.namespace == "*" for one in sources)
        may_run = not needs_admin or (await call.access.subject(transaction, call.principal)).is_admin
        statements = _revocations(sources, command.grantee, by_prefix=bool(prefix))
        raise errors.error(
            errors.NOT_READY,
            f"{command.grantee} has no such grant to revoke, and would keep {privilege}: {_origin(sources)}",
            hint=f"{'run' if may_run else 'ask an administrator to run'} {'; '.join(statements[:_REVOCATIONS_MAX])}",
        )


def _revocations(sources: Sequence[Source], grantee: str, *, by_prefix: bool) -> list[str]:
    """Return the statements that take these grants away from the grantee, and from nobody else."""
    who = sql_name(grantee)
    statements = [f"REVOKE {sql_name(role)} FROM {who}" for role in sorted({one.role for one in sources} - {""})]
    own: dict[str, set[int]] = {}
    for one in sources:
        if not one.role:
            where = f" WHERE KEY LIKE {quote(pattern_of(one.prefix))}" if by_prefix else ""
            own.setdefault(one.namespace + where, set()).add(one.right)
    for scope, rights in own.items():
        privileges = ", ".join(NAMES[right] for right in sorted(rights))
        statements.append(f"REVOKE {privileges} ON NAMESPACE {scope} FROM {who}")
    return statements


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
