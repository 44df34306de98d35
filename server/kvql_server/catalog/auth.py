"""Decide which rights a user has on a namespace.

The owner of a namespace and administrators have all rights. Others have what GRANT gave them or their roles: READ,
WRITE (which includes READ) or ADMIN, on all keys or on those with a prefix. Rights are read from the stored records for
each statement, never from an access token. If they change before the transaction commits, the commit fails.

For users without rights, a namespace looks as if it did not exist (error 3F000). Only an attempt to create it reveals
that the name is taken (error 42501).
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import closing
from copy import copy
from itertools import chain
from typing import Any, Final

import msgspec
from msgspec import Struct

from kvql import errors
from kvql.errors import Error, Reason
from kvql.language.full_names import is_temporary, schema_of
from kvql.language.names import is_data_file, likely_meant, nearest, short, sql_name, sql_table
from kvql.language.namespace_options import SECRET
from kvql.protocol import phrases
from kvql.support.recent import Recent
from kvql.support.records import NamedTuple
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog import access_periods, cache_helpers
from kvql_server.catalog.records import ADMIN as ADMINISTRATOR
from kvql_server.catalog.records import (
    BUILT_IN,
    EVERYBODY_CREATES,
    GATEWAY,
    NAMESPACE,
    PUBLIC,
    Catalog,
    Dropped,
    Grant,
    Namespace,
    Period,
    Role,
    User,
    encode,
)
from kvql_server.engines.base import SYSTEM_NAMESPACE, Pause, at_once
from kvql_server.model import validation
from kvql_server.model.history_horizon import NEVER, Horizon
from kvql_server.model.permitted_key_ranges import Keys, Reach
from kvql_server.system.settings import Settings
from kvql_server.transaction import Transaction

LOCAL_USER: Final = "admin"
"""The user name of a program that opens a store without a server. A server's first administrator has the same name. So
if a server opens the folder later, this administrator owns the namespaces that the program created."""
CREATES: Final = "the first PUT or UPSERT creates it"
_READ_ONLY: Final = "the catalog is read-only"
_LOOKED_AT_MAX: Final = 200
"""The maximum number of existing names that are compared with the unknown name of a namespace, to suggest a similar
one. To compare so many takes 3 ms, in which the server does nothing else."""
_KEPT_MAX: Final = 10_000
"""The maximum number of users, and of pairs of user and namespace, whose rights are kept in memory."""
READ, WRITE, ADMIN = pb.RIGHT_READ, pb.RIGHT_WRITE, pb.RIGHT_ADMIN
NAMES: Final[dict[int, str]] = {READ: "READ", WRITE: "WRITE", ADMIN: "ADMIN"}


class Principal(Struct, frozen=True):
    """The user who sent a request. ``local`` is true in a program that uses a store without a server; this user is
    always an administrator. ``generation`` and ``login`` come from the access token: the number of the user's password,
    and the login to which the token belongs. ``id`` is ``User.id``."""

    name: str
    local: bool = False
    generation: int = 0
    login: str = ""
    id: int = 0
    text_keys: bool = False
    """Whether keys may contain dots and spaces in namespaces that this request creates. Redis clients need that."""
    temporary: str = ""
    """The temporary schema of the session."""
    writes_into: str = ""
    """The materialized view whose rows this request may write."""
    expands: str = ""
    """The materialized view for which a query reads the definition instead of the rows."""


LOCAL: Final = Principal(LOCAL_USER, local=True)
BY_GATEWAY: Final = Grant(GATEWAY, READ, id=BUILT_IN[GATEWAY].id)
"""The right that users with the role ``gateway`` have on each public namespace."""


class Subject(NamedTuple):
    """A user, with everything that decides about the user's rights."""

    name: str
    id: int
    is_admin: bool
    names: frozenset[tuple[str, int]]
    """The names of the user and of the user's roles, each with its id."""
    grants: tuple[Grant, ...]
    """The rights on all namespaces."""
    temporary: str = ""
    memberships: tuple[Period, ...] = ()
    """The periods in which grants to the user's own name, and to present or former roles, have applied."""
    periods: tuple[Period, ...] = ()
    """The periods in which the user has had rights on all namespaces."""
    creates: bool = False
    """Whether the user, or one of their roles, has CREATE on the schema ``public``."""

    def owns(self, record: Namespace) -> bool:
        return record.owner == self.name and record.owner_id == self.id

    def is_locked_out(self, name: str) -> bool:
        """Return whether a name or a storage is in the temporary schema of another session."""
        return is_temporary(name) and not name.startswith(f"{self.temporary}.")

    @property
    def is_gateway(self) -> bool:
        return (BY_GATEWAY.to, BY_GATEWAY.id) in self.names

    def grants_on(self, record: Namespace) -> tuple[Grant, ...]:
        """Return the grants that give this user rights on a namespace."""
        public = (BY_GATEWAY,) if PUBLIC in record.options and self.is_gateway else ()
        return (*(g for g in record.grants if (g.to, g.id) in self.names), *self.grants, *public)


