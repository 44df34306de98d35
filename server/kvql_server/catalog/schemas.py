"""Read and write the records of schemas and enums, and decide who may use a schema.

The keys are ``schema/NAME`` and ``type/FULL NAME``. A schema lists no objects: their keys begin with its name.
So a statement that creates an object reads the record of its schema, and DROP SCHEMA scans the keys. The guards of
these reads let only one of the two commit.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import Any, Final, TypeVar

import msgspec

from kvql import errors
from kvql.errors import Error
from kvql.language.full_names import PG_CATALOG, PUBLIC, full_name, is_temporary, schema_of
from kvql.language.names import short, sql_name
from kvql.values import Json
from kvql.values.enum_types import EnumType
from kvql.values.sql_types import SqlType, named
from kvql_server.catalog.auth import READ, WRITE, Subject, rights_on
from kvql_server.catalog.records import NAMESPACE, SCHEMA, TYPE, Grant, Namespace
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.transaction import Transaction

OF_CATALOG: Final = (PG_CATALOG, "information_schema")
USAGE: Final = READ
CREATE: Final = WRITE
"""The rights on a schema are stored as those on a namespace. CREATE includes USAGE."""
EVERYBODY: Final = ""
"""The grantee of ``GRANT … TO PUBLIC``."""


class Owned(msgspec.Struct, frozen=True, omit_defaults=True):
    owner: str
    owner_id: int = 0
    comment: str = ""

    def belongs_to(self, subject: Subject) -> bool:
        return (self.owner, self.owner_id) == (subject.name, subject.id)


class SchemaRecord(Owned, frozen=True):
    """The record of a schema. ``public`` has one only between its DROP and its CREATE."""

    grants: tuple[Grant, ...] = ()
    machine: str = ""
    """For a temporary schema: how others find out whether the program or server with the id ``process`` is alive.
    Release 0.5.0 has the name of a machine and a process id here."""
    process: int = 0
    seen_at: int = 0
    """The last time at which that process has confirmed that the session is open."""

    def gives(self, subject: Subject, right: int) -> bool:
        if subject.is_admin or self.belongs_to(subject):
            return True
        own = [one for one in self.grants if one.to == EVERYBODY or (one.to, one.id) in subject.names]
        return any(one.right >= right for one in own)


class EnumRecord(Owned, frozen=True):
    oid: int = 0
    labels: tuple[str, ...] = ()
    ids: dict[str, str] = {}
    """Identifies a label, also after it was renamed. The id of a label that is missing here is its text."""

    @property
    def identified(self) -> tuple[tuple[str, str], ...]:
        """The labels, each after its id."""
        return tuple([(self.ids.get(label, label), label) for label in self.labels])

    def with_labels(self, identified: Sequence[tuple[str, str]]) -> EnumRecord:
        ids = {label: id for id, label in identified if id != label}
        return msgspec.structs.replace(self, labels=tuple([label for _, label in identified]), ids=ids)

    def renamed_in(self, other: EnumRecord) -> dict[str, str]:
        """Return the labels that have another text in another state of this enum, each with that text."""
        theirs = dict(other.identified)
        return {label: theirs[id] for id, label in self.identified if theirs.get(id, label) != label}

    def named(self, name: str) -> EnumType:
        return EnumType(name, self.oid, self.labels)


_Record = TypeVar("_Record", SchemaRecord, EnumRecord, Namespace)


@lru_cache(maxsize=256)
def _decoded(text: str, kind: type) -> Any:
    return msgspec.json.decode(text, type=kind)


def decode(value: object, kind: type[_Record]) -> _Record:
    assert isinstance(value, Json)
    record: _Record = _decoded(value.text, kind)
    return record


async def schema(transaction: Transaction, name: str) -> SchemaRecord | None:
    entry = await transaction.get(SYSTEM_NAMESPACE, SCHEMA + name)
    return None if entry is None else decode(entry.value, SchemaRecord)


async def enum(transaction: Transaction, name: str) -> EnumRecord | None:
    entry = await transaction.get(SYSTEM_NAMESPACE, TYPE + name)
    return None if entry is None else decode(entry.value, EnumRecord)


def put(transaction: Transaction, name: str, record: SchemaRecord | EnumRecord) -> None:
    prefix = SCHEMA if isinstance(record, SchemaRecord) else TYPE
    transaction.put(SYSTEM_NAMESPACE, prefix + name, Json.dump(msgspec.to_builtins(record)), None)


async def _values(transaction: Transaction, prefix: str, start: str = "") -> dict[str, object]:
    pages = transaction.scan(SYSTEM_NAMESPACE, prefix + start, prefix_end(prefix + start))
    return {key.removeprefix(prefix): entry.value async for page in pages for key, entry in page}


async def schemas(transaction: Transaction, start: str = "") -> dict[str, SchemaRecord]:
    """Return the schemas whose names begin with ``start``, without the built-in ones."""
    found = await _values(transaction, SCHEMA, start)
    return {name: decode(value, SchemaRecord) for name, value in found.items() if name != PUBLIC}


async def enums(transaction: Transaction) -> dict[str, EnumRecord]:
    return {name: decode(value, EnumRecord) for name, value in (await _values(transaction, TYPE)).items()}


async def names_in(transaction: Transaction, name: str, prefix: str) -> list[str]:
    """Return the full names of those objects of a schema whose keys have this prefix."""
    return [one for one in await _values(transaction, prefix, full_name(name, "")) if schema_of(one) == name]


# ── rights ────────────────────────────────────────────────────────────────────────────────────────────────────────


async def may_use(transaction: Transaction, subject: Subject, name: str) -> bool:
    """Return whether a schema exists for a user. A right on one of its tables includes USAGE."""
    if name == PUBLIC or name in OF_CATALOG:
        return True
    if is_temporary(f"{name}."):
        return name == subject.temporary
    record = await schema(transaction, name)
    if record is None:
        return False
    if subject.grants or record.gives(subject, USAGE):
        return True
    start = f"{NAMESPACE}{name}."
    async for page in transaction.look(SYSTEM_NAMESPACE, start, prefix_end(start)):
        if any(rights_on(subject, decode(entry.value, Namespace)).right for _, entry in page):
            return True
    return False


async def usable_enum(transaction: Transaction, subject: Subject, name: str) -> EnumRecord | None:
    record = await enum(transaction, name)
    return record if record is not None and await may_use(transaction, subject, schema_of(name)) else None


async def usable_enums(transaction: Transaction, subject: Subject) -> dict[str, EnumRecord]:
    every = await enums(transaction)
    homes = {home for home in set(map(schema_of, every)) if await may_use(transaction, subject, home)}
    return {name: one for name, one in every.items() if schema_of(name) in homes}


def types_of(records: dict[str, EnumRecord]) -> dict[int, SqlType]:
    """Return the types of enums and of their arrays by their OIDs."""
    own = [named(one.named(name).key) for name, one in records.items()]
    return {sql.oid: sql for one in own for sql in (one, one.array)}


async def check_creation(transaction: Transaction, subject: Subject, name: str) -> None:
    """Raise 3F000 or 42501 unless a user may create objects in a schema other than ``public``."""
    if not await may_use(transaction, subject, name):
        raise no_schema(name)
    record = await schema(transaction, name)
    if record is None or not record.gives(subject, CREATE):
        grant = f"GRANT CREATE ON SCHEMA {sql_name(name)} TO {sql_name(subject.name)}"
        hint = None if record is None else f"ask {record.owner} to run {grant}"
        raise errors.error(errors.PERMISSION_DENIED, f"permission denied for schema {name}", hint=hint)


def no_schema(name: str) -> Error:
    error = errors.error(errors.NO_SUCH_NAMESPACE, f'schema "{short(name)}" does not exist')
    return error.about(specific_sqlstate=errors.NO_SUCH_NAMESPACE)


def no_type(name: str) -> Error:
    return errors.error(errors.NO_SUCH_OBJECT, f'type "{short(name)}" does not exist')