def check_login(principal: Principal, user: User | None, *, begins: bool = False) -> User:
    """Return ``user``, the record of the user who sent a request. Raises error 28000 if the user was dropped or has a
    new password. A session in which users have changed their own password goes on; but if ``begins`` is true, for a new
    call, they need a new access token."""
    if user is None:
        raise errors.error(errors.TOKEN_INVALID, f"user {principal.name} no longer exists", hint="log in again")
    if user.generation == principal.generation:
        return user
    for one in user.by_password():
        if one.generation == principal.generation or (one.login and one.login == principal.login and not begins):
            return user
    if not user.can_login:
        raise login_forbidden(principal.name, errors.TOKEN_INVALID)
    if user.suspensions:  # the cause may be NOLOGIN or a new password
        raise errors.error(errors.TOKEN_INVALID, f"user {principal.name} has been logged out", hint="log in again")
    raise errors.error(errors.TOKEN_INVALID, f"the password for user {principal.name} has changed", hint="log in again")


def login_forbidden(name: str, sqlstate: str) -> Error:
    """Return the error for a user with NOLOGIN. Clients log in again after 28000, and give up after 28P01."""
    hint = f"ask an administrator to run ALTER USER {sql_name(name)} LOGIN"
    return errors.error(sqlstate, f"user {name} is not permitted to log in", hint=hint)


_LOCAL: Final = Subject(LOCAL_USER, 0, True, frozenset(), ())


class Rights(NamedTuple):
    """The rights of a user on one namespace. ``right`` is the highest that the user has on any key, or 0. ``reach``
    says for which keys; it is None if the user may write all keys."""

    right: int
    reach: Reach | None = None
    published: int = 0
    """If this is not 0, the user sees only later revisions: the history before the namespace became public is hidden
    from gateways."""
    horizon: Horizon | None = None
    """How far back the user may read. It is None if the user's grants are as old as the namespace."""


_ALL: Final = Rights(ADMIN)
_NONE: Final = Rights(0, Reach(Keys(()), Keys(())))


def rights_on(subject: Subject, record: Namespace) -> Rights:
    """Return the rights of a user on a namespace. Only its own session has any on a temporary table."""
    if record.storage and is_temporary(record.storage):
        return _NONE if subject.is_locked_out(record.storage) else _ALL
    if subject.is_admin or subject.owns(record):
        return _ALL
    grants = subject.grants_on(record)
    if not grants:
        return _NONE
    reads = None if any(not g.prefix for g in grants) else Keys([g.prefix for g in grants])
    writing = [g for g in grants if g.right >= WRITE]
    writes = None if any(not g.prefix for g in writing) else Keys([g.prefix for g in writing])
    # gateways do not see what was in the namespace before it became public, unless another grant is for all keys
    hidden = BY_GATEWAY in grants and all(g is BY_GATEWAY or g.prefix for g in grants)
    published = record.published if hidden else 0
    periods = [*subject.periods, *access_periods.through(subject.memberships, record.grants, record.periods)]
    if periods and BY_GATEWAY in grants:
        periods.append(Period(GATEWAY, since=record.published + 1, time=NEVER))
    horizon = access_periods.horizon(periods, record.since)
    return Rights(max(g.right for g in grants), None if writes is None else Reach(reads, writes), published, horizon)


def _new_options(settings: Settings) -> dict[str, Any]:
    options: dict[str, Any] = {} if settings.keys == "word" else {"keys": settings.keys}
    if settings.max_value_bytes != validation.USUAL_LIMIT.size:
        options["max_value_bytes"] = settings.max_value_bytes
    return options


class Access:
    """Checks whether a user may use a namespace, and tells the transaction which keys the user may read and write."""

    def __init__(self, catalog: Catalog, settings: Settings, start_namespace: str = "") -> None:
        self.catalog = catalog
        self.new_options = _new_options(settings)
        """The options that every new namespace gets from the server's settings."""
        self._everyone_creates = settings.create_namespaces == "everyone"
        self._owners_publish = settings.publish == "owners"
        self._start_namespace = start_namespace
        self._subjects: Recent[str, tuple[User, list[Role], Subject]] = Recent(_KEPT_MAX)
        """A cache of users with their roles. Each user is kept together with the stored records from which it was made:
        if they have changed, it is made again."""
        self._rights: Recent[tuple[str, str], tuple[Subject, Namespace, Rights]] = Recent(_KEPT_MAX)
        """A cache of the rights of users on namespaces. The rights are kept together with the stored records from which
        they were computed: if those have changed, the rights are computed again."""

        self._found: Recent[tuple[str, str], tuple[int | None, Principal, Namespace | None, Rights]] = Recent(_KEPT_MAX)
        """A cache of namespaces with the rights of users, by the names of both. Each is kept together with the revision
        of the last commit that changed the catalog: after a later commit, it is read again."""

    # ── users ─────────────────────────────────────────────────────────────────────────────────────────────────────

    async def subject(self, transaction: Transaction, principal: Principal) -> Subject:
        """Return the user with all roles. In a transaction that began earlier, these are the roles that the user has
        now. Raises error 28000 if the user was dropped, or has a new password."""
        if principal.local:
            return _LOCAL._replace(temporary=principal.temporary) if principal.temporary else _LOCAL
        # read the user in the transaction too, so that it cannot commit after a change of the user's rights
        subject = await self._subject(transaction, principal)
        return await self._subject_now(transaction, principal) if transaction.is_block else subject

    async def _subject_now(self, transaction: Transaction, principal: Principal) -> Subject:
        """Return the user with the roles that the newest commits contain."""
        with closing(transaction.newest()) as newest:
            return await self._subject(newest, principal)

    async def _subject(self, transaction: Transaction, principal: Principal) -> Subject:
        user = check_login(principal, await self.catalog.user(transaction, principal.name))
        known = self._subjects.get(principal.name)
        if known is not None and known[0] is user and not user.roles:
            subject = known[2]
        else:
            subject = await self.with_roles(transaction, principal.name, user)
        return subject._replace(temporary=principal.temporary) if principal.temporary else subject

    async def with_roles(self, transaction: Transaction, name: str, user: User) -> Subject:
        """Return the user ``name`` with all roles."""
        roles = {role: BUILT_IN.get(role) or await self.catalog.role(transaction, role) for role in user.roles}
        held = {name: role for name, role in roles.items() if role is not None and role.id == user.roles[name]}
        known = self._subjects.get(name)
        if known is not None and known[0] is user and list(map(id, known[1])) == list(map(id, held.values())):
            return known[2]
        memberships = access_periods.memberships(name, user, {one: role.id for one, role in held.items()})
        former = {one.to for one in user.memberships}.difference(held)
        holders: list[User | Role | None] = [user, *held.values()]
        holders += [await self.catalog.role(transaction, one) for one in sorted(former)]
        periods = [access_periods.through(memberships, one.grants, one.periods) for one in holders if one is not None]
        subject = Subject(
            name,
            user.id,
            user.is_admin or any(ADMINISTRATOR in role.perms for role in held.values()),
            frozenset({(name, user.id), *((name, role.id) for name, role in held.items())}),
            (*user.grants, *(grant for role in held.values() for grant in role.grants)),
            memberships=tuple(memberships),
            periods=tuple(chain.from_iterable(periods)),
            creates=user.creates is not False or any(role.creates for role in held.values()),
        )
        self._subjects[name] = user, list(held.values()), subject
        return subject

    async def is_admin(self, transaction: Transaction, principal: Principal) -> bool:
        """Return whether the user is an administrator. Raises error 28000 if the user does not exist any more."""
        return (await self.subject(transaction, principal)).is_admin

    async def check_admin(self, transaction: Transaction, principal: Principal, what: str) -> None:
        """Raise error 42501 unless the user is an administrator. ``what`` says what only administrators may do."""
        if not await self.is_admin(transaction, principal):
            raise errors.error(
                errors.PERMISSION_DENIED, f"permission denied to {what}", hint="only administrators can do this"
            )

    async def may_create(self, transaction: Transaction, subject: Subject) -> bool:
        """Return whether the user may create schemas, and objects in the schema ``public``."""
        if subject.is_admin or self._why_nobody_creates(subject):
            return subject.is_admin
        return subject.creates or await transaction.get(SYSTEM_NAMESPACE, EVERYBODY_CREATES) is not None

    def _why_nobody_creates(self, subject: Subject) -> str:
        """Return why no grant would let a user create namespaces, or an empty string if one would."""
        if subject.is_gateway:
            return "users with the gateway role cannot create namespaces"
        return "" if self._everyone_creates else "on this server, only administrators can create namespaces"

    def creation_hint(self, subject: Subject) -> str:
        """Return the hint for a user who may not create namespaces."""
        grant = f"GRANT CREATE ON SCHEMA public TO {sql_name(subject.name)}"
        return self._why_nobody_creates(subject) or f"to create namespaces, ask an administrator to run {grant}"

    async def check_publishing(self, transaction: Transaction, principal: Principal, what: str) -> None:
        """Raise error 42501 if the user may not decide what everybody can read, not even of an own namespace. ``what``
        says what the user wants to do."""
        if not self._owners_publish:
            await self.check_admin(transaction, principal, what)

    # ── namespaces ────────────────────────────────────────────────────────────────────────────────────────────────

    async def follow_cache(
        self, transaction: Transaction, principal: Principal, name: str, record: Namespace, revoked_from: str = ""
    ) -> None:
        """Pass the new owner or grants of a namespace on to its helper namespaces, if it is a cache."""
        subject = await self.subject(transaction, principal)
        await cache_helpers.follow(
            self.catalog, transaction, name, record, lambda one: rights_on(subject, one).right >= ADMIN, revoked_from
        )

    async def give_to_cache(self, transaction: Transaction, principal: Principal, name: str) -> None:
        """If a new namespace is a helper of a cache, give it the cache's owner and grants. Raises error 42501 unless
        the user may write all keys of the cache."""
        record = await self.catalog.namespace(transaction, name)
        if record is None or not cache_helpers.has_helper_name(name):
            return
        subject = await self.subject(transaction, principal)
        if (cache := await cache_helpers.cache_of(self.catalog, transaction, name, record)) is None:
            await self._check_grant_to_create(transaction, subject, name)  # its name may have spared it this check
            return
        rights = rights_on(subject, cache)
        if rights.reach is not None:
            raise refused(name, "the name is taken; ask its owner for a GRANT, or choose another name", "table")
        transaction.put(SYSTEM_NAMESPACE, NAMESPACE + name, encode(cache_helpers.following(record, cache)), None)

    async def with_pairs(self, transaction: Transaction, principal: Principal, name: str) -> Namespace:
        """Return the namespace ``name`` for reading, as ``existing`` does. Raises error 0A000 if it is a view."""
        record = await self.find(transaction, principal, name)
        if record is None or record.view is not None:
            raise await self.no_such(transaction, principal, name) if record is None else of_view(name)
        return record

    async def existing(
        self, transaction: Transaction, principal: Principal, name: str, right: int = READ, *, is_queue: bool = False
    ) -> Namespace:
        """Return the namespace ``name``. Raises error 3F000 if it does not exist or the user may not read it, and 42501
        if the user lacks the ``right``."""
        if right > READ and is_of_catalog(name) and await self.catalog.namespace(transaction, name) is None:
            raise refused(short(name), _READ_ONLY)
        record = await self.find(transaction, principal, name, right)
        if record is None:
            raise await self.no_such(transaction, principal, name, is_table=is_queue, is_queue=is_queue)
        return record

    async def find(
        self, transaction: Transaction, principal: Principal, name: str, right: int = READ
    ) -> Namespace | None:
        """Return the namespace ``name``, or None if it does not exist or the user may not read it. Raises error 42501
        if the user may read it, but lacks the ``right``."""
        changed = transaction.changed(SYSTEM_NAMESPACE)
        known = self._found.get((principal.name, name))
        if known is None or known[0] != changed or (known[1] is not principal and known[1] != principal):
            known = changed, principal, *await self._look_up(transaction, principal, name)
            # a namespace that does not exist yet gets a new record at each revision
            if changed is not None and (known[2] is None or known[2].since < transaction.revision):
                self._found[principal.name, name] = known
        record, rights = known[2], known[3]
        if record is None or not rights.right:
            return None
        if rights.right < right:
            raise lacking(name, record, principal.name, right)
        if right == WRITE and (record.view or record.materialized):
            _check_view_write(principal, name, record)
        transaction.open(name, record.storage_of(name), rights.reach, record.conversion)
        transaction.names.horizons[name] = rights.horizon
        if record.constrained and right > READ:
            transaction.writing.constrain(name)
        if SECRET in record.options:
            transaction.names.secrets.setdefault(name, {})
        if record.has_collections:
            transaction.names.with_collections.add(name)
        if record.has_collections and right > READ:
            transaction.writing.watch_heads(record.storage_of(name))
        return record

    async def reach(self, transaction: Transaction, principal: Principal, name: str) -> Reach | None:
        """Return the keys of a namespace that the user may use, without opening it. None means all keys."""
        return (await self._look_up(transaction, principal, name))[1].reach

    async def _look_up(
        self, transaction: Transaction, principal: Principal, name: str
    ) -> tuple[Namespace | None, Rights]:
        """Read the record of a namespace, and return it with the user's rights."""
        validation.check_known(name)
        subject = await self.subject(transaction, principal)
        record = await self.catalog.namespace(transaction, name)
        if record is None and principal.local and name == self._start_namespace:
            # In a store without a server, the first namespace is created by the first write. If a program reads it
            # earlier, it looks empty.
            validation.check_namespace(name)
            record = await self.catalog.new(transaction, name, principal.name, self.new_options)
        if record is None:
            return None, _NONE
        if subject.is_admin and not transaction.is_block and not is_temporary(name):
            return record, _ALL
        rights = await self.rights(transaction, principal, subject, name, record)
        if rights.published > record.since:
            record = msgspec.structs.replace(record, since=rights.published)
        return record, rights

    async def rights(
        self, transaction: Transaction, principal: Principal, subject: Subject, name: str, record: Namespace
    ) -> Rights:
        """Return the rights of a user on the namespace ``name``. In a transaction that began earlier, these are the
        rights that the user has now."""
        if record.storage and is_temporary(record.storage):
            return rights_on(subject, record)
        if transaction.is_block and not principal.local:
            return await self._rights_now(transaction, subject, name, record)
        return _ALL if subject.is_admin or subject.owns(record) else self._rights_by(subject, name, record)

    async def _rights_now(self, transaction: Transaction, subject: Subject, name: str, record: Namespace) -> Rights:
        """Return the rights that the newest commits give to a user, on a namespace that ``transaction`` has read
        earlier."""
        storage = record.storage_of(name)
        with closing(transaction.newest()) as newest:
            current = await self.catalog.namespace(newest, name)
            if current is not None and current.storage_of(name) == storage:
                return self._rights_by(subject, name, current)
            is_own_write = NAMESPACE + name in transaction.writes.of(SYSTEM_NAMESPACE)
            if current is None and is_own_write and cache_helpers.looks_like_helper(name, record):
                return rights_on(subject, record)  # its creator is not its owner, but has the cache's grants
            # This transaction has created the namespace, or another one has dropped it. In both cases, only the owner
            # and administrators have rights on it.
            async for _, dropped in self.catalog.dropped(newest, name):
                if dropped.namespace.storage == storage:
                    record = dropped.namespace
        return _ALL if subject.is_admin or subject.owns(record) else _NONE

    def _rights_by(self, subject: Subject, name: str, record: Namespace) -> Rights:
        known = self._rights.get((subject.name, name))
        if known is not None and known[0] is subject and known[1] is record:
            return known[2]
        rights = rights_on(subject, record)
        self._rights[subject.name, name] = subject, record, rights
        return rights

    def check_while_reading(
        self, transaction: Transaction, principal: Principal, namespaces: Sequence[tuple[str, Namespace]]
    ) -> Callable[[], Awaitable[None]] | None:
        """Return a function for ``Pages.check``: it raises an error if the user has lost a right since a query
        began."""
        if principal.local:
            return None
        used = [(name, record, transaction.reach(name)) for name, record in namespaces]

        async def check() -> None:
            for name, record, reach in used:
                await self._check_unchanged(transaction, principal, name, record, reach)

        return check

    async def check_for_cursor(self, transaction: Transaction, principal: Principal) -> Callable[[], Awaitable[None]]:
        """Return a function that raises an error unless the user may still read all that the last statement could. It
        also works after the end of the transaction."""
        used = []
        for name, reach in list(transaction.names.opened.items()):
            if (record := await self.catalog.namespace(transaction, name)) is not None:
                used.append((name, record, reach))

        async def check() -> None:
            subject = await self._subject_now(transaction, principal)
            for name, record, reach in used:
                rights = await self._rights_now(transaction, subject, name, record)
                if rights.reach is not None and not rights.reach.reads_all_of(reach):
                    raise _rights_changed(name)

        return check

    async def check_again(
        self, transaction: Transaction, principal: Principal, turn: Callable[[], Awaitable[None]]
    ) -> None:
        """Raise an error if the user has lost a right that a statement has used. Call this after a long statement that
        commits nothing. Calls ``turn`` often, to let other requests run."""
        if principal.local:
            return
        for name, reach in list(transaction.names.opened.items()):
            await turn()
            record = await self.catalog.namespace(transaction, name)
            if record is not None:
                await self._check_unchanged(transaction, principal, name, record, reach)

    async def _check_unchanged(
        self, transaction: Transaction, principal: Principal, name: str, record: Namespace, reach: Reach | None
    ) -> None:
        """Raise error 42501 if the user may not read the namespace any more, or may use other keys than ``reach``."""
        subject = await self._subject_now(transaction, principal)
        rights = await self._rights_now(transaction, subject, name, record)
        if not rights.right or rights.reach != reach:
            raise _rights_changed(name)

    async def no_such(
        self,
        transaction: Transaction,
        principal: Principal,
        name: str,
        *,
        is_table: bool = False,
        is_queue: bool = False,
    ) -> Error:
        """Return the error 3F000 for a namespace that was not found. Its hint says how to restore it, or suggests a
        similar name. ``is_table`` and ``is_queue`` say what the statement has asked for."""
        if (dropped := await anext(self.dropped(transaction, principal, name), None)) is not None:
            is_table = bool(dropped[1].namespace.fields)
            hint = f"it was dropped; restore it with {restoring(name)}"
        else:
            names = await self._readable_names(transaction, principal)
            near = nearest(name, names)
            is_plain = name.isascii() and name.replace("_", "a").isalnum()
            if not (is_plain or await self._has_schema(transaction, principal, name) or (near and "." not in name)):
                error = validation.namespace_error(name)
                if "." in name and validation.is_table_name(name) and not is_data_file(name):
                    error.hint = f"schema {schema_of(name)} does not exist; a dot can only follow a schema name"
                from kvql_server.model import common_errors

                return common_errors.as_missing(error, "relation", name).about(specific_sqlstate=errors.UNKNOWN_TABLE)
            is_table = is_table or await self._means_table(transaction, principal, near)
            creates = CREATES if name.isalnum() and not is_table else "create it with CREATE TABLE"
            if is_queue:
                creates = "create it with CREATE QUEUE"
            advice = f"did you mean {near}?" if near else f"{creates};"
            hint = f"{advice} SHOW {'TABLES' if is_table else 'NAMESPACES'} lists the existing ones"
            if names == ["main"] and not (near or is_table or is_queue):  # the user has never had to type this name
                hint = f"{advice} the only existing one is main"
        from kvql_server.model import common_errors

        error = common_errors.missing_namespace("table" if is_table else "namespace", name, hint)
        return error.about(reason=None if dropped is None else Reason.NAMESPACE_DROPPED, subject=name)

    async def _means_table(self, transaction: Transaction, principal: Principal, near: str | None) -> bool:
        """Guess whether a missing name is meant as a table: the similar name is one, or else most of the user's are."""
        subject = await self.subject(transaction, principal)

        async def names(*, with_columns: bool) -> list[str]:
            def is_shown(record: Namespace) -> bool:
                return bool(record.fields) == with_columns and rights_on(subject, record).right > 0

            return await self.catalog.names(transaction, is_shown, _LOOKED_AT_MAX)

        tables = await names(with_columns=True)
        if near is not None or not tables:
            return near in tables
        return len(tables) > len(await names(with_columns=False))

    async def _has_schema(self, transaction: Transaction, principal: Principal, name: str) -> bool:
        """Return whether a name begins with a schema that the user may see."""
        if "." not in name:
            return False
        from kvql_server.catalog import schemas

        return await schemas.may_use(transaction, await self.subject(transaction, principal), schema_of(name))

    async def stored(self, transaction: Transaction, principal: Principal, name: str) -> Namespace:
        """Return the record of a namespace that a statement will change. It needs the right ADMIN."""
        record = await self.existing(transaction, principal, name, ADMIN)
        # a session without a server may use a namespace that was never created, so there is no record to change
        if await transaction.get(SYSTEM_NAMESPACE, NAMESPACE + name) is None:
            raise await self.no_such(transaction, principal, name)
        return record

    async def dropped(
        self, transaction: Transaction, principal: Principal, name: str = ""
    ) -> AsyncIterator[tuple[str, Dropped]]:
        """Yield the dropped namespaces that the user may restore. Each comes with the key under which its record is
        stored."""
        subject = await self.subject(transaction, principal)
        async for key, dropped in self.catalog.dropped(transaction, name):
            if subject.is_admin or subject.owns(dropped.namespace):
                yield key, dropped

    async def near(self, transaction: Transaction, principal: Principal, name: str) -> str | None:
        """Return the namespace whose name is most similar to ``name``, of those that the user may read. It is for the
        hint "did you mean …"."""
        return nearest(name, await self._readable_names(transaction, principal))

    async def _readable_names(self, transaction: Transaction, principal: Principal) -> list[str]:
        subject = await self.subject(transaction, principal)
        return await self.catalog.names(
            transaction, lambda record: rights_on(subject, record).right > 0, _LOOKED_AT_MAX
        )

    async def misspelt(
        self, transaction: Transaction, principal: Principal, name: str, pause: Pause = at_once
    ) -> str | None:
        """Return the namespace that the user probably means by the new ``name``, of those that the user may see."""
        if name == self._start_namespace:  # the user has not typed this name
            return None
        subject = await self.subject(transaction, principal)

        def is_shown(record: Namespace) -> bool:
            return rights_on(subject, record).right > 0

        names = await self.catalog.names(transaction, is_shown, _LOOKED_AT_MAX, pause)
        if len(names) == _LOOKED_AT_MAX:  # there are more, so add those that begin alike
            names += await self.catalog.names(transaction, is_shown, _LOOKED_AT_MAX, pause, prefix=name[:2])
        return likely_meant(name, names)

    async def writable(
        self,
        transaction: Transaction,
        principal: Principal,
        name: str,
        right: int = WRITE,
        *,
        is_table: bool = False,
        must_exist: bool = False,
        may_be_helper: bool = False,
    ) -> tuple[Namespace, bool]:
        """Return the record of the namespace to which a statement writes, and whether the namespace is new. The caller
        must store the record of a new namespace. Raises error 42501 if the namespace exists and the user lacks the
        ``right``. ``is_table`` allows a new name with underscores. With ``may_be_helper``, the name of a cache's
        helper needs no grant, and the caller must call ``give_to_cache`` afterwards."""
        if right > READ and is_of_catalog(name) and await self.catalog.namespace(transaction, name) is None:
            raise refused(short(name), _READ_ONLY)
        (validation.check_table if is_table else validation.check_known)(name)
        subject = await self.subject(transaction, principal)
        record = await self.catalog.namespace(transaction, name)
        if record is not None:
            rights = await self.rights(transaction, principal, subject, name, record)
            if rights.right >= right:
                if right == WRITE and (record.view or record.materialized):
                    _check_view_write(principal, name, record)
                transaction.open(name, record.storage_of(name), rights.reach, record.conversion)
                transaction.names.horizons[name] = rights.horizon
                if record.constrained and right > READ:
                    transaction.writing.constrain(name)
                if SECRET in record.options:
                    transaction.names.secrets.setdefault(name, {})
                if record.has_collections:
                    transaction.names.with_collections.add(name)
                if record.has_collections and right > READ:
                    transaction.writing.watch_heads(record.storage_of(name))
                return record, False
            if rights.right:
                raise lacking(name, record, principal.name, right)
        if not is_table and (must_exist or "." in name):
            raise await self.no_such(transaction, principal, name)
        try:
            if not is_table:
                validation.check_namespace(name)
            if not (may_be_helper and await self._may_add_helper(transaction, subject, name)):
                await self._check_grant_to_create(transaction, subject, name)
            if record is not None:
                hint = "the name is taken; ask its owner for a GRANT, or choose another name"
                raise refused(name, hint, "table" if is_table else "namespace")
        except Error as e:
            if right > READ and not is_table and (meant := await self.misspelt(transaction, principal, name)):
                e.hint = phrases.suggesting(meant, e.hint)
            raise
        options = {**self.new_options, "keys": "text"} if principal.text_keys else self.new_options
        record = await self.catalog.new(transaction, name, principal.name, options, subject.id)
        transaction.open(name, record.storage_of(name), None, record.conversion)
        return record, True

    def with_defaults_of(self, settings: Settings) -> Access:
        """Return a copy that shares this object's caches, but creates namespaces according to other settings."""
        other = copy(self)
        other.new_options = _new_options(settings)
        return other

    async def _may_add_helper(self, transaction: Transaction, subject: Subject, name: str) -> bool:
        """Return whether a name is that of a helper of a cache in which the user may write all keys."""
        cache = await cache_helpers.named_by(self.catalog, transaction, name)
        return cache is not None and rights_on(subject, cache).reach is None and not self._why_nobody_creates(subject)

    async def _check_grant_to_create(self, transaction: Transaction, subject: Subject, name: str) -> None:
        """Raise an error unless the user may create objects in the schema that this name is in."""
        if "." in name:
            from kvql_server.catalog import schemas

            await schemas.check_creation(transaction, subject, schema_of(name))
        elif not await self.may_create(transaction, subject):
            hint = f"if it exists, ask its owner for a GRANT; {self.creation_hint(subject)}"
            raise refused(name, self._why_nobody_creates(subject) or hint)


def _rights_changed(name: str) -> Error:
    message = f"your privileges on namespace {name} have changed"
    return errors.error(
        errors.PERMISSION_DENIED, message, hint="run the statement again", part=pb.PART_NAMESPACE
    ).about(subject=name)


def lacking(name: str, record: Namespace, user: str, right: int) -> Error:
    """Return the error 42501 for a user who has rights on the namespace, but not the one that is needed."""
    grant = f"GRANT {NAMES[right]} ON NAMESPACE {sql_table(name)} TO {sql_name(user)}"
    hint = f"ask {record.owner} to run {grant}"
    # The privilege covers more than the statement that was refused, and whoever grants it should know that.
    if right == WRITE:
        hint = f"WRITE allows all reads, inserts, updates and deletes; {hint}"
    elif right == ADMIN:
        hint = f"ADMIN allows all changes, including dropping and granting; {hint}"
    return refused(name, hint, record.noun)


def is_of_catalog(name: str) -> bool:
    """Return whether a name begins like those of the tables that ``sql.system_catalog`` computes."""
    starts = "pg_", "information_schema.", "sqlite_master", "sqlite_schema"
    return "_" in name and name.lower().startswith(starts) and not name.startswith("pg_temp")


def of_view(name: str) -> Error:
    """Return the error 0A000 for a statement that needs the pairs of a view."""
    message = f"{name} is a view, but this statement requires a table"
    hint = f"use one of the underlying tables, or read the view with SELECT * FROM {sql_table(name)}"
    return errors.error(errors.NOT_SUPPORTED, message, hint=hint, part=pb.PART_NAMESPACE)


def of_materialized(name: str) -> Error:
    hint = f"write to the underlying tables, and then run REFRESH MATERIALIZED VIEW {sql_table(name)}"
    return errors.error(
        errors.WRONG_OBJECT, f'cannot change materialized view "{name}"', hint=hint, part=pb.PART_NAMESPACE
    )


def _check_view_write(principal: Principal, name: str, record: Namespace) -> None:
    """Refuse a write to a view of either kind. The executor sends INSERT, UPDATE and DELETE on to a view's table."""
    if record.view is not None:
        message = f'cannot write to view "{name}" with this statement'
        hint = (
            "simple views support only INSERT, UPDATE and DELETE without BATCHES; for MERGE, COPY and other "
            f"writes, use the underlying table (see SHOW CREATE VIEW {sql_table(name)})"
        )
        raise errors.error(errors.NOT_SUPPORTED, message, hint=hint, part=pb.PART_NAMESPACE).about(written_view=name)
    if principal.writes_into != name:
        raise of_materialized(name)


def restoring(name: str, new: str = "") -> str:
    """Return the text of the RESTORE statement for a dropped namespace, to show it in a hint."""
    return f"RESTORE NAMESPACE {sql_table(name)}" + (f" AS {sql_table(new)}" if new else "")


def refused(name: str, hint: str, noun: str = "namespace") -> Error:
    message = f"permission denied for {noun} {name}"
    return errors.error(errors.PERMISSION_DENIED, message, hint=hint, part=pb.PART_NAMESPACE).about(subject=name)
